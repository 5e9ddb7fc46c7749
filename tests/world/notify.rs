//! Tests of notifications during whole updates in virtual time, including receivers that hang and workers that crash
//! around each delivery.

mod bookings;
mod calendar;
mod denials;
mod link;
mod outages;
mod search;
mod successors;
mod unstored;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::codec::Writer;
use esdb_rollout::config::notify::Occasion;
use esdb_rollout::domain::auto_scaling::GroupAccess;
use esdb_rollout::domain::ids::{ClusterName, WorkerName};
use esdb_rollout::domain::inspection::ScheduledEvent;
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::event::{CancelRequested, Reason, Run, UpdateRequested, Window};
use esdb_rollout::lease::LEASE;
use esdb_rollout::notify::{
    Addressee, Incident, Message, NotTaken, Notifier, Receiver, TrialOutcome, ask_workers, look_out_for_aws,
};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::sim::model::Fault;
use esdb_rollout::sim::world::World;
use esdb_rollout::worker::{
    AroundNode, Commands, Job, RunResult, StartPoint, Stop, Terms, events_of_aws, look_for_events_of_aws,
};
use esdb_rollout_rig::tap::{Away, Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request, with_group_access};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(2 * 3600);

/// Longer than the delay after which another worker sends a notification that the lease holder has not sent.
const QUIET: Duration = Duration::from_secs(130);

/// A notification that is due immediately arrives within this time.
const AT_ONCE: Duration = Duration::from_secs(10);

/// The prefix of the checkpoint streams.
const CHECKPOINT_PREFIX: &str = "updateWorkerNotified-";

fn rig_with_fault(seed: u64, fault: Fault) -> Rig {
    let mut config = quick_world(seed);
    config.faults.push(fault);
    Rig::new(config)
}

/// The AWS credentials expire for a while: a node stays down, an alert is sent, and the update continues automatically.
fn expired_credentials(seed: u64) -> Rig {
    rig_with_fault(seed, Fault::CredentialsExpire { for_: Duration::from_secs(300) })
}

/// The messages that a receiver got, each with its sender.
#[derive(Clone, Default)]
struct Mailbox(Arc<Mutex<Vec<(WorkerName, Message)>>>);

impl Mailbox {
    fn messages(&self) -> Vec<Message> {
        self.0.lock().unwrap().iter().map(|(_, message)| message.clone()).collect()
    }

    /// The kind of each message, such as `started`.
    fn moments(&self) -> Vec<&'static str> {
        self.messages().iter().map(|message| message.moment).collect()
    }

    /// The code of each message that has one.
    fn codes(&self) -> Vec<String> {
        self.messages().into_iter().filter_map(|message| message.code).collect()
    }

    fn senders(&self) -> BTreeSet<String> {
        self.0.lock().unwrap().iter().map(|(from, _)| from.to_string()).collect()
    }

    /// The kinds of the distinct messages, and the number of duplicates. Takeover notifications are ignored.
    fn sent(&self) -> (Vec<&'static str>, usize) {
        let mut messages = self.messages();
        messages.retain(|message| !message.subject.contains(" took over "));

        let mut ids = BTreeSet::new();
        let distinct: Vec<&Message> = messages.iter().filter(|message| ids.insert(message.id)).collect();
        (distinct.iter().map(|message| message.moment).collect(), messages.len() - distinct.len())
    }

    /// The incidents that an incident management tool would still have open.
    fn open_incidents(&self) -> Vec<Uuid> {
        let mut open = Vec::new();
        for message in self.messages() {
            open.extend(message.opens);
            open.retain(|incident| !message.closes.contains(incident));
        }
        open
    }

    /// Every message, for the output of a failed assertion.
    fn shown(&self) -> String {
        let messages = self.0.lock().unwrap();
        let show = |(from, message): &(WorkerName, Message)| {
            format!("--- {} {} by {from}\n{}\n{}\n", message.at, message.moment, message.subject, message.text)
        };
        messages.iter().map(show).collect()
    }

    /// Returns the first message of this kind, and waits for it if necessary.
    async fn until(&self, moment: &str) -> Message {
        for _ in 0..LIMIT.as_secs() {
            if let Some(found) = self.messages().into_iter().find(|message| message.moment == moment) {
                return found;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        panic!("no {moment} notification arrived\n{}", self.shown());
    }
}

/// A receiver that accepts every message.
struct Accepts {
    mailbox: Mailbox,
    from: WorkerName,
    crash: Arc<CrashPoint>,
}

impl Accepts {
    /// A receiver without a crash point.
    fn new(mailbox: &Mailbox, from: &WorkerName) -> Self {
        Self { mailbox: mailbox.clone(), from: from.clone(), crash: CrashPoint::new(None) }
    }
}

#[async_trait]
impl Receiver for Accepts {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        self.crash.step().await;
        self.mailbox.0.lock().unwrap().push((self.from.clone(), message.clone()));
        Ok("ok".to_owned())
    }
}

/// A receiver that never responds.
struct Hangs;

#[async_trait]
impl Receiver for Hangs {
    async fn take(&self, _message: &Message) -> Result<String, NotTaken> {
        std::future::pending().await
    }
}

/// A receiver that fails a number of times before it accepts messages.
struct FailsAtFirst {
    failures_left: AtomicUsize,
    mailbox: Mailbox,
}

#[async_trait]
impl Receiver for FailsAtFirst {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        if self.failures_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
            return Err(NotTaken::Later { found: "503".into(), after: None });
        }

        self.mailbox.0.lock().unwrap().push((WorkerName::from("any"), message.clone()));
        Ok("ok".to_owned())
    }
}

/// A receiver that fails every alert and records the time of each attempt.
struct RejectsAlerts(Arc<Mutex<Vec<Instant>>>);

#[async_trait]
impl Receiver for RejectsAlerts {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        if message.moment != "needsPerson" {
            return Ok("ok".to_owned());
        }

        self.0.lock().unwrap().push(Instant::now());
        Err(NotTaken::Later { found: "403".into(), after: None })
    }
}

/// Counts deliveries and checkpoint writes, and crashes the process before the one at index `at`. Earlier steps have
/// taken effect, although the checkpoint may not show that.
struct CrashPoint {
    count: AtomicUsize,
    at: Option<usize>,
    crashed: Notify,
}

impl CrashPoint {
    fn new(at: Option<usize>) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), at, crashed: Notify::new() })
    }

    async fn step(&self) {
        if self.at == Some(self.count.fetch_add(1, Ordering::SeqCst)) {
            self.crashed.notify_one();
            std::future::pending::<()>().await;
        }
    }
}

#[async_trait]
impl Tap for CrashPoint {
    async fn before(&self, kind: Kind, to: &str) -> usize {
        if kind == Kind::Append && to.starts_with(CHECKPOINT_PREFIX) {
            self.step().await;
        }
        0
    }
}

/// A channel that gets every kind of message about every cluster.
fn addressee(name: &str, receiver: Arc<dyn Receiver>) -> Addressee {
    Addressee { name: name.to_owned(), clusters: BTreeSet::new(), on: Occasion::ALL.into(), receiver }
}

/// A worker process with its notifier. Dropping it stops both, and so does the worker's exit.
struct Process {
    parts: JoinSet<()>,
    stop: watch::Sender<Stop>,
    _end: watch::Sender<bool>,
}

fn notifier(rig: &Rig, writer: &Writer, addressees: Vec<Addressee>) -> Notifier {
    Notifier {
        changes: Default::default(),
        writer: writer.clone(),
        clusters: vec!["prod".into()],
        log: rig.log.clone(),
        clock: rig.clock.clone(),
        addressees,
        heartbeat: None,
    }
}

impl Process {
    /// `number` selects the worker's incarnation, so each process of a test needs its own.
    fn start(rig: &Rig, name: &str, number: u128, addressees: impl FnOnce(&WorkerName) -> Vec<Addressee>) -> Self {
        let mut worker = rig.worker(number);
        worker.writer.worker = WorkerName::from(name);
        let (stop, stopped) = watch::channel(Stop::No);
        let (end, ending) = watch::channel(false);

        let mut parts = JoinSet::new();
        let notifying = parts.spawn(
            notifier(rig, &worker.writer, addressees(&worker.writer.worker)).run_with(worker.clusters.clone(), ending),
        );

        parts.spawn(async move {
            let exit =
                with_group_access(worker, GroupAccess::Suspend).run(StartPoint::CheckpointOrBeginning, stopped).await;
            tracing::debug!(?exit, "the worker has exited");
            notifying.abort();
        });
        Self { parts, stop, _end: end }
    }

    fn has_exited(&self) -> bool {
        self.stop.is_closed()
    }

    async fn kill(mut self) {
        self.parts.shutdown().await;
    }
}

/// Starts a process with a crash point.
fn with_crash_point(rig: &Rig, name: &str, number: u128, mailbox: &Mailbox, crash: &Arc<CrashPoint>) -> Process {
    Process::start(&tapped(rig, crash.clone()), name, number, |from| {
        let mailbox = mailbox.clone();
        let from = from.clone();
        let crash = crash.clone();
        vec![addressee("a", Arc::new(Accepts { mailbox, from, crash }))]
    })
}

/// Starts a process that does not crash, and whose only channel delivers to `mailbox`.
fn healthy(rig: &Rig, name: &str, number: u128, mailbox: &Mailbox) -> Process {
    with_crash_point(rig, name, number, mailbox, &CrashPoint::new(None))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_alert_names_the_node_the_time_the_cause_and_the_remedy() {
    let for_ = Duration::from_secs(600);
    let rig = rig_with_fault(31, Fault::EveryStartFails { code: "InsufficientInstanceCapacity".to_owned(), for_ });
    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 0, &mailbox);

    rig.append(request("m6i.xlarge").into(), 1).await;
    let alert = mailbox.until("needsPerson").await;
    let stream = rig.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;
    println!("{}", mailbox.shown());

    // Many starts fail, but they cause only one alert.
    let count = |event_type| stream.outline().matches(event_type).count();
    assert!(count("InstanceStartFailed") > 4, "{stream}");
    assert_eq!(count("UpdateParked"), 1, "{stream}");
    assert_eq!(mailbox.moments(), ["started", "needsPerson", "ended"], "{stream}");

    let incidents: Vec<_> = mailbox.messages().iter().map(|message| message.incident).collect();
    assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
    assert_eq!(incidents, [None, Some(Incident::Trigger), Some(Incident::Resolve)]);

    assert_eq!(alert.down.len(), 1);
    let down = &alert.down[0];
    assert_eq!(alert.code.as_deref(), Some("instanceWillNotStart"));
    assert_eq!(alert.subject, format!("prod: {} is DOWN; the resize to m6i.xlarge needs attention", down.node));

    let instance = down.instance.as_ref().unwrap();
    let since = down.since.unwrap();
    let expected_parts = [
        format!("{} ({instance}) has been down for ", down.node),
        format!("since {}", since.strftime("%Y-%m-%d %H:%M:%S UTC")),
        "Cause: instanceWillNotStart: ".to_owned(),
        "InsufficientInstanceCapacity".to_owned(),
        "Next: ".to_owned(),
        "requested by test".to_owned(),
    ];
    for part in &expected_parts {
        assert!(alert.text.contains(part), "{part}\n{}", alert.text);
    }
    assert_eq!(alert.text.lines().last(), Some(alert.command.as_str()));
    assert_eq!(alert.command, format!("esdb-rollout status {}", rig.update));
}

/// Every command succeeds, except the `after_node` hook.
struct UndrainFails;

#[async_trait]
impl Commands for UndrainFails {
    fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(60), false))
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        match when {
            AroundNode::BeforeNode => Some(Run::of("drain")),
            AroundNode::AfterNode => Some(Run::of("undrain")),
            _ => None,
        }
    }

    async fn run(&self, job: Job) -> RunResult {
        RunResult::new((job.run.command == "undrain").then(|| "exit code 3".into()), vec![])
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failing_after_node_hook_sends_an_alert_that_names_the_operation_and_retry_as_an_alternative() {
    let rig = Rig::new(quick_world(45));
    let run = json!({ "command": "upgrade", "arguments": { "version": "24.10.14" } });
    let data = json!({ "cluster": "prod", "strategy": "Command", "run": run });
    let request = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };

    let worker = rig.worker(0);
    let mailbox = Mailbox::default();
    let accepts = Accepts::new(&mailbox, &worker.writer.worker);
    let (_stop, stopped) = watch::channel(Stop::No);
    let (_end, ending) = watch::channel(false);
    tokio::spawn(notifier(&rig, &worker.writer, vec![addressee("a", Arc::new(accepts))]).run(ending));
    tokio::spawn(worker.run_with(Arc::new(UndrainFails), StartPoint::CheckpointOrBeginning, stopped));
    tokio::time::sleep(AT_ONCE).await;

    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![request]).await.unwrap();
    let alert = mailbox.until("needsPerson").await;
    let shown = mailbox.shown();
    assert!(alert.text.contains("Or: to skip after_node"), "{shown}");
    assert!(!alert.command.contains("retry"), "{shown}");
    assert!(alert.subject.contains("command `upgrade"), "{shown}");
    assert!(!alert.subject.contains("restart"), "{shown}");
    for part in ["undrain", "esdb-4", "exit code 3"] {
        assert!(alert.text.contains(part), "{part}\n{shown}");
    }

    // Retries of the hook send no further alerts.
    tokio::time::sleep(2 * QUIET).await;
    assert_eq!(mailbox.moments(), ["started", "needsPerson"], "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn data_loss_is_sent_to_a_channel_that_only_gets_alerts() {
    let rig = rig_with_fault(43, Fault::ComesBackEmpty { node: 0 });
    let mailbox = Mailbox::default();
    let _worker = Process::start(&rig, "w1", 0, |from| {
        let receiver = Accepts::new(&mailbox, from);
        vec![Addressee { on: [Occasion::NeedsPerson].into(), ..addressee("phone", Arc::new(receiver)) }]
    });

    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;

    let last = mailbox.messages().pop().expect("an alert was sent");
    assert_eq!(last.code.as_deref(), Some("dataLost"), "{}", last.text);
    assert_eq!(last.incident, Some(Incident::Trigger), "{}", last.text);
    assert_eq!(last.subject, "prod: esdb-1 LOST ITS DATA: the resize to m6i.xlarge has ended (failed)");
    assert_eq!(mailbox.open_incidents(), last.opens.into_iter().collect::<Vec<_>>(), "the incident stays open");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_goes_down_after_its_update_is_not_dated_by_its_planned_stop() {
    let rig = Rig::new(quick_world(43));
    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 0, &mailbox);
    rig.append(UpdateRequested { dwell_seconds: Some(600.0), ..request("m6i.xlarge") }.into(), 1).await;
    rig.until("NodeUpdated", 1).await;

    // The replica has been updated. Something else stops it again during the delay before the next node.
    let stopped = rig.clock.wall();
    rig.fleet.stop(&rig.world.with(|w| w.instance_of(3).clone())).await.unwrap();
    tokio::time::sleep(QUIET).await;
    rig.append(CancelRequested::default().into(), 2).await;

    let down = mailbox.until("ended").await.down;
    assert_eq!(down.len(), 1, "{down:?}");
    assert_eq!(down[0].node.as_str(), "esdb-4", "{down:?}");
    assert!(down[0].since >= Some(stopped), "{down:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_cancelled_update_leaves_an_incident_open_for_a_group_problem() {
    type Change = fn(&mut World);

    // What happens after the cancellation, and the codes of the warnings and alerts that it causes.
    let rows: [(Change, &[&str]); 3] = [
        (|_| {}, &[]),
        (|w| _ = w.facts_mut().denied.insert("ResumeProcesses".into()), &["groupNotResumed"]),
        (|w| w.group_mut("db").unwrap().suspended.clear(), &["groupSuspensionLifted", "groupNotResumed"]),
    ];

    for (change, expected) in rows {
        let rig = Rig::new(quick_world(44));
        rig.world.with(|w| _ = w.add_to_group("db", 0..4));

        let worker = rig.worker(0);
        let mailbox = Mailbox::default();
        let accepts = Accepts::new(&mailbox, &worker.writer.worker);
        let (_stop, stopped) = watch::channel(Stop::No);
        let (_end, ending) = watch::channel(false);
        tokio::spawn(notifier(&rig, &worker.writer, vec![addressee("a", Arc::new(accepts))]).run(ending));
        tokio::spawn(with_group_access(worker, GroupAccess::Suspend).run(StartPoint::CheckpointOrBeginning, stopped));

        rig.append(request("m6i.xlarge").into(), 1).await;
        // A group that is resumed must find its member stopped.
        rig.world.until(|w| (w.instance_state(3) == InstanceState::Stopped).then_some(())).await;
        rig.world.with(change);
        rig.append(CancelRequested::default().into(), 2).await;

        let ended = mailbox.until("ended").await;
        let warnings: Vec<&str> = ended.warnings.iter().map(|warning| warning.code).collect();
        assert_eq!(warnings, expected, "{}", mailbox.shown());

        let mut alerts = mailbox.codes();
        alerts.dedup();
        assert_eq!(alerts, expected, "{}", mailbox.shown());

        let expected_open = if expected.is_empty() { 0 } else { 1 };
        assert_eq!(mailbox.open_incidents().len(), expected_open, "{}", mailbox.shown());

        let suggests_retry = |message: &Message| message.command.contains("retry");
        assert!(!mailbox.messages().iter().any(suggests_retry), "a cancelled update refuses it: {}", mailbox.shown());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_aws_scheduled_event_is_sent_once_and_opens_no_incident() {
    let rig = Rig::new(quick_world(44));
    let mailbox = Mailbox::default();
    let mut first = rig.worker(0);
    let mut second = rig.worker(1);
    first.writer.worker = "w1".into();
    second.writer.worker = "w2".into();
    for worker in [&first, &second] {
        let receiver = Accepts::new(&mailbox, &worker.writer.worker);
        tokio::spawn(look_out_for_aws(worker.clone(), vec![addressee("a", Arc::new(receiver))]));
    }

    tokio::time::sleep(QUIET).await;
    assert_eq!(mailbox.messages().len(), 0, "{}", mailbox.shown());

    // Both workers poll for an hour after AWS has scheduled a retirement.
    let schedule_retirement = |w: &mut World| {
        let not_before = Some("2026-01-15T02:00:00Z".parse().unwrap());
        let code = "instance-retirement".to_owned();
        let description = "degraded hardware".to_owned();
        w.facts_mut().instances[1].events = vec![ScheduledEvent { code, description, not_before }];
    };
    rig.world.with(schedule_retirement);
    tokio::time::sleep(Duration::from_secs(3600)).await;

    let sent = mailbox.messages();
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].incident, None);
    assert_eq!(sent[0].code.as_deref(), Some("scheduledEvent"));
    assert!(sent[0].subject.contains("retire"), "{}", mailbox.shown());
    assert!(sent[0].subject.contains("esdb-2"), "{}", mailbox.shown());
    assert_eq!(sent[0].command, "esdb-rollout start --cluster prod --strategy Ec2InstanceRestart --nodes esdb-2");

    let known = events_of_aws(&*rig.log, &"prod".into(), rig.clock.wall()).await.unwrap();
    assert_eq!(known.iter().map(|event| event.node.as_str()).collect::<Vec<_>>(), ["esdb-2"]);

    // Running that command moves the node, which clears the event.
    let restart = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart", "nodes": ["esdb-2"] });
    rig.run_to_end(serde_json::from_value(restart).unwrap(), LIMIT).await.assert_completed();
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(events_of_aws(&*rig.log, &"prod".into(), rig.clock.wall()).await, Ok(vec![]));
    assert_eq!(mailbox.messages().len(), 1, "{}", mailbox.shown());
}

/// `not_before` is the earliest start, so the event is most urgent once that time has passed.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_due_reboot_event_stays_visible_until_the_advised_reboot_clears_it() {
    let rig = Rig::new(quick_world(39));
    let cluster = "prod".into();
    let worker = rig.worker(0);
    let not_before = Some(rig.clock.wall() - Duration::from_secs(60));
    let event = ScheduledEvent { code: "system-reboot".into(), description: String::new(), not_before };
    rig.world.with(|w| w.facts_mut().instances[1].events = vec![event]);

    let poll_events = async || {
        tokio::time::sleep(Duration::from_secs(60)).await;
        look_for_events_of_aws(&worker, &cluster).await.unwrap();
        events_of_aws(&*rig.log, &cluster, rig.clock.wall()).await.unwrap()
    };
    let [due] = &poll_events().await[..] else { panic!("the event is not listed") };
    assert!(due.what(rig.clock.wall()).contains("at any moment"), "{due:?}");
    assert_eq!(
        due.command(&cluster).to_string(),
        "esdb-rollout start --cluster prod --strategy Ec2InstanceReboot --nodes esdb-2"
    );

    rig.fleet.reboot(&due.instance).await.unwrap();
    assert_eq!(poll_events().await, []);
}

/// When the process that continues after a crash is started.
#[derive(Clone, Copy)]
enum Started {
    BeforeTheCrash,
    AfterTheCrash,
}

/// The messages that arrive if a worker crashes at point `at` and the worker `next` continues. Returns `None` if the
/// update has fewer points.
async fn crash_at(at: usize, next: &str, started: Started) -> Option<Mailbox> {
    let rig = expired_credentials(32);
    let mailbox = Mailbox::default();
    let crash = CrashPoint::new(Some(at));
    let dying = with_crash_point(&rig, "w1", 0, &mailbox, &crash);

    // The delay keeps the update running for long enough to report its recovery.
    rig.append(UpdateRequested { dwell_seconds: Some(10.0), ..request("m6i.xlarge") }.into(), 1).await;

    // Let the first worker acquire the lease.
    rig.until("WorkerAssigned", 1).await;
    let standby = match started {
        Started::BeforeTheCrash => Some(healthy(&rig, next, 1, &mailbox)),
        Started::AfterTheCrash => None,
    };

    let ends_without_a_crash = async {
        mailbox.until("ended").await;
        tokio::time::sleep(AT_ONCE).await;
    };
    tokio::select! {
        () = crash.crashed.notified() => {}
        () = ends_without_a_crash => return None,
    }

    dying.kill().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let _next = standby.unwrap_or_else(|| healthy(&rig, next, 1, &mailbox));
    rig.until_end(LIMIT).await;

    // A duplicate of the last message is sent once the first worker's lease has expired.
    mailbox.until("ended").await;
    tokio::time::sleep(2 * LEASE).await;
    Some(mailbox)
}

/// Crashes a worker at each point in turn. Returns the number of points and of duplicates.
async fn crash_at_each_point(next: &str, started: Started) -> (usize, usize) {
    let mut at = 0;
    let mut repeated = 0;
    while let Some(mailbox) = crash_at(at, next, started).await {
        let (sent, repeats) = mailbox.sent();
        let context = format!("crashed at point {at}, {next} continues\n{}", mailbox.shown());
        for moment in Occasion::ALL.map(Occasion::name) {
            assert!(sent.contains(&moment), "{moment} was never sent: {context}");
        }
        assert!(repeats <= 1, "{repeats} repeats: {context}");

        repeated += repeats;
        at += 1;
    }
    (at, repeated)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_crash_during_delivery_loses_nothing_and_causes_at_most_one_duplicate() {
    let (points, repeats) = crash_at_each_point("w1", Started::AfterTheCrash).await;

    // One point is the initial checkpoint. Each of the four messages adds a claim, a delivery and a confirmation. A
    // crash before the confirmation causes a duplicate.
    assert_eq!(points, 13);
    assert_eq!(repeats, 4);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn another_worker_continues_after_a_crash_during_delivery() {
    // The lease moves to the second worker while EC2 rejects all calls, so the first does not send every message.
    let (points, repeats) = crash_at_each_point("w2", Started::BeforeTheCrash).await;
    assert!(points >= 4, "{points} points");
    assert!(repeats >= 1, "{repeats} repeats at {points} points");
}

/// A planned update can wait days for its maintenance window.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn started_is_sent_when_the_first_node_is_selected() {
    let rig = Rig::new(quick_world(42));
    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 0, &mailbox);
    let window = Window { cron: "10 0 * * *".into(), minutes: 60, time_zone: "UTC".into() };
    rig.append(UpdateRequested { window: Some(window), ..request("m6i.xlarge") }.into(), 1).await;
    rig.until("UpdatePlanned", 1).await;

    let sent = mailbox.until("started").await;
    let stream = rig.read().await;
    let selected = stream.times_of("NodeSelected")[0];
    let opens: jiff::Timestamp = "2026-01-01T00:10:00Z".parse().unwrap();
    assert!(selected >= opens, "{stream}");
    assert!(sent.at >= selected, "{selected}\n{}", mailbox.shown());
    assert!(sent.at.duration_since(selected).unsigned_abs() < AT_ONCE, "{selected}\n{}", mailbox.shown());
    assert_eq!(mailbox.moments(), ["started"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_the_lease_holder_sends() {
    let rig = expired_credentials(33);
    let mailbox = Mailbox::default();
    let _workers: Vec<Process> =
        ["w1", "w2", "w3"].iter().zip(0..).map(|(name, number)| healthy(&rig, name, number, &mailbox)).collect();
    tokio::time::sleep(Duration::from_secs(30)).await;

    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;

    assert_eq!(mailbox.moments(), ["started", "needsPerson", "goesOn", "ended"], "{}", mailbox.shown());
    for (from, message) in mailbox.0.lock().unwrap().iter() {
        assert_eq!(message.worker.as_ref(), Some(from), "{}", message.text);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failing_channel_blocks_neither_other_channels_nor_the_update() {
    let undisturbed = expired_credentials(34);
    let rig = expired_credentials(34);
    let undisturbed_stream = undisturbed.run_to_end(request("m6i.xlarge"), LIMIT).await;

    let mailbox = Mailbox::default();
    let late = Mailbox::default();
    let _worker = Process::start(&rig, "w1", 0, |from| {
        let accepts = Accepts::new(&mailbox, from);
        let refuses = FailsAtFirst { failures_left: AtomicUsize::new(4), mailbox: late.clone() };
        vec![
            addressee("hangs", Arc::new(Hangs)),
            addressee("refuses", Arc::new(refuses)),
            addressee("takes", Arc::new(accepts)),
        ]
    });

    rig.append(request("m6i.xlarge").into(), 1).await;
    let stream = rig.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;

    // The other channels get every message, without duplicates.
    assert_eq!(mailbox.moments(), ["started", "needsPerson", "goesOn", "ended"], "{}", mailbox.shown());
    assert_eq!(late.sent(), (vec!["started", "needsPerson", "goesOn", "ended"], 0), "{}", late.shown());

    // The update has the same events, and takes about as long.
    let duration = |stream: &Snapshot| {
        let recorded = stream.recorded();
        recorded.last().unwrap().at.duration_since(recorded[0].at).as_secs_f64()
    };
    let delay = duration(&stream) - duration(&undisturbed_stream);
    assert_eq!(stream.outline(), undisturbed_stream.outline());
    assert!(delay.abs() < 30.0, "{delay} s");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_undelivered_alert_is_retried_every_five_minutes() {
    // Five minutes, and some tolerance.
    const MAX_GAP_SECONDS: u64 = 310;

    let rig = rig_with_fault(41, Fault::CredentialsExpire { for_: Duration::from_secs(4 * 3600) });
    let calls = Arc::new(Mutex::new(Vec::new()));
    let _worker = Process::start(&rig, "w1", 0, |_| vec![addressee("unmoved", Arc::new(RejectsAlerts(calls.clone())))]);

    rig.append(request("m6i.xlarge").into(), 1).await;
    tokio::time::sleep(Duration::from_secs(3 * 3600)).await;

    let calls = calls.lock().unwrap().clone();
    let gaps: Vec<u64> = calls.windows(2).map(|two| (two[1] - two[0]).as_secs()).collect();
    assert!(gaps.len() > 30, "{gaps:?}");
    assert!(gaps.iter().all(|gap| *gap <= MAX_GAP_SECONDS), "{gaps:?}");
    assert!(calls.last().unwrap().elapsed().as_secs() <= MAX_GAP_SECONDS, "the retries stopped\n{gaps:?}");
}

/// The worst case: the event store runs on the cluster that is being updated.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_alert_is_sent_from_memory_while_the_store_is_unavailable() {
    let world = Rig::new(quick_world(35));
    let away = Arc::new(Away::default());
    let rig = tapped(&world, away.clone());
    let mailbox = Mailbox::default();
    let _workers = (healthy(&rig, "w1", 0, &mailbox), healthy(&rig, "w2", 1, &mailbox));

    // The event store becomes unavailable while a node is down.
    world.append(request("m6i.xlarge").into(), 1).await;
    world.until("InstanceStopRequested", 1).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    away.0.store(true, Ordering::SeqCst);
    let started = world.clock.now();

    let alert = mailbox.until("needsPerson").await;
    let after = world.clock.now().since(started);
    assert!(after < Duration::from_secs(90), "{after:?}\n{}", alert.text);
    assert_eq!(alert.code.as_deref(), Some("storeAway"));
    assert_eq!(alert.incident, Some(Incident::Trigger));
    assert!(
        alert.command.starts_with("aws ec2 start-instances --region eu-west-1 --instance-ids i-"),
        "{}",
        alert.text
    );

    // The workers cannot coordinate, so each sends the alert once.
    tokio::time::sleep(2 * QUIET).await;
    let sent = |moment: &str| mailbox.moments().iter().filter(|m| **m == moment).count();
    assert_eq!(sent("needsPerson"), 2, "{}", mailbox.shown());
    assert_eq!(mailbox.senders().len(), 2, "{}", mailbox.shown());

    // When the event store is back, the alert is resolved and is not repeated.
    away.0.store(false, Ordering::SeqCst);
    world.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;
    println!("{}", mailbox.shown());
    assert_eq!(sent("needsPerson"), 2, "{}", mailbox.shown());
    assert_eq!(sent("ended"), 1, "{}", mailbox.shown());
    let resolved = mailbox.messages().iter().any(|message| message.incident == Some(Incident::Resolve));
    assert!(resolved, "{}", mailbox.shown());
    assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
}

/// An operator who has acknowledged the first incident is still alerted for the second.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_second_problem_opens_its_own_incident() {
    let world = expired_credentials(39);
    let away = Arc::new(Away::default());
    let rig = tapped(&world, away.clone());
    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 0, &mailbox);
    world.append(request("m6i.xlarge").into(), 1).await;

    mailbox.until("needsPerson").await;
    away.0.store(true, Ordering::SeqCst);
    tokio::time::sleep(QUIET).await;
    let codes = mailbox.codes();
    assert_eq!(codes.len(), 2, "{}", mailbox.shown());
    assert_eq!(codes[1], "storeAway", "{}", mailbox.shown());
    assert_eq!(mailbox.open_incidents().len(), 2, "{}", mailbox.shown());

    away.0.store(false, Ordering::SeqCst);
    world.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;
    assert!(mailbox.open_incidents().is_empty(), "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn every_running_worker_sends_a_test_message() {
    let rig = Rig::new(quick_world(41));
    let ask = async |number: u128| {
        let writer = rig.worker(number).writer;
        let started = rig.clock.now();
        let channels = vec!["a".to_owned(), "b".to_owned()];
        let (workers, outcomes) = ask_workers(&*rig.log, &*rig.clock, &writer, channels).await.unwrap();
        (workers, outcomes, rig.clock.now().since(started))
    };

    // No worker is running yet.
    let (workers, outcomes, took) = ask(90).await;
    assert!(workers.is_empty(), "{workers:?}");
    assert!(outcomes.is_empty(), "{} outcomes", outcomes.len());
    assert!(took < Duration::from_secs(15), "{took:?}");

    let mailbox = Mailbox::default();
    let _workers = (healthy(&rig, "w1", 0, &mailbox), healthy(&rig, "w2", 1, &mailbox));
    tokio::time::sleep(AT_ONCE).await;
    assert_eq!(mailbox.moments(), [""; 0], "workers ignore a test that is over");

    // Both workers respond. They have channel `a`, but no channel `b`.
    let (workers, outcomes, took) = ask(91).await;
    assert_eq!(workers.len(), 2, "{workers:?}");
    assert!(took < Duration::from_secs(5), "{took:?}");

    let deliveries: Vec<_> = outcomes
        .iter()
        .map(|TrialOutcome { receiver, taken, worker, .. }| (&**receiver, *taken, worker.clone()))
        .collect();
    assert_eq!(deliveries, [("a", true, Some("w1".into())), ("a", true, Some("w2".into()))]);
    assert!(mailbox.messages().iter().all(|message| message.test), "{}", mailbox.shown());
    assert_eq!(mailbox.senders().len(), 2, "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unresponsive_lease_holder_is_reported_by_another_worker() {
    let rig = Rig::new(quick_world(36));
    let mailbox = Mailbox::default();
    let holder = healthy(&rig, "w1", 0, &mailbox);
    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.until("InstanceStopRequested", 1).await;
    mailbox.until("started").await;
    holder.kill().await;

    // This worker runs only a notifier, so it cannot take the update over.
    let mut writer = rig.worker(1).writer;
    writer.worker = WorkerName::from("w2");
    let accepts = Accepts::new(&mailbox, &writer.worker);
    let (_end, ending) = watch::channel(false);
    let notifying = tokio::spawn(notifier(&rig, &writer, vec![addressee("a", Arc::new(accepts))]).run(ending));

    let alert = mailbox.until("needsPerson").await;
    assert_eq!(alert.code.as_deref(), Some("noWorker"), "{}", alert.text);
    assert!(alert.text.contains("worker w1"), "{}", alert.text);
    assert_eq!(alert.down.len(), 1, "{}", alert.text);
    notifying.abort();

    // This worker takes the update over.
    let _other = healthy(&rig, "w3", 2, &mailbox);
    rig.until_end(LIMIT).await;
    tokio::time::sleep(QUIET).await;

    println!("{}", mailbox.shown());
    assert_eq!(mailbox.sent(), (vec!["started", "needsPerson", "goesOn", "ended"], 0), "{}", mailbox.shown());

    let took_over = |message: &&Message| {
        message.subject == "prod: worker w3 took over the resize to m6i.xlarge from unresponsive worker w1"
    };
    assert_eq!(mailbox.messages().iter().filter(took_over).count(), 1, "{}", mailbox.shown());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_new_channel_is_not_notified_of_past_updates() {
    let rig = Rig::new(quick_world(37));
    rig.run_to_end(request("m6i.xlarge"), LIMIT).await;

    let mailbox = Mailbox::default();
    let _worker = healthy(&rig, "w1", 1, &mailbox);
    tokio::time::sleep(QUIET).await;
    assert_eq!(mailbox.moments(), [""; 0]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_channel_that_has_missed_many_updates_hears_of_the_last_five() {
    let rig = Rig::new(quick_world(37));
    let mailbox = Mailbox::default();

    // The channel gets its checkpoint.
    let worker = healthy(&rig, "w1", 0, &mailbox);
    tokio::time::sleep(QUIET).await;
    worker.kill().await;

    // A worker without a notifier runs nine updates, with the ids 1 to 9.
    let (worker, _stop) = rig.spawn(1);
    for number in 1..=9 {
        let rig = Rig { update: esdb_rollout::domain::ids::UpdateId(Uuid::from_u128(number)), ..rig.share() };
        rig.append(request("m6i.large").into(), 1).await;
        rig.until_end(LIMIT).await;
        tokio::time::sleep(AT_ONCE).await;
    }
    worker.abort();

    let _worker = healthy(&rig, "w1", 2, &mailbox);
    tokio::time::sleep(10 * QUIET).await;

    let ended = mailbox.messages().into_iter().filter(|message| message.moment == "ended");
    let last_digits: String = ended.filter_map(|message| json!(message)["update"].as_str()?.chars().last()).collect();
    assert_eq!(last_digits, "56789", "{}", mailbox.shown());
}

#[test]
fn the_documented_configurations_are_valid() {
    let page = concat!(include_str!("../../docs/how-to/alerts.md"), include_str!("../../docs/how-to/monitor.md"));
    let blocks: Vec<&str> = page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(blocks.len() > 3);

    for block in blocks {
        let text = format!("{block}\n[clusters.prod]\nseeds = [\"a\"]\n");
        esdb_rollout::config::Config::parse("x.toml".as_ref(), &text).unwrap_or_else(|e| panic!("{e}\n{block}"));
    }
}

/// Counts the notifier's calls to the event store.
#[derive(Default)]
struct Counted(AtomicUsize);

#[async_trait]
impl Tap for Counted {
    async fn before(&self, _kind: Kind, _to: &str) -> usize {
        self.0.fetch_add(1, Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_idle_notifier_reads_once_a_minute() {
    let rig = Rig::new(quick_world(38));
    rig.run_to_end(request("m6i.xlarge"), LIMIT).await;

    let counted = Arc::new(Counted::default());
    let writer = rig.worker(1).writer;
    let accepts = Accepts::new(&Mailbox::default(), &writer.worker);
    let notifying = notifier(&tapped(&rig, counted.clone()), &writer, vec![addressee("a", Arc::new(accepts))]);
    let (_end, ending) = watch::channel(false);
    tokio::spawn(notifying.run(ending));

    tokio::time::sleep(Duration::from_secs(60)).await;
    let before = counted.0.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(600)).await;
    let calls = counted.0.load(Ordering::SeqCst) - before;
    assert!((9..=11).contains(&calls), "{calls} in ten minutes");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_takeover_from_an_apply_asks_for_no_restart() {
    let rig = Rig::new(quick_world(46));
    let mailbox = Mailbox::default();
    let killed = healthy(&rig, "laptop-apply-0a1b2c3d", 0, &mailbox);
    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.until("InstanceStopped", 1).await;

    killed.kill().await;
    let _next = healthy(&rig, "w2", 1, &mailbox);

    let text = mailbox.until("goesOn").await.text;
    assert!(text.contains("took over"), "{text}");
    assert!(!text.contains("restart"), "{text}");
}
