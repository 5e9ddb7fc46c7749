//! Commands on a machine that is far from its cluster, or cannot reach it.

use std::time::Duration;

use esdb_rollout::sim::wire::{Certificates, Security};
use esdb_rollout::sim::world::World;

use crate::fixture::process::assert_outcome;
use crate::fixture::{AWS_KEYS, FILE, Fixture, exit};
use crate::support::{self, VERSION, free_addresses};

#[test]
fn commands_work_with_tls_from_another_continent() {
    let mut fixture = Fixture::new();
    let certificates = Certificates::make(&vec![vec!["127.0.0.1".into()]; 4]).unwrap();
    fixture.write("ca.pem", certificates.ca_pem());
    fixture.serve(World::new(support::config(VERSION)), Some(Security::new(certificates, support::users())));
    fixture.set_env(AWS_KEYS);
    let cluster = fixture.cluster();

    // One seed, so that the other nodes are asked in a second round.
    let seed = &cluster.addresses[cluster.follower()];
    let store = cluster.voters().replace("//", "//admin:changeit@").replace("tls=false&", "");
    let ec2 = fixture.ec2();
    let config = format!(
        "[store]\nconnection = '{store}'\nca_file = 'ca.pem'\n[clusters.prod]\nseeds = ['{seed}']\nca_file = 'ca.pem'\n\
         aws = {{ region = 'eu-west-1', endpoint = '{ec2}' }}\n"
    );

    fixture.write(FILE, config);
    cluster.wire.set_round_trip(Duration::from_millis(350));

    // Each command is slow, so they run in parallel.
    let direct = format!("esdb://admin:changeit@{seed}?tlsCaFile=ca.pem");
    let lines: [&[&str]; 3] = [&["list"], &["list", "--store", &direct], &["status"]];
    let fixture = &fixture;
    let [list, redirected, status] = std::thread::scope(|scope| {
        lines.map(|line| scope.spawn(move || fixture.outcome(line))).map(|run| run.join().unwrap())
    });

    assert_outcome(list, 0, &[]);
    assert_outcome(redirected, 0, &[]);
    assert_outcome(status, exit::ERROR, &["4 of 4 nodes in service, leader", "has no updates yet"]);
}

#[test]
fn a_stopped_event_store_is_reported_as_a_failure_to_connect() {
    let store = format!("esdb://{}?tls=false", free_addresses(1)[0]);
    let (_, output) = Fixture::new().outcome(&["history", "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6", "--store", &store]);
    assert!(output.contains("cannot connect"), "{output}");
    assert!(!output.contains("MetadataMap"), "{output}");
}
