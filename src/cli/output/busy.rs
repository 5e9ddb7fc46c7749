//! Explains that a request was refused because its cluster has an unfinished update.

use crate::app::failure::Failure;
use crate::app::unfinished::{Replacement, only_needs_to_end};
use crate::domain::ids::ClusterName;
use crate::ports::Clock;
use crate::store::tracked::Tracked;
use crate::views::progress::Progress;
use crate::views::update_state::UpdateState;
use crate::views::{Suggestion, Text, text};

/// The `other` update and its state, any `details`, and the next command.
pub(crate) fn refusal(
    cluster: &ClusterName,
    other: &Tracked,
    details: Vec<Text>,
    replacement: Replacement,
    clock: &dyn Clock,
) -> Failure {
    let id = other.update;
    let progress = other.progress(clock);
    let owner = progress.by.as_ref().map_or("the".to_owned(), |by| format!("{by}'s"));
    let mut lines = vec![text!("{cluster} is busy: {owner} {} {} ({})", progress.what(), state(other, &progress), id)];
    lines.extend(other.scheduled_start(clock).map(|start| text!("That update starts {start}.")));
    lines.extend(details);

    if only_needs_to_end(other) {
        lines.push("Nothing was changed.".into());
        lines.push(text!("Next: finish the cancellation: {}", Suggestion::Run(id)));
    } else {
        lines.push(text!("Nothing was changed. {}", how_to_replace(other, replacement)));
        lines.push(text!("Next: {}", Suggestion::Status(id)));
    }
    Failure::refused(lines)
}

fn how_to_replace(other: &Tracked, replacement: Replacement) -> Text {
    let cancel = Suggestion::Cancel(other.update);
    if replacement == Replacement::CancelFirst {
        return text!("To replace it, run `{}`, and then repeat this command.", cancel);
    }

    // Only one replacement can be pending.
    if other.state().holder.is_none()
        && let Some(request) = &other.state().request
        && let Some(old) = request.supersedes
    {
        return text!("To replace it, run `{}`, and then add --supersede {}.", cancel, old);
    }
    text!("--supersede {} would cancel that update.", other.update)
}

fn state(other: &Tracked, progress: &Progress) -> String {
    if other.state().cancelled.is_some() {
        return "is being cancelled".to_owned();
    }

    let state = match progress.state() {
        UpdateState::Waiting if other.state().requested_approval().is_some() => "awaits approval".to_owned(),
        // The stream alone does not show whether a process is running it.
        UpdateState::Running => "is unfinished".to_owned(),
        state => format!("is {}", state.word()),
    };
    if progress.is_rolling_back() { format!("is being rolled back, and that rollback {state}") } else { state }
}
