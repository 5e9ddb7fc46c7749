//! Simulated scavenges, modelled on recordings. Each node runs its own and records its progress in a stream. The log is
//! never modified, so a scavenge reclaims no space.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::state::World;
use super::types::Event;
use crate::model::{ExpectedRevision, NodeIx, ProposedEvent, Write};
use esdb_rollout_core::domain::scavenge::Scavenged;

/// The duration of an unthrottled scavenge.
const FULL_DURATION: Duration = Duration::from_secs(10);

/// The remaining work of a node's scavenge. A stopped scavenge leaves a checkpoint from which the next one continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScavengeWork {
    /// The fraction of the work that remained at `since`.
    left: f64,
    since: Duration,
    /// The duration of a full scavenge at the current throttle.
    whole: Duration,
}

impl World {
    /// Starts a scavenge on a node and returns its id, or `None` if one is already running.
    pub fn start_scavenge(&mut self, n: NodeIx, throttle_percent: u32) -> Option<String> {
        if self.facts.scavenges.contains_key(&n) {
            return None;
        }
        let scavenge = self.random.ids.uuid();
        let id = scavenge.to_string();
        self.facts.scavenges.insert(n, id.clone());
        // The ACL grants the `$ops` group access to both the stream and its metadata.
        let metadata = json!({ "$maxAge": 2_592_000, "$acl": { "$r": "$ops", "$w": "$ops", "$d": "$ops", "$mr": "$ops", "$mw": "$ops" } });
        self.write_system_event(n, &format!("$${}", Scavenged::stream(&id)), "$metadata", &metadata);
        let started = json!({ "scavengeId": id, "nodeEndpoint": self.address(n).to_string() });
        self.write_system_event(n, &Scavenged::stream(&id), "$scavengeStarted", &started);
        let whole = FULL_DURATION * 100 / throttle_percent.clamp(1, 100);
        let left = self.scavenge_work.get(&n).map_or(1.0, |work| work.left);
        self.scavenge_work.insert(n, ScavengeWork { left, since: self.now(), whole });
        let takes = whole.mul_f64(left);
        let generation = self.nodes[n].generation;
        self.schedule(takes, Event::ScavengeEnds { n, generation, scavenge });
        Some(id)
    }

    /// Stops a scavenge. Returns false if the node is not running a scavenge with this id.
    pub fn stop_scavenge(&mut self, n: NodeIx, id: &str) -> bool {
        let is_running = self.facts.scavenges.get(&n).is_some_and(|runs| id == "current" || runs == id);
        if is_running {
            let now = self.now();
            if let Some(work) = self.scavenge_work.get_mut(&n) {
                work.left = (work.left - now.saturating_sub(work.since).div_duration_f64(work.whole)).max(0.01);
            }
            self.end_scavenge(n, "Stopped", None);
        }
        is_running
    }

    pub(super) fn scavenge_ends(&mut self, n: NodeIx, scavenge: Uuid) {
        if self.facts.scavenges.get(&n).is_some_and(|runs| *runs == scavenge.to_string()) {
            self.scavenge_work.remove(&n);
            self.scavenges_succeeded.insert(scavenge.to_string());
            self.end_scavenge(n, "Success", None);
        }
    }

    /// Returns whether a scavenge completed, even if its node could not record the result.
    pub fn scavenge_succeeded(&self, id: &str) -> bool {
        self.scavenges_succeeded.contains(id)
    }

    /// At process start, records the failure of a scavenge that the previous process left unfinished.
    pub(super) fn find_interrupted_scavenge(&mut self, n: NodeIx) {
        let result = if self.version_at_least(24, 10) { "Interrupted" } else { "Failed" };
        self.end_scavenge(n, result, Some("The node was restarted."));
    }

    fn end_scavenge(&mut self, n: NodeIx, result: &str, error: Option<&str>) {
        let Some(id) = self.facts.scavenges.remove(&n) else { return };
        let ended = json!({
            "scavengeId": id, "nodeEndpoint": self.address(n).to_string(), "result": result, "error": error, "spaceSaved": 0,
        });
        self.write_system_event(n, &Scavenged::stream(&id), Scavenged::EVENT, &ended);
    }

    /// Returns the result of a scavenge, if this node's log contains it.
    pub fn scavenged(&self, n: NodeIx, id: &str) -> Option<Scavenged> {
        let (stream, log) = (Scavenged::stream(id), &self.nodes[n].log);
        let (_, last) = log.event(&stream, log.last_revision(&stream)?)?;
        (last.event_type == Scavenged::EVENT).then(|| Scavenged::read(&last.data))?
    }

    /// Writes an event on the node's own behalf. The event is lost if there is no leader.
    fn write_system_event(&mut self, n: NodeIx, stream: &str, event_type: &str, data: &Value) {
        let id = self.random.ids.uuid();
        let data = data.to_string().into_bytes();
        let event = ProposedEvent { id, event_type: event_type.to_owned(), is_json: true, data, metadata: Vec::new() };
        let _is_not_awaited = self.write(n, false, stream, ExpectedRevision::Any, Write::Append(vec![event]));
    }
}
