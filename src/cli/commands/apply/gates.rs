//! Asks for the approvals of `--gates`, while the session and its worker keep running.
//!
//! At a gate, `foreground::decide` names the revision to ask about instead of exiting. The answer is an ordinary
//! `ApprovalGranted`.

use tokio::sync::watch;

use super::Apply;
use crate::app::append::append_command;
use crate::cli::client::Client;
use crate::cli::follow::Follower;
use crate::cli::output::display::UpdateDisplay;
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::note;
use crate::domain::ids::Revision;
use crate::event::ApprovalGranted;
use crate::views::frame::Steps;
use crate::views::screen::Screen;
use crate::worker::session::View;

/// How the question at a gate ended.
enum GateAnswer {
    Approved,
    Declined,
    /// The command was interrupted, or the update no longer waits at that gate.
    Withdrawn,
}

impl Apply<'_> {
    /// Shows the progress, and asks at each gate that the session names. Returns if an approval is not given.
    pub(super) async fn show_and_ask(&self, follower: &mut Follower<'_>, view: &watch::Receiver<View>) {
        let mut asked = None;
        loop {
            let gate = self.show_progress_during(follower, view, next_gate(view, asked)).await;
            asked = gate;
            let Some(gate) = gate else { continue };
            let Some(keyboard) = self.keyboard() else { continue };

            // The events go to stderr, whose errors are ignored.
            drop(follower.show_events(&view.borrow()));

            // A redraw would overwrite the answer.
            let display = std::mem::replace(&mut follower.display, UpdateDisplay::Lines { data: false });
            display.close();
            let continues = self.ask_at(gate, keyboard, follower, view).await;
            follower.display = display;
            if !continues {
                return;
            }
        }
    }

    /// Returns whether the approval was stored, or the question has become obsolete.
    async fn ask_at(
        &self,
        gate: Revision,
        keyboard: &Keyboard,
        follower: &mut Follower<'_>,
        view: &watch::Receiver<View>,
    ) -> bool {
        let Client { log, clock, .. } = self.client;
        self.client.note(follower.status().frame(Steps::Omitted));

        let answer = async {
            tokio::select! {
                biased;
                () = self.interrupted() => GateAnswer::Withdrawn,
                _ = next_gate(view, Some(gate)) => GateAnswer::Withdrawn,
                is_approved = keyboard.ask("Approve?") => {
                    if is_approved { GateAnswer::Approved } else { GateAnswer::Declined }
                }
            }
        };
        match self.show_progress_during(follower, view, answer).await {
            GateAnswer::Withdrawn => {
                note("the question is withdrawn");
                true
            }
            GateAnswer::Declined => false,
            GateAnswer::Approved => {
                let by = self.args.request.asked.by.clone();
                let granted = ApprovalGranted { answers: gate, check: None, node: None, until: None, by, why: None };
                let stored = append_command(log, clock, follower.tracked.update, &granted.into()).await;
                if let Err(failure) = &stored {
                    self.client.note(Screen::from("cannot store the approval: ").then(failure.screen()));
                }
                stored.is_ok()
            }
        }
    }

    /// Shows the progress until `other` completes.
    async fn show_progress_during<T>(
        &self,
        follower: &mut Follower<'_>,
        view: &watch::Receiver<View>,
        other: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            // The event that withdraws a question is left to the live display.
            result = other => result,
            _ = Box::pin(follower.show_changes(view.clone())) => unreachable!("the events go to stderr"),
        }
    }
}

/// Waits for a new view whose gate differs from `known`.
async fn next_gate(view: &watch::Receiver<View>, known: Option<Revision>) -> Option<Revision> {
    let mut view = view.clone();
    view.mark_unchanged();
    while view.changed().await.is_ok() {
        let gate = view.borrow_and_update().gate_to_ask;
        if gate != known {
            return gate;
        }
    }
    std::future::pending().await
}
