//! The pre-stop checks on quorum and leadership: whether a node may be stopped ([`BEFORE_A_STOP`]), or a leader made to
//! resign ([`resign_blockers`]). Each check returns its blockers, if any. Missing information counts as a blocker.
//!
//! `steps/pre_stop_checks.rs` acts on the results. `crates/core/tests/rules/update/pre_stop_checks.rs` tests each check.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::limits::RESTART_REST;
use super::state::State;
use crate::domain::agreement::{self, Agreement, Doubt};
use crate::domain::catch_up::{NotCaughtUp, level};
use crate::domain::cluster::{NodeState, View};
use crate::domain::ids::{Address, NodeName};
use crate::domain::quorum::Voters;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::domain::watch::{ClusterWatch, NodeTrack, Threshold};
use crate::domain::words::count;
use crate::event::{Evidence, PlannedMember, Role, UpdatePlanned};

/// A reason why a node must not be stopped, or made to resign, now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The cluster does not agree on a leader (S2).
    NoAgreement(Vec<Doubt>),
    /// The node is the leader (S2).
    Leads,
    /// Most voters still report the node as the leader (S2).
    CalledLeader,
    /// Another voter is down or has not caught up (S3).
    VoterNotReady(NodeName, NotCaughtUp),
    /// There are too few voters to stop one without downtime (S3).
    TooFewVoters(Voters),
    /// This update has already taken another node out of service (S1).
    OutOfService(NodeName),
    /// The node is not in the plan (S5).
    NotPlanned,
    /// Gossip shows an unexpected member, or lacks an expected voter (S3).
    UnexpectedMember(String),
}

impl Blocker {
    /// The nodes that cause this blocker by not responding.
    pub(crate) fn unresponsive(&self) -> impl Iterator<Item = &NodeName> {
        let voter = if let Blocker::VoterNotReady(node, NotCaughtUp::Silent) = self { Some(node) } else { None };
        let doubts = if let Blocker::NoAgreement(doubts) = self { doubts.as_slice() } else { &[] };
        let doubted = doubts.iter().filter_map(|doubt| if let Doubt::Silent(node) = doubt { Some(node) } else { None });
        voter.into_iter().chain(doubted)
    }

    pub fn code(&self) -> &'static str {
        self.reason().as_str()
    }

    pub(crate) fn reason(&self) -> Code {
        match self {
            Blocker::NoAgreement(_) => Code::AGREEMENT_AWAITED,
            Blocker::Leads => Code::LEADS,
            Blocker::CalledLeader => Code::CALLED_LEADER,
            Blocker::VoterNotReady(..) => Code::VOTER_NOT_READY,
            Blocker::TooFewVoters(_) => Code::TOO_FEW_VOTERS,
            Blocker::OutOfService(_) => Code::OUT_OF_SERVICE,
            Blocker::NotPlanned => Code::NOT_PLANNED,
            Blocker::UnexpectedMember(_) => Code::UNEXPECTED_MEMBER,
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::NoAgreement(doubts) => {
                write!(f, "the cluster does not agree on its leader yet: {}", agreement::in_words(doubts))
            }
            Blocker::Leads => write!(f, "the node is the leader"),
            Blocker::CalledLeader => write!(f, "most voters still report the node as the leader"),
            Blocker::VoterNotReady(node, why) => write!(f, "voter {node} {why}"),
            Blocker::TooFewVoters(voters) => {
                write!(
                    f,
                    "a cluster of {} cannot lose one without downtime; set acceptDowntime to allow that",
                    count(voters.0 as usize, "voter")
                )
            }
            Blocker::OutOfService(node) => write!(f, "{node} is out of service"),
            Blocker::NotPlanned => write!(f, "the node is not in the plan"),
            Blocker::UnexpectedMember(who) => write!(f, "{who}"),
        }
    }
}

/// A voter that restarted recently outside this update. It may crash again while the next voter is down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restarted {
    pub node: NodeName,
    /// Always 1: the number of restarts is not used.
    pub times: usize,
    pub runs_for: Duration,
    /// The required uptime: [`RESTART_REST`].
    pub needed: Duration,
}

impl fmt::Display for Restarted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The text is stored once for the whole wait, so it has no age.
        write!(f, "voter {} restarted recently, outside this update", self.node)
    }
}

impl PlannedMember {
    /// Whether it is a voter, according to its last gossip entry or else the plan.
    pub(crate) fn is_voter(&self, watch: &ClusterWatch) -> bool {
        match watch.node(&self.node).and_then(NodeTrack::last_own) {
            Some(entry) => !entry.is_read_only_replica,
            None => self.role != Role::ReadOnlyReplica,
        }
    }

    /// Its verdict, if it is certainly a read-only replica among these `members`, and is down or unreachable.
    pub(crate) fn as_absent_replica(
        &self,
        members: &[Self],
        voters: Voters,
        watch: &ClusterWatch,
        now: Moment,
    ) -> Option<MemberVerdict> {
        if self.role != Role::ReadOnlyReplica {
            return None;
        }
        let other_voters = members.iter().filter(|other| other.node != self.node && other.is_voter(watch)).count();
        watch.absent_replica(&self.node, &self.address, other_voters, voters.0 as usize, now)
    }
}

impl UpdatePlanned {
    /// Whether `member` is down or unreachable, and certainly a read-only replica.
    pub fn has_unresponsive_replica(&self, member: &PlannedMember, watch: &ClusterWatch, now: Moment) -> bool {
        member.as_absent_replica(&self.members, self.voters, watch, now).is_some()
    }
}

/// The input of the pre-stop checks: the update's state and plan, and the observations of the cluster.
#[derive(Clone, Copy)]
pub struct PreStopInput<'a> {
    pub state: &'a State,
    pub plan: &'a UpdatePlanned,
    pub watch: &'a ClusterWatch,
    pub max_delay: Duration,
    pub now: Moment,
}

impl<'a> PreStopInput<'a> {
    /// The members in the plan.
    pub fn expected(&self) -> BTreeSet<NodeName> {
        self.plan.members.iter().map(|m| m.node.clone()).collect()
    }

    /// Whether a node is a voter, according to its last gossip entry or else the plan.
    pub fn is_voter(&self, node: &NodeName) -> bool {
        self.state.member(node).is_some_and(|member| member.is_voter(self.watch))
    }

    /// All voters except `node`.
    pub fn other_voters(&self, node: &NodeName) -> impl Iterator<Item = &'a NodeName> {
        self.plan.members.iter().map(|m| &m.node).filter(move |n| *n != node && self.is_voter(n))
    }

    /// Whether all expected members agree on the leader, except `excepted` and any unresponsive replicas.
    pub fn agreement(&self, excepted: Option<&NodeName>) -> Agreement {
        self.agreement_without(&excepted.into_iter().cloned().collect())
    }

    /// Like [`Self::agreement`], but excludes a set of members.
    pub fn agreement_without(&self, excepted: &BTreeSet<NodeName>) -> Agreement {
        let needed = self.plan.members.iter().filter(|member| self.absent_replica(member).is_none());
        agreement::judge(self.watch, &needed.map(|member| member.node.clone()).collect(), excepted, self.now)
    }

    /// The verdict on a planned member, from the nodes' responses alone.
    pub(crate) fn verdict(&self, node: &NodeName) -> MemberVerdict {
        self.verdict_after(Threshold::Lasting, node)
    }

    pub(crate) fn verdict_after(&self, threshold: Threshold, node: &NodeName) -> MemberVerdict {
        match self.state.member(node) {
            Some(member) => self.watch.verdict(node, &member.address, None, threshold, self.max_delay, self.now),
            None => MemberVerdict::Unknown(Uncertainty::TooEarly),
        }
    }

    /// The verdict on a read-only replica that is down or unreachable. No other node waits for it.
    pub(crate) fn absent_replica(&self, member: &PlannedMember) -> Option<MemberVerdict> {
        member.as_absent_replica(&self.plan.members, self.plan.voters, self.watch, self.now)
    }

    /// Whether a node reports itself as the leader.
    fn reports_itself_leader(&self, node: &NodeName) -> bool {
        let own = self.watch.node(node).and_then(|t| t.own(self.now));
        own.is_some_and(|own| own.state == NodeState::Leader)
    }

    /// Whether a stop of the node takes nothing out of service. A sole voter may have no peer to confirm that.
    fn is_out_already(&self, node: &NodeName) -> bool {
        let verdict = self.verdict(node);
        let is_sole_voter = self.plan.voters.0 == 1;
        verdict.is_down() || (is_sole_voter && verdict == MemberVerdict::Unknown(Uncertainty::NoPeer))
    }

    /// Another member that reports `node` as alive, whether or not this worker can reach `node`.
    pub fn seen_alive_by(&self, node: &NodeName) -> Option<&'a NodeName> {
        let address = &self.state.member(node)?.address;
        let reports_it_alive = |view: &View| view.members.iter().any(|m| m.is_alive && m.address == *address);

        let mut peers = self.watch.nodes().filter(|(name, _)| *name != node);
        let (peer, _) = peers.find(|(_, track)| track.fresh_view(self.now).is_some_and(reports_it_alive))?;
        Some(peer)
    }

    /// The voters other than `node` that are down or have not caught up.
    pub fn voters_not_ready(&self, node: &NodeName) -> Vec<(NodeName, NotCaughtUp)> {
        let why_not_ready = |voter: &NodeName| match self.watch.node(voter) {
            Some(track) => level(track, self.watch.samples(), self.max_delay, self.now).err(),
            None => Some(NotCaughtUp::Silent),
        };
        self.other_voters(node).filter_map(|voter| why_not_ready(voter).map(|why| (voter.clone(), why))).collect()
    }

    /// Detects a recent restart of a voter that neither this update nor the previous one caused. A node that does not
    /// report its uptime never blocks.
    pub fn restarted(&self, node: &NodeName) -> Option<Restarted> {
        if !self.is_voter(node) {
            return None;
        }

        let track = self.watch.node(node)?;
        let runs_for = recent_external_restart(track, self.now)?;
        Some(Restarted { node: node.clone(), times: 1, runs_for, needed: RESTART_REST })
    }

    /// Whether the request accepts a temporary loss of write availability.
    fn accepts_downtime(&self) -> bool {
        self.state.request.as_ref().is_some_and(|r| r.accept_downtime == Some(true))
    }

    /// Whether this update has stopped and started the node, and has not finished it yet.
    fn is_recovering(&self, node: &NodeName) -> bool {
        self.state.current.as_ref().is_some_and(|h| &h.node == node && h.started_type.is_some())
    }

    /// Whether the node is excluded from the agreement on the leader: it is down, is still replicating, or has not
    /// recovered from its stop.
    fn is_excluded_from_agreement(&self, node: &NodeName) -> bool {
        self.is_out_already(node)
            || self.watch.node(node).is_some_and(|t| t.fetches(self.now))
            || self.is_recovering(node)
    }

    /// Whether the node is one of two voters and has not recovered. The cluster then has no leader, so stopping the
    /// node again costs nothing.
    fn is_down_voter_of_two(&self, node: &NodeName) -> bool {
        self.is_recovering(node) && self.is_out_already(node) && self.plan.voters.0 == 2
    }

    /// Whether no leader can exist while `node` is out of service, and the request accepts that downtime.
    fn accepts_having_no_leader(&self, node: &NodeName) -> bool {
        let is_needed_for_election = self.plan.voters.0 == 1 || self.is_down_voter_of_two(node);
        is_needed_for_election && self.is_voter(node) && self.is_out_already(node) && self.accepts_downtime()
    }

    /// The unready voters that block a stop of `node`.
    fn blocking_voters(&self, node: &NodeName) -> Vec<(NodeName, NotCaughtUp)> {
        // A read-only replica is not part of the quorum.
        if !self.is_voter(node) {
            return Vec::new();
        }

        let mut not_ready = self.voters_not_ready(node);
        // Without a leader, the other voter cannot catch up. It only has to respond.
        if self.is_down_voter_of_two(node) {
            not_ready.retain(|(_, why)| *why == NotCaughtUp::Silent);
        }
        not_ready
    }

    /// A live member that is not in the plan: the node that reports it, and its address.
    pub fn stranger(&self) -> Option<(&'a NodeName, &'a Address)> {
        self.watch.stranger(&self.plan.members.iter().map(|m| &m.address).collect(), self.now)
    }

    /// Describes a live member that is not in the plan, or a number of voters that differs from the plan (S3, S5).
    pub fn unexpected_members(&self) -> Option<String> {
        if let Some((name, address)) = self.stranger() {
            return Some(format!("{name} reports a live member {address} that is not in the plan"));
        }
        let voters = self.plan.members.iter().filter(|m| self.is_voter(&m.node)).count();
        if voters != self.plan.voters.0 as usize {
            return Some(format!("{}, {} configured", count(voters, "voting member"), self.plan.voters.0));
        }
        None
    }
}

/// A pre-stop check. It returns the reasons not to stop the node.
type SafetyRule = fn(&PreStopInput<'_>, &NodeName) -> Vec<Blocker>;

/// The pre-stop checks, in the order in which their blockers are reported.
pub const BEFORE_A_STOP: [SafetyRule; 6] = [
    no_other_node_is_out_of_service,
    membership_matches_plan,
    has_enough_voters,
    another_node_leads,
    is_not_reported_as_leader,
    every_other_voter_is_ready,
];

/// The reasons why `node` must not be stopped now. Empty if the stop is safe.
pub fn stop_blockers(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    if cluster.state.member(node).is_none() {
        return vec![Blocker::NotPlanned];
    }
    BEFORE_A_STOP.iter().flat_map(|rule| rule(cluster, node)).collect()
}

/// S1: only one node is out of service at a time.
fn no_other_node_is_out_of_service(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    match &cluster.state.current {
        Some(current) if current.node != *node && current.step.out_of_service() => {
            vec![Blocker::OutOfService(current.node.clone())]
        }
        Some(_) | None => vec![],
    }
}

/// S5: the membership matches the plan. A member that joined since may vote or hold data.
fn membership_matches_plan(cluster: &PreStopInput<'_>, _: &NodeName) -> Vec<Blocker> {
    match cluster.unexpected_members() {
        Some(difference) => vec![Blocker::UnexpectedMember(difference)],
        None => vec![],
    }
}

/// S3: a voter is stopped only if there are at least three, or the request accepts downtime.
fn has_enough_voters(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    let spares_one = cluster.plan.voters.0 >= 3 || cluster.accepts_downtime() || !cluster.is_voter(node);
    if spares_one { vec![] } else { vec![Blocker::TooFewVoters(cluster.plan.voters)] }
}

/// S2: another node reports that it is the leader, and all others report that they follow it.
fn another_node_leads(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    // The agreement omits an unreachable replica, whose return could not be observed.
    if cluster.verdict(node) == MemberVerdict::Unreachable {
        return vec![Blocker::NoAgreement(vec![Doubt::Silent(node.clone())])];
    }

    let excluded = cluster.is_excluded_from_agreement(node).then_some(node);
    match cluster.agreement(excluded) {
        Agreement::Yes { node: leader, .. } => {
            let may_stop_as_leader = cluster.plan.voters.0 == 1 && cluster.accepts_downtime();
            if leader == *node && !may_stop_as_leader { vec![Blocker::Leads] } else { vec![] }
        }
        Agreement::No(doubts) | Agreement::Unknown(doubts) => {
            let doubts_are_expected =
                cluster.accepts_having_no_leader(node) || explained_by(&cluster.blocking_voters(node), &doubts);
            if !doubts_are_expected {
                vec![Blocker::NoAgreement(doubts)]
            } else if cluster.reports_itself_leader(node) {
                vec![Blocker::Leads]
            } else {
                vec![]
            }
        }
    }
}

/// S2: most voters have learned the result of the last election.
fn is_not_reported_as_leader(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    let last_entry = cluster.watch.node(node).and_then(NodeTrack::last_own);
    let is_reported_as_leader = last_entry.is_some_and(|entry| cluster.watch.called_leader().contains(&entry.process));
    if !is_reported_as_leader || cluster.plan.voters.0 <= 1 || cluster.is_out_already(node) {
        return vec![];
    }

    let is_blocked_as_leader = another_node_leads(cluster, node).contains(&Blocker::Leads);
    if is_blocked_as_leader { vec![] } else { vec![Blocker::CalledLeader] }
}

/// S3: all other voters are up and have caught up, so that they form a majority without this node.
fn every_other_voter_is_ready(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    let not_ready = cluster.blocking_voters(node).into_iter();
    not_ready.map(|(voter, why)| Blocker::VoterNotReady(voter, why)).collect()
}

/// Returns the node's uptime if its process is younger than [`RESTART_REST`] and no update started it.
pub(crate) fn recent_external_restart(track: &NodeTrack, now: Moment) -> Option<Duration> {
    track.runs_for(now).filter(|uptime| *uptime < RESTART_REST && !track.is_begun_by_the_update())
}

/// S3: finds the voters whose recent restart blocks the stop or resignation of `node`, even if they are up and have
/// caught up. Finds none if `node` is already down, or if stopping `node` loses the quorum anyway.
pub fn restarted_voters(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Restarted> {
    if cluster.plan.voters.0 < 3 || !cluster.is_voter(node) || cluster.is_out_already(node) {
        return vec![];
    }
    cluster.other_voters(node).filter_map(|voter| cluster.restarted(voter)).collect()
}

/// Whether every doubt about the leader is caused by a voter that is not ready. If so, the blockers for those voters
/// are more informative than the doubts.
fn explained_by(not_ready: &[(NodeName, NotCaughtUp)], doubts: &[Doubt]) -> bool {
    let is_explained = |doubt: &Doubt| match doubt {
        Doubt::NamesNobody(n) | Doubt::NamesAnother(n) => not_ready.iter().any(|(voter, _)| voter == n),
        Doubt::Silent(_) | Doubt::NoOwnEntry(_) | Doubt::NamesSeveral(_) | Doubt::LeaderDenies(_) => false,
    };
    !doubts.is_empty() && doubts.iter().all(is_explained)
}

/// The reasons why the leader must not resign now. Empty if the resignation is safe.
pub fn resign_blockers(cluster: &PreStopInput<'_>, node: &NodeName) -> Vec<Blocker> {
    let mut blockers = membership_matches_plan(cluster, node);
    let not_ready = cluster.voters_not_ready(node);

    match cluster.agreement(None) {
        Agreement::Yes { node: leader, .. } if &leader == node => {}
        Agreement::No(doubts) | Agreement::Unknown(doubts) if !explained_by(&not_ready, &doubts) => {
            blockers.push(Blocker::NoAgreement(doubts));
        }
        Agreement::No(_) | Agreement::Unknown(_) if cluster.reports_itself_leader(node) => {}
        Agreement::Yes { .. } | Agreement::No(_) | Agreement::Unknown(_) => {
            blockers.push(Blocker::NoAgreement(vec![Doubt::LeaderDenies(node.clone())]));
        }
    }

    // The next leader must have all the data. Also, without a majority a resignation returns 200 and has no effect.
    blockers.extend(not_ready.into_iter().map(|(n, why)| Blocker::VoterNotReady(n, why)));
    blockers
}

/// The gossip entries behind a decision, to store in the resulting event.
pub fn evidence(cluster: &PreStopInput<'_>) -> Vec<Evidence> {
    cluster
        .watch
        .nodes()
        .filter_map(|(name, track)| {
            let (at, _) = track.last_view.as_ref()?;
            let own = track.own(cluster.now)?;
            Some(Evidence {
                what: format!("{} epoch {} writer {} priority {}", own.state, own.epoch, own.writer, own.priority),
                by: name.to_string(),
                age_seconds: super::state::round_ms(cluster.now.since(*at).as_secs_f64()),
            })
        })
        .collect()
}
