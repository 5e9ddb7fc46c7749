//! The HTTP and gRPC transport for calls to individual nodes.
//!
//! A request to a node has its own connection, so that a refusal stays distinct from an unknown outcome. That costs
//! three round trips with TLS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::{DATE, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Method, StatusCode};
use tokio_rustls::rustls;

use super::clients::{ClientPair, HttpSettings, StoreClients};
use super::config::{ClientConfigError, Credentials, chain};
use super::gossip;
use super::unary::{self, Empty, Reply};
use super::verifier::is_wrong_name;
use esdb_rollout_core::domain::excerpt::excerpt;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::ports::{NodeError, SPEAKS_NO_TLS, SPEAKS_TLS_ALONE, ServerClock};

/// The timeout for one call, including connecting. A healthy node responds in milliseconds, and a booting one may hang
/// for over a second. Three seconds is still far below every time limit that depends on a response.
const CALL_TIME_OUT: Duration = Duration::from_secs(3);

/// The maximum size of a response. A server allows a projection's state to reach 16 MiB.
pub(super) const BODY_MAX: usize = 32 << 20;

/// Describes a TLS error. rustls would print a certificate's validity as Unix times.
fn describe_tls_error(error: &rustls::Error) -> String {
    use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
    let (problem, time) = match error {
        rustls::Error::InvalidCertificate(ExpiredContext { not_after, .. }) => ("expired on", not_after),
        rustls::Error::InvalidCertificate(NotValidYetContext { not_before, .. }) => ("is valid only from", not_before),
        _ => return error.to_string(),
    };
    match i64::try_from(time.as_secs()).map(jiff::Timestamp::from_second) {
        Ok(Ok(time)) => format!("invalid peer certificate: it {problem} {}", time.strftime("%F %R UTC")),
        _ => error.to_string(),
    }
}

/// How to reach the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    /// Whether the nodes use TLS.
    pub tls: bool,
    /// The PEM file of the only CA to trust. Without it, the system's certificates are used.
    pub ca_file: Option<PathBuf>,
    /// The user for priorities, resignations, statistics and options: `admin`, or a member of `$ops`.
    pub credentials: Option<Credentials>,
}

/// Which nodes a client calls. This determines the settings that its error messages name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeOwner {
    /// The nodes of a managed cluster. Updates depend on their full gossip.
    Cluster,
    /// The nodes of the event store, which are queried only for membership and the leader.
    Store,
}

impl NodeOwner {
    /// The remedy for a failed handshake. For a managed cluster, the caller supplies it unless the name is wrong.
    fn handshake_remedy(self, error: &rustls::Error, cluster_dns: Option<&str>) -> String {
        match (self, is_wrong_name(error), cluster_dns) {
            (NodeOwner::Cluster, false, _) => String::new(),
            (NodeOwner::Cluster, true, None) => {
                "; if it covers the cluster's DNS name, set `cluster_dns` to that name in the cluster's configuration"
                    .to_owned()
            }
            (NodeOwner::Cluster, true, Some(name)) => {
                format!("; nor does it cover {name}, the cluster's `cluster_dns`")
            }
            (NodeOwner::Store, false, _) => "; set ca_file to the CA that signed the nodes' certificates".to_owned(),
            // The write probe uses this client too. Only the first remedy applies to it, so the others name the store.
            (NodeOwner::Store, true, _) => {
                "; this client checks only the address that it calls, so use names that the certificates cover, and \
                 make the nodes advertise them (AdvertiseHostToClientAs); for the event store, you can instead choose \
                 another store, or add tlsVerifyCert=false to its connection string"
                    .to_owned()
            }
        }
    }

    /// The remedy when the configured TLS setting does not match the node's.
    fn tls_setting_remedy(self, to: bool) -> String {
        match self {
            NodeOwner::Cluster => format!("set `clusters.NAME.tls` to {to} in the configuration"),
            NodeOwner::Store => {
                format!("set ?tls={to} in the event store's connection string (`store.connection`, or --store)")
            }
        }
    }
}

/// [`ClusterAdmin`](esdb_rollout_core::ports::ClusterAdmin) over HTTP.
///
/// It follows no redirects and uses no proxy, because each call must reach exactly the named node. It reuses no
/// connections, because a stale connection would hide the fact that a stopped node refuses new ones.
#[derive(Clone, Debug)]
pub struct HttpAdmin {
    pub(super) clients: Arc<StoreClients>,
    pub(super) owner: NodeOwner,
    pub(super) tls: bool,
    pub(super) credentials: Option<Credentials>,
    pub(super) time_out: Duration,
    pub(super) clock: ServerClock,
}

/// A node's complete response to an HTTP request.
struct HttpResponse {
    status: StatusCode,
    /// Whether it has a `WWW-Authenticate` challenge. A node sends one for a wrong password, but not for a missing
    /// permission.
    has_challenge: bool,
    body: Vec<u8>,
}

impl HttpAdmin {
    /// Creates the clients without connecting.
    ///
    /// # Errors
    /// Fails if the CA file is unusable.
    pub fn new(config: AdminConfig) -> Result<Self, ClientConfigError> {
        Self::with_cluster_dns(config, None)
    }

    /// Like [`HttpAdmin::new`], and also accepts a certificate that covers `cluster_dns` instead of the node's address.
    ///
    /// # Errors
    /// Fails if the CA file is unusable, or if `cluster_dns` is not a DNS name.
    pub fn with_cluster_dns(config: AdminConfig, cluster_dns: Option<&str>) -> Result<Self, ClientConfigError> {
        let AdminConfig { tls, ca_file, credentials } = config;
        let settings = HttpSettings {
            tls,
            verify: true,
            ca_file,
            cluster_dns: cluster_dns.map(str::to_owned),
            time_out: CALL_TIME_OUT,
            at: None,
        };
        Self::with_settings(settings, credentials, NodeOwner::Cluster)
    }

    /// Like [`HttpAdmin::new`], with explicit client settings.
    pub(super) fn with_settings(
        settings: HttpSettings,
        credentials: Option<Credentials>,
        owner: NodeOwner,
    ) -> Result<Self, ClientConfigError> {
        Ok(Self {
            tls: settings.tls,
            time_out: settings.time_out,
            clients: Arc::new(StoreClients::new(settings)?),
            owner,
            credentials,
            clock: ServerClock::default(),
        })
    }

    pub(super) fn time_out_ms(&self) -> u64 {
        u64::try_from(self.time_out.as_millis()).unwrap_or(u64::MAX)
    }

    fn base_url(&self, node: &Address) -> String {
        format!("{}://{node}", if self.tls { "https" } else { "http" })
    }

    /// Makes a call. If the node's certificate is rejected, reloads the CA file and retries once. The retry is safe
    /// because the TLS handshake failed before the request was sent.
    async fn call_with_renewal<T, F>(
        &self,
        node: &Address,
        what: &str,
        call: impl Fn(ClientPair) -> F,
    ) -> Result<T, NodeError>
    where
        F: Future<Output = Result<T, reqwest::Error>>,
    {
        let clients = self.clients.get();
        let error = match call(clients.clone()).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };

        let is_certificate_rejected = matches!(tls_error(&error), Some(rustls::Error::InvalidCertificate(_)));
        if !is_certificate_rejected {
            return Err(self.diagnose_transport_error(node, what, error).await);
        }

        match self.clients.renew(&clients) {
            Some(renewed) => call(renewed).await.map_err(|error| self.node_error(node, what, error)),
            None => Err(self.node_error(node, what, error)),
        }
    }

    /// Converts an error other than a rejected certificate. After a malformed response, checks for a TLS mismatch.
    async fn diagnose_transport_error(&self, node: &Address, what: &str, error: reqwest::Error) -> NodeError {
        let error = self.node_error(node, what, error);
        let is_malformed = matches!(error, NodeError::Tls { .. } | NodeError::Other { .. });
        if !is_malformed {
            return error;
        }

        let Some(requires_tls) = self.required_tls_setting(node).await else { return error };
        let problem = if requires_tls { SPEAKS_TLS_ALONE } else { SPEAKS_NO_TLS };
        NodeError::Tls {
            node: node.clone(),
            found: format!("{problem}; {}", self.owner.tls_setting_remedy(requires_tls)),
        }
    }

    /// The TLS setting with which the node responds, if it is the opposite of this client's.
    pub(super) async fn required_tls_setting(&self, node: &Address) -> Option<bool> {
        if self.clients.has_tls_mismatch(node).await { Some(!self.tls) } else { None }
    }

    fn node_error(&self, node: &Address, what: &str, error: reqwest::Error) -> NodeError {
        let node = node.clone();
        if error.is_timeout() {
            NodeError::TimedOut { node, after_ms: self.time_out_ms() }
        } else if is_refused(&error) {
            NodeError::Refused { node }
        } else if let Some(tls) = tls_error(&error) {
            NodeError::Tls {
                node,
                found: format!(
                    "{}{}",
                    describe_tls_error(tls),
                    self.owner.handshake_remedy(tls, self.clients.cluster_dns())
                ),
            }
        } else {
            NodeError::Other { node, what: what.to_owned(), found: chain(&error.without_url()) }
        }
    }

    pub(super) async fn send(
        &self,
        node: &Address,
        method: Method,
        path: &str,
        credentials: Option<&Credentials>,
    ) -> Result<(StatusCode, Vec<u8>), NodeError> {
        let response = self.send_with_challenge(node, method, path, credentials).await?;
        Ok((response.status, response.body))
    }

    /// Like `send`, and also returns whether the response has a challenge.
    async fn send_with_challenge(
        &self,
        node: &Address,
        method: Method,
        path: &str,
        credentials: Option<&Credentials>,
    ) -> Result<HttpResponse, NodeError> {
        let what = format!("{method} {path}");
        let send = |clients: ClientPair| {
            let mut request = clients.http.request(method.clone(), format!("{}{path}", self.base_url(node)));
            if method == Method::POST {
                // The server requires a content length, and ignores the body.
                request = request.header(reqwest::header::CONTENT_LENGTH, 0).body("");
            }
            if let Some(Credentials { user, password }) = credentials {
                request = request.basic_auth(user, Some(password));
            }
            request.timeout(self.time_out).send()
        };

        let mut response = self.call_with_renewal(node, &what, send).await?;
        self.clock.observe(response.headers().get(DATE).map(HeaderValue::as_bytes));
        let status = response.status();
        let has_challenge = response.headers().contains_key(WWW_AUTHENTICATE);

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.node_error(node, &what, e))? {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_MAX {
                let found = format!("the response exceeds the limit of {BODY_MAX} bytes");
                return Err(NodeError::Other { node: node.clone(), what, found });
            }
        }

        Ok(HttpResponse { status, has_challenge, body })
    }

    /// A gRPC call with one request: `service.Service/Method`.
    ///
    /// # Errors
    /// Fails if the node does not respond. A gRPC error status is a response, and is returned in `Ok`.
    pub(super) async fn call(
        &self,
        node: &Address,
        method: &str,
        message: &impl prost::Message,
    ) -> Result<Reply, NodeError> {
        self.call_as(node, method, message, self.credentials.as_ref()).await
    }

    async fn call_as(
        &self,
        node: &Address,
        method: &str,
        message: &impl prost::Message,
        credentials: Option<&Credentials>,
    ) -> Result<Reply, NodeError> {
        let base = self.base_url(node);
        let call = |clients: ClientPair| {
            let base = &base;
            async move { unary::call(&clients.grpc, base, method, message, credentials).await }
        };
        self.call_with_renewal(node, method, call).await
    }

    /// The start of a response, without this client's password, which a proxy's error page may repeat.
    pub(super) fn quote(&self, body: &[u8]) -> String {
        let secrets = match &self.credentials {
            Some(Credentials { user, password }) => {
                vec![password.clone(), BASE64_STANDARD.encode(format!("{user}:{password}"))]
            }
            None => Vec::new(),
        };
        excerpt(&String::from_utf8_lossy(body), &secrets)
    }

    /// Sends a GET with this client's credentials.
    pub(super) async fn get_authenticated(&self, node: &Address, path: &str) -> Result<Vec<u8>, NodeError> {
        self.get(node, path, self.credentials.as_ref()).await
    }

    pub(super) async fn get(
        &self,
        node: &Address,
        path: &str,
        credentials: Option<&Credentials>,
    ) -> Result<Vec<u8>, NodeError> {
        let response = self.send_with_challenge(node, Method::GET, path, credentials).await?;
        if response.status != StatusCode::OK {
            let what = describe_failed_request(Method::GET, path, &response, credentials);
            return Err(refused_with(node, what, response.status.as_u16()));
        }
        Ok(response.body)
    }

    /// Checks that the node accepts this client's credentials.
    ///
    /// # Errors
    /// Returns `Status` 401 if it does not, or the error of the call.
    pub(super) async fn check_user(&self, node: &Address) -> Result<(), NodeError> {
        self.get(node, "/info", self.credentials.as_ref()).await.map(drop)
    }

    /// Reads a node's gossip, anonymously if `credentials` is `None`. For event store nodes it falls back to gRPC,
    /// whose reduced gossip is enough to find the members and the leader.
    pub(super) async fn read_gossip(
        &self,
        node: &Address,
        credentials: Option<&Credentials>,
    ) -> Result<Gossip, NodeError> {
        match (self.get(node, "/gossip", credentials).await, self.owner) {
            (Ok(body), _) => gossip::parse_view(&body).map_err(|e| unreadable(node, "GET /gossip", e)),
            (Err(NodeError::Status { status: 404, .. }), NodeOwner::Store) => {
                match self.call_as(node, "gossip.Gossip/Read", &Empty {}, credentials).await? {
                    Reply::Ok(messages) => {
                        gossip::parse_members(node, &messages).map_err(|e| unreadable(node, "Gossip/Read", e))
                    }
                    Reply::Status(refusal) => Err(refused_with(node, format!("Gossip/Read: {refusal}"), refusal.http)),
                }
            }
            (Err(NodeError::Status { status: 404, .. }), NodeOwner::Cluster) => {
                let what = "GET /gossip (gossip over HTTP is disabled: DisableGossipOnHttp)";
                Err(refused_with(node, what.to_owned(), 404))
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Sends a POST to an `/admin` route, or the equivalent gRPC call if the route is disabled.
    pub(super) async fn post_admin(
        &self,
        node: &Address,
        path: &str,
        method: &str,
        message: &impl prost::Message,
    ) -> Result<(), NodeError> {
        // The two calls share one timeout.
        tokio::time::timeout(self.time_out, self.post_or_grpc(node, path, method, message))
            .await
            .unwrap_or_else(|_| Err(NodeError::TimedOut { node: node.clone(), after_ms: self.time_out_ms() }))
    }

    async fn post_or_grpc(
        &self,
        node: &Address,
        path: &str,
        method: &str,
        message: &impl prost::Message,
    ) -> Result<(), NodeError> {
        let credentials = self.credentials.as_ref();
        let response = self.send_with_challenge(node, Method::POST, path, credentials).await?;
        if response.status == StatusCode::OK {
            return Ok(());
        }
        if response.status != StatusCode::NOT_FOUND {
            let what = describe_failed_request(Method::POST, path, &response, credentials);
            return Err(refused_with(node, what, response.status.as_u16()));
        }

        match self.call(node, &format!("operations.Operations/{method}"), message).await? {
            Reply::Ok(_) => Ok(()),
            Reply::Status(refusal) => {
                let what = format!("Operations/{method} (POST {path} is not available): {refusal}");
                Err(refused_with(node, what, refusal.http))
            }
        }
    }
}

pub(super) fn refused_with(node: &Address, what: String, status: u16) -> NodeError {
    NodeError::Status { node: node.clone(), what, status }
}

/// Describes a request, with the likely cause of a 401, or of a 404 from an admin route.
fn describe_failed_request(
    method: Method,
    path: &str,
    response: &HttpResponse,
    credentials: Option<&Credentials>,
) -> String {
    let what = format!("{method} {path}");
    if response.status == StatusCode::NOT_FOUND && path.starts_with("/admin/") {
        return format!("{what} (the node's admin routes are disabled: DisableAdminUi)");
    }
    if response.status != StatusCode::UNAUTHORIZED {
        return what;
    }

    match credentials {
        None => format!("{what} (no credentials are configured: set `credentials_file`)"),
        Some(Credentials { user, .. }) if response.has_challenge => {
            format!("{what} (wrong user name or password for `{user}`)")
        }
        Some(Credentials { user, .. }) => format!("{what} (user `{user}` lacks permission)"),
    }
}

pub(super) fn unreadable(node: &Address, what: &str, found: impl ToString) -> NodeError {
    NodeError::Other { node: node.clone(), what: format!("response to {what}"), found: found.to_string() }
}

fn is_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|e| e.kind() == std::io::ErrorKind::ConnectionRefused) || error.source().is_some_and(is_refused)
}

/// Finds the rustls error in an error chain. `io::Error::source` skips the error that an `io::Error` wraps, so the
/// wrapped error is read with `get_ref`.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(found) = error.downcast_ref::<rustls::Error>() {
        return Some(found);
    }
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    match wrapped {
        Some(wrapped) => tls_error(wrapped),
        None => error.source().and_then(tls_error),
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn an_expired_certificate_is_described_with_a_date() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expired =
            rustls::CertificateError::ExpiredContext { time: at(1_767_312_000), not_after: at(1_767_225_600) };
        assert_eq!(describe_tls_error(&expired.into()), "invalid peer certificate: it expired on 2026-01-01 00:00 UTC");
    }
}
