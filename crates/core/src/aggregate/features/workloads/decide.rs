//! Checks that the projections and persistent subscriptions of a leader that resigned continue on the next one.
//!
//! A resignation's intent lists the active ones. Later events repeat that list without those that have returned, so
//! another worker can finish the check. The reads run in the background, and only a completion waits for them.

use std::time::Duration;

use super::watch::WorkloadReads;
use crate::aggregate::decide::DecisionContext;
use crate::aggregate::{
    Decision, Extension, InterruptedWorkloads, NewEntry, WorkloadFields, WorkloadKind, WorkloadList, WorkloadState,
    Workloads,
};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::domain::words::count;
use crate::update::event::Event;
use crate::update::state::Step;

/// The time that workloads have to return after a leader change.
const RETURN_WITHIN: Duration = Duration::from_secs(60);

/// How long after that a completion waits for a successful read.
const LAST_READ_WITHIN: Duration = Duration::from_secs(10);

/// An older read does not show what is active at a resignation.
const BASELINE_MAX_AGE: Duration = Duration::from_secs(30);

/// The limit on the stored JSON for one kind, which is enough for about 1,500 names.
const NAMES_BYTES_MAX: usize = 96 * 1024;

impl DecisionContext<'_> {
    /// Adds the record of the workloads to the last event that can hold it, if that record has changed.
    pub(in crate::aggregate) fn with_workloads(&self, decision: Decision) -> Decision {
        let Decision::Record(mut entries) = decision else { return decision };
        if let Some(at) = entries.iter().rposition(|entry| WorkloadFields::EVENTS.contains(&entry.type_name())) {
            let workloads = match resigning_leader(&entries[at]) {
                Some((leader, epoch)) => self.workloads_at_resignation(leader, epoch),
                None => self.workloads(entries[at].event().is_some_and(Event::ends_the_update)),
            };
            let changed = workloads.filter(|new| self.update.workloads() != Some(new));
            entries[at] = entries[at].clone().with_workloads(changed);
        }
        Decision::Record(entries)
    }

    /// The wait before a completion, while a workload is missing and still has time. A pause ends it.
    pub(in crate::aggregate) fn await_workloads(&self) -> Option<Decision> {
        let is_over = self.now > self.workloads_due().after(LAST_READ_WITHIN) || self.state.paused.is_some();
        if is_over || !self.completes() {
            return None;
        }
        let mut awaited = Vec::new();
        if let Some(workloads) = self.workloads(true) {
            for kind in WorkloadKind::ALL {
                let names = &workloads.of(kind).names;
                if !names.is_empty() && !self.is_stuck(kind) && self.final_list(kind, workloads.epoch).is_none() {
                    awaited.push(count(names.len(), kind.noun()));
                }
            }
        }
        if awaited.is_empty() && self.ignored_for(WorkloadKind::Projections).is_some_and(|time| time < RETURN_WITHIN) {
            awaited.push("the projections".to_owned());
        }
        (!awaited.is_empty()).then(|| {
            let (awaited, limit) = (awaited.join(" and "), RETURN_WITHIN.as_secs());
            let detail = format!("waiting up to {limit} s for {awaited} to continue on the new leader");
            self.delay(None, Code::WORKLOADS_AWAITED, detail)
        })
    }

    /// Whether a resignation is near, or a workload has yet to return from one.
    pub(in crate::aggregate) fn needs_fresh_workloads(&self) -> bool {
        let resigns = self.update.canary.priority.is_some()
            || self
                .state
                .in_hand
                .as_ref()
                .is_some_and(|c| (Step::LoweringPriority..=Step::Resigning).contains(&c.step));
        let is_open = |recorded: &Workloads| {
            recorded.projections.unverified.is_some()
                || WorkloadKind::ALL.iter().any(|kind| !recorded.of(*kind).names.is_empty())
        };
        let is_judged_soon = self.now <= self.workloads_due() || self.state.remaining().nth(1).is_none();
        !self.state.stands_still() && (resigns || self.update.workloads().is_some_and(is_open) && is_judged_soon)
    }

    fn workloads_due(&self) -> Moment {
        self.update.workloads.leader_changed.after(RETURN_WITHIN)
    }

    /// The list of a leader after `epoch`, if it was read once the workloads were due.
    fn final_list(&self, kind: WorkloadKind, epoch: i32) -> Option<&WorkloadList> {
        let read = self.signals.workloads.of(kind).listed.as_ref()?;
        (read.epoch > epoch && read.sent >= self.workloads_due()).then_some(&read.found)
    }

    /// For how long a leader that followed this update's last resignation has ignored the requests for these workloads.
    fn ignored_for(&self, kind: WorkloadKind) -> Option<Duration> {
        let first = self.signals.workloads.of(kind).ignored.as_ref()?;
        (first.epoch > self.update.workloads.resigned_epoch?).then(|| self.now.since(first.sent))
    }

    fn is_stuck(&self, kind: WorkloadKind) -> bool {
        self.ignored_for(kind).is_some_and(|time| time >= RETURN_WITHIN)
    }

    /// The record of a resignation that interrupted nothing, which is stored only once the new leader is stuck.
    fn empty_record(&self) -> Option<Workloads> {
        if !self.is_stuck(WorkloadKind::Projections) {
            return None;
        }
        Some(Workloads {
            epoch: self.update.workloads.resigned_epoch?,
            leader: self.leader()?.0.node.clone(),
            projections: InterruptedWorkloads::default(),
            subscriptions: InterruptedWorkloads::default(),
        })
    }

    /// The recorded workloads, updated with this process's reads.
    fn workloads(&self, is_final: bool) -> Option<Workloads> {
        let recorded = self.update.workloads().cloned().or_else(|| self.empty_record())?;
        let leader = self.leader();
        let never_resigned = is_final && leader.is_some_and(|(_, own)| own.epoch == recorded.epoch);
        let [projections, subscriptions] = WorkloadKind::ALL.map(|kind| {
            let (reads, mut open) = (self.signals.workloads.of(kind), recorded.of(kind).clone());
            let has_returned = |name: &String| {
                reads.active_in.get(name).is_some_and(|epoch| *epoch > recorded.epoch)
                    || never_resigned && reads.listed.as_ref().is_some_and(|read| read.found.active.contains(name))
            };
            open.names.retain(|name, _| !has_returned(name));
            if let Some(read) = reads.listed.as_ref().filter(|read| read.epoch > recorded.epoch) {
                open.stuck = None;
                // It no longer matters what the old leader failed to list.
                open.unverified.take_if(|_| read.found.all_run);
            }
            if self.is_stuck(kind) {
                open.stuck = Some(true);
                for state in open.names.values_mut() {
                    *state = WorkloadState::Missing;
                }
            } else if let Some(list) = self.final_list(kind, recorded.epoch) {
                for (name, state) in &mut open.names {
                    *state = if list.stopped.contains(name) { WorkloadState::Stopped } else { WorkloadState::Missing };
                }
            } else if is_final && !open.names.is_empty() {
                open.unverified = open.unverified.or_else(|| reads.error.clone());
            }
            open
        });
        let leader = leader.map_or(&recorded.leader, |(member, _)| &member.node).clone();
        Some(Workloads { epoch: recorded.epoch, leader, projections, subscriptions })
    }

    /// What is active now, and what has not returned from an earlier leader change. `None` if there never was any.
    fn workloads_at_resignation(&self, leader: &NodeName, epoch: i32) -> Option<Workloads> {
        let earlier = self.workloads(false);
        let lists = WorkloadKind::ALL.map(|kind| {
            let mut open = earlier.as_ref().map(|earlier| earlier.of(kind).clone()).unwrap_or_default();
            if let Err(why) = add_active(&mut open, self.signals.workloads.of(kind), self.now) {
                open.unverified = Some(why);
            }
            open
        });
        let is_needed = earlier.is_some() || lists != <[InterruptedWorkloads; 2]>::default();
        let [projections, subscriptions] = lists;
        is_needed.then(|| Workloads { epoch, leader: leader.clone(), projections, subscriptions })
    }
}

/// Lists the active workloads as awaited. `Err`: why some may be omitted.
fn add_active(open: &mut InterruptedWorkloads, reads: &WorkloadReads, now: Moment) -> Result<(), String> {
    let Some(read) = reads.listed.as_ref().filter(|read| now.since(read.sent) <= BASELINE_MAX_AGE) else {
        return Err(reads.error.clone().unwrap_or_else(|| "the leader resigned before it had listed them".to_owned()));
    };
    let size = |name: &String| serde_json::json!({ name: WorkloadState::Awaited }).to_string().len();
    let mut bytes: usize = open.names.keys().map(size).sum();
    for name in &read.found.active {
        bytes += if open.names.contains_key(name) { 0 } else { size(name) };
        if bytes > NAMES_BYTES_MAX {
            return Err(format!("{} were active, and only {} were checked", read.found.active.len(), open.names.len()));
        }
        open.names.insert(name.clone(), WorkloadState::Awaited);
    }
    Ok(())
}

/// The leader and its epoch, if `entry` is the intent to make it resign.
fn resigning_leader(entry: &NewEntry) -> Option<(&NodeName, i32)> {
    match (entry.event(), entry.extension()) {
        (Some(Event::ResignationRequested(e)), _) => Some((&e.node, e.epoch?)),
        (_, Some(Extension::ElectionRequested(e))) => Some((&e.node, e.epoch)),
        _ => None,
    }
}
