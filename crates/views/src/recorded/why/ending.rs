//! Describes an update that is being cancelled or rolled back.

use super::Why;
use crate::domain::reason::Code;
use crate::event::Operation;
use crate::lifecycle::state::State;
use crate::text;
use crate::text::line::Text;
use crate::text::short_seconds;
use crate::update::{Activity, CurrentNode, Service, Update};

/// What a cancelled update without a current node may wait for. No event records that.
pub const FINAL_CHECK: &str = "it first checks every node, for up to 2 minutes if a node or EC2 does not respond";

/// When an update that selects no further node ends.
pub fn when_it_ends(state: &State) -> &'static str {
    if state.current.is_none() {
        "after its cleanup"
    } else if state.is_parked_for_forgotten_instance() {
        "without its current node, unless EC2 returns that instance"
    } else {
        "once its current node is back in service"
    }
}

/// When a cancelled update ends. The worker interrupts neither a command nor the wait for its restart.
pub fn when_cancelled(update: &Update) -> Text {
    match (&update.spec().operation, update.current_node(), update.awaited_restart()) {
        (Operation::Run(run), Some(CurrentNode { node, activity: Activity::Task, service, .. }), _) => {
            let mut when = text!("once command `{}` has finished on {node}", &run.command);
            if let Some((deadline, restart)) = update.command_deadline() {
                when.push(text!(" or times out at {}", Text::time_as(deadline, "%T %Z")));
                if let Some(restart) = restart {
                    when.push(format!(", plus up to {} for a pending restart", short_seconds(restart.wait_seconds)));
                }
            }
            if service == Service::Down {
                when.push("; the node must also be back in service");
            }
            when
        }
        (_, Some(CurrentNode { node, service: Service::AwaitsRestart, .. }), Some(restart)) => {
            let limit = short_seconds(restart.wait_seconds);
            text!("once {node} has restarted, or {limit} after its command if it does not")
        }
        _ => when_it_ends(update.state()).into(),
    }
}

pub(super) fn ending(state: &State, operation: &Operation) -> Option<Why> {
    let when = when_it_ends(state);
    if state.cancelled.is_some() {
        let check =
            if state.current.is_none() && state.plan.is_some() { format!("; {FINAL_CHECK}") } else { String::new() };
        return Some(Why::of(Code::CANCELLING, format!("the update was cancelled and ends {when}{check}")));
    }
    if !state.goes_back() {
        return None;
    }

    let detail = if operation.is_reversible() {
        "restoring the previous instance type of the updated nodes".to_owned()
    } else {
        format!("the operation cannot be undone; the update ends {when}")
    };
    Some(Why::of(Code::ROLLING_BACK, detail))
}
