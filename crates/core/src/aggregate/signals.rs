//! What a decision rests on beside the stream: observations with their age, this process's own attempts, and its configuration.
//!
//! None of it survives a crash, and none of it has to: what is absent or stale counts as unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{CommandTerms, Hook, ProbeInterval, ResolvedSpec, Update};
use crate::domain::capacity::Reservation;
use crate::domain::ids::{InstanceType, NodeName, Revision};
use crate::domain::scavenge::Scavenged;
use crate::domain::time::Moment;
use crate::update::action::CallOutcome;
use crate::update::event::{Reason, WritesProbed};
use crate::update::observed::{Observed, Survey};
use crate::update::task::Run;

/// An answer of `while_out` is unknown after this: three polls.
const HEALTH_MAX_AGE: Duration = Duration::from_secs(60);

/// Fewer consecutive failures of `while_out` are what one node's restart may cause.
pub(super) const HEALTH_FAILURES_MAX: u32 = 3;

/// Two polls of a scavenge that are further apart are not consecutive.
const SCAVENGE_POLL_GAP: Duration = Duration::from_secs(30);

/// Everything that [`Update::decide`] reads beside the update.
#[non_exhaustive]
pub struct Inputs<'a> {
    /// The nodes, EC2 and the store.
    pub observed: Observed<'a>,
    pub signals: &'a Signals,
    /// The latest survey for the plan's checks, and when it was made.
    pub survey: Option<(Moment, &'a Survey)>,
    /// For how long EC2 has left a part of it unanswered.
    pub survey_unanswered_for: Duration,
}

impl<'a> Inputs<'a> {
    /// Without a survey.
    pub fn new(observed: Observed<'a>, signals: &'a Signals) -> Self {
        Self { observed, signals, survey: None, survey_unanswered_for: Duration::ZERO }
    }
}

/// The inputs of tasks, gates and cleanups.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Signals {
    pub setup: WorkerSetup,
    pub attempts: Attempts,
    /// The cluster's freeze in words, or why it cannot be read. It is read anew for each decision that needs it.
    pub freeze: Option<Result<Option<String>, String>>,
    pub health: HealthWatch,
    pub probe: ProbeWatch,
    pub reservations: ReservationWatch,
    pub scavenge: Option<ScavengePoll>,
    /// When only capacity or `before_node` last kept the next node from being selected. A short wait at another gate undoes neither.
    pub next_node_ready_at: Option<Moment>,
}

impl Signals {
    /// Drops what the update has no more use for.
    pub fn prune(&mut self, update: &Update) {
        self.attempts.0.retain(|revision, _| update.open_intents().any(|open| open == *revision));
        if update.capacity.node.is_none() {
            self.reservations.last_listed.clear();
            self.reservations.cancelled.clear();
        }
        if !update.task_is_running() {
            self.scavenge = None;
        }
    }
}

/// What the worker's configuration says about this update.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct WorkerSetup {
    /// The update's spec, as the plan and its checks need it.
    pub spec: ResolvedSpec,
    /// The terms of the request's command, or why this worker cannot run it. `None`: the operation is no command.
    pub command: Option<Result<CommandTerms, Reason>>,
    /// Each configured hook, and its time limit.
    pub hooks: BTreeMap<Hook, (Run, Duration)>,
    /// How many reservations of one type may exist at a time.
    pub max_reservations: u32,
}

/// The intents that this process has appended, by revision. Of any other intent it is unknown whether its effect was executed.
#[derive(Debug, Default)]
pub struct Attempts(pub(super) BTreeMap<Revision, Attempt>);

#[derive(Debug)]
pub(super) struct Attempt {
    pub first_sent: Moment,
    pub acknowledged: bool,
    pub executed: bool,
    pub report: Option<(Moment, EffectReport)>,
}

impl Attempts {
    /// An event that this process first sent at that moment is in the stream.
    pub fn appended(&mut self, intent: Revision, first_sent: Moment) {
        self.0.insert(intent, Attempt { first_sent, acknowledged: false, executed: false, report: None });
    }

    /// The store has acknowledged the append that starts at `first`. An intent that was only read back is never executed.
    pub fn acknowledged(&mut self, first: Revision) {
        self.0.range_mut(first..).for_each(|(_, attempt)| attempt.acknowledged = true);
    }

    /// The intent's effect is executed now.
    pub fn executing(&mut self, intent: Revision) {
        self.0.entry(intent).and_modify(|attempt| attempt.executed = true);
    }

    /// The intent's effect has returned.
    pub fn finished(&mut self, intent: Revision, at: Moment, report: EffectReport) {
        if let Some(attempt) = self.0.get_mut(&intent) {
            attempt.report = Some((at, report));
        }
    }
}

/// What an effect has returned.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum EffectReport {
    /// A call to EC2 or to a node.
    Call(CallOutcome),
    /// The node has started the scavenge with this id.
    Scavenge(String),
    Command(CommandReport),
}

/// How a command or hook has exited.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CommandReport {
    /// Why it failed.
    pub failure: Option<String>,
    pub exit_code: Option<i32>,
    /// Its last lines, in order.
    pub output: Vec<String>,
    pub no_restart_pending: bool,
}

/// A failure, with the last line of output.
pub(super) fn with_last_line(failure: &str, output: &[String]) -> String {
    output.last().map_or_else(|| failure.to_owned(), |line| format!("{failure}: {line}"))
}

/// The answers of `while_out`.
#[derive(Debug, Default)]
pub struct HealthWatch(Option<HealthAnswer>);

#[derive(Debug)]
pub(super) struct HealthAnswer {
    pub at: Moment,
    pub node: NodeName,
    /// Consecutive failures.
    pub failures: u32,
    pub reason: Option<String>,
}

impl HealthWatch {
    /// The latest answer, unless it is stale.
    pub(super) fn fresh(&self, now: Moment) -> Option<&HealthAnswer> {
        self.0.as_ref().filter(|answer| now.since(answer.at) <= HEALTH_MAX_AGE)
    }

    /// The hook has answered a poll for this node.
    pub fn observe(&mut self, at: Moment, node: NodeName, report: &CommandReport) {
        let reason = report.failure.as_ref().map(|failure| with_last_line(failure, &report.output));
        // A failure after a time without polls may be the last of many.
        let failures = self.fresh(at).map_or(HEALTH_FAILURES_MAX, |previous| previous.failures.saturating_add(1));
        self.0 = Some(HealthAnswer { at, node, failures: if reason.is_some() { failures } else { 0 }, reason });
    }
}

/// What the probes have measured.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ProbeWatch {
    /// Since the last `WritesProbed`.
    pub unrecorded: Option<WritesProbed>,
    /// When this worker's own probe measured that.
    pub interval: Option<ProbeInterval>,
    pub status: ProbeStatus,
}

/// Whether write availability is known.
#[derive(Debug, Default)]
#[non_exhaustive]
pub enum ProbeStatus {
    /// This worker's probe is not running.
    #[default]
    Off,
    /// It was started then, and no write has been acknowledged.
    Starting {
        name: String,
        since: Moment,
        error: Option<String>,
    },
    /// A remote probe has stopped reporting.
    Unresponsive {
        name: String,
        duration: Duration,
    },
    Writing,
}

/// What EC2 lists of the update's reservations.
#[derive(Debug, Default)]
pub struct ReservationWatch {
    /// The latest list, and when it was requested.
    pub(super) listed: Option<(Moment, Vec<Reservation>)>,
    /// When the latest poll returned, and its error.
    pub(super) polled: Option<(Moment, Option<String>)>,
    pub(super) free_since: BTreeMap<InstanceType, Moment>,
    /// By tag.
    pub(super) last_listed: BTreeMap<String, Moment>,
    /// Tags of those that EC2 has agreed to cancel.
    pub(super) cancelled: BTreeSet<String>,
}

impl ReservationWatch {
    /// A poll that was sent at `asked` has returned.
    pub fn observe(&mut self, asked: Moment, returned: Moment, answer: Result<Vec<Reservation>, String>) {
        self.polled = Some((returned, answer.as_ref().err().cloned()));
        let Ok(listed) = answer else { return };
        self.last_listed.extend(listed.iter().map(|reservation| (reservation.tag.clone(), asked)));
        let free = || listed.iter().filter(|reservation| reservation.is_free).map(|r| &r.instance_type);
        self.free_since.retain(|t, _| free().any(|free| free == t));
        for t in free() {
            self.free_since.entry(t.clone()).or_insert(asked);
        }
        self.listed = Some((asked, listed));
    }

    /// EC2 has agreed to cancel a reservation, so earlier lists are outdated.
    pub fn note_cancelled(&mut self, reservation: &Reservation) {
        (self.listed, self.polled) = (None, None);
        self.cancelled.insert(reservation.tag.clone());
    }
}

/// The latest poll of the current node's scavenge.
#[derive(Debug)]
pub struct ScavengePoll {
    pub(super) asked: Moment,
    pub(super) returned: Moment,
    /// The id of the scavenge that is running, or why the node does not say.
    pub(super) running: Result<Option<String>, String>,
    /// Since when `running` has been this answer, or any error.
    pub(super) since: Moment,
    /// The result of the update's scavenge, once the node has written it.
    pub(super) result: Option<Scavenged>,
}

impl ScavengePoll {
    /// The poll that follows `previous`.
    pub fn after(
        previous: Option<&Self>,
        (asked, returned): (Moment, Moment),
        running: Result<Option<String>, String>,
        result: Option<Scavenged>,
    ) -> Self {
        // Polls pause while the node is unresponsive, and that time says nothing.
        let same = |previous: &&Self| {
            previous.running.as_ref().ok() == running.as_ref().ok()
                && asked.since(previous.returned) <= SCAVENGE_POLL_GAP
        };
        Self { asked, returned, since: previous.filter(same).map_or(asked, |previous| previous.since), running, result }
    }
}
