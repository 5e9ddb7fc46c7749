//! Extensions to clap: lenient values, errors for empty options, and hints for unknown subcommands.

use clap::builder::{OsStr, Resettable};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};

use crate::cli::args::help;
use crate::config::text::unquoted;

/// Applies lenient parsing and the two levels of help to a command and its subcommands.
pub(crate) fn customise(command: clap::Command) -> clap::Command {
    lenient(command).mut_subcommands(help::split)
}

/// Makes option values case-insensitive and cleans up environment variables, in all subcommands.
fn lenient(command: clap::Command) -> clap::Command {
    let in_any_case = |option: Arg| if option.get_action().takes_values() { option.ignore_case(true) } else { option };
    command.mut_args(|option| clean_env_value(in_any_case(option))).mut_subcommands(lenient)
}

/// Treats an option's empty environment variable as unset, and strips quotes that an environment file left in it.
fn clean_env_value(option: Arg) -> Arg {
    let Some(value) = option.get_env().and_then(std::env::var_os) else { return option };
    match value.to_str().map(|value| (value, unquoted(value))) {
        None => option,
        Some((value, intended)) if value == intended && !intended.is_empty() => option,
        Some((_, "")) => option.env(Resettable::<OsStr>::Reset),
        Some((_, intended)) => {
            let intended: &'static str = String::from(intended).leak();
            option.env(Resettable::<OsStr>::Reset).default_value(intended).hide_default_value(true)
        }
    }
}

/// Rejects empty option values. They usually come from an unset shell variable, and ignoring the option would change
/// what the command does.
pub(crate) fn reject_empty_values(command: &clap::Command, line: &ArgMatches) -> Result<(), clap::Error> {
    for option in command.get_arguments().filter(|option| !["by", "why"].contains(&option.get_id().as_str())) {
        let id = option.get_id().as_str();
        let typed = line.value_source(id) == Some(ValueSource::CommandLine);
        let mut values = line.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy().into_owned());
        if typed && values.any(|value| value.trim().is_empty()) {
            let name = option.get_long().map_or_else(|| id.to_uppercase(), |long| format!("--{long}"));
            let text = format!(
                "empty value for {name}; if it comes from a shell variable such as $TYPE, check that it is set"
            );
            return Err(clap::Error::raw(ErrorKind::InvalidValue, text));
        }
    }
    match line.subcommand() {
        Some((name, line)) => {
            command.find_subcommand(name).map_or(Ok(()), |subcommand| reject_empty_values(subcommand, line))
        }
        None => Ok(()),
    }
}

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
    (&["run", "exec", "patch"], "`start --run NAME` runs a command from the worker's configuration for each node"),
    (&["undo", "revert", "restore", "back"], "`rollback` restores the previous instance type of updated nodes"),
    (
        &["resize", "scale", "update", "upgrade", "change", "begin", "create", "deploy"],
        "`start --target-type TYPE` starts a resize",
    ),
    (
        &["restart", "reboot"],
        "`start --strategy reboot` reboots the nodes one at a time; `--strategy restart` moves each to another host",
    ),
    (
        &["scavenge", "compact", "vacuum", "clean"],
        "`start --strategy scavenge` scavenges the nodes one at a time, the leader last",
    ),
    (&["continue", "unpause", "proceed"], "`resume` continues a paused update; `retry` continues a failed one"),
    (&["confirm", "accept"], "`approve` lets an update pass an approval gate"),
    (&["show", "info", "state"], "`status` shows the status of an update"),
    (&["ls", "updates"], "`list` shows the updates"),
    (&["log", "logs", "events"], "`history` shows every event of an update"),
    (&["follow", "tail", "wait"], "`watch` follows an update until it ends"),
    (&["check", "preview", "dry-run", "diff"], "`plan` runs the preflight checks and shows what an update would do"),
    (&["serve", "server", "daemon", "agent"], "`worker` runs the process that executes updates"),
    (&["install", "prepare"], "`init` initialises the event store"),
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    (
        &["demo", "simulate", "try"],
        "`rehearse` runs an update on a simulated cluster; `sim` serves such a cluster to try commands against",
    ),
];

/// Replaces clap's suggestion for an unknown subcommand with a hint from [`SUBCOMMAND_HINTS`]. clap suggests by
/// spelling, and a similarly spelled subcommand may do the opposite of what the user wants.
pub(crate) fn with_subcommand_hint(command: &clap::Command, mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let typed = typed.trim().to_lowercase();
    let is_known = command.find_subcommand(&typed).is_some();
    let hint =
        SUBCOMMAND_HINTS.iter().find(|(words, _)| words.contains(&typed.as_str())).map(|(_, hint)| (*hint).to_owned());
    if let Some(hint) = is_known.then(|| format!("use `{typed}`")).or(hint) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::CommandLine;

    #[test]
    fn a_subcommand_from_another_tool_gets_a_hint() {
        let message =
            |line: &[&str]| CommandLine::read_from(["esdb-rollout"].iter().chain(line)).unwrap_err().to_string();
        for (typed, intended) in [
            ("stop", "`pause`"),
            ("abort", "`cancel`"),
            ("undo", "`rollback`"),
            ("resize", "`start --target"),
            ("STATUS", "`status`"),
        ] {
            let message = message(&[typed, "x"]);
            assert!(message.contains(intended) && !message.contains("history"), "{message}");
        }
        assert!(message(&["histroy"]).contains("'history'"));
        let program = CommandLine::definition();
        for (words, hint) in SUBCOMMAND_HINTS {
            assert!(words.iter().all(|word| program.find_subcommand(word).is_none()), "{words:?}");
            let subcommand = hint.split(['`', ' ']).nth(1).unwrap();
            assert!(program.find_subcommand(subcommand).is_some(), "{hint}");
        }
    }

    #[test]
    fn an_empty_option_value_is_an_error() {
        for line in [
            ["start", "--target-type", ""],
            ["start", "--nodes", "a, "],
            ["plan", "--plan-digest", " "],
            ["list", "--cluster", ""],
        ] {
            let error = CommandLine::read_from(["esdb-rollout"].iter().chain(&line)).unwrap_err();
            assert!(error.to_string().contains(&format!("empty value for {}; if it comes from", line[1])), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
        assert!(CommandLine::read_from(["x", "start", "--target-type", "t", "--why", ""]).is_ok());
        assert!(CommandLine::read_from(["x", "start", "--on-failure", "ROLLBACKNODE", "--output", "JSON"]).is_ok());
    }
}
