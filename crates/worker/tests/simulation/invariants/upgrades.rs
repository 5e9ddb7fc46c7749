//! The `upgrade` rule: an upgrade is planned only if it is prepared, and no command upgrades a second node unasked.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry};

/// The server versions during the active update.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    /// By node, at the plan.
    planned: Vec<String>,
    /// The first node that got a version which the request does not name.
    first_unasked: Option<usize>,
    is_accepted: bool,
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|number| number.parse().expect("a number")).collect()
}

/// Why a request with this history must not get this plan.
fn unprepared(w: &World, history: &[Entry], plan: &Entry, named: Option<&str>) -> Option<&'static str> {
    let nodes = 0..w.node_count();
    let selected =
        Vec::from_iter(nodes.clone().filter(|n| plan.list("order").any(|name| *name == w.config().names[*n])));
    let is_under_way = nodes.clone().any(|n| Some(w.server_version(n)) == named);

    let has_gates = history[0].list("gates").any(|gate| gate == "eachNode");
    let uses_kontrol_plane = nodes.clone().all(|n| w.is_data_plane_node(n));
    let skips_nodes = history[0].list("resumes").next().is_some();
    let was_read = plan.list("checks").all(|check| check["code"] != "kontrolPlane" || check["outcome"] != "unknown");
    if uses_kontrol_plane && was_read && selected.len() > 1 && !has_gates && !skips_nodes && !is_under_way {
        return Some("the Kontrol Plane has no gates");
    }

    let target = numbers(named?);
    let present = Vec::from_iter(selected.iter().map(|n| numbers(w.server_version(*n))));
    if present.iter().any(|version| *version > target) {
        return Some("it is a downgrade");
    }
    if is_under_way {
        return None;
    }
    if present.iter().any(|version| version[..2] != target[..2]) && w.facts().snapshots.is_empty() {
        return Some("there is no backup");
    }

    let needs_a_license = |version: &[u32]| version[..2] >= [26, 2][..];
    let lacks_one = |n: &usize| !needs_a_license(&numbers(w.server_version(*n))) && !w.license_covers(*n);
    let was_read = plan.list("checks").all(|check| check["code"] != "noLicense" || check["outcome"] != "unknown");
    if needs_a_license(&target) && w.config().voters > 1 && was_read && selected.iter().any(lacks_one) {
        return Some("a node has no license");
    }
    None
}

impl Checker {
    pub(super) fn check_upgrade(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let Some(request) = history.first().filter(|request| request.data["run"].is_object()) else { return };
        let named = request.data["run"]["arguments"]["version"].as_str();

        let mut problem = None;
        match (entry.kind.as_str(), self.node_of(entry)) {
            ("UpdatePlanned", _) => {
                let planned = (0..w.node_count()).map(|n| w.server_version(n).to_owned()).collect();
                self.versions = Versions { planned, ..Versions::default() };
                problem = unprepared(w, history, entry, named).map(|why| format!("it is planned, although {why}"));
            }
            ("NodeUpdated", Some(n)) => match named {
                Some(named) if w.server_version(n) != named => {
                    problem = Some(format!("node {n} counts as updated with {}", w.server_version(n)));
                }
                None if w.server_version(n) != self.versions.planned[n] => {
                    self.versions.first_unasked.get_or_insert(n);
                }
                Some(_) | None => {}
            },
            ("UpdateResumed", _) => self.versions.is_accepted = self.versions.first_unasked.is_some(),
            ("TaskStarted", Some(n)) if !self.versions.is_accepted => {
                problem = self.versions.first_unasked.map(|first| format!("node {n} follows node {first} unasked"));
            }
            _ => {}
        }

        if let Some(problem) = problem {
            self.violation("upgrade", w.now(), problem);
        }
    }
}
