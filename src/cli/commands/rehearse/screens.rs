//! The texts of a rehearsal. Those for a terminal suggest no command, because it would run on the user's real
//! configuration.

use std::time::Duration;

use crate::cli::output::display::silence_line;
use crate::exit::Exit;
use crate::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use crate::rehearsal::{Options, Reading, Report, SimOptions, Stage, Writes, first_answer_timeout};
use crate::update::Update;
use crate::views::frame::Steps;
use crate::views::live::LiveFacts;
use crate::views::screen::Screen;
use crate::views::trouble::UpdateStatus;

/// A leader election makes the event store unreadable for less than this.
const MIN_OUTAGE: Duration = Duration::from_secs(5);

/// What is simulated, and the `link` to the web page.
pub(super) fn opening(is_live: bool, stage: &Stage, options: &Options, link: anyhow::Result<String>) -> Screen {
    let page = match link {
        Ok(link) if is_live => format!("Watch it at {link}"),
        Ok(link) => format!("watch and control the update in a browser: {link}"),
        Err(error) => format!("cannot serve the web page: {error}"),
    };
    if !is_live {
        return Screen::of_lines([startup_message(stage, options), page]);
    }

    let size = stage.addresses.len();
    let title = format!("Rehearsal on a simulated {size}-node cluster, under constant writes. No AWS is used.");
    let mut screen = Screen::of_lines([title, page]);
    screen.push_all(options.sim_options.fault_lines());
    screen.push("");
    screen
}

fn startup_message(stage: &Stage, options: &Options) -> String {
    let SimOptions { seed, speed, voters, replicas, faults, .. } = &options.sim_options;
    let addresses: Vec<String> = stage.addresses.iter().map(ToString::to_string).collect();
    let faults = if faults.is_empty() { String::new() } else { format!(", faults {}", faults.join(", ")) };
    let timeout = first_answer_timeout(*speed);
    let shortened = if timeout < FIRST_ANSWER_TIMEOUT {
        format!(
            "; a node counts as unresponsive after {} s here, and after {} s in production (first_answer_timeout_seconds)",
            timeout.as_secs(),
            FIRST_ANSWER_TIMEOUT.as_secs()
        )
    } else {
        String::new()
    };
    format!(
        "simulated: {voters} voting, {replicas} read-only at {}, EC2 at {}; seed {seed}, speed {speed}{faults}{shortened}",
        addresses.join(", "),
        stage.ec2_url()
    )
}

pub(super) fn kill_message(update: &Update) -> String {
    let when = match update.current_node() {
        Some(current) if update.node_is_out_of_service() => format!(" while {} was down", current.node),
        Some(current) => format!(" during the update of {}", current.node),
        None => String::new(),
    };
    format!("The worker was killed{when}. Another will take over.")
}

/// The live lines of `apply`, and the writes so far.
pub(super) fn live(Reading { tracked, outage, writes, at }: Reading<'_>) -> Screen {
    let status = crate::rehearsal::reader().status_at(tracked, None, at);
    let silence = (outage >= MIN_OUTAGE).then(|| silence_line(tracked, outage, at));
    let live = LiveFacts { silence, ..LiveFacts::default() };
    let mut screen = status.live_screen(&live);
    screen.push(format!("writes: {} acknowledged; {}", writes.acknowledged, longest_wait(writes.longest_gap)));
    screen
}

/// The result of `apply`, the report's remarks, and the evidence on the writes.
pub(super) fn result(status: &UpdateStatus, report: &Report) -> Screen {
    let mut screen = status.frame(Steps::Omitted);
    if let Some(code) = &status.progress.code {
        screen.push(format!("failed: {code}; see docs/troubleshooting.md"));
    }
    for remark in &report.remarks {
        if !status.status.notices.iter().any(|notice| notice.message.as_str() == remark) {
            screen.push(format!("note: {remark}"));
        }
    }
    match report.exit {
        Exit::Waiting => screen.push("The rehearsal ends here. A real update would wait for you."),
        Exit::TimedOut => screen.push("The rehearsal ends here, because its --timeout has passed."),
        _ => {}
    }

    let Writes { acknowledged, lost, duplicated, longest_gap_ms, .. } = report.writes;
    let longest = longest_wait(Duration::from_millis(longest_gap_ms));
    screen.push(format!("Writes: {acknowledged} acknowledged, {lost} lost, {duplicated} duplicated; {longest}"));
    screen.push("");
    screen.push(format!("Repeat it with --seed {}, and see its {} events with --verbose.", report.seed, report.events));
    screen
}

fn longest_wait(gap: Duration) -> String {
    format!("the longest waited {:.1} s", gap.as_secs_f64())
}
