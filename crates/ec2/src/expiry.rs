//! Determines when the AWS credentials expire, so that no node is stopped that could not be started again.

use aws_config::BehaviorVersion;
use aws_credential_types::Credentials;
use jiff::{SignedDuration, Timestamp};

use super::clients::{Ec2Clients, ROLE_SESSION, own_credentials, with_ca_bundle};
use super::credentials::{CredentialsCache, RenewalProblem, wall_clock};
use super::credentials_error::{CHECK_THE_HELPER, Unavailable};
use super::{AwsConfig, Ec2Fleet};
use crate::domain::environment::CredentialsState;

/// The variable in which `aws configure export-credentials` and aws-vault state the expiry. The SDK ignores it.
const EXPIRATION_VARIABLE: &str = "AWS_CREDENTIAL_EXPIRATION";

/// If AWS accepts the credentials this long after their stated expiry, the variable is left over from earlier ones.
const DISPROVED_AFTER: SignedDuration = SignedDuration::from_mins(10);

const RESTART: &str = "restart the worker, or apply, with new credentials in its environment; the AWS CLI prints them: \
                       `aws configure export-credentials --profile NAME --format env`";
const LOG_IN: &str =
    "their source returns no newer ones, so log in again, for example with `aws login` or `aws sso login`";

/// When a set of AWS credentials stops working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialsExpiry {
    /// A long-term access key.
    Never,
    /// The credentials are renewed before this time, provided that their source, such as an SSO session, is still valid.
    RenewedAt(Timestamp),
    /// A session token that the SDK cannot renew, with its expiry if that is known.
    Fixed(Option<Timestamp>),
}

impl CredentialsExpiry {
    fn of(credentials: &Credentials) -> Self {
        if let Some(at) = credentials.expiry().and_then(|at| Timestamp::try_from(at).ok()) {
            Self::RenewedAt(at)
        } else if credentials.session_token().is_some() {
            Self::Fixed(stated_expiry(credentials))
        } else {
            Self::Never
        }
    }

    /// Drops a stated expiry that is well before the time at which AWS accepted the credentials.
    fn unless_disproved(self, accepted_at: Option<Timestamp>) -> Self {
        match (self, accepted_at) {
            (Self::Fixed(Some(at)), Some(accepted)) if accepted.duration_since(at) > DISPROVED_AFTER => {
                Self::Fixed(None)
            }
            _ => self,
        }
    }
}

/// Loads the credentials and returns their expiry, or `None` if they cannot be loaded. With `role_arn`, this is the
/// expiry of the credentials that assume the role, because the role's session is renewed with those.
pub async fn credentials_expiry(config: &AwsConfig) -> Option<CredentialsExpiry> {
    let source = with_ca_bundle(config, Box::new(|| aws_config::defaults(BehaviorVersion::latest()))).await.ok()?;
    expiry_of(&own_credentials(config.clone(), source)).await
}

impl Ec2Fleet {
    /// Like [`credentials_expiry`], for the credentials of this client, so that a helper does not run again.
    pub async fn credentials_expiry(&self) -> Option<CredentialsExpiry> {
        let expiry = expiry_of(&self.clients.own).await?;
        if let CredentialsExpiry::Fixed(Some(at)) = expiry
            && Timestamp::try_from(wall_clock()).is_ok_and(|now| now > at)
            && let Err(error) = self.check_credentials().await
        {
            tracing::debug!(%error, "the credentials do not work after their stated expiry");
        }
        Some(expiry.unless_disproved(self.clients.own_accepted_at()))
    }
}

async fn expiry_of(cache: &CredentialsCache) -> Option<CredentialsExpiry> {
    let credentials = cache.get().await.ok()?;
    Some(CredentialsExpiry::of(&credentials))
}

/// The value of [`EXPIRATION_VARIABLE`], if the credentials come from the environment.
fn stated_expiry(credentials: &Credentials) -> Option<Timestamp> {
    let is_from_environment = std::env::var("AWS_ACCESS_KEY_ID").is_ok_and(|id| id == credentials.access_key_id());
    if !is_from_environment {
        return None;
    }

    let stated = std::env::var(EXPIRATION_VARIABLE).ok()?;
    // AWS's GitHub action prints it as a JSON string.
    stated.trim().trim_matches('"').parse().ok()
}

fn state_of(cache: &CredentialsCache, accepted_at: Option<Timestamp>) -> CredentialsState {
    use CredentialsExpiry::{Fixed, RenewedAt};
    let expiry = cache.current().map(|current| CredentialsExpiry::of(&current).unless_disproved(accepted_at));
    match (cache.renewal_problem(), expiry) {
        (Some(RenewalProblem::Failed(Unavailable { cause, remedy, .. })), _) => {
            CredentialsState::RenewalFails { cause, remedy }
        }
        (Some(RenewalProblem::Slow), Some(RenewedAt(at))) => {
            CredentialsState::Expiring { at, remedy: CHECK_THE_HELPER.into() }
        }
        (Some(RenewalProblem::NotExtended), Some(RenewedAt(at))) => {
            CredentialsState::Cached { at, remedy: LOG_IN.into() }
        }
        (_, Some(Fixed(Some(at)))) => CredentialsState::Expiring { at, remedy: RESTART.into() },
        _ => CredentialsState::NoKnownEnd,
    }
}

impl Ec2Clients {
    /// When the session of `role_arn` ends, if that role has been assumed.
    fn session_end(&self) -> Option<Timestamp> {
        if !self.assumes_a_role {
            return None;
        }
        let session = self.signing.current()?;
        Timestamp::try_from(session.expiry()?).ok()
    }

    /// When AWS last accepted this process's own credentials. With `role_arn`, they only start its sessions.
    fn own_accepted_at(&self) -> Option<Timestamp> {
        if self.assumes_a_role {
            self.session_end()?.checked_sub(ROLE_SESSION).ok()
        } else {
            *self.accepted_at.borrow()
        }
    }

    pub(super) fn credentials_state(&self) -> CredentialsState {
        use CredentialsState::{Cached, Expiring, NoKnownEnd, RenewalFails};
        let signing = state_of(&self.signing, *self.accepted_at.borrow());
        let Some(end) = self.session_end() else { return signing };
        if signing != NoKnownEnd {
            return signing;
        }

        // A role's session outlasts the credentials that assumed it, but is renewed only with those.
        match state_of(&self.own, self.own_accepted_at()) {
            NoKnownEnd => NoKnownEnd,
            Expiring { at, remedy } => Expiring { at: at.max(end), remedy },
            Cached { at, remedy } => Cached { at: at.max(end), remedy },
            RenewalFails { remedy, .. } => Expiring { at: end, remedy },
        }
    }
}
