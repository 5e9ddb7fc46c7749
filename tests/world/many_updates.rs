//! `status`, `list` and `start` do not slow down as updates accumulate behind a booking. The audit trail is linear.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::AuditTrail;
use esdb_rollout::cli::list::{self, ListArgs};
use esdb_rollout::cli::status::{self, StatusArgs, StatusOutput};
use esdb_rollout::cli::{CliCommand, Client, capture_output, start};
use esdb_rollout::codec::access::event_after;
use esdb_rollout::codec::encode_command;
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{ClusterName, Revision, UpdateId};
use esdb_rollout::event::UpdateRequested;
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::store::checkpoint::Checkpoint;
use esdb_rollout::store::index;
use esdb_rollout::store::locks::append_after_last;
use esdb_rollout::store::protection::protect;
use esdb_rollout::store::reads::read_all;
use esdb_rollout::store::requests::submit;
use esdb_rollout::worker::advance_checkpoint;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::users::OPERATOR;
use esdb_rollout_rig::{Rig, quick_world, request};
use serde_json::json;
use tokio::time::timeout;
use uuid::Uuid;

#[derive(Default)]
struct Counted {
    /// Without those of the admission stream, which has a page for 50 updates.
    reads: AtomicUsize,
    /// The copies whose histories were read.
    histories: Mutex<BTreeSet<UpdateId>>,
}

#[async_trait]
impl Tap for Counted {
    async fn before(&self, _: Kind, stream: &str) -> usize {
        let copy = UpdateId::from_stream(&stream.into()).filter(|update| update.0.as_u128() < 1000);
        self.histories.lock().unwrap().extend(copy);
        self.reads.fetch_add(usize::from(!stream.starts_with("updatedCluster-")), Ordering::Relaxed)
    }
}

impl Counted {
    /// The number of reads since the last call, which include at most 20 histories.
    fn take(&self) -> usize {
        let histories = std::mem::take(&mut *self.histories.lock().unwrap());
        assert!(histories.len() <= 20, "{} histories", histories.len());
        self.reads.swap(0, Ordering::Relaxed)
    }
}

async fn make_request(rig: &Rig, update: UpdateId, not_before: Option<jiff::Timestamp>) {
    let request = UpdateRequested { nodes: Some(vec!["esdb-4".into()]), not_before, ..request("m6i.xlarge") };
    let event = encode_command(&request.into(), update.0, json!({})).unwrap();
    submit(&*rig.log, update, &"prod".into(), &[event]).await.unwrap();
}

/// Stores copies of the rig's update, with their entries and admissions.
async fn add_copies(rig: &Rig, numbers: std::ops::Range<u128>) {
    let prod = ClusterName::from("prod");
    let admissions = prod.admission_stream();
    let stored = read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap();
    let events =
        stored.into_iter().map(|e| NewEvent { id: e.id, event_type: e.event_type, data: e.data, metadata: e.metadata });
    let events = Vec::from_iter(events);

    let release = read_all(&*rig.log, &admissions, Revision(0)).await.unwrap().remove(1);

    for number in numbers {
        let update = UpdateId(Uuid::from_u128(number));
        rig.log.append(&update.stream(), Expected::NoStream, events.clone()).await.unwrap();
        index::list(&*rig.log, update, Some(&prod)).await.unwrap();
        for event_type in ["UpdateAdmitted", "UpdateReleased"] {
            let data = json!({ "update": update, "summary": release.data["summary"] });
            let event = |_: Option<&_>, last| Some(event_after(&admissions, last, event_type, data.clone()));
            append_after_last(&*rig.log, &admissions, event).await.unwrap();
        }
    }
    // As each `apply` does.
    timeout(Duration::from_secs(120), advance_checkpoint(&rig.worker(0))).await.unwrap_err();
}

/// The numbers of reads of `status`, `list`, and a `start` for this date.
async fn reads(rig: &Rig, date: &str) -> [usize; 3] {
    let counted = Arc::new(Counted::default());
    let rig = tapped(rig, counted.clone());
    let config = Config::default();

    let args = StatusArgs { id: None, cluster: Some("prod".into()), output: StatusOutput::Table, exit_code: false };
    status::execute(args, Client::new(&config, &*rig.log, &*rig.clock)).await.unwrap();
    let of_status = counted.take();

    let args = ListArgs { cluster: Some("prod".into()), ..ListArgs::default() };
    list::execute(args, Client::new(&config, &*rig.log, &*rig.clock)).await.unwrap();
    let of_list = counted.take();

    let not_before = format!("--not-before={date}T00:00:00Z");
    let line = ["start", "--cluster=prod", "--target-type=m6i.2xlarge", &not_before];
    let CliCommand::Start(args) = crate::commands::parse(&line).unwrap() else { unreachable!() };
    let connect = async |name| Ok((rig.worker(0).clusters[&name].clone(), rig.clock.clone()));
    let client = Client::new(&config, &*rig.log, &*rig.clock);
    start::execute(args, connect, client).await.unwrap();
    [of_status, of_list, counted.take()]
}

/// The numbers of rows and of reads of the whole audit trail.
async fn audit_trail(rig: &Rig) -> (usize, usize) {
    let counted = Arc::new(Counted::default());
    let rig = tapped(rig, counted.clone());
    let since = jiff::Timestamp::UNIX_EPOCH;
    let trail = AuditTrail::read(&*rig.log, &*rig.clock, &"prod".into(), since, |_| {}).await.unwrap();
    (trail.rows.len(), counted.reads.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_thousand_updates_cost_at_most_twice_the_reads_of_twenty() {
    capture_output();
    let rig = Rig::new(quick_world(90)).as_user(OPERATOR);
    let terms = rig.worker(0).clusters[&"prod".into()].store_terms().await;
    assert_eq!(protect(&*rig.log, &"prod".into(), terms, UpdateId(Uuid::max())).await, Ok(None));
    make_request(&rig, rig.update, None).await;
    let (worker, _stop) = rig.spawn(0);
    rig.until_end(Duration::from_secs(3600)).await.assert_completed();
    tokio::time::sleep(Duration::from_secs(5)).await;
    worker.abort();

    let waiting = UpdateId(Uuid::from_u128(0xdead_0000));
    make_request(&rig, waiting, "2030-01-01T00:00:00Z".parse().ok()).await;
    add_copies(&rig, 1..20).await;
    let with_twenty = reads(&rig, "2031-01-01").await;
    add_copies(&rig, 20..1000).await;
    let with_a_thousand = reads(&rig, "2032-01-01").await;

    let checkpoint = Checkpoint::read(&*rig.log).await.unwrap();
    assert_eq!(checkpoint.record.unwrap().waiting[0], waiting);
    let is_bounded = with_twenty.iter().zip(with_a_thousand).all(|(few, many)| many <= 2 * few);
    assert!(is_bounded, "{with_twenty:?} with 20 updates, and {with_a_thousand:?} with 1,000");

    // Each update has a request, an assignment and an end. Its last event is read, and then its only page.
    let (rows, reads) = audit_trail(&rig).await;
    assert_eq!(rows, 3 * 1000 + 3);
    assert!(reads < 2 * 1000 + 100, "{reads}");
}
