//! Says periodically what a followed update waits for, because CI services kill a job that prints nothing.

use std::time::Duration;

use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::views::Text;
use crate::views::trouble::UpdateStatus;

/// CircleCI and Travis CI allow ten minutes without output.
const INTERVAL: Duration = Duration::from_mins(2);

#[derive(Default)]
pub(super) struct Reminder {
    /// When the last event or reminder was printed.
    printed_at: Option<Moment>,
    /// The revision of the next event at that time.
    next_revision: Option<Revision>,
}

impl Reminder {
    pub fn time_left(&self, now: Moment) -> Duration {
        let silence = self.printed_at.map(|at| now.since(at)).unwrap_or_default();
        INTERVAL.saturating_sub(silence)
    }

    /// Returns `true` once for each interval in which no event was printed.
    pub fn is_due(&mut self, next_revision: Revision, now: Moment) -> bool {
        if self.next_revision.replace(next_revision) != Some(next_revision) {
            self.printed_at = Some(now);
            return false;
        }
        if !self.time_left(now).is_zero() {
            return false;
        }

        self.printed_at = Some(now);
        true
    }
}

/// `outage` says that the event store cannot be read, so that the status is out of date.
pub(super) fn line(account: &UpdateStatus, outage: Option<&Text>) -> Text {
    let cause = match (outage, &account.progress.waiting) {
        (Some(outage), _) => Text::from(outage),
        (None, Some(why)) => why.sentence(),
        (None, None) => Text::from("no worker is running the update"),
    };
    Text::from("no new event: ").then(cause)
}

#[cfg(test)]
mod tests {
    use esdb_rollout_rig::{Rig, quick_world, request};
    use uuid::Uuid;

    use super::*;
    use crate::cli::client::Client;
    use crate::cli::follow::{Follow, Follower};
    use crate::cli::output::format::Output;
    use crate::codec::encode_admission;
    use crate::domain::ids::{ClusterName, UpdateId};
    use crate::event::{Admission, AdmissionEvent, UpdateRequested};
    use crate::ports::Expected;
    use crate::store::tracked::Tracked;

    /// Requests and admits an update of this cluster, which no worker then picks up.
    async fn admitted(rig: &Rig, cluster: &str, number: u128) -> UpdateId {
        let cluster = ClusterName::from(cluster);
        let rig = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
        rig.append(UpdateRequested { cluster: cluster.clone(), ..request("m6i.xlarge") }.into(), number).await;

        let admission = AdmissionEvent::UpdateAdmitted(Admission { update: rig.update });
        let event = encode_admission(&cluster, &admission, None, &rig.worker(0).writer, rig.clock.wall()).unwrap();
        rig.log.append(&cluster.admission_stream(), Expected::NoStream, vec![event]).await.unwrap();
        rig.update
    }

    #[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
    async fn the_reminder_of_a_queued_apply_names_the_update_ahead() {
        crate::cli::capture_output();
        let rig = Rig::new(quick_world(1));
        let ahead = admitted(&rig, "prod", 1).await;
        let update = admitted(&rig, "staging", 2).await;

        let file = "[store]\nconnection = 'esdb://10.0.1.1:2113'\n[clusters.prod]\nseeds = ['10.0.1.1:2113']\n";
        let config = crate::config::Config::parse("x.toml".as_ref(), file).unwrap();
        let how = Follow { update, timeout: None, stay: false, output: Output::Table, events_are_data: false };
        let tracked = Tracked::read(&*rig.log, &*rig.clock, update).await.unwrap();
        let mut follower = Follower::standby(how, tracked, Client::new(&config, &*rig.log, &*rig.clock));
        follower.read_at_exit(false, false).await;

        let shown = line(&follower.status(), None).to_string();
        assert!(shown.starts_with("no new event: ") && shown.contains(&format!("behind update {ahead}")), "{shown}");
    }

    #[test]
    fn it_is_due_after_every_two_minutes_without_an_event() {
        let mut reminder = Reminder::default();
        let next_revision = |second| Revision(if second < 300 { 1 } else { 2 });
        let due = (0..600).filter(|at| reminder.is_due(next_revision(*at), Moment(Duration::from_secs(*at))));
        assert_eq!(Vec::from_iter(due), [120, 240, 420, 540]);
    }
}
