//! `sim --ec2-instances`, with instances whose addresses are not those of the nodes.

use std::net::TcpStream;

use super::{boto, start_moto};
use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, PORT, exit, wait_until};

#[test]
fn each_node_follows_the_instance_with_its_id() {
    let Some(fixture) = start_moto() else { return };
    let created = boto(
        &fixture,
        "image = ec2.describe_images()['Images'][0]['ImageId']\n\
         ids = [i['InstanceId'] for i in ec2.run_instances(ImageId=image, MinCount=5, MaxCount=5)['Instances']]\n\
         ec2.terminate_instances(InstanceIds=ids[4:])\nprint(*ids)",
    );
    let [first, second, third, unrelated, terminated] = Vec::from_iter(created.split_whitespace())[..] else {
        panic!("{created}")
    };

    // As on AWS, the endpoint is that of the SDK.
    let sim = |ids: &[&str]| {
        let line = format!("sim --replicas 0 --base-ip {}.1 --port {PORT} --write-config {FILE}", fixture.net);
        fixture.command(&Vec::from_iter(line.split(' '))).args(&["--ec2-instances", &ids.join(",")])
    };

    for (ids, message) in [
        (vec![first, second], "expected 3 IDs, one for each node, found 2"),
        (vec![first, second, first], "repeats an ID"),
        (vec![first, second, "esdb-3"], "expected an ID such as"),
        (vec![first, second, "i-0123456789abcdef0"], "there is no instance i-0123456789abcdef0 in eu-west-1"),
        (vec![first, second, terminated], "was terminated"),
    ] {
        assert_outcome(sim(&ids).outcome(), exit::USAGE, &[message]);
    }

    let ids = [third, first, second];
    assert_outcome(sim(&ids).args(&["--ec2-region", "us-east-1"]).outcome(), exit::USAGE, &["in us-east-1"]);
    assert_outcome(sim(&ids).args(&["--shell"]).outcome(), exit::USAGE, &["cannot be used with"]);
    assert_outcome(
        fixture.outcome(&["sim", "--ec2-region", "us-east-1"]),
        exit::USAGE,
        &["--ec2-endpoint", "--ec2-instances"],
    );

    // The nodes get the instances in the order of the option.
    let running = sim(&ids).spawn("sim");
    running.wait_for_log("[clusters.sim.nodes.esdb-3]", 60);
    let config = fixture.read(FILE);
    let section = format!("nodes.esdb-2]\ninstance_id = \"{first}\"\naddress = \"{}\"", fixture.node(2));
    assert!(config.contains(&section) && config.contains("aws = { region = \"eu-west-1\" }"), "{config}");

    let listening = || [1, 2, 3].map(|number| TcpStream::connect(fixture.node(number)).is_ok());
    boto(&fixture, &format!("ec2.stop_instances(InstanceIds=['{first}', '{unrelated}'])"));
    wait_until("only the second node stops", 60, || listening() == [true, false, true]);
    boto(&fixture, &format!("ec2.start_instances(InstanceIds=['{first}'])"));
    wait_until("it starts again", 60, || listening() == [true; 3]);
}
