//! Simulated EC2: one instance per node, its state transitions, and the API responses.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::facts::InstanceFacts;
use super::state::World;
use super::types::{Event, Machine, StateChange, instance_id};
use crate::model::{Ec2Fault, Fault, NodeIx, WorldConfig, fault};
use esdb_rollout_core::domain::ec2::lacks_capacity;
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::{FENCE_TAG, Instance, InstanceDetails, InstanceState};

/// The Availability Zones. Instances are assigned to them round-robin, and each zone offers every type.
const ZONES: [&str; 3] = ["eu-west-1a", "eu-west-1b", "eu-west-1c"];

impl Machine {
    pub fn new(n: NodeIx, config: &WorldConfig) -> Machine {
        Machine {
            id: instance_id(n),
            instance_type: config.instance_type.clone(),
            state: InstanceState::Running,
            reason: None,
            transition_reason: None,
            ip: address(&config.addresses[n].host),
            zone: ZONES[n % ZONES.len()].to_owned(),
            name: config.names[n].clone(),
            architecture: architecture(config, &config.instance_type).unwrap_or("x86_64").to_owned(),
            transition: 0,
            stops: 0,
            reboots: 0,
            client_token: None,
        }
    }

    fn describe(&self, facts: &InstanceFacts) -> Instance {
        let dns =
            self.ip.map(|ip| format!("ip-{}.eu-west-1.compute.internal", ip.to_string().replace(['.', ':'], "-")));
        Instance {
            id: self.id.clone(),
            instance_type: InstanceType(self.instance_type.clone()),
            state: self.state,
            state_reason: self.reason.clone(),
            transition_reason: self.transition_reason.clone(),
            private_ip: self.ip,
            private_dns: dns,
            zone: Some(self.zone.clone()),
            name_tag: Some(self.name.clone()),
            root_device: Some(facts.root_device.clone()),
            lifecycle: facts.lifecycle.clone(),
            architecture: Some(self.architecture.clone()),
            auto_scaling_group: facts.auto_scaling_group.clone(),
            hibernation: facts.hibernation,
            details: InstanceDetails {
                addresses: facts.details.addresses.iter().copied().chain(self.ip).collect(),
                ..facts.details.clone()
            },
        }
    }
}

/// Returns the private IP address for a host. The only name that resolves is `localhost`.
fn address(host: &str) -> Option<IpAddr> {
    if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}

/// Architecture of an offered type.
pub(super) fn architecture<'a>(config: &'a WorldConfig, instance_type: &str) -> Option<&'a str> {
    config.offered_types.iter().find(|(name, _)| name == instance_type).map(|(_, architecture)| architecture.as_str())
}

/// Returns EC2's message for an error code of `StartInstances`.
fn start_message(code: &str, instance_type: &str, zone: &str) -> String {
    match code {
        "InsufficientInstanceCapacity" => format!(
            "We currently do not have sufficient {instance_type} capacity in the Availability Zone you requested ({zone}). \
             Our system will be working on provisioning additional capacity."
        ),
        "Unsupported" => {
            format!(
                "Your requested instance type ({instance_type}) is not supported in your requested Availability Zone ({zone})."
            )
        }
        "VcpuLimitExceeded" => "You have requested more vCPU capacity than your current vCPU limit allows.".to_owned(),
        "OptInRequired" => {
            "In order to use this AWS Marketplace product you need to accept terms and subscribe.".to_owned()
        }
        "RequestLimitExceeded" => "Request limit exceeded.".to_owned(),
        "RequestExpired" => "Request has expired.".to_owned(),
        _ => format!("The instance cannot be started as {instance_type} in {zone}."),
    }
}

fn well_formed(id: &InstanceId) -> bool {
    id.0.strip_prefix("i-").is_some_and(|hex| {
        (hex.len() == 8 || hex.len() == 17) && hex.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    })
}

impl World {
    /// Sets the `ClientToken` of a node's instance, which shows the tool that launched it.
    pub fn set_client_token(&mut self, n: NodeIx, token: &str) {
        self.nodes[n].machine.client_token = Some(token.to_owned());
    }

    /// Returns the `ClientToken` of an instance.
    pub fn client_token(&self, id: &InstanceId) -> Option<&str> {
        self.nodes.iter().find(|node| node.machine.id == *id)?.machine.client_token.as_deref()
    }

    /// Availability zones of this world; each offers every type.
    pub fn zones(&self) -> Vec<String> {
        ZONES.iter().map(|z| (*z).to_owned()).collect()
    }

    /// The instance of a node.
    pub fn instance_of(&self, n: NodeIx) -> &InstanceId {
        &self.nodes[n].machine.id
    }

    /// Returns the actual state of a node's instance, bypassing the API.
    pub fn instance_state(&self, n: NodeIx) -> InstanceState {
        self.nodes[n].machine.state
    }

    /// Returns the actual type of a node's instance, bypassing the API.
    pub fn instance_type(&self, n: NodeIx) -> &str {
        &self.nodes[n].machine.instance_type
    }

    /// Gives a node's instance another type, as if somebody had stopped, resized and started it between two polls.
    pub fn resize_in_console(&mut self, n: NodeIx, to: &str) {
        to.clone_into(&mut self.nodes[n].machine.instance_type);
    }

    /// `DescribeInstances`. An empty list selects all instances. Fails with `InvalidInstanceID.NotFound` for an unknown
    /// id and `InvalidInstanceID.Malformed` for an invalid one.
    pub fn describe_instances(&mut self, ids: &[InstanceId]) -> Result<Vec<Instance>, Ec2Fault> {
        self.throttle()?;
        self.authorize("DescribeInstances")?;
        self.inject_call_faults("DescribeInstances")?;

        let nodes: Vec<NodeIx> = if ids.is_empty() {
            (0..self.nodes.len()).filter(|n| !self.is_abroad(*n)).collect()
        } else {
            self.machines(ids)?
        };
        if nodes.iter().any(|n| self.impaired.contains(&self.nodes[*n].machine.zone)) {
            return Err(fault("InternalError", "An internal error has occurred."));
        }
        Ok(nodes.into_iter().map(|n| self.described(n)).collect())
    }

    /// Moves a node to another region, so that EC2 in this region no longer knows its instance.
    pub fn move_abroad(&mut self, n: NodeIx) {
        self.other_region.insert(n);
    }

    /// Returns whether a node is in another region.
    pub fn is_abroad(&self, n: NodeIx) -> bool {
        self.other_region.contains(&n)
    }

    /// Sets whether a zone is impaired. While it is, any `DescribeInstances` call that includes an instance in it
    /// fails.
    pub fn impair_zone(&mut self, zone: &str, impaired: bool) {
        if impaired {
            self.impaired.insert(zone.to_owned());
        } else {
            self.impaired.remove(zone);
        }
    }

    /// Describes a node's instance, without any fault of EC2.
    pub fn described(&self, n: NodeIx) -> Instance {
        let m = &self.nodes[n].machine;
        let mut described = m.describe(&self.facts.instances[n]);
        let of_type = self.facts.type_details(&m.instance_type, &m.architecture);
        let details = &mut described.details;
        details.cores = details.cores.or(of_type.cores);
        details.threads_per_core = details.threads_per_core.or(of_type.threads_per_core);
        described
    }

    /// `StopInstances`, without force. The call succeeds with no effect on an instance that is stopped or stopping.
    pub fn stop_instances(&mut self, ids: &[InstanceId]) -> Result<Vec<StateChange>, Ec2Fault> {
        self.throttle()?;
        self.authorize_on("StopInstances", ids)?;
        self.inject_call_faults("StopInstances")?;

        let nodes = self.machines(ids)?;
        for &n in &nodes {
            let m = &self.nodes[n].machine;
            if self.facts.instances[n].stop_protected {
                let message = format!(
                    "The instance '{}' may not be stopped. Modify its 'disableApiStop' instance attribute and try again.",
                    m.id
                );
                return Err(fault("OperationNotPermitted", message));
            }
            if !matches!(m.state, InstanceState::Running | InstanceState::Stopping | InstanceState::Stopped) {
                let message = format!("The instance '{}' is not in a state from which it can be stopped.", m.id);
                return Err(fault("IncorrectInstanceState", message));
            }
        }
        Ok(nodes.into_iter().map(|n| self.stop_machine(n)).collect())
    }

    /// `StartInstances`. The call succeeds with no effect on an instance that is running or pending.
    pub fn start_instances(&mut self, ids: &[InstanceId]) -> Result<Vec<StateChange>, Ec2Fault> {
        self.throttle()?;
        self.authorize_on("StartInstances", ids)?;
        self.inject_call_faults("StartInstances")?;

        let nodes = self.machines(ids)?;
        for &n in &nodes {
            let m = &self.nodes[n].machine;
            if !matches!(m.state, InstanceState::Running | InstanceState::Pending | InstanceState::Stopped) {
                let message = format!("The instance '{}' is not in a state from which it can be started.", m.id);
                return Err(fault("IncorrectInstanceState", message));
            }
        }

        for &n in &nodes {
            if self.nodes[n].machine.state == InstanceState::Stopped {
                self.start_fails(n)?;
            }
        }
        Ok(nodes.into_iter().map(|n| self.start_machine(n)).collect())
    }

    /// `ModifyInstanceAttribute` of the type; the instance must be stopped.
    pub fn modify_instance_type(&mut self, id: &InstanceId, to: &InstanceType) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize_on("ModifyInstanceAttribute", std::slice::from_ref(id))?;
        self.authorize_type(to)?;
        self.inject_call_faults("ModifyInstanceAttribute")?;

        let n = self.machine(id)?;
        let Some(new_architecture) = architecture(&self.config, &to.0).map(str::to_owned) else {
            return Err(fault("InvalidParameterValue", format!("Invalid value '{to}' for InstanceType.")));
        };
        let m = &mut self.nodes[n].machine;
        if m.state != InstanceState::Stopped {
            return Err(fault("IncorrectInstanceState", format!("The instance '{id}' is not in the 'stopped' state.")));
        }
        if new_architecture != m.architecture {
            let message = format!(
                "The architecture '{new_architecture}' of the specified instance type does not match the architecture '{}' of the specified \
                 instance. Specify an instance type with a matching architecture, and try again.",
                m.architecture
            );
            return Err(fault("InvalidParameterValue", message));
        }

        m.instance_type.clone_from(&to.0);
        // Changing the type resets the CPU options to the new type's defaults.
        let details = &mut self.facts.instances[n].details;
        details.cores = None;
        details.threads_per_core = None;
        self.touch();
        Ok(())
    }

    /// `RebootInstances`. The instance stays `running` and the server process restarts.
    pub fn reboot_instance(&mut self, id: &InstanceId) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize_on("RebootInstances", std::slice::from_ref(id))?;
        self.inject_call_faults("RebootInstances")?;

        let n = self.machine(id)?;
        let m = &self.nodes[n].machine;
        if m.state != InstanceState::Running {
            return Err(fault(
                "IncorrectInstanceState",
                format!("The instance '{id}' is not in a state from which it can be rebooted."),
            ));
        }

        // EC2 moves an instance with a `system-reboot` event to another host when it is rebooted.
        self.facts.instances[n].events.retain(|e| !matches!(e.code.as_str(), "instance-reboot" | "system-reboot"));
        self.restart_from_inside(n, self.config.boot);
        Ok(())
    }

    /// `CreateTags`. Existing values are overwritten unconditionally.
    pub fn create_tags(&mut self, ids: &[InstanceId], tags: &[(String, String)]) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize_on("CreateTags", ids)?;
        self.inject_call_faults("CreateTags")?;
        for n in self.machines(ids)? {
            self.facts.instances[n].details.tags.extend(tags.iter().cloned());
        }
        self.touch();
        Ok(())
    }

    /// `DeleteTags`. If a value is given, the tag is removed only if it has that value. A missing tag is not an error.
    pub fn delete_tags(&mut self, ids: &[InstanceId], tags: &[(String, Option<String>)]) -> Result<(), Ec2Fault> {
        self.throttle()?;
        self.authorize_on("DeleteTags", ids)?;
        self.inject_call_faults("DeleteTags")?;
        for n in self.machines(ids)? {
            let instance_tags = &mut self.facts.instances[n].details.tags;
            for (key, value) in tags {
                if value.is_none() || instance_tags.get(key) == value.as_ref() {
                    instance_tags.remove(key);
                }
            }
        }
        self.touch();
        Ok(())
    }

    /// Mirrors an instance observed in an external EC2 implementation, and starts or stops the node's process to match.
    ///
    /// If the type of a running instance changed between two observations, it was stopped and started in between.
    /// The timing and faults of the simulated EC2 do not apply.
    pub fn follow_instance(&mut self, n: NodeIx, seen: &Instance) {
        let boot = self.config.boot;
        let m = &mut self.nodes[n].machine;
        let before = m.state;
        let is_same_instance = m.id == seen.id;
        let was_resized = is_same_instance && m.instance_type != seen.instance_type.0;
        if is_same_instance && !was_resized && before == seen.state {
            return;
        }

        m.id.clone_from(&seen.id);
        m.instance_type.clone_from(&seen.instance_type.0);
        m.reason.clone_from(&seen.state_reason);
        m.transition_reason.clone_from(&seen.transition_reason);
        m.transition += 1;
        // Keep the previous state if the new one is unrecognized.
        if seen.state != InstanceState::Unrecognized {
            m.state = seen.state;
        }

        match seen.state {
            InstanceState::Running if before != InstanceState::Running => self.start_process(n, boot),
            InstanceState::Running if was_resized => {
                self.end_process(n);
                self.start_process(n, boot);
            }
            InstanceState::Running | InstanceState::Unrecognized => {}
            InstanceState::Stopping | InstanceState::ShuttingDown => {
                if before == InstanceState::Running {
                    self.terminate_process(n, false);
                }
            }
            InstanceState::Pending | InstanceState::Stopped | InstanceState::Terminated => self.end_process(n),
        }
        self.touch();
    }

    /// Terminates a node's instance, and launches another with its address, type and volumes. This world then no longer
    /// knows the old instance. Returns the description that EC2 would keep giving of it for an hour.
    pub fn replace_instance(&mut self, n: NodeIx) -> Instance {
        let old = Instance { state: InstanceState::Terminated, ..self.described(n) };
        self.follow_instance(n, &old);
        self.free_volume(n);

        let id = InstanceId(format!("i-{:09x}{n:08x}", self.nodes[n].machine.transition));
        let facts = &mut self.facts.instances[n];
        facts.details.tags.remove(FENCE_TAG);
        for volume in &mut facts.volumes {
            volume.instance = id.clone();
        }
        self.follow_instance(n, &Instance { id, state: InstanceState::Running, ..old.clone() });
        old
    }

    pub(super) fn throttle(&mut self) -> Result<(), Ec2Fault> {
        let percent = self.config.faults.iter().find_map(|configured| match configured {
            Fault::Throttled { percent } => Some(*percent),
            _ => None,
        });
        if let Some(percent) = percent
            && self.random.ec2.percent(percent)
        {
            return Err(fault("RequestLimitExceeded", "Request limit exceeded."));
        }
        Ok(())
    }

    /// Whether [`Fault::CredentialsExpire`] is in effect.
    pub fn rejects_credentials(&self) -> bool {
        let mut faults = self.config.faults.iter().enumerate();
        faults
            .any(|(at, fault)| matches!(fault, Fault::CredentialsExpire { for_ } if self.is_in_fault_period(at, *for_)))
    }

    /// Injects [`Fault::CredentialsExpire`] and [`Fault::CallFails`] into a call.
    pub(super) fn inject_call_faults(&mut self, action: &str) -> Result<(), Ec2Fault> {
        for (at, configured) in self.config.faults.iter().enumerate() {
            match configured {
                Fault::CredentialsExpire { for_ } if self.is_in_fault_period(at, *for_) => {
                    return Err(fault("RequestExpired", start_message("RequestExpired", "", "")));
                }
                Fault::CallFails { action: failing, code, times }
                    if failing == action && self.injected[at] < *times =>
                {
                    self.injected[at] += 1;
                    return Err(fault(code, format!("The call {action} was not carried out ({code}).")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether the fault at index `at` started less than `period` ago.
    fn is_in_fault_period(&self, at: usize, period: Duration) -> bool {
        self.fault_started[at].is_some_and(|since| self.now < since + period)
    }

    /// Records the start time of the first matching fault, unless it has already started.
    fn start_fault_period(&mut self, which: impl Fn(&Fault) -> bool) {
        let now = self.now;
        if let Some(at) = self.config.faults.iter().position(which) {
            self.fault_started[at].get_or_insert(now);
        }
    }

    pub(super) fn machine(&self, id: &InstanceId) -> Result<NodeIx, Ec2Fault> {
        if !well_formed(id) {
            return Err(fault("InvalidInstanceID.Malformed", format!("Invalid id: \"{id}\"")));
        }
        self.nodes
            .iter()
            .position(|n| n.machine.id == *id)
            .filter(|n| !self.other_region.contains(n))
            .ok_or_else(|| fault("InvalidInstanceID.NotFound", format!("The instance ID '{id}' does not exist")))
    }

    pub(super) fn machines(&self, ids: &[InstanceId]) -> Result<Vec<NodeIx>, Ec2Fault> {
        ids.iter().map(|id| self.machine(id)).collect()
    }

    fn start_fails(&mut self, n: NodeIx) -> Result<(), Ec2Fault> {
        self.start_fault_period(|f| matches!(f, Fault::EveryStartFails { .. }));

        let m = &self.nodes[n].machine;
        let wanted = m.instance_type.clone();
        let zone = m.zone.clone();
        // An unused reservation guarantees capacity, even if the type is otherwise sold out.
        let is_reserved = self.free_places(&wanted, &zone) > 0;
        self.fails_to_start(&wanted, &zone, |code| !(is_reserved && lacks_capacity(code)))
    }

    /// Checks that there is unreserved capacity for one more instance.
    pub(super) fn check_capacity(&mut self, wanted: &str, zone: &str) -> Result<(), Ec2Fault> {
        self.fails_to_start(wanted, zone, lacks_capacity)
    }

    /// Injects the start failure that currently applies to a type and zone. `counts` selects the error codes to
    /// consider.
    fn fails_to_start(&mut self, wanted: &str, zone: &str, counts: impl Fn(&str) -> bool) -> Result<(), Ec2Fault> {
        let none_left = "InsufficientInstanceCapacity";
        if self.is_sold_out(wanted) && counts(none_left) {
            return Err(fault(none_left, start_message(none_left, wanted, zone)));
        }

        for (at, configured) in self.config.faults.iter().enumerate() {
            let code = match configured {
                Fault::StartFails { instance_type, code, times }
                    if instance_type == wanted && (*times == u32::MAX || self.injected[at] < *times) =>
                {
                    code
                }
                Fault::EveryStartFails { code, for_ } if self.is_in_fault_period(at, *for_) => code,
                _ => continue,
            };
            if counts(code) {
                self.injected[at] = self.injected[at].saturating_add(1);
                return Err(fault(code, start_message(code, wanted, zone)));
            }
        }
        Ok(())
    }

    fn stop_machine(&mut self, n: NodeIx) -> StateChange {
        let previous = self.nodes[n].machine.state;
        if previous == InstanceState::Running {
            self.enter_stopping(n);
        }
        let m = &self.nodes[n].machine;
        (m.id.clone(), previous, m.state)
    }

    /// Moves a running instance to `stopping`, and injects the faults that a stop triggers.
    fn enter_stopping(&mut self, n: NodeIx) {
        let hang = self.inject(|f| matches!(f, Fault::StopHangs { node, .. } if *node == n), 1);
        let stop_time = hang.and_then(|f| f.passes_after()).unwrap_or(self.config.ec2_stop);
        self.start_fault_period(|f| matches!(f, Fault::CredentialsExpire { .. }));
        self.disable_others(n);

        let at = self.wall().strftime("%Y-%m-%d %H:%M:%S GMT").to_string();
        let m = &mut self.nodes[n].machine;
        m.state = InstanceState::Stopping;
        m.reason = Some("Client.UserInitiatedShutdown".to_owned());
        m.transition_reason = Some(format!("User initiated ({at})"));
        m.transition += 1;
        m.stops += 1;

        let transition = m.transition;
        self.schedule(stop_time, Event::MachineStopped { n, transition });
        self.terminate_process(n, false);
        self.touch();
    }

    fn start_machine(&mut self, n: NodeIx) -> StateChange {
        let start = self.config.ec2_start;
        let m = &mut self.nodes[n].machine;
        let previous = m.state;
        if previous == InstanceState::Stopped {
            m.state = InstanceState::Pending;
            m.reason = None;
            m.transition_reason = None;
            m.transition += 1;
            let transition = m.transition;
            self.schedule(start, Event::MachineStarted { n, transition });
            self.touch();
        }
        let m = &self.nodes[n].machine;
        (m.id.clone(), previous, m.state)
    }

    /// Injects [`Fault::OthersFreeze`], [`Fault::OthersVolumesHang`] and [`Fault::OthersVolumesCrawl`] when a voter's
    /// instance is stopped. The leader is not affected, but it is left without a quorum.
    fn disable_others(&mut self, n: NodeIx) {
        let voters = self.config.voters;
        if n >= voters {
            return;
        }

        let leader = self.leader();
        let spare = (voters - 1).saturating_sub(voters / 2);
        let others: Vec<NodeIx> = (0..voters).filter(|m| *m != n && Some(*m) != leader).take(spare).collect();

        if let Some(Fault::OthersFreeze { for_ }) = self.inject(|f| matches!(f, Fault::OthersFreeze { .. }), 1) {
            for other in &others {
                self.freeze(*other);
                self.schedule(for_, Event::Unfreeze { n: *other });
            }
        }
        if let Some(Fault::OthersVolumesHang { for_ }) =
            self.inject(|f| matches!(f, Fault::OthersVolumesHang { .. }), 1)
        {
            for other in &others {
                self.hang_volume(*other);
                self.schedule(for_, Event::VolumeRecovers { n: *other });
            }
        }
        if let Some(Fault::OthersVolumesCrawl { every, for_ }) =
            self.inject(|f| matches!(f, Fault::OthersVolumesCrawl { .. }), 1)
        {
            for other in &others {
                self.crawl_volume(*other, every);
                self.schedule(for_, Event::VolumeRecovers { n: *other });
            }
        }
    }

    /// Injects [`Fault::SomebodyStops`].
    pub(super) fn stop_externally(&mut self, n: NodeIx, transition: u64) {
        let m = &self.nodes[n].machine;
        if m.transition != transition || m.state != InstanceState::Running {
            return;
        }
        let Some(Fault::SomebodyStops { reason, .. }) =
            self.inject(|f| matches!(f, Fault::SomebodyStops { node, .. } if *node == n), 1)
        else {
            return;
        };

        self.stop_machine(n);
        let m = &mut self.nodes[n].machine;
        if reason != "Client.UserInitiatedShutdown" {
            m.transition_reason = Some(reason.clone());
        }
        m.reason = Some(reason);
    }

    pub(super) fn machine_stopped(&mut self, n: NodeIx, transition: u64) {
        if self.nodes[n].machine.transition != transition {
            return;
        }

        self.end_process(n);
        self.free_volume(n);
        self.nodes[n].machine.state = InstanceState::Stopped;
        if self.loses_its_volume(n) {
            self.unmount(n);
        } else {
            self.mount(n);
        }

        if let Some(Fault::SomebodyChangesType { to }) =
            self.inject(|f| matches!(f, Fault::SomebodyChangesType { .. }), 1)
        {
            self.nodes[n].machine.instance_type = to;
        }
        self.touch();
    }

    pub(super) fn machine_started(&mut self, n: NodeIx, transition: u64) {
        if self.nodes[n].machine.transition != transition {
            return;
        }

        if let Some(reason) = self.inject_fall_back(n) {
            let m = &mut self.nodes[n].machine;
            m.state = InstanceState::Stopped;
            m.transition_reason = Some(reason.clone());
            m.reason = Some(reason);
            self.touch();
            return;
        }

        self.nodes[n].machine.state = InstanceState::Running;
        // The instance has moved to another host, which clears its scheduled events.
        self.facts.instances[n].events.clear();

        let external_stop_delay = self.config.faults.iter().find_map(|configured| match configured {
            Fault::SomebodyStops { node, after, .. } if *node == n => Some(*after),
            _ => None,
        });
        if let Some(delay) = external_stop_delay {
            self.schedule(delay, Event::ExternalStop { n, transition });
        }

        self.boot_server(n);
    }

    /// Injects [`Fault::FallsBackToStopped`], and returns its state reason.
    fn inject_fall_back(&mut self, n: NodeIx) -> Option<String> {
        for (at, configured) in self.config.faults.iter().enumerate() {
            if let Fault::FallsBackToStopped { node, reason, times } = configured
                && node.is_none_or(|node| node == n)
                && self.injected[at] < *times
            {
                self.injected[at] += 1;
                return Some(reason.clone());
            }
        }
        None
    }

    /// Starts the process of an instance that has just started, and injects [`Fault::StaysSilent`].
    fn boot_server(&mut self, n: NodeIx) {
        let boot = self.config.boot;
        for (at, configured) in self.config.faults.iter().enumerate() {
            let Fault::StaysSilent { node, for_ } = *configured else { continue };
            // A temporary fault affects only the first start. A permanent one affects every start.
            if node == n && (for_.is_none() || self.injected[at] == 0) {
                self.injected[at] += 1;
                self.start_unresponsive_process(n, for_.map(|period| period + boot));
                return;
            }
        }
        self.start_process(n, boot);
    }

    /// Counts and returns the first matching fault that has been injected fewer than `times` times.
    pub(super) fn inject(&mut self, which: impl Fn(&Fault) -> bool, times: u32) -> Option<Fault> {
        let at = self.config.faults.iter().enumerate().position(|(at, f)| which(f) && self.injected[at] < times)?;
        self.injected[at] += 1;
        Some(self.config.faults[at].clone())
    }

    /// Returns the time from process start to first response, on an instance that is already running.
    pub(super) fn process_boot(&mut self) -> Duration {
        self.random.lifecycle.millis(1200, 2600).min(self.config.boot)
    }
}
