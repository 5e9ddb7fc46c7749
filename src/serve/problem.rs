//! The API's error responses. Each states what is wrong and how to fix it.

use std::error::Error;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use super::links::link;
use crate::app::failure::Failure;
use crate::domain::words::json_error;
use crate::event::Reason;
use crate::exit::Exit;
use crate::ports::ReadError;

/// Size limit of a request body, in KiB.
pub(super) const MAX_BODY_KIB: usize = 16;

/// An error and its remedy.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ApiProblem {
    #[serde(skip)]
    pub status: StatusCode,
    /// The description of the error.
    pub error: String,
    /// The action that fixes it.
    pub remedy: String,
}

impl ApiProblem {
    pub fn new(status: StatusCode, error: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { status, error: error.into(), remedy: remedy.into() }
    }

    /// Describes a request whose path or query cannot be parsed.
    pub(super) fn bad_request(error: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error, remedy)
    }

    /// Describes a request that was parsed, but has a missing or invalid value.
    pub(super) fn unprocessable(error: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, error, remedy)
    }

    /// Describes a JSON body that could not be read. `example` is a valid body.
    pub fn invalid_body(rejection: JsonRejection, example: &str) -> Self {
        let status = rejection.status();
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            let error = format!("the request body exceeds the limit of {MAX_BODY_KIB} KiB");
            return Self::new(status, error, "send a smaller body");
        }

        // The source is the parser's message, without axum's introduction.
        let cause = rejection.source().map_or_else(|| rejection.body_text(), ToString::to_string);
        let send_example = format!("send a JSON body such as {example}");
        let (error, remedy) = match rejection {
            JsonRejection::MissingJsonContentType(_) => (
                "the request's content type is not JSON".to_owned(),
                format!("set the header `Content-Type: application/json`, and {send_example}"),
            ),
            JsonRejection::JsonSyntaxError(_) => (format!("the request body is not valid JSON: {cause}"), send_example),
            _ => (format!("invalid request body: {}", json_error(&cause)), send_example),
        };
        Self::new(status, error, remedy)
    }
}

impl IntoResponse for ApiProblem {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}

impl From<ReadError> for ApiProblem {
    fn from(error: ReadError) -> Self {
        let (status, remedy) = match error {
            ReadError::Unavailable { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, "check the network and the event store, and try again")
            }
            ReadError::Denied { .. } => {
                (StatusCode::BAD_GATEWAY, "grant the worker's user permission to read the stream")
            }
            ReadError::Refused { .. } => (StatusCode::BAD_GATEWAY, "check whether the stream was deleted"),
        };
        ApiProblem::new(status, error.to_string(), remedy)
    }
}

impl From<Failure> for ApiProblem {
    fn from(failure: Failure) -> Self {
        let text = failure.to_string();
        let with_default = |status, default_remedy: &str| match &failure {
            Failure::Error { causes, remedy: Some(remedy), .. } => {
                ApiProblem::new(status, causes.to_string().trim_end(), remedy.to_string().trim_end())
            }
            _ => ApiProblem::new(status, &text, default_remedy),
        };
        match failure.exit() {
            Exit::Usage => {
                let fields = link("/api/openapi.json");
                with_default(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    &format!("correct the request; {fields} lists the valid fields"),
                )
            }
            Exit::Refused => with_default(StatusCode::CONFLICT, "check the update's current status"),
            Exit::Unreachable => ApiProblem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                text,
                "check the update's history before you try again, because the write may have succeeded",
            ),
            _ => ApiProblem::new(StatusCode::BAD_GATEWAY, text, "check the worker's log"),
        }
    }
}

impl From<Vec<Reason>> for ApiProblem {
    fn from(reasons: Vec<Reason>) -> Self {
        let describe = |reason: &Reason| match reason.wanted.as_str() {
            "" => format!("{}: {}", reason.code, reason.found),
            wanted => format!("{}: {}, expected {wanted}", reason.code, reason.found),
        };
        let errors: Vec<String> = reasons.iter().map(describe).collect();
        let mut remedies: Vec<&str> = reasons.iter().map(|reason| reason.remedy.as_str()).collect();
        remedies.dedup();
        ApiProblem::new(StatusCode::CONFLICT, errors.join("; "), remedies.join("; "))
    }
}
