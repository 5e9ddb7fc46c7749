//! Single nodes over HTTP.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::WWW_AUTHENTICATE;
use reqwest::{Method, StatusCode};
use tokio_rustls::rustls;

use super::clients::{Pair, Recipe, StoreClients};
use super::config::{ClientConfigError, Credentials, chain};
use super::gossip;
use super::unary::{self, Empty, Reply};
use esdb_rollout_core::domain::cluster::View;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::{NodeError, SPEAKS_NO_TLS, SPEAKS_TLS_ALONE};

/// Time for one call, its connection included. A node that works answers within milliseconds, a booting one may hang for
/// more than a second; three seconds are still far below every window that rests on an answer.
const CALL_TIME_OUT: Duration = Duration::from_secs(3);

/// The longest answer that is held. The state of a projection may have 16 MiB on a server.
const BODY_MAX: usize = 32 << 20;

/// How to reach the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    /// Whether the nodes speak TLS.
    pub tls: bool,
    /// PEM file of the CA, trusted alone; else the system's certificates.
    pub ca_file: Option<PathBuf>,
    /// The user for priorities, resignations, statistics and options: `admin`, or a member of `$ops`.
    pub credentials: Option<Credentials>,
}

/// Whose nodes are called: by that it is said what to correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whose {
    /// A cluster's, whose updates rest on what they say.
    Cluster,
    /// The store's, of which is asked who they are, and who leads.
    Store,
}

impl Whose {
    /// What to do where its certificate is not accepted, unless whoever tells of it says so.
    fn trust(self) -> &'static str {
        match self {
            Whose::Cluster => "",
            Whose::Store => {
                "; give the CA that signed the nodes' certificates (ca_file), and call each node by a name that its certificate holds"
            }
        }
    }

    /// What to do where a node speaks TLS, or none, and is called the other way round.
    fn set_tls(self, to: bool) -> String {
        match self {
            Whose::Cluster => format!("set `clusters.NAME.tls` to {to} in the configuration"),
            Whose::Store => {
                format!("write ?tls={to} into the store's connection string (`store.connection`, or --store)")
            }
        }
    }
}

/// [`ClusterAdmin`](esdb_rollout_core::ports::ClusterAdmin) over HTTP. Follows no redirect and uses no proxy, since each call means exactly one node; keeps no
/// connection, since a kept one to a node that was stopped would hide that nobody listens.
#[derive(Clone, Debug)]
pub struct HttpAdmin {
    clients: Arc<StoreClients>,
    pub(super) whose: Whose,
    tls: bool,
    pub(super) credentials: Option<Credentials>,
    pub(super) time_out: Duration,
}

impl HttpAdmin {
    /// Makes the clients; connects to nobody.
    ///
    /// # Errors
    /// A CA file that cannot be used.
    pub fn new(config: AdminConfig) -> Result<Self, ClientConfigError> {
        let AdminConfig { tls, ca_file, credentials } = config;
        let recipe = Recipe { tls, verify: true, ca_file, time_out: CALL_TIME_OUT, at: None };
        Self::with(recipe, credentials, Whose::Cluster)
    }

    /// The same of other nodes, or in another way.
    pub(super) fn with(
        recipe: Recipe,
        credentials: Option<Credentials>,
        whose: Whose,
    ) -> Result<Self, ClientConfigError> {
        let (tls, time_out) = (recipe.tls, recipe.time_out);
        Ok(Self { clients: Arc::new(StoreClients::new(recipe)?), whose, tls, credentials, time_out })
    }

    pub(super) fn after_ms(&self) -> u64 {
        u64::try_from(self.time_out.as_millis()).unwrap_or(u64::MAX)
    }

    fn base(&self, node: &Address) -> String {
        format!("{}://{node}", if self.tls { "https" } else { "http" })
    }

    /// Makes a call. Where the node's certificate is not accepted nothing was told yet, and clients that read the CA's anew make it again.
    async fn called<T, F>(&self, node: &Address, what: &str, call: impl Fn(Pair) -> F) -> Result<T, NodeError>
    where
        F: Future<Output = Result<T, reqwest::Error>>,
    {
        let clients = self.clients.get();
        let error = match call(clients.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let is_certificate = matches!(tls_error(&error), Some(rustls::Error::InvalidCertificate(_)));
        if !is_certificate {
            return Err(self.without_an_answer(node, what, error).await);
        }
        match self.clients.after(&clients) {
            Some(renewed) => call(renewed).await.map_err(|error| self.error(node, what, error)),
            None => Err(self.error(node, what, error)),
        }
    }

    /// The error of a call that no certificate stopped. Where something came that was no answer, it may be TLS, or the want of it.
    async fn without_an_answer(&self, node: &Address, what: &str, error: reqwest::Error) -> NodeError {
        let said = self.error(node, what, error);
        let is_odd = matches!(said, NodeError::Tls { .. } | NodeError::Other { .. });
        if !is_odd || !self.clients.is_spoken_to_the_wrong_way(node).await {
            return said;
        }
        let is = if self.tls { SPEAKS_NO_TLS } else { SPEAKS_TLS_ALONE };
        NodeError::Tls { node: node.clone(), found: format!("{is}; {}", self.whose.set_tls(!self.tls)) }
    }

    fn error(&self, node: &Address, what: &str, error: reqwest::Error) -> NodeError {
        let node = node.clone();
        if error.is_timeout() {
            NodeError::TimedOut { node, after_ms: self.after_ms() }
        } else if is_refused(&error) {
            NodeError::Refused { node }
        } else if let Some(tls) = tls_error(&error) {
            NodeError::Tls { node, found: format!("{tls}{}", self.whose.trust()) }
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
        self.sent(node, method, path, credentials).await.map(|(status, _, body)| (status, body))
    }

    /// The same, and whether the node says that user and password do not match: with its challenge, which it leaves out for a user
    /// without the right.
    async fn sent(
        &self,
        node: &Address,
        method: Method,
        path: &str,
        credentials: Option<&Credentials>,
    ) -> Result<(StatusCode, bool, Vec<u8>), NodeError> {
        let what = format!("{method} {path}");
        let send = |clients: Pair| {
            let mut request = clients.http.request(method.clone(), format!("{}{path}", self.base(node)));
            if method == Method::POST {
                // The server wants a length, and ignores the body.
                request = request.header(reqwest::header::CONTENT_LENGTH, 0).body("");
            }
            if let Some(Credentials { user, password }) = credentials {
                request = request.basic_auth(user, Some(password));
            }
            request.send()
        };
        let mut response = self.called(node, &what, send).await?;
        let status = response.status();
        let challenged = response.headers().contains_key(WWW_AUTHENTICATE);
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.error(node, &what, e))? {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_MAX {
                let found = format!("an answer of more than {BODY_MAX} bytes, which no node gives");
                return Err(NodeError::Other { node: node.clone(), what, found });
            }
        }
        Ok((status, challenged, body))
    }

    /// A gRPC call with one request: `service.Service/Method`.
    ///
    /// # Errors
    /// Whatever kept the node from answering. A gRPC status is an answer.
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
        let base = self.base(node);
        let call = |clients: Pair| {
            let base = &base;
            async move { unary::call(&clients.grpc, base, method, message, credentials).await }
        };
        self.called(node, method, call).await
    }

    /// GET as the user of this client.
    pub(super) async fn get_known(&self, node: &Address, path: &str) -> Result<Vec<u8>, NodeError> {
        self.get(node, path, self.credentials.as_ref()).await
    }

    pub(super) async fn get(
        &self,
        node: &Address,
        path: &str,
        credentials: Option<&Credentials>,
    ) -> Result<Vec<u8>, NodeError> {
        let (status, challenged, body) = self.sent(node, Method::GET, path, credentials).await?;
        if status == StatusCode::OK {
            Ok(body)
        } else {
            Err(refused_with(node, explained(format!("GET {path}"), status, challenged, credentials), status.as_u16()))
        }
    }

    /// Whether the node knows the user with that password.
    ///
    /// # Errors
    /// `Status` 401 if it does not, and whatever kept it from being asked.
    pub(super) async fn check_user(&self, node: &Address) -> Result<(), NodeError> {
        self.get(node, "/info", self.credentials.as_ref()).await.map(drop)
    }

    /// What the node tells this user, or nobody, of the members. Of the store's nodes no more is asked than who they are and what they do, so that
    /// gRPC's gossip serves as well.
    pub(super) async fn view(&self, node: &Address, credentials: Option<&Credentials>) -> Result<View, NodeError> {
        match (self.get(node, "/gossip", credentials).await, self.whose) {
            (Ok(body), _) => gossip::parse_view(&body).map_err(|e| unreadable(node, "GET /gossip", e)),
            (Err(NodeError::Status { status: 404, .. }), Whose::Store) => {
                match self.call_as(node, "gossip.Gossip/Read", &Empty {}, credentials).await? {
                    Reply::Ok(messages) => {
                        gossip::parse_members(node, &messages).map_err(|e| unreadable(node, "Gossip/Read", e))
                    }
                    Reply::Status(refusal) => Err(refused_with(node, format!("Gossip/Read: {refusal}"), refusal.http)),
                }
            }
            (Err(NodeError::Status { status: 404, .. }), Whose::Cluster) => {
                let what = "GET /gossip (gossip over HTTP is off: DisableGossipOnHttp)";
                Err(refused_with(node, what.to_owned(), 404))
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Whether the node names its members to users alone (`OverrideAnonymousEndpointAccessForGossip`).
    ///
    /// # Errors
    /// Whatever kept it from saying so.
    pub(super) async fn names_members_to_users_alone(&self, node: &Address) -> Result<bool, NodeError> {
        match self.view(node, None).await {
            Ok(_) => Ok(false),
            Err(NodeError::Status { status: 401 | 403, .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// A POST to an `/admin` route, or the same over gRPC where the node has none.
    pub(super) async fn tell(
        &self,
        node: &Address,
        path: &str,
        method: &str,
        message: &impl prost::Message,
    ) -> Result<(), NodeError> {
        // Both calls together have the time of one.
        tokio::time::timeout(self.time_out, self.tell_either_way(node, path, method, message))
            .await
            .unwrap_or_else(|_| Err(NodeError::TimedOut { node: node.clone(), after_ms: self.after_ms() }))
    }

    async fn tell_either_way(
        &self,
        node: &Address,
        path: &str,
        method: &str,
        message: &impl prost::Message,
    ) -> Result<(), NodeError> {
        let credentials = self.credentials.as_ref();
        let (status, challenged, _) = self.sent(node, Method::POST, path, credentials).await?;
        if status == StatusCode::OK {
            return Ok(());
        }
        if status != StatusCode::NOT_FOUND {
            let what = explained(format!("POST {path}"), status, challenged, credentials);
            return Err(refused_with(node, what, status.as_u16()));
        }
        match self.call(node, &format!("operations.Operations/{method}"), message).await? {
            Reply::Ok(_) => Ok(()),
            Reply::Status(refusal) => {
                let what = format!("Operations/{method} (POST {path} is not there): {refusal}");
                Err(refused_with(node, what, refusal.http))
            }
        }
    }
}

pub(super) fn refused_with(node: &Address, what: String, status: u16) -> NodeError {
    NodeError::Status { node: node.clone(), what, status }
}

/// What was asked, and what a 401 to it means.
fn explained(what: String, status: StatusCode, challenged: bool, credentials: Option<&Credentials>) -> String {
    if status == StatusCode::NOT_FOUND && what.contains(" /admin/") {
        return format!("{what} (its admin page is off, and these with it: DisableAdminUi)");
    }
    if status != StatusCode::UNAUTHORIZED {
        return what;
    }
    match credentials {
        None => format!("{what} (no user was given: `credentials_file` names one)"),
        Some(Credentials { user, .. }) if challenged => format!("{what} (user `{user}` and its password do not match)"),
        Some(Credentials { user, .. }) => format!("{what} (user `{user}` has no right to it)"),
    }
}

pub(super) fn unreadable(node: &Address, what: &str, found: impl ToString) -> NodeError {
    NodeError::Other { node: node.clone(), what: format!("answer to {what}"), found: found.to_string() }
}

fn is_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|e| e.kind() == std::io::ErrorKind::ConnectionRefused) || error.source().is_some_and(is_refused)
}

/// The TLS library's own word, wherever it stands in the chain. An I/O error hides the one that it holds from `source`.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(found) = error.downcast_ref::<rustls::Error>() {
        return Some(found);
    }
    let held = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    match held {
        Some(held) => tls_error(held),
        None => error.source().and_then(tls_error),
    }
}
