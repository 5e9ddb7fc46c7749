//! Checks that alerts, metrics, `status`, the page and the report agree on a problem for as long as it lasts. Each
//! fault that `rehearse` supports is injected in virtual time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::cli::Client;
use esdb_rollout::cli::heard::observe;
use esdb_rollout::config::Config;
use esdb_rollout::config::notify::Occasion;
use esdb_rollout::domain::ids::{Revision, StreamName};
use esdb_rollout::notify::{Addressee, Message, NotTaken, Notifier, Receiver};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::serve::{Access, beside};
use esdb_rollout::sim::model::{Fault, WorldConfig};
use esdb_rollout::views::trouble::{UpdateStatus, is_observed};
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
    Config::parse("x.toml".as_ref(), text).unwrap()
}

/// The parts of a diagnosis that all outputs must agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Diagnosis {
    node: Option<String>,
    code: String,
    remedy: Option<String>,
}

impl Diagnosis {
    fn from_status(account: &UpdateStatus) -> Option<Self> {
        let trouble = account.trouble.as_ref()?;
        let node = trouble.node.as_ref().map(ToString::to_string);
        Some(Self { node, code: trouble.why.code.clone(), remedy: trouble.why.remedy.as_deref().map(str::to_owned) })
    }

    fn from_json(trouble: &Value) -> Option<Self> {
        let text = |field: &str| trouble[field].as_str().map(str::to_owned);
        Some(Self { node: text("node"), code: text("code")?, remedy: text("remedy") })
    }
}

/// Returns the update's last revision and what `status` currently reports.
async fn status(rig: &Rig) -> (Revision, UpdateStatus) {
    loop {
        // Retry, because the event store is occasionally without a leader.
        if let Ok(loaded) = observe(rig.update, Client::new(&configured(), &*rig.log, &*rig.clock)).await {
            return (loaded.tracked.history.recorded().last().unwrap().revision, loaded.status(&*rig.clock));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn is_alert(message: &Message) -> bool {
    message.moment == "needsPerson"
}

/// Identifies the problem that a status reports, if any.
fn problem_key(account: &UpdateStatus) -> Option<&str> {
    account.problem().map(|problem| problem.key.as_str())
}

/// A notification channel that immediately compares each alert with `status`.
struct CheckingChannel {
    rig: Rig,
    received: Arc<Mutex<Vec<Message>>>,
}

#[async_trait]
impl Receiver for CheckingChannel {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        if is_alert(message) {
            let (_, account) = status(&self.rig).await;
            let diagnosis = Diagnosis::from_status(&account).unwrap_or_else(|| panic!("{}\n{account}", message.text));
            assert_eq!(message.code.as_ref(), Some(&diagnosis.code), "{}\n{account}", message.text);
            assert_eq!(message.remedy, diagnosis.remedy, "{}\n{account}", message.text);

            // If a node is down, the subject names the node of the diagnosis.
            let names_node = diagnosis.node.is_none_or(|node| message.subject.contains(&node));
            assert!(message.down.is_empty() || names_node, "{}\n{}\n{account}", message.subject, message.text);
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
        changes: Default::default(),
        writer: worker.writer.clone(),
        clusters: vec!["prod".into()],
        log: rig.log.clone(),
        clock: rig.clock.clone(),
        addressees: vec![addressee],
        heartbeat: None,
    }
}

/// Returns the text of an HTML page in lower case, without tags.
fn plain_text(html: &str) -> String {
    let text: String = html.split('<').filter_map(|part| part.split_once('>')).map(|(_, text)| text).collect();
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&").to_lowercase()
}

const TOKEN: &str = "0123456789abcdef";

struct Page {
    at: SocketAddr,
    client: reqwest::Client,
}

impl Page {
    async fn get(&self, path: &str) -> String {
        let answer = self.client.get(format!("http://{}{path}", self.at)).bearer_auth(TOKEN).send().await.unwrap();
        answer.error_for_status().unwrap().text().await.unwrap()
    }

    /// Lists the places where the page, the metrics or the report disagree with `status`.
    async fn contradictions(&self, rig: &Rig, account: &UpdateStatus) -> Vec<String> {
        let mut contradictions = self.in_clusters(account).await;
        contradictions.extend(self.in_metrics(account).await);
        contradictions.extend(self.in_report(rig, account).await);
        contradictions
    }

    /// The page has the same diagnosis. It expects a node to come back by itself exactly if there is no diagnosis.
    async fn in_clusters(&self, account: &UpdateStatus) -> Vec<String> {
        let diagnosis = Diagnosis::from_status(account);
        let clusters: Value = serde_json::from_str(&self.get("/api/clusters").await).unwrap();
        let cluster = &clusters["clusters"][0];

        let mut contradictions = Vec::new();
        if Diagnosis::from_json(&cluster["update"]["trouble"]) != diagnosis {
            contradictions.push(format!("the page: {}", cluster["update"]));
        }

        let down = cluster["outOfService"].as_array().unwrap();
        if down.iter().any(|node| node["comesBack"] != diagnosis.is_none()) {
            contradictions.push(format!("the page: {down:?}"));
        }
        contradictions
    }

    /// The metrics have a series for each alert and for the diagnosis, and count a blocked update as parked.
    async fn in_metrics(&self, account: &UpdateStatus) -> Option<String> {
        let metrics = self.get("/metrics").await;
        let is_parked = metrics.contains("esdb_rollout_updates{cluster=\"prod\",state=\"parked\"} 1\n");
        let is_active_problem = |line: &&str| line.starts_with("esdb_rollout_trouble{") && line.ends_with(" 1");

        // This status has no poll of the nodes, which alone shows a lost quorum while it lasts.
        let series = metrics.lines().filter(is_active_problem).filter(|line| !line.contains("quorumLost"));
        let series: BTreeSet<String> = series.map(str::to_owned).collect();

        let diagnosis = Diagnosis::from_status(account);
        let alerts = account.status.alerts().map(|alert| (alert.node.as_ref().map(|node| node.as_str()), &alert.code));
        let diagnosed = diagnosis.iter().map(|Diagnosis { node, code, .. }| (node.as_deref(), code));
        let expected_series = alerts.chain(diagnosed).map(|(node, code)| {
            let node = node.unwrap_or_default();
            format!("esdb_rollout_trouble{{cluster=\"prod\",node=\"{node}\",code=\"{code}\"}} 1")
        });
        let is_blocked = diagnosis.as_ref().is_some_and(|diagnosis| diagnosis.code != "voterDown");

        if is_parked == is_blocked && series == expected_series.collect() {
            return None;
        }
        Some(format!("the metrics: {series:?}"))
    }

    /// The report has the problem's title and its advice.
    async fn in_report(&self, rig: &Rig, account: &UpdateStatus) -> Vec<String> {
        let Some(trouble) = &account.trouble else { return Vec::new() };
        let report = plain_text(&self.get(&format!("/api/updates/{}/report", rig.update)).await);

        // A step without a text replaces a remedy that only gives its command.
        let command = account.problem().and_then(|problem| problem.command.as_ref());
        let is_bare = account.status.steps.iter().any(|s| s.text.is_none() && s.command.as_ref() == command);
        let advice = if is_bare { command } else { trouble.why.remedy.as_ref() };

        // The report's poll of the nodes may show a lost quorum, which is more urgent.
        let title = if report.contains("the cluster has no quorum") { None } else { Some(&trouble.title) };
        let parts = [title.map(String::as_str), advice.map(|advice| advice.as_str())].into_iter().flatten();
        let missing = parts.filter(|part| !report.contains(&part.to_lowercase().replace('`', "")));
        missing.map(|part| format!("the report lacks: {part}")).collect()
    }
}

/// An application that writes to the same event store every second and records when each write was acknowledged.
#[derive(Clone, Default)]
struct Application(Arc<Mutex<Vec<jiff::Timestamp>>>);

impl Application {
    async fn run(self, rig: Rig) {
        let stream = StreamName::from("orders-1");
        for number in 0..=u64::MAX {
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
    let worker = beside(rig.worker(0), &configured(), Default::default(), at, Access::for_one("ada", TOKEN));
    let page = Page { at, client: reqwest::Client::new() };

    let alerts = Arc::new(Mutex::new(Vec::new()));
    let (_end, ending) = watch::channel(false);
    let (_stop, stopped) = watch::channel(Stop::No);
    let notifying = tokio::spawn(notifier(&rig, &worker, &alerts).run(ending));
    rig.append(request(TARGET).into(), 1).await;

    let working = tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));
    let application = Application::default();
    let writing = tokio::spawn(application.clone().run(rig.share()));

    let mut needed_operator = false;
    let mut previous: Option<UpdateStatus> = None;
    let mut problem_since = rig.clock.now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let (earlier_revision, earlier) = status(&rig).await;
        tokio::time::sleep(MAX_STALENESS).await;
        let (revision, account) = status(&rig).await;
        let contradictions = page.contradictions(&rig, &account).await;
        let (later_revision, later) = status(&rig).await;

        // Compare only while the state is stable, because the page may lag behind a change.
        let was_stable = earlier_revision == revision && problem_key(&earlier) == problem_key(&account);
        let stayed_stable = later_revision == revision && problem_key(&later) == problem_key(&account);
        if was_stable && stayed_stable {
            assert!(contradictions.is_empty(), "{name}\n{}\n{account}", contradictions.join("\n"));
        }

        if account.progress.waiting.is_none() {
            break;
        }

        let now = rig.clock.now();
        let shown = || format!("{name}: {revision} to {later_revision}\n{account}\n{:?}", alerts.lock().unwrap());
        if let Some(previous) = &previous
            && let Some(previous_trouble) = &previous.trouble
        {
            // Retries do not clear the problem. It lasts until the node is back in service. An event store outage
            // ends when the store recovers.
            let is_still_down = previous.progress.not_running.iter().any(|n| account.progress.not_running.contains(n));
            if is_still_down && !is_observed(&previous_trouble.why.code) {
                assert!(account.trouble.is_some(), "{}\n{}", shown(), rig.read().await.lines());
            }
            if problem_key(previous) != problem_key(&account) {
                problem_since = now;
            }
        } else {
            problem_since = now;
        }

        // A problem that lasts until its deadline has caused an alert.
        if let Some(trouble) = &account.trouble {
            needed_operator = true;
            let lasted = now.since(problem_since);
            let deadline = if is_observed(&trouble.why.code) { UNRESPONSIVE_ALERT_DEADLINE } else { ALERT_DEADLINE };
            if lasted >= deadline {
                let has_alerted = alerts.lock().unwrap().iter().any(is_alert);
                assert!(has_alerted, "{}", shown());
            }
            assert!(!trouble.title.is_empty());
            if lasted > WATCHED_FOR {
                break;
            }
        }
        previous = Some(account);
    }

    notifying.abort();
    working.abort();
    writing.abort();
    let alerted = alerts.lock().unwrap().iter().any(is_alert);
    assert_eq!(alerted, needed_operator, "{name}: {:?}", alerts.lock().unwrap());

    if ["store-lost", "store-hangs"].contains(&name) {
        let report = plain_text(&page.get(&format!("/api/updates/{}/report", rig.update)).await);
        assert_reports_outage(&report, application.longest_wait());
    }
    needed_operator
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
    for lifetime_seconds in [7, 11] {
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
            tokio::time::sleep(Duration::from_secs(lifetime_seconds)).await;
            notifying.abort();
            working.abort();
            let (_, account) = status(&rig).await;
            codes.push(account.trouble.map(|trouble| trouble.why.code));
        }

        // From the eleventh worker on, the loop is always reported, and no other problem ever is.
        let code = Some("workerKeepsEnding".to_owned());
        assert!(codes[10..].iter().all(|seen| *seen == code), "lives {lifetime_seconds} s: {codes:?}");
        assert!(codes.iter().all(|seen| seen.is_none() || *seen == code), "lives {lifetime_seconds} s: {codes:?}");

        let (_, account) = status(&rig).await;
        assert!(account.to_string().contains("worker w1 restarted "), "{account}");

        let alerts = alerts.lock().unwrap();
        let sent_alerts = alerts.iter().filter(|message| is_alert(message));
        assert_eq!(
            sent_alerts.map(|message| message.code.clone()).collect::<Vec<_>>(),
            [code],
            "lives {lifetime_seconds} s: {alerts:#?}"
        );
    }
}
