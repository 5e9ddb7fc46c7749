//! The nodes as a whole: health, quorum, versions.

use std::collections::{BTreeMap, BTreeSet};

use super::check::{CheckInput, CheckVerdict, OneNode};
use crate::domain::agreement::{self, Agreement};
use crate::domain::catch_up::{NotCaughtUp, level};
use crate::domain::disk::{Disk, gigabytes};
use crate::domain::ids::NodeName;
use crate::domain::words::count;
use crate::update::event::Role;
use crate::update::limits::SILENT_FOR;

/// How a member is.
enum Health {
    Ready,
    /// It has not been seen for long enough.
    Unseen(String),
    /// It answers, and is not level.
    NotLevel(String),
    /// It does not answer.
    Down(String),
}

fn health(scene: &CheckInput<'_>, node: &NodeName) -> Health {
    let Some(track) = scene.observed.watch.node(node) else {
        return Health::Unseen(format!("{node} has not been asked"));
    };
    if track.own(scene.now).is_none() {
        let silent = scene.observed.watch.silent_for(node, scene.now);
        return if silent > SILENT_FOR {
            Health::Down(format!("{node} has not answered for {} s", silent.as_secs()))
        } else {
            Health::Unseen(format!("{node} has not answered"))
        };
    }
    match level(track, scene.observed.watch.samples(), scene.observed.policy.max_replication_delay, scene.now) {
        // One refresh within the limit is enough to plan on: three are asked for before a node is stopped.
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

/// Whether a member is down for others as well, and not just out of this worker's reach.
pub(super) fn is_down_for_all(scene: &CheckInput<'_>, node: &NodeName) -> bool {
    let address = scene.planned(node).map(|m| &m.address);
    let views = || scene.observed.watch.nodes().filter_map(|(_, track)| track.fresh_view(scene.now));
    let mut said = views().filter_map(|view| view.member(address?)).peekable();
    matches!(health(scene, node), Health::Down(_)) && said.peek().is_some() && said.all(|entry| !entry.is_alive)
}

pub(super) fn member_down(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match health(scene, node.name) {
        Health::Ready | Health::NotLevel(_) => CheckVerdict::Passed("it answers".into()),
        // The members must be seen for there to be a plan at all.
        Health::Unseen(why) => CheckVerdict::Pending(why),
        Health::Down(why) => CheckVerdict::Failed(why),
    }
}

pub(super) fn not_caught_up(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match health(scene, node.name) {
        Health::Ready => CheckVerdict::Passed("level with the leader".into()),
        Health::Unseen(why) => scene.unless_patient(why, CheckVerdict::Unknown),
        Health::NotLevel(why) => scene.unless_patient(why, CheckVerdict::Failed),
        Health::Down(_) => CheckVerdict::NotApplicable,
    }
}

pub(super) fn leader_not_agreed(scene: &CheckInput<'_>) -> CheckVerdict {
    let expected: BTreeSet<NodeName> = scene.survey.members.keys().cloned().collect();
    // A voter that has yet to fetch what the leader holds has no say in who leads, as one that is down.
    let fetches = |n: &NodeName| scene.observed.watch.node(n).is_some_and(|t| t.fetches(scene.now));
    let is_out = |n: &&NodeName| matches!(health(scene, n), Health::Down(_)) || fetches(n);
    let down: BTreeSet<&NodeName> = expected.iter().filter(is_out).collect();
    // Nothing is stopped while another node is silent. Where voters are to be done the quorum's check tells of those.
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
        Agreement::Yes { node, .. } => CheckVerdict::Passed(format!("every node names {node}")),
        Agreement::No(doubts) | Agreement::Unknown(doubts) => {
            let doubts: Vec<String> = doubts.iter().map(ToString::to_string).collect();
            // Whoever is left out may have been all that could lead.
            let found = if doubts.is_empty() { "nobody leads".to_owned() } else { doubts.join(", ") };
            scene.unless_patient(found, CheckVerdict::Failed)
        }
    }
}

/// Before a voter is stopped every other must be up and level. One that is not is taken first, if it is to be taken at all.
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
            "{} up and level: {others} stay while one is stopped",
            count(voting.len(), "voter")
        )),
        [(node, _)] if scene.order.contains(node) => {
            let verb = if others == 1 { "is" } else { "are" };
            CheckVerdict::Passed(format!(
                "{node} is taken first; the other {} {verb} up and level",
                count(others, "voter")
            ))
        }
        [(_, why)] => {
            CheckVerdict::Failed(format!("{why}, and is not among the nodes to be done: no other voter can be stopped"))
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
        return CheckVerdict::Failed(format!("{name} sees a living member {address} that was not found before"));
    }
    CheckVerdict::Passed(format!("{}, no other seen", count(expected.len(), "member")))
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
            CheckVerdict::Unknown("the nodes' gossip does not tell their version (before 23.10)".into())
        }
        (Some(_), Some(_)) => {
            let said = |(version, nodes): (&Option<&str>, &Vec<&str>)| {
                format!("{} on {}", version.unwrap_or("an untold version"), nodes.join(", "))
            };
            CheckVerdict::Failed(versions.iter().map(said).collect::<Vec<_>>().join("; "))
        }
    }
}

pub(super) fn scavenge_running(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match scene.survey.scavenges.get(node.name) {
        None => CheckVerdict::NotApplicable,
        Some(Ok(None)) => CheckVerdict::Passed("no scavenge runs".into()),
        Some(Ok(Some(id))) => CheckVerdict::Failed(format!("scavenge {id} runs on {}", node.name)),
        Some(Err(why)) => CheckVerdict::Unknown(why.clone()),
    }
}

/// The disk on which a node says its database lies.
fn disk<'a>(scene: &CheckInput<'a>, node: &OneNode<'_>) -> Option<&'a Disk> {
    scene.observed.watch.node(node.name)?.disk()
}

pub(super) fn disk_nearly_full(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let Some(disk) = disk(scene, node) else { return CheckVerdict::NotApplicable };
    if disk.is_nearly_full() {
        CheckVerdict::Failed(format!("{} has {} left on {disk}", node.name, gigabytes(disk.available)))
    } else {
        CheckVerdict::Passed("a tenth or more is free".into())
    }
}

pub(super) fn disk_unknown(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let answers = scene.observed.watch.node(node.name).is_some_and(|track| track.own(scene.now).is_some());
    match disk(scene, node) {
        Some(_) => CheckVerdict::Passed("it says so".into()),
        None if answers => CheckVerdict::Unknown(format!("{} does not say on which disk its database lies", node.name)),
        None => CheckVerdict::NotApplicable,
    }
}

pub(super) fn restart_policy(_: &CheckInput<'_>) -> CheckVerdict {
    CheckVerdict::Unknown("what restarts the nodes' processes cannot be seen from here".into())
}
