//! Determines when the AWS credentials expire, so that a foreground update can warn before it stops a node.

use aws_config::BehaviorVersion;
use aws_credential_types::Credentials;
use jiff::Timestamp;

use super::clients::own_credentials;
use super::credentials::CredentialsCache;
use super::{AwsConfig, Ec2Fleet};

/// The variable in which `aws configure export-credentials` and aws-vault state the expiry. The SDK ignores it.
const EXPIRATION_VARIABLE: &str = "AWS_CREDENTIAL_EXPIRATION";

/// When a set of AWS credentials stops working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CredentialsExpiry {
    /// A long-term access key.
    Never,
    /// The credentials are renewed before this time, provided that their source, such as an SSO session, is still valid.
    RenewedAt(Timestamp),
    /// A session token that the SDK cannot renew, with its expiry if that is known.
    Fixed(Option<Timestamp>),
}

impl CredentialsExpiry {
    /// `stated` is the value of [`EXPIRATION_VARIABLE`], if the credentials come from the environment.
    fn of(credentials: &Credentials, stated: Option<&str>) -> Self {
        match (credentials.expiry().and_then(|at| Timestamp::try_from(at).ok()), credentials.session_token()) {
            (Some(at), _) => Self::RenewedAt(at),
            (None, Some(_)) => Self::Fixed(stated.and_then(|text| text.trim().parse().ok())),
            (None, None) => Self::Never,
        }
    }
}

/// Loads the credentials and returns their expiry, or `None` if they cannot be loaded. With `role_arn`, this is the
/// expiry of the credentials that assume the role, because the role's session is renewed with those.
pub async fn credentials_expiry(config: &AwsConfig) -> Option<CredentialsExpiry> {
    expiry_of(&own_credentials(config.clone(), Box::new(|| aws_config::defaults(BehaviorVersion::latest())))).await
}

impl Ec2Fleet {
    /// Like [`credentials_expiry`], for the credentials of this client, so that a helper does not run again.
    #[doc(hidden)]
    pub async fn credentials_expiry(&self) -> Option<CredentialsExpiry> {
        expiry_of(&self.clients.own).await
    }
}

async fn expiry_of(cache: &CredentialsCache) -> Option<CredentialsExpiry> {
    let credentials = cache.get().await.ok()?;
    let is_from_environment = std::env::var("AWS_ACCESS_KEY_ID").is_ok_and(|id| id == credentials.access_key_id());
    let stated = std::env::var(EXPIRATION_VARIABLE).ok().filter(|_| is_from_environment);
    Some(CredentialsExpiry::of(&credentials, stated.as_deref()))
}
