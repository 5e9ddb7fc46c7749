//! Golden-file comparison for tests.

/// Compares text with its file in `tests/fixtures/golden`. With `ESDB_ROLLOUT_REFRESH_GOLDEN` set, rewrites the file.
pub fn golden(name: &str, found: &str) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/golden").join(name);
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_GOLDEN").is_some() {
        std::fs::write(&path, found).unwrap();
    }

    let expected = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let mut line_pairs = expected.lines().zip(found.lines()).enumerate();
    let differs = line_pairs.find(|(_, (expected, found))| expected != found);
    assert!(
        expected == found,
        "{name} differs from its golden file: {differs:?}; if that is intended, rerun with ESDB_ROLLOUT_REFRESH_GOLDEN=1\n{found}"
    );
}
