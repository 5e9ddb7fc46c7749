//! Recognises a cluster that the event store knows under another name. Updates, bookings and freezes are stored by name,
//! so those of one name do not bind the other.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;

use super::check::{Applies, CheckInput, NodeFindings};
use super::finding::Finding;
use crate::domain::ids::{ClusterName, NodeName, UpdateId};
use crate::event::PlannedMember;
use crate::lifecycle::observed::SurveyedMember;

/// A name in the event store, its latest plan, and what is pending under it.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedName {
    pub name: ClusterName,
    pub planned_at: Timestamp,
    pub members: Vec<PlannedMember>,
    pub unfinished: Option<UpdateId>,
    pub bookings: Vec<UpdateId>,
    pub frozen_until: Option<Timestamp>,
}

/// Another name of our cluster.
#[derive(Clone, Copy, Debug)]
pub struct OtherName<'a> {
    pub planned: &'a PlannedName,
    /// A member of that name's plan that is also ours.
    shared: &'a PlannedMember,
}

/// The names whose latest plan has one of our instances at the same address, and is newer than any plan of `our_name`.
/// The newest comes first.
pub fn other_names<'a>(
    our_name: Option<&ClusterName>,
    our_members: &BTreeMap<NodeName, SurveyedMember>,
    names: &'a [PlannedName],
) -> Vec<OtherName<'a>> {
    // A restored copy can have the original's addresses, and an imitation of EC2 can repeat an instance ID.
    let is_ours = |theirs: &&PlannedMember| {
        let is_same = |ours: &SurveyedMember| ours.instance.id == theirs.instance && ours.address == theirs.address;
        theirs.instance.is_known() && our_members.values().any(is_same)
    };
    let our_plan = names.iter().find(|planned| Some(&planned.name) == our_name);

    let mut matches = Vec::new();
    for planned in names {
        let is_newer = our_plan.is_none_or(|ours| planned.planned_at > ours.planned_at);
        if is_newer && let Some(shared) = planned.members.iter().find(is_ours) {
            matches.push(OtherName { planned, shared });
        }
    }
    matches.sort_by_key(|other| Reverse(other.planned.planned_at));
    matches
}

impl OtherName<'_> {
    pub fn remedy(&self, our_name: &ClusterName) -> String {
        let name = &self.planned.name;
        format!(
            "use that name: replace `clusters.{our_name}` with `clusters.{name}` throughout the configuration; or, \
             once nobody uses {name} any more, add `--waive otherName --why REASON` to an update"
        )
    }
}

impl fmt::Display for OtherName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PlannedName { name, unfinished, bookings, frozen_until, .. } = self.planned;
        let PlannedMember { instance, address, .. } = self.shared;
        write!(f, "the event store knows this cluster as {name}, whose latest plan has {instance} at {address}")?;

        let mut pending = Vec::from_iter(unfinished.map(|update| format!("the unfinished update {update}")));
        pending.extend(bookings.iter().map(|update| format!("the booking {update}")));
        pending.extend(frozen_until.map(|until| format!("a freeze until {}", until.strftime("%Y-%m-%d %H:%M UTC"))));
        if pending.is_empty() { Ok(()) } else { write!(f, "; {name} has {}", pending.join(", ")) }
    }
}

fn matches<'a>(input: &CheckInput<'a>) -> Vec<OtherName<'a>> {
    other_names(Some(&input.request.cluster), &input.survey.members, input.spec.planned_names())
}

pub(super) fn check<'a>(input: &'a CheckInput<'_>) -> NodeFindings<'a> {
    // The names are read together with the data losses, whose own check reports a failure only before a restart.
    if let Some(Err(why)) = input.spec.data_losses()
        && !Applies::Restarts.to(input.spec)
    {
        return vec![(None, Finding::unknown(why.clone()))];
    }
    matches(input).iter().map(|other| (None, Finding::failed(other.to_string()))).collect()
}

pub(super) fn remedy(input: &CheckInput<'_>) -> Option<String> {
    Some(matches(input).first()?.remedy(&input.request.cluster))
}
