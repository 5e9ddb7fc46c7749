//! Side effects of a node's restart, such as a new server version or a reset priority.

use crate::domain::reason;
use crate::event::ForeignChangeSeen;

/// Describes the side effect that `change` records. Returns `None` if it records an external change instead.
pub(crate) fn describe(change: &ForeignChangeSeen) -> Option<String> {
    let ForeignChangeSeen { found, expected, .. } = change;
    match change.what.as_str() {
        reason::PRIORITY_LOST => {
            Some(format!("priority {found}, was {expected} (POST /admin/node/priority/{expected} sets it)"))
        }
        reason::PROJECTIONS_STOPPED => Some(format!("projections stopped: {found}")),
        reason::SERVER_UPGRADED | reason::SERVER_VERSION => Some(format!("server {found}, was {expected}")),
        _ => None,
    }
}
