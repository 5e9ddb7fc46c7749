//! Checks the layers inside `crates/views`, which the header of its `lib.rs` lists.

use std::collections::BTreeMap;

use super::*;

/// From bottom to top. A module may use its own folder and the earlier ones.
const FOLDERS: [&str; 6] = ["text", "recorded", "observed", "summary", "advice", "render"];

/// The modules of `core`, which the crate's root imports.
const OUTSIDE: [&str; 6] = ["domain", "event", "lifecycle", "foreground", "lease", "update"];

/// The index in [`FOLDERS`] of a file's or a path's first segment.
fn rank(path: &str) -> Option<usize> {
    FOLDERS.iter().position(|folder| path.split(['/', ':']).next() == Some(folder))
}

/// The paths from the crate's root that a file uses, with their offsets.
fn imports(file: &str, code: &str) -> Vec<(usize, String)> {
    let mut imports = Vec::new();
    for at in occurrences(code, "crate::") {
        imports.extend(paths(&code[at + "crate::".len()..]).into_iter().map(|path| (at, path)));
    }

    let to_the_root = "super::".repeat(file.trim_end_matches("/mod.rs").split('/').count());
    for at in occurrences(code, &to_the_root) {
        imports.extend(paths(&code[at + to_the_root.len()..]).into_iter().map(|path| (at, path)));
    }
    imports
}

/// The names of the methods that a file defines, without those of traits and private ones.
fn methods(code: &str) -> impl Iterator<Item = &str> {
    let signatures = code.lines().filter(|line| line.starts_with("    pub") && line.contains("self"));
    signatures.filter_map(|line| line.split_once(" fn ")?.1.split(|c| !is_word(c)).next())
}

/// The rank of the lowest layer that defines each method. A method that `core` also defines cannot be attributed to a
/// layer by its name, so it gets the lowest rank.
fn lowest_definitions(files: &[(String, String)], core: &str) -> BTreeMap<String, usize> {
    let mut lowest_definitions: BTreeMap<String, usize> = methods(core).map(|method| (method.to_owned(), 0)).collect();
    for (file, source) in files {
        let Some(rank) = rank(file) else { continue };
        for method in methods(&product_code(source)) {
            let lowest = lowest_definitions.entry(method.to_owned()).or_insert(rank);
            *lowest = rank.min(*lowest);
        }
    }
    lowest_definitions
}

/// `files` are the paths relative to `crates/views/src`, each with its source.
fn violations(files: &[(String, String)], core: &str) -> Vec<Violation> {
    let lowest_definitions = lowest_definitions(files, core);
    let mut violations = Vec::new();
    for (file, source) in files {
        let code = product_code(source);
        let mut report =
            |at, rule| violations.push(Violation { file: format!("views/{file}"), line: line_of(&code, at), rule });
        let Some(own_rank) = rank(file) else {
            report(0, "move this module into one of the layers".to_owned());
            continue;
        };

        for (at, path) in imports(file, &code) {
            match rank(&path) {
                Some(imported) if imported > own_rank => report(at, format!("`{path}` belongs to a higher layer")),
                None if !OUTSIDE.contains(&path.split("::").next().unwrap()) => {
                    report(at, format!("import `{path}` from its layer, and not from the root"));
                }
                Some(_) | None => {}
            }
        }

        // A higher layer adds methods to the types of a lower one, which could call them without an import.
        for (method, defined) in &lowest_definitions {
            if *defined > own_rank
                && !code.contains(&format!("fn {method}("))
                && let Some(at) = code.find(&format!(".{method}("))
            {
                report(at, format!("the method `{method}` belongs to the higher layer `{}`", FOLDERS[*defined]));
            }
        }
    }
    violations
}

#[test]
fn a_layer_uses_only_lower_ones() {
    let mut files = Vec::new();
    let mut core = String::new();
    for (file, path) in sources() {
        if OUTSIDE.contains(&layer_of(&file)) {
            core += &fs::read_to_string(&path).unwrap();
        }

        let Some(file) = file.strip_prefix("views/") else { continue };
        if !["lib.rs", "test_history.rs"].contains(&file) {
            files.push((file.to_owned(), fs::read_to_string(path).unwrap()));
        }
    }

    let shown = Vec::from_iter(violations(&files, &core).iter().map(ToString::to_string));
    assert!(shown.is_empty(), "\n{}\n", shown.join("\n"));
}

#[test]
fn each_rule_finds_its_violation() {
    let rendering = ("render/cluster.rs".to_owned(), "impl Status {\n    pub fn table(&self) {}\n}".to_owned());

    // The file, its source, and the number of violations.
    for (file, source, count) in [
        ("recorded/park.rs", "use crate::advice::steps;", 1),
        ("recorded/park.rs", "use crate::{text::plain, summary::progress::Progress};", 1),
        ("recorded/park.rs", "use super::super::observed::heard::Heard;", 1),
        ("text/mod.rs", "fn f() { super::render::plan::not_yet() }", 1),
        ("text/gate.rs", "use crate::trouble::Account;", 1),
        ("advice/steps.rs", "fn f(status: Status) { status.table() }", 1),
        ("render/overview.rs", "fn f(status: Status) { status.table() }", 0),
        ("recorded/why/node.rs", "use super::super::park; use crate::{domain::ids, text::plain};", 0),
        ("toolbox.rs", "", 1),
    ] {
        let files = [rendering.clone(), (file.to_owned(), source.to_owned())];
        assert_eq!(violations(&files, "").len(), count, "{file}: {source}");
    }
}
