//! Manages the event store's projections. Calls go to the leader, because they hang on any other node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use serde_json::Value;

use super::admin::HttpAdmin;
use super::config::ClientConfigError;
use super::connection::{StoreConfig, Target};
use super::seeds::nodes_of;
use super::unary::{Empty, Refusal, Reply};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};

/// The timeout for one call. Creating and resetting write to the log, and may wait for a starting subsystem.
const CALL_TIME: Duration = Duration::from_secs(10);
/// The gRPC service that manages projections.
const SERVICE: &str = "projections.Projections";

/// The reason why a projection call failed.
#[derive(Debug, thiserror::Error)]
pub enum ProjectionsError {
    /// No event store node reports a leader.
    #[error("no responding event store node reports a leader: {found}")]
    NoLeader {
        /// The nodes' responses or errors.
        found: String,
    },
    /// The leader did not respond.
    #[error(
        "the event store's leader did not respond: {0}; projections run only on the leader, and pause during an election"
    )]
    Node(#[from] NodeError),
    /// Projections are disabled on the leader.
    #[error("projections are disabled on the event store's nodes; start the nodes with RunProjections=All")]
    Off,
    /// The leader rejected the call.
    #[error("the event store rejected {what}: {found}")]
    Refused {
        /// The rejected call.
        what: String,
        /// The server's response.
        found: String,
    },
}

/// The status and progress of a projection.
#[derive(Clone, Debug, PartialEq)]
pub struct ProjectionStatus {
    /// The server's status text, such as `Running`, `Stopped` or `Faulted (Enabled)`.
    pub status: String,
    /// The reason for a fault, or empty.
    pub reason: String,
    /// The projection's position in the log.
    pub position: String,
    /// The progress in percent, or −1 before the first event.
    pub progress: f32,
}

impl ProjectionStatus {
    /// Whether the projection stopped because of an error.
    pub fn is_faulted(&self) -> bool {
        self.status.starts_with("Faulted")
    }

    /// Whether the projection was stopped or aborted.
    pub fn is_stopped(&self) -> bool {
        self.status.starts_with("Stopped") || self.status.starts_with("Aborted")
    }

    /// Whether the projection is processing events.
    pub fn is_running(&self) -> bool {
        self.status.starts_with("Running")
    }
}

/// The definition of a projection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectionText {
    /// The JavaScript source.
    pub text: String,
    /// Whether the projection may emit events.
    pub emit: bool,
}

/// The entry point for managing the event store's projections.
#[derive(Clone, Debug)]
pub struct Projections {
    nodes: HttpAdmin,
    hosts: Vec<Address>,
}

/// A client for the node that was the leader when [`Projections::leader`] was called.
#[derive(Clone, Debug)]
pub struct ProjectionsLeader {
    nodes: HttpAdmin,
    node: Address,
}

impl Projections {
    /// Validates the configuration without connecting.
    ///
    /// # Errors
    /// Fails if the connection string or the CA file is unusable.
    pub fn new(config: &StoreConfig) -> Result<Self, ClientConfigError> {
        let target = Target::of(config)?;
        let nodes = nodes_of(&target, CALL_TIME, None)?;
        Ok(Self { nodes, hosts: target.hosts })
    }

    /// Finds the leader by gossip.
    ///
    /// # Errors
    /// Fails if no node in the connection string responds with a leader.
    pub async fn leader(&self) -> Result<ProjectionsLeader, ProjectionsError> {
        let views = self.hosts.iter().map(|host| self.nodes.gossip(host));
        let mut problems = BTreeSet::new();
        for view in futures::future::join_all(views).await {
            let view = match view {
                Ok(view) => view,
                Err(error) => {
                    problems.insert(error.to_string());
                    continue;
                }
            };
            if let Some(leader) = view.members.iter().find(|m| m.is_alive && m.state == NodeState::Leader) {
                return Ok(ProjectionsLeader { nodes: self.nodes.clone(), node: leader.address.clone() });
            }
            problems.insert(format!("{} reports no leader", view.server));
        }
        Err(ProjectionsError::NoLeader { found: Vec::from_iter(problems).join(", ") })
    }
}

impl ProjectionsLeader {
    /// Returns a projection's definition, or `None` if the projection does not exist.
    ///
    /// # Errors
    /// Fails if the leader does not respond with a valid definition.
    pub async fn text(&self, name: &str) -> Result<Option<ProjectionText>, ProjectionsError> {
        let path = format!("/projection/{}/query?config=yes", utf8_percent_encode(name, NON_ALPHANUMERIC));
        let body = match self.nodes.get_authenticated(&self.node, &path).await {
            Ok(body) => body,
            // A server with projections disabled also returns 404. The statistics call tells the cases apart.
            Err(NodeError::Status { status: 404, .. }) => {
                return match self.status(name).await? {
                    None => Ok(None),
                    Some(_) => Err(refused("GET the text of", name, "404 for a projection that exists")),
                };
            }
            Err(error) => return Err(error.into()),
        };

        let body: Value = serde_json::from_slice(&body)
            .map_err(|e| refused("GET the text of", name, &format!("invalid JSON: {e}")))?;
        let text =
            body["query"].as_str().ok_or_else(|| refused("GET the text of", name, "the response lacks query"))?;
        // The server omits this field if it is false.
        Ok(Some(ProjectionText { text: text.to_owned(), emit: body["emitEnabled"] == true }))
    }

    /// Creates a continuous projection, which starts at once and may not emit.
    ///
    /// # Errors
    /// Fails if the leader does not respond or rejects the call.
    pub async fn create(&self, name: &str, text: &str) -> Result<(), ProjectionsError> {
        let continuous = Some(NameOnly { name: name.to_owned() });
        self.command("Create", name, &Request { options: Some(Creation { continuous, query: text.to_owned() }) }).await
    }

    /// Replaces a projection's source, and sets whether it may emit events.
    ///
    /// # Errors
    /// Fails if the leader does not respond or rejects the call.
    pub async fn update(&self, name: &str, text: &str, emit: bool) -> Result<(), ProjectionsError> {
        let change = Change { name: name.to_owned(), query: text.to_owned(), emit_enabled: Some(emit) };
        self.command("Update", name, &Request { options: Some(change) }).await
    }

    /// Starts a projection.
    ///
    /// # Errors
    /// Fails if the leader does not respond or rejects the call.
    pub async fn enable(&self, name: &str) -> Result<(), ProjectionsError> {
        self.command("Enable", name, &Request { options: Some(NameOnly { name: name.to_owned() }) }).await
    }

    /// Stops a projection.
    ///
    /// # Errors
    /// Fails if the leader does not respond or rejects the call.
    pub async fn disable(&self, name: &str) -> Result<(), ProjectionsError> {
        self.command("Disable", name, &Request { options: Some(checkpointed(name)) }).await
    }

    /// Resets a projection, so that it processes the log from the beginning.
    ///
    /// # Errors
    /// Fails if the leader does not respond or rejects the call.
    pub async fn reset(&self, name: &str) -> Result<(), ProjectionsError> {
        self.command("Reset", name, &Request { options: Some(checkpointed(name)) }).await
    }

    /// Returns a projection's status, or `None` if it does not exist. If a projection's source cannot be loaded, the
    /// server returns only a generic exception. This method reports such a projection as faulted.
    ///
    /// # Errors
    /// Fails if the leader does not respond or rejects the call.
    pub async fn status(&self, name: &str) -> Result<Option<ProjectionStatus>, ProjectionsError> {
        let request = Request { options: Some(NameOnly { name: name.to_owned() }) };
        let messages = match self.call_service("Statistics", name, &request).await? {
            Ok(messages) => messages,
            Err(refusal) if is_missing(&refusal) => return Ok(None),
            Err(refusal) if refusal.code == 2 && refusal.message.contains("thrown by handler") => {
                return Ok(Some(ProjectionStatus {
                    status: "Faulted".to_owned(),
                    reason: format!("its source cannot be loaded (server message: {})", refusal.message),
                    position: String::new(),
                    progress: -1.0,
                }));
            }
            Err(refusal) => return Err(refused("Statistics of", name, &refusal.to_string())),
        };

        let Some(first) = messages.first() else { return Ok(None) };
        let decoded: Statistics = decode("Statistics of", name, first)?;
        Ok(decoded.details.map(|d| ProjectionStatus {
            status: d.status,
            reason: d.state_reason,
            position: d.position,
            progress: d.progress,
        }))
    }

    async fn command(&self, method: &str, name: &str, message: &impl Message) -> Result<(), ProjectionsError> {
        let reply = self.call_service(method, name, message).await?;
        reply.map(drop).map_err(|refusal| refused(method, name, &refusal.to_string()))
    }

    async fn call_service(
        &self,
        method: &str,
        name: &str,
        message: &impl Message,
    ) -> Result<Result<Vec<Vec<u8>>, Refusal>, ProjectionsError> {
        match self.nodes.call(&self.node, &format!("{SERVICE}/{method}"), message).await? {
            Reply::Ok(messages) => Ok(Ok(messages)),
            Reply::Status(Refusal { code: 12, .. }) => Err(ProjectionsError::Off),
            Reply::Status(Refusal { http: 404, code: 2, .. }) => Err(ProjectionsError::Off),
            Reply::Status(refusal)
                if matches!(refusal.http, 401 | 403) || refusal.message.contains("received NotAuthorized") =>
            {
                Err(refused(method, name, &format!("{refusal}; this requires a user in $admins or $ops")))
            }
            Reply::Status(refusal) => Ok(Err(refusal)),
        }
    }
}

/// The status text of each continuous projection. Empty if projections are disabled on the server.
pub(super) async fn statuses(nodes: &HttpAdmin, leader: &Address) -> Result<BTreeMap<String, String>, NodeError> {
    let method = format!("{SERVICE}/Statistics");
    let unusable =
        |found: String| NodeError::Other { node: leader.clone(), what: "Statistics of all projections".into(), found };

    let request = Request { options: Some(Continuous { continuous: Some(Empty {}) }) };
    let messages = match nodes.call(leader, &method, &request).await? {
        Reply::Ok(messages) => messages,
        Reply::Status(Refusal { code: 12, .. } | Refusal { http: 404, .. }) => return Ok(BTreeMap::new()),
        Reply::Status(refusal) => return Err(unusable(refusal.to_string())),
    };

    let mut statuses = BTreeMap::new();
    for message in &messages {
        let statistics = Statistics::decode(message.as_slice()).map_err(|e| unusable(e.to_string()))?;
        if let Some(details) = statistics.details {
            statuses.insert(details.name, details.status);
        }
    }
    Ok(statuses)
}

fn refused(what: &str, name: &str, found: &str) -> ProjectionsError {
    ProjectionsError::Refused { what: format!("{what} {name}"), found: found.to_owned() }
}

/// Version 23.10 reports a missing projection only in the message. From 24.6 there is a status code for it.
fn is_missing(refusal: &Refusal) -> bool {
    refusal.code == 5 || (refusal.code == 2 && refusal.message.contains("received NotFound"))
}

fn decode<M: Message + Default>(what: &str, name: &str, bytes: &[u8]) -> Result<M, ProjectionsError> {
    M::decode(bytes).map_err(|e| refused(what, name, &format!("cannot decode the response: {e}")))
}

fn checkpointed(name: &str) -> Checkpointed {
    Checkpointed { name: name.to_owned(), write_checkpoint: true }
}

#[derive(Clone, PartialEq, Message)]
struct Request<O: Message + Default> {
    #[prost(message, optional, tag = "1")]
    options: Option<O>,
}

#[derive(Clone, PartialEq, Message)]
struct NameOnly {
    #[prost(string, tag = "1")]
    name: String,
}

/// Selects all continuous projections.
#[derive(Clone, PartialEq, Message)]
struct Continuous {
    #[prost(message, optional, tag = "4")]
    continuous: Option<Empty>,
}

#[derive(Clone, PartialEq, Message)]
struct Creation {
    #[prost(message, optional, tag = "3")]
    continuous: Option<NameOnly>,
    #[prost(string, tag = "4")]
    query: String,
}

#[derive(Clone, PartialEq, Message)]
struct Change {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    query: String,
    #[prost(bool, optional, tag = "3")]
    emit_enabled: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
struct Checkpointed {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bool, tag = "2")]
    write_checkpoint: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Statistics {
    #[prost(message, optional, tag = "1")]
    details: Option<Details>,
}

#[derive(Clone, PartialEq, Message)]
struct Details {
    #[prost(string, tag = "8")]
    status: String,
    #[prost(string, tag = "9")]
    state_reason: String,
    #[prost(string, tag = "10")]
    name: String,
    #[prost(string, tag = "12")]
    position: String,
    #[prost(float, tag = "13")]
    progress: f32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn create_request_omits_the_emit_fields() {
        let continuous = Some(NameOnly { name: "a".into() });
        let request = Request { options: Some(Creation { continuous, query: "b".into() }) };
        assert_eq!(request.encode_to_vec(), [10, 8, 26, 3, 10, 1, b'a', 34, 1, b'b']);
    }
}
