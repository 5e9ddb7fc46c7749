//! The simulated commands and hooks of a rehearsal.
//!
//! `upgrade` restarts a node's server, as a real upgrade does. The `drain` hook removes a node from a simulated proxy
//! before its update, and the `refill` hook adds it back.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use super::side_events::Asides;
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::ids::{ClusterName, NodeName};
use crate::ports::Clock;
use crate::sim::world::SimWorld;
use crate::update::event::Reason;
use crate::update::task::Run;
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
    /// The number of hook runs, and the nodes that are currently drained.
    pub state: Mutex<(usize, BTreeSet<NodeName>)>,
}

impl Proxy {
    fn run_hook(&self, command: &str, node: &NodeName) -> String {
        let drains = command == DRAIN;
        let (runs, drained) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *runs += 1;
        if drains {
            drained.insert(node.clone())
        } else {
            drained.remove(node)
        };
        let (hook, action) =
            if drains { ("before_node", "removed the node from") } else { ("after_node", "added the node back to") };
        let output = format!("{command} {action} the proxy");
        self.asides.push(self.clock.wall(), hook, Some(node.clone()), output.clone());
        output
    }
}

impl SimulatedCommands {
    /// Summarises the hook runs for the report.
    pub(super) fn remark(&self) -> Option<String> {
        let (runs, drained) = &*self.proxy.as_ref()?.state.lock().unwrap_or_else(PoisonError::into_inner);
        let drained: Vec<&str> = drained.iter().map(NodeName::as_str).collect();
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
        self.proxy.as_ref()?;
        match when {
            AroundNode::BeforeNode => Some(Run::of(DRAIN)),
            AroundNode::AfterNode => Some(Run::of(REFILL)),
            _ => None,
        }
    }

    fn group_access(&self, _: &ClusterName) -> GroupAccess {
        GroupAccess::Suspend
    }

    async fn run(&self, job: Job) -> RunResult {
        if let Some(proxy) = self.proxy.as_ref().filter(|_| job.run.command != UPGRADE) {
            return RunResult::new(None, vec![proxy.run_hook(&job.run.command, &job.node)]).with_exit_code(Some(0));
        }
        let exists = self.world.with(|world| {
            let node = (0..world.node_count()).find(|node| *world.instance_of(*node) == job.instance);
            node.map(|node| world.kill(node)).is_some()
        });
        let result = if exists {
            RunResult::new(None, vec![format!("restarting the server on {}", job.node)]).with_exit_code(Some(0))
        } else {
            RunResult::new(Some(format!("instance {} not found", job.instance)), vec![])
        };
        // The old process is gone, and nothing else is scheduled.
        result.without_pending_restart()
    }
}
