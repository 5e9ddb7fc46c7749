//! The commands that a status suggests, and the words that go with them.

use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::foreground::is_paused_by_an_operator;
use crate::lifecycle::state::{AwaitedApproval, State};
use crate::text::suggestion::Suggestion;

pub(crate) const CHECK_THE_DATA: &str = "first check that the node's volume is mounted, and that its database directory is older than the update \
     (sudo stat -c %w DIRECTORY); to approve";

pub(crate) fn approve_command(update: UpdateId, state: &State, awaited: &AwaitedApproval) -> Suggestion {
    Suggestion::Approve { update, answers: awaited.revision, is_requested: state.requested_approval().is_some() }
}

/// The command that ends a pause. `apply` lifts its own.
pub(crate) fn resume_command(update: UpdateId, state: &State) -> Suggestion {
    let is_by_apply = state.expected_pause().is_some() && !is_paused_by_an_operator(state);
    if is_by_apply { Suggestion::Continue(update) } else { Suggestion::Resume(update) }
}

pub(crate) fn start_command(poll: Option<&ClusterPoll>, state: &State, instances: &[&str]) -> Suggestion {
    let region = region_option(poll, state);
    Suggestion::Shell(format!("aws ec2 start-instances{region} --instance-ids {}", instances.join(" ")))
}

pub(crate) fn type_change_command(
    poll: Option<&ClusterPoll>,
    state: &State,
    instance: &str,
    instance_type: &InstanceType,
) -> Suggestion {
    let region = region_option(poll, state);
    Suggestion::Shell(format!(
        "aws ec2 modify-instance-attribute{region} --instance-id {instance} --instance-type Value={instance_type}"
    ))
}

fn region_option(poll: Option<&ClusterPoll>, state: &State) -> String {
    match poll.and_then(|poll| poll.region.as_ref()) {
        Some(region) => format!(" --region {region}"),
        None => state.region_option(),
    }
}
