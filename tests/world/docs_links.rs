//! Checks what applies to every page of the manual: above all, that its links and images resolve in the repository,
//! the archive and the Debian package, and that the pages which the sources name exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// The pages for users. Those for contributors link to sources, which are not packaged.
const MANUAL: &[&str] = &["README.md", "SECURITY.md", "docs"];

pub(crate) fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase();
    kept.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The text of a page outside its code blocks.
fn without_code_blocks(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchors of a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    without_code_blocks(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

fn assert_resolves(page: &Path, link: &str) {
    let (file, fragment) = match link.split_once('#') {
        Some((file, fragment)) => (file, Some(fragment)),
        None => (link, None),
    };

    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    assert!(target.exists(), "{}: {link}: no such file", page.display());

    if let Some(fragment) = fragment {
        assert!(anchors(&read(&target)).contains(fragment), "{}: {link}: no such anchor", page.display());
    }
}

/// The files at these paths of `root` and below them, without installed packages and hidden files.
fn files(root: &Path, paths: &[&str]) -> Vec<PathBuf> {
    let mut unvisited: Vec<PathBuf> = paths.iter().map(|path| root.join(path)).collect();
    let mut files = Vec::new();
    while let Some(path) = unvisited.pop() {
        if !path.is_dir() {
            files.push(path);
            continue;
        }

        for entry in fs::read_dir(&path).expect("a directory") {
            let name = entry.expect("a directory entry").file_name();
            if name != "node_modules" && name != "target" && !name.to_string_lossy().starts_with('.') {
                unvisited.push(path.join(name));
            }
        }
    }
    files
}

/// The Markdown files at these paths of `root` and below them.
pub(crate) fn pages(root: &Path, paths: &[&str]) -> Vec<PathBuf> {
    files(root, paths).into_iter().filter(|path| path.extension().is_some_and(|e| e == "md")).collect()
}

/// The relative targets of a page's links and images, in Markdown or HTML.
fn links(page: &str) -> Vec<String> {
    let text = without_code_blocks(page);
    let mut links = Vec::new();
    for (start, end) in [("](", ')'), (" src=\"", '"'), (" href=\"", '"')] {
        let targets = text.split(start).skip(1).filter_map(|rest| rest.split(end).next());
        links.extend(targets.filter(|link| !link.contains("://")).map(str::to_owned));
    }
    links
}

fn assert_links_resolve(root: &Path, paths: &[&str]) {
    let mut checked = 0;
    for page in pages(root, paths) {
        for link in links(&read(&page)) {
            assert_resolves(&page, &link);
            checked += 1;
        }
    }
    assert!(checked > 100, "only {checked} links were found");
}

#[test]
fn every_link_resolves_in_the_repository() {
    let for_contributors = ["ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md", "tests", "crates", "compose"];
    assert_links_resolve(repository(), &[MANUAL, &for_contributors].concat());
}

/// Runs a shell script in a temporary directory, with the repository as `$0`.
fn run(script: &str) -> TempDir {
    let directory = TempDir::new().unwrap();
    let output = Command::new("sh").args(["-ec", script]).arg(repository()).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    directory
}

#[test]
fn every_link_resolves_in_the_archive() {
    let directory = run(r#""$0/packaging/archive" /bin/true release; tar -xzf release.tar.gz"#);
    assert_links_resolve(&directory.path().join("release"), MANUAL);
}

#[test]
fn every_link_resolves_in_the_package() {
    if Command::new("dpkg-deb").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "dpkg-deb is not installed");
        eprintln!("skipped: dpkg-deb is not installed");
        return;
    }

    // Compressing the real program is slow. A script takes its place, so the tools for binaries must do nothing.
    let directory = run(r#"
        printf '#!/bin/sh\necho esdb-rollout 1.0.0\n' > program
        chmod +x program
        for tool in strip dpkg-shlibdeps; do ln -s /bin/true $tool; done
        package=$(PATH="$PWD:$PATH" CARGO_TARGET_DIR="$PWD" "$0/packaging/debian/build" program)
        dpkg-deb --extract "$package" root"#);
    assert_links_resolve(&directory.path().join("root/usr/share/doc/esdb-rollout"), MANUAL);
}

#[test]
fn the_index_links_to_every_page() {
    let index = repository().join("docs/README.md");
    let linked = Vec::from_iter(links(&read(&index)).into_iter().map(|link| index.with_file_name(link)));
    for page in pages(repository(), &["docs"]) {
        assert!(page == index || linked.contains(&page), "the index lacks {}", page.display());
    }
}

/// Once its date has passed, such a command is refused, or stops a node at once.
#[test]
fn no_command_has_a_date_that_expires() {
    for page in pages(repository(), MANUAL) {
        let text = read(&page);
        for option in ["--until", "--not-before", "--waive-until"] {
            for rest in text.split(option).skip(1) {
                let value = rest.trim_start_matches([' ', '=', '\'', '"']);
                let is_date = value.split_once('-').is_some_and(|(year, _)| year.parse::<u16>().is_ok());
                assert!(!is_date, "{}: give {option} a duration or a placeholder", page.display());
            }
        }
    }
}

/// The pages of the manual that a text names, each with its anchor if it has one.
fn mentioned_pages(text: &str) -> Vec<&str> {
    let ends_a_link = |c: char| !c.is_ascii_alphanumeric() && !"/.#_-".contains(c);
    let links = text.match_indices("docs/").filter_map(|(at, _)| text[at..].split(ends_a_link).next());
    links.map(|link| link.trim_end_matches('.')).filter(|link| link.contains(".md")).collect()
}

#[test]
fn every_page_that_a_source_names_exists() {
    let readme = repository().join("README.md");
    let directories = ["src", "crates", "tests", "packaging", "projections", "compose", ".ci", ".github"];
    let others = ["ARCHITECTURE.md", "CONTRIBUTING.md", "Cargo.toml", "Dockerfile", "docker-compose.yml"];

    let mut checked = 0;
    for file in files(repository(), &[&directories[..], &others].concat()) {
        // The streams of earlier commits name the pages of their time.
        if file.starts_with(repository().join("tests/fixtures/streams")) {
            continue;
        }

        // Binary files have no links.
        let Ok(text) = fs::read_to_string(&file) else { continue };

        // The notification tests cite a page of ntfy's manual.
        for link in mentioned_pages(&text).into_iter().filter(|link| !link.ends_with("/publish.md")) {
            println!("{}: {link}", file.display());
            assert_resolves(&readme, link);
            checked += 1;
        }
    }
    assert!(checked > 30, "only {checked} links were found");
}

/// A parser that found nothing could make the other tests pass, so check the parsers against known input.
#[test]
fn the_parsers_handle_known_input() {
    let page = "## Write access, `x`\n```sh\n# a comment\n```\n";
    assert_eq!(Vec::from_iter(anchors(page)), ["write-access-x"]);

    let page = "[a](a.md#b) ![c](c.svg) <img src=\"d.png\"> [e](https://example.com)\n```\n[f](f.md)\n```\n";
    assert_eq!(links(page), ["a.md#b", "c.svg", "d.png"]);

    let text = "see docs/install.md. The docs/ folder (docs/how-to/undo.md#in-a-script)";
    assert_eq!(mentioned_pages(text), ["docs/install.md", "docs/how-to/undo.md#in-a-script"]);
}
