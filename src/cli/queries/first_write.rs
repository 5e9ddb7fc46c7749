//! Asks for the consent that this program's first event in a cluster needs.

use crate::app::failure::Failure;
use crate::app::first_write::{FirstWrite, candidates, to_store};
use crate::cli::client::Client;
use crate::cli::output::keyboard::{Consent, Keyboard};
use crate::cli::output::print::PLAIN;
use crate::config::Config;
use crate::views::Text;
use crate::views::screen::Screen;

/// Fails unless the user answers `yes` at the keyboard.
pub(crate) async fn confirm(write: &FirstWrite, config: &Config, keyboard: Option<&Keyboard>) -> Result<(), Failure> {
    let Some(keyboard) = keyboard else { return Err(write.refusal(config)) };

    let context = Screen::of_lines([Text::default(), Text::caution(write.consequences())]);
    let question = match write.cluster() {
        Some(cluster) => format!("Write to cluster {cluster}?"),
        None => "Write to this database?".to_owned(),
    };
    match keyboard.confirm(&PLAIN, context, &question).await {
        Consent::Given => Ok(()),
        Consent::Declined => Err(Failure::refused("the answer was not `yes`; nothing was written")),
        Consent::Unanswered => Err(write.refusal(config)),
    }
}

/// Fails unless the next write to the event store has consent, or needs none.
pub(crate) async fn require_consent(Client { config, log, clients, keyboard, .. }: Client<'_>) -> Result<(), Failure> {
    let Some(clients) = clients else { return Ok(()) };
    match to_store(log, &candidates(config, clients)).await? {
        Some(write) => confirm(&write, config, keyboard).await,
        None => Ok(()),
    }
}
