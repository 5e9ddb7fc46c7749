//! Reads the event store's default ACL and stream policies as an admin, and finds out which of them are in effect.

use serde_json::{Map, Value};

use super::policy::Policies;
use crate::app::failure::Failure;
use crate::domain::ids::Revision;
use crate::ports::{EventLog, ReadError, StoredEvent};
use crate::store::protection::{POLICIES, POLICY_SETTINGS};

pub(super) const SETTINGS: &str = "$settings";
pub(super) const POLICY_UPDATED: &str = "$policy-updated";

/// The access control mechanisms that may be in effect.
pub(super) struct Mechanisms {
    pub acls_apply: bool,
    pub policies: Option<StoredPolicies>,
}

impl Mechanisms {
    const ONLY_ACLS: Self = Self { acls_apply: true, policies: None };
}

/// The latest valid policies, which are those that the server uses.
pub(super) struct StoredPolicies {
    /// The stream's last revision, even if that event is invalid.
    pub revision: Revision,
    pub policies: Policies,
}

pub(super) async fn mechanisms(log: &dyn EventLog, supports_policies: bool) -> Result<Mechanisms, Failure> {
    if !supports_policies {
        return Ok(Mechanisms::ONLY_ACLS);
    }

    // Without this event, the server's option `Authorization:DefaultPolicyType` decides, which clients cannot read. A
    // server writes default policies when it starts to use them, so without any, ACLs are in effect.
    let Some(event) = read_last(log, POLICY_SETTINGS).await? else {
        let policies = read_policies(log).await?;
        return Ok(Mechanisms { acls_apply: true, policies });
    };

    let is_valid = event.event_type == "$authorization-policy-changed";
    match event.data["streamAccessPolicyType"].as_str() {
        Some("acl") if is_valid => Ok(Mechanisms::ONLY_ACLS),
        Some("streampolicy") if is_valid => match read_policies(log).await? {
            Some(policies) => Ok(Mechanisms { acls_apply: false, policies: Some(policies) }),
            None => Err(Failure::refused(format!(
                "{POLICY_SETTINGS} selects stream policies, but {POLICIES} has no valid policy; check the server's \
                 license and log, or run updates as a member of $admins"
            ))),
        },
        _ => Err(Failure::refused(format!(
            "the last event of {POLICY_SETTINGS} selects neither `acl` nor `streampolicy`, so the server may allow \
             only admins; append an event that selects one, or run updates as a member of $admins"
        ))),
    }
}

pub(super) async fn read_policies(log: &dyn EventLog) -> Result<Option<StoredPolicies>, Failure> {
    let mut next = read_last(log, POLICIES).await?;
    let Some(last) = next.as_ref().map(|event| event.revision) else { return Ok(None) };
    while let Some(event) = next {
        if event.event_type == POLICY_UPDATED
            && let Some(policies) = Policies::parse(json_of(&event)?)
        {
            return Ok(Some(StoredPolicies { revision: last, policies }));
        }

        let Some(previous) = event.revision.0.checked_sub(1).map(Revision) else { break };
        let mut events = log.read(&POLICIES.into(), previous, 1).await?;
        next = events.pop().filter(|event| event.revision == previous);
    }
    Ok(None)
}

/// The JSON object in a stream's last event, and that event's revision.
pub(super) async fn read_object(
    log: &dyn EventLog,
    stream: &str,
) -> Result<(Map<String, Value>, Option<Revision>), Failure> {
    let Some(event) = read_last(log, stream).await? else { return Ok((Map::new(), None)) };
    // The server ignores data that is not an object, so nothing is lost by replacing it.
    Ok((json_of(&event)?.as_object().cloned().unwrap_or_default(), Some(event.revision)))
}

async fn read_last(log: &dyn EventLog, stream: &str) -> Result<Option<StoredEvent>, Failure> {
    log.read_last(&stream.into()).await.map_err(|error| match error {
        ReadError::Denied { .. } => Failure::other(anyhow::anyhow!(
            "{error}; only $admins can grant permissions, so pass admin credentials with --credentials-file"
        )),
        ReadError::Unavailable { .. } | ReadError::Refused { .. } => error.into(),
    })
}

/// Fails for data that this program cannot parse. The server may still use it, so it must not be skipped or replaced.
fn json_of(event: &StoredEvent) -> Result<&Value, Failure> {
    if event.is_json {
        return Ok(&event.data);
    }
    Err(Failure::refused(format!(
        "event {} of {} is not standard JSON, or is too large to edit; append a corrected event, or grant the \
         permissions manually (docs/reference/permissions.md)",
        event.revision, event.stream
    )))
}
