//! Simulated operators: the options that they request, the commands that they send, and their responses when an update
//! needs attention. As with faults, most features are off in most seeds (swarm testing).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::Random;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::invariants::{Entry, is_rolling_back};
use crate::policy::decides_failure;
use crate::scenario::{Act, Command, Scenario};

/// The `by` of approvals and retries. Their acknowledgements carry this name, which distinguishes them from a resume.
pub const APPROVER: &str = "cat";

/// An operator who watches an update and responds when it needs attention.
#[derive(Clone, Debug, PartialEq)]
pub struct Operator {
    /// The range of the response time, in milliseconds.
    pub after: (u64, u64),
    /// The percentage of responses that are sent twice.
    pub twice: u32,
    /// The percentage of responses that are preceded by an approval of an older event.
    pub old: u32,
    /// The percentage of events that get no response.
    pub silent: u32,
}

/// Occasionally reduces the cluster to one or two voters, and returns whether it did. Such a cluster needs accepted
/// downtime and a separate event store.
pub fn few_voters(s: &mut Scenario) -> bool {
    let mut r = Random::named(s.seed, "few voters");
    let few = r.percent(6);
    if few {
        s.world.voters = 1 + r.below(2) as usize;
    }
    few
}

/// Adds request options, an operator and commands to a scenario whose faults are already drawn.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "people");
    if s.world.voters < 3 {
        s.request["acceptDowntime"] = json!(r.percent(90));
        if s.world.voters == 2 && r.percent(90) {
            s.waivers.push("evenVoters");
        }
        // With so few voters, a node may have the only copy of the data.
        s.remove_data_losses();
        s.steered = true;
    }

    draw_options(&mut r, s);

    if r.percent(40) {
        let slow = r.percent(30);
        s.operator = Some(Operator {
            after: (200, if slow { 90_000 } else { 10_000 }),
            twice: if r.percent(25) { 50 } else { 0 },
            old: if r.percent(25) { 50 } else { 0 },
            silent: if r.percent(25) { 30 } else { 0 },
        });
        s.steered = true;
    }

    draw_commands(&mut r, s);
}

/// Adds options to the request.
fn draw_options(r: &mut Random, s: &mut Scenario) {
    let count = s.world.voters + s.world.replicas;
    let before = s.request.clone();
    let request = &mut s.request;
    if r.percent(25) {
        request["onFailure"] = json!(r.pick(&["rollBackNode", "rollBackAll", "hold"]));
    }

    if r.percent(15) {
        request["onSilentNode"] = json!(r.pick(&["hold", "reboot", "reboot"]));
        s.first_answer_timeout = Duration::from_secs(30 + r.below(90));
        if r.percent(70) {
            // The node stays unresponsive until it is rebooted.
            s.world.faults.push(Fault::StaysSilent { node: r.below(count as u64) as usize, for_: None });
        }
    }

    if r.percent(12) {
        request["gates"] = json!(random_subset(r, &["beforeLeader", "afterFirst", "eachNode"]));
    }

    if r.percent(8) {
        // A window that closes for a while and soon reopens.
        let every = 2 + r.below(3);
        let zone = r.pick(&["UTC", "Europe/Madrid", "America/New_York"]);
        request["window"] =
            json!({ "cron": format!("*/{every} * * * *"), "minutes": 1 + r.below(every - 1), "timeZone": zone });
    }

    if r.percent(6) {
        request["notBefore"] = json!(format!("2026-01-01T00:0{}:{:02}Z", r.below(2), r.below(60)));
    }

    if r.percent(8) {
        let nodes = random_subset(r, &s.world.names);
        request["nodes"] = json!(nodes);
        if nodes.is_empty() {
            request["nodes"] = json!([s.world.names[0]]);
        }
    }

    s.steered |= *request != before;
}

/// Keeps each item with a probability of one half.
fn random_subset<'a, T>(r: &mut Random, items: &'a [T]) -> Vec<&'a T> {
    items.iter().filter(|_| r.percent(50)).collect()
}

/// Adds commands at random times. Most of them do not fit the update's state.
fn draw_commands(r: &mut Random, s: &mut Scenario) {
    let end = s.heal_at.as_millis() as u64;
    let kinds: [fn(&mut Random) -> Command; 4] = [
        |_| Command::Rollback,
        |r| Command::Approve(r.below(40)),
        |r| Command::Waive(["evenVoters", "publicAddress", "noSuchCheck", "instanceNotFound"][r.below(4) as usize]),
        |r| Command::RetryOf(r.below(60)),
    ];

    for draw_command in kinds {
        if !r.percent(8) {
            continue;
        }

        for _ in 0..1 + r.below(2) {
            let mut at = r.millis(0, end);
            let command = draw_command(r);

            // Waivers are sent both before and after the plan.
            if matches!(command, Command::Waive(_)) && r.percent(70) {
                at = Duration::from_millis(r.below(1500));
            }
            s.acts.push((at, Act::Command(command)));
            s.steered = true;
        }
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// A command that an operator is about to send.
#[derive(Clone, Debug)]
pub struct Response {
    pub at: Duration,
    pub update: Uuid,
    pub kind: &'static str,
    pub data: Value,
}

/// The events that an operator has read, and the responses that are still to be sent.
#[derive(Debug, Default)]
pub struct Responder {
    /// The number of events read, for each update.
    read: BTreeMap<Uuid, usize>,
    /// The update and revision of each event that has needed a response.
    answered: BTreeSet<(Uuid, u64)>,
    due: Vec<Response>,
}

impl Responder {
    /// Reads new events, and schedules a response to each one that needs it.
    pub fn notice(&mut self, operator: &Operator, r: &mut Random, now: Duration, all: &BTreeMap<Uuid, Vec<Entry>>) {
        for (update, history) in all {
            let from = self.read.insert(*update, history.len()).unwrap_or(0);
            for e in &history[from..] {
                let Some((kind, data)) = draw_response(r, e) else { continue };
                let is_new = self.answered.insert((*update, e.revision));
                if !is_new || r.percent(operator.silent) {
                    continue;
                }

                let (least, most) = operator.after;
                let response = Response { at: now + r.millis(least, most), update: *update, kind, data };
                if r.percent(operator.old) {
                    let older_revision = r.below(e.revision.max(1));
                    self.due.push(Response { kind: "ApprovalGranted", data: answering(older_revision), ..response });
                }

                self.due.push(response.clone());
                if r.percent(operator.twice) {
                    self.due.push(Response { at: response.at + r.millis(0, 5_000), ..response });
                }
            }
        }
    }

    /// Removes and returns the responses that are due.
    pub fn due(&mut self, now: Duration) -> Vec<Response> {
        let (due, later) = std::mem::take(&mut self.due).into_iter().partition(|response| response.at <= now);
        self.due = later;
        due
    }
}

/// The data of an approval or retry of the event at this revision.
pub fn answering(revision: u64) -> Value {
    json!({ "answers": revision, "by": APPROVER })
}

/// The type and data of the command with which an operator responds to an event, if that needs a response.
fn draw_response(r: &mut Random, e: &Entry) -> Option<(&'static str, Value)> {
    let response = match (e.kind.as_str(), e.text("code")) {
        ("ApprovalAwaited", _) => ("ApprovalGranted", answering(e.revision)),
        ("UpdateParked", "heldAfterFailure") => match r.below(4) {
            0 => ("RollbackRequested", json!({ "by": "ann" })),
            1 => ("CancelRequested", json!({ "by": "ann" })),
            _ => ("RetryRequested", answering(e.revision)),
        },
        ("UpdateParked", _) => ("RetryRequested", answering(e.revision)),
        _ => return None,
    };
    Some(response)
}

/// The command that unblocks an update that waits for an operator, once all faults are repaired.
pub fn unblocking_command(history: &[Entry], may_resume: bool) -> Option<(&'static str, Value)> {
    if history.last()?.is_end() {
        return None;
    }

    let is_paused = crate::policy::paused(history);
    let is_resuming =
        newest(history, &["UpdatePaused", "ResumeRequested"]).is_some_and(|e| e.kind == "ResumeRequested");
    if is_paused && !is_resuming && may_resume {
        return Some(("ResumeRequested", json!({ "by": "ann" })));
    }

    if let Some(park) = undecided_failure(history) {
        let retries = history.iter().filter(|e| e.kind == "RetryRequested").count();
        if retries < 3 {
            return Some(("RetryRequested", answering(park.revision)));
        }
        return Some(("CancelRequested", json!({ "by": "ann" })));
    }

    // A retry that refers to another event is refused, and leaves the gate closed.
    if let Some(park) = park_at_operator_gate(history)
        && !is_answered(history, park, "RetryRequested")
    {
        return Some(("RetryRequested", answering(park.revision)));
    }

    let awaited = awaited_approval(history)?;
    if is_paused || is_answered(history, awaited, "ApprovalGranted") {
        return None;
    }
    Some(("ApprovalGranted", answering(awaited.revision)))
}

fn newest<'a>(history: &'a [Entry], kinds: &[&str]) -> Option<&'a Entry> {
    history.iter().rfind(|e| kinds.contains(&e.kind.as_str()))
}

/// Whether a later command of this type refers to `request`.
fn is_answered(history: &[Entry], request: &Entry, kind: &str) -> bool {
    let refers_to_request = |e: &Entry| e.data.get("answers").and_then(Value::as_u64) == Some(request.revision);
    history.iter().any(|e| e.kind == kind && e.revision > request.revision && refers_to_request(e))
}

/// The latest park, if it is for a failure about which no operator has decided.
fn undecided_failure(history: &[Entry]) -> Option<&Entry> {
    let park = newest(history, &["UpdateParked"])?;
    if park.text("code") != "heldAfterFailure" {
        return None;
    }

    let is_decided = history.iter().any(|e| decides_failure(history, e, park.revision) && e.revision > park.revision);
    if is_decided { None } else { Some(park) }
}

/// The latest park, if the update has not progressed since, and only an operator can open its gate.
fn park_at_operator_gate(history: &[Entry]) -> Option<&Entry> {
    let gates =
        ["writeGap", "restart", "groupLifted", "groupResume", "dataLoss", "canary", "replicaFailed", "peerCalls"];
    newest(history, &["UpdateParked", "NodeSelected", "RestartSeen", "RestartNotSeen", "PeerCallsAccepted"])
        .filter(|e| gates.contains(&e.text("gate")))
}

/// The approval request after which no node has been selected.
fn awaited_approval(history: &[Entry]) -> Option<&Entry> {
    let awaited = newest(history, &["ApprovalAwaited", "NodeSelected"])?;
    if awaited.kind != "ApprovalAwaited" {
        return None;
    }

    // A rollback waits only at the `dataUnknown` gate.
    if awaited.text("gate") != "dataUnknown" && is_rolling_back(history) {
        return None;
    }
    Some(awaited)
}
