//! Event stores with a restrictive default ACL or stream policies. The tests run the printed commands in a shell.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use esdb_rollout::domain::ids::Address;
use esdb_rollout::rehearsal::{START_TYPE, VERSION, Wishes, world_config};
use esdb_rollout::sim::model::{ExpectedRevision, ProposedEvent, Write, WriteOutcome};
use esdb_rollout::sim::wire::{ADMINS, Certificates, OPS, Options, Security, User, WireCluster, serve_with};
use esdb_rollout::sim::world::{SimWorld, World};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use uuid::Uuid;

use crate::processes::stage::net;
use crate::support::all_know_all;

const PORT: u16 = 2181;
/// A user whose name needs quoting in a shell.
const ODD: &str = "-o'neil $(id)";
const USERS: [(&str, &[&str]); 6] = [
    ("admin", &[ADMINS]),
    ("rollout", &[OPS]),
    (ODD, &[OPS]),
    ("member", &[OPS, "platform"]),
    ("root", &[ADMINS]),
    ("app", &[]),
];
const PLAN: &str = "esdb-rollout plan --target-type m6i.xlarge";
const DOCTOR: &str = "esdb-rollout doctor";

/// A secure cluster without AtomPub, and a working directory with each user's credentials.
struct Site {
    world: SimWorld,
    wire: WireCluster,
    node: Address,
    dir: TempDir,
    runtime: Runtime,
}

impl Site {
    fn new(version: &str) -> Self {
        Self::with(version, |security| security)
    }

    fn with(version: &str, configure: fn(Security) -> Security) -> Self {
        let (net, runtime, dir) = (net(), Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let wishes = Wishes {
            seed: 7,
            speed: 50.0,
            voters: 3,
            replicas: 0,
            version: version.into(),
            target_type: START_TYPE.into(),
            fallback_types: Vec::new(),
            faults: Vec::new(),
            tls: None,
            atom_pub: false,
        };
        let addresses: Vec<Address> = (1..=3).map(|n| Address::new(format!("{net}.{n}"), PORT)).collect();
        let certificates = Certificates::make(&addresses.iter().map(|a| vec![a.host.clone()]).collect::<Vec<_>>());
        let certificates = certificates.unwrap();
        fs::write(dir.path().join("ca.pem"), certificates.ca_pem()).unwrap();
        fs::write(dir.path().join("ADMIN.cred"), "admin:secret").unwrap();
        let users = USERS.iter().map(|(name, groups)| User::new(name, "secret", groups)).collect();
        let options = Options { security: Some(configure(Security::new(certificates, users))), atom_pub: false };
        let node = addresses[0].clone();
        let (world, wire) = runtime.block_on(async {
            let world = SimWorld::new(World::new(world_config(&wishes, addresses).unwrap()));
            let wire = serve_with(world.clone(), None, options).await.unwrap();
            world.until(|world| world.leader()).await;
            (world, wire)
        });
        Self { world, wire, node, dir, runtime }
    }

    /// Appends an event without a JSON content type, which the server does not require.
    fn write(&self, stream: &str, event_type: &str, data: &Value) {
        let (leader, records) = self.world.with(|world| (world.leader().unwrap(), world.committed_len()));
        let event = ProposedEvent {
            id: Uuid::from_u128(records as u128),
            event_type: event_type.into(),
            is_json: false,
            data: data.to_string().into_bytes(),
            metadata: Vec::new(),
        };
        self.runtime.block_on(async {
            let outcome =
                self.world.write(leader, true, stream, ExpectedRevision::Any, Write::Append(vec![event])).await;
            assert!(matches!(outcome, WriteOutcome::Done { .. }), "{outcome:?}");
            self.world.until(|world| all_know_all(world).then_some(())).await;
        });
    }

    fn set_default_acl(&self, acl: &Value) {
        self.write("$settings", "update-default-acl", &json!({ "$userStreamAcl": acl }));
    }

    fn select_policies(&self) {
        let selection = json!({ "streamAccessPolicyType": "streampolicy" });
        self.write("$authorization-policy-settings", "$authorization-policy-changed", &selection);
    }

    /// The stream and data of every event, except the simulator's own load.
    fn events(&self) -> Vec<(String, Value)> {
        self.world.with(|world| {
            let records = world.committed_from(0).filter(|record| !record.stream.starts_with("load-"));
            records.map(|r| (r.stream.clone(), serde_json::from_slice(&r.data).unwrap_or_default())).collect()
        })
    }

    fn last(&self, stream: &str) -> Value {
        self.events().into_iter().rfind(|(name, _)| name == stream).map(|(_, data)| data).unwrap_or_default()
    }

    /// Runs a shell command, checks its exit code and output, and returns its stdout followed by its stderr.
    #[track_caller]
    fn run(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let programs = Path::new(env!("CARGO_BIN_EXE_esdb-rollout")).parent().unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).current_dir(self.dir.path()).stdin(Stdio::null()).env_clear();
        shell.env("PATH", programs).env("HOME", self.dir.path()).env("AWS_EC2_METADATA_DISABLED", "true");
        shell.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        shell.env("AWS_REGION", "eu-west-1");
        shell.env("AWS_ENDPOINT_URL", format!("http://{}", self.wire.ec2_endpoint().unwrap()));
        let output = shell.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let is_expected = output.status.code() == Some(code) && parts.iter().all(|part| text.contains(part));
        assert!(is_expected, "{line}: expected {code} and {parts:?}, found {}\n{text}", output.status);
        text
    }

    /// Sets the credentials that the configuration refers to.
    fn log_in(&self, credentials: &str) {
        let file = self.dir.path().join("user.cred");
        fs::write(&file, credentials).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Runs `setup` as this user, replacing any earlier configuration.
    #[track_caller]
    fn setup(&self, user: &str, options: &str) -> String {
        let file = self.dir.path().join("esdb-rollout.toml");
        if file.exists() {
            fs::remove_file(file).unwrap();
        }
        self.log_in(&format!("{user}:secret"));
        let line = format!("esdb-rollout setup {} --ca-file ca.pem --credentials-file user.cred {options}", self.node);
        self.run(&line, 0, &[])
    }

    /// Checks that `plan` is ready, and that neither it nor `doctor` reports a permission.
    #[track_caller]
    fn assert_ready(&self, options: &str) {
        let output = self.run(&format!("{PLAN} {options}"), 0, &["READY"])
            + &self.run(&format!("{DOCTOR} {options}"), 0, &["0 checks failed, 0 warnings"]);
        assert!(!output.contains("ADMIN.cred") && !output.contains("warning:"), "{output}");
    }

    #[track_caller]
    fn assert_resizes(&self) {
        let output = self.run("esdb-rollout apply --target-type m6i.xlarge --yes", 0, &[]);
        assert!(!output.contains("denied") && !output.contains("accumulate"), "{output}");
        let instances = self.world.with(|world| world.describe_instances(&[]).unwrap());
        assert!(instances.iter().all(|instance| instance.instance_type.as_str() == "m6i.xlarge"), "{output}");
        let is_limit =
            |(stream, data): &(String, Value)| stream.starts_with("$$updateWorker-") && data["$maxCount"] == 1;
        assert!(self.events().iter().any(is_limit), "the heartbeat stream is limited");
    }
}

/// The admin's command in an output.
#[track_caller]
fn advice(output: &str) -> &str {
    let line = output.lines().find(|line| line.contains("ADMIN.cred")).unwrap_or_else(|| panic!("no advice: {output}"));
    &line[line.find("esdb-rollout ").unwrap()..]
}

/// An ACL or policy that gives every permission to these roles.
fn only(roles: &[&str]) -> Value {
    json!({ "$r": roles, "$w": roles, "$d": roles, "$mr": roles, "$mw": roles })
}

/// Policies like the server's default, with a rule for an application.
fn policies() -> Value {
    json!({
        "streamPolicies": { "public": only(&["$all"]), "admins": only(&[ADMINS]), "sales": only(&["sales"]) },
        "streamRules": [{ "startsWith": "order-", "policy": "sales" }],
        "defaultStreamRules": { "userStreams": "public", "systemStreams": "admins" },
    })
}

#[test]
fn a_default_acl_for_admins_is_explained_and_changed_only_by_grant() {
    let site = Site::new("23.10.5.0");
    let system = json!({ "$r": "auditors" });
    let acl = json!({ "$r": ADMINS, "$w": [ADMINS, "shop"], "$d": ADMINS, "$mr": ADMINS, "$mw": ADMINS });
    site.write("$settings", "update-default-acl", &json!({ "$userStreamAcl": acl, "$systemStreamAcl": system }));
    // This version ignores policies.
    site.select_policies();
    site.write("$policies", "$policy-updated", &policies());
    let before = site.events();

    let init = "esdb-rollout init --worker-user rollout --credentials-file ADMIN.cred";
    let outputs = [
        site.setup("rollout", ""),
        site.run(DOCTOR, 1, &[]),
        site.run(PLAN, 3, &[]),
        site.run("esdb-rollout init", 1, &[]),
        site.run(init, 3, &["Nothing was changed"]),
        site.run(&format!("{init} --dry-run"), 3, &[]),
    ];
    let command = advice(&outputs[0]);
    for output in &outputs {
        assert!(output.contains("the default ACL in $settings denies it") && advice(output) == command, "{output}");
    }
    let text = fs::read_to_string(site.dir.path().join("esdb-rollout.toml")).unwrap();
    fs::write(site.dir.path().join("standing.toml"), text.replace("standing_worker = false", "")).unwrap();
    site.run(&format!("{PLAN} --config standing.toml"), 3, &[&format!("{command} --config standing.toml")]);
    site.run("esdb-rollout apply --target-type m6i.xlarge --yes", 1, &[DOCTOR]);
    site.run(&format!("{command} --dry-run"), 0, &["Would add", "the default ACL"]);
    assert_eq!(site.events(), before);

    site.run(command, 0, &["User rollout can now"]);
    let both = [ADMINS, "rollout"];
    let acl = json!({ "$r": both, "$w": [ADMINS, "shop", "rollout"], "$d": ADMINS, "$mr": both, "$mw": both });
    assert_eq!(site.last("$settings"), json!({ "$userStreamAcl": acl, "$systemStreamAcl": system }));
    assert_eq!(site.last("$$$all"), json!({ "$acl": { "$r": ["auditors", "rollout"] } }));
    assert_eq!(site.last("$policies"), policies());
    site.assert_ready("");
    site.assert_resizes();
}

#[test]
fn stream_policies_get_rules_for_the_streams_of_updates_alone() {
    let site = Site::new(VERSION);
    let mut given = policies();
    given["note"] = json!("kept");
    let rule = |prefix: &str, policy: &str| json!({ "startsWith": prefix, "policy": policy });
    // Rules with a longer and with a shorter prefix than ours, and one for another team's cluster.
    let rules = [("clusterUpdate-f", "admins"), ("updatedCluster-theirs", "sales"), ("update", "sales")];
    given["streamRules"] = rules.map(|(prefix, policy)| rule(prefix, policy)).into();
    site.select_policies();
    site.write("$policies", "$policy-updated", &given);
    // The server skips an invalid policy, and ignores ACLs.
    site.write("$policies", "$policy-updated", &json!({ "streamRules": [] }));
    site.write("$$$all", "$metadata", &json!({ "$acl": { "$r": "rollout" } }));
    let before = site.events();

    let outputs = [site.setup("rollout", ""), site.run(DOCTOR, 1, &[]), site.run(PLAN, 3, &[])];
    for output in &outputs {
        assert!(output.contains("stream policy") && advice(output) == advice(&outputs[0]), "{output}");
    }
    assert_eq!(site.events(), before);
    site.run(advice(&outputs[0]), 0, &["clusterUpdate-* in $policies", "User rollout can now"]);
    assert_eq!(site.events().len(), before.len() + 1, "only the policies change");

    let now = site.last("$policies");
    let policy_of = |stream: &str| {
        let mut rules = now["streamRules"].as_array().unwrap().iter();
        let rule = rules.find(|rule| stream.starts_with(rule["startsWith"].as_str().unwrap()));
        let default = &now["defaultStreamRules"][if stream.starts_with('$') { "systemStreams" } else { "userStreams" }];
        now["streamPolicies"][rule.map_or(default, |rule| &rule["policy"]).as_str().unwrap()].clone()
    };
    for (stream, role, keys) in [
        ("invoice-1", "$all", ""),
        ("$settings", ADMINS, ""),
        ("updatedCluster-theirs", "sales", ""),
        ("updates-of-prices", "sales", ""),
        ("$all", ADMINS, "$r"),
        ("$scavenges-1", ADMINS, "$r"),
        ("clusterUpdate-1", "$all", "$r $w"),
        ("clusterUpdate-f1", ADMINS, "$r $w"),
        ("updateWorkerNotified-x", "sales", "$r $w $mr $mw"),
    ] {
        let mut expected = only(&[role]);
        keys.split_whitespace().for_each(|key| expected[key] = json!([role, "rollout"]));
        assert_eq!(policy_of(stream), expected, "{stream}");
    }
    assert_eq!(now["note"], "kept");
    site.assert_ready("");
    site.assert_resizes();
}

#[test]
fn each_denied_permission_gets_the_narrowest_advice() {
    let site = Site::new(VERSION);
    // On a default cluster, only `$all` is missing, and an admin lacks nothing.
    assert!(!site.setup("root", "").contains("warning"));
    site.assert_ready("");
    let output = site.setup("member", "");
    assert!(output.contains("cannot read $all, so") && !output.contains("default ACL"), "{output}");
    site.run(advice(&output), 0, &["Added user member to the readers of $all.", "Initialised"]);
    site.assert_ready("");

    // A group is enough, whether the user's access is tested or derived from the rules.
    site.set_default_acl(&only(&["platform"]));
    site.assert_ready("");
    let before = site.events();
    let init = |user: &str| format!("esdb-rollout init --worker-user {user} --credentials-file ADMIN.cred");
    site.run(&init("member"), 0, &["can already"]);
    site.setup("root", "");
    site.run(&init("member"), 0, &["can already"]);
    site.run(&init("rollout"), 3, &["the default ACL"]);
    assert_eq!(site.events(), before);

    // A stream's own ACL is extended, and its other metadata is kept.
    site.setup("member", "--cluster prod");
    site.write("$$updatedCluster-prod", "$metadata", &json!({ "$maxAge": 9000, "$acl": { "$w": "rollout" } }));
    let output = site.run(DOCTOR, 1, &["cannot write updatedCluster-prod, so"]);
    assert_eq!(advice(&output), init("member"));
    site.run(advice(&output), 0, &[]);
    assert_eq!(site.last("$$updatedCluster-prod"), json!({ "$maxAge": 9000, "$acl": { "$w": ["rollout", "member"] } }));

    // Updates can run without metadata writes, so that is only a warning.
    site.set_default_acl(&json!({ "$mw": ADMINS }));
    site.run(&init("member"), 0, &["warning", "heartbeats"]);
    assert_eq!(site.last("$settings"), json!({ "$userStreamAcl": { "$mw": ADMINS } }));
    let output = site.run(DOCTOR, 0, &["WARNING", "cannot write the metadata of updateWorker-*"]);
    site.run(advice(&output), 0, &[]);
    assert_eq!(site.last("$settings"), json!({ "$userStreamAcl": { "$mw": [ADMINS, "member"] } }));
    site.assert_ready("");
}

#[test]
fn denied_writes_are_found_without_writing_and_the_advice_is_quoted() {
    let site = Site::new(VERSION);
    site.set_default_acl(&json!({ "$w": "shop" }));
    let (before, config) = (site.events(), "--config 'my file.toml'");
    site.setup(ODD, config);
    let output = site.run(&format!("{PLAN} {config}"), 3, &["write clusterUpdate-*", "the default ACL"]);
    site.run(&format!("{DOCTOR} {config}"), 1, &[advice(&output)]);
    assert_eq!(site.events(), before);
    site.run(advice(&output), 0, &[]);
    assert_eq!(site.last("$settings"), json!({ "$userStreamAcl": { "$w": ["shop", ODD] } }));
    site.assert_ready(config);

    // A wrong password is not blamed on an ACL.
    site.setup("rollout", "");
    site.log_in("rollout:wrong");
    let output = site.run(DOCTOR, 1, &["rejected the configured user name or password"]);
    assert!(!output.contains("ACL"), "{output}");
    let init = "esdb-rollout init --credentials-file ADMIN.cred --worker-user";
    site.run(&format!("{init} rollout"), 3, &["rejected the configured user name or password"]);
    // No permission on streams helps a user that cannot manage the nodes.
    site.log_in("app:secret");
    site.run(&format!("{init} app"), 3, &["is not in $ops"]);
}

#[test]
fn init_finds_policies_that_a_server_option_selects_and_never_assumes_success() {
    let site = Site::with(VERSION, Security::with_policies_by_default);
    site.setup("member", "");
    let init = "esdb-rollout init --worker-user member --credentials-file ADMIN.cred";
    // Without a valid policy, the server allows only admins, although the ACLs allow the user.
    let output = site.run(init, 1, &["still cannot", "license"]);
    assert!(!output.contains("can now") && site.last("updateWorkerCheckpoint").is_null(), "{output}");

    // The role `$all` includes a member of `$ops` that has another group too, so only `$all` is denied.
    site.write("$policies", "$policy-updated", &policies());
    let output = site.run(DOCTOR, 1, &["cannot read $all, so"]);
    assert_eq!(advice(&output), init);
    site.run(init, 0, &["the readers of $all in $policies"]);
    site.assert_ready("");

    site.write("$authorization-policy-settings", "$authorization-policy-changed", &json!({}));
    site.run(&init.replace("member", "rollout"), 3, &["selects neither"]);
}
