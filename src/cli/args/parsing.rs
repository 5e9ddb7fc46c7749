//! Extensions to clap: lenient values, and errors for empty options.

use clap::builder::{OsStr, Resettable};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};

use crate::cli::args::help;
use crate::config::text::unquoted;

/// Applies lenient parsing and the two levels of help to a command and its subcommands.
pub(crate) fn customise(command: clap::Command) -> clap::Command {
    lenient(command).mut_subcommands(help::split)
}

/// Makes option values case-insensitive and cleans up environment variables, in all subcommands.
fn lenient(command: clap::Command) -> clap::Command {
    let in_any_case = |option: Arg| if option.get_action().takes_values() { option.ignore_case(true) } else { option };
    command.mut_args(|option| clean_env_value(in_any_case(option))).mut_subcommands(lenient)
}

/// Treats an option's empty environment variable as unset, and strips quotes that an environment file left in it.
fn clean_env_value(option: Arg) -> Arg {
    let Some(value) = option.get_env().and_then(std::env::var_os) else { return option };
    let Some(value) = value.to_str() else { return option };

    let intended = unquoted(value);
    if intended.is_empty() {
        return option.env(Resettable::<OsStr>::Reset);
    }
    if intended == value {
        return option;
    }

    let intended: &'static str = String::from(intended).leak();
    option.env(Resettable::<OsStr>::Reset).default_value(intended).hide_default_value(true)
}

/// Rejects empty option values. They usually come from an unset shell variable, and ignoring the option would change
/// what the command does.
pub(crate) fn reject_empty_values(command: &clap::Command, line: &ArgMatches) -> Result<(), clap::Error> {
    for option in command.get_arguments().filter(|option| !["by", "why"].contains(&option.get_id().as_str())) {
        let id = option.get_id().as_str();
        if has_empty_typed_value(line, id) {
            let name = match option.get_long() {
                Some(long) => format!("--{long}"),
                None => id.to_uppercase(),
            };
            let text = format!(
                "empty value for {name}; if it comes from a shell variable such as $TYPE, check that it is set"
            );
            return Err(clap::Error::raw(ErrorKind::InvalidValue, text));
        }
    }

    if let Some((name, options)) = line.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        return reject_empty_values(subcommand, options);
    }
    Ok(())
}

fn has_empty_typed_value(line: &ArgMatches, id: &str) -> bool {
    let is_typed = line.value_source(id) == Some(ValueSource::CommandLine);
    let mut values = line.get_raw(id).into_iter().flatten();
    is_typed && values.any(|value| value.to_string_lossy().trim().is_empty())
}

#[cfg(test)]
mod tests {
    use crate::cli::command_line::CommandLine;

    #[test]
    fn an_empty_option_value_is_an_error() {
        for line in [
            ["start", "--target-type", ""],
            ["start", "--nodes", "a, "],
            ["plan", "--plan-digest", " "],
            ["list", "--cluster", ""],
        ] {
            let error = CommandLine::read_from(["esdb-rollout"].iter().chain(&line)).unwrap_err();
            assert!(error.to_string().contains(&format!("empty value for {}; if it comes from", line[1])), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
        assert!(CommandLine::read_from(["x", "start", "--target-type", "t", "--why", ""]).is_ok());
        assert!(CommandLine::read_from(["x", "start", "--on-failure", "ROLLBACKNODE", "--output", "JSON"]).is_ok());
    }
}
