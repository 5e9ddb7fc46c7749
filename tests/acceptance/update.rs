//! Requests and follows an update as any other client of the event store would.

use anyhow::{Context, Result, bail, ensure};
use eventstore::{AppendToStreamOptions, EventData, ExpectedRevision, GetStateProjectionOptions, ProjectionClient};
use serde_json::{Value, json};
use tokio::process::Child;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::database::authenticated;
use crate::load::random_id;
use crate::program::Program;
use crate::report::progress;
use crate::wait::{MINUTE, SECOND, eventually, within};

pub struct Update {
    pub id: Uuid,
    /// The number of its events that were already examined.
    examined: usize,
}

impl From<Uuid> for Update {
    fn from(id: Uuid) -> Self {
        Self { id, examined: 0 }
    }
}

fn stream(update: Uuid) -> String {
    format!("clusterUpdate-{update}")
}

pub async fn request(cluster: &Cluster, target_type: &str) -> Result<Update> {
    let request = json!({ "cluster": cluster.name, "targetInstanceType": target_type, "by": "acceptance" });
    // Otherwise the update waits until the voters have been up for five minutes.
    let waiver = json!({ "check": "voterRestarted", "answers": 0, "by": "acceptance", "why": "a new cluster" });
    let events = vec![
        EventData::json("UpdateRequested", &request)?.id(random_id()),
        EventData::json("CheckWaived", &waiver)?.id(random_id()),
    ];

    let update = random_id();
    let store = &cluster.store;
    let options = authenticated!(store, AppendToStreamOptions::default().expected_revision(ExpectedRevision::NoStream));
    let append = async || -> Result<()> {
        store.client()?.append_to_stream(stream(update), &options, events.clone()).await?;
        Ok(())
    };
    eventually(MINUTE, append).await.context("cannot append the request")?;
    Ok(update.into())
}

/// Waits until the update has completed. Fails if it ends otherwise or needs an operator, or if the worker exits.
pub async fn completion(cluster: &Cluster, update: &mut Update, worker: &mut Child) -> Result<()> {
    // EC2 can take minutes to stop an instance, and an update waits five minutes if a voter restarts by itself.
    let limit = 10 * MINUTE * u32::try_from(cluster.members.len())?;
    let deadline = Instant::now() + limit;
    let mut client = cluster.store.client()?;
    let id = update.id;

    while Instant::now() < deadline {
        sleep(SECOND).await;
        if let Some(status) = worker.try_wait()? {
            bail!("the worker exited ({status})");
        }
        // The event store is unavailable during an election.
        let Ok(events) = within(5 * SECOND, cluster.store.read(&client, &stream(id))).await else {
            client = cluster.store.client()?;
            continue;
        };

        for event in events.iter().skip(update.examined) {
            let data: Value = event.as_json()?;
            let text = |field: &str| data[field].as_str().unwrap_or_default();
            match event.event_type.as_str() {
                "UpdateCompleted" => return Ok(()),
                end @ ("UpdateRejected" | "UpdateFailed" | "UpdateCancelled" | "UpdateSuperseded" | "UpdateParked") => {
                    bail!("the update {id} recorded {end}: {data}")
                }
                "WorkerAssigned" => progress(format!("worker {} has the update", text("worker"))),
                "StepDelayed" => progress(format!("the update waits: {}", text("detail"))),
                _ => {}
            }
        }
        update.examined = update.examined.max(events.len());
    }
    bail!("the update {id} did not complete within {} minutes", limit.as_secs() / 60)
}

/// Compares both projections with `status`, for these updates in their order.
pub async fn compare_projections(cluster: &Cluster, program: &Program, updates: [Uuid; 2]) -> Result<()> {
    let client = ProjectionClient::new(cluster.store.settings.clone());
    let state = async |name: &str, partition: &str| -> Result<Value> {
        let options = authenticated!(cluster.store, GetStateProjectionOptions::new().partition(partition));
        Ok(client.get_state(name, &options).await??)
    };

    for update in updates {
        let status: Value = program.run(&["status", &update.to_string(), "--output", "json"]).await?.parse()?;
        let mut types = json!({});
        for node in status["nodes"].as_array().context("`status` lists no nodes")? {
            types[node["name"].as_str().context("a node has no name")?] = node["type"].clone();
        }

        let projected = state("esdb-rollout-update-state", &stream(update)).await?;
        let actual = json!({ "status": projected["status"], "types": projected["types"], "odd": projected["odd"] });
        let expected = json!({ "status": status["state"], "types": types, "odd": null });
        ensure!(actual == expected, "the projection of {update} has {actual}, but `status` has {expected}");
    }

    let projected = state("esdb-rollout-cluster-updates", "").await?;
    let summary = &projected["clusters"][&cluster.name];
    let [_resize, rollback] = updates;
    let rollback_completed = summary["last"]["update"] == json!(rollback) && summary["last"]["result"] == "completed";
    let is_idle = summary["active"].is_null();
    ensure!(rollback_completed && is_idle, "the cluster's projection does not end with the rollback: {summary}");
    Ok(())
}
