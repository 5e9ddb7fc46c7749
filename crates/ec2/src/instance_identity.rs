//! Identifies the instance that this process runs on, from the instance metadata service or the firmware.

use std::path::Path;
use std::time::Duration;

use aws_config::imds::Client;

use crate::domain::ids::InstanceId;

/// The timeout for connecting and for each response. The service is local, and responds in milliseconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);
/// The total timeout for fetching the token and the instance id.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The standard AWS environment variable that disables the metadata service.
const DISABLED: &str = "AWS_EC2_METADATA_DISABLED";

/// The directory in which Linux exposes the firmware's DMI data, including inside containers.
const FIRMWARE: &str = "/sys/devices/virtual/dmi/id";
/// The DMI vendor of a Nitro instance.
const VENDOR: &str = "Amazon EC2";

/// The identity of the machine that this process runs on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnMachine {
    /// The machine's instance id, if known.
    pub instance: Option<InstanceId>,
    /// Whether the machine is an EC2 instance, even if its id is unknown.
    pub is_of_ec2: bool,
}

impl From<InstanceId> for OwnMachine {
    fn from(instance: InstanceId) -> Self {
        OwnMachine { instance: Some(instance), is_of_ec2: true }
    }
}

/// Identifies this machine through the instance metadata service (IMDSv2), falling back to the firmware. The service is
/// unreachable outside EC2, and from a container with its own network if the instance's hop limit is 1.
pub async fn own_machine() -> OwnMachine {
    let disabled = std::env::var(DISABLED).is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    let instance_id = if disabled { None } else { fetch_instance_id(&with_timeouts(Client::builder()).build()).await };
    match instance_id {
        Some(id) => id.into(),
        None => by_firmware(Path::new(FIRMWARE)).await,
    }
}

/// Reads the DMI data. On a Nitro instance, the board's asset tag is the instance id.
pub(super) async fn by_firmware(directory: &Path) -> OwnMachine {
    let read = |name: &'static str| async move {
        match tokio::fs::read_to_string(directory.join(name)).await {
            Ok(text) => text.trim().to_owned(),
            Err(error) => {
                tracing::debug!(%error, name, "cannot read the firmware's DMI data");
                String::new()
            }
        }
    };

    if read("sys_vendor").await != VENDOR {
        return OwnMachine::default();
    }
    let asset_tag = read("board_asset_tag").await;
    OwnMachine { instance: as_instance_id(asset_tag), is_of_ec2: true }
}

fn as_instance_id(text: String) -> Option<InstanceId> {
    if text.starts_with("i-") { Some(InstanceId(text)) } else { None }
}

pub(super) fn with_timeouts(client: aws_config::imds::client::Builder) -> aws_config::imds::client::Builder {
    client
        .max_attempts(1)
        .connect_timeout(RESPONSE_TIMEOUT)
        .read_timeout(RESPONSE_TIMEOUT)
        .operation_attempt_timeout(RESPONSE_TIMEOUT)
        .operation_timeout(TOTAL_TIMEOUT)
}

pub(super) async fn fetch_instance_id(client: &Client) -> Option<InstanceId> {
    match tokio::time::timeout(TOTAL_TIMEOUT, client.get("/latest/meta-data/instance-id")).await {
        Ok(Ok(id)) => as_instance_id(String::from(id)),
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot get the instance id from the metadata service");
            None
        }
        Err(_) => None,
    }
}
