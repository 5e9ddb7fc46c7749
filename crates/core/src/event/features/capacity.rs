//! The result of a capacity reservation.

use crate::domain::ids::{InstanceType, NodeName, Revision};
use crate::domain::stored::stored;
use crate::event::Outcome;

stored! {
    /// The outcome of a `CapacityRequested`.
    struct CapacityReserved {
        /// The node.
        node: NodeName,
        /// Revision of the request.
        request: Revision,
        /// The instance type.
        #[serde(rename = "type")]
        instance_type: InstanceType,
        /// Whether there is a reservation.
        outcome: Outcome,
        /// The EC2 id of the reservation.
        reservation_id?: String,
        /// Why EC2 refused the reservation.
        reason?: String,
        /// Whether the refusal is transient and unrelated to the instance type, such as throttling.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        transient: bool,
    }
}
