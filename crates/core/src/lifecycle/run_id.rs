//! The identity of a task's run.

use uuid::Uuid;

use crate::domain::ids::UpdateId;
use crate::lifecycle::state::{NodeUpdate, Step};

/// The UUID namespace of run ids.
const RUNS: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0002);

/// The id of a task's run on the current node. It stays the same when the task is repeated after a crash, and changes
/// when the node is selected again.
pub fn run_id(update: UpdateId, current: &NodeUpdate) -> Uuid {
    // Truncated to milliseconds, because the writer of the event has a more precise timestamp than its readers.
    let taken = current.marks.get(&Step::Selected).map_or(0, |at| at.as_millisecond());
    Uuid::new_v5(&RUNS, format!("{update}\n{}\n{taken}", current.node).as_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::domain::ids::Revision;
    use crate::domain::time::Moment;
    use crate::event::Role;
    use crate::lifecycle::state::{Body, Recorded};

    #[test]
    fn run_id_is_the_same_for_the_writer_and_readers_of_the_selection() {
        let member = json!({
            "node": "a", "address": { "host": "h", "port": 1 }, "role": "Follower", "instance": "i-1", "oldType": "t",
            "newType": "t", "priority": 0,
        });
        let member = serde_json::from_value(member).unwrap();
        let run = |at: &str| {
            let body = Body::Newer { type_name: String::new() };
            let recorded = Recorded::new(Revision(4), Uuid::nil(), at.parse().unwrap(), Moment::default(), body);
            run_id(UpdateId(Uuid::nil()), &NodeUpdate::new(&member, "t".into(), false, Role::Follower, &recorded))
        };
        assert_eq!(run("2026-01-10T22:00:00.123456789Z"), run("2026-01-10T22:00:00.123Z"));
        assert_ne!(run("2026-01-10T22:00:00.124Z"), run("2026-01-10T22:00:00.123Z"));
    }
}
