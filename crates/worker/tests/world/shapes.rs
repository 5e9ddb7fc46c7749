//! Clusters whose servers are configured in different ways: gossip seeds, advertised addresses, former members, the
//! gossip interval and priorities.

use std::collections::BTreeSet;
use std::time::Duration;

use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState};
use esdb_rollout_core::domain::ids::{Address, InstanceId};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::update::event::{CheckOutcome, PlannedCheck, Severity};
use esdb_rollout_core::update::plan::Assessment;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::Spelling::{AbsoluteName, Name, Private, Public, Translated, Unreachable, UpperCaseName};
use esdb_rollout_sim::world::{Shape, Spelling, World};
use esdb_rollout_worker::{ClusterHandle, NodeMapping, preview};
use serde_json::Value;
use tokio::time::sleep;

const HOUR: Duration = Duration::from_secs(3600);

fn addressed(seeds: Spelling, peers: Spelling, clients: Option<Spelling>) -> Shape {
    Shape::addressed(seeds, peers, clients)
}

fn plain(change: impl FnOnce(&mut Shape)) -> Shape {
    Shape::default().with(change)
}

fn handle(rig: &Rig) -> ClusterHandle {
    rig.worker(0).clusters.values().next().unwrap().clone()
}

async fn plan(rig: &Rig, cluster: &ClusterHandle) -> Assessment {
    preview(cluster, &*rig.log, &rig.clock, &request("m6i.xlarge"), &[]).await.assessment
}

/// The notes about gossip entries, after asserting that the plan has four members and no warning.
#[track_caller]
fn notes_of_ready(found: &Assessment) -> String {
    let warnings: Vec<_> = found.warnings().collect();
    assert_eq!((&found.reasons, &found.missing, warnings), (&vec![], &vec![], vec![]));
    assert_eq!(found.plan.as_ref().unwrap().members.len(), 4);
    notes(&found.checks)
}

fn notes(checks: &[PlannedCheck]) -> String {
    let is_note = |c: &&PlannedCheck| c.outcome == Some(CheckOutcome::Failed) && c.severity == Some(Severity::Info);
    checks.iter().filter(is_note).filter(|c| c.code == "staleGossipEntry").map(|c| c.found.clone()).collect()
}

#[track_caller]
fn assert_refused(found: &Assessment, code: &str, parts: &[&str]) {
    let reason = found.reasons.iter().find(|reason| reason.code == code).map(ToString::to_string);
    assert!(reason.is_some_and(|text| parts.iter().all(|part| text.contains(part))), "{:#?}", found.reasons);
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

/// Compares the entries in their order: addresses, roles, and which are placeholders or dead. Whether a placeholder is
/// alive varies from run to run.
#[test]
fn the_simulator_gossips_as_the_recorded_clusters_do() {
    for version in ["23.10.5", "26.0.3"] {
        let path = format!("{}/../../tests/fixtures/recorded/{version}", env!("CARGO_MANIFEST_DIR"));
        for line in std::fs::read_to_string(format!("{path}/gossip-by-discovery.jsonl")).unwrap().lines() {
            let mut case: Value = serde_json::from_str(line).unwrap();
            let gossip = case["gossip"].take();
            let moment = case["moment"].as_str().unwrap();
            let addresses = (1..=4).map(|n| Address::new(format!("127.0.1.{n}"), 2113)).collect();
            let config = WorldConfig { addresses, version: version.into(), ..quick_world(1) };
            let mut w = World::shaped(config, recorded_shape(&case));
            if moment.starts_with("node 2") {
                w.shutdown(1);
                w.advance_to(Duration::from_secs(60));
            }

            if moment.contains("back") {
                w.restart_from_inside(1, Duration::from_secs(1));
                w.advance_to(Duration::from_secs(90));
            }

            // The numbers of the other network and of former nodes are arbitrary, and so is their place in the order.
            let has_former = w.shape().replaced_voter || w.shape().retired_seed;
            let describe = |host: &str, peer: &str, port: u64, is_placeholder: bool, is_alive: bool, is_replica| {
                let [host, peer] = [host, peer].map(|host| host.replace("127.0.3.", "127.1.1."));
                let [host, peer] = if has_former { Default::default() } else { [host, peer] };
                (host, peer, port, is_placeholder, is_alive || is_placeholder, is_replica)
            };

            let of_recorded = |m: &Value| {
                let [id, host, peer] =
                    ["instanceId", "httpEndPointIp", "internalTcpIp"].map(|k| m[k].as_str().unwrap());
                let port = m["internalTcpPort"].as_u64().unwrap();
                let is_replica = m["isReadOnlyReplica"] == true;
                describe(host, peer, port, id.starts_with("00000000-"), m["isAlive"] == true, is_replica)
            };

            let of_simulated = |m: &MemberEntry| {
                let Address { host: peer, port } = &m.replication;
                describe(
                    &m.address.host,
                    peer,
                    (*port).into(),
                    m.process.0.is_nil(),
                    m.is_alive,
                    m.is_read_only_replica,
                )
            };

            let view = w.view(0);
            let mut recorded: Vec<_> = gossip["members"].as_array().unwrap().iter().map(of_recorded).collect();
            let mut simulated: Vec<_> = view.members.iter().map(of_simulated).collect();
            if has_former {
                recorded.sort();
                simulated.sort();
            }
            assert_eq!(simulated, recorded, "{case}");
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
    assert_eq!(states_after(&mut w, |_| {}), [NodeState::Unknown; 12]);
    assert_eq!(states_after(&mut w, |w| w.kill(3)), [NodeState::Manager; 12]);
    assert_eq!(states_after(&mut w, |w| w.resign(w.leader().unwrap())), [NodeState::Unknown; 12]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_healthy_cluster_of_any_shape_is_resized() {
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
        assert!(noted.contains(note) && noted.is_empty() == note.is_empty() && !noted.contains(';'), "{noted}");
        let truth = rig.watch_truth();

        let stream = rig.run_to_end(request("m6i.xlarge"), HOUR).await;
        let result = (stream.verdict(), truth.check(), stream.state().elections);
        assert_eq!(result, ("completed", vec![1; 4], 1), "{shape:?}\n{stream}");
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
        assert_eq!(seeds.len(), 7);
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
    let mut cluster = handle(&rig);
    cluster.seeds.push(Address::new("10.0.1.99", 2113));
    let advice = "remove it from the worker's configuration";
    assert_refused(&plan(&rig, &cluster).await, "noInstance", &["10.0.1.99:2113", advice]);
    cluster.seeds.truncate(3);
    assert!(notes_of_ready(&plan(&rig, &cluster).await).contains("10.0.1.99:2113"));

    rig.world.with(|w| w.shutdown(3));
    sleep(Duration::from_secs(30)).await;
    let found = plan(&rig, &cluster).await;
    assert!(found.warnings().any(|c| c.code == "memberDown" && c.found.starts_with("esdb-4")), "{found:#?}");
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
        let mut cluster = handle(&rig);
        cluster.seeds.truncate(3);
        cluster.voters = Some(Voters(3));
        assert_refused(&plan(&rig, &cluster).await, "votersDiffer", &["ClusterSize is 5", "set `voters = 5`"]);

        for voters in [Some(Voters(5)), None] {
            cluster.voters = voters;
            let found = plan(&rig, &cluster).await;
            if found.reasons.iter().all(|reason| reason.code != "quorumMargin") {
                assert_refused(&found, "votersDiffer", &["3 voting members, 5 configured", "start the missing voters"]);
                assert_eq!(notes(&found.checks).matches("gossip seed").count(), 2);
            }
        }

        rig.world.with(|w| [3, 4].map(|n| w.restart_from_inside(n, Duration::from_secs(1))));
        sleep(Duration::from_secs(60)).await;
        let found = plan(&rig, &cluster).await;
        assert!(found.reasons.is_empty() && found.plan.unwrap().members.len() == 5, "{:?}", found.reasons);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_address_that_peers_use_explains_a_refusal_and_matches_nothing() {
    let rig = Rig::shaped(quick_world(65), addressed(Private, Private, Some(Translated)));
    let mut cluster = handle(&rig);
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
        let found = plan(&rig, &handle(&rig)).await;
        let warning = found.warnings().find(|check| check.code == "publicAddress").unwrap();
        assert_eq!(warning.found.contains("CNAME"), is_name, "{warning:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_public_address_that_a_stop_releases_is_still_refused() {
    let rig = Rig::shaped(quick_world(67), addressed(Private, Private, Some(Public)));
    let elastic = |is: bool| rig.world.with(|w| w.facts_mut().instances[1].details.elastic_ip = is);
    elastic(false);
    assert_refused(&plan(&rig, &handle(&rig)).await, "publicAddress", &["esdb-2", "assign an Elastic IP"]);
    elastic(true);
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
    assert!(stream.verdict() == "completed" && !stream.outline().contains("Parked"), "{stream}");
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
        assert_eq!(warnings, Vec::from_iter((leader != 0).then_some(("lowPriorityLeader", message))));

        warned.insert(leader != 0);
        rig.world.stop();
    }
    assert_eq!(warned.len(), 2, "both cases occur");
}
