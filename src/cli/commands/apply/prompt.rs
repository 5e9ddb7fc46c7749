//! Asks the user to confirm an update.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::app::failure::Failure;
use crate::cli::output::console;
use crate::cli::output::keyboard::{Answer, ONLY_YES};
use crate::cli::output::print::note;

/// The question that is waiting for its answer, if there is one.
#[derive(Default)]
pub(super) struct Question(Mutex<Option<String>>);

impl Question {
    fn pending(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints it again, because other output may have followed it.
    pub fn show(&self) {
        if let Some(question) = &*self.pending() {
            // If stderr is closed, the answer can still be read.
            console::write_stderr(format!("\n{question} Type `yes` to confirm: ").into_bytes());
        }
    }

    /// Asks `question` on stderr, and reads the answer from stdin. A person who `is_at_keyboard` is asked again after `y`.
    ///
    /// # Errors
    /// Fails unless the answer is `yes`. The message ends with `outcome`, which tells the user the consequence of not
    /// confirming.
    pub async fn confirm(&self, question: &str, outcome: &str, is_at_keyboard: bool) -> Result<(), Failure> {
        loop {
            match self.ask(question).await {
                Some(Answer::Yes) => return Ok(()),
                Some(Answer::AlmostYes) if is_at_keyboard => note(ONLY_YES),
                Some(Answer::No) => return Err(Failure::refused(format!("the answer was not `yes`; {outcome}"))),
                Some(Answer::AlmostYes | Answer::Other) => {
                    return Err(Failure::refused(format!("{ONLY_YES}; {outcome}")));
                }
                None => {
                    note("");
                    return Err(Failure::usage(format!(
                        "cannot read an answer from stdin; {outcome}. To skip the question, add --yes"
                    )));
                }
            }
        }
    }

    async fn ask(&self, question: &str) -> Option<Answer> {
        *self.pending() = Some(question.to_owned());
        self.show();

        // Use a plain thread. When a signal ends the command, the runtime would wait for a blocking task to finish reading.
        let (sender, receiver) = oneshot::channel();
        std::thread::spawn(move || sender.send(std::io::stdin().lines().next()));
        let received = receiver.await;
        *self.pending() = None;

        let Ok(Some(Ok(line))) = received else { return None };
        Some(Answer::of(&line))
    }
}
