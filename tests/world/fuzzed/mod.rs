//! The fuzz targets that `.fuzz/` runs, tested here on their seed corpus.

mod documents;
mod fold;

use std::fs;
use std::path::Path;

#[test]
fn the_seed_corpus_passes() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let checked = |folder: &str, check: fn(&[u8])| {
        let files = fs::read_dir(top.join(folder)).expect("a folder").map(|entry| entry.expect("an entry").path());
        files.map(|file| check(&fs::read(file).expect("a file"))).count()
    };
    assert!(checked(".fuzz/seeds/documents", documents::read) > 2);
    assert!(checked("tests/fixtures/projections", fold::check_stream) > 20);
}
