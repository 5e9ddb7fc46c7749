//! What the program makes of AWS's responses and settings: the account, the date, credentials, and a company's CA. Also
//! the causes that `setup` names for CA files and addresses that it cannot use.

use std::sync::Arc;

use axum::http::HeaderMap;
use esdb_rollout::domain::ids::Address;
use esdb_rollout::sim::world::Shape;
use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

use crate::fixture::process::{Invocation, Outcome, assert_outcome};
use crate::fixture::{FILE, Fixture, PLAN, REPOSITORY, exit, wait_until};
use crate::support::{Cluster, VERSION, config};

const APPLY: [&str; 4] = ["apply", "--target-type", "m6i.xlarge", "--yes"];
const ACCOUNT_LINE: &str = "aws_account = \"123456789012\"";

fn configured() -> Fixture {
    let fixture = Fixture::with_shape(Shape::default(), None);
    assert_outcome(fixture.setup(&[&fixture.node(1)]), 0, &[]);
    fixture
}

/// Serves the simulator's EC2 with changed responses, and returns the URL.
fn altered_ec2(fixture: &Fixture, alter: fn(&mut HeaderMap, String) -> String) -> String {
    let ec2 = fixture.ec2();
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let forward = move |headers: HeaderMap, body: String| async move {
        let response = client.post(ec2).headers(headers).body(body).send().await.unwrap();
        let status = response.status();
        let mut headers = HeaderMap::new();
        let body = alter(&mut headers, response.text().await.unwrap());
        (status, headers, body)
    };
    let listener = fixture.runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    fixture.runtime.spawn(async { axum::serve(listener, axum::Router::new().fallback(forward)).await });
    url
}

/// Runs a command with another EC2 endpoint.
fn run_against(fixture: &Fixture, ec2: &str, line: &[&str]) -> Outcome {
    fixture.command(line).env("AWS_ENDPOINT_URL", ec2).outcome()
}

/// A command whose credentials come from a `[default]` profile with these settings.
fn with_profile<'a>(fixture: &'a Fixture, settings: &str, line: &[&str]) -> Invocation<'a> {
    fixture.write("aws-config", format!("[default]\n{settings}\n"));
    fixture.command(line).env("AWS_CONFIG_FILE", "aws-config").env_remove("AWS_ACCESS_KEY_ID")
}

#[track_caller]
fn assert_unchanged(fixture: &Fixture) {
    fixture.world().with(|w| assert_eq!([0, 1, 2, 3].map(|n| w.instance_type(n)), ["m6i.large"; 4]));
}

#[test]
fn another_account_with_the_same_addresses_is_refused() {
    let fixture = configured();
    let other = altered_ec2(&fixture, |_, body| body.replace("123456789012", "210987654321"));

    let refusal = "for AWS account 210987654321, but the cluster belongs to 123456789012";
    assert_outcome(run_against(&fixture, &other, &PLAN), exit::REFUSED, &["awsAccountDiffers", refusal]);
    assert_outcome(run_against(&fixture, &other, &APPLY), exit::REFUSED, &[refusal]);
    assert_outcome(run_against(&fixture, &other, &["doctor"]), exit::ERROR, &[refusal]);
    assert_unchanged(&fixture);

    // The account may be omitted or have hyphens, but must otherwise be a number.
    assert_outcome(fixture.outcome_with(ACCOUNT_LINE, "", &PLAN), 0, &["AWS account   123456789012"]);
    assert_outcome(fixture.outcome_with(ACCOUNT_LINE, "", &["doctor"]), 0, &["every worker is upgraded", ACCOUNT_LINE]);
    assert_outcome(fixture.outcome_with("123456789012", "1234-5678-9012", &["doctor"]), 0, &["All checks passed."]);
    assert_outcome(fixture.outcome_with("123456789012", "prod", &PLAN), exit::USAGE, &["aws_account", "12 digits"]);
}

#[test]
fn an_indented_profile_is_reported_without_its_secret() {
    let fixture = configured();
    let node = fixture.node(1);
    let setup = ["setup", &node, "--config", "other.toml"];
    let secret = "  aws_secret_access_key = topsecret";
    let unparsable = "aws-config on line 2: Expected a property definition";
    let check = |invocation: Invocation<'_>, code, cause| {
        let outcome = invocation.outcome();
        assert!(!outcome.1.contains("topsecret"), "{}", outcome.1);
        assert_outcome(outcome, code, &[cause, "indent"]);
    };

    // The configuration has a region, so only the credentials need the profile.
    check(with_profile(&fixture, secret, &["doctor"]), exit::ERROR, unparsable);

    // Now the region needs it too. An indented section would continue the region's value.
    fixture.write(FILE, fixture.read(FILE).replace("region = \"eu-west-1\"", "profile = \"default\""));
    let continued = format!("region = eu-west-1\n  [profile prod]\n{secret}");
    for (settings, code_of_apply, cause) in
        [(secret, exit::UNREACHABLE, unparsable), (&continued, exit::USAGE, "region continues")]
    {
        for (line, code) in [(&setup[..], exit::USAGE), (&["doctor"], exit::ERROR), (&APPLY, code_of_apply)] {
            check(with_profile(&fixture, settings, line).env_remove("AWS_REGION"), code, cause);
        }
    }
}

#[test]
fn a_slow_clock_is_noticed_and_is_not_in_the_digest() {
    let fixture = configured();
    let later = altered_ec2(&fixture, |headers, body| {
        headers.insert("date", "Fri, 01 Jan 2100 00:00:00 GMT".parse().unwrap());
        body
    });
    assert_outcome(run_against(&fixture, &later, &["doctor"]), 0, &["behind AWS's", "timedatectl", "1 warning"]);

    // A plan gets a warning, and keeps its digest.
    let verbose = [&PLAN[..], &["--verbose"]].concat();
    let (_, accurate) = fixture.outcome(&verbose);
    let digest = accurate.lines().find(|line| line.starts_with("Digest  ")).unwrap();
    assert_outcome(run_against(&fixture, &later, &verbose), 0, &["warning  clockDiffers", digest]);

    // A plan that depends on the time is refused.
    let scheduled = [&PLAN[..], &["--window", "0 2 * * */3h/UTC"]].concat();
    assert_outcome(run_against(&fixture, &later, &scheduled), exit::REFUSED, &["REFUSED  clockDiffers"]);

    let freeze = ["freeze", "--until", "2h"];
    assert_outcome(run_against(&fixture, &later, &freeze), 0, &["warning: this machine's clock is", "behind AWS's"]);
    let (code, output) = fixture.command(&freeze).env_remove("AWS_ACCESS_KEY_ID").outcome();
    assert_eq!(code, 0, "without AWS, a node confirms the clock: {output}");
    assert!(!output.contains("clock"), "without AWS, a node confirms the clock: {output}");

    // Under `sudo`, the person is recorded.
    assert_outcome(fixture.command(&freeze).env("USER", "root").env("SUDO_USER", "bob").outcome(), 0, &["bob froze"]);
    assert_outcome(fixture.outcome(&["history", "--since", "2020-01-01"]), 0, &["by bob (sudo as root, "]);
}

#[expect(clippy::disallowed_methods, reason = "the SDK compares an expiry with the real time")]
fn in_seconds(seconds: i64) -> jiff::Timestamp {
    jiff::Timestamp::now() + jiff::SignedDuration::from_secs(seconds)
}

/// Writes the file `session`, as the output of a `credential_process`.
fn log_in(fixture: &Fixture, seconds: i64) {
    let session = serde_json::json!({
        "Version": 1, "AccessKeyId": "a", "SecretAccessKey": "s", "SessionToken": "t", "Expiration": in_seconds(seconds)
    });
    fixture.write("session", session.to_string());
}

#[test]
fn an_update_waits_for_a_helper_that_caches_its_credentials() {
    let fixture = configured();
    log_in(&fixture, 200);

    // The helper keeps returning credentials that are about to expire.
    let apply = with_profile(&fixture, "credential_process = cat session", &APPLY);
    let mut apply = apply.args(&["--nodes", "node-4"]).spawn("apply");
    let waits = || apply.log().contains("waiting for their source") || apply.has_exited();
    wait_until("the wait", 180, waits);
    assert_unchanged(&fixture);

    log_in(&fixture, 3600);
    assert_eq!(apply.wait(300), Some(0));
}

#[test]
fn a_stated_expiry_counts_until_a_call_succeeds_well_after_it() {
    let fixture = configured();
    let apply = |expiry: String| {
        let apply = fixture.command(&APPLY[..3]).args(&["--nodes", "node-4"]);
        apply.env("AWS_SESSION_TOKEN", "t").env("AWS_CREDENTIAL_EXPIRATION", &expiry)
    };

    let warning = "the AWS credentials expire at";
    // AWS's GitHub action adds the quotes.
    assert_outcome(apply(format!("\"{}\"", in_seconds(-60))).input("no\n").outcome(), exit::REFUSED, &[warning]);

    let (code, output) = apply(in_seconds(-86_400).to_string()).args(&["--yes"]).outcome();
    assert_eq!(code, 0, "{output}");
    assert!(!output.contains(warning), "{output}");
}

#[test]
fn a_plan_warns_that_the_packaged_scripts_get_no_container_token() {
    let fixture = configured();
    let script = format!("{REPOSITORY}/packaging/upkeep/ssm-patch.sh");
    fixture.extend_config(&format!("\n[commands.patch]\ncommand = ['{script}']\nrestarts = 'machine'\n"));
    for (token_file, warns) in [("", true), ("token", false)] {
        let plan = fixture
            .command(&["plan", "--run", "patch", "--strict"])
            .env("AWS_CONTAINER_CREDENTIALS_FULL_URI", &fixture.ec2());
        let plan = plan
            .env("AWS_CONTAINER_AUTHORIZATION_TOKEN", "t")
            .env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token_file);
        let (code, output) = plan.outcome();
        assert_eq!(code, 0, "{output}");
        assert_eq!(output.contains("AUTHORIZATION_TOKEN is not passed on"), warns, "{output}");
    }

    let help = Vec::from_iter(fixture.run_ok(&["plan", "--help"]).split_whitespace()).join(" ");
    assert!(help.contains("this machine's hooks, do not count"), "{help}");
}

#[test]
fn an_omitted_ena_attribute_is_off_unless_the_current_type_requires_ena() {
    const ENABLED: &str = "<enaSupport>true</enaSupport>";
    for (current, expected_code, is_ena_missing) in [("m4.large", exit::REFUSED, true), ("m6i.large", 0, false)] {
        let mut world = config(VERSION);
        world.instance_type = current.into();
        world.offered_types.push(("m4.large".into(), "x86_64".into()));
        let fixture = Fixture::with_cluster(world);
        let ec2 = altered_ec2(&fixture, |_, body| body.replace(ENABLED, ""));
        fixture.write(FILE, format!("standing_worker = false\n{}", fixture.read(FILE).replace(&fixture.ec2(), &ec2)));

        let (code, output) = fixture.outcome(&PLAN);
        assert_eq!(code, expected_code, "{output}");
        assert_eq!(output.contains("enaMissing"), is_ena_missing, "{output}");
    }
}

#[test]
fn no_node_is_stopped_with_the_last_credentials_of_a_session() {
    let fixture = configured();
    let helper = "credential_process = cat session && rm session";
    let apply = [&APPLY[..], &["--nodes", "node-4"]].concat();

    // The helper works only once, so the credentials cannot be renewed.
    log_in(&fixture, 200);
    let expected = ["credentialsExpiring", "cannot be renewed", "No such file", "aws configure export-credentials"];
    assert_outcome(with_profile(&fixture, helper, &apply).outcome(), exit::NEEDS_OPERATOR, &expected);
    assert_unchanged(&fixture);

    // Credentials of `aws login` always last 15 minutes at most.
    log_in(&fixture, 600);
    let (code, output) = with_profile(&fixture, helper, &apply).outcome();
    assert_eq!(code, 0, "{output}");
    assert!(!output.contains("WARNING: the AWS credentials"), "{output}");
}

/// Serves the simulator's EC2 over TLS with this certificate, and returns the URL.
fn ec2_with_tls(fixture: &Fixture, certified: CertifiedKey<KeyPair>) -> String {
    let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let acceptor = TlsAcceptor::from(Arc::new(tls.with_single_cert(vec![certified.cert.into()], key.into()).unwrap()));

    let listener = fixture.runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let ec2 = fixture.ec2().replace("http://", "");
    fixture.runtime.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let client = acceptor.accept(client);
            let server = TcpStream::connect(ec2.clone());
            tokio::spawn(async { tokio::io::copy_bidirectional(&mut client.await?, &mut server.await?).await });
        }
    });
    url
}

#[test]
fn a_ca_bundle_is_honoured_as_by_the_aws_cli() {
    let fixture = configured();
    let [company, other] = [(); 2].map(|()| generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let unparsable = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    fixture.write("company.pem", format!("{unparsable}# Company\n{}", company.cert.pem()));
    fixture.write("other.pem", other.cert.pem());
    let url = ec2_with_tls(&fixture, company);

    // The first file is that of `AWS_CA_BUNDLE`, and the second is the profile's `ca_bundle`.
    let run = |variable: &str, of_profile: &str, line: &[&str]| {
        let settings = format!("aws_access_key_id = a\naws_secret_access_key = s\nca_bundle = {of_profile}");
        with_profile(&fixture, &settings, line).env("AWS_ENDPOINT_URL", &url).env("AWS_CA_BUNDLE", variable).outcome()
    };

    // The variable takes precedence over the profile.
    assert_outcome(run("company.pem", "other.pem", &["doctor"]), 0, &[]);
    assert_outcome(run("", "~/company.pem", &["doctor"]), 0, &[]);
    assert_outcome(run("other.pem", "company.pem", &["doctor"]), exit::ERROR, &["no trusted CA"]);

    // Without a usable bundle, the error names the setting.
    assert_outcome(run("", "", &PLAN), exit::REFUSED, &["ec2Denied", "set AWS_CA_BUNDLE"]);
    assert_outcome(run("missing.pem", "", &["doctor"]), exit::ERROR, &["missing.pem, which AWS_CA_BUNDLE names"]);
    assert_outcome(run("", FILE, &PLAN), exit::USAGE, &["ca_bundle names: it has no certificate"]);
}

#[test]
fn setup_names_what_is_wrong_with_a_ca_file() {
    let fixture = Fixture::with_shape(Shape::default(), Some(|_, ip| vec![ip]));
    let root = generate_simple_self_signed([]).unwrap().cert;
    for (contents, expected) in [
        (&root.der()[..], "bytes without a PEM certificate"),
        (root.pem().as_bytes(), "the node omits its intermediate certificate"),
    ] {
        fixture.write("ca.pem", contents);
        assert_outcome(fixture.setup(&[&fixture.node(1)]), exit::USAGE, &[expected]);
    }
}

#[test]
fn setup_writes_the_sections_to_fill_in_if_two_vpcs_have_the_addresses() {
    let fixture = Fixture::with_shape(Shape::default(), None);
    let doubled = altered_ec2(&fixture, |_, body| {
        let set = body.split_once("<reservationSet>").and_then(|(_, rest)| rest.split_once("</reservationSet>"));
        let twins = set.unwrap_or_default().0.replace("<instanceId>i-", "<instanceId>i-f");
        body.replace("</reservationSet>", &format!("{twins}</reservationSet>"))
    });
    assert_outcome(run_against(&fixture, &doubled, &["setup", &fixture.node(1)]), 0, &["several VPCs", "VpcId"]);
    assert_eq!(fixture.read(FILE).matches("\n#instance_id").count(), 4);
}

#[test]
#[ignore = "needs an IPv6 loopback address; .ci/test runs it where it can"]
fn nodes_that_advertise_ipv6_addresses_are_no_event_store() {
    let fixture = configured();
    let mut ipv6 = config(VERSION);
    ipv6.addresses.iter_mut().for_each(|address| *address = Address::new("::1", address.port));
    let cluster = fixture.runtime.block_on(Cluster::start(ipv6));

    let replica = cluster.addresses[3].to_string();
    for scheme in ["esdb+discover", "esdb"] {
        let (code, output) = fixture.outcome(&["list", "--store", &format!("{scheme}://{replica}?tls=false")]);
        assert_eq!(code, exit::UNREACHABLE, "{output}");
        assert!(output.contains("AdvertiseHostToClientAs"), "{output}");
        assert!(!output.contains("panicked"), "{output}");
    }
    assert_outcome(
        fixture.setup(&[&replica, "--config", "new.toml"]),
        exit::USAGE,
        &["IPv6", "AdvertiseHostToClientAs", "--store"],
    );
}
