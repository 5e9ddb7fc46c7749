//! Repeats this process's `--config` and `--store` in the commands that it suggests, so that they reach the same
//! cluster. This happens on output, because many suggestions are stored by a worker that had other options.

use std::borrow::Cow;
use std::sync::OnceLock;

use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::config::without_password;
use crate::views::{plain, quoted};

const PROGRAM: &str = "esdb-rollout ";

/// What precedes a suggested command, unless it starts its line.
const INTRODUCTIONS: [&str; 4] = ["`", ": ", "&& ", "  "];

/// The subcommands that read no configuration.
const UNCONFIGURED: [&str; 3] = ["rehearse", "sim", "completions"];

/// The subcommands that print a document, whatever `--output` says.
const DOCUMENTS: [&str; 4] = ["report", "policy", "sim", "completions"];

static TYPED: OnceLock<TypedOptions> = OnceLock::new();

struct TypedOptions {
    /// Each option with its quoted value. Those from the environment are left out, because they still apply.
    options: Vec<(&'static str, String)>,
    subcommands: Vec<String>,
    stdout_is_data: bool,
}

/// Remembers the options of this process.
pub(crate) fn remember(definition: &clap::Command, line: &ArgMatches) {
    let Some((name, line)) = line.subcommand() else { return };
    let line = line.subcommand().map_or(line, |(_, inner)| inner);

    let mut options = Vec::new();
    if !UNCONFIGURED.contains(&name) {
        if let Some(file) = typed_value(line, "config") {
            options.push(("--config", plain(&quoted(&file))));
        }
        // `setup` writes its event store into the configuration.
        if let Some(store) = typed_value(line, "store")
            && name != "setup"
        {
            let store = without_password(&store).replace("…@", "");
            options.push(("--store", plain(&quoted(&store))));
        }
    }

    let subcommands = definition.get_subcommands().map(clap::Command::get_name);
    TYPED.get_or_init(|| TypedOptions {
        options,
        subcommands: subcommands.filter(|name| !UNCONFIGURED.contains(name)).map(str::to_owned).collect(),
        stdout_is_data: DOCUMENTS.contains(&name)
            || raw_value(line, "output").is_some_and(|format| !format.eq_ignore_ascii_case("table")),
    });
}

/// An option's value from any source, or `None` if the subcommand has no such option.
fn raw_value(line: &ArgMatches, id: &str) -> Option<String> {
    let Ok(Some(mut values)) = line.try_get_raw(id) else { return None };
    values.next().map(|value| value.to_string_lossy().into_owned())
}

/// An option's value, if it was given on the command line.
fn typed_value(line: &ArgMatches, id: &str) -> Option<String> {
    let value = raw_value(line, id)?;
    let is_typed = line.value_source(id) == Some(ValueSource::CommandLine);
    is_typed.then_some(value)
}

/// Adds the options to every command in a message.
pub(crate) fn complete(text: &str) -> Cow<'_, str> {
    let Some(typed) = TYPED.get().filter(|typed| !typed.options.is_empty()) else { return text.into() };

    let mut completed = String::new();
    let mut copied = 0;
    for (at, _) in text.match_indices(PROGRAM) {
        let end = at + PROGRAM.len();
        let arguments = text[end..].split(['`', '\n']).next().unwrap_or_default();
        let subcommand = arguments.split(|c: char| !c.is_ascii_lowercase()).next().unwrap_or_default();
        if !introduces_a_command(&text[..at]) || !typed.subcommands.iter().any(|name| name == subcommand) {
            continue;
        }

        completed.push_str(&text[copied..end]);
        copied = end;
        for (option, value) in &typed.options {
            if !arguments.contains(option) {
                completed.push_str(&format!("{option} {value} "));
            }
        }
    }
    (completed + &text[copied..]).into()
}

fn introduces_a_command(before: &str) -> bool {
    before.is_empty() || before.ends_with('\n') || INTRODUCTIONS.iter().any(|mark| before.ends_with(mark))
}

/// Whether this process is known to print text for people on stdout, and not JSON or a document.
pub(crate) fn stdout_is_text() -> bool {
    TYPED.get().is_some_and(|typed| !typed.stdout_is_data)
}
