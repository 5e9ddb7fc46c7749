//! Shows what `retry` or `rollback` would do, before its question.

use super::Control;
use crate::aggregate::follow_up::{FollowUp, Meaning};
use crate::app::follow_up::Resolved;
use crate::app::follow_up_plan::Outlook;
use crate::app::kept_nodes::forecast;
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::queued_notices;
use crate::cli::commands::steer::follow_up::{describe, start_without_waiting};
use crate::cli::commands::steer::headline::subject;
use crate::cli::failure::Failure;
use crate::cli::note_screen;
use crate::cli::queries::cluster_polls::ClusterPolls;
use crate::domain::ids::ClusterName;
use crate::domain::reason;
use crate::domain::words::count;
use crate::ports::Clock;
use crate::update::event::{Event, UpdateRequested};
use crate::views::operator_actions::gates_line;
use crate::views::plain;
use crate::views::plan::{Usage, not_yet};
use crate::views::screen::{Screen, Text, ago, node_lines};
use crate::views::status::Status;
use crate::views::trouble::Heard;

pub(super) struct Preview {
    pub screen: Screen,
    /// False if this process would reject the request, although another may not.
    pub can_run_here: bool,
}

/// # Errors
/// The plan of a new update is refused. It has then been printed.
pub(super) async fn of(control: &Control<'_>, resolved: &Resolved) -> Result<Preview, Failure> {
    let subject = &resolved.subject;
    let heading = |tracked: &Tracked| tracked.account(&Heard::default(), control.clock).short_heading();
    let mut screen = heading(subject);
    match &resolved.resolution.meaning {
        Meaning::Submit(follow_up) => return of_new_update(control, resolved, follow_up).await,
        Meaning::Continue { update, .. } if *update != subject.update => {
            screen.push_all(["", "This resumes its rollback."]);
            screen.append(heading(resolved.update(*update)));
        }
        Meaning::Continue { .. } => screen.push("This resumes its rollback."),
        Meaning::Append(_) if resolved.resolution.only_cancels => screen.append(cancellation(resolved, control.clock)),
        Meaning::Append(Event::RetryRequested(_)) => screen.push("This retries the step that failed."),
        Meaning::Append(Event::RollbackRequested(_)) => {
            screen.push(format!("This returns its nodes{}, starting now.", subject.state().rollback_target()));
            screen.push_all(resolved.kept_nodes().as_ref().map(forecast));
        }
        Meaning::Append(_) => screen.push("This cancels it, and undoes nothing."),
        Meaning::Refuse(_) => {}
    }
    Ok(Preview { screen, can_run_here: true })
}

/// Says that the subject would be cancelled, and names the resize that the user may mean instead.
fn cancellation(resolved: &Resolved, clock: &dyn Clock) -> Screen {
    let why = if resolved.subject.as_recent().is_resize() { "has not started" } else { "is no resize" };
    let mut screen = Screen::of_lines([format!("This update {why}, so `rollback` would cancel it, and undo nothing.")]);
    if let Some(id) = resolved.query(|recent, _| Some(recent.undoable_resize()?.id)) {
        let resize = resolved.update(id);
        screen.push(Text::from("Earlier: ").then(mention(resize, clock)));
        screen.push(format!("To roll that back{}: esdb-rollout rollback {id}", resize.state().rollback_target()));
    }
    screen
}

async fn of_new_update(control: &Control<'_>, resolved: &Resolved, follow_up: &FollowUp) -> Result<Preview, Failure> {
    let clock = control.clock;
    let request = &follow_up.request;
    let undoes_it = follow_up.spec.rolls_back == Some(resolved.subject.update);
    let mut screen = if undoes_it { later_updates(resolved, clock) } else { Screen::default() };
    let headline = Text::from(if undoes_it { "Roll back " } else { "Retry " }).then(mention(&resolved.subject, clock));
    let (planned, outages) = tokio::join!(control.plan(follow_up), outages(control, resolved, &request.cluster));
    let can_run_here = !matches!(planned, Ok((_, Outlook::NotFromHere(_))));
    let plan = match planned {
        Ok((plan, Outlook::Accepted)) => Ok(plan),
        Ok((plan, Outlook::Rejected { options })) => {
            screen.append(plan.short_screen_under(headline, &Usage::default()));
            if plan.view().reasons.iter().any(|found| found.code == reason::CLUSTER_BUSY) {
                screen.push("--supersede cancels that update. If it is still needed, request it again later.");
            }
            note_screen(&screen);
            return Err(refusal(resolved, follow_up, options));
        }
        Ok((_, Outlook::NotFromHere(codes))) => {
            Err(format!("this machine cannot run it ({}), so another must", Vec::from_iter(codes).join(", ")))
        }
        Ok((_, Outlook::NotYet(codes))) => {
            Err(format!("it cannot be planned yet ({})", Vec::from_iter(codes).join(", ")))
        }
        Err(failure) => Err(failure.to_string()),
    };
    match &plan {
        Ok(plan) => screen.append(plan.short_screen_under(headline, &Usage::default())),
        Err(why) => {
            screen.push(headline);
            screen.push_all(recorded_types(resolved, request));
            screen.push(format!("These are the recorded types: {why}."));
            screen.push_all(outages);
            screen.push_all(gates_line(request.gates.as_deref().unwrap_or_default()));
            screen.push_all(not_yet(request, clock.wall()).map(|when| format!("It waits: {when}")));
        }
    }
    screen.push_all(resolved.kept_nodes().as_ref().map(forecast));
    screen.push_all(resolved.caveat(follow_up));
    screen.push_all(other_requests(resolved, follow_up, clock));
    let is_immediate = follow_up.spec.rolls_back.is_some() && request.window.is_none();
    match plan {
        Ok(plan) if !plan.view().has_work() => screen.push("At present, no node needs updating."),
        Ok(_) if is_immediate => screen.push("It starts now, despite windows and freezes."),
        Ok(_) => {}
        Err(_) if is_immediate => screen.push("It starts if its checks pass, despite windows and freezes."),
        Err(_) => screen.push("Its checks may still reject it."),
    }
    if request.not_before.is_some() {
        screen.append(start_without_waiting(resolved, follow_up, None));
    }
    Ok(Preview { screen, can_run_here })
}

/// `options` are those with which `apply` would accept the request.
fn refusal(resolved: &Resolved, follow_up: &FollowUp, options: Option<String>) -> Failure {
    let found = format!("the {} would be rejected, so nothing was changed", describe(follow_up));
    let Some(options) = options else { return Failure::refused(found) };
    let apply = plain(&format!("{} {options}", resolved.apply_command(follow_up)));
    Failure::refused(format!("{found}\nTo override that with an ordinary update, to which freezes apply:\n{apply}"))
}

/// An update in one phrase, such as `ada's resize of prod to m6i.xlarge, completed 2h ago (4d91c669)`.
fn mention(tracked: &Tracked, clock: &dyn Clock) -> Text {
    let progress = tracked.account(&Heard::default(), clock).progress;
    let owner = progress.by.as_ref().map_or(Text::from("the"), |by| Text::quoted(by).then("'s"));
    let ended_at = tracked.state().end.as_ref().and(tracked.state().last_at);
    let when = ended_at.map(|at| format!(" {}", ago(at, clock.wall()))).unwrap_or_default();
    let what = format!(" {}, {}{when} (", subject(tracked, clock), progress.state_word());
    owner.then(what).then(Text::id(tracked.update)).then(")")
}

/// Names the last update of another kind that has run since the resize, because the user may mean that one.
fn later_updates(resolved: &Resolved, clock: &dyn Clock) -> Screen {
    let later = resolved.query(|recent, resize| {
        let others = recent.after(resize).filter(|later| !later.update.spec().operation.is_reversible());
        Vec::from_iter(
            others.filter(|later| later.has_ended() && later.update.state().plan.is_some()).map(|later| later.id),
        )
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
fn other_requests(resolved: &Resolved, follow_up: &FollowUp, clock: &dyn Clock) -> Vec<String> {
    let waits = |other: &&Tracked| {
        let is_queued = other.state().holder.is_none() && other.state().end.is_none();
        is_queued && other.is_for(&follow_up.request.cluster) && follow_up.withdraws != Some(other.update)
    };
    let queued = queued_notices(&Vec::from_iter(resolved.recent.iter().filter(waits).cloned()), clock);
    let replaced = follow_up.request.supersedes.map(|old| format!("It first ends update {old}."));
    replaced.into_iter().chain(queued.iter().map(|notice| notice.advice(clock.wall()))).collect()
}

/// The notices about members that are down now.
async fn outages(control: &Control<'_>, resolved: &Resolved, cluster: &ClusterName) -> Vec<String> {
    let Some(latest) = resolved.recent.iter().rfind(|of| of.is_for(cluster) && of.state().plan.is_some()) else {
        return Vec::new();
    };
    let Control { settings, clock, .. } = *control;
    let polls = ClusterPolls { config: &settings.config, clients: Some(settings), clock };
    let poll = polls.poll(cluster, latest.members()).await;
    let status = Status::of(cluster, poll.as_ref(), &latest.history, clock.wall());
    status.notices.iter().map(|notice| notice.advice(clock.wall())).collect()
}

/// One line for each selected node, with its last recorded type and its target.
fn recorded_types(resolved: &Resolved, request: &UpdateRequested) -> Vec<String> {
    resolved.query(|recent, subject| {
        let mut rows = Vec::new();
        for (node, has) in recent.recorded_types(subject).into_iter().filter(|(node, _)| request.selects(node)) {
            let types = match request.wanted_type(node) {
                Some(wanted) if wanted != *has => format!("{has} → {wanted}"),
                None if !request.resumed(node).is_some_and(|resumed| resumed.done) => has.to_string(),
                Some(_) | None => format!("{has} (skipped)"),
            };
            rows.push(vec![node.to_string(), types]);
        }
        node_lines(&rows)
    })
}
