//! Preflight checks of the mapping of nodes to instances, and of whether a node keeps its address after a stop.

use std::net::IpAddr;

use super::check::{CheckInput, NodeInput};
use super::finding::Finding;

pub(super) fn own_machine(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match node.member.is_own_machine {
        Some(true) => {
            Finding::failed(format!("{} runs on {}, the same instance as this worker", node.name, node.instance.id))
        }
        Some(false) => Finding::passed("a different instance".into()),
        None => Finding::unknown(format!(
            "this worker runs on EC2, and it is unknown whether it runs on {}; set `worker --own-instance`",
            node.instance.id
        )),
    }
}

/// A stop releases a public IP address unless it is an Elastic IP. A node that advertises it becomes unreachable.
pub(super) fn public_address(_: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let details = &node.instance.details;
    let host = &node.member.address.host;
    let Some(ip) = details.public_ip else { return Finding::passed("no public address".into()) };
    if details.elastic_ip {
        return Finding::passed(format!("{ip} is an Elastic IP"));
    }

    // Inside the VPC the name resolves to the private address, so the name itself is compared.
    if details.public_dns.as_deref().is_some_and(|name| node.member.address.has_host(name)) {
        let gossips = format!("{} gossips {host}, the name of the public address {ip}", node.name);
        return Finding::failed(format!("{gossips}: a stop releases both"))
            .digested_as(format!("{gossips}: a stop takes both away"));
    }

    if node.member.resolved.is_empty() {
        return Finding::unknown(format!(
            "the instance has the public address {ip}, and {host} cannot be resolved from here"
        ));
    }
    if node.member.resolved.contains(&ip) {
        let gossips = format!("{} gossips {host}, the public address {ip}", node.name);
        return Finding::failed(format!("{gossips} that a stop releases"))
            .digested_as(format!("{gossips} that a stop takes away"));
    }

    // Clients may use the public address. Inside the VPC, a CNAME of the public name resolves to the private address,
    // so it cannot be told from a name that persists.
    let mut found = format!("a stop releases the public address {ip} of {}", node.name);
    if host.parse::<IpAddr>().is_err() {
        found += &format!("; if {host} is a CNAME of the instance's public DNS name, it breaks too");
    }
    Finding::warned(found).digested_as(format!("a stop takes the public address {ip} away from {}", node.name))
}
