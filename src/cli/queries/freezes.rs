//! Reads the change freezes that `status` and `list` show.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::app::failure::Failure;
use crate::cli::output::print::{print_json, warn};
use crate::domain::ids::ClusterName;
use crate::domain::reason::FROZEN;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::tracked::concurrently;
use crate::views::trouble::UpdateStatus;
use crate::views::{Text, text};
use crate::worker::{Freeze, frozen};

/// The change freezes that are in effect, by cluster.
#[derive(Default)]
pub(crate) struct ActiveFreezes(BTreeMap<ClusterName, Freeze>);

/// The JSON form of an update's status, with the freeze of its cluster.
#[derive(Serialize)]
struct StatusJson<'a> {
    #[serde(flatten)]
    account: &'a UpdateStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen: Option<&'a Freeze>,
}

impl ActiveFreezes {
    /// Reads the freezes of `clusters`. A read error is only a warning, because no caller depends on the result.
    pub async fn read(clusters: impl IntoIterator<Item = &ClusterName>, log: &dyn EventLog, clock: &dyn Clock) -> Self {
        let read = |cluster| async move { (cluster, frozen(log, cluster, clock.wall()).await) };
        let reads = clusters.into_iter().map(read).collect();

        let mut freezes = BTreeMap::new();
        for (cluster, freeze) in concurrently(reads).await {
            match freeze {
                Ok(Some(freeze)) => {
                    freezes.insert(cluster.clone(), freeze);
                }
                Ok(None) => {}
                Err(error) => warn_unreadable(cluster, &error),
            }
        }
        Self(freezes)
    }

    /// Formats one line per frozen cluster.
    pub fn lines(&self, clock: &dyn Clock) -> impl Iterator<Item = Text> {
        let told = |(cluster, freeze): (_, &Freeze)| freeze.told(cluster, clock.wall());
        self.0.iter().map(told).map(|told| text!("FROZEN: {}", told))
    }

    /// Adds the freeze of its cluster to a status: as the reason for its wait if it is that, and otherwise as a note.
    pub fn add_to(&self, account: &mut UpdateStatus, clock: &dyn Clock) {
        let progress = &mut account.progress;
        match &mut progress.waiting {
            Some(why) if why.code == FROZEN => {
                // The worker's sentence is in UTC, and names the end that the freeze had then.
                if progress.worker.is_some()
                    && let Some((cluster, freeze)) = self.0.first_key_value()
                {
                    why.detail = freeze.told(cluster, clock.wall());
                }
            }
            Some(_) | None => account.add_notes(self.lines(clock)),
        }
    }

    /// Prints an update's status as one line of JSON, with a `frozen` field if its cluster is frozen.
    pub fn print_status(&self, account: &UpdateStatus) -> Result<(), Failure> {
        let frozen = account.progress.cluster.as_ref().and_then(|cluster| self.0.get(cluster));
        print_json(&StatusJson { account, frozen })
    }
}

pub(crate) fn warn_unreadable(cluster: &ClusterName, error: &ReadError) {
    warn(&format!("cannot check whether {cluster} is frozen: {error}"));
}
