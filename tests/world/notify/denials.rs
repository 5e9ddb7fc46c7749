//! Alerts about an event store that denies the worker.

use esdb_rollout::event::{ApprovalGranted, Gate, UpdateRequested};
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout_rig::logs::LoggedErrors;
use tokio::time::sleep;

use super::link::{Denial, Link};
use super::*;

/// A worker whose heartbeats are denied exits after a minute, if its node is back by then.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_denial_is_alerted_with_its_cause_before_the_worker_exits() {
    for denial in [Denial::EVERYTHING, Denial::APPENDS, Denial::UPDATE_APPENDS] {
        let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(20), ..quick_world(65) });
        let link = Link::default();
        let mailbox = Mailbox::default();
        let _worker = healthy(&link.to(&rig), "w1", 0, &mailbox);

        rig.append(request("m6i.xlarge").into(), 1).await;
        rig.until("InstanceStopRequested", 2).await;
        sleep(Duration::from_secs(1)).await;
        link.deny(denial);
        sleep(Duration::from_secs(55)).await;
        assert_eq!(mailbox.moments(), ["started", "needsPerson"], "{denial:?}\n{}", mailbox.shown());

        let alert = mailbox.until("needsPerson").await;
        assert_eq!(alert.code.as_deref(), Some("storeAway"), "{}", alert.text);
        assert_eq!(alert.down.len(), 1, "{}", alert.text);
        for part in ["access denied", "esdb-rollout doctor", "aws ec2 start-instances"] {
            assert!(alert.text.contains(part), "{part}\n{}", alert.text);
        }

        link.repair();
        mailbox.until("ended").await;
        assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_all_clear_is_sent_while_the_update_cannot_be_read() {
    let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(20), ..quick_world(66) });
    let link = Link::default();
    let mailbox = Mailbox::default();
    let _worker = healthy(&link.to(&rig), "w1", 0, &mailbox);
    rig.append(UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..request("m6i.xlarge") }.into(), 1).await;
    mailbox.until("needsPerson").await;

    let answers = rig.read().await.state().awaited.clone().unwrap().revision;
    rig.append(ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None }.into(), 2).await;
    rig.until("InstanceStopRequested", 2).await;

    sleep(Duration::from_secs(10)).await;
    link.deny(Denial::UPDATES);
    sleep(Duration::from_secs(55)).await;
    assert_eq!(mailbox.moments(), ["started", "needsPerson", "needsPerson"], "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_denial_between_two_nodes_is_alerted() {
    for denial in Denial::ALL {
        let rig = Rig::new(quick_world(70));
        let link = Link::default();
        let mailbox = Mailbox::default();
        let _worker = healthy(&link.to(&rig), "w1", 0, &mailbox);

        rig.append(UpdateRequested { dwell_seconds: Some(600.0), ..request("m6i.xlarge") }.into(), 1).await;
        rig.until("NodeUpdated", 1).await;
        sleep(AT_ONCE).await;

        link.deny(denial);
        sleep(Duration::from_secs(55)).await;
        assert_eq!(mailbox.moments(), ["started", "needsPerson"], "{denial:?}\n{}", mailbox.shown());
        assert!(mailbox.until("needsPerson").await.text.contains("access denied"), "{}", mailbox.shown());

        link.repair();
        sleep(Duration::from_secs(70)).await;
        assert!(mailbox.open_incidents().is_empty(), "{denial:?}\n{}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_error_of_a_denial_is_logged_once() {
    for denial in [Denial::EVERYTHING, Denial::APPENDS] {
        let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(20), ..quick_world(71) });
        let link = Link::default();
        let _worker = healthy(&link.to(&rig), "w1", 0, &Mailbox::default());
        rig.append(request("m6i.xlarge").into(), 1).await;

        // The second denial is a new one, although its errors are the same.
        for stops in [1, 2] {
            rig.until("InstanceStopRequested", stops).await;
            let errors = LoggedErrors::capture();
            link.deny(denial);
            sleep(Duration::from_secs(50)).await;
            link.repair();

            let log = errors.text();
            assert!(log.contains("heartbeat failed"), "{log}");
            assert!(log.contains("refused this update's events"), "{log}");
            let distinct_lines = BTreeSet::from_iter(log.lines());
            assert_eq!(log.lines().count(), distinct_lines.len(), "{log}");
        }
    }
}
