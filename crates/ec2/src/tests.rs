//! Tests the adapter with the real SDK, against a minimal loopback server for EC2's Query protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::credentials::{CredentialsCache, wall_clock};
use super::{AwsConfig, Ec2Fleet, OwnMachine};
use crate::domain::ids::{InstanceId, InstanceType};
use crate::domain::inspection::{IamAction, Right};
use crate::domain::instance::InstanceState;
use crate::ports::{CallClass, Fleet, FleetError, Wanted};
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::{BehaviorVersion, defaults};
use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, future};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::{Form, Router};

type Parameters = BTreeMap<String, String>;

/// Returns the status and body for call number `n` (from 0) of an action.
type Answer = fn(usize, &Parameters) -> (u16, String);

#[derive(Clone)]
struct Ec2 {
    calls: Arc<Mutex<Vec<Parameters>>>,
    answer: Answer,
}

/// Records a call, and responds to it. Its signature's key and region, and its user agent, become extra parameters.
async fn handle(
    State(ec2): State<Ec2>,
    headers: HeaderMap,
    Form(mut parameters): Form<Parameters>,
) -> impl IntoResponse {
    // The signature has `Credential=KEY/DATE/REGION/…`.
    let signature = headers["authorization"].to_str().unwrap();
    let scope: Vec<&str> = signature.split("Credential=").nth(1).unwrap().split('/').collect();
    parameters.insert("signed with".into(), scope[0].into());
    parameters.insert("signed for".into(), scope[2].into());
    parameters.insert("user agent".into(), headers["user-agent"].to_str().unwrap().into());

    let number = {
        let mut calls = ec2.calls.lock().unwrap();
        calls.push(parameters.clone());
        calls.iter().filter(|c| c["Action"] == parameters["Action"]).count() - 1
    };

    let (status, body) = (ec2.answer)(number, &parameters);
    let headers = [("content-type", "text/xml"), ("x-amzn-requestid", "req-1")];
    (StatusCode::from_u16(status).unwrap(), headers, body)
}

/// Starts a server, and returns an adapter for it with the calls that it receives.
async fn serve(answer: Answer) -> (Ec2Fleet, Arc<Mutex<Vec<Parameters>>>) {
    let (endpoint, calls) = listen(answer).await;
    (fleet(&endpoint).await, calls)
}

/// Starts a server, and returns its endpoint with the calls that it receives.
async fn listen(answer: Answer) -> (String, Arc<Mutex<Vec<Parameters>>>) {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let app = Router::new().fallback(handle).with_state(Ec2 { calls: calls.clone(), answer });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    (endpoint, calls)
}

async fn fleet(endpoint: &str) -> Ec2Fleet {
    Ec2Fleet::connect_with_key(config(endpoint), "AKIDTEST", "secret").await.unwrap()
}

fn config(endpoint: &str) -> AwsConfig {
    AwsConfig { region: Some("eu-west-1".into()), endpoint: Some(endpoint.into()), ..AwsConfig::default() }
}

fn error(code: &str) -> String {
    format!(
        "<?xml version=\"1.0\"?><Response><Errors><Error><Code>{code}</Code><Message>no: {code}</Message></Error></Errors>\
         <RequestID>req-1</RequestID></Response>"
    )
}

fn instance(id: &str, state: &str) -> String {
    format!(
        "<item><instanceId>{id}</instanceId><instanceState><code>80</code><name>{state}</name></instanceState>\
         <privateDnsName>ip-10-0-0-1.internal</privateDnsName><privateIpAddress>10.0.0.1</privateIpAddress>\
         <instanceType>m6i.large</instanceType><placement><availabilityZone>eu-west-1a</availabilityZone></placement>\
         <stateReason><code>Server.InsufficientInstanceCapacity</code><message>m</message></stateReason>\
         <clientToken>terraform-1</clientToken>\
         <architecture>x86_64</architecture><rootDeviceType>ebs</rootDeviceType><instanceLifecycle>spot</instanceLifecycle>\
         <tagSet><item><key>Name</key><value>esdb-1</value></item>\
         <item><key>aws:autoscaling:groupName</key><value>asg</value></item></tagSet>\
         <hibernationOptions><configured>true</configured></hibernationOptions></item>"
    )
}

fn reservations(items: &[String], next: Option<&str>) -> String {
    let sets: String = items
        .iter()
        .map(|i| format!("<item><reservationId>r</reservationId><instancesSet>{i}</instancesSet></item>"))
        .collect();
    let next = next.map(|t| format!("<nextToken>{t}</nextToken>")).unwrap_or_default();
    format!(
        "<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>req-1</requestId>\
         <reservationSet>{sets}</reservationSet>{next}</DescribeInstancesResponse>"
    )
}

fn accepted(action: &str) -> String {
    format!(
        "<{action}Response xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>req-1</requestId><return>true</return>\
         <instancesSet/></{action}Response>"
    )
}

fn id(text: &str) -> InstanceId {
    InstanceId::from(text)
}

#[tokio::test]
async fn describe_maps_every_field() {
    let (fleet, calls) =
        serve(|_, _| (200, reservations(&[instance("i-1", "stopped"), instance("i-2", "dreaming")], None))).await;

    let instances = fleet.describe(&[id("i-1"), id("i-2")]).await.unwrap();
    assert_eq!(instances.len(), 2);

    let first = &instances[0];
    assert_eq!(first.id.as_str(), "i-1");
    assert_eq!(first.instance_type.as_str(), "m6i.large");
    assert_eq!(first.state, InstanceState::Stopped);
    assert_eq!(first.state_reason.as_deref(), Some("Server.InsufficientInstanceCapacity"));
    assert_eq!(first.private_ip, Some("10.0.0.1".parse().unwrap()));
    assert_eq!(first.private_dns.as_deref(), Some("ip-10-0-0-1.internal"));
    assert_eq!(first.zone.as_deref(), Some("eu-west-1a"));
    assert_eq!(first.name_tag.as_deref(), Some("esdb-1"));
    assert_eq!(first.root_device.as_deref(), Some("ebs"));
    assert_eq!(first.lifecycle.as_deref(), Some("spot"));
    assert_eq!(first.architecture.as_deref(), Some("x86_64"));
    assert_eq!(first.auto_scaling_group.as_deref(), Some("asg"));
    assert!(first.hibernation);
    assert_eq!(instances[1].state, InstanceState::Unrecognized);
    assert_eq!(calls.lock().unwrap().len(), 1, "one call for all ids");

    assert_eq!(fleet.describe(&[]).await.unwrap(), []);
    assert_eq!(calls.lock().unwrap().len(), 1, "no ids must not mean all instances");

    assert_eq!(fleet.client_tokens(&[]).await.unwrap().len(), 0);
    assert_eq!(fleet.client_tokens(&[id("i-1")]).await.unwrap()[&id("i-1")], "terraform-1");
}

/// An instance with a secondary private address on its first interface, and an Elastic IP on its second.
fn with_two_interfaces() -> String {
    let interface = |addresses: &str, v6: &str, public: &str, owner: &str| {
        let item = |ip: &str| format!("<item><privateIpAddress>{ip}</privateIpAddress></item>");
        let v4: String = addresses.split(' ').map(item).collect();
        format!(
            "<item><privateIpAddressesSet>{v4}</privateIpAddressesSet>\
             <ipv6AddressesSet><item><ipv6Address>{v6}</ipv6Address></item></ipv6AddressesSet>\
             <association><publicIp>{public}</publicIp><ipOwnerId>{owner}</ipOwnerId></association></item>"
        )
    };

    let more_fields = format!(
        "<bootMode>uefi-preferred</bootMode><currentInstanceBootMode>uefi</currentInstanceBootMode>\
         <ipAddress>54.1.2.3</ipAddress><dnsName>ec2-54-1-2-3.compute.amazonaws.com</dnsName>\
         <networkInterfaceSet>{}{}</networkInterfaceSet><capacityReservationSpecification>\
         <capacityReservationPreference>capacity-reservations-only</capacityReservationPreference>\
         </capacityReservationSpecification></item>",
        interface("10.0.0.1 10.0.0.2", "fd00::1", "54.1.2.3", "amazon"),
        interface("10.0.9.1", "fd00::9", "54.9.9.9", "123456789012"),
    );
    instance("i-1", "running").replace("</hibernationOptions></item>", &format!("</hibernationOptions>{more_fields}"))
}

#[tokio::test]
async fn lists_every_address_and_detects_an_elastic_ip_by_its_owner() {
    let (fleet, _) = serve(|_, _| (200, reservations(&[with_two_interfaces()], None))).await;

    let described = fleet.describe(&[id("i-1")]).await.unwrap().remove(0);
    let addresses: Vec<String> = described.addresses().map(|ip| ip.to_string()).collect();
    assert_eq!(addresses, ["10.0.0.1", "10.0.0.2", "10.0.9.1", "fd00::1", "fd00::9"]);
    assert!(described.has_address("fd00::9".parse().unwrap()));
    assert!(!described.has_address("54.1.2.3".parse().unwrap()));

    let details = &described.details;
    assert_eq!(details.public_dns.as_deref(), Some("ec2-54-1-2-3.compute.amazonaws.com"));
    assert!(!details.elastic_ip, "the Elastic IP is another one");
    assert_eq!(details.capacity_reservation.as_deref(), Some("capacity-reservations-only"));
    assert_eq!(details.boot_mode.as_deref(), Some("uefi-preferred"), "the image supports both boot modes");
}

#[tokio::test]
async fn permissions_are_checked_per_type_and_any_denial_counts() {
    let (fleet, calls) = serve(|_, p| match p["Action"].as_str() {
        "ModifyInstanceAttribute" if p["InstanceType.Value"] == "r6i.large" => (403, error("UnauthorizedOperation")),
        "StopInstances" => (403, error("AccessDenied")),
        "StartInstances" => (400, error("ExpiredToken")),
        "RebootInstances" => (503, error("RequestLimitExceeded")),
        "DescribeInstanceAttribute" => (500, error("InternalError")),
        "DescribeVolumes" => (403, error("UnauthorizedOperation")),
        _ => (412, error("DryRunOperation")),
    })
    .await;

    // The responses to the dry runs decide the permissions.
    let types = ["m6i.xlarge", "r6i.large"].map(InstanceType::from).to_vec();
    let inspection = fleet.inspect(&BTreeMap::from([(id("i-1"), types)])).await;
    let permission = |verb: IamAction| &inspection.rights[&verb];
    assert!(matches!(permission(IamAction::Stop), Right::Denied(why) if why.contains("AccessDenied")));
    assert!(matches!(permission(IamAction::Start), Right::Denied(why) if why.contains("ExpiredToken")));
    assert!(matches!(permission(IamAction::Reboot), Right::Unknown(error) if error.may_pass()));
    assert!(matches!(permission(IamAction::Modify), Right::Denied(why) if why.contains("i-1 as r6i.large")));
    assert_eq!(permission(IamAction::Tag), &Right::Allowed);
    assert_eq!(permission(IamAction::Untag), &Right::Allowed);

    // A retry can help after an internal error, but not after a denied read.
    assert!(inspection.attributes[&id("i-1")].stop_protected.as_ref().is_err_and(|e| e.may_pass()));
    assert!(inspection.volumes.as_ref().unwrap().as_ref().is_err_and(|e| !e.may_pass()));

    let first_calls = calls.lock().unwrap().clone();
    let mut mutations = first_calls.iter().filter(|call| !call["Action"].starts_with("Describe"));
    assert!(mutations.all(|call| call["DryRun"] == "true"));

    // i-1 is not updated, and i-2 keeps its type.
    let calls_before = calls.lock().unwrap().len();
    let of_restart = fleet.inspect(&BTreeMap::from([(id("i-1"), vec![]), (id("i-2"), vec!["m6i.large".into()])])).await;
    assert!(!of_restart.rights.contains_key(&IamAction::Modify), "no instance changes its type");
    assert_eq!(of_restart.attributes.len(), 2, "all instances are inspected");

    let later_calls = calls.lock().unwrap()[calls_before..].to_vec();
    let dry_runs: Vec<&Parameters> = later_calls.iter().filter(|c| c.contains_key("DryRun")).collect();
    let actions: BTreeSet<&str> = dry_runs.iter().map(|c| c["Action"].as_str()).collect();
    assert_eq!(actions.len(), 5, "{actions:?}");
    for call in dry_runs {
        let ids = call.iter().filter(|(name, _)| name.contains("Id."));
        let named: Vec<&str> = ids.map(|(_, id)| id.as_str()).collect();
        assert_eq!(named, ["i-2"], "permissions are checked only for changed instances: {call:?}");
    }

    // If no instance is updated, no permission is checked.
    assert!(fleet.inspect(&BTreeMap::from([(id("i-1"), vec![])])).await.rights.is_empty());
}

#[tokio::test]
async fn an_unknown_id_is_missing_and_the_others_are_not() {
    let (fleet, calls) = serve(|_, p| {
        if p.contains_key("InstanceId.1") {
            (400, error("InvalidInstanceID.NotFound"))
        } else {
            (200, reservations(&[instance("i-1", "running")], None))
        }
    })
    .await;

    let instances = fleet.describe(&[id("i-1"), id("i-gone")]).await.unwrap();
    assert_eq!(instances.iter().map(|i| i.id.as_str()).collect::<Vec<_>>(), ["i-1"]);

    let calls = calls.lock().unwrap();
    let last = calls.last().unwrap();
    assert_eq!(last["Filter.1.Name"], "instance-id");
    assert_eq!(last["Filter.1.Value.2"], "i-gone");
}

#[tokio::test]
async fn reads_are_repeated_and_paged() {
    let (fleet, calls) = serve(|n, p| match (n, p.get("NextToken")) {
        (0, _) => (503, error("RequestLimitExceeded")),
        (_, None) => (200, reservations(&[instance("i-1", "running")], Some("more"))),
        (_, Some(_)) => (200, reservations(&[instance("i-2", "terminated"), instance("i-3", "running")], None)),
    })
    .await;

    let wanted = Wanted::Tag { key: "role".into(), values: vec!["esdb*".into()] };
    let instances = fleet.find(&wanted).await.unwrap();
    assert_eq!(instances.iter().map(|i| i.id.as_str()).collect::<Vec<_>>(), ["i-1", "i-3"]);

    // The throttled call, and then two pages.
    let calls = calls.lock().unwrap();
    assert_eq!(calls.len(), 3);
    assert_eq!(calls[0]["Filter.1.Name"], "tag:role");
    assert_eq!(calls[0]["Filter.1.Value.1"], "esdb\\*");
    assert_eq!(calls[0]["Filter.2.Name"], "instance-state-name");
    assert_eq!(calls[0]["Filter.2.Value.1"], "pending");
}

#[tokio::test]
async fn empty_filters_make_no_call() {
    let (fleet, calls) = serve(|_, _| (200, reservations(&[], None))).await;

    let empty_filters =
        [Wanted::PrivateIps(vec![]), Wanted::PrivateDns(vec![]), Wanted::Tag { key: "k".into(), values: vec![] }];
    for wanted in empty_filters {
        assert_eq!(fleet.find(&wanted).await.unwrap(), []);
    }
    assert!(calls.lock().unwrap().is_empty());

    // With values, each kind of search has its own filter.
    let ips = Wanted::PrivateIps(vec!["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()]);
    fleet.find(&ips).await.unwrap();
    fleet.find(&Wanted::PrivateDns(vec!["a.internal".into()])).await.unwrap();
    fleet.find(&Wanted::Tag { key: "k".into(), values: vec!["*".into()] }).await.unwrap();
    let names: Vec<String> = calls.lock().unwrap().iter().map(|c| c["Filter.1.Name"].clone()).collect();
    assert_eq!(
        names,
        [
            "network-interface.addresses.private-ip-address",
            "network-interface.ipv6-addresses.ipv6-address",
            "private-dns-name",
            "tag-key"
        ]
    );
}

#[tokio::test]
async fn calls_that_change_something_are_sent_once() {
    let (fleet, calls) = serve(|_, p| match p["Action"].as_str() {
        "StartInstances" => (500, error("InternalError")),
        _ => (503, error("RequestLimitExceeded")),
    })
    .await;
    let instance = id("i-1");
    let to = InstanceType::from("m6i.xlarge");

    let errors = [
        fleet.stop(&instance).await.unwrap_err(),
        fleet.modify_type(&instance, &to).await.unwrap_err(),
        fleet.start(&instance).await.unwrap_err(),
        fleet.tag(&instance, "u@1").await.unwrap_err(),
        fleet.untag(&instance, "u@1").await.unwrap_err(),
    ];

    for error in &errors {
        let class = if error.code == "InternalError" { CallClass::Unknown } else { CallClass::Retry };
        assert_eq!(error.class, class, "{error}");
        assert_eq!(error.request_id.as_deref(), Some("req-1"), "{error}");
    }
    assert_eq!(errors[0].call, "StopInstances");

    let calls = calls.lock().unwrap();
    let actions: Vec<&str> = calls.iter().map(|c| c["Action"].as_str()).collect();
    assert_eq!(actions, ["StopInstances", "ModifyInstanceAttribute", "StartInstances", "CreateTags", "DeleteTags"]);

    let [stop, modify, _start, tag, untag] = &calls[..] else { panic!("{calls:?}") };
    for call in [tag, untag] {
        assert_eq!(call["ResourceId.1"], "i-1");
        assert_eq!(call["Tag.1.Key"], "esdb-rollout:update");
        assert_eq!(call["Tag.1.Value"], "u@1");
    }
    assert_eq!(modify["InstanceType.Value"], "m6i.xlarge");
    assert!(!stop.contains_key("Force"));
    assert!(!stop.contains_key("SkipOsShutdown"));
}

#[tokio::test]
async fn accepted_calls_return_the_request_id() {
    let (fleet, _) = serve(|_, p| (200, accepted(&p["Action"]))).await;
    let instance = id("i-1");
    for done in [
        fleet.stop(&instance).await,
        fleet.modify_type(&instance, &InstanceType::from("t")).await,
        fleet.start(&instance).await,
        fleet.tag(&instance, "u@1").await,
        fleet.untag(&instance, "u@1").await,
    ] {
        assert_eq!(done.unwrap().request_id.as_deref(), Some("req-1"));
    }
}

#[tokio::test]
async fn incorrect_state_is_success_if_already_in_the_wanted_state() {
    async fn stop_modify_start(answer: Answer) -> [Result<(), CallClass>; 3] {
        let (fleet, _) = serve(answer).await;
        let instance = id("i-1");
        let current_type = InstanceType::from("m6i.large");
        let results = [
            fleet.stop(&instance).await,
            fleet.modify_type(&instance, &current_type).await,
            fleet.start(&instance).await,
        ];
        results.map(|result| result.map(drop).map_err(|error| error.class))
    }

    fn answer(state: &str, p: &Parameters) -> (u16, String) {
        match p["Action"].as_str() {
            "DescribeInstances" => (200, reservations(&[instance("i-1", state)], None)),
            _ => (400, error("IncorrectInstanceState")),
        }
    }

    // The instance always has the wanted type, so the modification succeeds in every state.
    let wait = Err(CallClass::Wait);
    assert_eq!(stop_modify_start(|_, p| answer("stopping", p)).await, [Ok(()), Ok(()), wait]);
    assert_eq!(stop_modify_start(|_, p| answer("pending", p)).await, [wait, Ok(()), Ok(())]);
    assert_eq!(stop_modify_start(|_, p| answer("terminated", p)).await, [wait, Ok(()), wait]);

    // If the state cannot be read, no call counts as a success.
    let describe_denied: Answer = |_, p| match p["Action"].as_str() {
        "DescribeInstances" => (400, error("UnauthorizedOperation")),
        _ => (400, error("IncorrectInstanceState")),
    };
    assert_eq!(stop_modify_start(describe_denied).await, [wait, wait, wait]);
}

/// The zones that offer m6i.large, in two pages.
fn offerings_page(parameters: &Parameters) -> String {
    let is_last_page = parameters.contains_key("NextToken");
    let zone = if is_last_page { "eu-west-1a" } else { "eu-west-1b" };
    let next = if is_last_page { "" } else { "<nextToken>t</nextToken>" };
    format!(
        "<DescribeInstanceTypeOfferingsResponse><instanceTypeOfferingSet>\
         <item><instanceType>m6i.large</instanceType><locationType>availability-zone</locationType>\
         <location>{zone}</location></item>\
         </instanceTypeOfferingSet>{next}</DescribeInstanceTypeOfferingsResponse>"
    )
}

#[tokio::test]
async fn types_and_where_they_are_offered() {
    const M6I_LARGE: &str = "<DescribeInstanceTypesResponse><requestId>r</requestId>\
        <instanceTypeSet><item><instanceType>m6i.large</instanceType>\
        <processorInfo><supportedArchitectures><item>x86_64</item></supportedArchitectures></processorInfo></item>\
        </instanceTypeSet></DescribeInstanceTypesResponse>";
    let (fleet, calls) = serve(|_, p| match p["Action"].as_str() {
        "DescribeInstanceTypes" if p["InstanceType.1"] == "m6i.large" => (200, M6I_LARGE.to_owned()),
        "DescribeInstanceTypes" => (400, error("InvalidInstanceType")),
        _ => (200, offerings_page(p)),
    })
    .await;

    let info = fleet.type_info(&InstanceType::from("m6i.large")).await.unwrap().unwrap();
    assert_eq!(info.architectures, ["x86_64"]);
    assert_eq!(info.zones, ["eu-west-1a", "eu-west-1b"]);
    assert_eq!(calls.lock().unwrap()[1]["LocationType"], "availability-zone");

    assert_eq!(fleet.type_info(&InstanceType::from("m6i.nope")).await.unwrap(), None);
}

#[track_caller]
fn assert_classified(error: &FleetError, code: &str, class: CallClass) {
    assert_eq!(error.code.as_str(), code, "{error}");
    assert_eq!(error.class, class, "{error}");
}

#[tokio::test]
async fn a_closed_port_and_a_silent_one() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let silent = fleet(&endpoint).await;
    let error = silent.stop(&id("i-1")).await.unwrap_err();
    assert_classified(&error, "Timeout", CallClass::Unknown);

    drop(listener);
    let error = fleet(&endpoint).await.stop(&id("i-1")).await.unwrap_err();
    assert_classified(&error, "Unreachable", CallClass::Unknown);

    // A label that is too long for DNS fails without a lookup.
    let nowhere = format!("http://{}.example", "a".repeat(64));
    let error = fleet(&nowhere).await.start(&id("i-1")).await.unwrap_err();
    assert_classified(&error, "Unreachable", CallClass::Unknown);
    assert!(error.message.contains("check the region"), "{error}");
}

#[tokio::test]
async fn a_check_of_credentials_is_a_dry_run() {
    let (fleet, calls) =
        serve(|n, _| (400, error(if n == 0 { "DryRunOperation" } else { "UnauthorizedOperation" }))).await;

    fleet.check_credentials().await.unwrap();
    assert_eq!(calls.lock().unwrap()[0]["DryRun"], "true");

    let error = fleet.check_credentials().await.unwrap_err();
    assert_eq!(error.class, CallClass::Denied);
    assert!(error.message.contains("policy"), "{error}");
}

type Problem = fn() -> CredentialsError;

#[derive(Debug)]
struct FailingProvider(Problem);

impl ProvideCredentials for FailingProvider {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::ready(Err((self.0)()))
    }
}

#[tokio::test]
async fn credential_errors_are_classified_and_name_the_remedy() {
    let rows: [(Problem, &str, CallClass); 4] = [
        (|| CredentialsError::not_loaded("none"), "NoCredentials", CallClass::Unauthenticated),
        (|| CredentialsError::invalid_configuration("loop"), "NoCredentials", CallClass::Unauthenticated),
        (|| CredentialsError::provider_error("expired login"), "NoCredentials", CallClass::Unauthenticated),
        (|| CredentialsError::provider_timed_out(Duration::from_secs(1)), "Timeout", CallClass::Unknown),
    ];

    for (problem, code, class) in rows {
        let source =
            Box::new(move || defaults(BehaviorVersion::latest()).credentials_provider(FailingProvider(problem)));
        let fleet = Ec2Fleet::with_source(config("http://127.0.0.1:9"), source).await.unwrap();

        let error = fleet.start(&id("i-1")).await.unwrap_err();
        assert_classified(&error, code, class);
        assert!(error.message.contains("check the profile"), "{error}");
    }
}

#[expect(deprecated, reason = "the replacement types are in a crate that is not a direct dependency")]
fn default_profile(file: &std::path::Path) -> ProfileFileCredentialsProvider {
    use aws_config::profile::profile_file::{ProfileFileKind, ProfileFiles};
    let files = ProfileFiles::builder().with_file(ProfileFileKind::Credentials, file).build();
    ProfileFileCredentialsProvider::builder().profile_files(files).profile_name("default").build()
}

#[tokio::test]
async fn credentials_that_are_renewed_in_the_profile_are_taken_up() {
    let (endpoint, calls) = listen(|_, p| match (p["signed with"].as_str(), p["Action"].as_str()) {
        ("AKIDNEW", "DescribeInstances") => (200, reservations(&[instance("i-1", "stopped")], None)),
        ("AKIDNEW", action) => (200, accepted(action)),
        _ => (400, error("ExpiredToken")),
    })
    .await;

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("credentials");
    let renew = |key| {
        std::fs::write(&file, format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = s\n")).unwrap();
    };
    renew("AKIDOLD");
    let profile = file.clone();
    let source = move || defaults(BehaviorVersion::latest()).credentials_provider(default_profile(&profile));
    let fleet = Ec2Fleet::with_source(config(&endpoint), Box::new(source)).await.unwrap();

    let ids = [id("i-1")];
    assert_eq!(fleet.describe(&ids).await.unwrap_err().class, CallClass::Unauthenticated);

    renew("AKIDNEW");
    assert_eq!(fleet.describe(&ids).await.unwrap().len(), 1);

    // Mutating calls use the renewed credentials too.
    assert!(fleet.start(&ids[0]).await.is_ok());
    assert_eq!(calls.lock().unwrap().last().unwrap()["signed with"], "AKIDNEW");
}

/// Stands for a helper that takes 5 s. It numbers its keys, which are valid for 20 s.
#[derive(Clone, Debug, Default)]
struct SlowProvider(Arc<AtomicUsize>);

impl ProvideCredentials for SlowProvider {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            let key = format!("AKID{}", self.0.fetch_add(1, Ordering::SeqCst));
            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok(Credentials::new(key, "s", None, Some(wall_clock() + Duration::from_secs(20)), "slow"))
        })
    }
}

#[tokio::test]
async fn slow_credentials_are_loaded_once_at_a_time_and_renewed_without_failing_a_call() {
    let (endpoint, calls) = listen(|_, _| (200, reservations(&[], None))).await;
    let provider = SlowProvider::default();
    let loads = provider.0.clone();
    let source = move || defaults(BehaviorVersion::latest()).credentials_provider(provider.clone());
    let fleet = Ec2Fleet::with_source(config(&endpoint), Box::new(source)).await.unwrap();

    // Both calls share the first load. Only the check of the credentials waits until it ends.
    let ids = [id("i-1")];
    let (hurried, patient) = tokio::join!(fleet.describe(&ids), fleet.check_credentials());
    patient.unwrap();
    assert!(hurried.unwrap_err().message.contains("credentials: they are still loading"));

    // No call fails until the second key is in use.
    while calls.lock().unwrap().last().unwrap()["signed with"] == "AKID0" {
        fleet.describe(&ids).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(loads.load(Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_helper_that_waits_for_input_is_reported_and_its_late_answer_is_used() {
    let cache = CredentialsCache::new(|| async {
        tokio::time::sleep(Duration::from_secs(3600)).await;
        Ok(Credentials::new("AKIDLATE", "s", None, None, "helper"))
    });

    for _ in 0..3 {
        assert!(cache.get().await.unwrap_err().to_string().contains("did not load within 120 s"));
        tokio::time::sleep(Duration::from_secs(1200)).await;
    }

    assert_eq!(cache.get().await.unwrap().access_key_id(), "AKIDLATE", "the first load was dropped");
}

#[tokio::test]
async fn another_account_is_noticed_although_it_has_none_of_the_instances() {
    let (fleet, calls) = serve(|_, parameters| {
        // Account 2 has one instance, which only a call with `MaxResults` returns.
        let instances = if parameters.contains_key("MaxResults") { vec![instance("i-9", "running")] } else { vec![] };
        (200, reservations(&instances, None).replace("<instancesSet>", "<ownerId>2</ownerId><instancesSet>"))
    })
    .await;
    let expects_other_account = fleet.clone().in_account(Some("1".into()));
    let expects_this_account = fleet.in_account(Some("2".into()));

    assert_eq!(expects_other_account.describe_group("asg").await.unwrap_err().code, "WrongAccount");
    assert_eq!(expects_other_account.describe(&[id("i-1")]).await.unwrap_err().code, "WrongAccount");
    assert_eq!(
        expects_other_account.find(&Wanted::PrivateDns(vec!["a".into()])).await.unwrap_err().code,
        "WrongAccount"
    );
    assert_eq!(expects_this_account.describe(&[id("i-1")]).await.unwrap(), []);
    assert!(calls.lock().unwrap().iter().all(|call| call["Action"] == "DescribeInstances"));
}

#[tokio::test]
async fn each_kind_of_profile_names_its_own_remedy() {
    // This block runs in the child process, which the rest of the test starts.
    if let Ok(endpoint) = std::env::var(CHILD) {
        for (profile, remedy) in [
            ("vault", "`credential_process` of profile vault"),
            ("sso", "`aws sso login --profile sso`"),
            ("on-sso", "`aws sso login --profile sso`"),
            ("mfa", "profile mfa needs an MFA code"),
            ("login", "`aws login --profile login`"),
            ("prdo", "no profile `prdo`; `aws configure list-profiles`"),
        ] {
            let config = AwsConfig { profile: Some(profile.into()), ..config(&endpoint) };
            let error = Ec2Fleet::connect(config).await.unwrap().check_credentials().await.unwrap_err();
            assert_eq!(error.class, CallClass::Unauthenticated, "{profile}: {error}");
            assert!(error.message.contains(remedy), "{profile}: {error}");
        }

        let without_region = AwsConfig { profile: Some("prdo".into()), region: None, ..config(&endpoint) };
        let error = Ec2Fleet::connect(without_region).await.unwrap_err();
        assert!(error.message.contains("no profile `prdo`"), "{error}");
        return;
    }

    let denied =
        |_, _: &Parameters| (403, "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>".into());
    let (endpoint, _) = listen(denied).await;
    let settings = "[profile vault]\ncredential_process = false\n\
        [profile sso]\nsso_session = work\nsso_account_id = 1\nsso_role_name = r\n\
        [sso-session work]\nsso_region = eu-west-1\nsso_start_url = https://work.example/start\n\
        [profile login]\nlogin_session = arn:aws:iam::1:user/me\n\
        [profile on-sso]\nrole_arn = arn:aws:iam::2:role/x\nsource_profile = sso\n\
        [profile mfa]\nrole_arn = arn:aws:iam::2:role/x\nsource_profile = prod\nmfa_serial = arn:aws:iam::1:mfa/me\n";
    run_in_child("each_kind_of_profile_names_its_own_remedy", &endpoint, settings, &[]).await;
}

#[tokio::test]
async fn a_session_of_aws_login_signs_calls_until_it_has_expired() {
    // This block runs in the child process, which the rest of the test starts.
    if let Ok(endpoint) = std::env::var(CHILD) {
        let describe = async |profile: Option<&str>| {
            let config = AwsConfig { profile: profile.map(Into::into), ..config(&endpoint) };
            Ec2Fleet::connect(config).await.unwrap().describe(&[id("i-1")]).await
        };

        describe(Some("valid")).await.unwrap();
        // AWS_PROFILE selects the profile.
        describe(None).await.unwrap();

        let error = describe(Some("expired")).await.unwrap_err();
        assert_eq!(error.class, CallClass::Unauthenticated, "{error}");
        assert!(error.message.ends_with("run `aws login --profile expired`"), "{error}");
        return;
    }

    let cache = tempfile::tempdir().unwrap();
    // A file's name is the SHA-256 of its `login_session`. Without a `dpopKey`, the token cannot be refreshed.
    for (name, expiry) in [
        ("d13e64bc8ad542f57633a793b404eedff52d0e30ecde4ac276d18b12ae8f3d8f", "2099"),
        ("4cfd27de99e75ffb54244a4a44cd968ef153aa9b47afa2cd78f314bd106d4e5a", "2001"),
    ] {
        let token = format!(
            r#"{{"accessToken": {{"accessKeyId": "AKIDLOGIN", "secretAccessKey": "s", "sessionToken": "t",
                "accountId": "1", "expiresAt": "{expiry}-01-01T00:00:00Z"}},
                "tokenType": "aws_sigv4", "refreshToken": "r", "idToken": "i", "clientId": "c", "dpopKey": "none"}}"#
        );
        std::fs::write(cache.path().join(format!("{name}.json")), token).unwrap();
    }

    let (endpoint, calls) = listen(|_, _| (200, reservations(&[], None))).await;
    let settings = "[profile valid]\nlogin_session = arn:aws:iam::1:user/valid\n\
        [profile expired]\nlogin_session = arn:aws:iam::1:user/expired\n";
    let variables = [("AWS_LOGIN_CACHE_DIRECTORY", cache.path().to_str().unwrap()), ("AWS_PROFILE", "valid")];
    run_in_child("a_session_of_aws_login_signs_calls_until_it_has_expired", &endpoint, settings, &variables).await;

    let keys: Vec<String> = calls.lock().unwrap().iter().map(|call| call["signed with"].clone()).collect();
    assert_eq!(keys, ["AKIDLOGIN"; 2]);
}

/// Runs a test again in a child process, which has only these variables, this configuration file and the keys of `prod`.
async fn run_in_child(test: &str, endpoint: &str, settings: &str, variables: &[(&str, &str)]) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config");
    let keys = directory.path().join("credentials");
    std::fs::write(&file, settings).unwrap();
    std::fs::write(&keys, "[prod]\naws_access_key_id = AKIDPROD\naws_secret_access_key = s\n").unwrap();

    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child
        .args(["--exact", &format!("tests::{test}")])
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .env("HOME", directory.path())
        .env(CHILD, endpoint)
        .env("AWS_ENDPOINT_URL", endpoint)
        .env("AWS_ENDPOINT_URL_STS", endpoint)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("AWS_CONFIG_FILE", &file)
        .env("AWS_SHARED_CREDENTIALS_FILE", &keys)
        .envs(variables.iter().copied());

    let ended = tokio::task::spawn_blocking(move || child.output()).await.unwrap().unwrap();
    let output = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{output}");
    assert!(output.contains("1 passed"), "{output}");
}

/// Passes the endpoint to a child process that runs a test with its own environment.
const CHILD: &str = "ESDB_ROLLOUT_TEST_ENDPOINT";

/// The environment has the keys and region of a different account than the profiles.
#[tokio::test]
async fn configured_profile_overrides_the_environment() {
    let config_of = |profile: &str, role: Option<&str>, endpoint: &str| AwsConfig {
        region: None,
        profile: Some(profile.into()),
        role_arn: role.map(str::to_owned),
        ..config(endpoint)
    };
    let role = Some("arn:aws:iam::1:role/rollout");

    // This block runs in the child process, which the rest of the test starts.
    if let Ok(endpoint) = std::env::var(CHILD) {
        for (profile, role) in [("prod", None), ("prod", role), ("place", None), ("chained", None)] {
            Ec2Fleet::connect(config_of(profile, role, &endpoint)).await.unwrap().describe(&[id("i-1")]).await.unwrap();
        }

        let missing = Ec2Fleet::connect(config_of("prdo", None, &endpoint)).await.unwrap();
        let error = missing.describe(&[id("i-1")]).await.unwrap_err();
        assert!(error.message.contains("have no profile `prdo`"), "{error}");
        return;
    }

    // The key of an assumed role names the key that assumed it.
    let (endpoint, calls) = listen(|_, p| match p["Action"].as_str() {
        "AssumeRole" => {
            let key = format!("AKIDROLEOF{}", p["signed with"]);
            let credentials = format!(
                "<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                 <Expiration>2099-01-01T00:00:00Z</Expiration>"
            );
            let result = format!("<AssumeRoleResult><Credentials>{credentials}</Credentials></AssumeRoleResult>");
            (200, format!("<AssumeRoleResponse>{result}</AssumeRoleResponse>"))
        }
        _ => (200, reservations(&[], None)),
    })
    .await;

    let settings = "[profile prod]\nregion = eu-west-3\n[profile place]\nregion = eu-north-1\nsdk_ua_app_id = own\n\
                [profile chained]\nrole_arn = arn:aws:iam::2:role/x\nsource_profile = prod\n";
    let variables = [("AWS_ACCESS_KEY_ID", "AKIDENV"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_REGION", "us-east-1")];
    run_in_child("configured_profile_overrides_the_environment", &endpoint, settings, &variables).await;

    let calls = calls.lock().unwrap();
    let signed_calls: Vec<[&str; 3]> =
        calls.iter().map(|c| ["Action", "signed with", "signed for"].map(|key| c[key].as_str())).collect();
    let describe = "DescribeInstances";
    assert_eq!(
        signed_calls,
        [
            // `prod` has its own keys and region.
            [describe, "AKIDPROD", "eu-west-3"],
            // `prod` with the configured role.
            ["AssumeRole", "AKIDPROD", "eu-west-3"],
            [describe, "AKIDROLEOFAKIDPROD", "eu-west-3"],
            // `place` has only a region, so the keys come from the environment.
            [describe, "AKIDENV", "eu-north-1"],
            // `chained` assumes its role with the keys of `prod`.
            ["AssumeRole", "AKIDPROD", "eu-west-3"],
            [describe, "AKIDROLEOFAKIDPROD", "eu-west-3"],
        ]
    );

    let described = calls.iter().filter(|call| call["Action"] == describe);
    let applications = Vec::from_iter(described.filter_map(|call| call["user agent"].rsplit(' ').next()));
    assert_eq!(applications, ["app/esdb-rollout", "app/esdb-rollout", "app/own", "app/esdb-rollout"]);
}

/// Serves a minimal IMDSv2: a token, and the instance id for requests with that token.
async fn metadata(id: &'static str) -> String {
    use axum::routing::{get, put};
    let token = || async { ([("x-aws-ec2-metadata-token-ttl-seconds", "21600")], "a-token") };
    let id = move |headers: HeaderMap| async move {
        let has_token = headers.get("x-aws-ec2-metadata-token").is_some_and(|token| token == "a-token");
        if has_token { (StatusCode::OK, id) } else { (StatusCode::UNAUTHORIZED, "") }
    };

    let app = Router::new().route("/latest/api/token", put(token)).route("/latest/meta-data/instance-id", get(id));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    endpoint
}

/// The clock is virtual, so that a busy machine causes no timeout.
#[tokio::test(start_paused = true)]
async fn metadata_service_identifies_the_instance_or_times_out_quickly() {
    use super::instance_identity::{fetch_instance_id, with_timeouts};
    use aws_config::imds::Client;
    let client = |endpoint: &str| with_timeouts(Client::builder().endpoint(endpoint).unwrap()).build();

    // Tokio does not advance the clock while a blocking task runs.
    let (finished, unfinished) = std::sync::mpsc::channel::<()>();
    let stopped_clock = tokio::task::spawn_blocking(move || unfinished.recv());
    assert_eq!(fetch_instance_id(&client(&metadata("i-0abc").await)).await, Some(id("i-0abc")));
    assert_eq!(fetch_instance_id(&client(&metadata("no id").await)).await, None);
    finished.send(()).unwrap();
    stopped_clock.await.unwrap().unwrap();

    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    for address in [silent.local_addr().unwrap(), closed] {
        let client = client(&format!("http://{address}"));
        let fetched = tokio::time::timeout(std::time::Duration::from_secs(3), fetch_instance_id(&client)).await;
        assert_eq!(fetched, Ok(None), "{address}");
    }
}

#[tokio::test]
async fn a_worker_runs_on_no_instance_of_a_simulated_endpoint() {
    let simulated_fleet = fleet("http://127.0.0.1:1").await;

    for simulated in [
        "http://127.0.0.1:1",
        "http://localhost:5000/",
        "http://LOCALHOST",
        "http://[::1]:5000",
        "http://127.30.240.10:5000",
    ] {
        assert!(fleet(simulated).await.is_moved(), "{simulated}: no worker runs on a simulated instance");
    }

    for real in [
        "https://ec2.eu-west-1.amazonaws.com",
        "https://ec2-fips.us-east-1.amazonaws.com",
        "https://ec2.eu-west-1.api.aws",
        "https://ec2.cn-north-1.amazonaws.com.cn",
        "https://ec2.cn-north-1.api.amazonwebservices.com.cn",
        "https://ec2.eusc-de-east-1.amazonaws.eu",
        "https://ec2.us-iso-east-1.c2s.ic.gov",
        "https://ec2.us-isob-east-1.sc2s.sgov.gov",
        "https://vpce-0abc.ec2.eu-west-1.vpce.amazonaws.com",
        "https://ec2.internal.example",
        "http://10.0.1.5:8080",
        "http://proxy/127.0.0.1",
        "http://localhost:x@ec2.internal.example",
        "https://127.0.0.1.example.org",
    ] {
        assert!(!fleet(real).await.is_moved(), "{real} may lead to the same instances");
    }

    assert_eq!(simulated_fleet.own_instance(), None);
    assert_eq!(simulated_fleet.running_on(id("i-0abc").into()).own_instance(), Some(&id("i-0abc")));
}

#[tokio::test]
async fn firmware_identifies_only_ec2_instances() {
    use super::instance_identity::by_firmware;

    // The contents of the two firmware files, and then the expected instance and whether the machine is in EC2.
    let table = [
        (Some("Amazon EC2\n"), Some("i-0abc\n"), Some(id("i-0abc")), true),
        (Some("Amazon EC2\n"), Some("Not Specified\n"), None, true),
        (Some("Amazon EC2\n"), None, None, true),
        (Some("QEMU\n"), Some("i-0abc\n"), None, false),
        (None, None, None, false),
    ];

    for (vendor, tag, instance, is_of_ec2) in table {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("sys_vendor", vendor), ("board_asset_tag", tag)] {
            if let Some(text) = text {
                std::fs::write(directory.path().join(name), text).unwrap();
            }
        }
        assert_eq!(by_firmware(directory.path()).await, OwnMachine { instance, is_of_ec2 }, "{vendor:?} {tag:?}");
    }
}

#[tokio::test]
async fn invalid_region_is_rejected_before_any_call() {
    let config_of = |region: &str, endpoint: Option<&str>| AwsConfig {
        region: Some(region.into()),
        endpoint: endpoint.map(str::to_owned),
        ..AwsConfig::default()
    };

    let error = Ec2Fleet::connect(config_of("eu_west_1", None)).await.unwrap_err();
    assert_classified(&error, "BadRegion", CallClass::Terminal);
    assert_eq!(error.message, "`eu_west_1` is not an AWS region; set eu-west-1 in the cluster's `aws` section");

    let error = Ec2Fleet::connect(config_of(" ", None)).await.unwrap_err();
    assert!(error.message.starts_with("the region is empty; set its code, such as eu-west-1, in"), "{error}");

    assert!(Ec2Fleet::connect(config_of("xy-north-7", None)).await.is_ok(), "a region may be new");
    let elsewhere = Ec2Fleet::connect(config_of("RegionOne", Some("http://127.0.0.1:1"))).await;
    assert!(elsewhere.is_ok(), "a custom endpoint may use any region name");
}
