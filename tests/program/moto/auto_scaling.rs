//! The Auto Scaling adapter against moto. This tests the requests and the parsing of the responses, not safety: moto's
//! groups never terminate a stopped member.

use std::collections::BTreeSet;

use esdb_rollout::ec2::{AwsConfig, Ec2Fleet};
use esdb_rollout_core::domain::auto_scaling::{LaunchSource, LoadBalancer, ProcessNames};
use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::ports::Fleet;

use super::{boto, start_moto};

/// Creates the group `db`, with a launch template, both kinds of load balancer and a suspended `Launch` process, and the
/// group `old` with a launch configuration. The first member of `db` gets a data volume that survives a termination.
const GROUPS: &str = "
scaling, elb, elbv2 = (boto3.client(name, endpoint_url=ec2.meta.endpoint_url) for name in ('autoscaling', 'elb', 'elbv2'))
subnet = ec2.describe_subnets()['Subnets'][0]
zone, image = subnet['AvailabilityZone'], ec2.describe_images()['Images'][0]['ImageId']
ec2.create_launch_template(LaunchTemplateName='node', LaunchTemplateData={'ImageId': image, 'InstanceType': 'm6i.large'})
targets = elbv2.create_target_group(Name='db', Protocol='TCP', Port=2113, VpcId=subnet['VpcId'])['TargetGroups'][0]
listener = {'Protocol': 'tcp', 'LoadBalancerPort': 2113, 'InstancePort': 2113}
elb.create_load_balancer(LoadBalancerName='classic', Listeners=[listener], AvailabilityZones=[zone])
scaling.create_auto_scaling_group(
    AutoScalingGroupName='db', MinSize=2, MaxSize=2, VPCZoneIdentifier=subnet['SubnetId'], HealthCheckType='ELB',
    LaunchTemplate={'LaunchTemplateName': 'node', 'Version': '1'}, TargetGroupARNs=[targets['TargetGroupArn']],
    LoadBalancerNames=['classic'])
scaling.suspend_processes(AutoScalingGroupName='db', ScalingProcesses=['Launch'])
scaling.put_scheduled_update_group_action(
    AutoScalingGroupName='db', ScheduledActionName='night', StartTime='2040-01-01T00:00:00Z', DesiredCapacity=2)
scaling.create_launch_configuration(LaunchConfigurationName='old', ImageId=image, InstanceType='m5.large')
scaling.create_auto_scaling_group(
    AutoScalingGroupName='old', MinSize=0, MaxSize=0, AvailabilityZones=[zone], LaunchConfigurationName='old')
first = scaling.describe_auto_scaling_groups(AutoScalingGroupNames=['db'])['AutoScalingGroups'][0]['Instances'][0]
volume = ec2.create_volume(AvailabilityZone=zone, Size=100)['VolumeId']
ec2.attach_volume(VolumeId=volume, InstanceId=first['InstanceId'], Device='/dev/sdf')
";

#[tokio::test]
async fn the_adapter_reads_suspends_and_resumes_a_group() {
    let Some(fixture) = start_moto() else { return };
    boto(&fixture, GROUPS);
    let config = AwsConfig { region: Some("eu-west-1".into()), endpoint: Some(fixture.ec2()), ..Default::default() };
    let fleet = Ec2Fleet::connect_with_key(config, "moto", "moto").await.unwrap();

    assert_eq!(fleet.describe_group("missing").await.unwrap(), None);
    let group = fleet.describe_group("db").await.unwrap().unwrap();
    assert_eq!(group.health_checks, BTreeSet::from(["ELB".to_owned()]));
    assert_eq!(group.max_lifetime, None);

    let members: Vec<_> = group.members.iter().map(|member| (member.lifecycle.as_str(), member.is_healthy)).collect();
    assert_eq!(members, [("InService", true); 2]);
    let ids: Vec<InstanceId> = group.members.iter().map(|member| member.instance.clone()).collect();
    assert_eq!(fleet.describe(&ids).await.unwrap()[0].auto_scaling_group.as_deref(), Some("db"));

    // Only the named processes change, so the owner's suspension of `Launch` stays.
    let suspended = async || Vec::from_iter(fleet.describe_group("db").await.unwrap().unwrap().suspended);
    let ours = ProcessNames::new(["HealthCheck", "ReplaceUnhealthy"]).unwrap();
    fleet.suspend_processes("db", &ours).await.unwrap();
    assert_eq!(suspended().await, ["HealthCheck", "Launch", "ReplaceUnhealthy"]);
    fleet.resume_processes("db", &ours).await.unwrap();
    assert_eq!(suspended().await, ["Launch"]);

    let actions = fleet.scheduled_actions("db").await.unwrap();
    let actions: Vec<_> = actions.iter().map(|action| (action.name.as_str(), action.next_run)).collect();
    assert_eq!(actions, [("night", "2040-01-01T00:00:00Z".parse().ok())]);

    // The launch type comes from a template, or from a launch configuration.
    assert_eq!(fleet.launch_type(&group.launch.unwrap()).await.unwrap(), Some("m6i.large".into()));
    let old = fleet.describe_group("old").await.unwrap().unwrap().launch.unwrap();
    assert_eq!(old, LaunchSource::Configuration("old".into()));
    assert_eq!(fleet.launch_type(&old).await.unwrap(), Some("m5.large".into()));

    let [target_group @ LoadBalancer::TargetGroup(_), classic @ LoadBalancer::Classic(_)] = &*group.load_balancers
    else {
        panic!("{:?}", group.load_balancers);
    };

    for (balancer, healthy) in [(target_group, "healthy"), (classic, "InService")] {
        let states = BTreeSet::from_iter(fleet.target_states(balancer).await.unwrap());
        assert_eq!(states, ids.iter().map(|id| (id.clone(), healthy.to_owned())).collect(), "{balancer}");
    }

    // The root volume is deleted on termination, and the data volume of 100 GiB is not.
    let volumes = fleet.attached_volumes(&ids[..1]).await.unwrap();
    let volumes: BTreeSet<_> =
        volumes.iter().map(|v| (v.is_root, v.size_gib == 100, v.delete_on_termination)).collect();
    assert_eq!(volumes, BTreeSet::from([(true, false, true), (false, true, false)]));

    fleet.stop(&ids[1]).await.unwrap();
    let checks = fleet.status_checks(&ids).await.unwrap();
    let checks: Vec<_> = ids.iter().map(|id| (checks[id].state, checks[id].instance.as_str())).collect();
    assert_eq!(checks, [(InstanceState::Running, "ok"), (InstanceState::Stopped, "not-applicable")]);

    // moto does not implement instance refreshes. Its error must not be read as "no refresh".
    assert!(fleet.instance_refreshes("db").await.is_err());
}
