//! Server versions, and the behaviour that depends on them.

/// The release that a server runs: the first three numbers of its version. Builds append other text, as in
/// `23.10.5.0` and `26.1.0-prerelease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerVersion {
    /// The release line, such as 24.10.
    line: (u32, u32),
    patch: Option<u32>,
}

/// The release lines against which this program has been run.
const TESTED_LINES: [(u32, u32); 4] = [(23, 10), (24, 10), (26, 0), (26, 1)];

impl ServerVersion {
    /// Parses a version such as `26.0.3`, or a release line such as `26.0`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['.', '-', '+']).map_while(|part| part.parse().ok());
        let major = numbers.next()?;
        let minor = numbers.next()?;
        Some(Self { line: (major, minor), patch: numbers.next() })
    }

    /// Whether `text` has exactly three numbers, from 23.10 on.
    pub(crate) fn is_supported_release(text: &str) -> bool {
        let numbers: Result<Vec<u32>, _> = text.split('.').map(str::parse).collect();
        matches!(numbers.as_deref(), Ok(&[major, minor, _]) if (major, minor) >= (23, 10))
    }

    /// Whether a server that reports `version` runs the `expected` release, or a release of that line.
    pub(crate) fn satisfies(version: &str, expected: &str) -> bool {
        let mut parts = version.split(['.', '-']);
        expected.split('.').all(|part| parts.next() == Some(part))
    }

    /// Whether a server that reports `version` belongs to this release line. One before 23.10 reports none.
    pub fn shares_its_line_with(self, version: Option<&str>) -> bool {
        version.and_then(Self::parse).is_some_and(|other| other.line == self.line)
    }

    /// Whether this program has updated real servers of this release line.
    pub fn is_tested(self) -> bool {
        TESTED_LINES.contains(&self.line)
    }

    /// Whether `/stats` describes the root disk, wherever the database is. This is a bug of 24.10.0 and 24.10.1.
    pub fn always_reports_root_disk(self) -> bool {
        self.line == (24, 10) && matches!(self.patch, Some(0 | 1))
    }

    /// Whether a restarted follower or replica can crash in a loop. That is also true of a release line without a patch
    /// number, if any of its releases has the bug.
    pub fn has_crash_loop(self) -> bool {
        match self.line {
            (25, 1) => self.patch.is_none_or(|patch| patch < 3),
            (26, 0) => self.patch.is_none_or(|patch| patch < 1),
            _ => false,
        }
    }

    /// Whether this is one release, rather than a release line.
    pub(crate) fn is_a_release(self) -> bool {
        self.patch.is_some()
    }

    /// Whether the server can have a license key.
    pub(crate) fn supports_licenses(self) -> bool {
        self.line >= (24, 10)
    }

    /// Whether the server shuts down without a license, if its cluster has several voters.
    pub(crate) fn needs_a_license(self) -> bool {
        self.line >= (26, 2)
    }

    /// Whether the server can leave leader elections to the Kontrol Plane.
    pub(crate) fn supports_kontrol_plane(self) -> bool {
        self.line >= (26, 2)
    }

    /// Whether a read-only replica can be an archiver.
    pub(crate) fn supports_archivers(self) -> bool {
        self.line >= (25, 0)
    }

    /// Whether the server builds secondary indexes by default.
    pub(crate) fn has_secondary_indexes(self) -> bool {
        self.line >= (25, 1)
    }

    /// Whether an upgrade to `target` builds secondary indexes. A new release line may change their format, but
    /// 26.0 continues those of 25.1, and 26.1 and 26.2 migrate those of 26.0 and later in place.
    pub(crate) fn upgrade_builds_secondary_indexes(self, target: Self) -> bool {
        let continues = self.line == (25, 1) && target.line == (26, 0);
        let migrates_in_place = self.line >= (26, 0) && target.line <= (26, 2);
        target.has_secondary_indexes() && target.line > self.line && !continues && !migrates_in_place
    }
}
