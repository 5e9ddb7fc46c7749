//! The vocabulary: screens and tables, codes, commands, and the wording that every other layer shares.

mod ansi;
pub mod attribution;
pub(crate) mod codes;
pub(crate) mod commands;
pub mod gate;
pub mod operation;
pub(crate) mod repair;
pub mod screen;
pub(crate) mod server_versions;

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
    ansi::strip(text).chars().map(|c| if c.is_control() { '·' } else { c }).collect()
}

/// Quotes a word for a POSIX shell, if it needs quoting.
pub fn quoted(word: &str) -> String {
    shell_word(word)
}

/// Formats rows as aligned columns that are two spaces apart, without trailing whitespace.
pub fn columns(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| plain(cell)).collect()).collect();
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        for (i, cell) in row.iter().enumerate() {
            let width = cell.chars().count();
            match widths.get_mut(i) {
                Some(known) => *known = (*known).max(width),
                None => widths.push(width),
            }
        }
    }

    let mut text = String::new();
    for row in &rows {
        let line: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        text.push_str(line.join("  ").trim_end());
        text.push('\n');
    }
    text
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
        let rows = [vec!["NODE".into(), "ROLE".into()], vec!["esdb-\u{1b}[31m1\u{7}".into(), "é".into()]];
        assert_eq!(columns(&rows), "NODE     ROLE\nesdb-1·  é\n");
    }

    #[test]
    fn durations_are_formatted_compactly() {
        for (seconds, text) in [(0.4, "0s"), (59.6, "1m00s"), (187.0, "3m07s"), (7500.0, "2h05m"), (-3.0, "0s")] {
            assert_eq!(short_seconds(seconds), text);
        }
    }
}
