//! Prints an update's status, with the steps as this user types them.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::app::failure::Failure;
use crate::cli::output::format::Output;
use crate::cli::output::print::{form, note, print, print_screen};
use crate::domain::ids::UpdateId;
use crate::views::frame::Steps;
use crate::views::screen::{Form, Screen};
use crate::views::steps::apply_command;
use crate::views::trouble::UpdateStatus;

/// Whether a control command at a keyboard offers to run the update, so that no `apply` has to follow it.
static OFFERS_TO_RUN: AtomicBool = AtomicBool::new(false);

pub(crate) fn expect_offers(offers_to_run: bool) {
    OFFERS_TO_RUN.store(offers_to_run, Ordering::Relaxed);
}

/// Whether a person has typed this command, and can answer the question of the next one.
static HAS_KEYBOARD: AtomicBool = AtomicBool::new(false);

pub(crate) fn expect_questions(has_keyboard: bool) {
    HAS_KEYBOARD.store(has_keyboard, Ordering::Relaxed);
}

fn is_at_keyboard() -> bool {
    HAS_KEYBOARD.load(Ordering::Relaxed) && form() == Form::Short
}

/// Whether to advise `resume` in place of `apply --update`.
fn advises_resume() -> bool {
    is_at_keyboard() && OFFERS_TO_RUN.load(Ordering::Relaxed)
}

/// The command with which this user runs an update that no process runs.
pub(crate) fn run_command(update: UpdateId) -> String {
    if advises_resume() {
        format!("esdb-rollout resume {update}")
    } else if is_at_keyboard() {
        apply_command(update)
    } else {
        format!("{} --yes", apply_command(update))
    }
}

/// The status with the steps as this user types them.
pub(crate) fn as_typed(account: &UpdateStatus) -> UpdateStatus {
    let mut account = account.clone();
    if is_at_keyboard() {
        account.omit_answers();
    } else {
        account.skip_questions();
    }
    if advises_resume() {
        account.advise_resume();
    }
    account
}

/// The frame for stdout.
pub(crate) fn frame(account: &UpdateStatus) -> Screen {
    as_typed(account).frame(form(), Steps::Shown)
}

/// Prints a status. The `notes` are part of a terminal's frame, and otherwise go to stderr.
pub(crate) fn show_status(account: &UpdateStatus, mut notes: Vec<String>, output: Output) -> Result<(), Failure> {
    let mut account = account.clone();
    if output == Output::Table && form() == Form::Short {
        account.add_notes(std::mem::take(&mut notes));
    }

    let printed = match output {
        Output::Json => print(&serde_json::to_string(&account).map_err(Failure::other)?),
        Output::Table => print_screen(&frame(&account)),
    };
    for line in &notes {
        note(line);
    }
    printed
}
