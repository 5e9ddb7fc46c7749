//! Generates the decision tables in `tests/fixtures/golden/`: the next step and its timing, for each lifecycle step,
//! EC2 state, call outcome and other fault.

use std::fmt::Write;
use std::rc::Rc;
use std::thread;

use esdb_rollout_core::update::action::{Again, CallOutcome};
use esdb_rollout_core::update::event::{StepDelayed, UpdateParked};
use esdb_rollout_core::update::observed::FleetTrouble;

use super::*;
use crate::golden::golden;

/// Slightly more than the longest wait, in seconds.
const LONGEST: u64 = 4 * 60 * 60 + 60;

/// The id of the process that was stopped.
const BEFORE: Uuid = Uuid::from_u128(100);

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

/// A situation that has not changed since the last event.
#[derive(Clone)]
struct Situation {
    scenario: Scenario,
    call_status: CallStatus,
    reported: Ec2Report,
    /// The state and the tag of another voter's instance.
    other: (InstanceState, Option<String>),
    /// Whether the nodes' positions have been unchanged since the last event.
    unmoved: bool,
    /// How long after the last event this worker started polling the nodes, in seconds.
    unwatched: u64,
    /// Whether this worker took over at the time of the last event.
    took_over: bool,
    /// Whether the event store has no leader, and whether it has one but accepts no writes.
    store: [bool; 2],
    /// Whether a recovery start was made at the time of the last event.
    ticket_called: bool,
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
        let mut next = |ms: u64, told: &RecordedEvents| {
            let since = Moment(NOW.0 - Duration::from_millis(ms));
            history.iter_mut().for_each(|recorded| recorded.seen = since);
            let mut state = fold(&history);
            assert_eq!(state.broken.is_some(), self.broken, "{:?}", state.broken);
            for (at, fact) in told {
                fold_on(&mut state, since.after(Duration::from_millis(*at)), fact);
            }
            self.next(&state, &observations, since)
        };

        // The decision changes about once between two of these times. Bisection finds each change.
        let seconds =
            [1, 3, 6, 9, 12, 16, 20, 25, 31, 40, 46, 61, 90, 121, 181, 301, 601, 901, 1_201, 1_801, 3_601, LONGEST];
        let mut told = RecordedEvents::new();
        let (mut text, mut outcomes) = record_due_events(0, &mut told, &mut next);
        let mut at = 0;
        for ms in seconds.map(|s| s * 1_000) {
            while outline(&next(ms, &told)) != outline(&outcomes) {
                // Find the first millisecond with a different decision.
                let mut low = at;
                let mut high = ms;
                while high - low > 1 {
                    let middle = low.midpoint(high);
                    if outline(&next(middle, &told)) == outline(&outcomes) { low = middle } else { high = middle }
                }
                at = high;
                let (then, next) = record_due_events(high, &mut told, &mut next);
                write!(text, "; {} s: {then}", high as f64 / 1e3).unwrap();
                outcomes = next;
            }
            at = ms;
        }
        text
    }

    /// The next step, if nothing has changed after `since`.
    fn next(&self, state: &State, observations: &ClusterWatch, since: Moment) -> Next {
        let revision = self.scenario.intent.as_ref().unwrap().revision;
        let unmoved =
            (self.unmoved && NOW.since(since).as_secs() > 16).then(|| self.scenario.observations(Some(since)));
        let watched = since.after(Duration::from_secs(self.unwatched)).min(NOW);
        let observations = unmoved.as_ref().unwrap_or(observations);
        // Copying the observations takes longer than the decision.
        let watch =
            if self.scenario.silent.is_empty() { observations } else { &self.scenario.watch(observations, watched) };

        let intent = |acknowledged, called| IntentInHand { revision, first_sent: since, acknowledged, called };
        let intent = match &self.call_status {
            CallStatus::ReadBack => None,
            CallStatus::Unacknowledged => Some(intent(None, None)),
            CallStatus::Announced => Some(intent(Some(since), None)),
            CallStatus::Made(outcome) => Some(intent(Some(since), Some((since, outcome.clone())))),
        };

        let trouble = FleetTrouble { why: "throttled".into(), since };
        self.scenario.evaluate_with(state, watch, |state, observed| {
            let current = self.scenario.current_node();
            let described = |n: usize| {
                let mut seen = if n == current {
                    observed.instances[&id(n)].clone()
                } else {
                    let (state, tag) = if n == 2 { self.other.clone() } else { (InstanceState::Running, None) };
                    let mut instance = instance::instance(id(n), "a.old".into(), state);
                    instance.details.tags.extend(tag.map(|tag| (FENCE_TAG.to_owned(), tag)));
                    InstanceSeen::first(instance, NOW)
                };
                seen.state_since = since;
                seen.fence_since = since;
                seen.times = 2;
                seen.fence_times = 2;
                match self.reported {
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
                (id(n), seen)
            };
            let [away, takes_nothing] = self.store;
            let store = StoreSeen {
                away_since: away.then_some(since),
                leader_reported: Some(!away),
                voters: 3,
                folded_from_majority: away,
            };
            let forgotten = |n: &usize| *n == current && self.reported == Ec2Report::Omitted;
            let observed = Observed {
                instances: &(0..4).filter(|n| !forgotten(n)).map(described).collect(),
                store: &store,
                appends_fail_since: takes_nothing.then_some(since),
                intent: intent.as_ref(),
                fleet_trouble: (self.reported == Ec2Report::Unavailable).then_some(&trouble),
                took_over_at: self.took_over.then_some(since),
                ticket_called: self.ticket_called.then_some(since),
                wall: jiff::Timestamp::UNIX_EPOCH + Duration::from_secs(100),
                ..observed.clone()
            };
            let next = react(state, &observed, NOW);
            if let Next::Record(facts) = &next {
                // Once the events are applied the decision must change, or they would be recorded forever.
                let mut written = state.clone();
                facts.iter().for_each(|fact| fold_on(&mut written, NOW, fact));
                assert_eq!(written.broken, state.broken, "{next:?}");
                assert_ne!(react(&written, &observed, NOW), next, "again");
            }
            next
        })
    }
}

fn fold_on(state: &mut State, seen: Moment, fact: &Event) {
    let revision = state.last_revision().unwrap().next();
    state.evolve(&recorded(revision.0, seen, fact.clone()));
}

/// Records every delay and park that is due at `ms`. Returns their outline, and the decision that follows them.
fn record_due_events(
    ms: u64,
    told: &mut RecordedEvents,
    next: &mut impl FnMut(u64, &RecordedEvents) -> Next,
) -> (String, Next) {
    let mut text = String::new();
    loop {
        let next = next(ms, told);
        let fact = match &next {
            Next::Wait(w) if w.delay => Some(
                StepDelayed {
                    node: w.node.clone(),
                    step: w.step.clone(),
                    reason: w.code.to_owned(),
                    detail: String::new(),
                    numbers: vec![],
                }
                .into(),
            ),
            Next::Record(facts) => match &facts[..] {
                [Event::UpdateParked(p)] => {
                    // A start that fails for another cause parks again, with another remedy.
                    let remedy = if p.code == "instanceWillNotStart" { p.remedy.clone() } else { String::new() };
                    Some(UpdateParked { code: p.code.clone(), found: String::new(), remedy }.into())
                }
                _ => None,
            },
            Next::Wait(_) | Next::Act(_) | Next::Done(_) => None,
        };

        let is_news = fact.filter(|fact| !told.iter().any(|(_, known)| known == fact));
        if is_news.is_none() || matches!(next, Next::Record(_)) {
            text += &outline(&next);
        }

        let Some(fact) = is_news else {
            if let Next::Wait(waiting) = &next {
                let left = waiting.numbers.iter().find(|number| number.name == "seconds left");
                left.iter().for_each(|left| write!(text, " {} s", left.value).unwrap());
            }
            return (text, next);
        };

        told.push((ms, fact));
        if matches!(next, Next::Record(_)) {
            text += ", ";
        }
    }
}

fn outline(next: &Next) -> String {
    match next {
        Next::Act(Action { call, warrant: Warrant::Intent(_), .. }) => call.to_string(),
        Next::Act(Action { call, warrant: Warrant::ReturnTicket(_), .. }) => format!("{call} as a recovery start"),
        Next::Record(facts) => facts.iter().map(fact).collect::<Vec<_>>().join(" + "),
        Next::Wait(w) => {
            // Omit durations, which change every second.
            let numbers = w.numbers.iter().filter(|number| !number.name.starts_with("seconds"));
            let numbers: String = numbers.map(|number| format!(", {} {}", number.name, number.value)).collect();
            let marks = [(w.delay, ", recorded"), (w.for_another, ", offered to another worker")];
            let marks: String = marks.iter().filter(|(is, _)| *is).map(|(_, mark)| *mark).collect();
            format!("wait {}{numbers}{marks}", w.code)
        }
        Next::Done(verdict) => format!("{verdict:?}"),
    }
}

/// Formats an event with the fields that distinguish its variants.
fn fact(event: &Event) -> String {
    let data = serde_json::to_value(event).unwrap()["data"].take();
    // Only selections need the node's name. Other events are about the current node.
    let whose = if matches!(event, Event::NodeSelected(_) | Event::NodeSkipped(_)) { "node" } else { "attempt" };
    let telling = [
        whose,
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

    let mut telling: Vec<String> = telling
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

    let texts = |of: &str, key: &str| -> Vec<String> {
        let all = data[of].as_array().into_iter().flatten();
        all.map(|value| value[key].as_str().unwrap_or_default().to_owned()).collect()
    };
    telling.extend(texts("reasons", "code"));

    // Every instance event must keep EC2's description as evidence.
    let evidence = texts("observed", "what");
    let of_an_instance = ["Instance", "Type", "Tag"].iter().any(|of| event.type_name().starts_with(of));
    assert!(!of_an_instance || !evidence.is_empty(), "{event:?}");

    // EC2's descriptions do not show who made a change, so the evidence points to CloudTrail.
    telling.extend(evidence.iter().any(|what| what.contains("CloudTrail")).then(|| "see CloudTrail".into()));
    telling.extend(data["dataKept"]["kept"].as_str().map(|kept| format!("data kept: {kept}")));
    if event.ends_the_update() {
        telling.extend(texts("nodes", "node").iter().zip(texts("nodes", "result")).map(|(n, r)| format!("{n} {r}")));
        telling.extend(data["notRunning"].as_array().unwrap().iter().map(|n| format!("{} off", n.as_str().unwrap())));
    }
    format!("{}({})", event.type_name(), telling.join(", "))
}

/// An event's type and data.
pub(super) type Fact = (&'static str, Value);

/// The events of one node's resize, each with the step that it leads to.
fn node_update(leads: bool, [from, to]: [&str; 2]) -> Vec<(&'static str, &'static str, Value)> {
    let tag =
        |remove: bool| json!({ "value": tag(UPDATE, 5), "remove": remove, "type": if remove { to } else { from } });
    let process = Uuid::from_u128(1 + u128::from(leads));
    let lowered = || json!({ "original": 3, "priority": -1 });
    let mut facts = Vec::new();
    if leads {
        facts.extend([
            ("lowering priority", "PriorityLoweringRequested", lowered()),
            ("priority lowered", "PriorityLowered", lowered()),
            ("resigning", "ResignationRequested", json!({ "from": process })),
            ("follows", "LeadershipTransferred", json!({ "newLeader": name(2), "epoch": 2 })),
        ]);
    }

    let positions = json!({ "nodeWriter": 500, "nodeCommit": 500, "leaderWriter": 500, "leaderCommit": 500 });
    let stop = json!({ "returnTypes": [to, from], "baseline": positions, "process": BEFORE, "type": from });
    let back = json!({ "instanceIdOfProcess": process, "state": "Follower", "epoch": 1, "writer": 500, "commit": 500 });
    let level = json!({ "instanceIdOfProcess": process, "state": "Follower", "epoch": 1, "delaySeconds": 0.0, "indexDelaySeconds": 0.0,
                        "samples": [], "dataKept": { "kept": "yes", "how": "" } });
    facts.extend([
        ("tagging", "TagRequested", tag(false)),
        ("tagged", "Tagged", tag(false)),
        ("stopping", "InstanceStopRequested", stop),
        ("stopped", "InstanceStopped", json!({ "type": from })),
        ("changing type", "TypeModificationRequested", json!({ "type": to })),
        ("type changed", "TypeModified", json!({ "type": to })),
        ("starting", "InstanceStartRequested", json!({ "type": to })),
        ("booting", "InstanceStarted", json!({ "type": to, "ec2": { "state": "running" } })),
        ("catching up", "NodeRejoined", back),
        ("caught up", "CaughtUp", level),
    ]);

    if leads {
        facts.push(("its priority restored", "PriorityRestored", json!({ "priority": 3, "by": "restart" })));
    }

    facts.extend([("removing the tag", "TagRequested", tag(true)), ("without its tag", "Untagged", tag(true))]);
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

/// Repeats the last event, an intent, so that it is at attempt `tries`.
fn at_try(s: &mut Situation, tries: u64) {
    let (fact, data) = s.scenario.events.pop().unwrap();
    for attempt in 1..=tries {
        let mut data = data.clone();
        data["attempt"] = json!(attempt);
        s.scenario.events.push((fact, data));
    }
    s.scenario.intent.as_mut().unwrap().revision = Revision(s.scenario.events.len() as u64 - 1);
}

/// The variations of the latest call's status.
fn call_status_variations() -> Vec<(String, Change)> {
    let mut all = Vec::new();
    for (what, call_status) in call_statuses() {
        all.push((what.to_owned(), change(move |s| s.call_status = call_status.clone())));
    }

    for (what, call_status) in call_statuses() {
        let tries: &[u64] = match what {
            "read back" | "called" | "accepted" => &[],
            "no response" => &[4, 5, 9, 10],
            _ => &[10],
        };
        for tries in tries.iter().copied() {
            let call_status = call_status.clone();
            let last = change(move |s| {
                at_try(s, tries);
                s.call_status = call_status.clone();
            });
            all.push((format!("{what} at attempt {tries}"), last));
        }
    }
    all
}

/// The variations of the environment and of the stream.
fn environment_variations(healthy: &Situation) -> Vec<(String, Change)> {
    let mut all: Vec<(String, Change)> = Vec::new();
    let mut add = |what: &str, change: Change| all.push((what.to_owned(), change));
    let silent = !healthy.scenario.silent.is_empty();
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
        change(|s| s.scenario.has = if s.scenario.has == "a.old" { "a.new" } else { "a.old" }),
    );
    add("EC2 reports an unexpected type", change(|s| s.scenario.has = "a.strange"));

    add(
        "EC2 reports a fallback type",
        change(|s| {
            s.scenario.events[0].1["fallbackTypes"] = json!(["a.spare"]);
            let stops = s.scenario.events.iter_mut().filter(|(fact, _)| *fact == "InstanceStopRequested");
            stops.for_each(|(_, data)| data["returnTypes"].as_array_mut().unwrap().insert(1, json!("a.spare")));
            s.scenario.has = "a.spare";
        }),
    );
    let silence = if silent { "the node responds" } else { "the node is unresponsive" };
    let other =
        move |s: &mut Situation| s.scenario.silent = if silent { vec![] } else { vec![s.scenario.current_node()] };
    add(silence, change(other));

    for (what, reported) in [
        ("EC2 was not polled since", Ec2Report::NotPolled),
        ("EC2 stops responding", Ec2Report::Unavailable),
        ("EC2 omits the instance", Ec2Report::Omitted),
    ] {
        add(what, change(move |s| s.reported = reported));
        let both = change(move |s| {
            s.reported = reported;
            other(s);
        });
        add(&format!("{what}, and {silence}"), both);
    }

    add("EC2 reported pending in between", change(|s| s.scenario.pending_seen = true));
    add("polling of the nodes started late", change(|s| s.unwatched = 5));
    let another_leads = |s: &mut Situation| {
        let nodes = &mut s.scenario.nodes;
        if s.scenario.action.node == name(1) { nodes.swap(1, 2) } else { nodes.swap(0, 1) }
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
            s.scenario.nodes[n].0 = state;
            s.scenario.nodes[n].2 = writer;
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

    add("another update's tag on another instance", change(|s| s.other.1 = Some(tag(OTHER, 4))));
    add("another voter is unresponsive", change(|s| s.scenario.silent.push(2)));
    add("another voter catches up", change(|s| s.scenario.nodes[2].0 = NodeState::CatchingUp));
    for state in [InstanceState::Stopped, InstanceState::Terminated] {
        let off = change(move |s| {
            s.scenario.silent.push(2);
            s.other.0 = state;
        });
        add(&format!("another voter's instance is {state}"), off);
    }

    add("on this worker's machine", change(|s| s.scenario.own_instance = Some(id(s.scenario.current_node()))));
    let away = |s: &mut Situation| s.store = [true, false];
    add("the store accepts no writes", change(|s| s.store = [false, true]));
    add("the store has no leader", change(away));

    if silent {
        for (what, more) in [
            ("EC2 has reported the state only once", change(|s| s.reported = Ec2Report::Once)),
            ("EC2 was not polled since", change(|s| s.reported = Ec2Report::NotPolled)),
            ("it has another update's tag", change(|s| s.scenario.tags[0] = Some(tag(OTHER, 4)))),
            ("a recovery start was made", change(|s| s.ticket_called = true)),
        ] {
            let both = change(move |s| {
                away(s);
                more(s);
            });
            add(&format!("the store has no leader, and {what}"), both);
        }
    }

    let shut = json!({ "cron": "0 0 1 7 *", "minutes": 60, "timeZone": "UTC" });
    add("the window is closed", change(move |s| s.scenario.events[0].1["window"] = shut.clone()));
    let last = healthy.scenario.events.len() - 1;
    let told = |reason: &str| json!({ "step": "", "reason": reason, "detail": "", "numbers": [] });
    let parked = || json!({ "code": "longAgo", "found": "", "remedy": "" });
    let request = healthy.scenario.events[0].1.clone();
    let accepted = || ("UpdateAccepted", json!({ "request": request, "clusterId": "c" }));
    let retried = |answers: usize| vec![("RetryRequested", json!({ "answers": answers }))];
    let paused = || vec![("PauseRequested", json!({})), ("UpdatePaused", json!({}))];

    let and = |mut facts: Vec<Fact>, more: Fact| {
        facts.push(more);
        facts
    };

    let invalid_and_cancelled = || vec![accepted(), ("CancelRequested", json!({}))];
    for (what, facts) in [
        ("paused", paused()),
        ("paused twice", and(paused(), ("PauseRequested", json!({})))),
        ("paused, and resume requested", and(paused(), ("ResumeRequested", json!({})))),
        ("resume requested", vec![("ResumeRequested", json!({}))]),
        ("cancelled", vec![("CancelRequested", json!({}))]),
        ("rollback requested", vec![("RollbackRequested", json!({}))]),
        (
            "rollback requested twice",
            vec![("RollbackRequested", json!({})), ("RollbackRequested", json!({ "why": "" }))],
        ),
        ("a check is waived", vec![("CheckWaived", json!({ "answers": 0, "check": "fence", "why": "it is" }))]),
        ("a retry refers to the last event", retried(last)),
        ("a retry refers to the event before the last", retried(last - 1)),
        ("parked, and retry requested", and(vec![("UpdateParked", parked())], retried(last + 1).remove(0))),
        ("parked for another reason", vec![("UpdateParked", parked())]),
        ("the window was closed", vec![("StepDelayed", told("windowClosed"))]),
        ("100 commands are pending", vec![("PauseRequested", json!({})); 100]),
        ("101 commands are pending", vec![("PauseRequested", json!({})); 101]),
        ("the history is invalid", vec![accepted()]),
        ("the history is invalid, and it is cancelled", invalid_and_cancelled()),
    ] {
        let broken = what.starts_with("the history is invalid");
        // These events cannot follow the final event.
        if healthy.has_ended()
            && facts.iter().any(|(fact, _)| ["UpdatePaused", "UpdateParked", "StepDelayed"].contains(fact))
        {
            continue;
        }

        let then = change(move |s| {
            s.scenario.events.extend(facts.clone());
            s.broken = broken;
        });
        add(what, then);
    }

    let forgotten = invalid_and_cancelled();
    let forgotten = change(move |s| {
        s.scenario.events.extend(forgotten.clone());
        s.broken = true;
        s.reported = Ec2Report::Omitted;
    });

    add("the history is invalid, it is cancelled, and EC2 omits the instance", forgotten);
    let before = [("UpdateParked", parked()), ("StepDelayed", told("windowClosed"))];
    let called_before = change(move |s| {
        let last = s.scenario.events.len() - 1;
        s.scenario.events.splice(last..last, before.clone());
        s.scenario.intent.as_mut().unwrap().revision = Revision(last as u64 + 2);
    });

    add("parked before the last event", called_before);
    all
}

/// All variations of a situation. Each is one deviation from a healthy update, or a pair of them.
fn changes(healthy: &Situation) -> Vec<(String, Change)> {
    let mut all = vec![("healthy".to_owned(), change(|_| ()))];
    let (fact, _) = healthy.scenario.events.last().unwrap();
    let intent = fact.ends_with("Requested");
    if intent {
        all.extend(call_status_variations());
    }

    for (what, of_the_world) in environment_variations(healthy) {
        all.push((what.clone(), of_the_world.clone()));
        if intent {
            for (fated, call_status) in [
                ("not called yet", CallStatus::Announced),
                ("no credentials", refused("ExpiredToken", Again::AfterMending)),
            ] {
                let of_the_world = of_the_world.clone();
                let both = change(move |s| {
                    of_the_world(s);
                    s.call_status = call_status.clone();
                });
                all.push((format!("{what}, and {fated}"), both));
            }
        }
    }

    if healthy.has_ended() {
        return all;
    }

    for (what, store) in [
        ("taken over", [false; 2]),
        ("taken over, and the store has no leader", [true, false]),
        ("taken over, and the store accepts no writes", [false, true]),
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

/// The healthy situation after these events.
fn after(leads: bool, facts: &[Fact], request: &Value) -> Situation {
    let of = usize::from(leads);
    let mut scenario = calling(stop(of), of, facts);
    for (key, value) in request.as_object().unwrap() {
        scenario.events[0].1[key] = value.clone();
    }

    let node_update = facts.iter().rposition(|(fact, _)| *fact == "NodeSelected").map_or(0, |at| at + 1);
    let told = |fact: &str| facts[node_update..].iter().any(|(told, _)| *told == fact);
    let is_stopped = told("InstanceStopped") && !told("InstanceStarted");
    scenario.instance_state = if is_stopped { InstanceState::Stopped } else { InstanceState::Running };
    let given = facts.iter().rfind(|(fact, _)| *fact == "TypeModified");
    let given = given.and_then(|(_, data)| ["a.new", "a.spare"].into_iter().find(|known| data["type"] == *known));
    scenario.has = given.unwrap_or("a.old");
    scenario.tags[of] = (told("Tagged") && !told("Untagged")).then(|| tag(UPDATE, 5));
    if told("InstanceStopped") && !told("NodeRejoined") {
        scenario.silent = vec![of];
    }

    if told("PriorityLowered") && !told("InstanceStopped") {
        scenario.priority = -1;
    }

    if told("LeadershipTransferred") {
        scenario.nodes.swap(1, 2);
    }

    scenario.polls = 16;
    Situation {
        scenario,
        call_status: CallStatus::Made(None),
        reported: Ec2Report::Stable,
        other: (InstanceState::Running, None),
        unmoved: false,
        unwatched: 0,
        took_over: false,
        store: [false; 2],
        ticket_called: false,
        broken: false,
    }
}

/// A situation for each step of a node update, including the leader's additional steps.
fn steps() -> Vec<(String, Situation)> {
    let plain = json!({});
    let gated = json!({ "gates": ["beforeLeader"] });
    let resumed =
        json!({ "resumes": [{ "node": name(1), "done": false, "originalPriority": 3, "spentSeconds": 100.0 }] });
    let mut all = vec![
        ("selected".to_owned(), after(false, &[], &plain)),
        ("selected, with the beforeLeader gate".to_owned(), after(false, &[], &gated)),
        ("selected, as the leader, resumed from another update".to_owned(), after(true, &[], &resumed)),
    ];

    for leads in [false, true] {
        let mut facts = Vec::new();
        for (step, fact, data) in node_update(leads, ["a.old", "a.new"]) {
            facts.push((fact, data));
            let and = |more: &[Fact]| [&facts[..], more].concat();
            let mut add = |step: &str, facts: &[Fact], request: &Value| {
                if !all.iter().any(|(known, _)| known == step) {
                    all.push((step.to_owned(), after(leads, facts, request)));
                }
            };

            add(step, &facts, &plain);
            match step {
                "lowering priority" => {
                    let given_back = ("PriorityRestorationRequested", json!({ "priority": 3 }));
                    add("restoring a priority that was never lowered", &and(&[given_back]), &plain);
                }
                "follows" => {
                    let given_back = ("PriorityRestorationRequested", json!({ "priority": 3 }));
                    add("restoring priority", &and(&[given_back]), &plain);
                }
                "starting" => {
                    let failed = |instance_type: &str, code: &str, again: bool| {
                        ("InstanceStartFailed", json!({ "type": instance_type, "code": code, "again": again }))
                    };
                    let lacking = "InsufficientInstanceCapacity";
                    let busy = "RequestLimitExceeded";
                    add("start failed, temporarily", &and(&[failed("a.new", lacking, true)]), &plain);
                    add("start failed, permanently", &and(&[failed("a.new", "Unsupported", false)]), &plain);
                    let start = |instance_type: &str| ("InstanceStartRequested", json!({ "type": instance_type }));
                    let spares = [
                        failed("a.new", "Unsupported", false),
                        start("a.old"),
                        failed("a.old", lacking, true),
                        start("a.old"),
                        failed("a.old", lacking, true),
                    ];
                    add("start failed permanently, and twice with its original type", &and(&spares), &plain);
                    for (what, instance_type, code, times) in [
                        ("start failed twice, temporarily", "a.new", lacking, 2),
                        ("start failed nine times", "a.new", busy, 9),
                        ("start failed ten times", "a.new", busy, 10),
                        ("start failed with its original type", "a.old", lacking, 1),
                    ] {
                        let tries = vec![[failed(instance_type, code, true), start(instance_type)]; times].concat();
                        add(what, &and(&tries[..tries.len() - 1]), &plain);
                    }
                }
                "catching up" => {
                    for (what, state) in [("", "CatchingUp"), (", while initializing", "Initializing")] {
                        let mut facts = facts.clone();
                        let (_, rejoined) = facts.last_mut().unwrap();
                        rejoined["epoch"] = json!(-1);
                        rejoined["state"] = json!(state);
                        add(&format!("catching up, at first without an epoch{what}"), &facts, &plain);
                    }
                }
                "booting" => {
                    let reboots = json!({ "onSilentNode": "reboot" });
                    add("booting, to be rebooted if it stays unresponsive", &facts, &reboots);
                    let reboot = ("InstanceRebootRequested", json!({ "type": "a.new" }));
                    add("rebooting", &and(&[reboot]), &reboots);
                }
                _ => {}
            }
        }
    }

    let mut more: Vec<(String, Situation)> = Vec::new();
    let mut as_in = |step: &str, but: &str, change: &dyn Fn(&mut Situation)| {
        let (_, mut situation) = all.iter().find(|(known, _)| known == step).unwrap().clone();
        change(&mut situation);
        more.push((format!("{step}, {but}"), situation));
    };

    as_in("selected, as the leader, resumed from another update", "where others have lower priorities", &|s| {
        s.scenario.others_priority = -3;
    });

    as_in("resigning", "and another node is the leader", &|s| {
        s.scenario.nodes.swap(1, 2);
        s.scenario.nodes[1].0 = NodeState::PreReplica;
    });
    as_in("starting", "and EC2 reports the state from before the stop", &|s| {
        s.scenario.instance_state = InstanceState::Running;
        s.scenario.has = "a.old";
    });
    as_in(
        "start failed with its original type",
        "and then the type was changed externally, and another voter is unresponsive",
        &|s| {
            s.scenario.has = "a.strange";
            s.scenario.silent.push(2);
        },
    );
    as_in("booting, to be rebooted if it stays unresponsive", "and no node responds", &|s| {
        s.scenario.silent = vec![0, 1, 2, 3]
    });
    as_in("booting, to be rebooted if it stays unresponsive", "and others report it alive", &|s| {
        s.scenario.gossiping = true
    });

    as_in("without its tag", "and EC2 reports the previous type once", &|s| {
        s.scenario.has = "a.old";
        s.reported = Ec2Report::Once;
    });
    all.extend(more);

    // The node was started with its original type, because another voter failed or the change was no longer wanted.
    let mut kept = facts_of(node_update(false, ["a.old", "a.new"]));
    kept.retain(|(fact, _)| !fact.starts_with("TypeModif"));
    let starts = kept.iter_mut().filter(|(fact, _)| fact.starts_with("InstanceStart"));
    starts.for_each(|(_, data)| data["type"] = json!("a.old"));
    all.push(("without its tag, with its original type".to_owned(), after(false, &kept, &plain)));

    // Rollbacks: one requested by an operator, and one after a failure.
    let done = done();
    let failed = failed_later();
    let wanted = [&done[..], &[("RollbackRequested", json!({}))]].concat();
    for (why, before, request) in
        [("", wanted, plain), (" after a failure", failed, json!({ "onFailure": "rollBackAll" }))]
    {
        let mut facts = [&before[..], &[selected(0)]].concat();
        all.push((format!("selected for rollback{why}"), after(false, &facts, &request)));
        facts.extend(facts_of(node_update(false, ["a.new", "a.old"])));
        all.push((format!("rolled back{why}"), after(false, &facts, &request)));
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
    [&facts_of(node_update(false, ["a.old", "a.new"]))[..], &[updated]].concat()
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

/// Situations without a current node: before the first, after a success, after a failure, and after the end.
fn between() -> Vec<(String, Situation)> {
    let done = done();
    let and = |more: &[Fact]| [&done[..], more].concat();

    // The target type lacked capacity, so the node got a fallback type.
    let mut spare = done.clone();
    for (fact, data) in &mut spare {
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

    let at = spare.iter().position(|(fact, _)| *fact == "InstanceStopped").unwrap() + 1;
    let lacking = json!({ "type": "a.new", "code": "InsufficientInstanceCapacity", "again": true });
    spare.splice(at..at, [("InstanceStartRequested", json!({ "type": "a.new" })), ("InstanceStartFailed", lacking)]);
    let changed = json!({ "node": name(2), "what": "instanceType", "found": "a.strange", "expected": "a.old" });
    let changed = and(&[("ForeignChangeSeen", changed)]);
    let accepted = json!({ "node": name(0), "what": "instanceType", "found": "a.strange", "expected": "a.new" });

    let accepted = and(&[
        ("ForeignChangeSeen", accepted),
        ("UpdatePaused", json!({})),
        ("ResumeRequested", json!({})),
        ("UpdateResumed", json!({})),
    ]);

    let end = |more: Value| {
        let mut end = json!({ "seconds": 1.0, "nodes": [], "elections": 0, "notRunning": [] });
        end.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        end
    };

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
        ("after the end", and(&[("UpdateCompleted", end(json!({})))]), plain.clone()),
        (
            "after a cancellation has finished",
            and(&[("CancelRequested", plain.clone()), ("UpdateCancelled", end(json!({})))]),
            plain.clone(),
        ),
    ];

    let mut all: Vec<(String, Situation)> = rows
        .into_iter()
        .map(|(what, facts, request)| {
            let mut situation = after(false, &facts, &request);
            let events = &mut situation.scenario.events;
            events[3].1["order"] = json!([name(0), name(2), name(1)]);
            if facts.is_empty() {
                events.pop();
            }
            if what.ends_with("changed externally and resumed") {
                situation.scenario.has = "a.strange";
            }
            (what.to_owned(), situation)
        })
        .collect();

    let find = |what: &str| all.iter().find(|(known, _)| known == what).unwrap().1.clone();
    let mut wanted = find("before the first node");
    wanted.scenario.has = "a.new";
    let mut replica = find("after the first node, which may have lost its data");
    replica.scenario.events[3].1["order"] = json!([name(0), name(3), name(2), name(1)]);
    let mut called = wanted.clone();
    called.scenario.wrong_entries = vec![(2, 0, NodeState::Leader)];
    all.push(("before the first node, which already has the target type".to_owned(), wanted));

    all.push((
        "before the first node, which already has the target type, and is the leader in another node's view".to_owned(),
        called,
    ));
    all.push(("after the first node, which may have lost its data, and before a replica".to_owned(), replica));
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
    then: String,
    /// Whether the outcome differs from that of each part of a combined variation.
    is_news: bool,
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
    fn of(step: String, healthy: &Situation) -> Row {
        let outcomes = changes(healthy).into_iter().map(|(change, apply)| {
            let mut changed = healthy.clone();
            apply(&mut changed);
            (change, changed.timeline())
        });
        let outcomes: Vec<(String, String)> = outcomes.collect();
        let is_late = |last: &str| {
            last.split_once(" s: ").is_some_and(|(s, _)| s.parse().is_ok_and(|s: f64| s > NODE_TIMEOUT_THRESHOLD))
        };
        let limit =
            outcomes[0].1.rsplit_once("; ").map(|(_, last)| last).filter(|last| is_late(last)).map(str::to_owned);

        let without_limit = |then: &str| {
            let Some(limit) = &limit else { return then.to_owned() };
            let ended = then.strip_suffix(limit.as_str()).and_then(|then| then.strip_suffix("; "));
            let last = then.rsplit("; ").next().unwrap_or_default();
            let waits = last.split_once(" s: ").map_or(last, |(_, last)| last).contains("wait ");
            ended.map_or_else(|| format!("{then}{}", if waits { "; no limit" } else { "" }), str::to_owned)
        };

        let alone = |part: &str, of_it: &str| outcomes.iter().any(|(change, then)| change == part && then == of_it);
        let is_news = |change: &str, then: &str| {
            !change.rsplit_once(", and ").is_some_and(|(one, other)| alone(one, then) || alone(other, then))
        };
        let outcomes = outcomes.iter().map(|(change, then)| Outcome {
            change: change.clone(),
            then: without_limit(then),
            is_news: is_news(change, then),
        });
        Row { outcomes: outcomes.collect(), step, limit }
    }

    fn rule(&self) -> &str {
        &self.outcomes[0].then
    }
}

/// The outcomes that a variation has at so many steps that listing the exceptions is shorter.
fn usual(rows: &[Row]) -> Vec<(&str, &str)> {
    let mut changes: Vec<&str> = Vec::new();
    let mut by_change: BTreeMap<&str, Vec<(&Row, &Outcome)>> = BTreeMap::new();
    for (row, c) in rows.iter().flat_map(|row| row.outcomes.iter().skip(1).map(move |c| (row, c))) {
        let of_it = by_change.entry(&c.change).or_default();
        if of_it.is_empty() {
            changes.push(&c.change);
        }
        of_it.push((row, c));
    }

    let of_most = |change: &'_ &str| {
        let of_it = &by_change[*change];
        let is_told = |(row, c): &(&Row, &Outcome)| c.is_news && c.then != row.rule();
        let spared = |then: &str| of_it.iter().filter(|at| is_told(at) && at.1.then == then).count();
        let then = of_it.iter().map(|(_, c)| c.then.as_str()).max_by_key(|then| spared(then))?;
        let added = of_it.iter().filter(|at| !is_told(at) && at.1.then != then).count();
        (spared(then) > added + 1).then_some(then)
    };
    changes.iter().filter_map(|change| Some((*change, of_most(change)?))).collect()
}

/// The variations, grouped by outcome.
type ByOutcome<'a> = Vec<(&'a str, Vec<&'a str>)>;

fn by_outcome<'a>(outcomes: impl Iterator<Item = (&'a str, &'a str)>) -> ByOutcome<'a> {
    let mut by = ByOutcome::new();
    for (change, then) in outcomes {
        match by.iter_mut().find(|(known, _)| *known == then) {
            Some((_, changes)) => changes.push(change),
            None => by.push((then, vec![change])),
        }
    }
    by
}

fn write_lines(text: &mut String, by: &ByOutcome<'_>) {
    for (then, changes) in by {
        writeln!(text, "    {}\n        {then}", changes.join("; ")).unwrap();
    }
}

/// The outcomes of `row` that differ from those of the similar step `like`, if any, and from the common list.
fn differs<'a>(row: &'a Row, like: Option<&Row>, usual: &BTreeMap<&str, &str>) -> ByOutcome<'a> {
    let there: BTreeMap<&str, &str> =
        like.iter().flat_map(|row| &row.outcomes).map(|c| (&*c.change, &*c.then)).collect();
    let is_told = |c: &&Outcome| match there.get(&*c.change).or(usual.get(&*c.change)) {
        Some(found) => c.then != **found,
        None => c.is_news && c.then != row.rule(),
    };
    let then = |c: &'a Outcome| if c.then == row.rule() { "default" } else { &*c.then };
    by_outcome(row.outcomes.iter().skip(1).filter(is_told).map(|c| (&*c.change, then(c))))
}

/// Computes the rows in parallel, because the tables take longer than all other tests of this binary.
fn rows(situations: Vec<(String, Situation)>) -> Vec<Row> {
    let spawn = |(step, healthy)| thread::spawn(move || Row::of(step, &healthy));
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
        writeln!(text, "\n{}\n    default\n        {}", row.step, row.rule()).unwrap();
        if let Some(limit) = &row.limit {
            writeln!(text, "    node timeout\n        {limit}").unwrap();
        }

        let mut shortest = (None, differs(row, None, &usual));
        for like in &rows[..n] {
            let by = differs(row, Some(like), &usual);
            if by.len() + 1 < shortest.1.len() {
                shortest = (Some(like), by);
            }
        }

        if let Some(like) = shortest.0 {
            writeln!(text, "    otherwise as at the step\n        {}", like.step).unwrap();
        }
        write_lines(&mut text, &shortest.1);
    }
    text
}

#[test]
fn decisions_during_a_node_update_match_the_table() {
    let found = table(steps());
    golden("what-comes-next.txt", &found);
}

#[test]
fn decisions_between_nodes_match_the_table() {
    let found = table(between());
    golden("what-comes-next-between-nodes.txt", &found);
}
