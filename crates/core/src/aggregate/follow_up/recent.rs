//! Queries of a cluster's recent updates.

use std::collections::BTreeMap;

use super::{is_completed, overwrite};
use crate::aggregate::{Operation, Update};
use crate::domain::ids::{ClusterName, InstanceType, NodeName, UpdateId};
use crate::update::state::{End, State};

#[derive(Clone, Copy, Debug)]
pub struct RecentUpdate<'a> {
    pub id: UpdateId,
    pub update: &'a Update,
}

impl<'a> RecentUpdate<'a> {
    pub(super) fn state(self) -> &'a State {
        self.update.state()
    }

    fn cluster(self) -> Option<&'a ClusterName> {
        Some(&self.state().request.as_ref()?.cluster)
    }

    pub(super) fn undoes(self) -> Option<UpdateId> {
        self.update.spec().rolls_back
    }

    /// The update that this one undoes, or else itself.
    pub(super) fn original(self) -> UpdateId {
        self.undoes().unwrap_or(self.id)
    }

    /// A request that was cancelled before a worker picked it up counts as ended, because no worker may ever record that.
    pub fn has_ended(self) -> bool {
        let state = self.state();
        state.end.is_some() || state.holder.is_none() && state.cancelled.is_some()
    }

    /// Whether it is a resize or an undo. A resize that was rejected does not count.
    pub fn is_resize(self) -> bool {
        let is_rejected = matches!(self.state().end, Some(End::Rejected(_)));
        self.update.spec().operation == Operation::Resize
            && self.state().request.is_some()
            && (!is_rejected || self.undoes().is_some())
    }
}

/// Nodes that keep their new type after a rollback, because an earlier attempt of the resize changed them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptNodes {
    /// The attempt, which must be rolled back as well.
    pub attempt: UpdateId,
    pub types: Vec<(NodeName, InstanceType)>,
}

/// The recent updates of one or more clusters, with the requests that wait for a worker. Those of each cluster are
/// ordered oldest first.
#[derive(Clone, Copy, Debug)]
pub struct Recent<'a>(pub &'a [RecentUpdate<'a>]);

impl<'a> Recent<'a> {
    pub(super) fn get(self, id: UpdateId) -> Option<RecentUpdate<'a>> {
        self.0.iter().copied().find(|update| update.id == id)
    }

    /// The later updates of the same cluster, oldest first.
    pub(super) fn after(self, earlier: RecentUpdate<'a>) -> impl Iterator<Item = RecentUpdate<'a>> {
        let later = self.0.iter().copied().skip_while(move |update| update.id != earlier.id).skip(1);
        later.filter(move |update| update.cluster() == earlier.cluster())
    }

    /// The unfinished updates, except an undo that a worker will reject because of a later resize.
    pub(super) fn under_way(self) -> impl Iterator<Item = RecentUpdate<'a>> {
        self.0.iter().copied().filter(move |update| {
            let Some(request) = &update.state().request else { return false };
            let overwrites = |undone| overwrite(undone, request, update.update.spec(), self).is_some();
            let is_obsolete = || update.state().plan.is_none() && update.undoes().is_some_and(overwrites);
            !update.has_ended() && !is_obsolete()
        })
    }

    /// The ended resize or undo that was the last of its cluster, and of those the one that was requested last.
    pub(super) fn latest_resize(self) -> Option<RecentUpdate<'a>> {
        let resizes = self.0.iter().copied().filter(|update| update.is_resize() && update.has_ended());
        let by_cluster: BTreeMap<_, _> = resizes.map(|resize| (resize.cluster(), resize)).collect();
        by_cluster.into_values().max_by_key(|resize| resize.state().requested_at)
    }

    /// Whether no update follows `last`, and no other cluster has any.
    pub(super) fn ends_with(self, last: RecentUpdate<'a>) -> bool {
        let mut clusters = self.0.iter().filter_map(|update| update.cluster());
        self.after(last).next().is_none() && clusters.all(|cluster| Some(cluster) == last.cluster())
    }

    /// Whether an ended resize restored its nodes itself, or an undo of it has completed and was not reversed.
    pub fn is_rolled_back(self, resize: RecentUpdate<'a>) -> bool {
        let state = resize.state();
        let restored_itself = resize.is_resize() && state.rolls_back() && state.left_changed().next().is_none();
        let mut undos = self.after(resize).filter(|undo| undo.undoes() == Some(resize.id));
        restored_itself || undos.any(|undo| is_completed(undo) && !self.is_reversed(undo))
    }

    /// Whether a rollback of `undo` has left a node with the type that `undo` took from it.
    fn is_reversed(self, undo: RecentUpdate<'a>) -> bool {
        let mut reversals = self.after(undo).filter(|later| later.undoes() == Some(undo.id));
        reversals.any(|reversal| reversal.state().left_changed().next().is_some() && !self.is_rolled_back(reversal))
    }

    /// The nodes that `resize` skipped, because its unfinished earlier attempts had resized them. Newest attempt first.
    pub fn kept_nodes(self, resize: RecentUpdate<'a>) -> Vec<KeptNodes> {
        let state = resize.state();
        let earlier = self.0.iter().copied().rev().skip_while(|update| update.id != resize.id).skip(1);
        let resizes = earlier.filter(|update| update.is_resize() && update.cluster() == resize.cluster());
        let mut kept = Vec::new();
        for attempt in resizes.take_while(|update| !is_completed(*update) && update.undoes() == resize.undoes()) {
            let mut types = Vec::new();
            for node in attempt.state().left_changed() {
                let Some(member) = state.member(node) else { continue };
                let was_skipped =
                    member.new_type == member.old_type && state.plan.iter().any(|p| p.order.contains(node));
                if was_skipped && attempt.state().types.get(node) == Some(&member.old_type) {
                    types.push((node.clone(), member.old_type.clone()));
                }
            }
            if !types.is_empty() && !self.is_rolled_back(attempt) {
                kept.push(KeptNodes { attempt: attempt.id, types });
            }
        }
        kept
    }
}
