//! The certificates of a secure cluster: a private CA and one certificate per node. They are generated at startup, and
//! the keys are never written to disk.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

/// The common name of every node certificate. The server requires a single name for the whole cluster
/// (`CertificateReservedNodeCommonName`).
const NODE_COMMON_NAME: &str = "eventstoredb-node";
/// The ALPN protocols, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The certificates of a cluster.
#[derive(Clone)]
pub struct Certificates {
    ca_pem: String,
    acceptors: Vec<TlsAcceptor>,
    /// Renewed certificates, which each node uses from its next start.
    renewed: Arc<Mutex<Vec<TlsAcceptor>>>,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Certificates").field("nodes", &self.acceptors.len()).finish_non_exhaustive()
    }
}

impl Certificates {
    /// Generates a CA, and one certificate per node for that node's IP addresses and DNS names.
    ///
    /// # Errors
    /// A name is not valid in a certificate.
    pub fn make(names: &[Vec<String>]) -> io::Result<Certificates> {
        let ca_key = KeyPair::generate().map_err(failed("cannot generate the simulated CA's key"))?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Simulated EventStoreDB CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let ca = params.self_signed(&ca_key).map_err(failed("cannot create the simulated CA"))?;
        let issuer = Issuer::new(params, ca_key);

        let acceptors = names.iter().map(|names| node_acceptor(names, &issuer)).collect::<io::Result<_>>()?;
        Ok(Certificates { ca_pem: ca.pem(), acceptors, renewed: Arc::default() })
    }

    /// Replaces the node certificates with those of `with`. Each node switches when its process next starts.
    pub fn renew(&self, with: &Certificates) {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&with.acceptors);
    }

    /// Returns the certificate names for a node that advertises `host` and listens on `ip`.
    pub fn names(host: &str, ip: IpAddr) -> Vec<String> {
        let mut names = vec![host.to_owned()];
        if host != ip.to_string() {
            names.push(ip.to_string());
        }
        names
    }

    /// The CA's certificate, PEM.
    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    /// Returns the TLS acceptor of node `n`.
    pub(super) fn acceptor(&self, n: usize) -> io::Result<TlsAcceptor> {
        let missing =
            || io::Error::other(format!("expected a certificate for node {n}, found {}", self.acceptors.len()));
        let renewed = self.renewed.lock().unwrap_or_else(PoisonError::into_inner);
        renewed.get(n).or(self.acceptors.get(n)).cloned().ok_or_else(missing)
    }
}

/// Generates a node's key and its certificate for these names, and configures TLS with them.
fn node_acceptor(names: &[String], issuer: &Issuer<'_, KeyPair>) -> io::Result<TlsAcceptor> {
    let key = KeyPair::generate().map_err(failed("cannot generate a node's key"))?;
    let mut params = CertificateParams::new(names).map_err(failed("invalid name for a node's certificate"))?;
    params.distinguished_name.push(DnType::CommonName, NODE_COMMON_NAME);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    // The nodes of a real cluster also connect to each other as clients.
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    let certificate = params.signed_by(&key, issuer).map_err(failed("cannot sign a node's certificate"))?;

    let chain = vec![CertificateDer::from(certificate)];
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    // Use a separate crypto provider, because the client library installs the process-wide one.
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|error| io::Error::other(format!("cannot configure TLS for a node: {error}")))?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Returns a conversion to an I/O error that starts with `what`.
fn failed(what: &'static str) -> impl FnOnce(rcgen::Error) -> io::Error {
    move |error| io::Error::other(format!("{what}: {error}"))
}
