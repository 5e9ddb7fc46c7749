//! Clusters whose servers are configured in different ways: gossip seeds, advertised addresses, former members, the
//! gossip interval and priorities.

use std::collections::BTreeSet;
use std::time::Duration;

use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState};
use esdb_rollout_core::domain::ids::{Address, InstanceId};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::event::{CheckOutcome, PlannedCheck, Severity};
use esdb_rollout_core::plan::Assessment;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::Spelling::{AbsoluteName, Name, Private, Public, Translated, Unreachable, UpperCaseName};
use esdb_rollout_sim::world::{Shape, Spelling, World};
use esdb_rollout_worker::{ClusterHandle, NodeMapping};
use serde_json::Value;
use tokio::time::sleep;

const HOUR: Duration = Duration::from_secs(3600);

/// A cluster with these spellings of its gossip seeds, of the addresses that peers use, and of those for clients.
fn addressed(seeds: Spelling, peers: Spelling, clients: Option<Spelling>) -> Shape {
    Shape::addressed(seeds, peers, clients)
}

/// The default shape, with one change.
fn plain(change: impl FnOnce(&mut Shape)) -> Shape {
    Shape::default().with(change)
}

fn handle(rig: &Rig) -> ClusterHandle {
    rig.worker(0).clusters.values().next().unwrap().clone()
}

async fn plan(rig: &Rig, cluster: &ClusterHandle) -> Assessment {
    rig.preview(cluster, &request("m6i.xlarge"), &[]).await.assessment
}

/// The notes about gossip entries, after asserting that the plan has four members and no warning.
#[track_caller]
fn notes_of_ready(assessment: &Assessment) -> String {
    let warnings: Vec<_> = assessment.warnings().collect();
    assert_eq!(assessment.reasons, []);
    assert!(assessment.missing.is_empty(), "{:?}", assessment.missing);
    assert!(warnings.is_empty(), "{warnings:?}");
    assert_eq!(assessment.plan.as_ref().unwrap().members.len(), 4);
    notes(&assessment.checks)
}

/// The notes about stale gossip entries, concatenated.
fn notes(checks: &[PlannedCheck]) -> String {
    let is_note = |c: &&PlannedCheck| c.outcome == Some(CheckOutcome::Failed) && c.severity == Some(Severity::Info);
    checks.iter().filter(is_note).filter(|c| c.code == "staleGossipEntry").map(|c| c.found.clone()).collect()
}

/// Asserts that the first reason with this code contains every part.
#[track_caller]
fn assert_refused(assessment: &Assessment, code: &str, parts: &[&str]) {
    let Some(reason) = assessment.reasons.iter().find(|reason| reason.code == code) else {
        panic!("no {code}: {:#?}", assessment.reasons);
    };
    for part in parts {
        assert!(reason.to_string().contains(part), "no {part:?}: {:#?}", assessment.reasons);
    }
}

/// The shape of a cluster in `gossip-by-discovery.jsonl`.
fn recorded_shape(case: &Value) -> Shape {
    let (peers, clients) = match case["advertised"].as_str().unwrap() {
        "IP addresses" => (Private, None),
        "host names" => (Name, None),
        "host names in upper case" => (UpperCaseName, None),
        "IP addresses, and host names to clients" => (Private, Some(Name)),
        "IP addresses, and other IP addresses to clients" => (Private, Some(Public)),
        other => panic!("{other}"),
    };
    let seeds = case["seeds"].as_str().unwrap();
    addressed(if seeds == "host names" { Name } else { Private }, peers, clients).with(|shape| {
        shape.retired_seed = seeds.ends_with("retired");
        shape.replaced_voter = case["moment"].as_str().unwrap().contains("replaced");
    })
}

/// Simulates a cluster in `gossip-by-discovery.jsonl`, up to the moment of its recording.
fn simulate(version: &str, case: &Value) -> World {
    let addresses = (1..=4).map(|n| Address::new(format!("127.0.1.{n}"), 2113)).collect();
    let config = WorldConfig { addresses, version: version.into(), ..quick_world(1) };
    let mut w = World::shaped(config, recorded_shape(case));

    let moment = case["moment"].as_str().unwrap();
    if moment.starts_with("node 2") {
        w.shutdown(1);
        w.advance_to(Duration::from_secs(60));
    }
    if moment.contains("back") {
        w.restart_from_inside(1, Duration::from_secs(1));
        w.advance_to(Duration::from_secs(90));
    }
    w
}

/// The compared fields of a gossip entry.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GossipEntry {
    host: String,
    peer_host: String,
    peer_port: u64,
    is_placeholder: bool,
    is_alive: bool,
    is_replica: bool,
}

impl GossipEntry {
    fn recorded(member: &Value) -> Self {
        let text = |key: &str| member[key].as_str().unwrap().to_owned();
        Self {
            host: text("httpEndPointIp"),
            peer_host: text("internalTcpIp"),
            peer_port: member["internalTcpPort"].as_u64().unwrap(),
            is_placeholder: text("instanceId").starts_with("00000000-"),
            is_alive: member["isAlive"] == true,
            is_replica: member["isReadOnlyReplica"] == true,
        }
    }

    fn simulated(member: &MemberEntry) -> Self {
        Self {
            host: member.address.host.clone(),
            peer_host: member.replication.host.clone(),
            peer_port: member.replication.port.into(),
            is_placeholder: member.process.0.is_nil(),
            is_alive: member.is_alive,
            is_replica: member.is_read_only_replica,
        }
    }
}

/// Removes what is arbitrary from the entries of one gossip response.
fn normalized(mut entries: Vec<GossipEntry>, has_former_node: bool) -> Vec<GossipEntry> {
    for entry in &mut entries {
        // Whether a placeholder is alive varies from run to run.
        entry.is_alive |= entry.is_placeholder;

        // The number of the other network is arbitrary.
        entry.host = entry.host.replace("127.0.3.", "127.1.1.");
        entry.peer_host = entry.peer_host.replace("127.0.3.", "127.1.1.");
    }

    // So is the number of a former node, and therefore its position in the order.
    if has_former_node {
        for entry in &mut entries {
            entry.host.clear();
            entry.peer_host.clear();
        }
        entries.sort();
    }
    entries
}

/// Compares the entries in their order: addresses, roles, and which are placeholders or dead.
#[test]
fn the_simulator_gossips_as_the_recorded_clusters_do() {
    for version in ["23.10.5", "26.0.3"] {
        let path = format!("{}/../../tests/fixtures/recorded/{version}", env!("CARGO_MANIFEST_DIR"));
        for line in std::fs::read_to_string(format!("{path}/gossip-by-discovery.jsonl")).unwrap().lines() {
            let mut case: Value = serde_json::from_str(line).unwrap();
            let gossip = case["gossip"].take();
            let w = simulate(version, &case);

            let recorded = gossip["members"].as_array().unwrap().iter().map(GossipEntry::recorded).collect();
            let simulated = w.view(0).members.iter().map(GossipEntry::simulated).collect();
            let has_former_node = w.shape().replaced_voter || w.shape().retired_seed;
            assert_eq!(normalized(simulated, has_former_node), normalized(recorded, has_former_node), "{case}");
        }
    }
}

#[test]
fn a_restart_makes_placeholders_managers_and_an_election_makes_them_unknown() {
    let mut w = World::shaped(quick_world(2), addressed(Private, Name, None));
    let states_after = |w: &mut World, change: fn(&mut World)| {
        change(w);
        w.advance_to(w.now() + Duration::from_secs(30));
        let entries = (0..4).flat_map(|n| w.view(n).members);
        entries.filter(|m| m.process.0.is_nil()).map(|m| m.state).collect::<Vec<_>>()
    };

    // Each of the four nodes lists three placeholders.
    assert_eq!(states_after(&mut w, |_| {}), [NodeState::Unknown; 12]);
    assert_eq!(states_after(&mut w, |w| w.kill(3)), [NodeState::Manager; 12]);
    assert_eq!(states_after(&mut w, |w| w.resign(w.leader().unwrap())), [NodeState::Unknown; 12]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_healthy_cluster_of_any_shape_is_resized() {
    // The shape, and a part of the plan's note about a stale gossip entry, if there is one.
    let table = [
        (addressed(Private, Name, None), ""),
        (addressed(Name, Private, None), ""),
        (addressed(Name, Name, None), ""),
        (addressed(Name, Private, Some(Name)), ""),
        (addressed(Name, UpperCaseName, None), ""),
        (addressed(Name, AbsoluteName, None), ""),
        (addressed(Private, Private, Some(Public)), ""),
        (addressed(Name, Private, Some(Public)), ""),
        (plain(|s| s.retired_seed = true), "gossip seed 10.0.1.97:2113"),
        (plain(|s| s.replaced_voter = true), "dead voter at 10.0.1.98:2113"),
        (
            plain(|s| {
                s.replaced_voter = true;
                s.hides_options = true;
            }),
            "dead voter at 10.0.1.98:2113",
        ),
        (addressed(Private, Name, None).with(|s| s.replaced_voter = true), "dead voter at esdb98.lab.test:2113"),
        (addressed(Name, Name, None).with(|s| s.removed_replica = true), "replica at esdb99.lab.test:2113"),
    ];

    for (shape, note) in table {
        let rig = Rig::shaped(quick_world(59), shape.clone());
        let noted = notes_of_ready(&plan(&rig, &handle(&rig)).await);
        assert!(noted.contains(note), "{noted}");
        assert_eq!(noted.is_empty(), note.is_empty(), "{noted}");
        assert!(!noted.contains(';'), "{noted}");

        let truth = rig.watch_truth();
        let stream = rig.run_to_end(request("m6i.xlarge"), HOUR).await;
        assert_eq!(stream.verdict(), "completed", "{shape:?}\n{stream}");
        assert_eq!(truth.check(), [1; 4], "{shape:?}\n{stream}");
        assert_eq!(stream.state().elections, 1, "{shape:?}\n{stream}");
        assert_eq!(notes(&stream.state().plan.as_ref().unwrap().checks), noted);
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_is_matched_by_its_name_in_any_spelling() {
    for peers in [UpperCaseName, AbsoluteName] {
        // On loopback, the name is trusted although EC2 knows another address.
        let addresses = (1..=4).map(|n| Address::new(format!("127.0.0.{n}"), 2113)).collect();
        let names = (1..=4).map(|n| format!("esdb{n}.lab.test")).collect();
        let rig = Rig::shaped(WorldConfig { addresses, names, ..quick_world(60) }, addressed(Name, peers, None));
        rig.world.with(|w| (0..4).for_each(|n| w.hide_private_ip(n)));
        assert_eq!(notes_of_ready(&plan(&rig, &handle(&rig)).await), "");
    }
}

/// An earlier `setup` wrote every entry of the gossip as a seed.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn placeholders_among_the_configured_seeds_do_no_harm() {
    for shape in [addressed(Private, Name, None), addressed(Name, Private, None)] {
        let rig = Rig::shaped(quick_world(61), shape);
        let seeds: BTreeSet<Address> = rig.world.with(|w| w.view(0)).members.into_iter().map(|m| m.address).collect();
        assert_eq!(seeds.len(), 7, "four members and three placeholders");

        let cluster = ClusterHandle { seeds: seeds.into_iter().collect(), ..handle(&rig) };
        assert_eq!(notes_of_ready(&plan(&rig, &cluster).await), "");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dead_voter_is_a_member_while_another_voter_is_down() {
    let rig = Rig::shaped(quick_world(62), plain(|s| s.replaced_voter = true));
    let follower = rig.world.with(|w| (w.leader().unwrap() + 1) % 3);
    rig.world.with(|w| w.shutdown(follower));
    sleep(Duration::from_secs(30)).await;
    assert_refused(&plan(&rig, &handle(&rig)).await, "noInstance", &["10.0.1.98:2113", "start all other voters"]);
    rig.world.with(|w| w.restart_from_inside(follower, Duration::from_secs(1)));

    // The plan waits for the voter to rejoin, and it has been in the configuration all along.
    sleep(Duration::from_millis(1500)).await;
    let mut cluster = handle(&rig);
    cluster.seeds.push(Address::new("10.0.1.98", 2113));
    assert!(notes_of_ready(&plan(&rig, &cluster).await).contains("dead voter at 10.0.1.98:2113"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dead_replica_is_a_member_if_it_is_configured_or_has_an_instance() {
    let rig = Rig::shaped(quick_world(63), plain(|s| s.removed_replica = true));

    // A removed replica that is configured as a seed is a member without an instance.
    let mut cluster = handle(&rig);
    cluster.seeds.push(Address::new("10.0.1.99", 2113));
    let advice = "remove it from the worker's configuration";
    assert_refused(&plan(&rig, &cluster).await, "noInstance", &["10.0.1.99:2113", advice]);

    // Otherwise it is only a stale entry.
    cluster.seeds.truncate(3);
    assert!(notes_of_ready(&plan(&rig, &cluster).await).contains("10.0.1.99:2113"));

    // The real replica has an instance, so it stays a member although it is no seed.
    rig.world.with(|w| w.shutdown(3));
    sleep(Duration::from_secs(30)).await;
    let assessment = plan(&rig, &cluster).await;
    assert!(assessment.warnings().any(|c| c.code == "memberDown" && c.found.starts_with("esdb-4")), "{assessment:#?}");
}

/// Three of five voters look like a complete cluster of three. Stopping one would lose the quorum.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn five_voters_with_two_down_are_never_taken_for_three() {
    let down: [fn(&mut World, usize); 2] = [World::never_joined, World::shutdown];
    for (down, seeds) in down.into_iter().flat_map(|down| [(down, Private), (down, Name)]) {
        let addresses = (1..=5).map(|n| Address::new(format!("10.0.1.{n}"), 2113)).collect();
        let names = (1..=5).map(|n| format!("esdb-{n}")).collect();
        let config = WorldConfig { voters: 5, replicas: 0, addresses, names, ..quick_world(64) };
        let rig = Rig::shaped(config, addressed(seeds, Private, None));
        rig.world.with(|w| [3, 4].map(|n| down(w, n)));
        sleep(Duration::from_secs(60)).await;

        // The configuration wrongly has three voters.
        let mut cluster = handle(&rig);
        cluster.seeds.truncate(3);
        cluster.voters = Some(Voters(3));
        assert_refused(&plan(&rig, &cluster).await, "votersDiffer", &["ClusterSize is 5", "set `voters = 5`"]);

        // With the right number or none, the plan is refused for the quorum or for the missing voters.
        for voters in [Some(Voters(5)), None] {
            cluster.voters = voters;
            let assessment = plan(&rig, &cluster).await;
            if assessment.reasons.iter().all(|reason| reason.code != "quorumMargin") {
                assert_refused(
                    &assessment,
                    "votersDiffer",
                    &["3 voting members, 5 configured", "start the missing voters"],
                );
                assert_eq!(notes(&assessment.checks).matches("gossip seed").count(), 2);
            }
        }

        // The plan is ready once all five run.
        rig.world.with(|w| [3, 4].map(|n| w.restart_from_inside(n, Duration::from_secs(1))));
        sleep(Duration::from_secs(60)).await;
        let assessment = plan(&rig, &cluster).await;
        assert_eq!(assessment.reasons, []);
        assert_eq!(assessment.plan.unwrap().members.len(), 5);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_address_that_peers_use_explains_a_refusal_and_matches_nothing() {
    let rig = Rig::shaped(quick_world(65), addressed(Private, Private, Some(Translated)));
    let mut cluster = handle(&rig);

    // Configure each node as its remedy says, which quotes an instance id and an address.
    for (n, reason) in plan(&rig, &cluster).await.reasons.iter().enumerate() {
        assert_eq!(reason.code, "noInstance", "{reason}");
        let quoted: Vec<&str> = reason.remedy.split('"').skip(1).step_by(2).collect();
        let [instance, address] = quoted[..] else { panic!("{reason}") };

        let instance = InstanceId::from(instance);
        let address = Some(address.parse().unwrap());
        let address_translated = reason.remedy.contains("address_translated = true");
        cluster.nodes.insert(format!("n{n}").as_str().into(), NodeMapping { instance, address, address_translated });
    }

    assert_eq!(cluster.nodes.len(), 4);
    assert_eq!(notes_of_ready(&plan(&rig, &cluster).await).as_str(), "");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_address_for_clients_that_cannot_be_reached_is_refused_at_once_with_its_option() {
    let rig = Rig::shaped(quick_world(66), addressed(Private, Private, Some(Unreachable)));
    let cluster = ClusterHandle { seeds: quick_world(66).addresses, ..handle(&rig) };

    let started = rig.clock.now();
    let parts = ["cannot reach any node", "198.18.3.1:2113", "set AdvertiseHostToClientAs"];
    assert_refused(&plan(&rig, &cluster).await, "clusterNotObservable", &parts);
    assert!(rig.clock.now().since(started) < Duration::from_secs(20));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_name_is_reported_as_a_possible_alias_of_the_public_name() {
    for (spelling, is_name) in [(Name, true), (Private, false)] {
        let rig = Rig::shaped(quick_world(67), addressed(Private, spelling, None));
        rig.world.with(|w| w.facts_mut().instances[1].details.public_ip = Some([192, 0, 2, 1].into()));

        let assessment = plan(&rig, &handle(&rig)).await;
        let warning = assessment.warnings().find(|check| check.code == "publicAddress").unwrap();
        assert_eq!(warning.found.contains("CNAME"), is_name, "{warning:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_public_address_that_a_stop_releases_is_still_refused() {
    let rig = Rig::shaped(quick_world(67), addressed(Private, Private, Some(Public)));

    rig.world.with(|w| w.facts_mut().instances[1].details.elastic_ip = false);
    assert_refused(&plan(&rig, &handle(&rig)).await, "publicAddress", &["esdb-2", "assign an Elastic IP"]);

    rig.world.with(|w| w.facts_mut().instances[1].details.elastic_ip = true);
    assert_eq!(notes_of_ready(&plan(&rig, &handle(&rig)).await), "");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_long_gossip_interval_delays_an_update_by_a_few_intervals_for_each_node() {
    for (seconds, seed) in [10, 30].into_iter().flat_map(|seconds| (0..5).map(move |seed| (seconds, seed))) {
        let interval = Duration::from_secs(seconds);
        let rig = Rig::shaped(quick_world(seed), plain(|s| s.gossip_interval = Some(interval)));
        let truth = rig.watch_truth();
        let started = rig.clock.now();

        let stream = rig.run_to_end(request("m6i.xlarge"), HOUR).await;
        let took = rig.clock.now().since(started);
        assert_eq!(stream.verdict(), "completed", "{stream}");
        assert_eq!(truth.check(), vec![1; 4], "{stream}");

        // Each of the four nodes may take three intervals.
        assert!(took < Duration::from_secs(60) + 4 * 3 * interval, "{seconds} s, seed {seed}\n{stream}");
        assert_eq!(stream.count("PriorityLoweringRequested"), 1, "{stream}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_index_rebuild_is_progress() {
    let rig = Rig::new(quick_world(68));
    sleep(Duration::from_secs(60)).await;
    rig.world.with(|w| w.rebuild_index(3, Duration::from_secs(25 * 60)));

    let stream = rig.run_to_end(request("m6i.xlarge"), HOUR).await;
    assert!(stream.state().phases[&"esdb-4".into()].catch_up > 24.0 * 60.0, "{stream}");
    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert!(!stream.outline().contains("Parked"), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_result_names_a_new_leader_of_low_priority_and_how_to_make_it_resign() {
    let mut warned = BTreeSet::new();
    for seed in 0..8 {
        let priorities = [10, 0, -10];
        let rig = Rig::shaped(quick_world(seed), plain(|s| s.priorities = priorities.into()));
        rig.run_to_end(request("m6i.xlarge"), HOUR).await.assert_completed();

        let stream = rig.read().await;
        let warnings: Vec<_> = stream.update().warnings().iter().map(|w| (w.code, w.message.clone())).collect();
        let leader = rig.world.with(|w| w.leader()).unwrap();
        let message = format!(
            "esdb-{0} became the leader with priority {1}, although esdb-1 has priority 10; to make it resign: \
             `curl -X POST -d '' http://10.0.1.{0}:2113/admin/node/resign`",
            leader + 1,
            priorities[leader]
        );
        let has_low_priority = leader != 0;
        let expected = if has_low_priority { vec![("lowPriorityLeader", message)] } else { vec![] };
        assert_eq!(warnings, expected);

        warned.insert(has_low_priority);
        rig.world.stop();
    }
    assert_eq!(warned.len(), 2, "both cases occur");
}
