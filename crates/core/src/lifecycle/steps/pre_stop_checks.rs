//! The pre-stop checks: everything that blocks taking a node out of service, before or after it is selected. The quorum
//! and leadership rules are in [`safety`]. This module turns their results into waits or failures, and adds the checks
//! for takeovers, approvals, maintenance windows and the worker's own instance.
//!
//! No node is taken down unless EC2 reports every instance's state, and an unreachable member is not stopped. No voter
//! is stopped within five minutes of another voter's external restart, unless that check is waived.
//!
//! EC2 accepts no fencing token, and a call in flight cannot be revoked. After a takeover, a worker therefore waits 15
//! s before any call except those that return a node to service.

use std::time::Duration;

use super::parking::{is_delayed_for, is_parked_for, park};
use super::{Halt, Proposal, UpdateContext, Waiting};
use crate::domain::catch_up::NotCaughtUp;
use crate::domain::ids::NodeName;
use crate::domain::membership::RESTORE_ROUTE;
use crate::domain::reason::{self, Code};
use crate::domain::verdict::MemberVerdict;
use crate::event::window;
use crate::event::*;
use crate::lifecycle::limits::{
    LASTING, PERSON_AFTER, RESIGNATION_TIMEOUT, RESTART_REST, TAKE_OVER_QUIET, UNSEEN_AFTER,
};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::{InstanceSeen, Observed};
use crate::lifecycle::safety::{self, Blocker, Restarted};
use crate::lifecycle::state::{AwaitedApproval, State};

/// A reason, other than being the leader, why a node cannot be taken out of service now.
pub(super) enum Obstacle {
    /// The problem clears by itself or an operator fixes it. The value is the step to take in the meantime.
    Transient(Proposal),
    /// Waiting does not help. The node fails with this code and remedy.
    Permanent(Code, String),
}

/// The request's maintenance window, if it is closed. A rollback that an operator requests ignores the window; an
/// automatic rollback after a failure respects it.
pub(super) fn closed_window<'a>(state: &'a State, observed: &Observed<'_>) -> Option<&'a Window> {
    if state.rollback.is_some() {
        return None;
    }
    let request = state.request.as_ref()?;
    request.window.as_ref().filter(|window| !window::is_open(window, observed.wall))
}

impl<'a> UpdateContext<'a> {
    /// The first obstacle to stopping `node`, given the `blockers` that [`safety`] found.
    pub(super) fn obstacle(&self, node: &NodeName, blockers: &[Blocker]) -> Option<Obstacle> {
        if blockers.iter().any(|blocker| matches!(blocker, Blocker::UnexpectedMember(_))) {
            return Some(Obstacle::Permanent(Code::UNEXPECTED_MEMBER, self.membership_change_remedy()));
        }

        let is_leadership = |blocker: &Blocker| matches!(blocker, Blocker::Leads | Blocker::CalledLeader);
        let Some(first) = blockers.iter().find(|blocker| !is_leadership(blocker)) else {
            return self.blocked_by_voter_restart(node, "stopping").map(Obstacle::Transient);
        };

        if let Some(remedy) = self.termination_remedy() {
            return Some(Obstacle::Permanent(Code::OTHER_INSTANCE_TERMINATED, remedy));
        }
        if let Some(next) = self.blocked_by_external_stop(node) {
            return Some(Obstacle::Transient(next));
        }
        Some(Obstacle::Transient(self.blocked(first, &format!("waiting to stop {node}"))))
    }

    /// Blocks if the update was resumed while a node other than `next` is still stopped externally. The update does not
    /// start that node, and stops no other until it is running.
    fn blocked_by_external_stop(&self, next: &NodeName) -> Option<Proposal> {
        let stopped = self.externally_stopped_voter(Some(next))?;
        let node = &stopped.member.node;
        if !self.state.foreign_nodes.contains(node) {
            return None;
        }

        let is_recorded =
            |delay: &StepDelayed| delay.reason == reason::OTHER_INSTANCE_OFF && delay.node.as_ref() == Some(node);
        if self.state.delayed.as_ref().is_some_and(is_recorded) {
            return Some(self.park_until_started(stopped));
        }
        Some(self.delayed_by_node(node, Code::OTHER_INSTANCE_OFF, stopped.found, vec![]))
    }

    /// Waits for [`TAKE_OVER_QUIET`] after a takeover.
    pub(crate) fn takeover_quiet_period(&self) -> Option<Proposal> {
        let took_over_at = self.observed.took_over_at?;
        let time_left = TAKE_OVER_QUIET.saturating_sub(self.now.since(took_over_at));
        if time_left.is_zero() {
            return None;
        }

        let detail = "waiting for any call by the previous worker to take effect";
        Some(self.wait(Code::TOOK_OVER, detail, vec![Measurement::SecondsLeft.of(time_left.as_secs_f64())]))
    }

    pub(super) fn approval_awaited(&self) -> Option<Proposal> {
        let AwaitedApproval { gate, revision, .. } = self.state.awaited.as_ref()?;
        let detail = format!("waiting at gate {gate} for approval of revision {revision}");
        Some(self.wait(Code::APPROVAL_AWAITED, detail, vec![]).halted_for(Halt::Approval))
    }

    pub(super) fn window_closed(&self) -> Option<Proposal> {
        let window = closed_window(self.state, self.observed)?;
        let next = match window::next_opening(window, self.observed.wall) {
            Some(at) => {
                let opens = window::date(&at, self.observed.wall);
                self.delayed(Code::WINDOW_CLOSED, format!("the maintenance window is closed; it opens {opens}"), vec![])
            }
            None => {
                let found =
                    format!("the maintenance window `{}` ({}) never opens again", window.cron, window.time_zone);
                let id = self.observed.update;
                let remedy =
                    format!("cancel the update, and start a new one with another window: `esdb-rollout cancel {id}`");
                self.parked(Code::WINDOW_CLOSED, found, &remedy)
            }
        };
        Some(next.halted_for(Halt::Window))
    }

    /// Waits while EC2 fails to describe the instances. Nothing is changed without a current description.
    pub(super) fn not_described(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let trouble = self.observed.fleet_trouble?;
        // Count from the start of the problem at the latest, because EC2 may keep describing the next node's instance
        // while it omits another one from every response.
        let age = self.now.since(seen.at.min(trouble.since));
        let numbers = vec![Measurement::Seconds.of(age.as_secs_f64())];
        Some(Proposal::Wait(self.waiting(Code::DESCRIBING_INSTANCES, trouble.why.clone(), numbers, age > UNSEEN_AFTER)))
    }

    /// Blocks if this worker runs on the instance of `node`, because stopping it would kill the worker. The update is
    /// offered to other workers, and parks if none takes over.
    pub(super) fn blocked_by_own_instance(&self, node: &NodeName) -> Option<Proposal> {
        let state = self.state;
        let instance = self.observed.own_instance?;
        let member = state.member(node)?;
        if member.instance != *instance {
            return None;
        }

        let found = format!("{node} is next, and this worker runs on the same machine ({instance})");
        let is_overdue = is_delayed_for(state, reason::OWN_MACHINE)
            && state.last_seen.is_some_and(|at| self.now.since(at) > PERSON_AFTER);
        if is_overdue && !is_parked_for(state, reason::OWN_MACHINE) {
            let remedy = "start a worker on another machine; it takes over the update automatically";
            return Some(park(Code::OWN_MACHINE, found, remedy));
        }

        let waiting = self.waiting(Code::OWN_MACHINE, found, vec![], true);
        Some(Proposal::Wait(Waiting { node: Some(node.clone()), for_another: true, ..waiting }))
    }

    /// The remedy for a cluster whose membership no longer matches the plan.
    fn membership_change_remedy(&self) -> String {
        let id = self.observed.update;
        match self.cluster.stranger() {
            Some((node, address)) => format!(
                "{node} reports a member at {address} that was not there when the update was planned. Identify it \
                 before you stop or restart any node: it may vote or hold data. Once it is gone, or you have confirmed \
                 that it belongs to the cluster, update the remaining nodes: `esdb-rollout retry {id}`"
            ),
            None => format!(
                "the cluster's membership has changed since the update was planned. Find out which node joined or left \
                 before you stop or restart any node; then update the remaining nodes: `esdb-rollout retry {id}`"
            ),
        }
    }

    /// The voters whose instances have been terminated.
    pub(super) fn terminated_voters(&self) -> impl Iterator<Item = &'a PlannedMember> {
        self.cluster.plan.members.iter().filter(|member| {
            let is_gone = self.observed.instances.get(&member.instance).is_some_and(InstanceSeen::is_gone);
            is_gone && member.is_voter(self.observed.watch)
        })
    }

    /// The remedy if a voter has been terminated, in which case no further node can be stopped.
    fn termination_remedy(&self) -> Option<String> {
        let describe = |voter: &PlannedMember| format!("{} of {} was terminated", voter.instance, voter.node);
        let gone: Vec<String> = self.terminated_voters().map(describe).collect();
        if gone.is_empty() {
            return None;
        }

        let gone = gone.join(", ");
        let id = self.observed.update;
        Some(format!("{gone}; replace that node, then update the remaining ones: `esdb-rollout retry {id}`"))
    }

    /// Delays the stop or resignation of `node` while another voter has recently restarted outside this update.
    pub(super) fn blocked_by_voter_restart(&self, node: &NodeName, step: &str) -> Option<Proposal> {
        let restarts = safety::restarted_voters(&self.cluster, node);
        let unwaived = restarts.into_iter().filter(|restart| !self.is_waived(restart));
        let latest = unwaived.min_by_key(|restart| restart.runs_for)?;

        let minutes = RESTART_REST.as_secs() / 60;
        let mut detail = format!("{latest}; waiting until it has been up for {minutes} min before {step} {node}");
        if !self.preceded_the_plan(&latest) {
            detail += &format!(
                "; neither a waiver nor a retry skips this, because another crash while {node} is down could lose the \
                 quorum; if it keeps crashing, reduce the load or fix the cause, or end the update: `esdb-rollout \
                 cancel {}`",
                self.observed.update
            );
        }

        let time_left = RESTART_REST.saturating_sub(latest.runs_for);
        let numbers = vec![Measurement::SecondsLeft.of(time_left.as_secs_f64())];
        Some(self.delayed_by_node(&latest.node, Code::VOTER_RESTARTED, detail, numbers))
    }

    /// Whether a waiver covers this restart. A waiver covers only restarts that happened before planning, because those
    /// are the ones that the operator could see.
    fn is_waived(&self, restarted: &Restarted) -> bool {
        if !self.preceded_the_plan(restarted) {
            return false;
        }
        let wall = self.observed.wall;
        self.state.waivers.iter().any(|waiver| waiver.covers(reason::VOTER_RESTARTED, Some(&restarted.node), wall))
    }

    fn preceded_the_plan(&self, restarted: &Restarted) -> bool {
        let wall = self.observed.wall;
        let since_plan = self.state.accepted_at.and_then(|at| Duration::try_from(wall.duration_since(at)).ok());
        since_plan.is_some_and(|since_plan| restarted.runs_for >= since_plan)
    }

    /// Waits for a voter that only this worker cannot reach. `what` names the blocked step.
    pub(super) fn blocked_by_unreachable_voter(&self, what: &str) -> Option<Proposal> {
        let mut voters = self.cluster.plan.members.iter().filter(|member| member.is_voter(self.observed.watch));
        let PlannedMember { node, address, .. } =
            voters.find(|voter| self.cluster.verdict(&voter.node) == MemberVerdict::Unreachable)?;
        let found = self.observed.watch.describe_unreachable(node, address, self.now);
        Some(self.delayed_by_node(node, Code::VOTER_NOT_READY, format!("{what}: {found}; {RESTORE_ROUTE}"), vec![]))
    }

    /// Waits for `blocker` to clear, and reports the related measurements. `what` names the blocked step.
    pub(super) fn blocked(&self, blocker: &Blocker, what: &str) -> Proposal {
        if let Some(next) = blocker.unresponsive().find_map(|node| self.blocked_by_tls(node, what)) {
            return next;
        }
        if let Some(next) = self.blocked_by_unreachable_voter(what) {
            return next;
        }

        let detail = format!("{what}: {blocker}");
        Proposal::Wait(self.waiting(blocker.reason(), detail, measurements(blocker), self.is_delay(blocker)))
    }

    /// Whether the wait for `blocker` is abnormal, so that it is recorded.
    fn is_delay(&self, blocker: &Blocker) -> bool {
        let why = why_not_ready(blocker);
        let step_seen = self.state.current.as_ref().map(|current| current.step_seen);

        // Roles settle within seconds of an election (measured: median 1.5 s, maximum 16.8 s). Only a longer wait is
        // recorded.
        let is_settling = matches!(why, Some(NotCaughtUp::State(_) | NotCaughtUp::Epoch { .. }))
            && step_seen.is_some_and(|at| self.now.since(at) < RESIGNATION_TIMEOUT);
        if is_settling {
            return false;
        }

        // These blockers occur in every healthy update, for a few seconds.
        let is_ordinary = matches!(blocker, Blocker::NoAgreement(_) | Blocker::CalledLeader)
            || matches!(why, Some(NotCaughtUp::Confirming { .. } | NotCaughtUp::NoLeader));
        let has_lasted = step_seen.or(self.state.last_seen).is_some_and(|at| self.now.since(at) > LASTING);
        !is_ordinary || has_lasted
    }
}

fn why_not_ready(blocker: &Blocker) -> Option<&NotCaughtUp> {
    if let Blocker::VoterNotReady(_, why) = blocker { Some(why) } else { None }
}

fn measurements(blocker: &Blocker) -> Vec<Number> {
    match why_not_ready(blocker) {
        Some(NotCaughtUp::Behind(delay)) => vec![
            Measurement::SecondsBehind.of(delay.replication.duration().as_secs_f64()),
            Measurement::IndexSecondsBehind.of(delay.index.duration().as_secs_f64()),
        ],
        Some(NotCaughtUp::Confirming { refreshes, span }) => {
            vec![Measurement::Refreshes.of(*refreshes as f64), Measurement::SecondsSpanned.of(span.as_secs_f64())]
        }
        Some(NotCaughtUp::Silent | NotCaughtUp::State(_) | NotCaughtUp::Epoch { .. } | NotCaughtUp::NoLeader)
        | None => vec![],
    }
}
