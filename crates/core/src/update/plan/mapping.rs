//! Preflight checks of the mapping of nodes to instances, and of whether a node keeps its address after a stop.

use super::check::{CheckInput, CheckVerdict, NodeInput};

pub(super) fn own_machine(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    match node.member.is_own_machine {
        Some(true) => CheckVerdict::Failed(format!(
            "{} runs on {}, the same instance as this worker",
            node.name, node.instance.id
        )),
        Some(false) => CheckVerdict::Passed("a different instance".into()),
        None => CheckVerdict::Unknown(format!(
            "this worker runs on EC2, and it is unknown whether it runs on {node}; set `worker --own-instance`"
        )),
    }
}

/// A stop releases a public IP address unless it is an Elastic IP. A node that advertises it becomes unreachable.
pub(super) fn public_address(_: &CheckInput<'_>, node: &NodeInput<'_>) -> CheckVerdict {
    let host = &node.member.address.host;
    match node.instance.details.public_ip {
        None => CheckVerdict::Passed("no public address".into()),
        Some(ip) if node.instance.details.elastic_ip => CheckVerdict::Passed(format!("{ip} is an Elastic IP")),
        // Inside the VPC the name resolves to the private address, so the name itself is compared.
        Some(ip) if node.instance.details.public_dns.as_deref().is_some_and(|name| name.eq_ignore_ascii_case(host)) => {
            CheckVerdict::Failed(format!(
                "{} gossips {host}, the name of the public address {ip}: a stop releases both",
                node.name
            ))
        }
        Some(ip) if node.member.resolved.is_empty() => CheckVerdict::Unknown(format!(
            "{} has the public address {ip}, and {host} cannot be resolved from here",
            node.name
        )),
        Some(ip) => {
            if node.member.resolved.contains(&ip) {
                CheckVerdict::Failed(format!(
                    "{} gossips {host}, the public address {ip} that a stop releases",
                    node.name
                ))
            } else {
                // Gossip is unaffected, but clients may use the public address.
                CheckVerdict::Warned(format!("a stop releases the public address {ip} of {}", node.name))
            }
        }
    }
}
