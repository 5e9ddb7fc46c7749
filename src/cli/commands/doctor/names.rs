//! Checks that no cluster has been updated under another name since its own latest plan.

use super::findings::Findings;
use super::subject::Subject;
use crate::app::failure::Failure;
use crate::cli::wire;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::lifecycle::observed::Survey;
use crate::plan::{PlannedName, other_names};
use crate::ports::Clock;
use crate::store::names::planned_names;
use crate::views::plain;

const CHECK: &str = "name";

pub(super) async fn check(surveys: &[(&ClusterName, Survey)], config: &Config, clock: &dyn Clock) -> Findings {
    let mut findings = Findings::of(Subject::Store);
    let names = match read(config, clock).await {
        Ok(names) => names,
        Err(failure) => {
            findings.warn(
                CHECK,
                format!("cannot look for other names of the clusters: {failure}"),
                "run `doctor` again",
            );
            return findings;
        }
    };

    for (cluster, survey) in surveys {
        let mut of_cluster = Findings::of(Subject::Cluster((*cluster).clone()));
        for other in other_names(Some(cluster), &survey.members, &names) {
            of_cluster.fail(CHECK, plain(&other.to_string()), plain(&other.remedy(cluster)));
        }
        findings.extend(of_cluster);
    }
    findings
}

async fn read(config: &Config, clock: &dyn Clock) -> Result<Vec<PlannedName>, Failure> {
    let log = wire::store(config, "esdb-rollout doctor")?;
    Ok(planned_names(&log, clock, &Vec::from_iter(config.clusters.keys().cloned())).await?)
}
