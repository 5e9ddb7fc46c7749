//! A fixture for tests of the node lifecycle: a history, the time that has passed since, and the next step.

use esdb_rollout_core::domain::cluster::ReplicaSubscription;
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::lifecycle::action::CallOutcome;
use esdb_rollout_core::lifecycle::observed::{FleetTrouble, Survey};

use super::case::Case;
use super::decisions::{Fact, done_of};
use super::*;

/// An update of node `n` and esdb-3 that has recorded `facts`, and has no intent in progress.
pub(super) fn after(n: usize, facts: &[Fact]) -> Scenario {
    let mut scenario = Scenario { polls: DOWN, ..Case::planned().scenario };
    scenario.plan_mut()["order"] = json!([name(n), name(2)]);
    scenario.action.node = name(n);
    append(&mut scenario, n, facts);
    scenario
}

/// Appends events. Those that name no node are about node `n`.
pub(super) fn append(scenario: &mut Scenario, n: usize, facts: &[Fact]) {
    // `calling` adds the common fields, and puts its own five events first.
    scenario.events.extend(calling(stop(n), n, facts).events.into_iter().skip(5));
}

/// The events of node `n`'s update, up to and including `last`.
pub(super) fn until(n: usize, last: &str) -> Vec<Fact> {
    let mut facts = done_of(n);
    facts.truncate(facts.iter().position(|(fact, _)| *fact == last).unwrap() + 1);
    facts
}

pub(super) fn untagged(mut facts: Vec<Fact>) -> Vec<Fact> {
    facts.retain(|(fact, _)| !["TagRequested", "Tagged", "Untagged"].contains(fact));
    facts
}

/// The data of the last event of this type.
pub(super) fn data_of<'a>(events: &'a mut [Fact], event_type: &str) -> &'a mut Value {
    &mut events.iter_mut().rfind(|(fact, _)| *fact == event_type).unwrap().1
}

/// Sets a field of the request, both as it was submitted and as it was accepted.
pub(super) fn set_in_request(scenario: &mut Scenario, field: &str, value: Value) {
    let (_, accepted) = &mut scenario.events[2];
    accepted["request"][field] = value.clone();
    scenario.request_mut()[field] = value;
}

pub(super) fn cancel() -> Fact {
    ("CancelRequested", json!({}))
}

pub(super) fn rollback() -> Fact {
    ("RollbackRequested", json!({}))
}

pub(super) fn pause() -> [Fact; 2] {
    [("PauseRequested", json!({})), ("UpdatePaused", json!({}))]
}

pub(super) fn resume() -> [Fact; 2] {
    [("ResumeRequested", json!({})), ("UpdateResumed", json!({}))]
}

pub(super) fn takeover() -> Fact {
    ("WorkerAssigned", json!({ "worker": "w", "incarnation": ME, "reason": "silent" }))
}

pub(super) fn external_change(what: &str, found: &str) -> Fact {
    ("ForeignChangeSeen", json!({ "what": what, "found": found, "expected": "" }))
}

pub(super) fn stop_intent(attempt: u32, return_types: &[&str]) -> Fact {
    let data = json!({ "attempt": attempt, "returnTypes": return_types, "baseline": null, "process": null });
    ("InstanceStopRequested", data)
}

/// A start that lacks capacity.
pub(super) fn failed_start(instance_type: &str) -> [Fact; 2] {
    refused_start(instance_type, "InsufficientInstanceCapacity", Refusal::Temporary)
}

/// Whether a refused start may succeed if it is repeated.
#[derive(PartialEq)]
pub(super) enum Refusal {
    Temporary,
    Permanent,
}

pub(super) fn refused_start(instance_type: &str, code: &str, refusal: Refusal) -> [Fact; 2] {
    let failure = json!({ "type": instance_type, "code": code, "again": refusal == Refusal::Temporary });
    [("InstanceStartRequested", json!({ "type": instance_type })), ("InstanceStartFailed", failure)]
}

pub(super) fn successful_start(instance_type: &str) -> [Fact; 2] {
    let started = json!({ "type": instance_type, "ec2": { "state": "running" } });
    [("InstanceStartRequested", json!({ "type": instance_type })), ("InstanceStarted", started)]
}

/// The instance of esdb-1 is stopped, and still has its original type.
pub(super) fn with_its_instance_stopped() -> Scenario {
    Scenario { silent: vec![0], instance_state: InstanceState::Stopped, ..after(0, &until(0, "InstanceStopped")) }
}

/// esdb-1 has been started with its new type, and does not respond.
pub(super) fn unresponsive_after_its_start() -> Scenario {
    Scenario { silent: vec![0], instance_type: "a.new", ..after(0, &until(0, "InstanceStarted")) }
}

/// esdb-1 has responded with its new type, and is not recorded as caught up yet.
pub(super) fn rejoined() -> Scenario {
    Scenario { instance_type: "a.new", ..after(0, &until(0, "NodeRejoined")) }
}

/// esdb-1 is updated, and no node is selected.
pub(super) fn after_the_first_node() -> Scenario {
    Scenario { instance_type: "a.new", ..after(0, &done_of(0)) }
}

/// esdb-1 is selected for a command.
pub(super) fn selected_for_a_command() -> Case {
    Case::selected_for(json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "patch" } }))
}

impl Scenario {
    /// Appends events. Those that name no node are about the scenario's node.
    pub(super) fn then(mut self, facts: &[Fact]) -> Self {
        let n = (0..self.nodes.len()).find(|n| name(*n) == self.action.node).unwrap();
        append(&mut self, n, facts);
        self
    }

    pub(super) fn requesting(mut self, field: &str, value: Value) -> Self {
        set_in_request(&mut self, field, value);
        self
    }

    /// Sets a field of the last event of this type.
    pub(super) fn with_field(mut self, event_type: &str, field: &str, value: Value) -> Self {
        data_of(&mut self.events, event_type)[field] = value;
        self
    }

    /// Sets a field of node `n` in the plan.
    pub(super) fn planned_with(mut self, n: usize, field: &str, value: Value) -> Self {
        data_of(&mut self.events, "UpdatePlanned")["members"][n][field] = value;
        self
    }

    /// Restricts the update to node `n`.
    pub(super) fn only_of(self, n: usize) -> Self {
        self.with_field("UpdatePlanned", "order", json!([name(n)]))
    }

    /// This worker appended the last event, an intent, a second ago. It has made the call if there is an `outcome`.
    pub(super) fn with_own_intent(self, outcome: Option<CallOutcome>) -> Self {
        let revision = Revision(self.events.len() as u64 - 1);
        let called = outcome.map(|outcome| (ago(1), Some(outcome)));
        Self {
            intent: Some(CurrentIntent { revision, first_sent: ago(1), acknowledged: Some(ago(1)), called }),
            ..self
        }
    }

    pub(super) fn with_role(mut self, n: usize, state: NodeState) -> Self {
        self.nodes[n].state = state;
        self
    }

    /// Node `n` has not responded for this long, and its peers report it dead.
    pub(super) fn down_for(self, n: usize, seconds: u64) -> Self {
        Self { silent: vec![n], polls: seconds + 1, ..self }
    }

    /// Node `n` has not responded for this long, but its peers report it alive.
    pub(super) fn unreachable_for(self, n: usize, seconds: u64) -> Self {
        Self { gossiping: true, ..self.down_for(n, seconds) }
    }

    /// These `voters` still report esdb-1 as the leader. The cluster gets five voters, because esdb-1 and the leader
    /// report their own states correctly.
    pub(super) fn called_leader_by(mut self, voters: &[usize]) -> Self {
        self.nodes.splice(3.., [NodeStatus::up_to_date(NodeState::Follower); 2]);
        self.replicas = 0..0;

        let plan = data_of(&mut self.events, "UpdatePlanned");
        let follower = plan["members"][0].clone();
        let voter = |n: usize| {
            let mut voter = follower.clone();
            voter["node"] = json!(name(n));
            voter["instance"] = json!(id(n));
            voter["address"]["port"] = json!(n);
            voter
        };
        plan["members"].as_array_mut().unwrap().splice(3.., [voter(3), voter(4)]);
        plan["voters"] = json!(5);

        let stale = voters.iter().flat_map(|by| [(*by, 0, NodeState::Leader), (*by, 1, NodeState::Follower)]);
        Self { wrong_entries: stale.collect(), ..self }
    }

    pub(super) fn later(&self, seconds: u64) -> Later {
        Later::new(self, seconds)
    }
}

/// A decision's inputs, `seconds` after the last event. EC2's descriptions have not changed since that event.
pub(super) struct Later {
    pub(super) scenario: Scenario,
    pub(super) state: State,
    pub(super) watch: ClusterWatch,
    pub(super) instances: BTreeMap<InstanceId, InstanceSeen>,
    pub(super) fleet_trouble: Option<FleetTrouble>,
    /// When this worker last made a recovery start.
    pub(super) recovery_start: Option<Moment>,
    pub(super) survey: Option<Survey>,
    /// The wall clock. Every event was recorded at the Unix epoch.
    pub(super) wall: jiff::Timestamp,
}

impl Later {
    pub(super) fn new(scenario: &Scenario, seconds: u64) -> Self {
        let since = ago(seconds);
        let mut history = scenario.history();
        history.iter_mut().for_each(|recorded| recorded.seen = since);
        // The first assignment is older than the events of the node.
        history[..2].iter_mut().for_each(|recorded| recorded.seen = ago(seconds + 1));
        let state = fold(&history);
        assert_eq!(state.broken, None);

        let watch = scenario.watch(&scenario.observations(None), ago(scenario.polls - 1));

        // The scenario's state, type and tag apply to the current node's instance. All others are unchanged.
        let current = scenario.evaluate_with(&state, &watch, |_, observed| observed.instances[&id(0)].clone());
        let described = |n: usize| {
            let instance = if name(n) == scenario.action.node {
                Instance { id: id(n), ..current.instance.clone() }
            } else {
                instance::instance(id(n), "a.old".into(), InstanceState::Running)
            };
            (id(n), InstanceSeen { at: NOW, times: 2, fence_times: 2, ..InstanceSeen::first(instance, since) })
        };
        let instances = (0..scenario.nodes.len()).map(described).collect();

        Self {
            scenario: scenario.clone(),
            state,
            watch,
            instances,
            fleet_trouble: None,
            recovery_start: None,
            survey: None,
            wall: jiff::Timestamp::UNIX_EPOCH,
        }
    }

    pub(super) fn instance(&mut self, n: usize) -> &mut Instance {
        &mut self.instances.get_mut(&id(n)).unwrap().instance
    }

    pub(super) fn with_state(mut self, n: usize, state: InstanceState) -> Self {
        self.instance(n).state = state;
        self
    }

    pub(super) fn with_type(mut self, n: usize, instance_type: &str) -> Self {
        self.instance(n).instance_type = instance_type.into();
        self
    }

    pub(super) fn with_tag(mut self, n: usize, key: &str, value: &str) -> Self {
        self.instance(n).details.tags.insert(key.into(), value.into());
        self
    }

    /// EC2 has not responded for this long.
    pub(super) fn without_ec2_for(mut self, seconds: u64) -> Self {
        self.instances.values_mut().for_each(|seen| seen.at = ago(seconds));
        Self { fleet_trouble: Some(FleetTrouble { why: "throttled".into(), since: ago(seconds) }), ..self }
    }

    /// Node `n` has just responded, although its planned instance is terminated.
    pub(super) fn replaced(mut self, n: usize) -> Self {
        let view = self.scenario.view(n, self.scenario.polls);
        self.watch.absorb_poll(&name(n), NOW, NOW, Answer::View { view, live: Some(true) });
        self.with_state(n, InstanceState::Terminated)
    }

    pub(super) fn with_a_tls_error(mut self, n: usize) -> Self {
        self.watch.absorb_tls_error(&name(n), NOW, "unknown issuer".into());
        self
    }

    /// The leader reports that it has sent nothing to esdb-1.
    pub(super) fn with_nothing_sent(mut self) -> Self {
        let sent = ReplicaSubscription { subscription: Uuid::nil(), endpoint: address(1000), total_bytes_sent: 0 };
        self.watch.absorb_replication(NOW, &[sent]);
        self
    }

    /// The database of esdb-1 was on `/data` before its stop, and this process reports it on `mount`.
    pub(super) fn with_database_on(mut self, mount: &str, process: u128) -> Self {
        self.watch.set_disk_before(&name(0), Disk::new("/data", 100, 50));
        self.watch.absorb_disk(&name(0), ProcessId(Uuid::from_u128(process)), Disk::new(mount, 100, 50).unwrap());
        self
    }

    pub(super) fn evaluate<T>(&self, evaluate: impl FnOnce(&State, &Observed<'_>) -> T) -> T {
        self.scenario.evaluate_with(&self.state, &self.watch, |state, observed| {
            let observed = Observed {
                instances: &self.instances,
                fleet_trouble: self.fleet_trouble.as_ref(),
                recovery_start_called: self.recovery_start,
                survey: self.survey.as_ref(),
                wall: self.wall,
                ..observed.clone()
            };
            evaluate(state, &observed)
        })
    }

    pub(super) fn decision(&self) -> Proposal {
        self.evaluate(|state, observed| next_step(state, observed, NOW))
    }

    /// The outline of the next step.
    pub(super) fn next(&self) -> String {
        outline(&self.decision())
    }
}

pub(super) fn outline(next: &Proposal) -> String {
    match next {
        Proposal::Record(facts) => facts.iter().map(event_outline).collect::<Vec<_>>().join(", "),
        Proposal::Wait(waiting)
        | Proposal::TaskRuns(waiting)
        | Proposal::Halted(_, waiting)
        | Proposal::CanaryDue(waiting)
            if waiting.delay =>
        {
            format!("delay {}", waiting.code)
        }
        Proposal::Wait(waiting)
        | Proposal::TaskRuns(waiting)
        | Proposal::Halted(_, waiting)
        | Proposal::CanaryDue(waiting) => format!("wait {}", waiting.code),
        Proposal::Act(action) => action.call.to_string(),
        Proposal::Done(verdict) => format!("{verdict:?}"),
    }
}

fn event_outline(event: &Event) -> String {
    let data = outlined_data(event);
    let type_name = event.type_name();
    if let Some(code) = data["code"].as_str().or(data["found"].as_str()) {
        return format!("{type_name} {code}");
    }

    match data["dataKept"]["kept"].as_str() {
        Some("yes") | None => type_name.to_owned(),
        Some(kept) => format!("{type_name}, data kept: {kept}"),
    }
}

/// The outline of the next step, `seconds` after the last event.
pub(super) fn next_after(scenario: &Scenario, seconds: u64) -> String {
    Later::new(scenario, seconds).next()
}

/// Checks a table of situations, each with the outline of its next step. Reports every row that differs.
#[track_caller]
pub(super) fn assert_next_steps(rows: Vec<(&str, Later, &str)>) {
    let mut differences = Vec::new();
    for (situation, later, expected) in rows {
        let next = later.next();
        if next != expected {
            differences.push(format!("{situation}: the next step is `{next}` instead of `{expected}`"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
