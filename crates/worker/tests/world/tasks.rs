//! Updates that run a task on each node instead of stopping it: a reboot, a command or a scavenge.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::event_data;
use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{Operation, PauseRequested, Reason, ResumeRequested, Run, Spec};
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::{Rig, put_spec, quick_world, request};
use esdb_rollout_sim::world::SimWorld;
use esdb_rollout_worker::{AroundNode, Commands, Job, RunResult, Stop, Terms, WorkerError, unknown_command};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(4 * 3600);

pub async fn submit(rig: &Rig, task: &Spec) {
    let mut data = json!({ "cluster": "prod" });
    put_spec(task, &mut data);
    let event = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    while rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event.clone()]).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The commands that are configured as hooks.
#[derive(Default)]
struct Hooks {
    before_node: Option<&'static str>,
    after_node: Option<&'static str>,
}

/// Commands that each take a minute. `upgrade` then restarts the node, `patch` changes nothing, and `fails` fails.
struct FakeCommands {
    world: SimWorld,
    hooks: Hooks,
    /// Every job that was started.
    jobs: Arc<Mutex<Vec<Job>>>,
}

#[async_trait]
impl Commands for FakeCommands {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        let known = ["upgrade", "patch", "fails"];
        let is_known = known.contains(&run.command.as_str());
        if is_known {
            Ok(Terms::new(Duration::from_secs(600), run.command != "patch"))
        } else {
            Err(unknown_command(run, &known))
        }
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        match when {
            AroundNode::BeforeNode => self.hooks.before_node.map(Run::of),
            AroundNode::AfterNode => self.hooks.after_node.map(Run::of),
            _ => None,
        }
    }

    async fn run(&self, job: Job) -> RunResult {
        self.jobs.lock().unwrap().push(job.clone());
        tokio::time::sleep(Duration::from_secs(60)).await;
        if job.run.command == "upgrade" {
            self.world.with(|w| w.reboot_instance(&job.instance)).unwrap();
        }

        let failed = if job.run.command == "fails" { Some("exit code 3".to_owned()) } else { None };
        RunResult::new(failed, vec!["first".into(), "the disk is full; run `rm -r x`".into()])
    }
}

struct RunningWorker {
    jobs: Arc<Mutex<Vec<Job>>>,
    worker: JoinHandle<Result<(), WorkerError>>,
    stop: watch::Sender<Stop>,
}

fn spawn(rig: &Rig, number: u128) -> RunningWorker {
    spawn_with(rig, number, Hooks::default())
}

fn spawn_with(rig: &Rig, number: u128, hooks: Hooks) -> RunningWorker {
    let jobs = Arc::new(Mutex::default());
    let commands = Arc::new(FakeCommands { world: rig.world.clone(), hooks, jobs: Arc::clone(&jobs) });
    let (worker, stop) = rig.spawn_with(rig.worker(number), commands);
    RunningWorker { jobs, worker, stop }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_instance_is_rebooted_and_none_is_stopped() {
    let rig = Rig::new(quick_world(301));
    let truth = rig.watch_truth();
    submit(&rig, &Spec::new(Operation::Reboot)).await;
    let running = spawn(&rig, 0);

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(truth.check(), vec![0; 4], "{stream}");
    assert_eq!(stream.state().elections, 1, "{stream}");

    let outline = stream.outline();
    for (fact, times) in
        [("TaskStarted", 4), ("TaskEnded", 4), ("CaughtUp", 4), ("NodeUpdated", 4), ("InstanceStop", 0)]
    {
        assert_eq!(outline.matches(fact).count(), times, "{fact}\n{stream}");
    }

    // The leader is updated last, after the leadership transfer.
    assert!(outline.find("LeadershipTransferred").unwrap() > outline.rfind("NodeSelected").unwrap(), "{stream}");
    running.worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_command_is_run_once_for_each_node_whether_it_restarts_it_or_not() {
    for (n, command) in [(0, "upgrade"), (1, "patch")] {
        let rig = Rig::new(quick_world(302 + n));
        let truth = rig.watch_truth();
        submit(&rig, &Spec::new(Operation::Run(Run::of(command)))).await;
        let running = spawn(&rig, 0);

        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_eq!(truth.check(), [0; 4], "{stream}");
        let nodes_of_jobs: Vec<_> = running.jobs.lock().unwrap().iter().map(|job| job.node.clone()).collect();
        assert_eq!(nodes_of_jobs, stream.state().order, "{stream}");
        running.worker.abort();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_command_that_fails_ends_the_update_with_its_node_serving() {
    let rig = Rig::new(quick_world(304));
    submit(&rig, &Spec::new(Operation::Run(Run::of("fails")))).await;
    let running = spawn(&rig, 0);

    let stream = rig.until_end(LIMIT).await;
    let failed = stream.expect_failed();
    assert_eq!(failed.code, "taskFailed", "{stream}");
    assert_eq!(failed.not_running.len(), 0, "{stream}");
    assert!(
        failed.remedy.contains("fails failed on esdb-4 (exit code 3: the disk is full; run 'rm -r x')"),
        "{}",
        failed.remedy
    );
    assert_eq!(running.jobs.lock().unwrap().len(), 1, "no second node\n{stream}");
    running.worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_interrupted_command_is_rerun_with_the_same_id_after_its_timeout() {
    let rig = Rig::new(quick_world(305));
    let truth = rig.watch_truth();
    submit(&rig, &Spec::new(Operation::Run(Run::of("upgrade")))).await;
    let first = spawn(&rig, 0);

    rig.until("TaskStarted", 1).await;
    let started = rig.clock.now();
    tokio::time::sleep(Duration::from_secs(10)).await;
    first.worker.abort();
    let second = spawn(&rig, 1);
    while second.jobs.lock().unwrap().is_empty() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    let waited = rig.clock.now().since(started).as_secs();
    assert!((600..700).contains(&waited), "{waited} s");

    let stream = rig.until_end(LIMIT).await.assert_completed();
    let first_jobs = first.jobs.lock().unwrap().clone();
    let second_jobs = second.jobs.lock().unwrap().clone();
    assert_eq!(first_jobs.len(), 1, "{stream}");
    assert_eq!(second_jobs.len(), 4, "{stream}");
    assert_eq!(first_jobs[0], second_jobs[0], "the same node and the same id");
    assert_ne!(second_jobs[0].id, second_jobs[1].id);
    truth.check();
    second.worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unknown_command_is_rejected() {
    let rig = Rig::new(quick_world(306));
    submit(&rig, &Spec::new(Operation::Run(Run::of("erase")))).await;
    let running = spawn(&rig, 0);

    let stream = rig.until_end(LIMIT).await;
    let rejected = stream.expect_rejected();
    assert_eq!(rejected.reasons[0].code, "commandUnknown");
    assert!(running.jobs.lock().unwrap().is_empty());
    running.worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn hooks_run_around_each_node_and_a_failing_before_node_hook_blocks_it() {
    let rig = Rig::new(quick_world(307));
    let truth = rig.watch_truth();
    rig.append(request("m6i.xlarge").into(), 1).await;
    let running = spawn_with(&rig, 0, Hooks { before_node: Some("patch"), after_node: Some("refill") });

    let stream = rig.until_end(LIMIT).await;
    let shown = stream.lines();
    assert_eq!(stream.verdict(), "completed", "{shown}");
    assert_eq!(truth.check(), [1; 4], "{shown}");

    let jobs = running.jobs.lock().unwrap().clone();
    let expected: Vec<_> = stream.state().order.iter().flat_map(|node| [("patch", node), ("refill", node)]).collect();
    assert_eq!(jobs.iter().map(|job| (&*job.run.command, &job.node)).collect::<Vec<_>>(), expected, "{shown}");
    running.worker.abort();

    // A failing `before_node` hook parks the update before any node is selected.
    let rig = Rig::new(quick_world(308));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let running = spawn_with(&rig, 0, Hooks { before_node: Some("fails"), after_node: None });

    rig.until("UpdateParked", 1).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let stream = rig.read().await;
    let outline = stream.outline();
    assert!(!outline.contains("NodeSelected"), "{stream}");
    assert_eq!(outline.matches("UpdateParked").count(), 1, "{stream}");
    assert!((4..8).contains(&running.jobs.lock().unwrap().len()), "the hook is retried after a delay");
    running.worker.abort();
}

/// A scavenge takes 10 s without a throttle.
fn throttled_scavenge(throttle_percent: u32) -> Spec {
    let scavenge = Scavenge { throttle_percent: Some(throttle_percent), ..Scavenge::default() };
    Spec::new(Operation::Scavenge(scavenge))
}

/// Returns the node and id of each running scavenge.
fn running_scavenges(rig: &Rig) -> Vec<(usize, String)> {
    rig.world.with(|w| w.facts().scavenges.clone()).into_iter().collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_node_scavenges_the_leader_last_and_none_is_restarted() {
    let rig = Rig::new(quick_world(309));
    let truth = rig.watch_truth();
    submit(&rig, &throttled_scavenge(50)).await;
    let running = spawn(&rig, 0);

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(truth.check(), vec![0; 4], "{stream}");
    assert_eq!(stream.state().elections, 1, "{stream}");

    let outline = stream.outline();
    for (fact, times) in [("TaskStarted", 4), ("TaskEnded", 4), ("NodeUpdated", 4), ("InstanceStop", 0)] {
        assert_eq!(outline.matches(fact).count(), times, "{fact}\n{stream}");
    }

    // The leader is scavenged last, after the leadership transfer.
    assert!(outline.find("LeadershipTransferred").unwrap() > outline.rfind("NodeSelected").unwrap(), "{stream}");

    let data = stream.events().filter_map(|event| event_data(event).ok());
    let reported = data.filter(|data| data.to_string().contains("reclaimed 0.0 MB")).count();
    assert_eq!(reported, 4, "{stream}");
    running.worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_scavenge_stops_during_a_pause_and_continues_after_the_resume() {
    let rig = Rig::new(quick_world(310));
    submit(&rig, &throttled_scavenge(1)).await;
    let running = spawn(&rig, 0);

    rig.until("TaskStarted", 1).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(running_scavenges(&rig).len(), 1);

    rig.append(PauseRequested::default().into(), 2).await;
    rig.until("TaskEnded", 1).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(running_scavenges(&rig), []);

    // The stopped scavenge is started again, in addition to one for each node.
    rig.append(ResumeRequested::default().into(), 3).await;
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.count("TaskStarted"), 5, "{stream}");
    running.worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_scavenge_outlives_its_worker_and_the_next_worker_waits_for_it() {
    for is_graceful in [false, true] {
        let rig = Rig::new(quick_world(311));
        let truth = rig.watch_truth();
        submit(&rig, &throttled_scavenge(2)).await;
        let first = spawn(&rig, 0);

        rig.until("TaskStarted", 1).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        let before = running_scavenges(&rig);
        if is_graceful {
            first.stop.send(Stop::AtSafePoint).unwrap();
            tokio::time::timeout(Duration::from_secs(10), first.worker)
                .await
                .expect("the worker exits without waiting for the scavenge")
                .unwrap()
                .unwrap();
        } else {
            first.worker.abort();
        }

        let second = spawn(&rig, 1);
        rig.until("WorkerAssigned", 2).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(before.len(), 1, "graceful: {is_graceful}");
        assert_eq!(running_scavenges(&rig), before, "graceful: {is_graceful}");

        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_eq!(truth.check(), vec![0; 4], "{stream}");
        assert_eq!(stream.count("TaskStarted"), 4, "{stream}");
        second.worker.abort();
    }
}
