//! Follows the true state of each node. It checks S1, and that a stopped node is started in time (S6).

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::ProcessId;
use esdb_rollout_core::domain::instance::{FENCE_TAG, InstanceState};
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, DESCRIBED_WITHIN, NOTICED_WITHIN, operation, responds, track_since, verdicts};
use crate::lasting::LastingFault;

/// A hung node refuses no connection, so a worker notices only when a poll times out or the last response expires.
const HANG_NOTICED_WITHIN: Duration = Duration::from_secs(4);

/// A node that the update stopped must be started within this time, if a worker can reach the event store and EC2, and
/// EC2 works. A stop is noticed within 15 s and a dead worker's update is taken over within 30 s. A replacement worker
/// may do a recovery start after one minute, or after two if the event store has a leader but accepts no writes.
const STARTED_WITHIN: Duration = Duration::from_secs(180);

/// The same limit after EC2 refused a start. The longest backoff between starts is five minutes plus 25%.
const START_RETRIED_WITHIN: Duration = Duration::from_secs(180 + 375);

/// The limit on the total time, which EC2 failures and worker crashes do not reset. A scenario makes EC2 refuse
/// everything for up to five minutes, and other faults get no extra time. In 1000 seeds the typical time was 8 s and
/// the longest 274 s.
const STARTED_WITHIN_TOTAL: Duration = Duration::from_secs(300 + 180);

/// How long a worker waits for the effect of a start that got no response.
const LOST_START_SETTLES_IN: Duration = Duration::from_secs(30);

/// A worker gives up a type after this many such starts.
const LOST_STARTS_MAX: u32 = 10;

/// A stop that takes effect later than this after the product's call counts as an external change.
const STOP_TAKES_EFFECT_WITHIN: Duration = Duration::from_secs(12);

/// A node is caught up if it has all the data that the leader had this long ago.
const CAUGHT_UP_LAG: Duration = Duration::from_secs(20);

/// How many samples of the leader's writer checkpoint are kept.
const WRITER_SAMPLES: usize = 60;

/// The true state of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeTruth {
    /// Since when it has been the leader without interruption.
    pub(super) leads_since: Option<Duration>,
    /// How long it has been the leader in total.
    pub(super) led_for: Duration,
    /// Since when its process has responded without interruption.
    pub(super) responsive_since: Option<Duration>,
    /// Since when it has been unresponsive.
    pub(super) unresponsive_since: Option<Duration>,
    /// Since when it has been out of service without interruption.
    pub(super) lost_since: Option<Duration>,
    /// Since when its instance has not run.
    pub(super) off_since: Option<Duration>,
    /// Since when its instance has run.
    pub(super) runs_since: Option<Duration>,
    /// When it was last serving and caught up with the leader.
    pub(super) caught_up_at: Option<Duration>,
    /// Whether the product stopped it and it has not caught up since.
    pub(super) out_by_update: bool,
    /// Whether it was already unresponsive before the first stop or task of its node update.
    pub(super) was_down: bool,
    /// Since when the product, which stopped the instance, has been free to start it.
    pub(super) startable_since: Option<Duration>,
    /// The total time since the stop during which the product was free to start it.
    pub(super) startable_for: Duration,
    /// How many starts since the stop lacked capacity, without the worker getting that response.
    pub(super) lost_refusals: u32,
    /// Whether a start was refused, fell back to `stopped` or had an unknown outcome, since the product stopped it.
    pub(super) start_failed: bool,
    /// When the product made a stop call that is still in flight.
    pub(super) stop_called: Option<Duration>,
    /// The state of its instance, as last seen.
    pub(super) state: Option<InstanceState>,
    /// Whether its last stop was an external change.
    pub(super) stopped_externally: bool,
    /// Whether its instance type was changed externally.
    pub(super) type_changed_externally: bool,
    /// When an operator last changed the type.
    pub(super) type_changed_at: Option<Duration>,
    /// Its process, as last seen.
    pub(super) process: Option<ProcessId>,
    /// The last process that resulted from a restart that the update did not cause.
    pub(super) restarted: Option<ProcessId>,
    /// Its `NodePriority`.
    pub(super) configured_priority: i32,
    /// Its initial priority, or the last one that an operator set.
    pub(super) priority: i32,
    /// When an operator last set the priority, and when the product changed it. If both did so at about the same time,
    /// the priority is disputed and either value is acceptable at the end.
    pub(super) priority_set_at: Option<Duration>,
    pub(super) lowered_at: Option<Duration>,
    pub(super) priority_disputed: bool,
    /// The size of its log when the instance last ran, and whether nearly all of it was lost while it was stopped.
    pub(super) log_size: u64,
    pub(super) is_emptied: bool,
    /// Whether more than half of it was lost.
    pub(super) has_shrunk: bool,
    /// Since when its database has been on the root disk.
    pub(super) unmounted_since: Option<Duration>,
    /// Since when its instance has lacked the active update's tag, and since when it has had another update's tag.
    pub(super) unfenced_since: Option<Duration>,
    pub(super) other_tag_since: Option<Duration>,
    /// How many times its instance was stopped, by anyone.
    pub(super) stops: u32,
    /// When an update stopped or rebooted it, since its last external stop.
    pub(super) disrupted_at: Vec<Duration>,
    pub(super) replacement: Option<verdicts::Replacement>,
    /// Whether its license was a temporary one when the latest update was planned.
    pub(super) had_temporary_license: bool,
}

fn is_stopping_or_stopped(state: InstanceState) -> bool {
    matches!(state, InstanceState::Stopping | InstanceState::Stopped)
}

impl NodeTruth {
    /// Records the node's current process. A new process starts with the configured priority.
    pub(super) fn begins(&mut self, process: ProcessId) {
        if self.process != Some(process) {
            self.priority = self.configured_priority;
            self.lowered_at = None;
            self.priority_disputed = false;
            self.process = Some(process);
        }
    }

    /// Records the product's call to set the priority.
    pub(super) fn update_sets_priority(&mut self, priority: i32, now: Duration) {
        // The worker cannot yet know of a priority that an operator set a moment ago.
        self.priority_disputed |= self.priority_set_at.is_some_and(|at| now.saturating_sub(at) < NOTICED_WITHIN);
        track_since(&mut self.lowered_at, priority != self.priority, now);
    }

    fn observe_disk(&mut self, w: &World, n: usize) {
        let is_on_root_disk = w.disk(n).is_some_and(|disk| disk.mount == "/");
        track_since(&mut self.unmounted_since, is_on_root_disk, w.now());

        let log_size = w.held(n);
        if w.instance_state(n) == InstanceState::Stopped {
            self.is_emptied |= log_size < self.log_size / 10;
            self.has_shrunk = log_size < self.log_size / 2;
        } else {
            self.log_size = log_size;
        }
    }

    /// A new process is an unexpected restart, unless the update has stopped the node or may have restarted it.
    fn observe_process(&mut self, process: ProcessId, may_be_restarted: bool) {
        let is_new = self.process.is_some_and(|before| before != process) && process != ProcessId(Uuid::nil());
        if is_new && !self.out_by_update && !may_be_restarted {
            self.restarted = Some(process);
        }
        self.begins(process);
    }

    /// Returns whether a stop call of the product has just taken effect.
    fn observe_instance(&mut self, state: InstanceState, now: Duration) -> bool {
        track_since(&mut self.off_since, state != InstanceState::Running, now);
        track_since(&mut self.runs_since, state == InstanceState::Running, now);

        let previous = self.state.replace(state);
        self.start_failed |= previous == Some(InstanceState::Pending) && is_stopping_or_stopped(state);

        let was_running = previous.is_none_or(|previous| previous == InstanceState::Running);
        let has_just_stopped = was_running && is_stopping_or_stopped(state);
        let is_stop_by_update = has_just_stopped && self.stop_called.is_some();
        if has_just_stopped {
            self.stops += 1;
            self.is_emptied = false;
            self.stop_called = None;
            self.stopped_externally = !is_stop_by_update;
            if is_stop_by_update {
                self.out_by_update = true;
            } else {
                self.disrupted_at.clear();
            }
        }

        if state == InstanceState::Terminated {
            // A terminated instance cannot be brought back.
            self.out_by_update = false;
            self.stopped_externally = true;
            self.type_changed_externally = true;
        }

        if self.stop_called.is_some_and(|at| now.saturating_sub(at) > STOP_TAKES_EFFECT_WITHIN) {
            self.stop_called = None;
        }
        is_stop_by_update
    }
}

impl Checker {
    /// How long a worker may take to notice that node `n` is lost.
    pub(super) fn loss_noticed_within(&self, w: &World, n: usize) -> Duration {
        if w.reachability(n) == Reachability::Silent {
            self.noticed_within.max(HANG_NOTICED_WITHIN)
        } else {
            self.noticed_within
        }
    }

    pub fn operator_changed_type(&mut self, n: usize) {
        self.nodes[n].type_changed_externally = true;
        self.nodes[n].type_changed_at = Some(self.observed_at);
    }

    pub fn operator_changed_priority(&mut self, n: usize, process: ProcessId, to: i32, now: Duration) {
        let node = &mut self.nodes[n];
        node.begins(process);
        node.priority_disputed |= node.lowered_at.is_some();
        node.priority = to;
        node.priority_set_at = Some(now);
    }

    /// Records that a worker gets no usable response to a call.
    pub fn response_is_lost(&mut self, w: &World, call: &Call) {
        if let Call::StartInstance { instance } = call
            && let Some(n) = self.of_instance(&instance.0)
        {
            let is_sold_out =
                |fault: &LastingFault| matches!(fault, LastingFault::SoldOut(t) if w.instance_type(n) == *t);
            self.nodes[n].lost_refusals += u32::from(self.lasting.iter().any(is_sold_out));
        }
    }

    /// Whether the product stopped node `n`, and it has not caught up since.
    pub fn is_ours(&self, n: usize) -> bool {
        self.nodes[n].out_by_update
    }

    pub fn stops(&self) -> Vec<u32> {
        self.nodes.iter().map(|n| n.stops).collect()
    }

    pub(super) fn observe_nodes(&mut self, w: &World) {
        let now = w.now();
        let passed = now.saturating_sub(std::mem::replace(&mut self.observed_at, now));
        self.observe_leader_writer(w);

        let leader = w.leader();
        // A scavenge restarts no node.
        let restartable_node = if operation(self.history()) == "Scavenge" { None } else { self.current_node() };

        for n in 0..self.nodes.len() {
            self.observe_fencing_tag(w, n);
            let is_caught_up = self.observe_service(w, n, leader, passed);

            let instance = w.instance_state(n);
            let node = &mut self.nodes[n];
            node.observe_disk(w, n);
            node.observe_process(w.process_id(n), restartable_node == Some(n));
            let is_stop_by_update = node.observe_instance(instance, now);
            if is_caught_up && !is_stopping_or_stopped(instance) {
                node.out_by_update = false;
            }

            self.track_startable_time(w, n, passed);
            self.check_started_in_time(now, n);
            self.check_started_in_total_time(w, n);

            if is_stop_by_update {
                self.count_disruption(now, n);
                self.check_is_only_voter_out(now, n);
            }
        }
    }

    fn observe_fencing_tag(&mut self, w: &World, n: usize) {
        let tag = w.facts().instances[n].details.tags.get(FENCE_TAG);
        let is_of_active_update =
            tag.zip(self.active).is_some_and(|(tag, update)| tag.starts_with(&format!("{update}@")));

        let node = &mut self.nodes[n];
        track_since(&mut node.unfenced_since, !is_of_active_update, w.now());
        track_since(&mut node.other_tag_since, tag.is_some() && !is_of_active_update, w.now());
    }

    /// Follows whether the node responds, serves and leads. Returns whether it is caught up.
    fn observe_service(&mut self, w: &World, n: usize, leader: Option<usize>, passed: Duration) -> bool {
        let now = w.now();
        let state = w.own_state(n);
        let is_responsive = responds(w, n);
        let serves =
            is_responsive && matches!(state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica);
        let leads =
            leader == Some(n) && matches!(state, NodeState::Leader | NodeState::PreLeader | NodeState::ResigningLeader);
        let is_caught_up = serves && (leader == Some(n) || self.has_caught_up(w, n, now));

        let node = &mut self.nodes[n];
        track_since(&mut node.responsive_since, is_responsive, now);
        track_since(&mut node.unresponsive_since, !is_responsive, now);
        track_since(&mut node.lost_since, !serves, now);
        track_since(&mut node.leads_since, leads, now);
        if leads {
            node.led_for += passed;
        }
        if is_caught_up {
            node.caught_up_at = Some(now);
        }
        is_caught_up
    }

    /// Measures for how long the product has been free to start a node that it stopped.
    fn track_startable_time(&mut self, w: &World, n: usize, passed: Duration) {
        let node = &mut self.nodes[n];
        if !node.out_by_update {
            node.startable_since = None;
            node.startable_for = Duration::ZERO;
            node.start_failed = false;
            node.lost_refusals = 0;
            return;
        }

        // The time limit for a start is suspended while the instance has another update's tag. A recovery start
        // would skip that instance, and the checker does not know here whether the event store would accept a start
        // intent.
        let has_other_tag = node.other_tag_since.is_some();
        let awaits_start = w.instance_state(n) == InstanceState::Stopped && !node.stopped_externally;
        let is_startable = awaits_start && !has_other_tag && self.worker_can_act;
        track_since(&mut node.startable_since, is_startable, w.now());

        // While the old type and the target are both sold out, only the interval between the starts is limited.
        let are_both_sold_out = self.sold_out.len() > 1 && self.sold_out.contains(w.instance_type(n));
        if is_startable && !are_both_sold_out {
            node.startable_for += passed;
        }
    }

    /// S6: the limit on the uninterrupted time for which a node is startable.
    fn check_started_in_time(&mut self, now: Duration, n: usize) {
        let node = &mut self.nodes[n];
        let Some(since) = node.startable_since else { return };

        let waited = now.saturating_sub(since);
        let limit = if node.start_failed { START_RETRIED_WITHIN } else { STARTED_WITHIN };
        if waited > limit {
            node.startable_since = Some(now);
            let seconds = waited.as_secs();
            let what = format!("{} was stopped by the update, and has not been started for {seconds} s", self.names[n]);
            self.violation("S6", now, what);
        }
    }

    /// S6: the limit on the total time for which a node is startable.
    fn check_started_in_total_time(&mut self, w: &World, n: usize) {
        let allowance = LOST_START_SETTLES_IN * self.nodes[n].lost_refusals.min(LOST_STARTS_MAX);
        if self.nodes[n].startable_for > STARTED_WITHIN_TOTAL + allowance && !self.cannot_start(w, n) {
            let seconds = std::mem::take(&mut self.nodes[n].startable_for).as_secs();
            let what = format!("{} was startable for {seconds} s in total, and is still stopped", self.names[n]);
            self.violation("S6", w.now(), what);
        }
    }

    /// S1: checks a stop of node `n` that has just taken effect.
    fn check_is_only_voter_out(&mut self, now: Duration, n: usize) {
        if n >= self.voters {
            return;
        }

        let voters_out: Vec<&str> =
            (0..self.voters).filter(|m| self.nodes[*m].out_by_update).map(|m| self.names[m].as_str()).collect();
        if voters_out.len() > 1 {
            let what = format!("{} are both out of service because of the update", voters_out.join(" and "));
            self.violation("S1", now, what);
        }
    }

    /// Samples the leader's writer checkpoint, once a second.
    fn observe_leader_writer(&mut self, w: &World) {
        let Some(leader) = w.leader() else { return };

        // Data that only the previous leader had is truncated, so followers need not have it. This also applies if the
        // new leader is a new process on the same node.
        let process = Some(w.process_id(leader));
        if process != self.led_last {
            self.led_last = process;
            self.leader_writer.clear();
        }

        let now = w.now();
        if let Some(writer) = w.own_writer(leader)
            && self.leader_writer.last().is_none_or(|(at, _)| now.saturating_sub(*at) >= Duration::from_secs(1))
        {
            self.leader_writer.push((now, writer));
            if self.leader_writer.len() > WRITER_SAMPLES {
                self.leader_writer.remove(0);
            }
        }
    }

    /// Saves when each node was last caught up, for the `CaughtUp` events sent since the last observation.
    pub(super) fn save_caught_up_times(&mut self) {
        for times in self.caught_up_when_sent.values_mut().filter(|times| times.is_empty()) {
            *times = self.nodes.iter().map(|n| n.caught_up_at).collect();
        }
    }

    fn has_caught_up(&self, w: &World, n: usize, now: Duration) -> bool {
        let Some(own_writer) = w.own_writer(n) else { return false };
        let before = now.saturating_sub(CAUGHT_UP_LAG);
        let owed = self.leader_writer.iter().rev().find(|(at, _)| *at <= before).or(self.leader_writer.first());
        owed.is_none_or(|(_, writer)| own_writer >= *writer)
    }

    /// Whether the instance has been off for so long that a worker must have seen it.
    pub(super) fn off_for_long(&self, n: usize, now: Duration) -> bool {
        self.nodes[n].off_since.is_some_and(|since| now.saturating_sub(since) > DESCRIBED_WITHIN)
    }
}
