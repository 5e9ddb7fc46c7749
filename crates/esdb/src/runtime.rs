//! A disposable runtime for the background tasks of the `eventstore` crate.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// A single-threaded runtime that shuts down in the background, with all its tasks, when dropped. A plain [`Runtime`]
/// must not be dropped in async code.
pub(super) struct SideRuntime {
    /// The handle for spawning tasks on the runtime.
    pub handle: Handle,
    runtime: Option<Runtime>,
}

impl SideRuntime {
    /// Creates a runtime whose thread has this name.
    pub fn new(thread: &str) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name(thread).enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for SideRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
