//! TLS and users for a simulated cluster: generates a CA certificate and credentials, and writes them to files.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use uuid::Uuid;

use crate::domain::ids::Address;
use crate::esdb::Credentials;
use crate::sim::wire::{ADMINS, Certificates, OPS, Security, User, listens_at};

/// The directory for the CA certificate and credentials files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Folder {
    /// A temporary directory that is removed with the simulated cluster.
    Temporary,
    /// The given directory. Its `sim-*` files are overwritten, and are kept afterwards.
    Named(PathBuf),
}

/// The worker's user, which has the minimum permissions: membership of `$ops`.
pub const WORKER: &str = "worker";
/// The users and their groups: EventStoreDB's two built-in users, [`WORKER`], and an application user without groups.
const USERS: [(&str, &[&str]); 4] = [("admin", &[ADMINS]), ("ops", &[OPS]), (WORKER, &[OPS]), ("app", &[])];

/// The CA certificate and credentials of a simulated cluster with TLS.
#[derive(Debug)]
pub struct Secrets {
    /// The temporary directory, which is removed on drop.
    temporary: Option<TempDir>,
    folder: PathBuf,
    logins: BTreeMap<&'static str, Credentials>,
    renewal: Renewal,
}

/// A handle for rotating the simulated nodes' certificates.
#[derive(Clone, Debug)]
pub struct Renewal {
    names: Vec<Vec<String>>,
    certificates: Certificates,
}

impl Renewal {
    /// Creates a new CA and returns its PEM certificate. Each node uses a certificate from it after its next start, so
    /// clients must trust both CAs until every node has restarted.
    ///
    /// # Errors
    /// Fails if the certificates cannot be generated.
    pub fn renew(&self) -> io::Result<String> {
        let made = Certificates::make(&self.names)?;
        self.certificates.renew(&made);
        Ok(made.ca_pem().to_owned())
    }
}

impl Secrets {
    /// Generates node certificates and user passwords, and writes the files that clients need.
    ///
    /// # Errors
    /// Fails if a host name does not resolve or a file cannot be written.
    pub(super) async fn make(folder: &Folder, addresses: &[Address]) -> io::Result<(Secrets, Security)> {
        let mut names = Vec::new();
        for address in addresses {
            names.push(Certificates::names(&address.host, listens_at(address).await?.ip()));
        }
        let certificates = Certificates::make(&names)?;

        let logins: BTreeMap<&str, Credentials> =
            USERS.iter().map(|(name, _)| (*name, Credentials::new(*name, password()))).collect();
        let users = USERS.iter().map(|(name, groups)| User::new(name, &logins[name].password, groups)).collect();

        let (temporary, folder) = match folder {
            Folder::Temporary => {
                let made = tempfile::Builder::new().prefix("esdb-rollout-sim-").tempdir()?;
                let path = made.path().to_owned();
                (Some(made), path)
            }
            Folder::Named(path) => {
                let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
                std::fs::create_dir_all(path).map_err(named)?;
                (None, path.canonicalize().map_err(named)?)
            }
        };
        let renewal = Renewal { names, certificates: certificates.clone() };
        let secrets = Secrets { temporary, folder, logins, renewal };

        write(&secrets.ca_file(), certificates.ca_pem())?;
        for (name, login) in &secrets.logins {
            write(&secrets.credentials_file(name), &format!("{}:{}\n", login.user, login.password))?;
        }
        Ok((secrets, Security::new(certificates, users)))
    }

    /// Returns the directory that contains the files.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Whether the directory is removed with the simulated cluster.
    pub fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Returns the path of the CA certificate's PEM file.
    pub fn ca_file(&self) -> PathBuf {
        self.folder.join("sim-ca.pem")
    }

    /// Returns a handle for rotating the nodes' certificates.
    pub fn renewal(&self) -> Renewal {
        self.renewal.clone()
    }

    /// Returns the names of all users.
    pub fn users(&self) -> impl Iterator<Item = &'static str> {
        USERS.iter().map(|(name, _)| *name)
    }

    /// Whether a user with this name exists.
    pub fn has_user(name: &str) -> bool {
        USERS.iter().any(|(n, _)| *n == name)
    }

    /// Returns the path of a user's `user:password` file.
    pub fn credentials_file(&self, user: &str) -> PathBuf {
        self.folder.join(format!("sim-{user}.cred"))
    }

    /// Returns a user's credentials, or `None` for an unknown user.
    pub fn credentials(&self, user: &str) -> Option<Credentials> {
        self.logins.get(user).cloned()
    }
}

/// Generates a random password.
#[expect(clippy::disallowed_methods, reason = "a password must be random")]
fn password() -> String {
    Uuid::new_v4().simple().to_string()
}

/// Replaces a file with one that only the current user can read.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()));
    if let Err(error) = std::fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(named(error));
    }

    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path).and_then(|mut file| file.write_all(text.as_bytes())).map_err(named)
}
