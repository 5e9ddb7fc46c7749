//! Writes to stdout and stderr. While the console is detached, a thread does the writing, so that a terminal or pipe
//! that is not read never blocks the caller. Messages on stderr appear above the live lines or the prompt.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// The most messages that wait for stderr. Further ones are dropped.
const MAX_MESSAGES: usize = 10_000;

/// The same for redraws of a live display, each of which outdates the previous one.
const MAX_REDRAWS: usize = 4;

/// How long [`attach`] waits for a reader that takes nothing.
const STALLED_AFTER: Duration = Duration::from_secs(3);

const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);

type Job = Box<dyn FnOnce() + Send>;

/// The writes that wait for one file.
#[derive(Clone)]
struct Queue {
    jobs: mpsc::Sender<Job>,
    pending: Arc<AtomicUsize>,
}

#[derive(Clone)]
struct Queues {
    stdout: Queue,
    stderr: Queue,
}

static DETACHED: Mutex<Option<Queues>> = Mutex::new(None);

fn detached_queues() -> MutexGuard<'static, Option<Queues>> {
    DETACHED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The live lines at the bottom of the terminal. Every access may block, so it goes through [`on_stderr`].
static LIVE: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// The prompt that waits for an answer on the terminal's last line. It is accessed like [`LIVE`].
static PROMPT: Mutex<Option<String>> = Mutex::new(None);

fn prompt() -> MutexGuard<'static, Option<String>> {
    PROMPT.lock().unwrap_or_else(PoisonError::into_inner)
}

static IS_CAPTURED: AtomicBool = AtomicBool::new(false);

/// For tests: writes all further output of this process with `print!` and `eprint!`, which the test harness captures.
/// The program avoids them, because they panic if a pipe is closed.
pub fn capture_output() {
    IS_CAPTURED.store(true, Ordering::Relaxed);
}

thread_local! {
    static CAPTURED_STDOUT: RefCell<String> = RefCell::default();
}

/// For tests: the data that this thread has written since the last call, while output is captured.
pub fn take_captured_stdout() -> String {
    CAPTURED_STDOUT.take()
}

pub(crate) fn is_captured() -> bool {
    IS_CAPTURED.load(Ordering::Relaxed)
}

impl Queue {
    fn start() -> io::Result<Self> {
        let (jobs, received) = mpsc::channel::<Job>();
        let pending = Arc::new(AtomicUsize::new(0));

        let counter = pending.clone();
        std::thread::Builder::new().name("console".into()).spawn(move || {
            for job in received {
                job();
                counter.fetch_sub(1, Ordering::SeqCst);
            }
        })?;
        Ok(Self { jobs, pending })
    }

    fn pending(&self) -> usize {
        self.pending.load(Ordering::SeqCst)
    }

    fn push(&self, limit: usize, job: Job) {
        if self.pending() < limit {
            self.pending.fetch_add(1, Ordering::SeqCst);
            // The thread ends early only by a panic, which it has reported.
            drop(self.jobs.send(job));
        }
    }
}

/// The device and inode of an open file.
pub(crate) fn identity(file: impl AsFd) -> Option<(u64, u64)> {
    let descriptor = file.as_fd().try_clone_to_owned().ok()?;
    let metadata = File::from(descriptor).metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// Hands all further output to threads. If stdout and stderr are one file, they share a thread, which keeps the order.
pub(crate) fn detach() -> io::Result<()> {
    let stderr = Queue::start()?;
    let stdout = if identity(io::stdout()) == identity(io::stderr()) { stderr.clone() } else { Queue::start()? };
    *detached_queues() = Some(Queues { stdout, stderr });
    Ok(())
}

/// Waits until everything is written, and makes further output synchronous. If a reader has stalled, gives up and stays
/// detached, so that the process can still exit.
pub(crate) async fn attach() {
    let Some(queues) = detached_queues().clone() else { return };

    let mut pending_before = 0;
    let mut stalled_for = Duration::ZERO;
    while stalled_for < STALLED_AFTER {
        let pending = queues.stdout.pending() + queues.stderr.pending();
        if pending == 0 {
            *detached_queues() = None;
            return;
        }

        stalled_for = if pending < pending_before { Duration::ZERO } else { stalled_for + FLUSH_POLL_INTERVAL };
        pending_before = pending;
        tokio::time::sleep(FLUSH_POLL_INTERVAL).await;
    }
}

/// Writes data. It is never dropped. While detached, an error is reported on stderr instead of being returned.
pub(crate) fn write_stdout(text: String) -> io::Result<()> {
    if is_captured() {
        print!("{text}");
        CAPTURED_STDOUT.with_borrow_mut(|captured| captured.push_str(&text));
        return Ok(());
    }

    let write = move || {
        let mut stdout = io::stdout().lock();
        stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
    };
    let Some(queues) = detached_queues().clone() else { return write() };

    let job = move || {
        if let Err(error) = write()
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            write_stderr(format!("cannot write to stdout: {error}\n").into_bytes());
        }
    };
    queues.stdout.push(usize::MAX, Box::new(job));
    Ok(())
}

/// Writes a message. Errors are ignored, because there is nowhere to report them.
pub(crate) fn write_stderr(bytes: Vec<u8>) {
    if is_captured() {
        eprint!("{}", String::from_utf8_lossy(&bytes));
        return;
    }

    on_stderr(MAX_MESSAGES, move |live| {
        let bytes = match &*prompt() {
            // Erase the prompt, and repeat it below the message.
            Some(text) => [b"\r", " ".repeat(text.len()).as_bytes(), b"\r", &bytes, text.as_bytes()].concat(),
            None => bytes,
        };
        let write = || drop(io::stderr().lock().write_all(&bytes));
        match live {
            Some(live) => live.suspend(write),
            None => write(),
        }
    });
}

/// A prompt that stays below all messages until it is dropped.
pub(crate) struct Prompt {
    /// Whether the user's answer has ended the prompt's line.
    pub is_answered: bool,
}

impl Prompt {
    /// Calls `prepare` just before the prompt appears, which a blocked terminal can delay.
    pub fn show(text: String, prepare: impl FnOnce() + Send + 'static) -> Self {
        on_stderr(usize::MAX, move |_| {
            drop(io::stderr().write_all(b"\n"));
            prepare();
            drop(io::stderr().write_all(text.as_bytes()));
            *prompt() = Some(text);
        });
        Self { is_answered: false }
    }
}

impl Drop for Prompt {
    fn drop(&mut self) {
        let end = if self.is_answered { "" } else { "\n" };
        on_stderr(usize::MAX, move |_| {
            *prompt() = None;
            drop(io::stderr().write_all(end.as_bytes()));
        });
    }
}

/// Replaces the live lines.
pub(crate) fn draw_live(text: String) {
    let style = || ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
    on_stderr(MAX_REDRAWS, move |live| {
        live.get_or_insert_with(|| ProgressBar::new_spinner().with_style(style())).set_message(text);
    });
}

/// Removes the live lines.
pub(crate) fn clear_live() {
    on_stderr(usize::MAX, |live| {
        if let Some(lines) = live.take() {
            lines.finish_and_clear();
        }
    });
}

/// Runs a function that writes to stderr, in order with the other writes. It is dropped if `limit` writes are waiting.
fn on_stderr(limit: usize, write: impl FnOnce(&mut Option<ProgressBar>) + Send + 'static) {
    let job = move || {
        let mut live = LIVE.lock().unwrap_or_else(PoisonError::into_inner);
        write(&mut live);
        if live.is_some() {
            // A redraw leaves the cursor at the right margin. The terminal's echo of Ctrl-C would start a new row there,
            // and the next redraw would miss the first line.
            drop(io::stderr().write_all(b"\r"));
        }
    };
    let Some(queues) = detached_queues().clone() else { return job() };
    queues.stderr.push(limit, Box::new(job));
}
