//! Preflight checks of the cluster: health, quorum, server versions and disks.

use std::collections::{BTreeMap, BTreeSet};

use super::check::{CheckInput, CheckVerdict, OneNode};
use crate::domain::agreement::{self, Agreement};
use crate::domain::catch_up::{NotCaughtUp, level};
use crate::domain::disk::{Disk, gigabytes};
use crate::domain::ids::NodeName;
use crate::domain::words::count;
use crate::update::event::Role;
use crate::update::limits::SILENT_FOR;

enum Health {
    Ready,
    /// The node has not been observed for long enough.
    Unseen(String),
    /// The node responds but has not caught up.
    NotLevel(String),
    /// The node is unresponsive.
    Down(String),
}

fn health(scene: &CheckInput<'_>, node: &NodeName) -> Health {
    let Some(track) = scene.observed.watch.node(node) else {
        return Health::Unseen(format!("{node} has not been polled"));
    };
    if track.own(scene.now).is_none() {
        let silent = scene.observed.watch.silent_for(node, scene.now);
        return if silent > SILENT_FOR {
            Health::Down(format!("{node} has not responded for {} s", silent.as_secs()))
        } else {
            Health::Unseen(format!("{node} has not responded"))
        };
    }
    match level(track, scene.observed.watch.samples(), scene.observed.policy.max_replication_delay, scene.now) {
        // One gossip refresh within the lag limit is enough for planning. The pre-stop checks require three.
        Ok(()) | Err(NotCaughtUp::Confirming { refreshes: 1.., .. }) => Health::Ready,
        Err(why @ NotCaughtUp::Confirming { .. }) => Health::Unseen(format!("{node} {why}")),
        Err(
            why @ (NotCaughtUp::Silent
            | NotCaughtUp::NoLeader
            | NotCaughtUp::State(_)
            | NotCaughtUp::Epoch { .. }
            | NotCaughtUp::Behind(_)),
        ) => Health::NotLevel(format!("{node} {why}")),
    }
}

/// Whether the other nodes also report a member as down, which rules out a network problem at the worker.
pub(super) fn is_down_for_all(scene: &CheckInput<'_>, node: &NodeName) -> bool {
    let address = scene.planned(node).map(|m| &m.address);
    let views = || scene.observed.watch.nodes().filter_map(|(_, track)| track.fresh_view(scene.now));
    let mut said = views().filter_map(|view| view.member(address?)).peekable();
    matches!(health(scene, node), Health::Down(_)) && said.peek().is_some() && said.all(|entry| !entry.is_alive)
}

pub(super) fn member_down(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match health(scene, node.name) {
        Health::Ready | Health::NotLevel(_) => CheckVerdict::Passed("responding".into()),
        // No plan can be built until every member has been observed.
        Health::Unseen(why) => CheckVerdict::Pending(why),
        Health::Down(why) => CheckVerdict::Failed(why),
    }
}

pub(super) fn not_caught_up(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match health(scene, node.name) {
        Health::Ready => CheckVerdict::Passed("in sync with the leader".into()),
        Health::Unseen(why) => scene.unless_patient(why, CheckVerdict::Unknown),
        Health::NotLevel(why) => scene.unless_patient(why, CheckVerdict::Failed),
        Health::Down(_) => CheckVerdict::NotApplicable,
    }
}

pub(super) fn leader_not_agreed(scene: &CheckInput<'_>) -> CheckVerdict {
    let expected: BTreeSet<NodeName> = scene.survey.members.keys().cloned().collect();
    // A voter that is still catching up is excluded from leader agreement, like one that is down.
    let fetches = |n: &NodeName| scene.observed.watch.node(n).is_some_and(|t| t.fetches(scene.now));
    let is_out = |n: &&NodeName| matches!(health(scene, n), Health::Down(_)) || fetches(n);
    let down: BTreeSet<&NodeName> = expected.iter().filter(is_out).collect();
    // No node is stopped while another is unresponsive. If voters will be updated, `quorumMargin` reports the
    // unresponsive voters, so they are excluded here.
    let is_replica = |n: &NodeName| scene.members.iter().any(|m| m.node == *n && m.role == Role::ReadOnlyReplica);
    let only_replicas = scene.order.iter().all(is_replica);
    let is_taken_first = |n: &NodeName| down.len() == 1 && scene.order.contains(n);
    let excepted: BTreeSet<NodeName> =
        down.iter().copied().filter(|n| is_taken_first(n) || !(is_replica(n) || only_replicas)).cloned().collect();
    let sole_voter_down = scene.voters.is_some_and(|v| v.0 == 1) && scene.voting().any(|m| excepted.contains(&m.node));
    if expected.is_empty() || sole_voter_down {
        return CheckVerdict::NotApplicable;
    }
    let agreement = agreement::judge(scene.observed.watch, &expected, &excepted, scene.now);
    match &agreement {
        Agreement::Yes { node, .. } => CheckVerdict::Passed(format!("all nodes agree on {node}")),
        Agreement::No(doubts) | Agreement::Unknown(doubts) => {
            let doubts: Vec<String> = doubts.iter().map(ToString::to_string).collect();
            // The excluded nodes may have been the only voters.
            let found = if doubts.is_empty() { "there is no leader".to_owned() } else { doubts.join(", ") };
            scene.unless_patient(found, CheckVerdict::Failed)
        }
    }
}

/// A voter can be stopped only if all other voters are up and caught up. One unhealthy voter is tolerated if the
/// request selects it, because it is then updated first.
pub(super) fn quorum_margin(scene: &CheckInput<'_>) -> CheckVerdict {
    let voting: Vec<&NodeName> = scene.voting().map(|m| &m.node).collect();
    if !voting.iter().any(|n| scene.order.contains(*n)) {
        return CheckVerdict::NotApplicable;
    }
    let mut not_ready = Vec::new();
    for node in &voting {
        match health(scene, node) {
            Health::Ready => {}
            Health::Unseen(why) | Health::NotLevel(why) if scene.is_patient() => return CheckVerdict::Pending(why),
            Health::Unseen(why) | Health::NotLevel(why) | Health::Down(why) => not_ready.push((*node, why)),
        }
    }
    let others = voting.len().saturating_sub(1);
    match not_ready.as_slice() {
        [] => CheckVerdict::Passed(format!(
            "{} up and caught up; {others} remain while one is stopped",
            count(voting.len(), "voter")
        )),
        [(node, _)] if scene.order.contains(node) => {
            let verb = if others == 1 { "is" } else { "are" };
            CheckVerdict::Passed(format!(
                "{node} is updated first; the other {} {verb} up and caught up",
                count(others, "voter")
            ))
        }
        [(_, why)] => {
            CheckVerdict::Failed(format!("{why} and is not selected for this update, so no other voter can be stopped"))
        }
        several => {
            let texts: Vec<&str> = several.iter().map(|(_, why)| why.as_str()).collect();
            CheckVerdict::Failed(texts.join(", "))
        }
    }
}

pub(super) fn voters_differ(scene: &CheckInput<'_>) -> CheckVerdict {
    let Some(voters) = scene.voters else { return CheckVerdict::NotApplicable };
    if scene.members.len() < scene.survey.members.len() || scene.members.is_empty() {
        return CheckVerdict::NotApplicable;
    }
    let voting = scene.voting().count();
    CheckVerdict::failed_if(voting != voters.0 as usize, format!("{voting} voting members, {} configured", voters.0))
}

pub(super) fn too_few_voters(scene: &CheckInput<'_>) -> CheckVerdict {
    let Some(voters) = scene.voters else { return CheckVerdict::NotApplicable };
    let found = format!("{} voters", voters.0);
    match (voters.0 < 3, scene.request.accept_downtime) {
        (false, _) => CheckVerdict::Passed(found),
        (true, Some(true)) => CheckVerdict::Warned(format!("{found}; the downtime is accepted by the request")),
        (true, Some(false) | None) => CheckVerdict::Failed(found),
    }
}

pub(super) fn even_voters(scene: &CheckInput<'_>) -> CheckVerdict {
    let Some(voters) = scene.voters else { return CheckVerdict::NotApplicable };
    CheckVerdict::failed_if(voters.0.is_multiple_of(2), format!("{} voters", voters.0))
}

pub(super) fn unknown_member(scene: &CheckInput<'_>) -> CheckVerdict {
    let expected: BTreeSet<_> = scene.survey.members.values().map(|m| &m.address).collect();
    if let Some((name, address)) = scene.observed.watch.stranger(&expected, scene.now) {
        return CheckVerdict::Failed(format!("{name} reports a live member {address} that was not discovered earlier"));
    }
    CheckVerdict::Passed(format!("{}, no others reported", count(expected.len(), "member")))
}

pub(super) fn missing_member(scene: &CheckInput<'_>) -> CheckVerdict {
    if scene.survey.members.is_empty() {
        return CheckVerdict::NotApplicable;
    }
    match scene.survey.absent.as_slice() {
        [] => CheckVerdict::Passed("every configured seed and node is a member".into()),
        absent => CheckVerdict::Failed(absent.join("; ")),
    }
}

pub(super) fn mixed_versions(scene: &CheckInput<'_>) -> CheckVerdict {
    let mut versions: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
    for m in &scene.members {
        versions.entry(m.version.as_deref()).or_default().push(m.node.as_str());
    }
    let mut told = versions.keys();
    match (told.next(), told.next()) {
        (None, _) => CheckVerdict::NotApplicable,
        (Some(Some(version)), None) => CheckVerdict::Passed((*version).to_owned()),
        (Some(None), None) => {
            CheckVerdict::Unknown("gossip does not include the server version (servers before 23.10)".into())
        }
        (Some(_), Some(_)) => {
            let said = |(version, nodes): (&Option<&str>, &Vec<&str>)| {
                format!("{} on {}", version.unwrap_or("an unreported version"), nodes.join(", "))
            };
            CheckVerdict::Failed(versions.iter().map(said).collect::<Vec<_>>().join("; "))
        }
    }
}

pub(super) fn scavenge_running(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match scene.survey.scavenges.get(node.name) {
        None => CheckVerdict::NotApplicable,
        Some(Ok(None)) => CheckVerdict::Passed("none running".into()),
        Some(Ok(Some(id))) => CheckVerdict::Failed(format!("scavenge {id} is running on {}", node.name)),
        Some(Err(why)) => CheckVerdict::Unknown(why.clone()),
    }
}

/// The database disk that the node reports.
fn disk<'a>(scene: &CheckInput<'a>, node: &OneNode<'_>) -> Option<&'a Disk> {
    scene.observed.watch.node(node.name)?.disk()
}

pub(super) fn disk_nearly_full(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let Some(disk) = disk(scene, node) else { return CheckVerdict::NotApplicable };
    if disk.is_nearly_full() {
        CheckVerdict::Failed(format!("{} has {} left on {disk}", node.name, gigabytes(disk.available)))
    } else {
        CheckVerdict::Passed("at least 10% free".into())
    }
}

pub(super) fn disk_unknown(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let answers = scene.observed.watch.node(node.name).is_some_and(|track| track.own(scene.now).is_some());
    match disk(scene, node) {
        Some(_) => CheckVerdict::Passed("reported in /stats".into()),
        None if answers => CheckVerdict::Unknown(format!("{} does not report its database disk", node.name)),
        None => CheckVerdict::NotApplicable,
    }
}

pub(super) fn restart_policy(_: &CheckInput<'_>) -> CheckVerdict {
    CheckVerdict::Unknown("the restart policy of the server processes cannot be checked remotely".into())
}
