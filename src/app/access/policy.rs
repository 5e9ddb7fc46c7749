//! Evaluates and edits stream policies, the data of a `$policy-updated` event.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{ALL, Grantee, Need, Permission, Streams};

/// The keys that the server requires in every policy.
const KEYS: [&str; 5] = ["$r", "$w", "$d", "$mr", "$mw"];

/// The roles that have each permission.
type Policy = Map<String, Value>;

/// Named policies, and the rules that assign them to streams. Fields that this program does not know are kept.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Policies {
    stream_policies: BTreeMap<String, Policy>,
    /// The first rule that matches a stream applies.
    stream_rules: Vec<Rule>,
    default_stream_rules: DefaultRules,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    starts_with: String,
    policy: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct DefaultRules {
    user_streams: String,
    system_streams: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl Policies {
    /// Returns `None` for policies that the server rejects.
    pub fn parse(data: &Value) -> Option<Self> {
        let policies = Self::deserialize(data).ok()?;
        let is_complete = |policy: &Policy| KEYS.iter().all(|key| policy.get(*key).is_some_and(Value::is_array));
        let is_valid = policies.references().all(|name| policies.stream_policies.contains_key(name))
            && policies.stream_rules.iter().all(|rule| !rule.starts_with.is_empty())
            && policies.stream_policies.values().all(is_complete);
        is_valid.then_some(policies)
    }

    /// Gives the user a permission on these streams, and returns whether that needed a change. No other user's access
    /// changes, and the user gains none to streams with another prefix.
    pub fn grant(&mut self, Need { streams, permission }: &Need, user: &Grantee<'_>) -> bool {
        self.edit(streams, |policy| {
            if !allows(policy, *permission, user) {
                add_role(policy, permission.key(), user.name);
            }
        })
    }

    /// Gives the operators every permission on these streams, and leaves other users only their read access. Returns
    /// whether that needed a change.
    pub fn restrict(&mut self, streams: &Streams) -> bool {
        use crate::codec::access::{LOCKED_PERMISSIONS, OPERATORS};

        self.edit(streams, |policy| {
            for key in KEYS {
                if LOCKED_PERMISSIONS.contains(&key) {
                    policy.insert(key.to_owned(), Value::Array(Vec::new()));
                }
                for group in OPERATORS {
                    add_role(policy, key, group);
                }
            }
        })
    }

    /// Edits each policy that applies to these streams, for these streams alone. Returns whether any has changed.
    fn edit(&mut self, streams: &Streams, change: impl Fn(&mut Policy)) -> bool {
        let prefix = streams.prefix();
        let covering = self.stream_rules.iter().position(|rule| prefix.starts_with(&rule.starts_with));
        let at = covering.unwrap_or(self.stream_rules.len());
        let name = match covering {
            Some(at) => &self.stream_rules[at].policy,
            None if prefix.starts_with('$') => &self.default_stream_rules.system_streams,
            None => &self.default_stream_rules.user_streams,
        };
        let if_changed = |original: &Policy| {
            let mut policy = original.clone();
            change(&mut policy);
            (policy != *original).then_some(policy)
        };

        // Earlier rules with a longer prefix decide for some of the streams.
        let mut edits = Vec::new();
        for (index, rule) in self.stream_rules[..at].iter().enumerate() {
            let is_narrower = matches!(streams, Streams::Prefixed(_)) && rule.starts_with.starts_with(prefix);
            if is_narrower && let Some(policy) = if_changed(&self.stream_policies[&rule.policy]) {
                edits.push((index, policy));
            }
        }

        if let Some(policy) = if_changed(&self.stream_policies[name]) {
            let has_exact_rule = covering.is_some_and(|at| self.stream_rules[at].starts_with == prefix);
            if !has_exact_rule {
                let rule = Rule { starts_with: prefix.to_owned(), policy: name.clone(), other: Map::new() };
                self.stream_rules.insert(at, rule);
            }
            edits.push((at, policy));
        }

        let is_changed = !edits.is_empty();
        for (rule, policy) in edits {
            self.set_policy(rule, policy);
        }
        is_changed
    }

    /// The name of the policy of each rule, including the default rules.
    fn references(&self) -> impl Iterator<Item = &String> {
        let DefaultRules { user_streams, system_streams, .. } = &self.default_stream_rules;
        self.stream_rules.iter().map(|rule| &rule.policy).chain([user_streams, system_streams])
    }

    /// Replaces a rule's policy. If other rules share that policy, this rule gets one with a new name.
    fn set_policy(&mut self, rule: usize, policy: Policy) {
        let mut name = self.stream_rules[rule].policy.clone();
        let is_shared = self.references().filter(|used| **used == name).count() > 1;
        if is_shared {
            name = format!("esdb-rollout:{}", self.stream_rules[rule].starts_with);
            while self.stream_policies.contains_key(&name) {
                name.push('+');
            }
            self.stream_rules[rule].policy.clone_from(&name);
        }
        self.stream_policies.insert(name, policy);
    }
}

/// Whether a policy is known to give the user a permission.
fn allows(policy: &Policy, permission: Permission, user: &Grantee<'_>) -> bool {
    // In a policy, the role `$all` excludes a user whose only group is `$ops`.
    let is_in_all = user.groups.is_some_and(|groups| groups.is_empty() || groups.iter().any(|group| group != "$ops"));
    let roles = policy[permission.key()].as_array().into_iter().flatten();
    roles.filter_map(Value::as_str).any(|role| user.has_role(role) || (role == ALL && is_in_all))
}

fn add_role(policy: &mut Policy, key: &str, role: &str) {
    if let Some(Value::Array(roles)) = policy.get_mut(key)
        && !roles.iter().any(|known| known == role)
    {
        roles.push(role.into());
    }
}
