//! Prints an update's status: in full for a pipe, and briefly for a terminal, where the next step comes last.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::app::failure::Failure;
use crate::cli::output::format::Output;
use crate::cli::output::print::{form, print, print_screen};
use crate::views::screen::Form;
use crate::views::trouble::Account;

/// Whether a control command at a keyboard offers to run the update, so that no `apply` has to follow it.
static OFFERS_TO_RUN: AtomicBool = AtomicBool::new(false);

pub(crate) fn expect_offers(offers_to_run: bool) {
    OFFERS_TO_RUN.store(offers_to_run, Ordering::Relaxed);
}

pub(crate) fn offers_to_run() -> bool {
    OFFERS_TO_RUN.load(Ordering::Relaxed)
}

/// Whether a person has typed this command, and can answer the question of the next one.
static HAS_KEYBOARD: AtomicBool = AtomicBool::new(false);

#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(crate) fn expect_questions(has_keyboard: bool) {
    HAS_KEYBOARD.store(has_keyboard, Ordering::Relaxed);
}

/// The status with the steps as a person types them. Scripts and JSON keep the complete commands.
pub(crate) fn at_keyboard(account: &Account) -> Account {
    let mut account = account.clone();
    if HAS_KEYBOARD.load(Ordering::Relaxed) && form() == Form::Short {
        account.omit_answers();
    }
    account
}

/// Prints a status. [`show_next_steps`] must follow, after any other lines.
pub(crate) fn show_summary(account: &Account, output: Output) -> Result<(), Failure> {
    match (output, form()) {
        (Output::Json, _) => print(&serde_json::to_string(account).map_err(Failure::other)?),
        (Output::Table, Form::Full) => print_screen(&account.full_screen()),
        (Output::Table, Form::Short) => print_screen(&account.short_screen()),
    }
}

/// Prints what to do, unless the summary has included that.
pub(crate) fn show_next_steps(account: &Account, output: Output) -> Result<(), Failure> {
    if output == Output::Json || form() == Form::Full {
        return Ok(());
    }
    let steps = at_keyboard(account).next_steps(offers_to_run());
    if steps.blocks().is_empty() {
        return Ok(());
    }
    print("")?;
    print_screen(&steps)
}
