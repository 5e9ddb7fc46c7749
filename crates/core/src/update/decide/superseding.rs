//! The instance type that a superseding update requests. It is one more fallback if the current node of the superseded
//! update cannot start for lack of capacity.

use crate::domain::ec2::lacks_capacity;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::plan::check_request;
use crate::update::Update;

impl Update {
    /// The superseding update, if the current node is down for lack of capacity, so that its request must be read.
    pub fn superseding_request_needed(&self) -> Option<UpdateId> {
        let current = self.state.current.as_ref()?;
        let is_down_for_capacity = current.step.out_of_service()
            && current.started_type.is_none()
            && current.failed_starts.iter().any(|failed| lacks_capacity(&failed.code));
        if is_down_for_capacity { self.successor } else { None }
    }

    /// The type that `successor` requests for the current node, if its request is valid.
    pub fn superseding_type(&self, successor: &Update, allowed_types: &[String]) -> Option<InstanceType> {
        let request = successor.state.request.as_ref()?;
        if !check_request(&successor.spec.operation, request, allowed_types).is_empty() {
            return None;
        }

        let current = self.state.current.as_ref()?;
        request.wanted_type(&current.node)
    }
}
