//! Formatting of text, names and times for the report.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use maud::{Html, html};

use crate::views::attribution::Attribution;
use crate::views::plain;

/// Removes ANSI escape sequences from HTML, and replaces bidirectional overrides and all control characters except line
/// breaks. Otherwise, anyone who can append an event could reorder or hide other text.
pub fn sanitize(html: &str) -> String {
    let shown = |c: char| match c {
        '\r' => None,
        '\t' => Some(' '),
        c => Some(c),
    };
    let html: String = html.chars().filter_map(shown).collect();

    // Each piece of text is cleaned separately, so that removing an escape sequence never removes markup along with it.
    let clean = |line: &str| line.split_inclusive(['<', '>']).map(plain).collect::<String>();
    html.split('\n').map(clean).collect::<Vec<_>>().join("\n")
}

/// Converts an event type to words, such as `Instance stop requested`.
pub fn words(type_name: &str) -> String {
    let mut words = String::with_capacity(type_name.len() + 8);
    let mut before = ' ';
    for c in type_name.chars() {
        if c.is_uppercase() && before.is_lowercase() {
            words.push(' ');
        }
        if words.is_empty() {
            words.extend(c.to_uppercase())
        } else {
            words.extend(c.to_lowercase())
        }
        before = c;
    }
    words
}

/// Capitalises the first letter, unless the text starts with an identifier such as `esdb-2`. A name can look like a
/// word, so do not pass a message that may start with the name of a node or a user.
pub fn capitalize(text: &str) -> String {
    let word = text.split([' ', ',', ':', ';']).next().unwrap_or_default();
    match text.chars().next() {
        Some(first) if word.chars().all(|c| c.is_ascii_lowercase()) => {
            first.to_uppercase().chain(text.chars().skip(1)).collect()
        }
        Some(_) | None => text.to_owned(),
    }
}

/// Renders a remedy. Its only markup is a pair of backticks around code.
pub fn remedy(text: &str) -> Html {
    let text = capitalize(text);
    let mut rest = text.as_str();
    let mut parts = Vec::new();
    while let [before, code, after] = rest.splitn(3, '`').collect::<Vec<_>>()[..] {
        parts.push((before, code));
        rest = after;
    }
    html! { @for (before, code) in parts { (before) code { (code) } } (rest) }
}

/// Renders a user's text as a quotation, preserving line breaks.
pub fn quotation(words: &str) -> Html {
    html! { q.said { (words) } }
}

/// Renders who has done something, with the origin unless that confirms their name.
pub fn who(attribution: Attribution<'_>) -> Html {
    html! { bdi { (attribution.brief()) } }
}

fn day(at: &ZonedDateTime) -> String {
    at.strftime("%-d %B %Y").to_string()
}

fn time(at: &ZonedDateTime) -> String {
    at.strftime("%H:%M:%S").to_string()
}

fn utc(at: Timestamp) -> ZonedDateTime {
    at.to_zoned_datetime(TimeZone::UTC)
}

/// The date in UTC.
pub fn utc_day(at: Timestamp) -> String {
    day(&utc(at))
}

/// The time of day in UTC.
pub fn utc_time(at: Timestamp) -> Html {
    html! { time datetime=(at) { (time(&utc(at))) } }
}

/// The time of day in UTC, with the date if it differs from that of `began`.
pub fn since(began: Timestamp, at: Timestamp) -> Html {
    html! { @if utc_day(at) == utc_day(began) { (utc_time(at)) } @else { (moment(at)) } }
}

/// The date and time in UTC.
pub fn moment(at: Timestamp) -> Html {
    html! { time datetime=(at) { (utc_day(at)) ", " (time(&utc(at))) } }
}

/// A time range in `zone`. The end includes its date only if that differs from the start's.
pub fn span(from: Timestamp, to: Option<Timestamp>, zone: &TimeZone) -> Html {
    let began = from.to_zoned_datetime(zone.clone());
    html! {
        time datetime=(from) { (day(&began)) ", " (time(&began)) }
        @if let Some(to) = to {
            @let ended = to.to_zoned_datetime(zone.clone());
            " to "
            time datetime=(to) { @if day(&ended) != day(&began) { (day(&ended)) ", " } (time(&ended)) }
        }
    }
}

/// Joins names as `a, b and c`.
pub fn list(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [all @ .., last] => format!("{} and {last}", all.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_in_backticks_is_code() {
        let table = [
            ("wait: `until a; do b, c. d; done`", "Wait: <code>until a; do b, c. d; done</code>"),
            (
                "see `history 1` or `list`; fix <that>",
                "See <code>history 1</code> or <code>list</code>; fix &lt;that&gt;",
            ),
            ("the script printed: aws ec2 terminate-instances", "The script printed: aws ec2 terminate-instances"),
            ("a lone ` is none", "A lone ` is none"),
        ];
        for (text, shown) in table {
            assert_eq!(remedy(text).into_string(), shown);
        }
    }

    #[test]
    fn control_characters_cannot_reorder_or_hide_text() {
        assert_eq!(sanitize("a\u{202e}b\u{2066}c\u{1b}[2J\u{7}\r\n\tשלום"), "a·b·c·\n שלום");
        assert_eq!(sanitize("<q>\u{1b}[31mred\u{1b}[</q><q>\u{1b}]0;</q>\u{7}"), "<q>red·[</q><q>·]0;</q>·");
    }

    #[test]
    fn a_range_across_midnight_shows_both_dates() {
        let (from, to) = ("2026-12-20T23:30:00Z".parse().unwrap(), "2026-12-21T00:10:00Z".parse().unwrap());
        let shown = |zone| {
            let html = span(from, Some(to), &zone).into_string();
            html.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect::<String>()
        };
        assert_eq!(shown(TimeZone::UTC), "20 December 2026, 23:30:00 to 21 December 2026, 00:10:00");
        assert_eq!(shown(TimeZone::get("Europe/Madrid").unwrap()), "21 December 2026, 00:30:00 to 01:10:00");
    }
}
