//! What a process knows about its own AWS account, credentials and clock.

use std::fmt;

use jiff::{SignedDuration, Timestamp};

use super::time::lasting;

/// The code of an EC2 call that was refused here, because the credentials belong to another account than the cluster.
pub const WRONG_ACCOUNT: &str = "WrongAccount";

/// The code of an EC2 call that was not sent, because no trusted CA signed the endpoint's certificate.
pub const UNTRUSTED_CERTIFICATE: &str = "UntrustedCertificate";

pub const USE_THE_ACCOUNT: &str = "set the cluster's `aws.profile` or `aws.role_arn`, or AWS_PROFILE, for the cluster's \
    account; change `aws_account` only if the cluster has moved";

pub const SET_THE_CLOCK: &str = "synchronize the clock, on Linux with `sudo timedatectl set-ntp true`";

/// A larger difference is an error of the clock. A `Date` header is exact only to a second, plus the response time.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    pub account: AwsAccount,
    pub credentials: CredentialsState,
    /// `None` if no response has had a `Date` header.
    pub clock: Option<ClockOffset>,
}

/// The IDs of the account that a cluster belongs to, and of the one that this process calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwsAccount {
    pub configured: Option<String>,
    pub found: Option<String>,
}

impl AwsAccount {
    /// Describes the difference, if both are known and differ.
    pub fn mismatch(&self) -> Option<String> {
        let configured = self.configured.as_ref()?;
        let found = self.found.as_ref()?;
        if configured == found {
            return None;
        }
        Some(format!("the credentials are for AWS account {found}, but the cluster belongs to {configured}"))
    }
}

/// Whether the AWS credentials will stay valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CredentialsState {
    /// They do not expire, are being renewed in time, or have an unknown expiry.
    #[default]
    NoKnownEnd,
    /// Nothing is known to replace them before this time.
    Expiring {
        at: Timestamp,
        remedy: String,
    },
    /// Their source keeps returning them, and may do so until they expire at this time.
    Cached {
        at: Timestamp,
        remedy: String,
    },
    RenewalFails {
        cause: String,
        remedy: String,
    },
}

/// The difference between this machine's clock and a server's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    /// Negative if this machine's clock is slow.
    pub ahead: SignedDuration,
    reference: &'static str,
}

impl ClockOffset {
    /// Compares `wall` with the present time of AWS, or else with that of a node, whose own clock may be wrong.
    pub fn of(wall: Timestamp, aws: Option<Timestamp>, node: Option<Timestamp>) -> Option<Self> {
        let (time, reference) = match (aws, node) {
            (Some(time), _) => (time, "AWS's"),
            (None, Some(time)) => (time, "a database node's"),
            (None, None) => return None,
        };
        Some(Self { ahead: wall.duration_since(time), reference })
    }

    pub fn is_excessive(&self) -> bool {
        self.ahead.abs() > CLOCK_TOLERANCE
    }
}

/// Completes the sentence "the clock is".
impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_excessive() {
            return write!(f, "within a minute of {}", self.reference);
        }

        // `lasting` rounds down to minutes from two minutes on, and would show two hours as 1 h 59 min.
        let rounding = SignedDuration::from_secs(if self.ahead.abs() < 2 * CLOCK_TOLERANCE { 0 } else { 30 });
        let direction = if self.ahead.is_negative() { "behind" } else { "ahead of" };
        write!(f, "{} {direction} {}", lasting((self.ahead.abs() + rounding).unsigned_abs()), self.reference)
    }
}
