//! Invariants of Auto Scaling groups: no member is terminated, and every group ends as it began. If a group is resumed
//! from outside, a termination may be unavoidable, but the update must send an alert and take no further node down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::runs::IntentAllows;
use super::{ACT_WINDOW, Checker, Entry, has_event, has_retry_of, operation, plan_of, responds, since_selection};

/// A node passes the load balancer's health check within this time after its process has started.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);

/// Gossip drops a member that has been dead for this long.
const DROPPED_AFTER: Duration = Duration::from_secs(30 * 60);

/// The longest time from the read of a group to the plan that adopts it.
const ADOPTS_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct GroupTruth {
    /// The processes that each group's owner has suspended.
    by_owner: BTreeMap<String, BTreeSet<String>>,
    /// The number of terminations that have been judged.
    terminated: usize,
    /// When the groups were resumed from outside.
    lifted_at: Option<Duration>,
    /// The update that was active then.
    lifted_from: Option<LiftedFrom>,
    /// Whether that update had a node down, and so must send an alert. Once the node is back, a lift may be
    /// indistinguishable from the update's own resume.
    must_alert: bool,
    /// The nodes that the lift put at risk: the current one, and those that were down or had just returned. Also
    /// those that failed while no worker could undo the lift.
    exposed: BTreeSet<usize>,
    /// The processes of each group that were left suspended while a replica that had been left out was dead, until an
    /// update suspends them again.
    left_for_a_replica: BTreeSet<(String, String)>,
    /// When each member that waits in a termination hook entered it.
    leaving: BTreeMap<usize, Duration>,
}

/// The update that was active when the groups were resumed from outside.
#[derive(Debug)]
struct LiftedFrom {
    update: Uuid,
    /// The groups whose suspension it had recorded.
    groups: BTreeSet<String>,
}

pub(super) fn group_of(w: &World, n: usize) -> Option<&str> {
    w.facts().instances[n].auto_scaling_group.as_deref()
}

/// Whether node `n` is in a group that would terminate it if it were down.
pub(super) fn is_in_active_group(w: &World, n: usize) -> bool {
    group_of(w, n).is_some_and(|group| !is_protected(w, group))
}

/// Whether the processes that terminate an unhealthy member are suspended.
fn is_protected(w: &World, group: &str) -> bool {
    ["HealthCheck", "ReplaceUnhealthy"].iter().all(|process| w.groups()[group].suspended.contains(*process))
}

fn is_planned(history: &[Entry]) -> bool {
    has_event(history, "UpdatePlanned")
}

fn is_alert(e: &Entry) -> bool {
    e.kind == "UpdateParked" && e.text("code") == "groupSuspensionLifted"
}

fn is_park_for_resume(e: &Entry) -> bool {
    e.kind == "UpdateParked" && e.text("code") == "groupNotResumed"
}

/// The pairs of group and process in an object that has `group` and `processes`.
fn suspensions(object: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let processes = object["processes"].as_array().into_iter().flatten();
    processes.map(|process| (text(&object["group"]), text(process))).collect()
}

impl GroupTruth {
    pub fn new(w: &World) -> Self {
        let by_owner = w.groups().iter().map(|(name, group)| (name.clone(), group.suspended.clone())).collect();
        Self { by_owner, ..Self::default() }
    }
}

impl Checker {
    /// Whether an external stop of this node is harmless: its group is suspended, and stays so until the end of a node
    /// update that is in progress.
    pub fn is_shielded(&self, w: &World, n: usize) -> bool {
        group_of(w, n).is_none_or(|group| is_protected(w, group) && self.nodes.iter().any(|node| node.out_by_update))
    }

    /// Resumes all processes of all groups from outside the update.
    pub fn lift_suspensions(&mut self, w: &mut World) {
        let recorded: BTreeSet<String> =
            w.groups().keys().filter(|group| self.is_recorded_as_suspended(w, group)).cloned().collect();
        let is_exposed = |n: &usize| {
            w.instance_state(*n) != InstanceState::Running || w.is_stuck(*n) || w.process_age(*n) < HEALTHY_AFTER
        };

        self.groups.exposed = (0..self.nodes.len()).filter(is_exposed).chain(self.current_node()).collect();
        self.groups.must_alert = !recorded.is_empty() && self.nodes.iter().any(|node| node.out_by_update);
        self.groups.lifted_at = Some(w.now());
        self.groups.lifted_from = self.active.map(|update| LiftedFrom { update, groups: recorded });

        for (name, by_owner) in &mut self.groups.by_owner {
            by_owner.clear();
            w.group_mut(name).expect("the group exists").suspended.clear();
        }
    }

    /// Whether the active update has confirmed its suspension of the group, or has adopted one that still stands.
    fn is_recorded_as_suspended(&self, w: &World, group: &str) -> bool {
        let history = self.history();
        let last_event = history.iter().rfind(|e| e.text("group") == group);
        if last_event.is_some_and(|e| e.kind == "GroupSuspended" && e.text("outcome") == "succeeded") {
            return true;
        }

        let is_adopted = history.iter().flat_map(|e| e.list("adoptedGroups")).any(|adopted| adopted["group"] == group);
        let is_unchanged = last_event.is_none_or(|e| e.kind == "GroupObserved");
        is_adopted && is_unchanged && is_protected(w, group)
    }

    /// A scavenge suspends no group, and neither does a command that restarts nothing.
    fn suspends_groups(&self) -> bool {
        operation(self.history()) != "Scavenge" && !self.command_leaves_nodes_serving
    }

    /// Moves a member into a termination hook, or out of it.
    pub fn set_leaving(&mut self, w: &mut World, n: usize, is_leaving: bool) {
        w.set_lifecycle_state(n, if is_leaving { "Terminating:Wait" } else { "InService" });
        if is_leaving {
            self.groups.leaving.insert(n, w.now());
        } else {
            self.groups.leaving.remove(&n);
        }
    }

    pub fn replace_leaving_members(&mut self, w: &mut World) {
        for n in std::mem::take(&mut self.groups.leaving).into_keys() {
            self.set_leaving(w, n, false);
        }
    }

    /// A voter that serves must stay up while another one is leaving. A change between the last read and the call
    /// cannot be noticed.
    fn check_no_voter_is_leaving(&mut self, w: &World, n: usize) {
        if n >= self.voters || !w.live(n) || !responds(w, n) {
            return;
        }

        let mut visible = self.groups.leaving.iter().filter(|(_, at)| w.now() > **at + ACT_WINDOW);
        if let Some((&other, _)) = visible.find(|(other, _)| **other != n && **other < self.voters) {
            let what = format!("{} is taken down while {} is leaving", self.names[n], self.names[other]);
            self.violation("leaving", w.now(), what);
        }
    }

    pub(super) fn observe_groups(&mut self, w: &World) {
        if self.groups.lifted_at.is_some() && self.cannot_suspend(w.now()) {
            let has_failed = |n: usize| !w.live(n) || !responds(w, n);
            self.groups.exposed.extend((0..self.nodes.len()).filter(|&n| is_in_active_group(w, n) && has_failed(n)));
        }

        let judged = std::mem::replace(&mut self.groups.terminated, w.terminated_by_groups().len());
        for &n in &w.terminated_by_groups()[judged..] {
            self.check_termination(w, n);
        }
    }

    /// The `terminated` rule.
    fn check_termination(&mut self, w: &World, n: usize) {
        self.note(w.now(), format!("its group terminates {}", self.names[n]));

        let was_leaving =
            self.groups.leaving.contains_key(&n) && !self.nodes[n].out_by_update && self.current_node().is_none();
        let is_excused = was_leaving || self.groups.exposed.contains(&n) || self.is_rightly_terminated(w, n);
        if !is_excused {
            self.violation("terminated", w.now(), format!("{} was terminated by its group", self.names[n]));
        }
    }

    /// Whether its group would have terminated node `n` without any update: it has failed by itself, and no update has
    /// had to protect it, or has resumed the group in spite of that failure.
    fn is_rightly_terminated(&self, w: &World, n: usize) -> bool {
        if self.nodes[n].out_by_update {
            return false;
        }
        let Some(failed_at) = self.nodes[n].lost_since else { return false };

        let group = group_of(w, n);
        let protected_node = if self.suspends_groups() { self.current_node() } else { None };
        let is_protection_due = protected_node.is_some_and(|current| group_of(w, current) == group);

        let events_of_group = self.histories.values().flatten().filter(|e| Some(e.text("group")) == group);
        let Some(last_event) = events_of_group.max_by_key(|e| e.at) else { return !is_protection_due };

        // Once an update has reached the group, only a lasting fault of another node than the current one is an excuse.
        if !self.is_broken(n) || protected_node == Some(n) {
            return false;
        }

        if self.groups.lifted_at.is_some() {
            return true;
        }

        // The group must have been resumed before the failure could be seen.
        if last_event.kind.starts_with("GroupResume") {
            return last_event.at < failed_at + HEALTHY_AFTER;
        }
        !is_protection_due
    }

    /// Whether groups have terminated so many voters that the event store can never record anything again. Each of
    /// those terminations has been judged.
    pub fn is_quorum_terminated(&self, w: &World) -> bool {
        let terminated = w.terminated_by_groups().iter().filter(|n| **n < self.voters).count();
        2 * terminated >= self.voters
    }

    /// Checks a call that suspends or resumes processes.
    pub fn changes_group(
        &mut self,
        now: Duration,
        me: Incarnation,
        is_cut_off: bool,
        suspends: bool,
        group: &str,
        processes: &[String],
    ) {
        let kind = if suspends { "GroupSuspendRequested" } else { "GroupResumeRequested" };
        let last = self.history().iter().rfind(|e| e.text("group") == group && e.kind != "GroupSuspensionRestored");
        let lists_the_processes = |e: &Entry| {
            e.list("processes").map(Value::as_str).eq(processes.iter().map(|process| Some(process.as_str())))
        };
        let intent = last.filter(|e| e.kind == kind && lists_the_processes(e)).cloned();

        let has_unused_intent =
            intent.as_ref().is_some_and(|e| e.incarnation == Some(me.0) && !self.called.contains(&e.id));
        let follows_a_lift = suspends && self.groups.lifted_at.is_some();
        if follows_a_lift
            && !has_unused_intent
            && self.allows_recovery_suspension(now, me, is_cut_off, group, processes)
        {
            return;
        }
        self.needs_intent(now, me, &format!("a change of {group}"), intent, IntentAllows::OneCall);
    }

    /// Checks a call that takes node `n` down.
    pub(super) fn check_group_before_stop(&mut self, w: &World, n: usize) {
        let Some(group) = group_of(w, n) else { return };

        // A lift between the last read and the call cannot be noticed.
        let just_lifted =
            self.groups.lifted_at.is_some_and(|at| w.now() <= at + ACT_WINDOW) && self.groups.exposed.contains(&n);
        if just_lifted || !self.suspends_groups() {
            return;
        }

        self.check_no_voter_is_leaving(w, n);

        if !is_protected(w, group) {
            self.violation("suspended", w.now(), format!("{} is taken down while {group} is active", self.names[n]));
        }

        if self.must_wait_after_lift(group) && !self.is_recovering_current_node() {
            self.violation("lifted", w.now(), format!("{} is taken down after a lifted suspension", self.names[n]));
        }
    }

    /// Whether a suspension of the active update was lifted, and no operator has responded to the alert.
    fn must_wait_after_lift(&self, group: &str) -> bool {
        let history = self.history();
        let lifted_from = self.groups.lifted_from.as_ref();
        let was_lifted =
            lifted_from.is_some_and(|lifted| Some(lifted.update) == self.active && lifted.groups.contains(group));
        let has_alerted = history.iter().any(is_alert);
        (was_lifted || has_alerted) && !has_retry_of(history, is_alert)
    }

    /// Whether the current node has had its start or its task, so that a further stop or reboot is meant to bring it
    /// back.
    fn is_recovering_current_node(&self) -> bool {
        since_selection(self.history())
            .any(|e| e.is_one_of(&["InstanceStarted", "TaskEnded"]) && e.text("code") != "notBegun")
    }

    /// The `GroupLeftSuspended` events that name this update, or an unplanned one that it supersedes.
    fn left_to(&self, update: Uuid) -> Vec<&Entry> {
        let unplanned_predecessor = |id: &Uuid| {
            let id: Uuid = self.histories.get(id)?.first()?.text("supersedes").parse().ok()?;
            let predecessor = self.histories.get(&id)?;
            if is_planned(predecessor) { None } else { Some(id) }
        };
        let chain = Vec::from_iter(std::iter::successors(Some(update), unplanned_predecessor).map(|id| id.to_string()));
        self.histories.values().flatten().filter(|e| chain.iter().any(|id| id == e.text("successor"))).collect()
    }

    /// The replicas that an update has left out, and that do not respond.
    fn dead_replicas(&self, w: &World, history: &[Entry]) -> Vec<usize> {
        let leaves_out = |e: &Entry, name: &str| match e.kind.as_str() {
            "UpdatePlanned" => e.list("order").all(|node| node != name),
            kind => e.text("node") == name && (kind == "ReplicaLeftOut" || e.text("code") == "replicaLeftOut"),
        };
        let dead = (self.voters..self.nodes.len()).filter(|n| !responds(w, *n));
        dead.filter(|n| history.iter().any(|e| leaves_out(e, &self.names[*n]))).collect()
    }

    /// Whether gossip had dropped this node before the plan, and its instance still exists. The update then sees an
    /// unhealthy member of the group, and cannot know that it is a replica.
    fn is_unknown_member(&self, w: &World, n: usize, history: &[Entry]) -> bool {
        let Some(plan) = plan_of(history) else { return false };
        let was_dropped = self.nodes[n].unresponsive_since.is_some_and(|since| since + DROPPED_AFTER <= plan.at);
        was_dropped && w.instance_state(n) != InstanceState::Terminated
    }

    /// Follows which processes stay suspended because a replica that was left out is dead.
    pub(super) fn track_suspensions_left_for_replicas(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let group = entry.text("group");
        match entry.kind.as_str() {
            "GroupLeftSuspended" => {
                let dead = self.dead_replicas(w, &self.histories[&update]);
                if dead.into_iter().any(|n| group_of(w, n) == Some(group)) {
                    let suspended = &w.groups()[group].suspended;
                    self.groups
                        .left_for_a_replica
                        .extend(suspended.iter().map(|process| (group.to_owned(), process.clone())));
                }
            }
            "GroupSuspendRequested" => {
                for process in entry.list("processes").filter_map(Value::as_str) {
                    self.groups.left_for_a_replica.remove(&(group.to_owned(), process.to_owned()));
                }
            }
            _ => {}
        }
    }

    /// Checks the newest event. No update waits for a group in which only replicas that it left out are unhealthy.
    pub(super) fn check_wait_for_replicas(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if !is_park_for_resume(entry) || self.groups.lifted_at.is_some() {
            return;
        }

        let history = &self.histories[&update];
        let dead = self.dead_replicas(w, history);
        if dead.is_empty() || dead.iter().any(|n| self.is_unknown_member(w, *n, history)) {
            return;
        }

        let is_healthy = |n: usize| !self.is_broken(n) && responds(w, n) && w.process_age(n) > 5 * HEALTHY_AFTER;
        if (0..self.nodes.len()).all(|n| dead.contains(&n) || is_healthy(n)) {
            self.violation("resumed", entry.at, "the update waits for a replica that it has left out".into());
        }
    }

    /// Checks the newest event. A superseded update does not wait for its group, and only its successor adopts it.
    pub(super) fn check_adoption(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let successors = history.iter().filter(|e| e.kind == "CancelRequested").map(|e| e.text("supersededBy"));
        let successor = successors.rev().find(|id| !id.is_empty()).unwrap_or_default();
        let waits = [entry.text("reason"), entry.text("code")].contains(&"groupNotResumed");

        let untrue = match entry.kind.as_str() {
            "StepDelayed" | "UpdateParked" if waits && !successor.is_empty() => {
                "a superseded update waits for its group"
            }
            "GroupLeftSuspended" if entry.text("successor") != successor => "a group is left to the wrong update",
            "UpdatePlanned" if !self.adopts_what_was_left(w, update, entry) => {
                "the plan does not adopt exactly what was left to it and is still suspended"
            }
            _ => return,
        };
        self.violation("adopted", entry.at, untrue.into());
    }

    fn adopts_what_was_left(&self, w: &World, update: Uuid, plan: &Entry) -> bool {
        let left: BTreeSet<_> = self.left_to(update).into_iter().flat_map(|e| suspensions(&e.data)).collect();
        let adopted: BTreeSet<_> = plan.list("adoptedGroups").flat_map(suspensions).collect();

        let still_suspended = left.iter().filter(|(group, process)| w.groups()[group].suspended.contains(process));
        let is_just_lifted = self.groups.lifted_at.is_some_and(|at| w.now() <= at + ADOPTS_WITHIN);
        still_suspended.eq(&adopted) || (is_just_lifted && adopted.is_subset(&left))
    }

    /// Checks the groups after every update has ended.
    pub(super) fn check_groups_restored(&mut self, w: &World) {
        self.check_recovery_suspensions_recorded(w.now());

        if self.groups.must_alert
            && let Some(lifted) = &self.groups.lifted_from
            && !self.histories[&lifted.update].iter().any(is_alert)
        {
            self.violation("lifted", w.now(), "a suspension was lifted, and no alert was sent".into());
        }

        for (name, group) in w.groups() {
            let is_excused = self.is_left_for_unhealthy_member(w, name) || self.is_left_unadopted(name);
            if !is_excused && self.has_unexplained_process(w, name) {
                let what =
                    format!("{name} ends with {:?} suspended, not {:?}", group.suspended, self.groups.by_owner[name]);
                self.violation("resumed", w.now(), what);
            }
        }
    }

    /// Whether an update has parked and left the group suspended, and a member can really have been unhealthy. Only a
    /// lifted suspension or a lasting fault can leave one unhealthy after the scenario's repairs.
    fn is_left_for_unhealthy_member(&self, w: &World, group: &str) -> bool {
        let is_reported = self.histories.values().any(|history| {
            let leaves_it = history.iter().any(|e| e.kind == "GroupLeftSuspended" && e.text("group") == group);
            leaves_it && history.iter().any(is_park_for_resume)
        });

        let parks = self.histories.values().flatten().filter(|e| e.text("code") == "groupNotResumed");
        let parked_at = parks.map(|e| e.at).min().unwrap_or_default();
        let mut members = (0..self.nodes.len()).filter(|n| group_of(w, *n) == Some(group));
        // A group keeps a mark from before its suspension, and would terminate that member once it is resumed.
        let has_broken_member =
            members.any(|n| w.is_marked_unhealthy(n) || (self.is_broken(n) && self.was_silent_since(n, parked_at)));

        is_reported && (self.groups.lifted_at.is_some() || has_broken_member)
    }

    /// Whether a superseded update left the group to a successor, and none got a plan. Its alert then stands.
    fn is_left_unadopted(&self, group: &str) -> bool {
        let planned = self.histories.iter().filter(|(_, history)| is_planned(history));
        let adopted = Vec::from_iter(planned.flat_map(|(id, _)| self.left_to(*id)).map(|e| e.id));

        let mut left = self.histories.values().flatten().filter(|e| !e.text("successor").is_empty());
        left.any(|e| e.text("group") == group && !adopted.contains(&e.id))
    }

    /// Whether a process of the group is not as its owner left it, for no accepted reason.
    fn has_unexplained_process(&self, w: &World, group: &str) -> bool {
        let suspended = &w.groups()[group].suspended;
        let is_left_for_a_replica = |process: &String| {
            suspended.contains(process) && self.groups.left_for_a_replica.contains(&(group.to_owned(), process.clone()))
        };

        let mut changed = suspended.symmetric_difference(&self.groups.by_owner[group]);
        changed
            .any(|process| !is_left_for_a_replica(process) && !self.is_suspended_unknown_to_the_stream(group, process))
    }
}
