//! Queries of a cluster's recent updates.

use std::collections::BTreeMap;

use super::{is_completed, overwrite};
use crate::aggregate::{Operation, Update};
use crate::domain::ids::{ClusterName, UpdateId};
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

    pub(super) fn cluster(self) -> Option<&'a ClusterName> {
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

    /// Whether it is a resize that was not rejected, or an undo that has a plan.
    pub fn is_resize(self) -> bool {
        let state = self.state();
        let counts = match self.undoes() {
            Some(_) => state.plan.is_some(),
            None => state.request.is_some() && !matches!(state.end, Some(End::Rejected(_))),
        };
        counts && self.update.spec().operation == Operation::Resize
    }
}

/// The recent updates of one or more clusters, with the requests that wait for a worker. Those of each cluster are
/// ordered oldest first.
#[derive(Clone, Copy, Debug)]
pub struct Recent<'a>(pub &'a [RecentUpdate<'a>]);

impl<'a> Recent<'a> {
    pub fn get(self, id: UpdateId) -> Option<RecentUpdate<'a>> {
        self.0.iter().copied().find(|update| update.id == id)
    }

    /// The later updates of the same cluster, oldest first.
    pub fn after(self, earlier: RecentUpdate<'a>) -> impl Iterator<Item = RecentUpdate<'a>> {
        let later = self.0.iter().copied().skip_while(move |update| update.id != earlier.id).skip(1);
        later.filter(move |update| update.cluster() == earlier.cluster())
    }

    /// The earlier updates of the same cluster, newest first.
    pub(super) fn before(self, later: RecentUpdate<'a>) -> impl Iterator<Item = RecentUpdate<'a>> {
        let earlier = self.0.iter().copied().rev().skip_while(move |update| update.id != later.id).skip(1);
        earlier.filter(move |update| update.cluster() == later.cluster())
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

    /// The latest resize that has ended, unless it has left nothing to roll back.
    pub fn undoable_resize(self) -> Option<RecentUpdate<'a>> {
        let resize = self.get(self.latest_resize()?.original())?;
        (resize.state().left_changed().next().is_some() && !self.is_rolled_back(resize)).then_some(resize)
    }

    /// Whether the last update undoes the `latest` resize, and no other cluster has any.
    pub(super) fn ends_with_undo_of(self, latest: RecentUpdate<'a>) -> bool {
        let last = self.after(latest).last().unwrap_or(latest);
        let mut clusters = self.0.iter().filter_map(|update| update.cluster());
        last.undoes() == Some(latest.original()) && clusters.all(|cluster| Some(cluster) == last.cluster())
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
}
