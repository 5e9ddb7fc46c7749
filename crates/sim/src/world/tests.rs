//! Tests that the model is deterministic and behaves like the recorded clusters.

use std::sync::Arc;

use super::*;
use crate::model::{Ec2Fault, ExpectedRevision, Fault, ProposedEvent, Write, WriteOutcome};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::InstanceState;

/// The index of the read-only replica in [`config`].
const REPLICA: NodeIx = 3;

/// The `requires_leader` argument of a read or a write.
const LEADER_ONLY: bool = true;
const ANY_NODE: bool = false;

/// Returns the default test configuration: three voters and one read-only replica.
pub(crate) fn config(seed: u64) -> WorldConfig {
    WorldConfig {
        seed,
        voters: 3,
        replicas: 1,
        addresses: (1..=4).map(|i| Address::new(format!("10.0.0.{i}"), 2113)).collect(),
        names: (1..=4).map(|i| format!("node-{i}")).collect(),
        version: "23.10.5.0".to_owned(),
        instance_type: "m6i.large".to_owned(),
        offered_types: vec![
            ("m6i.large".to_owned(), "x86_64".to_owned()),
            ("m6i.xlarge".to_owned(), "x86_64".to_owned()),
            ("m7g.large".to_owned(), "arm64".to_owned()),
        ],
        ec2_stop: Duration::from_secs(45),
        ec2_start: Duration::from_secs(25),
        boot: Duration::from_secs(10),
        catch_up_bytes_per_second: 50_000_000,
        load_bytes_per_second: 0,
        initial_log_bytes: 0,
        faults: Vec::new(),
    }
}

fn seconds(s: f64) -> Duration {
    Duration::from_secs_f64(s)
}

impl World {
    /// Advances the time by `s` seconds.
    fn pass(&mut self, s: f64) {
        self.advance_to(self.now + seconds(s));
    }

    /// Formats the roles in every node's view, like the recorded timelines.
    fn roles(&self) -> String {
        let roles_in = |view: View| {
            let mut members = view.members;
            members.sort_by(|a, b| a.address.cmp(&b.address));
            let text: Vec<String> = members
                .iter()
                .map(|m| format!("{}{}/e{}", m.state, if m.is_alive { "" } else { "(dead)" }, m.epoch))
                .collect();
            text.join(" ")
        };
        (0..self.node_count())
            .map(|n| format!("n{}[{:?}] {}\n", n + 1, self.reachability(n), roles_in(self.view(n))))
            .collect()
    }

    /// Returns whether all nodes report the same stable cluster.
    fn is_settled(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let expected_state = |n: NodeIx| {
            if n == leader {
                NodeState::Leader
            } else if n < self.config.voters {
                NodeState::Follower
            } else {
                NodeState::ReadOnlyReplica
            }
        };
        let lists_correctly = |view: &View, n: NodeIx| {
            let Some(entry) = view.member(self.address(n)) else { return false };
            entry.is_alive && entry.state == expected_state(n) && entry.process == self.process_id(n)
        };

        let mut views = (0..self.node_count()).map(|n| self.view(n));
        views.all(|view| {
            view.members.len() == self.node_count() && (0..self.node_count()).all(|n| lists_correctly(&view, n))
        })
    }

    /// Advances the time until the condition holds, and returns how long that took. Gives up after `most` seconds.
    fn pass_until(&mut self, most: f64, mut until: impl FnMut(&World) -> bool) -> Option<Duration> {
        let from = self.now;
        while self.now < from + seconds(most) {
            if until(self) {
                return Some(self.now - from);
            }
            self.pass(0.01);
        }
        None
    }

    /// Appends the event `id` through node `n`, and advances the time until the write has an outcome.
    fn append_one(&mut self, n: NodeIx, stream: &str, expected: ExpectedRevision, id: u128) -> WriteOutcome {
        match self.write(n, LEADER_ONLY, stream, expected, Write::Append(vec![event(id)])) {
            WriteStart::Now(outcome) => outcome,
            WriteStart::Pending(id) => loop {
                if let Some(outcome) = self.write_outcome(id) {
                    break outcome;
                }
                self.pass(0.001);
            },
        }
    }

    /// Formats all views and replication statistics, for comparison.
    fn dump(&self) -> String {
        let views: Vec<View> = (0..self.node_count()).map(|n| self.view(n)).collect();
        format!(
            "{:?} {views:?} {:?}",
            self.now,
            (0..self.node_count()).map(|n| self.replication(n)).collect::<Vec<_>>()
        )
    }
}

fn event(id: u128) -> ProposedEvent {
    ProposedEvent {
        id: Uuid::from_u128(id),
        event_type: "t".into(),
        is_json: true,
        data: b"{}".to_vec(),
        metadata: Vec::new(),
    }
}

fn voters(w: &World) -> std::ops::Range<NodeIx> {
    0..w.config.voters
}

fn a_follower(w: &World) -> NodeIx {
    voters(w).find(|n| Some(*n) != w.leader()).expect("three voters have a follower")
}

/// Stops the instance of node `n`, changes its type, starts it, and waits until the node responds.
fn change_type(w: &mut World, n: NodeIx) {
    let id = w.instance_of(n).clone();
    w.stop_instances(std::slice::from_ref(&id)).expect("the instance is running");
    w.pass_until(120.0, |w| w.nodes[n].machine.state == InstanceState::Stopped).expect("the instance stops");
    w.modify_instance_type(&id, &InstanceType::from("m6i.xlarge")).expect("the instance is stopped");
    w.start_instances(&[id]).expect("the instance is stopped");
    w.pass_until(120.0, |w| w.reachability(n) == Reachability::Answers).expect("the node boots");
}

/// Lets the cluster run for some seconds. The time depends on the seed, so that the next action falls at different
/// points of the nodes' gossip rounds.
fn warm_up(w: &mut World, seed: u64) {
    w.pass(7.0 + seed as f64 * 0.013);
}

/// The processes that node `n` lists as live leaders.
fn leaders_seen_by(w: &World, n: NodeIx) -> Vec<ProcessId> {
    w.view(n).members.iter().filter(|m| m.is_alive && m.state == NodeState::Leader).map(|m| m.process).collect()
}

/// Runs a mix of writes and failures, and traces every node's view every 50 ms.
fn scenario(seed: u64) -> String {
    let mut w = World::new(WorldConfig { load_bytes_per_second: 1_000_000, ..config(seed) });
    let mut trace = String::new();
    for step in 0..1200_u128 {
        w.pass(0.05);
        let Some(l) = w.leader() else { continue };
        match step {
            100 => w.resign(l),
            200 => w.kill(l),
            300 => w.freeze(l),
            500 => (0..4).for_each(|n| w.unfreeze(n)),
            600 => drop(w.stop_instances(&[InstanceId("i-0000000000000000d".into())])),
            _ if step % 7 == 0 => {
                drop(w.write(l, LEADER_ONLY, "s", ExpectedRevision::Any, Write::Append(vec![event(step)])))
            }
            _ => {}
        }
        trace += &w.dump();
    }
    trace
}

#[test]
fn same_seed_gives_the_same_trace() {
    assert!(scenario(7) == scenario(7), "the same seed and calls gave different traces");
    assert!(scenario(7) != scenario(8), "different seeds gave the same trace");
}

/// Resigns the leader at the given priority in 200 simulations, and counts how often it is re-elected.
fn won_again(version: &str, priority: i32, load_bytes_per_second: u64) -> usize {
    let trial = |seed| {
        let mut w = World::new(WorldConfig { version: version.to_owned(), load_bytes_per_second, ..config(seed) });
        warm_up(&mut w, seed);
        let l = w.leader().expect("the cluster is stable");

        w.set_priority(l, priority);
        w.resign(l);
        let took = w.pass_until(30.0, |w| w.elections() == 1).expect("a leader is elected");
        let expected = Duration::from_millis(50)..Duration::from_secs(5);
        assert!(expected.contains(&took), "seed {seed}: new leader after {took:?}");
        let is_reelected = w.leader() == Some(l);

        // The cluster settles, and stays settled without another election.
        let settled = w.pass_until(30.0, World::is_settled).expect("the views converge");
        assert!(settled < Duration::from_secs(15), "seed {seed}: settled after {settled:?}");
        w.pass(20.0);
        assert_eq!(w.elections(), 1, "seed {seed}\n{}", w.roles());
        assert!(w.is_settled(), "seed {seed}\n{}", w.roles());
        is_reelected
    };
    (0..200).filter(|seed| trial(*seed)).count()
}

#[test]
fn a_leader_that_resigns_with_lower_priority_never_wins() {
    assert_eq!(won_again("23.10.5.0", -1, 0), 0);
    assert_eq!(won_again("23.10.5.0", -1, 2_000_000), 0);
}

#[test]
fn resigned_leader_with_equal_priority_is_reelected_only_before_24_10() {
    let again = won_again("23.10.5.0", 0, 0);
    assert!((60..=140).contains(&again), "won {again} of 200");
    assert_eq!(won_again("24.10.0.0", 0, 0), 0);
    assert_eq!(won_again("26.1.0.0", 0, 0), 0);
}

#[test]
fn a_favoured_voter_wins_about_three_elections_in_four() {
    for version in ["23.10.5.0", "26.0.3.0"] {
        let wins = |seed: &u64| {
            let mut w = World::new(WorldConfig { version: version.to_owned(), ..config(*seed) });
            warm_up(&mut w, *seed);
            let leader = w.leader().expect("the cluster is stable");

            // The seed selects one of the two followers.
            let favoured = (leader + 1 + *seed as usize % 2) % 3;
            w.set_priority(favoured, 1);
            w.resign(leader);
            w.pass_until(30.0, |w| w.elections() == 1).expect("a leader is elected");
            w.leader() == Some(favoured)
        };

        // Real servers: 15 to 20 of 25.
        let won = (0..200).filter(wins).count();
        assert!((120..=170).contains(&won), "{version}: won {won} of 200");
    }
}

#[test]
fn resigning_takes_as_long_as_recorded_and_views_contradict_each_other_meanwhile() {
    let mut until_election = Vec::new();
    let mut until_agreement = Vec::new();
    let mut contradicting = 0;
    for seed in 0..200 {
        let mut w = World::new(config(seed));
        warm_up(&mut w, seed);
        let l = w.leader().expect("the cluster is stable");

        w.set_priority(l, -1);
        w.resign(l);
        until_election.push(w.pass_until(30.0, |w| w.elections() == 1).expect("a leader is elected"));

        // The winner reports at once that it leads. A view without a leader contradicts that, as does one with two.
        let winner = w.leader().expect("just elected");
        assert!(leaders_seen_by(&w, winner).contains(&w.process_id(winner)), "seed {seed}\n{}", w.roles());
        let a_view_has_no_sole_leader = (0..4).any(|n| leaders_seen_by(&w, n).len() != 1);
        if a_view_has_no_sole_leader {
            contradicting += 1;
        }

        let all_list_only_the_leader = |w: &World| {
            let Some(leader) = w.leader() else { return false };
            (0..4).all(|n| leaders_seen_by(w, n) == [w.process_id(leader)])
        };
        until_agreement
            .push(w.pass_until(30.0, all_list_only_the_leader).expect("views agree on the leader in the end"));
    }

    until_election.sort();
    until_agreement.sort();
    let median_election = until_election[100];
    let median_agreement = until_agreement[100];
    assert!(median_election > seconds(0.5) && median_election < seconds(1.3), "median {median_election:?}");
    assert!(contradicting > 100, "views contradicted each other in {contradicting} of 200");
    assert!(median_agreement < seconds(2.5), "median {median_agreement:?}");
}

#[test]
fn restarted_follower_catches_up_under_load() {
    for seed in 0..10 {
        let mut w = World::new(WorldConfig {
            load_bytes_per_second: 8_000_000,
            initial_log_bytes: 500_000_000,
            catch_up_bytes_per_second: 60_000_000,
            ..config(seed)
        });
        w.pass(5.0);
        let n = a_follower(&w);

        let before = w.nodes[n].log.end();
        change_type(&mut w, n);
        let missed = w.nodes[w.leader().expect("the leader is unchanged")].log.end() - before;

        // The node is not live until it has caught up, which takes about as long as the catch-up rate implies.
        assert!(!w.live(n));
        assert_eq!(w.own_state(n), NodeState::Initializing);
        w.pass_until(5.0, |w| w.own_state(n) == NodeState::CatchingUp).expect("the node is catching up");
        assert!(!w.live(n));
        let took = w.pass_until(60.0, |w| w.own_state(n) == NodeState::Follower).expect("the node becomes a follower");
        assert!(
            took > seconds(missed as f64 / 60e6) && took < seconds(missed as f64 / 40e6 + 3.0),
            "{missed} bytes took {took:?}"
        );
        assert!(w.live(n));

        // The leader has sent what the node missed, and not the whole log.
        let l = w.leader().expect("the leader is unchanged");
        let subscription = w.replication(l).into_iter().find(|s| s.endpoint.host == w.address(n).host);
        let sent = subscription.expect("subscribed").total_bytes_sent;
        assert!(sent >= missed && sent < 2 * missed, "{sent} sent of {missed}");
        assert_eq!(w.elections(), 0);
    }
}

#[test]
fn empty_replica_reports_ready_before_it_has_caught_up() {
    let faults = vec![Fault::ComesBackEmpty { node: REPLICA }];
    let mut w =
        World::new(WorldConfig { faults, initial_log_bytes: 400_000_000, load_bytes_per_second: 100_000, ..config(3) });
    w.pass(5.0);

    // The replica returns without an epoch or a log.
    change_type(&mut w, REPLICA);
    let first = w.view(REPLICA).own().cloned().expect("own entry");
    assert_eq!(first.epoch, -1);
    assert_eq!(first.writer, 0);

    w.pass_until(5.0, |w| w.own_state(REPLICA) == NodeState::ReadOnlyReplica).expect("subscribed");
    assert!(w.live(REPLICA), "a replica is live as soon as it is subscribed");
    assert!(w.nodes[REPLICA].log.end() < 100_000_000, "the replica is far behind");

    // The leader sends it the whole log.
    w.pass_until(30.0, |w| w.nodes[REPLICA].log.end() >= 400_000_000).expect("the replica catches up");
    let l = w.leader().expect("the cluster is stable");
    let subscriptions = w.replication(l);
    let sent = subscriptions.iter().find(|s| s.endpoint.host == "10.0.0.4").expect("subscribed").total_bytes_sent;
    assert!(sent >= 400_000_000, "the leader sent {sent}");
    assert!(subscriptions.iter().all(|s| s.endpoint.port == REPLICATION_PORT));
}

#[test]
fn writes_check_the_expected_revision_and_are_idempotent() {
    use ExpectedRevision::{Any, Exact, NoStream, StreamExists};

    let mut w = World::new(config(5));
    let l = w.leader().expect("the cluster is stable");
    let revision_of = |outcome: &WriteOutcome| {
        let WriteOutcome::Done { last_revision, .. } = outcome else { panic!("{outcome:?}") };
        *last_revision
    };
    let wrong = |current| WriteOutcome::WrongExpectedVersion { current };

    // The stream does not exist.
    assert_eq!(w.append_one(l, "s", StreamExists, 1), wrong(None));
    assert_eq!(w.append_one(l, "s", Exact(0), 1), wrong(None));
    let first = w.append_one(l, "s", NoStream, 1);
    assert_eq!(revision_of(&first), Some(0));

    // Repeated appends are idempotent.
    assert_eq!(w.append_one(l, "s", NoStream, 1), first);
    assert_eq!(w.append_one(l, "s", Any, 1), first);
    assert_eq!(w.append_one(l, "s", NoStream, 2), wrong(Some(0)));

    // Event ids are not checked if the expected revision matches.
    assert_eq!(revision_of(&w.append_one(l, "s", Exact(0), 1)), Some(1));
    assert_eq!(w.append_one(l, "s", Exact(2), 9), wrong(Some(1)));
    let third = w.append_one(l, "s", Exact(1), 3);
    assert_eq!(w.append_one(l, "s", Exact(1), 3), third);
    assert_eq!(w.append_one(l, "s", Exact(0), 3), wrong(Some(2)));
    assert_eq!(revision_of(&w.append_one(l, "s", StreamExists, 4)), Some(3));

    // A batch in which only the first event is a repeat.
    let two = Write::Append(vec![event(3), event(99)]);
    assert_eq!(w.write(l, LEADER_ONLY, "s", Exact(1), two), WriteStart::Now(wrong(Some(3))));

    // An empty append also checks the revision, and an event must not exceed 1 MiB.
    let empty = w.write(l, LEADER_ONLY, "s", Exact(1), Write::Append(Vec::new()));
    assert_eq!(empty, WriteStart::Now(wrong(Some(3))));
    let large = ProposedEvent { data: vec![0; 1_048_577], ..event(50) };
    assert_eq!(w.write(l, LEADER_ONLY, "s", Any, Write::Append(vec![large])), WriteStart::Now(WriteOutcome::TooLarge));

    // After a soft delete and a new append, revisions continue and the old events stay hidden.
    assert!(matches!(w.write(l, LEADER_ONLY, "s", Exact(3), Write::Delete), WriteStart::Pending(_)));
    w.pass(0.1);
    let read = |w: &World, from, direction| w.read_stream(l, LEADER_ONLY, "s", from, direction, 100);
    assert_eq!(read(&w, StreamStart::Start, Direction::Forwards), ReadOutcome::NoStream);
    assert_eq!(w.append_one(l, "s", StreamExists, 5), WriteOutcome::StreamDeleted);
    assert_eq!(revision_of(&w.append_one(l, "s", NoStream, 1)), Some(0), "the hidden first event is acknowledged");
    assert_eq!(read(&w, StreamStart::Start, Direction::Forwards), ReadOutcome::NoStream);
    assert_eq!(revision_of(&w.append_one(l, "s", NoStream, 5)), Some(4));
    let ReadOutcome::Found(page) = read(&w, StreamStart::Start, Direction::Forwards) else { panic!("it exists again") };
    assert_eq!(page.records.len(), 1);
    assert_eq!(page.first, 4);
    assert_eq!(page.last, 4);

    // `$maxCount` in the metastream hides all but the last two events.
    for id in 6..10 {
        w.append_one(l, "s", Any, id);
    }
    let rule = ProposedEvent { data: br#"{"$maxCount":2}"#.to_vec(), ..event(60) };
    assert!(matches!(w.write(l, LEADER_ONLY, "$$s", Any, Write::Append(vec![rule])), WriteStart::Pending(_)));
    w.pass(0.1);
    let ReadOutcome::Found(page) = read(&w, StreamStart::End, Direction::Backwards) else { panic!("it exists") };
    assert_eq!(page.records.iter().map(|r| r.revision).collect::<Vec<_>>(), [8, 7]);
    let ReadOutcome::Found(page) = w.read_stream(l, LEADER_ONLY, "$$s", StreamStart::Start, Direction::Forwards, 10)
    else {
        panic!("written")
    };
    assert_eq!(page.records.len(), 1, "a metastream shows its last event only");

    // Void metadata, and a limit of 0, hide nothing.
    let ignored = [
        (true, r#"{"$maxCount":0,"$maxAge":0}"#),
        (true, r#"{"$maxCount":1,"$maxAge":"60"}"#),
        (true, r#"{"$maxCount":1,"$acl":{"$r":null}}"#),
        (false, r#"{"$maxCount":1}"#),
    ];
    for ((is_json, data), id) in ignored.into_iter().zip(61..) {
        let rule = ProposedEvent { is_json, data: data.into(), ..event(id) };
        assert!(matches!(w.write(l, LEADER_ONLY, "$$s", Any, Write::Append(vec![rule])), WriteStart::Pending(_)));
        w.pass(0.1);
        let ReadOutcome::Found(page) = read(&w, StreamStart::Start, Direction::Forwards) else { panic!("it exists") };
        assert_eq!(page.records.len(), 9, "{data}");
    }

    // A tombstone is permanent.
    assert!(matches!(w.write(l, LEADER_ONLY, "s", Any, Write::Tombstone), WriteStart::Pending(_)));
    w.pass(0.1);
    assert_eq!(read(&w, StreamStart::Start, Direction::Forwards), ReadOutcome::StreamDeleted);
    assert_eq!(w.append_one(l, "s", Any, 70), WriteOutcome::StreamDeleted);

    // It takes the metadata along, which only a leader that has written it before can still write.
    let metadata = w.read_stream(l, LEADER_ONLY, "$$s", StreamStart::End, Direction::Backwards, 1);
    assert_eq!(metadata, ReadOutcome::StreamDeleted);
    assert!(revision_of(&w.append_one(l, "$$s", Any, 71)).is_some());
    assert!(matches!(w.write(l, LEADER_ONLY, "t", Any, Write::Tombstone), WriteStart::Pending(_)));
    assert_eq!(w.append_one(l, "$$t", Any, 72), WriteOutcome::StreamDeleted);

    // `$all` contains every record except epoch records.
    let filter = CompiledFilter::stream_prefixes(&["s"]);
    let ReadOutcome::Found(all) =
        w.read_all(l, LEADER_ONLY, AllStart::Start, Direction::Forwards, Some(&filter), 100, None)
    else {
        panic!("a leader reads")
    };
    assert!(all.end);
    assert_eq!(all.records.len(), 10);
    let ReadOutcome::Found(back) = w.read_all(l, LEADER_ONLY, AllStart::End, Direction::Backwards, None, 100, None)
    else {
        panic!("a leader reads")
    };
    assert!(back.end);
    assert!(back.records.iter().all(|r| r.stream != "$epoch-information"));

    // A page starts at the requested position, and gives that of the next record. `back` is in reverse order.
    let middle = back.records[3].position;
    let ReadOutcome::Found(part) =
        w.read_all(l, LEADER_ONLY, AllStart::Position(middle), Direction::Forwards, None, 1, None)
    else {
        panic!("a leader reads")
    };
    assert_eq!(part.records[0].position, middle);
    assert_eq!(part.next, back.records[2].position);
    assert!(!part.end);
}

#[test]
fn writes_without_a_quorum_time_out_and_are_then_rejected() {
    let mut w = World::new(config(9));
    w.pass(3.0);
    let l = w.leader().expect("the cluster is stable");
    let others: Vec<NodeIx> = voters(&w).filter(|n| *n != l).collect();
    others.iter().for_each(|n| w.shutdown(*n));
    w.pass(0.7);

    // The leader accepts a write, but cannot commit it.
    let from = w.now;
    assert_eq!(w.append_one(l, "s", ExpectedRevision::NoStream, 1), WriteOutcome::TimedOut("Commit phase timeout."));
    let took = w.now - from;
    assert!(took >= seconds(2.0) && took < seconds(3.1), "{took:?}");

    // Once it has stepped down, it serves only reads that need no leader.
    w.resign(l);
    w.pass(1.5);
    assert_eq!(w.own_state(l), NodeState::Unknown, "the leader steps down after three seconds");
    assert_eq!(w.append_one(l, "s", ExpectedRevision::NoStream, 2), WriteOutcome::NotHandled(NotHandled::NotReady));
    assert_eq!(w.read_stream(l, ANY_NODE, "s", StreamStart::Start, Direction::Forwards, 1), ReadOutcome::NoStream);
    assert_eq!(
        w.read_stream(l, LEADER_ONLY, "s", StreamStart::Start, Direction::Forwards, 1),
        ReadOutcome::NotHandled(NotHandled::NotReady)
    );

    // A write that the replica forwards times out.
    w.pass(5.0);
    let WriteStart::Pending(id) = w.write(REPLICA, ANY_NODE, "s", ExpectedRevision::Any, Write::Append(vec![event(3)]))
    else {
        panic!("the replica forwards the write")
    };
    let took =
        w.pass_until(10.0, |w| matches!(w.writes[&id].outcome(), Some(WriteOutcome::TimedOut("Forwarding timeout"))));
    assert!(took.expect("the write times out") > seconds(4.2));
    assert!(w.live(l), "health is sticky");
    assert!(w.live(REPLICA), "health is sticky");

    // Writes succeed again once one voter returns.
    let generation = w.nodes[others[0]].generation;
    w.supervise(others[0], generation);
    w.pass_until(30.0, |w| w.leader().is_some()).expect("a quorum is back");
    let new_leader = w.leader().expect("just seen");
    assert!(matches!(w.append_one(new_leader, "t", ExpectedRevision::NoStream, 4), WriteOutcome::Done { .. }));
}

#[test]
fn a_leader_that_is_stopped_costs_one_election_and_comes_back_as_a_follower() {
    for seed in 0..20 {
        let mut w = World::new(config(seed));
        w.pass(3.0);
        let l = w.leader().expect("the cluster is stable");
        let old_process = w.process_id(l);

        change_type(&mut w, l);
        w.pass_until(30.0, World::is_settled).expect("the cluster is stable");

        assert_eq!(w.elections(), 1, "seed {seed}");
        assert_ne!(w.leader(), Some(l));
        assert_ne!(w.process_id(l), old_process);
        assert_eq!(w.describe_instances(&[w.instance_of(l).clone()]).expect("known")[0].instance_type.0, "m6i.xlarge");
    }
}

#[test]
fn clusters_of_one_two_and_five_voters_recover() {
    for size in [1, 2, 5] {
        let mut w = World::new(WorldConfig {
            voters: size,
            replicas: 1,
            addresses: (1..=6).map(|i| Address::new(format!("10.0.0.{i}"), 2113)).collect(),
            names: (1..=6).map(|i| format!("node-{i}")).collect(),
            ..config(size as u64)
        });
        w.pass(5.0);

        let l = w.leader().expect("the cluster is stable");
        w.resign(l);
        w.pass_until(10.0, |w| w.elections() == 1).expect("a leader is elected");
        w.pass_until(20.0, World::is_settled).expect("the views converge");

        let l = w.leader().expect("the cluster is stable");
        w.kill(l);
        w.pass(1.0);
        w.pass_until(60.0, World::is_settled).expect("the views converge");

        let l = w.leader().expect("the cluster is stable");
        assert!(matches!(w.append_one(l, "s", ExpectedRevision::NoStream, 1), WriteOutcome::Done { .. }));
    }
}

#[test]
fn dead_members_stay_in_gossip_for_half_an_hour() {
    let mut w = World::new(config(4));
    w.pass(5.0);
    let n = a_follower(&w);

    w.shutdown(n);
    w.pass(30.0);
    let l = w.leader().expect("the leader survives the loss of one follower");
    let dead = w.view(l).member(w.address(n)).cloned().expect("the dead member is still listed");
    assert!(!dead.is_alive);
    assert!(matches!(dead.state, NodeState::Follower | NodeState::ShuttingDown));

    w.pass(1790.0);
    assert_eq!(w.view(l).members.len(), 3);
}

#[test]
fn former_leader_restarts_to_truncate_its_diverged_log() {
    for (version, starts) in [("23.10.5.0", 2), ("26.1.0.0", 3)] {
        let mut w = World::new(WorldConfig { version: version.to_owned(), ..config(6) });
        w.pass(3.0);
        let l = w.leader().expect("the cluster is stable");

        // The leader writes an event that no other voter receives, and then shuts down too.
        let others: Vec<NodeIx> = voters(&w).filter(|n| *n != l).collect();
        others.iter().for_each(|n| w.shutdown(*n));
        w.pass(0.7);
        w.append_one(l, "s", ExpectedRevision::NoStream, 1);
        w.shutdown(l);
        w.pass(1.0);

        for n in others {
            let generation = w.nodes[n].generation;
            w.supervise(n, generation);
        }
        w.pass_until(30.0, |w| w.leader().is_some()).expect("the other voters elect a leader");

        let before = w.nodes[l].generation;
        w.supervise(l, before);
        w.pass_until(60.0, World::is_settled).expect("it rejoins");

        // The generation increases at each start and each exit, and the last process has not exited.
        assert_eq!(w.nodes[l].generation - before, 2 * starts - 1, "{version}");
        assert_eq!(w.nodes[l].log.last_revision("s"), None);
    }
}

#[test]
fn ec2_returns_the_real_states_and_error_codes() {
    let faults = vec![Fault::StartFails {
        instance_type: "m6i.large".into(),
        code: "InsufficientInstanceCapacity".into(),
        times: 1,
    }];
    let mut w = World::new(WorldConfig { faults, ..config(1) });
    let id = w.instance_of(0).clone();
    assert_eq!(id.0, "i-0000000000000000a");

    let code = |r: Result<_, Ec2Fault>| r.map(|_: ()| ()).map_err(|f| f.code);
    let err = |code: &str| Err(code.to_owned());

    // A type change needs a known instance that is stopped.
    let to = InstanceType::from("m6i.xlarge");
    assert_eq!(code(w.modify_instance_type(&id, &to)), err("IncorrectInstanceState"));
    assert_eq!(code(w.modify_instance_type(&InstanceId::from("i-00000000"), &to)), err("InvalidInstanceID.NotFound"));
    assert_eq!(code(w.modify_instance_type(&InstanceId::from("node-1"), &to)), err("InvalidInstanceID.Malformed"));

    // A start or a stop returns the previous and the current state, and may be repeated.
    let ids = std::slice::from_ref(&id);
    assert_eq!(
        w.start_instances(ids).expect("runs already"),
        [(id.clone(), InstanceState::Running, InstanceState::Running)]
    );
    assert_eq!(w.stop_instances(ids).expect("runs"), [(id.clone(), InstanceState::Running, InstanceState::Stopping)]);
    assert_eq!(w.stop_instances(ids).expect("stops"), [(id.clone(), InstanceState::Stopping, InstanceState::Stopping)]);
    assert_eq!(code(w.start_instances(ids).map(drop)), err("IncorrectInstanceState"));
    w.pass(1.0);
    assert_eq!(w.reachability(0), Reachability::Refused);

    // The instance has stopped. A type of another architecture is refused, and so is an unknown one.
    w.pass(45.0);
    assert_eq!(code(w.modify_instance_type(&id, &InstanceType::from("m7g.large"))), err("InvalidParameterValue"));
    assert_eq!(code(w.modify_instance_type(&id, &InstanceType::from("x.y"))), err("InvalidParameterValue"));

    // The first start lacks capacity.
    assert_eq!(code(w.start_instances(ids).map(drop)), err("InsufficientInstanceCapacity"));
    assert_eq!(
        w.start_instances(ids).expect("capacity is back"),
        [(id, InstanceState::Stopped, InstanceState::Pending)]
    );

    // The start takes 25 s, and the boot 10 s more.
    w.pass(25.0 + 9.0);
    assert_eq!(w.reachability(0), Reachability::Refused);
    w.pass(2.0);
    assert_eq!(w.reachability(0), Reachability::Answers);
}

/// Two voters take turns to win without committing, because the third has a hanging volume.
#[test]
fn a_pre_leader_that_wins_again_starts_a_new_epoch() {
    for seed in 0..10 {
        let mut w = World::new(WorldConfig { load_bytes_per_second: 50_000, ..config(seed) });
        let first = w.leader().unwrap();
        let second = (first + 1) % 3;
        let hanging = (first + 2) % 3;
        w.hang_volume(hanging);
        w.pass(5.0);

        for (frozen, thawed) in [(first, second), (second, first), (first, second)] {
            w.freeze(frozen);
            w.pass(15.0);
            w.unfreeze(thawed);
            w.pass(30.0);
        }

        let epoch = |n: NodeIx| w.nodes[n].log.epoch().unwrap().number;
        assert!(epoch(second) > epoch(first), "seed {seed}: the stale leader would win the next election");
    }
}

/// Kills, freezes and resigns nodes at random during writes. Every node must then have each acknowledged write once.
#[test]
fn acknowledged_writes_survive_random_failures() {
    let mut truncations_due = 0;
    for seed in 0..60 {
        let mut w = World::new(WorldConfig { load_bytes_per_second: 300_000, ..config(seed) });
        let mut chance = Random::named(seed, "chaos");
        let mut pending: Vec<(WriteId, u128)> = Vec::new();
        let mut acknowledged = BTreeSet::new();

        // For two minutes, every step of 50 ms has a write and sometimes a failure.
        for step in 0..2400_u128 {
            w.pass(0.05);
            let n = usize::try_from(chance.below(4)).expect("small");
            match chance.below(200) {
                0 => w.kill(n),
                1 => w.freeze(n),
                2..=5 => w.unfreeze(n),
                6 => w.resign(n),
                7 => w.leader().into_iter().for_each(|l| w.kill(l)),
                _ => {}
            }

            let to = w.leader().unwrap_or(n);
            let write = Write::Append(vec![event(step)]);
            if let WriteStart::Pending(id) =
                w.write(to, ANY_NODE, &format!("s-{}", step % 5), ExpectedRevision::Any, write)
            {
                pending.push((id, step));
            }

            // A write stays pending until it has an outcome.
            pending.retain(|(id, step)| {
                let outcome = w.write_outcome(*id);
                if matches!(outcome, Some(WriteOutcome::Done { .. })) {
                    acknowledged.insert(*step);
                }
                outcome.is_none()
            });
            truncations_due += w.nodes.iter().filter(|n| n.cut_to.is_some()).count();
        }

        (0..4).for_each(|n| w.unfreeze(n));
        assert!(w.pass_until(120.0, World::is_settled).is_some(), "seed {seed}: does not settle\n{}", w.roles());
        w.pass(1.0);

        assert!(acknowledged.len() > 300, "seed {seed}: only {} writes", acknowledged.len());
        let committed: BTreeSet<u128> = w.committed().iter().map(|r| r.id.as_u128()).collect();
        assert!(acknowledged.iter().all(|id| committed.contains(id)), "seed {seed}: an acknowledged write was lost");

        // Each node's log matches the acknowledged log in all that it has committed, and lacks only the newest records.
        for node in &w.nodes {
            let pairs = node.log.records().iter().zip(&w.acknowledged_log);
            let matching = pairs.take_while(|(a, b)| Arc::ptr_eq(a, b)).count();
            assert!(matching + 20 > w.acknowledged_log.len(), "seed {seed}: logs diverge at {matching}");
            assert!(
                matching >= node.committed.min(w.acknowledged_log.len()),
                "seed {seed}: logs diverge at {matching}"
            );
        }
    }

    assert!(truncations_due > 0, "no former leader had to truncate its log");
}

#[test]
fn ten_minutes_pass_quickly() {
    let mut w =
        World::new(WorldConfig { load_bytes_per_second: 8_000_000, initial_log_bytes: 1_000_000_000, ..config(1) });
    w.pass(600.0);
    assert!(w.is_settled());
    assert_eq!(w.elections(), 0);
}

/// Matches ten recorded leader changes. Each voter reports its own state correctly within two seconds. Its view of the
/// leader sometimes lags by seconds, and a read-only replica's view lags more often and for longer.
#[test]
fn gossip_about_other_nodes_lags_behind_their_own_state() {
    let mut own_state_lags = Vec::new();
    let mut voter_view_lags = Vec::new();
    let mut replica_view_lags = Vec::new();
    for seed in 0..200 {
        let mut w = World::new(WorldConfig { load_bytes_per_second: 300_000, ..config(seed) });
        warm_up(&mut w, seed);

        let old = w.leader().unwrap();
        w.set_priority(old, -1);
        w.pass(2.5);
        w.resign(old);
        w.pass_until(60.0, |w| w.leader().is_some_and(|l| l != old)).unwrap();
        let new = w.leader().unwrap();
        let elected = w.now;

        // Note the last time at which a voter's own state was outdated, and the same for each node's view.
        let mut own_state_outdated = elected;
        let mut view_outdated = [elected; 4];
        while w.now - elected < Duration::from_secs(15) {
            let all_follow = (0..3).all(|n| n == new || w.own_state(n) == NodeState::Follower);
            if !all_follow {
                own_state_outdated = w.now;
            }
            for (n, outdated) in view_outdated.iter_mut().enumerate() {
                if w.sole_leader(n).map(|leader| leader.node) != Some(new) {
                    *outdated = w.now;
                }
            }
            w.pass(0.1);
        }

        own_state_lags.push(own_state_outdated - elected);
        voter_view_lags.push(view_outdated[..REPLICA].iter().max().copied().unwrap() - elected);
        replica_view_lags.push(view_outdated[REPLICA] - elected);
    }

    own_state_lags.sort();
    voter_view_lags.sort();
    replica_view_lags.sort();
    // Each list has 200 values.
    let percentile = |sorted: &[Duration], percent: usize| sorted[percent * 2 - 1].as_secs_f64();

    // In the recordings, a voter's own state lagged by at most 1.5 s.
    assert!(percentile(&own_state_lags, 100) < 2.0, "{own_state_lags:?}");

    // Its view of the leader lagged by a median of 1.3 s, and by 5.4 s in one case out of ten.
    assert!((0.3..3.0).contains(&percentile(&voter_view_lags, 50)), "{voter_view_lags:?}");
    assert!(percentile(&voter_view_lags, 90) > 3.0, "{voter_view_lags:?}");

    // For a read-only replica's view, those figures were 2 s and 8.9 s.
    assert!((0.5..4.0).contains(&percentile(&replica_view_lags, 50)), "{replica_view_lags:?}");
    assert!(percentile(&replica_view_lags, 90) > 3.0, "{replica_view_lags:?}");
}

#[test]
fn node_mirrors_an_instance_in_an_external_ec2() {
    let mut w = World::new(config(3));
    let mut seen = w.describe_instances(&[]).unwrap().remove(1);
    seen.id = InstanceId::from("i-0123456789abcdef0");
    let first = w.process_id(1);
    w.follow_instance(1, &seen);
    w.pass(5.0);
    assert_eq!(w.instance_of(1), &seen.id);
    assert_eq!(w.process_id(1), first, "the first observation restarts nothing");

    seen.state = InstanceState::Stopped;
    w.follow_instance(1, &seen);
    assert_eq!(w.reachability(1), Reachability::Refused);
    w.pass(60.0);
    assert_eq!(w.reachability(1), Reachability::Refused, "a process cannot restart while its instance is stopped");

    // The start of the instance starts a new process.
    seen.state = InstanceState::Pending;
    w.follow_instance(1, &seen);
    seen.state = InstanceState::Running;
    w.follow_instance(1, &seen);
    w.pass_until(60.0, World::is_settled).unwrap();
    let second = w.process_id(1);
    assert_ne!(second, first);

    // The instance is stopped and started between two observations.
    seen.instance_type = InstanceType::from("m6i.xlarge");
    w.follow_instance(1, &seen);
    w.pass_until(60.0, World::is_settled).unwrap();
    assert_ne!(w.process_id(1), second);

    // An unknown state changes nothing.
    seen.state = InstanceState::Unrecognized;
    w.follow_instance(1, &seen);
    assert_eq!(w.instance_state(1), InstanceState::Running);
    assert_eq!(w.reachability(1), Reachability::Answers);
}

#[tokio::test(start_paused = true)]
async fn a_world_without_scheduled_events_wakes_up_for_a_start() {
    let mut world = World::new(config(1));
    let instances = Vec::from_iter((0..4).map(|n| world.instance_of(n).clone()));
    world.stop_instances(&instances).unwrap();
    world.pass(600.0);
    assert_eq!(world.next_due(), Duration::MAX);

    let world = SimWorld::new(world);
    let start_later = async {
        tokio::time::sleep(seconds(60.0)).await;
        world.with(|world| world.start_instances(&instances)).unwrap();
    };
    let elected = tokio::time::timeout(seconds(600.0), world.until(|world| world.leader()));

    let (leader, ()) = tokio::join!(elected, start_later);
    assert!(leader.is_ok(), "no leader was elected");
}
