//! Reads a node's `/metrics`, which is in Prometheus's text format.

use esdb_rollout_core::domain::gossip_calls::{GossipCalls, OwnCalls};

/// The series that count gossip calls, without their prefix: `eventstore` or `kurrentdb`.
const RECEIVED: &str = "_gossip_processing_duration_seconds_count";
const SENT: &str = "_gossip_latency_seconds_count";

/// The gossip calls that a node has counted, or `None` if it has no series about gossip. A series is absent until its
/// first call.
pub(super) fn gossip_calls(body: &[u8]) -> Option<GossipCalls> {
    let body = String::from_utf8_lossy(body);
    let samples: Vec<Sample<'_>> = body.lines().filter_map(gossip_sample).collect();
    if samples.is_empty() {
        return None;
    }

    let has_counted = |series, activity, status| samples.iter().any(|sample| sample.counts(series, activity, status));
    let has_succeeded = has_counted(SENT, "push-to-peer", "successful");
    let has_failed = has_counted(SENT, "push-to-peer", "failed");
    Some(GossipCalls {
        has_accepted: has_counted(RECEIVED, "push-from-peer", "successful"),
        own: OwnCalls::of(has_succeeded, has_failed),
    })
}

/// A line `name{labels} value [timestamp]`.
struct Sample<'a> {
    name: &'a str,
    labels: &'a str,
    value: f64,
}

impl Sample<'_> {
    fn counts(&self, series: &str, activity: &str, status: &str) -> bool {
        let has_label = |name, value| self.labels.contains(&format!(r#"{name}="{value}""#));
        self.name.ends_with(series)
            && has_label("activity", activity)
            && has_label("status", status)
            && self.value > 0.0
    }
}

fn gossip_sample(line: &str) -> Option<Sample<'_>> {
    let (name, rest) = line.split_once('{')?;
    if !name.contains("_gossip_") {
        return None;
    }

    let (labels, sample) = rest.rsplit_once('}')?;
    let value = sample.split_whitespace().next()?.parse().ok()?;
    Some(Sample { name, labels, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of one node after another, each under a comment.
    const RECORDED: &str = include_str!("../../../tests/fixtures/recorded/26.0.3/gossip-calls.txt");

    #[test]
    fn the_recorded_metrics_show_both_directions() {
        let calls = |has_accepted, own| Some(GossipCalls { has_accepted, own });
        let healthy = calls(true, OwnCalls::SomeSucceeded);
        let denying = calls(false, OwnCalls::SomeSucceeded);
        let denied = calls(true, OwnCalls::AllFailed);

        let found: Vec<_> = RECORDED.split("\n# ").map(|node| gossip_calls(node.as_bytes())).collect();
        assert_eq!(found, [healthy, denying, denied, healthy]);
    }

    #[test]
    fn other_series_about_gossip_count_no_call_but_make_the_metrics_readable() {
        let no_calls = Some(GossipCalls { has_accepted: false, own: OwnCalls::Uncounted });
        let rows = [
            (r#"gossip_processing_duration_seconds_count{activity="push-from-peer",status="successful"} 0"#, no_calls),
            (r#"gossip_processing_duration_seconds_sum{activity="push-from-peer",status="successful"} 0.2"#, no_calls),
            (r#"gossip_latency_seconds_count{activity="pull-from-peer",status="successful"} 40"#, no_calls),
            (r#"checkpoints{name="writer",read="non-flushed"} 40"#, None),
        ];
        for (sample, expected) in rows {
            let body = format!("# TYPE kurrentdb_gossip_latency_seconds histogram\nkurrentdb_{sample}\n# EOF\n");
            assert_eq!(gossip_calls(body.as_bytes()), expected, "{body}");
        }
    }
}
