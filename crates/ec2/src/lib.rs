//! The EC2 adapter: the only crate that uses the AWS SDK. It exposes no SDK types.

use esdb_rollout_core::{domain, ports};

mod account;
mod auto_scaling;
mod ca_bundle;
mod capacity;
mod clients;
mod credentials;
mod credentials_error;
mod date_header;
mod details;
mod expiry;
mod fleet;
mod inspect;
mod instance_identity;
mod key;
mod profile;
mod region;
#[cfg(test)]
mod tests;

pub use crate::domain::ec2::classify;
pub use expiry::{CredentialsExpiry, credentials_expiry};
pub use fleet::Ec2Fleet;
pub use instance_identity::{OwnMachine, own_machine};
pub use profile::may_prompt;
pub use region::check_region;

/// The region, identity and endpoint for EC2 calls. Unset values come from the SDK's default chain: environment,
/// profile, container, instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwsConfig {
    /// Region, such as `eu-west-1`.
    pub region: Option<String>,
    /// A profile in the shared configuration files. Its credentials and region override the environment's.
    pub profile: Option<String>,
    /// Role to assume with the credentials found.
    pub role_arn: Option<String>,
    /// A custom EC2 endpoint URL, for tests and private endpoints. Overrides `AWS_ENDPOINT_URL_EC2`. STS is unaffected.
    /// An endpoint on loopback is also used for Auto Scaling and Elastic Load Balancing.
    pub endpoint: Option<String>,
}
