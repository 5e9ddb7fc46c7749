//! The state of the hooks: which have run for a node, and whether `after_node` is still due.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::event::{Event, Hook, HookEnded, HookNames, HookStarted, Outcome, UpdatePlanned};
use crate::lifecycle::state::State;
use crate::update::fold::{Folded, IntentRecord, advances_the_node};

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct HookState {
    /// The hooks that the plan requires.
    pub required: HookNames,
    /// The cycle that `after_node` has not closed yet. Without an `after_node` hook, the next cycle replaces this one.
    pub cycle: Option<HookCycle>,
    /// How many cycles each node has had.
    pub cycles: BTreeMap<NodeName, u32>,
    /// Nodes for which `before_node` may have run.
    pub drained: BTreeSet<NodeName>,
    /// The last recorded result of `while_out`.
    pub healthy: Option<bool>,
}

/// The hook runs that belong to one update of a node. A cycle opens when `before_node` starts or, without that hook,
/// when the node is selected. If the update waits with the node selected, the cycle is closed, and a new one follows.
#[derive(Clone, Debug)]
pub(in crate::update) struct HookCycle {
    pub node: NodeName,
    /// How many cycles the node had before this one.
    pub number: u32,
    pub selected: bool,
    pub before: HookAttempts,
    pub after: HookAttempts,
}

/// The attempts of one hook in a cycle.
#[derive(Clone, Debug, Default)]
pub(in crate::update) struct HookAttempts {
    pub started: u32,
    pub failures: u32,
    /// Whether an attempt has started since the update was cancelled.
    pub has_run_since_cancel: bool,
    /// The attempt that has no outcome yet.
    pub open: Option<(IntentRecord, HookStarted)>,
    /// The latest outcome, and when this process first saw it.
    pub last: Option<(Moment, HookEnded)>,
}

impl HookCycle {
    /// Whether this cycle belongs to `node`, and the node may still be selected in it.
    pub fn precedes(&self, node: &NodeName) -> bool {
        self.node == *node && !self.selected && self.after.started == 0
    }

    fn attempts(&mut self, hook: Hook) -> &mut HookAttempts {
        if hook == Hook::AfterNode { &mut self.after } else { &mut self.before }
    }
}

impl HookState {
    /// Folds one event. `state` must already include it.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State) {
        match folded.event {
            Some(Event::UpdatePlanned(UpdatePlanned { details: Some(planned), .. })) => {
                self.required = planned.hooks.clone()
            }
            Some(Event::NodeSelected(e)) => self.open(&e.node).selected = true,
            // The node continues after a wait in which its cycle was closed.
            Some(event) if advances_the_node(event) && !self.cycle.as_ref().is_some_and(|c| c.selected) => {
                if let Some(current) = &state.current {
                    self.open(&current.node).selected = true;
                }
            }
            Some(Event::HookStarted(e)) => {
                if e.hook == Hook::BeforeNode {
                    self.open(&e.node);
                    self.drained.insert(e.node.clone());
                }
                let Some(attempts) = self.cycle.as_mut().map(|cycle| cycle.attempts(e.hook)) else { return };
                attempts.started = attempts.started.saturating_add(1);
                attempts.has_run_since_cancel = state.cancelled.is_some();
                attempts.open = Some((folded.intent_record(), e.clone()));
            }
            Some(Event::HookEnded(e)) if e.hook == Hook::AfterNode && e.outcome == Outcome::Succeeded => {
                self.cycle = None;
            }
            Some(Event::HookEnded(e)) => {
                let Some(attempts) = self.cycle.as_mut().map(|cycle| cycle.attempts(e.hook)) else { return };
                if e.outcome == Outcome::Failed {
                    attempts.failures = attempts.failures.saturating_add(1);
                }
                attempts.open = None;
                attempts.last = Some((folded.recorded.seen, e.clone()));
            }
            Some(Event::HookSkipped(e)) if e.hook == Hook::AfterNode => self.cycle = None,
            Some(Event::HealthChanged(e)) => self.healthy = Some(e.healthy),
            _ => {}
        }
    }

    /// The attempt that has no outcome yet. One hook runs at a time.
    pub fn open_attempt(&self) -> Option<&(IntentRecord, HookStarted)> {
        let cycle = self.cycle.as_ref()?;
        cycle.before.open.as_ref().or(cycle.after.open.as_ref())
    }

    /// Returns the open cycle for this node's next update, or opens one.
    fn open(&mut self, node: &NodeName) -> &mut HookCycle {
        self.cycle.take_if(|cycle| !cycle.precedes(node));
        self.cycle.get_or_insert_with(|| {
            let cycles = self.cycles.entry(node.clone()).or_default();
            let number = *cycles;
            *cycles = number.saturating_add(1);
            HookCycle {
                node: node.clone(),
                number,
                selected: false,
                before: HookAttempts::default(),
                after: HookAttempts::default(),
            }
        })
    }
}
