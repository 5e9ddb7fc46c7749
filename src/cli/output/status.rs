//! Prints an update's status: in full for a pipe, and as a frame for a terminal.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::app::failure::Failure;
use crate::cli::output::format::Output;
use crate::cli::output::print::{form, note, print, print_screen};
use crate::cli::output::terminal::shown_id;
use crate::domain::ids::UpdateId;
use crate::views::frame::Steps;
use crate::views::screen::Form;
use crate::views::steps::apply_command;
use crate::views::trouble::UpdateStatus;

/// Whether a control command at a keyboard offers to run the update, so that no `apply` has to follow it.
static OFFERS_TO_RUN: AtomicBool = AtomicBool::new(false);

pub(crate) fn expect_offers(offers_to_run: bool) {
    OFFERS_TO_RUN.store(offers_to_run, Ordering::Relaxed);
}

/// Whether a person has typed this command, and can answer the question of the next one.
static HAS_KEYBOARD: AtomicBool = AtomicBool::new(false);

#[cfg(feature = "esdb")]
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
    if advises_resume() { format!("esdb-rollout resume {update}") } else { apply_command(update) }
}

/// The status with the steps as this user types them.
pub(crate) fn at_keyboard(account: &UpdateStatus) -> UpdateStatus {
    let mut account = account.clone();
    if is_at_keyboard() {
        account.omit_answers();
    }
    if advises_resume() {
        account.advise_resume();
    }
    account
}

/// Prints a status. The `notes` are part of a terminal's frame, and otherwise go to stderr.
pub(crate) fn show_status(account: &UpdateStatus, mut notes: Vec<String>, output: Output) -> Result<(), Failure> {
    if let Some(later) = account.done_by {
        notes.insert(0, format!("Update {} has since done this work, so no retry is needed.", shown_id(later)));
    }

    let printed = match (output, form()) {
        (Output::Json, _) => print(&serde_json::to_string(account).map_err(Failure::other)?),
        (Output::Table, Form::Full) => print_screen(&account.full_screen()),
        (Output::Table, Form::Short) => {
            let mut account = at_keyboard(account);
            account.add_notes(notes);
            return print_screen(&account.frame().screen(Steps::Shown));
        }
    };
    for line in &notes {
        note(line);
    }
    printed
}
