//! Reads what the [admission](crate::update::admission) of a request depends on.

use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::freeze::{Freeze, frozen};
use crate::ports::{Clock, EventLog, ReadError};
use crate::reads::read_recent_admissions;
use crate::tracked::Tracked;
use crate::update::admission::{CLAIMS_MAX, Candidate, Snapshot, claim, is_claimant};
use crate::waiting::{self, Search};

/// The streams of a [`Snapshot`].
#[derive(Debug, Default)]
pub struct Streams {
    pub admissions: Admissions,
    pub latest: Option<Tracked>,
    claimant: Option<Tracked>,
    superseded: Option<Tracked>,
    bookings: Vec<Tracked>,
    takes_turns: bool,
    pub freeze: Option<Freeze>,
}

/// Who needs a verdict. The other bookings may be many, so they are read only if they matter.
#[derive(Clone, Copy, Debug)]
pub struct Purpose {
    /// Whether it is the first verdict on the request, which looks for an equal booking.
    pub is_first: bool,
    /// Whether it is a standing worker's, which starts due bookings in turn.
    pub takes_turns: bool,
}

impl Purpose {
    pub const UNSTORED: Self = Self { is_first: true, takes_turns: false };
}

impl Streams {
    pub async fn read(
        candidate: &Candidate<'_>,
        purpose: Purpose,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Self, ReadError> {
        let request = candidate.request;
        let cluster = &request.cluster;
        let mut streams = Self { takes_turns: purpose.takes_turns, ..Self::default() };
        if !purpose.is_first && candidate.starts_later() && request.supersedes.is_none() {
            return Ok(streams);
        }

        // The bookings come first, because a worker may admit one meanwhile.
        if request.is_booking() && purpose.is_first {
            streams.bookings = waiting::bookings(log, clock, std::slice::from_ref(cluster), Search::Listed).await?;
        }
        streams.admissions = Admissions::fold(&read_recent_admissions(log, cluster, 1).await?);
        let Admissions { active, ever, .. } = &streams.admissions;

        if let Some(latest) = active.or(ever.last().copied()) {
            let latest = Tracked::read_unless_refused(log, clock, latest).await?;
            streams.claimant = claimant(&latest, cluster, log, clock).await?;
            streams.latest = Some(latest);
        }
        if let Some(old) = request.supersedes {
            streams.superseded = Some(match &streams.latest {
                Some(latest) if latest.update == old => latest.clone(),
                Some(_) | None => Tracked::read_unless_refused(log, clock, old).await?,
            });
        }

        if request.is_booking() && !candidate.starts_later() {
            streams.freeze = frozen(log, cluster, candidate.now()).await?;
            if purpose.takes_turns && active.is_none() && streams.freeze.is_none() {
                streams.bookings = waiting::bookings(log, clock, std::slice::from_ref(cluster), Search::All).await?;
            }
        }
        Ok(streams)
    }

    pub fn snapshot(&self) -> Snapshot<'_> {
        Snapshot {
            latest: self.latest.as_ref().map(Tracked::as_recent),
            is_active: self.admissions.active.is_some(),
            claims: self.latest.as_ref().map_or(0, |latest| claims(latest).count()),
            claimant: self.claimant.as_ref().map(Tracked::as_recent),
            superseded: self.superseded.as_ref().map(Tracked::as_recent),
            bookings: self.bookings.iter().map(Tracked::as_recent).collect(),
            takes_turns: self.takes_turns,
            frozen_until: self.freeze.as_ref().map(|freeze| freeze.until),
        }
    }
}

/// The update that supersedes update `of`: the first request that claimed it, and is still waiting to start.
pub async fn superseding_update(
    log: &dyn EventLog,
    clock: &dyn Clock,
    of: UpdateId,
    cluster: &ClusterName,
) -> Result<Option<UpdateId>, ReadError> {
    let claimed = Tracked::read_unless_refused(log, clock, of).await?;
    Ok(claimant(&claimed, cluster, log, clock).await?.map(|claimant| claimant.update))
}

fn claims(claimed: &Tracked) -> impl Iterator<Item = UpdateId> {
    claimed.history.recorded().iter().filter_map(claim)
}

async fn claimant(
    claimed: &Tracked,
    cluster: &ClusterName,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<Tracked>, ReadError> {
    for update in Vec::from_iter(claims(claimed).take(CLAIMS_MAX)) {
        let request = Tracked::read_unless_refused(log, clock, update).await?;
        if is_claimant(request.state(), claimed.update, cluster) {
            return Ok(Some(request));
        }
    }
    Ok(None)
}
