//! The warnings about the public addresses that an update's stops have released.

use crate::domain::reason::Code;
use crate::event::Event;
use crate::lifecycle::state::Body;
use crate::text;
use crate::text::line::Text;
use crate::update::{History, Warning};

pub(crate) fn warnings(history: &History) -> Vec<Warning<Text>> {
    let mut warnings = Vec::new();
    let mut address_at_the_stop = None;
    for recorded in history.recorded() {
        let Body::Event(event) = &recorded.body else { continue };
        match &**event {
            Event::NodeSelected(_) => address_at_the_stop = None,
            // A repeated request may find the instance without its address already.
            Event::InstanceStopRequested(stop) if stop.public_ip.is_some() => {
                address_at_the_stop = stop.public_ip.as_ref();
            }
            Event::InstanceStopped(stopped) => {
                let Some(address) = address_at_the_stop.take() else { continue };
                let node = &stopped.node;
                let message = text!(
                    "the stop of {node} released its public address {address}; replace it in DNS records, allow lists \
                     and clients"
                );
                warnings.push(Warning::new(Code::PUBLIC_ADDRESS, node.clone(), message));
            }
            _ => {}
        }
    }
    warnings
}
