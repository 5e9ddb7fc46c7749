//! Restarts a node that does not rejoin, to give it its original type once the change is no longer wanted.
//!
//! A restart can leave the type unchanged: EC2 may refuse the change, and a recovery start makes none. The node is
//! then restarted again, up to [`ROLLBACK_RESTARTS_MAX`] times in all. After that it is left running, and the update
//! parks. Any later stop, even an external one, tries the change again.

use super::fencing_tag::TagStatus;
use super::{NodeContext, Proposal};
use crate::domain::catch_up::level;
use crate::domain::ids::InstanceType;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::lifecycle::limits::{ROLLBACK_RESTARTS_MAX, START_RETRY_MAX};
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety;
use crate::lifecycle::state::Step;
use crate::plan::allows_a_stop;

impl NodeContext<'_> {
    /// Whether a node that does not rejoin should be stopped again and started with its original type.
    pub(super) fn needs_rollback_restart(&self, seen: &InstanceSeen) -> bool {
        if !self.is_abandoned() || self.state.broken.is_some() || seen.instance.state != InstanceState::Running {
            return false;
        }
        if self.added.restarts.count >= ROLLBACK_RESTARTS_MAX {
            return false;
        }

        // A type that was set externally is kept, and a node that has its original type is restarted only once.
        let running_type = &seen.instance.instance_type;
        let was_tried = *running_type == self.current.old_type && self.current.rebooted;
        if self.is_external_type(running_type) || was_tried {
            return false;
        }

        let is_backing_off = self.current.stop_refused.is_some() && self.time_in_step() < START_RETRY_MAX;
        !is_backing_off && allows_a_stop(self.cluster.plan, &self.current.node)
    }

    /// Requests the stop after which the instance is started with its original type.
    pub(super) fn stop_for_rollback(&self, seen: &InstanceSeen) -> Proposal {
        if let Some(next) = self.takeover_quiet_period() {
            return next;
        }
        if let Some(next) = self.blocked_by_own_instance(&self.current.node) {
            return next;
        }

        let samples = self.observed.watch.samples();
        let has_caught_up =
            self.track().is_some_and(|track| level(track, samples, self.cluster.max_delay, self.now).is_ok());
        if self.current.step == Step::Stopping && has_caught_up {
            return self.not_stopped(reason::TURNED_BACK, "");
        }
        if let Some(first) = safety::stop_blockers(&self.cluster, &self.current.node).first() {
            return self.blocked(first, "waiting to roll back the node");
        }

        match self.tag_status(seen) {
            TagStatus::InPlace => self.request_stop(seen),
            TagStatus::Missing => {
                let id = &seen.instance.id;
                let found = format!(
                    "{} no longer has this update's tag, and cannot be stopped without it",
                    self.node_and_instance()
                );
                let remedy = format!(
                    "find out who removed the tag, then stop the instance, and the update starts it with its original \
                     type: `aws ec2 stop-instances --instance-ids {id}`"
                );
                self.parked(Code::FENCE_MISSING, found, &remedy)
            }
            TagStatus::Unconfirmed => self.await_tag_confirmation(),
        }
    }

    /// Whether this update has given the instance that type, in place of its original one.
    fn is_changed_type(&self, instance_type: &InstanceType) -> bool {
        *instance_type != self.current.old_type && !self.is_external_type(instance_type)
    }

    /// Whether every permitted restart has left the instance with its changed type.
    fn has_restoration_failed(&self, seen: &InstanceSeen) -> bool {
        self.added.restarts.count >= ROLLBACK_RESTARTS_MAX && self.is_changed_type(&seen.instance.instance_type)
    }

    /// That the original type could not be restored, to append to a message. Empty unless the update has given up.
    pub(super) fn failed_restoration(&self, seen: &InstanceSeen) -> String {
        if !self.has_restoration_failed(seen) {
            return String::new();
        }

        let running_type = &seen.instance.instance_type;
        let old = &self.current.old_type;
        let attempts = self.added.restarts.count;
        let failure = self.failures_since_stop().iter().rfind(|failed| failed.instance_type == *old);
        let cause = failure.map(|failed| format!(" ({})", failed.code)).unwrap_or_default();
        format!("; it still has the type {running_type} after {attempts} attempts to restore {old}{cause}")
    }

    /// How an operator can restore the original type, if this update has changed it.
    pub(super) fn rollback_hint(&self, seen: &InstanceSeen) -> Option<String> {
        let old = &self.current.old_type;
        // `retry` is no way out, because a cancelled update refuses it.
        if self.has_restoration_failed(seen) {
            let id = &seen.instance.id;
            return Some(format!(
                "fix what prevents the type change, then stop the instance while all other voters are up, and the \
                 update starts it as {old}: `aws ec2 stop-instances --instance-ids {id}`"
            ));
        }

        if self.current.rolling_back || self.is_abandoned() || !self.is_changed_type(&seen.instance.instance_type) {
            return None;
        }
        let id = self.observed.update;
        Some(format!("roll back the whole update, starting with this node (to {old}): `esdb-rollout rollback {id}`"))
    }
}
