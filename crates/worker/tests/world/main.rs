//! Whole updates by the worker's own loop, in the simulated world and in virtual time: no sockets, no processes.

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

/// Much of the time of an update in virtual time goes into small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
