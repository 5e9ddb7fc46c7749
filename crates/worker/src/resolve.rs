//! Resolves a spec's command and a cluster's hooks from the configuration, for planning.

use crate::commands::{AroundNode, Commands};
use crate::domain::ids::ClusterName;
use crate::event::{HookNames, Operation, RestartKind, Spec};
use crate::plan::{Disruption, ResolvedSpec};

/// Looks up the spec's command in the configuration. The result says what the command restarts, or why the command is
/// not allowed.
pub fn resolve_spec(spec: &Spec, cluster: &ClusterName, commands: &dyn Commands) -> ResolvedSpec {
    let resolved = ResolvedSpec::from(spec.clone());
    let Operation::Run(run) = &spec.operation else { return resolved };

    let disruption = commands.terms(cluster, run).map(|terms| match terms.recorded().restart {
        None => Disruption::None,
        Some(restart) if restart.kind == RestartKind::Process => Disruption::Process,
        Some(_) => Disruption::Machine,
    });
    resolved.with_command(disruption)
}

/// The display names of a cluster's hooks, which are safe to show.
pub fn configured_hooks(cluster: &ClusterName, commands: &dyn Commands) -> HookNames {
    let name = |when| commands.around(cluster, when).map(|run| HookNames::display_name(&run.command));
    HookNames {
        before_node: name(AroundNode::BeforeNode),
        after_node: name(AroundNode::AfterNode),
        while_out: name(AroundNode::WhileOut),
    }
}
