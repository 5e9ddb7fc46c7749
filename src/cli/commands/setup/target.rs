//! Combines the address or connection string with the options into what `setup` knows before it connects.

use std::path::{Path, PathBuf};

use super::SetupArgs;
use crate::app::failure::Failure;
use crate::cli::output::print::warn;
use crate::config::{Login, LoginSource, SecretFile, address, cluster_dns, text};
use crate::domain::ids::Address;
use crate::esdb::ConnectionString;

/// The cluster as the user specified it.
#[derive(Debug)]
pub(super) struct GivenCluster {
    pub hosts: Vec<Address>,
    /// The TLS setting that a URL or connection string states. A bare address states none.
    pub tls: Option<bool>,
    /// False if a connection string has `tlsVerifyCert=false`, which can apply only to the event store.
    pub verifies_store: bool,
    pub ca_file: Option<PathBuf>,
    pub login: Option<LoginSource>,
}

/// Removes the `NAME=` of a connection string that was copied from an environment file.
fn without_variable_name(text: &str) -> &str {
    let Some((name, value)) = text.split_once('=') else { return text };
    let value = text::unquoted(value);
    let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "_-. ".contains(c));
    let has_scheme = value.contains("://") && ["esdb", "kurrent", "kdb"].iter().any(|scheme| value.starts_with(scheme));
    if is_name && has_scheme { value } else { text }
}

/// Warns if an application may log in differently with this connection string. The warning comes before the login,
/// because it explains a rejection.
pub(super) fn warn_about_login(source: &str, connection: &str) {
    let (authority, query) = connection.split_once('?').unwrap_or((connection, ""));
    if let Some((_, after_scheme)) = authority.split_once("://")
        && let Some((login, _)) = after_scheme.rsplit_once('@')
        && login.contains(['%', '+'])
    {
        warn(&format!(
            "the credentials in {source} are percent-decoded, and a + stays a +. The .NET client decodes \
             nothing, and the Java client reads a + as a space. Write a literal % as %25, and a space as %20"
        ));
    }
    if query.split('&').any(|pair| pair.to_ascii_lowercase().starts_with("usercertfile=")) {
        warn(&format!("userCertFile in {source} is ignored, because esdb-rollout needs a user with a password"));
    }
}

/// Checks the file of `--credentials-file`. If it is a regular file, the configuration can refer to it. A pipe can be
/// read only once, so its contents are kept instead.
fn login_from_file(path: &Path) -> Result<LoginSource, Failure> {
    let source = |path: &Path| LoginSource::File(SecretFile::new("--credentials-file", path));
    let login = source(path).load()?;

    if crate::esdb::file::variable(path).is_some() {
        return Ok(source(path));
    }
    match path.canonicalize() {
        Ok(file) if file.is_file() => Ok(source(&file)),
        _ => Ok(LoginSource::Given(login)),
    }
}

impl GivenCluster {
    /// Parses `ADDRESS`. The options override the CA and the credentials in a connection string.
    pub fn of(args: &SetupArgs) -> Result<Self, Failure> {
        let address = without_variable_name(text::unquoted(&args.address));
        let mut target = Self::parse(address)?;
        if args.credentials_file.is_none() {
            warn_about_login("ADDRESS", address);
        }

        target.ca_file = args.ca_file.clone().or(target.ca_file);
        if let Some(path) = &args.credentials_file {
            target.login = Some(login_from_file(path)?);
        }
        Ok(target)
    }

    /// The name that the user gave for the whole cluster. Of several hosts, each names only one node.
    pub fn dns_name(&self) -> Option<String> {
        match self.hosts.as_slice() {
            [only] => cluster_dns::of_host(&only.host),
            _ => None,
        }
    }

    fn parse(text: &str) -> Result<Self, Failure> {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        let is_url = matches!(scheme.as_deref(), Some("http" | "https"));
        // The settings of a TCP client can contain a password anywhere, so the error does not quote them.
        if !is_url && scheme.as_deref().unwrap_or(text).contains('=') {
            return Err(Failure::usage(
                "ADDRESS looks like the settings of a TCP client; specify a node's HTTP address, such as HOST:2113",
            ));
        }

        if scheme.is_some() && !is_url { Self::parse_connection_string(text) } else { Self::parse_hosts(text) }
    }

    fn parse_connection_string(text: &str) -> Result<Self, Failure> {
        let parsed = ConnectionString::of_application(text).map_err(Failure::invalid)?;
        let login = parsed.credentials().map(|c| Login { user: c.user.clone(), password: c.password.clone() });
        Ok(Self {
            hosts: parsed.hosts().to_vec(),
            tls: Some(parsed.tls()),
            verifies_store: parsed.verifies_certificates(),
            ca_file: parsed.ca_file().map(PathBuf::from),
            login: login.map(LoginSource::Given),
        })
    }

    /// Parses a list of addresses or HTTP URLs.
    fn parse_hosts(text: &str) -> Result<Self, Failure> {
        if text.contains('@') {
            return Err(Failure::usage("ADDRESS contains credentials; pass them with --credentials-file instead"));
        }

        let invalid = |found: &str| {
            Failure::usage(format!("ADDRESS: expected HOST, HOST:PORT or esdb://HOST:PORT?…, found {found}"))
        };
        // What follows a colon may be a password whose `@HOST` is missing.
        let has_colon = text.split_once("://").map_or(text, |(_, rest)| rest).contains(':');
        let parsed: Result<Vec<_>, _> = address::parse_list(text).collect();
        let parsed =
            parsed.map_err(|e| invalid(if has_colon { "an invalid host or port (not shown)" } else { &e.found }))?;
        if parsed.is_empty() {
            return Err(invalid("no host"));
        }

        let tls = parsed.iter().filter_map(|host| host.tls).max();
        let hosts = parsed.into_iter().map(|host| host.address).collect();
        Ok(Self { hosts, tls, verifies_store: true, ca_file: None, login: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_or_a_connection_string_states_a_tls_setting() {
        for (text, hosts, tls) in [
            ("a", "a:2113", None),
            ("a:1,b:2", "a:1 b:2", None),
            ("https://a:1/web/index.html?x=1", "a:1", Some(true)),
            ("esdb+discover://a", "a:2113", Some(true)),
            ("kurrentdb://a:1,b?tls=false&nodePreference=random", "a:1 b:2113", Some(false)),
        ] {
            let target = GivenCluster::parse(text).unwrap();
            let found: Vec<String> = target.hosts.iter().map(ToString::to_string).collect();
            assert_eq!((found.join(" ").as_str(), target.tls), (hosts, tls), "{text}");
        }
    }

    #[test]
    fn an_invalid_address_is_reported_without_its_password() {
        for text in [
            "admin:secret,x@a",
            "https://admin:secret@a",
            "esdb://admin:secret@a:x",
            "esdb://admin:secret",
            "https://admin:secret",
            "admin:secret",
            "DefaultUserCredentials=admin:secret;ConnectTo=tcp://a:1113",
            ",",
        ] {
            let error = GivenCluster::parse(text).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
