//! Polls the update's Auto Scaling groups. The polls run in the background, so that a slow response from AWS never
//! delays a node's return.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Driver;
use crate::auto_scaling::{describe, health_problems};
use crate::domain::auto_scaling::{Group, HealthProblem};
use crate::domain::time::Moment;
use crate::ports::Fleet;
use crate::update::GroupPoll;

/// The timeout of a read between an intent and its call. It leaves time for the call within the act window.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(3);

/// The background polls, by group.
#[derive(Default)]
pub(super) struct GroupPollers(BTreeMap<String, GroupPoller>);

#[derive(Default)]
struct GroupPoller {
    /// At most one poll. The set aborts it when the driver ends.
    running: JoinSet<PolledGroup>,
    last: Option<LastPoll>,
    /// Whether the clock has been adjusted since the last poll started. Only its failure is then reported.
    is_outdated: bool,
}

struct LastPoll {
    sent: Moment,
    /// Whether it included the health of the members.
    with_health: bool,
}

impl GroupPoller {
    fn is_due(&self, poll: &GroupPoll, now: Moment) -> bool {
        let Some(last) = &self.last else { return true };
        let lacks_health = poll.with_health && !last.with_health;
        now.since(last.sent) >= poll.every || lacks_health
    }
}

impl GroupPollers {
    /// Makes every poll due, after a clock adjustment.
    pub fn repeat_polls(&mut self) {
        for poller in self.0.values_mut() {
            poller.last = None;
            poller.is_outdated = true;
        }
    }
}

struct PolledGroup {
    sent: Moment,
    group: Result<Group, String>,
    health_problems: Option<Vec<HealthProblem>>,
}

impl Driver {
    /// Starts the polls that are due.
    pub(super) fn poll_groups(&mut self, poll: &GroupPoll) {
        let sent = self.now();
        let with_health = poll.with_health;
        for name in &poll.groups {
            let poller = self.groups.0.entry(name.clone()).or_default();
            if !poller.is_due(poll, sent) || !poller.running.is_empty() {
                continue;
            }

            poller.last = Some(LastPoll { sent, with_health });
            poller.is_outdated = false;

            let fleet = self.handle.fleet.clone();
            let name = name.clone();
            poller.running.spawn(async move {
                let group = describe(&*fleet, &name).await.map_err(|error| error.why);
                let health_problems = match &group {
                    Ok(group) if with_health => Some(read_member_health(&*fleet, group).await),
                    Ok(_) | Err(_) => None,
                };
                PolledGroup { sent, group, health_problems }
            });
        }
    }

    /// Reports the polls that have finished to the aggregate.
    pub(super) fn collect_groups(&mut self) {
        for (name, poller) in &mut self.groups.0 {
            let Some(polled) = poller.running.try_join_next() else { continue };
            let polled = polled.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
            if let Err(error) = &polled.group {
                tracing::warn!(group = name, error, "cannot read the Auto Scaling group");
            } else if poller.is_outdated {
                continue;
            }

            self.signals.groups.observe(name, polled.sent, polled.group);
            if let Some(problems) = polled.health_problems {
                self.signals.groups.observe_member_health(name, polled.sent, problems);
            }
        }
    }

    /// Reads a group now, because a call is waiting for the result.
    pub(super) async fn read_group(&mut self, name: &str) {
        let sent = self.now();
        let group = match timeout(READ_BACK_TIMEOUT, describe(&*self.handle.fleet, name)).await {
            Ok(described) => described.map_err(|error| error.why),
            Err(_) => Err("the request timed out".into()),
        };
        self.signals.groups.observe(name, sent, group);
    }
}

/// The health problems of a group's members. A failed read counts as a problem of the group.
async fn read_member_health(fleet: &dyn Fleet, group: &Group) -> Vec<HealthProblem> {
    health_problems(fleet, group).await.unwrap_or_else(|error| {
        let text = format!("the health of its members cannot be read: {}", error.why);
        vec![HealthProblem::of_the_group(text)]
    })
}
