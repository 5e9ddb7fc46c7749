//! End-to-end tests of TLS and authentication: the real adapters against a secure simulated cluster.

#[path = "../support/mod.rs"]
mod support;

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use esdb_rollout::domain::ids::{Address, InstanceId, Revision, StreamName};
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::domain::quorum::Voters;
use esdb_rollout::ec2::{AwsConfig, Ec2Fleet};
use esdb_rollout::esdb::{AdminConfig, Credentials, EventStoreLog, HttpAdmin, StoreConfig};
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use esdb_rollout::lifecycle::observed::Policy;
use esdb_rollout::lifecycle::state::Verdict;
use esdb_rollout::ports::{
    AppendError, ClusterAdmin, EventLog, Expected, Feed, Fleet, NewEvent, NodeError, ReadError, StartFrom,
};
use esdb_rollout::rehearsal::{
    Folder, Options, RehearsalError, RehearsalProgress, Report, Secrets, SimOptions, VERSION, rehearse,
};
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::sim::wire::Hardening;
use esdb_rollout::worker::{ClusterHandle, NodeMapping, survey_members};
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::RESERVED_PLACES;
use esdb_rollout_core::update::Activity;
use serde_json::{Value, json};
use support::{Cluster, config};
use tempfile::TempDir;
use tracing_subscriber::EnvFilter;
use uuid::Uuid;

/// The captured log output of the whole process.
#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("the lines").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl CapturedLog {
    /// Starts capturing, at `trace` level for this project and at `debug` level for its dependencies.
    fn capture() -> CapturedLog {
        static LINES: std::sync::OnceLock<CapturedLog> = std::sync::OnceLock::new();
        let begin = || {
            let lines = CapturedLog::default();
            let writer = lines.clone();
            let filter = EnvFilter::new("debug,esdb_rollout=trace");
            tracing_subscriber::fmt()
                .with_env_filter(filter)
                .with_ansi(false)
                .with_writer(move || writer.clone())
                .try_init()
                .expect("the only subscriber of this process");
            lines
        };
        LINES.get_or_init(begin).clone()
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().expect("the lines")).into_owned()
    }
}

/// Every encoding in which a password could leak.
fn encodings(Credentials { user, password }: &Credentials) -> Vec<String> {
    vec![password.clone(), STANDARD.encode(format!("{user}:{password}")), STANDARD.encode(password)]
}

fn assert_no_secret(what: &str, text: &str, logins: &[Credentials]) {
    for login in logins {
        for form in encodings(login) {
            if let Some(at) = text.find(&form) {
                // Show the text before the secret, but not the secret.
                let from = (0..=at.saturating_sub(300)).rev().find(|i| text.is_char_boundary(*i)).unwrap_or(0);
                panic!("{what} shows a secret of {}: {}", login.user, text[from..at].escape_debug());
            }
        }
    }
}

fn logins(secrets: &Secrets) -> Vec<Credentials> {
    secrets.users().filter_map(|user| secrets.credentials(user)).collect()
}

/// Options for rehearsing a complete update of a secure cluster.
fn options(seed: u64) -> Options {
    Options {
        sim_options: SimOptions {
            seed,
            speed: 100.0,
            voters: 3,
            replicas: 1,
            version: VERSION.to_owned(),
            target_type: "m6i.xlarge".into(),
            fallback_types: Vec::new(),
            faults: Vec::new(),
            tls: Some(Folder::Temporary),
            atom_pub: false,
        },
        spec: Default::default(),
        on_failure: None,
        on_silent_node: None,
        kill_worker: false,
        time_limit: Duration::from_secs(300),
        hooks: false,
        freeze: None,
        auto_scaling_group: false,
    }
}

async fn run(
    options: &Options,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<Report, RehearsalError> {
    let rehearsed = rehearse(options, &Default::default(), progress).await;
    rehearsed.map(|(report, _)| report)
}

/// The CA is replaced while the first node is down, and each node restarts with a certificate from the new CA.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_survives_certificate_renewal_while_a_node_is_down() {
    CapturedLog::capture();
    let mut renewal = None;

    let report = run(&options(12), &mut |progress| match progress {
        RehearsalProgress::Ready(stage) => {
            let secrets = stage.secrets().expect("a secure stage");
            renewal = Some((secrets.renewal(), secrets.ca_file()));
        }
        RehearsalProgress::Polled(reading) => {
            let is_under_way =
                reading.tracked.state().current.as_ref().is_some_and(|current| Activity::of(current).is_under_way());
            if is_under_way && let Some((renewal, ca_file)) = renewal.take() {
                let both = std::fs::read_to_string(&ca_file).expect("the CA") + &renewal.renew().expect("another CA");
                std::fs::write(&ca_file, both).expect("the CA file is replaced");
            }
        }
        RehearsalProgress::WorkerKilled(_) => panic!("the worker was killed unexpectedly"),
    })
    .await
    .unwrap();

    assert!(renewal.is_none(), "the certificates were renewed");
    assert_eq!(report.verdict, Verdict::Completed, "{}", report.text());
    assert_eq!(report.writes.lost, 0, "{}", report.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_least_privileged_user_completes_an_update_over_tls() {
    let lines = CapturedLog::capture();
    let mut known_logins = Vec::new();
    let mut folder = PathBuf::new();
    let mut history = String::new();

    let report = run(&options(11), &mut |progress| match progress {
        RehearsalProgress::Ready(stage) => {
            let secrets = stage.secrets().expect("a secure stage");
            known_logins = logins(secrets);
            folder = secrets.folder().to_owned();

            let config = stage.config_file("worker");
            assert!(config.contains("tls = true"), "{config}");
            assert!(config.contains("?tls=true"), "{config}");
            assert_no_secret("the configuration", &config, &known_logins);

            let file = std::fs::read_to_string(secrets.credentials_file("worker")).expect("the worker's credentials");
            assert_eq!(file.trim_end(), format!("worker:{}", secrets.credentials("worker").expect("a login").password));
        }
        RehearsalProgress::Polled(reading) => history = format!("{:?}", reading.tracked.history.recorded()),
        RehearsalProgress::WorkerKilled(_) => panic!("the worker was killed unexpectedly"),
    })
    .await
    .unwrap();

    assert_eq!(report.verdict, Verdict::Completed, "{}", report.text());
    assert_eq!(report.exit, Exit::Completed, "{}", report.text());
    assert_eq!(report.elections, 1, "{}", report.text());
    assert_eq!(report.writes.lost, 0, "{}", report.text());
    assert_eq!(report.writes.duplicated, 0, "{}", report.text());
    assert!(report.writes.acknowledged > 100, "{}", report.text());
    assert_eq!(report.remarks, Vec::<String>::new());

    // No password outlives the rehearsal or appears in its output.
    assert_eq!(known_logins.len(), 4);
    assert!(!folder.exists(), "the temporary folder is removed after the rehearsal");
    assert!(history.contains("UpdateCompleted"), "{history}");
    assert_no_secret("the history", &history, &known_logins);
    assert_no_secret("the report", &serde_json::to_string(&report).unwrap(), &known_logins);

    let text = lines.text();
    assert!(text.lines().count() > 100, "the lines were captured");
    assert_no_secret("the log", &text, &known_logins);
}

/// A secure simulated cluster, with helpers that create clients for it.
struct Secure {
    cluster: Cluster,
    files: TempDir,
}

impl Secure {
    /// Starts a cluster in which every node has a certificate for `names`.
    async fn start(names: &[&str]) -> Secure {
        Secure::start_hardened(names, Hardening::default()).await
    }

    async fn start_hardened(names: &[&str], hardening: Hardening) -> Secure {
        let world = WorldConfig { ec2_stop: Duration::from_secs(5), ..config(VERSION) };
        let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
        let (cluster, ca) = Cluster::start_hardened(world, |_| names.clone(), hardening).await;
        cluster.until("a leader", |w| w.leader().is_some()).await;
        let files = tempfile::tempdir().expect("a folder");
        std::fs::write(files.path().join("ca.pem"), ca).expect("the CA");
        Secure { cluster, files }
    }

    fn ca(&self) -> PathBuf {
        self.files.path().join("ca.pem")
    }

    fn store(&self, ca_file: PathBuf, user: Option<Credentials>) -> EventStoreLog {
        let hosts: Vec<String> = self.cluster.addresses[..3].iter().map(Address::to_string).collect();
        let connection = format!("esdb://{}?tls=true", hosts.join(","));
        let config =
            StoreConfig { connection, ca_file: Some(ca_file), credentials: user, connection_name: "test".into() };
        EventStoreLog::new(config).expect("a store")
    }

    fn admin(&self, ca_file: PathBuf, credentials: Option<Credentials>) -> HttpAdmin {
        HttpAdmin::new(AdminConfig { tls: true, ca_file: Some(ca_file), credentials }).expect("a client")
    }

    /// The cluster handle of a worker that uses `admin`.
    async fn handle(&self, admin: HttpAdmin) -> ClusterHandle {
        let nodes = (0..4).map(|n| {
            let instance: InstanceId = self.cluster.world.with(|w| w.instance_of(n).clone());
            let address = Some(self.cluster.addresses[n].clone());
            (format!("esdb-{n}").as_str().into(), NodeMapping { instance, address, address_translated: false })
        });
        ClusterHandle {
            seeds: self.cluster.addresses.clone(),
            voters: Some(Voters(3)),
            nodes: nodes.collect::<BTreeMap<_, _>>(),
            policy: policy(),
            admin: Arc::new(admin),
            fleet: ec2(&self.cluster).await,
            allows_open_store: false,
        }
    }

    /// Surveys the cluster and returns the code and the finding of each refusal.
    async fn refusals(&self, admin: HttpAdmin) -> Vec<(String, String)> {
        let survey = survey_members(&self.handle(admin).await, &Default::default()).await;
        assert_eq!(survey.missing, Vec::<String>::new());
        for reason in &survey.reasons {
            assert!(!reason.remedy.is_empty() && !reason.wanted.is_empty(), "{reason:?}");
        }
        survey.reasons.into_iter().map(|r| (r.code.to_string(), r.found)).collect()
    }

    /// Asserts that the test did not disturb the cluster, and shuts it down.
    async fn end(self) {
        let (states, elections) =
            self.cluster.world.with(|w| ((0..4).map(|n| w.instance_state(n)).collect::<Vec<_>>(), w.elections()));
        assert_eq!(states, [InstanceState::Running; 4], "nothing was stopped");
        assert_eq!(elections, 0, "no leader resigned");
        self.cluster.wire.shutdown().await;
    }
}

fn policy() -> Policy {
    Policy {
        allowed_types: vec![],
        max_replication_delay: Duration::from_secs(5),
        first_answer_timeout: FIRST_ANSWER_TIMEOUT,
        fence: true,
        group_access: GroupAccess::Refuse,
        max_reserved_places: RESERVED_PLACES,
    }
}

/// Asserts that there is exactly one refusal, with this code and with `cause` in its finding.
#[track_caller]
fn assert_only_refusal(refusals: &[(String, String)], expected_code: &str, cause: &str) {
    let [(code, finding)] = refusals else { panic!("expected one refusal: {refusals:?}") };
    assert_eq!(code, expected_code, "{refusals:?}");
    assert!(finding.contains(cause), "{refusals:?}");
}

async fn ec2(cluster: &Cluster) -> Arc<dyn Fleet> {
    let endpoint = format!("http://{}", cluster.wire.ec2_endpoint().expect("EC2 is served"));
    let aws = AwsConfig { region: Some("eu-west-1".into()), endpoint: Some(endpoint), ..AwsConfig::default() };
    Arc::new(Ec2Fleet::connect_with_key(aws, "AKIASIMULATED0000000", "simulated").await.expect("EC2"))
}

fn login(user: &str, password: &str) -> Option<Credentials> {
    Some(Credentials::new(user, password))
}

fn event(n: u128) -> NewEvent {
    NewEvent {
        id: Uuid::from_u128(n),
        event_type: "Tested".into(),
        data: json!({ "n": n as u64 }),
        metadata: Value::Null,
    }
}

/// The certificate is either from a CA other than the configured one, or for another host name.
#[tokio::test(flavor = "multi_thread")]
async fn an_untrusted_certificate_is_reported_and_no_request_is_sent() {
    CapturedLog::capture();
    let stream = StreamName::from("clusterUpdate-x");
    let other = Secure::start(&["127.0.0.1"]).await;

    for (certificate_names, ca, cause, remedy) in [
        (["127.0.0.1"].as_slice(), Some(other.ca()), "invalid peer certificate", "ca_file"),
        (["127.9.9.9", "esdb.example"].as_slice(), None, "certificate not valid for name", "AdvertiseHostToClientAs"),
    ] {
        let secure = Secure::start(certificate_names).await;
        let ca = ca.unwrap_or_else(|| secure.ca());
        let ops = login("operator", "Op3rator-secret");
        let admin = secure.admin(ca.clone(), ops.clone());
        let node = secure.cluster.addresses[0].clone();

        // The admin client reports a TLS error.
        let error = admin.gossip(&node).await.unwrap_err();
        assert!(matches!(&error, NodeError::Tls { .. }), "{error}");
        assert!(error.to_string().contains(cause), "{error}");

        let error = admin.set_priority(&node, -1).await.unwrap_err();
        assert!(matches!(error, NodeError::Tls { .. }), "{error}");

        // A survey refuses the cluster, with or without TLS.
        let refusals = secure.refusals(admin).await;
        assert_only_refusal(&refusals, "nodeNotTrusted", cause);
        let plain = HttpAdmin::new(AdminConfig { tls: false, ca_file: None, credentials: None }).expect("a client");
        let reasons_without_tls = survey_members(&secure.handle(plain).await, &Default::default()).await.reasons;
        assert!(reasons_without_tls[0].remedy.starts_with("set `tls = true`"), "{reasons_without_tls:?}");

        // The event store adapter names the cause and the remedy.
        let log = secure.store(ca, ops);
        let error = log.read_last(&stream).await.unwrap_err();
        assert!(matches!(error, ReadError::Unavailable { .. }), "{error}");
        assert!(error.to_string().contains(cause), "{error}");
        assert!(error.to_string().contains(remedy), "{error}");

        // The client library does not return when the TLS handshake fails, so the outcome may be unknown.
        let error = log.append(&stream, Expected::NoStream, vec![event(1)]).await.unwrap_err();
        assert!(matches!(error, AppendError::Unavailable { .. } | AppendError::Unknown { .. }), "{error}");
        assert!(error.to_string().contains(cause), "{error}");
        assert!(error.to_string().contains(remedy), "{error}");
        assert_eq!(log.probe().await.answered, 0);
        secure.end().await;
    }
    other.end().await;
}

/// The nodes present certificates from a new CA while the adapters are in use. The CA file is replaced afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_ca_file_that_was_renewed_is_read_again() {
    CapturedLog::capture();
    let before = Secure::start(&["127.0.0.1"]).await;
    let secure = Secure::start(&["127.0.0.1"]).await;
    let ca_file = before.ca();
    let admin = secure.admin(ca_file.clone(), login("operator", "Op3rator-secret"));
    let log = secure.store(ca_file.clone(), login("admin", "changeit"));
    let stream = StreamName::from("clusterUpdate-x");
    assert!(log.read_last(&stream).await.is_err());

    std::fs::copy(secure.ca(), &ca_file).expect("the new CA");
    admin.gossip(&secure.cluster.addresses[0]).await.expect("its certificate is accepted now");
    assert_eq!(log.read_last(&stream).await, Ok(None));
    before.end().await;
    secure.end().await;
}

/// The nodes require authentication for gossip and have no admin UI. In the second case, HTTP gossip is disabled too.
#[tokio::test(flavor = "multi_thread")]
async fn a_hardened_cluster_works_as_a_store_but_needs_http_gossip_to_be_updated() {
    CapturedLog::capture();
    for no_gossip_on_http in [false, true] {
        let hardening = Hardening { gossip_for_users_alone: true, no_admin_page: true, no_gossip_on_http };
        let secure = Secure::start_hardened(&["127.0.0.1"], hardening).await;

        let log = secure.store(secure.ca(), login("admin", "changeit"));
        let stream = StreamName::from("clusterUpdate-x");
        log.append(&stream, Expected::NoStream, vec![event(1)]).await.expect("an append");
        let probe = log.probe().await;
        assert_eq!(probe.voters, 3);
        assert_eq!(probe.answered, 3);
        assert!(probe.leader_reported);
        assert_eq!(log.read_everywhere(&stream).await.len(), 3);

        let admin = secure.admin(secure.ca(), login("operator", "Op3rator-secret"));
        let survey = survey_members(&secure.handle(admin).await, &Default::default()).await;
        let refused: Vec<&str> = survey.reasons.iter().map(|r| r.code.as_str()).collect();
        if no_gossip_on_http {
            assert_eq!(refused, ["gossipOff"]);
            assert_eq!(survey.missing.len(), 0, "waiting would not help");
            assert!(survey.reasons[0].remedy.contains("DisableGossipOnHttp"), "{:?}", survey.reasons);
        } else {
            assert!(refused.is_empty(), "{refused:?}");
            assert_eq!(survey.missing.len(), 0);
            assert_eq!(survey.members.len(), 4);
        }
        secure.end().await;
    }
}

/// The node advertises a host name, and its certificate covers only that name.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_contacted_by_host_name_and_matched_by_resolved_address() {
    CapturedLog::capture();
    let mut world = config(VERSION);
    world.voters = 1;
    world.replicas = 0;
    world.names.truncate(1);
    world.addresses = vec![Address::new("localhost", world.addresses[0].port)];
    let (cluster, ca) = Cluster::start_secure(world, |_| vec!["localhost".to_owned()]).await;
    cluster.until("a leader", |w| w.leader().is_some()).await;

    let files = tempfile::tempdir().expect("a folder");
    let ca_file = files.path().join("ca.pem");
    std::fs::write(&ca_file, ca).expect("the CA");
    let operator = login("operator", "Op3rator-secret");
    let node = cluster.addresses[0].clone();
    let by_ip = Address::new("127.0.0.1", cluster.addresses[0].port);
    let admin =
        HttpAdmin::new(AdminConfig { tls: true, ca_file: Some(ca_file.clone()), credentials: operator.clone() });
    let admin = admin.expect("a client");

    // The node is reachable by its name, and not by its IP address.
    assert_eq!(admin.gossip(&node).await.expect("a response").server, node);
    let error = admin.gossip(&by_ip).await.unwrap_err();
    assert!(matches!(error, NodeError::Tls { .. }), "the certificate covers only the host name: {error}");
    assert!(admin.resolve("localhost").await.expect("addresses").contains(&Ipv4Addr::LOCALHOST.into()));

    // A survey still finds the node's instance.
    let handle = ClusterHandle {
        seeds: vec![node.clone()],
        voters: None,
        nodes: BTreeMap::new(),
        policy: policy(),
        admin: Arc::new(admin),
        fleet: ec2(&cluster).await,
        allows_open_store: false,
    };

    let surveyed = survey_members(&handle, &Default::default()).await;
    assert_eq!(surveyed.reasons.len(), 0, "{surveyed:?}");
    assert_eq!(surveyed.missing.len(), 0, "{surveyed:?}");
    assert_eq!(surveyed.voters, Some(Voters(1)), "{surveyed:?}");

    let members: Vec<_> = surveyed.members.values().map(|m| (m.address.clone(), m.instance.id.clone())).collect();
    assert_eq!(members, [(node.clone(), cluster.world.with(|w| w.instance_of(0).clone()))]);

    // The event store adapter also uses the name.
    let connection = format!("esdb+discover://{node}?tls=true");
    let store =
        StoreConfig { connection, ca_file: Some(ca_file), credentials: operator, connection_name: "test".into() };
    let log = EventStoreLog::new(store).expect("a store");
    log.append(&StreamName::from("orders-1"), Expected::NoStream, vec![event(1)])
        .await
        .expect("the node is found by gossip");
    cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn authentication_and_permission_errors_state_their_cause() {
    let lines = CapturedLog::capture();
    let secure = Secure::start(&["127.0.0.1"]).await;
    let operator_login = Credentials::new("operator", "Op3rator-secret");
    let worker_login = Credentials::new("worker", "W0rker-secret");
    let wrong_login = Credentials::new("operator", "Wr0ng-secret");

    let node = secure.cluster.addresses[secure.cluster.leader()].clone();
    let stream = StreamName::from("clusterUpdate-x");

    // `note` collects the text of each error, which is searched for passwords at the end.
    let mut errors = String::new();
    let mut note = |error: &dyn std::fmt::Display| {
        let text = error.to_string();
        errors.push_str(&text);
        text
    };

    // A wrong password, a missing permission, and no credentials.
    for (user, why) in [
        (Some(wrong_login.clone()), "wrong user name or password for `operator`"),
        (Some(worker_login.clone()), "user `worker` lacks permission"),
        (None, "no credentials are configured"),
    ] {
        let admin = secure.admin(secure.ca(), user);
        admin.gossip(&node).await.expect("gossip is open");
        assert!(admin.live(&node).await.expect("health is open"));

        for error in [admin.set_priority(&node, -1).await, admin.resign(&node).await] {
            let error = error.unwrap_err();
            assert!(matches!(&error, NodeError::Status { status: 401, .. }), "{error}");
            assert!(note(&error).contains(why), "{error}");
        }

        let refusals = secure.refusals(admin).await;
        assert_only_refusal(&refusals, "nodeUserDenied", why);
        let (_code, finding) = &refusals[0];
        note(finding);
    }

    let operator = secure.admin(secure.ca(), Some(operator_login.clone()));
    assert_eq!(secure.refusals(operator.clone()).await, []);
    operator.set_priority(&node, 0).await.expect("an operator may set priorities");

    // The event store rejects a wrong password.
    let wrong = secure.store(secure.ca(), Some(wrong_login.clone()));
    let error = wrong.append(&stream, Expected::NoStream, vec![event(1)]).await.unwrap_err();
    assert!(matches!(error, AppendError::Denied { .. }), "{error}");
    assert!(note(&error).contains("rejected the user name or password"), "{error}");
    let error = wrong.read_last(&stream).await.unwrap_err();
    assert!(matches!(error, ReadError::Denied { .. }), "{error}");
    assert!(note(&error).contains("correct the credentials"), "{error}");

    // Any user can access ordinary streams, but only an admin can read `$all`.
    let log = secure.store(secure.ca(), Some(operator_login.clone()));
    log.append(&stream, Expected::NoStream, vec![event(1)]).await.expect("any user may append");
    assert_eq!(log.read(&stream, Revision(0), 10).await.expect("any user may read").len(), 1);
    let error = log.end_of_log().await.unwrap_err();
    assert!(matches!(error, ReadError::Denied { .. }), "{error}");
    assert!(note(&error).contains("access denied"), "{error}");

    let error = log.append(&"$settings".into(), Expected::NoStream, vec![event(2)]).await.unwrap_err();
    assert!(matches!(error, AppendError::Denied { .. }), "{error}");
    assert!(note(&error).contains("access denied"), "{error}");

    let admin = secure.store(secure.ca(), login("admin", "changeit"));
    assert_eq!(admin.has_user("operator").await, Some(true));
    assert_eq!(admin.has_user("nobody").await, Some(false));
    assert_eq!(log.has_user("nobody").await, None, "only an admin may look up users");

    assert!(admin.end_of_log().await.expect("an admin may read it").is_some());
    assert!(log.has_users().await);

    let known = [operator_login, worker_login, wrong_login];
    assert_no_secret("an error", &errors, &known);
    assert_no_secret("the log", &lines.text(), &known);
    secure.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_subscriptions_are_retried_and_logged_once() {
    let lines = CapturedLog::capture();
    let secure = Secure::start(&["127.0.0.1"]).await;
    let outdated = Credentials { user: "worker".into(), password: "outdated-password".into() };
    let store = secure.store(secure.ca(), Some(outdated));

    for _subscription in 0..2 {
        let mut feed = store.subscribe(StartFrom::Beginning, &[]).await;
        let mut denials = 0;
        while denials < 3 {
            let next = tokio::time::timeout(Duration::from_secs(60), feed.recv()).await.expect("a retry");
            if matches!(next, Some(Feed::Reconnecting(why)) if why.contains("denied")) {
                denials += 1;
            }
        }
    }

    let log = lines.text();
    let warnings = Vec::from_iter(log.lines().filter(|line| line.contains("denied a subscription")));
    assert_eq!(warnings.len(), 1, "{warnings:#?}");
    assert!(warnings[0].contains("doctor"), "{warnings:#?}");
    secure.end().await;
}
