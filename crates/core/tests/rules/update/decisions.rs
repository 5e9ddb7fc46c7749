//! Generates the decision tables in `tests/fixtures/golden/`: the next step and its timing, for each lifecycle step,
//! EC2 state, call outcome and other fault.

use std::fmt::Write;
use std::rc::Rc;
use std::thread;

use esdb_rollout_core::event::{StepDelayed, UpdateParked};
use esdb_rollout_core::lifecycle::action::{Again, CallOutcome};
use esdb_rollout_core::lifecycle::observed::FleetTrouble;

use super::*;
use crate::golden::golden;

/// Slightly more than the longest wait, in seconds.
const LONGEST: u64 = 4 * 60 * 60 + 60;

/// The number of polls in a situation, one per second.
const POLLS: u64 = 16;

/// The id of the process that was stopped.
const STOPPED_PROCESS: Uuid = Uuid::from_u128(100);

/// The index of the follower that is updated, and of the other follower.
const FOLLOWER: usize = 0;
const OTHER_VOTER: usize = 2;

/// The status of the call for the latest intent.
#[derive(Clone)]
enum CallStatus {
    /// Another process wrote the intent, or this one no longer tracks it.
    ReadBack,
    /// The event store has not acknowledged the intent.
    Unacknowledged,
    /// The intent is acknowledged, and the call may be made.
    Announced,
    Made(Option<CallOutcome>),
}

fn refused(code: &str, again: Again) -> CallStatus {
    CallStatus::Made(Some(CallOutcome::Refused { code: code.into(), message: String::new(), again }))
}

fn call_statuses() -> Vec<(&'static str, CallStatus)> {
    vec![
        ("read back", CallStatus::ReadBack),
        ("not acknowledged", CallStatus::Unacknowledged),
        ("not called yet", CallStatus::Announced),
        ("called", CallStatus::Made(None)),
        ("accepted", CallStatus::Made(Some(CallOutcome::Accepted { request_id: None }))),
        ("no response", CallStatus::Made(Some(CallOutcome::Unknown { message: String::new() }))),
        ("throttled", refused("RequestLimitExceeded", Again::Soon)),
        ("no capacity", refused("InsufficientInstanceCapacity", Again::WithCapacity)),
        ("refused permanently", refused("InvalidParameterValue", Again::Never)),
        ("not allowed", refused("UnauthorizedOperation", Again::AfterMending)),
        ("no credentials", refused("ExpiredToken", Again::AfterMending)),
    ]
}

/// How EC2 describes the current node's instance.
#[derive(Clone, Copy, PartialEq)]
enum Ec2Report {
    /// Every description has been the same.
    Stable,
    /// Only the latest description has this state.
    Once,
    /// EC2 has not been polled since the last event.
    NotPolled,
    /// EC2 has not responded since the last event.
    Unavailable,
    /// EC2 describes only the other instances.
    Omitted,
}

/// The condition of the event store.
#[derive(Clone, Copy, PartialEq)]
enum Store {
    Available,
    Leaderless,
    /// It has a leader, but accepts no writes.
    NotWritable,
}

/// A situation that has not changed since the last event.
#[derive(Clone)]
struct Situation {
    scenario: Scenario,
    call_status: CallStatus,
    reported: Ec2Report,
    /// The state of the other voter's instance.
    other_state: InstanceState,
    /// The fencing tag on the other voter's instance.
    other_tag: Option<String>,
    /// Whether the nodes' positions have been unchanged since the last event.
    unmoved: bool,
    /// How long after the last event this worker started polling the nodes, in seconds.
    unwatched: u64,
    /// Whether this worker took over at the time of the last event.
    took_over: bool,
    store: Store,
    /// Whether a recovery start was made at the time of the last event.
    recovery_started: bool,
    /// Whether the history contains an illegal event.
    broken: bool,
}

/// The events recorded during a wait, each with its offset in milliseconds.
type RecordedEvents = Vec<(u64, Event)>;

impl Situation {
    fn has_ended(&self) -> bool {
        self.scenario.events.iter().any(|(fact, _)| ["UpdateCompleted", "UpdateCancelled"].contains(fact))
    }

    /// The sequence of decisions as time passes. Delays and parks are recorded as soon as they are due.
    fn timeline(&self) -> String {
        let mut history = self.scenario.history();
        let observations = self.scenario.observations(None);
        let mut decide_at = |ms: u64, while_waiting: &RecordedEvents| {
            let since = Moment(NOW.0 - Duration::from_millis(ms));
            history.iter_mut().for_each(|recorded| recorded.seen = since);
            let mut state = fold(&history);
            assert_eq!(state.broken.is_some(), self.broken, "{:?}", state.broken);

            for (at, fact) in while_waiting {
                fold_on(&mut state, since.after(Duration::from_millis(*at)), fact);
            }
            self.next(&state, &observations, since)
        };

        let mut while_waiting = RecordedEvents::new();
        let (mut text, mut decision) = record_due_events(0, &mut while_waiting, &mut decide_at);

        // The decision changes about once between two of these times. Bisection finds each change.
        let seconds =
            [1, 3, 6, 9, 12, 16, 20, 25, 31, 40, 46, 61, 90, 121, 181, 301, 601, 901, 1_201, 1_801, 3_601, LONGEST];
        let mut at = 0;
        for ms in seconds.map(|s| s * 1_000) {
            while outline(&decide_at(ms, &while_waiting)) != outline(&decision) {
                at = first_change(at, ms, |middle| outline(&decide_at(middle, &while_waiting)) != outline(&decision));
                let (outlines, next) = record_due_events(at, &mut while_waiting, &mut decide_at);
                write!(text, "; {} s: {outlines}", at as f64 / 1e3).unwrap();
                decision = next;
            }
            at = ms;
        }
        text
    }

    /// The next step, if nothing has changed after `since`.
    fn next(&self, state: &State, observations: &ClusterWatch, since: Moment) -> Proposal {
        // A poll at `since` shows for how long the positions have been unchanged, if it precedes the regular polls.
        let needs_an_earlier_poll = self.unmoved && NOW.since(since).as_secs() > POLLS;
        let observations = if needs_an_earlier_poll { &self.scenario.observations(Some(since)) } else { observations };
        let watched = since.after(Duration::from_secs(self.unwatched)).min(NOW);
        // Copying the observations takes longer than the decision.
        let watch =
            if self.scenario.silent.is_empty() { observations } else { &self.scenario.watch(observations, watched) };

        let intent = self.intent(since);
        let trouble = FleetTrouble { why: "throttled".into(), since };
        let is_leaderless = self.store == Store::Leaderless;
        let store = StoreSeen {
            away_since: is_leaderless.then_some(since),
            leader_reported: Some(!is_leaderless),
            voters: 3,
            folded_from_majority: is_leaderless,
        };

        self.scenario.evaluate_with(state, watch, |state, observed| {
            let observed = Observed {
                instances: &self.instances(observed, since),
                store: &store,
                appends_fail_since: (self.store == Store::NotWritable).then_some(since),
                intent: intent.as_ref(),
                fleet_trouble: (self.reported == Ec2Report::Unavailable).then_some(&trouble),
                took_over_at: self.took_over.then_some(since),
                recovery_start_called: self.recovery_started.then_some(since),
                wall: jiff::Timestamp::UNIX_EPOCH + Duration::from_secs(100),
                ..observed.clone()
            };
            let next = next_step(state, &observed, NOW);

            if let Proposal::Record(facts) = &next {
                // Once the events are applied the decision must change, or they would be recorded forever.
                let mut written = state.clone();
                facts.iter().for_each(|fact| fold_on(&mut written, NOW, fact));
                assert_eq!(written.broken, state.broken, "{next:?}");
                assert_ne!(next_step(&written, &observed, NOW), next, "again");
            }
            next
        })
    }

    /// What this worker knows of the latest intent, which was sent at `since`.
    fn intent(&self, since: Moment) -> Option<CurrentIntent> {
        let revision = self.scenario.intent.as_ref().unwrap().revision;
        let sent = CurrentIntent { revision, first_sent: since, acknowledged: None, called: None };
        match &self.call_status {
            CallStatus::ReadBack => None,
            CallStatus::Unacknowledged => Some(sent),
            CallStatus::Announced => Some(CurrentIntent { acknowledged: Some(since), ..sent }),
            CallStatus::Made(outcome) => {
                Some(CurrentIntent { acknowledged: Some(since), called: Some((since, outcome.clone())), ..sent })
            }
        }
    }

    /// EC2's descriptions of all instances. `observed` has that of the current node's instance.
    fn instances(&self, observed: &Observed<'_>, since: Moment) -> BTreeMap<InstanceId, InstanceSeen> {
        let current = self.scenario.current_node();
        let mut instances = BTreeMap::new();
        for n in 0..4 {
            let mut seen = if n == current { observed.instances[&id(n)].clone() } else { self.other_instance(n) };
            seen.state_since = since;
            seen.fence_since = since;
            seen.times = 2;
            seen.fence_times = 2;

            match self.reported {
                Ec2Report::Omitted if n == current => continue,
                Ec2Report::Once if n == current => {
                    seen.state_since = NOW;
                    seen.fence_since = NOW;
                    seen.times = 1;
                    seen.fence_times = 1;
                }
                Ec2Report::NotPolled | Ec2Report::Unavailable => {
                    seen.at = since;
                    // Descriptions from before a call do not show its outcome.
                    if matches!(self.call_status, CallStatus::Made(_)) {
                        seen.times = 0;
                        seen.fence_times = 0;
                    }
                }
                Ec2Report::Stable | Ec2Report::Once | Ec2Report::Omitted => {}
            }
            instances.insert(id(n), seen);
        }
        instances
    }

    /// The first description of the instance of node `n`, which is not the current node.
    fn other_instance(&self, n: usize) -> InstanceSeen {
        let (state, tag) =
            if n == OTHER_VOTER { (self.other_state, self.other_tag.clone()) } else { (InstanceState::Running, None) };
        let mut instance = instance::instance(id(n), "a.old".into(), state);
        instance.details.tags.extend(tag.map(|tag| (FENCE_TAG.to_owned(), tag)));
        InstanceSeen::first(instance, NOW)
    }
}

/// Applies one more event to `state`.
fn fold_on(state: &mut State, seen: Moment, fact: &Event) {
    let revision = state.last_revision().unwrap().next();
    state.evolve(&recorded(revision.0, seen, fact.clone()));
}

/// Bisects for the first millisecond after `low` at which `has_changed` is true. It must be true at `high`.
fn first_change(mut low: u64, mut high: u64, mut has_changed: impl FnMut(u64) -> bool) -> u64 {
    while high - low > 1 {
        let middle = low.midpoint(high);
        if has_changed(middle) { high = middle } else { low = middle }
    }
    high
}

/// Records every delay and park that is due at `ms`. Returns their outline, and the decision that follows them.
fn record_due_events(
    ms: u64,
    while_waiting: &mut RecordedEvents,
    decide_at: &mut impl FnMut(u64, &RecordedEvents) -> Proposal,
) -> (String, Proposal) {
    let mut text = String::new();
    loop {
        let next = decide_at(ms, while_waiting);
        let is_new = |fact: &Event| !while_waiting.iter().any(|(_, known)| known == fact);

        let Some(fact) = delay_or_park(&next).filter(is_new) else {
            text += &outline(&next);
            if let Proposal::Wait(waiting) = &next
                && let Some(left) = waiting.numbers.iter().find(|number| number.name == "seconds left")
            {
                write!(text, " {} s", left.value).unwrap();
            }
            return (text, next);
        };

        // Only a park is listed. A delay shows in the outline of its wait.
        if matches!(next, Proposal::Record(_)) {
            write!(text, "{}, ", outline(&next)).unwrap();
        }
        while_waiting.push((ms, fact));
    }
}

/// The delay or the park that a decision records, without the texts that change as time passes.
fn delay_or_park(next: &Proposal) -> Option<Event> {
    match next {
        Proposal::Wait(waiting)
        | Proposal::TaskRuns(waiting)
        | Proposal::Halted(_, waiting)
        | Proposal::CanaryDue(waiting)
            if waiting.delay =>
        {
            let delayed = StepDelayed {
                node: waiting.node.clone(),
                step: waiting.step.clone(),
                reason: waiting.code.to_owned(),
                detail: String::new(),
                numbers: vec![],
                freeze_revision: None,
                unresponsive: Vec::new(),
                workloads: None,
            };
            Some(delayed.into())
        }
        Proposal::Record(facts) => {
            let [Event::UpdateParked(parked)] = &facts[..] else { return None };
            // A start that fails for another cause parks again, with another remedy.
            let remedy = if parked.code == "instanceWillNotStart" { parked.remedy.clone() } else { String::new() };
            Some(
                UpdateParked {
                    code: parked.code.clone(),
                    found: String::new(),
                    remedy,
                    gate: None,
                    unresponsive: Vec::new(),
                }
                .into(),
            )
        }
        _ => None,
    }
}

/// A decision as the tables show it.
fn outline(next: &Proposal) -> String {
    match next {
        Proposal::Act(Action { call, warrant: Warrant::Intent(_), .. }) => call.to_string(),
        Proposal::Act(Action { call, warrant: Warrant::RecoveryStart(_), .. }) => format!("{call} as a recovery start"),
        Proposal::Record(facts) => facts.iter().map(event_outline).collect::<Vec<_>>().join(" + "),
        Proposal::Wait(w) | Proposal::TaskRuns(w) | Proposal::Halted(_, w) | Proposal::CanaryDue(w) => {
            // Omit durations, which change every second.
            let numbers = w.numbers.iter().filter(|number| !number.name.starts_with("seconds"));
            let numbers: String = numbers.map(|number| format!(", {} {}", number.name, number.value)).collect();
            let recorded = if w.delay { ", recorded" } else { "" };
            let offered = if w.for_another { ", offered to another worker" } else { "" };
            format!("wait {}{numbers}{recorded}{offered}", w.code)
        }
        Proposal::Done(verdict) => format!("{verdict:?}"),
    }
}

/// Formats an event with the fields that distinguish its variants.
fn event_outline(event: &Event) -> String {
    let data = outlined_data(event);

    // Only selections need the node's name. Other events are about the current node.
    let subject = if matches!(event, Event::NodeSelected(_) | Event::NodeSkipped(_)) { "node" } else { "attempt" };
    let keys = [
        subject,
        "type",
        "original",
        "priority",
        "what",
        "reason",
        "code",
        "again",
        "remove",
        "returnTicket",
        "gate",
        "because",
        "seconds",
    ];

    let mut details: Vec<String> = keys
        .iter()
        .filter_map(|key| match data.get(key)? {
            Value::Bool(false) | Value::Null | Value::Object(_) => None,
            Value::Bool(true) => Some((*key).to_owned()),
            // Omit digits, because durations change every second.
            Value::String(text) if *key == "because" => Some(text.replace(|c: char| c.is_ascii_digit(), "")),
            Value::String(text) => Some(text.clone()),
            value => Some(value.to_string()),
        })
        .collect();

    // The field `key` of each element of the event's array `list`.
    let texts = |list: &str, key: &str| -> Vec<String> {
        let elements = data[list].as_array().into_iter().flatten();
        elements.map(|element| element[key].as_str().unwrap_or_default().to_owned()).collect()
    };
    details.extend(texts("reasons", "code"));

    // Every instance event must keep EC2's description as evidence.
    let evidence = texts("observed", "what");
    if ["Instance", "Type", "Tag"].iter().any(|prefix| event.type_name().starts_with(prefix)) {
        assert!(!evidence.is_empty(), "{event:?}");
    }

    // EC2's descriptions do not show who made a change, so the evidence points to CloudTrail.
    if evidence.iter().any(|what| what.contains("CloudTrail")) {
        details.push("see CloudTrail".into());
    }
    if let Some(kept) = data["dataKept"]["kept"].as_str() {
        details.push(format!("data kept: {kept}"));
    }

    if event.ends_the_update() {
        for (node, result) in texts("nodes", "node").iter().zip(texts("nodes", "result")) {
            details.push(format!("{node} {result}"));
        }
        for node in data["notRunning"].as_array().unwrap() {
            details.push(format!("{} off", node.as_str().unwrap()));
        }
    }
    format!("{}({})", event.type_name(), details.join(", "))
}

/// An event's type and data.
pub(super) type Fact = (&'static str, Value);

/// The resize of the follower or the leader `n`: each step, with the type and data of the event that leads to it.
fn node_update(n: usize, [from, to]: [&str; 2]) -> Vec<(&'static str, &'static str, Value)> {
    let tag_written = || json!({ "value": tag(UPDATE, 5), "remove": false, "type": from });
    let tag_removed = || json!({ "value": tag(UPDATE, 5), "remove": true, "type": to });
    let process = Uuid::from_u128(n as u128 + 1);
    let lowered = || json!({ "original": 3, "priority": -1 });

    let mut facts = Vec::new();
    if n == LEADER {
        facts.extend([
            ("lowering priority", "PriorityLoweringRequested", lowered()),
            ("priority lowered", "PriorityLowered", lowered()),
            ("resigning", "ResignationRequested", json!({ "from": process })),
            ("follows", "LeadershipTransferred", json!({ "newLeader": name(2), "epoch": 2 })),
        ]);
    }

    let positions = json!({ "nodeWriter": 500, "nodeCommit": 500, "leaderWriter": 500, "leaderCommit": 500 });
    let stop = json!({ "returnTypes": [to, from], "baseline": positions, "process": STOPPED_PROCESS, "type": from });
    let rejoined =
        json!({ "instanceIdOfProcess": process, "state": "Follower", "epoch": 1, "writer": 500, "commit": 500 });
    let caught_up = json!({ "instanceIdOfProcess": process, "state": "Follower", "epoch": 1, "delaySeconds": 0.0,
                            "indexDelaySeconds": 0.0, "samples": [], "dataKept": { "kept": "yes", "how": "" } });
    facts.extend([
        ("tagging", "TagRequested", tag_written()),
        ("tagged", "Tagged", tag_written()),
        ("stopping", "InstanceStopRequested", stop),
        ("stopped", "InstanceStopped", json!({ "type": from })),
        ("changing type", "TypeModificationRequested", json!({ "type": to })),
        ("type changed", "TypeModified", json!({ "type": to })),
        ("starting", "InstanceStartRequested", json!({ "type": to })),
        ("booting", "InstanceStarted", json!({ "type": to, "ec2": { "state": "running" } })),
        ("catching up", "NodeRejoined", rejoined),
        ("caught up", "CaughtUp", caught_up),
    ]);

    if n == LEADER {
        facts.push(("its priority restored", "PriorityRestored", json!({ "priority": 3, "by": "restart" })));
    }

    facts.extend([("removing the tag", "TagRequested", tag_removed()), ("without its tag", "Untagged", tag_removed())]);
    facts
}

fn facts_of(node_update: Vec<(&'static str, &'static str, Value)>) -> Vec<Fact> {
    node_update.into_iter().map(|(_, fact, data)| (fact, data)).collect()
}

/// Changes one aspect of a situation.
type Change = Rc<dyn Fn(&mut Situation)>;

fn change(change: impl Fn(&mut Situation) + 'static) -> Change {
    Rc::new(change)
}

/// Changes, each with its name in the tables.
type Variations = Vec<(String, Change)>;

/// Repeats the last event, an intent, so that it is at attempt `attempts`.
fn repeat_the_intent(s: &mut Situation, attempts: u64) {
    let (fact, data) = s.scenario.events.pop().unwrap();
    for attempt in 1..=attempts {
        let mut data = data.clone();
        data["attempt"] = json!(attempt);
        s.scenario.events.push((fact, data));
    }
    s.scenario.intent.as_mut().unwrap().revision = Revision(s.scenario.events.len() as u64 - 1);
}

/// The variations of the latest call's status.
fn call_status_variations() -> Variations {
    let mut all = Vec::new();
    for (what, call_status) in call_statuses() {
        all.push((what.to_owned(), change(move |s| s.call_status = call_status.clone())));
    }

    for (what, call_status) in call_statuses() {
        let attempts: &[u64] = match what {
            "read back" | "called" | "accepted" => &[],
            "no response" => &[4, 5, 9, 10],
            _ => &[10],
        };
        for attempt in attempts.iter().copied() {
            let call_status = call_status.clone();
            let repeated = change(move |s| {
                repeat_the_intent(s, attempt);
                s.call_status = call_status.clone();
            });
            all.push((format!("{what} at attempt {attempt}"), repeated));
        }
    }
    all
}

/// The variations of the environment and of the stream.
fn environment_variations(healthy: &Situation) -> Variations {
    [
        instance_variations(),
        poll_variations(healthy),
        cluster_variations(),
        store_variations(healthy),
        stream_variations(healthy),
    ]
    .concat()
}

/// The variations of the state and the type of the current node's instance.
fn instance_variations() -> Variations {
    let mut all = Variations::new();
    let mut add = |what: &str, change: Change| all.push((what.to_owned(), change));

    for state in ["pending", "running", "stopping", "stopped", "shutting-down", "terminated", "some-day"] {
        let state: InstanceState = serde_json::from_value(json!(state)).unwrap();
        add(&format!("EC2 reports {state}"), change(move |s| s.scenario.instance_state = state));
        let once = change(move |s| {
            s.scenario.instance_state = state;
            s.reported = Ec2Report::Once;
        });
        add(&format!("EC2 reports {state} for the first time"), once);
    }

    add(
        "EC2 reports the other type",
        change(|s| s.scenario.instance_type = if s.scenario.instance_type == "a.old" { "a.new" } else { "a.old" }),
    );
    add("EC2 reports an unexpected type", change(|s| s.scenario.instance_type = "a.strange"));

    add(
        "EC2 reports a fallback type",
        change(|s| {
            s.scenario.request_mut()["fallbackTypes"] = json!(["a.spare"]);
            let stops = s.scenario.events.iter_mut().filter(|(fact, _)| *fact == "InstanceStopRequested");
            stops.for_each(|(_, data)| data["returnTypes"].as_array_mut().unwrap().insert(1, json!("a.spare")));
            s.scenario.instance_type = "a.spare";
        }),
    );
    all
}

/// The variations of what responds to the worker's polls.
fn poll_variations(healthy: &Situation) -> Variations {
    let mut all = Variations::new();
    let mut add = |what: &str, change: Change| all.push((what.to_owned(), change));

    // The node does the opposite of what it does in a healthy update at this step.
    let is_silent = !healthy.scenario.silent.is_empty();
    let opposite = if is_silent { "the node responds" } else { "the node is unresponsive" };
    let do_the_opposite =
        move |s: &mut Situation| s.scenario.silent = if is_silent { vec![] } else { vec![s.scenario.current_node()] };
    add(opposite, change(do_the_opposite));

    for (what, reported) in [
        ("EC2 was not polled since", Ec2Report::NotPolled),
        ("EC2 stops responding", Ec2Report::Unavailable),
        ("EC2 omits the instance", Ec2Report::Omitted),
    ] {
        add(what, change(move |s| s.reported = reported));
        let both = change(move |s| {
            s.reported = reported;
            do_the_opposite(s);
        });
        add(&format!("{what}, and {opposite}"), both);
    }

    add("EC2 reported pending in between", change(|s| s.scenario.pending_seen = true));
    add("polling of the nodes started late", change(|s| s.unwatched = 5));
    all
}

/// The variations of the nodes' gossip, of the fencing tags, and of the other voter.
fn cluster_variations() -> Variations {
    let mut all = Variations::new();
    let mut add = |what: &str, change: Change| all.push((what.to_owned(), change));

    let another_leads = |s: &mut Situation| {
        let nodes = &mut s.scenario.nodes;
        if s.scenario.action.node == name(LEADER) {
            nodes.swap(LEADER, OTHER_VOTER)
        } else {
            nodes.swap(FOLLOWER, LEADER)
        }
    };
    add("another node is the leader", change(another_leads));

    for (what, state, writer) in [
        ("it catches up", NodeState::CatchingUp, 500),
        ("it is far behind", NodeState::Follower, 100),
        ("it is a clone", NodeState::Clone, 500),
    ] {
        let behind = change(move |s| {
            let n = s.scenario.current_node();
            s.unmoved = true;
            s.scenario.silent.retain(|silent| *silent != n);
            s.scenario.nodes[n].state = state;
            s.scenario.nodes[n].writer = writer;
        });
        add(what, behind);
    }

    add("/health/live fails", change(|s| s.scenario.unhealthy = true));
    for priority in [-1, 0, 3] {
        add(&format!("the leader's priority is {priority}"), change(move |s| s.scenario.priority = priority));
    }

    for (what, tag) in [
        ("another update's tag", Some(tag(OTHER, 4))),
        ("another tag of this update", Some(tag(UPDATE, 7))),
        ("no tag", None),
    ] {
        add(what, change(move |s| s.scenario.tags[s.scenario.current_node()] = tag.clone()));
    }

    add("another update's tag on another instance", change(|s| s.other_tag = Some(tag(OTHER, 4))));
    add("another voter is unresponsive", change(|s| s.scenario.silent.push(OTHER_VOTER)));
    add("another voter catches up", change(|s| s.scenario.nodes[OTHER_VOTER].state = NodeState::CatchingUp));
    for state in [InstanceState::Stopped, InstanceState::Terminated] {
        let off = change(move |s| {
            s.scenario.silent.push(OTHER_VOTER);
            s.other_state = state;
        });
        add(&format!("another voter's instance is {state}"), off);
    }

    add("on this worker's machine", change(|s| s.scenario.own_instance = Some(id(s.scenario.current_node()))));
    all
}

/// The variations of the event store. For a node that is down, they include the conditions of a recovery start.
fn store_variations(healthy: &Situation) -> Variations {
    let mut all = Variations::new();
    let mut add = |what: &str, change: Change| all.push((what.to_owned(), change));

    add("the store accepts no writes", change(|s| s.store = Store::NotWritable));
    add("the store has no leader", change(|s| s.store = Store::Leaderless));

    if !healthy.scenario.silent.is_empty() {
        for (what, more) in [
            ("EC2 has reported the state only once", change(|s| s.reported = Ec2Report::Once)),
            ("EC2 was not polled since", change(|s| s.reported = Ec2Report::NotPolled)),
            ("it has another update's tag", change(|s| s.scenario.tags[0] = Some(tag(OTHER, 4)))),
            ("a recovery start was made", change(|s| s.recovery_started = true)),
        ] {
            let both = change(move |s| {
                s.store = Store::Leaderless;
                more(s);
            });
            add(&format!("the store has no leader, and {what}"), both);
        }
    }
    all
}

/// The variations of the request and of the latest events.
fn stream_variations(healthy: &Situation) -> Variations {
    let mut all = Variations::new();
    let mut add = |what: &str, change: Change| all.push((what.to_owned(), change));

    let closed = json!({ "cron": "0 0 1 7 *", "minutes": 60, "timeZone": "UTC" });
    add("the window is closed", change(move |s| s.scenario.request_mut()["window"] = closed.clone()));

    let last = healthy.scenario.events.len() - 1;
    let (_, request) = &healthy.scenario.events[0];
    let delayed = || ("StepDelayed", json!({ "step": "", "reason": "windowClosed", "detail": "", "numbers": [] }));
    let parked = || ("UpdateParked", json!({ "code": "longAgo", "found": "", "remedy": "" }));
    let retry = |answers: usize| ("RetryRequested", json!({ "answers": answers }));
    let paused = || vec![("PauseRequested", json!({})), ("UpdatePaused", json!({}))];
    let paused_and = |command: Fact| [paused(), vec![command]].concat();
    // A second acceptance makes the history invalid.
    let accepted = || ("UpdateAccepted", json!({ "request": request, "clusterId": "c" }));
    let invalid_and_cancelled = || vec![accepted(), ("CancelRequested", json!({}))];

    for (what, facts) in [
        ("paused", paused()),
        ("paused twice", paused_and(("PauseRequested", json!({})))),
        ("paused, and resume requested", paused_and(("ResumeRequested", json!({})))),
        ("resume requested", vec![("ResumeRequested", json!({}))]),
        ("cancelled", vec![("CancelRequested", json!({}))]),
        ("rollback requested", vec![("RollbackRequested", json!({}))]),
        (
            "rollback requested twice",
            vec![("RollbackRequested", json!({})), ("RollbackRequested", json!({ "why": "" }))],
        ),
        ("a check is waived", vec![("CheckWaived", json!({ "answers": 0, "check": "fence", "why": "it is" }))]),
        ("a retry refers to the last event", vec![retry(last)]),
        ("a retry refers to the event before the last", vec![retry(last - 1)]),
        ("parked, and retry requested", vec![parked(), retry(last + 1)]),
        ("parked for another reason", vec![parked()]),
        ("the window was closed", vec![delayed()]),
        ("100 commands are pending", vec![("PauseRequested", json!({})); 100]),
        ("101 commands are pending", vec![("PauseRequested", json!({})); 101]),
        ("the history is invalid", vec![accepted()]),
        ("the history is invalid, and it is cancelled", invalid_and_cancelled()),
    ] {
        // These events cannot follow the final event.
        let needs_an_open_update =
            facts.iter().any(|(fact, _)| ["UpdatePaused", "UpdateParked", "StepDelayed"].contains(fact));
        if needs_an_open_update && healthy.has_ended() {
            continue;
        }

        let broken = what.starts_with("the history is invalid");
        let append = change(move |s| {
            s.scenario.events.extend(facts.clone());
            s.broken = broken;
        });
        add(what, append);
    }

    let facts = invalid_and_cancelled();
    let omitted = change(move |s| {
        s.scenario.events.extend(facts.clone());
        s.broken = true;
        s.reported = Ec2Report::Omitted;
    });
    add("the history is invalid, it is cancelled, and EC2 omits the instance", omitted);

    let inserted = [parked(), delayed()];
    let parked_earlier = change(move |s| {
        let last = s.scenario.events.len() - 1;
        s.scenario.events.splice(last..last, inserted.clone());
        s.scenario.intent.as_mut().unwrap().revision = Revision(last as u64 + 2);
    });
    add("parked before the last event", parked_earlier);
    all
}

/// All variations of a situation. Each is one deviation from a healthy update, or a pair of them.
fn changes(healthy: &Situation) -> Variations {
    let mut all = vec![("healthy".to_owned(), change(|_| ()))];
    let (last_fact, _) = healthy.scenario.events.last().unwrap();
    let ends_with_an_intent = last_fact.ends_with("Requested");
    if ends_with_an_intent {
        all.extend(call_status_variations());
    }

    for (what, change_environment) in environment_variations(healthy) {
        all.push((what.clone(), change_environment.clone()));
        if ends_with_an_intent {
            for (status_name, call_status) in [
                ("not called yet", CallStatus::Announced),
                ("no credentials", refused("ExpiredToken", Again::AfterMending)),
            ] {
                let change_environment = change_environment.clone();
                let both = change(move |s| {
                    change_environment(s);
                    s.call_status = call_status.clone();
                });
                all.push((format!("{what}, and {status_name}"), both));
            }
        }
    }

    if healthy.has_ended() {
        return all;
    }

    for (what, store) in [
        ("taken over", Store::Available),
        ("taken over, and the store has no leader", Store::Leaderless),
        ("taken over, and the store accepts no writes", Store::NotWritable),
    ] {
        let assigned = json!({ "worker": "w", "incarnation": ME, "reason": "silent" });
        let taken_over = change(move |s| {
            s.took_over = true;
            s.store = store;
            s.call_status = CallStatus::ReadBack;
            s.scenario.events.push(("WorkerAssigned", assigned.clone()));
        });
        all.push((what.into(), taken_over));
    }
    all
}

/// The healthy situation after these events, which follow the selection of node `n`. `request` has additional fields.
fn after(n: usize, facts: &[Fact], request: &Value) -> Situation {
    let mut scenario = calling(stop(n), n, facts);
    for (key, value) in request.as_object().unwrap() {
        scenario.request_mut()[key] = value.clone();
    }

    // Only the events since the last selection are about the current node.
    let since_selection = facts.iter().rposition(|(fact, _)| *fact == "NodeSelected").map_or(0, |at| at + 1);
    let is_recorded = |event_type: &str| facts[since_selection..].iter().any(|(fact, _)| *fact == event_type);

    // What EC2 reports.
    let is_stopped = is_recorded("InstanceStopped") && !is_recorded("InstanceStarted");
    scenario.instance_state = if is_stopped { InstanceState::Stopped } else { InstanceState::Running };
    let last_change = facts.iter().rfind(|(fact, _)| *fact == "TypeModified");
    scenario.instance_type = match last_change.and_then(|(_, data)| data["type"].as_str()) {
        Some("a.new") => "a.new",
        Some("a.spare") => "a.spare",
        _ => "a.old",
    };
    let is_tagged = is_recorded("Tagged") && !is_recorded("Untagged");
    scenario.tags[n] = is_tagged.then(|| tag(UPDATE, 5));

    // What the nodes report.
    if is_recorded("InstanceStopped") && !is_recorded("NodeRejoined") {
        scenario.silent = vec![n];
    }
    if is_recorded("PriorityLowered") && !is_recorded("InstanceStopped") {
        scenario.priority = -1;
    }
    if is_recorded("LeadershipTransferred") {
        scenario.nodes.swap(LEADER, OTHER_VOTER);
    }

    scenario.polls = POLLS;
    Situation {
        scenario,
        call_status: CallStatus::Made(None),
        reported: Ec2Report::Stable,
        other_state: InstanceState::Running,
        other_tag: None,
        unmoved: false,
        unwatched: 0,
        took_over: false,
        store: Store::Available,
        recovery_started: false,
        broken: false,
    }
}

/// A situation for each step of a node update, including the leader's additional steps.
fn steps() -> Vec<(String, Situation)> {
    let plain = json!({});
    let gated = json!({ "gates": ["beforeLeader"] });
    let resumed =
        json!({ "resumes": [{ "node": name(LEADER), "done": false, "originalPriority": 3, "spentSeconds": 100.0 }] });
    let mut all = vec![
        ("selected".to_owned(), after(FOLLOWER, &[], &plain)),
        ("selected, with the beforeLeader gate".to_owned(), after(FOLLOWER, &[], &gated)),
        ("selected, as the leader, resumed from another update".to_owned(), after(LEADER, &[], &resumed)),
    ];

    for n in [FOLLOWER, LEADER] {
        let mut facts = Vec::new();
        for (step, fact, data) in node_update(n, ["a.old", "a.new"]) {
            facts.push((fact, data));
            let mut situations = vec![(step.to_owned(), after(n, &facts, &plain))];
            situations.extend(branches(n, step, &facts));

            // The steps that the leader shares with the follower are listed once.
            situations.retain(|(what, _)| !all.iter().any(|(known, _)| known == what));
            all.extend(situations);
        }
    }

    all.extend(with_other_observations(&all));
    all.extend(with_the_original_type());
    all
}

/// The situations that branch off a successful update of node `n` at `step`. `facts` are the events up to that step.
fn branches(n: usize, step: &str, facts: &[Fact]) -> Vec<(String, Situation)> {
    let plain = json!({});
    let and = |more: &[Fact]| [facts, more].concat();
    let restoration = ("PriorityRestorationRequested", json!({ "priority": 3 }));

    let mut all = Vec::new();
    let mut add = |what: &str, facts: &[Fact], request: &Value| all.push((what.to_owned(), after(n, facts, request)));
    match step {
        "lowering priority" => add("restoring a priority that was never lowered", &and(&[restoration]), &plain),
        "follows" => add("restoring priority", &and(&[restoration]), &plain),
        "starting" => {
            for (what, failures) in start_failures() {
                add(what, &and(&failures), &plain);
            }
        }
        "catching up" => {
            for (what, state) in [("", "CatchingUp"), (", while initializing", "Initializing")] {
                let mut facts = facts.to_vec();
                let (_, rejoined) = facts.last_mut().unwrap();
                rejoined["epoch"] = json!(-1);
                rejoined["state"] = json!(state);
                add(&format!("catching up, at first without an epoch{what}"), &facts, &plain);
            }
        }
        "booting" => {
            let reboots = json!({ "onSilentNode": "reboot" });
            add("booting, to be rebooted if it stays unresponsive", facts, &reboots);
            let reboot = ("InstanceRebootRequested", json!({ "type": "a.new" }));
            add("rebooting", &and(&[reboot]), &reboots);
        }
        _ => {}
    }
    all
}

/// Sequences of events that follow the first start intent, and end with a failed start.
fn start_failures() -> Vec<(&'static str, Vec<Fact>)> {
    let lacking = "InsufficientInstanceCapacity";
    let throttled = "RequestLimitExceeded";
    let start = |instance_type: &str| ("InstanceStartRequested", json!({ "type": instance_type }));
    let temporary = |instance_type: &str, code: &str| {
        ("InstanceStartFailed", json!({ "type": instance_type, "code": code, "again": true }))
    };
    let permanent = || ("InstanceStartFailed", json!({ "type": "a.new", "code": "Unsupported", "again": false }));

    let mut all = vec![
        ("start failed, temporarily", vec![temporary("a.new", lacking)]),
        ("start failed, permanently", vec![permanent()]),
        (
            "start failed permanently, and twice with its original type",
            vec![permanent(), start("a.old"), temporary("a.old", lacking), start("a.old"), temporary("a.old", lacking)],
        ),
    ];

    for (what, instance_type, code, times) in [
        ("start failed twice, temporarily", "a.new", lacking, 2),
        ("start failed nine times", "a.new", throttled, 9),
        ("start failed ten times", "a.new", throttled, 10),
        ("start failed with its original type", "a.old", lacking, 1),
    ] {
        // Each failure except the last is followed by another start.
        let mut attempts = vec![[temporary(instance_type, code), start(instance_type)]; times].concat();
        attempts.pop();
        all.push((what, attempts));
    }
    all
}

/// Copies of some of these `steps`, in which the worker observes something unusual.
fn with_other_observations(steps: &[(String, Situation)]) -> Vec<(String, Situation)> {
    let mut all = Vec::new();
    let mut as_in = |step: &str, but: &str, change: &dyn Fn(&mut Situation)| {
        let (_, mut situation) = steps.iter().find(|(known, _)| known == step).unwrap().clone();
        change(&mut situation);
        all.push((format!("{step}, {but}"), situation));
    };

    as_in("selected, as the leader, resumed from another update", "where others have lower priorities", &|s| {
        s.scenario.others_priority = -3;
    });

    as_in("resigning", "and another node is the leader", &|s| {
        s.scenario.nodes.swap(LEADER, OTHER_VOTER);
        s.scenario.nodes[LEADER].state = NodeState::PreReplica;
    });
    as_in("starting", "and EC2 reports the state from before the stop", &|s| {
        s.scenario.instance_state = InstanceState::Running;
        s.scenario.instance_type = "a.old";
    });
    as_in(
        "start failed with its original type",
        "and then the type was changed externally, and another voter is unresponsive",
        &|s| {
            s.scenario.instance_type = "a.strange";
            s.scenario.silent.push(OTHER_VOTER);
        },
    );
    as_in("booting, to be rebooted if it stays unresponsive", "and no node responds", &|s| {
        s.scenario.silent = vec![0, 1, 2, 3]
    });
    as_in("booting, to be rebooted if it stays unresponsive", "and others report it alive", &|s| {
        s.scenario.gossiping = true
    });

    as_in("without its tag", "and EC2 reports the previous type once", &|s| {
        s.scenario.instance_type = "a.old";
        s.reported = Ec2Report::Once;
    });
    all
}

/// The situations of a node that keeps its original type, or is rolled back to it.
fn with_the_original_type() -> Vec<(String, Situation)> {
    let plain = json!({});
    let mut all = Vec::new();

    // The node was started with its original type, because another voter failed or the change was no longer wanted.
    let mut kept = facts_of(node_update(FOLLOWER, ["a.old", "a.new"]));
    kept.retain(|(fact, _)| !fact.starts_with("TypeModif"));
    let starts = kept.iter_mut().filter(|(fact, _)| fact.starts_with("InstanceStart"));
    starts.for_each(|(_, data)| data["type"] = json!("a.old"));
    all.push(("without its tag, with its original type".to_owned(), after(FOLLOWER, &kept, &plain)));

    // Rollbacks: one requested by an operator, and one after a failure.
    let requested = [&done()[..], &[("RollbackRequested", json!({}))]].concat();
    for (why, before, request) in
        [("", requested, plain), (" after a failure", failed_later(), json!({ "onFailure": "rollBackAll" }))]
    {
        let mut facts = [&before[..], &[selected(0)]].concat();
        all.push((format!("selected for rollback{why}"), after(FOLLOWER, &facts, &request)));
        facts.extend(facts_of(node_update(FOLLOWER, ["a.new", "a.old"])));
        all.push((format!("rolled back{why}"), after(FOLLOWER, &facts, &request)));
    }
    all
}

pub(super) fn selected(n: usize) -> Fact {
    ("NodeSelected", json!({ "node": name(n), "role": "Follower", "because": "" }))
}

/// The events of a successful node update.
pub(super) fn done() -> Vec<Fact> {
    let seconds = json!({ "catchUp": 1, "modify": 1, "prepare": 1, "rejoin": 1, "start": 1, "stop": 1, "total": 6 });
    let updated = ("NodeUpdated", json!({ "type": "a.new", "seconds": seconds }));
    [&facts_of(node_update(FOLLOWER, ["a.old", "a.new"]))[..], &[updated]].concat()
}

/// The events of a successful update of node `n`, including its selection.
pub(super) fn done_of(n: usize) -> Vec<Fact> {
    let mut facts = [&[selected(n)], &done()[..]].concat();
    facts.iter_mut().for_each(|(_, data)| {
        data["node"] = json!(name(n));
        data["instance"] = json!(id(n));
    });
    facts
}

/// Changes a node update so that it is unknown whether the node kept its data.
pub(super) fn in_doubt(mut facts: Vec<Fact>) -> Vec<Fact> {
    let caught_up = facts.iter_mut().find(|(fact, _)| *fact == "CaughtUp").unwrap();
    caught_up.1["dataKept"] = json!({ "kept": "unknown", "how": "" });
    facts
}

pub(super) fn failed(n: usize, code: &str) -> Fact {
    ("NodeFailed", json!({ "node": name(n), "code": code, "remedy": "", "leftIn": "" }))
}

/// A successful node update followed by a failed one.
fn failed_later() -> Vec<Fact> {
    [&done()[..], &[selected(2), failed(2, "stopRefused")]].concat()
}

/// A successful node update in which the target type lacked capacity, so that the node got a fallback type.
fn done_with_a_fallback_type() -> Vec<Fact> {
    let mut facts = done();
    for (fact, data) in &mut facts {
        match *fact {
            "InstanceStopRequested" => data["returnTypes"] = json!(["a.new", "a.spare", "a.old"]),
            "TypeModificationRequested"
            | "TypeModified"
            | "InstanceStartRequested"
            | "InstanceStarted"
            | "NodeUpdated" => {
                data["type"] = json!("a.spare");
            }
            _ => {}
        }
    }

    let at = facts.iter().position(|(fact, _)| *fact == "InstanceStopped").unwrap() + 1;
    let lacking = json!({ "type": "a.new", "code": "InsufficientInstanceCapacity", "again": true });
    facts.splice(at..at, [("InstanceStartRequested", json!({ "type": "a.new" })), ("InstanceStartFailed", lacking)]);
    facts
}

/// Situations without a current node: before the first, after a success, after a failure, and after the end.
fn between() -> Vec<(String, Situation)> {
    let done = done();
    let and = |more: &[Fact]| [&done[..], more].concat();
    let spare = done_with_a_fallback_type();
    let end = || json!({ "seconds": 1.0, "nodes": [], "elections": 0, "notRunning": [] });

    let external_change = |n: usize, expected: &str| {
        let data = json!({ "node": name(n), "what": "instanceType", "found": "a.strange", "expected": expected });
        ("ForeignChangeSeen", data)
    };
    let changed = and(&[external_change(OTHER_VOTER, "a.old")]);
    let accepted = and(&[
        external_change(FOLLOWER, "a.new"),
        ("UpdatePaused", json!({})),
        ("ResumeRequested", json!({})),
        ("UpdateResumed", json!({})),
    ]);

    // The name of the situation, the events after the first selection, and the additional fields of the request.
    let plain = json!({});
    let rows = [
        ("before the first node", vec![], plain.clone()),
        ("before the first node, with gates", vec![], json!({ "gates": ["beforeLeader", "afterFirst", "eachNode"] })),
        ("after the first node", done.clone(), plain.clone()),
        ("after the first node, at a gate", done.clone(), json!({ "gates": ["afterFirst"] })),
        ("after the first node, with a gate before each node", done.clone(), json!({ "gates": ["eachNode"] })),
        ("after the first node, with a delay between nodes", done.clone(), json!({ "dwellSeconds": 100 })),
        ("after the first node, which may have lost its data", in_doubt(done.clone()), plain.clone()),
        ("after the first node, whose target type lacked capacity", spare, json!({ "fallbackTypes": ["a.spare"] })),
        ("after the first node, with another node changed externally", changed, plain.clone()),
        ("after the first node, changed externally and resumed", accepted, plain.clone()),
        ("after the first node, cancelled", and(&[("CancelRequested", plain.clone())]), plain.clone()),
        ("after the first node, which failed", vec![failed(0, "stopRefused")], plain.clone()),
        ("after the first node, which failed: hold", vec![failed(0, "stopRefused")], json!({ "onFailure": "hold" })),
        ("after the second node, which failed", failed_later(), plain.clone()),
        ("after the second node, which failed: roll back all", failed_later(), json!({ "onFailure": "rollBackAll" })),
        ("after the second node, which failed: hold", failed_later(), json!({ "onFailure": "hold" })),
        (
            "after the second node, which lost its data: roll back all",
            and(&[selected(2), failed(2, "dataLost")]),
            json!({ "onFailure": "rollBackAll" }),
        ),
        (
            "after two nodes, of which one cannot be rolled back",
            and(&[&done_of(2)[..], &[("RollbackRequested", json!({})), selected(2), failed(2, "stopRefused")]].concat()),
            plain.clone(),
        ),
        ("after the end", and(&[("UpdateCompleted", end())]), plain.clone()),
        (
            "after a cancellation has finished",
            and(&[("CancelRequested", plain.clone()), ("UpdateCancelled", end())]),
            plain.clone(),
        ),
    ];

    let mut all = Vec::new();
    for (what, facts, request) in rows {
        let mut situation = after(FOLLOWER, &facts, &request);
        situation.scenario.plan_mut()["order"] = json!([name(FOLLOWER), name(OTHER_VOTER), name(LEADER)]);
        if facts.is_empty() {
            // Remove the selection of the first node.
            situation.scenario.events.pop();
        }
        if what.ends_with("changed externally and resumed") {
            situation.scenario.instance_type = "a.strange";
        }
        all.push((what.to_owned(), situation));
    }

    // Three more situations differ from a row only in their observations or their plan.
    let copy_of = |what: &str| all.iter().find(|(known, _)| known == what).unwrap().1.clone();
    let mut already_resized = copy_of("before the first node");
    already_resized.scenario.instance_type = "a.new";
    let mut called_leader = already_resized.clone();
    called_leader.scenario.wrong_entries = vec![(OTHER_VOTER, FOLLOWER, NodeState::Leader)];
    let mut replica_next = copy_of("after the first node, which may have lost its data");
    replica_next.scenario.plan_mut()["order"] = json!([name(FOLLOWER), name(REPLICA), name(OTHER_VOTER), name(LEADER)]);

    all.push(("before the first node, which already has the target type".to_owned(), already_resized));
    all.push((
        "before the first node, which already has the target type, and is the leader in another node's view".to_owned(),
        called_leader,
    ));
    all.push(("after the first node, which may have lost its data, and before a replica".to_owned(), replica_next));
    all
}

/// The introduction of each table.
const HOW_TO_READ: &str = "\
The next step for each deviation from a healthy update. Look up a deviation under its step, then under the step that
\"otherwise as at the step\" names, then in the first list. A deviation that is not listed has the \"default\" outcome.

Each outcome gives the immediate decision, then the decisions after the given seconds without a change. If a step has a
\"node timeout\" entry, that ends each of its waits except those marked \"no limit\".
";

/// The outcome of one variation at one step.
struct Outcome {
    change: String,
    timeline: String,
    /// Whether this is a combined variation, and one of its parts alone has the same outcome.
    is_redundant: bool,
}

/// The outcomes at one step, with the healthy case first.
struct Row {
    step: String,
    /// The outcome of the node timeout, if it ends the healthy case.
    limit: Option<String>,
    outcomes: Vec<Outcome>,
}

/// Any decision later than this many seconds is due to the node timeout. No other wait is nearly as long.
const NODE_TIMEOUT_THRESHOLD: f64 = 10_000.0;

impl Row {
    fn new(step: String, healthy: &Situation) -> Row {
        let mut timelines = Vec::new();
        for (change, apply) in changes(healthy) {
            let mut changed = healthy.clone();
            apply(&mut changed);
            timelines.push((change, changed.timeline()));
        }

        let (_, healthy_timeline) = &timelines[0];
        let limit = node_timeout_of(healthy_timeline);

        let outcomes = timelines.iter().map(|(change, timeline)| Outcome {
            change: change.clone(),
            timeline: without_node_timeout(timeline, limit),
            is_redundant: is_redundant(change, timeline, &timelines),
        });
        Row { step, limit: limit.map(str::to_owned), outcomes: outcomes.collect() }
    }

    /// The timeline of the healthy case.
    fn default_timeline(&self) -> &str {
        &self.outcomes[0].timeline
    }

    /// Whether this row lists `outcome` if no other list has its variation.
    fn must_list(&self, outcome: &Outcome) -> bool {
        !outcome.is_redundant && outcome.timeline != self.default_timeline()
    }
}

/// The last entry of a timeline, if it is due to the node timeout.
fn node_timeout_of(timeline: &str) -> Option<&str> {
    let (_, last_entry) = timeline.rsplit_once("; ")?;
    let (seconds, _) = last_entry.split_once(" s: ")?;
    let seconds: f64 = seconds.parse().ok()?;
    (seconds > NODE_TIMEOUT_THRESHOLD).then_some(last_entry)
}

/// Removes the step's node timeout, `limit`, from the end of a timeline. Marks a final wait that it does not end.
fn without_node_timeout(timeline: &str, limit: Option<&str>) -> String {
    let Some(limit) = limit else { return timeline.to_owned() };
    if let Some(before_the_limit) = timeline.strip_suffix(&format!("; {limit}")) {
        return before_the_limit.to_owned();
    }

    let last_entry = timeline.rsplit("; ").next().unwrap_or_default();
    let last_decision = last_entry.split_once(" s: ").map_or(last_entry, |(_, decision)| decision);
    if last_decision.contains("wait ") { format!("{timeline}; no limit") } else { timeline.to_owned() }
}

/// Whether `change` combines two variations, of which one alone has the same `timeline` in `timelines`.
fn is_redundant(change: &str, timeline: &str, timelines: &[(String, String)]) -> bool {
    let Some((first, second)) = change.rsplit_once(", and ") else { return false };
    timelines.iter().any(|(part, part_timeline)| (part == first || part == second) && part_timeline == timeline)
}

/// The outcomes that a variation has at so many steps that listing the exceptions is shorter.
fn usual(rows: &[Row]) -> Vec<(&str, &str)> {
    // `changes` keeps the order in which the variations first occur.
    let mut changes: Vec<&str> = Vec::new();
    let mut by_change: BTreeMap<&str, Vec<(&Row, &Outcome)>> = BTreeMap::new();
    for row in rows {
        for outcome in &row.outcomes[1..] {
            let occurrences = by_change.entry(&outcome.change).or_default();
            if occurrences.is_empty() {
                changes.push(&outcome.change);
            }
            occurrences.push((row, outcome));
        }
    }

    changes.into_iter().filter_map(|change| Some((change, usual_timeline(&by_change[change])?))).collect()
}

/// The timeline to list once for all `occurrences` of a variation, if that saves more entries than it adds.
fn usual_timeline<'a>(occurrences: &[(&Row, &'a Outcome)]) -> Option<&'a str> {
    let entries_saved = |timeline: &str| {
        occurrences.iter().filter(|(row, outcome)| row.must_list(outcome) && outcome.timeline == timeline).count()
    };
    let timelines = occurrences.iter().map(|(_, outcome)| outcome.timeline.as_str());
    let best = timelines.max_by_key(|timeline| entries_saved(timeline))?;

    // The common list gains an entry, and so does each row that becomes an exception.
    let exceptions = occurrences.iter().filter(|(row, outcome)| !row.must_list(outcome) && outcome.timeline != best);
    let entries_added = exceptions.count() + 1;
    (entries_saved(best) > entries_added).then_some(best)
}

/// The variations, grouped by outcome.
type ByOutcome<'a> = Vec<(&'a str, Vec<&'a str>)>;

fn by_outcome<'a>(outcomes: impl Iterator<Item = (&'a str, &'a str)>) -> ByOutcome<'a> {
    let mut groups = ByOutcome::new();
    for (change, timeline) in outcomes {
        match groups.iter_mut().find(|(known, _)| *known == timeline) {
            Some((_, changes)) => changes.push(change),
            None => groups.push((timeline, vec![change])),
        }
    }
    groups
}

fn write_lines(text: &mut String, groups: &ByOutcome<'_>) {
    for (timeline, changes) in groups {
        writeln!(text, "    {}\n        {timeline}", changes.join("; ")).unwrap();
    }
}

/// The outcomes of `row` that differ from those of the `similar` step, if any, and from the common list.
fn differences<'a>(row: &'a Row, similar: Option<&Row>, usual: &BTreeMap<&str, &str>) -> ByOutcome<'a> {
    let at_similar_step: BTreeMap<&str, &str> =
        similar.iter().flat_map(|row| &row.outcomes).map(|outcome| (&*outcome.change, &*outcome.timeline)).collect();

    let mut listed = Vec::new();
    for outcome in &row.outcomes[1..] {
        let change = outcome.change.as_str();
        let is_listed = match at_similar_step.get(change).or(usual.get(change)) {
            Some(listed_elsewhere) => outcome.timeline != **listed_elsewhere,
            None => row.must_list(outcome),
        };
        if is_listed {
            let timeline = if outcome.timeline == row.default_timeline() { "default" } else { &*outcome.timeline };
            listed.push((change, timeline));
        }
    }
    by_outcome(listed.into_iter())
}

/// Computes the rows in parallel, because the tables take longer than all other tests of this binary.
fn rows(situations: Vec<(String, Situation)>) -> Vec<Row> {
    let spawn = |(step, healthy)| thread::spawn(move || Row::new(step, &healthy));
    let threads: Vec<_> = situations.into_iter().map(spawn).collect();
    threads.into_iter().map(|thread| thread.join().unwrap()).collect()
}

fn table(situations: Vec<(String, Situation)>) -> String {
    let rows = rows(situations);
    let usual = usual(&rows);
    let mut text = format!("{HOW_TO_READ}\nat every step, unless listed there\n");
    write_lines(&mut text, &by_outcome(usual.iter().copied()));

    let usual: BTreeMap<&str, &str> = usual.into_iter().collect();
    for (n, row) in rows.iter().enumerate() {
        writeln!(text, "\n{}\n    default\n        {}", row.step, row.default_timeline()).unwrap();
        if let Some(limit) = &row.limit {
            writeln!(text, "    node timeout\n        {limit}").unwrap();
        }

        // Refer to the earlier step that leaves the fewest groups to list. The reference itself counts as one.
        let mut most_similar = None;
        let mut shortest = differences(row, None, &usual);
        for earlier in &rows[..n] {
            let groups = differences(row, Some(earlier), &usual);
            if groups.len() + 1 < shortest.len() {
                most_similar = Some(earlier);
                shortest = groups;
            }
        }

        if let Some(similar) = most_similar {
            writeln!(text, "    otherwise as at the step\n        {}", similar.step).unwrap();
        }
        write_lines(&mut text, &shortest);
    }
    text
}

#[test]
fn decisions_during_a_node_update_match_the_table() {
    golden("what-comes-next.txt", &table(steps()));
}

#[test]
fn decisions_between_nodes_match_the_table() {
    golden("what-comes-next-between-nodes.txt", &table(between()));
}
