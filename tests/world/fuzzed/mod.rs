//! The fuzz targets that `.fuzz/` runs, tested here on their seed corpus.

mod documents;
mod fold;

use std::fs;
use std::path::Path;

#[test]
fn the_seed_corpus_passes() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let check_files = |folder: &str, check: fn(&[u8])| {
        let mut checked = 0;
        for entry in fs::read_dir(top.join(folder)).expect("a folder") {
            check(&fs::read(entry.expect("an entry").path()).expect("a file"));
            checked += 1;
        }
        checked
    };

    assert!(check_files(".fuzz/seeds/documents", documents::read) > 2);
    assert!(check_files("tests/fixtures/projections", fold::check_stream) > 10);
}
