//! The command line of today: the released one, and what was added since.
//!
//! Others may build [`Cli`], [`Command`] and the options of each verb, or match on them: they get no new field and no new variant. What is new
//! has its place here, beside them:
//!
//! - A new subcommand is a variant of [`Verb`].
//! - New options of a released subcommand are a type of their own, in that subcommand's file: a field of [`Added`], and a line in
//!   [`Added::options`] and in [`Added::read`].

use std::ffi::OsString;

use clap::builder::{OsStr, Resettable, StyledStr};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::named::{self, ShortId};
use crate::cli::{AFTER_HELP, Cli, Command, Global, command, freeze, plan, start};
#[cfg(feature = "store")]
use crate::cli::{notify, probe, rehearse, report};
use crate::config::text::unquoted;
#[cfg(all(feature = "esdb", feature = "ec2"))]
use crate::{cli::sim, serve};

/// What the command line says.
#[derive(Debug)]
pub struct Today {
    /// Where the configuration and the store are.
    pub global: Global,
    /// What to do.
    pub verb: Verb,
    /// New options of released subcommands.
    pub added: Added,
}

/// Rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120, after_help = AFTER_HELP)]
struct CommandLine {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    verb: Verb,
}

/// What to do.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum Verb {
    /// What was released.
    #[command(flatten)]
    Released(Command),
    /// Take no further node of a cluster until a time that you name
    Freeze(freeze::FreezeArgs),
    /// Let nodes of a frozen cluster be taken again
    Thaw(freeze::ThawArgs),
    /// Look after those who are called when an update needs a person
    #[cfg(feature = "store")]
    Notify(notify::NotifyArgs),
    /// Make a report of an update, as one HTML file
    #[cfg(feature = "store")]
    Report(report::ReportArgs),
    /// Write to a cluster all the time, as its users do, to see what an update costs them
    #[cfg(feature = "store")]
    Probe(probe::ProbeArgs),
}

/// New options of released subcommands. Those of the subcommands that are not run have their defaults.
#[derive(Debug, Default)]
pub struct Added {
    /// Of all that are about one update: what stands in the place of its whole id.
    pub update: Option<ShortId>,
    /// Of `plan`.
    pub plan: plan::AddedArgs,
    /// Of `plan`: what would be done to each node in place of a stop and a start.
    pub planned: start::TaskArgs,
    /// Of `start`.
    pub start: start::TaskArgs,
    /// Of `rehearse`.
    #[cfg(feature = "store")]
    pub rehearse: rehearse::RehearsalExtras,
    /// Of `rollback`.
    pub rollback: command::RollbackArgs,
    /// Of `worker`.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub worker: serve::ServeArgs,
    /// Of `sim`.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub sim: sim::AddedSimArgs,
    /// Of `sim`: what AWS announces.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub aws: sim::AwsArgs,
}

impl Added {
    /// A subcommand with its new options.
    fn options(verb: clap::Command) -> clap::Command {
        let verb = named::options(verb);
        match verb.get_name() {
            "plan" => start::with_tasks(with::<start::TaskArgs>(with::<plan::AddedArgs>(verb))),
            "start" => start::with_tasks(with::<start::TaskArgs>(verb)),
            #[cfg(feature = "store")]
            "rehearse" => rehearse::with_tasks(verb),
            "rollback" => with::<command::RollbackArgs>(verb),
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            "worker" => with::<serve::ServeArgs>(verb),
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            "sim" => with::<sim::AwsArgs>(with::<sim::AddedSimArgs>(verb)),
            _ => verb,
        }
    }

    fn read(line: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            update: named::read(line),
            plan: given(line, "plan")?,
            planned: tasks(line, "plan")?,
            start: tasks(line, "start")?,
            #[cfg(feature = "store")]
            rehearse: rehearse::RehearsalExtras::read(line),
            rollback: given(line, "rollback")?,
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            worker: given(line, "worker")?,
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            sim: given(line, "sim")?,
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            aws: given(line, "sim")?,
        })
    }
}

fn with<T: Args>(verb: clap::Command) -> clap::Command {
    // What is said of the type of the new options is not what is said of the subcommand.
    let (about, long_about) = (verb.get_about().cloned(), verb.get_long_about().cloned());
    T::augment_args(verb).about(Resettable::from(about)).long_about(Resettable::from(long_about))
}

fn given<T: FromArgMatches + Default>(line: &ArgMatches, verb: &str) -> Result<T, clap::Error> {
    match line.subcommand() {
        Some((name, options)) if name == verb => T::from_arg_matches(options),
        Some(_) | None => Ok(T::default()),
    }
}

fn tasks(line: &ArgMatches, verb: &str) -> Result<start::TaskArgs, clap::Error> {
    given::<start::TaskArgs>(line, verb)?.with_the_strategy(line, verb)
}

impl Today {
    /// The command line as clap knows it.
    pub fn command() -> clap::Command {
        finished(CommandLine::command().mut_subcommands(Added::options))
    }

    /// Reads the arguments of this process. Help and mistakes are printed, and end it.
    pub fn parse() -> Self {
        Self::try_parse_from(std::env::args_os()).unwrap_or_else(|error| error.exit())
    }

    /// Reads a command line, with the program's name before it.
    ///
    /// # Errors
    /// What is wrong with it; or the help that it asks for.
    pub fn try_parse_from(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let mut command = Self::command();
        let matches = command.try_get_matches_from_mut(line).map_err(with_the_verb_that_was_meant)?;
        let read = || {
            nothing_is_empty(&command, &matches)?;
            Ok(Self { added: Added::read(&matches)?, ..Self::from(CommandLine::from_arg_matches(&matches)?) })
        };
        read().map_err(|error: clap::Error| error.format(&mut command))
    }
}

impl From<CommandLine> for Today {
    fn from(CommandLine { global, verb }: CommandLine) -> Self {
        Self { global, verb, added: Added::default() }
    }
}

impl From<Cli> for Today {
    fn from(Cli { global, command }: Cli) -> Self {
        Self::from(CommandLine { global, verb: Verb::Released(command) })
    }
}

/// A command line that takes what people type, and whose help fits the terminal.
pub(crate) fn finished(command: clap::Command) -> clap::Command {
    wrapped_once(tolerant(command))
}

/// A command and its subcommands, which take words in any case, and variables of the environment as they were meant.
fn tolerant(command: clap::Command) -> clap::Command {
    let in_any_case = |option: Arg| if option.get_action().takes_values() { option.ignore_case(true) } else { option };
    command.mut_args(|option| as_meant_in_the_environment(in_any_case(option))).mut_subcommands(tolerant)
}

/// An option whose variable may be set to nothing, or have quotes around its value: not everything that reads a file of variables takes them away.
fn as_meant_in_the_environment(option: Arg) -> Arg {
    let Some(value) = option.get_env().and_then(std::env::var_os) else { return option };
    match value.to_str().map(|value| (value, unquoted(value))) {
        None => option,
        Some((value, meant)) if value == meant && !meant.is_empty() => option,
        Some((_, "")) => option.env(Resettable::<OsStr>::Reset),
        Some((_, meant)) => {
            let meant: &'static str = String::from(meant).leak();
            option.env(Resettable::<OsStr>::Reset).default_value(meant).hide_default_value(true)
        }
    }
}

/// Options that say nothing are mistakes: they come from variables that are not set, and to go on without them would do something else.
fn nothing_is_empty(command: &clap::Command, line: &ArgMatches) -> Result<(), clap::Error> {
    for option in command.get_arguments().filter(|option| !["by", "why"].contains(&option.get_id().as_str())) {
        let id = option.get_id().as_str();
        let typed = line.value_source(id) == Some(ValueSource::CommandLine);
        let mut values = line.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy().into_owned());
        if typed && values.any(|value| value.trim().is_empty()) {
            let name = option.get_long().map_or_else(|| id.to_uppercase(), |long| format!("--{long}"));
            let text =
                format!("an empty value for {name}; if a variable such as $TYPE was to fill it, that one is not set");
            return Err(clap::Error::raw(ErrorKind::InvalidValue, text));
        }
    }
    match line.subcommand() {
        Some((name, line)) => command.find_subcommand(name).map_or(Ok(()), |verb| nothing_is_empty(verb, line)),
        None => Ok(()),
    }
}

/// What other programs call what this one does, and what does it here.
const OTHER_WORDS: &[(&[&str], &str)] = &[
    (
        &["stop", "halt", "hold", "suspend"],
        "`pause` stops no further node until you say `resume`; `freeze` does so for a whole cluster; `cancel` ends the update, and keeps what is done",
    ),
    (
        &["abort", "end", "kill", "terminate", "delete", "remove", "rm"],
        "`cancel` ends an update, with every node running; `rollback` also gives the nodes that are done their old type back",
    ),
    (&["run", "exec", "patch"], "`start --run NAME` runs a command of the worker's configuration for each node"),
    (&["undo", "revert", "restore", "back"], "`rollback` gives the nodes that are done their old type back"),
    (
        &["resize", "scale", "update", "upgrade", "change", "begin", "create", "apply", "deploy"],
        "`start --target-type TYPE` asks for an update",
    ),
    (
        &["restart", "reboot"],
        "`start --strategy Ec2InstanceReboot` reboots every node, one at a time; with Ec2InstanceRestart each moves to another host",
    ),
    (
        &["scavenge", "compact", "vacuum", "clean"],
        "`start --strategy Scavenge` has every node scavenge, one at a time, the leader last",
    ),
    (&["continue", "unpause", "proceed"], "`resume` goes on after a pause, and `retry` after a failure"),
    (&["confirm", "accept", "grant"], "`approve` grants the approval that an update waits for"),
    (&["show", "info", "state"], "`status` shows where an update is"),
    (&["ls", "updates"], "`list` shows the updates"),
    (&["log", "logs", "events"], "`history` shows every event of an update"),
    (&["follow", "tail", "wait"], "`watch` follows an update to its end"),
    (&["check", "preview", "dry-run", "diff"], "`plan` shows whether an update can begin, and what it would do"),
    (&["serve", "server", "daemon", "agent"], "`worker` does the work"),
    (&["setup", "install", "prepare"], "`init` prepares a store for updates"),
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    (
        &["demo", "simulate", "try"],
        "`rehearse` plays an update on a simulated cluster; `sim` serves one, to try commands on",
    ),
];

/// Names the subcommand that does what an unknown one says. One that looks alike may do the opposite.
fn with_the_verb_that_was_meant(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let typed = typed.trim().to_lowercase();
    let is_known = CommandLine::command().find_subcommand(&typed).is_some();
    let told =
        OTHER_WORDS.iter().find(|(words, _)| words.contains(&typed.as_str())).map(|(_, told)| (*told).to_owned());
    if let Some(told) = is_known.then(|| format!("write `{typed}`")).or(told) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![told.into()]));
    }
    error
}

/// The help texts of a command and its subcommands as paragraphs, which clap wraps at the terminal's width: in the source they are wrapped
/// by hand.
fn wrapped_once(command: clap::Command) -> clap::Command {
    let text = command.get_after_help().map(|text| StyledStr::from(paragraphs(&text.to_string())));
    command.after_help(Resettable::from(text)).mut_subcommands(wrapped_once)
}

/// Joins the lines of each paragraph. Lines that are indented are tables and examples, and stay as they are.
fn paragraphs(text: &str) -> String {
    let mut joined = String::with_capacity(text.len());
    let mut goes_on = false;
    for line in text.lines() {
        let is_prose = !line.is_empty() && !line.starts_with(' ');
        if !joined.is_empty() {
            joined.push(if goes_on && is_prose { ' ' } else { '\n' });
        }
        joined.push_str(line);
        goes_on = is_prose;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each subcommand, those below others as well.
    fn all(command: &clap::Command) -> Vec<clap::Command> {
        command.get_subcommands().flat_map(|c| std::iter::once(c.clone()).chain(all(c))).collect()
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Today::command().debug_assert();
    }

    #[test]
    fn what_was_released_is_read_as_ever_and_what_is_new_beside_it() {
        let line = ["esdb-rollout", "plan", "--target-type", "t", "--strict", "--config", "x"];
        let today = Today::try_parse_from(line).unwrap();
        let Verb::Released(Command::Plan(args)) = &today.verb else { panic!("{today:?}") };
        assert!(args.strict && !today.added.plan.verbose);
        assert_eq!(today.global.config, Some("x".into()));
        assert!(Today::try_parse_from(line.into_iter().chain(["--verbose"])).unwrap().added.plan.verbose);
        assert!(!Today::try_parse_from(["esdb-rollout", "list"]).unwrap().added.plan.verbose);
    }

    #[test]
    fn what_other_programs_call_it_leads_to_the_verb_that_does_it() {
        let said = |line: &[&str]| Today::try_parse_from(["esdb-rollout"].iter().chain(line)).unwrap_err().to_string();
        for (typed, meant) in [
            ("stop", "`pause`"),
            ("abort", "`cancel`"),
            ("undo", "`rollback`"),
            ("resize", "`start --target"),
            ("STATUS", "`status`"),
        ] {
            let said = said(&[typed, "x"]);
            assert!(said.contains(meant) && !said.contains("history"), "{said}");
        }
        assert!(said(&["histroy"]).contains("'history'"));
        let verbs = Today::command();
        for (words, told) in OTHER_WORDS {
            assert!(words.iter().all(|word| verbs.find_subcommand(word).is_none()), "{words:?}");
            let verb = told.split(['`', ' ']).nth(1).unwrap();
            assert!(verbs.find_subcommand(verb).is_some(), "{told}");
        }
    }

    #[test]
    fn an_option_that_a_variable_left_empty_is_a_mistake() {
        for line in [
            ["start", "--target-type", ""],
            ["start", "--nodes", "a, "],
            ["plan", "--plan-digest", " "],
            ["list", "--cluster", ""],
        ] {
            let error = Today::try_parse_from(["esdb-rollout"].iter().chain(&line)).unwrap_err();
            assert!(error.to_string().contains(&format!("an empty value for {}; if a variable", line[1])), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
        assert!(Today::try_parse_from(["x", "start", "--target-type", "t", "--why", ""]).is_ok());
        assert!(Today::try_parse_from(["x", "start", "--on-failure", "ROLLBACKNODE", "--output", "JSON"]).is_ok());
    }

    #[test]
    fn capacity_is_held_only_for_instances_that_are_stopped() {
        let task = |more: [&str; 2]| {
            let line = ["esdb-rollout", "start", "--hold-capacity"].into_iter().chain(more);
            Today::try_parse_from(line).map(|today| today.added.start.task())
        };
        assert_eq!(task(["--target-type", "t"]).unwrap(), Some(crate::update::task::Task::HoldCapacity));
        for other in [["--strategy", "Scavenge"], ["--run", "upgrade"]] {
            assert!(task(other).is_err(), "{other:?}");
        }
    }

    #[test]
    fn new_options_leave_what_is_said_of_their_subcommand() {
        for released in Cli::command().get_subcommands() {
            let today = Today::command();
            let today = today.find_subcommand(released.get_name()).unwrap();
            assert_eq!(today.get_about().map(ToString::to_string), released.get_about().map(ToString::to_string));
        }
    }

    #[test]
    fn paragraphs_are_joined_and_tables_are_not() {
        let text = "One\nparagraph.\n\nAnother:\n  a  1\n  b  2\nand\nmore";
        assert_eq!(paragraphs(text), "One paragraph.\n\nAnother:\n  a  1\n  b  2\nand more");
    }

    #[test]
    fn tables_and_examples_fit_a_narrow_terminal() {
        for command in all(&Today::command()).into_iter().chain([Today::command()]) {
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in text.lines().filter(|line| line.starts_with(' ')) {
                assert!(line.chars().count() <= 80, "{}: {line}", command.get_name());
            }
        }
    }
}
