//! Turns a series of polls into a verdict on each member.

use std::time::Duration;

use super::{ClusterWatch, DOWN_AFTER, POLL_TIMEOUT};
use crate::domain::availability::peers_report_alive;
use crate::domain::catch_up::level;
use crate::domain::cluster::View;
use crate::domain::ids::{Address, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::membership::unreachable_from_here;
use crate::domain::time::Moment;
use crate::domain::verdict::{MemberVerdict, Uncertainty};

/// How long peers may list a dead member as alive. After that, only this machine is cut off from it.
const GOSSIP_LAG_MAX: Duration = Duration::from_secs(30);

/// EC2 has forgotten an instance once this many consecutive responses have omitted it, over at least this time.
const FORGOTTEN_AFTER: (u32, Duration) = (3, Duration::from_secs(30));

/// A member that gossip lists as alive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    since: Moment,
    /// When a new version of its entry last appeared.
    refreshed: Moment,
}

/// The consecutive responses of EC2 that have omitted a member's instance.
#[derive(Clone, Copy, Debug)]
pub(super) struct Omissions {
    first: Moment,
    last: Moment,
    count: u32,
}

/// How long a member must have been unresponsive before there is a verdict on it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Threshold {
    /// Its last poll has failed. That alone permits no restart.
    OnePoll,
    /// Its polls have failed for the timeout of one request, so more than one was lost.
    OneTimeout,
    /// Its polls have failed for [`DOWN_AFTER`].
    Lasting,
    /// The same, and other nodes have responded for that whole time, unless its instance is off.
    LastingBesidePeers,
}

impl ClusterWatch {
    /// The verdict on a member. `instance` is the state of its instance, if the caller knows it.
    pub(crate) fn verdict(
        &self,
        member @ (node, _): (&NodeName, &Address),
        instance: Option<InstanceState>,
        threshold: Threshold,
        max_delay: Duration,
        now: Moment,
    ) -> MemberVerdict {
        match self.node(node).filter(|track| track.own(now).is_some()) {
            Some(track) => level(track, &self.samples, max_delay, now)
                .map_or_else(MemberVerdict::Lagging, |()| MemberVerdict::Serving),
            None => self.verdict_on_silence(member, instance, threshold, now),
        }
    }

    /// The same for a caller that does not measure the lag. It has no verdict on a member that responds.
    pub(crate) fn verdict_on_silence(
        &self,
        (node, address): (&NodeName, &Address),
        instance: Option<InstanceState>,
        threshold: Threshold,
        now: Moment,
    ) -> MemberVerdict {
        let (by_peers, is_off) = (self.peers_report_alive(address, now), instance.is_some_and(InstanceState::is_off));
        let has_lasted = match threshold {
            Threshold::OnePoll => self.node(node).is_some_and(|track| track.silent_since.is_some()),
            Threshold::OneTimeout => self.polls_failed_for(node, now) >= POLL_TIMEOUT,
            Threshold::LastingBesidePeers if !is_off => self.silent_for(node, now) > DOWN_AFTER,
            Threshold::Lasting | Threshold::LastingBesidePeers => self.polls_failed_for(node, now) >= DOWN_AFTER,
        };
        // If EC2 and the peers agree, there is no need to wait for a response.
        if !(has_lasted || is_off && by_peers == Some(false)) {
            return MemberVerdict::Unknown(Uncertainty::TooEarly);
        }
        let verdict = MemberVerdict::of_silent(by_peers, instance);
        // Peers see a member return before the next poll does. With a long gossip interval they also keep listing a dead
        // one, whose entry then stays the same.
        let is_seen = |listed: &Listed| {
            let lasted = now.since(listed.since).min(self.silent_for(node, now));
            lasted >= GOSSIP_LAG_MAX && now.since(listed.refreshed) + DOWN_AFTER < lasted
        };
        if verdict == MemberVerdict::Unreachable && !self.listed.get(address).is_some_and(is_seen) {
            return MemberVerdict::Unknown(Uncertainty::StillListed);
        }
        verdict
    }

    /// The verdict on a member for which no other node has to wait. It is down or unreachable, and cannot be a voter: no
    /// gossip lists it as one, and the `other_voters`, dead or alive, are all of the cluster's `voters`.
    pub(crate) fn absent_replica(
        &self,
        member @ (_, address): (&NodeName, &Address),
        other_voters: usize,
        voters: usize,
        now: Moment,
    ) -> Option<MemberVerdict> {
        // These views have no placeholders.
        let views = self.nodes.values().filter_map(|track| track.last_view.as_ref());
        let mut entries = views.flat_map(|(_, view)| &view.members).filter(|entry| entry.address == *address);
        Some(self.verdict_on_silence(member, None, Threshold::Lasting, now))
            .filter(|verdict| !matches!(verdict, MemberVerdict::Unknown(_)))
            .filter(|_| other_voters == voters && entries.all(|entry| entry.is_read_only_replica))
    }

    fn fresh_views(&self, now: Moment) -> impl Iterator<Item = &View> {
        self.nodes.values().filter_map(move |track| track.fresh_view(now))
    }

    /// Whether a responding node lists the member as alive. `None` if no node responds.
    pub(crate) fn peers_report_alive(&self, address: &Address, now: Moment) -> Option<bool> {
        peers_report_alive(address, self.fresh_views(now))
    }

    /// Describes a member that is unreachable, with the route that fails.
    pub(crate) fn describe_unreachable(&self, (node, address): (&NodeName, &Address), now: Moment) -> String {
        let tls_error = self.node(node).and_then(|track| track.tls_error());
        let cause = match (tls_error, self.fresh_views(now).find_map(|view| view.member(address))) {
            (Some(error), _) => format!("this machine cannot verify it: {error}"),
            (None, Some(entry)) => unreachable_from_here(entry),
            (None, None) => format!("this machine cannot reach {address}"),
        };
        format!("{node} is alive according to its peers, but {cause}")
    }

    /// Notes the live members of a view that is about to be stored.
    pub(super) fn note_listed(&mut self, view: &View, at: Moment) {
        let mut listed = std::mem::take(&mut self.listed);
        listed.retain(|address, _| self.peers_report_alive(address, at) != Some(false));
        for entry in view.members.iter().filter(|entry| entry.is_alive) {
            let mut known = self.nodes.values().filter_map(|track| track.last_view.as_ref()?.1.member(&entry.address));
            match listed.get_mut(&entry.address) {
                Some(_) if known.any(|known| known.time_stamp == entry.time_stamp) => {}
                Some(listed) => listed.refreshed = at,
                None => _ = listed.insert(entry.address.clone(), Listed { since: at, refreshed: at }),
            }
        }
        self.listed = listed;
    }

    /// Records whether EC2's response about all instances included that of `node`.
    #[doc(hidden)]
    pub fn absorb_description(&mut self, node: &NodeName, at: Moment, is_included: bool) {
        if let Some(track) = self.nodes.get_mut(node) {
            let (first, count) = track.omissions.map_or((at, 0), |known| (known.first, known.count));
            track.omissions = (!is_included).then_some(Omissions { first, last: at, count: count.saturating_add(1) });
        }
    }

    /// Since when EC2 has not known the node's planned instance, as happens about an hour after its termination.
    #[doc(hidden)]
    pub fn instance_forgotten_since(&self, node: &NodeName) -> Option<Moment> {
        let (omissions, (count, span)) = (self.node(node)?.omissions?, FORGOTTEN_AFTER);
        (omissions.count >= count && omissions.last.since(omissions.first) >= span).then_some(omissions.first)
    }
}
