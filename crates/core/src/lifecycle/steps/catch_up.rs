//! Waits for a node that is responding again to catch up with the leader.
//!
//! A majority must follow that leader. A data loss is detected from the node's log position, its disk and the leader's
//! replication statistics. After a takeover, it is unknown if the leader reports sending the restarted node less than
//! half of the writes that it missed.

use std::time::Duration;

use super::context::is_state_confirmed;
use super::parking::is_delayed_for;
use super::parking::is_parked_for;
use super::unresponsive::BOOTING;
use super::{NodeContext, Proposal, record};
use crate::domain::agreement::{in_words, majority_epoch};
use crate::domain::catch_up::{DataJudgement, DataKept, NotCaughtUp, doubt_unobserved_start, judge_data, level};
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ec2::attributed;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::domain::watch::{FirstSeen, NodeTrack, Refresh};
use crate::event::*;
use crate::lifecycle::limits::{CATCH_UP_STALL, LASTING, SUPERVISED_STARTS};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety;
use crate::lifecycle::state::round_ms;

/// How long to wait for the two reports that can show a data loss. Normally both arrive at once.
///
/// - The node's disk, if it reported one before the stop. A node that lost a small database can catch up within
///   seconds, but at first rejects the request, because it cannot authenticate any user yet.
/// - How much the leader sent to the node. That is the only sign if the node was refilled before its first poll.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a voter may stay `Unknown`: it cannot start the election in which it would learn of the leader.
const DENIED_BY_PEERS: &str = "all its calls to its peers have failed, as when they deny its certificate, which from \
    24.10 needs the usage clientAuth";

/// Why a node appears unable to catch up.
struct CatchUpProblem {
    code: Code,
    found: String,
    remedy: &'static str,
}

impl NodeContext<'_> {
    /// Detects that the instance was stopped or terminated externally after its start.
    pub(super) fn external_stop_or_termination(&self, seen: &InstanceSeen) -> Option<Proposal> {
        match seen.instance.state {
            InstanceState::Stopped | InstanceState::Stopping if is_state_confirmed(seen) => {
                let found = attributed(&seen.instance);
                let observed = self.ec2_evidence(seen);
                Some(record(self.unexpected_state(Code::INSTANCE_STOPPED, found, "running, as started", observed)))
            }
            InstanceState::Terminated | InstanceState::ShuttingDown => Some(self.terminated(seen)),
            InstanceState::Stopped
            | InstanceState::Stopping
            | InstanceState::Pending
            | InstanceState::Running
            | InstanceState::Unrecognized => None,
        }
    }

    /// The node's first gossip entry after the stop: the worse of the observed entry and the recorded one.
    pub(super) fn first_seen(&self) -> Option<FirstSeen> {
        let stopped_at = self.current.stop_seen.unwrap_or_default();
        let observed = self.track().and_then(|track| track.first_after(stopped_at, self.current.original_process()));
        match (observed, self.recorded_first_seen()) {
            (Some(observed), Some(recorded)) => Some(observed.or_worse(recorded)),
            (observed, recorded) => observed.or(recorded),
        }
    }

    /// The gossip entry that `NodeRejoined` recorded.
    fn recorded_first_seen(&self) -> Option<FirstSeen> {
        let rejoined = self.current.rejoined.as_ref()?;
        let process = rejoined.instance_id_of_process;

        // Ignore the entry of a process that started without its volume, if the volume has been mounted since.
        let is_volume_missing = self.describe_missing_volume().is_some();
        if !is_volume_missing && self.track().is_some_and(|track| track.missed_its_volume(process)) {
            return None;
        }

        Some(FirstSeen {
            process,
            at: self.current.step_seen,
            state: rejoined.state,
            epoch: rejoined.epoch,
            writer: rejoined.writer,
            commit: rejoined.commit,
            epoch_missing_seen: rejoined.epoch < 0 && rejoined.state != NodeState::Initializing,
            bytes_sent: 0,
        })
    }

    /// A message if the database is on a different disk than before the stop, which means that its volume is missing.
    pub(super) fn describe_missing_volume(&self) -> Option<String> {
        let track = self.track()?;
        let before = track.disk_before()?;
        let now = track.last_disk()?;
        if !before.is_missing_from(now) {
            return None;
        }

        let node = &self.current.node;
        Some(format!("{node}'s database is now on {now}, but was on {before}: is the volume mounted?"))
    }

    /// Waits until the node has caught up, a majority agrees on the leader, and the node reports that it is ready.
    pub(super) fn rejoined(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        if let Some(next) = self.external_stop_or_termination(seen) {
            return next;
        }
        let Some(track) = self.track() else {
            return self.wait(Code::NODE_SILENT, "the node has not been polled yet", vec![]);
        };

        let since = self.time_in_step();
        let epoch = majority_epoch(self.observed.watch, self.cluster.plan.voters, self.now);
        // The lag cannot be measured without the leader, however well the node replicates.
        if epoch.is_none()
            && self.own_entry().is_some()
            && let Some(next) = self.blocked_by_unreachable_voter("cannot confirm that the node has caught up")
        {
            return self.await_unreachable_voter(next);
        }
        if let Err(why) = level(track, self.observed.watch.samples(), self.cluster.max_delay, self.now) {
            return match self.catch_up_problem(track, &why, since) {
                None => self.await_catch_up(seen, &why, since),
                Some(_) if self.needs_rollback_restart(seen) => self.stop_for_rollback(seen),
                Some(problem) => self.park_for_catch_up_problem(seen, problem),
            };
        }

        let Some(epoch) = epoch else {
            return self.agreement_awaited(since);
        };
        let is_ready = track.live.is_some_and(|(_, live)| live);
        if !is_ready {
            let detail = "the node has caught up, but does not report ready yet (/health/live)";
            return self.wait_then_record(Code::HEALTH_AWAITED, detail.to_owned(), since);
        }
        let Some(own) = self.own_entry() else {
            return self.wait(Code::NODE_SILENT, "the node is not responding", vec![]);
        };
        if let Some(next) = self.await_data_reports(track, own, since) {
            return next;
        }

        let samples = self.samples_of(track);
        let newest = samples.first();
        record(CaughtUp {
            node: self.node(),
            attempt: self.current.attempt,
            instance_id_of_process: own.process,
            state: own.state,
            epoch,
            delay_seconds: newest.map_or(0.0, |sample| sample.delay_seconds),
            index_delay_seconds: newest.map_or(0.0, |sample| sample.index_delay_seconds),
            data_kept: self.judge_data(track),
            samples,
            observed: safety::evidence(&self.cluster),
            checked_license: None,
        })
    }

    /// Continues to `wait` for a voter that the worker cannot reach, unless that has parked a cancelled update. The node
    /// responds and needs nothing more from the worker, and the next update checks every voter before it stops one.
    fn await_unreachable_voter(&self, wait: Proposal) -> Proposal {
        if self.state.cancelled.is_some() && is_parked_for(self.state, reason::VOTER_NOT_READY) {
            return self.fail_in_service(Code::CANCELLED, &self.unchanged_remedy());
        }
        wait
    }

    /// The failure of a node that is given up after it has rejoined, if it has.
    pub(super) fn unconfirmed_catch_up(&self) -> Option<Event> {
        if self.current.rejoined.is_none() || self.current.caught_up.is_some() {
            return None;
        }

        let node = &self.current.node;
        let failed = NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::CATCH_UP_UNCONFIRMED.into(),
            remedy: format!(
                "{node} has rejoined, but its catch-up is unconfirmed, because the worker could not reach a voter; \
                 check it from a machine that reaches every node: `esdb-rollout status`"
            ),
            left_in: format!("running as {}, and its catch-up is unconfirmed", self.runs_as()),
            observed: safety::evidence(&self.cluster),
        };
        Some(failed.into())
    }

    /// Waits up to [`REPORT_TIMEOUT`] for the reports that can show a data loss.
    fn await_data_reports(&self, track: &NodeTrack, own: &MemberEntry, since: Duration) -> Option<Proposal> {
        if since >= REPORT_TIMEOUT {
            return None;
        }

        let numbers = vec![Measurement::Seconds.of(since.as_secs_f64())];
        if track.disk_before().is_some() && track.disk().is_none() {
            let detail = "waiting for the node to report which disk holds its database";
            return Some(self.wait(Code::DISK_AWAITED, detail, numbers));
        }
        if track.sent.is_none() && own.state != NodeState::Leader {
            let detail = "waiting for the leader to report how much it sent to the node";
            return Some(self.wait(Code::CATCHING_UP, detail, numbers));
        }
        None
    }

    /// Waits, and records a delay after [`LASTING`]. Gossip normally settles within seconds of a change.
    fn wait_then_record(&self, code: Code, detail: String, since: Duration) -> Proposal {
        Proposal::Wait(self.waiting(code, detail, vec![Measurement::Seconds.of(since.as_secs_f64())], since > LASTING))
    }

    fn agreement_awaited(&self, since: Duration) -> Proposal {
        // Agreement may be impossible because a member was stopped externally.
        if since > LASTING
            && let Some(stopped) = self.externally_stopped_voter(Some(&self.current.node))
        {
            return self.park_until_started(stopped);
        }
        self.wait_then_record(Code::AGREEMENT_AWAITED, in_words(self.cluster.agreement(None).doubts()), since)
    }

    fn catch_up_problem(&self, track: &NodeTrack, why: &NotCaughtUp, since: Duration) -> Option<CatchUpProblem> {
        if since > LASTING
            && let Some(found) = self.describe_missing_volume()
        {
            // The node is replicating the whole database, onto a disk that may be too small.
            let remedy = "mount it (findmnt, /etc/fstab) and restart the node's process; the update continues once the \
                 node has caught up";
            return Some(CatchUpProblem { code: Code::DATA_LOST, found, remedy });
        }

        let node = &self.current.node;
        let starts = track.starts_after(self.current.step_seen);
        if starts > SUPERVISED_STARTS {
            let found = format!("{node} rejoined, but its process has restarted {starts} times since");
            let remedy = "check the node's log for the cause; the update continues once the node has caught up; \
                 if the log has \"Data sizes violation\", see docs/reference/servers.md#data-sizes-violation";
            return Some(CatchUpProblem { code: Code::NODE_KEEPS_ENDING, found, remedy });
        }
        if *why == NotCaughtUp::Silent || self.unplanned_leader().is_some() {
            return None;
        }

        let remedy = "check the node's log, its disk and its connection to the leader; the node is left running";
        if self.stalled(why) {
            let mut found = format!("{node} {why}, and has made no progress for {}", lasting(CATCH_UP_STALL));
            if self.added.is_denied_by_peers {
                found += &format!("; {DENIED_BY_PEERS}");
            }
            return Some(CatchUpProblem { code: Code::CATCH_UP_STALLED, found, remedy });
        }
        if self.is_timed_out() && since > CATCH_UP_STALL {
            // The node is making progress, but may never catch up if it replicates no faster than clients write.
            let found = format!("{node} {why}, and has exceeded the node timeout; it rejoined {} ago", lasting(since));
            return Some(CatchUpProblem { code: Code::CATCH_UP_TAKES_LONG, found, remedy });
        }
        None
    }

    fn park_for_catch_up_problem(&self, seen: &InstanceSeen, problem: CatchUpProblem) -> Proposal {
        let CatchUpProblem { code, mut found, remedy } = problem;
        found += &self.failed_restoration(seen);
        if code != Code::DATA_LOST
            && let Some(remedy) = self.unplanned_voter_remedy()
        {
            return self.parked(code, found, &remedy);
        }

        let or_roll_back = self.rollback_hint(seen).map(|hint| format!("; or {hint}")).unwrap_or_default();
        self.parked(code, found, &format!("{remedy}{or_roll_back}"))
    }

    /// Waits for a node that has not caught up yet.
    fn await_catch_up(&self, seen: &InstanceSeen, why: &NotCaughtUp, since: Duration) -> Proposal {
        if *why == NotCaughtUp::Silent {
            return self.await_response(seen);
        }
        if let Some(leader) = self.unplanned_leader() {
            return self.park_for_unplanned_leader(leader);
        }

        let behind = if let NotCaughtUp::Behind(delay) = why { delay.replication.duration() } else { Duration::ZERO };
        let bytes = match (self.observed.watch.samples().writer(), self.own_entry()) {
            (Some(leader_writer), Some(own)) => (leader_writer - own.writer).max(0),
            _ => 0,
        };
        let numbers = vec![
            Measurement::Seconds.of(since.as_secs_f64()),
            Measurement::SecondsBehind.of(behind.as_secs_f64()),
            Measurement::BytesBehind.of(bytes as f64),
        ];
        let detail = format!("{} {why}", self.current.node);
        if !self.added.is_denied_by_peers {
            return self.wait(Code::CATCHING_UP, detail, numbers);
        }

        // The cause is recorded for the status. After that the wait is an ordinary one, because a lasting delay parks.
        let is_unrecorded = !is_delayed_for(self.state, Code::CATCHING_UP.as_str());
        Proposal::Wait(self.waiting(Code::CATCHING_UP, format!("{detail}; {DENIED_BY_PEERS}"), numbers, is_unrecorded))
    }

    /// Waits for a node that stopped responding after it rejoined.
    fn await_response(&self, seen: &InstanceSeen) -> Proposal {
        if let Some(next) = self.unreachable() {
            return next;
        }
        if let Some(next) = self.tls_failed(seen) {
            return next;
        }

        let unanswered_for = self.observed.watch.polls_failed_for(&self.current.node, self.now);
        if unanswered_for > self.observed.policy.first_answer_timeout {
            return self.handle_unresponsive(seen, unanswered_for);
        }
        self.wait(Code::NODE_SILENT, BOOTING, vec![Measurement::Seconds.of(unanswered_for.as_secs_f64())])
    }

    /// The latest lag measurements, as evidence that the node has caught up.
    fn samples_of(&self, track: &NodeTrack) -> Vec<CatchUpSample> {
        let sample = |refresh: &Refresh| {
            let delay = refresh.delay?;
            Some(CatchUpSample {
                age_seconds: round_ms(self.now.since(refresh.at).as_secs_f64()),
                delay_seconds: round_ms(delay.replication.duration().as_secs_f64()),
                index_delay_seconds: round_ms(delay.index.duration().as_secs_f64()),
                writer: refresh.own.writer,
            })
        };
        track.refreshes.iter().rev().filter_map(sample).take(3).collect()
    }

    fn judge_data(&self, track: &NodeTrack) -> DataJudgement {
        if self.current.kept_running && self.own_entry().map(|own| own.process) == self.current.original_process() {
            return DataJudgement { kept: DataKept::Yes, how: "its process did not restart".into() };
        }

        let first = self.first_seen();
        let leader_writer = self.observed.watch.samples().writer();
        let by_log = judge_data(self.current.baseline.as_ref(), first.as_ref(), track.sent.as_ref(), leader_writer);

        if let Some(how) = self.describe_missing_volume() {
            let may_be_moved = self.operation.may_move_the_database() && by_log.kept != DataKept::No;
            let kept = if may_be_moved { DataKept::Unknown } else { DataKept::No };
            return DataJudgement { kept, how };
        }
        if by_log.kept == DataKept::Yes
            && let Some(doubt) = self.doubt_after_takeover(track)
        {
            return doubt;
        }
        by_log
    }

    /// A whole process of the node can start and exit during a takeover.
    fn doubt_after_takeover(&self, track: &NodeTrack) -> Option<DataJudgement> {
        // A task is not covered, because its node may replicate for any length of time before it restarts.
        if !self.current.has_stop_intent() {
            return None;
        }
        let stop_revision = self.current.recovery_start?;
        let took_over_since_stop = self.state.holder.as_ref().is_some_and(|holder| holder.revision > stop_revision);
        if !took_over_since_stop {
            return None;
        }

        let baseline = self.current.baseline.as_ref()?;
        let leader_writer = self.observed.watch.samples().writer()?;
        let first = self.first_seen()?;
        let sent = track.sent.as_ref()?;
        doubt_unobserved_start(baseline, &first, sent, leader_writer)
    }

    /// Whether the node has made no progress for [`CATCH_UP_STALL`].
    fn stalled(&self, why: &NotCaughtUp) -> bool {
        if self.time_in_step() < CATCH_UP_STALL {
            return false;
        }
        let Some(track) = self.track() else { return false };

        // A node that rebuilds its index makes progress without replicating. Once its log has caught up, only its index
        // counts.
        let lacks_index = match why {
            NotCaughtUp::Behind(delay) => delay.replication.within(self.cluster.max_delay),
            NotCaughtUp::State(_)
            | NotCaughtUp::Epoch { .. }
            | NotCaughtUp::NoLeader
            | NotCaughtUp::Confirming { .. }
            | NotCaughtUp::Silent => false,
        };
        let moved_at = if lacks_index { track.indexed_at } else { track.moved_at.max(track.indexed_at) };
        moved_at.is_none_or(|at| self.now.since(at) > CATCH_UP_STALL)
    }
}
