//! The Auto Scaling groups that an update depends on, and the processes that it must resume in each.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::auto_scaling::protects_members;
use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::{AdoptedGroup, Event, GateName, Outcome, UpdatePlanned};
use crate::update::Update;
use crate::update::fold::{Folded, IntentRecord};

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct GroupsState {
    /// The groups that have a `GroupObserved` event or were adopted, by name.
    pub by_name: BTreeMap<String, GroupState>,
    /// The group whose suspension was lifted, and the processes that were resumed. Cleared when an operator
    /// acknowledges the change.
    pub lifted: Option<(String, Vec<String>)>,
    /// When this process first saw that the update cannot end until a group is resumed.
    pub resume_delayed_at: Option<Moment>,
}

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct GroupState {
    pub nodes: Vec<NodeName>,
    /// Whether the stream says that the required processes are suspended.
    pub is_protected: bool,
    /// The processes that this update suspended and has not resumed.
    pub ours: BTreeSet<String>,
    /// The call that has no outcome yet.
    pub open: Option<GroupCall>,
    /// When this process first saw the group's latest event. An earlier read of the group is outdated.
    pub changed_at: Moment,
    /// The number of consecutive calls that did not succeed, and the reason for the last one.
    pub failures: Option<(u32, String)>,
    /// The time of the last recorded recovery suspension.
    pub restored_at: Option<jiff::Timestamp>,
    /// The superseding update to which processes were left, and those processes.
    left_to: Option<(UpdateId, Vec<String>)>,
}

/// An intent to suspend or resume processes.
#[derive(Clone, Debug)]
pub(in crate::update) struct GroupCall {
    pub intent: IntentRecord,
    pub suspends: bool,
    pub processes: Vec<String>,
}

impl GroupsState {
    /// Folds one event. `retried` is the gate at which the update was parked, if the event is an effective retry.
    pub fn evolve(&mut self, folded: Folded<'_>, retried: Option<GateName>) {
        match (folded.event, retried) {
            (_, Some(GateName::GroupLifted)) => self.lifted = None,
            (_, Some(GateName::GroupSuspension)) => {
                for group in self.by_name.values_mut() {
                    group.failures = None;
                }
            }
            (Some(Event::StepDelayed(e)), _) if e.reason == reason::GROUP_NOT_RESUMED => {
                self.resume_delayed_at.get_or_insert(folded.recorded.seen);
            }
            (Some(Event::NodeSelected(_)), _) => self.resume_delayed_at = None,
            _ => {}
        }

        let Some(event) = folded.event else { return };
        if let Event::UpdatePlanned(UpdatePlanned { details: Some(planned), .. }) = event {
            for adopted in &planned.adopted_groups {
                self.adopt(adopted, folded.recorded.seen);
            }
        }

        let Some(name) = event.group() else { return };
        if let Event::GroupObserved(_) = event {
            self.by_name.entry(name.to_owned()).or_default();
        }
        let Some(group) = self.by_name.get_mut(name) else { return };
        group.evolve(event, folded.intent_record());
        if let Event::GroupSuspensionLifted(e) = event {
            self.lifted = Some((e.group.clone(), e.processes.clone()));
        }
    }

    fn adopt(&mut self, adopted: &AdoptedGroup, seen: Moment) {
        let group = self.by_name.entry(adopted.group.clone()).or_default();
        group.nodes = adopted.nodes.clone();
        group.changed_at = seen;
        group.ours.extend(adopted.processes.iter().cloned());
        // A `GroupObserved` follows, unless the group was unreadable or an older worker made the plan.
        group.is_protected = protects_members(&group.ours);
    }
}

impl GroupState {
    fn evolve(&mut self, event: &Event, record: IntentRecord) {
        self.changed_at = record.seen;

        let call =
            |suspends, processes: &[String]| GroupCall { intent: record, suspends, processes: processes.to_vec() };
        match event {
            Event::GroupObserved(e) => {
                self.nodes = e.nodes.clone();
                self.failures = None;
                self.is_protected = protects_members(&e.suspended.iter().cloned().collect());
                self.ours.retain(|process| e.suspended.contains(process));
            }
            Event::GroupSuspendRequested(e) => self.open = Some(call(true, &e.processes)),
            Event::GroupSuspended(e) => {
                self.ours.extend(e.processes.iter().cloned());
                self.is_protected = e.outcome == Outcome::Succeeded;
                self.close(e.outcome, e.reason.as_deref());
            }
            Event::GroupSuspensionLifted(e) => {
                self.ours.retain(|process| !e.processes.contains(process));
                self.is_protected = false;
            }
            Event::GroupResumeRequested(e) => {
                self.open = Some(call(false, &e.processes));
                self.is_protected = false;
            }
            Event::GroupResumed(e) => {
                self.ours.retain(|process| !e.processes.contains(process));
                self.close(e.outcome, e.reason.as_deref());
            }
            Event::GroupSuspensionRestored(e) => {
                self.ours.extend(e.processes.iter().cloned());
                self.restored_at = Some(e.called_at);
            }
            Event::GroupLeftSuspended(e) => {
                self.ours.clear();
                self.open = None;
                self.is_protected = false;
                self.left_to = e.successor.map(|successor| (successor, e.processes.clone()));
            }
            _ => {}
        }
    }

    fn close(&mut self, outcome: Outcome, reason: Option<&str>) {
        self.open = None;
        if outcome == Outcome::Succeeded {
            self.failures = None;
        } else {
            let count = self.failures.as_ref().map_or(1, |(count, _)| count.saturating_add(1));
            self.failures = Some((count, reason.unwrap_or_default().to_owned()));
        }
    }

    /// The processes that this update has suspended, or may have.
    pub fn to_resume(&self) -> BTreeSet<&String> {
        self.ours.iter().chain(self.open.iter().flat_map(|call| &call.processes)).collect()
    }
}

impl Update {
    /// The groups that this update left for `successor` to resume.
    pub fn groups_left_to(&self, successor: UpdateId) -> Vec<AdoptedGroup> {
        let mut left = Vec::new();
        for (name, group) in &self.groups.by_name {
            if let Some((update, processes)) = &group.left_to
                && *update == successor
            {
                left.push(AdoptedGroup {
                    group: name.clone(),
                    nodes: group.nodes.clone(),
                    processes: processes.clone(),
                });
            }
        }
        left
    }
}
