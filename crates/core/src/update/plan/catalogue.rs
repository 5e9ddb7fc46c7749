//! Every check there is, in the order in which they are told: a row each, and a function that looks.

use super::check::Applies::{Always, Boots, HeldCapacity, Restarts, RestartsOrScavenges, ShutsDown, Stops, Tasks};
use super::check::Find::{self, Changed, Cluster, Elsewhere, Member, Node, Survey};
use super::check::{Check, Theme};
use super::{account, cluster, instance, mapping, outlook, recovery, request, types};
use crate::domain::inspection::IamAction;
use crate::update::event::Reason;
use crate::update::event::Severity::{self, Info, Refuse, Warn};
use crate::update::state::CAPACITY_NOT_HELD;

/// May be waived.
const W: u8 = 1;
/// Its failure is part of the plan's digest: what is the same from wherever one looks, and does not pass by itself.
const D: u8 = 2;
/// Made again before each node, and holds the update there. That is for what people and AWS change under a running update. It is not for what an
/// instance keeps while it runs, nor for what each step looks at by itself: who is up and who leads, whose tag an instance carries, which machine is the
/// worker's own.
const A: u8 = 4;

/// A row. Its words: what is so if it passes, what is wanted, and how to mend it.
const fn check(
    theme: Theme,
    code: &'static str,
    severity: Severity,
    flags: u8,
    find: Find,
    [holds, wanted, remedy]: [&'static str; 3],
) -> Check {
    let (waivable, digested, again) = (flags & W != 0, flags & D != 0, flags & A != 0);
    Check { code, holds, theme, severity, waivable, digested, again, wanted, remedy, find, applies: Always }
}

const NAME_IT: &str =
    "name it: [clusters.<name>.nodes.<node>] with instance_id and address in the worker's configuration";
const REPLACE: &str = "replace the instance instead";
const ANOTHER_TYPE: &str = "choose another type";
const IAM: &str = "allow the call for these instances in the policy of the worker's role";

/// Every check, by theme.
#[rustfmt::skip]
pub const CATALOGUE: &[Check] = &[
    // The request. What is wrong with it alone is refused before anybody looks at the cluster.
    check(Theme::Request, "typeNotAllowed", Refuse, 0, Elsewhere, ["an allowed type",
        "a type matching one of the cluster's allowed_types",
        "ask for an allowed type, or widen allowed_types of the cluster in the worker's configuration"]),
    check(Theme::Request, "unknownNode", Refuse, 0, Elsewhere, ["known nodes",
        "names of the cluster's nodes", "correct the name"]),
    check(Theme::Request, "priorityLeftLowered", Refuse, 0, Elsewhere, ["no priority left lowered",
        "the priority that a node said to be done had before", "set it back (POST /admin/node/priority/N), or mark the node as not done"]),
    check(Theme::Request, "planDigestDiffers", Refuse, 0, Elsewhere, ["the plan that was asked for",
        "the plan that the request was made for", "look at the plan again with `esdb-rollout plan`, and ask with its digest"]),
    check(Theme::Request, "commandNotChecked", Warn, W, Cluster(request::command_not_checked), ["a configured command with valid arguments",
        "the worker's [commands] in the configuration of `plan`",
        "run `plan` with the worker's configuration; the worker checks the command and its arguments in any case"]),
    // The nodes.
    check(Theme::Cluster, "clusterNotObservable", Refuse, 0, Elsewhere, ["everybody answers",
        "an answer from every expected member and its instance",
        "see that the worker reaches every node, and that EC2 describes its instance, then ask again"]),
    check(Theme::Cluster, "gossipOff", Refuse, 0, Survey, ["every node answers GET /gossip",
        "GET /gossip on every node: nothing else says how far a node is",
        "set DisableGossipOnHttp to false on each node, restart the nodes one by one, and ask again"]),
    check(Theme::Cluster, "nodeNotTrusted", Refuse, 0, Survey, ["every node that answers is trusted",
        "TLS on every node, with a certificate of the configured CA for the node's address",
        "correct `ca_file` or `tls` of the cluster in the worker's configuration, or the nodes' certificates, and ask again"]),
    check(Theme::Cluster, "nodeUserDenied", Refuse, 0, Survey, ["the user may operate the nodes",
        "a user in $ops or $admins, who may set priorities and resign nodes",
        "correct `credentials_file` of the cluster in the worker's configuration, or put its user in $ops, and ask again"]),
    check(Theme::Cluster, "votersUnknown", Refuse, 0, Survey, ["the number of voters is known",
        "the number of voting nodes", "set `voters` of the cluster in the worker's configuration"]),
    check(Theme::Cluster, "votersDiffer", Refuse, D, Cluster(cluster::voters_differ), ["as many voters as configured",
        "as many voting members as configured", "bring the missing voters back, or correct `voters` of the cluster in the configuration"]),
    check(Theme::Cluster, "tooFewVoters", Refuse, D, Cluster(cluster::too_few_voters), ["enough voters",
        "three or more: fewer cannot lose one without downtime",
        "to accept that the cluster is down while a node restarts: start --accept-downtime (acceptDowntime)"]),
    check(Theme::Cluster, "evenVoters", Warn, W | D, Cluster(cluster::even_voters), ["an odd number of voters",
        "an odd number of voters: an even one survives no more failures than one less", "add a voter, or make one a read-only replica"]),
    check(Theme::Cluster, "unknownMember", Refuse, 0, Cluster(cluster::unknown_member), ["no unknown member",
        "no living member beside those that were found",
        "find out what runs at that address, and restart no node before you know: a stranger may vote; if it belongs to the cluster, ask again"]),
    check(Theme::Cluster, "missingMember", Warn, W, Cluster(cluster::missing_member), ["no member missing",
        "every configured seed and node among the members",
        "start it and ask again, or it is left out; if it is gone for good, remove it from the worker's configuration"]),
    check(Theme::Cluster, "memberDown", Warn, W, Member(cluster::member_down), ["up",
        "every member up", "start it; a voter that is down is taken first, before every other node"]),
    check(Theme::Cluster, "notCaughtUp", Warn, W, Member(cluster::not_caught_up), ["caught up",
        "every member level with the leader", "wait until it is level; a voter that lags is taken first, before every other node"]),
    check(Theme::Cluster, "leaderNotAgreed", Refuse, 0, Cluster(cluster::leader_not_agreed), ["one leader",
        "one leader, named by every member",
        "wait for the election to end; if it does not, look at the nodes' gossip, and start a node that does not answer"]),
    check(Theme::Cluster, "quorumMargin", Refuse, 0, Cluster(cluster::quorum_margin), ["the quorum stays",
        "at each step, every voter but the one in hand up and level", "bring the other voters back first"]),
    check(Theme::Cluster, "mixedVersions", Warn, W | D, Cluster(cluster::mixed_versions), ["one server version",
        "the same server version on every node", "finish the upgrade of the servers first, unless this update is part of it"]),
    check(Theme::Cluster, "scavengeRunning", Warn, W, Node(cluster::scavenge_running), ["no scavenge",
        "no running scavenge: a restart interrupts it, and a scavenge of another node would run beside it",
        "wait until it ends, or stop it and start it again afterwards"]).only(RestartsOrScavenges),
    check(Theme::Cluster, "diskNearlyFull", Warn, W, Member(cluster::disk_nearly_full), ["room on the disk of every database",
        "a tenth free of each disk with a database: a node whose disk is full ends, and does not start again",
        "enlarge the volume and its file system, or scavenge"]),
    check(Theme::Cluster, "diskUnknown", Info, 0, Node(cluster::disk_unknown), ["every node says on which disk its database lies",
        "to know on which disk each database lies: a volume that is missing after the start shows by that",
        "let the worker's user read GET /stats of the nodes; without it a missing volume may be overlooked if there is little data"]).only(Stops),
    check(Theme::Cluster, "restartPolicy", Info, 0, Cluster(cluster::restart_policy), ["restarted on any exit",
        "a supervisor that restarts a node on any exit", "set Restart=always: a node that truncates after rejoining exits with code 0"]),
    // Whose instance is whose.
    check(Theme::Mapping, "noInstance", Refuse, 0, Survey, ["an instance for each member",
        "exactly one instance for each member", NAME_IT]),
    check(Theme::Mapping, "severalInstances", Refuse, 0, Survey, ["no more than one instance for each member",
        "exactly one instance for each member", NAME_IT]),
    check(Theme::Mapping, "oneInstanceTwoNodes", Refuse, 0, Survey, ["no instance for two members",
        "exactly one instance for each member", NAME_IT]),
    check(Theme::Mapping, "instanceAddressDiffers", Refuse, 0, Survey, ["no address speaks against a configured instance",
        "for each configured node the instance that has its address",
        "correct instance_id or address in [clusters.<name>.nodes.<node>] of the worker's configuration; with NAT, set address_translated = true there"]),
    check(Theme::Mapping, "sharedMachine", Refuse, 0, Survey, ["no machine of another cluster",
        "machines on which no other cluster of the configuration runs",
        "give each cluster machines of its own: a stop takes a node from both"]),
    check(Theme::Mapping, "ownMachine", Refuse, 0, Node(mapping::own_machine), ["not the worker's own machine",
        "a worker that outlives every stop", "run the worker on a machine of its own"]),
    check(Theme::Mapping, "publicAddress", Refuse, W | D, Node(mapping::public_address), ["an address that outlives a stop",
        "addresses that outlive a stop, in gossip and for whoever calls the node",
        "use private addresses or names that follow the instance, or give it an Elastic IP"]).only(Stops),
    // The instances.
    check(Theme::Instance, "instanceState", Refuse, 0, Node(instance::instance_state), ["instances running",
        "a running instance", "start it, or wait until EC2 has"]),
    check(Theme::Instance, "instanceStoreRoot", Refuse, D, Node(instance::instance_store_root), ["an EBS root",
        "an EBS root: others cannot be stopped", REPLACE]).only(Stops),
    check(Theme::Instance, "instanceStoreData", Refuse, W | D, Node(instance::instance_store_data), ["no data on disks of the instance",
        "data on EBS volumes alone", "move the data to an EBS volume; where it is there already, waive this check"]).only(Stops),
    check(Theme::Instance, "stopProtection", Refuse, W | D | A, Node(instance::stop_protection), ["no stop protection",
        "no stop protection: EC2 refuses the stop", "lift the protection until the update has ended (disableApiStop)"]).only(Stops),
    check(Theme::Instance, "terminateOnShutdown", Refuse, W | D | A, Node(instance::terminate_on_shutdown), ["a shutdown terminates nothing",
        "a shutdown from inside that only stops the instance", "let a shutdown stop the instance (instanceInitiatedShutdownBehavior)"]).only(ShutsDown),
    check(Theme::Instance, "spotInstance", Refuse, D, Node(instance::spot_instance), ["no spot instance",
        "an on-demand instance: the type of others cannot be changed", REPLACE]).only(Stops),
    check(Theme::Instance, "hibernation", Refuse, D, Changed(instance::hibernation), ["no hibernation",
        "an instance whose type can be changed", REPLACE]),
    check(Theme::Instance, "autoScalingGroup", Refuse, W | D | A, Node(instance::auto_scaling_group), ["no Auto Scaling group",
        "an instance that nobody replaces when it is stopped",
        "detach it from the group, or suspend the group's HealthCheck and ReplaceUnhealthy processes and waive this check"]).only(Restarts),
    check(Theme::Instance, "clusterManager", Refuse, W | D | A, Node(instance::cluster_manager), ["no cluster manager",
        "an instance that no Kubernetes or other cluster manager replaces or starts by itself",
        "let that manager replace the node, or have it leave the instance alone and waive this check"]).only(Restarts),
    check(Theme::Instance, "scheduledEvent", Refuse, W | D | A, Member(instance::scheduled_event), ["no event of AWS",
        "no event of AWS for any instance of the cluster within a day; with a window or a gate, none at all",
        "move that node to another host before it: start --strategy Ec2InstanceRestart --nodes NODE; or wait until it is over"]).only(Restarts),
    check(Theme::Instance, "fence", Refuse, W | D, Member(instance::fence), ["in no other update's hands",
        "no instance that another update has in hand, from whatever store",
        "find out whose update that is: the tag's value begins with its id; only if nobody works on the cluster, waive this check, or remove the \
         tag"]),
    check(Theme::Instance, "holdTag", Warn, W, Node(instance::hold_tag), ["no wish that it stay stopped",
        "no tag esdb-rollout:hold: it keeps an instance stopped for ten minutes",
        "remove it, unless you mean to change something of the stopped instance"]).only(Stops),
    check(Theme::Instance, "placementGroup", Warn, W | D, Node(instance::placement_group), ["no placement group",
        "an instance that may start anywhere in its zone", "know that the start may lack room in the group, and that the old type may too"]).only(Stops),
    check(Theme::Instance, "dedicatedHost", Warn, W | D, Node(instance::dedicated_host), ["no dedicated host",
        "an instance that is not bound to a host", "make sure that its host has room for the wanted type"]).only(Stops),
    check(Theme::Instance, CAPACITY_NOT_HELD, Refuse, 0, Node(instance::capacity_not_held), ["capacity can be reserved",
        "an instance for which EC2 can reserve capacity: not in a placement group, nor on a dedicated host",
        "start the update without --hold-capacity"]).only(HeldCapacity),
    check(Theme::Instance, recovery::STOP_UNSAFE, Info, 0, Node(recovery::stop_unsafe), ["a stop can recover a node",
        "an instance that may be stopped and started as a last resort if its node does not return",
        "nothing now: the worker never stops this instance, so recover the node by hand if it does not return"]).only(Tasks),
    check(Theme::Instance, "capacityReservation", Refuse, W | D, Changed(instance::capacity_reservation), ["no targeted capacity reservation",
        "no targeted capacity reservation: it is for one type",
        "set the instance's reservation preference to open; or waive this check, if a group has room for the wanted type"]),
    check(Theme::Instance, "encryptedVolumes", Warn, W | D, Node(instance::encrypted_volumes), ["no key needed for a start",
        "volumes that whoever starts the instance may decrypt",
        "if the key is not AWS's own (aws/ebs), let the worker's role use it, as docs/install.md shows: otherwise the instance does not start again"]).only(Stops),
    check(Theme::Instance, "creditsLost", Warn, W | D, Node(instance::credits_lost), ["no processor credits lost",
        "processor credits that outlive a stop", "expect a slow start and catch-up, or set its credits to unlimited"]).only(Stops),
    check(Theme::Instance, "cpuOptions", Warn, W | D, Changed(instance::cpu_options), ["the type's own CPU options",
        "the CPU options that the type has by itself", "know that a change of the type resets them, and that the way back does not restore them"]),
    // The wanted types.
    check(Theme::Type, "unknownInstanceType", Refuse, A, Cluster(types::unknown_type), ["types that EC2 knows",
        "a type that EC2 offers in the cluster's region", "correct the name; `aws ec2 describe-instance-type-offerings` lists them"]),
    check(Theme::Type, "typeNotOffered", Refuse, D | A, Node(types::not_offered), ["the wanted type is offered",
        "a type offered in every node's zone", ANOTHER_TYPE]),
    check(Theme::Type, "presentTypeNotOffered", Refuse, W | D | A, Node(types::present_not_offered), ["the way back is offered",
        "the type that a node has still offered in its zone: it is the way back",
        "in place of a restart, change the type; for a change, name a fallback type that is offered, and waive this check: there may be no way back"]).only(Stops),
    check(Theme::Type, "architectureDiffers", Refuse, D, Node(types::architecture), ["the same architecture",
        "a type of the same architecture", "choose another type: an instance cannot change its architecture"]),
    check(Theme::Type, "virtualizationDiffers", Refuse, D, Node(types::virtualization), ["virtualization supported",
        "a type that supports the image's virtualization", "choose another type, or replace the instance with one of an HVM image"]),
    check(Theme::Type, "bootModeDiffers", Refuse, D, Node(types::boot_mode), ["boot mode supported",
        "a type that supports the image's boot mode", ANOTHER_TYPE]),
    check(Theme::Type, "enaMissing", Refuse, D, Node(types::ena), ["ENA where it is needed",
        "ENA enabled where the type needs it",
        "choose a type that does without it; or install its driver, and enable it while this program keeps the instance stopped"]),
    check(Theme::Type, "ebsOptimizedUnsupported", Refuse, D, Node(types::ebs_optimized), ["EBS optimization as set",
        "a type that supports EBS optimization where the instance is set to it",
        "choose a newer type, which is optimized by itself; or turn the setting off while this program keeps the instance stopped"]),
    check(Theme::Type, "tooManyInterfaces", Refuse, D | A, Node(types::too_many_interfaces), ["room for all interfaces",
        "a type that takes all network interfaces", "choose a larger type, or detach interfaces"]),
    check(Theme::Type, "tooManyVolumes", Refuse, D | A, Node(types::too_many_volumes), ["room for all volumes",
        "a type that takes all volumes", "choose a larger type, or detach volumes"]),
    check(Theme::Type, "hypervisorChanges", Warn, W | D, Node(types::hypervisor), ["the same way of naming disks",
        "the same names of disks as before", "mount by UUID or label, not by device name, and have the NVMe driver installed"]),
    check(Theme::Type, "diskNamesMaySwap", Warn, W | D, Node(types::disk_names), ["disks found as up to now",
        "disks that are found whatever they are called after the start", "mount them by UUID or label, not by device name; then waive this check"]).only(Boots),
    check(Theme::Type, "ebsIopsShrink", Warn, W | D, Node(types::ebs_iops), ["EBS as fast as needed",
        "a type that is as fast as its volumes are provisioned, or as the present type",
        "choose a larger type, or expect a slower catch-up"]),
    check(Theme::Type, "burstableType", Warn, W | D, Node(types::burstable), ["no burstable type",
        "processors that are there all the time", "choose a type without credits, or set it to unlimited"]),
    check(Theme::Type, "memoryShrinks", Warn, W | D, Node(types::memory_shrinks), ["no less memory",
        "no less memory than now", "make sure that the server's caches and index fit"]),
    // The account.
    check(Theme::Account, "ec2Denied", Refuse, A, Survey, ["instances and types can be described",
        "credentials that may describe, stop, modify and start the cluster's instances",
        "give the worker a profile, a role or environment credentials for this cluster, and ask again"]),
    check(Theme::Account, "stopDenied", Refuse, A, Cluster(|scene| account::right(scene, IamAction::Stop)), ["instances may be stopped",
        "the right to ec2:StopInstances", IAM]).only(Stops),
    check(Theme::Account, "startDenied", Refuse, A, Cluster(|scene| account::right(scene, IamAction::Start)), ["instances may be started",
        "the right to ec2:StartInstances", IAM]).only(Stops),
    check(Theme::Account, "modifyDenied", Refuse, A, Cluster(account::modify_denied), ["types may be changed",
        "the right to ec2:ModifyInstanceAttribute", IAM]),
    check(Theme::Account, "rebootDenied", Refuse, A, Cluster(account::reboot_denied), ["instances may be rebooted",
        "the right to ec2:RebootInstances, for a reboot or for onSilentNode", IAM]),
    check(Theme::Account, "tagDenied", Refuse, A, Cluster(account::tag_denied), ["instances may be tagged",
        "the right to ec2:CreateTags and ec2:DeleteTags, to mark the instance in hand",
        "allow both for these instances in the policy of the worker's role, or set fence = false for the cluster in the worker's configuration"]),
    check(Theme::Account, "vcpuQuota", Warn, W | D, Cluster(account::vcpu_quota), ["room in the vCPU quota",
        "room for the wanted types in the account's vCPU quota", "compare it with the quota of running on-demand instances (Service Quotas)"]).only(Stops),
    // What may come.
    check(Theme::Outlook, "infrastructureAsCode", Warn, W | D, Cluster(outlook::infrastructure_as_code), ["nobody puts types back",
        "instances whose type nobody puts back",
        "write the wanted type into the description before its next apply: that would stop several nodes at once"]).only(Stops),
    check(Theme::Outlook, "instanceScheduler", Warn, W | D, Cluster(outlook::instance_scheduler), ["nobody starts and stops by a schedule",
        "instances that no schedule starts or stops while one of them is changed",
        "suspend the schedule for these instances until the update has ended, or remove the tag"]).only(Restarts),
    check(Theme::Outlook, "exposure", Info, 0, Cluster(outlook::exposure_unknown), ["the time with one node less is known",
        "to know for how long the cluster is one node short", "it is measured by the first update"]).only(Restarts),
];

pub fn find(code: &str) -> Option<&'static Check> {
    CATALOGUE.iter().find(|c| c.code == code)
}

/// What was found by whoever makes a check elsewhere, with what the catalogue says of it.
pub fn reason(code: &str, found: String) -> Reason {
    let [wanted, remedy] = find(code).map(|check| [check.wanted, check.remedy]).unwrap_or_default();
    Reason::new(code, found, wanted, remedy)
}
