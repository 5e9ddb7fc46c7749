//! The command line of a build without the AWS crates: a rehearsal, for whoever wants to see the program before the long build.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::failure::Failure;
use crate::cli::worker::LogFormat;
use crate::cli::{log_lines, note, parsing, rehearse};
use crate::exit::Exit;

const LEFT_OUT: &str = "\
built without the AWS client: EC2 is simulated within this process; `cargo run -- rehearse` uses the AWS client too, and builds for longer";

/// Rehearse an update of an EventStoreDB (KurrentDB) cluster, without the AWS client
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120)]
pub struct FirstLook {
    /// What to do.
    #[command(subcommand)]
    verb: FirstLookVerb,
}

#[derive(Debug, Subcommand)]
enum FirstLookVerb {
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
    /// Reads the arguments of this process. Help and mistakes are printed, and end it.
    pub fn read() -> Self {
        let mut command = parsing::finished(Self::command());
        let matches = command.get_matches_mut();
        let mut line = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit());
        if let (FirstLookVerb::Rehearse { extras, .. }, Some((_, options))) = (&mut line.verb, matches.subcommand()) {
            extras.read_strategy(options);
        }
        line
    }

    /// Does what the command line says.
    ///
    /// # Errors
    /// As of a rehearsal.
    pub async fn run(self) -> Result<Exit, Failure> {
        let FirstLookVerb::Rehearse { args, extras } = self.verb;
        note(LEFT_OUT);
        log_lines::begin(LogFormat::Text, log_lines::OF_COMMANDS)?;
        rehearse::execute(&args, &extras).await
    }
}
