//! The summary section: what was requested, by whom and why, the result, the times, and any follow-up actions.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{Markup, html};

use super::nodes::{left_in, result};
use super::text::{capitalize, list, moment, quotation, remedy, span, who};
use crate::aggregate::{History, Operation};
use crate::domain::ids::{ClusterName, InstanceId, NodeName};
use crate::domain::reason;
use crate::domain::words::count;
use crate::update::event::{Event, NodeResult};
use crate::update::state::{Body, End, Recorded, State};
use crate::views::notice::{Notice, Severity};
use crate::views::operation::{noun, options, with_arguments};
use crate::views::overview::Overview;
use crate::views::progress::Progress;
use crate::views::short_seconds;
use crate::views::status::is_of_the_cluster;
use crate::views::steps::marked_lines;
use crate::views::trouble::Account;
use crate::views::update_notices::SPACE_RECLAIMED;
use crate::views::update_state::UpdateState;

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
pub fn title(account: &Account, state: &State, at: Timestamp) -> String {
    let (progress, word) = (&account.progress, account.progress.state_word());
    let cluster = progress.cluster.as_ref().map_or("an unknown cluster", ClusterName::as_str);
    let down: Vec<&str> = progress.not_running.iter().map(NodeName::as_str).collect();
    let run = match down.len() {
        0 => "All nodes are running.".to_owned(),
        1 => format!("{} is not running.", list(&down)),
        _ => format!("{} are not running.", list(&down)),
    };
    if let (None, Some(problem)) = (&state.end, account.status.alerts().next()) {
        return format!("The update of {cluster} needs attention: {}.", problem.headline(at));
    }
    match &state.end {
        Some(End::Completed(_)) if down.is_empty() => match progress.warnings.len() {
            0 => completed(progress, state, cluster),
            some => format!("The update of {cluster} completed with {}.", count(some, "warning")),
        },
        Some(End::Completed(_)) => format!("The update of {cluster} completed. {run}"),
        Some(End::Failed(_)) => format!("The update of {cluster} failed. {run}"),
        Some(End::Cancelled(_) | End::Superseded(_)) if state.plan.is_none() => {
            format!("The update of {cluster} was {word} before it started. Nothing was changed.")
        }
        Some(End::Cancelled(_)) => format!("The update of {cluster} was {word}. {run}"),
        Some(End::Superseded(_)) => format!("The update of {cluster} was superseded by another update. {run}"),
        Some(End::Rejected(_)) => format!("The update of {cluster} was rejected. Nothing was changed."),
        None if progress.rollback.is_some() => format!("The rollback of {cluster} is {word}."),
        None => format!("The update of {cluster} is {word}."),
    }
}

fn completed(progress: &Overview, state: &State, cluster: &str) -> String {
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
fn request_summary(progress: &Overview, state: &State) -> Markup {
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
        let label = result(node, progress.in_hand.as_ref() == Some(&node.name), history);
        match counted.iter_mut().find(|(known, _)| *known == label) {
            Some((_, count)) => *count += 1,
            None => counted.push((label, 1)),
        }
    }
    let counted: Vec<String> = counted.into_iter().map(|(label, number)| format!("{number} {label}")).collect();
    counted.join(", ")
}

/// Instances that may still have the update's tag, which would block the next update.
fn tagged(history: &[Recorded]) -> Vec<&InstanceId> {
    let mut tagged: BTreeMap<&InstanceId, bool> = BTreeMap::new();
    for recorded in history {
        let Body::Event(event) = &recorded.body else { continue };
        if let Event::Untagged(e) = &**event {
            tagged.insert(&e.instance, e.code.is_some());
        }
    }
    tagged.into_iter().filter_map(|(instance, stands)| stands.then_some(instance)).collect()
}

/// The follow-up actions for the operator, most urgent first.
fn follow_up_actions(
    account @ Account { progress, absences, status, .. }: &Account,
    state: &State,
    history: &History,
) -> Vec<Markup> {
    let update = progress.update;
    let mut actions: Vec<Markup> =
        progress.warnings.iter().map(|warning| html! { strong { "Warning: " } (warning.message) }).collect();
    let Some(end) = &state.end else {
        if let Some(why) = &progress.waiting {
            let advice = why.remedy.as_ref().filter(|_| !account.is_wait_in_steps());
            actions.push(html! { (capitalize(progress.state_word())) ": " (why.detail) @if let Some(what) = advice { ". " (remedy(what)) } });
        }
        actions.extend(marked_lines(&status.steps).iter().map(|step| remedy(step)));
        return actions;
    };
    for left in absences {
        actions.push(
            html! { bdi { (left.node) } " is not running" @if let Some(what) = &left.remedy { ". " (remedy(what)) } },
        );
    }
    actions.extend(progress.remedy.as_ref().map(|text| remedy(text)));
    actions.extend(
        progress.reasons.iter().map(|reason| html! { "Rejected: " (reason.found) ". " (remedy(&reason.remedy)) }),
    );
    for node in progress.nodes.iter().filter(|node| node.result != NodeResult::Failed) {
        let is_done = matches!(node.result, NodeResult::Updated | NodeResult::Skipped);
        let expected =
            if is_done && progress.state() != UpdateState::RolledBack { &node.to_type } else { &node.from_type };
        if node.instance_type != *expected {
            actions.push(html! {
                "Check that this is intended: " bdi { (node.name) } " was left as " (node.instance_type) " instead of " (expected)
            });
        }
        actions.extend(left_in(node, history).map(|how| html! { "Check " bdi { (node.name) } ": " (how) }));
    }
    for instance in tagged(history.recorded()) {
        actions.push(html! {
            "The tag of this update may still be on the instance and would block the next update. Remove it: "
            code { "aws ec2 delete-tags" (state.region_option()) " --resources " (instance) " --tags Key=esdb-rollout:update" }
        });
    }
    let changed = state.left_changed().count();
    let is_half_done = changed > 0 && changed < progress.nodes.len();
    let keeps_types = progress.operation().is_some_and(|operation| !operation.is_reversible());
    let is_unfinished_task = keeps_types && state.remaining().next().is_some();
    match end {
        End::Superseded(e) => {
            actions.push(html! { "Check the superseding update: " code { "esdb-rollout report " (e.superseded_by) } });
        }
        // A retry would try the same type again.
        End::Failed(e) if e.code == reason::CANARY_FAILED && changed > 0 => actions.push(html! {
            "The new instance type is still on " (count(changed, "node")) ". To roll back" (state.rollback_target()) ": "
            code { "esdb-rollout rollback " (update) }
        }),
        End::Cancelled(_) | End::Failed(_) if is_half_done => {
            actions.push(html! {
                "The new instance type is on " (changed) " of " (count(progress.nodes.len(), "node")) ". To update the rest: "
                code { "esdb-rollout retry " (update) }
            });
            actions.push(html! { "Or, to roll back" (state.rollback_target()) ": " code { "esdb-rollout rollback " (update) } });
        }
        End::Cancelled(_) if is_unfinished_task => {
            actions.push(
                html! { "Not every node was finished. To finish the update: " code { "esdb-rollout retry " (update) } },
            );
        }
        End::Completed(_) | End::Failed(_) | End::Cancelled(_) | End::Rejected(_) => {}
    }
    actions
}

pub fn summary(
    title: &str,
    account @ Account { progress, status, .. }: &Account,
    state: &State,
    history: &History,
    at: Timestamp,
    zone: Option<&TimeZone>,
) -> Markup {
    let began = state.accepted_at.or(state.requested_at);
    let ended = state.end.as_ref().and_then(|_| ended_at(history.recorded()));
    let elsewhere = zone.zip(began).filter(|(zone, began)| zone.to_offset(*began).seconds() != 0);
    let asked_before = progress
        .requested_at
        .zip(began)
        .filter(|(asked, began)| began.duration_since(*asked).as_secs_f64() > LATE_START_SECONDS);
    let actions = follow_up_actions(account, state, history);
    // Warnings, the update's own problem and the reclaimed space have rows of their own.
    let notices = status.notices.iter().filter(|notice| match notice.severity {
        Severity::Info => notice.code != SPACE_RECLAIMED,
        _ => is_of_the_cluster(&notice.code),
    });
    let notices: Vec<&Notice> = notices.collect();
    // Only an unfinished update lists its steps.
    let worded = |n: &Notice| if n.in_steps && state.end.is_none() { n.line(at) } else { n.advice(at) };
    // A requested approval gate is expected, so it is not styled as an alarm.
    let asks = account.only_awaits_approval();
    html! {
        section.summary.asks[asks].alarm[account.problem().is_some() && !asks] data-state=(progress.state().word()) {
            h1 { (title) }
            dl {
                @if let Some(failure) = &progress.task_failure {
                    dt { "Failure" }
                    dd {
                        strong { (capitalize(&failure.message)) }
                        @if !failure.output.is_empty() { pre.output { (failure.output.join("\n")) } }
                    }
                }
                dt { "Request" }
                dd { (request_summary(progress, state)) }
                dt { "Requested by" }
                dd {
                    (who(progress.by.as_deref()))
                    @if let Some(why) = &progress.why { ": " (quotation(why)) } @else { ", no reason given" }
                    @if let Some((asked, _)) = asked_before { p.soft { "Requested on " (moment(asked)) " UTC" } }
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
                    dd {
                        @if ended.is_none() { "Since " }
                        (span(began, ended, &TimeZone::UTC)) " UTC"
                        @if state.accepted_at.is_some() { ", " (short_seconds(ended.unwrap_or(at).duration_since(began).as_secs_f64())) }
                        @if let Some((zone, _)) = elsewhere {
                            p.soft { (span(began, ended, zone)) " in " (zone.iana_name().unwrap_or("your time zone")) }
                        }
                    }
                }
                @if !notices.is_empty() {
                    dt { "Notices" }
                    dd { ul { @for notice in notices { li { (remedy(&worded(notice))) } } } }
                }
                @if let Some(totals) = progress.reclaimed_in_words() {
                    dt { "Disk space" }
                    dd { (capitalize(totals)) }
                }
                @if let Some(writes) = progress.writes_in_words() {
                    dt { "Write availability" }
                    dd { (capitalize(&writes)) }
                }
                @if let Some(drift) = &progress.drift {
                    dt { "Drift" }
                    dd {
                        strong { (drift.message) }
                        ul { @for node in &drift.nodes { li { (node) } } }
                    }
                }
                dt { @if state.end.is_some() { "Follow-up" } @else { "Status" } }
                dd {
                    @if actions.is_empty() { @if progress.drift.is_some() { "See Drift above" } @else { "None" } }
                    @else { ul { @for what in actions { li { (what) } } } }
                }
            }
        }
    }
}
