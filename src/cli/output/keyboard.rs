//! Questions that only a person at a terminal gets. A script never sees them, and its input never answers them.
//!
//! Such a question needs a `Keyboard`, which only `main` provides.

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::ioctl_fionread;
use rustix::termios::{LocalModes, OptionalActions, QueueSelector, tcflush, tcgetattr, tcgetpgrp, tcsetattr};
use tokio::sync::oneshot;

use crate::cli::output::console;
use crate::cli::output::print::{Printer, note};
use crate::views::screen::Screen;

/// The time limit of a question that its command can succeed without. A shell may hold the rest of a pasted block, which
/// this process cannot detect.
const OFFER_LIMIT: Duration = Duration::from_secs(30);

/// The time limit of a question without which its command fails. It is enough to read a plan and to ask a colleague.
const CONFIRMATION_LIMIT: Duration = Duration::from_mins(15);

/// The terminal is polled, because a blocking read would outlive its question and consume the next line.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The longest line that a terminal delivers.
const MAX_LINE: usize = 4096;

pub(crate) const ONLY_YES: &str = "only `yes` confirms";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Yes,
    /// Such as `y`. At a keyboard, the question is repeated.
    AlmostYes,
    No,
    /// It may be the next line of a pasted block, so the question is not repeated.
    Other,
}

impl Answer {
    pub fn of(line: &str) -> Self {
        match line.trim().to_lowercase().as_str() {
            "yes" => Self::Yes,
            "" | "n" | "no" => Self::No,
            word if word.starts_with('y') && word.len() <= 4 => Self::AlmostYes,
            _ => Self::Other,
        }
    }
}

/// The outcome of a question with a time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    Given,
    Declined,
    /// Input was pending, so the question was not asked, or its time limit passed.
    Unanswered,
}

/// The controlling terminal of a command that a person has typed.
#[derive(Clone)]
pub struct Keyboard(Arc<File>);

impl Keyboard {
    /// Returns `None` in a script, a pipeline, a background job or CI.
    pub fn detect() -> Option<Self> {
        let has_terminals = io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
        if !has_terminals || std::env::var_os("CI").is_some() || !leads_the_foreground() {
            return None;
        }

        // Stdin must stay blocking, because the shell shares it.
        match File::options().read(true).custom_flags(libc::O_NONBLOCK).open("/dev/tty") {
            Ok(terminal) => Some(Self(Arc::new(terminal))),
            Err(error) => {
                tracing::debug!(%error, "cannot open the terminal");
                None
            }
        }
    }

    /// Whether nothing has been typed ahead or pasted. Such input is left for the shell.
    pub fn is_idle(&self) -> bool {
        leads_the_foreground() && ioctl_fionread(&self.0) == Ok(0) && self.pending_bytes() == Ok(0)
    }

    /// Counts the unread input. Canonical mode is turned off meanwhile, because it does not count an incomplete line.
    fn pending_bytes(&self) -> rustix::io::Result<u64> {
        let original = tcgetattr(&self.0)?;
        let mut unbuffered = original.clone();
        unbuffered.local_modes.remove(LocalModes::ICANON);

        tcsetattr(&self.0, OptionalActions::Now, &unbuffered)?;
        let bytes = ioctl_fionread(&self.0);
        tcsetattr(&self.0, OptionalActions::Now, &original)?;
        bytes
    }

    /// Discards what has been typed, so that it neither prevents a question nor reaches the shell.
    pub fn discard_input(&self) {
        if leads_the_foreground()
            && let Err(error) = tcflush(&self.0, QueueSelector::IFlush)
        {
            tracing::debug!(%error, "cannot discard the terminal's input");
        }
    }

    /// Whether this process leads the terminal's session, as the command of `ssh -t` does. No shell has started it.
    pub fn leads_the_session(&self) -> bool {
        rustix::termios::tcgetsid(&self.0).is_ok_and(is_this_process)
    }

    /// Asks a question without whose `yes` the command fails. A session leader may be a script, so it waits less long.
    pub async fn confirm(&self, out: &Printer, context: Screen, question: &str) -> Consent {
        let limit = if self.leads_the_session() { OFFER_LIMIT } else { CONFIRMATION_LIMIT };
        self.ask_within(limit, || out.note(context), question, "nothing is changed").await
    }

    /// Asks a question that the command can succeed without. `if_unanswered` announces what it does then.
    pub async fn offer(&self, out: &Printer, context: Screen, question: &str, if_unanswered: &str) -> Consent {
        self.ask_within(OFFER_LIMIT, || out.note(context), question, if_unanswered).await
    }

    /// Prints the context and the time limit, and asks. Prints nothing if input is pending.
    async fn ask_within(
        &self,
        limit: Duration,
        show_context: impl FnOnce(),
        question: &str,
        if_unanswered: &str,
    ) -> Consent {
        if !self.is_idle() {
            return Consent::Unanswered;
        }

        show_context();
        note(&format!("Without an answer in {}, {if_unanswered}.", in_words(limit)));
        loop {
            match tokio::time::timeout(limit, self.ask_once(question)).await {
                Ok(Answer::AlmostYes) => {}
                Ok(Answer::Yes) => return Consent::Given,
                Ok(Answer::No | Answer::Other) => return Consent::Declined,
                Err(_) => {
                    note(&format!("no answer within {}", in_words(limit)));
                    return Consent::Unanswered;
                }
            }
        }
    }

    /// Whether the answer is `yes`. Earlier input is discarded. Dropping the future withdraws the question.
    pub async fn ask(&self, question: &str) -> bool {
        loop {
            match self.ask_once(question).await {
                Answer::AlmostYes => {}
                answer => return answer == Answer::Yes,
            }
        }
    }

    async fn ask_once(&self, question: &str) -> Answer {
        if !leads_the_foreground() {
            return Answer::No;
        }

        let (discarded, is_shown) = oneshot::channel();
        let terminal = self.0.clone();
        let discard_input = move || _ = discarded.send(tcflush(terminal, QueueSelector::IFlush));
        let mut prompt = console::Prompt::show(format!("{question} Type `yes` to confirm: "), discard_input);

        let reading = async {
            is_shown.await.map_err(io::Error::other)??;
            self.read_line().await
        };
        let line = match reading.await {
            Ok(line) => line,
            Err(error) => {
                note(&format!("cannot read the answer: {error}"));
                String::new()
            }
        };

        prompt.is_answered = line.ends_with('\n');
        let answer = if prompt.is_answered { Answer::of(&line) } else { Answer::No };
        drop(prompt);
        if matches!(answer, Answer::AlmostYes | Answer::Other) {
            note(ONLY_YES);
        }
        answer
    }

    /// Returns an empty line at the end of the input, or once the process is in the background.
    async fn read_line(&self) -> io::Result<String> {
        let mut line = vec![0; MAX_LINE];
        while leads_the_foreground() {
            match (&*self.0).read(&mut line) {
                Ok(length) => return Ok(String::from_utf8_lossy(&line[..length]).into_owned()),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(String::new())
    }
}

fn in_words(limit: Duration) -> String {
    match limit.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} minutes", seconds / 60),
    }
}

/// An interactive shell gives each command its own process group. The commands of a script share the script's.
fn leads_the_foreground() -> bool {
    tcgetpgrp(io::stdin()).is_ok_and(is_this_process)
}

fn is_this_process(id: rustix::termios::Pid) -> bool {
    u32::try_from(id.as_raw_nonzero().get()) == Ok(std::process::id())
}
