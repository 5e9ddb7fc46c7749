//! What is done to each node in place of a stop and a start, where a request asks for that: its instance is rebooted, a command is run, or
//! it scavenges. Or what is done beside them: capacity is held.
//!
//! Such a request has a strategy of its own, so that a worker too old for it refuses it. To the fold it is one of [`Strategy`]: the same order, the
//! same checks, the same way back into service. A task in place of a stop is an `Ec2InstanceRestart` to it, and only the call differs by which the node
//! goes out of service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::probing::Probing;
use super::state::{InHand, Step};
use super::strategy::Strategy;
use crate::domain::ids::UpdateId;
use crate::domain::scavenge::Scavenge;

/// Namespace of the ids of runs.
const RUNS: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0002);

/// What is done to each node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Task {
    Reboot,
    /// A command of the worker's configuration is run.
    Command(Run),
    /// It scavenges.
    Scavenge(Scavenge),
    /// It is stopped and started as ever, while EC2 holds a place for its new type, and one for its way back.
    HoldCapacity,
    /// Whatever is done to it, a client writes to the cluster meanwhile.
    Probed(Probing),
}

/// Which command is run, and with what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Run {
    /// Its name in the worker's configuration.
    pub command: String,
    /// Its arguments, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
    /// The version that the server of each node has afterwards.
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
    /// Strategy of a request to reboot each instance.
    pub const REBOOT: &'static str = "Ec2InstanceReboot";

    /// Strategy of a request to run a command for each node. Its field `run` says which.
    pub const COMMAND: &'static str = "Command";

    /// Strategy of a request to have each node scavenge. Its field `scavenge` says how.
    pub const SCAVENGE: &'static str = "Scavenge";

    /// Ends the name of a strategy, such as `Ec2InstanceTypeUpdateWithCapacity`, where capacity is held.
    pub const WITH_CAPACITY: &'static str = "WithCapacity";

    /// Whether it takes the place of a stop and a start.
    pub fn replaces_the_stop(&self) -> bool {
        match self {
            Task::HoldCapacity => false,
            Task::Probed(probing) => probing.task.as_deref().is_some_and(Task::replaces_the_stop),
            Task::Reboot | Task::Command(_) | Task::Scavenge(_) => true,
        }
    }

    /// What people and facts call it.
    pub fn name(&self) -> &str {
        match self {
            Task::Reboot => "reboot",
            Task::Command(run) => &run.command,
            Task::Scavenge(_) => "scavenge",
            Task::HoldCapacity => "held capacity",
            Task::Probed(probing) => probing.task.as_ref().map_or("probed update", |task| task.name()),
        }
    }

    /// What was asked for: the strategy, or the command with its arguments.
    pub fn in_words(&self) -> String {
        match self {
            Task::Reboot => Self::REBOOT.to_owned(),
            Task::Scavenge(_) => Self::SCAVENGE.to_owned(),
            Task::HoldCapacity => self.name().to_owned(),
            Task::Command(run) => {
                let arguments = run.arguments.iter().map(|(name, value)| format!(" {name}={value}"));
                run.command.clone() + &arguments.collect::<String>()
            }
            Task::Probed(probing) => {
                probing.task.as_ref().map_or_else(|| self.name().to_owned(), |task| task.in_words())
            }
        }
    }

    /// The wish for a client that writes meanwhile, and what is done to each node.
    pub fn parted(self) -> (Option<Probing>, Option<Task>) {
        let Task::Probed(probing) = self else { return (None, Some(self)) };
        let task = probing.task.as_deref().cloned();
        (Some(probing), task)
    }

    /// Takes the task out of a request's data, and leaves one with a strategy that the fold knows.
    ///
    /// # Errors
    /// What cannot be read of it.
    pub fn take(data: &mut Value) -> Result<Option<Task>, String> {
        let probing = Probing::take(data)?;
        let task = Self::take_done(data)?;
        Ok(match probing {
            Some(probing) => Some(Task::Probed(probing.with(task))),
            None => task,
        })
    }

    /// The same of what is done to each node.
    fn take_done(data: &mut Value) -> Result<Option<Task>, String> {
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
            Task::Command(serde_json::from_value(run).map_err(|error| format!("`run`: {error}"))?)
        } else if strategy.eq_ignore_ascii_case(Self::SCAVENGE) {
            let how = fields.remove("scavenge").unwrap_or_else(|| json!({}));
            let how: Scavenge = serde_json::from_value(how).map_err(|error| format!("`scavenge`: {error}"))?;
            if let Some(percent) = how.throttle_percent.filter(|percent| !(1..=100).contains(percent)) {
                return Err(format!("`scavenge`: throttlePercent is {percent}, and must be from 1 to 100"));
            }
            Task::Scavenge(how)
        } else {
            return Ok(None);
        };
        fields.insert("strategy".into(), json!(Strategy::Ec2InstanceRestart));
        Ok(Some(task))
    }

    /// Puts the task into the data of a request, which is one to restart each node where the task takes the place of a stop.
    pub fn put(&self, data: &mut Value) {
        let Some(fields) = data.as_object_mut() else { return };
        match self {
            Task::Reboot => _ = fields.insert("strategy".into(), json!(Self::REBOOT)),
            Task::Command(run) => {
                fields.insert("strategy".into(), json!(Self::COMMAND));
                fields.insert("run".into(), json!(run));
            }
            Task::Scavenge(how) => {
                fields.insert("strategy".into(), json!(Self::SCAVENGE));
                fields.insert("scavenge".into(), json!(how));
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

/// The id of a task's run on the node in hand. It is the same for whoever begins it again after a crash, and another when the node is taken anew.
pub fn run_id(update: UpdateId, hand: &InHand) -> Uuid {
    // Whoever wrote that knows it more exactly than whoever read it.
    let taken = hand.marks.get(&Step::Selected).map_or(0, |at| at.as_millisecond());
    Uuid::new_v5(&RUNS, format!("{update}\n{}\n{taken}", hand.node).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::ids::Revision;
    use crate::domain::time::Moment;
    use crate::update::event::Role;
    use crate::update::state::{Body, Recorded};

    #[test]
    fn whoever_reads_when_a_node_was_taken_finds_the_same_run_as_whoever_wrote_it() {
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
    fn a_task_is_taken_out_of_its_request_and_put_back() {
        let run = json!({ "command": "upgrade", "arguments": { "version": "24.10.14" } });
        for (asked, name) in [
            (json!({ "cluster": "p", "strategy": "Ec2InstanceReboot" }), "reboot"),
            (json!({ "cluster": "p", "strategy": "Command", "run": run }), "upgrade"),
            (json!({ "cluster": "p", "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } }), "scavenge"),
        ] {
            let mut data = asked.clone();
            let task = Task::take(&mut data).unwrap().unwrap();
            assert_eq!(task.name(), name);
            assert_eq!(data, json!({ "cluster": "p", "strategy": "Ec2InstanceRestart" }));
            task.put(&mut data);
            assert_eq!(data, asked);
        }
        for strategy in Strategy::NAMES {
            let asked = json!({ "cluster": "p", "strategy": format!("{strategy}WithCapacity") });
            let mut data = asked.clone();
            assert_eq!(Task::take(&mut data), Ok(Some(Task::HoldCapacity)));
            assert_eq!(data, json!({ "cluster": "p", "strategy": strategy }));
            Task::HoldCapacity.put(&mut data);
            assert_eq!(data, asked);
            assert!(
                serde_json::from_value::<Strategy>(asked["strategy"].clone()).is_err(),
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
