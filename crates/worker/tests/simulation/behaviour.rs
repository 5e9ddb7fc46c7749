//! Hashes everything that the product shows of its behaviour in a seed, to compare two commits.

use std::cell::RefCell;
use std::io::{self, Write};

use esdb_rollout_core::update::History;
use esdb_rollout_views::{Audience, timeline};
use sha2::{Digest, Sha256};
use tracing::Level;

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

/// From now on, hashes every log line with its target. `StatusCheck::compare` logs each status, and
/// `Checker::check_access` what is written to an event store with users.
pub fn hash_the_log() {
    let format = tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(Level::TRACE);
    format.with_writer(|| HashedLog).init();
}

/// The hash of the seed that this thread has just played: its log, trace, stored events and timelines.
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
