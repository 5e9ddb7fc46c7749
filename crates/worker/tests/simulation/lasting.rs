//! Faults that are never repaired. They affect any replicas, a minority of the voters, and the capacity of a type.

use std::time::Duration;

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::{Random, World};

use crate::invariants::Checker;
use crate::preconditions::Hazard;
use crate::scenario::{Act, OLD, Scenario, TARGET};

/// The percentage of seeds with lasting faults, unless `ESDB_ROLLOUT_LASTING` gives another.
const SHARE: u32 = 20;

/// Longer than gossip keeps a dead member.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(32 * 60);

/// What happens to a node. An update may repair the first two by restarting the instance, but no operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Killed,
    Stopped,
    Terminated,
    /// Its server exits at every start.
    NeverBoots,
    /// Its instance is stopped, and its volume fails every start.
    NeverStarts,
    /// Its volume hangs, also after a restart.
    VolumeHangs,
    /// Its server exits at every start with the target type.
    FailsWithTargetType,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastingFault {
    Node(usize, Damage),
    SoldOut(&'static str),
    /// No worker can reach the node, although its peers can.
    Unreachable(usize),
    /// A new instance takes the node's address. EC2 describes the old one as terminated, or has forgotten it.
    Replaced {
        n: usize,
        is_forgotten: bool,
    },
}

impl LastingFault {
    /// Starts the fault. Those that do nothing here take effect in `persist`.
    pub fn begin(self, c: &mut Checker, w: &mut World) {
        c.lasting.push(self);
        match self {
            Self::Unreachable(n) => c.hazards.push((Hazard::Unreachable(n), w.now()..Duration::MAX)),
            Self::Replaced { n, is_forgotten } => c.replace_instance(w, n, is_forgotten),
            Self::Node(n, Damage::Killed) => w.shutdown(n),
            // EC2 refuses to stop a pending instance, which is then not damaged.
            Self::Node(n, Damage::Stopped | Damage::NeverStarts) => drop(w.stop_instances(&[w.instance_of(n).clone()])),
            Self::Node(n, Damage::Terminated) => terminate(w, n),
            Self::Node(_, Damage::NeverBoots | Damage::VolumeHangs | Damage::FailsWithTargetType)
            | Self::SoldOut(_) => {}
        }
    }

    /// Renews the fault after a restart, or after the repair of the other faults.
    pub fn persist(self, w: &mut World) {
        match self {
            Self::Node(n, Damage::NeverBoots) => w.shutdown(n),
            Self::Node(n, Damage::FailsWithTargetType) if w.instance_type(n) == TARGET => w.shutdown(n),
            Self::Node(n, Damage::VolumeHangs) => w.hang_volume(n),
            Self::Node(n, Damage::NeverStarts) => {
                let reason = "Client.InvalidSnapshot.NotFound".to_owned();
                w.add_fault(Fault::FallsBackToStopped { node: Some(n), reason, times: u32::MAX });
            }
            Self::SoldOut(instance_type) => w.sell_out(instance_type, true),
            Self::Node(_, Damage::Killed | Damage::Stopped | Damage::Terminated | Damage::FailsWithTargetType)
            | Self::Unreachable(_)
            | Self::Replaced { .. } => {}
        }
    }
}

pub fn terminate(w: &mut World, n: usize) {
    for mut instance in w.describe_instances(&[w.instance_of(n).clone()]).unwrap_or_default() {
        instance.state = InstanceState::Terminated;
        w.follow_instance(n, &instance);
    }
}

/// Adds lasting faults to some seeds. Must be called after the other generators.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "lasting");
    let share = std::env::var("ESDB_ROLLOUT_LASTING").map_or(SHARE, |share| share.parse().expect("a percentage"));

    // The rules' time limits do not allow for the seeds in which a node takes hours to start or to catch up.
    if !r.percent(share) || s.ends_within > Scenario::calm(s.seed).ends_within {
        return;
    }

    let mut faults = Vec::new();
    for n in draw_damaged_nodes(&mut r, s) {
        faults.push(LastingFault::Node(n, draw_damage(&mut r)));
    }
    if faults.is_empty() || r.percent(10) {
        faults.push(LastingFault::SoldOut(if r.percent(75) { TARGET } else { OLD }));
    }

    // Further terminations or data losses could affect a majority.
    s.acts.retain(|(_, act)| *act != Act::OperatorTerminates);
    if faults.iter().any(|fault| matches!(fault, LastingFault::Node(n, _) if *n < s.world.voters)) {
        s.remove_data_losses();
    }

    let end = s.heal_at.as_millis().min(100_000) as u64;
    for fault in faults {
        let later = r.millis(0, end);
        let at = if r.percent(85) { later } else { Duration::ZERO };
        s.acts.push((at, Act::Breaks(fault)));
    }
    s.acts.sort_by_key(|(at, _)| *at);
    s.steered = true;

    s.on_call_after = Some(if r.percent(12) { FORGOTTEN_AFTER } else { Duration::ZERO });
    if r.percent(80) {
        s.first_answer_timeout = s.first_answer_timeout.min(Duration::from_secs(150));
    }
}

/// Most replicas, and sometimes a minority of the voters.
fn draw_damaged_nodes(r: &mut Random, s: &Scenario) -> Vec<usize> {
    let voters = s.world.voters;
    let mut nodes = Vec::new();
    for replica in voters..s.world.names.len() {
        if r.percent(75) {
            nodes.push(replica);
        }
    }

    if r.percent(if nodes.is_empty() { 80 } else { 25 }) {
        let first = r.below(voters as u64) as usize;
        let largest_minority = (voters - 1) / 2;
        for i in 0..largest_minority {
            if i == 0 || r.percent(50) {
                nodes.push((first + i) % voters);
            }
        }
    }
    nodes
}

fn draw_damage(r: &mut Random) -> Damage {
    use Damage::*;
    let damages = [Killed, Killed, Stopped, Stopped, Terminated, Terminated, NeverBoots, NeverStarts, VolumeHangs];
    r.pick(&damages).expect("the list is not empty")
}

/// Makes EC2 forget the terminated instances of some seeds, or with `ESDB_ROLLOUT_FORGOTTEN` of all.
pub fn draw_forgetting(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "forgetting");
    let is_drawn = r.percent(40) || std::env::var_os("ESDB_ROLLOUT_FORGOTTEN").is_some();
    // Only the operator of lasting faults cancels a parked update.
    if !is_drawn || s.on_call_after.is_none() {
        return;
    }

    s.acts.push((Duration::ZERO, Act::Ec2ForgetsTerminated));
    s.acts.sort_by_key(|(at, _)| *at);
}

/// In some seeds with a command, or with `ESDB_ROLLOUT_REPLACING` in all, that command replaces the instance of
/// a node, instead of the node's lasting fault.
pub fn draw_replacing_command(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "replacing command");
    let is_drawn = r.percent(40) || std::env::var_os("ESDB_ROLLOUT_REPLACING").is_some();
    let is_command = s.request["run"].is_object();
    // A group's replacement gets another address.
    if !is_drawn || !is_command || s.groups.is_some() || s.world.voters < 3 {
        return;
    }
    // The rules know of one replacement of each node.
    if s.all_acts().any(|act| matches!(act, Act::Breaks(LastingFault::Replaced { .. }))) {
        return;
    }

    for (position, (_, act)) in s.acts.iter().enumerate() {
        if let Act::Breaks(LastingFault::Node(n, _)) = *act {
            s.script.replaces = Some(n);
            s.acts.remove(position);
            return;
        }
    }
}

/// Replaces the instance of node `n` as a command does, unless that has happened. The new one lacks the data volume.
pub fn replace_without_volume(c: &mut Checker, w: &mut World, n: usize) {
    let replacement = LastingFault::Replaced { n, is_forgotten: false };
    if c.lasting.contains(&replacement) {
        return;
    }

    terminate(w, n);
    w.unmount(n);
    replacement.begin(c, w);
}
