//! When a node may be stopped, or a leader made to resign: a list of rules, [`BEFORE_A_STOP`] and [`resign_blockers`]. Each names what speaks against it,
//! or nothing. What is not known speaks against it.
//!
//! `crates/core/tests/rules/audit.rs` has examples of each rule.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::event::{Evidence, UpdatePlanned};
use super::limits::{RESTART_REST, SILENT_FOR};
use super::state::State;
use crate::domain::agreement::{self, Agreement, Doubt};
use crate::domain::catch_up::{NotCaughtUp, level};
use crate::domain::cluster::{NodeState, View};
use crate::domain::ids::{Address, NodeName};
use crate::domain::quorum::Voters;
use crate::domain::time::Moment;
use crate::domain::watch::ClusterWatch;
use crate::domain::words::count;

/// Why a node must not be stopped, or made to resign, now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The cluster does not agree on a leader (S2).
    NoAgreement(Vec<Doubt>),
    /// The node leads (S2).
    Leads,
    /// Most voters take it for the leader (S2).
    CalledLeader,
    /// Another voter is not up and caught up (S3).
    VoterNotReady(NodeName, NotCaughtUp),
    /// Too few voters for a change without downtime (S3).
    TooFewVoters(Voters),
    /// Another node is out of service by our doing (S1).
    OutOfService(NodeName),
    /// The node is not in the plan (S5).
    NotPlanned,
    /// Gossip shows a voter that nobody expects, or misses one that is expected (S3).
    UnexpectedMember(String),
}

impl Blocker {
    /// The nodes that block because they do not answer.
    pub(crate) fn unresponsive(&self) -> impl Iterator<Item = &NodeName> {
        let voter = if let Blocker::VoterNotReady(node, NotCaughtUp::Silent) = self { Some(node) } else { None };
        let doubts = if let Blocker::NoAgreement(doubts) = self { doubts.as_slice() } else { &[] };
        let doubted = doubts.iter().filter_map(|doubt| if let Doubt::Silent(node) = doubt { Some(node) } else { None });
        voter.into_iter().chain(doubted)
    }

    pub fn code(&self) -> &'static str {
        match self {
            Blocker::NoAgreement(_) => "agreementAwaited",
            Blocker::Leads => "leads",
            Blocker::CalledLeader => "calledLeader",
            Blocker::VoterNotReady(..) => "voterNotReady",
            Blocker::TooFewVoters(_) => "tooFewVoters",
            Blocker::OutOfService(_) => "outOfService",
            Blocker::NotPlanned => "notPlanned",
            Blocker::UnexpectedMember(_) => "unexpectedMember",
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::NoAgreement(doubts) => {
                write!(f, "the cluster does not agree on its leader yet: {}", agreement::in_words(doubts))
            }
            Blocker::Leads => write!(f, "it leads"),
            Blocker::CalledLeader => write!(f, "most voters still see it as the leader"),
            Blocker::VoterNotReady(node, why) => write!(f, "voter {node} {why}"),
            Blocker::TooFewVoters(voters) => {
                write!(
                    f,
                    "a cluster of {} cannot lose one without downtime, which acceptDowntime accepts",
                    count(voters.0 as usize, "voter")
                )
            }
            Blocker::OutOfService(node) => write!(f, "{node} is out of service"),
            Blocker::NotPlanned => write!(f, "it is not in the plan"),
            Blocker::UnexpectedMember(who) => write!(f, "{who}"),
        }
    }
}

/// A voter whose process began a short while ago, by none of our doing: it may end again while the next voter is down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restarted {
    pub node: NodeName,
    /// Always 1: how often it restarted makes no difference.
    pub times: usize,
    pub runs_for: Duration,
    /// For how long it has to run: [`RESTART_REST`].
    pub needed: Duration,
}

impl fmt::Display for Restarted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "voter {} restarted {} s ago, and not because of this update", self.node, self.runs_for.as_secs())
    }
}

/// What a safety judgement needs to know.
#[derive(Clone, Copy)]
pub struct Scene<'a> {
    pub state: &'a State,
    pub plan: &'a UpdatePlanned,
    pub watch: &'a ClusterWatch,
    pub max_delay: Duration,
    pub now: Moment,
}

impl<'a> Scene<'a> {
    /// Expected members.
    pub fn expected(&self) -> BTreeSet<NodeName> {
        self.plan.members.iter().map(|m| m.node.clone()).collect()
    }

    /// Voters among the expected members, by their own last word, else by the plan.
    pub fn is_voter(&self, node: &NodeName) -> bool {
        match self.watch.node(node).and_then(|t| t.last_own()) {
            Some(own) => !own.is_read_only_replica,
            None => self.state.member(node).is_some_and(|m| m.role != super::event::Role::ReadOnlyReplica),
        }
    }

    /// The members beside a node that vote.
    pub fn other_voters(&self, node: &NodeName) -> impl Iterator<Item = &'a NodeName> {
        self.plan.members.iter().map(|m| &m.node).filter(move |n| *n != node && self.is_voter(n))
    }

    /// Agreement of all expected members but `excepted`.
    pub fn agreement(&self, excepted: Option<&NodeName>) -> Agreement {
        self.agreement_without(&excepted.into_iter().cloned().collect())
    }

    /// Agreement of all expected members but these.
    pub fn agreement_without(&self, excepted: &BTreeSet<NodeName>) -> Agreement {
        agreement::judge(self.watch, &self.expected(), excepted, self.now)
    }

    /// Whether a node answers at all.
    pub fn answers(&self, node: &NodeName) -> bool {
        self.watch.node(node).and_then(|t| t.own(self.now)).is_some()
    }

    /// Whether a node says of itself that it leads.
    fn says_that_it_leads(&self, node: &NodeName) -> bool {
        let own = self.watch.node(node).and_then(|t| t.own(self.now));
        own.is_some_and(|own| own.state == NodeState::Leader)
    }

    /// Whether a node is down: one lost answer does not say so.
    pub fn is_down(&self, node: &NodeName) -> bool {
        self.watch.polls_failed_for(node, self.now) >= SILENT_FOR
    }

    /// Another member that sees the node alive, whether or not it answers this worker.
    pub fn seen_alive_by(&self, node: &NodeName) -> Option<&'a NodeName> {
        let address = &self.state.member(node)?.address;
        let sees = |view: &View| view.members.iter().any(|m| m.is_alive && m.address == *address);
        let others = self.watch.nodes().filter(|(name, _)| *name != node);
        others.filter(|(_, track)| track.fresh_view(self.now).is_some_and(sees)).map(|(name, _)| name).next()
    }

    /// Voters other than `node` that are not up and caught up.
    pub fn voters_not_ready(&self, node: &NodeName) -> Vec<(NodeName, NotCaughtUp)> {
        let why = |voter: &NodeName| match self.watch.node(voter) {
            Some(track) => level(track, self.watch.samples(), self.max_delay, self.now).err(),
            None => Some(NotCaughtUp::Silent),
        };
        self.other_voters(node).filter_map(|voter| Some((voter.clone(), why(voter)?))).collect()
    }

    /// Whether a voter's process is young, and neither this update nor the one before it began it. One that does not tell its age keeps nobody waiting.
    pub fn restarted(&self, node: &NodeName) -> Option<Restarted> {
        let track = self.watch.node(node).filter(|track| self.is_voter(node) && !track.is_begun_by_the_update())?;
        let runs_for = track.runs_for(self.now).filter(|age| *age < RESTART_REST)?;
        Some(Restarted { node: node.clone(), times: 1, runs_for, needed: RESTART_REST })
    }

    /// Whether the request accepts that the cluster takes no writes for a while.
    fn accepts_downtime(&self) -> bool {
        self.state.request.as_ref().is_some_and(|r| r.accept_downtime == Some(true))
    }

    /// Whether the node was stopped by this update, and has not come back.
    fn is_out(&self, node: &NodeName) -> bool {
        self.state.in_hand.as_ref().is_some_and(|h| &h.node == node && h.started_type.is_some())
    }

    /// Whether all others must agree without this one: it is down, it fetches what the leader holds, or it has not come back from its stop.
    fn has_no_say(&self, node: &NodeName) -> bool {
        self.is_down(node) || self.watch.node(node).is_some_and(|t| t.fetches(self.now)) || self.is_out(node)
    }

    /// Whether the node is one of two voters, and is out: the other one has nobody to lead, and nothing to lose.
    fn is_half_of_the_cluster(&self, node: &NodeName) -> bool {
        self.is_out(node) && self.is_down(node) && self.plan.voters.0 == 2
    }

    /// The voters that are not ready, where that matters for a stop of `node`: a replica has no part in the quorum.
    fn voters_not_ready_beside(&self, node: &NodeName) -> Vec<(NodeName, NotCaughtUp)> {
        let mut found = if self.is_voter(node) { self.voters_not_ready(node) } else { Vec::new() };
        found.retain(|(_, why)| !self.is_half_of_the_cluster(node) || *why == NotCaughtUp::Silent);
        found
    }

    /// A living member that the plan does not know, and who sees it.
    pub fn stranger(&self) -> Option<(&'a NodeName, &'a Address)> {
        self.watch.stranger(&self.plan.members.iter().map(|m| &m.address).collect(), self.now)
    }

    /// Members that gossip shows alive and the plan does not know, and the reverse count (S3, S5).
    pub fn unexpected_members(&self) -> Option<String> {
        if let Some((name, address)) = self.stranger() {
            return Some(format!("{name} sees a living member {address} that the plan does not know"));
        }
        let voters = self.plan.members.iter().filter(|m| self.is_voter(&m.node)).count();
        if voters != self.plan.voters.0 as usize {
            return Some(format!("{}, {} configured", count(voters, "voting member"), self.plan.voters.0));
        }
        None
    }
}

/// A rule: what speaks against stopping the node.
type SafetyRule = fn(&Scene<'_>, &NodeName) -> Vec<Blocker>;

/// What must hold before a node is stopped, in the order in which people are told.
pub const BEFORE_A_STOP: [SafetyRule; 6] = [
    nobody_else_is_out_of_service,
    the_members_are_those_of_the_plan,
    the_cluster_can_spare_it,
    another_node_leads,
    nobody_takes_it_for_the_leader,
    every_other_voter_is_ready,
];

/// Why `node` must not be stopped now; empty if it may.
pub fn stop_blockers(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    if scene.state.member(node).is_none() {
        return vec![Blocker::NotPlanned];
    }
    BEFORE_A_STOP.iter().flat_map(|rule| rule(scene, node)).collect()
}

/// S1: one node at a time.
fn nobody_else_is_out_of_service(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    let hand = scene.state.in_hand.as_ref().filter(|h| &h.node != node && h.step.out_of_service());
    hand.map(|hand| Blocker::OutOfService(hand.node.clone())).into_iter().collect()
}

/// S5: whoever joined the cluster since may vote, or hold data.
fn the_members_are_those_of_the_plan(scene: &Scene<'_>, _: &NodeName) -> Vec<Blocker> {
    scene.unexpected_members().map(Blocker::UnexpectedMember).into_iter().collect()
}

/// S3: of one or two voters none can be spared, unless the request accepts that.
fn the_cluster_can_spare_it(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    let spares_one = scene.plan.voters.0 >= 3 || scene.accepts_downtime() || !scene.is_voter(node);
    if spares_one { vec![] } else { vec![Blocker::TooFewVoters(scene.plan.voters)] }
}

/// S2: by their own words one node leads and all others follow it, and it is not this one.
fn another_node_leads(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    let is_sole = scene.plan.voters.0 == 1;
    match scene.agreement(scene.has_no_say(node).then_some(node)) {
        Agreement::Yes { node: leader, .. } if &leader == node && !(is_sole && scene.accepts_downtime()) => {
            vec![Blocker::Leads]
        }
        Agreement::Yes { .. } => vec![],
        Agreement::No(doubts) | Agreement::Unknown(doubts) => {
            // A sole voter that is down leaves nobody to agree with.
            let is_nobody_left = (is_sole || scene.is_half_of_the_cluster(node))
                && scene.is_voter(node)
                && scene.is_down(node)
                && scene.accepts_downtime();
            if !is_nobody_left && !told_by(&scene.voters_not_ready_beside(node), &doubts) {
                vec![Blocker::NoAgreement(doubts)]
            } else if scene.says_that_it_leads(node) {
                vec![Blocker::Leads]
            } else {
                vec![]
            }
        }
    }
}

/// S2: most voters have heard of the last election.
fn nobody_takes_it_for_the_leader(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    let process = scene.watch.node(node).and_then(|t| t.last_own()).map(|own| own.process);
    let is_called = process.is_some_and(|process| scene.watch.called_leader().contains(&process));
    let is_known_to_lead = || another_node_leads(scene, node).contains(&Blocker::Leads);
    if is_called && scene.plan.voters.0 > 1 && !scene.is_down(node) && !is_known_to_lead() {
        vec![Blocker::CalledLeader]
    } else {
        vec![]
    }
}

/// S3: the others are up and have caught up, so that they are a majority without this one.
fn every_other_voter_is_ready(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    let not_ready = scene.voters_not_ready_beside(node).into_iter();
    not_ready.map(|(voter, why)| Blocker::VoterNotReady(voter, why)).collect()
}

/// S3: the voter for whose sake `node` must not be stopped, or made to resign, yet although it is up and level: its process is young. Of several the
/// youngest. Where the node is down already, or the quorum is lost with it anyway, there is nothing to wait for.
pub fn restarted_beside(scene: &Scene<'_>, node: &NodeName) -> Option<Restarted> {
    if scene.plan.voters.0 < 3 || !scene.is_voter(node) || scene.is_down(node) {
        return None;
    }
    scene.other_voters(node).filter_map(|n| scene.restarted(n)).min_by_key(|found| found.runs_for)
}

/// Whether all that is missing for an agreement are voters that are not ready: what they lack says more.
fn told_by(not_ready: &[(NodeName, NotCaughtUp)], doubts: &[Doubt]) -> bool {
    let told = |doubt: &Doubt| match doubt {
        Doubt::NamesNobody(n) | Doubt::NamesAnother(n) => not_ready.iter().any(|(voter, _)| voter == n),
        Doubt::Silent(_)
        | Doubt::NoOwnEntry(_)
        | Doubt::NamesSeveral(_)
        | Doubt::SecondRefreshAwaited(_)
        | Doubt::LeaderNotExpected(_)
        | Doubt::LeaderDenies(_) => false,
    };
    !doubts.is_empty() && doubts.iter().all(told)
}

/// Why the leader must not be made to resign now; empty if it may.
pub fn resign_blockers(scene: &Scene<'_>, node: &NodeName) -> Vec<Blocker> {
    let mut blockers: Vec<Blocker> = scene.unexpected_members().map(Blocker::UnexpectedMember).into_iter().collect();
    let not_ready = scene.voters_not_ready(node);
    match scene.agreement(None) {
        Agreement::Yes { node: leader, .. } if &leader == node => {}
        Agreement::No(doubts) | Agreement::Unknown(doubts) if !told_by(&not_ready, &doubts) => {
            blockers.push(Blocker::NoAgreement(doubts));
        }
        Agreement::No(_) | Agreement::Unknown(_) if scene.says_that_it_leads(node) => {}
        Agreement::Yes { .. } | Agreement::No(_) | Agreement::Unknown(_) => {
            blockers.push(Blocker::NoAgreement(vec![Doubt::LeaderDenies(node.clone())]));
        }
    }
    // Whoever leads next must have everything, and a resignation without a majority is answered 200 and does nothing.
    blockers.extend(not_ready.into_iter().map(|(n, why)| Blocker::VoterNotReady(n, why)));
    blockers
}

/// The evidence behind a judgement, for the fact that rests on it.
pub fn evidence(scene: &Scene<'_>) -> Vec<Evidence> {
    scene
        .watch
        .nodes()
        .filter_map(|(name, track)| {
            let (at, _) = track.last_view.as_ref()?;
            let own = track.own(scene.now)?;
            Some(Evidence {
                what: format!("{} epoch {} writer {} priority {}", own.state, own.epoch, own.writer, own.priority),
                by: name.to_string(),
                age_seconds: super::state::round_ms(scene.now.since(*at).as_secs_f64()),
            })
        })
        .collect()
}
