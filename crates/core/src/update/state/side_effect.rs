//! Side effects of a node's restart, such as a new server version or a reset priority.

use super::{PRIORITY_LOST, PROJECTIONS_STOPPED, SERVER_UPGRADED, SERVER_VERSION};
use crate::update::event::ForeignChangeSeen;

/// Describes the side effect that `change` records. Returns `None` if it records an external change instead.
pub(crate) fn describe(change: &ForeignChangeSeen) -> Option<String> {
    let ForeignChangeSeen { found, expected, .. } = change;
    match change.what.as_str() {
        PRIORITY_LOST => {
            Some(format!("priority {found}, was {expected} (POST /admin/node/priority/{expected} sets it)"))
        }
        PROJECTIONS_STOPPED => Some(format!("projections stopped: {found}")),
        SERVER_UPGRADED | SERVER_VERSION => Some(format!("server {found}, was {expected}")),
        _ => None,
    }
}
