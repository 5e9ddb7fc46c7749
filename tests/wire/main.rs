//! What takes real time, and no more than the store's client: the adapters, the simulated nodes over the wire, and rehearsals.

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
mod security;
mod serve;
#[path = "../support/mod.rs"]
mod support;
