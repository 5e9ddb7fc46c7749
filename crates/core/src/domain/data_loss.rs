//! A node that an update found without its data. The finding binds later updates until an operator has reviewed it.

use std::fmt;

use super::ids::{NodeName, UpdateId};
use super::stored::stored;

stored! {
    /// A node that lost its data during an update, and that no operator has reviewed yet.
    #[derive(Eq)]
    #[non_exhaustive]
    struct DataLoss {
        /// The node.
        node: NodeName,
        /// The update that found the loss.
        update: UpdateId,
        /// When the loss was recorded.
        at: jiff::Timestamp,
    }
}

impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} lost its data in update {}", self.node, self.update)
    }
}

/// Describes several losses in one sentence.
pub(crate) fn describe<'a>(losses: impl IntoIterator<Item = &'a DataLoss>) -> String {
    losses.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", and ")
}
