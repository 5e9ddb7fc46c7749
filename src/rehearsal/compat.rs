//! Released functions of a rehearsal that the program itself no longer uses.

use std::collections::BTreeMap;

use super::{Beside, Options, RehearsalError, RehearsalProgress, Report, Writes, rehearse};
use crate::aggregate::Spec;
use crate::esdb::{PROBE_EVENT, ProbeEvent, Seen};
use crate::ports::StoredEvent;

/// Runs a rehearsal to its end.
///
/// # Errors
/// Fails if the rehearsal cannot produce a report. A failed update is not an error: it is described in the report.
pub async fn run(
    options: &Options,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<Report, RehearsalError> {
    run_with(options, &Beside::default(), progress).await
}

/// Like [`run`], with an optional task, hooks and change freeze.
///
/// # Errors
/// See [`run`].
pub async fn run_with(
    options: &Options,
    beside: &Beside,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<Report, RehearsalError> {
    let spec = Spec::of(options.strategy, beside.task.clone());
    let (report, _) = rehearse(options, &spec, beside, &mut |event, _| progress(event)).await?;
    Ok(report)
}

impl Writes {
    /// Compares the probe's acknowledgements with the events in its stream.
    pub fn compare(seen: Seen, stored: &[StoredEvent]) -> Writes {
        let mut copies: BTreeMap<u64, u64> = BTreeMap::new();
        for event in stored.iter().filter(|e| e.event_type == PROBE_EVENT) {
            match serde_json::from_value::<ProbeEvent>(event.data.clone()) {
                Ok(ProbeEvent { number }) => *copies.entry(number).or_default() += 1,
                Err(error) => {
                    tracing::error!(%error, revision = %event.revision, "cannot decode a probe event")
                }
            }
        }

        Writes {
            acknowledged: seen.acknowledged,
            lost: (0..seen.acknowledged).filter(|number| !copies.contains_key(number)).count() as u64,
            duplicated: copies.values().map(|times| times - 1).sum(),
            longest_gap_ms: u64::try_from(seen.longest_gap.as_millis()).unwrap_or(u64::MAX),
            longest_gap_at: seen.longest_gap_at,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::domain::ids::{Revision, StreamName};

    fn stored(numbers: &[u64]) -> Vec<StoredEvent> {
        let event = |(revision, number): (u64, &u64)| StoredEvent {
            stream: StreamName::from("probe"),
            revision: Revision(revision),
            position: None,
            id: uuid::Uuid::nil(),
            event_type: PROBE_EVENT.to_owned(),
            data: json!({ "number": number }),
            metadata: Value::Null,
            is_json: true,
            created: jiff::Timestamp::UNIX_EPOCH,
        };
        (0..).zip(numbers).map(event).collect()
    }

    fn seen(acknowledged: u64) -> Seen {
        Seen { acknowledged, longest_gap: Duration::from_millis(912), ..Seen::default() }
    }

    #[test]
    fn writes_are_counted_against_the_stream() {
        let table: [(u64, &[u64], u64, u64); 5] = [
            (3, &[0, 1, 2], 0, 0),
            // An unacknowledged write is neither lost nor duplicated.
            (3, &[0, 1, 2, 3], 0, 0),
            (3, &[0, 2], 1, 0),
            (3, &[0, 1, 1, 2, 2, 2], 0, 3),
            (2, &[], 2, 0),
        ];
        for (acknowledged, numbers, lost, duplicated) in table {
            let writes = Writes::compare(seen(acknowledged), &stored(numbers));
            assert_eq!((writes.lost, writes.duplicated), (lost, duplicated), "{numbers:?}");
        }
    }
}
