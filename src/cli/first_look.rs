//! The command line of a build without the AWS crates. It offers only `rehearse`, so that users can try the program
//! before they wait for a full build.

use clap::error::ErrorKind;
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::app::failure::Failure;
use crate::app::origin::VERSION;
use crate::cli::args::parsing;
use crate::cli::command_line::CliCommand;
use crate::cli::commands::rehearse;
use crate::cli::commands::rehearse::RehearseArgs;
use crate::cli::output::log_format::LogFormat;
use crate::cli::output::print::note;
use crate::cli::output::{log_lines, printed_commands};
use crate::exit::Exit;
use crate::views::screen::Form;

const WITHOUT_AWS_NOTE: &str = "built without the AWS client, so EC2 is simulated in process; `cargo run -- rehearse` \
                                includes the AWS client, but takes longer to build";

/// Rehearse an update of an EventStoreDB (KurrentDB) cluster, without the AWS client
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version = VERSION.as_str(), max_term_width = 120)]
#[command(after_help = "The other commands need the full program: cargo install --locked --path .")]
pub struct FirstLook {
    /// The subcommand.
    #[command(subcommand)]
    command: OnlyRehearse,
}

/// The `rehearse` variant of [`CliCommand`].
#[derive(Debug)]
struct OnlyRehearse(RehearseArgs);

impl OnlyRehearse {
    const NAME: &str = "rehearse";
}

impl Subcommand for OnlyRehearse {
    fn augment_subcommands(command: Command) -> Command {
        let all = CliCommand::augment_subcommands(Command::new("all"));
        command.subcommands(all.find_subcommand(Self::NAME).cloned())
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        name == Self::NAME
    }
}

impl FromArgMatches for OnlyRehearse {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match CliCommand::from_arg_matches(matches)? {
            CliCommand::Rehearse(args) => Ok(Self(args)),
            _ => Err(clap::Error::new(ErrorKind::InvalidSubcommand)),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl FirstLook {
    /// Parses the process's arguments. On `--help` or a usage error, prints the message and exits.
    pub fn read() -> Self {
        let mut command = parsing::customise(Self::command());
        let matches = command.get_matches_mut();
        printed_commands::remember(&command, &matches);
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit())
    }

    /// Runs the rehearsal.
    ///
    /// # Errors
    /// Fails if an option is invalid or the rehearsal cannot produce a report.
    pub async fn run(self) -> Result<Exit, Failure> {
        let OnlyRehearse(args) = self.command;
        if args.form() == Form::Full {
            note(WITHOUT_AWS_NOTE);
        }
        log_lines::begin(LogFormat::Text, args.log_filter())?;
        rehearse::execute(&args).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rehearse_is_offered_and_it_accepts_every_strategy() {
        let parse =
            |line: &[&str]| FirstLook::try_parse_from(["x"].iter().chain(line)).map(|line| line.command.0.strategy);
        assert_ne!(parse(&["rehearse", "--strategy", "scavenge"]).unwrap(), parse(&["rehearse"]).unwrap());
        assert_eq!(parse(&["start", "--help"]).unwrap_err().kind(), ErrorKind::InvalidSubcommand);
    }
}
