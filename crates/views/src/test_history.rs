//! A builder of small event histories for unit tests.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::advice::trouble::{LiveObservations, UpdateStatus};
use crate::domain::ids::*;
use crate::domain::origin::Origin;
use crate::domain::time::Moment;
use crate::event::*;
use crate::lifecycle::state::{Body, Recorded};
use crate::recorded::origins;
use crate::summary::progress::Progress;
use crate::update::History;

pub const UPDATE: UpdateId = UpdateId(Uuid::from_u128(0xabc));

/// A history, and the seconds that have elapsed since its first event.
pub struct HistoryBuilder {
    pub history: Vec<Recorded>,
    seconds: u64,
}

pub fn request() -> UpdateRequested {
    serde_json::from_value(json!({
        "cluster": "prod", "targetInstanceType": "m6i.xlarge", "by": "ada", "why": "more memory", "nodeTimeoutSeconds": 5000
    }))
    .expect("a request")
}

fn instance(node: &str) -> String {
    node.replace("esdb-", "i-0")
}

fn member(node: &str, role: Role, priority: i32) -> Value {
    json!({
        "node": node, "address": { "host": node.replace("esdb-", "10.0.1.1"), "port": 2113 }, "role": role, "instance": instance(node),
        "oldType": "m6i.large", "newType": "m6i.xlarge", "priority": priority
    })
}

pub fn phases(total: f64) -> PhaseSeconds {
    PhaseSeconds { prepare: 1.0, stop: 45.0, modify: 1.0, start: 25.0, rejoin: 3.0, catch_up: total - 75.0, total }
}

impl HistoryBuilder {
    pub fn requested() -> Self {
        let mut builder = HistoryBuilder { history: Vec::new(), seconds: 0 };
        builder.push(request());
        builder
    }

    pub fn planned() -> Self {
        let mut builder = Self::requested();
        let worker = json!({ "worker": "w1", "incarnation": Uuid::from_u128(1), "reason": "admitted" });
        builder.advance(1).stored("WorkerAssigned", worker);
        builder.advance(1).push(UpdateAccepted { request: request(), cluster_id: "10.0.1.11:2113".into(), spec: None });
        let members = [
            member("esdb-1", Role::Leader, 3),
            member("esdb-2", Role::Follower, 2),
            member("esdb-3", Role::Follower, 0),
            member("esdb-4", Role::ReadOnlyReplica, 0),
        ];
        let order = ["esdb-4", "esdb-2", "esdb-3", "esdb-1"];
        let checks = [json!({ "code": "votersUp", "found": "3 of 3" })];
        let plan = json!({ "voters": 3, "members": members, "order": order, "checks": checks, "digest": "d1" });
        builder.stored("UpdatePlanned", plan);
        builder
    }

    /// Skips two nodes, updates a follower and the leader, and completes.
    pub fn completed() -> Self {
        let mut builder = Self::planned();
        builder.skip("esdb-4", Role::ReadOnlyReplica).skip("esdb-3", Role::Follower);
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        builder.select("esdb-1", Role::Leader).resign("esdb-1").change("esdb-1");
        builder.push(UpdateCompleted {
            seconds: 190.0,
            nodes: vec![],
            elections: 1,
            not_running: vec![],
            low_priority_leader: None,
            workloads: None,
        });
        builder
    }

    pub fn now(&self) -> jiff::Timestamp {
        let zero: jiff::Timestamp = "2026-01-01T00:00:00Z".parse().expect("a time");
        zero + Duration::from_secs(self.seconds)
    }

    pub fn folded(&self) -> History {
        self.history.iter().cloned().collect()
    }

    pub fn progress(&self) -> Progress {
        let history = self.folded();
        let mut progress = Progress::of(UPDATE, history.state(), &history, self.now());
        progress.conclude(history.state(), &history, self.now());
        progress
    }

    /// The status as a pipe gets it.
    pub fn shown(&self) -> String {
        UpdateStatus::in_history(UPDATE, &self.folded(), &LiveObservations::default(), self.now()).to_string()
    }

    pub fn last(&self) -> Revision {
        self.history.last().expect("a history").revision
    }

    pub fn advance(&mut self, seconds: u64) -> &mut Self {
        self.seconds += seconds;
        self
    }

    pub fn push(&mut self, event: impl Into<Event>) -> &mut Self {
        self.record(Body::Event(Box::new(event.into())))
    }

    pub fn record(&mut self, body: Body) -> &mut Self {
        let revision = Revision(self.history.len() as u64);
        let (id, seen) = (Uuid::from_u128(u128::from(revision.0)), Moment(Duration::from_secs(self.seconds)));
        let mut recorded = Recorded::new(revision, id, self.now(), seen, body);
        // The origin of a command confirms its name.
        let user = origins::of_event(&recorded, &[]).and_then(|attribution| attribution.by.map(str::to_owned));
        recorded.origin = user.map(|user| Box::new(Origin { user: Some(user), ..Origin::default() }));
        self.history.push(recorded);
        self
    }

    fn stored(&mut self, name: &str, data: Value) -> &mut Self {
        self.push(serde_json::from_value::<Event>(json!({ "type": name, "data": data })).expect("an event"))
    }

    /// Appends an event about a node.
    fn of(&mut self, node: &str, name: &str, mut data: Value) -> &mut Self {
        (data["node"], data["attempt"]) = (node.into(), 1.into());
        self.stored(name, data)
    }

    pub fn skip(&mut self, node: &str, role: Role) -> &mut Self {
        let because = "its type is m6i.xlarge already, it runs and has caught up";
        self.of(node, "NodeSkipped", json!({ "role": role, "because": because }))
    }

    pub fn select(&mut self, node: &str, role: Role) -> &mut Self {
        self.advance(1).of(node, "NodeSelected", json!({ "role": role, "because": "next in order" }))
    }

    pub fn lower(&mut self, node: &str) -> &mut Self {
        let priority = json!({ "original": 3, "priority": -1 });
        self.of(node, "PriorityLoweringRequested", priority.clone()).advance(2).of(node, "PriorityLowered", priority)
    }

    pub fn resign(&mut self, node: &str) -> &mut Self {
        self.lower(node).of(node, "ResignationRequested", json!({ "from": Uuid::from_u128(9), "epoch": 6 }));
        self.advance(2).of(node, "LeadershipTransferred", json!({ "newLeader": "esdb-2", "epoch": 7 }))
    }

    pub fn stop(&mut self, node: &str) -> &mut Self {
        let types = ["m6i.xlarge", "m6i.large"];
        self.advance(1).of(node, "InstanceStopRequested", json!({ "instance": instance(node), "returnTypes": types }))
    }

    /// Runs from the stop to the type change, in 46 s.
    pub fn modify(&mut self, node: &str) -> &mut Self {
        let is = |t: &str| json!({ "instance": instance(node), "type": t, "ec2": { "state": "stopped" } });
        self.stop(node).advance(45).of(node, "InstanceStopped", is("m6i.large"));
        self.of(node, "TypeModificationRequested", is("m6i.xlarge")).advance(1).of(
            node,
            "TypeModified",
            is("m6i.xlarge"),
        )
    }

    /// Runs from the stop to the node's first response, in 75 s.
    pub fn rejoin(&mut self, node: &str) -> &mut Self {
        let runs = json!({ "instance": instance(node), "type": "m6i.xlarge", "ec2": { "state": "running" } });
        self.modify(node).of(node, "InstanceStartRequested", runs.clone()).advance(25).of(
            node,
            "InstanceStarted",
            runs,
        );
        let process = Uuid::from_u128(5);
        let rejoined =
            json!({ "instanceIdOfProcess": process, "state": "CatchingUp", "epoch": 7, "writer": 10, "commit": 10 });
        self.advance(3).of(node, "NodeRejoined", rejoined)
    }

    /// Runs a selected node's whole update, in 83 s.
    pub fn change(&mut self, node: &str) -> &mut Self {
        let caught_up = json!({
            "instanceIdOfProcess": Uuid::from_u128(5), "state": "Follower", "epoch": 7, "delaySeconds": 1.1, "indexDelaySeconds": 1.2,
            "samples": [], "dataKept": { "kept": "yes", "how": "its first commit was not lower" }
        });
        self.rejoin(node).advance(8).of(node, "CaughtUp", caught_up);
        if node == "esdb-1" {
            self.of(node, "PriorityRestored", json!({ "priority": 3, "by": "restart" }));
        }
        self.of(node, "NodeUpdated", json!({ "type": "m6i.xlarge", "seconds": phases(84.0) }))
    }
}
