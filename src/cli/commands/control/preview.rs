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
use crate::views::status::Status;
use crate::views::trouble::Heard;
use crate::views::{columns, plain};

/// The time limit for asking EC2.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn text(control: &Control<'_>, resolved: &Resolved) -> String {
    let subject = &resolved.subject;
    let mut lines = vec![heading(subject, control)];
    match &resolved.resolution.meaning {
        Meaning::Submit(follow_up) => {
            lines.push(format!("New update: {}", describe(follow_up)));
            let cluster = &follow_up.request.cluster;
            if let Some(latest) = resolved.recent.iter().rfind(|of| of.is_for(cluster) && of.state().plan.is_some()) {
                let (table, outages) =
                    tokio::join!(node_table(control, follow_up, latest), outages(control, cluster, latest));
                lines.push(table);
                lines.extend(outages);
            }
            lines.extend(gates_line(follow_up.request.gates.as_deref().unwrap_or_default()));
            lines.extend(resolved.caveats(follow_up).iter().map(|caveat| plain(caveat)));
            lines.extend(start(follow_up, control));
        }
        Meaning::Continue { update, .. } if *update != subject.update => {
            lines.push(format!("\nThis resumes its rollback.\n{}", heading(resolved.update(*update), control)));
        }
        Meaning::Continue { .. } => lines.push("This resumes its rollback.".to_owned()),
        Meaning::Append(Event::RetryRequested(_)) => lines.push("This retries the step that failed.".to_owned()),
        Meaning::Append(Event::RollbackRequested(_)) if subject.history.update().spec().operation.is_reversible() => {
            lines.push(plain(&format!("This returns its nodes{}, starting now.", subject.state().rollback_target())));
            lines.extend(resolved.kept_nodes().iter().map(|sentence| plain(sentence)));
        }
        Meaning::Append(_) => lines.push("This cancels it, and undoes nothing.".to_owned()),
        Meaning::Refuse(_) => {}
    }
    lines.join("\n")
}

fn heading(tracked: &Tracked, control: &Control<'_>) -> String {
    let when = tracked.state().requested_at.map(|at| format!(", requested {}", at.strftime("%Y-%m-%d %H:%M UTC")));
    let headline = plain(&tracked.account(&Heard::default(), control.clock).progress.headline());
    format!("Update {}{}\n{headline}", tracked.update, when.unwrap_or_default())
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
async fn node_table(control: &Control<'_>, follow_up: &FollowUp, latest: &Tracked) -> String {
    let FollowUp { request, spec, .. } = follow_up;
    let described = current_types(control, latest).await;
    let row = |member: &PlannedMember| {
        let node = &member.node;
        let recorded = latest.state().types.get(node).unwrap_or(&member.old_type);
        let (has, label) = described.get(&member.instance).map_or((recorded, " (recorded)"), |has| (has, ""));
        let is_selected = request.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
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
        vec![plain(node.as_str()), plain(&format!("{has}{label}")), plain(&afterwards)]
    };
    let titles = Vec::from(["NODE", "TYPE NOW", "AFTERWARDS"].map(String::from));
    let table = columns(&Vec::from_iter([titles].into_iter().chain(latest.members().iter().map(row))));
    let is_complete = latest.members().iter().all(|member| described.contains_key(&member.instance));
    let caveat =
        if is_complete { "" } else { "\nEC2 did not report every instance, so a recorded type may be outdated." };
    format!("{}{caveat}", table.trim_end())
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
