//! Quotes the start of a remote response, without the secrets of its request. Error pages often repeat the request.

/// The most characters that are quoted.
const MAX_CHARS: usize = 300;

/// A shorter part of a secret is hidden only where it is a whole word, because ordinary words may contain it.
const DISTINCTIVE_BYTES: usize = 6;

/// The start of `response`, with `…` in place of `secrets`.
///
/// A page may escape a secret's punctuation for a URL, HTML or JSON, so each run of letters and digits is hidden by
/// itself, in either letter case.
pub fn excerpt(response: &str, secrets: &[String]) -> String {
    let parts = secrets.iter().flat_map(|secret| secret.split(|c: char| !c.is_alphanumeric()));
    let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();

    let response = response.trim();
    let mut quoted = Vec::new();
    let mut hidden_until = 0;
    for (at, character) in response.char_indices() {
        let secret_end = end_of_secret(response, at, &parts);
        if at >= hidden_until {
            quoted.push(if secret_end.is_some() { '…' } else { character });
        }
        if let Some(end) = secret_end {
            hidden_until = hidden_until.max(end);
        }
        if quoted.len() == MAX_CHARS {
            break;
        }
    }
    quoted.into_iter().collect()
}

/// The end of the longest part of a secret that starts at byte `at` of `response`, if one starts there.
fn end_of_secret(response: &str, at: usize, parts: &[&str]) -> Option<usize> {
    let (before, rest) = response.split_at(at);
    let follows_an_escape = matches!(before.as_bytes(), [.., b'%', _, _] | [.., b'\\', b'u', _, _, _, _]);
    let starts_a_word = follows_an_escape || !before.ends_with(char::is_alphanumeric);

    let starts_here = |part: &str| {
        let Some((start, after)) = rest.split_at_checked(part.len()) else { return false };
        let is_word = starts_a_word && !after.starts_with(char::is_alphanumeric);
        start.eq_ignore_ascii_case(part) && (is_word || part.len() >= DISTINCTIVE_BYTES)
    };
    parts.iter().filter(|part| starts_here(part)).map(|part| at + part.len()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_hidden_in_any_encoding_and_at_the_cut() {
        let secrets = ["/in/Ab1+topsecret".to_owned()];
        for (response, expected) in [
            ("invalid path /in/Ab1+topsecret", "invalid path /…/…+…"),
            ("%2Fin%2Fab1%2BTOPSECRET", "%2F…%2F…%2B…"),
            (r"&#x2F;in\u002fAb1 étopsecrets", r"&#x2F;…\u002f… é…s"),
            (&format!("{}topsecret and more", "x".repeat(296)), &format!("{}… an", "x".repeat(296))),
        ] {
            assert_eq!(excerpt(response, &secrets), expected);
        }
    }
}
