//! The status of a cluster: a headline, the members, and the notices. The terminal, the API, the page, the report,
//! alerts and metrics all render this value.

mod unknown_roles;

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::advice::attention::AttentionItem;
use crate::advice::notices::notice::{Notice, Severity};
use crate::advice::steps::{self, Step};
use crate::domain::availability::{Availability, ClusterPoll};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{ClusterName, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code, VOTER_DOWN};
use crate::domain::words::count;
use crate::observed::members::{self, Member};
use crate::recorded::outage::began_unwatched;
use crate::text::codes::is_of_the_cluster;
use crate::text::repair::{DownNode, Repair, repair};
use crate::text::{names, plain, seconds_between, short_seconds};
use crate::update::{Activity, History, Outage};

const NO_QUORUM: &str = "the cluster has NO QUORUM";

/// A lost quorum is certain once a second poll has confirmed it.
const QUORUM_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The cluster's state in one line. `None` if its nodes were not polled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headline: Option<String>,
    /// The same without the cluster's name.
    #[serde(skip)]
    pub summary: Option<String>,
    /// The same for a screen that also shows an update's record.
    #[serde(skip)]
    pub(crate) present_line: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<NodeName>,
    /// Empty if the nodes were not polled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// Most urgent first.
    pub notices: Vec<Notice>,
    /// What to do, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// Everything that needs an operator, most urgent first. Only the status of a whole cluster has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub needs_operator: Vec<AttentionItem>,
    /// The members that are down, although no update has taken them out of service.
    #[serde(skip)]
    pub(crate) down: Vec<Member>,
    /// The number of nodes in service and of all nodes, if any node responds.
    #[serde(skip)]
    pub(crate) in_service: Option<(usize, usize)>,
    #[serde(skip)]
    #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
    pub at: Timestamp,
}

impl Status {
    /// The status of a cluster, from a poll of its nodes and its latest planned update. `history` may be empty.
    pub fn of(cluster: &ClusterName, poll: Option<&ClusterPoll>, history: &History, now: Timestamp) -> Self {
        let members = members::of(poll, history);
        let facts = Facts { members: &members, poll, history, now };
        let leader = members.iter().find(|member| member.state == Some(NodeState::Leader));
        let summary = poll.map(|_| facts.summary(leader));

        let mut status = Self {
            headline: summary.as_ref().map(|summary| plain(&format!("{cluster}: {summary}"))),
            present_line: summary.as_ref().map(|summary| format!("{cluster} now: {summary}")),
            summary,
            leader: leader.map(|leader| leader.name.clone()),
            down: facts.unexpectedly_down().cloned().collect(),
            in_service: facts.has_a_response().then(|| facts.in_service()),
            at: now,
            ..Self::default()
        };

        status.add(facts.quorum_notice(leader));
        status.add(members.iter().filter_map(|member| facts.member_notice(member)));
        status.add(facts.voter_down_with_any_roles());
        status.add(facts.missing_voters().or_else(|| facts.no_response()));
        status.steps = steps::of(&mut status, None, None);

        Self { members: if poll.is_some() { members } else { Vec::new() }, ..status }
    }

    /// Adds notices after those that are at least as urgent.
    pub fn add(&mut self, notices: impl IntoIterator<Item = Notice>) {
        self.notices.extend(notices);
        self.notices.sort_by_key(|notice| notice.severity);
    }

    /// The notices for which an operator is needed.
    pub fn alerts(&self) -> impl Iterator<Item = &Notice> {
        self.notices.iter().filter(|notice| notice.severity == Severity::Alert)
    }

    /// Whether an operator should check the cluster: a member is down or cannot be verified, or no node responds.
    pub fn is_impaired(&self) -> bool {
        let is_serious = |notice: &Notice| {
            let no_node_responds = notice.code == reason::NODE_UNREACHABLE && notice.node.is_none();
            notice.severity == Severity::Alert || no_node_responds
        };
        self.members.iter().chain(&self.down).any(Member::needs_attention)
            || self.notices.iter().any(|notice| is_of_the_cluster(&notice.code) && is_serious(notice))
    }

    /// The notice that no process watches the cluster.
    pub fn unwatched(&self) -> Option<&Notice> {
        self.notices.iter().find(|notice| notice.code == reason::NOT_WATCHED)
    }

    /// The notice about a member that is down, although no update has stopped it.
    pub(crate) fn outage_of(&self, node: &NodeName) -> Option<&Notice> {
        let is_outage = |notice: &&Notice| [VOTER_DOWN, reason::REPLICA_DOWN].contains(&notice.code.as_str());
        self.notices.iter().filter(is_outage).find(|notice| notice.node.as_ref() == Some(node))
    }

    /// The cluster's health in a few words, with its most urgent problem. `None` if its nodes were not polled.
    pub fn brief(&self) -> Option<String> {
        self.headline.as_ref()?;

        let problem = self.notices.iter().find(|notice| is_of_the_cluster(&notice.code)).map(|notice| {
            match (&notice.title, &notice.node) {
                (Some(title), _) => title.clone(),
                (None, Some(node)) => format!("{node} is unreachable"),
                (None, None) => "NO LEADER".to_owned(),
            }
        });

        Some(match (self.in_service, problem) {
            (Some((serving, all)), Some(problem)) => format!("{serving} of {all} in service; {problem}"),
            (Some((serving, all)), None) => format!("{serving} of {all} in service"),
            (None, problem) => problem.unwrap_or_else(|| "no node responds".to_owned()),
        })
    }
}

/// What the headline and the cluster's notices are derived from.
struct Facts<'a> {
    members: &'a [Member],
    poll: Option<&'a ClusterPoll>,
    history: &'a History,
    now: Timestamp,
}

impl Facts<'_> {
    fn has_a_response(&self) -> bool {
        self.poll.is_some_and(ClusterPoll::has_a_response)
    }

    fn is_unfinished(&self) -> bool {
        self.history.state().plan.is_some() && self.history.state().end.is_none()
    }

    fn unexpectedly_down(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_unexpectedly_down())
    }

    /// The open outage of a node, or of the quorum for `None`, that an unfinished update has recorded.
    fn recorded_outage(&self, node: Option<&NodeName>) -> Option<&Outage> {
        if self.is_unfinished() { self.history.update().open_outage(node) } else { None }
    }

    fn voters(&self) -> usize {
        members::expected_voters(self.poll, self.history).unwrap_or_else(|| self.listed_voters())
    }

    /// How many voters can be down without a loss of the quorum.
    fn spare_voters(&self) -> usize {
        self.voters().saturating_sub(1) / 2
    }

    fn listed_voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    /// How many voters neither gossip nor a plan lists.
    fn unlisted_voters(&self) -> usize {
        if self.has_a_response() { self.voters().saturating_sub(self.listed_voters()) } else { 0 }
    }

    fn in_service(&self) -> (usize, usize) {
        (self.members.iter().filter(|m| m.serves).count(), self.members.len() + self.unlisted_voters())
    }

    fn summary(&self, leader: Option<&Member>) -> String {
        if !self.has_a_response() {
            let age = self.history.state().last_at.map(|at| short_seconds(seconds_between(at, self.now)));
            let recorded = age.map(|age| format!("; the last recorded state is {age} old")).unwrap_or_default();
            return format!("this machine cannot reach any node{recorded}");
        }

        let (serving, all) = self.in_service();
        let nodes = count(all, "node");
        let leadership = match leader {
            Some(leader) => format!("leader {}", leader.name),
            None if self.is_leader_unreachable() => {
                return format!("{serving} of {nodes} in service, and this machine cannot reach the leader");
            }
            None if self.is_electing() => return format!("{} of {nodes} up, electing a leader", self.up().count()),
            None => "NO LEADER".to_owned(),
        };
        format!("{serving} of {nodes} in service, {leadership}")
    }

    fn up(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.availability == Availability::Up)
    }

    /// No node has its role during an election, which needs a majority of the voters.
    fn is_electing(&self) -> bool {
        let voters_up = || self.up().filter(|member| member.voter);
        2 * voters_up().count() > self.voters() && voters_up().any(|voter| !voter.serves)
    }

    /// The notice that the cluster has no quorum, or else that it has no leader.
    fn quorum_notice(&self, leader: Option<&Member>) -> Option<Notice> {
        if let Some(notice) = self.lost_quorum() {
            return Some(notice);
        }
        if let Some(notice) = self.lost_quorum_with_any_roles() {
            return Some(notice);
        }
        if leader.is_none() { self.no_leader() } else { None }
    }

    fn lost_quorum(&self) -> Option<Notice> {
        let mut down = Vec::from_iter(self.members.iter().filter(|m| m.voter && !m.is_role_unknown && m.is_down()));
        let recorded = self.recorded_outage(None);

        let is_observed = self.poll_shows_lost_quorum(&down);
        let is_flapping = recorded.is_some_and(|outage| outage.is_flapping);
        let is_recorded = is_flapping || (recorded.is_some() && !self.has_a_response());
        if !is_observed && !is_recorded {
            return None;
        }

        let since = match recorded {
            Some(outage) => Some(outage.since),
            None => self.quorum_lost_at(&down),
        };
        let (title, message) = if is_flapping && !is_observed {
            ("the cluster keeps losing its QUORUM", "it has accepted no writes several times".to_owned())
        } else {
            (NO_QUORUM, self.no_quorum_message(&down))
        };

        // While a majority runs, the update's own node needs no help.
        if !is_observed {
            down.retain(|member| !member.restart_expected);
        }
        let Repair { remedy, command } = self.repair(&down);

        Some(Notice {
            or_earlier: recorded.is_some_and(|outage| began_unwatched(outage, self.history)),
            title: Some(title.to_owned()),
            remedy: Some(remedy),
            command,
            delay: QUORUM_DELAY,
            ..Notice::new(Severity::Alert, Code::QUORUM_LOST, None, message).since(since, self.now)
        })
    }

    fn poll_shows_lost_quorum(&self, voters_down: &[&Member]) -> bool {
        // Without a poll, a member that was recorded as down may be back: the event store needs a quorum to say so.
        if self.poll.is_none() {
            return false;
        }

        let unlisted = self.unlisted_voters();
        // A cluster of one or two voters loses its quorum by plan, which the operator has accepted.
        let is_unplanned = unlisted > 0 || voters_down.iter().any(|member| !member.restart_expected);
        voters_down.len() + unlisted > self.spare_voters() && is_unplanned
    }

    /// When the first voter went down that the cluster could not spare. The unlisted voters count as the earliest, and
    /// those without a known time as the latest.
    fn quorum_lost_at(&self, voters_down: &[&Member]) -> Option<Timestamp> {
        let mut down_since: Vec<Option<Timestamp>> = voters_down.iter().map(|member| member.since).collect();
        down_since.sort_by_key(|since| (since.is_none(), *since));

        let spare = self.spare_voters().saturating_sub(self.unlisted_voters());
        down_since.get(spare).copied().flatten()
    }

    fn no_quorum_message(&self, voters_down: &[&Member]) -> String {
        let nodes: Vec<NodeName> = voters_down.iter().map(|member| member.name.clone()).collect();
        let which = if nodes.is_empty() { String::new() } else { format!(" ({})", names(&nodes)) };
        let lost = (voters_down.len() + self.unlisted_voters()).max(self.spare_voters() + 1);
        let voters = self.voters();
        format!("{lost} of {voters} voters are down{which}, so it accepts no writes")
    }

    /// Whether a node follows a leader, which may be a voter that only this machine cannot reach.
    fn is_leader_unreachable(&self) -> bool {
        let follows = |m: &Member| m.serves || matches!(m.state, Some(NodeState::CatchingUp | NodeState::Clone));
        let is_unreachable = |m: &Member| m.voter && m.availability == Availability::Unreachable;
        self.members.iter().any(follows) && self.members.iter().any(is_unreachable)
    }

    fn no_leader(&self) -> Option<Notice> {
        if !self.has_a_response() || self.is_leader_unreachable() {
            return None;
        }

        let message = "no node that responds is the leader; an election takes a few seconds".to_owned();
        Some(Notice::new(Severity::Warning, Code::NO_LEADER, None, message))
    }

    /// The notice that no node responds, unless the update, EC2 or a TLS error explains that for every member.
    fn no_response(&self) -> Option<Notice> {
        let poll = self.poll?;
        let is_unexplained = |m: &Member| !m.is_down() && !m.restart_expected && m.tls_error.is_none();
        if poll.has_a_response() || !self.members.iter().any(is_unexplained) {
            return None;
        }

        let cause = if poll.nodes.iter().all(|node| node.has_timed_out) { "every request timed out, so " } else { "" };
        let message = format!("{cause}it is unknown whether they are running");
        let remedy = "check this machine's network, such as its VPN, and the cluster's instances".into();
        Some(Notice {
            title: Some("no node responds".to_owned()),
            remedy: Some(remedy),
            ..Notice::new(Severity::Warning, Code::NODE_UNREACHABLE, None, message)
        })
    }

    fn missing_voters(&self) -> Option<Notice> {
        let missing = self.unlisted_voters();
        if missing == 0 {
            return None;
        }

        let mut message = format!("gossip lists only {} of {} voters", self.listed_voters(), self.voters());
        let absent = self.poll.iter().flat_map(|poll| &poll.absent);
        for node in absent.filter(|node| self.members.iter().all(|member| member.address != node.address)) {
            let name = node.name.as_ref().map_or_else(|| format!("seed {}", node.address), ToString::to_string);
            message += &format!("; {name} is missing");
            if let Some(id) = &node.instance
                && let Some(state) = node.instance_state
            {
                message += &format!(", and its instance {id} is {state}");
            }
        }

        Some(Notice {
            title: Some(format!("{} DOWN", if missing == 1 { "a voter is" } else { "voters are" })),
            remedy: Some("check the cluster's instances, and `voters` in the configuration".into()),
            ..Notice::new(Severity::Alert, Code::VOTER_DOWN, None, message)
        })
    }

    /// The notice about a member that is down or unreachable, unless the update has taken it out of service.
    fn member_notice(&self, member: &Member) -> Option<Notice> {
        let node = &member.name;
        let flapping = self.recorded_outage(Some(node)).filter(|outage| outage.is_flapping);
        let is_down = member.is_unexpectedly_down();
        if !is_down && flapping.is_none() {
            return self.unreachable(member);
        }

        let (severity, code) = match (member.is_role_unknown, member.voter) {
            (true, _) => (Severity::Alert, Code::NODE_UNREACHABLE),
            (false, true) => (Severity::Alert, Code::VOTER_DOWN),
            (false, false) => (Severity::Warning, Code::REPLICA_DOWN),
        };
        let cause = if is_down { why_down(member) } else { "it has been down several times within minutes".to_owned() };
        let source = if self.poll.is_none() { "as last recorded, " } else { "" };
        let message = format!("{source}{cause}{}", self.attribution(node));
        let since = flapping.map(|outage| outage.since).or(member.since);
        let notice = Notice {
            title: Some(format!("{node} {}", if is_down { "is DOWN" } else { "keeps going DOWN" })),
            or_earlier: member.or_earlier,
            down: vec![node.clone()],
            ..Notice::new(severity, code, Some(node), message).since(since, self.now)
        };

        // The update is the repair, and a start from outside would interfere with it.
        if self.is_restarting(node) {
            return Some(notice);
        }

        // Without gossip or a plan, the quorum may need any of the nodes that are down.
        let lacks_roles = !self.has_a_response() && self.history.state().plan.is_none();
        let to_repair = if lacks_roles { self.unexpectedly_down().collect() } else { vec![member] };
        let Repair { remedy, command } = self.repair(&to_repair);
        Some(Notice { remedy: Some(remedy), command, ..notice })
    }

    fn is_restarting(&self, node: &NodeName) -> bool {
        let current = self.history.update().current_node();
        self.is_unfinished()
            && current.is_some_and(|current| current.node == node && current.activity == Activity::Restarting)
    }

    /// Whether the update stopped a node that is down, to follow the cause. The stream may be older than the poll: by a
    /// moment, in which the current node can be stopped, or by any time if this machine is cut off.
    fn attribution(&self, node: &NodeName) -> &'static str {
        let update = self.history.update();
        let state = self.history.state();
        let is_about_to_stop = update.current_node().is_some_and(|current| current.node == node)
            && !state.stands_still()
            && state.parked.is_none();
        let may_be_unread = (is_about_to_stop || !self.has_a_response()) && update.open_outage(Some(node)).is_none();

        if !self.is_unfinished() {
            ""
        } else if self.is_restarting(node) {
            "; it was down before this update began to restart it"
        } else if may_be_unread && !update.spec().operation.leaves_the_node_serving() {
            "; it is unknown whether this update stopped it"
        } else {
            "; this update did not stop it"
        }
    }

    fn unreachable(&self, member: &Member) -> Option<Notice> {
        if member.availability != Availability::Unreachable {
            return None;
        }

        let node = &member.name;
        let warning = |message| Notice::new(Severity::Warning, Code::NODE_UNREACHABLE, Some(node), message);
        if let Some(error) = &member.tls_error {
            return Some(Notice {
                remedy: Some("check that `ca_file` has the CA of the node's certificate".into()),
                ..warning(format!("this machine cannot verify {node}: {error}"))
            });
        }
        if !self.has_a_response() || member.restart_expected {
            return None;
        }

        let address = &member.address;
        let has_timed_out = self.poll.and_then(|poll| poll.node(address)).is_some_and(|node| node.has_timed_out);
        let cause = if has_timed_out { " (the request timed out)" } else { "" };
        Some(warning(format!("this machine cannot reach {node} at {address}{cause}, but its peers report it alive")))
    }

    fn repair(&self, down: &[&Member]) -> Repair {
        let down = down.iter().map(|member| DownNode {
            name: &member.name,
            instance: member.instance.as_ref(),
            instance_state: member.instance_state,
        });
        repair(&Vec::from_iter(down), self.poll, self.history.state())
    }
}

fn why_down(member: &Member) -> String {
    match member.instance_state {
        Some(InstanceState::Running) => "its instance is running, but its process does not respond".to_owned(),
        Some(state) => format!("its instance is {state}"),
        None => "it does not respond, and its peers report it dead".to_owned(),
    }
}
