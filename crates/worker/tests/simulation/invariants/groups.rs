//! Invariants of Auto Scaling groups: no member is terminated, and every group ends as it began. If a group is resumed
//! from outside, a termination may be unavoidable, but the update must send an alert and take no further node down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{ACT_WINDOW, Checker, Entry, operation};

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
    /// The update that was active then, and the groups whose suspension it had recorded.
    lifted_from: Option<(Uuid, BTreeSet<String>)>,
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

pub(super) fn is_protected(w: &World, group: &str) -> bool {
    ["HealthCheck", "ReplaceUnhealthy"].iter().all(|process| w.groups()[group].suspended.contains(*process))
}

fn is_planned(history: &[Entry]) -> bool {
    history.iter().any(|e| e.kind == "UpdatePlanned")
}

fn is_alert(e: &Entry) -> bool {
    e.kind == "UpdateParked" && e.text("code") == "groupSuspensionLifted"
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
        let group = w.facts().instances[n].auto_scaling_group.as_ref();
        group.is_none_or(|group| is_protected(w, group) && self.nodes.iter().any(|node| node.ours))
    }

    /// Resumes all processes of all groups from outside the update.
    pub fn lift_suspensions(&mut self, w: &mut World) {
        let last_event = |name: &str| self.history().iter().rfind(|e| e.text("group") == name);
        let is_confirmed = |e: &Entry| e.kind == "GroupSuspended" && e.text("outcome") == "succeeded";
        let is_adopted = |name: &str| {
            self.history().iter().flat_map(|e| e.list("adoptedGroups")).any(|adopted| adopted["group"] == name)
                && last_event(name).is_none_or(|e| e.kind == "GroupObserved")
                && is_protected(w, name)
        };

        let known = w.groups().keys().filter(|name| last_event(name).is_some_and(is_confirmed) || is_adopted(name));
        let known: BTreeSet<String> = known.cloned().collect();
        let is_down = |n: &usize| w.instance_state(*n) != InstanceState::Running;
        let is_exposed = |n: &usize| is_down(n) || w.is_stuck(*n) || w.process_age(*n) < HEALTHY_AFTER;
        self.groups.exposed = (0..self.nodes.len()).filter(is_exposed).chain(self.current_node()).collect();
        self.groups.must_alert = !known.is_empty() && self.nodes.iter().any(|node| node.ours);
        self.groups.lifted_at = Some(w.now());
        self.groups.lifted_from = self.active.map(|update| (update, known));

        for (name, by_owner) in &mut self.groups.by_owner {
            by_owner.clear();
            w.group_mut(name).expect("the group exists").suspended.clear();
        }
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
        if n >= self.voters || !w.live(n) || w.reachability(n) != Reachability::Answers {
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
            let is_active =
                |n: &usize| w.facts().instances[*n].auto_scaling_group.as_ref().is_some_and(|g| !is_protected(w, g));
            let fails = |n: &usize| !w.live(*n) || w.reachability(*n) != Reachability::Answers;
            self.groups.exposed.extend((0..self.nodes.len()).filter(is_active).filter(fails));
        }

        let judged = std::mem::replace(&mut self.groups.terminated, w.terminated_by_groups().len());
        for &n in &w.terminated_by_groups()[judged..] {
            self.note(w.now(), format!("its group terminates {}", self.names[n]));
            let was_leaving =
                self.groups.leaving.contains_key(&n) && !self.nodes[n].ours && self.current_node().is_none();
            if !was_leaving && !self.groups.exposed.contains(&n) && !self.is_rightly_terminated(w, n) {
                self.violation("terminated", w.now(), format!("{} was terminated by its group", self.names[n]));
            }
        }
    }

    /// Whether its group would have terminated node `n` without any update: it has failed by itself, and no update has
    /// had to protect it, or has resumed the group in spite of that failure.
    fn is_rightly_terminated(&self, w: &World, n: usize) -> bool {
        if self.nodes[n].ours {
            return false;
        }

        let Some(failed_at) = self.nodes[n].lost_since else { return false };

        let group_of = |n: usize| w.facts().instances[n].auto_scaling_group.as_deref();
        let events = || self.histories.values().flatten();
        let last = events().filter(|e| Some(e.text("group")) == group_of(n)).max_by_key(|e| e.at);

        // A scavenge suspends no group, and neither does a command that restarts nothing.
        let suspends = operation(self.history()) != "Scavenge" && !self.command_leaves_nodes_serving;
        let is_protection_due = suspends && self.current_node().is_some_and(|current| group_of(current) == group_of(n));

        match last {
            None => !is_protection_due,
            Some(_) if !self.is_broken(n) || (suspends && self.current_node() == Some(n)) => false,
            Some(_) if self.groups.lifted_at.is_some() => true,
            Some(last) if last.kind.starts_with("GroupResume") => last.at < failed_at + HEALTHY_AFTER,
            Some(_) => !is_protection_due,
        }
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
        let intent = last.cloned().filter(|e| {
            e.kind == kind && e.list("processes").map(Value::as_str).eq(processes.iter().map(|p| Some(&**p)))
        });

        let is_unused = intent.as_ref().is_some_and(|e| e.incarnation == Some(me.0) && !self.called.contains(&e.id));
        let follows_a_lift = suspends && self.groups.lifted_at.is_some();
        if follows_a_lift && !is_unused && self.allows_recovery_suspension(now, me, is_cut_off, group, processes) {
            return;
        }
        self.needs_intent(now, me, &format!("a change of {group}"), intent, true);
    }

    /// Checks a call that takes node `n` down.
    pub(super) fn check_group_before_stop(&mut self, w: &World, n: usize) {
        let Some(group) = &w.facts().instances[n].auto_scaling_group else { return };
        // A lift between the last read and the call cannot be noticed.
        let just_lifted =
            self.groups.lifted_at.is_some_and(|at| w.now() <= at + ACT_WINDOW) && self.groups.exposed.contains(&n);
        if just_lifted || operation(self.history()) == "Scavenge" || self.command_leaves_nodes_serving {
            return;
        }

        self.check_no_voter_is_leaving(w, n);
        if !is_protected(w, group) {
            self.violation("suspended", w.now(), format!("{} is taken down while {group} is active", self.names[n]));
        }

        let history = self.history();
        let answers_alert =
            |e: &Entry| e.data["answers"].as_u64().and_then(|r| history.get(r as usize)).is_some_and(is_alert);
        let is_acknowledged = history.iter().any(|e| e.kind == "RetryRequested" && answers_alert(e));

        let has_run =
            |e: &Entry| matches!(e.kind.as_str(), "InstanceStarted" | "TaskEnded") && e.text("code") != "notBegun";
        let is_recovery = history.iter().rev().take_while(|e| e.kind != "NodeSelected").any(has_run);
        let was_lifted =
            |(update, groups): &(Uuid, BTreeSet<String>)| Some(*update) == self.active && groups.contains(group);
        let must_wait = history.iter().any(is_alert) || self.groups.lifted_from.as_ref().is_some_and(was_lifted);
        if must_wait && !is_acknowledged && !is_recovery {
            self.violation("lifted", w.now(), format!("{} is taken down after a lifted suspension", self.names[n]));
        }
    }

    /// The `GroupLeftSuspended` events that name this update, or an unplanned one that it supersedes.
    fn left_to(&self, update: Uuid) -> Vec<&Entry> {
        let superseded = |id: &Uuid| {
            let id: Uuid = self.histories.get(id)?.first()?.text("supersedes").parse().ok()?;
            (!is_planned(self.histories.get(&id)?)).then_some(id)
        };
        let chain = Vec::from_iter(std::iter::successors(Some(update), superseded).map(|id| id.to_string()));
        self.histories.values().flatten().filter(|e| chain.iter().any(|id| id == e.text("successor"))).collect()
    }

    /// The replicas that an update has left out, and that do not respond.
    fn dead_replicas(&self, w: &World, history: &[Entry]) -> Vec<usize> {
        let leaves_out = |e: &Entry, name: &str| match e.kind.as_str() {
            "UpdatePlanned" => e.list("order").all(|node| node != name),
            kind => e.text("node") == name && (kind == "ReplicaLeftOut" || e.text("code") == "replicaLeftOut"),
        };
        let dead = (self.voters..self.nodes.len()).filter(|n| !super::responds(w, *n));
        dead.filter(|n| history.iter().any(|e| leaves_out(e, &self.names[*n]))).collect()
    }

    /// Whether gossip had dropped this node before the plan, and its instance still exists. The update then sees an
    /// unhealthy member of the group, and cannot know that it is a replica.
    fn is_unknown_member(&self, w: &World, n: usize, history: &[Entry]) -> bool {
        let Some(plan) = history.iter().find(|e| e.kind == "UpdatePlanned") else { return false };
        let was_dropped = self.nodes[n].unresponsive_since.is_some_and(|since| since + DROPPED_AFTER <= plan.at);
        was_dropped && w.instance_state(n) != InstanceState::Terminated
    }

    /// Checks the newest event. No update waits for a group in which only such replicas are unhealthy.
    pub(super) fn check_wait_for_replicas(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let group = entry.text("group");
        let is_member = |n: usize| w.facts().instances[n].auto_scaling_group.as_deref() == Some(group);
        if entry.kind == "GroupLeftSuspended"
            && self.dead_replicas(w, &self.histories[&update]).into_iter().any(is_member)
        {
            let suspended = &w.groups()[group].suspended;
            self.groups.left_for_a_replica.extend(suspended.iter().map(|process| (group.to_owned(), process.clone())));
        }

        if entry.kind == "GroupSuspendRequested" {
            for process in entry.list("processes").filter_map(Value::as_str) {
                self.groups.left_for_a_replica.remove(&(group.to_owned(), process.to_owned()));
            }
        }

        if entry.kind != "UpdateParked" || entry.text("code") != "groupNotResumed" || self.groups.lifted_at.is_some() {
            return;
        }

        let dead = self.dead_replicas(w, &self.histories[&update]);
        if dead.iter().any(|n| self.is_unknown_member(w, *n, &self.histories[&update])) {
            return;
        }

        let is_healthy = |n: usize| !self.is_broken(n) && super::responds(w, n) && w.process_age(n) > 5 * HEALTHY_AFTER;
        if !dead.is_empty() && (0..self.nodes.len()).all(|n| dead.contains(&n) || is_healthy(n)) {
            self.violation("resumed", entry.at, "the update waits for a replica that it has left out".into());
        }
    }

    /// Checks the newest event. A superseded update does not wait for its group, and only its successor adopts it.
    pub(super) fn check_adoption(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let claims = history.iter().filter(|e| e.kind == "CancelRequested").map(|e| e.text("supersededBy"));
        let successor = claims.rev().find(|id| !id.is_empty()).unwrap_or_default();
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
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let suspensions = |of: &Value| {
            let processes = of["processes"].as_array().into_iter().flatten();
            Vec::from_iter(processes.map(|process| (text(&of["group"]), text(process))))
        };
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
            && let Some((update, _)) = &self.groups.lifted_from
            && !self.histories[update].iter().any(is_alert)
        {
            self.violation("lifted", w.now(), "a suspension was lifted, and no alert was sent".into());
        }

        for (name, group) in w.groups() {
            let reports = |history: &Vec<Entry>| {
                history.iter().any(|e| e.kind == "GroupLeftSuspended" && e.text("group") == name)
                    && history.iter().any(|e| e.kind == "UpdateParked" && e.text("code") == "groupNotResumed")
            };

            // Only a lifted suspension or a lasting fault can leave a member unhealthy after the scenario's repairs.
            let is_member = |n: usize| w.facts().instances[n].auto_scaling_group.as_ref() == Some(name);
            let parks = self.histories.values().flatten().filter(|e| e.text("code") == "groupNotResumed");
            let parked_at = parks.map(|e| e.at).min().unwrap_or_default();
            let has_broken_member =
                (0..self.nodes.len()).any(|n| self.is_broken(n) && is_member(n) && self.was_silent_since(n, parked_at));
            let is_excused =
                (self.groups.lifted_at.is_some() || has_broken_member) && self.histories.values().any(reports);

            // The alert of a superseded update stands if no successor gets a plan.
            let planned = self.histories.iter().filter(|(_, history)| is_planned(history));
            let adopted = Vec::from_iter(planned.flat_map(|(id, _)| self.left_to(*id)).map(|e| e.id));
            let mut left = self.histories.values().flatten().filter(|e| !e.text("successor").is_empty());
            let is_unadopted = left.any(|e| e.text("group") == name && !adopted.contains(&e.id));
            let is_excused = is_excused || is_unadopted;
            let is_left_for_a_replica = |process: &String| {
                group.suspended.contains(process)
                    && self.groups.left_for_a_replica.contains(&(name.clone(), process.clone()))
            };

            let changed = group.suspended.symmetric_difference(&self.groups.by_owner[name]);
            let mut changed = changed.filter(|process| !is_left_for_a_replica(process));
            if changed.any(|process| !self.is_suspended_unknown_to_the_stream(name, process)) && !is_excused {
                let what =
                    format!("{name} ends with {:?} suspended, not {:?}", group.suspended, self.groups.by_owner[name]);
                self.violation("resumed", w.now(), what);
            }
        }
    }
}
