//! What needs neither sockets nor processes, and more than the worker: the commands on a simulated world, the projections, and the files of the
//! repository.

mod architecture;
mod asking;
mod docs_install;
mod ec2_reactions;
mod freeze;
mod fuzzed;
mod notify;
mod projections;
mod report;
mod requests;
mod steering;
mod supersede;
mod troubleshooting;

/// Much of the time of an update in virtual time goes into small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
