//! The command line of a build without the AWS crates. It offers only `rehearse`, so that users can try the program
//! before they wait for a full build.

use clap::{Command, CommandFactory, FromArgMatches, Parser};

use crate::cli::command_line::CliCommand;
use crate::cli::failure::Failure;
use crate::cli::worker::LogFormat;
use crate::cli::{log_lines, note, parsing, rehearse};
use crate::exit::Exit;

const WITHOUT_AWS_NOTE: &str = "built without the AWS client, so EC2 is simulated in process; `cargo run -- rehearse` \
                                includes the AWS client, but takes longer to build";

/// Rehearse an update of an EventStoreDB (KurrentDB) cluster, without the AWS client
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120, mut_subcommands(hide_unless_offered))]
pub struct FirstLook {
    /// The subcommand.
    #[command(subcommand)]
    command: CliCommand,
}

fn hide_unless_offered(subcommand: Command) -> Command {
    let is_offered = subcommand.get_name() == "rehearse";
    subcommand.hide(!is_offered)
}

impl FirstLook {
    /// Parses the process's arguments. On `--help` or a usage error, prints the message and exits.
    pub fn read() -> Self {
        let mut definition = parsing::customise(Self::command());
        let matches = definition.get_matches_mut();
        let line =
            Self::from_arg_matches(&matches).and_then(|mut line| line.command.read_strategy(&matches).map(|()| line));
        line.unwrap_or_else(|error| error.format(&mut definition).exit())
    }

    /// Runs the rehearsal.
    ///
    /// # Errors
    /// Fails for any other subcommand, if an option is invalid, or if the rehearsal cannot produce a report.
    pub async fn run(self) -> Result<Exit, Failure> {
        let CliCommand::Rehearse { args, extras } = self.command else {
            return Err(Failure::usage("this build offers only `rehearse`; rebuild with the default features"));
        };
        note(WITHOUT_AWS_NOTE);
        log_lines::begin(LogFormat::Text, log_lines::OF_COMMANDS)?;
        rehearse::execute(&args, &extras).await
    }
}
