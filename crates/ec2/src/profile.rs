//! Reads the profiles in AWS's configuration files.

use std::path::PathBuf;

use aws_config::profile::{self, ProfileFileCredentialsProvider, ProfileSet};
use aws_config::provider_config::ProviderConfig;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider, future};

use super::credentials_error::undefined_profile;
use super::{AwsConfig, fleet};

/// The most profiles that are followed through `source_profile`, which may form a cycle.
const CHAIN_MAX: usize = 16;

/// The default profile, which need not be defined in any file.
const DEFAULT: &str = "default";

/// Where a profile's credentials come from, directly or through its `source_profile`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProfileKind {
    Undefined,
    /// A role that needs an MFA code. The SDK ignores `mfa_serial`.
    Mfa,
    /// A `credential_process`.
    Helper,
    Sso,
    /// A session of `aws login`.
    Login,
    Other,
}

/// A source of credentials, and the profile that names it.
pub(super) struct ProfileSource {
    pub name: String,
    pub kind: ProfileKind,
}

/// The error names the file and the line. It never quotes that line, which may have a secret.
async fn load(selected: Option<&str>) -> Result<ProfileSet, String> {
    let files = Default::default();
    let selected = selected.map(|name| name.to_owned().into());
    profile::load(&Default::default(), &Default::default(), &files, selected).await.map_err(|error| {
        let lines = fleet::chain(&error);
        Vec::from_iter(lines.lines().map(str::trim)).join(" ")
    })
}

/// Why the files cannot be read. The SDK ignores that when it looks for a region.
pub(super) async fn load_error() -> Option<String> {
    load(None).await.err()
}

pub(super) async fn ca_bundle(selected: Option<&str>) -> Option<PathBuf> {
    let profiles = load(selected).await.ok()?;
    profiles.get("ca_bundle").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The name of the selected profile, and the kinds of source that it uses. Empty if the files cannot be read.
async fn kinds(selected: Option<&str>) -> Vec<ProfileSource> {
    use ProfileKind::{Helper, Login, Mfa, Other, Sso, Undefined};
    let Ok(profiles) = load(selected).await else {
        return Vec::new();
    };
    let name = profiles.selected_profile();
    let Some(first) = profiles.get_profile(name) else {
        let kind = if name == DEFAULT { Other } else { Undefined };
        return vec![ProfileSource { name: name.to_owned(), kind }];
    };

    let chain = std::iter::successors(Some(first), |profile| profiles.get_profile(profile.get("source_profile")?));
    let keys = [
        ("mfa_serial", Mfa),
        ("credential_process", Helper),
        ("sso_session", Sso),
        ("sso_start_url", Sso),
        ("login_session", Login),
    ];

    let mut sources = Vec::new();
    for profile in chain.take(CHAIN_MAX) {
        for (key, kind) in keys {
            // The AWS CLI, too, uses `mfa_serial` only to assume a role.
            if kind == Mfa && profile.get("role_arn").is_none() {
                continue;
            }
            if profile.get(key).is_some() {
                sources.push(ProfileSource { name: profile.name().to_owned(), kind });
            }
        }
    }
    sources
}

/// Like [`kinds`], but empty if a key in the environment takes precedence over the profile.
async fn kinds_in_use(config: &AwsConfig) -> Vec<ProfileSource> {
    let has_key = config.profile.is_none() && std::env::var_os("AWS_ACCESS_KEY_ID").is_some_and(|id| !id.is_empty());
    if has_key { Vec::new() } else { kinds(config.profile.as_deref()).await }
}

/// The profile that best explains a failure to load the credentials.
pub(super) async fn in_use(config: &AwsConfig) -> Option<ProfileSource> {
    kinds_in_use(config).await.into_iter().next()
}

/// The name of the selected profile, if no file defines it. Returns `None` if the files cannot be read,
/// which [`load_error`] reports.
pub(super) async fn name_if_undefined(selected: Option<&str>) -> Option<String> {
    let sources = kinds(selected).await;
    sources.into_iter().find(|source| source.kind == ProfileKind::Undefined).map(|source| source.name)
}

/// Whether the credentials come from a `credential_process`. Such a helper may ask for a password or an MFA code, on the
/// terminal or in a window. The SDK itself never asks.
pub async fn may_prompt(config: &AwsConfig) -> bool {
    kinds_in_use(config).await.iter().any(|source| source.kind == ProfileKind::Helper)
}

/// Provides a profile's credentials, or the default chain's if the profile has none (for example, only a region).
///
/// The default chain prefers keys in the environment even when a profile is named. Those keys may belong to another
/// account, and if that account uses the same private addresses, the worker would stop its instances.
#[derive(Debug)]
pub(super) struct ProfileCredentials {
    name: String,
    is_defined: bool,
    own: ProfileFileCredentialsProvider,
    chain: Option<SharedCredentialsProvider>,
}

impl ProfileCredentials {
    pub(super) async fn new(name: &str, config: &ProviderConfig, chain: Option<SharedCredentialsProvider>) -> Self {
        let is_defined = name_if_undefined(Some(name)).await.is_none();
        let own = ProfileFileCredentialsProvider::builder().profile_name(name).configure(config).build();
        Self { name: name.to_owned(), is_defined, own, chain }
    }

    async fn credentials(&self) -> aws_credential_types::provider::Result {
        if !self.is_defined {
            return Err(CredentialsError::invalid_configuration(undefined_profile(&self.name)));
        }

        match (self.own.provide_credentials().await, &self.chain) {
            // If the error has no underlying cause (`source`), the profile's credentials are absent rather than
            // invalid.
            (Err(error @ CredentialsError::CredentialsNotLoaded(_)), Some(chain))
                if std::error::Error::source(&error).is_none() =>
            {
                chain.provide_credentials().await
            }
            (own, _) => own,
        }
    }
}

impl ProvideCredentials for ProfileCredentials {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(self.credentials())
    }
}
