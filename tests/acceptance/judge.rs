//! The rules, as pure functions of the observations. `tests/program/acceptance.rs` breaks each of them.
//!
//! No message has an address or an ID, because the result is meant to be published.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

/// A former leader can be stopped 1.2 s after its resignation, so a longer gap between two polls can hide one.
const LONGEST_CONCLUSIVE_GAP: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Violation(String);

pub type Verdict = Result<(), Violation>;

/// Everything that was observed of one node.
#[derive(Clone)]
pub struct Node {
    pub name: String,
    pub is_voter: bool,
    pub samples: Vec<Sample>,
}

/// One poll of a node.
#[derive(Clone)]
pub struct Sample {
    /// When the poll was sent.
    pub at: Duration,
    /// What EC2 reported shortly before, or `None` if it did not respond.
    pub instance: Option<Instance>,
    /// The node's own entry in its gossip, or `None` if it did not respond.
    pub process: Option<Process>,
}

#[derive(Clone, PartialEq)]
pub struct Instance {
    pub state: String,
    pub instance_type: String,
    pub tag_keys: Vec<String>,
}

#[derive(Clone, PartialEq)]
pub struct Process {
    /// The `instanceId`, which is new at each start of the server.
    pub id: Uuid,
    pub state: String,
}

impl Instance {
    pub fn runs_as(&self, instance_type: &str) -> bool {
        self.state == "running" && self.instance_type == instance_type
    }
}

impl Process {
    pub fn serves(&self) -> bool {
        ["Leader", "Follower", "ReadOnlyReplica"].contains(&self.state.as_str())
    }
}

impl Sample {
    pub fn is_healthy(&self) -> bool {
        self.running_type().is_some() && self.serving_process().is_some()
    }

    fn running_type(&self) -> Option<&str> {
        let instance = self.instance.as_ref().filter(|instance| instance.state == "running")?;
        Some(&instance.instance_type)
    }

    fn serving_process(&self) -> Option<Uuid> {
        self.process.as_ref().filter(|process| process.serves()).map(|process| process.id)
    }
}

/// The instance type in each of these healthy samples.
pub fn types(samples: &[Sample]) -> Vec<String> {
    samples.iter().filter_map(Sample::running_type).map(str::to_owned).collect()
}

/// Every acknowledged write is stored, once and in order. An unacknowledged write may be stored too.
pub fn stored(acknowledged: &[Uuid], stored: &[Uuid]) -> Verdict {
    if acknowledged.is_empty() {
        return Err(Violation("no write was acknowledged".into()));
    }

    let lost = count_missing(acknowledged, stored);
    if lost > 0 {
        return Err(Violation(format!("{lost} of {} acknowledged writes are lost", acknowledged.len())));
    }

    let duplicates = stored.len() - BTreeSet::from_iter(stored).len();
    if duplicates > 0 {
        return Err(Violation(format!("{duplicates} of the stored writes are duplicates")));
    }

    let expected = BTreeSet::from_iter(acknowledged);
    if !stored.iter().filter(|id| expected.contains(id)).eq(acknowledged) {
        return Err(Violation("the acknowledged writes are stored in another order".into()));
    }
    Ok(())
}

/// The subscriber receives every acknowledged write.
pub fn received(acknowledged: &[Uuid], received: &[Uuid]) -> Verdict {
    match count_missing(acknowledged, received) {
        0 => Ok(()),
        missed => Err(Violation(format!("the subscriber missed {missed} of {} writes", acknowledged.len()))),
    }
}

fn count_missing(expected: &[Uuid], found: &[Uuid]) -> usize {
    let found = BTreeSet::from_iter(found);
    expected.iter().filter(|id| !found.contains(id)).count()
}

/// After an update, each instance runs with the expected type and without a tag of ours, and a new process serves.
pub fn updated(nodes: &[Node], before: &[Sample], expected_types: &[String]) -> Verdict {
    for ((node, before), expected) in nodes.iter().zip(before).zip(expected_types) {
        let name = &node.name;
        let Some(now @ Sample { instance: Some(instance), .. }) = node.samples.last() else {
            return Err(Violation(format!("EC2 does not describe the instance of {name}")));
        };

        if !instance.runs_as(expected) {
            let Instance { state, instance_type, .. } = instance;
            return Err(Violation(format!("{name} is {state} as {instance_type}, and should run as {expected}")));
        }
        if let Some(key) = instance.tag_keys.iter().find(|key| key.starts_with("esdb-rollout:")) {
            return Err(Violation(format!("{name} still has the tag {key}")));
        }
        if now.serving_process().is_none() {
            return Err(Violation(format!("{name} is not in service")));
        }
        if now.serving_process() == before.serving_process() {
            return Err(Violation(format!("the server on {name} was not restarted")));
        }
    }
    Ok(())
}

/// Two voters are never out together, and no leader is stopped.
pub fn availability(nodes: &[Node]) -> Verdict {
    let voters = nodes.iter().filter(|node| node.is_voter);
    let outages: Vec<Outage> = voters.flat_map(Node::outages).collect();

    for (index, first) in outages.iter().enumerate() {
        if let Some(second) = outages[..index].iter().find(|other| other.overlaps(first)) {
            let second_of_overlap = first.from.max(second.from).as_secs();
            let names = format!("{} and {}", second.node, first.node);
            return Err(Violation(format!("{names} were out together, at {second_of_overlap} s")));
        }
    }

    match outages.iter().find(|outage| outage.role == LastRole::Leader) {
        Some(Outage { node, from, .. }) => {
            Err(Violation(format!("{node} was stopped while it led, at {} s", from.as_secs())))
        }
        None => Ok(()),
    }
}

/// A node is out from when EC2 shows another state or type, until its new process serves. Both times are those of polls
/// that showed it out, so a slow observer can only shorten an outage.
pub struct Outage {
    node: String,
    from: Duration,
    until: Duration,
    pub role: LastRole,
}

/// The role that a stopped process reported last.
#[derive(PartialEq)]
pub enum LastRole {
    Leader,
    Other,
    /// It led, but the next poll came so late that it may have resigned.
    Unknown,
}

impl Outage {
    fn overlaps(&self, other: &Outage) -> bool {
        self.from <= other.until && other.from <= self.until
    }
}

impl Node {
    pub fn outages(&self) -> Vec<Outage> {
        self.lifetimes().into_iter().filter_map(|samples| self.outage_in(samples)).collect()
    }

    /// Splits the samples wherever a new process serves for the first time.
    pub fn lifetimes(&self) -> Vec<&[Sample]> {
        let mut current = self.samples.iter().find_map(Sample::serving_process);
        let continues = |_: &Sample, next: &Sample| match next.serving_process() {
            Some(id) => current.replace(id) == Some(id),
            None => true,
        };
        self.samples.chunk_by(continues).collect()
    }

    /// The outage that ends a process's lifetime. There is none if it still serves, or if it exited by itself.
    fn outage_in(&self, lifetime: &[Sample]) -> Option<Outage> {
        let process = lifetime.iter().find_map(Sample::serving_process)?;
        let start = lifetime.iter().position(Sample::is_healthy)?;
        let instance_type = lifetime[start].running_type()?;

        let mut from = None;
        for sample in &lifetime[start..] {
            let Some(instance) = &sample.instance else { continue };
            if !instance.runs_as(instance_type) {
                from = from.or(Some(sample.at));
            } else if sample.is_healthy() {
                // EC2 is eventually consistent, and had repeated a state from before this process started.
                from = None;
            }
        }

        let last = lifetime.last()?;
        if last.serving_process().is_some() {
            return None;
        }
        Some(Outage { node: self.name.clone(), from: from?, until: last.at, role: last_role(lifetime, process) })
    }
}

/// The last role that the process `id` reported in a poll that another poll followed.
fn last_role(lifetime: &[Sample], id: Uuid) -> LastRole {
    for pair in lifetime.windows(2).rev() {
        let Some(process) = &pair[0].process else { continue };
        // A server that is shutting down no longer reports its role.
        if process.id != id || ["ShuttingDown", "Shutdown"].contains(&process.state.as_str()) {
            continue;
        }

        if process.state != "Leader" {
            return LastRole::Other;
        }
        let gap = pair[1].at - pair[0].at;
        return if gap <= LONGEST_CONCLUSIVE_GAP { LastRole::Leader } else { LastRole::Unknown };
    }
    LastRole::Unknown
}
