//! `status`, `watch`, the API, the report and an alert give the same state, cause and steps for every stored history.

use std::fs;
use std::path::{Path, PathBuf};

use esdb_rollout::ClusterClients;
use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::status::{StatusArgs, StatusOutput};
use esdb_rollout::cli::watch::WatchArgs;
use esdb_rollout::cli::{self, Client, Output, TypedId, UpdateArgs, capture_output, take_captured_stdout};
use esdb_rollout::codec::decode;
use esdb_rollout::config::Cluster;
use esdb_rollout::ports::Fleet;
use esdb_rollout::store::reads::read_all;
use esdb_rollout::update::History;
use esdb_rollout_rig::users::OPERATOR;

use super::*;

/// A history is also compared as it was after the first event of each of these types, when its worker has died.
const CUTS: [&str; 4] = ["InstanceStopped", "ApprovalAwaited", "UpdateParked", "UpdatePaused"];

/// The directories whose histories are also cut. An unfinished one takes seconds of real time.
const CUT_DIRECTORIES: [&str; 2] = ["projections", "failures"];

fn histories_in(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            histories_in(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "jsonl") {
            found.push(path);
        }
    }
}

fn cases() -> Vec<(String, Vec<Value>)> {
    let mut paths = Vec::new();
    histories_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures"), &mut paths);

    let mut cases = Vec::new();
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let events = Vec::from_iter(text.lines().map_while(|line| serde_json::from_str::<Value>(line).ok()));
        let is_a_history =
            events.first().is_some_and(|first| first["type"] == "UpdateRequested" && first["stream"].is_null());
        if !is_a_history {
            continue;
        }

        if CUT_DIRECTORIES.iter().any(|directory| path.parent().unwrap().ends_with(directory)) {
            for cut in CUTS {
                if let Some(last) = events.iter().position(|event| event["type"] == cut) {
                    cases.push((format!("{} until {cut}", path.display()), events[..=last].to_vec()));
                }
            }
        }
        cases.push((path.display().to_string(), events));
    }
    cases
}

struct Clients(Arc<dyn ClusterAdmin>);

#[async_trait]
impl ClusterClients for Clients {
    fn admin(&self, _: &Cluster) -> Result<Arc<dyn ClusterAdmin>, Failure> {
        Ok(self.0.clone())
    }

    async fn fleet(&self, _: &Cluster) -> Option<Box<dyn Fleet>> {
        None
    }
}

/// Admits the history as the rig's update of `prod`, and releases the cluster if it has ended.
async fn store(rig: &Rig, events: &[Value]) {
    let mut new_events = Vec::new();
    for (event, number) in events.iter().zip(1..) {
        let event_type = event["type"].as_str().unwrap().to_owned();
        let data = event["data"].clone();
        let metadata = event["metadata"].clone();
        new_events.push(NewEvent { id: Uuid::from_u128(number), event_type, data, metadata });
    }
    new_events[0].data["cluster"] = json!("prod");
    rig.log.append(&rig.update.stream(), Expected::NoStream, new_events).await.unwrap();

    let stored = read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap();
    let history: History = stored.iter().map(|event| decode(event, rig.clock.now())).collect();
    let admission = Admission { update: rig.update };
    let mut admissions = vec![AdmissionEvent::UpdateAdmitted(admission)];
    if history.state().end.is_some() {
        admissions.push(AdmissionEvent::UpdateReleased(Release {
            update: rig.update,
            unreviewed: None,
            summary: None,
        }));
    }

    let cluster = ClusterName::from("prod");
    let mut last = None;
    for (admission, revision) in admissions.iter().zip(0..) {
        let event = encode_admission(&cluster, admission, last, &rig.worker(0).writer, rig.clock.wall()).unwrap();
        rig.log.append(&cluster.admission_stream(), Expected::after(last), vec![event]).await.unwrap();
        last = Some(Revision(revision));
    }
}

/// The state, the codes of the cause, and the steps.
fn essence(status: &Value) -> Value {
    json!({
        "state": status["state"],
        "problem": status["trouble"]["code"],
        "failure": status["failure"],
        "steps": status["steps"],
        "doneBy": status["doneBy"],
    })
}

fn last_json_line(output: &str) -> Value {
    serde_json::from_str(output.lines().last().unwrap()).unwrap()
}

fn without_markup(html: &str) -> String {
    let text = String::from_iter(html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)));
    text.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

/// Returns whether an alert was sent.
async fn compare(case: &str, events: &[Value]) -> bool {
    let rig = Rig::new(quick_world(530)).as_user(OPERATOR);
    rig.world.until(|w| w.leader()).await;
    sleep(Duration::from_secs(5)).await;

    // It must not take itself for the stored lease holder.
    let mut observer = rig.worker(8);
    observer.writer.worker = "observer".into();
    let (worker, served) = Served::start(observer, Some(TOKENS));
    let inbox = Arc::new(Inbox::default());
    let addressee = Addressee {
        name: "inbox".into(),
        clusters: BTreeSet::new(),
        on: Occasion::ALL.into(),
        receiver: inbox.clone(),
    };
    let notifier = Notifier {
        changes: Default::default(),
        writer: worker.writer.clone(),
        clusters: vec!["prod".into()],
        log: rig.log.clone(),
        clock: rig.clock.clone(),
        addressees: vec![addressee],
        heartbeat: None,
    };
    let (_end, ending) = watch::channel(false);
    let notifying = tokio::spawn(notifier.run_with(worker.clusters.clone(), ending));
    sleep(Duration::from_secs(5)).await;
    store(&rig, events).await;
    sleep(Duration::from_secs(240)).await;
    notifying.abort();

    let config = config();
    let clients = Clients(rig.admin.clone());
    let id = Some(TypedId::Complete(rig.update));
    let args = StatusArgs { id: id.clone(), cluster: None, output: StatusOutput::Json, exit_code: false };
    cli::status::execute(args, Client { clients: Some(&clients), ..Client::new(&config, &*rig.log, &*rig.clock) })
        .await
        .unwrap();
    let status = last_json_line(&take_captured_stdout());
    let expected = essence(&status);

    let timeout = Some(Duration::from_secs(60));
    let args = WatchArgs { update: UpdateArgs { id, cluster: None }, timeout, stay: false, output: Output::Json };
    let client = Client { clients: Some(&clients), ..Client::new(&config, &*rig.log, &*rig.clock) };
    cli::watch::execute(args, client).await.unwrap();
    assert_eq!(essence(&last_json_line(&take_captured_stdout())), expected, "watch of {case}");

    let alert =
        inbox.0.lock().unwrap().iter().rfind(|message| message.incident.is_some()).map(|message| json!(message));
    if let Some(alert) = &alert {
        let code = if status["trouble"].is_null() { &status["code"] } else { &status["trouble"]["code"] };
        assert_eq!((&alert["verdict"], &alert["code"]), (&status["verdict"], code), "alert of {case}");
        assert_eq!(alert["steps"], status["steps"], "alert of {case}");
    }

    // The server needs seconds to confirm that a worker is dead.
    tokio::time::resume();
    let path = format!("/api/updates/{}", rig.update);
    let agreed = served.until(&path, |served| essence(served) == expected);
    if tokio::time::timeout(Duration::from_secs(30), agreed).await.is_err() {
        assert_eq!(essence(&served.json(&path).await), expected, "API of {case}");
    }

    let report = without_markup(&served.get(&format!("{path}/report")).await.text().await.unwrap());
    let steps = [&status["steps"], &status["failure"]["steps"]].into_iter().filter_map(Value::as_array).flatten();
    let commands = steps.map(|step| &step["command"]);
    let facts = [&status["state"], &status["failure"]["code"], &status["failure"]["cause"]];
    for expected in facts.into_iter().chain(commands).filter_map(Value::as_str) {
        assert!(
            report.to_lowercase().contains(&expected.to_lowercase()),
            "report of {case} lacks {expected}: {report}"
        );
    }
    alert.is_some()
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn every_output_agrees_on_every_stored_history() {
    capture_output();
    let cases = Mutex::new(cases());
    assert!(cases.lock().unwrap().len() > 150);

    let alerts = AtomicUsize::new(0);
    let next_case = || cases.lock().unwrap().pop();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while let Some((case, events)) = next_case() {
                    let runtime = esdb_rollout_rig::seeded::runtime::Builder::new_current_thread()
                        .enable_all()
                        .start_paused(true)
                        .build();
                    if runtime.unwrap().block_on(compare(&case, &events)) {
                        alerts.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    assert!(alerts.into_inner() > 20);
}
