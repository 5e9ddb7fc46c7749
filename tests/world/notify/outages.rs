//! Alerts about members that are down, although the update did not stop them.

use esdb_rollout::cli::Client;
use esdb_rollout::cli::heard::observe;
use esdb_rollout::config::Config;
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::event::PauseRequested;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use tokio::time::sleep;

use super::link::{Link, LinkFaults};
use super::*;
use esdb_rollout_core::update::History;

const HALF_A_MINUTE: Duration = Duration::from_secs(30);

/// Starts a resize, and pauses it after the first node. Returns the followers.
async fn paused(seed: u64) -> (Rig, Mailbox, Process, [usize; 2]) {
    paused_behind(&Link::default(), seed).await
}

/// Like [`paused`], with a worker whose connections go through `link`.
async fn paused_behind(link: &Link, seed: u64) -> (Rig, Mailbox, Process, [usize; 2]) {
    let rig = Rig::new(quick_world(seed));
    let mailbox = Mailbox::default();
    let worker = healthy(&link.to(&rig), "w1", 0, &mailbox);

    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.until("InstanceStopRequested", 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    sleep(QUIET).await;

    let leader = rig.world.with(|w| w.leader()).unwrap();
    (rig, mailbox, worker, [(leader + 1) % 3, (leader + 2) % 3])
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_goes_down_during_a_pause_is_alerted_once_and_resolves_itself() {
    for is_stopped in [true, false] {
        let (rig, mailbox, _worker, [follower, _]) = paused(60).await;
        let instance = rig.world.with(|w| w.instance_of(follower).clone());

        // The instance is stopped, or only its process freezes.
        if is_stopped {
            rig.fleet.stop(&instance).await.unwrap();
        } else {
            rig.world.with(|w| w.freeze(follower));
        }
        sleep(HALF_A_MINUTE).await;
        assert_eq!(mailbox.codes(), ["voterDown"], "{}", mailbox.shown());

        let alert = mailbox.until("needsPerson").await;
        let node = format!("esdb-{}", follower + 1);
        assert!(alert.subject.starts_with(&format!("prod: {node} is DOWN")), "{}", alert.subject);
        assert_eq!(alert.down[0].node.as_str(), node);
        let suggests_a_start = alert.command.starts_with("aws ec2 start-instances --region eu-west-1");
        assert_eq!(suggests_a_start, is_stopped, "{}", alert.text);

        // The voter comes back, without a second alert.
        sleep(QUIET).await;
        if is_stopped {
            rig.fleet.start(&instance).await.unwrap();
        } else {
            rig.world.with(|w| w.unfreeze(follower));
        }
        sleep(QUIET).await;
        assert_eq!(mailbox.moments(), ["started", "needsPerson", "goesOn"], "{}", mailbox.shown());

        let resolved = mailbox.until("goesOn").await;
        assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
        assert!(resolved.text.contains(&format!("{node} was down for 2m")), "{}", resolved.text);
        assert!(resolved.text.contains(&format!("esdb-rollout resume {}", rig.update)), "{}", resolved.text);
        assert!(!rig.read().await.outline().contains("UpdateParked"));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lost_quorum_is_alerted_without_the_event_store() {
    let (rig, mailbox, _worker, followers) = paused(61).await;
    rig.world.with(|w| followers.map(|n| w.shutdown(n)));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(mailbox.codes(), ["quorumLost"], "{}", mailbox.shown());
    assert_eq!(mailbox.until("needsPerson").await.down.len(), 2, "{}", mailbox.shown());

    sleep(QUIET).await;
    rig.world.with(|w| followers.map(|n| w.reboot_instance(&w.instance_of(n).clone()).unwrap()));
    sleep(QUIET).await;
    assert_eq!(mailbox.codes(), ["quorumLost"], "{}", mailbox.shown());

    let resolved = mailbox.until("goesOn").await;
    assert!(mailbox.open_incidents().is_empty(), "{resolved:?}");
    assert!(resolved.text.contains("had no quorum for 2m"), "{resolved:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_blip_an_election_and_a_replica_page_nobody() {
    let (rig, mailbox, _worker, [follower, _]) = paused(62).await;

    // A follower is unresponsive for a moment.
    rig.world.with(|w| w.freeze(follower));
    sleep(Duration::from_secs(7)).await;
    rig.world.with(|w| w.unfreeze(follower));
    sleep(HALF_A_MINUTE).await;

    // The leader dies, which causes an election.
    rig.world.with(|w| w.kill(w.leader().unwrap()));
    sleep(HALF_A_MINUTE).await;

    // The replica goes down.
    rig.world.with(|w| w.shutdown(3));
    sleep(QUIET).await;

    assert_eq!(mailbox.moments(), ["started"], "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_store_outage_during_a_scavenge_does_not_report_its_node_as_out_of_service() {
    let world = Rig::new(quick_world(63));
    let away = Arc::new(Away::default());
    let mailbox = Mailbox::default();
    let _worker = healthy(&tapped(&world, away.clone()), "w1", 0, &mailbox);

    let data = json!({ "cluster": "prod", "strategy": "Scavenge", "scavenge": { "throttlePercent": 1 } });
    let event = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    world.log.append(&world.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
    world.until("TaskStarted", 1).await;
    sleep(AT_ONCE).await;

    away.0.store(true, Ordering::SeqCst);
    let alert = mailbox.until("needsPerson").await;
    assert_eq!(alert.code.as_deref(), Some("storeAway"));
    assert!(!alert.text.contains("out of service"), "{}", alert.text);
    assert!(!alert.text.contains("start-instances"), "{}", alert.text);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_alert_about_the_quorum_starts_every_stopped_voter() {
    let (rig, mailbox, _worker, followers) = paused(64).await;
    let instances = followers.map(|n| rig.world.with(|w| w.instance_of(n).clone()));
    for instance in &instances {
        rig.fleet.stop(instance).await.unwrap();
        sleep(Duration::from_secs(26)).await;
    }

    assert_eq!(mailbox.codes(), ["voterDown", "quorumLost"], "{}", mailbox.shown());
    let command = mailbox.messages().pop().unwrap().command;
    assert!(instances.iter().all(|instance| command.contains(instance.as_str())), "{command}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_incident_stays_open_while_no_node_responds() {
    for loses_its_route in [false, true] {
        let link = Link::default();
        let (rig, mailbox, _worker, followers) = paused_behind(&link, 67).await;
        rig.world.with(|w| followers.map(|n| w.shutdown(n)));
        let incident = mailbox.until("needsPerson").await.opens.unwrap();

        // No node responds any more, because the worker has lost its route or because all are down.
        if loses_its_route {
            link.set(LinkFaults::NO_ROUTE);
        } else {
            rig.world.with(|w| [0, 1, 2, 3].map(|n| w.shutdown(n)));
        }
        sleep(QUIET).await;
        assert_eq!(mailbox.open_incidents(), [incident], "{}", mailbox.shown());

        link.repair();
        rig.world.with(|w| [0, 1, 2, 3].map(|n| w.restart_from_inside(n, AT_ONCE)));
        sleep(QUIET).await;
        assert_eq!(mailbox.moments(), ["started", "needsPerson", "goesOn"], "{}", mailbox.shown());
        assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_death_of_every_node_at_once_is_alerted() {
    let (rig, mailbox, _worker, _) = paused(68).await;
    rig.world.with(|w| [0, 1, 2, 3].map(|n| w.freeze(n)));
    sleep(Duration::from_secs(100)).await;
    assert_eq!(mailbox.codes(), ["storeAway"], "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stop_that_could_not_be_read_is_alerted_as_possible() {
    let rig = Rig::new(quick_world(3));
    let link = Link::default();
    let mailbox = Mailbox::default();
    let _worker = healthy(&link.to(&rig), "w1", 0, &mailbox);
    rig.append(request("m6i.xlarge").into(), 1).await;

    // The worker loses its route as soon as EC2 starts to stop a voter.
    let voter = rig.world.until(|w| (0..3).find(|n| w.instance_state(*n) != InstanceState::Running)).await;
    link.set(LinkFaults::NO_ROUTE);
    sleep(Duration::from_secs(100)).await;
    assert_eq!(mailbox.codes(), ["storeAway"], "{}", mailbox.shown());

    let alert = mailbox.until("needsPerson").await;
    let title = format!("esdb-{} may be DOWN", voter + 1);
    let instance = rig.world.with(|w| w.instance_of(voter).clone());
    assert!(alert.subject.contains(&title), "{}", mailbox.shown());
    assert!(alert.text.contains(instance.as_str()), "{}", mailbox.shown());

    // `apply` and `watch` print this problem in a pipe. They have no poll of the nodes.
    let stream = rig.read().await;
    let tag_revision = stream.of_type("TagRequested").last().unwrap().revision;
    let history: History = stream.recorded().iter().filter(|r| r.revision <= tag_revision).cloned().collect();
    let account = UpdateStatus::in_history(rig.update, &history, &LiveObservations::with_store_away(AT_ONCE), alert.at);
    assert_eq!(account.trouble.map(|trouble| trouble.title), Some(title));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn status_does_not_date_an_outage_by_the_last_heartbeat() {
    let (rig, _, worker, followers) = paused(69).await;
    worker.kill().await;
    sleep(QUIET).await;

    // The quorum is lost long after the last heartbeat.
    rig.world.with(|w| followers.map(|n| w.shutdown(n)));
    let lost = Instant::now();
    sleep(AT_ONCE).await;

    let status = observe(rig.update, Client::new(&Config::default(), &*rig.log, &*rig.clock)).await.unwrap();
    let error = status.require_leader().unwrap_err();
    assert!(status.reader.heard.store_away.unwrap() <= lost.elapsed().as_secs_f64(), "{error}");
    assert_eq!(status.status(&*rig.clock).trouble.unwrap().why.code, "storeAway");
}
