//! The command that a request names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A command to run, with its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Run {
    /// The command's name in the worker's configuration.
    pub command: String,
    /// The command's arguments, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
    /// The server version that each node must report afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_version: Option<String>,
}

impl Run {
    /// A command without arguments.
    pub fn of(command: impl Into<String>) -> Self {
        Self { command: command.into(), ..Self::default() }
    }
}
