//! Describes a pause and an awaited approval.

use super::Why;
use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Event, Gate, PauseRequested, UpdatePaused};
use crate::foreground::BY_APPLY;
use crate::lifecycle::state::{Recorded, State};
use crate::recorded::{events, origins};
use crate::text;
use crate::text::commands::{CHECK_THE_DATA, approve_command, resume_command};
use crate::text::line::Text;
use crate::text::names;

/// The pause that blocks the update or, if it is not paused, the approval that it is waiting for. Returns `None` if
/// there is neither, or if the update was cancelled or has ended.
pub fn held_by_a_person(update: UpdateId, state: &State, history: &[Recorded]) -> Option<Why> {
    if state.cancelled.is_some() || state.end.is_some() {
        return None;
    }
    paused(update, state, history).or_else(|| awaited(update, state))
}

fn paused(update: UpdateId, state: &State, history: &[Recorded]) -> Option<Why> {
    let paused = state.paused.as_ref()?;
    let detail = match (&paused.by, &paused.why) {
        // A pause for an external change has a reason that is already a complete sentence.
        (None, Some(why)) if state.foreign.is_some() => Text::stored(why),
        // The reason names the signal or the timeout.
        (Some(by), Some(why)) if by == BY_APPLY => text!("paused: {}", Text::quoted(why)),
        (_, why) => {
            let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            text!("paused by {}", Text::quoted(&(origins::of_pause(paused, history).brief() + &why)))
        }
    };
    let detail = Text::join([detail].into_iter().chain(further_pauses(paused, history)), "; ");
    Some(Why::of(Code::PAUSED, detail).remedy(text!("to continue: `{}`", resume_command(update, state))))
}

/// The other operators' pauses since the last resumption. They had no effect, but `resume` overrules them too.
fn further_pauses(paused: &UpdatePaused, history: &[Recorded]) -> Vec<Text> {
    let mut clauses = Vec::new();
    for (_, event) in events(history) {
        match event {
            Event::ResumeRequested(_) | Event::RollbackRequested(_) => clauses.clear(),
            Event::PauseRequested(PauseRequested { by, why })
                if (by, why) != (&paused.by, &paused.why) && by.as_deref() != Some(BY_APPLY) =>
            {
                let by = by.as_deref().unwrap_or("an unknown user");
                let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
                clauses.push(text!("also paused by {}", Text::quoted(&format!("{by}{why}"))));
            }
            _ => {}
        }
    }
    clauses.dedup();
    clauses
}

pub(crate) fn awaited(update: UpdateId, state: &State) -> Option<Why> {
    let awaited = state.awaited.as_ref()?;
    let position = match &awaited.node {
        // Only a canary is the subject of this gate after its own update.
        Some(node) if awaited.gate == Gate::BeforeLeader && state.results.contains_key(node) => {
            format!(" before the canary {node} is elected")
        }
        Some(node) => format!(" before {node}"),
        None => String::new(),
    };

    let unverified: Vec<NodeName> = state.data_unknown.iter().map(|(_, node)| node.clone()).collect();
    let (doubt, check) = if awaited.gate == Gate::DataUnknown && !unverified.is_empty() {
        (format!(": cannot confirm that {} kept its data", names(&unverified)), CHECK_THE_DATA)
    } else {
        (String::new(), "to approve")
    };

    let detail = format!("approval required{position} (gate {}){doubt}", awaited.gate);
    let remedy = text!("{check}: `{}`", approve_command(update, state, awaited));
    Some(Why::of(Code::APPROVAL_AWAITED, detail).remedy(remedy))
}
