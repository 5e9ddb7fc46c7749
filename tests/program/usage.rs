//! What the program answers to a mistaken command line, and the examples in its help.

use regex_lite::Regex;

use crate::fixture::{Fixture, exit};

/// Asserts that each command line is refused with one tip, which has the expected text, or with none of ours.
fn assert_tips(rows: &[(&str, Option<&str>)]) {
    let fixture = Fixture::new();
    for (line, expected) in rows {
        let (code, message) = fixture.outcome(&Vec::from_iter(line.split(' ')));
        let tips = Vec::from_iter(message.lines().filter(|line| line.contains("tip: ")));

        assert_eq!(code, exit::USAGE, "{line}: {message}");
        match expected {
            Some(text) => {
                assert_eq!(tips.len(), 1, "{line}: {message}");
                assert!(tips[0].contains(text), "{line}: {message}");
            }
            // Our tips quote with backticks, and those of clap do not.
            None => assert!(!tips.concat().contains('`'), "{line}: {message}"),
        }
    }
}

#[test]
fn a_subcommand_from_another_tool_gets_a_tip() {
    assert_tips(&[
        ("resize m6i.2xlarge", Some("`apply --target-type TYPE`")),
        ("restart", Some("`apply --strategy ")),
        ("scavenge", Some("`apply --strategy scavenge`")),
        ("patch", Some("`apply --run NAME`")),
        ("stop x", Some("`pause`")),
        ("abort x", Some("`cancel`")),
        ("undo x", Some("`rollback`")),
        ("STATUS x", Some("`status`")),
        ("histroy", Some("'history'")),
    ]);
}

#[test]
fn an_option_or_value_in_another_form_gets_a_tip() {
    assert_tips(&[
        ("apply m6i.xlarge", Some("`--target-type m6i.xlarge`")),
        ("--config x plan --type=m6i.xlarge", Some("`--target-type TYPE`")),
        ("apply restart", Some("`--strategy restart`")),
        ("apply --target-type m6i.xlarge --dry-run", Some("`plan` shows")),
        ("plan --dry-run", Some("omit it")),
        ("status -o json", Some("`--output json`")),
        ("list --json", Some("`--output json`")),
        ("status prod", Some("`--cluster prod`")),
        ("rollback a;b", Some("`--cluster 'a;b'`")),
        ("nodes prod", Some("`--cluster prod`")),
        ("freeze 2h", Some("`--until 2h`")),
        ("plan --profile prod", Some("AWS_PROFILE")),
        ("pause --json", None),
        ("rollback --dry-run", None),
        ("rollback m6i.large", None),
        ("apply --dwell soon", None),
    ]);
}

#[test]
fn the_long_help_starts_with_the_examples_and_the_common_options() {
    let fixture = Fixture::new();
    let help = fixture.run_ok(&["apply", "--help"]);
    let parts = ["\nExamples:", "\nUsage:", " --target-type <", "-y, --yes", " --gates <", " --throttle <"];
    assert!(parts.map(|part| help.find(part).unwrap()).is_sorted(), "{help}");
    assert!(fixture.run_ok(&["watch", "--help"]).lines().next().unwrap().contains("gate"));
    assert!(fixture.run_ok(&["grant", "--help"]).contains("$settings"));
}

#[test]
fn no_example_in_the_help_has_a_date_that_will_pass() {
    let fixture = Fixture::new();
    let date = Regex::new(r"\d{4}-\d\d-\d\d").unwrap();
    let overview = fixture.run_ok(&["--help"]);
    let (listing, _) = overview.split_once("Examples:").unwrap();
    let commands = Vec::from_iter(listing.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()));
    assert!(commands.contains(&"freeze"), "{overview}");

    for command in commands {
        let help = fixture.run_ok(&[command, "--help"]);
        assert_eq!(help.lines().find(|line| date.is_match(line)), None, "{command}");
    }
}
