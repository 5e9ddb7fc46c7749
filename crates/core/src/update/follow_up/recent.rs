//! Queries of a cluster's recent updates.
//!
//! An ended stream does not say what became of its resize. That follows from the later updates: an *undo* names the
//! resize that it rolls back, and a *reversal* is the undo of an undo.

use std::collections::BTreeMap;

use super::{is_completed, overwrite, requests_type};
use crate::domain::ids::{ClusterName, NodeName, UpdateId};
use crate::event::Operation;
use crate::lifecycle::state::{End, State};
use crate::update::Update;

/// An update with its id.
#[derive(Clone, Copy, Debug)]
pub struct RecentUpdate<'a> {
    pub id: UpdateId,
    pub update: &'a Update,
}

impl<'a> RecentUpdate<'a> {
    pub fn state(self) -> &'a State {
        self.update.state()
    }

    pub fn cluster(self) -> Option<&'a ClusterName> {
        Some(&self.state().request.as_ref()?.cluster)
    }

    pub fn undoes(self) -> Option<UpdateId> {
        self.update.spec().rollback_of
    }

    /// The update that this one undoes, or else itself.
    pub(super) fn original(self) -> UpdateId {
        self.undoes().unwrap_or(self.id)
    }

    /// A request that was cancelled before a worker picked it up counts as ended, because no worker may ever record that.
    pub fn has_ended(self) -> bool {
        let state = self.state();
        let is_withdrawn = state.holder.is_none() && state.cancelled.is_some();
        state.end.is_some() || is_withdrawn
    }

    /// Whether it will still make its change: it has not ended, and is neither cancelled nor rolled back.
    pub fn goes_on(self) -> bool {
        let state = self.state();
        state.end.is_none() && state.cancelled.is_none() && !state.rolls_back()
    }

    /// Whether its history is gone, wholly or in part.
    pub fn is_deleted(self) -> bool {
        self.state().last.is_none() || self.state().is_truncated
    }

    /// Whether it was requested as a booking, and has had no worker.
    pub fn is_booking(self) -> bool {
        let state = self.state();
        state.holder.is_none() && state.request.as_ref().is_some_and(|request| request.is_booking())
    }

    /// Whether it has selected a node.
    pub fn has_started(self) -> bool {
        !self.state().order.is_empty()
    }

    /// Whether it is a resize that was not rejected, or an undo that has a plan.
    pub fn is_resize(self) -> bool {
        let state = self.state();
        if self.update.spec().operation != Operation::Resize {
            return false;
        }
        match self.undoes() {
            Some(_) => state.plan.is_some(),
            None => state.request.is_some() && !matches!(state.end, Some(End::Rejected(_))),
        }
    }

    pub fn left_a_node_changed(self) -> bool {
        self.state().left_changed().next().is_some()
    }

    /// Whether it left a node changed, or had one to restore when it was rolled back.
    pub fn changed_a_node(self) -> bool {
        self.left_a_node_changed() || (self.has_started() && self.state().rolls_back())
    }

    /// Whether it has a plan, and has ended without completing it.
    pub fn left_work(self) -> bool {
        self.state().plan.is_some() && self.state().end.is_some() && !is_completed(self)
    }

    /// Whether this later update of the cluster has done what `earlier` left, so that a retry would only repeat it.
    pub fn did_the_work_of(self, earlier: RecentUpdate<'_>) -> bool {
        let Some(request) = &earlier.state().request else { return false };
        let operation = &earlier.update.spec().operation;
        if is_completed(earlier) || !is_completed(self) || self.update.spec().operation != *operation {
            return false;
        }

        let left = match &earlier.state().plan {
            Some(plan) => {
                let unfinished = Vec::from_iter(plan.order.iter().filter(|node| !earlier.state().is_finished(node)));
                // If it failed after its last node, no node's result can be trusted.
                if unfinished.is_empty() { plan.order.iter().collect() } else { unfinished }
            }
            None => {
                let members = self.state().plan.iter().flat_map(|plan| &plan.members).map(|member| &member.node);
                let is_requested = |node: &&NodeName| {
                    if *operation == Operation::Resize { request.resizes(node) } else { request.selects(node) }
                };
                members.filter(is_requested).collect()
            }
        };

        let has_requested_type = |node: &NodeName| {
            let planned = self.state().member(node).map(|member| &member.new_type);
            self.state().types.get(node).or(planned).is_some_and(|found| requests_type(request, node, found))
        };
        let is_done =
            |node| self.state().is_finished(node) && (*operation != Operation::Resize || has_requested_type(node));
        earlier.has_ended() && !left.is_empty() && left.into_iter().all(is_done)
    }

    /// Whether it was rolled back while it ran, and so needs no undo.
    fn restored_its_nodes(self) -> bool {
        self.is_resize() && self.state().rolls_back() && !self.left_a_node_changed()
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

    /// A later update whose history is gone. Its cluster is unknown, so it counts for every one in this list.
    pub(super) fn deleted_after(self, earlier: RecentUpdate<'a>) -> Option<RecentUpdate<'a>> {
        self.0.iter().copied().skip_while(|update| update.id != earlier.id).skip(1).find(|later| later.is_deleted())
    }

    /// The updates of the same cluster that were requested after a booking, which may have been admitted after them.
    pub(crate) fn requested_after(self, booked: RecentUpdate<'a>) -> impl Iterator<Item = RecentUpdate<'a>> {
        let of_cluster = self.0.iter().copied().filter(move |update| update.cluster() == booked.cluster());
        of_cluster.filter(move |other| other.state().request_order > booked.state().request_order)
    }

    /// The earlier updates of the same cluster, newest first.
    pub(super) fn before(self, later: RecentUpdate<'a>) -> impl Iterator<Item = RecentUpdate<'a>> {
        let earlier = self.0.iter().copied().rev().skip_while(move |update| update.id != later.id).skip(1);
        earlier.filter(move |update| update.cluster() == later.cluster())
    }

    /// The updates that undo `undone`, oldest first.
    fn undos_of(self, undone: RecentUpdate<'a>) -> impl Iterator<Item = RecentUpdate<'a>> {
        self.after(undone).filter(move |later| later.undoes() == Some(undone.id))
    }

    /// The unfinished updates that a worker can run.
    pub(super) fn under_way(self) -> impl Iterator<Item = RecentUpdate<'a>> {
        let readable = self.0.iter().copied().filter(|update| update.state().request.is_some());
        readable.filter(move |update| !update.has_ended() && !self.is_obsolete_undo(*update))
    }

    /// Whether a worker will reject this undo when it plans it, because it would overwrite a later resize.
    fn is_obsolete_undo(self, undo: RecentUpdate<'a>) -> bool {
        let Some(undone) = undo.undoes() else { return false };
        let Some(request) = &undo.state().request else { return false };
        undo.state().plan.is_none() && overwrite(undone, request, self).is_some()
    }

    /// The latest resize or undo that has ended.
    pub(super) fn latest_resize(self) -> Option<RecentUpdate<'a>> {
        self.latest_resize_that(|_| true)
    }

    fn latest_resize_that(self, matches: fn(RecentUpdate<'a>) -> bool) -> Option<RecentUpdate<'a>> {
        let mut last_of_cluster = BTreeMap::new();
        let resizes = self.0.iter().filter(|update| update.is_resize() && !update.is_booking());
        for resize in resizes.filter(|resize| resize.has_ended() && matches(**resize)) {
            last_of_cluster.insert(resize.cluster(), *resize);
        }
        // The list is ordered only within each cluster, so the time of the request decides between clusters.
        last_of_cluster.into_values().max_by_key(|resize| resize.state().requested_at)
    }

    /// The latest resize that has ended and changed a node, unless it has been rolled back.
    pub fn undoable_resize(self) -> Option<RecentUpdate<'a>> {
        let latest = self.latest_resize_that(RecentUpdate::changed_a_node)?;
        let resize = self.get(latest.original())?;
        (resize.left_a_node_changed() && !self.is_rolled_back(resize)).then_some(resize)
    }

    /// Whether the last update undoes the `latest` resize, and no other cluster has any. A `rollback` without an id
    /// then repeats that undo, so its subject is no guess.
    pub(super) fn ends_with_undo_of(self, latest: RecentUpdate<'a>) -> bool {
        let last = self.after(latest).filter(|later| !later.is_booking()).last().unwrap_or(latest);
        let mut clusters = self.0.iter().filter_map(|update| update.cluster());
        last.undoes() == Some(latest.original()) && clusters.all(|cluster| Some(cluster) == last.cluster())
    }

    /// Whether an ended resize restored its nodes itself, or an undo of it has completed and was not reversed.
    pub fn is_rolled_back(self, resize: RecentUpdate<'a>) -> bool {
        resize.restored_its_nodes() || self.undos_of(resize).any(|undo| is_completed(undo) && !self.is_reversed(undo))
    }

    /// Whether a rollback of `undo` has left a node with the type that `undo` took from it. A reversal can be rolled
    /// back in turn. The recursion ends because each level reads only later updates.
    fn is_reversed(self, undo: RecentUpdate<'a>) -> bool {
        self.undos_of(undo).any(|reversal| reversal.left_a_node_changed() && !self.is_rolled_back(reversal))
    }
}
