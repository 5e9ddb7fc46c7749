//! `Ec2InstanceRestart`: stops and starts each instance without changing its type, which moves it to another host.
//!
//! # Guarantees
//! Every node is stopped and started once.
//! # Assumptions
//! The data is on volumes that survive a stop (EBS).

use super::NodeChange;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};

pub(super) fn check(request: &UpdateRequested) -> Vec<Reason> {
    let mut reasons = Vec::new();
    if let Some(target) = &request.target_instance_type {
        reasons.push(type_not_wanted("targetInstanceType", &target.to_string()));
    }

    let fallbacks: Vec<&str> = request.fallback_types.iter().flatten().map(InstanceType::as_str).collect();
    if !fallbacks.is_empty() {
        reasons.push(type_not_wanted("fallbackTypes", &fallbacks.join(", ")));
    }
    reasons
}

fn type_not_wanted(field: &str, value: &str) -> Reason {
    let wanted = "no instance type, because only a resize changes it";
    let remedy = format!("omit {field}, or request a resize (Ec2InstanceTypeUpdate)");
    Reason::of(Code::TARGET_TYPE_NOT_WANTED, format!("{field} {value}"), wanted, remedy)
}

pub(super) fn change(request: &UpdateRequested, node: &NodeName, old_type: &InstanceType) -> NodeChange {
    // Observation cannot tell the requested restart from any other restart, so the request's `resumes` is trusted.
    let done = request.resumed(node).is_some_and(|r| r.done);
    let already = done.then(|| "the previous run already restarted it".to_owned());
    NodeChange { new_type: old_type.clone(), return_types: vec![old_type.clone()], already }
}
