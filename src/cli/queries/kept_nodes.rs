//! Adds to the status of an ended rollback which nodes still have the undone type.

use crate::app::kept_nodes::{advice, read};
use crate::app::tracked::Tracked;
use crate::cli::output::print::note;
use crate::ports::{Clock, EventLog};

pub(crate) async fn note_kept_nodes(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) {
    match Box::pin(read(tracked, log, clock)).await {
        Ok(Some(kept)) => note(&format!("\n{}", advice(&kept))),
        Ok(None) => {}
        Err(failure) => note(&format!("cannot check whether a node still has the undone type: {failure}")),
    }
}
