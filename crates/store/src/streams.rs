//! The names of the streams that are locked before anybody writes them.

use crate::domain::ids::{ACCESS_STREAM, CHECKPOINT_STREAM, ClusterName, INDEX_STREAM, NEXT_STREAM, StreamName};

/// The stream in which operators record that they have reviewed failed updates.
pub const REVIEW_STREAM: &str = "updateFailures";

/// The stream that all tests of notification channels share.
pub const NOTIFY_TEST_STREAM: &str = "updateWorkerNotifyTest";

/// The event types that this program writes to the streams of [`all`].
pub const OWN_EVENT_TYPES: [&str; 13] = [
    "AccessRestricted",
    "AwsEventsSeen",
    "CheckpointMoved",
    "ClusterFrozen",
    "ClusterThawed",
    "FailuresReviewed",
    "IndexMarked",
    "NotifyTest",
    "ProbeReported",
    "UpdateAdmitted",
    "UpdateListed",
    "UpdateReleased",
    "UpdateReserved",
];

/// The stream whose last event determines whether the cluster is frozen.
pub fn freeze_stream(cluster: &ClusterName) -> StreamName {
    StreamName(format!("frozenCluster-{cluster}"))
}

/// The stream to which a cluster's probes append their reports.
pub fn probe_stream(cluster: &ClusterName) -> StreamName {
    StreamName(format!("probedCluster-{cluster}"))
}

/// The stream that records the scheduled events of a cluster's instances.
pub fn aws_events_stream(cluster: &ClusterName) -> StreamName {
    StreamName(format!("updateWorkerAwsEvents-{cluster}"))
}

/// The streams that all clusters share, and that control updates.
pub fn shared() -> [StreamName; 5] {
    [ACCESS_STREAM, INDEX_STREAM, NEXT_STREAM, CHECKPOINT_STREAM, REVIEW_STREAM].map(StreamName::from)
}

/// A cluster's streams that control its updates.
pub fn of_cluster(cluster: &ClusterName) -> [StreamName; 3] {
    [cluster.admission_stream(), freeze_stream(cluster), probe_stream(cluster)]
}

/// Every stream with a fixed name that these clusters use.
pub fn all<'a>(clusters: impl IntoIterator<Item = &'a ClusterName>) -> Vec<StreamName> {
    let mut streams = Vec::from(shared());
    streams.push(NOTIFY_TEST_STREAM.into());
    for cluster in clusters {
        streams.extend(of_cluster(cluster));
        streams.push(aws_events_stream(cluster));
    }
    streams
}
