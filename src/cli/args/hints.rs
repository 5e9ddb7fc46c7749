//! Hints for a command line that was written as for another tool.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::views::{plain, quoted};

/// Subcommand names that users know from other tools, each with a hint that names the equivalent in this program.
const SUBCOMMAND_HINTS: &[(&[&str], &str)] = &[
    (
        &["stop", "halt", "hold", "suspend"],
        "`pause` stops an update before its next node until `resume`; `freeze` does so for a whole cluster; `cancel` \
         ends the update and keeps its changes",
    ),
    (
        &["abort", "end", "kill", "terminate", "delete", "remove", "rm"],
        "`cancel` ends an update with every node running; `rollback` also restores the previous instance types",
    ),
    (&["run", "exec", "patch"], "`apply --run NAME` runs a command from the configuration for each node"),
    (&["undo", "revert", "restore", "back"], "`rollback` restores the previous instance type of updated nodes"),
    (
        &["resize", "scale", "update", "upgrade", "change", "begin", "create", "deploy"],
        "`apply --target-type TYPE` shows the plan of a resize, and runs it once you confirm",
    ),
    (
        &["restart", "reboot"],
        "`apply --strategy reboot` reboots the nodes one at a time; `--strategy restart` moves each to another host",
    ),
    (
        &["scavenge", "compact", "vacuum", "clean"],
        "`apply --strategy scavenge` scavenges the nodes one at a time, the leader last",
    ),
    (&["continue", "unpause", "proceed"], "`resume` continues a paused update; `retry` continues a failed one"),
    (&["confirm", "accept"], "`approve` lets an update pass an approval gate"),
    (&["show", "info", "state"], "`status` shows the status of an update"),
    (&["ls", "updates"], "`list` shows the updates"),
    (&["log", "logs", "events"], "`history` shows every event of an update"),
    (&["follow", "tail", "wait"], "`watch` follows an update until it ends or needs you"),
    (&["check", "preview", "dry-run", "diff"], "`plan` runs the preflight checks and shows what an update would do"),
    (&["serve", "server", "daemon", "agent"], "`worker` runs the process that executes updates"),
    (&["install", "prepare"], "`init` initialises the event store"),
    (
        &["demo", "simulate", "try"],
        "`rehearse` runs an update on a simulated cluster; `sim --shell` serves such a cluster to try commands against",
    ),
];

/// Options that users know from other tools, each with the equivalent option and an example of its value.
const OPTION_HINTS: &[(&[&str], &str, &str)] = &[
    (&["--type", "--instance-type", "--size", "--to", "-t"], "target-type", " TYPE"),
    (&["--json", "--format", "-o"], "output", " json"),
    (&["--auto-approve", "--no-confirm", "-y"], "yes", ""),
    (&["--reason", "--message", "-m"], "why", " TEXT"),
];

/// Options of the AWS CLI, each with the setting that replaces it.
const AWS_HINTS: [(&str, &str); 2] = [
    ("--profile", "set AWS_PROFILE, or `aws.profile` in the cluster's configuration"),
    ("--region", "set `aws.region` in the cluster's configuration"),
];

const DRY_RUN_OPTIONS: [&str; 4] = ["--dry-run", "--dryrun", "--check", "--preview"];

/// Replaces clap's suggestion with a hint, if there is one. clap suggests by spelling, and a similarly spelled
/// subcommand or option may do the opposite of what the user wants.
pub(crate) fn with_hint(program: &Command, line: &[OsString], mut error: clap::Error) -> clap::Error {
    if let Some(hint) = hint(program, line, &error) {
        // The usage line repeats the option that clap suggests.
        for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::Usage] {
            error.remove(kind);
        }
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![plain(&hint).into()]));
    }
    error
}

fn hint(program: &Command, line: &[OsString], error: &clap::Error) -> Option<String> {
    let context = |kind| error.get(kind).map(ToString::to_string);
    if let Some(typed) = context(ContextKind::InvalidSubcommand) {
        return for_subcommand(program, &typed.trim().to_lowercase());
    }

    let command = line.iter().skip(1).find_map(|word| program.find_subcommand(word))?;
    let argument = context(ContextKind::InvalidArg)?;
    match (error.kind(), argument.starts_with('-')) {
        (ErrorKind::UnknownArgument, true) => for_option(command, &argument),
        (ErrorKind::UnknownArgument, false) => for_bare_value(command, &argument),
        (ErrorKind::ValueValidation, false) => {
            let value = context(ContextKind::InvalidValue)?;
            for_bare_value(command, &value)
        }
        _ => None,
    }
}

fn for_subcommand(program: &Command, typed: &str) -> Option<String> {
    if program.find_subcommand(typed).is_some() {
        return Some(format!("use `{typed}`"));
    }
    SUBCOMMAND_HINTS.iter().find(|(words, _)| words.contains(&typed)).map(|(_, hint)| (*hint).to_owned())
}

fn for_option(command: &Command, typed: &str) -> Option<String> {
    if DRY_RUN_OPTIONS.contains(&typed) {
        return match command.get_name() {
            "apply" | "start" => Some("`plan` shows what the update would do, and changes nothing".to_owned()),
            "plan" => Some("omit it, because `plan` changes nothing".to_owned()),
            _ => None,
        };
    }
    if let Some((_, hint)) = AWS_HINTS.iter().find(|(option, _)| *option == typed) {
        return Some((*hint).to_owned());
    }

    let (_, long, value) = OPTION_HINTS.iter().find(|(words, ..)| words.contains(&typed))?;
    has_option(command, long).then(|| format!("use `--{long}{value}`"))
}

/// Names the option that a value seems to belong to.
fn for_bare_value(command: &Command, typed: &str) -> Option<String> {
    let value = quoted(typed);
    for option in command.get_opts() {
        if option.get_possible_values().iter().any(|known| known.matches(typed, true)) {
            return option.get_long().map(|long| format!("use `--{long} {value}`"));
        }
    }

    let (long, meaning) = match typed.chars().next()? {
        '0'..='9' => ("until", "the end"),
        _ if typed.contains('.') => ("target-type", "an instance type"),
        _ => ("cluster", "a cluster"),
    };
    has_option(command, long).then(|| format!("to specify {meaning}, use `--{long} {value}`"))
}

fn has_option(command: &Command, long: &str) -> bool {
    command.get_arguments().any(|option| option.get_long() == Some(long))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::CommandLine;

    #[test]
    fn every_hint_names_something_that_exists() {
        let program = CommandLine::definition();
        for (words, hint) in SUBCOMMAND_HINTS {
            assert!(words.iter().all(|word| program.find_subcommand(word).is_none()), "{words:?}");
            let subcommand = hint.split(['`', ' ']).nth(1).unwrap();
            assert!(program.find_subcommand(subcommand).is_some(), "{hint}");
            assert_ne!(subcommand, "start", "it stops a node without a plan or a question");
        }
        for (_, long, _) in OPTION_HINTS {
            assert!(has_option(program.find_subcommand("apply").unwrap(), long), "{long}");
        }
    }
}
