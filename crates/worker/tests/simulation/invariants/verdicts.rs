//! The rule `verdict`: a member that serves is never treated or reported as down, and no result is claimed for an
//! instance that has been replaced.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_sim::world::World;

use super::{Checker, DESCRIBED_WITHIN, Entry, NOTICED_WITHIN};
use crate::lasting::{Damage, LastingFault};
use crate::preconditions::Hazard;

/// By then the peers of a node that has started list it as alive.
const LISTED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub(super) struct Replacement {
    pub old: Instance,
    at: Duration,
    /// Whether EC2 no longer describes the old instance.
    is_forgotten: bool,
}

/// Whether a state began more than `duration` before `at`.
fn has_lasted(since: Option<Duration>, duration: Duration, at: Duration) -> bool {
    since.is_some_and(|since| since + duration < at)
}

impl Checker {
    pub fn replace_instance(&mut self, w: &mut World, n: usize, is_forgotten: bool) {
        self.lasting.retain(|fault| *fault != LastingFault::Node(n, Damage::Terminated));
        self.nodes[n].replacement = Some(Replacement { old: w.replace_instance(n), at: w.now(), is_forgotten });
        self.instances[n].clone_from(&w.instance_of(n).0);
    }

    /// The replaced instances that EC2 still describes.
    pub fn replaced_instances(&self) -> impl Iterator<Item = &Instance> {
        self.nodes.iter().filter_map(|node| node.replacement.as_ref()).filter(|r| !r.is_forgotten).map(|r| &r.old)
    }

    /// When node `n` lost the instance that the active update has planned for it.
    pub(super) fn replaced_at(&self, n: usize) -> Option<Duration> {
        let Replacement { old, at, .. } = self.nodes[n].replacement.as_ref()?;
        self.history().iter().flat_map(|e| e.list("members")).any(|m| m["instance"] == old.id.0).then_some(*at)
    }

    pub fn is_unreachable_at(&self, address: &Address) -> bool {
        let blocks_address =
            |hazard| matches!(hazard, Hazard::Unreachable(n) if self.addresses[n] == address.to_string());
        self.hazards.iter().any(|(hazard, time)| time.contains(&self.observed_at) && blocks_address(*hazard))
    }

    /// Whether the workers have had no route to node `n` at any time `since` then.
    pub(super) fn was_unreachable(&self, n: usize, since: Duration) -> bool {
        self.hazards
            .iter()
            .any(|(hazard, time)| *hazard == Hazard::Unreachable(n) && time.end > since.saturating_sub(NOTICED_WITHIN))
    }

    /// Ends the hazards that are no lasting faults.
    pub fn end_hazards(&mut self, now: Duration) {
        for (hazard, time) in &mut self.hazards {
            if !matches!(hazard, Hazard::Unreachable(n) if self.lasting.contains(&LastingFault::Unreachable(*n))) {
                time.end = time.end.min(now);
            }
        }
    }

    pub(super) fn check_verdicts(&mut self, entry: &Entry) {
        let Some(&sent) = self.sent.get(&entry.id) else { return };
        for n in 0..self.nodes.len() {
            if let Some(untrue) = self.untrue_verdict(n, entry, sent.at) {
                self.violation("verdict", entry.at, format!("{}: {} {untrue}", entry.kind, self.names[n]));
            }
        }
    }

    fn untrue_verdict(&self, n: usize, entry: &Entry, sent: Duration) -> Option<&'static str> {
        if !self.is_visibly_alive(n, sent) {
            return None;
        }

        let name = self.names[n].as_str();
        let is_named = entry.text("node") == name;
        match entry.kind.as_str() {
            "InstanceStopRequested" | "TaskStarted" if is_named => {
                let unreachable_since = self.hazard_since(Hazard::Unreachable(n), sent);
                has_lasted(unreachable_since, NOTICED_WITHIN, sent).then_some("is only unreachable")
            }
            "ReplicaLeftOut" if is_named => {
                let is_true = match entry.text("cause") {
                    "unreachable" => self.was_unreachable(n, sent) || !self.polls_reliably(),
                    "replaced" => self.replaced_at(n).is_some(),
                    _ => false,
                };
                (!is_true).then_some("is running, and is left out for a cause that it does not have")
            }
            "UpdateCompleted" if self.counts_replacement_as_updated(n, entry, sent) => {
                Some("counts as updated, and has another instance")
            }
            _ => {
                let is_listed = entry.list("notRunning").any(|listed| listed == name);
                (is_listed && self.is_known_to_run(n, sent)).then_some("is listed as not running")
            }
        }
    }

    /// Whether node `n` responds, and a worker can learn that from a node that it reaches.
    fn is_visibly_alive(&self, n: usize, at: Duration) -> bool {
        let is_listed_alive = |m: usize| has_lasted(self.nodes[m].responsive_since, LISTED_WITHIN, at);
        let has_witness = (0..self.nodes.len()).any(|m| is_listed_alive(m) && !self.was_unreachable(m, at));
        is_listed_alive(n) && has_witness
    }

    fn counts_replacement_as_updated(&self, n: usize, end: &Entry, sent: Duration) -> bool {
        let is_updated =
            end.list("nodes").any(|outcome| outcome["node"] == self.names[n] && outcome["result"] == "updated");
        is_updated && has_lasted(self.replaced_at(n), DESCRIBED_WITHIN, sent)
    }

    /// Whether a worker has no reason to list the responding node `n` as not running.
    fn is_known_to_run(&self, n: usize, at: Duration) -> bool {
        let has_long_run = has_lasted(self.nodes[n].runs_since, 2 * DESCRIBED_WITHIN, at);
        self.polls_reliably() && (has_long_run || self.replaced_at(n).is_some())
    }
}
