//! `setup`, `doctor`, `plan` and `apply` on healthy clusters whose gossip has more than their members, or whose nodes
//! give other addresses to clients.

use esdb_rollout::sim::world::Spelling::{Name, Private, Public, Translated, Unreachable, UpperCaseName};
use esdb_rollout::sim::world::{Shape, World};

use crate::fixture::cluster::{Covered, NAME, WILDCARD, has_resolver};
use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PLAN, PORT, exit};
use crate::support::{self, VERSION};

/// Certificates that cover the nodes' names, and not their IP addresses.
const NAMES_ONLY: Option<Covered> = Some(|_, _| vec![WILDCARD.into()]);

/// Checks that `setup` wrote the four nodes and no other address, and that `doctor` and `plan` accept them.
#[track_caller]
fn assert_ready(fixture: &Fixture, notes: &[&str]) {
    let mut nodes = fixture.world().with(|world| [0, 1, 2, 3].map(|n| world.address(n).to_string()));
    nodes.sort();
    let text = fixture.read(FILE);
    let expected = [format!("seeds = {nodes:?}\n"), format!("esdb://{}?", nodes.join(",")), "voters = 3\n".into()];
    assert!(expected.iter().all(|part| text.contains(part)), "{text}");

    // With users, `doctor` fails until an admin has restricted write access.
    if fixture.exists("ca.pem") {
        fixture.run_ok(&["init"]);
    }
    let (code, findings) = fixture.outcome(&["doctor"]);
    assert_eq!(code, 0, "{findings}");
    assert!(!findings.contains("as down"), "{findings}");

    let (code, plan) = fixture.outcome(&PLAN);
    assert_eq!(plan.contains("gossip"), !notes.is_empty(), "{plan}");
    assert_outcome((code, plan), 0, &[&["READY"], notes].concat());
}

/// As the vendor's Configurator generates it for a public CA.
#[test]
fn dns_discovery_with_advertised_names_and_tls() {
    if !has_resolver() {
        return;
    }

    let leader = World::new(support::config(VERSION)).leader().unwrap();
    let priorities = (0..3).map(|n| if n == leader { 10 } else { 0 }).collect();
    let fixture =
        Fixture::with_shape(Shape::addressed(Private, Name, None).with(|s| s.priorities = priorities), NAMES_ONLY);
    assert_outcome(fixture.setup(&[&format!("esdb+discover://{NAME}:{PORT}")]), 0, &[]);
    assert_ready(&fixture, &[]);

    let output = fixture.resize();
    let leader = fixture.world().with(|world| world.address(world.leader().unwrap()).clone());
    assert!(output.contains(&format!("-X POST -d '' https://{leader}/admin/node/resign")), "{output}");
}

#[test]
fn names_as_seeds_with_advertised_ip_addresses_and_tls() {
    if !has_resolver() {
        return;
    }
    let fixture = Fixture::with_shape(Shape::addressed(Name, Private, None), Some(|_, ip| vec![ip]));
    assert_outcome(fixture.setup(&[&fixture.node(2)]), 0, &[]);
    assert_ready(&fixture, &[]);
    fixture.resize();
}

/// An earlier `setup` listed the placeholders among the seeds and the hosts of the event store.
#[test]
fn a_configuration_with_every_gossip_entry_as_a_seed_still_works() {
    if !has_resolver() {
        return;
    }

    let fixture = Fixture::with_shape(Shape::addressed(Private, Name, None), None);
    let mut entries: Vec<_> =
        fixture.world().with(|w| w.view(0)).members.iter().map(|m| m.address.to_string()).collect();
    entries.reverse();

    let text = format!(
        "standing_worker = false\n[store]\nconnection = 'esdb://{}?tls=false'\n[clusters.node]\nseeds = {entries:?}\n\
         voters = 3\ntls = false\nallow_writes = true\naws = {{ region = 'eu-west-1' }}\n",
        entries.join(",")
    );

    fixture.write(FILE, text);
    assert_outcome(fixture.outcome(&["doctor"]), 0, &["4 alive, of which 3 voting"]);
    assert_outcome(fixture.outcome(&PLAN), 0, &["READY"]);
    fixture.resize();
}

#[test]
fn placeholders_with_the_addresses_of_the_members() {
    if !has_resolver() {
        return;
    }
    let shapes = [
        (Shape::addressed(Name, Private, Some(Name)), None),
        (Shape::addressed(Name, UpperCaseName, None), NAMES_ONLY),
    ];
    std::thread::scope(|scope| {
        for (shape, tls) in shapes {
            scope.spawn(move || {
                let fixture = Fixture::with_shape(shape, tls);
                assert_outcome(fixture.setup(&[&format!("esdb1.lab.test:{PORT}")]), 0, &[]);
                assert_ready(&fixture, &[]);
                fixture.resize();
            });
        }
    });
}

#[test]
fn a_retired_seed_without_a_reported_cluster_size() {
    let fixture = Fixture::with_shape(
        Shape::default().with(|s| {
            s.retired_seed = true;
            s.hides_options = true;
        }),
        None,
    );

    let node = fixture.node(1);
    let retired = fixture.node(97);
    assert_outcome(fixture.setup(&[&node]), exit::USAGE, &["3 live voters", &retired, "--voters N"]);
    assert_outcome(fixture.setup(&[&node, "--voters", "2"]), exit::USAGE, &["ClusterSize is not 2", "--voters N"]);
    assert_outcome(fixture.setup(&[&node, "--voters", "3"]), 0, &["note: ", &retired]);
    assert_ready(&fixture, &["note", &retired]);
    fixture.resize();
}

#[test]
fn a_replaced_voter_and_a_removed_replica() {
    let fixture = Fixture::with_shape(
        Shape::default().with(|s| {
            s.replaced_voter = true;
            s.removed_replica = true;
        }),
        None,
    );

    let node = fixture.node(1);
    let former = [fixture.node(98), fixture.node(99)];
    assert_outcome(fixture.setup(&[&node, "--voters", "4"]), exit::USAGE, &["ClusterSize is 3; omit the option"]);

    let (code, output) = fixture.setup(&[&node]);
    assert_eq!(code, 0, "{output}");
    assert_eq!(output.matches("note: gossip").count(), 2, "{output}");
    assert!(!output.contains("warning"), "{output}");
    assert_ready(&fixture, &["note", &former[0], &former[1]]);

    for command in [&PLAN[..], &["doctor"]] {
        let (code, output) = fixture.outcome_with("voters = 3", "voters = 4", command);
        assert_ne!(code, 0, "{output}");
        assert!(output.contains("set `voters = 3`"), "{output}");
    }
    fixture.resize();
}

#[test]
fn public_addresses_for_clients() {
    let fixture = Fixture::with_shape(Shape::addressed(Private, Private, Some(Public)), None);
    assert_outcome(fixture.setup(&[&fixture.node(1)]), 0, &[]);
    assert_ready(&fixture, &[]);
}

#[test]
fn addresses_for_clients_that_this_machine_cannot_reach() {
    let fixture = Fixture::with_shape(Shape::addressed(Private, Private, Some(Unreachable)), None);
    let advice = ["cannot reach any node", "set AdvertiseHostToClientAs on each node to one that this machine reaches"];
    assert_outcome(fixture.setup(&[&fixture.node(1)]), exit::UNREACHABLE, &advice);

    let corrected = Fixture::with_shape(Shape::addressed(Private, Private, Some(Private)), None);
    assert_outcome(corrected.setup(&[&corrected.node(1)]), 0, &[]);
    assert_ready(&corrected, &[]);

    // `setup` wrote no file, so `plan` and `doctor` get that of the corrected cluster, with these addresses.
    let text = corrected.read(FILE).replace(&corrected.net, &fixture.net);
    fixture.write(FILE, text);
    assert_outcome(fixture.outcome(&PLAN), exit::REFUSED, &advice);
    assert_outcome(fixture.outcome(&["doctor"]), exit::ERROR, &advice);
}

#[test]
fn addresses_for_clients_that_ec2_does_not_know() {
    let fixture = Fixture::with_shape(Shape::addressed(Private, Private, Some(Translated)), None);
    assert_outcome(fixture.setup(&[&fixture.node(1)]), 0, &["warning: no instance for", "address_translated = true"]);

    // Turn the refusal's advice for each node into a section of the configuration.
    let (code, refusal) = fixture.outcome(&PLAN);
    let refusal = refusal.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut text = fixture.read(FILE);
    let cluster = text.split("[clusters.").nth(1).unwrap().split(']').next().unwrap().to_owned();
    for (number, advice) in refusal.split("with instance_id").skip(1).enumerate() {
        let keys = advice.split_inclusive("= true").next().unwrap().replace(", ", "\n").replace(" and ", "\n");
        text += &format!("[clusters.{cluster}.nodes.n{number}]\ninstance_id{keys}\n");
    }
    assert_eq!(code, exit::REFUSED, "{refusal}");
    assert_eq!(text.matches("\ninstance_id").count(), 4, "{refusal}");

    fixture.write(FILE, text);
    assert_outcome(fixture.outcome(&PLAN), 0, &["READY"]);
}
