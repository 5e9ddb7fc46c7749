//! `apply --supersede`: replaces an unfinished update, and never leaves that update's node down.

use super::Apply;
use super::attendance::Attendance;
use super::confirmation::Confirmation;
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::app::unfinished::superseded_update;
use crate::cli::client::Client;
use crate::cli::output::print::note;
use crate::exit::Exit;
use crate::foreground::{Ending, Goal};
use crate::store::tracked::Tracked;
use crate::views::text;

const NOT_REQUESTED: &str = "the superseding update was not requested";

impl Apply<'_> {
    /// Replaces the unfinished update `old`. A node that is down is brought back first, because the plan may need it
    /// running. One that is stuck is not, because the new request may be its repair.
    pub(super) async fn supersede(&self, old: Tracked, submission: Submission) -> Result<Exit, Failure> {
        if old.history.update().node_out_of_service().is_some() {
            self.client.note(text!("update {} has a node out of service: {}", old.update, self.headline(&old)));
        }

        let mut old = Attendance::new(self, old);
        let mut ending = old.prepare_to_supersede().await;
        if ending == Ending::Completed {
            let answer = old.guard_during(self.plan_and_confirm(&submission)).await;
            let Ok(Confirmation::Given(plan)) = answer else {
                note_delayed_exit(self.client, &old, answer.as_ref().err());
                return match bring_back(old).await? {
                    Some(interrupted_exit) => Ok(interrupted_exit),
                    None => Box::pin(self.start(answer?, submission)).await,
                };
            };

            ending = old.prepare_to_supersede().await;
            if ending == Ending::Completed {
                let update = match old.wind_down_during(self.request(&plan, submission)).await {
                    Ok(update) => update,
                    Err(failure) => {
                        note_delayed_exit(self.client, &old, Some(&failure));
                        return match bring_back(old).await? {
                            Some(interrupted_exit) => Ok(interrupted_exit),
                            None => Err(failure),
                        };
                    }
                };

                let exit = old.wind_down_during(Box::pin(self.finish(update))).await?;
                if !may_not_have_started(exit) {
                    return Ok(exit);
                }
                let interrupted_exit = bring_back(old).await?;
                return Ok(interrupted_exit.unwrap_or(exit));
            }
        }

        note(NOT_REQUESTED);
        old.conclude(ending).await
    }

    /// Brings back the node of the update that `ended` was waiting to supersede, and returns the command's exit code.
    pub(super) async fn guard_superseded(&self, ended: &Tracked, exit: Exit) -> Result<Exit, Failure> {
        if may_not_have_started(exit)
            && let Some(old) = superseded_update(self.client.log, self.client.clock, ended).await?
        {
            let interrupted_exit = bring_back(Attendance::new(self, old)).await?;
            return Ok(interrupted_exit.unwrap_or(exit));
        }
        Ok(exit)
    }
}

/// Whether a request with this exit code may have ended before the update that it supersedes.
fn may_not_have_started(exit: Exit) -> bool {
    matches!(exit, Exit::Refused | Exit::Cancelled)
}

/// Reports now what would otherwise be reported at the exit, if that must wait for a node.
fn note_delayed_exit(client: Client<'_>, old: &Attendance<'_>, failure: Option<&Failure>) {
    if let Some(node) = old.tracked().history.update().node_out_of_service() {
        client.note(failure.map_or(NOT_REQUESTED.into(), Failure::screen));
        client.note(text!("{node} is still out of service"));
    }
}

/// Guards an update that is not replaced after all. Returns an exit code if that is interrupted.
async fn bring_back(mut old: Attendance<'_>) -> Result<Option<Exit>, Failure> {
    match old.pursue(Goal::Guard).await {
        Ending::Completed => {
            old.note_next_step().await;
            Ok(None)
        }
        ending => {
            note("no superseding update was started");
            old.conclude(ending).await.map(Some)
        }
    }
}
