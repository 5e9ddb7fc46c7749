//! The options `--by` and `--why`.

use clap::Args;
use clap::builder::{StringValueParser, TypedValueParser};

use crate::codec::free_text;

/// The requester and the reason, which are recorded with a command.
#[derive(Args, Clone, Debug, Default)]
pub struct ByAndWhy {
    /// Name to record as the requester, next to your own
    #[arg(long, value_name = "WHO", env = name_variable(), hide_env_values = true, value_parser = shortened())]
    pub by: Option<String>,
    /// Reason to record in the update's history
    #[arg(long, value_name = "TEXT", value_parser = shortened())]
    pub why: Option<String>,
}

/// Under `sudo`, `USER` is the same for everybody.
fn name_variable() -> &'static str {
    if std::env::var_os("SUDO_USER").is_some_and(|name| !name.is_empty()) { "SUDO_USER" } else { "USER" }
}

/// Stores no more than every reader keeps.
fn shortened() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| free_text(&text))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn a_long_reason_is_cut_before_it_is_stored() {
        let line =
            ByAndWhy::augment_args(Command::new("test")).get_matches_from(["test", "--why", &"é".repeat(70_000)]);
        assert_eq!(ByAndWhy::from_arg_matches(&line).unwrap().why, Some("é".repeat(2_000) + "…"));
    }
}
