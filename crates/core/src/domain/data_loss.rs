//! A node that an update found without its data, or whose data it could not verify. Either finding binds later updates
//! until an operator has reviewed it.

use std::fmt;

use super::ids::{NodeName, UpdateId};
use super::stored::stored;

/// How to rule out a formatted volume, which is mounted, and soon refilled to its former size.
pub(crate) const CHECK_THE_AGE: &str =
    "check that its database directory is older than the update (sudo stat -c %w DIRECTORY)";

stored! {
    /// A node that lost its data during an update, and that no operator has reviewed yet.
    #[derive(Eq)]
    struct DataLoss {
        /// The node.
        node: NodeName,
        /// The update that found the loss.
        update: UpdateId,
        /// When the loss was recorded.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        at: jiff::Timestamp,
    }

    /// A node that may have lost its data during an update, and that no operator has reviewed yet.
    #[derive(Eq)]
    struct DataDoubt {
        /// The node.
        node: NodeName,
        /// The update that could not verify its data.
        update: UpdateId,
        /// When that was recorded.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        at: jiff::Timestamp,
    }

    /// The findings that no operator has reviewed.
    #[derive(Default, Eq)]
    struct Unreviewed {
        /// The nodes that lost their data.
        losses: Vec<DataLoss>,
        /// The nodes that may have lost their data.
        doubts: Vec<DataDoubt>,
    }
}

impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} lost its data in update {}", self.node, self.update)
    }
}

impl fmt::Display for DataDoubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} may have lost its data in update {}", self.node, self.update)
    }
}

impl Unreviewed {
    /// The node and time of each finding.
    pub(crate) fn findings(&self) -> impl Iterator<Item = (&NodeName, jiff::Timestamp)> {
        let losses = self.losses.iter().map(|loss| (&loss.node, loss.at));
        losses.chain(self.doubts.iter().map(|doubt| (&doubt.node, doubt.at)))
    }
}

impl fmt::Display for Unreviewed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.losses.iter().map(ToString::to_string).chain(self.doubts.iter().map(ToString::to_string));
        f.write_str(&all.collect::<Vec<_>>().join(", and "))
    }
}
