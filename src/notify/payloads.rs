//! Converts a message to the JSON payloads of Slack, Microsoft Teams and PagerDuty. The functions are pure.

use serde_json::{Value, json};
use uuid::Uuid;

use super::message::Message;

/// PagerDuty's Events API endpoint for the US service region.
pub(super) const PAGERDUTY: &str = "https://events.pagerduty.com/v2/enqueue";

/// PagerDuty's limit for a summary, in characters.
const SUMMARY_MAX: usize = 1024;

/// Slack's limit for a text object, in characters after escaping.
const SECTION_MAX: usize = 3000;

/// Escapes untrusted text for Slack, so that it cannot form a link, mention or channel reference.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Escapes text and truncates it to `max` characters, without splitting an escape.
fn escaped_within(text: &str, max: usize) -> String {
    let mut truncated = String::new();
    let mut room = max;
    for c in text.chars() {
        let piece = escaped(c.encode_utf8(&mut [0; 4]));
        let length = piece.chars().count();
        if length > room {
            break;
        }
        room -= length;
        truncated.push_str(&piece);
    }
    truncated
}

/// The payload for a Slack incoming webhook: blocks, and a one-line fallback text.
pub(super) fn slack(message: &Message) -> Value {
    // `verbatim` also stops Slack from turning plain text into links and mentions.
    let section =
        |text: String| json!({ "type": "section", "text": { "type": "mrkdwn", "verbatim": true, "text": text } });
    // A backtick would end the code block.
    let command = escaped_within(&message.command.replace('`', "'"), SECTION_MAX - 6);
    json!({
        "text": escaped_within(&message.subject, SECTION_MAX),
        "blocks": [
            section(format!("*{}*", escaped_within(&message.subject.replace('*', "∗"), SECTION_MAX - 2))),
            section(escaped_within(&message.lines.join("\n"), SECTION_MAX)),
            section(format!("```{command}```")),
        ],
    })
}

/// The payload for a Microsoft Teams Workflows webhook: an Adaptive Card in a version that Power Automate supports. A
/// `RichTextBlock` is always plain text, so untrusted text needs no escaping.
pub(super) fn teams(message: &Message) -> Value {
    let line = |mut run: Value, text: &str| {
        run["type"] = "TextRun".into();
        run["text"] = text.into();
        json!({ "type": "RichTextBlock", "inlines": [run] })
    };
    let subject = line(json!({ "weight": "bolder", "size": "large" }), &message.subject);
    let lines = message.lines.iter().map(|text| line(json!({}), text));
    let command = line(json!({ "fontType": "monospace" }), &message.command);
    let body: Vec<Value> = [subject].into_iter().chain(lines).chain([command]).collect();
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.4",
                "body": body,
            },
        }],
    })
}

/// The PagerDuty events for a message: the trigger first, then the resolves. Empty if the message affects no incident.
pub(super) fn pagerduty(message: &Message, routing_key: &str) -> Vec<Value> {
    let event = |action: &str, incident: &Uuid| {
        json!({
            "routing_key": routing_key,
            "event_action": action,
            "dedup_key": format!("esdb-rollout/{incident}"),
        })
    };

    let mut events = Vec::new();
    if let Some(incident) = &message.opens {
        let mut trigger = event("trigger", incident);
        trigger["client"] = "esdb-rollout".into();
        trigger["payload"] = payload(message);
        events.push(trigger);
    }
    events.extend(message.closes.iter().map(|incident| event("resolve", incident)));
    events
}

fn payload(message: &Message) -> Value {
    let source = message.down.first().map_or(message.cluster.as_str(), |down| down.node.as_str());
    let severity = if message.test {
        "info"
    } else if !message.down.is_empty() {
        "critical"
    } else {
        "error"
    };

    json!({
        "summary": message.subject.chars().take(SUMMARY_MAX).collect::<String>(),
        "source": source,
        "severity": severity,
        "timestamp": message.at,
        "group": message.cluster,
        "class": message.code.as_deref().unwrap_or(message.moment),
        "custom_details": {
            "text": message.text,
            "command": message.command,
            "update": message.update,
            "worker": message.worker,
        },
    })
}
