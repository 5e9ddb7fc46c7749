//! Reads what earlier plans know about the nodes that are down or that gossip has dropped.

use super::{SurveyRequest, later_resizes};
use crate::domain::ids::{Address, NodeName, Revision, UpdateId};
use crate::event::{PlannedMember, Role, UpdateRequested};
use crate::lifecycle::state::{Recorded, fold};
use crate::ports::{EventLog, ReadError};
use crate::store::reads::{UNTIMED, read_update, recent_admissions};
use crate::update::admission::{Admitted, claim};

#[derive(Default)]
pub(super) struct EarlierPlans {
    /// The members of the update that is rolled back, and then those of the cluster's latest plan.
    members: Vec<PlannedMember>,
    /// The voters of the unfinished update that the request supersedes, directly or through unplanned updates.
    pub superseded_voters: Vec<PlannedMember>,
    /// See [`later_resizes::types_left`].
    pub types_left: crate::domain::ids::NodeTypes,
    /// See [`later_resizes::admitted`].
    pub admitted: Vec<Admitted>,
}

impl EarlierPlans {
    /// Reads the plans, if the request follows an earlier update or names nodes.
    pub async fn read(for_request: SurveyRequest<'_>) -> Result<Self, ReadError> {
        let SurveyRequest { request, spec, log, .. } = for_request;
        let mut plans = Self { types_left: Box::pin(later_resizes::types_left(for_request)).await?, ..Self::default() };

        if let Some(undone) = spec.rollback_of {
            let history = read(log, undone).await?;
            if let Some(plan) = fold(&history).plan {
                plans.members.extend(plan.members);
            }
        }

        if request.supersedes.is_some() || request.resumes.is_some() || request.nodes.is_some() {
            plans.add_latest_plan(request, log).await?;
        }
        Ok(plans)
    }

    /// Adds the cluster's latest plan. On the way back to it, follows `supersedes` through the unplanned updates.
    async fn add_latest_plan(&mut self, request: &UpdateRequested, log: &dyn EventLog) -> Result<(), ReadError> {
        let admissions = recent_admissions(log, &request.cluster).await?;

        let mut superseded = request.supersedes;
        let mut successor = admissions.active;
        for update in admissions.ever.iter().rev() {
            let history = read(log, *update).await?;
            let state = fold(&history);

            // A worker plans a request after the update that it has claimed has ended.
            let was_unfinished = history.iter().filter_map(claim).any(|claimant| Some(claimant) == successor);
            let is_superseded = superseded == Some(*update) && (state.end.is_none() || was_unfinished);

            if let Some(plan) = state.plan {
                if is_superseded {
                    let voters = plan
                        .members
                        .iter()
                        .filter(|member| member.role != Role::ReadOnlyReplica && member.instance.is_known());
                    self.superseded_voters = voters.cloned().collect();
                }
                self.members.extend(plan.members);
                break;
            }

            if is_superseded {
                superseded = state.request.and_then(|request| request.supersedes);
                successor = Some(*update);
            }
        }
        Ok(())
    }

    pub fn member(&self, address: &Address) -> Option<&PlannedMember> {
        self.members.iter().find(|member| member.address == *address)
    }

    pub fn replicas(&self) -> impl Iterator<Item = &NodeName> {
        self.members.iter().filter(|member| member.role == Role::ReadOnlyReplica).map(|member| &member.node)
    }
}

/// An update's events. A deleted stream has none.
async fn read(log: &dyn EventLog, update: UpdateId) -> Result<Vec<Recorded>, ReadError> {
    match read_update(log, update, Revision(0), UNTIMED).await {
        Err(ReadError::Refused { .. }) => Ok(Vec::new()),
        read => read,
    }
}
