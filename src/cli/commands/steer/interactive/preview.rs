//! Shows what `retry` or `rollback` would do, before its question.

use super::Control;
use super::plan::Planned;
use crate::app::bookings::notices_among;
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::app::kept_nodes::forecast;
use crate::app::validation::KnownCommands;
use crate::app::waiting_requests::queued_notices;
use crate::cli::client::Client;
use crate::cli::commands::steer::follow_up::{RetryStage, describe, start_without_waiting};
use crate::cli::output::print::note;
use crate::cli::queries::freezes::ActiveFreezes;
use crate::domain::ids::ClusterName;
use crate::domain::reason;
use crate::domain::words::count;
use crate::event::{Event, UpdateRequested};
use crate::ports::Clock;
use crate::store::tracked::Tracked;
use crate::update::follow_up::{FollowUp, Meaning};
use crate::views::operator_actions::gates_line;
use crate::views::plan::{Detail, PlanView, not_yet};
use crate::views::screen::{Screen, ago, aligned};
use crate::views::status::Status;
use crate::views::{Suggestion, Text, text};

pub(super) struct Preview {
    pub screen: Screen,
    /// Whether it shows refusals that the operator would have to disregard.
    pub has_refusals: bool,
}

/// # Errors
/// The plan of a new update is refused. It has then been printed.
pub(super) async fn of(control: &Control<'_>, resolved: &Resolved) -> Result<Preview, Failure> {
    let subject = &resolved.subject;
    let recorded = |tracked: &Tracked| control.client.reader().status(tracked, None, control.client.clock);
    let heading = |tracked: &Tracked| recorded(tracked).heading();
    let mut screen = heading(subject);
    match &resolved.resolution.meaning {
        Meaning::Submit(follow_up) => return of_new_update(control, resolved, follow_up).await,
        Meaning::Continue { update, .. } if *update != subject.update => {
            screen.push_all(["", "This resumes its rollback."]);
            screen.append(heading(resolved.update(*update)));
        }
        Meaning::Continue { .. } => screen.push("This resumes its rollback."),
        Meaning::Append(_) if resolved.resolution.only_cancels => screen.append(cancellation(control, resolved).await),
        Meaning::Append(Event::RetryRequested(_)) => screen.push("This retries the step that failed."),
        Meaning::Append(Event::RollbackRequested(_)) => {
            screen.push(format!("This returns its nodes{}, starting now.", subject.state().rollback_target()));
            screen.push_all(resolved.kept_nodes().as_ref().map(forecast));
        }
        Meaning::Append(_) | Meaning::Refuse(_) => {}
    }
    screen.push_all(recorded(resolved.affected()).pause_line());
    Ok(Preview { screen, has_refusals: false })
}

/// Says that the subject would be cancelled, and names the resize that the user may mean instead.
async fn cancellation(control: &Control<'_>, resolved: &Resolved) -> Screen {
    let Client { log, clock, .. } = control.client;
    let subject = &resolved.subject;
    let why = if subject.as_recent().is_resize() { "has changed no node yet" } else { "is no resize" };
    let mut screen = Screen::of_lines([format!("This update {why}, so `rollback` would cancel it, and undo nothing.")]);
    screen.push_all(subject.scheduled_start(clock).map(|start| format!("It would start {start}.")));
    screen.push_all(ActiveFreezes::read(subject.cluster(), log, clock).await.lines(clock));
    if let Some(resize) = resolved.undoable_resize() {
        let id = resize.update;
        screen.push(Text::from("Earlier: ").then(mention(resize, clock)));
        screen.push(text!("To roll that back{}: {}", resize.state().rollback_target(), Suggestion::Rollback(id)));
    }
    screen
}

async fn of_new_update(control: &Control<'_>, resolved: &Resolved, follow_up: &FollowUp) -> Result<Preview, Failure> {
    let clock = control.client.clock;
    let request = &follow_up.request;
    let is_alone = control.is_alone(&request.cluster).await;
    let undoes_subject = follow_up.request.spec.rollback_of == Some(resolved.subject.update);
    let mut screen = if undoes_subject { later_updates(resolved, clock) } else { Screen::default() };
    let verb = if undoes_subject { "Roll back " } else { "Retry " };
    let headline = Text::from(verb).then(mention(&resolved.subject, clock));

    let brief = Detail { is_brief: true, ..Detail::default() };
    let (planned, outages) =
        tokio::join!(control.plan(resolved, follow_up, is_alone), outages(control, resolved, &request.cluster));
    match &planned {
        Planned::Accepted(plan) => screen.append(plan.screen_under(headline, &brief)),
        Planned::Refused { plan, is_binding: true, alternative } => {
            screen.append(plan.screen_under(headline, &brief));
            return Err(reject(control.client, screen, follow_up, plan, alternative));
        }
        Planned::Unavailable(_) | Planned::Refused { .. } => {
            let cause = if let Planned::Unavailable(cause) = &planned { format!(": {cause}") } else { String::new() };
            screen.push(headline);
            screen.push_all(recorded_types(resolved, request));
            screen.push(format!("These are the recorded types{cause}."));
            screen.push_all(outages);
            screen.push_all(gates_line(request.gates.as_deref().unwrap_or_default()));
            screen.push_all(not_yet(request, clock.wall(), clock.zone()).map(|when| format!("It waits: {when}")));
        }
    }

    if is_alone {
        screen.push_all(KnownCommands::of_client(control.client.config).undefined_command(&follow_up.request.spec));
    }
    screen.push_all(resolved.kept_nodes().as_ref().map(forecast));
    screen.push_all(resolved.caveat(follow_up));
    screen.push_all(resolved.lost_start_time(follow_up));
    screen.push_all(other_requests(resolved, follow_up, clock));
    let bookings =
        notices_among(&request.cluster, &resolved.recent, Some(request), control.client.log, clock, note).await;
    screen.push_all(bookings.iter().map(|notice| notice.advice(clock.wall())));
    screen.push_all(start(&planned, follow_up));
    if request.not_before.is_some() {
        screen.append(start_without_waiting(resolved, follow_up, RetryStage::NotStored));
    }

    let Planned::Refused { plan, alternative, .. } = planned else {
        return Ok(Preview { screen, has_refusals: false });
    };
    let headline = "With this machine's configuration and credentials, the plan is refused:";
    screen.push("");
    screen.append(plan.screen_under(headline.into(), &brief));
    screen.push("The worker checks it again with its own, and may reject it too.");
    screen.push_all(alternative);
    Ok(Preview { screen, has_refusals: true })
}

/// Prints the `screen` of a plan that would be rejected, and returns the error.
fn reject(
    client: Client<'_>,
    mut screen: Screen,
    follow_up: &FollowUp,
    plan: &PlanView,
    alternative: &[Text],
) -> Failure {
    if !alternative.is_empty() && plan.reasons.iter().any(|refusal| refusal.code == reason::CLUSTER_BUSY) {
        screen.push("With `apply`, --supersede cancels that update. If it is still needed, request it again later.");
    }
    client.note(screen);

    let mut lines = vec![text!("the {} would be rejected, so nothing was changed", describe(follow_up))];
    lines.extend_from_slice(alternative);
    Failure::refused(lines)
}

/// Says when or whether the new update starts.
fn start(planned: &Planned, follow_up: &FollowUp) -> Option<&'static str> {
    let is_immediate = follow_up.request.spec.rollback_of.is_some() && follow_up.request.window.is_none();
    match planned {
        Planned::Accepted(plan) if !plan.has_work() => Some("At present, no node needs updating."),
        Planned::Accepted(_) if is_immediate => Some("It starts now, despite windows and freezes."),
        _ if is_immediate => Some("It starts if its checks pass, despite windows and freezes."),
        Planned::Unavailable(_) => Some("Its checks may still reject it."),
        Planned::Accepted(_) | Planned::Refused { .. } => None,
    }
}

/// An update in one phrase, such as `ada's resize of prod to m6i.xlarge, completed 2h ago (4d91c669)`.
pub(super) fn mention(tracked: &Tracked, clock: &dyn Clock) -> Text {
    let progress = tracked.progress(clock);
    let owner = progress.by.as_ref().map_or(Text::from("the"), |by| Text::quoted(by).then("'s"));
    let when = match tracked.state().last_at {
        Some(at) if tracked.state().end.is_some() => format!(" {}", ago(at, clock.wall())),
        _ => String::new(),
    };
    let what = format!(" {}, {}{when} (", progress.subject(), progress.state_with_rollback());
    owner.then(what).then(Text::from(tracked.update)).then(")")
}

/// Names the last update of another kind that has run since the resize, because the user may mean that one.
fn later_updates(resolved: &Resolved, clock: &dyn Clock) -> Screen {
    let later: Vec<_> = resolved.query(|recent, resize| {
        recent
            .after(resize)
            .filter(|later| !later.update.spec().operation.is_reversible())
            .filter(|later| later.has_ended() && later.update.state().plan.is_some())
            .map(|later| later.id)
            .collect()
    });
    let Some((last, others)) = later.split_last() else { return Screen::default() };

    let more = if others.is_empty() {
        String::new()
    } else {
        format!(", nor can {} before it", count(others.len(), "update"))
    };
    let mut screen = Screen::of_lines([Text::from("Later: ").then(mention(resolved.update(*last), clock))]);
    screen.push(format!("That update cannot be undone{more}."));
    screen
}

/// The update that the new one ends, and the requests that would run besides it.
fn other_requests(resolved: &Resolved, follow_up: &FollowUp, clock: &dyn Clock) -> Vec<Text> {
    let waits = |other: &&Tracked| {
        let is_queued = other.state().holder.is_none() && other.state().end.is_none();
        is_queued && other.is_for(&follow_up.request.cluster) && follow_up.withdraws != Some(other.update)
    };
    let queued = queued_notices(&Vec::from_iter(resolved.recent.iter().filter(waits).cloned()), clock);

    let mut lines = Vec::new();
    if let Some(old) = follow_up.request.supersedes {
        lines.push(text!("It first ends update {}, even if it is then rejected itself.", old));
    }
    lines.extend(queued.iter().map(|notice| notice.advice(clock.wall())));
    lines
}

/// The notices about members that are down now.
async fn outages(control: &Control<'_>, resolved: &Resolved, cluster: &ClusterName) -> Vec<Text> {
    let latest = resolved.recent.iter().rfind(|tracked| tracked.is_for(cluster) && tracked.state().plan.is_some());
    let Some(latest) = latest else { return Vec::new() };

    let clock = control.client.clock;
    let poll = control.client.poll(cluster, latest.members()).await;
    let status = Status::of(cluster, poll.as_ref(), &latest.history, clock.wall());
    status.notices.iter().map(|notice| notice.advice(clock.wall())).collect()
}

/// One line for each selected node, with its last recorded type and its target.
fn recorded_types(resolved: &Resolved, request: &UpdateRequested) -> Vec<Text> {
    resolved.query(|recent, subject| {
        let mut rows = Vec::new();
        for (node, recorded) in recent.recorded_types(subject) {
            if !request.selects(node) {
                continue;
            }

            let is_done = request.resumed(node).is_some_and(|resumed| resumed.done);
            let types = match request.wanted_type(node) {
                Some(wanted) if wanted != *recorded => format!("{recorded} → {wanted}"),
                None if !is_done => recorded.to_string(),
                Some(_) | None => format!("{recorded} (skipped)"),
            };
            rows.push(vec![node.as_str().into(), types.into()]);
        }
        aligned("  ", &rows)
    })
}
