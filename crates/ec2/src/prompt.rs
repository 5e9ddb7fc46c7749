//! Determines whether loading the AWS credentials could ask the user for something.

use aws_config::profile;

use super::AwsConfig;

/// The most profiles that are followed through `source_profile`, which may form a cycle.
const CHAIN_MAX: usize = 16;

/// Whether the credentials come from a `credential_process`. Such a helper may ask for a password or an MFA code, on the
/// terminal or in a window. The SDK itself never asks.
#[doc(hidden)]
pub async fn may_prompt(config: &AwsConfig) -> bool {
    if config.profile.is_none() && std::env::var_os("AWS_ACCESS_KEY_ID").is_some_and(|id| !id.is_empty()) {
        return false;
    }
    let (files, selected) = (Default::default(), config.profile.clone().map(Into::into));
    let Ok(profiles) = profile::load(&Default::default(), &Default::default(), &files, selected).await else {
        return false;
    };
    let first = profiles.get_profile(profiles.selected_profile());
    let chain = std::iter::successors(first, |profile| profiles.get_profile(profile.get("source_profile")?));
    chain.take(CHAIN_MAX).any(|profile| profile.get("credential_process").is_some())
}
