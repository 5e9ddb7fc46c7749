//! Has EC2 reboot a node's instance.

use std::time::Duration;

use tokio::sync::oneshot;
use uuid::Uuid;

use super::upkeep::Upkeep;
use crate::commands::{RunResult, Running};
use crate::domain::ids::NodeName;
use crate::driver::Driver;
use crate::perform::perform;
use crate::update::action::{Again, Call, CallOutcome};
use crate::update::event::PlannedMember;
use crate::update::state::NOT_BEGUN;

/// EC2 forces a reboot where the system has not shut down after some minutes.
const REBOOTS_WITHIN: Duration = Duration::from_secs(600);

pub(super) struct Reboot;

impl Upkeep for Reboot {
    fn begin(&self, driver: &Driver, member: &PlannedMember, _: Uuid, _: oneshot::Receiver<()>) -> Running {
        let (admin, fleet) = (driver.handle.admin.clone(), driver.handle.fleet.clone());
        let call = Call::RebootInstance { instance: member.instance.clone() };
        Running::begin(async move {
            match perform(&call, &*admin, &*fleet).await {
                CallOutcome::Refused { code, message, again: Again::Never } => {
                    RunResult::new(Some(code), vec![message])
                }
                CallOutcome::Refused { code, .. } => RunResult::new(Some(NOT_BEGUN.into()), vec![code]),
                // Whether it was made, the node will tell.
                CallOutcome::Accepted { .. } | CallOutcome::Unknown { .. } => RunResult::default(),
            }
        })
    }

    fn restarts_within(&self, _: &Driver, done: &RunResult) -> Duration {
        if done.failed.is_none() { REBOOTS_WITHIN } else { Duration::ZERO }
    }

    fn missed_restart(&self, node: &NodeName) -> Option<String> {
        Some(format!("EC2 took the call, and {node} did not restart"))
    }
}
