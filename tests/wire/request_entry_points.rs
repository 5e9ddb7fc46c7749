//! A seeded property: whichever way a request arrives, a worker reads the same `UpdateRequested` and `Spec`, or the
//! request is refused with the name of the field. A request that may not run gets the same code each way.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout::cli::{CliCommand, Client, CommandLine, apply, capture_output, start};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout::event::UpdateRequested;
use esdb_rollout::ports::{AppendError, Appended, EventLog, Expected, NewEvent, ReadError, StoredEvent};
use esdb_rollout::serve::{Access, beside};
use esdb_rollout::store::index;
use esdb_rollout::worker::NoCommands;
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::event::Spec;
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::update::Update;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::world::Random;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::free_addresses;

const TOKEN: &str = "0123456789abcdef";

/// What a worker runs, or why the request was refused.
type Reading = Result<(UpdateRequested, Spec), String>;

/// An initialized event store without updates. It keeps a request and refuses it, so that nobody waits for a worker.
struct Capture {
    inner: Arc<dyn EventLog>,
    request: Mutex<Option<Value>>,
}

impl LogWrapper for Capture {
    fn inner(&self) -> &dyn EventLog {
        &*self.inner
    }

    async fn append(&self, s: &StreamName, _: Expected, events: Vec<NewEvent>) -> Result<Appended, AppendError> {
        *self.request.lock().unwrap() = Some(events[0].data.clone());
        Err(AppendError::Denied { stream: s.clone(), found: "captured".into() })
    }

    async fn read(&self, _: &StreamName, _: Revision, _: usize) -> Result<Vec<StoredEvent>, ReadError> {
        Ok(Vec::new())
    }

    async fn read_latest(&self, _: &StreamName, _: usize) -> Result<Vec<StoredEvent>, ReadError> {
        Ok(Vec::new())
    }

    async fn read_last(&self, s: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        let checkpoint = stored("CheckpointMoved", &json!({ "commit": 0, "prepare": 0 }));
        Ok(if s.as_str() == "updateWorkerCheckpoint" { Some(checkpoint) } else { None })
    }
}

fn stored(event_type: &str, data: &Value) -> StoredEvent {
    StoredEvent {
        stream: "clusterUpdate-1".into(),
        revision: Revision(0),
        position: None,
        id: uuid::Uuid::nil(),
        event_type: event_type.into(),
        data: data.clone(),
        metadata: json!({}),
        is_json: true,
        created: jiff::Timestamp::UNIX_EPOCH,
    }
}

/// What a worker reads if a client appends this request directly.
fn appended(data: &Value) -> Reading {
    let mut update = Update::default();
    update.evolve(&decode(&stored("UpdateRequested", data), Default::default()));
    let reasons: Vec<_> = update.state().bad_request.clone().into_iter().chain(update.request_mistakes()).collect();
    match update.state().request.clone() {
        Some(request) if reasons.is_empty() => Ok((request, update.spec().clone())),
        _ => Err(format!("{reasons:?}")),
    }
}

struct Clients {
    rig: Rig,
    store: Arc<Capture>,
    config: Config,
    api: SocketAddr,
    http: reqwest::Client,
}

impl Clients {
    /// Reads the request that a client tried to append. If it tried none, it refused the request with `error`.
    fn reading(&self, error: String) -> Reading {
        match self.store.request.lock().unwrap().take() {
            Some(data) => appended(&data),
            None => Err(error),
        }
    }

    /// Runs `start` with these options.
    async fn typed(&self, options: &[String]) -> Reading {
        capture_output();
        let line = ["x", "start", "--by=ada"].into_iter().chain(options.iter().map(String::as_str));
        let command = CommandLine::read_from(line).map_err(|error| error.to_string())?.command;
        let CliCommand::Start(args) = command else { panic!("expected the start subcommand") };
        let client = Client::new(&self.config, &*self.store, &*self.rig.clock);
        let result = start::execute(args, async |_| Err("no access to EC2".to_owned()), client).await;
        self.reading(result.unwrap_err().to_string())
    }

    /// Sends a document with `--from`, and to the API.
    async fn sent(&self, document: &Value) -> [Reading; 2] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, document.to_string()).unwrap();
        let from_file = self.typed(&[format!("--from={}", file.path().display())]).await;
        let post = self.http.post(format!("http://{}/api/updates", self.api)).bearer_auth(TOKEN).json(document);
        [from_file, self.reading(post.send().await.unwrap().text().await.unwrap())]
    }
}

/// A valid request as a document, and as options unless it has a field without one.
fn draw(r: &mut Random) -> (Value, Option<Vec<String>>) {
    let operations = [
        ("Ec2InstanceTypeUpdate", "--strategy=resize"),
        ("Ec2InstanceTypeUpdateWithCapacity", "--hold-capacity"),
        ("Ec2InstanceRestart", "--strategy=restart"),
        ("Ec2InstanceReboot", "--strategy=reboot"),
        ("Scavenge", "--strategy=scavenge"),
        ("Command", "--run=patch"),
    ];

    let (strategy, option) = r.pick(&operations).unwrap();
    let n = 5 + r.below(50);
    let if_resize = |percent: u32| if strategy.contains("TypeUpdate") { percent } else { 0 };
    let only = |wanted: &str| if strategy == wanted { 100 } else { 0 };
    let time = format!("2027-06-01T02:{n:02}:00Z");
    let window = json!({ "cron": "0 2 * * SAT", "minutes": n, "timeZone": "Europe/Madrid" });

    // Each row has the chance in percent that the request has the field, its name, its value, and its option.
    let fields = [
        (if_resize(100), "targetInstanceType", json!("m6i.xlarge"), "target-type=m6i.xlarge".into()),
        (if_resize(50), "fallbackTypes", json!(["r6i.large"]), "fallback-types=r6i.large".into()),
        (if_resize(50), "canary", json!({ "seconds": n }), format!("canary={n}s")),
        (if_resize(50), "planDigest", json!("9f86d081884c7d65"), "plan-digest=9f86d081884c7d65".into()),
        (only("Scavenge"), "scavenge", json!({ "throttlePercent": n }), format!("throttle={n}")),
        (only("Command"), "run", json!({ "command": "patch", "arguments": { "A_b": "C" } }), "argument=A_b=C".into()),
        (50, "probe", json!({ "maxWriteGapSeconds": n }), format!("max-write-gap={n}s")),
        (50, "nodes", json!(["esdb-2"]), "nodes=esdb-2".into()),
        (50, "onFailure", json!("hold"), "on-failure=hold".into()),
        (50, "onSilentNode", json!("reboot"), "on-silent-node=reboot".into()),
        (50, "nodeTimeoutSeconds", json!(n * 60), format!("node-timeout={n}m")),
        (50, "gates", json!(["beforeLeader", "eachNode"]), "gates=beforeLeader,eachNode".into()),
        (50, "notBefore", json!(time), format!("not-before={time}")),
        (50, "window", window, format!("window=0 2 * * SAT/{n}/Europe/Madrid")),
        (50, "dwellSeconds", json!(n), format!("dwell={n}")),
        (50, "acceptDowntime", json!(true), "accept-downtime".into()),
        (50, "why", json!(" More Memory"), "why= More Memory".into()),
        (20, "resumes", json!([{ "node": "esdb-2", "done": true, "originalPriority": n }]), String::new()),
    ];

    let mut document = json!({ "cluster": "prod", "strategy": strategy, "by": "ada" });
    let mut options = vec![option.to_owned()];
    for (percent, field, value, option) in fields {
        if r.percent(percent) {
            document[field] = value;
            options.push(format!("--{option}"));
        }
    }

    // `resumes` has no option.
    let options = if document.get("resumes").is_some() { None } else { Some(options) };
    (document, options)
}

fn rename(document: &mut Value, from: &str, to: &str, convert: impl Fn(Value) -> Value) {
    if let Some(value) = document.as_object_mut().unwrap().remove(from) {
        document[to] = convert(value);
    }
}

/// Spells some fields as the article does. Returns one of their names too.
fn as_in_the_article(r: &mut Random, mut document: Value) -> (Value, &'static str) {
    if document["strategy"] == "Ec2InstanceTypeUpdateWithCapacity" && r.percent(50) {
        document["strategy"] = json!("Ec2InstanceTypeUpdate");
        document["HoldCapacity"] = json!(true);
    }

    let names = [
        ("strategy", "UpdateStrategy"),
        ("targetInstanceType", "TargetInstanceType"),
        ("run", "Run"),
        ("scavenge", "Scavenge"),
        ("probe", "Probe"),
        ("canary", "Canary"),
    ];

    // One of the first two fields is always renamed, and each other field half of the time.
    let renames_type = document.get("targetInstanceType").is_some() && r.percent(50);
    let always_renamed = if renames_type { names[1] } else { names[0] };
    for (from, to) in names {
        if (from, to) == always_renamed || r.percent(50) {
            rename(&mut document, from, to, |value| value);
        }
    }

    if r.percent(50) {
        let iterations = |seconds: Value| json!(seconds.as_u64().unwrap() / 5);
        rename(&mut document, "nodeTimeoutSeconds", "MaxNumberOfIterationsPerNodeUpdate", iterations);
    }

    if document.get("nodes").is_some() {
        rename(&mut document, "resumes", "EventStoreNodeUpdates", |resumes| {
            let priority = &resumes[0]["originalPriority"];
            json!([{ "NodeName": "esdb-2", "NodeUpdateStatus": "Success", "OriginalNodePriority": priority }])
        });
    }
    (document, always_renamed.1)
}

/// Changes the case or inserts a separator. In a name of six letters or more, it may drop, replace or add a letter.
fn misspell(r: &mut Random, name: &str) -> String {
    let (head, tail) = name.split_at(r.below(name.len() as u64) as usize);
    match r.below(if name.len() < 6 { 2 } else { 5 }) {
        0 => name.to_uppercase(),
        1 => format!("{head}{}{tail}", r.pick(&['_', '-', ' ']).unwrap()),
        2 => format!("{head}{}", &tail[1..]),
        3 => format!("{head}q{}", &tail[1..]),
        _ => format!("{head}q{tail}"),
    }
}

#[track_caller]
fn assert_names(reading: &Reading, names: &[&str], document: &Value) {
    let is_named = |error: &String| names.iter().all(|name| error.contains(&format!("`{name}`")));
    assert!(reading.as_ref().is_err_and(is_named), "{names:?} in {document}: {reading:?}");
}

#[tokio::test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn every_entry_point_reads_the_same_request_or_names_the_field() {
    let rig = Rig::new(quick_world(76));
    let store = Arc::new(Capture { inner: rig.log.clone(), request: Mutex::default() });
    let config = Config::parse("x.toml".as_ref(), "[clusters.prod]\ntls = false\nseeds = ['10.0.1.1:2113']").unwrap();
    let api: SocketAddr = free_addresses(1)[0].to_string().parse().unwrap();
    let mut worker = Rig { log: store.clone(), ..rig.share() }.worker(0);

    // Without its cluster, the server does not plan a superseding request first.
    worker.clusters = Arc::default();
    let _worker = beside(worker, &config, Default::default(), api, Access::for_one("ada", TOKEN));
    while tokio::net::TcpStream::connect(api).await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let clients = Clients { rig, store, config, api, http: reqwest::Client::new() };
    for seed in 0..100 {
        let r = &mut Random::named(seed, "request");
        let (document, options) = draw(r);
        let expected = Ok(appended(&document).unwrap());

        // Options, a file and the API give the same request. Only a direct append refuses the article's spelling.
        if let Some(options) = options {
            assert_eq!(clients.typed(&options).await, expected, "{options:?}");
        }
        let (mut article, article_name) = as_in_the_article(r, document.clone());
        for document in [&document, &article] {
            assert_eq!(clients.sent(document).await, [expected.clone(), expected.clone()], "{document}");
        }
        assert_names(&appended(&article), &[article_name], &article);

        // Every entry point refuses a misspelt field, and names the correct one.
        let names: Vec<&str> = document.as_object().unwrap().keys().map(String::as_str).collect();
        let name = r.pick(&names).unwrap();
        let mut misspelt = document.clone();
        let typo = misspell(r, name);
        rename(&mut misspelt, name, &typo, |value| value);
        for reading in clients.sent(&misspelt).await.into_iter().chain([appended(&misspelt)]) {
            assert_names(&reading, &[&typo, name], &misspelt);
        }

        // A direct append may have an unknown field, but a file and the API refuse it.
        let mut extended = document;
        extended["ticket"] = json!(7);
        article["ticket"] = json!(7);
        assert_eq!(appended(&extended), expected, "{extended}");
        let strict = if r.percent(50) { extended } else { article };
        for reading in clients.sent(&strict).await {
            assert_names(&reading, &["ticket"], &strict);
        }
    }
}

/// Runs `start` or `apply` with a document, and returns its refusal.
async fn refusal_of(command: &[&str], document: &Value, rig: &Rig, config: &Config) -> String {
    capture_output();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, document.to_string()).unwrap();
    let from = format!("--from={}", file.path().display());

    let result = match CommandLine::read_from([&["x"], command, &[&from]].concat()).unwrap().command {
        CliCommand::Start(args) => {
            let client = Client::new(config, &*rig.log, &*rig.clock);
            Box::pin(start::execute(args, async |_| Err("no access to EC2".to_owned()), client)).await
        }
        CliCommand::Apply(args) => {
            let (_signals, interrupts) = tokio::sync::watch::channel(apply::Interrupt::None);
            let foreground = apply::Foreground::new(rig.worker(1), Arc::new(NoCommands), interrupts);
            Box::pin(apply::run(&args, config, &foreground)).await
        }
        _ => unreachable!(),
    };
    result.expect_err("the request is refused").to_string()
}

#[tokio::test]
async fn a_request_that_may_not_run_gets_the_same_code_from_each_client_and_from_a_worker() {
    let rig = Rig::new(quick_world(77));
    let config = Config::parse("x.toml".as_ref(), "[clusters.prod]\ntls = false\nseeds = ['10.0.1.1:2113']").unwrap();
    let api: SocketAddr = free_addresses(1)[0].to_string().parse().unwrap();
    let _worker =
        rig.spawn_worker(beside(rig.worker(0), &config, Default::default(), api, Access::for_one("ada", TOKEN)));

    let mut numbers = 1..;
    let mut append = async |data: &Value| {
        let id = Uuid::from_u128(numbers.next().unwrap());
        let event = NewEvent { id, event_type: "UpdateRequested".into(), data: data.clone(), metadata: json!({}) };
        while rig.log.append(&UpdateId(id).stream(), Expected::NoStream, vec![event.clone()]).await.is_err() {}
        Rig { update: UpdateId(id), ..rig.share() }
    };
    let resize = |fields: &Value| {
        let mut document = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
        document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        document
    };

    let booked = json!({ "notBefore": "2030-01-01T00:00:00Z" });
    append(&resize(&booked)).await;
    let of_another_cluster = append(&resize(&json!({ "cluster": "test" }))).await.update;
    while index::end(&*rig.log).await != Ok(Revision(3)) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    let window = |cron| json!({ "window": { "cron": cron, "minutes": 60, "timeZone": "UTC" } });
    let limit = json!({
        "strategy": "Ec2InstanceTypeUpdateWithOptions",
        "notBefore": "2025-12-31T23:55:00Z",
        "startWithinSeconds": 60,
    });
    for (fields, code) in [
        (json!({ "strategy": "Ec2InstanceRestart" }), "targetTypeNotWanted"),
        (json!({ "replicasTogether": true }), "unsupportedField"),
        (json!({ "dwellSeconds": 1e8 }), "badNumber"),
        (window("0 2 30 2 *"), "badWindow"),
        (window("0 2 8-14 * SAT"), "badWindow"),
        (json!({ "notBefore": "2025-01-01T00:00:00Z" }), "startMissed"),
        (limit, "startMissed"),
        (
            json!({ "strategy": "Ec2InstanceReboot", "targetInstanceType": null, "planDigest": "9f86d081884c7d65" }),
            "planDigestDiffers",
        ),
        (json!({ "supersedes": Uuid::max() }), "supersedesUnknown"),
        (json!({ "supersedes": of_another_cluster }), "supersedesOtherCluster"),
        (booked, "alreadyBooked"),
    ] {
        let document = resize(&fields);
        let post = reqwest::Client::new().post(format!("http://{api}/api/updates")).bearer_auth(TOKEN).json(&document);
        // Without an ID, `apply` would continue the equal booking.
        let apply = ["apply", "--yes", "--id=00000000-0000-0000-0000-0000000000ff"];
        let refusals = [
            refusal_of(&["start"], &document, &rig, &config).await,
            refusal_of(&apply, &document, &rig, &config).await,
            post.send().await.unwrap().text().await.unwrap(),
        ];
        for refusal in refusals {
            assert!(refusal.contains(&format!("{code}: ")) && !refusal.contains("was refused"), "{code}: {refusal}");
        }

        let stream = append(&document).await.until_end(Duration::from_secs(60)).await;
        assert_eq!(stream.expect_rejected().reasons[0].code, code, "{stream}");
    }
}
