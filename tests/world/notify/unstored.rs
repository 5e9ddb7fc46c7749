//! Incidents that their sender could not store, because it had no access to the event store.

use esdb_rollout::domain::ids::UpdateId;
use esdb_rollout::event::Gate;
use tokio::time::sleep;

use super::link::{Denial, Link, LinkFaults};
use super::*;

/// Starts a resize that waits ten minutes after its first node.
async fn dwelling(link: &Link, mailbox: &Mailbox) -> (Rig, Process) {
    let rig = Rig::new(quick_world(72));
    let holder = healthy(&link.to(&rig), "w1", 0, mailbox);
    rig.append(UpdateRequested { dwell_seconds: Some(600.0), ..request("m6i.xlarge") }.into(), 1).await;
    rig.until("NodeUpdated", 1).await;
    sleep(AT_ONCE).await;
    (rig, holder)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_end_of_an_update_closes_the_incident_of_a_former_holder() {
    let denied = LinkFaults { denial: Some(Denial::EVERYTHING), ..LinkFaults::default() };

    // The faults of the lease holder, and the name of the process that succeeds it.
    for (faults, successor) in [(LinkFaults::NO_ROUTE, "w2"), (denied, "w1")] {
        let link = Link::default();
        let mailbox = Mailbox::default();
        let (rig, holder) = dwelling(&link, &mailbox).await;

        link.set(faults);
        let alert = mailbox.until("needsPerson").await;
        assert_eq!(alert.code.as_deref(), Some("storeAway"));
        holder.kill().await;

        let _successor = healthy(&rig, successor, 1, &mailbox);
        rig.append(CancelRequested::default().into(), 2).await;
        let ended = mailbox.until("ended").await;
        assert_eq!(ended.incident, Some(Incident::Resolve));
        assert!(mailbox.open_incidents().is_empty(), "{faults:?}\n{}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_standby_resolves_its_own_incident_after_the_update_has_ended() {
    for has_next_update in [false, true] {
        let mailbox = Mailbox::default();
        let (rig, _holder) = dwelling(&Link::default(), &mailbox).await;
        let link = Link::default();
        let _standby = healthy(&link.to(&rig), "w2", 1, &mailbox);
        sleep(2 * AT_ONCE).await;

        link.set(LinkFaults::NO_ROUTE);
        let incident = mailbox.until("needsPerson").await.opens.unwrap();

        rig.append(CancelRequested::default().into(), 2).await;
        let ended = mailbox.until("ended").await;
        assert_eq!(ended.incident, None, "one process has held the lease");
        assert!(ended.closes.is_empty(), "one process has held the lease");

        if has_next_update {
            let next = Rig { update: UpdateId(Uuid::from_u128(7)), ..rig.share() };
            next.append(UpdateRequested { dwell_seconds: Some(3600.0), ..request("m6i.xlarge") }.into(), 3).await;
            next.until("NodeUpdated", 1).await;
        }

        // Reads alone are no evidence, and the repair must last.
        link.deny(Denial::UPDATE_APPENDS);
        sleep(QUIET).await;
        link.repair();
        sleep(Duration::from_secs(25)).await;
        assert!(mailbox.open_incidents().contains(&incident), "{}", mailbox.shown());

        sleep(QUIET).await;
        assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());

        let resolutions = Vec::from_iter(mailbox.messages().into_iter().filter(|m| m.closes.contains(&incident)));
        let subjects = Vec::from_iter(resolutions.iter().map(|message| (message.moment, &*message.subject)));
        let subject = "prod: the event store is available again";
        assert_eq!(subjects, [("goesOn", subject)]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_late_resolution_names_the_node_that_is_down() {
    for is_left_down in [true, false] {
        let mailbox = Mailbox::default();
        let (rig, _holder) = dwelling(&Link::default(), &mailbox).await;
        let link = Link::default();
        let _standby = healthy(&link.to(&rig), "w2", 1, &mailbox);
        sleep(2 * AT_ONCE).await;

        link.set(LinkFaults::NO_ROUTE);
        let incident = mailbox.until("needsPerson").await.opens.unwrap();

        // A follower is stopped after the update's end, and in the first case already before it.
        let follower = rig.world.with(|w| (w.leader().unwrap() + 1) % 3);
        let stop = || rig.world.with(|w| w.stop_instances(&[w.instance_of(follower).clone()]).unwrap());
        if is_left_down {
            stop();
            sleep(QUIET).await;
        }

        rig.append(CancelRequested::default().into(), 2).await;
        assert_eq!(mailbox.until("ended").await.down.len(), usize::from(is_left_down), "{}", mailbox.shown());

        stop();
        link.repair();
        sleep(QUIET).await;

        let resolution = mailbox.messages().pop().unwrap();
        assert!(resolution.closes.contains(&incident), "{}", mailbox.shown());
        let subject = format!("prod: the event store is available again, but esdb-{} is DOWN", follower + 1);
        assert_eq!(resolution.subject, subject, "{}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_incident_about_the_store_is_resolved_while_an_approval_is_still_needed() {
    let rig = Rig::new(quick_world(73));
    let link = Link::default();
    let mailbox = Mailbox::default();
    let _worker = healthy(&link.to(&rig), "w1", 0, &mailbox);
    rig.append(UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..request("m6i.xlarge") }.into(), 1).await;
    let approval = mailbox.until("needsPerson").await.opens.unwrap();

    link.set(LinkFaults::NO_ROUTE);
    sleep(QUIET).await;
    assert_eq!(mailbox.open_incidents().len(), 2, "{}", mailbox.shown());

    link.repair();
    sleep(QUIET).await;
    assert_eq!(mailbox.open_incidents(), [approval], "{}", mailbox.shown());
    assert!(mailbox.until("goesOn").await.text.contains("still needs attention"), "{}", mailbox.shown());
}
