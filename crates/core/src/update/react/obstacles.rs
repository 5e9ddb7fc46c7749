//! What keeps a node from being taken out of service, whether it is still to be selected or is in hand already.

use super::super::event::*;
use super::super::limits::{LASTING, PERSON_AFTER, RESIGNATION_TIMEOUT, RESTART_REST, TAKE_OVER_QUIET, UNSEEN_AFTER};
use super::super::observed::{InstanceSeen, Observed};
use super::super::safety::{self, Blocker};
use super::super::state::{AwaitedApproval, OTHER_OFF, OTHER_TERMINATED, State, VOTER_RESTARTED, WINDOW_CLOSED};
use super::super::window;
use super::person::park;
use super::{Next, Situation, Waiting, number};
use crate::domain::catch_up::NotCaughtUp;
use crate::domain::ids::NodeName;

/// What speaks against taking a node out of service now, beside that it leads.
pub(super) enum Obstacle {
    /// It passes, or a person removes it. This comes next meanwhile.
    Passing(Next),
    /// No waiting helps: the node is let go with this code and remedy.
    Lasting(&'static str, String),
}

/// Code of an update that this worker cannot go on with, since it runs on the instance that comes next.
const OWN_MACHINE: &str = "ownMachine";

/// Code of an update whose plan does not fit the cluster any more.
pub(super) const UNEXPECTED_MEMBER: &str = "unexpectedMember";

/// The window within which nodes may be taken out of service, while it is shut. Who asks to go back means now; a request that does so after a failure
/// keeps to its window.
pub(super) fn shut_window<'a>(state: &'a State, observed: &Observed<'_>) -> Option<&'a Window> {
    let request = state.request.as_ref().filter(|_| state.rollback.is_none())?;
    request.window.as_ref().filter(|w| !window::is_open(w, observed.wall))
}

impl<'a> Situation<'a> {
    /// The first obstacle before `node`, of which `blockers` are what safety says.
    pub(super) fn obstacle(&self, node: &NodeName, blockers: &[Blocker]) -> Option<Obstacle> {
        if blockers.iter().any(|b| matches!(b, Blocker::UnexpectedMember(_))) {
            return Some(Obstacle::Lasting(UNEXPECTED_MEMBER, self.plan_again()));
        }
        let Some(first) = blockers.iter().find(|b| !matches!(b, Blocker::Leads | Blocker::CalledLeader)) else {
            return self.restarted_beside(node).map(Obstacle::Passing);
        };
        if let Some(remedy) = self.replace() {
            return Some(Obstacle::Lasting(OTHER_TERMINATED, remedy));
        }
        let waits = self.somebody_stopped_another(node);
        Some(Obstacle::Passing(waits.unwrap_or_else(|| self.blocked(first, &format!("{node} is not stopped yet")))))
    }

    /// Somebody stopped another node than `next`, and the update was resumed although it is still off: this update does not start it, and stops no other
    /// before it runs.
    fn somebody_stopped_another(&self, next: &NodeName) -> Option<Next> {
        let (member, found) = self.stopped_by_others(Some(next))?;
        let is_told = |d: &StepDelayed| d.reason == OTHER_OFF && d.node.as_ref() == Some(&member.node);
        self.state.foreign_nodes.contains(&member.node).then(|| {
            match self.state.delayed.as_ref().is_some_and(is_told) {
                true => self.call_to_start(member, found),
                false => self.for_the_sake_of(&member.node, OTHER_OFF, found, vec![]),
            }
        })
    }

    /// What there is to wait for after a take-over, if that was a moment ago.
    pub(super) fn quiet(&self) -> Option<Next> {
        let left = TAKE_OVER_QUIET.checked_sub(self.now.since(self.observed.took_over_at?)).filter(|l| !l.is_zero())?;
        let detail = "a call that the worker before this one made may still take effect";
        Some(self.wait("tookOver", detail, vec![number("seconds left", left.as_secs_f64())]))
    }

    pub(super) fn approval_awaited(&self) -> Option<Next> {
        let AwaitedApproval { gate, revision, .. } = self.state.awaited.as_ref()?;
        let detail = format!("it waits at the gate {gate} until somebody approves revision {revision}");
        Some(self.wait("approvalAwaited", detail, vec![]))
    }

    pub(super) fn window_closed(&self) -> Option<Next> {
        let window = shut_window(self.state, self.observed)?;
        Some(match window::next_opening(window, self.observed.wall) {
            Some(at) => {
                let opens = window::date(&at, self.observed.wall);
                self.delayed(WINDOW_CLOSED, format!("its window is closed; it opens {opens}"), vec![])
            }
            None => {
                let found = format!("its window `{}` ({}) never opens again", window.cron, window.time_zone);
                let id = self.observed.update;
                self.parked(
                    WINDOW_CLOSED,
                    found,
                    &format!("end it, and ask again with another window: esdb-rollout cancel {id}"),
                )
            }
        })
    }

    /// What there is to wait for while EC2 does not describe the instances: what is not seen is not touched.
    pub(super) fn not_described(&self, seen: &InstanceSeen) -> Option<Next> {
        let trouble = self.observed.fleet_trouble?;
        // What is to be touched next may be described, and another left out for good.
        let age = self.now.since(seen.at.min(trouble.since));
        let numbers = vec![number("seconds", age.as_secs_f64())];
        Some(Next::Wait(self.waiting("describingInstances", trouble.why.clone(), numbers, age > UNSEEN_AFTER)))
    }

    /// What comes next needs the instance that this worker runs on, with which it would die: that is another worker's, or a person sees to it.
    pub(super) fn own_machine(&self, node: &NodeName) -> Option<Next> {
        let state = self.state;
        let instance =
            self.observed.own_instance.filter(|own| state.member(node).is_some_and(|m| m.instance == **own))?;
        let found = format!("{node} is next, and this worker runs on the same machine ({instance})");
        let told = state.delayed.as_ref().is_some_and(|d| d.reason == OWN_MACHINE);
        let unheard = told && state.last_seen.is_some_and(|at| self.now.since(at) > PERSON_AFTER);
        if unheard && state.parked.as_ref().is_none_or(|p| p.code != OWN_MACHINE) {
            return Some(park(
                OWN_MACHINE,
                found,
                "start a worker on another machine: it takes the update over by itself",
            ));
        }
        let waiting = self.waiting(OWN_MACHINE, found, vec![], true);
        Some(Next::Wait(Waiting { node: Some(node.clone()), for_another: true, ..waiting }))
    }

    /// What a person should do where the plan does not fit the cluster any more.
    fn plan_again(&self) -> String {
        let id = self.observed.update;
        match self.scene.stranger() {
            Some((node, address)) => format!(
                "{node} sees a member at {address} that was not there when the update was planned. Stop and restart nothing before you know whose it is: \
                 it may vote, or hold data. Once it is gone, or you know that it belongs to the cluster, update the remaining nodes: esdb-rollout retry {id}"
            ),
            None => format!(
                "the cluster has other members than when the update was planned. Stop and restart nothing before you know who joined or left it; then \
                 update the remaining nodes: esdb-rollout retry {id}"
            ),
        }
    }

    /// Members whose instances are gone for good, by whomever.
    pub(super) fn terminated_members(&self) -> impl Iterator<Item = &'a PlannedMember> {
        let is_gone = |m: &&PlannedMember| self.observed.instances.get(&m.instance).is_some_and(InstanceSeen::is_gone);
        self.scene.plan.members.iter().filter(is_gone)
    }

    /// What a person should do where a member is gone, and nothing more can be stopped.
    fn replace(&self) -> Option<String> {
        let gone = self.terminated_members().map(|m| format!("{} of {} was terminated", m.instance, m.node));
        let gone: Vec<String> = gone.collect();
        let (gone, id) = (Some(gone.join(", ")).filter(|gone| !gone.is_empty())?, self.observed.update);
        Some(format!("{gone}; replace that node, then update the remaining ones: esdb-rollout retry {id}"))
    }

    /// What there is to wait for before `node` is stopped or made to resign where another voter restarted by itself a short while ago.
    fn restarted_beside(&self, node: &NodeName) -> Option<Next> {
        let found = safety::restarted_beside(&self.scene, node)?;
        let minutes = RESTART_REST.as_secs() / 60;
        let detail = format!("{found}; {node} is not stopped before that one has run for {minutes} min");
        let left = RESTART_REST.saturating_sub(found.runs_for);
        let left = vec![number("seconds left", left.as_secs_f64())];
        Some(self.for_the_sake_of(&found.node, VOTER_RESTARTED, detail, left))
    }

    /// What there is to wait for, with the numbers that speak against a stop.
    pub(super) fn blocked(&self, blocker: &Blocker, what: &str) -> Next {
        if let Some(next) = blocker.unresponsive().find_map(|node| self.blocked_by_tls(node, what)) {
            return next;
        }
        let why = if let Blocker::VoterNotReady(_, why) = blocker { Some(why) } else { None };
        let numbers = match why {
            Some(NotCaughtUp::Behind(d)) => vec![
                number("seconds behind", d.replication.duration().as_secs_f64()),
                number("seconds behind in the index", d.index.duration().as_secs_f64()),
            ],
            Some(NotCaughtUp::Confirming { refreshes, span }) => {
                vec![number("refreshes", *refreshes as f64), number("seconds spanned", span.as_secs_f64())]
            }
            Some(NotCaughtUp::Silent | NotCaughtUp::State(_) | NotCaughtUp::Epoch { .. } | NotCaughtUp::NoLeader)
            | None => vec![],
        };
        let hand = self.state.in_hand.as_ref();
        // Roles settle within seconds of a change of leader (recorded: median 1.5 s, once 16.8 s); what lasts longer is recorded.
        let settling = matches!(why, Some(NotCaughtUp::State(_) | NotCaughtUp::Epoch { .. }))
            && hand.is_some_and(|h| self.now.since(h.step_seen) < RESIGNATION_TIMEOUT);
        // What belongs to every healthy update lasts for seconds.
        let is_ordinary = matches!(blocker, Blocker::NoAgreement(_) | Blocker::CalledLeader)
            || matches!(why, Some(NotCaughtUp::Confirming { .. } | NotCaughtUp::NoLeader));
        let since = hand.map(|h| h.step_seen).or(self.state.last_seen);
        let lasting = since.is_some_and(|at| self.now.since(at) > LASTING);
        let is_delay = !settling && (lasting || !is_ordinary);
        Next::Wait(self.waiting(blocker.code(), format!("{what}: {blocker}"), numbers, is_delay))
    }
}
