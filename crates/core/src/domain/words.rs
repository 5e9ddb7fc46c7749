//! Formatting of counts and sizes for messages.

/// Formats a count with its noun: `1 voter`, `3 voters`.
pub fn count(number: usize, of: &str) -> String {
    format!("{number} {of}{}", if number == 1 { "" } else { "s" })
}

/// The nouns that older releases put in the plural even for a count of one.
const ALWAYS_PLURAL: [&str; 4] = ["voter", "voting member", "core", "thread"];

/// Corrects the plural in a preflight finding of an older release: `1 voters` becomes `1 voter`. Current findings need no
/// correction, so this function is kept only for API compatibility.
pub fn counted(text: &str) -> String {
    let singularize = |shown: String, of: &&str| shown.replace(&format!(" 1 {of}s"), &format!(" 1 {of}"));
    ALWAYS_PLURAL.iter().fold(format!(" {text}"), singularize).split_off(1)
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
        for (found, shown) in [
            ("1 voters", "1 voter"),
            ("1 voting members, 3 configured", "1 voting member, 3 configured"),
            ("esdb-1 has 1 cores with 1 threads each", "esdb-1 has 1 core with 1 thread each"),
            ("11 voters", "11 voters"),
            ("1 voter", "1 voter"),
        ] {
            assert_eq!(counted(found), shown);
        }
    }

    #[test]
    fn sizes_use_decimal_units() {
        assert_eq!([999, 1_500, 11_234_250, 1_000_000_000].map(size), ["999 B", "1.5 kB", "11.2 MB", "1.0 GB"]);
    }
}
