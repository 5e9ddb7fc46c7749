//! Compares a channel's messages with the simulated world, once a second. All times are seconds.

use std::collections::BTreeMap;

use esdb_rollout::notify::Message;
use uuid::Uuid;

use super::scenario::{NODES, VOTERS};
use crate::notify::link::LinkFaults;

/// How much later than the lease holder another worker may alert.
const STANDBY_DELAY: u64 = 130;

/// A process knows the update once it has been able to read it for this long.
const INFORMED_AFTER: u64 = 12;

/// The state of the world in one second.
pub struct Facts {
    pub responds: [bool; NODES],
    /// Whether a node that responds lists it as alive. Gossip can take many rounds to find a frozen member.
    pub is_listed: [bool; NODES],
    pub has_leader: bool,
    pub volumes_hang: bool,
    /// The node that the update has taken out of service.
    pub restarting: Option<usize>,
    pub processes: Vec<LiveProcess>,
}

pub struct LiveProcess {
    pub incarnation: u128,
    pub name: String,
    pub holds_lease: bool,
    pub link: LinkFaults,
}

fn is_majority(nodes: [bool; NODES]) -> bool {
    2 * nodes[..VOTERS].iter().filter(|is_included| **is_included).count() > VOTERS
}

impl Facts {
    fn store_responds_to(&self, process: &LiveProcess) -> bool {
        is_majority(self.responds) && self.has_leader && !process.link.store_hangs
    }

    fn can_read(&self, process: &LiveProcess) -> bool {
        self.store_responds_to(process) && !process.link.denial.is_some_and(|denial| denial.includes_reads)
    }

    /// What is wrong, each with whether this process can see it, and so must alert.
    fn problems(&self, process: &LiveProcess) -> Vec<(Problem, bool)> {
        let sees_a_node = !process.link.nodes_hang && self.responds.contains(&true);
        let store_responds = self.store_responds_to(process);
        let mut problems = Vec::new();

        if !is_majority(self.responds) {
            let is_visible = sees_a_node && !is_majority(self.is_listed);
            problems.push((Problem::Quorum, is_visible));
        }

        for voter in (0..VOTERS).filter(|voter| !self.responds[*voter]) {
            let is_unplanned = self.can_read(process) && self.restarting != Some(voter);
            let is_visible = sees_a_node && is_unplanned && !self.is_listed[voter];
            problems.push((Problem::Voter(voter), is_visible));
        }

        if process.link.denial.is_some() {
            let is_visible = store_responds;
            problems.push((Problem::Denial, is_visible));
        } else if !store_responds || self.volumes_hang {
            let is_visible = !sees_a_node && !store_responds;
            problems.push((Problem::Store, is_visible));
        }
        problems
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Quorum,
    Voter(usize),
    Denial,
    Store,
}

impl Problem {
    fn alerted_by(message: &Message) -> Option<Self> {
        match message.code.as_deref()? {
            "quorumLost" => Some(Self::Quorum),
            "storeAway" => Some(Self::Store),
            "voterDown" => {
                (0..VOTERS).find(|n| message.subject.starts_with(&format!("prod: esdb-{} ", n + 1))).map(Self::Voter)
            }
            _ => None,
        }
    }

    /// A denial and an outage of the event store have the same code.
    fn incident(self) -> Self {
        if self == Self::Denial { Self::Store } else { self }
    }

    /// The time within which the lease holder alerts, according to `docs/reference/notifications.md`.
    fn alerted_within(self) -> u64 {
        match self {
            Self::Quorum => 30,
            Self::Voter(_) => 45,
            Self::Denial => 55,
            Self::Store => 100,
        }
    }

    /// How long the next poll, read or overdue heartbeat can take to show that the problem has returned.
    fn noticed_within(self) -> u64 {
        match self {
            Self::Quorum | Self::Voter(_) => 6,
            Self::Denial => 20,
            Self::Store => 45,
        }
    }
}

/// For how long, without a break, a problem has existed, a process could see it, and could see it as the lease holder.
#[derive(Clone, Copy, Default)]
struct Durations {
    existed: u64,
    visible: u64,
    visible_with_lease: u64,
}

impl Durations {
    fn is_alert_overdue(&self, problem: Problem) -> bool {
        let limit = problem.alerted_within();
        self.visible_with_lease > limit || self.visible > limit + STANDBY_DELAY
    }
}

/// Adds a second to a duration that continues, and otherwise resets it.
fn extend(seconds: u64, continues: bool) -> u64 {
    if continues { seconds + 1 } else { 0 }
}

/// What one process has been able to observe.
#[derive(Default)]
struct Observer {
    name: String,
    could_read_for: u64,
    problems: BTreeMap<Problem, Durations>,
}

#[derive(Default)]
pub struct Judge {
    /// The running processes, by incarnation.
    observers: BTreeMap<u128, Observer>,
    /// The open incidents about a [`Problem`], each with the process that opened it.
    open: BTreeMap<Uuid, (Problem, u128)>,
    /// The processes that have held the lease, in order.
    holders: Vec<u128>,
    has_update_ended: bool,
}

impl Judge {
    pub fn note_holder(&mut self, incarnation: u128) {
        self.holders.push(incarnation);
    }

    /// From here on, the only rule is that incidents close.
    pub fn note_end(&mut self) {
        self.has_update_ended = true;
    }

    /// Fails if the message resolves an incident whose problem still exists, or if it reports the update's end and
    /// leaves a former holder's incident about the event store open.
    pub fn check_message(&mut self, sender: &str, message: &Message) -> Result<(), String> {
        let (incarnation, observer) = self.observers.iter().find(|(_, observer)| observer.name == sender).unwrap();
        for (resolved, _) in message.closes.iter().filter_map(|incident| self.open.remove(incident)) {
            for (problem, Durations { existed, .. }) in &observer.problems {
                let should_have_noticed = *existed > problem.noticed_within();
                if problem.incident() == resolved && should_have_noticed && !self.has_update_ended {
                    return Err(format!("false recovery: {problem:?} has lasted {existed} s: {}", message.subject));
                }
            }
        }

        if let Some((incident, problem)) = message.opens.zip(Problem::alerted_by(message)) {
            self.open.insert(incident, (problem, *incarnation));
        }

        if message.moment == "ended" && self.has_an_incident_of_a_former_holder() {
            return Err("missing recovery: `ended` leaves a former holder's incident open".into());
        }
        Ok(())
    }

    /// Fails if a process has been able to see a problem for too long, and no incident about it is open.
    pub fn check_second(&mut self, facts: &Facts) -> Result<(), String> {
        self.observers.retain(|incarnation, _| facts.processes.iter().any(|live| live.incarnation == *incarnation));

        for process in &facts.processes {
            let observer = self.observers.entry(process.incarnation).or_default();

            // A process that knows the update stays informed, even if it can no longer read it.
            let is_informed = observer.could_read_for >= INFORMED_AFTER;
            observer.name.clone_from(&process.name);
            observer.could_read_for = extend(observer.could_read_for, is_informed || facts.can_read(process));

            let earlier = std::mem::take(&mut observer.problems);
            for (problem, is_visible) in facts.problems(process) {
                let before = earlier.get(&problem).copied().unwrap_or_default();
                let visible = extend(before.visible, is_visible && is_informed);
                let visible_with_lease = extend(before.visible_with_lease, visible > 0 && process.holds_lease);
                let durations = Durations { existed: before.existed + 1, visible, visible_with_lease };
                observer.problems.insert(problem, durations);

                // The alert about the quorum stands for the voters and for the event store.
                let is_open = self.open.values().any(|(open, _)| [problem.incident(), Problem::Quorum].contains(open));
                if durations.is_alert_overdue(problem) && !is_open && !self.has_update_ended {
                    return Err(format!("missing alert: {} has seen {problem:?} for {visible} s", process.name));
                }
            }
        }
        Ok(())
    }

    /// Whether an incident is open that must close. One whose sender has died does not count, because that process may
    /// have been unable to store it. The exception is the one that `ended` closes.
    pub fn has_an_open_outage(&self) -> bool {
        let has_living_sender = self.open.values().any(|(_, sender)| self.observers.contains_key(sender));
        has_living_sender || (self.has_update_ended && self.has_an_incident_of_a_former_holder())
    }

    /// Whether an incident about the event store is open, whose sender has passed the lease to another process.
    pub fn has_an_incident_of_a_former_holder(&self) -> bool {
        let is_former_holder = |sender| self.holders.contains(sender) && self.holders.last() != Some(sender);
        self.open.values().any(|(problem, sender)| *problem == Problem::Store && is_former_holder(sender))
    }
}
