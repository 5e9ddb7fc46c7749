//! Checks that a node which had a license still has one after its update.
//!
//! A temporary license counts, except on a node that had a validated one and now has another size. The vendor has not
//! seen that machine, and may later reject it together with all the others.
//!
//! The result is a field of `CaughtUp`, and a lost license is a `ForeignChangeSeen`, which pauses the update. No event
//! type is added, so an older worker can still read a resize.

use std::time::Duration;

use super::DecisionContext;
use crate::domain::ids::NodeName;
use crate::domain::license::License;
use crate::domain::reason::{self, Code};
use crate::event::{
    CaughtUp, CheckedLicense, Event, ForeignChangeSeen, LicenseStatus, PlannedMember, UpdatePlanned, ValidatedMachine,
};
use crate::plan::types_of_the_same_size;
use crate::update::{Decision, Query};

/// How long a node may take to report a valid license. A starting server reports none until the vendor's license
/// server has responded, or until that request has timed out after 100 s.
const VALIDATION_TIMEOUT: Duration = Duration::from_mins(2);

/// The interval between queries. An older result is not used.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

const ONLY_TEMPORARY: &str =
    "its new size has only a temporary one, because it cannot reach the vendor's license server";

impl DecisionContext<'_> {
    /// The members whose license is checked after their update.
    pub(super) fn licensed_members(&self, plan: &UpdatePlanned) -> Vec<NodeName> {
        self.members_with(plan, License::is_present).into_iter().map(|member| member.node.clone()).collect()
    }

    /// The members whose license the vendor must validate again if they get another size.
    pub(super) fn validated_machines(&self, plan: &UpdatePlanned) -> Vec<ValidatedMachine> {
        let spec = &self.update.spec;
        let Some(survey) = self.observed.survey else { return Vec::new() };
        if !spec.operation.stops_the_instance() || spec.rollback_of.is_some() {
            return Vec::new();
        }

        let machine = |member: &PlannedMember| ValidatedMachine {
            node: member.node.clone(),
            types: types_of_the_same_size(survey, &member.old_type),
        };
        self.members_with(plan, |license| license == License::Validated).into_iter().map(machine).collect()
    }

    /// The members that have such a license. If there are any, that includes those whose license could not be read.
    fn members_with<'p>(&self, plan: &'p UpdatePlanned, is_wanted: fn(License) -> bool) -> Vec<&'p PlannedMember> {
        let license = |member: &PlannedMember| {
            let poll = self.observed.watch.node(&member.node)?.license()?;
            poll.result.clone().ok()
        };
        if !plan.members.iter().filter_map(license).any(is_wanted) {
            return Vec::new();
        }
        plan.members.iter().filter(|member| license(member).is_none_or(is_wanted)).collect()
    }

    /// Whether the current node had a validated license, and now counts as a new machine.
    fn needs_validation(&self) -> bool {
        let Some(current) = &self.state.current else { return false };
        let machines = &self.update.license.validated_machines;
        let Some(machine) = machines.iter().find(|machine| machine.node == current.node) else { return false };

        let described = self.observed.instances.get(&current.instance).map(|seen| &seen.instance.instance_type);
        let present_type = current.started_type.as_ref().or(described);
        present_type.is_none_or(|present_type| !machine.types.contains(present_type))
    }

    /// Adds the node's license to `CaughtUp`. `Err`: the query or the wait that must come first.
    pub(super) fn with_license(&self, caught_up: CaughtUp) -> Result<Event, Box<Decision>> {
        let node = &caught_up.node;
        let member = match self.state.member(node) {
            Some(member) if self.update.license.licensed.contains(node) => member,
            _ => return Ok(caught_up.into()),
        };

        let poll = self.observed.watch.node(node).and_then(|track| track.license()).filter(|poll| {
            poll.process == Some(caught_up.instance_id_of_process) && self.now.since(poll.at) < POLL_INTERVAL
        });
        let Some(poll) = poll else {
            let query = Query::License { node: node.clone(), address: member.address.clone() };
            return Err(Box::new(Decision::Observe(query)));
        };

        let has_time = poll.at.since(poll.first_at) < VALIDATION_TIMEOUT;
        let (license, license_error) = match &poll.result {
            Ok(License::Validated) => (LicenseStatus::Valid, None),
            Ok(License::Temporary) if !self.needs_validation() => (LicenseStatus::Valid, None),
            // No further node gets the new size after a cancellation or a rollback, so neither waits for the vendor.
            Ok(License::Temporary) if !has_time || self.is_cancelled_or_rolling_back() => {
                (LicenseStatus::Invalid, Some(ONLY_TEMPORARY.to_owned()))
            }
            Ok(License::Absent) if !has_time => (LicenseStatus::Invalid, None),
            Err(error) if !has_time => (LicenseStatus::Unknown, Some(error.clone())),
            Ok(License::Temporary | License::Absent) | Err(_) => {
                let detail =
                    format!("{node} has caught up; waiting up to two minutes for it to report a valid license");
                return Err(Box::new(self.delay(Some(node), Code::LICENSE_AWAITED, detail)));
            }
        };
        let checked = CheckedLicense { license, license_error };
        Ok(CaughtUp { checked_license: Some(checked), ..caught_up }.into())
    }

    /// The event to record after `entry`, if `entry` finishes a node that has no valid license. That event pauses the
    /// update, because the next node would probably lose its license too.
    pub(super) fn license_lost(&self, entry: &Event) -> Option<Event> {
        let Event::NodeUpdated(updated) = entry else { return None };
        let checked = self.update.license.current.as_ref()?;
        let problem = checked.problem()?;

        // A rollback is not paused.
        if self.state.goes_back() {
            return None;
        }

        let lost = ForeignChangeSeen {
            node: updated.node.clone(),
            attempt: updated.attempt,
            what: reason::SERVER_LICENSE.into(),
            found: problem,
            expected: "a valid license".into(),
            observed: vec![],
            refusal: None,
        };
        Some(lost.into())
    }
}
