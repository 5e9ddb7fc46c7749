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

use esdb_rollout_core::domain::capacity::Reservation;
use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, View};
use esdb_rollout_core::domain::ids::{
    Address, Incarnation, InstanceId, InstanceType, NodeName, ProcessId, Revision, UpdateId,
};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, InstanceDetails, InstanceState};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::domain::watch::{Answer, ClusterWatch};
use esdb_rollout_core::update::action::{Action, Call, Warrant};
use esdb_rollout_core::update::audit::{Stranded, audit, audit_capacity, audit_rescue};
use esdb_rollout_core::update::event::Event;
use esdb_rollout_core::update::limits::TAKE_OVER_QUIET;
use esdb_rollout_core::update::observed::{InstanceSeen, IntentInHand, Observed, Policy, StoreSeen};
use esdb_rollout_core::update::react::{Next, react};
use esdb_rollout_core::update::safety::{self, Blocker};
use esdb_rollout_core::update::state::{Body, Recorded, STOP_NOT_DONE, State, TURNED_BACK, fold};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::instance;

const ME: Incarnation = Incarnation(Uuid::from_u128(7));
const UPDATE: UpdateId = UpdateId(Uuid::from_u128(9));
const OTHER: UpdateId = UpdateId(Uuid::from_u128(10));
const NOW: Moment = Moment(Duration::from_secs(20_000));

fn ago(seconds: u64) -> Moment {
    Moment(NOW.0 - Duration::from_secs(seconds))
}

fn tag(update: UpdateId, revision: u64) -> String {
    format!("{update}@{revision}")
}

/// Mutates a scenario.
type Mutation = Box<dyn Fn(&mut Scenario)>;

/// All inputs of a decision or an audit.
#[derive(Clone)]
struct Scenario {
    events: Vec<(&'static str, Value)>,
    /// The state, epoch and writer position of each node. The replica is last.
    nodes: Vec<(NodeState, i32, i64)>,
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
    replicas: std::ops::Range<usize>,
    /// A node whose index is far behind its log.
    unindexed: Option<usize>,
    /// Whether `/health/live` fails on every node.
    unhealthy: bool,
    /// The state of a live member that is in every view but not in the plan.
    unexpected_member: Option<NodeState>,
    /// A node that restarted three polls ago.
    restarted: Option<usize>,
    /// Each node's reported uptime in seconds, and whether the update started its process.
    ages: Vec<(u64, bool)>,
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
    described: u64,
    fence: bool,
    intent: Option<IntentInHand>,
    store: StoreSeen,
    me: Incarnation,
    own_instance: Option<InstanceId>,
    took_over_at: Option<Moment>,
    ticket_spent: bool,
    /// The instance type that EC2 reports.
    has: &'static str,
    /// How long appends have been failing, in seconds.
    appends_fail: Option<u64>,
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
        revision: Revision(revision),
        id: Uuid::from_u128(revision.into()),
        at: jiff::Timestamp::UNIX_EPOCH,
        seen,
        body: Body::Event(Box::new(event)),
    }
}

fn stop(n: usize) -> Call {
    Call::StopInstance { instance: id(n) }
}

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

    let voter = |state| (state, 1, 500);
    Scenario {
        events,
        nodes: vec![
            voter(NodeState::Follower),
            voter(NodeState::Leader),
            voter(NodeState::Follower),
            voter(NodeState::ReadOnlyReplica),
        ],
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
        ages: vec![],
        polls: 5,
        refreshed: u64::MAX,
        instance_state: InstanceState::Running,
        pending_seen: false,
        tags: [Some(tag(UPDATE, 4)), None],
        described: 0,
        fence: true,
        intent: Some(IntentInHand {
            revision: Revision(5),
            first_sent: ago(1),
            acknowledged: Some(ago(1)),
            called: None,
        }),
        store: StoreSeen::default(),
        me: ME,
        own_instance: None,
        took_over_at: None,
        ticket_spent: false,
        appends_fail: None,
        has: "a.old",
        action: Action { node: name(0), call: stop(0), warrant: Warrant::Intent(Revision(5)) },
    }
}

impl Scenario {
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

    /// The index of the current node.
    fn current_node(&self) -> usize {
        usize::from(self.action.node == name(1))
    }

    /// The observations of the responding nodes: one poll at `before`, if given, then one per second.
    fn observations(&self, before: Option<Moment>) -> ClusterWatch {
        let mut watch = ClusterWatch::new((0..self.nodes.len()).map(name));
        let polls = (1..=self.polls).map(|poll| (poll, ago(self.polls - poll)));
        for (poll, at) in before.map(|at| (0, at)).into_iter().chain(polls) {
            // Poll the leader first, so that the others' lag is measured against its latest position.
            let leader_first = [1, 0].into_iter().chain(2..self.nodes.len());
            for n in leader_first.filter(|n| *n < self.nodes.len()) {
                if !self.silent.contains(&n) {
                    watch.absorb(&name(n), at, Answer::View { view: self.view(n, poll), live: Some(!self.unhealthy) });
                }
            }
        }

        for (n, (age, is_ours)) in self.ages.iter().enumerate() {
            let process = ProcessId(Uuid::from_u128(n as u128 + 1));
            watch.absorb_age(&name(n), process, NOW, Duration::from_secs(*age), *is_ours);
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

    fn view(&self, of: usize, poll: u64) -> View {
        let entry = |n: usize, (state, epoch, writer): (NodeState, i32, i64), is_alive: bool| MemberEntry {
            process: ProcessId(Uuid::from_u128(match self.restarted {
                Some(restarted) if restarted == n && poll + 3 < self.polls => 50,
                Some(_) | None => n as u128 + 1,
            })),
            time_stamp: poll.min(self.refreshed).to_string(),
            state,
            is_alive,
            address: address(n as u16),
            replication: address(n as u16 + 1000),
            last_commit: if self.unindexed == Some(n) { 100 } else { writer },
            writer,
            chaser: writer,
            epoch_position: 0,
            epoch,
            epoch_id: Uuid::nil(),
            priority: if n == 1 { self.priority } else { self.others_priority },
            is_read_only_replica: self.replicas.contains(&n),
            version: None,
        };

        let members = (0..self.nodes.len()).map(|n| {
            let (state, epoch, writer) = self.nodes[n];
            let state = self
                .wrong_entries
                .iter()
                .find(|(by, who, _)| (*by, *who) == (of, n))
                .map_or(state, |(.., reported)| *reported);
            entry(n, (state, epoch, writer), self.gossiping || !self.silent.contains(&n))
        });

        let unexpected_member = self.unexpected_member.map(|state| entry(9, (state, 1, 500), true));
        let members = members.chain(unexpected_member).collect();
        View { server: address(of as u16), members }
    }

    /// The audit rules that the action violates.
    fn violations(&self) -> Vec<&'static str> {
        self.evaluate(|state, observed| match audit(&self.action, state, observed, NOW) {
            Ok(()) => vec![],
            Err(found) => found.into_iter().map(|v| v.rule).collect(),
        })
    }

    /// The pre-stop blockers of the first node.
    fn blockers(&self) -> Vec<Blocker> {
        self.judge(|scenario| safety::stop_blockers(scenario, &name(0)))
    }

    fn judge<T>(&self, judge: impl FnOnce(&safety::Scene<'_>) -> T) -> T {
        self.evaluate(|state, observed| {
            let max_delay = observed.policy.max_replication_delay;
            let plan = state.plan.as_ref().unwrap();
            judge(&safety::Scene { state, plan, watch: observed.watch, max_delay, now: NOW })
        })
    }

    /// The next step.
    fn next(&self) -> Next {
        self.evaluate(|state, observed| react(state, observed, NOW))
    }

    /// The next step with these observations, if every event was seen `seconds` ago.
    fn next_after(&self, seconds: u64, watch: &ClusterWatch) -> Next {
        let mut history = self.history();
        history.iter_mut().for_each(|recorded| recorded.seen = ago(seconds));
        let state = fold(&history);
        assert_eq!(state.broken, None);
        self.evaluate_with(&state, watch, |state, observed| react(state, observed, NOW))
    }

    fn evaluate<T>(&self, evaluate: impl FnOnce(&State, &Observed<'_>) -> T) -> T {
        let state = fold(&self.history());
        let watch = self.watch(&self.observations(None), ago(self.polls - 1));
        assert_eq!(state.broken, None);
        self.evaluate_with(&state, &watch, evaluate)
    }

    fn evaluate_with<T>(
        &self,
        state: &State,
        watch: &ClusterWatch,
        evaluate: impl FnOnce(&State, &Observed<'_>) -> T,
    ) -> T {
        let described = |n: usize, tag: &Option<String>| {
            let tags = tag.iter().map(|t| (FENCE_TAG.to_owned(), t.clone())).collect();
            let details = InstanceDetails { tags, ..InstanceDetails::default() };
            Instance { details, ..instance::instance(id(n), InstanceType::from(self.has), self.instance_state) }
        };

        let at = ago(self.described);
        let [mine, leaders] = &self.tags;
        let instance = described(0, mine);
        let leaders = described(1, leaders);
        let seen = InstanceSeen { times: 2, pending_seen: self.pending_seen, ..InstanceSeen::first(instance, at) };
        let observed = Observed {
            me: self.me,
            update: UPDATE,
            watch,
            instances: &BTreeMap::from([(id(0), seen), (id(1), InstanceSeen::first(leaders, NOW))]),
            fleet_trouble: None,
            intent: self.intent.as_ref(),
            ticket_called: None,
            ticket_type: None,
            appends_fail_since: self.appends_fail.map(ago),
            store: &self.store,
            survey: None,
            policy: &Policy {
                allowed_types: vec![],
                max_replication_delay: Duration::from_secs(5),
                first_answer_timeout: Duration::from_secs(8),
                fence: self.fence,
            },
            own_instance: self.own_instance.as_ref(),
            took_over_at: self.took_over_at,
            ticket_spent: self.ticket_spent,
            ticket_in_vain: false,
            wall: jiff::Timestamp::UNIX_EPOCH,
        };
        evaluate(state, &observed)
    }
}

/// The pause or cancellation arrives between the stop intent and its call.
#[test]
fn a_pause_or_cancellation_aborts_a_pending_stop() {
    let stops = |s: &Scenario| matches!(s.next(), Next::Act(a) if a.call == stop(0));
    let unfenced = || Scenario { fence: false, ..valid() };
    let mut s = unfenced();
    assert!(stops(&s), "{:?}", s.next());
    s.events.push(("PauseRequested", json!({})));
    assert!(matches!(s.next(), Next::Record(f) if matches!(f[..], [Event::UpdatePaused(_)])), "{:?}", s.next());
    s.events.push(("UpdatePaused", json!({})));
    assert!(matches!(s.next(), Next::Wait(w) if w.code == "stopCalledOff"), "{:?}", s.next());
    let mut s = unfenced();
    s.events.push(("CancelRequested", json!({})));
    assert!(matches!(s.next(), Next::Wait(w) if w.code == "stopCalledOff"), "{:?}", s.next());
}

/// The node was unresponsive before and the call was never made, so no operator is needed.
#[test]
fn an_expired_stop_intent_is_retried_or_aborted_even_if_the_node_is_unresponsive() {
    let mut s = Scenario { silent: vec![0], polls: 11, fence: false, ..valid() };
    let intent = |at| IntentInHand { revision: Revision(5), first_sent: at, acknowledged: Some(at), called: None };
    s.intent = Some(intent(ago(6)));
    let asks_anew = |next| matches!(next, Next::Record(f) if matches!(f[..], [Event::InstanceStopRequested(_)]));
    assert!(asks_anew(s.next()), "{:?}", s.next());

    s.events.push(("CancelRequested", json!({})));
    let given_up = |next: Next| match next {
        Next::Record(facts) => {
            matches!(&facts[..], [Event::ForeignChangeSeen(f)] if (&*f.what, &*f.found) == (STOP_NOT_DONE, TURNED_BACK))
        }
        Next::Act(_) | Next::Wait(_) | Next::Done(_) => false,
    };
    assert!(given_up(s.next()), "{:?}", s.next());
}

/// The failure of a previous start does not apply to a start whose intent is not acknowledged yet.
#[test]
fn a_start_that_was_not_called_has_not_failed() {
    let mut s = valid();
    let of = |more| {
        let mut data = json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "observed": [] });
        data.as_object_mut().unwrap().extend(more);
        data
    };

    let stopped = serde_json::Map::from_iter([("ec2".to_owned(), json!({ "state": "stopped" }))]);
    s.events.push(("InstanceStopped", of(stopped)));
    s.events.push(("InstanceStartRequested", of(serde_json::Map::new())));
    s.instance_state = InstanceState::Stopped;
    s.silent = vec![0];
    s.pending_seen = true;
    let read_back = |at| IntentInHand { revision: Revision(7), first_sent: at, acknowledged: None, called: None };
    s.intent = Some(read_back(ago(2)));
    assert!(matches!(s.next(), Next::Wait(w) if w.code == "storeAwaited"), "{:?}", s.next());
    s.intent = Some(read_back(ago(6)));

    // The slow event store is also reported.
    let asks_anew = |next| matches!(next, Next::Record(f) if matches!(f[..], [Event::TypeModificationRequested(_), Event::StepDelayed(_)]));
    assert!(asks_anew(s.next()), "{:?}", s.next());
    s.intent.as_mut().unwrap().called = Some((ago(1), None));
    assert!(matches!(s.next(), Next::Record(f) if matches!(f[..], [Event::InstanceStartFailed(_)])), "{:?}", s.next());
}

#[test]
fn planning_waits_for_not_before() {
    for (second, code) in [(1, "notBefore"), (0, "surveying")] {
        let mut s = valid();
        s.events.truncate(2);
        s.events[0].1["notBefore"] = json!(jiff::Timestamp::from_second(second).unwrap());
        let Next::Wait(waiting) = s.next() else { panic!("{:?}", s.next()) };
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
        matches!(s.next(), Next::Record(f) if matches!(f[..], [Event::TypeModificationRequested(_)])),
        "{:?}",
        s.next()
    );

    s.store = StoreSeen { away_since: Some(Moment::default()), leader_reported: Some(false), ..StoreSeen::default() };
    let starts = |next: Next| match next {
        Next::Act(a) => {
            a.call == Call::StartInstance { instance: id(0) } && a.warrant == Warrant::ReturnTicket(Revision(5))
        }
        Next::Record(_) | Next::Wait(_) | Next::Done(_) => false,
    };
    assert!(starts(s.next()), "{:?}", s.next());

    // Commands are acknowledged while the node's recovery only has to wait.
    s.store = StoreSeen::default();
    s.instance_state = InstanceState::Stopping;
    assert!(matches!(s.next(), Next::Record(f) if matches!(f[..], [Event::UpdatePaused(_)])), "{:?}", s.next());
}

/// Marks cases that the pre-stop checks reject but the audit does not. The audit deliberately checks fewer conditions.
const SAFETY: &str = "safety";

#[test]
fn each_unsafe_stop_violates_its_rule() {
    assert_eq!(valid().violations(), Vec::<&str>::new(), "the valid scenario");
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
            Box::new(|s| s.action.warrant = Warrant::ReturnTicket(Revision(5))),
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
        ("S9", "the description is stale", Box::new(|s| s.described = 6)),
        ("S2", "it is the leader", Box::new(|s| s.nodes.swap(0, 1))),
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
        ("S2", "another voter is in an older epoch", Box::new(|s| s.nodes[2].1 = 0)),
        ("S2", "there is no leader", Box::new(|s| s.nodes[1].0 = NodeState::Unknown)),
        (SAFETY, "the replica is unresponsive", Box::new(|s| s.silent = vec![3])),
        ("S3", "another voter is unresponsive", Box::new(|s| s.silent = vec![2])),
        ("S3", "another voter is catching up", Box::new(|s| s.nodes[2].0 = NodeState::CatchingUp)),
        ("S3", "another voter is far behind", Box::new(|s| s.nodes[2].2 = 100)),
        ("S3", "another voter's index is far behind", Box::new(|s| s.unindexed = Some(2))),
        (SAFETY, "an unexpected live member", Box::new(|s| s.unexpected_member = Some(NodeState::Follower))),
        (
            "S2",
            "an unexpected member is the leader",
            Box::new(|s| {
                s.nodes[1].0 = NodeState::Follower;
                s.unexpected_member = Some(NodeState::Leader);
            }),
        ),
        ("S3", "more voters are configured", Box::new(|s| s.events[3].1["voters"] = json!(5))),
        (
            "S6",
            "the original type is not the last fallback",
            Box::new(|s| s.events[5].1["returnTypes"] = json!(["a.old", "a.new"])),
        ),
    ];
    assert_eq!(valid().blockers(), []);

    // For a node that has never responded, the plan determines whether it is a voter.
    let unheard = Scenario { silent: vec![2, 3], ..valid() };
    let not_ready = |b: Blocker| if let Blocker::VoterNotReady(n, _) = b { Some(n) } else { None };
    let waits_for: Vec<NodeName> = unheard.blockers().into_iter().filter_map(not_ready).collect();
    assert_eq!(waits_for, [name(2)]);

    // One lost response does not mean that a node is down. A node that is down need not agree on the leader.
    let silent = |polls| Scenario { silent: vec![0], polls, ..valid() }.blockers();
    assert!(matches!(silent(valid().polls)[..], [Blocker::NoAgreement(_)]), "{:?}", silent(valid().polls));
    assert_eq!(silent(11), []);

    for (rule, what, mutate) in table {
        // Accepting downtime makes no difference with three voters.
        for accepts in [false, true] {
            let mut scenario = valid();
            scenario.events[0].1["acceptDowntime"] = json!(accepts);
            mutate(&mut scenario);
            let found = scenario.violations();
            assert!(rule == SAFETY || found.contains(&rule), "{what}: expected {rule}, found {found:?}");

            // The pre-stop checks also block it, independently of the audit.
            let waits =
                !scenario.blockers().is_empty() || scenario.judge(|s| safety::restarted_beside(s, &name(0))).is_some();
            assert!(!matches!(rule, "S2" | "S3" | SAFETY) || waits, "{what}: nothing blocks the stop");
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
    scenario.nodes[0].0 = NodeState::CatchingUp;
    scenario
}

/// The time for which a node was down does not count as a stalled catch-up.
#[test]
fn a_node_that_was_down_for_long_is_given_time_to_catch_up() {
    let scenario = catching_up();
    let watch = scenario.observations(Some(ago(700)));
    for (rejoined, stands_still) in [(1, false), (700, true)] {
        let next = scenario.next_after(rejoined, &watch);
        assert_eq!(matches!(next, Next::Record(_)), stands_still, "{rejoined} s after it rejoined: {next:?}");
    }
}

#[test]
fn a_slow_catch_up_parks_after_the_node_timeout() {
    for (rejoined, limit, parks) in [(700, 800, false), (700, 300, true), (400, 300, false)] {
        let mut scenario = catching_up();
        scenario.events[0].1["nodeTimeoutSeconds"] = json!(limit);
        let next = scenario.next_after(rejoined, &scenario.observations(None));
        assert_eq!(matches!(next, Next::Record(_)), parks, "{rejoined} s of {limit}: {next:?}");
    }
}

/// A replica that stays down would otherwise block the stop of the other replica.
#[test]
fn a_replica_that_is_down_is_selected_first() {
    let mut scenario = valid();
    scenario.events.truncate(4);
    let (_, plan) = &mut scenario.events[3];
    let mut another = plan["members"][3].clone();
    another["node"] = json!(name(4));
    another["instance"] = json!(id(4));
    another["address"]["port"] = json!(4);
    plan["members"].as_array_mut().unwrap().push(another);
    plan["order"] = json!([name(3), name(4)]);
    scenario.nodes.push((NodeState::ReadOnlyReplica, 1, 500));
    scenario.polls = DOWN;

    for down in [3, 4] {
        scenario.silent = vec![down];
        let next = scenario.evaluate(|state, observed| {
            let mut instances = observed.instances.clone();
            instances.extend([3, 4].map(|n| (id(n), instances[&id(0)].clone())));
            react(state, &Observed { instances: &instances, ..observed.clone() }, NOW)
        });
        let Next::Record(facts) = &next else { panic!("{next:?}") };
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
        assert_eq!(matches!(next, Next::Record(_)), parks, "{starts} starts: {next:?}");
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

    for (refreshed, is_given_back) in [(5, true), (4, false)] {
        let restoring = calling(Call::SetPriority { address: address(1), priority: 3 }, 1, &facts);
        let mut scenario = Scenario { refreshed, priority: 3, ..restoring };
        scenario.intent.as_mut().unwrap().called = Some((ago(1), None));
        assert_eq!(matches!(scenario.next(), Next::Record(_)), is_given_back, "{:?}", scenario.next());
    }
}

#[test]
fn a_tag_is_confirmed_by_two_recent_descriptions() {
    let mut scenario = tagging();
    scenario.tags[0] = Some(tag(UPDATE, 5));
    for (times, apart, age, stands) in [(2, 1, 3, true), (1, 1, 3, false), (2, 0, 3, false), (2, 1, 4, false)] {
        let next = scenario.evaluate(|state, observed| {
            let mut instances = observed.instances.clone();
            let seen = instances.get_mut(&id(0)).unwrap();
            seen.at = ago(age);
            seen.fence_since = ago(age + apart);
            seen.fence_times = times;
            react(state, &Observed { instances: &instances, ..observed.clone() }, NOW)
        });
        assert_eq!(matches!(next, Next::Record(_)), stands, "{times} times, {apart} s apart, {age} s ago: {next:?}");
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
    scenario.intent = scenario.intent.map(|i| IntentInHand { revision: Revision(6), ..i });
    scenario
}

#[test]
fn each_unsafe_tag_call_violates_its_rule() {
    let stale = |s: &mut Scenario| {
        s.tags[0] = Some(tag(OTHER, 4));
        s.events[3].1["members"][0]["staleFence"] = json!(tag(OTHER, 4));
    };
    let call = |value: String| Call::Tag { instance: id(0), value };

    let table: [(Option<&str>, &str, Mutation); 15] = [
        (None, "none", Box::new(|_| ())),
        (None, "the instance has this update's tag", Box::new(|s| s.tags[0] = Some(tag(UPDATE, 3)))),
        (None, "another update's tag that was declared stale", Box::new(stale)),
        (
            Some("S9"),
            "a value other than the one declared stale",
            Box::new(move |s| {
                stale(s);
                s.tags[0] = Some(tag(OTHER, 5));
            }),
        ),
        (Some("S9"), "another update's tag", Box::new(|s| s.tags[0] = Some(tag(OTHER, 4)))),
        (Some("S9"), "a tag that names no update", Box::new(|s| s.tags[0] = Some(String::new()))),
        (Some("S9"), "another update's tag on another instance", Box::new(|s| s.tags[1] = Some(tag(OTHER, 4)))),
        (Some("S9"), "the description is stale", Box::new(|s| s.described = 6)),
        (Some("S4"), "fencing is disabled", Box::new(|s| s.fence = false)),
        (Some("S4"), "the value is another intent's", Box::new(move |s| s.action.call = call(tag(UPDATE, 4)))),
        (Some("S4"), "the value is another update's", Box::new(move |s| s.action.call = call(tag(OTHER, 5)))),
        (Some("S4"), "the intent is another worker's", Box::new(|s| s.intent = None)),
        (Some("S4"), "the takeover was too recent", Box::new(|s| s.took_over_at = Some(ago(9)))),
        (Some("S4"), "the intent is a stop intent", Box::new(|s| s.events[5] = valid().events.remove(5))),
        (
            Some("S5"),
            "another node's instance",
            Box::new(|s| s.action.call = Call::Tag { instance: id(2), value: tag(UPDATE, 5) }),
        ),
    ];

    let judge = |scenario: Scenario, rule: Option<&str>, what: &str| {
        let found = scenario.violations();
        match rule {
            None => assert_eq!(found, Vec::<&str>::new(), "{what}"),
            Some(rule) => assert!(found.contains(&rule), "{what}: expected {rule}, found {found:?}"),
        }
    };

    for (rule, what, mutate) in table {
        let mut scenario = tagging();
        mutate(&mut scenario);
        judge(scenario, rule, what);
    }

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
        judge(scenario, rule, what);
    }
}

#[test]
fn a_recovery_start_authorizes_only_the_start() {
    let away = |seconds: u64, leader: Option<bool>| StoreSeen {
        away_since: Some(ago(seconds)),
        leader_reported: leader,
        voters: 3,
        folded_from_majority: false,
    };

    let ticket = |call: Call, store: StoreSeen, state: InstanceState| Scenario {
        action: Action { node: name(0), call, warrant: Warrant::ReturnTicket(Revision(5)) },
        instance_state: state,
        silent: vec![0, 1, 2],
        intent: None,
        store,
        ..valid()
    };

    let start = || Call::StartInstance { instance: id(0) };
    let modify = |to: &str| Call::ModifyType { instance: id(0), to: InstanceType::from(to) };
    let stopped = InstanceState::Stopped;
    let open = || ticket(start(), away(10, Some(false)), stopped);
    let leads = |seconds| Scenario { appends_fail: Some(seconds), ..ticket(start(), StoreSeen::default(), stopped) };
    let table = [
        (open(), None),
        (Scenario { ticket_spent: true, ..open() }, Some("S4")),
        (Scenario { described: 6, ..open() }, Some("S6")),
        (Scenario { tags: [Some(tag(OTHER, 4)), None], ..open() }, Some("S9")),
        (Scenario { tags: [Some(tag(OTHER, 4)), None], fence: false, ..open() }, None),
        (Scenario { tags: [None, None], ..open() }, None),
        (ticket(start(), away(9, Some(false)), stopped), Some("S4")),
        (ticket(start(), away(10, Some(true)), stopped), Some("S4")),
        (ticket(start(), away(10, None), stopped), Some("S4")),
        (ticket(start(), StoreSeen::default(), stopped), Some("S4")),
        // The event store has a leader, but accepts no writes.
        (leads(60), None),
        (leads(59), Some("S4")),
        (ticket(modify("a.old"), away(10, Some(false)), stopped), Some("S4")),
        (ticket(start(), away(10, Some(false)), InstanceState::Running), Some("S6")),
        (ticket(stop(0), away(10, Some(false)), InstanceState::Running), Some("S4")),
        (ticket(Call::StartInstance { instance: id(2) }, away(10, Some(false)), stopped), Some("S5")),
    ];

    for (i, (scenario, rule)) in table.into_iter().enumerate() {
        let found = scenario.violations();
        match rule {
            None => assert_eq!(found, Vec::<&str>::new(), "line {i}"),
            Some(rule) => assert!(found.contains(&rule), "line {i}: expected {rule}, found {found:?}"),
        }
    }
}

#[test]
fn a_worker_without_the_lease_waits_longer_and_starts_the_instance_unchanged() {
    let state = fold(&valid().history());
    let judge = |call: Call, revision: u64, away: u64, times: u32| {
        let action = Action { node: name(0), call, warrant: Warrant::ReturnTicket(Revision(revision)) };
        let scenario = Stranded {
            away_for: Duration::from_secs(away),
            stopped_times: times,
            stopped_for: Duration::from_secs(5),
            leads: false,
            anothers: false,
        };
        let led = |stopped| Stranded { leads: true, stopped_for: Duration::from_secs(stopped), ..scenario };
        assert!(
            audit_rescue(&action, &state, &led(59)).is_err(),
            "the event store has a leader, so the lease holder may be active"
        );
        let long = audit_rescue(&action, &state, &led(60)).is_ok();
        assert_eq!(
            long,
            audit_rescue(&action, &state, &scenario).is_ok(),
            "the lease holder has not acted for a minute"
        );
        let anothers = Stranded { anothers: true, ..scenario };
        assert!(audit_rescue(&action, &state, &anothers).is_err(), "the instance has another update's tag");
        audit_rescue(&action, &state, &scenario).is_ok()
    };

    let start = |n: usize| Call::StartInstance { instance: id(n) };
    assert!(judge(start(0), 5, 60, 2));
    assert!(!judge(start(0), 5, 59, 2), "a minute");
    assert!(!judge(start(0), 5, 60, 1), "twice");
    assert!(!judge(start(0), 4, 60, 2), "the last stop intent");
    assert!(!judge(start(1), 5, 60, 2), "the current node's instance");
    assert!(!judge(stop(0), 5, 60, 2), "a start");
    assert!(!judge(Call::ModifyType { instance: id(0), to: InstanceType::from("a.old") }, 5, 60, 2), "unchanged");
}

/// A valid scenario for `call` on node `of`, whose history ends with `facts`.
fn calling(call: Call, of: usize, facts: &[(&'static str, Value)]) -> Scenario {
    let mut s = valid();
    s.events.truncate(5);
    s.events[4].1["node"] = json!(name(of));
    for (event_type, data) in facts {
        let mut data = data.clone();
        let always = json!({ "node": name(of), "attempt": 1, "instance": id(of), "type": "a.old", "ec2": { "state": "stopped" } });
        for (key, value) in always.as_object().unwrap() {
            data.as_object_mut().unwrap().entry(key).or_insert(value.clone());
        }
        s.events.push((event_type, data));
    }

    let revision = Revision(s.events.len() as u64 - 1);
    s.intent = Some(IntentInHand { revision, first_sent: ago(1), acknowledged: Some(ago(1)), called: None });
    s.action = Action { node: name(of), call, warrant: Warrant::Intent(revision) };
    s
}

fn address(n: u16) -> Address {
    Address::new("10.0.0.1", n)
}

fn lowering(priority: i32) -> Scenario {
    let facts = [("PriorityLoweringRequested", json!({ "original": 3, "priority": -1 }))];
    calling(Call::SetPriority { address: address(1), priority }, 1, &facts)
}

fn resigning() -> Scenario {
    let lowered = json!({ "original": 0, "priority": -1 });
    let facts = [
        ("PriorityLoweringRequested", lowered.clone()),
        ("PriorityLowered", lowered),
        ("ResignationRequested", json!({ "from": Uuid::from_u128(2) })),
    ];
    calling(Call::Resign { address: address(1) }, 1, &facts)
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
    s.events[0].1["onSilentNode"] = json!("reboot");
    Scenario { silent: vec![0], polls: 10, ..s }
}

/// A stop in a cluster with this many voters, where the request accepts downtime.
fn few(voters: usize) -> Scenario {
    let mut s = valid();
    s.events[0].1["acceptDowntime"] = json!(true);
    s.events[3].1["voters"] = json!(voters);
    s.events[3].1["members"].as_array_mut().unwrap().truncate(voters);
    if voters == 1 {
        s.nodes.swap(0, 1);
    }
    s.nodes.truncate(voters);
    s
}

/// Five voters. One reports itself as the leader, but three still report the first node as the leader.
fn taken_for_leader() -> Scenario {
    let mut s = valid();
    s.replicas = 9..9;
    s.nodes = vec![(NodeState::Follower, 1, 500); 5];
    s.nodes[1].0 = NodeState::Leader;
    s.wrong_entries = (2..5).flat_map(|n| [(n, 0, NodeState::Leader), (n, 1, NodeState::Follower)]).collect();
    s.events[3].1["voters"] = json!(5);
    let members = s.events[3].1["members"].as_array_mut().unwrap();
    members[3]["role"] = json!("Follower");
    let mut fifth = members[3].clone();
    fifth["node"] = json!(name(4));
    fifth["address"]["port"] = json!(4);
    fifth["instance"] = json!(id(4));
    members.push(fifth);
    s
}

#[test]
fn each_other_unsafe_call_violates_its_rule() {
    let late = |s: &mut Scenario, ms: u64| {
        let intent = s.intent.as_mut().unwrap();
        intent.first_sent = Moment(NOW.0 - Duration::from_millis(ms));
    };

    let another = |call: Call| move |s: &mut Scenario| s.action.call = call.clone();
    let quiet = |s: &mut Scenario| s.took_over_at = Some(ago(9));
    let rows: Vec<(&str, Scenario, Mutation, Option<&str>)> = vec![
        ("the window's last moment", valid(), Box::new(move |s| late(s, 5_000)), None),
        (
            "the quiet period after a takeover is over",
            valid(),
            Box::new(|s| s.took_over_at = Some(Moment(NOW.0 - TAKE_OVER_QUIET))),
            None,
        ),
        ("past the window", valid(), Box::new(move |s| late(s, 5_001)), Some("S4")),
        (
            "stops a node that is already down",
            valid(),
            Box::new(|s| {
                s.silent = vec![0];
                s.polls = 11;
            }),
            None,
        ),
        ("lowers", lowering(-1), Box::new(|_| ()), None),
        ("restores", lowering(3), Box::new(|_| ()), None),
        ("sets another priority", lowering(0), Box::new(|_| ()), Some("S7")),
        (
            "lowers another node's priority",
            lowering(-1),
            Box::new(another(Call::SetPriority { address: address(0), priority: -1 })),
            Some("S5"),
        ),
        ("lowers after a takeover", lowering(-1), Box::new(quiet), Some("S4")),
        ("resigns", resigning(), Box::new(|_| ()), None),
        ("another resigns", resigning(), Box::new(another(Call::Resign { address: address(0) })), Some("S5")),
        ("a follower resigns", resigning(), Box::new(|s| s.nodes.swap(0, 1)), Some("S2")),
        ("resigns after a takeover", resigning(), Box::new(quiet), Some("S4")),
        ("resigns while another voter is unresponsive", resigning(), Box::new(|s| s.silent = vec![2]), Some("S3")),
        ("resigns while another voter lags", resigning(), Box::new(|s| s.nodes[2].2 = 100), Some("S3")),
        ("stops on another intent", stopped("TypeModificationRequested", stop(0)), Box::new(|_| ()), Some("S6")),
        ("changes the type, even after a takeover", modifying("a.new"), Box::new(quiet), None),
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
            Box::new(another(Call::ModifyType { instance: id(1), to: "a.new".into() })),
            Some("S5"),
        ),
        (
            "starts, even after a takeover",
            stopped("InstanceStartRequested", Call::StartInstance { instance: id(0) }),
            Box::new(quiet),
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
            Box::new(|s| s.events[0].1["onSilentNode"] = json!("hold")),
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
        ("reboots another", rebooting(), Box::new(another(Call::RebootInstance { instance: id(1) })), Some("S5")),
        ("reboots its own machine", rebooting(), Box::new(|s| s.own_instance = Some(id(0))), Some("S9")),
        ("reboots after a takeover", rebooting(), Box::new(quiet), Some("S4")),
        ("stops the only voter, which is the leader", few(1), Box::new(|_| ()), None),
        ("the same, not accepted", few(1), Box::new(|s| s.events[0].1["acceptDowntime"] = json!(false)), Some("S2")),
        ("stops one of two", few(2), Box::new(|_| ()), None),
        ("the same, not accepted", few(2), Box::new(|s| s.events[0].1["acceptDowntime"] = json!(false)), Some("S3")),
        ("stops the leader of two", few(2), Box::new(|s| s.nodes.swap(0, 1)), Some("S2")),
        ("the other of two is unresponsive", few(2), Box::new(|s| s.silent = vec![1]), Some("S3")),
    ];

    for (what, mut scenario, mutate, rule) in rows {
        mutate(&mut scenario);
        let found = scenario.violations();
        match rule {
            None => assert_eq!(found, Vec::<&str>::new(), "{what}"),
            Some(rule) => assert!(found.contains(&rule), "{what}: {rule} is wanted, found {found:?}"),
        }
    }
}

#[test]
fn a_stop_needs_a_free_reservation_for_each_type() {
    let reservation_in = |zone: Option<&str>, t: &str, is_free| {
        Reservation::new("cr-1".into(), t.into(), zone.map(str::to_owned), is_free, tag(UPDATE, 4))
    };
    let reservation = |t: &str, is_free| reservation_in(None, t, is_free);
    let both = vec![reservation("a.old", false), reservation("a.old", true), reservation("a.new", true)];
    let taken = vec![reservation("a.old", false), reservation("a.new", true)];
    let elsewhere = vec![reservation("a.old", true), reservation_in(Some("b"), "a.new", true)];
    let scenario = valid();

    let violations = |reported: Option<(u64, &[Reservation])>, scenario: &Scenario| {
        let reported = reported.map(|(age, there)| (ago(age), there));
        scenario
            .evaluate(|state, _| audit_capacity(&scenario.action, state, reported, NOW))
            .err()
            .map_or(0, |found| found.len())
    };

    for (reported, expected) in [
        (Some((2, &*both)), 0),
        (Some((9, &*both)), 2),
        (Some((2, &*taken)), 1),
        (Some((2, &*elsewhere)), 1),
        (None, 2),
    ] {
        assert_eq!(violations(reported, &scenario), expected, "{reported:?}");
    }

    let start = Call::StartInstance { instance: id(0) };
    let starts = Scenario { action: Action { call: start, ..scenario.action.clone() }, ..scenario };
    assert_eq!(violations(None, &starts), 0, "recovering a node needs no reservation");
}
