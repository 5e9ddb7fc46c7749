//! The judge of the acceptance test passes a correct update, and each of its rules fails on edited observations.

use std::time::Duration;

use uuid::Uuid;

use self::judge::{Instance, LastRole, Node, Process, Sample, Verdict};

#[path = "../acceptance/judge.rs"]
mod judge;

/// Builds the nodes from two lines each, with one character for each poll.
///
/// - EC2: `o` runs with the old type, `n` with the new one, and `t` with our tag too. `s` is stopped, and `?` unknown.
/// - The server: `L` leads, `F` follows, `C` catches up, `X` shuts down, and `.` does not respond. The new process has
///   lowercase letters.
fn nodes(lines: &[[&str; 2]]) -> Vec<Node> {
    let mut nodes = Vec::new();
    for (index, [ec2, server]) in lines.iter().enumerate() {
        assert_eq!(ec2.len(), server.len());
        let polls = (0_u32..).zip(ec2.chars().zip(server.chars()));
        let samples = polls.map(|(n, (ec2, server))| sample(n * Duration::from_millis(200), ec2, server)).collect();
        nodes.push(Node { name: format!("node {}", index + 1), is_voter: true, samples });
    }
    nodes
}

fn sample(at: Duration, ec2: char, server: char) -> Sample {
    let instance = Instance {
        state: if ec2 == 's' { "stopped" } else { "running" }.into(),
        instance_type: if "nt".contains(ec2) { "new" } else { "old" }.into(),
        tag_keys: vec![if ec2 == 't' { "esdb-rollout:update" } else { "Name" }.into()],
    };
    let state = match server.to_ascii_uppercase() {
        'L' => "Leader",
        'F' => "Follower",
        'C' => "CatchingUp",
        _ => "ShuttingDown",
    };
    let process = Process { id: Uuid::from_u128(server.is_lowercase().into()), state: state.into() };
    Sample { at, instance: (ec2 != '?').then_some(instance), process: (server != '.').then_some(process) }
}

/// A follower that is out in the third to the sixth poll.
const RESIZED: [&str; 2] = ["oossnnnnnnnn", "FFF..cffffff"];

#[track_caller]
fn assert_broken(verdict: Verdict, message: &str) {
    assert_eq!(verdict.expect_err(message).to_string(), message);
}

#[test]
fn two_voters_must_not_be_out_together() {
    let beside = |other| judge::availability(&nodes(&[RESIZED, other]));
    for (why, other) in [
        ("one after the other", ["oooooossnnnn", "FFFFFFF..cff"]),
        ("an exit without a stop", ["oooooooooooo", "FFF..cffffff"]),
        ("polls that time out", ["oo??oooooooo", "FFF..FFFFFFF"]),
        ("a stale description before a later stop", ["ooosoooossnn", "FFFFFFFF..ff"]),
        ("a stale description as the latest", ["oooss", "FFFFF"]),
        ("EC2 lags behind a new process", ["osssssnnnnnn", "F.ffffffffff"]),
    ] {
        beside(other).expect(why);
    }

    for other in [
        ["ooooosnnnnnn", "FFFFF..fffff"], // while the first still catches up
        ["ooooonnnnnnn", "FFFFFF..ffff"], // the stop fell between two polls of EC2
        ["ooooosoooooo", "FFFFF..fffff"], // the type stays
        ["ooooosssssss", "FFFFF......."], // it never returns
    ] {
        assert_broken(beside(other), "node 1 and node 2 were out together, at 1 s");
    }

    let mut with_replica = nodes(&[RESIZED, RESIZED]);
    with_replica[1].is_voter = false;
    judge::availability(&with_replica).unwrap();
}

#[test]
fn a_leader_must_not_be_stopped() {
    let alone = |server| judge::availability(&nodes(&[["ooossnnn", server]]));
    alone("LLFF..ll").unwrap();
    for server in ["FLL...ff", "LLLLL.ff", "LLLXX.cf", "LLL....."] {
        assert_broken(alone(server), "node 1 was stopped while it led, at 0 s");
    }

    // After a long gap between two polls, the role at the stop is unknown.
    let mut late = nodes(&[["oosn", "LL.f"]]);
    late[0].samples[2..].iter_mut().for_each(|sample| sample.at += Duration::from_secs(2));
    judge::availability(&late).unwrap();
    assert!(late[0].outages()[0].role == LastRole::Unknown, "the result must say that it could not tell");
}

#[test]
fn an_update_must_leave_the_type_no_tag_and_a_new_process() {
    let judged = |last| {
        let nodes = nodes(&[RESIZED, last]);
        let before = Vec::from_iter(nodes.iter().map(|node| node.samples[0].clone()));
        assert_eq!(judge::types(&before), ["old", "old"]);
        judge::updated(&nodes, &before, &["new".into(), "new".into()])
    };
    judged(["osn", "F.f"]).unwrap();
    assert_broken(judged(["oso", "F.f"]), "node 2 is running as old, and should run as new");
    assert_broken(judged(["oss", "F.."]), "node 2 is stopped as old, and should run as new");
    assert_broken(judged(["os?", "F.f"]), "EC2 does not describe the instance of node 2");
    assert_broken(judged(["ost", "F.f"]), "node 2 still has the tag esdb-rollout:update");
    assert_broken(judged(["osn", "F.c"]), "node 2 is not in service");
    assert_broken(judged(["osn", "F.F"]), "the server on node 2 was not restarted");
}

#[test]
fn every_acknowledged_write_must_be_stored_and_received() {
    let ids = |numbers: &[u128]| Vec::from_iter(numbers.iter().copied().map(Uuid::from_u128));
    let acknowledged = ids(&[1, 2, 3]);

    let stored = |numbers| judge::stored(&acknowledged, &ids(numbers));
    stored(&[1, 2, 3]).unwrap();
    stored(&[1, 2, 3, 4]).expect("the last write was not acknowledged");
    assert_broken(stored(&[1, 2, 4]), "1 of 3 acknowledged writes are lost");
    assert_broken(stored(&[1, 2, 2, 3]), "1 of the stored writes are duplicates");
    assert_broken(stored(&[1, 3, 2]), "the acknowledged writes are stored in another order");
    assert_broken(judge::stored(&[], &[]), "no write was acknowledged");

    judge::received(&acknowledged, &ids(&[1, 2, 3, 4])).unwrap();
    assert_broken(judge::received(&acknowledged, &ids(&[1, 3, 4])), "the subscriber missed 1 of 3 writes");
}
