//! What runs where in a cluster: one row for each member, and the cause of every value that is unknown.
//!
//! It combines a `ClusterPoll`, the survey's matching of instances, and each node's `/stats`. Each of those reads can
//! fail alone.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::advice::cluster::Status;
use crate::advice::notices::notice::Notice;
use crate::domain::availability::{Availability, ClusterPoll};
use crate::domain::cluster::NodeState;
use crate::domain::disk::{Disk, gigabytes};
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName};
use crate::domain::instance::{FenceValue, TypeDetails};
use crate::lifecycle::observed::SurveyedMember;
use crate::observed::members::Member;
use crate::text;
use crate::text::line::Text;
use crate::text::names;
use crate::text::screen::{Screen, roughly};
use crate::text::suggestion::Suggestion;
use crate::update::History;

const UNKNOWN: &str = "unknown";

/// What EC2 reports about a cluster.
#[derive(Clone, Debug, Default)]
pub struct Instances {
    pub members: BTreeMap<NodeName, SurveyedMember>,
    pub types: BTreeMap<InstanceType, TypeDetails>,
    /// Why a member or a type is missing.
    pub problems: Vec<String>,
}

impl Instances {
    fn at(&self, address: &Address) -> Option<(&NodeName, &SurveyedMember)> {
        self.members.iter().find(|(_, member)| member.address == *address)
    }

    /// A notice's line. The codes of an outage mean that no update has stopped the node, so a fencing tag replaces them.
    fn explain(&self, notice: &Notice, now: Timestamp) -> Text {
        let tag = notice.node.as_ref().and_then(|node| self.members.get(node)?.instance.fence());
        match tag.and_then(|tag| FenceValue::parse(tag).update) {
            Some(update) if notice.title.is_some() => text!(
                "{}: {}. An update has tagged it: {}",
                notice.headline(now),
                &notice.message,
                Suggestion::Status(update)
            ),
            Some(_) | None => notice.line(now),
        }
    }
}

/// What a node reports in `/stats`.
#[derive(Clone, Debug, Default)]
pub struct NodeStatistics {
    pub uptime: Option<Duration>,
    /// The machine's 15-minute load average.
    pub load: Option<f64>,
    /// The memory of the server process.
    pub memory_bytes: Option<u64>,
    pub disk: Option<Disk>,
    pub error: Option<String>,
}

impl NodeStatistics {
    /// Why a value is unknown.
    fn problem(&self) -> Option<&str> {
        match (&self.error, self.uptime, self.memory_bytes, &self.disk) {
            (Some(error), ..) => Some(error),
            (None, Some(_), Some(_), Some(_)) if self.load.is_some() => None,
            (None, None, None, None) => Some("/stats is denied or disabled; check the cluster's `credentials_file`"),
            (None, ..) => Some("/stats lacks a value, or this server version reports it wrongly"),
        }
    }
}

/// A member. `None` is unknown.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRow {
    pub name: NodeName,
    pub address: Address,
    /// `None` while the node is not in service.
    pub role: Option<&'static str>,
    pub state: Option<NodeState>,
    pub availability: Availability,
    pub instance: Option<InstanceId>,
    pub instance_type: Option<InstanceType>,
    pub zone: Option<String>,
    pub version: Option<String>,
    pub uptime_seconds: Option<u64>,
    pub vcpus: Option<u32>,
    pub load: Option<f64>,
    pub memory_used_bytes: Option<u64>,
    pub memory_total_bytes: Option<u64>,
    pub disk_used_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
}

impl NodeRow {
    fn of(member: &Member, poll: &ClusterPoll, instances: &Instances, reported: &NodeStatistics) -> Self {
        let instance = instances.at(&member.address).map(|(_, surveyed)| &surveyed.instance);
        let size = instance.and_then(|instance| instances.types.get(&instance.instance_type));
        Self {
            name: member.name.clone(),
            address: member.address.clone(),
            role: member.role_word(),
            state: member.state,
            availability: member.availability,
            instance: member.instance.clone(),
            instance_type: instance.map(|instance| instance.instance_type.clone()),
            zone: instance.and_then(|instance| instance.zone.clone()),
            version: poll.node(&member.address).and_then(|node| node.version.clone()),
            uptime_seconds: reported.uptime.map(|uptime| uptime.as_secs()),
            vcpus: size.and_then(|size| size.vcpus),
            load: reported.load,
            memory_used_bytes: reported.memory_bytes,
            memory_total_bytes: size.and_then(|size| size.memory_mib).map(|mib| mib << 20),
            disk_used_bytes: reported.disk.as_ref().map(|disk| disk.total.saturating_sub(disk.available)),
            disk_total_bytes: reported.disk.as_ref().map(|disk| disk.total),
        }
    }

    fn cells(&self) -> Vec<String> {
        let role = match (self.role, self.state, self.availability) {
            (Some(role), ..) => role.to_owned(),
            (None, Some(state), _) => state.to_string(),
            (None, None, Availability::Down) => "DOWN".to_owned(),
            (None, None, _) => "unreachable".to_owned(),
        };

        let memory = percent(self.memory_used_bytes, self.memory_total_bytes);
        let values = [
            self.instance_type.as_ref().map(ToString::to_string),
            self.zone.clone(),
            self.version.clone(),
            self.uptime_seconds.map(roughly),
            self.vcpus.map(|vcpus| vcpus.to_string()),
            self.load.map(|load| format!("{load:.1}")),
            memory.or(self.memory_used_bytes.map(gigabytes)),
            percent(self.disk_used_bytes, self.disk_total_bytes),
        ];
        let values = values.map(|value| value.unwrap_or_else(|| UNKNOWN.to_owned()));
        [self.name.to_string(), role].into_iter().chain(values).collect()
    }
}

/// One line for each reason why nodes have not reported a value, with the names of those nodes.
fn unknown_value_lines(nodes: &[NodeRow], statistics: &BTreeMap<Address, NodeStatistics>) -> Vec<Text> {
    let mut by_cause: BTreeMap<&str, Vec<NodeName>> = BTreeMap::new();
    for node in nodes {
        if let Some(cause) = statistics.get(&node.address).and_then(NodeStatistics::problem) {
            by_cause.entry(cause).or_default().push(node.name.clone());
        }
        if node.state.is_some() && node.version.is_none() {
            by_cause.entry("gossip has no version before 23.10").or_default().push(node.name.clone());
        }
    }

    by_cause.iter().map(|(cause, nodes)| text!("{}: {cause}", names(nodes))).collect()
}

fn percent(used: Option<u64>, total: Option<u64>) -> Option<String> {
    let used = u128::from(used?);
    let total = u128::from(total?);
    let percent = (used * 100).checked_div(total)?;
    Some(format!("{percent}%"))
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    pub cluster: ClusterName,
    pub headline: String,
    pub nodes: Vec<NodeRow>,
    /// One line for each cause of an unknown value.
    pub problems: Vec<Text>,
    /// Whether the cluster has an outage, which may be that of a voter that gossip no longer lists.
    #[serde(skip)]
    has_an_outage: bool,
}

impl Inventory {
    /// A cluster whose nodes could not be asked.
    pub fn unreadable(cluster: &ClusterName, cause: String) -> Self {
        let headline = format!("{cluster}: {UNKNOWN}");
        Self {
            cluster: cluster.clone(),
            headline,
            nodes: Vec::new(),
            problems: vec![cause.into()],
            has_an_outage: false,
        }
    }

    pub fn of(
        cluster: &ClusterName,
        mut poll: ClusterPoll,
        instances: &Instances,
        statistics: &BTreeMap<Address, NodeStatistics>,
        now: Timestamp,
    ) -> Self {
        for node in poll.nodes.iter_mut().chain(&mut poll.absent) {
            if let Some((name, SurveyedMember { instance, .. })) = instances.at(&node.address) {
                node.name = Some(name.clone());
                node.instance = Some(instance.id.clone());
                node.instance_state = Some(instance.state);
            }
        }
        let status = Status::of(cluster, Some(&poll), &History::default(), now);

        let row = |member: &Member| {
            let reported = statistics.get(&member.address).cloned().unwrap_or_default();
            NodeRow::of(member, &poll, instances, &reported)
        };
        // Without gossip, a seed is known to be a member only by its instance.
        let members = status.members.iter().filter(|member| poll.has_a_response() || member.instance.is_some());
        let nodes: Vec<NodeRow> = members.map(row).collect();

        let mut problems: Vec<Text> = status.notices.iter().map(|notice| instances.explain(notice, now)).collect();
        problems.extend(instances.problems.iter().map(|problem| text!("EC2: {problem}")));
        problems.extend(unknown_value_lines(&nodes, statistics));

        let has_an_outage = status.alerts().next().is_some();
        Self { cluster: cluster.clone(), headline: status.headline.unwrap_or_default(), nodes, problems, has_an_outage }
    }

    /// Whether any node has responded.
    pub fn has_a_response(&self) -> bool {
        self.nodes.iter().any(|node| node.state.is_some())
    }

    pub fn is_in_service(&self) -> bool {
        !self.has_an_outage && self.nodes.iter().all(|node| node.role.is_some())
    }

    pub fn screen(&self) -> Screen {
        let mut screen = Screen::of_lines([self.headline.as_str()]);
        if !self.nodes.is_empty() {
            let titles = ["NODE", "ROLE", "TYPE", "ZONE", "VERSION", "UP", "VCPUS", "LOAD", "MEMORY", "DISK"];
            screen.append(Screen::of_table(&titles, self.nodes.iter().map(NodeRow::cells)));
        }
        screen.push_all(self.problems.clone());
        screen
    }
}
