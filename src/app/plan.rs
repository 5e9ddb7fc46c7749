//! Runs the preflight checks and builds the plan of an update, without changing anything.

use std::sync::Arc;

use crate::aggregate::{Operation, Spec};
use crate::app::request::Submission;
use crate::app::sizes;
use crate::app::unfinished::{is_same_request, only_needs_to_end, unfinished_update};
use crate::app::validation::KnownCommands;
use crate::domain::reason::{self, Code};
use crate::ports::{Clock, EventLog};
use crate::update::event::Reason;
use crate::update::plan::{Waiver, waiver_refusal};
use crate::views::plan::{OperationPlan, PlannedFreeze};
use crate::worker::{ClusterHandle, Neighbours, frozen, preview_for};

/// Builds the plan that `plan` and the API show.
///
/// `extra_check` runs while the cluster is observed, and can add one more reason to refuse the plan.
pub(crate) async fn make_plan(
    Submission { request, waivers }: &Submission,
    spec: &Spec,
    commands: &KnownCommands,
    (cluster, neighbours): (&ClusterHandle, &Neighbours),
    log: &dyn EventLog,
    clock: &Arc<dyn Clock>,
    extra_check: impl Future<Output = Option<Reason>>,
) -> (OperationPlan, Vec<sizes::Size>) {
    let (name, spec) = (&request.cluster, commands.resolve(spec, &request.cluster));
    let accepted: Vec<Waiver> = waivers.iter().filter_map(|w| Waiver::of(w.answers, w)).collect();
    let (preview, freeze, other) = tokio::join!(
        preview_for(cluster, neighbours, log, clock, &spec, request, &accepted),
        frozen(log, name, clock.wall()),
        extra_check
    );
    let (mut refused, now) = (preview.refused, clock.wall());
    if let Some(busy) = refused.iter_mut().find(|reason| reason.code == reason::CLUSTER_BUSY) {
        match unfinished_update(log, &**clock, name).await {
            Ok(Some(old)) if only_needs_to_end(&old) => {
                busy.remedy = format!(
                    "update {0} is cancelled; without a standing worker, finish that: `esdb-rollout apply --update {0}`",
                    old.update
                );
            }
            Ok(Some(same)) if is_same_request(&same, request, spec.spec()) => {
                let (update, is_scavenge) = (same.update, matches!(spec.operation(), Operation::Scavenge(_)));
                let then = if is_scavenge { ", and then run a new scavenge" } else { "" };
                busy.remedy = format!(
                    "update {update} has the same request, so `apply` with these options would continue it{then}; to \
                     check it first: `esdb-rollout status {update}`"
                );
            }
            Ok(_) => {}
            // The general remedy also applies to the same request.
            Err(error) => tracing::debug!(%error, "cannot read the unfinished update"),
        }
    }
    refused.extend(waivers.iter().filter_map(waiver_refusal).chain(other));
    let freeze = freeze.unwrap_or_else(|error| {
        if refused.iter().all(|reason| reason.code != reason::STORE_NOT_READ) {
            let remedy = "check the connection to the event store and the user's permissions, then run `plan` again";
            let wanted = format!("a readable change freeze status for {name}");
            refused.push(Reason::of(Code::STORE_NOT_READ, error.to_string(), wanted, remedy));
        }
        None
    });
    let freeze = freeze.map(|freeze| PlannedFreeze::new(freeze.until, freeze.told(name, now)));
    let plan = OperationPlan::new((request, spec), &preview.assessment, refused, commands.hooks(name), freeze, now);
    let sizes = sizes::sizes(plan.view(), &preview.survey, &*cluster.admin).await;
    (plan, sizes)
}
