//! Invariants of outages: each one that the update did not cause is recorded in time, and each recorded one happened.

use std::ops::Range;
use std::time::Duration;

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;

use super::{Checker, EC2_NOTICED_WITHIN, Entry, NOTICED_WITHIN, START, has_event, operation, since_selection};

/// An outage is recorded within this time, if nothing hinders the lease holder.
const RECORDED_WITHIN: Duration = Duration::from_secs(30);

/// A lease holder notices a lost quorum that lasts this long, also if only EC2 can confirm it.
const QUORUM_NOTICED_WITHIN: Duration = Duration::from_secs(25);

/// A shorter outage of a member is never recorded.
const BLIP: Duration = Duration::from_secs(3);

/// A process that started less than this long ago may not list the other members as alive yet.
const JUST_STARTED: Duration = Duration::from_secs(10);

/// The interval between the calls of [`Checker::check_outages_recorded`].
const SECOND: Duration = Duration::from_secs(1);

/// A period in which a node did not respond.
#[derive(Debug)]
struct Outage {
    node: usize,
    start: Duration,
    end: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct OutageTruth {
    periods: Vec<Outage>,
    /// For each node, how long the stream has wrongly had it as up, or as down.
    misrecorded: Vec<Duration>,
    /// How long the lease holder has been able to see that the quorum is lost.
    without_quorum: Duration,
    /// Since when the lease holder must record a lost quorum before it ends the update.
    owes_quorum: Option<Duration>,
}

/// What the lease holder is able to do at the moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct HolderAccess {
    /// It is alive and not paused, and no fault affects its requests to the nodes and EC2.
    pub observes: bool,
    /// The same holds for the event store.
    pub records: bool,
}

pub fn responds(w: &World, n: usize) -> bool {
    w.reachability(n) == Reachability::Answers
}

/// Whether a responding node lists node `n` as alive. `None` if no node responds.
pub fn is_listed_alive(w: &World, n: usize) -> Option<bool> {
    let lists = |peer| w.view(peer).members.iter().any(|entry| entry.is_alive && entry.address == *w.address(n));
    (0..w.node_count()).filter(|peer| responds(w, *peer)).map(lists).max()
}

/// The manual's definition: the node is silent, and EC2 or its peers confirm that it is not running.
pub fn is_down(w: &World, n: usize) -> bool {
    !responds(w, n) && (w.instance_state(n) != InstanceState::Running || is_listed_alive(w, n) == Some(false))
}

impl Checker {
    pub(super) fn observe_outages(&mut self, w: &World) {
        for n in 0..self.nodes.len() {
            let periods = &mut self.outages.periods;
            let ongoing = periods.iter_mut().rfind(|outage| outage.node == n && outage.end.is_none());
            match ongoing {
                Some(outage) if responds(w, n) => outage.end = Some(w.now()),
                None if !responds(w, n) => periods.push(Outage { node: n, start: w.now(), end: None }),
                _ => {}
            }
        }
    }

    /// Whether the active update is planned and unfinished, and has node `n` as a member.
    pub fn is_watched(&self, n: usize) -> bool {
        self.is_in_plan(n) && !self.history().iter().any(Entry::is_end)
    }

    /// Whether the instance of node `n` is stopping, and the last intent of the update is that stop.
    pub fn is_stopping(&self, w: &World, n: usize) -> bool {
        let intent = self.history().iter().rfind(|e| e.is_intent());
        self.is_ours(n)
            && w.instance_state(n) == InstanceState::Stopping
            && intent.is_some_and(|e| e.kind == "InstanceStopRequested")
    }

    /// Whether node `n` is the current node, and the update has asked for something that may restart it.
    pub fn may_be_restarted(&self, n: usize) -> bool {
        let is_scavenge = operation(self.history()) == "Scavenge";
        let restarts = |e: &Entry| match e.kind.as_str() {
            "TaskStarted" => !is_scavenge,
            kind => ["InstanceStopRequested", "InstanceStartRequested", "InstanceStopped"].contains(&kind),
        };
        let mut of_node_update = since_selection(self.history());
        self.current_node() == Some(n) && of_node_update.any(|e| restarts(e) || e.kind == "ForeignChangeSeen")
    }

    /// Whether node `n` has been down at least three times.
    pub fn has_flapped(&self, n: usize) -> bool {
        self.periods_of(n).count() >= 3
    }

    /// Whether the update stopped node `n` while it responded, and has not started it since.
    pub fn is_down_only_by_update(&self, n: usize) -> bool {
        if !self.nodes[n].out_by_update || self.has_flapped(n) {
            return false;
        }

        let Some(intent) = self.last_of(n, &["InstanceStopRequested", "InstanceStartRequested"]) else { return false };
        intent.kind == "InstanceStopRequested" && self.periods_of(n).all(|period| period.start >= intent.at)
    }

    /// Checks that the stream has each member's state. Must be called once per second.
    pub fn check_outages_recorded(&mut self, w: &World, holder: HolderAccess) {
        let down = self.members_confirmed_down(w);
        self.track_lost_quorum(w.now(), holder, &down);

        self.outages.misrecorded.resize(self.nodes.len(), Duration::ZERO);
        for n in 0..self.nodes.len() {
            let is_wrong = holder.records && self.is_misrecorded(w, n, &down);
            let wrong_for = &mut self.outages.misrecorded[n];
            *wrong_for = if is_wrong { *wrong_for + SECOND } else { Duration::ZERO };

            if *wrong_for == RECORDED_WITHIN {
                let state = if responds(w, n) { "up" } else { "down" };
                let what = format!("{} has been {state} for 30 s, and the stream does not say so", self.names[n]);
                self.violation("outage", w.now(), what);
            }
        }
    }

    /// The members of the active update that a worker can know to be down.
    fn members_confirmed_down(&self, w: &World) -> Vec<usize> {
        // A worker that gets no response at all may be cut off, so only EC2 can then confirm an outage.
        let has_witness = (0..self.nodes.len()).any(|n| responds(w, n) && !self.is_unreachable_at(w.address(n)));
        let is_confirmed = |n: usize| has_witness || w.instance_state(n) != InstanceState::Running;
        (0..self.nodes.len()).filter(|&n| is_down(w, n) && is_confirmed(n) && self.is_watched(n)).collect()
    }

    /// The lease holder must record a lost quorum that it has been able to see for long enough, unless the update
    /// itself may have taken down every voter that is missing.
    fn track_lost_quorum(&mut self, now: Duration, holder: HolderAccess, down: &[usize]) {
        let down_voters: Vec<usize> = down.iter().copied().filter(|n| *n < self.voters).collect();
        let lacks_quorum = 2 * down_voters.len() >= self.voters;
        let sees_unplanned_loss =
            holder.observes && lacks_quorum && down_voters.iter().any(|n| !self.may_be_restarted(*n));

        let outages = &mut self.outages;
        outages.without_quorum = if sees_unplanned_loss { outages.without_quorum + SECOND } else { Duration::ZERO };
        if outages.without_quorum == QUORUM_NOTICED_WITHIN {
            outages.owes_quorum.get_or_insert(now);
        }
    }

    /// Whether the stream has node `n` as down although it is back, or as up during an outage that the update did not
    /// cause.
    fn is_misrecorded(&self, w: &World, n: usize, down: &[usize]) -> bool {
        match self.last_of(n, &["MemberDown", "MemberUp"]) {
            Some(e) if e.kind == "MemberDown" => {
                let is_visibly_back = responds(w, n) && !self.was_unreachable(n, w.now());
                is_visibly_back && e.data["flapping"] != true && self.is_watched(n)
            }
            _ => down.contains(&n) && !self.may_be_restarted(n),
        }
    }

    /// Checks an event against the true outages.
    pub(super) fn check_outages(&mut self, update: uuid::Uuid, entry: &Entry) {
        let n = self.node_of(entry);
        let untrue = match (entry.kind.as_str(), n) {
            ("MemberDown", Some(n)) => self.untrue_of_member_down(n, entry),
            ("MemberUp", Some(n)) => self.untrue_of_member_up(n, entry),
            ("QuorumLost", _) => (self.quorum_losses() == 0).then_some("a majority has always been running"),
            // A new lease holder cannot know what the previous one saw.
            ("WorkerAssigned", _) => {
                self.outages.owes_quorum = None;
                self.outages.without_quorum = Duration::ZERO;
                self.outages.misrecorded.clear();
                None
            }
            // A booking can end without a lease holder, during another update's outage.
            _ if entry.is_end()
                && entry.kind != "UpdateRejected"
                && has_event(&self.histories[&update], "WorkerAssigned") =>
            {
                // A final event that was sent before the quorum was lost can be stored afterwards.
                let sent = self.sent_at(entry);
                let is_owed = self.outages.owes_quorum.take().is_some_and(|since| since <= sent);
                let is_recorded = has_event(self.history(), "QuorumLost");
                (is_owed && !is_recorded).then_some("the quorum was lost, and no event says so")
            }
            _ => None,
        };

        if let Some(untrue) = untrue {
            self.violation("outage", entry.at, format!("{} {}: {untrue}", entry.kind, entry.data));
        }
    }

    /// The outages of node `n`. One that is ongoing ends at the last observation.
    fn periods_of(&self, n: usize) -> impl Iterator<Item = Range<Duration>> {
        let outages = self.outages.periods.iter().filter(move |outage| outage.node == n);
        outages.map(|outage| outage.start..outage.end.unwrap_or(self.observed_at))
    }

    /// Whether node `n` has been unresponsive at any time `since` then.
    pub(super) fn was_silent_since(&self, n: usize, since: Duration) -> bool {
        self.periods_of(n).any(|period| period.end >= since)
    }

    /// The time in a field of an event, unless clock steps or disturbed polls may have shifted it.
    fn exact_time(&self, entry: &Entry, field: &str) -> Option<Duration> {
        if self.has_clock_stepped() || !self.polls_reliably() {
            return None;
        }

        let at: jiff::Timestamp = entry.text(field).parse().ok()?;
        let n = self.node_of(entry)?;
        Duration::try_from(at.duration_since(START)).ok().filter(|at| !self.was_unreachable(n, *at))
    }

    /// Whether no worker reaches node `n`, and every peer that one does reach has just started.
    fn has_only_new_witnesses(&self, n: usize, at: Duration) -> bool {
        let is_reachable = |m: &usize| self.nodes[*m].responsive_since.is_some() && !self.was_unreachable(*m, at);
        let witnesses: Vec<usize> = (0..self.nodes.len()).filter(is_reachable).collect();
        let is_new = |m: &usize| self.restarts[*m].process_began.is_some_and(|began| at < began + JUST_STARTED);
        self.was_unreachable(n, at) && !witnesses.is_empty() && witnesses.iter().all(is_new)
    }

    fn untrue_of_member_down(&self, n: usize, entry: &Entry) -> Option<&'static str> {
        if self.has_only_new_witnesses(n, entry.at) {
            return None;
        }

        let Some(since) = self.exact_time(entry, "since") else {
            let has_always_responded = self.periods_of(n).next().is_none();
            return has_always_responded.then_some("it has always responded");
        };

        let covers = |period: &Range<Duration>| period.start <= since + NOTICED_WITHIN && since <= period.end + BLIP;
        let lasted: Duration = self.periods_of(n).filter(covers).map(|period| period.end - period.start).sum();
        (lasted < BLIP).then_some("it was not down then")
    }

    fn untrue_of_member_up(&self, n: usize, entry: &Entry) -> Option<&'static str> {
        let until = self.exact_time(entry, "until")?;
        let covers =
            |outage: &Outage| outage.start + NOTICED_WITHIN < until && outage.end.is_none_or(|end| until + BLIP < end);
        let was_down = self.outages.periods.iter().any(|outage| outage.node == n && covers(outage));
        was_down.then_some("it was down then")
    }

    /// How often a voter's outage began with half of the voters unresponsive, as far as a worker can tell.
    pub fn quorum_losses(&self) -> usize {
        let lag = if self.polls_reliably() { NOTICED_WITHIN } else { EC2_NOTICED_WITHIN };
        let seems_down =
            |n: usize, at: Duration| self.periods_of(n).any(|period| period.start <= at && at <= period.end + lag);
        let is_lost_at = |at| 2 * (0..self.voters).filter(|n| seems_down(*n, at)).count() >= self.voters;
        self.outages.periods.iter().filter(|outage| outage.node < self.voters && is_lost_at(outage.start)).count()
    }
}
