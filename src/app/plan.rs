//! Runs the preflight checks and builds the plan of an update, without changing anything.

use std::sync::Arc;

use crate::app::bookings::subject;
use crate::app::planned_later::may_clear;
use crate::app::request::Submission;
use crate::app::sizes;
use crate::app::unfinished::{Replacement, is_same_request, only_needs_to_end, unfinished_update};
use crate::app::validation::KnownCommands;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::{self, Code};
use crate::event::{Operation, Reason, Severity};
use crate::plan::{Assessment, waiver_refusal};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::protection::Protection;
use crate::store::tracked::Tracked;
use crate::views::plan::{PlanView, PlannedFreeze};
use crate::worker::{ClusterHandle, Neighbours, frozen, preview};

/// The cluster to plan for, and the other configured clusters, which it must not overlap.
#[derive(Clone, Copy)]
pub(crate) struct PlanTarget<'a> {
    pub cluster: &'a ClusterHandle,
    pub neighbours: &'a Neighbours,
}

/// Builds the plan that `plan` and the API show.
///
/// `extra_check` runs while the cluster is observed, and can add one more reason to refuse the plan.
pub(crate) async fn make_plan(
    submission: &Submission,
    commands: &KnownCommands,
    target: PlanTarget<'_>,
    log: &dyn EventLog,
    clock: &Arc<dyn Clock>,
    extra_check: impl Future<Output = Option<Reason>>,
) -> (PlanView, Vec<sizes::Size>) {
    build_plan(submission, Replacement::Supersede, commands, target, log, clock, extra_check).await
}

/// Builds the plan that `rollback` and `retry` show.
pub(crate) async fn plan_follow_up(
    follow_up: &crate::update::follow_up::FollowUp,
    commands: &KnownCommands,
    target: PlanTarget<'_>,
    log: &dyn EventLog,
    clock: &Arc<dyn Clock>,
) -> PlanView {
    let submission = Submission::of_follow_up(follow_up, Vec::new());
    let (plan, _) =
        build_plan(&submission, Replacement::CancelFirst, commands, target, log, clock, async { None }).await;
    plan
}

/// Like [`make_plan`]. `replacement` selects the remedy for a busy cluster.
pub(crate) async fn build_plan(
    submission: &Submission,
    replacement: Replacement,
    commands: &KnownCommands,
    target: PlanTarget<'_>,
    log: &dyn EventLog,
    clock: &Arc<dyn Clock>,
    extra_check: impl Future<Output = Option<Reason>>,
) -> (PlanView, Vec<sizes::Size>) {
    let Submission { request, waivers, .. } = submission;
    let PlanTarget { cluster, neighbours } = target;
    let name = &request.cluster;
    let spec = commands.resolve(&request.spec, name);
    let accepted = submission.valid_waivers();
    let (preview, freeze, protection, terms, extra_refusal) = tokio::join!(
        preview(cluster, neighbours, log, clock, &spec, request, &accepted),
        frozen(log, name, clock.wall()),
        Protection::read(log, name),
        cluster.store_terms(),
        extra_check
    );
    let now = clock.wall();

    let mut refused = preview.refused;
    if let Some(busy) = refused.iter_mut().find(|reason| reason.code == reason::CLUSTER_BUSY) {
        match unfinished_update(log, &**clock, name).await {
            Ok(Some(other)) => {
                if let Some(start) = other.scheduled_start(&**clock) {
                    busy.found += &format!(", and starts {start}");
                }
                if only_needs_to_end(&other) {
                    busy.remedy = remedy_for_cancelled(other.update);
                } else if replacement == Replacement::CancelFirst {
                    busy.remedy = remedy_without_supersede(other.update);
                } else if is_same_request(&other, request) {
                    busy.remedy = remedy_for_same_request(other.update, spec.operation());
                }
            }
            Ok(None) => {}
            // The general remedy also applies to the same request.
            Err(error) => tracing::debug!(%error, "cannot read the unfinished update"),
        }
    }
    refused.extend(waivers.iter().filter_map(waiver_refusal));
    match protection {
        Ok(protection) => refused.extend(protection.refusal(name, terms)),
        // The request repeats this check before it writes.
        Err(error) => tracing::debug!(%error, "cannot check whether write access is restricted"),
    }
    if let Some(refusal) = extra_refusal {
        refused.push(refusal);
    }

    let freeze = match freeze {
        Ok(freeze) => freeze.map(|freeze| {
            PlannedFreeze::new(freeze.until, freeze.told_in(clock.zone(), name, now).as_str().to_owned())
        }),
        Err(error) => {
            if refused.iter().all(|reason| reason.code != reason::STORE_NOT_READ) {
                refused.push(unreadable_freeze(name, &error));
            }
            None
        }
    };

    let mut assessment = preview.assessment;
    if preview.is_booked {
        only_warn_of_what_may_clear(&mut assessment);
    }
    let mut plan = PlanView::new(request, spec, &assessment, refused, commands.hooks(name), freeze, now);
    plan.is_booked = preview.is_booked;
    plan.set_zone(request, now, clock.zone());
    let subjects = |updates: &[Tracked]| Vec::from_iter(updates.iter().map(|tracked| subject(tracked, &**clock)));
    plan.note_other_resizes(&subjects(&preview.preceding), &subjects(&preview.following));
    if let Some(old) = request.supersedes {
        match Box::pin(Tracked::read_if_any(log, &**clock, old)).await {
            Ok(tracked) => plan.note_superseded(&tracked.progress(&**clock), tracked.history.update()),
            Err(error) => tracing::warn!(%error, "cannot check whether the superseded update waits for a node"),
        }
    }

    let sizes = sizes::sizes(&plan, &preview.survey, &*cluster.admin).await;
    (plan, sizes)
}

/// A worker checks a booking again when it is due.
fn only_warn_of_what_may_clear(assessment: &mut Assessment) {
    for refusal in assessment.reasons.extract_if(.., |refusal| may_clear(refusal)) {
        for check in assessment.checks.iter_mut().filter(|check| check.code == refusal.code) {
            check.severity = Some(Severity::Warn);
        }
    }
}

fn remedy_for_cancelled(update: UpdateId) -> String {
    format!(
        "update {update} is cancelled; without a standing worker, finish that: `esdb-rollout apply --update {update}`"
    )
}

fn remedy_without_supersede(update: UpdateId) -> String {
    format!(
        "first check its status: `esdb-rollout status {update}`; then wait for it or cancel it, and repeat this \
         command: `esdb-rollout cancel {update}`"
    )
}

fn remedy_for_same_request(update: UpdateId, operation: &Operation) -> String {
    let then = if matches!(operation, Operation::Scavenge(_)) { ", and then run a new scavenge" } else { "" };
    format!(
        "update {update} has the same request, so `apply` with these options would continue it{then}; to \
         check it first: `esdb-rollout status {update}`"
    )
}

fn unreadable_freeze(cluster: &ClusterName, error: &ReadError) -> Reason {
    let wanted = format!("a readable change freeze status for {cluster}");
    let remedy = "check the connection to the event store and the user's permissions, then run `plan` again";
    Reason::of(Code::STORE_NOT_READ, error.to_string(), wanted, remedy)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use esdb_rollout_rig::{Rig, quick_world, request};
    use serde_json::json;
    use tokio::time::sleep;

    use super::*;
    use crate::domain::ids::ClusterName;
    use crate::event::{Run, UpdateRequested};
    use crate::ports::{Expected, NewEvent};
    use crate::worker::{Commands, Job, RunResult, StartPoint, Stop, Terms};

    struct FailingCommands;

    #[async_trait::async_trait]
    impl Commands for FailingCommands {
        fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
            Ok(Terms::new(Duration::from_mins(10), true))
        }

        async fn run(&self, _: Job) -> RunResult {
            sleep(Duration::from_mins(1)).await;
            RunResult::new(Some("exit code 1".into()), Vec::new())
        }
    }

    #[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
    async fn a_superseding_plan_says_that_the_node_of_a_failed_command_must_be_repaired_first() {
        let rig = Rig::new(quick_world(407));
        rig.world.until(|w| w.leader()).await;
        sleep(Duration::from_secs(5)).await;
        let data = json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "set" } });
        let event = NewEvent { id: rig.update.0, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
        let (_stop, stopped) = tokio::sync::watch::channel(Stop::No);
        tokio::spawn(rig.worker(0).run_with(Arc::new(FailingCommands), StartPoint::CheckpointOrBeginning, stopped));
        rig.until("TaskStarted", 1).await;

        let request = UpdateRequested { supersedes: Some(rig.update), ..request("m6i.xlarge") };
        let handle = rig.worker(0).clusters[&request.cluster].clone();
        let submission = Submission::new(request, Vec::new());
        let commands = KnownCommands::default();
        let target = PlanTarget { cluster: &handle, neighbours: &Neighbours::new() };
        let plan = || Box::pin(make_plan(&submission, &commands, target, &*rig.log, &rig.clock, async { None }));
        let text = plan().await.0.text(false);
        assert!(text.contains("can start"), "{text}");

        rig.world.with(|w| w.shutdown(3));
        sleep(Duration::from_mins(2)).await;
        let text = plan().await.0.text(false);
        assert!(text.contains("would wait until esdb-4 is back") && text.contains("repair esdb-4 first"), "{text}");
    }
}
