//! A cluster whose nodes advertise IP addresses, and whose certificates cover only names.

use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use esdb_rollout::domain::ids::Address;
use esdb_rollout::esdb::{AdminConfig, Credentials, HttpAdmin};
use esdb_rollout::ports::{ClusterAdmin, NodeError};
use esdb_rollout::sim::wire::Certificates;
use esdb_rollout::sim::world::Shape;
use esdb_rollout::sim::world::Spelling::{AbsoluteName, Name, Private};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::fixture::cluster::{NAME, WILDCARD, has_resolver};
use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PLAN, PORT, exit};
use crate::support::PATIENCE;

/// Nodes that advertise IP addresses and have wildcard certificates.
fn with_wildcard() -> Fixture {
    Fixture::with_shape(Shape::default(), Some(|_, _| vec![WILDCARD.into()]))
}

/// Returns the remedies that `setup` prints for the cluster's name.
fn refusal(fixture: &Fixture) -> String {
    let (code, output) = fixture.setup(&[&format!("{NAME}:{PORT}")]);
    assert_eq!(code, exit::USAGE, "{output}");
    assert!(output.contains("cannot be its own event store"), "{output}");
    assert!(!fixture.exists(FILE), "{output}");
    output
}

#[test]
fn a_resize_completes_if_the_user_disables_verification_for_the_store() {
    if !has_resolver() {
        return;
    }

    let fixture = with_wildcard();

    // The refusal suggests an address. Every command works with it, and says what is not verified.
    let refusal = refusal(&fixture);
    let address = refusal.split_once("to ADDRESS, as in '").unwrap().1.split('\'').next().unwrap();
    assert_outcome(fixture.setup(&[address]), 0, &["warning: tlsVerifyCert=false applies to the event store"]);
    fixture.run_ok(&["init"]);
    assert_outcome(fixture.outcome(&["doctor"]), 0, &["certificates are not verified", "`cluster_dns` verifies"]);
    assert_outcome(fixture.outcome(&["policy"]), 0, &["ec2:StopInstances"]);
    assert_outcome(fixture.outcome(&[&PLAN[..], &["--probe"]].concat()), 0, &["READY", "write probe (--probe"]);

    let (_, unconfirmed) = fixture.outcome(&[&["apply"], &PLAN[1..], &["--probe"]].concat());
    assert!(unconfirmed.contains("write probe (--probe"), "{unconfirmed}");

    // The nodes are still verified, whatever the store's connection string says.
    let key = format!("cluster_dns = \"{NAME}\"");
    assert_outcome(fixture.outcome_with(&key, "", &PLAN), exit::REFUSED, &["nodeNotTrusted", "set `cluster_dns`"]);
    assert_outcome(
        fixture.outcome_with(&key, "", &["doctor"]),
        exit::ERROR,
        &["valid only for *.lab.test\n", "fix: set `cluster_dns`"],
    );
    assert_outcome(
        fixture.outcome_with(NAME, "lab.test", &PLAN),
        exit::REFUSED,
        &["nodeNotTrusted", "nor does it cover lab.test"],
    );
    fixture.write("other.pem", Certificates::make(&[]).unwrap().ca_pem());
    assert_outcome(fixture.outcome_with("ca.pem", "other.pem", &PLAN), exit::REFUSED, &["nodeNotTrusted"]);

    fixture.resize();
}

#[test]
fn a_store_elsewhere_has_its_own_ca_and_credentials() {
    if !has_resolver() {
        return;
    }

    let fixture = with_wildcard();
    let other = Fixture::with_shape(Shape::default(), Some(|_, ip| vec![ip]));
    assert!(refusal(&fixture).contains("add --store esdb://HOST:2113"));
    let with_store = |store: &str| fixture.setup(&[&format!("Cluster.LAB.test.:{PORT}"), "--store", store]);
    let host = other.node(1);
    let ca = other.path("ca.pem");

    // Each store that cannot be used gets its own cause.
    assert_outcome(with_store(&format!("esdb://{}.9:{PORT}", fixture.net)), exit::UNREACHABLE, &["--store", "refused"]);
    assert_outcome(with_store(&format!("esdb://{host}?tls=false")), exit::USAGE, &["set tls=true"]);
    assert_outcome(with_store(&format!("esdb://{host}")), exit::USAGE, &["not signed by a trusted CA", "tlsCaFile"]);
    // The name leads to a node, but the client is then sent to the leader's IP address.
    assert_outcome(
        with_store(&format!("esdb://{NAME}:{PORT}")),
        exit::USAGE,
        &["valid only for *.lab.test", "tlsVerifyCert"],
    );

    // The other store would accept the cluster's password, but is not given it.
    assert_outcome(with_store(&format!("esdb://{host}?tlsCaFile={ca}")), 0, &["an anonymous user cannot run updates"]);
    fs::remove_file(fixture.path(FILE)).unwrap();

    // The store's own password is saved in its own file.
    assert_outcome(with_store(&format!("esdb+discover://admin:changeit@{host}?tlsCaFile={ca}")), 0, &[]);
    let text = fixture.read(FILE);
    assert!(text.contains(&format!("cluster_dns = \"{NAME}\"\n")), "{text}");
    assert!(text.contains("esdb-rollout.store.cred"), "{text}");
    assert!(!text.contains("changeit"), "{text}");
    assert!(!text.contains("Verify"), "{text}");
    assert_outcome(fixture.outcome(&PLAN), 0, &["READY"]);

    // A probe writes to the cluster itself, so it has the same problem as a store there.
    assert_outcome(fixture.outcome(&["probe", "--for", "7s"]), exit::UNREACHABLE, &["AdvertiseHostToClientAs"]);

    // A store that is configured by hand gets the same remedies.
    let store = text.split_once("[store]").unwrap().1.split_once("[clusters").unwrap().0;
    let own_store = format!("\nconnection = 'esdb+discover://{NAME}:{PORT}'\nca_file = 'ca.pem'\n");
    let remedies = ["AdvertiseHostToClientAs", "another", "add tlsVerifyCert=false"];
    assert_outcome(
        fixture.outcome_with(store, &own_store, &["doctor"]),
        exit::ERROR,
        &[&remedies[..], &["fix: the event store's"]].concat(),
    );
    assert_outcome(fixture.outcome_with(store, &own_store, &PLAN), exit::REFUSED, &remedies);
}

#[test]
fn names_that_are_advertised_to_clients_need_no_exception() {
    if !has_resolver() {
        return;
    }

    assert!(refusal(&with_wildcard()).contains("set AdvertiseHostToClientAs to a name"));

    let fixture =
        Fixture::with_shape(Shape::addressed(Private, Private, Some(AbsoluteName)), Some(|_, _| vec![WILDCARD.into()]));
    assert_outcome(fixture.setup(&[&format!("esdb+discover://{NAME}:{PORT}?tlsVerifyCert=false")]), 0, &[]);

    let text = fixture.read(FILE);
    assert!(text.contains(&format!("\"esdb1.lab.test.:{PORT}\"")), "{text}");
    assert!(!text.contains("cluster_dns") && !text.contains("tlsVerifyCert"), "{text}");
    fixture.run_ok(&["init"]);
    assert_outcome(fixture.outcome(&["doctor"]), 0, &[]);
    assert_outcome(fixture.outcome(&PLAN), 0, &["READY"]);
}

#[test]
fn a_name_from_gossip_or_from_a_certificate_does_not_count() {
    if !has_resolver() {
        return;
    }

    // Every certificate covers the name that the first node advertises, and only the first covers an IP address.
    let fixture = Fixture::with_shape(
        Shape::addressed(Name, Name, None),
        Some(|number, ip| {
            let mut covered = vec!["esdb1.lab.test".to_owned(), NAME.to_owned()];
            if number == 1 {
                covered.push(ip);
            }
            covered
        }),
    );

    let [first, second] = [1, 2].map(|number| fixture.node(number));
    let rejected = format!("is valid only for esdb1.lab.test, {NAME}");
    for hosts in [&first, &second, &format!("esdb1.lab.test:{PORT},{NAME}:{PORT}")] {
        let address = format!("esdb://{hosts}?tlsVerifyCert=false");
        assert_outcome(
            fixture.setup(&[&address]),
            exit::USAGE,
            &[&rejected, "the servers' ClusterDns) as the only host"],
        );
    }

    assert_outcome(fixture.setup(&[&format!("esdb://{NAME}:{PORT}?tlsVerifyCert=false")]), 0, &[]);
    assert_outcome(fixture.outcome(&PLAN), 0, &["READY"]);
}

/// The node is a TLS server that records each request, and closes the connection without a response.
#[tokio::test]
async fn a_password_is_sent_only_to_a_verified_node() {
    let certified = rcgen::generate_simple_self_signed([WILDCARD.to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap());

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

    // Nothing is sent without a name, with a name that the wildcard does not cover, or with another CA.
    let other_ca = Certificates::make(&[]).unwrap().ca_pem().to_owned();
    for (ca, cluster_dns) in
        [(certified.cert.pem(), None), (certified.cert.pem(), Some("a.b.lab.test")), (other_ca, Some(NAME))]
    {
        fs::write(&ca_file, ca).unwrap();
        let error = client(cluster_dns).resign(&node).await.unwrap_err();
        assert!(matches!(error, NodeError::Tls { .. }), "{cluster_dns:?}: {error}");
    }
    assert_eq!(*received.lock().unwrap(), "");

    // This client starts with the wrong CA, and must keep the name when it reloads the file.
    let admin = client(Some(NAME));
    fs::write(&ca_file, certified.cert.pem()).unwrap();
    let error = admin.resign(&node).await.unwrap_err();
    assert!(received.lock().unwrap().contains("authorization: Basic b3BzOnNlY3JldA=="), "{error}");
}
