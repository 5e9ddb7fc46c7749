//! Complete updates, run by the real worker loop in the simulated world. The tests use virtual time, and start no
//! servers or processes.

mod access;
mod admission;
mod auto_scaling;
mod cancel_and_rollback;
mod capacity;
mod cluster_release;
mod concurrent_appends;
mod crash;
mod discovery;
mod dry_runs;
mod events;
mod external_changes;
mod faults;
mod fencing_tag;
#[path = "../../../../tests/support/golden.rs"]
mod golden;
mod harness;
mod health_hooks;
mod hostile;
mod idle;
mod large_streams;
mod leader_priority;
mod machine_suspend;
mod node_calls;
mod node_discovery;
mod operation_plans;
mod operations;
mod other_cluster;
mod other_name;
mod pace;
mod plan;
mod recovery_start;
mod result_check;
mod scheduled_events;
mod servers;
mod shapes;
mod store_restore;
mod tasks;
mod unreliable_responses;
mod update;
mod upgrade;
mod volume;
mod voter_restart;
mod workers;
mod write_probe;
