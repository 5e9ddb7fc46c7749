//! The `esdb-rollout` binary: starts the async runtime, and runs the command.

use std::process::ExitCode;
use std::time::Duration;

use esdb_rollout::cli::{note, program};
use esdb_rollout::exit::Exit;

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            note(&format!("error: cannot start the async runtime: {error}"));
            return Exit::Other.into();
        }
    };
    let exit = runtime.block_on(program());
    // The client library may keep idle connections open. There is no need to wait for them.
    runtime.shutdown_timeout(Duration::from_millis(200));
    exit.into()
}
