//! The failure of an update that has ended or is on hold: its cause and the next steps, once each, for every output.
//!
//! A worker stores a failure as one remedy, in prose. For a sold-out type, a task and a canary, the events also have
//! the facts, from which this summary is built instead. It never has both forms.

use serde::Serialize;

use crate::advice::notices::canary::{is_left_leading, measurements};
use crate::advice::notices::notice::Notice;
use crate::advice::steps::{Action, Situation, Step, end_first};
use crate::domain::ec2::lacks_capacity;
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::reason;
use crate::event::{CanarySelected, Event, Operation, Outcome, UpdateRequested};
use crate::lifecycle::state::{End, FirstFailure, State};
use crate::observed::later::LaterUpdates;
use crate::recorded::events;
use crate::recorded::old_streams::cause_by_text;
use crate::recorded::start_error::StartError;
use crate::recorded::task_failure::TaskFailure;
use crate::summary::progress::Progress;
use crate::text;
use crate::text::line::Text;
use crate::text::names;
use crate::text::operation::on_node;
use crate::text::suggestion::Suggestion;
use crate::update::{Canary, History, resign_by_hand};

/// What a suggested command has in place of an instance type that the user must choose.
const ANY_TYPE: &str = "TYPE";

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct FailureSummary {
    pub code: String,
    /// What went wrong, from the fields of the events. `None` if there is a `remedy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Text>,
    /// The stored prose, which has the cause and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Text>,
    /// EC2's own words for the `cause`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ec2_message: Option<String>,
    /// The facts that neither form has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// The last lines of a failed task's output, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<String>,
    /// What to do, after any steps that repair the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// The revision of the event whose fields the `cause` or the `remedy` quotes.
    #[serde(skip)]
    pub quoted_event: Option<Revision>,
}

impl FailureSummary {
    /// `None` unless the update has failed, is on hold, or was ended by an operator after a failure whose facts are known.
    pub(crate) fn of(overview: &Progress, situation: Situation<'_>) -> Option<Self> {
        let Situation { state, history, heard, .. } = situation;
        let is_on_hold = state.parked.as_ref().is_some_and(|parked| parked.code == reason::HELD_AFTER_FAILURE);
        if state.end.is_none() && !is_on_hold {
            return None;
        }

        // The typed steps assume a cluster that was left in order.
        let is_left_in_order = overview.not_running.is_empty() && !state.rollback_failed;
        let facts = Facts { id: overview.update, overview, state, history };
        let is_settled = is_settled(overview, &heard.later);
        let mut summary = match facts.typed() {
            Some(typed) if is_left_in_order || is_settled => typed,
            Some(typed) => FailureSummary { quoted_event: typed.quoted_event, ..facts.stored()? },
            None if is_settled => facts.without_advice()?,
            None => facts.stored()?,
        };

        // An update on hold has steps of its own, and a superseding update is itself the next step.
        if matches!(state.end, None | Some(End::Superseded(_))) {
            summary.steps.clear();
        }
        if summary.code == reason::CANARY_FAILED
            && let Some(canary) = history.update().canary()
        {
            facts.add_canary(&mut summary, canary);
        }
        summary.defer_to(&heard.later, is_settled);
        Some(summary)
    }

    /// Drops the steps that later updates have made pointless, and frees the cluster for the others.
    fn defer_to(&mut self, later: &LaterUpdates, is_settled: bool) {
        if is_settled {
            self.steps.clear();
            return;
        }
        if later.has_changed_types() {
            self.steps.retain(|step| step.action != Action::Rollback);
        }

        let first_request = self.steps.iter().position(Step::needs_write_access);
        if let Some(active) = later.active
            && (first_request.is_some() || (self.remedy.is_some() && self.code != reason::DATA_LOST))
        {
            self.steps.insert(first_request.unwrap_or(0), end_first(active));
        }
    }

    /// Whether it has everything that this notice says.
    pub fn replaces(&self, notice: &Notice) -> bool {
        self.code == reason::CANARY_FAILED && notice.code == self.code && notice.title.is_none()
    }
}

/// Whether a later update has done a failed one's work, or undone it. Neither repairs a node that lost its data.
pub(crate) fn is_settled(overview: &Progress, later: &LaterUpdates) -> bool {
    (later.done_by.is_some() || later.has_undone_it()) && overview.code.as_deref() != Some(reason::DATA_LOST)
}

/// What a summary is derived from.
struct Facts<'a> {
    id: UpdateId,
    overview: &'a Progress,
    state: &'a State,
    history: &'a History,
}

impl Facts<'_> {
    fn typed(&self) -> Option<FailureSummary> {
        let failure = self.state.failure.as_ref()?;
        if self.overview.code.as_ref().is_some_and(|code| *code != failure.code) {
            return None;
        }

        let summary = match failure.code.as_str() {
            reason::TASK_FAILED => self.task(failure)?,
            reason::CANARY_FAILED => self.canary(failure)?,
            code if lacks_capacity(code) => self.sold_out(failure)?,
            _ => return None,
        };
        Some(FailureSummary { code: failure.code.clone(), ..summary })
    }

    fn stored(&self) -> Option<FailureSummary> {
        let code = self.overview.code.clone()?;
        let mut summary = FailureSummary { code, remedy: self.overview.remedy.clone(), ..FailureSummary::default() };

        if let Some(TaskFailure { node, message, output }) = &self.overview.task_failure {
            // The prose of another failure, such as a node's termination, does not mention the task.
            if summary.code != reason::TASK_FAILED {
                summary.details.push(message.clone());
            } else if !output.is_empty() {
                let task = on_node(&self.history.update().spec().operation, node);
                summary.details.push(format!("{task} did not succeed; its output:"));
            }
            summary.output.clone_from(output);
        }
        if summary.code == reason::CANARY_FAILED {
            summary.steps.extend(self.rollback());
        }
        Some(summary)
    }

    /// The stored failure without the advice in its prose.
    fn without_advice(&self) -> Option<FailureSummary> {
        let failed_node = events(self.history.recorded()).find_map(|(_, event)| match event {
            Event::NodeFailed(failed) => Some(format!(" on {}", failed.node)),
            _ => None,
        });
        let start_error = self.state.failure.as_ref().and_then(|failure| StartError::causing(failure, self.history));

        let failed = format!("the update failed{}", failed_node.unwrap_or_default());
        let cause = self.state.failure.as_ref().and_then(|failure| cause_by_text(&failure.remedy));
        Some(FailureSummary {
            cause: Some(Text::join([failed].into_iter().chain(cause), ": ")),
            remedy: None,
            ec2_message: start_error.map(|error| error.message.to_owned()),
            ..self.stored()?
        })
    }

    /// `None` for a task that reported success without having its effect, because only the prose says what was missed.
    fn task(&self, failure: &FirstFailure) -> Option<FailureSummary> {
        let TaskFailure { node, message, output } = self.overview.task_failure.as_ref()?;
        let run = self.history.update().last_run(node)?;
        if run.outcome == Outcome::Failed && run.reason.is_none() {
            return None;
        }

        let (ended, _) = events(self.history.recorded()).rfind(|(recorded, event)| {
            recorded.revision < failure.revision && matches!(event, Event::TaskEnded(e) if e.node == *node)
        })?;
        Some(FailureSummary {
            cause: Some(message.into()),
            output: output.clone(),
            steps: vec![self.retry().with_text("fix the cause, then run")],
            quoted_event: Some(ended.revision),
            ..FailureSummary::default()
        })
    }

    fn sold_out(&self, failure: &FirstFailure) -> Option<FailureSummary> {
        // An update on hold gets none of the steps below, so only the prose names the options for another type.
        let spec = self.history.update().spec();
        if self.state.end.is_none() || spec.operation != Operation::Resize || spec.rollback_of.is_some() {
            return None;
        }

        let earlier = events(self.history.recorded()).filter(|(recorded, _)| recorded.revision < failure.revision);
        let node = earlier.rev().find_map(|(_, event)| match event {
            Event::InstanceStartFailed(start) => Some(&start.node),
            _ => None,
        })?;
        let member = self.state.member(node)?;
        let request = self.state.request.as_ref()?;

        let has_fallbacks = request.fallback_types.as_ref().is_some_and(|types| !types.is_empty());
        let fallbacks = if has_fallbacks { " or a fallback type" } else { "" };
        let zone = member.zone.as_ref().map(|zone| format!(" in {zone}")).unwrap_or_default();

        let with_other_types = UpdateRequested { fallback_types: Some(vec![ANY_TYPE.into()]), ..request.clone() };
        let resize = Step::run(Action::Remedy, Suggestion::apply(&with_other_types, ""));
        let mut steps = vec![resize.with_text("allow another type")];
        if !spec.hold_capacity {
            let reserve = Step::remedy("add `--hold-capacity`, to reserve the type before each stop");
            steps.push(Step { is_alternative: true, ..reserve });
        }
        steps.push(Step { is_alternative: true, ..self.retry().with_text("once there is capacity") });
        steps.extend(self.rollback());

        Some(FailureSummary {
            cause: Some(text!("EC2 had no capacity for {}{fallbacks}{zone}", member.new_type.as_str())),
            ec2_message: StartError::causing(failure, self.history).map(|error| error.message.to_owned()),
            steps,
            ..FailureSummary::default()
        })
    }

    fn canary(&self, failure: &FirstFailure) -> Option<FailureSummary> {
        let update = self.history.update();
        let canary = update.canary()?;
        let found = &canary.failed.as_ref()?.found;
        let CanarySelected { node, instance_type, .. } = &canary.selected;
        let request = self.state.request.as_ref()?;

        let mut details = Vec::new();
        if self.state.member(node)?.old_type == *instance_type {
            details.push(format!("{node} had {instance_type} before this update, so it was not rolled back"));
        }

        // A retry would try the same type again.
        let with_another_type = UpdateRequested { target_instance_type: Some(ANY_TYPE.into()), ..request.clone() };
        let resize = Step::run(Action::Remedy, Suggestion::apply(&with_another_type, ""));
        let mut steps = vec![resize.with_text(format!("if {instance_type} is the cause, choose a larger type"))];
        steps.extend(self.rollback());

        Some(FailureSummary {
            cause: Some(text!("the canary {node} failed as the leader: {found}")),
            details,
            steps,
            quoted_event: Some(failure.revision),
            ..FailureSummary::default()
        })
    }

    /// Adds what the canary's notice says beyond the cause, so that either form replaces that notice.
    fn add_canary(&self, summary: &mut FailureSummary, canary: &Canary) {
        summary.details.extend(measurements(canary));

        if is_left_leading(self.history.update()) {
            let CanarySelected { node, resign_url, .. } = &canary.selected;
            let (advice, command) = resign_by_hand(resign_url);
            summary.details.push(format!("WARNING: {node} was left as the leader"));
            summary
                .steps
                .insert(0, Step::run(Action::Resign, Suggestion::Shell(command)).with_text(Text::stored(&advice)));
        }
    }

    fn retry(&self) -> Step {
        Step::run(Action::Remedy, Suggestion::Retry(self.id))
    }

    /// The option for the nodes that have kept their new type, if there are any.
    fn rollback(&self) -> Option<Step> {
        let changed = Vec::from_iter(self.state.left_changed().cloned());
        if changed.is_empty() {
            return None;
        }

        let rollback = Step::run(Action::Rollback, Suggestion::Rollback(self.id));
        Some(rollback.with_text(format!("to return {}{}", names(&changed), self.state.rollback_target())))
    }
}
