//! Commands that run before a node is taken, and after it is back: they drain a proxy, or silence an alarm.
//!
//! Nothing is written down of them. If the worker dies, the next one runs them again, with the same id. A person may have a node taken in spite of
//! the command before it.
//!
//! One more is asked while a node is out: whether those who use the cluster are served. That node is finished whatever it says. After three noes in a row no
//! other is taken before a yes, or before a person says so.

use std::time::Duration;

use uuid::Uuid;

use super::Driver;
use super::hold::{ends_a_turn, taken};
use crate::commands::{AroundNode, Job, Running};
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::update::event::PlannedMember;
use crate::update::react::Next;
use crate::update::state::node_of;
use crate::update::task::Run;

/// Rest before a command that failed is run again.
const AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The check is asked this often while a node is out, and until it says yes.
const ASKED_EVERY: Duration = Duration::from_secs(20);

/// Fewer noes in a row are what a node that goes and comes may cost.
const NOES: u32 = 3;

/// For so long a no calls nobody: an alarm takes minutes until it is over.
const PATIENCE: Duration = Duration::from_secs(5 * 60);

/// Code of an update that waits for a command before the next node.
const HOOK_RUNS: &str = "hookRuns";

/// Code of an update whose command before the next node fails.
const HOOK_FAILED: &str = "hookFailed";

/// How far the commands around the nodes are: the last one, and for which node it was run.
#[derive(Default)]
pub(super) struct LastHook(Option<((AroundNode, NodeName), Running)>);

/// What people are told it is: of an address the host alone, since the rest may be secret.
fn name_of(run: &Run) -> String {
    let rest = run.command.split_once("://").map(|(_, rest)| rest.split(['/', '?', '#']).next().unwrap_or_default());
    rest.map_or_else(|| run.command.clone(), |host| host.rsplit('@').next().unwrap_or_default().to_owned())
}

/// Which command goes before that, and for which node.
fn occasion(next: &Next) -> Option<(AroundNode, NodeName)> {
    let Next::Record(facts) = next else { return None };
    let done = facts.iter().find(|fact| ends_a_turn(fact)).and_then(node_of).map(|node| (AroundNode::AfterNode, node));
    let occasion = done.or_else(|| taken(next).map(|node| (AroundNode::BeforeNode, node)));
    occasion.map(|(when, node)| (when, node.clone()))
}

/// What the check has said.
#[derive(Default)]
pub(super) struct Word {
    runs: Option<Running>,
    asked: Option<Moment>,
    /// Noes in a row; absent: this worker has heard no answer yet, which is no yes.
    noes: Option<u32>,
    why: String,
}

impl Word {
    async fn listen(&mut self, now: Moment) {
        let Some(runs) = &mut self.runs else { return };
        let Some((_, done)) = runs.ended(now).await else { return };
        if let Some(why) = done.why() {
            // An answer that nobody was there to hear before may have been the third.
            self.noes = Some(self.noes.map_or(NOES, |noes| noes.saturating_add(1)));
            self.why = why;
        } else {
            self.noes = Some(0);
        }
        self.runs = None;
    }
}

impl Driver {
    /// What is to be done now: `next`, once the command has run that goes before it.
    pub(super) async fn after_its_hook(&mut self, next: Next) -> Next {
        let Some(of) = occasion(&next) else { return next };
        let (when, node) = &of;
        if *when == AroundNode::BeforeNode && self.pardons.has(HOOK_FAILED) {
            return next;
        }
        let run = self.shared.commands.around(&self.cluster, *when);
        let Some((run, member)) = run.zip(self.state.member(node)) else { return next };
        let (name, now) = (name_of(&run), self.now());
        let runs = format!("{name} runs for {node}");
        if let Some((_, last)) = self.hooks.0.as_mut().filter(|(last, _)| *last == of) {
            let Some((at, done)) = last.ended(now).await else { return self.waits(Some(node), HOOK_RUNS, runs, false) };
            let Some(failed) = done.why() else { return next };
            if *when == AroundNode::AfterNode {
                // The node serves. Whatever this was to undo, the update is not held up for it.
                tracing::warn!(command = name, %node, "failed after the node was done: {failed}");
                return next;
            }
            let is_told = self.state.parked.as_ref().is_some_and(|parked| parked.code == HOOK_FAILED);
            if !is_told || now.since(*at) < AGAIN_AFTER {
                return self.parked_by_a_hook(format!("{name} failed before {node} was taken ({failed})"));
            }
        }
        let run = self.begin_hook(run, *when, member);
        let next = self.waits(Some(node), HOOK_RUNS, runs, false);
        self.hooks.0 = Some((of, run));
        next
    }

    fn begin_hook(&self, run: Run, when: AroundNode, member: &PlannedMember) -> Running {
        self.begin_command(Uuid::new_v5(&self.update.0, format!("{}\n{when:?}", member.node).as_bytes()), run, member)
    }

    /// Runs a command for a node.
    pub(super) fn begin_command(&self, id: Uuid, run: Run, member: &PlannedMember) -> Running {
        let job = Job {
            id,
            run,
            update: self.update,
            cluster: self.cluster.clone(),
            node: member.node.clone(),
            address: Some(member.address.clone()),
            instance: member.instance.clone(),
            role: self.state.roles.get(&member.node).copied().unwrap_or(member.role),
        };
        let commands = self.shared.commands.clone();
        Running::begin(async move { commands.run(job).await })
    }

    /// A person is called: no further node is taken.
    fn parked_by_a_hook(&self, found: String) -> Next {
        let remedy = format!(
            "no node is down; see to that, and the update goes on by itself within a minute; to take the node all the same: esdb-rollout retry {}",
            self.update
        );
        self.parked(HOOK_FAILED, found, remedy)
    }

    /// What is to be done now: `next`, unless that takes a further node after the check has said no for too long.
    pub(super) async fn unless_the_world_objects(&mut self, next: Next) -> Next {
        let Some(run) = self.shared.commands.around(&self.cluster, AroundNode::WhileOut) else { return next };
        let (name, now) = (name_of(&run), self.now());
        self.word.listen(now).await;
        let may_take = self.word.noes.is_some_and(|noes| noes < NOES);
        let may_take = may_take || self.state.goes_back() || self.pardons.has(HOOK_FAILED);
        let taken = taken(&next).filter(|_| !may_take);
        let out = self.state.in_hand.as_ref().filter(|_| self.node_in_hand_is_down()).map(|hand| &hand.node);
        let is_due = self.word.runs.is_none() && self.word.asked.is_none_or(|at| now.since(at) >= ASKED_EVERY);
        if let Some(member) = out.or(taken).and_then(|node| self.state.member(node)).filter(|_| is_due) {
            self.word.runs = Some(self.begin_hook(run, AroundNode::WhileOut, member));
            self.word.asked = Some(now);
        }
        let Some(node) = taken else { return next };
        if self.word.noes.is_none() {
            return self.waits(Some(node), HOOK_RUNS, format!("{name} is asked before {node} is taken"), false);
        }
        let found = format!("{name} says no, so that {node} is not taken ({})", self.word.why);
        if self.has_lasted(HOOK_FAILED, PATIENCE) {
            return self.parked_by_a_hook(found);
        }
        self.waits(Some(node), HOOK_FAILED, found, true)
    }
}
