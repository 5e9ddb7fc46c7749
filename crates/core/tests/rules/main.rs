//! Fast tests of the pure rules: lifecycle decisions, pre-stop checks, the audit, and replays of real clusters. They
//! need no simulator and no clock.

#[path = "../../../../tests/support/golden.rs"]
mod golden;
#[path = "../../../worker/tests/world/hostile/instance.rs"]
mod instance;
mod recorded_rules;
mod update;
