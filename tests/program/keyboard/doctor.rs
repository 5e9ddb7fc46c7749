//! The screens of `doctor`, at 80 columns. `INSTA_UPDATE=always` rewrites the snapshots.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use super::Terminal;
use crate::fixture::process::assert_outcome;
use crate::fixture::screen::of_command;
use crate::fixture::{FILE, exit};

#[test]
fn checks_are_grouped_and_only_a_problem_takes_several_lines() {
    let mut terminal = Terminal::open();
    terminal.fixture.withhold_consent();
    let account = "voters = 3\naws_account = '123456789012'\n";
    terminal.fixture.write(FILE, terminal.fixture.read(FILE).replace("voters = 3\n", account));
    insta::assert_snapshot!("healthy", of_command(&terminal.runs("doctor").exits(0)));

    terminal.fixture.write(FILE, terminal.fixture.read(FILE).replace("voters = 3\n", "voters = 5\n"));
    terminal.fixture.extend_config(
        "[commands.patch]\ncommand = ['/missing/patch.sh']\nrestarts = 'machine'\n\
         [[notify]]\nname = 'pager'\ncommand = ['/bin/sh']\n",
    );
    insta::assert_snapshot!("problems", of_command(&terminal.runs("doctor").exits(exit::ERROR)));

    for (first_line, finding) in [
        ("#!/missing/bash -e", "needs the interpreter \"/missing/bash\""),
        ("#!/usr/bin/env python0", "needs the interpreter \"python0\""),
        ("#!/usr/bin/env -S -u HOME sh", "3 checks failed"),
        ("#!/bin/sh -e\r", "has Windows line endings"),
    ] {
        terminal.fixture.write("page.sh", format!("{first_line}\n"));
        let script = terminal.fixture.path("page.sh");
        std::fs::set_permissions(&script, Permissions::from_mode(0o755)).unwrap();
        let outcome = terminal.fixture.outcome_with("/bin/sh", &script, &["doctor"]);
        assert_outcome(outcome, exit::ERROR, &[finding]);
    }
}
