//! Explains why the event store denies a user, and names the command with which an admin fixes it.

use std::path::Path;

use crate::app::access::{Need, Streams, describe, join_the_operators};
use crate::codec::access::Method;
use crate::config::{Config, DEFAULT_FILE, Overrides, without_password};
use crate::views::{Suggestion, Text, plain, quoted, text};

/// The group that would help. Only admins can read the default ACL, so it is not known whether there is one.
pub(crate) const ADMITTED_GROUP: &str =
    "a group that the default ACL admits and gives $mw, if there is one besides $admins";

/// The permissions that a user lacks.
pub(crate) struct Denial<'a> {
    pub user: &'a str,
    pub needs: Vec<Need>,
    /// False if the server is known to be older than stream policies.
    pub supports_policies: bool,
    /// How write access is restricted, or must be by the first write.
    pub method: Option<Method>,
}

impl Denial<'_> {
    /// Whether updates cannot run.
    pub fn blocks_updates(&self) -> bool {
        // A lock is a write of metadata.
        self.method == Some(Method::StreamAcls) || self.needs.iter().any(Need::is_essential)
    }

    /// Whether the user needs a group, because no grant admits another user.
    fn is_no_operator(&self) -> bool {
        let has_operators = matches!(self.method, Some(Method::StreamAcls | Method::StreamPolicies));
        has_operators && self.needs.iter().any(Need::is_of_operators)
    }

    /// The needs to report. Metadata is left out while something else blocks updates.
    fn most_serious(&self) -> Vec<Need> {
        if self.needs.iter().any(Need::is_essential) {
            self.needs.iter().filter(|need| need.is_essential()).cloned().collect()
        } else {
            self.needs.clone()
        }
    }

    /// Whether new streams are denied. They have no ACL of their own, so only a default can deny them.
    fn includes_new_streams(&self) -> bool {
        self.most_serious().iter().any(|need| matches!(need.streams, Streams::Prefixed(_)))
    }

    /// Describes what is denied and why. Only admins can read the rules, so both possible causes are named.
    pub fn cause(&self) -> String {
        let acl = if self.includes_new_streams() { "the default ACL in $settings" } else { "an ACL" };
        let policy = if self.supports_policies { " or a stream policy" } else { "" };
        let effect = if self.blocks_updates() { "updates cannot run" } else { "old heartbeats accumulate" };
        let denied = describe(&self.most_serious());
        plain(&format!("user `{}` cannot {denied}, so {effect}: {acl}{policy} denies it", self.user))
    }

    /// The cause, and how far the command reaches if that can go beyond this program's streams.
    pub fn summary(&self) -> String {
        if self.is_no_operator() {
            return plain(&format!("user `{}` is no operator, so it cannot run or control updates", self.user));
        }

        let caveat = " (the default ACL also governs application streams, so preview the fix with --dry-run)";
        self.cause() + if self.includes_new_streams() { caveat } else { "" }
    }

    /// The admin's command, or what the admin must do instead.
    pub fn fix(&self, config: &Config) -> Text {
        self.fix_between("", config)
    }

    fn fix_between(&self, quote: &str, config: &Config) -> Text {
        if self.is_no_operator() {
            return join_the_operators(self.user).into();
        }
        if !self.includes_new_streams() {
            return text!("{quote}{}{quote}", init_command(self.user, config));
        }

        // A team's own deployment of the default ACL would undo the grant.
        let grant = grant_command(self.user, config);
        text!("add user `{}` to {ADMITTED_GROUP}, or else run once: {quote}{}{quote}", self.user, grant)
    }

    pub fn remedy(&self, config: &Config) -> Text {
        let fix = self.fix_between("`", config);
        if self.is_no_operator() {
            fix
        } else if self.includes_new_streams() {
            text!("an admin must {}", fix)
        } else {
            text!("an admin must run once: {}", fix)
        }
    }

    /// The summary, followed by the remedy.
    pub fn explain(&self, config: &Config) -> Text {
        text!("{}; {}", self.summary(), self.remedy(config))
    }
}

/// The command that adds a user to the ACLs of single streams, or to the stream policies.
pub(crate) fn init_command(user: &str, config: &Config) -> Suggestion {
    let separator = if user.starts_with('-') { '=' } else { ' ' };
    Suggestion::Shell(format!("esdb-rollout init --worker-user{separator}{} {}", quoted(user), options(config)))
}

/// The command that also adds a user to the default ACL.
pub(crate) fn grant_command(user: &str, config: &Config) -> Suggestion {
    let name = quoted(user);
    let options = options(config);
    let arguments = if user.starts_with('-') { format!("{options} -- {name}") } else { format!("{name} {options}") };
    Suggestion::Shell(format!("esdb-rollout grant {arguments}"))
}

/// The options with which an admin reaches the same event store as this process.
fn options(config: &Config) -> String {
    let mut options = "--credentials-file ADMIN.cred".to_owned();
    if let Some(file) = config.file.as_deref().filter(|file| *file != Path::new(DEFAULT_FILE)) {
        options.push_str(&format!(" --config {}", quoted(&file.to_string_lossy())));
    }
    if let Some(store) = &config.store
        && connection_without_options(config).as_ref() != Some(&store.connection)
    {
        options.push_str(&format!(" --store {}", quoted(&without_login(&store.connection))));
    }
    options
}

/// The event store's connection string that results from the same configuration file without any other option.
fn connection_without_options(config: &Config) -> Option<String> {
    let config = Config::load(&Overrides { file: config.file.clone(), ..Overrides::default() }).ok()?;
    config.store.map(|store| store.connection)
}

/// A connection string for a printed command.
pub(crate) fn without_login(connection: &str) -> String {
    without_password(connection).replace("…@", "")
}
