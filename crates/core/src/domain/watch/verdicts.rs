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

/// EC2 has forgotten an instance once this many consecutive responses have omitted it.
const OMISSIONS_NEEDED: u32 = 3;

/// The minimum time that those responses must span.
const OMISSION_SPAN_NEEDED: Duration = Duration::from_secs(30);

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
        node: &NodeName,
        address: &Address,
        instance: Option<InstanceState>,
        threshold: Threshold,
        max_delay: Duration,
        now: Moment,
    ) -> MemberVerdict {
        let Some(track) = self.node(node).filter(|track| track.own(now).is_some()) else {
            return self.verdict_on_silence(node, address, instance, threshold, now);
        };
        match level(track, &self.samples, max_delay, now) {
            Ok(()) => MemberVerdict::Serving,
            Err(why) => MemberVerdict::Lagging(why),
        }
    }

    /// The same for a caller that does not measure the lag. It has no verdict on a member that responds.
    pub(crate) fn verdict_on_silence(
        &self,
        node: &NodeName,
        address: &Address,
        instance: Option<InstanceState>,
        threshold: Threshold,
        now: Moment,
    ) -> MemberVerdict {
        let by_peers = self.peers_report_alive(address, now);
        let is_off = instance.is_some_and(InstanceState::is_off);

        let has_lasted = match threshold {
            Threshold::OnePoll => self.node(node).is_some_and(|track| track.silent_since.is_some()),
            Threshold::OneTimeout => self.polls_failed_for(node, now) >= POLL_TIMEOUT,
            Threshold::LastingBesidePeers if !is_off => self.silent_for(node, now) > DOWN_AFTER,
            Threshold::Lasting | Threshold::LastingBesidePeers => self.polls_failed_for(node, now) >= DOWN_AFTER,
        };
        // If EC2 and the peers agree, there is no need to wait for a response.
        let peers_report_dead = by_peers == Some(false);
        let is_confirmed_down = is_off && peers_report_dead;
        if !has_lasted && !is_confirmed_down {
            return MemberVerdict::Unknown(Uncertainty::TooEarly);
        }

        let verdict = MemberVerdict::of_silent(by_peers, instance);
        if verdict == MemberVerdict::Unreachable && !self.peers_prove_alive(node, address, now) {
            return MemberVerdict::Unknown(Uncertainty::StillListed);
        }
        verdict
    }

    /// Whether peers have listed an unresponsive member as alive for so long that it must be running.
    fn peers_prove_alive(&self, node: &NodeName, address: &Address, now: Moment) -> bool {
        let Some(listed) = self.listed.get(address) else { return false };

        // Peers see a member return before the next poll does.
        let listed_while_silent = now.since(listed.since).min(self.silent_for(node, now));
        if listed_while_silent < GOSSIP_LAG_MAX {
            return false;
        }

        // With a long gossip interval they also keep listing a dead one, whose entry then stays the same.
        now.since(listed.refreshed) + DOWN_AFTER < listed_while_silent
    }

    /// The verdict on a member for which no other node has to wait. It is down or unreachable, and cannot be a voter: no
    /// gossip lists it as one, and the `other_voters`, dead or alive, are all of the cluster's `voters`.
    pub(crate) fn absent_replica(
        &self,
        node: &NodeName,
        address: &Address,
        other_voters: usize,
        voters: usize,
        now: Moment,
    ) -> Option<MemberVerdict> {
        let verdict = self.verdict_on_silence(node, address, None, Threshold::Lasting, now);
        if matches!(verdict, MemberVerdict::Unknown(_)) {
            return None;
        }

        if other_voters != voters || self.is_listed_as_voter(address) {
            return None;
        }
        Some(verdict)
    }

    /// Whether any node's last view, whatever its age, has a voter at this address.
    fn is_listed_as_voter(&self, address: &Address) -> bool {
        // These views have no placeholders.
        self.last_views()
            .flat_map(|view| &view.members)
            .any(|entry| entry.address == *address && !entry.is_read_only_replica)
    }

    fn last_views(&self) -> impl Iterator<Item = &View> {
        self.nodes.values().filter_map(|track| track.last_view.as_ref()).map(|(_, view)| view)
    }

    fn fresh_views(&self, now: Moment) -> impl Iterator<Item = &View> {
        self.nodes.values().filter_map(move |track| track.fresh_view(now))
    }

    /// Whether a responding node lists the member as alive. `None` if no node responds.
    pub(crate) fn peers_report_alive(&self, address: &Address, now: Moment) -> Option<bool> {
        peers_report_alive(address, self.fresh_views(now))
    }

    /// Describes a member that is unreachable, with the route that fails.
    pub(crate) fn describe_unreachable(&self, node: &NodeName, address: &Address, now: Moment) -> String {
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
        let peers_report_dead = |address: &Address| self.peers_report_alive(address, at) == Some(false);
        listed.retain(|address, _| !peers_report_dead(address));

        for entry in view.members.iter().filter(|entry| entry.is_alive) {
            let Some(member) = listed.get_mut(&entry.address) else {
                listed.insert(entry.address.clone(), Listed { since: at, refreshed: at });
                continue;
            };
            let mut earlier_entries = self.last_views().filter_map(|earlier| earlier.member(&entry.address));
            let is_new_version = earlier_entries.all(|earlier| earlier.time_stamp != entry.time_stamp);
            if is_new_version {
                member.refreshed = at;
            }
        }
        self.listed = listed;
    }

    /// Records whether EC2's response about all instances included that of `node`.
    pub fn absorb_description(&mut self, node: &NodeName, at: Moment, is_included: bool) {
        let Some(track) = self.nodes.get_mut(node) else { return };
        if is_included {
            track.omissions = None;
            return;
        }

        let omissions = track.omissions.get_or_insert(Omissions { first: at, last: at, count: 0 });
        omissions.last = at;
        omissions.count = omissions.count.saturating_add(1);
    }

    /// Whether EC2's latest response lacked the node's planned instance.
    pub(crate) fn is_instance_omitted(&self, node: &NodeName) -> bool {
        self.node(node).is_some_and(|track| track.omissions.is_some())
    }

    /// Since when EC2 has not known the node's planned instance, as happens about an hour after its termination.
    pub fn instance_forgotten_since(&self, node: &NodeName) -> Option<Moment> {
        let Omissions { first, last, count } = self.node(node)?.omissions?;
        let is_forgotten = count >= OMISSIONS_NEEDED && last.since(first) >= OMISSION_SPAN_NEEDED;
        is_forgotten.then_some(first)
    }
}
