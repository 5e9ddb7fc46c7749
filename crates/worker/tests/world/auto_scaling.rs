//! Members of Auto Scaling groups: the preflight checks, the suspension, a lifted suspension, and the resume. Unless it
//! is suspended, the simulated group terminates any member that is down.

mod members_down;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::{GroupAccess, InstanceRefresh, ScheduledAction};
use esdb_rollout_core::domain::ids::Revision;
use esdb_rollout_core::domain::instance::{HOLD_TAG, InstanceState};
use esdb_rollout_core::event::{CancelRequested, CheckOutcome, CheckWaived, RetryRequested, RollbackRequested, Spec};
use esdb_rollout_core::plan::Waiver;
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, with_group_access};
use esdb_rollout_sim::world::{GroupSettings, World};
use esdb_rollout_worker::{Neighbours, Stop, preview};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

const GROUP: &str = "esdb-prod";
const MINUTE: Duration = Duration::from_secs(60);
const REPLICA: usize = 3;

/// The lifecycle state of a member that its group is about to terminate.
const LEAVING: &str = "Terminating:Wait";

/// The processes that a group's owner suspends, so that the worker need not.
const BY_OWNER: [&str; 2] = ["HealthCheck", "ReplaceUnhealthy"];

/// The processes that the worker suspends.
const OURS: [&str; 5] = ["AZRebalance", "HealthCheck", "InstanceRefresh", "ReplaceUnhealthy", "Terminate"];

fn group(w: &mut World) -> &mut GroupSettings {
    w.group_mut(GROUP).unwrap()
}

/// Replaces the group's suspended processes. An empty list lifts the suspension.
fn suspend(w: &mut World, processes: &[&str]) {
    group(w).suspended = processes.iter().map(|process| (*process).to_owned()).collect();
}

fn deny(w: &mut World, action: &str) {
    w.facts_mut().denied.insert(action.into());
}

fn request() -> serde_json::Value {
    json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" })
}

/// A cluster whose four nodes are in one group with a load balancer.
fn cluster(prepare: impl FnOnce(&mut World)) -> Rig {
    let rig = Rig::new(quick_world(700));
    rig.world.with(|w| {
        w.add_to_group(GROUP, 0..4).load_balancer = true;
        prepare(w);
    });
    rig
}

/// A resize with its worker.
struct Resize {
    rig: Rig,
    _stop: watch::Sender<Stop>,
}

impl Resize {
    async fn start(access: GroupAccess, prepare: impl FnOnce(&mut World)) -> Self {
        Self::of(request(), access, prepare).await
    }

    /// Appends the request `data` and starts a worker. With `GroupAccess::Refuse`, it also waives the group's check.
    async fn of(data: serde_json::Value, access: GroupAccess, prepare: impl FnOnce(&mut World)) -> Self {
        let rig = cluster(prepare);

        let id = uuid::Uuid::from_u128(1);
        let event = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();

        if access == GroupAccess::Refuse {
            let waiver = CheckWaived {
                answers: Revision(0),
                check: Some("autoScalingGroup".into()),
                node: None,
                until: None,
                by: None,
                why: Some("the owner suspends it".into()),
            };
            rig.append(waiver.into(), 99).await;
        }

        let (_, _stop) = rig.spawn_worker(with_group_access(rig.worker(0), access));
        Self { rig, _stop }
    }

    /// Waits, then checks the verdict or park code, the number of resized nodes, and the suspended processes. Also
    /// checks that every instance runs.
    async fn expect(&self, wait: Duration, status: &str, resized: usize, suspended: &[&str]) -> Snapshot {
        sleep(wait).await;

        let stream = self.rig.read().await;
        let parked = stream.state().parked.as_ref().map(|parked| parked.code.as_str());
        assert_eq!(parked.unwrap_or(stream.verdict()), status);

        let expected: BTreeSet<String> = suspended.iter().map(|process| (*process).to_owned()).collect();
        assert_eq!(self.rig.world.with(|w| group(w).suspended.clone()), expected);

        let states = self.rig.world.with(|w| [0, 1, 2, 3].map(|n| w.instance_state(n)));
        assert_eq!(states, [InstanceState::Running; 4]);
        assert_eq!(self.rig.world.with(|w| (0..4).filter(|n| w.instance_type(*n) == "m6i.xlarge").count()), resized);
        stream
    }

    async fn retry(&self) {
        let answers = self.rig.read().await.state().parked_at.unwrap();
        let retry = RetryRequested { answers, check: None, node: None, until: None, by: None, why: None };
        self.rig.append(retry.into(), 100 + u128::from(answers.0)).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_the_processes_that_the_update_suspended_are_resumed() {
    let by_owner = ["HealthCheck", "ScheduledActions"];
    let resize = Resize::start(GroupAccess::Suspend, |w| suspend(w, &by_owner)).await;
    let stream = resize.expect(10 * MINUTE, "completed", 4, &by_owner).await;

    // An older worker treats an unknown event as an invalid history, and then stops no node.
    let position = |name: &str| stream.lines().find(name).unwrap();
    assert!(position("GroupObserved") < position("NodeSelected"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_target_group_that_no_load_balancer_uses_does_not_prevent_the_resume() {
    let resize = Resize::start(GroupAccess::Suspend, |w| group(w).target_group_is_unused = true).await;
    resize.expect(20 * MINUTE, "completed", 4, &[]).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_group_that_its_owner_suspended_needs_only_read_permissions() {
    for access in [GroupAccess::ReadOnly, GroupAccess::Suspend] {
        let resize = Resize::start(access, |w| {
            suspend(w, &BY_OWNER);
            ["SuspendProcesses", "ResumeProcesses"].iter().for_each(|action| deny(w, action));
        });
        resize.await.expect(5 * MINUTE, "completed", 4, &BY_OWNER).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_the_permission_to_suspend_no_node_is_stopped_until_the_owner_suspends() {
    let resize = Resize::start(GroupAccess::Suspend, |w| deny(w, "SuspendProcesses")).await;
    resize.expect(3 * MINUTE, "groupNotSuspended", 0, &[]).await;

    resize.retry().await;
    resize.expect(3 * MINUTE, "groupNotSuspended", 0, &[]).await;

    resize.rig.world.with(|w| suspend(w, &BY_OWNER));
    resize.expect(5 * MINUTE, "completed", 4, &BY_OWNER).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_lift_while_a_node_is_stopped_is_undone_and_stops_the_update() {
    let keep_replica_stopped =
        |w: &mut World| _ = w.facts_mut().instances[REPLICA].details.tags.insert(HOLD_TAG.into(), "1".into());
    let resize = Resize::start(GroupAccess::Suspend, keep_replica_stopped).await;

    resize.rig.until("InstanceStopped", 1).await;
    resize.rig.world.with(|w| {
        suspend(w, &[]);
        w.set_member_health(REPLICA, false);
    });
    resize.expect(3 * MINUTE, "groupSuspensionLifted", 1, &OURS).await;
    resize.retry().await;

    // Resuming now would terminate the member that was marked.
    let stream = resize.expect(15 * MINUTE, "groupNotResumed", 4, &OURS).await;
    assert!(stream.state().parked.as_ref().unwrap().found.contains("set-instance-health"));

    resize.rig.world.with(|w| w.set_member_health(REPLICA, true));
    resize.expect(MINUTE, "completed", 4, &[]).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_alert_of_a_lift_stays_open_until_it_is_acknowledged() {
    let mut request = request();
    request["dwellSeconds"] = json!(600);
    let resize = Resize::of(request, GroupAccess::Suspend, |_| {}).await;

    resize.rig.until("InstanceStopped", 1).await;
    resize.rig.world.with(|w| suspend(w, &[]));
    resize.expect(3 * MINUTE, "groupSuspensionLifted", 1, &OURS).await;

    resize.retry().await;
    resize.expect(MINUTE, "running", 1, &OURS).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_lift_stops_a_canarys_elections_and_parks_with_the_priority_restored() {
    // The event and count after which the suspension is lifted, and whether a priority has been changed by then.
    let rows = [("InstanceStopped", 2, false), ("ElectionPriorityRequested", 1, true)];

    for (event, count, has_changed_priority) in rows {
        let mut request = request();
        request["canary"] = json!({ "seconds": 10 });
        let resize = Resize::of(request, GroupAccess::Suspend, |w| group(w).load_balancer = false).await;
        while resize.rig.read().await.lines().matches(event).count() < count {
            sleep(Duration::from_millis(100)).await;
        }

        resize.rig.world.with(|w| suspend(w, &[]));
        let stream = resize.expect(5 * MINUTE, "groupSuspensionLifted", 2, &OURS).await;

        // An election may precede the lift, but none follows it.
        let lifted_at = stream.of_type("GroupSuspensionLifted").last().unwrap().revision;
        let elections = stream.of_type("ElectionRequested");
        assert!(elections.iter().all(|election| election.revision < lifted_at), "{stream}");

        // A changed priority is restored before the update parks.
        let parked_at = stream.of_type("UpdateParked")[0].revision;
        let restorations = stream.of_type("ElectionPriorityRestored");
        assert_eq!(!restorations.is_empty(), has_changed_priority, "{stream}");
        assert!(restorations.iter().all(|restoration| restoration.revision < parked_at), "{stream}");

        resize.rig.world.with(|w| w.set_member_health(0, true));
        resize.retry().await;
        resize.expect(15 * MINUTE, "completed", 4, &[]).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_second_lift_before_the_new_suspension_is_confirmed_is_undone_too() {
    for event in ["InstanceStopped", "NodeUpdated"] {
        let mut request = request();
        request["dwellSeconds"] = json!(600);
        let resize = Resize::of(request, GroupAccess::Suspend, |w| group(w).load_balancer = false).await;

        resize.rig.until(event, 1).await;
        resize.rig.world.with(|w| suspend(w, &[]));

        // Lift the suspension again at the moment that the worker restores it.
        let lift_again = |w: &mut World| {
            if group(w).suspended.is_empty() {
                return None;
            }
            suspend(w, &[]);
            Some(())
        };
        resize.rig.world.until(lift_again).await;

        resize.expect(2 * MINUTE, "groupSuspensionLifted", 1, &OURS).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lift_that_the_worker_may_not_undo_alerts_and_stops_no_further_node() {
    let resize = Resize::start(GroupAccess::ReadOnly, |w| suspend(w, &BY_OWNER)).await;
    resize.rig.until("InstanceStopped", 1).await;
    resize.rig.world.with(|w| suspend(w, &[]));
    sleep(10 * MINUTE).await;

    let stream = resize.rig.read().await;
    let lines = stream.lines();
    assert_eq!(lines.matches("InstanceStopRequested").count(), 1, "{lines}");
    assert!(
        lines.contains("suspend it again at once: `aws autoscaling suspend-processes --region eu-west-1"),
        "{lines}"
    );
    assert!(!lines.contains("GroupSuspendRequested"), "{lines}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lift_is_undone_while_the_update_waits_for_an_unhealthy_member() {
    let resize = Resize::start(GroupAccess::Suspend, |_| {}).await;
    resize.rig.until("CaughtUp", 4).await;
    resize.rig.world.with(|w| w.impair_instance(REPLICA, true));
    resize.expect(MINUTE, "running", 4, &OURS).await;

    resize.rig.world.with(|w| suspend(w, &[]));
    resize.expect(MINUTE, "groupSuspensionLifted", 4, &OURS).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_group_can_be_resumed_manually_after_the_alert_that_it_is_still_suspended() {
    let resize = Resize::start(GroupAccess::Suspend, |w| deny(w, "DescribeTargetHealth")).await;
    resize.expect(15 * MINUTE, "groupNotResumed", 4, &OURS).await;

    // The operator's resume counts as a lift, which needs a retry.
    resize.rig.world.with(|w| suspend(w, &[]));
    resize.expect(MINUTE, "groupSuspensionLifted", 4, &[]).await;

    resize.retry().await;
    resize.expect(MINUTE, "completed", 4, &[]).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lift_just_before_the_stop_prevents_it() {
    let resize = Resize::start(GroupAccess::ReadOnly, |w| suspend(w, &BY_OWNER)).await;

    // The stop intent is committed, but its acknowledgement has not reached the worker yet.
    let lift_after_the_intent = |w: &mut World| {
        if !w.committed_from(0).any(|record| record.event_type == "InstanceStopRequested") {
            return None;
        }
        suspend(w, &[]);
        Some(())
    };
    resize.rig.world.until(lift_after_the_intent).await;

    let stream = resize.expect(2 * MINUTE, "groupSuspensionLifted", 0, &[]).await;
    assert!(!stream.update().node_is_out_of_service());

    resize.retry().await;
    resize.expect(MINUTE, "groupNotSuspended", 0, &[]).await;

    resize.rig.world.with(|w| suspend(w, &BY_OWNER));
    resize.expect(5 * MINUTE, "completed", 4, &BY_OWNER).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_group_with_an_unhealthy_member_is_left_suspended_with_an_alert() {
    type Fault = fn(&mut World);

    // The fault, the reason that the warning gives, and how the operator ends the update.
    let faults: [(Fault, &str, &str); 4] = [
        (|w| w.impair_application(REPLICA, true), "application status check", "completed"),
        (|w| w.impair_instance(REPLICA, true), "instance status check", "completed"),
        (|w| w.freeze(REPLICA), "is unhealthy in target group esdb-prod", "cancelled"),
        (|w| deny(w, "ResumeProcesses"), "AccessDenied", "completed"),
    ];

    for (fault, reason, verdict) in faults {
        let resize = Resize::start(GroupAccess::Suspend, |_| {}).await;
        resize.rig.until("CaughtUp", 4).await;
        resize.rig.world.with(|w| {
            fault(w);
            // The load balancer needs a while to notice.
            deny(w, "DescribeTargetHealth");
        });

        sleep(MINUTE).await;
        resize.rig.world.with(|w| w.facts_mut().denied.remove("DescribeTargetHealth"));
        resize.expect(10 * MINUTE, "groupNotResumed", 4, &OURS).await;

        if verdict == "cancelled" {
            resize.rig.append(CancelRequested::default().into(), 2).await;
        } else {
            resize.retry().await;
        }

        let stream = resize.expect(3 * MINUTE, verdict, 4, &OURS).await;
        let [warning] = stream.update().warnings() else { panic!("{:?}", stream.update().warnings()) };
        assert!(warning.message.contains(reason), "{warning:?}");
        assert!(warning.message.ends_with(&(OURS.join(" ") + "`")), "{warning:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn no_voter_is_stopped_once_another_is_leaving_its_group() {
    for access in [GroupAccess::ReadOnly, GroupAccess::Refuse] {
        let resize = Resize::start(access, |w| suspend(w, &BY_OWNER)).await;

        // The replica is done, and the intent to stop the first voter is committed.
        let intents = |w: &World| w.committed_from(0).filter(|e| e.event_type == "InstanceStopRequested").count();
        let leader = resize.rig.world.until(|w| if intents(w) == 2 { w.leader() } else { None });
        let leader = tokio::time::timeout(5 * MINUTE, leader).await.unwrap();

        resize.rig.world.with(|w| w.set_lifecycle_state(leader, LEAVING));
        let stream = resize.expect(5 * MINUTE, "autoScalingLeaving", 1, &BY_OWNER).await;
        assert!(!stream.update().node_is_out_of_service());

        resize.retry().await;
        resize.expect(5 * MINUTE, "autoScalingLeaving", 1, &BY_OWNER).await;

        resize.rig.world.with(|w| w.set_lifecycle_state(leader, "InService"));
        resize.expect(5 * MINUTE, "completed", 4, &BY_OWNER).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_leaving_voter_blocks_the_stops_of_a_rollback_but_not_a_start() {
    let resize = Resize::start(GroupAccess::ReadOnly, |w| suspend(w, &BY_OWNER)).await;
    resize.rig.until("InstanceStopped", 2).await;
    resize.rig.world.with(|w| w.set_lifecycle_state(w.leader().unwrap(), LEAVING));
    resize.expect(5 * MINUTE, "autoScalingLeaving", 2, &BY_OWNER).await;

    resize.rig.append(RollbackRequested::default().into(), 2).await;
    sleep(5 * MINUTE).await;

    let stream = resize.rig.read().await;
    let a_voter_has_new_type = resize.rig.world.with(|w| (0..3).any(|n| w.instance_type(n) == "m6i.xlarge"));
    let parked = stream.state().parked.as_ref().map(|parked| parked.code.as_str());
    assert_eq!(parked, Some("autoScalingLeaving"), "{stream}");
    assert!(a_voter_has_new_type, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waived_group_need_not_be_readable() {
    let resize = Resize::start(GroupAccess::Refuse, |w| {
        suspend(w, &BY_OWNER);
        deny(w, "DescribeAutoScalingGroups");
    });
    resize.await.expect(5 * MINUTE, "completed", 4, &BY_OWNER).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_refresh_blocks_the_next_node() {
    let resize = Resize::start(GroupAccess::Suspend, |_| {}).await;
    resize.rig.until("InstanceStopped", 1).await;
    resize.rig.world.with(|w| group(w).refreshes.push(InstanceRefresh::new("r-1", "Pending")));
    resize.expect(3 * MINUTE, "autoScalingRefresh", 1, &OURS).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_plan_reports_each_problem_of_a_group() {
    use GroupAccess::{ReadOnly, Refuse, Suspend};

    type Change = fn(&mut World);
    let deletes_volume: Change = |w| w.delete_volume_on_termination(1, true);
    fn mark_unhealthy(w: &mut World, suspended: &[&str]) {
        suspend(w, suspended);
        w.set_member_health(1, false);
    }

    // The access, the change, the waived check, the checks that refuse the plan, and the warnings.
    let rows: [(GroupAccess, Change, &str, &str, &str); 24] = [
        (Suspend, |w| w.set_lifecycle_state(1, LEAVING), "", "autoScalingLeaving", ""),
        (Suspend, |w| w.set_lifecycle_state(1, "Pending:Wait"), "", "autoScalingLeaving", ""),
        (Suspend, |w| w.set_lifecycle_state(1, "Standby"), "", "", ""),
        (Suspend, |w| w.set_lifecycle_state(3, LEAVING), "", "", ""),
        (
            Refuse,
            |w| w.set_lifecycle_state(1, LEAVING),
            "autoScalingGroup",
            "autoScalingLeaving",
            "autoScalingNotSuspended",
        ),
        (Suspend, |w| mark_unhealthy(w, &["Terminate"]), "", "autoScalingLeaving", "autoScalingHealth"),
        (ReadOnly, |w| mark_unhealthy(w, &BY_OWNER), "", "", "autoScalingHealth"),
        (
            Suspend,
            |w| {
                suspend(w, &["HealthCheck"]);
                w.impair_application(1, true);
            },
            "",
            "",
            "autoScalingHealth",
        ),
        (Suspend, |_| {}, "", "", ""),
        (Refuse, |_| {}, "", "autoScalingGroup", "autoScalingNotSuspended"),
        (Refuse, |w| deny(w, "DescribeAutoScalingGroups"), "autoScalingGroup", "", ""),
        (ReadOnly, |w| suspend(w, &["HealthCheck"]), "autoScalingGroup", "autoScalingNotSuspended", ""),
        (Suspend, |w| deny(w, "DescribeAutoScalingGroups"), "autoScalingGroup", "autoScalingUnreadable", ""),
        (Suspend, deletes_volume, "", "autoScalingVolume", ""),
        (Suspend, deletes_volume, "autoScalingVolume", "", ""),
        (Suspend, deletes_volume, "autoScalingGroup", "", ""),
        (Suspend, |w| deny(w, "DescribeVolumes"), "", "autoScalingVolume", ""),
        (Suspend, |w| group(w).refreshes.push(InstanceRefresh::new("r", "InProgress")), "", "autoScalingRefresh", ""),
        (Suspend, |w| group(w).refreshes.push(InstanceRefresh::new("r", "Successful")), "", "", ""),
        (Suspend, |w| deny(w, "DescribeInstanceRefreshes"), "", "autoScalingRefresh", ""),
        (Suspend, |w| group(w).scheduled_actions.push(ScheduledAction::new("a", None)), "", "", "autoScalingSchedule"),
        (Suspend, |w| group(w).max_lifetime = Some(1440 * MINUTE), "", "", "autoScalingLifetime"),
        (Suspend, |w| group(w).launch_type = "m6i.large".into(), "", "", "autoScalingLaunchType"),
        (Suspend, |w| deny(w, "DescribeTargetHealth"), "", "", "autoScalingHealth"),
    ];

    let group_codes = |codes: BTreeSet<&str>| {
        let codes: Vec<&str> = codes.into_iter().filter(|code| code.starts_with("autoScaling")).collect();
        codes.join(" ")
    };

    for (row, (access, change, waived, refusing, warning)) in rows.into_iter().enumerate() {
        let rig = cluster(|w| {
            group(w).launch_type = "m6i.xlarge".into();
            change(w);
        });

        let spec = Spec::default().into();
        let waiver =
            Waiver { revision: Revision(1), check: waived.into(), node: None, until: None, by: None, why: None };
        let handle = with_group_access(rig.worker(0), access).clusters[&"prod".into()].clone();
        let request = serde_json::from_value(request()).unwrap();
        let assessment =
            preview(&handle, &Neighbours::new(), &*rig.log, &rig.clock, &spec, &request, &[waiver]).await.assessment;

        let refused = group_codes(assessment.reasons.iter().map(|reason| reason.code.as_str()).collect());
        let warned = group_codes(assessment.warnings().map(|check| check.code.as_str()).collect());
        assert_eq!(refused, refusing, "row {row}: {:#?}", assessment.checks);
        assert_eq!(warned, warning, "row {row}: {:#?}", assessment.checks);

        let announces_suspension = assessment
            .checks
            .iter()
            .any(|c| c.code == "autoScalingSuspension" && c.outcome == Some(CheckOutcome::Unknown));
        let will_suspend = access == Suspend && refusing != "autoScalingUnreadable";
        assert_eq!(announces_suspension, will_suspend, "row {row}");
    }
}
