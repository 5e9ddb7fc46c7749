//! The rule `incident`: the incident of an update's end stays open until its cause is repaired, and no longer.
//!
//! The product decides that from each later update, as for a notification channel. The delivery is not simulated.

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::update::History;
use esdb_rollout_sim::world::World;
use esdb_rollout_views::final_incident::{FinalIncident, Findings};
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};

use crate::bugs::Bug;
use crate::invariants::{Checker, Entry, START, responds};
use crate::status::StatusCheck;

/// What an update has left behind.
#[derive(Clone, Debug)]
enum Cause {
    Down(usize),
    Suspended { group: String, process: String },
    DataLoss,
}

impl Cause {
    /// The causes that the events of an ended update report.
    fn all(events: &[Entry], w: &World) -> Vec<Self> {
        let not_running = Vec::from_iter(events.iter().filter(|e| e.is_end()).flat_map(|e| e.list("notRunning")));
        let is_listed = |name: &str| not_running.iter().any(|node| *node == name);

        let mut causes = Vec::new();
        for n in 0..w.node_count() {
            let name = &w.config().names[n];
            let is_unplanned_voter = n < w.config().voters && !plans(events, name);
            let is_listed_without_a_name = is_unplanned_voter && is_listed("an unidentified voter");
            if is_listed(name) || is_listed(&w.address(n).to_string()) || is_listed_without_a_name {
                causes.push(Self::Down(n));
            }
        }

        for left in events.iter().filter(|e| e.kind == "GroupLeftSuspended") {
            for process in left.list("processes").filter_map(|process| process.as_str()) {
                causes.push(Self::Suspended { group: left.text("group").into(), process: process.into() });
            }
        }

        if events.iter().any(|e| e.is_end() && e.text("code") == "dataLost") {
            causes.push(Self::DataLoss);
        }
        causes
    }

    fn holds(&self, w: &World) -> bool {
        match self {
            Self::Down(n) => {
                let serving = [NodeState::Leader, NodeState::Follower, NodeState::ReadOnlyReplica];
                !responds(w, *n) || !serving.contains(&w.own_state(*n))
            }
            Self::Suspended { group, process } => w.groups()[group].suspended.contains(process),
            Self::DataLoss => true,
        }
    }

    fn is_adopted(&self, later: &[Entry]) -> bool {
        let Self::Suspended { group, .. } = self else { return false };
        later.iter().flat_map(|e| e.list("adoptedGroups")).any(|adopted| adopted["group"] == **group)
    }

    /// Whether the update has checked the node or group, and has not left it behind in turn.
    fn is_covered(&self, later: &[Entry], w: &World) -> bool {
        match self {
            Self::Down(n) => {
                let name = &w.config().names[*n];
                plans(later, name) && !later.iter().flat_map(|e| e.list("notRunning")).any(|node| node == name)
            }
            Self::Suspended { group, .. } => later.iter().any(|e| e.kind == "GroupResumed" && e.text("group") == group),
            Self::DataLoss => false,
        }
    }
}

fn plans(events: &[Entry], name: &str) -> bool {
    events.iter().flat_map(Entry::planned).any(|node| node == name)
}

/// An incident that the product has not resolved.
struct Open {
    incident: FinalIncident,
    since: Duration,
    causes: Vec<Cause>,
    /// The causes that have held without interruption.
    unrepaired: Vec<Cause>,
}

#[derive(Default)]
pub struct IncidentCheck {
    /// The number of admitted updates whose end has been handled.
    ended: usize,
    open: Vec<Open>,
}

impl IncidentCheck {
    /// Must be called after each comparison of the status.
    pub fn compare(&mut self, c: &mut Checker, w: &World, status: &StatusCheck, bug: Option<Bug>) {
        for open in &mut self.open {
            open.unrepaired.retain(|cause| cause.holds(w));
        }

        while let Some(&(_, update)) = c.admissions.iter().filter(|(kind, _)| kind == "UpdateAdmitted").nth(self.ended)
        {
            let Some(events) = c.histories.get(&update) else { return };
            if !events.iter().any(Entry::is_end) {
                // A notifier polls the nodes only for a planned update.
                if !self.open.is_empty() && events.iter().any(|e| e.kind == "UpdatePlanned") {
                    let (account, history) = status.shown(w);
                    self.resolve(c, w, UpdateId(update), &Findings::of(history, &account), bug);
                }
                return;
            }

            let causes = Cause::all(events, w);
            let history: History = events.iter().map(|e| e.decode(update)).collect();
            let account =
                UpdateStatus::in_history(UpdateId(update), &history, &LiveObservations::default(), START + w.now());
            let findings = Findings::of(&history, &account);
            self.resolve(c, w, UpdateId(update), &findings, bug);

            if let Some(incident) = FinalIncident::of(&findings, |_| update) {
                c.note(w.now(), format!("an incident is opened for {causes:?}"));
                let unrepaired = causes.iter().filter(|cause| cause.holds(w)).cloned().collect();
                self.open.push(Open { incident, since: w.now(), causes, unrepaired });
            }
            self.ended += 1;
        }
    }

    /// Lets the product decide which incidents a later update resolves, and judges each decision.
    fn resolve(&mut self, c: &mut Checker, w: &World, later: UpdateId, findings: &Findings, bug: Option<Bug>) {
        self.open.retain_mut(|Open { incident, since, causes, unrepaired }| {
            let later = &c.histories[&later.0];
            // An incident about a node does not wait for a group that another update has adopted.
            if causes.iter().any(|cause| matches!(cause, Cause::Down(_))) {
                unrepaired.retain(|cause| !cause.is_adopted(later));
            }

            let rest = match bug {
                Some(Bug::ResolvesEveryIncident) => None,
                Some(Bug::ResolvesNoIncident) => Some(incident.clone()),
                _ => incident.after(findings),
            };
            let Some(rest) = rest else {
                c.note(w.now(), format!("the incident of {since:?} is resolved"));
                if !unrepaired.is_empty() {
                    c.violation("incident", w.now(), format!("an incident is resolved despite {unrepaired:?}"));
                }
                return false;
            };

            if later.iter().any(Entry::is_end) {
                *incident = rest;
            }

            let is_repaired = || causes.iter().all(|cause| !cause.holds(w) && cause.is_covered(later, w));
            if later.iter().any(|e| e.kind == "UpdateCompleted") && is_repaired() {
                c.violation("incident", w.now(), format!("{incident:?} stays open after its repair"));
            }
            true
        });
    }
}
