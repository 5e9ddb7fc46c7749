//! The faults of the port to EC2 and Auto Scaling.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::{
    AttachedVolume, Group, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, TargetStates,
};
use esdb_rollout_core::domain::capacity::{Reservation, WantedPlace};
use esdb_rollout_core::domain::ec2::classify;
use esdb_rollout_core::domain::environment::{AwsAccount, CredentialsState, WRONG_ACCOUNT};
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType, UpdateId};
use esdb_rollout_core::domain::inspection::Snapshot;
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_core::ports::{CallClass, Done, Fleet, FleetError, Wanted, wrapper};
use tokio::time::{Instant, sleep};

use super::{CallFault, FaultyPorts, IN_FLIGHT, Mutation};
use crate::bugs::Bug;
use crate::groups::GroupChange;
use crate::invariants::{Checker, START};
use crate::preconditions::{CREDENTIALS_LAST, Hazard};
use crate::scenario::{EC2_CODES, FaultKind, Side, UNKNOWN_OUTCOME_CODES};

/// How long a read takes to time out if EC2 is unreachable.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The greatest age of a stale response.
const STALE_FOR: Duration = Duration::from_secs(10);

/// The name of a call in the EC2 API.
fn api_action(call: &Call) -> &'static str {
    match call {
        Call::StopInstance { .. } => "StopInstances",
        Call::ModifyType { .. } => "ModifyInstanceAttribute",
        Call::StartInstance { .. } => "StartInstances",
        Call::RebootInstance { .. } => "RebootInstances",
        Call::Tag { .. } => "CreateTags",
        Call::Untag { .. } => "DeleteTags",
        Call::SetPriority { .. } | Call::Resign { .. } => "not an EC2 call",
    }
}

/// The error code with which EC2 responds to a planned fault.
fn error_code(fault: FaultKind) -> &'static str {
    match fault {
        FaultKind::Capacity => "InsufficientInstanceCapacity",
        FaultKind::Unsettled => "IncorrectInstanceState",
        FaultKind::Unauthorized => "UnauthorizedOperation",
        FaultKind::Credentials => "RequestExpired",
        FaultKind::Permanent => "InvalidParameterValue",
        FaultKind::ErrorAfterEffect | FaultKind::ErrorWithoutEffect => "InternalError",
        _ => "RequestLimitExceeded",
    }
}

fn injected_error(action: &str, code: &str) -> FleetError {
    FleetError {
        call: action.into(),
        class: classify(code),
        code: code.into(),
        message: "injected fault".into(),
        request_id: None,
    }
}

/// Adds a response to those from which stale ones are taken, and drops those that are too old.
fn remember<T>(recent: &Mutex<Vec<(Instant, T)>>, response: T) {
    let mut recent = recent.lock().unwrap();
    recent.retain(|(at, _)| at.elapsed() <= STALE_FOR);
    recent.push((Instant::now(), response));
}

/// The oldest remembered response of at most this age.
fn oldest_within<T: Clone>(recent: &Mutex<Vec<(Instant, T)>>, age: Duration) -> T {
    let recent = recent.lock().unwrap();
    let (_, response) = recent.iter().find(|(at, _)| at.elapsed() <= age).expect("the current response was just added");
    response.clone()
}

impl FaultyPorts {
    /// Makes a mutating call with the scenario's faults, and without any injected bug.
    pub async fn fleet_call(&self, call: Call) -> Result<Done, FleetError> {
        let fleet = self.fleet.clone();
        let sent = call.clone();
        let shared = self.shared.clone();
        let effect = move || {
            let fleet = fleet.clone();
            let call = sent.clone();
            let shared = shared.clone();
            async move {
                match call {
                    Call::StopInstance { instance } => fleet.stop(&instance).await,
                    Call::ModifyType { instance, to } => fleet.modify_type(&instance, &to).await,
                    Call::StartInstance { instance } => fleet.start(&instance).await,
                    Call::RebootInstance { instance } => {
                        let done = fleet.reboot(&instance).await?;
                        shared.observe(|checker, world| checker.rebooted(world, &instance));
                        Ok(done)
                    }
                    Call::Tag { instance, value } => fleet.tag(&instance, &value).await,
                    Call::Untag { instance, value } => fleet.untag(&instance, &value).await,
                    Call::SetPriority { .. } | Call::Resign { .. } => Ok(Done { request_id: None }),
                }
            }
        };

        let refusal = |fault| Err(injected_error(api_action(&call), error_code(fault)));
        let draw_fault = |ports: &Self| {
            let fault = ports.draw_ec2_fault(&call);
            if !matches!(fault, CallFault::None) {
                ports.ec2_fails(Some(&call));
            }
            if matches!(fault, CallFault::Late(_) | CallFault::ResponseLost(..)) {
                ports.shared.cluster.with(|w| ports.shared.checker(|c| c.response_is_lost(w, &call)));
            }
            fault
        };

        let answer = self.mutating_call(Mutation::Call(call.clone()), effect, refusal, draw_fault).await;
        if answer.is_err() {
            self.ec2_fails(Some(&call));
        }
        answer
    }

    fn draw_ec2_fault(&self, call: &Call) -> CallFault<Result<Done, FleetError>> {
        let error = |code| injected_error(api_action(call), code);
        if self.process.is_cut(Side::Ec2) {
            return CallFault::Refused(Err(FleetError { class: CallClass::Unknown, ..error("Unreachable") }));
        }

        let is_start = matches!(call, Call::StartInstance { .. });
        if is_start && !self.may_start && self.shared.faulty.load(Ordering::SeqCst) {
            return CallFault::Refused(Err(FleetError { class: CallClass::Denied, ..error("UnauthorizedOperation") }));
        }

        if self.chance(|wire| wire.ec2_refused) {
            return CallFault::Refused(Err(error(self.draw_code(EC2_CODES))));
        }
        if let Some(after) = self.chance_of_delay(|wire| wire.ec2_response_lost, 1, 9000) {
            return CallFault::ResponseLost(Err(error(self.draw_code(UNKNOWN_OUTCOME_CODES))), after);
        }
        if let Some(after) = self.chance_of_delay(|wire| wire.ec2_late, 1, 9900) {
            return CallFault::Late(after);
        }
        CallFault::None
    }

    fn draw_code(&self, codes: &[&'static str]) -> &'static str {
        self.draw(|r| r.pick(codes)).expect("the list is not empty")
    }

    /// Changes a capacity reservation or an Auto Scaling group, with faults.
    pub async fn other_aws_call<F: Future<Output = Result<Done, FleetError>> + Send + 'static>(
        &self,
        what: String,
        check: impl FnOnce(&mut Checker, Duration),
        effect: impl FnOnce() -> F,
    ) -> Result<Done, FleetError> {
        let planned = self.before_action(&what).await;
        self.shared.observe(|checker, world| check(checker, world.now()));

        let fails = |code: &str| Err(injected_error("a call", code));
        if self.process.is_cut(Side::Ec2) {
            return self.deliver(fails("Unreachable")).await;
        }

        if self.chance(|wire| wire.ec2_refused) {
            let code = self.draw_code(EC2_CODES);
            self.shared.note(format_args!("refused: {what}"));
            return self.deliver(fails(code)).await;
        }

        let late = self.chance_of_delay(|wire| wire.ec2_late, 1, 9900);
        let late = if planned == Some(FaultKind::CrashDuring) { Some(IN_FLIGHT) } else { late };
        let effect = effect();
        let shared = self.shared.clone();
        let done = tokio::spawn(async move {
            if let Some(late) = late {
                sleep(late).await;
                shared.note(format_args!("arrives late: {what}"));
            }
            effect.await
        });

        if late.is_some() {
            self.crash_point(FaultKind::CrashDuring, planned).await;
            return std::future::pending().await;
        }

        let answer = done.await.expect("a call does not panic");
        self.crash_point(FaultKind::CrashAfter, planned).await;

        if self.chance(|wire| wire.ec2_response_lost) {
            return self.deliver(fails(self.draw_code(UNKNOWN_OUTCOME_CODES))).await;
        }
        self.deliver(answer).await
    }

    /// Reports to the checker that an EC2 request failed or had an unknown outcome.
    pub(super) fn ec2_fails(&self, call: Option<&Call>) {
        let now = self.shared.cluster.with(|w| w.now());
        self.shared.checker(|c| c.ec2_fails(now, call));
    }
}

impl wrapper::FleetWrapper for FaultyPorts {
    fn inner(&self) -> &dyn Fleet {
        &*self.fleet
    }

    async fn around<R: wrapper::Response>(&self, _: wrapper::Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.deliver(response.await).await
    }

    fn own_instance(&self) -> Option<&InstanceId> {
        if self.shared.bug == Some(Bug::StopsItsOwnMachine) { None } else { self.runs_on.as_ref() }
    }

    fn account(&self) -> AwsAccount {
        let hazard = Hazard::WrongAccount(self.process.slot());
        let is_wrong = self.shared.noticed_since(hazard, Bug::IgnoresTheAccount).is_some();
        let found = if is_wrong { "2" } else { "1" };
        AwsAccount { configured: Some("1".into()), found: Some(found.into()) }
    }

    fn credentials_state(&self) -> CredentialsState {
        let remedy = "log in again".to_owned();
        if self.shared.noticed_since(Hazard::RenewalFails, Bug::OverlooksAFailedRenewal).is_some() {
            return CredentialsState::RenewalFails { cause: "injected fault".into(), remedy };
        }
        if let Some(since) = self.shared.noticed_since(Hazard::CredentialsCached, Bug::OverlooksTheExpiry) {
            return CredentialsState::Cached { at: START + since + CREDENTIALS_LAST, remedy };
        }
        match self.shared.noticed_since(Hazard::CredentialsExpire, Bug::OverlooksTheExpiry) {
            Some(since) => CredentialsState::Expiring { at: START + since + CREDENTIALS_LAST, remedy },
            None => CredentialsState::NoKnownEnd,
        }
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let failure = |code| injected_error("DescribeInstances", code);
        if self.process.is_cut(Side::Ec2) {
            sleep(READ_TIMEOUT).await;
            return Err(FleetError { class: CallClass::Unknown, ..failure("Timeout") });
        }

        if self.chance(|wire| wire.describe_fails) {
            self.ec2_fails(None);
            return Err(failure(self.draw_code(&["RequestLimitExceeded", "InternalError", "UnauthorizedOperation"])));
        }

        let mut answer = self.fleet.describe(ids).await.inspect_err(|_| self.ec2_fails(None))?;
        self.shared.checker(|c| answer.extend(c.replaced_instances().filter(|old| ids.contains(&old.id)).cloned()));
        if self.shared.checker(|c| c.forgets_terminated) {
            answer.retain(|instance| instance.state != InstanceState::Terminated);
        }
        if let Some(bug) = self.shared.bug {
            bug.describe(self, &mut answer);
        }

        let stale_age = self.chance_of_delay(|wire| wire.describe_stale, 0, STALE_FOR.as_millis() as u64);
        remember(&self.described, answer.clone());
        if let Some(age) = stale_age {
            self.ec2_fails(None);
            answer = oldest_within(&self.described, age);
        }

        if self.chance(|wire| wire.describe_misses) && !answer.is_empty() {
            let at = self.draw(|r| r.below(answer.len() as u64)) as usize;
            answer.remove(at);
            self.ec2_fails(None);
        }
        Ok(self.deliver(answer).await)
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let mut answer = self.fleet.find(wanted).await;
        // The guard finds stopped nodes with this call, and cannot start one while EC2 refuses its credentials.
        if answer.as_ref().is_err_and(|error| error.class == CallClass::Unauthenticated) {
            self.ec2_fails(None);
        }

        if let Some(message) = Fleet::account(self).mismatch() {
            answer = Err(FleetError {
                call: "DescribeInstances".into(),
                class: classify(WRONG_ACCOUNT),
                code: WRONG_ACCOUNT.into(),
                message,
                request_id: None,
            });
        }

        if let (Some(bug), Ok(found)) = (self.shared.bug, &mut answer) {
            bug.describe(self, found);
        }
        self.deliver(answer).await
    }

    async fn client_tokens(&self, ids: &[InstanceId]) -> Result<BTreeMap<InstanceId, String>, FleetError> {
        if self.shared.bug == Some(Bug::OverlooksTheClientToken) {
            return Ok(BTreeMap::new());
        }
        self.deliver(self.fleet.client_tokens(ids).await).await
    }

    async fn stop(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let call = Call::StopInstance { instance: id.clone() };
        match self.shared.bug {
            Some(bug) => bug.stop(self, call).await,
            None => self.fleet_call(call).await,
        }
    }

    async fn modify_type(&self, id: &InstanceId, to: &InstanceType) -> Result<Done, FleetError> {
        self.fleet_call(Call::ModifyType { instance: id.clone(), to: to.clone() }).await
    }

    async fn start(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let call = Call::StartInstance { instance: id.clone() };
        match self.shared.bug {
            Some(bug) if bug.forgets(&call) => Ok(Done { request_id: None }),
            Some(_) | None => self.fleet_call(call).await,
        }
    }

    async fn reboot(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let call = Call::RebootInstance { instance: id.clone() };
        if let Some(bug) = self.shared.bug {
            bug.repeat_reboot(self, &call);
        }
        self.fleet_call(call).await
    }

    async fn tag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        self.fleet_call(Call::Tag { instance: id.clone(), value: value.to_owned() }).await
    }

    async fn untag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        let call = Call::Untag { instance: id.clone(), value: value.to_owned() };
        match self.shared.bug {
            Some(bug) if bug.forgets(&call) => Ok(Done { request_id: None }),
            Some(_) | None => self.fleet_call(call).await,
        }
    }

    async fn reserve(&self, place: &WantedPlace) -> Result<Done, FleetError> {
        let fleet = self.fleet.clone();
        let place = place.clone();
        let what = format!("reserve capacity for {} as {}", place.instance, place.instance_type);
        let me = self.process.incarnation;
        let tag = place.tag.clone();
        let shared = self.shared.clone();
        let effect = || async move {
            let answer = fleet.reserve(&place).await;
            // Let the checker see the new reservation.
            shared.observe(|_, _| ());
            answer
        };
        self.other_aws_call(what, |checker, now| checker.reserves(now, me, &tag), effect).await
    }

    async fn reserved(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        if self.process.is_cut(Side::Ec2) || self.chance(|wire| wire.describe_fails) {
            let error = FleetError {
                call: "DescribeCapacityReservations".into(),
                class: CallClass::Unknown,
                code: "InternalError".into(),
                message: "no".into(),
                request_id: None,
            };
            return self.deliver(Err(error)).await;
        }

        let mut answer = self.fleet.reserved(update).await?;
        if let Some(bug) = self.shared.bug {
            bug.reserved(self, &mut answer);
        }

        let stale_age = self.chance_of_delay(|wire| wire.describe_stale, 0, STALE_FOR.as_millis() as u64);
        remember(&self.reserved, answer);
        let answer = oldest_within(&self.reserved, stale_age.unwrap_or_default());
        self.deliver(Ok(answer)).await
    }

    async fn cancel_reservation(&self, id: &str) -> Result<Done, FleetError> {
        if self.shared.bug == Some(Bug::ForgetsTheReservation) {
            return Ok(Done { request_id: None });
        }

        let fleet = self.fleet.clone();
        let id = id.to_owned();
        let me = self.process.incarnation;
        self.other_aws_call(
            format!("cancel {id}"),
            |checker, now| checker.releases(now, me),
            || async move { fleet.cancel_reservation(&id).await },
        )
        .await
    }

    async fn describe_group(&self, group: &str) -> Result<Option<Group>, FleetError> {
        let mut found = self.group_read(self.fleet.describe_group(group)).await?;
        if let Some((bug, group)) = self.shared.bug.zip(found.as_mut()) {
            bug.describe_group(self, group);
        }
        Ok(found)
    }

    async fn suspend_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.group_call(GroupChange::Suspend, group, processes).await
    }

    async fn resume_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.group_call(GroupChange::Resume, group, processes).await
    }

    async fn target_states(&self, balancer: &LoadBalancer) -> Result<TargetStates, FleetError> {
        self.group_read(self.fleet.target_states(balancer)).await
    }

    async fn instance_refreshes(&self, group: &str) -> Result<Vec<InstanceRefresh>, FleetError> {
        self.group_read(self.fleet.instance_refreshes(group)).await
    }

    async fn scheduled_actions(&self, group: &str) -> Result<Vec<ScheduledAction>, FleetError> {
        self.group_read(self.fleet.scheduled_actions(group)).await
    }

    async fn launch_type(&self, source: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        self.group_read(self.fleet.launch_type(source)).await
    }

    async fn status_checks(&self, ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        self.group_read(self.fleet.status_checks(ids)).await
    }

    async fn attached_volumes(&self, ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        self.group_read(self.fleet.attached_volumes(ids)).await
    }

    async fn snapshots(&self, volumes: &[String]) -> Result<Vec<Snapshot>, FleetError> {
        if self.shared.bug == Some(Bug::InventsABackup) {
            let invent = |volume: &String| Snapshot { volume: volume.clone(), started_at: START, is_completed: true };
            return Ok(volumes.iter().map(invent).collect());
        }
        self.group_read(self.fleet.snapshots(volumes)).await
    }
}
