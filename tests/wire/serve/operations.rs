//! Checks how `status`, notifications, the API, the metrics and the report describe each operation, with a real worker
//! on the simulated cluster.

mod agreement;
mod outputs;

use std::sync::Mutex;

use esdb_rollout::cli::heard::observe;
use esdb_rollout::config::notify::Occasion;
use esdb_rollout::domain::auto_scaling::GroupAccess;
use esdb_rollout::domain::cluster::View;
use esdb_rollout::domain::ids::Address;
use esdb_rollout::domain::membership::Gossip;
use esdb_rollout::event::{CancelRequested, Reason, Run};
use esdb_rollout::notify::{Addressee, Message, NotTaken, Notifier, Receiver};
use esdb_rollout::ports::{ClusterAdmin, NewEvent, NodeError};
use esdb_rollout::sim::model::{Fault, WorldConfig};
use esdb_rollout::sim::world::SimWorld;
use esdb_rollout::views::trouble::UpdateStatus;
use esdb_rollout::worker::{AroundNode, Commands, Job, RunResult, Terms};
use esdb_rollout_core::event::OnRestartTimeout;
use esdb_rollout_core::ports::wrapper::AdminWrapper;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::*;
use esdb_rollout_rig::with_group_access;

/// The node that is updated first.
const FIRST_NODE: &str = "esdb-4";

/// The index of [`FIRST_NODE`] in the world.
const FIRST_INDEX: usize = 3;

const HOUR: Duration = Duration::from_secs(3600);

/// Test commands. `crash` takes its node down and fails two minutes later, `patch` declares a restart that never
/// happens, `refuse` fails, and `flaky` fails on esdb-2 if the update's number is over 100. All others succeed.
struct Scripts {
    world: SimWorld,
    /// The command of the `before_node` hook. If there is one, `undrain` runs after each node.
    before_node: Option<&'static str>,
}

#[async_trait]
impl Commands for Scripts {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        let terms = Terms::new(Duration::from_secs(600), false);
        if run.command == "patch" {
            let terms = terms.restarting_the_machine().with_restart_wait(Duration::from_secs(90));
            return Ok(terms.on_restart_timeout(OnRestartTimeout::Continue));
        }
        Ok(terms)
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        match when {
            AroundNode::BeforeNode => self.before_node.map(Run::of),
            AroundNode::AfterNode if self.before_node.is_some() => Some(Run::of("undrain")),
            _ => None,
        }
    }

    async fn run(&self, job: Job) -> RunResult {
        let output = ["unpacking", "stopping the server", "the disk is full"].map(String::from).to_vec();
        match job.run.command.as_str() {
            "crash" => {
                self.world.with(|w| {
                    let node = (0..w.node_count()).find(|n| *w.instance_of(*n) == job.instance).unwrap();
                    w.restart_from_inside(node, 10 * HOUR);
                });
                sleep(Duration::from_secs(120)).await;
                RunResult::new(Some("exit code 3".into()), output)
            }
            "flaky" if job.node.as_str() == "esdb-2" && job.update.0.as_u128() > 100 => {
                RunResult::new(Some("exit code 1".into()), vec![])
            }
            "refuse" => RunResult::new(Some("exit code 1".into()), vec![]),
            _ => {
                sleep(Duration::from_secs(20)).await;
                RunResult::default()
            }
        }
    }
}

#[derive(Default)]
struct Inbox(Mutex<Vec<Message>>);

#[async_trait]
impl Receiver for Inbox {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        self.0.lock().unwrap().push(message.clone());
        Ok("ok".to_owned())
    }
}

/// One update, with a worker that serves the page and sends notifications.
struct Running {
    rig: Rig,
    served: Served,
    inbox: Arc<Inbox>,
    tasks: JoinSet<()>,
    /// Keeps the stop channels of the worker and the notifier open.
    _signals: (watch::Sender<Stop>, watch::Sender<bool>),
}

impl Running {
    /// Appends a request with this `data`, and starts a worker. `before_node` is the command of that hook.
    async fn start(rig: Rig, mut data: Value, before_node: Option<&'static str>) -> Self {
        data["cluster"] = json!("prod");
        let event =
            NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        while rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event.clone()]).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }

        let (worker, served) = Served::start(with_group_access(rig.worker(0), GroupAccess::Suspend), Some(TOKENS));
        let inbox = Arc::new(Inbox::default());
        let on = Occasion::ALL.into();
        let receiver = inbox.clone();
        let notifier = Notifier {
            changes: Default::default(),
            writer: worker.writer.clone(),
            clusters: vec!["prod".into()],
            log: rig.log.clone(),
            clock: rig.clock.clone(),
            addressees: vec![Addressee { name: "inbox".into(), clusters: BTreeSet::new(), on, receiver }],
            heartbeat: None,
        };

        let (stop, stopped) = watch::channel(Stop::No);
        let (end, ending) = watch::channel(false);
        let scripts = Arc::new(Scripts { world: rig.world.clone(), before_node });
        let mut tasks = JoinSet::new();
        tasks.spawn(notifier.run_with(worker.clusters.clone(), ending));
        tasks.spawn(async { worker.run_with(scripts, StartPoint::CheckpointOrBeginning, stopped).await.unwrap() });
        Self { rig, served, inbox, tasks, _signals: (stop, end) }
    }

    /// Waits until the waiting code, or the verdict of an ended update, equals `code`. Returns the status.
    async fn status_at(&self, code: &str) -> UpdateStatus {
        let mut last = String::new();
        for _ in 0..1200 {
            if let Ok(read) =
                observe(self.rig.update, esdb_rollout::cli::Client::new(&config(), &*self.rig.log, &*self.rig.clock))
                    .await
            {
                let status = read.status(&*self.rig.clock);
                let current = status.progress.waiting.as_ref().map_or(status.progress.verdict.name(), |why| &why.code);
                if current == code {
                    return status;
                }
                last = status.to_string();
            }
            sleep(Duration::from_secs(2)).await;
        }
        panic!("the update does not reach {code}:\n{last}");
    }

    /// Waits for the first notification of this kind.
    async fn message(&self, moment: &str) -> Message {
        for _ in 0..HOUR.as_secs() {
            if let Some(message) = self.inbox.0.lock().unwrap().iter().find(|message| message.moment == moment) {
                return message.clone();
            }
            sleep(Duration::from_secs(1)).await;
        }
        panic!("no `{moment}` notification is sent");
    }

    /// Stops the worker and switches to real time for HTTP. Returns the cluster's JSON.
    async fn open_page(&mut self) -> Value {
        self.tasks.shutdown().await;
        tokio::time::resume();

        // The first poll reaches only the seed.
        let is_read = |clusters: &Value| {
            let cluster = &clusters["clusters"][0];
            let another_voter_serves = [1, 2].iter().any(|n| cluster["nodes"][n]["serves"] == true);
            cluster["update"].is_object() && another_voter_serves
        };
        self.served.until("/api/clusters", is_read).await;

        self.served.json("/api/updates").await;
        self.served.json("/api/clusters").await["clusters"][0].take()
    }

    /// Gets a path, in which `ID` stands for the update's id.
    async fn text(&self, path: &str) -> String {
        self.served.get(&path.replace("ID", &self.rig.update.to_string())).await.text().await.unwrap()
    }

    /// Returns the update's events from the API, one per line.
    async fn events(&self) -> String {
        let events = self.served.json(&format!("/api/updates/{}/history", self.rig.update)).await;
        let line = |event: &Value| {
            assert!(event["data"].is_object(), "{event}");
            let text = |key: &str| event[key].as_str().unwrap_or("-").to_owned();
            format!("{} {} {}\n", text("type"), text("node"), text("what"))
        };
        events.as_array().unwrap().iter().map(line).collect()
    }
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing from:\n{text}");
    }
}

#[track_caller]
fn assert_lacks(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(!text.contains(part), "`{part}` is in:\n{text}");
    }
}

fn command(name: &str) -> Value {
    json!({ "strategy": "Command", "run": { "command": name, "arguments": { "version": "24.10" } } })
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_command_that_fails_with_its_node_down_is_named_with_its_failure() {
    let mut running = Running::start(Rig::new(quick_world(501)), command("crash"), None).await;
    let during = running.status_at("nodeSilent").await;
    assert_eq!(during.progress.not_running, [FIRST_NODE.into()], "{during}");
    assert_contains(&during.to_string(), &["esdb-4 is not responding during command `crash`"]);

    let failure = "command `crash` on esdb-4 failed: exit code 3\n";
    let alert = running.message("needsPerson").await;
    assert!(alert.text.starts_with(&format!("{failure}| unpacking\n")), "{}", alert.text);
    assert_contains(&alert.subject, &["esdb-4 is DOWN", "the command `crash version=24.10`"]);
    assert_eq!(json!(alert)["operation"]["arguments"]["version"], "24.10");

    let status = running.status_at("nodeSilent").await.to_string();
    let cause = format!("\n{failure}  | unpacking\n  | stopping the server\n  | the disk is full\nesdb-4 is DOWN (");
    assert!(status.contains(&cause), "{status}");
    assert_contains(&status, &["Parked: command `crash version=24.10` on prod"]);
    assert_lacks(&status, &["another restart", "booting", "restart of", "Restart of"]);

    let cluster = running.open_page().await;
    let update = &cluster["update"];
    assert_eq!(update["strategy"], json!("Command"));
    assert_eq!(update["operation"]["command"], json!("crash"));
    assert_eq!(update["taskFailure"]["output"][2], "the disk is full");
    assert_eq!(update["commands"], json!(["retry", "pause", "cancel"]), "a command cannot be rolled back");
    assert_eq!(running.served.json("/api/updates").await["updates"][0]["strategy"], "Command");
    assert_contains(&running.text("/api/updates/ID/report").await, &["stopping the server\nthe disk is full</pre>"]);
}

/// The worker stops before it can record the failure, so the page and the metrics must detect it by polling the nodes.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_dies_during_its_scavenge_is_out_of_service() {
    for dies in [false, true] {
        let scavenge = json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 1 } });
        let mut running = Running::start(Rig::new(quick_world(502)), scavenge, None).await;
        let status = running.status_at("taskRuns").await;
        assert_contains(&status.to_string(), &["scavenge (throttle 1%) of prod", "running scavenge on esdb-4"]);

        if dies {
            running.tasks.shutdown().await;
            running.rig.world.with(|w| w.restart_from_inside(FIRST_INDEX, HOUR));
            // Until its peers report it dead, it is only unreachable.
            sleep(Duration::from_secs(5)).await;
        }

        let cluster = running.open_page().await;
        let down = if dies { json!([FIRST_NODE]) } else { json!([]) };
        assert_eq!(cluster["update"]["notRunning"], down, "{cluster}");
        assert_eq!(cluster["outOfService"][0]["node"], down[0], "{cluster}");

        let metrics = running.text("/metrics").await;
        let count = format!("esdb_rollout_nodes_out_of_service{{cluster=\"prod\"}} {}\n", u8::from(dies));
        assert_contains(&metrics, &[&count, "update_operation{cluster=\"prod\",operation=\"scavenge\"} 1\n"]);
        assert_eq!(metrics.contains("start_timestamp_seconds{cluster=\"prod\",node=\"esdb-4\"}"), dies, "{metrics}");
        tokio::time::pause();
    }
}

/// `EsdbRolloutNodeDownTooLong` depends on these metrics.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_is_down_during_a_command_is_out_of_service() {
    let mut request = command("crash");
    request["nodes"] = json!(["esdb-2"]);
    let mut running = Running::start(Rig::new(quick_world(510)), request, None).await;
    running.status_at("nodeSilent").await;

    let cluster = running.open_page().await;
    assert_eq!(cluster["update"]["notRunning"], json!(["esdb-2"]), "{cluster}");
    assert_eq!(cluster["outOfService"][0]["node"], "esdb-2", "{cluster}");
    assert_contains(
        &running.text("/metrics").await,
        &[
            "esdb_rollout_nodes_out_of_service{cluster=\"prod\"} 1\n",
            "start_timestamp_seconds{cluster=\"prod\",node=\"esdb-2\"}",
        ],
    );
}

/// If such a node counted as out of service, `EsdbRolloutNodeDownTooLong` would fire at the end of every long task.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_has_served_throughout_its_command_is_never_out_of_service() {
    let mut running = Running::start(Rig::new(quick_world(509)), command("tune"), None).await;
    running.rig.until("NodeRejoined", 1).await;
    let cluster = running.open_page().await;
    assert_eq!(cluster["outOfService"], json!([]), "{cluster}");
    assert_eq!(cluster["update"]["notRunning"], json!([]), "{cluster}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_is_down_while_it_reboots() {
    let mut running =
        Running::start(Rig::new(quick_world(503)), json!({ "strategy": "Ec2InstanceReboot" }), None).await;
    running.rig.until("TaskStarted", 1).await;

    let cluster = running.open_page().await;
    assert_eq!(cluster["update"]["notRunning"], json!([FIRST_NODE]), "{cluster}");
    assert!(cluster["outOfService"][0]["since"].is_string(), "{cluster}");
    assert_contains(&running.events().await, &["UpdateRequested - reboot of prod", "UpdateAccepted - reboot, "]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_report_shows_a_canarys_election_and_verdict() {
    let request = json!({ "targetInstanceType": "m6i.xlarge", "canary": { "seconds": 10 } });
    let running = Running::start(Rig::new(quick_world(510)), request, None).await;
    running.status_at("completed").await;

    let canary = running.rig.world.with(|w| w.config().names[w.leader().unwrap()].clone());
    let report = running.text("/api/updates/ID/report").await;
    assert_contains(
        &report,
        &[&format!("</bdi> to <bdi>{canary}</bdi>"), &format!("canary <bdi>{canary}</bdi> passed")],
    );
    assert!(report.matches("<rect class=\"leads\"").count() > 1, "{report}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_missing_restart_is_awaited_and_then_reported_as_a_warning() {
    let mut request = command("patch");
    request["nodes"] = json!([FIRST_NODE]);
    let mut running = Running::start(Rig::new(quick_world(504)), request, Some("drain")).await;
    assert_contains(&running.status_at("hookRuns").await.to_string(), &["running before_node `drain` for esdb-4"]);

    let waiting = running.status_at("restartAwaited").await;
    assert!(waiting.progress.not_running.is_empty(), "{waiting}");
    assert_contains(&waiting.to_string(), &["awaiting restart", "waiting for the machine of esdb-4 to restart"]);
    assert_contains(&waiting.to_string(), &["ESDB_ROLLOUT_NO_RESTART_FILE", "restart_wait_seconds"]);

    let warning = "esdb-4 did not restart within";
    let status = running.status_at("completed").await;
    assert!(
        status.to_string().lines().last().unwrap().starts_with(&format!("WARNING: restartNotSeen: {warning}")),
        "{status}"
    );
    assert_eq!(json!(status)["warnings"][0]["node"], FIRST_NODE);

    let ended = running.message("ended").await;
    assert!(ended.subject.ends_with("has completed, with 1 warning"), "{ended:?}");
    assert!(ended.text.contains(warning), "{ended:?}");

    assert_eq!(running.open_page().await["update"]["warnings"][0]["code"], "restartNotSeen");
    assert_contains(&running.text("/api/updates/ID/report").await, &["completed with 1 warning", warning]);
    assert_contains(&running.text("/metrics").await, &["esdb_rollout_update_warnings{cluster=\"prod\"} 1\n"]);

    let events = running.events().await;
    assert_contains(
        &events,
        &[
            "UpdateRequested - command `patch version=24.10` on prod, nodes esdb-4\n",
            "; hooks: before_node `drain`, after_node `undrain`\n",
            "HookEnded esdb-4 before_node `drain` succeeded\n",
            "TaskEnded esdb-4 patch succeeded, waiting up to 1m30s for the machine to restart\n",
            "RestartAwaited esdb-4 serving",
            "RestartNotSeen esdb-4 WARNING: no later restart within 1m3",
            "HookStarted esdb-4 after_node `undrain`\n",
        ],
    );
    assert_lacks(&events, &["newer", "Ec2InstanceRestart"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_retry_button_names_the_hook_that_it_skips_and_a_drained_node_counts_as_touched() {
    for cancels in [false, true] {
        let resize = json!({ "targetInstanceType": "m6i.xlarge" });
        let mut running = Running::start(Rig::new(quick_world(505)), resize, Some("refuse")).await;
        let trouble = running.status_at("hookFailed").await.trouble.expect("it is parked");
        assert_eq!(trouble.title, "the before_node hook is failing");
        assert_eq!(trouble.node, Some(FIRST_NODE.into()));

        if cancels {
            running.rig.append(CancelRequested::default().into(), 2).await;
            running.status_at("cancelled").await;
            running.open_page().await;
            let report = running.text("/api/updates/ID/report").await;
            assert_contains(&report, &["1 not changed after before_node, 3 not changed"]);
        } else {
            let update = running.open_page().await["update"].take();
            assert_eq!(update["retrySkips"], "before_node");
            assert_contains(update["does"]["retry"].as_str().unwrap(), &["Skips before_node", "esdb-4"]);
        }
        tokio::time::pause();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_of_a_command_says_that_nothing_was_undone() {
    let mut running = Running::start(Rig::new(quick_world(506)), command("tune"), None).await;
    running.rig.until("NodeUpdated", 1).await;
    running.rig.append(RollbackRequested::default().into(), 2).await;

    let status = running.status_at("cancelled").await;
    let ended = running.message("ended").await;
    assert_eq!(running.open_page().await["update"]["notUndone"], json!([FIRST_NODE]));

    let expected = "was undone, because the command `tune` cannot be rolled back: it has already run on esdb-4";
    for text in [status.to_string(), ended.subject + &ended.text, running.text("/api/updates/ID/report").await] {
        assert_contains(&text, &[expected]);
        assert_lacks(&text, &["rolled back to", "was rolled back", "Rolled back"]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancelled_scavenge_offers_a_retry_of_every_node() {
    let scavenge = json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 5 } });
    let mut running = Running::start(Rig::new(quick_world(506)), scavenge, None).await;
    running.rig.until("TaskStarted", 1).await;
    running.rig.append(CancelRequested::default().into(), 2).await;
    running.status_at("cancelled").await;

    running.open_page().await;
    assert_contains(&running.text("/api/updates/ID").await, &["will scavenge every selected node"]);
    assert_contains(&running.text("/api/updates/ID/report").await, &["Not every node was finished"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_report_of_a_probed_update_has_only_the_result_of_the_probe() {
    let faults = vec![Fault::OthersVolumesHang { for_: Duration::from_secs(20) }];
    let rig = Rig::new(WorldConfig { faults, ..quick_world(402) });
    let mut running = Running::start(rig, json!({ "strategy": "Ec2InstanceRestartWithProbe" }), None).await;

    // No probe runs until another worker has taken over.
    running.rig.until("InstanceStopped", 1).await;
    running.tasks.shutdown().await;
    let (successor, _stop) = running.rig.spawn(1);
    let status = running.status_at("completed").await.progress;
    successor.abort();

    let longest = status.writes.as_ref().expect("writes were probed").longest_gap_seconds;
    assert!(longest > 10.0, "{status:?}");
    assert!(status.unmeasured_seconds > Some(10.0), "{status:?}");

    running.open_page().await;
    let report = running.text("/api/updates/ID/report").await;
    let longest = esdb_rollout::domain::writes::at_most(longest);
    assert_contains(&report, &["Longest write gap", &format!("<p>{longest}, "), "NOT MEASURED"]);
    assert_lacks(&report, &["<p>No writes", "may have been blocked", "effect on applications was not measured"]);
}

/// A node client that rejects the certificate of one node.
struct Distrusting {
    nodes: Arc<dyn ClusterAdmin>,
    distrusted: Mutex<Option<Address>>,
}

impl AdminWrapper for Distrusting {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.nodes
    }

    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        Ok(AdminWrapper::gossip_with_placeholders(self, node).await?.view)
    }

    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        let gossip = self.nodes.gossip_with_placeholders(node).await?;
        if self.distrusted.lock().unwrap().as_ref() == Some(node) {
            return Err(NodeError::Tls { node: node.clone(), found: "invalid peer certificate: UnknownIssuer".into() });
        }
        Ok(gossip)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_certificate_of_an_unknown_ca_is_a_tls_error_and_not_a_node_that_is_down() {
    let mut rig = Rig::new(quick_world(507));
    let admin = Arc::new(Distrusting { nodes: rig.admin.clone(), distrusted: Mutex::default() });
    rig.admin = admin.clone();
    let mut running = Running::start(rig, json!({ "targetInstanceType": "m6i.xlarge" }), None).await;

    running.rig.until("InstanceStopped", 1).await;
    *admin.distrusted.lock().unwrap() = Some(running.rig.world.with(|w| w.address(FIRST_INDEX).clone()));
    let status = running.status_at("tlsFailed").await;
    let alert = running.message("needsPerson").await;
    assert!(status.progress.not_running.is_empty(), "{status}");
    assert!(alert.down.is_empty(), "{status}");

    for text in [status.to_string(), alert.subject + &alert.text] {
        assert_contains(&text, &["TLS with", "UnknownIssuer", "ca_file"]);
        assert_lacks(&text, &["DOWN", "booting"]);
    }

    let cluster = running.open_page().await;
    assert_contains(cluster["nodes"][FIRST_INDEX]["tlsError"].as_str().unwrap_or_default(), &["UnknownIssuer"]);

    // The page derives "down" from `notRunning`. The node still counts as out of service, because it was stopped and
    // nothing has confirmed that it caught up.
    let update = &cluster["update"];
    let out_of_service = &cluster["outOfService"][0];
    assert_eq!(update["notRunning"], json!([]), "{cluster}");
    assert_eq!(update["trouble"]["code"], "nodeNotReached", "the other nodes report it in service");
    assert_eq!(out_of_service["node"], json!(FIRST_NODE), "{cluster}");
    assert_eq!(out_of_service["comesBack"], json!(false), "{cluster}");
    assert_lacks(&update.to_string(), &["DOWN", "booting"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn unresponsive_nodes_are_recorded_and_drawn_on_the_timeline() {
    let resize =
        json!({ "targetInstanceType": "m6i.xlarge", "nodes": [FIRST_NODE, "esdb-2"], "gates": ["afterFirst"] });
    let mut running = Running::start(Rig::new(quick_world(508)), resize, None).await;
    running.status_at("approvalAwaited").await;

    // The replica and a follower other than the next node, esdb-2, become unresponsive.
    running.rig.world.with(|w| w.restart_from_inside(FIRST_INDEX, HOUR));
    let other = running.rig.world.with(|w| [0, 2].into_iter().find(|n| w.leader() != Some(*n)).unwrap());
    running.rig.world.with(|w| w.restart_from_inside(other, HOUR));

    // After the approval, the update waits for them.
    let answers = running.rig.read().await.state().awaited.clone().unwrap().revision;
    let grant = serde_json::from_value(json!({ "type": "ApprovalGranted", "data": { "answers": answers } })).unwrap();
    sleep(Duration::from_secs(30)).await;
    running.rig.append(grant, 2).await;
    sleep(Duration::from_secs(120)).await;

    running.open_page().await;
    let events = running.served.json(&format!("/api/updates/{}/history", running.rig.update)).await;
    let delay = events.as_array().unwrap().iter().rfind(|event| event["type"] == "StepDelayed").expect("a delay");
    assert_eq!(delay["data"]["unresponsive"], json!([format!("esdb-{}", other + 1), FIRST_NODE]), "{delay}");
    assert_contains(&running.text("/api/updates/ID/timeline").await, &["<rect class=\"silent\""]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failed_command_advises_a_retry_until_a_later_update_has_done_its_work() {
    let run = |command: &str, nodes: &[&str]| json!({ "cluster": "prod", "strategy": "Command", "run": { "command": command }, "nodes": nodes });
    let rig = Rig { update: UpdateId(Uuid::from_u128(101)), ..Rig::new(quick_world(77)) };
    let mut running = Running::start(rig, run("flaky", &["esdb-4", "esdb-2"]), None).await;
    running.status_at("failed").await;
    let failed = format!("/api/updates/{}", running.rig.update);

    // Without `run`, a token gets neither a retry nor the names of the commands.
    tokio::time::resume();
    let has_failed = |clusters: &Value| clusters["clusters"][0]["update"]["verdict"] == "failed";
    let cluster = running.served.until("/api/clusters", has_failed).await["clusters"][0].take();
    assert_eq!((cluster.get("idle"), cluster.get("runnable")), (None, None));
    assert_eq!(cluster["update"]["commands"], json!([]));
    running.served.token = Some(EVE);
    assert_eq!(running.served.json("/api/clusters").await["clusters"][0]["runnable"], json!(["patch"]));

    let later =
        [(run("other", &["esdb-2"]), false), (run("flaky", &["esdb-4"]), false), (run("flaky", &["esdb-2"]), true)];
    for (number, (request, is_done)) in (2..).zip(later) {
        tokio::time::pause();
        sleep(Duration::from_secs(10)).await;
        let update = Rig { update: UpdateId(Uuid::from_u128(number)), ..running.rig.share() };
        update.append(serde_json::from_value::<UpdateRequested>(request).unwrap().into(), number).await;
        update.until_end(LIMIT).await.assert_completed();
        tokio::time::resume();

        let status = running.served.json(&failed).await;
        assert_eq!(status.get("doneBy").cloned(), is_done.then(|| json!(update.update)), "{number}");
        assert_eq!(status["failure"].to_string().contains("esdb-rollout retry"), !is_done, "{status}");
        assert!(status["failure"]["cause"].is_string(), "{status}");

        let report = running.text("/api/updates/ID/report").await;
        let (summary, _) = report.split_once("id=\"timeline\"").unwrap();
        assert_eq!(summary.contains(&format!("esdb-rollout report {}", update.update)), is_done, "{summary}");
        assert_eq!(summary.contains("esdb-rollout retry"), !is_done, "{summary}");
    }
    running.served.until("/api/clusters", |clusters| clusters["clusters"][0]["idle"] == true).await;
}
