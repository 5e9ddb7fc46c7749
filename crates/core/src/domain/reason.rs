//! The reason codes: why a request or command is refused, why an update waits, parks or fails, and what a notice is about.
//!
//! Streams store them and scripts match on them, so a code's text never changes. EC2's codes are in [`super::ec2`].
//!
//! Each row gives two constants. `Code::NAME` creates a check, rejection, wait, park, failure, warning or notice.
//! `reason::NAME` is its text, for comparison with stored events.

/// A code from the table. The field is private, so a code that the table lacks does not compile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(&'static str);

impl Code {
    pub const fn as_str(self) -> &'static str {
        self.0
    }

    /// Whether a delay with this code lasts as long as a task, hook or restart does, which may rightly be hours.
    pub(crate) fn is_work_in_progress(self) -> bool {
        matches!(self, Self::TASK_RUNS | Self::HOOK_RUNS | Self::RESTART_AWAITED | Self::SCAVENGE_RUNNING)
    }
}

impl From<Code> for String {
    fn from(code: Code) -> Self {
        code.0.to_owned()
    }
}

macro_rules! reasons {
    (
        [updates] $($(#[$doc:meta])* $name:ident = $text:literal,)*
        [waits] $(#[doc = $wait_doc:literal] $wait:ident = $wait_text:literal,)*
        [reports] $(#[doc = $report_doc:literal] $report:ident = $report_text:literal,)*
        [requests] $($request:ident = $request_text:literal,)*
    ) => {
        /// The codes that `docs/troubleshooting.md` explains.
        pub const OF_UPDATES: &[&str] = &[$($name,)* $($wait,)* $($report,)*];
        /// Those of them that name a wait which clears by itself, each with its meaning.
        pub const OF_WAITS: &[(&str, &str)] = &[$(($wait, $wait_doc)),*];
        /// Those that only report what has happened.
        pub const OF_REPORTS: &[(&str, &str)] = &[$(($report, $report_doc)),*];
        /// The other codes of checks, rejections and refused waivers, which `docs/reference/checks.md` explains.
        pub const OF_REQUESTS: &[&str] = &[$($request),*];

        reasons! {
            $($(#[$doc])* $name = $text,)*
            $(#[doc = $wait_doc] $wait = $wait_text,)*
            $(#[doc = $report_doc] $report = $report_text,)*
            $($request = $request_text,)*
        }
    };
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        $($(#[$doc])* pub const $name: &str = $text;)*

        impl Code {
            $($(#[$doc])* pub const $name: Self = Self($name);)*

            /// The code with this stored text. A text that is listed twice does not compile.
            #[deny(unreachable_patterns)]
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($name => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

reasons! {
    [updates]
    ADMISSION_REFUSED = "admissionRefused",
    AGREEMENT_AWAITED = "agreementAwaited",
    ALREADY_PAUSED = "alreadyPaused",
    /// The code for an update at an approval gate.
    APPROVAL_AWAITED = "approvalAwaited",
    ASKED_TOO_EARLY = "askedTooEarly",
    AUTO_SCALING_LEAVING = "autoScalingLeaving",
    AWS_ACCOUNT_DIFFERS = "awsAccountDiffers",
    BAD_REQUEST = "badRequest",
    /// Update failure: the canary failed as the leader.
    CANARY_FAILED = "canaryFailed",
    /// The wanted voter has won none of the elections that a canary may cause.
    CANARY_NOT_ELECTED = "canaryNotElected",
    /// The probe that a canary needs cannot write.
    CANARY_NOT_MEASURED = "canaryNotMeasured",
    /// A canary has failed, and cannot resign safely.
    CANARY_STILL_LEADS = "canaryStillLeads",
    CAPACITY_NOT_HELD = "capacityNotHeld",
    CAPACITY_NOT_RELEASED = "capacityNotReleased",
    /// Park code: the current node does not catch up.
    CATCH_UP_STALLED = "catchUpStalled",
    CATCH_UP_TAKES_LONG = "catchUpTakesLong",
    /// Update failure: the update was cancelled while an unreachable voter kept it from confirming a catch-up.
    CATCH_UP_UNCONFIRMED = "catchUpUnconfirmed",
    /// Check and park code: the worker's clock is wrong.
    CLOCK_DIFFERS = "clockDiffers",
    /// Check and park code: the update belongs to another cluster with the same name.
    CLUSTER_DIFFERS = "clusterDiffers",
    /// Park code: a voter runs with another `ClusterSize` than the plan has.
    CLUSTER_SIZE_DIFFERS = "clusterSizeDiffers",
    /// Park code: the worker cannot tell whether the update belongs to its cluster.
    CLUSTER_UNCONFIRMED = "clusterUnconfirmed",
    COMMAND_UNKNOWN = "commandUnknown",
    CONSUMERS_MISSING = "consumersMissing",
    /// Park code: the worker's AWS credentials may expire before the next node is back.
    CREDENTIALS_EXPIRING = "credentialsExpiring",
    CREDENTIALS_REFUSED = "credentialsRefused",
    DATA_LOST = "dataLost",
    /// The update ended, and no operator has reviewed a node whose data could not be verified.
    DATA_UNKNOWN = "dataUnknown",
    DESCRIBING_INSTANCES = "describingInstances",
    /// A node lost its data in an earlier update, and no operator has reviewed that.
    EARLIER_DATA_LOSS = "earlierDataLoss",
    /// Check and park code: an earlier update could not verify a node's data, and no operator has reviewed that.
    EARLIER_DATA_UNKNOWN = "earlierDataUnknown",
    EC2_REFUSED = "ec2Refused",
    EC2_UNANSWERED = "ec2Unanswered",
    ENDED = "ended",
    FAILURES_IN_A_ROW = "failuresInARow",
    FENCED_BY_ANOTHER = "fencedByAnother",
    FENCE_MISSING = "fenceMissing",
    FENCE_NOT_WRITTEN = "fenceNotWritten",
    FOREIGN_CHANGE = "foreignChange",
    FROZEN = "frozen",
    GROUP_NOT_RESUMED = "groupNotResumed",
    GROUP_NOT_SUSPENDED = "groupNotSuspended",
    GROUP_SUSPENSION_LIFTED = "groupSuspensionLifted",
    HEALTH_AWAITED = "healthAwaited",
    /// Park code: a node failed, and the update is on hold until an operator decides.
    HELD_AFTER_FAILURE = "heldAfterFailure",
    HELD_STOPPED = "heldStopped",
    HISTORY_ILLEGAL = "historyIllegal",
    HOOKS_MISSING = "hooksMissing",
    HOOK_FAILED = "hookFailed",
    HOOK_SKIPPED = "hookSkipped",
    INSTANCE_FORGOTTEN = "instanceForgotten",
    INSTANCE_NOT_THE_NODES = "instanceNotTheNodes",
    INSTANCE_STARTED = "instanceStarted",
    INSTANCE_STARTS_NOT = "instanceStartsNot",
    INSTANCE_STOPPED = "instanceStopped",
    INSTANCE_STOPS_NOT = "instanceStopsNot",
    INSTANCE_TERMINATED = "instanceTerminated",
    INSTANCE_TYPE = "instanceType",
    INSTANCE_UNSEEN = "instanceUnseen",
    /// Park code: the instance cannot be started with any type. The park lasts through the retries.
    INSTANCE_WILL_NOT_START = "instanceWillNotStart",
    /// Failure code: the node is still the leader after the last resignation.
    LEADER_DOES_NOT_RESIGN = "leaderDoesNotResign",
    /// The code for an update that ended with a node down, if it has no failure code.
    LEFT_DOWN = "leftDown",
    /// The update ended with a leader whose priority is lower than another voter's.
    LOW_PRIORITY_LEADER = "lowPriorityLeader",
    MISSING_MEMBER = "missingMember",
    NODE_KEEPS_ENDING = "nodeKeepsEnding",
    NODE_LET_GO = "nodeLetGo",
    NODE_NOT_REACHED = "nodeNotReached",
    NODE_NOT_READY = "nodeNotReady",
    /// Wait and park code: the instance is running, but the node is not responding.
    NODE_SILENT = "nodeSilent",
    NODE_TIMED_OUT = "nodeTimedOut",
    NODE_UNREACHABLE = "nodeUnreachable",
    NOTHING_TO_APPROVE = "nothingToApprove",
    NOTHING_TO_RETRY = "nothingToRetry",
    NOTHING_TO_ROLL_BACK = "nothingToRollBack",
    NOT_PAUSED = "notPaused",
    NOT_PLANNED = "notPlanned",
    NOT_RESERVED = "notReserved",
    NOT_WATCHED = "notWatched",
    NO_LEADER = "noLeader",
    NO_REQUEST = "noRequest",
    NO_WORKER = "noWorker",
    OTHER_INSTANCE_OFF = "otherInstanceOff",
    OTHER_INSTANCE_TERMINATED = "otherInstanceTerminated",
    OUTCOME_UNKNOWN = "outcomeUnknown",
    OUT_OF_SERVICE = "outOfService",
    /// Wait and park code: this worker cannot continue, because it runs on the next node's instance.
    OWN_MACHINE = "ownMachine",
    PAUSED = "paused",
    /// Park and warning code: a restarted node denies its peers' calls, or they deny its own.
    PEER_CALLS_DENIED = "peerCallsDenied",
    PRIORITY_LOST = "priorityLost",
    /// Failure code: the leader's priority could not be lowered.
    PRIORITY_NOT_LOWERED = "priorityNotLowered",
    /// Park code: the node's original priority cannot be restored.
    PRIORITY_NOT_RESTORED = "priorityNotRestored",
    PROJECTIONS_MISSING = "projectionsMissing",
    PROJECTIONS_STOPPED = "projectionsStopped",
    /// A preflight check and a warning: a stop releases an automatic public address.
    PUBLIC_ADDRESS = "publicAddress",
    QUORUM_LOST = "quorumLost",
    REPLICA_DOWN = "replicaDown",
    REPLICA_FAILED = "replicaFailed",
    /// Check, warning and node outcome: the update goes without a read-only replica. This fails only a scavenge.
    REPLICA_LEFT_OUT = "replicaLeftOut",
    REQUEST_QUEUED = "requestQueued",
    RESTART_AWAITED = "restartAwaited",
    RESTART_NOT_SEEN = "restartNotSeen",
    ROLL_BACK_FAILED = "rollBackFailed",
    /// A preflight check and a warning: a scavenge leaves deleted data on an archiver.
    SCAVENGE_ARCHIVER = "scavengeArchiver",
    SCAVENGE_LEFT_RUNNING = "scavengeLeftRunning",
    SCAVENGE_RUNNING = "scavengeRunning",
    SCAVENGE_UNVERIFIED = "scavengeUnverified",
    SECOND_REQUEST = "secondRequest",
    /// `ForeignChangeSeen::what` and warning code: a licensed node rejoined without a valid license. The update pauses.
    SERVER_LICENSE = "serverLicense",
    SERVER_VERSION = "serverVersion",
    START_DID_NOT_HAPPEN = "startDidNotHappen",
    START_FAILED = "startFailed",
    /// No worker was assigned to a booking within its limit.
    START_MISSED = "startMissed",
    STOP_REFUSED = "stopRefused",
    STOP_UNRESOLVED = "stopUnresolved",
    STORE_AWAY = "storeAway",
    STORE_LOST = "storeLost",
    STORE_NOT_INITIALISED = "storeNotInitialised",
    STORE_OPEN = "storeOpen",
    /// Error code: the call was never made, because the event store acknowledged every intent too late.
    STORE_SLOW = "storeSlow",
    TAG_NOT_REMOVED = "tagNotRemoved",
    TAG_REMOVED = "tagRemoved",
    TASK_FAILED = "taskFailed",
    TLS_FAILED = "tlsFailed",
    TOO_FEW_VOTERS = "tooFewVoters",
    TYPE_NOT_MODIFIED = "typeNotModified",
    /// Error code: the outcome of the call is still unknown after the last attempt.
    UNANSWERED = "unanswered",
    /// Failure code: the cluster's membership no longer matches the plan.
    UNEXPECTED_MEMBER = "unexpectedMember",
    /// Park code: a voter outside the plan leads, so the current node's lag cannot be measured.
    UNPLANNED_LEADER = "unplannedLeader",
    UNREADABLE = "unreadable",
    VOTER_DOWN = "voterDown",
    VOTER_LOST = "voterLost",
    VOTER_NOT_READY = "voterNotReady",
    VOTER_RESTARTED = "voterRestarted",
    /// The next node is a voter whose instance has just been started from outside the update.
    VOTER_STARTING = "voterStarting",
    WAITS_FOR_ROOM = "waitsForRoom",
    WAITS_FOR_SUPERSEDED = "waitsForSuperseded",
    WORKER_KEEPS_ENDING = "workerKeepsEnding",
    WORKLOADS_AWAITED = "workloadsAwaited",
    WORKLOADS_NOT_VERIFIED = "workloadsNotVerified",
    WRITES_NOT_MEASURED = "writesNotMeasured",
    WRITE_GAP = "writeGap",

    [waits]
    /// The server has not responded yet.
    ANSWER_AWAITED = "answerAwaited",
    /// The worker is selecting the next node.
    BETWEEN_NODES = "betweenNodes",
    /// Most voters say that the node is the leader.
    CALLED_LEADER = "calledLeader",
    /// A call was not made in time, and is retried.
    CALLED_OFF = "calledOff",
    /// A canary is under way.
    CANARY = "canary",
    /// A cancellation is under way.
    CANCELLING = "cancelling",
    /// EC2 recently lacked capacity in the next node's zone.
    CAPACITY_AWAITED = "capacityAwaited",
    /// The worker waits for the node to catch up.
    CATCH_UP_AWAITED = "catchUpAwaited",
    /// The node is replicating what it missed.
    CATCHING_UP = "catchingUp",
    /// The server has not reported its disk yet.
    DISK_AWAITED = "diskAwaited",
    /// The update waits between two nodes, for `--dwell`.
    DWELLING = "dwelling",
    /// Another leader is being elected.
    ELECTION_AWAITED = "electionAwaited",
    /// EC2 has not confirmed that the instance has the fencing tag.
    FENCE_UNSEEN = "fenceUnseen",
    /// Something else is stopping or starting an instance.
    FOREIGN_STOP_SETTLING = "foreignStopSettling",
    /// Another worker has the update.
    HELD_BY_ANOTHER = "heldByAnother",
    /// A hook is running.
    HOOK_RUNS = "hookRuns",
    /// EC2 reports that the instance is starting.
    INSTANCE_STARTING = "instanceStarting",
    /// EC2 reports that the instance is stopping.
    INSTANCE_STOPPING = "instanceStopping",
    /// The last check before a call has blocked it.
    LAST_LOOK_OBJECTS = "lastLookObjects",
    /// The node is still the leader.
    LEADS = "leads",
    /// A licensed node has caught up, but has not reported a valid license yet.
    LICENSE_AWAITED = "licenseAwaited",
    /// The worker already runs its maximum of updates.
    NO_FREE_HAND = "noFreeHand",
    /// The node is booting.
    NODE_BOOTING = "nodeBooting",
    /// A node has refused a request.
    NODE_REFUSED = "nodeRefused",
    /// A node has not confirmed a request.
    NODE_UNANSWERED = "nodeUnanswered",
    /// No worker has taken the update yet.
    NOT_ASSIGNED = "notAssigned",
    /// The update waits for its start time.
    NOT_BEFORE = "notBefore",
    /// The update has ended, and the worker retries releasing its cluster.
    NOT_RELEASED = "notReleased",
    /// No node is left to update.
    NOTHING_LEFT = "nothingLeft",
    /// The restarted node is watched for up to 30 s, until calls to and from its peers have succeeded.
    PEER_CALL_AWAITED = "peerCallAwaited",
    /// An election priority is being set.
    PRIORITY_AWAITED = "priorityAwaited",
    /// EC2 has not confirmed a reboot.
    REBOOT_UNRESOLVED = "rebootUnresolved",
    /// The leader is resigning.
    RESIGNATION_AWAITED = "resignationAwaited",
    /// A rollback is under way.
    ROLLING_BACK = "rollingBack",
    /// The checks before a call are running.
    SAFE_TO_STOP_AWAITED = "safeToStopAwaited",
    /// The worker waits for the instance to start.
    START_AWAITED = "startAwaited",
    /// The worker waits for the instance to stop.
    STOP_AWAITED = "stopAwaited",
    /// The update must not stop the node now.
    STOP_CALLED_OFF = "stopCalledOff",
    /// The event store has not acknowledged the next step.
    STORE_AWAITED = "storeAwaited",
    /// The worker is planning.
    SURVEYING = "surveying",
    /// EC2 does not show the fencing tag, or its removal, yet.
    TAG_AWAITED = "tagAwaited",
    /// EC2 has not confirmed a change of the fencing tag.
    TAG_UNRESOLVED = "tagUnresolved",
    /// A reboot, command or scavenge is under way.
    TASK_RUNS = "taskRuns",
    /// A new worker waits for its predecessor's last call to take effect.
    TOOK_OVER = "tookOver",
    /// The instance's type is being changed.
    TYPE_AWAITED = "typeAwaited",
    /// The update waits for its maintenance window.
    WINDOW_CLOSED = "windowClosed",

    [reports]
    /// The canary has passed.
    CANARY_PASSED = "canaryPassed",
    /// The canary has no verdict.
    CANARY_UNDECIDED = "canaryUndecided",
    /// A cancellation has ended the update, or a node's part of it.
    CANCELLED = "cancelled",
    /// The update still has a billed reservation.
    CAPACITY_RESERVED = "capacityReserved",
    /// The time up to which a scavenge erases deleted events.
    ERASURE_CUT_OFF = "erasureCutOff",
    /// The request has unknown fields.
    FIELDS_IGNORED = "fieldsIgnored",
    /// The update still has an Auto Scaling group suspended.
    GROUP_SUSPENDED = "groupSuspended",
    /// A reboot was skipped, because the instance was not running.
    INSTANCE_NOT_RUNNING = "instanceNotRunning",
    /// A task has an unknown outcome. It runs again, with the same run ID, if the update continues.
    INTERRUPTED = "interrupted",
    /// Another update has rolled this resize back, or changed its types again.
    LATER_UPDATE = "laterUpdate",
    /// A reboot was skipped, because the node responded again.
    NODE_ANSWERS = "nodeAnswers",
    /// The update still has a node selected.
    NODE_KEPT = "nodeKept",
    /// A task did not start. It runs if the update continues.
    NOT_BEGUN = "notBegun",
    /// A member was down, or the quorum was lost, during the update.
    OUTAGE = "outage",
    /// A task was suspended. It runs again if the update continues.
    PUT_OFF = "putOff",
    /// A rollback has ended the update, or a node's part of it.
    ROLLED_BACK = "rolledBack",
    /// The node runs another server version, as expected.
    SERVER_UPGRADED = "serverUpgraded",
    /// The disk space that a scavenge has reclaimed.
    SPACE_RECLAIMED = "spaceReclaimed",
    /// EC2 has refused a stop.
    STOP_NOT_DONE = "stopNotDone",
    /// The worker has aborted a stop.
    TURNED_BACK = "turnedBack",

    [requests]
    ALREADY_BOOKED = "alreadyBooked",
    ARCHITECTURE_DIFFERS = "architectureDiffers",
    AUTO_SCALING_GROUP = "autoScalingGroup",
    AUTO_SCALING_HEALTH = "autoScalingHealth",
    AUTO_SCALING_LAUNCH_TYPE = "autoScalingLaunchType",
    AUTO_SCALING_LIFETIME = "autoScalingLifetime",
    AUTO_SCALING_NOT_SUSPENDED = "autoScalingNotSuspended",
    AUTO_SCALING_REFRESH = "autoScalingRefresh",
    AUTO_SCALING_SCHEDULE = "autoScalingSchedule",
    AUTO_SCALING_SUSPENSION = "autoScalingSuspension",
    AUTO_SCALING_UNREADABLE = "autoScalingUnreadable",
    AUTO_SCALING_VOLUME = "autoScalingVolume",
    AUTO_SCAVENGE = "autoScavenge",
    BAD_NUMBER = "badNumber",
    BAD_WINDOW = "badWindow",
    BOOT_MODE_DIFFERS = "bootModeDiffers",
    BURSTABLE_TYPE = "burstableType",
    CANARY_IMPOSSIBLE = "canaryImpossible",
    CANCEL_RESERVATION_DENIED = "cancelReservationDenied",
    CAPACITY_RESERVATION = "capacityReservation",
    CLUSTER_BUSY = "clusterBusy",
    CLUSTER_MANAGER = "clusterManager",
    CLUSTER_NOT_OBSERVABLE = "clusterNotObservable",
    COMMAND_NOT_CHECKED = "commandNotChecked",
    COMMAND_REFUSED = "commandRefused",
    CPU_OPTIONS = "cpuOptions",
    CREDITS_LOST = "creditsLost",
    DEDICATED_HOST = "dedicatedHost",
    DISK_NAMES_MAY_SWAP = "diskNamesMaySwap",
    DISK_NEARLY_FULL = "diskNearlyFull",
    DISK_UNKNOWN = "diskUnknown",
    DROPPED_VOTER = "droppedVoter",
    EBS_IOPS_SHRINK = "ebsIopsShrink",
    EBS_OPTIMIZED_UNSUPPORTED = "ebsOptimizedUnsupported",
    EC2_DENIED = "ec2Denied",
    ENA_MISSING = "enaMissing",
    ENCRYPTED_VOLUMES = "encryptedVolumes",
    EVEN_VOTERS = "evenVoters",
    EXPECTED_VERSION_DIFFERS = "expectedVersionDiffers",
    EXPOSURE = "exposure",
    FENCE = "fence",
    FIRST_WRITE = "firstWrite",
    GOSSIP_OFF = "gossipOff",
    HIBERNATION = "hibernation",
    HOLD_TAG = "holdTag",
    HYPERVISOR_CHANGES = "hypervisorChanges",
    INFRASTRUCTURE_AS_CODE = "infrastructureAsCode",
    INSTANCE_ADDRESS_DIFFERS = "instanceAddressDiffers",
    INSTANCE_SCHEDULER = "instanceScheduler",
    INSTANCE_STATE = "instanceState",
    INSTANCE_STORE_DATA = "instanceStoreData",
    INSTANCE_STORE_ROOT = "instanceStoreRoot",
    IN_MEMORY_DATABASE = "inMemoryDatabase",
    KONTROL_PLANE = "kontrolPlane",
    KONTROL_PLANE_NEEDS_GATES = "kontrolPlaneNeedsGates",
    LATER_VERSION_INSTALLED = "laterVersionInstalled",
    NO_LICENSE = "noLicense",
    NO_RECENT_BACKUP = "noRecentBackup",
    LEADER_NOT_AGREED = "leaderNotAgreed",
    LICENSED_MACHINE_CHANGES = "licensedMachineChanges",
    MEMBER_DOWN = "memberDown",
    MEMORY_SHRINKS = "memoryShrinks",
    MIXED_VERSIONS = "mixedVersions",
    MODIFY_DENIED = "modifyDenied",
    NODE_NOT_TRUSTED = "nodeNotTrusted",
    NODE_USER_DENIED = "nodeUserDenied",
    NOT_BEFORE_PASSED = "notBeforePassed",
    NOT_CAUGHT_UP = "notCaughtUp",
    NOT_SUPPORTED = "notSupported",
    NOT_WAIVABLE = "notWaivable",
    NO_INSTANCE = "noInstance",
    ONE_INSTANCE_TWO_NODES = "oneInstanceTwoNodes",
    OTHER_NAME = "otherName",
    OVERWRITES_LATER_COMMAND = "overwritesLaterCommand",
    OVERWRITES_LATER_RESIZE = "overwritesLaterResize",
    PLACEMENT_GROUP = "placementGroup",
    PLANNED = "planned",
    PLAN_DIGEST_DIFFERS = "planDigestDiffers",
    PRESENT_TYPE_NOT_OFFERED = "presentTypeNotOffered",
    PRIORITY_LEFT_LOWERED = "priorityLeftLowered",
    QUORUM_MARGIN = "quorumMargin",
    REBOOT_DENIED = "rebootDenied",
    RECOVERY_STOP_UNSAFE = "recoveryStopUnsafe",
    RESERVE_DENIED = "reserveDenied",
    RESTART_POLICY = "restartPolicy",
    SCAVENGE_API_DISABLED = "scavengeApiDisabled",
    SCAVENGE_DISK_SPACE = "scavengeDiskSpace",
    SCAVENGE_INDEXES = "scavengeIndexes",
    SCAVENGE_REPLICA_DOWN = "scavengeReplicaDown",
    SCHEDULED_EVENT = "scheduledEvent",
    SECONDARY_INDEXES = "secondaryIndexes",
    SERVER_CRASH_LOOP = "serverCrashLoop",
    SEVERAL_INSTANCES = "severalInstances",
    SHARED_MACHINE = "sharedMachine",
    SPOT_INSTANCE = "spotInstance",
    STALE_GOSSIP_ENTRY = "staleGossipEntry",
    START_DENIED = "startDenied",
    STOP_DENIED = "stopDenied",
    STOP_PROTECTION = "stopProtection",
    STORE_NOT_READ = "storeNotRead",
    STORE_USER_DENIED = "storeUserDenied",
    SUPERSEDED = "superseded",
    SUPERSEDES_ITSELF = "supersedesItself",
    SUPERSEDES_OTHER_CLUSTER = "supersedesOtherCluster",
    SUPERSEDES_ROLLBACK = "supersedesRollback",
    SUPERSEDES_UNKNOWN = "supersedesUnknown",
    TAG_DENIED = "tagDenied",
    TARGET_TYPE_MISSING = "targetTypeMissing",
    TARGET_TYPE_NOT_WANTED = "targetTypeNotWanted",
    TERMINATE_ON_SHUTDOWN = "terminateOnShutdown",
    TOO_MANY_INTERFACES = "tooManyInterfaces",
    TOO_MANY_VOLUMES = "tooManyVolumes",
    TYPE_NOT_ALLOWED = "typeNotAllowed",
    TYPE_NOT_OFFERED = "typeNotOffered",
    TYPE_TOO_SMALL = "typeTooSmall",
    UNKNOWN_CHECK = "unknownCheck",
    UNKNOWN_INSTANCE_TYPE = "unknownInstanceType",
    TYPE_NOT_EXPECTED = "typeNotExpected",
    UNKNOWN_MEMBER = "unknownMember",
    UNKNOWN_NODE = "unknownNode",
    UNSUPPORTED_FIELD = "unsupportedField",
    VCPU_QUOTA = "vcpuQuota",
    VIRTUALIZATION_DIFFERS = "virtualizationDiffers",
    VOTERS_DIFFER = "votersDiffer",
    VOTERS_UNKNOWN = "votersUnknown",
    WHY_MISSING = "whyMissing",
}

/// Whether the worker has given up a node because the update belongs to another cluster, or may.
pub fn is_of_another_cluster(code: &str) -> bool {
    [CLUSTER_DIFFERS, CLUSTER_UNCONFIRMED].contains(&code)
}

/// Whether a node has failed because its own instance is terminated, or unknown to EC2.
pub fn is_instance_gone(code: &str) -> bool {
    [INSTANCE_TERMINATED, INSTANCE_FORGOTTEN].contains(&code)
}
