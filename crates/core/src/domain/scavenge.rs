//! Scavenges: a node removes from its disk what was deleted from its streams. Each node has a scavenge of its own.

use serde::{Deserialize, Serialize};

use super::disk::gigabytes;

/// How a node is to scavenge. What is absent is as the server has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Scavenge {
    /// For how much of its time it works, percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle_percent: Option<u32>,
    /// Files with fewer events to remove than half of this are left as they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threshold: Option<u32>,
}

/// How a scavenge ended.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Scavenged {
    /// The server's word: `Success`, `Stopped`, `Failed` or `Interrupted`.
    pub result: String,
    pub error: Option<String>,
    /// What it won on the disk, bytes. New files may be larger than the old ones.
    #[serde(default)]
    pub space_saved: i64,
}

impl Scavenged {
    /// Type of the event that says it.
    pub const EVENT: &'static str = "$scavengeCompleted";

    /// Stream of the events of a scavenge.
    pub fn stream(id: &str) -> String {
        format!("$scavenges-{id}")
    }

    /// Reads the data of that event.
    pub fn read(data: &[u8]) -> Option<Self> {
        serde_json::from_slice(data).ok()
    }

    /// What it won, for people.
    pub fn won(&self) -> String {
        match u64::try_from(self.space_saved) {
            Ok(bytes) if bytes >= 1 << 26 => format!("{} of disk won", gigabytes(bytes)),
            Ok(_) | Err(_) => "no disk space to speak of was won".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_scavenge_is_read_as_recorded() {
        let ended = Scavenged::read(
            br#"{"scavengeId": "115ec446", "nodeEndpoint": "127.0.1.2:2113", "result": "Success", "error": null,
                "timeTaken": "00:00:01.8491155", "spaceSaved": 622870528, "maxChunkScavenged": 2}"#,
        );
        let ended = ended.expect("it is one");
        assert_eq!((ended.result.as_str(), ended.won().as_str()), ("Success", "0.6 GB of disk won"));
        let restarted = br#"{"result": "Interrupted", "error": "The node was restarted.", "spaceSaved": -4096}"#;
        let restarted = Scavenged::read(restarted).expect("it is one");
        assert_eq!(restarted.error.as_deref(), Some("The node was restarted."));
        assert_eq!(restarted.won(), "no disk space to speak of was won");
    }
}
