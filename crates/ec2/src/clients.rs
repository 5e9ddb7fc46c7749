//! Creates the SDK's clients and connects them to their credentials.

use std::sync::Arc;
use std::time::Duration;

use aws_config::identity::IdentityCache;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_config::timeout::TimeoutConfig;
use aws_config::{AppName, ConfigLoader, Region};
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::SharedCredentialsProvider;
use jiff::Timestamp;
use tokio::sync::watch;
use url::{Host, Url};

use super::AwsConfig;
use super::credentials::CredentialsCache;
use super::credentials_error::{CORRECT_THE_FILE, LIST_PROFILES, Unavailable, undefined_profile};
use super::date_header::DateHeader;
use super::fleet::{CALL_TIME, CONNECT_TIME, fleet_error};
use super::profile::{self, ProfileCredentials};
use super::{ca_bundle, region};
use crate::domain::environment::UNTRUSTED_CERTIFICATE;
use crate::ports::{CallClass, FleetError, ServerClock};

/// The timeout for one read attempt. EC2 responds within a second or two, and two timeouts fit into [`CALL_TIME`].
const READ_TRY_TIME: Duration = Duration::from_secs(4);
/// The SDK's maximum attempts for a read. They cover brief failures. After a longer one, the worker polls again.
const READ_TRIES: u32 = 3;
/// The SDK's initial backoff between read attempts, which doubles and has jitter.
const READ_RETRY_AFTER: Duration = Duration::from_millis(200);
/// The lifetime of the credentials of `role_arn`. Every role allows it.
pub(super) const ROLE_SESSION: Duration = Duration::from_hours(1);
/// CloudTrail shows it as `app/esdb-rollout` in the user agent.
const APP_NAME: &str = "esdb-rollout";
/// The environment variable that overrides the endpoint for EC2 only.
const ENDPOINT_OF_EC2: &str = "AWS_ENDPOINT_URL_EC2";

/// Creates the loader for credentials and for any setting that is not configured explicitly.
pub(super) type Source = Box<dyn Fn() -> ConfigLoader + Send + Sync>;

/// The clients of one account and region.
#[derive(Debug)]
pub(super) struct Ec2Clients {
    region: String,
    /// Whether the EC2 endpoint is on loopback.
    pub(super) is_loopback: bool,
    pub(super) services: Services,
    /// The credentials from the environment, the profile or the instance.
    pub(super) own: CredentialsCache,
    /// The credentials that sign the calls: those of `role_arn`, or else the same.
    pub(super) signing: CredentialsCache,
    pub(super) assumes_a_role: bool,
    /// The owner of the instances that EC2 described last.
    pub(super) account: watch::Sender<Option<String>>,
    pub(super) clock: ServerClock,
    /// When EC2 last accepted a call, by its own clock.
    pub(super) accepted_at: watch::Sender<Option<Timestamp>>,
}

/// A client for each AWS service. They share their credentials.
#[derive(Clone, Debug)]
pub(super) struct Services {
    pub ec2: Client,
    pub auto_scaling: aws_sdk_autoscaling::Client,
    pub target_groups: aws_sdk_elasticloadbalancingv2::Client,
    pub classic_load_balancers: aws_sdk_elasticloadbalancing::Client,
}

impl Ec2Clients {
    /// Creates the clients, without loading credentials.
    ///
    /// # Errors
    /// Fails if the region is missing or invalid, or the CA bundle is unusable. The message includes the remedy.
    pub(super) async fn new(mut config: AwsConfig, source: Source) -> Result<Self, FleetError> {
        let source = with_ca_bundle(&config, source).await?;
        let shared = with_app_name(load(&config, &source).await);

        let Some(region) = shared.region() else { return Err(why_no_region(&config).await) };
        // In a profile, indented lines become part of the preceding value. They may have secrets, so none is quoted.
        if config.region.is_none() && region.as_ref().trim().contains('\n') {
            let message = "the AWS region continues on a second line; in AWS's configuration files, remove the \
                indentation of the lines after `region`";
            return Err(fleet_error("LoadConfiguration", "BadRegion", message));
        }

        let endpoint = ec2_endpoint(&config, &shared);
        // A custom endpoint may use any region name.
        if endpoint.is_none() && !region::is_region_code(region.as_ref()) {
            let place =
                if config.region.is_some() { "the cluster's `aws` section" } else { "AWS_REGION or the profile" };
            return Err(fleet_error("LoadConfiguration", "BadRegion", region::refusal(region.as_ref(), place)));
        }
        let is_loopback = endpoint.as_deref().is_some_and(is_this_machine);

        // Pin the region, so that loading the credentials does not resolve it again.
        let region = region.to_string();
        config.region = Some(region.clone());
        let own = own_credentials(config.clone(), source);
        let signing = match &config.role_arn {
            Some(role) => role_credentials(role.clone(), &shared, &own),
            None => own.clone(),
        };

        let shared = shared
            .into_builder()
            .credentials_provider(SharedCredentialsProvider::new(signing.clone()))
            .identity_cache(IdentityCache::no_cache())
            .build();
        let clock = ServerClock::default();
        Ok(Self {
            region,
            is_loopback,
            services: services(&config, shared, &clock),
            own,
            signing,
            assumes_a_role: config.role_arn.is_some(),
            account: watch::Sender::default(),
            clock,
            accepted_at: watch::Sender::default(),
        })
    }

    /// The resolved region.
    pub(super) fn region(&self) -> &str {
        &self.region
    }

    pub(super) fn note_success(&self) {
        self.accepted_at.send_replace(self.clock.now());
    }

    /// Discards the credentials if the error shows that they were rejected.
    pub(super) fn note_error(&self, error: &FleetError) {
        if error.class == CallClass::Unauthenticated && error.code != UNTRUSTED_CERTIFICATE {
            self.own.discard();
            self.signing.discard();
        }
    }
}

async fn why_no_region(config: &AwsConfig) -> FleetError {
    if let Some(cause) = profile::load_error().await {
        let error = fleet_error("LoadConfiguration", "BadProfile", format!("{cause}; {CORRECT_THE_FILE}"));
        // Like the two errors below, whose class determines the exit code.
        return FleetError { class: CallClass::Unauthenticated, ..error };
    }
    if let Some(name) = profile::name_if_undefined(config.profile.as_deref()).await {
        let message = format!("{}; {LIST_PROFILES}", undefined_profile(&name));
        return fleet_error("LoadConfiguration", "NoCredentials", message);
    }

    let message = "no AWS region is configured, and the metadata service did not provide one; set it in the cluster's \
        `aws` section, in AWS_REGION or in the profile";
    fleet_error("LoadConfiguration", "NoRegion", message)
}

/// Makes every client trust the CA bundle, including those that fetch credentials.
pub(super) async fn with_ca_bundle(config: &AwsConfig, source: Source) -> Result<Source, FleetError> {
    Ok(match ca_bundle::http_client(config).await? {
        Some(client) => Box::new(move || source().http_client(client.clone())),
        None => source,
    })
}

/// Each load creates a new provider, because a provider reads the profile only once.
pub(super) fn own_credentials(config: AwsConfig, source: Source) -> CredentialsCache {
    let settings = Arc::new((config, source));
    CredentialsCache::new(move || {
        let settings = settings.clone();
        async move {
            let (config, source) = &*settings;
            let loaded = match load(config, source).await.credentials_provider() {
                Some(provider) => provider.provide_credentials().await,
                None => Err(CredentialsError::not_loaded_no_source()),
            };
            match loaded {
                Ok(credentials) => Ok(credentials),
                Err(error) => match profile::load_error().await {
                    Some(cause) => Err(Unavailable::unreadable_profiles(cause)),
                    None => Err(Unavailable::of(&error, profile::in_use(config).await)),
                },
            }
        }
    })
}

fn role_credentials(role: String, shared: &aws_config::SdkConfig, own: &CredentialsCache) -> CredentialsCache {
    let shared = shared.clone();
    let own = own.clone();
    CredentialsCache::new(move || {
        // The SDK's cache would keep the first credentials that assumed the role, even after they were discarded.
        let shared = shared.to_builder().identity_cache(IdentityCache::no_cache()).build();
        let role = AssumeRoleProvider::builder(&role).configure(&shared);
        let own = own.clone();
        async move {
            let role = role.session_name("esdb-rollout").session_length(ROLE_SESSION);
            let own_credentials = own.get().await?;
            let provider = role.build_from_provider(own_credentials).await;
            provider.provide_credentials().await.map_err(|error| Unavailable::of(&error, None))
        }
    })
}

async fn load(config: &AwsConfig, source: &Source) -> aws_config::SdkConfig {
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
        let profile_region = ProfileFileRegionProvider::builder().profile_name(profile).build();
        loader = loader.region(RegionProviderChain::first_try(profile_region).or_default_provider());
    }
    let shared = loader.profile_name(profile).load().await;

    let mut of_provider = ProviderConfig::without_region()
        .with_region(shared.region().cloned())
        .with_retry_config(retries)
        .with_timeout_config(time_outs);
    if let Some(client) = shared.http_client() {
        of_provider = of_provider.with_http_client(client);
    }
    let credentials = ProfileCredentials::new(profile, &of_provider, shared.credentials_provider()).await;
    shared.into_builder().credentials_provider(SharedCredentialsProvider::new(credentials)).build()
}

/// Names this program in the user agent, unless `AWS_SDK_UA_APP_ID` or the profile has set another name.
fn with_app_name(shared: aws_config::SdkConfig) -> aws_config::SdkConfig {
    if shared.app_name().is_some() {
        return shared;
    }
    shared.into_builder().app_name(AppName::new(APP_NAME).expect("a valid name")).build()
}

/// The URL that replaces EC2's regional endpoint, if there is one.
fn ec2_endpoint(config: &AwsConfig, shared: &aws_config::SdkConfig) -> Option<String> {
    if let Some(url) = &config.endpoint {
        return Some(url.clone());
    }
    if let Ok(url) = std::env::var(ENDPOINT_OF_EC2)
        && !url.is_empty()
    {
        return Some(url);
    }
    shared.endpoint_url().map(str::to_owned)
}

fn services(config: &AwsConfig, mut shared: aws_config::SdkConfig, clock: &ServerClock) -> Services {
    let mut builder = aws_sdk_ec2::config::Builder::from(&shared).interceptor(DateHeader(clock.clone()));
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
    let Ok(url) = Url::parse(url) else { return false };
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        None => false,
    }
}
