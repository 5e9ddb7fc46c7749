//! Tests of the audit, and the fixture that the submodules share: one valid scenario, and mutations of it that a
//! specific rule must reject.

mod advice;
mod after_the_start;
mod auto_scaling;
mod before_the_stop;
mod between_nodes;
mod canary;
mod capacity;
mod case;
mod decisions;
mod effects;
mod folding;
mod follow_up;
mod foreground;
mod gates;
mod history;
mod hooks;
mod later;
mod license;
mod node_lifecycle;
mod observations;
mod on_hold;
mod outages;
mod planning;
mod pre_stop_checks;
mod precedence;
mod scavenge;
mod single_violations;
mod small_clusters;
mod steps;
mod tasks;
mod while_stopped;
mod workloads;
mod wrong_account;

use std::collections::BTreeMap;
use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::Reservation;
use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, View};
use esdb_rollout_core::domain::ids::{
    Address, Incarnation, InstanceId, InstanceType, NodeName, ProcessId, Revision, UpdateId,
};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, InstanceDetails, InstanceState};
use esdb_rollout_core::domain::reason::{STOP_NOT_DONE, TURNED_BACK};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::domain::watch::{Answer, ClusterWatch};
use esdb_rollout_core::event::Event;
use esdb_rollout_core::lifecycle::action::{Action, Call, Warrant};
use esdb_rollout_core::lifecycle::audit::{audit, audit_capacity};
use esdb_rollout_core::lifecycle::limits::TAKE_OVER_QUIET;
use esdb_rollout_core::lifecycle::observed::{CurrentIntent, InstanceSeen, Observed, Policy, StoreSeen};
use esdb_rollout_core::lifecycle::safety::{self, Blocker};
use esdb_rollout_core::lifecycle::state::{Body, Recorded, State, Step, fold};
use esdb_rollout_core::lifecycle::steps::{AddedFacts, Proposal, Restarts, propose};
use esdb_rollout_core::plan::ResolvedSpec;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::instance;

const ME: Incarnation = Incarnation(Uuid::from_u128(7));
const UPDATE: UpdateId = UpdateId(Uuid::from_u128(9));
const OTHER: UpdateId = UpdateId(Uuid::from_u128(10));
const NOW: Moment = Moment(Duration::from_secs(20_000));

/// Indices of nodes. esdb-1 (0) is the follower that most tests update, and esdb-3 (2) is the other follower.
const LEADER: usize = 1;
const REPLICA: usize = 3;

fn ago(seconds: u64) -> Moment {
    Moment(NOW.0 - Duration::from_secs(seconds))
}

/// The value of the fencing tag that `update` wrote for its intent at `revision`.
fn tag(update: UpdateId, revision: u64) -> String {
    format!("{update}@{revision}")
}

/// Mutates a scenario.
type Mutation = Box<dyn Fn(&mut Scenario)>;

/// What gossip reports about a node.
#[derive(Clone, Copy)]
struct NodeStatus {
    state: NodeState,
    epoch: i32,
    /// The writer position.
    writer: i64,
}

impl NodeStatus {
    /// A node with the epoch and the position that all nodes have in [`valid`].
    fn up_to_date(state: NodeState) -> Self {
        Self { state, epoch: 1, writer: 500 }
    }
}

/// All inputs of a decision or an audit.
#[derive(Clone)]
struct Scenario {
    max_reserved_places: u32,
    /// The type and data of each event. The index is the revision.
    events: Vec<(&'static str, Value)>,
    /// The replica is last.
    nodes: Vec<NodeStatus>,
    /// The leader's priority.
    priority: i32,
    /// The priority of all other nodes.
    others_priority: i32,
    /// The nodes that do not respond.
    silent: Vec<usize>,
    /// Whether other nodes still report the unresponsive nodes as alive.
    gossiping: bool,
    /// Incorrect gossip entries: the reporting node, the node reported on, and the reported state.
    wrong_entries: Vec<(usize, usize, NodeState)>,
    /// The nodes that gossip lists as read-only replicas.
    replicas: std::ops::Range<usize>,
    /// A node whose index is far behind its log.
    unindexed: Option<usize>,
    /// Whether `/health/live` fails on every node.
    unhealthy: bool,
    /// The state of a live member that is in every view but not in the plan.
    unexpected_member: Option<NodeState>,
    /// A node that restarted three polls ago.
    restarted: Option<usize>,
    /// Each node's reported uptime, in seconds.
    uptimes: Vec<u64>,
    /// A node whose process the update started.
    started_by_update: Option<usize>,
    /// The number of polls, one per second, ending at [`NOW`].
    polls: u64,
    /// The last poll in which the gossip entries were refreshed.
    refreshed: u64,
    instance_state: InstanceState,
    /// Whether EC2 has reported `pending` since the last call.
    pending_seen: bool,
    /// The fencing tags on the first node's instance and on the leader's.
    tags: [Option<String>; 2],
    /// The age of EC2's description, in seconds.
    description_age: u64,
    /// Whether fencing is enabled.
    fence: bool,
    intent: Option<CurrentIntent>,
    store: StoreSeen,
    me: Incarnation,
    /// The instance that this worker runs on.
    own_instance: Option<InstanceId>,
    took_over_at: Option<Moment>,
    /// Whether the node has recovered since its stop, which ends the permission for a recovery start.
    recovery_start_spent: bool,
    /// The instance type that EC2 reports.
    instance_type: &'static str,
    /// How long appends have been failing, in seconds.
    appends_fail: Option<u64>,
    /// The action to audit. Its node is the current node.
    action: Action,
}

/// The number of failed polls after which a node counts as down.
const DOWN: u64 = 11;

fn name(n: usize) -> NodeName {
    NodeName(format!("esdb-{}", n + 1))
}

fn id(n: usize) -> InstanceId {
    InstanceId(format!("i-{n}"))
}

fn recorded(revision: u64, seen: Moment, event: Event) -> Recorded {
    Recorded {
        order: Default::default(),
        revision: Revision(revision),
        id: Uuid::from_u128(revision.into()),
        at: jiff::Timestamp::UNIX_EPOCH,
        seen,
        body: Body::Event(Box::new(event)),
        origin: None,
        request_extras: Default::default(),
    }
}

fn stop(n: usize) -> Call {
    Call::StopInstance { instance: id(n) }
}

/// A resize that is about to stop esdb-1, in a healthy cluster of three voters and a replica. No rule forbids the stop.
fn valid() -> Scenario {
    let member = |n: usize, role: &str| {
        json!({ "node": name(n), "address": { "host": "10.0.0.1", "port": n }, "role": role, "instance": id(n), "oldType": "a.old",
                "newType": "a.new", "priority": 0 })
    };

    let members = [member(0, "Follower"), member(1, "Leader"), member(2, "Follower"), member(3, "ReadOnlyReplica")];
    let request = json!({ "cluster": "prod", "targetInstanceType": "a.new" });
    let events = vec![
        ("UpdateRequested", request.clone()),
        ("WorkerAssigned", json!({ "worker": "w", "incarnation": ME, "reason": "admitted" })),
        ("UpdateAccepted", json!({ "request": request, "clusterId": "c" })),
        ("UpdatePlanned", json!({ "voters": 3, "members": members, "order": [name(0)], "checks": [], "digest": "" })),
        ("NodeSelected", json!({ "node": name(0), "attempt": 1, "role": "Follower", "because": "" })),
        (
            "InstanceStopRequested",
            json!({ "node": name(0), "attempt": 1, "instance": id(0), "returnTypes": ["a.new", "a.old"], "baseline": null, "process": null }),
        ),
    ];

    let states = [NodeState::Follower, NodeState::Leader, NodeState::Follower, NodeState::ReadOnlyReplica];
    Scenario {
        max_reserved_places: 1,
        events,
        nodes: states.map(NodeStatus::up_to_date).into(),
        priority: 0,
        others_priority: 0,
        silent: vec![],
        gossiping: false,
        wrong_entries: vec![],
        replicas: 3..9,
        unindexed: None,
        unhealthy: false,
        unexpected_member: None,
        restarted: None,
        uptimes: vec![],
        started_by_update: None,
        polls: 5,
        refreshed: u64::MAX,
        instance_state: InstanceState::Running,
        pending_seen: false,
        tags: [Some(tag(UPDATE, 4)), None],
        description_age: 0,
        fence: true,
        intent: Some(CurrentIntent {
            revision: Revision(5),
            first_sent: ago(1),
            acknowledged: Some(ago(1)),
            called: None,
        }),
        store: StoreSeen::default(),
        me: ME,
        own_instance: None,
        took_over_at: None,
        recovery_start_spent: false,
        appends_fail: None,
        instance_type: "a.old",
        action: Action { node: name(0), call: stop(0), warrant: Warrant::Intent(Revision(5)) },
    }
}

impl Scenario {
    /// The data of `UpdateRequested`.
    fn request_mut(&mut self) -> &mut Value {
        &mut self.events[0].1
    }

    /// The data of `UpdatePlanned`.
    fn plan_mut(&mut self) -> &mut Value {
        &mut self.events[3].1
    }

    /// The events as they are read. Each was first seen a second ago.
    fn history(&self) -> Vec<Recorded> {
        self.events
            .iter()
            .enumerate()
            .map(|(i, (event_type, data))| {
                let event = serde_json::from_value(json!({ "type": event_type, "data": data })).unwrap();
                recorded(i as u64, ago(1), event)
            })
            .collect()
    }

    /// The index of the current node, which must be esdb-1 or the leader.
    fn current_node(&self) -> usize {
        usize::from(self.action.node == name(1))
    }

    /// The observations of the responding nodes: one poll at `before`, if given, then one per second.
    fn observations(&self, before: Option<Moment>) -> ClusterWatch {
        let mut watch = ClusterWatch::new((0..self.nodes.len()).map(name));
        let polls = (1..=self.polls).map(|poll| (poll, ago(self.polls - poll)));
        for (poll, at) in before.map(|at| (0, at)).into_iter().chain(polls) {
            // Poll the leader first, so that the others' lag is measured against its latest position.
            let leader_first = [LEADER, 0].into_iter().chain(2..self.nodes.len());
            for n in leader_first.filter(|n| *n < self.nodes.len()) {
                if !self.silent.contains(&n) {
                    watch.absorb(&name(n), at, Answer::View { view: self.view(n, poll), live: Some(!self.unhealthy) });
                }
            }
        }

        for (n, uptime) in self.uptimes.iter().enumerate() {
            let process = ProcessId(Uuid::from_u128(n as u128 + 1));
            let is_ours = self.started_by_update == Some(n);
            watch.absorb_age(&name(n), process, NOW, Duration::from_secs(*uptime), is_ours);
        }
        watch
    }

    /// Adds the unresponsive nodes to the observations.
    fn watch(&self, observations: &ClusterWatch, silent_since: Moment) -> ClusterWatch {
        let mut watch = observations.clone();
        for n in &self.silent {
            watch.absorb(&name(*n), silent_since, Answer::Silent { why: "refused".into() });
        }
        watch
    }

    /// The gossip that node `reporter` returns at this poll.
    fn view(&self, reporter: usize, poll: u64) -> View {
        let mut members = Vec::new();
        for (n, status) in self.nodes.iter().enumerate() {
            let wrong_entry = self.wrong_entries.iter().find(|(by, about, _)| (*by, *about) == (reporter, n));
            let state = wrong_entry.map_or(status.state, |(.., reported)| *reported);
            let is_alive = self.gossiping || !self.silent.contains(&n);
            members.push(MemberEntry { state, is_alive, ..self.entry(n, *status, poll) });
        }

        if let Some(state) = self.unexpected_member {
            members.push(self.entry(9, NodeStatus::up_to_date(state), poll));
        }
        View { server: address(reporter as u16), members }
    }

    /// The gossip entry of the live node `n` at this poll.
    fn entry(&self, n: usize, status: NodeStatus, poll: u64) -> MemberEntry {
        let is_before_its_restart = self.restarted == Some(n) && poll + 3 < self.polls;
        let process = if is_before_its_restart { 50 } else { n as u128 + 1 };

        MemberEntry {
            process: ProcessId(Uuid::from_u128(process)),
            time_stamp: poll.min(self.refreshed).to_string(),
            state: status.state,
            is_alive: true,
            address: address(n as u16),
            replication: address(n as u16 + 1000),
            last_commit: if self.unindexed == Some(n) { 100 } else { status.writer },
            writer: status.writer,
            chaser: status.writer,
            epoch_position: 0,
            epoch: status.epoch,
            epoch_id: Uuid::nil(),
            priority: if n == LEADER { self.priority } else { self.others_priority },
            is_read_only_replica: self.replicas.contains(&n),
            version: None,
        }
    }

    /// The audit rules that the action violates.
    fn violations(&self) -> Vec<&'static str> {
        self.evaluate(|state, observed| match audit(&self.action, state, observed, NOW) {
            Ok(()) => vec![],
            Err(violations) => violations.into_iter().map(|violation| violation.rule).collect(),
        })
    }

    /// The pre-stop blockers of the first node.
    fn blockers(&self) -> Vec<Blocker> {
        self.judge(|input| safety::stop_blockers(input, &name(0)))
    }

    /// Calls `judge` with the inputs of the pre-stop checks.
    fn judge<T>(&self, judge: impl FnOnce(&safety::PreStopInput<'_>) -> T) -> T {
        self.evaluate(|state, observed| {
            let max_delay = observed.policy.max_replication_delay;
            let plan = state.plan.as_ref().unwrap();
            judge(&safety::PreStopInput { state, plan, watch: observed.watch, max_delay, now: NOW })
        })
    }

    /// The next step.
    fn next(&self) -> Proposal {
        self.evaluate(|state, observed| next_step(state, observed, NOW))
    }

    /// The next step with these observations, if every event was seen `seconds` ago.
    fn next_after(&self, seconds: u64, watch: &ClusterWatch) -> Proposal {
        let mut history = self.history();
        history.iter_mut().for_each(|recorded| recorded.seen = ago(seconds));
        let state = fold(&history);
        assert_eq!(state.broken, None);
        self.evaluate_with(&state, watch, |state, observed| next_step(state, observed, NOW))
    }

    /// Calls `evaluate` with the folded history and the observations of this scenario.
    fn evaluate<T>(&self, evaluate: impl FnOnce(&State, &Observed<'_>) -> T) -> T {
        let state = fold(&self.history());
        let watch = self.watch(&self.observations(None), ago(self.polls - 1));
        assert_eq!(state.broken, None);
        self.evaluate_with(&state, &watch, evaluate)
    }

    /// Like [`Self::evaluate`], with another state and other polls. EC2 describes only esdb-1 and the leader.
    fn evaluate_with<T>(
        &self,
        state: &State,
        watch: &ClusterWatch,
        evaluate: impl FnOnce(&State, &Observed<'_>) -> T,
    ) -> T {
        let described = |n: usize, tag: &Option<String>| {
            let tags = tag.iter().map(|t| (FENCE_TAG.to_owned(), t.clone())).collect();
            let details = InstanceDetails { tags, ..InstanceDetails::default() };
            Instance {
                details,
                ..instance::instance(id(n), InstanceType::from(self.instance_type), self.instance_state)
            }
        };

        let [first_tag, leaders_tag] = &self.tags;
        let first = InstanceSeen {
            times: 2,
            pending_seen: self.pending_seen,
            ..InstanceSeen::first(described(0, first_tag), ago(self.description_age))
        };
        let leaders = InstanceSeen::first(described(LEADER, leaders_tag), NOW);

        let observed = Observed {
            me: self.me,
            update: UPDATE,
            watch,
            instances: &BTreeMap::from([(id(0), first), (id(LEADER), leaders)]),
            fleet_trouble: None,
            intent: self.intent.as_ref(),
            recovery_start_called: None,
            recovery_start_type: None,
            appends_fail_since: self.appends_fail.map(ago),
            store: &self.store,
            survey: None,
            policy: &Policy {
                allowed_types: vec![],
                max_replication_delay: Duration::from_secs(5),
                first_answer_timeout: Duration::from_secs(8),
                fence: self.fence,
                group_access: GroupAccess::Suspend,
                max_reserved_places: self.max_reserved_places,
            },
            own_instance: self.own_instance.as_ref(),
            took_over_at: self.took_over_at,
            recovery_start_spent: self.recovery_start_spent,
            recovery_start_in_vain: false,
            wall: jiff::Timestamp::UNIX_EPOCH,
        };
        evaluate(state, &observed)
    }
}

/// Asserts that the action violates the `expected` rule, possibly among others. With `None`, it must violate no rule.
#[track_caller]
fn assert_audit(scenario: &Scenario, expected: Option<&str>, what: &str) {
    let violated = scenario.violations();
    match expected {
        None => assert_eq!(violated, Vec::<&str>::new(), "{what}"),
        Some(rule) => assert!(violated.contains(&rule), "{what}: expected {rule}, found {violated:?}"),
    }
}

/// The pause or cancellation arrives between the stop intent and its call.
/// The lifecycle's next step, without the features.
fn next_step(state: &State, observed: &Observed<'_>, now: Moment) -> Proposal {
    let added = AddedFacts { restarts: restarts(state), ..AddedFacts::default() };
    propose(state, &spec_of(state), added, observed, now)
}

/// An event's data, without the refusal that repeats its `found`.
fn outlined_data(event: &Event) -> serde_json::Value {
    let mut event = event.clone();
    if let Event::ForeignChangeSeen(change) = &mut event {
        change.refusal = None;
    }
    serde_json::to_value(event).unwrap()["data"].take()
}

fn spec_of(state: &State) -> ResolvedSpec {
    state.request.as_ref().map(|request| request.spec.clone().into()).unwrap_or_default()
}

/// Estimates the restarts, which [`State`] does not count, from the failed attempts to restore the original type.
fn restarts(state: &State) -> Restarts {
    let Some(current) = &state.current else { return Restarts::default() };
    let failures = &current.failed_starts;
    if current.started_type.is_none() {
        return Restarts { count: 0, failures_since_stop: failures.len() };
    }

    let is_after_a_failure = matches!(current.step, Step::StartFailed | Step::Starting);
    Restarts {
        count: failures.iter().filter(|failed| failed.instance_type == current.old_type).count(),
        failures_since_stop: if is_after_a_failure { failures.len() } else { 0 },
    }
}

#[test]
fn a_pause_or_cancellation_aborts_a_pending_stop() {
    let stops = |s: &Scenario| matches!(s.next(), Proposal::Act(a) if a.call == stop(0));
    let unfenced = || Scenario { fence: false, ..valid() };
    let mut s = unfenced();
    assert!(stops(&s), "{:?}", s.next());

    s.events.push(("PauseRequested", json!({})));
    assert!(matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::UpdatePaused(_)])), "{:?}", s.next());

    s.events.push(("UpdatePaused", json!({})));
    assert!(s.next().waiting().is_some_and(|w| w.code == "stopCalledOff"), "{:?}", s.next());

    let mut s = unfenced();
    s.events.push(("CancelRequested", json!({})));
    assert!(s.next().waiting().is_some_and(|w| w.code == "stopCalledOff"), "{:?}", s.next());
}

/// The node was unresponsive before and the call was never made, so no operator is needed.
#[test]
fn an_expired_stop_intent_is_retried_or_aborted_even_if_the_node_is_unresponsive() {
    let mut s = Scenario { silent: vec![0], polls: DOWN, fence: false, ..valid() };
    let expired = CurrentIntent { revision: Revision(5), first_sent: ago(6), acknowledged: Some(ago(6)), called: None };
    s.intent = Some(expired);
    let is_retried = |next| matches!(next, Proposal::Record(f) if matches!(f[..], [Event::InstanceStopRequested(_)]));
    assert!(is_retried(s.next()), "{:?}", s.next());

    s.events.push(("CancelRequested", json!({})));
    let is_aborted = |next: Proposal| match next {
        Proposal::Record(facts) => {
            matches!(&facts[..], [Event::ForeignChangeSeen(f)] if (&*f.what, &*f.found) == (STOP_NOT_DONE, TURNED_BACK))
        }
        _ => false,
    };
    assert!(is_aborted(s.next()), "{:?}", s.next());
}

/// The failure of a previous start does not apply to a start whose intent is not acknowledged yet.
#[test]
fn a_start_that_was_not_called_has_not_failed() {
    let mut s = valid();
    let start = json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "observed": [] });
    let mut stopped = start.clone();
    stopped["ec2"] = json!({ "state": "stopped" });
    s.events.push(("InstanceStopped", stopped));
    s.events.push(("InstanceStartRequested", start));
    s.instance_state = InstanceState::Stopped;
    s.silent = vec![0];
    s.pending_seen = true;

    let read_back = |at| CurrentIntent { revision: Revision(7), first_sent: at, acknowledged: None, called: None };
    s.intent = Some(read_back(ago(2)));
    assert!(s.next().waiting().is_some_and(|w| w.code == "storeAwaited"), "{:?}", s.next());

    // An expired intent is retried. The slow event store is also reported.
    s.intent = Some(read_back(ago(6)));
    let Proposal::Record(facts) = s.next() else { panic!("{:?}", s.next()) };
    assert!(matches!(facts[..], [Event::TypeModificationRequested(_), Event::StepDelayed(_)]), "{facts:?}");

    // The same description after a call does show a failure.
    s.intent.as_mut().unwrap().called = Some((ago(1), None));
    assert!(
        matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::InstanceStartFailed(_)])),
        "{:?}",
        s.next()
    );
}

#[test]
fn planning_waits_for_not_before() {
    for (second, code) in [(1, "notBefore"), (0, "surveying")] {
        let mut s = valid();
        s.events.truncate(2);
        s.request_mut()["notBefore"] = json!(jiff::Timestamp::from_second(second).unwrap());
        let Proposal::Wait(waiting) = s.next() else { panic!("{:?}", s.next()) };
        assert_eq!(waiting.code, code, "{second} s in the future");
    }
}

/// Acknowledgements are appends, which can fail for as long as the node is down.
#[test]
fn node_recovery_comes_before_acknowledging_commands() {
    let mut s = valid();
    let stopped = json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "ec2": { "state": "stopped" }, "observed": [] });
    s.events.push(("InstanceStopped", stopped));
    s.events.push(("PauseRequested", json!({})));
    s.instance_state = InstanceState::Stopped;
    s.silent = vec![0];
    s.intent = None;
    assert!(
        matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::TypeModificationRequested(_)])),
        "{:?}",
        s.next()
    );

    // Without a leader of the event store, the worker makes a recovery start.
    s.store = StoreSeen { away_since: Some(Moment::default()), leader_reported: Some(false), ..StoreSeen::default() };
    let starts = |next: Proposal| match next {
        Proposal::Act(a) => {
            a.call == Call::StartInstance { instance: id(0) } && a.warrant == Warrant::RecoveryStart(Revision(5))
        }
        _ => false,
    };
    assert!(starts(s.next()), "{:?}", s.next());

    // Commands are acknowledged while the node's recovery only has to wait.
    s.store = StoreSeen::default();
    s.instance_state = InstanceState::Stopping;
    assert!(matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::UpdatePaused(_)])), "{:?}", s.next());
}

/// Marks cases that the pre-stop checks reject but the audit does not. The audit deliberately checks fewer conditions.
const SAFETY: &str = "safety";

#[test]
fn each_unsafe_stop_violates_its_rule() {
    assert_eq!(valid().violations(), Vec::<&str>::new(), "the valid scenario");
    assert_eq!(valid().blockers(), []);

    // The violated rule, the situation, and the mutation that leads to it.
    let table: [(&str, &str, Mutation); 31] = [
        ("S9", "this worker runs on it", Box::new(|s| s.own_instance = Some(id(0)))),
        ("S4", "another worker holds the lease", Box::new(|s| s.me = Incarnation(Uuid::from_u128(8)))),
        ("S4", "the intent is another worker's", Box::new(|s| s.intent = None)),
        ("S4", "the window has passed", Box::new(|s| s.intent.as_mut().unwrap().first_sent = ago(6))),
        ("S4", "the call was made", Box::new(|s| s.intent.as_mut().unwrap().called = Some((NOW, None)))),
        ("S4", "the intent was only read back", Box::new(|s| s.intent.as_mut().unwrap().acknowledged = None)),
        ("S4", "the takeover was too recent", Box::new(|s| s.took_over_at = Some(ago(9)))),
        ("S4", "the warrant is an older intent", Box::new(|s| s.action.warrant = Warrant::Intent(Revision(4)))),
        (
            "S4",
            "a recovery start does not authorize a stop",
            Box::new(|s| s.action.warrant = Warrant::RecoveryStart(Revision(5))),
        ),
        ("S5", "not the current node", Box::new(|s| s.action.node = name(2))),
        ("S5", "another node's instance", Box::new(|s| s.action.call = stop(2))),
        ("S9", "the instance has no tag", Box::new(|s| s.tags[0] = None)),
        ("S9", "the instance has another update's tag", Box::new(|s| s.tags[0] = Some(tag(OTHER, 4)))),
        (
            "S9",
            "the tag only shares a prefix with this update's",
            Box::new(|s| s.tags[0] = Some(format!("{UPDATE}0@4"))),
        ),
        ("S9", "the description is stale", Box::new(|s| s.description_age = 6)),
        ("S2", "it is the leader", Box::new(|s| s.nodes.swap(0, LEADER))),
        (
            "S2",
            "it also reports that it is the leader",
            Box::new(|s| s.wrong_entries = vec![(0, 0, NodeState::Leader)]),
        ),
        ("S2", "it is about to become the leader", Box::new(|s| s.wrong_entries = vec![(0, 0, NodeState::PreLeader)])),
        (
            "S2",
            "another node also reports that it is the leader",
            Box::new(|s| s.wrong_entries = vec![(2, 2, NodeState::Leader)]),
        ),
        (SAFETY, "most voters report it as the leader", Box::new(|s| *s = taken_for_leader())),
        ("S2", "another voter is in an older epoch", Box::new(|s| s.nodes[2].epoch = 0)),
        ("S2", "there is no leader", Box::new(|s| s.nodes[LEADER].state = NodeState::Unknown)),
        (SAFETY, "the replica is unresponsive", Box::new(|s| s.silent = vec![3])),
        ("S3", "another voter is unresponsive", Box::new(|s| s.silent = vec![2])),
        ("S3", "another voter is catching up", Box::new(|s| s.nodes[2].state = NodeState::CatchingUp)),
        ("S3", "another voter is far behind", Box::new(|s| s.nodes[2].writer = 100)),
        ("S3", "another voter's index is far behind", Box::new(|s| s.unindexed = Some(2))),
        (SAFETY, "an unexpected live member", Box::new(|s| s.unexpected_member = Some(NodeState::Follower))),
        (
            "S2",
            "an unexpected member is the leader",
            Box::new(|s| {
                s.nodes[LEADER].state = NodeState::Follower;
                s.unexpected_member = Some(NodeState::Leader);
            }),
        ),
        ("S3", "more voters are configured", Box::new(|s| s.plan_mut()["voters"] = json!(5))),
        (
            "S6",
            "the original type is not the last fallback",
            Box::new(|s| s.events[5].1["returnTypes"] = json!(["a.old", "a.new"])),
        ),
    ];

    // For a node that has never responded, the plan determines whether it is a voter.
    let unheard = Scenario { silent: vec![2, 3], ..valid() };
    let not_ready = |b: Blocker| if let Blocker::VoterNotReady(n, _) = b { Some(n) } else { None };
    let waits_for: Vec<NodeName> = unheard.blockers().into_iter().filter_map(not_ready).collect();
    assert_eq!(waits_for, [name(2)]);

    // One lost response does not mean that a node is down. A node that is down need not agree on the leader.
    let blockers_after = |failed_polls| Scenario { silent: vec![0], polls: failed_polls, ..valid() }.blockers();
    let briefly_unresponsive = blockers_after(valid().polls);
    assert!(matches!(briefly_unresponsive[..], [Blocker::NoAgreement(_)]), "{briefly_unresponsive:?}");
    assert_eq!(blockers_after(DOWN), []);

    for (rule, what, mutate) in table {
        // Accepting downtime makes no difference with three voters.
        for accepts_downtime in [false, true] {
            let mut scenario = valid();
            scenario.request_mut()["acceptDowntime"] = json!(accepts_downtime);
            mutate(&mut scenario);
            let violated = scenario.violations();
            assert!(rule == SAFETY || violated.contains(&rule), "{what}: expected {rule}, found {violated:?}");

            // The pre-stop checks also block it, independently of the audit.
            let is_blocked = !scenario.blockers().is_empty()
                || scenario
                    .judge(|input| {
                        safety::restarted_voters(input, &name(0)).into_iter().min_by_key(|found| found.runs_for)
                    })
                    .is_some();
            if matches!(rule, "S2" | "S3" | SAFETY) {
                assert!(is_blocked, "{what}: nothing blocks the stop");
            }
        }
    }
}

#[test]
fn no_tag_is_needed_with_fencing_disabled() {
    let mut scenario = valid();
    scenario.fence = false;
    scenario.tags = [None, None];
    assert_eq!(scenario.violations(), Vec::<&str>::new());
}

/// A scenario whose sixth event is the intent to write the tag.
fn tagging() -> Scenario {
    let mut scenario = valid();
    scenario.events[5] = (
        "TagRequested",
        json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "value": tag(UPDATE, 5) }),
    );
    scenario.tags[0] = None;
    scenario.action.call = Call::Tag { instance: id(0), value: tag(UPDATE, 5) };
    scenario
}

/// A scenario in which the first node responds again, but has not caught up.
fn catching_up() -> Scenario {
    let mut scenario = calling(stop(0), 0, &folding::done_upto("NodeRejoined"));
    scenario.nodes[0].state = NodeState::CatchingUp;
    scenario
}

/// The time for which a node was down does not count as a stalled catch-up.
#[test]
fn a_node_that_was_down_for_long_is_given_time_to_catch_up() {
    let scenario = catching_up();
    let watch = scenario.observations(Some(ago(700)));
    for (seconds_since_rejoin, is_stalled) in [(1, false), (700, true)] {
        let next = scenario.next_after(seconds_since_rejoin, &watch);
        assert_eq!(
            matches!(next, Proposal::Record(_)),
            is_stalled,
            "{seconds_since_rejoin} s after it rejoined: {next:?}"
        );
    }
}

#[test]
fn a_slow_catch_up_parks_after_the_node_timeout() {
    for (seconds_since_rejoin, limit, parks) in [(700, 800, false), (700, 300, true), (400, 300, false)] {
        let mut scenario = catching_up();
        scenario.request_mut()["nodeTimeoutSeconds"] = json!(limit);
        let next = scenario.next_after(seconds_since_rejoin, &scenario.observations(None));
        assert_eq!(matches!(next, Proposal::Record(_)), parks, "{seconds_since_rejoin} s of {limit}: {next:?}");
    }
}

/// A replica that stays down would otherwise block the stop of the other replica.
#[test]
fn a_replica_that_is_down_is_selected_first() {
    let mut scenario = valid();
    scenario.events.truncate(4);

    // Add a second replica, and update only the two replicas.
    let plan = scenario.plan_mut();
    let mut another = plan["members"][REPLICA].clone();
    another["node"] = json!(name(4));
    another["instance"] = json!(id(4));
    another["address"]["port"] = json!(4);
    plan["members"].as_array_mut().unwrap().push(another);
    plan["order"] = json!([name(3), name(4)]);
    scenario.nodes.push(NodeStatus::up_to_date(NodeState::ReadOnlyReplica));
    scenario.polls = DOWN;

    for down in [3, 4] {
        scenario.silent = vec![down];
        let next = scenario.evaluate(|state, observed| {
            let mut instances = observed.instances.clone();
            instances.extend([3, 4].map(|n| (id(n), instances[&id(0)].clone())));
            next_step(state, &Observed { instances: &instances, ..observed.clone() }, NOW)
        });

        let Proposal::Record(facts) = &next else { panic!("{next:?}") };
        assert!(matches!(&facts[..], [Event::NodeSelected(selected)] if selected.node == name(down)), "{next:?}");
    }
}

/// A supervisor restarts the process once after a truncation, so only repeated restarts park the update.
#[test]
fn a_crash_looping_node_parks_the_update() {
    let scenario = catching_up();
    for (starts, parks) in [(3, false), (4, true)] {
        let mut watch = scenario.observations(None);
        for start in 1..=starts {
            let mut view = scenario.view(0, scenario.polls + start);
            view.members[0].process = ProcessId(Uuid::from_u128(100 + u128::from(start)));
            watch.absorb(&name(0), NOW, Answer::View { view, live: Some(true) });
        }

        let next = scenario.next_after(1, &watch);
        assert_eq!(matches!(next, Proposal::Record(_)), parks, "{starts} starts: {next:?}");
    }
}

/// A node reports the priority that it had when it last refreshed its gossip entry.
#[test]
fn a_restored_priority_needs_a_refreshed_gossip_entry() {
    let lowered = json!({ "original": 3, "priority": -1 });
    let facts = [
        ("PriorityLoweringRequested", lowered.clone()),
        ("PriorityLowered", lowered),
        ("PriorityRestorationRequested", json!({ "priority": 3 })),
    ];

    // The call is made at poll 4 of 5, so only the last refresh follows it.
    for (refreshed, is_restored) in [(5, true), (4, false)] {
        let restoring = calling(Call::SetPriority { address: address(1), priority: 3 }, LEADER, &facts);
        let mut scenario = Scenario { refreshed, priority: 3, ..restoring };
        scenario.intent.as_mut().unwrap().called = Some((ago(1), None));
        assert_eq!(matches!(scenario.next(), Proposal::Record(_)), is_restored, "{:?}", scenario.next());
    }
}

#[test]
fn a_tag_is_confirmed_by_two_recent_descriptions() {
    let mut scenario = tagging();
    scenario.tags[0] = Some(tag(UPDATE, 5));

    // How often EC2 has reported the tag, the seconds between the first and the last report, and the age of the last.
    for (times, apart, age, is_confirmed) in [(2, 1, 3, true), (1, 1, 3, false), (2, 0, 3, false), (2, 1, 4, false)] {
        let next = scenario.evaluate(|state, observed| {
            let mut instances = observed.instances.clone();
            let seen = instances.get_mut(&id(0)).unwrap();
            seen.at = ago(age);
            seen.fence_since = ago(age + apart);
            seen.fence_times = times;
            next_step(state, &Observed { instances: &instances, ..observed.clone() }, NOW)
        });
        assert_eq!(
            matches!(next, Proposal::Record(_)),
            is_confirmed,
            "{times} times, {apart} s apart, {age} s ago: {next:?}"
        );
    }
}

/// A scenario in which the tag was written and its removal is requested.
fn untagging() -> Scenario {
    let mut scenario = tagging();
    let data = json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "value": tag(UPDATE, 5), "remove": true });
    scenario.events.push(("TagRequested", data));
    scenario.tags[0] = Some(tag(UPDATE, 5));
    scenario.action = Action {
        node: name(0),
        call: Call::Untag { instance: id(0), value: tag(UPDATE, 5) },
        warrant: Warrant::Intent(Revision(6)),
    };
    scenario.intent = scenario.intent.map(|i| CurrentIntent { revision: Revision(6), ..i });
    scenario
}

#[test]
fn each_unsafe_tag_call_violates_its_rule() {
    let declare_stale = |s: &mut Scenario| {
        s.tags[0] = Some(tag(OTHER, 4));
        s.plan_mut()["members"][0]["staleFence"] = json!(tag(OTHER, 4));
    };
    let write_tag = |value: String| Call::Tag { instance: id(0), value };

    // The violated rule, if any, the situation, and the mutation that leads to it.
    let table: [(Option<&str>, &str, Mutation); 15] = [
        (None, "none", Box::new(|_| ())),
        (None, "the instance has this update's tag", Box::new(|s| s.tags[0] = Some(tag(UPDATE, 3)))),
        (None, "another update's tag that was declared stale", Box::new(declare_stale)),
        (
            Some("S9"),
            "a value other than the one declared stale",
            Box::new(move |s| {
                declare_stale(s);
                s.tags[0] = Some(tag(OTHER, 5));
            }),
        ),
        (Some("S9"), "another update's tag", Box::new(|s| s.tags[0] = Some(tag(OTHER, 4)))),
        (Some("S9"), "a tag that names no update", Box::new(|s| s.tags[0] = Some(String::new()))),
        (Some("S9"), "another update's tag on another instance", Box::new(|s| s.tags[1] = Some(tag(OTHER, 4)))),
        (Some("S9"), "the description is stale", Box::new(|s| s.description_age = 6)),
        (Some("S4"), "fencing is disabled", Box::new(|s| s.fence = false)),
        (Some("S4"), "the value is another intent's", Box::new(move |s| s.action.call = write_tag(tag(UPDATE, 4)))),
        (Some("S4"), "the value is another update's", Box::new(move |s| s.action.call = write_tag(tag(OTHER, 5)))),
        (Some("S4"), "the intent is another worker's", Box::new(|s| s.intent = None)),
        (Some("S4"), "the takeover was too recent", Box::new(|s| s.took_over_at = Some(ago(9)))),
        (Some("S4"), "the intent is a stop intent", Box::new(|s| s.events[5] = valid().events.remove(5))),
        (
            Some("S5"),
            "another node's instance",
            Box::new(|s| s.action.call = Call::Tag { instance: id(2), value: tag(UPDATE, 5) }),
        ),
    ];

    for (rule, what, mutate) in table {
        let mut scenario = tagging();
        mutate(&mut scenario);
        assert_audit(&scenario, rule, what);
    }

    // The same for the removal of the tag.
    let untag = |n: usize, value: String| Call::Untag { instance: id(n), value };
    let table: [(Option<&str>, &str, Mutation); 6] = [
        (None, "none", Box::new(|_| ())),
        (None, "fencing has been disabled since", Box::new(|s| s.fence = false)),
        (Some("S4"), "another update's tag", Box::new(move |s| s.action.call = untag(0, tag(OTHER, 5)))),
        (Some("S4"), "a value that was not requested", Box::new(move |s| s.action.call = untag(0, tag(UPDATE, 4)))),
        (Some("S4"), "its call was made", Box::new(|s| s.intent.iter_mut().for_each(|i| i.called = Some((NOW, None))))),
        (Some("S5"), "another node's instance", Box::new(move |s| s.action.call = untag(2, tag(UPDATE, 5)))),
    ];

    for (rule, what, mutate) in table {
        let mut scenario = untagging();
        mutate(&mut scenario);
        assert_audit(&scenario, rule, what);
    }
}

#[test]
fn a_recovery_start_authorizes_only_the_start() {
    let start = |n: usize| Call::StartInstance { instance: id(n) };
    let away = |seconds: u64, leader_reported: Option<bool>| StoreSeen {
        away_since: Some(ago(seconds)),
        leader_reported,
        voters: 3,
        folded_from_majority: false,
    };

    // The instance is stopped, and the event store has had no leader for ten seconds.
    let recovering_with = |call: Call| Scenario {
        action: Action { node: name(0), call, warrant: Warrant::RecoveryStart(Revision(5)) },
        instance_state: InstanceState::Stopped,
        silent: vec![0, 1, 2],
        intent: None,
        store: away(10, Some(false)),
        ..valid()
    };
    let allowed = || recovering_with(start(0));
    let with_store = |store: StoreSeen| Scenario { store, ..allowed() };
    let failing_appends = |seconds| Scenario { appends_fail: Some(seconds), ..with_store(StoreSeen::default()) };
    let running = |scenario: Scenario| Scenario { instance_state: InstanceState::Running, ..scenario };
    let tagged_by_another = || Scenario { tags: [Some(tag(OTHER, 4)), None], ..allowed() };
    let modify = Call::ModifyType { instance: id(0), to: InstanceType::from("a.old") };

    // The situation, its scenario, and the violated rule, if any.
    let table = [
        ("the store has no leader", allowed(), None),
        ("the node has recovered since its stop", Scenario { recovery_start_spent: true, ..allowed() }, Some("S4")),
        ("the description is stale", Scenario { description_age: 6, ..allowed() }, Some("S6")),
        ("the instance has another update's tag", tagged_by_another(), Some("S9")),
        ("the same, with fencing disabled", Scenario { fence: false, ..tagged_by_another() }, None),
        ("the instance has no tag", Scenario { tags: [None, None], ..allowed() }, None),
        ("the store has been unavailable for only 9 s", with_store(away(9, Some(false))), Some("S4")),
        ("the store reports a leader", with_store(away(10, Some(true))), Some("S4")),
        ("it is unknown whether the store has a leader", with_store(away(10, None)), Some("S4")),
        ("the store is available", with_store(StoreSeen::default()), Some("S4")),
        ("the store has a leader, but has accepted no writes for a minute", failing_appends(60), None),
        ("the same, for less than a minute", failing_appends(59), Some("S4")),
        ("a type change", recovering_with(modify), Some("S4")),
        ("the instance is running", running(allowed()), Some("S6")),
        ("a stop", running(recovering_with(stop(0))), Some("S4")),
        ("another node's instance", recovering_with(start(2)), Some("S5")),
    ];

    for (what, scenario, rule) in table {
        assert_audit(&scenario, rule, what);
    }
}

/// A valid scenario for `call` on node `n`, in which `facts` follow that node's selection. The last is its intent.
fn calling(call: Call, n: usize, facts: &[(&'static str, Value)]) -> Scenario {
    let mut s = valid();
    s.events.truncate(5);
    let (_, selection) = &mut s.events[4];
    selection["node"] = json!(name(n));

    // A fact gets each of these fields that it lacks.
    let defaults =
        json!({ "node": name(n), "attempt": 1, "instance": id(n), "type": "a.old", "ec2": { "state": "stopped" } });
    for (event_type, data) in facts {
        let mut data = data.clone();
        for (key, value) in defaults.as_object().unwrap() {
            data.as_object_mut().unwrap().entry(key).or_insert(value.clone());
        }
        s.events.push((event_type, data));
    }

    let revision = Revision(s.events.len() as u64 - 1);
    s.intent = Some(CurrentIntent { revision, first_sent: ago(1), acknowledged: Some(ago(1)), called: None });
    s.action = Action { node: name(n), call, warrant: Warrant::Intent(revision) };
    s
}

fn address(n: u16) -> Address {
    Address::new("10.0.0.1", n)
}

/// A call that sets the leader's `priority`, after an intent to lower it from 3 to -1.
fn lowering(priority: i32) -> Scenario {
    let facts = [("PriorityLoweringRequested", json!({ "original": 3, "priority": -1 }))];
    calling(Call::SetPriority { address: address(1), priority }, LEADER, &facts)
}

/// The resignation of the leader, whose priority has been lowered.
fn resigning() -> Scenario {
    let lowered = json!({ "original": 0, "priority": -1 });
    let facts = [
        ("PriorityLoweringRequested", lowered.clone()),
        ("PriorityLowered", lowered),
        ("ResignationRequested", json!({ "from": Uuid::from_u128(2) })),
    ];
    calling(Call::Resign { address: address(1) }, LEADER, &facts)
}

/// A scenario in which the node is stopped, and `intent` is the latest intent.
fn stopped(intent: &'static str, call: Call) -> Scenario {
    let stop = json!({ "returnTypes": ["a.new", "a.old"], "baseline": null, "process": null });
    let facts = [("InstanceStopRequested", stop), ("InstanceStopped", json!({})), (intent, json!({}))];
    Scenario { instance_state: InstanceState::Stopped, silent: vec![0], ..calling(call, 0, &facts) }
}

fn modifying(to: &str) -> Scenario {
    stopped("TypeModificationRequested", Call::ModifyType { instance: id(0), to: to.into() })
}

/// The reboot of esdb-1, which has not responded since its start.
fn rebooting() -> Scenario {
    let stop = json!({ "returnTypes": ["a.new", "a.old"], "baseline": null, "process": null });
    let facts = [
        ("InstanceStopRequested", stop),
        ("InstanceStopped", json!({})),
        ("InstanceStartRequested", json!({})),
        ("InstanceStarted", json!({})),
        ("InstanceRebootRequested", json!({})),
    ];
    let mut s = calling(Call::RebootInstance { instance: id(0) }, 0, &facts);
    s.request_mut()["onSilentNode"] = json!("reboot");
    Scenario { silent: vec![0], polls: 10, ..s }
}

/// A stop in a cluster with this many voters, where the request accepts downtime.
fn small_cluster(voters: usize) -> Scenario {
    let mut s = valid();
    s.request_mut()["acceptDowntime"] = json!(true);
    s.plan_mut()["voters"] = json!(voters);
    s.plan_mut()["members"].as_array_mut().unwrap().truncate(voters);

    // A sole voter is the leader.
    if voters == 1 {
        s.nodes.swap(0, LEADER);
    }
    s.nodes.truncate(voters);
    s
}

/// Five voters. One reports itself as the leader, but three still report the first node as the leader.
fn taken_for_leader() -> Scenario {
    let mut s = valid();
    s.replicas = 9..9;
    s.nodes = vec![NodeStatus::up_to_date(NodeState::Follower); 5];
    s.nodes[LEADER].state = NodeState::Leader;
    s.wrong_entries = (2..5).flat_map(|n| [(n, 0, NodeState::Leader), (n, 1, NodeState::Follower)]).collect();

    // In the plan, the replica becomes a voter, and a fifth is added.
    s.plan_mut()["voters"] = json!(5);
    let members = s.plan_mut()["members"].as_array_mut().unwrap();
    members[REPLICA]["role"] = json!("Follower");
    let mut fifth = members[REPLICA].clone();
    fifth["node"] = json!(name(4));
    fifth["address"]["port"] = json!(4);
    fifth["instance"] = json!(id(4));
    members.push(fifth);
    s
}

#[test]
fn each_other_unsafe_call_violates_its_rule() {
    let age_the_intent = |s: &mut Scenario, ms: u64| {
        let intent = s.intent.as_mut().unwrap();
        intent.first_sent = Moment(NOW.0 - Duration::from_millis(ms));
    };
    let call_instead = |call: Call| move |s: &mut Scenario| s.action.call = call.clone();
    let recent_takeover = |s: &mut Scenario| s.took_over_at = Some(ago(9));

    // The situation, a scenario and its mutation, and the violated rule, if any.
    let rows: Vec<(&str, Scenario, Mutation, Option<&str>)> = vec![
        ("the window's last moment", valid(), Box::new(move |s| age_the_intent(s, 5_000)), None),
        (
            "the quiet period after a takeover is over",
            valid(),
            Box::new(|s| s.took_over_at = Some(Moment(NOW.0 - TAKE_OVER_QUIET))),
            None,
        ),
        ("past the window", valid(), Box::new(move |s| age_the_intent(s, 5_001)), Some("S4")),
        (
            "stops a node that is already down",
            valid(),
            Box::new(|s| {
                s.silent = vec![0];
                s.polls = DOWN;
            }),
            None,
        ),
        ("lowers", lowering(-1), Box::new(|_| ()), None),
        ("restores", lowering(3), Box::new(|_| ()), None),
        ("sets another priority", lowering(0), Box::new(|_| ()), Some("S7")),
        (
            "lowers another node's priority",
            lowering(-1),
            Box::new(call_instead(Call::SetPriority { address: address(0), priority: -1 })),
            Some("S5"),
        ),
        ("lowers after a takeover", lowering(-1), Box::new(recent_takeover), Some("S4")),
        ("resigns", resigning(), Box::new(|_| ()), None),
        ("another resigns", resigning(), Box::new(call_instead(Call::Resign { address: address(0) })), Some("S5")),
        ("a follower resigns", resigning(), Box::new(|s| s.nodes.swap(0, LEADER)), Some("S2")),
        ("resigns after a takeover", resigning(), Box::new(recent_takeover), Some("S4")),
        ("resigns while another voter is unresponsive", resigning(), Box::new(|s| s.silent = vec![2]), Some("S3")),
        ("resigns while another voter lags", resigning(), Box::new(|s| s.nodes[2].writer = 100), Some("S3")),
        ("stops on another intent", stopped("TypeModificationRequested", stop(0)), Box::new(|_| ()), Some("S6")),
        ("changes the type, even after a takeover", modifying("a.new"), Box::new(recent_takeover), None),
        ("changes to a type that the stop intent does not list", modifying("a.huge"), Box::new(|_| ()), Some("S6")),
        (
            "changes the type of a running instance",
            modifying("a.new"),
            Box::new(|s| s.instance_state = InstanceState::Running),
            Some("S6"),
        ),
        (
            "changes another instance's type",
            modifying("a.new"),
            Box::new(call_instead(Call::ModifyType { instance: id(1), to: "a.new".into() })),
            Some("S5"),
        ),
        (
            "starts, even after a takeover",
            stopped("InstanceStartRequested", Call::StartInstance { instance: id(0) }),
            Box::new(recent_takeover),
            None,
        ),
        (
            "starts another",
            stopped("InstanceStartRequested", Call::StartInstance { instance: id(1) }),
            Box::new(|_| ()),
            Some("S5"),
        ),
        ("reboots", rebooting(), Box::new(|_| ()), None),
        (
            "reboots without permission",
            rebooting(),
            Box::new(|s| s.request_mut()["onSilentNode"] = json!("hold")),
            Some("S6"),
        ),
        ("reboots a responsive node", rebooting(), Box::new(|s| s.silent = vec![]), Some("S6")),
        ("reboots before the timeout", rebooting(), Box::new(|s| s.polls = 8), Some("S6")),
        ("reboots a node that others report alive", rebooting(), Box::new(|s| s.gossiping = true), Some("S6")),
        ("reboots while no node is reachable", rebooting(), Box::new(|s| s.silent = vec![0, 1, 2, 3]), Some("S6")),
        (
            "reboots a stopped instance",
            rebooting(),
            Box::new(|s| s.instance_state = InstanceState::Stopped),
            Some("S6"),
        ),
        ("reboots another", rebooting(), Box::new(call_instead(Call::RebootInstance { instance: id(1) })), Some("S5")),
        ("reboots its own machine", rebooting(), Box::new(|s| s.own_instance = Some(id(0))), Some("S9")),
        ("reboots after a takeover", rebooting(), Box::new(recent_takeover), Some("S4")),
        ("stops the only voter, which is the leader", small_cluster(1), Box::new(|_| ()), None),
        (
            "the same, not accepted",
            small_cluster(1),
            Box::new(|s| s.request_mut()["acceptDowntime"] = json!(false)),
            Some("S2"),
        ),
        ("stops one of two", small_cluster(2), Box::new(|_| ()), None),
        (
            "the same, not accepted",
            small_cluster(2),
            Box::new(|s| s.request_mut()["acceptDowntime"] = json!(false)),
            Some("S3"),
        ),
        ("stops the leader of two", small_cluster(2), Box::new(|s| s.nodes.swap(0, LEADER)), Some("S2")),
        ("the other of two is unresponsive", small_cluster(2), Box::new(|s| s.silent = vec![1]), Some("S3")),
    ];

    for (what, mut scenario, mutate, rule) in rows {
        mutate(&mut scenario);
        assert_audit(&scenario, rule, what);
    }
}

#[test]
fn a_stop_needs_a_free_reservation_for_each_type() {
    let reservation = |zone: Option<&str>, instance_type: &str, is_free| {
        Reservation::new("cr-1".into(), instance_type.into(), zone.map(str::to_owned), is_free, tag(UPDATE, 4))
    };
    let free = |instance_type: &str| reservation(None, instance_type, true);
    let taken = |instance_type: &str| reservation(None, instance_type, false);
    let both_free = vec![taken("a.old"), free("a.old"), free("a.new")];
    let one_taken = vec![taken("a.old"), free("a.new")];
    let one_elsewhere = vec![free("a.old"), reservation(Some("b"), "a.new", true)];
    let scenario = valid();

    let count_violations = |reported: Option<(u64, &[Reservation])>, scenario: &Scenario| {
        let reported = reported.map(|(age, reservations)| (ago(age), reservations));
        let audited = scenario.evaluate(|state, _| audit_capacity(&scenario.action, state, reported, NOW));
        audited.err().map_or(0, |violations| violations.len())
    };

    // The age in seconds and the content of EC2's list, and the number of types that lack a reservation.
    for (reported, expected) in [
        (Some((2, &*both_free)), 0),
        (Some((9, &*both_free)), 2),
        (Some((2, &*one_taken)), 1),
        (Some((2, &*one_elsewhere)), 1),
        (None, 2),
    ] {
        assert_eq!(count_violations(reported, &scenario), expected, "{reported:?}");
    }

    let start = Call::StartInstance { instance: id(0) };
    let starts = Scenario { action: Action { call: start, ..scenario.action.clone() }, ..scenario };
    assert_eq!(count_violations(None, &starts), 0, "recovering a node needs no reservation");
}
