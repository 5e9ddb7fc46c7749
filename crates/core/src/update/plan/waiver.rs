//! Waivers: an operator accepts the risk of a failed check, for one node or all, optionally until a given time.

use super::auto_scaling::{GROUP_CHECK, VOLUME_CHECK};
use super::catalogue;
use crate::domain::ids::{NodeName, Revision};
use crate::domain::reason::Code;
use crate::update::event::{CheckWaived, CommandRef, CommandRefused, Event, Reason};

/// A waiver recorded in the update's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiver {
    /// The revision of the `CheckWaived` command.
    pub revision: Revision,
    pub check: String,
    /// The node that it applies to, or `None` for all nodes.
    pub node: Option<NodeName>,
    pub until: Option<jiff::Timestamp>,
    pub by: Option<String>,
    pub why: Option<String>,
}

impl Waiver {
    /// Converts a command to a waiver. Returns `None` if the command is invalid.
    pub fn of(revision: Revision, command: &CheckWaived) -> Option<Self> {
        refusal(command).is_none().then(|| Self {
            revision,
            check: command.check.clone().unwrap_or_default(),
            node: command.node.clone(),
            until: command.until,
            by: command.by.clone(),
            why: command.why.clone(),
        })
    }

    /// Whether the waiver applies to this finding and has not expired.
    pub(crate) fn covers(&self, check: &str, node: Option<&NodeName>, wall: jiff::Timestamp) -> bool {
        (self.check == check || self.check == GROUP_CHECK && check == VOLUME_CHECK)
            && (self.node.is_none() || self.node.as_ref() == node)
            && self.until.is_none_or(|until| until > wall)
    }
}

/// Returns why a waiver is invalid regardless of the cluster's state.
pub fn refusal(command: &CheckWaived) -> Option<Reason> {
    let reason = |code: Code, found: String, remedy: &str| Some(Reason::of(code, found, "", remedy));
    let code = command.check.as_deref().unwrap_or_default();
    if command.answers != Revision(0) {
        let found =
            format!("only preflight checks can be waived, but this waiver refers to revision {}", command.answers);
        return reason(Code::NOT_SUPPORTED, found, "start a new update with the waiver");
    }
    match catalogue::find(code) {
        None => reason(
            Code::UNKNOWN_CHECK,
            format!("there is no check `{code}`"),
            "use a code from `esdb-rollout plan --verbose`",
        ),
        Some(check) if !check.waivable => reason(Code::NOT_WAIVABLE, format!("{code} cannot be waived"), check.remedy),
        Some(_) if command.why.as_deref().is_none_or(|why| why.trim().is_empty()) => reason(
            Code::WHY_MISSING,
            format!("no reason was given for waiving {code}"),
            "add --why with the reason, which is recorded in the history",
        ),
        Some(_) => None,
    }
}

/// Returns the event that refuses a waiver, if it is invalid or too late. An accepted waiver needs no event, because
/// the plan records it.
pub fn answer(command: &CheckWaived, of: CommandRef, planned: bool) -> Option<Event> {
    let late = || {
        let found = "the update is already planned, and checks can only be waived before planning";
        Reason::of(Code::PLANNED, found, "", "cancel the update, and start a new one with the waiver")
    };
    let reason = if planned { Some(late()) } else { refusal(command) };
    reason.map(|reason| CommandRefused { command: of, reasons: vec![reason] }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiver_expires_exactly_at_its_deadline() {
        let until: jiff::Timestamp = "2026-01-02T00:00:00Z".parse().expect("a moment");
        let (revision, check) = (Revision(1), "fence".to_owned());
        let waiver = Waiver { revision, check, node: None, until: Some(until), by: None, why: None };
        let second = jiff::SignedDuration::from_secs(1);
        let applies = |wall: jiff::Timestamp| waiver.covers("fence", None, wall);
        assert_eq!([applies(until - second), applies(until), applies(until + second)], [true, false, false]);
    }
}
