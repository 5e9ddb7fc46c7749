//! Implements [`Fleet`] with the AWS SDK.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_config::BehaviorVersion;
use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_sdk_ec2::Client;
use aws_sdk_ec2::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_ec2::operation::RequestId;
use aws_sdk_ec2::types::{AttributeValue, Filter, InstanceStateName, LocationType, Tag};

use super::ca_bundle::{SET_THE_BUNDLE, is_untrusted};
use super::clients::{Ec2Clients, Services, Source};
use super::credentials_error::Unavailable;
use super::{AwsConfig, OwnMachine, classify, details};
use crate::domain::auto_scaling::{
    AttachedVolume, Group, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, TargetStates,
};
use crate::domain::capacity::{Reservation, ReservationInspection, WantedPlace};
use crate::domain::ec2::account_remedy;
use crate::domain::environment::{AwsAccount, CredentialsState, UNTRUSTED_CERTIFICATE};
use crate::domain::ids::{InstanceId, InstanceType, UpdateId};
use crate::domain::inspection::{Inspection, Snapshot};
use crate::domain::instance::{FENCE_TAG, Instance, InstanceState, TypeInfo};
use crate::ports::{CallClass, Done, Fleet, FleetError, Wanted};

/// The timeout for one call, including the SDK's retries (of reads only). EC2 responds within
/// a second or two. It must not exceed `EC2_CALL_TIMEOUT`, after which a worker assumes that a call has ended.
pub(super) const CALL_TIME: Duration = Duration::from_secs(10);
/// The connection timeout. It allows for two lost packets at a latency of a third of a second.
pub(super) const CONNECT_TIME: Duration = Duration::from_secs(3);
/// The states of an instance that is not being terminated.
const LIVE_INSTANCE_STATES: [&str; 4] = ["pending", "running", "stopping", "stopped"];

/// A client for the EC2 instances of one account and region.
///
/// The SDK retries reads. Mutating calls are sent once, because each retry needs its own recorded intent.
#[derive(Clone, Debug)]
pub struct Ec2Fleet {
    pub(super) clients: Arc<Ec2Clients>,
    own: OwnMachine,
    pub(super) configured_account: Option<String>,
}

impl Ec2Fleet {
    /// Resolves the region and creates a client. Credentials are fetched on the first call, such as
    /// [`check_credentials`](Self::check_credentials).
    ///
    /// # Errors
    /// Fails if the region is missing or invalid. The message includes the remedy.
    pub async fn connect(config: AwsConfig) -> Result<Self, FleetError> {
        Self::with_source(config, Box::new(|| aws_config::defaults(BehaviorVersion::latest()))).await
    }

    /// Like [`connect`](Self::connect), with a custom configuration loader.
    pub(super) async fn with_source(config: AwsConfig, source: Source) -> Result<Self, FleetError> {
        Ok(Self {
            clients: Arc::new(Ec2Clients::new(config, source).await?),
            own: OwnMachine::default(),
            configured_account: None,
        })
    }

    pub(super) fn client(&self) -> Client {
        self.services().ec2
    }

    pub(super) fn services(&self) -> Services {
        self.clients.services.clone()
    }

    /// Whether the EC2 endpoint is on loopback. If so, the instances are simulated and no worker runs on them.
    pub fn is_moved(&self) -> bool {
        self.clients.is_loopback
    }

    /// Sets the identity of the machine that this process runs on.
    pub fn running_on(self, own: OwnMachine) -> Self {
        Self { own, ..self }
    }

    /// Waits for the credentials, which can take longer than any call may. A later call reports a failure.
    pub async fn load_credentials(&self) {
        if let Err(error) = self.clients.signing.get().await {
            tracing::debug!(%error, "cannot load the AWS credentials");
        }
    }

    /// Checks with a dry run that the credentials may describe instances. This proves nothing about mutating calls.
    ///
    /// # Errors
    /// Fails like any call. Missing permissions or credentials give [`CallClass::Denied`] or
    /// [`CallClass::Unauthenticated`], with a remedy.
    pub async fn check_credentials(&self) -> Result<(), FleetError> {
        self.load_credentials().await;
        match self.client().describe_instances().dry_run(true).send().await {
            // EC2 reports a successful dry run as an error.
            Err(e) if e.code() != Some("DryRunOperation") => Err(from_sdk_error("DescribeInstances", e)),
            _ => {
                self.clients.note_success();
                Ok(())
            }
        }
    }

    /// All instances that match, page by page.
    async fn describe_matching(&self, ids: &[InstanceId], filters: Vec<Filter>) -> Result<Vec<Instance>, FleetError> {
        let ids = (!ids.is_empty()).then(|| ids.iter().map(|id| id.0.clone()).collect());
        let filters = (!filters.is_empty()).then_some(filters);
        let request = self.client().describe_instances().set_instance_ids(ids).set_filters(filters);
        let mut reservations = request.into_paginator().items().send();

        let mut instances = Vec::new();
        while let Some(reservation) = reservations.next().await {
            let reservation = match reservation {
                Ok(reservation) => reservation,
                Err(e) => {
                    let error = from_sdk_error("DescribeInstances", e);
                    // Rejected credentials are noticed only here, because instances are described before any other
                    // call.
                    self.clients.note_error(&error);
                    return Err(error);
                }
            };
            self.clients.note_success();
            self.check_owner(non_empty(&reservation.owner_id))?;

            for instance in reservation.instances() {
                instances.push(parse_instance(instance)?);
            }
        }
        Ok(instances)
    }

    /// Treats `IncorrectInstanceState` as success if the instance is already in the wanted state.
    async fn accept_if_already(
        &self,
        error: FleetError,
        id: &InstanceId,
        wanted: impl Fn(&Instance) -> bool,
    ) -> Result<Done, FleetError> {
        if error.class != CallClass::Wait {
            return Err(error);
        }

        match self.describe(std::slice::from_ref(id)).await {
            Ok(found) if found.iter().any(|i| i.id == *id && wanted(i)) => Ok(Done { request_id: error.request_id }),
            Ok(_) => Err(error),
            Err(describe_error) => {
                tracing::debug!(%describe_error, "cannot describe the instance after a refused call");
                Err(error)
            }
        }
    }
}

/// The configuration for mutating calls: a single attempt with the full timeout.
pub(super) fn single_attempt() -> aws_sdk_ec2::config::Builder {
    aws_sdk_ec2::Config::builder().retry_config(RetryConfig::disabled()).timeout_config(single_attempt_timeouts())
}

pub(super) fn single_attempt_timeouts() -> TimeoutConfig {
    TimeoutConfig::builder()
        .connect_timeout(CONNECT_TIME)
        .operation_attempt_timeout(CALL_TIME)
        .operation_timeout(CALL_TIME)
        .build()
}

pub(super) fn fence_tag(value: &str) -> Tag {
    Tag::builder().key(FENCE_TAG).value(value).build()
}

pub(super) fn filter(name: &str, values: impl IntoIterator<Item = impl AsRef<str>>) -> Filter {
    let values = values.into_iter().map(|v| literal(v.as_ref())).collect();
    Filter::builder().name(name).set_values(Some(values)).build()
}

/// One filter for each IP version among these addresses.
fn private_ip_filters(ips: &[IpAddr]) -> Vec<Filter> {
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = ips.iter().partition(|ip| ip.is_ipv4());

    let mut filters = Vec::new();
    if !v4.is_empty() {
        filters.push(filter("network-interface.addresses.private-ip-address", v4.iter().map(IpAddr::to_string)));
    }
    if !v6.is_empty() {
        filters.push(filter("network-interface.ipv6-addresses.ipv6-address", v6.iter().map(IpAddr::to_string)));
    }
    filters
}

/// Escapes the wildcards `*` and `?` in a filter value, which could otherwise match unrelated instances.
fn literal(value: &str) -> String {
    let mut escaped = String::new();
    for c in value.chars() {
        if matches!(c, '*' | '?' | '\\') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

pub(super) fn non_empty(value: &Option<String>) -> Option<String> {
    value.clone().filter(|v| !v.is_empty())
}

fn parse_instance(found: &aws_sdk_ec2::types::Instance) -> Result<Instance, FleetError> {
    let unreadable = |what: &str| fleet_error("DescribeInstances", "Unreadable", format!("an instance without {what}"));
    let id = non_empty(&found.instance_id).ok_or_else(|| unreadable("an id"))?;
    let instance_type = found.instance_type.as_ref().ok_or_else(|| unreadable(&format!("a type ({id})")))?;
    let tag = |key: &str| found.tags().iter().find(|t| t.key() == Some(key)).and_then(|t| non_empty(&t.value));
    let state = found.state.as_ref().and_then(|s| s.name.as_ref());

    Ok(Instance {
        id: InstanceId(id),
        instance_type: InstanceType(instance_type.as_str().to_owned()),
        state: state.map_or(InstanceState::Unrecognized, state_of),
        state_reason: found.state_reason.as_ref().and_then(|r| non_empty(&r.code)),
        transition_reason: non_empty(&found.state_transition_reason),
        private_ip: found.private_ip_address.as_ref().and_then(|ip| ip.parse().ok()),
        private_dns: non_empty(&found.private_dns_name),
        zone: found.placement.as_ref().and_then(|p| non_empty(&p.availability_zone)),
        name_tag: tag("Name"),
        root_device: found.root_device_type.as_ref().map(|d| d.as_str().to_owned()),
        lifecycle: found.instance_lifecycle.as_ref().map(|l| l.as_str().to_owned()),
        architecture: found.architecture.as_ref().map(|a| a.as_str().to_owned()),
        auto_scaling_group: tag("aws:autoscaling:groupName"),
        hibernation: found.hibernation_options.as_ref().and_then(|h| h.configured).unwrap_or(false),
        details: details::instance(found),
    })
}

pub(super) fn state_of(name: &InstanceStateName) -> InstanceState {
    match name.as_str() {
        "pending" => InstanceState::Pending,
        "running" => InstanceState::Running,
        "shutting-down" => InstanceState::ShuttingDown,
        "terminated" => InstanceState::Terminated,
        "stopping" => InstanceState::Stopping,
        "stopped" => InstanceState::Stopped,
        _ => InstanceState::Unrecognized,
    }
}

pub(super) fn fleet_error(call: &str, code: &str, message: impl Into<String>) -> FleetError {
    FleetError {
        call: call.to_owned(),
        class: classify(code),
        code: code.to_owned(),
        message: message.into(),
        request_id: None,
    }
}

/// Converts an SDK error. The code is EC2's error code if there is one, and otherwise describes the transport failure.
pub(super) fn from_sdk_error<E>(call: &str, error: SdkError<E>) -> FleetError
where
    E: Error + ProvideErrorMetadata + 'static,
{
    let request_id = error.request_id().map(str::to_owned);
    let error = match error.code() {
        Some(code) if !code.is_empty() => service_error(call, code, error.message().unwrap_or("no message")),
        _ => error_without_code(call, &error),
    };
    FleetError { request_id, ..error }
}

fn service_error(call: &str, code: &str, message: &str) -> FleetError {
    match classify(code) {
        CallClass::Denied | CallClass::Unauthenticated => {
            let remedy = account_remedy(code).unwrap_or("check the credentials, the role and its policy");
            fleet_error(call, code, format!("{message}; {remedy}"))
        }
        CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity | CallClass::Terminal => {
            fleet_error(call, code, message)
        }
    }
}

fn error_without_code<E: Error + 'static>(call: &str, error: &SdkError<E>) -> FleetError {
    if let Some(unavailable) = sources(error).find_map(|e| e.downcast_ref::<Unavailable>()) {
        return fleet_error(call, unavailable.code, unavailable.to_string());
    }

    let shown = chain(error);
    if is_timeout(error) {
        return fleet_error(call, "Timeout", shown);
    }
    if is_untrusted(&shown) {
        let message = format!("no trusted CA signed the certificate of the AWS endpoint; {SET_THE_BUNDLE}");
        return fleet_error(call, UNTRUSTED_CERTIFICATE, message);
    }
    // This happens, for example, when the region does not exist.
    if shown.contains("dns error") {
        let message = format!("cannot resolve the EC2 endpoint; check the region and this machine's DNS: {shown}");
        return fleet_error(call, "Unreachable", message);
    }

    let status = error.raw_response().map(|response| response.status().as_u16());
    let code = match (error, status) {
        // A server error may be temporary.
        (_, Some(500..)) => "ServiceUnavailable",
        (_, Some(401 | 403)) => "AccessDenied",
        (SdkError::ServiceError(_), _) => "NoCode",
        (SdkError::ResponseError(_), _) => "Unreadable",
        (SdkError::ConstructionFailure(_), _) => "NotSent",
        _ => "Unreachable",
    };
    fleet_error(call, code, shown)
}

pub(super) fn sources<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let texts: Vec<String> = sources(error).map(ToString::to_string).collect();
    texts.join(": ")
}

fn is_timeout<E: Error + 'static>(error: &SdkError<E>) -> bool {
    matches!(error, SdkError::TimeoutError(_)) || matches!(error, SdkError::DispatchFailure(d) if d.is_timeout())
}

impl Ec2Fleet {
    /// The instances that match any of these filters, except those that are being terminated.
    async fn matching_any(&self, filters: Vec<Filter>) -> Result<Vec<Instance>, FleetError> {
        let live_states = filter("instance-state-name", LIVE_INSTANCE_STATES);
        let mut found: Vec<Instance> = Vec::new();
        // EC2 combines the filters of one call with AND. These are alternatives, so each needs its own call.
        for alternative in filters {
            for instance in self.describe_matching(&[], vec![alternative, live_states.clone()]).await? {
                if !found.iter().any(|earlier| earlier.id == instance.id) {
                    found.push(instance);
                }
            }
        }

        if found.is_empty() {
            self.confirm_account().await?;
        }
        found.retain(|i| !matches!(i.state, InstanceState::ShuttingDown | InstanceState::Terminated));
        Ok(found)
    }
}

#[async_trait]
impl Fleet for Ec2Fleet {
    fn own_instance(&self) -> Option<&InstanceId> {
        self.own.instance.as_ref()
    }

    fn runs_on_some_instance(&self) -> bool {
        self.own.is_of_ec2
    }

    fn region(&self) -> Option<&str> {
        Some(self.clients.region())
    }

    fn account(&self) -> AwsAccount {
        AwsAccount { configured: self.configured_account.clone(), found: self.clients.account.borrow().clone() }
    }

    fn credentials_state(&self) -> CredentialsState {
        self.clients.credentials_state()
    }

    fn aws_time(&self) -> Option<jiff::Timestamp> {
        self.clients.clock.now()
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        // Without ids, EC2 would describe every instance.
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let found = match self.describe_matching(ids, Vec::new()).await {
            // A single unknown id fails the whole call. Retry with the ids in a filter, where an unknown id just
            // matches nothing.
            Err(e) if e.code == "InvalidInstanceID.NotFound" => {
                self.describe_matching(&[], vec![filter("instance-id", ids.iter().map(InstanceId::as_str))]).await?
            }
            other => other?,
        };

        if found.is_empty() {
            self.look_up_account().await?;
        }
        Ok(found)
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let filters: Vec<Filter> = match wanted {
            Wanted::PrivateIps(ips) => private_ip_filters(ips),
            Wanted::PrivateDns(names) if names.is_empty() => Vec::new(),
            Wanted::PrivateDns(names) => vec![filter("private-dns-name", names)],
            Wanted::Tag { values, .. } if values.is_empty() => Vec::new(),
            Wanted::Tag { key, values } if *values == ["*"] => vec![filter("tag-key", [key])],
            Wanted::Tag { key, values } => vec![filter(&format!("tag:{key}"), values)],
        };
        self.matching_any(filters).await
    }

    async fn find_by_public_ip(&self, ip: Ipv4Addr) -> Result<Vec<Instance>, FleetError> {
        // The first filter covers only the primary interface, and the second only Elastic IP addresses.
        let names = ["ip-address", "network-interface.association.public-ip"];
        self.matching_any(names.map(|name| filter(name, [ip.to_string()])).to_vec()).await
    }

    async fn client_tokens(&self, ids: &[InstanceId]) -> Result<BTreeMap<InstanceId, String>, FleetError> {
        let mut tokens = BTreeMap::new();
        // Without ids, EC2 would describe every instance.
        if ids.is_empty() {
            return Ok(tokens);
        }

        let request =
            self.client().describe_instances().set_instance_ids(Some(ids.iter().map(|id| id.0.clone()).collect()));
        let mut reservations = request.into_paginator().items().send();
        while let Some(reservation) = reservations.next().await {
            let reservation = reservation.map_err(|e| from_sdk_error("DescribeInstances", e))?;
            for instance in reservation.instances() {
                if let Some(id) = non_empty(&instance.instance_id)
                    && let Some(token) = non_empty(&instance.client_token)
                {
                    tokens.insert(InstanceId(id), token);
                }
            }
        }
        Ok(tokens)
    }

    async fn type_info(&self, instance_type: &InstanceType) -> Result<Option<TypeInfo>, FleetError> {
        let wanted = aws_sdk_ec2::types::InstanceType::from(instance_type.as_str());
        let described = match self.client().describe_instance_types().instance_types(wanted).send().await {
            Ok(described) => described,
            Err(e) if e.code() == Some("InvalidInstanceType") => return Ok(None),
            Err(e) => return Err(from_sdk_error("DescribeInstanceTypes", e)),
        };
        let named = |t: &&aws_sdk_ec2::types::InstanceTypeInfo| {
            t.instance_type.as_ref().is_some_and(|t| t.as_str() == instance_type.as_str())
        };
        let Some(info) = described.instance_types().iter().find(named) else { return Ok(None) };
        let architectures = info.processor_info.as_ref().map(|p| p.supported_architectures()).unwrap_or_default();

        let mut offerings = self
            .client()
            .describe_instance_type_offerings()
            .location_type(LocationType::AvailabilityZone)
            .filters(filter("instance-type", [instance_type.as_str()]))
            .into_paginator()
            .items()
            .send();
        let mut zones = std::collections::BTreeSet::new();
        while let Some(offering) = offerings.next().await {
            let offering = offering.map_err(|e| from_sdk_error("DescribeInstanceTypeOfferings", e))?;
            if let Some(zone) = non_empty(&offering.location) {
                zones.insert(zone);
            }
        }

        Ok(Some(TypeInfo {
            instance_type: instance_type.clone(),
            architectures: architectures.iter().map(|a| a.as_str().to_owned()).collect(),
            zones: zones.into_iter().collect(),
            details: details::of_type(info),
        }))
    }

    async fn inspect(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        self.inspect_instances(instances).await
    }

    async fn stop(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let request = self.client().stop_instances().instance_ids(id.as_str());
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => {
                let stopped = |i: &Instance| matches!(i.state, InstanceState::Stopping | InstanceState::Stopped);
                self.accept_if_already(from_sdk_error("StopInstances", e), id, stopped).await
            }
        }
    }

    async fn modify_type(&self, id: &InstanceId, to: &InstanceType) -> Result<Done, FleetError> {
        let value = AttributeValue::builder().value(to.as_str()).build();
        let request = self.client().modify_instance_attribute().instance_id(id.as_str()).instance_type(value);
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => {
                self.accept_if_already(from_sdk_error("ModifyInstanceAttribute", e), id, |i| i.instance_type == *to)
                    .await
            }
        }
    }

    async fn start(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let request = self.client().start_instances().instance_ids(id.as_str());
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => {
                let started = |i: &Instance| matches!(i.state, InstanceState::Pending | InstanceState::Running);
                self.accept_if_already(from_sdk_error("StartInstances", e), id, started).await
            }
        }
    }

    async fn reboot(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let request = self.client().reboot_instances().instance_ids(id.as_str());
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(from_sdk_error("RebootInstances", e)),
        }
    }

    async fn tag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        let request = self.client().create_tags().resources(id.as_str()).tags(fence_tag(value));
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(from_sdk_error("CreateTags", e)),
        }
    }

    async fn untag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        // Passing the value ensures that another update's tag is not deleted.
        let request = self.client().delete_tags().resources(id.as_str()).tags(fence_tag(value));
        match request.customize().config_override(single_attempt()).send().await {
            Ok(done) => Ok(Done { request_id: done.request_id().map(str::to_owned) }),
            Err(e) => Err(from_sdk_error("DeleteTags", e)),
        }
    }

    async fn inspect_reservations(&self, places: &[WantedPlace]) -> Result<Option<ReservationInspection>, FleetError> {
        self.dry_run_reservations(places).await.map(Some)
    }

    async fn reserve(&self, place: &WantedPlace) -> Result<Done, FleetError> {
        self.create_reservation_for(place).await
    }

    async fn reserved(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        self.confirm_account().await?;
        self.reserved_for(update).await
    }

    async fn cancel_reservation(&self, id: &str) -> Result<Done, FleetError> {
        self.cancel_reserved(id).await
    }

    async fn describe_group(&self, group: &str) -> Result<Option<Group>, FleetError> {
        self.confirm_account().await?;
        self.read_group(group).await
    }

    async fn suspend_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.confirm_account().await?;
        self.suspend(group, processes).await
    }

    async fn resume_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.confirm_account().await?;
        self.resume(group, processes).await
    }

    async fn instance_refreshes(&self, group: &str) -> Result<Vec<InstanceRefresh>, FleetError> {
        self.read_refreshes(group).await
    }

    async fn scheduled_actions(&self, group: &str) -> Result<Vec<ScheduledAction>, FleetError> {
        self.read_scheduled_actions(group).await
    }

    async fn launch_type(&self, source: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        self.read_launch_type(source).await
    }

    async fn target_states(&self, balancer: &LoadBalancer) -> Result<TargetStates, FleetError> {
        self.read_target_states(balancer).await
    }

    async fn status_checks(&self, ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        self.read_status_checks(ids).await
    }

    async fn attached_volumes(&self, ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        self.read_attached_volumes(ids).await
    }

    async fn snapshots(&self, volumes: &[String]) -> Result<Vec<Snapshot>, FleetError> {
        self.read_snapshots(volumes).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_values_are_escaped() {
        assert_eq!(literal("esdb-*?\\x"), r"esdb-\*\?\\x");
        assert_eq!(literal("10.0.0.1"), "10.0.0.1");
    }
}
