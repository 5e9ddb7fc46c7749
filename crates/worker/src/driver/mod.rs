//! Drives one update: wake → read and fold → observe → decide → audit → execute → append. The aggregate makes every
//! decision; the driver only performs the I/O.

mod act;
mod earlier;
mod execute;
mod heir;
mod holder;
mod intent;
mod leaving;
mod notices;
mod polls;
mod probing;
mod reach;
mod reading;
mod record;
mod sights;
mod ticket;

use std::time::Duration;

use tokio::sync::{mpsc, watch};

pub(super) use self::sights::Observations;
use super::observer::Sight;
use super::{ClusterHandle, Shared, Stop, Worker, asked, neighbours};
use crate::aggregate::{Decision, Inputs, Signals, Update};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::time::Moment;
use crate::update::event::{Number, StepDelayed};
use crate::update::limits::LASTING;
use crate::update::observed::Observed;
use crate::update::react::{Verdict, Waiting, serves_unheard};
use crate::update::state::round_ms;
use crate::views::trouble::STORE_AWAY;

/// The interval at which the update's stream is polled. The subscription reports new events sooner, but can fail.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The polling interval for an update that is scheduled for later. A command wakes its driver at once.
const UNTIMELY_EVERY: Duration = Duration::from_secs(60);

/// The maximum number of queries for one decision. After that, the stream is read again first.
const QUERIES_MAX: usize = 4;

pub(super) struct Driver {
    worker: Worker,
    update: UpdateId,
    cluster: ClusterName,
    handle: ClusterHandle,
    stop: watch::Receiver<Stop>,
    shared: Shared,
    wake: mpsc::Receiver<()>,
    /// The fold of the update's stream.
    aggregate: Update,
    signals: Signals,
    reading: reading::Reading,
    reach: reach::Reach,
    sights: Observations,
    intent: intent::Intent,
    ticket: ticket::Ticket,
    holding: holder::Holding,
    notices: notices::Notices,
    /// The tasks and hooks that this process is running, with the revisions of their intents.
    commands: Vec<(Revision, execute::RunningCommand)>,
    health: polls::HealthPoller,
    probes: probing::Probes,
    heir: heir::Heir,
}

/// What the loop does after an iteration.
enum After {
    /// Run again immediately, because the state has changed.
    Again,
    /// Run again on the next observation or wake-up, or after this delay.
    Rest(Duration),
    /// Stop driving this update.
    Leave,
}

impl Driver {
    pub fn new(
        worker: Worker,
        update: UpdateId,
        cluster: ClusterName,
        handle: ClusterHandle,
        stop: watch::Receiver<Stop>,
        shared: Shared,
        wake: mpsc::Receiver<()>,
    ) -> Self {
        let began = worker.clock.now();
        Self {
            worker,
            update,
            cluster,
            handle,
            stop,
            shared,
            wake,
            aggregate: Update::default(),
            signals: Signals::default(),
            reading: Default::default(),
            reach: reach::Reach::since(began),
            sights: Observations::default(),
            intent: Default::default(),
            ticket: Default::default(),
            holding: Default::default(),
            notices: Default::default(),
            commands: Vec::new(),
            health: Default::default(),
            probes: Default::default(),
            heir: Default::default(),
        }
    }

    fn now(&self) -> Moment {
        self.worker.clock.now()
    }

    #[tracing::instrument(name = "update", skip_all, fields(update = %self.update, cluster = %self.cluster))]
    pub async fn run(mut self) {
        loop {
            self.take_sights();
            let after = self.advance().await;
            match after {
                After::Again => {}
                After::Leave => return,
                After::Rest(rest) => self.rest(rest).await,
            }
            // Only the lease holder must bring the update to a safe point before it stops.
            let is_needed = self.node_in_hand_is_down()
                && !self.is_back_unrecorded()
                && !serves_unheard(self.aggregate.state(), &self.sights.watch, self.now());
            let is_needed = is_needed || self.can_record_own_hook();
            if *self.stop.borrow() == Stop::AtSafePoint && !(self.is_mine() && is_needed) {
                if self.is_mine() && self.aggregate.state().end.is_none() {
                    tracing::info!("handed over at a safe point: no node is out of service");
                    self.shared.hands.offer(self.update, self.worker.writer.incarnation, true);
                }
                return;
            }
        }
    }

    /// Waits for an observation, a wake-up or a stop request, for at most `delay`.
    async fn rest(&mut self, rest: Duration) {
        tokio::select! {
            sight = self.sights.next() => {
                if let Some(sight) = sight {
                    self.absorb(sight);
                }
            }
            Some(()) = self.wake.recv() => self.reading.may_have_more(),
            () = asked(&mut self.stop) => {}
            () = tokio::time::sleep(rest) => {}
        }
    }

    fn take_sights(&mut self) {
        while let Some(sight) = self.sights.waiting() {
            self.absorb(sight);
        }
    }

    fn absorb(&mut self, sight: Sight) {
        self.sights.absorb(sight, self.aggregate.state(), &*self.handle.fleet);
        let in_hand =
            self.aggregate.state().in_hand.as_ref().and_then(|hand| self.sights.instances.get(&hand.instance));
        if let Some(seen) = in_hand {
            self.ticket.note_return(self.aggregate.state(), seen);
        }
    }

    async fn advance(&mut self) -> After {
        if let Some(after) = self.read_on().await {
            return after;
        }
        match &self.aggregate.state().holder {
            None => return self.begin().await,
            Some(holder) if holder.incarnation != self.worker.writer.incarnation => {
                self.sights.forget();
                self.run_probe(None);
                if self.aggregate.state().end.is_some() {
                    return self.leave_ended().await;
                }
                return self.watch_holder().await;
            }
            Some(_) => {}
        }
        if self.aggregate.state().plan.is_none() && self.aggregate.state().end.is_none() {
            // Do not survey before the scheduled start, because the results would be stale by then.
            if self.untimely().is_none() {
                self.look_up_earlier().await;
                let (request, operation) = (self.aggregate.state().request.as_ref(), &self.aggregate.spec().operation);
                let asked = request.map(|request| (request, operation, &*self.worker.log));
                let beside = neighbours(&self.worker.clusters, &self.cluster);
                self.sights.look_around(&self.handle, &beside, &self.worker.clock, asked).await;
            }
        } else if !self.sights.are_open()
            && let Some(plan) = &self.aggregate.state().plan
        {
            let nodes = plan.members.iter().map(|m| (m.node.clone(), m.address.clone())).collect();
            let instances = plan.members.iter().map(|m| m.instance.clone()).collect();
            self.sights.open_eyes(nodes, instances, &self.worker.clock, &self.handle);
        }
        if self.aggregate.state().plan.is_some() {
            self.look_up_earlier().await;
        }
        self.ask_the_heir().await;
        let decision = self.decide().await;
        self.offer(&decision);
        match decision {
            Decision::Record(entries) => self.record_entries(entries).await,
            Decision::Call(_) | Decision::Execute(_) => self.act(decision).await,
            Decision::Wait(waiting) => self.wait(waiting).await,
            Decision::Done(Verdict::Ended) => self.leave_ended().await,
            _ => After::Rest(READ_EVERY),
        }
    }

    /// Gets the aggregate's next decision, running the queries that it requests first.
    async fn decide(&mut self) -> Decision {
        self.collect_commands().await;
        self.collect_health().await;
        self.signals.freeze = None;
        let mut queries = 0;
        loop {
            // A query can take seconds, and decisions that bring a node back need fresh observations.
            self.take_sights();
            self.sights.collect_survey(self.now());
            self.collect_writes();
            let directive = self.aggregate.decide(&self.inputs(), self.now());
            match directive.decision {
                Decision::Observe(query) if queries < QUERIES_MAX => self.query(query).await,
                decision => {
                    self.poll(&directive.polls);
                    return decision;
                }
            }
            queries += 1;
        }
    }

    fn inputs(&self) -> Inputs<'_> {
        let mut inputs = Inputs::new(self.observed(), &self.signals);
        inputs.survey = self.sights.dated_survey();
        inputs.survey_unanswered_for = self.sights.unanswered_for(self.now());
        inputs
    }

    fn observed(&self) -> Observed<'_> {
        let ticket = self.ticket.in_hand(self.aggregate.state());
        let failing_since = self.shared.beats.borrow().failing_since;
        Observed {
            me: self.worker.writer.incarnation,
            update: self.update,
            watch: &self.sights.watch,
            instances: &self.sights.instances,
            fleet_trouble: self.sights.fleet_trouble.as_ref(),
            intent: self.intent.own(),
            ticket_called: ticket.and_then(|t| t.called),
            ticket_type: self.type_of_the_heir(),
            store: &self.reach.seen,
            appends_fail_since: failing_since.map(|since| since.max(self.reach.served_at)),
            survey: self.sights.survey(),
            policy: &self.handle.policy,
            own_instance: self.sights.own_instance.as_ref(),
            took_over_at: self.holding.took_over_at(),
            ticket_spent: ticket.is_some_and(|t| t.spent),
            ticket_in_vain: false,
            wall: self.worker.clock.wall(),
        }
    }

    async fn wait(&mut self, waiting: Waiting) -> After {
        let now = self.now();
        let outage = self.shared.beats.borrow().outage.filter(|(_, to)| *to > self.reach.outages_told);
        if let Some((from, to)) = outage {
            self.reach.outages_told = to;
            let at = |moment| (self.worker.clock.wall() - now.since(moment)).strftime("%H:%M:%S");
            let detail = format!("the event store was unavailable for writes from {} to {} UTC", at(from), at(to));
            let numbers = vec![Number { name: "seconds".into(), value: round_ms(to.since(from).as_secs_f64()) }];
            let fact = StepDelayed { reason: STORE_AWAY.into(), detail, numbers, ..waiting.into() };
            return self.record(fact).await;
        }
        if self.reach.seen.away_since.is_none() && self.notices.records(self.aggregate.state(), &waiting, now) {
            return self.record(StepDelayed::from(waiting)).await;
        }
        self.notices.say_waits(self.aggregate.state(), &waiting, now);
        After::Rest(self.untimely().map_or(READ_EVERY, |left| left.min(UNTIMELY_EVERY)))
    }

    /// The time until the request's `not_before`, if that is in the future and the update has no plan yet.
    fn untimely(&self) -> Option<Duration> {
        let at =
            self.aggregate.state().request.as_ref()?.not_before.filter(|_| self.aggregate.state().plan.is_none())?;
        let wall = self.worker.clock.wall();
        (at > wall).then(|| at.duration_since(wall).unsigned_abs())
    }

    fn node_in_hand_is_down(&self) -> bool {
        self.aggregate.node_is_out_of_service()
    }

    /// Whether this process should record a hook's outcome before it stops. It does not wait through a lasting event
    /// store outage.
    fn can_record_own_hook(&self) -> bool {
        let (now, failing_since) = (self.now(), self.shared.beats.borrow().failing_since);
        self.aggregate.awaits_own_hook(&self.signals, now) && failing_since.is_none_or(|at| now.since(at) < LASTING)
    }

    /// Whether the current node is running again, but that cannot be recorded because appends fail. The event store
    /// may have been replaced, so a stopping worker does not wait for it.
    fn is_back_unrecorded(&self) -> bool {
        let is_back = self.ticket.in_hand(self.aggregate.state()).is_some_and(|ticket| ticket.spent);
        is_back && self.shared.beats.borrow().failing_since.is_some()
    }

    /// Notes that an event store call which started at `since` failed.
    async fn store_is_away(&mut self, since: Moment) {
        let node_is_down = self.node_in_hand_is_down();
        self.reach.is_away(since, &*self.worker.log, node_is_down).await;
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Free the slot however the driver ends, including by a panic.
        self.shared.hands.let_go(self.update);
    }
}
