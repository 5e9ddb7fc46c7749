//! The line with which a control command confirms its effect at a terminal.

use crate::cli::output::print::{form, note_screen};
use crate::domain::words::count;
use crate::event::Event;
use crate::ports::Clock;
use crate::store::tracked::Tracked;
use crate::views::screen::{Form, Screen, Text};

/// Prints what `command` does to the update, unless stdout is a pipe.
pub(super) fn show(tracked: &Tracked, command: &Event, clock: &dyn Clock) {
    if form() == Form::Short {
        let state = effect(tracked, command);
        let line = format!("{state}: {}{} (", tracked.progress(clock).subject(), remaining_work(tracked, clock));
        note_screen(&Screen::of_lines([Text::from(line).then(Text::id(tracked.update)).then(")")]));
    }
}

fn effect(tracked: &Tracked, command: &Event) -> &'static str {
    let update = tracked.history.update();
    match command {
        Event::PauseRequested(_) if update.node_is_out_of_service() => "Pausing",
        Event::PauseRequested(_) => "Paused",
        Event::ResumeRequested(_) => "Resumed",
        Event::ApprovalGranted(_) => "Approved",
        Event::RetryRequested(_) => "Retrying",
        Event::RollbackRequested(_) if update.spec().operation.is_reversible() => "Rollback requested",
        _ if tracked.as_recent().has_ended() => "Cancelled",
        _ => "Cancelling",
    }
}

/// The clause after the subject, such as `, 2 of 3 nodes left`. It may be empty.
fn remaining_work(tracked: &Tracked, clock: &dyn Clock) -> String {
    let state = tracked.state();
    match &state.plan {
        Some(_) if state.rolls_back() && tracked.history.update().spec().operation.is_reversible() => {
            format!(", going back{}", state.rollback_target())
        }
        Some(plan) if state.cancelled.is_none() && state.rollback.is_none() => {
            let left = tracked.progress(clock).nodes_left(state);
            format!(", {left} of {} left", count(plan.order.len(), "node"))
        }
        Some(_) | None => String::new(),
    }
}
