//! Named faults for the command line.
//!
//! The fixed durations in this module are measured against the worker's timeouts, so the simulation speed does not
//! shorten them.

use std::time::Duration;

use super::ec2::architecture;
use crate::model::{Fault, WorldConfig};

/// How long EC2 has no capacity at all. This outlasts all retries before the worker sends an alert.
const NO_CAPACITY: Duration = Duration::from_mins(5);

/// How long EC2 rejects credentials. This outlasts the delay before the worker sends an alert.
const NO_CREDENTIALS: Duration = Duration::from_mins(3);

/// How long other voters freeze or their volumes hang. The worker considers the event store lost after 10 s without a
/// leader or a minute without an append.
const FROZEN: Duration = Duration::from_mins(2);

/// How long a volume stalls: long enough for writers to notice, but not for the event store to be considered lost.
const STALLED: Duration = Duration::from_secs(20);

/// The interval between flushes of a slow volume. It is so long that the deadline for executing an intent passes before
/// the intent is acknowledged.
const SLOW_FLUSH_INTERVAL: Duration = Duration::from_secs(12);

/// How long a volume stays slow. This covers an instance's stop plus one minute of late appends, after which the worker
/// considers the event store lost.
const SLOW_VOLUME: Duration = Duration::from_mins(4);

/// The time from an instance's `running` state until the worker selects the next node, as set by the worker's checks.
const NEXT_NODE_DELAY: Duration = Duration::from_secs(8);

/// The length of a hanging stop, as a multiple of a normal stop (45 s at speed 1): 20 minutes.
const HANGING_STOPS: u32 = 27;

/// The length of a slow boot, as a multiple of a normal boot (10 s at speed 1): two minutes.
const LATE_BOOTS: u32 = 12;

impl Fault {
    /// The names that [`Fault::by_name`] accepts, each with a description.
    pub const NAMES: &[(&str, &str)] = &[
        ("capacity", "EC2 never has capacity for the target type"),
        ("start-capacity", "the first two starts with the target type fail for lack of capacity"),
        (
            "falls-back-to-stopped",
            "the first voter's instance returns to stopped after it is started, once, for lack of capacity",
        ),
        ("capacity-both-ways", "EC2 has no capacity for any type for five minutes, beginning with the first start"),
        ("start-unsupported", "the zone does not support the target type"),
        ("quota", "the target type exceeds the account's vCPU quota"),
        ("kms", "no instance can start because the caller lacks permission to use the volumes' KMS key"),
        ("host-fault", "the first voter's instance fails to start twice with an internal EC2 error"),
        ("throttled", "EC2 throttles one call in five"),
        ("credentials-expire", "EC2 rejects all credentials for three minutes, beginning with the first stop"),
        ("stop-hangs", "the first voter's instance is stuck in stopping for 20 minutes (at speed 1)"),
        ("no-rejoin", "the first voter is unresponsive after its instance starts, until it is rebooted"),
        ("stays-silent", "the first voter is unresponsive for two minutes after it starts (at speed 1)"),
        ("exits-once", "the first voter's process exits with code 0 once after it rejoins"),
        ("data-lost", "the first voter restarts without its data because its volume is not mounted"),
        ("resign-ignored", "the first resign request returns 200 but has no effect"),
        ("leader-reelected", "the first leader that resigns is re-elected"),
        ("store-lost", "a second voter freezes when the first is stopped, so the event store has no leader"),
        (
            "store-hangs",
            "a second voter's volume hangs when the first voter is stopped; the event store has a leader but accepts no writes",
        ),
        (
            "store-slow",
            "a second voter's volume flushes only every 12 s after the first voter is stopped; the event store has a leader but acknowledges every write too late",
        ),
        (
            "store-stalls",
            "a second voter's volume hangs for 20 s when the first voter is stopped; the nodes look healthy but accept no writes",
        ),
        ("foreign-type", "an external change sets the first stopped instance to a third type"),
        ("foreign-stop", "an external change stops the first voter's instance just after it starts"),
        (
            "scheduled-stop",
            "AWS stops the last node's instance for a scheduled event while the next node is being updated",
        ),
    ];

    /// Former names, each with its replacement.
    pub const FORMER_NAMES: &[(&str, &str)] = &[
        ("start-capacity-forever", "capacity"),
        ("resigned-wins-again", "leader-reelected"),
        ("comes-back-empty", "data-lost"),
    ];

    /// Returns the replacement for a former name.
    pub fn renamed(name: &str) -> Option<&'static str> {
        Self::FORMER_NAMES.iter().find(|(former, _)| *former == name).map(|(_, now)| *now)
    }

    /// Returns the status with which a resize is expected to end under the named fault, and the reason. Assumes default
    /// options.
    pub fn ends(name: &str) -> &'static str {
        match name {
            "capacity" | "capacity-both-ways" => "failed InsufficientInstanceCapacity",
            "start-unsupported" => "failed Unsupported",
            "quota" => "failed VcpuLimitExceeded",
            "kms" => "parked instanceWillNotStart",
            "no-rejoin" => "parked nodeSilent",
            "data-lost" => "failed dataLost",
            "store-lost" | "store-hangs" | "store-slow" => "failed storeLost",
            "foreign-type" | "foreign-stop" => "paused",
            "scheduled-stop" => "parked replicaFailed",
            _ => "completed",
        }
    }

    /// Builds the named fault for a configuration and a resize to `target_type`. Returns `None` for an unknown name.
    pub fn by_name(name: &str, config: &WorldConfig, target_type: &str) -> Option<Fault> {
        let node = 0;
        let start = |code: &str, times| Fault::StartFails {
            instance_type: target_type.to_owned(),
            code: code.to_owned(),
            times,
        };
        let falls_back =
            |node, reason: &str, times| Fault::FallsBackToStopped { node, reason: reason.to_owned(), times };

        let fault = match Self::renamed(name).unwrap_or(name) {
            "capacity" => start("InsufficientInstanceCapacity", u32::MAX),
            "start-capacity" => start("InsufficientInstanceCapacity", 2),
            "falls-back-to-stopped" => falls_back(Some(node), "Server.InsufficientInstanceCapacity", 1),
            "capacity-both-ways" => {
                Fault::EveryStartFails { code: "InsufficientInstanceCapacity".to_owned(), for_: NO_CAPACITY }
            }
            "start-unsupported" => start("Unsupported", u32::MAX),
            "quota" => start("VcpuLimitExceeded", u32::MAX),
            "kms" => falls_back(None, "Client.InternalError", u32::MAX),
            "host-fault" => falls_back(Some(node), "Server.InternalError", 2),
            "throttled" => Fault::Throttled { percent: 20 },
            "credentials-expire" => Fault::CredentialsExpire { for_: NO_CREDENTIALS },
            "stop-hangs" => Fault::StopHangs { node, for_: config.ec2_stop * HANGING_STOPS },
            "no-rejoin" => Fault::StaysSilent { node, for_: None },
            "stays-silent" => Fault::StaysSilent { node, for_: Some(config.boot * LATE_BOOTS) },
            "exits-once" => Fault::ExitsOnceAfterRejoining { node },
            "data-lost" => Fault::ComesBackEmpty { node },
            "resign-ignored" => Fault::ResignationsIgnored { times: 1 },
            "leader-reelected" => Fault::ResignedLeaderWinsAgain { times: 1 },
            "store-lost" => Fault::OthersFreeze { for_: FROZEN },
            "store-hangs" => Fault::OthersVolumesHang { for_: FROZEN },
            "store-stalls" => Fault::OthersVolumesHang { for_: STALLED },
            "store-slow" => Fault::OthersVolumesCrawl { every: SLOW_FLUSH_INTERVAL, for_: SLOW_VOLUME },
            "foreign-type" => Fault::SomebodyChangesType { to: third_type(config, target_type) },
            "foreign-stop" => Fault::SomebodyStops {
                node,
                reason: "Client.UserInitiatedShutdown".to_owned(),
                after: Duration::from_secs(1),
            },
            "scheduled-stop" => Fault::SomebodyStops {
                node: (config.voters + config.replicas).saturating_sub(1),
                reason: "Server.ScheduledStop".to_owned(),
                after: config.ec2_start * 2 + NEXT_NODE_DELAY,
            },
            _ => return None,
        };
        Some(fault)
    }
}

/// Returns a compatible type that is neither the original nor the target, or the original if none is offered.
fn third_type(config: &WorldConfig, target_type: &str) -> String {
    let original = &config.instance_type;
    let original_architecture = architecture(config, original);
    for (name, architecture) in &config.offered_types {
        if name != original && name != target_type && Some(architecture.as_str()) == original_architecture {
            return name.clone();
        }
    }
    original.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::tests::config;

    #[test]
    fn every_name_resolves_and_former_names_match_their_replacements() {
        let by_name = |name| Fault::by_name(name, &config(1), "m6i.xlarge");
        for (name, _) in Fault::NAMES {
            assert!(by_name(name).is_some(), "{name}");
        }
        for (former, now) in Fault::FORMER_NAMES {
            assert!(Fault::NAMES.iter().any(|(name, _)| name == now), "{now}");
            assert!(!Fault::NAMES.iter().any(|(name, _)| name == former), "{former}");
            assert_eq!(by_name(former), by_name(now));
        }
        assert_eq!(by_name("no such fault"), None);
    }
}
