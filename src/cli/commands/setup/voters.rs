//! Determines the number of voters. Too low a number could cost the quorum, so ambiguous gossip is never counted.

use super::prompt;
use crate::app::failure::Failure;
use crate::cli::queries::membership::Members;

const SET_VOTERS: &str = "pass the ClusterSize in the servers' configuration with --voters N";

/// Returns the nodes' `reported` ClusterSize, or else the number that the user has `given` or now enters, or else the
/// number of voters in a gossip without placeholders and dead voters.
pub(super) fn determine(
    members: &Members,
    reported: Option<u32>,
    mut given: Option<u32>,
    warnings: &mut Vec<String>,
) -> Result<u32, Failure> {
    if let Some(size) = reported {
        if let Some(given) = given
            && given != size
        {
            return Err(Failure::usage(format!(
                "--voters is {given}, but the nodes' ClusterSize is {size}; omit the option"
            )));
        }
        return Ok(size);
    }

    let membership = members.membership();
    let doubtful = membership.placeholders().iter().chain(membership.dead_voters()).map(ToString::to_string);
    let doubtful: Vec<String> = doubtful.collect();
    if given.is_none() && doubtful.is_empty() {
        let warning = "the nodes do not report their ClusterSize, so `voters` was counted from gossip; correct it if a \
                       voter is missing above";
        warnings.push(warning.to_owned());
        return Ok(members.voters());
    }

    let alive =
        members.all().filter(|member| !member.is_read_only_replica && !membership.verdict(member).is_down()).count();
    let mut problem = format!(
        "the nodes do not report their ClusterSize (GET /info/options), and besides {alive} live voters, gossip lists \
         entries that may be voters that are down: {}",
        doubtful.join(", ")
    );
    loop {
        match given {
            Some(voters) if voters as usize >= alive => return Ok(voters),
            Some(voters) => {
                problem = format!("the cluster has {alive} live voters, so its ClusterSize is not {voters}")
            }
            None => {}
        }

        let answer = prompt::ask(&problem, "Number of voters (ClusterSize)", SET_VOTERS)?;
        problem = format!("`{answer}` is not a number");
        given = answer.parse().ok();
    }
}
