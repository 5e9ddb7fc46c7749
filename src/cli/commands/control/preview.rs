//! Shows what `retry` or `rollback` would do, before its question.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Control;
use crate::aggregate::follow_up::{FollowUp, Meaning};
use crate::app::follow_up::Resolved;
use crate::app::tracked::Tracked;
use crate::cli::commands::command::follow_up::describe;
use crate::cli::queries::cluster_polls::{ClusterClients, ClusterPolls};
use crate::domain::ids::{ClusterName, InstanceId, InstanceType};
use crate::domain::instance::InstanceState;
use crate::update::event::{Event, PlannedMember};
use crate::views::operation::noun;
use crate::views::operator_actions::gates_line;
use crate::views::plan::not_yet;
use crate::views::screen::Screen;
use crate::views::status::Status;
use crate::views::trouble::Heard;

/// The time limit for asking EC2.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn screen(control: &Control<'_>, resolved: &Resolved) -> Screen {
    let subject = &resolved.subject;
    let heading = |tracked: &Tracked| tracked.account(&Heard::default(), control.clock).short_heading();
    let mut screen = heading(subject);
    match &resolved.resolution.meaning {
        Meaning::Submit(follow_up) => {
            screen.push(format!("New update: {}", describe(follow_up)));
            let cluster = &follow_up.request.cluster;
            if let Some(latest) = resolved.recent.iter().rfind(|of| of.is_for(cluster) && of.state().plan.is_some()) {
                let (table, outages) =
                    tokio::join!(node_table(control, follow_up, latest), outages(control, cluster, latest));
                screen.append(table);
                screen.push_all(outages);
            }
            screen.push_all(gates_line(follow_up.request.gates.as_deref().unwrap_or_default()));
            screen.push_all(resolved.caveats(follow_up));
            screen.push_all(start(follow_up, control));
        }
        Meaning::Continue { update, .. } if *update != subject.update => {
            screen.push_all(["", "This resumes its rollback."]);
            screen.append(heading(resolved.update(*update)));
        }
        Meaning::Continue { .. } => screen.push("This resumes its rollback."),
        Meaning::Append(Event::RetryRequested(_)) => screen.push("This retries the step that failed."),
        Meaning::Append(Event::RollbackRequested(_)) if subject.history.update().spec().operation.is_reversible() => {
            screen.push(format!("This returns its nodes{}, starting now.", subject.state().rollback_target()));
            screen.push_all(resolved.kept_nodes());
        }
        Meaning::Append(_) => screen.push("This cancels it, and undoes nothing."),
        Meaning::Refuse(_) => {}
    }
    screen
}

/// When the new update starts, if that is worth saying.
fn start(follow_up: &FollowUp, control: &Control<'_>) -> Option<String> {
    if follow_up.spec.rolls_back.is_some() && follow_up.request.window.is_none() {
        let text = "It stops one node at a time, starting now, despite windows and freezes.";
        return Some(text.to_owned());
    }
    not_yet(&follow_up.request, control.clock.wall()).map(|when| format!("It waits: {when}"))
}

/// The notices about members that are down now.
async fn outages(control: &Control<'_>, cluster: &ClusterName, latest: &Tracked) -> Vec<String> {
    let Control { settings, clock, .. } = *control;
    let polls = ClusterPolls { config: &settings.config, clients: Some(settings), clock };
    let poll = polls.poll(cluster, latest.members()).await;
    let status = Status::of(cluster, poll.as_ref(), &latest.history, clock.wall());
    status.notices.iter().map(|notice| notice.advice(clock.wall())).collect()
}

/// Each node's type now and afterwards. The nodes are those of the cluster's `latest` plan.
async fn node_table(control: &Control<'_>, follow_up: &FollowUp, latest: &Tracked) -> Screen {
    let FollowUp { request, spec, .. } = follow_up;
    let described = current_types(control, latest).await;
    let row = |member: &PlannedMember| {
        let node = &member.node;
        let recorded = latest.state().recorded_type(member);
        let (has, label) = described.get(&member.instance).map_or((recorded, " (recorded)"), |has| (has, ""));
        let is_selected = request.selects(node);
        let afterwards = match request.wanted_type(node) {
            Some(wanted) if is_selected && wanted != *has => wanted.to_string(),
            _ if !is_selected
                || spec.operation.is_reversible()
                || request.resumed(node).is_some_and(|node| node.done) =>
            {
                "unchanged".to_owned()
            }
            _ => format!("{has}, after the {}", noun(&spec.operation)),
        };
        vec![node.to_string(), format!("{has}{label}"), afterwards]
    };
    let mut screen = Screen::of_table(&["NODE", "TYPE NOW", "AFTERWARDS"], latest.members().iter().map(row));
    if latest.members().iter().any(|member| !described.contains_key(&member.instance)) {
        screen.push("EC2 did not report every instance, so a recorded type may be outdated.");
    }
    screen
}

/// The types that EC2 reports in time.
async fn current_types(control: &Control<'_>, planned: &Tracked) -> BTreeMap<InstanceId, InstanceType> {
    let ids = planned.members().iter().map(|member| member.instance.clone()).filter(InstanceId::is_known);
    let ids = Vec::from_iter(ids);
    let describe = async {
        let fleet = control.settings.fleet(control.settings.config.clusters.get(planned.cluster()?)?).await?;
        fleet.describe(&ids).await.inspect_err(|error| tracing::debug!(%error, "cannot describe the instances")).ok()
    };
    let instances = tokio::time::timeout(DESCRIBE_TIMEOUT, describe).await.ok().flatten().unwrap_or_default();
    let existing = instances.into_iter().filter(|instance| instance.state != InstanceState::Terminated);
    existing.map(|instance| (instance.id, instance.instance_type)).collect()
}
