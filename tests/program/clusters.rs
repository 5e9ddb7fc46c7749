//! Several clusters in one configuration: `nodes`, a bare `status`, the queue, and the advice on event stores.

use std::time::Duration;

use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::sim::world::{Shape, World};
use serde_json::{Value, json};

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, exit, now, wait_for, wait_until};
use crate::support::{self, VERSION, free_addresses};

/// Serves another cluster, and adds it to the fixture's configuration without mapping its nodes to instances.
fn add_cluster(fixture: &Fixture, name: &str, seed: u64) -> Fixture {
    let mut other = Fixture::new();
    let seeds = [1, 2, 3, 4].map(|number| other.node(number));
    let addresses = seeds.iter().map(|seed| seed.parse().unwrap()).collect();
    let config = WorldConfig { seed, addresses, instance_type: "m6i.xlarge".into(), ..support::config(VERSION) };
    other.serve(World::new(config), None);
    let aws = format!("{{ region = 'eu-west-1', endpoint = '{}' }}", other.ec2());
    fixture.extend_config(&format!("[clusters.{name}]\nseeds = {seeds:?}\nvoters = 3\ntls = false\naws = {aws}\n"));
    other
}

/// The cluster `prod`, which is the event store and has the configuration, and the cluster `staging`.
fn two_clusters() -> (Fixture, Fixture) {
    let prod = Fixture::with_cluster(support::config(VERSION));
    let staging = add_cluster(&prod, "staging", 8);
    (prod, staging)
}

/// Stops a follower's instance, and returns the node's name.
fn stop_a_follower(fixture: &Fixture) -> String {
    let world = fixture.world();
    let n = fixture.cluster().follower();
    world.with(|w| w.stop_instances(&[w.instance_of(n).clone()])).unwrap();
    wait_until("a stopped instance", 60, || world.with(|w| w.instance_state(n).to_string()) == "stopped");
    format!("node-{}", n + 1)
}

/// Requests a reboot that waits for a rare window, and returns its ID.
fn schedule(fixture: &Fixture, cluster: &str) -> String {
    let start = ["start", "--cluster", cluster, "--strategy", "reboot", "--window", "0 0 29 2 */1h/UTC"];
    fixture.run_ok(&start).trim().to_owned()
}

fn allow_two_updates(fixture: &Fixture) {
    fixture.write(FILE, fixture.read(FILE).replace("[store]\n", "[store]\nmax_concurrent_updates = 2\n"));
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[track_caller]
fn line_starting<'a>(text: &'a str, start: &str) -> &'a str {
    text.lines().find(|line| line.starts_with(start)).unwrap_or_else(|| panic!("no line starts with {start}: {text}"))
}

#[test]
fn nodes_shows_each_cluster_without_an_event_store() {
    let (prod, staging) = two_clusters();
    let config = prod.read(FILE);
    prod.write(FILE, &config[config.find("[clusters.").unwrap()..]);
    let stopped = stop_a_follower(&staging);

    let text = prod.run_ok(&["nodes"]);
    let (healthy, impaired) = text.split_once("\n\n").unwrap();
    assert!(healthy.starts_with("prod: 4 of 4 nodes in service"), "{text}");
    assert!(!healthy.contains("unknown"), "{text}");

    // The replica's row has its role, type, zone, version, uptime, vCPUs and memory use.
    let zone =
        prod.world().with(|w| w.describe_instances(&[w.instance_of(3).clone()])).unwrap()[0].zone.clone().unwrap();
    let replica = Vec::from_iter(line_starting(healthy, "esdb-4").split_whitespace());
    assert_eq!(replica[1..4], ["replica", "m6i.large", &zone], "{text}");
    assert!(replica[4].starts_with(VERSION), "{text}");
    assert_eq!([replica[5], replica[6], replica[8]], ["30d", "2", "33%"], "{text}");

    // The stopped node's row has only what EC2 knows.
    let down = Vec::from_iter(line_starting(impaired, &format!("{stopped}  ")).split_whitespace());
    assert_eq!(down[1..3], ["DOWN", "m6i.xlarge"], "{text}");
    assert_eq!(down[5..], ["unknown", "4", "unknown", "unknown", "unknown"], "{text}");
    assert_eq!(prod.run(&["nodes", "--exit-code"]).0, 5);
    assert_eq!(prod.run(&["nodes", "--exit-code", "--cluster", "prod"]).0, 0);
    assert!(line_starting(impaired, &format!("{stopped} is DOWN")).contains("its instance is stopped"), "{text}");

    let [shown] = &json_lines(&prod.run_ok(&["nodes", "--cluster", "PROD", "--output", "json"]))[..] else { panic!() };
    let n = prod.world().with(|w| w.leader()).unwrap();
    let leader = &shown["nodes"][n];
    let disk = prod.world().with(|w| w.disk(n)).unwrap();
    assert_eq!(shown["cluster"], "prod");
    assert_eq!(leader["role"], "leader");
    assert_eq!(leader["instanceType"], "m6i.large");
    assert!(leader["load"].is_f64(), "{leader}");
    assert_eq!(leader["memoryTotalBytes"], 8_u64 << 30);
    assert_eq!(leader["diskTotalBytes"], disk.total);
    assert_eq!(shown["problems"], json!([]));

    assert_outcome(prod.outcome(&["nodes", "--cluster", "production"]), exit::USAGE, &["prod, staging"]);
}

#[test]
fn what_nodes_cannot_read_hides_nothing_else() {
    let (prod, staging) = two_clusters();
    let closed = &free_addresses(1)[0];
    prod.write(FILE, prod.read(FILE).replace(&staging.ec2(), &format!("http://{closed}")));
    let aws = format!("aws = {{ region = 'eu-west-1', endpoint = '{}' }}", prod.ec2());
    prod.extend_config(&format!("[clusters.absent]\nseeds = ['{closed}']\ntls = false\n{aws}\n"));
    prod.extend_config(&format!("[clusters.broken]\nseeds = ['{closed}']\nca_file = 'missing.pem'\n{aws}\n"));

    let (code, stdout, _) = prod.run(&["nodes", "--output", "json"]);
    let [absent, broken, whole, without_ec2] = &json_lines(&stdout)[..] else { panic!("{stdout}") };
    let problems = |cluster: &Value| cluster["problems"].as_array().unwrap().len();
    assert_eq!(code, exit::UNREACHABLE, "{stdout}");
    assert_eq!([absent, broken, whole, without_ec2].map(problems), [1, 1, 0, 1], "{stdout}");
    assert!(broken["problems"][0].to_string().contains("missing.pem"), "{broken}");

    // Without EC2, a node still has what it reports itself.
    let node = &without_ec2["nodes"][3];
    assert!(node["instanceType"].is_null(), "{node}");
    assert_eq!(node["name"], staging.node(4), "{node}");
    assert_eq!(node["role"], "replica", "{node}");
    assert!(["uptimeSeconds", "memoryUsedBytes", "diskUsedBytes"].iter().all(|key| node[key].is_u64()), "{node}");
}

#[test]
fn nodes_and_the_page_find_the_instances_of_unmapped_nodes() {
    let fixture = Fixture::with_shape(Shape::default(), None);
    assert_outcome(fixture.setup(&[&fixture.node(1), "--cluster", "prod"]), 0, &[]);
    assert_outcome(fixture.outcome(&["init"]), 0, &[]);

    let address = fixture.node(9);
    let _worker = fixture.spawn_serving_worker(&address);
    let get = |path: &str| fixture.get_from_worker(&address, path).ok();
    let ec2_reads = |metrics: String| -> u32 {
        let counts = metrics.lines().filter(|line| line.contains("ec2_call") && line.contains("_count{"));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum()
    };
    assert_eq!(ec2_reads(wait_for("the server", 60, || get("/metrics"))), 0, "nobody views the page");

    let nodes = || json_lines(&get("/api/clusters").unwrap())[0]["clusters"][0]["nodes"].clone();
    wait_until("every type", 20, || (0..4).all(|n| nodes()[n]["instanceType"] == "m6i.large"));
    assert_eq!(nodes()[0]["name"], "node-1", "its Name tag, as in `status`");
    assert!(nodes()[0]["version"].as_str().unwrap().starts_with(VERSION));
    assert_eq!(ec2_reads(get("/metrics").unwrap()), 1);

    assert!(line_starting(&fixture.run_ok(&["nodes"]), "node-4").contains("m6i.large"));
}

#[test]
fn a_bare_status_starts_with_every_cluster() {
    let (prod, staging) = two_clusters();
    let stopped = stop_a_follower(&staging);
    prod.run_ok(&["init"]);
    prod.run_ok(&["freeze", "--cluster", "staging", "--until", "2098-01-01T00:00:00Z"]);

    // Checks the exit code and the table of clusters, and returns its two rows.
    let status = |expected: i32| {
        let (code, stdout, stderr) = prod.run(&["status"]);
        let lines = Vec::from_iter(stdout.lines().skip(1).take(2).map(str::to_owned));
        let [first, second] = &lines[..] else { panic!("{stdout}{stderr}") };
        assert_eq!(code, expected, "{stdout}{stderr}");
        assert!(first.starts_with("prod"), "{stdout}{stderr}");
        assert!(second.starts_with("staging"), "{stdout}{stderr}");
        assert!(first.contains("4 of 4"), "{stdout}");
        assert!(!first.contains("2098"), "{stdout}");
        assert!(second.contains(&format!("{stopped} is DOWN")) && second.contains("2098"), "{stdout}");
        lines
    };
    status(exit::USAGE);

    // With one active update, `status` is about that update.
    let _worker = prod.command(&["worker"]).spawn("worker");
    let first = schedule(&prod, "prod");
    assert!(status(0)[0].contains(&first));
    let json = json_lines(&prod.run_ok(&["status", "--output", "json"]));
    assert_eq!(json.len(), 1, "{json:?}");
    assert_eq!(json[0]["update"], first, "{json:?}");

    // With two, the command is ambiguous again.
    let second = schedule(&prod, "staging");
    let lines = status(exit::USAGE);
    assert!(lines[0].contains(&first), "{lines:?}");
    assert!(lines[0].contains("scheduled"), "{lines:?}");
    assert!(lines[1].contains(&second), "{lines:?}");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn apply_needs_only_the_credentials_of_its_own_cluster() {
    let (prod, staging) = two_clusters();
    let complete = prod.read(FILE);
    let recover = |cluster| prod.outcome(&["apply", "--recover", "--cluster", cluster]);
    let resize = ["apply", "--cluster", "staging", "--target-type", "m6i.large", "--nodes", "node-4"];

    // Each row breaks the section of prod, and has the exit code and the cause that only prod then gets.
    for (from, to, code, cause) in [
        ("tls = false\n", "ca_file = 'missing.pem'\n", exit::USAGE, "missing.pem"),
        ("tls = false\n", "credentials_file = 'missing.cred'\n", exit::USAGE, "clusters.prod.credentials_file"),
        ("region = 'eu-west-1', ", "", exit::UNREACHABLE, "no AWS region"),
    ] {
        prod.write(FILE, format!("standing_worker = false\n{}", complete.replacen(from, to, 1)));
        assert_outcome(recover("staging"), 0, &["nothing to recover"]);
        assert_outcome(recover("prod"), code, &["cluster prod", cause]);
    }
    let without_key = prod.outcome_with("allow_writes = true", "", &resize);
    assert_outcome(without_key, exit::REFUSED, &["the first write to cluster prod"]);

    // The limit on concurrent updates still counts the other cluster's update.
    prod.write("only-prod.toml", prod.configuration());
    prod.run_ok(&["init"]);
    let _worker = prod.command(&["worker", "--config", "only-prod.toml"]).spawn("worker");
    let ahead = schedule(&prod, "prod");
    let mut apply = prod.command(&resize).args(&["--yes"]).spawn("apply");
    apply.wait_for_log("to see those updates", 90);
    assert!(!apply.log().contains("WorkerAssigned"), "the limit covers both clusters");

    prod.run_ok(&["cancel", &ahead]);
    assert_eq!(apply.wait(180), Some(0));
    assert_eq!(staging.world().with(|world| world.instance_type(3).to_owned()), "m6i.large");
}

#[test]
fn a_mistyped_cluster_gets_the_configured_names() {
    let (prod, _staging) = two_clusters();
    prod.run_ok(&["init"]);
    let others = ["history", "watch", "report", "pause", "resume", "cancel", "approve", "rollback", "retry"];
    for (command, code) in
        [("list", 0), ("status", exit::ERROR)].into_iter().chain(others.map(|command| (command, exit::USAGE)))
    {
        assert_outcome(prod.outcome(&[command, "--cluster", "prd"]), code, &["prd is not configured", "prod, staging"]);
    }

    // A cluster that has an update is found, even if it is not configured.
    let update = schedule(&prod, "staging");
    prod.write(FILE, prod.configuration());
    for command in ["list", "status", "history", "cancel"] {
        assert_outcome(prod.outcome(&[command, "--cluster", "staging"]), 0, &[&update]);
    }
}

#[test]
fn a_worker_runs_as_many_updates_as_the_store_allows() {
    let (prod, _staging) = two_clusters();
    allow_two_updates(&prod);
    prod.run_ok(&["init"]);
    let _worker = prod.worker();
    for update in ["prod", "staging"].map(|cluster| schedule(&prod, cluster)) {
        wait_until("the lease", 20, || prod.run_ok(&["history", &update]).contains("WorkerAssigned"));
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_queued_update_names_the_update_ahead_and_does_not_blame_a_live_worker() {
    let (prod, _staging) = two_clusters();
    prod.write("only-prod.toml", prod.configuration());
    prod.write("one-update.toml", prod.read(FILE));
    allow_two_updates(&prod);
    prod.run_ok(&["init"]);

    let _worker = prod.command(&["worker", "--name", "w1", "--max-concurrent-updates", "1"]).spawn("worker");
    let ahead = schedule(&prod, "staging");
    let queued = schedule(&prod, "prod");

    let cases: [&[&str]; 5] = [
        &["status", &queued],
        &["status", &queued, "--config", "one-update.toml"],
        &["status", &queued, "--config", "only-prod.toml"],
        &["list", "--cluster", "prod", "--output", "json"],
        &["watch", &queued, "--timeout", "11"],
    ];

    let mut wrong = String::new();
    for command in cases {
        let (_, output) = prod.outcome(command);
        let blames = ["noWorker", "no worker", "apply --update"].iter().any(|text| output.contains(text));
        if blames || !output.contains("waitsForRoom") || !output.contains(&ahead) {
            wrong += &format!("{command:?}: {output}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn setup_and_doctor_explain_that_a_freeze_stays_in_its_event_store() {
    const GUIDE: &str = "docs/how-to/separate-event-store.md";
    let prod = Fixture::with_cluster(support::config(VERSION));
    assert!(!prod.output_of(&["doctor"]).contains(GUIDE));

    let staging = add_cluster(&prod, "staging", 8);
    let (_, doctor) = prod.outcome(&["doctor"]);
    let note = doctor.lines().find(|line| line.contains(GUIDE)).unwrap_or_else(|| panic!("{doctor}"));
    assert!(note.starts_with("note"), "{note}");
    assert!(note.contains("is cluster prod"), "{note}");
    assert!(note.contains("freeze"), "{note}");
    assert_outcome(prod.setup(&[&staging.cluster().addresses[0].to_string()]), exit::USAGE, &[GUIDE, "freeze"]);
}

#[test]
#[ignore = "a benchmark"]
fn nodes_of_twelve_clusters() {
    let first = Fixture::with_cluster(support::config(VERSION));
    let others = Vec::from_iter((1..12).map(|n| add_cluster(&first, &format!("c{n}"), 100 + n)));
    for fixture in others.iter().chain([&first]) {
        fixture.cluster().wire.set_round_trip(Duration::from_millis(150));
    }

    let median = |command: &[&str], clusters: usize| {
        let mut times = [(); 5].map(|()| {
            let started = now();
            let text = first.run_ok(command);
            assert_eq!(text.matches("4 of 4").count(), clusters, "{text}");
            assert!(!text.contains("unknown"), "{text}");
            started.elapsed()
        });
        times.sort();
        times[2].as_secs_f64()
    };

    let one = median(&["nodes", "--cluster", "c1"], 1);
    let twelve = median(&["nodes"], 12);
    println!("nodes: {one:.2} s for one cluster, {twelve:.2} s for twelve, ratio {:.2}", twelve / one);
}

#[test]
fn a_worker_rejects_a_request_for_another_cluster_with_the_same_name() {
    let first = Fixture::with_cluster(support::config(VERSION));
    let second = Fixture::with_cluster(WorldConfig { seed: 8, ..support::config(VERSION) });
    second.write(FILE, second.read(FILE).replace(&second.cluster().voters(), &first.cluster().voters()));
    first.run_retrying(&["init"]);
    let _worker = first.worker();
    let resize = ["--target-type", "m6i.xlarge", "--nodes", "esdb-4"];
    let start = [&["start", "--wait"], &resize[..]].concat();
    let replica_type = || first.world().with(|world| world.instance_type(3).to_owned());

    assert_outcome(second.outcome(&start), exit::REFUSED, &["clusterDiffers"]);
    assert_outcome(second.outcome(&[&["apply", "--yes"], &resize[..]].concat()), exit::REFUSED, &["clusterDiffers"]);
    assert_eq!(replica_type(), "m6i.large");

    // The worker's own cluster passes, and only its user can roll that back.
    let update = first.run_ok(&start).lines().next().unwrap().to_owned();
    assert_outcome(second.outcome(&["rollback", &update]), exit::REFUSED, &["clusterDiffers"]);
    assert_eq!(replica_type(), "m6i.xlarge");

    // A requester whose seeds do not respond names no members, and passes.
    let store = first.cluster().voters();
    second.write(
        FILE,
        format!("[store]\nconnection = '{store}'\n[clusters.prod]\ntls = false\nseeds = ['{}']\n", second.node(9)),
    );
    second.run_ok(&["start", "--target-type", "m6i.large", "--nodes", "esdb-4", "--wait"]);
    assert_eq!(replica_type(), "m6i.large");
}
