//! Lays out the help: the commands in groups, a summary of each for `-h`, and everything for `--help`.
//!
//! Commands and options declare only their full text. The summary is derived from it here.

use clap::{Arg, Command};

/// The commands by purpose.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Run an update", &["plan", "apply", "start", "worker"]),
    ("Inspect", &["nodes", "status", "watch", "list", "history", "report"]),
    ("Control", &["pause", "resume", "approve", "retry", "cancel", "rollback", "freeze", "thaw"]),
    ("Set up", &["setup", "doctor", "policy", "init", "grant", "projections", "completions"]),
    ("Test", &["rehearse", "sim", "probe", "notify"]),
];

/// The options that `-h` shows for a command that has too many, and with which `--help` starts. The other commands
/// show all of theirs.
fn everyday_options(command: &str) -> Option<&'static str> {
    match command {
        "plan" | "apply" | "start" => Some(
            "target-type strategy run argument cluster nodes yes why gates window canary \
             update recover wait timeout strict verbose output",
        ),
        "rehearse" => Some("strategy target-type run nodes replicas fault kill-worker tls speed verbose output"),
        "sim" => Some("shell write-config nodes replicas server-version fault tls speed base-ip ec2-ip"),
        _ => None,
    }
}

/// The most lines of examples that `-h` shows.
const EXAMPLE_LINES: usize = 4;

/// Replaces the program's list of commands with [`GROUPS`].
pub(crate) fn group_commands(program: Command) -> Command {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();

    let mut groups = String::new();
    for (title, names) in GROUPS {
        let row = |name: &&str| {
            let about = program.find_subcommand(name)?.get_about()?;
            Some(format!("\n  {literal}{name:<11}{literal:#}  {about}"))
        };
        let rows: String = names.iter().filter_map(row).collect();
        groups += &format!("\n\n{header}{title}:{header:#}{rows}");
    }

    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}{groups}{{after-help}}");
    let usage = format!("{} [--config <FILE>] [--store <ESDB://…>] [--version] <COMMAND>", program.get_name());
    program.help_template(template).override_usage(usage)
}

/// Moves the details of a command and its subcommands to `--help`, which starts with the examples. The first of them
/// also stay in `-h`.
pub(crate) fn split(command: Command) -> Command {
    let everyday = everyday_options(command.get_name());
    let command = command.mut_subcommands(split).mut_args(|option| match everyday {
        Some(everyday) => rank(summarise(option), everyday),
        None => summarise(option),
    });

    let Some(details) = command.get_after_help().map(|text| paragraphs(&text.to_string())) else { return command };
    let more = if everyday.is_some() { "More options and details: --help" } else { "Details: --help" };
    let (examples, rest): (Vec<&str>, Vec<&str>) = details.split("\n\n").partition(|text| text.starts_with("Example"));
    if examples.is_empty() {
        return command.after_help(more).after_long_help(details);
    }

    let examples = examples.join("\n\n");
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    command
        .after_help(format!("{}\n\n{more}", first_examples(&examples)))
        .long_about(format!("{about}\n\n{examples}"))
        .after_long_help(rest.join("\n\n"))
}

/// Lists an option first if it is one of the `everyday` ones, and otherwise only in `--help`, under a heading.
fn rank(option: Arg, everyday: &str) -> Arg {
    let Some(long) = option.get_long() else { return option };
    match everyday.split(' ').position(|name| name == long) {
        Some(position) => option.help_heading(None::<&str>).display_order(position),
        None if option.get_help_heading().is_some() => option.hide_short_help(true),
        None => option.help_heading("Other options").hide_short_help(true),
    }
}

/// Shortens an option's text in `-h` to its first sentence and its default.
fn summarise(option: Arg) -> Arg {
    let text = option.get_help().map(ToString::to_string).unwrap_or_default();
    let Some((first, rest)) = text.split_once(". ") else { return option };
    let default = rest.rfind(" [default: ").map_or("", |at| &rest[at..]);
    let long = option.get_long_help().cloned().unwrap_or_else(|| text.clone().into());
    option.help(format!("{first}{default}")).long_help(long)
}

/// The heading and the first complete commands of the examples.
fn first_examples(examples: &str) -> String {
    let mut lines = examples.lines();
    let heading = lines.next().unwrap_or_default();
    let mut lines: Vec<&str> = lines.take_while(|line| line.starts_with(' ')).take(EXAMPLE_LINES).collect();
    while lines.last().is_some_and(|line| line.ends_with('\\')) {
        lines.pop();
    }
    format!("{heading}\n{}", lines.join("\n"))
}

/// Joins the lines of each paragraph, so that clap can wrap them to the terminal's width. Indented lines are tables or
/// examples, and are left unchanged.
fn paragraphs(text: &str) -> String {
    let mut joined = String::with_capacity(text.len());
    let mut in_paragraph = false;
    for line in text.lines() {
        let is_prose = !line.is_empty() && !line.starts_with(' ');
        if !joined.is_empty() {
            joined.push(if in_paragraph && is_prose { ' ' } else { '\n' });
        }
        joined.push_str(line);
        in_paragraph = is_prose;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::CommandLine;

    /// A command and all its subcommands.
    fn all(command: &Command) -> Vec<Command> {
        std::iter::once(command.clone()).chain(command.get_subcommands().flat_map(all)).collect()
    }

    #[test]
    fn every_short_help_fits_a_screen_and_the_long_help_has_the_rest() {
        let mut program = CommandLine::definition().disable_help_subcommand(true);
        program.build();
        for command in all(&program) {
            let (name, mut command) = (command.get_name().to_owned(), command.term_width(100));
            let (short, long) = (command.render_help().to_string(), command.render_long_help().to_string());
            assert!(short.lines().count() <= 45, "{name} has {} lines:\n{short}", short.lines().count());
            for option in command.get_arguments().filter(|option| !option.is_hide_set()).filter_map(Arg::get_long) {
                assert!(long.contains(&format!("--{option}")), "--{option} in {long}");
            }
            for subcommand in command.get_subcommands().map(Command::get_name) {
                assert_eq!(short.matches(&format!("\n  {subcommand} ")).count(), 1, "{subcommand} in {short}");
            }
            let is_the_program = name == program.get_name();
            assert_eq!(long.find("\nExample") > long.find("\nUsage:"), is_the_program, "{long}");
            let texts = [command.get_long_about(), command.get_after_long_help()];
            for line in texts.into_iter().flatten().map(|text| format!("{text}\n")).collect::<String>().lines() {
                assert!(!line.starts_with(' ') || line.chars().count() <= 80, "too wide for a table in {name}: {line}");
            }
        }
    }

    #[test]
    fn paragraphs_are_joined_and_tables_are_not() {
        let text = "One\nparagraph.\n\nAnother:\n  a  1\n  b  2\nand\nmore";
        assert_eq!(paragraphs(text), "One paragraph.\n\nAnother:\n  a  1\n  b  2\nand more");
    }
}
