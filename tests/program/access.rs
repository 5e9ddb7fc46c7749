//! Event stores with a restrictive default ACL or stream policies. The tests run the printed commands in a shell.

mod first_write;
mod init;
mod operators;

use std::convert::identity;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use esdb_rollout::domain::ids::Address;
use esdb_rollout::rehearsal::{START_TYPE, SimOptions, VERSION, world_config};
use esdb_rollout::sim::model::{ProposedEvent, Write};
use esdb_rollout::sim::wire::{ADMINS, Certificates, OPS, Options, Security, User};
use esdb_rollout::sim::world::World;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixture::{FILE, Fixture, exit};
use crate::support::all_know_all;

/// A user whose name needs quoting in a shell.
const ODD_USER: &str = "-o'neil $(id)";
/// Each user, with its groups.
const USERS: [(&str, &[&str]); 8] = [
    ("admin", &[ADMINS]),
    ("ops", &[OPS]),
    ("rollout", &[OPS]),
    (ODD_USER, &[OPS]),
    ("member", &[OPS, "platform"]),
    ("root", &[ADMINS]),
    ("app", &[]),
    ("joiner", &["esdb-rollout"]),
];
const PLAN: &str = "esdb-rollout plan --target-type m6i.xlarge";
const DOCTOR: &str = "esdb-rollout doctor";

/// A secure cluster without AtomPub, and a working directory with each user's credentials.
fn start(version: &str, configure: fn(Security) -> Security) -> Fixture {
    start_with(version, configure, false)
}

fn start_with(version: &str, configure: fn(Security) -> Security, atom_pub: bool) -> Fixture {
    let mut fixture = Fixture::new();
    let sim_options = SimOptions {
        seed: 7,
        speed: 50.0,
        voters: 3,
        replicas: 0,
        version: version.into(),
        target_type: START_TYPE.into(),
        fallback_types: Vec::new(),
        faults: Vec::new(),
        tls: None,
        atom_pub,
    };

    let addresses: Vec<Address> = (1..=3).map(|n| fixture.node(n).parse().unwrap()).collect();
    let certificates = Certificates::make(&addresses.iter().map(|a| vec![a.host.clone()]).collect::<Vec<_>>());
    let certificates = certificates.unwrap();
    fixture.write("ca.pem", certificates.ca_pem());
    fixture.write("ADMIN.cred", "admin:secret");
    let users = USERS.iter().map(|(name, groups)| User::new(name, "secret", groups)).collect();
    let security = configure(Security::new(certificates, users));
    let mut world = World::new(world_config(&sim_options, addresses).unwrap());
    // The age of a plain append counts from the event store's clock.
    world.begin_at(esdb_rollout::ports::Clock::wall(&esdb_rollout::ports::SystemClock::start()).as_second());
    fixture.serve(world, Options { security: Some(security), atom_pub });
    fixture.set_aws_env();
    fixture
}

/// Appends an event. The server requires a JSON content type only of metadata.
fn append(fixture: &Fixture, stream: &str, event_type: &str, data: &Value) {
    let records = fixture.world().with(|world| world.committed_len());
    let event = ProposedEvent {
        id: Uuid::from_u128(records as u128),
        event_type: event_type.into(),
        is_json: stream.starts_with("$$"),
        data: data.to_string().into_bytes(),
        metadata: Vec::new(),
    };
    fixture.write_stream(stream, Write::Append(vec![event]));
    fixture.runtime.block_on(fixture.world().until(|world| all_know_all(world).then_some(())));
}

fn set_default_acl(fixture: &Fixture, acl: &Value) {
    append(fixture, "$settings", "update-default-acl", &json!({ "$userStreamAcl": acl }));
}

fn select_policies(fixture: &Fixture) {
    let selection = json!({ "streamAccessPolicyType": "streampolicy" });
    append(fixture, "$authorization-policy-settings", "$authorization-policy-changed", &selection);
}

/// The stream and data of every event, except the simulator's own load.
fn events(fixture: &Fixture) -> Vec<(String, Value)> {
    fixture.world().with(|world| {
        let records = world.committed_from(0).filter(|record| !record.stream.starts_with("load-"));
        records.map(|r| (r.stream.clone(), serde_json::from_slice(&r.data).unwrap_or_default())).collect()
    })
}

/// The data of a stream's last event, or null if it has none.
fn last_event(fixture: &Fixture, stream: &str) -> Value {
    events(fixture).into_iter().rfind(|(name, _)| name == stream).map(|(_, data)| data).unwrap_or_default()
}

/// Runs a shell command, checks its exit code and output, and returns its stdout followed by its stderr.
#[track_caller]
fn shell(fixture: &Fixture, line: &str, code: i32, parts: &[&str]) -> String {
    let (exit_code, text) = fixture.program("/bin/sh", &["-c", line]).outcome();
    assert_eq!(exit_code, code, "{line}\n{text}");
    for part in parts {
        assert!(text.contains(part), "{line}: expected {part:?}\n{text}");
    }
    text
}

/// Sets the credentials that the configuration refers to.
fn log_in(fixture: &Fixture, credentials: &str) {
    let file = fixture.path("user.cred");
    fs::write(&file, credentials).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

/// Runs `setup` as this user, replacing any earlier configuration.
#[track_caller]
fn setup(fixture: &Fixture, user: &str, options: &str) -> String {
    if fixture.exists(FILE) {
        fs::remove_file(fixture.path(FILE)).unwrap();
    }
    log_in(fixture, &format!("{user}:secret"));
    let line =
        format!("esdb-rollout setup {} --ca-file ca.pem --credentials-file user.cred {options}", fixture.node(1));
    let output = shell(fixture, &line, 0, &[]);
    fixture.allow_writes(if fixture.exists(FILE) { FILE } else { "my file.toml" });
    output
}

/// Checks that `plan` is ready, and that neither it nor `doctor` reports a permission.
#[track_caller]
fn assert_ready(fixture: &Fixture, options: &str) {
    let output = shell(fixture, &format!("{PLAN} {options}"), 0, &["READY"])
        + &shell(fixture, &format!("{DOCTOR} {options}"), 0, &["All checks passed."]);
    assert!(!output.contains("ADMIN.cred") && !output.contains("warning:"), "{output}");
}

#[track_caller]
fn assert_resizes(fixture: &Fixture) {
    let output = shell(fixture, "esdb-rollout apply --target-type m6i.xlarge --yes", 0, &[]);
    assert!(!output.contains("denied") && !output.contains("accumulate"), "{output}");

    let instances = fixture.world().with(|world| world.describe_instances(&[]).unwrap());
    assert!(instances.iter().all(|instance| instance.instance_type.as_str() == "m6i.xlarge"), "{output}");

    let is_limit = |(stream, data): &(String, Value)| stream.starts_with("$$updateWorker-") && data["$maxCount"] == 1;
    assert!(events(fixture).iter().any(is_limit), "the heartbeat stream is limited");
}

/// The admin's command in an output.
#[track_caller]
fn advice(output: &str) -> &str {
    let line = output.lines().find(|line| line.contains("ADMIN.cred")).unwrap_or_else(|| panic!("no advice: {output}"));
    line[line.find("esdb-rollout ").unwrap()..].trim_end_matches('`')
}

/// An ACL or policy that gives every permission to these roles.
fn allow_only(roles: &[&str]) -> Value {
    json!({ "$r": roles, "$w": roles, "$d": roles, "$mr": roles, "$mw": roles })
}

/// Policies like the server's default, with a rule for an application.
fn policies() -> Value {
    json!({
        "streamPolicies": {
            "public": allow_only(&["$all"]),
            "admins": allow_only(&[ADMINS]),
            "sales": allow_only(&["sales"]),
        },
        "streamRules": [{ "startsWith": "order-", "policy": "sales" }],
        "defaultStreamRules": { "userStreams": "public", "systemStreams": "admins" },
    })
}

#[test]
fn a_default_acl_for_admins_is_explained_and_changed_only_by_grant() {
    let fixture = start("23.10.5.0", identity);
    let system = json!({ "$r": "auditors" });
    let acl = json!({ "$r": ADMINS, "$w": [ADMINS, "shop"], "$d": ADMINS, "$mr": ADMINS, "$mw": ADMINS });
    append(&fixture, "$settings", "update-default-acl", &json!({ "$userStreamAcl": acl, "$systemStreamAcl": system }));

    // This version ignores policies.
    select_policies(&fixture);
    append(&fixture, "$policies", "$policy-updated", &policies());
    let before = events(&fixture);

    // Every command explains the denial, and gives the same advice.
    let init = "esdb-rollout init --worker-user rollout --credentials-file ADMIN.cred";
    let outputs = [
        setup(&fixture, "rollout", ""),
        shell(&fixture, DOCTOR, exit::ERROR, &[]),
        shell(&fixture, PLAN, exit::REFUSED, &[]),
        shell(&fixture, "esdb-rollout init", exit::ERROR, &[]),
        shell(&fixture, init, exit::REFUSED, &["Nothing was changed"]),
        shell(&fixture, &format!("{init} --dry-run"), exit::REFUSED, &[]),
    ];

    let command = advice(&outputs[0]);
    for output in &outputs {
        assert!(output.contains("the default ACL in $settings denies it"), "{output}");
        assert!(output.contains("to a group that"), "{output}");
        assert_eq!(advice(output), command, "{output}");
    }

    // Nothing is written until the admin runs that command.
    let text = fixture.read(FILE);
    fixture.write("standing.toml", text.replace("standing_worker = false", ""));
    shell(
        &fixture,
        &format!("{PLAN} --config standing.toml"),
        exit::REFUSED,
        &[&format!("{command} --config standing.toml")],
    );
    shell(&fixture, "esdb-rollout apply --target-type m6i.xlarge --yes", exit::ERROR, &[DOCTOR]);
    shell(&fixture, &format!("{command} --dry-run"), 0, &["Would add", "the default ACL"]);
    assert_eq!(events(&fixture), before);

    // It adds the user to the ACLs, and keeps their other entries.
    shell(&fixture, command, 0, &["User rollout can now"]);
    let both = [ADMINS, "rollout"];
    let acl = json!({ "$r": both, "$w": [ADMINS, "shop", "rollout"], "$d": ADMINS, "$mr": both, "$mw": both });
    assert_eq!(last_event(&fixture, "$settings"), json!({ "$userStreamAcl": acl, "$systemStreamAcl": system }));
    assert_eq!(last_event(&fixture, "$$$all"), Value::Null);
    assert_eq!(last_event(&fixture, "$policies"), policies());

    // The role `shop` can write too, so the default ACL is not enough.
    assert_ready(&fixture, "");
    assert_resizes(&fixture);
    assert_eq!(last_event(&fixture, "updateWorkerAccess")["method"], "streamAcls");
}

#[test]
fn stream_policies_get_rules_for_the_streams_of_updates_alone() {
    let fixture = start(VERSION, identity);
    let mut given = policies();
    given["note"] = json!("kept");
    let rule = |prefix: &str, policy: &str| json!({ "startsWith": prefix, "policy": policy });

    // Rules with a longer and with a shorter prefix than ours, and one for another team's cluster.
    let rules = [("clusterUpdate-f", "admins"), ("updatedCluster-theirs", "sales"), ("update", "sales")];
    given["streamRules"] = rules.map(|(prefix, policy)| rule(prefix, policy)).into();
    select_policies(&fixture);
    append(&fixture, "$policies", "$policy-updated", &given);

    // The server skips an invalid policy, and ignores ACLs.
    append(&fixture, "$policies", "$policy-updated", &json!({ "streamRules": [] }));
    append(&fixture, "$$updateWorkerReserved", "$metadata", &json!({ "$acl": { "$w": "rollout" } }));
    let before = events(&fixture);

    let outputs = [
        setup(&fixture, "rollout", ""),
        shell(&fixture, DOCTOR, exit::ERROR, &[]),
        shell(&fixture, PLAN, exit::REFUSED, &[]),
    ];
    for output in &outputs {
        assert!(output.contains("stream policy"), "{output}");
        assert_eq!(advice(output), advice(&outputs[0]), "{output}");
    }
    assert_eq!(events(&fixture), before);

    shell(&fixture, advice(&outputs[0]), 0, &["clusterUpdate-* in $policies", "User rollout can now"]);
    assert_eq!(events(&fixture).len(), before.len() + 1, "only the policies change");

    let stored = last_event(&fixture, "$policies");
    let policy_of = |stream: &str| {
        let mut rules = stored["streamRules"].as_array().unwrap().iter();
        let rule = rules.find(|rule| stream.starts_with(rule["startsWith"].as_str().unwrap()));
        let default =
            &stored["defaultStreamRules"][if stream.starts_with('$') { "systemStreams" } else { "userStreams" }];
        stored["streamPolicies"][rule.map_or(default, |rule| &rule["policy"]).as_str().unwrap()].clone()
    };

    // Each row has a stream, the role that keeps every permission, and the permissions that `rollout` gains.
    for (stream, role, granted) in [
        ("invoice-1", "$all", ""),
        ("$settings", ADMINS, ""),
        ("updatedCluster-theirs", "sales", ""),
        ("updates-of-prices", "sales", ""),
        ("$all", ADMINS, ""),
        ("$scavenges-1", ADMINS, "$r"),
        ("clusterUpdate-1", "$all", "$r $w"),
        ("clusterUpdate-f1", ADMINS, "$r $w"),
        ("updateWorkerNotified-x", "sales", "$r $w $mr $mw"),
    ] {
        let mut expected = allow_only(&[role]);
        granted.split_whitespace().for_each(|key| expected[key] = json!([role, "rollout"]));
        assert_eq!(policy_of(stream), expected, "{stream}");
    }

    assert_eq!(stored["note"], "kept");
    shell(&fixture, "esdb-rollout init --credentials-file ADMIN.cred", 0, &["can now control"]);
    assert_ready(&fixture, "");
    assert_resizes(&fixture);
}

#[test]
fn each_denied_permission_gets_the_narrowest_advice() {
    let fixture = start(VERSION, identity);
    // On a default cluster, nothing is missing.
    let output = setup(&fixture, "member", "");
    assert!(!output.contains("warning"), "{output}");
    shell(&fixture, "esdb-rollout init", 0, &["is ready", "can now control"]);
    assert_ready(&fixture, "");

    // A group is enough, whether the user's access is tested or derived from the rules.
    set_default_acl(&fixture, &allow_only(&["platform"]));
    assert_ready(&fixture, "");
    let before = events(&fixture);
    let init = |user: &str| format!("esdb-rollout init --worker-user {user} --credentials-file ADMIN.cred");
    shell(&fixture, &init("member"), 0, &["can already"]);
    setup(&fixture, "root", "");
    shell(&fixture, &init("member"), 0, &["can already"]);
    shell(&fixture, &init("rollout"), exit::REFUSED, &["the default ACL"]);
    assert_eq!(events(&fixture), before);

    // Locks are metadata, so their user must be able to write that.
    setup(&fixture, "member", "--cluster prod");
    set_default_acl(&fixture, &json!({ "$mw": ADMINS }));
    let output = shell(&fixture, &init("member"), exit::REFUSED, &["write access was not restricted"]);
    shell(&fixture, DOCTOR, exit::ERROR, &["cannot write the metadata of updateWorker-*, so updates cannot run"]);
    shell(&fixture, advice(output.lines().last().unwrap()), 0, &[]);
    assert_eq!(last_event(&fixture, "$settings"), json!({ "$userStreamAcl": { "$mw": [ADMINS, "member"] } }));
    assert_ready(&fixture, "");
}

#[test]
fn a_default_acl_for_operators_and_the_workers_user_needs_no_locks() {
    let fixture = start(VERSION, identity);
    let init = |user: &str| format!("esdb-rollout init --worker-user {user} --credentials-file ADMIN.cred");
    set_default_acl(&fixture, &json!({ "$w": "member", "$d": ADMINS, "$mw": ["member", OPS] }));
    setup(&fixture, "member", "--cluster prod");
    shell(&fixture, &init("member"), 0, &["The default ACL already keeps other users"]);
    assert_eq!(last_event(&fixture, "$$updatedCluster-prod"), Value::Null);

    // A stream's own ACL is extended, and its other metadata is kept.
    append(&fixture, "$$updatedCluster-prod", "$metadata", &json!({ "$maxAge": 9000, "$acl": { "$w": "rollout" } }));
    let output = shell(&fixture, DOCTOR, exit::ERROR, &["cannot write updatedCluster-prod, so"]);
    assert_eq!(advice(&output), init("member"));
    shell(&fixture, advice(&output), 0, &[]);
    assert_eq!(
        last_event(&fixture, "$$updatedCluster-prod"),
        json!({ "$maxAge": 9000, "$acl": { "$w": ["rollout", "member"] } })
    );

    // Updates can run without metadata writes, so that is only a warning.
    let acl = json!({ "$w": "member", "$d": ADMINS, "$mw": ADMINS });
    set_default_acl(&fixture, &acl);
    shell(&fixture, &init("member"), 0, &["warning", "heartbeats"]);
    assert_eq!(last_event(&fixture, "$settings"), json!({ "$userStreamAcl": acl }));
    let output = shell(&fixture, DOCTOR, 0, &["WARNING", "cannot write the metadata of updateWorker-*"]);
    shell(&fixture, advice(&output), 0, &[]);
    assert_eq!(last_event(&fixture, "$settings")["$userStreamAcl"]["$mw"], json!([ADMINS, "member"]));
    assert_ready(&fixture, "");
}

#[test]
fn denied_writes_are_found_without_writing_and_the_advice_is_quoted() {
    let fixture = start(VERSION, identity);
    set_default_acl(&fixture, &json!({ "$w": "shop" }));
    let before = events(&fixture);
    let config = "--config 'my file.toml'";

    setup(&fixture, ODD_USER, config);
    let output =
        shell(&fixture, &format!("{PLAN} {config}"), exit::REFUSED, &["write clusterUpdate-*", "the default ACL"]);
    shell(&fixture, &format!("{DOCTOR} {config}"), exit::ERROR, &[advice(&output)]);
    assert_eq!(events(&fixture), before);

    shell(&fixture, advice(&output), 0, &[]);
    assert_eq!(last_event(&fixture, "$settings"), json!({ "$userStreamAcl": { "$w": ["shop", ODD_USER] } }));
    assert_ready(&fixture, config);

    // A wrong password is not blamed on an ACL.
    setup(&fixture, "rollout", "");
    log_in(&fixture, "rollout:wrong");
    let output = shell(&fixture, DOCTOR, exit::ERROR, &["rejected the configured user name or password"]);
    assert!(!output.contains("ACL"), "{output}");
    let init = "esdb-rollout init --credentials-file ADMIN.cred --worker-user";
    shell(&fixture, &format!("{init} rollout"), exit::REFUSED, &["rejected the configured user name or password"]);

    // No permission on streams helps a user that cannot manage the nodes.
    log_in(&fixture, "app:secret");
    shell(&fixture, &format!("{init} app"), exit::REFUSED, &["is not in $ops"]);
}

#[test]
fn init_finds_policies_that_a_server_option_selects_and_never_assumes_success() {
    let fixture = start(VERSION, Security::with_policies_by_default);
    setup(&fixture, "member", "");
    let init = "esdb-rollout init --worker-user member --credentials-file ADMIN.cred";
    // Without a valid policy, the server allows only admins, although the ACLs allow the user.
    let output = shell(&fixture, init, exit::ERROR, &["still cannot", "license"]);
    assert!(!output.contains("can now"), "{output}");
    assert!(last_event(&fixture, "updateWorkerCheckpoint").is_null(), "{output}");

    // The role `$all` includes a member of `$ops` that has another group too. So it can write, and so can every user.
    append(&fixture, "$policies", "$policy-updated", &policies());
    let output = shell(&fixture, "esdb-rollout start --strategy restart", exit::REFUSED, &["allow_open_store"]);
    shell(&fixture, advice(&output).split('`').next().unwrap(), 0, &["can now control"]);
    assert_ready(&fixture, "");

    // A selection that the program does not know is refused.
    append(&fixture, "$authorization-policy-settings", "$authorization-policy-changed", &json!({}));
    shell(&fixture, &init.replace("member", "rollout"), exit::REFUSED, &["selects neither"]);
}
