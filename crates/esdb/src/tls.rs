//! Loads and validates root certificates before any client is created, because the `eventstore` crate panics on a file
//! that it cannot read or parse.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::config::{ClientConfigError, chain};

/// The size limit for a CA file. A bundle of all public CAs is about 250 kB.
const MAX_CA_FILE_BYTES: u64 = 4 << 20;

/// The root certificates against which a server's certificate is verified.
#[derive(Clone, Debug)]
pub(super) enum Roots {
    /// Only the certificates from a CA file.
    File(Vec<reqwest::Certificate>),
    /// The system's certificates.
    Native,
}

impl Roots {
    /// The file's certificates if one is given, else the system's.
    pub(super) fn load(ca_file: Option<&Path>) -> Result<Self, ClientConfigError> {
        ca_file.map_or(Ok(Roots::Native), |path| read(path).map(Roots::File))
    }

    /// Configures a client builder to trust these roots.
    pub(super) fn apply(&self, builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
        match self {
            Roots::File(certificates) => certificates
                .iter()
                .cloned()
                .fold(builder.tls_built_in_root_certs(false), reqwest::ClientBuilder::add_root_certificate),
            Roots::Native => builder,
        }
    }
}

fn read(path: &Path) -> Result<Vec<reqwest::Certificate>, ClientConfigError> {
    let shown = path.display().to_string();
    let bad = |found: String, remedy: &str| {
        ClientConfigError::new(format!("the CA file {shown}"), "a readable file of PEM certificates", found, remedy)
    };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_CA_FILE_BYTES + 1).read_to_end(&mut bytes)).map_err(|e| match e
        .kind()
    {
        std::io::ErrorKind::NotFound => bad("no such file".into(), "check the path"),
        _ => bad(format!("an unreadable file ({e})"), "check the path and its permissions"),
    })?;
    if bytes.len() as u64 > MAX_CA_FILE_BYTES {
        return Err(bad(format!("a file larger than the limit of {} MiB", MAX_CA_FILE_BYTES >> 20), "check the path"));
    }
    // If the file starts with a byte-order mark, both this parser and the `eventstore` crate silently skip the first
    // certificate.
    if let [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, ..] | [0, ..] = bytes.as_slice() {
        return Err(bad("UTF-16, or a byte-order mark".into(), "save it as plain ASCII, or as UTF-8 without a mark"));
    }
    let certificates = reqwest::Certificate::from_pem_bundle(&bytes)
        .map_err(|e| bad(chain(&e), "provide the CA's certificate in PEM form (-----BEGIN CERTIFICATE-----)"))?;
    if certificates.is_empty() {
        return Err(bad(
            format!("{} bytes without a certificate", bytes.len()),
            "provide the CA's certificate in PEM form (-----BEGIN CERTIFICATE-----), not its key or DER",
        ));
    }
    check(&certificates).map_err(|found| bad(found, "provide the CA's X.509 certificates"))?;
    Ok(certificates)
}

/// Checks that these are valid root certificates by building a client with them.
fn check(certificates: &[reqwest::Certificate]) -> Result<(), String> {
    let roots = Roots::File(certificates.to_vec());
    roots.apply(reqwest::Client::builder()).build().map(drop).map_err(|e| chain(&e))
}

/// Checks that the `eventstore` crate can load the system's certificates. It panics in a background task on any file
/// that it cannot read and any certificate that rustls rejects.
pub(super) fn check_native() -> Result<(), ClientConfigError> {
    let bad = |found: String| {
        ClientConfigError::new(
            "the system's certificates",
            "all of them readable",
            found,
            "set ca_file to the event store's CA, or correct SSL_CERT_FILE and SSL_CERT_DIR",
        )
    };
    let loaded = rustls_native_certs::load_native_certs();
    if let Some(error) = loaded.errors.first() {
        return Err(bad(chain(error)));
    }
    let certificates = loaded
        .certs
        .iter()
        .map(|der| reqwest::Certificate::from_der(der))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|e| bad(chain(&e)))?;
    check(&certificates).map_err(bad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ca_file_over_the_size_limit_is_refused() {
        let too_large = "a file larger than the limit of 4 MiB";
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut pem = include_bytes!("../../../tests/fixtures/recorded/test-ca.pem").to_vec();
        pem.resize(4 << 20, b'\n');
        std::fs::write(&file, &pem).unwrap();
        assert_eq!(read(file.path()).unwrap().len(), 1);
        pem.push(b'\n');
        std::fs::write(&file, &pem).unwrap();
        assert_eq!(read(file.path()).unwrap_err().found, too_large);
        #[cfg(unix)]
        assert_eq!(read(Path::new("/dev/zero")).unwrap_err().found, too_large);
    }
}
