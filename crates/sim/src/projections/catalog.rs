//! The projection manager: a cluster's projections by name, and the operations on them.

use std::collections::BTreeMap;

use serde_json::Value;
use uuid::Uuid;

use super::fault::Fault;
use super::run::{Emitted, Run};
use super::script::Script;
use crate::model::Record;

/// The system projections. Only `$by_category` has an effect here: while it is stopped, projections over a category
/// make no progress.
const SYSTEM: [&str; 5] = ["$by_category", "$by_correlation_id", "$by_event_type", "$stream_by_category", "$streams"];
const BY_CATEGORY: &str = "$by_category";

/// An error from the projection manager.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// There is no projection of that name.
    #[error("NotFound")]
    NotFound,
    /// A projection of that name already exists.
    #[error("Conflict")]
    Conflict,
    /// The operation is not allowed in the projection's current state.
    #[error("OperationFailed: {0}")]
    OperationFailed(&'static str),
    /// The projection's source cannot be loaded. The real server's handler throws an exception in this case.
    #[error("the projection's source cannot be loaded: {0}")]
    NotLoaded(String),
}

/// The statistics that the server reports for a projection.
#[derive(Clone, Debug, PartialEq)]
pub struct Statistics {
    /// The projection name.
    pub name: String,
    /// `Running`, `Stopped`, `Aborted/Stopped`, `Faulted`, or `Faulted (Enabled)` if it faulted and is still enabled.
    pub status: String,
    /// The reason why the projection faulted.
    pub reason: String,
    /// The number of updates and resets.
    pub version: i64,
    /// The current position.
    pub position: String,
    /// The position when it was last stopped.
    pub checkpoint: String,
    /// The progress in percent when the projection last ran, or −1 before the first event.
    pub progress: f32,
    /// The number of partitions that have a state. It is at least 1, for the root partition.
    pub partitions: usize,
    /// The number of events processed since the last start.
    pub processed: u64,
}

/// An event that a projection writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emission {
    /// The event id. It is deterministic, so that repeated writes are idempotent.
    pub id: Uuid,
    /// The event and its target stream.
    pub event: Emitted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Running,
    Stopped,
    Aborted,
    Faulted,
}

#[derive(Debug)]
struct Entry {
    /// The sequence number, in order of creation.
    number: u64,
    query: String,
    emit: bool,
    system: bool,
    enabled: bool,
    status: Status,
    reason: String,
    version: i64,
    /// The loaded projection, or the error from loading its source.
    run: Result<Run, Fault>,
    /// The number of log records consumed.
    passed: usize,
    /// The number of records in the log when the projection last ran.
    log_len: usize,
    checkpoint: String,
    started_at: u64,
}

/// All projections of a cluster.
#[derive(Debug)]
pub struct Catalog {
    entries: BTreeMap<String, Entry>,
    /// The number of log records that `$by_category` has linked.
    categorised: usize,
    log: usize,
    emissions: Vec<Emission>,
    created: u64,
}

impl Default for Catalog {
    fn default() -> Self {
        Self::new()
    }
}

impl Catalog {
    /// Creates a catalog that contains only the system projections, all running.
    pub fn new() -> Catalog {
        let mut catalog =
            Catalog { entries: BTreeMap::new(), categorised: 0, log: 0, emissions: Vec::new(), created: 0 };
        for name in SYSTEM {
            let mut entry = Entry::load("", false, name);
            entry.system = true;
            entry.status = Status::Running;
            catalog.entries.insert(name.to_owned(), entry);
        }
        catalog
    }

    /// Creates a continuous projection and starts it.
    ///
    /// # Errors
    /// The name is taken.
    pub fn create(&mut self, name: &str, query: &str, emit: bool) -> Result<(), CatalogError> {
        if self.entries.contains_key(name) {
            return Err(CatalogError::Conflict);
        }
        self.created += 1;
        let entry = Entry { number: self.created, ..Entry::load(query, emit, name) };
        self.entries.insert(name.to_owned(), entry);
        Ok(())
    }

    /// Replaces a projection's source and, optionally, its emit setting. A faulted projection stays faulted until it is
    /// enabled.
    ///
    /// # Errors
    /// There is no such projection, or it is a system projection.
    pub fn update(&mut self, name: &str, query: &str, emit: Option<bool>) -> Result<(), CatalogError> {
        let entry = self.entry(name)?;
        if entry.system {
            return Err(CatalogError::OperationFailed("a system projection"));
        }

        entry.emit = emit.unwrap_or(entry.emit);
        entry.version += 1;
        if entry.query != query {
            // Keep the states that the previous source computed. Only a reset discards them.
            let mut run = Script::load(query).map(|script| Run::new(name, script, false));
            if let (Ok(run), Ok(old)) = (&mut run, &mut entry.run) {
                run.take_over(old);
            }
            entry.query = query.to_owned();
            entry.run = run;
        }
        if let Ok(run) = &mut entry.run {
            run.allow_emit(entry.emit);
        }
        Ok(())
    }

    /// Resumes a projection from where it stopped.
    ///
    /// # Errors
    /// There is no such projection.
    pub fn enable(&mut self, name: &str) -> Result<(), CatalogError> {
        let entry = self.entry(name)?;
        entry.enabled = true;
        entry.reason.clear();
        entry.status = Status::Running;
        entry.started_at = entry.run.as_ref().map_or(0, Run::processed);
        Ok(())
    }

    /// Stops a projection, optionally writing a checkpoint.
    ///
    /// # Errors
    /// There is no such projection.
    pub fn disable(&mut self, name: &str, checkpoint: bool) -> Result<(), CatalogError> {
        let entry = self.entry(name)?;
        entry.enabled = false;
        entry.reason.clear();
        entry.status = if checkpoint { Status::Stopped } else { Status::Aborted };
        if checkpoint && let Ok(run) = &entry.run {
            entry.checkpoint = run.position();
        }
        Ok(())
    }

    /// Restarts a projection from the beginning. Events that it has already emitted remain.
    ///
    /// # Errors
    /// There is no such projection, or it is a system projection.
    pub fn reset(&mut self, name: &str) -> Result<(), CatalogError> {
        let entry = self.entry(name)?;
        if entry.system {
            return Err(CatalogError::OperationFailed("a system projection"));
        }
        let fresh = Entry::load(&entry.query, entry.emit, name);
        let status = if entry.enabled { fresh.status } else { entry.status };
        *entry = Entry { number: entry.number, enabled: entry.enabled, version: entry.version + 1, status, ..fresh };
        Ok(())
    }

    /// Removes a projection that is disabled.
    ///
    /// # Errors
    /// There is no such projection, or it is enabled.
    pub fn delete(&mut self, name: &str) -> Result<(), CatalogError> {
        let entry = self.entry(name)?;
        if entry.enabled {
            return Err(CatalogError::OperationFailed("it is enabled"));
        }
        self.entries.remove(name);
        Ok(())
    }

    /// Returns a projection's source and whether it may emit.
    pub fn query(&self, name: &str) -> Option<(&str, bool)> {
        self.entries.get(name).map(|e| (e.query.as_str(), e.emit))
    }

    /// Names of all projections.
    pub fn names(&self) -> Vec<String> {
        self.entries.keys().cloned().collect()
    }

    /// Returns the state of a partition, if it has one.
    ///
    /// # Errors
    /// There is no such projection, or its source cannot be loaded.
    pub fn state(&mut self, name: &str, partition: &str) -> Result<Option<Value>, CatalogError> {
        Ok(self.loaded(name)?.state(partition))
    }

    /// Returns the result of a partition, if it has one.
    ///
    /// # Errors
    /// There is no such projection, or its source cannot be loaded or threw an exception.
    pub fn result(&mut self, name: &str, partition: &str) -> Result<Option<Value>, CatalogError> {
        self.loaded(name)?.result(partition).map_err(|Fault(why)| CatalogError::NotLoaded(why))
    }

    /// Returns a projection's statistics.
    ///
    /// # Errors
    /// There is no such projection, or its source cannot be loaded.
    pub fn statistics(&mut self, name: &str) -> Result<Statistics, CatalogError> {
        let entry = self.entry(name)?;
        let run = match &entry.run {
            Ok(run) => Some(run),
            Err(_) if entry.system => None,
            Err(Fault(why)) => return Err(CatalogError::NotLoaded(why.clone())),
        };

        let status = match (entry.status, entry.enabled) {
            (Status::Running, _) => "Running",
            (Status::Stopped, _) => "Stopped",
            (Status::Aborted, _) => "Aborted/Stopped",
            (Status::Faulted, true) => "Faulted (Enabled)",
            (Status::Faulted, false) => "Faulted",
        };
        let processed = run.map_or(0, Run::processed);
        #[expect(clippy::cast_precision_loss, reason = "a percentage needs little precision")]
        let progress = if entry.system {
            100.0
        } else if processed == 0 {
            -1.0
        } else {
            entry.passed as f32 * 100.0 / entry.log_len as f32
        };

        Ok(Statistics {
            name: name.to_owned(),
            status: status.to_owned(),
            reason: entry.reason.clone(),
            version: entry.version,
            position: run.map(Run::position).unwrap_or_default(),
            checkpoint: entry.checkpoint.clone(),
            progress,
            partitions: run.map_or(1, |r| r.partitions().count().max(1)),
            processed: processed - entry.started_at.min(processed),
        })
    }

    /// Returns the index of the first record that [`Catalog::advance`] needs, or `None` if no projection can advance.
    pub fn passed(&self) -> Option<usize> {
        let categories_run = self.categories_run();
        let waits_for_links = |e: &Entry| !categories_run && e.reads_categories() && e.passed >= self.categorised;
        self.entries.values().filter(|e| e.processes_records() && !waits_for_links(e)).map(|e| e.passed).min()
    }

    fn categories_run(&self) -> bool {
        self.entries.get(BY_CATEGORY).is_some_and(|e| e.status == Status::Running)
    }

    /// Processes `records`, which start at index `from` of the log.
    pub fn advance(&mut self, from: usize, records: &[Record]) {
        self.log = self.log.max(from + records.len());
        if self.categories_run() {
            self.categorised = self.log;
        }
        for (name, entry) in self.entries.iter_mut().filter(|(_, e)| e.processes_records()) {
            entry.log_len = self.log;
            let end = if entry.reads_categories() { self.categorised } else { self.log };
            while entry.passed < end && entry.status == Status::Running {
                let Some(record) = entry.passed.checked_sub(from).and_then(|at| records.get(at)) else { break };
                self.emissions.extend(entry.take(name, record));
            }
        }
    }

    /// Removes and returns the events emitted since the previous call, in order.
    pub fn emissions(&mut self) -> Vec<Emission> {
        std::mem::take(&mut self.emissions)
    }

    fn entry(&mut self, name: &str) -> Result<&mut Entry, CatalogError> {
        self.entries.get_mut(name).ok_or(CatalogError::NotFound)
    }

    fn loaded(&mut self, name: &str) -> Result<&Run, CatalogError> {
        self.entry(name)?.run.as_ref().map_err(|Fault(why)| CatalogError::NotLoaded(why.clone()))
    }
}

impl Entry {
    fn load(query: &str, emit: bool, name: &str) -> Entry {
        let run = Script::load(query).map(|script| Run::new(name, script, emit));
        let checkpoint = run.as_ref().map(Run::position).unwrap_or_default();
        Entry {
            number: 0,
            query: query.to_owned(),
            emit,
            system: false,
            enabled: true,
            status: if run.is_ok() { Status::Running } else { Status::Faulted },
            reason: run.as_ref().err().map(|f| f.0.clone()).unwrap_or_default(),
            version: 0,
            run,
            passed: 0,
            log_len: 0,
            checkpoint,
            started_at: 0,
        }
    }

    fn processes_records(&self) -> bool {
        !self.system && self.status == Status::Running
    }

    fn reads_categories(&self) -> bool {
        self.run.as_ref().is_ok_and(|run| {
            let d = run.definition();
            d.category.is_some() || d.streams.iter().any(|s| s.starts_with("$ce-"))
        })
    }

    fn take(&mut self, name: &str, record: &Record) -> Vec<Emission> {
        let Ok(run) = &mut self.run else {
            self.status = Status::Faulted;
            return Vec::new();
        };
        match run.process(record) {
            Ok(done) => {
                self.passed += 1;
                let version = self.version;
                let tag = format!("{}:-1:{version}:4", self.number);
                let emissions = done.emitted.into_iter().enumerate().map(|(i, mut event)| {
                    event.metadata["$v"] = tag.clone().into();
                    let content = format!("{name} {version} {i} {}", event.stream);
                    Emission { id: Uuid::new_v5(&event.caused_by, content.as_bytes()), event }
                });
                emissions.collect()
            }
            Err(Fault(reason)) => {
                self.status = Status::Faulted;
                self.reason = reason;
                Vec::new()
            }
        }
    }
}
