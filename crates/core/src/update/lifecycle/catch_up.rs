//! Waits for a node that is responding again to catch up with the leader.
//!
//! A majority must follow that leader. A data loss is detected from the node's log position, its disk and the leader's
//! replication statistics. After a takeover, it is unknown if the leader reports sending the restarted node less than
//! half of the writes that it missed.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::{CATCH_UP_STALL, LASTING, SUPERVISED_STARTS};
use super::super::measurement::Measurement;
use super::super::observed::InstanceSeen;
use super::super::safety;
use super::super::state::round_ms;
use super::unresponsive::BOOTING;
use super::{NodeContext, Proposal, record};
use crate::domain::agreement::{in_words, majority_epoch};
use crate::domain::catch_up::{DataJudgement, DataKept, Delay, NotCaughtUp, doubt_unobserved_start, judge_data, level};
use crate::domain::cluster::NodeState;
use crate::domain::ec2::attributed;
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::lasting;
use crate::domain::watch::{FirstSeen, NodeTrack, Refresh};

/// How long to wait for the two reports that can show a data loss. Normally both arrive at once.
///
/// - The node's disk, if it reported one before the stop. A node that lost a small database can catch up within
///   seconds, but at first rejects the request, because it cannot authenticate any user yet.
/// - How much the leader sent to the node. That is the only sign if the node was refilled before its first poll.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);

impl NodeContext<'_> {
    /// Detects that the instance was stopped or terminated externally after its start.
    pub(super) fn external_stop_or_termination(&self, seen: &InstanceSeen) -> Option<Proposal> {
        match seen.instance.state {
            InstanceState::Stopped | InstanceState::Stopping if seen.times >= 2 => {
                let (found, observed) = (attributed(&seen.instance), self.ec2_evidence(seen));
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
        let track = self.observed.watch.node(&self.current.node);
        // Ignore the entry of a process that started without its volume, if the volume has been mounted since.
        let mounted = |r: &&NodeRejoined| {
            track.is_none_or(|t| self.volume_missing().is_some() || !t.missed_its_volume(r.instance_id_of_process))
        };
        let recorded = self.current.rejoined.as_ref().filter(mounted).map(|r| FirstSeen {
            process: r.instance_id_of_process,
            at: self.current.step_seen,
            state: r.state,
            epoch: r.epoch,
            writer: r.writer,
            commit: r.commit,
            epoch_missing_seen: r.epoch < 0 && r.state != NodeState::Initializing,
        });
        let after = self.current.stop_seen.unwrap_or_default();
        let seen = track.and_then(|t| t.first_after(after, self.current.process_before));
        seen.into_iter().chain(recorded).reduce(FirstSeen::or_worse)
    }

    /// A message if the database is on a different disk than before the stop, which means that its volume is missing.
    pub(super) fn volume_missing(&self) -> Option<String> {
        let track = self.observed.watch.node(&self.current.node)?;
        let (before, now) = track.disk_before().zip(track.last_disk())?;
        let node = &self.current.node;
        before
            .is_missing_from(now)
            .then(|| format!("{node}'s database is now on {now}, but was on {before}: is the volume mounted?"))
    }

    /// Waits until the node has caught up, a majority agrees on the leader, and the node reports that it is ready.
    pub(super) fn rejoined(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        if let Some(next) = self.external_stop_or_termination(seen) {
            return next;
        }
        let Some(track) = self.observed.watch.node(&self.current.node) else {
            return self.wait(Code::NODE_SILENT, "the node has not been polled yet", vec![]);
        };
        let since = self.now.since(self.current.step_seen);
        let epoch = majority_epoch(self.observed.watch, self.cluster.plan.voters, self.now);
        // The lag cannot be measured without the leader, however well the node replicates.
        if epoch.is_none()
            && self.own_entry().is_some()
            && let Some(next) = self.blocked_by_unreachable_voter("cannot confirm that the node has caught up")
        {
            return next;
        }
        if let Err(why) = level(track, self.observed.watch.samples(), self.cluster.max_delay, self.now) {
            return match self.catch_up_problem(track, &why, since) {
                None => self.await_catch_up(seen, &why, since),
                Some(_) if self.needs_rollback_restart(seen) => self.stop_for_rollback(seen),
                Some((code, found, remedy)) => {
                    let or_back = self.rollback_hint(seen).map(|back| format!("; or {back}")).unwrap_or_default();
                    let displaced = if code == Code::DATA_LOST { None } else { self.unplanned_voter_remedy() };
                    self.parked(code, found, &displaced.unwrap_or_else(|| format!("{remedy}{or_back}")))
                }
            };
        }
        let Some(epoch) = epoch else {
            return self.agreement_awaited(since);
        };
        let numbers = vec![Measurement::Seconds.of(since.as_secs_f64())];
        if track.live.map(|(_, live)| live) != Some(true) {
            let detail = "the node has caught up, but does not report ready yet (/health/live)";
            return self.wait_then_record(Code::HEALTH_AWAITED, detail.to_owned(), since);
        }
        let Some(own) = self.own_entry() else {
            return self.wait(Code::NODE_SILENT, "the node is not responding", vec![]);
        };
        if track.disk_before().is_some() && track.disk().is_none() && since < REPORT_TIMEOUT {
            return self.wait(
                Code::DISK_AWAITED,
                "waiting for the node to report which disk holds its database",
                numbers,
            );
        }
        if track.sent.is_none() && own.state != NodeState::Leader && since < REPORT_TIMEOUT {
            return self.wait(
                Code::CATCHING_UP,
                "waiting for the leader to report how much it sent to the node",
                numbers,
            );
        }
        let samples = self.samples_of(track);
        let newest = samples.first();
        record(CaughtUp {
            node: self.node(),
            attempt: self.current.attempt,
            instance_id_of_process: own.process,
            state: own.state,
            epoch,
            delay_seconds: newest.map_or(0.0, |s| s.delay_seconds),
            index_delay_seconds: newest.map_or(0.0, |s| s.index_delay_seconds),
            data_kept: self.judge_data(track),
            samples,
            observed: safety::evidence(&self.cluster),
        })
    }

    /// Waits, and records a delay after [`LASTING`]. Gossip normally settles within seconds of a change.
    fn wait_then_record(&self, code: Code, detail: String, since: Duration) -> Proposal {
        Proposal::Wait(self.waiting(code, detail, vec![Measurement::Seconds.of(since.as_secs_f64())], since > LASTING))
    }

    fn agreement_awaited(&self, since: Duration) -> Proposal {
        // Agreement may be impossible because a member was stopped externally.
        let off = self.externally_stopped_voter(Some(&self.current.node));
        if let Some((member, found)) = off.filter(|_| since > LASTING) {
            return self.park_until_started(member, found);
        }
        self.wait_then_record(Code::AGREEMENT_AWAITED, in_words(self.cluster.agreement(None).doubts()), since)
    }

    /// The code, finding and remedy if the node appears unable to catch up.
    fn catch_up_problem(
        &self,
        track: &NodeTrack,
        why: &NotCaughtUp,
        since: Duration,
    ) -> Option<(Code, String, &'static str)> {
        let (node, starts) = (&self.current.node, track.starts_after(self.current.step_seen));
        if let Some(found) = self.volume_missing().filter(|_| since > LASTING) {
            // The node is replicating the whole database, onto a disk that may be too small.
            let remedy = "mount it (findmnt, /etc/fstab) and restart the node's process; the update continues once the \
                 node has caught up";
            return Some((Code::DATA_LOST, found, remedy));
        }
        if starts > SUPERVISED_STARTS {
            let found = format!("{node} rejoined, but its process has restarted {starts} times since");
            let remedy = "check the node's log for the cause; the update continues once the node has caught up";
            return Some((Code::NODE_KEEPS_ENDING, found, remedy));
        }
        let remedy = "check the node's log, its disk and its connection to the leader; the node is left running";
        if *why == NotCaughtUp::Silent {
            None
        } else if self.stalled(why) {
            let found = format!("{node} {why}, and has made no progress for {}", lasting(CATCH_UP_STALL));
            Some((Code::CATCH_UP_STALLED, found, remedy))
        } else if self.is_timed_out() && since > CATCH_UP_STALL {
            // The node is making progress, but may never catch up if it replicates no faster than clients write.
            let found = format!("{node} {why}, and has exceeded the node timeout; it rejoined {} ago", lasting(since));
            Some((Code::CATCH_UP_TAKES_LONG, found, remedy))
        } else {
            None
        }
    }

    /// Waits for a node that has not caught up yet.
    fn await_catch_up(&self, seen: &InstanceSeen, why: &NotCaughtUp, since: Duration) -> Proposal {
        if *why == NotCaughtUp::Silent {
            let silent = self.observed.watch.polls_failed_for(&self.current.node, self.now);
            let is_long = silent > self.observed.policy.first_answer_timeout;
            return self.unreachable().or_else(|| self.tls_failed(seen)).unwrap_or_else(|| match is_long {
                true => self.handle_unresponsive(seen, silent),
                false => self.wait(Code::NODE_SILENT, BOOTING, vec![Measurement::Seconds.of(silent.as_secs_f64())]),
            });
        }
        let behind = if let NotCaughtUp::Behind(d) = why { d.replication.duration() } else { Duration::ZERO };
        let leader = self.observed.watch.samples().writer();
        let bytes = leader.zip(self.own_entry()).map_or(0, |(leader, own)| (leader - own.writer).max(0));
        let numbers = vec![
            Measurement::Seconds.of(since.as_secs_f64()),
            Measurement::SecondsBehind.of(behind.as_secs_f64()),
            Measurement::BytesBehind.of(bytes as f64),
        ];
        self.wait(Code::CATCHING_UP, format!("{} {why}", self.current.node), numbers)
    }

    /// The latest lag measurements, as evidence that the node has caught up.
    fn samples_of(&self, track: &NodeTrack) -> Vec<CatchUpSample> {
        let measured = track.refreshes.iter().rev().filter_map(|r| r.delay.map(|d| (r, d)));
        let sample = |(r, d): (&Refresh, Delay)| CatchUpSample {
            age_seconds: round_ms(self.now.since(r.at).as_secs_f64()),
            delay_seconds: round_ms(d.replication.duration().as_secs_f64()),
            index_delay_seconds: round_ms(d.index.duration().as_secs_f64()),
            writer: r.own.writer,
        };
        measured.take(3).map(sample).collect()
    }

    fn judge_data(&self, track: &NodeTrack) -> DataJudgement {
        let (first, samples) = (self.first_seen(), self.observed.watch.samples());
        if self.current.ran_on() && self.own_entry().map(|own| own.process) == self.current.process_before {
            return DataJudgement { kept: DataKept::Yes, how: "its process did not restart".into() };
        }
        let by_log = judge_data(self.current.baseline.as_ref(), first.as_ref(), track.sent.as_ref(), samples.writer());
        let Some(how) = self.volume_missing() else {
            return self.doubt_after_takeover(track).filter(|_| by_log.kept == DataKept::Yes).unwrap_or(by_log);
        };
        let may_be_moved = self.operation.may_move_the_database() && by_log.kept != DataKept::No;
        DataJudgement { kept: if may_be_moved { DataKept::Unknown } else { DataKept::No }, how }
    }

    /// A whole process of the node can start and exit during a takeover. A task is not covered, because its node may
    /// replicate for any length of time before it restarts.
    fn doubt_after_takeover(&self, track: &NodeTrack) -> Option<DataJudgement> {
        let stop = self.current.ticket.filter(|_| self.current.has_stop_intent())?;
        self.state.holder.as_ref().filter(|holder| holder.revision > stop)?;
        let (baseline, leader) = (self.current.baseline.as_ref()?, self.observed.watch.samples().writer()?);
        doubt_unobserved_start(baseline, &self.first_seen()?, track.sent.as_ref()?, leader)
    }

    /// Whether the node has made no progress for [`CATCH_UP_STALL`]. A node that rebuilds its index makes progress
    /// without replicating. Once its log has caught up, only its index counts.
    fn stalled(&self, why: &NotCaughtUp) -> bool {
        if self.now.since(self.current.step_seen) < CATCH_UP_STALL {
            return false;
        }
        let Some(track) = self.observed.watch.node(&self.current.node) else { return false };
        let lacks_index = match why {
            NotCaughtUp::Behind(d) => d.replication.within(self.cluster.max_delay),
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
