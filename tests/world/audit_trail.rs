//! Origins in the outputs, and a cluster's audit trail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::list::{self, ListArgs, ListOutput};
use esdb_rollout::cli::{Client, capture_output, take_captured_stdout};
use esdb_rollout::codec::{decode, encode_command};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{ClusterName, Revision, UpdateId};
use esdb_rollout::event::{
    ApprovalGranted, CancelRequested, CheckWaived, Event, Gate, PauseRequested, ResumeRequested, UpdateRequested,
};
use esdb_rollout::exit::Exit;
use esdb_rollout::ports::{Expected, NewEvent, StoredEvent};
use esdb_rollout::sim::model::Write;
use esdb_rollout::store::reads::{UNTIMED, read_all};
use esdb_rollout::store::streams::freeze_stream;
use esdb_rollout::update::History;
use esdb_rollout::views::timeline;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout::{AuditTrail, report};
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world, request};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3600);

fn cto() -> Option<String> {
    Some("cto".to_owned())
}

fn ada() -> Value {
    json!({ "user": "ada", "login": "ops", "host": "laptop" })
}

fn another(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

fn resize(node: &str) -> UpdateRequested {
    UpdateRequested { nodes: Some(vec![node.into()]), by: cto(), why: None, ..request("m6i.xlarge") }
}

async fn stored(rig: &Rig) -> Vec<StoredEvent> {
    read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap()
}

fn fold(events: &[StoredEvent]) -> History {
    events.iter().map(|event| decode(event, UNTIMED)).collect()
}

async fn append(rig: &Rig, command: impl Into<Event>, origin: Value) {
    let command = command.into();
    loop {
        let last = stored(rig).await.last().map(|last| last.revision);
        let id = Uuid::new_v5(&rig.update.0, format!("{last:?}").as_bytes());
        let event = encode_command(&command, id, json!({ "origin": origin })).unwrap();
        if rig.log.append(&rig.update.stream(), Expected::after(last), vec![event]).await.is_ok() {
            return;
        }
    }
}

/// The status, the history and the report.
fn outputs(rig: &Rig, events: &[StoredEvent]) -> [String; 3] {
    let history = fold(events);
    let now = rig.clock.wall();
    let status = UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), now);
    [
        status.to_string(),
        timeline::screen(&history, &Default::default()).to_string(),
        report::render(&status, &history, now, None),
    ]
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stated_name_never_stands_alone_and_no_origin_changes_the_fold() {
    let rig = Rig::new(quick_world(3));
    append(&rig, UpdateRequested { by: cto(), ..request("m6i.xlarge") }, ada()).await;
    let check = Some("placementGroup".to_owned());
    append(
        &rig,
        CheckWaived { answers: Revision(0), check, node: None, until: None, by: cto(), why: Some("ok".into()) },
        ada(),
    )
    .await;
    let (_worker, _stop) = rig.spawn(0);
    rig.until("NodeSelected", 1).await;
    append(&rig, PauseRequested { by: cto(), why: None }, ada()).await;
    sleep(Duration::from_secs(600)).await;
    append(&rig, ResumeRequested { by: cto(), why: None }, ada()).await;
    append(&rig, CancelRequested { superseded_by: None, by: cto(), why: None }, ada()).await;
    rig.until_end(LIMIT).await;

    let mut events = stored(&rig).await;
    let planned = events.iter_mut().find(|event| event.event_type == "UpdatePlanned").unwrap();
    let waived = json!({ "code": "placementGroup", "found": "a group", "outcome": "failed", "waivedBy": "cto" });
    planned.data["checks"].as_array_mut().unwrap().push(waived);

    let with_origin = |origin: Value| {
        let mut events = events.clone();
        events.iter_mut().for_each(|event| event.metadata["origin"] = origin.clone());
        events
    };
    let old = with_origin(Value::Null);
    assert_eq!(format!("{:?}", fold(&old).update()), format!("{:?}", fold(&events).update()));

    for (events, qualifier) in [(&events, "cto, as stated by ada ("), (&old, "cto (no origin recorded)")] {
        for length in 1..=events.len() {
            for output in outputs(&rig, &events[..length]) {
                let names = output.split(|c: char| !c.is_alphanumeric()).filter(|word| *word == "cto").count();
                assert!(names > 0);
                assert_eq!(output.matches(qualifier).count(), names, "{output}");
            }
        }
    }

    let forged = with_origin(json!({ "user": "\u{1b}[2J<script>\nx", "host": "h".repeat(100_000) }));
    for output in outputs(&rig, &forged) {
        assert!(!output.contains('\u{1b}') && !output.contains(&"h".repeat(256)), "{output}");
        assert!(output.contains("<script>·x") != output.contains("<!DOCTYPE"), "{output}");
    }
}

struct Denied(String);

impl Tap for Denied {
    fn denies(&self, _: Kind, stream: &str) -> bool {
        stream == self.0
    }
}

/// The number of each row's update with its type and details, and the number of unreadable streams.
async fn trail(rig: &Rig, since: Timestamp) -> (Vec<String>, usize) {
    let trail = AuditTrail::read(&*rig.log, &*rig.clock, &"prod".into(), since, |_| {}).await.unwrap();
    let rows = trail.rows.iter().map(|row| {
        let number = row.update.map_or(0, |update| update.0.as_u128());
        format!("{number} {}: {}", row.stored.event_type, row.details)
    });
    (rows.collect(), trail.unreadable.len())
}

#[track_caller]
fn assert_rows(rows: &[String], starts: &[&str]) {
    let agrees = rows.len() == starts.len() && rows.iter().zip(starts).all(|(row, start)| row.starts_with(start));
    assert!(agrees, "{rows:#?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_trail_has_a_clusters_events_since_a_time_in_the_stores_order() {
    for deletion in [Write::Delete, Write::Tombstone] {
        let rig = Rig::new(quick_world(3));
        let [earlier, superseded, superseding, rejected, foreign] = [1, 2, 3, 4, 5].map(|n| another(&rig, n));
        let (_worker, _stop) = rig.spawn(0);

        append(&earlier, resize("esdb-4"), ada()).await;
        earlier.until_end(LIMIT).await;
        append(&superseded, resize("esdb-2"), Value::Null).await;
        superseded.until("InstanceStopRequested", 1).await;
        sleep(Duration::from_secs(2)).await;
        let since = rig.clock.wall();
        sleep(Duration::from_secs(2)).await;

        append(&rejected, resize("esdb-1"), ada()).await;
        rejected.until_end(LIMIT).await;
        append(&foreign, UpdateRequested { cluster: "other".into(), ..resize("esdb-1") }, ada()).await;
        // The writer's clock orders nothing.
        let metadata = json!({ "at": "2000-01-01T00:00:00Z", "origin": ada() });
        let thaw = NewEvent { id: Uuid::max(), event_type: "ClusterThawed".into(), data: json!({}), metadata };
        rig.log.append(&freeze_stream(&"prod".into()), Expected::NoStream, vec![thaw]).await.unwrap();
        append(&superseding, UpdateRequested { supersedes: Some(superseded.update), ..resize("esdb-1") }, ada()).await;
        superseding.until_end(LIMIT).await;

        let cancel = format!(
            "2 CancelRequested: superseded by {}, by cto, as stated by ada (login ops, on laptop)",
            superseding.update
        );
        let expected = [
            "2 UpdateRequested",
            "4 UpdateRequested",
            "4 UpdateRejected",
            "0 ClusterThawed: by ada (login ops, on laptop)",
            "3 UpdateRequested",
            &cancel,
            "2 UpdateSuperseded",
            "3 WorkerAssigned",
            "3 UpdateCompleted",
        ];
        let (rows, unreadable) = trail(&rig, since).await;
        assert_rows(&rows, &expected);
        assert_eq!(unreadable, 0);

        earlier.delete(earlier.update.stream().as_str(), deletion.clone()).await;
        superseding.delete(superseding.update.stream().as_str(), deletion).await;
        let denied = tapped(&rig, Arc::new(Denied(rejected.update.stream().0)));
        let (rows, unreadable) = trail(&denied, since).await;
        assert_rows(
            &rows,
            &[expected[0], expected[3], &cancel, expected[6], "3 UpdateAdmitted: its history has been deleted"],
        );
        assert_eq!(unreadable, 1);
        let (csv, result) = changes(&denied, since).await;
        let results = Vec::from_iter(csv.iter().map(|row| &row["result"]));
        assert_eq!(results, ["superseded", "its history has been deleted", "its history is unreadable"]);
        assert!(result.is_err());

        // An update that was released before the period is not read.
        let (_, unreadable) = trail(&tapped(&rig, Arc::new(Denied(earlier.update.stream().0))), since).await;
        assert_eq!(unreadable, 0);

        // Admissions that are lost within the period are reported, and earlier losses are not.
        let admissions = ClusterName::from("prod").admission_stream();
        sleep(Duration::from_secs(60)).await;
        rig.log.set_max_count(&admissions, 1).await.unwrap();
        for (since, expected) in [(since, vec![&admissions]), (rig.clock.wall(), Vec::new())] {
            let trail = AuditTrail::read(&*rig.log, &*rig.clock, &"prod".into(), since, |_| {}).await.unwrap();
            assert_eq!(Vec::from_iter(trail.truncated.iter().map(|(stream, _)| stream)), expected);
        }
    }
}

/// The rows of `list --since --output csv`.
async fn changes(rig: &Rig, since: Timestamp) -> (Vec<BTreeMap<String, String>>, Result<Exit, Failure>) {
    capture_output();
    let args = ListArgs { cluster: Some("prod".into()), limit: None, since: Some(since), output: ListOutput::Csv };
    let result = list::execute(args, Client::new(&Config::default(), &*rig.log, &*rig.clock)).await;
    let text = take_captured_stdout();
    (csv::Reader::from_reader(text.as_bytes()).deserialize().map(Result::unwrap).collect(), result)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_change_of_a_period_is_one_row_of_text() {
    let rig = Rig::new(quick_world(3));
    let [booked, forgotten, gated] = [1, 2, 3].map(|n| another(&rig, n));
    let (_worker, _stop) = rig.spawn(0);
    let sudo = json!({ "user": "root", "sudoUser": "ada", "host": "laptop" });
    let in_days = |days: u64| Some(rig.clock.wall() + Duration::from_hours(24 * days));

    append(&booked, UpdateRequested { not_before: in_days(8), ..resize("esdb-1") }, ada()).await;
    append(&forgotten, UpdateRequested { not_before: in_days(9), ..resize("esdb-3") }, ada()).await;
    let why = Some("=SUM(A1), \"more\"\nmemory\u{202e}".to_owned());
    let request = UpdateRequested {
        by: Some("ada".into()),
        why,
        gates: Some(vec![Gate::AfterFirst]),
        nodes: Some(vec!["esdb-2".into(), "esdb-4".into()]),
        ..resize("esdb-2")
    };
    append(&gated, request, sudo.clone()).await;
    gated.until("ApprovalAwaited", 1).await;
    let answers = stored(&gated).await.iter().find(|event| event.event_type == "ApprovalAwaited").unwrap().revision;
    sleep(Duration::from_secs(60)).await;
    let since = rig.clock.wall();

    // It is running, although it has no event in the period.
    let (rows, _) = changes(&rig, since).await;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row["id"])), [&gated.update.to_string()]);

    let granted =
        ApprovalGranted { answers, check: None, node: None, until: None, by: cto(), why: Some("fine".into()) };
    append(&gated, granted, ada()).await;
    gated.until_end(LIMIT).await;
    append(&booked, CancelRequested { by: Some("ada".into()), why: None, superseded_by: None }, sudo).await;
    sleep(Duration::from_secs(60)).await;

    let (rows, result) = changes(&rig, since).await;
    assert_eq!(result.unwrap(), Exit::Completed);
    let row = |rig: &Rig| rows.iter().find(|row| row["id"] == rig.update.to_string()).unwrap();
    let columns = ["operation", "nodes", "requester", "reason", "approvers", "result", "cancelled_by"];
    assert_eq!(
        columns.map(|column| row(&gated)[column].as_str()),
        [
            "resize to m6i.xlarge",
            "esdb-4: m6i.large to m6i.xlarge (updated); esdb-2: m6i.large to m6i.xlarge (updated)",
            "ada (sudo as root, on laptop)",
            "'=SUM(A1), \"more\"\nmemory·",
            "cto, as stated by ada (login ops, on laptop): fine",
            "completed",
            ""
        ]
    );
    let times = ["requested", "started", "ended"].map(|column| row(&gated)[column].parse::<Timestamp>().unwrap());
    assert!(times.is_sorted() && times[0] < since && since < times[2], "{times:?}");
    assert_eq!(["started", "cancelled_by"].map(|column| &row(&booked)[column]), ["", "ada (sudo as root, on laptop)"]);
    assert_eq!(rows.len(), 2);
}
