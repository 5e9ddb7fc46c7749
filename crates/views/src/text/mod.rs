//! The vocabulary: screens and tables, codes, commands, and the wording that every other layer shares.

mod ansi;
pub mod attribution;
pub(crate) mod audience;
pub(crate) mod codes;
pub(crate) mod commands;
pub mod gate;
pub(crate) mod line;
pub mod operation;
pub(crate) mod repair;
pub mod screen;
pub(crate) mod server_versions;
pub(crate) mod suggestion;

use crate::domain::ids::NodeName;
use crate::domain::words::shell_word;
use crate::event::Role;

/// Joins node names with commas.
pub(crate) fn names(nodes: &[NodeName]) -> String {
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

/// Makes text safe for one line of a terminal: removes ANSI escape sequences and replaces other control characters with
/// `·`. Anyone who can append an event could otherwise control the terminal that shows it.
pub fn plain(text: &str) -> String {
    // Bidirectional embeddings, overrides and isolates. Right-to-left letters are shown correctly without them.
    let reorders = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    ansi::strip(text).chars().map(|c| if c.is_control() || reorders(c) { '·' } else { c }).collect()
}

/// Quotes a word for a POSIX shell, if it needs quoting.
pub fn quoted(word: &str) -> String {
    shell_word(word)
}

/// Formats a duration compactly: `42s`, `3m07s`, `2h05m`.
pub fn short_seconds(seconds: f64) -> String {
    let whole = seconds.max(0.0).round() as u64;
    match (whole / 3600, whole / 60 % 60, whole % 60) {
        (0, 0, s) => format!("{s}s"),
        (0, m, s) => format!("{m}m{s:02}s"),
        (h, m, _) => format!("{h}h{m:02}m"),
    }
}

/// Formats the time from `since` to `until`. With `or_earlier`, the period may have begun before `since`.
pub(crate) fn length(since: jiff::Timestamp, or_earlier: bool, until: jiff::Timestamp) -> String {
    format!("{}{}", if or_earlier { "at least " } else { "" }, short_seconds(seconds_between(since, until)))
}

/// Seconds from `a` to `b`. The result is clamped at zero because the clocks of different writers can disagree.
pub(crate) fn seconds_between(a: jiff::Timestamp, b: jiff::Timestamp) -> f64 {
    crate::lifecycle::state::round_ms(b.duration_since(a).as_secs_f64().max(0.0))
}

pub(crate) fn role_word(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::ReadOnlyReplica => "replica",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_escape_sequences_and_with_other_control_characters_as_dots() {
        let row = vec!["esdb-\u{1b}[31m1\u{202e}", "é"];
        assert_eq!(screen::Screen::of_table(&["NODE", "ROLE"], [row]).to_string(), "NODE     ROLE\nesdb-1·  é\n");
    }

    #[test]
    fn durations_are_formatted_compactly() {
        for (seconds, text) in [(0.4, "0s"), (59.6, "1m00s"), (187.0, "3m07s"), (7500.0, "2h05m"), (-3.0, "0s")] {
            assert_eq!(short_seconds(seconds), text);
        }
    }
}
