//! Friday goes up, and Monday down: what becomes of Monday, and what the channels hear.

use esdb_rollout::cli::ByAndWhy;
use esdb_rollout::domain::ids::{Revision, UPDATE_PREFIX, UpdateId};
use esdb_rollout::notify::{ExitAlert, alert_for_bookings};
use esdb_rollout::store::status::Scope;
use esdb_rollout::worker::NoCommands;
use jiff::{SignedDuration, Timestamp};
use tokio::time::sleep;

use super::*;
use crate::commands::{FollowUpOf, retry, rollback_when};
use crate::planned_later::start;

const SMALL: &str = "m6i.large";
const MEDIUM: &str = "m6i.xlarge";
const LARGE: &str = "m6i.2xlarge";

const FRIDAY: i64 = 5;
const SATURDAY: i64 = 12;
const MONDAY: i64 = 25;

fn minute(minutes: i64) -> Timestamp {
    "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_mins(minutes)
}

/// A cluster with two standing workers, and one channel for everything.
struct Team {
    rig: Rig,
    mailbox: Mailbox,
    _workers: [Process; 2],
}

impl Team {
    async fn new() -> Self {
        let rig = Rig::new(quick_world(74));
        let mailbox = Mailbox::default();
        let workers = [0, 1].map(|number| {
            let name = format!("w{number}");
            let channel = addressee("all", Arc::new(Accepts::new(&mailbox, &"any".into())));
            let mut process = Process::start(&rig, &name, number, |_| vec![channel.clone()]);
            let mut worker = rig.worker(number);
            worker.writer.worker = WorkerName(name);
            let scope = Scope::new(["prod".into()], 1);
            process.parts.spawn(alert_for_bookings(worker, Arc::new(NoCommands), scope, vec![channel]));
            process
        });
        sleep(Duration::from_secs(20)).await;
        Self { rig, mailbox, _workers: workers }
    }

    async fn newest(&self) -> Rig {
        let (events, _) = self.rig.log.read_back(&[UPDATE_PREFIX], 10_000, 100_000).await.unwrap();
        let request = events.iter().find(|event| event.revision == Revision(0)).unwrap();
        Rig { update: UpdateId::from_stream(&request.stream).unwrap(), ..self.rig.share() }
    }

    async fn start(&self, options: &str) -> Rig {
        start(&self.rig, options).await.unwrap();
        self.newest().await
    }

    /// Only two nodes are resized, which saves time.
    async fn book(&self, target: &str, at: i64, more: &str) -> Rig {
        self.start(&format!("--target-type {target} --nodes esdb-2,esdb-4 --not-before {} {more}", minute(at))).await
    }

    async fn resize_now(&self, target: &str) -> Rig {
        self.start(&format!("--target-type {target} --nodes esdb-2,esdb-4 --wait")).await
    }

    async fn until(&self, at: i64) {
        sleep(minute(at).duration_since(self.rig.clock.wall()).try_into().unwrap()).await;
    }

    fn types(&self) -> [String; 2] {
        self.rig.world.with(|w| [1, 3].map(|n| w.instance_type(n).to_owned()))
    }

    /// The codes of the alerts about an update.
    fn alerts(&self, about: &Rig) -> Vec<String> {
        let messages = self.mailbox.messages().into_iter().filter(|message| message.update == about.update);
        messages.filter(|message| message.opens.is_some()).filter_map(|message| message.code).collect()
    }

    fn calendar_news(&self) -> Vec<String> {
        let news = self.mailbox.messages().into_iter().filter(|message| message.moment == "booking");
        news.inspect(|message| assert_eq!(message.incident, None)).map(|message| message.subject).collect()
    }

    async fn assert_runs(&self, monday: &Rig) {
        monday.until_end(LIMIT).await.assert_completed();
        assert_eq!(self.types(), [SMALL; 2]);
        assert_eq!(self.alerts(monday), [""; 0], "{}", self.mailbox.shown());
    }

    async fn assert_void(&self, monday: &Rig) {
        let before = self.types();
        assert_eq!(monday.until_end(LIMIT).await.expect_rejected().reasons[0].code, "overwritesLaterResize");
        assert_eq!(self.types(), before);
    }
}

fn follow_up(of: &Rig) -> FollowUpOf {
    FollowUpOf { id: of.update, asked: ByAndWhy::default() }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn monday_runs_if_it_is_booked_first_and_friday_is_moved_with_its_options() {
    let team = Team::new().await;
    let monday = team.book(SMALL, SATURDAY, "").await;
    let options = format!("--only-from {SMALL} --dwell 1 --start-within 2h --waive stopProtection --why sale");
    let friday = team.book(LARGE, FRIDAY - 1, &options).await;
    sleep(Duration::from_secs(40)).await;
    let move_friday = format!("--supersede {} --not-before {}", friday.update, minute(FRIDAY));
    let moved = team.start(&move_friday).await;

    let [old, new] = [friday.read().await, moved.read().await].map(|stream| stream.state().clone());
    let expected =
        UpdateRequested { not_before: Some(minute(FRIDAY)), supersedes: Some(friday.update), ..old.request.unwrap() };
    assert_eq!(new.request, Some(expected));
    assert_eq!(new.waivers, old.waivers);
    assert_eq!(new.waivers.len(), 1);
    assert!(start(&team.rig, &move_friday).await.unwrap_err().contains("cannot be moved"));

    // The plan of a booking in between starts from Friday's target.
    let request = UpdateRequested { not_before: Some(minute(FRIDAY + 1)), ..request(MEDIUM) };
    let handle = &team.rig.worker(0).clusters[&request.cluster];
    let preview = team.rig.preview(handle, &request, &[]).await;
    let types = Vec::from_iter(preview.survey.node_types().into_values().map(|known| known.0));
    assert_eq!(types, [SMALL, LARGE, SMALL, LARGE]);
    assert_eq!((preview.preceding[0].update, preview.following[0].update), (moved.update, monday.update));
    assert!(preview.assessment.warnings().all(|check| check.code != "cpuOptions"));

    moved.until_end(LIMIT).await.assert_completed();
    team.assert_runs(&monday).await;
    assert_eq!(
        team.calendar_news(),
        [
            "prod: resize to m6i.large is booked for Thu 1 Jan 00:12 (UTC)",
            "prod: resize to m6i.2xlarge is booked for Thu 1 Jan 00:04 (UTC)",
            "prod: a booking has changed: resize to m6i.2xlarge is now booked for Thu 1 Jan 00:05 (UTC)",
        ]
    );
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn monday_runs_after_a_retry_of_friday_but_not_after_a_new_request() {
    for is_retried in [true, false] {
        let team = Team::new().await;
        let friday = team.book(LARGE, 1, &format!("--only-from {SMALL} --start-within 2h")).await;
        let monday = team.book(SMALL, SATURDAY, "").await;
        friday.until("NodeUpdated", 1).await;
        team.rig.world.with(|w| w.sell_out(LARGE, true));
        friday.until_end(LIMIT).await.assert_verdict("failed");
        team.rig.world.with(|w| w.sell_out(LARGE, false));
        sleep(Duration::from_secs(5)).await;

        if is_retried {
            retry(follow_up(&friday), &*team.rig.log, &*team.rig.clock).await.unwrap();
            let retried = team.newest().await.until_end(LIMIT).await.assert_completed();
            let spec = &retried.state().request.as_ref().unwrap().spec;
            assert_eq!(spec.only_from, Some(vec![SMALL.into(), LARGE.into()]));
            assert_eq!(spec.start_within_seconds, None);
            team.assert_runs(&monday).await;
        } else {
            team.resize_now(LARGE).await;
            team.assert_void(&monday).await;
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn monday_runs_after_a_fallback_and_alerts_in_advance_if_it_expects_fridays_target() {
    let team = Team::new().await;
    team.rig.world.with(|w| w.sell_out(LARGE, true));
    let friday = team.book(LARGE, 1, &format!("--fallback-types {MEDIUM}")).await;
    let strict = team.book(SMALL, 75, &format!("--only-from {LARGE}")).await;
    let monday = team.book(SMALL, 76, "").await;
    friday.until_end(LIMIT).await.assert_completed();

    team.until(20).await;
    assert_eq!(team.alerts(&strict), ["typeNotExpected"], "{}", team.mailbox.shown());
    team.assert_runs(&monday).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_alarm_voids_monday_with_an_alert_in_advance_until_it_is_rolled_back() {
    for is_rolled_back in [false, true] {
        let team = Team::new().await;
        let friday = team.book(MEDIUM, 1, "").await;
        let monday = team.book(SMALL, 70, "").await;
        friday.until_end(LIMIT).await.assert_completed();
        let alarm = team.start(&format!("--target-type {LARGE} --nodes esdb-4 --start-within 1h --wait")).await;

        team.until(15).await;
        assert_eq!(team.alerts(&monday), ["overwritesLaterResize"], "{}", team.mailbox.shown());
        let moved = start(&team.rig, &format!("--supersede {} --not-before {}", monday.update, minute(90))).await;
        assert!(moved.unwrap_err().contains("will be rejected"));

        if is_rolled_back {
            rollback_when(follow_up(&alarm), false, &*team.rig.log, &*team.rig.clock).await.unwrap();
            monday.until_end(LIMIT).await.assert_completed();
        } else {
            team.assert_void(&monday).await;
        }
        sleep(Duration::from_mins(2)).await;
        assert_eq!(team.alerts(&monday).len(), if is_rolled_back { 1 } else { 2 }, "{}", team.mailbox.shown());
        assert_eq!(team.mailbox.open_incidents().is_empty(), is_rolled_back, "{}", team.mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn monday_completes_without_a_change_if_friday_is_cancelled() {
    let team = Team::new().await;
    let friday = team.book(LARGE, FRIDAY - 1, "").await;
    let monday = team.book(SMALL, FRIDAY, "").await;
    friday.append(CancelRequested::default().into(), 1).await;

    team.assert_runs(&monday).await;
    assert_eq!(monday.read().await.count("InstanceStopRequested"), 0);
    let news = team.calendar_news();
    assert!(news.len() == 3 && news[2].ends_with("00:04 (UTC) is cancelled"), "{news:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn monday_runs_if_saturdays_enlargement_is_booked() {
    let team = Team::new().await;
    team.book(MEDIUM, 1, "").await;
    let monday = team.book(SMALL, SATURDAY + FRIDAY, "").await;
    team.until(FRIDAY).await;
    team.book(LARGE, SATURDAY, "").await.until_end(LIMIT).await.assert_completed();
    team.assert_runs(&monday).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_enlargement_in_the_console_leaves_friday_and_voids_monday_even_if_it_has_fridays_type() {
    for enlarged in [MEDIUM, LARGE] {
        let team = Team::new().await;
        let friday = team.book(LARGE, 2, "").await;
        let monday = team.book(SMALL, 3, "").await;
        team.rig.world.with(|w| w.resize_in_console(3, enlarged));

        let moved = start(&team.rig, &format!("--supersede {} --not-before {}", monday.update, minute(90))).await;
        let refusal = moved.unwrap_err();
        assert!(refusal.contains("without a recorded update") && refusal.contains("T01:30:00Z`"), "{refusal}");
        friday.until_end(LIMIT).await.assert_completed();
        team.assert_void(&monday).await;

        let refusal = retry(follow_up(&monday), &*team.rig.log, &*team.rig.clock).await.unwrap_err().to_string();
        assert!(refusal.contains("would overwrite a later resize"), "{refusal}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_dead_voter_causes_one_alert_a_day_ahead_and_the_booking_runs_once_it_is_repaired() {
    let team = Team::new().await;
    let tomorrow = team.book(LARGE, 24 * 60 + 10, "").await;
    let soon = team.book(MEDIUM, 68, "").await;
    let follower = team.rig.world.with(|w| (0..3).find(|n| Some(*n) != w.leader() && *n != 1).unwrap());
    let instance = team.rig.world.with(|w| w.instance_of(follower).clone());
    team.rig.world.with(|w| w.stop_instances(std::slice::from_ref(&instance)).map(drop)).unwrap();

    team.until(10).await;
    assert_eq!(team.alerts(&tomorrow), [""; 0], "{}", team.mailbox.shown());
    team.until(20).await;
    for booking in [&tomorrow, &soon] {
        assert_eq!(team.alerts(booking).len(), 1, "{}", team.mailbox.shown());
    }

    team.rig.world.with(|w| w.start_instances(std::slice::from_ref(&instance)).map(drop)).unwrap();
    soon.until_end(LIMIT).await.assert_completed();
    assert_eq!(team.alerts(&soon).len(), 1, "{}", team.mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_that_waits_for_next_weeks_window_causes_an_alert_and_a_mistyped_condition_a_refusal() {
    let team = Team::new().await;
    let mistyped = format!("--target-type {LARGE} --not-before {} --only-from m6i.2xlarg", minute(MONDAY));
    assert!(start(&team.rig, &mistyped).await.unwrap_err().contains("no instance type m6i.2xlarg"));

    let window = Window { cron: "0 2 * * WED".into(), minutes: 60, time_zone: "UTC".into() };
    team.rig.append(UpdateRequested { window: Some(window), ..request(MEDIUM) }.into(), 1).await;
    let booking = team.book(LARGE, MONDAY, "").await;
    team.until(FRIDAY).await;
    assert_eq!(team.alerts(&booking), ["clusterBusy"], "{}", team.mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_a_worker_that_has_had_access_alerts_before_it_exits() {
    let team = Team::new().await;
    let channels = [addressee("all", Arc::new(Accepts::new(&team.mailbox, &"any".into())))];
    // The second is a new process with the name of the first.
    let alerts = [0, 7].map(|number| {
        let mut worker = team.rig.worker(number);
        worker.writer.worker = "w0".into();
        ExitAlert::new(worker, &channels)
    });

    sleep(Duration::from_secs(20)).await;
    for alert in alerts {
        alert.send("access denied").await;
    }
    assert_eq!(team.mailbox.codes(), ["noWorker"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_digest_of_mondays_plan_does_not_let_it_undo_an_emergency_with_fridays_type() {
    let team = Team::new().await;
    // An election would change the digest, so only the replica is resized.
    let enlarge = format!("--target-type {LARGE} --nodes esdb-4");
    team.start(&format!("{enlarge} --not-before {}", minute(FRIDAY))).await;
    let nodes = Some(vec!["esdb-4".into()]);
    let request = UpdateRequested { not_before: Some(minute(FRIDAY + 1)), nodes, ..request(SMALL) };
    let preview = team.rig.preview(&team.rig.worker(0).clusters[&request.cluster], &request, &[]).await;
    let digest = preview.assessment.plan.unwrap().digest;

    let monday = Rig { update: UpdateId(Uuid::from_u128(1)), ..team.rig.share() };
    monday.append(UpdateRequested { plan_digest: Some(digest), ..request }.into(), 1).await;
    team.start(&format!("{enlarge} --wait")).await;
    team.assert_void(&monday).await;
}
