//! Preflight checks for `--hold-capacity`: whether each instance would use a reservation, and whether the worker may
//! create and cancel one.

use super::account::dry_run;
use super::check::{CheckInput, NodeInput};
use super::finding::{CheckVerdict, Finding, not_reported};
use super::instance::{capacity_reservation, dedicated_host, placement_group};
use crate::domain::capacity::ReservationInspection;
use crate::domain::inspection::Right;

/// Evaluates the inspection, unless the update changes no node.
fn inspected(input: &CheckInput<'_>, judge: impl FnOnce(&ReservationInspection) -> Finding) -> Finding {
    if !input.updates_a_node() {
        return Finding::NOT_APPLICABLE;
    }
    match &input.observed.watch.survey_details().reservations {
        Some(inspection) => judge(inspection),
        None => Finding::unknown("EC2 was not queried about capacity reservations".into()),
    }
}

pub(super) fn capacity_not_held(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    for obstacle in [placement_group, dedicated_host, capacity_reservation] {
        let finding = obstacle(input, node);
        if matches!(finding.verdict, CheckVerdict::Failed(_)) {
            return finding;
        }
    }

    inspected(input, |inspection| {
        let Some(settings) = inspection.settings.get(&node.instance.id) else {
            return not_reported(format!("the platform of {}", node.instance.id));
        };
        match settings.reservation_platform() {
            Ok(platform) => Finding::passed(format!("uses open reservations for {platform}")),
            Err(why) => Finding::failed(format!("{node} would not use a reservation: {why}")),
        }
    })
}

pub(super) fn reserve_denied(input: &CheckInput<'_>) -> Finding {
    inspected(input, |inspection| {
        let describe = dry_run(input, "DescribeCapacityReservations", &inspection.describe);
        let create = inspection.create.iter().map(|right| dry_run(input, "CreateCapacityReservation", right));
        Finding::worst(std::iter::once(describe).chain(create))
    })
}

/// No reservation exists yet, so the dry run names a placeholder. A denial is therefore only a warning. A policy may
/// allow cancelling only tagged reservations, which is enough for an update but does not cover the placeholder.
pub(super) fn cancel_denied(input: &CheckInput<'_>) -> Finding {
    inspected(input, |inspection| match &inspection.cancel {
        Right::Denied(why) => Finding::failed(format!("a dry run with a placeholder reservation was denied: {why}")),
        right @ (Right::Allowed | Right::Unknown(_)) => dry_run(input, "CancelCapacityReservation", right),
    })
}
