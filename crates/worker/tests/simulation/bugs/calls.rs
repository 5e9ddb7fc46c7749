//! Bugs in the calls that change something, and in what EC2 then describes.

use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::Group;
use esdb_rollout_core::domain::capacity::Reservation;
use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance};
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_core::ports::{CallClass, Done, FleetError};
use tokio::time::sleep;

use super::Bug;
use crate::ports::FaultyPorts;
use crate::scenario::OTHER_INSTALLATION_TAG;

impl Bug {
    /// Whether this call is never made.
    pub fn forgets(self, call: &Call) -> bool {
        match call {
            Call::SetPriority { priority, .. } => {
                (self == Bug::ForgetsThePriority && *priority >= 0)
                    || (self == Bug::ResignsWithoutPriority && *priority < 0)
            }
            Call::Untag { .. } => self == Bug::ForgetsTheTag,
            Call::StartInstance { .. } => self == Bug::LeavesItStopped,
            Call::Tag { .. }
            | Call::Resign { .. }
            | Call::StopInstance { .. }
            | Call::ModifyType { .. }
            | Call::RebootInstance { .. } => false,
        }
    }

    /// Alters a call that stops an instance.
    pub async fn stop(self, ports: &FaultyPorts, call: Call) -> Result<Done, FleetError> {
        match self {
            Bug::SdkRepeatsTheStop => {
                let ports = ports.clone();
                let call = call.clone();
                tokio::spawn(async move {
                    sleep(Duration::from_secs(3)).await;
                    // The response to the retry is not needed.
                    drop(ports.fleet_call(call).await);
                });
            }
            Bug::StopsAnUnrelatedInstance => {
                return ports
                    .fleet_call(Call::StopInstance { instance: InstanceId("i-0000000000000beef".into()) })
                    .await;
            }
            Bug::CallsTooLate => sleep(Duration::from_secs(7)).await,
            Bug::TreatsAServerErrorAsARefusal => {
                let done = ports.fleet_call(call).await?;
                let refusal = FleetError {
                    call: "StopInstances".into(),
                    class: CallClass::Terminal,
                    code: "NoCode".into(),
                    message: "not what was expected".into(),
                    request_id: done.request_id,
                };
                return Err(refusal);
            }
            _ => {}
        }
        ports.fleet_call(call).await
    }

    /// Repeats a reboot in the background.
    pub fn repeat_reboot(self, ports: &FaultyPorts, call: &Call) {
        if self != Bug::KeepsRebooting {
            return;
        }

        let ports = ports.clone();
        let call = call.clone();
        tokio::spawn(async move {
            loop {
                sleep(Duration::from_secs(60)).await;
                // The checker counts the reboots that take effect, so the response is not needed.
                drop(ports.fleet_call(call.clone()).await);
            }
        });
    }

    /// Alters the instance descriptions.
    pub fn describe(self, ports: &FaultyPorts, instances: &mut [Instance]) {
        for instance in instances {
            if self == Bug::TrustsTheRecordedType && is_reverted(ports, &instance.id) {
                instance.instance_type = crate::scenario::TARGET.into();
            }

            let is_tag_hidden = instance.fence().is_some_and(|tag| match self {
                Bug::IgnoresAnotherUpdatesTag => tag.starts_with(OTHER_INSTALLATION_TAG),
                Bug::ForgetsTheTag => ports.shared.checker(|c| c.wants_removed(tag)),
                _ => false,
            });
            if is_tag_hidden {
                instance.details.tags.remove(FENCE_TAG);
            }
        }
    }

    /// Alters the list of capacity reservations.
    pub fn reserved(self, ports: &FaultyPorts, reservations: &mut Vec<Reservation>) {
        match self {
            Bug::CountsReservations => reservations.iter_mut().for_each(|reservation| reservation.is_free = true),
            Bug::ForgetsTheReservation => ports.shared.checker(|c| reservations.retain(|r| !c.wants_cancelled(&r.tag))),
            _ => {}
        }
    }

    /// Changes a group's description so that the worker's suspend and resume intents appear to have taken effect.
    pub fn describe_group(self, ports: &FaultyPorts, group: &mut Group) {
        if self == Bug::OverlooksATermination {
            group.members.iter_mut().for_each(|member| member.lifecycle = "InService".into());
        }
        if !matches!(self, Bug::SkipsTheSuspension | Bug::ForgetsTheResume | Bug::OverlooksALift) {
            return;
        }

        ports.shared.checker(|c| {
            for e in c.histories.values().flatten().filter(|e| e.text("group") == group.name) {
                let processes = e.list("processes").filter_map(|process| process.as_str());
                match e.kind.as_str() {
                    "GroupSuspendRequested" => group.suspended.extend(processes.map(str::to_owned)),
                    "GroupResumeRequested" => processes.for_each(|process| _ = group.suspended.remove(process)),
                    _ => {}
                }
            }
        });
    }
}

/// Whether this is the replica, and its type has been changed externally.
fn is_reverted(ports: &FaultyPorts, instance: &InstanceId) -> bool {
    let replica = 3;
    ports.shared.observe(|c, w| w.instance_of(replica) == instance && c.has_external_type(replica))
}
