//! Checks that the projections and persistent subscriptions of a leader that resigned continue on the next one.
//!
//! A resignation's intent lists the active ones. Later events repeat that list without those that have returned, so
//! another worker can finish the check. The reads run in the background, and only a completion waits for them.

use std::time::Duration;

use super::watch::WorkloadReads;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::domain::words::count;
use crate::event::{Event, InterruptedWorkloads, WorkloadKind, WorkloadState, Workloads};
use crate::lifecycle::state::Step;
use crate::update::decide::DecisionContext;
use crate::update::{Decision, WorkloadList};

/// The time that workloads have to return after a leader change.
const RETURN_WITHIN: Duration = Duration::from_mins(1);

/// How long after that a completion waits for a successful read.
const LAST_READ_WITHIN: Duration = Duration::from_secs(10);

/// An older read does not show what is active at a resignation.
const BASELINE_MAX_AGE: Duration = Duration::from_secs(30);

/// The limit on the stored JSON for one kind, which is enough for about 1,500 names.
const NAMES_BYTES_MAX: usize = 96 * 1024;

impl DecisionContext<'_> {
    /// Adds the record of the workloads to the last event that can hold it, if that record has changed.
    pub(in crate::update) fn with_workloads(&self, decision: Decision) -> Decision {
        let Decision::Record(mut entries) = decision else { return decision };
        if let Some(at) = entries.iter_mut().rposition(|event| event.workloads_mut().is_some()) {
            let workloads = match resigning_leader(&entries[at]) {
                Some((leader, epoch)) => self.workloads_at_resignation(leader, epoch),
                None => self.workloads(entries[at].ends_the_update()),
            };
            if let Some(field) = entries[at].workloads_mut() {
                *field = workloads.filter(|new| self.update.workloads() != Some(new));
            }
        }
        Decision::Record(entries)
    }

    /// The wait before a completion, while a workload is missing and still has time. A pause ends it.
    pub(in crate::update) fn await_workloads(&self) -> Option<Decision> {
        let is_over = self.now > self.workloads_due().after(LAST_READ_WITHIN) || self.state.paused.is_some();
        if is_over || !self.completes() {
            return None;
        }

        let awaited = self.awaited_workloads();
        if awaited.is_empty() {
            return None;
        }

        let awaited = awaited.join(" and ");
        let limit = RETURN_WITHIN.as_secs();
        let detail = format!("waiting up to {limit} s for {awaited} to continue on the new leader");
        Some(self.delay(None, Code::WORKLOADS_AWAITED, detail))
    }

    /// A phrase for each kind of workload that is missing and has not been judged yet.
    fn awaited_workloads(&self) -> Vec<String> {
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
        awaited
    }

    /// Whether a resignation is near, or a workload has yet to return from one.
    pub(in crate::update) fn needs_fresh_workloads(&self) -> bool {
        if self.state.stands_still() {
            return false;
        }

        let resignation_steps = Step::LoweringPriority..=Step::Resigning;
        let is_node_resigning =
            self.state.current.as_ref().is_some_and(|current| resignation_steps.contains(&current.step));
        if is_node_resigning || self.update.canary.priority.is_some() {
            return true;
        }

        let Some(recorded) = self.update.workloads() else { return false };
        let is_open = recorded.projections.unverified.is_some()
            || WorkloadKind::ALL.iter().any(|kind| !recorded.of(*kind).names.is_empty());
        let is_judged_soon = self.now <= self.workloads_due() || self.state.remaining().nth(1).is_none();
        is_open && is_judged_soon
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
        let resigned_epoch = self.update.workloads.resigned_epoch?;
        (first.epoch > resigned_epoch).then(|| self.now.since(first.sent))
    }

    fn is_stuck(&self, kind: WorkloadKind) -> bool {
        self.ignored_for(kind).is_some_and(|time| time >= RETURN_WITHIN)
    }

    /// The record of a resignation that interrupted nothing, which is stored only once the new leader is stuck.
    fn empty_record(&self) -> Option<Workloads> {
        if !self.is_stuck(WorkloadKind::Projections) {
            return None;
        }

        let epoch = self.update.workloads.resigned_epoch?;
        let (leader, _) = self.leader()?;
        Some(Workloads {
            epoch,
            leader: leader.node.clone(),
            projections: InterruptedWorkloads::default(),
            subscriptions: InterruptedWorkloads::default(),
        })
    }

    /// The recorded workloads, updated with this process's reads.
    fn workloads(&self, is_final: bool) -> Option<Workloads> {
        let recorded = match self.update.workloads() {
            Some(recorded) => recorded.clone(),
            None => self.empty_record()?,
        };
        let leader = match self.leader() {
            Some((member, _)) => &member.node,
            None => &recorded.leader,
        };

        Some(Workloads {
            epoch: recorded.epoch,
            leader: leader.clone(),
            projections: self.still_interrupted(&recorded, WorkloadKind::Projections, is_final),
            subscriptions: self.still_interrupted(&recorded, WorkloadKind::Subscriptions, is_final),
        })
    }

    /// The recorded workloads of one kind that have not returned, each with its current state.
    fn still_interrupted(&self, recorded: &Workloads, kind: WorkloadKind, is_final: bool) -> InterruptedWorkloads {
        let reads = self.signals.workloads.of(kind);
        let mut open = recorded.of(kind).clone();

        let never_resigned = is_final && self.leader().is_some_and(|(_, entry)| entry.epoch == recorded.epoch);
        open.names.retain(|name, _| {
            let has_returned = reads.active_in.get(name).is_some_and(|epoch| *epoch > recorded.epoch);
            let never_stopped =
                never_resigned && reads.listed.as_ref().is_some_and(|read| read.found.active.contains(name));
            !has_returned && !never_stopped
        });

        if let Some(read) = &reads.listed
            && read.epoch > recorded.epoch
        {
            open.stuck = None;
            if read.found.all_run {
                // It no longer matters what the old leader failed to list.
                open.unverified = None;
            }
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
        } else if is_final && !open.names.is_empty() && open.unverified.is_none() {
            open.unverified = reads.error.clone();
        }
        open
    }

    /// What is active now, and what has not returned from an earlier leader change. `None` if there never was any.
    fn workloads_at_resignation(&self, leader: &NodeName, epoch: i32) -> Option<Workloads> {
        let earlier = self.workloads(false);
        let [projections, subscriptions] = WorkloadKind::ALL.map(|kind| {
            let mut open = earlier.as_ref().map(|earlier| earlier.of(kind).clone()).unwrap_or_default();
            if let Err(why) = add_active(&mut open, self.signals.workloads.of(kind), self.now) {
                open.unverified = Some(why);
            }
            open
        });

        let nothing = InterruptedWorkloads::default();
        if earlier.is_none() && projections == nothing && subscriptions == nothing {
            return None;
        }
        Some(Workloads { epoch, leader: leader.clone(), projections, subscriptions })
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
        if !open.names.contains_key(name) {
            bytes += size(name);
        }
        if bytes > NAMES_BYTES_MAX {
            return Err(format!("{} were active, and only {} were checked", read.found.active.len(), open.names.len()));
        }
        open.names.insert(name.clone(), WorkloadState::Awaited);
    }
    Ok(())
}

/// The leader and its epoch, if `entry` is the intent to make it resign.
fn resigning_leader(entry: &Event) -> Option<(&NodeName, i32)> {
    match entry {
        Event::ResignationRequested(e) => Some((&e.node, e.epoch?)),
        Event::ElectionRequested(e) => Some((&e.node, e.epoch)),
        _ => None,
    }
}
