//! Reads the text files that the program loads whole: the configuration, credentials, secrets and tokens.
//!
//! Windows editors start UTF-8 with a byte-order mark, and PowerShell's `>` writes UTF-16, so both are accepted.
//! Values may also arrive in quotes, because not every reader of an environment file strips them.

use std::io::{self, Read};
use std::path::Path;

use crate::esdb::file;

/// The size limit of a file, in MiB. It leaves room for thousands of clusters, and bounds the parser's memory use.
pub(super) const MAX_FILE_MIB: usize = 4;

/// The remedy for a file that [`decode`] rejects.
pub(crate) const REMEDY: &str = "save it as UTF-8";

/// Reads a whole file, which may be [a variable](file). Fails if it is larger than [`MAX_FILE_MIB`].
///
/// The limit applies to the bytes read, because pipes and devices such as `/dev/zero` report no size.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_limited(file::open(path)?, MAX_FILE_MIB, || format!("the file exceeds the limit of {MAX_FILE_MIB} MiB"))
}

/// Describes a failed [`read`], to complete the sentence "expected …, found …".
pub(super) fn unreadable(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file".into(),
        _ => format!("an unreadable file ({error})"),
    }
}

/// Reads `source` to its end, and stops as soon as it exceeds `limit_mib`.
///
/// # Errors
/// Fails if reading does, or with the message `too_large` if the limit is exceeded.
pub(crate) fn read_limited(
    source: impl Read,
    limit_mib: usize,
    too_large: impl FnOnce() -> String,
) -> io::Result<Vec<u8>> {
    let limit = limit_mib << 20;
    let mut bytes = Vec::new();
    if source.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, too_large()));
    }
    Ok(bytes)
}

/// Decodes the contents of a file as UTF-8, or as its byte-order mark says.
///
/// # Errors
/// Returns a description of the encoding problem. It quotes none of the contents, which may be secret.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-32, and UTF-16 without a mark, decode to text with zero bytes.
    let is_wrong = |c: char| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_wrong)) {
        Some(index) => Err(format!("line {} in another encoding", index + 1)),
        None => Ok(text.into_owned()),
    }
}

/// Strips surrounding spaces and quotes, which are never part of an address, name or path.
pub(crate) fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let inner = ['"', '\'', '`'].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    inner.map_or(value, str::trim)
}

/// Whether `value` is enclosed in quotes.
pub(crate) fn is_quoted(value: &str) -> bool {
    unquoted(value) != value.trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_matching_quotes_are_stripped() {
        for typed in ["a b", " a b\n", "'a b'", "\"a b\" ", "` a b`"] {
            assert_eq!(unquoted(typed), "a b", "{typed}");
        }
        for other in ["'a", "a'", "'a\"", "'", ""] {
            assert_eq!(unquoted(other), other);
        }
    }

    #[test]
    fn decodes_utf8_and_marked_utf16() {
        let text = "a = \"ü€😀\"\r\n";
        let units = |of: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(of).collect::<Vec<u8>>();
        let (le, be) = (units(u16::to_le_bytes), units(u16::to_be_bytes));
        let marked = |mark: &[u8], bytes: &[u8]| [mark, bytes].concat();
        let table = [
            text.as_bytes().to_vec(),
            marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
            marked(&[0xff, 0xfe], &le),
            marked(&[0xfe, 0xff], &be),
        ];
        for bytes in table {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"a = 1\nb = \"\xfc\""), Err("line 2 in another encoding".to_owned()));

        let utf32 = b"\xff\xfe\0\0a\0\0\0";
        let truncated = marked(&[0xff, 0xfe], &le[..3]);
        for bytes in [&le[..], &be, utf32, &truncated] {
            assert_eq!(decode(bytes), Err("line 1 in another encoding".to_owned()), "{bytes:x?}");
        }
    }
}
