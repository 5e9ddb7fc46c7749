//! Extends the schemas of the released types with later additions: the other operations, the options and [`Extension`].

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::Definitions;
use crate::aggregate::*;
use crate::domain::ids::UpdateId;
use crate::domain::scavenge::Scavenge;
use crate::update::task::Run;

// The fields that `Spec::take` removes from a request.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct SpecFields {
    /// The operation to perform on each node.
    #[serde(default)]
    strategy: Strategy,
    /// The command to run on each node. Required by the strategy `Command`.
    run: Option<Run>,
    /// Options of the strategy `Scavenge`.
    scavenge: Option<Scavenge>,
    /// Measure write availability, with any strategy.
    probe: Option<ProbeSpec>,
    /// Try the first resized voter as the leader before resizing the others. Implies `probe`.
    canary: Option<CanarySpec>,
    /// The finished update that this one rolls back. A change freeze does not block a rollback.
    rollback_of: Option<UpdateId>,
}

/// The operation to perform on each node, by its stored name.
#[derive(Default, JsonSchema, serde::Serialize)]
enum Strategy {
    /// [`strategies`] replaces the variants.
    #[default]
    Ec2InstanceTypeUpdate,
}

/// Adds `T` to the generator's definitions, and returns its name there.
fn define<T: JsonSchema>(generator: &mut SchemaGenerator) -> String {
    generator.subschema_for::<T>();
    T::schema_name().into_owned()
}

/// The generator's definitions, including all additions.
pub(super) fn extended(mut generator: SchemaGenerator) -> Definitions {
    let g = &mut generator;
    let mut fields = vec![
        ("UpdateAccepted", define::<AcceptedFields>(g)),
        ("UpdatePlanned", define::<PlannedFields>(g)),
        ("ResignationRequested", define::<ResignationFields>(g)),
        ("InstanceStopRequested", define::<StopFields>(g)),
        ("ForeignChangeSeen", define::<Refusal>(g)),
        ("TaskStarted", define::<TaskFields>(g)),
        ("TaskEnded", define::<TaskResult>(g)),
        ("UpdateParked", define::<ParkedFields>(g)),
        ("StepDelayed", define::<DelayedFields>(g)),
        ("UpdateParked", define::<UnresponsiveNodes>(g)),
        ("InstanceStartFailed", define::<Ec2Explanation>(g)),
        ("InstanceRebooted", define::<Ec2Explanation>(g)),
        ("CaughtUp", define::<CheckedLicense>(g)),
        ("WritesProbed", define::<ProbeInterval>(g)),
        ("UpdateCompleted", define::<EndFields>(g)),
        ("UpdateFailed", define::<EndFields>(g)),
        ("UpdateCancelled", define::<EndFields>(g)),
    ];
    fields.extend(WorkloadFields::EVENTS.map(|event| (event, define::<WorkloadFields>(g))));
    let types = [
        define::<HookStarted>(g),
        define::<HookEnded>(g),
        define::<HookSkipped>(g),
        define::<HealthChanged>(g),
        define::<RestartAwaited>(g),
        define::<RestartSeen>(g),
        define::<RestartNotSeen>(g),
        define::<ScavengeRequested>(g),
        define::<ScavengeStarted>(g),
        define::<ScavengeEnded>(g),
        define::<TaskStopRequested>(g),
        define::<CapacityReserved>(g),
        define::<CanarySelected>(g),
        define::<LeaderMeasured>(g),
        define::<ElectionPriorityRequested>(g),
        define::<ElectionPriorityRestored>(g),
        define::<ElectionRequested>(g),
        define::<ElectionEnded>(g),
        define::<CanaryStarted>(g),
        define::<CanaryPassed>(g),
        define::<CanaryFailed>(g),
        define::<CanaryReplaced>(g),
        define::<FailoverFailed>(g),
        define::<PeerCallsDenied>(g),
        define::<PeerCallsAccepted>(g),
        define::<GroupObserved>(g),
        define::<GroupSuspendRequested>(g),
        define::<GroupSuspended>(g),
        define::<GroupSuspensionLifted>(g),
        define::<GroupResumeRequested>(g),
        define::<GroupResumed>(g),
        define::<GroupLeftSuspended>(g),
        define::<GroupSuspensionRestored>(g),
        define::<MemberDown>(g),
        define::<MemberUp>(g),
        define::<ReplicaLeftOut>(g),
        define::<QuorumLost>(g),
        define::<QuorumRestored>(g),
    ];
    let mut all = Value::Object(generator.take_definitions(true));
    for (event, added) in &fields {
        // Older workers do not write the added fields, so none of them is required.
        let added = all[added].clone();
        for (name, schema) in super::fields(&added).expect("fields") {
            all[*event]["properties"][name] = schema.clone();
        }
    }
    all.as_object_mut().expect("an object").retain(|name, _| fields.iter().all(|(_, added)| added != name));
    all["Event"]["oneOf"].as_array_mut().expect("variants").extend(types.map(|name| {
        let properties =
            json!({ "type": { "const": name, "type": "string" }, "data": { "$ref": format!("#/$defs/{name}") } });
        json!({ "type": "object", "properties": properties, "required": ["type", "data"] })
    }));
    // The field stays in the schema, because stored requests may contain it.
    all["UpdateRequested"]["properties"]["replicasTogether"] = json!({
        "description": "Not supported: a request that sets this to `true` is refused.",
        "deprecated": true,
        "type": ["boolean", "null"],
    });
    let strategies = strategies(&all["Operation"]);
    all["Strategy"]["oneOf"] = strategies;
    serde_json::from_value(all).expect("an object")
}

/// Every operation, with every combination of the options that it allows.
pub(super) fn specs() -> Vec<Spec> {
    let tasks = [Operation::Reboot, Operation::Run(Run::of("upgrade")), Operation::Scavenge(Scavenge::default())];
    let mut specs = Vec::new();
    for operation in [Operation::Resize, Operation::Restart].into_iter().chain(tasks) {
        for hold_capacity in [false, true].into_iter().filter(|hold| !hold || operation.stops_the_instance()) {
            for probe in [None, Some(ProbeSpec { max_write_gap_seconds: Some(5.0) })] {
                let spec = Spec { hold_capacity, probe, ..Spec::new(operation.clone()) };
                let canary = Some(CanarySpec { seconds: 600.0 });
                let with_canary =
                    (operation == Operation::Resize && probe.is_some()).then(|| Spec { canary, ..spec.clone() });
                specs.extend([spec].into_iter().chain(with_canary));
            }
        }
    }
    specs
}

/// The `strategy` value of each spec, with its operation's description.
fn strategies(operation: &Value) -> Value {
    let operations = operation["oneOf"].as_array().expect("variants");
    let specs = specs();
    let strategies = operations.iter().flat_map(|operation| {
        let name = &operation["properties"]["name"]["const"];
        assert!(specs.iter().any(|spec| name == spec.operation.name()), "`specs` lacks the operation {name}");
        specs.iter().filter(move |spec| name == spec.operation.name()).map(move |spec| {
            let request = spec.request_fields();
            let capacity = if spec.hold_capacity { " Reserve capacity before each stop." } else { "" };
            let probe = if spec.probe.is_some() { " Measure write availability." } else { "" };
            let canary = if spec.canary.is_some() { " Try a resized voter as the leader first." } else { "" };
            let description = format!("{}{capacity}{probe}{canary}", super::description(operation));
            json!({ "const": request["strategy"], "description": description, "type": "string" })
        })
    });
    strategies.collect()
}
