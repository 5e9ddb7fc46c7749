//! Looks at a command. A request is admitted or answered. Every other command is answered by the worker that holds the update.

use std::sync::Arc;
use std::time::Duration;

use super::admissions::release;
use super::snag::{Patience, Snag};
use super::{ADMISSIONS_EVERY, RETRY_EVERY};
use crate::aggregate::ResolvedSpec;
use crate::codec::{Admissions, encode_admission, encode_facts, encode_supersession};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::ports::Expected;
use crate::store::{fold_aggregate, read_all};
use crate::supersede::{InLine, place_in_line};
use crate::update::event::{self, AdmissionEvent, CancelRequested, Event, Reason, UpdateRejected, UpdateRequested};
use crate::update::react::{answer_command, cancelled_before_plan};
use crate::update::state::State;
use crate::{Commands, Worker, resolve_spec};

/// The commands behind one that cannot be looked at wait for it no longer than this. An election, which keeps all of them waiting, is over by then:
/// their order is kept. After that it is perhaps this stream alone that cannot be read.
const IN_THE_WAY: Duration = Duration::from_secs(10);

/// What one look at a command came to.
enum Looked {
    /// Nothing is left to do: its update is admitted, or has a holder, or it was answered.
    Settled,
    /// Something was written: look again.
    Again,
    /// Its update begins when another one has ended.
    Waits,
}

/// A command, and what is known of it.
pub(super) struct Case {
    pub update: UpdateId,
    /// Where it stands in the update's stream.
    pub at: Revision,
    /// How far that stream was read.
    pub seen: Option<Revision>,
    patience: Patience,
    commands: Arc<dyn Commands>,
}

impl Case {
    pub fn new(update: UpdateId, at: Revision, commands: Arc<dyn Commands>) -> Self {
        Case { update, at, seen: None, patience: Patience::default(), commands }
    }

    /// Looks at the command until it is settled, and says whether it is. `in_the_way`: others wait for this one, so it gives up early.
    pub async fn settle(&mut self, worker: &Worker, in_the_way: bool) -> bool {
        let update = self.update;
        let began = worker.clock.now();
        loop {
            let looked = self.answer_or_admit(worker).await;
            let now = worker.clock.now();
            if looked.is_ok() {
                self.patience = Patience::default();
            }
            let (gives_up, rest) = match looked {
                Ok(Looked::Settled) => return true,
                Ok(Looked::Again) => continue,
                Ok(Looked::Waits) => (true, ADMISSIONS_EVERY),
                Err(Snag::Away(why)) => {
                    tracing::info!(%update, why, "the command is looked at again");
                    (now.since(began) >= IN_THE_WAY, RETRY_EVERY)
                }
                Err(Snag::NotYet(why)) if self.patience.is_left(now) => {
                    tracing::debug!(%update, why, "the command is looked at again");
                    (true, RETRY_EVERY)
                }
                Err(Snag::NotYet(why) | Snag::Never(why)) => {
                    tracing::error!(%update, revision = %self.at, why, "passed over");
                    return true;
                }
            };
            if in_the_way && gives_up {
                return false;
            }
            tokio::time::sleep(rest).await;
        }
    }

    async fn answer_or_admit(&mut self, worker: &Worker) -> Result<Looked, Snag> {
        let update = self.update;
        let folded = fold_aggregate(&*worker.log, update, worker.clock.now()).await?;
        let state = folded.state();
        self.seen = state.last_revision();
        if self.seen < Some(self.at) {
            return Err(Snag::NotYet("no read shows it; was it deleted?".into()));
        }
        let is_ours = |request: &&UpdateRequested| worker.clusters.contains_key(&request.cluster);
        if state.end.is_some() {
            if let Some(answer) = answer_command(state) {
                return append(worker, update, state, answer).await;
            }
            // An update that was never held has no holder who releases its cluster.
            if let Some(request) = state.request.as_ref().filter(is_ours).filter(|_| state.holder.is_none()) {
                release(worker, update, &request.cluster).await?;
            }
            return Ok(Looked::Settled);
        }
        if state.holder.is_some() {
            return Ok(Looked::Settled);
        }
        let reject = |reason: Reason| append(worker, update, state, UpdateRejected { reasons: vec![reason] }.into());
        let Some(request) = &state.request else {
            return match &state.bad_request {
                Some(reason) => reject(reason.clone()).await,
                None => Ok(Looked::Settled),
            };
        };
        if let Some(cancel) = &state.cancelled {
            return append(worker, update, state, cancelled_before_plan(cancel)).await;
        }
        let cluster = &request.cluster;
        if !is_ours(&request) {
            // A worker that knows the cluster may be starting. Until it has taken the request, the checkpoint stays before it.
            if self.patience.is_left(worker.clock.now()) {
                return Err(Snag::NotYet(format!("this worker has no cluster {cluster}")));
            }
            tracing::warn!(%update, %cluster, "not answered: this worker has no such cluster; another may have taken the request");
            return Ok(Looked::Settled);
        }
        let spec = resolve_spec(folded.spec(), cluster, &*self.commands);
        let why = match admit(worker, &spec, update, state, request).await {
            Err(Snag::NotYet(why)) if !self.patience.is_left(worker.clock.now()) => why,
            Err(Snag::Never(why)) => why,
            looked => return looked,
        };
        tracing::error!(%update, %cluster, why, "the store refuses what admitting an update of this cluster takes");
        reject(not_admissible(cluster, why)).await
    }
}

/// Why nothing of a cluster can be admitted.
fn not_admissible(cluster: &ClusterName, found: String) -> Reason {
    let stream = cluster.admission_stream();
    Reason {
        code: "admissionRefused".into(),
        found,
        wanted: format!("a store that lets worker and clusters' streams be read and written, {stream} above all"),
        remedy: format!(
            "give the worker's user the right to read and write it, and ask again in a fresh stream; {stream} once deleted for good, or with \
             more events than anybody reads, the cluster needs another name in the configuration of every worker"
        ),
    }
}

/// Admits a request of one of our clusters, or answers it.
async fn admit(
    worker: &Worker,
    spec: &ResolvedSpec,
    update: UpdateId,
    state: &State,
    request: &UpdateRequested,
) -> Result<Looked, Snag> {
    let cluster = &request.cluster;
    let stream = cluster.admission_stream();
    let admissions = Admissions::fold(&read_all(&*worker.log, &stream, Revision(0)).await?);
    if admissions.active == Some(update) {
        return Ok(Looked::Settled);
    }
    let allowed = worker.clusters.get(cluster).map(|handle| &*handle.policy.allowed_types).unwrap_or_default();
    let invalid = spec.validate(request, allowed);
    match place_in_line(&*worker.log, &*worker.clock, update, request, &invalid, &admissions).await? {
        InLine::Now => {
            let event = AdmissionEvent::UpdateAdmitted(event::Admission { update });
            let event = encode_admission(cluster, &event, admissions.last, &worker.writer, worker.clock.wall())?;
            worker.log.append(&stream, Expected::after(admissions.last), vec![event]).await?;
        }
        InLine::AfterRelease(before) => {
            release(worker, before, cluster).await?;
        }
        InLine::MayAsk { active, last } => {
            let (by, why) = (request.by.clone(), request.why.clone());
            let command = CancelRequested { superseded_by: Some(update), by, why };
            let cause = state.last.map(|(_, id)| id);
            let event = encode_supersession(active, update, command, cause, &worker.writer, worker.clock.wall())?;
            worker.log.append(&active.stream(), Expected::after(last), vec![event]).await?;
        }
        InLine::Next(_) => return Ok(Looked::Waits),
        InLine::Never(reasons) => return append(worker, update, state, UpdateRejected { reasons }.into()).await,
    }
    Ok(Looked::Again)
}

/// Appends a fact to an update that nobody holds.
async fn append(worker: &Worker, update: UpdateId, state: &State, fact: Event) -> Result<Looked, Snag> {
    let facts = encode_facts(update, &[fact], state.last, &worker.writer, worker.clock.wall())?;
    worker.log.append(&update.stream(), Expected::after(state.last_revision()), facts).await?;
    Ok(Looked::Again)
}
