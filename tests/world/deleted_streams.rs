//! The commands after an operator has deleted the streams of ended updates.

use std::time::Duration;

use esdb_rollout::cli::list::{self, ListArgs};
use esdb_rollout::cli::status::{self, StatusArgs, StatusOutput};
use esdb_rollout::cli::{Client, capture_output};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::UpdateId;
use esdb_rollout::event::{CancelRequested, UpdateRequested};
use esdb_rollout::exit::Exit;
use esdb_rollout::sim::model::Write;
use esdb_rollout_rig::{Rig, quick_world, request};
use tokio::time::sleep;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3600);

fn config() -> Config {
    Config::parse("x.toml".as_ref(), "[clusters.prod]\nseeds = [\"10.0.1.1:2113\"]\n").unwrap()
}

fn another(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

fn resize(node: &str) -> UpdateRequested {
    UpdateRequested { nodes: Some(vec![node.into()]), ..request("m6i.xlarge") }
}

/// The exit codes of `list` and of `status --exit-code`.
async fn exits(rig: &Rig) -> [Result<Exit, String>; 2] {
    capture_output();
    let log = &*rig.log;
    let clock = &*rig.clock;
    let listed = ListArgs::default();
    let shown = StatusArgs { id: None, cluster: None, output: StatusOutput::Table, exit_code: true };

    let list_exit = list::execute(listed, Client::new(&config(), log, clock)).await;
    let status_exit = status::execute(shown, Client::new(&config(), log, clock)).await;
    [list_exit, status_exit].map(|exit| exit.map_err(|failure| failure.to_string()))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_released_update_without_a_stream_hides_nothing_and_an_unreleased_one_is_reported() {
    for how in [Write::Delete, Write::Tombstone] {
        let first = Rig::new(quick_world(3));
        first.world.with(|w| w.has_run_for(Duration::from_secs(24 * 3600)));
        let (worker, _stop) = first.spawn(0);

        let [deleted, third, active] = [2, 3, 4].map(|number| another(&first, number));
        for (rig, node) in [(&deleted, "esdb-4"), (&first, "esdb-1")] {
            rig.append(resize(node).into(), rig.update.0.as_u128()).await;
            rig.until_end(LIMIT).await;
        }

        deleted.delete(deleted.update.stream().as_str(), how.clone()).await;

        // The deleted update does not hide that the first one restarted a voter.
        third.append(resize("esdb-2").into(), 3).await;
        third.until("InstanceStopRequested", 1).await;
        let third_stream = third.read().await;
        let waited = third_stream.recorded().last().unwrap().at.duration_since(third_stream.recorded()[0].at);
        assert!(waited.as_secs() < 120, "{how:?}: {waited:?}\n{third_stream}");

        third.append(CancelRequested::default().into(), 30).await;
        third.until_end(LIMIT).await;
        sleep(Duration::from_secs(10)).await;
        third.delete(third.update.stream().as_str(), how.clone()).await;
        assert_eq!(exits(&first).await, [Ok(Exit::Completed), Ok(Exit::Completed)], "{how:?}");

        // The stream of an update that has not released its cluster is deleted.
        active.append(resize("esdb-3").into(), 4).await;
        active.until("WorkerAssigned", 1).await;
        worker.abort();
        active.delete(active.update.stream().as_str(), how.clone()).await;

        let [listed, shown] = exits(&first).await;
        assert_eq!(listed, Ok(Exit::Other), "{how:?}");
        assert!(shown.is_err(), "{how:?}: {shown:?}");
    }
}
