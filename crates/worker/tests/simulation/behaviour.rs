//! Hashes everything that the product shows of its behaviour in a seed, to compare two commits.

use std::cell::RefCell;
use std::io::{self, Write};

use esdb_rollout_core::update::History;
use esdb_rollout_views::{Audience, timeline};
use sha2::{Digest, Sha256};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::play::Played;

thread_local! {
    /// What the seed on this thread has logged so far.
    static LOGGED: RefCell<Sha256> = RefCell::default();
}

struct HashedLog;

impl Write for HashedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOGGED.with_borrow_mut(|logged| logged.update(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// From now on, hashes what the judge logs: each status, in `StatusCheck::compare`, and what is written to an event store
/// with users, in `Checker::check_access`. The product's log lines are left out, because a refactoring may move them.
pub fn hash_the_log() {
    let of_the_judge = Targets::new().with_target(env!("CARGO_CRATE_NAME"), Level::TRACE);
    let format = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_writer(|| HashedLog);
    tracing_subscriber::registry().with(format.with_filter(of_the_judge)).init();
}

/// The hash of the seed that this thread has just played: its statuses, trace, stored events and timelines.
pub fn hash_of(played: &Played) -> String {
    let mut hash = LOGGED.take();
    hash.update(&played.trace);

    for (update, entries) in &played.histories {
        let mut history = History::default();
        for entry in entries {
            history.push(entry.decode(*update));
        }

        hash.update(format!("{update} {entries:?}"));
        for is_brief in [false, true] {
            hash.update(format!("{:?}", timeline::screen(&history, &Audience { is_brief, ..Audience::default() })));
        }
    }

    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}
