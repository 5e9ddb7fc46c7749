//! Reads the event store's ACLs and stream policies as an admin, and derives the changes that let a user run updates.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde_json::{Map, Value};
use uuid::Uuid;

use super::policy::Policies;
use super::{ALL, Grantee, Need, Streams, acl, needs_of_features, needs_of_updates};
use crate::app::failure::Failure;
use crate::config::Config;
use crate::domain::ids::{Revision, StreamName};
use crate::ports::{EventLog, Expected, NewEvent, ReadError, StoredEvent};

const SETTINGS: &str = "$settings";
const POLICY_SETTINGS: &str = "$authorization-policy-settings";
const POLICIES: &str = "$policies";
const POLICY_UPDATED: &str = "$policy-updated";

/// An event that replaces an ACL or the policies with a version that includes the user.
pub(crate) struct Change {
    stream: StreamName,
    /// The revision that was edited, so that a concurrent edit is not overwritten.
    after: Option<Revision>,
    event_type: &'static str,
    data: Value,
    /// The permissions that the user gains.
    pub grants: Vec<Need>,
}

impl Change {
    /// Whether this changes the default ACL, which also governs the streams of applications.
    pub fn is_to_default_acl(&self) -> bool {
        self.stream.as_str() == SETTINGS
    }

    /// Describes where the user is added, as in "the readers and writers of clusterUpdate-* in $policies".
    pub fn targets(&self) -> Vec<String> {
        let mut targets: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for Need { streams, permission } in &self.grants {
            let target = match self.stream.as_str() {
                SETTINGS => format!("every ordinary stream without its own ACL (the default ACL in {SETTINGS})"),
                POLICIES => format!("{streams} in {POLICIES}"),
                _ => streams.to_string(),
            };
            targets.entry(target).or_default().push(permission.holders());
        }
        targets.into_iter().map(|(target, holders)| format!("the {} of {target}", holders.join(", "))).collect()
    }

    pub async fn apply(&self, log: &dyn EventLog) -> Result<(), Failure> {
        let Self { stream, after, event_type, data, .. } = self;
        // A deterministic id makes identical concurrent changes idempotent.
        let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{stream} {after:?} {data}").as_bytes());
        let event = NewEvent { id, event_type: (*event_type).to_owned(), data: data.clone(), metadata: Value::Null };
        log.append(stream, Expected::after(*after), vec![event]).await?;
        Ok(())
    }
}

/// Returns the changes after which the user can run updates. `log` must be an admin's connection.
///
/// `denied` lists what the user was seen to lack, if that could be tested. Otherwise only the rules are evaluated.
pub(crate) async fn changes(
    log: &dyn EventLog,
    config: &Config,
    user: &Grantee<'_>,
    denied: Option<Vec<Need>>,
    supports_policies: bool,
) -> Result<Vec<Change>, Failure> {
    if user.is_admin() {
        return Ok(Vec::new());
    }

    let needs = denied.unwrap_or_else(|| needs_of_updates(config));
    let Mechanisms { acls_apply, policies } =
        if supports_policies { mechanisms(log).await? } else { Mechanisms::ONLY_ACLS };

    let mut changes = if acls_apply { acl_changes(log, user, &needs).await? } else { Vec::new() };
    if let Some(StoredPolicies { revision, mut policies }) = policies {
        // The features come first, because their wider prefixes make some other rules unnecessary.
        let mut grants = Vec::new();
        for need in needs_of_features(config).into_iter().chain(needs) {
            let is_changed = policies.grant(&need, user);
            if is_changed {
                grants.push(need);
            }
        }
        let data = serde_json::to_value(policies).map_err(Failure::other)?;
        changes.push(Change {
            stream: POLICIES.into(),
            after: Some(revision),
            event_type: POLICY_UPDATED,
            data,
            grants,
        });
    }

    changes.retain(|change| !change.grants.is_empty());
    Ok(changes)
}

/// The access control mechanisms that may be in effect.
struct Mechanisms {
    acls_apply: bool,
    policies: Option<StoredPolicies>,
}

impl Mechanisms {
    const ONLY_ACLS: Self = Self { acls_apply: true, policies: None };
}

/// The latest valid policies, which are those that the server uses.
struct StoredPolicies {
    /// The stream's last revision, even if that event is invalid.
    revision: Revision,
    policies: Policies,
}

async fn mechanisms(log: &dyn EventLog) -> Result<Mechanisms, Failure> {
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

async fn read_policies(log: &dyn EventLog) -> Result<Option<StoredPolicies>, Failure> {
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

async fn acl_changes(log: &dyn EventLog, user: &Grantee<'_>, needs: &[Need]) -> Result<Vec<Change>, Failure> {
    let mut settings = Document::read(log, SETTINGS.to_owned()).await?;
    let mut metadata: BTreeMap<&str, Document> = BTreeMap::new();
    for need in needs {
        let default = acl::default_roles(&settings.fields, need.streams.prefix(), need.permission);
        if let Streams::Named(name) = &need.streams {
            let document = match metadata.entry(name) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Document::read(log, format!("$${name}")).await?),
            };
            let roles = match acl::roles(&document.fields, acl::STREAM_ACL, need.permission) {
                // An ACL on `$all` is narrower than the default for system streams. It overrides that default, so it
                // starts with the default's roles.
                None if name == ALL => Some(default.clone()),
                roles => roles,
            };
            if let Some(roles) = roles {
                document.grant(acl::STREAM_ACL, roles, need, user);
                continue;
            }
        }
        settings.grant(acl::USER_DEFAULT, default, need, user);
    }

    let of_streams = metadata.into_values().map(|document| document.into_change("$metadata"));
    Ok(of_streams.chain([settings.into_change("update-default-acl")]).collect())
}

/// The JSON object in a stream's last event, and the permissions that were added to it.
struct Document {
    stream: StreamName,
    revision: Option<Revision>,
    fields: Map<String, Value>,
    grants: Vec<Need>,
}

impl Document {
    async fn read(log: &dyn EventLog, stream: String) -> Result<Self, Failure> {
        let last = read_last(log, &stream).await?;
        let fields = match &last {
            // The server ignores data that is not an object, so nothing is lost by replacing it.
            Some(event) => json_of(event)?.as_object().cloned().unwrap_or_default(),
            None => Map::new(),
        };
        Ok(Self { stream: StreamName(stream), revision: last.map(|event| event.revision), fields, grants: Vec::new() })
    }

    /// Adds the user to the ACL in `field`, unless `roles`, which have the permission now, include it.
    fn grant(&mut self, field: &str, mut roles: Vec<String>, need: &Need, user: &Grantee<'_>) {
        if !acl::includes(&roles, user) {
            roles.push(user.name.to_owned());
            acl::set_roles(&mut self.fields, field, need.permission, roles);
            self.grants.push(need.clone());
        }
    }

    fn into_change(self, event_type: &'static str) -> Change {
        Change { stream: self.stream, after: self.revision, event_type, data: self.fields.into(), grants: self.grants }
    }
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
