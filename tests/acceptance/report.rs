//! Prints the progress and any recovery steps on standard error, and the result on standard output. Only the result is
//! free of addresses and IDs.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Result;
use esdb_rollout::views::quoted;
use tokio::time::Instant;

use crate::Options;
use crate::cluster::Cluster;
use crate::database::HTTP_TIMEOUT;
use crate::evidence::Evidence;
use crate::judge::{LastRole, Node, Sample, Violation};
use crate::load::Writes;

/// The time since the test started.
pub fn elapsed() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

pub fn progress(text: impl Display) {
    eprintln!("{:4} s  {text}", elapsed().as_secs());
}

pub fn describe(sample: &Sample) -> String {
    let server = sample.process.as_ref().map_or("no response", |process| process.state.as_str());
    match &sample.instance {
        Some(instance) => format!("{} as {}, {server}", instance.state, instance.instance_type),
        None => format!("no response from EC2, {server}"),
    }
}

pub fn distinct(values: &[String]) -> String {
    Vec::from_iter(BTreeSet::from_iter(values.iter().cloned())).join(" and ")
}

pub struct Report {
    rows: Vec<(&'static str, String)>,
    /// Each step that has begun, and when.
    steps: Vec<(&'static str, Duration)>,
    skipped: Vec<String>,
}

impl Report {
    pub fn new(setup: &str, program_version: &str, cluster: &Cluster) -> Self {
        let entries = || cluster.members.iter().map(|member| &member.entry);
        let versions = distinct(&Vec::from_iter(entries().filter_map(|entry| entry.es_version.clone())));
        let replicas = entries().filter(|entry| entry.is_read_only_replica).count();
        let voters = cluster.members.len() - replicas;
        let tls = if cluster.database.settings.is_secure_mode_enabled() { "with" } else { "without" };

        let servers = format!("{versions} {tls} TLS, {voters} voting and {replicas} read-only");
        let rows = vec![("setup", setup.to_owned()), ("program", program_version.to_owned()), ("servers", servers)];
        Self { rows, steps: Vec::new(), skipped: Vec::new() }
    }

    pub fn begin(&mut self, step: &'static str) {
        progress(format!("== {step}"));
        self.steps.push((step, elapsed()));
    }

    pub fn add(&mut self, name: &'static str, value: impl Into<String>) {
        self.rows.push((name, value.into()));
    }

    pub fn skip(&mut self, what: impl Into<String>) {
        self.skipped.push(what.into());
    }

    pub fn add_writes(&mut self, writes: &Writes) {
        let count = writes.acknowledged.len();
        self.add("writes", format!("{count} acknowledged, all read back in order, and all received"));
        let seconds = writes.longest_pause.as_secs_f64();
        self.add("longest pause", format!("{seconds:.1} s (failed or timed-out attempts: {})", writes.retries));
    }

    pub fn print(mut self, outcome: &Result<()>, nodes: &[Node], evidence: &Evidence) {
        self.add_observations(nodes);
        self.rows.extend(evidence.codes());

        // Each step ends when the next one begins.
        let ends = self.steps.iter().skip(1).map(|(_, began)| *began).chain([elapsed()]);
        let durations = self.steps.iter().zip(ends).map(|((step, began), end)| (step, (end - *began).as_secs()));
        let durations = Vec::from_iter(durations.map(|(step, seconds)| format!("{step} {seconds} s")));
        self.add("durations", durations.join(", "));

        let step = self.steps.last().map_or("start", |(step, _)| *step);
        let verdict = match outcome {
            Ok(()) => "PASSED".to_owned(),
            Err(error) => {
                self.skip(format!("the rest of the {step}, and any later step"));
                // Any other error can contain addresses.
                match error.downcast_ref::<Violation>() {
                    Some(violation) => format!("FAILED in the {step}: {violation}"),
                    None => format!("FAILED in the {step}, with the error above"),
                }
            }
        };
        self.add("skipped", if self.skipped.is_empty() { "nothing".to_owned() } else { self.skipped.join("; ") });

        println!("\nAcceptance test {verdict}");
        for (name, value) in &self.rows {
            println!("  {name:14} {value}");
        }
    }

    fn add_observations(&mut self, nodes: &[Node]) {
        let outages = Vec::from_iter(nodes.iter().flat_map(Node::outages));
        let restarts: usize = nodes.iter().map(|node| node.lifetimes().len().saturating_sub(1)).sum();
        self.add("stops", format!("{} (other exits: {})", outages.len(), restarts.saturating_sub(outages.len())));

        self.add("elections", nodes.iter().map(elections_won).sum::<usize>().to_string());
        self.add("poll timeouts", nodes.iter().map(poll_timeouts).sum::<usize>().to_string());

        let unknown = outages.iter().filter(|outage| outage.role == LastRole::Unknown).count();
        if unknown > 0 {
            self.skip(format!("the role of the node in {unknown} of the stops, because a poll was late"));
        }
    }
}

/// How often a node reported that it leads, after it had reported another state.
fn elections_won(node: &Node) -> usize {
    let responses = node.samples.iter().filter_map(|sample| sample.process.as_ref());
    let led = Vec::from_iter(responses.map(|process| process.state == "Leader"));
    led.windows(2).filter(|pair| *pair == [false, true]).count()
}

/// How many polls of a node got no response, and delayed the next poll by the whole timeout.
fn poll_timeouts(node: &Node) -> usize {
    let timed_out = |poll: &Sample, next: &Sample| poll.process.is_none() && next.at - poll.at >= HTTP_TIMEOUT;
    node.samples.windows(2).filter(|pair| timed_out(&pair[0], &pair[1])).count()
}

pub fn print_recovery(error: &anyhow::Error, cluster: &Cluster, nodes: &[Node], options: &Options) {
    eprintln!("\nerror: {error:#}\n\nThe test's workers have ended.");

    let mut stopped = Vec::new();
    for (node, member) in nodes.iter().zip(&cluster.members) {
        let Some(sample) = node.samples.last() else { continue };
        let verdict = if sample.is_healthy() { "up" } else { "DOWN" };
        let location = format!("{}, {}", member.entry.address(), member.instance_id);
        eprintln!("  {} ({location}) is {verdict}: {}", node.name, describe(sample));
        if sample.instance.as_ref().is_some_and(|instance| ["stopping", "stopped"].contains(&instance.state.as_str())) {
            stopped.push(member.instance_id.as_str());
        }
    }

    eprintln!("To recover the cluster, stop no other node, and run:");
    if !stopped.is_empty() {
        let region = cluster.ec2.config().region().map(|region| format!(" --region {region}")).unwrap_or_default();
        let instances = format!("--instance-ids {}{region}", stopped.join(" "));
        eprintln!("  aws ec2 wait instance-stopped {instances}");
        eprintln!("  aws ec2 start-instances {instances}");
    }
    let program = quoted(&options.program.to_string_lossy());
    let config = quoted(&options.config.to_string_lossy());
    eprintln!("  {program} --config {config} apply --recover    # if an update is unfinished");
}
