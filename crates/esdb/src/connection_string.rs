//! A connection string's settings, for callers that inspect them without connecting.

use std::path::Path;

use super::config::{ClientConfigError, Credentials};
use super::connection::Target;
use esdb_rollout_core::domain::ids::Address;

/// The lowercase names of the parameters that determine how the nodes are reached.
const TLS_PARAMETERS: [&str; 3] = ["tls", "tlsverifycert", "tlscafile"];

/// A parsed connection string. `Debug` output omits the password.
#[derive(Clone, Debug)]
pub struct ConnectionString(Target);

impl ConnectionString {
    /// Parses a string as [`StoreConfig::connection`](crate::StoreConfig::connection). It reads no file.
    ///
    /// # Errors
    /// Names the invalid part, without quoting the password.
    pub fn parse(text: &str) -> Result<Self, ClientConfigError> {
        Target::parse(text).map(Self)
    }

    /// Parses an application's connection string. Parameters that do not concern TLS are ignored, because each client
    /// library has its own.
    ///
    /// # Errors
    /// See [`ConnectionString::parse`].
    pub fn of_application(text: &str) -> Result<Self, ClientConfigError> {
        let Some((hosts, query)) = text.split_once('?') else { return Self::parse(text) };

        // If the password contains a `?`, part of the password looks like a parameter, up to the `@`. Keep any
        // parameter with an `@`, so that the parser can recognise the password and leave it out of its error.
        let is_kept = |pair: &&str| {
            let name = pair.split_once('=').map_or(*pair, |(name, _)| name).to_ascii_lowercase();
            pair.contains('@') || TLS_PARAMETERS.contains(&name.as_str())
        };
        let kept: Vec<&str> = query.split('&').filter(is_kept).collect();
        Self::parse(&format!("{hosts}?{}", kept.join("&")))
    }

    /// The hosts, of which there is at least one.
    pub fn hosts(&self) -> &[Address] {
        &self.0.hosts
    }

    /// Whether the scheme has `+discover`, which applies only to a single host.
    pub fn discovers(&self) -> bool {
        self.0.discover
    }

    /// The value of `tls`, which defaults to true.
    pub fn tls(&self) -> bool {
        self.0.tls
    }

    /// The value of `tlsVerifyCert`, which defaults to true.
    pub fn verifies_certificates(&self) -> bool {
        self.0.verify
    }

    /// The value of `tlsCaFile`.
    pub fn ca_file(&self) -> Option<&Path> {
        self.0.ca_file.as_deref()
    }

    /// The user and password before the hosts.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.0.credentials.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_may_use_parameters_that_the_event_store_client_rejects() {
        let text = "kurrentdb://app:p%40ss@a,b:2114?nodePreference=follower&TLS=false&dnsDiscover=true";
        assert!(ConnectionString::parse(text).is_err());
        let parsed = ConnectionString::of_application(text).unwrap();
        assert_eq!(parsed.hosts(), [Address::new("a", 2113), Address::new("b", 2114)]);
        assert_eq!((parsed.tls(), parsed.credentials()), (false, Some(&Credentials::new("app", "p@ss"))));
    }

    #[test]
    fn an_error_never_quotes_a_password_with_a_question_mark() {
        for text in ["esdb://app:top?secret@a", "esdb://app:top?x=1&secret@a?tls=true"] {
            let error = ConnectionString::of_application(text).unwrap_err().to_string();
            assert!(error.contains("%3F") && !error.contains("top") && !error.contains("secret"), "{error}");
        }
    }
}
