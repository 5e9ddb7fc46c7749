//! What a check is about.

use std::fmt;

use crate::domain::ids::ClusterName;

/// A part of the configuration. `Display` gives its name for scripts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    File,
    Store,
    Cluster(ClusterName),
    Command(String),
    Channel(String),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File => f.write_str("file"),
            Self::Store => f.write_str("store"),
            Self::Cluster(name) => write!(f, "clusters.{name}"),
            Self::Command(name) => write!(f, "commands.{name}"),
            Self::Channel(name) => write!(f, "notify.{name}"),
        }
    }
}

impl serde::Serialize for Subject {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
