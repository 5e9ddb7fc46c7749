//! `AWS_CA_BUNDLE` and a profile's `ca_bundle`, which the SDK ignores. As in the AWS CLI, the variable takes precedence,
//! and the file replaces the system's CAs.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use aws_sdk_ec2::config::SharedHttpClient;
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, ConnectorBuilder};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::fleet::fleet_error;
use super::{AwsConfig, profile};
use crate::ports::FleetError;

const VARIABLE: &str = "AWS_CA_BUNDLE";

/// A bundle of all public CAs is about 250 kB.
const MAX_BYTES: u64 = 4 << 20;

pub(super) const SET_THE_BUNDLE: &str =
    "if a proxy inspects TLS, set AWS_CA_BUNDLE, or ca_bundle in the AWS profile, to a PEM file with its CA";

/// Whether an error chain says that no trusted CA signed the certificate. The SDK exposes only the text.
pub(super) fn is_untrusted(error: &str) -> bool {
    ["UnknownIssuer", "BadSignature"].iter().any(|why| error.contains(&format!("invalid peer certificate: {why}")))
}

/// The client that trusts the bundle, if one is set. It uses a proxy as the SDK's default client does.
pub(super) async fn http_client(config: &AwsConfig) -> Result<Option<SharedHttpClient>, FleetError> {
    let (setting, path) = match std::env::var_os(VARIABLE).filter(|path| !path.is_empty()) {
        Some(path) => (VARIABLE, Some(PathBuf::from(path))),
        None => ("the AWS profile's ca_bundle", profile::ca_bundle(config.profile.as_deref()).await),
    };
    let Some(path) = path.map(expand_home) else { return Ok(None) };

    let context = read(&path).map_err(|why| {
        fleet_error(
            "LoadConfiguration",
            "BadCaBundle",
            format!("cannot use {}, which {setting} names: {why}", path.display()),
        )
    })?;

    Ok(Some(Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = ConnectorBuilder::default().tls_provider(Provider::Rustls(CryptoMode::AwsLc));
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.proxy_config(ProxyConfig::from_env()).tls_context(context.clone()).build()
    })))
}

/// Replaces a leading `~` with the home directory, as the AWS CLI does.
fn expand_home(path: PathBuf) -> PathBuf {
    if let Ok(rest) = path.strip_prefix("~")
        && let Some(home) = std::env::home_dir()
    {
        return home.join(rest);
    }
    path
}

/// The SDK panics on a certificate that it cannot parse. A system's bundle often has a few, so those are left out.
fn read(path: &Path) -> Result<TlsContext, String> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes)).map_err(|e| e.to_string())?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(format!("it is larger than {} MiB", MAX_BYTES >> 20));
    }

    let is_usable = |block: &&str| {
        CertificateDer::from_pem_slice(block.as_bytes()).is_ok_and(|der| RootCertStore::empty().add(der).is_ok())
    };
    let text = String::from_utf8_lossy(&bytes);
    let blocks = text.trim_start_matches('\u{feff}').split_inclusive("-----END CERTIFICATE-----");
    let usable: Vec<&str> = blocks.filter(is_usable).collect();
    if usable.is_empty() && text.contains("-----BEGIN CERTIFICATE-----") {
        return Err("it has no certificate that can be parsed; it may be truncated, so export it again".into());
    }
    if usable.is_empty() {
        return Err("it has no certificate in PEM form (-----BEGIN CERTIFICATE-----)".into());
    }

    let roots = usable.into_iter().fold(TrustStore::empty(), TrustStore::with_pem_certificate);
    TlsContext::builder().with_trust_store(roots).build().map_err(|error| error.to_string())
}
