//! The library's public face as it was released: each path, the fields of each struct that others can build, the variants of each enum that others can
//! match. What was written against it goes on compiling, so nothing is ever changed here: what does not fit gets a type beside it.

#![allow(unused_imports, reason = "that they can be named is the test")]

mod domain_agreement {
    use esdb_rollout::domain::agreement::{Agreement, Doubt, judge};
    const _: fn(Agreement) = |x| match x {
        Agreement::Yes { .. } | Agreement::No(..) | Agreement::Unknown(..) => (),
    };
    const _: fn(Doubt) = |x| match x {
        Doubt::Silent(..)
        | Doubt::NoOwnEntry(..)
        | Doubt::NamesNobody(..)
        | Doubt::NamesSeveral(..)
        | Doubt::NamesAnother(..)
        | Doubt::SecondRefreshAwaited(..)
        | Doubt::LeaderNotExpected(..)
        | Doubt::LeaderDenies(..) => (),
    };
}

mod domain_catch_up {
    use esdb_rollout::domain::catch_up::{
        Baseline, Behind, DataJudgement, DataKept, Delay, LeaderSamples, MAX_TRUNCATION, NotCaughtUp, REFRESHES_NEEDED,
        SPAN_NEEDED, judge_data, level,
    };
    const _: fn(Behind) = |x| match x {
        Behind::By(..) | Behind::AtLeast(..) => (),
    };
    const _: fn(Delay) = |Delay { replication: _, index: _ }| ();
    const _: fn(NotCaughtUp) = |x| match x {
        NotCaughtUp::Silent
        | NotCaughtUp::State(..)
        | NotCaughtUp::Epoch { .. }
        | NotCaughtUp::NoLeader
        | NotCaughtUp::Behind(..)
        | NotCaughtUp::Confirming { .. } => (),
    };
    const _: fn(Baseline) = |Baseline { node_writer: _, node_commit: _, leader_writer: _, leader_commit: _ }| ();
    const _: fn(DataKept) = |x| match x {
        DataKept::Yes | DataKept::No | DataKept::Unknown => (),
    };
    const _: fn(DataJudgement) = |DataJudgement { kept: _, how: _ }| ();
}

mod domain_cluster {
    use esdb_rollout::domain::cluster::{MemberEntry, NodeState, ReplicaSubscription, View};
    const _: fn(NodeState) = |x| match x {
        NodeState::Initializing
        | NodeState::DiscoverLeader
        | NodeState::Unknown
        | NodeState::PreReplica
        | NodeState::CatchingUp
        | NodeState::Clone
        | NodeState::Follower
        | NodeState::PreLeader
        | NodeState::Leader
        | NodeState::Manager
        | NodeState::ShuttingDown
        | NodeState::Shutdown
        | NodeState::ReadOnlyLeaderless
        | NodeState::PreReadOnlyReplica
        | NodeState::ReadOnlyReplica
        | NodeState::ResigningLeader
        | NodeState::Unrecognized => (),
    };
    const _: fn(MemberEntry) = |MemberEntry {
                                    process: _,
                                    time_stamp: _,
                                    state: _,
                                    is_alive: _,
                                    address: _,
                                    replication: _,
                                    last_commit: _,
                                    writer: _,
                                    chaser: _,
                                    epoch_position: _,
                                    epoch: _,
                                    epoch_id: _,
                                    priority: _,
                                    is_read_only_replica: _,
                                    version: _,
                                }| ();
    const _: fn(View) = |View { server: _, members: _ }| ();
    const _: fn(ReplicaSubscription) = |ReplicaSubscription { subscription: _, endpoint: _, total_bytes_sent: _ }| ();
}

mod domain_ec2 {
    use esdb_rollout::domain::ec2::{
        CODES, CallClass, STOPPED_BY, attributed, classify, lacks_capacity, may_pass, stopped_by,
    };
    const _: fn(CallClass) = |x| match x {
        CallClass::Retry
        | CallClass::Unknown
        | CallClass::Wait
        | CallClass::Capacity
        | CallClass::Terminal
        | CallClass::Denied
        | CallClass::Unauthenticated => (),
    };
}

mod domain_ids {
    use esdb_rollout::domain::ids::{
        ADMISSION_PREFIX, Address, CHECKPOINT_STREAM, ClusterName, Incarnation, InstanceId, InstanceType, NodeName,
        ProcessId, Revision, StreamName, UPDATE_PREFIX, UpdateId, WORKER_PREFIX, WorkerName,
    };
    const _: fn(Address) = |Address { host: _, port: _ }| ();
}

mod domain_inspection {
    use esdb_rollout::domain::inspection::{
        Answer, Asked, Attributes, Inspection, Right, ScheduledEvent, Unanswered, Verb, Volume,
    };
    const _: fn(Unanswered) = |Unanswered { class: _, why: _ }| ();
    const _: fn(Verb) = |x| match x {
        Verb::Stop | Verb::Start | Verb::Modify | Verb::Reboot | Verb::Tag | Verb::Untag => (),
    };
    const _: fn(Right) = |x| match x {
        Right::Allowed | Right::Denied(..) | Right::Unknown(..) => (),
    };
    const _: fn(Attributes) = |Attributes { stop_protected: _, shutdown_behavior: _ }| ();
    const _: fn(ScheduledEvent) = |ScheduledEvent { code: _, description: _, not_before: _ }| ();
    const _: fn(Volume) = |Volume { id: _, instance: _, iops: _, throughput: _, kms_key: _ }| ();
    const _: fn(Inspection) = |Inspection { attributes: _, events: _, volumes: _, rights: _ }| ();
}

mod domain_instance {
    use esdb_rollout::domain::instance::{
        FENCE_TAG, Instance, InstanceDetails, InstanceState, RESERVED_ONLY, TypeDetails, TypeInfo, UEFI_PREFERRED,
        is_fence_of,
    };
    const _: fn(InstanceState) = |x| match x {
        InstanceState::Pending
        | InstanceState::Running
        | InstanceState::ShuttingDown
        | InstanceState::Terminated
        | InstanceState::Stopping
        | InstanceState::Stopped
        | InstanceState::Unrecognized => (),
    };
    const _: fn(Instance) = |Instance {
                                 id: _,
                                 instance_type: _,
                                 state: _,
                                 state_reason: _,
                                 transition_reason: _,
                                 private_ip: _,
                                 private_dns: _,
                                 zone: _,
                                 name_tag: _,
                                 root_device: _,
                                 lifecycle: _,
                                 architecture: _,
                                 auto_scaling_group: _,
                                 hibernation: _,
                                 details: _,
                             }| ();
    const _: fn(InstanceDetails) = |InstanceDetails {
                                        virtualization: _,
                                        ena: _,
                                        boot_mode: _,
                                        addresses: _,
                                        public_ip: _,
                                        public_dns: _,
                                        elastic_ip: _,
                                        interfaces: _,
                                        volumes: _,
                                        ebs_optimized: _,
                                        cores: _,
                                        threads_per_core: _,
                                        placement_group: _,
                                        tenancy: _,
                                        capacity_reservation: _,
                                        tags: _,
                                    }| ();
    const _: fn(TypeInfo) = |TypeInfo { instance_type: _, architectures: _, zones: _, details: _ }| ();
    const _: fn(TypeDetails) = |TypeDetails {
                                    vcpus: _,
                                    cores: _,
                                    threads_per_core: _,
                                    memory_mib: _,
                                    hypervisor: _,
                                    bare_metal: _,
                                    virtualization: _,
                                    ena: _,
                                    boot_modes: _,
                                    max_interfaces: _,
                                    max_volumes: _,
                                    shared_attachments: _,
                                    ebs_optimized: _,
                                    baseline_iops: _,
                                    baseline_throughput: _,
                                    burstable: _,
                                    instance_storage: _,
                                }| ();
}

mod domain_quorum {
    use esdb_rollout::domain::quorum::Voters;
}

mod domain_time {
    use esdb_rollout::domain::time::Moment;
}

mod domain_watch {
    use esdb_rollout::domain::watch::{
        ANSWER_MAX_AGE, Answer, ClusterWatch, FirstSeen, Named, NodeTrack, Refresh, Sent, living_leaders,
    };
    const _: fn(Answer) = |x| match x {
        Answer::View { .. } | Answer::Silent { .. } => (),
    };
    const _: fn(Named) = |x| match x {
        Named::Nobody | Named::One(..) | Named::Several => (),
    };
    const _: fn(Refresh) = |Refresh { at: _, own: _, looks: _, delay: _ }| ();
    const _: fn(FirstSeen) =
        |FirstSeen { process: _, at: _, state: _, epoch: _, writer: _, commit: _, epoch_missing_seen: _ }| ();
    const _: fn(Sent) = |Sent { subscription: _, bytes: _, unbroken: _, at: _ }| ();
}

mod update_action {
    use esdb_rollout::update::action::{Action, Again, Call, CallOutcome, Warrant};
    const _: fn(Call) = |x| match x {
        Call::SetPriority { .. }
        | Call::Resign { .. }
        | Call::StopInstance { .. }
        | Call::ModifyType { .. }
        | Call::StartInstance { .. }
        | Call::RebootInstance { .. }
        | Call::Tag { .. }
        | Call::Untag { .. } => (),
    };
    const _: fn(Warrant) = |x| match x {
        Warrant::Intent(..) | Warrant::ReturnTicket(..) => (),
    };
    const _: fn(Action) = |Action { node: _, call: _, warrant: _ }| ();
    const _: fn(CallOutcome) = |x| match x {
        CallOutcome::Accepted { .. } | CallOutcome::Refused { .. } | CallOutcome::Unknown { .. } => (),
    };
    const _: fn(Again) = |x| match x {
        Again::Soon | Again::WithCapacity | Again::Never | Again::AfterMending => (),
    };
}

mod update_audit {
    use esdb_rollout::update::audit::{Stranded, Violation, audit, audit_rescue};
    const _: fn(Violation) = |Violation { rule: _, found: _ }| ();
    const _: fn(Stranded) = |Stranded { away_for: _, stopped_times: _, stopped_for: _, leads: _, anothers: _ }| ();
}

mod update_event {
    use esdb_rollout::update::event::{
        Admission, AdmissionEvent, ApprovalAwaited, AssignedBecause, CancelRequested, CatchUpSample, CheckOutcome,
        CommandRef, CommandRefused, Ec2Word, Evidence, Gate, Kind, NodeOutcome, NodeResult, Number, OnFailure,
        OnSilentNode, PhaseSeconds, PlannedCheck, PlannedMember, Reason, RestoredBy, ResumedNode, Role, Severity,
        StepDelayed, UpdateAccepted, UpdateParked, UpdatePaused, UpdatePlanned, UpdateRejected, UpdateRequested,
        UpdateResumed, Window, WorkerAssigned,
    };
    const _: fn(Kind) = |x| match x {
        Kind::Command | Kind::Fact => (),
    };
    const _: fn(UpdateRequested) = |UpdateRequested {
                                        cluster: _,
                                        strategy: _,
                                        target_instance_type: _,
                                        nodes: _,
                                        fallback_types: _,
                                        on_failure: _,
                                        on_silent_node: _,
                                        node_timeout_seconds: _,
                                        plan_digest: _,
                                        gates: _,
                                        not_before: _,
                                        window: _,
                                        dwell_seconds: _,
                                        accept_downtime: _,
                                        replicas_together: _,
                                        supersedes: _,
                                        resumes: _,
                                        by: _,
                                        why: _,
                                    }| ();
    const _: fn(ResumedNode) = |ResumedNode { node: _, done: _, original_priority: _, spent_seconds: _ }| ();
    const _: fn(OnFailure) = |x| match x {
        OnFailure::RollBackNode | OnFailure::RollBackAll | OnFailure::Hold => (),
    };
    const _: fn(OnSilentNode) = |x| match x {
        OnSilentNode::Hold | OnSilentNode::Reboot => (),
    };
    const _: fn(Gate) = |x| match x {
        Gate::BeforeLeader | Gate::AfterFirst | Gate::EachNode | Gate::DataUnknown => (),
    };
    const _: fn(Window) = |Window { cron: _, minutes: _, time_zone: _ }| ();
    const _: fn(CancelRequested) = |CancelRequested { superseded_by: _, by: _, why: _ }| ();
    const _: fn(Evidence) = |Evidence { what: _, by: _, age_seconds: _ }| ();
    const _: fn(Reason) = |Reason { code: _, found: _, wanted: _, remedy: _ }| ();
    const _: fn(AssignedBecause) = |x| match x {
        AssignedBecause::Admitted | AssignedBecause::Silent | AssignedBecause::HandedOver => (),
    };
    const _: fn(WorkerAssigned) = |WorkerAssigned { worker: _, incarnation: _, reason: _ }| ();
    const _: fn(UpdateAccepted) = |UpdateAccepted { request: _, cluster_id: _ }| ();
    const _: fn(UpdateRejected) = |UpdateRejected { reasons: _ }| ();
    const _: fn(Role) = |x| match x {
        Role::Leader | Role::Follower | Role::ReadOnlyReplica => (),
    };
    const _: fn(PlannedMember) = |PlannedMember {
                                      node: _,
                                      address: _,
                                      role: _,
                                      instance: _,
                                      zone: _,
                                      old_type: _,
                                      new_type: _,
                                      priority: _,
                                      version: _,
                                      instance_state: _,
                                      stale_fence: _,
                                  }| ();
    const _: fn(PlannedCheck) = |PlannedCheck {
                                     code: _,
                                     found: _,
                                     outcome: _,
                                     severity: _,
                                     node: _,
                                     wanted: _,
                                     remedy: _,
                                     waived_by: _,
                                     why: _,
                                     until: _,
                                 }| ();
    const _: fn(CheckOutcome) = |x| match x {
        CheckOutcome::Passed | CheckOutcome::Failed | CheckOutcome::Unknown => (),
    };
    const _: fn(Severity) = |x| match x {
        Severity::Refuse | Severity::Warn | Severity::Info => (),
    };
    const _: fn(UpdatePlanned) = |UpdatePlanned { voters: _, members: _, order: _, checks: _, digest: _ }| ();
    const _: fn(CommandRefused) = |CommandRefused { command: _, reasons: _ }| ();
    const _: fn(CommandRef) = |CommandRef { type_name: _, revision: _ }| ();
    const _: fn(Ec2Word) = |Ec2Word { state: _, reason: _, request_id: _ }| ();
    const _: fn(CatchUpSample) =
        |CatchUpSample { age_seconds: _, delay_seconds: _, index_delay_seconds: _, writer: _ }| ();
    const _: fn(PhaseSeconds) =
        |PhaseSeconds { prepare: _, stop: _, modify: _, start: _, rejoin: _, catch_up: _, total: _ }| ();
    const _: fn(RestoredBy) = |x| match x {
        RestoredBy::Call | RestoredBy::Restart => (),
    };
    const _: fn(Number) = |Number { name: _, value: _ }| ();
    const _: fn(StepDelayed) = |StepDelayed { node: _, step: _, reason: _, detail: _, numbers: _ }| ();
    const _: fn(ApprovalAwaited) = |ApprovalAwaited { gate: _, node: _, detail: _ }| ();
    const _: fn(UpdatePaused) = |UpdatePaused { by: _, why: _ }| ();
    const _: fn(UpdateResumed) = |UpdateResumed { by: _, why: _ }| ();
    const _: fn(UpdateParked) = |UpdateParked { code: _, found: _, remedy: _ }| ();
    const _: fn(NodeResult) = |x| match x {
        NodeResult::Pending
        | NodeResult::Skipped
        | NodeResult::Updated
        | NodeResult::RolledBack
        | NodeResult::Failed => (),
    };
    const _: fn(NodeOutcome) = |NodeOutcome { node: _, result: _, left_in: _ }| ();
    const _: fn(AdmissionEvent) = |x| match x {
        AdmissionEvent::UpdateAdmitted(..) | AdmissionEvent::UpdateReleased(..) => (),
    };
    const _: fn(Admission) = |Admission { update: _ }| ();
}

mod update_limits {
    use esdb_rollout::update::limits::{
        ACT_WINDOW, CALL_RETRY_AFTER, CALL_TRIES_MAX, CAPACITY_COOLS, CAPACITY_RETRY_AFTER, CAPACITY_TRIES_MAX,
        CATCH_UP_STALL, DELAY_CALLS_AFTER, EC2_CALL_TIMEOUT, FENCE_APART, FENCE_FRESH, FENCE_PATIENCE,
        FENCE_UNSEEN_MAX, FIRST_ANSWER_TIMEOUT, LASTING, NODE_CALL_TIMEOUT, NODE_TIMEOUT, PERSON_AFTER,
        PRIORITY_TIMEOUT, PRIORITY_TRIES_MAX, RESIGNATION_TIMEOUT, RESIGNATIONS_MAX, SETTLE_AFTER, SILENT_FOR,
        START_RETRY_MAX, START_TIMEOUT, STOP_TIMEOUT, SUPERVISED_STARTS, SURVEY_TIMEOUT, TAKE_OVER_QUIET, TICKET_AFTER,
        TICKET_AFTER_APPENDS_FAIL, TICKET_AFTER_REPLACEMENT, TICKET_STARTS_MAX, UNSEEN_AFTER, UNTAG_TRIES_MAX, spread,
    };
}

mod update_observed {
    use esdb_rollout::update::observed::{
        FleetTrouble, InstanceSeen, IntentInHand, Observed, PastChange, Policy, StoreSeen, Survey, SurveyedMember,
    };
    const _: fn(InstanceSeen) = |InstanceSeen {
                                     instance: _,
                                     at: _,
                                     state_since: _,
                                     times: _,
                                     pending_seen: _,
                                     fence_since: _,
                                     fence_times: _,
                                 }| ();
    const _: fn(IntentInHand) = |IntentInHand { revision: _, first_sent: _, acknowledged: _, called: _ }| ();
    const _: fn(StoreSeen) = |StoreSeen { away_since: _, leader_reported: _, voters: _, folded_from_majority: _ }| ();
    const _: fn(Survey) = |Survey {
                               voters: _,
                               members: _,
                               types: _,
                               present_types: _,
                               inspection: _,
                               scavenges: _,
                               past: _,
                               absent: _,
                               reasons: _,
                               missing: _,
                           }| ();
    const _: fn(SurveyedMember) = |SurveyedMember { address: _, resolved: _, instance: _, is_own_machine: _ }| ();
    const _: fn(PastChange) = |PastChange { node: _, out_of_service: _ }| ();
    const _: fn(Policy) = |Policy { allowed_types: _, max_replication_delay: _, first_answer_timeout: _, fence: _ }| ();
    const _: fn(FleetTrouble) = |FleetTrouble { why: _, since: _ }| ();
    const _: fn(Observed<'_>) = |Observed {
                                     me: _,
                                     update: _,
                                     watch: _,
                                     instances: _,
                                     fleet_trouble: _,
                                     intent: _,
                                     ticket_called: _,
                                     ticket_type: _,
                                     store: _,
                                     appends_fail_since: _,
                                     survey: _,
                                     policy: _,
                                     own_instance: _,
                                     took_over_at: _,
                                     ticket_spent: _,
                                     ticket_in_vain: _,
                                     wall: _,
                                 }| ();
}

mod update_plan {
    use esdb_rollout::update::plan::{
        Assessment, CATALOGUE, Check, Planning, Step, Theme, Waiver, answer_waiver, assess, check_request, find,
        matches_pattern, plan, rank, to_be_done, waiver_refusal,
    };
    const _: fn(Planning) = |x| match x {
        Planning::Ready(..) | Planning::Refused(..) | Planning::Incomplete(..) => (),
    };
    const _: fn(Step) = |Step { node: _, elections: _, out_of_service: _, already: _ }| ();
    const _: fn(Assessment) = |Assessment { checks: _, reasons: _, missing: _, plan: _, steps: _, cluster_id: _ }| ();
    const _: fn(Theme) = |x| match x {
        Theme::Request
        | Theme::Cluster
        | Theme::Mapping
        | Theme::Instance
        | Theme::Type
        | Theme::Account
        | Theme::Outlook => (),
    };
    const _: fn(Waiver) = |Waiver { revision: _, check: _, node: _, until: _, by: _, why: _ }| ();
}

mod update_react {
    use esdb_rollout::update::react::{Next, Verdict, Waiting, answer_command, not_wanted, react, verdict_word};
    const _: fn(Next) = |x| match x {
        Next::Act(..) | Next::Record(..) | Next::Wait(..) | Next::Done(..) => (),
    };
    const _: fn(Waiting) = |Waiting { code: _, detail: _, numbers: _, node: _, step: _, delay: _, for_another: _ }| ();
    const _: fn(Verdict) = |x| match x {
        Verdict::Ended | Verdict::HeldByAnother => (),
    };
}

mod update_safety {
    use esdb_rollout::update::safety::{Blocker, Scene, evidence, resign_blockers, stop_blockers};
    const _: fn(Blocker) = |x| match x {
        Blocker::NoAgreement(..)
        | Blocker::Leads
        | Blocker::CalledLeader
        | Blocker::VoterNotReady(..)
        | Blocker::TooFewVoters(..)
        | Blocker::OutOfService(..)
        | Blocker::NotPlanned
        | Blocker::UnexpectedMember(..) => (),
    };
    const _: fn(Scene<'_>) = |Scene { state: _, plan: _, watch: _, max_delay: _, now: _ }| ();
}

mod update_state {
    use esdb_rollout::update::state::{
        AwaitedApproval, Body, CANCELLED, DATA_LOST, End, FENCE_NOT_WRITTEN, FENCED_BY_ANOTHER, FOREIGN_CHANGE,
        FOREIGN_STOP, FOREIGN_TYPE, FailedStart, Failure, Fence, ForeignChange, HISTORY_ILLEGAL_REMEDY, Holder,
        INSTANCE_NOT_THE_NODES, INSTANCE_TERMINATED, InHand, Lowered, NOT_RUNNING, OTHER_TERMINATED, OUTCOME_UNKNOWN,
        OpenIntent, ROLLED_BACK, Recorded, STOP_NOT_DONE, State, Step, TURNED_BACK, UNANSWERED_HELD, UNANSWERED_MAX,
        Unanswered, WINDOW_CLOSED, fold, node_of, round_ms,
    };
    const _: fn(Recorded) = |Recorded { revision: _, id: _, at: _, seen: _, body: _ }| ();
    const _: fn(Body) = |x| match x {
        Body::Event(..) | Body::Unreadable { .. } | Body::Newer { .. } => (),
    };
    const _: fn(Holder) = |Holder { worker: _, incarnation: _, reason: _, revision: _, seen: _ }| ();
    const _: fn(Step) = |x| match x {
        Step::Selected
        | Step::LoweringPriority
        | Step::PriorityLowered
        | Step::Resigning
        | Step::Transferred
        | Step::Tagging
        | Step::Tagged
        | Step::Stopping
        | Step::Stopped
        | Step::Modifying
        | Step::Modified
        | Step::Starting
        | Step::StartFailed
        | Step::Started
        | Step::Rebooting
        | Step::Rejoined
        | Step::CaughtUp
        | Step::RestoringPriority
        | Step::Untagging => (),
    };
    const _: fn(OpenIntent) = |OpenIntent { revision: _, seen: _ }| ();
    const _: fn(Lowered) = |Lowered { original: _, to: _ }| ();
    const _: fn(Fence) = |Fence { value: _, asked_seen: _, stands: _, remove: _ }| ();
    const _: fn(FailedStart) = |FailedStart { instance_type: _, code: _, again: _, seen: _ }| ();
    const _: fn(InHand) = |InHand {
                               node: _,
                               role: _,
                               instance: _,
                               old_type: _,
                               wanted_type: _,
                               rolling_back: _,
                               step: _,
                               step_seen: _,
                               selected_seen: _,
                               intent: _,
                               lowered: _,
                               attempt: _,
                               lowerings: _,
                               resignations: _,
                               led_in: _,
                               baseline: _,
                               process_before: _,
                               return_types: _,
                               ticket: _,
                               stop_seen: _,
                               intended_type: _,
                               stop_refused: _,
                               fence: _,
                               tags: _,
                               fence_refused: _,
                               started_type: _,
                               started_by_ticket: _,
                               foreign_type: _,
                               rebooted: _,
                               reboot_refused: _,
                               failed_starts: _,
                               rejoined: _,
                               caught_up: _,
                               marks: _,
                           }| ();
    const _: fn(AwaitedApproval) = |AwaitedApproval { gate: _, node: _, revision: _ }| ();
    const _: fn(End) = |x| match x {
        End::Completed(..) | End::Failed(..) | End::Cancelled(..) | End::Rejected(..) | End::Superseded(..) => (),
    };
    const _: fn(Unanswered) = |Unanswered { revision: _, type_name: _, command: _ }| ();
    const _: fn(Failure) = |Failure { code: _, remedy: _, revision: _ }| ();
    const _: fn(ForeignChange) = |ForeignChange { node: _, what: _, found: _ }| ();
    const _: fn(State) = |State {
                              last: _,
                              requested_at: _,
                              last_at: _,
                              last_seen: _,
                              request: _,
                              bad_request: _,
                              holder: _,
                              accepted_at: _,
                              plan: _,
                              results: _,
                              order: _,
                              roles: _,
                              phases: _,
                              types: _,
                              in_hand: _,
                              unanswered: _,
                              waivers: _,
                              paused: _,
                              cancelled: _,
                              awaited: _,
                              granting: _,
                              still_since: _,
                              approved: _,
                              data_unknown: _,
                              parked: _,
                              parked_at: _,
                              failure: _,
                              rollback: _,
                              rollback_at: _,
                              rollback_failed: _,
                              foreign: _,
                              foreign_nodes: _,
                              delayed: _,
                              delayed_seen: _,
                              turn_ended: _,
                              lacked: _,
                              elections: _,
                              end: _,
                              broken: _,
                          }| ();
}

mod update_strategy {
    use esdb_rollout::update::strategy::{NodeChange, Strategy};
    const _: fn(Strategy) = |x| match x {
        Strategy::Ec2InstanceTypeUpdate | Strategy::Ec2InstanceRestart => (),
    };
    const _: fn(NodeChange) = |NodeChange { new_type: _, return_types: _, already: _ }| ();
}

mod update_window {
    use esdb_rollout::update::window::{check, is_open};
}

mod lease {
    use esdb_rollout::lease::{HEARTBEAT_EVERY, LEASE, Silence};
}

mod codec {
    use esdb_rollout::codec::{
        Admissions, CHECKPOINT, CheckpointMoved, EncodeError, HEARTBEAT, HandedOver, WorkerHeartbeat, Writer, decode,
        decode_admission, encode_admission, encode_command, encode_facts, encode_record, encode_supersession,
        event_data, fact_id, metadata, written_at,
    };
    const _: fn(Writer) = |Writer { worker: _, incarnation: _ }| ();
    const _: fn(WorkerHeartbeat) = |WorkerHeartbeat {
                                        worker: _,
                                        incarnation: _,
                                        clusters: _,
                                        tool_version: _,
                                        updates_in_hand: _,
                                        handed_over: _,
                                    }| ();
    const _: fn(HandedOver) = |HandedOver { update: _, incarnation: _ }| ();
    const _: fn(CheckpointMoved) = |CheckpointMoved { commit: _, prepare: _ }| ();
    const _: fn(Admissions) = |Admissions { last: _, active: _, ever: _ }| ();
}

mod ports {
    use esdb_rollout::ports::{
        AppendError, Appended, CallClass, Clock, ClusterAdmin, Done, EventLog, Expected, Feed, Fleet, FleetError,
        LocalRead, NewEvent, NodeError, Position, ReadError, StartFrom, StoreProbe, StoredEvent, SystemClock, Wanted,
    };
    const _: fn(NodeError) = |x| match x {
        NodeError::Refused { .. }
        | NodeError::TimedOut { .. }
        | NodeError::Status { .. }
        | NodeError::Tls { .. }
        | NodeError::Other { .. } => (),
    };
    const _: fn(Position) = |Position { commit: _, prepare: _ }| ();
    const _: fn(Expected) = |x| match x {
        Expected::NoStream | Expected::Exact(..) => (),
    };
    const _: fn(NewEvent) = |NewEvent { id: _, event_type: _, data: _, metadata: _ }| ();
    const _: fn(StoredEvent) = |StoredEvent {
                                    stream: _,
                                    revision: _,
                                    position: _,
                                    id: _,
                                    event_type: _,
                                    data: _,
                                    metadata: _,
                                    is_json: _,
                                    created: _,
                                }| ();
    const _: fn(Appended) = |Appended { last: _ }| ();
    const _: fn(AppendError) = |x| match x {
        AppendError::Conflict { .. }
        | AppendError::Unavailable { .. }
        | AppendError::Unknown { .. }
        | AppendError::Denied { .. }
        | AppendError::Refused { .. } => (),
    };
    const _: fn(ReadError) = |x| match x {
        ReadError::Unavailable { .. } | ReadError::Denied { .. } | ReadError::Refused { .. } => (),
    };
    const _: fn(StartFrom) = |x| match x {
        StartFrom::Beginning | StartFrom::After(..) => (),
    };
    const _: fn(Feed) = |x| match x {
        Feed::Event(..) | Feed::Looked(..) | Feed::CaughtUp | Feed::Reconnecting(..) => (),
    };
    const _: fn(LocalRead) = |LocalRead { node: _, events: _ }| ();
    const _: fn(StoreProbe) = |StoreProbe { voters: _, answered: _, leader_reported: _ }| ();
    const _: fn(FleetError) = |FleetError { call: _, class: _, code: _, message: _, request_id: _ }| ();
    const _: fn(Done) = |Done { request_id: _ }| ();
    const _: fn(Wanted) = |x| match x {
        Wanted::PrivateIps(..) | Wanted::PrivateDns(..) | Wanted::Tag { .. } => (),
    };
}

mod worker {
    use esdb_rollout::worker::{
        ClusterHandle, FailuresReviewed, Limits, NodeMapping, Preview, Queue, REVIEW_STREAM, REVIEWED, StartPoint,
        Stop, Waits, Worker, WorkerError, beat_of, checkpoint, heir, preview, read_all, read_update, survey,
    };
    const _: fn(ClusterHandle) = |ClusterHandle { seeds: _, voters: _, nodes: _, policy: _, admin: _, fleet: _ }| ();
    const _: fn(NodeMapping) = |NodeMapping { instance: _, address: _, address_translated: _ }| ();
    const _: fn(Worker) = |Worker { writer: _, clusters: _, log: _, clock: _, limits: _ }| ();
    const _: fn(WorkerError) = |x| match x {
        WorkerError::NotInitialised
        | WorkerError::NamesakeAlive(..)
        | WorkerError::NoHeartbeat(..)
        | WorkerError::MayNotReadAll(..)
        | WorkerError::Store(..)
        | WorkerError::Died(..) => (),
    };
    const _: fn(Stop) = |x| match x {
        Stop::No | Stop::AtSafePoint => (),
    };
    const _: fn(StartPoint) = |x| match x {
        StartPoint::Checkpoint | StartPoint::CheckpointOrBeginning => (),
    };
    const _: fn(Preview) = |Preview { refused: _, assessment: _, survey: _ }| ();
    const _: fn(FailuresReviewed) = |FailuresReviewed { by: _, why: _ }| ();
    const _: fn(Limits) = |Limits { own: _, fleet: _, failures: _ }| ();
    const _: fn(Waits) = |x| match x {
        Waits::Room { .. } | Waits::Failures { .. } | Waits::NotAdmitted => (),
    };
}

mod cli {
    use esdb_rollout::cli::{
        Cli, Command, Global, Output, cluster_or_only, configuration, duration, fresh_id, note, print, update_id,
    };
    const _: fn(Cli) = |Cli { global: _, command: _ }| ();
    const _: fn(Command) = |x| match x {
        Command::Plan(..)
        | Command::Start(..)
        | Command::Status(..)
        | Command::Watch(..)
        | Command::History(..)
        | Command::List(..)
        | Command::Projections(..)
        | Command::Pause(..)
        | Command::Resume(..)
        | Command::Cancel(..)
        | Command::Retry(..)
        | Command::Rollback(..)
        | Command::Approve(..)
        | Command::Worker(..)
        | Command::Init(..)
        | Command::Rehearse(..)
        | Command::Sim(..) => (),
    };
    const _: fn(Output) = |x| match x {
        Output::Table | Output::Json => (),
    };
}

mod cli_command {
    use esdb_rollout::cli::command::{
        AgainArgs, ApproveArgs, Asked, CancelArgs, PauseArgs, ResumeArgs, approve, cancel, pause, resume, retry,
        rollback,
    };
    const _: fn(Asked) = |Asked { by: _, why: _ }| ();
    const _: fn(PauseArgs) = |PauseArgs { id: _, asked: _ }| ();
    const _: fn(CancelArgs) = |CancelArgs { id: _, asked: _ }| ();
    const _: fn(ResumeArgs) = |ResumeArgs { id: _, after_failures: _, asked: _ }| ();
    const _: fn(ApproveArgs) = |ApproveArgs { id: _, answers: _, asked: _ }| ();
    const _: fn(AgainArgs) = |AgainArgs { id: _, asked: _ }| ();
}

mod cli_failure {
    use esdb_rollout::cli::failure::Failure;
    const _: fn(Failure) = |x| match x {
        Failure::Error { .. } | Failure::BrokenPipe => (),
    };
}

mod cli_follow {
    use esdb_rollout::cli::follow::{Follow, follow, show};
    const _: fn(Follow) = |Follow { update: _, timeout: _, stay: _, output: _, events_are_data: _ }| ();
}

mod cli_heard {
    use esdb_rollout::cli::heard::{Pulse, silence, silences};
}

mod cli_history {
    use esdb_rollout::cli::history::{HistoryArgs, json_line, run};
    const _: fn(HistoryArgs) = |HistoryArgs { id: _, output: _ }| ();
}

mod cli_init {
    use esdb_rollout::cli::init::{InitArgs, run};
    const _: fn(InitArgs) = |InitArgs { dry_run: _, look_back: _, worker_user: _, credentials_file: _ }| ();
}

mod cli_list {
    use esdb_rollout::cli::list::{ListArgs, UpdateStates, run};
    const _: fn(ListArgs) = |ListArgs { cluster: _, limit: _, no_projections: _, output: _ }| ();
}

mod cli_plan {
    use esdb_rollout::cli::plan::{PlanArgs, cluster_of, run};
    const _: fn(PlanArgs) = |PlanArgs { request: _, strict: _, output: _ }| ();
}

mod cli_projections {
    use esdb_rollout::cli::projections::{OutputArgs, ProjectionsArgs, ProjectionsCommand, UPDATE_STATE, run};
    const _: fn(ProjectionsArgs) = |ProjectionsArgs { command: _ }| ();
    const _: fn(ProjectionsCommand) = |x| match x {
        ProjectionsCommand::Deploy(..) | ProjectionsCommand::Status(..) => (),
    };
    const _: fn(OutputArgs) = |OutputArgs { output: _ }| ();
}

mod cli_rehearse {
    use esdb_rollout::cli::rehearse::{RehearseArgs, StrategyName, run};
    const _: fn(StrategyName) = |x| match x {
        StrategyName::InstanceType | StrategyName::Restart => (),
    };
}

mod cli_request {
    use esdb_rollout::cli::request::{FROM_HELP, RequestArgs, Waived, Wish, with_document};
    const _: fn(Wish) = |Wish { request: _, waivers: _ }| ();
}

mod cli_sim {
    use esdb_rollout::cli::sim::{SimArgs, run};
}

mod cli_start {
    use esdb_rollout::cli::start::{StartArgs, run};
    const _: fn(StartArgs) = |StartArgs { request: _, wait: _, timeout: _, stay: _, output: _ }| ();
}

mod cli_status {
    use esdb_rollout::cli::status::{StatusArgs, StatusOutput, run};
    const _: fn(StatusOutput) = |x| match x {
        StatusOutput::Table | StatusOutput::Json | StatusOutput::Article => (),
    };
    const _: fn(StatusArgs) = |StatusArgs { id: _, cluster: _, output: _, exit_code: _ }| ();
}

mod cli_store {
    use esdb_rollout::cli::store::{
        Followed, admissions, awaited_turn, command, held_back, read_state, request, review_failures, unreadable,
    };
    const _: fn(Followed) = |Followed { update: _, history: _, state: _ }| ();
}

mod cli_untaken {
    use esdb_rollout::cli::untaken::{never_obeyed, say_if_not_initialised, untaken};
}

mod cli_watch {
    use esdb_rollout::cli::watch::{JSON_HELP, WatchArgs, run};
    const _: fn(WatchArgs) = |WatchArgs { id: _, timeout: _, stay: _, output: _ }| ();
}

mod cli_wire {
    use esdb_rollout::cli::wire::{assemble, run, store};
}

mod cli_worker {
    use esdb_rollout::cli::worker::{LogFormat, WorkerArgs, run};
    const _: fn(WorkerArgs) = |WorkerArgs {
                                   name: _,
                                   max_concurrent_updates: _,
                                   stop_after_failures: _,
                                   own_instance: _,
                                   from_beginning: _,
                                   log_format: _,
                               }| ();
    const _: fn(LogFormat) = |x| match x {
        LogFormat::Text | LogFormat::Json => (),
    };
}

mod config {
    use esdb_rollout::config::{
        Aws, Cluster, Config, ConfigError, DEFAULT_FILE, DEFAULT_MAX_CONCURRENT, DEFAULT_MAX_REPLICATION_DELAY, Login,
        LoginSource, Node, Overrides, Problem, Store, default_worker_name, load, parse, without_password,
    };
    const _: fn(Login) = |Login { user: _, password: _ }| ();
    const _: fn(LoginSource) = |x| match x {
        LoginSource::File(..) | LoginSource::Given(..) => (),
    };
    const _: fn(Store) = |Store { connection: _, ca_file: _, login: _, max_concurrent_updates: _ }| ();
    const _: fn(Aws) = |Aws { region: _, profile: _, role_arn: _, endpoint: _ }| ();
    const _: fn(Node) = |Node { instance: _, address: _, address_translated: _ }| ();
    const _: fn(Cluster) = |Cluster {
                                seeds: _,
                                voters: _,
                                tls: _,
                                ca_file: _,
                                login: _,
                                allowed_types: _,
                                max_replication_delay: _,
                                first_answer_timeout: _,
                                fence: _,
                                aws: _,
                                nodes: _,
                            }| ();
    const _: fn(Config) = |Config { file: _, store: _, clusters: _ }| ();
    const _: fn(Problem) = |Problem { file: _, key: _, expected: _, found: _, remedy: _ }| ();
    const _: fn(ConfigError) = |ConfigError { problems: _ }| ();
    const _: fn(Overrides) = |Overrides { file: _, store: _, store_user: _, store_password: _ }| ();
}

mod exit {
    use esdb_rollout::exit::{Exit, HELP};
    const _: fn(Exit) = |x| match x {
        Exit::Completed
        | Exit::Other
        | Exit::Usage
        | Exit::Refused
        | Exit::Failed
        | Exit::NodeNotRunning
        | Exit::Cancelled
        | Exit::Waiting
        | Exit::TimedOut
        | Exit::Unreachable
        | Exit::Interrupted => (),
    };
}

mod views {
    use esdb_rollout::views::{columns, plain, short_seconds};
}

mod views_article {
    use esdb_rollout::views::article::{Input, InputNode, NodeUpdate, Status, StatusDetail, StatusDocument};
    const _: fn(Input) = |Input {
                              update_strategy: _,
                              target_instance_type: _,
                              max_number_of_iterations_per_node_update: _,
                              event_store_node_updates: _,
                          }| ();
    const _: fn(InputNode) =
        |InputNode { node_name: _, node_update_status: _, original_node_priority: _, update_iterations: _ }| ();
    const _: fn(Status) = |x| match x {
        Status::Pending | Status::InProgress | Status::Success | Status::Failed => (),
    };
    const _: fn(StatusDetail) = |x| match x {
        StatusDetail::Pending
        | StatusDetail::NodeSelected
        | StatusDetail::PriorityLowered
        | StatusDetail::Resigned
        | StatusDetail::InstanceStopped
        | StatusDetail::TypeModified
        | StatusDetail::InstanceStarted
        | StatusDetail::CaughtUp
        | StatusDetail::Success
        | StatusDetail::Failed
        | StatusDetail::Skipped => (),
    };
    const _: fn(NodeUpdate) = |NodeUpdate {
                                   node_name: _,
                                   node_update_status_detail: _,
                                   node_update_status: _,
                                   node_type: _,
                                   node_address: _,
                                   node_port: _,
                                   ec2_instance_id: _,
                                   original_node_priority: _,
                                   current_node_priority: _,
                                   update_iterations: _,
                               }| ();
    const _: fn(StatusDocument) = |StatusDocument {
                                       event_store_node_updates: _,
                                       cluster_update_status: _,
                                       update_strategy: _,
                                       target_instance_type: _,
                                       max_number_of_iterations_per_node_update: _,
                                   }| ();
}

mod views_plan {
    use esdb_rollout::views::plan::{PlanView, PlannedStep};
    const _: fn(PlannedStep) = |PlannedStep {
                                    node: _,
                                    role: _,
                                    instance: _,
                                    address: _,
                                    zone: _,
                                    from_type: _,
                                    to_type: _,
                                    elections: _,
                                    out_of_service_seconds: _,
                                    already: _,
                                }| ();
    const _: fn(PlanView) = |PlanView {
                                 verdict: _,
                                 cluster: _,
                                 strategy: _,
                                 target_instance_type: _,
                                 digest: _,
                                 voters: _,
                                 steps: _,
                                 elections: _,
                                 exposure_seconds: _,
                                 reasons: _,
                                 checks: _,
                             }| ();
}

mod views_progress {
    use esdb_rollout::views::progress::{LiveWaiver, NodeProgress, Progress};
    const _: fn(NodeProgress) = |NodeProgress {
                                     name: _,
                                     role_at_selection: _,
                                     planned_role: _,
                                     from_type: _,
                                     to_type: _,
                                     instance_type: _,
                                     instance: _,
                                     address: _,
                                     phase: _,
                                     result: _,
                                     left_in: _,
                                     seconds: _,
                                 }| ();
    const _: fn(LiveWaiver) = |LiveWaiver { check: _, node: _, by: _, why: _, until: _ }| ();
    const _: fn(Progress) = |Progress {
                                 verdict: _,
                                 update: _,
                                 cluster: _,
                                 strategy: _,
                                 target_instance_type: _,
                                 by: _,
                                 why: _,
                                 requested_at: _,
                                 seconds: _,
                                 worker: _,
                                 worker_silent_seconds: _,
                                 paused: _,
                                 cancelling: _,
                                 in_hand: _,
                                 nodes: _,
                                 elections: _,
                                 not_running: _,
                                 waivers: _,
                                 waiting: _,
                                 code: _,
                                 remedy: _,
                                 reasons: _,
                                 stuck: _,
                             }| ();
}

mod views_projected {
    use esdb_rollout::views::projected::Projected;
}

mod views_timeline {
    use esdb_rollout::views::timeline::{Line, essence};
    const _: fn(Line) = |Line { at: _, revision: _, type_name: _, node: _, essence: _ }| ();
}

mod views_why {
    use esdb_rollout::views::why::{NO_WORKER, Why, awaiting_its_turn, numbers, why};
    const _: fn(Why) = |Why { code: _, detail: _, numbers: _, remedy: _ }| ();
}

#[cfg(feature = "ec2")]
mod ec2 {
    use esdb_rollout::ec2::{AwsConfig, Ec2Fleet, OwnMachine, classify, own_machine};
    const _: fn(AwsConfig) = |AwsConfig { region: _, profile: _, role_arn: _, endpoint: _ }| ();
    const _: fn(OwnMachine) = |OwnMachine { instance: _, is_of_ec2: _ }| ();
}

#[cfg(feature = "esdb")]
mod esdb {
    use esdb_rollout::esdb::{
        AdminConfig, ConfigError, Credentials, EventStoreLog, HttpAdmin, PROBE_EVENT, ProbeError, ProbeEvent,
        ProjectionStatus, ProjectionText, Projections, ProjectionsError, ProjectionsLeader, Seen, StoreConfig,
        WriteProbe, probe_id,
    };
    const _: fn(Credentials) = |Credentials { user: _, password: _ }| ();
    const _: fn(ConfigError) = |ConfigError { what: _, expected: _, found: _, remedy: _ }| ();
    const _: fn(AdminConfig) = |AdminConfig { tls: _, ca_file: _, credentials: _ }| ();
    const _: fn(StoreConfig) = |StoreConfig { connection: _, ca_file: _, credentials: _, connection_name: _ }| ();
    const _: fn(ProbeEvent) = |ProbeEvent { number: _ }| ();
    const _: fn(Seen) = |Seen { acknowledged: _, longest_gap: _, longest_gap_at: _, last_acknowledgement: _ }| ();
    const _: fn(ProbeError) = |x| match x {
        ProbeError::Refused { .. } | ProbeError::Died(..) => (),
    };
    const _: fn(ProjectionsError) = |x| match x {
        ProjectionsError::NoLeader { .. }
        | ProjectionsError::Node(..)
        | ProjectionsError::Off
        | ProjectionsError::Refused { .. } => (),
    };
    const _: fn(ProjectionStatus) = |ProjectionStatus { status: _, reason: _, position: _, progress: _ }| ();
    const _: fn(ProjectionText) = |ProjectionText { text: _, emit: _ }| ();
}

#[cfg(all(feature = "esdb", feature = "ec2"))]
mod rehearsal {
    use esdb_rollout::rehearsal::{
        ACCESS_KEY_ID, BadWish, CLUSTER, Ec2Of, Folder, Look, NODE_PORT, NodeReport, Options, Progress, REGION,
        RehearsalError, Report, SECRET_ACCESS_KEY, START_TYPE, Secrets, Stage, StageError, VERSION, Verdict, WORKER,
        Waits, Wishes, Writes, first_answer_timeout, run, world_config,
    };
    const _: fn(Options) =
        |Options { wishes: _, strategy: _, on_failure: _, on_silent_node: _, kill_worker: _, time_limit: _ }| ();
    const _: fn(Progress<'_>) = |x| match x {
        Progress::Ready(..) | Progress::Looked(..) | Progress::WorkerKilled => (),
    };
    const _: fn(Look<'_>) = |Look { update: _, history: _, state: _, writes: _, at: _ }| ();
    const _: fn(RehearsalError) = |x| match x {
        RehearsalError::Stage(..)
        | RehearsalError::Adapter(..)
        | RehearsalError::Fleet(..)
        | RehearsalError::Encode(..)
        | RehearsalError::Append { .. }
        | RehearsalError::Read { .. }
        | RehearsalError::Worker(..)
        | RehearsalError::WorkerDied(..)
        | RehearsalError::ProbeSilent
        | RehearsalError::Probe(..) => (),
    };
    const _: fn(Verdict) = |x| match x {
        Verdict::Completed
        | Verdict::Failed
        | Verdict::Cancelled
        | Verdict::Rejected
        | Verdict::Parked
        | Verdict::Running => (),
    };
    const _: fn(Writes) = |Writes { acknowledged: _, lost: _, duplicated: _, longest_gap_ms: _, longest_gap_at: _ }| ();
    const _: fn(NodeReport) =
        |NodeReport { name: _, role_at_selection: _, from_type: _, to_type: _, seconds: _, result: _ }| ();
    const _: fn(Report) = |Report {
                               verdict: _,
                               seed: _,
                               speed: _,
                               events: _,
                               elections: _,
                               wall_seconds: _,
                               waits: _,
                               writes: _,
                               nodes: _,
                               exit: _,
                               remarks: _,
                           }| ();
    const _: fn(Folder) = |x| match x {
        Folder::Temporary | Folder::Named(..) => (),
    };
    const _: fn(BadWish) = |BadWish { what: _, expected: _, found: _ }| ();
    const _: fn(Wishes) = |Wishes {
                               seed: _,
                               speed: _,
                               voters: _,
                               replicas: _,
                               version: _,
                               target_type: _,
                               fallback_types: _,
                               faults: _,
                               tls: _,
                               atom_pub: _,
                           }| ();
    const _: fn(Ec2Of) = |x| match x {
        Ec2Of::World(..) | Ec2Of::Foreign { .. } => (),
    };
    const _: fn(StageError) = |x| match x {
        StageError::Wish(..) | StageError::Ec2(..) | StageError::Instances(..) | StageError::Serve(..) => (),
    };
    const _: fn(Waits) = |Waits { unavoidable_seconds: _, gates_seconds: _, ratio: _ }| ();
}

mod sim_model {
    use esdb_rollout::sim::model::{
        AllStart, Direction, Ec2Fault, ExpectedRevision, Fault, Filter, NodeIx, NotHandled, ProposedEvent,
        Reachability, ReadOutcome, Record, StreamPage, StreamStart, WorldConfig, Write, WriteOutcome,
    };
    const _: fn(WorldConfig) = |WorldConfig {
                                    seed: _,
                                    voters: _,
                                    replicas: _,
                                    addresses: _,
                                    names: _,
                                    version: _,
                                    instance_type: _,
                                    offered_types: _,
                                    ec2_stop: _,
                                    ec2_start: _,
                                    boot: _,
                                    catch_up_bytes_per_second: _,
                                    load_bytes_per_second: _,
                                    initial_log_bytes: _,
                                    faults: _,
                                }| ();
    const _: fn(Fault) = |x| match x {
        Fault::StartFails { .. }
        | Fault::ResignationsIgnored { .. }
        | Fault::ResignedLeaderWinsAgain { .. }
        | Fault::ComesBackEmpty { .. }
        | Fault::StaysSilent { .. }
        | Fault::ExitsOnceAfterRejoining { .. }
        | Fault::Throttled { .. }
        | Fault::FallsBackToStopped { .. }
        | Fault::EveryStartFails { .. }
        | Fault::CallFails { .. }
        | Fault::CredentialsExpire { .. }
        | Fault::StopHangs { .. }
        | Fault::SomebodyStops { .. }
        | Fault::SomebodyChangesType { .. }
        | Fault::OthersFreeze { .. }
        | Fault::OthersVolumesHang { .. }
        | Fault::OthersVolumesCrawl { .. } => (),
    };
    const _: fn(Reachability) = |x| match x {
        Reachability::Refused | Reachability::Silent | Reachability::Answers => (),
    };
    const _: fn(Record) = |Record {
                               position: _,
                               size: _,
                               stream: _,
                               revision: _,
                               id: _,
                               event_type: _,
                               is_json: _,
                               data: _,
                               metadata: _,
                               created_ticks: _,
                           }| ();
    const _: fn(ProposedEvent) = |ProposedEvent { id: _, event_type: _, is_json: _, data: _, metadata: _ }| ();
    const _: fn(ExpectedRevision) = |x| match x {
        ExpectedRevision::Any
        | ExpectedRevision::NoStream
        | ExpectedRevision::StreamExists
        | ExpectedRevision::Exact(..) => (),
    };
    const _: fn(Write) = |x| match x {
        Write::Append(..) | Write::Delete | Write::Tombstone => (),
    };
    const _: fn(WriteOutcome) = |x| match x {
        WriteOutcome::Done { .. }
        | WriteOutcome::WrongExpectedVersion { .. }
        | WriteOutcome::StreamDeleted
        | WriteOutcome::TooLarge
        | WriteOutcome::NotHandled(..)
        | WriteOutcome::TimedOut(..) => (),
    };
    const _: fn(NotHandled) = |x| match x {
        NotHandled::NotReady | NotHandled::NotLeader(..) | NotHandled::NoLeaderInfo => (),
    };
    const _: fn(Direction) = |x| match x {
        Direction::Forwards | Direction::Backwards => (),
    };
    const _: fn(StreamStart) = |x| match x {
        StreamStart::Start | StreamStart::End | StreamStart::Revision(..) => (),
    };
    const _: fn(AllStart) = |x| match x {
        AllStart::Start | AllStart::End | AllStart::Position(..) => (),
    };
    const _: fn(Filter) = |x| match x {
        Filter::StreamPrefix(..) | Filter::StreamRegex(..) | Filter::TypePrefix(..) | Filter::TypeRegex(..) => (),
    };
    const _: fn(StreamPage) = |StreamPage { records: _, first: _, last: _ }| ();
    const _: fn(Ec2Fault) = |Ec2Fault { code: _, message: _ }| ();
}

mod sim_ports {
    use esdb_rollout::sim::ports::SimPorts;
}

#[cfg(feature = "projections")]
mod sim_projections {
    use esdb_rollout::sim::projections::{
        Catalog, CatalogError, Definition, EMIT_REFUSED, Emission, Emitted, Fault, Processed, Run, Script, Statistics,
        category_of,
    };
    const _: fn(CatalogError) = |x| match x {
        CatalogError::NotFound
        | CatalogError::Conflict
        | CatalogError::OperationFailed(..)
        | CatalogError::NotLoaded(..) => (),
    };
    const _: fn(Statistics) = |Statistics {
                                   name: _,
                                   status: _,
                                   reason: _,
                                   version: _,
                                   position: _,
                                   checkpoint: _,
                                   progress: _,
                                   partitions: _,
                                   processed: _,
                               }| ();
    const _: fn(Emission) = |Emission { id: _, event: _ }| ();
    const _: fn(Emitted) = |Emitted { stream: _, event_type: _, is_json: _, data: _, metadata: _, caused_by: _ }| ();
    const _: fn(Processed) = |Processed { emitted: _ }| ();
    const _: fn(Definition) = |Definition {
                                   all: _,
                                   category: _,
                                   streams: _,
                                   by_stream: _,
                                   custom: _,
                                   every_event: _,
                                   types: _,
                                   reorder: _,
                                   lag: _,
                                   links: _,
                                   result_stream: _,
                                   partition_result_pattern: _,
                                   outputs: _,
                                   deleted: _,
                                   bi_state: _,
                                   folds: _,
                               }| ();
}

#[cfg(feature = "esdb")]
mod sim_wire {
    use esdb_rollout::sim::wire::{
        ADMINS, Certificates, OPS, Options, Security, User, WireCluster, listens_at, serve, serve_nodes, serve_with,
    };
    const _: fn(Options) = |Options { security: _, atom_pub: _ }| ();
    const _: fn(User) = |User { name: _, password: _, groups: _ }| ();
}

#[cfg(feature = "esdb")]
mod sim_wire_proto {
    use esdb_rollout::sim::wire::proto::{gossip, operations, projections, server_features, streams};
}

mod sim_world {
    use esdb_rollout::sim::world::{
        AllPage, CompiledFilter, DELETED, EPOCH_SECONDS, Facts, InstanceFacts, REPLICATION_PORT, Random, Readable,
        SimWorld, StateChange, World, WriteId, WriteStart,
    };
    const _: fn(Readable) = |Readable { reachability: _, generation: _, state: _, committed: _ }| ();
    const _: fn(InstanceFacts) = |InstanceFacts {
                                      root_device: _,
                                      lifecycle: _,
                                      auto_scaling_group: _,
                                      hibernation: _,
                                      details: _,
                                      stop_protected: _,
                                      shutdown_behavior: _,
                                      events: _,
                                      volumes: _,
                                  }| ();
    const _: fn(Facts) = |Facts {
                              instances: _,
                              types: _,
                              not_offered: _,
                              denied: _,
                              denied_instances: _,
                              denied_types: _,
                              scavenges: _,
                          }| ();
    const _: fn(AllPage) = |AllPage { records: _, next: _, looked: _, last: _, end: _ }| ();
    const _: fn(WriteStart) = |x| match x {
        WriteStart::Now(..) | WriteStart::Pending(..) => (),
    };
}

/// Released, then removed by mistake, and restored.
mod restored {
    use std::collections::BTreeSet;
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    use esdb_rollout::codec::encode_admission;
    use esdb_rollout::domain::ids::{ClusterName, UpdateId};
    use esdb_rollout::domain::time::Moment;
    use esdb_rollout::lease::StoreTime;
    use esdb_rollout::ports::Expected;
    use esdb_rollout::update::event::{Admission, AdmissionEvent};
    use esdb_rollout::worker::{Limits, Queue, Waits};
    use esdb_rollout_rig::{Rig, quick_world};

    #[test]
    fn store_time_dates_an_earlier_event() {
        let (mut time, at) = (StoreTime::default(), |seconds| Moment(Duration::from_secs(seconds)));
        let written = |second| jiff::Timestamp::from_second(second).unwrap();
        time.written(written(30), at(1));
        time.acknowledged(at(6));
        assert_eq!(time.age(written(0), at(6)), Some(Duration::from_secs(35)));
        assert_eq!(time.silent_before(written(0)), Some(Duration::from_secs(30)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_update_that_is_put_aside_does_not_block_the_queue() {
        let rig = Rig::new(quick_world(1));
        let clusters = ["a", "b"].map(ClusterName::from);
        let [first, second] = [1, 2].map(|n| UpdateId(uuid::Uuid::from_u128(n)));
        for (cluster, update) in clusters.iter().zip([first, second]) {
            let admitted = AdmissionEvent::UpdateAdmitted(Admission { update });
            let event = encode_admission(cluster, &admitted, None, &rig.worker(0).writer, rig.clock.wall()).unwrap();
            rig.log.append(&cluster.admission_stream(), Expected::NoStream, vec![event]).await.unwrap();
        }
        let mut queue = Queue::default();
        queue.read(&*rig.log, &clusters).await.unwrap();
        assert!(queue.admitted_at(first).unwrap() < queue.admitted_at(second).unwrap());
        for (aside, expected) in [(true, Ok(())), (false, Err(Waits::Room { ahead: 1, limit: 1 }))] {
            assert!(queue.put_aside(first, aside));
            assert_eq!(queue.set_aside(), &BTreeSet::from_iter(aside.then_some(first)));
            let reads = queue.reads().load(Ordering::SeqCst);
            let may = queue.may_begin(&*rig.log, &*rig.clock, &clusters, Limits::default(), second, reads).await;
            assert_eq!(may.unwrap(), expected);
        }
    }
}
