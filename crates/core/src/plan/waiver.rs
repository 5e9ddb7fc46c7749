//! Waivers: an operator accepts the risk of a failed check, for one node or all, optionally until a given time.

use super::catalogue;
use crate::domain::ids::{NodeName, Revision};
use crate::domain::reason::{AUTO_SCALING_GROUP, AUTO_SCALING_VOLUME, Code};
use crate::event::{CheckWaived, CommandRef, CommandRefused, Event, Reason};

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

    /// The command that gives a new request the same waiver.
    pub fn repeated(&self) -> CheckWaived {
        let Self { check, node, until, by, why, revision: _ } = self.clone();
        CheckWaived { answers: Revision(0), check: Some(check), node, until, by, why }
    }

    /// Whether the waiver applies to this finding and has not expired.
    pub(crate) fn covers(&self, check: &str, node: Option<&NodeName>, wall: jiff::Timestamp) -> bool {
        let covers_check = self.check == check || (self.check == AUTO_SCALING_GROUP && check == AUTO_SCALING_VOLUME);
        let covers_node = self.node.is_none() || self.node.as_ref() == node;
        let has_expired = self.until.is_some_and(|until| until <= wall);
        covers_check && covers_node && !has_expired
    }
}

/// Returns why a waiver is invalid regardless of the cluster's state.
pub fn refusal(command: &CheckWaived) -> Option<Reason> {
    let refuse = |code: Code, found: String, remedy: &str| Some(Reason::of(code, found, "", remedy));
    if command.answers != Revision(0) {
        let found =
            format!("only preflight checks can be waived, but this waiver refers to revision {}", command.answers);
        return refuse(Code::NOT_SUPPORTED, found, "start a new update with the waiver");
    }

    let code = command.check.as_deref().unwrap_or_default();
    let Some(check) = catalogue::find(code) else {
        let found = format!("there is no check `{code}`");
        return refuse(Code::UNKNOWN_CHECK, found, "use a code from `esdb-rollout plan --verbose`");
    };
    if !check.waivable {
        return refuse(Code::NOT_WAIVABLE, format!("{code} cannot be waived"), check.remedy);
    }

    if command.why.as_deref().is_none_or(|why| why.trim().is_empty()) {
        let found = format!("no reason was given for waiving {code}");
        return refuse(Code::WHY_MISSING, found, "give the reason for the history, with --why or the field `why`");
    }
    None
}

/// Returns the event that refuses a waiver, if it is invalid or too late. An accepted waiver needs no event, because
/// the plan records it.
pub fn answer(command: &CheckWaived, of: CommandRef, planned: bool) -> Option<Event> {
    let reason = if planned {
        let found = "the update is already planned, and checks can only be waived before planning";
        Reason::of(Code::PLANNED, found, "", "cancel the update, and start a new one with the waiver")
    } else {
        refusal(command)?
    };
    Some(CommandRefused { command: of, reasons: vec![reason] }.into())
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
