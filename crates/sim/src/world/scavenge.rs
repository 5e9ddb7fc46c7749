//! Scavenges, as recorded: each node has its own, and its story stands in a stream. The log of this world is left as it is, so none wins any space.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::parts::Event;
use super::state::World;
use crate::model::{ExpectedRevision, NodeIx, ProposedEvent, Write};
use esdb_rollout_core::domain::scavenge::Scavenged;

/// How long one takes that is not throttled.
const TAKES: Duration = Duration::from_secs(10);

/// What a node's unfinished scavenge has yet to do. A scavenge that is stopped has a checkpoint, from which the next one continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScavengeWork {
    /// The share that was left at `since`.
    left: f64,
    since: Duration,
    /// How long all of it takes at the present throttle.
    whole: Duration,
}

impl World {
    /// Has a node scavenge. Gives the scavenge's id; `None` where one runs already.
    pub fn start_scavenge(&mut self, n: NodeIx, throttle_percent: u32) -> Option<String> {
        if self.facts.scavenges.contains_key(&n) {
            return None;
        }
        let scavenge = self.random.ids.uuid();
        let id = scavenge.to_string();
        self.facts.scavenges.insert(n, id.clone());
        // Both are for operators.
        let rights = json!({ "$maxAge": 2_592_000, "$acl": { "$r": "$ops", "$w": "$ops", "$d": "$ops", "$mr": "$ops", "$mw": "$ops" } });
        self.tell(n, &format!("$${}", Scavenged::stream(&id)), "$metadata", &rights);
        let begun = json!({ "scavengeId": id, "nodeEndpoint": self.address(n).to_string() });
        self.tell(n, &Scavenged::stream(&id), "$scavengeStarted", &begun);
        let whole = TAKES * 100 / throttle_percent.clamp(1, 100);
        let left = self.scavenge_work.get(&n).map_or(1.0, |work| work.left);
        self.scavenge_work.insert(n, ScavengeWork { left, since: self.now(), whole });
        let takes = whole.mul_f64(left);
        let generation = self.nodes[n].generation;
        self.schedule(takes, Event::ScavengeEnds { n, generation, scavenge });
        Some(id)
    }

    /// Stops a node's scavenge; says whether it has that one.
    pub fn stop_scavenge(&mut self, n: NodeIx, id: &str) -> bool {
        let is_its = self.facts.scavenges.get(&n).is_some_and(|runs| id == "current" || runs == id);
        if is_its {
            let now = self.now();
            if let Some(work) = self.scavenge_work.get_mut(&n) {
                work.left = (work.left - now.saturating_sub(work.since).div_duration_f64(work.whole)).max(0.01);
            }
            self.end_scavenge(n, "Stopped", None);
        }
        is_its
    }

    pub(super) fn scavenge_ends(&mut self, n: NodeIx, scavenge: Uuid) {
        if self.facts.scavenges.get(&n).is_some_and(|runs| *runs == scavenge.to_string()) {
            self.scavenge_work.remove(&n);
            self.scavenges_succeeded.insert(scavenge.to_string());
            self.end_scavenge(n, "Success", None);
        }
    }

    /// Whether a scavenge ran to its end, whether or not its node could record that.
    pub fn scavenge_succeeded(&self, id: &str) -> bool {
        self.scavenges_succeeded.contains(id)
    }

    /// The process of a node begins, and finds that the one before it was scavenging.
    pub(super) fn find_interrupted_scavenge(&mut self, n: NodeIx) {
        let word = if self.version_at_least(24, 10) { "Interrupted" } else { "Failed" };
        self.end_scavenge(n, word, Some("The node was restarted."));
    }

    fn end_scavenge(&mut self, n: NodeIx, result: &str, error: Option<&str>) {
        let Some(id) = self.facts.scavenges.remove(&n) else { return };
        let ended = json!({
            "scavengeId": id, "nodeEndpoint": self.address(n).to_string(), "result": result, "error": error, "spaceSaved": 0,
        });
        self.tell(n, &Scavenged::stream(&id), Scavenged::EVENT, &ended);
    }

    /// How a scavenge ended, as far as the log of this node says so.
    pub fn scavenged(&self, n: NodeIx, id: &str) -> Option<Scavenged> {
        let (stream, log) = (Scavenged::stream(id), &self.nodes[n].log);
        let (_, last) = log.event(&stream, log.last_revision(&stream)?)?;
        (last.event_type == Scavenged::EVENT).then(|| Scavenged::read(&last.data))?
    }

    /// The node writes that by itself. Without a leader it is lost.
    fn tell(&mut self, n: NodeIx, stream: &str, event_type: &str, data: &Value) {
        let id = self.random.ids.uuid();
        let data = data.to_string().into_bytes();
        let event = ProposedEvent { id, event_type: event_type.to_owned(), is_json: true, data, metadata: Vec::new() };
        let _is_not_awaited = self.write(n, false, stream, ExpectedRevision::Any, Write::Append(vec![event]));
    }
}
