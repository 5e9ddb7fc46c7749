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

/// The path from the crate's root, if a file's usage starts there.
fn path_from_root(file: &str, usage: &Usage) -> Option<String> {
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    let rest = if usage.segments[0] == "crate" {
        &usage.segments[1..]
    } else if usage.levels_up() == depth {
        &usage.segments[depth..]
    } else {
        return None;
    };
    (!rest.is_empty()).then(|| rest.join("::"))
}

/// The names of the methods that a file defines, without those of traits and private ones.
fn methods(code: &syn::File) -> impl Iterator<Item = String> {
    let visible = definitions(code).into_iter().filter(|item| !matches!(item.visibility, Visibility::Inherited));
    visible.filter(|item| item.is_method).map(|item| item.name)
}

/// The rank of the lowest layer that defines each method. A method that `core` also defines cannot be attributed to a
/// layer by its name, so it gets the lowest rank.
fn lowest_definitions(files: &[(String, syn::File)], core: &[syn::File]) -> BTreeMap<String, usize> {
    let mut lowest_definitions = BTreeMap::from_iter(core.iter().flat_map(methods).map(|method| (method, 0)));
    for (file, code) in files {
        let Some(rank) = rank(file) else { continue };
        for method in methods(code) {
            let lowest = lowest_definitions.entry(method).or_insert(rank);
            *lowest = rank.min(*lowest);
        }
    }
    lowest_definitions
}

/// `files` are the paths relative to `crates/views/src`, each with its code.
fn violations(files: &[(String, syn::File)], core: &[syn::File]) -> Vec<Violation> {
    let lowest_definitions = lowest_definitions(files, core);
    let mut violations = Vec::new();
    for (file, code) in files {
        let mut report = |line, rule| violations.push(Violation { file: format!("views/{file}"), line, rule });
        let Some(own_rank) = rank(file) else {
            report(1, "move this module into one of the layers".to_owned());
            continue;
        };

        let own_definitions = definitions(code);
        for usage in usages(code) {
            if let Some(path) = path_from_root(file, &usage) {
                match rank(&path) {
                    Some(imported) if imported > own_rank => {
                        report(usage.line, format!("`{path}` belongs to a higher layer"));
                    }
                    // The macro `text!` expands in other crates, which see only the root.
                    None if path.starts_with("TextBuilder") => {}
                    None if !OUTSIDE.contains(&path.split("::").next().unwrap()) => {
                        report(usage.line, format!("import `{path}` from its layer, and not from the root"));
                    }
                    Some(_) | None => {}
                }
            }

            // A higher layer adds methods to the types of a lower one, which could call them without an import.
            let name = &usage.segments[0];
            if usage.kind == UsageKind::MethodCall
                && let Some(&defined) = lowest_definitions.get(name)
                && defined > own_rank
                && !own_definitions.iter().any(|item| item.name == *name)
            {
                report(usage.line, format!("the method `{name}` belongs to the higher layer `{}`", FOLDERS[defined]));
            }
        }
    }
    violations
}

#[test]
fn a_layer_uses_only_lower_ones() {
    let mut files = Vec::new();
    let mut core = Vec::new();
    for (file, path) in sources() {
        if OUTSIDE.contains(&layer_of(&file)) {
            core.push(parse(&fs::read_to_string(&path).unwrap()));
        }

        let Some(file) = file.strip_prefix("views/") else { continue };
        if !["lib.rs", "test_history.rs"].contains(&file) {
            files.push((file.to_owned(), product_code(&fs::read_to_string(path).unwrap())));
        }
    }

    let shown = Vec::from_iter(violations(&files, &core).iter().map(ToString::to_string));
    assert!(shown.is_empty(), "\n{}\n", shown.join("\n"));
}

#[test]
fn each_rule_finds_its_violation() {
    let rendering = ("render/cluster.rs".to_owned(), parse("impl Status { pub fn table(&self) {} }"));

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
        let files = [rendering.clone(), (file.to_owned(), parse(source))];
        assert_eq!(violations(&files, &[]).len(), count, "{file}: {source}");
    }
}
