//! The timeouts, retry limits and backoff intervals of an update, each with the reason for its value.

use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::domain::ids::InstanceId;
use crate::domain::time::Moment;

/// The maximum time from first sending an intent to making its call. An append takes milliseconds, and an election up
/// to 2 s. A worker that waited longer for the acknowledgement may have been replaced.
pub const ACT_WINDOW: Duration = Duration::from_secs(5);

/// Moves the time of an intent back so far that its [`ACT_WINDOW`] has ended.
pub fn backdated(sent: Moment) -> Moment {
    sent.before(ACT_WINDOW + Duration::from_millis(1))
}

/// The timeout of an EC2 call. The control plane responds in well under a second, so a timeout means that the response
/// was lost. The call may still have taken effect.
pub const EC2_CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of a call to a node. A frozen process accepts the connection and never responds.
pub const NODE_CALL_TIMEOUT: Duration = crate::domain::watch::POLL_TIMEOUT;

/// How long a lost call may still take to show its effects once [`ACT_WINDOW`] and the call timeout have passed. EC2 is
/// eventually consistent, usually within seconds.
pub const SETTLE_AFTER: Duration = Duration::from_secs(30);

/// The quiet period after a takeover, in which a call by the previous worker may still be in flight. Only calls that
/// recover the current node are made during it.
pub const TAKE_OVER_QUIET: Duration = ACT_WINDOW.saturating_add(EC2_CALL_TIMEOUT);

/// The timeout from StopInstances to `stopped`. EC2 forces a stop after a few minutes if the OS does not shut down. A
/// host fault takes longer, and needs AWS Support.
pub const STOP_TIMEOUT: Duration = Duration::from_mins(15);

/// The timeout from StartInstances to `running`. EC2 takes at most a minute unless the host is faulty.
pub const START_TIMEOUT: Duration = Duration::from_mins(10);

/// The timeout from `running` to the node's first response. Verifying chunks and rebuilding the index of a large
/// database takes minutes.
pub const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_mins(20);

/// The maximum time that the hold tag keeps an instance stopped. It lets an operator run a command or two, and is short
/// because a voter is down meanwhile.
pub const HELD_MAX: Duration = Duration::from_mins(10);

/// How many times a supervisor may restart a node after the node has rejoined. A log truncation takes one restart, or
/// two from version 24.6 on.
pub const SUPERVISED_STARTS: usize = 3;

/// How long a node may make no progress while catching up. Building the index or verifying replicated data can show no
/// progress for minutes.
pub const CATCH_UP_STALL: Duration = Duration::from_mins(10);

/// The timeout of one resignation. In measurements, roles settled after a median of 1.5 s, with outliers of 7.6 s and
/// 16.8 s.
pub const RESIGNATION_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of resignations. In measurements, 0 of 120 leaders with a lowered priority were re-elected.
pub const RESIGNATIONS_MAX: u32 = 5;

/// The maximum number of resignations to elect a canary, or another leader in its place. In measurements, a chosen
/// voter won three elections in four, and needed five at most.
pub const CANARY_RESIGNATIONS_MAX: u32 = 6;

/// The timeout of one priority change. The priority is held in memory, and by default gossiped within 2 s.
pub const PRIORITY_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of attempts to change a priority. With their timeouts they span half a minute, which is enough
/// for a node to restart.
pub const PRIORITY_TRIES_MAX: u32 = 5;

/// The maximum number of attempts per step for retryable EC2 errors (throttling, internal errors). With backoff they
/// span a minute and a half, in which a throttled account's token bucket refills several times.
pub const CALL_TRIES_MAX: u32 = 10;

/// The number of permanent start errors after which a type is abandoned. It is more than one because, for a few seconds
/// after a stop and a type change, EC2 can validate against the previous state.
pub const START_REFUSALS_MAX: usize = 3;

/// The number of starts that fail for lack of capacity before the next type is tried. Capacity returns within a minute
/// or two or not at all, and a voter is down meanwhile.
pub const CAPACITY_TRIES_MAX: usize = 3;

/// The backoff before another start with the same type. Three of these make a minute, in which capacity can return. For
/// the last fallback type, the backoff grows with each attempt, because no alternative is left.
pub const CAPACITY_RETRY_AFTER: Duration = Duration::from_secs(20);

/// The maximum backoff between starts with the last type. A voter is down, and capacity or a permission can return at
/// any time.
pub const START_RETRY_MAX: Duration = Duration::from_mins(5);

/// The maximum number of restarts to restore the original type of a node that does not rejoin. The second one covers a
/// passing fault. Each is followed by a wait of [`FIRST_ANSWER_TIMEOUT`], so a third would delay the alert beyond an
/// hour.
pub(crate) const ROLLBACK_RESTARTS_MAX: usize = 2;

/// How long a condition that normally clears within seconds may last before it is recorded as a delay. The longest
/// measured election took 17 s.
pub const LASTING: Duration = Duration::from_mins(1);

/// How long a delay may last while the current node is out of service before the update parks and alerts. This is far
/// longer than any measured delay that cleared by itself, but does not leave a node down all night without an alert.
pub const DELAY_CALLS_AFTER: Duration = Duration::from_mins(10);

/// How long a node must be unresponsive to count as down rather than slow: three consecutive call timeouts.
pub const SILENT_FOR: Duration = crate::domain::watch::DOWN_AFTER;

/// How long a voter must have been up, after a restart outside this update, before the next voter is stopped. This is
/// longer than a node's usual downtime. A process that crashes every few minutes therefore crashes before the stop, not
/// while another voter is down.
pub const RESTART_REST: Duration = Duration::from_mins(5);

/// How long a delay may last while every node is in service before the update parks and alerts. No transient problem
/// lasts this long.
pub const HOLD_CALLS_AFTER: Duration = Duration::from_hours(1);

/// How long a transient problem may keep the current node down before the update parks and alerts. An alert may wake an
/// operator, so this allows for throttling and a brief lack of capacity. A permanent problem alerts at once.
pub const PERSON_AFTER: Duration = Duration::from_mins(2);

/// How long the next node waits, still in service, after EC2 had no capacity for its type in its zone. Other tools
/// assume the same duration for a capacity shortage.
pub const CAPACITY_COOLS: Duration = Duration::from_mins(3);

/// How long a capacity shortage of a type in a zone is remembered. During that time, the request's fallback types are
/// tried first in that zone, because a failed start keeps a voter down for almost a minute. The value exceeds the time
/// to update all nodes of a cluster.
pub const CAPACITY_REMEMBERED: Duration = Duration::from_hours(1);

/// How long EC2 may fail to describe the instances before that is recorded as a delay. Two consecutive describe calls
/// have timed out by then. No node in service is changed meanwhile.
pub const UNSEEN_AFTER: Duration = Duration::from_secs(30);

/// The base backoff before an EC2 call that was throttled, or failed with an internal error, gets a new intent. It
/// grows linearly with the attempts, and [`spread`] adds jitter.
pub const CALL_RETRY_AFTER: Duration = Duration::from_secs(2);

/// How long the event store must have had no leader before a recovery start. In measurements, an election takes 2 s, or
/// 8 s after a frozen leader.
pub const RECOVERY_START_AFTER: Duration = Duration::from_secs(10);

/// Like [`RECOVERY_START_AFTER`], for a worker that does not hold the lease. The longer wait gives the lease holder time for
/// several attempts of its own.
pub const RECOVERY_START_AFTER_REPLACEMENT: Duration = Duration::from_mins(1);

/// How long appends must have failed before a recovery start is made while the event store still has a leader. This
/// covers a denied user, and a hung volume on a node whose sockets still work. Leader changes do not reset the timer.
/// The longest measured write outage was an election.
pub const RECOVERY_START_AFTER_APPENDS_FAIL: Duration = Duration::from_mins(1);

/// How long the nodes and EC2 have to respond to the preflight inspection before the request is rejected.
pub const SURVEY_TIMEOUT: Duration = Duration::from_mins(1);

/// The maximum age of EC2's description of an instance before a tag write, a stop or a recovery start. It bounds the
/// time in which two installations can miss each other's changes.
pub const FENCE_FRESH: Duration = Duration::from_secs(3);

/// The minimum interval between the two descriptions that confirm a tag. A tag that was written concurrently is visible
/// by then.
pub const FENCE_APART: Duration = Duration::from_secs(1);

/// How long to wait for another update's tag to be removed. A node update takes minutes, or about half an hour with a
/// slow catch-up.
pub const FENCE_PATIENCE: Duration = Duration::from_mins(30);

/// The maximum number of attempts to remove the tag. A leftover tag does not affect the database, so an operator can
/// remove it later.
pub const UNTAG_TRIES_MAX: u32 = 5;

/// How long to wait for EC2 to describe an instance. The description is needed either to confirm that the tag is gone,
/// or to report in the final event whether the instance is running. Equal to [`PERSON_AFTER`], after which a fault is
/// not considered transient.
pub const FENCE_UNSEEN_MAX: Duration = Duration::from_mins(2);

/// Adds jitter to a backoff: the result is between 75% and 125% of `after`.
///
/// EC2 throttles per account, so calls that were throttled together must not be retried together. The jitter is derived
/// from the instance id and the attempt number, so the same history gives the same backoff, even after a takeover.
pub fn spread(after: Duration, instance: &InstanceId, tries: u32) -> Duration {
    let drawn = Sha256::new().chain_update(instance.as_str()).chain_update(tries.to_be_bytes()).finalize();
    let share = f64::from(u16::from_be_bytes([drawn[0], drawn[1]])) / f64::from(u16::MAX);
    after.mul_f64(0.75 + share / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_is_uniform_around_the_backoff_and_deterministic() {
        let after = Duration::from_secs(20);
        let delays: Vec<Duration> =
            (1..=200).map(|n| spread(after, &InstanceId(format!("i-{n:017x}")), 1 + n % CALL_TRIES_MAX)).collect();
        assert!(delays.iter().all(|r| (15.0..=25.0).contains(&r.as_secs_f64())), "{delays:?}");
        let mean = delays.iter().map(Duration::as_secs_f64).sum::<f64>() / 200.0;
        assert!((19.0..21.0).contains(&mean), "{mean}");
        let early = delays.iter().filter(|r| r.as_secs_f64() < 17.5).count();
        assert!(
            (30..70).contains(&early),
            "about a quarter of the values fall in the first quarter of the range: {early}"
        );
        let one = InstanceId("i-0a".into());
        assert_eq!(spread(after, &one, 3), spread(after, &one, 3));
        assert_ne!(spread(after, &one, 3), spread(after, &one, 4));
    }
}
