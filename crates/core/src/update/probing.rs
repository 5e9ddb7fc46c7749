//! The write probe option of a request: a client writes to the cluster during the update to measure write availability.
//!
//! The option is encoded as a suffix of the strategy name, so that a worker too old to support it rejects the request.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::strategy::Strategy;
use super::task::Task;

/// The suffix of the strategy name, as in `Ec2InstanceRestartWithProbe`.
pub const WITH_PROBE: &str = "WithProbe";

/// The request field that holds the probe's options.
const FIELD: &str = "probe";

/// The options of a write probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Probing {
    /// If a write takes longer than this, no further node is selected until an operator allows it.
    pub max_write_gap: Option<Duration>,
    /// The task to run on each node, if the update is not a plain resize or restart.
    pub task: Option<Box<Task>>,
}

impl Probing {
    /// Creates a probe with an optional limit on the write gap.
    pub fn new(max_write_gap: Option<Duration>) -> Self {
        Self { max_write_gap, task: None }
    }

    /// Combines the probe with `task`.
    #[must_use]
    pub fn with(self, task: Option<Task>) -> Self {
        Self { task: task.map(Box::new), ..self }
    }

    /// Removes the probe option from a request's JSON. The `probe` field enables it even without the strategy suffix.
    pub(super) fn take(data: &mut Value) -> Result<Option<Self>, String> {
        let Some(fields) = data.as_object_mut() else { return Ok(None) };
        let options = fields.remove(FIELD).filter(|options| !options.is_null());
        let has_suffix = take_suffix(fields, WITH_PROBE);
        match options {
            Some(options) => max_write_gap(&options).map(|limit| Some(Self::new(limit))),
            None if has_suffix => Ok(Some(Self::default())),
            None => Ok(None),
        }
    }

    /// Writes the probe option into a request's JSON.
    pub(super) fn put(&self, data: &mut Value) {
        if let Some(task) = &self.task {
            task.put(data);
        }
        let Some(fields) = data.as_object_mut() else { return };
        let strategy = fields.get("strategy").and_then(Value::as_str).unwrap_or(Strategy::NAMES[0]);
        let strategy = json!(format!("{strategy}{WITH_PROBE}"));
        fields.insert("strategy".into(), strategy);
        if let Some(limit) = self.max_write_gap {
            fields.insert(FIELD.into(), json!({ "maxWriteGapSeconds": limit.as_secs_f64() }));
        }
    }
}

/// Removes an option's suffix from a request's strategy. Returns whether the strategy had it.
pub(super) fn take_suffix(fields: &mut Map<String, Value>, suffix: &str) -> bool {
    let strategy = fields.get("strategy").and_then(Value::as_str).unwrap_or_default().trim();
    let (name, end) = strategy.split_at_checked(strategy.len().saturating_sub(suffix.len())).unwrap_or_default();
    if !end.eq_ignore_ascii_case(suffix) {
        return false;
    }

    let name = json!(name);
    fields.insert("strategy".into(), name);
    true
}

fn max_write_gap(options: &Value) -> Result<Option<Duration>, String> {
    let Some(fields) = options.as_object() else {
        return Err(format!("`{FIELD}` is {options}: expected an object, such as {{}}"));
    };
    if let Some(unknown) = fields.keys().find(|name| *name != "maxWriteGapSeconds") {
        return Err(format!("`{FIELD}`: unknown field `{unknown}`, expected `maxWriteGapSeconds`"));
    }

    let Some(limit) = fields.get("maxWriteGapSeconds").filter(|limit| !limit.is_null()) else { return Ok(None) };
    match limit.as_f64() {
        Some(seconds) if (0.1..=3600.0).contains(&seconds) => Ok(Some(Duration::from_secs_f64(seconds))),
        Some(_) | None => Err(format!("`{FIELD}`: maxWriteGapSeconds is {limit}, but must be from 0.1 to 3600")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_combines_with_every_strategy_and_older_workers_reject_it() {
        for strategy in ["Ec2InstanceTypeUpdate", "Ec2InstanceRestart", "Ec2InstanceReboot", "Scavenge", "Command"] {
            let mut plain = json!({ "cluster": "p", "strategy": strategy });
            if strategy == "Command" {
                plain["run"] = json!({ "command": "upgrade" });
            }
            let mut left = plain.clone();
            let task = Task::take(&mut left).unwrap();
            let probing = Task::Probed(Probing::new(Some(Duration::from_secs(5))).with(task.clone()));
            let mut request = left.clone();
            probing.put(&mut request);
            assert_eq!(request["strategy"], format!("{strategy}WithProbe"));
            assert!(serde_json::from_value::<Strategy>(request["strategy"].clone()).is_err(), "{request}");
            assert_eq!(Task::take(&mut request), Ok(Some(probing.clone())), "{strategy}");
            assert_eq!(request, left, "{strategy}");
            let (probing, of_node) = probing.parted();
            assert_eq!((probing.unwrap().max_write_gap, of_node), (Some(Duration::from_secs(5)), task));
        }
    }

    #[test]
    fn the_probe_field_works_alone_and_errors_name_the_problem() {
        let mut document = json!({ "cluster": "p", "probe": {} });
        assert_eq!(Task::take(&mut document), Ok(Some(Task::Probed(Probing::default()))));
        assert_eq!(document, json!({ "cluster": "p" }));
        let mistake = |options| Task::take(&mut json!({ "cluster": "p", "probe": options })).unwrap_err();
        assert!(mistake(json!(true)).contains("expected an object"));
        assert!(mistake(json!({ "maxGap": 5 })).contains("unknown field `maxGap`"));
        assert!(mistake(json!({ "maxWriteGapSeconds": 0 })).contains("must be from 0.1 to 3600"));
        for strategy in ["probe", "é", "", "ééééé"] {
            assert_eq!(Task::take(&mut json!({ "strategy": strategy })), Ok(None), "{strategy}");
        }
    }
}
