//! The disk that holds a node's database: a dedicated volume, or the root disk if that volume is not mounted.

use super::node::Phase;
use super::state::World;
use super::types::Volume;
use crate::model::{Fault, NodeIx};
use esdb_rollout_core::domain::disk::Disk;

const GB: u64 = 1 << 30;

const ROOT_SIZE: u64 = 8 * GB;
/// The space that the operating system uses on the root disk.
const ROOT_USED: u64 = 2 * GB;

impl Default for Volume {
    fn default() -> Self {
        Self { size: 500 * GB, used_by_others: 0, reported: true, mount: None, in_memory: false, unmounted: None }
    }
}

impl World {
    /// Returns the database disk as `/stats` reports it, or `None` if the node does not report it.
    pub fn disk(&self, n: NodeIx) -> Option<Disk> {
        let node = &self.nodes[n];
        let volume = &node.volume;
        if !volume.reported {
            return None;
        }

        let default_mount = if self.version_at_least(25, 0) { "/var/lib/kurrentdb" } else { "/var/lib/eventstore" };
        let (mount, total, used) = if volume.unmounted.is_some() {
            ("/", ROOT_SIZE, ROOT_USED + node.log.end())
        } else if self.always_reports_root_disk(n) {
            ("/", ROOT_SIZE, ROOT_USED)
        } else {
            (volume.mount.as_deref().unwrap_or(default_mount), volume.size, volume.used_by_others + node.log.end())
        };
        Disk::new(mount, total, total.saturating_sub(used))
    }

    /// Whether a node runs 24.10.0 or 24.10.1. These versions report the root disk even if the database is on another
    /// disk.
    pub(crate) fn always_reports_root_disk(&self, n: NodeIx) -> bool {
        let release: Vec<&str> = self.server_version(n).split(['.', '-']).take(3).collect();
        matches!(release[..], ["24", "10", "0" | "1"])
    }

    /// Sets the mount point of a node's volume.
    pub fn set_mount_point(&mut self, n: NodeIx, mount: &str) {
        self.nodes[n].volume.mount = Some(mount.to_owned());
    }

    /// Sets the size of a node's volume and the space that other files use, both in bytes.
    pub fn resize_volume(&mut self, n: NodeIx, total: u64, others: u64) {
        let volume = &mut self.nodes[n].volume;
        volume.size = total;
        volume.used_by_others = others;
    }

    /// Removes the disk from a node's `/stats`.
    pub fn hide_disk(&mut self, n: NodeIx) {
        self.nodes[n].volume.reported = false;
    }

    /// Makes a node run with `MemDb`, so that each new process starts with an empty database. The conditions of
    /// [`World::lose_data`] apply.
    pub fn keep_in_memory(&mut self, n: NodeIx) {
        self.nodes[n].volume.in_memory = true;
    }

    /// Returns whether a node runs with `MemDb`.
    pub fn is_in_memory(&self, n: NodeIx) -> bool {
        self.nodes[n].volume.in_memory
    }

    /// Whether [`Fault::ComesBackEmpty`] applies to the stop or reboot that was just counted.
    pub(super) fn loses_its_volume(&self, n: NodeIx) -> bool {
        let machine = &self.nodes[n].machine;
        machine.stops + machine.reboots == 1 && self.config.faults.contains(&Fault::ComesBackEmpty { node: n })
    }

    /// Unmounts a node's volume, so that its next process finds an empty directory on the root disk. Like
    /// [`World::lose_data`], this has no effect while a process runs or if acknowledged data would be lost.
    pub fn unmount(&mut self, n: NodeIx) {
        if self.nodes[n].phase == Phase::Off && self.nodes[n].volume.unmounted.is_none() && self.may_lose_data(n) {
            let node = &mut self.nodes[n];
            node.volume.unmounted = Some((std::mem::take(&mut node.log), std::mem::take(&mut node.committed)));
        }
    }

    /// Mounts the volume again with its previous contents. The conditions of [`World::unmount`] apply.
    pub fn mount(&mut self, n: NodeIx) {
        if self.nodes[n].phase == Phase::Off && self.may_lose_data(n) {
            let node = &mut self.nodes[n];
            if let Some((log, committed)) = node.volume.unmounted.take() {
                node.log = log;
                node.committed = committed;
            }
        }
    }
}
