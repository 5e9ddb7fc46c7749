//! Where `build.rs` finds the commit.

use std::path::Path;
use std::process::Command;

use crate::fixture::{Fixture, REPOSITORY};

#[test]
fn the_commit_is_the_variables_or_else_that_of_the_packages_own_repository() {
    let fixture = Fixture::new();
    let script = fixture.path("build-script");
    let mut compile = Command::new(Path::new(env!("CARGO")).with_file_name("rustc"));
    compile.args(["--edition", "2024", "-o", &script, "build.rs"]).current_dir(REPOSITORY);
    assert!(compile.status().unwrap().success());

    let repository = "git init -q own && cd own && mkdir unpacked && \
        git -c user.name=ada -c user.email=ada@example.com commit -q --allow-empty -m first && git rev-parse HEAD";
    let head = fixture.program("sh", &["-c", repository]).run_ok();

    let run = |directory: &str, variable: &str| {
        let line = ["-c", r#"cd "$1" && "$2""#, "sh", directory, &script];
        fixture.program("sh", &line).env("ESDB_ROLLOUT_COMMIT", variable).run_ok()
    };
    let of_own = run("own", "");
    assert!(of_own.contains("rerun-if-changed=.git/refs/heads\n"), "{of_own}");
    assert!(of_own.ends_with(&format!("BUILT_FROM_COMMIT={}\n", &head[..8])), "{of_own}");
    assert!(run("own", "0123456789abcdef").ends_with("BUILT_FROM_COMMIT=01234567\n"));
    assert!(run("own", "main").contains("cargo::error="));
    assert_eq!(run("own/unpacked", ""), "cargo::rerun-if-env-changed=ESDB_ROLLOUT_COMMIT\n");
}
