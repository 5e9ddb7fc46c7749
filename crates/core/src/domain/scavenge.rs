//! Scavenge options and results. A scavenge removes deleted events from one node's disk.

use serde::{Deserialize, Serialize};

use super::words::megabytes_or_gigabytes;

/// The options of a scavenge. An absent option uses the server's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Scavenge {
    /// The percentage of time during which the scavenge runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle_percent: Option<u32>,
    /// Chunk files with fewer removable events than half of this value are skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threshold: Option<u32>,
}

/// The result of a scavenge.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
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

    /// Formats the reclaimed disk space: `reclaimed 0.2 MB`.
    pub fn won(&self) -> String {
        format!("reclaimed {}", megabytes_or_gigabytes(self.space_saved.max(0)))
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
        assert_eq!((ended.result.as_str(), ended.won().as_str()), ("Success", "reclaimed 622.9 MB"));
        let restarted = br#"{"result": "Interrupted", "error": "The node was restarted.", "spaceSaved": -4096}"#;
        let restarted = Scavenged::read(restarted).expect("a valid result");
        assert_eq!(restarted.error.as_deref(), Some("The node was restarted."));
        assert_eq!(restarted.won(), "reclaimed 0.0 MB");
    }
}
