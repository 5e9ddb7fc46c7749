//! Checks that a node which had a license still has one after its update.
//!
//! The result is a field of `CaughtUp`, and a lost license is a `ForeignChangeSeen`, which pauses the update. No event
//! type is added, so an older worker can still read a resize.

use std::time::Duration;

use super::DecisionContext;
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::event::{CaughtUp, CheckedLicense, Event, ForeignChangeSeen, LicenseStatus, UpdatePlanned};
use crate::update::{Decision, Query};

/// How long a node may take to report a valid license. A starting server reports none until the vendor's license
/// server has responded, or until that request has timed out after 100 s.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The interval between queries. An older result is not used.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl DecisionContext<'_> {
    /// The members whose license is checked after their update. In a licensed cluster, this includes a member whose
    /// license could not be read.
    pub(super) fn licensed_members(&self, plan: &UpdatePlanned) -> Vec<NodeName> {
        let result = |node: &NodeName| Some(&self.observed.watch.node(node)?.license()?.is_valid);
        let nodes = || plan.members.iter().map(|member| &member.node);

        let is_cluster_licensed = nodes().any(|node| result(node) == Some(&Ok(true)));
        if !is_cluster_licensed {
            return Vec::new();
        }
        nodes().filter(|node| result(node) != Some(&Ok(false))).cloned().collect()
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

        let license = match poll.is_valid {
            Ok(true) => LicenseStatus::Valid,
            _ if poll.at.since(poll.first_at) < VALIDATION_TIMEOUT => {
                let detail =
                    format!("{node} has caught up; waiting up to two minutes for it to report a valid license");
                return Err(Box::new(self.delay(Some(node), Code::LICENSE_AWAITED, detail)));
            }
            Ok(false) => LicenseStatus::Invalid,
            Err(_) => LicenseStatus::Unknown,
        };
        let checked = CheckedLicense { license, license_error: poll.is_valid.clone().err() };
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
