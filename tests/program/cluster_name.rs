//! A cluster whose nodes advertise IP addresses, and whose certificates cover only names.

use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use esdb_rollout::cli::wire::assemble;
use esdb_rollout::cli::worker::{LogFormat, WorkerArgs};
use esdb_rollout::config::{self, Overrides};
use esdb_rollout::domain::ids::{Address, ClusterName};
use esdb_rollout::esdb::{AdminConfig, Credentials, HttpAdmin};
use esdb_rollout::ports::{ClusterAdmin, NodeError, SystemClock};
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::sim::wire::{Certificates, Hardening};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::processes::stage::net;
use crate::support::{self, Cluster, PATIENCE, VERSION};

const PORT: u16 = 2181;
const WILDCARD: &str = "*.db.test";
const NAME: &str = "cluster.db.test";
const FILE: &str = "esdb-rollout.toml";
const PLAN: [&str; 3] = ["plan", "--target-type", "m6i.xlarge"];

/// The library that makes a process resolve host names from the file that [`HOSTS`] names.
const RESOLVER: &str = "libnss_wrapper.so";
const HOSTS: &str = "NSS_WRAPPER_HOSTS";

fn has_resolver() -> bool {
    let is_installed = Command::new("true").env("LD_PRELOAD", RESOLVER).output().unwrap().stderr.is_empty();
    if !(is_installed && cfg!(target_os = "linux")) {
        assert!(std::env::var_os("CI").is_none(), "libnss-wrapper is not installed");
        eprintln!("skipped: libnss-wrapper is not installed");
        return false;
    }
    true
}

/// Runs a test in a process of its own with the resolver, which simulated nodes need in order to advertise names.
fn with_resolver(name: &str, test: fn()) {
    if std::env::var_os(HOSTS).is_some() {
        test();
    } else if has_resolver() {
        let hosts = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", &format!("cluster_name::{name}")]);
        assert_outcome(outcome(command.env("LD_PRELOAD", RESOLVER).env(HOSTS, hosts.path())), 0, &["1 passed"]);
    }
}

/// Three secure voters, and a user's directory with their CA and an admin's credentials.
struct Site {
    cluster: Cluster,
    net: String,
    hosts: PathBuf,
    dir: TempDir,
    runtime: Runtime,
}

/// A finished command's exit code, and its stdout followed by its stderr.
type Outcome = (i32, String);

impl Site {
    /// Nodes that advertise IP addresses and have wildcard certificates.
    fn new() -> Self {
        Self::with(|_, ip| ip, |_, _| vec![WILDCARD.into()])
    }

    /// From a node's number and IP address, `advertised` returns its host and `covered` the names in its certificate.
    fn with(advertised: fn(usize, String) -> String, covered: fn(usize, String) -> Vec<String>) -> Self {
        let (net, dir, runtime) = (net(), tempfile::tempdir().unwrap(), Runtime::new().unwrap());
        let ip = |number: usize| format!("{net}.{number}");
        let hosts = std::env::var_os(HOSTS).map_or_else(|| dir.path().join("hosts"), PathBuf::from);
        let lines = (1..=3).map(|number| format!("{0} node{number}.db.test\n{0} {NAME}\n", ip(number)));
        fs::write(&hosts, lines.collect::<Vec<_>>().concat()).unwrap();

        let addresses = (1..=3).map(|number| Address::new(advertised(number, ip(number)), PORT)).collect();
        let world = WorldConfig { replicas: 0, addresses, ..support::config(VERSION) };
        // Without the admin routes, the leader is made to resign over gRPC.
        let hardening = Hardening { no_admin_page: true, ..Hardening::default() };
        let (cluster, ca) = runtime.block_on(Cluster::start_hardened(world, |n| covered(n + 1, ip(n + 1)), hardening));
        runtime.block_on(cluster.until("a leader", |world| world.leader().is_some()));
        for n in (0..3).filter(|&n| cluster.addresses[n].host != ip(n + 1)) {
            cluster
                .world
                .with(|world| world.facts_mut().instances[n].details.addresses.insert(ip(n + 1).parse().unwrap()));
        }
        fs::write(dir.path().join("ca.pem"), ca).unwrap();
        fs::write(dir.path().join("admin.cred"), "admin:changeit").unwrap();
        Self { cluster, net, hosts, dir, runtime }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn written(&self) -> String {
        fs::read_to_string(self.path(FILE)).unwrap()
    }

    fn ec2(&self) -> String {
        format!("http://{}", self.cluster.wire.ec2_endpoint().unwrap())
    }

    fn run(&self, line: &[&str]) -> Outcome {
        let mut command = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"));
        command.args(line).current_dir(self.dir.path()).env_clear().stdin(Stdio::null());
        command.env("HOME", self.dir.path()).env("LD_PRELOAD", RESOLVER).env(HOSTS, &self.hosts);
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("AWS_ENDPOINT_URL", self.ec2());
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        outcome(command.env("AWS_REGION", "eu-west-1"))
    }

    fn setup(&self, arguments: &[&str]) -> Outcome {
        self.run(&[&["setup", "--ca-file", "ca.pem", "--credentials-file", "admin.cred"], arguments].concat())
    }

    /// Runs a command with `from` replaced by `to` in the configuration.
    fn run_with(&self, from: &str, to: &str, line: &[&str]) -> Outcome {
        assert!(self.written().contains(from), "{}", self.written());
        fs::write(self.path("changed.toml"), self.written().replace(from, to)).unwrap();
        self.run(&[line, &["--config", "changed.toml"]].concat())
    }

    /// Returns the ways out that `setup` prints for the cluster's name.
    fn refusal(&self) -> String {
        let (code, output) = self.setup(&[&format!("{NAME}:{PORT}")]);
        assert!(code == 2 && output.contains("cannot be its own event store") && !self.path(FILE).exists(), "{output}");
        output
    }
}

fn outcome(command: &mut Command) -> Outcome {
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn assert_outcome((code, output): Outcome, expected_code: i32, parts: &[&str]) {
    assert!(code == expected_code && parts.iter().all(|part| output.contains(part)), "{code}: {output}");
}

#[test]
fn a_resize_completes_if_the_user_disables_verification_for_the_store() {
    if !has_resolver() {
        return;
    }
    let site = Site::new();
    let refusal = site.refusal();
    let address = refusal.split_once("to ADDRESS, as in '").unwrap().1.split('\'').next().unwrap();
    assert_outcome(site.setup(&[address]), 0, &["warning: tlsVerifyCert=false applies to the event store"]);
    assert_outcome(site.run(&["doctor"]), 0, &["certificates are not verified", "`cluster_dns` verifies"]);
    assert_outcome(site.run(&["policy"]), 0, &["ec2:StopInstances"]);
    assert_outcome(site.run(&[&PLAN[..], &["--probe"]].concat()), 0, &["READY", "write probe (--probe"]);

    // The nodes are still verified, whatever the store's connection string says.
    let key = format!("cluster_dns = \"{NAME}\"");
    assert_outcome(site.run_with(&key, "", &PLAN), 3, &["nodeNotTrusted", "set `cluster_dns`"]);
    assert_outcome(site.run_with(&key, "", &["doctor"]), 1, &["valid only for *.db.test. Fix: set `cluster_dns`"]);
    assert_outcome(site.run_with(NAME, "db.test", &PLAN), 3, &["nodeNotTrusted", "nor does it cover db.test"]);
    fs::write(site.path("other.pem"), Certificates::make(&[]).unwrap().ca_pem()).unwrap();
    assert_outcome(site.run_with("ca.pem", "other.pem", &PLAN), 3, &["nodeNotTrusted"]);

    assert_outcome(site.run(&["apply", "--target-type", "m6i.xlarge", "--yes"]), 0, &["completed"]);
    let instances = site.cluster.world.with(|world| world.describe_instances(&[]).unwrap());
    assert_eq!(instances.iter().map(|i| i.instance_type.as_str()).collect::<Vec<_>>(), ["m6i.xlarge"; 3]);
}

#[test]
fn a_store_elsewhere_has_its_own_ca_and_credentials() {
    if !has_resolver() {
        return;
    }
    let (site, other) = (Site::new(), Site::with(|_, ip| ip, |_, ip| vec![ip]));
    assert!(site.refusal().contains("add --store esdb://HOST:2113"));
    let with_store = |store: &str| site.setup(&[&format!("Cluster.DB.test.:{PORT}"), "--store", store]);
    let (host, ca) = (&other.cluster.addresses[0], other.path("ca.pem").display().to_string());

    assert_outcome(with_store(&format!("esdb://{}.9:{PORT}", site.net)), 9, &["--store", "refused"]);
    assert_outcome(with_store(&format!("esdb://{host}?tls=false")), 2, &["set tls=true"]);
    assert_outcome(with_store(&format!("esdb://{host}")), 2, &["not signed by a trusted CA", "tlsCaFile"]);
    // The name leads to a node, but the client is then sent to the leader's IP address.
    assert_outcome(with_store(&format!("esdb://{NAME}:{PORT}")), 2, &["valid only for *.db.test", "tlsVerifyCert"]);

    // The other store would accept the cluster's password, but is not given it.
    assert_outcome(with_store(&format!("esdb://{host}?tlsCaFile={ca}")), 0, &["an anonymous user cannot read $all"]);
    fs::remove_file(site.path(FILE)).unwrap();

    assert_outcome(with_store(&format!("esdb+discover://admin:changeit@{host}?tlsCaFile={ca}")), 0, &[]);
    let text = site.written();
    assert!(text.contains(&format!("cluster_dns = \"{NAME}\"\n")), "{text}");
    assert!(
        text.contains("esdb-rollout.store.cred") && !text.contains("changeit") && !text.contains("Verify"),
        "{text}"
    );
    assert_outcome(site.run(&PLAN), 0, &["READY"]);

    assert_outcome(site.run(&["probe", "--for", "7s"]), 9, &["AdvertiseHostToClientAs"]);

    // A store that is configured by hand gets the same ways out.
    let store = text.split_once("[store]").unwrap().1.split_once("[clusters").unwrap().0;
    let own = format!("\nconnection = 'esdb+discover://{NAME}:{PORT}'\nca_file = 'ca.pem'\n");
    let ways_out = ["AdvertiseHostToClientAs", "another", "add tlsVerifyCert=false"];
    assert_outcome(site.run_with(store, &own, &["doctor"]), 1, &[&ways_out[..], &["Fix: the event store's"]].concat());
    assert_outcome(site.run_with(store, &own, &PLAN), 3, &ways_out);
}

#[test]
fn names_that_are_advertised_to_clients_need_no_exception() {
    with_resolver("names_that_are_advertised_to_clients_need_no_exception", || {
        assert!(Site::new().refusal().contains("set AdvertiseHostToClientAs to a name"));
        let site = Site::with(|number, _| format!("node{number}.db.test."), |_, _| vec![WILDCARD.into()]);
        assert_outcome(site.setup(&[&format!("esdb+discover://{NAME}:{PORT}?tlsVerifyCert=false")]), 0, &[]);
        let text = site.written();
        assert!(text.contains(&format!("\"node1.db.test.:{PORT}\"")), "{text}");
        assert!(!text.contains("cluster_dns") && !text.contains("tlsVerifyCert"), "{text}");
        assert_outcome(site.run(&["doctor"]), 0, &[]);
        assert_outcome(site.run(&PLAN), 0, &["READY"]);
    });
}

#[test]
fn a_name_from_gossip_or_from_a_certificate_does_not_count() {
    with_resolver("a_name_from_gossip_or_from_a_certificate_does_not_count", || {
        // Every certificate covers the name that the first node advertises, and only the first covers an IP address.
        let site = Site::with(
            |number, ip| if number == 1 { "node1.db.test".into() } else { ip },
            |number, ip| ["node1.db.test".into(), NAME.into()].into_iter().chain((number == 1).then_some(ip)).collect(),
        );
        let [first, second] = [1, 2].map(|number| format!("{}.{number}:{PORT}", site.net));
        let rejected = format!("the certificate of {second} is valid only for node1.db.test, {NAME}");
        for hosts in [&first, &second, &format!("node1.db.test:{PORT},{NAME}:{PORT}")] {
            let address = format!("esdb://{hosts}?tlsVerifyCert=false");
            assert_outcome(site.setup(&[&address]), 2, &[&rejected, "run setup with that name as the only host"]);
        }
        assert_outcome(site.setup(&[&format!("esdb://{NAME}:{PORT}?tlsVerifyCert=false")]), 0, &[]);
        assert_outcome(site.run(&PLAN), 0, &["READY"]);
    });
}

#[test]
fn a_worker_that_the_library_assembles_uses_the_name() {
    let site = Site::new();
    let (node, ec2) = (&site.cluster.addresses[0], site.ec2());
    let text = format!(
        "[store]\nconnection = 'esdb://{node}?tlsVerifyCert=false'\n[clusters.prod]\nseeds = ['{node}']\n\
         cluster_dns = '{NAME}'\nca_file = 'ca.pem'\naws = {{ region = 'eu-west-1', endpoint = '{ec2}' }}\n"
    );
    fs::write(site.path(FILE), text).unwrap();
    let config = config::load(&Overrides { file: Some(site.path(FILE)), ..Overrides::default() }).unwrap();
    let args = WorkerArgs {
        name: None,
        max_concurrent_updates: 1,
        stop_after_failures: None,
        own_instance: None,
        from_beginning: false,
        log_format: LogFormat::Text,
    };
    site.runtime.block_on(async {
        let worker = assemble(&config, &args, SystemClock::start()).await.unwrap();
        worker.clusters[&ClusterName::from("prod")].admin.gossip(node).await.unwrap();
    });
}

/// The node is a TLS server that records each request, and closes the connection without a response.
#[tokio::test]
async fn a_password_is_sent_only_to_a_verified_node() {
    let own = rcgen::generate_simple_self_signed([WILDCARD.to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let tls = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![own.cert.der().clone()], key.into()).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    let received = Arc::new(Mutex::new(String::new()));
    let recorded = received.clone();
    std::thread::spawn(move || {
        for socket in listener.incoming().map(Result::unwrap) {
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            let mut stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), socket);
            let mut request = [0; 4096];
            if let Ok(length) = stream.read(&mut request) {
                recorded.lock().unwrap().push_str(&String::from_utf8_lossy(&request[..length]));
            }
        }
    });
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    let client = |cluster_dns| {
        let credentials = Some(Credentials::new("ops", "secret"));
        let config = AdminConfig { tls: true, ca_file: Some(ca_file.path().into()), credentials };
        HttpAdmin::with_cluster_dns(config, cluster_dns).unwrap()
    };
    let other_ca = Certificates::make(&[]).unwrap().ca_pem().to_owned();
    for (ca, cluster_dns) in [(own.cert.pem(), None), (own.cert.pem(), Some("a.b.db.test")), (other_ca, Some(NAME))] {
        fs::write(&ca_file, ca).unwrap();
        let error = client(cluster_dns).resign(&node).await.unwrap_err();
        assert!(matches!(error, NodeError::Tls { .. }), "{cluster_dns:?}: {error}");
    }
    assert_eq!(*received.lock().unwrap(), "");

    // This client starts with the wrong CA, and must keep the name when it reloads the file.
    let admin = client(Some(NAME));
    fs::write(&ca_file, own.cert.pem()).unwrap();
    let error = admin.resign(&node).await.unwrap_err();
    assert!(received.lock().unwrap().contains("authorization: Basic b3BzOnNlY3JldA=="), "{error}");
}
