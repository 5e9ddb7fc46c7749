//! EC2 error codes and state reasons: how to handle each, and what it means. The module uses no AWS SDK types, so the
//! simulator, the decision logic and the adapter share it. `docs/troubleshooting.md` covers every code.

use super::instance::Instance;

/// How to handle an EC2 error. The class depends on the error code, never on the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallClass {
    /// A transient error without effect, such as throttling or an instance that is not visible yet. Retry the call.
    Retry,
    /// A server error, or no readable response. The call may have taken effect.
    Unknown,
    /// The instance is in the wrong state for the call. Describe it again and wait.
    Wait,
    /// EC2 has no capacity for the type. Capacity may become available, or another type may work.
    Capacity,
    /// The call will not succeed with these arguments.
    Terminal,
    /// The call is not authorized. An operator must grant the permission.
    Denied,
    /// The credentials are missing, expired or invalid. Every call fails this way until they are renewed.
    Unauthenticated,
}

macro_rules! codes {
    ($( $class:ident: $($code:literal)* ; )*) => { &[$($( ($code, CallClass::$class), )*)*] };
}

/// All known codes: API errors, instance state reasons (these contain a dot), and this program's own codes for calls
/// without a response.
pub const CODES: &[(&str, CallClass)] = codes! {
    Retry: "RequestLimitExceeded" "Throttling" "ThrottlingException" "ThrottledException" "RequestThrottled"
        "RequestThrottledException" "EC2ThrottledException" "TooManyRequestsException" "SlowDown"
        "BandwidthLimitExceeded"
        "PriorRequestNotComplete" "TransactionInProgressException" "Server.InternalError" "RequestTimeTooSkewed"
        "startDidNotHappen"
        // Another client is changing the same instance's tags.
        "ConcurrentTagAccess"
        // EC2 is eventually consistent, so one "not found" does not prove that an instance is gone.
        "InvalidInstanceID.NotFound";
    Unknown: "InternalError" "InternalFailure" "InternalServerError" "InternalException" "ServerInternal"
        "ServiceUnavailable"
        "ServiceUnavailableException" "Unavailable" "RequestTimeout" "RequestTimeoutException" "Timeout" "Unreachable"
        "Unreadable" "NoCode";
    Wait: "IncorrectInstanceState" "InvalidInstanceState" "IncorrectState" "IncorrectSpotRequestState"
        "ResourceNotReady";
    Capacity: "InsufficientInstanceCapacity" "Server.InsufficientInstanceCapacity" "InsufficientCapacity"
        "InsufficientCapacityOnHost"
        "InsufficientHostCapacity" "InsufficientReservedInstanceCapacity" "UnfulfillableCapacity"
        "InsufficientAddressCapacity"
        "ReservationCapacityExceeded";
    Denied: "UnauthorizedOperation" "AccessDenied" "AccessDeniedException" "NotAuthorized"
        // The account owner must resolve these with AWS.
        "OptInRequired" "PendingVerification" "Blocked";
    Unauthenticated: "AuthFailure" "ExpiredToken" "ExpiredTokenException" "RequestExpired" "InvalidClientTokenId"
        "InvalidAccessKeyId"
        "UnrecognizedClientException" "SignatureDoesNotMatch" "IncompleteSignature" "MissingAuthenticationToken"
        "NoCredentials" "NoRegion" "WrongAccount" "UntrustedCertificate";
    // Unlisted codes are terminal too. These are the ones that were considered explicitly.
    Terminal: "VcpuLimitExceeded" "InstanceLimitExceeded" "MaxSpotInstanceCountExceeded"
        "InsufficientFreeAddressesInSubnet" "Unsupported"
        "UnsupportedOperation" "InvalidParameterValue" "InvalidParameterCombination" "InvalidInstanceAttributeValue"
        "InvalidInstanceType"
        "InvalidInstanceID.Malformed" "OperationNotPermitted" "InvalidHostState" "AttachmentLimitExceeded"
        "TagLimitExceeded"
        "TagPolicyViolation" "DryRunOperation" "typeNotModified" "Client.InternalError" "Client.VolumeLimitExceeded"
        "Client.InvalidSnapshot.NotFound" "Client.InvalidKMSKey.InvalidState";
};

/// The state reasons of a stopped or terminated instance, with their causes. Only CloudTrail identifies the user.
pub const STOPPED_BY: &[(&str, &str)] = &[
    ("Client.UserInitiatedShutdown", "a user or role in the account stopped it through the API or the console"),
    ("Client.UserInitiatedHibernate", "a user or role in the account hibernated it"),
    ("Client.InstanceInitiatedShutdown", "its operating system was shut down"),
    (
        "Client.InstanceTerminated",
        "it was terminated by instanceInitiatedShutdownBehavior or by software on the instance",
    ),
    ("Server.ScheduledStop", "AWS stopped it for a scheduled event"),
    ("Server.SpotInstanceShutdown", "AWS reclaimed the Spot Instance"),
    ("Server.SpotInstanceTermination", "AWS reclaimed the Spot Instance"),
];

/// The codes of failed starts, as (code, explanation, remedy). A code has a remedy only if the start would fail with
/// every other type too.
const START_FAILURES: &[(&str, &str, Option<&str>)] = &[
    (
        "Client.InternalError",
        "the caller probably lacks permission to use the KMS key of the instance's volumes",
        Some("allow the worker's role to use that key, also in the key policy, and make sure that the key is enabled"),
    ),
    (
        "Client.InvalidKMSKey.InvalidState",
        "the KMS key of the instance's volumes is disabled, or the caller may not use it",
        Some("allow the worker's role to use that key, also in the key policy, and make sure that the key is enabled"),
    ),
    (
        "Client.VolumeLimitExceeded",
        "the account's EBS volume quota is exceeded",
        Some("raise the quota, or delete unused volumes"),
    ),
    (
        "Client.InvalidSnapshot.NotFound",
        "the snapshot of one of the volumes no longer exists",
        Some("check the instance's volumes, and replace the one that cannot be attached"),
    ),
    ("VcpuLimitExceeded", "this type would exceed the account's vCPU quota", None),
    ("InstanceLimitExceeded", "the account's instance quota for this type is exceeded", None),
    ("Unsupported", "the Availability Zone does not support this type, or not with this instance's settings", None),
    (
        "InsufficientFreeAddressesInSubnet",
        "the subnet has no free IP address",
        Some("free an IP address in the subnet"),
    ),
    ("startDidNotHappen", "EC2 accepted the start, but the instance is still stopped", None),
    (
        "OptInRequired",
        "the account must accept the terms of the image's product",
        Some("accept them in AWS Marketplace, with the account that owns the instance"),
    ),
    (
        "PendingVerification",
        "AWS is still verifying the account",
        Some("wait for the email from AWS, or open a case with AWS Support"),
    ),
    ("Blocked", "AWS has blocked the account", Some("open a case with AWS Support")),
];

/// Explains the code of a failed start. Returns `None` for an unknown code.
fn explain_start_failure(code: &str) -> Option<&'static str> {
    if let Some((_, meaning, _)) = START_FAILURES.iter().find(|(known, ..)| *known == code) {
        return Some(meaning);
    }
    match classify(code) {
        CallClass::Capacity => Some("EC2 currently has no capacity for this type in the Availability Zone"),
        // A failed type change is also recorded as a failed start.
        CallClass::Denied => Some("the caller lacks permission to change the instance's type or to start it"),
        CallClass::Retry if code.starts_with("Server.") => Some("an internal EC2 error occurred"),
        CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Terminal | CallClass::Unauthenticated => {
            None
        }
    }
}

/// Formats the code of a failed start, with an explanation if there is one.
pub fn why_no_start(code: &str) -> String {
    match explain_start_failure(code) {
        Some(meaning) => format!("{meaning} ({code})"),
        None => code.to_owned(),
    }
}

/// The remedy for a failed start, if the start would fail with every other type too.
pub fn repair_of_start(code: &str) -> Option<&'static str> {
    if let Some((.., Some(remedy))) = START_FAILURES.iter().find(|(known, ..)| *known == code) {
        return Some(remedy);
    }
    if classify(code) == CallClass::Denied {
        return Some("grant the worker's role ec2:StartInstances on this instance");
    }
    None
}

/// Classifies a code. An unlisted `Server.` state reason has the class of the API error with the same name. Any other
/// unlisted code is [`CallClass::Terminal`], because retrying an unknown error is unlikely to help.
pub fn classify(code: &str) -> CallClass {
    let listed = |code: &str| CODES.iter().find(|(known, _)| *known == code).map(|(_, class)| *class);
    if let Some(class) = listed(code) {
        return class;
    }
    code.strip_prefix("Server.").and_then(listed).unwrap_or(CallClass::Terminal)
}

/// Formats `code: message`, without the encoded authorization details and with at most 400 characters of the message.
pub fn in_its_words(code: &str, message: &str) -> String {
    match readable_message(code, message) {
        Some(message) => format!("{code}: {message}"),
        None => code.to_owned(),
    }
}

/// The first 400 characters of an error message, without the encoded authorization details. Returns `None` if the
/// message adds nothing to the code.
pub(crate) fn readable_message(code: &str, message: &str) -> Option<String> {
    let readable = message.split("Encoded authorization failure message").next().unwrap_or_default().trim();
    let shortened: String = readable.chars().take(400).collect();
    if shortened.is_empty() || shortened == code {
        return None;
    }
    Some(shortened)
}

/// Whether the code means that EC2 has no capacity for the type.
pub fn lacks_capacity(code: &str) -> bool {
    classify(code) == CallClass::Capacity
}

/// Whether the code means that the caller lacks a permission. Denials of the whole account have remedies of their own.
pub(crate) fn lacks_permission(code: &str) -> bool {
    classify(code) == CallClass::Denied && account_remedy(code).is_none()
}

/// The codes with which AWS denies a whole account, so that no permission helps. Each has its remedy.
pub(crate) fn account_denials() -> impl Iterator<Item = (&'static str, &'static str)> {
    let denials = START_FAILURES.iter().filter(|(code, ..)| classify(code) == CallClass::Denied);
    denials.filter_map(|(code, _, remedy)| Some((*code, (*remedy)?)))
}

/// The remedy for one of those codes.
pub fn account_remedy(code: &str) -> Option<&'static str> {
    account_denials().find(|(known, _)| *known == code).map(|(_, remedy)| remedy)
}

/// Whether the error is transient, that is, may clear without intervention.
pub fn may_pass(code: &str) -> bool {
    match classify(code) {
        CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity => true,
        CallClass::Terminal | CallClass::Denied | CallClass::Unauthenticated => false,
    }
}

/// Describes what stopped an instance, based on its state reason.
pub fn stopped_by(reason: &str) -> Option<&'static str> {
    STOPPED_BY.iter().find(|(code, _)| *code == reason).map(|(_, cause)| *cause)
}

/// Describes the state of an instance that was stopped externally, with everything that EC2 reports about the cause.
pub fn attributed(instance: &Instance) -> String {
    let reason = instance.state_reason.as_deref();
    let cause = reason.and_then(stopped_by).unwrap_or("EC2 does not report the cause");
    let details: Vec<&str> = [reason, instance.transition_reason.as_deref()].into_iter().flatten().collect();
    let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join("; ")) };
    format!("{}: {cause}{details}", instance.state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::instance::tests::stopped_instance;
    use std::collections::BTreeSet;

    #[test]
    fn codes_are_unique_and_unlisted_ones_are_terminal() {
        let names: Vec<&str> = CODES.iter().map(|(c, _)| *c).chain(STOPPED_BY.iter().map(|(c, _)| *c)).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        for unknown in ["SomethingNew", "", "incorrectinstancestate", "Client.InsufficientInstanceCapacity"] {
            assert_eq!(classify(unknown), CallClass::Terminal, "{unknown}");
        }
        assert_eq!(classify("Server.InsufficientHostCapacity"), CallClass::Capacity);
        // Despite the similar names, the first means an unusable KMS key and the second a fault in EC2.
        assert_eq!(
            (classify("Client.InternalError"), classify("InternalError")),
            (CallClass::Terminal, CallClass::Unknown)
        );
    }

    #[test]
    fn start_failures_are_explained_and_have_a_remedy_if_no_type_would_start() {
        let key =
            "the caller probably lacks permission to use the KMS key of the instance's volumes (Client.InternalError)";
        assert_eq!(why_no_start("Client.InternalError"), key);
        assert!(
            START_FAILURES.iter().all(|(code, ..)| CODES.iter().any(|(known, _)| known == code)),
            "every code is in CODES"
        );
        let repaired =
            ["Client.InternalError", "UnauthorizedOperation", "InsufficientInstanceCapacity", "SomethingNew"]
                .map(|code| repair_of_start(code).is_some());
        assert_eq!(repaired, [true, true, false, false]);
        assert_eq!(repair_of_start("Client.InvalidKMSKey.InvalidState"), repair_of_start("Client.InternalError"));
        assert_eq!(why_no_start("SomethingNew"), "SomethingNew");
    }

    #[test]
    fn error_messages_omit_encoded_details() {
        let denied = "You are not authorized to perform this operation. Encoded authorization failure message: 4GIOHlTkIaWHQD0Q0m6X";
        let formatted = ["", "X", "Accept the terms.", denied].map(|message| in_its_words("X", message));
        assert_eq!(
            formatted,
            ["X", "X", "X: Accept the terms.", "X: You are not authorized to perform this operation."]
        );
    }

    #[test]
    fn transient_errors_are_recognised() {
        for code in ["RequestLimitExceeded", "InternalError", "InsufficientInstanceCapacity", "IncorrectInstanceState"]
        {
            assert!(may_pass(code), "{code}");
        }
        for code in ["UnauthorizedOperation", "AuthFailure", "Unsupported", "SomethingNew"] {
            assert!(!may_pass(code), "{code}");
        }
        let lacking = ["InsufficientInstanceCapacity", "VcpuLimitExceeded", "InternalError"].map(lacks_capacity);
        assert_eq!(lacking, [true, false, false]);
    }

    #[test]
    fn an_external_stop_is_described_by_its_state_reason() {
        for (code, cause) in STOPPED_BY {
            assert_eq!(stopped_by(code), Some(*cause), "{code}");
        }
        assert_eq!(stopped_by("Server.InternalError"), None);
        let described = |reason: Option<&str>, transition: Option<&str>| {
            attributed(&Instance {
                state_reason: reason.map(str::to_owned),
                transition_reason: transition.map(str::to_owned),
                ..stopped_instance()
            })
        };
        assert_eq!(described(None, None), "stopped: EC2 does not report the cause");
        assert_eq!(
            described(Some("Server.ScheduledStop"), Some("at night")),
            "stopped: AWS stopped it for a scheduled event (Server.ScheduledStop; at night)"
        );
        assert_eq!(described(Some("New.Reason"), None), "stopped: EC2 does not report the cause (New.Reason)");
    }
}
