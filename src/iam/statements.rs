//! The IAM statements that each feature needs. `esdb-rollout policy` prints them.
//!
//! This table is the only source of every policy.

use Condition::{
    FenceTag, GrantForAwsResource, InstanceType, OnCreation, SingleReservation, TaggedByUpdate, Unconditional, ViaEc2,
};
use Feature::{Always, Fence, HoldCapacity, ReadGroups, Reboot, Resize, Ssm, StopAndStart, SuspendGroups};
use Resource::{Any, Documents, DryRunReservation, Groups, Instances, Keys, Licenses, Reservations};

/// A feature that needs permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    /// Discovery and the preflight checks.
    Always,
    /// A resize or a restart.
    StopAndStart,
    Resize,
    Reboot,
    /// The fencing tag.
    Fence,
    HoldCapacity,
    /// The packaged scripts, which run through Systems Manager.
    Ssm,
    /// `auto_scaling_groups = "read-only"` or `"suspend"`.
    ReadGroups,
    /// `auto_scaling_groups = "suspend"`.
    SuspendGroups,
}

/// The resources that a statement covers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource {
    /// The actions cannot be limited to resources.
    Any,
    /// The cluster's instances.
    Instances,
    /// The Auto Scaling groups of those instances.
    Groups,
    /// The KMS keys of their volumes.
    Keys,
    /// The license configurations and resource groups that a start also names if License Manager tracks the instance.
    Licenses,
    /// All capacity reservations of the account and region.
    Reservations,
    /// The placeholder reservation that `plan` uses to test the permission to cancel reservations.
    DryRunReservation,
    /// The Systems Manager documents that the packaged scripts send.
    Documents,
}

/// A restriction of a statement, in addition to its resources.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition {
    Unconditional,
    /// The call changes only the instance type, to an allowed type.
    InstanceType,
    /// The call names the fencing tag and no other.
    FenceTag,
    /// The tag is set as part of creating a reservation.
    OnCreation,
    /// The new reservation is for one instance, ends by itself, and gets the tag of an update.
    SingleReservation,
    /// The reservation has the tag of an update.
    TaggedByUpdate,
    /// EC2 uses the key on the caller's behalf.
    ViaEc2,
    /// An AWS service creates the grant on the caller's behalf. Unless the keys are listed, that service is EC2.
    GrantForAwsResource,
}

/// One statement, without the values of a particular cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Template {
    pub sid: &'static str,
    pub needed_by: Feature,
    pub resource: Resource,
    pub condition: Condition,
    pub actions: &'static [&'static str],
}

const fn allow(
    sid: &'static str,
    needed_by: Feature,
    resource: Resource,
    condition: Condition,
    actions: &'static [&'static str],
) -> Template {
    Template { sid, needed_by, resource, condition, actions }
}

/// All statements, in the order of the policy.
#[rustfmt::skip]
pub(crate) const STATEMENTS: &[Template] = &[
    allow("Describe", Always, Any, Unconditional, &[
        "ec2:DescribeInstances", "ec2:DescribeInstanceTypes", "ec2:DescribeInstanceTypeOfferings",
        "ec2:DescribeInstanceStatus", "ec2:DescribeSnapshots", "ec2:DescribeVolumes"]),
    allow("DescribeAttributes", Always, Instances, Unconditional, &["ec2:DescribeInstanceAttribute"]),
    allow("StopAndStart", StopAndStart, Instances, Unconditional, &["ec2:StopInstances", "ec2:StartInstances"]),
    // This starts no further instance, because a call needs a permission for each of its resources.
    allow("StartLicensed", StopAndStart, Licenses, Unconditional, &["ec2:StartInstances"]),
    allow("Reboot", Reboot, Instances, Unconditional, &["ec2:RebootInstances"]),
    allow("ModifyInstanceTypeOnly", Resize, Instances, InstanceType, &["ec2:ModifyInstanceAttribute"]),
    allow("TagCurrentInstance", Fence, Instances, FenceTag, &["ec2:CreateTags", "ec2:DeleteTags"]),
    // EC2 uses the volumes' keys with the permissions of the caller that starts the instance.
    allow("UseVolumeKeys", StopAndStart, Keys, ViaEc2, &[
        "kms:Decrypt", "kms:DescribeKey", "kms:GenerateDataKeyWithoutPlaintext", "kms:ReEncrypt*"]),
    allow("GrantVolumeKeys", StopAndStart, Keys, GrantForAwsResource, &["kms:CreateGrant"]),
    allow("DescribeReservations", HoldCapacity, Any, Unconditional, &["ec2:DescribeCapacityReservations"]),
    allow("Reserve", HoldCapacity, Reservations, SingleReservation, &["ec2:CreateCapacityReservation"]),
    allow("TagOwnReservations", HoldCapacity, Reservations, OnCreation, &["ec2:CreateTags"]),
    allow("CancelOwnReservations", HoldCapacity, Reservations, TaggedByUpdate, &["ec2:CancelCapacityReservation"]),
    allow("TestCancellation", HoldCapacity, DryRunReservation, Unconditional, &["ec2:CancelCapacityReservation"]),
    allow("DescribeGroups", ReadGroups, Any, Unconditional, &[
        "autoscaling:DescribeAutoScalingGroups", "autoscaling:DescribeInstanceRefreshes",
        "autoscaling:DescribeScheduledActions", "autoscaling:DescribeLaunchConfigurations",
        "ec2:DescribeLaunchTemplateVersions",
        "elasticloadbalancing:DescribeTargetHealth", "elasticloadbalancing:DescribeInstanceHealth"]),
    allow("SuspendProcesses", SuspendGroups, Groups, Unconditional, &[
        "autoscaling:SuspendProcesses", "autoscaling:ResumeProcesses"]),
    allow("SendToInstances", Ssm, Instances, Unconditional, &["ssm:SendCommand"]),
    allow("SendDocuments", Ssm, Documents, Unconditional, &["ssm:SendCommand"]),
    allow("FollowCommands", Ssm, Any, Unconditional, &[
        "ssm:DescribeInstanceInformation", "ssm:ListCommands", "ssm:ListCommandInvocations", "ssm:CancelCommand"]),
];
