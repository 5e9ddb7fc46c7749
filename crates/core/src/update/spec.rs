//! The spec of an update: the operation to perform on each node, and its options.
//!
//! This is the only module that converts between a [`Spec`] and the released [`Strategy`] and [`Task`] types.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::canary::CanarySpec;
use super::event::UpdateRequested;
use super::limits::NODE_TIMEOUT;
use super::probing::Probing;
use super::strategy::{NodeChange, Strategy};
use super::task::{Run, Task};
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::scavenge::Scavenge;

/// The request field that names the update to undo.
const ROLLBACK_OF: &str = "rollbackOf";

/// The default node timeout for a scavenge: one night and the following day.
pub(crate) const SCAVENGE_TIMEOUT: Duration = Duration::from_secs(36 * 3600);

/// The operation to perform on each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "name", rename_all = "camelCase")]
#[non_exhaustive]
pub enum Operation {
    /// Stop the instance, change its type, and start it. The request specifies the types.
    #[default]
    Resize,
    /// Stop the instance and start it, which moves it to another host.
    Restart,
    /// Reboot the instance.
    Reboot,
    /// Run a command that is defined in the worker's configuration.
    #[serde(rename = "command")]
    Run(Run),
    /// Scavenge the node's database.
    Scavenge(Scavenge),
}

impl Operation {
    /// The operation's name in JSON and in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Resize => "resize",
            Self::Restart => "restart",
            Self::Reboot => "reboot",
            Self::Run(_) => "command",
            Self::Scavenge(_) => "scavenge",
        }
    }

    /// The `strategy` of a request for this operation, without option suffixes.
    pub fn strategy_name(&self) -> &'static str {
        match self {
            Self::Resize => Strategy::NAMES[0],
            Self::Restart => Strategy::NAMES[1],
            Self::Reboot => Task::REBOOT,
            Self::Run(_) => Task::COMMAND,
            Self::Scavenge(_) => Task::SCAVENGE,
        }
    }

    /// The `task` field of the operation's `TaskStarted` events. `None` for an operation that stops the instance.
    pub fn task_name(&self) -> Option<&str> {
        match self {
            Self::Resize | Self::Restart => None,
            Self::Reboot | Self::Scavenge(_) => Some(self.name()),
            Self::Run(run) => Some(&run.command),
        }
    }

    /// Whether the worker stops and starts each instance.
    pub fn stops_the_instance(&self) -> bool {
        matches!(self, Self::Resize | Self::Restart)
    }

    /// Whether the node stays in service throughout, and continues the operation without a worker.
    pub fn leaves_the_node_serving(&self) -> bool {
        matches!(self, Self::Scavenge(_))
    }

    /// Whether a rollback can undo the operation.
    pub fn is_reversible(&self) -> bool {
        matches!(self, Self::Resize)
    }

    /// Whether a node may rejoin with a newer server version without pausing the update.
    pub(crate) fn may_upgrade_the_server(&self) -> bool {
        matches!(self, Self::Restart | Self::Reboot | Self::Run(_))
    }

    /// Whether the operation may put a node's database on another disk on purpose.
    pub(crate) fn may_move_the_database(&self) -> bool {
        matches!(self, Self::Run(_))
    }

    /// The node timeout if the request does not set one.
    pub fn default_node_timeout(&self) -> Duration {
        if matches!(self, Self::Scavenge(_)) { SCAVENGE_TIMEOUT } else { NODE_TIMEOUT }
    }

    /// The strategy that the node lifecycle follows. Only a resize changes a type.
    pub fn lifecycle_strategy(&self) -> Strategy {
        match self {
            Self::Resize => Strategy::Ec2InstanceTypeUpdate,
            Self::Restart | Self::Reboot | Self::Run(_) | Self::Scavenge(_) => Strategy::Ec2InstanceRestart,
        }
    }

    /// The change for a node's instance, whose type before the change is `old_type`.
    pub fn change(
        &self,
        request: &UpdateRequested,
        node: &NodeName,
        instance: &Instance,
        old_type: &InstanceType,
    ) -> NodeChange {
        let is_done = match self {
            Self::Resize | Self::Restart => return self.lifecycle_strategy().change(request, node, instance, old_type),
            Self::Reboot | Self::Run(_) => request.resumed(node).is_some_and(|resumed| resumed.done),
            // An earlier scavenge reached only a point that is older than this request.
            Self::Scavenge(_) => false,
        };
        let already = is_done.then(|| "the previous update already finished it".to_owned());
        NodeChange { new_type: old_type.clone(), return_types: vec![old_type.clone()], already }
    }

    /// Whether a node will be updated: the request selects it, and it is not already running in the desired state.
    pub fn updates(&self, request: &UpdateRequested, node: &NodeName, instance: &Instance) -> bool {
        let is_done = self.change(request, node, instance, &instance.instance_type).already.is_some();
        request.selects(node) && !(is_done && instance.state == InstanceState::Running)
    }

    fn task(&self) -> Option<Task> {
        match self {
            Self::Resize | Self::Restart => None,
            Self::Reboot => Some(Task::Reboot),
            Self::Run(run) => Some(Task::Command(run.clone())),
            Self::Scavenge(options) => Some(Task::Scavenge(*options)),
        }
    }
}

/// The write probe: a client that writes to the cluster during the update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ProbeSpec {
    /// The longest allowed write gap, in seconds. A longer gap blocks the next node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_write_gap_seconds: Option<f64>,
}

impl ProbeSpec {
    /// Creates a probe with an optional limit on the write gap.
    pub fn new(max_write_gap: Option<Duration>) -> Self {
        Self { max_write_gap_seconds: max_write_gap.map(|gap| gap.as_secs_f64()) }
    }

    /// The longest allowed write gap. A longer gap blocks the next node.
    pub fn max_write_gap(&self) -> Option<Duration> {
        self.max_write_gap_seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
    }
}

/// The operation of an update, and its options.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Spec {
    /// The operation to perform on each node.
    pub operation: Operation,
    /// Whether capacity is reserved before each stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold_capacity: bool,
    /// Whether write availability is measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<ProbeSpec>,
    /// Whether the first resized voter is tried as the leader. This needs the probe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanarySpec>,
    /// The finished update that this one undoes. A change freeze does not block such a rollback.
    #[serde(default, rename = "rollbackOf", skip_serializing_if = "Option::is_none")]
    pub rolls_back: Option<UpdateId>,
}

impl Spec {
    /// Creates a spec without options.
    pub fn new(operation: Operation) -> Self {
        Self { operation, ..Self::default() }
    }

    /// A sample for tests, in which every option is set. It names each field, so that a new one must be added here.
    #[doc(hidden)]
    pub fn with_every_option() -> Self {
        Self {
            operation: Operation::Resize,
            hold_capacity: true,
            probe: Some(ProbeSpec { max_write_gap_seconds: Some(2.5) }),
            canary: Some(CanarySpec { seconds: 90.0 }),
            rolls_back: Some(UpdateId(uuid::Uuid::from_u128(7))),
        }
    }

    /// What a rollback inherits from this spec. It names each field, so that a new one must be decided here.
    pub(crate) fn inherited_by_rollback(&self) -> Self {
        Self {
            operation: self.operation.clone(),
            hold_capacity: self.hold_capacity,
            probe: self.probe,
            // The previous types have served, so they need no trial as the leader.
            canary: None,
            rolls_back: None,
        }
    }

    /// Converts from the released types.
    pub fn of(strategy: Strategy, task: Option<Task>) -> Self {
        let (probing, task) = task.map(Task::parted).unwrap_or_default();
        let hold_capacity = task == Some(Task::HoldCapacity);
        let operation = match (task, strategy) {
            (Some(Task::Reboot), _) => Operation::Reboot,
            (Some(Task::Command(run)), _) => Operation::Run(run),
            (Some(Task::Scavenge(options)), _) => Operation::Scavenge(options),
            (_, Strategy::Ec2InstanceTypeUpdate) => Operation::Resize,
            (_, Strategy::Ec2InstanceRestart) => Operation::Restart,
        };
        let probe = probing.map(|probing| ProbeSpec::new(probing.max_write_gap));
        Self { operation, hold_capacity, probe, canary: None, rolls_back: None }
    }

    /// Converts to the released type.
    pub fn task(&self) -> Option<Task> {
        let task = self.operation.task().or(self.hold_capacity.then_some(Task::HoldCapacity));
        match self.probe {
            Some(probe) => Some(Task::Probed(Probing::new(probe.max_write_gap()).with(task))),
            None => task,
        }
    }

    /// Removes the spec from a request's JSON. The remainder parses as an `UpdateRequested`.
    ///
    /// # Errors
    /// Returns a message that names the invalid field.
    pub fn take(data: &mut Value) -> Result<Self, String> {
        let canary = CanarySpec::take(data)?;
        let task = Task::take(data)?;
        let undone = data.as_object_mut().and_then(|fields| fields.remove(ROLLBACK_OF)).unwrap_or_default();
        let rolls_back = serde_json::from_value(undone).map_err(|error| format!("`{ROLLBACK_OF}`: {error}"))?;
        Self { rolls_back, ..Self::of(requested_strategy(data), task) }.with_canary(canary)
    }

    /// Adds a canary, if one is given, and the probe that it needs.
    ///
    /// # Errors
    /// Only a resize can have a canary.
    #[doc(hidden)]
    pub fn with_canary(self, canary: Option<CanarySpec>) -> Result<Self, String> {
        match canary {
            None => Ok(self),
            Some(_) if self.operation == Operation::Resize => {
                Ok(Self { canary, probe: Some(self.probe.unwrap_or_default()), ..self })
            }
            Some(_) => Err(format!("`canary` applies only to a resize, not to a {}", self.operation.name())),
        }
    }

    /// Writes the spec into a request's JSON. Each option but `rollbackOf` changes the strategy name, so that a worker
    /// too old to support it rejects the request.
    pub fn put(&self, data: &mut Value) {
        // The task has the capacity and the probe.
        let Self { operation, hold_capacity: _, probe: _, canary, rolls_back } = self;
        let Some(fields) = data.as_object_mut() else { return };

        fields.insert("strategy".into(), json!(operation.lifecycle_strategy()));
        if let Some(undone) = rolls_back {
            fields.insert(ROLLBACK_OF.into(), json!(undone));
        }
        if let Some(task) = self.task() {
            task.put(data);
        }
        if let Some(canary) = canary {
            canary.put(data);
        }
    }
}

/// The strategy in a request's JSON. Requests are parsed leniently, so `ec2-instance-restart` is also a restart.
fn requested_strategy(data: &Value) -> Strategy {
    let name = data.get("strategy").and_then(Value::as_str).unwrap_or_default();
    let normalized: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
    if normalized.eq_ignore_ascii_case(Operation::Restart.strategy_name()) {
        Strategy::Ec2InstanceRestart
    } else {
        Strategy::Ec2InstanceTypeUpdate
    }
}

impl From<Strategy> for Spec {
    fn from(strategy: Strategy) -> Self {
        Self::of(strategy, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_canary_implies_the_probe_and_is_refused_where_it_cannot_work() {
        let spec = Spec::take(&mut json!({ "canary": { "seconds": 60 } })).unwrap();
        let mut request = json!({});
        spec.put(&mut request);
        assert_eq!(request["strategy"], "Ec2InstanceTypeUpdateWithProbeWithCanary");
        // A worker without the option does not know that strategy.
        Task::take(&mut request).unwrap();
        assert!(serde_json::from_value::<Strategy>(request["strategy"].take()).is_err());
        for (mut request, problem) in [
            (json!({ "canary": 600 }), "found 600; expected an object"),
            (json!({ "canary": { "seconds": 4 } }), "expected 5 seconds to 24 hours"),
            (json!({ "canary": { "minutes": 4 } }), "unknown field `minutes`"),
            (json!({ "strategy": "Ec2InstanceTypeUpdateWithCanary" }), "the field is missing"),
            (json!({ "strategy": "Scavenge", "canary": { "seconds": 60 } }), "only to a resize"),
        ] {
            let error = Spec::take(&mut request).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn every_operation_and_option_survives_a_request_and_its_own_json() {
        let scavenge = Scavenge { throttle_percent: Some(20), all_chunks: true, ..Scavenge::default() };
        let run = Run { arguments: [("version".into(), "24.10.14".into())].into(), ..Run::of("upgrade") };
        let tasks = [Operation::Reboot, Operation::Run(run), Operation::Scavenge(scavenge)];
        for operation in [Operation::Resize, Operation::Restart].into_iter().chain(tasks) {
            let sample = Spec::with_every_option();
            let all = Spec {
                hold_capacity: operation.stops_the_instance(),
                canary: if operation == Operation::Resize { sample.canary } else { None },
                operation: operation.clone(),
                ..sample
            };
            for spec in [Spec::new(operation), all] {
                let mut data = json!({ "cluster": "prod" });
                spec.put(&mut data);
                assert_eq!(Spec::take(&mut data).as_ref(), Ok(&spec));
                assert_eq!(data, json!({ "cluster": "prod", "strategy": spec.operation.lifecycle_strategy() }));
                assert_eq!(json!(spec)["operation"]["name"], spec.operation.name());
                assert_eq!(serde_json::from_value::<Spec>(json!(spec)).unwrap(), spec);
            }
        }
    }
}
