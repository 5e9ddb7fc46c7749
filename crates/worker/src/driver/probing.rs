//! Has a client write to the cluster meanwhile, where the request asks for that, and writes down what it saw. Where a write waited for longer than the
//! request allows, no further node is taken before a person says so. The node in hand is finished, and a rollback goes ahead.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::Driver;
use super::hold::{ends_a_turn, taken};
use crate::domain::time::{Moment, lasting};
use crate::domain::writes::ProbedWrites;
use crate::ports::EventLog;
use crate::probe::Probe;
use crate::reports::ReportListener;
use crate::update::event::{Event, WritesProbed};
use crate::update::probing::Probing;
use crate::update::react::Next;
use crate::update::state::{Body, Recorded, WRITE_GAP};

/// A client has its first write acknowledged within this, or something is wrong.
const WRITES_WITHIN: Duration = Duration::from_secs(30);

/// Where no node is taken for so long after the last, that may go on for days, and nobody writes meanwhile.
const RESTS_AFTER: Duration = Duration::from_secs(60);

/// The clients that write, and what they saw.
#[derive(Default)]
pub(super) struct Probes {
    /// What the request asks for.
    pub wish: Option<Probing>,
    own: Option<Own>,
    /// What is not written down yet.
    untold: Option<WritesProbed>,
    /// The longest time that a write waited, as far as it is written down.
    told: f64,
    /// Until when reports of others were heard.
    heard: Option<jiff::Timestamp>,
    /// What was worse than the request allows, since the last node was taken.
    too_much: Option<String>,
}

/// This process's own client, and its ears for those elsewhere.
struct Own {
    name: String,
    began: Moment,
    probe: Probe,
    ears: ReportListener,
}

impl Probes {
    /// Takes in what stands in the stream.
    pub fn folded(&mut self, recorded: &Recorded) {
        let Body::Event(event) = &recorded.body else { return };
        if let Event::WritesProbed(probed) = &**event {
            (self.untold, self.heard) = (None, Some(recorded.at));
            self.told = self.told.max(probed.writes.longest_gap_seconds);
            self.too_much = probed.too_much().or(self.too_much.take());
        } else if let Event::NodeSelected(_) = &**event {
            // Whatever was known then is settled.
            self.too_much = None;
            self.own.iter().for_each(|own| own.ears.give_up_the_silent());
        }
    }

    /// Nobody writes any more.
    pub fn rest(&mut self, now: jiff::Timestamp) {
        if self.own.is_some() {
            self.take_in();
            (self.own, self.heard) = (None, Some(now));
        }
    }

    fn take_in(&mut self) {
        let Some(own) = &self.own else { return };
        let news = std::iter::once((own.name.clone(), own.probe.news())).chain(own.ears.news());
        for (by, writes) in news.filter(|(_, writes)| !writes.is_empty()) {
            let limit_seconds = self.wish.as_ref().and_then(|wish| wish.max_write_gap).map(|gap| gap.as_secs_f64());
            let none = || WritesProbed { by: by.clone(), writes: ProbedWrites::default(), limit_seconds };
            let untold = self.untold.get_or_insert_with(none);
            if untold.writes.add(&writes) {
                untold.by = by;
            }
        }
    }

    /// Whether it was worse than all that is written down.
    fn have_news(&self) -> bool {
        let untold = self.untold.as_ref().map(|untold| &untold.writes);
        untold.is_some_and(|writes| writes.longest_gap_seconds > self.told || writes.harm().is_some())
    }

    /// Why it cannot be said that the cluster takes writes, and whether that is to be expected.
    fn unknown(&self, now: Moment) -> Option<(String, bool)> {
        let own = self.own.as_ref()?;
        if own.probe.seen().acknowledged == 0 {
            let trouble = own.probe.trouble().map(|why| format!(": {why}")).unwrap_or_default();
            let is_early = now.since(own.began) < WRITES_WITHIN;
            return Some((format!("no write of probe {} was acknowledged yet{trouble}", own.name), is_early));
        }
        let (name, silent) = own.ears.silent()?;
        Some((format!("probe {name} has reported nothing for {}", lasting(silent)), false))
    }
}

impl Driver {
    fn begin_to_probe(&mut self) {
        if let Some(own) = &self.probes.own {
            // A person may come after days.
            own.probe.write_seldom(self.state.in_hand.is_none() && self.state.parked.is_some());
            return;
        }
        let (worker, now) = (&self.worker, self.now());
        let cluster: Arc<dyn EventLog> =
            self.shared.commands.client(&self.cluster).unwrap_or_else(|| worker.log.clone());
        let name = format!("worker-{}", worker.writer.worker);
        let life = Uuid::new_v5(&worker.writer.incarnation.0, format!("{}\n{now}", self.update).as_bytes());
        let since = self.probes.heard.or(self.state.accepted_at).unwrap_or_else(|| worker.clock.wall());
        let probe = Probe::start(cluster, worker.clock.clone(), &name, life);
        let ears = ReportListener::open(worker.log.clone(), worker.clock.clone(), &self.cluster, since);
        self.probes.own = Some(Own { name, began: now, probe, ears });
    }

    /// What is to be done now: `next`, with what became of writes meanwhile; but no further node where one waited for too long.
    pub(super) fn with_writes_probed(&mut self, next: Next) -> Next {
        let Some(wish) = self.probes.wish.clone() else { return next };
        if self.state.plan.is_none() || self.state.end.is_some() {
            return next;
        }
        let takes_a_node = taken(&next).is_some();
        let has_just_been = self.state.turn_ended.is_some_and(|at| self.now().since(at) < RESTS_AFTER);
        if takes_a_node || has_just_been || self.state.in_hand.is_some() {
            self.begin_to_probe();
        } else {
            self.probes.rest(self.worker.clock.wall());
        }
        let Next::Record(mut facts) = next else { return next };
        self.probes.take_in();
        let is_pardoned = self.pardons.has(WRITE_GAP);
        if takes_a_node
            && wish.max_write_gap.is_some()
            && !(is_pardoned || self.state.goes_back())
            && let Some(next) = self.unless_writes_waited()
        {
            return next;
        }
        // What a person has pardoned is told before the next node is taken, and not with it.
        let ends = facts.iter().any(Event::ends_the_update) && self.probes.have_news();
        if ends || facts.iter().any(ends_a_turn) || takes_a_node && is_pardoned {
            facts.splice(0..0, self.probes.untold.clone().map(Event::from));
        }
        Next::Record(facts)
    }

    /// What comes next in place of a further node, if one must not be taken.
    fn unless_writes_waited(&self) -> Option<Next> {
        let news = self.probes.untold.clone().filter(|news| news.too_much().is_some());
        let known = news.as_ref().and_then(WritesProbed::too_much).or(self.probes.too_much.clone());
        let (found, is_early) = match known {
            Some(found) => (found, false),
            None => self.probes.unknown(self.now())?,
        };
        if is_early {
            return Some(self.waits(None, WRITE_GAP, found, false));
        }
        let id = self.update;
        let remedy = format!(
            "no node is down; find out why, then take the next node: esdb-rollout retry {id}; or end the update: esdb-rollout cancel {id}"
        );
        Some(match self.parked(WRITE_GAP, found, remedy) {
            Next::Record(parked) => Next::Record(news.map(Event::from).into_iter().chain(parked).collect()),
            waits => waits,
        })
    }
}
