//! A worker that takes over gets its facts from an event's fields. It reads the text only if an older worker wrote no
//! fields.

use std::time::Duration;

use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::ids::Revision;
use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::ports::{Expected, NewEvent, StoredEvent};
use esdb_rollout_core::update::History;
use esdb_rollout_rig::{Rig, request};
use esdb_rollout_sim::world::World;
use esdb_rollout_store::reads::read_all;
use esdb_rollout_store::streams::freeze_stream;
use esdb_rollout_views::timeline::Line;
use esdb_rollout_worker::CLUSTER_FROZEN;
use serde_json::{Value, json};
use uuid::Uuid;

use super::LIMIT;
use super::replay::{Scripts, recorded_world, replay};

/// A change of the world that makes the update fail.
type Obstruction = fn(&mut World);

/// A change of an event's data.
type Edit = fn(&mut Value);

/// Waits for the update to fail, and returns its remedy.
async fn remedy(rig: &Rig) -> String {
    rig.until_end(LIMIT).await.expect_failed().remedy.clone()
}

/// Runs a resize in which `obstruct` happens after the event `after`, and returns its events up to the first of type
/// `until`, and its remedy.
async fn record(after: &str, obstruct: Obstruction, until: &str) -> (Vec<StoredEvent>, String) {
    let rig = recorded_world();
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn(0);

    rig.until(after, 1).await;
    rig.world.with(obstruct);
    let remedy = remedy(&rig).await;

    let mut events = read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap();
    events.truncate(events.iter().position(|event| event.event_type == until).expect(until) + 1);
    (events, remedy)
}

/// Returns a copy in which the last event is edited.
fn edited(events: &[StoredEvent], edit: Edit) -> Vec<StoredEvent> {
    let mut events = events.to_vec();
    edit(&mut events.last_mut().unwrap().data);
    events
}

fn history(events: &[StoredEvent]) -> History {
    events.iter().map(|event| decode(event, Moment::default())).collect()
}

fn without_text(data: &mut Value) {
    data["found"] = json!("reworded");
    data["observed"] = json!([]);
}

fn without_fields(data: &mut Value) {
    data.as_object_mut().unwrap().retain(|name, _| !["code", "message", "taggedInstance", "disk"].contains(&&**name));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_refusal_needs_either_its_fields_or_its_text() {
    fn tag_the_leader(w: &mut World) {
        let instance = w.instance_of(w.leader().unwrap()).clone();
        w.create_tags(&[instance], &[(FENCE_TAG.into(), "11111111-2222-4333-8444-555555555555@8".into())]).unwrap();
    }

    // The event after which the obstruction happens, the obstruction, and a part of the remedy.
    let rows: [(&str, Obstruction, &str); 2] = [
        ("NodeSelected", tag_the_leader, "`aws ec2 delete-tags --region eu-west-1 --resources i-0"),
        (
            "UpdatePlanned",
            |w| _ = w.facts_mut().denied.insert("CreateTags".into()),
            "grant the worker's role ec2:CreateTags",
        ),
    ];

    for (after, obstruct, advice) in rows {
        let (events, original) = record(after, obstruct, "ForeignChangeSeen").await;
        assert!(original.contains(advice), "{original}");

        let last_row = |history: History| Line::in_history(history.recorded().last().unwrap(), &history).essence;
        for edit in [without_text, without_fields] {
            let changed = edited(&events, edit);
            assert_eq!(last_row(history(&changed)), last_row(history(&events)));

            let rig = recorded_world();
            replay(&rig, &Scripts::new(&rig, false, false), &changed).await;
            let _worker = rig.spawn(1);
            assert_eq!(remedy(&rig).await, original);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_disk_before_a_stop_needs_either_its_field_or_its_text() {
    let (events, _) = record("InstanceStopped", |w| w.unmount(0), "InstanceStopRequested").await;
    let mount = |events: &[StoredEvent]| history(events).update().disk_before().map(|(_, disk)| disk.mount.clone());
    let with_old_text: Edit = |data| {
        let what = "its database lies on /mnt/a disk, of 3, 250 of 500 bytes free";
        data["observed"] = json!([{ "what": what, "by": data["node"], "ageSeconds": 0.0 }]);
    };

    let old = edited(&events, without_fields);
    assert_eq!(mount(&edited(&events, with_old_text)).as_deref(), Some("/var/lib/eventstore"));
    assert_eq!(mount(&edited(&old, with_old_text)).as_deref(), Some("/mnt/a disk, of 3"));
    assert_eq!(mount(&old), None);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_freeze_is_recognised_by_its_revision_and_not_by_its_text() {
    async fn frozen_world() -> Rig {
        let rig = recorded_world();
        let data = json!({ "until": "2026-01-02T00:00:00Z" });
        let event = NewEvent { id: Uuid::from_u128(1), event_type: CLUSTER_FROZEN.into(), data, metadata: json!({}) };
        rig.log.append(&freeze_stream(&"prod".into()), Expected::NoStream, vec![event]).await.unwrap();
        rig
    }

    let rig = frozen_world().await;
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn(0);
    rig.until("StepDelayed", 1).await;
    let events = read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap();

    // The next worker records a second delay only if it takes the freeze for a new one.
    let rows: [(Edit, usize); 2] =
        [(|delay| delay["detail"] = "reworded".into(), 1), (|delay| delay["freezeRevision"] = 7.into(), 2)];
    for (edit, delays) in rows {
        let rig = frozen_world().await;
        replay(&rig, &Scripts::new(&rig, false, false), &edited(&events, edit)).await;
        let _worker = rig.spawn(1);
        rig.until("WorkerAssigned", 2).await;
        tokio::time::sleep(Duration::from_secs(300)).await;

        let stream = rig.read().await;
        assert_eq!(stream.count("StepDelayed"), delays, "{stream}");
    }
}
