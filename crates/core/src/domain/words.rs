//! Formatting of counts, sizes and quoted text for messages.

/// Formats a count with its noun: `1 voter`, `3 voters`.
pub fn count(number: usize, of: &str) -> String {
    format!("{number} {of}{}", if number == 1 { "" } else { "s" })
}

/// Prepares text from a script or a service for use in a remedy, where backticks would mark a command to run.
pub fn without_code(text: &str) -> String {
    text.replace('`', "'")
}

/// Quotes a word for a POSIX shell, if it needs quoting. Every printed command uses this function. A backtick is written
/// as an escape sequence, because it would end the command in a remedy.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:,=@+%".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''").replace('`', r#"'"$(printf '\140')"'"#))
    }
}

/// Joins items with commas, as for `--nodes`. A comma within an item becomes `\,`.
pub fn comma_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().map(|item| item.as_ref().replace(',', r"\,")).collect::<Vec<_>>().join(",")
}

/// The items of a [`comma_list`].
pub fn list_items(list: &str) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for part in list.split(',') {
        match items.last_mut().filter(|item| item.ends_with('\\')) {
            Some(item) => item.replace_range(item.len() - 1.., &format!(",{part}")),
            None => items.push(part.to_owned()),
        }
    }
    items
}

/// Restates an error of serde in the terms of JSON, without Rust's type names and without the position.
pub fn json_error(error: &dyn std::fmt::Display) -> String {
    let message = error.to_string();
    let message = match message.rsplit_once(" at line ") {
        Some((without_position, _)) => without_position,
        None => &message,
    };

    let markers = ["invalid type: ", "invalid value: ", "invalid length "];
    let mismatch = markers.into_iter().find_map(|marker| restate_mismatch(message, marker));
    mismatch.unwrap_or_else(|| message.to_owned())
}

/// Restates a message of the form `{field}{marker}{found}, expected {wanted}`. Returns `None` for any other message.
fn restate_mismatch(message: &str, marker: &str) -> Option<String> {
    let (field, rest) = message.split_once(marker)?;
    let (found, wanted) = rest.rsplit_once(", expected ")?;
    let found = match found {
        _ if marker == "invalid length " => "a list",
        "sequence" => "a list",
        "map" => "an object",
        _ => found.strip_prefix("string ").or_else(|| found.split('`').nth(1)).unwrap_or(found),
    };
    Some(format!("{field}expected {}, found {found}", json_type(wanted)))
}

/// Translates what serde says that it expected.
pub(crate) fn json_type(wanted: &str) -> &str {
    match wanted {
        "f64" => "a number",
        "u32" | "u64" | "i32" => "a whole number",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        "struct Window" => "an object with cron, minutes and timeZone",
        _ if wanted == "a map" || wanted.starts_with("struct ") => "an object",
        _ => wanted,
    }
}

/// Formats an amount of data in decimal units: `512 B`, `1.5 kB`, `11.2 MB`, `2.0 GB`.
pub(crate) fn size(bytes: i64) -> String {
    match bytes {
        ..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        _ => megabytes_or_gigabytes(bytes),
    }
}

/// Like [`size`], but never uses a unit below megabytes.
pub(crate) fn megabytes_or_gigabytes(bytes: i64) -> String {
    let (unit, name) = if bytes < 1_000_000_000 { (1e6, "MB") } else { (1e9, "GB") };
    format!("{:.1} {name}", bytes as f64 / unit)
}

/// Removes whitespace from both ends, and the invisible characters that text copied from a web page can have there.
pub(crate) fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || ['\u{feff}', '\u{200b}'].contains(&c))
}

/// Shortens a text to `max` characters and an ellipsis.
pub(crate) fn truncate(text: &str, max: usize) -> String {
    match text.char_indices().nth(max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// A value as an error quotes it.
pub(crate) fn quoted_json(value: &serde_json::Value) -> String {
    truncate(&value.to_string(), 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_of_one_is_singular() {
        assert_eq!([0, 1, 2].map(|n| count(n, "disk")), ["0 disks", "1 disk", "2 disks"]);
    }

    #[test]
    fn sizes_use_decimal_units() {
        assert_eq!([999, 1_500, 11_234_250, 1_000_000_000].map(size), ["999 B", "1.5 kB", "11.2 MB", "1.0 GB"]);
    }
}
