//! Checks a request that a worker plans only later, when the superseded update is cancelled or the start time has come.

use std::sync::Arc;

use crate::app::request::Submission;
use crate::app::validation::KnownCommands;
use crate::domain::reason;
use crate::event::{Reason, UpdateRequested};
use crate::plan::{Theme, find};
use crate::ports::{Clock, EventLog};
use crate::worker::{self, ClusterHandle};

/// Whether a worker would reject the request too late for its author to correct it.
pub(crate) fn is_planned_later(request: &UpdateRequested, clock: &dyn Clock) -> bool {
    request.supersedes.is_some() || request.starts_after(clock.wall()) || request.spec.start_within_seconds.is_some()
}

/// [`worker::lasting_findings`], for a submission.
pub(crate) async fn lasting_findings(
    submission: &Submission,
    commands: &KnownCommands,
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: &Arc<dyn Clock>,
) -> Result<worker::LastingFindings, String> {
    let request = &submission.request;
    let spec = commands.resolve(&request.spec, &request.cluster);
    worker::lasting_findings(cluster, log, clock, &spec, request, &submission.valid_waivers()).await
}

/// Whether a check that refuses a request now may pass by the time that a worker plans it.
pub(super) fn may_clear(refusal: &Reason) -> bool {
    let Some(check) = find(&refusal.code) else { return false };
    let is_of_the_request = check.theme == Theme::Request || check.code == reason::AUTO_SCALING_GROUP;
    !is_of_the_request && !check.lasting && !is_about_access(refusal)
}

/// Whether a refusal is due to this machine's AWS credentials or permissions.
pub(crate) fn is_about_aws_access(refusal: &Reason) -> bool {
    refusal.code == reason::AUTO_SCALING_UNREADABLE
        || find(&refusal.code).is_some_and(|check| check.theme == Theme::Account)
}

/// Whether a refusal can mean that this machine is unable to run an update, which no wait changes.
fn is_about_access(refusal: &Reason) -> bool {
    // The check of the volumes also fails if their read is denied.
    let others = [reason::OWN_MACHINE, reason::NODE_USER_DENIED, reason::NODE_NOT_TRUSTED, reason::AUTO_SCALING_VOLUME];
    is_about_aws_access(refusal) || others.contains(&refusal.code.as_str())
}
