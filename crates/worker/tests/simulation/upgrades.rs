//! Commands that install another server version, with or without naming it.

use esdb_rollout_sim::world::{Random, World};
use serde_json::json;

use crate::invariants::START;
use crate::maintenance::Declared;
use crate::scenario::Scenario;

/// What the cluster has before an upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Preparation {
    pub has_a_backup: bool,
    pub uses_kontrol_plane: bool,
}

impl Preparation {
    pub fn create(self, w: &mut World) {
        if self.has_a_backup {
            w.back_up(0, START);
        }
        w.facts_mut().uses_kontrol_plane = self.uses_kontrol_plane;
    }
}

/// Makes the command install `version`, which the request names as its argument.
pub fn add(s: &mut Scenario, version: &'static str) {
    add_unasked(s, version);
    s.request["run"]["arguments"] = json!({ "version": version });
}

/// The same without the argument, as with an image that has a newer server.
pub fn add_unasked(s: &mut Scenario, version: &'static str) {
    s.script.installs = Some(version);
    s.steered = true;
}

/// Adds one to half of the commands that restart the service, or with `ESDB_ROLLOUT_UPGRADES` to all of those.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "upgrade");
    let is_drawn = r.percent(50) || std::env::var_os("ESDB_ROLLOUT_UPGRADES").is_some();
    let restarts = s.script.restarts_service && s.script.declared != Declared::Nothing;
    if !is_drawn || s.request["strategy"] != "Command" || !restarts {
        return;
    }

    let moves =
        [("26.0.3", "26.0.4"), ("26.0.3", "26.1.3"), ("26.1.3", "26.2.3"), ("26.2.2", "26.2.3"), ("26.0.4", "26.0.3")];
    let (from, to) = r.pick(&moves).expect("the list is not empty");
    s.world.version = from.into();
    s.licensed_vcpus = r.pick(&[None, Some(64), Some(64)]).flatten();
    s.preparation = Preparation { has_a_backup: r.percent(70), uses_kontrol_plane: r.percent(30) };
    if r.percent(50) { add(s, to) } else { add_unasked(s, to) }
}
