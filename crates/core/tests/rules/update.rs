//! The fixture that the tests of an update's rules share: one valid scenario, and its variants.

mod advice;
mod after_the_start;
mod audit;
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

/// Marks cases that the pre-stop checks reject but the audit does not. The audit deliberately checks fewer conditions.
const SAFETY: &str = "safety";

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
