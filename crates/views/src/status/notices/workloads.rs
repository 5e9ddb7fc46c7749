//! The warnings and notes about projections and persistent subscriptions that did not continue on a new leader.

use std::collections::BTreeSet;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::notice::{Notice, Severity};
use crate::aggregate::{History, InterruptedWorkloads, Update, Warning, WorkloadKind, WorkloadState};
use crate::domain::reason::Code;
use crate::domain::words::{comma_list, without_code};
use crate::update::event::{Event, PlannedMember};
use crate::update::state::PROJECTIONS_STOPPED;
use crate::{events, quoted};

const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The most names in one message. The stream has all of them.
const NAMES_MAX: usize = 20;

/// `uses_tls` is `None` without a poll, because the stream does not record it.
pub(crate) fn warnings(history: &History, uses_tls: Option<bool>) -> Vec<Warning> {
    let (mut leader, mut warnings, mut reported) = (None::<&PlannedMember>, Vec::new(), BTreeSet::new());
    for (_, event) in events(history.recorded()) {
        match (event, leader) {
            (Event::LeadershipTransferred(e), _) => leader = history.state().member(&e.new_leader),
            (Event::ForeignChangeSeen(e), Some(leader)) if e.what == PROJECTIONS_STOPPED => {
                let names: Vec<&str> = e.found.split(", ").collect();
                warnings.push(stopped_projections(&names, leader, uses_tls));
                reported.extend(names);
            }
            _ => {}
        }
    }
    let Some((workloads, request)) = history.update().workloads().zip(history.state().request.as_ref()) else {
        return warnings;
    };
    let mut stopped = in_state(&workloads.projections, WorkloadState::Stopped);
    stopped.retain(|name| !reported.contains(name));
    let leader = history.state().member(&workloads.leader).filter(|_| !stopped.is_empty());
    warnings.extend(leader.map(|leader| stopped_projections(&stopped, leader, uses_tls)));
    let restart = format!("esdb-rollout apply --cluster {} --strategy restart", quoted(request.cluster.as_str()));
    for kind in WorkloadKind::ALL {
        let is_stuck = workloads.of(kind).stuck == Some(true);
        let (code, found, remedy) = match kind {
            WorkloadKind::Projections if is_stuck => (
                Code::PROJECTIONS_MISSING,
                "projections have not run",
                format!(
                    "the leader ignores requests for them, which only its restart cures: `{restart}`. A \
                     projection's maxAllowedWritesInFlight above 0 can cause this"
                ),
            ),
            WorkloadKind::Projections => (
                Code::PROJECTIONS_MISSING,
                "projections have not run",
                format!("check RunProjections on every voter, then run a rolling restart: `{restart}`"),
            ),
            WorkloadKind::Subscriptions => (
                Code::CONSUMERS_MISSING,
                "subscription groups have had no consumer",
                "restart their consumers, and make them resubscribe when they are disconnected".to_owned(),
            ),
        };
        let missing = in_state(workloads.of(kind), WorkloadState::Missing);
        if is_stuck || !missing.is_empty() {
            let names = if missing.is_empty() { "all of them".to_owned() } else { listed(&missing) };
            let message = format!("{found} since the leader changed: {names}; {remedy}");
            warnings.push(Warning::new(code, workloads.leader.clone(), message));
        }
    }
    warnings
}

/// What an update that has ended could not check.
pub(crate) fn notes(update: &Update) -> impl Iterator<Item = Notice> {
    WorkloadKind::ALL.into_iter().filter_map(|kind| {
        let open = update.workloads().filter(|_| update.state().end.is_some())?.of(kind);
        if open.stuck == Some(true) {
            return None;
        }
        let awaited = in_state(open, WorkloadState::Awaited);
        let why = open.unverified.as_deref().or((!awaited.is_empty()).then_some("the update ended too soon"))?;
        let check = if awaited.is_empty() { "them".to_owned() } else { listed(&awaited) };
        let (noun, why) = (kind.noun(), without_code(why));
        let message = format!("{noun}s were not verified after the leader change ({why}); check {check}");
        Some(Notice::new(Severity::Info, Code::WORKLOADS_NOT_VERIFIED, None, message))
    })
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

fn stopped_projections(names: &[&str], leader: &PlannedMember, uses_tls: Option<bool>) -> Warning {
    let (curl, scheme, hint) = match uses_tls {
        Some(false) => ("curl", "http", ""),
        Some(true) => ("curl -u admin", "https", "; add --cacert FILE for a private CA"),
        None => ("curl -u admin", "https", "; add --cacert FILE for a private CA, or use http without TLS"),
    };
    let (node, address) = (&leader.node, &leader.address);
    let encoded = names.iter().map(|name| utf8_percent_encode(name, PATH_SEGMENT));
    let urls = encoded.map(|name| quoted(&format!("{scheme}://{address}/projection/{name}/command/enable")));
    let message = format!(
        "projections stopped when {node} became the leader: {}; to start them: `{curl} -X POST -d '' {}`{hint}",
        listed(names),
        Vec::from_iter(urls).join(" ")
    );
    Warning::new(Code::PROJECTIONS_STOPPED, node.clone(), message)
}
