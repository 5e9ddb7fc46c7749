//! Checks that alerts, metrics, `status`, the page and the report agree on a problem for as long as it lasts. Each
//! fault that `rehearse` supports is injected in virtual time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::cli::heard::told;
use esdb_rollout::config::notify::Occasion;
use esdb_rollout::config::{Config, parse};
use esdb_rollout::domain::ids::{Revision, StreamName};
use esdb_rollout::notify::{Addressee, Message, NotTaken, Notifier, Receiver};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::serve::{Access, beside};
use esdb_rollout::sim::model::{Fault, WorldConfig};
use esdb_rollout::views::trouble::Account;
use esdb_rollout::worker::{StartPoint, Stop, Worker};
use esdb_rollout_rig::{Rig, request, world};
use serde_json::{Value, json};
use tokio::sync::watch;
use uuid::Uuid;

use crate::support::free_addresses;

const TARGET: &str = "m6i.xlarge";

/// The polling interval. It is shorter than a failed start attempt, so the test observes each one.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum age of the data that a worker serves.
const MAX_STALENESS: Duration = Duration::from_secs(2);

/// How long the test observes a problem that does not resolve itself.
const WATCHED_FOR: Duration = Duration::from_secs(5 * 60);

/// The deadline for an alert.
const ALERT_DEADLINE: Duration = Duration::from_secs(30);

/// The deadline for an alert about an unresponsive event store or worker. `status` shows such a problem immediately,
/// but the alert is sent only after a minute.
const UNRESPONSIVE_ALERT_DEADLINE: Duration = Duration::from_secs(90);

/// The faults that need an operator's attention, at least temporarily.
const NEED_ATTENTION: [&str; 10] = [
    "capacity-both-ways",
    "credentials-expire",
    "foreign-stop",
    "foreign-type",
    "kms",
    "no-rejoin",
    "scheduled-stop",
    "stop-hangs",
    "store-hangs",
    "store-lost",
];

fn configured() -> Config {
    let text = "[store]\nconnection = \"esdb://10.0.1.1:2113\"\n[clusters.prod]\nseeds = [\"10.0.1.1:2113\"]\n";
    parse("x.toml".as_ref(), text).unwrap()
}

/// The parts of a diagnosis that all outputs must agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Diagnosis {
    node: Option<String>,
    code: String,
    remedy: Option<String>,
}

impl Diagnosis {
    fn from_status(account: &Account) -> Option<Self> {
        let trouble = account.trouble.as_ref()?;
        let node = trouble.node.as_ref().map(ToString::to_string);
        Some(Self { node, code: trouble.why.code.clone(), remedy: trouble.why.remedy.clone() })
    }

    fn from_json(trouble: &Value) -> Option<Self> {
        let text = |field: &str| trouble[field].as_str().map(str::to_owned);
        Some(Self { node: text("node"), code: text("code")?, remedy: text("remedy") })
    }
}

/// Returns the update's last revision and what `status` currently reports.
async fn status(rig: &Rig) -> (Revision, Account) {
    loop {
        // Retry, because the event store is occasionally without a leader.
        if let Ok(loaded) = told(&*rig.log, &*rig.clock, &configured(), rig.update).await {
            return (loaded.followed.history.last().unwrap().revision, loaded.account(&*rig.clock));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// A notification channel that immediately compares each alert with `status`.
struct CheckingChannel {
    rig: Rig,
    received: Arc<Mutex<Vec<Message>>>,
}

#[async_trait]
impl Receiver for CheckingChannel {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        if message.moment == "needsPerson" {
            let (_, account) = status(&self.rig).await;
            let diagnosis = Diagnosis::from_status(&account).unwrap_or_else(|| panic!("{}\n{account}", message.text));
            let alerted = (message.code.clone().unwrap(), message.remedy.clone());
            assert_eq!(alerted, (diagnosis.code, diagnosis.remedy), "{}\n{account}", message.text);
            let names_it = diagnosis.node.is_none_or(|node| message.subject.contains(&node) || message.down.is_empty());
            assert!(names_it, "{}\n{}\n{account}", message.subject, message.text);
        }
        self.received.lock().unwrap().push(message.clone());
        Ok("ok".to_owned())
    }
}

/// Creates a notifier that runs alongside this worker.
fn notifier(rig: &Rig, worker: &Worker, received: &Arc<Mutex<Vec<Message>>>) -> Notifier {
    let addressee = Addressee {
        name: "ann".into(),
        clusters: BTreeSet::new(),
        on: Occasion::ALL.into(),
        receiver: Arc::new(CheckingChannel { rig: rig.share(), received: received.clone() }),
    };
    Notifier {
        writer: worker.writer.clone(),
        clusters: vec!["prod".into()],
        log: rig.log.clone(),
        clock: rig.clock.clone(),
        addressees: vec![addressee],
        heartbeat: None,
    }
}

/// Returns the text of an HTML page in lower case, without tags.
fn read(html: &str) -> String {
    let text: String = html.split('<').filter_map(|part| part.split_once('>')).map(|(_, text)| text).collect();
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&").to_lowercase()
}

struct Page {
    at: SocketAddr,
    client: reqwest::Client,
}

impl Page {
    async fn get(&self, path: &str) -> String {
        let answer = self.client.get(format!("http://{}{path}", self.at)).send().await.unwrap();
        answer.error_for_status().unwrap().text().await.unwrap()
    }

    /// Lists the places where the page, the metrics or the report disagree with `status`.
    async fn contradicts(&self, rig: &Rig, account: &Account) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut check = |check: bool, found: &str| {
            if !check {
                wrong.push(found.to_owned());
            }
        };

        let diagnosis = Diagnosis::from_status(account);
        let clusters: Value = serde_json::from_str(&self.get("/api/clusters").await).unwrap();
        let cluster = &clusters["clusters"][0];
        check(
            Diagnosis::from_json(&cluster["update"]["trouble"]) == diagnosis,
            &format!("the page: {}", cluster["update"]),
        );
        let down = cluster["outOfService"].as_array().unwrap();
        check(down.iter().all(|down| down["comesBack"] == diagnosis.is_none()), &format!("the page: {down:?}"));

        let metrics = self.get("/metrics").await;
        let is_parked = metrics.contains("esdb_rollout_updates{cluster=\"prod\",state=\"parked\"} 1\n");
        let is_told = |line: &&str| line.starts_with("esdb_rollout_trouble{") && line.ends_with(" 1");

        // This status has no poll of the nodes, which alone shows a lost quorum while it lasts.
        let series = metrics.lines().filter(is_told).filter(|line| !line.contains("quorumLost"));
        let series: BTreeSet<String> = series.map(str::to_owned).collect();
        let alerts = account.status.alerts().map(|alert| (alert.node.as_ref().map(|node| node.as_str()), &alert.code));
        let own = diagnosis.iter().map(|Diagnosis { node, code, .. }| (node.as_deref(), code));
        let wanted = alerts.chain(own).map(|(node, code)| {
            let node = node.unwrap_or_default();
            format!("esdb_rollout_trouble{{cluster=\"prod\",node=\"{node}\",code=\"{code}\"}} 1")
        });
        let is_blocked = diagnosis.as_ref().is_some_and(|diagnosis| diagnosis.code != "voterDown");
        check(is_parked == is_blocked && series == wanted.collect(), &format!("the metrics: {series:?}"));

        if let Some(trouble) = &account.trouble {
            let report = read(&self.get(&format!("/api/updates/{}/report", rig.update)).await);
            // A step without a text replaces a remedy that only gives its command.
            let command = account.problem().and_then(|problem| problem.command.as_ref());
            let is_bare = account.status.steps.iter().any(|s| s.text.is_none() && s.command.as_ref() == command);
            let advice = if is_bare { command } else { trouble.why.remedy.as_ref() };
            for part in [Some(&trouble.title), advice].into_iter().flatten() {
                check(report.contains(&part.to_lowercase().replace('`', "")), &format!("the report lacks: {part}"));
            }
        }
        wrong
    }
}

/// An application that writes to the same event store every second and records when each write was acknowledged.
#[derive(Clone, Default)]
struct Application(Arc<Mutex<Vec<jiff::Timestamp>>>);

impl Application {
    async fn run(self, rig: Rig) {
        let stream = StreamName::from("orders-1");
        for number in 0_u64.. {
            let data = json!({ "number": number });
            let event = NewEvent {
                id: Uuid::from_u128(0xace_0000 + u128::from(number)),
                event_type: "Ordered".into(),
                data,
                metadata: Value::Null,
            };
            let expected = Expected::after(number.checked_sub(1).map(Revision));

            // Retrying the same event is idempotent.
            while rig.log.append(&stream, expected, vec![event.clone()]).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            self.0.lock().unwrap().push(rig.clock.wall());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Returns the start and end of the longest write gap.
    fn longest_wait(&self) -> (jiff::Timestamp, jiff::Timestamp) {
        let written = self.0.lock().unwrap();
        written.windows(2).map(|two| (two[0], two[1])).max_by_key(|(from, to)| to.duration_since(*from)).unwrap()
    }
}

/// Runs an update with a fault until it finishes or a problem has lasted for [`WATCHED_FOR`]. Returns whether it needed
/// an operator.
async fn run_with_fault(name: &str) -> bool {
    let mut config = WorldConfig { load_bytes_per_second: 50_000, initial_log_bytes: 10_000_000, ..world(31) };
    if name.starts_with("store-") {
        // The event store recovers when the current node does. Slow the start, so that an alert is due before then.
        config.ec2_start = Duration::from_secs(60);
    }

    let faults = Fault::by_name(name, &config, TARGET).into_iter().collect();
    let rig = Rig::new(WorldConfig { faults, ..config });
    let at: SocketAddr = free_addresses(1)[0].to_string().parse().unwrap();
    let worker = beside(rig.worker(0), &configured(), at, Access::new(at, None).unwrap());
    let page = Page { at, client: reqwest::Client::new() };
    let alerts = Arc::new(Mutex::new(Vec::new()));
    let (_end, ending) = watch::channel(false);
    let (_stop, stopped) = watch::channel(Stop::No);
    let notifying = tokio::spawn(notifier(&rig, &worker, &alerts).run(ending));
    rig.append(request(TARGET).into(), 1).await;

    let working = tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));
    let application = Application::default();
    let writing = tokio::spawn(application.clone().run(rig.share()));

    let mut needed = false;
    let mut before: Option<Account> = None;
    let mut since = rig.clock.now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let before_that = status(&rig).await;
        tokio::time::sleep(MAX_STALENESS).await;
        let (revision, account) = status(&rig).await;
        let wrong = page.contradicts(&rig, &account).await;
        let (after, still) = status(&rig).await;
        let key = |account: &Account| account.trouble.as_ref().map(|trouble| trouble.key.clone());

        // Compare only while the state is stable, because the page may lag behind a change.
        let held_still = before_that.0 == revision && key(&before_that.1) == key(&account);
        let holds_still = held_still && revision == after && key(&account) == key(&still);
        assert!(!holds_still || wrong.is_empty(), "{name}\n{}\n{account}", wrong.join("\n"));

        if account.progress.waiting.is_none() {
            break;
        }

        let now = rig.clock.now();
        let shown = || format!("{name}: {revision} to {after}\n{account}\n{:?}", alerts.lock().unwrap());
        if let Some(before) = before.filter(|before| before.trouble.is_some()) {
            // Retries do not clear the problem. It lasts until the node is back in service. An event store outage
            // ends when the store recovers.
            let was_heard = before.trouble.as_ref().is_some_and(|trouble| trouble.is_heard());
            let still_down = before.progress.not_running.iter().any(|n| account.progress.not_running.contains(n));
            assert!(was_heard || !still_down || account.trouble.is_some(), "{}\n{}", shown(), rig.read().await.lines());
            if key(&before) != key(&account) {
                since = now;
            }
        } else {
            since = now;
        }

        if let Some(trouble) = &account.trouble {
            needed = true;
            let lasted = now.since(since);
            let is_told = |message: &Message| message.moment == "needsPerson";
            let within = if trouble.is_heard() { UNRESPONSIVE_ALERT_DEADLINE } else { ALERT_DEADLINE };
            assert!(lasted < within || alerts.lock().unwrap().iter().any(is_told), "{}", shown());
            assert!(!trouble.title.is_empty());
            if lasted > WATCHED_FOR {
                break;
            }
        }
        before = Some(account);
    }

    notifying.abort();
    working.abort();
    writing.abort();
    let alerted = alerts.lock().unwrap().iter().any(|message| message.moment == "needsPerson");
    assert_eq!(alerted, needed, "{name}: {:?}", alerts.lock().unwrap());

    if ["store-lost", "store-hangs"].contains(&name) {
        let report = read(&page.get(&format!("/api/updates/{}/report", rig.update)).await);
        assert_reports_outage(&report, application.longest_wait());
    }
    needed
}

/// Asserts that the report shows the write gap that the application experienced.
fn assert_reports_outage(report: &str, outage: (jiff::Timestamp, jiff::Timestamp)) {
    let (_, reported) =
        report.split_once("the worker could not write to the event store from ").unwrap_or_else(|| panic!("{report}"));
    let (reported, _) = reported.split_once(" utc").unwrap();
    let day = outage.0.strftime("%Y-%m-%d");
    let reported = reported.split(" to ").map(|time| format!("{day}T{time}Z").parse::<jiff::Timestamp>().unwrap());

    let (from, to) = outage;
    for (reported, actual) in reported.zip([from, to]) {
        assert!(
            reported.duration_since(actual).abs().as_secs() <= 15,
            "the report has {reported}, but the gap was {from} to {to}"
        );
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn all_outputs_agree_on_a_problem_while_it_lasts() {
    let mut needed = BTreeSet::new();
    for (name, _) in Fault::NAMES {
        if run_with_fault(name).await {
            needed.insert(*name);
        }
    }
    assert_eq!(needed, BTreeSet::from(NEED_ATTENTION));
}

/// The worker never runs long enough to act on a healthy node, and its supervisor restarts it silently.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn crash_looping_worker_is_reported_and_alerted() {
    for lives in [7, 11] {
        let rig = Rig::new(world(32));
        let alerts = Arc::new(Mutex::new(Vec::new()));
        rig.append(request(TARGET).into(), 1).await;
        let mut codes = Vec::new();
        for number in 0..60 {
            let worker = rig.worker(number);
            let (_end, ending) = watch::channel(false);
            let (_stop, stopped) = watch::channel(Stop::No);
            let notifying = tokio::spawn(notifier(&rig, &worker, &alerts).run(ending));
            let working = tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));
            tokio::time::sleep(Duration::from_secs(lives)).await;
            notifying.abort();
            working.abort();
            let (_, account) = status(&rig).await;
            codes.push(account.trouble.map(|trouble| trouble.why.code));
        }

        let code = Some("workerKeepsEnding".to_owned());
        assert!(codes[10..].iter().all(|seen| *seen == code), "lives {lives} s: {codes:?}");
        assert!(codes.iter().all(|seen| seen.is_none() || *seen == code), "lives {lives} s: {codes:?}");

        let (_, account) = status(&rig).await;
        assert!(account.to_string().contains("worker w1 restarted "), "{account}");

        let alerts = alerts.lock().unwrap();
        let called = alerts.iter().filter(|message| message.moment == "needsPerson");
        assert_eq!(
            called.map(|message| message.code.clone()).collect::<Vec<_>>(),
            [code],
            "lives {lives} s: {alerts:#?}"
        );
    }
}
