//! What `apply` is asked to do. It is read first, because its cluster determines which credentials are needed.

use super::ApplyArgs;
use crate::aggregate::Spec;
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::app::request::Submission;
use crate::app::tracked::Tracked;
use crate::app::unfinished::read_even_without_leader;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::worker::Worker;

pub(crate) enum Task {
    Request(Box<Submission>, Spec),
    Continue(Box<Tracked>),
    Recover(ClusterName),
}

impl Task {
    pub async fn read(args: &ApplyArgs, config: &Config, worker: &Worker) -> Result<Self, Failure> {
        if let Some(update) = args.update {
            let tracked = read_even_without_leader(&*worker.log, &*worker.clock, update).await?;
            return Ok(Self::Continue(Box::new(tracked)));
        }
        if args.recover {
            return cluster_or_only(args.start.request.cluster.as_deref(), config).map(Self::Recover);
        }
        let (submission, spec) = args.operation.request(&args.start.request, config)?;
        Ok(Self::Request(Box::new(submission), spec))
    }

    /// `None` for an update whose request is unreadable.
    pub fn cluster(&self) -> Option<&ClusterName> {
        match self {
            Self::Request(submission, _) => Some(&submission.request.cluster),
            Self::Continue(tracked) => tracked.cluster(),
            Self::Recover(cluster) => Some(cluster),
        }
    }
}
