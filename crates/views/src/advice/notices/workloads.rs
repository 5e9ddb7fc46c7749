//! The warnings and notes about projections and persistent subscriptions that did not continue on a new leader.

use std::collections::BTreeSet;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::notice::{Notice, Severity};
use crate::domain::ids::ClusterName;
use crate::domain::reason::{Code, PROJECTIONS_STOPPED};
use crate::domain::words::{comma_list, without_code};
use crate::event::{Event, InterruptedWorkloads, PlannedMember, WorkloadKind, WorkloadState, Workloads};
use crate::recorded::events;
use crate::text;
use crate::text::line::Text;
use crate::text::quoted;
use crate::text::suggestion::Suggestion;
use crate::update::{History, Update, Warning};

const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The most names in one message. The stream has all of them.
const NAMES_MAX: usize = 20;

/// `uses_tls` is `None` without a poll, because the stream does not record it.
pub(crate) fn warnings(history: &History, uses_tls: Option<bool>) -> Vec<Warning<Text>> {
    let state = history.state();
    let mut warnings = Vec::new();

    let mut leader: Option<&PlannedMember> = None;
    let mut reported = BTreeSet::new();
    for (_, event) in events(history.recorded()) {
        match (event, leader) {
            (Event::LeadershipTransferred(e), _) => leader = state.member(&e.new_leader),
            (Event::ForeignChangeSeen(e), Some(leader)) if e.what == PROJECTIONS_STOPPED => {
                let names: Vec<&str> = e.found.split(", ").collect();
                warnings.push(stopped_projections(&names, leader, uses_tls));
                reported.extend(names);
            }
            _ => {}
        }
    }

    let Some(workloads) = history.update().workloads() else { return warnings };
    let Some(request) = &state.request else { return warnings };

    let mut stopped = in_state(&workloads.projections, WorkloadState::Stopped);
    stopped.retain(|name| !reported.contains(name));
    if !stopped.is_empty()
        && let Some(leader) = state.member(&workloads.leader)
    {
        warnings.push(stopped_projections(&stopped, leader, uses_tls));
    }

    warnings.extend(WorkloadKind::ALL.into_iter().filter_map(|kind| not_continued(workloads, kind, &request.cluster)));
    warnings
}

/// The warning about the workloads of one kind that are stuck or missing on the new leader.
fn not_continued(workloads: &Workloads, kind: WorkloadKind, cluster: &ClusterName) -> Option<Warning<Text>> {
    let is_stuck = workloads.of(kind).stuck == Some(true);
    let missing = in_state(workloads.of(kind), WorkloadState::Missing);
    if !is_stuck && missing.is_empty() {
        return None;
    }

    let (code, symptom) = match kind {
        WorkloadKind::Projections => (Code::PROJECTIONS_MISSING, "projections have not run"),
        WorkloadKind::Subscriptions => (Code::CONSUMERS_MISSING, "subscription groups have had no consumer"),
    };
    let restart = Suggestion::Arguments(format!("apply --cluster {} --strategy restart", quoted(cluster.as_str())));
    let remedy = match kind {
        WorkloadKind::Projections if is_stuck => text!(
            "the leader ignores requests for them, which only its restart cures: `{}`. A \
             projection's maxAllowedWritesInFlight above 0 can cause this",
            restart
        ),
        WorkloadKind::Projections => {
            text!("check RunProjections on every voter, then run a rolling restart: `{}`", restart)
        }
        WorkloadKind::Subscriptions => {
            "restart their consumers, and make them resubscribe when they are disconnected".into()
        }
    };

    let names = if missing.is_empty() { "all of them".to_owned() } else { listed(&missing) };
    let message = text!("{symptom} since the leader changed: {names}; {}", remedy);
    Some(Warning::new(code, workloads.leader.clone(), message))
}

/// What an update that has ended could not check.
pub(crate) fn notes(update: &Update) -> impl Iterator<Item = Notice> {
    WorkloadKind::ALL.into_iter().filter_map(|kind| not_verified(update, kind))
}

fn not_verified(update: &Update, kind: WorkloadKind) -> Option<Notice> {
    let interrupted = update.workloads()?.of(kind);
    let has_ended = update.state().end.is_some();
    if !has_ended {
        return None;
    }

    // `not_continued` warns about stuck workloads instead.
    let is_stuck = interrupted.stuck == Some(true);
    if is_stuck {
        return None;
    }

    let awaited = in_state(interrupted, WorkloadState::Awaited);
    let why = match interrupted.unverified.as_deref() {
        Some(why) => why,
        None if !awaited.is_empty() => "the update ended too soon",
        // Nothing is left to verify.
        None => return None,
    };

    let noun = kind.noun();
    let why = without_code(why);
    let check = if awaited.is_empty() { "them".to_owned() } else { listed(&awaited) };
    let message = format!("{noun}s were not verified after the leader change ({why}); check {check}");
    Some(Notice::new(Severity::Info, Code::WORKLOADS_NOT_VERIFIED, None, message))
}

fn in_state(open: &InterruptedWorkloads, state: WorkloadState) -> Vec<&str> {
    open.names.iter().filter(|(_, its)| **its == state).map(|(name, _)| name.as_str()).collect()
}

fn listed(names: &[&str]) -> String {
    let shown = without_code(&comma_list(names.iter().take(NAMES_MAX)));
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn stopped_projections(names: &[&str], leader: &PlannedMember, uses_tls: Option<bool>) -> Warning<Text> {
    let (curl, scheme, hint) = match uses_tls {
        Some(false) => ("curl", "http", ""),
        Some(true) => ("curl -u admin", "https", "; add --cacert FILE for a private CA"),
        None => ("curl -u admin", "https", "; add --cacert FILE for a private CA, or use http without TLS"),
    };
    let PlannedMember { node, address, .. } = leader;
    let encoded = names.iter().map(|name| utf8_percent_encode(name, PATH_SEGMENT));
    let urls = encoded.map(|name| quoted(&format!("{scheme}://{address}/projection/{name}/command/enable")));

    let start = Suggestion::Shell(format!("{curl} -X POST -d '' {}", Vec::from_iter(urls).join(" ")));
    let message =
        text!("projections stopped when {node} became the leader: {}; to start them: `{}`{hint}", listed(names), start);
    Warning::new(Code::PROJECTIONS_STOPPED, node.clone(), message)
}
