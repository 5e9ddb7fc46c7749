//! Tests that use real sockets but need no AWS client: the event store adapters, the simulator's network servers, the
//! web server and rehearsals.

mod adapter_admin;
mod adapter_scripted;
mod adapter_store;
mod atom;
mod clients;
mod codegen;
mod diagnosis;
mod maintenance_scripts;
mod recorded;
mod rehearsal;
mod request_entry_points;
mod scavenge;
mod security;
mod serve;
mod server_versions;
#[path = "../support/mod.rs"]
mod support;
