//! Measures a node's replication lag in seconds, and determines whether it kept its data across a restart.
//!
//! Lag cannot be measured in bytes. Each gossip entry is a snapshot up to 2 s old, so at 8 MB/s a healthy follower
//! appears up to 16 MB behind or ahead of the leader (measured). Instead, each leader position is stored with the time
//! it was first observed. A node that reports position `w` at time `t` lags by `t` minus the last time at which the
//! leader's known position was at most `w`.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use super::cluster::{MemberEntry, NodeState};
use super::ids::ProcessId;
use super::stored::stored;
use super::time::Moment;
use super::watch::{ANSWER_MAX_AGE, FirstSeen, NodeTrack, Sent, keep};
use super::words::size;

/// The number of leader samples kept: 15 minutes at the 2 s gossip interval. A longer lag is reported as a lower bound.
const SAMPLES_KEPT: usize = 450;

/// A leader that has not been observed leading for this long is forgotten, because its epoch may never have reached
/// another node.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(1);

/// The number of consecutive gossip refreshes within the lag limit that count as caught up. A single refresh may be
/// within the limit by chance, and two may come from the same gossip round.
pub const REFRESHES_NEEDED: usize = 3;

/// The minimum time that those refreshes must span. A starting node gossips every 100 ms, so three refreshes alone
/// prove little.
pub const SPAN_NEEDED: Duration = Duration::from_secs(2);

/// The most that a server truncates (`MaxTruncation`, 256 MiB). A log that shrinks by more has lost data.
pub const MAX_TRUNCATION: i64 = 256 * 1024 * 1024;

/// A node's lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Behind {
    /// The measured lag.
    By(Duration),
    /// A lower bound, because the lag exceeds the available samples.
    AtLeast(Duration),
}

impl Behind {
    /// Whether the lag is known to be at most `max`.
    pub fn within(self, max: Duration) -> bool {
        match self {
            Behind::By(d) => d <= max,
            Behind::AtLeast(_) => false,
        }
    }

    /// The lag as a duration. For [`Behind::AtLeast`], this is a lower bound.
    pub fn duration(self) -> Duration {
        match self {
            Behind::By(d) | Behind::AtLeast(d) => d,
        }
    }
}

impl fmt::Display for Behind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Behind::By(d) => write!(f, "{:.1} s", d.as_secs_f64()),
            Behind::AtLeast(d) => write!(f, "more than {:.1} s", d.as_secs_f64()),
        }
    }
}

/// The replication and index lag at one gossip refresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The lag of the log (`writerCheckpoint`).
    pub replication: Behind,
    /// The lag of the index (`lastCommitPosition`).
    pub index: Behind,
}

impl Delay {
    /// Whether the lags of both the log and the index are known to be at most `max`.
    fn within(self, max: Duration) -> bool {
        self.replication.within(max) && self.index.within(max)
    }
}

/// Shows one number. Index lag includes log lag, so it is shown only if it is more than twice as large.
impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replication: log, index } = *self;
        let show_log = matches!(log, Behind::AtLeast(_)) || 2 * log.duration() >= index.duration();
        let (lag, of) = if show_log { (log, "") } else { (index, " in its index") };
        match lag {
            Behind::By(by) => write!(f, "is {:.1} s behind{of}", by.as_secs_f64()),
            Behind::AtLeast(by) => {
                write!(f, "is at least {:.1} s behind{of} (the exact lag is not known yet)", by.as_secs_f64())
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// When the position was first observed. `until` is when it was last observed.
    at: Moment,
    until: Moment,
    /// When the leader last refreshed its entry with this position.
    refreshed: Moment,
    value: i64,
}

/// A leader's positions, with the time at which each was first observed.
#[derive(Clone, Debug, Default)]
pub struct LeaderSamples {
    of: Option<(ProcessId, i32)>,
    /// The timestamp of the leader's last entry.
    time_stamp: String,
    writer: VecDeque<Sample>,
    commit: VecDeque<Sample>,
}

impl LeaderSamples {
    /// The leader process and epoch that the samples belong to.
    pub fn leader(&self) -> Option<(ProcessId, i32)> {
        self.of
    }

    /// The leader's last known writer position, bytes.
    pub fn writer(&self) -> Option<i64> {
        self.writer.back().map(|s| s.value)
    }

    /// The leader's last known commit position, bytes.
    pub fn commit(&self) -> Option<i64> {
        self.commit.back().map(|s| s.value)
    }

    /// Records the own entry of a node that claims to be the leader. Returns true if the leader or epoch changed, which
    /// discards the older samples. A stale leader from an older epoch is ignored, unless the newer leader has not been
    /// observed for a minute.
    pub fn absorb(&mut self, own: &MemberEntry, at: Moment) -> bool {
        if self.is_stale_leader(own, at) {
            return false;
        }

        let has_changed = self.of != Some((own.process, own.epoch));
        if has_changed {
            self.start_over(own);
        }

        let is_refresh = self.time_stamp != own.time_stamp;
        self.time_stamp.clone_from(&own.time_stamp);
        push(&mut self.writer, own.writer, at, is_refresh);
        push(&mut self.commit, own.last_commit, at, is_refresh);
        has_changed
    }

    /// Whether another process has recently been observed leading in a later epoch than that of `own`.
    fn is_stale_leader(&self, own: &MemberEntry, at: Moment) -> bool {
        let is_recent = self.writer.back().is_some_and(|last| at.since(last.until) <= FORGOTTEN_AFTER);
        is_recent && self.of.is_some_and(|(process, epoch)| process != own.process && own.epoch < epoch)
    }

    /// Starts the samples of a new leader or epoch, keeping what the previous ones still prove.
    fn start_over(&mut self, leader: &MemberEntry) {
        let previous = std::mem::take(self);
        self.of = Some((leader.process, leader.epoch));

        // Only a later epoch is known to have started after the previous leader was last observed.
        let is_later_epoch = previous.of.is_some_and(|(_, epoch)| epoch < leader.epoch);
        if !is_later_epoch {
            return;
        }
        let Some(last_sample) = previous.writer.back() else { return };

        // When the previous leader was last observed, no log extended beyond the start of the new epoch.
        if (0..=leader.writer).contains(&leader.epoch_position) {
            push(&mut self.writer, leader.epoch_position, last_sample.until, true);
        }
        // Committed positions survive an election, so the previous leader's samples still measure index lag.
        self.commit = previous.commit;
    }

    /// Whether an entry has everything that the leader reported in some refresh of the last `within`.
    fn is_reached_by(&self, own: &MemberEntry, within: Duration, now: Moment) -> bool {
        let is_reached = |samples: &VecDeque<Sample>, value: i64| {
            let mut recent = samples.iter().rev().take_while(|sample| now.since(sample.refreshed) <= within);
            recent.any(|sample| sample.value <= value)
        };
        is_reached(&self.writer, own.writer) && is_reached(&self.commit, own.last_commit)
    }

    /// The lag of an entry that was refreshed at `at`. Returns `None` without recent leader samples, because every node
    /// would appear caught up with a stale position.
    pub fn delay_of(&self, own: &MemberEntry, at: Moment) -> Option<Delay> {
        let newest = self.writer.back()?;
        if at.since(newest.until) > ANSWER_MAX_AGE {
            return None;
        }
        Some(Delay {
            replication: behind(&self.writer, own.writer, at)?,
            index: behind(&self.commit, own.last_commit, at)?,
        })
    }
}

fn push(samples: &mut VecDeque<Sample>, value: i64, at: Moment, is_refresh: bool) {
    match samples.back_mut() {
        Some(last) if value <= last.value => {
            last.until = last.until.max(at);
            if is_refresh {
                last.refreshed = last.until;
            }
        }
        Some(_) | None => keep(samples, Sample { at, until: at, refreshed: at, value }, SAMPLES_KEPT),
    }
}

fn behind(samples: &VecDeque<Sample>, value: i64, at: Moment) -> Option<Behind> {
    let oldest = samples.front()?;
    if oldest.value > value {
        return Some(Behind::AtLeast(at.since(oldest.at)));
    }

    // The leader's known position was at most `value` until a greater one was first observed.
    let mut pairs = samples.iter().zip(samples.iter().skip(1));
    let Some((reached, ahead)) = pairs.find(|(_, next)| next.value > value) else {
        return Some(Behind::By(Duration::ZERO));
    };

    // After a gap in the observations, assume that the leader advanced at the start of the gap.
    let has_gap = ahead.at.since(reached.until) > ANSWER_MAX_AGE;
    let advanced_at = if has_gap { reached.until } else { ahead.at };
    Some(Behind::By(at.since(advanced_at)))
}

/// Why a node does not count as caught up yet. Leader agreement is evaluated separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotCaughtUp {
    /// There is no recent response from the node.
    Silent,
    /// The node is not yet a follower or a read-only replica.
    State(NodeState),
    /// The node's epoch differs from the leader's.
    Epoch { node: i32, leader: i32 },
    /// No leader has been sampled.
    NoLeader,
    /// The lag exceeds the limit.
    Behind(Delay),
    /// The lag is within the limit, but only for this many consecutive refreshes over this time.
    Confirming { refreshes: usize, span: Duration },
}

impl fmt::Display for NotCaughtUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotCaughtUp::Silent => write!(f, "is not responding"),
            NotCaughtUp::State(state) => write!(f, "is {state}"),
            NotCaughtUp::Epoch { node, leader } => write!(f, "is in epoch {node}, but the leader is in epoch {leader}"),
            NotCaughtUp::NoLeader => write!(f, "has no leader to compare with yet"),
            NotCaughtUp::Behind(delay) => write!(f, "{delay}"),
            NotCaughtUp::Confirming { refreshes, span } => {
                let span = span.as_secs_f64();
                let needed =
                    if *refreshes < REFRESHES_NEEDED { format!(" of {REFRESHES_NEEDED}") } else { String::new() };
                write!(f, "is in sync with the leader (confirmed {refreshes}{needed} times over {span:.1} s)")
            }
        }
    }
}

/// The longest gap between refreshes that still count as consecutive, if the node was not polled throughout. Otherwise
/// any gap counts, because it is the server's gossip interval (`GossipIntervalMs`).
const REFRESH_GAP_MAX: Duration = Duration::from_secs(8);

/// How far a node's true lag may exceed the measured one. At the default gossip interval, its entry and the leader's
/// are each up to 2.5 s old. Older entries can hide more lag, so a longer interval means waiting for recent ones.
const UNMEASURED_LAG_MAX: Duration = Duration::from_secs(5);

/// Checks whether a node's log and index have caught up with the leader. The node must be in the right state and in the
/// leader's epoch. It also needs [`REFRESHES_NEEDED`] consecutive refreshes in which it replicates from the leader and
/// lags by at most `max`. Those refreshes must span [`SPAN_NEEDED`]. The leader itself always passes.
pub fn level(track: &NodeTrack, samples: &LeaderSamples, max: Duration, now: Moment) -> Result<(), NotCaughtUp> {
    let own = track.own(now).ok_or(NotCaughtUp::Silent)?;
    let (leader, epoch) = samples.leader().ok_or(NotCaughtUp::NoLeader)?;
    if own.process == leader && own.state == NodeState::Leader {
        return Ok(());
    }

    let wanted = if own.is_read_only_replica { NodeState::ReadOnlyReplica } else { NodeState::Follower };
    if own.state != wanted {
        return Err(NotCaughtUp::State(own.state));
    }
    if own.epoch != epoch {
        return Err(NotCaughtUp::Epoch { node: own.epoch, leader: epoch });
    }

    let newest_delay = track.refreshes.back().and_then(|refresh| refresh.delay);
    if let Some(delay) = newest_delay
        && !delay.within(max)
    {
        return Err(NotCaughtUp::Behind(delay));
    }

    let confirmations = confirmations(track, wanted, epoch, max);
    let span = match confirmations.as_slice() {
        [newest, .., oldest] => newest.since(*oldest),
        [] | [_] => Duration::ZERO,
    };
    if confirmations.len() < REFRESHES_NEEDED || span < SPAN_NEEDED {
        return Err(NotCaughtUp::Confirming { refreshes: confirmations.len(), span });
    }

    // The last confirmation must be recent.
    if !samples.is_reached_by(own, max.saturating_add(UNMEASURED_LAG_MAX), now) {
        return Err(NotCaughtUp::Confirming { refreshes: REFRESHES_NEEDED - 1, span });
    }
    Ok(())
}

/// The times of the node's latest consecutive refreshes in which it replicated and lagged by at most `max`, newest
/// first. `wanted` is the state of the node's role, and `epoch` is the leader's.
fn confirmations(track: &NodeTrack, wanted: NodeState, epoch: i32, max: Duration) -> Vec<Moment> {
    let mut times: Vec<Moment> = Vec::new();
    for refresh in track.refreshes.iter().rev() {
        let state = refresh.own.state;

        // A leader change does not reset the count, because a node in the new epoch has everything that the new leader
        // had at its election. Each refresh is measured against the leader of its time, and transitional states are
        // ignored.
        let precedes_leader_change = refresh.own.epoch < epoch && !times.is_empty();
        if precedes_leader_change && state != wanted {
            continue;
        }
        if !precedes_leader_change && refresh.own.epoch != epoch {
            break;
        }

        // A clone has all the data and is only waiting for its role.
        let replicates = state == wanted || matches!(state, NodeState::CatchingUp | NodeState::Clone);
        let is_within_limit = refresh.delay.is_some_and(|delay| delay.within(max));
        let was_polled = track.polled_since.is_some_and(|since| since <= refresh.at);
        let is_consecutive = was_polled || times.last().is_none_or(|later| later.since(refresh.at) <= REFRESH_GAP_MAX);
        if !(replicates && is_within_limit && is_consecutive) {
            break;
        }
        times.push(refresh.at);
    }
    times
}

stored! {
    /// The positions of a node and its leader before the node was stopped, in bytes.
    #[derive(Copy, Eq)]
    struct Baseline {
        /// The node's writer position.
        node_writer: i64,
        /// The node's commit position.
        node_commit: i64,
        /// The leader's writer position.
        leader_writer: i64,
        /// The leader's commit position.
        leader_commit: i64,
    }

    /// Whether a restarted node still has its data.
    enum DataKept {
        /// The node kept its data.
        Yes,
        /// The node lost its data and replicated it from the leader again.
        No,
        /// There is not enough evidence to decide.
        Unknown,
    }

    /// Whether a node kept its data, with the evidence.
    #[derive(Eq)]
    struct DataJudgement {
        /// The result.
        kept: DataKept,
        /// The evidence, as text.
        how: String,
    }
}

/// Whether a node in this state has subscribed to a leader, so that its log may have been refilled.
fn is_replicating(state: NodeState) -> bool {
    matches!(state, NodeState::CatchingUp | NodeState::Clone | NodeState::Follower | NodeState::ReadOnlyReplica)
}

/// Determines whether a node kept its data. The evidence is the node's writer position when its process was first
/// observed, and the number of bytes that the leader has sent to it since. The index position is ignored, because a
/// starting server rebuilds its index from the last index table, which may be hundreds of megabytes behind.
///
/// Let *missed* be the leader's current writer position minus the node's writer position before the stop. The data
/// counts as lost if the leader has sent more than 2 × *missed* + min(256 MiB, half of the leader's log). On 23.10.5
/// the leader sent 0.85–1.07 × *missed* if the data was kept, and the whole log if the data was lost.
pub fn judge_data(
    baseline: Option<&Baseline>,
    first: Option<&FirstSeen>,
    sent: Option<&Sent>,
    leader_writer_now: Option<i64>,
) -> DataJudgement {
    let result = |kept, how: String| DataJudgement { kept, how };
    let Some(first) = first else {
        return result(DataKept::Unknown, "the node was not observed right after its start".into());
    };
    if first.epoch_missing_seen {
        return result(DataKept::No, "the node reported no epoch after its start".into());
    }

    let Some(base) = baseline else {
        return result(DataKept::Unknown, "no position was recorded before the stop".into());
    };
    let lower_by = base.node_writer - first.writer;
    // For a small log, the limit is half its size.
    if lower_by > MAX_TRUNCATION.min(base.node_writer / 2) {
        return result(DataKept::No, format!("the node's log is {} shorter than before the stop", size(lower_by)));
    }

    let by_leader = match sent.zip(leader_writer_now) {
        Some((sent, leader_writer)) => {
            let missed = (leader_writer - base.node_writer).max(0);
            let limit = 2 * missed + MAX_TRUNCATION.min(leader_writer / 2);
            // An earlier process may have been refilled, before a rerun restarted the node again.
            let bytes = i64::try_from(sent.bytes.max(first.bytes_sent)).unwrap_or(i64::MAX);
            if bytes > limit {
                let how = format!("the leader sent {}, but at most {} was expected", size(bytes), size(limit));
                return result(DataKept::No, how);
            }
            format!("the leader sent {} (limit {})", size(bytes), size(limit))
        }
        None if is_replicating(first.state) => {
            let how =
                "the node was already replicating at its first poll, and the leader did not report how much it sent";
            return result(DataKept::Unknown, how.into());
        }
        None => "the leader did not report how much it sent".to_owned(),
    };

    let log = if lower_by > 0 {
        format!("the log was truncated by {}", size(lower_by))
    } else {
        "the log was not truncated".to_owned()
    };
    result(DataKept::Yes, format!("{log}; {by_leader}"))
}

/// A smaller difference between the bytes missed and the bytes sent is noise: a node replicates until it shuts down.
const UNACCOUNTED_MIN: i64 = 64 * 1024;

/// Casts doubt on a node that was stopped, and may have started while no worker polled it.
///
/// If the node was already replicating at its first poll, the leader's count is the only evidence. That count starts
/// again with each subscription. If it is less than half of what the node missed, an earlier subscription delivered the
/// rest, and may have delivered the whole log.
pub(crate) fn doubt_unobserved_start(
    baseline: &Baseline,
    first: &FirstSeen,
    sent: &Sent,
    leader_writer_now: i64,
) -> Option<DataJudgement> {
    let missed = leader_writer_now - baseline.node_writer;
    let sent = i64::try_from(sent.bytes).ok()?;
    if !is_replicating(first.state) {
        return None;
    }
    let unaccounted = missed - sent;
    if unaccounted <= sent.max(UNACCOUNTED_MIN) {
        return None;
    }

    let sent = size(sent);
    let missed = size(missed);
    let how = format!(
        "the node was already replicating at its first poll, and the leader accounts for only {sent} of the {missed} \
         that it missed"
    );
    Some(DataJudgement { kept: DataKept::Unknown, how })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::domain::cluster::View;
    use crate::domain::cluster::tests::entry;
    use crate::domain::ids::NodeName;
    use crate::domain::watch::{Answer, ClusterWatch};

    #[test]
    fn no_more_confirmations_are_counted_than_are_needed() {
        let text = |refreshes| NotCaughtUp::Confirming { refreshes, span: Duration::from_secs(1) }.to_string();
        assert!(text(2).contains("confirmed 2 of 3 times") && text(4).contains("confirmed 4 times"), "{}", text(4));
    }

    /// A leader that writes 1000 bytes per second and a follower that lags by `lag` seconds, both polled every second.
    fn watched(follower_state: NodeState, follower_epoch: i32, lag: u64) -> (ClusterWatch, NodeName, Moment) {
        let (leader, follower) = (NodeName::from("leader"), NodeName::from("follower"));
        let mut watch = ClusterWatch::new([leader.clone(), follower.clone()]);
        let mut now = Moment::default();
        for second in 0..20_u64 {
            now = Moment(Duration::from_secs(second));
            let leads = entry(1, NodeState::Leader, 4, 1000 * second as i64, second);
            let follows = entry(2, follower_state, follower_epoch, 1000 * second.saturating_sub(lag) as i64, second);
            for (name, own) in [(&leader, leads), (&follower, follows)] {
                let view = View { server: own.address.clone(), members: vec![own] };
                watch.absorb(name, now, Answer::View { view, live: Some(true) });
            }
        }
        (watch, follower, now)
    }

    #[test]
    fn caught_up_needs_the_state_the_epoch_and_a_small_lag() {
        let max = Duration::from_secs(5);
        let judge = |state, epoch, lag| {
            let (watch, node, now) = watched(state, epoch, lag);
            level(watch.node(&node).unwrap(), watch.samples(), max, now)
        };
        assert_eq!(judge(NodeState::Follower, 4, 0), Ok(()));
        assert_eq!(judge(NodeState::Follower, 4, 4), Ok(()), "four seconds behind are within five");
        assert!(
            matches!(judge(NodeState::Follower, 4, 8), Err(NotCaughtUp::Behind(d)) if d.replication.duration() >= Duration::from_secs(7))
        );
        assert_eq!(judge(NodeState::Follower, 3, 0), Err(NotCaughtUp::Epoch { node: 3, leader: 4 }));
        assert_eq!(judge(NodeState::CatchingUp, 4, 0), Err(NotCaughtUp::State(NodeState::CatchingUp)));
        let (watch, node, now) = watched(NodeState::Follower, 4, 0);
        let late = now.after(Duration::from_secs(10));
        assert_eq!(
            level(watch.node(&node).unwrap(), watch.samples(), max, late),
            Err(NotCaughtUp::Silent),
            "the response is stale"
        );
    }

    /// A node with a later epoch than the leader's has records that the cluster did not keep.
    #[test]
    fn refreshes_in_a_later_epoch_than_the_leaders_do_not_count() {
        let (mut watch, node, now) = watched(NodeState::Follower, 5, 0);
        let own = entry(2, NodeState::Follower, 4, 19_000, 99);
        let view = View { server: own.address.clone(), members: vec![own] };
        watch.absorb(&node, now, Answer::View { view, live: Some(true) });

        let found = level(watch.node(&node).unwrap(), watch.samples(), Duration::from_secs(5), now);
        assert_eq!(found, Err(NotCaughtUp::Confirming { refreshes: 1, span: Duration::ZERO }));
    }

    /// A worker that was suspended may poll the node first, when its leader samples are still stale.
    #[test]
    fn measurements_before_a_polling_gap_do_not_count() {
        let (mut watch, node, now) = watched(NodeState::Follower, 4, 0);
        let later = now.after(Duration::from_secs(80));
        let own = entry(2, NodeState::Follower, 4, 20_000, 99);
        let view = View { server: own.address.clone(), members: vec![own] };
        watch.absorb(&node, later, Answer::View { view, live: Some(true) });
        let found = level(watch.node(&node).unwrap(), watch.samples(), Duration::from_secs(5), later);
        assert_eq!(found, Err(NotCaughtUp::Confirming { refreshes: 0, span: Duration::ZERO }));
        // Once the leader responds again, the node is measured, but refreshes from before the gap do not count. The
        // leader's positions during the gap are unknown, so a lagging node may have lagged for the whole gap.
        let (leader, name) = (entry(1, NodeState::Leader, 4, 100_000, 99), NodeName::from("leader"));
        let view = View { server: leader.address.clone(), members: vec![leader] };
        watch.absorb(&name, later, Answer::View { view, live: Some(true) });
        let soon = later.after(Duration::from_secs(1));
        let mut result = |writer: i64, stamp: u64| {
            let own = entry(2, NodeState::Follower, 4, writer, stamp);
            let view = View { server: own.address.clone(), members: vec![own] };
            watch.absorb(&node, soon, Answer::View { view, live: Some(true) });
            level(watch.node(&node).unwrap(), watch.samples(), Duration::from_secs(5), soon)
        };
        let behind = Behind::By(Duration::from_secs(81));
        assert_eq!(result(90_000, 100), Err(NotCaughtUp::Behind(Delay { replication: behind, index: behind })));
        assert_eq!(result(100_000, 101), Err(NotCaughtUp::Confirming { refreshes: 1, span: Duration::ZERO }));
    }

    #[test]
    fn a_stale_leader_is_ignored_until_the_newer_one_is_gone() {
        let (mut watch, node, now) = watched(NodeState::Follower, 4, 0);
        let mut frozen = entry(2, NodeState::Leader, 3, 99, 77);
        frozen.process = ProcessId(Uuid::from_u128(9));
        let view = View { server: frozen.address.clone(), members: vec![frozen] };
        watch.absorb(&node, now, Answer::View { view: view.clone(), live: Some(true) });
        assert_eq!(watch.samples().leader(), Some((ProcessId(Uuid::from_u128(1)), 4)));
        watch.absorb(&node, now.after(Duration::from_secs(61)), Answer::View { view, live: Some(true) });
        assert_eq!(watch.samples().leader(), Some((ProcessId(Uuid::from_u128(9)), 3)));
    }

    /// A follower that had caught up passes as soon as it is measured against the new leader, whatever states it went
    /// through. A follower that lagged before the change, or lags now, does not pass.
    #[test]
    fn a_leader_change_does_not_reset_the_count() {
        let max = Duration::from_secs(5);
        let after = |lag: u64, result: i64| {
            let (mut watch, node, now) = watched(NodeState::Follower, 4, lag);
            let mut see = |name: &str, own: MemberEntry, millis: u64| {
                let at = now.after(Duration::from_millis(millis));
                let view = View { server: own.address.clone(), members: vec![own] };
                watch.absorb(&name.into(), at, Answer::View { view, live: Some(true) });
                level(watch.node(&node).unwrap(), watch.samples(), max, at)
            };
            // The new leader's epoch begins at 20,000; it has written 500 more since.
            let leader = MemberEntry { epoch_position: 20_000, ..entry(3, NodeState::Leader, 6, 20_500, 100) };
            let waits = see(node.as_str(), entry(2, NodeState::PreReplica, 4, 19_000, 100), 300);
            assert_eq!(waits, Err(NotCaughtUp::State(NodeState::PreReplica)));
            let waits = see("leader", leader, 500);
            assert_eq!(waits, Err(NotCaughtUp::State(NodeState::PreReplica)));
            see(node.as_str(), entry(2, NodeState::Follower, 6, result, 101), 900)
        };
        assert_eq!(after(0, 20_100), Ok(()));
        assert!(matches!(after(0, 19_000), Err(NotCaughtUp::Behind(_))), "it lacks data from before the new epoch");
        assert!(matches!(after(8, 20_100), Err(NotCaughtUp::Confirming { refreshes: 1, .. })));
    }

    /// Under load, a follower's index position is slightly older than the new leader's first sample. Its lag is then
    /// measured against the previous leader's samples.
    #[test]
    fn index_lag_is_measured_across_a_leader_change() {
        let max = Duration::from_secs(5);
        let after = |indexed: i64| {
            let (mut watch, node, now) = watched(NodeState::Follower, 4, 0);
            let mut see = |name: &str, own: MemberEntry, millis: u64| {
                let at = now.after(Duration::from_millis(millis));
                let view = View { server: own.address.clone(), members: vec![own] };
                watch.absorb(&name.into(), at, Answer::View { view, live: Some(true) });
                level(watch.node(&node).unwrap(), watch.samples(), max, at)
            };
            // The new leader's epoch starts at 20,000, and the leader has not indexed up to that position yet.
            let leader = entry(3, NodeState::Leader, 6, 20_500, 100);
            let leader = MemberEntry { epoch_position: 20_000, last_commit: 19_900, ..leader };
            _ = see("leader", leader, 500);
            let follows = entry(2, NodeState::Follower, 6, 20_100, 101);
            see(node.as_str(), MemberEntry { last_commit: indexed, ..follows }, 654)
        };
        assert_eq!([19_900, 19_800, 18_500].map(after), [Ok(()), Ok(()), Ok(())]);
        let Err(NotCaughtUp::Behind(found)) = after(9_000) else { panic!("it lacks ten seconds") };
        assert_eq!(
            (found.replication, found.index),
            (Behind::By(Duration::from_millis(154)), Behind::By(Duration::from_millis(9_654)))
        );
    }

    #[test]
    fn lag_is_shown_as_one_number_and_lower_bounds_are_marked() {
        let by = |seconds: f64| Behind::By(Duration::from_secs_f64(seconds));
        let at_least = |seconds: f64| Behind::AtLeast(Duration::from_secs_f64(seconds));
        for (replication, index, result) in [
            (by(28.0), by(30.0), "is 28.0 s behind"),
            (by(0.0), by(7.5), "is 7.5 s behind in its index"),
            (at_least(754.0), by(754.0), "is at least 754.0 s behind (the exact lag is not known yet)"),
            (by(0.0), at_least(0.154), "is at least 0.2 s behind in its index (the exact lag is not known yet)"),
        ] {
            assert_eq!(NotCaughtUp::Behind(Delay { replication, index }).to_string(), result);
        }
    }

    /// An epoch has one leader, so another process that claims to lead must have won an election since.
    #[test]
    fn a_new_leader_in_the_same_epoch_is_accepted_and_positions_never_decrease() {
        let mut samples = LeaderSamples::default();
        let at = |second| Moment(Duration::from_secs(second));
        assert!(samples.absorb(&entry(1, NodeState::Leader, 4, 700, 1), at(1)));
        assert!(!samples.absorb(&entry(1, NodeState::Leader, 4, 600, 2), at(2)));
        assert_eq!((samples.writer(), samples.commit()), (Some(700), Some(700)));
        assert!(samples.absorb(&entry(2, NodeState::Leader, 4, 650, 1), at(3)));
        assert_eq!((samples.leader(), samples.writer()), (Some((ProcessId(Uuid::from_u128(2)), 4)), Some(650)));
    }

    #[test]
    fn samples_are_bounded_and_a_gap_counts_from_its_start() {
        let mut samples = VecDeque::new();
        let at = |second: usize| Moment(Duration::from_secs(second as u64));
        for second in 0..SAMPLES_KEPT {
            push(&mut samples, second as i64, at(second), true);
        }
        let now = at(SAMPLES_KEPT);
        let since = |second: usize| now.since(at(second));
        assert_eq!(behind(&samples, 0, now), Some(Behind::By(since(1))));
        push(&mut samples, SAMPLES_KEPT as i64, now, true);
        assert_eq!(behind(&samples, 0, now), Some(Behind::AtLeast(since(1))));
        // After a gap longer than `ANSWER_MAX_AGE`, the leader may have advanced right after its last response.
        for (apart, known) in [(ANSWER_MAX_AGE, ANSWER_MAX_AGE), (ANSWER_MAX_AGE * 2, Duration::ZERO)] {
            let mut samples = VecDeque::new();
            push(&mut samples, 1, Moment::default(), true);
            push(&mut samples, 2, Moment(apart), true);
            let late = Moment(Duration::from_mins(1));
            assert_eq!(behind(&samples, 1, late), Some(Behind::By(late.since(Moment(known)))));
        }
    }

    /// Neither a leader that is resigning nor a second process that claims to lead counts as caught up.
    #[test]
    fn only_the_leader_is_caught_up_without_a_measurement() {
        let (watch, _, now) = watched(NodeState::Follower, 4, 0);
        let max = Duration::from_secs(5);
        let leader = watch.node(&"leader".into()).unwrap();
        assert_eq!(level(leader, watch.samples(), max, now), Ok(()));
        let mut resigns = leader.clone();
        let mut own = entry(1, NodeState::ResigningLeader, 4, 19_000, 20);
        let view = |own: &MemberEntry| View { server: own.address.clone(), members: vec![own.clone()] };
        resigns.last_view = Some((now, view(&own)));
        let found = level(&resigns, watch.samples(), max, now);
        assert_eq!(found, Err(NotCaughtUp::State(NodeState::ResigningLeader)));
        (own.process, own.state) = (ProcessId(Uuid::from_u128(9)), NodeState::Leader);
        resigns.last_view = Some((now, view(&own)));
        assert_eq!(level(&resigns, watch.samples(), max, now), Err(NotCaughtUp::State(NodeState::Leader)));
    }

    #[test]
    fn refreshes_around_a_gap_in_the_polls_are_consecutive_if_at_most_three_are_missing() {
        let (watch, node, now) = watched(NodeState::Follower, 4, 0);
        let found = |apart: Duration| {
            let mut track = watch.node(&node).unwrap().clone();
            let count = track.refreshes.len();
            for (back, refresh) in track.refreshes.iter_mut().rev().enumerate() {
                refresh.at = now.after(apart * u32::try_from(count - back).unwrap());
            }
            track.polled_since = track.refreshes.back().map(|newest| newest.at);
            level(&track, watch.samples(), Duration::from_secs(5), now)
        };
        assert_eq!(found(REFRESH_GAP_MAX), Ok(()));
        let confirming = NotCaughtUp::Confirming { refreshes: 1, span: Duration::ZERO };
        assert_eq!(found(REFRESH_GAP_MAX + Duration::from_millis(1)), Err(confirming));
    }

    /// The first second in which a follower counts as caught up. It refreshes its entry `phase` seconds after the
    /// leader, and has the leader's log of `lag` seconds ago.
    fn caught_up_after(interval: u64, phase: u64, lag: u64) -> Option<u64> {
        let (leader, follower) = (NodeName::from("leader"), NodeName::from("follower"));
        let mut watch = ClusterWatch::new([leader.clone(), follower.clone()]);
        (0..300).find(|elapsed| {
            let second = 600 + elapsed;
            let now = Moment(Duration::from_secs(second));
            let refreshed = |phase: u64| second - (second - phase) % interval;
            let leads = entry(1, NodeState::Leader, 4, 1000 * refreshed(0) as i64, refreshed(0));
            let follows = entry(2, NodeState::Follower, 4, 1000 * (refreshed(phase) - lag) as i64, refreshed(phase));
            for (name, own) in [(&leader, leads), (&follower, follows)] {
                let view = View { server: own.address.clone(), members: vec![own] };
                watch.absorb(name, now, Answer::View { view, live: Some(true) });
            }
            level(watch.node(&follower).unwrap(), watch.samples(), Duration::from_secs(5), now).is_ok()
        })
    }

    #[test]
    fn a_longer_gossip_interval_lengthens_the_wait_and_hides_no_lag() {
        let by_default = caught_up_after(2, 1, 0).unwrap();
        for phase in 0..10 {
            let waited = caught_up_after(10, phase, 0).unwrap();
            assert!((by_default..=30).contains(&waited), "phase {phase}: {waited} s");
            assert_eq!(caught_up_after(10, phase, 11), None, "phase {phase}");
            assert_eq!(caught_up_after(30, 3 * phase, 11), None, "phase {phase}");
        }
    }

    #[test]
    fn stale_leader_samples_are_not_used() {
        let (mut samples, at) = (LeaderSamples::default(), Moment(Duration::from_secs(100)));
        assert!(samples.absorb(&entry(1, NodeState::Leader, 4, 700, 1), at));
        assert_eq!((samples.writer(), samples.commit()), (Some(700), Some(700)));
        let own = entry(2, NodeState::Follower, 4, 700, 1);
        let result = |after: Duration| samples.delay_of(&own, at.after(after)).is_some();
        assert_eq!((result(ANSWER_MAX_AGE), result(ANSWER_MAX_AGE + Duration::from_millis(1))), (true, false));
    }

    #[test]
    fn data_loss_is_detected() {
        const MIB: i64 = 1024 * 1024;
        let base = Baseline {
            node_writer: 1000 * MIB,
            node_commit: 1000 * MIB,
            leader_writer: 1000 * MIB,
            leader_commit: 1000 * MIB,
        };
        let first = |writer: i64, epoch_missing_seen: bool| FirstSeen {
            process: ProcessId(Uuid::nil()),
            at: Moment::default(),
            state: NodeState::PreReplica,
            epoch: 1,
            writer,
            // The index is rebuilt at startup, so this must be ignored.
            commit: writer / 3,
            epoch_missing_seen,
            bytes_sent: 0,
        };
        let sent = |mib: u64, unbroken: bool| Sent {
            subscription: Uuid::nil(),
            bytes: mib * MIB as u64,
            unbroken,
            at: Moment::default(),
        };
        let now = Some(1100 * MIB);
        // Missed: 100 MiB; at most 2 × 100 + 256 MiB may be sent.
        let table = [
            (Some(base), Some(first(1000 * MIB, false)), Some(sent(105, true)), DataKept::Yes),
            (Some(base), Some(first(999 * MIB, false)), Some(sent(105, true)), DataKept::Yes),
            (Some(base), Some(first(1000 * MIB, true)), Some(sent(105, true)), DataKept::No),
            (Some(base), Some(first(700 * MIB, false)), Some(sent(105, true)), DataKept::No),
            (Some(base), Some(first(1000 * MIB, false)), Some(sent(456, true)), DataKept::Yes),
            (Some(base), Some(first(1000 * MIB, false)), Some(sent(457, true)), DataKept::No),
            // Reconnections and missing leader statistics do not change the result.
            (Some(base), Some(first(1000 * MIB, false)), Some(sent(105, false)), DataKept::Yes),
            (Some(base), Some(first(1000 * MIB, false)), Some(sent(457, false)), DataKept::No),
            (Some(base), Some(first(1000 * MIB, false)), None, DataKept::Yes),
            (Some(base), Some(first(700 * MIB, false)), None, DataKept::No),
            (None, Some(first(1000 * MIB, false)), Some(sent(105, true)), DataKept::Unknown),
            (Some(base), None, Some(sent(105, true)), DataKept::Unknown),
        ];
        for (base, first, sent, kept) in table {
            let result = judge_data(base.as_ref(), first.as_ref(), sent.as_ref(), now);
            assert_eq!(result.kept, kept, "{first:?} {sent:?}: {}", result.how);
        }
        // Without the leader's statistics, a log that may have been refilled proves nothing.
        let late = FirstSeen { state: NodeState::Follower, ..first(1100 * MIB, false) };
        assert_eq!(judge_data(Some(&base), Some(&late), None, now).kept, DataKept::Unknown);
        assert_eq!(judge_data(Some(&base), Some(&late), Some(&sent(105, true)), now).kept, DataKept::Yes);
        // The limit is exact: 256 MiB is a truncation, and one byte more is data loss.
        for (lower_by, kept, how) in [
            (0, DataKept::Yes, "the log was not truncated"),
            (1, DataKept::Yes, "truncated by 1 B"),
            (MAX_TRUNCATION, DataKept::Yes, "truncated by 268.4 MB"),
            (MAX_TRUNCATION + 1, DataKept::No, "268.4 MB shorter"),
        ] {
            let first = first(1000 * MIB - lower_by, false);
            let result = judge_data(Some(&base), Some(&first), Some(&sent(105, true)), now);
            assert!(result.kept == kept && result.how.contains(how), "{lower_by}: {result:?}");
        }
        // For a small log the leader may send at most half, because a node that lost its data receives all of it.
        let small =
            Baseline { node_writer: 4 * MIB, node_commit: 4 * MIB, leader_writer: 4 * MIB, leader_commit: 4 * MIB };
        // At most half of a small log may be missing. A tighter limit is needed here, because a node that lost its data
        // may have replicated part of it and restarted before it was first polled.
        for (mib, kept) in [(2, DataKept::Yes), (1, DataKept::No), (0, DataKept::No)] {
            let result = judge_data(Some(&small), Some(&first(mib * MIB, false)), Some(&sent(0, true)), Some(4 * MIB));
            assert_eq!(result.kept, kept, "{mib} MiB left: {}", result.how);
        }
        for (mib, kept) in [(2, DataKept::Yes), (3, DataKept::No), (4, DataKept::No)] {
            let result = judge_data(Some(&small), Some(&first(4 * MIB, false)), Some(&sent(mib, true)), Some(4 * MIB));
            assert_eq!(result.kept, kept, "{mib} MiB: {}", result.how);
        }
    }
}
