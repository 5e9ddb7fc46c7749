//! Warns if this machine's clock is wrong, because `--until 2h` counts from it and the workers go by their own.

use std::time::Duration;

use jiff::Timestamp;

use super::{FreezeArgs, freeze};
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::cli::client::Client;
use crate::cli::output::print::warn;
use crate::cli::wire::{aws_settings, fleet};
use crate::config::Config;
use crate::domain::environment::{ClockOffset, SET_THE_CLOCK};
use crate::domain::ids::ClusterName;
use crate::ec2::may_prompt;
use crate::esdb::EventStoreLog;
use crate::exit::Exit;
use crate::ports::Fleet;

/// A freeze needs no access to AWS, so it does not wait long for it.
const AWS_TIMEOUT: Duration = Duration::from_secs(3);

/// Sets the freeze first, because it may be urgent. A wrong clock also explains an end that seems to be in the past.
pub(crate) async fn freeze_and_compare(
    args: FreezeArgs,
    log: &EventStoreLog,
    client @ Client { config, clock, .. }: Client<'_>,
) -> Result<Exit, Failure> {
    let cluster = cluster_or_only(args.cluster.as_deref(), config)?;
    let result = freeze(args, client).await;

    let (aws, node) = tokio::join!(tokio::time::timeout(AWS_TIMEOUT, aws_time(&cluster, config)), log.node_time());
    match ClockOffset::of(clock.wall(), aws.ok().flatten(), node) {
        Some(offset) if offset.is_excessive() => warn(&format!(
            "this machine's clock is {offset}, so the freeze may not end when you intend, or may be over \
             already; {SET_THE_CLOCK}, and run `freeze` again"
        )),
        None if result.is_ok() => warn("cannot verify this machine's clock; check the end of the freeze"),
        Some(_) | None => {}
    }
    result
}

async fn aws_time(name: &ClusterName, config: &Config) -> Option<Timestamp> {
    let cluster = config.clusters.get(name)?;
    if may_prompt(&aws_settings(cluster)).await {
        return None;
    }

    let fleet = match fleet(cluster).await {
        Ok(fleet) => fleet,
        Err(error) => {
            tracing::debug!(%error, "no EC2 client");
            return None;
        }
    };
    // A denial has a `Date` header too.
    if let Err(error) = fleet.check_credentials().await {
        tracing::debug!(%error, "cannot describe the instances");
    }
    fleet.aws_time()
}
