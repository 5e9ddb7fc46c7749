//! Commands: the events that any client may append.

use crate::domain::ids::{ClusterName, InstanceType, NodeName, Revision, UpdateId};
use crate::domain::stored::stored;
use crate::event::Spec;

with_requester! {
    /// Requests an update. This is the first event of the update's stream.
    struct UpdateRequested {
        /// The cluster's name in the worker's configuration.
        cluster: ClusterName,
        #[serde(flatten, with = "crate::event::strategy")]
        #[cfg_attr(feature = "schema", schemars(with = "crate::event::spec_fields::SpecFields"))]
        spec: Spec,
        /// The target instance type, for `Ec2InstanceTypeUpdate` only. `m6i.xlarge,esdb-4=m6i.large` sets a different
        /// type for one node.
        target_instance_type?: InstanceType,
        /// The nodes to update. Defaults to all nodes.
        nodes?: Vec<NodeName>,
        /// The types to try, in order, if the target type fails to start. Not allowed for a restart, which keeps the
        /// type.
        fallback_types?: Vec<InstanceType>,
        /// The action to take after a failure.
        on_failure?: OnFailure,
        /// The action to take if an instance is running but its node does not respond.
        on_silent_node?: OnSilentNode,
        /// The timeout for each node, in seconds.
        node_timeout_seconds?: f64,
        /// The expected digest of the plan. The request is rejected if the digest differs.
        plan_digest?: String,
        /// The gates at which the update waits for an approval.
        gates?: Vec<Gate>,
        /// The earliest start time. Until then, the request is a booking, which blocks no other update. An update that
        /// this one supersedes is cancelled without waiting for that time.
        #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
        not_before?: jiff::Timestamp,
        /// The maintenance window. Nodes are taken out of service only while it is open.
        window?: Window,
        /// The delay between two nodes, in seconds.
        dwell_seconds?: f64,
        /// Allows downtime, which is unavoidable in a cluster with fewer than three voters.
        accept_downtime?: bool,
        /// Not supported: a request that sets this to `true` is always refused. Read-only replicas are updated one at a
        /// time.
        replicas_together?: bool,
        /// An update of the same cluster to cancel and replace. This update waits until that one has ended. The
        /// cancellation is requested immediately, as with `CancelRequested`; `notBefore` and `window` only delay the
        /// start of this update.
        supersedes?: UpdateId,
        /// The progress of a previous run that this update continues.
        resumes?: Vec<ResumedNode>,
    }

    /// Requests a pause before the next stop.
    #[derive(Default)]
    struct PauseRequested {}

    /// Requests that a paused update continue.
    #[derive(Default)]
    struct ResumeRequested {}

    /// Requests that the nodes changed so far be restored to their original types.
    #[derive(Default)]
    struct RollbackRequested {}

    /// Requests that the update end, with every node running.
    #[derive(Default)]
    struct CancelRequested {
        /// The update of the same cluster that replaces this one, if any.
        superseded_by?: UpdateId,
    }
}

macro_rules! answers {
    ($( $(#[$about:meta])* struct $name:ident; )*) => { with_requester! { $(
        $(#[$about])*
        struct $name {
            /// The revision of the event that this command responds to.
            answers: Revision,
            /// The check that the command applies to.
            check?: String,
            /// The node that the command applies to.
            node?: NodeName,
            /// The expiry time.
            #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
            until?: jiff::Timestamp,
        }
    )* } };
}

answers! {
    /// Requests a retry after the update was parked or a node failed.
    struct RetryRequested;
    /// Grants the approval that an `ApprovalAwaited` event requested.
    struct ApprovalGranted;
    /// Waives the named check.
    struct CheckWaived;
}

stored! {
    /// A node's progress in a previous run. It only adds what cannot be observed; everything else is checked again.
    #[derive(Default)]
    struct ResumedNode {
        /// The node's name.
        node: NodeName,
        /// Whether the previous run finished the node.
        #[serde(default)]
        done: bool,
        /// The node's priority before the previous run.
        original_priority?: i32,
        /// The time already spent on the node, in seconds. It counts towards the node timeout.
        spent_seconds?: f64,
        /// The node's type after the previous run. The request is rejected if it has neither that nor a requested one.
        left_as?: InstanceType,
    }

    /// The action to take after a failure.
    enum OnFailure {
        /// Roll back the current node.
        RollBackNode,
        /// Roll back all nodes updated so far. If a node lost its data, the rollback needs an operator's request.
        RollBackAll,
        /// Leave all nodes running as they are, and wait for an operator.
        Hold,
    }

    /// The action to take if an instance is running but its node does not respond.
    enum OnSilentNode {
        /// Wait for an operator.
        Hold,
        /// Reboot the instance once.
        Reboot,
    }

    /// An approval gate: a point at which the update can wait for an approval.
    enum Gate {
        /// Before the leader is selected, or before a current node that has become the leader resigns.
        BeforeLeader,
        /// After the first node.
        AfterFirst,
        /// Before each node except the first.
        EachNode,
        /// Before the next voter, if it is unknown whether a node kept its data.
        DataUnknown,
    }

    /// A maintenance window.
    struct Window {
        /// The cron pattern of the opening times.
        cron: String,
        /// How long the window stays open, in minutes.
        minutes: u32,
        /// The IANA name of the time zone.
        time_zone: String,
    }
}

impl UpdateRequested {
    /// Whether the request applies to `node`.
    pub fn selects(&self, node: &NodeName) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }

    /// Whether the request gives `node` a target type.
    pub fn resizes(&self, node: &NodeName) -> bool {
        self.selects(node) && self.wanted_type(node).is_some()
    }

    /// The request without the fields that change between two runs of the same command, and without its conditions.
    pub fn comparable(&self) -> Self {
        let spec = self.spec.without_conditions();
        Self { spec, by: None, why: None, plan_digest: None, resumes: None, ..self.clone() }
    }

    /// Whether the request may wait before it is admitted: for its start time, or for a busy cluster.
    pub fn is_booking(&self) -> bool {
        self.not_before.is_some() || self.spec.start_within_seconds.is_some()
    }

    /// Whether its start time is still to come.
    pub fn starts_after(&self, now: jiff::Timestamp) -> bool {
        self.not_before.is_some_and(|start| start > now)
    }

    /// The progress of `node` in the previous run, if the request includes it.
    pub fn resumed(&self, node: &NodeName) -> Option<&ResumedNode> {
        self.resumes.iter().flatten().find(|r| &r.node == node)
    }
}
