//! The results of the additional EC2 queries for the preflight checks. Each result is independent, and a failed query
//! is recorded as an error instead of being treated as a pass.

use std::collections::BTreeMap;
use std::fmt;

use super::auto_scaling::AttachedVolume;
use super::ec2::CallClass;
use super::ids::InstanceId;

/// How many descriptions and dry runs a survey sends to EC2 at a time. The whole account shares EC2's rate limits.
pub const CONCURRENT_EC2_READS: usize = 4;

/// A query result, or an error message.
pub type Asked<T> = Result<T, String>;

/// The error of a failed EC2 query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    pub class: CallClass,
    pub why: String,
}

impl Unanswered {
    /// The error for a response that lacks the requested value. Retrying will not help.
    pub fn silent(why: String) -> Self {
        Unanswered { class: CallClass::Terminal, why }
    }

    /// Whether the error is transient, so that a retry may succeed.
    pub fn may_pass(&self) -> bool {
        match self.class {
            CallClass::Retry | CallClass::Unknown => true,
            CallClass::Wait
            | CallClass::Capacity
            | CallClass::Terminal
            | CallClass::Denied
            | CallClass::Unauthenticated => false,
        }
    }
}

/// The result of an EC2 query.
pub type Ec2Answer<T> = Result<T, Unanswered>;

/// An IAM action that an update needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IamAction {
    Stop,
    Start,
    Modify,
    /// `ec2:RebootInstances`.
    Reboot,
    Tag,
    Untag,
}

impl IamAction {
    pub const ALL: [IamAction; 6] =
        [IamAction::Stop, IamAction::Start, IamAction::Modify, IamAction::Reboot, IamAction::Tag, IamAction::Untag];

    /// The action's name in the EC2 API.
    pub fn action(self) -> &'static str {
        match self {
            IamAction::Stop => "StopInstances",
            IamAction::Start => "StartInstances",
            IamAction::Modify => "ModifyInstanceAttribute",
            IamAction::Reboot => "RebootInstances",
            IamAction::Tag => "CreateTags",
            IamAction::Untag => "DeleteTags",
        }
    }
}

impl fmt::Display for IamAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.action())
    }
}

/// Whether a permission is granted, according to a dry run. A dry run proves nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Right {
    /// EC2 returned `DryRunOperation`: the call is authorized.
    Allowed,
    /// The permission or the credentials are missing, or the account's plan forbids the call. Contains EC2's message.
    Denied(String),
    /// Any other response.
    Unknown(Unanswered),
}

/// The remedy, if the message of a dry run's error has a code with which AWS restricts the whole account.
/// [`Unanswered`] and [`Right`] have no field for a code.
pub fn account_restriction(why: &str) -> Option<&'static str> {
    let free_plan = (
        "FreeTierRestrictionError",
        "upgrade the AWS account to a paid plan, or request only what its free plan allows",
    );
    let mut restrictions = super::ec2::account_denials().chain([free_plan]);
    restrictions.find(|(code, _)| why.contains(&format!(" failed with {code}: "))).map(|(_, remedy)| remedy)
}

impl From<Unanswered> for Right {
    /// Interprets the error of a dry run. The caller must handle `DryRunOperation`, which means success.
    fn from(error: Unanswered) -> Self {
        match error.class {
            _ if account_restriction(&error.why).is_some() => Right::Denied(error.why),
            CallClass::Denied | CallClass::Unauthenticated => Right::Denied(error.why),
            CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity | CallClass::Terminal => {
                Right::Unknown(error)
            }
        }
    }
}

/// The instance attributes that `DescribeInstances` does not return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attributes {
    /// `disableApiStop`: whether EC2 refuses to stop it.
    pub stop_protected: Ec2Answer<bool>,
    /// `instanceInitiatedShutdownBehavior`: `stop` or `terminate`.
    pub shutdown_behavior: Ec2Answer<String>,
}

/// An AWS scheduled event for an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledEvent {
    /// `instance-stop`, `instance-retirement`, `system-reboot`, …
    pub code: String,
    /// The description from AWS.
    pub description: String,
    pub not_before: Option<jiff::Timestamp>,
}

impl ScheduledEvent {
    /// Whether the event is completed or cancelled. AWS lists such events for a week and marks them only in the
    /// description.
    pub fn is_over(&self) -> bool {
        self.description.starts_with("[Completed]") || self.description.starts_with("[Canceled]")
    }
}

/// An EBS volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    pub id: String,
    pub instance: InstanceId,
    /// The provisioned IOPS.
    pub iops: Option<u32>,
    /// The provisioned throughput in MiB/s. Only gp3 volumes have one.
    pub throughput: Option<u32>,
    /// The KMS key, if the volume is encrypted.
    pub kms_key: Option<String>,
}

/// An EBS snapshot that is completed or pending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub volume: String,
    /// The moment whose data it has.
    pub started_at: jiff::Timestamp,
    pub is_completed: bool,
}

/// The members' volumes, and their snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backups {
    pub volumes: Vec<AttachedVolume>,
    pub snapshots: Vec<Snapshot>,
}

/// The results of all queries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    pub attributes: BTreeMap<InstanceId, Attributes>,
    /// The scheduled events by instance. An instance without events may be absent.
    pub events: Option<Ec2Answer<BTreeMap<InstanceId, Vec<ScheduledEvent>>>>,
    pub volumes: Option<Ec2Answer<Vec<Volume>>>,
    /// For each action, the worst dry run result among the instances that will be updated.
    pub rights: BTreeMap<IamAction, Right>,
    /// Queried only for a move to another release line.
    pub backups: Option<Ec2Answer<Backups>>,
}

impl Inspection {
    /// The errors of all failed queries.
    pub fn unanswered(&self) -> impl Iterator<Item = &Unanswered> {
        let attributes = self
            .attributes
            .values()
            .flat_map(|a| [a.stop_protected.as_ref().err(), a.shutdown_behavior.as_ref().err()])
            .flatten();
        let events = self.events.iter().filter_map(|e| e.as_ref().err());
        let volumes = self.volumes.iter().filter_map(|v| v.as_ref().err());
        let rights = self.rights.values().filter_map(|right| match right {
            Right::Unknown(error) => Some(error),
            Right::Allowed | Right::Denied(_) => None,
        });
        let backups = self.backups.iter().filter_map(|backups| backups.as_ref().err());
        attributes.chain(events).chain(volumes).chain(rights).chain(backups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_are_retried() {
        let passes = |class| Unanswered { class, why: String::new() }.may_pass();
        assert!(passes(CallClass::Retry) && passes(CallClass::Unknown));
        for class in
            [CallClass::Wait, CallClass::Capacity, CallClass::Terminal, CallClass::Denied, CallClass::Unauthenticated]
        {
            assert!(!passes(class), "{class:?}");
        }
        assert!(!Unanswered::silent("no volume".into()).may_pass());
    }
}
