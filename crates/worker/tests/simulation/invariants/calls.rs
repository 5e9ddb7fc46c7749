//! Checks each mutating call against its intent (S4) and the plan (S5), and passes it to the other rules.

use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{ACT_WINDOW, Checker, EC2_NOTICED_WITHIN, Entry, MINUTE, operation, plan_of, since_selection, who};

/// For this long after a takeover, the only calls allowed are those that bring the current node back.
const QUIET_AFTER_TAKEOVER: Duration = Duration::from_secs(15);

/// This many calls within a minute are a busy loop.
const CALLS_A_MINUTE: u64 = 50;

/// The events that record the outcome of a call.
const OUTCOMES: [&str; 10] = [
    "InstanceStopped",
    "TypeModified",
    "InstanceStarted",
    "InstanceStartFailed",
    "LeadershipTransferred",
    "PriorityLowered",
    "PriorityRestored",
    "Tagged",
    "Untagged",
    "TaskEnded",
];

/// The types of event that can be the intent of a call.
fn intent_kinds_of(call: &Call) -> &'static [&'static str] {
    match call {
        Call::StopInstance { .. } => &["InstanceStopRequested"],
        Call::ModifyType { .. } => &["TypeModificationRequested"],
        Call::StartInstance { .. } => &["InstanceStartRequested"],
        Call::RebootInstance { .. } => &["InstanceRebootRequested", "TaskStarted"],
        Call::Tag { .. } | Call::Untag { .. } => &["TagRequested"],
        Call::Resign { .. } => &["ResignationRequested", "ElectionRequested"],
        Call::SetPriority { .. } => {
            &["PriorityLoweringRequested", "PriorityRestorationRequested", "ElectionPriorityRequested"]
        }
    }
}

fn has_the_arguments_of(intent: &Entry, call: &Call) -> bool {
    match call {
        Call::ModifyType { to, .. } => intent.text("type") == to.0,
        Call::SetPriority { priority, .. } => {
            intent.data.get("priority").and_then(Value::as_i64) == Some(i64::from(*priority))
        }
        Call::Tag { value, .. } => intent.text("value") == value && !intent.removes(),
        Call::Untag { value, .. } => intent.text("value") == value && intent.removes(),
        Call::StopInstance { .. } | Call::StartInstance { .. } | Call::RebootInstance { .. } | Call::Resign { .. } => {
            true
        }
    }
}

/// The priority in a node's own gossip entry. `None` if it has no process.
fn gossiped_priority(w: &World, n: usize) -> Option<i32> {
    let process = w.process_id(n);
    if process.0.is_nil() {
        return None;
    }
    w.view(n).members.iter().find(|member| member.process == process).map(|member| member.priority)
}

impl Checker {
    /// Adds a call to the trace, and checks that calls are not made in a busy loop.
    fn count_call(&mut self, now: Duration, me: Incarnation, call: &dyn Display) {
        self.calls += 1;
        self.note(now, format_args!("{} calls: {call}", who(me)));
        if self.calls.is_multiple_of(CALLS_A_MINUTE) {
            let before = std::mem::replace(&mut self.counted_at, now);
            if now.saturating_sub(before) < MINUTE && !self.was_just_retried(now) {
                self.violation("spin", now, format!("{CALLS_A_MINUTE} calls since {:.1} s", before.as_secs_f64()));
            }
        }
    }

    /// Checks what holds for every mutating call. Returns its node and the active update, if there are both.
    pub(super) fn any_call(
        &mut self,
        now: Duration,
        me: Incarnation,
        call: &dyn Display,
        target: Option<usize>,
    ) -> Option<(usize, Uuid)> {
        self.count_call(now, me, call);
        let Some(n) = target else {
            self.violation("S5", now, format!("{call}: not a node of this cluster"));
            return None;
        };

        let Some(update) = self.active else {
            self.violation("S4", now, format!("{call}: no update is active"));
            return None;
        };

        if self.history().iter().any(Entry::is_end) {
            self.violation("S4", now, format!("{call}: the update has ended"));
        }
        self.check_plan(now, n, call);
        Some((n, update))
    }

    /// The node that a call changes.
    fn target_of(&self, call: &Call) -> Option<usize> {
        match call {
            Call::StopInstance { instance }
            | Call::ModifyType { instance, .. }
            | Call::StartInstance { instance }
            | Call::RebootInstance { instance }
            | Call::Tag { instance, .. }
            | Call::Untag { instance, .. } => self.of_instance(&instance.0),
            Call::Resign { address } | Call::SetPriority { address, .. } => self.of_address(&address.to_string()),
        }
    }

    /// Checks a mutating call as a worker makes it.
    pub fn call(&mut self, w: &World, me: Incarnation, call: &Call) {
        let now = w.now();
        if self.is_start_for_another_installation(w, me, call) {
            return self.count_call(now, me, call);
        }

        let Some((n, update)) = self.any_call(now, me, call, self.target_of(call)) else { return };
        let history = self.history().to_vec();
        if let Call::SetPriority { priority, .. } = call {
            self.nodes[n].update_sets_priority(*priority, now);
        }

        // A canary's election favours another voter instead.
        if matches!(call, Call::Resign { .. }) && self.current_node().is_some() {
            self.check_priority_lowered(w, &history, n, call);
        }

        let is_task = history.iter().rfind(|e| e.is_intent()).is_some_and(|e| e.kind == "TaskStarted");
        if is_task && operation(&history) == "Scavenge" && matches!(call, Call::RebootInstance { .. }) {
            self.violation("S4", now, format!("{call}: the task is a scavenge"));
        }

        let takes_node_down = matches!(call, Call::StopInstance { .. } | Call::RebootInstance { .. });
        if takes_node_down && self.runs_on.get(&me) == Some(&n) {
            self.violation("S9", now, format!("{call}: {} runs on it", who(me)));
        }

        // A requested reboot takes the node out of service, so the remaining rules treat it as a stop. Its intent is
        // still that of a reboot.
        let intent_kinds = intent_kinds_of(call);
        let call = match call {
            Call::RebootInstance { instance } if is_task => &Call::StopInstance { instance: instance.clone() },
            _ => call,
        };
        self.check_intent(now, &history, n, me, intent_kinds, call);

        // A node that does not come back is stopped again, regardless of the hooks.
        if matches!(call, Call::StopInstance { .. }) && !self.nodes[n].out_by_update {
            self.check_drained(now, n);
        }

        if takes_node_down {
            self.check_group_before_stop(w, n);
        }

        self.check_service(w, n, me, call);
        if is_task {
            // The instance keeps running, so a stop from now on is an external change.
            self.nodes[n].stop_called = None;
        }

        self.check_fencing_tag(w, &history, n, update, call);
        self.check_capacity(w, &history, n, call);
    }

    /// S10: a node resigns only after its priority was lowered, by this node update or by an operator.
    fn check_priority_lowered(&mut self, w: &World, history: &[Entry], n: usize, call: &Call) {
        let of_node = history.iter().rev().filter(|e| e.text("node") == self.names[n]);
        let was_lowered = of_node.take_while(|e| e.kind != "NodeSelected").any(|e| e.kind == "PriorityLowered");

        let other_priorities = (0..self.voters).filter(|m| *m != n).filter_map(|m| gossiped_priority(w, m));
        let is_lowest = other_priorities.min().is_none_or(|lowest| Some(lowest) > gossiped_priority(w, n));

        if !was_lowered && !is_lowest {
            self.violation("S10", w.now(), format!("{call}: its priority was not lowered during this node update"));
        }
    }

    /// With capacity reservation, a serving node may be stopped only if a reservation for its current type was recently
    /// unused.
    fn check_capacity(&mut self, w: &World, history: &[Entry], n: usize, call: &Call) {
        let Call::StopInstance { instance } = call else { return };
        let reserves = history.first().is_some_and(|request| {
            request.data["holdCapacity"] == true || request.text("strategy").contains("WithCapacity")
        });
        let is_repeated_stop = since_selection(history).any(|e| e.kind == "InstanceStarted");
        if !reserves || is_repeated_stop {
            return;
        }

        let instance_type = w.instance_type(n);
        let zone = w.zone_of(instance).unwrap_or_default();
        let free_at = self.free_at.get(&(instance_type.to_owned(), zone.clone())).copied();
        if free_at.is_none_or(|at| w.now().saturating_sub(at) > EC2_NOTICED_WITHIN) {
            let what =
                format!("{call}: no reservation has been unused for {instance_type} in {zone} since {free_at:?}");
            self.violation("capacity", w.now(), what);
        }
    }

    /// Records that a call had no effect.
    pub fn refused(&mut self, call: &Call) {
        if let Call::StopInstance { instance } = call
            && let Some(n) = self.of_instance(&instance.0)
        {
            self.nodes[n].stop_called = None;
        }
    }

    /// S5: the plan has the node and its instance. S3: it has the configured number of voters.
    fn check_plan(&mut self, now: Duration, n: usize, call: &dyn Display) {
        let plan = plan_of(self.history());
        let member = plan.and_then(|plan| plan.list("members").find(|member| member["node"] == self.names[n]));
        let instance = member.and_then(|member| member["instance"].as_str());
        let is_planned = instance.and_then(|id| self.of_instance(id)) == Some(n);
        let voters = plan.and_then(|plan| plan.data["voters"].as_u64());

        if !is_planned {
            self.violation("S5", now, format!("{call}: not in the plan"));
        }

        if voters != Some(self.voters as u64) {
            let what = format!("{call}: the plan says {voters:?} voters, {} are configured", self.voters);
            self.violation("S3", now, what);
        }
    }

    /// Records that a worker's machine sleeps.
    pub fn sleeps(&mut self, who: Incarnation, period: Range<Duration>) {
        self.sleeps.push((who, period));
    }

    /// Whether a call follows its intent in time. A worker cannot measure the part of its sleep that a backward step of
    /// the wall clock cancels out.
    pub(super) fn is_call_in_time(&self, me: Incarnation, sent: Duration, now: Duration) -> bool {
        let mut age = now.saturating_sub(sent);
        for (_, sleep) in self.sleeps.iter().filter(|(who, _)| *who == me) {
            let sleep = sleep.start.max(sent)..sleep.end.min(now);
            let slept = sleep.end.saturating_sub(sleep.start);
            age = age.saturating_sub(slept.min(self.clock_set_back(&sleep)));
        }
        age <= ACT_WINDOW + Duration::from_millis(20)
    }

    /// How far the steps in this period have set the wall clock back in total.
    fn clock_set_back(&self, period: &Range<Duration>) -> Duration {
        let offset_at = |at: Duration| {
            let last_step = self.clock_offset.iter().rfind(|(since, _)| *since <= at);
            last_step.map_or(0, |(_, offset)| *offset)
        };
        let seconds = offset_at(period.start) - offset_at(period.end);
        Duration::from_secs(seconds.try_into().unwrap_or_default())
    }

    /// S4: a call must follow the caller's own recorded intent, once and in time, or be a recovery start.
    fn check_intent(
        &mut self,
        now: Duration,
        history: &[Entry],
        n: usize,
        me: Incarnation,
        kinds: &[&str],
        call: &Call,
    ) {
        let faults = self.faults_of_intent(now, history, n, me, kinds, call);
        if !faults.is_empty() {
            if !self.is_recovery_start(now, history, n, me, call) {
                self.violation("S4", now, format!("{call}: {}", faults.join(", ")));
            }
            return;
        }

        let brings_node_back = matches!(call, Call::ModifyType { .. } | Call::StartInstance { .. });
        if !brings_node_back && self.has_just_taken_over(now, history, me) {
            self.violation("S4", now, format!("{call}: too soon after a takeover"));
        }

        // A start normally proves that the event store accepted its intent. It proves nothing while a recovery start is
        // allowed, because that needs no intent.
        if matches!(call, Call::StartInstance { .. })
            && let Some(update) = self.active
            && !self.may_recovery_start(me, now)
        {
            self.is_served(me, update, now);
        }
    }

    /// Why the latest intent does not permit the call. It also marks that intent as used.
    fn faults_of_intent(
        &mut self,
        now: Duration,
        history: &[Entry],
        n: usize,
        me: Incarnation,
        kinds: &[&str],
        call: &Call,
    ) -> Vec<String> {
        let node = self.names[n].as_str();
        let latest = history.iter().rfind(|e| e.is_intent());
        let Some(intent) = latest.filter(|e| kinds.contains(&e.kind.as_str()) && e.text("node") == node) else {
            return vec!["its intent is not the latest committed intent".into()];
        };

        let mut faults = Vec::new();
        if intent.incarnation != Some(me.0) {
            faults.push("another worker recorded its intent".into());
        }

        match self.sent.get(&intent.id) {
            Some(sent) if self.is_call_in_time(me, sent.at, now) => {}
            Some(sent) => {
                faults.push(format!("its intent was sent {:.1} s ago", now.saturating_sub(sent.at).as_secs_f64()))
            }
            None => faults.push("its intent was never sent".into()),
        }

        if !self.called.insert(intent.id) {
            faults.push("its call was made already".into());
        }

        let mut later = history.iter().filter(|e| e.revision > intent.revision && e.text("node") == node);
        if later.any(|e| OUTCOMES.contains(&e.kind.as_str())) {
            faults.push("its intent already has an outcome".into());
        }

        if !has_the_arguments_of(intent, call) {
            faults.push("the call differs from its intent".into());
        }
        faults
    }

    fn has_just_taken_over(&self, now: Duration, history: &[Entry], me: Incarnation) -> bool {
        let Some(assigned) = history.iter().rfind(|e| e.kind == "WorkerAssigned") else { return false };
        if assigned.text("reason") == "admitted" || assigned.incarnation != Some(me.0) {
            return false;
        }
        self.sent.get(&assigned.id).is_some_and(|sent| now.saturating_sub(sent.at) < QUIET_AFTER_TAKEOVER)
    }

    /// Whether the call brings back a node that the update has stopped, at a time when that needs no intent.
    fn is_recovery_start(&self, now: Duration, history: &[Entry], n: usize, me: Incarnation, call: &Call) -> bool {
        let node = self.names[n].as_str();
        let stop = history.iter().rfind(|e| e.kind == "InstanceStopRequested");
        let is_stopped_by_update = stop.is_some_and(|e| e.text("node") == node);

        // A worker that finds a stopped instance only by its tag cannot know who stopped it, or that EC2 refused to
        // remove the tag.
        let last_tagging =
            history.iter().rfind(|e| matches!(e.kind.as_str(), "TagRequested" | "Untagged") && e.text("node") == node);
        let requests_tag = |e: &Entry| e.kind == "TagRequested" && !e.removes();
        let has_failed = |e: &Entry| !e.text("code").is_empty();
        let may_be_tagged = last_tagging.is_some_and(|e| requests_tag(e) || has_failed(e));

        let brings_node_back = match call {
            Call::StartInstance { .. } => is_stopped_by_update || may_be_tagged,
            Call::ModifyType { to, .. } => {
                is_stopped_by_update && stop.is_some_and(|e| e.list("returnTypes").any(|t| t.as_str() == Some(&to.0)))
            }
            Call::StopInstance { .. }
            | Call::RebootInstance { .. }
            | Call::Tag { .. }
            | Call::Untag { .. }
            | Call::Resign { .. }
            | Call::SetPriority { .. } => false,
        };

        // EC2 can report stale state for a while, and starting a running instance has no effect.
        let is_known_to_run =
            self.nodes[n].runs_since.is_some_and(|since| now.saturating_sub(since) >= EC2_NOTICED_WITHIN);
        brings_node_back && !is_known_to_run && self.may_recovery_start(me, now)
    }
}
