//! One observer's record of a cluster: each node's own gossip entry, its view of the others, and their history.
//!
//! [`ClusterWatch::absorb`] records poll results in arrival order, and everything else is computed from that state.
//! A *refresh* is a new version of a node's own gossip entry, recognised by its timestamp. Memory is bounded, because
//! only a fixed number of refreshes is kept per node.

mod license;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use self::license::LicensePoll;
pub(crate) use self::verdicts::Threshold;
use super::catch_up::{Delay, LeaderSamples};
use super::cluster::{MemberEntry, NodeState, ReplicaSubscription, View};
use super::disk::Disk;
use super::ids::{Address, NodeName, ProcessId};
use super::license::License;
use super::membership::Gossip;
use super::survey_details::SurveyDetails;
use super::time::Moment;

/// The timeout for one request to a node.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// The age at which a response is stale: the polling interval plus the call timeout (3 s), with a margin.
pub const ANSWER_MAX_AGE: Duration = Duration::from_secs(4);

/// How long a node must be unresponsive to count as down.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(10);

/// After this long without a license query, the next one begins a new wait for a valid license.
const LICENSE_GAP: Duration = Duration::from_secs(30);

/// The number of refreshes kept per node. The rules need three, and the rest show a trend.
const REFRESHES_KEPT: usize = 16;

/// The number of processes per node whose first entry is kept. A node that truncates its log exits up to twice before
/// it follows.
const PROCESSES_KEPT: usize = 8;

/// The result of polling one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The node responded to `/gossip`. `live` is whether `/health/live` returned 204, if it was polled and responded.
    View { view: View, live: Option<bool> },
    /// The poll failed, with this error message.
    Silent { why: String },
}

/// One refresh of a node's own gossip entry, with the leaders that its view listed meanwhile.
#[derive(Clone, Debug, PartialEq)]
pub struct Refresh {
    /// When the refresh was first observed.
    pub at: Moment,
    pub own: MemberEntry,
    /// The distinct lists of live leaders that polls returned during this refresh.
    pub looks: Vec<Vec<ProcessId>>,
    /// The lag at that time. `None` for the leader itself, or without recent leader samples.
    pub delay: Option<Delay>,
}

/// The first observed gossip entry of a process, combined with the worst values observed since. Used to determine
/// whether the node kept its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstSeen {
    pub process: ProcessId,
    pub at: Moment,
    pub state: NodeState,
    pub epoch: i32,
    pub writer: i64,
    /// The commit position, or the writer position if the process was still initializing and had none.
    pub commit: i64,
    /// Whether any entry of this process had epoch −1.
    pub epoch_missing_seen: bool,
    /// The leader's last count of the bytes that it sent to this process.
    pub bytes_sent: u64,
}

/// How much the leader reports having sent to a node's current process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The current replication subscription.
    pub subscription: uuid::Uuid,
    /// The bytes sent, summed over all observed subscriptions of the process.
    pub bytes: u64,
    /// Whether only one subscription of the process has been observed.
    pub unbroken: bool,
    pub at: Moment,
}

/// All observations of one node.
#[derive(Clone, Debug, Default)]
pub struct NodeTrack {
    /// The node's last view, regardless of its age.
    pub last_view: Option<(Moment, View)>,
    /// When the request for `last_view` was sent. The view is at least this recent.
    pub(crate) view_requested_at: Option<Moment>,
    /// Since when the node has responded without a gap, so that none of its refreshes was missed.
    pub(super) polled_since: Option<Moment>,
    /// The last `/health/live` result of the current process, and its time.
    pub live: Option<(Moment, bool)>,
    /// The recent refreshes, oldest first.
    pub refreshes: VecDeque<Refresh>,
    /// The first entry of each observed process, oldest first.
    pub firsts: VecDeque<FirstSeen>,
    /// How much the leader has sent to the current process.
    pub sent: Option<Sent>,
    /// The bytes of `sent` that were sent over earlier subscriptions.
    sent_before: u64,
    /// When the node last made progress: a new highest writer position, or a state that is new for its process.
    pub moved_at: Option<Moment>,
    /// Like `moved_at`, for the index position.
    pub indexed_at: Option<Moment>,
    /// The highest observed writer position. Reset if a new process starts at a lower one.
    furthest: i64,
    /// Like `furthest`, for the index position.
    furthest_indexed: i64,
    /// The states that the current process has been in.
    states: Vec<NodeState>,
    /// When the current run of failed polls started.
    pub silent_since: Option<Moment>,
    /// The uptime of the current process, if known.
    age: Option<Uptime>,
    /// The node's priority when it last became the current node.
    priority_when_taken: Option<i32>,
    /// The database disk of each process that reported one, oldest first.
    disks: VecDeque<(ProcessId, Disk)>,
    /// The database disk before the stop, according to the update's history.
    disk_before: Option<Disk>,
    /// The only leader in the current process's last view, and since when its views have listed no other.
    listed_leader: Option<(ProcessId, Moment)>,
    /// The latest query of the license.
    license: Option<LicensePoll>,
    /// The error of the last poll, if it failed.
    pub silent_why: Option<String>,
    /// Whether the last poll failed with a TLS error.
    tls_failed: bool,
    omissions: Option<verdicts::Omissions>,
}

/// The uptime of a process at a given time, by its node's clock.
#[derive(Clone, Copy, Debug)]
struct Uptime {
    at: Moment,
    ran_for: Duration,
    /// Whether an update started the process.
    started_by_update: bool,
}

impl NodeTrack {
    /// The uptime of the current process, from an observed restart or from the node's own report.
    pub fn runs_for(&self, now: Moment) -> Option<Duration> {
        self.age.map(|age| age.ran_for + now.since(age.at))
    }

    /// Since when the node has responded to every poll, if it still does.
    pub(crate) fn responds_since(&self, now: Moment) -> Option<Moment> {
        if self.fresh_view(now).is_some() { self.polled_since } else { None }
    }

    /// The TLS error of the last poll, if it failed with one.
    pub(crate) fn tls_error(&self) -> Option<&str> {
        if self.tls_failed { self.silent_why.as_deref() } else { None }
    }

    /// Whether an update is known to have started the current process.
    pub fn is_begun_by_the_update(&self) -> bool {
        self.age.is_some_and(|age| age.started_by_update)
    }

    /// The node's priority when it last became the current node, if it had responded by then.
    pub fn priority_when_taken(&self) -> Option<i32> {
        self.priority_when_taken
    }

    /// The database disk of the current process, if it has reported one.
    pub fn disk(&self) -> Option<&Disk> {
        self.disk_of(self.current_process()?)
    }

    /// When the current process was first observed.
    pub(crate) fn process_seen_at(&self) -> Option<Moment> {
        self.firsts.back().map(|first| first.at)
    }

    /// The latest query of the node's license.
    pub(crate) fn license(&self) -> Option<&LicensePoll> {
        self.license.as_ref()
    }

    /// The process that was observed last.
    fn current_process(&self) -> Option<ProcessId> {
        self.firsts.back().map(|first| first.process)
    }

    fn disk_of(&self, process: ProcessId) -> Option<&Disk> {
        self.disks.iter().find(|(of, _)| *of == process).map(|(_, disk)| disk)
    }

    /// The last reported database disk, which may be from a previous process.
    pub fn last_disk(&self) -> Option<&Disk> {
        self.disks.back().map(|(_, disk)| disk)
    }

    /// The database disk before the stop, if this is the current node and it reported one.
    pub fn disk_before(&self) -> Option<&Disk> {
        self.disk_before.as_ref()
    }

    /// Whether a process is known to have run without the volume that was there before the stop.
    pub fn missed_its_volume(&self, process: ProcessId) -> bool {
        self.disk_before().zip(self.disk_of(process)).is_some_and(|(before, now)| before.is_missing_from(now))
    }

    /// The node's view, if the last poll succeeded and is not stale.
    pub fn fresh_view(&self, now: Moment) -> Option<&View> {
        if self.silent_since.is_some() {
            return None;
        }
        let (at, view) = self.last_view.as_ref()?;
        (now.since(*at) <= ANSWER_MAX_AGE).then_some(view)
    }

    /// The node's own entry, if the last poll succeeded and is not stale.
    pub fn own(&self, now: Moment) -> Option<&MemberEntry> {
        self.fresh_view(now).and_then(View::own)
    }

    /// The only leader in the node's fresh view, and how long the node has listed it as such.
    pub(crate) fn listed_leader(&self, now: Moment) -> Option<(&MemberEntry, Duration)> {
        let (leader, since) = self.listed_leader?;
        let entry = self.fresh_view(now)?.members.iter().find(|entry| entry.process == leader)?;
        Some((entry, now.since(since)))
    }

    /// Combines the processes that were first observed after `moment`. The result is the first entry of the earliest
    /// process, with the worst values of any of them. Every process counts, because a node that lost its data may
    /// restart between two polls.
    ///
    /// The process `before` is excluded, however late it was first observed. So is any process that ran without its
    /// volume, unless it is the current process.
    pub fn first_after(&self, moment: Moment, before: Option<ProcessId>) -> Option<FirstSeen> {
        let current = self.current_process();
        self.firsts
            .iter()
            .filter(|first| first.at > moment && Some(first.process) != before)
            .filter(|first| Some(first.process) == current || !self.missed_its_volume(first.process))
            .cloned()
            .reduce(FirstSeen::or_worse)
    }

    /// The number of processes first observed after `moment`, up to the number that are kept.
    pub fn starts_after(&self, moment: Moment) -> usize {
        self.firsts.iter().filter(|f| f.at > moment).count()
    }

    /// The node's last own entry, regardless of its age.
    pub fn last_own(&self) -> Option<&MemberEntry> {
        self.last_view.as_ref().and_then(|(_, view)| view.own())
    }

    /// Whether the node is a responsive voter that is still catching up, and so has no part in leader agreement.
    pub fn fetches(&self, now: Moment) -> bool {
        let Some(own) = self.own(now) else { return false };
        !own.is_read_only_replica
            && matches!(own.state, NodeState::PreReplica | NodeState::CatchingUp | NodeState::Clone)
    }

    /// Records that a poll succeeded. Call this before `last_view` is replaced.
    fn note_response(&mut self, at: Moment) {
        self.silent_since = None;
        self.silent_why = None;

        let follows_a_gap = self.last_view.as_ref().is_none_or(|(last, _)| at.since(*last) > ANSWER_MAX_AGE);
        if follows_a_gap {
            self.polled_since = Some(at);
        }
    }

    /// Records the live leaders that a view lists.
    fn note_leaders(&mut self, leaders: &[ProcessId], at: Moment) {
        let [leader] = *leaders else {
            self.listed_leader = None;
            return;
        };
        if self.listed_leader.is_none_or(|(known, _)| known != leader) {
            self.listed_leader = Some((leader, at));
        }
    }

    /// Records the first entry of a process, and forgets what applied only to the previous one.
    fn note_new_process(&mut self, own: &MemberEntry, at: Moment, started_by_update: bool) {
        // The age of a process that was already running at the first poll is unknown.
        let is_restart = !self.firsts.is_empty();
        self.age = is_restart.then_some(Uptime { at, ran_for: Duration::ZERO, started_by_update });
        keep(&mut self.firsts, FirstSeen::of(own, at), PROCESSES_KEPT);

        self.refreshes.clear();
        self.states.clear();
        self.sent = None;
        self.sent_before = 0;
        self.live = None;
        self.listed_leader = None;

        // After a truncation or data loss, progress is measured from the lower position.
        self.furthest = self.furthest.min(own.writer);
        self.furthest_indexed = self.furthest_indexed.min(own.last_commit);
    }

    /// Records what the leader has sent over the node's current subscription.
    fn note_subscription(&mut self, current: &ReplicaSubscription, at: Moment) {
        let unbroken = match &self.sent {
            None => true,
            Some(sent) if sent.subscription == current.subscription => sent.unbroken,
            Some(sent) => {
                // The leader's count starts again with each subscription.
                self.sent_before = sent.bytes;
                false
            }
        };
        let bytes = self.sent_before.saturating_add(current.total_bytes_sent);
        self.sent = Some(Sent { subscription: current.subscription, bytes, unbroken, at });
        if let Some(first) = self.firsts.back_mut() {
            first.bytes_sent = bytes;
        }
    }
}

impl FirstSeen {
    /// Combines two records, keeping the identity of `self` and the worst values of both.
    pub fn or_worse(self, other: Self) -> Self {
        Self {
            writer: self.writer.min(other.writer),
            commit: self.commit.min(other.commit),
            epoch_missing_seen: self.epoch_missing_seen || other.epoch_missing_seen,
            bytes_sent: self.bytes_sent.max(other.bytes_sent),
            ..self
        }
    }

    /// Creates the record from the first observed entry of a process.
    pub fn of(own: &MemberEntry, at: Moment) -> Self {
        let initializing = own.state == NodeState::Initializing;
        Self {
            process: own.process,
            at,
            state: own.state,
            epoch: own.epoch,
            writer: own.writer,
            commit: if initializing && own.last_commit < 0 { own.writer } else { own.last_commit },
            epoch_missing_seen: lacks_epoch(own),
            bytes_sent: 0,
        }
    }
}

/// Whether a process has finished initializing and has no epoch, like a node without data.
fn lacks_epoch(own: &MemberEntry) -> bool {
    own.epoch < 0 && own.state != NodeState::Initializing
}

/// The observed status of the continuous projections, which run only on the leader.
#[derive(Clone, Debug, Default)]
struct ProjectionsSeen {
    /// The leader process that reported `status`.
    by: Option<ProcessId>,
    status: BTreeMap<String, String>,
    /// The projections that were running on the previous leader.
    ran_before: BTreeSet<String>,
}

pub(crate) fn is_projection_running(status: &str) -> bool {
    status.starts_with("Running")
}

pub(crate) fn is_projection_stopped(status: &str) -> bool {
    ["Stopped", "Aborted", "Faulted"].iter().any(|word| status.starts_with(word))
}

/// One observer's record of a cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterWatch {
    nodes: BTreeMap<NodeName, NodeTrack>,
    samples: LeaderSamples,
    /// The start of the current period in which some node kept responding, and the time of the last response.
    responsive: Option<(Moment, Moment)>,
    /// The members that a responding node lists as alive.
    listed: BTreeMap<Address, verdicts::Listed>,
    /// The node that is being updated.
    current_node: Option<NodeName>,
    /// Whether that node's operation leaves it serving, so that its restarts are external too.
    keeps_serving: bool,
    projections: ProjectionsSeen,
    survey_details: SurveyDetails,
}

impl ClusterWatch {
    /// The facts that were collected before planning. Empty if the update was already planned.
    pub fn survey_details(&self) -> &SurveyDetails {
        &self.survey_details
    }

    /// Replaces the facts that were collected before planning.
    pub fn set_survey_details(&mut self, details: SurveyDetails) {
        self.survey_details = details;
    }

    /// Creates an empty record for these nodes.
    pub fn new(nodes: impl IntoIterator<Item = NodeName>) -> Self {
        Self { nodes: nodes.into_iter().map(|n| (n, NodeTrack::default())).collect(), ..Self::default() }
    }

    /// Sets the node that is being updated. Its restarts are attributed to the update.
    pub fn set_current(&mut self, node: Option<&NodeName>) {
        if self.current_node.as_ref() == node {
            return;
        }
        self.current_node = node.cloned();
        if let Some(track) = node.and_then(|node| self.nodes.get_mut(node)) {
            track.priority_when_taken = track.last_own().map(|own| own.priority);
        }
    }

    /// Sets whether the operation leaves its node serving. If so, no restart is attributed to the update.
    pub(crate) fn set_keeps_serving(&mut self, keeps_serving: bool) {
        self.keeps_serving = keeps_serving;
    }

    pub fn node(&self, name: &NodeName) -> Option<&NodeTrack> {
        self.nodes.get(name)
    }

    pub fn nodes(&self) -> impl Iterator<Item = (&NodeName, &NodeTrack)> {
        self.nodes.iter()
    }

    /// The start of the latest period in which some node kept responding.
    pub(crate) fn observed_since(&self) -> Option<Moment> {
        self.responsive.map(|(since, _)| since)
    }

    /// How long a node has been unresponsive while other nodes responded. Time in which no node responded does not
    /// count, because the observer may have been partitioned or suspended. In a single-node cluster all time counts.
    pub fn silent_for(&self, name: &NodeName, now: Moment) -> Duration {
        let silent = self.polls_failed_for(name, now);
        let responsive = match self.responsive {
            Some((since, last)) if now.since(last) <= ANSWER_MAX_AGE => now.since(since),
            Some(_) | None => Duration::ZERO,
        };
        if self.nodes.len() > 1 { silent.min(responsive) } else { silent }
    }

    /// How long every poll of a node has failed. Unlike [`Self::silent_for`], this includes time in which no other node
    /// responded either.
    pub fn polls_failed_for(&self, name: &NodeName, now: Moment) -> Duration {
        self.nodes.get(name).and_then(|t| t.silent_since).map_or(Duration::ZERO, |at| now.since(at))
    }

    /// Finds a live member that is not in `expected`. Returns the node that reports it, and the member's address.
    pub fn stranger(&self, expected: &BTreeSet<&Address>, now: Moment) -> Option<(&NodeName, &Address)> {
        let is_unexpected = |m: &&MemberEntry| m.is_alive && !expected.contains(&m.address);
        self.nodes.iter().find_map(|(name, track)| {
            let stranger = track.fresh_view(now)?.members.iter().find(is_unexpected)?;
            Some((name, &stranger.address))
        })
    }

    /// The leader's positions, with the time at which each was first observed.
    pub fn samples(&self) -> &LeaderSamples {
        &self.samples
    }

    /// The node whose own entry last reported this process.
    pub fn node_of(&self, process: ProcessId) -> Option<&NodeName> {
        self.nodes.iter().find(|(_, t)| t.last_own().is_some_and(|own| own.process == process)).map(|(name, _)| name)
    }

    /// Records a poll that failed in the TLS handshake. For every safety rule the node is unresponsive.
    pub fn absorb_tls_error(&mut self, name: &NodeName, at: Moment, error: String) {
        self.absorb(name, at, Answer::Silent { why: error });
        if let Some(track) = self.nodes.get_mut(name) {
            track.tls_failed = true;
        }
    }

    /// Like [`Self::absorb`], and also records when the poll's request was sent.
    pub fn absorb_poll(&mut self, name: &NodeName, sent: Moment, at: Moment, answer: Answer) {
        if let (Some(track), Answer::View { .. }) = (self.nodes.get_mut(name), &answer) {
            track.view_requested_at = Some(sent);
        }
        self.absorb(name, at, answer);
    }

    /// Records the result of one poll.
    pub fn absorb(&mut self, name: &NodeName, at: Moment, answer: Answer) {
        let Some(track) = self.nodes.get_mut(name) else { return };
        track.tls_failed = false;
        match answer {
            Answer::Silent { why } => {
                track.silent_since.get_or_insert(at);
                track.silent_why = Some(why);
            }
            Answer::View { view, live } => {
                track.note_response(at);
                // Other implementations of the port may still list placeholders.
                self.absorb_view(name, at, Gossip::from(view).view, live);
            }
        }
    }

    fn absorb_view(&mut self, name: &NodeName, at: Moment, view: View, live: Option<bool>) {
        self.responsive = match self.responsive {
            Some((since, last)) if at.since(last) <= ANSWER_MAX_AGE => Some((since, last.max(at))),
            Some(_) | None => Some((at, at)),
        };

        if let Some(own) = view.own() {
            self.absorb_process(name, at, own, live);
            if own.state == NodeState::Leader {
                self.absorb_leader(own, at);
            }
            if let Some(track) = self.nodes.get_mut(name) {
                let leaders = living_leaders(&view);
                track.note_leaders(&leaders, at);
                record_refresh(track, own, leaders, at, &self.samples);
            }
        }

        self.note_listed(&view, at);
        if let Some(track) = self.nodes.get_mut(name) {
            track.last_view = Some((at, view));
        }
    }

    /// Records which process a node runs, and what this poll shows about it.
    fn absorb_process(&mut self, name: &NodeName, at: Moment, own: &MemberEntry, live: Option<bool>) {
        let Some(track) = self.nodes.get_mut(name) else { return };
        match track.firsts.back_mut() {
            Some(first) if first.process == own.process => first.epoch_missing_seen |= lacks_epoch(own),
            Some(_) | None => {
                let started_by_update = self.current_node.as_ref() == Some(name) && !self.keeps_serving;
                track.note_new_process(own, at, started_by_update);
            }
        }

        if let Some(live) = live {
            track.live = Some((at, live));
        }
    }

    /// Samples the own entry of a node that claims to be the leader.
    fn absorb_leader(&mut self, leader: &MemberEntry, at: Moment) {
        let has_changed = self.samples.absorb(leader, at);
        if !has_changed {
            return;
        }

        // The leader or epoch changed. Recalculate the lag of the refreshes that were already in the new epoch.
        for refresh in self.nodes.values_mut().flat_map(|track| &mut track.refreshes) {
            if refresh.own.epoch >= leader.epoch && refresh.own.state != NodeState::Leader {
                refresh.delay = self.samples.delay_of(&refresh.own, refresh.at);
            }
        }
    }

    /// Records the uptime of a node's process at `at`, and whether an update started it.
    pub fn absorb_age(
        &mut self,
        name: &NodeName,
        process: ProcessId,
        at: Moment,
        ran_for: Duration,
        started_by_update: bool,
    ) {
        let Some(track) = self.nodes.get_mut(name) else { return };
        if track.current_process() == Some(process) {
            track.age = Some(Uptime { at, ran_for, started_by_update });
        }
    }

    /// Records that an update started these processes. Their uptime may have been recorded before that was known.
    pub fn mark_started_by_an_update(&mut self, processes: &BTreeSet<ProcessId>) {
        for track in self.nodes.values_mut() {
            let started_by_update = track.current_process().is_some_and(|process| processes.contains(&process));
            if started_by_update && let Some(age) = &mut track.age {
                age.started_by_update = true;
            }
        }
    }

    /// Records the database disk of a node's process.
    pub fn absorb_disk(&mut self, name: &NodeName, process: ProcessId, disk: Disk) {
        let Some(track) = self.nodes.get_mut(name) else { return };
        track.disks.retain(|(of, _)| *of != process);
        keep(&mut track.disks, (process, disk), PROCESSES_KEPT);
    }

    /// Records the database disk that a node had before it was stopped.
    pub fn set_disk_before(&mut self, name: &NodeName, disk: Option<Disk>) {
        if let Some(track) = self.nodes.get_mut(name) {
            track.disk_before = disk;
        }
    }

    /// Records the license of a node's current process, or why the query failed.
    pub fn absorb_license(&mut self, name: &NodeName, at: Moment, result: Result<License, String>) {
        let Some(track) = self.nodes.get_mut(name) else { return };
        let process = track.last_own().map(|own| own.process);
        let first_at = match &track.license {
            Some(previous) if previous.process == process && at.since(previous.at) < LICENSE_GAP => previous.first_at,
            Some(_) | None => at,
        };
        track.license = Some(LicensePoll { process, first_at, at, result });
    }

    /// Records the replication subscriptions. The caller must pass only the leader's report.
    pub fn absorb_replication(&mut self, at: Moment, subscriptions: &[ReplicaSubscription]) {
        for track in self.nodes.values_mut() {
            let Some(own) = track.last_own() else { continue };
            if let Some(subscription) = subscriptions.iter().find(|s| s.endpoint == own.replication) {
                track.note_subscription(subscription, at);
            }
        }
    }

    /// Records the status of the projections, as the leader reports it.
    pub fn absorb_projections(&mut self, leader: ProcessId, status: BTreeMap<String, String>) {
        // A leader that has resigned no longer lists what it ran, and its gossip entry may say so only later.
        let entry = self.node_of(leader).and_then(|node| self.node(node)).and_then(NodeTrack::last_own);
        let has_resigned = status.is_empty() || entry.is_some_and(|own| own.state != NodeState::Leader);
        let known = &mut self.projections;
        let is_same_leader = known.by == Some(leader);
        if is_same_leader && has_resigned {
            return;
        }

        if !is_same_leader {
            let ran = known.status.iter().filter(|(_, status)| is_projection_running(status));
            let ran: BTreeSet<String> = ran.map(|(name, _)| name.clone()).collect();
            // A short-lived leader may not have started any projection yet.
            if !ran.is_empty() {
                known.ran_before = ran;
            }
            known.by = Some(leader);
        }
        known.status = status;
    }

    /// The projections that ran on the previous leader and are stopped on the current one.
    pub fn stopped_projections(&self) -> impl Iterator<Item = &str> {
        let known = &self.projections;
        let ran = known.status.iter().filter(|(name, _)| known.ran_before.contains(*name));
        ran.filter(|(_, status)| is_projection_stopped(status)).map(|(name, _)| name.as_str())
    }

    /// The process that a majority of voters list as the only leader. It must never be stopped, whatever its own entry
    /// says. A minority does not count, because views can list the previous leader for seconds after a change.
    pub fn called_leader(&self) -> BTreeSet<ProcessId> {
        let is_voter = |track: &NodeTrack| track.last_own().is_some_and(|own| !own.is_read_only_replica);
        let voters = || self.nodes.values().filter(|track| is_voter(track));

        let mut votes_for: BTreeMap<ProcessId, usize> = BTreeMap::new();
        for track in voters().filter(|track| track.silent_since.is_none()) {
            if let Some((_, view)) = &track.last_view
                && let [only_leader] = living_leaders(view).as_slice()
            {
                *votes_for.entry(*only_leader).or_default() += 1;
            }
        }

        let voter_count = voters().count();
        votes_for.into_iter().filter(|(_, votes)| 2 * votes > voter_count).map(|(process, _)| process).collect()
    }
}

/// The processes that a view lists as alive and in the leader state.
pub fn living_leaders(view: &View) -> Vec<ProcessId> {
    view.members.iter().filter(|m| m.is_alive && m.state == NodeState::Leader).map(|m| m.process).collect()
}

/// Appends `newest` and drops the oldest items beyond `most`.
pub(super) fn keep<T>(all: &mut VecDeque<T>, newest: T, most: usize) {
    all.push_back(newest);
    all.drain(..all.len().saturating_sub(most));
}

fn record_refresh(
    track: &mut NodeTrack,
    own: &MemberEntry,
    polled_leaders: Vec<ProcessId>,
    at: Moment,
    samples: &LeaderSamples,
) {
    if let Some(last) = track.refreshes.back_mut()
        && last.own.time_stamp == own.time_stamp
    {
        if !last.looks.contains(&polled_leaders) {
            last.looks.push(polled_leaders);
        }
        return;
    }

    let new_state = !track.states.contains(&own.state);
    if new_state {
        track.states.push(own.state);
    }
    // Going back and forth between states is no progress.
    if own.writer > track.furthest || new_state {
        track.moved_at = Some(at);
    }
    if own.last_commit > track.furthest_indexed || new_state {
        track.indexed_at = Some(at);
    }
    track.furthest = track.furthest.max(own.writer);
    track.furthest_indexed = track.furthest_indexed.max(own.last_commit);

    let delay = if own.state == NodeState::Leader { None } else { samples.delay_of(own, at) };
    keep(&mut track.refreshes, Refresh { at, own: own.clone(), looks: vec![polled_leaders], delay }, REFRESHES_KEPT);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;
    use crate::domain::cluster::tests::entry;

    /// A response that contains only the node's own entry.
    fn view(process: u128, state: NodeState, epoch: i32, writer: i64) -> Answer {
        Answer::View { view: view_of(process, state, epoch, writer), live: None }
    }

    fn view_of(process: u128, state: NodeState, epoch: i32, writer: i64) -> View {
        let server = crate::domain::ids::Address::new("10.0.0.1", 2113);
        let own = MemberEntry {
            process: ProcessId(Uuid::from_u128(process)),
            address: server.clone(),
            replication: server.clone(),
            ..entry(1, state, epoch, writer, writer.unsigned_abs())
        };
        View { server, members: vec![own] }
    }

    #[test]
    fn unresponsive_time_counts_only_while_other_nodes_respond() {
        let silent = || Answer::Silent { why: "no answer".into() };
        let other = |watch: &mut ClusterWatch, at| watch.absorb(&"b".into(), at, view(2, NodeState::Follower, 1, 5));
        let (name, at) = (NodeName::from("a"), |s| Moment(Duration::from_secs(s)));
        let mut watch = ClusterWatch::new(["a", "b"].map(NodeName::from));
        watch.absorb(&name, at(10), silent());
        assert_eq!(watch.silent_for(&name, at(40)), Duration::ZERO, "no node responds");
        for s in 40..=50 {
            other(&mut watch, at(s));
        }
        assert_eq!(watch.silent_for(&name, at(51)), Duration::from_secs(11));
        assert_eq!(watch.silent_for(&name, at(55)), Duration::ZERO, "the other node stopped responding too");
        other(&mut watch, at(60));
        assert_eq!(
            watch.silent_for(&name, at(62)),
            Duration::from_secs(2),
            "the observer was partitioned or suspended"
        );
        watch.absorb(&name, at(63), view(1, NodeState::Follower, 1, 5));
        assert_eq!(watch.silent_for(&name, at(63)), Duration::ZERO);
        let mut alone = ClusterWatch::new([name.clone()]);
        alone.absorb(&name, at(10), silent());
        assert_eq!(alone.silent_for(&name, at(40)), Duration::from_secs(30));
    }

    #[test]
    fn a_missing_epoch_is_recorded_unless_the_node_is_initializing() {
        use NodeState::{Follower, Initializing, Unknown};
        // The entries of each process, and whether its epoch counts as missing. An initializing node has no epoch yet.
        let rows: [(&[(NodeState, i32)], bool); 6] = [
            (&[(Unknown, -1)], true),
            (&[(Unknown, 3)], false),
            (&[(Unknown, 0), (Follower, 0)], false),
            (&[(Initializing, -1)], false),
            (&[(Initializing, -1), (Unknown, -1), (Follower, 3)], true),
            (&[(Initializing, -1), (Initializing, -1), (Follower, 3)], false),
        ];
        let node = NodeName::from("a");
        for (served, missing) in rows {
            let mut watch = ClusterWatch::new([node.clone()]);
            for (n, (state, epoch)) in served.iter().enumerate() {
                watch.absorb(&node, Moment(Duration::from_secs(n as u64 + 1)), view(1, *state, *epoch, n as i64));
            }
            let first = watch.node(&node).and_then(|t| t.first_after(Moment::default(), None)).unwrap();
            assert_eq!((first.state, first.epoch_missing_seen), (served[0].0, missing), "{served:?}");
        }
    }

    /// A node that is still reading its log has no commit position.
    #[test]
    fn an_initializing_node_without_a_commit_position_uses_its_writer_position() {
        let commit = |state, last_commit| {
            let mut own = view_of(1, state, 3, 500).members.remove(0);
            own.last_commit = last_commit;
            FirstSeen::of(&own, Moment::default()).commit
        };
        use NodeState::{Follower, Initializing};
        let observed =
            [(Initializing, -1), (Initializing, 0), (Initializing, 7), (Follower, -1)].map(|(s, c)| commit(s, c));
        assert_eq!(observed, [500, 0, 7, -1]);
    }

    #[test]
    fn only_higher_positions_and_new_states_are_progress() {
        let node = NodeName::from("a");
        let mut watch = ClusterWatch::new([node.clone()]);
        // Each row has the state, writer and commit position, and the expected times of the last log and index
        // progress.
        use NodeState::{CatchingUp, PreReplica};
        let rows: [(NodeState, i64, i64, u64, u64); 6] = [
            (PreReplica, 10, 5, 1, 1),
            (PreReplica, 20, 5, 2, 1),
            (PreReplica, 20, 6, 2, 3),
            (PreReplica, 15, 4, 2, 3),
            (CatchingUp, 15, 4, 5, 5),
            (PreReplica, 20, 6, 5, 5),
        ];
        for (n, (state, writer, commit, moved, indexed)) in rows.into_iter().enumerate() {
            let mut view = view_of(1, state, 3, writer);
            view.members[0].last_commit = commit;
            view.members[0].time_stamp = n.to_string();
            watch.absorb(&node, Moment(Duration::from_secs(n as u64 + 1)), Answer::View { view, live: None });
            let at = |s| Some(Moment(Duration::from_secs(s)));
            let found = watch.node(&node).map(|t| (t.moved_at, t.indexed_at));
            assert_eq!(found, Some((at(moved), at(indexed))), "row {n}");
        }
    }

    #[test]
    fn the_history_of_a_node_is_bounded() {
        let node = NodeName::from("a");
        let mut watch = ClusterWatch::new([node.clone()]);
        let kept = |watch: &ClusterWatch| watch.node(&node).map(|t| (t.firsts.len(), t.refreshes.len()));
        for n in 1..=100_u32 {
            let at = Moment(Duration::from_secs(n.into()));
            watch.absorb(&node, at, view(n.into(), NodeState::Follower, 1, n.into()));
        }
        assert_eq!(kept(&watch), Some((PROCESSES_KEPT, 1)));
        for n in 101..=200_u32 {
            watch.absorb(&node, Moment(Duration::from_secs(n.into())), view(100, NodeState::Follower, 1, n.into()));
        }
        assert_eq!(kept(&watch), Some((PROCESSES_KEPT, REFRESHES_KEPT)));
    }

    #[test]
    fn uptime_comes_from_an_observed_restart_or_from_the_node() {
        let (node, at) = (NodeName::from("a"), |s: u64| Moment(Duration::from_secs(s)));
        let mut watch = ClusterWatch::new([node.clone()]);
        let age = |watch: &ClusterWatch, s| {
            let track = watch.node(&node).unwrap();
            track.runs_for(at(s)).map(|age| (age.as_secs(), track.is_begun_by_the_update()))
        };
        let poll = |watch: &mut ClusterWatch, s, process| {
            watch.absorb(&node, at(s), view(process, NodeState::Follower, 1, 5));
        };
        poll(&mut watch, 1, 1);
        assert_eq!(age(&watch, 12), None, "the age is unknown");
        for (process, known) in [(2, None), (1, Some((100, false)))] {
            let process = ProcessId(Uuid::from_u128(process));
            watch.absorb_age(&node, process, at(2), Duration::from_secs(90), false);
            assert_eq!(age(&watch, 12), known, "a report about another process is ignored");
        }
        poll(&mut watch, 13, 2);
        assert_eq!(age(&watch, 20), Some((7, false)), "an external restart");
        watch.set_current(Some(&node));
        poll(&mut watch, 21, 3);
        watch.set_current(None);
        assert_eq!(age(&watch, 22), Some((1, true)));
    }

    #[test]
    fn projections_that_stop_after_a_leader_change_are_reported() {
        let mut watch = ClusterWatch::default();
        let mut report = |leader: u128, status: [&str; 3]| {
            let status = ["a", "b", "c"].into_iter().zip(status).map(|(n, s)| (n.to_owned(), s.to_owned()));
            watch.absorb_projections(ProcessId(Uuid::from_u128(leader)), status.collect());
            watch.stopped_projections().map(str::to_owned).collect::<Vec<_>>()
        };
        assert!(report(1, ["Running", "Running", "Stopped"]).is_empty(), "c was stopped before");
        assert!(report(2, ["Preparing", "Starting", "Stopped"]).is_empty(), "they are about to run");
        assert_eq!(report(3, ["Running", "Faulted (Enabled)", "Stopped"]), ["b"]);
        assert!(report(3, ["Running", "Running", "Stopped"]).is_empty());
        assert_eq!(report(4, ["Stopped", "Running", "Running"]), ["a"]);
    }

    #[test]
    fn sent_bytes_are_summed_across_subscriptions() {
        let (node, at) = (NodeName::from("a"), Moment(Duration::from_secs(1)));
        let mut watch = ClusterWatch::new([node.clone()]);
        watch.absorb(&node, at, view(1, NodeState::Follower, 1, 5));
        let endpoint = crate::domain::ids::Address::new("10.0.0.1", 2113);
        let report = |watch: &mut ClusterWatch, subscription: u128, total_bytes_sent: u64| {
            let subscription = Uuid::from_u128(subscription);
            watch.absorb_replication(
                at,
                &[ReplicaSubscription { subscription, endpoint: endpoint.clone(), total_bytes_sent }],
            );
            watch.node(&node).and_then(|t| t.sent.as_ref()).map(|sent| (sent.bytes, sent.unbroken))
        };
        assert_eq!(report(&mut watch, 1, 10), Some((10, true)));
        assert_eq!(report(&mut watch, 1, 20), Some((20, true)));
        assert_eq!(report(&mut watch, 2, 5), Some((25, false)), "earlier subscriptions count");
        assert_eq!(report(&mut watch, 2, 6), Some((26, false)));
        assert_eq!(report(&mut watch, 4, 3), Some((29, false)));
        watch.absorb(&node, at, view(2, NodeState::Follower, 1, 5));
        assert_eq!(report(&mut watch, 3, 1), Some((1, true)), "another process");
    }

    #[test]
    fn an_earlier_process_without_its_volume_is_ignored() {
        let (node, at) = (NodeName::from("a"), |s: u64| Moment(Duration::from_secs(s)));
        let mut watch = ClusterWatch::new([node.clone()]);
        let volume = Disk::new("/data", 500, 100).unwrap();
        watch.set_disk_before(&node, Some(volume.clone()));
        let mut observed = Vec::new();
        for (second, disk, writer) in [(2, Disk::new("/", 8, 1).unwrap(), 7), (3, volume, 900)] {
            let process = ProcessId(Uuid::from_u128(second.into()));
            watch.absorb(&node, at(second), view(second.into(), NodeState::Follower, 1, writer));
            watch.absorb_disk(&node, process, disk);
            let track = watch.node(&node).unwrap();
            observed.push((track.missed_its_volume(process), track.first_after(at(1), None).map(|f| f.writer)));
        }
        assert_eq!(observed, [(true, Some(7)), (false, Some(900))]);
    }

    #[test]
    fn first_after_takes_the_worst_of_the_later_processes() {
        let node = NodeName::from("a");
        let at = |s: u64| Moment(Duration::from_secs(s));
        let mut watch = ClusterWatch::new([node.clone()]);
        for (second, process, epoch, writer) in [(1, 1, -1, 5), (2, 2, 1, 900), (3, 3, -1, 700), (4, 4, 1, 800)] {
            watch.absorb(&node, at(second), view(process, NodeState::Follower, epoch, writer));
        }
        let of = |f: FirstSeen| (f.process.0.as_u128(), f.writer, f.commit, f.epoch_missing_seen);
        let first =
            |after: u64, before: Option<ProcessId>| watch.node(&node).and_then(|t| t.first_after(at(after), before));
        let observed = |after: u64| first(after, None).map(of);
        assert_eq!(observed(1), Some((2, 700, 700, true)), "an entry at exactly that time is excluded");
        assert_eq!(observed(3), Some((4, 800, 800, false)));
        assert_eq!(observed(4), None);
        assert_eq!(watch.node(&node).map(|t| (t.starts_after(at(2)), t.starts_after(at(4)))), Some((2, 0)));
        let stopped = Some(ProcessId(Uuid::from_u128(3)));
        assert_eq!(first(1, stopped).map(of), Some((2, 800, 800, false)), "the stopped process is excluded");
        let stopped = Some(ProcessId(Uuid::from_u128(4)));
        assert_eq!(first(3, stopped).map(of), None);
    }
}
