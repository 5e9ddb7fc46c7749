//! Notification payloads, `notify test`, and notifications from a worker process. A local server validates each payload
//! against the vendor's documentation:
//!
//! - PagerDuty: `reference/events-v2/openapiv3.json` in `PagerDuty/api-schema`, and `docs/events-API-v2` in
//!   `PagerDuty/developer-docs`.
//! - Slack: the reference pages on text objects and on formatting text, and "Changes to errors for incoming webhooks".
//! - Teams: `schemas/1.5.0/adaptive-card.json` in `microsoft/AdaptiveCards`. According to issue 8965 there, Power
//!   Automate posts no version above 1.4.
//! - ntfy: `docs/publish.md` in `binwiederhier/ntfy`, on templates, parameters and limits.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::fixture::process::Output;
use crate::fixture::{Fixture, exit, wait_until};

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// A received request: its path, headers and body.
type Call = (String, HeaderMap, Value);
type Calls = Arc<Mutex<Vec<Call>>>;

/// The PagerDuty rules that an event violates.
fn pagerduty_violations(event: &Value) -> Vec<&'static str> {
    let is_text = |value: &Value, max: usize| value.as_str().is_some_and(|t| !t.is_empty() && t.chars().count() <= max);
    let has_only_keys = |value: &Value, keys: &[&str]| {
        value.as_object().is_some_and(|map| map.keys().all(|key| keys.contains(&key.as_str())))
    };

    let keys = ["payload", "routing_key", "event_action", "dedup_key", "client", "client_url", "links", "images"];
    let mut rules = vec![
        ("routing_key", event["routing_key"].as_str().is_some_and(|key| key.len() == 32)),
        ("event_action", is_one_of(&event["event_action"], &["trigger", "acknowledge", "resolve"])),
        ("dedup_key", is_text(&event["dedup_key"], 255)),
        ("an unknown key", has_only_keys(event, &keys)),
    ];

    // Only a trigger needs a payload.
    if event["event_action"] == "trigger" {
        let payload = &event["payload"];
        let keys = ["summary", "source", "severity", "timestamp", "component", "group", "class", "custom_details"];
        rules.extend([
            ("summary", is_text(&payload["summary"], 1024)),
            ("source", is_text(&payload["source"], usize::MAX)),
            ("severity", is_one_of(&payload["severity"], &["critical", "error", "warning", "info"])),
            ("timestamp", payload["timestamp"].as_str().is_some_and(|t| t.parse::<jiff::Timestamp>().is_ok())),
            ("an unknown key of the payload", has_only_keys(payload, &keys)),
            ("custom_details", payload["custom_details"].is_object()),
        ]);
    }
    violated(rules)
}

/// From the names of rules, each with whether it is met, returns those that are not.
fn violated<Name>(rules: impl IntoIterator<Item = (Name, bool)>) -> Vec<Name> {
    rules.into_iter().filter(|(_, is_met)| !is_met).map(|(name, _)| name).collect()
}

fn is_one_of(value: &Value, allowed: &[&str]) -> bool {
    value.as_str().is_some_and(|text| allowed.contains(&text))
}

/// The Slack rules that a message violates, and any text that Slack would render as a link or a mention.
fn slack_violations(message: &Value) -> Vec<String> {
    let mut texts = vec![("text", &message["text"])];
    for block in message["blocks"].as_array().expect("blocks") {
        assert_eq!(block["type"], json!("section"), "{block}");
        assert_eq!(block["text"]["type"], json!("mrkdwn"), "{block}");
        assert_eq!(block["text"]["verbatim"], true, "{block}");
        texts.push(("block", &block["text"]["text"]));
    }

    let mut violations = Vec::new();
    for (what, text) in texts {
        if let Some(violation) = slack_text_violation(text) {
            violations.push(format!("{what}: {violation}"));
        }
    }
    violations
}

fn slack_text_violation(text: &Value) -> Option<&'static str> {
    let Some(text) = text.as_str() else {
        return Some("no text");
    };
    if text.is_empty() || text.chars().count() > 3000 {
        return Some("its length");
    }

    // The product sends no links, so every angle bracket must be escaped.
    if text.contains(['<', '>']) {
        return Some("a link or mention");
    }
    if text.replace("&amp;", "").replace("&lt;", "").replace("&gt;", "").contains('&') {
        return Some("a bare &");
    }
    None
}

/// A property of an Adaptive Card's element: its name, and the values that it may have.
type Property<'a> = (&'a str, &'a [&'a str]);
const ANY_VALUE: &[&str] = &[];

/// Whether an element of an Adaptive Card has this type, and otherwise only these properties.
fn is_element(element: &Value, element_type: &str, properties: &[Property<'_>]) -> bool {
    let Some(fields) = element.as_object() else {
        return false;
    };
    let is_allowed = |key: &str, value: &Value| {
        let property = properties.iter().find(|(name, _)| *name == key);
        property.is_some_and(|(_, allowed)| *allowed == ANY_VALUE || is_one_of(value, allowed))
    };
    element["type"] == element_type && fields.iter().all(|(key, value)| key == "type" || is_allowed(key, value))
}

/// The rules of Teams Workflows and of the Adaptive Card schema that a message violates.
fn teams_violations(message: &Value) -> Vec<String> {
    const CARD: [Property<'_>; 3] = [("$schema", ANY_VALUE), ("version", &["1.2", "1.3", "1.4"]), ("body", ANY_VALUE)];
    const TEXT_RUN: [Property<'_>; 4] = [
        ("text", ANY_VALUE),
        ("weight", &["lighter", "default", "bolder"]),
        ("size", &["small", "default", "medium", "large", "extraLarge"]),
        ("fontType", &["default", "monospace"]),
    ];

    let attachment = &message["attachments"][0];
    let card = &attachment["content"];
    let mut rules: Vec<(String, bool)> = vec![
        ("type".into(), message["type"] == "message"),
        ("attachments".into(), message["attachments"].as_array().is_some_and(|all| all.len() == 1)),
        ("contentType".into(), attachment["contentType"] == "application/vnd.microsoft.card.adaptive"),
        ("card".into(), is_element(card, "AdaptiveCard", &CARD)),
        ("its length".into(), message.to_string().len() < 28 * 1024),
    ];

    for block in card["body"].as_array().into_iter().flatten() {
        // This is the only element whose text is never parsed as markup.
        rules.push((format!("block {block}"), is_element(block, "RichTextBlock", &[("inlines", ANY_VALUE)])));
        for run in block["inlines"].as_array().into_iter().flatten() {
            rules.push((format!("run {run}"), is_element(run, "TextRun", &TEXT_RUN) && run["text"].is_string()));
        }
    }
    violated(rules)
}

/// Renders an ntfy template. Supports only the forms that the manual's examples use.
fn ntfy_text(template: &str, body: &Value) -> Option<String> {
    let inner = template.strip_prefix("{{")?.strip_suffix("}}")?;
    let (max, field) = match inner.strip_prefix("trunc ") {
        Some(rest) => rest.split_once(" .").and_then(|(max, field)| Some((max.parse().ok()?, field)))?,
        None => (usize::MAX, inner.strip_prefix('.')?),
    };
    Some(body[field].as_str()?.chars().take(max).collect())
}

fn ntfy_violations(headers: &HeaderMap, body: &Value) -> Vec<&'static str> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let text = |name: &str| ntfy_text(header(name), body).unwrap_or_default();
    let rules = [
        ("template", ["yes", "1"].contains(&header("x-template"))),
        ("title", !text("x-title").is_empty()),
        ("message", !text("x-message").is_empty() && text("x-message").len() <= 4096),
        ("priority", ["min", "low", "default", "high", "max", "urgent"].contains(&header("x-priority"))),
        ("authorization", header("authorization") == "Bearer tk_topsecret"),
    ];
    violated(rules)
}

/// Records a request, and responds as the vendor that its path stands for.
async fn receive(State(calls): State<Calls>, method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    let value: Value = serde_json::from_slice(&body).unwrap_or_default();
    let path = uri.path().trim_start_matches('/');
    calls.lock().unwrap().push((path.to_owned(), headers.clone(), value.clone()));
    if method == Method::GET {
        return "OK".into_response();
    }

    if headers.get("content-type").is_none_or(|content_type| content_type != "application/json") {
        return (StatusCode::BAD_REQUEST, "no JSON").into_response();
    }

    match path {
        "v2/enqueue" => match pagerduty_violations(&value) {
            none if none.is_empty() => {
                let response =
                    json!({ "status": "success", "message": "Event processed", "dedup_key": value["dedup_key"] });
                (StatusCode::ACCEPTED, response.to_string()).into_response()
            }
            errors => {
                let response =
                    json!({ "status": "invalid event", "message": "Event object is invalid", "errors": errors });
                (StatusCode::BAD_REQUEST, response.to_string()).into_response()
            }
        },
        "services/T0/B0/topsecret" => match slack_violations(&value) {
            none if none.is_empty() => "ok".into_response(),
            _ => (StatusCode::BAD_REQUEST, "invalid_payload").into_response(),
        },
        "workflows/topsecret" => match teams_violations(&value) {
            none if none.is_empty() => StatusCode::ACCEPTED.into_response(),
            errors => (StatusCode::BAD_REQUEST, errors.join(", ")).into_response(),
        },
        "YOUR-TOPIC" => match ntfy_violations(&headers, &value) {
            none if none.is_empty() => r#"{"event":"message"}"#.into_response(),
            errors => (StatusCode::BAD_REQUEST, errors.join(", ")).into_response(),
        },
        // Like Express, it repeats the request. The page never ends.
        _ if path.starts_with("echo") => {
            let page = format!("Cannot POST {uri} {:?} {} ", headers.get("authorization"), value["routing_key"]);
            let start = stream::iter([page, "more ".repeat(20_000)].map(Ok::<_, std::io::Error>));
            (StatusCode::NOT_FOUND, Body::from_stream(start.chain(stream::pending()))).into_response()
        }
        "gone" => (StatusCode::GONE, "channel_is_archived").into_response(),
        _ => StatusCode::NO_CONTENT.into_response(),
    }
}

/// A loopback server that records its requests.
struct Server {
    url: String,
    calls: Calls,
    runtime: Runtime,
}

impl Server {
    fn start() -> Self {
        let runtime = Runtime::new().unwrap();
        let calls = Calls::default();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes = Router::new().fallback(receive).with_state(calls.clone());
        runtime.spawn(async { axum::serve(listener, routes).await });
        Self { url, calls, runtime }
    }

    /// The headers and the body of each request to a path.
    fn requests_to(&self, path: &str) -> Vec<(HeaderMap, Value)> {
        let calls = self.calls.lock().unwrap();
        calls.iter().filter(|(to, _, _)| to == path).map(|(_, headers, body)| (headers.clone(), body.clone())).collect()
    }
}

/// The first code block in `docs/how-to/alerts.md` that has the given language and contains the given text.
fn example(language: &str, needle: &str) -> String {
    let page = include_str!("../../docs/how-to/alerts.md");
    let begin = format!("```{language}\n");
    let mut blocks = page.split(&begin).skip(1).filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(needle)).expect("an example").to_owned()
}

/// Starts a loopback SMTP relay. Returns its address and the mails that it receives, with their SMTP commands.
fn relay(runtime: &Runtime) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mails = Arc::new(Mutex::new(Vec::new()));
    let taken = mails.clone();
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (read, mut write) = stream.into_split();
            let mut lines = BufReader::new(read).lines();
            let mut mail = String::new();
            let mut is_data = false;
            write.write_all(b"220 relay\r\n").await.unwrap();

            while let Ok(Some(line)) = lines.next_line().await {
                mail += &format!("{line}\n");
                let response = match line.as_str() {
                    "." => {
                        taken.lock().unwrap().push(std::mem::take(&mut mail));
                        is_data = false;
                        "250 taken"
                    }
                    _ if is_data => continue,
                    line if line.eq_ignore_ascii_case("data") => {
                        is_data = true;
                        "354 go on"
                    }
                    line if line.eq_ignore_ascii_case("quit") => "221 bye",
                    _ => "250 ok",
                };
                write.write_all(format!("{response}\r\n").as_bytes()).await.unwrap();
            }
        }
    });
    (address, mails)
}

/// The configuration is outside the working directory, because its relative paths must not depend on that.
fn notify_test(fixture: &Fixture, more: &[&str]) -> Output {
    let command =
        fixture.command(&["notify", "test"]).args(more).env("ESDB_ROLLOUT_CONFIG", &fixture.scratch("x.toml"));
    command.env("ESDB_ROLLOUT_STORE_PASSWORD", "topsecret").env("ESDB_ROLLOUT_STORE_USER", "x").run()
}

#[test]
fn notify_test_sends_each_channel_a_valid_payload_and_prints_the_response() {
    let server = Server::start();
    let fixture = Fixture::new();
    let write = |name: &str, text: &str| fixture.write(&fixture.scratch(name), text);
    let url = &server.url;
    write("slack.url", &format!("{url}/services/T0/B0/topsecret\n"));
    write("teams.url", &format!("{url}/workflows/topsecret\n"));
    write("pagerduty.key", KEY);
    write("hook.secret", "topsecret\n");
    write("ntfy.token", "tk_topsecret\n");
    write("mail.py", &example("python", "smtplib"));
    let (relay, mails) = relay(&server.runtime);
    write("page.sh", "cat > \"$1\"; env | grep ESDB_ROLLOUT > \"$1.env\"\n");

    let sections = format!(
        r#"
[clusters."a<!here>&b"]
seeds = ["127.0.0.1:1"]
[[notify]]
command = ["sh", "{dir}/page.sh", "{dir}/message.json"]
[[notify]]
name = "bearer"
webhook = "{url}/bearer"
headers = {{ X-Team = "db" }}
secret_file = "hook.secret"
[[notify]]
name = "placed"
webhook = "{url}/in/{{secret}}"
headers = {{ X-Api-Key = "key {{secret}}" }}
secret_file = "hook.secret"
[[notify]]
slack_url_file = "slack.url"
[[notify]]
pagerduty_key_file = "pagerduty.key"
pagerduty_url = "{url}/v2/enqueue"
[[notify]]
name = "mail"
command = ["python3", "{dir}/mail.py", "{relay}", "esdb@example.com", "oncall@example.com"]
{teams}
{ntfy}
"#,
        dir = fixture.scratch("."),
        teams = example("toml", "teams_url_file"),
        ntfy = example("toml", "ntfy.sh").replace("https://ntfy.sh", url),
    );

    write("x.toml", &sections);
    let (code, shown, stderr) = notify_test(&fixture, &["--output", "json"]);
    assert_eq!(code, 0, "{shown}{stderr}");

    // Every channel has accepted its payload.
    let responses: Vec<Value> = shown.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let names: Vec<&str> = responses.iter().map(|response| response["receiver"].as_str().unwrap()).collect();
    assert_eq!(names, ["sh", "bearer", "placed", "slack", "pagerduty", "mail", "teams", "phone"]);
    assert!(responses.iter().all(|response| response["taken"] == true), "{shown}");
    assert!(responses[4]["answer"].as_str().unwrap().contains("202 Accepted"), "{shown}");
    assert!(stderr.contains("Cannot contact the workers: no event store is configured"), "{stderr}");

    let mail = mails.lock().unwrap().pop().expect("a mail");
    for part in ["<oncall@example.com>", "\nSubject: a<!here>&b: test notification from ", "\nesdb-rollout list\n"] {
        assert!(mail.contains(part), "{part}\n{mail}");
    }

    // A command gets the message on stdin and in its environment, without the store's password.
    let message: Value = serde_json::from_slice(&std::fs::read(fixture.scratch("message.json")).unwrap()).unwrap();
    assert_eq!(message["test"], json!(true), "{message}");
    assert_eq!(message["moment"], json!("needsPerson"), "{message}");
    let env = std::fs::read_to_string(fixture.scratch("message.json.env")).unwrap();
    assert!(env.contains("ESDB_ROLLOUT_MOMENT=needsPerson\n"), "{env}");
    assert!(!env.contains("topsecret"), "{env}");

    // A webhook gets its secret as a bearer token.
    let (headers, body) = server.requests_to("bearer").pop().unwrap();
    assert_eq!(headers["authorization"], "Bearer topsecret");
    assert_eq!(headers["x-team"], "db");
    assert_eq!(headers["idempotency-key"].to_str().unwrap(), body["id"].as_str().unwrap());
    assert_eq!(body["test"], json!(true));
    for sent in [&message, &body] {
        assert!(sent["incident"].is_null(), "nothing would resolve it: {sent}");
        assert!(sent["opens"].is_null(), "nothing would resolve it: {sent}");
    }

    // With a placeholder, the secret goes only there.
    let (headers, _) = server.requests_to("in/topsecret").pop().unwrap();
    assert_eq!(headers["x-api-key"].to_str().unwrap(), "key topsecret");
    assert_eq!(headers.get("authorization"), None);

    // Slack gets the cluster's name escaped.
    let slack = server.requests_to("services/T0/B0/topsecret").pop().unwrap().1;
    assert!(slack["text"].as_str().unwrap().starts_with("a&lt;!here&gt;&amp;b: "), "{slack}");

    // PagerDuty gets an incident of the lowest severity, and its resolution.
    let events: Vec<Value> = server.requests_to("v2/enqueue").into_iter().map(|(_, event)| event).collect();
    let actions: Vec<&Value> = events.iter().map(|event| &event["event_action"]).collect();
    assert_eq!(actions, ["trigger", "resolve"], "the test incident is resolved");
    assert_eq!(events[0]["dedup_key"], events[1]["dedup_key"]);
    assert_eq!(events[0]["payload"]["severity"], "info");

    // Failures are reported without revealing secrets.
    write("slack.url", &format!("{url}/gone"));
    write("teams.url", "xoxb-topsecret");
    write("pagerduty.key", "short");
    std::fs::remove_file(fixture.scratch("hook.secret")).unwrap();
    let (code, shown, _) = notify_test(&fixture, &["slack", "pagerduty", "bearer", "teams"]);
    assert_eq!(code, exit::ERROR, "{shown}");

    for expected in [
        "410 Gone: channel_is_archived",
        "400 Bad Request",
        "routing_key",
        "notify[2].secret_file: No such file",
        "teams.url: expected a URL",
    ] {
        assert!(shown.contains(expected), "{expected}\n{shown}");
    }
    assert!(!shown.contains("topsecret"), "{shown}");
    assert_eq!(shown.lines().count(), 5, "{shown}");

    write("x.toml", "");
    assert_eq!(notify_test(&fixture, &[]).0, exit::USAGE, "no channel is configured");
}

#[test]
fn only_the_start_of_a_response_is_read_and_it_is_quoted_without_secrets() {
    let server = Server::start();
    let fixture = Fixture::new();
    let write = |name: &str, text: &str| fixture.write(&fixture.scratch(name), text);
    let url = &server.url;
    write("slack.url", &format!("{url}/echo/topsecret1?sig=topsecret2"));
    write("secret", "topsecret3");

    let channels = [
        "slack_url_file = 'slack.url'".to_owned(),
        format!("webhook = '{url}/echo'\nsecret_file = 'secret'"),
        format!("pagerduty_url = '{url}/echo'\npagerduty_key_file = 'secret'"),
    ];
    write("x.toml", &channels.map(|channel| format!("[[notify]]\n{channel}\n")).concat());

    let (_, shown, _) = notify_test(&fixture, &["--output", "json"]);
    assert_eq!(shown.matches("404 Not Found: Cannot POST /").count(), 3, "{shown}");
    assert!(!shown.contains("topsecret"), "{shown}");
}

#[test]
fn a_worker_process_sends_notifications_and_heartbeats() {
    let server = Server::start();
    let fixture = Fixture::initialised();
    let sections = format!(
        "\n[[notify]]\nwebhook = \"{url}/hook\"\n[heartbeat]\nurl = \"{url}/ping/{{worker}}\"\n",
        url = server.url
    );
    fixture.extend_config(&sections);
    let _worker = fixture.worker();
    let update = fixture.run_ok(&["start", "--cluster", "sim", "--target-type", "m6i.xlarge"]);

    wait_until("both requests", 120, || {
        !server.requests_to("hook").is_empty() && !server.requests_to("ping/w1").is_empty()
    });
    let (_, notification) = server.requests_to("hook").remove(0);
    assert_eq!(notification["moment"], json!("started"), "{notification}");
    assert_eq!(notification["update"].as_str(), Some(update.trim()), "{notification}");

    // The worker sends the test, except to a channel that was configured after the worker started.
    fixture.extend_config(&format!("[[notify]]\nname = \"new\"\nwebhook = \"{}/new\"\n", server.url));

    let (_, shown, stderr) = fixture.run(&["notify", "test", "--output", "json"]);
    let outcomes: Vec<Value> = shown.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let senders = Vec::from_iter(outcomes.iter().map(|o| (o["receiver"].as_str().unwrap(), &o["worker"])));
    let w1 = json!("w1");
    // A webhook without a name is named after its host.
    let host = server.url.trim_start_matches("http://").replace(':', "-");
    assert_eq!(senders, [(&*host, &w1), ("new", &Value::Null), ("heartbeat", &w1)], "{stderr}");
    assert!(outcomes.iter().all(|outcome| outcome["taken"] == true), "{shown}{stderr}");
    assert!(stderr.contains("The configuration loaded by w1 does not include new."), "{stderr}");

    let sent: Vec<Value> =
        server.requests_to("hook").into_iter().map(|(_, sent)| sent).filter(|sent| sent["test"] == true).collect();
    assert_eq!(sent.len(), 1, "{sent:?}");
    assert_eq!(&sent[0]["worker"], &w1, "{sent:?}");
}
