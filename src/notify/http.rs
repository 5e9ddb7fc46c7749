//! The HTTP channels: webhooks, Slack, Microsoft Teams and PagerDuty.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use percent_encoding::percent_decode_str;
use reqwest::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use reqwest::{Client, Request, RequestBuilder, Response, StatusCode};
use serde_json::Value;

use super::message::Message;
use super::payloads::{PAGERDUTY, pagerduty, slack, teams};
use super::receiver::{NotTaken, Receiver, without_incident};
use crate::config::notify::{AN_ADDRESS, host, is_address};
use crate::config::{SecretFile, text};
use crate::domain::excerpt::excerpt;
use crate::views::plain;

/// The timeout for one request, from connecting to the last byte of the response.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How many bytes of a response body are read.
const BODY_MAX: usize = 16 * 1024;

/// The placeholder for the secret in a URL or header.
const SECRET: &str = "{secret}";

/// Creates the HTTP client of the channels.
pub(super) fn client() -> Result<Client, reqwest::Error> {
    crate::outbound::client(TIMEOUT)
}

/// Formats an error with its causes, omitting the URL, which may be secret.
pub(super) fn error_chain(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// The service to post to, and its settings.
pub(super) enum Service {
    Webhook { url: String, headers: BTreeMap<String, String>, secret_file: Option<SecretFile> },
    Slack { url_file: SecretFile },
    Teams { url_file: SecretFile },
    PagerDuty { key_file: SecretFile, url: Option<String> },
}

/// Delivers messages with HTTP POST requests.
pub(super) struct HttpReceiver {
    pub client: Client,
    pub service: Service,
}

/// Reads a secret from a one-line file. The file is read for every request, so rotating a secret needs no restart.
fn secret(file: &SecretFile) -> Result<String, NotTaken> {
    let bad = |found: String| NotTaken::later(format!("{file}: {found}"));
    let bytes = text::read(file.path()).map_err(|error| bad(format!("{error}; {}", file.remedy())))?;
    let text = text::decode(&bytes).map_err(|found| bad(format!("{found}; {}", text::REMEDY)))?;
    match text.trim() {
        "" => Err(bad("expected one line with the secret, but the file is empty".into())),
        line if line.contains(char::is_whitespace) => {
            Err(bad("expected one line with only the secret, found more text (not shown)".into()))
        }
        line => Ok(line.to_owned()),
    }
}

/// Reads a URL from a one-line file. Errors omit the content, because even an invalid URL may be secret.
fn secret_address(file: &SecretFile) -> Result<String, NotTaken> {
    let line = secret(file)?;
    if !is_address(&line) {
        let found = format!("{file}: expected {AN_ADDRESS}, found other text (not shown)");
        return Err(NotTaken::later(found));
    }
    Ok(line)
}

/// The statuses after which a delivery is not retried, because the receiver has rejected the message itself. Other
/// errors, such as an expired key, a missing permission or a moved URL, can be fixed while the retries continue.
const PERMANENT_ERRORS: [StatusCode; 4] =
    [StatusCode::BAD_REQUEST, StatusCode::GONE, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

/// Whether the body of PagerDuty's 400 blames the key. Unlike the message, the key can be corrected.
fn blames_routing_key(body: &str) -> bool {
    let body = body.to_lowercase();
    body.contains("routing key") || body.contains("routing_key")
}

/// Tells from the body of a 400 that the receiver has rejected its key, rather than the message.
type KeyTest = fn(&str) -> bool;

/// What is sent for one message.
struct Delivery {
    /// Empty if the service does not use this kind of message.
    requests: Vec<RequestBuilder>,
    host: String,
    /// A secret that may be elsewhere than in the path, the query or a header.
    secret: Option<String>,
}

impl HttpReceiver {
    fn delivery(&self, message: &Message) -> Result<Delivery, NotTaken> {
        match &self.service {
            Service::Webhook { url, headers, secret_file } => {
                let secret = secret_file.as_ref().map(secret).transpose()?;
                let request = self.webhook_request(url, headers, secret.as_deref(), message)?;
                Ok(Delivery { requests: vec![request], host: host(url).to_owned(), secret })
            }
            Service::Slack { url_file } => {
                let url = secret_address(url_file)?;
                Ok(self.single_post(&url, &slack(message)))
            }
            Service::Teams { url_file } => {
                let url = secret_address(url_file)?;
                Ok(self.single_post(&url, &teams(message)))
            }
            Service::PagerDuty { key_file, url } => {
                let url = url.as_deref().unwrap_or(PAGERDUTY);
                let key = secret(key_file)?;
                let requests = pagerduty(message, &key).iter().map(|event| self.post(url, event)).collect();
                Ok(Delivery { requests, host: host(url).to_owned(), secret: Some(key) })
            }
        }
    }

    /// The secret replaces each of its placeholders. Without a placeholder, it is sent as a bearer token.
    fn webhook_request(
        &self,
        url: &str,
        headers: &BTreeMap<String, String>,
        secret: Option<&str>,
        message: &Message,
    ) -> Result<RequestBuilder, NotTaken> {
        let with_secret = |text: &str| match secret {
            Some(secret) => text.replace(SECRET, secret),
            None => text.to_owned(),
        };
        let body = serde_json::to_value(message).map_err(|error| NotTaken::Never(error.to_string()))?;
        let mut request = self.post(&with_secret(url), &body);
        for (name, value) in headers {
            request = request.header(name, with_secret(value));
        }

        let has_placeholder = url.contains(SECRET) || headers.values().any(|value| value.contains(SECRET));
        if !has_placeholder && let Some(secret) = secret {
            request = request.bearer_auth(secret);
        }
        Ok(request.header("Idempotency-Key", message.id.to_string()))
    }

    fn single_post(&self, url: &str, body: &Value) -> Delivery {
        Delivery { requests: vec![self.post(url, body)], host: host(url).to_owned(), secret: None }
    }

    fn post(&self, url: &str, body: &Value) -> RequestBuilder {
        self.client.post(url).json(body)
    }
}

#[async_trait]
impl Receiver for HttpReceiver {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        let Delivery { requests, host, secret } = self.delivery(message)?;
        let blames_key: KeyTest = match self.service {
            Service::PagerDuty { .. } => blames_routing_key,
            Service::Webhook { .. } | Service::Slack { .. } | Service::Teams { .. } => |_| false,
        };
        let sends = requests.into_iter().map(|request| send(request, &host, secret.as_deref(), blames_key));
        let answers = join_all(sends).await;

        // If one request needs a retry, all are sent again. That is safe because each request names its incident.
        let worst = answers.into_iter().min_by_key(|answer| match answer {
            Err(NotTaken::Later { .. }) => 0,
            Err(NotTaken::Never(_)) => 1,
            Ok(_) => 2,
        });
        worst.unwrap_or_else(|| Ok("nothing to send".to_owned()))
    }

    async fn try_out(&self, test: &Message) -> Result<String, NotTaken> {
        if !matches!(self.service, Service::PagerDuty { .. }) {
            return self.take(&without_incident(test)).await;
        }

        // PagerDuty accepts nothing but incidents.
        let answer = self.take(test).await?;
        self.take(&test.clone().resolved()).await?;
        Ok(answer)
    }
}

pub(super) async fn send(
    request: RequestBuilder,
    to: &str,
    secret: Option<&str>,
    blames_key: KeyTest,
) -> Result<String, NotTaken> {
    // Even an invalid request is retried, because its URL or secret may come from a file that is read again.
    let failed = |error| NotTaken::later(format!("{to}: {}", error_chain(error)));
    let (client, request) = request.build_split();
    let request = request.map_err(failed)?;
    let mut secrets = secrets_in(&request);
    if let Some(secret) = secret {
        secrets.push(secret.to_owned());
    }

    let response = client.execute(request).await.map_err(failed)?;
    classify(response, to, &secrets, blames_key).await
}

/// Every configured part of a request that may be secret, as it is sent and as its receiver may decode it.
fn secrets_in(request: &Request) -> Vec<String> {
    let target = format!("{}?{}", request.url().path(), request.url().query().unwrap_or_default());
    let mut secrets = vec![percent_decode_str(&target).decode_utf8_lossy().into_owned(), target];
    for (_, value) in request.headers().iter().filter(|(name, _)| **name != CONTENT_TYPE) {
        let value = value.as_bytes();
        if let Some(encoded) = value.strip_prefix(b"Basic ")
            && let Ok(login) = BASE64_STANDARD.decode(encoded)
        {
            secrets.push(String::from_utf8_lossy(&login).into_owned());
        }
        secrets.push(String::from_utf8_lossy(value).into_owned());
    }
    secrets
}

/// Reads the start of a body. The status decides about the delivery, so a body that breaks off is no error.
async fn start_of(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < BODY_MAX {
        match response.chunk().await {
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) => return String::from_utf8_lossy(&body).into_owned(),
            Err(_) => break,
        }
    }
    // The last word may be half of a secret, which would not be recognised.
    String::from_utf8_lossy(&body).trim_end_matches(char::is_alphanumeric).to_owned()
}

/// Classifies a response as a success, a temporary error or a permanent error.
async fn classify(response: Response, from: &str, secrets: &[String], blames_key: KeyTest) -> Result<String, NotTaken> {
    let status = response.status();
    let after = retry_after(&response);
    let moved = match redirect_target(&response) {
        Some(target) => format!(" with a redirect to {}: configure the new URL", host(target)),
        None => String::new(),
    };
    let body = start_of(response).await;
    let excerpt = excerpt(&plain(body.trim()), secrets);
    let excerpt = if excerpt.is_empty() { excerpt } else { format!(": {excerpt}") };
    let found = format!("{from} responded {status}{moved}{excerpt}");

    let is_key_rejected = status == StatusCode::BAD_REQUEST && blames_key(&body);
    if status.is_success() {
        Ok(found)
    } else if PERMANENT_ERRORS.contains(&status) && !is_key_rejected {
        Err(NotTaken::Never(found))
    } else {
        Err(NotTaken::Later { found, after })
    }
}

fn retry_after(response: &Response) -> Option<Duration> {
    let seconds = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    seconds.parse().ok().map(Duration::from_secs)
}

fn redirect_target(response: &Response) -> Option<&str> {
    if !response.status().is_redirection() {
        return None;
    }
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    is_address(location).then_some(location)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn an_endless_secret_file_is_refused() {
        let error = secret(&SecretFile::new("key", "/dev/zero")).unwrap_err().to_string();
        assert!(error.contains("4 MiB"), "{error}");
    }

    /// The bodies are PagerDuty's, as its users have reported them.
    #[tokio::test]
    async fn only_pagerdutys_rejection_of_its_key_is_retried() {
        let message = Message::test("prod".into(), jiff::Timestamp::UNIX_EPOCH);
        let key_file = tempfile::NamedTempFile::new().unwrap();
        // The quoted response has the key removed, and with this key also the words that identify the error.
        std::fs::write(&key_file, "routing_key").unwrap();

        let invalid = |error: &str| {
            format!(r#"{{"status":"invalid event","message":"Event object is invalid","errors":["{error}"]}}"#)
        };
        for (body, names_the_key) in [
            ("Invalid routing key".to_owned(), true),
            (invalid("Length of 'routing_key' is incorrect (should be 32 characters)"), true),
            (invalid("'payload.severity' is missing or blank"), false),
        ] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let response = (StatusCode::BAD_REQUEST, body.clone());
            let router = axum::Router::new().fallback(async move || response);
            tokio::spawn(async { axum::serve(listener, router).await });

            let pagerduty =
                Service::PagerDuty { key_file: SecretFile::new("key", key_file.path()), url: Some(url.clone()) };
            let webhook = Service::Webhook { url, headers: BTreeMap::new(), secret_file: None };
            for (service, is_retried) in [(pagerduty, names_the_key), (webhook, false)] {
                let client = Client::builder().no_proxy().build().unwrap();
                let error = HttpReceiver { client, service }.take(&message).await.unwrap_err();
                assert!(error.to_string().contains("400 Bad Request"), "{error}");
                assert_eq!(matches!(error, NotTaken::Later { .. }), is_retried, "{body}");
            }
        }
    }

    #[tokio::test]
    async fn only_a_rejection_of_the_message_itself_is_permanent() {
        let answered = async |status: u16| {
            let to = "https://elsewhere.example.com/topsecret";
            let response = axum::http::Response::builder().status(status).header("location", to).body("").unwrap();
            classify(response.into(), "a", &[], blames_routing_key).await
        };
        for status in [200, 202, 204] {
            assert!(answered(status).await.is_ok(), "{status}");
        }
        for status in [400, 410, 413, 422] {
            assert!(matches!(answered(status).await, Err(NotTaken::Never(_))), "{status}");
        }
        for status in [301, 302, 304, 307, 308, 401, 402, 403, 404, 405, 407, 408, 409, 429, 500, 503] {
            assert!(matches!(answered(status).await, Err(NotTaken::Later { .. })), "{status}");
        }
        let moved = answered(308).await.unwrap_err().to_string();
        assert!(moved.contains("redirect to elsewhere.example.com:") && !moved.contains("topsecret"), "{moved}");
    }
}
