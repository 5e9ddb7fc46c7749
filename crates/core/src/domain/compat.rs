//! Released items that the program itself no longer uses.

use super::scavenge::{Scavenged, reclaimed};

/// The nouns that older releases put in the plural even for a count of one.
const ALWAYS_PLURAL: [&str; 4] = ["voter", "voting member", "core", "thread"];

/// Corrects the plural in a preflight finding of an older release: `1 voters` becomes `1 voter`.
pub fn counted(text: &str) -> String {
    // The leading space lets a count at the start of the text match too.
    let mut padded = format!(" {text}");
    for noun in ALWAYS_PLURAL {
        padded = padded.replace(&format!(" 1 {noun}s"), &format!(" 1 {noun}"));
    }
    padded.split_off(1)
}

impl Scavenged {
    /// Formats the reclaimed disk space: `reclaimed 0.2 MB`.
    pub fn won(&self) -> String {
        reclaimed(self.space_saved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plural_after_one_is_corrected() {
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
}
