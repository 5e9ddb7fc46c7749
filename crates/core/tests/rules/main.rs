//! The rules by themselves: what decides, what audits it, and what real clusters did. No world, no time: run these all day.

mod audit;
#[path = "../../../../tests/support/golden.rs"]
mod golden;
#[path = "../../../worker/tests/world/hostile/instance.rs"]
mod instance;
mod recorded_rules;
