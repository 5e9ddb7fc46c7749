//! The server version of each node, as `plan` and `status` show it.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::domain::ids::NodeName;
use crate::event::UpdatePlanned;
use crate::text::{names, plain};

/// The server version of each member, or `None` for a member that reports none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ServerVersions(BTreeMap<NodeName, Option<String>>);

impl ServerVersions {
    /// The versions in a plan. If `changed` returns a version for a node, that version replaces the planned one.
    pub fn of<'a>(plan: Option<&UpdatePlanned>, changed: impl Fn(&NodeName) -> Option<&'a str>) -> Self {
        let mut versions = BTreeMap::new();
        for member in plan.iter().flat_map(|plan| &plan.members) {
            let version = changed(&member.node).or(member.version.as_deref());
            versions.insert(member.node.clone(), version.map(str::to_owned));
        }
        Self(versions)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn differ(&self) -> bool {
        self.0.values().min() != self.0.values().max()
    }

    /// A line such as `server version: 26.0.3`.
    pub fn line(&self) -> Option<String> {
        let list = self.list()?;
        let plural = if self.differ() { "s" } else { "" };
        Some(format!("server version{plural}: {list}"))
    }

    /// The versions. It names the nodes only if their versions differ.
    pub fn list(&self) -> Option<String> {
        let mut nodes_by_version: BTreeMap<&str, Vec<NodeName>> = BTreeMap::new();
        for (node, version) in &self.0 {
            nodes_by_version.entry(version.as_deref().unwrap_or("unknown")).or_default().push(node.clone());
        }

        if !self.differ() {
            return nodes_by_version.keys().next().map(|version| plain(version));
        }
        let groups = nodes_by_version.iter().map(|(version, nodes)| format!("{version} on {}", names(nodes)));
        Some(plain(&Vec::from_iter(groups).join("; ")))
    }
}
