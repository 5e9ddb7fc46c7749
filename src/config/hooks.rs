//! Parses and validates a cluster's hooks: `before_node`, `after_node` and `while_out`.

use std::collections::BTreeMap;

use super::commands::ConfiguredCommand;
use super::notify::is_address;
use super::{Cluster, ConfigReader, Section};
use crate::domain::ids::ClusterName;

/// The `[clusters.NAME.hooks]` section: commands or health check URLs that run around each node update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hooks {
    /// Runs before a node is updated.
    pub before_node: Option<String>,
    /// Runs when the node is back in service.
    pub after_node: Option<String>,
    /// Runs repeatedly while the node is out of service.
    pub while_out: Option<String>,
}

impl Hooks {
    pub(crate) fn includes(&self, command: &str) -> bool {
        [&self.before_node, &self.after_node, &self.while_out].into_iter().flatten().any(|hook| hook == command)
    }

    /// Whether `address` is a health check URL that is configured as `before_node` or `while_out`.
    pub fn asks(&self, address: &str) -> bool {
        let health_checks = [&self.before_node, &self.while_out];
        is_address(address) && health_checks.into_iter().flatten().any(|hook| hook == address)
    }
}

/// Reads the hooks from a cluster's section.
pub(super) fn read(reader: &mut ConfigReader, cluster: &mut Section) -> Hooks {
    let Some(mut section) = cluster.table(reader, "hooks") else { return Hooks::default() };
    let hooks = Hooks {
        before_node: section.string(reader, "before_node"),
        after_node: section.string(reader, "after_node"),
        while_out: section.string(reader, "while_out"),
    };
    section.end(reader);
    hooks
}

/// Checks that each hook is a health check URL, or a command that takes no arguments and may run on its cluster.
pub(super) fn validate(
    reader: &mut ConfigReader,
    clusters: &BTreeMap<ClusterName, Cluster>,
    commands: &BTreeMap<String, ConfiguredCommand>,
) {
    for (cluster, Cluster { hooks, .. }) in clusters {
        let Hooks { before_node, after_node, while_out } = hooks;
        for (key, name) in [("before_node", before_node), ("after_node", after_node), ("while_out", while_out)] {
            let Some(name) = name else { continue };
            if hooks.asks(name) || commands.get(name).is_some_and(|command| can_be_hook(command, cluster)) {
                continue;
            }

            let a_command = "the name of a command in [commands] that takes no arguments and may run on this cluster";
            let or_a_url = if key == "after_node" { "" } else { "; or a URL, such as https://example.com/ready" };
            reader.problem(
                &format!("clusters.{cluster}.hooks.{key}"),
                &format!("{a_command}{or_a_url}"),
                &format!("`{name}`"),
                "correct it",
            );
        }
    }
}

fn can_be_hook(command: &ConfiguredCommand, cluster: &ClusterName) -> bool {
    command.arguments.is_empty() && command.may_run_on(cluster)
}
