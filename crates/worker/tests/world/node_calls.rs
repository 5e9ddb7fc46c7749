//! How the worker classifies a call to a node that gets no HTTP response.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::event::Event;
use esdb_rollout_core::ports::wrapper::AdminWrapper;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};
use esdb_rollout_rig::{Rig, quick_world, request};

/// The error of a call, or `None` if it never returns.
type Fault = fn(Address) -> Option<NodeError>;

/// Nodes whose priority cannot be lowered.
struct FailingPriorities {
    inner: Arc<dyn ClusterAdmin>,
    fault: Fault,
}

impl AdminWrapper for FailingPriorities {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn set_priority(&self, node: &Address, priority: i32) -> Result<(), NodeError> {
        if priority >= 0 {
            return self.inner.set_priority(node, priority).await;
        }
        match (self.fault)(node.clone()) {
            Some(error) => Err(error),
            None => std::future::pending().await,
        }
    }
}

/// A backoff is recorded as a delay. A TLS error does not pass by itself, so it gets none.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_refused_connection_is_transient_a_tls_error_is_permanent_and_a_timeout_is_unknown() {
    let faults: [(Fault, &[&str]); 3] = [
        (|node| Some(NodeError::Refused { node }), &["nodeRefused"]),
        (|node| Some(NodeError::Tls { node, found: "unknown issuer".into() }), &[]),
        (|_| None, &["nodeUnanswered"]),
    ];

    for (fault, expected_delays) in faults {
        let mut rig = Rig::new(quick_world(541));
        rig.admin = Arc::new(FailingPriorities { inner: rig.admin.clone(), fault });

        let mut request = request("m6i.xlarge");
        let leader = rig.world.with(|w| w.leader().unwrap());
        request.nodes = Some(vec![format!("esdb-{}", leader + 1).as_str().into()]);

        let stream = rig.run_to_end(request, Duration::from_secs(600)).await;
        assert_eq!(stream.expect_failed().code, "priorityNotLowered", "{stream}");

        let delays = stream.events().filter_map(|event| match event {
            Event::StepDelayed(delayed) => Some(delayed.reason.as_str()),
            _ => None,
        });
        assert_eq!(delays.collect::<BTreeSet<_>>(), expected_delays.iter().copied().collect(), "{stream}");
    }
}
