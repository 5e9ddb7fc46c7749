//! The faults and crash points that all mutating calls share.

use std::time::Duration;

use esdb_rollout_core::lifecycle::action::Call;
use tokio::time::sleep;

use super::{FaultyPorts, IN_FLIGHT};
use crate::invariants::who;
use crate::scenario::{FaultKind, Site};

impl FaultyPorts {
    /// Makes a mutating call with faults, and reports it to the checker as it is sent.
    ///
    /// `effect` performs the call, `refusal` gives the response to a planned fault, and `draw_fault` draws a random one.
    pub(super) async fn mutating_call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        call: Mutation,
        effect: impl Fn() -> F + Send + 'static,
        refusal: impl Fn(FaultKind) -> T,
        draw_fault: impl Fn(&Self) -> CallFault<T>,
    ) -> T {
        self.may_die(&format!("before: {call}")).await;
        let planned = self.shared.plan(Site::Call);
        if planned == Some(FaultKind::CrashBefore) {
            self.die(&format!("before: {call}")).await;
        }

        let me = self.process.incarnation;
        self.shared.observe(|checker, world| match &call {
            Mutation::Call(call) => checker.call(world, me, call),
            Mutation::StartScavenge(n) => checker.starts_scavenge(world.now(), me, *n, &call),
        });
        if planned.is_some() {
            self.ec2_fails(call.as_call());
        }

        let fault = match planned {
            None | Some(FaultKind::CrashBefore | FaultKind::CrashAfter) => draw_fault(self),
            Some(FaultKind::CrashDuring) => {
                self.shared.note(format_args!("{} dies meanwhile", who(me)));
                self.process.end();
                CallFault::Late(IN_FLIGHT)
            }
            Some(
                wrong @ (FaultKind::Transient
                | FaultKind::Capacity
                | FaultKind::Unsettled
                | FaultKind::Unauthorized
                | FaultKind::Credentials
                | FaultKind::Permanent
                | FaultKind::ErrorWithoutEffect),
            ) => CallFault::Refused(refusal(wrong)),
            Some(FaultKind::ErrorAfterEffect) => {
                CallFault::ResponseLost(refusal(FaultKind::ErrorAfterEffect), Duration::ZERO)
            }
            Some(FaultKind::ResponseLost) => CallFault::Late(Duration::ZERO),
            Some(FaultKind::Late) => CallFault::Late(Duration::from_millis(9_900)),
            Some(FaultKind::RequestLost) => CallFault::Lost,
            Some(FaultKind::Twice(after)) => CallFault::Twice(Duration::from_millis(after)),
        };

        let answer = self.perform(&call, effect, fault).await;

        self.may_die(&format!("after: {call}")).await;
        if planned == Some(FaultKind::CrashAfter) {
            self.die(&format!("after: {call}")).await;
        }
        self.deliver(answer).await
    }

    /// Performs the call's effect as often, and as late, as the fault says. Returns the response, if there is one.
    async fn perform<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        call: &Mutation,
        effect: impl Fn() -> F + Send + 'static,
        fault: CallFault<T>,
    ) -> T {
        // The effect has its own task, so that a call that was sent arrives even if the worker crashes.
        let what = call.to_string();
        match fault {
            CallFault::None => tokio::spawn(effect()).await.expect("a call does not panic"),
            CallFault::Twice(after) => {
                let answer = tokio::spawn(effect()).await.expect("a call does not panic");
                let shared = self.shared.clone();
                tokio::spawn(async move {
                    sleep(after).await;
                    shared.note(format_args!("arrives once more: {what}"));
                    effect().await;
                });
                answer
            }
            CallFault::Lost => {
                self.shared.note(format_args!("lost: {what}"));
                self.shared.checker(|c| call.as_call().map(|call| c.refused(call)));
                std::future::pending().await
            }
            CallFault::Refused(error) => {
                self.shared.note(format_args!("refused: {what}"));
                self.shared.checker(|c| call.as_call().map(|call| c.refused(call)));
                error
            }
            CallFault::ResponseLost(error, after) => {
                let done = tokio::spawn(effect());
                sleep(after).await;
                drop(done.await);
                self.shared.note(format_args!("response lost: {what}"));
                error
            }
            CallFault::Late(after) => {
                let shared = self.shared.clone();
                tokio::spawn(async move {
                    sleep(after).await;
                    shared.note(format_args!("arrives late: {what}"));
                    effect().await;
                });
                std::future::pending().await
            }
        }
    }

    /// The crash point before an action that is not a [`Call`]. Returns the fault planned for the action.
    pub async fn before_action(&self, what: &str) -> Option<FaultKind> {
        self.may_die(&format!("before: {what}")).await;
        let planned = self.shared.plan(Site::Call);
        if planned == Some(FaultKind::CrashBefore) {
            self.die(&format!("before: {what}")).await;
        }
        self.shared.note(format_args!("{} calls: {what}", who(self.process.incarnation)));
        planned
    }

    /// Crashes the worker if the planned fault is `here`, and otherwise with the scenario's crash probability.
    pub async fn crash_point(&self, here: FaultKind, planned: Option<FaultKind>) {
        let moment = if here == FaultKind::CrashDuring { "meanwhile" } else { "after that" };
        if planned == Some(here) {
            self.die(moment).await;
        }
        self.may_die(moment).await;
    }
}

/// A mutating request to EC2 or to a node.
pub(super) enum Mutation {
    Call(Call),
    /// The start of a scavenge on the node with this index.
    StartScavenge(usize),
}

impl Mutation {
    fn as_call(&self) -> Option<&Call> {
        if let Self::Call(call) = self { Some(call) } else { None }
    }
}

impl std::fmt::Display for Mutation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Call(call) => call.fmt(f),
            Self::StartScavenge(n) => write!(f, "start a scavenge on esdb-{}", n + 1),
        }
    }
}

/// The fault injected into one mutating call.
pub(super) enum CallFault<T> {
    None,
    /// The call has no effect, and returns this response.
    Refused(T),
    /// The call takes effect, but returns this error after the delay.
    ResponseLost(T, Duration),
    /// The call takes effect after the delay, and never returns.
    Late(Duration),
    /// The call has no effect, and never returns.
    Lost,
    /// The call succeeds, and is delivered again after the delay.
    Twice(Duration),
}
