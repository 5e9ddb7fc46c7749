//! Finds the commit for `--version`. No other package has a build script for it, so a commit rebuilds only this one.

use std::env;
use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "ESDB_ROLLOUT_COMMIT";

/// As in the changelog.
const DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let stated = env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let Some(commit) = stated.or_else(checked_out) else { return };

    if commit.chars().all(|digit| digit.is_ascii_hexdigit()) {
        println!("cargo::rustc-env=BUILT_FROM_COMMIT={commit:.DIGITS$}");
    } else {
        println!("cargo::error={VARIABLE} is {commit:?}; set it to the output of `git rev-parse HEAD`, or unset it");
    }
}

fn checked_out() -> Option<String> {
    // Cargo would run this script for every build if it had to watch a missing path.
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = rev_parse(&["--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["--verify", "HEAD"])
}

/// Asks only this package's own repository. Git would otherwise find one that encloses an unpacked archive.
fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(["--git-dir", ".git", "rev-parse"]).args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
