//! The preflight check that a cluster has a backup before it moves to another release line.

use jiff::{SignedDuration, Timestamp};

use super::check::CheckInput;
use super::finding::Finding;
use super::upgrade::{failed_once_due, has_the_version, is_under_way};
use crate::domain::inspection::{Backups, Snapshot};
use crate::domain::verdict::MemberVerdict;
use crate::domain::words::shell_word;
use crate::event::{PlannedMember, Role};

const MAX_AGE: SignedDuration = SignedDuration::from_hours(48);

const WANTED: &str = "a backup, because an upgrade cannot be undone without one";

pub(super) fn check(input: &CheckInput<'_>) -> Finding {
    if !changes_a_release_line(input) || is_under_way(input) {
        return Finding::NOT_APPLICABLE;
    }

    let backups = match &input.survey.inspection.backups {
        Some(Ok(backups)) => backups,
        Some(Err(error)) if input.may_be_answered(error) => return Finding::pending(error.why.clone()),
        Some(Err(error)) => {
            return failed_once_due(input, format!("the snapshots cannot be read: {}", error.why)).advising(
                WANTED,
                "attach the policy that `esdb-rollout policy` prints, with any options that you used before; or, if \
                 you have a backup, add `--waive noRecentBackup --why REASON`",
            );
        }
        None => return failed_once_due(input, "the snapshots were not read".into()),
    };

    // A booking needs a backup that is recent when it starts.
    let start = input.request.not_before.unwrap_or(Timestamp::MIN).max(input.observed.wall);
    let is_recent = |snapshot: &Snapshot| start.duration_since(snapshot.started_at) <= MAX_AGE;
    if let Some(member) = backed_up(input, backups, |snapshot| is_recent(snapshot) && snapshot.is_completed) {
        return Finding::passed(format!("{} has a backup", member.node));
    }
    match backed_up(input, backups, is_recent) {
        Some(member) => failed_once_due(input, format!("the backup of {} is still pending", member.node))
            .advising(WANTED, "wait until its snapshots are completed, which can take hours, and plan again"),
        None => {
            let target = input.spec.expected_version().unwrap_or_default();
            failed_once_due(input, format!("no node has a backup from the two days before its server gets {target}"))
        }
    }
}

fn changes_a_release_line(input: &CheckInput<'_>) -> bool {
    let Some(target) = input.spec.upgrade_target() else { return false };
    let selected =
        input.members.iter().filter(|member| input.order.contains(&member.node) && !has_the_version(input, member));
    // Gossip may have no version for a member that is down.
    let mut known = selected.filter(|member| member.version.is_some() || input.responds(&member.node));
    known.any(|member| !target.shares_its_line_with(member.version.as_deref()))
}

/// A member whose data volumes all have a snapshot that counts. Without a data volume, its root has the database.
fn backed_up<'a>(
    input: &'a CheckInput<'_>,
    backups: &Backups,
    counts: impl Fn(&Snapshot) -> bool,
) -> Option<&'a PlannedMember> {
    let has_a_snapshot = |id: &str| backups.snapshots.iter().any(|snapshot| snapshot.volume == id && counts(snapshot));
    input.members.iter().find(|member| {
        let mut volumes = Vec::from_iter(backups.volumes.iter().filter(|volume| volume.instance == member.instance));
        if volumes.iter().any(|volume| !volume.is_root) {
            volumes.retain(|volume| !volume.is_root);
        }
        !volumes.is_empty() && volumes.iter().all(|volume| has_a_snapshot(&volume.id))
    })
}

/// The command of docs/how-to/back-up.md, for a follower if one is in service.
pub(super) fn remedy(input: &CheckInput<'_>) -> Option<String> {
    let is_serving = |member: &PlannedMember| input.verdict(&member.node) == MemberVerdict::Serving;
    let member = input.members.iter().min_by_key(|member| (!is_serving(member), member.role != Role::Follower))?;

    let name = format!("{}-{}", input.request.cluster, input.observed.wall.strftime("%Y-%m-%dT%H%M%SZ"));
    let tags = shell_word(&format!("ResourceType=snapshot,Tags=[{{Key=Backup,Value={name}}}]"));
    let when = if input.request.starts_after(input.observed.wall) { " shortly before the start" } else { "" };
    Some(format!(
        "if you have another backup, add `--waive noRecentBackup --why REASON`; otherwise back up {}{when}, and wait \
         until the snapshots are completed (docs/how-to/back-up.md): `aws ec2 create-snapshots \
         --instance-specification InstanceId={} --tag-specifications {tags}`",
        member.node, member.instance
    ))
}
