//! What somebody else does to an instance is kept, whoever it was: the node in hand is finished as it is, the update pauses, and a person is told.

use super::super::event::*;
use super::super::limits::SETTLE_AFTER;
use super::super::observed::InstanceSeen;
use super::super::state::{
    FENCE_NOT_WRITTEN, FENCED_BY_ANOTHER, FOREIGN_START, FOREIGN_STOP, FOREIGN_TYPE, ForeignChange,
    INSTANCE_NOT_THE_NODES, OTHER_OFF, SERVER_VERSION, STOP_NOT_DONE, State, TURNED_BACK,
};
use super::{Next, Situation};
use crate::domain::ec2::attributed;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;

/// What a `ForeignChangeSeen` with this `what` and `found` says.
pub fn change_in_words(what: &str, found: &str) -> String {
    let after = |code: &str| found.strip_prefix(code).map(|rest| rest.trim_start_matches(": "));
    match what {
        // That says who did it, as far as EC2 tells.
        FOREIGN_STOP => format!("the instance was found {found}"),
        FOREIGN_TYPE => format!("somebody else gave the instance the type {found}"),
        FOREIGN_START => {
            format!("somebody else started the instance while it was stopped for its change; it is {found}")
        }
        STOP_NOT_DONE if found == TURNED_BACK => "the stop was called off; the node was left as it was".to_owned(),
        STOP_NOT_DONE => match after(INSTANCE_NOT_THE_NODES) {
            Some(stopped) => format!("{stopped}, and the node went on answering: it runs on another machine"),
            None => format!("EC2 did not stop the instance: {found}"),
        },
        FENCE_NOT_WRITTEN => match after(FENCED_BY_ANOTHER) {
            Some(tagged) => format!("another update may be at work on this cluster: {tagged}"),
            None => format!("the instance could not be tagged: {found}"),
        },
        _ => found.to_owned(),
    }
}

pub(super) fn is_off(state: InstanceState) -> bool {
    matches!(
        state,
        InstanceState::Stopping | InstanceState::Stopped | InstanceState::ShuttingDown | InstanceState::Terminated
    )
}

/// Whether somebody stopped an instance that ran when it was planned, or when this update was done with it, and people have not been told. What is gone for
/// good ends the update: nobody is asked about it.
pub(super) fn is_stopped_untold(state: &State, member: &PlannedMember, seen: &InstanceSeen) -> bool {
    let ran = state.results.contains_key(&member.node) || member.instance_state == Some(InstanceState::Running);
    ran && is_off(seen.instance.state) && !seen.is_gone() && !state.foreign_nodes.contains(&member.node)
}

/// EC2 names no person.
pub(super) fn cloud_trail_shows(what: &str) -> Evidence {
    Evidence { what: format!("CloudTrail shows who {what}"), by: "ec2".into(), age_seconds: 0.0 }
}

impl<'a> Situation<'a> {
    /// Why the update is paused after that change, for whoever says whether it goes on.
    pub(super) fn why_paused(&self, change: &ForeignChange) -> String {
        let ForeignChange { node, what, found } = change;
        let member = self.state.member(node);
        let seen = |m: &PlannedMember| self.observed.instances.get(&m.instance);
        let off = member.filter(|m| seen(m).is_some_and(|seen| is_off(seen.instance.state)));
        let advice = match (what.as_str(), off) {
            (FOREIGN_STOP, Some(member)) => format!(
                "; this update does not start it again; start it before you go on: aws ec2 start-instances --instance-ids {}",
                member.instance
            ),
            (FOREIGN_STOP, None) => "; it runs again".to_owned(),
            (FOREIGN_START, _) => "; if that was a schedule or a script, switch it off before you go on".to_owned(),
            (SERVER_VERSION, _) => {
                let had = member.and_then(|m| m.version.as_deref()).unwrap_or("an older version");
                return format!(
                    "{node} came back with server version {found}, and had {had} before; if you want {found}, install it on the other nodes and go on; if \
                     not, install {had} on {node} again first"
                );
            }
            _ => String::new(),
        };
        format!("{node}: {}{advice}", change_in_words(what, found))
    }

    /// What EC2 said of an instance whose type is somebody else's.
    pub(super) fn type_evidence(&self, seen: &InstanceSeen) -> Vec<Evidence> {
        let unnamed = cloud_trail_shows("changed the type: look for ModifyInstanceAttribute");
        self.ec2_evidence(seen).into_iter().chain([unnamed]).collect()
    }

    /// What somebody else changed, of an instance that is not in hand, where that is certain: EC2 may go on saying for a while what was true
    /// before our own last change.
    pub(super) fn changed_between_nodes(&self) -> Option<Event> {
        let (state, request) = (self.state, self.state.request.as_ref()?);
        self.scene.plan.members.iter().find_map(|m| {
            let seen = self.observed.instances.get(&m.instance)?;
            let settled = state.last_seen.is_some_and(|last| seen.at.since(last) >= SETTLE_AFTER)
                && seen.at.since(seen.state_since) >= SETTLE_AFTER;
            let (found, had) = (&seen.instance.instance_type, state.types.get(&m.node).unwrap_or(&m.old_type));
            let tried = request.fallback_types.iter().flatten().filter(|_| state.order.contains(&m.node));
            let mut ours = [&m.old_type, &m.new_type].into_iter().chain(tried);
            let (what, found, expected, observed) = if found != had && (settled || !ours.any(|t| t == found)) {
                (FOREIGN_TYPE, found.to_string(), had.to_string(), self.type_evidence(seen))
            } else if settled && is_stopped_untold(state, m, seen) {
                (FOREIGN_STOP, attributed(&seen.instance), "running".into(), self.ec2_evidence(seen))
            } else {
                return None;
            };
            let (node, what) = (m.node.clone(), what.into());
            Some(ForeignChangeSeen { node, attempt: 1, what, found, expected, observed }.into())
        })
    }

    /// A node other than `next` whose instance somebody stopped, and what EC2 says of it.
    pub(super) fn stopped_by_others(&self, next: Option<&NodeName>) -> Option<(&'a PlannedMember, String)> {
        let mut others = self.scene.plan.members.iter().filter(|m| Some(&m.node) != next);
        others.find_map(|m| {
            let seen = self.observed.instances.get(&m.instance).filter(|seen| seen.times >= 2)?;
            let off = matches!(seen.instance.state, InstanceState::Stopping | InstanceState::Stopped);
            off.then(|| (m, format!("{} is not running: {} is {}", m.node, m.instance, attributed(&seen.instance))))
        })
    }

    /// Calls a person to an instance that somebody stopped: this update does not start it.
    pub(super) fn call_to_start(&self, member: &PlannedMember, found: String) -> Next {
        let start = format!("start it: aws ec2 start-instances --instance-ids {}", member.instance);
        self.parked(OTHER_OFF, found, &format!("{start}; the update then goes on by itself"))
    }
}
