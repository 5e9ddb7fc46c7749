//! Complete updates, run by the real worker loop in the simulated world. The tests use virtual time, and start no
//! servers or processes.

mod capacity;
mod crash;
mod endings;
mod events;
mod fence;
#[path = "../../../../tests/support/golden.rs"]
mod golden;
mod hostile;
mod idle;
mod limits;
mod operation_plans;
mod operations;
mod pace;
mod plan;
mod priority;
mod probing;
mod race;
mod restored;
mod return_ticket;
mod surprises;
mod survey;
mod tasks;
mod update;
mod upgrade;
mod volume;
mod ways_out;
mod word;

/// Small allocations account for much of the run time of an update in virtual time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
