//! Receivers that are called over HTTP.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use reqwest::header::{LOCATION, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde_json::Value;

use super::forms::{PAGERDUTY, pagerduty, slack, teams};
use super::message::Message;
use super::receiver::{NotTaken, Receiver};
use crate::config::notify::{AN_ADDRESS, host, is_address};
use crate::config::text;
use crate::views::plain;

/// One call, from the connection to the last byte of the answer.
const TIME_OUT: Duration = Duration::from_secs(15);

/// Characters of an answer that are told.
const ANSWER_MAX: usize = 300;

/// What stands for the secret in an address and in headers.
const SECRET: &str = "{secret}";

/// A client for calls to receivers. It asks the proxy that the environment names, and follows no redirect: what it sends is for one address.
pub(super) fn client() -> Result<Client, reqwest::Error> {
    let agent = concat!("esdb-rollout/", env!("CARGO_PKG_VERSION"));
    Client::builder().user_agent(agent).timeout(TIME_OUT).redirect(reqwest::redirect::Policy::none()).build()
}

/// What went wrong, without the address, which may be secret.
pub(super) fn chain(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// A form in which messages are posted.
pub(super) enum Form {
    Webhook { url: String, headers: BTreeMap<String, String>, secret_file: Option<PathBuf> },
    Slack { url_file: PathBuf },
    Teams { url_file: PathBuf },
    PagerDuty { key_file: PathBuf, url: Option<String> },
}

/// Posts each message.
pub(super) struct Post {
    pub client: Client,
    pub form: Form,
}

/// The one line of a file. It is read for each call, so that a new secret needs no restart.
fn secret(file: &Path) -> Result<String, NotTaken> {
    let bad = |found: String| NotTaken::later(format!("{}: {found}", file.display()));
    let bytes = std::fs::read(file).map_err(|error| bad(error.to_string()))?;
    let text = text::decode(bytes).map_err(|found| bad(format!("{found}; {}", text::REMEDY)))?;
    match text.trim() {
        "" => Err(bad("expected one line with the secret, but the file is empty".into())),
        line if line.contains(char::is_whitespace) => {
            Err(bad("expected one line with only the secret, found more text (not shown)".into()))
        }
        line => Ok(line.to_owned()),
    }
}

/// An address on the one line of a file. Whatever else stands there is as secret.
fn secret_address(file: &Path) -> Result<String, NotTaken> {
    let bad = || NotTaken::later(format!("{}: expected {AN_ADDRESS}, found other text (not shown)", file.display()));
    Some(secret(file)?).filter(|line| is_address(line)).ok_or_else(bad)
}

/// What stops a message from arriving, however often it is sent: the receiver has read it, and does not want it. Any other refusal may be mended
/// over there: a key that expired, a right, an address that moved.
const FOR_GOOD: [StatusCode; 4] =
    [StatusCode::BAD_REQUEST, StatusCode::GONE, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

impl Post {
    /// The calls and whom they go to; none where this receiver is not told of such.
    fn requests(&self, message: &Message) -> Result<(Vec<RequestBuilder>, String), NotTaken> {
        let never = |error: serde_json::Error| NotTaken::Never(error.to_string());
        let post = |url: &str, body: &Value| self.client.post(url).json(body);
        let one = |url: &str, body: &Value| Ok((vec![post(url, body)], host(url).to_owned()));
        match &self.form {
            Form::Webhook { url, headers, secret_file } => {
                let secret = secret_file.as_deref().map(secret).transpose()?;
                let with = |text: &str| secret.as_ref().map_or(text.to_owned(), |secret| text.replace(SECRET, secret));
                let mut request = post(&with(url), &serde_json::to_value(message).map_err(never)?);
                for (name, value) in headers {
                    request = request.header(name, with(value));
                }
                let is_placed = url.contains(SECRET) || headers.values().any(|value| value.contains(SECRET));
                if let Some(secret) = secret.as_ref().filter(|_| !is_placed) {
                    request = request.bearer_auth(secret);
                }
                Ok((vec![request.header("Idempotency-Key", message.id.to_string())], host(url).to_owned()))
            }
            Form::Slack { url_file } => one(&secret_address(url_file)?, &slack(message)),
            Form::Teams { url_file } => one(&secret_address(url_file)?, &teams(message)),
            Form::PagerDuty { key_file, url } => {
                let url = url.as_deref().unwrap_or(PAGERDUTY);
                let events = pagerduty(message, &secret(key_file)?);
                Ok((events.iter().map(|event| post(url, event)).collect(), host(url).to_owned()))
            }
        }
    }
}

#[async_trait]
impl Receiver for Post {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        let (requests, to) = self.requests(message)?;
        let answers = join_all(requests.into_iter().map(|request| send(request, &to))).await;
        // All are sent again where one is to be: each says which incident it is about.
        let first = answers.into_iter().min_by_key(|answer| match answer {
            Err(NotTaken::Later { .. }) => 0,
            Err(NotTaken::Never(_)) => 1,
            Ok(_) => 2,
        });
        first.unwrap_or_else(|| Ok("nothing to send".to_owned()))
    }

    async fn try_out(&self, test: &Message) -> Result<String, NotTaken> {
        let answer = self.take(test).await?;
        if let Form::PagerDuty { .. } = &self.form {
            self.take(&test.clone().resolved()).await?;
        }
        Ok(answer)
    }
}

pub(super) async fn send(request: RequestBuilder, to: &str) -> Result<String, NotTaken> {
    match request.send().await {
        Ok(response) => answer(response, to).await,
        // What is wrong with it may stand in a file, which is read again.
        Err(error) => Err(NotTaken::later(format!("{to}: {}", chain(error)))),
    }
}

/// What an answer means.
async fn answer(response: Response, from: &str) -> Result<String, NotTaken> {
    let status = response.status();
    let after = response.headers().get(RETRY_AFTER).and_then(|after| after.to_str().ok()?.parse().ok());
    let elsewhere = response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).filter(|to| is_address(to));
    let moved = elsewhere.map(|to| format!(" with a redirect to {}: configure the new URL", host(to)));
    let moved = moved.filter(|_| status.is_redirection()).unwrap_or_default();
    let body = response.text().await.unwrap_or_default();
    let said: String = plain(body.trim()).chars().take(ANSWER_MAX).collect();
    let said = if said.is_empty() { said } else { format!(": {said}") };
    let found = format!("{from} responded {status}{moved}{said}");
    if status.is_success() {
        Ok(found)
    } else if FOR_GOOD.contains(&status) {
        Err(NotTaken::Never(found))
    } else {
        Err(NotTaken::Later { found, after: after.map(Duration::from_secs) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_message_that_was_read_and_refused_is_given_up() {
        let answered = async |status: u16| {
            let to = "https://elsewhere.example.com/topsecret";
            let response = axum::http::Response::builder().status(status).header("location", to).body("").unwrap();
            answer(response.into(), "a").await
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
