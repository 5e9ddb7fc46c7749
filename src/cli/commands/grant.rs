//! Grants a user the event store permissions that updates require, and reports what changed.

use std::time::Duration;

use crate::app::access::grant::{Change, changes};
use crate::app::access::{Grantee, Need, check, describe};
use crate::app::failure::Failure;
use crate::cli::output::advice::{ADMITTED_GROUP, Denial, grant_command};
use crate::cli::output::print::{PLAIN, note};
use crate::config::Config;
use crate::ports::EventLog;
use crate::views::{Text, plain, text};

/// How often the result is tested, and at what interval. Nodes apply new policies asynchronously.
const VERIFY_ATTEMPTS: u32 = 3;
const VERIFY_INTERVAL: Duration = Duration::from_millis(500);

const ABILITIES: &str = "use the streams of updates";

/// A request to let a user run updates.
pub(crate) struct Grant<'a> {
    pub user: Grantee<'a>,
    /// A connection as that user, if its credentials are at hand. It shows what the server really allows.
    pub as_user: Option<&'a dyn EventLog>,
    pub supports_policies: bool,
    /// Whether the default ACL may be changed.
    pub default_acl: bool,
    pub dry_run: bool,
}

impl Grant<'_> {
    /// Makes the changes over an admin's connection. Fails if the user still cannot run updates.
    pub async fn execute(&self, admin: &dyn EventLog, config: &Config) -> Result<(), Failure> {
        self.check_name(admin).await?;
        let name = plain(self.user.name);
        let denied = self.denied(config).await?;
        if denied.as_ref().is_some_and(Vec::is_empty) {
            return PLAIN.print(format!("User {name} can already {ABILITIES}."));
        }

        let all = changes(admin, config, &self.user, denied, self.supports_policies).await?;
        let (changes, withheld): (Vec<Change>, Vec<Change>) =
            all.into_iter().partition(|change| self.default_acl || !change.is_to_default_acl());
        let withheld: Vec<Need> = withheld.into_iter().flat_map(|change| change.grants).collect();
        if !withheld.is_empty() {
            self.report_default_acl(withheld.clone(), config)?;
        }

        for change in &changes {
            if !self.dry_run {
                change.apply(admin).await.map_err(|failure| failure.during(format!("granting {name} permissions")))?;
            }
            let verb = if self.dry_run { "Would add" } else { "Added" };
            for target in change.targets() {
                PLAIN.print(text!("{verb} user {name} to {target}."))?;
            }
        }
        if self.dry_run && !changes.is_empty() {
            return Ok(());
        }

        self.verify(&withheld, config).await?;
        let when = if changes.is_empty() { "already" } else { "now" };
        PLAIN.print(format!("User {name} can {when} {ABILITIES}."))
    }

    async fn check_name(&self, admin: &dyn EventLog) -> Result<(), Failure> {
        let name = self.user.name;
        if name.contains(':') {
            return Err(Failure::usage("a login name cannot contain a colon; specify the user without its password"));
        }

        // Spaces usually separate several names, but a user that exists can have them too.
        let is_valid = |c: char| !c.is_control() && (!c.is_whitespace() || self.user.groups.is_some());
        if name.is_empty() || name.starts_with('$') || !name.chars().all(is_valid) {
            let found = name.escape_default();
            return Err(Failure::usage(format!("`{found}` is not a valid login name; specify a single user")));
        }

        if self.user.groups.is_some() || self.as_user.is_some() {
            return Ok(());
        }
        match admin.has_user(name).await {
            Some(true) => {}
            Some(false) => {
                return Err(Failure::refused(format!(
                    "the event store has no user {name}; correct the name, or create the user first \
                     (docs/how-to/database-user.md)"
                )));
            }
            None => note(&format!("cannot verify that user {name} exists in the event store; check the name")),
        }
        Ok(())
    }

    /// Tests which permissions the user lacks, if its credentials are at hand.
    async fn denied(&self, config: &Config) -> Result<Option<Vec<Need>>, Failure> {
        let Some(log) = self.as_user else { return Ok(None) };
        let denied = check::denied(log, config).await;
        denied.map(Some).map_err(|failure| failure.during("testing the user's permissions"))
    }

    /// Fails if the default ACL prevents updates, and otherwise warns about it.
    fn report_default_acl(&self, needs: Vec<Need>, config: &Config) -> Result<(), Failure> {
        let denial = Denial { user: self.user.name, needs, supports_policies: false, method: None };
        if !denial.blocks_updates() {
            PLAIN.note(Text::caution(denial.explain(config)));
            return Ok(());
        }

        let doubt = match (self.user.groups, self.as_user) {
            (None, None) => {
                " The user's groups are unknown: if one of them has access, set `credentials_file` to this user, so \
                 that its access can be tested."
            }
            _ => "",
        };
        Err(Failure::refused(format!(
            "{}. Nothing was changed.{doubt}\nThe default ACL also governs the streams of applications, so `init` \
             never changes it. Add the user to {ADMITTED_GROUP}, or use a separate event store. Otherwise run this \
             command first, which gives the user access to every stream without its own ACL: {}",
            denial.cause(),
            grant_command(self.user.name, config)
        )))
    }

    /// Fails if the server still denies the user anything but what was `withheld`.
    async fn verify(&self, withheld: &[Need], config: &Config) -> Result<(), Failure> {
        let mut attempts = 0;
        loop {
            let Some(mut denied) = self.denied(config).await? else {
                note(
                    "The result follows from the event store's ACLs and policies. To test it, run \
                     `doctor` with this user's credentials.",
                );
                return Ok(());
            };
            denied.retain(|need| !withheld.contains(need));
            if denied.is_empty() {
                return Ok(());
            }

            attempts += 1;
            if attempts == VERIFY_ATTEMPTS {
                return Err(Failure::other(anyhow::anyhow!(plain(&format!(
                    "user `{}` still cannot {}, although the ACLs and policies allow it. A server that cannot load its \
                     stream policies allows only admins: check its license and log, or run updates as a member of \
                     $admins",
                    self.user.name,
                    describe(&denied)
                )))));
            }
            tokio::time::sleep(VERIFY_INTERVAL).await;
        }
    }
}
