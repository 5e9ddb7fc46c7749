//! The options that `rehearse` and `sim` share: the faults, the seed and the Auto Scaling group.

use clap::Args;

use crate::app::names::fresh_id;
use crate::cli::output::print::note;
use crate::rehearsal::{fault_outcome, known_faults};
use crate::sim::model::Fault;
use crate::views::screen::Screen;

/// The Auto Scaling option that `rehearse` and `sim` share.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupArgs {
    /// Put the nodes into an Auto Scaling group, which terminates a member that stops unless it is suspended
    #[arg(long)]
    pub auto_scaling_group: bool,
}

/// Formats the table for `--fault list`: each fault, the update's expected outcome, and a description.
pub(crate) fn faults() -> Screen {
    let rows = known_faults().map(|(name, what)| vec![name, fault_outcome(name), what]);
    Screen::of_table(&["FAULT", "OUTCOME", "DESCRIPTION"], rows)
}

/// Lists the fault names for `--help`.
pub(crate) fn fault_names() -> String {
    known_faults().map(|(name, _)| name).collect::<Vec<_>>().join(", ")
}

/// Replaces retired fault names with their current names, and prints a note for each.
pub(crate) fn current_fault_names(names: &[String]) -> Vec<String> {
    let mut current = Vec::new();
    for name in names {
        match Fault::renamed(name) {
            Some(new_name) => {
                note(&format!("the fault `{name}` is now called `{new_name}`"));
                current.push(new_name.to_owned());
            }
            None => current.push(name.clone()),
        }
    }
    current
}

/// Returns a random seed that is short enough to type.
pub(crate) fn fresh_seed() -> u64 {
    fresh_id().as_u64_pair().1 % 1_000_000
}
