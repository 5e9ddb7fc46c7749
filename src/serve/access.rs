//! Authenticates API requests.
//!
//! With a token file, every request needs a bearer token. The token goes in a header, because another site cannot make
//! a browser send that header. Without a token file, the server listens only on loopback, and serves only the metrics,
//! because it cannot recognise every proxy or tell local users apart. It refuses them to the proxies that it does
//! recognise and, to prevent DNS rebinding, if the `Host` is not a loopback name.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, FORWARDED, HOST, VIA, WWW_AUTHENTICATE};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use sha2::{Digest, Sha256};

use super::permissions::{Caller, Permission};
use super::problem::ApiProblem;
use crate::config::{SecretFile, text};

/// Minimum token length. Sixteen random characters cannot be guessed.
const MIN_TOKEN_LEN: usize = 16;

/// The remedy for an invalid token file.
const EXAMPLE: &str = "use lines such as: ada steer,start,approve TOKEN";

/// The tokens that the server accepts, each with a name and permissions.
#[derive(Debug, Default)]
pub struct Access {
    /// Empty without a token file.
    tokens: Vec<Token>,
}

/// A token. It is stored as a digest, so that the timing of a comparison reveals nothing about the token.
#[derive(Debug, PartialEq, Eq)]
struct Token {
    digest: [u8; 32],
    caller: Caller,
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

impl Access {
    /// Loads the access rules for a server that listens on `listen`.
    ///
    /// # Errors
    /// Fails if the token file is invalid, or if there is none and `listen` is not a loopback address. The message
    /// includes a remedy.
    pub fn new(listen: SocketAddr, tokens: Option<&Path>) -> Result<Self, String> {
        let Some(path) = tokens else {
            if listen.ip().is_loopback() {
                return Ok(Self::default());
            }
            return Err(format!(
                "--listen {listen}: this address is reachable from other hosts, so it requires authentication; \
                 add --tokens FILE, or listen on 127.0.0.1:{}",
                listen.port()
            ));
        };

        let file = SecretFile::new("--tokens", path);
        let bytes = text::read(path).map_err(|e| format!("{file}: cannot read the file: {e}; {}", file.remedy()))?;
        let text = text::decode(&bytes).map_err(|found| format!("{file}: {found}; {}", text::REMEDY))?;
        let tokens = parse_tokens(&text).map_err(|error| file.invalid_contents(&error))?;
        Ok(Self { tokens })
    }

    /// Creates access rules for a single user who has every permission.
    pub fn for_one(name: &str, token: &str) -> Self {
        let caller = Caller::new(name, Permission::ALL);
        Self { tokens: vec![Token { digest: digest(token), caller }] }
    }

    pub(super) fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    fn caller(&self, headers: &HeaderMap) -> Result<Caller, ApiProblem> {
        if !self.has_tokens() {
            return Err(unauthorized(
                "the API requires a token, but this worker has none",
                "start the worker with --tokens FILE (docs/how-to/web-page.md#add-tokens)",
            ));
        }

        let Some(token) = bearer_token(headers) else {
            return Err(unauthorized(
                "authentication required",
                "send a token from the worker's --tokens file: `Authorization: Bearer TOKEN`",
            ));
        };

        let digest = digest(token);
        match self.tokens.iter().find(|known| known.digest == digest) {
            Some(known) => Ok(known.caller.clone()),
            None => Err(unauthorized(
                "invalid token",
                "use a token from the worker's --tokens file, which is read only at startup",
            )),
        }
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn unauthorized(error: &str, remedy: &str) -> ApiProblem {
    ApiProblem::new(StatusCode::UNAUTHORIZED, error, remedy)
}

/// The separators that are accepted between permissions.
const PERMISSION_SEPARATORS: [char; 6] = [',', ';', '/', '|', '+', '&'];

/// Parses a token file. Each line has a name, permissions and a token, and may end with a comment. Errors never quote a
/// line, because it contains a secret.
fn parse_tokens(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens: Vec<Token> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }

        let words = words_before_comment(line);
        let [name, permission_words @ .., token] = words.as_slice() else {
            return Err(format!("line {number} does not have a name, permissions and a token; {EXAMPLE}"));
        };
        let Some(permissions) = parse_permissions(permission_words) else {
            if (1..permission_words.len()).any(|first| parse_permissions(&permission_words[first..]).is_some()) {
                return Err(format!("line {number} has a space in its name, or an unknown permission; {EXAMPLE}"));
            }
            let all = Permission::ALL.map(Permission::name).join(", ");
            return Err(format!("line {number} has missing or unknown permissions (valid: {all}); {EXAMPLE}"));
        };
        // Both are left over from a quoted or escaped file, so the token's owner would send another text.
        if token.ends_with(['"', '\'', '`']) || token.contains(r"\n") {
            return Err(format!(r"the token on line {number} ends with a quote, or contains \n; {EXAMPLE}"));
        }
        if token.len() < MIN_TOKEN_LEN {
            return Err(format!(
                "the token on line {number} is shorter than {MIN_TOKEN_LEN} characters; generate one with: \
                 `openssl rand -hex 16`"
            ));
        }

        let digest = digest(token);
        if tokens.iter().any(|other| other.digest == digest) {
            return Err(format!("the token on line {number} is a duplicate; give each user a separate token"));
        }
        tokens.push(Token { digest, caller: Caller::new(name, permissions) });
    }

    if tokens.is_empty() {
        return Err(format!("the file contains no tokens; {EXAMPLE}"));
    }
    Ok(tokens)
}

fn words_before_comment(line: &str) -> Vec<&str> {
    let mut words: Vec<&str> = line.split_whitespace().collect();
    // A token may start with `#` too, so a comment starts only after a word that is no permission.
    let is_token = |word: &str| permission_names(word).any(|name| Permission::parse(name).is_none());
    if let Some(comment) = (3..words.len()).find(|&at| words[at].starts_with('#') && is_token(words[at - 1])) {
        words.truncate(comment);
    }
    words
}

/// Returns `None` if the words name no permission, or an unknown one.
fn parse_permissions(words: &[&str]) -> Option<BTreeSet<Permission>> {
    let names = words.iter().copied().flat_map(permission_names);
    let permissions: Option<BTreeSet<Permission>> = names.map(Permission::parse).collect();
    permissions.filter(|permissions| !permissions.is_empty())
}

fn permission_names(word: &str) -> impl Iterator<Item = &str> {
    word.split(PERMISSION_SEPARATORS).filter(|name| !name.is_empty())
}

/// Middleware that attaches the [`Caller`] to a request, or responds with 401.
pub(super) async fn authenticate(State(access): State<Arc<Access>>, mut request: Request, next: Next) -> Response {
    match access.caller(request.headers()) {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(problem) => ([(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))], problem).into_response(),
    }
}

/// Middleware for the metrics. They need a token if there are any, and otherwise a request from this machine.
pub(super) async fn authenticate_scraper(access: State<Arc<Access>>, request: Request, next: Next) -> Response {
    if access.has_tokens() {
        return authenticate(access, request, next).await;
    }
    match not_local(request.headers()) {
        Some(problem) => problem.into_response(),
        None => next.run(request).await,
    }
}

fn not_local(headers: &HeaderMap) -> Option<ApiProblem> {
    let is_of_a_proxy =
        |name: &&HeaderName| [FORWARDED, VIA].contains(name) || name.as_str().starts_with("x-forwarded-");
    if let Some(name) = headers.keys().find(is_of_a_proxy) {
        return Some(ApiProblem::new(
            StatusCode::FORBIDDEN,
            format!("the request has the header `{name}` of a proxy, but this server accepts only local requests"),
            "start the worker with --tokens FILE to allow a proxy",
        ));
    }

    let host = headers.get(HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if is_loopback_host(host) {
        return None;
    }
    Some(ApiProblem::new(
        StatusCode::FORBIDDEN,
        format!("host `{host}` is not allowed: this server accepts only localhost and 127.0.0.1"),
        "use http://localhost with the same port, or start the worker with --tokens FILE to allow other host names",
    ))
}

fn is_loopback_host(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_may_follow_a_token() {
        for token in ["0123456789abcdef", "#123456789abcdef"] {
            let tokens = parse_tokens(&format!("ada steer, start {token} # until June #2")).unwrap();
            assert_eq!((tokens[0].digest, tokens[0].caller.permissions.len()), (digest(token), 3));
        }
    }

    #[test]
    fn a_token_file_grants_permissions() {
        let text =
            "# who may token\n\nada Steer, START,approve_others 0123456789abcdef\n  grafana\tlook  fedcba9876543210 \n";
        let access = Access { tokens: parse_tokens(text).unwrap() };
        let with = |value: &str| HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(value).unwrap())]);
        let ada = Caller::new("ada", [Permission::Steer, Permission::Start, Permission::ApproveOthers]);
        assert_eq!(access.caller(&with("Bearer 0123456789abcdef")), Ok(ada));
        assert_eq!(access.caller(&with("bearer fedcba9876543210")), Ok(Caller::new("grafana", [])));
        for bad in ["Bearer 0123456789abcdeF", "Basic 0123456789abcdef", "0123456789abcdef", "Bearer "] {
            assert_eq!(access.caller(&with(bad)).unwrap_err().status, StatusCode::UNAUTHORIZED, "{bad}");
        }
        assert!(access.caller(&HeaderMap::new()).is_err());
    }

    #[test]
    fn token_file_errors_have_a_remedy_and_hide_the_token() {
        let table = [
            ("", "no token"),
            ("0123456789abcdef", "line 1 does not have a name"),
            ("ada 0123456789abcdef", "line 1 has missing or unknown permissions"),
            ("ada steer,admin 0123456789abcdef", "line 1 has missing or unknown permissions"),
            ("ada 0123456789abcdef steer", "line 1 has missing or unknown permissions"),
            ("Ada Lovelace steer 0123456789abcdef", "line 1 has a space in its name"),
            ("'ada steer 0123456789abcdef'", "line 1 ends with a quote"),
            (r"ada steer 0123456789abcdef\n", r"contains \n"),
            ("\nada steer short", "line 2 is shorter"),
            ("ada steer 0123456789abcdef\nbob look 0123456789abcdef", "line 2 is a duplicate"),
        ];
        for (text, expected) in table {
            let error = parse_tokens(text).unwrap_err();
            assert!(error.contains(expected) && error.contains("; ") && !error.contains("0123456789"), "{error}");
        }
    }

    #[test]
    fn a_token_file_over_the_size_limit_is_refused() {
        let error = Access::new("127.0.0.1:2120".parse().unwrap(), Some("/dev/zero".as_ref())).unwrap_err();
        assert!(error.contains("4 MiB"), "{error}");
    }

    #[test]
    fn a_non_loopback_address_requires_tokens() {
        let open = |listen: &str| Access::new(listen.parse().unwrap(), None);
        assert!(open("127.0.0.1:2120").is_ok() && open("[::1]:2120").is_ok());
        for listen in ["0.0.0.0:2120", "[::]:2120", "10.0.1.5:2120"] {
            assert!(open(listen).unwrap_err().contains("add --tokens FILE"), "{listen}");
        }
    }

    #[test]
    fn only_loopback_host_names_count_as_local() {
        for host in ["localhost", "LOCALHOST:2120", "127.0.0.1:2120", "127.0.10.1", "[::1]:2120"] {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in
            ["", "rebound.example:2120", "localhost.rebound.example", "127.0.0.1.nip.example", "10.0.1.5:2120", "a b"]
        {
            assert!(!is_loopback_host(host), "{host}");
        }
    }
}
