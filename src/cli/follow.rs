//! Follows an update until its verdict stands: what `watch` and `start --wait` share.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use tokio::signal::unix::{SignalKind, signal};

use crate::app::admissions::supersede_wait;
use crate::app::tracked::Tracked;
pub use crate::cli::compat::entry_points::show;
use crate::cli::failure::Failure;
use crate::cli::heard::Pulse;
use crate::cli::{Output, note, print};
use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::time::Moment;
use crate::exit::Exit;
use crate::lease::HEARTBEAT_EVERY;
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::NodeResult;
use crate::views::plain;
use crate::views::timeline::Line;
use crate::views::trouble::{Account, Heard, STORE_AWAY, Trouble};
use crate::views::why::{NO_WORKER, Why};
use crate::worker::read_without_leader;

/// The stream is read on this often: a fact is shown as soon as a person would notice that it is late.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// After this long without a worker, the person is told.
const WORKER_HEARD_WITHIN: Duration = Duration::from_secs(10);

/// The store may be the cluster in hand, and be without a leader for a while; longer than this is no election.
const STORE_PATIENCE: Duration = Duration::from_secs(60);

/// How to follow.
#[derive(Clone, Copy, Debug)]
pub struct Follow {
    /// Which update.
    pub update: UpdateId,
    /// For how long at most.
    pub timeout: Option<Duration>,
    /// Whether to go on while it waits for a person.
    pub stay: bool,
    /// How the end is printed.
    pub output: Output,
    /// Whether events are the command's data (and go to stdout), or by the way (and go to stderr).
    pub events_are_data: bool,
}

/// Follows an update to its verdict, prints where it is then, and gives the exit code.
pub async fn follow(log: &dyn EventLog, clock: &dyn Clock, how: Follow) -> Result<Exit, Failure> {
    let began = clock.now();
    let mut interrupt = signal(SignalKind::interrupt())
        .map_err(|e| Failure::other(anyhow::Error::new(e).context("cannot listen for signals")))?;
    let mut followed = Tracked::read(log, clock, how.update).await?;
    let mut display = UpdateDisplay::new(how);
    let mut shown = 0;
    let mut unheard = Unheard { since: began, told: false };
    let mut away = Away::default();
    let mut turn = AwaitedTurn::default();
    let mut ears = HolderListener::default();
    let exit = loop {
        for recorded in followed.history.recorded().iter().skip(shown) {
            display.event(&Line::in_history(recorded, &followed.history))?;
        }
        shown = followed.history.recorded().len();
        let held_back = turn.held_back(log, clock, &followed).await;
        if let Some(why) = held_back.as_ref().filter(|why| turn.is_news(why)) {
            display.note(&plain(&why.line()));
        }
        let mut heard = ears.listen(log, clock, &followed).await;
        heard.held_back = held_back;
        let account = followed.account(&heard, clock);
        if let Some(news) = ears.news(&account) {
            display.note(&news);
        }
        display.account(&account);
        match Exit::of(followed.state()) {
            Some(Exit::Waiting) if how.stay => {}
            Some(exit) => break exit,
            None => {}
        }
        let passed = clock.now().since(began);
        if how.timeout.is_some_and(|limit| passed >= limit) {
            break Exit::TimedOut;
        }
        let is_heard = followed.state().holder.is_some() || turn.waits() || turn.is_unknown;
        if unheard.is_news(is_heard, clock.now()) {
            display.note(&format!(
                "no worker has taken it for {} s; see that one runs (`esdb-rollout worker`), with this store and this cluster in its configuration",
                WORKER_HEARD_WITHIN.as_secs()
            ));
        }
        let left = how.timeout.map_or(LOOK_EVERY, |limit| LOOK_EVERY.min(limit.saturating_sub(passed)));
        tokio::select! {
            () = tokio::time::sleep(left.max(Duration::from_millis(1))) => {}
            Some(()) = interrupt.recv() => break Exit::Interrupted,
        }
        let asked = clock.now();
        match followed.catch_up(log, clock).await {
            Ok(_) => {
                if away.back() {
                    display.note("the store answers again");
                }
            }
            Err(error) => {
                away.lost(error, asked, clock.now(), &display)?;
                // Those of its nodes that answer tell which do not.
                let heard = read_without_leader(log, clock, how.update, away.lasts(clock.now())).await;
                if let Some((.., heard)) = heard {
                    let account = followed.account(&heard, clock);
                    ears.news(&account).iter().for_each(|news| display.note(news));
                    display.account(&account);
                }
            }
        }
    };
    display.finish();
    let mut heard = ears.listen(log, clock, &followed).await;
    heard.held_back = turn.held_back(log, clock, &followed).await;
    show_account(&followed.account(&heard, clock), how.output)?;
    if exit == Exit::Interrupted {
        note(&format!("the update goes on without you; to follow it again: esdb-rollout watch {}", how.update));
    } else if exit == Exit::TimedOut {
        note(&format!(
            "--timeout has passed, and the update goes on; to follow it again: esdb-rollout watch {}",
            how.update
        ));
    } else if exit == Exit::Other {
        note(
            "its history cannot be read any further. Perhaps a newer version of this program wrote it: look with that one",
        );
    }
    Ok(exit)
}

/// Prints where an update is, and what the trouble is.
pub fn show_account(account: &Account, output: Output) -> Result<(), Failure> {
    match output {
        Output::Table => print(&account.to_string()),
        Output::Json => print(&serde_json::to_string(account).map_err(Failure::other)?),
    }
}

/// Listens to the worker that holds the update.
#[derive(Default)]
struct HolderListener {
    pulse: Option<Pulse>,
    looked: Option<Moment>,
    /// The trouble that was heard and told last, by its code.
    told: Option<String>,
}

impl HolderListener {
    /// What is heard of it.
    async fn listen(&mut self, log: &dyn EventLog, clock: &dyn Clock, followed: &Tracked) -> Heard {
        let now = clock.now();
        let holder = followed.state().holder.as_ref().filter(|_| followed.state().end.is_none());
        let Some(holder) = holder else {
            self.pulse = None;
            return Heard::default();
        };
        let same = self.pulse.take().filter(|pulse| pulse.is_of(holder));
        let mut pulse = same.unwrap_or_else(|| {
            self.looked = None;
            Pulse::of(holder, now)
        });
        if self.looked.is_none_or(|at| now.since(at) >= HEARTBEAT_EVERY) {
            self.looked = Some(now);
            pulse.look(log, clock).await;
        }
        let heard = pulse.heard(clock.now());
        self.pulse = Some(pulse);
        heard
    }

    /// What is said of a trouble that stands in no event: once, and when the worker is heard again or another one has taken over.
    fn news(&mut self, account: &Account) -> Option<String> {
        let heard = account.trouble.as_ref().filter(|trouble| trouble.is_heard());
        let was = std::mem::replace(&mut self.told, heard.map(|trouble| trouble.why.code.clone()));
        match (heard, was) {
            (Some(trouble), was) if was.as_ref() != Some(&trouble.why.code) => Some(plain(&trouble.line())),
            (None, Some(was)) if was != STORE_AWAY && account.progress.verdict == "running" => {
                Some("its worker is heard again".to_owned())
            }
            (_, _) => None,
        }
    }
}

/// For how long nothing has shown that a worker is there: not while one ends the update that this one waits for.
struct Unheard {
    since: Moment,
    told: bool,
}

impl Unheard {
    /// Whether that is to be told now: once.
    fn is_news(&mut self, is_heard: bool, now: Moment) -> bool {
        if is_heard {
            self.since = now;
        }
        let news = !self.told && now.since(self.since) >= WORKER_HEARD_WITHIN;
        self.told |= news;
        news
    }
}

/// What a request waits for that supersedes another update.
#[derive(Default)]
struct AwaitedTurn {
    seen: Option<Why>,
    /// Whether the last look was in vain.
    is_unknown: bool,
    /// The words of what was last told: numbers change all the time.
    told: Vec<String>,
}

impl AwaitedTurn {
    async fn held_back(&mut self, log: &dyn EventLog, clock: &dyn Clock, followed: &Tracked) -> Option<Why> {
        let looked = supersede_wait(log, clock, followed.update, followed.state()).await;
        self.is_unknown = looked.is_err();
        match looked {
            Ok(why) => self.seen = why,
            // The update's own stream is read as well: there it is told for how long the store has been away.
            Err(error) => tracing::debug!(%error, "what it waits for cannot be read"),
        }
        self.seen.clone()
    }

    fn waits(&self) -> bool {
        self.seen.as_ref().is_some_and(|why| why.code != NO_WORKER)
    }

    fn is_news(&mut self, why: &Why) -> bool {
        let line = why.line();
        let words = line.split(' ').filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
        let words: Vec<String> = words.map(str::to_owned).collect();
        let news = why.code != NO_WORKER && words != self.told;
        if news {
            self.told = words;
        }
        news
    }
}

/// The store's silence, as this process experiences it.
#[derive(Default)]
struct Away {
    since: Option<Moment>,
}

impl Away {
    fn back(&mut self) -> bool {
        self.since.take().is_some()
    }

    fn lasts(&self, now: Moment) -> Duration {
        self.since.map_or(Duration::ZERO, |since| now.since(since))
    }

    fn lost(&mut self, error: ReadError, asked: Moment, now: Moment, display: &UpdateDisplay) -> Result<(), Failure> {
        if let ReadError::Denied { .. } | ReadError::Refused { .. } = error {
            return Err(Failure::from(error));
        }
        match self.since {
            None => {
                self.since = Some(asked);
                display.note(&format!("{error}; still trying"));
                Ok(())
            }
            Some(since) if now.since(since) < STORE_PATIENCE => Ok(()),
            Some(since) => {
                let what = format!("the store has not answered for {} s", now.since(since).as_secs());
                Err(Failure::from(error).during(what))
            }
        }
    }
}

/// Where the events and the state of the nodes are shown meanwhile.
enum UpdateDisplay {
    /// One line for the whole, one for what it waits for, and one a node, kept up to date.
    Live { area: MultiProgress, whole: ProgressBar, waiting: ProgressBar, nodes: BTreeMap<NodeName, ProgressBar> },
    /// One line an event.
    Lines { data: bool },
}

fn bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    ProgressBar::new_spinner().with_style(style)
}

impl UpdateDisplay {
    fn new(how: Follow) -> Self {
        let people = std::io::stderr().is_terminal() && std::io::stdout().is_terminal();
        if people && how.output == Output::Table {
            let area = MultiProgress::new();
            let whole = area.add(bar("{spinner} {wide_msg}"));
            whole.enable_steady_tick(Duration::from_millis(120));
            // What to do may take more than one line, and is read to its end.
            let waiting = area.add(bar("  {msg}"));
            Self::Live { area, whole, waiting, nodes: BTreeMap::new() }
        } else {
            Self::Lines { data: how.events_are_data && how.output == Output::Table }
        }
    }

    fn event(&self, line: &Line) -> Result<(), Failure> {
        match self {
            Self::Live { .. } => Ok(()),
            Self::Lines { data: true } => print(&line.to_string()),
            Self::Lines { data: false } => {
                note(&line.to_string());
                Ok(())
            }
        }
    }

    fn account(&mut self, Account { progress, trouble, .. }: &Account) {
        let Self::Live { area, whole, waiting, nodes } = self else { return };
        whole.set_message(progress.headline());
        let waits = trouble.as_ref().map(Trouble::line).or_else(|| progress.waiting.as_ref().map(Why::line));
        let failure = progress.task_failure.iter().map(|failure| failure.message.clone());
        let warnings = progress.warnings.iter().map(|warning| format!("WARNING: {}", warning.message));
        let lines: Vec<String> = failure.chain(waits).chain(warnings).map(|line| plain(&line)).collect();
        waiting.set_message(lines.join("\n  "));
        waiting.tick();
        for node in &progress.nodes {
            let line = nodes.entry(node.name.clone()).or_insert_with(|| area.add(bar("  {prefix} {wide_msg}")));
            let mark = match node.result {
                NodeResult::Updated | NodeResult::Skipped => '✓',
                NodeResult::RolledBack | NodeResult::Failed => '✗',
                NodeResult::Pending if progress.in_hand.as_ref() == Some(&node.name) => '▶',
                NodeResult::Pending => '·',
            };
            line.set_prefix(format!("{mark} {:<12}", plain(node.name.as_str())));
            line.set_message(node.line());
            line.tick();
        }
    }

    fn note(&self, text: &str) {
        match self {
            // An error here means that the terminal has gone, and with it whoever could be told.
            Self::Live { area, .. } => drop(area.println(text)),
            Self::Lines { .. } => note(text),
        }
    }

    fn finish(&self) {
        if let Self::Live { area, whole, waiting, nodes } = self {
            whole.finish_and_clear();
            waiting.finish_and_clear();
            nodes.values().for_each(ProgressBar::finish_and_clear);
            drop(area.clear());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_ends_the_update_before_is_no_missing_worker() {
        let at = |seconds| Moment(Duration::from_secs(seconds));
        let mut unheard = Unheard { since: at(0), told: false };
        // The other one ends for ten minutes; a moment later this one is taken, or nobody is there.
        assert!((1..600).all(|second| !unheard.is_news(true, at(second))));
        assert!((600..609).all(|second| !unheard.is_news(false, at(second))));
        let told: Vec<u64> = (609..700).filter(|second| unheard.is_news(false, at(*second))).collect();
        assert_eq!(told, [609], "once");
    }
}
