//! Whether `rollback` and `retry` of an ended update ask, store and run, in every combination of their circumstances.
//! The table under "Questions" in `docs/reference/command-line.md` says the same.

use super::{CONFIRM, READY, RESIZE, Terminal};
use crate::fixture::{FILE, exit};

/// Exactly one row matches each combination. A question is answered with `yes`. `worker` is the setting
/// `standing_worker`, and `refused` is about this machine's plan.
const RULES: &str = "
    command   keyboard  worker  id   --yes  refused  |  asks  stores  runs  exit
    rollback  no        *       no   *      *        |  no    no      no    2
    retry     no        *       no   *      *        |  no    yes     no    0
    *         no        *       yes  *      *        |  no    yes     no    0
    *         yes       no      *    no     no       |  yes   yes     yes   0
    *         yes       no      *    no     yes      |  no    no      no    3
    *         yes       yes     *    no     *        |  yes   yes     no    0
    *         yes       no      no   yes    *        |  no    no      no    2
    rollback  yes       yes     no   yes    *        |  no    no      no    2
    retry     yes       yes     no   yes    *        |  no    yes     no    0
    *         yes       no      yes  yes    no       |  no    yes     yes   0
    *         yes       no      yes  yes    yes      |  no    yes     yes   3
    *         yes       yes     yes  yes    *        |  no    yes     no    0";

#[derive(Clone, Copy, Debug)]
struct Case {
    has_keyboard: bool,
    has_worker: bool,
    has_id: bool,
    has_yes: bool,
    is_refused: bool,
}

#[derive(Debug, PartialEq)]
struct Outcome {
    asks: bool,
    stores: bool,
    runs: bool,
    exit: i32,
}

impl Case {
    /// Every combination of the five circumstances.
    fn all() -> impl Iterator<Item = Self> {
        (0..32).map(|bits| Self {
            has_keyboard: bits & 16 != 0,
            has_worker: bits & 8 != 0,
            has_id: bits & 4 != 0,
            has_yes: bits & 2 != 0,
            is_refused: bits & 1 != 0,
        })
    }

    /// Looks the case up in [`RULES`].
    fn expected(self, command: &str) -> Outcome {
        let flags = [self.has_keyboard, self.has_worker, self.has_id, self.has_yes, self.is_refused];
        let words = [&[command][..], &flags.map(|is_set| if is_set { "yes" } else { "no" })].concat();

        // The table starts with an empty line and its heading.
        let rows = RULES.lines().skip(2).map(|row| Vec::from_iter(row.split_whitespace()));
        let matching = rows.filter(|row| row.iter().zip(&words).all(|(cell, word)| *cell == "*" || cell == word));
        let matching = Vec::from_iter(matching);
        assert_eq!(matching.len(), 1, "{command}: {self:?}");

        let [.., asks, stores, runs, exit] = matching[0][..] else { unreachable!() };
        Outcome { asks: asks == "yes", stores: stores == "yes", runs: runs == "yes", exit: exit.parse().unwrap() }
    }

    /// Runs the command, and cancels a request that it leaves for a worker.
    fn observed(self, command: &str, id: &str, terminal: &mut Terminal) -> Outcome {
        let allowed_types = if self.is_refused { "allowed_types = ['r6i.xlarge']\n" } else { "" };
        let cluster = terminal.fixture.configuration().replace("voters = 3\n", &format!("voters = 3\n{allowed_types}"));
        terminal.fixture.write(FILE, format!("standing_worker = {}\n{cluster}", self.has_worker));
        let before = terminal.latest();

        let id = if self.has_id { &id[..8] } else { "" };
        let yes = if self.has_yes { "--yes" } else { "" };
        let input = if self.has_keyboard { "" } else { "</dev/null" };
        let mut shown =
            terminal.types(&format!("esdb-rollout {command} {id} {yes} {input}\n")).until(&[CONFIRM, READY]);
        let asks = shown.ends_with(CONFIRM);
        if asks {
            shown = terminal.types("yes\n").until(&[READY]);
        }
        let (_, exit) = shown.trim_end_matches(READY).rsplit_once("exit ").unwrap();

        // An update that no process has run has only its request.
        let latest = terminal.latest();
        let stores = latest != before;
        let runs = stores && terminal.fixture.history(&latest).len() > 1;
        if stores && !runs {
            terminal.fixture.run_ok(&["cancel", &latest]);
        }
        Outcome { asks, stores, runs, exit: exit.parse().unwrap() }
    }
}

fn follows_the_rules(command: &str) {
    // A cancelled resize can be both rolled back and retried.
    let mut terminal = Terminal::open();
    terminal.runs(&format!("{RESIZE} --yes")).exits(exit::NEEDS_OPERATOR);
    terminal.runs("cancel --yes").exits(0);
    let resize = terminal.latest();

    // The cases that change the least come first, so that each still finds something to roll back or retry.
    let mut cases = Vec::from_iter(Case::all().map(|case| (case, case.expected(command))));
    cases.sort_by_key(|(_, expected)| (expected.stores, expected.runs));
    for (case, expected) in cases {
        assert_eq!(case.observed(command, &resize, &mut terminal), expected, "{case:?}");
    }
}

#[test]
fn rollback_follows_the_rules() {
    follows_the_rules("rollback");
}

#[test]
fn retry_follows_the_rules() {
    follows_the_rules("retry");
}
