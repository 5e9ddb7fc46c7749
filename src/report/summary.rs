//! The summary section: what was requested, by whom and why, the result, the times, and any follow-up actions.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{Html, html};

use super::nodes::result;
use super::text::{capitalize, list, moment, quotation, remedy, span};
use crate::domain::ids::{ClusterName, InstanceId, NodeName};
use crate::domain::reason::SPACE_RECLAIMED;
use crate::domain::words::count;
use crate::event::{Event, NodeResult, Operation};
use crate::lifecycle::state::{Body, End, Recorded, State};
use crate::update::History;
use crate::views::notice::{Notice, Severity};
use crate::views::operation::{noun, options, with_arguments};
use crate::views::progress::Progress;
use crate::views::status::is_of_the_cluster;
use crate::views::steps::{end_first, marked_lines};
use crate::views::trouble::UpdateStatus;
use crate::views::update_state::UpdateState;
use crate::views::{Suggestion, origins};
use crate::views::{node_condition, short_seconds};

/// The request time is shown if the update started more than this many seconds later.
const LATE_START_SECONDS: f64 = 60.0;

/// When the update ended. This need not be the last event, because anyone can append to the stream afterwards.
pub fn ended_at(history: &[Recorded]) -> Option<Timestamp> {
    let ends = |recorded: &&Recorded| {
        let Body::Event(event) = &recorded.body else { return false };
        event.ends_the_update() || matches!(**event, Event::UpdateRejected(_))
    };
    history.iter().find(ends).map(|recorded| recorded.at)
}

/// The result in one sentence.
pub fn title(account: &UpdateStatus, state: &State, at: Timestamp) -> String {
    let progress = &account.progress;
    let cluster = progress.cluster.as_ref().map_or("an unknown cluster", ClusterName::as_str);
    if state.end.is_none()
        && let Some(problem) = account.status.alerts().next()
    {
        return format!("The update of {cluster} needs attention: {}.", problem.headline(at));
    }

    let word = progress.state_word();
    let down: Vec<&str> = progress.not_running.iter().map(NodeName::as_str).collect();
    let running = if down.is_empty() {
        "It left all nodes running.".to_owned()
    } else {
        format!("It left {} down.", list(&down))
    };

    match &state.end {
        Some(End::Completed(_)) if down.is_empty() => match progress.warnings.len() {
            0 => completed(progress, state, cluster),
            warnings => format!("The update of {cluster} completed with {}.", count(warnings, "warning")),
        },
        Some(End::Completed(_)) => format!("The update of {cluster} completed. {running}"),
        Some(End::Failed(_)) => format!("The update of {cluster} failed. {running}"),
        Some(End::Cancelled(_) | End::Superseded(_)) if state.plan.is_none() => {
            format!("The update of {cluster} was {word} before it started. Nothing was changed.")
        }
        Some(End::Cancelled(_)) => format!("The update of {cluster} was {word}. {running}"),
        Some(End::Superseded(_)) => format!("The update of {cluster} was superseded by another update. {running}"),
        Some(End::Rejected(_)) => format!("The update of {cluster} was rejected. Nothing was changed."),
        None if progress.rollback.is_some() => format!("The rollback of {cluster} is {word}."),
        None => format!("The update of {cluster} is {word}."),
    }
}

fn completed(progress: &Progress, state: &State, cluster: &str) -> String {
    let members = state.plan.as_ref().map_or(0, |plan| plan.members.len());
    let nodes = match progress.nodes.len() {
        1 => "One node".to_owned(),
        some if some < members => format!("{some} nodes"),
        all => format!("All {all} nodes"),
    };
    let were = if progress.nodes.len() == 1 { "was" } else { "were" };

    match (progress.operation(), &progress.target_instance_type) {
        (Some(Operation::Restart), _) => format!("{nodes} of {cluster} {were} restarted."),
        (Some(Operation::Reboot), _) => format!("{nodes} of {cluster} {were} rebooted."),
        (Some(Operation::Scavenge(_)), _) => format!("{nodes} of {cluster} {were} scavenged."),
        (Some(command @ Operation::Run(_)), _) => format!("{nodes} of {cluster} ran {}.", noun(command)),
        (_, Some(target)) if progress.nodes.iter().all(|node| node.instance_type == *target) => {
            format!("{nodes} of {cluster} {were} running as {target} when the update completed.")
        }
        (_, _) => format!("{nodes} of {cluster} {were} updated."),
    }
}

/// Describes the request.
fn request_summary(progress: &Progress, state: &State) -> Html {
    let only = state.request.as_ref().and_then(|request| request.nodes.as_ref());
    let only: Option<Vec<&str>> = only.map(|nodes| nodes.iter().map(NodeName::as_str).collect());
    html! {
        @match (progress.operation(), &progress.target_instance_type) {
            (Some(Operation::Restart), _) => "Restart the instances",
            (Some(Operation::Resize), Some(_)) => (capitalize(&progress.what())),
            (Some(Operation::Resize) | None, _) => "Unreadable request",
            (Some(operation), _) => { (capitalize(&with_arguments(operation))) " on each node" },
        }
        @for option in progress.spec.iter().flat_map(options) { ", " (option) }
        @if let Some(nodes) = only { ", limited to " (list(&nodes)) }
    }
}

/// The node counts by result, such as `2 updated, 1 not changed`.
fn results(progress: &Progress, history: &History) -> String {
    let mut counted: Vec<(&str, usize)> = Vec::new();
    for node in &progress.nodes {
        let label = result(node, progress.current.as_ref() == Some(&node.name), history);
        match counted.iter_mut().find(|(known, _)| *known == label) {
            Some((_, count)) => *count += 1,
            None => counted.push((label, 1)),
        }
    }
    let counted: Vec<String> = counted.into_iter().map(|(label, number)| format!("{number} {label}")).collect();
    counted.join(", ")
}

/// Instances that may still have the update's tag, which would block the next update.
fn possibly_tagged_instances(history: &[Recorded]) -> Vec<&InstanceId> {
    let mut untag_failed: BTreeMap<&InstanceId, bool> = BTreeMap::new();
    for recorded in history {
        let Body::Event(event) = &recorded.body else { continue };
        if let Event::Untagged(e) = &**event {
            untag_failed.insert(&e.instance, e.code.is_some());
        }
    }
    untag_failed.into_iter().filter(|(_, failed)| *failed).map(|(instance, _)| instance).collect()
}

/// The follow-up actions for the operator, most urgent first.
fn follow_up_actions(account: &UpdateStatus, state: &State, history: &History) -> Vec<Html> {
    let progress = &account.progress;
    let mut actions: Vec<Html> =
        progress.warnings.iter().map(|warning| html! { strong { "Warning: " } (warning.message) }).collect();
    let Some(end) = &state.end else {
        actions.extend(actions_while_running(account));
        return actions;
    };

    for absence in &account.absences {
        actions.push(html! {
            bdi { (absence.node) } " was left down" @if let Some(what) = &absence.remedy { ". " (remedy(what)) }
        });
    }
    let failure_steps = account.failure.as_ref().map_or(&[][..], |failure| &failure.steps);
    if let Some(text) = account.failure.as_ref().and_then(|failure| failure.remedy.as_ref()) {
        actions.push(remedy(text));
    }
    actions.extend(marked_lines(failure_steps).iter().map(|step| remedy(step)));
    for reason in &progress.reasons {
        actions.push(html! { "Rejected: " (reason.found) ". " (remedy(&reason.remedy)) });
    }

    actions.extend(nodes_to_check(progress, history));
    for instance in possibly_tagged_instances(history.recorded()) {
        actions.push(html! {
            "The tag of this update may still be on the instance and would block the next update. Remove it: "
            code { "aws ec2 delete-tags" (state.region_option()) " --resources " (instance) " --tags Key=esdb-rollout:update" }
        });
    }

    let end_active = account.later.active.map(end_first);
    let has_own_steps = failure_steps.iter().any(|step| Some(step) != end_active.as_ref());
    if let Some(later) = account.done_by {
        actions.push(html! {
            "A later update has since done this work, so no retry is needed: " code { (Suggestion::Report(later)) }
        });
    } else if let Some(undo) = account.later.rolled_back_by.or(account.later.rolling_back) {
        actions.push(html! { "A later update rolls this one back: " code { (Suggestion::Report(undo)) } });
    } else if !has_own_steps {
        let commands = next_commands(end, progress, state);
        let is_blocked = !commands.is_empty() && failure_steps.is_empty() && !matches!(end, End::Superseded(_));
        if is_blocked {
            actions.extend(marked_lines(end_active.as_slice()).iter().map(|step| remedy(step)));
        }
        actions.extend(commands);
    }
    actions
}

/// What an update that has not ended is waiting for, and the steps that an operator can take.
fn actions_while_running(account: &UpdateStatus) -> Vec<Html> {
    let mut actions = Vec::new();
    if let Some(why) = &account.progress.waiting {
        let advice = if account.is_wait_in_steps() { None } else { why.remedy.as_ref() };
        actions.push(html! {
            (capitalize(account.progress.state_word())) ": " (why.detail)
            @if let Some(what) = advice { ". " (remedy(what)) }
        });
    }
    actions.extend(marked_lines(&account.status.steps).iter().map(|step| remedy(step)));
    actions
}

/// The nodes that did not fail, but were left with an unexpected type or with side effects.
fn nodes_to_check(progress: &Progress, history: &History) -> Vec<Html> {
    let mut actions = Vec::new();
    for node in progress.nodes.iter().filter(|node| node.result != NodeResult::Failed) {
        let is_done = matches!(node.result, NodeResult::Updated | NodeResult::Skipped);
        let expected =
            if is_done && progress.state() != UpdateState::RolledBack { &node.to_type } else { &node.from_type };
        if node.instance_type != *expected {
            actions.push(html! {
                "Check that this is intended: " bdi { (node.name) } " was left as " (node.instance_type) " instead of " (expected)
            });
        }
        if let Some(how) = node_condition::of(node, history) {
            actions.push(html! { "Check " bdi { (node.name) } ": " (how) });
        }
    }
    actions
}

/// The commands with which an operator can continue after this end.
fn next_commands(end: &End, progress: &Progress, state: &State) -> Vec<Html> {
    let update = progress.update;
    let changed = state.left_changed().count();
    let is_half_done = changed > 0 && changed < progress.nodes.len();
    let keeps_types = progress.operation().is_some_and(|operation| !operation.is_reversible());
    let is_unfinished_task = keeps_types && state.remaining().next().is_some();

    match end {
        End::Superseded(e) => {
            vec![html! { "Check the superseding update: " code { (Suggestion::Report(e.superseded_by)) } }]
        }
        End::Cancelled(_) | End::Failed(_) if is_half_done => vec![
            html! {
                "The update left the new instance type on " (changed) " of " (count(progress.nodes.len(), "node")) ". To update the rest: "
                code { (Suggestion::Retry(update)) }
            },
            html! { "Or, to roll back" (state.rollback_target()) ": " code { (Suggestion::Rollback(update)) } },
        ],
        End::Cancelled(_) if is_unfinished_task => {
            vec![html! { "Not every node was finished. To finish the update: " code { (Suggestion::Retry(update)) } }]
        }
        End::Completed(_) | End::Failed(_) | End::Cancelled(_) | End::Rejected(_) => Vec::new(),
    }
}

/// The failure of an update that has ended or is on hold, or else that of its last task. The row "Result" has the code.
fn failure(account: &UpdateStatus) -> Option<Html> {
    let output = |lines: &[String]| html! { @if !lines.is_empty() { pre.output { (lines.join("\n")) } } };
    let Some(failure) = &account.failure else {
        let task = account.progress.task_failure.as_ref()?;
        return Some(html! { strong { (capitalize(&task.message)) } (output(&task.output)) });
    };

    let has_message = failure.cause.is_some() || failure.ec2_message.is_some();
    if !has_message && failure.details.is_empty() && failure.output.is_empty() {
        return None;
    }
    Some(html! {
        @if let Some(cause) = &failure.cause { strong { (capitalize(cause)) } }
        @if let Some(message) = &failure.ec2_message { p { "EC2 error: " (quotation(message)) } }
        @for detail in &failure.details { p { (detail) } }
        (output(&failure.output))
    })
}

/// The lines of the "Notices" row.
fn notice_lines(account: &UpdateStatus, state: &State, at: Timestamp) -> Vec<String> {
    // Warnings, the update's own problem and the reclaimed space have rows of their own.
    let notices = account.status.notices.iter().filter(|notice| match notice.severity {
        Severity::Info => notice.code != SPACE_RECLAIMED,
        _ => is_of_the_cluster(&notice.code),
    });
    // Only an unfinished update lists its steps.
    let line =
        |notice: &Notice| if notice.in_steps && state.end.is_none() { notice.line(at) } else { notice.advice(at) };
    notices.map(|notice| line(notice).to_string()).collect()
}

/// The time of the request, if the update began much later.
fn early_request(progress: &Progress, began: Timestamp) -> Option<Timestamp> {
    progress.requested_at.filter(|requested_at| began.duration_since(*requested_at).as_secs_f64() > LATE_START_SECONDS)
}

/// The update's start, end and duration. The times are repeated in `zone` if it differs from UTC.
fn when(began: Timestamp, state: &State, history: &History, at: Timestamp, zone: Option<&TimeZone>) -> Html {
    let ended = if state.end.is_some() { ended_at(history.recorded()) } else { None };
    let seconds = ended.unwrap_or(at).duration_since(began).as_secs_f64();
    let other_zone = zone.filter(|zone| zone.to_offset(began).seconds() != 0);
    html! {
        @if ended.is_none() { "Since " }
        (span(began, ended, &TimeZone::UTC)) " UTC"
        @if state.accepted_at.is_some() { ", " (short_seconds(seconds)) }
        @if let Some(zone) = other_zone {
            p.soft { (span(began, ended, zone)) " in " (zone.iana_name().unwrap_or("your time zone")) }
        }
    }
}

pub fn summary(
    title: &str,
    account: &UpdateStatus,
    state: &State,
    history: &History,
    at: Timestamp,
    zone: Option<&TimeZone>,
) -> Html {
    let progress = &account.progress;
    let began = state.accepted_at.or(state.requested_at);
    let requested_earlier = began.and_then(|began| early_request(progress, began));
    let failure = failure(account);
    let actions = follow_up_actions(account, state, history);
    let notices = notice_lines(account, state, at);

    // A requested approval gate is expected, so it is not styled as an alarm.
    let awaits_approval = account.only_awaits_approval();
    let is_alarm = account.problem().is_some() && !awaits_approval;

    html! {
        section.summary.asks[awaits_approval].alarm[is_alarm] data-state=(progress.state().word()) {
            h1 { (title) }
            dl {
                @if let Some(failure) = failure {
                    dt { "Failure" }
                    dd { (failure) }
                }
                dt { "Request" }
                dd { (request_summary(progress, state)) }
                dt { "Requested by" }
                dd {
                    @if let Some(requester) = origins::of_request(history.recorded()) { bdi { (requester.full()) } } @else { "an unknown user" }
                    @if let Some(why) = &progress.why { ": " (quotation(why)) } @else { ", no reason given" }
                    @if let Some(requested_at) = requested_earlier { p.soft { "Requested on " (moment(requested_at)) " UTC" } }
                }
                dt { "Result" }
                dd {
                    strong.badge data-state=(progress.state().word()) { (capitalize(progress.state_word())) }
                    @if let Some(code) = &progress.code { " (" (code) ")" }
                    @if !progress.nodes.is_empty() { ": " (results(progress, history)) }
                    @if let Some(not_undone) = progress.not_undone_in_words() { p { (capitalize(&not_undone)) } }
                }
                @if let Some(began) = began {
                    dt { "When" }
                    dd { (when(began, state, history, at, zone)) }
                }
                @if !notices.is_empty() {
                    dt { "Notices" }
                    dd { ul { @for notice in notices { li { (remedy(&notice)) } } } }
                }
                @if let Some(totals) = &progress.reclaimed {
                    dt { "Disk space" }
                    dd { (capitalize(totals)) }
                }
                @if let Some(writes) = progress.writes_in_words() {
                    dt { "Write availability" }
                    dd { (capitalize(&writes)) }
                }
                @if let Some(drift) = progress.drift_to_correct() {
                    dt { "Drift" }
                    dd {
                        strong { (drift.message) }
                        ul { @for node in &drift.nodes { li { (node) } } }
                    }
                }
                dt { @if state.end.is_some() { "Follow-up" } @else { "Status" } }
                dd {
                    @if actions.is_empty() { @if progress.drift_to_correct().is_some() { "See Drift above" } @else { "None" } }
                    @else { ul { @for what in actions { li { (what) } } } }
                }
            }
        }
    }
}
