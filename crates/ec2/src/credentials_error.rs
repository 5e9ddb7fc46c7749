//! Explains why the AWS credentials could not be loaded, and names the remedy for their kind of source.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use aws_credential_types::provider::error::CredentialsError;
use aws_sdk_ec2::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_sts::operation::assume_role::AssumeRoleError;

use super::ca_bundle::{SET_THE_BUNDLE, is_untrusted};
use super::classify;
use super::fleet::{chain, sources};
use super::profile::{ProfileKind, ProfileSource};
use crate::domain::environment::UNTRUSTED_CERTIFICATE;
use crate::domain::words::shell_word;
use crate::ports::CallClass;

const CHECK_THE_SOURCES: &str = "check the profile, the role and the environment";
pub(super) const CORRECT_THE_FILE: &str =
    "correct that file, in which profiles and their settings must not be indented";
pub(super) const CHECK_THE_HELPER: &str =
    "a `credential_process` may be waiting for input: answer it, or end that process";

/// A failure to load credentials. Unlike the SDK's error, it can be given to every call that needs them.
#[derive(Clone, Debug)]
pub(super) struct Unavailable {
    /// The code of the calls that fail for this reason.
    pub code: &'static str,
    pub cause: String,
    pub remedy: String,
}

impl Unavailable {
    /// `profile` is the selected profile, if the credentials come from it.
    pub(super) fn of(error: &CredentialsError, profile: Option<ProfileSource>) -> Self {
        let code = code(error);
        let cause = match &profile {
            Some(ProfileSource { name, kind: ProfileKind::Undefined }) => undefined_profile(name),
            _ => cause(error),
        };
        if is_untrusted(&cause) {
            return Self { code: UNTRUSTED_CERTIFICATE, cause, remedy: SET_THE_BUNDLE.into() };
        }

        let remedy = match profile {
            Some(profile) if code == "NoCredentials" => remedy(&profile.name, profile.kind),
            _ => None,
        };
        Self { code, cause, remedy: remedy.unwrap_or_else(|| CHECK_THE_SOURCES.into()) }
    }

    pub(super) fn unreadable_profiles(cause: String) -> Self {
        Self { code: "NoCredentials", cause, remedy: CORRECT_THE_FILE.into() }
    }

    pub(super) fn still_loading() -> Self {
        Self { code: "Timeout", cause: "they are still loading".into(), remedy: CHECK_THE_HELPER.into() }
    }

    pub(super) fn timed_out(after: Duration) -> Self {
        let cause = format!("they did not load within {} s", after.as_secs());
        Self { code: "NoCredentials", cause, remedy: CHECK_THE_HELPER.into() }
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no usable AWS credentials: {}; {}", self.cause, self.remedy)
    }
}

impl Error for Unavailable {}

pub(super) fn undefined_profile(name: &str) -> String {
    format!("AWS's configuration files have no profile `{name}`")
}

pub(super) const LIST_PROFILES: &str = "`aws configure list-profiles` lists the profiles";

fn remedy(name: &str, kind: ProfileKind) -> Option<String> {
    let word = shell_word(name);
    let export = format!("aws configure export-credentials --profile {word}");
    Some(match kind {
        ProfileKind::Undefined => LIST_PROFILES.to_owned(),
        ProfileKind::Mfa => format!(
            "profile {name} needs an MFA code, which only the AWS CLI can ask for; use another profile that has \
             `credential_process = {export}`"
        ),
        ProfileKind::Helper => format!("check the `credential_process` of profile {name}: `{export}` runs it"),
        ProfileKind::Sso => format!("the SSO session may have expired: run `aws sso login --profile {word}`"),
        ProfileKind::Login => format!("the session may have expired: run `aws login --profile {word}`"),
        ProfileKind::Other => return None,
    })
}

/// If there are no credentials, the SDK's own message lists every provider that it tried, so it is only logged.
fn cause(error: &CredentialsError) -> String {
    let innermost = sources(error).filter_map(|e| e.downcast_ref::<CredentialsError>()).last().unwrap_or(error);
    match innermost {
        CredentialsError::CredentialsNotLoaded(_) => {
            tracing::debug!(error = chain(error), "no provider has AWS credentials");
            "none were found".to_owned()
        }
        problem => chain(problem).trim_end().to_owned(),
    }
}

/// The code is that of a retryable error if the provider was only slow or unavailable.
fn code(error: &CredentialsError) -> &'static str {
    if matches!(error, CredentialsError::ProviderTimedOut(_)) {
        return "Timeout";
    }

    let assume_role_error = sources(error).find_map(|e| e.downcast_ref::<SdkError<AssumeRoleError>>());
    match assume_role_error {
        Some(SdkError::TimeoutError(_)) => "Timeout",
        Some(SdkError::ServiceError(refusal)) => match refusal.err().code().map(classify) {
            Some(CallClass::Retry | CallClass::Unknown) => "ServiceUnavailable",
            _ => "NoCredentials",
        },
        Some(SdkError::DispatchFailure(_) | SdkError::ResponseError(_)) => "Unreachable",
        _ => "NoCredentials",
    }
}
