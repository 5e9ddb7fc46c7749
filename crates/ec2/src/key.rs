//! Connects to EC2 with an explicit access key.

use aws_config::BehaviorVersion;
use aws_credential_types::Credentials;

use super::{AwsConfig, Ec2Fleet};
use crate::ports::FleetError;

impl Ec2Fleet {
    /// Like [`connect`](Self::connect), with an access key instead of the SDK's default chain. Intended for an endpoint
    /// that does not verify keys, such as the simulator.
    ///
    /// # Errors
    /// Fails if the region is missing or invalid. The message includes the remedy.
    pub async fn connect_with_key(config: AwsConfig, access_key_id: &str, secret: &str) -> Result<Self, FleetError> {
        let key = Credentials::new(access_key_id, secret, None, None, "given");
        let source = move || aws_config::defaults(BehaviorVersion::latest()).credentials_provider(key.clone());
        Self::with_source(config, Box::new(source)).await
    }
}
