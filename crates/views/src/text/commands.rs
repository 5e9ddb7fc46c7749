//! The commands that a status suggests, and the words that go with them.

use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::foreground::is_paused_by_an_operator;
use crate::lifecycle::state::{AwaitedApproval, State};

pub(crate) const CHECK_THE_DATA: &str = "first check that the node's volume is mounted, and that its database directory is older than the update \
     (sudo stat -c %w DIRECTORY); to approve";

pub fn apply_command(update: impl std::fmt::Display) -> String {
    format!("esdb-rollout apply --update {update}")
}

pub(crate) fn approve_command(update: UpdateId, awaited: &AwaitedApproval) -> String {
    format!("esdb-rollout approve {update} --answers {}", awaited.revision)
}

/// The command that ends a pause. `apply` lifts its own.
pub(crate) fn resume_command(update: UpdateId, state: &State) -> String {
    let is_by_apply = state.expected_pause().is_some() && !is_paused_by_an_operator(state);
    if is_by_apply { apply_command(update) } else { format!("esdb-rollout resume {update}") }
}

pub(crate) fn start_command(poll: Option<&ClusterPoll>, state: &State, instances: &[&str]) -> String {
    format!("aws ec2 start-instances{} --instance-ids {}", region_option(poll, state), instances.join(" "))
}

pub(crate) fn type_change_command(
    poll: Option<&ClusterPoll>,
    state: &State,
    instance: &str,
    instance_type: &InstanceType,
) -> String {
    let region = region_option(poll, state);
    format!("aws ec2 modify-instance-attribute{region} --instance-id {instance} --instance-type Value={instance_type}")
}

fn region_option(poll: Option<&ClusterPoll>, state: &State) -> String {
    match poll.and_then(|poll| poll.region.as_ref()) {
        Some(region) => format!(" --region {region}"),
        None => state.region_option(),
    }
}
