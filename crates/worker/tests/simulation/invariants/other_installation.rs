//! The one exception to S4 and S5. While the event store accepts no writes, a worker cannot tell another installation's
//! tag from one of its own updates. It then starts a stopped instance of its cluster that has such a tag.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_sim::world::World;

use super::{Checker, MINUTE};
use crate::scenario::OTHER_INSTALLATION_TAG;

impl Checker {
    pub(super) fn is_start_for_another_installation(&self, w: &World, me: Incarnation, call: &Call) -> bool {
        let Call::StartInstance { instance } = call else { return false };
        let Some(n) = self.of_instance(&instance.0) else { return false };
        // The usual rules apply to a node that the update is changing.
        if self.current_node() == Some(n) {
            return false;
        }

        // That tag names no cluster, so only the configuration can assign the instance to this one.
        let is_configured = self.maps_nodes || self.mistaken_replica == Some(n);
        let tag = w.facts().instances[n].details.tags.get(FENCE_TAG);
        if !is_configured || tag.is_none_or(|tag| tag != OTHER_INSTALLATION_TAG) {
            return false;
        }

        let has_lasted = |since: Option<Duration>| since.is_some_and(|since| since + MINUTE <= w.now());
        has_lasted(self.nodes[n].off_since)
            && has_lasted(self.nodes[n].other_tag_since)
            && self.have_heartbeats_failed(me, w.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    const REPLICA: usize = 3;

    #[derive(Clone, Copy, Debug)]
    struct Situation {
        is_configured: bool,
        tag: &'static str,
        /// In seconds. The exception needs a minute.
        stopped_for: u64,
        /// In seconds. A heartbeat is in time if it takes at most five.
        heartbeats_take: u64,
    }

    /// Whether a worker may start the replica, which is in no plan.
    fn may_start(situation: Situation) -> bool {
        let me = Incarnation(uuid::Uuid::from_u128(0x1_0001));
        let mut w = World::new(Scenario::calm(5).world);
        let mut checker = Checker::new(&w);
        let instance = w.instance_of(REPLICA).clone();
        checker.maps_nodes = situation.is_configured;
        w.facts_mut().instances[REPLICA].details.tags.insert(FENCE_TAG.into(), situation.tag.into());

        for seconds_left in (0..=120).rev() {
            w.advance_to(w.now() + Duration::from_secs(1));
            if seconds_left == situation.stopped_for {
                w.stop_instances(std::slice::from_ref(&instance)).unwrap();
            }
            checker.observe(&w, &w);
            checker.beats(me, w.now(), Some(Duration::from_secs(situation.heartbeats_take)));
        }

        checker.call(&w, me, &Call::StartInstance { instance });
        checker.violations.is_empty()
    }

    #[test]
    fn the_exception_needs_every_one_of_its_conditions() {
        let outage =
            Situation { is_configured: true, tag: OTHER_INSTALLATION_TAG, stopped_for: 60, heartbeats_take: 6 };
        assert!(may_start(outage));

        for situation in [
            Situation { is_configured: false, ..outage },
            Situation { tag: "00000000-0000-0000-0000-0000abc00001@5", ..outage },
            Situation { stopped_for: 59, ..outage },
            Situation { heartbeats_take: 5, ..outage },
        ] {
            assert!(!may_start(situation), "{situation:?}");
        }
    }
}
