//! Preflight checks of the cluster: health, quorum, server versions and disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::check::{CheckInput, NodeInput};
use super::finding::Finding;
use super::replicas;
use crate::domain::agreement::{self, Agreement};
use crate::domain::catch_up::NotCaughtUp;
use crate::domain::disk::{Disk, gigabytes};
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::domain::watch::Threshold;
use crate::domain::words::count;
use crate::event::Role;
use crate::lifecycle::limits::RESTART_REST;
use crate::lifecycle::observed::{Observed, Survey};
use crate::lifecycle::safety::recent_external_restart;

/// How long a node that responds has to report its disk.
const DISK_REPORTED_WITHIN: Duration = Duration::from_secs(5);

pub(super) const DISK_NOT_REPORTED: &str = "the server does not report its database disk";

/// The verdict on a surveyed member.
pub(super) fn verdict(survey: &Survey, observed: &Observed<'_>, node: &NodeName, now: Moment) -> MemberVerdict {
    let Some(member) = survey.members.get(node) else { return MemberVerdict::Unknown(Uncertainty::TooEarly) };
    let instance_state = Some(member.instance.state);
    let max_delay = observed.policy.max_replication_delay;
    let verdict_after =
        |threshold| observed.watch.verdict(node, &member.address, instance_state, threshold, max_delay, now);

    // Polling has only just begun, so it takes more to call a member down.
    let mut verdict = verdict_after(Threshold::Lasting);
    if verdict.is_down() {
        verdict = verdict_after(Threshold::LastingBesidePeers);
    }

    // One gossip refresh within the lag limit is enough for planning. The pre-stop checks require three.
    let is_confirmed = matches!(verdict, MemberVerdict::Lagging(NotCaughtUp::Confirming { refreshes: 1.., .. }));
    if is_confirmed { MemberVerdict::Serving } else { verdict }
}

/// The verdict on a member, in words.
pub(super) fn describe(input: &CheckInput<'_>, node: &NodeName) -> String {
    let watch = input.observed.watch;
    let member = match input.survey.members.get(node) {
        Some(member) if watch.node(node).is_some() => member,
        Some(_) | None => return format!("{node} has not been polled"),
    };

    match input.verdict(node) {
        MemberVerdict::Serving => format!("{node} is in service"),
        MemberVerdict::Lagging(why) => format!("{node} {why}"),
        MemberVerdict::Unreachable => watch.describe_unreachable(node, &member.address, input.now),
        MemberVerdict::Unknown(_) => format!("{node} has not responded"),
        MemberVerdict::Down | MemberVerdict::Gone if member.instance.state.is_off() => {
            format!("{node} is down: its instance {} is {}", member.instance.id, member.instance.state)
        }
        MemberVerdict::Down | MemberVerdict::Gone => {
            format!("{node} has not responded for {} s", watch.silent_for(node, input.now).as_secs())
        }
    }
}

pub(super) fn member_down(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let found = describe(input, node.name);
    match input.verdict(node.name) {
        // No plan can be built until every member has been observed.
        MemberVerdict::Unknown(_) | MemberVerdict::Lagging(NotCaughtUp::Confirming { .. }) => Finding::pending(found),
        MemberVerdict::Serving | MemberVerdict::Lagging(_) => Finding::passed("responding".into()),
        MemberVerdict::Unreachable => Finding::unknown(found),
        MemberVerdict::Down | MemberVerdict::Gone => Finding::failed(found),
    }
}

pub(super) fn not_caught_up(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let found = describe(input, node.name);
    match input.verdict(node.name) {
        MemberVerdict::Serving => Finding::passed("in sync with the leader".into()),
        MemberVerdict::Unknown(_) | MemberVerdict::Lagging(NotCaughtUp::Confirming { .. }) => {
            let unmeasured = |_| Finding::unknown("the replication lag could not be measured".into());
            input.pending_during_grace_period(found, unmeasured)
        }
        MemberVerdict::Lagging(_) => input.pending_during_grace_period(found, Finding::failed),
        MemberVerdict::Unreachable | MemberVerdict::Down | MemberVerdict::Gone => Finding::NOT_APPLICABLE,
    }
}

/// Reports a voter that started recently, if that delays the stop of another voter or changes the order of the roles.
pub(super) fn voter_restarted(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let is_voter = |name: &NodeName| input.voting().any(|m| m.node == *name);
    if !is_voter(node.name) {
        return Finding::NOT_APPLICABLE;
    }
    let restart = input.observed.watch.node(node.name).and_then(|track| recent_external_restart(track, input.now));
    let Some(uptime) = restart else { return Finding::NOT_APPLICABLE };
    let started = format!("{} started {} s ago", node.name, uptime.as_secs());

    let mut later = input.order.iter().skip_while(|name| *name != node.name);
    if let Some(replica) = later.find(|name| !is_voter(name) && input.verdict(name) == MemberVerdict::Serving) {
        return Finding::failed(format!(
            "{started} and may be crash-looping, so it is updated before the replica {replica}"
        ))
        .advising(
            "five minutes of uptime on a voter before another voter is stopped",
            "none is needed; for the usual order, plan again five minutes after that start",
        );
    }

    let delays_another = input.voting().any(|m| m.node != *node.name && input.order.contains(&m.node));
    if !delays_another || input.voters.is_none_or(|voters| voters.0 < 3) {
        return Finding::NOT_APPLICABLE;
    }
    let wait = RESTART_REST.as_secs() - uptime.as_secs();
    Finding::failed(format!("{started}; unless waived, the update waits up to {wait} s in case it is crash-looping"))
}

pub(super) fn leader_not_agreed(input: &CheckInput<'_>) -> Finding {
    let expected: BTreeSet<NodeName> =
        input.survey.members.keys().filter(|node| replicas::absent(input, node).is_none()).cloned().collect();
    if expected.is_empty() {
        return Finding::NOT_APPLICABLE;
    }

    let down: Vec<&NodeName> = expected.iter().filter(|node| cannot_agree(input, node)).collect();
    let down_voters: Vec<&NodeName> = down.iter().copied().filter(|node| !is_replica(input, node)).collect();

    // No node is stopped while a voter is unresponsive, so a voter that is down normally fails this check. There are two
    // exceptions. If only one node is down and the request selects it, that node is updated first. If the update
    // includes voters, `quorumMargin` already reports any voter that is down.
    let is_updated_first = |node: &NodeName| down.len() == 1 && input.order.contains(node);
    let updates_voters = input.order.iter().any(|node| !is_replica(input, node));
    let excepted: BTreeSet<NodeName> =
        down_voters.iter().copied().filter(|voter| is_updated_first(voter) || updates_voters).cloned().collect();

    let has_one_voter = input.voters.is_some_and(|voters| voters.0 == 1);
    if has_one_voter && input.voting().any(|voter| excepted.contains(&voter.node)) {
        return Finding::NOT_APPLICABLE;
    }

    if let Some(voter) = down_voters.into_iter().find(|voter| !excepted.contains(*voter) && stays_off(input, voter)) {
        return Finding::failed(format!(
            "{}, and no other node is stopped while a voter is down",
            describe(input, voter)
        ));
    }

    match agreement::judge(input.observed.watch, &expected, &excepted, input.now) {
        Agreement::Yes { node, .. } => Finding::passed(format!("all nodes agree on {node}")),
        Agreement::No(doubts) | Agreement::Unknown(doubts) => {
            let doubts: Vec<String> = doubts.iter().map(ToString::to_string).collect();
            // The excluded nodes may have been the only voters.
            let found = if doubts.is_empty() { "there is no leader".to_owned() } else { doubts.join(", ") };
            input.pending_during_grace_period(found, Finding::failed)
        }
    }
}

fn is_replica(input: &CheckInput<'_>, node: &NodeName) -> bool {
    input.planned(node).is_some_and(|member| member.role == Role::ReadOnlyReplica)
}

/// Whether a node takes no part in leader agreement. One that is still catching up counts like one that is down.
fn cannot_agree(input: &CheckInput<'_>, node: &NodeName) -> bool {
    matches!(input.verdict(node), MemberVerdict::Down | MemberVerdict::Gone | MemberVerdict::Unreachable)
        || input.observed.watch.node(node).is_some_and(|track| track.fetches(input.now))
}

/// Whether waiting does not help: the node's instance is off, and no other update is about to start it.
fn stays_off(input: &CheckInput<'_>, node: &NodeName) -> bool {
    let Some(member) = input.survey.members.get(node) else { return false };
    member.instance.state.is_off() && member.instance.fence().is_none()
}

/// A voter can be stopped only if all other voters are up and caught up. One unhealthy voter is tolerated if the
/// request selects it, because it is then updated first.
pub(super) fn quorum_margin(input: &CheckInput<'_>) -> Finding {
    let voting: Vec<&NodeName> = input.voting().map(|m| &m.node).collect();
    if !voting.iter().any(|n| input.order.contains(*n)) {
        return Finding::NOT_APPLICABLE;
    }

    let mut not_ready = Vec::new();
    for node in &voting {
        match input.verdict(node) {
            MemberVerdict::Serving => {}
            MemberVerdict::Unknown(_) | MemberVerdict::Lagging(_) if input.in_grace_period() => {
                return Finding::pending(describe(input, node));
            }
            // It counts as missing, and a restart would take a working voter out of service.
            MemberVerdict::Unreachable => return Finding::failed(describe(input, node)),
            MemberVerdict::Unknown(_) | MemberVerdict::Lagging(_) | MemberVerdict::Down | MemberVerdict::Gone => {
                not_ready.push((*node, describe(input, node)));
            }
        }
    }

    let others = voting.len().saturating_sub(1);
    match not_ready.as_slice() {
        [] => Finding::passed(format!(
            "{} up and caught up; {others} remain while one is stopped",
            count(voting.len(), "voter")
        )),
        [(node, _)] if input.order.contains(node) => {
            let verb = if others == 1 { "is" } else { "are" };
            Finding::passed(format!(
                "{node} is updated first; the other {} {verb} up and caught up",
                count(others, "voter")
            ))
        }
        [(_, why)] => {
            Finding::failed(format!("{why} and is not selected for this update, so no other voter can be stopped"))
        }
        several => {
            let texts: Vec<&str> = several.iter().map(|(_, why)| why.as_str()).collect();
            Finding::failed(texts.join(", "))
        }
    }
}

pub(super) fn voters_differ(input: &CheckInput<'_>) -> Finding {
    let Some(voters) = input.voters else { return Finding::NOT_APPLICABLE };
    // A member that could not be mapped to its instance is not in the survey, although it is not missing.
    let is_partial = !input.survey.reasons.is_empty() || input.members.len() < input.survey.members.len();
    if is_partial || input.members.is_empty() {
        return Finding::NOT_APPLICABLE;
    }

    let voting = input.voting().count();
    let found = format!("{}, {} configured", count(voting, "voting member"), voters.0);
    Finding::failed_if(voting != voters.0 as usize, found)
        .digested_as(format!("{voting} voting members, {} configured", voters.0))
}

pub(super) fn too_few_voters(input: &CheckInput<'_>) -> Finding {
    let Some(voters) = input.voters else { return Finding::NOT_APPLICABLE };
    if let Some(refusal) = super::own_store::stops_the_event_store(input, voters) {
        return refusal;
    }

    let is_too_few = voters.0 < 3;
    let is_accepted = is_too_few && input.request.accept_downtime == Some(true);
    let suffix = if is_accepted { "; the downtime is accepted by the request" } else { "" };
    let found = count(voters.0 as usize, "voter") + suffix;

    let finding = if is_accepted { Finding::warned(found) } else { Finding::failed_if(is_too_few, found) };
    finding.digested_as(format!("{} voters{suffix}", voters.0))
}

pub(super) fn even_voters(input: &CheckInput<'_>) -> Finding {
    let Some(voters) = input.voters else { return Finding::NOT_APPLICABLE };
    Finding::failed_if(voters.0.is_multiple_of(2), count(voters.0 as usize, "voter"))
}

pub(super) fn unknown_member(input: &CheckInput<'_>) -> Finding {
    let expected: BTreeSet<_> = input.survey.members.values().map(|m| &m.address).collect();
    if let Some((name, address)) = input.observed.watch.stranger(&expected, input.now) {
        return Finding::failed(format!("{name} reports a live member {address} that was not discovered earlier"));
    }
    Finding::passed(format!("{}, no others reported", count(expected.len(), "member")))
}

pub(super) fn stale_gossip_entry(input: &CheckInput<'_>) -> Finding {
    match input.observed.watch.survey_details().stale_entries.as_slice() {
        [] => Finding::NOT_APPLICABLE,
        stale => Finding::failed(stale.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")),
    }
}

pub(super) fn mixed_versions(input: &CheckInput<'_>) -> Finding {
    let dropped_voter = input.observed.watch.survey_details().absences.dropped_voter.as_ref();
    let mut versions: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
    for member in &input.members {
        let has_no_gossip_entry = member.version.is_none() && dropped_voter == Some(&member.address);
        if !has_no_gossip_entry {
            versions.entry(member.version.as_deref()).or_default().push(member.node.as_str());
        }
    }

    let distinct: Vec<Option<&str>> = versions.keys().copied().collect();
    match distinct[..] {
        [] => Finding::NOT_APPLICABLE,
        [Some(version)] => Finding::passed(version.to_owned()),
        [None] => Finding::unknown("gossip does not include the server version (servers before 23.10)".into()),
        [_, _, ..] => {
            let list = |missing: &str| {
                let groups =
                    versions.iter().map(|(v, nodes)| format!("{} on {}", v.unwrap_or(missing), nodes.join(", ")));
                groups.collect::<Vec<_>>().join("; ")
            };
            Finding::failed(list("an unreported version")).digested_as(list("an untold version"))
        }
    }
}

pub(super) fn scavenge_running(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match input.survey.scavenges.get(node.name) {
        None => Finding::NOT_APPLICABLE,
        Some(Ok(None)) => Finding::passed("none running".into()),
        Some(Ok(Some(id))) => Finding::failed(format!("scavenge {id} is running on {}", node.name)),
        Some(Err(why)) => Finding::unknown(why.clone()),
    }
}

pub(super) fn in_memory_database(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match input.options(node.name) {
        None => Finding::NOT_APPLICABLE,
        Some(Ok(options)) if !options.is_in_memory => Finding::passed("MemDb is off".into()),
        Some(Ok(_)) => Finding::failed(format!("{} runs with MemDb, so a restart erases its database", node.name)),
        Some(Err(why)) => Finding::unknown(why.clone()),
    }
}

/// The database disk that the node reports.
fn disk<'a>(input: &CheckInput<'a>, node: &NodeInput<'_>) -> Option<&'a Disk> {
    input.observed.watch.node(node.name)?.disk()
}

/// The finding for a node that responds, but has not reported its disk. The query follows its first gossip response.
pub(super) fn disk_not_reported(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let seen_at = input.observed.watch.node(node.name).and_then(|track| track.process_seen_at());
    if seen_at.is_some_and(|at| input.now.since(at) <= DISK_REPORTED_WITHIN) {
        return Finding::pending(format!("{} has not reported its database disk", node.name));
    }
    Finding::unknown(DISK_NOT_REPORTED.into())
}

pub(super) fn disk_nearly_full(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let Some(disk) = disk(input, node) else { return Finding::NOT_APPLICABLE };
    if disk.is_nearly_full() {
        Finding::failed(format!("{} has {} left on {disk}", node.name, gigabytes(disk.available)))
    } else {
        Finding::passed("at least 10% free".into())
    }
}

pub(super) fn disk_unknown(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match disk(input, node) {
        Some(_) => Finding::passed("reported in /stats".into()),
        None if input.responds(node.name) => disk_not_reported(input, node),
        None => Finding::NOT_APPLICABLE,
    }
}

pub(super) fn restart_policy(_: &CheckInput<'_>) -> Finding {
    Finding::unknown("the restart policy of the server processes cannot be checked remotely".into())
}
