//! Single-request gRPC calls to one specific node. They replace the calls that the `eventstore` crate routes or encodes
//! wrongly.
//!
//! That crate cannot set a negative priority. When it creates a projection, the server misreads its "track emitted
//! streams" field as permission to emit. gRPC calls also keep working when `DisableAdminUi` removes the HTTP routes.
//!
//! tonic's channel is not used. With two rustls providers in the build, it panics unless a process-wide provider is
//! installed, and only the `eventstore` crate may install one. A single-request gRPC call is just a POST with a
//! five-byte prefix, so `reqwest` suffices.

use http_body_util::{BodyExt, Limited};
use prost::Message;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};

use super::admin::BODY_MAX;
use super::config::Credentials;

/// `event_store.client.operations.SetNodePriorityReq`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SetNodePriorityReq {
    #[prost(int32, tag = "1")]
    pub(super) priority: i32,
}

/// `event_store.client.Empty`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Empty {}

/// The response to a call that reached a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// Status 0, with the undecoded messages.
    Ok(Vec<Vec<u8>>),
    /// Any other gRPC status, or a response without one.
    Status(Refusal),
}

/// A gRPC status other than 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The gRPC status code, or 2 (UNKNOWN) if there was none.
    pub(super) code: i32,
    /// The equivalent HTTP status, or the actual one if there was no gRPC status.
    pub(super) http: u16,
    /// The status message.
    pub(super) message: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "gRPC status {} {}", self.code, self.message)
    }
}

/// Calls `method`, such as `operations.Operations/ResignNode`, at `base` (scheme, host, port).
///
/// # Errors
/// Returns the HTTP client's transport error.
pub(super) async fn call(
    http: &reqwest::Client,
    base: &str,
    method: &str,
    message: &impl Message,
    credentials: Option<&Credentials>,
) -> Result<Reply, reqwest::Error> {
    let mut request = http
        .post(format!("{base}/event_store.client.{method}"))
        .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
        .header(TE, HeaderValue::from_static("trailers"))
        .body(frame(message));
    if let Some(Credentials { user, password }) = credentials {
        request = request.basic_auth(user, Some(password));
    }

    let response = request.send().await?;
    let http_status = response.status().as_u16();
    let status_in_headers = grpc_status(response.headers());
    if let Some(Err(refusal)) = status_in_headers {
        return Ok(Reply::Status(refusal));
    }

    let body: reqwest::Body = http::Response::<reqwest::Body>::from(response).into_body();
    let collected = match Limited::new(body, BODY_MAX).collect().await {
        Ok(collected) => collected,
        Err(error) => match error.downcast::<reqwest::Error>() {
            Ok(transport) => return Err(*transport),
            Err(_) => {
                let message = format!("the response exceeds the limit of {BODY_MAX} bytes");
                return Ok(Reply::Status(Refusal { code: 8, http: 500, message }));
            }
        },
    };

    let status_in_trailers = collected.trailers().and_then(grpc_status);
    Ok(match status_in_trailers.or(status_in_headers) {
        Some(Ok(())) => match messages(&collected.to_bytes()) {
            Ok(messages) => Reply::Ok(messages),
            Err(refusal) => Reply::Status(refusal),
        },
        Some(Err(refusal)) => Reply::Status(refusal),
        None => {
            let message = format!("none, but HTTP status {http_status}");
            Reply::Status(Refusal { code: 2, http: http_status, message })
        }
    })
}

/// Encodes a message with the gRPC prefix: the "uncompressed" flag and the length.
fn frame(message: &impl Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut framed = vec![0];
    framed.extend_from_slice(&length.to_be_bytes());
    framed.extend_from_slice(&body);
    framed
}

/// Splits a response body into its length-prefixed messages.
fn messages(mut body: &[u8]) -> Result<Vec<Vec<u8>>, Refusal> {
    let broken = |what: &str| Refusal { code: 13, http: 500, message: format!("the response is {what}") };
    let mut found = Vec::new();
    while !body.is_empty() {
        let (prefix, rest) = body.split_at_checked(5).ok_or_else(|| broken("truncated"))?;
        if prefix[0] != 0 {
            return Err(broken("compressed, which was not requested"));
        }
        let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]);
        let length = usize::try_from(length).map_err(|_| broken("too long"))?;
        let (message, rest) = rest.split_at_checked(length).ok_or_else(|| broken("truncated"))?;
        found.push(message.to_vec());
        body = rest;
    }
    Ok(found)
}

/// Returns `None` if the headers have no valid gRPC status, and `Err` for any status other than 0.
fn grpc_status(headers: &HeaderMap) -> Option<Result<(), Refusal>> {
    let code: i32 = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
    let http = match code {
        0 => return Some(Ok(())),
        3 => 400,
        4 => 504,
        5 | 12 => 404,
        7 => 403,
        14 => 503,
        16 => 401,
        _ => 500,
    };

    let message = headers.get("grpc-message").map(HeaderValue::as_bytes).unwrap_or_default();
    let message = percent_encoding::percent_decode(message).decode_utf8_lossy().into_owned();
    Some(Err(Refusal { code, http, message }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_priorities_are_sent_as_such() {
        let framed = frame(&SetNodePriorityReq { priority: -1 });
        assert_eq!(framed[..5], [0, 0, 0, 0, 11]);
        assert_eq!(SetNodePriorityReq::decode(&framed[5..]).unwrap().priority, -1);
        assert_eq!(frame(&Empty {}), [0; 5]);
    }

    #[test]
    fn messages_are_taken_out_of_their_frames() {
        let two = [frame(&SetNodePriorityReq { priority: 3 }), frame(&Empty {})].concat();
        assert_eq!(messages(&two), Ok(vec![vec![8, 3], vec![]]));
        for (body, what) in [(&two[..4], "truncated"), (&two[..6], "truncated"), (&[1, 0, 0, 0, 0], "compressed")] {
            assert!(messages(body).unwrap_err().message.contains(what), "{body:?}");
        }
    }
}
