//! Simulated operators: the options that they request, the commands that they send, and their responses when an update
//! needs attention. As with faults, most features are off in most seeds (swarm testing).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::Random;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::invariants::{Entry, is_rolling_back};
use crate::policy::decides_failure;
use crate::scenario::{Act, Command, Scenario};

/// The `by` of approvals and retries. Their acknowledgements carry this name, which distinguishes them from a resume.
pub const APPROVER: &str = "cat";

/// An operator who watches an update and responds when it needs attention.
#[derive(Clone, Debug, PartialEq)]
pub struct Operator {
    /// The range of the response time, in milliseconds.
    pub after: (u64, u64),
    /// The percentage of responses that are sent twice.
    pub twice: u32,
    /// The percentage of responses that are preceded by an approval of an older event.
    pub old: u32,
    /// The percentage of events that get no response.
    pub silent: u32,
}

/// Occasionally reduces the cluster to one or two voters, and returns whether it did. Such a cluster needs accepted
/// downtime and a separate event store.
pub fn few_voters(s: &mut Scenario) -> bool {
    let mut r = Random::named(s.seed, "few voters");
    let few = r.percent(6);
    if few {
        s.world.voters = 1 + r.below(2) as usize;
    }
    few
}

/// Adds request options, an operator and commands to a scenario whose faults are already drawn.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "people");
    let count = s.world.voters + s.world.replicas;
    let few = s.world.voters < 3;
    if few {
        s.request["acceptDowntime"] = json!(r.percent(90));
        if s.world.voters == 2 && r.percent(90) {
            s.waivers.push("evenVoters");
        }
        // With so few voters, a node may have the only copy of the data.
        s.acts.retain(|(_, act)| !matches!(act, Act::LoseData(..)));
        s.world.faults.retain(|fault| !matches!(fault, Fault::ComesBackEmpty { .. }));
        s.steered = true;
    }

    policy(&mut r, s, count);
    if r.percent(40) {
        let slow = r.percent(30);
        s.operator = Some(Operator {
            after: (200, if slow { 90_000 } else { 10_000 }),
            twice: if r.percent(25) { 50 } else { 0 },
            old: if r.percent(25) { 50 } else { 0 },
            silent: if r.percent(25) { 30 } else { 0 },
        });
        s.steered = true;
    }
    commands(&mut r, s);
}

fn policy(r: &mut Random, s: &mut Scenario, count: usize) {
    let before = s.request.clone();
    let request = &mut s.request;
    if r.percent(25) {
        request["onFailure"] = json!(r.pick(&["rollBackNode", "rollBackAll", "hold"]));
    }

    if r.percent(15) {
        request["onSilentNode"] = json!(r.pick(&["hold", "reboot", "reboot"]));
        s.first_answer_timeout = Duration::from_secs(30 + r.below(90));
        if r.percent(70) {
            // The node stays unresponsive until it is rebooted.
            s.world.faults.push(Fault::StaysSilent { node: r.below(count as u64) as usize, for_: None });
        }
    }

    if r.percent(12) {
        let gates: Vec<&str> =
            ["beforeLeader", "afterFirst", "eachNode"].into_iter().filter(|_| r.percent(50)).collect();
        request["gates"] = json!(gates);
    }

    if r.percent(8) {
        // A window that closes for a while and soon reopens.
        let every = 2 + r.below(3);
        let zone = r.pick(&["UTC", "Europe/Madrid", "America/New_York"]);
        request["window"] =
            json!({ "cron": format!("*/{every} * * * *"), "minutes": 1 + r.below(every - 1), "timeZone": zone });
    }

    if r.percent(6) {
        request["notBefore"] = json!(format!("2026-01-01T00:0{}:{:02}Z", r.below(2), r.below(60)));
    }

    if r.percent(8) {
        let nodes: Vec<&String> = s.world.names.iter().filter(|_| r.percent(50)).collect();
        request["nodes"] = json!(nodes);
        if nodes.is_empty() {
            request["nodes"] = json!([s.world.names[0]]);
        }
    }

    s.steered |= *request != before;
}

fn commands(r: &mut Random, s: &mut Scenario) {
    let end = s.heal_at.as_millis() as u64;
    let checks = ["evenVoters", "publicAddress", "noSuchCheck", "instanceNotFound"];
    for kind in 0..4 {
        if !r.percent(8) {
            continue;
        }
        for _ in 0..1 + r.below(2) {
            let at = r.millis(0, end);
            let act = match kind {
                0 => Command::Rollback,
                1 => Command::Approve(r.below(40)),
                // Waivers are sent both before and after the plan.
                2 => Command::Waive(checks[r.below(4) as usize]),
                _ => Command::RetryOf(r.below(60)),
            };
            let at = if kind == 2 && r.percent(70) { Duration::from_millis(r.below(1500)) } else { at };
            s.acts.push((at, Act::Command(act)));
            s.steered = true;
        }
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// A command that an operator is about to send.
#[derive(Clone, Debug)]
pub struct Response {
    pub at: Duration,
    pub update: Uuid,
    pub kind: &'static str,
    pub data: Value,
}

/// The events that an operator has read, and the responses that are still to be sent.
#[derive(Debug, Default)]
pub struct Responder {
    read: BTreeMap<Uuid, usize>,
    answered: BTreeSet<(Uuid, u64)>,
    due: Vec<Response>,
}

impl Responder {
    /// Reads new events, and schedules a response to each one that needs it.
    pub fn notice(&mut self, operator: &Operator, r: &mut Random, now: Duration, all: &BTreeMap<Uuid, Vec<Entry>>) {
        for (update, history) in all {
            let from = self.read.insert(*update, history.len()).unwrap_or(0);
            for e in &history[from..] {
                let answers = |revision: u64| json!({ "answers": revision, "by": APPROVER });
                let answer = match (e.kind.as_str(), e.text("code")) {
                    ("ApprovalAwaited", _) => ("ApprovalGranted", answers(e.revision)),
                    ("UpdateParked", "heldAfterFailure") => match r.below(4) {
                        0 => ("RollbackRequested", json!({ "by": "ann" })),
                        1 => ("CancelRequested", json!({ "by": "ann" })),
                        _ => ("RetryRequested", answers(e.revision)),
                    },
                    ("UpdateParked", _) => ("RetryRequested", answers(e.revision)),
                    _ => continue,
                };

                if !self.answered.insert((*update, e.revision)) || r.percent(operator.silent) {
                    continue;
                }

                let at = now + r.millis(operator.after.0, operator.after.1);
                let says = |at, data: &Value| Response { at, update: *update, kind: answer.0, data: data.clone() };
                if r.percent(operator.old) {
                    let old = json!({ "answers": r.below(e.revision.max(1)), "by": APPROVER });
                    self.due.push(Response { kind: "ApprovalGranted", ..says(at, &old) });
                }

                self.due.push(says(at, &answer.1));
                if r.percent(operator.twice) {
                    let later = at + r.millis(0, 5_000);
                    self.due.push(says(later, &answer.1));
                }
            }
        }
    }

    /// Removes and returns the responses that are due.
    pub fn due(&mut self, now: Duration) -> Vec<Response> {
        let (due, later) = std::mem::take(&mut self.due).into_iter().partition(|s| s.at <= now);
        self.due = later;
        due
    }
}

/// The command that unblocks an update that waits for an operator, once all faults are repaired.
pub fn unblocking_command(history: &[Entry], may_resume: bool) -> Option<(&'static str, Value)> {
    let newest = |kinds: &[&str]| history.iter().rev().find(|e| kinds.contains(&e.kind.as_str()));
    let resuming = newest(&["UpdatePaused", "ResumeRequested"]).is_some_and(|e| e.kind == "ResumeRequested");
    let paused = crate::policy::paused(history);
    let is_answered = |request: &Entry, kind: &str| {
        let answers = |e: &Entry| e.data.get("answers").and_then(Value::as_u64) == Some(request.revision);
        history.iter().any(|e| e.kind == kind && e.revision > request.revision && answers(e))
    };

    // An approval request after which no node has been selected.
    let awaited = newest(&["ApprovalAwaited", "NodeSelected"]).filter(|e| e.kind == "ApprovalAwaited");
    let held = newest(&["UpdateParked"]).filter(|e| {
        e.text("code") == "heldAfterFailure"
            && !history.iter().any(|f| decides_failure(history, f, e.revision) && f.revision > e.revision)
    });

    if history.last()?.is_end() {
        return None;
    }

    if paused && !resuming && may_resume {
        return Some(("ResumeRequested", json!({ "by": "ann" })));
    }

    if let Some(held) = held {
        let tried = history.iter().filter(|e| e.kind == "RetryRequested").count();
        return Some(if tried < 3 {
            ("RetryRequested", json!({ "answers": held.revision, "by": APPROVER }))
        } else {
            ("CancelRequested", json!({ "by": "ann" }))
        });
    }

    // Only an operator can open these gates.
    let parked = newest(&["UpdateParked", "NodeSelected", "RestartSeen", "RestartNotSeen"]);
    let parked = parked.filter(|e| {
        ["writeGap", "restart", "groupLifted", "groupResume", "dataLoss", "canary", "replicaFailed"]
            .contains(&e.text("gate"))
    });

    // A retry that refers to another event is refused, and leaves the gate closed.
    if let Some(parked) = parked.filter(|parked| !is_answered(parked, "RetryRequested")) {
        return Some(("RetryRequested", json!({ "answers": parked.revision, "by": APPROVER })));
    }

    // A rollback waits only at the `dataUnknown` gate.
    let awaited = awaited.filter(|a| a.text("gate") == "dataUnknown" || !is_rolling_back(history));
    let awaited = awaited.filter(|a| !paused && !is_answered(a, "ApprovalGranted"))?;
    Some(("ApprovalGranted", json!({ "answers": awaited.revision, "by": APPROVER })))
}
