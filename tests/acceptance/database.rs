//! Access to a cluster or an event store, through the vendor's client and HTTP.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use esdb_rollout::config::{Login, LoginSource};
use eventstore::{Client, ClientSettings, Credentials, ReadStreamOptions, RecordedEvent};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

pub const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Database {
    pub settings: ClientSettings,
    login: Option<Login>,
    http: reqwest::Client,
}

/// Adds a database's user to the options of a call. The client's options share no trait.
macro_rules! authenticated {
    ($database:expr, $options:expr) => {
        match $database.credentials() {
            Some(credentials) => $options.authenticated(credentials),
            None => $options,
        }
    };
}
pub(crate) use authenticated;

impl Database {
    pub fn new(connection: &str, ca_file: Option<&Path>, login: Option<&LoginSource>) -> Result<Self> {
        // By default the client sleeps for 500 ms before it connects, which would count as a pause of the writes.
        let separator = if connection.contains('?') { '&' } else { '?' };
        let mut connection =
            format!("{}{separator}discoveryInterval=50", connection.replacen("kurrentdb:", "esdb:", 1));
        let mut http = reqwest::Client::builder().no_proxy().timeout(HTTP_TIMEOUT);

        if let Some(path) = ca_file {
            let pem = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            let certificates = reqwest::Certificate::from_pem_bundle(&pem)?;
            ensure!(!certificates.is_empty(), "{} has no certificate in PEM format", path.display());
            http = http.tls_certs_merge(certificates);
            connection += &format!("&tlsCaFile={}", utf8_percent_encode(&path.to_string_lossy(), NON_ALPHANUMERIC));
        }

        // The parser's error would show a password.
        let settings = connection
            .parse::<ClientSettings>()
            .ok()
            .context("the `eventstore` client rejects the connection string")?;
        Ok(Self { settings, login: login.map(LoginSource::load).transpose()?, http: http.build()? })
    }

    /// Creates a client. After an error, create another one, because a client never leaves a dead node.
    pub fn client(&self) -> Result<Client> {
        Ok(Client::new(self.settings.clone())?)
    }

    pub fn credentials(&self) -> Option<Credentials> {
        self.login.clone().map(|login| Credentials::new(login.user, login.password))
    }

    pub async fn read(&self, client: &Client, stream: &str) -> Result<Vec<RecordedEvent>> {
        let mut reader = client.read_stream(stream, &authenticated!(self, ReadStreamOptions::default())).await?;
        let mut events = Vec::new();
        while let Some(resolved) = reader.next().await? {
            events.extend(resolved.event);
        }
        Ok(events)
    }

    /// Gets a JSON document from the node at `HOST:PORT`.
    pub async fn get<T: DeserializeOwned>(&self, node: &str, path: &str) -> reqwest::Result<T> {
        let scheme = if self.settings.is_secure_mode_enabled() { "https" } else { "http" };
        let mut request = self.http.get(format!("{scheme}://{node}{path}")).header("Accept", "application/json");
        if let Some(login) = &self.login {
            request = request.basic_auth(&login.user, Some(&login.password));
        }
        request.send().await?.error_for_status()?.json().await
    }

    pub async fn runs_projections(&self) -> Result<bool> {
        let node = self.settings.hosts().first().context("the connection string has no host")?;
        let info: Value = self.get(&format!("{}:{}", node.host, node.port), "/info").await?;
        info["features"]["projections"].as_bool().context("/info does not say whether projections run")
    }
}
