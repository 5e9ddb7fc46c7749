//! Checks the layers inside `src/cli`, which the header of its `mod.rs` draws.

use super::*;

/// From top to bottom. A module may import from its own row and from the later ones.
const ROWS: [&[&str]; 11] = [
    &["dispatch"],
    &["command_line"],
    &["commands"],
    &["follow"],
    &["named", "queries"],
    &["client"],
    &["wire"],
    &["service", "signals"],
    &["args"],
    &["output"],
    &["failure"],
];

/// The modules that may import something that the rules forbid, each with the start of that path.
const EXCEPTIONS: [(&str, &str); 4] = [
    // It prints the definition of the whole command line.
    ("commands::completions", "command_line"),
    // It is the part of these two subcommands that needs the adapters, without which they also build.
    ("commands::admin_commands", "commands::init"),
    ("commands::admin_commands", "commands::grant"),
    // It has only tests.
    ("args::printed", ""),
];

/// The index in [`ROWS`] of a path's first segment.
fn row(path: &str) -> Option<usize> {
    ROWS.iter().position(|row| row.contains(&path.split("::").next().unwrap()))
}

/// The path inside `cli` to which a module's usage leads.
fn imported_path(module: &[&str], usage: &Usage) -> Option<String> {
    let segments = Vec::from_iter(usage.segments.iter().map(String::as_str));
    let (parent, rest) = match usage.levels_up() {
        0 => (&[][..], &segments[segments.iter().position(|segment| *segment == "cli")? + 1..]),
        levels => (&module[..module.len().saturating_sub(levels)], &segments[levels..]),
    };
    (!rest.is_empty()).then(|| [parent, rest].concat().join("::"))
}

fn broken_rule(module: &[&str], path: &str) -> Option<&'static str> {
    let Some(imported_row) = row(path) else { return Some("import it from the module that defines it") };
    if Some(imported_row) < row(module[0]) {
        return Some("it belongs to a higher layer");
    }

    match (module, &Vec::from_iter(path.split("::"))[..]) {
        (["commands", importer, ..], ["commands", imported, ..]) if importer != imported && *importer != "apply" => {
            Some("only `apply` may use another subcommand, so move what they share to a lower layer")
        }
        _ => None,
    }
}

/// `file` is relative to `src/cli`.
fn violations(file: &str, source: &str) -> Vec<Violation> {
    let module = Vec::from_iter(file.trim_end_matches(".rs").trim_end_matches("/mod").split('/'));
    let violation = |line, rule| Violation { file: format!("cli/{file}"), line, rule };
    if row(module[0]).is_none() {
        return vec![violation(1, "add this module to ROWS, and to the header of `cli/mod.rs`".to_owned())];
    }

    let mut violations = Vec::new();
    for usage in usages(&product_code(source)) {
        let Some(path) = imported_path(&module, &usage) else { continue };
        let is_exception =
            EXCEPTIONS.iter().any(|(from, to)| module.join("::").starts_with(from) && path.starts_with(to));
        if let Some(rule) = broken_rule(&module, &path)
            && !is_exception
        {
            violations.push(violation(usage.line, format!("must not import `{path}`: {rule}")));
        }
    }
    violations
}

#[test]
fn imports_point_to_lower_layers() {
    let mut shown = Vec::new();
    for (file, path) in sources() {
        let Some(file) = file.strip_prefix("cli/") else { continue };
        let has_only_tests = file.starts_with("screen_tests") || file.ends_with("/tests.rs");
        if file != "mod.rs" && !has_only_tests {
            shown.extend(violations(file, &fs::read_to_string(path).unwrap()).iter().map(ToString::to_string));
        }
    }
    assert!(shown.is_empty(), "\n{}\n", shown.join("\n"));
}

#[test]
fn the_root_module_defines_nothing() {
    for item in parse(include_str!("../../../src/cli/mod.rs")).items {
        let (Item::Mod(ItemMod { vis, .. }) | Item::Use(syn::ItemUse { vis, .. })) = item else {
            panic!("it may only declare modules and export their items");
        };
        assert!(!matches!(vis, Visibility::Restricted(_)), "import an item from the module that defines it");
    }
}

#[test]
fn each_rule_finds_its_violation() {
    // The file, its source, and the number of violations.
    for (file, source, count) in [
        ("named.rs", "use crate::cli::command_line::CliCommand;", 1),
        ("wire.rs", "use super::{queries::heard, service};", 1),
        ("output/status.rs", "fn f() { super::super::args::yes::is_set() }", 1),
        ("commands/list.rs", "use crate::cli::{note, output::print::form};", 1),
        ("commands/list.rs", "use super::freeze::FreezeArgs;", 1),
        ("commands/start.rs", "use crate::cli::commands::{apply, start};", 1),
        ("commands/apply/mod.rs", "use crate::cli::commands::{plan, start};", 0),
        ("commands/steer/advice.rs", "use super::follow_up::describe;", 0),
        ("wire.rs", "pub use crate::cli::dispatch::program;", 1),
        ("toolbox.rs", "", 1),
    ] {
        assert_eq!(violations(file, source).len(), count, "{file}: {source}");
    }
}
