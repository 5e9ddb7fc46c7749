//! Reads the text files that the program loads whole: the configuration, credentials, secrets and tokens.
//!
//! Windows editors start UTF-8 with a byte-order mark, and PowerShell's `>` writes UTF-16, so both are accepted.
//! Values may also arrive in quotes, because not every reader of an environment file strips them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The size limit of a file, in MiB. It leaves room for thousands of clusters, and bounds the parser's memory use.
pub(super) const MAX_FILE_MIB: usize = 4;

/// The remedy for a file that [`decode`] rejects.
pub(crate) const REMEDY: &str = "save it as UTF-8";

/// Reads a whole file like [`std::fs::read`], but fails if it is larger than [`MAX_FILE_MIB`].
///
/// The limit applies to the bytes read, because pipes and devices such as `/dev/zero` report no size.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_limited(File::open(path)?, MAX_FILE_MIB, || format!("the file exceeds the limit of {MAX_FILE_MIB} MiB"))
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

/// Decodes the contents of a file as UTF-8 or UTF-16.
///
/// # Errors
/// Returns a description of the encoding problem. It quotes none of the contents, which may be secret.
pub(crate) fn decode(bytes: Vec<u8>) -> Result<String, String> {
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // UTF-16 without a byte-order mark. The first character is ASCII, so its zero byte shows the byte order.
        [1..=u8::MAX, 0, ..] => decode_utf16(&bytes, u16::from_le_bytes),
        [0, 1..=u8::MAX, ..] => decode_utf16(&bytes, u16::from_be_bytes),
        _ => decode_utf8(bytes),
    }
}

fn decode_utf16(bytes: &[u8], code_unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    let code_units: Vec<u16> = pairs.iter().map(|pair| code_unit(*pair)).collect();
    match String::from_utf16(&code_units) {
        Ok(text) if odd_byte.is_empty() && !text.contains('\0') => Ok(text),
        _ => Err("invalid UTF-16".to_owned()),
    }
}

fn decode_utf8(bytes: Vec<u8>) -> Result<String, String> {
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text)),
        Err(error) => {
            let valid_part = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = valid_part.iter().filter(|byte| **byte == b'\n').count() + 1;
            Err(format!("line {line} in another encoding"))
        }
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
    fn decodes_utf8_and_utf16_with_or_without_a_byte_order_mark() {
        let text = "a = \"ü€😀\"\r\n";
        let units = |of: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(of).collect::<Vec<u8>>();
        let (le, be) = (units(u16::to_le_bytes), units(u16::to_be_bytes));
        let marked = |mark: &[u8], bytes: &[u8]| [mark, bytes].concat();
        let table = [
            text.as_bytes().to_vec(),
            marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
            marked(&[0xff, 0xfe], &le),
            marked(&[0xfe, 0xff], &be),
            le.clone(),
            be,
        ];
        for bytes in table {
            assert_eq!(decode(bytes.clone()).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(b"a = 1\nb = \"\xfc\"".to_vec()), Err("line 2 in another encoding".to_owned()));
        assert_eq!(decode(marked(&[0xff, 0xfe], &le[..3])), Err("invalid UTF-16".to_owned()));
        assert!(decode(b"\xff\xfe\0\0a\0\0\0".to_vec()).is_err(), "UTF-32");
    }
}
