//! The commands against `sim --tls`: the first write, refusal of a user without permissions, and no leaked passwords.

use std::process::Stdio;

use serde_json::Value;

use crate::fixture::{FILE, Fixture, exit};

/// Writes a configuration that uses other credentials for the cluster, and returns its path.
fn config_as(fixture: &Fixture, user: &str) -> String {
    let text = fixture.read(FILE);
    let (store, cluster) = text.split_once("[clusters.").unwrap();
    let changed = cluster.replace("sim-worker.cred", &format!("sim-{user}.cred"));
    assert_ne!(changed, cluster);
    let path = fixture.path(&format!("{user}.toml"));
    fixture.write(&path, format!("{store}[clusters.{changed}"));
    path
}

#[test]
fn missing_permissions_are_reported_and_no_node_is_stopped() {
    let fixture = Fixture::with_sim("--seed 6 --speed 50 --tls");
    let credentials = |user: &str| fixture.scratch(&format!("tls/sim-{user}.cred"));
    let passwords: Vec<String> = ["admin", "ops", "worker", "app"]
        .iter()
        .map(|user| fixture.read(&credentials(user)).trim_end().split_once(':').unwrap().1.to_owned())
        .collect();
    assert!(passwords.iter().all(|p| p.len() >= 32), "the passwords are random");
    let admin = credentials("admin");

    // A grant needs the name of a user that exists.
    let (code, _, stderr) = fixture.run(&["init", "--worker-user", "$ops", "--credentials-file", &admin]);
    assert_eq!(code, exit::USAGE, "{stderr}");
    assert!(stderr.contains("login name"), "{stderr}");

    let (code, _, stderr) = fixture.run(&["init", "--worker-user", "nobody", "--credentials-file", &admin]);
    assert_eq!(code, exit::REFUSED, "{stderr}");
    assert!(stderr.contains("no user nobody"), "{stderr}");

    // A worker initialises the event store itself.
    let first = fixture.command(&["worker", "--name", "w0"]).stdout(Stdio::null()).spawn("first");
    first.wait_for_log("worker started", 30);
    drop(first);
    let (code, stdout, stderr) = fixture.run(&["init"]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    assert!(stdout.contains("is already initialised") && stdout.contains("already restricted"), "{stdout}{stderr}");

    // A user outside $ops and a wrong password are both refused before any node is touched.
    fixture.write(&credentials("wrong"), "worker:Wr0ng-secret\n");
    for (user, why) in [("app", "user `app` lacks permission"), ("wrong", "wrong user name or password for `worker`")] {
        let worker = fixture.command(&["worker", "--name", user]).env("RUST_LOG", "debug");
        let _worker = worker.env("ESDB_ROLLOUT_CONFIG", &config_as(&fixture, user)).spawn(user);
        let (code, stdout, stderr) =
            fixture.run(&["start", "--cluster", "sim", "--target-type", "m6i.xlarge", "--wait", "--timeout", "90s"]);
        assert_eq!(code, exit::REFUSED, "{stdout}{stderr}");

        let (code, listed, _) = fixture.run(&["list", "--output", "json"]);
        assert_eq!(code, 0);
        let newest: Value = serde_json::from_str(listed.lines().next().unwrap()).unwrap();
        let update = newest["update"].as_str().unwrap_or_else(|| panic!("{newest}"));
        let (code, history, _) = fixture.run(&["history", update, "--output", "json"]);
        assert_eq!(code, 0);
        assert!(history.contains("nodeUserDenied") && history.contains(why), "{history}");
        assert!(!history.contains("InstanceStopRequested"), "nothing was stopped: {history}");
    }

    // Such a user still gets the plan's steps.
    let _worker = fixture.worker();
    let plan = || fixture.outcome(&["--config", &config_as(&fixture, "app"), "plan", "--target-type", "m6i.xlarge"]);
    let expected =
        ["INCOMPLETE: ", "nodeUserDenied", "m6i.large → m6i.xlarge", "not checked yet", "(inMemoryDatabase)"];
    crate::fixture::process::assert_outcome(plan(), exit::REFUSED, &expected);

    let wrong = fixture.read(FILE).replace("sim-worker.cred", "sim-wrong.cred");
    fixture.write("wrong-store.toml", wrong);
    let (_, output) = fixture.outcome(&["--config", &fixture.path("wrong-store.toml"), "history", "--since", "1d"]);
    let error = output.lines().last().unwrap();
    assert!(error.starts_with("error: ") && error.contains("rejected the user name or password"), "{output}");

    // No process has printed a password, even in a debug log.
    let printed: String = fixture.logs().into_values().collect();
    for secret in passwords.iter().map(String::as_str).chain(["Wr0ng-secret"]) {
        assert!(!printed.contains(secret), "a password was printed");
    }
}
