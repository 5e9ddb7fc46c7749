//! Scavenge options and results. A scavenge removes deleted events from one node's disk.

use serde::{Deserialize, Serialize};

use super::words::megabytes_or_gigabytes;

/// The options of a scavenge. An absent option uses the server's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Scavenge {
    /// The percentage of time during which the scavenge runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle_percent: Option<u32>,
    /// Chunk files with fewer removable events than half of this value are skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threshold: Option<u32>,
    /// Rewrite every chunk file, even one without removable events. This is the server's threshold of -1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_chunks: bool,
    /// The number of chunk files that a node scavenges at a time. More than one cannot be combined with a throttle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threads: Option<u32>,
}

impl Scavenge {
    /// The value of the server's `threshold` parameter, unless its default applies.
    pub fn server_threshold(&self) -> Option<i64> {
        if self.all_chunks { Some(-1) } else { self.threshold.map(i64::from) }
    }

    /// The number of threads that the server uses. It accepts more than four, and reduces them.
    pub fn threads_used(&self) -> u32 {
        self.threads.unwrap_or(1).min(4)
    }

    /// Checks that the server accepts these options.
    ///
    /// # Errors
    /// Returns a message that names the invalid option.
    pub fn validate(&self) -> Result<(), String> {
        let throttle = self.throttle_percent.unwrap_or(100);
        let threads = self.threads.unwrap_or(1);

        if !(1..=100).contains(&throttle) {
            Err(format!("throttlePercent is {throttle}, but must be from 1 to 100"))
        } else if threads == 0 {
            Err("threads is 0, but must be at least 1".into())
        } else if threads > 1 && throttle < 100 {
            Err(format!("a scavenge with {threads} threads cannot be throttled; omit the threads or the throttle"))
        } else if self.all_chunks && self.threshold.is_some() {
            Err("allChunks contradicts a threshold; omit one of them".into())
        } else if let Some(threshold) = self.threshold.filter(|threshold| i32::try_from(*threshold).is_err()) {
            Err(format!("the threshold is {threshold}, but must be at most {}", i32::MAX))
        } else {
            Ok(())
        }
    }
}

/// The latest scavenge of a server process, as `/admin/scavenge/last` reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastScavenge {
    pub id: String,
    /// `InProgress`, `Success`, `Stopped` or `Errored`.
    pub result: String,
}

impl LastScavenge {
    pub fn new(id: impl Into<String>, result: impl Into<String>) -> Self {
        Self { id: id.into(), result: result.into() }
    }

    /// The result, if this is the scavenge with that id and it has ended.
    pub fn result_of(self, id: &str) -> Option<String> {
        let has_ended = !matches!(self.result.as_str(), "InProgress" | "Unknown");
        (self.id == id && has_ended).then_some(self.result)
    }
}

/// The status of the server's own scavenge scheduler, as `/auto-scavenge/status` reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoScavenge {
    /// `NotConfigured`, `Waiting`, `InProgress`, `Pausing` or `Paused`.
    pub state: String,
    /// The schedule, as a cron expression.
    pub schedule: Option<String>,
}

impl AutoScavenge {
    pub fn new(state: impl Into<String>, schedule: Option<String>) -> Self {
        Self { state: state.into(), schedule }
    }
}

/// Formats reclaimed disk space: `reclaimed 0.2 MB`.
pub fn reclaimed(bytes: i64) -> String {
    format!("reclaimed {}", megabytes_or_gigabytes(bytes.max(0)))
}

/// The result of a scavenge.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Scavenged {
    /// The server's result: `Success`, `Stopped`, `Failed` or `Interrupted`.
    pub result: String,
    pub error: Option<String>,
    /// The reclaimed disk space in bytes. Negative if the new files are larger than the old ones.
    #[serde(default)]
    pub space_saved: i64,
}

impl Scavenged {
    /// The type of the event that records the result.
    pub const EVENT: &'static str = "$scavengeCompleted";

    /// The name of the stream that holds a scavenge's events.
    pub fn stream(id: &str) -> String {
        format!("$scavenges-{id}")
    }

    /// Parses the data of an [`Self::EVENT`] event.
    pub fn read(data: &[u8]) -> Option<Self> {
        serde_json::from_slice(data).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_scavenge_result_is_parsed() {
        let ended = Scavenged::read(
            br#"{"scavengeId": "115ec446", "nodeEndpoint": "127.0.1.2:2113", "result": "Success", "error": null,
                "timeTaken": "00:00:01.8491155", "spaceSaved": 622870528, "maxChunkScavenged": 2}"#,
        );
        let ended = ended.expect("a valid result");
        assert_eq!((ended.result.as_str(), reclaimed(ended.space_saved).as_str()), ("Success", "reclaimed 622.9 MB"));
        let restarted = br#"{"result": "Interrupted", "error": "The node was restarted.", "spaceSaved": -4096}"#;
        let restarted = Scavenged::read(restarted).expect("a valid result");
        assert_eq!(restarted.error.as_deref(), Some("The node was restarted."));
        assert_eq!(reclaimed(restarted.space_saved), "reclaimed 0.0 MB");
    }
}
