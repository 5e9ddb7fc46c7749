//! Evaluates and extends stream policies, the data of a `$policy-updated` event.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{ALL, Grantee, Need, Permission, Streams};

/// The keys that the server requires in every policy.
const KEYS: [&str; 5] = ["$r", "$w", "$d", "$mr", "$mw"];

/// Named policies, and the rules that assign them to streams. Fields that this program does not know are kept.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Policies {
    stream_policies: BTreeMap<String, Map<String, Value>>,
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
        let is_complete =
            |policy: &Map<String, Value>| KEYS.iter().all(|key| policy.get(*key).is_some_and(Value::is_array));
        let is_valid = policies.references().all(|name| policies.stream_policies.contains_key(name))
            && policies.stream_rules.iter().all(|rule| !rule.starts_with.is_empty())
            && policies.stream_policies.values().all(is_complete);
        is_valid.then_some(policies)
    }

    /// Gives the user a permission on these streams, and returns whether that needed a change. No other user's access
    /// changes, and the user gains none to streams with another prefix.
    pub fn grant(&mut self, Need { streams, permission }: &Need, user: &Grantee<'_>) -> bool {
        let prefix = streams.prefix();
        let covering = self.stream_rules.iter().position(|rule| prefix.starts_with(&rule.starts_with));
        let at = covering.unwrap_or(self.stream_rules.len());
        let policy = match covering {
            Some(at) => &self.stream_rules[at].policy,
            None if prefix.starts_with('$') => &self.default_stream_rules.system_streams,
            None => &self.default_stream_rules.user_streams,
        };

        // Earlier rules with a longer prefix decide for some of the streams.
        let mut rules_to_extend = Vec::new();
        for (index, rule) in self.stream_rules[..at].iter().enumerate() {
            let is_narrower = matches!(streams, Streams::Prefixed(_)) && rule.starts_with.starts_with(prefix);
            if is_narrower && !self.allows(&rule.policy, *permission, user) {
                rules_to_extend.push(index);
            }
        }

        if !self.allows(policy, *permission, user) {
            let has_exact_rule = covering.is_some_and(|at| self.stream_rules[at].starts_with == prefix);
            if !has_exact_rule {
                let rule = Rule { starts_with: prefix.to_owned(), policy: policy.clone(), other: Map::new() };
                self.stream_rules.insert(at, rule);
            }
            rules_to_extend.push(at);
        }

        for &rule in &rules_to_extend {
            self.add_to_rule(rule, *permission, user.name);
        }
        !rules_to_extend.is_empty()
    }

    /// The name of the policy of each rule, including the default rules.
    fn references(&self) -> impl Iterator<Item = &String> {
        let DefaultRules { user_streams, system_streams, .. } = &self.default_stream_rules;
        self.stream_rules.iter().map(|rule| &rule.policy).chain([user_streams, system_streams])
    }

    /// Whether a policy is known to give the user a permission.
    fn allows(&self, policy: &str, permission: Permission, user: &Grantee<'_>) -> bool {
        // In a policy, the role `$all` excludes a user whose only group is `$ops`.
        let is_in_all =
            user.groups.is_some_and(|groups| groups.is_empty() || groups.iter().any(|group| group != "$ops"));
        let roles = self.stream_policies[policy][permission.key()].as_array().into_iter().flatten();
        roles.filter_map(Value::as_str).any(|role| user.has_role(role) || (role == ALL && is_in_all))
    }

    /// Adds a role to a rule's policy. If other rules share that policy, this rule gets a copy of it first.
    fn add_to_rule(&mut self, rule: usize, permission: Permission, role: &str) {
        let mut name = self.stream_rules[rule].policy.clone();
        let mut policy = self.stream_policies[&name].clone();
        let is_shared = self.references().filter(|used| **used == name).count() > 1;
        if is_shared {
            name = format!("esdb-rollout:{}", self.stream_rules[rule].starts_with);
            while self.stream_policies.contains_key(&name) {
                name.push('+');
            }
            self.stream_rules[rule].policy.clone_from(&name);
        }

        if let Some(Value::Array(roles)) = policy.get_mut(permission.key()) {
            roles.push(role.into());
        }
        self.stream_policies.insert(name, policy);
    }
}
