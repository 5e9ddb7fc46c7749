//! What a cluster's applications see of this program, and the consent that precedes that.

use std::collections::BTreeSet;

use esdb_rollout::esdb::{EventStoreLog, StoreConfig};
use esdb_rollout::ports::EventLog;
use esdb_rollout::sim::model::WorldConfig;

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PLAN, exit, wait_for, wait_until};
use crate::support::{VERSION, config};

const MANUAL: &str = include_str!("../../docs/how-to/first-resize.md");
const NOTE: &str = "applications that read $all will receive";
const SHORT_NOTE: &str = "reaches readers of $all, so it needs consent";
const KEY: &str = "`allow_writes = true` under [clusters.prod]";
const RESIZE: [&str; 3] = ["apply", "--target-type", "m6i.xlarge"];
/// A notification channel, so that the program also writes the streams of its notifications.
const CHANNEL: &str = "\n[[notify]]\nname = 'log'\ncommand = ['true']\n";

/// A simulated cluster, and no configuration.
fn unconfigured(options: &str) -> Fixture {
    let mut fixture = Fixture::with_sim(&format!("--seed 5 --speed 20 {options}"));
    fixture.set_aws_env();
    std::fs::remove_file(fixture.path(FILE)).unwrap();
    fixture
}

fn setup(fixture: &Fixture, options: &[&str]) -> (i32, String) {
    fixture.outcome(&[&["setup", &fixture.node(1), "--cluster", "prod"], options].concat())
}

/// The cluster's streams, except those of the simulator's own load.
fn streams(fixture: &Fixture) -> BTreeSet<String> {
    let config = StoreConfig { connection: format!("esdb://{}?tls=false", fixture.node(1)), ..StoreConfig::default() };
    let log = fixture.runtime.block_on(async { EventStoreLog::new(config).unwrap() });
    wait_for("the whole log", 120, || {
        let (events, _) = fixture.runtime.block_on(log.read_back(&[""], 100_000, 100_000)).ok()?;
        let (load, others): (Vec<_>, Vec<_>) = events.into_iter().partition(|e| e.stream.as_str().starts_with("load-"));
        // A read is complete only if it reaches the first event of the load.
        if !load.iter().any(|event| event.revision.0 == 0) {
            return None;
        }
        Some(others.into_iter().map(|event| event.stream.0).collect())
    })
}

#[test]
fn a_shared_store_needs_consent_once_and_the_manuals_filter_hides_it() {
    let fixture = unconfigured("");

    // Before the first write, the note is part of `setup` and `doctor`.
    assert_outcome(setup(&fixture, &[]), 0, &[SHORT_NOTE]);
    assert_outcome(fixture.outcome(&["doctor"]), 0, &[SHORT_NOTE, "All checks passed."]);

    // A refused plan lists it too.
    let (code, typo) = fixture.outcome(&["plan", "--target-type", "m6i.xlarg"]);
    assert_eq!(code, exit::REFUSED, "{typo}");
    assert!(typo.contains(SHORT_NOTE), "{typo}");
    assert!(typo.contains("fix: did you mean m6i.xlarge?"), "{typo}");
    let (_, json) = fixture.outcome(&["plan", "--target-type", "m6i.xlarg", "--output", "json"]);
    assert!(json.contains("unknownInstanceType"), "{json}");
    assert!(!json.contains("did you mean"), "{json}");

    // A ready plan has the note on stderr, and it does not count as a warning.
    let strict = [&PLAN[..], &["--strict"]].concat();
    let (code, plan, notes) = fixture.run(&strict);
    assert_eq!(code, 0, "{plan}{notes}");
    assert!(notes.contains(SHORT_NOTE), "{plan}{notes}");
    assert!(plan.contains("must resubscribe"), "{plan}{notes}");
    assert!(!plan.contains("of $all receive"), "{plan}");
    assert_outcome(
        fixture.command(&PLAN).args(&["--canary=1m"]).outcome(),
        0,
        &["of $all receive the canary's writes"],
    );

    // A freeze is the first write, and no command needs the key after it.
    fixture.allow_writes(FILE);
    fixture.run_ok(&["freeze", "--until", "1h"]);
    fixture.withhold_consent();
    fixture.run_ok(&["thaw"]);
    assert_eq!(fixture.run(&strict), (0, plan, String::new()), "the same digest, without the note");
    for (code, output) in [setup(&fixture, &["--config", "second.toml"]), fixture.outcome(&["doctor"])] {
        assert_eq!(code, 0, "{output}");
        assert!(!output.contains(NOTE) && !output.contains(SHORT_NOTE), "{output}");
    }

    // Write more kinds of streams.
    fixture.extend_config(CHANNEL);
    let resize = fixture.command(&RESIZE).args(&["--nodes", "esdb-4", "--probe", "--yes"]);
    assert_outcome(resize.outcome(), 0, &["of $all receive the probe's writes"]);
    fixture.run_retrying(&["probe", "--for", "1"]);
    fixture.run_ok(&["resume", "--after-failures"]);

    // An official client receives them all, unless it uses the manual's filter.
    let Some(python) = crate::support::tools::python() else { return };
    let categories = |read: &str| {
        let script = format!(
            "import kurrentdbclient\nclient = kurrentdbclient.KurrentDBClient('esdb+discover://{}?Tls=false')\n{read}\n\
             print(*sorted({{event.stream_name.split('-')[0] for event in events}}))\nclient.close()",
            fixture.node(1)
        );
        fixture.program(&python, &["-c", &script]).run_ok()
    };
    assert_eq!(
        categories("events = client.read_all()").trim(),
        "clusterUpdate frozenCluster load probeWrites probedCluster updateFailures updateWorker updateWorkerCheckpoint \
         updateWorkerNotified updateWorkerReserved updatedCluster"
    );
    let filtered = MANUAL.split_once("```python\n").unwrap().1.split_once("```").unwrap().0;
    assert_eq!(categories(filtered).trim(), "load");
}

#[test]
fn no_script_writes_the_first_event_without_the_key() {
    let unconsenting = || {
        let fixture = Fixture::with_cluster(WorldConfig { load_bytes_per_second: 0, ..config(VERSION) });
        fixture.extend_config(CHANNEL);
        fixture.withhold_consent();
        fixture
    };
    let end_of_log = |fixture: &Fixture| {
        let config = StoreConfig { connection: fixture.cluster().voters(), ..StoreConfig::default() };
        fixture.runtime.block_on(async { EventStoreLog::new(config).unwrap().end_of_log().await.unwrap() })
    };
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let writers = [
        ("init", exit::REFUSED),
        ("apply --target-type m6i.xlarge --yes", exit::REFUSED),
        ("start --target-type m6i.xlarge", exit::REFUSED),
        ("freeze --until 1h", exit::REFUSED),
        ("resume --after-failures", exit::REFUSED),
        ("probe --for 1", exit::REFUSED),
        ("worker --from-beginning", exit::USAGE),
    ];

    let fixture = unconsenting();
    let before = end_of_log(&fixture);
    for (line, code) in writers.into_iter().chain([("grant ada", exit::REFUSED), ("projections deploy", exit::REFUSED)])
    {
        assert_outcome(fixture.outcome(&words(line)), code, &["nothing was written", NOTE, KEY]);
    }
    assert_outcome(fixture.outcome(&["worker"]), exit::USAGE, &["esdb-rollout init"]);
    assert_outcome(fixture.outcome(&["notify", "test"]), 0, &["No worker responded"]);
    assert_outcome(fixture.outcome(&["init", "--dry-run"]), 0, &[SHORT_NOTE]);

    // Without a configuration, the event store may be any cluster. A failed read is its error, and no refusal.
    let init = |store: &str| Fixture::new().outcome(&["init", "--store", store]);
    assert_outcome(init(&fixture.cluster().voters()), exit::REFUSED, &[NOTE, "--config FILE"]);
    let (code, output) = init(&format!("esdb://{}?tls=false", fixture.node(9)));
    assert_eq!(code, exit::UNREACHABLE, "{output}");
    assert!(!output.contains("allow_writes"), "{output}");
    assert_eq!(end_of_log(&fixture), before);

    // With the key, each of them writes.
    for (line, _) in writers {
        let fixture = unconsenting();
        let before = end_of_log(&fixture);
        fixture.allow_writes(FILE);
        let _command = fixture.command(&words(line)).spawn("command");
        wait_until(line, 60, || end_of_log(&fixture) != before);
    }
}

#[test]
fn a_single_voter_needs_a_separate_store_and_then_gets_no_event() {
    let fixture = unconfigured("--nodes 1 --replicas 0");
    let store = unconfigured("--nodes 1 --replicas 0");
    let before = streams(&fixture);
    let resize = [&RESIZE[..], &["--accept-downtime", "--yes"]].concat();

    // As its own event store, the voter is refused.
    assert_eq!(setup(&fixture, &[]).0, 0);
    for line in [&PLAN[..], &resize] {
        assert_outcome(fixture.outcome(line), exit::REFUSED, &["tooFewVoters", "`--store esdb://"]);
    }

    // With a separate store, only a probe needs consent.
    std::fs::remove_file(fixture.path(FILE)).unwrap();
    let set_up = setup(&fixture, &["--store", &format!("esdb://{}?tls=false", store.node(1))]);
    fixture.extend_config(CHANNEL);
    let probed = fixture.command(&PLAN).args(&["--accept-downtime", "--probe"]).outcome();
    assert_outcome(probed, 0, &["of $all receive the probe's writes", SHORT_NOTE]);
    for line in [&[&resize[..], &["--probe"]].concat()[..], &["probe", "--for", "1"]] {
        assert_outcome(fixture.outcome(line), exit::REFUSED, &["the probe's first write", KEY]);
    }
    let lines: [&[&str]; 3] = [&["doctor"], &resize, &["freeze", "--until", "1h"]];
    for (code, output) in lines.map(|line| fixture.outcome(line)).into_iter().chain([set_up]) {
        assert_eq!(code, 0, "{output}");
        assert!(!output.contains(NOTE) && !output.contains(SHORT_NOTE), "{output}");
    }

    let worker = fixture.worker();
    let request = ["start", "--strategy", "restart", "--accept-downtime", "--probe", "--wait"];
    assert_outcome(fixture.outcome(&request), exit::REFUSED, &["firstWrite", "allow_writes = true"]);
    drop(worker);

    // The voter was resized, and only the store has new streams.
    assert!(fixture.call_ec2("DescribeInstances").contains("m6i.xlarge"));
    assert_eq!(streams(&fixture), before);
    assert!(streams(&store).contains("updatedCluster-prod"));

    // The key allows the first probe, and the second needs none.
    fixture.allow_writes(FILE);
    fixture.run_retrying(&["probe", "--for", "1"]);
    fixture.withhold_consent();
    fixture.run_retrying(&["probe", "--for", "1"]);
}
