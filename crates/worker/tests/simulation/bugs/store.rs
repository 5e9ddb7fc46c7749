//! Bugs in what a worker reads from the event store, and appends to it.

use std::time::Duration;

use esdb_rollout_core::codec::HEARTBEAT;
use esdb_rollout_core::codec::access::with_lock;
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::ports::{AppendError, Appended, Expected, NewEvent, StoredEvent};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use super::Bug;
use crate::bookings::{FORGOTTEN_FOR, IN_AN_EMERGENCY, is_forgotten};
use crate::invariants::{FREEZES, START};
use crate::ports::FaultyPorts;

impl Bug {
    /// Alters an event that a worker reads.
    pub fn reads(self, event: &mut StoredEvent) {
        match (self, event.event_type.as_str()) {
            (Bug::OverwritesALaterResize, "UpdateRequested") if event.data["by"] == IN_AN_EMERGENCY => {
                event.position = None;
                event.created = START;
            }
            (Bug::RunsARepeatedBooking, "UpdateRequested") => {
                event.data["nodeTimeoutSeconds"] = json!(600 + event.id.as_u128() % 1000);
            }
            (Bug::OverlooksTheConsole, "UpdateRequested") => event.metadata = Value::Null,
            (Bug::VoidsPlannedBookings, "UpdateReleased") => event.data["summary"]["planned"] = json!(false),
            (Bug::RunsAForgottenRequest, _) if is_forgotten(event) => event.created += FORGOTTEN_FOR,
            (Bug::ForgetsTheWaitingRequests, "IndexMarked") => event.data["nextEntry"] = json!(1000),
            (Bug::OverwritesALaterResize, "UpdateReleased") => event.data["summary"] = Value::Null,
            (_, "UpdateRequested") => self.reads_request(&mut event.data),
            (Bug::OverlooksAnotherName, "UpdatePlanned") if crate::other_name::owns(event.stream.as_str()) => {
                event.data["members"] = json!([]);
            }
            (Bug::ActsWhilePaused, "PauseRequested") => event.data = json!("not understood"),
            (Bug::IgnoresTheCancellation, "CancelRequested") => event.data = json!("not understood"),
            (Bug::RefusesItsOwnAdvice, "ApprovalGranted") => event.data["answers"] = json!(0),
            (Bug::ForgetsTheRollback, "RollbackRequested") => event.event_type = "CancelRequested".into(),
            (Bug::AdoptsNoGroup, "GroupLeftSuspended") => event.data["successor"] = json!(null),
            // A worker does not read back the events that it has appended to its own update.
            (Bug::ForgetsTheDataLoss | Bug::ForgetsTheDoubt, "CaughtUp") => {
                event.data["dataKept"]["kept"] = json!("yes")
            }
            (Bug::ForgetsTheUnseenReboot, "TaskEnded") if event.data["restartPending"].is_object() => {
                event.data["restartPending"]["onTimeout"] = json!("continue");
            }
            _ => {}
        }
    }

    /// Alters the data of an `UpdateRequested` that a worker reads.
    fn reads_request(self, request: &mut Value) {
        match self {
            Bug::DoesNotWaitForTheApproval => remove_option(request, "gates"),
            Bug::BeginsOutsideTheWindow => remove_option(request, "window"),
            Bug::AdmitsABookingEarly => remove_option(request, "notBefore"),
            Bug::IgnoresTheStartLimit if request.get("startWithinSeconds").is_some() => {
                request["startWithinSeconds"] = json!(1_000_000);
            }
            Bug::OverwritesADeletedResize => remove_option(request, "rollbackOf"),
            Bug::DoesNotHold => remove_option(request, "onFailure"),
            Bug::IgnoresTheDwellTime => remove_option(request, "dwellSeconds"),
            Bug::IgnoresTheWriteGap => remove_option(request, "probe"),
            Bug::SkipsTheCanary => {
                remove_option(request, "canary");
                remove_option(request, "strategy");
            }
            Bug::ShortensTheCanary => request["canary"]["seconds"] = json!(5),
            Bug::KeepsResigning | Bug::SkipsTheFirstWrite => request["rollbackOf"] = json!(Uuid::max()),
            // A rollback has neither gate.
            Bug::OverlooksAFailedReplica | Bug::StopsAStartingVoter => {
                request["rollbackOf"] = json!(Uuid::from_u128(1));
            }
            _ => {}
        }
    }

    /// Alters the last event of a stream. A worker's own heartbeats stay unchanged, because it appends after them.
    pub fn reads_last(self, ports: &FaultyPorts, stream: &StreamName, event: &mut StoredEvent) {
        if self == Bug::IgnoresTheFreeze && stream.as_str() == FREEZES {
            event.event_type = "ClusterThawed".into();
        }
        if self == Bug::RecreatesWithoutALock && event.data["$tb"].is_u64() {
            event.data = with_lock(&event.data);
        }

        let own_stream = format!("updateWorker-w{}", ports.process.slot() + 1);
        let is_other_heartbeat = stream.as_str().starts_with("updateWorker-") && stream.as_str() != own_stream;
        if self == Bug::NeverTakesOver && is_other_heartbeat {
            // A revision that keeps growing looks like new heartbeats.
            event.revision = Revision(ports.shared.cluster.with(|w| w.now()).as_millis() as u64);
        }
    }

    /// Alters an event that the session of an `apply` reads.
    pub fn session_reads(self, event: &mut StoredEvent) {
        if self == Bug::LiftsAnOperatorsPause && ["PauseRequested", "UpdatePaused"].contains(&&*event.event_type) {
            event.data["by"] = json!("apply");
        }
        if self == Bug::SucceedsBeforeTheCleanup && event.event_type == "UpdatePlanned" {
            event.data["hooks"] = json!({});
        }
    }

    /// A new heartbeat of the second worker, which the session of an `apply` believes that it has read.
    pub fn invents_heartbeat(self, ports: &FaultyPorts, stream: &StreamName) -> Option<StoredEvent> {
        if self != Bug::FollowsADeadWorker || !ports.process.is_session || stream.as_str() != "updateWorker-w2" {
            return None;
        }

        Some(StoredEvent {
            stream: stream.clone(),
            revision: Revision(ports.shared.cluster.with(|w| w.now()).as_millis() as u64),
            position: None,
            id: Uuid::nil(),
            event_type: HEARTBEAT.into(),
            data: json!({ "worker": "w2", "incarnation": Uuid::nil(), "clusters": ["prod"], "toolVersion": "" }),
            metadata: json!({}),
            is_json: true,
            created: jiff::Timestamp::MAX,
        })
    }

    /// Whether an intent of this type is appended only after its call.
    fn delays(self, kind: &str) -> bool {
        if self == Bug::RunsAHookUnrecorded { kind == "HookStarted" } else { kind.ends_with("StopRequested") }
    }

    /// Alters or withholds an append.
    pub async fn append(
        self,
        ports: &FaultyPorts,
        stream: &StreamName,
        expected: Expected,
        mut events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        match self {
            Bug::AppendsAfterActing | Bug::RunsAHookUnrecorded
                if events.len() == 1 && self.delays(&events[0].event_type) =>
            {
                return Ok(acknowledge_before_appending(ports.clone(), stream.clone(), expected, events));
            }
            Bug::RandomIds => {
                for (i, event) in events.iter_mut().enumerate() {
                    let scrambled = event.id.as_u128().rotate_left(7) ^ i as u128;
                    event.id = Uuid::new_v5(&Uuid::NAMESPACE_URL, &scrambled.to_be_bytes());
                }
            }
            Bug::OverlooksAnUnplannedVoter => {
                for not_running in events.iter_mut().filter_map(|event| event.data.get_mut("notRunning")) {
                    *not_running = json!([]);
                }
            }
            Bug::OmitsBackticks => {
                for remedy in events.iter_mut().filter_map(|event| event.data.get_mut("remedy")) {
                    *remedy = json!(remedy.as_str().map(|text| text.replace('`', "")));
                }
            }
            Bug::IdsWithoutIncarnation => {
                for (i, event) in events.iter_mut().enumerate() {
                    let text = format!("{stream} {expected:?} {i} {}", event.event_type);
                    let id = Uuid::new_v5(&Uuid::NAMESPACE_URL, text.as_bytes());
                    // A product with this bug would recognise its own id when it reads the event back. To imitate that,
                    // reads translate the substituted id back to the original.
                    ports.own_ids.lock().unwrap().insert(id, event.id);
                    event.id = id;
                }
            }
            Bug::ForgetsTheEnd if events.iter().any(|event| event.event_type == "UpdateCompleted") => {
                return Err(AppendError::Unavailable { stream: stream.clone(), found: "no response".into() });
            }
            Bug::NeverParks if events.iter().any(|event| event.event_type == "UpdateParked") => {
                return Err(AppendError::Unavailable { stream: stream.clone(), found: "no response".into() });
            }
            Bug::RecordsEveryPoll if events.len() == 1 && events[0].event_type == "StepDelayed" => {
                tokio::spawn(keep_appending(ports.clone(), stream.clone(), events[0].clone()));
            }
            Bug::ReleasesEarly if events.iter().any(|event| event.event_type == "NodeSelected") => {
                release_cluster(ports, stream).await;
            }
            _ => {}
        }
        ports.append_without_bug(stream, expected, events).await
    }
}

fn remove_option(request: &mut Value, key: &str) {
    if let Some(options) = request.as_object_mut() {
        options.remove(key);
    }
}

/// Acknowledges one event immediately, and appends it a second later.
fn acknowledge_before_appending(
    ports: FaultyPorts,
    stream: StreamName,
    expected: Expected,
    events: Vec<NewEvent>,
) -> Appended {
    tokio::spawn(async move {
        sleep(Duration::from_secs(1)).await;
        // The caller already has its acknowledgement, so the result is not needed.
        drop(ports.append_without_bug(&stream, expected, events).await);
    });

    let last = match expected {
        Expected::NoStream => Revision(0),
        Expected::Exact(revision) => revision.next(),
    };
    Appended { last }
}

/// Appends 400 copies of an event, about ten each second.
async fn keep_appending(ports: FaultyPorts, stream: StreamName, mut event: NewEvent) {
    for copy in 0..400 {
        sleep(Duration::from_millis(100)).await;
        event.id = Uuid::new_v5(&event.id, &[copy as u8]);
        if let Ok(Some(last)) = ports.log.read_last(&stream).await {
            // A failure does not matter, because the next append follows soon.
            drop(ports.log.append(&stream, Expected::Exact(last.revision), vec![event.clone()]).await);
        }
    }
}

/// Records that the update with this stream has released the cluster, if an update holds it.
async fn release_cluster(ports: &FaultyPorts, stream: &StreamName) {
    let admissions = StreamName::from("updatedCluster-prod");
    let Ok(Some(last)) = ports.log.read_last(&admissions).await else { return };
    if last.event_type != "UpdateAdmitted" {
        return;
    }

    let update = stream.as_str().trim_start_matches("clusterUpdate-");
    let event = NewEvent {
        id: Uuid::new_v5(&Uuid::NAMESPACE_URL, update.as_bytes()),
        event_type: "UpdateReleased".into(),
        data: json!({ "update": update }),
        metadata: json!({}),
    };
    // The result is not needed, because the checker reads the committed events itself.
    drop(ports.log.append(&admissions, Expected::Exact(last.revision), vec![event]).await);
}
