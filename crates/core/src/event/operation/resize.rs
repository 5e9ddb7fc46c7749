//! `Ec2InstanceTypeUpdate`: stops each instance, changes its type, and starts it.
//!
//! # Guarantees
//! A node that already has the target type is skipped. A node that fails to start with it is started with the next
//! fallback type, and finally with its original type.
//! # Assumptions
//! The data is on volumes that survive a stop (EBS).

use super::NodeChange;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::Instance;
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};

pub(super) fn check(request: &UpdateRequested) -> Vec<Reason> {
    let targets = request.wanted_types();
    let mut nodes = targets.iter().map(|(node, _)| node);
    let duplicate = nodes.find(|node| targets.iter().filter(|(other, _)| other == *node).count() > 1);
    let lacks_a_type = targets.is_empty() || targets.iter().any(|(_, target)| target.as_str().is_empty());

    let found = match duplicate {
        Some(Some(node)) => format!("two target types for {node}"),
        Some(None) => "two target types".to_owned(),
        None if lacks_a_type => "no target instance type".to_owned(),
        None => return Vec::new(),
    };
    let wanted = "one instance type for all nodes, such as m6i.large, or `m6i.large,NODE=TYPE` to give one node a \
         different type";
    let remedy = "add --target-type TYPE, or `targetInstanceType` in a request document";
    vec![Reason::of(Code::TARGET_TYPE_MISSING, found, wanted, remedy)]
}

pub(super) fn change(
    request: &UpdateRequested,
    node: &NodeName,
    instance: &Instance,
    old_type: &InstanceType,
) -> NodeChange {
    let new_type = request.wanted_type(node).unwrap_or_else(|| old_type.clone());

    let mut return_types = vec![new_type.clone()];
    // The original type is known to start, so it goes last, even if the request lists it earlier among the fallback
    // types. If it is also the target, no other type is tried.
    if &new_type != old_type {
        for t in request.fallback_types.iter().flatten().filter(|t| *t != old_type) {
            if !return_types.contains(t) {
                return_types.push(t.clone());
            }
        }
        return_types.push(old_type.clone());
    }

    let already = (instance.instance_type == new_type).then(|| format!("its type is already {new_type}"));
    NodeChange { new_type, return_types, already }
}
