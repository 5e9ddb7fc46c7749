//! Collects what the adapters know about this process's AWS account, credentials and clock. It makes no call.

use crate::ClusterHandle;
use crate::domain::environment::{ClockOffset, Environment};
use crate::ports::Clock;

pub(crate) fn environment(ClusterHandle { fleet, admin, .. }: &ClusterHandle, clock: &dyn Clock) -> Environment {
    Environment {
        account: fleet.account(),
        credentials: fleet.credentials_state(),
        clock: ClockOffset::of(clock.wall(), fleet.aws_time(), admin.node_time()),
    }
}
