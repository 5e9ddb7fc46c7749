//! Checks the status, which the product builds from the stream and a poll of the nodes, against the simulated world.
//! Every output renders that value, and its notices of severity `alert` are what the channels send.

use std::time::Duration;

use esdb_rollout_core::domain::availability::{Availability, ClusterPoll, PolledNode};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::update::{History, Service};
use esdb_rollout_sim::world::World;
use esdb_rollout_views::frame::Steps;
use esdb_rollout_views::notice::Notice;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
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
    /// Whether the status is also read with a login that may not write, and whether its reader is told so.
    read_only_login: Option<bool>,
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

    ClusterPoll { nodes: (0..w.node_count()).map(node).collect(), ..ClusterPoll::default() }
}

impl StatusCheck {
    pub fn new(checks_progress: bool) -> Self {
        Self { checks_progress, ..Self::default() }
    }

    /// Also checks the advice for a login that may not write.
    pub fn with_read_only_login(self, is_reader_told: bool) -> Self {
        Self { read_only_login: Some(is_reader_told), ..self }
    }

    /// The status and the history, as of the last comparison.
    pub fn shown(&self, w: &World) -> (UpdateStatus, &History) {
        self.shown_with(LiveObservations::default(), w)
    }

    /// The same once the last `apply` has exited.
    pub fn unattended(&self, w: &World) -> UpdateStatus {
        self.shown_with(LiveObservations::default().after_exit(), w).0
    }

    /// Whether it shows an update that has not ended, and no later request waits.
    pub fn shows_the_only_open_update(&self, checker: &Checker) -> bool {
        let open = checker.histories.iter().filter(|(_, history)| !history.iter().any(Entry::is_end));
        self.history.state().end.is_none() && open.map(|(update, _)| *update).eq([self.update])
    }

    fn shown_with(&self, heard: LiveObservations, w: &World) -> (UpdateStatus, &History) {
        let heard = heard.with_poll(self.history.state(), Some(&self.poll));
        (UpdateStatus::in_history(UpdateId(self.update), &self.history, &heard, START + w.now()), &self.history)
    }

    /// Compares the status with the world. Must be called once per second.
    pub fn compare(&mut self, checker: &mut Checker, w: &World) {
        let Some(&(_, update)) = checker.admissions.last() else { return };
        if update != self.update {
            let read_only_login = self.read_only_login;
            *self = Self { update, earlier_stops: checker.stops(), read_only_login, ..Self::new(self.checks_progress) };
        }

        let Some(events) = checker.histories.get(&update) else { return };

        // `status` takes the name of a node that no plan has from the configuration, or from its instance's tag.
        let mut poll = poll(w);
        if checker.maps_nodes || checker.mistaken_replica.is_some() {
            for (node, name) in poll.nodes.iter_mut().zip(&w.config().names) {
                node.name = Some(name.as_str().into());
            }
        }

        // Without a change, only the time limits for a node that is down can be exceeded.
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
            account = %json!(account),
            full = %account.frame(Steps::Shown),
            live = %account.live_screen(&Default::default()),
        );

        let mut untrue = untrue_of_members(checker, w, &account).or_else(|| untrue_of_quorum(checker, w, &account));
        if untrue.is_none() && self.checks_progress {
            untrue = self.untrue_of_progress(checker, w, events, &json!(account));
        }

        if let Some(untrue) = untrue {
            checker.violation("status", w.now(), format!("{untrue}: {}", json!(account)));
        }
        if let Some(is_reader_told) = self.read_only_login {
            self.check_read_only_advice(is_reader_told, checker, w);
        }
    }

    /// Checks the steps for a login that may not write, both beside the update's process and if that died now.
    fn check_read_only_advice(&self, is_reader_told: bool, checker: &mut Checker, w: &World) {
        let mut attended = LiveObservations::default();
        attended.audience.is_read_only = is_reader_told;
        let mut dead_worker = attended.clone();
        dead_worker.silent = Some(60.0);
        let dead_apply = attended.clone().after_exit();

        let is_unfinished = !checker.histories[&self.update].iter().any(Entry::is_end);
        let is_left_stopped = |n: &usize| {
            is_unfinished && checker.is_down_only_by_update(*n) && w.instance_state(*n) == InstanceState::Stopped
        };
        let stopped_voter = (0..w.config().voters).find(is_left_stopped).map(|n| w.instance_of(n).to_string());

        for (heard, has_a_process) in [(attended, true), (dead_worker, false), (dead_apply, false)] {
            let (account, _) = self.shown_with(heard, w);
            let steps = account.status.steps.iter().chain(account.failure.iter().flat_map(|failure| &failure.steps));
            let commands = Vec::from_iter(steps.filter_map(|step| step.command.as_deref()));

            // A command that is passed on to an operator is in backticks.
            let advice = account.to_string();
            let mut steps =
                advice.lines().filter(|line| ["Next: ", "Then: ", "Or: "].iter().any(|label| line.starts_with(label)));
            if steps.any(|line| line.contains(": esdb-rollout ")) {
                checker.violation("advice", w.now(), format!("a step needs write access: {account}"));
            }
            if let Some(instance) = &stopped_voter
                && !has_a_process
                && !commands.last().is_some_and(|last| last.contains("start-instances") && last.contains(instance))
            {
                checker.violation("advice", w.now(), format!("no step starts {instance}: {account}"));
            }
        }
    }

    /// Compares the operation, the nodes and the verdict in the status's JSON with the stream and the world.
    fn untrue_of_progress(&mut self, checker: &Checker, w: &World, events: &[Entry], status: &Value) -> Option<String> {
        if let Some(broken) = &self.history.state().broken {
            return Some(format!("the stream does not fold: {broken:?}"));
        }

        if status["strategy"] != operation(events) {
            return Some("it names another operation".into());
        }

        match unshown_node(checker, w, events, status) {
            Some(n) if self.unshown >= SHOWN_WITHIN => {
                return Some(format!("{} is down, but not shown as down", w.config().names[n]));
            }
            Some(_) => self.unshown += 1,
            None => self.unshown = 0,
        }

        self.unrecorded = if self.is_down_without_a_record(checker, w, events) { self.unrecorded + 1 } else { 0 };
        if self.unrecorded > RECORDED_WITHIN {
            return Some("the current node is down, and the stream does not say so".into());
        }

        for row in status["nodes"].as_array().into_iter().flatten() {
            let Some(n) = w.config().names.iter().position(|name| row["name"] == **name) else {
                return Some(format!("{} is not a node", row["name"]));
            };
            if let Some(untrue) = self.untrue_of_node(checker, w, events, status, row, n) {
                return Some(format!("{} {untrue}", w.config().names[n]));
            }
        }

        if !has_the_right_verdict(events, status) {
            return Some("the verdict is wrong".into());
        }
        None
    }

    /// Whether the current node does not respond, although the stream has it in service.
    fn is_down_without_a_record(&self, checker: &Checker, w: &World, events: &[Entry]) -> bool {
        let Some(current) = self.history.update().current_node() else { return false };
        let name = current.node.as_str();
        let Some(n) = w.config().names.iter().position(|known| known == name) else { return false };
        if current.service == Service::Down || responds(w, n) {
            return false;
        }

        // A node that was down before the update touched it is recorded as an outage.
        let last_outage_event = events.iter().rfind(|e| e.kind.starts_with("Member") && e.text("node") == name);
        let has_outage = !checker.is_ours(n) && last_outage_event.is_some_and(|e| e.kind == "MemberDown");
        !has_outage
    }

    /// Compares `row`, which is the status's entry for node `n`, with the world.
    fn untrue_of_node(
        &self,
        checker: &Checker,
        w: &World,
        events: &[Entry],
        status: &Value,
        row: &Value,
        n: usize,
    ) -> Option<&'static str> {
        let name = &w.config().names[n];
        let end = events.iter().find(|e| e.is_end());
        let is_current = status["inHand"] == *name;

        if !is_current && is_listed_as_not_running(status, name) && responds(w, n) && end.is_none() {
            return Some("serves, and is shown as down");
        }
        if !is_current && row["type"] != w.instance_type(n) {
            return Some("has another type");
        }

        let stops_instances =
            operation(events).starts_with("Ec2InstanceRestart") || operation(events) == "Ec2InstanceTypeUpdate";
        let is_changed = if stops_instances {
            checker.stops()[n] > self.earlier_stops[n]
        } else {
            checker.task_succeeded(n) == Some(true)
        };

        let has_completed = end.is_some_and(|e| e.kind == "UpdateCompleted");
        let is_unreachable_replica = n >= w.config().voters && checker.is_unreachable_at(w.address(n));

        let mut warnings = status["warnings"].as_array().into_iter().flatten();
        let is_unknown = warnings.any(|warning| warning["code"] == "outcomeUnknown" && warning["node"] == *name);
        let is_partial = was_interrupted(events, name) && row["phase"] != "pending";
        let may_be_changed = is_current || is_unknown || is_partial;

        match row["result"].as_str() {
            Some("updated") if !is_changed => Some("is shown as updated, and is not"),
            Some("updated") if !was_polled(checker, events, name) => Some("was updated without a health check"),
            Some("pending") if has_completed && !is_unreachable_replica => Some("is left out"),
            Some("pending" | "skipped") if is_changed && !may_be_changed => {
                Some("was changed, and is shown as untouched")
            }
            _ => None,
        }
    }
}

fn is_listed_as_not_running(status: &Value, name: &str) -> bool {
    status["notRunning"].as_array().is_some_and(|names| names.contains(&json!(name)))
}

/// The first node that is down during the update, although the status does not say so.
fn unshown_node(checker: &Checker, w: &World, events: &[Entry], status: &Value) -> Option<usize> {
    if events.iter().any(Entry::is_end) {
        return None;
    }

    // A voter for which the plan took a replica has no name to list.
    let mut notices = status["notices"].as_array().into_iter().flatten();
    let reports_unnamed_voter = notices.any(|notice| notice["code"] == "voterDown" && notice["node"].is_null());
    let is_unnamed = |n: usize| checker.mistaken_replica.is_some() && n < w.config().voters && !checker.is_watched(n);

    let names = &w.config().names;
    let is_shown = |n: usize| is_listed_as_not_running(status, &names[n]) || (is_unnamed(n) && reports_unnamed_voter);
    (0..names.len()).find(|n| is_down(w, *n) && !is_shown(*n))
}

fn has_the_right_verdict(events: &[Entry], status: &Value) -> bool {
    let Some(end) = events.iter().find(|e| e.is_end()) else {
        return status["verdict"] == "running" || status["verdict"] == "parked";
    };

    let expected = end.kind.trim_start_matches("Update").replace("Superseded", "Cancelled").to_lowercase();
    status["verdict"] == expected
}

/// Compares each member of an unfinished update, and the notices about it, with the world.
fn untrue_of_members(checker: &Checker, w: &World, account: &UpdateStatus) -> Option<String> {
    (0..w.node_count()).filter(|n| checker.is_watched(*n)).find_map(|n| {
        let untrue = untrue_of_member(checker, w, account, n)?;
        Some(format!("{} {untrue}", w.config().names[n]))
    })
}

fn untrue_of_member(checker: &Checker, w: &World, account: &UpdateStatus, n: usize) -> Option<&'static str> {
    let Some(member) = account.status.members.iter().find(|member| member.name.as_str() == w.config().names[n]) else {
        return Some("is not listed");
    };

    // A voter's outage needs an alert, and a replica's any notice.
    let is_voter = n < w.config().voters;
    let code = if is_voter { "voterDown" } else { "replicaDown" };
    let is_about_its_outage = |notice: &Notice| notice.code == code && notice.node.as_ref() == Some(&member.name);
    let outage_notices = Vec::from_iter(account.status.notices.iter().filter(|notice| is_about_its_outage(notice)));
    let is_reported =
        if is_voter { account.status.alerts().any(is_about_its_outage) } else { !outage_notices.is_empty() };
    let is_listed = account.progress.not_running.contains(&member.name);

    if responds(w, n) {
        if member.availability != Availability::Up {
            return Some("responds, and is not shown as up");
        }
        if is_reported && !checker.has_flapped(n) {
            return Some("responds, and is reported as down");
        }
        if is_listed && serves_before_its_stop(checker, w, n) {
            return Some("serves before its stop, and is listed as not running");
        }
    } else if member.availability == Availability::Up {
        return Some("is silent, and is shown as up");
    }

    if !is_down(w, n) {
        return None;
    }

    if member.availability != Availability::Down {
        return Some("is down, and is not shown as down");
    }
    let is_fully_reported = is_reported && is_listed;
    if !checker.may_be_restarted(n) && !is_fully_reported {
        return Some("is down, and is not reported");
    }
    if is_reported && checker.is_down_only_by_update(n) {
        return Some("was stopped by the update, and is reported");
    }

    let denies_the_stop = outage_notices.iter().any(|notice| notice.message.contains("did not stop it"));
    if denies_the_stop && checker.is_stopping(w, n) {
        return Some("is stopped by the update, which denies that");
    }
    None
}

/// Whether a stop was just announced, and this follower has never been stopped.
fn serves_before_its_stop(checker: &Checker, w: &World, n: usize) -> bool {
    let is_stop_announced = checker.history().last().is_some_and(|e| e.kind == "InstanceStopRequested");
    let was_never_stopped = checker.stops()[n] == 0 && w.instance_state(n) == InstanceState::Running;
    is_stop_announced && was_never_stopped && w.own_state(n) == NodeState::Follower
}

fn untrue_of_quorum(checker: &Checker, w: &World, account: &UpdateStatus) -> Option<String> {
    let voters = w.config().voters;
    if !(0..voters).all(|n| checker.is_watched(n)) {
        return None;
    }

    let is_alerted = account.status.alerts().any(|alert| alert.code == "quorumLost");
    let has_quorum = 2 * (0..voters).filter(|n| responds(w, *n)).count() > voters;
    let has_flapped = checker.quorum_losses() >= 3;
    if is_alerted && has_quorum && !has_flapped {
        return Some("a majority responds, and the quorum is reported as lost".into());
    }

    let down: Vec<usize> = (0..voters).filter(|n| is_down(w, *n)).collect();
    let is_lost = 2 * down.len() >= voters && down.iter().any(|n| !checker.may_be_restarted(*n));
    if is_lost && !is_alerted {
        return Some("the quorum is lost, and there is no alert".into());
    }
    None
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
