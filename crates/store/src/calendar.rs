//! Reads a cluster's bookings, and what will become of each.

use jiff::Timestamp;

use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::UpdateRequested;
use crate::freeze::frozen;
use crate::ports::{Clock, EventLog, ReadError};
use crate::reads::read_recent_admissions;
use crate::summaries::admitted_since;
use crate::tracked::Tracked;
use crate::update::booking::{Outlook, Surroundings};
use crate::update::follow_up::Recent;
use crate::waiting::{self, Search, bookings_among};

#[derive(Clone, Debug, Default)]
pub struct Calendar {
    pub active: Option<Tracked>,
    /// In the order of their start.
    pub bookings: Vec<(Tracked, Outlook)>,
}

impl Calendar {
    pub async fn read(cluster: &ClusterName, log: &dyn EventLog, clock: &dyn Clock) -> Result<Self, ReadError> {
        let bookings = waiting::bookings(log, clock, std::slice::from_ref(cluster), Search::Listed).await?;
        Box::pin(Self::among(cluster, &bookings, None, log, clock)).await
    }

    /// Like [`Self::read`], if the waiting `requests` are known. An `unstored` request counts as made now.
    pub async fn among(
        cluster: &ClusterName,
        requests: &[Tracked],
        unstored: Option<&UpdateRequested>,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Self, ReadError> {
        let replaced = unstored.and_then(|request| request.supersedes);
        let is_kept = |tracked: &&Tracked| tracked.is_for(cluster) && Some(tracked.update) != replaced;
        let bookings = bookings_among(requests.iter().filter(is_kept).cloned().collect());
        let since_the_oldest = async {
            match bookings.iter().map(|tracked| tracked.state().request_order).min() {
                Some(oldest) => admitted_since(log, cluster, oldest).await,
                None => Ok(Vec::new()),
            }
        };

        let now = clock.wall();
        let (admitted, admissions, freeze) =
            futures::try_join!(since_the_oldest, read_recent_admissions(log, cluster, 1), frozen(log, cluster, now))?;
        let active = match Admissions::fold(&admissions).active {
            Some(active) => Some(Tracked::read_unless_refused(log, clock, active).await?),
            None => None,
        };

        let unfinished = Vec::from_iter(bookings.iter().chain(&active).map(Tracked::as_recent));
        let surroundings = Surroundings {
            admitted: &admitted,
            unfinished: Recent(&unfinished),
            active: active.as_ref().map(|active| active.update),
            frozen_until: freeze.map(|freeze| freeze.until),
            unstored,
            now,
        };
        let with_outlook =
            |tracked: &Tracked| Some((tracked.clone(), tracked.booking()?.outlook(tracked.as_recent(), surroundings)));
        Ok(Self { bookings: bookings.iter().filter_map(with_outlook).collect(), active })
    }

    pub fn outlook(&self, booking: UpdateId) -> Option<&Outlook> {
        self.bookings.iter().find(|(tracked, _)| tracked.update == booking).map(|(_, outlook)| outlook)
    }

    /// The resizes that will run before and after a request that starts at `start`, each in their order. `own` is that
    /// request, or the update that it replaces.
    pub fn resizes_around(&self, start: Timestamp, own: Option<UpdateId>) -> (Vec<Tracked>, Vec<Tracked>) {
        let will_resize = |tracked: &&Tracked| {
            let update = tracked.as_recent();
            update.goes_on() && update.is_resize() && Some(update.id) != own
        };
        let valid = self.bookings.iter().filter(|(_, outlook)| !outlook.is_void()).map(|(tracked, _)| tracked);
        let active = self.active.iter().filter(|active| active.booking().is_none());
        let is_before = |tracked: &Tracked| tracked.booking().is_none_or(|booking| booking.due_at <= start);
        active.chain(valid).filter(will_resize).cloned().partition(is_before)
    }
}
