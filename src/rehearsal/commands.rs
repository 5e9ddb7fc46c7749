//! The simulated commands and hooks of a rehearsal.
//!
//! `upgrade` restarts a node's server, as a real upgrade does. The `drain` hook removes a node from a simulated proxy
//! before its update, and the `refill` hook adds it back.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use super::side_events::Asides;
use crate::domain::ids::{ClusterName, NodeName};
use crate::event::{Reason, Run};
use crate::ports::Clock;
use crate::sim::world::SimWorld;
use crate::worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};

/// The name of the only command that a rehearsal's request can run.
pub const UPGRADE: &str = "upgrade";

/// The names of the `before_node` and `after_node` hooks.
const DRAIN: &str = "drain";
const REFILL: &str = "refill";

/// The commands' timeout. They finish instantly, so it is never reached.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the commands and hooks against the simulated nodes.
pub(super) struct SimulatedCommands {
    pub world: SimWorld,
    /// The proxy that the hooks control, if hooks are enabled.
    pub proxy: Option<Proxy>,
}

/// A simulated proxy in front of the nodes, from which the hooks drain a node.
pub(super) struct Proxy {
    pub clock: Arc<dyn Clock>,
    pub asides: Asides,
    pub state: Mutex<ProxyState>,
}

#[derive(Default)]
pub(super) struct ProxyState {
    hook_runs: usize,
    /// The nodes that are currently drained.
    drained: BTreeSet<NodeName>,
}

impl Proxy {
    fn run_hook(&self, command: &str, node: &NodeName) -> String {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.hook_runs += 1;
        let (hook, action) = if command == DRAIN {
            state.drained.insert(node.clone());
            ("before_node", "removed the node from")
        } else {
            state.drained.remove(node);
            ("after_node", "added the node back to")
        };

        let output = format!("{command} {action} the proxy");
        self.asides.push(self.clock.wall(), hook, Some(node.clone()), output.clone());
        output
    }
}

impl SimulatedCommands {
    /// Summarises the hook runs for the report.
    pub(super) fn remark(&self) -> Option<String> {
        let proxy = self.proxy.as_ref()?;
        let state = proxy.state.lock().unwrap_or_else(PoisonError::into_inner);

        let runs = state.hook_runs;
        let drained: Vec<&str> = state.drained.iter().map(NodeName::as_str).collect();
        let outcome = if drained.is_empty() {
            "every node is back in the proxy".into()
        } else {
            format!("the proxy is still missing {}", drained.join(", "))
        };
        Some(format!("the hooks ran {runs} times, and {outcome}"))
    }
}

#[async_trait]
impl Commands for SimulatedCommands {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        match run.command.as_str() {
            UPGRADE => Ok(Terms::new(TIMEOUT, true)),
            DRAIN | REFILL if self.proxy.is_some() => Ok(Terms::new(TIMEOUT, false)),
            _ => Err(unknown_command(run, &[UPGRADE])),
        }
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        let has_hooks = self.proxy.is_some();
        match when {
            AroundNode::BeforeNode if has_hooks => Some(Run::of(DRAIN)),
            AroundNode::AfterNode if has_hooks => Some(Run::of(REFILL)),
            _ => None,
        }
    }

    async fn run(&self, job: Job) -> RunResult {
        if let Some(proxy) = &self.proxy
            && job.run.command != UPGRADE
        {
            let output = proxy.run_hook(&job.run.command, &job.node);
            return RunResult::new(None, vec![output]).with_exit_code(Some(0));
        }

        let was_killed = self.world.with(|world| {
            let node = (0..world.node_count()).find(|node| *world.instance_of(*node) == job.instance);
            let Some(node) = node else { return false };
            world.kill(node);
            true
        });
        let result = if was_killed {
            RunResult::new(None, vec![format!("restarting the server on {}", job.node)]).with_exit_code(Some(0))
        } else {
            RunResult::new(Some(format!("instance {} not found", job.instance)), vec![])
        };
        // The old process is gone, and nothing else is scheduled.
        result.without_pending_restart()
    }
}
