//! Drift: the instance types that an update leaves behind, and where else they must be set.
//!
//! If infrastructure code still specifies another type, applying that code stops all affected instances at once. This
//! program never reads the code, so it also reports drift after a rollback: the code may already specify the abandoned
//! target type.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use crate::domain::ids::{InstanceId, InstanceType, NodeName};
use crate::domain::instance::{ACCEPTS_TAG, WAIVED_BY_TAG};
use crate::domain::survey_details::STACK_ADVICE;
use crate::event::{ManagedNode, PlannedCheck};
use crate::lifecycle::state::End;
use crate::text::plain;
use crate::update::Update;

/// What to change outside esdb-rollout so that it agrees with the instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Drift {
    /// What to do, and what happens otherwise.
    pub message: String,
    /// Every node that a tool or a group manages, including those that the update did not change, unless its
    /// instance was terminated.
    pub nodes: Vec<DriftedNode>,
    /// Whether the instances' tag says that their code ignores the type, so that nothing has to be changed.
    #[serde(rename = "ignored", skip_serializing_if = "std::ops::Not::not")]
    pub is_ignored: bool,
}

/// A managed node and its instance type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct DriftedNode {
    /// The node, and what manages it.
    #[serde(flatten)]
    pub managed: ManagedNode,
    /// The node's instance.
    pub instance: InstanceId,
    /// The instance type before the update.
    pub from_type: InstanceType,
    /// The instance type that EC2 last reported to the update.
    #[serde(rename = "type")]
    pub instance_type: InstanceType,
}

impl Drift {
    /// Returns `None` unless the update has changed the type of a managed node, or was planned to.
    pub(crate) fn of(update: &Update) -> Option<Self> {
        let state = update.state();
        let drifted = |managed: &ManagedNode| {
            let member = state.member(&managed.node).filter(|member| !update.is_terminated(&member.node))?;
            Some(DriftedNode {
                managed: managed.clone(),
                instance: member.instance.clone(),
                from_type: member.old_type.clone(),
                instance_type: state.types.get(&managed.node).unwrap_or(&member.old_type).clone(),
            })
        };
        let nodes: Vec<DriftedNode> = update.managed_nodes().iter().filter_map(drifted).collect();

        let was_to_change = |node: &NodeName| {
            state.plan.as_ref().is_some_and(|plan| plan.order.contains(node))
                && state.member(node).is_some_and(|member| member.new_type != member.old_type)
        };
        if !nodes.iter().any(|node| node.instance_type != node.from_type || was_to_change(&node.managed.node)) {
            return None;
        }

        let is_tagged = state.plan.iter().flat_map(|plan| &plan.checks).any(is_accepted_by_tag);
        let has_only_a_tool =
            |node: &DriftedNode| node.managed.auto_scaling_group.is_none() && !node.managed.is_in_a_stack();
        if is_tagged && nodes.iter().all(has_only_a_tool) {
            let tool = tools(nodes.iter().map(|node| &node.managed))?;
            let message = format!("{tool} ignores the instance type, according to the tag {ACCEPTS_TAG}.");
            return Some(Self { message, nodes, is_ignored: true });
        }

        let message = match &state.end {
            None => advice_while_running(&nodes)?,
            Some(End::Superseded(end)) => {
                format!("{} Update {} may change the types again.", advice_after_end(&nodes), end.superseded_by)
            }
            Some(_) => advice_after_end(&nodes),
        };
        Some(Self { message, nodes, is_ignored: false })
    }
}

/// Whether the instances' tag has settled a check's finding. It is stored as a waiver.
pub fn is_accepted_by_tag(check: &PlannedCheck) -> bool {
    check.waived_by.as_deref() == Some(WAIVED_BY_TAG)
}

/// Joins the distinct names, or returns `None` if there are none.
fn distinct<'a>(names: impl Iterator<Item = Option<&'a str>>) -> Option<String> {
    let names: BTreeSet<&str> = names.flatten().collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(" and "))
}

/// Names the infrastructure-as-code tools that manage these nodes, or returns `None` if there are none.
pub(crate) fn tools<'a>(nodes: impl IntoIterator<Item = &'a ManagedNode>) -> Option<String> {
    distinct(nodes.into_iter().map(|node| node.tool.as_deref()))
}

fn advice_while_running(nodes: &[DriftedNode]) -> Option<String> {
    let tool = tools(nodes.iter().map(|node| &node.managed))?;
    if nodes.iter().all(|node| node.managed.is_in_a_stack()) {
        return Some(format!("{tool} manages these instances. Do not update their stack until the update has ended."));
    }
    Some(format!(
        "{tool} manages these instances. Do not apply it until the update has ended, unless it ignores the update's \
         changes."
    ))
}

fn advice_after_end(nodes: &[DriftedNode]) -> String {
    let (in_stacks, others): (Vec<_>, Vec<_>) = nodes.iter().cloned().partition(|node| node.managed.is_in_a_stack());
    let mut advice = Vec::new();

    // Outside a stack, a tool never stops the members of an Auto Scaling group. It manages only the group and its
    // launch template.
    let ungrouped = others.iter().filter(|node| node.managed.auto_scaling_group.is_none());
    if let Some(tool) = tools(ungrouped.map(|node| &node.managed)) {
        advice.push(format!(
            "{tool} manages these instances. Before the next apply, make sure that its code has the types below, or \
             ignores the instance type. Otherwise it stops all instances that differ at once."
        ));
    }

    let groups: BTreeSet<&str> = others.iter().filter_map(|node| node.managed.auto_scaling_group.as_deref()).collect();
    advice.extend(groups.into_iter().map(|group| template_advice(group, &others)));

    if let Some(tool) = tools(in_stacks.iter().map(|node| &node.managed)) {
        advice.push(format!(
            "{tool} manages these instances, and gives a replacement the type in its template. But {STACK_ADVICE}."
        ));
    }
    advice.join(" ")
}

/// Says which type to set in the launch template of `group`. A template has only one, even if the members differ.
fn template_advice(group: &str, nodes: &[DriftedNode]) -> String {
    let members = || nodes.iter().filter(|node| node.managed.auto_scaling_group.as_deref() == Some(group));
    if members().all(|node| node.instance_type == node.from_type) {
        return format!(
            "The members of Auto Scaling group {group} have the same types as before. If you changed its launch \
             template for this update, change it back."
        );
    }

    let types: BTreeSet<&str> = members().map(|node| node.instance_type.as_str()).collect();
    let action = match Vec::from_iter(types).as_slice() {
        [only] => format!("Set {only} in the launch template of Auto Scaling group {group}"),
        several => format!(
            "The members of Auto Scaling group {group} have different types ({}), but its launch template has only \
             one. Resize them to one type, and set that type in the template",
            several.join(", ")
        ),
    };
    let code = match tools(members().map(|node| &node.managed)) {
        Some(tool) => format!("the {tool} code that manages it"),
        None => "any code that manages it, such as Terraform".to_owned(),
    };

    format!(
        "{action} (or in the overrides of its mixed instances policy, if it has one) and in {code}. A new member gets \
         that type. Do not start an instance refresh: it replaces the members."
    )
}

/// Formats as `esdb-1 (i-0abc): m6i.xlarge, was m6i.large`.
impl fmt::Display for DriftedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { managed, instance, from_type, instance_type } = self;
        write!(f, "{} ({instance}): {instance_type}, ", managed.node)?;
        if instance_type == from_type { f.write_str("as before") } else { write!(f, "was {from_type}") }
    }
}

/// Formats the message, followed by one indented line for each node.
impl fmt::Display for Drift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "DRIFT: {}", plain(&self.message))?;
        self.nodes.iter().try_for_each(|node| writeln!(f, "  {}", plain(&node.to_string())))
    }
}
