//! The command line of a build without the AWS crates: a rehearsal, for whoever wants to see the program before the long build.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::failure::Failure;
use crate::cli::worker::LogFormat;
use crate::cli::{log_lines, note, rehearse, today};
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
    /// Newer options.
    #[arg(skip)]
    added: rehearse::RehearsalExtras,
}

#[derive(Debug, Subcommand)]
enum FirstLookVerb {
    /// Rehearse an update on a simulated cluster and EC2
    Rehearse(rehearse::RehearseArgs),
}

impl FirstLook {
    /// Reads the arguments of this process, with the newer options. Help and mistakes are printed, and end it.
    pub fn read() -> Self {
        let mut command = today::finished(Self::command().mut_subcommand("rehearse", rehearse::with_tasks));
        let line = command.get_matches_mut();
        match Self::from_arg_matches(&line) {
            Ok(look) => Self { added: rehearse::RehearsalExtras::read(&line), ..look },
            Err(error) => error.format(&mut command).exit(),
        }
    }

    /// Does what the command line says.
    ///
    /// # Errors
    /// As of a rehearsal.
    pub async fn run(self) -> Result<Exit, Failure> {
        let Self { verb: FirstLookVerb::Rehearse(args), added } = self;
        note(LEFT_OUT);
        log_lines::begin(LogFormat::Text, log_lines::OF_COMMANDS)?;
        rehearse::run_with(&args, &added).await
    }
}
