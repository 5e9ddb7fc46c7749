//! The inputs of a decision other than the stream: timestamped observations, this process's attempts, and its
//! configuration.
//!
//! These are kept in memory and lost in a crash. That is safe, because a missing or stale input counts as unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{
    CanaryWatch, ClusterSizes, GroupWatch, HealthWatch, OutageWatch, PeerCallsWatch, ProbeWatch, RecoveryStart,
    ReservationWatch, ScavengePoll, Update, WorkloadWatch,
};
use crate::domain::ids::Revision;
use crate::domain::owner::Owner;
use crate::domain::time::Moment;
use crate::event::{AdoptedGroup, CommandTerms, Hook, Reason, Run};
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::backdated;
use crate::lifecycle::observed::{Observed, Survey};
use crate::plan::ResolvedSpec;

/// Everything that [`Update::decide`] reads apart from the update itself.
pub struct Inputs<'a> {
    /// The nodes, EC2 and the store.
    pub observed: Observed<'a>,
    pub signals: &'a Signals,
    /// The latest survey for the plan's checks, and when it was made.
    pub survey: Option<(Moment, &'a Survey)>,
    /// How long EC2 has failed to respond to part of the survey.
    pub survey_unanswered_for: Duration,
    /// Since when this worker's heartbeats have been failing or late, or the event store has refused the update's calls.
    pub heartbeats_fail_since: Option<Moment>,
    /// The start and end of the last outage of the event store, if it ended while this worker was following the update.
    pub store_outage: Option<(Moment, Moment)>,
    /// When EC2 first rejected the credentials, unless it has described the instances since.
    pub credentials_rejected_since: Option<Moment>,
    /// Whether the nodes use TLS, for URLs in recorded advice.
    pub nodes_use_tls: bool,
    /// The cluster that the update belongs to.
    pub owner: &'a Owner,
}

impl<'a> Inputs<'a> {
    /// Creates inputs that have no survey, for an update of this cluster.
    pub fn new(observed: Observed<'a>, signals: &'a Signals) -> Self {
        Self {
            observed,
            signals,
            survey: None,
            survey_unanswered_for: Duration::ZERO,
            heartbeats_fail_since: None,
            store_outage: None,
            credentials_rejected_since: None,
            nodes_use_tls: false,
            owner: &Owner::ThisCluster,
        }
    }
}

/// A change freeze that is in effect.
#[derive(Clone, Debug)]
pub struct ActiveFreeze {
    pub(super) revision: Revision,
    pub(super) description: String,
}

impl ActiveFreeze {
    /// The freeze whose event has this revision in the cluster's freeze stream.
    pub fn new(revision: Revision, description: String) -> Self {
        Self { revision, description }
    }
}

/// The inputs of tasks, gates and cleanups.
#[derive(Debug, Default)]
pub struct Signals {
    pub setup: WorkerSetup,
    pub attempts: Attempts,
    /// The cluster's change freeze, or the read error. Read again for each decision that needs it.
    pub freeze: Option<Result<Option<ActiveFreeze>, String>>,
    pub health: HealthWatch,
    pub probe: ProbeWatch,
    pub reservations: ReservationWatch,
    pub groups: GroupWatch,
    /// The groups that the superseded update left to this one, or the read error. `None` until a read is attempted.
    pub groups_to_adopt: Option<Result<Vec<AdoptedGroup>, String>>,
    pub outages: OutageWatch,
    pub canary: CanaryWatch,
    pub cluster_sizes: ClusterSizes,
    pub workloads: WorkloadWatch,
    pub peer_calls: PeerCallsWatch,
    pub scavenge: Option<ScavengePoll>,
    pub recovery_start: RecoveryStart,
    /// When the next node last passed all gates that precede the capacity gate. If one of those gates blocks the node
    /// only briefly, its reservation and drain are kept.
    pub next_node_ready_at: Option<Moment>,
}

impl Signals {
    /// Drops the observations that a decision takes for the present state. The monotonic clock stands still during a
    /// machine suspend, so afterwards they look recent however old they are.
    pub fn forget_observations(&mut self) {
        self.health = HealthWatch::default();
        self.reservations.listed = None;
        self.reservations.polled = None;
        self.groups.forget_reads();
        self.canary = CanaryWatch::default();
        self.cluster_sizes = ClusterSizes::default();
        self.workloads.forget_lists();
        self.peer_calls = PeerCallsWatch::default();
        self.scavenge = None;
        self.next_node_ready_at = None;
    }

    /// Ages the responses that count for only a few seconds, after the wall clock has gained `by` on the monotonic
    /// clock. The cause may be a short machine suspend, during which the monotonic clock stands still, so the responses
    /// may be that much older than they look.
    ///
    /// The cause may also be a clock adjustment, which some virtual machines make every few seconds. Errors therefore
    /// keep their age: a call that hangs until the next adjustment would otherwise be repeated for ever.
    pub fn age_polls(&mut self, by: Duration) {
        if let Some((asked, _)) = &mut self.reservations.listed {
            *asked = asked.before(by);
        }
        self.reservations.polled.take_if(|(_, error)| error.is_none());
        if let Some(ScavengePoll { returned, running: Ok(_), .. }) = &mut self.scavenge {
            *returned = returned.before(by);
        }
        self.groups.age_reads(by);
    }

    /// Drops inputs that the update no longer needs.
    pub fn prune(&mut self, update: &Update) {
        self.attempts.0.retain(|revision, _| update.open_intents().any(|open| open == *revision));
        self.groups.prune(update);
        if update.capacity.node.is_none() {
            self.reservations.last_listed.clear();
            self.reservations.cancelled.clear();
        }
        if !update.task_is_running() {
            self.scavenge = None;
        }
    }
}

/// The parts of the worker's configuration that apply to this update.
#[derive(Debug, Default)]
pub struct WorkerSetup {
    /// The update's spec, as the plan and its checks need it.
    pub spec: ResolvedSpec,
    /// The terms of the requested command, or why this worker cannot run it. `None` for other operations.
    pub command: Option<Result<CommandTerms, Reason>>,
    /// Each configured hook that this worker can run, and its time limit.
    pub hooks: BTreeMap<Hook, (Run, Duration)>,
    /// Each configured hook that it cannot run, and why. Such a hook is required, and counts as missing.
    pub refused_hooks: BTreeMap<Hook, (Run, Reason)>,
    /// Identifies the machine that this worker runs on.
    pub machine: String,
}

/// The intents that this process appended, by revision. The process cannot know whether other intents were executed.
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
    /// Notes that an event is in the stream, and when this process first sent it.
    pub fn appended(&mut self, intent: Revision, first_sent: Moment) {
        self.0.insert(intent, Attempt { first_sent, acknowledged: false, executed: false, report: None });
    }

    /// Notes that the store acknowledged the append that starts at `first`. An unacknowledged intent is never executed,
    /// even if it is read back from the stream.
    pub fn acknowledged(&mut self, first: Revision) {
        for (_, attempt) in self.0.range_mut(first..) {
            attempt.acknowledged = true;
        }
    }

    /// Notes that the intent's effect has started.
    pub fn executing(&mut self, intent: Revision) {
        if let Some(attempt) = self.0.get_mut(&intent) {
            attempt.executed = true;
        }
    }

    /// Expires every intent whose effect has not started, after a jump of the wall clock.
    ///
    /// An effect may start only shortly after its intent was sent, because the worker may be replaced later. That time
    /// is measured on the monotonic clock, which stands still during a machine suspend, so an old intent would still
    /// look due.
    pub fn expire(&mut self) {
        for attempt in self.0.values_mut().filter(|attempt| !attempt.executed) {
            attempt.first_sent = backdated(attempt.first_sent);
        }
    }

    /// Whether an effect has started, and has no result yet.
    pub(super) fn is_any_running(&self) -> bool {
        self.0.values().any(|attempt| attempt.executed && attempt.report.is_none())
    }

    /// Notes the result of the intent's effect.
    pub fn finished(&mut self, intent: Revision, at: Moment, report: EffectReport) {
        if let Some(attempt) = self.0.get_mut(&intent) {
            attempt.report = Some((at, report));
        }
    }
}

/// The result of a side effect.
#[derive(Clone, Debug)]
pub enum EffectReport {
    /// A call to EC2 or to a node.
    Call(CallOutcome),
    /// The node has started the scavenge with this id.
    Scavenge(String),
    Command(CommandReport),
}

/// The result of a command or hook.
#[derive(Clone, Debug, Default)]
pub struct CommandReport {
    /// Why the command failed.
    pub failure: Option<String>,
    pub exit_code: Option<i32>,
    /// The last lines of output, in order.
    pub output: Vec<String>,
    pub no_restart_pending: bool,
    /// Whether this attempt did not touch the node. An earlier attempt may have.
    pub had_no_effect: bool,
}

/// A failure, with the last line of output.
pub(super) fn with_last_line(failure: &str, output: &[String]) -> String {
    match output.last() {
        Some(line) => format!("{failure}: {line}"),
        None => failure.to_owned(),
    }
}
