//! Decides whether a cluster agrees on its leader. Stopping a node and resigning need every voter, and catching up a
//! majority.
//!
//! Only each voter's own gossip entry counts. It is correct within 1.5 s of a leader change, whereas entries about
//! *other* nodes lag by up to 6.4 s on a voter and 9.4 s on a read-only replica (measured on 23.10.5). Read-only
//! replicas and second-hand entries are therefore ignored.

use std::collections::BTreeSet;
use std::fmt;

use super::cluster::NodeState;
use super::ids::{NodeName, ProcessId};
use super::quorum::Voters;
use super::time::Moment;
use super::watch::ClusterWatch;

/// Whether all expected members agree on one leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// All members agree. The fields come from the leader's own entry.
    Yes { leader: ProcessId, node: NodeName, epoch: i32 },
    /// The members disagree, for these reasons.
    No(Vec<Doubt>),
    /// Responses are missing from these members.
    Unknown(Vec<Doubt>),
}

/// One reason why the result is not [`Agreement::Yes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// There is no recent response from the node.
    Silent(NodeName),
    /// The node's view has no entry for itself.
    NoOwnEntry(NodeName),
    /// The voter is neither leader nor follower.
    NamesNobody(NodeName),
    /// The voter is one of several that claim to be the leader.
    NamesSeveral(NodeName),
    /// The follower's epoch differs from the leader's.
    NamesAnother(NodeName),
    /// No voter claims to be the leader, and the named voter reports that it is a follower.
    LeaderDenies(NodeName),
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::Silent(n) => write!(f, "{n} is not responding"),
            Doubt::NoOwnEntry(n) => write!(f, "{n} is missing from its own gossip"),
            Doubt::NamesNobody(n) => write!(f, "{n} is not yet a leader or follower"),
            Doubt::NamesSeveral(n) => write!(f, "{n} is one of several nodes that claim to be the leader"),
            Doubt::NamesAnother(n) => write!(f, "{n} is not in the leader's epoch yet"),
            Doubt::LeaderDenies(n) => write!(f, "{n} does not report itself as the leader"),
        }
    }
}

/// Formats the reasons as a comma-separated list.
pub fn in_words(doubts: &[Doubt]) -> String {
    doubts.iter().map(Doubt::to_string).collect::<Vec<_>>().join(", ")
}

impl Agreement {
    pub fn leader_node(&self) -> Option<&NodeName> {
        match self {
            Agreement::Yes { node, .. } => Some(node),
            Agreement::No(_) | Agreement::Unknown(_) => None,
        }
    }

    /// The reasons against agreement. Empty if the members agree.
    pub fn doubts(&self) -> &[Doubt] {
        match self {
            Agreement::Yes { .. } => &[],
            Agreement::No(doubts) | Agreement::Unknown(doubts) => doubts,
        }
    }
}

/// The leader's epoch, if that leader and its followers in that epoch are a majority of the `voters`. The leader is
/// the one against which lag is measured.
pub(crate) fn majority_epoch(watch: &ClusterWatch, voters: Voters, now: Moment) -> Option<i32> {
    let (leader, epoch) = watch.samples().leader()?;
    let live_entries = || watch.nodes().filter_map(|(_, track)| track.own(now)).filter(|own| own.is_alive);

    let mut leaders = live_entries().filter(|own| own.state == NodeState::Leader && own.epoch >= epoch);
    let first_leader = leaders.next()?;
    if first_leader.process != leader || leaders.next().is_some() {
        return None;
    }

    let followers = live_entries().filter(|own| own.state == NodeState::Follower && own.epoch == epoch).count();
    voters.is_majority(followers + 1).then_some(epoch)
}

/// Evaluates agreement among `expected`, ignoring `excepted` (the current node while it is out of service, and members
/// whose absence is waived). Agreement requires that every member responds, exactly one voter is the leader, and all
/// other voters follow in the same epoch.
pub fn judge(
    watch: &ClusterWatch,
    expected: &BTreeSet<NodeName>,
    excepted: &BTreeSet<NodeName>,
    now: Moment,
) -> Agreement {
    let mut contradictions = Vec::new();
    let mut missing = Vec::new();
    let mut leaders = Vec::new();
    let mut followers = Vec::new();
    for name in expected.difference(excepted) {
        let Some(track) = watch.node(name).filter(|track| track.fresh_view(now).is_some()) else {
            missing.push(Doubt::Silent(name.clone()));
            continue;
        };
        match track.own(now) {
            None => missing.push(Doubt::NoOwnEntry(name.clone())),
            Some(own) if own.is_read_only_replica => {}
            Some(own) if own.state == NodeState::Leader && own.is_alive => leaders.push((name, own)),
            Some(own) if own.state == NodeState::Follower && own.is_alive => followers.push((name, own)),
            Some(_) => contradictions.push(Doubt::NamesNobody(name.clone())),
        }
    }

    match leaders.as_slice() {
        [(node, leader)] => {
            let in_other_epochs = followers.iter().filter(|(_, own)| own.epoch != leader.epoch);
            contradictions.extend(in_other_epochs.map(|(name, _)| Doubt::NamesAnother((*name).clone())));
            if contradictions.is_empty() && missing.is_empty() {
                return Agreement::Yes { leader: leader.process, node: (*node).clone(), epoch: leader.epoch };
            }
        }
        [] => contradictions.extend(followers.iter().map(|(name, _)| Doubt::LeaderDenies((*name).clone()))),
        [_, _, ..] => contradictions.extend(leaders.iter().map(|(name, _)| Doubt::NamesSeveral((*name).clone()))),
    }

    if contradictions.is_empty() { Agreement::Unknown(missing) } else { Agreement::No(contradictions) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;
    use crate::domain::cluster::tests::entry;
    use crate::domain::cluster::{MemberEntry, View};
    use crate::domain::watch::Answer;

    use NodeState::{Follower, Leader, PreReplica, ReadOnlyLeaderless, ResigningLeader, Unknown};

    fn name(n: u16) -> NodeName {
        NodeName::from(format!("esdb-{n}").as_str())
    }

    /// Evaluates one response per node, given its state and epoch. The fourth node is a read-only replica. Every view
    /// also lists the second node as leader, which must be ignored.
    fn evaluate(responses: &[(NodeState, i32)], excepted: &[u16]) -> Agreement {
        let expected: BTreeSet<NodeName> = (1..=4).map(name).collect();
        let mut watch = ClusterWatch::new(expected.iter().cloned());
        let now = Moment(Duration::from_secs(1));
        for (n, (state, epoch)) in (1..).zip(responses) {
            let own = MemberEntry { is_read_only_replica: n == 4, ..entry(n, *state, *epoch, 0, 1) };
            let old_leader = entry(2, Leader, 3, 0, 1);
            let others = if n == 2 { None } else { Some(old_leader) };
            let view = View { server: own.address.clone(), members: std::iter::once(own).chain(others).collect() };
            watch.absorb(&name(n), now, Answer::View { view, live: Some(true) });
        }
        judge(&watch, &expected, &excepted.iter().copied().map(name).collect(), now)
    }

    #[test]
    fn one_leader_and_followers_in_its_epoch_agree_despite_stale_views() {
        let replica = (ReadOnlyLeaderless, 3);
        let agreed = evaluate(&[(Leader, 4), (Follower, 4), (Follower, 4), replica], &[]);
        assert_eq!(agreed, Agreement::Yes { leader: ProcessId(Uuid::from_u128(1)), node: name(1), epoch: 4 });
        assert_eq!((agreed.leader_node(), agreed.doubts()), (Some(&name(1)), &[][..]));
        // The current node is out of service and is excluded.
        let agreed = evaluate(&[(Leader, 4), (Follower, 4), (Unknown, 4), replica], &[3]);
        assert_eq!(agreed.leader_node(), Some(&name(1)));
        // A replica has no vote, but must still respond.
        let silent = evaluate(&[(Leader, 4), (Follower, 4), (Follower, 4)], &[]);
        assert_eq!(silent, Agreement::Unknown(vec![Doubt::Silent(name(4))]));
    }

    #[test]
    fn disagreeing_nodes_are_named() {
        let nobody = |n| Doubt::NamesNobody(name(n));
        type Case = ([(NodeState, i32); 3], Vec<Doubt>);
        let table: [Case; 6] = [
            (
                [(Leader, 3), (Leader, 4), (Follower, 4)],
                vec![Doubt::NamesSeveral(name(1)), Doubt::NamesSeveral(name(2))],
            ),
            ([(Leader, 4), (Follower, 4), (Follower, 3)], vec![Doubt::NamesAnother(name(3))]),
            ([(Leader, 4), (Follower, 4), (PreReplica, 4)], vec![nobody(3)]),
            (
                [(ResigningLeader, 4), (Follower, 4), (Follower, 4)],
                vec![nobody(1), Doubt::LeaderDenies(name(2)), Doubt::LeaderDenies(name(3))],
            ),
            ([(Follower, 4), (Follower, 4), (Follower, 4)], (1..=3).map(|n| Doubt::LeaderDenies(name(n))).collect()),
            ([(Unknown, 4), (Unknown, 4), (Unknown, 4)], (1..=3).map(nobody).collect()),
        ];
        for (responses, doubts) in table {
            let responses: Vec<_> = responses.into_iter().chain([(NodeState::ReadOnlyReplica, 4)]).collect();
            assert_eq!(evaluate(&responses, &[]), Agreement::No(doubts), "{responses:?}");
        }
    }
}
