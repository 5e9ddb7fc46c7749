//! The time left that `status` shows while no event is appended.

use esdb_rollout::event::ApprovalGranted;

use super::*;

impl Fixture {
    /// The code of the wait, and its seconds left.
    async fn countdown(&self) -> (String, f64) {
        let waiting = self.status().await.progress.waiting.clone().unwrap();
        (waiting.code, waiting.numbers.iter().find(|number| number.name == "seconds left").unwrap().value)
    }

    async fn assert_counts_down(&self, code: &str) {
        let (_, before) = self.countdown().await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(self.countdown().await, (code.to_owned(), before - 20.0));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_recorded_delay_counts_down() {
    let mut fixture = Fixture::new(vec![]).await;
    let _process = fixture.apply(&format!("{RESIZE} --dwell 300"));
    fixture.voter_goes_down().await;
    fixture.rig.until("NodeUpdated", 1).await;
    sleep(Duration::from_secs(30)).await;
    fixture.assert_counts_down("dwelling").await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canarys_baseline_counts_down_after_a_takeover() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(&format!("{RESIZE} --canary 120 --gates beforeLeader"));
    fixture.voter_goes_down().await;
    assert_eq!(process.result().await, Ok(Exit::Waiting));

    sleep(Duration::from_secs(300)).await;
    let answers = fixture.state().await.awaited.unwrap().revision;
    let approval = serde_json::from_value::<ApprovalGranted>(serde_json::json!({ "answers": answers })).unwrap();
    fixture.rig.append(approval.into(), 1).await;
    let _process = fixture.apply_by_id();
    sleep(Duration::from_secs(25)).await;
    fixture.assert_counts_down("canary").await;
}
