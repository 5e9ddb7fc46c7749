//! Classifies the errors of the `eventstore` crate by their effect on the call.
//!
//! The classification is based on errors recorded from servers 23.10.5 and 26.1.0. It often matches on message text,
//! because that text is often all that the client library keeps of an error.

use esdb_rollout_core::domain::ids::Revision;
use eventstore::{CurrentRevision, Error, GrpcConnectionError};

/// The reason why one attempt failed.
#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// The client library returned an error.
    Client(Error),
    /// The adapter's timeout expired. The client library enforces none.
    TimedOut,
    /// The client library panicked, as it does on unexpected responses.
    Panicked,
    /// No client could be created.
    NoClient(String),
    /// No node could be reached, so nothing was sent.
    NotConnected(String),
}

/// The effect of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The attempt had no effect, and a retry may succeed.
    NotDone,
    /// The attempt may have taken effect.
    Unknown,
    /// The stream is not at the expected revision.
    Conflict,
    /// Access was denied. This can be temporary, because a starting node denies users that it cannot look up yet.
    Denied,
    /// The failure is permanent.
    Refused,
}

/// The classification of a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failed {
    pub(super) effect: Effect,
    /// Whether the client is dead or stuck, and must be replaced.
    pub(super) renew: bool,
    pub(super) text: String,
    /// The stream's last revision, if a conflict names it.
    pub(super) last: Option<Revision>,
}

/// What a fault means for the call and for the client.
struct Consequence {
    effect: Effect,
    renew: bool,
}

fn keep_client(effect: Effect) -> Consequence {
    Consequence { effect, renew: false }
}

fn renew_client(effect: Effect) -> Consequence {
    Consequence { effect, renew: true }
}

impl Fault {
    pub(super) fn verdict(&self) -> Failed {
        if let Fault::Client(error) = self {
            tracing::debug!(%error, "client library error");
        }

        let Consequence { effect, renew } = match self {
            Fault::Client(error) => classify(error),
            Fault::TimedOut | Fault::Panicked => renew_client(Effect::Unknown),
            Fault::NoClient(_) | Fault::NotConnected(_) => renew_client(Effect::NotDone),
        };
        Failed { effect, renew, text: self.text(), last: self.last_revision() }
    }

    fn text(&self) -> String {
        match self {
            Fault::Client(error) => describe(error),
            Fault::TimedOut => "the request timed out".to_owned(),
            Fault::Panicked => "the client library panicked".to_owned(),
            Fault::NoClient(found) => found.clone(),
            Fault::NotConnected(cause) => format!("cannot connect: {cause}"),
        }
    }

    fn last_revision(&self) -> Option<Revision> {
        match self {
            Fault::Client(Error::WrongExpectedVersion { current: CurrentRevision::Current(current), .. }) => {
                Some(Revision(*current))
            }
            _ => None,
        }
    }
}

fn classify(error: &Error) -> Consequence {
    match error {
        Error::NotLeaderException(_) => keep_client(Effect::NotDone),
        Error::ServerError(text) => classify_text(text),
        // One failed connect ends the client's background task: it never connects again.
        Error::ConnectionClosed | Error::GrpcConnectionError(_) | Error::InitializationError(_) => {
            renew_client(Effect::NotDone)
        }
        Error::Grpc { code, .. } => match i32::from(*code) {
            // InvalidArgument (too large), OutOfRange
            3 | 11 => keep_client(Effect::Refused),
            // FailedPrecondition
            9 => keep_client(Effect::Conflict),
            // Cancelled, ResourceExhausted, Aborted: a write in flight may yet be committed.
            1 | 8 | 10 => keep_client(Effect::Unknown),
            _ => renew_client(Effect::Unknown),
        },
        Error::DeadlineExceeded => keep_client(Effect::Unknown),
        Error::WrongExpectedVersion { .. } => keep_client(Effect::Conflict),
        Error::AccessDenied => keep_client(Effect::Denied),
        // If a not-leader response names no leader, the client reports it as "not found". A missing stream never gets
        // here, because `read_stream` treats it as empty.
        Error::ResourceNotFound => keep_client(Effect::NotDone),
        Error::ResourceDeleted | Error::ResourceAlreadyExists | Error::UnsupportedFeature => {
            keep_client(Effect::Refused)
        }
        Error::InternalParsingError(_) | Error::InternalClientError | Error::IllegalStateError(_) => {
            renew_client(Effect::Unknown)
        }
    }
}

/// `ServerError` stands for Unavailable, Internal, DataLoss and Unknown, and holds the status as text.
fn classify_text(text: &str) -> Consequence {
    const WAITS: [&str; 5] =
        ["Server Is Not Ready", "Server not ready", "Server Is Too Busy", "Server Is Busy", "No leader info available"];
    const NOT_SENT: [&str; 4] = ["client error (Connect)", "tcp connect error", "dns error", "Connection refused"];

    if WAITS.iter().any(|phrase| text.contains(phrase)) {
        keep_client(Effect::NotDone)
    } else if NOT_SENT.iter().any(|phrase| text.contains(phrase)) {
        renew_client(Effect::NotDone)
    } else {
        renew_client(Effect::Unknown)
    }
}

/// Extracts the server's message from a formatted gRPC status.
fn message_of(status: &str) -> &str {
    let message = if let Some((_, rest)) = status.split_once(", message: \"")
        && let Some((message, _)) = rest.rsplit_once("\", details: [")
    {
        message
    } else {
        status
    };

    match message {
        // This stands for a refusal, an unknown host and a failed handshake.
        "client error (Connect)" => "cannot connect",
        message => message,
    }
}

fn describe(error: &Error) -> String {
    match error {
        // The client library's own text omits the leader's address.
        Error::NotLeaderException(leader) => {
            format!("not the leader; the node redirects to {}:{}", leader.host, leader.port)
        }
        Error::ServerError(status) | Error::GrpcConnectionError(GrpcConnectionError::Grpc(status)) => {
            message_of(status).to_owned()
        }
        Error::ConnectionClosed => "the client lost its connection".to_owned(),
        Error::Grpc { message, .. } if !message.is_empty() => message.clone(),
        Error::AccessDenied => {
            "access denied: the user lacks permission, or the user name or password is wrong".to_owned()
        }
        Error::GrpcConnectionError(GrpcConnectionError::MaxDiscoveryAttemptReached(_)) => {
            "no event store node is reachable".to_owned()
        }
        Error::Grpc { .. }
        | Error::InternalParsingError(_)
        | Error::ResourceAlreadyExists
        | Error::ResourceNotFound
        | Error::ResourceDeleted
        | Error::UnsupportedFeature
        | Error::InternalClientError
        | Error::DeadlineExceeded
        | Error::InitializationError(_)
        | Error::IllegalStateError(_)
        | Error::WrongExpectedVersion { .. } => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eventstore::{Endpoint, ExpectedRevision};

    #[test]
    fn table() {
        let server = |text: &str| Error::ServerError(format!("status: Unavailable, message: \"{text}\""));
        let grpc = |code: i32| Error::Grpc { code: tonic::Code::from(code), message: "m".into() };
        let rows = [
            (Error::NotLeaderException(Endpoint { host: "h".into(), port: 1 }), Effect::NotDone, false),
            (server("Server Is Not Ready"), Effect::NotDone, false),
            (server("Server Is Too Busy"), Effect::NotDone, false),
            (server("No leader info available in response"), Effect::NotDone, false),
            (server("client error (Connect)"), Effect::NotDone, true),
            (server("http2 error"), Effect::Unknown, true),
            (server("h2 protocol error: error reading a body from connection"), Effect::Unknown, true),
            (server("Exception was thrown by handler."), Effect::Unknown, true),
            (Error::ConnectionClosed, Effect::NotDone, true),
            (Error::GrpcConnectionError(GrpcConnectionError::MaxDiscoveryAttemptReached(3)), Effect::NotDone, true),
            (Error::InitializationError("tls".into()), Effect::NotDone, true),
            (grpc(10), Effect::Unknown, false),
            (grpc(1), Effect::Unknown, false),
            (grpc(8), Effect::Unknown, false),
            (grpc(9), Effect::Conflict, false),
            (grpc(3), Effect::Refused, false),
            (grpc(11), Effect::Refused, false),
            (grpc(2), Effect::Unknown, true),
            (Error::DeadlineExceeded, Effect::Unknown, false),
            (
                Error::WrongExpectedVersion {
                    expected: ExpectedRevision::NoStream,
                    current: CurrentRevision::Current(3),
                },
                Effect::Conflict,
                false,
            ),
            (Error::AccessDenied, Effect::Denied, false),
            (Error::ResourceNotFound, Effect::NotDone, false),
            (Error::ResourceDeleted, Effect::Refused, false),
            (Error::ResourceAlreadyExists, Effect::Refused, false),
            (Error::UnsupportedFeature, Effect::Refused, false),
            (Error::InternalParsingError("p".into()), Effect::Unknown, true),
            (Error::InternalClientError, Effect::Unknown, true),
            (Error::IllegalStateError("i".into()), Effect::Unknown, true),
        ];
        for (error, effect, renew) in rows {
            let verdict = Fault::Client(error.clone()).verdict();
            assert_eq!((verdict.effect, verdict.renew), (effect, renew), "{error:?}");
            assert!(!verdict.text.is_empty(), "{error:?}");
        }
        // This is the format in which tonic prints a status.
        let status =
            "status: Unavailable, message: \"error \\\"x\\\"\", details: [], metadata: MetadataMap { headers: {} }";
        assert_eq!(Fault::Client(Error::ServerError(status.into())).verdict().text, "error \\\"x\\\"");
        assert_eq!(Fault::TimedOut.verdict().effect, Effect::Unknown);
        assert_eq!(Fault::Panicked.verdict().effect, Effect::Unknown);
        assert_eq!(Fault::NoClient("n".into()).verdict().effect, Effect::NotDone);
    }
}
