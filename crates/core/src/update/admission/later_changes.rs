//! Keeps a request that has waited from undoing a change that nobody planned.
//!
//! A node's *expected type* is the one that it had when the request was stored. It follows each change by a planned or
//! earlier request. A resize leaves a node of any other type alone, unless it enlarges that. A command does not replace
//! the arguments with which a later, unplanned request has run it. A rollback has its [own rule](super::super::follow_up).

use std::collections::BTreeMap;

use super::NEW_FOR;
use crate::domain::ids::{InstanceType, NodeName, NodeTypes, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Operation, RanCommand, Reason, ResizedNode, Run, StoredOrder, UpdateRequested, UpdateSummary};
use crate::update::follow_up::RecentUpdate;

/// An update in its cluster's admission stream.
#[derive(Clone, Debug)]
pub struct Admitted {
    pub id: UpdateId,
    pub admitted: StoredOrder,
    pub released: Option<StoredOrder>,
    /// `None` if the history is gone.
    pub summary: Option<UpdateSummary>,
}

impl Admitted {
    /// Whether it was released after an event, or not at all.
    pub fn outlasts(&self, order: StoredOrder) -> bool {
        self.released.is_none_or(|released| released > order)
    }
}

impl RecentUpdate<'_> {
    /// What its release records, so that its history need not be read. `None` if that is gone.
    pub fn summary(self) -> Option<UpdateSummary> {
        if self.is_deleted() {
            return None;
        }

        let state = self.state();
        let mut resized = Vec::new();
        for member in state.plan.iter().flat_map(|plan| &plan.members) {
            let node = &member.node;
            let to = state.recorded_type(member);
            let is_requested = state.request.as_ref().is_some_and(|request| request.resizes(node));
            let is_reached = state.results.contains_key(node) || state.order.contains(node);
            if is_requested && (is_reached || *to != member.old_type) {
                resized.push(ResizedNode { node: node.clone(), from: member.old_type.clone(), to: to.clone() });
            }
        }

        let mut ran = None;
        if let Operation::Run(run) = &self.update.spec().operation {
            ran = Some(Box::new(RanCommand { run: run.clone(), nodes: state.order.clone() }));
        }
        Some(UpdateSummary { requested: state.request_order, planned: self.update.is_planned_ahead(), resized, ran })
    }
}

/// A stored request without a plan, and what has happened to its cluster.
#[derive(Clone, Copy)]
pub struct LaterChanges<'a> {
    waiting: RecentUpdate<'a>,
    request: &'a UpdateRequested,
    /// Every update that was admitted since the request, and some earlier ones, oldest first.
    admitted: &'a [Admitted],
}

impl<'a> LaterChanges<'a> {
    /// Whether the request can overwrite anything.
    pub fn applies_to(request: &UpdateRequested) -> bool {
        // A plan's digest includes the instance types, but a booking's plan assumes those of the bookings before it.
        let has_digest_of_present_types = request.plan_digest.is_some() && request.not_before.is_none();
        match request.spec.operation {
            Operation::Resize => request.spec.rollback_of.is_none() && !has_digest_of_present_types,
            Operation::Run(_) => true,
            Operation::Restart | Operation::Reboot | Operation::Scavenge(_) => false,
        }
    }

    pub fn new(waiting: RecentUpdate<'a>, admitted: &'a [Admitted]) -> Option<Self> {
        let request = waiting.state().request.as_ref()?;
        Self::applies_to(request).then_some(Self { waiting, request, admitted })
    }

    /// The reason to reject the request, if the nodes have these types.
    pub fn refusal(&self, current: &NodeTypes) -> Option<Reason> {
        if !self.has_waited() && self.since().next().is_none() {
            return None;
        }

        // Nobody may be watching, so an unknown update counts, unless the types show what it did.
        let deleted = self.since().find(|update| update.summary.is_none());
        let found = match (deleted, &self.request.spec.operation) {
            (Some(deleted), _) if !self.has_seen_all(current) => {
                format!("this may overwrite update {}, whose history was deleted", deleted.id)
            }
            (_, Operation::Run(run)) => format!("this would overwrite a later command: {}", self.later_runs(run)?),
            _ => format!("this would overwrite a later resize: {}", self.later_resizes(current)?),
        };

        let on_purpose = UpdateRequested { why: self.request.why.clone(), ..self.request.comparable() };
        let remedy = format!("to do it on purpose: `{}`", on_purpose.apply_command());
        Some(Reason::of(overwrite_code(self.request), found, "no unplanned change since the request", remedy))
    }

    /// The types that the updates since the request have left, for a reader that does not ask EC2.
    pub fn recorded_types(&self) -> NodeTypes {
        let mut types = NodeTypes::new();
        for summary in self.since().filter_map(|update| update.summary.as_ref()) {
            types.extend(summary.resized.iter().map(|change| (change.node.clone(), change.to.clone())));
        }
        types
    }

    fn order(&self) -> StoredOrder {
        self.waiting.state().request_order
    }

    fn has_waited(&self) -> bool {
        let state = self.waiting.state();
        let waited = state.last_at.zip(state.requested_at).map(|(last, requested)| last.duration_since(requested));
        self.waiting.update.is_planned_ahead() || waited.is_some_and(|waited| waited >= NEW_FOR)
    }

    fn has_seen_all(&self, current: &NodeTypes) -> bool {
        let seen = &self.waiting.update.request_extras.types;
        !seen.is_empty() && current.keys().all(|node| seen.contains_key(node))
    }

    /// The other updates that were admitted since the request.
    fn since(&self) -> impl Iterator<Item = &'a Admitted> {
        self.admitted.iter().filter(|update| update.admitted > self.order() && update.id != self.waiting.id)
    }

    fn is_unplanned_and_later(&self, summary: &UpdateSummary) -> bool {
        !summary.planned && summary.requested > self.order()
    }

    fn changes(&self, node: &NodeName) -> impl Iterator<Item = (&'a Admitted, &'a UpdateSummary, &'a ResizedNode)> {
        self.admitted.iter().filter_map(move |update| {
            let summary = update.summary.as_ref()?;
            Some((update, summary, summary.resized.iter().find(|change| change.node == *node)?))
        })
    }

    /// A node's type when the request was stored, or after the update that was running then.
    fn first_type(&self, node: &NodeName) -> Option<&'a InstanceType> {
        let seen = self.waiting.update.request_extras.types.get(node);
        let earlier = self.changes(node).filter(|(update, ..)| update.admitted < self.order()).last();
        match (seen, earlier) {
            (Some(_), Some((update, _, change))) if update.outlasts(self.order()) => Some(&change.to),
            (Some(seen), _) => Some(seen),
            // The node may have been changed outside before the request. Its author can say so with `onlyFrom`.
            (None, Some((.., change))) if self.has_waited() && self.request.spec.only_from.is_none() => {
                Some(&change.to)
            }
            (None, _) => None,
        }
    }

    /// The type that an unplanned change has given a node. It still binds after a planned change has enlarged the node.
    fn unplanned_type(&self, node: &NodeName, current: &'a InstanceType) -> Option<&'a InstanceType> {
        let mut expected = self.first_type(node);
        let mut unplanned = None;
        for (_, summary, change) in self.changes(node).filter(|(update, ..)| update.admitted > self.order()) {
            let before = *expected.get_or_insert(&change.from);
            if change.from == change.to || self.is_unplanned_and_later(summary) {
                continue;
            }

            if !is_enlargement(&change.from, &change.to) {
                unplanned = None;
            } else if change.from != *before {
                unplanned = Some(&change.from);
            }
            expected = Some(&change.to);
        }
        if expected.is_some_and(|expected| expected != current) { Some(current) } else { unplanned }
    }

    fn later_resizes(&self, current: &'a NodeTypes) -> Option<String> {
        let mut overwritten: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (node, current_type) in current {
            if self.request.wanted_type(node).as_ref() == Some(current_type) {
                continue;
            }
            if let Some(unplanned) = self.unplanned_type(node, current_type)
                && undoes(self.request, node, unplanned)
            {
                let causes = self.changes(node).filter(|(_, summary, change)| {
                    self.is_unplanned_and_later(summary) && change.to == *unplanned && change.from != change.to
                });
                let cause = causes.last().map(|(update, ..)| update.id);
                overwritten.entry((cause, unplanned)).or_default().push(node.as_str());
            }
        }

        joined(overwritten.iter().map(|((cause, left), nodes)| match cause {
            Some(update) => format!("update {update} left {} as {left}", nodes.join(", ")),
            None => format!("{} became {left} without a recorded update", nodes.join(", ")),
        }))
    }

    /// For each node, only the latest of the unplanned runs counts.
    fn later_runs(&self, run: &Run) -> Option<String> {
        let mut latest = BTreeMap::new();
        for update in self.since() {
            if let Some(summary) = &update.summary
                && let Some(ran) = &summary.ran
                && ran.run.command == run.command
                && self.is_unplanned_and_later(summary)
            {
                latest.extend(ran.nodes.iter().map(|node| (node, (update.id, &ran.run))));
            }
        }

        let mut overwritten: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (node, (update, later)) in latest {
            if self.request.selects(node) && later.arguments != run.arguments {
                overwritten.entry(update).or_default().push(node.as_str());
            }
        }
        joined(overwritten.iter().map(|(update, nodes)| {
            format!("update {update} ran {} with other arguments on {}", run.command, nodes.join(", "))
        }))
    }
}

pub fn overwrite_code(request: &UpdateRequested) -> Code {
    match request.spec.operation {
        Operation::Run(_) => Code::OVERWRITES_LATER_COMMAND,
        _ => Code::OVERWRITES_LATER_RESIZE,
    }
}

/// Whether `request` will be rejected once the `unplanned` one has changed its nodes.
pub(crate) fn is_voided_by(request: &UpdateRequested, unplanned: &UpdateRequested) -> bool {
    // The empty name stands for the nodes that neither request names.
    let mut nodes = vec![NodeName::from("")];
    for naming in [request, unplanned] {
        nodes.extend(naming.nodes.iter().flatten().cloned());
        nodes.extend(naming.wanted_types().into_iter().filter_map(|(node, _)| node));
    }
    nodes.retain(|node| request.selects(node) && unplanned.selects(node));

    if let Operation::Run(run) = &request.spec.operation
        && let Operation::Run(other) = &unplanned.spec.operation
    {
        return !nodes.is_empty() && run.command == other.command && run.arguments != other.arguments;
    }
    let is_undone = |node| unplanned.wanted_type(node).is_some_and(|target| undoes(request, node, &target));
    LaterChanges::applies_to(request) && nodes.iter().any(is_undone)
}

/// Whether a resize would take a type from a node, other than for a larger size of that family.
fn undoes(request: &UpdateRequested, node: &NodeName, kept: &InstanceType) -> bool {
    let Some(target) = request.wanted_type(node) else { return false };
    if !request.selects(node) || target == *kept {
        return false;
    }

    let mut fallbacks = request.fallback_types.iter().flatten();
    !is_enlargement(kept, &target) || fallbacks.any(|fallback| size(fallback) < size(kept))
}

fn is_enlargement(from: &InstanceType, to: &InstanceType) -> bool {
    let is_same_family = from.as_str().split('.').next() == to.as_str().split('.').next();
    is_same_family && size(from).is_some() && size(from) < size(to)
}

/// A type's size, in multiples of `nano`. `None` for `metal`, whose name does not tell.
fn size(instance_type: &InstanceType) -> Option<u32> {
    let (_, name) = instance_type.as_str().split_once('.')?;
    let named = ["nano", "micro", "small", "medium", "large", "xlarge"];
    if let Some(position) = named.iter().position(|known| *known == name) {
        return Some(1 << position);
    }

    let multiple = name.strip_suffix("xlarge").or_else(|| name.strip_prefix("metal-")?.strip_suffix("xl"))?;
    multiple.parse::<u32>().ok()?.checked_mul(32)
}

fn joined(descriptions: impl Iterator<Item = String>) -> Option<String> {
    descriptions.reduce(|all, next| format!("{all}; {next}"))
}
