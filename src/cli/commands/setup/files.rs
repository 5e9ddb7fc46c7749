//! Writes the configuration file and the credentials files, and never replaces an existing file.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use toml::Value;

use super::instances::Instances;
use super::nodes::Nodes;
use super::store::ChosenStore;
use crate::app::failure::Failure;
use crate::config::{Login, LoginSource};
use crate::domain::ids::{Address, ClusterName};

/// The paths of the files to write.
pub(super) struct Destination {
    config: PathBuf,
    /// The canonical path of the configuration's directory.
    directory: PathBuf,
}

impl Destination {
    /// Checks that `config` can be created, so that the user answers no questions in vain.
    pub fn new(config: PathBuf) -> Result<Self, Failure> {
        if config.symlink_metadata().is_ok() {
            return Err(write_failure(&config, &ErrorKind::AlreadyExists.into()).with_remedy(
                "for a second cluster, keep the files separate, because each cluster's freeze and history stay in its \
                 own event store (docs/how-to/separate-event-store.md)",
            ));
        }
        let parent = config.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let directory = parent.canonicalize().map_err(|error| write_failure(&config, &error))?;
        Ok(Self { config, directory })
    }

    /// Writes the files, and returns their paths. On failure, removes the files that it has already written.
    pub fn write(
        &self,
        name: &ClusterName,
        nodes: &Nodes,
        store: &ChosenStore,
        instances: &Instances,
    ) -> Result<Vec<PathBuf>, Failure> {
        let mut secrets = BTreeMap::new();
        let store_credentials = self.credentials_file(store.login.as_ref(), nodes, &mut secrets)?;
        let store_access = self.access_lines(store.ca_file.as_deref(), store_credentials.as_deref())?;
        let cluster_credentials = self.credentials_file(nodes.login.as_ref(), nodes, &mut secrets)?;
        let cluster_access = self.access_lines(nodes.ca_file.as_deref(), cluster_credentials.as_deref())?;
        let text = preamble(store, &store_access) + &cluster_section(name, nodes, instances, &cluster_access);

        create(&self.config, &text, 0o666)?;
        let mut written = vec![self.config.clone()];
        for (path, secret) in secrets {
            if let Err(failure) = create(&path, &secret, 0o600) {
                for file in &written {
                    remove(file);
                }
                return Err(failure);
            }
            written.push(path);
        }
        Ok(written)
    }

    /// The path of a login's credentials file. If that file has yet to be written, its contents are added to `secrets`.
    fn credentials_file(
        &self,
        login: Option<&LoginSource>,
        nodes: &Nodes,
        secrets: &mut BTreeMap<PathBuf, String>,
    ) -> Result<Option<PathBuf>, Failure> {
        match login {
            None => Ok(None),
            Some(LoginSource::File(file)) => Ok(Some(file.path().to_owned())),
            Some(LoginSource::Given(given)) => {
                let extension = if login == nodes.login.as_ref() { "cred" } else { "store.cred" };
                let path = self.config.with_extension(extension);
                secrets.insert(path.clone(), secret_line(given)?);
                Ok(Some(path))
            }
        }
    }

    /// Formats a section's lines for its CA and credentials.
    fn access_lines(&self, ca_file: Option<&Path>, credentials_file: Option<&Path>) -> Result<String, Failure> {
        let mut lines = String::new();
        for (key, path) in [("ca_file", ca_file), ("credentials_file", credentials_file)] {
            if let Some(path) = path {
                lines += &format!("{key} = {}\n", self.path_value(path)?);
            }
        }
        Ok(lines)
    }

    /// Formats a path for the configuration: relative if the file is in the configuration's directory or below it, so
    /// that the directory can be moved.
    fn path_value(&self, path: &Path) -> Result<Value, Failure> {
        if crate::esdb::file::variable(path).is_some() {
            return Ok(Value::from(path.display().to_string()));
        }

        let absolute = std::path::absolute(path).map_err(|error| write_failure(&self.config, &error))?;
        // Only the directory is resolved: the file may not exist yet, or may be a link that changes on rotation.
        let directory = absolute.parent().and_then(|parent| parent.canonicalize().ok());
        let resolved = directory.zip(path.file_name()).map(|(directory, name)| directory.join(name));
        let relative = resolved.as_deref().and_then(|resolved| resolved.strip_prefix(&self.directory).ok());

        let text = relative.unwrap_or(&absolute).to_str();
        text.map(Value::from).ok_or_else(|| Failure::usage(format!("{} is not a UTF-8 path; move it", path.display())))
    }
}

/// Formats the contents of a credentials file. Fails if reading that file would not return the same credentials.
fn secret_line(login: &Login) -> Result<String, Failure> {
    let line = format!("{}:{}", login.user, login.password);
    if line.contains(['\r', '\0']) || Login::parse(&line).as_ref() != Some(login) {
        return Err(Failure::usage("these credentials cannot be saved as one line `user:password`; use another user"));
    }
    Ok(line + "\n")
}

/// Creates a file with these permissions (less the umask), unless it exists.
fn create(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let mut file = opened.map_err(|error| write_failure(path, &error))?;
    if let Err(error) = file.write_all(text.as_bytes()) {
        remove(path);
        return Err(write_failure(path, &error));
    }
    Ok(())
}

/// Removes a file that this command created before it failed.
fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::error!(%error, path = %path.display(), "cannot remove an incomplete file");
    }
}

fn write_failure(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    Failure::usage(match error.kind() {
        ErrorKind::AlreadyExists => {
            format!("{path} already exists, and setup never overwrites a file; move it, or pass --config NEW_FILE")
        }
        _ => format!("cannot write {path}: {error}; choose another location with --config FILE"),
    })
}

/// Formats the start of the configuration, with the event store. `access` holds the lines for its CA and credentials.
fn preamble(store: &ChosenStore, access: &str) -> String {
    let connection = Value::from(store.connection.as_str());
    let location = if store.is_cluster { ": in the cluster itself" } else { "" };
    format!(
        "\
# Written by `esdb-rollout setup`. Check it with `esdb-rollout doctor`. All keys: docs/reference/configuration.md

# No standing worker is expected: `esdb-rollout apply` runs each update in the foreground.
# Remove this line once you have a standing worker (`esdb-rollout worker`).
standing_worker = false

# Where the history of updates is stored{location}.
[store]
connection = {connection}
{access}
"
    )
}

/// Formats the cluster's section. `access` holds the lines for its CA and credentials.
fn cluster_section(name: &ClusterName, nodes: &Nodes, instances: &Instances, access: &str) -> String {
    let Nodes { tls, voters, .. } = nodes;
    let addresses = nodes.members.addresses();
    let cluster_dns = match nodes.cluster_dns.as_deref().map(Value::from) {
        Some(name) => {
            format!("# A certificate may cover this name instead of the node's address.\ncluster_dns = {name}\n")
        }
        None => String::new(),
    };
    let seeds = Value::from(addresses.iter().map(ToString::to_string).collect::<Vec<_>>());
    let mut aws = format!("region = {}", Value::from(instances.region.as_str()));
    for (key, value) in [("profile", &instances.profile), ("role_arn", &instances.role_arn)] {
        if let Some(value) = value.as_deref() {
            aws += &format!(", {key} = {}", Value::from(value));
        }
    }

    let mut text = format!(
        "\
[clusters.{name}]
# Every node, so that a missing one is detected.
seeds = {seeds}
# The number of nodes, excluding read-only replicas.
voters = {voters}
tls = {tls}
{cluster_dns}{access}aws = {{ {aws} }}
# Allows esdb-rollout's first write to this cluster without a question. Applications that read $all then receive its
# events, which cannot be undone (docs/how-to/first-resize.md).
#allow_writes = true
"
    );
    if let Some(account) = instances.account.as_deref().map(Value::from) {
        text += &format!("# Credentials for any other account are refused.\naws_account = {account}\n");
    }
    if !instances.groups().is_empty() {
        text += "# Members of an Auto Scaling group are refused unless you set this.\n\
                 # Read docs/how-to/auto-scaling.md first.\n\
                 #auto_scaling_groups = \"suspend\"\n";
    }

    let is_matched = |address: &Address| instances.matched.values().any(|member| member.address == *address);
    for (number, address) in (1..).zip(&addresses).filter(|(_, address)| !is_matched(address)) {
        text += &format!(
            "\n# This node matches no single instance. Fill in the instance id and uncomment the section.\n\
             #[clusters.{name}.nodes.node-{number}]\n#address = \"{}\"\n#instance_id = \"i-\"\n\
             # Behind NAT, also set address_translated = true.\n",
            address.to_string().escape_default()
        );
    }
    text
}
