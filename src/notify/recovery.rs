//! The evidence that resolves an incident. A missing notice is none, because a notice also disappears when this process
//! can no longer see the problem.
//!
//! An incident is resolved once its notice is gone and its subject has been seen healthy for `RECOVERY_DELAY`. If a
//! worker alerts without the event store and dies before the store is back, no other process knows that incident. The
//! update's end therefore closes every incident about the store that a former lease holder may have opened.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::domain::ids::NodeName;
use crate::domain::reason::{QUORUM_LOST, STORE_AWAY, VOTER_DOWN};
use crate::domain::time::Moment;
use crate::update::History;
use crate::views::members::Member;

/// How long a problem must have been over before its incident is resolved.
pub(super) const RECOVERY_DELAY: Duration = Duration::from_secs(30);

/// What must be seen healthy before an incident is resolved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The event store accepts this process's calls and the lease holder's heartbeats, so the stream is current.
    Update,
    Quorum,
    AllVoters,
    Member(NodeName),
}

impl Subject {
    /// The subject of a problem's key, which is all that a stored checkpoint has.
    pub fn of(key: &str) -> Self {
        match key.split_once(' ') {
            Some((VOTER_DOWN, node)) => Self::Member(node.into()),
            None if key == VOTER_DOWN => Self::AllVoters,
            None if key == QUORUM_LOST => Self::Quorum,
            Some(_) | None => Self::Update,
        }
    }

    /// The name of a part of the cluster.
    pub fn name(&self) -> Option<String> {
        match self {
            Self::Update => None,
            Self::Quorum => Some("the quorum".to_owned()),
            Self::AllVoters => Some("every voter".to_owned()),
            Self::Member(node) => Some(node.to_string()),
        }
    }
}

/// Whether a problem's key is that of an outage of the event store, or of a denial by it.
pub(super) fn is_about_the_store(key: &str) -> bool {
    key.split(' ').next() == Some(STORE_AWAY)
}

/// Every key that such a problem can have in a cluster with these members.
pub(super) fn keys_about_the_store<'a>(members: impl Iterator<Item = &'a NodeName>) -> Vec<String> {
    let mut keys = vec![STORE_AWAY.to_owned()];
    keys.extend(members.map(|node| format!("{STORE_AWAY} {node}")));
    keys
}

/// The subjects that were healthy when they were last observed, with the first and last such observation in a row.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Evidence(BTreeMap<Subject, (Moment, Moment)>);

impl Evidence {
    pub fn is_healthy(&self, subject: &Subject) -> bool {
        self.0.contains_key(subject)
    }

    pub fn shows_repair(&self, subject: &Subject) -> bool {
        self.0.get(subject).is_some_and(|(first, last)| last.since(*first) >= RECOVERY_DELAY)
    }

    /// Notes whether a read found [`Subject::Update`] healthy.
    pub fn note_read(&mut self, is_healthy: bool, now: Moment) {
        if is_healthy {
            self.confirm(Subject::Update, now);
        } else {
            self.0.remove(&Subject::Update);
        }
    }

    /// Notes a poll. For a member that only its peers can see, the stream must have recorded its return.
    pub fn note_poll(&mut self, members: &[Member], history: &History, now: Moment) {
        let any_serves = members.iter().any(|member| member.serves);
        let is_listed = |member: &Member| any_serves && member.state.is_none() && !member.is_down();
        let has_returned = |member: &Member| is_listed(member) && self.has_recorded_return(Some(&member.name), history);
        let up = Vec::from_iter(members.iter().filter(|member| member.serves || has_returned(member)));

        let mut healthy = Vec::from_iter(up.iter().map(|member| Subject::Member(member.name.clone())));
        if let Some(plan) = &history.state().plan {
            let voters_up = up.iter().filter(|member| member.voter).count();
            let voters_in_quorum = if self.has_recorded_return(None, history) {
                members.iter().filter(|member| member.voter && (member.serves || is_listed(member))).count()
            } else {
                voters_up
            };
            if plan.voters.is_majority(voters_in_quorum) {
                healthy.push(Subject::Quorum);
            }
            if voters_up >= plan.voters.0 as usize {
                healthy.push(Subject::AllVoters);
            }
        }
        self.note_cluster(healthy, now);
    }

    /// Notes the recorded ends of outages, for a notifier that polls no nodes.
    pub fn note_records(&mut self, history: &History, now: Moment) {
        let nodes = history.update().outages().iter().map(|outage| outage.node.clone());
        let returned = nodes.filter(|node| self.has_recorded_return(node.as_ref(), history));
        let healthy = returned.map(|node| node.map_or(Subject::Quorum, Subject::Member)).collect();
        self.note_cluster(healthy, now);
    }

    /// Whether the stream is current, and has the end of the last outage of a node, or else of the quorum.
    fn has_recorded_return(&self, node: Option<&NodeName>, history: &History) -> bool {
        let last = history.update().outages().iter().rfind(|outage| outage.node.as_ref() == node);
        self.is_healthy(&Subject::Update) && last.is_some_and(|outage| outage.until.is_some())
    }

    fn note_cluster(&mut self, healthy: Vec<Subject>, now: Moment) {
        self.0.retain(|subject, _| *subject == Subject::Update || healthy.contains(subject));
        for subject in healthy {
            self.confirm(subject, now);
        }
    }

    fn confirm(&mut self, subject: Subject, now: Moment) {
        let (_first, last) = self.0.entry(subject).or_insert((now, now));
        *last = now;
    }
}
