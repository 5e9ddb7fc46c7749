//! Reads a node's `/metrics`, which is in Prometheus's text format.

/// The name of the series that counts authorised gossip calls, without its prefix: `eventstore` or `kurrentdb`.
const GOSSIP_CALLS: &str = "_gossip_processing_duration_seconds_count";

/// Whether the node has accepted a gossip call from a peer. The series is absent until its first call.
pub(super) fn has_accepted_a_peer(body: &[u8]) -> bool {
    String::from_utf8_lossy(body).lines().filter_map(calls_from_peers).any(|count| count > 0.0)
}

/// The value in a line `name{labels} value [timestamp]`, if it counts calls from peers.
fn calls_from_peers(line: &str) -> Option<f64> {
    let (name, rest) = line.split_once('{')?;
    let (labels, sample) = rest.rsplit_once('}')?;
    if !name.ends_with(GOSSIP_CALLS) || !labels.contains(r#"activity="push-from-peer""#) {
        return None;
    }
    sample.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_calls_from_peers_is_an_accepted_call() {
        let rows = [
            ("eventstore", "count", r#"activity="push-from-peer",status="successful""#, "12 1767225600000", true),
            ("kurrentdb", "count", r#"otel_scope_name="KurrentDB.Core",activity="push-from-peer""#, "1", true),
            ("kurrentdb", "count", r#"activity="push-from-peer",status="successful""#, "0 1767225600000", false),
            ("kurrentdb", "count", r#"activity="request-from-http-client",status="successful""#, "40", false),
            ("kurrentdb", "sum", r#"activity="push-from-peer",status="successful""#, "0.2", false),
        ];
        for (prefix, suffix, labels, sample, is_accepted) in rows {
            let body = format!("# EOF\n{prefix}_gossip_processing_duration_seconds_{suffix}{{{labels}}} {sample}\n");
            assert_eq!(has_accepted_a_peer(body.as_bytes()), is_accepted, "{body}");
        }
    }
}
