//! The cleanup that resumes the processes which the update suspended.
//!
//! A suspended group runs no health checks. Once it is resumed, it immediately replaces any member that fails them. The
//! worker therefore queries EC2 and the load balancers itself, and resumes only if every member would pass.
//!
//! A cancelled, failed or superseded update that does not resume its group ends after its alert. None waits for a dead
//! replica that it left out.

use std::time::Duration;

use super::fold::GroupState;
use crate::domain::auto_scaling::{HealthProblem, processes_command};
use crate::domain::ids::InstanceId;
use crate::domain::reason::{Code, REPLICA_LEFT_OUT};
use crate::event::{Event, GateName, GroupLeftSuspended, GroupResumeRequested, Role};
use crate::lifecycle::limits::{PERSON_AFTER, TAKE_OVER_QUIET};
use crate::update::Decision;
use crate::update::decide::DecisionContext;

/// The update parks if a group cannot be resumed for this long. EC2's status checks and a load balancer's default
/// threshold each need about three minutes after a start.
const PARKS_AFTER: Duration = Duration::from_mins(10);
/// The maximum age of the health results on which a resume is based. They take several calls to collect.
const HEALTH_MAX_AGE: Duration = Duration::from_secs(8);

/// How far the resume of one group has come.
enum Resumption {
    /// The update has no processes left to resume.
    Done,
    /// These processes can be resumed now.
    Ready(Vec<String>),
    /// A read or a call is in progress.
    Pending,
    /// The group must not or cannot be resumed now, for this reason.
    Blocked(String),
    /// Only replicas that the update has left out would fail the health checks, so waiting would not help.
    BlockedByReplicas(String),
}

impl DecisionContext<'_> {
    /// The next step in resuming the groups, which must be done before the update's final event. `None` if the update
    /// is not about to end, or if nothing is left to do.
    pub(in crate::update) fn resume_groups(&self) -> Option<Decision> {
        if self.update.groups.by_name.is_empty() || !self.ends_the_update() {
            return None;
        }

        let completes = self.proposed().iter().any(|event| matches!(event, Event::UpdateCompleted(_)));
        // A lifted suspension may have damaged a member, so an operator must look before the update reports success.
        if completes && let Some(parked) = self.lifted_suspension_gate() {
            return Some(parked);
        }

        let mut first_blocked = None;
        for (name, state) in &self.update.groups.by_name {
            match self.resumption(name, state) {
                Resumption::Done => {}
                Resumption::Ready(processes) => {
                    return Some(Decision::record(GroupResumeRequested { group: name.clone(), processes }));
                }
                Resumption::Pending => return Some(self.await_resume(name)),
                Resumption::BlockedByReplicas(reason) => return Some(self.leave_suspended(name, state, reason)),
                Resumption::Blocked(reason) => {
                    first_blocked.get_or_insert((name, state, reason));
                }
            }
        }

        let (name, state, reason) = first_blocked?;
        Some(self.not_resumed(name, state, reason, completes))
    }

    fn resumption(&self, name: &str, state: &GroupState) -> Resumption {
        if self.signals.groups.unrecorded(name).is_some() {
            return Resumption::Pending;
        }
        if state.ours.is_empty() && state.open.is_none() {
            return Resumption::Done;
        }

        let Some(group) = self.current_description(name) else {
            return match self.signals.groups.error(name) {
                Some(error) => Resumption::Blocked(format!("it cannot be read: {error}")),
                None => Resumption::Pending,
            };
        };
        if state.open.is_some() {
            return Resumption::Pending;
        }
        let processes: Vec<String> = state.ours.intersection(&group.suspended).cloned().collect();
        if processes.is_empty() {
            return Resumption::Done;
        }

        let latest_health = self.signals.groups.get(name).and_then(|reads| reads.health.as_ref());
        let health = latest_health.filter(|(read_at, _)| *read_at >= self.read_horizon(name));
        if let Some((read_at, problems)) = health {
            if !problems.is_empty() {
                return self.blocked_by_health(problems);
            }
            if self.now.since(*read_at) <= HEALTH_MAX_AGE && self.may_call(state) {
                return Resumption::Ready(processes);
            }
        }

        if let Some((_, reason)) = &state.failures {
            Resumption::Blocked(format!("the last call failed: {reason}"))
        } else if health.is_some() {
            Resumption::Blocked("the health of its members is being read again".into())
        } else {
            Resumption::Pending
        }
    }

    fn blocked_by_health(&self, problems: &[HealthProblem]) -> Resumption {
        let reason = Vec::from_iter(problems.iter().map(|problem| &*problem.text)).join("; ");
        let is_left_out = |problem: &HealthProblem| problem.member.as_ref().is_some_and(|id| self.ends_without(id));
        if problems.iter().all(is_left_out) {
            Resumption::BlockedByReplicas(reason)
        } else {
            Resumption::Blocked(reason)
        }
    }

    /// Whether this is the instance of a replica that was left out, and that the final event lists as not running.
    fn ends_without(&self, instance: &InstanceId) -> bool {
        let Some(plan) = &self.state.plan else { return false };
        let replica = plan.members.iter().find(|m| m.instance == *instance && m.role == Role::ReadOnlyReplica);
        let Some(node) = replica.map(|replica| &replica.node) else { return false };

        let is_left_out = !plan.order.contains(node)
            || self.update.warnings.iter().any(|warning| warning.code == REPLICA_LEFT_OUT && warning.node == *node);
        let is_not_running = self.proposed().iter().any(|event| match event {
            Event::UpdateCompleted(end) => end.not_running.contains(node),
            Event::UpdateCancelled(end) => end.not_running.contains(node),
            Event::UpdateFailed(end) => end.not_running.contains(node),
            _ => false,
        });
        is_left_out && is_not_running
    }

    pub(in crate::update) fn leave_suspended(&self, name: &str, state: &GroupState, reason: String) -> Decision {
        Decision::record(GroupLeftSuspended {
            group: name.to_owned(),
            node: state.nodes.first().cloned().unwrap_or_default(),
            processes: state.to_resume().into_iter().cloned().collect(),
            reason,
            successor: self.update.successor,
        })
    }

    fn await_resume(&self, name: &str) -> Decision {
        self.wait(None, Code::GROUP_NOT_RESUMED, format!("resuming Auto Scaling group {name}"))
    }

    /// Waits for a group that cannot be resumed, then sends an alert, and finally leaves the group suspended.
    fn not_resumed(&self, name: &str, state: &GroupState, reason: String, completes: bool) -> Decision {
        // A superseded update waits only for a call in flight, because its successor may be the repair of the unhealthy
        // member. Its end sends the alert.
        if self.update.successor.is_some() {
            let is_in_flight =
                state.open.as_ref().is_some_and(|call| self.now.since(call.intent.seen) < TAKE_OVER_QUIET);
            return if is_in_flight { self.await_resume(name) } else { self.leave_suspended(name, state, reason) };
        }

        let waited = self.update.groups.resume_delayed_at.map_or(Duration::ZERO, |since| self.now.since(since));
        let gate = Some(GateName::GroupResume);
        let is_parked = self.is_parked(gate, Code::GROUP_NOT_RESUMED);
        // A cancelled or failed update must free its cluster, so it ends once the alert has had time to be sent.
        let gives_up = !completes && is_parked && waited > PARKS_AFTER + PERSON_AFTER;
        if gives_up || self.is_overridden(GateName::GroupResume) {
            return self.leave_suspended(name, state, reason);
        }

        let found = format!("Auto Scaling group {name} is still suspended; last recorded cause: {reason}");
        if waited < PARKS_AFTER && !is_parked {
            let minutes = PARKS_AFTER.as_secs() / 60;
            let detail = format!("{found}; the worker alerts after waiting for {minutes} minutes");
            return self.delay(None, Code::GROUP_NOT_RESUMED, detail);
        }

        let remedy = if completes {
            format!(
                "fix the cause, and the worker resumes the group; to end the update and leave the group suspended: \
                 `esdb-rollout retry {}`",
                self.observed.update
            )
        } else {
            let resume = processes_command("resume", name, state.to_resume());
            format!("the update ends without resuming the group; once every member is healthy, run: `{resume}`")
        };
        self.park(gate, Code::GROUP_NOT_RESUMED, found, remedy)
    }
}
