//! Tests that an update reports drift with the types that the simulated instances really have, wherever it shows its
//! result.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::config::notify::Occasion;
use esdb_rollout::domain::ids::{NodeName, Revision};
use esdb_rollout::domain::instance::ACCEPTS_TAG;
use esdb_rollout::event::{CancelRequested, CheckOutcome, Event, RollbackRequested, UpdateRequested};
use esdb_rollout::notify::{Addressee, Message, NotTaken, Notifier, Receiver};
use esdb_rollout::report::render;
use esdb_rollout::sim::model::Fault;
use esdb_rollout::store::reads::read_all;
use esdb_rollout::views::plan::{has_passed, passed_parts};
use esdb_rollout::views::timeline::Line;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::update::History;
use esdb_rollout_rig::{Rig, quick_world, request};
use serde_json::json;
use tokio::sync::{mpsc, watch};

const LIMIT: Duration = Duration::from_secs(2 * 3600);
const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";
const FALLBACK: &str = "m5.xlarge";

/// A cluster whose instances have Terraform's client token and no tag.
fn launched_by_terraform(faults: Vec<Fault>) -> Rig {
    let mut config = quick_world(61);
    config.offered_types.push((FALLBACK.into(), "x86_64".into()));
    config.faults = faults;
    let rig = Rig::new(config);
    rig.world.with(|w| (0..w.node_count()).for_each(|n| w.set_client_token(n, "terraform-2026010100000001")));
    rig
}

async fn status(rig: &Rig) -> (UpdateStatus, History) {
    let events = read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap();
    let history: History = events.iter().map(|event| decode(event, rig.clock.now())).collect();
    (UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), rig.clock.wall()), history)
}

struct Forwards(mpsc::UnboundedSender<Message>);

#[async_trait]
impl Receiver for Forwards {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        self.0.send(message.clone()).map(|()| "ok".into()).map_err(|error| NotTaken::Never(error.to_string()))
    }
}

/// Starts a notifier that forwards the message about the update's end. It runs until `ending` changes.
fn spawn_notifier(rig: &Rig, ending: watch::Receiver<bool>) -> mpsc::UnboundedReceiver<Message> {
    let (sender, messages) = mpsc::unbounded_channel();
    let receiver = Arc::new(Forwards(sender));
    let on = [Occasion::Ended].into();
    let notifier = Notifier {
        changes: Default::default(),
        writer: rig.worker(0).writer,
        clusters: vec!["prod".into()],
        log: rig.log.clone(),
        clock: rig.clock.clone(),
        addressees: vec![Addressee { name: "test".into(), clusters: [].into(), on, receiver }],
        heartbeat: None,
    };
    tokio::spawn(notifier.run(ending));
    messages
}

/// Runs a resize, and appends `command` after the first node. Checks every output against the simulated instances, and
/// returns their sorted types.
async fn resize(rig: &Rig, request: UpdateRequested, command: Option<Event>) -> Vec<String> {
    let (_end, ending) = watch::channel(false);
    let mut messages = spawn_notifier(rig, ending);
    let waiver = json!({ "answers": 0, "check": "infrastructureAsCode", "by": "ada", "why": "applies are held" });
    rig.append(request.into(), 1).await;
    rig.append(Event::CheckWaived(serde_json::from_value(waiver).unwrap()), 3).await;
    let _worker = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;
    let running = status(rig).await.0.to_string();
    assert!(running.contains("Terraform manages these instances. Do not apply it until"), "{running}");

    if let Some(command) = command {
        rig.append(command, 2).await;
    }

    let stream = rig.until_end(LIMIT).await;
    let message = tokio::time::timeout(LIMIT, messages.recv()).await.unwrap().unwrap();

    let (account, history) = status(rig).await;
    let text = account.to_string();
    let json = json!(account);
    let report = render(&account, &stream, rig.clock.wall(), None);
    let instances: Vec<(String, String)> = rig
        .world
        .with(|w| (0..w.node_count()).map(|n| (w.instance_of(n).to_string(), w.instance_type(n).to_owned())).collect());

    // The status has a heading, and one line for each instance.
    let from_heading = text.lines().skip_while(|line| !line.starts_with("DRIFT: "));
    let drift_lines =
        Vec::from_iter(from_heading.take_while(|line| line.starts_with("DRIFT: ") || line.starts_with("  ")));
    assert_eq!(drift_lines.len(), 1 + instances.len(), "{text}");

    // The status, the report and the notification name each instance with its type.
    for output in [&drift_lines.join("\n"), &report, &message.text] {
        assert!(output.contains("Terraform manages these instances. Before the next apply"), "{output}");
        for (n, (id, actual)) in instances.iter().enumerate() {
            assert!(output.contains(&format!("esdb-{} ({id}): {actual}, ", n + 1)), "{output}\n{stream}");
        }
    }

    // The JSON of the status and of the notification has the same facts.
    let (id, actual) = &instances[3];
    let replica = json!({ "node": "esdb-4", "tool": "Terraform", "instance": id, "fromType": OLD, "type": actual });
    assert_eq!(&json["drift"]["nodes"][3], &replica);
    assert_eq!(&json!(message)["drift"], &json["drift"]);

    let mut rows = history.recorded().iter().map(|event| Line::in_history(event, &history));
    assert!(rows.any(|row| row.type_name == "UpdatePlanned" && row.essence.contains("managed by Terraform")));

    let mut types: Vec<String> = instances.into_iter().map(|(_, actual)| actual).collect();
    types.sort();
    types
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_fallback_is_reported_with_the_type_that_started() {
    let code = "InsufficientInstanceCapacity".into();
    let rig = launched_by_terraform(vec![Fault::StartFails { instance_type: TARGET.into(), code, times: u32::MAX }]);
    let request = UpdateRequested { fallback_types: Some(vec![FALLBACK.into()]), ..request(TARGET) };
    assert_eq!(resize(&rig, request, None).await, [FALLBACK; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancelled_update_reports_mixed_types() {
    let cancel = CancelRequested::default().into();
    let types = resize(&launched_by_terraform(vec![]), request(TARGET), Some(cancel)).await;
    assert_eq!(types[0], OLD);
    assert_eq!(types[3], TARGET);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_reports_the_restored_types() {
    let rollback = RollbackRequested::default().into();
    assert_eq!(resize(&launched_by_terraform(vec![]), request(TARGET), Some(rollback)).await, [OLD; 4]);
}

/// Puts all nodes into a suspended group, and starts a resize of `nodes`. Returns the worker.
async fn resize_suspended_group(rig: &Rig, nodes: Option<Vec<NodeName>>) -> impl Sized {
    rig.world.with(|w| {
        w.add_to_group("db", 0..4);
        w.suspend_processes("db", &[]).unwrap();
    });
    rig.append(UpdateRequested { nodes, ..request(TARGET) }.into(), 1).await;
    let waiver = json!({ "answers": 0, "check": "autoScalingGroup", "why": "the group is suspended" });
    rig.append(Event::CheckWaived(serde_json::from_value(waiver).unwrap()), 2).await;
    rig.spawn(0)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_launch_template_is_given_one_type() {
    for (nodes, expected) in [
        (
            None,
            "Set m6i.xlarge in the launch template of Auto Scaling group db (or in the overrides of its mixed instances policy, if it has one) and in the Terraform code",
        ),
        (Some(vec!["esdb-4".into()]), "group db have different types (m6i.large, m6i.xlarge)"),
    ] {
        let rig = launched_by_terraform(vec![]);
        let _worker = resize_suspended_group(&rig, nodes).await;

        let stream = rig.until_end(LIMIT).await;
        let text = status(&rig).await.0.to_string();
        assert!(text.contains(expected), "{text}\n{stream}");
        assert!(text.contains("Do not start an instance refresh"), "{text}\n{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_asks_for_no_new_type_in_the_launch_template() {
    let rig = launched_by_terraform(vec![]);
    let _worker = resize_suspended_group(&rig, None).await;
    rig.until("NodeUpdated", 1).await;
    rig.append(RollbackRequested::default().into(), 3).await;

    rig.until_end(LIMIT).await;
    let drift = status(&rig).await.0.progress.drift.unwrap();
    assert_eq!(
        drift.message,
        "The members of Auto Scaling group db have the same types as before. If you changed its launch template for \
         this update, change it back."
    );
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_restart_causes_no_drift() {
    let rig = launched_by_terraform(vec![]);
    let restart = serde_json::from_value(json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" })).unwrap();
    let stream = rig.run_to_end(restart, LIMIT).await;
    assert!(stream.state().plan.as_ref().unwrap().checks.iter().all(|check| check.code != "infrastructureAsCode"));
    assert_eq!(status(&rig).await.0.progress.drift, None);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_plan_warns_of_a_client_token_without_changing_its_digest() {
    for is_tagged in [false, true] {
        let rig = Rig::new(quick_world(62));
        if is_tagged {
            rig.world.with(|w| w.facts_mut().instances[3].details.tags.insert("ManagedBy".into(), "pulumi".into()));
        }

        let cluster = rig.worker(0).clusters.values().next().unwrap().clone();
        let plan = async |token: &str| {
            rig.world.with(|w| [0, 3].map(|n| w.set_client_token(n, token)));
            let plan = rig.preview(&cluster, &request(TARGET), &[]).await.assessment.plan.unwrap();
            (plan.digest, plan.checks.into_iter().find(|check| check.code == "infrastructureAsCode").unwrap())
        };

        let (digest_before, check) = plan("3f1c-by-hand").await;
        assert_eq!(check.outcome == Some(CheckOutcome::Failed), is_tagged, "{check:?}");
        assert_eq!(passed_parts(&check).0, "no infrastructure as code recognised");

        let (digest_after, check) = plan("terraform-1").await;
        let found = if is_tagged { "esdb-4 managed by Pulumi; esdb-1" } else { "esdb-1, esdb-4" };
        assert_eq!(check.found, format!("{found} managed by Terraform"));
        assert!(check.remedy.unwrap().contains("Planned: esdb-1 = m6i.xlarge, esdb-4 = m6i.xlarge."));
        assert_eq!(digest_before, digest_after);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_owner_of_a_stack_is_never_told_just_to_edit_the_type() {
    let stack = ("aws:cloudformation:stack-name", "db");
    let terraform = ("ManagedBy", "Terraform");

    // The tags of every instance, and whether the instances are in an Auto Scaling group.
    for (tags, is_in_group) in [(vec![stack], false), (vec![terraform, stack], true), (vec![("IaC", "cdk")], false)] {
        let rig = Rig::new(quick_world(61));
        let nodes = Some(vec!["esdb-4".into()]);
        let tags = tags.iter().map(|(key, value)| (key.to_string(), value.to_string()));
        rig.world.with(|w| w.facts_mut().instances.iter_mut().for_each(|i| i.details.tags.extend(tags.clone())));

        let stream = if is_in_group {
            let _worker = resize_suspended_group(&rig, nodes).await;
            rig.until_end(LIMIT).await
        } else {
            rig.run_to_end(UpdateRequested { nodes, ..request(TARGET) }, LIMIT).await
        };

        let checks = stream.state().plan.clone().unwrap().checks;
        let check = checks.into_iter().find(|check| check.code == "infrastructureAsCode");
        for advice in [check.unwrap().remedy.unwrap(), status(&rig).await.0.progress.drift.unwrap().message] {
            assert!(advice.contains("UpdatePolicy"), "{advice}");
            assert!(advice.contains("no change set that replaces"), "{advice}");
            assert!(!advice.contains("next apply"), "{advice}");
            assert!(!advice.contains("launch template"), "{advice}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_tag_counts_as_a_pass_and_leaves_the_drift_to_json() {
    let rig = launched_by_terraform(Vec::new());
    let accepts = [(ACCEPTS_TAG.to_owned(), "infrastructureAsCode".to_owned())];
    rig.world.with(|w| w.facts_mut().instances.iter_mut().for_each(|i| i.details.tags.extend(accepts.clone())));

    let _worker = rig.spawn(0);
    rig.append(request(TARGET).into(), 1).await;
    rig.until("NodeUpdated", 1).await;
    assert!(!status(&rig).await.0.to_string().contains("WAIVED"));

    let stream = rig.until_end(LIMIT).await;
    let (account, _) = status(&rig).await;
    let text = account.to_string();
    assert!(!text.contains("Terraform"), "{text}");
    assert_eq!(json!(account)["drift"]["ignored"], true);
    assert_eq!(json!(account)["drift"]["nodes"][3]["type"], TARGET);
    assert!(!render(&account, &stream, rig.clock.wall(), None).contains("Waived"));

    let checks = &stream.state().plan.as_ref().unwrap().checks;
    let check = checks.iter().find(|check| check.code == "infrastructureAsCode").unwrap();
    assert!(has_passed(check) && check.waived_by.is_some(), "{check:?}");
}
