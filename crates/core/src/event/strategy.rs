//! A [`Spec`] as the fields of a request: `strategy`, the operation's arguments, and each option that has a value.
//!
//! The strategy names the operation. A request with options has the suffix [`WITH_OPTIONS`], which obliges a worker to
//! reject any field that it does not know. No worker therefore runs the request without one of its options.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Map, Value, json};

use crate::domain::scavenge::Scavenge;
use crate::domain::words::{json_error, quoted_json, trimmed};
use crate::event::fields::OPTIONS;
use crate::event::{Operation, Spec};

pub(crate) const WITH_OPTIONS: &str = "WithOptions";

// Suffixes that stand for one option each. They are read, but never written.
const WITH_CAPACITY: &str = "WithCapacity";
const WITH_PROBE: &str = "WithProbe";
const WITH_CANARY: &str = "WithCanary";
const WITH_CONDITIONS: &str = "WithConditions";

impl Spec {
    /// Removes the spec's fields from a request. `run` and `scavenge` remain if they belong to another operation.
    ///
    /// # Errors
    /// Returns a message that names the invalid field.
    pub fn take(fields: &mut Map<String, Value>) -> Result<Self, String> {
        let mut take = |name: &str| fields.remove(name).unwrap_or_default();
        let strategy = Strategy::read(take("strategy"));
        let arguments = match strategy.operation {
            Ok(Operation::Run(_)) => take("run"),
            Ok(Operation::Scavenge(_)) => take("scavenge"),
            _ => Value::Null,
        };

        let mut spec = json!({ "operation": with_arguments(strategy.operation?, arguments)? });
        for name in OPTIONS.iter() {
            let value = take(name);
            if !value.is_null() {
                spec[name] = value;
            }
        }
        let mut spec: Self = serde_path_to_error::deserialize(spec)
            .map_err(|error| format!("`{}`: {}", error.path(), json_error(error.inner())))?;

        spec.hold_capacity |= strategy.has_capacity;
        if strategy.has_probe {
            spec.probe.get_or_insert_default();
        }
        if strategy.has_canary && spec.canary.is_none() {
            return Err(r#"`canary`: the field is missing; expected an object, such as {"seconds": 600}"#.into());
        }
        spec.validated()
    }

    /// The spec's fields in a request.
    pub fn request_fields(&self) -> Map<String, Value> {
        let Value::Object(mut fields) = json!(self) else { unreachable!("a struct is an object") };
        fields.remove("operation");

        // Every worker can run a rollback, if only as a plain resize.
        let has_options = fields.keys().any(|name| name != "rollbackOf");
        let suffix = if has_options { WITH_OPTIONS } else { "" };
        fields.insert("strategy".into(), json!(format!("{}{suffix}", self.operation.strategy_name())));

        match &self.operation {
            Operation::Run(run) => _ = fields.insert("run".into(), json!(run)),
            Operation::Scavenge(options) => _ = fields.insert("scavenge".into(), json!(options)),
            Operation::Resize | Operation::Restart | Operation::Reboot => {}
        }
        fields
    }
}

/// Whether the strategy of a request has the suffix [`WITH_OPTIONS`].
pub(crate) fn forbids_unknown_fields(request: &Value) -> bool {
    remove_suffix(&mut request["strategy"].as_str().unwrap_or_default(), WITH_OPTIONS)
}

/// For `#[serde(flatten, with)]`.
pub(super) fn serialize<S: Serializer>(spec: &Spec, serializer: S) -> Result<S::Ok, S::Error> {
    spec.request_fields().serialize(serializer)
}

/// For `#[serde(flatten, with)]`.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Spec, D::Error> {
    Spec::take(&mut Map::deserialize(deserializer)?).map_err(de::Error::custom)
}

/// What the value of `strategy` says.
struct Strategy {
    /// The operation without its arguments, or the error for an unknown name.
    operation: Result<Operation, String>,
    has_capacity: bool,
    has_probe: bool,
    has_canary: bool,
}

impl Strategy {
    fn read(value: Value) -> Self {
        let plain = |operation| Self { operation, has_capacity: false, has_probe: false, has_canary: false };
        if value.is_null() {
            return plain(Ok(Operation::Resize));
        }
        let Some(mut name) = value.as_str() else { return plain(Err(unknown_strategy(&value))) };

        // With these two, the fields alone decide which options apply.
        remove_suffix(&mut name, WITH_OPTIONS);
        remove_suffix(&mut name, WITH_CONDITIONS);
        let has_canary = remove_suffix(&mut name, WITH_CANARY);
        let has_probe = remove_suffix(&mut name, WITH_PROBE);
        let with_capacity = find_operation(name.trim(), WITH_CAPACITY).filter(Operation::stops_the_instance);
        let has_capacity = with_capacity.is_some();
        let operation = with_capacity.or_else(|| find_operation(name.trim(), "")).or_else(|| find_loosely(name));
        let operation = operation.ok_or_else(|| unknown_strategy(&json!(trimmed(name))));
        Self { operation, has_capacity, has_probe, has_canary }
    }
}

fn find_operation(name: &str, suffix: &str) -> Option<Operation> {
    let is_named = |operation: &Operation| name.eq_ignore_ascii_case(&format!("{}{suffix}", operation.strategy_name()));
    Operation::all().into_iter().find(is_named)
}

/// A resize and a restart may also be spelled with separators, as in `ec2-instance-restart`.
fn find_loosely(name: &str) -> Option<Operation> {
    find_operation(&trimmed(name).replace(['-', '_', ' '], ""), "").filter(Operation::stops_the_instance)
}

fn unknown_strategy(found: &Value) -> String {
    let [resize, restart, reboot, command, scavenge] = Operation::all().map(|operation| operation.strategy_name());
    format!(
        "`strategy` is {}: expected `{resize}`, `{restart}`, `{reboot}`, `{command}` or `{scavenge}`",
        quoted_json(found)
    )
}

/// Removes an option's suffix, in any case. Returns whether the name had it.
fn remove_suffix(name: &mut &str, suffix: &str) -> bool {
    let whole = name.trim();
    let (rest, end) = whole.split_at_checked(whole.len().saturating_sub(suffix.len())).unwrap_or_default();
    let has_suffix = end.eq_ignore_ascii_case(suffix);
    if has_suffix {
        *name = rest;
    }
    has_suffix
}

fn with_arguments(operation: Operation, arguments: Value) -> Result<Operation, String> {
    match operation {
        Operation::Run(_) => serde_json::from_value(arguments)
            .map(Operation::Run)
            .map_err(|error| format!("`run`: {}", json_error(&error))),
        Operation::Scavenge(_) if !arguments.is_null() => read_scavenge(arguments).map(Operation::Scavenge),
        Operation::Resize | Operation::Restart | Operation::Reboot | Operation::Scavenge(_) => Ok(operation),
    }
}

/// Parses and validates a request's `scavenge` field.
fn read_scavenge(options: Value) -> Result<Scavenge, String> {
    if options["threshold"] == -1 {
        return Err("`scavenge`: for the server's threshold of -1, set `allChunks` to true instead".into());
    }

    let options: Scavenge =
        serde_json::from_value(options).map_err(|error| format!("`scavenge`: {}", json_error(&error)))?;
    options.validate().map_err(|problem| format!("`scavenge`: {problem}"))?;
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Run;

    fn read(mut request: Value) -> Result<Spec, String> {
        Spec::take(request.as_object_mut().unwrap())
    }

    #[test]
    fn each_spelling_has_one_stored_strategy() {
        for (request, stored) in [
            (json!({}), "Ec2InstanceTypeUpdate"),
            (json!({ "strategy": "\u{feff}ec2-instance_restart " }), "Ec2InstanceRestart"),
            (json!({ "strategy": " ec2instancereboot" }), "Ec2InstanceReboot"),
            (json!({ "strategy": "scavengewithprobe" }), "ScavengeWithOptions"),
            (json!({ "strategy": "scavengewithoptions" }), "Scavenge"),
            (json!({ "strategy": "ec2instancerestartwithcapacity", "probe": {} }), "Ec2InstanceRestartWithOptions"),
            (json!({ "canary": { "seconds": 60 } }), "Ec2InstanceTypeUpdateWithOptions"),
            (json!({ "holdCapacity": false }), "Ec2InstanceTypeUpdate"),
            (json!({ "rollbackOf": uuid::Uuid::max() }), "Ec2InstanceTypeUpdate"),
            (json!({ "strategy": "Scavenge", "startWithinSeconds": 60 }), "ScavengeWithOptions"),
        ] {
            assert_eq!(read(request).unwrap().request_fields()["strategy"], stored);
        }
    }

    #[test]
    fn an_error_names_the_field_and_the_problem() {
        for (request, problem) in [
            (json!({ "strategy": "ééééé" }), "`strategy` is \"ééééé\": expected `Ec2InstanceTypeUpdate`"),
            (json!({ "strategy": "WithProbe" }), "`strategy` is \"\""),
            (json!({ "strategy": "ScavengeWithCapacity" }), "`strategy` is"),
            (json!({ "strategy": 5 }), "`strategy` is 5"),
            (json!({ "strategy": "Command" }), "`run`"),
            (json!({ "strategy": "Command", "run": { "command": "a", "shell": "b" } }), "`shell`"),
            (json!({ "strategy": "Scavenge", "scavenge": { "threshold": -1 } }), "`allChunks`"),
            (json!({ "strategy": "scavenge", "scavenge": { "throttlePercent": 0 } }), "must be from 1 to 100"),
            (json!({ "probe": true }), "expected an object"),
            (json!({ "probe": { "maxGap": 5 } }), "unknown field `maxGap`"),
            (json!({ "probe": { "maxWriteGapSeconds": 0 } }), "must be from 0.1 to 3600"),
            (json!({ "canary": 600 }), r#"`canary`: expected an object, such as {"seconds": 600}, found 600"#),
            (json!({ "canary": { "seconds": 4 } }), "expected 5 seconds to 24 hours"),
            (json!({ "canary": { "minutes": 4 } }), "unknown field `minutes`"),
            (json!({ "strategy": "Ec2InstanceTypeUpdateWithCanary" }), "the field is missing"),
            (json!({ "strategy": "Scavenge", "canary": { "seconds": 60 } }), "only to a resize"),
            (json!({ "strategy": "Scavenge", "holdCapacity": true }), "only to a resize or a restart"),
            (json!({ "holdCapacity": "yes" }), r#"`holdCapacity`: expected true or false, found "yes""#),
            (json!({ "onlyFrom": [] }), "`onlyFrom` is []: expected a list of types"),
            (json!({ "startWithinSeconds": 0 }), "from 10 to 10000000"),
        ] {
            let error = read(request).unwrap_err();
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
                let mut fields = spec.request_fields();
                assert_eq!(Spec::take(&mut fields).as_ref(), Ok(&spec));
                assert_eq!(fields, Map::new());
                assert_eq!(json!(spec)["operation"]["name"], spec.operation.name());
                assert_eq!(serde_json::from_value::<Spec>(json!(spec)).unwrap(), spec);
            }
        }
    }
}
