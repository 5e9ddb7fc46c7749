//! Renders an update as a self-contained HTML report, for change tickets and audits.
//!
//! The file loads no resources and runs no scripts. All stream content is shown as text: `maud` escapes it, and
//! [`text::sanitize`] then removes control characters. Stream content never appears in an attribute.

mod annotations;
mod checks;
mod elections;
mod events;
mod node_status;
mod node_updates;
mod nodes;
mod operator_actions;
mod steps;
pub(crate) mod summary;
mod text;
mod time_axis;
mod timeline;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{DOCTYPE, Html, html};
use sha2::{Digest, Sha256};

pub(crate) use self::node_status::NodeStatus;
use self::node_updates::NodeUpdates;
pub(crate) use self::text::list;
use crate::update::History;
use crate::views::trouble::UpdateStatus;

/// The web page's style sheet, followed by the report's additions.
const STYLE: &str = concat!(include_str!("../serve/page/page.css"), include_str!("report.css"));

/// Renders the report as of `at`. If the reader's time `zone` is known, the start and end are also shown in it.
pub fn render(account: &UpdateStatus, full_history: &History, at: Timestamp, zone: Option<&TimeZone>) -> String {
    let progress = &account.progress;
    let history = full_history.recorded();
    let NodeUpdates { state, node_updates } = NodeUpdates::of(history, at);
    let began = state.accepted_at.or(state.requested_at).unwrap_or(at);
    let title = summary::title(account, &state, at);
    let last_revision = state.last_revision().map(|revision| revision.0).unwrap_or_default();
    let chart = timeline::chart(account, &state, &node_updates, full_history, at, &TimeZone::UTC, false);

    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(content_security_policy());
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body.report {
                header {
                    p.product { "esdb-rollout" }
                    p { "Update report" }
                }
                main {
                    @if state.end.is_none() {
                        p.notice {
                            strong { "This report is not final." }
                            " The update was still in progress on " (text::moment(at)) " UTC. Generate the report again after it ends."
                        }
                    }
                    (summary::summary(&title, account, &state, full_history, at, zone))
                    @if let Some(chart) = chart {
                        section aria-labelledby="timeline" { h2 #timeline { "Timeline" } (chart) }
                    }
                    (nodes::nodes(progress, &state, full_history, &node_updates, began, at))
                    (elections::elections(progress, &state, full_history, &node_updates, began))
                    (operator_actions::operator_actions(history, began))
                    (checks::checks(&state, history))
                    (events::events(full_history))
                }
                footer {
                    p {
                        "Generated on " (text::moment(at)) " UTC by esdb-rollout " (env!("CARGO_PKG_VERSION")) " from events 0 to " (last_revision) " of "
                        code { (progress.update.stream()) }
                    }
                    p {
                        "To see the stored events: " code { "esdb-rollout history " (progress.update) " --output json" }
                    }
                }
            }
        }
    };
    text::sanitize(&page.into_string())
}

/// The policy allows only the report's style sheet, as a second defence against injected markup.
fn content_security_policy() -> String {
    format!(
        "default-src 'none'; style-src 'sha256-{}'; base-uri 'none'; form-action 'none'",
        STANDARD.encode(Sha256::digest(STYLE))
    )
}

/// Renders only the timeline, for the web page, which has the same style sheet. Stream content is escaped.
pub fn timeline(account: &UpdateStatus, history: &History, at: Timestamp, zone: &TimeZone) -> String {
    let NodeUpdates { state, node_updates } = NodeUpdates::of(history.recorded(), at);
    let chart = timeline::chart(account, &state, &node_updates, history, at, zone, true);
    text::sanitize(&chart.unwrap_or_default().into_string())
}
