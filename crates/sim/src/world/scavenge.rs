//! Simulated scavenges, modelled on recordings.
//!
//! A scavenge point is a record in the log. A run works on one node's disk, and removes the deleted events that precede
//! one point. The run does the first of these that applies:
//!
//! 1. Finish the node's stopped or interrupted scavenge.
//! 2. Go to the newest point, if the node has not reached it.
//! 3. Write a new point and go to it. With `syncOnly`, do nothing instead.

mod erasure;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::state::World;
use super::types::Event;
use crate::model::{ExpectedRevision, NodeIx, ProposedEvent, Write};
use esdb_rollout_core::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};

/// The stream of scavenge points.
const POINTS: &str = "$scavengePoints";

/// The duration of an unthrottled scavenge with one thread.
const FULL_DURATION: Duration = Duration::from_secs(10);

/// The duration of a run that has nothing to do. Also the interval at which a run checks whether its new point is
/// readable.
const TICK: Duration = Duration::from_millis(100);

/// A run fails if it cannot read its new point back within this time.
const POINT_TIMEOUT: Duration = Duration::from_secs(30);

/// How far a node has scavenged. It is stored on the node's volume. A point is identified by its index in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checkpoint {
    /// The point of the last finished scavenge.
    reached: Option<usize>,
    /// The point of a scavenge that has not finished, and the fraction of its work that remains.
    unfinished: Option<(usize, f64)>,
}

impl Checkpoint {
    /// Forgets the points that a truncation to `len` records removes.
    pub fn truncate(&mut self, len: usize) {
        self.reached.take_if(|point| *point >= len);
        self.unfinished.take_if(|(point, _)| *point >= len);
    }
}

/// A node's scavenger and its settings.
#[derive(Clone, Debug, Default)]
pub(super) struct ScavengeWork {
    run: Option<Run>,
    /// The latest run of the current process.
    last: Option<LastScavenge>,
    /// The ids of interrupted runs whose result the node has yet to write.
    interrupted: Vec<String>,
    admin_api_disabled: bool,
    results_denied: bool,
    is_archiver: bool,
    auto_scavenge: Option<AutoScavenge>,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    id: Uuid,
    started: Duration,
    /// The duration of a full scavenge with this run's throttle and threads.
    full_duration: Duration,
    /// Whether the run has written a point and is waiting to read it back.
    awaits_point: bool,
}

impl World {
    fn scavenger(&mut self, n: NodeIx) -> &mut ScavengeWork {
        self.scavenge_work.entry(n).or_default()
    }

    /// Starts a scavenge on a node and returns its id, or `None` if one is already running.
    pub fn start_scavenge(&mut self, n: NodeIx, throttle_percent: u32) -> Option<String> {
        let options = Scavenge { throttle_percent: Some(throttle_percent), ..Scavenge::default() };
        self.start_scavenge_with(n, &options, false)
    }

    /// Like [`World::start_scavenge`], with all options of the server.
    pub fn start_scavenge_with(&mut self, n: NodeIx, options: &Scavenge, sync_only: bool) -> Option<String> {
        if self.facts.scavenges.contains_key(&n) {
            return None;
        }

        let scavenge = self.random.ids.uuid();
        let id = scavenge.to_string();
        self.facts.scavenges.insert(n, id.clone());
        self.write_scavenge_start(n, &id);

        let work_left = self.find_scavenge_work(n);
        let awaits_point = work_left.is_none() && !sync_only;
        if awaits_point {
            self.write_scavenge_point(n, options);
        }

        let throttle_percent = options.throttle_percent.unwrap_or(100).clamp(1, 100);
        let threads = options.threads.unwrap_or(1).clamp(1, 4);
        let full_duration = FULL_DURATION * 100 / throttle_percent / threads;
        self.scavenger(n).run = Some(Run { id: scavenge, started: self.now, full_duration, awaits_point });
        self.scavenger(n).last = Some(LastScavenge::new(&id, "InProgress"));
        self.continue_scavenge_after(n, scavenge, work_left.map_or(TICK, |left| full_duration.mul_f64(left)));
        Some(id)
    }

    fn write_scavenge_start(&mut self, n: NodeIx, id: &str) {
        // The ACL grants the `$ops` group access to both the stream and its metadata.
        let acl = json!({ "$r": "$ops", "$w": "$ops", "$d": "$ops", "$mr": "$ops", "$mw": "$ops" });
        let metadata = json!({ "$maxAge": 2_592_000, "$acl": acl });
        self.write_system_event(n, &format!("$${}", Scavenged::stream(id)), "$metadata", &metadata);

        let started = json!({ "scavengeId": id, "nodeEndpoint": self.address(n).to_string() });
        self.write_system_event(n, &Scavenged::stream(id), "$scavengeStarted", &started);
    }

    fn write_scavenge_point(&mut self, n: NodeIx, options: &Scavenge) {
        let point = match options.server_threshold() {
            None | Some(0) => json!({}),
            Some(threshold) => json!({ "threshold": threshold }),
        };
        self.write_system_event(n, POINTS, "$scavengePoint", &point);
    }

    /// Selects the existing point that a node has to scavenge to, if any. Returns the fraction of the work that remains.
    fn find_scavenge_work(&mut self, n: NodeIx) -> Option<f64> {
        let node = &mut self.nodes[n];
        // A lagging node does not know the newest points.
        let newest = node.log.last_index(POINTS, node.committed);
        let checkpoint = &mut node.log.checkpoint;
        if checkpoint.unfinished.is_none()
            && let Some(point) = newest
            && checkpoint.reached.is_none_or(|reached| point > reached)
        {
            checkpoint.unfinished = Some((point, 1.0));
        }
        checkpoint.unfinished.map(|(_, left)| left)
    }

    fn continue_scavenge_after(&mut self, n: NodeIx, scavenge: Uuid, delay: Duration) {
        let generation = self.nodes[n].generation;
        self.schedule(delay, Event::ScavengeEnds { n, generation, scavenge });
    }

    /// Stops a scavenge. Returns false if the node is not running a scavenge with this id.
    pub fn stop_scavenge(&mut self, n: NodeIx, id: &str) -> bool {
        let is_running = self.facts.scavenges.get(&n).is_some_and(|running| id == "current" || running == id);
        if !is_running {
            return false;
        }

        if let Some(run) = self.scavenger(n).run
            && let Some((_, work_left)) = &mut self.nodes[n].log.checkpoint.unfinished
        {
            let work_done = self.now.saturating_sub(run.started).div_duration_f64(run.full_duration);
            *work_left = (*work_left - work_done).max(0.01);
        }
        self.end_scavenge(n, "Stopped", None, 0);
        true
    }

    /// Ends a run, or continues it if it was waiting for its new point.
    pub(super) fn scavenge_ends(&mut self, n: NodeIx, scavenge: Uuid) {
        let Some(run) = self.scavenger(n).run.filter(|run| run.id == scavenge) else { return };
        let elapsed = self.now.saturating_sub(run.started);
        if !run.awaits_point {
            self.complete_scavenge(n, scavenge);
        } else if self.find_scavenge_work(n).is_some() {
            self.scavenger(n).run = Some(Run { awaits_point: false, ..run });
            self.continue_scavenge_after(n, scavenge, run.full_duration.saturating_sub(elapsed));
        } else if elapsed < POINT_TIMEOUT {
            self.continue_scavenge_after(n, scavenge, TICK);
        } else {
            let result = if self.version_at_least(24, 10) { "Errored" } else { "Failed" };
            let error = "Error while scavenging DB: Timed out while trying to write a scavenge point.";
            self.end_scavenge(n, result, Some(error), 0);
        }
    }

    /// Erases the records up to the run's point, and ends the run as a success.
    fn complete_scavenge(&mut self, n: NodeIx, scavenge: Uuid) {
        let is_archiver = self.is_archiver(n);
        let log = &mut self.nodes[n].log;
        let mut saved = 0;
        if let Some((point, _)) = log.checkpoint.unfinished.take() {
            log.checkpoint.reached = Some(point);
            if !is_archiver {
                saved = erasure::erase(log, point);
            }
        }

        self.scavenges_succeeded.insert(scavenge.to_string());
        self.end_scavenge(n, "Success", None, saved);
    }

    /// Returns whether a scavenge completed, even if its node could not record the result.
    pub fn scavenge_succeeded(&self, id: &str) -> bool {
        self.scavenges_succeeded.contains(id)
    }

    /// Ends the scavenge of a process that has exited. Only the checkpoint survives.
    pub(super) fn interrupt_scavenge(&mut self, n: NodeIx) {
        let id = self.facts.scavenges.remove(&n);
        let scavenger = self.scavenger(n);
        scavenger.run = None;
        scavenger.last = None;
        if let Some(id) = id {
            scavenger.interrupted.push(id);
        }
    }

    /// Writes the results of interrupted scavenges. A node does this when it becomes leader or follower, so a read-only
    /// replica never does.
    pub(super) fn report_interrupted_scavenges(&mut self, n: NodeIx) {
        let result = if self.version_at_least(24, 10) { "Interrupted" } else { "Failed" };
        for id in std::mem::take(&mut self.scavenger(n).interrupted) {
            self.write_scavenge_result(n, &id, result, Some("The node was restarted."), 0);
        }
    }

    fn end_scavenge(&mut self, n: NodeIx, result: &str, error: Option<&str>, saved: u64) {
        let Some(id) = self.facts.scavenges.remove(&n) else { return };
        let scavenger = self.scavenger(n);
        scavenger.run = None;
        scavenger.last = Some(LastScavenge::new(&id, result));
        self.write_scavenge_result(n, &id, result, error, saved);
    }

    fn write_scavenge_result(&mut self, n: NodeIx, id: &str, result: &str, error: Option<&str>, saved: u64) {
        let node = self.address(n).to_string();
        let ended =
            json!({ "scavengeId": id, "nodeEndpoint": node, "result": result, "error": error, "spaceSaved": saved });
        self.write_system_event(n, &Scavenged::stream(id), Scavenged::EVENT, &ended);
    }

    /// Returns the result of a scavenge, if this node's log contains it.
    pub fn scavenged(&self, n: NodeIx, id: &str) -> Option<Scavenged> {
        let stream = Scavenged::stream(id);
        let log = &self.nodes[n].log;

        // Forwarded writes can overtake each other, so the result need not be the stream's last event.
        let mut events = (0..).map_while(|revision| log.event(&stream, revision));
        let (_, result) = events.find(|(_, event)| event.event_type == Scavenged::EVENT)?;
        Scavenged::read(&result.data)
    }

    /// Returns whether the nodes have `GET /admin/scavenge/last`, which was added in 24.10.
    pub(crate) fn has_last_scavenge_endpoint(&self) -> bool {
        self.version_at_least(24, 10)
    }

    /// Returns the latest scavenge of a node's current process.
    pub fn last_scavenge(&self, n: NodeIx) -> Option<LastScavenge> {
        self.scavenge_work.get(&n)?.last.clone()
    }

    /// Returns the number of scavenge points that a quorum has acknowledged.
    pub fn scavenge_points(&self) -> usize {
        self.committed_from(0).filter(|record| record.stream == POINTS).count()
    }

    /// Returns whether a node's disk holds an event of `stream` with this payload, whether or not it is deleted.
    pub fn is_on_disk(&self, n: NodeIx, stream: &str, data: &[u8]) -> bool {
        let log = &self.nodes[n].log;
        let mut events = (0..).map_while(|revision| log.event(stream, revision));
        events.any(|(at, event)| event.data == data && !log.erased.contains(&at))
    }

    /// Makes a read-only replica an archiver. Its scavenges skip every chunk, and still succeed.
    pub fn make_archiver(&mut self, n: NodeIx) {
        self.scavenger(n).is_archiver = true;
    }

    pub fn is_archiver(&self, n: NodeIx) -> bool {
        self.scavenge_work.get(&n).is_some_and(|scavenger| scavenger.is_archiver)
    }

    /// Removes a node's scavenge endpoints, as `DisableAdminUi` does.
    pub fn disable_scavenge_api(&mut self, n: NodeIx) {
        self.scavenger(n).admin_api_disabled = true;
    }

    /// Returns whether a node serves `/admin/scavenge`.
    pub fn has_scavenge_api(&self, n: NodeIx) -> bool {
        self.scavenge_work.get(&n).is_none_or(|scavenger| !scavenger.admin_api_disabled)
    }

    /// Denies the in-process ports access to the `$scavenges-*` streams, as stream policies do for `$ops`.
    pub fn deny_scavenge_results(&mut self) {
        for n in 0..self.node_count() {
            self.scavenger(n).results_denied = true;
        }
    }

    pub(crate) fn denies_scavenge_results(&self, n: NodeIx) -> bool {
        self.scavenge_work.get(&n).is_some_and(|scavenger| scavenger.results_denied)
    }

    /// Sets the status that `/auto-scavenge/status` reports. The schedule itself is not simulated.
    pub fn set_auto_scavenge(&mut self, status: &AutoScavenge) {
        for n in 0..self.node_count() {
            self.scavenger(n).auto_scavenge = Some(status.clone());
        }
    }

    /// Returns the status of auto-scavenge, or `None` if the cluster lacks the feature.
    pub fn auto_scavenge(&self, n: NodeIx) -> Option<AutoScavenge> {
        self.scavenge_work.get(&n)?.auto_scavenge.clone()
    }

    /// Writes an event on the node's own behalf. The event is lost if there is no leader.
    fn write_system_event(&mut self, n: NodeIx, stream: &str, event_type: &str, data: &Value) {
        let event = ProposedEvent {
            id: self.random.ids.uuid(),
            event_type: event_type.to_owned(),
            is_json: true,
            data: data.to_string().into_bytes(),
            metadata: Vec::new(),
        };
        let _is_not_awaited = self.write(n, false, stream, ExpectedRevision::Any, Write::Append(vec![event]));
    }
}
