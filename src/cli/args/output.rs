//! The option `--output`, and the description of the JSON that several subcommands print.

use clap::Args;

use crate::cli::output::format::Output;
use crate::event::fields::OPTIONS;

/// The description of `--output json` in `--help`.
pub fn json_help() -> String {
    format!("{JSON_HELP}\nIt also has the options that are set: {}.", OPTIONS.join(", "))
}

const JSON_HELP: &str = "\
--output json prints one object on one line: verdict (completed, failed, cancelled, rejected, parked, running), update,
cluster, strategy, operation {name, and its arguments}, targetInstanceType, by, why, requestedAt, seconds, worker,
paused, cancelling, inHand (the current node), nodes, elections and notRunning. Where applicable it adds
taskFailure {node, message, output}, warnings[] {code, node, message}, notUndone, doneBy,
unmeasuredSeconds, drift {message, nodes[] {node, instance, tool, autoScalingGroup, fromType, type}},
serverVersions (by node), workerSilentSeconds (the worker is unresponsive), waiting {code, detail, numbers, remedy},
attribution (what to show instead of a `by` that its origin does not confirm), takeover {at, attribution},
waivers[] {check, node, by, why, until}, code, remedy, reasons and, after the end or on hold,
failure {code, cause or remedy, ec2Message, details, output, steps}. Each entry of nodes has name, roleAtSelection,
plannedRole, fromType, toType, type, instance, address, phase, result (pending, skipped, updated, rolledBack, failed),
leftIn and seconds {prepare, stop, modify, start, rejoin, catchUp, total}. state has the word that the text shows:
queued, scheduled, running, waiting, paused, parked, completed, failed, cancelled, rolled back, superseded or rejected.
It accounts for a pause or resume that no worker has read yet, which the field paused does not.";

/// The output options of the `projections` subcommands.
#[derive(Args, Debug)]
pub struct OutputArgs {
    /// Output format; json prints one projection per line
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}
