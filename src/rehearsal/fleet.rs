//! The EC2 client that a rehearsal's worker uses for the simulated instances.

use std::sync::Arc;

use super::Stage;
use crate::ports::{Fleet, FleetError};

/// Connects with the AWS SDK over HTTP, as in production.
#[cfg(feature = "ec2")]
pub(super) async fn of(stage: &Stage) -> Result<Arc<dyn Fleet>, FleetError> {
    use super::{ACCESS_KEY_ID, REGION, SECRET_ACCESS_KEY};
    use crate::ec2::{AwsConfig, Ec2Fleet};

    let aws = AwsConfig {
        region: Some(REGION.to_owned()),
        endpoint: Some(stage.ec2_url().to_owned()),
        ..AwsConfig::default()
    };
    Ok(Arc::new(Ec2Fleet::connect_with_key(aws, ACCESS_KEY_ID, SECRET_ACCESS_KEY).await?))
}

/// Calls the simulator in process. This build omits the AWS SDK, which takes longer to compile than everything else.
#[cfg(not(feature = "ec2"))]
pub(super) async fn of(stage: &Stage) -> Result<Arc<dyn Fleet>, FleetError> {
    let seed = stage.world.with(|w| w.config().seed);
    Ok(crate::sim::ports::SimPorts::new(stage.world.clone(), seed).fleet())
}
