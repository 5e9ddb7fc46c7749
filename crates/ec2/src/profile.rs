//! Gives a configured profile's credentials precedence. The SDK's default chain prefers keys in the environment even
//! when a profile is named. Those keys may belong to another account, and if that account uses the same private
//! addresses, the worker would stop its instances.

use aws_config::profile::{self, ProfileFileCredentialsProvider};
use aws_config::provider_config::ProviderConfig;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider, future};

/// The default profile, which need not be defined in any file.
const DEFAULT: &str = "default";

/// Provides a profile's credentials, or the default chain's if the profile has none (for example, only a region).
#[derive(Debug)]
pub(super) struct ProfileCredentials {
    name: String,
    is_defined: bool,
    own: ProfileFileCredentialsProvider,
    chain: Option<SharedCredentialsProvider>,
}

impl ProfileCredentials {
    pub(super) async fn new(name: &str, config: &ProviderConfig, chain: Option<SharedCredentialsProvider>) -> Self {
        let (files, of) = (Default::default(), Some(name.to_owned().into()));
        // If the files cannot be read, assume that they define the profile, so that the provider reports the real
        // error.
        let is_defined = profile::load(&Default::default(), &Default::default(), &files, of)
            .await
            .map_or(true, |profiles| profiles.get_profile(name).is_some());
        let own = ProfileFileCredentialsProvider::builder().profile_name(name).configure(config).build();
        Self { name: name.to_owned(), is_defined: is_defined || name == DEFAULT, own, chain }
    }

    async fn credentials(&self) -> aws_credential_types::provider::Result {
        if !self.is_defined {
            let found = format!("AWS's configuration files have no profile `{}`", self.name);
            return Err(CredentialsError::invalid_configuration(found));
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
