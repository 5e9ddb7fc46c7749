//! Loads and validates root certificates before any client is created, because the `eventstore` crate panics on a file
//! that it cannot read or parse.

use std::io::Read;
use std::path::Path;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::config::{ClientConfigError, chain};
use super::file;

/// The size limit for a CA file. A bundle of all public CAs is about 250 kB.
const MAX_CA_FILE_BYTES: u64 = 4 << 20;

/// Loads the root certificates against which a server's certificate is verified: only those in `ca_file`, or else the
/// system's and the well-known public ones.
pub(super) fn roots(ca_file: Option<&Path>) -> Result<RootCertStore, ClientConfigError> {
    if let Some(path) = ca_file {
        return read(path);
    }

    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    // A system often has a few unusable certificates, which must not prevent the use of the others.
    let system = rustls_native_certs::load_native_certs();
    let (_, invalid) = roots.add_parsable_certificates(system.certs);
    if invalid > 0 || !system.errors.is_empty() {
        tracing::debug!(invalid, errors = ?system.errors, "skipping some of the system's certificates");
    }
    Ok(roots)
}

fn read(path: &Path) -> Result<RootCertStore, ClientConfigError> {
    let shown = path.display().to_string();
    let bad = |found: String, remedy: &str| {
        ClientConfigError::new(format!("the CA file {shown}"), "a readable file of PEM certificates", found, remedy)
    };

    let mut bytes = Vec::new();
    let read = file::open(path).and_then(|file| file.take(MAX_CA_FILE_BYTES + 1).read_to_end(&mut bytes));
    if let Err(e) = read {
        return Err(match e.kind() {
            std::io::ErrorKind::NotFound => bad("no such file".into(), "check the path"),
            _ => bad(format!("an unreadable file ({e})"), file::remedy(path, "check the path and its permissions")),
        });
    }
    if bytes.len() as u64 > MAX_CA_FILE_BYTES {
        return Err(bad(format!("a file larger than the limit of {} MiB", MAX_CA_FILE_BYTES >> 20), "check the path"));
    }

    // If the file starts with a byte-order mark, both this parser and the `eventstore` crate silently skip the first
    // certificate.
    if let [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = bytes.as_slice() {
        return Err(bad("UTF-16, or a byte-order mark".into(), "save it as plain ASCII, or as UTF-8 without a mark"));
    }

    // After a quote, they also skip the first certificate of a bundle.
    if let [b'"' | b'\'', b'-', ..] = bytes.trim_ascii_start()
        && let Some(remedy) = file::text_remedy(path)
    {
        return Err(bad("text in quotes".into(), &remedy));
    }

    let remedy = "provide the CA's certificate in PEM form (-----BEGIN CERTIFICATE-----), not its key; openssl converts \
                  DER, PKCS#7 and PKCS#12 files";
    let remedy = &file::with_text_remedy(path, remedy);
    // The parser's error can quote a line, which may be that of a key.
    let certificates = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|_| bad("invalid PEM".into(), remedy))?;
    if certificates.is_empty() {
        return Err(bad(format!("{} bytes without a PEM certificate", bytes.len()), remedy));
    }
    root_store(certificates).map_err(|found| bad(found, "provide the CA's X.509 certificates"))
}

/// Fails unless every certificate is valid as a root.
fn root_store(certificates: Vec<CertificateDer<'_>>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).map_err(|e| chain(&e))?;
    }
    Ok(roots)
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
    root_store(loaded.certs).map(drop).map_err(bad)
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
