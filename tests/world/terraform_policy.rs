//! Checks that the Terraform module grants the actions of `esdb-rollout policy`, statement by statement.
//! `tests/terraform/run.py` also compares the resources and conditions, but needs Terraform.

const STATEMENTS: &str = include_str!("../../src/iam/statements.rs");
const MODULE: &str = include_str!("../../packaging/terraform/worker-role/main.tf");

/// For each occurrence of `marker`, the quoted strings up to the end of the next list: a statement's id and actions.
fn statements<'a>(source: &'a str, marker: &str) -> Vec<Vec<&'a str>> {
    let quoted = |text: &'a str| text.split_once(']').unwrap().0.split('"').skip(1).step_by(2).collect();
    source.split(marker).skip(1).map(quoted).collect()
}

#[test]
fn the_module_has_the_same_statements_as_the_policy_command() {
    let expected = statements(STATEMENTS, "    allow(");
    assert_eq!(expected[0][..2], ["Describe", "ec2:DescribeInstances"]);
    assert_eq!(statements(MODULE, " Sid "), expected);
}
