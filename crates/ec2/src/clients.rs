//! Creates and renews the SDK client. A client reads the profile only once, so rotated credentials need a new client.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_config::timeout::TimeoutConfig;
use aws_config::{ConfigLoader, Region};
use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::SharedCredentialsProvider;
use tokio::time::Instant;

use super::AwsConfig;
use super::fleet::{CALL_TIME, CONNECT_TIME, ours};
use super::profile::ProfileCredentials;
use super::region;
use crate::ports::{CallClass, FleetError};

/// The timeout for one read attempt. EC2 responds within a second or two, and two timeouts fit into [`CALL_TIME`].
const READ_TRY_TIME: Duration = Duration::from_secs(4);
/// The SDK's maximum attempts for a read. They cover brief failures. After a longer one, the worker polls again.
const READ_TRIES: u32 = 3;
/// The SDK's initial backoff between read attempts, which doubles and has jitter.
const READ_RETRY_AFTER: Duration = Duration::from_millis(200);
/// The minimum interval between client renewals, because rejected credentials are rarely replaced immediately.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// The environment variable that overrides the endpoint for EC2 only.
const ENDPOINT_OF_EC2: &str = "AWS_ENDPOINT_URL_EC2";

/// Creates the loader for credentials and for any setting that is not configured explicitly.
pub(super) type Source = Box<dyn Fn() -> ConfigLoader + Send + Sync>;

/// The current client, and the settings from which the next one is created.
pub(super) struct Ec2Clients {
    config: AwsConfig,
    source: Source,
    /// Whether the EC2 endpoint is on loopback.
    pub(super) is_loopback: bool,
    current: Mutex<CurrentClient>,
}

/// A client for each AWS service. They share their credentials.
#[derive(Clone)]
pub(super) struct Services {
    pub ec2: Client,
    pub auto_scaling: aws_sdk_autoscaling::Client,
    pub target_groups: aws_sdk_elasticloadbalancingv2::Client,
    pub classic_load_balancers: aws_sdk_elasticloadbalancing::Client,
}

struct CurrentClient {
    services: Services,
    /// Whether EC2 rejected this client's credentials.
    refused: bool,
    /// When this client replaced the previous one.
    renewed: Option<Instant>,
}

impl Ec2Clients {
    /// Creates the first client.
    ///
    /// # Errors
    /// Fails if the region is missing or invalid. The message includes the remedy.
    pub(super) async fn new(mut config: AwsConfig, source: Source) -> Result<Self, FleetError> {
        let shared = load(&config, &source).await;
        let Some(region) = shared.region() else {
            return Err(ours(
                "LoadConfiguration",
                "NoRegion",
                "no AWS region is configured, and the metadata service did not provide one; set it in the cluster's `aws` section, in AWS_REGION or in \
                 the profile",
            ));
        };
        let endpoint = ec2_endpoint(&config, &shared);
        // A custom endpoint may use any region name.
        if endpoint.is_none() && !region::is_region_code(region.as_ref()) {
            let place =
                if config.region.is_some() { "the cluster's `aws` section" } else { "AWS_REGION or the profile" };
            return Err(ours("LoadConfiguration", "BadRegion", region::refusal(region.as_ref(), place)));
        }
        let is_loopback = endpoint.as_deref().is_some_and(is_this_machine);
        // Pin the region, so that renewed clients do not resolve it again.
        config.region = Some(region.to_string());
        let services = services(&config, shared).await;
        Ok(Self {
            config,
            source,
            is_loopback,
            current: Mutex::new(CurrentClient { services, refused: false, renewed: None }),
        })
    }

    /// The resolved region.
    pub(super) fn region(&self) -> Option<&str> {
        self.config.region.as_deref()
    }

    fn current(&self) -> MutexGuard<'_, CurrentClient> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The client in use.
    pub(super) fn get(&self) -> Client {
        self.services().ec2
    }

    /// The clients in use, for all services.
    pub(super) fn services(&self) -> Services {
        self.current().services.clone()
    }

    /// Returns the current client, first recreating it from the profile if its credentials were rejected and a renewal
    /// is due.
    pub(super) async fn renewed(&self) -> Client {
        let is_due = {
            let mut current = self.current();
            let is_due = current.refused && current.renewed.is_none_or(|at| at.elapsed() >= MIN_RENEWAL_INTERVAL);
            if is_due {
                (current.refused, current.renewed) = (false, Some(Instant::now()));
            }
            is_due
        };
        if is_due {
            tracing::info!("recreating the EC2 client because its credentials were rejected");
            let renewed = services(&self.config, load(&self.config, &self.source).await).await;
            self.current().services = renewed;
        }
        self.get()
    }

    /// Marks the client for renewal if the error shows that its credentials were rejected.
    pub(super) fn note_error(&self, error: &FleetError) {
        if error.class == CallClass::Unauthenticated {
            self.current().refused = true;
        }
    }
}

impl fmt::Debug for Ec2Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").field("config", &self.config).finish_non_exhaustive()
    }
}

pub(super) async fn load(config: &AwsConfig, source: &Source) -> aws_config::SdkConfig {
    let time_outs = TimeoutConfig::builder()
        .connect_timeout(CONNECT_TIME)
        .operation_attempt_timeout(READ_TRY_TIME)
        .operation_timeout(CALL_TIME)
        .build();
    let retries = RetryConfig::standard().with_max_attempts(READ_TRIES).with_initial_backoff(READ_RETRY_AFTER);
    let mut loader = source().retry_config(retries.clone()).timeout_config(time_outs.clone());
    if let Some(region) = &config.region {
        loader = loader.region(Region::new(region.clone()));
    }
    let Some(profile) = &config.profile else { return loader.load().await };
    if config.region.is_none() {
        let own = ProfileFileRegionProvider::builder().profile_name(profile).build();
        loader = loader.region(RegionProviderChain::first_try(own).or_default_provider());
    }
    let shared = loader.profile_name(profile).load().await;
    let of_provider = ProviderConfig::without_region()
        .with_region(shared.region().cloned())
        .with_retry_config(retries)
        .with_timeout_config(time_outs);
    let credentials = ProfileCredentials::new(profile, &of_provider, shared.credentials_provider()).await;
    shared.into_builder().credentials_provider(SharedCredentialsProvider::new(credentials)).build()
}

/// The URL that replaces EC2's regional endpoint, if there is one.
fn ec2_endpoint(config: &AwsConfig, shared: &aws_config::SdkConfig) -> Option<String> {
    let named = config.endpoint.clone().or_else(|| std::env::var(ENDPOINT_OF_EC2).ok().filter(|url| !url.is_empty()));
    named.or_else(|| shared.endpoint_url().map(str::to_owned))
}

async fn services(config: &AwsConfig, mut shared: aws_config::SdkConfig) -> Services {
    if let Some(role) = &config.role_arn {
        let provider = AssumeRoleProvider::builder(role).configure(&shared).session_name("esdb-rollout").build().await;
        shared = shared.into_builder().credentials_provider(SharedCredentialsProvider::new(provider)).build();
    }
    let mut builder = aws_sdk_ec2::config::Builder::from(&shared);
    if let Some(endpoint) = &config.endpoint {
        builder = builder.endpoint_url(endpoint);
    }
    let ec2 = Client::from_conf(builder.build());
    // If the instances are simulated, so are their groups. The calls must not reach a real group with the same name.
    if let Some(simulator) = ec2_endpoint(config, &shared).filter(|url| is_this_machine(url)) {
        shared = shared.into_builder().endpoint_url(simulator).build();
    }
    Services {
        ec2,
        auto_scaling: aws_sdk_autoscaling::Client::new(&shared),
        target_groups: aws_sdk_elasticloadbalancingv2::Client::new(&shared),
        classic_load_balancers: aws_sdk_elasticloadbalancing::Client::new(&shared),
    }
}

/// Whether a URL points to loopback, where a simulator listens. Any other host may be real AWS, because each partition
/// has its own domain and users add proxies and private names.
pub(super) fn is_this_machine(url: &str) -> bool {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => authority.split(':').next(),
    };
    let host = host.unwrap_or_default();
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
