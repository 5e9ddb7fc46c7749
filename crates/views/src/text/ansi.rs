//! Removes ANSI escape sequences, such as colours, from command output and user input.
//!
//! Only complete sequences are removed. A terminal emulator's parser would also discard everything after an
//! unterminated one, which would let a `--why` hide the rest of its line.

const ESC: char = '\u{1b}';
const BEL: char = '\u{7}';

/// Returns `text` without its complete escape sequences. A stray `ESC` is kept.
pub(crate) fn strip(text: &str) -> String {
    let mut stripped = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(ESC) {
        stripped.push_str(before);
        match skip_sequence(after) {
            Some(after_sequence) => rest = after_sequence,
            None => {
                stripped.push(ESC);
                rest = after;
            }
        }
    }
    stripped + rest
}

/// Given the text that follows an `ESC`, returns the text after the sequence, or `None` if the sequence is incomplete.
fn skip_sequence(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    let kind = chars.next()?;
    let rest = chars.as_str();
    match kind {
        // Control sequence: colours, cursor movement, erasing.
        '[' => rest
            .trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, ';' | ':' | '?'))
            .strip_prefix(|c: char| matches!(c, '@'..='~')),
        // Operating system command: window titles and hyperlinks.
        ']' => {
            let end = rest.find([BEL, ESC])?;
            let terminator = &rest[end..];
            terminator.strip_prefix(BEL).or_else(|| terminator.strip_prefix("\u{1b}\\"))
        }
        // Character set selection, which `tput sgr0` prints.
        '(' | ')' => rest.strip_prefix(|c: char| c.is_ascii_alphanumeric()),
        // Save or restore the cursor, move it by one line, or reset the terminal.
        '7' | '8' | 'D' | 'E' | 'M' | 'c' => Some(rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_sequences_are_removed_and_incomplete_ones_hide_nothing() {
        for (text, stripped) in [
            ("\x1b[1;31mE:\x1b[0m disk full", "E: disk full"),
            ("\x1b[38:5:196mé\x1b(B\x1b[m", "é"),
            ("\x1b7\x1b[?25l\x1b[2K50%\x1b8", "50%"),
            ("\x1b]8;;https://example.com\x1b\\link\x1b]8;;\x07", "link"),
            ("\x1b]0;title; NOT RUNNING: esdb-2", "\x1b]0;title; NOT RUNNING: esdb-2"),
            ("cut off \x1b[3", "cut off \x1b[3"),
            ("\x1b\x1b[0mé\x1b", "\x1bé\x1b"),
        ] {
            assert_eq!(strip(text), stripped, "{text:?}");
        }
    }
}
