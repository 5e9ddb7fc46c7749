//! Polls EC2 and each node's own gossip entry, and records every sample for the judge.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use esdb_rollout::domain::ids::Address;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::{Cluster, Gossip};
use crate::database::Database;
use crate::judge::{self, Instance, Node, Sample, Verdict};
use crate::report::{describe, elapsed, progress};
use crate::wait::{MINUTE, SECOND, eventually, within};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// An older description could be from before a whole restart, so it counts as unknown.
const DESCRIPTION_LIFETIME: Duration = Duration::from_secs(2);

/// EC2's latest response.
#[derive(Default)]
struct Description {
    requested_at: Duration,
    /// The instances, by the index of their node.
    instances: BTreeMap<usize, Instance>,
}

pub struct Observer {
    nodes: Arc<Mutex<Vec<Node>>>,
    ec2: watch::Receiver<Description>,
    _pollers: JoinSet<()>,
}

impl Observer {
    pub fn start(cluster: &Cluster) -> Self {
        let mut pollers = JoinSet::new();
        let (sender, ec2) = watch::channel(Description::default());
        let ids = cluster.members.iter().map(|member| member.instance_id.clone()).collect();
        pollers.spawn(poll_ec2(cluster.ec2.clone(), ids, sender));

        let nodes = Arc::new(Mutex::new(Vec::new()));
        for (index, member) in cluster.members.iter().enumerate() {
            let is_voter = !member.entry.is_read_only_replica;
            nodes.lock().unwrap().push(Node { name: member.name.clone(), is_voter, samples: Vec::new() });
            let database = cluster.database.clone();
            pollers.spawn(poll_node(database, member.entry.address(), ec2.clone(), nodes.clone(), index));
        }
        Self { nodes, ec2, _pollers: pollers }
    }

    pub fn nodes(&self) -> Vec<Node> {
        self.nodes.lock().unwrap().clone()
    }

    /// The nodes, once the last call of a killed worker has taken effect.
    pub async fn settled_nodes(&self) -> Vec<Node> {
        sleep(3 * SECOND).await;
        self.nodes()
    }

    pub fn judge(&self, rule: impl Fn(&[Node]) -> Verdict) -> Result<()> {
        Ok(rule(&self.nodes.lock().unwrap())?)
    }

    /// Waits until every node is healthy, and returns the latest sample of each.
    pub async fn healthy_samples(&self) -> Result<Vec<Sample>> {
        let healthy = |node: &Node| {
            let sample = node.samples.last().filter(|sample| sample.is_healthy());
            sample.cloned().with_context(|| format!("{} is not in service", node.name))
        };
        let sample = async || self.nodes.lock().unwrap().iter().map(healthy).collect();
        eventually(MINUTE, "waiting until every node is healthy", sample).await
    }

    /// Waits until EC2 shows a voter that does not run with its original type, and returns its name.
    pub async fn first_voter_down(&self, original_types: &[String]) -> Result<String> {
        let mut ec2 = self.ec2.clone();
        loop {
            ec2.changed().await.context("while waiting until a voter is down")?;
            let nodes = self.nodes.lock().unwrap();
            for (&index, instance) in &ec2.borrow().instances {
                if nodes[index].is_voter && !instance.runs_as(&original_types[index]) {
                    return Ok(nodes[index].name.clone());
                }
            }
        }
    }

    /// Without a quorum, the update would only wait for its time limit, so the judge also runs meanwhile.
    pub async fn first_violation(&self) -> anyhow::Error {
        loop {
            sleep(SECOND).await;
            if let Err(violation) = self.judge(judge::availability) {
                return violation;
            }
        }
    }
}

async fn poll_ec2(ec2: aws_sdk_ec2::Client, ids: Vec<String>, sender: watch::Sender<Description>) {
    let mut was_failing = false;
    loop {
        let requested_at = elapsed();
        let response = within(5 * SECOND, describe_instances(&ec2, &ids)).await;
        let is_failing = response.is_err();
        match response {
            Ok(instances) => _ = sender.send_replace(Description { requested_at, instances }),
            Err(error) if !was_failing => progress(format!("cannot describe the instances: {error:#}")),
            Err(_) => {}
        }
        was_failing = is_failing;
        sleep(POLL_INTERVAL).await;
    }
}

async fn describe_instances(ec2: &aws_sdk_ec2::Client, ids: &[String]) -> Result<BTreeMap<usize, Instance>> {
    let response = ec2.describe_instances().set_instance_ids(Some(ids.to_vec())).send().await?;
    let mut instances = BTreeMap::new();
    for described in response.reservations().iter().flat_map(|reservation| reservation.instances()) {
        let index =
            ids.iter().position(|id| described.instance_id() == Some(id.as_str())).context("an unexpected instance")?;
        let instance = Instance {
            state: described.state().and_then(|state| state.name()).context("no state")?.as_str().to_owned(),
            instance_type: described.instance_type().context("no type")?.as_str().to_owned(),
            tag_keys: described.tags().iter().filter_map(|tag| tag.key()).map(str::to_owned).collect(),
        };
        instances.insert(index, instance);
    }
    Ok(instances)
}

async fn poll_node(
    database: Database,
    address: Address,
    ec2: watch::Receiver<Description>,
    nodes: Arc<Mutex<Vec<Node>>>,
    index: usize,
) {
    let mut last_line = String::new();
    loop {
        let at = elapsed();
        let instance = ec2.borrow().instance_at(index, at);
        // What a node says about the others can be seconds old.
        let gossip = database.get::<Gossip>(&address.to_string(), "/gossip").await.ok();
        let own_entry = gossip.and_then(|gossip| gossip.members().find(|entry| entry.address() == address));
        let sample = Sample { at, instance, process: own_entry.map(|entry| entry.process()) };

        let line = format!("{}: {}", nodes.lock().unwrap()[index].name, describe(&sample));
        if sample.instance.is_some() && line != last_line {
            progress(&line);
            last_line = line;
        }
        nodes.lock().unwrap()[index].samples.push(sample);
        sleep(POLL_INTERVAL.saturating_sub(elapsed() - at)).await;
    }
}

impl Description {
    fn instance_at(&self, index: usize, now: Duration) -> Option<Instance> {
        if now.saturating_sub(self.requested_at) > DESCRIPTION_LIFETIME {
            return None;
        }
        self.instances.get(&index).cloned()
    }
}
