//! The warnings about projections that did not start on the new leader.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{events, quoted};
use crate::aggregate::{History, Warning};
use crate::domain::reason::Code;
use crate::update::event::{Event, PlannedMember};
use crate::update::state::PROJECTIONS_STOPPED;

const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// `uses_tls` is `None` without a poll, because the stream does not record it.
pub(crate) fn warnings(history: &History, uses_tls: Option<bool>) -> Vec<Warning> {
    let (curl, scheme, hint) = match uses_tls {
        Some(false) => ("curl", "http", ""),
        Some(true) => ("curl -u admin", "https", "; add --cacert FILE for a private CA"),
        None => ("curl -u admin", "https", "; add --cacert FILE for a private CA, or use http without TLS"),
    };
    let (mut leader, mut warnings) = (None::<&PlannedMember>, Vec::new());
    for (_, event) in events(history.recorded()) {
        match (event, leader) {
            (Event::LeadershipTransferred(e), _) => leader = history.state().member(&e.new_leader),
            (Event::ForeignChangeSeen(e), Some(leader)) if e.what == PROJECTIONS_STOPPED => {
                let (node, address) = (&leader.node, &leader.address);
                let names = e.found.split(", ").map(|name| utf8_percent_encode(name, PATH_SEGMENT));
                let urls = names.map(|name| quoted(&format!("{scheme}://{address}/projection/{name}/command/enable")));
                let message = format!(
                    "projections stopped when {node} became the leader: {}; to start them: `{curl} -X POST -d '' {}`{hint}",
                    e.found,
                    Vec::from_iter(urls).join(" ")
                );
                warnings.push(Warning::new(Code::PROJECTIONS_STOPPED, node.clone(), message));
            }
            _ => {}
        }
    }
    warnings
}
