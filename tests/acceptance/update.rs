//! Requests and follows an update as any other client of the event store would.

use anyhow::{Context, Result, bail, ensure};
use eventstore::{AppendToStreamOptions, EventData, ExpectedRevision, GetStateProjectionOptions, ProjectionClient};
use serde_json::{Value, json};
use tokio::process::Child;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::database::{Database, authenticated};
use crate::evidence::{Evidence, RESIZE};
use crate::load::random_id;
use crate::program::Program;
use crate::report::progress;
use crate::wait::{MINUTE, SECOND, eventually, within};

pub struct Update {
    pub id: Uuid,
    /// The file that keeps its history.
    file: &'static str,
    /// The number of its events that were already examined.
    examined: usize,
}

impl Update {
    pub fn new(id: Uuid, file: &'static str) -> Self {
        Self { id, file, examined: 0 }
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

    let store = &cluster.store;
    let update = eventually(MINUTE, "reading the update's ID", async || next_id(store).await).await?;
    let options = authenticated!(store, AppendToStreamOptions::default().expected_revision(ExpectedRevision::NoStream));
    let append = async || -> Result<()> {
        store.client()?.append_to_stream(stream(update), &options, events.clone()).await?;
        Ok(())
    };
    eventually(MINUTE, "appending the request", append).await?;
    Ok(Update::new(update, RESIZE))
}

/// The reserved ID, or any ID if write access is not restricted.
async fn next_id(store: &Database) -> Result<Uuid> {
    let offers = match store.read(&store.client()?, "updateWorkerNext").await {
        Err(error) if matches!(error.downcast_ref(), Some(eventstore::Error::ResourceNotFound)) => {
            return Ok(random_id());
        }
        read => read?,
    };
    let offer: Value = offers.last().context("no ID is reserved")?.as_json()?;
    Ok(offer["update"].as_str().context("the reservation has no ID")?.parse()?)
}

/// Waits until the update has completed. Fails if it ends otherwise or needs an operator, or if the worker exits.
pub async fn completion(cluster: &Cluster, update: &mut Update, worker: &mut Child, evidence: &Evidence) -> Result<()> {
    follow(cluster, update, worker, evidence).await.context("while waiting for the update to complete")
}

async fn follow(cluster: &Cluster, update: &mut Update, worker: &mut Child, evidence: &Evidence) -> Result<()> {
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
            let line = json!({ "at": event.created.to_rfc3339(), "type": event.event_type, "data": data });
            evidence.append(update.file, &line.to_string())?;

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
        Ok(client.get_state(name, &options).await.with_context(|| format!("cannot read the state of {name}"))??)
    };

    for update in updates {
        let status: Value = program.run(&["status", &update.to_string(), "--output", "json"]).await?.parse()?;
        let mut results = json!({});
        for node in status["nodes"].as_array().context("`status` lists no nodes")? {
            let name = node["name"].as_str().context("a node has no name")?;
            results[name] = json!({ "node": name, "result": node["result"] });
        }

        let projected = state("esdb-rollout-update-state", &stream(update)).await?;
        let actual = json!({ "status": projected["status"], "results": projected["results"] });
        let expected = json!({ "status": status["state"], "results": results });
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
