//! Formatting of counts, sizes and quoted text for messages.

pub use super::compat::counted;

/// Formats a count with its noun: `1 voter`, `3 voters`.
pub fn count(number: usize, of: &str) -> String {
    format!("{number} {of}{}", if number == 1 { "" } else { "s" })
}

/// Prepares text from a script or a service for use in a remedy, where backticks would mark a command to run.
pub fn without_code(text: &str) -> String {
    text.replace('`', "'")
}

/// Quotes a word for a POSIX shell, if it needs quoting.
#[doc(hidden)]
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:,=@+%".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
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
