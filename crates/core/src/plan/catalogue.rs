//! The catalogue of preflight checks, in display order. Each row has a check's texts and the function that runs it.

use self::Effect::{Info, Refuse, Warn};
use self::Persistence::{Lasting, MayClear};
use super::check::Applies::{
    Always, Boots, HeldCapacity, Restarts, RestartsOrScavenges, Scavenges, ShutsDown, Stops, Tasks,
};
use super::check::Evaluation::{self, Changed, Cluster, External, Member, Node, Several, Survey};
use super::check::{Check, Theme};
use super::{
    account, auto_scaling, automation, backup, cluster, data_loss, environment, estimate, instance, instance_type,
    mapping, missing, other_name, recovery, replicas, request, reservations, scaling_down, scavenge, server, upgrade,
};
use crate::domain::environment::{SET_THE_CLOCK, USE_THE_ACCOUNT};
use crate::domain::inspection::IamAction;
use crate::domain::reason::Code;
use crate::event::{Reason, Severity};

/// What a failure of a check does.
#[derive(Clone, Copy)]
enum Effect {
    Refuse(Persistence),
    Warn,
    Info,
}

/// Whether `start` refuses at once a request that a worker plans only later: a superseding or scheduled one.
#[derive(Clone, Copy)]
enum Persistence {
    /// It does, because the worker would find the same.
    Lasting,
    /// It does not, because the result depends on the nodes' health, on the progress of another update, or on the
    /// permissions and configuration of the process that runs the check.
    MayClear,
}

/// The check can be waived.
const W: u8 = 1;
/// A failure's text is hashed into the plan digest. To reword it, pass the old text to `Finding::digested_as`. Only
/// findings that are the same for every observer and do not clear up on their own may be hashed.
const D: u8 = 2;
/// The check runs again before each node, and a failure blocks the update there. Use this flag for settings that
/// operators or AWS can change during an update. Properties that are fixed while an instance runs do not need it. Nor
/// does anything that each step verifies anyway: node health, leadership, the fencing tag and the worker's own machine.
const A: u8 = 4;
/// A failure's text does not name its node, so that nodes with the same failure are shown together. Every other failure
/// of a per-node check must name its node, and an unknown result should not.
const G: u8 = 8;

/// Builds a row. The three texts are the title shown when the check passes, the requirement and the remedy.
const fn check(
    theme: Theme,
    id: Code,
    effect: Effect,
    flags: u8,
    find: Evaluation,
    [holds, wanted, remedy]: [&'static str; 3],
) -> Check {
    Check {
        id,
        code: id.as_str(),
        holds,
        theme,
        severity: match effect {
            Refuse(_) => Severity::Refuse,
            Warn => Severity::Warn,
            Info => Severity::Info,
        },
        lasting: matches!(effect, Refuse(Lasting)),
        waivable: flags & W != 0,
        digested: flags & D != 0,
        again: flags & A != 0,
        grouped: flags & G != 0,
        wanted,
        remedy,
        find,
        applies: Always,
    }
}

const MAP_EXPLICITLY: &str = "map the node explicitly: set instance_id and address under [clusters.<name>.nodes.<node>] in the worker's \
     configuration";
const REPLACE: &str = "replace the instance instead";
const ANOTHER_TYPE: &str = "choose another instance type";
const RESERVATION_POLICY: &str =
    "attach the policy that `esdb-rollout policy --hold-capacity` prints, with any options that you used before";
const IAM: &str = "allow the action on these instances in the IAM policy of the worker's role";

/// All preflight checks, grouped by [`Theme`].
#[rustfmt::skip]
pub const CATALOGUE: &[Check] = &[
    // The request. An invalid request is refused before the cluster is surveyed.
    check(Theme::Request, Code::TYPE_NOT_ALLOWED, Refuse(MayClear), 0, External, [
        "instance type is allowed",
        "an instance type that matches the cluster's allowed_types",
        "request an allowed type, or extend the cluster's allowed_types in the worker's configuration"]),
    check(Theme::Request, Code::UNKNOWN_NODE, Refuse(Lasting), 0, External, [
        "all requested nodes exist",
        "names of nodes in the cluster",
        "correct the node name"]),
    check(Theme::Request, Code::PRIORITY_LEFT_LOWERED, Refuse(MayClear), 0, External, [
        "node priorities are restored",
        "the original priority on every node that is marked as done",
        "restore the priority (POST /admin/node/priority/N), or mark the node as not done"]),
    check(Theme::Request, Code::PLAN_DIGEST_DIFFERS, Refuse(MayClear), 0, External, [
        "plan matches the requested digest",
        "the same plan that the request was created for",
        "review the new plan, which `plan` shows for the same options, and start the update with its digest"]),
    check(Theme::Request, Code::NOT_BEFORE_PASSED, Warn, 0, External, [
        "start time is in the future",
        "a start time in the future",
        "correct the date of --not-before, or omit it"]),
    check(Theme::Request, Code::CLUSTER_DIFFERS, Refuse(MayClear), 0, External, [
        "request is for this cluster",
        "a member that both the requester and the worker see",
        "give each cluster that uses this event store a name of its own, in the [clusters.<name>] of its workers and \
         its operators, and request the update again"]),
    check(Theme::Request, Code::OTHER_NAME, Refuse(Lasting), W, Several(other_name::check), [
        "cluster has one name",
        "one name for the cluster, because the updates, bookings and freeze of another name do not apply to this one",
        "check the connection to the event store and the user's permissions, then try again"]),
    check(Theme::Request, Code::FIRST_WRITE, Refuse(MayClear), 0, Cluster(request::first_write), [
        "probe may write to the cluster",
        "consent before the first write to a cluster, because applications that read $all receive its events for good",
        "prepare the applications (docs/how-to/first-resize.md), and set `allow_writes = true` for the \
         cluster in the worker's configuration; or omit --canary and --probe"]),
    check(Theme::Request, Code::COMMAND_NOT_CHECKED, Warn, W, Cluster(request::command_not_checked), [
        "command and arguments are valid",
        "the worker's [commands] section in the configuration that `plan` uses",
        "run `plan` with the worker's configuration; the worker always validates the command and its arguments"]),
    check(Theme::Request, Code::EXPECTED_VERSION_DIFFERS, Refuse(Lasting), W, Cluster(upgrade::expected_version_differs), [
        "the version to install is the expected one",
        "the same version in the argument `version` and in --expect-version; otherwise an upgrade fails after its \
         first node",
        "correct one of them; if the argument is not the server's version, add \
         `--waive expectedVersionDiffers --why REASON`"]).only(Tasks),
    check(Theme::Request, Code::LATER_VERSION_INSTALLED, Refuse(Lasting), W, Node(upgrade::later_version_installed), [
        "the version to install is no downgrade",
        "no node with a later version than the expected one, because an older server may not open its database",
        "correct the version; to go back after an upgrade, follow docs/how-to/undo-an-upgrade.md; if the argument is \
         not the server's version, see docs/how-to/run-a-command.md"]).only(Tasks),
    check(Theme::Request, Code::CLOCK_DIFFERS, Refuse(MayClear), W, Cluster(environment::clock), [
        "clock is accurate",
        "a clock within a minute of AWS's; without a window or start time, it only warns",
        SET_THE_CLOCK]),
    // The nodes.
    check(Theme::Cluster, Code::CLUSTER_NOT_OBSERVABLE, Refuse(MayClear), 0, External, [
        "all members respond",
        "a response from every expected member, and its instance's state from EC2",
        "make sure that the worker can reach every node and describe its EC2 instance, then try again"]),
    check(Theme::Cluster, Code::GOSSIP_OFF, Refuse(MayClear), 0, Survey, [
        "HTTP gossip is enabled",
        "GET /gossip on every node, because it is the only source of replication positions",
        "set DisableGossipOnHttp to false on each node, restart the nodes one at a time, and try again"]),
    check(Theme::Cluster, Code::NODE_NOT_TRUSTED, Refuse(MayClear), 0, Survey, [
        "node certificates are trusted",
        "TLS on every node, with a certificate from the configured CA for the node's address or for `cluster_dns`",
        "correct the cluster's `ca_file`, `tls` or `cluster_dns` in the worker's configuration, or the nodes' \
         certificates, and try again"]),
    check(Theme::Cluster, Code::NODE_USER_DENIED, Refuse(MayClear), 0, Survey, [
        "database user can manage nodes",
        "a user in $ops or $admins, which is needed to set priorities and resign the leader",
        "correct the cluster's `credentials_file` in the worker's configuration, or add its user to $ops, and try \
         again"]),
    check(Theme::Cluster, Code::VOTERS_UNKNOWN, Refuse(MayClear), 0, Survey, [
        "number of voters is known",
        "the number of voting nodes",
        "set the cluster's `voters` in the worker's configuration"]),
    check(Theme::Cluster, Code::VOTERS_DIFFER, Refuse(MayClear), D, Cluster(cluster::voters_differ), [
        "number of voters matches the configuration",
        "as many voting members as configured, and as the nodes' ClusterSize",
        "start the missing voters; the cluster's `voters` in the configuration must equal ClusterSize"]),
    check(Theme::Cluster, Code::TOO_FEW_VOTERS, Refuse(Lasting), D, Cluster(cluster::too_few_voters), [
        "enough voters",
        "at least three voters; a smaller cluster loses its quorum when one stops",
        "to accept downtime while a node restarts, use `start --accept-downtime` (acceptDowntime)"]),
    check(Theme::Cluster, Code::EVEN_VOTERS, Warn, W | D, Cluster(cluster::even_voters), [
        "odd number of voters",
        "an odd number of voters; an even number tolerates no more failures than one voter fewer",
        "add a voter, or make one a read-only replica"]),
    check(Theme::Cluster, Code::UNKNOWN_MEMBER, Refuse(MayClear), 0, Cluster(cluster::unknown_member), [
        "no unknown members",
        "no live members other than the discovered ones",
        "identify the process at that address before you restart any node, because it may be a voter; if it belongs \
         to the cluster, try again"]),
    check(Theme::Cluster, Code::MISSING_MEMBER, Refuse(MayClear), W, Several(missing::missing_members), [
        "no missing members",
        "every configured seed and node in the member list",
        "start the node and try again, or remove it from the worker's configuration if it was decommissioned; \
         otherwise the update leaves it out"]),
    check(Theme::Cluster, Code::DROPPED_VOTER, Warn, W, Member(missing::dropped_voter), [
        "gossip lists every voter",
        "every voter in gossip",
        "confirm that this is the voter's instance; no other voter is stopped until it reports itself a voter"]),
    check(Theme::Cluster, Code::REPLICA_LEFT_OUT, Warn, 0, External, [
        "no replica is left out",
        "replicas that a rollback can restore",
        "repair or replace the replica, then resize it with --nodes"]),
    check(Theme::Cluster, Code::STALE_GOSSIP_ENTRY, Info, 0, Cluster(cluster::stale_gossip_entry), [
        "no stale gossip entries",
        "a member for every gossip entry; the update ignores other entries",
        "if the node is down, start it and plan again; if it was retired, remove it from `seeds` and from the \
         servers' GossipSeed or DNS record"]),
    check(Theme::Cluster, Code::MEMBER_DOWN, Warn, W, Member(cluster::member_down), [
        "members are up",
        "every member up",
        "start the node; otherwise a voter that is down is updated first, and the update may then wait for your \
         approval, because the data of a node that was down cannot be verified"]),
    check(Theme::Cluster, Code::NOT_CAUGHT_UP, Warn, W, Member(cluster::not_caught_up), [
        "members have caught up",
        "every member caught up with the leader",
        "wait for the node to catch up; otherwise a voter that lags is updated first"]),
    check(Theme::Cluster, Code::VOTER_RESTARTED, Info, W, Member(cluster::voter_restarted), [
        "no recent restarts",
        "five minutes of uptime on a voter before another voter is stopped",
        "let the update wait; or, if the restart was intended, as on a new cluster, add \
         `--waive voterRestarted --why REASON`"]),
    check(Theme::Cluster, Code::EARLIER_DATA_LOSS, Warn, W, Several(data_loss::losses), [
        "no unreviewed data loss",
        "an operator's decision before another voter is stopped",
        "check that every node has its volume mounted (findmnt, /etc/fstab), then waive this check; otherwise the \
         update parks before it stops another voter or elects a canary, until you retry it"]).only(Restarts),
    check(Theme::Cluster, Code::EARLIER_DATA_UNKNOWN, Warn, W, Several(data_loss::doubts), [
        "no unverified data",
        "an operator's review of unverified data",
        "check that this node's database directory is older than that update (sudo stat -c %w DIRECTORY), and that \
         every node has its volume mounted (findmnt, /etc/fstab), then waive this check; otherwise the update parks \
         before it stops another voter or elects a canary, until you retry it"]).only(Restarts),
    check(Theme::Cluster, Code::LEADER_NOT_AGREED, Refuse(MayClear), 0, Cluster(cluster::leader_not_agreed), [
        "single leader",
        "one leader that all members agree on",
        "wait for the leader election to finish; if it does not, check the nodes' gossip and start any unresponsive \
         node"]),
    check(Theme::Cluster, Code::QUORUM_MARGIN, Refuse(MayClear), 0, Cluster(cluster::quorum_margin), [
        "quorum is preserved",
        "at each step, every voter except the current node up and caught up",
        "restore the other voters first"]),
    check(Theme::Cluster, Code::MIXED_VERSIONS, Warn, W | D, Cluster(cluster::mixed_versions), [
        "same server version",
        "the same server version on every node",
        "finish the server upgrade first, unless this update is part of it"]),
    check(Theme::Cluster, Code::SERVER_CRASH_LOOP, Refuse(Lasting), W | G, Node(server::crash_loop), [
        "server version restarts safely",
        "a version other than 25.1.0 to 25.1.2 and 26.0.0, on which a restarted follower can keep crashing",
        "upgrade first, to a fixed release such as 25.1.3 or 26.0.1 \
         (docs/how-to/upgrade-the-server.md); or add `--waive serverCrashLoop --why REASON`"]).only(Restarts),
    check(Theme::Cluster, Code::SECONDARY_INDEXES, Warn, W | G, Node(server::secondary_indexes), [
        "no secondary indexes are rebuilt",
        "no rebuild of secondary indexes; queries that use them get incomplete results meanwhile, and the update \
         does not wait for the rebuild",
        "if applications use these indexes, add `--gates eachNode` and approve each node after the previous one has \
         finished indexing; leave a quarter of the memory free for indexing"]).only(Tasks),
    check(Theme::Cluster, Code::NO_RECENT_BACKUP, Refuse(Lasting), W, Cluster(backup::check), [
        "recent backup",
        "a completed snapshot of each data volume of one node, because an upgrade cannot be undone without it",
        "back up a follower (docs/how-to/back-up.md); if you have another backup, add \
         `--waive noRecentBackup --why REASON`"]).only(Tasks),
    check(Theme::Cluster, Code::NO_LICENSE, Refuse(Lasting), W | G, Node(upgrade::license), [
        "nodes are licensed for 26.2",
        "a license with the entitlement MULTI_NODE_CLUSTER on every node",
        "put the key into each node's configuration file, never into --argument, restart the nodes with \
         `--strategy reboot`, and plan again; a node can take two minutes to report its license \
         (docs/how-to/upgrade-the-server.md)"]).only(Tasks),
    check(Theme::Cluster, Code::KONTROL_PLANE_NEEDS_GATES, Refuse(Lasting), W, Cluster(server::kontrol_plane_needs_gates), [
        "the Kontrol Plane is checked at gates",
        "an operator's check before each node, because a leader that nobody can reach stops all writes",
        "add `--gates eachNode`; before each node, check the Kontrol Plane's quorum, and that every voter's \
         replication port can be reached"]).only(Restarts),
    check(Theme::Cluster, Code::KONTROL_PLANE, Info, G, Node(server::kontrol_plane), [
        "no Kontrol Plane",
        "a leader that the nodes elect themselves",
        "if the server's option IsDataPlaneNode is set, use `--gates eachNode`; before each node, check the Kontrol \
         Plane's quorum, and that every voter's replication port can be reached"]).only(Restarts),
    check(Theme::Cluster, Code::SCAVENGE_RUNNING, Warn, W, Node(cluster::scavenge_running), [
        "no scavenge in progress",
        "no scavenge in progress; a restart would interrupt it, and a scavenge on another node would overlap with \
         it",
        "wait for the scavenge to finish, or stop it and start it again after the update"]).only(RestartsOrScavenges),
    check(Theme::Cluster, Code::IN_MEMORY_DATABASE, Refuse(Lasting), W, Node(cluster::in_memory_database), [
        "databases are stored on disk",
        "a database that survives a restart; with MemDb it exists only in the server's memory",
        "turn MemDb off and restart the nodes by hand, one at a time, each after the previous one has caught up; with \
         a waiver, the update fails as soon as it finds that a node has lost its data"]).only(Restarts),
    check(Theme::Cluster, Code::SCAVENGE_API_DISABLED, Refuse(Lasting), 0, External, [
        "scavenge endpoint is enabled",
        "the endpoint /admin/scavenge on every node to be scavenged",
        "set DisableAdminUi to false on the node and restart it, or let the proxy pass /admin/"]).only(Scavenges),
    check(Theme::Cluster, Code::SCAVENGE_REPLICA_DOWN, Refuse(MayClear), 0, Node(replicas::needed_by_a_scavenge), [
        "selected replicas are up",
        "every selected replica up",
        "start the replica"]).only(Scavenges),
    check(Theme::Cluster, Code::SCAVENGE_DISK_SPACE, Refuse(MayClear), W | A, Node(scavenge::disk_space), [
        "enough disk space to scavenge",
        "free space for the files that a scavenge copies before it deletes the originals",
        "extend the volume and its file system, or use fewer threads"]).only(Scavenges),
    check(Theme::Cluster, Code::AUTO_SCAVENGE, Warn, W, Cluster(scavenge::auto_scavenge), [
        "auto-scavenge is idle",
        "no active auto-scavenge schedule, because two nodes could then scavenge at once",
        "pause it (POST /auto-scavenge/pause), and resume it after the update"]).only(Scavenges),
    check(Theme::Cluster, Code::SCAVENGE_ARCHIVER, Warn, W, Node(scavenge::archiver), [
        "no archiver",
        "nodes that a scavenge can clean; an archiver skips every chunk that it keeps, and still reports success",
        "for an erasure, do not count on this node or on the archive (see docs/how-to/erase-data.md)"]).only(Scavenges),
    check(Theme::Cluster, Code::SCAVENGE_INDEXES, Info, 0, Node(scavenge::indexes), [
        "no secondary indexes",
        "no secondary indexes; they keep the entries of deleted events",
        "for an erasure, also delete the user-defined indexes, which keep a value from each event"]).only(Scavenges),
    check(Theme::Cluster, Code::DISK_NEARLY_FULL, Warn, W, Member(cluster::disk_nearly_full), [
        "enough free disk space",
        "10% free space on every database disk; a node with a full disk exits and cannot start again",
        "extend the volume and its file system, as the Systems Manager runbook AWS-ExtendEbsVolume does without a \
         stop, or run a scavenge"]),
    check(Theme::Cluster, Code::DISK_UNKNOWN, Info, 0, Node(cluster::disk_unknown), [
        "database disks are known",
        "disk statistics from every node, to detect a volume that is missing after the start",
        "allow the worker's database user to read GET /stats, and upgrade servers 24.10.0 and 24.10.1, which report \
         the wrong disk; otherwise a missing volume may go undetected if the database is small"]).only(Stops),
    check(Theme::Cluster, Code::RESTART_POLICY, Info, 0, Cluster(cluster::restart_policy), [
        "nodes restart after any exit",
        "a supervisor that restarts the server process after any exit",
        "set Restart=always, because a node that truncates its log after rejoining exits with code 0"]),
    // The mapping of nodes to instances.
    check(Theme::Mapping, Code::NO_INSTANCE, Refuse(Lasting), 0, Survey, [
        "every member has an instance",
        "exactly one instance for each member",
        MAP_EXPLICITLY]),
    check(Theme::Mapping, Code::SEVERAL_INSTANCES, Refuse(MayClear), 0, Survey, [
        "no member matches several instances",
        "exactly one instance for each member",
        MAP_EXPLICITLY]),
    check(Theme::Mapping, Code::ONE_INSTANCE_TWO_NODES, Refuse(MayClear), 0, Survey, [
        "no instance matches two members",
        "exactly one instance for each member",
        MAP_EXPLICITLY]),
    check(Theme::Mapping, Code::INSTANCE_ADDRESS_DIFFERS, Refuse(MayClear), 0, Survey, [
        "configured instances match their addresses",
        "each configured node mapped to the instance that has its address",
        "correct instance_id or address under [clusters.<name>.nodes.<node>] in the worker's configuration; behind \
         NAT, set address_translated = true there"]),
    check(Theme::Mapping, Code::SHARED_MACHINE, Refuse(MayClear), 0, Survey, [
        "no machine is shared with another cluster",
        "machines that no other configured cluster runs on",
        "run each cluster on its own machines, because stopping a shared one takes down a node of both"]),
    check(Theme::Mapping, Code::OWN_MACHINE, Refuse(MayClear), 0, Node(mapping::own_machine), [
        "worker runs on a separate machine",
        "a worker that keeps running when any node's instance stops",
        "run the worker on a separate machine"]),
    check(Theme::Mapping, Code::PUBLIC_ADDRESS, Refuse(Lasting), W | D, Node(mapping::public_address), [
        "addresses persist across a stop",
        "gossip and client addresses that persist across a stop",
        "use private addresses or DNS names that follow the instance, or assign an Elastic IP"]).only(Stops),
    // The instances.
    check(Theme::Instance, Code::INSTANCE_STATE, Refuse(MayClear), 0, Node(instance::instance_state), [
        "instances are running",
        "a running instance",
        "start the instance, or wait for EC2 to finish starting it"]),
    check(Theme::Instance, Code::INSTANCE_STORE_ROOT, Refuse(Lasting), D, Node(instance::instance_store_root), [
        "root device is EBS",
        "an EBS root volume; an instance with an instance store root cannot be stopped",
        REPLACE]).only(Stops),
    check(Theme::Instance, Code::INSTANCE_STORE_DATA, Refuse(Lasting), W | D, Node(instance::instance_store_data), [
        "no data on instance store volumes",
        "all data on EBS volumes",
        "move the data to an EBS volume; if it is already on one, give every instance store mount nofail in \
         /etc/fstab, or the node will not boot after a stop, and waive this check"]).only(Stops),
    check(Theme::Instance, Code::STOP_PROTECTION, Refuse(Lasting), W | D | A, Node(instance::stop_protection), [
        "no stop protection",
        "stop protection disabled, because EC2 rejects the stop otherwise",
        "disable stop protection (disableApiStop) until the update has finished"]).only(Stops),
    check(Theme::Instance, Code::TERMINATE_ON_SHUTDOWN, Refuse(Lasting), W | D | A, Node(instance::terminate_on_shutdown), [
        "shutdown does not terminate the instance",
        "an instance that stops, and is not terminated, when its operating system shuts down",
        "set instanceInitiatedShutdownBehavior to stop"]).only(ShutsDown),
    check(Theme::Instance, Code::SPOT_INSTANCE, Refuse(Lasting), D, Node(instance::spot_instance), [
        "no Spot Instances",
        "an On-Demand Instance; the type of a Spot Instance cannot be changed",
        REPLACE]).only(Stops),
    check(Theme::Instance, Code::HIBERNATION, Refuse(Lasting), D, Changed(instance::hibernation), [
        "hibernation is disabled",
        "an instance without hibernation, which prevents a type change",
        REPLACE]),
    check(Theme::Instance, Code::AUTO_SCALING_GROUP, Refuse(MayClear), W | D | A, Node(auto_scaling::membership), [
        "no Auto Scaling group, or the configuration allows it",
        "an instance that is not replaced automatically when it stops",
        "set auto_scaling_groups = \"suspend\" for the cluster in the worker's configuration, so that the worker \
         suspends the group during the update, and attach the policy that `esdb-rollout policy` then prints, with any \
         options that you used before (see docs/how-to/auto-scaling.md)"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_UNREADABLE, Refuse(MayClear), 0, Cluster(auto_scaling::unreadable), [
        "Auto Scaling groups can be read",
        "a description of each Auto Scaling group, to verify its suspension",
        "allow autoscaling:DescribeAutoScalingGroups in the IAM policy of the worker's role, and make sure that the \
         worker can reach Auto Scaling"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_NOT_SUSPENDED, Refuse(MayClear), 0, Cluster(auto_scaling::not_suspended), [
        "Auto Scaling groups will not replace a node",
        "HealthCheck and ReplaceUnhealthy suspended by the group's owner or by the worker",
        "set auto_scaling_groups = \"suspend\" for the cluster, or suspend both processes yourself"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_VOLUME, Refuse(MayClear), W, Node(auto_scaling::volume), [
        "the database survives a termination",
        "a database volume that is kept if the group terminates the instance, as it does if it is resumed while the \
         node is stopped",
        "set DeleteOnTermination to false for the volume (`aws ec2 modify-instance-attribute --block-device-mappings`), \
         or accept the risk and waive this check"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_REFRESH, Refuse(MayClear), A, Cluster(auto_scaling::refresh), [
        "no instance refresh",
        "no instance refresh in progress, because it replaces members",
        "wait for the refresh to finish, or cancel it (`aws autoscaling cancel-instance-refresh`); the worker needs \
         autoscaling:DescribeInstanceRefreshes to tell"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_LEAVING, Refuse(MayClear), 0, Cluster(auto_scaling::leaving), [
        "no voter is leaving its Auto Scaling group",
        "voters that are InService or in Standby, and that their group is not about to replace",
        auto_scaling::LEAVING_REMEDY]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_HEALTH, Warn, W, Cluster(auto_scaling::health), [
        "members pass the group's health checks",
        "members that are known to pass the group's health checks, because the group replaces any other once it is resumed",
        "fix the member or the worker's read permissions; until then, the group must stay suspended"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_SCHEDULE, Warn, W, Cluster(auto_scaling::schedule), [
        "no scheduled scaling actions",
        "no scheduled action that changes the group's size during the update",
        "run the update between the actions"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_LIFETIME, Warn, W, Cluster(auto_scaling::lifetime), [
        "no maximum instance lifetime",
        "members that the group does not replace because of their age",
        "make sure that no member reaches that age during the update, or clear the limit"]).only(Restarts),
    check(Theme::Instance, Code::AUTO_SCALING_LAUNCH_TYPE, Warn, W, Cluster(auto_scaling::launch_type), [
        "new members get the target type",
        "a group that launches replacements with the target type",
        "set the target type in the launch template, or first in the overrides of a mixed instances policy, without \
         an instance refresh; the update edits neither"]).only(Stops),
    check(Theme::Instance, Code::AUTO_SCALING_SUSPENSION, Info, 0, Cluster(auto_scaling::suspension), [
        "no Auto Scaling group is changed",
        "the autoscaling:SuspendProcesses and autoscaling:ResumeProcesses permissions, which have no dry run",
        "make sure that the worker's role has autoscaling:SuspendProcesses and autoscaling:ResumeProcesses, and that \
         nothing resumes the group during the update"]).only(Restarts),
    check(Theme::Instance, Code::CLUSTER_MANAGER, Refuse(Lasting), W | D | A, Node(instance::cluster_manager), [
        "no cluster manager",
        "an instance that Kubernetes or another cluster manager does not replace or start automatically",
        "replace the node through that manager, or exclude the instance from it and waive this check"]).only(Restarts),
    check(Theme::Instance, Code::SCHEDULED_EVENT, Refuse(Lasting), W | D | A, Member(instance::scheduled_event), [
        "no AWS scheduled events",
        "no AWS scheduled event for any instance of the cluster within a day, or at any time if the update has a \
         maintenance window or an approval gate",
        "wait until the event is over, waive this check if it is due, or first move the node to another host (for a \
         scheduled reboot, use Ec2InstanceReboot)"]).only(Restarts),
    check(Theme::Instance, Code::FENCE, Refuse(MayClear), W | D, Member(instance::fence), [
        "no fencing tag from another update",
        "no instance tagged by another update, including one in a different event store",
        "identify the other update (the tag value starts with its ID); waive this check or remove the tag only if \
         no update is running on the cluster"]),
    check(Theme::Instance, Code::HOLD_TAG, Warn, W, Node(instance::hold_tag), [
        "no hold tag",
        "no esdb-rollout:hold tag, which keeps an instance stopped for ten minutes",
        "remove the tag, unless you plan to modify the instance while it is stopped"]).only(Stops),
    check(Theme::Instance, Code::PLACEMENT_GROUP, Warn, W | D, Node(instance::placement_group), [
        "no placement group",
        "an instance that can start anywhere in its Availability Zone",
        "be aware that the placement group may lack capacity for the start, even with the original type"]).only(Stops),
    check(Theme::Instance, Code::DEDICATED_HOST, Warn, W | D, Node(instance::dedicated_host), [
        "no Dedicated Host",
        "an instance that is not bound to a Dedicated Host",
        "make sure that the host has capacity for the target type"]).only(Stops),
    check(Theme::Instance, Code::CAPACITY_NOT_HELD, Refuse(Lasting), 0, Node(reservations::capacity_not_held), [
        "capacity can be reserved",
        "an instance that uses open reservations: with the preference `open` and a platform that EC2 reserves, and \
         not in a placement group or on a Dedicated Host",
        "start the update without --hold-capacity, or set the instance's reservation preference to open if that is \
         the cause"]).only(HeldCapacity),
    check(Theme::Instance, Code::RECOVERY_STOP_UNSAFE, Info, 0, Node(recovery::stop_unsafe), [
        "recovery by stop and start is safe",
        "an instance that can be stopped and started as a last resort if its node does not rejoin",
        "no action now; the worker never stops this instance, so recover the node manually if it does not rejoin"]).only(Tasks),
    check(Theme::Instance, Code::CAPACITY_RESERVATION, Refuse(Lasting), W | D, Changed(instance::capacity_reservation), [
        "no targeted capacity reservation",
        "no targeted capacity reservation, because it covers only one instance type",
        "set the instance's reservation preference to open; if it targets a group with capacity for the target \
         type, waive this check"]),
    check(Theme::Instance, Code::ENCRYPTED_VOLUMES, Warn, W | D, Node(instance::encrypted_volumes), [
        "no KMS key is needed to start",
        "volumes that the role that starts the instance can decrypt",
        "unless the key is AWS managed (aws/ebs), allow the worker's role to use it (see \
         docs/reference/permissions.md); otherwise the instance will not start again"]).only(Stops),
    check(Theme::Instance, Code::CREDITS_LOST, Warn, W | D, Node(instance::credits_lost), [
        "no CPU credits are lost",
        "CPU credits that persist across a stop",
        "expect a slow start and catch-up, or set the instance's credit mode to unlimited"]).only(Stops),
    check(Theme::Instance, Code::CPU_OPTIONS, Warn, W | D, Changed(instance::cpu_options), [
        "default CPU options",
        "the instance type's default CPU options",
        "check the CPU options after the update and after a rollback, because a type change may reset them"]),
    // The target types.
    check(Theme::Type, Code::UNKNOWN_INSTANCE_TYPE, Refuse(Lasting), A, Cluster(instance_type::unknown_type), [
        "instance types exist",
        "an instance type that EC2 offers in the cluster's region",
        "correct the type name; `aws ec2 describe-instance-type-offerings` lists the valid ones"]),
    check(Theme::Type, Code::TYPE_NOT_EXPECTED, Refuse(MayClear), 0, Node(request::type_not_expected), [
        "current type is an expected one",
        "one of the types in --only-from (`onlyFrom`) on each node that the update would change",
        "find out who changed the type; to update that node anyway, add its type to --only-from"]),
    check(Theme::Type, Code::TYPE_NOT_OFFERED, Refuse(Lasting), D | A, Node(instance_type::not_offered), [
        "target type is offered",
        "an instance type that is offered in every node's Availability Zone",
        ANOTHER_TYPE]),
    check(Theme::Type, Code::PRESENT_TYPE_NOT_OFFERED, Refuse(Lasting), W | D | A, Node(instance_type::current_not_offered), [
        "current type is still offered",
        "each node's current type still offered in its Availability Zone, because a rollback needs it",
        "resize instead of restarting; for a resize, add a fallback type that is offered and waive this check, \
         accepting that a rollback may be impossible"]).only(Stops),
    check(Theme::Type, Code::ARCHITECTURE_DIFFERS, Refuse(Lasting), D, Node(instance_type::architecture), [
        "same architecture",
        "an instance type with the same architecture",
        "choose another type, because an instance cannot change its architecture"]),
    check(Theme::Type, Code::VIRTUALIZATION_DIFFERS, Refuse(Lasting), D, Node(instance_type::virtualization), [
        "virtualization type is supported",
        "an instance type that supports the image's virtualization type",
        "choose another type, or replace the instance with one launched from an HVM image"]),
    check(Theme::Type, Code::BOOT_MODE_DIFFERS, Refuse(Lasting), D, Node(instance_type::boot_mode), [
        "boot mode is supported",
        "an instance type that supports the image's boot mode",
        ANOTHER_TYPE]),
    check(Theme::Type, Code::ENA_MISSING, Refuse(Lasting), D, Node(instance_type::ena), [
        "ENA is enabled if required",
        "ENA enabled if the target type requires it",
        "choose a type that does not require ENA, or install the driver and enable ENA while an update keeps the \
         instance stopped, which needs a standing worker"]),
    check(Theme::Type, Code::EBS_OPTIMIZED_UNSUPPORTED, Refuse(Lasting), D, Node(instance_type::ebs_optimized), [
        "EBS optimization is supported",
        "an instance type that supports EBS optimization if the instance has it enabled",
        "choose a newer type, which is EBS-optimized by default, or disable the setting while an update keeps the \
         instance stopped, which needs a standing worker"]),
    check(Theme::Type, Code::TOO_MANY_INTERFACES, Refuse(Lasting), D | A, Node(instance_type::too_many_interfaces), [
        "network interfaces are within the limit",
        "an instance type that supports all attached network interfaces",
        "choose a larger type, or detach network interfaces"]),
    check(Theme::Type, Code::TOO_MANY_VOLUMES, Refuse(Lasting), D | A, Node(instance_type::too_many_volumes), [
        "volumes are within the limit",
        "an instance type that supports all attached volumes",
        "choose a larger type, or detach volumes"]),
    check(Theme::Type, Code::HYPERVISOR_CHANGES, Warn, W | D, Node(instance_type::hypervisor), [
        "same device naming",
        "the same device names as before",
        "mount volumes by UUID or label instead of device name, and install the NVMe driver"]),
    check(Theme::Type, Code::DISK_NAMES_MAY_SWAP, Warn, W | D, Node(instance_type::disk_names), [
        "no new risk of swapped device names",
        "mounts that do not depend on device names",
        "mount volumes by UUID or label instead of device name, then waive this check"]).only(Boots),
    check(Theme::Type, Code::EBS_IOPS_SHRINK, Warn, W | D, Node(instance_type::ebs_iops), [
        "enough EBS performance",
        "an instance type that sustains the volumes' provisioned performance, or at least that of the current type",
        "choose a larger type, or expect a slower catch-up"]),
    check(Theme::Type, Code::BURSTABLE_TYPE, Warn, W | D | G, Node(instance_type::burstable), [
        "target type is not burstable",
        "an instance type with fixed CPU performance",
        "choose a type without CPU credits, or set the credit mode to unlimited"]),
    check(Theme::Type, Code::MEMORY_SHRINKS, Warn, W | D | G, Node(instance_type::memory_shrinks), [
        "memory does not shrink",
        "at least as much memory as the current type",
        "make sure that the server's caches and index fit in memory"]),
    check(Theme::Type, Code::TYPE_TOO_SMALL, Refuse(Lasting), W, Cluster(scaling_down::type_too_small), [
        "the leader's usage does not exceed a smaller type",
        "at least the vCPUs of the leader's load, and the memory that it uses",
        "choose a larger type, or let --canary try this one as the leader in the busy hours; or add \
         `--waive typeTooSmall --why REASON`"]).only(Stops),
    check(Theme::Type, Code::CANARY_IMPOSSIBLE, Refuse(MayClear), 0, Cluster(scaling_down::canary_impossible), [
        "a voter can be the canary",
        "a resized voter, and another voter to compare it with",
        "select a voter that still needs the new type, in a cluster of several, or omit --canary"]).only(Stops),
    check(Theme::Type, Code::LICENSED_MACHINE_CHANGES, Warn, W | G, Changed(server::licensed_machine_changes), [
        "licensed machines keep their size",
        "the same vCPUs and memory on every node that has a server license",
        "confirm with the vendor that the license allows another machine of this size for each node; without a \
         valid license, a node may shut down or deny clients access"]),
    // The account.
    check(Theme::Account, Code::AWS_ACCOUNT_DIFFERS, Refuse(MayClear), 0, Cluster(environment::account), [
        "AWS account",
        "credentials for the cluster's `aws_account`",
        USE_THE_ACCOUNT]),
    check(Theme::Account, Code::EC2_DENIED, Refuse(MayClear), A, Survey, [
        "permission to describe instances and types",
        "AWS credentials that can describe, stop, modify and start the cluster's instances",
        "fix the cause that is stated; a worker needs a profile, a role or environment credentials for this cluster"]),
    check(Theme::Account, Code::STOP_DENIED, Refuse(MayClear), A, Cluster(|input| account::permission(input, IamAction::Stop)), [
        "permission to stop instances",
        "the ec2:StopInstances permission",
        IAM]).only(Stops),
    check(Theme::Account, Code::START_DENIED, Refuse(MayClear), A, Cluster(|input| account::permission(input, IamAction::Start)), [
        "permission to start instances",
        "the ec2:StartInstances permission",
        IAM]).only(Stops),
    check(Theme::Account, Code::MODIFY_DENIED, Refuse(MayClear), A, Cluster(account::modify_denied), [
        "permission to change instance types",
        "the ec2:ModifyInstanceAttribute permission",
        IAM]),
    check(Theme::Account, Code::REBOOT_DENIED, Refuse(MayClear), A, Cluster(account::reboot_denied), [
        "permission to reboot instances",
        "the ec2:RebootInstances permission, for a reboot or for onSilentNode",
        IAM]),
    check(Theme::Account, Code::TAG_DENIED, Refuse(MayClear), A, Cluster(account::tag_denied), [
        "permission to tag instances",
        "the ec2:CreateTags and ec2:DeleteTags permissions, to tag the current node's instance",
        "allow both actions on these instances in the IAM policy of the worker's role, or set fence = false for the \
         cluster in the worker's configuration"]),
    check(Theme::Account, Code::RESERVE_DENIED, Refuse(MayClear), 0, Cluster(reservations::reserve_denied), [
        "permission to reserve capacity",
        "the permissions to create, tag and describe capacity reservations",
        RESERVATION_POLICY]).only(HeldCapacity),
    check(Theme::Account, Code::CANCEL_RESERVATION_DENIED, Warn, W, Cluster(reservations::cancel_denied), [
        "permission to cancel reservations",
        "the ec2:CancelCapacityReservation permission; a reservation that is not cancelled is billed for hours",
        RESERVATION_POLICY]).only(HeldCapacity),
    check(Theme::Account, Code::VCPU_QUOTA, Info, W, Cluster(account::vcpu_quota), [
        "enough vCPU quota",
        "enough vCPU quota in the account for the target types",
        "check the quota for running On-Demand Instances in Service Quotas"]).only(Stops),
    // Risks during and after the update.
    check(Theme::Outlook, Code::INFRASTRUCTURE_AS_CODE, Refuse(Lasting), W | D, Cluster(automation::infrastructure_as_code), [
        "no infrastructure as code recognised",
        "instances whose type no other tool reverts",
        "do not apply your infrastructure code until the update has ended"]).only(Stops),
    check(Theme::Outlook, Code::INSTANCE_SCHEDULER, Warn, W | D, Cluster(automation::instance_scheduler), [
        "no instance scheduler",
        "instances that no scheduler starts or stops during the update",
        "suspend the schedule for these instances until the update has finished, or remove the tag"]).only(Restarts),
    check(Theme::Outlook, Code::EXPOSURE, Info, 0, Cluster(estimate::time_out_of_service), [
        "time out of service can be estimated",
        "an estimate of how long the cluster runs with one node out of service",
        "no action; the first update measures it"]).only(Restarts),
];

/// Looks up a check by its code.
pub fn find(code: &str) -> Option<&'static Check> {
    CATALOGUE.iter().find(|c| c.code == code)
}

/// Whether a worker that plans the request later would refuse it for the same reason.
pub fn is_lasting(reason: &Reason) -> bool {
    find(&reason.code).is_some_and(|check| check.lasting)
}

/// Builds the refusal for a check that runs outside this module, with the catalogue's requirement and remedy.
pub fn failed_check(code: Code, found: String) -> Reason {
    let [wanted, remedy] = find(code.as_str()).map(|check| [check.wanted, check.remedy]).unwrap_or_default();
    Reason::of(code, found, wanted, remedy)
}
