//! The details of a plan's operation: the steps on each node, the hooks, the write probe and the change freeze.

use super::fact::{Fact, labelled};
use super::nearest_size::with_nearest_size;
use super::text::Detail;
use super::{PlanView, canary};
use crate::domain::ids::InstanceType;
use crate::domain::instance::ACCEPTS_TAG;
use crate::domain::reason::{Code, FROZEN};
use crate::event::{Hook, Operation, UpdatePlanned};
use crate::recorded::drift::is_accepted_by_tag;
use crate::summary::progress::Progress;
use crate::text::line::Text;
use crate::text::operation::{labelled_options, with_arguments};
use crate::text::screen::Screen;
use crate::update::Update;
use esdb_rollout_core::plan::Disruption;

/// The explanation of `--hold-capacity`, shown below a plan.
const RESERVED_CAPACITY: &str = "
capacity is reserved for each node from before its stop until it has caught up:
  - EC2 reserves one instance of the new type and one of the old type. Each is billed like a running instance of that type
  - this needs capacity for one more instance of the old type, too. If there is none, the node is not stopped
  - the reservations are open, so any matching launch in the account can still use them before the node starts
";

/// What happens to all subscribers.
const ALL_SUBSCRIBERS: &str = "must resubscribe when their node restarts or resigns";

/// What happens to consumers if no node restarts.
const PERSISTENT_SUBSCRIBERS: &str =
    "of persistent subscriptions are disconnected when the leader resigns, and must resubscribe";

impl PlanView {
    /// Names the superseded update, and a node that is down and keeps it from ending. A resize needs no repair, because
    /// it returns such a node to its previous type.
    pub fn note_superseded(&mut self, progress: &Progress, old: &Update) {
        let id = progress.update;
        if progress.is_unfinished() && old.state().request.is_some() {
            let by = progress.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
            self.superseded =
                Some(format!("update {id}, the {}{by} ({})", progress.what(), progress.state_with_rollback()));
        }

        let Some(node) = old.node_out_of_service() else { return };
        if old.spec().operation.is_reversible() {
            return;
        }

        for check in &mut self.checks {
            if check.code == Code::MEMBER_DOWN.as_str() && check.node.as_ref() == Some(node) {
                check.remedy = Some(format!(
                    "unless it is only restarting, repair {node} first, by hand: update {id} ends only once that node \
                     is back, and this one runs nothing until then"
                ));
                self.awaited_node = Some(node.clone());
            }
        }
    }

    /// Formats the plan as text. With `verbose`, shows every check.
    pub fn text(&self, verbose: bool) -> String {
        self.screen(&Detail { verbose, ..Detail::default() }).to_string()
    }

    pub fn screen(&self, detail: &Detail) -> Screen {
        self.screen_under(self.headline(), detail)
    }

    /// The same with another headline than the verdict.
    pub fn screen_under(&self, headline: Text, detail: &Detail) -> Screen {
        let mut screen = self.shown_view().render(headline, detail);
        screen.append(self.afterword());
        screen
    }

    /// Whether the screen ends with a labelled line, so that further ones need no blank line before them.
    pub fn ends_with_a_label(&self) -> bool {
        self.finding_lines(false).is_empty() && self.afterword().is_empty()
    }

    /// The view with the remedies that are only displayed. JSON has the ones that a worker would store.
    fn shown_view(&self) -> Self {
        let mut view = self.clone();
        for refusal in &self.reasons {
            let shown = with_nearest_size(refusal, self.requested_types.iter().cloned());
            if shown == *refusal {
                continue;
            }
            for check in view.checks.iter_mut().filter(|check| check.code == refusal.code) {
                check.remedy = Some(shown.remedy.clone());
            }
        }
        view
    }

    /// What reserving capacity costs, and what a scavenge erases.
    fn afterword(&self) -> Screen {
        let mut screen = Screen::default();
        if self.spec.spec().hold_capacity {
            screen.push_all(RESERVED_CAPACITY.lines());
        }

        let has_valid_steps = !self.is_refused() || self.only_lacks_a_worker();
        if has_valid_steps && let Some(cut_off) = &self.erases {
            screen.push_all(format!("\nThe scavenge erases {cut_off}.\n").lines());
        }
        screen
    }

    /// What the cluster's applications will notice. Neither the verdict nor the digest depends on it.
    pub(super) fn list_notes(&self, plan: Option<&UpdatePlanned>) -> Vec<Fact> {
        let mut notes = Vec::new();
        if !self.has_work() {
            return notes;
        }

        if self.spec.disruption() != Disruption::None {
            notes.push(Fact::new("Subscribers", ALL_SUBSCRIBERS, &format!("Subscribers {ALL_SUBSCRIBERS}.")));
        } else if self.elections > 0 {
            notes.push(Fact::new("Consumers", PERSISTENT_SUBSCRIBERS, &format!("Consumers {PERSISTENT_SUBSCRIBERS}.")));
        }

        let spec = self.spec.spec();
        if spec.canary.is_some() || spec.probe.is_some() {
            let writer = if spec.canary.is_some() { "canary" } else { "probe" };
            let manual = "(docs/how-to/first-resize.md)";
            notes.push(Fact::new(
                "Readers",
                &format!("of $all receive the {writer}'s writes, even with a separate event store {manual}"),
                &format!(
                    "The {writer} writes to the cluster, even with a separate event store. Readers of $all receive \
                     those events {manual}."
                ),
            ));
        }

        if spec.canary.is_some() {
            notes.extend(plan.and_then(canary::low_priority));
        }
        notes
    }

    /// The lines below the steps. What is off, or the same in most plans, needs `verbose`.
    pub(super) fn details(&self, verbose: bool) -> Vec<Text> {
        let spec = self.spec.spec();
        let mut facts = Vec::new();

        let fallbacks = Vec::from_iter(self.fallback_types.iter().map(InstanceType::as_str)).join(", ");
        if !fallbacks.is_empty() {
            facts.push(labelled("Fallbacks", fallbacks));
        }
        if let Some(schedule) = &self.schedule {
            facts.push(labelled("Schedule", schedule));
        }
        for (label, text) in labelled_options(spec) {
            facts.push(labelled(label, text));
        }
        if (verbose || self.server_versions.differ())
            && let Some(versions) = self.server_versions.list()
        {
            facts.push(labelled("Versions", versions));
        }

        if self.checks.iter().any(is_accepted_by_tag) {
            facts.push(labelled("Your code", format!("ignores the instance type, according to the tag {ACCEPTS_TAG}")));
        }

        let hooks = self.describe_hooks();
        let has_custom_steps = hooks.is_some() || spec.hold_capacity || matches!(spec.operation, Operation::Run(_));
        if verbose || has_custom_steps {
            facts.push(labelled("Each node", self.node_steps.join(", ")));
        }
        if verbose || hooks.is_some() {
            facts.push(labelled("Hooks", hooks.as_deref().unwrap_or("none in this configuration")));
        }

        let probe = self.describe_probe();
        if verbose || probe.is_some() {
            facts.push(labelled("Probe", probe.as_deref().unwrap_or("off")));
        }

        let freeze = self.freeze.as_ref().map(|freeze| Text::stored(&freeze.message));
        let is_freeze_a_finding = self.reasons.iter().any(|reason| reason.code == FROZEN);
        if !is_freeze_a_finding && (verbose || freeze.is_some()) {
            facts.push(labelled("Freeze", freeze.unwrap_or("none".into())));
        }

        if let Some(canary) = spec.canary {
            facts.push(canary::planned(canary));
        }
        facts
    }

    fn describe_hooks(&self) -> Option<String> {
        let mut configured = Vec::new();
        for hook in [Hook::BeforeNode, Hook::WhileOut, Hook::AfterNode] {
            if let Some(name) = self.hooks.get(hook) {
                configured.push(format!("{} = {name}", hook.key()));
            }
        }
        if configured.is_empty() {
            return None;
        }

        let hooks = configured.join(", ");
        Some(format!("{hooks} (they run only if the worker was started with them; the digest does not cover them)"))
    }

    fn describe_probe(&self) -> Option<String> {
        let probe = self.spec.spec().probe?;
        Some(match probe.max_write_gap_seconds {
            None => "measures write availability".into(),
            Some(limit) => format!("a write that waits longer than {limit} s blocks the next node"),
        })
    }

    /// The steps performed on each node, in order.
    pub(super) fn list_node_steps(&self) -> Vec<String> {
        let operation = self.spec.operation();
        let hook_step = |hook: Hook| self.hooks.get(hook).map(|name| format!("run hook `{name}`"));

        let mut steps: Vec<String> = Vec::new();
        if self.spec.spec().hold_capacity {
            steps.push("reserve capacity".into());
        }
        if let Some(step) = hook_step(Hook::BeforeNode) {
            steps.push(step);
        }

        match operation {
            Operation::Resize => steps.extend(["stop", "change the type", "start"].map(String::from)),
            Operation::Restart => steps.extend(["stop", "start"].map(String::from)),
            Operation::Run(_) => steps.push(format!("run {}", with_arguments(operation))),
            _ => steps.push(with_arguments(operation)),
        }

        if let Some(step) = self.restart_step() {
            steps.push(step.into());
        }
        if self.spec.disruption() != Disruption::None {
            steps.push("catch up".into());
        }
        if let Some(step) = hook_step(Hook::AfterNode) {
            steps.push(step);
        }
        steps
    }

    /// The wait for the restart that follows a command.
    fn restart_step(&self) -> Option<&'static str> {
        if self.spec.is_unchecked() {
            return Some("wait for any restart that the command declares");
        }
        match (self.spec.operation(), self.spec.disruption()) {
            (Operation::Run(_), Disruption::Process) => Some("wait for the process to restart"),
            (Operation::Run(_), Disruption::Machine) => Some("wait for the machine to restart"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{HookNames, Spec, UpdateRequested, Window};
    use crate::render::plan::PlannedFreeze;
    use crate::test_history::request;
    use crate::text::operation::erasure_cut_off;
    use esdb_rollout_core::plan::Assessment;
    use jiff::Timestamp;

    #[test]
    fn a_scavenge_states_its_cut_off_and_limits() {
        let at = "2026-01-01T12:00:00Z".parse().unwrap();
        let (all, scavenge) = (request(), Operation::Scavenge(Default::default()));
        let some = UpdateRequested { nodes: Some(vec!["esdb-1".into()]), ..request() };
        let [of_all, of_some] = [&all, &some].map(|request| erasure_cut_off(&scavenge, request, at).unwrap());
        assert!(of_all.contains("before 2026-01-01 12:00:00 UTC; an erasure needs a hard delete"), "{of_all}");
        assert!(of_some.contains("on the selected nodes only"), "{of_some}");
        assert_eq!(erasure_cut_off(&Operation::Resize, &all, at), None);
    }

    #[test]
    fn a_freeze_blocks_only_an_update_that_is_due_before_it_ends() {
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let found = Assessment {
            checks: vec![],
            reasons: vec![],
            missing: vec![],
            plan: None,
            steps: vec![],
            cluster_id: String::new(),
        };
        let window = |cron: &str| Some(Window { cron: cron.into(), minutes: 60, time_zone: "UTC".into() });
        for (not_before, window, verdict) in [
            (None, None, "refused"),
            (Some(at("2026-12-22T23:59:59Z")), None, "refused"),
            (Some(at("2026-12-23T00:00:00Z")), None, "ready"),
            (None, window("0 2 * * TUE"), "refused"),
            (None, window("0 2 * * SAT"), "ready"),
        ] {
            let request = UpdateRequested { not_before, window, ..request() };
            let freeze = Some(PlannedFreeze::new(at("2026-12-23T00:00:00Z"), "frozen by ada".into()));
            let plan = PlanView::new(
                &request,
                Spec::default().into(),
                &found,
                vec![],
                HookNames::default(),
                freeze,
                at("2026-12-21T12:00:00Z"),
            );
            assert_eq!(serde_json::json!(plan.verdict), verdict, "{request:?}");
            assert_eq!(
                plan.text(false).starts_with("NOT READY: a resize of prod to m6i.xlarge would wait"),
                verdict == "refused"
            );
        }
    }
}
