//! Tasks: operations that replace the stop and start of a node (reboot, command, scavenge), and options that accompany
//! them (capacity reservation, write probe).
//!
//! Each task has its own strategy name, so that a worker too old to support it rejects the request. The fold treats it
//! as a [`Strategy`], with the same node order, checks and return to service. A task that replaces the stop is folded
//! as `Ec2InstanceRestart`; only the call that takes the node out of service differs.

mod compat;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::probing::Probing;
use super::state::{InHand, Step};
use super::strategy::Strategy;
use crate::domain::ids::UpdateId;
use crate::domain::scavenge::Scavenge;
use crate::domain::words::json_error;

/// The UUID namespace of run ids.
const RUNS: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0002);

/// An operation or option that [`Strategy`] cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Task {
    Reboot,
    /// Run a command that is defined in the worker's configuration.
    Command(Run),
    /// Scavenge the node's database.
    Scavenge(Scavenge),
    /// Stop and start the instance as usual, with capacity reserved for both its new and its original type.
    HoldCapacity,
    /// Run a write probe during the update, whatever the operation.
    Probed(Probing),
}

/// A command to run, with its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Run {
    /// The command's name in the worker's configuration.
    pub command: String,
    /// The command's arguments, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
    /// The server version that each node must report afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_version: Option<String>,
}

impl Run {
    /// A command without arguments.
    pub fn of(command: impl Into<String>) -> Self {
        Self { command: command.into(), ..Self::default() }
    }
}

impl Task {
    /// The strategy name for rebooting each instance.
    pub const REBOOT: &'static str = "Ec2InstanceReboot";

    /// The strategy name for running a command on each node. The request's `run` field selects the command.
    pub const COMMAND: &'static str = "Command";

    /// The strategy name for scavenging each node. The request's `scavenge` field holds the options.
    pub const SCAVENGE: &'static str = "Scavenge";

    /// The strategy name suffix for reserving capacity, as in `Ec2InstanceTypeUpdateWithCapacity`.
    pub const WITH_CAPACITY: &'static str = "WithCapacity";

    /// Splits the task into its write probe and its per-node task.
    pub fn parted(self) -> (Option<Probing>, Option<Task>) {
        let Task::Probed(probing) = self else { return (None, Some(self)) };
        let task = probing.task.as_deref().cloned();
        (Some(probing), task)
    }

    /// Removes the task from a request's JSON, and leaves a strategy that the fold supports.
    ///
    /// # Errors
    /// Returns a message that names the invalid field.
    pub fn take(data: &mut Value) -> Result<Option<Task>, String> {
        let probing = Probing::take(data)?;
        let task = Self::take_operation(data)?;
        Ok(match probing {
            Some(probing) => Some(Task::Probed(probing.with(task))),
            None => task,
        })
    }

    /// Like [`Self::take`], without the write probe.
    fn take_operation(data: &mut Value) -> Result<Option<Task>, String> {
        let Some(fields) = data.as_object_mut() else { return Ok(None) };
        let strategy = fields.get("strategy").and_then(Value::as_str).unwrap_or_default().trim();

        let with_capacity = |name: &&&str| strategy.eq_ignore_ascii_case(&format!("{name}{}", Self::WITH_CAPACITY));
        if let Some(name) = Strategy::NAMES.iter().find(with_capacity) {
            fields.insert("strategy".into(), json!(name));
            return Ok(Some(Task::HoldCapacity));
        }

        let task = if strategy.eq_ignore_ascii_case(Self::REBOOT) {
            Task::Reboot
        } else if strategy.eq_ignore_ascii_case(Self::COMMAND) {
            let run = fields.remove("run").unwrap_or_default();
            let run = serde_json::from_value(run).map_err(|error| format!("`run`: {}", json_error(&error)))?;
            Task::Command(run)
        } else if strategy.eq_ignore_ascii_case(Self::SCAVENGE) {
            let options = fields.remove("scavenge").unwrap_or_else(|| json!({}));
            Task::Scavenge(parse_scavenge(options)?)
        } else {
            return Ok(None);
        };
        fields.insert("strategy".into(), json!(Strategy::Ec2InstanceRestart));
        Ok(Some(task))
    }

    /// Writes the task into a request's JSON. For a task that replaces the stop, `data` must be a restart request.
    pub fn put(&self, data: &mut Value) {
        let Some(fields) = data.as_object_mut() else { return };
        match self {
            Task::Reboot => {
                fields.insert("strategy".into(), json!(Self::REBOOT));
            }
            Task::Command(run) => {
                fields.insert("strategy".into(), json!(Self::COMMAND));
                fields.insert("run".into(), json!(run));
            }
            Task::Scavenge(options) => {
                fields.insert("strategy".into(), json!(Self::SCAVENGE));
                fields.insert("scavenge".into(), json!(options));
            }
            Task::HoldCapacity => {
                let strategy = fields.get("strategy").and_then(Value::as_str).unwrap_or(Strategy::NAMES[0]);
                let strategy = format!("{strategy}{}", Self::WITH_CAPACITY);
                fields.insert("strategy".into(), json!(strategy));
            }
            Task::Probed(probing) => probing.put(data),
        }
    }
}

/// Parses and validates a request's `scavenge` field.
fn parse_scavenge(options: Value) -> Result<Scavenge, String> {
    if options["threshold"] == -1 {
        return Err("`scavenge`: for the server's threshold of -1, set `allChunks` to true instead".into());
    }

    let options: Scavenge =
        serde_json::from_value(options).map_err(|error| format!("`scavenge`: {}", json_error(&error)))?;
    options.validate().map_err(|problem| format!("`scavenge`: {problem}"))?;
    Ok(options)
}

/// The id of a task's run on the current node. It stays the same when the task is repeated after a crash, and changes
/// when the node is selected again.
pub fn run_id(update: UpdateId, current: &InHand) -> Uuid {
    // Truncated to milliseconds, because the writer of the event has a more precise timestamp than its readers.
    let taken = current.marks.get(&Step::Selected).map_or(0, |at| at.as_millisecond());
    Uuid::new_v5(&RUNS, format!("{update}\n{}\n{taken}", current.node).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::ids::Revision;
    use crate::domain::time::Moment;
    use crate::update::event::Role;
    use crate::update::state::{Body, Recorded};

    #[test]
    fn run_id_is_the_same_for_the_writer_and_readers_of_the_selection() {
        let member = json!({
            "node": "a", "address": { "host": "h", "port": 1 }, "role": "Follower", "instance": "i-1", "oldType": "t",
            "newType": "t", "priority": 0,
        });
        let member = serde_json::from_value(member).unwrap();
        let run = |at: &str| {
            let (revision, id, seen) = (Revision(4), Uuid::nil(), Moment::default());
            let body = Body::Newer { type_name: String::new() };
            let recorded = Recorded { revision, id, at: at.parse().unwrap(), seen, body };
            run_id(UpdateId(Uuid::nil()), &InHand::new(&member, "t".into(), false, Role::Follower, &recorded))
        };
        assert_eq!(run("2026-01-10T22:00:00.123456789Z"), run("2026-01-10T22:00:00.123Z"));
        assert_ne!(run("2026-01-10T22:00:00.124Z"), run("2026-01-10T22:00:00.123Z"));
    }

    #[test]
    fn a_task_round_trips_through_a_request() {
        let run = json!({ "command": "upgrade", "arguments": { "version": "24.10.14" } });
        for (request, name) in [
            (json!({ "cluster": "p", "strategy": "Ec2InstanceReboot" }), "reboot"),
            (json!({ "cluster": "p", "strategy": "Command", "run": run }), "upgrade"),
            (json!({ "cluster": "p", "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } }), "scavenge"),
        ] {
            let mut data = request.clone();
            let task = Task::take(&mut data).unwrap().unwrap();
            assert_eq!(task.name(), name);
            assert_eq!(data, json!({ "cluster": "p", "strategy": "Ec2InstanceRestart" }));
            task.put(&mut data);
            assert_eq!(data, request);
        }
        for strategy in Strategy::NAMES {
            let request = json!({ "cluster": "p", "strategy": format!("{strategy}WithCapacity") });
            let mut data = request.clone();
            assert_eq!(Task::take(&mut data), Ok(Some(Task::HoldCapacity)));
            assert_eq!(data, json!({ "cluster": "p", "strategy": strategy }));
            Task::HoldCapacity.put(&mut data);
            assert_eq!(data, request);
            assert!(
                serde_json::from_value::<Strategy>(request["strategy"].clone()).is_err(),
                "an older worker refuses it"
            );
        }
        assert_eq!(Task::take(&mut json!({ "strategy": " ec2instancereboot " })), Ok(Some(Task::Reboot)));
        assert_eq!(Task::take(&mut json!({ "strategy": "Ec2InstanceRestart" })), Ok(None));
        let unread = Task::take(&mut json!({ "strategy": "Command", "run": { "comand": "x" } })).unwrap_err();
        assert!(unread.starts_with("`run`: unknown field `comand`"), "{unread}");
        let unread =
            Task::take(&mut json!({ "strategy": "scavenge", "scavenge": { "throttlePercent": 0 } })).unwrap_err();
        assert!(unread.contains("must be from 1 to 100"), "{unread}");
    }
}
