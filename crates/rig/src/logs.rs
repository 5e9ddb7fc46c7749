//! Captures what one test logs, while other tests run in the same process.

use std::io::Write;
use std::sync::{Arc, LazyLock, Mutex};

use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Level};

/// While only one subscriber exists, `tracing` lets the first thread that reaches a log statement decide whether it is
/// enabled for all threads. A test without a subscriber would disable it. With a second one, `tracing` asks them all.
static SECOND_SUBSCRIBER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));

/// The errors that the current thread logs until this is dropped.
pub struct LoggedErrors {
    buffer: Buffer,
    _subscriber: DefaultGuard,
}

impl LoggedErrors {
    pub fn capture() -> Self {
        LazyLock::force(&SECOND_SUBSCRIBER);
        let buffer = Buffer::default();
        let format = tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(Level::ERROR);
        let subscriber = format.with_writer(Mutex::new(buffer.clone())).finish();
        Self { buffer, _subscriber: tracing::subscriber::set_default(subscriber) }
    }

    /// One line for each error, without its time.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.buffer.0.lock().unwrap()).into_owned()
    }
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_captured_although_another_thread_logged_it_first() {
        let log = || tracing::error!("denied");
        let errors = LoggedErrors::capture();
        std::thread::spawn(log).join().unwrap();
        log();
        assert_eq!(errors.text().matches("denied").count(), 1);
    }
}
