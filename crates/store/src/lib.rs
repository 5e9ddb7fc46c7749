//! The streams that workers and clients share: how they are read, listed and locked, and the [`status`] that they show.
//!
//! Events have no author, and ACLs have no prefixes, so any user can create the stream of an update. A lock on that
//! stream proves nothing either, because the user may have written first. So a request counts only if it is in the
//! [`index`], which only operators can write. That also spares workers `$all`, which only admins may read.

use esdb_rollout_core::{codec, domain, event, lease, lifecycle, plan, ports, update};
use esdb_rollout_views as views;

pub mod admission;
pub mod calendar;
pub mod checkpoint;
pub mod freeze;
pub mod heartbeats;
pub mod index;
pub mod last_error;
pub mod lock_test;
pub mod locks;
pub mod mark;
pub mod names;
pub mod offer;
pub mod protection;
pub mod queue;
pub mod reads;
pub mod requests;
pub mod status;
pub mod streams;
pub mod summaries;
pub mod tracked;
pub mod waiting;
