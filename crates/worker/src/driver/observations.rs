//! Accumulates a driver's observations of the cluster's nodes and EC2 instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::auto_scaling::survey_groups;
use crate::concurrent::read_each;
use crate::domain::auto_scaling::{GroupInspection, GroupSurvey};
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::disk::Disk;
use crate::domain::ids::{Address, InstanceId, NodeName, ProcessId};
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::time::Moment;
use crate::domain::watch::{Answer, ClusterWatch};
use crate::event::{PlannedMember, UpdatePlanned, UpdateRequested};
use crate::inspect::{query_backups, query_license};
use crate::lifecycle::action::Call;
use crate::lifecycle::limits::{SURVEY_TIMEOUT, UNSEEN_AFTER};
use crate::lifecycle::observed::{FleetTrouble, InstanceSeen, Survey, SurveyedMember};
use crate::lifecycle::state::Step;
use crate::observer::{Cadence, Observer, PollResult};
use crate::own_instance::is_own_instance;
use crate::plan::ResolvedSpec;
use crate::ports::{CallClass, Clock, Fleet};
use crate::survey::{SurveyOutcome, SurveyRequest, survey_for, survey_planned};
use crate::survey_details::survey_details;
use crate::update::{PeerCallsPoll, Update};
use crate::{ClusterHandle, Neighbours};

/// The interval between surveys, which matches how often a node's gossip changes. Missing data either appears on its
/// own, or the request is rejected within a minute.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// The latest observations, and the background observer that produces them.
#[derive(Default)]
pub(crate) struct Observations {
    observer: Option<Observer>,
    pub watch: ClusterWatch,
    pub instances: BTreeMap<InstanceId, InstanceSeen>,
    pub fleet_trouble: Option<FleetTrouble>,
    /// The time of EC2's latest response, unless that was an error.
    described_at: Option<Moment>,
    /// When EC2 first rejected the credentials, unless it has described the instances since.
    pub credentials_rejected_since: Option<Moment>,
    /// The instance that this worker runs on, if it is one of the cluster's.
    pub own_instance: Option<InstanceId>,
    /// The node processes that earlier updates started, once loaded.
    pub earlier_processes: Option<BTreeSet<ProcessId>>,
    /// A copy of [`Update::disk_before`], for a new `watch`.
    disk_before: Option<(NodeName, Disk)>,
    /// The latest survey, which planning uses, and its time.
    survey: Option<(Moment, Survey)>,
    /// The Auto Scaling groups, as of that survey.
    pub groups: GroupSurvey,
    unanswered_since: Option<Moment>,
    running_survey: JoinSet<(Survey, GroupSurvey)>,
    /// When a clock adjustment was last noticed.
    adjusted_at: Option<Moment>,
}

impl Observations {
    /// Starts to poll these nodes and instances, replacing any previous observer.
    pub fn start_observers(
        &mut self,
        nodes: BTreeMap<NodeName, Address>,
        instances: Vec<InstanceId>,
        clock: &Arc<dyn Clock>,
        handle: &ClusterHandle,
    ) {
        let details = self.watch.survey_details().clone();
        self.watch = ClusterWatch::new(nodes.keys().cloned());
        self.watch.set_survey_details(details);
        if let Some((node, disk)) = &self.disk_before {
            self.watch.set_disk_before(node, Some(disk.clone()));
        }

        self.observer = Some(Observer::new(nodes, instances, handle, clock));
    }

    /// Whether the observer is running.
    pub fn is_observing(&self) -> bool {
        self.observer.is_some()
    }

    /// Stops the observer and discards the observations, which would become stale.
    pub fn forget(&mut self) {
        self.observer = None;
        self.watch = ClusterWatch::default();
        self.instances.clear();
        self.described_at = None;
        self.fleet_trouble = None;
        self.credentials_rejected_since = None;
        self.survey = None;
        self.unanswered_since = None;
        self.running_survey = JoinSet::new();
    }

    /// Notes a clock adjustment, and polls EC2 again. The nodes are polled often enough anyway.
    pub fn repeat_polls(&mut self, now: Moment) {
        self.adjusted_at = Some(now);
        self.poll_instances_now();
    }

    /// Whether a node or EC2 counts as responding only because of a request from before the last clock adjustment.
    pub fn has_outdated_polls(&self) -> bool {
        let mut responding = self.watch.nodes().filter(|(_, track)| track.silent_since.is_none());
        let has_outdated_view = responding
            .any(|(_, track)| track.last_view.as_ref().is_some_and(|(at, _)| self.precedes_clock_adjustment(*at)));
        has_outdated_view || self.described_at.is_some_and(|at| self.precedes_clock_adjustment(at))
    }

    fn precedes_clock_adjustment(&self, at: Moment) -> bool {
        self.adjusted_at.is_some_and(|adjusted_at| at <= adjusted_at)
    }

    /// The time of a response. A clock adjustment looks like a short machine suspend, and a request sent before a
    /// suspend may have been answered before it too. Such a response is therefore dated no later than the adjustment.
    fn response_time(&self, sent: Moment, arrived: Moment) -> Moment {
        match self.adjusted_at {
            Some(adjusted_at) if sent <= adjusted_at => arrived.min(adjusted_at),
            Some(_) | None => arrived,
        }
    }

    /// Waits for the next observation.
    pub async fn next(&mut self) -> Option<PollResult> {
        match &mut self.observer {
            Some(observer) => observer.results.recv().await,
            None => std::future::pending().await,
        }
    }

    /// Returns a queued observation without waiting.
    pub fn waiting(&mut self) -> Option<PollResult> {
        self.observer.as_mut().and_then(|observer| observer.results.try_recv().ok())
    }

    /// Passes [`Update::disk_before`] on to the watch.
    pub fn set_disk_before(&mut self, update: &Update) {
        if let Some((node, _)) = &self.disk_before {
            self.watch.set_disk_before(node, None);
        }
        self.disk_before = update.disk_before().map(|(node, disk)| (node.clone(), disk.clone()));
        if let Some((node, disk)) = &self.disk_before {
            self.watch.set_disk_before(node, Some(disk.clone()));
        }
    }

    /// Applies one observation.
    pub fn absorb(&mut self, result: PollResult, update: &Update, fleet: &dyn Fleet) {
        match result {
            PollResult::Node { node, sent, at, answer } => {
                let at = if matches!(answer, Answer::View { .. }) { self.response_time(sent, at) } else { at };
                self.watch.absorb_poll(&node, sent, at, answer);
            }
            PollResult::TlsError(node, at, error) => self.watch.absorb_tls_error(&node, at, error),
            PollResult::Replication(at, subscriptions) => self.watch.absorb_replication(at, &subscriptions),
            PollResult::Projections(leader, status) => self.watch.absorb_projections(leader, status),
            // The driver keeps these in its signals.
            PollResult::Workloads(..) | PollResult::PeerCalls(..) => {}
            PollResult::Disk(node, process, disk) => self.watch.absorb_disk(&node, process, disk),
            PollResult::Age(node, process, at, ran_for) => {
                let is_ours = self.is_started_by_an_update(&node, process, update);
                self.watch.absorb_age(&node, process, at, ran_for, is_ours);
            }
            PollResult::Instances { sent, at, found: Ok(described) } => {
                let at = self.response_time(sent, at);
                self.absorb_described(at, described, update, fleet);
            }
            PollResult::Instances { at, found: Err((class, why)), .. } => {
                self.described_at = None;
                self.set_describe_error(at, Some(why));
                if class == CallClass::Unauthenticated {
                    self.credentials_rejected_since.get_or_insert(at);
                }
            }
        }
    }

    /// Whether this update or an earlier one started a node's process.
    fn is_started_by_an_update(&self, node: &NodeName, process: ProcessId, update: &Update) -> bool {
        let is_restart_expected =
            update.current_node().is_some_and(|current| current.node == node && current.is_restart_expected);
        let is_new_process =
            update.state().current.as_ref().is_some_and(|current| current.process_before != Some(process));
        if is_restart_expected && is_new_process {
            return true;
        }

        update.started_processes().contains(&process)
            || self.earlier_processes.as_ref().is_some_and(|earlier| earlier.contains(&process))
    }

    /// Applies a successful response from EC2.
    fn absorb_described(&mut self, at: Moment, described: Vec<Instance>, update: &Update, fleet: &dyn Fleet) {
        if self.precedes_clock_adjustment(at) {
            self.poll_instances_now();
        }
        self.described_at = Some(at);
        self.credentials_rejected_since = None;

        self.note_omissions(at, &described, update);
        let unobserved = self.unobserved_instances(at, &described, update);
        let error = (!unobserved.is_empty()).then(|| format!("EC2 did not return {}", unobserved.join(", ")));
        self.set_describe_error(at, error);

        for instance in described {
            self.absorb_instance(at, instance, fleet);
        }
    }

    /// The ids of the instances that the update needs, and that a response lacks.
    fn unobserved_instances<'a>(&self, at: Moment, described: &[Instance], update: &'a Update) -> Vec<&'a str> {
        let Some(plan) = &update.state().plan else { return Vec::new() };

        let mut unobserved = Vec::new();
        for member in &plan.members {
            // An instance that EC2 has only begun to omit may still exist, so it counts as unobserved.
            let is_current = update.current_node().is_some_and(|current| *current.node == member.node);
            if !is_current && (plan.has_unresponsive_replica(member, &self.watch, at) || self.is_forgotten(member)) {
                continue;
            }

            let id = &member.instance;
            let is_described = described.iter().any(|instance| instance.id == *id);
            // EC2 stops listing a terminated instance within an hour.
            let is_gone = self.instances.get(id).is_some_and(InstanceSeen::is_gone);
            if id.is_known() && !is_described && !is_gone {
                unobserved.push(id.as_str());
            }
        }
        unobserved
    }

    /// Notes which planned instances a response lacks, and drops the outdated description of one that EC2 has forgotten.
    fn note_omissions(&mut self, at: Moment, described: &[Instance], update: &Update) {
        let Some(plan) = &update.state().plan else { return };

        // A worker in another region finds no instance, and a failed call is repeated for the current node alone.
        let current_instance = update.current_node().map(|current| current.instance);
        let is_conclusive = described.iter().any(|instance| Some(&instance.id) != current_instance);
        // If every instance is terminated, such as a single node's, EC2 has none left to describe.
        let is_cluster_silent =
            plan.members.iter().all(|member| self.watch.polls_failed_for(&member.node, at) > UNSEEN_AFTER);

        for member in plan.members.iter().filter(|member| member.instance.is_known()) {
            let is_included = described.iter().any(|instance| instance.id == member.instance);
            let is_current = Some(&member.instance) == current_instance;
            if is_included || is_conclusive || (is_cluster_silent && is_current) {
                self.watch.absorb_description(&member.node, at, is_included);
            }
            if self.is_forgotten(member) {
                self.instances.retain(|id, seen| *id != member.instance || seen.is_gone());
            }
        }
    }

    fn is_forgotten(&self, member: &PlannedMember) -> bool {
        self.watch.instance_forgotten_since(&member.node).is_some()
    }

    fn set_describe_error(&mut self, at: Moment, why: Option<String>) {
        let since = self.fleet_trouble.as_ref().map_or(at, |trouble| trouble.since);
        self.fleet_trouble = why.map(|why| FleetTrouble { why, since });
    }

    fn absorb_instance(&mut self, at: Moment, instance: Instance, fleet: &dyn Fleet) {
        let id = instance.id.clone();
        let has_same_addresses =
            self.instances.get(&id).is_some_and(|seen| seen.instance.addresses().eq(instance.addresses()));
        let is_known_to_be_own = || is_own_instance(fleet, &instance) == Some(true);
        if !has_same_addresses && is_known_to_be_own() {
            self.own_instance = Some(id.clone());
        }

        let Some(seen) = self.instances.get_mut(&id) else {
            self.instances.insert(id, InstanceSeen::first(instance, at));
            return;
        };

        if seen.instance.state == instance.state {
            seen.times = seen.times.saturating_add(1);
        } else {
            seen.times = 1;
            seen.state_since = at;
        }
        seen.pending_seen |= instance.state == InstanceState::Pending;

        if seen.instance.fence() == instance.fence() {
            seen.fence_times = seen.fence_times.saturating_add(1);
        } else {
            seen.fence_times = 1;
            seen.fence_since = at;
        }

        seen.at = at;
        seen.instance = instance;
    }

    /// Resets the confirmation counts before a call, because earlier EC2 responses prove nothing about its outcome.
    pub fn before_call(&mut self, call: &Call) {
        match call {
            Call::StopInstance { instance } | Call::ModifyType { instance, .. } | Call::StartInstance { instance } => {
                if let Some(seen) = self.instances.get_mut(instance) {
                    seen.times = 0;
                    seen.pending_seen = false;
                }
            }
            Call::Tag { instance, .. } | Call::Untag { instance, .. } => {
                if let Some(seen) = self.instances.get_mut(instance) {
                    seen.fence_times = 0;
                }
            }
            Call::SetPriority { .. } | Call::Resign { .. } | Call::RebootInstance { .. } => {}
        }
    }

    pub fn poll_instances_now(&self) {
        if let Some(observer) = &self.observer {
            observer.poll_instances_now();
        }
    }

    /// Adapts the polling intervals to the current step, and marks the current node, whose restarts are expected.
    pub fn set_cadence(&mut self, update: &Update) {
        let state = update.state();
        update.mark_current_node(&mut self.watch);
        let Some(observer) = &self.observer else { return };

        // If EC2 cannot describe all instances together, describe the current node's instance alone, but only while
        // that node is out of service. Any other work waits until EC2 describes all instances.
        let under_way = update.current_node().filter(|current| current.activity.is_under_way());
        observer.set_current_instance(under_way.map(|current| current.instance));

        let cadence = match state.current.as_ref().map(|current| current.step) {
            // The update is waiting for an operator.
            None if state.stands_still() || state.parked.is_some() => Cadence::IDLE,
            // A recorded delay or a canary can last for hours, so poll EC2 less often.
            None if state.delayed.is_some() || update.due_canary().is_some() => Cadence::BUSY,
            Some(Step::Started | Step::Rejoined) => Cadence::RETURNING,
            Some(step) if under_way.is_some() || matches!(step, Step::Tagging | Step::Untagging) => Cadence::TAKING,
            Some(_) if state.stands_still() => Cadence::IDLE,
            Some(Step::LoweringPriority | Step::Resigning | Step::RestoringPriority) => Cadence::BUSY,
            None | Some(_) => Cadence::TAKING,
        };

        // A rerun may restart a node that the first attempt has emptied, which resets the leader's count.
        let may_rerun_a_restart = !update.spec().operation.leaves_the_node_serving()
            && state.current.as_ref().is_some_and(|current| current.task_started_at().is_some());
        observer.set_cadence(Cadence { replication: cadence.replication || may_rerun_a_restart, ..cadence });
    }

    /// Directs the polls of the workloads at the leader. Without one, they continue at the previous leader.
    pub fn follow_leader(&self, needs_fresh_workloads: bool) {
        if let Some(observer) = &self.observer
            && let Some(leader) = self.leader()
        {
            observer.set_leader(leader, needs_fresh_workloads);
        }
    }

    pub fn poll_peer_calls(&self, poll: Option<&PeerCallsPoll>) {
        if let Some(observer) = &self.observer {
            observer.set_peer_calls(poll);
        }
    }

    /// The leader's own gossip entry, if it last reported itself as the leader.
    fn leader(&self) -> Option<&MemberEntry> {
        let (process, _) = self.watch.samples().leader()?;
        let node = self.watch.node_of(process)?;
        let track = self.watch.node(node)?;
        track.last_own().filter(|entry| entry.state == NodeState::Leader)
    }

    /// The latest survey, if one has finished.
    pub fn survey(&self) -> Option<&Survey> {
        self.dated_survey().map(|(_, survey)| survey)
    }

    /// The latest survey and its time.
    pub fn dated_survey(&self) -> Option<(Moment, &Survey)> {
        self.survey.as_ref().map(|(at, survey)| (*at, survey))
    }

    /// Stores the result of the background survey, if it has finished.
    pub fn collect_survey(&mut self, now: Moment) {
        while let Some(joined) = self.running_survey.try_join_next() {
            let (survey, groups) = joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
            self.store_survey(survey, groups, now);
        }
    }

    /// How long surveys have been incomplete.
    pub fn unanswered_for(&self, now: Moment) -> Duration {
        self.unanswered_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    fn store_survey(&mut self, survey: Survey, groups: GroupSurvey, now: Moment) {
        let is_incomplete = survey.is_worth_another() || groups.values().any(GroupInspection::is_worth_another);
        if is_incomplete {
            self.unanswered_since.get_or_insert(now);
        } else {
            self.unanswered_since = None;
        }

        self.survey = Some((now, survey));
        self.groups = groups;
    }

    /// Surveys EC2 again in the background if that is due, for an update that already has a plan.
    pub fn survey_again(
        &mut self,
        outdated: Moment,
        left_to_do: UpdateRequested,
        spec: &ResolvedSpec,
        plan: &UpdatePlanned,
        now: Moment,
        handle: &ClusterHandle,
    ) {
        if !self.running_survey.is_empty() || !self.is_survey_due(outdated, now) {
            return;
        }

        let mut members = BTreeMap::new();
        for member in &plan.members {
            // Skip the survey until EC2 has described every instance. The update changes no node before then anyway.
            let Some(instance) = self.instance_to_survey(member, plan, now) else { return };
            let surveyed =
                SurveyedMember { address: member.address.clone(), resolved: vec![], instance, is_own_machine: None };
            members.insert(member.node.clone(), surveyed);
        }

        let handle = handle.clone();
        let spec = spec.clone();
        self.running_survey.spawn(async move {
            let survey = survey_planned(&handle, &left_to_do, spec.operation(), members).await;
            let groups = survey_groups(&handle, &spec, &survey).await;
            (survey, groups)
        });
    }

    /// A new survey is due if the last one was taken before `outdated`. An incomplete one is repeated for up to a
    /// minute.
    fn is_survey_due(&self, outdated: Moment, now: Moment) -> bool {
        let Some((surveyed_at, _)) = self.dated_survey() else { return true };
        if surveyed_at < outdated {
            return true;
        }

        let should_retry = self.unanswered_since.is_some() && self.unanswered_for(now) <= SURVEY_TIMEOUT;
        should_retry && now.since(surveyed_at) >= SURVEY_INTERVAL
    }

    /// The instance that a survey uses for a planned member. `None` if EC2 has yet to describe it.
    fn instance_to_survey(&self, member: &PlannedMember, plan: &UpdatePlanned, now: Moment) -> Option<Instance> {
        let is_absent = plan.has_unresponsive_replica(member, &self.watch, now);
        let responds = self.watch.node(&member.node).is_some_and(|track| track.own(now).is_some());

        match self.instances.get(&member.instance) {
            // EC2 fails the queries about a terminated instance, and stops describing it.
            Some(seen) if seen.is_gone() && (is_absent || responds) => Some(Instance::not_of_ec2()),
            Some(seen) => Some(seen.instance.clone()),
            None if self.is_forgotten(member) || is_absent => Some(Instance::not_of_ec2()),
            None if member.instance.is_known() => None,
            None => Some(Instance::not_of_ec2()),
        }
    }

    /// Surveys the cluster's members and their instances before planning, and starts to observe them.
    pub async fn survey_unplanned(
        &mut self,
        handle: &ClusterHandle,
        neighbours: &Neighbours,
        clock: &Arc<dyn Clock>,
        request: Option<SurveyRequest<'_>>,
        spec: &ResolvedSpec,
    ) {
        if let Some((surveyed_at, _)) = self.dated_survey() {
            let is_complete = self.unanswered_since.is_none();
            if is_complete || clock.now().since(surveyed_at) < SURVEY_INTERVAL {
                return;
            }
        }

        let SurveyOutcome { mut survey, gossip } = survey_for(handle, neighbours, request).await;
        if let Some(target) = spec.upgrade_target()
            && gossip.versions.iter().any(|version| !target.shares_its_line_with(version.as_deref()))
        {
            survey.inspection.backups = Some(query_backups(&*handle.fleet, &survey).await);
        }

        self.observe_surveyed_members(&survey, clock, handle);
        let mut details = None;
        if let Some(request) = request {
            let licensed =
                if request.spec.operation.leaves_the_node_serving() { BTreeMap::new() } else { survey.members.clone() };
            let with_resolved_spec = SurveyRequest { spec: spec.spec(), ..request };
            (details, ()) = tokio::join!(
                Box::pin(survey_details(handle, with_resolved_spec, clock.wall(), &mut survey)),
                self.read_licenses(&licensed, &**clock, handle)
            );
        }

        // An incomplete survey is also assessed, and must not refuse a request for a node that is known to be absent.
        if details.is_none() && !survey.members.is_empty() {
            details = Some(self.watch.survey_details().clone());
        }
        if let Some(mut details) = details {
            details.stale_entries = gossip.stale_entries;
            details.absences = gossip.absences;
            self.watch.set_survey_details(details);
        }

        let previous = self.survey.take().map(|(_, previous)| previous);
        let survey = survey.or_before(previous);
        let groups = survey_groups(handle, spec, &survey).await;
        self.store_survey(survey, groups, clock.now());
    }

    /// Starts to poll a survey's members, unless it has none or the watch has the same nodes.
    fn observe_surveyed_members(&mut self, survey: &Survey, clock: &Arc<dyn Clock>, handle: &ClusterHandle) {
        let has_same_nodes = self.watch.nodes().map(|(node, _)| node).eq(survey.members.keys());
        if survey.members.is_empty() || has_same_nodes {
            return;
        }

        let nodes = survey.members.iter().map(|(node, member)| (node.clone(), member.address.clone())).collect();
        let instances = survey.members.values().map(|member| member.instance.id.clone()).collect();
        self.start_observers(nodes, instances, clock, handle);
    }

    async fn read_licenses(
        &mut self,
        members: &BTreeMap<NodeName, SurveyedMember>,
        clock: &dyn Clock,
        handle: &ClusterHandle,
    ) {
        let licenses = read_each(members, |(_, member)| async move {
            let state = member.instance.state;
            if state.is_off() {
                return Err(format!("the instance is {state}"));
            }
            query_license(&*handle.admin, &member.address).await
        });

        for ((node, _), license) in licenses.await {
            self.watch.absorb_license(node, clock.now(), license);
        }
    }
}
