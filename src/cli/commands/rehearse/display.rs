//! Shows a rehearsal while it runs.
//!
//! It draws the same live lines as `apply`, but without a session.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stderr};
use std::sync::Arc;

use jiff::Timestamp;

use super::screens;
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::cli::output::console;
use crate::cli::output::format::Output;
use crate::cli::output::print::{PLAIN, note};
use crate::config::Config;
use crate::domain::ids::{NodeName, WorkerName};
use crate::esdb::{EventStoreLog, HttpAdmin};
use crate::ports::{Clock, ClusterAdmin, SystemClock};
use crate::rehearsal::{Aside, Asides, Options, Reading, RehearsalProgress, Stage, WORKER};
use crate::serve::{self, Sights};
use crate::views::short_seconds;
use crate::views::timeline::Line;

/// The live lines if stderr is a terminal, and unless the rehearsal `is_live`, the history on stdout.
pub(super) struct RehearsalDisplay {
    is_live: bool,
    prints_history: bool,
    /// The number of events that have been printed.
    shown: usize,
    asides: Asides,
    /// The killed worker and the time of the kill, until another worker continues.
    killed: Option<(WorkerName, Timestamp)>,
    /// The first error from writing to stdout.
    write_error: Option<Failure>,
}

impl RehearsalDisplay {
    pub fn new(is_live: bool, output: Output, asides: Asides) -> Self {
        let prints_history = !is_live && output == Output::Table;
        Self { is_live, prints_history, shown: 0, asides, killed: None, write_error: None }
    }

    pub fn show(&mut self, progress: RehearsalProgress<'_>, options: &Options) {
        match (progress, self.is_live) {
            (RehearsalProgress::Ready(stage), is_live) => {
                PLAIN.note(screens::opening(is_live, stage, options, page(stage)))
            }
            (RehearsalProgress::Polled(reading), _) => self.show_reading(reading),
            (RehearsalProgress::WorkerKilled(_), false) => note("killed the worker and started another"),
            (RehearsalProgress::WorkerKilled(tracked), true) => {
                note(&screens::kill_message(tracked.history.update()));
                let holder = tracked.state().holder.as_ref();
                self.killed = holder.map(|holder| (holder.worker.clone(), SystemClock::start().wall()));
            }
        }
    }

    fn show_reading(&mut self, reading: Reading<'_>) {
        let history = &reading.tracked.history;
        for recorded in history.recorded().iter().skip(self.shown) {
            self.print_side_events(recorded.at);
            self.print_line(&Line::in_history(recorded, history).to_string());
        }
        self.shown = history.recorded().len();

        if let Some(holder) = &reading.tracked.state().holder
            && let Some((killed_worker, killed_at)) = &self.killed
            && *killed_worker != holder.worker
        {
            let gap = short_seconds(reading.at.duration_since(*killed_at).as_secs_f64());
            note(&format!("The other worker continued after {gap}."));
            self.killed = None;
        }

        if stderr().is_terminal() {
            PLAIN.draw(screens::live(reading));
        }
    }

    /// Prints the side events (hook runs and the freeze) up to `moment`.
    fn print_side_events(&mut self, moment: Timestamp) {
        for Aside { at, name, node, told: message, .. } in self.asides.take_until(moment) {
            let at = at.strftime("%H:%M:%SZ");
            let node = node.as_ref().map_or("", NodeName::as_str);
            // Aligned with the history's columns. A side event has no revision.
            self.print_line(&format!("{at}  {:>4}  {name:<28}  {node:<10}  {message}", "-"));
        }
    }

    fn print_line(&mut self, text: &str) {
        if self.prints_history && self.write_error.is_none() {
            console::clear_live();
            self.write_error = PLAIN.print(text).err();
        }
    }

    /// Removes the live lines. Fails if the history could not be written.
    pub fn finish(mut self) -> Result<(), Failure> {
        self.print_side_events(Timestamp::MAX);
        console::clear_live();
        self.write_error.map_or(Ok(()), Err)
    }
}

/// Serves the worker's web page for the duration of the rehearsal, and returns its URL.
fn page(stage: &Stage) -> anyhow::Result<String> {
    let admin: Arc<dyn ClusterAdmin> = Arc::new(HttpAdmin::new(stage.admin(WORKER))?);
    let sights = Sights {
        worker: "rehearsal".into(),
        config: Config::parse("the rehearsal's configuration".as_ref(), &stage.config_file(WORKER))?,
        log: Arc::new(EventStoreLog::new(stage.store("page", WORKER))?),
        admins: BTreeMap::from([(stage.cluster(), admin)]),
        clock: Arc::new(SystemClock::start()),
    };
    Ok(serve::for_one(sights, "guest", &fresh_id().simple().to_string())?)
}
