//! Account of the places that were asked for, by the history and by what EC2 shows. It makes no call.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::domain::capacity::{Reservation, WantedPlace, tag_of};
use crate::domain::ids::{InstanceType, NodeName, Revision, UpdateId};
use crate::domain::time::Moment;
use crate::update::event::Event;
use crate::update::limits::{ACT_WINDOW, TAKE_OVER_QUIET};
use crate::update::state::{Body, Recorded};

/// EC2 shows within this what it has done. It usually does so at once.
pub(super) const SHOWN_WITHIN: Duration = Duration::from_secs(10);

/// A place that has been free for so long is none that an instance which runs is about to take.
const SETTLES: Duration = Duration::from_secs(5);

/// What EC2 said longer ago than this of a free place does not count.
const FRESH: Duration = Duration::from_secs(4);

/// A place that a fact asks for.
struct AskedPlace {
    revision: Revision,
    place: WantedPlace,
    /// Whether EC2 has shown its reservation, and whether that was cancelled.
    is_shown: bool,
    is_cancelled: bool,
    /// Unless that was cancelled it may be there until then, whether EC2 shows it or not.
    until: Moment,
    /// Why EC2 made none, and when another one is worth a try.
    refused: Option<(String, Moment)>,
}

/// How it stands with a type.
pub(super) enum Availability {
    /// A place is free.
    Held,
    /// One may come, or is about to be taken.
    Awaited,
    /// There is none, for this reason.
    Lacking(String),
    /// One is to be asked for.
    ToAsk,
}

/// What is reserved for the update. It is for one node at a time.
#[derive(Default)]
pub(super) struct Reservations {
    /// The node for which places were asked for. `None`: nothing is reserved.
    pub node: Option<NodeName>,
    /// When that node was last to be taken, or stopped; `None` once its turn is over.
    pub wanted: Option<Moment>,
    asked: Vec<AskedPlace>,
    /// The last fact that announces that all is cancelled, how many there were, and when it was seen.
    pub release: Option<(Revision, u32, Moment)>,
    /// The last fact of this process that announces a call, and when it was first sent. A call is made once, or never.
    announced: Option<(Revision, Moment)>,
    /// What EC2 showed last, and when it was asked.
    shown: Option<(Moment, Vec<Reservation>)>,
    /// When it was last asked, and what went wrong then.
    pub looked: Option<(Moment, Option<String>)>,
    free_since: BTreeMap<InstanceType, Moment>,
}

impl Reservations {
    /// Takes in what stands in the stream.
    pub fn folded(&mut self, update: UpdateId, recorded: &Recorded) {
        let Body::Event(event) = &recorded.body else { return };
        if let Event::CapacityRequested(e) = &**event {
            let tag = tag_of(update, recorded.revision);
            self.node = Some(e.node.clone());
            self.asked.push(AskedPlace {
                revision: recorded.revision,
                place: WantedPlace::new(e.instance.clone(), e.instance_type.clone(), e.until, tag),
                is_shown: false,
                is_cancelled: false,
                until: recorded.seen.after(TAKE_OVER_QUIET + SHOWN_WITHIN),
                refused: None,
            });
        } else if let Event::CapacityReleaseRequested(e) = &**event {
            self.release = Some((recorded.revision, e.attempt, recorded.seen));
        } else if let Event::CapacityReleased(_) = &**event {
            *self = Self::default();
        } else if let Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_) = &**event {
            self.wanted = None;
        }
    }

    /// The store acknowledged an append of this process, whose facts stand from `first` on.
    pub fn acknowledged(&mut self, first: Revision, first_sent: Moment) {
        let last = self.asked.last().map(|asked| asked.revision).max(self.release.map(|(revision, ..)| revision));
        if let Some(last) = last.filter(|last| *last >= first) {
            self.announced = Some((last, first_sent));
        }
    }

    /// The place whose call is to be made now.
    pub fn take_place(&mut self, now: Moment) -> Option<WantedPlace> {
        let (revision, sent) = self.announced?;
        let asked = self.asked.iter().find(|asked| asked.revision == revision)?;
        self.announced = None;
        (now.since(sent) <= ACT_WINDOW).then(|| asked.place.clone())
    }

    /// Until when what was announced last may be cancelled.
    pub fn take_release(&mut self) -> Option<Moment> {
        let (revision, ..) = self.release?;
        self.announced.take_if(|(of, _)| *of == revision).map(|(_, sent)| sent.after(ACT_WINDOW))
    }

    /// What came of a call: until when its reservation may still appear, or why there is none.
    pub fn came_of(&mut self, place: &WantedPlace, until: Moment, refused: Option<(String, Moment)>) {
        for asked in self.asked.iter_mut().filter(|asked| asked.place == *place) {
            (asked.until, asked.refused) = (until, refused.clone());
        }
    }

    /// EC2 was asked then, and showed this.
    pub fn show(&mut self, at: Moment, there: Vec<Reservation>) {
        for asked in self.asked.iter_mut().filter(|asked| there.iter().any(|r| r.tag == asked.place.tag)) {
            (asked.is_shown, asked.until) = (true, asked.until.max(at.after(SHOWN_WITHIN)));
        }
        let is_free = |t: &InstanceType| there.iter().any(|r| r.is_free && r.instance_type == *t);
        self.free_since.retain(|t, _| is_free(t));
        for reservation in there.iter().filter(|r| r.is_free) {
            self.free_since.entry(reservation.instance_type.clone()).or_insert(at);
        }
        self.shown = Some((at, there));
    }

    /// What EC2 showed last, and when it was asked.
    pub fn shown(&self) -> Option<(Moment, &[Reservation])> {
        self.shown.as_ref().map(|(at, there)| (*at, &**there))
    }

    /// What went wrong when EC2 was last asked.
    pub fn trouble(&self) -> Option<&str> {
        self.looked.as_ref()?.1.as_deref()
    }

    /// What EC2 showed a moment ago.
    pub fn fresh(&self, now: Moment) -> Option<&[Reservation]> {
        self.shown().filter(|(at, _)| now.since(*at) <= FRESH).map(|(_, there)| there)
    }

    /// How many places are reserved for a type.
    pub fn places(&self, t: &InstanceType) -> u32 {
        let there = self.shown().map_or(&[][..], |(_, there)| there);
        u32::try_from(there.iter().filter(|r| r.instance_type == *t).count()).unwrap_or(u32::MAX)
    }

    /// How it stands with a type for which `most` places may be reserved.
    pub fn standing(&self, t: &InstanceType, most: u32, now: Moment) -> Availability {
        if let Some(since) = self.free_since.get(t) {
            return if now.since(*since) >= SETTLES { Availability::Held } else { Availability::Awaited };
        }
        let of_type = || self.asked.iter().filter(|asked| asked.place.instance_type == *t);
        if of_type().any(|asked| !asked.is_shown && asked.refused.is_none() && now < asked.until) {
            return Availability::Awaited;
        }
        match of_type().next_back().and_then(|asked| asked.refused.as_ref()) {
            Some((why, again)) if now < *again => Availability::Lacking(why.clone()),
            Some(_) | None if self.places(t) >= most => {
                Availability::Lacking(format!("instances that run take all {most} places that may be reserved"))
            }
            Some(_) | None => Availability::ToAsk,
        }
    }

    /// A reservation was cancelled. What EC2 showed before that is not believed any more.
    pub fn cancelled(&mut self, reservation: &Reservation) {
        (self.shown, self.looked) = (None, None);
        for asked in self.asked.iter_mut().filter(|asked| asked.place.tag == reservation.tag) {
            asked.is_cancelled = true;
        }
    }

    /// What is there and is still to be cancelled.
    pub fn left(&self) -> Vec<Reservation> {
        let is_cancelled = |r: &&Reservation| self.asked.iter().any(|a| a.is_cancelled && a.place.tag == r.tag);
        self.shown().map_or(&[][..], |(_, there)| there).iter().filter(|r| !is_cancelled(r)).cloned().collect()
    }

    /// Whether nothing is reserved any more, nor will be.
    pub fn are_gone(&self, now: Moment) -> bool {
        let is_gone = |asked: &AskedPlace| asked.is_cancelled || asked.refused.is_some() || now >= asked.until;
        self.fresh(now).is_some_and(<[Reservation]>::is_empty) && self.asked.iter().all(is_gone)
    }
}
