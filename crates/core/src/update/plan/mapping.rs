//! Which instance belongs to which node, and whether the node is found again after a stop.

use super::check::{CheckInput, CheckVerdict, OneNode};

pub(super) fn own_machine(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    match node.member.is_own_machine {
        Some(true) => CheckVerdict::Failed(format!("{} runs on {}, as this worker does", node.name, node.instance.id)),
        Some(false) => CheckVerdict::Passed("another machine than this worker's".into()),
        None => CheckVerdict::Unknown(format!(
            "this worker runs on an instance, and nothing tells whether on {node}; `worker --own-instance` does"
        )),
    }
}

/// A stop takes a public address away, unless it is an Elastic one; whoever gossips it is not found again.
pub(super) fn public_address(_: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let host = &node.member.address.host;
    match node.instance.details.public_ip {
        None => CheckVerdict::Passed("no public address".into()),
        Some(ip) if node.instance.details.elastic_ip => CheckVerdict::Passed(format!("{ip} is an Elastic IP")),
        // Seen from inside, the name resolves to the private address.
        Some(ip) if node.instance.details.public_dns.as_deref().is_some_and(|name| name.eq_ignore_ascii_case(host)) => {
            CheckVerdict::Failed(format!(
                "{} gossips {host}, the name of the public address {ip}: a stop takes both away",
                node.name
            ))
        }
        Some(ip) if node.member.resolved.is_empty() => CheckVerdict::Unknown(format!(
            "{} has the public address {ip}, and what {host} resolves to cannot be seen from here",
            node.name
        )),
        Some(ip) => {
            if node.member.resolved.contains(&ip) {
                CheckVerdict::Failed(format!(
                    "{} gossips {host}, the public address {ip} that a stop takes away",
                    node.name
                ))
            } else {
                // The nodes find each other; who else calls it by that address is not known here.
                CheckVerdict::Warned(format!("a stop takes the public address {ip} away from {}", node.name))
            }
        }
    }
}
