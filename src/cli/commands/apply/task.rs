//! What `apply` is asked to do. It is read first, because its cluster determines which credentials are needed.

use super::ApplyArgs;
use crate::app::deleted_id::refuse_if_deleted;
use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::app::request::Submission;
use crate::app::request_differences::differences;
use crate::app::submit::list_if_repeated;
use crate::app::trust::require_operators;
use crate::app::unfinished::{is_same_request, read_if_any_even_without_leader};
use crate::cli::args::update::UpdateArgs;
use crate::cli::client::Client;
use crate::cli::named::{Selection, superseded};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::exit::Exit;
use crate::store::locks::restriction_if_readable;
use crate::store::tracked::Tracked;
use crate::views::{Suggestion, text};

pub(crate) enum Task {
    Request(Box<Submission>),
    Continue(Box<Tracked>),
    Recover(ClusterName),
}

impl Task {
    pub async fn read(args: &ApplyArgs, client: Client<'_>) -> Result<Self, Failure> {
        let config = client.config;
        if args.update.is_some() {
            let named = UpdateArgs { id: args.update.clone(), cluster: args.request.cluster.clone() };
            let update = Selection::new(named, client).await?.update().await?;
            return Ok(Self::Continue(Box::new(read_to_continue(client, update, None).await?.existing()?)));
        }
        if args.recover {
            return cluster_or_only(args.request.cluster.as_deref(), config).map(Self::Recover);
        }

        let superseded = superseded(&args.request, client).await?;
        let submission = args.operation.request(&args.request, superseded, config)?;
        match requested_earlier(client, args.id, &submission).await? {
            Some(tracked) => Ok(Self::Continue(Box::new(tracked))),
            None => Ok(Self::Request(Box::new(submission))),
        }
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

/// Reads the update of `--id`, if it exists.
///
/// # Errors
/// Refuses an update that has another request, or whose history was deleted.
pub(super) async fn requested_earlier(
    client: Client<'_>,
    id: Option<UpdateId>,
    submission: &Submission,
) -> Result<Option<Tracked>, Failure> {
    let Some(id) = id else { return Ok(None) };
    let request = &submission.request;
    let tracked = read_to_continue(client, id, Some(submission)).await?;
    // An intact history needs no further read, which would fail while the event store waits for the update's node.
    let is_intact = tracked.history.recorded().first().is_some_and(|first| first.revision == Revision(0));
    if !is_intact {
        refuse_if_deleted(client.log, id).await?;
    }
    if tracked.is_empty() {
        return Ok(None);
    }
    if is_same_request(&tracked, request) {
        return Ok(Some(tracked));
    }

    let mut lines = vec![text!("update {} exists, and has a different request", id)];
    lines.extend(differences(&tracked, request).iter().map(|line| text!("  {line}")));
    lines.push("Nothing was changed. Use another --id for a new update.".into());
    lines.push(text!("Next: {}", Suggestion::Status(id)));
    Err(Failure::refused(lines))
}

/// Reads an update, if any, and refuses one that is known to be unlisted, unless it can be listed as the `repeated`
/// request. If that cannot be read, the event store may be waiting for the update's node, and a worker checks it again
/// before any admission.
async fn read_to_continue(
    client: Client<'_>,
    update: UpdateId,
    repeated: Option<&Submission>,
) -> Result<Tracked, Failure> {
    let log = client.log;
    // The second read finds an outage meanwhile, which the check would otherwise wait for again.
    let (tracked, leaders_response) =
        tokio::join!(read_if_any_even_without_leader(log, client.clock, update), restriction_if_readable(log));
    let tracked = tracked?;

    let checking = async {
        leaders_response?;
        if let Some(submission) = repeated {
            list_if_repeated(&tracked, submission, log, client.clock).await?;
        }
        require_operators(log, &tracked).await
    };
    match checking.await {
        Ok(()) => {}
        Err(failure) if failure.exit() == Exit::Refused => return Err(failure),
        Err(failure) => tracing::debug!(%update, %failure, "cannot check whether the update is listed"),
    }
    Ok(tracked)
}
