//! A fixture for tests of `Update::decide`: events and observations in, the next decision out.

use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::auto_scaling::{Group, REPLACING_PROCESSES};
use esdb_rollout_core::domain::environment::Environment;
use esdb_rollout_core::domain::gossip_calls::{GossipCalls, OwnCalls};
use esdb_rollout_core::domain::inspection::Inspection;
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::event::{Hook, Run};
use esdb_rollout_core::lifecycle::observed::Survey;
use esdb_rollout_core::plan::ResolvedSpec;
use esdb_rollout_core::ports::StoredEvent;
use esdb_rollout_core::update::{CommandReport, Decision, Inputs, MetricsRead, Signals, Update};

use super::decisions::{Fact, done_of};
use super::*;

pub(super) const GROUP: &str = "esdb-prod";

/// An update of esdb-1 and then esdb-3, with everything that its worker knows.
pub(super) struct Case {
    pub(super) scenario: Scenario,
    pub(super) signals: Signals,
    pub(super) survey: Survey,
    pub(super) environment: Environment,
    /// Whether EC2 describes the instances as members of [`GROUP`].
    pub(super) is_in_group: bool,
    /// When the worker first saw each event. An event without an entry was seen a second ago.
    pub(super) seen: Vec<Moment>,
}

impl Case {
    /// A planned resize whose first node passes every gate.
    pub(super) fn planned() -> Self {
        let mut scenario = Scenario { fence: false, tags: [None, None], intent: None, ..valid() };
        scenario.events.truncate(4);
        scenario.plan_mut()["order"] = json!([name(0), name(2)]);
        // A plan's added fields are read only if it has this one.
        scenario.plan_mut()["hooks"] = json!({});

        let survey = Survey {
            voters: Some(Voters(3)),
            members: BTreeMap::new(),
            types: BTreeMap::new(),
            present_types: BTreeMap::new(),
            inspection: Inspection::default(),
            scavenges: BTreeMap::new(),
            past: Ok(vec![]),
            absent: vec![],
            reasons: vec![],
            missing: vec![],
        };

        let mut signals = Signals { freeze: Some(Ok(None)), ..Signals::default() };
        let healthy = MetricsRead::Counted(GossipCalls { has_accepted: true, own: OwnCalls::SomeSucceeded });
        (0..3).for_each(|n| signals.peer_calls.observe_metrics(name(n), NOW, healthy));

        let mut case =
            Self { scenario, signals, survey, environment: Environment::default(), is_in_group: false, seen: vec![] };
        (0..3).for_each(|n| case.report_cluster_size(n, 3));
        case
    }

    /// Appends events. Those that name no node are about esdb-1.
    pub(super) fn record(&mut self, facts: &[Fact]) {
        // `calling` adds the common fields, and puts its own five events first.
        self.scenario.events.extend(calling(stop(0), 0, facts).events.into_iter().skip(5));
    }

    /// Appends an intent of this worker, and returns its revision. Its effect is then due.
    pub(super) fn record_intent(&mut self, intent: Fact) -> Revision {
        let revision = Revision(self.scenario.events.len() as u64);
        self.record(&[intent]);
        self.signals.attempts.appended(revision, ago(1));
        self.signals.attempts.acknowledged(revision);
        self.scenario.intent =
            Some(CurrentIntent { revision, first_sent: ago(1), acknowledged: Some(ago(1)), called: None });
        revision
    }

    /// Replaces the request, both as it was submitted and as it was accepted.
    pub(super) fn request(&mut self, request: Value) {
        let (_, accepted) = &mut self.scenario.events[2];
        accepted["request"] = request.clone();
        *self.scenario.request_mut() = request;
    }

    /// Records the update of esdb-1 up to its stop.
    pub(super) fn stop_the_node(&mut self) {
        let facts = done_of(0);
        let stopped = facts.iter().position(|(fact, _)| *fact == "InstanceStopped").unwrap();
        self.record(&facts[..=stopped]);
        self.scenario.instance_state = InstanceState::Stopped;
        self.scenario.silent = vec![0];
    }

    pub(super) fn finish_the_node(&mut self) {
        self.record(&done_of(0));
        self.scenario.instance_type = "a.new";
    }

    pub(super) fn configure(&mut self, hook: Hook, command: &str) {
        self.signals.setup.hooks.insert(hook, (Run::of(command), Duration::from_secs(60)));
    }

    pub(super) fn fail_the_health_check(&mut self) {
        let report = CommandReport { failure: Some("exit code 1".into()), ..CommandReport::default() };
        self.configure(Hook::WhileOut, "alarm");
        self.signals.health.observe(NOW, name(0), &report);
    }

    pub(super) fn report_cluster_size(&mut self, n: usize, size: u32) {
        let process = ProcessId(Uuid::from_u128(n as u128 + 1));
        self.signals.cluster_sizes.observe(name(n), process, NOW, Some(Some(size)));
    }

    /// Reports that the nodes are in an Auto Scaling group whose members are healthy.
    pub(super) fn report_group(&mut self, suspended: &[&str]) {
        let group = Group {
            name: GROUP.into(),
            suspended: suspended.iter().map(|process| process.to_string()).collect(),
            ..Group::default()
        };
        self.signals.groups.observe(GROUP, NOW, Ok(group));
        self.signals.groups.observe_health(GROUP, NOW, vec![]);
        self.is_in_group = true;
    }

    pub(super) fn join_the_group(&mut self) {
        self.record(&[("GroupObserved", json!({ "group": GROUP, "nodes": [name(0)], "suspended": [] }))]);
        self.report_group(&[]);
    }

    pub(super) fn suspend_the_group(&mut self) {
        let suspended = json!({ "group": GROUP, "processes": REPLACING_PROCESSES, "outcome": "succeeded" });
        self.record(&[suspension_intent(), ("GroupSuspended", suspended)]);
        self.report_group(&REPLACING_PROCESSES);
    }

    pub(super) fn require_capacity(&mut self) {
        let strategy = "Ec2InstanceTypeUpdateWithCapacity";
        self.request(json!({ "cluster": "prod", "targetInstanceType": "a.new", "strategy": strategy }));
        self.scenario.max_reserved_places = 1;
        self.signals.reservations.observe(NOW, NOW, Ok(vec![]));
    }

    /// The events as they are read. Unlike [`Self::fold`], it accepts an invalid history.
    pub(super) fn entries(&self) -> Vec<Recorded> {
        let mut entries = Vec::new();
        for ((event_type, data), revision) in self.scenario.events.iter().zip(0..) {
            let stored = StoredEvent {
                stream: UPDATE.stream(),
                revision: Revision(revision),
                position: None,
                id: Uuid::from_u128(revision.into()),
                event_type: event_type.to_string(),
                data: data.clone(),
                metadata: json!({ "incarnation": ME }),
                is_json: true,
                created: jiff::Timestamp::UNIX_EPOCH,
            };
            entries.push(decode(&stored, self.seen.get(revision as usize).copied().unwrap_or(ago(1))));
        }
        entries
    }

    pub(super) fn fold(&self) -> Update {
        let mut update = Update::default();
        for entry in self.entries() {
            assert!(entry.event().is_some(), "{entry:?}");
            update.evolve(&entry);
        }
        assert_eq!(update.state().broken, None);
        update
    }

    /// The outline of the next step.
    pub(super) fn next(&mut self) -> String {
        outline(&self.decide_with(|_, _| {}))
    }

    /// The next step, after `adjust` has changed the observations of the nodes and of their instances.
    pub(super) fn decide_with(
        &mut self,
        adjust: impl FnOnce(&mut ClusterWatch, &mut BTreeMap<InstanceId, InstanceSeen>),
    ) -> Decision {
        self.with_adjusted_inputs(adjust, |update, inputs| update.decide(inputs, NOW).decision)
    }

    /// Calls `evaluate` with the folded update and the inputs of its next decision.
    pub(super) fn with_inputs<T>(&mut self, evaluate: impl FnOnce(&Update, &Inputs<'_>) -> T) -> T {
        self.with_adjusted_inputs(|_, _| {}, evaluate)
    }

    fn with_adjusted_inputs<T>(
        &mut self,
        adjust: impl FnOnce(&mut ClusterWatch, &mut BTreeMap<InstanceId, InstanceSeen>),
        evaluate: impl FnOnce(&Update, &Inputs<'_>) -> T,
    ) -> T {
        let update = self.fold();
        self.signals.setup.spec = ResolvedSpec::from(update.spec().clone());
        self.signals.setup.spec.set_environment(self.environment.clone());

        let scenario = &self.scenario;
        let watch = scenario.watch(&scenario.observations(None), ago(scenario.polls - 1));
        scenario.evaluate_with(update.state(), &watch, |_, observed| {
            // The scenario describes only the first node's instance.
            let described = |n: usize| {
                let running =
                    InstanceSeen::first(instance::instance(id(n), "a.old".into(), InstanceState::Running), NOW);
                let mut seen = if n == 0 { observed.instances[&id(0)].clone() } else { running };
                seen.instance.auto_scaling_group = self.is_in_group.then(|| GROUP.into());
                (id(n), seen)
            };
            let mut instances = (0..4).map(described).collect();

            let mut watch = watch.clone();
            adjust(&mut watch, &mut instances);

            let mut inputs =
                Inputs::new(Observed { watch: &watch, instances: &instances, ..observed.clone() }, &self.signals);
            inputs.survey = Some((NOW, &self.survey));
            evaluate(&update, &inputs)
        })
    }
}

pub(super) fn outline(decision: &Decision) -> String {
    match decision {
        Decision::Record(entries) => entries.iter().map(entry_outline).collect::<Vec<_>>().join(", "),
        Decision::Call(action) => action.call.to_string(),
        Decision::Execute(execution) => execution.effect.to_string(),
        other => format!("{other:?}"),
    }
}

pub(super) fn entry_outline(entry: &Event) -> String {
    match entry {
        Event::StepDelayed(delayed) => format!("StepDelayed {}", delayed.reason),
        Event::UpdateParked(parked) => format!("UpdateParked {}", parked.code),
        Event::HookStarted(started) => format!("HookStarted {} {}", started.command, started.node),
        _ => entry.type_name().to_owned(),
    }
}

pub(super) fn suspension_intent() -> Fact {
    ("GroupSuspendRequested", json!({ "group": GROUP, "processes": REPLACING_PROCESSES }))
}

pub(super) fn hook_intent(hook: Hook, command: &str) -> Fact {
    ("HookStarted", json!({ "hook": hook, "command": command, "run": Uuid::nil(), "timeoutSeconds": 60.0 }))
}
