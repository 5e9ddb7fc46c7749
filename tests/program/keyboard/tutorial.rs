//! Types the `console` blocks of `docs/tutorial.md` into a terminal, and compares each command's screen with the page.
//!
//! A command must succeed unless its comment says `exits with N`. The test answers `yes` to every question, and presses
//! Ctrl-C where a comment says so. A sample that starts or ends with the line `…` is an [`excerpt`].
//!
//! `ESDB_ROLLOUT_REFRESH_DOCS=1` rewrites the samples, from a run at the simulator's default speed.

use std::{env, fs, thread};

use regex_lite::Regex;

use super::sim_shell::PROMPT;
use super::{CONFIRM, CTRL_C, READY, Terminal};
use crate::fixture::screen::{masked, of_command};
use crate::fixture::{Fixture, REPOSITORY};

const REFRESH: &str = "ESDB_ROLLOUT_REFRESH_DOCS";
const OPEN_SHELL: &str = "esdb-rollout sim --shell";
pub(super) const CUT: &str = "…\n";

/// The addresses that the page uses.
const NET: &str = "127.0.10";
const PORT: u16 = 2113;

/// The sections that need only "Set up". Each starts on its own cluster, so that they run in parallel.
const INDEPENDENT: [&str; 2] = ["Interrupt and continue", "Handle a failure"];

/// A command of the page, and the output that the page shows for it.
pub(super) struct Step<'a> {
    section: &'a str,
    pub command: &'a str,
    pub sample: &'a str,
    /// The sample's position in the page.
    offset: usize,
}

pub(super) fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    for (at, prompt) in page.match_indices("\n$ ") {
        let command_start = at + prompt.len();
        let command = page[command_start..].lines().next().unwrap();
        let command_end = command_start + command.len();

        // The sample ends at the next command, or with its code block.
        let length = ["\n$ ", "\n```"].iter().filter_map(|mark| page[command_end..].find(mark)).min().unwrap();
        let offset = command_end + 1;

        let section = page[..at].rsplit("\n## ").next().unwrap().lines().next().unwrap();
        steps.push(Step { section, command, sample: &page[offset..][..length], offset });
    }
    steps
}

/// Runs one command, checks its exit code, and returns its screen.
fn run(terminal: &mut Terminal, command: &str, comment: &str) -> String {
    terminal.types(&format!("{command}\n"));
    if command == "exit" {
        return of_command(&terminal.exits(0));
    }

    let mut shown = String::new();
    if comment.contains("Ctrl-C") {
        shown += &terminal.until(&["stopping"]);
        terminal.types(CTRL_C);
    }
    shown += &terminal.until(&[CONFIRM, PROMPT, READY]);
    if shown.ends_with(&format!("Write to cluster prod?{CONFIRM}")) {
        shown += &terminal.types("yes\n").until(&[CONFIRM]);
    }
    if shown.ends_with(CONFIRM) {
        shown += &terminal.types("yes\n").until(&[PROMPT]);
    }

    let screen = of_command(&shown);
    assert!(shown.ends_with(PROMPT), "the shell has ended:\n{screen}");
    let code = comment.split_once("exits with ").map_or("0", |(_, code)| code);
    assert_eq!(terminal.simulates("echo $?"), code, "{command}\n{screen}");

    if command.starts_with(OPEN_SHELL) {
        // A worker is named after its machine.
        terminal.simulates("export HOSTNAME=laptop");
    }
    screen
}

/// The part of a screen that a sample shows. After a leading `…`, it starts at the sample's first word. Before a
/// trailing one, it has as many lines as the sample.
fn excerpt(screen: &str, sample: &str) -> String {
    if let Some(rest) = sample.strip_prefix(CUT)
        && let Some(start) = rest.split(' ').next().and_then(|word| screen.find(&format!("\n{word} ")))
    {
        return CUT.to_owned() + &excerpt(&screen[start + 1..], rest);
    }

    let lines = screen.lines().map(|line| format!("{line}\n"));
    match sample.strip_suffix(CUT) {
        Some(start) => lines.take(start.lines().count()).collect::<String>() + CUT,
        None => lines.collect(),
    }
}

/// Checks that the token in a printed link allows a plan through the API.
fn assert_link_can_plan(fixture: &Fixture, url: &str, token: &str) {
    let request = fixture.http.post(format!("{url}api/plan")).bearer_auth(token);
    let body = serde_json::json!({ "cluster": "prod", "targetInstanceType": "m6i.2xlarge" });
    let plan = fixture.send(request.json(&body));
    assert!(plan.as_ref().unwrap().contains("esdb-4"), "the link's token cannot plan: {plan:?}");
}

/// Runs steps in one `sim --shell`, after `set_up` unless they start it themselves. Returns a new sample for each.
fn run_session(set_up: &[Step<'_>], steps: &[Step<'_>], port: u16, refreshes: bool) -> Vec<String> {
    let set_up = if steps[0].command.starts_with(OPEN_SHELL) { &[] } else { set_up };
    let simulated = Fixture::new();

    // The fixture's addresses can be longer, which would change the layout of a table.
    let own_net = format!("127.0.{}", 20 + std::process::id() % 80);
    let net = if refreshes { NET } else { &own_net };
    let speed = if refreshes { "" } else { "--speed 20" };
    let open_shell =
        format!("{OPEN_SHELL} --seed 3 {speed} --base-ip {net}.1 --port {port} --ec2-ip {net}.100 --ec2-port {port}");

    let mut terminal = Terminal::open();
    let mut samples = Vec::new();
    for (done, step) in set_up.iter().chain(steps).enumerate() {
        // A reader has answered the question about the first write in an earlier section.
        if done == set_up.len() && !set_up.is_empty() {
            terminal.simulates("sed -i 's/^#allow_writes/allow_writes/' esdb-rollout.toml");
        }

        let (command, comment) = step.command.split_once(" # ").unwrap_or((step.command, ""));
        let command = command
            .replace(NET, net)
            .replace(&format!(":{PORT}"), &format!(":{port}"))
            .replace(OPEN_SHELL, &open_shell);

        let screen = run(&mut terminal, &command, comment);
        if let Some((url, token)) = screen.split_once("#token=") {
            assert_link_can_plan(&simulated, url, token);
        }
        samples.push(excerpt(&screen.replace(&format!(":{port}"), &format!(":{PORT}")), step.sample));
    }

    samples.split_off(set_up.len())
}

/// The words of a screen. Its wrapping depends on the times, the voters' order on the elections, and an origin on the
/// machine and the build.
pub(super) fn words(screen: &str) -> String {
    let words = Vec::from_iter(screen.split_whitespace()).join(" ");
    Regex::new(r"\(uid [^)]*\)|esdb-[123]|^\[1\] \d+$").unwrap().replace_all(&masked(&words), "[any]").into_owned()
}

#[test]
fn every_command_prints_what_the_page_shows() {
    let path = format!("{REPOSITORY}/docs/tutorial.md");
    let page = fs::read_to_string(&path).unwrap();
    let steps = steps(&page);
    assert_eq!(steps[0].command, OPEN_SHELL);
    let set_up = &steps[..steps.partition_point(|step| step.section == "Set up")];
    let refreshes = env::var_os(REFRESH).is_some();

    // Each session runs in its own thread, on its own port.
    let samples = thread::scope(|scope| {
        let sessions =
            steps.chunk_by(|step, next| step.section == next.section || !INDEPENDENT.contains(&next.section));
        let start = |(session, port)| scope.spawn(move || run_session(set_up, session, port, refreshes));
        let running = Vec::from_iter(sessions.zip(PORT + 1..).map(start));
        Vec::from_iter(running.into_iter().flat_map(|session| session.join().unwrap()))
    });

    if refreshes {
        let mut refreshed = page.clone();
        for (step, sample) in steps.iter().zip(&samples).rev() {
            refreshed.replace_range(step.offset..step.offset + step.sample.len(), sample);
        }
        return fs::write(&path, refreshed).unwrap();
    }

    let mut differences = String::new();
    for (Step { command, sample, .. }, printed) in steps.iter().zip(&samples) {
        if words(sample) != words(printed) {
            differences += &format!("$ {command}\n--- the page shows\n{sample}--- it printed\n{printed}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}If that is intended, rerun this test with {REFRESH}=1");
}

#[test]
fn the_page_uses_the_default_address_of_the_simulator() {
    let help = Fixture::new().run_ok(&["sim", "--help"]);
    assert!(help.contains(&format!(" {NET}.1]")) && help.contains(&format!(" {PORT}]")), "{help}");
}
