//! Asks the user for input that `setup` cannot discover.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use crate::app::failure::Failure;
use crate::cli::output::print::note;
use crate::config::{Login, text};
use crate::views::plain;

/// The member of `$ops` that every server has.
const BUILT_IN_OPERATOR: &str = "ops";

/// Reports `problem` and asks `question`. Fails with `remedy` if there is no terminal or the answer is empty. `remedy`
/// names the option that supplies the answer.
pub(super) fn ask(problem: &str, question: &str, remedy: &str) -> Result<String, Failure> {
    match read_answer(problem, &format!("{question} (empty to quit)"))? {
        Some(answer) if !answer.is_empty() => Ok(answer),
        Some(_) | None => Err(unanswered(problem, remedy)),
    }
}

fn unanswered(problem: &str, remedy: &str) -> Failure {
    Failure::usage(plain(&format!("{problem}; {remedy}")))
}

/// `None` without a terminal, and at the end of its input.
fn read_answer(problem: &str, question: &str) -> Result<Option<String>, Failure> {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Ok(None);
    }

    note(&plain(problem));
    let mut answer = String::new();
    write!(io::stderr(), "{question}: ").and_then(|()| io::stdin().read_line(&mut answer)).map_err(terminal_failure)?;
    Ok(if answer.is_empty() { None } else { Some(text::unquoted(&answer).to_owned()) })
}

/// Like [`ask`], for a path. A leading `~` is expanded, as a shell would do.
pub(super) fn ask_path(problem: &str, question: &str, remedy: &str) -> Result<PathBuf, Failure> {
    let path = PathBuf::from(ask(problem, question, remedy)?);
    Ok(match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative), Some(home)) => home.join(relative),
        _ => path,
    })
}

/// Asks for a user name, by default the built-in operator, and for a password, which is not echoed.
pub(super) fn ask_login(problem: &str, remedy: &str) -> Result<Login, Failure> {
    let answer = read_answer(problem, &format!("User in $ops or $admins [{BUILT_IN_OPERATOR}]"))?;
    let mut user = answer.ok_or_else(|| unanswered(problem, remedy))?;
    if user.is_empty() {
        user = BUILT_IN_OPERATOR.to_owned();
    }

    let question = plain(&format!("Password for {user} (empty to quit): "));
    let password = rpassword::prompt_password(question).map_err(terminal_failure)?;
    if password.is_empty() {
        return Err(unanswered(problem, remedy));
    }
    Ok(Login { user, password })
}

fn terminal_failure(error: io::Error) -> Failure {
    Failure::other(anyhow::Error::new(error).context("cannot read from the terminal"))
}
