//! The result of a rehearsal, as text and as JSON.

use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use super::minimum_waits::{Waits, tenths};
use crate::domain::ids::{InstanceType, NodeName};
use crate::event::{Event, NodeResult, PhaseSeconds, Role};
use crate::exit::Exit;
use crate::lifecycle::state::{Body, End, Recorded, State, Verdict};
use crate::views::screen::Screen;

/// The write probe's results, checked against its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Writes {
    /// The number of acknowledged appends.
    pub acknowledged: u64,
    /// The number of acknowledged appends that are missing from the stream.
    pub lost: u64,
    /// The number of extra copies of events in the stream.
    pub duplicated: u64,
    /// The longest write gap: wall-clock time without an acknowledgement.
    pub longest_gap_ms: u64,
    /// When that gap started, measured from the first acknowledgement.
    #[serde(skip)]
    pub longest_gap_at: Duration,
}

/// The outcome for one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// The node's name.
    pub name: NodeName,
    /// The node's role when it was selected.
    pub role_at_selection: Option<Role>,
    /// The instance type before the update.
    pub from_type: Option<InstanceType>,
    /// The instance type afterwards. `None` if the node update did not get that far.
    pub to_type: Option<InstanceType>,
    /// The duration of each phase. `None` if the node update did not finish.
    #[serde(serialize_with = "phases")]
    pub seconds: Option<PhaseSeconds>,
    /// The result of the node update.
    pub result: NodeResult,
}

fn phases<S: serde::Serializer>(seconds: &Option<PhaseSeconds>, to: S) -> Result<S::Ok, S::Error> {
    match seconds {
        Some(seconds) => seconds.serialize(to),
        None => Value::Object(serde_json::Map::new()).serialize(to),
    }
}

/// The result of a rehearsal.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// How the update ended.
    pub verdict: Verdict,
    /// The simulator's seed.
    pub seed: u64,
    /// The simulator's speed relative to real EC2.
    pub speed: f64,
    /// The number of events in the update's stream.
    pub events: u64,
    /// The number of leader elections that the simulator counted during the update.
    pub elections: u64,
    /// The wall-clock time from the request to the end.
    pub wall_seconds: f64,
    /// The minimum time that the update had to wait.
    pub waits: Waits,
    /// The write probe's results.
    pub writes: Writes,
    /// The selected nodes, in the order in which they were updated.
    pub nodes: Vec<NodeReport>,
    /// The exit code of `rehearse`.
    #[serde(skip)]
    pub exit: Exit,
    /// Notes that are printed below the figures.
    #[serde(skip)]
    pub remarks: Vec<String>,
}

/// The measurements from which a [`Report`] is built.
pub(super) struct Measurements {
    pub seed: u64,
    pub speed: f64,
    pub elections: u64,
    pub wall: Duration,
    pub waits: Waits,
    pub writes: Writes,
    pub timed_out: bool,
}

impl Report {
    pub(super) fn new(history: &[Recorded], state: &State, measured: Measurements, mut remarks: Vec<String>) -> Report {
        let Measurements { seed, speed, elections, wall, waits, writes, timed_out } = measured;
        let writes_intact = writes.lost == 0 && writes.duplicated == 0;
        let exit = match Exit::of(state) {
            Some(Exit::Completed) if !writes_intact => Exit::Other,
            Some(exit) => exit,
            None if timed_out => Exit::TimedOut,
            None => Exit::Other,
        };

        if !writes_intact {
            remarks.push(
                "acknowledged events were lost or duplicated; this is a bug, please report it with the seed".to_owned(),
            );
        }
        if let Some(broken) = &state.broken {
            remarks.push(format!("the history is inconsistent: {broken}"));
        }
        if let Some(recorded) = recorded_elections(state)
            && u64::from(recorded) != elections
        {
            remarks.push(format!("the update recorded {recorded} elections, but the simulator counted {elections}"));
        }

        Report {
            verdict: state.verdict(),
            seed,
            speed,
            events: history.len() as u64,
            elections,
            wall_seconds: tenths(wall),
            waits,
            writes,
            nodes: nodes(history, state),
            exit,
            remarks,
        }
    }

    /// Returns the wall-clock time as a multiple of the unavoidable waits.
    pub fn times_unavoidable(&self) -> f64 {
        (self.wall_seconds / self.waits.unavoidable_seconds * 100.0).round() / 100.0
    }

    /// Formats the wall-clock time. It is compared with the minimum only if instances were stopped, because a task's
    /// duration is not known in advance.
    fn wall_time(&self) -> String {
        let wall = self.wall_seconds;
        let has_stopped_an_instance =
            self.nodes.iter().flat_map(|node| &node.seconds).any(|seconds| seconds.stop != 0.0);
        if !has_stopped_an_instance {
            return format!("{wall:.1} s");
        }

        let times = self.times_unavoidable();
        let Waits { unavoidable_seconds, gates_seconds, ratio } = self.waits;
        format!(
            "{wall:.1} s, {times:.2} × the minimum for EC2, boot, catch-up and one election ({unavoidable_seconds:.1} s)\n\
             {:18}{ratio:.2} × that minimum plus the safety checks ({gates_seconds:.1} s)",
            ""
        )
    }

    /// Returns the report as JSON, including derived figures.
    pub fn json(&self) -> serde_json::Result<Value> {
        let mut report = serde_json::to_value(self)?;
        report["timesUnavoidable"] = serde_json::to_value(self.times_unavoidable())?;
        Ok(report)
    }

    /// Formats the table of nodes and the summary.
    pub fn text(&self) -> String {
        self.screen().to_string()
    }

    pub(crate) fn screen(&self) -> Screen {
        const TITLES: [&str; 11] =
            ["NODE", "ROLE", "FROM", "TO", "PREPARE", "STOP", "MODIFY", "START", "REJOIN", "CATCH-UP", "TOTAL"];
        let mut screen = Screen::default();
        if !self.nodes.is_empty() {
            screen.append(Screen::of_table(&TITLES, self.nodes.iter().map(NodeReport::row)));
            screen.push("");
        }

        for (name, value) in self.figures() {
            screen.push_all(format!("{name:<18}{value}").lines());
        }
        for remark in &self.remarks {
            screen.push(format!("{:<18}{remark}", "note"));
        }
        screen
    }

    /// The label and value of each figure in the summary.
    fn figures(&self) -> [(&'static str, String); 6] {
        let Writes { acknowledged, lost, duplicated, longest_gap_ms, longest_gap_at } = self.writes;
        [
            ("verdict", self.verdict.name().to_owned()),
            ("elections caused", self.elections.to_string()),
            ("events recorded", self.events.to_string()),
            (
                "writes",
                format!(
                    "{acknowledged} acknowledged, {lost} lost, {duplicated} duplicated; longest gap {longest_gap_ms} ms, after {:.1} s",
                    longest_gap_at.as_secs_f64()
                ),
            ),
            ("wall time", self.wall_time()),
            ("to repeat", format!("--seed {} --speed {}", self.seed, self.speed)),
        ]
    }
}

impl NodeReport {
    fn row(&self) -> Vec<String> {
        let mut row = vec![
            self.name.to_string(),
            or_dash(self.role_at_selection.as_ref()),
            or_dash(self.from_type.as_ref()),
            or_dash(self.to_type.as_ref()),
        ];

        match &self.seconds {
            Some(PhaseSeconds { prepare, stop, modify, start, rejoin, catch_up, total }) => {
                row.extend([prepare, stop, modify, start, rejoin, catch_up, total].map(|s| format!("{s:.1}s")));
            }
            None if self.result == NodeResult::Pending => row.push("in progress".into()),
            None => row.push(self.result.to_string()),
        }
        if self.result == NodeResult::RolledBack {
            row.push(self.result.to_string());
        }
        row
    }
}

fn or_dash(value: Option<&impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), ToString::to_string)
}

/// The number of elections that the update recorded when it ended.
fn recorded_elections(state: &State) -> Option<u32> {
    match state.end.as_ref()? {
        End::Completed(end) => Some(end.elections),
        End::Failed(end) => Some(end.elections),
        End::Cancelled(end) => Some(end.elections),
        End::Superseded(end) => Some(end.elections),
        End::Rejected(_) => None,
    }
}

/// Reports the selected nodes in the order in which they finished. The current node, if any, comes last.
fn nodes(history: &[Recorded], state: &State) -> Vec<NodeReport> {
    let mut nodes: Vec<NodeReport> = Vec::new();
    let mut report = |name: &NodeName, to_type: Option<&InstanceType>, seconds: Option<&PhaseSeconds>, result| {
        let planned = state.member(name);
        nodes.retain(|n| n.name != *name);
        nodes.push(NodeReport {
            name: name.clone(),
            role_at_selection: state.roles.get(name).copied(),
            from_type: planned.map(|p| p.old_type.clone()),
            to_type: to_type.cloned(),
            seconds: seconds.cloned(),
            result,
        });
    };

    for recorded in history {
        let Body::Event(event) = &recorded.body else { continue };
        match &**event {
            Event::NodeUpdated(e) => report(&e.node, Some(&e.instance_type), Some(&e.seconds), NodeResult::Updated),
            Event::NodeRolledBack(e) => {
                report(&e.node, Some(&e.instance_type), Some(&e.seconds), NodeResult::RolledBack)
            }
            Event::NodeFailed(e) => report(&e.node, state.types.get(&e.node), None, NodeResult::Failed),
            _ => {}
        }
    }
    if let Some(current) = &state.current {
        report(&current.node, None, None, NodeResult::Pending);
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_the_documented_fields() {
        let measured = |writes| Measurements {
            seed: 7,
            speed: 10.0,
            elections: 1,
            wall: Duration::from_millis(61_234),
            waits: Waits { unavoidable_seconds: 34.5, gates_seconds: 22.0, ratio: 1.08 },
            writes,
            timed_out: false,
        };
        let writes =
            Writes { acknowledged: 2, lost: 0, duplicated: 0, longest_gap_ms: 912, longest_gap_at: Duration::ZERO };
        let report = Report::new(&[], &State::default(), measured(writes), vec![]);
        assert_eq!(
            serde_json::to_string(&report).unwrap(),
            r#"{"verdict":"running","seed":7,"speed":10.0,"events":0,"elections":1,"wallSeconds":61.2,"waits":{"unavoidableSeconds":34.5,"gatesSeconds":22.0,"ratio":1.08},"writes":{"acknowledged":2,"lost":0,"duplicated":0,"longestGapMs":912},"nodes":[]}"#
        );
        assert_eq!(report.json().unwrap()["timesUnavoidable"], 1.77);
        let node = NodeReport {
            name: "esdb-1".into(),
            role_at_selection: Some(Role::Follower),
            from_type: Some("m6i.large".into()),
            to_type: None,
            seconds: None,
            result: NodeResult::Failed,
        };
        assert_eq!(
            serde_json::to_string(&node).unwrap(),
            r#"{"name":"esdb-1","roleAtSelection":"Follower","fromType":"m6i.large","toType":null,"seconds":{},"result":"failed"}"#
        );
        for (stop, told) in [(0.0, "61.2 s\n"), (4.5, "61.2 s, 1.77 ×")] {
            let node = NodeReport { seconds: Some(PhaseSeconds { stop, ..PhaseSeconds::default() }), ..node.clone() };
            let text = Report { nodes: vec![node], ..report.clone() }.text();
            assert!(text.contains(told), "{text}");
        }
    }

    #[test]
    fn a_loss_is_never_a_success() {
        let completed = crate::event::UpdateCompleted {
            seconds: 1.0,
            nodes: vec![],
            elections: 1,
            not_running: vec![],
            low_priority_leader: None,
            workloads: None,
        };
        let state = State { end: Some(End::Completed(completed)), ..State::default() };
        for (lost, duplicated, exit) in [(0, 0, Exit::Completed), (1, 0, Exit::Other), (0, 1, Exit::Other)] {
            let measured = Measurements {
                seed: 7,
                speed: 10.0,
                elections: 1,
                wall: Duration::from_mins(1),
                waits: Waits { unavoidable_seconds: 1.0, gates_seconds: 1.0, ratio: 1.0 },
                writes: Writes { acknowledged: 2, lost, duplicated, longest_gap_ms: 0, longest_gap_at: Duration::ZERO },
                timed_out: false,
            };
            assert_eq!(Report::new(&[], &state, measured, vec![]).exit, exit, "{lost} lost, {duplicated} duplicated");
        }
    }
}
