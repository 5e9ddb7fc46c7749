//! A node or EC2 responds, but with an error that will not clear, without an instance, or late.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use esdb_rollout_core::codec::event_data;
use esdb_rollout_core::domain::ids::{Address, InstanceId};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{Spec, UpdateRequested};
use esdb_rollout_core::foreground::{Ending, Goal};
use esdb_rollout_core::lifecycle::limits::ACT_WINDOW;
use esdb_rollout_core::ports::wrapper::{AdminWrapper, FleetWrapper};
use esdb_rollout_core::ports::{ClusterAdmin, Done, Expected, Fleet, FleetError, NewEvent, NodeError, Wanted};
use esdb_rollout_rig::tap::{Away, tapped};
use esdb_rollout_rig::{Rig, put_spec, quick_world, request};
use esdb_rollout_store::reads::read_history;
use esdb_rollout_worker::session::{Heartbeats, Options, Runner, Session};
use esdb_rollout_worker::{Commands, NoCommands, survey_members};
use serde_json::json;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// The gossip of one member fails with this error.
struct UnreadableGossip {
    inner: Arc<dyn ClusterAdmin>,
    member: Address,
    error: NodeError,
}

impl AdminWrapper for UnreadableGossip {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        if *node == self.member {
            return Err(self.error.clone());
        }
        self.inner.gossip_with_placeholders(node).await
    }
}

/// The member would otherwise count as down, although it votes.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn one_member_whose_gossip_can_never_be_read_is_a_reason_to_reject_the_request() {
    let rig = Rig::new(quick_world(103));
    let member = rig.world.with(|w| w.address(1).clone());
    let rows = [
        (NodeError::Tls { node: member.clone(), found: "expired certificate".into() }, vec!["nodeNotTrusted"]),
        (NodeError::Status { node: member.clone(), what: "/gossip".into(), status: 404 }, vec!["gossipOff"]),
        (NodeError::TimedOut { node: member.clone(), after_ms: 3000 }, vec![]),
    ];

    for (error, expected) in rows {
        let mut cluster = rig.worker(0).clusters[&"prod".into()].clone();
        cluster.admin =
            Arc::new(UnreadableGossip { inner: rig.admin.clone(), member: member.clone(), error: error.clone() });

        let reasons = survey_members(&cluster, &Default::default()).await.reasons;
        let codes: Vec<&str> = reasons.iter().map(|reason| reason.code.as_str()).collect();
        assert_eq!(codes, expected, "{error}");
    }
}

/// An EC2 whose responses list no instance.
struct NoInstances(Arc<dyn Fleet>);

impl FleetWrapper for NoInstances {
    fn inner(&self) -> &dyn Fleet {
        &*self.0
    }

    async fn describe(&self, _: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        Ok(vec![])
    }

    async fn find(&self, _: &Wanted) -> Result<Vec<Instance>, FleetError> {
        Ok(vec![])
    }
}

/// The event store is lost too, so only EC2 could show that the node has been started.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_interrupted_command_does_not_exit_while_ec2_omits_its_stopped_node() {
    let rig = Rig::new(quick_world(104));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("InstanceStopRequested", 1).await;
    let history = read_history(&*rig.log, rig.update, Moment::default()).await.unwrap();
    rig.until("InstanceStarted", 1).await;
    worker.abort();

    // What EC2 says of the node, and how the interrupted command ends within two minutes, if at all.
    let omitting: Arc<dyn Fleet> = Arc::new(NoInstances(rig.fleet.clone()));
    let rows = [("omits it", omitting, None), ("reports it running", rig.fleet.clone(), Some(Ending::Interrupted))];
    for (what, fleet, expected) in rows {
        let isolated = tapped(&Rig { fleet, ..rig.share() }, Arc::new(Away(AtomicBool::new(true))));
        let clusters = isolated.worker(1).clusters;
        let (cluster, handle) = clusters.first_key_value().unwrap();
        let commands: Arc<dyn Commands> = Arc::new(NoCommands);
        let new_worker = Box::new(|| (isolated.worker(1), commands.clone()));
        let runner = Runner { cluster: cluster.clone(), handle, new_worker, why: None };

        let heartbeats = Heartbeats::new(None, rig.clock.now());
        let ports = (&*isolated.log, &*rig.clock);
        let mut session = Session::new((rig.update, history.clone()), ports, &heartbeats, Some(runner));
        let interrupted = session.run(Options { goal: Goal::Finish, ..Options::default() }, || Some("SIGINT"));

        assert_eq!(timeout(Duration::from_secs(120), interrupted).await.ok(), expected, "EC2 {what}");
    }
}

/// An EC2 that takes longer to cancel a reservation than an intent lasts.
struct SlowCancellations {
    inner: Arc<dyn Fleet>,
    calls: AtomicUsize,
}

impl FleetWrapper for SlowCancellations {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn cancel_reservation(&self, id: &str) -> Result<Done, FleetError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        sleep(ACT_WINDOW + Duration::from_secs(1)).await;
        self.inner.cancel_reservation(id).await
    }
}

/// By then another worker may hold the lease, and rely on the reservation.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_reservation_is_cancelled_after_its_intent_has_expired() {
    let rig = Rig::new(quick_world(105));
    let resize = UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") };
    let mut data = event_data(&resize.into()).unwrap();
    put_spec(&Spec { hold_capacity: true, ..Spec::default() }, &mut data);
    let event = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();

    let ec2 = Arc::new(SlowCancellations { inner: rig.fleet.clone(), calls: AtomicUsize::new(0) });
    let _worker = Rig { fleet: ec2.clone(), ..rig.share() }.spawn(0);
    rig.until("UpdateCompleted", 1).await;

    let stream = rig.read().await;
    let intents = stream.count("CapacityReleaseRequested");
    let calls = ec2.calls.load(Ordering::Relaxed);
    assert!(calls > 1, "{calls} slow calls\n{stream}");
    assert_eq!(calls, intents, "each slow call needs its own intent\n{stream}");
    assert_eq!(rig.world.with(|w| w.reservations()), []);
}
