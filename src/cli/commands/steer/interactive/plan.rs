//! Plans the new update of `retry` or `rollback` as `apply` would, but never prompts for credentials or waits long.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{Control, or_no_offer};
use crate::app::failure::Failure;
use crate::app::follow_up::Resolved;
use crate::app::follow_up_plan::{Outlook, PlannedFollowUp};
use crate::app::plan::{PlanTarget, plan_follow_up};
use crate::app::planned_later::is_about_aws_access;
use crate::app::unfinished::unfinished_update;
use crate::app::validation::KnownCommands;
use crate::cli::wire::{fleet_without_prompt, handle, identify_own_machine, neighbours};
use crate::event::Reason;
use crate::ports::{Clock, SystemClock};
use crate::update::follow_up::FollowUp;
use crate::views::Text;
use crate::views::plan::PlanView;

/// A rollback may be urgent, and the worker runs the same checks.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What this machine knows about a new update.
pub(super) enum Planned {
    Accepted(PlanView),
    /// There is no plan to show, because of this cause.
    Unavailable(String),
    Refused {
        plan: PlanView,
        /// Whether the request must not be recorded. Otherwise a worker may still accept it.
        is_binding: bool,
        /// The lines that give an `apply` for the same change, if there is one.
        alternative: Vec<Text>,
    },
}

impl Control<'_> {
    pub(super) async fn plan(&self, resolved: &Resolved, follow_up: &FollowUp, is_alone: bool) -> Planned {
        let unfinished = unfinished_update(self.client.log, self.client.clock, &follow_up.request.cluster);
        let planning = async { tokio::join!(self.run_checks(follow_up), unfinished) };
        let (plan, unfinished) = match tokio::time::timeout(TIMEOUT, Box::pin(planning)).await {
            Ok((Ok(plan), unfinished)) => (plan, or_no_offer(unfinished).flatten()),
            Ok((Err(failure), _)) => return Planned::Unavailable(failure.to_string()),
            Err(_) => return Planned::Unavailable(format!("the checks took over {} s", TIMEOUT.as_secs())),
        };

        let planned = PlannedFollowUp { follow_up, plan: &plan, unfinished: unfinished.as_ref() };
        let outlook = planned.judge(is_alone, self.client.clock);
        let is_binding = matches!(outlook, Outlook::Rejected(_));
        match outlook {
            Outlook::Accepted => Planned::Accepted(plan),
            Outlook::NotYet(reasons) => Planned::Unavailable(format!("it cannot be planned yet ({})", codes(&reasons))),
            // Operators often have read-only credentials, because the worker makes the changes.
            Outlook::RefusedHere(reasons) if reasons.iter().all(is_about_aws_access) => {
                let codes = codes(&reasons);
                Planned::Unavailable(format!("this machine lacks AWS access ({codes}), but the worker uses its own"))
            }
            Outlook::RefusedHere(reasons) | Outlook::Rejected(reasons) => {
                Planned::Refused { alternative: alternative(&planned, &reasons, resolved), plan, is_binding }
            }
        }
    }

    async fn run_checks(&self, follow_up: &FollowUp) -> Result<PlanView, Failure> {
        let name = &follow_up.request.cluster;
        let (cluster, fleet) = fleet_without_prompt(name, self.client.config).await?;
        let own_machine = identify_own_machine(&fleet).await?;
        let handle = handle(cluster, fleet.running_on(own_machine))?;

        let target = PlanTarget { cluster: &handle, neighbours: &neighbours(self.client.config, name) };
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start().in_zone(self.client.clock.zone()));
        Ok(plan_follow_up(follow_up, &KnownCommands::of_client(self.client.config), target, self.client.log, &clock)
            .await)
    }
}

fn codes(refusals: &[Reason]) -> String {
    let codes = BTreeSet::from_iter(refusals.iter().map(|refusal| refusal.code.as_str()));
    Vec::from_iter(codes).join(", ")
}

fn alternative(planned: &PlannedFollowUp<'_>, refusals: &[Reason], resolved: &Resolved) -> Vec<Text> {
    let Some(alternative) = planned.alternative(refusals, &resolved.subject) else { return Vec::new() };
    let mut lines = vec![
        "To make this change with an ordinary update, to which freezes apply:".into(),
        resolved.apply_command(planned.follow_up, format!(" {}", alternative.options).trim_end()).into(),
    ];
    if alternative.needs_a_waiver {
        lines.push("That command needs --waive; add it only if you accept the risk.".into());
    }
    lines
}
