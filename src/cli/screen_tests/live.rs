//! The live display after each event of a simulated update.

use std::time::Duration;

use esdb_rollout_rig::{Rig, quick_world, request};

use super::{TERMINAL, status};
use crate::codec::decode;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::event::{OnFailure, UpdateRequested};
use crate::sim::model::Fault;
use crate::update::History;
use crate::views::live::LiveFacts;
use crate::views::trouble::{LiveObservations, UpdateStatus};

struct Frame {
    /// The type of the latest event.
    event: String,
    account: UpdateStatus,
    text: String,
}

/// Runs a request until it records `last`. The first `failed_starts` with the type m6i.2xlarge find no capacity.
async fn frames(request: UpdateRequested, failed_starts: u32, last: &str) -> Vec<Frame> {
    let mut world = quick_world(3);
    let code = "InsufficientInstanceCapacity".into();
    world.faults.push(Fault::StartFails { instance_type: "m6i.2xlarge".into(), code, times: failed_starts });
    let rig = Rig::new(world);
    rig.world.until(|world| world.leader()).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    rig.append(request.into(), 1).await;
    let (worker, _stop) = rig.spawn(0);
    rig.until(last, 1).await;
    worker.abort();

    let events = rig.log.read(&rig.update.stream(), Revision(0), 1000).await.unwrap();
    let frame = |length: usize| {
        let history: History = events[..length].iter().map(|event| decode(event, Moment::default())).collect();
        let now = history.state().last_at.unwrap();
        let account = UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), now);
        let text = TERMINAL.screen(&account.live_screen(&LiveFacts::default()));
        Frame { event: events[length - 1].event_type.clone(), account, text }
    };
    (1..=events.len()).map(frame).collect()
}

/// The frame in which a node has just rejoined. The first node has the number 0.
fn catching_up(frames: &[Frame], number: usize) -> &Frame {
    frames.iter().filter(|frame| frame.event == "NodeRejoined").nth(number).unwrap()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_table_of_a_healthy_resize_keeps_its_height_and_columns() {
    let frames = frames(request("m6i.2xlarge"), 0, "UpdateCompleted").await;
    let planned = frames.iter().position(|frame| frame.event == "UpdatePlanned").unwrap();
    let running = &frames[planned..frames.len() - 1];

    // A row's mark is followed by the node, its role and its types.
    let columns = |frame: &Frame| {
        let rows = frame.text.lines().skip(2).take(4).map(|row| row.replace("ex-leader", "leader   "));
        Vec::from_iter(rows.map(|row| String::from_iter(row.chars().skip(4).take(42))))
    };
    let mut phase_columns = Vec::new();
    let mut leaders = Vec::new();
    for frame in running {
        let lines = Vec::from_iter(frame.text.lines());
        assert_eq!((lines.len(), columns(frame)), (8, columns(&running[0])), "{}", frame.text);
        let current = lines.iter().find(|line| line.contains('▶'));
        phase_columns.extend(current.and_then(|line| line.rfind("  ")));
        leaders.push(lines[6]);
    }
    phase_columns.dedup();
    assert_eq!(phase_columns.len(), 1, "{phase_columns:?}");
    leaders.dedup();
    insta::assert_snapshot!("leaders", leaders.join("\n"));
    insta::assert_snapshot!("last_node", catching_up(&frames, 3).text);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_returns_with_its_previous_type_is_shown_with_what_follows() {
    for (name, on_failure, last, rolled_back) in [
        ("roll_back_node", OnFailure::RollBackNode, "UpdateFailed", 1),
        ("roll_back_all", OnFailure::RollBackAll, "UpdateFailed", 2),
        ("hold", OnFailure::Hold, "UpdateParked", 1),
    ] {
        let request = UpdateRequested { on_failure: Some(on_failure), ..request("m6i.2xlarge,esdb-4=m6i.xlarge") };
        let frames = frames(request, u32::MAX, last).await;
        insta::assert_snapshot!(name, catching_up(&frames, 1).text);
        assert_eq!(frames.iter().filter(|frame| frame.event == "NodeRolledBack").count(), rolled_back, "{name}");

        // It is known from the decision to change the type back.
        let given_up = frames.iter().rposition(|frame| frame.event == "InstanceStartFailed").unwrap();
        let returned = frames.iter().position(|frame| frame.event == "NodeRolledBack").unwrap();
        for (number, Frame { account, text, .. }) in frames.iter().enumerate() {
            assert_eq!(account.progress.is_failing(), given_up < number && number < returned, "{text}");
        }

        let account = &catching_up(&frames, 1).account;
        for text in [status(account), account.to_string()] {
            let text = Vec::from_iter(text.split_whitespace()).join(" ");
            assert!(text.contains("failing") && text.contains("returns as m6i.large; once"), "{text}");
            assert!(!text.contains(" left") && !text.contains("→ m6i.2xlarge"), "{text}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_start_that_succeeds_later_or_with_a_fallback_type_is_no_failure() {
    let with_fallback = UpdateRequested { fallback_types: Some(vec!["m6i.xlarge".into()]), ..request("m6i.2xlarge") };
    let fallback = frames(with_fallback, u32::MAX, "UpdateCompleted").await;
    insta::assert_snapshot!("fallback", catching_up(&fallback, 0).text);
    assert!(fallback.iter().all(|frame| !frame.account.progress.is_failing()));

    let retried = frames(request("m6i.2xlarge"), 2, "UpdateCompleted").await;
    assert!(retried.iter().any(|frame| frame.event == "InstanceStartFailed"));
    assert!(retried.iter().all(|frame| !frame.text.contains("sold out")));
}
