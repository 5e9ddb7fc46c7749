//! The outages that this process has observed and that the stream does not have in full. They are kept in memory,
//! because the event store may be the cluster that has lost its quorum.
//!
//! A lost quorum is recorded once the store is back, unless the lease holder has died or the update has ended
//! meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::fold::Outage;
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::domain::watch::ClusterWatch;
use crate::event::{Event, Role, UpdatePlanned};
use crate::lifecycle::limits::{NODE_CALL_TIMEOUT, SILENT_FOR};
use crate::lifecycle::observed::InstanceSeen;
use crate::update::Update;

/// The most unrecorded outages that are kept for one member. Further ones extend the last.
const PERIODS_MAX: usize = 8;

/// How long peers must list a silent member as alive to end its outage. A peer that has hung keeps its old view until
/// it happens to pick that member for gossip, which can take many rounds.
const LISTED_FOR: Duration = Duration::from_mins(1);

/// How long a poll that was lost takes to time out and be repeated. Until a peer has responded for this long, a silent
/// member may only have been cut off from this process together with that peer.
const POLLED_AGAIN_WITHIN: Duration = NODE_CALL_TIMEOUT.saturating_add(Duration::from_secs(1));

/// The observed outages of each member and of the quorum.
#[derive(Debug, Default)]
pub struct OutageWatch {
    /// The key `None` stands for the quorum.
    by_subject: BTreeMap<Option<NodeName>, Observations>,
    /// The last plan that this process has sent. A lost quorum can prevent the acknowledgement of a stored plan.
    sent_plan: Option<UpdatePlanned>,
}

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// Oldest first. Only the last may be open.
    pub periods: VecDeque<Period>,
    /// Since when it is known to have been up without an interruption.
    pub up_since: Option<Moment>,
    /// When it was last known to be up.
    up_until: Moment,
    /// Since when it has been silent, and listed as alive by a peer.
    listed_since: Option<Moment>,
    /// Whether its instance has been seen in another state than running, outside its own update.
    was_off: bool,
}

#[derive(Debug)]
pub(super) struct Period {
    pub since: Moment,
    pub until: Option<Moment>,
    /// Whether it has lasted long enough to be recorded.
    pub is_confirmed: bool,
    pub instance_state: Option<InstanceState>,
    /// The voters that were down, in an outage of the quorum.
    pub nodes: Vec<NodeName>,
}

/// What the observations prove about a member.
#[derive(Clone, Copy)]
enum Finding {
    Running,
    /// It is silent, and a peer lists it as alive. A peer that has just hung or started does so wrongly for seconds.
    ListedAlive,
    Down {
        since: Moment,
        instance_state: Option<InstanceState>,
    },
    Unknown,
}

/// The voters whose state is known.
#[derive(Default)]
struct VoterCount<'a> {
    running: usize,
    /// Each voter that is down, and since when.
    down: Vec<(Moment, &'a NodeName)>,
    /// Whether one of those is not being restarted by the update.
    has_unplanned_outage: bool,
}

fn finding(
    node: &NodeName,
    address: &Address,
    instance: Option<&InstanceSeen>,
    watch: &ClusterWatch,
    now: Moment,
) -> Finding {
    let Some(track) = watch.node(node) else { return Finding::Unknown };
    let Some(since) = track.silent_since else {
        return if track.own(now).is_some() { Finding::Running } else { Finding::Unknown };
    };
    // One lost request proves nothing.
    if now.since(since) < NODE_CALL_TIMEOUT {
        return Finding::Unknown;
    }

    let alive_by_peers = match watch.peers_report_alive(address, now) {
        Some(false) if watch.silent_for(node, now) < POLLED_AGAIN_WITHIN => None,
        report => report,
    };
    let instance_state = match instance {
        Some(seen) if seen.at >= since && seen.instance.state != InstanceState::Unrecognized => {
            Some(seen.instance.state)
        }
        _ => None,
    };

    match MemberVerdict::of_silent(alive_by_peers, instance_state) {
        MemberVerdict::Down | MemberVerdict::Gone => Finding::Down { since, instance_state },
        MemberVerdict::Unreachable => Finding::ListedAlive,
        _ => Finding::Unknown,
    }
}

impl OutageWatch {
    pub(super) fn subjects(&self) -> impl Iterator<Item = (Option<&NodeName>, &Observations)> {
        self.by_subject.iter().map(|(node, observations)| (node.as_ref(), observations))
    }

    pub(in crate::update) fn saw_instance_off(&self, node: &NodeName) -> bool {
        self.by_subject.get(&Some(node.clone())).is_some_and(|observations| observations.was_off)
    }

    /// Evaluates the observations, the latest of which was made at `now`.
    pub fn observe(
        &mut self,
        update: &Update,
        watch: &ClusterWatch,
        instances: &BTreeMap<InstanceId, InstanceSeen>,
        now: Moment,
    ) {
        if let Some(plan) = &update.state.plan {
            self.sent_plan = None;
            self.observe_members(plan, update, watch, instances, now);
        } else if let Some(plan) = self.sent_plan.take() {
            self.observe_members(&plan, update, watch, instances, now);
            self.sent_plan = Some(plan);
        }
    }

    /// Keeps the plan among these entries, which are about to be appended, and forgets the members that it lacks.
    pub fn note_sent(&mut self, entries: &[Event]) {
        for event in entries.iter() {
            if let Event::UpdatePlanned(plan) = event {
                let is_planned = |node: &NodeName| plan.members.iter().any(|member| member.node == *node);
                self.by_subject.retain(|node, _| node.as_ref().is_none_or(is_planned));
                self.sent_plan = Some(plan.clone());
            }
        }
    }

    fn observe_members(
        &mut self,
        plan: &UpdatePlanned,
        update: &Update,
        watch: &ClusterWatch,
        instances: &BTreeMap<InstanceId, InstanceSeen>,
        now: Moment,
    ) {
        let restarting =
            update.current_node().filter(|current| current.is_restart_expected).map(|current| current.node);
        let mut voters = VoterCount::default();

        for member in &plan.members {
            let node = &member.node;
            let is_voter = member.role != Role::ReadOnlyReplica;
            let is_restarting = restarting == Some(node);
            let instance = instances.get(&member.instance);
            let finding = finding(node, &member.address, instance, watch, now);

            let observations = self.of(Some(node));
            if !is_restarting && instance.is_some_and(|seen| seen.instance.state != InstanceState::Running) {
                observations.was_off = true;
            }
            if matches!(finding, Finding::ListedAlive) {
                observations.listed_since.get_or_insert(now);
            } else {
                observations.listed_since = None;
            }

            match finding {
                Finding::Unknown => {}
                Finding::ListedAlive if !observations.trusts_listing(update.open_outage(Some(node)), now) => {}
                Finding::Running | Finding::ListedAlive => {
                    observations.up(now);
                    if is_voter {
                        voters.running += 1;
                    }
                }
                Finding::Down { since, instance_state } => {
                    if !is_restarting {
                        let period = observations.down(since, SILENT_FOR, now);
                        period.instance_state = instance_state.or(period.instance_state);
                    }
                    if is_voter {
                        voters.down.push((since, node));
                        voters.has_unplanned_outage |= !is_restarting;
                    }
                }
            }
        }

        self.observe_quorum(plan, voters, watch, now);
    }

    fn observe_quorum(&mut self, plan: &UpdatePlanned, mut voters: VoterCount<'_>, watch: &ClusterWatch, now: Moment) {
        voters.down.sort();
        let spare = plan.voters.0.saturating_sub(plan.voters.majority()) as usize;
        // A cluster of one or two voters loses its quorum by plan, which the operator has accepted.
        if voters.has_unplanned_outage
            && let Some((lost_at, _)) = voters.down.get(spare)
        {
            let period = self.of(None).down(*lost_at, Duration::ZERO, now);
            period.nodes = voters.down.iter().map(|(_, node)| (*node).clone()).collect();
            return;
        }

        let has_leader =
            watch.nodes().any(|(_, track)| track.own(now).is_some_and(|entry| entry.state == NodeState::Leader));
        if has_leader && plan.voters.is_majority(voters.running) {
            self.of(None).up(now);
        }
    }

    fn of(&mut self, node: Option<&NodeName>) -> &mut Observations {
        self.by_subject.entry(node.cloned()).or_default()
    }

    /// Forgets the outage whose end this event records.
    pub fn note_recorded(&mut self, event: &Event, update: &Update) {
        let node = match event {
            Event::MemberUp(e) => Some(&e.node),
            Event::QuorumRestored(_) => None,
            _ => return,
        };
        let Some(Observations { periods, .. }) = self.by_subject.get_mut(&node.cloned()) else { return };

        if update.latest_outage(node).is_some_and(|last| last.is_flapping) {
            periods.retain(|period| period.until.is_none());
        } else if periods.front().is_some_and(|period| period.until.is_some()) {
            periods.pop_front();
        }
    }
}

impl Observations {
    /// Whether peers have listed the silent member as alive for long enough that it counts as up.
    fn trusts_listing(&self, recorded: Option<&Outage>, now: Moment) -> bool {
        let is_down = self.periods.back().is_some_and(|period| period.is_confirmed && period.until.is_none());
        let trusted_after = if is_down || recorded.is_some() { LISTED_FOR } else { SILENT_FOR };
        self.listed_since.is_some_and(|since| now.since(since) >= trusted_after)
    }

    fn up(&mut self, now: Moment) {
        self.up_since.get_or_insert(now);
        self.up_until = now;
        match self.periods.back_mut().filter(|period| period.until.is_none()) {
            Some(period) if period.is_confirmed => period.until = Some(now),
            Some(_) => {
                self.periods.pop_back();
            }
            None => {}
        }
    }

    fn down(&mut self, since: Moment, confirmed_after: Duration, now: Moment) -> &mut Period {
        self.up_since = None;

        let is_open = self.periods.back().is_some_and(|last| last.until.is_none());
        if !is_open && self.periods.len() < PERIODS_MAX {
            // Peers report a member alive for seconds after its end. If they did so for longer, it was only unreachable.
            let since = if self.up_until.since(since) > SILENT_FOR { self.up_until } else { since };
            let previous_end = self.periods.back().and_then(|last| last.until).unwrap_or_default();
            self.periods.push_back(Period {
                since: since.max(previous_end),
                until: None,
                is_confirmed: false,
                instance_state: None,
                nodes: vec![],
            });
        }

        let last = self.periods.len() - 1;
        let period = &mut self.periods[last];
        period.until = None;
        period.is_confirmed |= now.since(period.since) >= confirmed_after;
        period
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::cluster::View;
    use crate::domain::cluster::tests::entry;
    use crate::domain::watch::Answer;

    /// A node that has just started lists no peer as alive, and may be the first to respond after a partition.
    #[test]
    fn a_peer_confirms_an_outage_only_after_the_member_could_have_responded_too() {
        let (own, silent) = (entry(1, NodeState::Unknown, 1, 5, 5), entry(2, NodeState::Follower, 1, 5, 5));
        let (peer, node, at) = (NodeName::from("a"), NodeName::from("b"), |s| Moment(Duration::from_secs(s)));
        let mut watch = ClusterWatch::new([peer.clone(), node.clone()]);
        watch.absorb(&node, at(10), Answer::Silent { why: "no answer".into() });
        let is_down = [70, 73, 74].map(|s| {
            let view = View { server: own.address.clone(), members: vec![own.clone()] };
            watch.absorb(&peer, at(s), Answer::View { view, live: None });
            matches!(finding(&node, &silent.address, None, &watch, at(s)), Finding::Down { .. })
        });
        assert_eq!(is_down, [false, false, true]);
    }
}
