//! The `esdb-rollout` binary: starts the async runtime, runs the command, and maps its result to an exit code.

use std::process::ExitCode;
use std::time::Duration;

use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::{log_lines, note, signals};
use esdb_rollout::exit::Exit;

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            note(&format!("error: cannot start the async runtime: {error}"));
            return Exit::Other.into();
        }
    };
    let result = runtime.block_on(run());
    // The client library may keep idle connections open. There is no need to wait for them.
    runtime.shutdown_timeout(Duration::from_millis(200));

    match result {
        Ok(exit) => exit.into(),
        Err(Failure::BrokenPipe) => Failure::BrokenPipe.exit().into(),
        Err(failure) => {
            note(&format!("{}error: {failure}", log_lines::mark_of_errors()));
            failure.exit().into()
        }
    }
}

async fn run() -> Result<Exit, Failure> {
    signals::handle_as_process_one()?;
    esdb_rollout::cli::program().await
}
