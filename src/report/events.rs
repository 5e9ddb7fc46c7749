//! The events section: a collapsed table of all events.

use jiff::tz::TimeZone;
use maud::{Html, html};

use super::text::{utc_day, utc_time, words};
use crate::domain::words::count;
use crate::update::History;
use crate::views::timeline::Line;

pub fn events(history: &History) -> Html {
    let days = history.recorded().chunk_by(|a, b| utc_day(a.at) == utc_day(b.at));
    html! {
        section aria-labelledby="events" {
            h2 #events { "Events" }
            details {
                summary { "All " (count(history.recorded().len(), "event")) " in the update’s stream" }
                table.events {
                    thead {
                        tr {
                            th scope="col" { "UTC" }
                            th scope="col" { "Revision" }
                            th scope="col" { "Event" }
                            th scope="col" { "Node" }
                            th scope="col" { "Details" }
                        }
                    }
                    @for day in days {
                        tbody {
                            tr { th colspan="5" scope="rowgroup" { @if let Some(first) = day.first() { (utc_day(first.at)) } } }
                            @for line in day.iter().map(|recorded| Line::with_origin(recorded, history, &TimeZone::UTC)) {
                                tr {
                                    td { (utc_time(line.at)) }
                                    td { (line.revision) }
                                    td { (words(&line.type_name)) }
                                    td { @if let Some(node) = &line.node { (node) } }
                                    td.said { (line.essence) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
