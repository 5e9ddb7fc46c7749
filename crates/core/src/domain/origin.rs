//! Who wrote an event, and from where.

use serde::Serialize;

/// What a process records about itself. The event store verifies none of it, so no decision depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// The event store's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// The variable `USER`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The variable `SUDO_USER`: who has run the process as `user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sudo_user: Option<String>,
    /// The numeric user ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The commit from which the program was built.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The name of the web page's token. The other parts are then those of the worker that serves the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_owner: Option<String>,
}

impl Origin {
    /// The name of the person or service that acted.
    pub fn actor(&self) -> Option<&str> {
        self.token_owner.as_deref().or(self.sudo_user.as_deref()).or(self.user.as_deref())
    }
}
