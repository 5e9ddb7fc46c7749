//! Whole screens at 80 columns, from recorded streams and a fixed clock. `INSTA_UPDATE=always` rewrites the snapshots.
//!
//! The manual takes its samples from them. In `tests/program/keyboard/`, `screens.rs` counts each screen's lines in a
//! terminal, and `healthy.rs` checks that a healthy run shows no code, lease or revision.

mod failures;
mod live;

use std::fs;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use uuid::Uuid;

use super::commands::list;
use super::output::terminal::Layout;
use crate::codec::decode;
use crate::domain::availability::{ClusterPoll, PolledNode};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::time::Moment;
use crate::event::{CanarySpec, Gate, Role, Spec, UpdatePlanned};
use crate::plan::{Assessment, ForetoldStep, ResolvedSpec};
use crate::ports::StoredEvent;
use crate::report::NodeStatus;
use crate::update::History;
use crate::views::frame::Steps;
use crate::views::live::LiveFacts;
use crate::views::plan::{Detail, PlanView};
use crate::views::screen::Screen;
use crate::views::trouble::{LiveObservations, Standing, UpdateStatus};
use crate::views::{Audience, Reader, Text, timeline};

/// A user at a keyboard, without a standing worker.
static KEYBOARD: LazyLock<Audience> =
    LazyLock::new(|| Audience { is_brief: true, has_short_ids: true, ..Audience::of(Reader::KeyboardWithOffers) });
static TERMINAL: LazyLock<Layout<'_>> = LazyLock::new(|| Layout { width: 80, has_colour: false, audience: &KEYBOARD });
const UPDATE: UpdateId = UpdateId(Uuid::from_u128(0xb957_8998_5b6c_4d7e_8f90_a1b2_c3d4_e5f6));
const START: Timestamp = Timestamp::constant(1_767_225_600, 0);

/// The recording of a completed resize.
const RESIZE: &str = "completed";

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn recorded(name: &str) -> Vec<Value> {
    events_in(&format!("tests/fixtures/projections/{name}.jsonl"))
}

fn events_in(path: &str) -> Vec<Value> {
    let lines = read(path);
    let mut events: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    events[0]["data"]["by"] = "ada".into();
    events[0]["metadata"]["origin"] = json!({ "user": "ada" });
    events
}

/// The resize up to its first event of this type.
fn resize_until(event_type: &str) -> Vec<Value> {
    until(recorded(RESIZE), event_type)
}

/// The events up to the first one of this type.
fn until(mut events: Vec<Value>, event_type: &str) -> Vec<Value> {
    events.truncate(events.iter().position(|event| event["type"] == event_type).unwrap() + 1);
    events
}

fn with_pause(mut events: Vec<Value>, by: &str, why: &str) -> Vec<Value> {
    let metadata = events.last().unwrap()["metadata"].clone();
    let data = json!({ "by": by, "why": why });
    let of_command = json!({ "at": metadata["at"], "origin": { "user": by } });
    events.push(json!({ "type": "PauseRequested", "data": data, "metadata": of_command }));
    events.push(json!({ "type": "UpdatePaused", "data": data, "metadata": metadata }));
    events
}

fn history(events: &[Value]) -> History {
    let stored = events.iter().zip(0..).map(|(event, revision)| StoredEvent {
        stream: UPDATE.stream(),
        revision: Revision(revision),
        position: None,
        id: Uuid::from_u128(revision.into()),
        event_type: event["type"].as_str().unwrap().into(),
        data: event["data"].clone(),
        metadata: event["metadata"].clone(),
        is_json: true,
        created: START,
    });
    stored.map(|event| decode(&event, Moment::default())).collect()
}

/// The status just after the last event. The nodes named `down` do not respond, and `leader` leads.
fn account(events: &[Value], heard: LiveObservations, leader: &str, down: &[&str]) -> UpdateStatus {
    account_at(&history(events), heard, leader, down, Duration::from_secs(2))
}

fn account_at(
    history: &History,
    mut heard: LiveObservations,
    leader: &str,
    down: &[&str],
    after_last_event: Duration,
) -> UpdateStatus {
    let mut poll = ClusterPoll::default();
    for member in &history.state().plan.as_ref().unwrap().members {
        let mut node = PolledNode::silent(member.address.clone());
        let is_up = !down.contains(&member.node.as_str());
        node.by_peers = Some(is_up);
        node.state = if !is_up {
            None
        } else if member.role == Role::ReadOnlyReplica {
            Some(NodeState::ReadOnlyReplica)
        } else if member.node.as_str() == leader {
            Some(NodeState::Leader)
        } else {
            Some(NodeState::Follower)
        };
        poll.nodes.push(node);
    }

    let now = history.state().last_at.unwrap() + after_last_event;
    heard.standing = Standing::Absent;
    heard.audience = KEYBOARD.clone();
    UpdateStatus::in_history(UPDATE, history, &heard.with_poll(history.state(), Some(&poll)), now)
}

fn completed() -> UpdateStatus {
    account(&recorded(RESIZE), LiveObservations::default(), "esdb-3", &[])
}

fn interrupted() -> UpdateStatus {
    let events = with_pause(resize_until("NodeUpdated"), "apply", "interrupted by Ctrl-C (operator ada)");
    account(&events, LiveObservations::default().after_exit(), "esdb-2", &[])
}

/// Its `apply` was killed 25 s ago, just after it had asked EC2 to stop esdb-4.
fn killed() -> UpdateStatus {
    let mut events = resize_until("InstanceStopRequested");
    events[1]["data"]["worker"] = "laptop-apply-8540059f".into();
    let history = history(&events);

    let silence = Duration::from_secs(25);
    let mut heard = LiveObservations::default();
    heard.is_foreground = true;
    heard.silent = Some(silence.as_secs_f64());
    account_at(&history, heard, "esdb-2", &["esdb-4"], silence)
}

fn sold_out() -> UpdateStatus {
    account(&recorded("rolled-back"), LiveObservations::default(), "esdb-2", &[])
}

fn status(account: &UpdateStatus) -> String {
    everyday(&status_screen(account))
}

/// The status for a user without a standing worker.
fn status_screen(account: &UpdateStatus) -> Screen {
    account.frame(Steps::Shown)
}

fn in_a_pipe(account: &UpdateStatus) -> String {
    let mut account = account.clone();
    account.audience = Audience::default();
    account.to_string()
}

/// A screen that must fit 15 lines.
fn everyday(screen: &Screen) -> String {
    let text = TERMINAL.screen(screen);
    assert!(text.lines().count() <= 15, "{text}");
    text
}

/// The plan of the resize with this spec, after a `change`.
fn plan(spec: Spec, change: impl FnOnce(&mut UpdatePlanned)) -> PlanView {
    let history = history(&resize_until("UpdatePlanned"));
    let mut request = history.state().request.clone().unwrap();
    request.gates = Some(vec![Gate::BeforeLeader]);
    let mut plan = history.state().plan.clone().unwrap();
    change(&mut plan);

    let step = |node| ForetoldStep {
        elections: u32::from(history.state().member(&node).unwrap().role == Role::Leader),
        node,
        out_of_service: None,
        already: None,
    };
    let assessment = Assessment {
        checks: plan.checks.clone(),
        reasons: Vec::new(),
        missing: Vec::new(),
        steps: plan.order.iter().cloned().map(step).collect(),
        plan: Some(plan),
        cluster_id: String::new(),
    };
    PlanView::new(&request, ResolvedSpec::from(spec), &assessment, Vec::new(), Default::default(), None, START)
}

#[test]
fn the_plan() {
    let plan = plan(Spec::default(), |_| ());
    insta::assert_snapshot!("plan", everyday(&plan.screen(&Detail { is_brief: true, ..Detail::default() })));
    insta::assert_snapshot!("plan_in_a_pipe", plan.text(false));
}

#[test]
fn the_plan_says_that_a_canary_of_low_priority_stays_the_leader() {
    let canary = || Spec::default().with_canary(Some(CanarySpec { seconds: 60.0 })).unwrap();

    // The order is esdb-4, esdb-1, esdb-3 and esdb-2. Each row has the node with a low priority, the node that has
    // the target type already, and whether the plan mentions the priority.
    for (spec, low, resized, is_noted) in [
        (canary(), "esdb-1", "", true),
        (canary(), "esdb-3", "", false),
        (canary(), "esdb-4", "", false),
        (canary(), "esdb-3", "esdb-3", true),
        (canary(), "esdb-1", "esdb-3", false),
        (Spec::default(), "esdb-1", "", false),
    ] {
        let plan = plan(spec, |plan| {
            for member in &mut plan.members {
                member.priority = if member.node.as_str() == low { -10 } else { 0 };
                if member.node.as_str() == resized {
                    member.old_type = member.new_type.clone();
                }
            }
        });

        let text = plan.text(false);
        assert_eq!(text.contains("priority (-10)"), is_noted, "{text}");
        assert_eq!(serde_json::json!(plan.verdict), "ready", "{text}");
        if is_noted && resized.is_empty() {
            insta::assert_snapshot!(
                "plan_of_a_canary",
                TERMINAL.screen(&plan.screen(&Detail { is_brief: true, ..Detail::default() }))
            );
        }
    }
}

#[test]
fn the_plan_shows_every_option() {
    let text = |spec: &Value| plan(serde_json::from_value(spec.clone()).unwrap(), |_| ()).text(false);
    let spec = json!(Spec::with_every_option());

    // The command `rollback` gives its plan a headline of its own.
    for name in spec.as_object().unwrap().keys().filter(|name| !["operation", "rollbackOf"].contains(&name.as_str())) {
        let mut without = spec.clone();
        without.as_object_mut().unwrap().remove(name);
        assert_ne!(text(&without), text(&spec), "`details` omits {name}");
    }
}

#[test]
fn the_status() {
    insta::assert_snapshot!("completed", status(&completed()));
    insta::assert_snapshot!("interrupted", status(&interrupted()));
    insta::assert_snapshot!("sold_out", status(&sold_out()));

    let pausing = with_pause(resize_until("InstanceStopRequested"), "ann", "lunch");
    let pausing = account(&pausing, LiveObservations::default(), "esdb-2", &["esdb-4"]);
    insta::assert_snapshot!("pausing", status(&pausing));

    insta::assert_snapshot!("killed", status(&killed()));
    insta::assert_snapshot!(
        "voter_down",
        status(&account(&recorded(RESIZE), LiveObservations::default(), "esdb-3", &["esdb-1"]))
    );
}

#[test]
fn a_pipe_gets_the_present_roles_after_the_end_too() {
    let account = account(&recorded(RESIZE), LiveObservations::default(), "esdb-3", &["esdb-1"]);
    insta::assert_snapshot!("present_roles_in_a_pipe", in_a_pipe(&account));
}

#[test]
fn a_takeover_is_mentioned_only_if_a_node_was_out_of_service() {
    for (killed_after, is_mentioned) in
        [("Tagged", false), ("InstanceStopped", true), ("InstanceStarted", true), ("NodeRejoined", false)]
    {
        let mut events = events_in("tests/fixtures/streams/041cec58/resize.jsonl");
        let next = events.iter().position(|event| event["type"] == killed_after).unwrap() + 1;
        let last_at: Timestamp = serde_json::from_value(events[next - 1]["metadata"]["at"].clone()).unwrap();

        // The second event is the worker's assignment. A copy of it, 40 s later, is the takeover.
        let mut takeover = events[1].clone();
        takeover["data"]["reason"] = "silent".into();
        takeover["metadata"]["at"] = json!(last_at + SignedDuration::from_secs(40));
        events.insert(next, takeover);

        let account = account(&events, LiveObservations::default(), "esdb-1", &[]);
        for text in [status(&account), account.to_string()] {
            let line = text.lines().find(|line| line.contains("without a worker"));
            let expected = is_mentioned.then_some("esdb-1 was out of service without a worker for up to 40s");
            assert_eq!(line, expected, "{killed_after}:\n{text}");
        }
    }
}

#[test]
fn a_node_that_awaits_its_rollback_is_not_shown_as_done() {
    let mut events = resize_until("NodeUpdated");
    let at = events.last().unwrap()["metadata"]["at"].clone();
    events.push(json!({ "type": "RollbackRequested", "data": {}, "metadata": { "at": at } }));

    let progress = account(&events, LiveObservations::default(), "esdb-2", &[]).progress;
    let card = NodeStatus::of(&progress.nodes[0], &progress, &history(&events));
    assert_eq!(card.label.as_str(), "to roll back");
    assert_eq!(card.state.word(), "queued");
}

#[test]
fn long_words_keep_the_history_a_table() {
    let mut events = recorded("rolled-back");
    let addresses = [1, 2, 3].map(|n| format!("esdb-{n}.prod.eu-west-1.example.internal:2113"));
    events[2]["data"]["clusterId"] = addresses.join(",").into();
    let command = "`aws ec2 start-instances --region eu-west-1 --instance-ids i-0000000000000000d`";
    events.last_mut().unwrap()["data"]["remedy"] = format!("start it: {command}").into();

    let zone = jiff::tz::TimeZone::posix("EST5").unwrap();
    let audience = &Audience { local_time: Some(START.to_zoned_datetime(zone)), ..KEYBOARD.clone() };
    let text = Layout { audience, ..*TERMINAL }.screen(&timeline::screen(&history(&events), audience));
    assert!(text.starts_with("2025-12-31 EST\n") && text.contains("\n19:00:00 "), "{text}");
    assert!(text.contains("\nTIME      NODE    EVENT\n"), "{text}");
    assert!(text.contains(command), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= TERMINAL.width), "{text}");
}

#[test]
fn the_live_display_has_no_estimate_while_it_is_out_of_date() {
    let running = account(&resize_until("NodeUpdated"), LiveObservations::default(), "esdb-2", &[]);
    for silence in [None, Some(Text::from("unreadable"))] {
        let shown =
            TERMINAL.screen(&running.live_screen(&LiveFacts { silence: silence.clone(), ..LiveFacts::default() }));
        assert_eq!(shown.contains(" left"), silence.is_none(), "{shown}");
    }
}

#[test]
fn the_pause_of_a_recovery_is_shown_as_recovering() {
    let events = with_pause(resize_until("InstanceStopped"), "apply", "recovery");
    let account = account(&events, LiveObservations::default(), "esdb-2", &["esdb-4"]);
    let shown = |is_recovering| account.live_screen(&LiveFacts { is_recovering, ..LiveFacts::default() }).to_string();
    assert!(shown(false).lines().next().unwrap().contains(": pausing"));
    assert_eq!(shown(true).lines().next(), Some("Resize of prod to m6i.xlarge: recovering"));
}

#[test]
fn the_list_and_the_history() {
    let now = START + SignedDuration::from_hours(3);
    let updates = list::screen(&[interrupted(), sold_out(), completed()], &[], true, now);
    insta::assert_snapshot!("list", TERMINAL.screen(&updates));

    let mut first_node = until(events_in("tests/fixtures/streams/ef7d87f9/resize.jsonl"), "NodeUpdated");
    first_node[1]["metadata"]["origin"] = json!({ "user": "ada" });
    insta::assert_snapshot!("history", TERMINAL.screen(&timeline::screen(&history(&first_node), &KEYBOARD)));
}

#[test]
fn the_manual_shows_these_snapshots() {
    for (name, page) in [
        ("interrupted", "docs/how-to/pause.md"),
        ("sold_out", "docs/how-to/sold-out-types.md"),
        ("voter_down", "docs/troubleshooting.md"),
        ("history", "docs/how-it-works.md"),
    ] {
        let snapshot = read(&format!("src/cli/snapshots/esdb_rollout__cli__screen_tests__{name}.snap"));
        let (_, screen) = snapshot.split_once("\n---\n").unwrap();
        assert!(read(page).contains(&format!("\n{screen}```")), "{page} lacks:\n{screen}");
    }
}
