//! Looks up in a configuration what a plan needs from it: the command of a spec, and the hooks of a cluster.

use crate::aggregate::{Disruption, HookNames, Operation, ResolvedSpec, RestartKind, Spec};
use crate::commands::{AroundNode, Commands};
use crate::domain::ids::ClusterName;

/// The spec with what its command restarts, or with the reason why the command may not run.
pub fn resolve_spec(spec: &Spec, cluster: &ClusterName, commands: &dyn Commands) -> ResolvedSpec {
    let resolved = ResolvedSpec::from(spec.clone());
    let Operation::Run(run) = &spec.operation else { return resolved };
    resolved.with_command(commands.terms(cluster, run).map(|terms| match terms.recorded().restart {
        None => Disruption::None,
        Some(restart) if restart.kind == RestartKind::Process => Disruption::Process,
        Some(_) => Disruption::Machine,
    }))
}

/// The hooks of a cluster, by the names that may be shown.
pub fn configured_hooks(cluster: &ClusterName, commands: &dyn Commands) -> HookNames {
    let name = |when| commands.around(cluster, when).map(|run| HookNames::display_name(&run.command));
    let mut hooks = HookNames::default();
    hooks.before_node = name(AroundNode::BeforeNode);
    hooks.after_node = name(AroundNode::AfterNode);
    hooks.while_out = name(AroundNode::WhileOut);
    hooks
}
