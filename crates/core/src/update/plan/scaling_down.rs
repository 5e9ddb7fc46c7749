//! Preflight checks of a resize to a smaller type. Only the leader's usage counts, because followers carry little load.

use std::collections::BTreeMap;

use super::check::CheckInput;
use super::finding::Finding;
use crate::domain::disk::gigabytes;
use crate::domain::ids::InstanceType;
use crate::domain::instance::{TypeDetails, TypeInfo};
use crate::domain::usage::Usage;
use crate::update::event::{PlannedMember, Role};
use crate::update::observed::Survey;

fn details<'a>(survey: &'a Survey, instance_type: &InstanceType) -> Option<&'a TypeDetails> {
    let present = || survey.present_types.get(instance_type)?.as_ref().ok();
    survey.types.get(instance_type).or_else(present)?.as_ref().map(|info: &TypeInfo| &info.details)
}

fn is_smaller(new: &TypeDetails, old: &TypeDetails) -> bool {
    new.vcpus.zip(old.vcpus).is_some_and(|(new, old)| new < old)
        || new.memory_mib.zip(old.memory_mib).is_some_and(|(new, old)| new < old)
}

/// Whether a requested type has fewer vCPUs or less memory than a member has now, so that the checks need its usage.
#[doc(hidden)]
pub fn may_scale_down(survey: &Survey) -> bool {
    let current = || survey.members.values().filter_map(|member| details(survey, &member.instance.instance_type));
    survey.types.values().flatten().any(|new| current().any(|old| is_smaller(&new.details, old)))
}

/// The voters that get another type.
fn resized_voters<'a>(input: &'a CheckInput<'_>) -> impl Iterator<Item = &'a PlannedMember> {
    input.voting().filter(|voter| input.order.contains(&voter.node) && voter.new_type != voter.old_type)
}

/// Compares each target or fallback type of a voter with the leader's usage, once. A pass does not prove that a type
/// suffices.
pub(super) fn type_too_small(input: &CheckInput<'_>) -> Finding {
    let leader = input.members.iter().find(|member| member.role == Role::Leader);
    let Some(leader) = leader else { return Finding::NOT_APPLICABLE };
    // For each type that is smaller than a voter's, whether it has fewer vCPUs. The leader may already have that type.
    let mut smaller: BTreeMap<&InstanceType, (&TypeDetails, bool)> = BTreeMap::new();
    for voter in resized_voters(input) {
        for name in input.request.fallback_types.iter().flatten().chain([&voter.new_type]) {
            let types = details(input.survey, name).zip(details(input.survey, &voter.old_type));
            if let Some((new, old)) = types.filter(|(new, old)| is_smaller(new, old)) {
                smaller.entry(name).or_insert((new, false)).1 |= new.vcpus < old.vcpus;
            }
        }
    }
    let usage = input.observed.watch.survey_details().usage.get(&leader.node).copied().unwrap_or_default();
    Finding::worst(smaller.into_iter().map(|(name, (new, has_fewer_vcpus))| {
        let Usage { load, process_memory, .. } = usage;
        let Some(((load, used), (vcpus, memory))) = load.zip(process_memory).zip(new.vcpus.zip(new.memory_mib)) else {
            return Finding::unknown(format!(
                "the load and memory of the leader {} cannot be compared with {name}",
                leader.node
            ));
        };
        let lacks_vcpus = has_fewer_vcpus && f64::from(vcpus) < load;
        let [has, uses] = [memory << 20, used].map(gigabytes);
        let found = format!(
            "{name} has {vcpus} vCPUs and {has}; the leader {} has a load of {load:.1} and uses {uses}",
            leader.node
        );
        Finding::failed_if(lacks_vcpus || memory << 20 < used, found)
    }))
}

pub(super) fn canary_impossible(input: &CheckInput<'_>) -> Finding {
    // A repeated request has nothing left to do, unless a voter's type may still be unproven.
    let is_uniform = input.voting().all(|a| input.voting().all(|b| a.old_type == b.old_type));
    let is_done = !input.updates_a_node() && is_uniform;
    if input.spec.spec().canary.is_none() || is_done || input.members.len() < input.survey.members.len() {
        return Finding::NOT_APPLICABLE;
    }
    let problem = match resized_voters(input).next() {
        None => Some("no voter is resized"),
        Some(_) => (input.voting().count() < 2).then_some("the only voter has no other leader to be compared with"),
    };
    Finding::unless(problem.map(str::to_owned), "the first resized voter")
}
