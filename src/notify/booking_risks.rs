//! Plans each booking a day and an hour before it is due, and keeps the causes that would prevent its start.
//!
//! A plan can take a minute, so it runs beside the channels, which only ask for the result. Nothing is stored: a worker
//! that is restarted plans again, and the channels' records keep it from repeating an alert.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use crate::domain::ids::UpdateId;
use crate::event::Reason;
use crate::ports::ReadError;
use crate::store::tracked::Tracked;
use crate::worker::{Commands, Worker, check_in_advance};

/// How long before its start time a booking is planned.
const LEAD_TIMES: [SignedDuration; 2] = [SignedDuration::from_hours(1), SignedDuration::from_hours(24)];

/// The delay before a plan is repeated, to confirm its causes or because it could not be made.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Risks(watch::Sender<BTreeMap<UpdateId, Check>>);

#[derive(Clone)]
struct Check {
    due_at: Timestamp,
    lead_time: SignedDuration,
    /// `None` until the plan has been made.
    causes: Option<Vec<Reason>>,
}

impl Risks {
    /// The known causes. If a plan is due, this requests it.
    pub fn of(&self, tracked: &Tracked, now: Timestamp) -> Vec<Reason> {
        let Some(booking) = tracked.booking().filter(|booking| booking.request.starts_after(now)) else {
            return Vec::new();
        };
        let due_at = booking.due_at;
        let Some(lead_time) = LEAD_TIMES.into_iter().find(|lead| due_at.duration_since(now) <= *lead) else {
            return Vec::new();
        };

        let known = self.0.borrow().get(&tracked.update).cloned();
        if let Some(check) = known
            && check.lead_time == lead_time
        {
            return check.causes.unwrap_or_default();
        }
        self.0.send_modify(|checks| {
            checks.retain(|_, check| check.due_at > now);
            checks.insert(tracked.update, Check { due_at, lead_time, causes: None });
        });
        Vec::new()
    }

    /// Makes the requested plans. Never returns.
    pub async fn check(&self, worker: &Worker, commands: &dyn Commands) {
        let mut requests = self.0.subscribe();
        loop {
            let is_requested = |check: &Check| check.causes.is_none();
            let checks = match requests.wait_for(|checks| checks.values().any(is_requested)).await {
                Ok(checks) => checks.clone(),
                Err(_) => return,
            };

            for (update, check) in checks.into_iter().filter(|(_, check)| is_requested(check)) {
                match Box::pin(confirmed_causes(update, worker, commands)).await {
                    Ok(causes) => self.0.send_modify(|checks| _ = checks.insert(update, Check { causes, ..check })),
                    Err(error) => tracing::debug!(%update, %error, "cannot plan a booking in advance"),
                }
            }
            tokio::time::sleep(REPEAT_AFTER).await;
        }
    }
}

/// The causes that two plans in a row have, so that an election raises no alert. `None` if a plan must wait.
async fn confirmed_causes(
    update: UpdateId,
    worker: &Worker,
    commands: &dyn Commands,
) -> Result<Option<Vec<Reason>>, ReadError> {
    let Some(first) = check_in_advance(update, worker, commands).await? else { return Ok(None) };
    if first.is_empty() {
        return Ok(Some(first));
    }

    tokio::time::sleep(REPEAT_AFTER).await;
    let Some(mut causes) = check_in_advance(update, worker, commands).await? else { return Ok(None) };
    if causes.is_empty() {
        return Ok(Some(causes));
    }
    causes.retain(|cause| first.iter().any(|earlier| earlier.code == cause.code));
    Ok(if causes.is_empty() { None } else { Some(causes) })
}
