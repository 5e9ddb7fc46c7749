//! What `apply` is asked to do. It is read first, because its cluster determines which credentials are needed.

use super::ApplyArgs;
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::app::request::Submission;
use crate::app::tracked::Tracked;
use crate::app::trust::Trust;
use crate::app::unfinished::read_even_without_leader;
use crate::config::Config;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::Exit;
use crate::worker::Worker;

pub(crate) enum Task {
    Request(Box<Submission>),
    Continue(Box<Tracked>),
    Recover(ClusterName),
}

impl Task {
    pub async fn read(args: &ApplyArgs, config: &Config, worker: &Worker) -> Result<Self, Failure> {
        if let Some(update) = args.update {
            return Ok(Self::Continue(Box::new(read_to_continue(worker, update).await?)));
        }
        if args.recover {
            return cluster_or_only(args.request.cluster.as_deref(), config).map(Self::Recover);
        }
        let submission = args.operation.request(&args.request, config)?;
        Ok(Self::Request(Box::new(submission)))
    }

    /// `None` for an update whose request is unreadable.
    pub fn cluster(&self) -> Option<&ClusterName> {
        match self {
            Self::Request(submission) => Some(&submission.request.cluster),
            Self::Continue(tracked) => tracked.cluster(),
            Self::Recover(cluster) => Some(cluster),
        }
    }
}

/// Reads an update, and refuses one that is known to lack a required reservation. If that cannot be read, the event
/// store may be waiting for the update's node, and a worker checks it again before any admission.
async fn read_to_continue(worker: &Worker, update: UpdateId) -> Result<Tracked, Failure> {
    let log = &*worker.log;
    let (tracked, trust) = tokio::join!(read_even_without_leader(log, &*worker.clock, update), Trust::read(log));
    let tracked = tracked?;

    match async { trust?.require(log, &tracked).await }.await {
        Ok(()) => {}
        Err(failure) if failure.exit() == Exit::Refused => return Err(failure),
        Err(failure) => tracing::debug!(%update, %failure, "cannot check whether the update is reserved"),
    }
    Ok(tracked)
}
