//! Detects whether the worker runs on a given instance, because a worker must not stop its own machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use crate::domain::instance::Instance;
use crate::ports::Fleet;

/// Whether the worker runs on this instance. Compares instance ids if the worker's own id is known, and addresses
/// otherwise. Returns `None` if the worker runs on an unidentified instance and no address matches. That result is
/// inconclusive, because a container with its own network cannot see the host's addresses.
pub(super) fn is_own_instance(fleet: &dyn Fleet, instance: &Instance) -> Option<bool> {
    match fleet.own_instance() {
        Some(own) => Some(*own == instance.id),
        None if instance.addresses().any(is_own_address) => Some(true),
        None if fleet.runs_on_some_instance() => None,
        None => Some(false),
    }
}

/// Whether an address belongs to this machine. It does if the machine would also use it as the source address of
/// packets sent to it.
///
/// Loopback proves nothing, because every machine has it. Neither does a successful bind, because with
/// `ip_nonlocal_bind` (as keepalived uses) a socket can bind to any address.
fn is_own_address(ip: IpAddr) -> bool {
    !ip.is_loopback() && !ip.is_unspecified() && source_address(ip).is_ok_and(|own| own == ip)
}

/// The source address for packets to `ip`. Nothing is sent: connecting a UDP socket only looks up the route.
fn source_address(ip: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((ip, 9))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An implementation that relied on `bind` would fail this test on a host with `ip_nonlocal_bind`.
    #[test]
    fn only_a_source_address_of_this_machine_counts_as_its_own() {
        for other in ["198.51.100.1", "2001:db8::1"].map(|ip| ip.parse::<IpAddr>().unwrap()) {
            assert!(!is_own_address(other), "{other}");
            // A host with no route has no source address to test.
            if let Ok(own) = source_address(other) {
                assert!(is_own_address(own), "{own}");
            }
        }
        assert!(!is_own_address(Ipv4Addr::LOCALHOST.into()));
    }
}
