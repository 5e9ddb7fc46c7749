//! Authorizes API requests, using the permissions that the token file grants.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use serde::Serialize;

use super::problem::ApiProblem;
use super::steer::SteeringCommand;
use crate::app::token_log::TokenLog;
use crate::event::{Gate, Operation, Spec};
use crate::lifecycle::state::State;
use crate::ports::EventLog;

/// A permission that a token can grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub(super) enum Permission {
    /// Read everything. Every caller has this permission.
    Look,
    /// Pause, resume, retry, roll back and cancel.
    Steer,
    /// Grant approvals.
    Approve,
    /// Grant approvals, but only for updates that someone else requested.
    ApproveOthers,
    /// Start updates.
    Start,
    /// Start updates that run a command for each node.
    Run,
    /// Waive a failed check, or approve a node whose data could not be verified.
    Waive,
}

impl Permission {
    pub const ALL: [Permission; 7] = [
        Permission::Look,
        Permission::Steer,
        Permission::Approve,
        Permission::ApproveOthers,
        Permission::Start,
        Permission::Run,
        Permission::Waive,
    ];

    /// Returns the name that is used in the token file.
    pub fn name(self) -> &'static str {
        match self {
            Permission::Look => "look",
            Permission::Steer => "steer",
            Permission::Approve => "approve",
            Permission::ApproveOthers => "approve-others",
            Permission::Start => "start",
            Permission::Run => "run",
            Permission::Waive => "waive",
        }
    }

    /// Parses a permission in any common spelling: `approve-others`, `approve_others` or `ApproveOthers`.
    pub fn parse(word: &str) -> Option<Self> {
        let normalize = |text: &str| text.replace(['-', '_'], "").to_lowercase();
        Self::ALL.into_iter().find(|permission| normalize(permission.name()) == normalize(word))
    }
}

/// The authenticated sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Caller {
    /// The token's name.
    pub name: String,
    pub permissions: BTreeSet<Permission>,
}

fn forbidden(error: String, remedy: String) -> ApiProblem {
    ApiProblem::new(StatusCode::FORBIDDEN, error, remedy)
}

impl Caller {
    /// The event store, with this caller in the origin of each command.
    pub fn log<'a>(&'a self, log: &'a dyn EventLog) -> TokenLog<'a> {
        TokenLog { log, owner: &self.name }
    }

    pub fn new(name: &str, permissions: impl IntoIterator<Item = Permission>) -> Self {
        Self { name: name.to_owned(), permissions: permissions.into_iter().chain([Permission::Look]).collect() }
    }

    /// Checks one permission, and returns the caller's name.
    pub fn require(&self, permission: Permission) -> Result<&str, ApiProblem> {
        let needed = permission.name();
        let name = &self.name;
        if self.permissions.contains(&permission) {
            return Ok(name);
        }
        Err(forbidden(format!("{name} does not have the `{needed}` permission"), how_to_grant(name, needed)))
    }

    /// Checks that the caller may send `command` to an update in this state, and returns the caller's name.
    pub fn authorize(&self, command: SteeringCommand, state: &State) -> Result<&str, ApiProblem> {
        // Retrying an ended or held update runs its operation on the remaining nodes. Retrying a park only continues it.
        if command == SteeringCommand::Retry
            && (state.end.is_some() || state.held())
            && let Some(request) = &state.request
        {
            self.authorize_operation(&request.spec)?;
        }

        match command {
            SteeringCommand::Approve => {
                let is_data_unknown = state.awaited.as_ref().is_some_and(|awaited| awaited.gate == Gate::DataUnknown);
                if is_data_unknown {
                    self.require(Permission::Waive)?;
                }
                self.authorize_approval(state)
            }
            // These commands start a new update.
            SteeringCommand::Retry | SteeringCommand::Rollback if state.end.is_some() => {
                self.require(Permission::Steer)?;
                self.require(Permission::Start)
            }
            SteeringCommand::Pause
            | SteeringCommand::Resume
            | SteeringCommand::Retry
            | SteeringCommand::Rollback
            | SteeringCommand::Cancel => self.require(Permission::Steer),
        }
    }

    /// Checks that the caller may request this operation.
    pub fn authorize_operation(&self, spec: &Spec) -> Result<(), ApiProblem> {
        if let Operation::Run(_) = spec.operation {
            self.require(Permission::Run)?;
        }
        Ok(())
    }

    fn authorize_approval(&self, state: &State) -> Result<&str, ApiProblem> {
        let only_others =
            self.permissions.contains(&Permission::ApproveOthers) && !self.permissions.contains(&Permission::Approve);
        if !only_others {
            return self.require(Permission::Approve);
        }

        let name = &self.name;
        let requester = state.request.as_ref().and_then(|request| request.by.as_deref());
        let requester = requester.map(str::trim).filter(|requester| !requester.is_empty());
        if requester.is_some_and(|requester| requester.to_lowercase() != name.to_lowercase()) {
            return Ok(name);
        }

        let error = match requester {
            Some(_) => format!("{name} requested this update, and may approve only updates requested by others"),
            None => format!(
                "this update does not record its requester, and {name} may approve only updates requested by others"
            ),
        };
        let remedy = format!("ask a user with the `approve` permission, or {}", how_to_grant(name, "approve"));
        Err(forbidden(error, remedy))
    }
}

fn how_to_grant(name: &str, permission: &str) -> String {
    format!("add `{permission}` to the permissions of {name} in the worker's --tokens file, and restart the worker")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::domain::ids::Revision;
    use crate::lifecycle::state::{AwaitedApproval, FirstFailure};

    fn state(by: Option<&str>, gate: Gate) -> State {
        let request = serde_json::from_value(json!({ "cluster": "prod", "by": by })).unwrap();
        let awaited = AwaitedApproval { revision: Revision(7), gate, node: None };
        State { request: Some(request), awaited: Some(awaited), ..State::default() }
    }

    #[test]
    fn permissions_parse_in_any_common_spelling() {
        for permission in Permission::ALL {
            assert_eq!(json!(permission), permission.name());
            assert_eq!(Permission::parse(&permission.name().to_uppercase()), Some(permission));
        }
        for word in ["approve_others", "ApproveOthers", "approveothers"] {
            assert_eq!(Permission::parse(word), Some(Permission::ApproveOthers), "{word}");
        }
        assert_eq!([Permission::parse("admin"), Permission::parse("")], [None, None]);
    }

    #[test]
    fn approve_others_excludes_the_requester() {
        let others = Caller::new("Ada", [Permission::ApproveOthers]);
        let both = Caller::new("Ada", [Permission::ApproveOthers, Permission::Approve]);
        let neither = Caller::new("Ada", [Permission::Steer, Permission::Start]);
        for (by, expected) in [
            (Some("bob"), None),
            (Some(" ada "), Some("Ada requested this update")),
            (Some(" "), Some("does not record its requester")),
            (None, Some("does not record its requester")),
        ] {
            let state = state(by, Gate::BeforeLeader);
            let found = others.authorize(SteeringCommand::Approve, &state).err().map(|problem| problem.error);
            assert_eq!(found.is_some(), expected.is_some(), "{by:?}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()));
            assert_eq!(both.authorize(SteeringCommand::Approve, &state), Ok("Ada"));
            let problem = neither.authorize(SteeringCommand::Approve, &state).unwrap_err();
            assert!(problem.error.contains("`approve`") && problem.remedy.contains("--tokens"), "{problem:?}");
        }
    }

    #[test]
    fn retrying_a_held_command_requires_run() {
        let update = |strategy: &str, is_held: bool| {
            let run = if strategy == "Command" { json!({ "command": "patch" }) } else { json!(null) };
            let request = json!({ "cluster": "prod", "strategy": strategy, "run": run, "onFailure": "hold" });
            let failure = FirstFailure { code: "commandFailed".into(), remedy: String::new(), revision: Revision(7) };
            let request = crate::codec::ParsedRequest::read(request).unwrap().request;
            State { request: Some(request), failure: is_held.then_some(failure), ..State::default() }
        };
        let steers = Caller::new("ada", [Permission::Steer, Permission::Approve]);
        let runs = Caller::new("ada", [Permission::Steer, Permission::Run]);
        let held = update("Command", true);

        assert!(steers.authorize(SteeringCommand::Retry, &held).unwrap_err().error.contains("`run`"));
        assert_eq!(runs.authorize(SteeringCommand::Retry, &held), Ok("ada"));
        for command in SteeringCommand::ALL.into_iter().filter(|command| *command != SteeringCommand::Retry) {
            assert_eq!(steers.authorize(command, &held), Ok("ada"), "{command}");
        }
        for other in [update("Command", false), update("Ec2InstanceReboot", true)] {
            assert_eq!(steers.authorize(SteeringCommand::Retry, &other), Ok("ada"));
        }
    }

    #[test]
    fn approving_unverified_data_requires_waive() {
        let state = state(Some("bob"), Gate::DataUnknown);
        let approves = Caller::new("ada", [Permission::Approve]);
        assert!(approves.authorize(SteeringCommand::Approve, &state).unwrap_err().error.contains("`waive`"));
        assert_eq!(
            Caller::new("ada", [Permission::Approve, Permission::Waive]).authorize(SteeringCommand::Approve, &state),
            Ok("ada")
        );
    }
}
