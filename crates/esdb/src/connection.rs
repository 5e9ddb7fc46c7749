//! Validates the connection string and rebuilds it for the `eventstore` crate, whose own parser accepts mistakes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use eventstore::ClientSettings;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::config::{ClientConfigError, Credentials};
use super::{file, tls};
use esdb_rollout_core::domain::ids::Address;

/// The port of a host that specifies none.
const DEFAULT_PORT: u16 = 2113;

/// The connection settings for the event store.
#[derive(Clone, Debug, Default)]
pub struct StoreConfig {
    /// `esdb://host[:port][,host[:port]…][?parameters]` or `esdb+discover://host[:port][?parameters]`. The schemes
    /// `kurrentdb`, `kurrent` and `kdb` are synonyms of `esdb`.
    ///
    /// A single host without `+discover` is called directly. Otherwise the hosts are seeds for discovering the leader.
    /// The parameters are `tls`, `tlsVerifyCert`, `tlsCaFile` and `connectionName`. Client tuning parameters are
    /// accepted but overridden.
    pub connection: String,
    /// The CA's PEM file. Overrides `tlsCaFile`. Without either, the system's certificates are used.
    pub ca_file: Option<PathBuf>,
    /// The credentials. They override those in the connection string.
    pub credentials: Option<Credentials>,
    /// The name under which the server lists the connection. Overrides `connectionName` unless empty.
    pub connection_name: String,
}

/// A parsed connection string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) hosts: Vec<Address>,
    pub(super) discover: bool,
    pub(super) tls: bool,
    pub(super) verify: bool,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) credentials: Option<Credentials>,
    pub(super) connection_name: Option<String>,
}

/// The node that a client connects to.
#[derive(Clone, Debug)]
pub(super) enum ConnectTo<'a> {
    /// The leader, discovered through these seeds, with `requires-leader` on every call.
    Leader(&'a [Address]),
    /// This node, which is the leader or redirects to it, with `requires-leader` on every call.
    Known(&'a Address),
    /// This node, whatever its role.
    Node(&'a Address),
}

const WHAT: &str = "the connection string";

impl Target {
    /// Parses a configuration, and rejects anything that would make the client library panic.
    ///
    /// # Errors
    /// Names the invalid setting, the expected and actual values, and the remedy.
    pub(super) fn of(config: &StoreConfig) -> Result<Target, ClientConfigError> {
        let mut target = Target::parse(&config.connection)?;
        if let Some(path) = &config.ca_file {
            target.ca_file = Some(path.clone());
        }
        if let Some(credentials) = &config.credentials {
            target.credentials = Some(credentials.clone());
        }
        if !config.connection_name.is_empty() {
            target.connection_name = Some(config.connection_name.clone());
        }

        if let Some(name) = &target.connection_name
            && !is_printable_ascii(name)
        {
            return Err(ClientConfigError::new(
                "the connection name",
                "printable ASCII",
                name.as_str(),
                "choose another",
            ));
        }
        if target.tls {
            match &target.ca_file {
                Some(path) => {
                    tls::roots(Some(path))?;
                }
                None if target.verify => tls::check_native()?,
                None => {}
            }
        }
        Ok(target)
    }

    /// Parses a connection string; touches no file.
    pub(super) fn parse(text: &str) -> Result<Target, ClientConfigError> {
        Self::parse_parts(text).map_err(|error| {
            // In these two cases the error could quote part of the password, so it is replaced.
            if may_have_question_mark_in_password(text) {
                ClientConfigError::new(
                    WHAT,
                    "the hosts before the parameters",
                    "a ? before an @",
                    "write a ? of the password as %3F, and an @ of a parameter as %40",
                )
            } else if may_lack_its_host(text) {
                ClientConfigError::new(
                    WHAT,
                    "host:port or user:password@host:port",
                    "no port after the colon (not shown)",
                    "correct the port, or add @host after the password",
                )
            } else {
                error
            }
        })
    }

    fn parse_parts(text: &str) -> Result<Target, ClientConfigError> {
        let text = text.trim();
        let Some((scheme, rest)) = text.split_once("://") else {
            let found = if text.is_empty() { "nothing" } else { "no scheme" };
            return Err(invalid("esdb://host:port", found, "write esdb:// before the hosts"));
        };
        let discover = match scheme.to_ascii_lowercase().as_str() {
            // The official clients treat these schemes as equivalent.
            "esdb" | "kurrentdb" | "kurrent" | "kdb" => false,
            "esdb+discover" | "kurrentdb+discover" | "kurrent+discover" | "kdb+discover" => true,
            _ => return Err(invalid("esdb:// or esdb+discover://", format!("{scheme}://"), "change the scheme")),
        };

        let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        // Split at the last `@`, because a password may contain one.
        let (user, hosts) = match authority.rsplit_once('@') {
            Some((user, hosts)) => (Some(user), hosts),
            None => (None, authority),
        };
        if let Some(at) = hosts.find('/') {
            return Err(invalid(
                "hosts and parameters only",
                format!("the path `{}`", &hosts[at..]),
                "remove the path",
            ));
        }
        let credentials = user.map(parse_user).transpose()?;
        let hosts = parse_hosts(hosts)?;

        let mut target = Target {
            // `+discover` applies only to a single host. Several hosts are always treated as seeds.
            discover: discover && hosts.len() == 1,
            hosts,
            tls: true,
            verify: true,
            ca_file: None,
            credentials,
            connection_name: None,
        };
        for pair in query.split('&').filter(|p| !p.is_empty()) {
            let Some((name, value)) = pair.split_once('=') else {
                return Err(invalid("name=value", format!("`{pair}`"), "give the parameter a value"));
            };
            let Some(value) = decode(value) else {
                return Err(invalid("percent-encoded UTF-8", format!("`{pair}`"), "encode a % as %25"));
            };
            target.set(name, value)?;
        }
        Ok(target)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), ClientConfigError> {
        let parameter = format!("{WHAT}'s parameter {name}");
        let flag = |value: &str| match value.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(ClientConfigError::new(
                parameter.as_str(),
                "true or false",
                format!("`{value}`"),
                "write one of them",
            )),
        };

        match name.to_ascii_lowercase().as_str() {
            "tls" => self.tls = flag(&value)?,
            "tlsverifycert" => self.verify = flag(&value)?,
            "tlscafile" => self.ca_file = Some(PathBuf::from(value)),
            "connectionname" => self.connection_name = Some(value),
            "nodepreference" if value.eq_ignore_ascii_case("leader") => {}
            "nodepreference" => {
                return Err(ClientConfigError::new(
                    parameter,
                    "leader",
                    value,
                    "remove it: reads must come from the leader",
                ));
            }
            "usercertfile" | "userkeyfile" => {
                return Err(ClientConfigError::new(
                    parameter,
                    "a user with a password",
                    "an X.509 user",
                    "give credentials instead",
                ));
            }
            // These tuning parameters are overridden in `settings`.
            "maxdiscoverattempts"
            | "discoveryinterval"
            | "gossiptimeout"
            | "defaultdeadline"
            | "keepaliveinterval"
            | "keepalivetimeout"
            | "throwonappendfailure" => {
                tracing::debug!(parameter = name, "overriding a connection string parameter");
            }
            _ => {
                return Err(ClientConfigError::new(
                    parameter,
                    "tls, tlsVerifyCert, tlsCaFile or connectionName",
                    "an unknown name",
                    "remove or correct it",
                ));
            }
        }
        Ok(())
    }

    /// Builds the settings for the `eventstore` crate.
    ///
    /// - `maxDiscoverAttempts` is small because this adapter retries. With a value of 1, the client cannot connect.
    /// - `discoveryInterval` is short because the client sleeps for it before every connect, including the first.
    /// - `gossipTimeout` also limits each connection, including one after a redirect.
    /// - `defaultDeadline` is only a hint to the server.
    /// - Credentials are passed per call, because the client does not percent-decode those in a connection string.
    pub(super) fn settings(
        &self,
        connect_to: ConnectTo<'_>,
        connect_timeout: Duration,
    ) -> Result<ClientSettings, ClientConfigError> {
        let (scheme, hosts, preference) = match connect_to {
            ConnectTo::Leader(seeds) => {
                let hosts: Vec<String> = seeds.iter().map(ToString::to_string).collect();
                // Without `+discover`, the client does not read gossip from a single host.
                let scheme = if self.discover && seeds.len() == 1 { "esdb+discover" } else { "esdb" };
                (scheme, hosts.join(","), "leader")
            }
            ConnectTo::Known(leader) => ("esdb", leader.to_string(), "leader"),
            // Only the preference `random` omits `requires-leader`.
            ConnectTo::Node(node) => ("esdb", node.to_string(), "random"),
        };

        let mut text = format!(
            "{scheme}://{hosts}?tls={}&tlsVerifyCert={}&nodePreference={preference}&maxDiscoverAttempts=3&discoveryInterval=10\
             &gossipTimeout={}&defaultDeadline=2500&keepAliveInterval=10000&keepAliveTimeout=10000",
            self.tls,
            self.verify,
            connect_timeout.as_millis()
        );
        if let Some(path) = self.crate_ca_file() {
            let path = file::real_path(path).map_err(|error| {
                let what = format!("the CA file {}", path.display());
                ClientConfigError::new(what, "a readable file", error.to_string(), "save it as a file")
            })?;
            let path = path.to_str().ok_or_else(|| {
                ClientConfigError::new("the CA file's path", "UTF-8", path.display().to_string(), "move the file")
            })?;
            text.push_str("&tlsCaFile=");
            text.push_str(&encode(path));
        }
        if let Some(name) = &self.connection_name {
            text.push_str("&connectionName=");
            text.push_str(&encode(name));
        }

        text.parse().map_err(|e| {
            ClientConfigError::new(
                WHAT,
                "one that the client library accepts",
                format!("{text}: {e}"),
                "report this as a bug",
            )
        })
    }

    /// The CA file to pass to the `eventstore` crate. Without a CA file, that crate loads the system's certificates
    /// even when verification is disabled, and panics if any of them is unreadable. Passing an empty file prevents the
    /// panic.
    fn crate_ca_file(&self) -> Option<&Path> {
        if self.tls && (self.verify || self.ca_file.is_some()) {
            self.ca_file.as_deref()
        } else if cfg!(unix) {
            Some(Path::new("/dev/null"))
        } else {
            None
        }
    }
}

/// An error in the connection string as a whole.
fn invalid(expected: &str, found: impl Into<String>, remedy: &str) -> ClientConfigError {
    ClientConfigError::new(WHAT, expected, found, remedy)
}

fn is_printable_ascii(text: &str) -> bool {
    text.bytes().all(|b| (0x20..0x7f).contains(&b))
}

/// Whether a connection string has a `?` before its last `@`.
fn may_have_question_mark_in_password(text: &str) -> bool {
    text.split_once('?').is_some_and(|(_, after)| after.contains('@'))
}

/// Whether the first host of a connection string may be a user and a password.
fn may_lack_its_host(text: &str) -> bool {
    let Some((_, rest)) = text.split_once("://") else { return false };
    if rest.contains('@') || rest.starts_with('[') {
        return false;
    }

    let first_host = rest.split([',', '/', '?']).next().unwrap_or_default();
    first_host.split_once(':').is_some_and(|(_, port)| port.trim().parse::<u16>().is_err())
}

fn parse_user(text: &str) -> Result<Credentials, ClientConfigError> {
    let bad =
        |found: &str, remedy: &str| ClientConfigError::new(format!("{WHAT}'s user"), "user:password", found, remedy);
    let Some((user, password)) = text.split_once(':') else {
        return Err(bad("no password", "write user:password@ before the hosts"));
    };

    match (decode(user), decode(password)) {
        (Some(user), Some(password)) if !user.is_empty() => Ok(Credentials { user, password }),
        _ => Err(bad("an empty user or a broken %-code", "encode a % as %25, or give the credentials in a file")),
    }
}

fn parse_hosts(text: &str) -> Result<Vec<Address>, ClientConfigError> {
    let hosts = text.split(',').map(|host| parse_host(host.trim())).collect::<Result<Vec<_>, _>>()?;
    if hosts.len() > 1
        && let Some(v6) = hosts.iter().find(|address| address.host.contains(':'))
    {
        return Err(invalid(
            "host names or IPv4 addresses among several hosts",
            v6.to_string(),
            "use host names: the client library cannot tell an IPv6 address from its port here",
        ));
    }
    Ok(hosts)
}

fn parse_host(text: &str) -> Result<Address, ClientConfigError> {
    let bad =
        || ClientConfigError::new(format!("{WHAT}'s host"), "host or host:port", format!("`{text}`"), "correct it");

    let (host, port) = if let Some(v6) = text.strip_prefix('[') {
        let (host, rest) = v6.split_once(']').ok_or_else(bad)?;
        host.parse::<std::net::Ipv6Addr>().map_err(|_| bad())?;
        match rest.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if rest.is_empty() => (host, None),
            None => return Err(bad()),
        }
    } else {
        match text.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        }
    };

    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-._:".contains(&b);
    if host.is_empty() || !host.bytes().all(is_allowed) {
        return Err(bad());
    }

    let port = match port {
        Some(port) => port.parse().map_err(|_| bad())?,
        None => DEFAULT_PORT,
    };
    if port == 0 {
        return Err(bad());
    }
    Ok(Address::new(host, port))
}

/// Percent-decodes text. Returns `None` if the result is not UTF-8.
fn decode(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(String::from)
}

/// Percent-encodes every character that is special in a query, and the comma, which separates hosts.
fn encode(text: &str) -> String {
    const SPECIAL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(text, SPECIAL).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeds::CONNECT_TIMEOUT_MAX;

    fn config(connection: &str) -> StoreConfig {
        StoreConfig { connection: connection.into(), ..StoreConfig::default() }
    }

    #[test]
    fn parses_valid_connection_strings() {
        let table: [(&str, &[&str], bool, bool); 14] = [
            ("esdb://a", &["a:2113"], false, true),
            ("esdb://a:1?tls=false", &["a:1"], false, false),
            ("esdb://a,b:2", &["a:2113", "b:2"], false, true),
            ("esdb://a?connectionName=ops@host", &["a:2113"], false, true),
            ("esdb://a:1,b:2/?tls=true", &["a:1", "b:2"], false, true),
            ("esdb+discover://cluster.local:2113", &["cluster.local:2113"], true, true),
            ("esdb+discover://a,b", &["a:2113", "b:2113"], false, true),
            (
                "ESDB://10.0.0.1:2113/?TLS=FALSE&nodePreference=leader&maxDiscoverAttempts=1",
                &["10.0.0.1:2113"],
                false,
                false,
            ),
            ("esdb://[::1]:2114?tls=false", &["[::1]:2114"], false, false),
            (" esdb://a ", &["a:2113"], false, true),
            ("kurrentdb://a:1?tls=false", &["a:1"], false, false),
            ("KDB://a,b", &["a:2113", "b:2113"], false, true),
            ("kurrent+discover://a", &["a:2113"], true, true),
            ("kurrentdb+discover://u:p@a:1,b:2", &["a:1", "b:2"], false, true),
        ];
        for (text, hosts, discover, tls) in table {
            let target = Target::parse(text).unwrap_or_else(|e| panic!("{text}: {e}"));
            let found: Vec<String> = target.hosts.iter().map(ToString::to_string).collect();
            assert_eq!(found, hosts, "{text}");
            assert_eq!((target.discover, target.tls), (discover, tls), "{text}");
            let settings = target
                .settings(ConnectTo::Leader(&target.hosts), CONNECT_TIMEOUT_MAX)
                .unwrap_or_else(|e| panic!("{text}: {e}"));
            assert_eq!(settings.hosts().len(), hosts.len(), "{text}: no phantom host");
            for (crate_host, expected) in settings.hosts().iter().zip(hosts) {
                assert_eq!(&format!("{}:{}", crate_host.host, crate_host.port), expected);
            }
            assert!(settings.max_discover_attempts() >= 2);
        }
    }

    #[test]
    fn invalid_connection_strings_name_the_mistake() {
        let table = [
            ("", "nothing", "esdb://"),
            ("localhost:2113", "no scheme", "esdb://"),
            ("kurrentdbs://a", "kurrentdbs://", "change the scheme"),
            ("http://a", "http://", "change the scheme"),
            ("esdb://", "``", "correct it"),
            ("esdb://u:secret", "no port", "add @host"),
            ("esdb://u:x/secret?secret", "no port", "add @host"),
            ("esdb://a:0", "`a:0`", "correct it"),
            ("esdb://a:1,,b:2", "``", "correct it"),
            ("esdb://a:1/db", "the path `/db`", "remove the path"),
            ("esdb://[::1]:1,b:2", "[::1]:1", "host names"),
            ("esdb://a?tls=yes", "`yes`", "true or false"),
            ("esdb://a?tls", "`tls`", "value"),
            ("esdb://a?tsl=false", "an unknown name", "remove or correct"),
            ("esdb://a?nodePreference=follower", "follower", "remove it"),
            ("esdb://a?userCertFile=x", "X.509", "credentials"),
            ("esdb://secret@a", "no password", "user:password"),
            ("esdb://u:%ff@a", "%-code", "%25"),
            ("esdb://u:secret?x@a", "a ? before an @", "%3F"),
            ("esdb://u:p@ss?secret@a", "a ? before an @", "%3F"),
        ];
        for (text, found, remedy) in table {
            let error = Target::parse(text).expect_err(text);
            let shown = error.to_string();
            assert!(error.found.contains(found), "{text}: {shown}");
            assert!(shown.contains(remedy), "{text}: {shown}");
            assert!(!shown.contains("secret") && !shown.contains("%ff"), "{text}: {shown}");
        }
    }

    #[test]
    fn passwords_are_decoded_and_never_reach_the_crate_s_string_or_a_debug_print() {
        let target = Target::parse("esdb://admin:p%40s%2Cs:w%zz@a:1,b:2?tls=false").unwrap();
        assert_eq!(target.credentials, Some(Credentials::new("admin", "p@s,s:w%zz")));
        assert!(!format!("{target:?}").contains("p@s"));
        let overridden =
            StoreConfig { credentials: Some(Credentials::new("ops", "x")), ..config("esdb://admin:y@a?tls=false") };
        assert_eq!(Target::of(&overridden).unwrap().credentials, Some(Credentials::new("ops", "x")));
    }

    #[test]
    fn one_node_is_asked_without_requiring_a_leader() {
        let target = Target::parse("esdb://a:1,b:2?tls=false").unwrap();
        let settings = target.settings(ConnectTo::Node(&Address::new("b", 2)), CONNECT_TIMEOUT_MAX).unwrap();
        assert_eq!(settings.hosts().len(), 1);
        assert_eq!(settings.node_preference(), eventstore::NodePreference::Random);
    }

    #[test]
    fn ca_files_are_checked_before_the_crate_sees_them() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing.pem");
        let empty = dir.path().join("empty.pem");
        let broken = dir.path().join("broken.pem");
        std::fs::write(&empty, "no certificate").unwrap();
        std::fs::write(&broken, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
        for path in [missing, empty, broken] {
            let shown = path.display().to_string();
            let error = Target::of(&StoreConfig { ca_file: Some(path), ..config("esdb://a") }).expect_err(&shown);
            assert!(error.to_string().contains(&shown), "{error}");
        }
        let marked = dir.path().join("marked.pem");
        let pem = include_str!("../../../tests/fixtures/recorded/test-ca.pem");
        let load = |bytes: Vec<u8>| {
            std::fs::write(&marked, bytes).unwrap();
            tls::roots(Some(&marked)).map(drop).map_err(|e| e.to_string())
        };
        assert_eq!(load(pem.replace('\n', "\r\n").into_bytes()), Ok(()));
        let utf16 = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [format!("\u{feff}{pem}").into_bytes(), utf16] {
            let error = load(bytes).unwrap_err();
            assert!(error.ends_with("save it as plain ASCII, or as UTF-8 without a mark"), "{error}");
        }
    }

    #[test]
    fn a_connection_name_must_fit_a_header() {
        let error = Target::of(&StoreConfig { connection_name: "bad\u{e9}".into(), ..config("esdb://a?tls=false") })
            .unwrap_err();
        assert_eq!(error.expected, "printable ASCII");
    }
}
