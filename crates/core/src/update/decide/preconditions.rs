//! The gates that must hold from a node's selection until its stop, and before a canary's election: the worker's clock,
//! its AWS credentials, and the other voters' `ClusterSize`. None of them blocks a node's return to service.
//!
//! The credentials must outlast the node's update, which without past updates is assumed to take 12 minutes. If their
//! source keeps returning the same ones, the update parks a minute after their expiry.

use std::time::Duration;

use super::DecisionContext;
use crate::domain::environment::{CredentialsState, Environment, SET_THE_CLOCK};
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::event::{GateName, Role};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::state::Step;
use crate::plan::{expected_node_seconds, is_scheduled};
use crate::update::cluster_sizes::ReportedSize;
use crate::update::{Decision, Query};

/// An unmet precondition blocks at once, and parks after this time. That allows for another renewal of the credentials,
/// for another `Date` header after a machine suspend, and for a handover.
pub(super) const PARKS_AFTER: Duration = Duration::from_secs(20);

/// How long after their expiry a source has to replace cached credentials.
const REPLACED_WITHIN: Duration = Duration::from_mins(1);

/// A voter's `ClusterSize` is read again after this time.
const SIZE_MAX_AGE: Duration = Duration::from_secs(10);

/// A voter's `ClusterSize` counts as unreadable once its queries have failed for this long. A node that has just started
/// may be unable to authenticate the user.
const SIZE_UNREADABLE_AFTER: Duration = Duration::from_secs(30);

impl DecisionContext<'_> {
    pub(super) fn environment(&self) -> Option<&Environment> {
        self.signals.setup.spec.environment()
    }

    /// Records a delay, and parks if it lasts.
    pub(super) fn unmet(&self, gate: Option<GateName>, code: Code, found: String, remedy: String) -> Decision {
        let is_new_holder = self.state.holder.as_ref().is_some_and(|holder| self.now.since(holder.seen) <= PARKS_AFTER);
        let has_lasted = self.delayed_for(code, PARKS_AFTER) && !is_new_holder;
        if self.is_parked(gate, code) || has_lasted {
            return self.park(gate, code, found, remedy);
        }
        self.delay(None, code, found)
    }

    /// Whether the node's instance is stopped already, so that its update only starts it.
    pub(in crate::update) fn is_only_started(&self, node: &NodeName) -> bool {
        let seen = self.state.member(node).and_then(|member| self.observed.instances.get(&member.instance));
        seen.is_some_and(|seen| seen.instance.state == InstanceState::Stopped) && self.own_entry(node).is_none()
    }

    pub(super) fn clock(&self) -> Option<Decision> {
        let offset = self.environment()?.clock?;
        if !offset.is_excessive() {
            return None;
        }

        let is_waived =
            self.state.waivers.iter().any(|waiver| waiver.covers(reason::CLOCK_DIFFERS, None, self.true_time()));
        let has_requested_times = self.state.request.as_ref().is_some_and(is_scheduled);
        if is_waived || self.update.is_rollback() || !has_requested_times {
            return None;
        }

        let found = format!("the worker's clock is {offset}, so it cannot keep to the requested times");
        let remedy = format!(
            "{SET_THE_CLOCK}, and the update continues automatically; or cancel it: `esdb-rollout cancel {}`, and \
             start a new one with --waive {} --why REASON",
            self.observed.update,
            reason::CLOCK_DIFFERS
        );
        Some(self.unmet(Some(GateName::Clock), Code::CLOCK_DIFFERS, found, remedy))
    }

    /// The wall clock, corrected by its offset if that is known.
    fn true_time(&self) -> jiff::Timestamp {
        let wall = self.observed.wall;
        match self.environment().and_then(|environment| environment.clock) {
            Some(offset) => wall.checked_sub(offset.ahead).unwrap_or(wall),
            None => wall,
        }
    }

    pub(super) fn credentials(&self, node: &NodeName) -> Option<Decision> {
        let is_exempt = self.update.spec.operation.leaves_the_node_serving() || self.is_only_started(node);
        if is_exempt || self.is_overridden(GateName::Credentials) {
            return None;
        }

        let credentials = &self.environment()?.credentials;
        let (found, remedy) = match credentials {
            CredentialsState::NoKnownEnd => return None,
            CredentialsState::RenewalFails { cause, remedy } => {
                (format!("the AWS credentials cannot be renewed, and may expire while {node} is down: {cause}"), remedy)
            }
            CredentialsState::Expiring { at, remedy } | CredentialsState::Cached { at, remedy } => {
                let needed = self.expected_time(node);
                let time_left = Duration::try_from(at.duration_since(self.true_time()));
                if time_left.is_ok_and(|left| left >= needed) {
                    return None;
                }
                let at = at.strftime("%Y-%m-%d %H:%M:%S");
                let needed = lasting(needed);
                (format!("the AWS credentials expire at {at} UTC, and {node} may need {needed}"), remedy)
            }
        };

        if let CredentialsState::Cached { at, .. } = credentials
            && !self.is_replacement_overdue(*at)
        {
            let detail = format!("{found}; waiting for their source to replace them");
            return Some(self.delay(None, Code::CREDENTIALS_EXPIRING, detail));
        }
        let remedy = format!(
            "{remedy}; the update then continues automatically; to update {node} anyway: `esdb-rollout retry {}`",
            self.observed.update
        );
        Some(self.unmet(Some(GateName::Credentials), Code::CREDENTIALS_EXPIRING, found, remedy))
    }

    fn is_replacement_overdue(&self, expiry: jiff::Timestamp) -> bool {
        Duration::try_from(self.true_time().duration_since(expiry)).is_ok_and(|since| since >= REPLACED_WITHIN)
    }

    /// The park for credentials that were not replaced, while no node is out. Without EC2's responses the lifecycle
    /// proposes no step, so the gate is not asked.
    pub(super) fn expired_credentials(&self) -> Option<Decision> {
        let ec2_failure = self.observed.fleet_trouble?;
        let is_delayed_by_ec2 = self
            .proposal
            .waiting()
            .is_some_and(|waiting| waiting.delay && waiting.code == reason::DESCRIBING_INSTANCES);
        let has_stop_begun = self.state.current.as_ref().is_some_and(|current| current.step >= Step::Stopping);
        if !is_delayed_by_ec2 || has_stop_begun {
            return None;
        }

        let environment = self.environment()?;
        let failing_for = self.now.since(ec2_failure.since);
        let (found, remedy) = match &environment.credentials {
            CredentialsState::Cached { at, remedy } if self.is_replacement_overdue(*at) => {
                (format!("the AWS credentials expired at {} UTC", at.strftime("%Y-%m-%d %H:%M:%S")), remedy)
            }
            CredentialsState::RenewalFails { cause, remedy } if failing_for >= REPLACED_WITHIN => {
                (format!("the AWS credentials cannot be renewed: {cause}"), remedy)
            }
            _ => return self.rejected_credentials(),
        };
        let remedy = format!("{remedy}; the update then continues automatically");
        Some(self.park(None, Code::CREDENTIALS_EXPIRING, found, remedy))
    }

    /// The park for credentials that EC2 keeps rejecting, although nothing announced their end.
    fn rejected_credentials(&self) -> Option<Decision> {
        let rejected_since = self.inputs.credentials_rejected_since?;
        let rejected_for = self.now.since(rejected_since);
        if rejected_for < PERSON_AFTER {
            return None;
        }

        let why = &self.observed.fleet_trouble?.why;
        let found = format!("EC2 has rejected the worker's AWS credentials for {}: {why}", lasting(rejected_for));
        let remedy = "renew the credentials in the worker's profile or role, and the update continues automatically; \
            if they are set in the worker's environment, change them there and restart the worker";
        Some(self.park(None, Code::CREDENTIALS_REFUSED, found, remedy.into()))
    }

    fn expected_time(&self, node: &NodeName) -> Duration {
        let estimate = self.update.estimates.iter().find(|estimate| estimate.node == *node);
        let seconds = estimate.map(|estimate| estimate.seconds).or(self.update.seconds_per_node);
        crate::update::fold::duration(expected_node_seconds(seconds))
    }

    /// Each process takes its quorum from its own `ClusterSize`, so the other voters may have none without `node`.
    pub(super) fn cluster_size(&self, node: &NodeName) -> Option<Decision> {
        let member = self.state.member(node)?;
        if member.role == Role::ReadOnlyReplica || self.is_only_started(node) {
            return None;
        }
        let planned = self.state.plan.as_ref()?.voters.0;

        let mut due = Vec::new();
        let mut unread = Vec::new();
        let mut differing = Vec::new();
        for (voter, entry) in self.responding_voters().filter(|(voter, _)| voter.node != *node) {
            let reading = self.signals.cluster_sizes.of(&voter.node, entry.process);
            let Some(reading) = reading.filter(|reading| self.now.since(reading.at) < SIZE_MAX_AGE) else {
                due.push((voter.node.clone(), voter.address.clone(), entry.process));
                continue;
            };
            match reading.size() {
                ReportedSize::Unread if reading.at.since(reading.first_at) < SIZE_UNREADABLE_AFTER => {
                    unread.push(voter.node.as_str());
                }
                ReportedSize::Known(size) if size != planned => differing.push((voter.node.as_str(), size)),
                ReportedSize::Unread | ReportedSize::NotReported | ReportedSize::Known(_) => {}
            }
        }

        if !due.is_empty() {
            return Some(Decision::Observe(Query::ClusterSizes(due)));
        }
        if !differing.is_empty() {
            return Some(self.cluster_size_differs(node, planned, &differing));
        }
        if !unread.is_empty() {
            let detail = format!("reading the ClusterSize of {}", unread.join(", "));
            return Some(self.wait(Some(node), Code::SURVEYING, detail));
        }
        None
    }

    /// The delay or park for the `differing` voters, each with its `ClusterSize`.
    fn cluster_size_differs(&self, node: &NodeName, planned: u32, differing: &[(&str, u32)]) -> Decision {
        let voters: Vec<_> = differing.iter().map(|(voter, _)| *voter).collect();
        let sizes: Vec<_> =
            differing.iter().map(|(voter, size)| format!("{voter} runs with ClusterSize {size}")).collect();

        let found = format!("{} instead of {planned}, so writes may stop without {node}", sizes.join(" and "));
        let remedy = format!(
            "set ClusterSize to {planned} in the configuration file of every node, and restart {} by hand; the update \
             then continues automatically; or cancel it: `esdb-rollout cancel {}`",
            voters.join(", then "),
            self.observed.update
        );
        self.unmet(Some(GateName::ClusterSize), Code::CLUSTER_SIZE_DIFFERS, found, remedy)
    }
}
