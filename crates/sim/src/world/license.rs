//! The server's version and license. The license model follows the server's source, because no licensed server has
//! been recorded.

use std::time::Duration;

use super::state::World;
use crate::model::NodeIx;
use esdb_rollout_core::domain::license::License;

/// How long a starting server waits for the vendor's license server. Until then it reports no license.
const VALIDATION: Duration = Duration::from_secs(15);

/// Whether the nodes reach the vendor's license server. A starting server that does not grants itself a temporary
/// license.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LicenseServer {
    #[default]
    Reachable,
    /// Only the processes that ran before the simulation began have reached it.
    Lost,
    NeverReached,
}

impl World {
    /// Returns the server version of a node's process or, if none runs, the version that is installed.
    pub fn server_version(&self, n: NodeIx) -> &str {
        let node = &self.nodes[n];
        node.process.as_ref().map_or(&node.installed, |process| &process.version)
    }

    pub fn is_data_plane_node(&self, n: NodeIx) -> bool {
        self.facts.uses_kontrol_plane && is_at_least(self.server_version(n), 26, 2)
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

    pub fn set_license_server(&mut self, license_server: LicenseServer) {
        self.license_server = license_server;
    }

    pub fn license_server(&self) -> LicenseServer {
        self.license_server
    }

    /// Returns whether a node has a license key, which its process could not validate.
    pub fn has_temporary_license(&self, n: NodeIx) -> bool {
        let node = &self.nodes[n];
        if node.licensed_vcpus.is_none() || !is_at_least(self.server_version(n), 24, 10) {
            return false;
        }

        match self.license_server {
            LicenseServer::Reachable => false,
            LicenseServer::Lost => node.started.is_some(),
            LicenseServer::NeverReached => true,
        }
    }

    /// Returns the license that a node's `GET /license` reports.
    pub fn license(&self, n: NodeIx) -> License {
        if self.process_age(n) < VALIDATION {
            License::Absent
        } else if self.has_temporary_license(n) {
            License::Temporary
        } else if self.license_covers(n) {
            License::Validated
        } else {
            License::Absent
        }
    }
}

/// Whether a server version belongs to this release line or a later one.
pub(super) fn is_at_least(version: &str, major: u32, minor: u32) -> bool {
    let mut parts = version.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    let actual_major = parts.next().unwrap_or(0);
    let actual_minor = parts.next().unwrap_or(0);
    (actual_major, actual_minor) >= (major, minor)
}
