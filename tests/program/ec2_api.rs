//! The AWS SDK against the simulated EC2.

use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::retry::RetryConfig;
use aws_sdk_ec2::config::{BehaviorVersion, Credentials, Region};
use aws_sdk_ec2::error::ProvideErrorMetadata;
use aws_sdk_ec2::types::{
    ArchitectureType, AttributeValue, Filter, InstanceStateName, InstanceType, LocationType, Tag,
};
use esdb_rollout::domain::auto_scaling::{InstanceRefresh, ScheduledAction};
use esdb_rollout::domain::capacity::{ReservationSettings, ReservationState, WantedPlace, tag_of};
use esdb_rollout::domain::ids::{Revision, UpdateId};
use esdb_rollout::domain::inspection::Right;
use esdb_rollout::ec2::{AwsConfig, Ec2Fleet};
use esdb_rollout::ports::{CallClass, Fleet};
use esdb_rollout::sim::model::Fault;
use uuid::Uuid;

use crate::support::{Cluster, PATIENCE, VERSION, config};

fn client(cluster: &Cluster) -> Client {
    let config = aws_sdk_ec2::Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .endpoint_url(format!("http://{}", cluster.wire.ec2_endpoint().expect("EC2 is served")))
        .region(Region::new("eu-west-1"))
        .credentials_provider(Credentials::new("nobody", "secret", None, None, "test"))
        .retry_config(RetryConfig::disabled())
        .build();
    Client::from_conf(config)
}

async fn fleet(cluster: &Cluster) -> Ec2Fleet {
    let endpoint = Some(format!("http://{}", cluster.wire.ec2_endpoint().expect("EC2 is served")));
    let aws = AwsConfig { region: Some("eu-west-1".into()), endpoint, ..AwsConfig::default() };
    Ec2Fleet::connect_with_key(aws, "nobody", "secret").await.expect("a client")
}

async fn state(client: &Client, id: &str) -> InstanceStateName {
    let described = client.describe_instances().instance_ids(id).send().await.expect("a response");
    described.reservations()[0].instances()[0].state().and_then(|s| s.name()).cloned().expect("a state")
}

async fn wait_for_state(client: &Client, id: &str, wanted: InstanceStateName) {
    let reached = async {
        while state(client, id).await != wanted {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, reached).await.unwrap_or_else(|_| panic!("{id} never reached {wanted:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_changes_its_type() {
    let mut config = config(VERSION);
    config.names[1] = "node <2> & \"more\"".to_owned();
    let cluster = Cluster::start(config).await;
    let client = client(&cluster);

    // The four instances take two pages.
    let all =
        client.describe_instances().into_paginator().page_size(3).items().send().try_collect().await.expect("pages");
    let instances: Vec<_> = all.iter().flat_map(|r| r.instances()).collect();
    assert_eq!(instances.len(), 4);

    // A filter has wildcards, and a name survives the XML escaping.
    let named = Filter::builder().name("tag:Name").values("node <2>*").build();
    let described = client.describe_instances().filters(named).send().await.expect("a response");
    let instance = &described.reservations()[0].instances()[0];
    assert_eq!(instance.tags()[0].value(), Some("node <2> & \"more\""));
    assert_eq!(instance.private_ip_address(), Some("127.0.0.1"));
    assert_eq!(instance.architecture().map(|a| a.as_str()), Some("x86_64"));
    assert_eq!(instance.hibernation_options().and_then(|h| h.configured()), Some(false));
    assert!(instance.placement().and_then(|p| p.availability_zone()).is_some());

    let id = instance.instance_id().expect("an id").to_owned();
    let by_address =
        Filter::builder().name("network-interface.addresses.private-ip-address").values("127.0.0.1").build();
    let running = Filter::builder().name("instance-state-name").values("running").build();
    let described = client.describe_instances().filters(by_address).filters(running).send().await.expect("a response");
    assert_eq!(described.reservations().len(), 4);

    // The type cannot change while the instance runs.
    let larger = AttributeValue::builder().value("m6i.xlarge").build();
    let error = client
        .modify_instance_attribute()
        .instance_id(&id)
        .instance_type(larger.clone())
        .send()
        .await
        .expect_err("the instance is running");
    assert_eq!(error.code(), Some("IncorrectInstanceState"));

    // Stop it, change its type and start it.
    let stopped = client.stop_instances().instance_ids(&id).send().await.expect("a response");
    let change = &stopped.stopping_instances()[0];
    assert_eq!(change.previous_state().and_then(|s| s.name()), Some(&InstanceStateName::Running));
    assert_eq!(change.current_state().and_then(|s| s.name()), Some(&InstanceStateName::Stopping));

    wait_for_state(&client, &id, InstanceStateName::Stopped).await;
    let described = client.describe_instances().instance_ids(&id).send().await.expect("a response");
    let reason = described.reservations()[0].instances()[0].state_reason().and_then(|r| r.code()).map(str::to_owned);
    assert_eq!(reason.as_deref(), Some("Client.UserInitiatedShutdown"));

    client.modify_instance_attribute().instance_id(&id).instance_type(larger).send().await.expect("a change");
    let started = client.start_instances().instance_ids(&id).send().await.expect("a response");
    assert_eq!(
        started.starting_instances()[0].current_state().and_then(|s| s.name()),
        Some(&InstanceStateName::Pending)
    );

    wait_for_state(&client, &id, InstanceStateName::Running).await;
    let described = client.describe_instances().instance_ids(&id).send().await.expect("a response");
    assert_eq!(described.reservations()[0].instances()[0].instance_type(), Some(&InstanceType::M6iXlarge));
    cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_can_be_overwritten_and_is_deleted_only_if_its_value_matches() {
    let cluster = Cluster::start(config(VERSION)).await;
    let client = client(&cluster);
    let id = cluster.world.with(|w| w.instance_of(0).0.clone());
    let tag = |value: &str| Tag::builder().key("esdb-rollout:update").value(value).build();
    let tag_value = async || {
        let described = client.describe_instances().instance_ids(&id).send().await.expect("a response");
        let tags = described.reservations()[0].instances()[0].tags().to_vec();
        tags.iter().find(|t| t.key() == Some("esdb-rollout:update")).and_then(|t| t.value()).map(str::to_owned)
    };

    // A dry run changes nothing.
    let error = client.create_tags().resources(&id).tags(tag("u@1")).dry_run(true).send().await.expect_err("a dry run");
    assert_eq!(error.code(), Some("DryRunOperation"));
    let error = client.delete_tags().resources(&id).tags(tag("u@1")).dry_run(true).send().await.expect_err("a dry run");
    assert_eq!(error.code(), Some("DryRunOperation"));
    assert_eq!(tag_value().await, None);

    for value in ["u@1", "u@2"] {
        client.create_tags().resources(&id).tags(tag(value)).send().await.expect("a tag");
        assert_eq!(tag_value().await.as_deref(), Some(value));
    }

    client.delete_tags().resources(&id).tags(tag("u@1")).send().await.expect("a mismatched value is not an error");
    assert_eq!(tag_value().await.as_deref(), Some("u@2"));

    client.delete_tags().resources(&id).tags(tag("u@2")).send().await.expect("removed");
    assert_eq!(tag_value().await, None);

    cluster.world.with(|w| w.facts_mut().denied.insert("CreateTags".into()));
    let error = client.create_tags().resources(&id).tags(tag("u@3")).send().await.expect_err("denied");
    assert_eq!(error.code(), Some("UnauthorizedOperation"));

    let error =
        client.delete_tags().resources("i-00000000000000fff").tags(tag("u@3")).send().await.expect_err("unknown");
    assert_eq!(error.code(), Some("InvalidInstanceID.NotFound"));
    cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_types_and_offerings_are_described() {
    let cluster = Cluster::start(config(VERSION)).await;
    let client = client(&cluster);
    let types =
        client.describe_instance_types().instance_types(InstanceType::M7gLarge).send().await.expect("a response");
    let known = &types.instance_types()[0];
    assert_eq!(known.processor_info().expect("a processor").supported_architectures(), [ArchitectureType::Arm64]);

    let error = client
        .describe_instance_types()
        .instance_types(InstanceType::from("x9.huge"))
        .send()
        .await
        .expect_err("no such type");
    assert_eq!(error.code(), Some("InvalidInstanceType"));

    let filter = Filter::builder().name("instance-type").values("m6i.large").build();
    let offers = client
        .describe_instance_type_offerings()
        .location_type(LocationType::AvailabilityZone)
        .filters(filter)
        .send()
        .await
        .expect("a response");

    let mut zones: Vec<_> = offers.instance_type_offerings().iter().filter_map(|o| o.location()).collect();
    zones.sort_unstable();
    assert_eq!(zones, ["eu-west-1a", "eu-west-1b", "eu-west-1c"]);
    cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_have_ec2s_codes_and_statuses() {
    let mut config = config(VERSION);
    config.faults.push(Fault::Throttled { percent: 100 });
    let throttled = Cluster::start(config).await;
    let error = client(&throttled).describe_instances().send().await.expect_err("throttled");
    assert_eq!(error.code(), Some("RequestLimitExceeded"));
    assert_eq!(error.raw_response().map(|r| r.status().as_u16()), Some(503));
    throttled.wire.shutdown().await;

    let cluster = Cluster::start(crate::support::config(VERSION)).await;
    let client = client(&cluster);
    let error =
        client.describe_instances().instance_ids("i-00000000000000fff").send().await.expect_err("no such instance");
    assert_eq!(error.code(), Some("InvalidInstanceID.NotFound"));

    let error = client.describe_instances().instance_ids("nonsense").send().await.expect_err("no id");
    assert_eq!(error.code(), Some("InvalidInstanceID.Malformed"));

    let id = cluster.world.with(|w| w.instance_of(0).0.clone());
    let error = client.stop_instances().instance_ids(&id).dry_run(true).send().await.expect_err("a dry run");
    assert_eq!(error.code(), Some("DryRunOperation"));
    assert_eq!(error.raw_response().map(|r| r.status().as_u16()), Some(412));
    assert_eq!(state(&client, &id).await, InstanceStateName::Running);

    let error = client.describe_vpcs().send().await.expect_err("no such action");
    assert_eq!(error.code(), Some("InvalidAction"));
    assert_eq!(error.meta().message(), Some("The action DescribeVpcs is not valid for this web service."));
    cluster.wire.shutdown().await;
}

/// Uses the product's EC2 client. Running instances fill the first reservations of their type, and the next stays free.
#[tokio::test(flavor = "multi_thread")]
async fn reservations_are_idempotent_and_running_instances_fill_them() {
    let cluster = Cluster::start(config(VERSION)).await;
    let fleet = fleet(&cluster).await;
    let instance = cluster.world.with(|w| w.instance_of(0).clone());
    let update = UpdateId(Uuid::from_u128(7));
    let until = "2100-01-01T00:00:00Z".parse().expect("a time");
    let reservation_for =
        |t: &str, revision| WantedPlace::new(instance.clone(), t.into(), until, tag_of(update, Revision(revision)));
    let are_free = async || {
        let reservations = fleet.reserved(update).await.expect("a response");
        reservations.iter().map(|r| r.is_free).collect::<Vec<_>>()
    };

    // Each row has a request's revision, and which reservations are free after it. A repeated request adds none, and
    // another instance in the same zone fills the second reservation.
    let rows = [(4, vec![false]), (4, vec![false]), (5, vec![false; 2]), (6, vec![false, false, true])];
    for (revision, expected) in rows {
        fleet.reserve(&reservation_for("m6i.large", revision)).await.expect("a reservation");
        assert_eq!(are_free().await, expected);
    }
    assert_eq!(fleet.reserved(UpdateId(Uuid::from_u128(8))).await, Ok(vec![]), "another update has none");

    for reservation in fleet.reserved(update).await.expect("a response") {
        assert_eq!(reservation.zone.as_deref(), Some("eu-west-1a"));
        assert_eq!(reservation.instance_type.as_str(), "m6i.large");
        fleet.cancel_reservation(&reservation.id).await.expect("a response");
    }
    assert_eq!(are_free().await, [false; 0]);

    cluster.world.with(|w| w.sell_out("m6i.xlarge", true));
    let refused = fleet.reserve(&reservation_for("m6i.xlarge", 7)).await.expect_err("no capacity");
    assert_eq!(refused.code, "InsufficientInstanceCapacity");
    assert_eq!(refused.class, CallClass::Capacity);

    // The server reports an available count for a pending reservation, and filters by state.
    let states = async || {
        let reservations = fleet.reserved(update).await.expect("a response");
        reservations.iter().map(|r| (r.state, r.is_free)).collect::<Vec<_>>()
    };

    for (revision, pending_for) in [(8, Duration::from_nanos(1)), (9, Duration::from_secs(3600))] {
        cluster.world.with(|w| w.set_provisioning_time(pending_for));
        fleet.reserve(&reservation_for("m6i.xlarge", revision)).await.expect("EC2 accepts the request");
    }
    assert_eq!(states().await, [(ReservationState::Failed, false), (ReservationState::Pending, false)]);

    // The server accepts only the names that reservations have.
    let use_platform = |platform: &str| {
        let settings = ReservationSettings::new(Some(platform.into()), Some("open".into()));
        cluster.world.with(|w| w.set_reservation_settings(0, settings));
    };

    for (revision, platform) in
        (10..).zip(["Red Hat BYOL Linux", "Red Hat Enterprise Linux with HA", "Ubuntu Pro Linux"])
    {
        use_platform(platform);
        fleet.reserve(&reservation_for("m6i.large", revision)).await.expect(platform);
    }

    // An inspection reads the instance's settings and the permissions.
    let before = states().await;
    let inspect = async || {
        let inspection = fleet.inspect_reservations(&[reservation_for("m6i.large", 20)]).await;
        inspection.expect("a response").expect("reservations are supported")
    };
    let inspection = inspect().await;
    assert_eq!(inspection.settings[&instance].reservation_platform(), Ok("Ubuntu Pro"));
    assert_eq!(inspection.create, Some(Right::Allowed));
    assert_eq!(inspection.describe, Right::Allowed);
    assert_eq!(inspection.cancel, Right::Allowed);
    assert_eq!(states().await, before, "a dry run reserves nothing");

    // Each denied permission is reported separately.
    cluster.world.with(|w| w.facts_mut().denied.insert("CreateCapacityReservation".into()));
    assert!(matches!(inspect().await.create, Some(Right::Denied(_))));

    cluster.world.with(|w| w.facts_mut().denied.insert("CancelCapacityReservation".into()));
    let inspection = inspect().await;
    assert_eq!(inspection.describe, Right::Allowed, "{inspection:?}");
    assert!(matches!(inspection.cancel, Right::Denied(_)), "{inspection:?}");

    cluster.world.with(|w| w.facts_mut().denied.insert("DescribeCapacityReservations".into()));
    assert!(matches!(inspect().await.describe, Right::Denied(_)));

    let opted_out = ReservationSettings::new(Some("Linux/UNIX".into()), Some("none".into()));
    cluster.world.with(|w| w.set_reservation_settings(0, opted_out.clone()));
    assert_eq!(inspect().await.settings[&instance], opted_out);
    cluster.wire.shutdown().await;
}

/// Uses the product's clients. moto has no instance refreshes, so only this test reads one.
#[tokio::test(flavor = "multi_thread")]
async fn a_groups_refreshes_scheduled_actions_and_unused_targets_are_read() {
    let cluster = Cluster::start(config(VERSION)).await;
    let refreshes = vec![InstanceRefresh::new("r-2", "InProgress"), InstanceRefresh::new("r-1", "Successful")];
    let actions = vec![ScheduledAction::new("night", "2100-01-01T00:00:00Z".parse().ok())];

    cluster.world.with(|w| {
        let group = w.add_to_group("db", 0..4);
        group.refreshes = refreshes.clone();
        group.scheduled_actions = actions.clone();
        group.load_balancer = true;
        group.target_group_is_unused = true;
    });

    let fleet = fleet(&cluster).await;
    assert_eq!(fleet.instance_refreshes("db").await, Ok(refreshes));
    assert_eq!(fleet.scheduled_actions("db").await, Ok(actions));

    let group = fleet.describe_group("db").await.unwrap().unwrap();
    assert_eq!(fleet.target_states(&group.load_balancers[0]).await.unwrap()[0].1, "Target.NotInUse");
    cluster.wire.shutdown().await;
}
