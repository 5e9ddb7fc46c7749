//! Tests of the HTML report and the history rows, using recorded updates: content, completeness and escaping.

mod status;
mod takeover;

use std::collections::BTreeSet;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use esdb_rollout::codec::written_at;
use esdb_rollout::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout::domain::time::Moment;
use esdb_rollout::ports::StoredEvent;
use esdb_rollout::report::render;
use esdb_rollout::views::operation::cannot_roll_back;
use esdb_rollout::views::timeline::Line;
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::update::History;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

const STREAM: &str = "clusterUpdate-00000000-0000-0000-0000-000000000abc";

fn file(name: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

/// The events of a recorded update, each with its type, data and metadata.
fn recorded(name: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(file(&format!("projections/{name}.jsonl"))).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// An update whose second node has been started, but has not rejoined yet.
fn in_progress() -> Vec<Value> {
    recorded("completed")[..21].to_vec()
}

/// Converts events to their stored form. An event without a timestamp gets that of the previous event.
fn stored(events: &[Value]) -> Vec<StoredEvent> {
    let mut created = "2026-01-01T00:00:00Z".parse().unwrap();
    let mut stored = Vec::new();
    for (revision, event) in events.iter().enumerate() {
        let event = StoredEvent {
            stream: StreamName::from(STREAM),
            revision: Revision(revision as u64),
            position: None,
            id: Uuid::from_u128(revision as u128 + 1),
            event_type: event["type"].as_str().unwrap().to_owned(),
            data: event["data"].clone(),
            metadata: event["metadata"].clone(),
            is_json: true,
            created,
        };
        created = written_at(&event);
        stored.push(event);
    }
    stored
}

fn history(events: &[Value]) -> History {
    stored(events).iter().map(|event| decode(event, Moment::default())).collect()
}

/// The details of each `history` row of this event type.
fn rows(events: &[Value], event_type: &str) -> Vec<String> {
    let history = history(events);
    let lines = history.recorded().iter().map(|recorded| Line::in_history(recorded, &history));
    lines.filter(|line| line.type_name == event_type).map(|line| line.essence).collect()
}

/// The positions of the events of this type.
fn positions(events: &[Value], event_type: &str) -> Vec<usize> {
    (0..events.len()).filter(|n| events[*n]["type"] == event_type).collect()
}

/// The HTML report five seconds after the last event.
fn report(events: &[Value]) -> String {
    let history = history(events);
    let update = UpdateId::from_stream(&StreamName::from(STREAM)).unwrap();
    let at = history.recorded().last().unwrap().at + jiff::SignedDuration::from_secs(5);
    render(
        &UpdateStatus::in_history(update, &history, &LiveObservations::default(), at),
        &history,
        at,
        Some(&TimeZone::get("Europe/Madrid").unwrap()),
    )
}

fn tags(html: &str) -> Vec<&str> {
    html.split('<').skip(1).map(|part| part.split_once('>').expect("a tag ends").0).collect()
}

fn unescaped(text: &str) -> String {
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
}

/// The visible text of an HTML fragment, with one line per block element.
fn read(html: &str) -> String {
    let inline = ["bdi", "code", "i", "q", "strong", "time"];
    let mut text = String::new();
    for part in html.split('<') {
        let (tag, rest) = part.split_once('>').unwrap_or(("", part));
        let name = tag.trim_start_matches('/').split(' ').next().unwrap_or_default();
        match name {
            "q" => text.push('"'),
            "" => {}
            name if inline.contains(&name) => {}
            _ => text.push('\n'),
        }
        text.push_str(rest);
    }

    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    unescaped(&lines.map(|line| format!("{line}\n")).collect::<String>())
}

/// The part of a report that follows `from`, up to `to`.
fn between<'a>(html: &'a str, from: &str, to: &str) -> &'a str {
    let (_, rest) = html.split_once(from).unwrap_or_else(|| panic!("there is no {from}"));
    rest.split_once(to).unwrap_or_else(|| panic!("there is no {to}")).0
}

#[test]
fn reports_match_the_golden_file() {
    let histories = [
        "completed",
        "rolled-back-on-request",
        "held-and-retried",
        "changed-by-others",
        "paused-and-cancelled",
        "data-lost",
        "superseded",
        "rejected",
        "steered",
    ];

    let mut actual = String::new();
    let histories = histories.map(|name| (name, recorded(name))).into_iter().chain([("under way", in_progress())]);
    for (name, events) in histories {
        let html = report(&events);
        // The checks are almost the same in every report, and another test covers the events.
        let end = if html.contains("<h2 id=\"checks\">") { "<h2 id=\"checks\">" } else { "<h2 id=\"events\">" };
        actual.push_str(&format!("==== {name}\n{}\n", read(between(&html, "</header>", end))));
    }

    let path = file("golden/reports.txt");
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_GOLDEN").is_some() {
        std::fs::write(&path, &actual).unwrap();
    }

    let golden = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let differs = golden.lines().zip(actual.lines()).find(|(golden, actual)| golden != actual);
    assert!(
        golden == actual,
        "the reports differ from the golden file: {differs:?}; to accept the change: ESDB_ROLLOUT_REFRESH_GOLDEN=1"
    );
}

#[test]
fn a_request_for_some_nodes_names_them() {
    let mut events = recorded("restart-with-capacity");
    events[0]["data"]["nodes"] = json!(["esdb-4"]);
    let text = read(&report(&events));
    assert!(text.contains("a restart of esdb-4"), "{text}");
    assert!(!text.contains("restart of each node"), "{text}");
}

#[test]
fn the_title_of_a_rollback_to_mixed_types_lists_no_nodes() {
    let mut events = recorded("completed")[..1].to_vec();
    events[0]["data"]["targetInstanceType"] = json!("esdb-1=m6i.large,esdb-2=r6i.large");
    events[0]["data"]["rollbackOf"] = json!(Uuid::from_u128(7));
    let progress = status::status(&events).progress;
    assert!(progress.headline().starts_with("Rollback of prod to the previous types: "), "{}", progress.headline());
    assert_eq!(progress.what(), "rollback to the previous types");
}

#[test]
fn a_node_has_the_same_colour_in_the_timeline_and_in_its_row() {
    let held = recorded("held-and-retried");
    let through = |event_type| held[..=positions(&held, event_type)[0]].to_vec();

    // The events, the state of the update, and the states of its four nodes.
    let cases = [
        (in_progress(), "running", ["completed", "running", "queued", "queued"]),
        (recorded("data-lost"), "failed", ["completed", "failed", "queued", "queued"]),
        (recorded("rolled-back-on-request"), "rolled back", ["rolled back", "rolled back", "queued", "queued"]),
        (through("InstanceStartFailed"), "running", ["waiting", "queued", "queued", "queued"]),
        (through("UpdateParked"), "parked", ["failed", "queued", "queued", "queued"]),
    ];

    for (events, update, nodes) in cases {
        let html = report(&events);
        let states = between(&html, "<main>", "</main>").split("data-state=\"").skip(1);
        let states: Vec<&str> = states.filter_map(|rest| rest.split('"').next()).collect();

        // The summary and its badge, the timeline, its legend, and the rows.
        assert_eq!(states, [&[update; 2][..], &nodes, &nodes[..1], &nodes].concat());
    }
}

#[test]
fn the_report_lists_every_event() {
    for name in ["completed", "rebooted", "held-and-retried", "rejected"] {
        let events = recorded(name);
        let html = report(&events);
        let rows = between(&html, "<table class=\"events\">", "</table>").split("<tr><td>").skip(1);
        let rows: Vec<String> = rows.map(|row| read(&row.replace("</td>", "|</td>")).replace("|\n", "|")).collect();
        let history = history(&events);
        assert_eq!(rows.len(), history.recorded().len(), "{name}");

        for (row, line) in rows.iter().zip(
            history.recorded().iter().map(|recorded| Line::with_origin(recorded, &history, &jiff::tz::TimeZone::UTC)),
        ) {
            let at = line.at.strftime("%H:%M:%S");
            let node = line.node.map(|node| node.0).unwrap_or_default();
            assert!(row.starts_with(&format!("{at}|{}|", line.revision)), "{row}");
            assert!(row.contains(&format!("|{node}|")), "{row}\n{}", line.essence);
            assert!(row.contains(&line.essence), "{row}\n{}", line.essence);
        }
    }
}

#[test]
fn history_rows_leave_tag_values_and_byte_counts_to_the_json_output() {
    let events = recorded("command-with-hooks");
    let instance = "i-0000000000000000d";
    assert_eq!(
        rows(&events, "TagRequested")[..2],
        [format!("add tag to {instance}"), format!("remove tag from {instance}")]
    );
    assert_eq!(rows(&events, "Tagged")[0], instance);
    assert_eq!(rows(&events, "CaughtUp")[0], "ReadOnlyReplica, lag 0.0s, index lag 0.0s, data kept");
}

#[test]
fn each_freeze_is_reported_and_ends_when_capacity_is_reserved() {
    let mut events = recorded("restart-with-capacity");
    let requested = positions(&events, "CapacityRequested")[0];
    events.truncate(requested + 1);

    let delay = |detail: &str| {
        let data = json!({ "step": "between nodes", "reason": "frozen", "detail": detail });
        json!({ "type": "StepDelayed", "data": data, "metadata": events[requested]["metadata"] })
    };
    let delays = [delay("ann froze prod"), delay("bob froze prod")];
    events.splice(requested..requested, delays);

    let text = read(&report(&events));
    for by in ["ann", "bob"] {
        assert!(text.contains(&format!("Change freeze: {by} froze prod")), "{text}");
    }
    assert!(text.contains("Running: selecting the next node"), "{text}");
}

#[test]
fn history_shows_whether_a_declared_restart_is_pending() {
    let mut events = recorded("command-with-hooks");
    let ended = positions(&events, "TaskEnded")[0];
    assert_eq!(rows(&events, "TaskEnded")[0], "patch succeeded, waiting up to 40s for the machine to restart");

    events.truncate(ended + 1);
    events[ended]["data"].as_object_mut().unwrap().remove("restartPending");
    assert_eq!(rows(&events, "TaskEnded"), ["patch succeeded, no restart pending"]);

    let started = positions(&events, "TaskStarted")[0];
    events[started]["data"].as_object_mut().unwrap().remove("restart");
    assert_eq!(rows(&events, "TaskEnded"), ["patch succeeded"], "no restart was declared");
}

#[test]
fn a_rollback_calls_a_node_changed_only_if_its_command_succeeded() {
    let mut events = recorded("command-with-hooks");
    let second = positions(&events, "TaskEnded")[1];
    let nodes = |events: &[Value]| cannot_roll_back(history(events).update()).split_once(": ").unwrap().1.to_owned();
    let uncertain = "it has already run on esdb-4; it may have run on esdb-1";

    assert_eq!(nodes(&events[..=second]), "it has already run on esdb-4, esdb-1");
    assert_eq!(nodes(&events[..second]), uncertain, "the command is still running");

    events[second]["data"]["outcome"] = json!("unknown");
    events[second]["data"]["code"] = json!("outcomeUnknown");
    assert_eq!(nodes(&events[..=second]), uncertain);
}

#[test]
fn colour_codes_in_a_reason_are_not_shown() {
    let mut events = recorded("completed");
    events[0]["data"]["why"] = json!("\u{1b}[31mCVE-1\u{1b}[0m fix");
    let html = report(&events);
    assert!(html.contains(">CVE-1 fix</q>"), "{}", read(&html));
    assert!(!html.contains("[31m"), "{}", read(&html));
}

/// Puts `words` into every free-text field, and into the names of the nodes and the cluster.
fn with_words(value: &Value, words: &str) -> Value {
    match value {
        Value::String(text) => {
            json!(text.replace("esdb-", &format!("esdb-{words}")).replace("prod", &format!("prod{words}")))
        }
        Value::Array(all) => all.iter().map(|one| with_words(one, words)).collect(),
        Value::Object(map) => {
            let free_text_fields = ["by", "why", "found", "wanted", "remedy", "detail", "because", "leftIn"];
            let mut changed = map.clone();
            for (key, value) in &mut changed {
                let is_free = free_text_fields.contains(&key.as_str()) && value.is_string();
                *value = if is_free { json!(words) } else { with_words(value, words) };
            }
            Value::Object(changed)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

#[test]
fn stream_content_is_escaped() {
    let hostile = "</td><script>alert('a')</script>\"&amp;<b onclick=\"x\">\u{202e}-->";
    for name in ["held-and-retried", "changed-by-others", "paused-and-cancelled", "rejected", "data-lost"] {
        let render = |words: &str| {
            let mut events = recorded(name);
            events[0]["data"]["why"] = json!("x");
            let changed = events.iter().map(|event| {
                let data = with_words(&event["data"], words);
                json!({ "type": event["type"], "metadata": event["metadata"], "data": data })
            });
            report(&changed.collect::<Vec<_>>())
        };

        // The hostile text adds no tag.
        let harmless = render("x");
        let attacked = render(hostile);
        assert_eq!(tags(&attacked), tags(&harmless), "{name}");

        // It is shown as it is, except for the character that would reverse the text's direction.
        let shown = read(&attacked);
        assert!(shown.contains(&hostile.replace('\u{202e}', "·")), "{name}: {shown}");
        assert!(!attacked.contains('\u{202e}'), "{name}");
    }
}

#[test]
fn the_report_allows_only_its_own_style_and_loads_nothing() {
    let html = report(&recorded("completed"));
    let style = between(&html, "<style>", "</style>");
    let policy = between(&html, "http-equiv=\"Content-Security-Policy\" content=\"", "\"");
    let hash = STANDARD.encode(Sha256::digest(style));
    assert_eq!(policy, format!("default-src 'none'; style-src 'sha256-{hash}'; base-uri 'none'; form-action 'none'"));

    for forbidden in ["<script", "<link", "<img", " src=", " href=", " style=", "url(", "@import"] {
        assert!(!html.contains(forbidden), "{forbidden}");
    }

    // Every colour variable must come from the page's style sheet, which also has a dark theme.
    let named = |before: &'static str| {
        style.split(before).skip(1).filter_map(|rest| rest.split([')', ':', ',']).next()).collect::<BTreeSet<_>>()
    };
    let defined = named("\n  --");
    let used = named("var(--");
    assert!(!used.is_empty(), "{used:?}");
    assert!(used.iter().all(|name| defined.contains(name) || *name == "fill"), "{used:?}");
}

#[test]
fn a_failed_canary_is_followed_by_a_rollback_instead_of_a_retry() {
    for (code, suggests_a_retry) in [("dataLost", true), ("canaryFailed", false)] {
        let mut events = recorded("data-lost");
        events.last_mut().unwrap()["data"]["code"] = code.into();
        let text = read(&report(&events));
        assert!(text.contains("esdb-rollout rollback"), "{text}");
        assert_eq!(text.contains("esdb-rollout retry"), suggests_a_retry, "{text}");
    }
}
