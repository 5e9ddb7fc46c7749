//! What `.fuzz/` feeds with what nobody thought of. Here it gets the files with which that search begins.

mod documents;
mod fold;

use std::fs;
use std::path::Path;

#[test]
fn the_files_with_which_the_search_begins_pass() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let played = |folder: &str, check: fn(&[u8])| {
        let files = fs::read_dir(top.join(folder)).expect("a folder").map(|entry| entry.expect("an entry").path());
        files.map(|file| check(&fs::read(file).expect("a file"))).count()
    };
    assert!(played(".fuzz/seeds/documents", documents::read) > 2);
    assert!(played("tests/fixtures/projections", fold::fold_and_look) > 20);
}
