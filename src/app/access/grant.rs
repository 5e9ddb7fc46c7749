//! Derives the changes to the event store's ACLs and stream policies that let a user run updates.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde_json::{Map, Value};

use super::rules::{Mechanisms, POLICY_UPDATED, SETTINGS, StoredPolicies, mechanisms, read_object};
use super::{Grantee, Need, Streams, acl, needs_of_features, needs_of_updates};
use crate::app::failure::Failure;
use crate::codec::access::{event_after, is_full_lock, is_locked, with_lock};
use crate::config::Config;
use crate::domain::ids::{Revision, StreamName};
use crate::ports::{EventLog, Expected};
use crate::store::protection::POLICIES;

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
        let event = event_after(stream, *after, event_type, data.clone());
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
    let Mechanisms { acls_apply, policies } = mechanisms(log, supports_policies).await?;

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

async fn acl_changes(log: &dyn EventLog, user: &Grantee<'_>, needs: &[Need]) -> Result<Vec<Change>, Failure> {
    let mut settings = Document::read(log, SETTINGS.to_owned()).await?;
    let mut metadata: BTreeMap<&str, Document> = BTreeMap::new();
    for need in needs {
        let default = acl::default_roles(&settings.fields, need.streams.prefix(), need.permission.key());
        if let Streams::Named(name) = &need.streams {
            let document = match metadata.entry(name) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Document::read(log, format!("$${name}")).await?),
            };
            // A lock names no user, who gets this permission as an operator.
            let stored = Value::from(document.fields.clone());
            if need.permission.is_locked() && is_full_lock(&stored) {
                continue;
            }
            if need.permission.is_locked() && is_locked(&stored) && user.is_operator() != Some(false) {
                document.fields = with_lock(&stored).as_object().cloned().unwrap_or_default();
                document.grants.push(need.clone());
                continue;
            }

            if let Some(roles) = acl::roles(&document.fields, acl::STREAM_ACL, need.permission.key()) {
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
        let (fields, revision) = read_object(log, &stream).await?;
        Ok(Self { stream: StreamName(stream), revision, fields, grants: Vec::new() })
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
