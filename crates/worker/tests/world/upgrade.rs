//! Streams written by earlier releases (`tests/fixtures/streams/`) decode completely, and the current worker finishes
//! them.

#[path = "upgrade/pinned.rs"]
mod pinned;
#[path = "upgrade/replay.rs"]
pub mod replay;
#[path = "upgrade/stores.rs"]
mod stores;
#[path = "upgrade/wording.rs"]
mod wording;

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::path::Path;
use std::time::Duration;

use esdb_rollout_core::codec::{decode, written_at};
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::domain::instance::{FENCE_TAG, InstanceState};
use esdb_rollout_core::domain::scavenge::Scavenged;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{ResumeRequested, RetryRequested};
use esdb_rollout_core::lifecycle::state::{Body, End, Recorded, State, Step, fold};
use esdb_rollout_core::ports::StoredEvent;
use esdb_rollout_core::update::Update;
use esdb_rollout_rig::{Rig, lines, with_group_access};
use esdb_rollout_sim::world::World;
use esdb_rollout_store::reads::read_all;
use esdb_rollout_worker::{StartPoint, Stop};
use serde_json::{Value, json};
use tokio::sync::watch;

use replay::{Scripts, recorded_world, replay};

const LIMIT: Duration = Duration::from_secs(3600);

/// The commit of each release whose streams were recorded.
const RELEASES: [&str; 10] = [
    "725c8da", "bd844a1f", "87b04854", "e44472f4", "4c36f8f3", "f9683269", "4791637c", "041cec58", "ef7d87f9",
    "f4eb78fc",
];

/// The streams of the releases that support Auto Scaling groups.
const IN_GROUP: [&str; 9] = [
    "bd844a1f/resize-in-group",
    "87b04854/resize-in-group",
    "e44472f4/resize-in-group",
    "4c36f8f3/resize-in-group",
    "f9683269/resize-in-group",
    "4791637c/resize-in-group",
    "041cec58/resize-in-group",
    "ef7d87f9/resize-in-group",
    "f4eb78fc/resize-in-group",
];

const WITH_CANARY: [&str; 8] = [
    "87b04854/resize-with-canary",
    "e44472f4/resize-with-canary",
    "4c36f8f3/resize-with-canary",
    "f9683269/resize-with-canary",
    "4791637c/resize-with-canary",
    "041cec58/resize-with-canary",
    "ef7d87f9/resize-with-canary",
    "f4eb78fc/resize-with-canary",
];

const WITH_OUTAGE: [&str; 8] = [
    "87b04854/resize-with-outage",
    "e44472f4/resize-with-outage",
    "4c36f8f3/resize-with-outage",
    "f9683269/resize-with-outage",
    "4791637c/resize-with-outage",
    "041cec58/resize-with-outage",
    "ef7d87f9/resize-with-outage",
    "f4eb78fc/resize-with-outage",
];

/// Each stream that every release has, with its spec.
fn streams() -> [(&'static str, Value); 10] {
    let plain = |name: &str| json!({ "operation": { "name": name } });
    let command = |name: &str| json!({ "operation": { "name": "command", "command": name } });
    let upgrade = json!({ "name": "command", "command": "upgrade", "arguments": { "version": "24.10.14" } });
    let options =
        json!({ "operation": { "name": "resize" }, "holdCapacity": true, "probe": { "maxWriteGapSeconds": 30.0 } });
    [
        ("resize", plain("resize")),
        ("restart", plain("restart")),
        ("reboot", plain("reboot")),
        ("command", json!({ "operation": upgrade })),
        ("command-taken-over", command("rotate")),
        ("command-failed", command("fails")),
        ("scavenge-paused", json!({ "operation": { "name": "scavenge", "throttlePercent": 25 } })),
        ("resize-with-capacity-and-probe", options),
        ("reboot-with-probe", json!({ "operation": { "name": "reboot" }, "probe": {} })),
        ("restart-with-hooks", plain("restart")),
    ]
}

/// Returns the events of a recorded stream, and a summary of the state that its release folded after each event.
fn recorded(name: &str) -> (Vec<StoredEvent>, Vec<String>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/fixtures/streams/{name}.jsonl"));
    let text = |value: &Value| value.as_str().unwrap().to_owned();

    let mut events = Vec::new();
    let mut summaries = Vec::new();
    for (line, revision) in std::fs::read_to_string(path).unwrap().lines().zip(0..) {
        let line: Value = serde_json::from_str(line).unwrap();
        events.push(StoredEvent {
            stream: StreamName::from("clusterUpdate-00000000-0000-0000-0000-0000abc0002e"),
            revision: Revision(revision),
            position: None,
            id: text(&line["id"]).parse().unwrap(),
            event_type: text(&line["type"]),
            data: line["data"].clone(),
            metadata: line["metadata"].clone(),
            is_json: true,
            created: text(&line["metadata"]["at"]).parse().unwrap(),
        });
        summaries.extend(line.get("folded").map(text));
    }
    (events, summaries)
}

fn decoded(events: &[StoredEvent]) -> Vec<Recorded> {
    events.iter().map(|event| decode(event, Moment::default())).collect()
}

/// Formats a state as the fixtures' `folded` field does: the current node, the number of results, and the flags.
fn summary(state: &State) -> String {
    // The releases that wrote the fixtures had one step for a task and a reboot.
    let step = |step| if step == Step::Task { Step::Rebooting } else { step };
    let current = state.current.as_ref().map_or("-".into(), |node| format!("{}:{:?}", node.node, step(node.step)));
    let flags = [
        (" parked", state.parked.is_some()),
        (" paused", state.paused.is_some()),
        (" failed", state.failure.is_some()),
        (" ended", state.end.is_some()),
        (" broken", state.broken.is_some()),
    ];
    let flags: String = flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| *flag).collect();
    format!("{current} {}{flags}", state.results.len())
}

#[test]
fn every_prefix_folds_as_it_did_in_its_release() {
    let streams_of = |release| streams().map(|(name, spec)| (format!("{release}/{name}"), spec));
    let resizes = IN_GROUP.into_iter().chain(WITH_OUTAGE);
    let resizes = resizes.map(|name| (name.to_owned(), json!({ "operation": { "name": "resize" } })));

    for (name, spec) in RELEASES.into_iter().flat_map(streams_of).chain(resizes) {
        let (events, folded) = recorded(&name);
        let history = decoded(&events);
        let mut update = Update::default();
        for (at, expected_summary) in folded.iter().enumerate() {
            let entry = decode(&events[at], Moment::default());
            assert!(entry.event().is_some(), "{name} {at}: {:?}", history[at].body);

            let state = fold(&history[..=at]);
            assert_eq!(&summary(&state), expected_summary, "{name} {at}");

            update.evolve(&entry);
            assert_eq!(update.state(), &state, "{name} {at}");
            assert_eq!(json!(update.spec()), spec, "{name} {at}");
        }
        assert_eq!(update.warnings(), [], "{name}");
    }
}

#[test]
fn every_prefix_of_a_canary_folds_as_it_did_in_its_release() {
    for name in WITH_CANARY {
        let (events, folded) = recorded(name);
        let mut update = Update::default();
        for (event, expected_summary) in events.iter().zip(folded) {
            update.evolve(&decode(event, Moment::default()));
            assert_eq!(summary(update.state()), expected_summary, "{}", event.revision);
        }

        assert!(update.canary().is_some_and(|canary| canary.baseline.is_some()));
        assert!(update.due_canary().is_none());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_canary_is_finished_from_each_of_its_stages() {
    for name in WITH_CANARY {
        let (events, _) = recorded(name);
        let stages = ["UpdatePlanned", "CanarySelected", "LeaderMeasured", "CanaryStarted", "CanaryPassed"];
        for cut in (1..events.len()).filter(|cut| stages.contains(&events[cut - 1].event_type.as_str())) {
            assert_finished(name, &events, cut, RESIZE).await;
        }
    }
}

/// The expected effect of an operation on each node.
#[derive(Clone, Copy)]
struct Effect {
    instance_type: &'static str,
    stops: u32,
    restarts: bool,
    scavenges: bool,
    /// The number of nodes on which a command runs.
    commands: usize,
}

const NOTHING: Effect = Effect { instance_type: "m6i.large", stops: 0, restarts: false, scavenges: false, commands: 0 };
const REBOOT: Effect = Effect { restarts: true, ..NOTHING };
const RESTART: Effect = Effect { stops: 1, ..REBOOT };
const RESIZE: Effect = Effect { instance_type: "m6i.xlarge", ..RESTART };

async fn assert_finished_for_each_release(name: &str, effect: Effect) {
    for release in RELEASES {
        assert_finished_from_each_append(&format!("{release}/{name}"), effect).await;
    }
}

/// Kills the recorded worker after each of its appends, and has the current worker take over. The second follower is
/// skipped, because its events mirror the first one's.
async fn assert_finished_from_each_append(name: &str, effect: Effect) {
    let (events, _) = recorded(name);
    let is_last_of_append = |at: &usize| written_at(&events[at - 1]) != written_at(&events[*at]);
    let cuts = (1..events.len()).filter(is_last_of_append).filter(|at| events[at - 1].data["node"] != "esdb-2");
    let cuts: Vec<usize> = cuts.collect();
    assert!(cuts.len() > 5, "{name}: {cuts:?}");
    for cut in cuts {
        assert_finished(name, &events, cut, effect).await;
    }
}

/// Replays the first `cut` events of a recorded stream, and has the current worker finish the update.
async fn assert_finished(name: &str, events: &[StoredEvent], cut: usize, effect: Effect) {
    let rig = recorded_world();
    if IN_GROUP.contains(&name) {
        rig.world.with(|w| _ = w.add_to_group("esdb-prod", 0..3));
    }
    let truth = rig.watch_truth();
    // A request that has no plan yet gets today's checks. One that has a plan needs neither a backup nor its version.
    let is_unplanned = events[..cut].iter().all(|event| event.event_type != "UpdatePlanned");
    if is_unplanned {
        rig.world.with(|w| w.back_up(0, rig.clock.wall()));
    }
    let scripts = Scripts::new(&rig, name.ends_with("hooks"), is_unplanned);
    let processes = |w: &mut World| [0, 1, 2].map(|n| w.process_id(n));
    let processes_before = rig.world.with(processes);

    replay(&rig, &scripts, &events[..cut]).await;
    if needs_a_resume(&events[..cut]) {
        rig.append(ResumeRequested::default().into(), 9).await;
    }

    let (_stop, stopped) = watch::channel(Stop::No);
    let access = if rig.world.with(|w| w.groups().is_empty()) { GroupAccess::Refuse } else { GroupAccess::Suspend };
    let worker = tokio::spawn(with_group_access(rig.worker(9), access).run_with(
        scripts.clone(),
        StartPoint::CheckpointOrBeginning,
        stopped,
    ));
    let has_canary = WITH_CANARY.contains(&name);
    let operator = if has_canary { Some(tokio::spawn(retry_lost_elections(rig.share()))) } else { None };
    let ended = rig.until_end(LIMIT).await;
    let history = ended.recorded();
    let state = ended.state().clone();
    worker.abort();
    if let Some(operator) = operator {
        operator.abort();
    }

    // The update ends as it did in its release, unless a scavenge cannot be verified.
    let shown = format!("{name}, taken over after {cut} events\n{}", lines(history));
    assert_eq!(state.broken, None, "{shown}");
    let unverified = unverified_scavenges(name, &events[..cut], effect);
    if unverified.is_empty() {
        let kind = |end: Option<End>| end.as_ref().map(discriminant);
        assert_eq!(kind(state.end), kind(fold(&decoded(events)).end), "{shown}");
    } else {
        let Some(End::Failed(failed)) = &state.end else { panic!("{shown}") };
        assert_eq!(failed.code, "scavengeUnverified", "{shown}");
        assert!(failed.remedy.contains(&format!("scavenged {}, and", unverified.join(", "))), "{shown}");
    }

    // The operation has had its effect on each node.
    assert_eq!(truth.check(), [effect.stops; 3], "{shown}");
    let processes_after = rig.world.with(processes);
    rig.world.with(|w| {
        for n in 0..w.node_count() {
            assert_eq!(w.instance_state(n), InstanceState::Running, "node {n}: {shown}");
            assert_eq!(w.instance_type(n), effect.instance_type, "node {n}: {shown}");
            assert_eq!(processes_before[n] != processes_after[n], effect.restarts, "node {n}: {shown}");
            assert_eq!(scavenged(w, n), effect.scavenges, "node {n}: {shown}");
        }
    });

    rig.world.with(|w| assert_nothing_left_behind(w, &shown));
    assert_eq!(*scripts.drained.lock().unwrap(), BTreeSet::new(), "{shown}");

    // A command that runs again keeps its id.
    let runs = scripts.runs.lock().unwrap();
    let nodes: BTreeSet<_> = runs.iter().map(|(node, _)| node).collect();
    assert_eq!(nodes.len(), effect.commands, "{runs:?}\n{shown}");
    assert_eq!(runs.len(), effect.commands, "{runs:?}\n{shown}");
    rig.world.stop();
}

/// Whether the update is paused or about to be, and no resume has been requested yet.
fn needs_a_resume(replayed: &[StoredEvent]) -> bool {
    match replayed.last().unwrap().event_type.as_str() {
        "PauseRequested" => true,
        "ResumeRequested" => false,
        _ => fold(&decoded(replayed)).paused.is_some(),
    }
}

/// Returns the nodes that `725c8da` scavenged. It did not verify that a node had reached a new scavenge point.
fn unverified_scavenges<'a>(name: &str, replayed: &'a [StoredEvent], effect: Effect) -> Vec<&'a str> {
    if !effect.scavenges || !name.starts_with("725c8da") {
        return Vec::new();
    }

    let succeeded = replayed.iter().filter(|event| event.event_type == "TaskEnded" && event.data["code"].is_null());
    succeeded.map(|event| event.data["node"].as_str().unwrap()).collect()
}

/// Asserts that no fencing tag, lowered priority, reservation, running scavenge or suspension remains.
fn assert_nothing_left_behind(w: &mut World, shown: &str) {
    for (n, instance) in w.describe_instances(&[]).unwrap().iter().enumerate() {
        assert_eq!(instance.details.tags.get(FENCE_TAG), None, "node {n}: {shown}");
        assert_eq!(w.priority(n), 0, "node {n}: {shown}");
    }
    assert!(w.reservations().is_empty(), "{shown}");
    assert!(w.facts().scavenges.is_empty(), "{shown}");
    assert!(w.groups().values().all(|group| group.suspended.is_empty()), "{shown}");
}

/// A canary can lose all of its elections by chance, which parks the update.
async fn retry_lost_elections(rig: Rig) {
    tokio::time::sleep(Duration::from_secs(200)).await;
    let stream = rig.read().await;
    let state = stream.state();
    if state.parked.as_ref().is_some_and(|parked| parked.code == "canaryNotElected") {
        let retry: RetryRequested = serde_json::from_value(json!({ "answers": state.parked_at })).unwrap();
        rig.append(retry.into(), 9).await;
    }
}

fn scavenged(world: &World, n: usize) -> bool {
    let ends = world.committed_from(0).filter(|record| record.event_type == Scavenged::EVENT);
    let mut ends = ends.map(|record| serde_json::from_slice::<Value>(&record.data).unwrap());
    ends.any(|end| end["result"] == "Success" && end["nodeEndpoint"] == world.address(n).to_string())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_resize_and_a_restart_in_progress_are_finished() {
    assert_finished_for_each_release("resize", RESIZE).await;
    assert_finished_for_each_release("restart", RESTART).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_reboot_in_progress_is_finished() {
    assert_finished_for_each_release("reboot", REBOOT).await;
    assert_finished_for_each_release("reboot-with-probe", REBOOT).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_command_in_progress_is_finished() {
    assert_finished_for_each_release("command", Effect { commands: 3, ..REBOOT }).await;
    assert_finished_for_each_release("command-taken-over", Effect { commands: 3, ..NOTHING }).await;
    assert_finished_for_each_release("command-failed", Effect { commands: 1, ..NOTHING }).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_scavenge_in_progress_is_finished() {
    assert_finished_for_each_release("scavenge-paused", Effect { scavenges: true, ..NOTHING }).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_update_with_reserved_capacity_is_finished_and_leaves_no_reservation() {
    assert_finished_for_each_release("resize-with-capacity-and-probe", RESIZE).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_update_with_hooks_is_finished_and_leaves_no_node_drained() {
    assert_finished_for_each_release("restart-with-hooks", RESTART).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_update_in_an_auto_scaling_group_is_finished_and_resumes_the_group() {
    for name in IN_GROUP {
        assert_finished_from_each_append(name, RESIZE).await;
    }
}

/// Fields that the release reads as enumerations.
const ENUMERATIONS: [&str; 9] =
    ["strategy", "role", "reason", "state", "kept", "result", "outcome", "severity", "instanceState"];

/// Asserts that every field of `then` is in `now` with the same JSON type. The release ignores additional fields.
fn assert_readable(now: &Value, then: &Value, path: &str) {
    assert_eq!(discriminant(now), discriminant(then), "{path}: {now}, was {then}");
    match (now, then) {
        // This check has become a note. The releases write that severity for other checks.
        (Value::Object(_), Value::Object(_)) if then["code"] == "vcpuQuota" && then["severity"] == "warn" => {
            let mut as_note = then.clone();
            as_note["severity"] = "info".into();
            assert_readable(now, &as_note, path);
        }
        // These checks can now refuse. The releases write that severity for other checks.
        (Value::Object(_), Value::Object(_))
            if (then["code"] == "missingMember" || then["code"] == "infrastructureAsCode")
                && then["severity"] == "warn" =>
        {
            let mut as_refusal = then.clone();
            as_refusal["severity"] = "refuse".into();
            assert_readable(now, &as_refusal, path);
        }
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().for_each(|(name, then)| assert_readable(&now[name], then, &format!("{path}.{name}")));
        }
        // Checks have been added since, so pair them by code.
        (Value::Array(now), Value::Array(then)) if path.ends_with(".checks") => {
            for old_check in then {
                let Some(new_check) = now.iter().find(|check| check["code"] == old_check["code"]) else {
                    panic!("{path} has no {}", old_check["code"]);
                };
                assert_readable(new_check, old_check, path);
            }
        }
        (Value::Array(now), Value::Array(then)) => {
            // Evidence is only shown, so its amount may change.
            assert!(now.len() == then.len() || path.ends_with(".observed"), "{path}: {now:?}, was {then:?}");
            now.iter().zip(then).for_each(|(now, then)| assert_readable(now, then, path));
        }
        // A field that was an integer must not become a float.
        (Value::Number(now), Value::Number(then)) => {
            assert!(then.is_f64() || !now.is_f64(), "{path}: {now}, was {then}")
        }
        _ => {
            let field = path.rsplit('.').next().unwrap();
            if ENUMERATIONS.contains(&field) {
                assert_eq!(now, then, "{path}");
            }
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_plain_resize_writes_only_what_earlier_releases_read() {
    for release in RELEASES {
        assert_written_as(&recorded(&format!("{release}/resize")).0).await;
    }
}

/// Runs the request of a recorded stream, and asserts that its release could read the new stream.
async fn assert_written_as(then: &[StoredEvent]) {
    let rig = recorded_world();
    let ended = rig.run_to_end(serde_json::from_value(then[0].data.clone()).unwrap(), LIMIT).await;
    let history = ended.recorded();
    assert!(history.iter().all(|event| matches!(event.body, Body::Event(_))), "{}", lines(history));

    let mut now = read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap();
    // These depend on timing.
    now.retain(|event| event.event_type != "StepDelayed");

    let types = |events: &[StoredEvent]| json!(events.iter().map(|event| &event.event_type).collect::<Vec<_>>());
    assert_eq!(types(&now), types(then));
    for (now, then) in now.iter().zip(then) {
        assert_readable(&now.data, &then.data, &now.event_type);
    }
}
