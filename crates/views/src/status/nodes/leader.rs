//! Who leads during an update, according to its stream. A poll of the nodes takes precedence.

use crate::aggregate::{Extension, History, Outcome};
use crate::domain::ids::NodeName;
use crate::update::event::{Event, Role};
use crate::update::state::Body;

/// The last recorded leader. `None` from its resignation or its failure until a successor is recorded.
pub(crate) fn last_recorded(history: &History) -> Option<&NodeName> {
    let plan = history.state().plan.as_ref()?;
    let planned = plan.members.iter().find(|member| member.role == Role::Leader);

    let mut leader = planned.map(|member| &member.node);
    for recorded in history.recorded() {
        if let Body::Event(event) = &recorded.body {
            match &**event {
                Event::LeadershipTransferred(transfer) => leader = Some(&transfer.new_leader),
                Event::NodeSelected(selected) if selected.role == Role::Leader => leader = Some(&selected.node),
                Event::NodeSelected(selected) if leader == Some(&selected.node) => leader = None,
                Event::InstanceStopRequested(stop) if leader == Some(&stop.node) => leader = None,
                Event::ResignationRequested(_) => leader = None,
                _ => {}
            }
        }

        match history.extension(recorded.revision) {
            Some(Extension::ElectionEnded(end)) if end.outcome == Outcome::Succeeded => leader = Some(&end.node),
            Some(Extension::CanaryStarted(canary)) => leader = Some(&canary.node),
            Some(Extension::CanaryReplaced(successor)) => leader = Some(&successor.node),
            Some(Extension::MemberDown(down)) if leader == Some(&down.node) => leader = None,
            Some(Extension::ElectionRequested(_) | Extension::QuorumLost(_)) => leader = None,
            _ => {}
        }
    }
    leader
}
