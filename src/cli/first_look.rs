//! The command line of a build without the AWS crates. It offers only `rehearse`, so that users can try the program
//! before they wait for a full build.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::failure::Failure;
use crate::cli::worker::LogFormat;
use crate::cli::{log_lines, note, parsing, rehearse};
use crate::exit::Exit;

const WITHOUT_AWS_NOTE: &str = "built without the AWS client, so EC2 is simulated in process; `cargo run -- rehearse` \
                                includes the AWS client, but takes longer to build";

/// Rehearse an update of an EventStoreDB (KurrentDB) cluster, without the AWS client
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120)]
pub struct FirstLook {
    /// The subcommand.
    #[command(subcommand)]
    command: RehearseOnlyCommand,
}

#[derive(Debug, Subcommand)]
enum RehearseOnlyCommand {
    /// Rehearse an update on a simulated cluster and EC2
    #[command(mut_arg("strategy", rehearse::with_every_strategy))]
    Rehearse {
        #[command(flatten)]
        args: rehearse::RehearseArgs,
        #[command(flatten)]
        extras: rehearse::RehearsalExtras,
    },
}

impl FirstLook {
    /// Parses the process's arguments. On `--help` or a usage error, prints the message and exits.
    pub fn read() -> Self {
        let mut command = parsing::customise(Self::command());
        let matches = command.get_matches_mut();
        let mut line = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit());
        if let (RehearseOnlyCommand::Rehearse { extras, .. }, Some((_, options))) =
            (&mut line.command, matches.subcommand())
        {
            extras.read_strategy(options);
        }
        line
    }

    /// Runs the rehearsal.
    ///
    /// # Errors
    /// Fails if an option is invalid or the rehearsal cannot produce a report.
    pub async fn run(self) -> Result<Exit, Failure> {
        let RehearseOnlyCommand::Rehearse { args, extras } = self.command;
        note(WITHOUT_AWS_NOTE);
        log_lines::begin(LogFormat::Text, log_lines::OF_COMMANDS)?;
        rehearse::execute(&args, &extras).await
    }
}
