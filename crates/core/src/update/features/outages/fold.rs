//! The recorded outages of members and of the quorum.

use jiff::Timestamp;

use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason;
use crate::event::Event;
use crate::lifecycle::state::{End, State};
use crate::update::Update;
use crate::update::fold::Folded;

/// The most outages that are kept. A flapping member has about 250 in a day.
const OUTAGES_MAX: usize = 1000;

/// A period in which a member was down outside the update's plan, or the cluster had no quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The member, or `None` for the quorum.
    pub node: Option<NodeName>,
    pub since: Timestamp,
    /// `None` while it lasts, or if it lasted beyond the update.
    pub until: Option<Timestamp>,
    pub instance_state: Option<InstanceState>,
    /// Whether the period combines several outages.
    pub is_flapping: bool,
}

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct Outages(Vec<Outage>);

impl Update {
    /// The outages, in the order in which they were recorded.
    pub fn outages(&self) -> &[Outage] {
        &self.outages.0
    }

    /// The outage of a member, or of the quorum, that has no recorded end.
    pub fn open_outage(&self, node: Option<&NodeName>) -> Option<&Outage> {
        self.latest_outage(node).filter(|outage| outage.until.is_none())
    }

    /// The last recorded outage of a member, or of the quorum.
    pub(super) fn latest_outage(&self, node: Option<&NodeName>) -> Option<&Outage> {
        self.outages().iter().rfind(|outage| outage.node.as_ref() == node)
    }

    /// Whether the stream shows that a member's instance was terminated.
    pub fn is_terminated(&self, node: &NodeName) -> bool {
        let instance = self.open_outage(Some(node)).and_then(|outage| outage.instance_state);
        if matches!(instance, Some(InstanceState::ShuttingDown | InstanceState::Terminated)) {
            return true;
        }

        let Some(End::Failed(end)) = &self.state.end else { return false };
        let is_termination = end.code == reason::INSTANCE_TERMINATED || end.code == reason::OTHER_INSTANCE_TERMINATED;
        is_termination && end.not_running == [node.clone()]
    }
}

impl Outages {
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State) {
        if state.end.is_some() {
            return;
        }

        match folded.event {
            Some(Event::MemberDown(e)) if state.member(&e.node).is_some() => {
                self.start(Some(&e.node), e.since, e.instance_state, e.flapping);
            }
            Some(Event::QuorumLost(e)) => self.start(None, e.since, None, e.flapping),
            Some(Event::MemberUp(e)) => self.end(Some(&e.node), e.until),
            Some(Event::QuorumRestored(e)) => self.end(None, e.until),
            _ => {}
        }
    }

    fn open(&mut self, node: Option<&NodeName>) -> Option<&mut Outage> {
        self.0.iter_mut().rfind(|outage| outage.node.as_ref() == node && outage.until.is_none())
    }

    fn start(&mut self, node: Option<&NodeName>, since: Timestamp, instance: Option<InstanceState>, is_flapping: bool) {
        if let Some(open) = self.open(node) {
            open.instance_state = instance;
            return;
        }

        if self.0.len() >= OUTAGES_MAX
            && let Some(oldest) = self.0.iter().position(|outage| outage.until.is_some())
        {
            self.0.remove(oldest);
        }
        self.0.push(Outage { node: node.cloned(), since, until: None, instance_state: instance, is_flapping });
    }

    fn end(&mut self, node: Option<&NodeName>, until: Timestamp) {
        if let Some(open) = self.open(node) {
            // The clocks of two workers may differ.
            open.until = Some(until.max(open.since));
        }
    }
}
