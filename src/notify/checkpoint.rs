//! The notification checkpoint: what a channel has been sent, and which notification is due next.
//!
//! The due notification is found by comparing the checkpoint with the update's snapshot, so a worker crash loses none.
//!
//! It keeps the incidents of ended updates until a later update shows the repair (`views::final_incident`).

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::recovery::{RECOVERY_DELAY, Subject, is_about_the_store};
use super::snapshot::{Snapshot, WorkerProcess};
use crate::config::notify::Occasion;
use crate::domain::ids::{Incarnation, NodeName, Revision, UpdateId, WorkerName};
use crate::views::final_incident::FinalIncident;

/// The maximum number of problem keys in one alert. Any further keys share the last slot, which limits the effect of a
/// client that appends events in a loop.
const KEYS_MAX: usize = 20;

/// The most incidents of ended updates that are remembered. An operator must resolve older ones.
const INHERITED_MAX: usize = 20;

/// The incident key of the shared last slot.
const MORE: &str = "more";

/// A kind of notification. The variant names are stored, and are part of message ids, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Due {
    Started,
    NeedsPerson,
    GoesOn,
    /// Another worker took over after a lease expired.
    TookOver,
    Ended,
}

impl Due {
    pub fn occasion(self) -> Occasion {
        match self {
            Self::Started => Occasion::Started,
            Self::NeedsPerson => Occasion::NeedsPerson,
            Self::GoesOn | Self::TookOver => Occasion::GoesOn,
            Self::Ended => Occasion::Ended,
        }
    }
}

/// A worker's claim on a message. The message is being sent, or the worker crashed while sending it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Claim {
    pub what: Due,
    pub worker: WorkerName,
    pub incarnation: Incarnation,
}

/// An alert that has been raised and not yet reported as resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OpenAlert {
    /// The keys of the problems that were sent or claimed.
    pub keys: Vec<String>,
    /// The keys whose delivery is not confirmed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsure: Vec<String>,
    /// The nodes that were down when the alert was raised.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub down: Vec<NodeName>,
}

/// The incident id for one problem. Each problem has its own incident, so acknowledging one incident does not suppress
/// the next.
pub(super) fn incident(update: UpdateId, key: &str) -> Uuid {
    Uuid::new_v5(&update.0, key.as_bytes())
}

impl OpenAlert {
    fn add(&mut self, key: &str) {
        if !self.keys.iter().any(|known| known == key) {
            self.keys.truncate(KEYS_MAX - 1);
            self.keys.push(key.to_owned());
        }
        self.unsure.retain(|unsure| unsure != key && self.keys.contains(unsure));
        self.unsure.push(key.to_owned());
    }

    /// Adds the problems that another worker has reported, so that their incidents are also resolved later.
    fn merge(mut self, theirs: &Self) -> Self {
        let new_keys: Vec<&String> = theirs.keys.iter().filter(|key| !self.keys.contains(key)).collect();
        for key in new_keys {
            self.add(key);
            if !theirs.unsure.contains(key) {
                self.unsure.retain(|unsure| unsure != key);
            }
        }
        self
    }

    fn is_delivered(&self, key: &str) -> bool {
        self.keys.iter().any(|known| known == key) && !self.unsure.iter().any(|unsure| unsure == key)
    }

    /// The incident id for a problem of this alert.
    pub fn incident(&self, update: UpdateId, key: &str) -> Uuid {
        let is_last = self.keys.get(KEYS_MAX - 1).is_some_and(|last| last == key);
        incident(update, if is_last { MORE } else { key })
    }

    /// All incidents that may be open. This includes the update's own id, which the first release used for every
    /// incident.
    pub fn incidents(&self, update: UpdateId) -> Vec<Uuid> {
        self.keys.iter().map(|key| self.incident(update, key)).chain([update.0]).collect()
    }
}

/// What one channel has been sent about the updates of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Checkpoint {
    /// The update that the channel was last notified about, or `None` before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateId>,
    #[serde(default)]
    pub started: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<OpenAlert>,
    /// The number of this update's alerts that have been resolved.
    #[serde(default)]
    pub troubles_over: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_over: Option<Revision>,
    #[serde(default)]
    pub ended: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sending: Option<Claim>,
    /// The open incidents of the updates that have ended, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<FinalIncident>,
}

impl Checkpoint {
    /// The checkpoint for an update about which nothing has been sent.
    pub fn start_of(&self, update: UpdateId) -> Self {
        Self { update: Some(update), inherited: self.inherited.clone(), ..Self::default() }
    }

    /// The checkpoint that marks an update, and all earlier ones, as fully reported.
    pub fn end_of(&self, update: Option<UpdateId>) -> Self {
        Self { update, ended: true, inherited: self.inherited.clone(), ..Self::default() }
    }

    /// A checkpoint that has only the open incidents with these keys. `None` if there are none.
    pub fn with_only(&self, keys: &BTreeSet<String>) -> Option<Self> {
        let mut alert = self.trouble.clone()?;
        alert.keys.retain(|key| keys.contains(key));
        if alert.keys.is_empty() {
            return None;
        }
        Some(Self { update: self.update, trouble: Some(alert), troubles_over: self.troubles_over, ..Self::default() })
    }

    /// Whether the update's end has been reported, or is being reported.
    pub fn is_end_claimed(&self) -> bool {
        self.ended || self.sending.as_ref().is_some_and(|claim| claim.what == Due::Ended)
    }

    /// The next notification, if any. `is_alert_due` is about the snapshot's problem, and `unchanged` is the time since
    /// a problem appeared or cleared.
    pub fn due(&self, snapshot: &Snapshot, is_alert_due: bool, unchanged: Duration) -> Option<Due> {
        if self.ended {
            return None;
        }
        if snapshot.ended.is_some() {
            return Some(Due::Ended);
        }
        if snapshot.begun && !self.started {
            return Some(Due::Started);
        }
        if is_alert_due {
            return Some(Due::NeedsPerson);
        }
        if snapshot.took_over.as_ref().map(|by| by.revision) > self.took_over {
            return Some(Due::TookOver);
        }

        let resolves_an_incident = self.resolved(snapshot).next().is_some() || self.repaired(snapshot).next().is_some();
        if resolves_an_incident && unchanged >= RECOVERY_DELAY {
            return Some(Due::GoesOn);
        }
        None
    }

    /// Whether the alert about a problem was delivered. If a worker crashed while sending one, it may not have been.
    pub fn has_sent(&self, key: &str) -> bool {
        let is_confirmed = self.sending.as_ref().is_none_or(|sending| sending.what != Due::NeedsPerson);
        is_confirmed && self.trouble.as_ref().is_some_and(|trouble| trouble.is_delivered(key))
    }

    fn open_keys(&self) -> impl Iterator<Item = &str> {
        self.trouble.iter().flat_map(|trouble| &trouble.keys).map(String::as_str)
    }

    /// The keys of the incidents to resolve: the notice is gone, and the evidence shows the repair.
    pub fn resolved<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a str> {
        let mut were_down = self.trouble.iter().flat_map(|trouble| &trouble.down);
        let is_still_down = were_down.any(|node| snapshot.down.iter().any(|down| down.node == *node));

        self.open_keys().filter(move |key| {
            let subject = Subject::of(key);
            let remains = match subject {
                // The evidence shows the event store itself, so its incident waits for no other problem.
                Subject::Update if is_about_the_store(key) => {
                    snapshot.problems().any(|problem| is_about_the_store(&problem.key)) || is_still_down
                }
                // One problem of the update can hide another, so this waits until none is left, and the nodes that
                // were down with one are back.
                Subject::Update => snapshot.problem.is_some() || is_still_down,
                _ => snapshot.problems().any(|problem| problem.key == *key),
            };
            !remains && snapshot.evidence.shows_repair(&subject)
        })
    }

    /// Whether no problem is left, and every incident of this update can be resolved.
    pub fn is_all_clear(&self, snapshot: &Snapshot) -> bool {
        snapshot.problem.is_none() && self.resolved(snapshot).eq(self.open_keys())
    }

    /// The incidents of earlier updates that this one shows to be over.
    pub fn repaired<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a FinalIncident> {
        self.inherited.iter().filter(|incident| incident.after(&snapshot.findings).is_none())
    }

    /// The checkpoint to write before sending, which claims the message for `by`.
    pub fn sending(&self, what: Due, snapshot: &Snapshot, by: &WorkerProcess) -> Self {
        let mut next = self.clone();
        next.sending = Some(Claim { what, worker: by.worker.clone(), incarnation: by.incarnation });
        if let (Due::NeedsPerson, Some(problem)) = (what, &snapshot.problem) {
            // The alert may be delivered from here on, so it must be resolved later.
            let trouble = next.trouble.get_or_insert_default();
            trouble.add(&problem.key);
            for down in &snapshot.down {
                if !trouble.down.contains(&down.node) {
                    trouble.down.push(down.node.clone());
                }
            }
        }
        next
    }

    /// Merges in another worker's checkpoint for the same update.
    pub fn merge(&self, theirs: &Self) -> Self {
        let mut trouble = match (&self.trouble, &theirs.trouble) {
            (Some(our_alert), Some(their_alert)) => Some(our_alert.clone().merge(their_alert)),
            (Some(alert), None) | (None, Some(alert)) => Some(alert.clone()),
            (None, None) => None,
        };

        // The worker that has resolved more may have resolved an incident that only the other lists. If its problem
        // exists, the alert must be sent again.
        if let Some(trouble) = &mut trouble
            && self.troubles_over != theirs.troubles_over
        {
            let ahead = if self.troubles_over > theirs.troubles_over { self } else { theirs };
            for key in trouble.keys.clone() {
                if !ahead.open_keys().any(|open| open == key) {
                    trouble.add(&key);
                }
            }
        }

        let inherited = if theirs.ended && !self.ended { &theirs.inherited } else { &self.inherited };
        Self {
            trouble,
            inherited: inherited.clone(),
            started: self.started || theirs.started,
            ended: self.ended || theirs.ended,
            troubles_over: self.troubles_over.max(theirs.troubles_over),
            took_over: self.took_over.max(theirs.took_over),
            ..self.clone()
        }
    }

    /// The checkpoint to write after sending.
    pub fn sent(&self, what: Due, snapshot: &Snapshot) -> Self {
        let mut next = Self { sending: None, ..self.clone() };
        match what {
            Due::Started => next.started = true,
            Due::NeedsPerson => {
                if let (Some(trouble), Some(problem)) = (&mut next.trouble, &snapshot.problem) {
                    trouble.unsure.retain(|unsure| *unsure != problem.key);
                }
            }
            Due::GoesOn => {
                next.troubles_over += 1;
                if let Some(trouble) = &mut next.trouble {
                    trouble.keys.retain(|key| self.resolved(snapshot).all(|resolved| resolved != key));
                    if trouble.keys.is_empty() {
                        next.trouble = None;
                    }
                }
            }
            Due::TookOver => next.took_over = snapshot.took_over.as_ref().map(|by| by.revision),
            Due::Ended => {
                next.ended = true;
                next.trouble = None;
            }
        }

        if matches!(what, Due::GoesOn | Due::Ended) {
            next.inherited = self.inherited_after(snapshot);
        }
        next
    }

    /// The incidents of ended updates that are open after this snapshot, oldest first.
    fn inherited_after(&self, snapshot: &Snapshot) -> Vec<FinalIncident> {
        let mut open = Vec::from_iter(self.inherited.iter().filter_map(|incident| incident.after(&snapshot.findings)));
        open.extend(FinalIncident::of(&snapshot.findings, |key| incident(snapshot.update, key)));

        let excess = open.len().saturating_sub(INHERITED_MAX);
        open.drain(..excess);
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPDATE: UpdateId = UpdateId(Uuid::from_u128(7));

    fn alert_with(keys: impl IntoIterator<Item = String>) -> (OpenAlert, Vec<Uuid>) {
        let mut trouble = OpenAlert::default();
        let one = |key: String| {
            trouble.add(&key);
            trouble.unsure.clear();
            trouble.incident(UPDATE, &key)
        };
        let opened = keys.into_iter().map(one).collect();
        (trouble, opened)
    }

    #[test]
    fn each_problem_has_its_own_incident_and_all_are_resolved() {
        let (trouble, mut opened) = alert_with((0..3 * KEYS_MAX).map(|n| format!("reason {n}")));
        assert!(opened.iter().all(|incident| trouble.incidents(UPDATE).contains(incident)), "{opened:?}\n{trouble:?}");
        opened.dedup();
        assert_eq!(opened.len(), KEYS_MAX, "the number of incidents is bounded");
    }

    #[test]
    fn an_incident_of_the_first_release_is_resolved_under_its_original_id() {
        let stored = r#"{"keys":["instanceWillNotStart esdb-2"],"down":["esdb-2"]}"#;
        let trouble: OpenAlert = serde_json::from_str(stored).unwrap();
        assert!(trouble.is_delivered("instanceWillNotStart esdb-2"), "the alert is not sent twice");
        assert!(trouble.incidents(UPDATE).contains(&UPDATE.0));
    }

    #[test]
    fn an_undelivered_alert_stays_due_after_another_is_delivered() {
        let mut trouble = OpenAlert::default();
        trouble.add("first");
        trouble.add("worse");
        trouble.unsure.retain(|unsure| unsure != "worse");
        assert!(trouble.is_delivered("worse") && !trouble.is_delivered("first"), "{trouble:?}");
    }

    #[test]
    fn an_alert_that_another_worker_may_have_resolved_is_due_again_after_a_merge() {
        let with = |keys: &[&str], troubles_over| {
            let (alert, _) = alert_with(keys.iter().map(ToString::to_string));
            Checkpoint { trouble: Some(alert), troubles_over, ..Checkpoint::default() }
        };
        let behind = with(&["quorumLost", "storeAway"], 0);
        let ahead = with(&["storeAway"], 1);
        for merged in [behind.merge(&ahead), ahead.merge(&behind)] {
            assert!(merged.has_sent("storeAway") && !merged.has_sent("quorumLost"), "{merged:?}");
            assert_eq!(merged.open_keys().count(), 2, "{merged:?}");
        }
        assert!(behind.merge(&with(&["storeAway"], 0)).has_sent("quorumLost"));
    }

    #[test]
    fn either_worker_resolves_the_alerts_that_both_sent_independently() {
        let (ours, theirs) = (alert_with(["storeAway".to_owned()]), alert_with(["noWorker w1".to_owned()]));
        let both = ours.0.merge(&theirs.0);
        assert!(both.is_delivered("storeAway") && both.is_delivered("noWorker w1"), "{both:?}");
        assert!(ours.1.iter().chain(&theirs.1).all(|opened| both.incidents(UPDATE).contains(opened)), "{both:?}");
    }
}
