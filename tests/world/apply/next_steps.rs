//! What `status` and `watch` advise once other updates, workers, logins or clusters are involved.

use esdb_rollout::ClusterClients;
use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::status::{StatusArgs, StatusOutput};
use esdb_rollout::cli::watch::WatchArgs;
use esdb_rollout::cli::{Client, Output, TypedId, UpdateArgs, status, take_captured_stdout, watch as watching};
use esdb_rollout::config::Cluster;
use esdb_rollout::domain::cluster::View;
use esdb_rollout::domain::ids::Address;
use esdb_rollout::event::UpdateRequested;
use esdb_rollout::ports::wrapper::AdminWrapper;
use esdb_rollout::ports::{ClusterAdmin, Fleet, NodeError};
use esdb_rollout_rig::users::{APPLICATION, OPERATOR};

use super::restored_copy::copy_of;
use super::*;

struct Clients(Arc<dyn ClusterAdmin>);

#[async_trait::async_trait]
impl ClusterClients for Clients {
    fn admin(&self, _: &Cluster) -> Result<Arc<dyn ClusterAdmin>, Failure> {
        Ok(self.0.clone())
    }

    async fn fleet(&self, _: &Cluster) -> Option<Box<dyn Fleet>> {
        None
    }
}

fn config_of(rig: &Rig) -> Config {
    let seeds = rig.world.with(|w| Vec::from_iter((0..3).map(|n| w.address(n).to_string())));
    let text =
        format!("[store]\nconnection = 'esdb://{}'\n[clusters.prod]\ntls = false\nseeds = {seeds:?}\n", seeds[0]);
    Config::parse("x.toml".as_ref(), &text).unwrap()
}

/// The output of `status ID`, for a machine that reaches the nodes through `admin`.
async fn status_through(admin: Arc<dyn ClusterAdmin>, rig: &Rig, update: UpdateId) -> String {
    let id = Some(TypedId::Complete(update));
    let args = StatusArgs { id, cluster: None, output: StatusOutput::Table, exit_code: false };
    take_captured_stdout();
    status::execute(
        args,
        Client { clients: Some(&Clients(admin)), ..Client::new(&config_of(rig), &*rig.log, &*rig.clock) },
    )
    .await
    .unwrap();
    take_captured_stdout()
}

async fn status_of(rig: &Rig, update: UpdateId) -> String {
    status_through(rig.admin.clone(), rig, update).await
}

/// The outputs of `status ID` and `watch ID`.
async fn outputs(rig: &Rig, update: UpdateId) -> [String; 2] {
    let shown = status_of(rig, update).await;
    let update = UpdateArgs { id: Some(TypedId::Complete(update)), cluster: None };
    let args = WatchArgs { update, timeout: Some(Duration::from_secs(120)), stay: false, output: Output::Table };
    let config = config_of(rig);
    let client = Client { clients: Some(&Clients(rig.admin.clone())), ..Client::new(&config, &*rig.log, &*rig.clock) };
    watching::execute(args, client).await.unwrap();

    // The events precede the status, and quote the stored remedy.
    let watched = take_captured_stdout();
    [shown.clone(), watched[watched.rfind(shown.lines().next().unwrap()).unwrap_or(0)..].to_owned()]
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_is_advised_only_once_the_cluster_is_free_and_while_it_is_needed() {
    let quota = Fault::StartFails { instance_type: "m6i.xlarge".into(), code: "VcpuLimitExceeded".into(), times: 3 };
    let fixture = Fixture::new(vec![quota]).await;
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Failed));
    let failed = fixture.updates().await[0];
    let retry = format!("esdb-rollout retry {failed}");
    for output in outputs(&fixture.rig, failed).await {
        assert!(output.contains(&retry) && !output.contains("esdb-rollout cancel"), "{output}");
    }

    let later = format!("{RESIZE} --gates afterFirst");
    assert_eq!(fixture.apply(&later).result().await, Ok(Exit::Waiting));
    let active = fixture.updates().await[1];
    for output in outputs(&fixture.rig, failed).await {
        assert!(
            output.contains(&format!(
                "holds the cluster, so wait for its end, or cancel it: esdb-rollout cancel {active}"
            )),
            "{output}"
        );
    }

    let superseding = format!("{RESIZE} --supersede {active}");
    assert_eq!(fixture.apply(&superseding).result().await, Ok(Exit::Completed));
    for output in outputs(&fixture.rig, failed).await {
        assert!(output.contains("so no retry is needed") && !output.contains(&retry), "{output}");
        assert!(output.contains("(VcpuLimitExceeded), and returned as m6i.large"), "{output}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_resize_that_was_rolled_back_names_the_rollback_instead_of_its_types() {
    capture_output();
    let fixture = Fixture::new(Vec::new()).await;
    fixture.rig.world.with(|w| (0..3).for_each(|n| w.set_client_token(n, "terraform-2026010100000001")));
    let waived = format!("{RESIZE} --waive infrastructureAsCode --why test");
    assert_eq!(fixture.apply(&waived).result().await, Ok(Exit::Completed));
    let resize = fixture.updates().await[0];
    assert!(status_of(&fixture.rig, resize).await.contains("DRIFT"));

    let undo = Rig { update: UpdateId(Uuid::from_u128(2)), ..fixture.rig.share() };
    let spec = Spec { rollback_of: Some(resize), ..Spec::default() };
    undo.run_to_end_as(2, UpdateRequested { spec, ..request("m6i.large") }, PATIENCE).await.assert_completed();
    for output in outputs(&fixture.rig, resize).await {
        let names_the_rollback = output.contains(&format!("update {} has since rolled this resize back", undo.update));
        assert!(names_the_rollback && !output.contains("DRIFT"), "{output}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_login_that_may_not_write_is_told_who_can_and_how_to_start_the_voter() {
    let mut fixture = Fixture::new(Vec::new()).await;
    let reader = fixture.rig.as_user(APPLICATION);
    fixture.rig = fixture.rig.as_user(OPERATOR);
    let process = fixture.apply(RESIZE);
    let voter = fixture.voter_goes_down().await;
    drop(process);
    sleep(Duration::from_secs(60)).await;

    let update = fixture.rig.update;
    let instance = fixture.rig.world.with(|w| w.instance_of(voter).to_string());
    assert!(
        status_of(&fixture.rig, update).await.contains("\nNext: bring the node back: esdb-rollout apply --recover")
    );

    let recovery = fixture.spawn_on(&reader, arguments("--recover")).result().await.unwrap_err();
    assert_eq!(recovery.0, Exit::Refused, "{}", recovery.1);
    let [shown, watched] = outputs(&reader, update).await;
    for output in [shown, watched, recovery.1] {
        assert!(
            output.contains("with their login: `esdb-rollout apply --recover") && output.contains("$ops"),
            "{output}"
        );
        assert!(output.trim_end().ends_with(&format!("--instance-ids {instance}")), "{output}");
    }

    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));
    fixture.assert_all_running();
}

/// Reaches the nodes of a copy and of its original.
struct BothClusters {
    copy: Arc<dyn ClusterAdmin>,
    original: Arc<dyn ClusterAdmin>,
}

impl AdminWrapper for BothClusters {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.copy
    }

    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        let admin = if node.to_string().starts_with("10.0.2.") { &self.copy } else { &self.original };
        admin.gossip(node).await
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_restored_copy_counts_its_own_nodes_and_says_why_nothing_continues_the_update() {
    let mut original = Fixture::new(Vec::new()).await;
    let _process = original.apply(RESIZE);
    original.voter_goes_down().await;
    let copy = copy_of(&original).await;
    sleep(Duration::from_secs(60)).await;

    let admin = Arc::new(BothClusters { copy: copy.rig.admin.clone(), original: original.rig.admin.clone() });
    let output = status_through(admin, &copy.rig, copy.rig.update).await;
    for expected in ["prod now: 4 of 4 nodes in service", "clusterDiffers", "Next: if this is a restored copy, rename"]
    {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(!output.contains("--recover") && !output.contains("esdb-rollout worker"), "{output}");
}
