//! Asks the user for input that `setup` cannot discover.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use crate::app::failure::Failure;
use crate::cli::output::print::note;
use crate::config::{Login, text};
use crate::views::plain;

/// Reports `problem` and asks `question`. Fails with `remedy` if there is no terminal or the answer is empty. `remedy`
/// names the option that supplies the answer.
pub(super) fn ask(problem: &str, question: &str, remedy: &str) -> Result<String, Failure> {
    let unanswered = || Failure::usage(plain(&format!("{problem}; {remedy}")));
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Err(unanswered());
    }
    note(&plain(problem));
    let mut answer = String::new();
    write!(io::stderr(), "{question} (empty to quit): ")
        .and_then(|()| io::stdin().read_line(&mut answer))
        .map_err(terminal_failure)?;
    match text::unquoted(&answer) {
        "" => Err(unanswered()),
        answer => Ok(answer.to_owned()),
    }
}

/// Like [`ask`], for a path. A leading `~` is expanded, as a shell would do.
pub(super) fn ask_path(problem: &str, question: &str, remedy: &str) -> Result<PathBuf, Failure> {
    let path = PathBuf::from(ask(problem, question, remedy)?);
    Ok(match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative), Some(home)) => home.join(relative),
        _ => path,
    })
}

/// Like [`ask`], for a user name and a password. The password is not echoed.
pub(super) fn ask_login(problem: &str, remedy: &str) -> Result<Login, Failure> {
    let user = ask(problem, "User in $ops or $admins", remedy)?;
    let password = rpassword::prompt_password(plain(&format!("Password for {user}: "))).map_err(terminal_failure)?;
    Ok(Login { user, password })
}

fn terminal_failure(error: io::Error) -> Failure {
    Failure::other(anyhow::Error::new(error).context("cannot read from the terminal"))
}
