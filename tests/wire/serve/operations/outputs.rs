//! For each operation and phase, every output reports a voter that was stopped from outside. The page renders the
//! `notices` of `/api/clusters`.

use esdb_rollout::event::PauseRequested;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Working,
    Paused,
    AtAGate,
    Parked,
}

/// Runs an update until `phase`, stops a follower from outside, and checks every output.
async fn check(mut request: Value, phase: Phase) {
    let case = format!("{} {phase:?}", request["strategy"]);
    if phase == Phase::AtAGate {
        request["gates"] = json!(["afterFirst"]);
    }

    // A failing hook parks the update.
    let hook = if phase == Phase::Parked { Some("refuse") } else { None };
    let mut world = quick_world(520);
    if request.get("targetInstanceType").is_some() {
        // Beside a stopped voter, a resize fails as soon as its node is back.
        world.ec2_start = Duration::from_secs(60);
    }

    let mut running = Running::start(Rig::new(world), request, hook).await;
    let reached = match phase {
        Phase::Working | Phase::Paused => "Tagged",
        Phase::AtAGate => "ApprovalAwaited",
        Phase::Parked => "UpdateParked",
    };

    running.rig.until(reached, 1).await;
    if phase == Phase::Paused {
        running.rig.append(PauseRequested::default().into(), 2).await;
    }

    let follower = (running.rig.world.with(|w| w.leader()).unwrap() + 1) % 3;
    let node = format!("esdb-{}", follower + 1);
    let instance = running.rig.world.with(|w| w.instance_of(follower).clone());
    running.rig.fleet.stop(&instance).await.unwrap();
    sleep(Duration::from_secs(30)).await;

    let title = format!("{node} is DOWN");
    let message = "this update did not stop it";
    let alerts = running.inbox.0.lock().unwrap().clone();
    let alert = alerts.iter().find(|alert| alert.code.as_deref() == Some("voterDown"));
    let alert = alert.unwrap_or_else(|| panic!("{case}: {alerts:#?}"));
    assert_contains(&format!("{}\n{}", alert.subject, alert.text), &[&title, message, instance.as_str()]);

    let rig = &running.rig;
    let status = observe(rig.update, esdb_rollout::cli::Client::new(&config(), &*rig.log, &*rig.clock))
        .await
        .unwrap()
        .status(&*rig.clock);
    assert_contains(&status.to_string(), &[&title, message, instance.as_str(), "voterDown"]);
    assert_lacks(&status.to_string(), &["no node is down", " left"]);

    let cluster = running.open_page().await;
    let update = running.served.json(&format!("/api/updates/{}", running.rig.update)).await;
    for output in [&json!(status), &json!(alert), &cluster, &cluster["update"], &update] {
        let notice = &output["notices"][0];
        let fields = ["code", "severity", "node", "title"].map(|key| notice[key].as_str().unwrap_or_default());
        assert_eq!(fields, ["voterDown", "alert", &node, &title], "{case}: {output}");
    }
    assert!(update["notRunning"].as_array().unwrap().contains(&json!(node)), "{case}: {update}");
    assert_contains(&running.text("/api/updates/ID/report").await, &[&title, message]);

    let metric = format!("node=\"{node}\",code=\"voterDown\"}} 1\n");
    assert_contains(&running.text("/metrics").await, &[&metric]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn every_output_reports_a_stopped_voter_in_every_operation_and_phase() {
    let requests = [
        json!({ "strategy": "Ec2InstanceTypeUpdate", "targetInstanceType": "m6i.xlarge" }),
        json!({ "strategy": "Ec2InstanceRestart" }),
        json!({ "strategy": "Ec2InstanceReboot" }),
        json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } }),
        command("tune"),
    ];
    std::thread::scope(|scope| {
        for request in requests {
            scope.spawn(move || {
                for phase in [Phase::Working, Phase::Paused, Phase::AtAGate, Phase::Parked] {
                    let runtime = esdb_rollout_rig::seeded::runtime::Builder::new_current_thread()
                        .enable_all()
                        .start_paused(true)
                        .build();
                    runtime.unwrap().block_on(check(request.clone(), phase));
                }
            });
        }
    });
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_command_that_is_named_like_a_phase_is_shown_as_running() {
    let running = Running::start(Rig::new(quick_world(521)), command("pending"), None).await;
    assert_eq!(json!(running.status_at("taskRuns").await)["nodes"][0]["phase"], "running pending");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_reclaimed_space_is_served_and_notified() {
    let request = json!({ "strategy": "Scavenge", "nodes": [FIRST_NODE] });
    let mut running = Running::start(Rig::new(quick_world(522)), request, None).await;
    assert_contains(&running.message("ended").await.text, &["disk space: the cluster reclaimed"]);

    let update = running.open_page().await["update"].take();
    assert!(update["reclaimedBytes"].is_i64(), "{update}");
    assert!(update["endedAt"].is_string(), "{update}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_suspended_group_is_in_every_output() {
    let rig = Rig::new(quick_world(523));
    rig.world.with(|w| _ = w.add_to_group("esdb", 0..4));
    let request = json!({ "strategy": "Ec2InstanceRestart", "gates": ["afterFirst"] });
    let mut running = Running::start(rig, request, None).await;

    let notice = "Auto Scaling group esdb is suspended";
    assert_contains(&running.message("needsPerson").await.text, &[notice]);
    assert_contains(&running.status_at("approvalAwaited").await.to_string(), &[notice]);

    let cluster = running.open_page().await;
    assert_eq!(cluster["update"]["suspendedGroups"], json!(["esdb"]));
    assert_contains(&cluster["notices"].to_string(), &[notice]);
    assert_contains(&running.text("/api/updates/ID/report").await, &[notice]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_page_recommends_no_resume_and_draws_the_outage_while_a_voter_is_down() {
    let mut running =
        Running::start(Rig::new(quick_world(524)), json!({ "targetInstanceType": "m6i.xlarge" }), None).await;
    running.rig.until("InstanceStopped", 1).await;
    running.rig.append(PauseRequested::default().into(), 2).await;
    running.status_at("paused").await;

    // The first node is the page's only seed.
    running.rig.world.with(|w| w.restart_from_inside(if w.leader() == Some(1) { 2 } else { 1 }, HOUR));
    sleep(Duration::from_secs(200)).await;

    let cluster = running.open_page().await;
    let update = &cluster["update"];
    assert_lacks(update["does"]["resume"].as_str().unwrap(), &["be resized"]);
    assert_eq!(cluster["attention"], "alert");
    assert_eq!(update["state"], "paused");
    assert_eq!(update["recommended"], Value::Null);
    assert_contains(&running.text("/api/updates/ID/timeline").await, &["<rect class=\"down\"", "m6i.large, 3m2"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_page_says_that_a_pause_at_a_gate_needs_both_commands() {
    let request = json!({ "targetInstanceType": "m6i.xlarge", "gates": ["afterFirst"], "by": "ann" });
    let mut running = Running::start(Rig::new(quick_world(524)), request, None).await;
    running.status_at("approvalAwaited").await;
    running.rig.append(PauseRequested::default().into(), 2).await;
    running.status_at("paused").await;

    let cluster = running.open_page().await;
    let update = &cluster["update"];
    let does = &update["does"];
    assert_eq!(cluster["attention"], "approval");
    assert_eq!(update["recommended"], "resume");
    assert_contains(does["resume"].as_str().unwrap(), &["still needs the approval"]);
    assert_contains(does["approve"].as_str().unwrap(), &["will stay paused", "remaining nodes"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_lists_each_nodes_types_in_the_order_of_the_current_roles() {
    let request = json!({ "targetInstanceType": "m6i.xlarge,esdb-4=m6i.2xlarge" });
    let mut running = Running::start(Rig::new(quick_world(524)), request, None).await;
    running.status_at("completed").await;

    let leader = format!("esdb-{}", running.rig.world.with(|w| w.leader()).unwrap() + 1);
    let step = |node: &str, role: &str, from: &str| {
        json!({
            "node": node,
            "role": role,
            "fromType": from,
            "toType": "m6i.large",
        })
    };
    let mut expected = vec![step("esdb-4", "ReadOnlyReplica", "m6i.2xlarge")];
    let followers = ["esdb-1", "esdb-2", "esdb-3"].into_iter().filter(|node| *node != leader);
    expected.extend(followers.map(|node| step(node, "Follower", "m6i.xlarge")));
    expected.push(step(&leader, "Leader", "m6i.xlarge"));

    let update = &running.open_page().await["update"];
    assert_eq!(update["rollbackSteps"], json!(expected));
    assert_contains(
        update["does"]["rollback"].as_str().unwrap(),
        &[&format!("When its turn comes, {leader} will resign"), "A separate update will do this."],
    );

    let path = format!("/api/updates/{}/rollback-plan", running.rig.update);
    let (_, plan) = running.served.send(Method::POST, &path, &json!({})).await;
    let nodes = |steps: &[Value]| Vec::from_iter(steps.iter().map(|step| step["node"].clone()));
    assert_eq!(nodes(plan["steps"].as_array().unwrap()), nodes(&expected), "{plan}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_list_of_updates_names_a_fallback_type_that_was_used() {
    let code = "InsufficientInstanceCapacity".into();
    let faults = vec![Fault::StartFails { instance_type: "m6i.xlarge".into(), code, times: u32::MAX }];
    let request = json!({ "targetInstanceType": "m6i.xlarge", "fallbackTypes": ["m6i.2xlarge"] });
    let mut running = Running::start(Rig::new(WorldConfig { faults, ..quick_world(524) }), request, None).await;
    running.status_at("completed").await;

    running.open_page().await;
    let listed = running.served.until("/api/updates", is_complete).await;
    assert_eq!(listed["updates"][0]["what"], "resize to m6i.xlarge, but 4 nodes got m6i.2xlarge");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_page_says_that_a_resume_overwrites_an_external_change_of_an_unfinished_node() {
    let mut config = quick_world(525);
    config.faults.push(Fault::SomebodyChangesType { to: "m6i.2xlarge".into() });
    let mut running = Running::start(Rig::new(config), json!({ "targetInstanceType": "m6i.xlarge" }), None).await;
    running.status_at("paused").await;

    let cluster = running.open_page().await;
    let effect = cluster["update"]["does"]["resume"].as_str().unwrap();
    assert_contains(effect, &["esdb-4 to m6i.2xlarge will be overwritten with m6i.xlarge"]);
}
