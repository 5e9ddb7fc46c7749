//! Drives one update: wake → read on and fold → observe → react → audit → act → append.

mod act;
mod capacity;
mod checks;
mod earlier;
mod heir;
mod hold;
mod holder;
mod hooks;
mod intent;
mod leaving;
mod notices;
mod probing;
mod reach;
mod reading;
mod record;
mod reservations;
mod sights;
mod task;
mod ticket;

use std::time::Duration;

use tokio::sync::{mpsc, watch};

pub(super) use self::sights::Observations;
use super::observer::Sight;
use super::{ClusterHandle, Shared, Stop, Worker, asked, neighbours};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::time::Moment;
use crate::update::event::{Number, StepDelayed};
use crate::update::observed::Observed;
use crate::update::react::{Next, Verdict, Waiting, react, serves_unheard};
use crate::update::state::{State, round_ms};
use crate::views::trouble::STORE_AWAY;

/// The stream is read on at least this often. The subscription tells of news sooner, and may fail.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The same for an update whose time has not come. A command wakes its driver.
const UNTIMELY_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Driver {
    worker: Worker,
    update: UpdateId,
    cluster: ClusterName,
    handle: ClusterHandle,
    stop: watch::Receiver<Stop>,
    shared: Shared,
    wake: mpsc::Receiver<()>,
    /// The fold of the update's stream.
    state: State,
    reading: reading::Reading,
    reach: reach::Reach,
    sights: Observations,
    intent: intent::Intent,
    ticket: ticket::Ticket,
    holding: holder::Holding,
    notices: notices::Notices,
    work: task::Work,
    reservations: reservations::Reservations,
    probes: probing::Probes,
    pardons: hold::Pardons,
    word: hooks::Word,
    hooks: hooks::LastHook,
    heir: heir::Heir,
}

/// What the loop does after one look.
enum After {
    /// Look again at once: something has changed.
    Again,
    /// Look again when something is seen, or after this long.
    Rest(Duration),
    /// Nothing more to do here.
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
            state: State::default(),
            reading: Default::default(),
            reach: reach::Reach::since(began),
            sights: Observations::default(),
            intent: Default::default(),
            ticket: Default::default(),
            holding: Default::default(),
            notices: Default::default(),
            work: Default::default(),
            reservations: Default::default(),
            probes: Default::default(),
            pardons: Default::default(),
            word: Default::default(),
            hooks: Default::default(),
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
            // What another holds is the other's to bring to a safe point.
            let is_needed = self.node_in_hand_is_down()
                && !self.is_back_unrecorded()
                && !serves_unheard(&self.state, &self.sights.watch, self.now());
            if *self.stop.borrow() == Stop::AtSafePoint && !(self.is_mine() && is_needed) {
                if self.is_mine() && self.state.end.is_none() {
                    tracing::info!("handed over at a safe point: no node is out of service");
                    self.shared.hands.offer(self.update, self.worker.writer.incarnation, true);
                }
                return;
            }
        }
    }

    /// Waits until something is seen, somebody wakes us, or `rest` has passed.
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
        self.sights.absorb(sight, &self.state, &*self.handle.fleet);
        let in_hand = self.state.in_hand.as_ref().and_then(|hand| self.sights.instances.get(&hand.instance));
        if let Some(seen) = in_hand {
            self.ticket.note_return(&self.state, seen);
        }
    }

    async fn advance(&mut self) -> After {
        if let Some(after) = self.read_on().await {
            return after;
        }
        match &self.state.holder {
            None => return self.begin().await,
            Some(holder) if holder.incarnation != self.worker.writer.incarnation => {
                self.sights.forget();
                self.probes.rest(self.worker.clock.wall());
                if self.state.end.is_some() {
                    return self.leave_ended().await;
                }
                return self.watch_holder().await;
            }
            Some(_) => {}
        }
        if self.state.plan.is_none() && self.state.end.is_none() {
            // What is found before its time says nothing of what is there when it has come.
            if self.untimely().is_none() {
                self.look_up_earlier().await;
                let strategy = self.state.request.as_ref().map(|request| request.strategy).unwrap_or_default();
                let operation = crate::aggregate::Spec::of(strategy, self.work.task.clone()).operation;
                let asked = self.state.request.as_ref().map(|request| (request, &operation, &*self.worker.log));
                let beside = neighbours(&self.worker.clusters, &self.cluster);
                self.sights.look_around(&self.handle, &beside, &self.worker.clock, asked).await;
            }
        } else if !self.sights.are_open()
            && let Some(plan) = &self.state.plan
        {
            let nodes = plan.members.iter().map(|m| (m.node.clone(), m.address.clone())).collect();
            let instances = plan.members.iter().map(|m| m.instance.clone()).collect();
            self.sights.open_eyes(nodes, instances, &self.worker.clock, &self.handle);
        }
        self.ask_the_heir().await;
        // A look at a store that does not answer takes seconds, and what brings a node back rests on what was seen just now.
        self.take_sights();
        let now = self.now();
        let next = react(&self.state, &self.observed(), now);
        // First, so that EC2 is not asked again and again for as long as the cluster is frozen.
        let next = self.unless_frozen(next).await;
        let next = self.unless_checks_hold(next);
        let next = self.with_its_task(next).await;
        let next = self.with_writes_probed(next);
        let next = self.unless_the_world_objects(next).await;
        // It costs money, so nothing else keeps the node from being taken by then.
        let next = self.with_capacity_held(next).await;
        let next = self.after_its_hook(next).await;
        self.sights.set_cadence(&self.state);
        self.offer(&next);
        match next {
            Next::Record(facts) => self.record(facts).await,
            Next::Act(action) => self.act(action).await,
            Next::Wait(waiting) => self.wait(waiting).await,
            Next::Done(Verdict::Ended) => self.leave_ended().await,
            Next::Done(Verdict::HeldByAnother) => After::Rest(READ_EVERY),
        }
    }

    fn observed(&self) -> Observed<'_> {
        let ticket = self.ticket.in_hand(&self.state);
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
            let detail = format!("the store took no writes in time from {} to {} UTC", at(from), at(to));
            let numbers = vec![Number { name: "seconds".into(), value: round_ms(to.since(from).as_secs_f64()) }];
            let fact = StepDelayed { reason: STORE_AWAY.into(), detail, numbers, ..waiting.into() };
            return self.record(vec![fact.into()]).await;
        }
        if self.reach.seen.away_since.is_none() && self.notices.records(&self.state, &waiting, now) {
            return self.record(vec![StepDelayed::from(waiting).into()]).await;
        }
        self.notices.say_waits(&self.state, &waiting, now);
        After::Rest(self.untimely().map_or(READ_EVERY, |left| left.min(UNTIMELY_EVERY)))
    }

    /// How long it is until the update may be planned, if its request names a time that has not come.
    fn untimely(&self) -> Option<Duration> {
        let at = self.state.request.as_ref()?.not_before.filter(|_| self.state.plan.is_none())?;
        let wall = self.worker.clock.wall();
        (at > wall).then(|| at.duration_since(wall).unsigned_abs())
    }

    fn node_in_hand_is_down(&self) -> bool {
        let hand = self.state.in_hand.as_ref().filter(|hand| hand.step.out_of_service());
        hand.is_some_and(|hand| !(hand.has_a_task() && self.work.leaves_the_node_serving()))
    }

    /// Whether the node in hand runs again, and the store takes nothing that says so: it may be another store by now.
    fn is_back_unrecorded(&self) -> bool {
        let is_back = self.ticket.in_hand(&self.state).is_some_and(|ticket| ticket.spent);
        is_back && self.shared.beats.borrow().failing_since.is_some()
    }

    /// A call to the store that began then failed.
    async fn store_is_away(&mut self, since: Moment) {
        let node_is_down = self.node_in_hand_is_down();
        self.reach.is_away(since, &*self.worker.log, node_is_down).await;
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // However it ends: what is not driven is not in hand.
        self.shared.hands.let_go(self.update);
    }
}
