//! The schema of the fields that hold a request's spec.

use schemars::{JsonSchema, Schema};
use serde_json::Value;

use crate::domain::scavenge::Scavenge;
use crate::event::{Run, Spec};

// The fields that `Spec::take` removes from a request.
#[derive(JsonSchema)]
#[schemars(transform = without_operation)]
#[expect(dead_code, reason = "only its schema is used")]
pub(super) struct SpecFields {
    /// The operation to perform on each node.
    #[serde(default)]
    strategy: Strategy,
    /// The command to run on each node. Required by the strategy `Command`.
    run: Option<Run>,
    /// Options of the strategy `Scavenge`.
    scavenge: Option<Scavenge>,
    #[serde(flatten)]
    options: Spec,
}

/// `strategy` stands for the field `operation`, which is the only required one.
fn without_operation(schema: &mut Schema) {
    schema.remove("required");
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        properties.remove("operation");
    }
}

/// The operation to perform on each node, by its stored name.
#[derive(Default, JsonSchema, serde::Serialize)]
pub enum Strategy {
    /// A resize.
    #[default]
    Ec2InstanceTypeUpdate,
    Ec2InstanceRestart,
    Ec2InstanceReboot,
    Command,
    Scavenge,
}
