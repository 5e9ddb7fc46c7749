//! Auto Scaling groups in the simulation: the seeds that have them, and the faults of their calls.

use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::{GroupAccess, ProcessNames, classify};
use esdb_rollout_core::ports::{Done, FleetError};
use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::{Random, World};

use crate::bugs::Bug;
use crate::ports::FaultyPorts;
use crate::scenario::{Act, Command, Cue, Scenario, Side};

/// The groups of a scenario. Every node is in one of them.
#[derive(Clone, Debug, PartialEq)]
pub struct Groups {
    pub access: GroupAccess,
    /// The number of groups, over which the nodes are spread.
    pub count: usize,
    pub load_balancer: bool,
    /// The processes that the owner has suspended.
    pub suspended: &'static [&'static str],
}

impl Groups {
    /// One group that uses a load balancer's health checks. Its owner has suspended a process that workers suspend too.
    pub const ONE: Groups =
        Groups { access: GroupAccess::Suspend, count: 1, load_balancer: true, suspended: &["AZRebalance"] };

    pub fn create(&self, w: &mut World) {
        for n in 0..w.node_count() {
            let group = w.add_to_group(&format!("esdb-{}", n % self.count), [n]);
            group.load_balancer = self.load_balancer;
            group.suspended = self.suspended.iter().map(|process| (*process).to_owned()).collect();
        }
    }
}

/// What happens to a suspended group while the second node is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// The update is superseded while a member fails the group's health checks.
    Superseded,
    /// The event store hangs, and the group is then resumed from outside.
    LiftedWithoutStore,
    /// The update is superseded by one that is rejected without a plan, and then by another.
    SupersededTwice,
    /// The group is resumed from outside while the successor that has adopted it is paused.
    LiftedAfterAdoption,
}

impl Incident {
    /// `after` is the time from the incident's first act to its second.
    pub fn add_to(self, s: &mut Scenario, after: Duration) {
        let at = |delay, act| (Cue::SecondNode, Duration::from_secs(1) + delay, act);
        s.steered = true;

        let superseded = |command| {
            [
                at(Duration::ZERO, Act::Impairs(true)),
                at(after, Act::Command(command)),
                at(Duration::from_secs(150), Act::Impairs(false)),
            ]
        };

        match self {
            Self::Superseded => s.cued.extend(superseded(Command::Supersede)),
            Self::SupersededTwice => {
                s.cued.extend(superseded(Command::SupersedeOutdated));
                s.cued.push((Cue::Superseded, Duration::from_secs(10) + after, Act::Command(Command::Supersede)));
            }
            Self::LiftedAfterAdoption => {
                s.cued.retain(|(.., act)| *act != Act::OperatorResumesGroups);
                s.cued.extend(superseded(Command::SupersedePaused));
                s.cued.extend([Act::Impairs(false), Act::OperatorResumesGroups].map(|act| (Cue::Adoption, after, act)));
            }
            Self::LiftedWithoutStore => {
                let hangs = if s.store_elsewhere { Act::StoreFreezes } else { Act::FreezeLeader };
                s.cued.retain(|(.., act)| *act != Act::OperatorResumesGroups);
                s.cued.extend([at(Duration::ZERO, hangs), at(after, Act::OperatorResumesGroups)]);
            }
        }
    }
}

/// For some seeds, puts the nodes into groups. In some of those scenarios, an external change resumes the groups.
/// `ESDB_ROLLOUT_GROUPS=1` gives every seed groups without that change, and `ESDB_ROLLOUT_GROUPS=lift` gives it groups
/// with the change. With `leave`, a group starts to terminate a voter in every seed. Must be called after the other generators.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "groups");
    let has_groups = r.percent(15);
    let is_lifted = r.percent(30);
    match std::env::var("ESDB_ROLLOUT_GROUPS").as_deref() {
        Ok(value) => add(s, &mut r, value == "lift"),
        Err(_) if has_groups => add(s, &mut r, is_lifted),
        Err(_) => return,
    }

    let mut r = Random::named(s.seed, "group incident");
    let has_lift = s.cued.iter().any(|(.., act)| *act == Act::OperatorResumesGroups);
    if r.percent(if has_lift { 40 } else { 20 }) {
        let incident = if has_lift { Incident::LiftedWithoutStore } else { Incident::Superseded };
        incident.add_to(s, r.millis(0, 8_000));
    } else if r.percent(if has_lift { 40 } else { 20 }) {
        let incident = if has_lift { Incident::LiftedAfterAdoption } else { Incident::SupersededTwice };
        incident.add_to(s, r.millis(0, 8_000));
    }

    let mut r = Random::named(s.seed, "leaving");
    let is_drawn = !is_lifted && r.percent(30);
    if is_drawn || std::env::var("ESDB_ROLLOUT_GROUPS").as_deref() == Ok("leave") {
        let voter = r.below(s.world.voters as u64) as usize;
        let after = r.millis(0, 30_000);
        s.cued.push((Cue::SecondNode, after, Act::GroupTerminates(voter)));
        s.cued.push((Cue::SecondNode, after + r.millis(20_000, 240_000), Act::GroupReplaces(voter)));
    }
}

/// Puts the nodes into random groups, which are resumed from outside if `is_lifted`.
pub fn add(s: &mut Scenario, r: &mut Random, is_lifted: bool) {
    // If a fault takes a member down while its group is active, the group terminates it, and the product is not to
    // blame. Two restrictions rule out such terminations. External stops happen only during a node update (see
    // `Play::act`). A load balancer is used only if no fault keeps a process down.
    s.world.faults.retain(|fault| !matches!(fault, Fault::SomebodyStops { .. }));

    let keeps_down = |act: &Act| {
        matches!(
            act,
            Act::Freeze(_) | Act::FreezeLeader | Act::Exit(_) | Act::Kill(_) | Act::KillLeader | Act::HangVolume(_)
        )
    };

    let freezes_others = s.world.faults.iter().any(|fault| matches!(fault, Fault::OthersFreeze { .. }));
    let is_steady = !freezes_others
        && !s.acts.iter().any(|(_, act)| keeps_down(act))
        && s.request["strategy"].as_str().is_none_or(|name| name.starts_with("Ec2Instance"));

    let is_suspended_by_owner = !is_lifted && r.percent(20);
    let access = if is_suspended_by_owner && r.percent(50) { GroupAccess::ReadOnly } else { GroupAccess::Suspend };
    let count = if r.percent(25) { 3 } else { 1 };
    let load_balancer = r.percent(60) && is_steady;
    let suspended: &[&str] = if is_suspended_by_owner {
        &["HealthCheck", "ReplaceUnhealthy"]
    } else {
        r.pick(&[&[][..], &[], &["AZRebalance", "Launch"], &["HealthCheck"]]).expect("the list is not empty")
    };
    s.groups = Some(Groups { access, count, load_balancer, suspended });

    if is_lifted {
        let cue =
            r.pick(&[Cue::Suspension, Cue::Suspension, Cue::SecondNode, Cue::Crash]).expect("the list is not empty");
        s.cued.push((cue, r.millis(0, 20_000), Act::OperatorResumesGroups));
        s.steered = true;
    }
}

fn failure<T>(code: &str) -> Result<T, FleetError> {
    Err(FleetError {
        call: "a call".into(),
        class: classify(code),
        code: code.into(),
        message: "injected fault".into(),
        request_id: None,
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum GroupChange {
    Suspend,
    Resume,
}

impl FaultyPorts {
    /// Reads from AWS, with faults.
    pub async fn group_read<T>(&self, read: impl Future<Output = Result<T, FleetError>>) -> Result<T, FleetError> {
        if self.process.is_cut(Side::Ec2) {
            tokio::time::sleep(Duration::from_secs(10)).await;
            return failure("Timeout");
        }
        let response = if self.chance(|wire| wire.describe_fails) { failure("Throttling") } else { read.await };
        self.deliver(response).await
    }

    /// Suspends or resumes processes, with faults.
    pub async fn group_call(
        &self,
        change: GroupChange,
        group: &str,
        processes: &ProcessNames,
    ) -> Result<Done, FleetError> {
        let suspends = change == GroupChange::Suspend;
        let skipping_bug = if suspends { Bug::SkipsTheSuspension } else { Bug::ForgetsTheResume };
        if self.shared.bug == Some(skipping_bug) {
            return Ok(Done { request_id: None });
        }

        let what = format!("{} {processes} of {group}", if suspends { "suspend" } else { "resume" });
        let fleet = self.fleet.clone();
        let name = group.to_owned();
        let names = processes.clone();
        let effect = || async move {
            if suspends {
                fleet.suspend_processes(&name, &names).await
            } else {
                fleet.resume_processes(&name, &names).await
            }
        };

        let me = self.process.incarnation;
        let is_cut_off = self.process.was_cut(Side::Store, Duration::from_secs(5));
        self.other_aws_call(
            what,
            |checker, now| checker.changes_group(now, me, is_cut_off, suspends, group, processes.as_slice()),
            effect,
        )
        .await
    }
}
