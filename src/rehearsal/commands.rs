//! The commands that a rehearsal knows: `upgrade` restarts the server of a node, as an upgrade does. `drain` takes a node out of a simulated proxy before
//! its turn, and `refill` puts it back.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use super::asides::Asides;
use crate::domain::ids::{ClusterName, NodeName};
use crate::ports::Clock;
use crate::sim::world::SimWorld;
use crate::update::event::Reason;
use crate::update::task::Run;
use crate::worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};

/// Name of the one that can be asked for.
pub const UPGRADE: &str = "upgrade";

/// Names of those around each node.
const DRAIN: &str = "drain";
const REFILL: &str = "refill";

/// They take no time.
const LIMIT: Duration = Duration::from_secs(10);

/// Runs them on the simulated nodes.
pub(super) struct Rehearsed {
    pub world: SimWorld,
    /// What the hooks know, if there are any.
    pub proxy: Option<Proxy>,
}

/// A proxy before the nodes, which the hooks tell where not to send clients.
pub(super) struct Proxy {
    pub clock: Arc<dyn Clock>,
    pub asides: Asides,
    /// How often it was told something, and which nodes it leaves out.
    pub told: Mutex<(usize, BTreeSet<NodeName>)>,
}

impl Proxy {
    fn obey(&self, command: &str, node: &NodeName) -> String {
        let drains = command == DRAIN;
        let (times, without) = &mut *self.told.lock().unwrap_or_else(PoisonError::into_inner);
        *times += 1;
        if drains {
            without.insert(node.clone())
        } else {
            without.remove(node)
        };
        let (hook, does) =
            if drains { ("before_node", "takes it out of") } else { ("after_node", "puts it back into") };
        let said = format!("{command} {does} the proxy");
        self.asides.tell(self.clock.wall(), hook, Some(node.clone()), said.clone());
        said
    }
}

impl Rehearsed {
    /// What the report says of the hooks.
    pub(super) fn remark(&self) -> Option<String> {
        let (times, without) = &*self.proxy.as_ref()?.told.lock().unwrap_or_else(PoisonError::into_inner);
        let without: Vec<&str> = without.iter().map(NodeName::as_str).collect();
        let left = if without.is_empty() {
            "has every node again".into()
        } else {
            format!("is without {}", without.join(", "))
        };
        Some(format!("the hooks ran {times} times, and the proxy {left}"))
    }
}

#[async_trait]
impl Commands for Rehearsed {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        match run.command.as_str() {
            UPGRADE => Ok(Terms::new(LIMIT, true)),
            DRAIN | REFILL if self.proxy.is_some() => Ok(Terms::new(LIMIT, false)),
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

    async fn run(&self, job: Job) -> RunResult {
        if let Some(proxy) = self.proxy.as_ref().filter(|_| job.run.command != UPGRADE) {
            return RunResult::new(None, vec![proxy.obey(&job.run.command, &job.node)]).with_exit_code(Some(0));
        }
        let is_there = self.world.with(|world| {
            let node = (0..world.node_count()).find(|node| *world.instance_of(*node) == job.instance);
            node.map(|node| world.kill(node)).is_some()
        });
        let result = if is_there {
            RunResult::new(None, vec![format!("the server of {} restarts", job.node)]).with_exit_code(Some(0))
        } else {
            RunResult::new(Some(format!("there is no instance {}", job.instance)), vec![])
        };
        // The old process is gone, and nothing else is scheduled.
        result.without_pending_restart()
    }
}
