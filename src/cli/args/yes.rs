//! The option `--yes` of the control commands, which is declared once for all of them.

use clap::{Arg, ArgAction, ArgMatches, Command};

fn help(subcommand: &str) -> Option<&'static str> {
    match subcommand {
        "pause" => Some("Ask no question; accepted as in the other control commands"),
        "resume" | "cancel" | "approve" | "retry" | "rollback" => {
            Some("Ask no question. In an interactive shell, accept the offer to run the update, up to its next gate")
        }
        _ => None,
    }
}

pub(crate) fn option(subcommand: Command) -> Command {
    let Some(help) = help(subcommand.get_name()) else { return subcommand };
    subcommand.arg(Arg::new("yes").long("yes").short('y').action(ArgAction::SetTrue).help(help))
}

pub(crate) fn is_set(line: &ArgMatches) -> bool {
    line.subcommand().is_some_and(|(name, options)| help(name).is_some() && options.get_flag("yes"))
}
