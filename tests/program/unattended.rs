//! What `apply` shows when it loses the network, and what it sends when it loses its terminal.

use std::collections::BTreeSet;
use std::time::Duration;

use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::sim::model::WorldConfig;
use serde_json::Value;

use crate::fixture::process::Process;
use crate::fixture::{FILE, Fixture, exit, wait_for, wait_until};
use crate::support::{VERSION, config};

const RESIZE: &str = "apply --target-type m6i.xlarge --yes";

fn without_a_worker(ec2_stop: Duration) -> Fixture {
    let fixture = Fixture::with_cluster(WorldConfig { ec2_stop, ..config(VERSION) });
    fixture.write(FILE, format!("standing_worker = false\n{}", fixture.read(FILE)));
    fixture
}

/// Waits until the first node, which is the replica, is stopping.
fn wait_for_the_stop(fixture: &Fixture) {
    wait_until("a stop", 180, || fixture.world().with(|w| w.instance_state(3) != InstanceState::Running));
}

#[test]
fn the_live_display_keeps_its_clock_and_says_since_when_it_has_read_nothing() {
    const UNREADABLE: &str = "the event store has been unreadable since ";
    let fixture = without_a_worker(Duration::from_secs(600));
    let line = format!("stty cols 400 rows 40; exec setpriv --pdeathsig KILL esdb-rollout {RESIZE}");
    let script = fixture.program("script", &["-qec", &line, "/dev/null"]).env("TERM", "xterm").env("NO_COLOR", "1");
    let terminal = script.stdin(std::process::Stdio::piped()).spawn("terminal");

    // All voters become unresponsive while the replica is stopping.
    wait_for_the_stop(&fixture);
    terminal.wait_for_log("stopping esdb-4", 60);
    fixture.world().with(|w| (0..3).for_each(|n| w.freeze(n)));

    terminal.wait_for_log("while esdb-4 is out of service", 60);
    terminal.wait_for_log("aws ec2 start-instances", 60);

    // The message keeps changing, which shows that the display is still redrawn.
    wait_until("five redraws", 60, || {
        let log = terminal.log();
        let shown = log.split(UNREADABLE).skip(1).filter_map(|rest| Some(rest.split_once("; esdb-4 may be down")?.0));
        BTreeSet::from_iter(shown).len() >= 5
    });
}

/// An `apply` that has begun to stop a follower, which takes ten minutes. Also returns that node's name.
fn while_stopping_a_voter() -> (Fixture, Process, String) {
    let fixture = without_a_worker(Duration::from_secs(600));
    let follower = fixture.cluster().follower();
    let node = format!("esdb-{}", follower + 1);
    let apply = fixture.command(&Vec::from_iter(RESIZE.split(' '))).args(&["--nodes", &node]).spawn("apply");
    wait_until("a stop", 180, || fixture.world().with(|w| w.instance_state(follower) != InstanceState::Running));
    (fixture, apply, node)
}

#[test]
fn the_recovery_is_named_before_the_lease_of_a_killed_apply_has_expired() {
    let (fixture, apply, _) = while_stopping_a_voter();
    drop(apply);
    for command in ["status", "list"] {
        let shown = fixture.run_ok(&[command]);
        assert_eq!(shown.matches("esdb-rollout apply --recover --cluster prod").count(), 1, "{shown}");
    }
}

#[test]
fn nodes_names_the_update_that_has_stopped_a_voter() {
    let (fixture, _apply, node) = while_stopping_a_voter();
    let status: Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();

    let down = format!("{node} is DOWN");
    let shown = wait_for(&down, 60, || {
        let shown = fixture.run_ok(&["nodes"]);
        shown.contains(&down).then_some(shown)
    });
    assert!(shown.contains(status["update"].as_str().unwrap()), "{shown}");
    assert!(!shown.contains("voterDown"), "{shown}");
}

#[test]
fn a_closed_terminal_sends_the_command_that_continues_the_update_and_ctrl_c_does_not() {
    let alerts_after = |signal| {
        let fixture = without_a_worker(Duration::from_secs(3));
        let path = fixture.path("messages");
        fixture.extend_config(&format!("\n[[notify]]\ncommand = [\"/bin/sh\", \"-c\", \"cat >>'{path}'\"]\n"));

        let line = Vec::from_iter(["--default-signal", "esdb-rollout"].into_iter().chain(RESIZE.split(' ')));
        let mut apply = fixture.program("env", &line).spawn("apply");
        wait_for_the_stop(&fixture);
        apply.signal(signal);
        assert_eq!(apply.wait(180), Some(exit::INTERRUPTED), "{}", apply.log());

        let messages = fixture.read("messages");
        let messages = serde_json::Deserializer::from_str(&messages).into_iter::<Value>().map(Result::unwrap);
        Vec::from_iter(messages.filter(|message| message["moment"] != "started"))
    };

    let (closed, interrupted) = std::thread::scope(|scope| {
        let interrupted = scope.spawn(|| alerts_after("INT"));
        (alerts_after("HUP"), interrupted.join().unwrap())
    });

    assert!(interrupted.is_empty(), "{interrupted:?}");

    let [alert] = &closed[..] else { panic!("{closed:?}") };
    assert_eq!(alert["moment"], "needsPerson");
    assert_eq!(alert["code"], "notWatched");
    let command = format!("esdb-rollout apply --update {}", alert["update"].as_str().unwrap());
    assert_eq!(alert["command"], command);
    let text = alert["text"].as_str().unwrap();
    assert!(text.contains("a closed terminal") && text.contains(&format!("Next: {command}")), "{text}");
}
