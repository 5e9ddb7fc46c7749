//! Runs a command of the worker's configuration for a node.

use std::time::Duration;

use tokio::sync::oneshot;
use uuid::Uuid;

use super::upkeep::Upkeep;
use crate::commands::{RunResult, Running};
use crate::domain::cluster::MemberEntry;
use crate::driver::Driver;
use crate::update::event::{PlannedMember, Reason};
use crate::update::task::Run;

/// What ends a command that takes too long needs a moment for it.
const ENDED_WITHIN: Duration = Duration::from_secs(20);

/// A restart that a command has asked for shows within this. It may have found that none was needed.
const RESTARTS_WITHIN: Duration = Duration::from_secs(60);

impl Upkeep for Run {
    fn begin(&self, driver: &Driver, member: &PlannedMember, id: Uuid, _: oneshot::Receiver<()>) -> Running {
        driver.begin_command(id, self.clone(), member)
    }

    fn lives_for(&self, driver: &Driver) -> Result<Duration, Reason> {
        Ok(driver.shared.commands.terms(&driver.cluster, self)?.limit + ENDED_WITHIN)
    }

    fn restarts_within(&self, driver: &Driver, _: &RunResult) -> Duration {
        let restarts = driver.shared.commands.terms(&driver.cluster, self).is_ok_and(|terms| terms.restarts);
        if restarts { RESTARTS_WITHIN } else { Duration::ZERO }
    }

    fn missed_effect(&self, own: &MemberEntry) -> Option<String> {
        let expected = self.expect_version.as_ref()?;
        let told = own.version.as_deref().unwrap_or("a version that it does not tell");
        let mut parts = told.split(['.', '-']);
        let is_expected = expected.split('.').all(|part| parts.next() == Some(part));
        (!is_expected).then(|| format!("it runs {told}, and {expected} was expected"))
    }
}
