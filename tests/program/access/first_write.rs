//! The built-in user `ops` is enough: its first write restricts the event store.

use std::convert::identity;
use std::time::Duration;

use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::rehearsal::VERSION;
use esdb_rollout::sim::model::Write;
use esdb_rollout::sim::wire::{ADMINS, OPS, Security};
use esdb_rollout::sim::world::World;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::operators::{append_as_app, assert_closed_to_app, configured, first_line, our_streams};
use super::{
    DOCTOR, PLAN, advice, append, assert_ready, events, last_event, log_in, policies, select_policies, set_default_acl,
    setup, shell, start_with,
};
use crate::fixture::{FILE, Fixture, exit};

#[test]
fn ops_resizes_a_cluster_and_leaves_it_restricted_and_a_colleague_takes_over() {
    let fixture = configured();
    let forged = json!({ "method": "defaultAcl", "clusters": ["prod"] });
    assert_eq!(append_as_app(&fixture, "updateWorkerAccess", "AccessRestricted", &forged), "201");
    let before = events(&fixture);
    shell(&fixture, DOCTOR, 0, &["the first write will restrict the updates of prod", "All checks passed."]);
    assert_eq!(events(&fixture), before);

    // Its process is killed with a voter down.
    let apply = fixture.command(&["apply", "--target-type", "m6i.xlarge", "--yes"]).spawn("killed");
    let has_a_voter_down = |world: &World| (0..3).any(|n| world.instance_state(n) != InstanceState::Running);
    let stopping = fixture.world().until(|world| has_a_voter_down(world).then_some(()));
    fixture.runtime.block_on(async { timeout(Duration::from_secs(60), stopping).await }).expect("a stop");
    drop(apply);
    let locked = our_streams(&fixture);

    // A login that may not write is told how to start the voter, although the lease has not expired yet.
    log_in(&fixture, "app:secret");
    let output = shell(&fixture, "esdb-rollout apply --recover", exit::REFUSED, &["this login can only read"]);
    let stopped = fixture.world().with(|world| {
        let node = (0..3).find(|n| world.instance_state(*n) != InstanceState::Running).unwrap();
        world.instance_of(node).clone()
    });
    let start = format!("aws ec2 start-instances --region eu-west-1 --instance-ids {stopped}");
    assert!(output.trim_end().ends_with(&start), "{output}");

    // The colleague has no preparation, and cannot lock its heartbeats.
    set_default_acl(&fixture, &json!({ "$mw": ADMINS }));
    log_in(&fixture, "member:secret");
    shell(&fixture, "esdb-rollout apply --recover", 0, &[]);
    assert!(!fixture.world().with(|world| has_a_voter_down(world)));
    shell(&fixture, "esdb-rollout apply --target-type m6i.xlarge --yes", 0, &[]);

    set_default_acl(&fixture, &json!({}));
    log_in(&fixture, "ops:secret");
    shell(&fixture, DOCTOR, 0, &["restricted to operators, by stream ACLs"]);
    assert_closed_to_app(&fixture, &locked);
    let read_all = format!(
        "curl -sS -o /dev/null -w '%{{http_code}}' --cacert ca.pem -u ops:secret https://{}/streams/%24all",
        fixture.node(1)
    );
    assert_eq!(shell(&fixture, &read_all, 0, &[]).trim(), "401");
    assert_eq!(last_event(&fixture, "$$$all"), Value::Null);
}

#[test]
fn two_first_writers_restrict_both_their_clusters() {
    let fixture = start_with(VERSION, identity, true);
    setup(&fixture, "root", "--cluster test");
    fixture.write("admin.toml", fixture.read(FILE).replace("user.cred", "ADMIN.cred"));
    setup(&fixture, "ops", "--cluster prod");

    let starts = [FILE, "admin.toml"].map(|file| format!("esdb-rollout start --strategy restart --config {file}"));
    let outputs = std::thread::scope(|scope| {
        let writers = starts.each_ref().map(|start| scope.spawn(|| shell(&fixture, start, 0, &[])));
        writers.map(|writer| writer.join().unwrap())
    });

    let record = json!({ "method": "streamAcls", "clusters": ["prod", "test"] });
    assert_eq!(last_event(&fixture, "updateWorkerAccess"), record);
    assert_closed_to_app(&fixture, &our_streams(&fixture));
    shell(&fixture, "esdb-rollout list", 0, &[&first_line(&outputs[0])]);
    shell(&fixture, "esdb-rollout list --config admin.toml", 0, &[&first_line(&outputs[1])]);
}

#[test]
fn doctor_fails_if_a_lock_is_void() {
    let fixture = configured();
    shell(&fixture, "esdb-rollout freeze --until 1h", 0, &[]);
    shell(&fixture, DOCTOR, 0, &["restricted to operators"]);

    // The server ignores metadata with a wrong type.
    let mut metadata = last_event(&fixture, "$$frozenCluster-prod");
    metadata["$maxAge"] = json!("1d");
    append(&fixture, "$$frozenCluster-prod", "$metadata", &metadata);
    shell(&fixture, DOCTOR, exit::ERROR, &["frozenCluster-prod has no lock"]);
    shell(&fixture, "esdb-rollout init && esdb-rollout thaw", 0, &[]);
    assert_closed_to_app(&fixture, &["frozenCluster-prod".into()]);

    // A soft delete removes the lock.
    shell(&fixture, "esdb-rollout start --strategy restart", 0, &[]);
    fixture.write_stream("updateWorkerReserved", Write::Delete);
    shell(&fixture, DOCTOR, exit::ERROR, &["not restricted"]);
    shell(&fixture, "esdb-rollout start --strategy reboot", exit::REFUSED, &["`esdb-rollout init`"]);
    shell(&fixture, "esdb-rollout init", 0, &[]);
    shell(&fixture, DOCTOR, 0, &["restricted to operators"]);

    // Stream policies ignore every lock.
    append(&fixture, "$policies", "$policy-updated", &policies());
    select_policies(&fixture);
    log_in(&fixture, "member:secret");
    shell(&fixture, DOCTOR, exit::ERROR, &["has no effect", "ADMIN.cred"]);
}

#[test]
fn a_store_without_users_is_refused_for_a_cluster_with_users() {
    for mut fixture in [configured(), configured_without_tls()] {
        let store = Fixture::with_sim("--seed 5 --speed 50");
        fixture.set_env([("ESDB_ROLLOUT_STORE", format!("esdb://{}?tls=false", store.node(1)))]);

        let parts = ["the event store has no users", "allow_open_store"];
        shell(&fixture, DOCTOR, exit::ERROR, &parts);
        shell(&fixture, "esdb-rollout apply --strategy restart --nodes esdb-1 --yes", exit::REFUSED, &parts);
        shell(&fixture, "esdb-rollout start --strategy restart", exit::REFUSED, &parts);

        allow_an_open_store(&fixture);
        shell(&fixture, "esdb-rollout apply --strategy restart --nodes esdb-1 --yes", 0, &[]);
    }
}

#[test]
fn a_cluster_with_users_and_without_tls_is_checked_and_restricted() {
    let fixture = configured_without_tls();
    let setup = format!("esdb-rollout setup {} --config other.toml", fixture.node(1));
    shell(&fixture, &setup, exit::USAGE, &["requires a user but does not use TLS"]);

    set_default_acl(&fixture, &json!({ "$w": "shop" }));
    shell(&fixture, PLAN, exit::REFUSED, &["the default ACL"]);

    set_default_acl(&fixture, &json!({}));
    shell(&fixture, "esdb-rollout apply --strategy restart --nodes esdb-1 --yes", 0, &[]);
    shell(&fixture, DOCTOR, 0, &["restricted to operators, by stream ACLs"]);
}

#[test]
fn a_first_write_that_cannot_lock_is_refused_before_any_question() {
    let fixture = configured();
    set_default_acl(&fixture, &json!({ "$w": OPS, "$mw": ADMINS }));
    let before = events(&fixture);
    let strict = fixture.read(FILE);

    let parts = ["so updates cannot run", "admits and gives $mw", "also governs application streams"];
    let grant = "esdb-rollout grant ops --credentials-file ADMIN.cred";
    let apply = "esdb-rollout apply --target-type m6i.xlarge";
    for (command, code) in [(DOCTOR, exit::ERROR), (PLAN, exit::REFUSED), (apply, exit::REFUSED)] {
        assert_eq!(advice(&shell(&fixture, command, code, &parts)), grant, "{command}");
    }
    shell(&fixture, &format!("{PLAN} --output json"), exit::REFUSED, &["storeUserDenied"]);

    // A standing worker may have another user, but `apply` would still make the first write.
    fixture.write(FILE, strict.replace("standing_worker = false", ""));
    assert!(!shell(&fixture, PLAN, exit::REFUSED, &["noWorker"]).contains("$mw"));
    shell(&fixture, apply, exit::REFUSED, &parts);

    fixture.write(FILE, &strict);
    allow_an_open_store(&fixture);
    shell(&fixture, DOCTOR, 0, &["old heartbeats accumulate", "$mw", grant]);
    shell(&fixture, PLAN, 0, &["READY", "old heartbeats accumulate", "$mw", grant]);
    assert_eq!(events(&fixture), before);

    fixture.write(FILE, strict);
    shell(&fixture, grant, 0, &["User ops can now"]);
    assert_ready(&fixture, "");
    shell(&fixture, "esdb-rollout start --strategy restart", 0, &[]);
}

/// A cluster with `DisableTls`, for which `setup` writes no configuration.
fn configured_without_tls() -> Fixture {
    let fixture = start_with(VERSION, Security::without_tls, false);
    log_in(&fixture, "ops:secret");
    let login = "credentials_file = 'user.cred'";
    let config = fixture.configuration().replace("[store]", &format!("[store]\n{login}"));
    let config = config.replace("[clusters.prod]", &format!("[clusters.prod]\n{login}"));
    fixture.write(FILE, format!("standing_worker = false\n{config}"));
    fixture
}

fn allow_an_open_store(fixture: &Fixture) {
    fixture.write(FILE, fixture.read(FILE).replace("[clusters.prod]", "[clusters.prod]\nallow_open_store = true"));
}
