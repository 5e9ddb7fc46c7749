//! Takes the place of the EC2 adapter in a build without the AWS crates, so that the rest of the program compiles and
//! can be tested. Every connection fails.

use std::convert::Infallible;

use jiff::Timestamp;

use crate::domain::ids::InstanceId;
use crate::ports::wrapper::FleetWrapper;
use crate::ports::{CallClass, Fleet, FleetError};

#[derive(Clone, Debug, Default)]
pub struct AwsConfig {
    pub region: Option<String>,
    pub profile: Option<String>,
    pub role_arn: Option<String>,
    pub endpoint: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub enum CredentialsExpiry {
    Never,
    RenewedAt(Timestamp),
    Fixed(Option<Timestamp>),
}

#[derive(Clone, Debug, Default)]
pub struct OwnMachine {
    pub instance: Option<InstanceId>,
    pub is_of_ec2: bool,
}

impl From<InstanceId> for OwnMachine {
    fn from(instance: InstanceId) -> Self {
        Self { instance: Some(instance), is_of_ec2: true }
    }
}

pub async fn own_machine() -> OwnMachine {
    OwnMachine::default()
}

pub async fn may_prompt(_: &AwsConfig) -> bool {
    false
}

pub fn check_region(_: &str) -> Result<(), String> {
    Ok(())
}

/// It has no value, so its methods cannot be called.
#[derive(Clone, Debug)]
pub struct Ec2Fleet(Infallible);

impl Ec2Fleet {
    pub async fn connect(_: AwsConfig) -> Result<Self, FleetError> {
        Err(FleetError {
            call: "connecting to EC2".into(),
            class: CallClass::Terminal,
            code: "NoAwsClient".into(),
            message: "this build has no AWS client; install the full program: cargo install --locked --path .".into(),
            request_id: None,
        })
    }

    pub fn in_account(self, _: Option<String>) -> Self {
        self
    }

    pub fn running_on(self, _: OwnMachine) -> Self {
        self
    }

    pub fn is_moved(&self) -> bool {
        match self.0 {}
    }

    pub async fn load_credentials(&self) {}

    pub async fn check_credentials(&self) -> Result<(), FleetError> {
        match self.0 {}
    }

    pub async fn credentials_expiry(&self) -> Option<CredentialsExpiry> {
        match self.0 {}
    }

    pub async fn account_of(&self, _: &InstanceId) -> Result<String, FleetError> {
        match self.0 {}
    }
}

impl FleetWrapper for Ec2Fleet {
    fn inner(&self) -> &dyn Fleet {
        match self.0 {}
    }
}
