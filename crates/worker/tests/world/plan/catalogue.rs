//! Every check of the catalogue. Each table row injects one fault into a healthy scenario and names the check that
//! finds it.

use super::*;

/// Denies an EC2 action to the worker.
fn deny(w: &mut World, action: &str) {
    w.facts_mut().denied.insert(action.into());
}

fn withdraw_current_type(w: &mut World) {
    w.facts_mut().not_offered.insert(("m6i.xlarge".into(), "eu-west-1b".into()));
}

fn deny_the_replica(w: &mut World) {
    let id = w.instance_of(3).clone();
    w.facts_mut().denied_instances.insert(id);
}

/// Adds `extra` to the request, and schedules the retirement of an instance in a week.
fn in_a_week(s: &mut Scenario, extra: serde_json::Value) {
    let mut asked = serde_json::to_value(&s.request).unwrap();
    asked.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    s.request = serde_json::from_value(asked).unwrap();
    s.world = |w| instance(w).events = vec![event("2026-01-08T12:00:00Z", "")];
}

fn replica_behind_by(bytes: i64, mut view: View) -> View {
    the_replica(&mut view, |m| {
        m.writer -= bytes;
        m.last_commit -= bytes;
    });
    view
}

/// Makes every voter claim to be the leader.
fn two_leaders(mut view: View) -> View {
    let server = view.server.clone();
    let own_entry = view.members.iter_mut().find(|m| m.address == server && !m.is_read_only_replica);
    if let Some(voter) = own_entry {
        voter.state = NodeState::Leader;
    }
    view
}

/// Makes every follower report a position near the start of the log.
fn voters_behind(mut view: View) -> View {
    for member in &mut view.members {
        if member.address == view.server && member.state == NodeState::Follower {
            member.writer = 1000;
            member.last_commit = 1000;
        }
    }
    view
}

type Row = (&'static str, CheckOutcome, Severity, Mutation);

/// Each row has a check's code, the outcome and severity of its finding, and a fault that only this check reports.
/// Node 3 is the replica, `esdb-4`, whose instance is the one that `instance`, `of_instance` and `tag` alter. The
/// clock starts on 2026-01-01.
const TABLE: &[Row] = &[
    ("unknownNode", Failed, Refuse, |s| s.request.nodes = Some(vec!["esdb-1".into(), "esdb-9".into()])),
    ("priorityLeftLowered", Failed, Refuse, |s| {
        let resumes = serde_json::json!([{ "node": "esdb-2", "done": true, "originalPriority": 3 }]);
        s.request.resumes = serde_json::from_value(resumes).unwrap();
    }),
    ("planDigestDiffers", Failed, Refuse, |s| s.request.plan_digest = Some("another".into())),
    ("votersDiffer", Failed, Refuse, |s| {
        s.cluster_size = Some(5);
        s.handle = |h| h.voters = Some(Voters(5));
    }),
    ("tooFewVoters", Failed, Refuse, |s| {
        s.config.voters = 1;
        s.config.replicas = 3;
    }),
    ("evenVoters", Failed, Warn, |s| {
        s.config.voters = 4;
        s.config.replicas = 0;
    }),
    ("unknownMember", Failed, Refuse, |s| s.view = a_newcomer),
    ("missingMember", Failed, Warn, |s| s.handle = |h| h.seeds.push(Address::new("10.0.1.9", 2113))),
    ("missingMember", Failed, Warn, |s| s.handle = |h| name(h, None, "i-0000000000000000f")),
    ("missingMember", Failed, Warn, |s| {
        s.handle = |h| name(h, Some(Address::new("10.0.1.9", 2113)), "i-0000000000000000f")
    }),
    ("memberDown", Failed, Warn, |s| s.world = |w| w.freeze(3)),
    ("notCaughtUp", Failed, Warn, |s| s.view = |v| replica_behind_by(5_000_000, v)),
    ("leaderNotAgreed", Failed, Refuse, |s| s.view = two_leaders),
    ("mixedVersions", Failed, Warn, |s| {
        s.view = |mut v| {
            the_replica(&mut v, |m| m.version = Some("24.10.0".into()));
            v
        }
    }),
    ("mixedVersions", Unknown, Warn, |s| {
        s.view = |mut v| {
            v.members.iter_mut().for_each(|m| m.version = None);
            v
        }
    }),
    ("inMemoryDatabase", Failed, Refuse, |s| s.world = |w| w.keep_in_memory(3)),
    ("scavengeRunning", Failed, Warn, |s| s.world = |w| _ = w.facts_mut().scavenges.insert(3, "9cd55be2".into())),
    ("diskNearlyFull", Failed, Warn, |s| s.world = |w| w.resize_volume(3, 500 << 30, 460 << 30)),
    ("ownMachine", Failed, Refuse, |s| s.config.addresses[3] = own_address()),
    ("ownMachine", Unknown, Warn, |s| {
        s.request.nodes = Some(vec!["esdb-4".into()]);
        s.handle = |h| {
            let inner = h.fleet.clone();
            let asked = Arc::default();
            h.fleet = Arc::new(ScriptedEc2 { from_some_instance: true, ..ScriptedEc2::new(inner, asked) });
        };
    }),
    ("publicAddress", Failed, Refuse, |s| s.world = |w| of_instance(w).public_ip = Some([10, 0, 1, 4].into())),
    ("publicAddress", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).public_ip = Some([54, 1, 2, 3].into());
            of_instance(w).public_dns = Some("10.0.1.4".into());
        }
    }),
    // Gossip does not use the address, but clients that do will lose the node.
    ("publicAddress", Failed, Warn, |s| s.world = |w| of_instance(w).public_ip = Some([54, 1, 2, 3].into())),
    // The node advertises its instance's name, which does not resolve here.
    ("publicAddress", Unknown, Warn, |s| {
        s.config.names[3] = "replica.internal".into();
        s.config.addresses[3].host = "replica.internal".into();
        s.world = |w| of_instance(w).public_ip = Some([54, 1, 2, 3].into());
    }),
    ("instanceState", Failed, Warn, |s| {
        s.world = |w| {
            let id = w.instance_of(3).clone();
            w.stop_instances(&[id]).unwrap();
        }
    }),
    ("instanceStoreRoot", Failed, Refuse, |s| s.world = |w| instance(w).root_device = "instance-store".into()),
    ("stopProtection", Failed, Refuse, |s| s.world = |w| instance(w).stop_protected = true),
    ("terminateOnShutdown", Failed, Refuse, |s| s.world = |w| instance(w).shutdown_behavior = "terminate".into()),
    ("spotInstance", Failed, Refuse, |s| s.world = |w| instance(w).lifecycle = Some("spot".into())),
    ("hibernation", Failed, Refuse, |s| s.world = |w| instance(w).hibernation = true),
    ("autoScalingGroup", Failed, Refuse, |s| s.world = |w| instance(w).auto_scaling_group = Some("asg".into())),
    ("clusterManager", Failed, Refuse, |s| s.world = |w| tag(w, "kubernetes.io/cluster/prod", "owned")),
    ("clusterManager", Failed, Refuse, |s| s.world = |w| tag(w, "karpenter.sh/nodepool", "default")),
    ("scheduledEvent", Failed, Refuse, |s| s.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")]),
    ("scheduledEvent", Failed, Warn, |s| s.world = |w| instance(w).events = vec![event("2026-01-09T00:00:00Z", "")]),
    // The event is only a warning if the update is limited to this node, because the stop moves it to another host in
    // time.
    ("scheduledEvent", Failed, Warn, |s| {
        s.request.nodes = Some(vec!["esdb-4".into()]);
        s.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")];
    }),
    ("scheduledEvent", Failed, Refuse, |s| {
        s.request.nodes = Some(vec!["esdb-4".into()]);
        s.world = |w| instance(w).events = vec![event("2026-01-01T00:50:00Z", "")];
    }),
    // A scheduled event that takes down a second voter during a node update would cost the quorum. It does not matter
    // whether that voter is excluded from the request or already updated.
    ("scheduledEvent", Failed, Refuse, |s| {
        s.request.nodes = Some(vec!["esdb-1".into()]);
        s.world = |w| w.facts_mut().instances[1].events = vec![event("2026-01-01T20:00:00Z", "")];
    }),
    ("scheduledEvent", Failed, Refuse, |s| {
        let done = serde_json::json!({
            "cluster": "prod", "strategy": "Ec2InstanceRestart", "resumes": [{ "node": "esdb-2", "done": true }]
        });
        s.request = serde_json::from_value(done).unwrap();
        s.world = |w| w.facts_mut().instances[1].events = vec![event("2026-01-01T20:00:00Z", "")];
    }),
    // An update that can last for days conflicts with an event that is days away.
    ("scheduledEvent", Failed, Refuse, |s| in_a_week(s, serde_json::json!({ "gates": ["afterFirst"] }))),
    ("scheduledEvent", Failed, Refuse, |s| {
        in_a_week(s, serde_json::json!({ "window": { "cron": "0 2 * * SAT", "minutes": 60, "timeZone": "UTC" } }))
    }),
    ("scheduledEvent", Failed, Refuse, |s| in_a_week(s, serde_json::json!({ "dwellSeconds": 200_000 }))),
    ("scheduledEvent", Failed, Refuse, |s| in_a_week(s, serde_json::json!({ "notBefore": "2026-01-08T00:00:00Z" }))),
    ("scheduledEvent", Failed, Warn, |s| in_a_week(s, serde_json::json!({ "dwellSeconds": 3600, "gates": [] }))),
    ("scheduledEvent", Unknown, Warn, |s| s.world = |w| deny(w, "DescribeInstanceStatus")),
    ("fence", Failed, Refuse, |s| s.world = |w| _ = of_instance(w).tags.insert(FENCE_TAG.into(), "another@7".into())),
    ("holdTag", Failed, Warn, |s| s.world = |w| tag(w, HOLD_TAG, "1")),
    ("placementGroup", Failed, Warn, |s| s.world = |w| of_instance(w).placement_group = Some("near".into())),
    ("dedicatedHost", Failed, Warn, |s| s.world = |w| of_instance(w).tenancy = Some("host".into())),
    ("capacityReservation", Failed, Refuse, |s| {
        s.world = |w| of_instance(w).capacity_reservation = Some("cr-1".into())
    }),
    ("creditsLost", Failed, Warn, |s| {
        s.config.instance_type = "t2.xlarge".into();
        s.request = restart();
        s.config.offered_types.push(("t2.xlarge".into(), "x86_64".into()));
    }),
    ("cpuOptions", Failed, Warn, |s| s.world = |w| of_instance(w).threads_per_core = Some(1)),
    ("encryptedVolumes", Unknown, Warn, |s| s.world = |w| instance(w).volumes[0].kms_key = Some("arn:key".into())),
    ("unknownInstanceType", Failed, Refuse, |s| s.request.fallback_types = Some(vec!["x9.huge".into()])),
    ("typeNotOffered", Failed, Refuse, |s| {
        s.world = |w| _ = w.facts_mut().not_offered.insert(("r6i.large".into(), "eu-west-1b".into()))
    }),
    // The current type is needed for a rollback, and is the only type that a restart uses.
    ("presentTypeNotOffered", Failed, Refuse, |s| s.world = withdraw_current_type),
    ("presentTypeNotOffered", Failed, Refuse, |s| {
        s.request = restart();
        s.world = withdraw_current_type;
    }),
    ("virtualizationDiffers", Failed, Refuse, |s| {
        s.world = |w| of_instance(w).virtualization = Some("paravirtual".into())
    }),
    ("architectureDiffers", Failed, Refuse, |s| {
        s.config.offered_types.iter_mut().filter(|(t, _)| t == "r6i.large").for_each(|(_, a)| *a = "arm64".into())
    }),
    ("bootModeDiffers", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).boot_mode = Some("legacy-bios".into());
            of_target(w, |t| t.boot_modes = vec!["uefi".into()]);
        }
    }),
    ("enaMissing", Failed, Refuse, |s| s.world = |w| of_instance(w).ena = Some(false)),
    ("enaMissing", Unknown, Warn, |s| {
        s.world = |w| {
            of_instance(w).ena = None;
            of_type(w, "m6i.xlarge", |t| t.ena = None);
        }
    }),
    ("ebsOptimizedUnsupported", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).ebs_optimized = Some(true);
            of_target(w, |t| t.ebs_optimized = Some("unsupported".into()));
        }
    }),
    ("ebsOptimizedUnsupported", Unknown, Warn, |s| {
        s.world = |w| {
            of_instance(w).ebs_optimized = None;
            of_target(w, |t| t.ebs_optimized = Some("unsupported".into()));
        }
    }),
    ("virtualizationDiffers", Unknown, Warn, |s| s.world = |w| of_target(w, |t| t.virtualization = vec![])),
    ("tooManyInterfaces", Failed, Refuse, |s| s.world = |w| of_instance(w).interfaces = 4),
    // The primary interface is not counted.
    ("tooManyVolumes", Failed, Refuse, |s| {
        s.world = |w| {
            of_instance(w).interfaces = 2;
            of_target(w, |t| t.max_volumes = Some(1));
        }
    }),
    ("hypervisorChanges", Failed, Warn, |s| {
        s.world = |w| of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()))
    }),
    ("hypervisorChanges", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.hypervisor = Some("xen".into()))),
    ("hypervisorChanges", Failed, Warn, |s| {
        s.world = |w| {
            of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
            of_target(w, |t| {
                t.hypervisor = None;
                t.bare_metal = Some(true);
            });
        }
    }),
    ("hypervisorChanges", Failed, Warn, |s| {
        s.world = |w| {
            of_type(w, "m6i.xlarge", |t| {
                t.hypervisor = None;
                t.bare_metal = Some(true);
            });
            of_target(w, |t| t.hypervisor = Some("xen".into()));
        }
    }),
    ("hypervisorChanges", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.instance_storage = Some(true))),
    ("hypervisorChanges", Unknown, Warn, |s| s.world = |w| of_target(w, |t| t.hypervisor = None)),
    ("ebsIopsShrink", Failed, Warn, |s| s.world = |w| instance(w).volumes[0].throughput = Some(500)),
    ("ebsIopsShrink", Failed, Warn, |s| s.world = |w| instance(w).volumes[0].iops = Some(16_000)),
    ("burstableType", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.burstable = Some(true))),
    ("memoryShrinks", Failed, Warn, |s| s.world = |w| of_target(w, |t| t.memory_mib = Some(8192))),
    ("typeTooSmall", Failed, Refuse, |s| s.world = |w| w.set_leader_load(2.5)),
    // An earlier update has left the leader on the small type.
    ("typeTooSmall", Failed, Refuse, |s| {
        s.config.instance_type = "r6i.large".into();
        s.world = |w| {
            w.set_leader_load(2.5);
            let follower = w.instance_of((w.leader().unwrap() + 1) % 3).clone();
            w.stop_instances(std::slice::from_ref(&follower)).unwrap();
            w.advance_to(w.now() + std::time::Duration::from_secs(30));
            w.modify_instance_type(&follower, &"m6i.xlarge".into()).unwrap();
            w.start_instances(&[follower]).unwrap();
            w.advance_to(w.now() + RESTART_REST * 2);
        }
    }),
    ("stopDenied", Failed, Refuse, |s| s.world = |w| deny(w, "StopInstances")),
    ("startDenied", Failed, Refuse, |s| s.world = |w| deny(w, "StartInstances")),
    ("modifyDenied", Failed, Refuse, |s| s.world = |w| deny(w, "ModifyInstanceAttribute")),
    ("modifyDenied", Failed, Refuse, |s| s.world = |w| _ = w.facts_mut().denied_types.insert("r6i.large".into())),
    ("modifyDenied", Failed, Refuse, |s| {
        s.request.fallback_types = Some(vec!["m6a.xlarge".into()]);
        s.world = |w| _ = w.facts_mut().denied_types.insert("m6a.xlarge".into());
    }),
    ("rebootDenied", Failed, Refuse, |s| {
        s.request.on_silent_node = Some(OnSilentNode::Reboot);
        s.world = |w| deny(w, "RebootInstances");
    }),
    ("tagDenied", Failed, Refuse, |s| s.world = |w| deny(w, "CreateTags")),
    ("tagDenied", Failed, Refuse, |s| s.world = |w| deny(w, "DeleteTags")),
    ("vcpuQuota", Unknown, Severity::Info, |s| s.request.target_instance_type = Some("m6i.2xlarge".into())),
    ("vcpuQuota", Unknown, Severity::Info, |s| s.request.fallback_types = Some(vec!["m6i.2xlarge".into()])),
    ("vcpuQuota", Unknown, Severity::Info, |s| s.request.target_instance_type = Some("x2iedn.xlarge".into())),
    ("instanceScheduler", Failed, Warn, |s| s.world = |w| tag(w, "Schedule", "office-hours")),
    ("infrastructureAsCode", Failed, Warn, |s| {
        s.world = |w| _ = of_instance(w).tags.insert("aws:cloudformation:stack-name".into(), "db".into())
    }),
];

/// Faults that several checks must report, each for its own reason.
const TOGETHER: &[(&[&str], Mutation)] = &[
    // Two voters that lag leave no margin.
    (&["notCaughtUp", "quorumMargin"], |s| s.view = voters_behind),
    // The leader uses 5.7 GB.
    (&["memoryShrinks", "typeTooSmall"], |s| s.request.target_instance_type = Some("c6i.large".into())),
    // A move from Xen to Nitro renames the disks, and the new names can swap at every later start.
    (&["hypervisorChanges", "diskNamesMaySwap"], |s| {
        s.world = |w| {
            of_instance(w).volumes.push("vol-2".into());
            of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
        }
    }),
    // If an EC2 call is denied, every check that depends on it is unknown.
    (&["encryptedVolumes", "ebsIopsShrink"], |s| s.world = |w| deny(w, "DescribeVolumes")),
    (&["stopProtection", "terminateOnShutdown"], |s| s.world = |w| deny(w, "DescribeInstanceAttribute")),
    // A policy that allows some instances only.
    (&["stopDenied", "startDenied", "modifyDenied", "tagDenied"], |s| s.world = deny_the_replica),
    // Instance store volumes are lost, and the remaining disks are renumbered.
    (&["instanceStoreData", "hypervisorChanges"], |s| {
        s.world = |w| of_type(w, "m6i.xlarge", |t| t.instance_storage = Some(true))
    }),
    // Nothing else is known about a type that EC2 no longer offers.
    (&["presentTypeNotOffered", "instanceStoreData"], |s| {
        s.request = restart();
        s.handle = |h| {
            let inner = h.fleet.clone();
            let asked = Arc::default();
            h.fleet = Arc::new(ScriptedEc2 { of_present: |_| Some(Ok(None)), ..ScriptedEc2::new(inner, asked) });
        };
    }),
];

/// Checks whose failure is tested in another file.
const ELSEWHERE: &[(&str, &str)] = &[
    ("autoScalingUnreadable", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingNotSuspended", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingVolume", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingRefresh", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingLeaving", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingHealth", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingSchedule", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingLifetime", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingLaunchType", "crates/worker/tests/world/auto_scaling.rs"),
    ("autoScalingSuspension", "crates/worker/tests/world/auto_scaling.rs"),
    ("awsAccountDiffers", "crates/worker/tests/world/operations/preconditions.rs"),
    ("clockDiffers", "crates/worker/tests/world/operations/preconditions.rs"),
    ("typeNotExpected", "crates/worker/tests/world/workers/bookings.rs"),
    ("typeNotAllowed", "crates/worker/tests/world/node_discovery.rs"),
    ("clusterNotObservable", "crates/worker/tests/world/node_discovery.rs"),
    ("notBeforePassed", "tests/world/as_typed.rs"),
    ("clusterDiffers", "crates/worker/tests/world/other_cluster.rs"),
    ("otherName", "crates/worker/tests/world/other_name.rs"),
    ("firstWrite", "crates/worker/tests/world/operations/refusals.rs"),
    ("serverCrashLoop", "crates/worker/tests/world/operations/refusals.rs"),
    ("commandNotChecked", "crates/worker/tests/world/operation_plans.rs"),
    ("scavengeApiDisabled", "crates/worker/tests/world/operation_plans.rs"),
    ("scavengeDiskSpace", "crates/worker/tests/world/operation_plans.rs"),
    ("autoScavenge", "crates/worker/tests/world/operation_plans.rs"),
    ("capacityNotHeld", "crates/worker/tests/world/operation_plans.rs"),
    ("reserveDenied", "crates/worker/tests/world/operation_plans.rs"),
    ("cancelReservationDenied", "crates/worker/tests/world/operation_plans.rs"),
    ("recoveryStopUnsafe", "crates/worker/tests/world/operation_plans.rs"),
    ("voterRestarted", "crates/worker/tests/world/voter_restart.rs"),
    ("licensedMachineChanges", "crates/worker/tests/world/servers.rs"),
    ("secondaryIndexes", "crates/worker/tests/world/servers.rs"),
    ("droppedVoter", "crates/worker/tests/world/operations/missing_nodes.rs"),
    ("replicaLeftOut", "crates/worker/tests/world/operations/missing_nodes.rs"),
    ("scavengeReplicaDown", "crates/worker/tests/world/operations/missing_nodes.rs"),
    ("staleGossipEntry", "crates/worker/tests/world/shapes.rs"),
    ("earlierDataUnknown", "crates/worker/tests/world/operations/data_loss.rs"),
    ("earlierDataLoss", "crates/worker/tests/world/operations/data_loss.rs"),
    ("expectedVersionDiffers", "crates/worker/tests/world/servers.rs"),
    ("scavengeArchiver", "crates/worker/tests/world/servers.rs"),
    ("scavengeIndexes", "crates/worker/tests/world/servers.rs"),
    ("canaryImpossible", "crates/worker/tests/world/operations/canary.rs"),
    ("kontrolPlane", "crates/worker/tests/world/server_upgrades.rs"),
    ("kontrolPlaneNeedsGates", "crates/worker/tests/world/server_upgrades.rs"),
    ("laterVersionInstalled", "crates/worker/tests/world/server_upgrades.rs"),
    ("noLicense", "crates/worker/tests/world/server_upgrades.rs"),
    ("noRecentBackup", "crates/worker/tests/world/server_upgrades.rs"),
    ("gossipOff", "tests/secure/main.rs"),
    ("nodeNotTrusted", "tests/secure/main.rs"),
    ("nodeUserDenied", "tests/secure/main.rs"),
    ("votersUnknown", "crates/worker/tests/world/node_discovery.rs"),
    ("noInstance", "crates/worker/tests/world/node_discovery.rs"),
    ("severalInstances", "crates/worker/tests/world/node_discovery.rs"),
    ("oneInstanceTwoNodes", "crates/worker/tests/world/node_discovery.rs"),
    ("sharedMachine", "crates/worker/tests/world/node_discovery.rs"),
    ("instanceAddressDiffers", "crates/worker/tests/world/node_discovery.rs"),
    ("ec2Denied", "crates/worker/tests/world/node_discovery.rs"),
];

#[test]
fn the_catalogue_is_consistent_and_checks_tested_elsewhere_exist() {
    let root = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    for (code, file) in ELSEWHERE {
        let source = std::fs::read_to_string(root.join(file)).unwrap();
        assert!(source.contains(&format!("\"{code}\"")), "{file} tests {code}");
    }

    let codes: BTreeSet<&str> = CATALOGUE.iter().map(|c| c.code).collect();
    assert_eq!(codes.len(), CATALOGUE.len(), "codes are unique");
    let pass_messages: BTreeSet<&str> = CATALOGUE.iter().map(|c| c.holds).collect();
    assert_eq!(pass_messages.len(), CATALOGUE.len(), "pass messages are unique");
    let mut repeated = CATALOGUE.iter().filter(|c| c.again);
    assert!(repeated.all(|c| c.severity == Refuse), "only rejecting checks are repeated");
}

/// Returns the source address that this machine would use for outgoing traffic.
fn own_address() -> Address {
    let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
    // No packet is sent. A machine without a route falls back to loopback, and the test skips that row.
    let out = socket.connect("192.0.2.1:9").and_then(|()| socket.local_addr());
    Address::new(out.map_or_else(|_| "127.0.0.1".to_owned(), |a| a.ip().to_string()), 2113)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_healthy_cluster_passes_and_each_check_reports_only_its_own_fault() {
    let healthy = Scenario::healthy().assess().await;
    assert_nothing_objects(&healthy);
    assert_describes_the_healthy_cluster(&healthy);

    assert_an_unreported_disk_is_only_a_note().await;
    for (n, row) in TABLE.iter().enumerate() {
        assert_only_its_check_reports(n, row).await;
    }
    for (codes, mutate) in TOGETHER {
        assert_exactly_these_checks_report(codes, *mutate).await;
    }

    assert_every_check_is_tested(&healthy);
}

fn passed_codes(assessment: &Assessment) -> BTreeSet<&str> {
    assessment.checks.iter().filter(|c| c.outcome == Some(CheckOutcome::Passed)).map(|c| c.code.as_str()).collect()
}

fn finding_codes(assessment: &Assessment) -> BTreeSet<&str> {
    findings(assessment).iter().map(|c| c.code.as_str()).collect()
}

fn assert_nothing_objects(healthy: &Assessment) {
    assert_eq!(findings(healthy), Vec::<&PlannedCheck>::new());
    assert!(healthy.missing.is_empty(), "{:?}", healthy.missing);
    assert!(healthy.reasons.is_empty(), "{:?}", healthy.reasons);
    assert_well_formed(healthy, "the healthy scenario");

    let passed = passed_codes(healthy);
    for code in DISCOVERY_CHECKS {
        assert!(passed.contains(code), "{code} passes in the healthy scenario");
    }
}

fn assert_describes_the_healthy_cluster(healthy: &Assessment) {
    let checks = &healthy.checks;
    let protection = checks.iter().find(|c| c.code == "stopProtection").unwrap();
    assert!(protection.found.starts_with("esdb-1, esdb-2, esdb-3, esdb-4: "), "{protection:?}");
    assert!(checks.iter().any(|c| c.code == "terminateOnShutdown" && c.found.ends_with("esdb-4: stop")));

    let notes: Vec<&str> = checks.iter().filter(|c| c.severity == Some(Severity::Info)).map(|c| &*c.code).collect();
    assert_eq!(notes, ["diskUnknown", "restartPolicy", "vcpuQuota", "exposure"]);
    assert!(checks.iter().filter(|c| c.code == "diskUnknown").all(|c| c.node.is_none()), "{checks:?}");

    // Only the leader, which goes last, needs an election.
    let elections: Vec<u32> = healthy.steps.iter().map(|step| step.elections).collect();
    assert_eq!(elections, [0, 0, 0, 1]);
}

async fn assert_an_unreported_disk_is_only_a_note() {
    let assessment = Scenario { world: |w| w.hide_disk(3), ..Scenario::healthy() }.assess().await;

    let note = assessment.checks.iter().find(|c| c.code == "diskUnknown" && c.outcome == Some(Unknown)).unwrap();
    assert_eq!(note.severity, Some(Severity::Info));
    assert_eq!(note.found, "the server does not report its database disk");
    assert!(assessment.warnings().next().is_none(), "the finding is only informational");
    assert!(assessment.reasons.is_empty(), "the finding is only informational");
}

/// The checks that may report the fault of a row for the check `code`.
fn allowed_findings(code: &str) -> BTreeSet<&str> {
    match code {
        // A node whose instance is stopped is down.
        "instanceState" => ["instanceState", "memberDown", "licensedMachineChanges"].into(),
        // A node that claims to be the leader does not count as a caught-up follower.
        "leaderNotAgreed" => ["leaderNotAgreed", "notCaughtUp", "quorumMargin"].into(),
        // A frozen node reports neither its options, its license nor its scavenges.
        "memberDown" => ["memberDown", "inMemoryDatabase", "licensedMachineChanges", "scavengeRunning"].into(),
        // An overloaded leader replicates late. One row advances only the world's clock.
        "typeTooSmall" => ["typeTooSmall", "notCaughtUp", "quorumMargin", "clockDiffers"].into(),
        code => [code].into(),
    }
}

/// Checks row `n` of [`TABLE`].
async fn assert_only_its_check_reports(n: usize, row: &Row) {
    let (code, outcome, severity, mutate) = *row;
    let mut scenario = Scenario::healthy();
    mutate(&mut scenario);
    if code == "ownMachine" && scenario.config.addresses[3].host == "127.0.0.1" {
        // This machine has no route, see `own_address`.
        return;
    }

    let assessment = scenario.assess().await;
    let findings = findings(&assessment);
    let codes = finding_codes(&assessment);
    assert!(codes.contains(code), "{code}: {findings:#?}");
    assert!(codes.is_subset(&allowed_findings(code)), "{code}: {findings:#?}");

    let finding = findings.iter().find(|c| c.code == code).unwrap();
    assert_eq!(finding.outcome, Some(outcome), "{code}, row {n}: {finding:?}");
    assert_eq!(finding.severity, Some(severity), "{code}, row {n}: {finding:?}");
    assert_well_formed(&assessment, code);

    let is_refused = assessment.reasons.iter().any(|reason| reason.code == code);
    let is_warning = assessment.warnings().any(|c| c.code == code);
    assert_eq!(is_refused, severity == Refuse, "{code}: {:?}", assessment.reasons);
    assert_eq!(is_warning, severity == Warn, "{code}");
}

/// Checks a row of [`TOGETHER`].
async fn assert_exactly_these_checks_report(codes: &[&str], mutate: Mutation) {
    let mut scenario = Scenario::healthy();
    mutate(&mut scenario);

    let assessment = scenario.assess().await;
    assert_eq!(finding_codes(&assessment), codes.iter().copied().collect(), "{:#?}", findings(&assessment));
}

/// Every check in the catalogue fails in some test, and every unconditional check passes in the healthy scenario.
fn assert_every_check_is_tested(healthy: &Assessment) {
    const NOTES: [&str; 3] = ["diskUnknown", "restartPolicy", "exposure"];
    const NEED_A_REQUEST_FIELD: [&str; 4] = ["unknownNode", "priorityLeftLowered", "planDigestDiffers", "rebootDenied"];

    let passed = passed_codes(healthy);
    for code in CATALOGUE.iter().map(|check| check.code) {
        let is_tested_elsewhere = ELSEWHERE.iter().any(|(tested, _)| *tested == code);
        if is_tested_elsewhere || NOTES.contains(&code) {
            continue;
        }

        let fails_alone = TABLE.iter().any(|(tested, ..)| *tested == code);
        let fails_with_others = TOGETHER.iter().any(|(tested, _)| tested.contains(&code));
        assert!(fails_alone || fails_with_others, "{code}");

        if !NEED_A_REQUEST_FIELD.contains(&code) {
            assert!(passed.contains(code), "{code} passes in the healthy scenario");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_remedy_for_a_retirement_names_the_node() {
    let mut scenario = Scenario::healthy();
    scenario.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "")];
    let remedy = scenario.assess().await.reasons.remove(0).remedy;
    let command = "`esdb-rollout apply --cluster prod --strategy Ec2InstanceRestart --nodes esdb-4`";
    assert!(remedy.contains(command), "{remedy}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_throttled_lookup_of_the_current_type_leaves_the_plan_incomplete() {
    let mut scenario = Scenario::healthy();
    scenario.handle = |h| {
        let of_present = |_| Some(Err(failed("DescribeInstanceTypes", "RequestLimitExceeded")));
        h.fleet = Arc::new(ScriptedEc2 { of_present, ..ScriptedEc2::new(h.fleet.clone(), Arc::default()) });
    };

    let assessment = scenario.assess().await;
    let outstanding = format!("{:?} {:?}", assessment.missing, assessment.reasons);
    assert!(outstanding.contains("RequestLimitExceeded"), "{outstanding}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn harmless_variants_pass_every_check() {
    let table: &[Mutation] = &[
        // A seed is an alias of a member, and does not respond under that name.
        |s| s.handle = |h| h.seeds.push(Address::new(ALIAS, 2113)),
        // An Elastic IP survives a stop.
        |s| {
            s.world = |w| {
                of_instance(w).public_ip = Some([10, 0, 1, 4].into());
                of_instance(w).elastic_ip = true;
            }
        },
        // On Xen, disks keep the device names under which they were attached.
        |s| {
            s.world = |w| {
                of_instance(w).volumes.push("vol-2".into());
                of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
                of_target(w, |t| t.hypervisor = Some("xen".into()));
            }
        },
        // On Nitro, disk names can swap at any start, so the new type adds no risk.
        |s| s.world = |w| of_instance(w).volumes.push("vol-2".into()),
        |s| {
            s.request = restart();
            s.world = |w| of_instance(w).volumes.push("vol-2".into());
        },
        // AWS keeps listing completed events for a week.
        |s| s.world = |w| instance(w).events = vec![event("2026-01-01T20:00:00Z", "[Completed] retired")],
        // Faults of an instance that the update does not touch.
        |s| {
            s.request.nodes = Some(vec!["esdb-1".into()]);
            s.world = |w| instance(w).stop_protected = true;
        },
        |s| {
            s.request.nodes = Some(vec!["esdb-1".into()]);
            s.world = deny_the_replica;
        },
        |s| {
            s.request = restart();
            s.request.resumes =
                serde_json::from_value(serde_json::json!([{ "node": "esdb-4", "done": true }])).unwrap();
            s.world = deny_the_replica;
        },
        // A throttled lookup of the current type is retried.
        |s| {
            s.handle = |h| {
                let inner = h.fleet.clone();
                let asked = Arc::default();
                let of_present = |lookup| match lookup {
                    0..3 => Some(Err(failed("DescribeInstanceTypes", "RequestLimitExceeded"))),
                    _ => None,
                };
                h.fleet = Arc::new(ScriptedEc2 { of_present, ..ScriptedEc2::new(inner, asked) });
            };
        },
        // An update with nothing to do needs no permission.
        |s| {
            s.request.target_instance_type = Some("m6i.xlarge".into());
            s.world = |w| deny(w, "StopInstances");
        },
        // A restart keeps the type, so hibernation, a reservation and the permission to modify do not matter.
        |s| {
            s.request = restart();
            s.world = |w| {
                instance(w).hibernation = true;
                of_instance(w).capacity_reservation = Some("cr-1".into());
                deny(w, "ModifyInstanceAttribute");
            }
        },
        // The primary interface does not count towards the attachment limit. On Xen, no interface does.
        |s| s.world = |w| of_target(w, |t| t.max_volumes = Some(1)),
        |s| {
            s.world = |w| {
                of_instance(w).interfaces = 3;
                of_type(w, "m6i.xlarge", |t| t.hypervisor = Some("xen".into()));
                of_target(w, |t| {
                    t.hypervisor = Some("xen".into());
                    t.max_volumes = Some(1);
                });
            }
        },
        // Bare metal names its disks as Nitro does.
        |s| {
            s.world = |w| {
                of_target(w, |t| {
                    t.hypervisor = None;
                    t.bare_metal = Some(true);
                })
            }
        },
        // The volumes are provisioned beyond what the current type sustains.
        |s| {
            s.world = |w| {
                instance(w).volumes[0].iops = Some(16_000);
                instance(w).volumes[0].throughput = Some(1000);
                of_target(w, |t| {
                    t.baseline_iops = Some(6000);
                    t.baseline_throughput = Some(160);
                });
            }
        },
        // The update's own tag. A preview uses the nil id, because the update has not been requested yet.
        |s| s.world = |w| _ = of_instance(w).tags.insert(FENCE_TAG.into(), format!("{}@7", UpdateId(Uuid::nil()))),
        // An x86 instance without a boot mode uses legacy BIOS, and `uefi-preferred` supports both modes.
        |s| {
            s.world = |w| {
                of_instance(w).boot_mode = None;
                of_target(w, |t| t.boot_modes = vec!["legacy-bios".into()]);
            }
        },
        |s| {
            s.world = |w| {
                of_instance(w).boot_mode = Some("uefi-preferred".into());
                of_target(w, |t| t.boot_modes = vec!["legacy-bios".into()]);
            }
        },
        // Unknown EBS limits do not matter if no volume is provisioned.
        |s| {
            s.world = |w| {
                w.facts_mut().instances.iter_mut().for_each(|i| i.volumes.clear());
                of_target(w, |t| {
                    t.baseline_iops = None;
                    t.baseline_throughput = None;
                });
            }
        },
        // A type that is always EBS-optimized.
        |s| {
            s.world = |w| {
                of_instance(w).ebs_optimized = Some(true);
                of_target(w, |t| t.ebs_optimized = Some("default".into()));
            }
        },
        // A volume of an unrelated instance.
        |s| {
            s.world = |w| {
                let id = "i-0000000000000beef".into();
                instance(w).volumes.push(Volume {
                    id: "vol-x".into(),
                    instance: id,
                    iops: Some(64_000),
                    throughput: Some(4000),
                    kms_key: None,
                });
            }
        },
    ];

    for (n, mutate) in table.iter().enumerate() {
        let mut scenario = Scenario::healthy();
        mutate(&mut scenario);
        let assessment = scenario.assess().await;
        assert_eq!(findings(&assessment), Vec::<&PlannedCheck>::new(), "variant {n}");
    }
}

/// Attaching a policy replaces the earlier one, so an omitted option loses its permissions.
#[test]
fn a_remedy_that_prints_the_policy_keeps_its_earlier_options() {
    let mut remedies = CATALOGUE.iter().map(|check| check.remedy).filter(|remedy| remedy.contains("rollout policy"));
    assert!(remedies.clone().count() >= 3);
    assert_eq!(remedies.find(|remedy| !remedy.contains("with any options that you used before")), None);
}
