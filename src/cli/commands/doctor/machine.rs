//! Checks the programs and secret files that the configuration names, without running or printing them.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::findings::Findings;
use super::subject::Subject;
use crate::config::notify::Way;
use crate::config::{Config, LoginSource, SecretFile, text};
use crate::esdb::Credentials;
use crate::runner::{Launcher, find_program, missing_interpreter, shebang};
use crate::views::{Suggestion, quoted};

const USE_UNIX_LINE_ENDINGS: &str = "save the script with Unix line endings";

/// Checks the commands and notification channels.
pub(super) fn check(config: &Config) -> Findings {
    let mut all = Findings::of(Subject::File);
    for (name, command) in &config.commands {
        let mut findings = Findings::of(Subject::Command(name.clone()));
        if let Some(unset) = command.unset_variable() {
            findings.fail("environment", unset.to_string(), unset.remedy());
        }

        let path = command.environment.get("PATH").map(OsStr::new).unwrap_or_default();
        if let Some(program) = command.line.first() {
            check_program(program, path, &mut findings);
        }
        if let Err(missing) = Launcher::find(command) {
            findings.fail("program", missing.problem, missing.fix);
        }
        all.extend(findings);
    }

    for channel in &config.notify.receivers {
        let mut findings = Findings::of(Subject::Channel(channel.name.clone()));
        match &channel.way {
            Way::Command(line) => {
                let path = std::env::var_os("PATH").unwrap_or_default();
                if let Some(program) = line.first() {
                    check_program(program, &path, &mut findings);
                }
            }
            Way::Webhook { secret_file: None, .. } => {}
            Way::Webhook { secret_file: Some(file), .. }
            | Way::Slack { url_file: file }
            | Way::Teams { url_file: file }
            | Way::PagerDuty { key_file: file, .. } => check_secret(file, &mut findings),
        }
        all.extend(findings);
    }
    all
}

fn check_program(program: &str, path: &OsStr, findings: &mut Findings) {
    let found = find_program(program, path);
    if let Some(script) = &found
        && let Some(interpreter) = missing_interpreter(script, path)
    {
        let detail = format!("{} needs the interpreter {interpreter:?}, which is missing", script.display());
        let fix = if interpreter.ends_with('\r') {
            USE_UNIX_LINE_ENDINGS
        } else {
            "install it, or correct the script's first line"
        };
        return findings.fail("program", detail, fix);
    }

    match found {
        // The interpreter receives the carriage return with its option. Perl accepts that, but no shell does.
        Some(found) if shebang(&found).is_some_and(|line| line.ends_with('\r')) => {
            let detail = format!("{} has Windows line endings, with which a shell script fails", found.display());
            findings.warn("program", detail, USE_UNIX_LINE_ENDINGS);
        }
        Some(found) if found.is_relative() => {
            let detail = format!("{} is found only from this working directory", found.display());
            findings.warn("program", detail, "use an absolute path");
        }
        Some(found) => findings.ok("program", found.display()),
        None if Path::new(program).is_file() && program.contains('/') => {
            findings.fail(
                "program",
                format!("{program} is not executable"),
                Suggestion::Shell(format!("chmod +x {}", quoted(program))),
            );
        }
        None if program.contains('/') => {
            findings.fail("program", format!("{program} does not exist"), "install it, or correct `command`");
        }
        None => {
            let detail = format!("`{program}` is not in {}", path.display());
            findings.fail("program", detail, "install it, or use its absolute path in `command`");
        }
    }
}

fn check_secret(file: &SecretFile, findings: &mut Findings) {
    match text::read(file.path()) {
        Err(error) => findings.fail("secret", format!("{file}: {error}"), file.remedy()),
        Ok(bytes) if bytes.trim_ascii().is_empty() => {
            findings.fail("secret", format!("{file} is empty"), "write the secret into it");
        }
        Ok(_) => check_private("secret", file.path(), findings),
    }
}

/// Warns if every user of the machine can read a file. Group access is accepted, because the packaged worker needs it.
fn check_private(check: &'static str, file: &Path, findings: &mut Findings) {
    let shown = file.display();
    if file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0) {
        findings.warn(
            check,
            format!("every user can read {shown}"),
            Suggestion::Shell(format!("chmod o-rwx {}", quoted(&file.to_string_lossy()))),
        );
    } else {
        findings.ok(check, format!("{shown} is readable and private"));
    }
}

/// An error that is already among the findings.
pub(super) struct Reported;

/// Loads the credentials of the event store or a cluster, and checks their file.
pub(super) fn load_credentials(
    source: Option<&LoginSource>,
    findings: &mut Findings,
) -> Result<Option<Credentials>, Reported> {
    let Some(source) = source else { return Ok(None) };
    let login = match source.load() {
        Ok(login) => login,
        Err(error) => {
            for problem in error.problems {
                let detail = format!("{}: expected {}, found {}", problem.key, problem.expected, problem.found);
                findings.fail("credentials", detail, problem.remedy);
            }
            return Err(Reported);
        }
    };

    if let LoginSource::File(file) = source {
        check_private("credentials", file.path(), findings);
    }
    Ok(Some(Credentials::new(login.user, login.password)))
}
