//! Finds a command's program, and the system's programs that run it.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::config::commands::{ConfiguredCommand, DEFAULT_PATH};

/// The shell that relays a command's output.
pub(super) const SHELL: &str = "/bin/sh";

/// A program that every command needs, and this machine lacks.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{problem}; {fix}")]
pub(crate) struct MissingProgram {
    pub problem: &'static str,
    pub fix: &'static str,
}

const NO_SHELL: MissingProgram = MissingProgram {
    problem: "/bin/sh, which relays every command's output, is missing",
    fix: "copy the esdb-rollout binary into an image that has a shell and coreutils (docs/install.md#run-the-image)",
};

const NO_TIMEOUT: MissingProgram = MissingProgram {
    problem: "neither `timeout` nor `gtimeout`, which limit every command, is in the command's PATH or the default one",
    fix: "install coreutils (on a Mac: `brew install coreutils`), or add its directory to `environment.PATH`",
};

/// The system's programs that start a command.
pub(crate) struct Launcher {
    pub(super) timeout: PathBuf,
    /// macOS has none.
    pub(super) setsid: Option<PathBuf>,
}

impl Launcher {
    /// Searches the command's `PATH`, and then the default one. Homebrew installs `timeout` as `gtimeout`.
    pub fn find(command: &ConfiguredCommand) -> Result<Self, MissingProgram> {
        let find = |names: &[&str]| {
            let paths = [search_path(command), OsStr::new(DEFAULT_PATH)];
            paths.into_iter().find_map(|path| names.iter().find_map(|name| find_program(name, path)))
        };

        if find(&[SHELL]).is_none() {
            return Err(NO_SHELL);
        }
        let timeout = find(&["timeout", "gtimeout"]).ok_or(NO_TIMEOUT)?;
        Ok(Self { timeout, setsid: find(&["setsid"]) })
    }
}

/// Whether the program exists and is executable.
///
/// Exit codes 126 and 127 alone do not show that the program never ran: a script may return them after it has
/// scheduled a reboot.
pub(crate) fn is_executable(command: &ConfiguredCommand) -> bool {
    command.line.first().is_some_and(|program| find_program(program, search_path(command)).is_some())
}

fn search_path(command: &ConfiguredCommand) -> &OsStr {
    command.environment.get("PATH").map(OsStr::new).unwrap_or_default()
}

/// Finds an executable as `execvp` does: a name without a slash is searched for in `path`.
pub(crate) fn find_program(program: &str, path: &OsStr) -> Option<PathBuf> {
    if program.contains('/') {
        let file = PathBuf::from(program);
        return is_executable_file(&file).then_some(file);
    }
    std::env::split_paths(path).map(|directory| directory.join(program)).find(|file| is_executable_file(file))
}

/// What follows `#!` in a script's first line. As for the kernel, a carriage return is part of that line.
pub(crate) fn shebang(script: &Path) -> Option<String> {
    // The kernel reads no more than this.
    let mut start = Vec::new();
    File::open(script).ok()?.take(256).read_to_end(&mut start).ok()?;
    let start = String::from_utf8_lossy(start.strip_prefix(b"#!")?);
    start.split('\n').next().map(str::to_owned)
}

/// The interpreter that a script's first line names, if this machine lacks it. `env` searches `path`.
pub(crate) fn missing_interpreter(script: &Path, path: &OsStr) -> Option<String> {
    let shebang = shebang(script)?;
    let mut words = shebang.split([' ', '\t']).filter(|word| !word.is_empty());
    let interpreter = words.next()?;
    if !is_executable_file(Path::new(interpreter)) {
        return Some(interpreter.to_owned());
    }
    if !Path::new(interpreter).ends_with("env") {
        return None;
    }

    // With options, `env` may search elsewhere, or expand the name.
    let program = words.next().filter(|word| !word.starts_with('-') && !word.contains('='))?;
    find_program(program, path).is_none().then(|| program.to_owned())
}

/// Like [`missing_interpreter`], for a command's program.
pub(crate) fn lacks_interpreter(command: &ConfiguredCommand) -> bool {
    let path = search_path(command);
    let program = command.line.first().and_then(|program| find_program(program, path));
    program.is_some_and(|program| missing_interpreter(&program, path).is_some())
}

fn is_executable_file(file: &Path) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}
