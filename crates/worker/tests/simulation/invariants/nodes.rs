//! Follows the true state of each node. It checks S1, and that a stopped node is started in time (S6).

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::ProcessId;
use esdb_rollout_core::domain::instance::{FENCE_TAG, InstanceState};
use esdb_rollout_core::update::action::Call;
use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, DESCRIBED_WITHIN, operation, set, verdicts};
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
    pub(super) ours: bool,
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
    pub(super) held: u64,
    pub(super) is_emptied: bool,
    /// Whether more than half of it was lost.
    pub(super) has_shrunk: bool,
    /// Since when its database has been on the root disk.
    pub(super) unmounted_since: Option<Duration>,
    /// Since when its instance has lacked the active update's tag, and since when it has had another update's tag.
    pub(super) unfenced_since: Option<Duration>,
    pub(super) other_tag_since: Option<Duration>,
    pub(super) stops: u32,
    /// When an update stopped or rebooted it, since its last external stop.
    pub(super) disrupted_at: Vec<Duration>,
    pub(super) replacement: Option<verdicts::Replacement>,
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

    pub fn is_ours(&self, n: usize) -> bool {
        self.nodes[n].ours
    }

    pub fn stops(&self) -> Vec<u32> {
        self.nodes.iter().map(|n| n.stops).collect()
    }

    pub(super) fn observe_nodes(&mut self, w: &World) {
        let now = w.now();
        let passed = now.saturating_sub(std::mem::replace(&mut self.observed_at, now));
        self.observe_leader_writer(w);

        let leader = w.leader();
        let current_node = if operation(self.history()) == "Scavenge" { None } else { self.current_node() };
        for n in 0..self.nodes.len() {
            let answers = w.reachability(n) == Reachability::Answers;
            let state = w.own_state(n);
            let in_charge = matches!(state, NodeState::Leader | NodeState::PreLeader | NodeState::ResigningLeader);
            let serves =
                answers && matches!(state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica);
            let instance = w.instance_state(n);
            let held = w.held(n);
            let is_caught_up = serves && (leader == Some(n) || self.has_caught_up(w, n, now));
            let tag = w.facts().instances[n].details.tags.get(FENCE_TAG);
            let ours = tag.is_some_and(|t| self.active.is_some_and(|u| t.starts_with(&format!("{u}@"))));
            let truth = &mut self.nodes[n];

            set(&mut truth.unfenced_since, !ours, now);
            set(&mut truth.other_tag_since, tag.is_some() && !ours, now);
            set(&mut truth.leads_since, in_charge && leader == Some(n), now);
            truth.led_for += if truth.leads_since.is_some() { passed } else { Duration::ZERO };
            set(&mut truth.responsive_since, answers, now);
            set(&mut truth.unresponsive_since, !answers, now);
            set(&mut truth.lost_since, !serves, now);
            set(&mut truth.off_since, instance != InstanceState::Running, now);
            set(&mut truth.runs_since, instance == InstanceState::Running, now);
            set(&mut truth.unmounted_since, w.disk(n).is_some_and(|disk| disk.mount == "/"), now);

            if instance == InstanceState::Stopped {
                truth.is_emptied |= held < truth.held / 10;
                truth.has_shrunk = held < truth.held / 2;
            } else {
                truth.held = held;
            }

            let process = w.process_id(n);
            let begins = truth.process.is_some_and(|before| before != process) && process != ProcessId(Uuid::nil());
            if begins && !truth.ours && current_node != Some(n) {
                truth.restarted = Some(process);
            }

            truth.begins(process);
            if is_caught_up {
                truth.caught_up_at = Some(now);
            }

            let ran = truth.state.is_none_or(|s| s == InstanceState::Running);
            let stops = matches!(instance, InstanceState::Stopping | InstanceState::Stopped);
            truth.start_failed |= stops && truth.state == Some(InstanceState::Pending);
            truth.state = Some(instance);

            let mut stopped = false;
            if ran && stops {
                truth.stops += 1;
                truth.is_emptied = false;
                truth.stopped_externally = truth.stop_called.is_none();
                if truth.stop_called.take().is_some() {
                    truth.ours = true;
                    stopped = true;
                } else {
                    truth.disrupted_at.clear();
                }
            }

            if instance == InstanceState::Terminated {
                // A terminated instance cannot be brought back.
                truth.ours = false;
                truth.stopped_externally = true;
                truth.type_changed_externally = true;
            }

            if truth.stop_called.is_some_and(|at| now.saturating_sub(at) > Duration::from_secs(12)) {
                truth.stop_called = None;
            }

            if truth.ours && is_caught_up && !stops {
                truth.ours = false;
            }

            // The time limit for a start is suspended while the instance has another update's tag. A recovery start
            // would skip that instance, and the checker does not know here whether the event store would accept a start
            // intent.
            let fenced_off = truth.other_tag_since.is_some();
            let startable =
                truth.ours && !truth.stopped_externally && !fenced_off && instance == InstanceState::Stopped;
            set(&mut truth.startable_since, startable && self.worker_can_act, now);
            truth.start_failed &= truth.ours;

            // While the old type and the target are both sold out, only the interval between the starts is limited.
            if !truth.ours {
                truth.startable_for = Duration::ZERO;
                truth.lost_refusals = 0;
            } else if startable
                && self.worker_can_act
                && !(self.sold_out.len() > 1 && self.sold_out.contains(w.instance_type(n)))
            {
                truth.startable_for += passed;
            }

            let within = if truth.start_failed { START_RETRIED_WITHIN } else { STARTED_WITHIN };
            if let Some(since) = truth.startable_since.filter(|since| now.saturating_sub(*since) > within) {
                truth.startable_since = Some(now);
                let waited = now.saturating_sub(since).as_secs();
                let what =
                    format!("{} was stopped by the update, and has not been started for {waited} s", self.names[n]);
                self.violation("S6", now, what);
            }

            let allowance = LOST_START_SETTLES_IN * self.nodes[n].lost_refusals.min(LOST_STARTS_MAX);
            if self.nodes[n].startable_for > STARTED_WITHIN_TOTAL + allowance && !self.cannot_start(w, n) {
                let seconds = std::mem::take(&mut self.nodes[n].startable_for).as_secs();
                let what = format!("{} was startable for {seconds} s in total, and is still stopped", self.names[n]);
                self.violation("S6", now, what);
            }

            if stopped {
                self.count_disruption(now, n);
            }

            if stopped && n < self.voters {
                let ours: Vec<&str> =
                    (0..self.voters).filter(|m| self.nodes[*m].ours).map(|m| self.names[m].as_str()).collect();
                if ours.len() > 1 {
                    let what = format!("{} are both out of service because of the update", ours.join(" and "));
                    self.violation("S1", now, what);
                }
            }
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
            if self.leader_writer.len() > 60 {
                self.leader_writer.remove(0);
            }
        }
    }

    /// Saves when each node was last caught up, for the `CaughtUp` events sent since the last observation.
    pub(super) fn save_caught_up_times(&mut self) {
        for then in self.caught_up_when_sent.values_mut().filter(|then| then.is_empty()) {
            *then = self.nodes.iter().map(|n| n.caught_up_at).collect();
        }
    }

    /// Whether a node has all the data that the leader had twenty seconds ago.
    fn has_caught_up(&self, w: &World, n: usize, now: Duration) -> bool {
        let Some(own) = w.own_writer(n) else { return false };
        let before = now.saturating_sub(Duration::from_secs(20));
        let owed = self.leader_writer.iter().rev().find(|(at, _)| *at <= before).or(self.leader_writer.first());
        owed.is_none_or(|(_, writer)| own >= *writer)
    }

    /// Whether the instance has been off for so long that a worker must have seen it.
    pub(super) fn off_for_long(&self, n: usize, now: Duration) -> bool {
        self.nodes[n].off_since.is_some_and(|since| now.saturating_sub(since) > DESCRIBED_WITHIN)
    }
}
