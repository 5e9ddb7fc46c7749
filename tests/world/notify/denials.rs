//! Alerts about an event store that denies the worker.

use std::sync::atomic::AtomicBool;

use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::update::event::{ApprovalGranted, Gate, UpdateRequested};
use esdb_rollout::update::state::fold;
use tokio::time::sleep;

use super::*;

/// While the flag is set, denies the appends to streams with this prefix, and possibly the reads.
struct Denies {
    is_on: AtomicBool,
    prefix: &'static str,
    includes_reads: bool,
}

#[async_trait]
impl Tap for Denies {
    async fn before(&self, _: Kind, _: &str) -> usize {
        0
    }

    async fn after(&self, _: usize) {}

    fn denies(&self, kind: Kind, stream: &str) -> bool {
        let is_covered = stream.starts_with(self.prefix) && (kind == Kind::Append || self.includes_reads);
        is_covered && self.is_on.load(Ordering::SeqCst)
    }
}

/// A worker whose heartbeats are denied exits after a minute, if its node is back by then.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_denial_is_alerted_with_its_cause_before_the_worker_exits() {
    for (prefix, includes_reads) in [("", true), ("", false), ("clusterUpdate-", false)] {
        let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(20), ..quick_world(65) });
        let denies = Arc::new(Denies { is_on: AtomicBool::new(false), prefix, includes_reads });
        let mailbox = Mailbox::default();
        let _worker = healthy(&tapped(&rig, denies.clone()), "w1", 0, &mailbox);
        rig.append(request("m6i.xlarge").into(), 1).await;
        rig.until("InstanceStopRequested", 2).await;
        sleep(Duration::from_secs(1)).await;
        denies.is_on.store(true, Ordering::SeqCst);
        sleep(Duration::from_secs(55)).await;
        assert_eq!(mailbox.moments(), ["started", "needsPerson"], "{prefix:?} {includes_reads}\n{}", mailbox.shown());
        let alert = mailbox.until("needsPerson").await;
        assert_eq!((alert.code.as_deref(), alert.down.len()), (Some("storeAway"), 1), "{}", alert.text);
        for part in ["access denied", "esdb-rollout doctor", "aws ec2 start-instances"] {
            assert!(alert.text.contains(part), "{part}\n{}", alert.text);
        }
        denies.is_on.store(false, Ordering::SeqCst);
        mailbox.until("ended").await;
        assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_all_clear_is_sent_while_the_update_cannot_be_read() {
    let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(20), ..quick_world(66) });
    let denies = Arc::new(Denies { is_on: AtomicBool::new(false), prefix: "clusterUpdate-", includes_reads: true });
    let mailbox = Mailbox::default();
    let _worker = healthy(&tapped(&rig, denies.clone()), "w1", 0, &mailbox);
    rig.append(UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..request("m6i.xlarge") }.into(), 1).await;
    mailbox.until("needsPerson").await;
    let answers = fold(&rig.history().await).awaited.unwrap().revision;
    rig.append(ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None }.into(), 2).await;
    rig.until("InstanceStopRequested", 2).await;
    sleep(Duration::from_secs(10)).await;
    denies.is_on.store(true, Ordering::SeqCst);
    sleep(Duration::from_secs(55)).await;
    assert_eq!(mailbox.moments(), ["started", "needsPerson", "needsPerson"], "{}", mailbox.shown());
}
