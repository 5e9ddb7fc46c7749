//! `Ec2InstanceRestart`: stops and starts each instance without changing its type, which moves it to another host.
//!
//! # Guarantees
//! Every node is stopped and started once.
//! # Assumptions
//! The data is on volumes that survive a stop (EBS).

use super::NodeChange;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::Code;
use crate::update::event::{Reason, UpdateRequested};

pub(super) fn check(request: &UpdateRequested) -> Vec<Reason> {
    let target = request.target_instance_type.as_ref().map(|target| ("targetInstanceType", target.to_string()));
    let fallbacks = request.fallback_types.as_deref().filter(|types| !types.is_empty());
    let fallbacks = fallbacks.map(|types| {
        let types: Vec<&str> = types.iter().map(InstanceType::as_str).collect();
        ("fallbackTypes", types.join(", "))
    });
    let reason = |(field, found): (&str, String)| {
        let remedy = format!("omit {field}, or request a resize (Ec2InstanceTypeUpdate)");
        let wanted = "no instance type, because only a resize changes it";
        Reason::of(Code::TARGET_TYPE_NOT_WANTED, format!("{field} {found}"), wanted, remedy)
    };
    target.into_iter().chain(fallbacks).map(reason).collect()
}

pub(super) fn change(request: &UpdateRequested, node: &NodeName, old_type: &InstanceType) -> NodeChange {
    // Observation cannot tell the requested restart from any other restart, so the request's `resumes` is trusted.
    let done = request.resumed(node).is_some_and(|r| r.done);
    let already = done.then(|| "the previous run already restarted it".to_owned());
    NodeChange { new_type: old_type.clone(), return_types: vec![old_type.clone()], already }
}
