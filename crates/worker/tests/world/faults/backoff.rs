//! EC2 calls that fail: which ones are retried after a backoff, and when the retries stop.

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_throttled_reboot_is_retried() {
    let mut config = quick_world(65);
    config.faults.push(Fault::StaysSilent { node: REPLICA, for_: None });
    let mut rig = Rig::new(config);
    *FaultyEc2::install(&mut rig, &[]).reboots.lock().unwrap() = vec!["RequestLimitExceeded"; 2];

    let stream = play(&rig, request_with(json!({ "onSilentNode": "reboot" })), async {}).await;
    assert_eq!(ended_as(&stream), "completed");
    assert_eq!(stream.count("InstanceRebootRequested"), 3);
    assert_eq!(stream.count("InstanceRebooted"), 1);
}

/// EC2 throttles every reboot call, and meanwhile an operator repairs the node.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_reboot_that_is_no_longer_needed_is_not_retried() {
    for repair in ["stopped", "rebooted, and seen by the other nodes first"] {
        let mut config = quick_world(65);
        config.faults.push(Fault::StaysSilent { node: REPLICA, for_: None });
        let mut rig = Rig::new(config);
        *FaultyEc2::install(&mut rig, &[]).reboots.lock().unwrap() = vec!["RequestLimitExceeded"; 10];
        let faulty_nodes = FaultyNodes::install(&mut rig, PriorityBehavior::Applies);

        let intervene = async {
            rig.until("InstanceRebootRequested", 6).await;
            let id = rig.world.with(|w| w.instance_of(REPLICA).clone());
            let address = rig.world.with(|w| w.address(REPLICA).clone());
            rig.world.with(|w| w.cease_faults());

            if repair == "stopped" {
                rig.world.with(|w| w.stop_instances(&[id])).unwrap();
            } else {
                *faulty_nodes.unreachable.lock().unwrap() = Some(address);
                rig.world.with(|w| w.reboot_instance(&id)).unwrap();
                tokio::time::sleep(seconds(60)).await;
                *faulty_nodes.unreachable.lock().unwrap() = None;
            }
        };

        let request = request_with(json!({ "onSilentNode": "reboot", "nodes": ["esdb-4"] }));
        let stream = play_unwatched(&rig, request, intervene).await;
        assert_eq!(ended_as(&stream), "completed", "{repair}");
        assert_eq!(stream.count("InstanceRebootRequested"), 6, "{repair}");
    }
}

/// A rejected reboot has no effect, so the worker does not wait for one.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_rejected_reboot_is_retried_with_new_credentials_or_parks_immediately() {
    for (code, reboots) in [("ExpiredToken", 2), ("UnauthorizedOperation", 1)] {
        let is_retried = reboots > 1;
        let mut config = quick_world(70);
        config.faults.push(Fault::StaysSilent { node: REPLICA, for_: None });
        let mut rig = Rig::new(config);
        *FaultyEc2::install(&mut rig, &[]).reboots.lock().unwrap() = vec![code];

        let intervene = async {
            rig.until("InstanceRebootRequested", 1).await;
            let requested_at = rig.clock.now();

            if is_retried {
                rig.until("InstanceRebooted", 1).await;
            } else {
                until_parked(&rig, "nodeSilent").await;
                let found = rig.read().await.state().parked.clone().unwrap().found;
                assert!(found.contains(code), "{found}");

                // An operator reboots the instance manually.
                rig.world.with(|w| {
                    let id = w.instance_of(REPLICA).clone();
                    w.reboot_instance(&id).unwrap();
                });
            }
            assert!(rig.clock.now().since(requested_at) < seconds(60), "{code}: {}", rig.read().await);
        };

        let stream = play(&rig, request_with(json!({ "onSilentNode": "reboot" })), intervene).await;
        assert_eq!(ended_as(&stream), "completed", "{code}");
        assert_eq!(stream.count("InstanceRebootRequested"), reboots, "{code}");
    }
}

/// The new type has no capacity, and the permission to restore the old type is gone. Only the new type can be retried.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_whose_old_type_cannot_be_restored_is_started_with_the_new_type() {
    let mut config = quick_world(63);
    let code = "InsufficientInstanceCapacity".to_owned();
    config.faults.push(Fault::StartFails { instance_type: TARGET.into(), code, times: 5 });
    let mut rig = Rig::new(config);
    let faulty = FaultyEc2::install(&mut rig, &[]);
    *faulty.denied_type.lock().unwrap() = Some("m6i.large".into());

    let stream = play(&rig, request_with(json!({ "nodes": ["esdb-1"] })), async {}).await;
    let events = stream.lines();
    assert_eq!(ended_as(&stream), "completed", "{events}");

    let count =
        |event: &str, text: &str| events.lines().filter(|line| line.contains(event) && line.contains(text)).count();
    assert_ne!(count("UpdateParked", "instanceWillNotStart"), 0, "{events}");

    // The new type fails to start five times for lack of capacity: three times at first, and twice between the denied
    // attempts to restore the old type. The next start succeeds.
    assert_eq!(count("InstanceStartFailed", TARGET), 5, "{events}");
    assert_eq!(count("InstanceStartFailed", "m6i.large"), 5, "{events}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn each_process_gets_one_turn_to_start_a_node() {
    for code in ["UnauthorizedOperation", "ExpiredToken"] {
        let rig = Rig::new(quick_world(71));
        let spawn = |number: u128, start_error| {
            let mut worker_rig = rig.share();
            *FaultyEc2::install(&mut worker_rig, &[]).starts.lock().unwrap() = start_error;
            let mut worker = worker_rig.worker(number);
            worker.writer.worker = format!("w{number}").as_str().into();
            rig.spawn_worker(worker)
        };
        let count = async |event| rig.read().await.count(event);

        // EC2 refuses the starts of both workers.
        rig.append(request_with(json!({ "nodes": ["esdb-2"] })).into(), 1).await;
        let _refused = [spawn(1, Some(code)), spawn(2, Some(code))];

        // Each gets the update once, and the last one keeps retrying.
        tokio::time::sleep(seconds(1200)).await;
        let starts = count("InstanceStartRequested").await;
        tokio::time::sleep(seconds(400)).await;
        assert!(count("InstanceStartRequested").await > starts, "{code}: the start is not retried");
        assert_eq!(count("WorkerAssigned").await, 2, "{code}");

        // A third worker, which may start instances, takes over and starts the node within seconds.
        rig.until("InstanceStartFailed", count("InstanceStartFailed").await + 1).await;
        let _permitted = spawn(3, None);
        tokio::time::sleep(seconds(20)).await;
        let state = rig.world.with(|w| w.instance_state(1));
        assert_eq!(state, InstanceState::Running, "{code}: {}", rig.read().await);

        rig.until_end(LIMIT).await;
        assert_eq!(count("WorkerAssigned").await, 3);
    }
}
