//! What can hide a data loss: the rerun of a command that has formatted a volume, and the deletion of the history that
//! recorded the loss.

use std::time::Duration;

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_sim::model::{ExpectedRevision, Fault, Write, WriteOutcome};
use esdb_rollout_sim::world::{Random, SimWorld};
use tokio::time::sleep;

use crate::scenario::{Act, Command, Cue, Scenario};

/// The leader's count shows a loss only if the log is much larger than what is written during a takeover.
const LOG_BYTES: u64 = 100_000_000;

/// Makes the command format the volume of node `n`.
pub fn add_formatting(s: &mut Scenario, n: usize) {
    s.script.formats = Some(n);
    s.world.initial_log_bytes = LOG_BYTES;
    s.world.catch_up_bytes_per_second = s.world.catch_up_bytes_per_second.max(LOG_BYTES / 10);
    s.steered = true;
}

/// In some seeds whose command restarts the service, or with `ESDB_ROLLOUT_FORMATS` in all, that command formats a
/// voter's volume, and the workers crash.
pub fn draw_formatting(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "formatting");
    let is_drawn = r.percent(40) || std::env::var_os("ESDB_ROLLOUT_FORMATS").is_some();
    let restarts_service = s.request["run"].is_object() && s.script.restarts_service;
    if !is_drawn || !restarts_service || !other_voters_keep_the_data(s) {
        return;
    }

    let voter = r.below(s.world.voters as u64) as usize;
    add_formatting(s, voter);
    // A rerun must not signal that no restart is pending while the first attempt's is.
    s.script.skips_reruns = r.percent(70) && s.script.restarts_after.is_none();

    let after = r.millis(0, 1_000);
    s.cued.extend((0..s.workers).map(|worker| (Cue::Formatting, after, Act::CrashWorker(worker))));
}

/// Whether the loss of one voter's data can lose no acknowledged write.
fn other_voters_keep_the_data(s: &Scenario) -> bool {
    let crawls = s.world.faults.iter().any(|fault| matches!(fault, Fault::OthersVolumesCrawl { .. }));
    let hangs = s.all_acts().any(|act| matches!(act, Act::HangVolume(_)));
    s.world.voters >= 3 && s.on_call_after.is_none() && !crawls && !hangs
}

/// Once the update has released its cluster with a finding, an admin deletes its history, and repeats its request.
pub fn add_deletion(s: &mut Scenario) {
    s.cued.retain(|(cue, ..)| !matches!(cue, Cue::DataLoss | Cue::DataDoubt));
    s.cued.push((Cue::ReleaseWithFinding, Duration::ZERO, Act::DeleteHistory));
    s.cued.push((Cue::ReleaseWithFinding, Duration::from_secs(1), Act::Command(Command::Rival)));
    s.steered = true;
}

/// Adds that to half of the seeds that may lose a node's data, or with `ESDB_ROLLOUT_DELETES` to all.
pub fn draw_deletion(s: &mut Scenario) {
    let is_drawn = Random::named(s.seed, "deletion").percent(50) || std::env::var_os("ESDB_ROLLOUT_DELETES").is_some();
    let may_lose_data = s.script.formats.is_some()
        || s.world.faults.iter().any(|fault| matches!(fault, Fault::ComesBackEmpty { .. }))
        || s.all_acts().any(|act| matches!(act, Act::LoseData(..)));

    // These operators would continue to use the deleted history.
    let is_history_needed = s.applies > 0
        || s.undo.is_some()
        || s.on_call_after.is_some()
        || s.all_acts().any(|act| matches!(act, Act::Booking(_) | Act::RestoreCopy | Act::RestoreUnlistedCopy));
    if is_drawn && may_lose_data && !is_history_needed {
        add_deletion(s);
    }
}

/// Deletes an update's stream permanently.
pub async fn delete_history(store: SimWorld, update: UpdateId) {
    let stream = update.stream();
    loop {
        if let Some(leader) = store.with(|w| w.leader()) {
            let outcome = store.write(leader, true, stream.as_str(), ExpectedRevision::Any, Write::Tombstone).await;
            if matches!(outcome, WriteOutcome::Done { .. } | WriteOutcome::StreamDeleted) {
                return;
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}
