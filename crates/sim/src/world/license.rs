//! The server's version and license. The license model follows the server's source, because no licensed server has
//! been recorded.

use std::time::Duration;

use super::state::World;
use crate::model::NodeIx;

/// How long a starting server waits for the vendor's license server. Until then it reports no license.
const VALIDATION: Duration = Duration::from_secs(15);

impl World {
    /// Returns the server version of a node's process or, if none runs, the version that is installed.
    pub fn server_version(&self, n: NodeIx) -> &str {
        let node = &self.nodes[n];
        node.process.as_ref().map_or(&node.installed, |process| &process.version)
    }

    /// Gives every node a license key that is valid on machines with up to `max_vcpus`.
    pub fn install_license(&mut self, max_vcpus: u32) {
        for node in &mut self.nodes {
            node.licensed_vcpus = Some(max_vcpus);
        }
    }

    /// Returns whether a node has a license key that is valid for its machine. Servers before 24.10 have no licenses.
    pub fn license_covers(&self, n: NodeIx) -> bool {
        let node = &self.nodes[n];
        let vcpus = self.facts.type_details(&node.machine.instance_type, &node.machine.architecture).vcpus;
        is_at_least(self.server_version(n), 24, 10)
            && node.licensed_vcpus.is_some_and(|limit| vcpus.is_some_and(|vcpus| vcpus <= limit))
    }

    /// Returns whether a node's `GET /license` reports a license.
    pub fn reports_license(&self, n: NodeIx) -> bool {
        self.license_covers(n) && self.process_age(n) >= VALIDATION
    }
}

/// Whether a server version belongs to this release line or a later one.
pub(super) fn is_at_least(version: &str, major: u32, minor: u32) -> bool {
    let mut parts = version.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    let actual_major = parts.next().unwrap_or(0);
    let actual_minor = parts.next().unwrap_or(0);
    (actual_major, actual_minor) >= (major, minor)
}
