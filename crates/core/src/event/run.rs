//! The command that a request names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::domain::cluster::ServerVersion;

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
    /// The server version that each node must report afterwards. If the command restarts its node, the default is its
    /// argument `version`, provided that this has three numbers, from 23.10 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_version: Option<String>,
}

impl Run {
    /// A command without arguments.
    pub fn of(command: impl Into<String>) -> Self {
        Self { command: command.into(), ..Self::default() }
    }

    /// [`Run::expect_version`], or its default. That is not stored, so that a request keeps its digest.
    pub fn expected_version(&self, restarts_its_node: bool) -> Option<&str> {
        if self.expect_version.is_some() || !restarts_its_node {
            return self.expect_version.as_deref();
        }
        self.named_release()
    }

    /// The argument `version`, if it can be a server's release.
    pub(crate) fn named_release(&self) -> Option<&str> {
        self.arguments.get("version").map(String::as_str).filter(|version| ServerVersion::is_supported_release(version))
    }
}
