//! Checks that no cluster has been updated under another name since its own latest plan.

use super::findings::Findings;
use super::store::Names;
use super::subject::Subject;
use crate::domain::ids::ClusterName;
use crate::lifecycle::observed::Survey;
use crate::plan::other_names;
use crate::views::plain;

const CHECK: &str = "name";

pub(super) fn check(surveys: &[(&ClusterName, Survey)], names: Names) -> Findings {
    let mut findings = Findings::of(Subject::Store);
    let names = match names {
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
