//! Checks the source tree: the dependencies between layers, the independence of audits,
//! the Docker build context, and that every test file is compiled.

mod cli;
mod source;
mod views;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use syn::{Expr, ExprLit, Item, ItemMod, Lit, Visibility};

use self::source::{Usage, UsageKind, definitions, parse, product_code, tokens, usages};

/// A top-level module of `esdb_rollout`, which may be a separate crate, and the layers that it may depend on.
struct Layer {
    name: &'static str,
    dependencies: &'static [&'static str],
    /// Whether the layer must not use anything in [`IMPURE`].
    pure: bool,
}

const fn layer(name: &'static str, dependencies: &'static [&'static str]) -> Layer {
    Layer { name, dependencies, pure: false }
}

const fn pure(name: &'static str, dependencies: &'static [&'static str]) -> Layer {
    Layer { name, dependencies, pure: true }
}

/// The allowed dependencies. `ports` may use `lifecycle::action`, which only describes calls as data.
const LAYERS: &[Layer] = &[
    pure("domain", &[]),
    pure("event", &["domain"]),
    pure("plan", &["domain", "event", "lifecycle"]),
    pure("lifecycle", &["domain", "event", "plan"]),
    pure("update", &["domain", "event", "plan", "lifecycle"]),
    pure("lease", &["domain"]),
    pure("foreground", &["domain", "event", "plan", "lifecycle", "update", "lease"]),
    pure("views", &["domain", "event", "plan", "lifecycle", "update", "lease", "foreground"]),
    layer("ports", &["domain", "lifecycle::action"]),
    layer("codec", &["domain", "event", "plan", "lifecycle", "update", "lease", "ports"]),
    layer("store", &["domain", "event", "plan", "lifecycle", "update", "lease", "views", "codec", "ports"]),
    layer(
        "worker",
        &["domain", "event", "plan", "lifecycle", "update", "lease", "foreground", "views", "codec", "ports", "store"],
    ),
    layer("esdb", &["domain", "codec", "ports"]),
    layer("ec2", &["domain", "codec", "ports"]),
    layer("without_ec2", &["domain", "ports"]),
    layer("sim", &["domain", "ports"]),
    layer("wire", &["domain", "sim"]),
    layer("exit", &["domain", "event", "plan", "lifecycle", "update", "foreground"]),
    layer("config", &["domain", "esdb", "store"]),
    pure("iam", &["domain"]),
    layer("outbound", &[]),
    layer(
        "runner",
        &["domain", "event", "plan", "lifecycle", "update", "views", "ports", "worker", "config", "outbound"],
    ),
    layer("report", &["domain", "event", "plan", "lifecycle", "update", "views"]),
    layer(
        "notify",
        &[
            "domain",
            "event",
            "plan",
            "lifecycle",
            "update",
            "lease",
            "views",
            "codec",
            "ports",
            "store",
            "worker",
            "config",
            "outbound",
            "app",
        ],
    ),
    layer(
        "app",
        &[
            "domain",
            "event",
            "plan",
            "lifecycle",
            "update",
            "lease",
            "foreground",
            "views",
            "codec",
            "ports",
            "store",
            "worker",
            "exit",
            "config",
            "runner",
        ],
    ),
    layer(
        "serve",
        &[
            "domain",
            "event",
            "plan",
            "lifecycle",
            "update",
            "views",
            "codec",
            "ports",
            "store",
            "worker",
            "report",
            "exit",
            "config",
            "app",
        ],
    ),
    layer("rehearsal", ANYTHING),
    layer("cli", ANYTHING),
    layer("lib", ANYTHING),
    layer("main", ANYTHING),
];

const ANYTHING: &[&str] = &["*"];

/// Identifiers that pure layers must not use: I/O, clocks, randomness, and nondeterministic iteration order.
const IMPURE: &[&str] = &[
    "tokio",
    "std::time::Instant",
    "SystemTime",
    "HashMap",
    "HashSet",
    "rand",
    "std::fs",
    "TcpListener",
    "TcpStream",
    "std::env",
    "reqwest",
];

/// Identifiers for arguments, printing and HTTP, which only a front end may use.
const FRONT_END: &[&str] =
    &["clap", "indicatif", "print", "println", "eprint", "eprintln", "stdin", "stdout", "stderr", "axum", "reqwest"];

/// External crates that only one layer may use, by the start of their names.
const OWNED: &[(&str, &str)] = &[("eventstore", "esdb"), ("aws_", "ec2"), ("rquickjs", "sim")];

/// A violation of a rule, and its location.
#[derive(Debug, PartialEq, Eq)]
struct Violation {
    file: String,
    line: usize,
    rule: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.rule)
    }
}

/// Crates that each form one layer. In `core`, each top-level module is a layer.
const CRATES: [&str; 7] = ["views", "store", "worker", "esdb", "ec2", "sim", "wire"];

/// Returns every source file, with a name that starts with its layer, such as `domain/ids.rs`.
fn sources() -> Vec<(String, PathBuf)> {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut directories = vec![(String::new(), top.join("src")), (String::new(), top.join("crates/core/src"))];
    directories.extend(CRATES.map(|name| (format!("{name}/"), top.join(format!("crates/{name}/src")))));

    let mut sources = Vec::new();
    for (prefix, directory) in directories {
        let mut paths = Vec::new();
        collect_rust_files(&directory, &mut paths);
        assert!(!paths.is_empty(), "no source files in {}", directory.display());

        for path in paths {
            let relative = path.strip_prefix(&directory).expect("a path in the source directory");
            let file = relative.to_str().expect("UTF-8").replace('\\', "/");
            sources.push((format!("{prefix}{file}"), path));
        }
    }

    sources.sort();
    sources
}

/// Returns the layer that a file belongs to.
fn layer_of(file: &str) -> &str {
    let first = file.split('/').next().unwrap_or(file);
    first.strip_suffix(".rs").unwrap_or(first)
}

/// Returns the rule violations in one file.
fn check(file: &str, source: &str) -> Vec<Violation> {
    let violation = |line, rule| Violation { file: file.to_owned(), line, rule };
    let name = layer_of(file);
    let Some(layer) = LAYERS.iter().find(|layer| layer.name == name) else {
        return vec![violation(1, format!("`{name}` has no dependency rule; add it to LAYERS"))];
    };

    let usages = usages(&tokens(source));
    usages.iter().filter_map(|usage| Some(violation(usage.line, broken_rule(layer, usage)?))).collect()
}

fn broken_rule(layer: &Layer, usage: &Usage) -> Option<String> {
    let name = layer.name;
    if let Some(path) = forbidden_import(layer, usage) {
        let allowed = if layer.dependencies.is_empty() { "none".into() } else { layer.dependencies.join(", ") };
        return Some(format!("`{name}` must not depend on `{path}` (allowed: {allowed})"));
    }

    if layer.pure
        && let Some(word) = IMPURE.iter().find(|word| usage.contains(word))
    {
        return Some(format!("`{name}` is pure and must not use `{word}`"));
    }

    if name == "app"
        && let Some(word) = FRONT_END.iter().find(|word| usage.contains(word))
    {
        return Some(format!("`app` must not use `{word}`, which belongs to a front end"));
    }

    // A crate is imported or starts a path, unlike a field or variable such as `aws_events`.
    let may_name_a_crate = usage.kind == UsageKind::Import || usage.segments.len() > 1;
    let (start, owner) = OWNED.iter().find(|(start, _)| usage.segments[0].starts_with(start))?;
    let is_cryptography = usage.segments[0] == "aws_lc_rs";
    (may_name_a_crate && !is_cryptography && *owner != name).then(|| format!("only `{owner}` may use `{start}`"))
}

/// The layer and its module, if the path leads to one on which `layer` must not depend.
fn forbidden_import(layer: &Layer, usage: &Usage) -> Option<String> {
    let [root, imported, rest @ ..] = &usage.segments[..] else { return None };
    let is_ours = ["crate", "esdb_rollout", "esdb_rollout_core"].contains(&root.as_str());
    if !is_ours || !LAYERS.iter().any(|other| other.name == imported) {
        return None;
    }

    let path = rest.first().map_or_else(|| imported.clone(), |module| format!("{imported}::{module}"));
    let is_allowed = imported == layer.name || ["*", imported, &path].iter().any(|it| layer.dependencies.contains(it));
    (!is_allowed).then_some(path)
}

fn collect_rust_files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap_or_else(|e| panic!("{}: {e}", directory.display())) {
        let path = entry.expect("an entry of the directory").path();
        if path.is_dir() {
            collect_rust_files(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn dependencies_point_inwards() {
    let mut violations = Vec::new();
    let mut layers = BTreeSet::new();
    for (file, path) in sources() {
        // This code is generated from the server's protocol definitions.
        if file.starts_with("wire/proto/") {
            continue;
        }
        layers.insert(layer_of(&file).to_owned());
        violations.extend(check(&file, &fs::read_to_string(path).unwrap_or_else(|e| panic!("{file}: {e}"))));
    }

    let shown: Vec<String> = violations.iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "\n{}\n", shown.join("\n"));

    for layer in LAYERS {
        assert!(layers.contains(layer.name), "LAYERS lists `{}`, which does not exist", layer.name);
    }
}

/// Whether a file of the aggregate takes part in its decision.
fn is_decision(file: &str) -> bool {
    let is_other = ["/mod.rs", "/fold.rs", "/watch.rs", "/audit.rs"].iter().any(|end| file.ends_with(end));
    file.starts_with("update/decide/") || (file.starts_with("update/features/") && !is_other)
}

/// The names of the functions, constants and types that a file shares with other modules of its crate.
fn shared_names(code: &syn::File) -> impl Iterator<Item = String> {
    let shared = definitions(code).into_iter().filter(|item| matches!(item.visibility, Visibility::Restricted(_)));
    shared.map(|item| item.name)
}

/// An audit that shared a rule with a decision would share its bugs. Privacy cannot prevent that within one folder.
#[test]
fn no_audit_of_a_feature_uses_the_code_of_a_decision() {
    let read = |(file, path)| (file, product_code(&fs::read_to_string(path).expect("a source")));
    let files: Vec<(String, syn::File)> =
        sources().into_iter().filter(|(file, _)| layer_of(file) == "update").map(read).collect();
    let decisions = files.iter().filter(|(file, _)| is_decision(file));
    let mut forbidden: BTreeSet<String> = decisions.flat_map(|(_, code)| shared_names(code)).collect();
    forbidden.insert("decide".to_owned());
    let forbidden_in = |usages: Vec<Usage>| -> Vec<String> {
        usages.into_iter().flat_map(|usage| usage.segments).filter(|name| forbidden.contains(name)).collect()
    };

    let audits: Vec<_> = files.iter().filter(|(file, _)| file.ends_with("/audit.rs")).collect();
    assert!(!audits.is_empty(), "no audit was found");
    for (file, code) in audits {
        let used = forbidden_in(usages(code));
        assert!(used.is_empty(), "{file} must not use {used:?}, which a decision defines");
    }

    // The checker finds each of these uses.
    for code in ["self.cannot_fail_over()", "use super::election::SETTLES_WITHIN;", "fn f(_: &DecisionContext) {}"] {
        assert_eq!(forbidden_in(usages(&tokens(code))).len(), 1, "{code}");
    }
}

#[test]
fn no_verdict_is_compared_with_a_string() {
    let comparisons = [".verdict == \"", ".verdict != \"", ".verdict, \""];
    let mut violations = Vec::new();
    for (file, path) in sources().into_iter().filter(|(file, _)| !file.contains("tests")) {
        let source = fs::read_to_string(path).expect("a source");
        let product = source.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        for line in product.lines() {
            if comparisons.iter().any(|comparison| line.contains(comparison)) {
                violations.push(format!("{file}: {}", line.trim()));
            }
        }
    }
    assert!(violations.is_empty(), "a typo would compile, so use the method `verdict`: {violations:#?}");
}

#[test]
fn only_the_reader_builds_a_status() {
    let may_build =
        |file: &str| file.starts_with("views/") || file.starts_with("store/status/") || file.contains("tests");
    for (file, path) in sources().into_iter().filter(|(file, _)| !may_build(file)) {
        let code = product_code(&fs::read_to_string(path).expect("a source"));
        let builds_one =
            usages(&code).iter().any(|usage| usage.segments.ends_with(&["UpdateStatus".into(), "in_history".into()]));
        assert!(!builds_one, "{file} must get its status from `StatusReader`");
    }
}

/// The image build sees only what `Dockerfile` copies and `.dockerignore` allows. An `include_str!` of any other file
/// would break only that build, which runs rarely.
#[test]
fn the_docker_context_has_every_included_file() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |name: &str| fs::read_to_string(top.join(name)).unwrap_or_else(|e| panic!("{name}: {e}"));
    let dockerfile = read("Dockerfile");
    let ignore = read(".dockerignore");

    // The top-level directories of the included files.
    let mut included = BTreeSet::new();
    for (_, path) in &sources() {
        let source = fs::read_to_string(path).expect("a source");
        for named in source.split("include_str!(\"").skip(1).filter_map(|rest| rest.split('"').next()) {
            let file = path.with_file_name("").join(named).canonicalize().unwrap_or_else(|e| panic!("{named}: {e}"));
            let file =
                file.strip_prefix(top.canonicalize().expect("a path")).expect("a path in the workspace").to_owned();
            included.insert(file.iter().next().expect("a name").to_str().expect("UTF-8").to_owned());
        }
    }
    assert!(included.contains("projections"), "{included:?}");

    // The image is built without tests.
    for dir in included.iter().filter(|dir| *dir != "tests") {
        let is_copied = dockerfile.lines().any(|line| line == format!("COPY {dir} {dir}"));
        let is_allowed = ignore.lines().any(|line| line == format!("!{dir}"));
        assert!(
            is_copied && is_allowed,
            "the sources include a file from {dir}, which Dockerfile and .dockerignore exclude"
        );
    }
}

/// Returns the root files of a package's test binaries: those that Cargo discovers, and those in its manifest.
fn test_roots(package: &Path) -> Vec<PathBuf> {
    let manifest: toml::Table = fs::read_to_string(package.join("Cargo.toml")).unwrap().parse().unwrap();
    let declared = manifest.get("test").and_then(toml::Value::as_array).into_iter().flatten();
    let mut roots: Vec<PathBuf> = declared.filter_map(|test| Some(package.join(test.get("path")?.as_str()?))).collect();

    let discovers_tests = manifest["package"].get("autotests").and_then(toml::Value::as_bool) != Some(false);
    if discovers_tests {
        let entries = fs::read_dir(package.join("tests")).unwrap().map(|entry| entry.unwrap().path());
        let candidates = entries.map(|path| if path.is_dir() { path.join("main.rs") } else { path });
        roots.extend(candidates.filter(|path| path.is_file() && path.extension().is_some_and(|e| e == "rs")));
    }
    roots
}

/// Where the files of a module's submodules are.
#[derive(Clone, Copy)]
enum Submodules {
    /// For a crate root, a `mod.rs` and a `#[path]` module.
    NextToFile,
    /// In `name/`, for any other `name.rs`.
    InSubdirectory,
}

/// Adds `file` and, recursively, the files of its `mod name;` declarations to `found`.
fn collect_modules(file: &Path, submodules: Submodules, found: &mut BTreeSet<PathBuf>) {
    let file = file.canonicalize().unwrap_or_else(|e| panic!("{}: {e}", file.display()));
    let source = fs::read_to_string(&file).unwrap();
    let parent = file.parent().unwrap();
    let directory = match submodules {
        Submodules::NextToFile => parent.to_owned(),
        Submodules::InSubdirectory => file.with_extension(""),
    };

    for item in parse(&source).items {
        let Item::Mod(module @ ItemMod { content: None, .. }) = &item else { continue };
        let name = module.ident.to_string();
        let flat = directory.join(format!("{name}.rs"));
        match path_attribute(module) {
            Some(path) => collect_modules(&parent.join(path), Submodules::NextToFile, found),
            None if flat.is_file() => collect_modules(&flat, Submodules::InSubdirectory, found),
            None => collect_modules(&directory.join(name).join("mod.rs"), Submodules::NextToFile, found),
        }
    }
    found.insert(file);
}

fn path_attribute(module: &ItemMod) -> Option<String> {
    let attribute = module.attrs.iter().find(|attribute| attribute.path().is_ident("path"))?;
    match &attribute.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) => Some(path.value()),
        _ => None,
    }
}

/// Returns the Rust files in the `tests/` directories of a workspace that no test binary includes.
fn orphaned_test_files(workspace: &Path) -> Vec<PathBuf> {
    let crates = fs::read_dir(workspace.join("crates")).unwrap().map(|entry| entry.unwrap().path());
    let mut all = Vec::new();
    let mut included = BTreeSet::new();
    for package in crates.chain([workspace.to_owned()]).filter(|package| package.join("tests").is_dir()) {
        collect_rust_files(&package.join("tests"), &mut all);
        for root in test_roots(&package) {
            collect_modules(&root, Submodules::NextToFile, &mut included);
        }
    }

    all.retain(|file| !included.contains(&file.canonicalize().unwrap()));
    all.sort();
    all
}

#[test]
fn tests_in_virtual_time_seed_their_runtime() {
    let mut rust_files = Vec::new();
    for directory in ["src", "tests", "crates/worker"] {
        collect_rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(directory), &mut rust_files);
    }

    let unseeded_test = "#[tokio::test(start_paused = true)]";
    let is_unseeded = |file| fs::read_to_string(file).unwrap().lines().any(|line| line.trim() == unseeded_test);
    let unseeded = Vec::from_iter(rust_files.iter().filter(|file| is_unseeded(*file)));
    assert!(unseeded.is_empty(), "add `crate = \"esdb_rollout_rig::seeded\"` to the tests of {unseeded:#?}");
}

/// Cargo silently ignores a file in a test binary's directory that no `mod` declares.
#[test]
fn every_test_file_belongs_to_a_test_binary() {
    let orphans = orphaned_test_files(Path::new(env!("CARGO_MANIFEST_DIR")));
    assert!(orphans.is_empty(), "these files never run; declare each with `mod` in its test binary: {orphans:#?}");

    // The checker finds the two orphans of this workspace.
    let workspace = tempfile::tempdir().unwrap();
    for (file, text) in [
        ("Cargo.toml", "[package]"),
        ("tests/a/main.rs", "mod used;\n// mod forgotten;\n#[path = \"../shared/x.rs\"]\npub mod y;"),
        ("tests/a/used.rs", "mod inner;"),
        ("tests/a/used/inner.rs", ""),
        ("tests/a/forgotten.rs", ""),
        ("tests/shared/x.rs", ""),
        ("crates/b/Cargo.toml", "[package]\nautotests = false"),
        ("crates/b/tests/undeclared.rs", ""),
    ] {
        let path = workspace.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    let expected = ["crates/b/tests/undeclared.rs", "tests/a/forgotten.rs"].map(|file| workspace.path().join(file));
    assert_eq!(orphaned_test_files(workspace.path()), expected);
}

#[test]
fn the_checker_reports_violations() {
    // The file, its source, the line of its only violation, and a part of the message.
    let table = [
        ("domain/x.rs", "use crate::event::Event;", 1, "`domain` must not depend on `event::Event` (allowed: none)"),
        ("update/x.rs", "\n\nfn f() { crate::codec::decode() }", 3, "`update` must not depend on `codec::decode`"),
        ("update/x.rs", "use crate::{domain::ids, ports::{Clock}};", 1, "`update` must not depend on `ports::Clock`"),
        ("update/x.rs", "m!(crate::codec::decode::<u8>())", 1, "`update` must not depend on `codec::decode`"),
        ("update/x.rs", "use crate::codec::*;", 1, "`update` must not depend on `codec::*`"),
        ("update/x.rs", "use std::{fmt, fs};", 1, "`update` is pure and must not use `std::fs`"),
        ("update/x.rs", "use std::net::TcpStream;", 1, "`update` is pure and must not use `TcpStream`"),
        (
            "update/x.rs",
            "use crate::{\n    domain::ids,\n    worker::{self},\n};",
            3,
            "`update` must not depend on `worker::self`",
        ),
        ("ports/x.rs", "use crate::event::Event;", 1, "`ports` must not depend on `event::Event`"),
        ("worker/mod.rs", "use crate::esdb::EventStoreLog;", 1, "`worker` must not depend on `esdb::EventStoreLog`"),
        ("esdb/x.rs", "use crate::lifecycle::limits::ACT_WINDOW;", 1, "`esdb` must not depend on `lifecycle::limits`"),
        ("sim/x.rs", "use crate::esdb::Credentials;", 1, "`sim` must not depend on `esdb::Credentials`"),
        ("views/x.rs", "use crate::codec;", 1, "`views` must not depend on `codec`"),
        ("cli/x.rs", "// a comment\nuse eventstore::Client;", 2, "only `esdb` may use `eventstore`"),
        ("worker/x.rs", "fn f(_: aws_sdk_ec2::Client) {}", 1, "only `ec2` may use `aws_`"),
        ("serve/x.rs", "use {aws_config as config};", 1, "only `ec2` may use `aws_`"),
        ("lease/x.rs", "use tokio::time;", 1, "`lease` is pure and must not use `tokio`"),
        ("update/x.rs", "use std::collections::{BTreeMap, HashMap};", 1, "`update` is pure and must not use `HashMap`"),
        ("domain/x.rs", "let t = std::time::Instant::now();", 1, "must not use `std::time::Instant`"),
        ("serve/x.rs", "use crate::cli::failure::Failure;", 1, "`serve` must not depend on `cli::failure`"),
        ("app/x.rs", "use crate::cli::note;", 1, "`app` must not depend on `cli::note`"),
        ("app/x.rs", "use crate::serve::Access;", 1, "`app` must not depend on `serve::Access`"),
        ("app/x.rs", "fn f() { eprintln!() }", 1, "`app` must not use `eprintln`"),
        ("attic/x.rs", "", 1, "`attic` has no dependency rule"),
    ];
    for (file, source, line, rule) in table {
        let violations = check(file, source);
        assert_eq!(violations.len(), 1, "{file}: {source}: {violations:?}");
        let shown = violations[0].to_string();
        assert!(shown.starts_with(&format!("{file}:{line}: ")), "{shown}, expected line {line}");
        assert!(shown.contains(rule), "{shown}, expected {rule}");
    }
}

#[test]
fn the_checker_accepts_valid_code() {
    let table = [
        ("update/x.rs", "use crate::domain::ids::NodeName;\nuse super::event::*;\nuse crate::lifecycle::state;"),
        ("ports/x.rs", "use crate::lifecycle::action::Call; use tokio::sync::mpsc;"),
        ("domain/x.rs", "//! Knows nothing of [`crate::worker`], tokio or HashMap.\n/* tokio /* HashMap */ rand */"),
        ("domain/x.rs", "const HELP: &str = \"crate::worker \\\" tokio\"; let r = r#\"HashMap \" rand\"#;"),
        ("esdb/x.rs", "use eventstore::Client; use crate::ports::EventLog;"),
        ("ec2/x.rs", "use aws_sdk_ec2::Client;"),
        ("serve/x.rs", "struct S { aws_events: u8 } fn f(s: S) -> u8 { s.aws_events }"),
        (
            "cli/wire.rs",
            "use crate::{esdb::EventStoreLog, ec2::Ec2Fleet, worker::Worker}; let eventstore_log = 1; let x = my_aws_x;",
        ),
    ];
    for (file, source) in table {
        assert_eq!(check(file, source), [], "{file}: {source}");
    }
}
