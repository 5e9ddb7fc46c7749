//! The disk that holds a node's database, as the node reports it in `/stats`.

use std::fmt;

/// A disk, identified by its mount point.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Disk {
    /// The mount point.
    pub mount: String,
    /// The size in bytes.
    #[serde(rename = "totalBytes")]
    pub total: u64,
    /// The free space in bytes.
    #[serde(rename = "availableBytes")]
    pub available: u64,
}

impl Disk {
    /// Returns `None` if the values show that the server could not determine the disk.
    pub fn new(mount: impl Into<String>, total: u64, available: u64) -> Option<Self> {
        let mount = mount.into();
        (total > 0 && available <= total && !mount.is_empty()).then_some(Self { mount, total, available })
    }

    /// Whether less than 10% is free.
    pub fn is_nearly_full(&self) -> bool {
        self.available < self.total / 10
    }

    /// Whether a database has lost its volume, given that it was on this disk and is now on the disk `now`. Either of
    /// two signs shows that: `now` is mounted at a parent directory of this disk, which means that the volume is not
    /// mounted, or `now` is less than half the size of this disk. A disk that grew or reports a slightly different size
    /// counts as the same.
    pub fn is_missing_from(&self, now: &Disk) -> bool {
        let below = self.mount.strip_prefix(now.mount.as_str()).filter(|rest| !rest.is_empty());
        let is_parent = below.is_some_and(|rest| now.mount.ends_with(['/', '\\']) || rest.starts_with(['/', '\\']));
        is_parent || now.total < self.total / 2
    }
}

/// Formats as `/var/lib/eventstore (500 GB)`.
impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.mount, gigabytes(self.total))
    }
}

/// Formats a volume size in units of 2^30 bytes, as EBS and `df -h` do: `500 GB`, `2.9 GB`.
pub fn gigabytes(bytes: u64) -> String {
    let tenths = (bytes as f64 / f64::from(1 << 30) * 10.0).round();
    if tenths < 100.0 && tenths % 10.0 != 0.0 {
        format!("{:.1} GB", tenths / 10.0)
    } else {
        format!("{:.0} GB", tenths / 10.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1 << 30;

    fn disk(mount: &str, gb: u64) -> Disk {
        Disk::new(mount, gb * GB, gb * GB / 2).expect("a disk")
    }

    #[test]
    fn an_unmounted_volume_is_missing_and_an_extended_one_is_not() {
        let before = disk("/var/lib/eventstore", 500);
        for (now, missing) in [
            (disk("/", 8), true),
            // A parent mount counts even if it is at least as large as the volume.
            (disk("/", 500), true),
            (disk("/var/lib", 2000), true),
            (disk("/var/lib/eventstore", 20), true),
            (disk("/var/lib/eventstore", 500), false),
            (disk("/var/lib/eventstore", 1000), false),
            (disk("/var/lib/eventstore", 490), false),
            // These are not parent directories, so the volume was mounted elsewhere.
            (disk("/var/lib/event", 500), false),
            (disk("/data", 500), false),
        ] {
            assert_eq!(before.is_missing_from(&now), missing, "{now}");
        }
        let root = disk("/", 100);
        assert!(!root.is_missing_from(&root) && !root.is_missing_from(&before), "a root disk is never missing");
        assert!(disk(r"D:\data", 500).is_missing_from(&disk(r"D:\", 500)));
    }

    #[test]
    fn a_disk_without_a_size_is_unknown() {
        assert_eq!(Disk::new("Unknown", 0, 0), None);
    }

    #[test]
    fn volume_sizes_use_binary_units() {
        let told = [8_577_331_200, 3_145_728_000, 536_608_768_000, 0].map(gigabytes);
        assert_eq!(told, ["8 GB", "2.9 GB", "500 GB", "0 GB"]);
    }

    #[test]
    fn nearly_full_is_less_than_a_tenth_free() {
        let full = |available| Disk::new("/", 1000, available).map(|d| d.is_nearly_full());
        assert_eq!([99, 100].map(full), [Some(true), Some(false)]);
    }
}
