//! The target types of a request: `m6i.xlarge` for all nodes, or `m6i.xlarge,esdb-4=m6i.large` with per-node overrides.
//!
//! A worker too old for the second form reads it as a single type that EC2 does not know, and rejects the request.

use std::collections::BTreeSet;

use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::words::{comma_list, list_items};
use crate::event::UpdateRequested;

impl UpdateRequested {
    /// Each target type, with its node if it is an override.
    pub fn wanted_types(&self) -> Vec<(Option<NodeName>, InstanceType)> {
        wanted_types(self.target_instance_type.as_ref().map_or("", InstanceType::as_str))
    }

    /// The target types and the fallback types.
    pub fn types_to_try(&self) -> BTreeSet<InstanceType> {
        let wanted = self.wanted_types().into_iter().map(|(_, wanted)| wanted);
        wanted.chain(self.fallback_types.iter().flatten().cloned()).collect()
    }

    /// The target type of `node`, or `None` if it keeps its type.
    pub fn wanted_type(&self, node: &NodeName) -> Option<InstanceType> {
        let targets = self.wanted_types();
        let for_this_node = targets.iter().find(|(named, _)| named.as_ref() == Some(node));
        let for_all_nodes = targets.iter().find(|(named, _)| named.is_none());
        for_this_node.or(for_all_nodes).map(|(_, target)| target.clone())
    }
}

/// Parses text such as `m6i.xlarge,NODE=m6i.large` into target types, each with its node if it is an override.
pub fn wanted_types(text: &str) -> Vec<(Option<NodeName>, InstanceType)> {
    let parts = list_items(text);
    let parts = parts.iter().map(|part| part.trim()).filter(|part| !part.is_empty());
    let each = parts.map(|part| match part.rsplit_once('=') {
        Some((node, wanted)) => (Some(NodeName::from(node.trim())), InstanceType::from(wanted.trim())),
        None => (None, InstanceType::from(part)),
    });
    each.collect()
}

/// Formats target types: a single type if all nodes share it, or else `NODE=TYPE` for each node.
pub fn wanted_text(types: &[(NodeName, InstanceType)]) -> Option<InstanceType> {
    let (_, first) = types.first()?;
    if types.iter().all(|(_, t)| t == first) {
        return Some(first.clone());
    }
    let each: Vec<String> = types.iter().map(|(node, t)| format!("{node}={t}")).collect();
    Some(InstanceType(comma_list(each)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_per_node_type_overrides_the_default() {
        let request = |target: &str| -> UpdateRequested {
            serde_json::from_value(serde_json::json!({ "cluster": "prod", "targetInstanceType": target })).unwrap()
        };
        for (target, a, b) in [
            ("m6i.xlarge", Some("m6i.xlarge"), Some("m6i.xlarge")),
            ("m6i.xlarge, b = m6i.large", Some("m6i.xlarge"), Some("m6i.large")),
            ("b=m6i.large", None, Some("m6i.large")),
        ] {
            let wanted = |node: &str| request(target).wanted_type(&node.into()).map(|t| t.0);
            assert_eq!((wanted("a").as_deref(), wanted("b").as_deref()), (a, b), "{target}");
        }
        let text = |types: [&str; 2]| wanted_text(&[("a".into(), types[0].into()), ("b".into(), types[1].into())]);
        assert_eq!(text(["x", "x"]), Some("x".into()));
        assert_eq!(text(["x", "y"]), Some("a=x,b=y".into()));
    }
}
