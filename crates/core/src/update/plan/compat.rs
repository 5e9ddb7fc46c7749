//! Released items that the program itself no longer uses.

use crate::domain::ids::NodeName;
use crate::domain::instance::Instance;
use crate::update::event::UpdateRequested;
use crate::update::spec::Spec;

/// Whether a resize or restart will update a node: the request selects it, and it is not already running in the desired
/// state.
pub fn to_be_done(request: &UpdateRequested, node: &NodeName, instance: &Instance) -> bool {
    Spec::from(request.strategy).operation.updates(request, node, instance)
}
