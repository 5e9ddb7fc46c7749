//! Tests above the worker that need no sockets or processes: commands against the simulator, the projections, and the
//! repository's own files.

mod apply;
mod architecture;
mod as_typed;
mod audit_trail;
mod commands;
mod completeness;
mod containers;
mod deleted_streams;
mod distance;
mod docs_generated;
mod docs_install;
mod docs_links;
mod drift;
mod ec2_reactions;
mod freeze;
mod fuzzed;
mod in_memory;
mod many_updates;
mod notify;
mod planned_later;
mod projections;
mod report;
mod request_feedback;
mod requests;
mod steering;
mod supersede;
mod terraform_policy;
mod troubleshooting;
mod undo;
