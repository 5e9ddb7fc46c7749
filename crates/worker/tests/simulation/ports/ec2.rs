//! The faults of the port to EC2 and Auto Scaling.

use std::collections::BTreeMap;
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
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::ports::{CallClass, Done, Fleet, FleetError, Wanted, wrapper};
use esdb_rollout_core::update::action::Call;
use tokio::time::{Instant, sleep};

use super::{CallFault, FaultyPorts, IN_FLIGHT, Mutation};
use crate::bugs::Bug;
use crate::invariants::{Checker, START};
use crate::preconditions::{CREDENTIALS_LAST, Hazard};
use crate::scenario::{EC2_CODES, FaultKind, Side, UNKNOWN_OUTCOME_CODES};

impl FaultyPorts {
    /// Makes a mutating call with the scenario's faults, and without any injected bug.
    pub async fn fleet_call(&self, call: Call) -> Result<Done, FleetError> {
        let fleet = self.fleet.clone();
        let name = match &call {
            Call::StopInstance { .. } => "StopInstances",
            Call::ModifyType { .. } => "ModifyInstanceAttribute",
            Call::StartInstance { .. } => "StartInstances",
            Call::RebootInstance { .. } => "RebootInstances",
            Call::Tag { .. } => "CreateTags",
            Call::Untag { .. } => "DeleteTags",
            Call::SetPriority { .. } | Call::Resign { .. } => "not an EC2 call",
        };

        let again = call.clone();
        let shared = self.shared.clone();
        let effect = move || {
            let fleet = fleet.clone();
            let call = again.clone();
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

        let error = |code: &str, class: CallClass| {
            let message = "injected fault".into();
            Err(FleetError { call: name.into(), class, code: code.into(), message, request_id: None })
        };

        let refusal = |wrong| {
            let code = match wrong {
                FaultKind::Capacity => "InsufficientInstanceCapacity",
                FaultKind::Unsettled => "IncorrectInstanceState",
                FaultKind::Unauthorized => "UnauthorizedOperation",
                FaultKind::Credentials => "RequestExpired",
                FaultKind::Permanent => "InvalidParameterValue",
                FaultKind::ErrorAfterEffect | FaultKind::ErrorWithoutEffect => "InternalError",
                _ => "RequestLimitExceeded",
            };
            error(code, classify(code))
        };

        let is_start = matches!(call, Call::StartInstance { .. });
        let fault = |ports: &Self| {
            if ports.life.is_cut(Side::Ec2) {
                return CallFault::Refused(error("Unreachable", CallClass::Unknown));
            }
            if is_start && !ports.may_start && ports.shared.faulty.load(Ordering::SeqCst) {
                return CallFault::Refused(error("UnauthorizedOperation", CallClass::Denied));
            }
            if ports.chance(|w| w.ec2_refused) {
                let code = ports.draw(|r| r.pick(EC2_CODES)).expect("the list is not empty");
                return CallFault::Refused(error(code, classify(code)));
            }
            if ports.chance(|w| w.ec2_response_lost) {
                let after = ports.draw(|r| r.millis(1, 9000));
                let code = ports.draw(|r| r.pick(UNKNOWN_OUTCOME_CODES)).expect("the list is not empty");
                return CallFault::ResponseLost(error(code, classify(code)), after);
            }
            if ports.chance(|w| w.ec2_late) {
                return CallFault::Late(ports.draw(|r| r.millis(1, 9900)));
            }
            CallFault::None
        };

        let what = call.clone();
        let answer = self
            .calls(Mutation::Call(call), effect, refusal, |ports| {
                let fault = fault(ports);
                if !matches!(fault, CallFault::None) {
                    ports.ec2_fails(Some(&what));
                }
                if matches!(fault, CallFault::Late(_) | CallFault::ResponseLost(..)) {
                    ports.shared.cluster.with(|w| ports.shared.checker(|c| c.response_is_lost(w, &what)));
                }
                fault
            })
            .await;

        if answer.is_err() {
            self.ec2_fails(Some(&what));
        }
        answer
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

        let fails = |code: &str| {
            Err(FleetError {
                call: "a call".into(),
                class: classify(code),
                code: code.into(),
                message: "injected fault".into(),
                request_id: None,
            })
        };

        if self.life.is_cut(Side::Ec2) {
            return self.deliver(fails("Unreachable")).await;
        }

        if self.chance(|w| w.ec2_refused) {
            let code = self.draw(|r| r.pick(EC2_CODES)).expect("the list is not empty");
            self.shared.note(format_args!("refused: {what}"));
            return self.deliver(fails(code)).await;
        }

        let late = self.chance(|w| w.ec2_late).then(|| self.draw(|r| r.millis(1, 9900)));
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
        let is_lost = self.chance(|w| w.ec2_response_lost);
        let lost = || fails(self.draw(|r| r.pick(UNKNOWN_OUTCOME_CODES)).expect("the list is not empty"));
        self.deliver(if is_lost { lost() } else { answer }).await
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
        let wrong = self.shared.noticed_since(Hazard::WrongAccount(self.life.slot()), Bug::IgnoresTheAccount);
        AwsAccount { configured: Some("1".into()), found: Some(wrong.map_or("1", |_| "2").into()) }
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
        let failure = |code: &str| FleetError {
            call: "DescribeInstances".into(),
            class: classify(code),
            code: code.into(),
            message: "injected fault".into(),
            request_id: None,
        };
        if self.life.is_cut(Side::Ec2) {
            sleep(Duration::from_secs(10)).await;
            return Err(FleetError { class: CallClass::Unknown, ..failure("Timeout") });
        }

        if self.chance(|w| w.describe_fails) {
            self.ec2_fails(None);
            let code = self.draw(|r| r.pick(&["RequestLimitExceeded", "InternalError", "UnauthorizedOperation"]));
            return Err(failure(code.expect("the list is not empty")));
        }

        let mut answer = self.fleet.describe(ids).await.inspect_err(|_| self.ec2_fails(None))?;
        self.shared.checker(|c| answer.extend(c.replaced_instances().filter(|old| ids.contains(&old.id)).cloned()));
        if let Some(bug) = self.shared.bug {
            bug.describe(self, &mut answer);
        }

        let now = Instant::now();
        let stale = self.chance(|w| w.describe_stale).then(|| self.draw(|r| r.millis(0, 10_000)));
        if stale.is_some() {
            self.ec2_fails(None);
        }

        {
            let mut kept = self.described.lock().unwrap();
            kept.retain(|(at, _)| now.duration_since(*at) <= Duration::from_secs(10));
            kept.push((now, answer.clone()));
            if let Some(age) = stale
                && let Some((_, old)) = kept.iter().find(|(at, _)| now.duration_since(*at) <= age)
            {
                answer.clone_from(old);
            }
        }

        if self.chance(|w| w.describe_misses) && !answer.is_empty() {
            let at = self.draw(|r| r.below(answer.len() as u64)) as usize;
            answer.remove(at);
            self.ec2_fails(None);
        }
        Ok(self.deliver(answer).await)
    }

    async fn find(&self, w: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let mut answer = self.fleet.find(w).await;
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
        let me = self.life.incarnation;
        let tag = place.tag.clone();
        let shared = self.shared.clone();
        let effect = || async move {
            let answer = fleet.reserve(&place).await;
            shared.observe(|_, _| ());
            answer
        };
        self.other_aws_call(what, |checker, now| checker.reserves(now, me, &tag), effect).await
    }

    async fn reserved(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        let fails = self.life.is_cut(Side::Ec2) || self.chance(|w| w.describe_fails);
        if fails {
            return self
                .deliver(Err(FleetError {
                    call: "DescribeCapacityReservations".into(),
                    class: CallClass::Unknown,
                    code: "InternalError".into(),
                    message: "no".into(),
                    request_id: None,
                }))
                .await;
        }

        let mut answer = self.fleet.reserved(update).await?;
        if let Some(bug) = self.shared.bug {
            bug.reserved(self, &mut answer);
        }

        let now = Instant::now();
        let is_stale = self.chance(|w| w.describe_stale);
        let age = if is_stale { self.draw(|r| r.millis(0, 10_000)) } else { Duration::ZERO };
        let then = {
            let mut kept = self.reserved.lock().unwrap();
            kept.retain(|(at, _)| now.duration_since(*at) <= Duration::from_secs(10));
            kept.push((now, answer));
            kept.iter().find(|(at, _)| now.duration_since(*at) <= age).map(|(_, there)| there.clone())
        };
        self.deliver(Ok(then.expect("the current list was just added"))).await
    }

    async fn cancel_reservation(&self, id: &str) -> Result<Done, FleetError> {
        if self.shared.bug == Some(Bug::ForgetsTheReservation) {
            return Ok(Done { request_id: None });
        }

        let fleet = self.fleet.clone();
        let id = id.to_owned();
        let me = self.life.incarnation;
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
        self.group_call(true, group, processes).await
    }

    async fn resume_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.group_call(false, group, processes).await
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
}
