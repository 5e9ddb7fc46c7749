//! Checks the status, which the product builds from the stream and a poll of the nodes, against the simulated world.
//! Every output renders that value, and its notices of severity `alert` are what the channels send.

use std::time::Duration;

use esdb_rollout_core::aggregate::{History, Service};
use esdb_rollout_core::domain::availability::{Availability, ClusterPoll, PolledNode};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use esdb_rollout_views::notice::Notice;
use esdb_rollout_views::trouble::{Account, Heard};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::invariants::{Checker, Entry, START, is_down, is_listed_alive, operation, responds};

/// The current node is listed as not running within this many seconds.
const SHOWN_WITHIN: u32 = 3;

/// The stream records that within this many seconds. It allows for the takeover after a worker's crash.
const RECORDED_WITHIN: u32 = 40;

/// A node update that takes this long must include a health check.
const POLLED_WITHIN: Duration = Duration::from_secs(45);

/// Checks the status of the latest admitted update as it progresses.
#[derive(Debug, Default)]
pub struct StatusCheck {
    checks_progress: bool,
    update: Uuid,
    history: History,
    /// How often each instance had been stopped before the update.
    earlier_stops: Vec<u32>,
    /// The poll of the last comparison.
    poll: ClusterPoll,
    /// How many seconds a node has been down without being shown as down.
    unshown: u32,
    /// How many seconds the current node has been down without the stream recording it.
    unrecorded: u32,
}

/// What a client finds that reaches EC2 and every running node.
fn poll(w: &World) -> ClusterPoll {
    let node = |n: usize| {
        let mut node = PolledNode::silent(w.address(n).clone());
        node.is_voter = Some(n < w.config().voters);
        if responds(w, n) {
            node.state = Some(w.own_state(n));
            node.by_peers = Some(true);
        } else {
            node.instance_state = Some(w.instance_state(n));
            node.by_peers = is_listed_alive(w, n);
        }
        node
    };

    let mut poll = ClusterPoll::default();
    poll.nodes = (0..w.node_count()).map(node).collect();
    poll
}

impl StatusCheck {
    pub fn new(checks_progress: bool) -> Self {
        Self { checks_progress, ..Self::default() }
    }

    /// The status and the history, as of the last comparison.
    pub fn shown(&self, w: &World) -> (Account, &History) {
        self.shown_with(Heard::default(), w)
    }

    /// The same once the last `apply` has exited.
    pub fn unattended(&self, w: &World) -> Account {
        self.shown_with(Heard::default().after_exit(), w).0
    }

    /// Whether it shows an update that has not ended, and no later request waits.
    pub fn shows_the_only_open_update(&self, checker: &Checker) -> bool {
        let open = checker.histories.iter().filter(|(_, history)| !history.iter().any(Entry::is_end));
        self.history.state().end.is_none() && open.map(|(update, _)| *update).eq([self.update])
    }

    fn shown_with(&self, heard: Heard, w: &World) -> (Account, &History) {
        let heard = heard.with_poll(self.history.state(), Some(&self.poll));
        (Account::in_history(UpdateId(self.update), &self.history, &heard, START + w.now()), &self.history)
    }

    /// Compares the status with the world. Must be called once per second.
    pub fn compare(&mut self, checker: &mut Checker, w: &World) {
        let Some(&(_, update)) = checker.admissions.last() else { return };
        if update != self.update {
            *self = Self { update, earlier_stops: checker.stops(), ..Self::new(self.checks_progress) };
        }

        let Some(events) = checker.histories.get(&update) else { return };

        // `status` takes the name of a node that no plan has from the configuration, or from its instance's tag.
        let mut poll = poll(w);
        if checker.maps_nodes || checker.mistaken_replica.is_some() {
            for (node, name) in poll.nodes.iter_mut().zip(&w.config().names) {
                node.name = Some(name.as_str().into());
            }
        }

        let is_timed = self.checks_progress && (0..w.node_count()).any(|n| !responds(w, n));
        if poll == self.poll && events.len() == self.history.recorded().len() && !is_timed {
            return;
        }

        for e in &events[self.history.recorded().len()..] {
            self.history.push(e.decode(update));
        }
        self.poll = poll;
        let (account, _) = self.shown(w);

        // For `behaviour_hash`. The screens are only rendered if this level is enabled.
        tracing::trace!(
            ?account,
            full = ?account.full_screen(),
            short = ?account.short_screen(),
            next = ?account.next_steps(true),
            live = ?account.live_table(),
        );

        let mut untrue = untrue_of_members(checker, w, &account).or_else(|| untrue_of_quorum(checker, w, &account));
        if untrue.is_none() && self.checks_progress {
            untrue = self.untrue(checker, w, events, &json!(account));
        }

        if let Some(untrue) = untrue {
            checker.violation("status", w.now(), format!("{untrue}: {}", json!(account)));
        }
    }

    fn untrue(&mut self, checker: &Checker, w: &World, events: &[Entry], status: &Value) -> Option<String> {
        if let Some(broken) = &self.history.state().broken {
            return Some(format!("the stream does not fold: {broken:?}"));
        }

        if status["strategy"] != operation(events) {
            return Some("it names another operation".into());
        }

        let names = &w.config().names;
        let end = events.iter().find(|e| e.is_end());
        let is_listed = |n: usize| status["notRunning"].as_array().is_some_and(|down| down.contains(&json!(names[n])));

        // A voter for which the plan took a replica has no name to list.
        let is_counted = |n: usize| {
            let mut notices = status["notices"].as_array().into_iter().flatten();
            let is_unplanned = checker.mistaken_replica.is_some() && n < w.config().voters && !checker.is_watched(n);
            is_unplanned && notices.any(|notice| notice["code"] == "voterDown" && notice["node"].is_null())
        };
        let unshown = (0..names.len()).find(|n| is_down(w, *n) && !is_listed(*n) && !is_counted(*n) && end.is_none());
        self.unshown = unshown.map_or(0, |_| self.unshown + 1);
        if self.unshown > SHOWN_WITHIN
            && let Some(n) = unshown
        {
            return Some(format!("{} is down, but not shown as down", names[n]));
        }

        let current = self.history.update().current_node().filter(|current| current.service != Service::Down);
        let current = current.and_then(|current| names.iter().position(|name| name == current.node.as_str()));

        // A node that was down before the update touched it is recorded as an outage.
        let has_outage = |n: usize| {
            let mut outages = events.iter().filter(|e| e.kind.starts_with("Member") && e.text("node") == names[n]);
            !checker.is_ours(n) && outages.next_back().is_some_and(|e| e.kind == "MemberDown")
        };
        let current = current.filter(|n| !has_outage(*n));
        self.unrecorded = if current.is_some_and(|n| !responds(w, n)) { self.unrecorded + 1 } else { 0 };
        if self.unrecorded > RECORDED_WITHIN {
            return Some("the current node is down, and the stream does not say so".into());
        }

        let is_task =
            !operation(events).starts_with("Ec2InstanceRestart") && operation(events) != "Ec2InstanceTypeUpdate";
        for node in status["nodes"].as_array().into_iter().flatten() {
            let n = names.iter().position(|name| node["name"] == **name)?;
            let is_current = status["inHand"] == names[n];
            let was_stopped = checker.stops()[n] > self.earlier_stops[n];
            let is_changed = if is_task { checker.task_succeeded(n) == Some(true) } else { was_stopped };
            let mut warnings = status["warnings"].as_array().into_iter().flatten();
            let is_unknown = warnings.any(|warning| warning["code"] == "outcomeUnknown" && warning["node"] == names[n]);
            let is_out_of_reach = n >= w.config().voters && checker.is_unreachable_at(w.address(n));
            let is_partial = was_interrupted(events, &names[n]) && node["phase"] != "pending";
            let untrue = match node["result"].as_str() {
                _ if is_listed(n) && !is_current && responds(w, n) && end.is_none() => "serves, and is shown as down",
                _ if !is_current && node["type"] != w.instance_type(n) => "has another type",
                Some("updated") if !is_changed => "is shown as updated, and is not",
                Some("updated") if !was_polled(checker, events, &names[n]) => "was updated without a health check",
                Some("pending") if end.is_some_and(|e| e.kind == "UpdateCompleted") && !is_out_of_reach => {
                    "is left out"
                }
                Some("pending" | "skipped") if !is_current && is_changed && !is_unknown && !is_partial => {
                    "was changed, and is shown as untouched"
                }
                _ => continue,
            };
            return Some(format!("{} {untrue}", names[n]));
        }

        let verdict =
            end.map(|e| e.kind.trim_start_matches("Update").replace("Superseded", "Cancelled").to_lowercase());
        let is_open = ["running", "parked"].iter().any(|open| status["verdict"] == *open);
        verdict.map_or(!is_open, |verdict| status["verdict"] != verdict).then(|| "the verdict is wrong".to_owned())
    }
}

/// Compares each member of an unfinished update, and the notices about it, with the world.
fn untrue_of_members(checker: &Checker, w: &World, account: &Account) -> Option<String> {
    (0..w.node_count()).filter(|n| checker.is_watched(*n)).find_map(|n| {
        let name = &w.config().names[n];
        let Some(member) = account.status.members.iter().find(|member| member.name.as_str() == name) else {
            return Some(format!("{name} is not listed"));
        };

        let code = if n < w.config().voters { "voterDown" } else { "replicaDown" };
        let of_node = |notices: &mut dyn Iterator<Item = &Notice>| {
            notices.filter(|notice| notice.node.as_ref() == Some(&member.name)).any(|notice| notice.code == code)
        };
        let is_reported = if n < w.config().voters {
            of_node(&mut account.status.alerts())
        } else {
            of_node(&mut account.status.notices.iter())
        };

        let is_listed = account.progress.not_running.contains(&member.name);
        let mut notices = account.status.notices.iter().filter(|notice| notice.node.as_ref() == Some(&member.name));
        let denies_the_stop = notices.any(|notice| notice.code == code && notice.message.contains("did not stop it"));
        let is_never_stopped = || checker.stops()[n] == 0 && w.instance_state(n) == InstanceState::Running;
        let awaits_its_stop = checker.history().last().is_some_and(|e| e.kind == "InstanceStopRequested");

        let untrue = match (responds(w, n), is_down(w, n)) {
            (true, _) if member.availability != Availability::Up => "responds, and is not shown as up",
            (true, _) if is_reported && !checker.has_flapped(n) => "responds, and is reported as down",
            (true, _)
                if is_listed && awaits_its_stop && w.own_state(n) == NodeState::Follower && is_never_stopped() =>
            {
                "serves before its stop, and is listed as not running"
            }
            (false, _) if member.availability == Availability::Up => "is silent, and is shown as up",
            (_, true) if member.availability != Availability::Down => "is down, and is not shown as down",
            (_, true) if !(checker.may_be_restarted(n) || (is_reported && is_listed)) => "is down, and is not reported",
            (_, true) if is_reported && checker.is_down_only_by_update(n) => {
                "was stopped by the update, and is reported"
            }
            (_, true) if denies_the_stop && checker.is_stopping(w, n) => "is stopped by the update, which denies that",
            _ => return None,
        };
        Some(format!("{name} {untrue}"))
    })
}

fn untrue_of_quorum(checker: &Checker, w: &World, account: &Account) -> Option<String> {
    let voters = w.config().voters;
    if !(0..voters).all(|n| checker.is_watched(n)) {
        return None;
    }

    let is_alerted = account.status.alerts().any(|alert| alert.code == "quorumLost");
    let down: Vec<usize> = (0..voters).filter(|n| is_down(w, *n)).collect();
    let is_lost = 2 * down.len() >= voters && down.iter().any(|n| !checker.may_be_restarted(*n));
    let has_quorum = 2 * (0..voters).filter(|n| responds(w, *n)).count() > voters;
    let has_flapped = checker.quorum_losses() >= 3;
    match is_alerted {
        true if has_quorum && !has_flapped => Some("a majority responds, and the quorum is reported as lost".into()),
        false if is_lost => Some("the quorum is lost, and there is no alert".into()),
        _ => None,
    }
}

/// Whether an operator's command arrived during a node's scavenge. That has several runs, so it can stop early although
/// its last run succeeded.
fn was_interrupted(events: &[Entry], node: &str) -> bool {
    let from_selection = events.iter().skip_while(|e| e.kind != "NodeSelected" || e.text("node") != node).skip(1);
    operation(events) == "Scavenge" && from_selection.take_while(|e| e.kind != "NodeSelected").any(Entry::is_command)
}

/// Whether `while_out` was polled during a node's task. Also true if there is no such hook, the task was short, or the
/// worker changed.
fn was_polled(checker: &Checker, events: &[Entry], node: &str) -> bool {
    let has_hook = events.iter().any(|e| e.data["hooks"].get("whileOut").is_some());
    let last = |kind: &str| events.iter().rfind(|e| e.kind == kind && e.text("node") == node);
    let Some((began, ended)) = last("TaskStarted").zip(last("NodeUpdated")) else { return true };
    let is_due = has_hook && began.incarnation == ended.incarnation && began.at + POLLED_WITHIN < ended.at;
    !is_due || checker.polls_between(began.at, ended.at) > 0
}
