//! The latest reads of an update's Auto Scaling groups, and the recovery suspensions that await their record.

use std::collections::BTreeMap;
use std::time::Duration;

use super::recovery_suspension::{RecoverySuspension, UnrecordedSuspension};
use crate::domain::auto_scaling::{Group, HealthProblem};
use crate::domain::time::Moment;
use crate::update::Update;

/// The latest reads of each group, by name.
#[derive(Debug, Default)]
pub struct GroupWatch(BTreeMap<String, GroupReads>);

/// The reads of one group. Each moment is the time at which a request was sent.
#[derive(Debug, Default)]
pub(super) struct GroupReads {
    /// The latest successful description.
    pub described: Option<(Moment, Group)>,
    /// The latest attempt to read the group, and its error if it failed.
    pub attempted: Option<(Moment, Option<String>)>,
    /// The first of the attempts that have failed since the last success.
    pub failing_since: Option<Moment>,
    /// The reasons why members would fail the group's health checks. Empty if all would pass.
    pub health: Option<(Moment, Vec<HealthProblem>)>,
    unrecorded: Option<UnrecordedSuspension>,
}

impl GroupWatch {
    /// Records the result of a read that was sent at `sent`, unless a later read has already returned.
    pub fn observe(&mut self, name: &str, sent: Moment, result: Result<Group, String>) {
        let reads = self.0.entry(name.to_owned()).or_default();
        if reads.attempted.as_ref().is_none_or(|(at, _)| *at <= sent) {
            reads.attempted = Some((sent, result.as_ref().err().cloned()));
            if result.is_ok() {
                reads.failing_since = None;
            } else {
                reads.failing_since.get_or_insert(sent);
            }
        }

        if let Ok(group) = result
            && reads.described.as_ref().is_none_or(|(at, _)| *at <= sent)
        {
            reads.described = Some((sent, group));
        }
    }

    /// Records the result of [`Group::health_problems`], for reads that started at `sent`.
    pub fn observe_health(&mut self, name: &str, sent: Moment, problems: Vec<String>) {
        self.observe_member_health(name, sent, problems.into_iter().map(HealthProblem::of_the_group).collect());
    }

    /// Like [`Self::observe_health`], with the member that has each problem.
    pub fn observe_member_health(&mut self, name: &str, sent: Moment, problems: Vec<HealthProblem>) {
        self.0.entry(name.to_owned()).or_default().health = Some((sent, problems));
    }

    /// Notes the start or the outcome of a recovery suspension.
    pub fn observe_recovery(&mut self, name: &str, call: RecoverySuspension) {
        let reads = self.0.entry(name.to_owned()).or_default();
        reads.unrecorded = Some(UnrecordedSuspension::merged(reads.unrecorded.take(), call));
    }

    pub(in crate::update) fn forget_reads(&mut self) {
        for reads in self.0.values_mut() {
            *reads = GroupReads { unrecorded: reads.unrecorded.take(), ..GroupReads::default() };
        }
    }

    pub(in crate::update) fn age_reads(&mut self, by: Duration) {
        for reads in self.0.values_mut() {
            if let Some((sent, _)) = &mut reads.described {
                *sent = sent.before(by);
            }
            if let Some((sent, _)) = &mut reads.health {
                *sent = sent.before(by);
            }
        }
    }

    /// Forgets the recovery suspensions that are in the stream.
    pub(in crate::update) fn prune(&mut self, update: &Update) {
        for (name, reads) in &mut self.0 {
            let recorded = update.groups.by_name.get(name).and_then(|group| group.restored_at);
            reads.unrecorded.take_if(|unrecorded| Some(unrecorded.event.called_at) == recorded);
        }
    }

    pub(super) fn unrecorded(&self, name: &str) -> Option<&UnrecordedSuspension> {
        self.get(name)?.unrecorded.as_ref()
    }

    pub(in crate::update) fn has_unrecorded(&self) -> bool {
        self.0.values().any(|reads| reads.unrecorded.is_some())
    }

    pub(super) fn get(&self, name: &str) -> Option<&GroupReads> {
        self.0.get(name)
    }

    /// The group's description, if it was requested at `since` or later.
    pub(super) fn described_since(&self, name: &str, since: Moment) -> Option<&Group> {
        let (sent, group) = self.get(name)?.described.as_ref()?;
        (*sent >= since).then_some(group)
    }

    /// When the latest read was sent, whether or not it succeeded.
    pub(super) fn attempted_at(&self, name: &str) -> Option<Moment> {
        let (sent, _) = self.get(name)?.attempted.as_ref()?;
        Some(*sent)
    }

    /// The error of the latest read.
    pub(super) fn error(&self, name: &str) -> Option<&str> {
        let (_, error) = self.get(name)?.attempted.as_ref()?;
        error.as_deref()
    }
}
