//! The configuration file: the event store, the clusters, and how their nodes map to EC2 instances.
//!
//! The configuration is one TOML file. All of its errors are reported together, each with its key, and an unknown key
//! is an error. Credentials files are read on demand, so a laptop that only follows an update needs no cluster's
//! credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use toml::{Table, Value};

use self::commands::{ConfiguredCommand, Hooks};
pub use self::login::{Login, LoginSource};
use self::notify::Notify;
pub use self::secret_file::SecretFile;
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::ids::{Address, ClusterName, InstanceId, NodeName, WorkerName};
use crate::esdb::file;
use crate::store::protection::StoreTerms;
use crate::store::status::Scope;

mod account;
pub(crate) mod address;
mod auto_scaling;
mod capacity;
pub(crate) mod cluster_dns;
pub mod commands;
mod hooks;
mod load;
mod login;
pub mod notify;
mod secret_file;
pub(crate) mod secrets;
mod store_override;
pub(crate) mod text;

/// The configuration file that is read by default.
pub const DEFAULT_FILE: &str = "esdb-rollout.toml";

/// The only top-level key that is not a section.
const STANDING_WORKER: &str = "standing_worker";

/// The default limit for replication lag and index lag.
pub const DEFAULT_MAX_REPLICATION_DELAY: Duration = Duration::from_secs(5);

/// The default number of concurrent updates across all clusters. It is one, so that a bad change hits only one cluster.
pub const DEFAULT_MAX_CONCURRENT: usize = 1;

/// The `[store]` section: the event store that holds the update streams.
#[derive(Clone, PartialEq, Eq)]
pub struct Store {
    /// The connection string. It may contain a password, which `Debug` output omits.
    pub connection: String,
    /// The PEM file with the CA certificate.
    pub ca_file: Option<PathBuf>,
    /// The credentials. `None` if the connection string contains them or the store needs none.
    pub login: Option<LoginSource>,
    /// Whether the file has credentials, which must not be sent to an overriding connection string.
    pub is_login_withheld: bool,
    /// The maximum number of concurrent updates across all clusters.
    pub max_concurrent_updates: usize,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("connection", &without_password(&self.connection))
            .field("ca_file", &self.ca_file)
            .field("login", &self.login)
            .field("is_login_withheld", &self.is_login_withheld)
            .field("max_concurrent_updates", &self.max_concurrent_updates)
            .finish()
    }
}

/// Redacts the user name and password in a connection string.
pub fn without_password(connection: &str) -> String {
    let Some((scheme, rest)) = connection.split_once("://") else { return "…".into() };
    // A password may contain any of `/?@`, so split at the last `@`.
    match rest.rsplit_once('@') {
        Some((_, hosts)) => format!("{scheme}://…@{hosts}"),
        None => connection.to_owned(),
    }
}

/// Makes a path below the working directory relative.
pub(crate) fn relative_if_below(file: &Path) -> PathBuf {
    if let Ok(directory) = std::env::current_dir()
        && let Ok(relative) = file.strip_prefix(directory)
        && relative.file_name().is_some()
    {
        return relative.to_owned();
    }
    file.to_owned()
}

/// How to call EC2. Unset values come from the AWS SDK's default provider chain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aws {
    /// The AWS region of the instances.
    pub region: Option<String>,
    /// A profile in the shared AWS configuration files.
    pub profile: Option<String>,
    /// The IAM role to assume.
    pub role_arn: Option<String>,
    /// A URL that overrides the EC2 endpoint.
    pub endpoint: Option<String>,
}

/// An explicit mapping from a node to its EC2 instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The instance that runs the node.
    pub instance: InstanceId,
    /// The node's gossip address. It is needed only if the node cannot be matched by one of the instance's addresses.
    pub address: Option<Address>,
    /// Whether `address` reaches the instance through NAT, and so is not one of the instance's own addresses.
    pub address_translated: bool,
}

/// A `[clusters.NAME]` section: a cluster that can be updated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The gossip seeds from which the other nodes are discovered.
    pub seeds: Vec<Address>,
    /// The number of voters. If unset, it is read from the nodes.
    pub voters: Option<u32>,
    /// Whether the nodes use TLS.
    pub tls: bool,
    /// The PEM file with the CA certificate.
    pub ca_file: Option<PathBuf>,
    /// The credentials of an admin or of a member of `$ops`.
    pub login: Option<LoginSource>,
    /// Patterns for the instance types that a request may specify. An empty list allows any type.
    pub allowed_types: Vec<String>,
    /// The limit for replication lag and index lag.
    pub max_replication_delay: Duration,
    /// How long a node may be unresponsive after its instance starts. If unset, the built-in timeout applies.
    pub first_answer_timeout: Option<Duration>,
    /// Whether the current node's instance gets a fencing tag.
    pub fence: bool,
    /// Whether this program may write its first events to the cluster, as its event store or with the write probe.
    pub allow_writes: bool,
    /// Whether new updates may run although others than operators can write the event store.
    pub allow_open_store: bool,
    /// The name that the nodes' certificates may cover instead of their addresses.
    pub cluster_dns: Option<String>,
    /// The maximum number of instances of one type for which capacity may be reserved at once.
    pub max_reserved_places: u32,
    /// Whether members of Auto Scaling groups may be updated in place.
    pub group_access: GroupAccess,
    /// The hooks around each node's update.
    pub hooks: Hooks,
    /// The AWS account that the credentials must belong to.
    pub aws_account: Option<String>,
    /// How to call EC2 for this cluster.
    pub aws: Aws,
    /// The nodes that are mapped to instances explicitly.
    pub nodes: BTreeMap<NodeName, Node>,
}

/// The whole configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file that the configuration was read from, if any.
    pub file: Option<PathBuf>,
    /// The event store, if one is configured.
    pub store: Option<Store>,
    /// The clusters, by name.
    pub clusters: BTreeMap<ClusterName, Cluster>,
    /// `[[notify]]` and `[heartbeat]`.
    pub notify: Notify,
    /// `[commands.NAME]`, by name.
    pub commands: BTreeMap<String, ConfiguredCommand>,
    /// Whether a worker is expected to run as a service.
    pub standing_worker: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            file: None,
            store: None,
            clusters: BTreeMap::new(),
            notify: Notify::default(),
            commands: BTreeMap::new(),
            standing_worker: true,
        }
    }
}

/// A single configuration error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The file with the error. `None` for an error in the environment or on the command line.
    pub file: Option<PathBuf>,
    /// The full path of the key, such as `clusters.prod.seeds`.
    pub key: String,
    /// A description of a valid value.
    pub expected: String,
    /// A description of the actual value, without secrets.
    pub found: String,
    /// How to fix the error.
    pub remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{}: ", file.display())?;
        }
        write!(f, "{}: expected {}, found {}; {}", self.key, self.expected, self.found, self.remedy)
    }
}

/// All errors in an invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The errors, in the order in which they were found.
    pub problems: Vec<Problem>,
}

impl Config {
    /// The clusters and the limit by which a status explains a wait in the queue.
    pub fn scope(&self) -> Scope {
        let limit = self.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |store| store.max_concurrent_updates);
        Scope::new(self.clusters.keys().cloned(), limit)
    }

    /// For a cluster that is not configured here, the worker judges an open event store.
    pub fn store_terms(&self, cluster: &ClusterName) -> StoreTerms {
        match self.clusters.get(cluster) {
            Some(cluster) => StoreTerms { cluster_has_users: cluster.tls, allows_open_store: cluster.allow_open_store },
            None => StoreTerms { cluster_has_users: false, allows_open_store: true },
        }
    }
}

impl ConfigError {
    fn one(problem: Problem) -> Self {
        Self { problems: vec![problem] }
    }

    /// An error for a failed read of a configuration file. `remedy` applies unless the file is too large.
    fn read_failed(file: &Path, error: &io::Error, remedy: &str) -> Self {
        if error.kind() != ErrorKind::FileTooLarge {
            return Self::unreadable_file(file, "a readable file", text::unreadable(error), remedy);
        }
        let limit = text::MAX_FILE_MIB;
        Self::unreadable_file(file, &format!("at most {limit} MiB"), format!("more than {limit} MiB"), "check the path")
    }

    /// An error for a configuration file that cannot be read or decoded.
    fn unreadable_file(file: &Path, expected: &str, found: String, remedy: &str) -> Self {
        Self::one(Problem {
            file: Some(file.to_owned()),
            key: "the configuration file".into(),
            expected: expected.into(),
            found,
            remedy: remedy.into(),
        })
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.problems.iter().map(ToString::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for ConfigError {}

/// Command-line flags and environment variables that take precedence over the file.
#[derive(Clone, Default)]
pub struct Overrides {
    /// The file to read. Defaults to [`DEFAULT_FILE`], if that exists.
    pub file: Option<PathBuf>,
    /// The event store's connection string.
    pub store: Option<String>,
    /// The user name for the event store.
    pub store_user: Option<String>,
    /// The password for `store_user`.
    pub store_password: Option<String>,
}

impl fmt::Debug for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overrides")
            .field("file", &self.file)
            .field("store", &self.store.as_deref().map(without_password))
            .field("store_user", &self.store_user)
            .field("store_password", &self.store_password.as_ref().map(|_| "…"))
            .finish()
    }
}

pub(crate) fn apply_overrides(config: &mut Config, overrides: &Overrides) -> Result<(), ConfigError> {
    if let Some(connection) = overrides.store.as_deref().map(text::unquoted)
        && !connection.is_empty()
    {
        config.store = Some(store_override::store_at(connection, config.store.take()));
    }

    let login = login_from_environment(overrides)?;
    if let Some(login) = login
        && let Some(store) = &mut config.store
    {
        store.login = Some(LoginSource::Given(login));
    }
    Ok(())
}

fn login_from_environment(overrides: &Overrides) -> Result<Option<Login>, ConfigError> {
    // An empty variable counts as unset.
    let user = overrides.store_user.as_deref().filter(|user| !user.is_empty());
    let password = overrides.store_password.as_deref().filter(|password| !password.is_empty());

    let only_one_is_set = |set: &str, missing: &str| {
        ConfigError::one(Problem {
            file: None,
            key: format!("ESDB_ROLLOUT_STORE{missing}"),
            expected: "user and password, or neither".into(),
            found: format!("only ESDB_ROLLOUT_STORE{set}"),
            remedy: "set both, or use `credentials_file`".into(),
        })
    };
    match (user, password) {
        // A password can contain quotes, but a user name cannot. A quoted user name therefore shows that both values
        // come from an environment file whose quotes were not stripped.
        (Some(user), Some(password)) if text::is_quoted(user) => {
            Ok(Some(Login { user: text::unquoted(user).to_owned(), password: text::unquoted(password).to_owned() }))
        }
        (Some(user), Some(password)) => Ok(Some(Login { user: user.trim().to_owned(), password: password.to_owned() })),
        (Some(_), None) => Err(only_one_is_set("_USER", "_PASSWORD")),
        (None, Some(_)) => Err(only_one_is_set("_PASSWORD", "_USER")),
        (None, None) => Ok(None),
    }
}

fn store(reader: &mut ConfigReader, root: &mut Section) -> Option<Store> {
    let mut section = root.table(reader, "store")?;
    let connection =
        section.required(reader, "connection", "a connection string, such as esdb://10.0.1.11:2113,10.0.1.12:2113");
    let ca_file = section.path(reader, "ca_file");
    let login = section.secret_file(reader, "credentials_file").map(LoginSource::File);
    let max_concurrent_updates = section.positive_integer(reader, "max_concurrent_updates");
    section.end(reader);

    Some(Store {
        connection: connection?,
        ca_file,
        login,
        is_login_withheld: false,
        max_concurrent_updates: max_concurrent_updates.unwrap_or(DEFAULT_MAX_CONCURRENT),
    })
}

fn clusters(reader: &mut ConfigReader, root: &mut Section) -> BTreeMap<ClusterName, Cluster> {
    let mut clusters = BTreeMap::new();
    for (name, section) in root.named_sections(reader, "clusters") {
        if name.is_empty() || name.contains(char::is_whitespace) || name.starts_with('$') {
            reader.problem(
                &section.path,
                "a name that has no spaces and does not start with $",
                &format!("`{name}`"),
                "rename it",
            );
        }
        clusters.insert(ClusterName(name), cluster(reader, section));
    }
    clusters
}

fn seconds(value: &Value) -> Option<f64> {
    value.as_float().or_else(|| value.as_integer().map(|n| n as f64))
}

fn cluster(reader: &mut ConfigReader, mut section: Section) -> Cluster {
    let hooks = hooks::read(reader, &mut section);
    let max_reserved_places = capacity::places(reader, &mut section);
    let group_access = auto_scaling::group_access(reader, &mut section);
    let cluster_dns = cluster_dns::read(reader, &mut section);
    let aws_account = account::read(reader, &mut section);

    let seeds = seeds(reader, &mut section);
    let voters = section.positive_integer(reader, "voters");
    let tls = section.boolean(reader, "tls").unwrap_or(true);
    check_seed_schemes(reader, &section, &seeds, tls);
    let ca_file = section.path(reader, "ca_file");
    let login = section.secret_file(reader, "credentials_file").map(LoginSource::File);

    let allowed_types = section.strings(reader, "allowed_types").unwrap_or_default();
    let delay = section.take(reader, "max_replication_delay_seconds", "seconds, more than 0 and at most 3600", |v| {
        seconds(v).filter(|s| *s > 0.0 && *s <= 3600.0).map(Duration::from_secs_f64)
    });
    let first_answer_timeout = section.take(reader, "first_answer_timeout_seconds", "seconds, from 10 to 86400", |v| {
        seconds(v).filter(|s| (10.0..=86_400.0).contains(s)).map(Duration::from_secs_f64)
    });
    let fence = section.boolean(reader, "fence").unwrap_or(true);
    let allow_writes = section.boolean(reader, "allow_writes").unwrap_or(false);
    let allow_open_store = section.boolean(reader, "allow_open_store").unwrap_or(false);

    let aws = aws(reader, &mut section);
    let mut nodes = BTreeMap::new();
    for (name, section) in section.named_sections(reader, "nodes") {
        if let Some(node) = node(reader, section) {
            nodes.insert(NodeName(name), node);
        }
    }
    section.end(reader);

    Cluster {
        seeds: seeds.into_iter().map(|seed| seed.address).collect(),
        voters,
        tls,
        ca_file,
        login,
        allowed_types: allowed_types.iter().map(|pattern| pattern.to_lowercase()).collect(),
        max_replication_delay: delay.unwrap_or(DEFAULT_MAX_REPLICATION_DELAY),
        first_answer_timeout,
        fence,
        allow_writes,
        allow_open_store,
        cluster_dns,
        max_reserved_places,
        group_access,
        hooks,
        aws_account,
        aws,
        nodes,
    }
}

/// Reports each seed whose URL scheme contradicts the cluster's `tls`.
fn check_seed_schemes(reader: &mut ConfigReader, section: &Section, seeds: &[address::ParsedAddress], tls: bool) {
    for seed in seeds.iter().filter(|seed| seed.tls.is_some_and(|seed_tls| seed_tls != tls)) {
        let found = format!("{} before {}", if tls { "http://" } else { "https://" }, seed.address);
        let expected = format!("a URL scheme that matches tls = {tls}");
        reader.problem(&section.key("seeds"), &expected, &found, &format!("set tls = {}, or correct the seed", !tls));
    }
}

/// Reads `seeds`: either a list, or one comma-separated string as in EventStoreDB's own configuration.
fn seeds(reader: &mut ConfigReader, section: &mut Section) -> Vec<address::ParsedAddress> {
    let example = "a list of host:port, such as [\"10.0.1.11:2113\"]";
    if !section.table.contains_key("seeds") {
        section.known.push("seeds");
        section.missing(reader, "seeds", example);
        return Vec::new();
    }

    let texts = section.take(reader, "seeds", example, |v| match v {
        Value::String(text) => Some(vec![text.clone()]),
        list => list.as_array()?.iter().map(|text| text.as_str().map(str::to_owned)).collect(),
    });
    let Some(texts) = texts else { return Vec::new() };
    let parsed: Vec<_> = texts.iter().flat_map(|text| address::parse_list(text)).collect();
    if parsed.is_empty() {
        section.missing(reader, "seeds", example);
    }

    let mut seeds = Vec::new();
    for seed in parsed {
        match seed {
            Ok(seed) => seeds.push(seed),
            Err(error) => reader.problem(&section.key("seeds"), example, &error.found, error.remedy),
        }
    }
    seeds
}

fn aws(reader: &mut ConfigReader, cluster: &mut Section) -> Aws {
    let Some(mut section) = cluster.table(reader, "aws") else { return Aws::default() };
    let aws = Aws {
        region: section.string(reader, "region").map(|region| region.to_lowercase()),
        profile: section.string(reader, "profile"),
        role_arn: section.string(reader, "role_arn"),
        endpoint: section.string(reader, "endpoint"),
    };
    section.end(reader);
    aws
}

fn node(reader: &mut ConfigReader, mut section: Section) -> Option<Node> {
    let expected = "an instance id, such as i-0abc";
    let instance = section.required(reader, "instance_id", expected).map(|id| id.to_lowercase());
    if let Some(id) = &instance
        && !id.starts_with("i-")
    {
        reader.problem(&section.key("instance_id"), expected, &format!("`{id}`"), "copy it from the EC2 console");
    }

    let address = node_address(reader, &mut section);
    let address_translated = section.boolean(reader, "address_translated").unwrap_or(false);
    section.end(reader);

    Some(Node { instance: InstanceId(instance?), address, address_translated })
}

fn node_address(reader: &mut ConfigReader, section: &mut Section) -> Option<Address> {
    let text = section.string(reader, "address")?;
    match address::parse(&text) {
        Ok(parsed) => Some(parsed.address),
        Err(error) => {
            reader.problem(&section.key("address"), "host:port", &error.found, error.remedy);
            None
        }
    }
}

/// Reports any instance that is assigned to two nodes, even in different clusters.
fn check_unique_instances(reader: &mut ConfigReader, clusters: &BTreeMap<ClusterName, Cluster>) {
    let mut owners: BTreeMap<&InstanceId, String> = BTreeMap::new();
    for (cluster_name, cluster) in clusters {
        for (name, node) in &cluster.nodes {
            let key = format!("clusters.{cluster_name}.nodes.{name}.instance_id");
            if let Some(other) = owners.get(&node.instance) {
                let found = format!("{}, which is also set in {other}", node.instance);
                reader.problem(&key, "a unique instance id", &found, "correct one of the two");
            } else {
                owners.insert(&node.instance, key);
            }
        }
    }
}

/// Collects the errors found while a configuration file is parsed.
struct ConfigReader {
    file: PathBuf,
    problems: Vec<Problem>,
    /// The variables that hold a file which the configuration names.
    file_variables: BTreeSet<String>,
}

impl ConfigReader {
    fn section(&self, path: String, table: Table) -> Section {
        Section { path, table, known: Vec::new() }
    }

    fn problem(&mut self, key: &str, expected: &str, found: &str, remedy: &str) {
        self.problems.push(Problem {
            file: Some(self.file.clone()),
            key: key.to_owned(),
            expected: expected.to_owned(),
            found: found.to_owned(),
            remedy: remedy.to_owned(),
        });
    }
}

/// A TOML table that is being parsed. Reading a key removes it, so any key left at the end is unknown.
struct Section {
    path: String,
    table: Table,
    known: Vec<&'static str>,
}

impl Section {
    fn key(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    fn take<T>(
        &mut self,
        reader: &mut ConfigReader,
        key: &'static str,
        expected: &str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Option<T> {
        self.known.push(key);
        let value = self.table.remove(key)?;

        if let Some(valid) = read(&value) {
            return Some(valid);
        }
        if let Some(scalar) = parse_quoted_scalar(&value)
            && let Some(valid) = read(&scalar)
        {
            return Some(valid);
        }

        // The value may be a misplaced secret, so report only its type. Numbers are safe to show.
        let found = match value {
            Value::Integer(n) => n.to_string(),
            Value::Float(n) => n.to_string(),
            other => kind(&other).to_owned(),
        };
        reader.problem(&self.key(key), expected, &found, "correct it");
        None
    }

    fn boolean(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<bool> {
        self.take(reader, key, "true or false", Value::as_bool)
    }

    fn positive_integer<T: TryFrom<i64>>(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<T> {
        self.take(reader, key, "a positive integer", |value| {
            let number = value.as_integer().filter(|number| *number > 0)?;
            T::try_from(number).ok()
        })
    }

    fn string(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<String> {
        self.take(reader, key, "a quoted string", non_empty_string)
    }

    fn required(&mut self, reader: &mut ConfigReader, key: &'static str, expected: &str) -> Option<String> {
        if !self.table.contains_key(key) {
            self.known.push(key);
            self.missing(reader, key, expected);
            return None;
        }
        self.take(reader, key, expected, non_empty_string)
    }

    fn missing(&self, reader: &mut ConfigReader, key: &str, expected: &str) {
        reader.problem(&self.key(key), expected, "nothing", "add it");
    }

    /// Reports a top-level key that follows a section's heading, which makes it part of that section.
    fn misplaced(&self, reader: &mut ConfigReader, key: &str) {
        reader.problem(&self.key(key), "a key of this section", "a top-level key", "move it above the first section");
    }

    fn strings(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<Vec<String>> {
        self.take(reader, key, "a list of quoted strings", |v| match v {
            Value::String(text) => text.split(',').map(|part| non_empty_string(&part.into())).collect(),
            list => list.as_array()?.iter().map(non_empty_string).collect(),
        })
    }

    fn path(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<PathBuf> {
        let text = self.take(reader, key, "a quoted file path", non_empty_string)?;
        let path = PathBuf::from(text);
        if let Some(name) = file::variable(&path) {
            reader.file_variables.insert(name.to_owned());
            return Some(path);
        }
        Some(reader.file.parent().unwrap_or(Path::new("")).join(path))
    }

    fn secret_file(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<SecretFile> {
        let path = self.path(reader, key)?;
        Some(SecretFile::new(self.key(key), path))
    }

    fn table(&mut self, reader: &mut ConfigReader, key: &'static str) -> Option<Section> {
        let table = self.take(reader, key, "a section", |v| v.as_table().cloned())?;
        Some(reader.section(self.key(key), table))
    }

    /// Returns each `[key.NAME]` section with its name.
    fn named_sections(&mut self, reader: &mut ConfigReader, key: &'static str) -> Vec<(String, Section)> {
        match self.table(reader, key) {
            Some(parent) => parent.tables(reader),
            None => Vec::new(),
        }
    }

    /// Returns each key of this table as a nested section.
    fn tables(self, reader: &mut ConfigReader) -> Vec<(String, Section)> {
        let mut tables = Vec::new();
        for (key, value) in &self.table {
            match value.as_table() {
                Some(table) => tables.push((key.clone(), reader.section(self.key(key), table.clone()))),
                None if key == STANDING_WORKER => self.misplaced(reader, key),
                None => reader.problem(
                    &self.key(key),
                    "a section",
                    kind(value),
                    &format!("write [{}] with its keys below it", self.key(key)),
                ),
            }
        }
        tables
    }

    fn end(self, reader: &mut ConfigReader) {
        let expected = format!("one of {}", self.known.join(", "));
        for key in self.table.keys() {
            if key == STANDING_WORKER {
                self.misplaced(reader, key);
            } else {
                reader.problem(&self.key(key), &expected, "an unknown key", "correct or remove it");
            }
        }
    }
}

/// Returns a string value without surrounding spaces or extra quotes, unless it is empty.
fn non_empty_string(value: &Value) -> Option<String> {
    value.as_str().map(text::unquoted).filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Parses a number or boolean that was written as a string.
fn parse_quoted_scalar(value: &Value) -> Option<Value> {
    let text = value.as_str()?.trim().to_lowercase();
    if let Ok(boolean) = text.parse() {
        Some(Value::Boolean(boolean))
    } else if let Ok(integer) = text.parse() {
        Some(Value::Integer(integer))
    } else {
        text.parse().ok().map(Value::Float)
    }
}

/// Describes the type of a value without revealing its contents.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::String(text) if text.is_empty() => "an empty string",
        Value::String(_) => "a string",
        Value::Integer(_) | Value::Float(_) => "a number",
        Value::Boolean(_) => "a boolean",
        Value::Datetime(_) => "a date",
        Value::Array(_) => "a list with missing or invalid items",
        Value::Table(_) => "a section",
    }
}

/// Returns the default worker name: the host name, or `worker` if that is unknown.
pub fn default_worker_name() -> WorkerName {
    WorkerName(host_name().unwrap_or_else(|| "worker".into()))
}

pub(crate) fn host_name() -> Option<String> {
    let variable = std::env::var("HOSTNAME").unwrap_or_default();
    let kernel = rustix::system::uname().nodename().to_string_lossy().into_owned();
    [variable.trim(), kernel.trim()].into_iter().find(|name| !name.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"
[store]
connection = "esdb://10.0.1.11:2113,10.0.1.12:2113?tls=true"
ca_file = "ca.pem"
credentials_file = "/etc/store.cred"
max_concurrent_updates = 3

[clusters.prod]
seeds = ["10.0.1.11:2113", "10.0.1.12:2113"]
voters = 3
ca_file = "ca.pem"
credentials_file = "prod.cred"
allowed_types = ["m6i.*", "r6i.*"]
aws = { region = "eu-west-1", profile = "prod", role_arn = "arn:aws:iam::1:role/x", endpoint = "http://127.0.0.1:1" }
max_replication_delay_seconds = 2.5
fence = false

[clusters.prod.nodes.esdb-1]
instance_id = "i-0abc"
address = "esdb-1.internal:2113"

[clusters.prod.nodes.esdb-2]
instance_id = "i-0def"
address = "203.0.113.2:2113"
address_translated = true

[clusters.test]
seeds = ["127.0.0.1:2113"]
tls = false
"#;

    fn problems(text: &str) -> Vec<String> {
        match Config::parse(Path::new("dir/x.toml"), text) {
            Ok(config) => panic!("{config:?}"),
            Err(error) => error.problems.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn parses_a_complete_file() {
        let config = Config::parse(Path::new("dir/x.toml"), WHOLE).unwrap();
        let store = config.store.as_ref().unwrap();
        assert_eq!(store.ca_file, Some(PathBuf::from("dir/ca.pem")), "relative to the file");
        assert_eq!(store.max_concurrent_updates, 3);
        assert_eq!(store.login, Some(LoginSource::File(SecretFile::new("store.credentials_file", "/etc/store.cred"))));
        let prod = &config.clusters[&ClusterName::from("prod")];
        assert_eq!(prod.seeds, [Address::new("10.0.1.11", 2113), Address::new("10.0.1.12", 2113)]);
        assert_eq!((prod.voters, prod.tls, prod.max_replication_delay), (Some(3), true, Duration::from_millis(2500)));
        assert_eq!(prod.allowed_types, ["m6i.*", "r6i.*"]);
        assert_eq!(prod.aws.region.as_deref(), Some("eu-west-1"));
        let node = &prod.nodes[&NodeName::from("esdb-1")];
        assert_eq!(node.address, Some(Address::new("esdb-1.internal", 2113)));
        assert!(!node.address_translated && prod.nodes[&NodeName::from("esdb-2")].address_translated);
        let test = &config.clusters[&ClusterName::from("test")];
        assert_eq!((test.voters, test.tls, test.max_replication_delay), (None, false, DEFAULT_MAX_REPLICATION_DELAY));
        assert_eq!((prod.fence, test.fence), (false, true), "fencing is on by default");
    }

    #[test]
    fn every_error_names_the_file_key_expected_value_and_remedy() {
        let seeds = "seeds = [\"a:1\"]\n";
        let table = [
            ("[store]\n", "dir/x.toml: store.connection: expected a connection string"),
            (
                "[stoer]\nconnection = \"x\"\n",
                "dir/x.toml: stoer: expected one of store, clusters, notify, heartbeat, commands, standing_worker, found an unknown key",
            ),
            (
                "[store]\nconnection = \"x\"\nmax_concurrent_updates = 0\n",
                "store.max_concurrent_updates: expected a positive integer, found 0; correct it",
            ),
            ("[clusters.p]\n", "clusters.p.seeds: expected a list of host:port"),
            ("[clusters.p]\nseeds = []\n", "clusters.p.seeds: expected a list of host:port"),
            (
                "[clusters.p]\nseeds = [\"a:1,b:x\"]\n",
                "clusters.p.seeds: expected a list of host:port, such as [\"10.0.1.11:2113\"], found `b:x`; write",
            ),
            (
                "[clusters.p]\nseeds = 3\n",
                "clusters.p.seeds: expected a list of host:port, such as [\"10.0.1.11:2113\"], found 3;",
            ),
            (
                "[clusters.p]\nseeds = [\"http://a\"]\n",
                "clusters.p.seeds: expected a URL scheme that matches tls = true, found http:// before a:2113; set tls = false",
            ),
            (
                "[clusters.p]\nseeds = [\"https://a\"]\ntls = false\n",
                "found https:// before a:2113; set tls = true, or correct the seed",
            ),
            (
                &format!("[clusters.p]\n{seeds}[clusters.p.nodes.n]\ninstance_id = \"i-1\"\naddress = \"a:b\"\n"),
                "clusters.p.nodes.n.address: expected host:port, found `a:b`; write host and port",
            ),
            (
                &format!("[clusters.p]\n{seeds}voters = 0\n"),
                "clusters.p.voters: expected a positive integer, found 0; correct it",
            ),
            (
                &format!("[clusters.p]\n{seeds}tls = \"yes\"\n"),
                "clusters.p.tls: expected true or false, found a string; correct it",
            ),
            (&format!("[clusters.p]\n{seeds}max_replication_delay_seconds = -1\n"), "found -1; correct it"),
            (
                &format!("[clusters.p]\n{seeds}aws = {{ regoin = \"x\" }}\n"),
                "clusters.p.aws.regoin: expected one of region, profile",
            ),
            (
                &format!("[clusters.p]\n{seeds}[clusters.p.nodes.n]\n"),
                "clusters.p.nodes.n.instance_id: expected an instance id",
            ),
            (&format!("[clusters.p]\n{seeds}[clusters.p.nodes.n]\ninstance_id = \"x\"\n"), "found `x`; copy it from"),
            (
                &format!("[clusters.p]\n{seeds}[clusters.p.nodes.n]\ninstance_id = \"i-1\"\naddress_translated = 1\n"),
                "clusters.p.nodes.n.address_translated: expected true or false, found 1; correct it",
            ),
            (
                &format!("[clusters.p]\n{seeds}[clusters.p.nodes]\nn = 3\n"),
                "clusters.p.nodes.n: expected a section, found a number; write [clusters.p.nodes.n]",
            ),
            (&format!("[clusters.\"a b\"]\n{seeds}"), "clusters.a b: expected a name that has no spaces"),
            ("[store\n", "dir/x.toml: line 1: expected TOML, found a syntax error ("),
            (
                "[store]\nconnection\u{a0}= ''\n",
                "line 2: expected TOML, found a no-break or other special space (U+00A0)",
            ),
            (&format!("[clusters.p]\n{seeds}standing_worker = false\n"), "move it above the first section"),
        ];
        for (text, expected) in table {
            let found = problems(text);
            assert!(found.iter().any(|p| p.contains(expected)), "{text}\nexpected {expected}\nfound {found:?}");
        }
    }

    #[test]
    fn seeds_accept_the_formats_of_the_server_configuration() {
        for seeds in ["[\"a:2113,b:2113\"]", "\"a:2113,b:2113\"", "[\"https://a:2113/\", \" b\"]"] {
            let config = Config::parse(Path::new("x.toml"), &format!("[clusters.p]\nseeds = {seeds}\n")).unwrap();
            let found = &config.clusters[&ClusterName::from("p")].seeds;
            assert_eq!(found, &[Address::new("a", 2113), Address::new("b", 2113)], "{seeds}");
        }
    }

    #[test]
    fn extra_quotes_are_stripped() {
        let text = r#"
[store]
connection = "'esdb://a:2113?tls=false' "
max_concurrent_updates = "2"
[clusters.p]
seeds = "'a:2113'"
tls = "False"
allowed_types = "M6I.*, r6i.large"
aws = { region = " 'EU-WEST-1'" }
nodes.n.instance_id = "I-0ABC"
"#;
        let config = Config::parse(Path::new("x.toml"), text).unwrap();
        let (store, cluster) = (config.store.unwrap(), &config.clusters[&ClusterName::from("p")]);
        assert_eq!((store.connection.as_str(), store.max_concurrent_updates), ("esdb://a:2113?tls=false", 2));
        assert_eq!((cluster.seeds.as_slice(), cluster.tls), ([Address::new("a", 2113)].as_slice(), false));
        assert_eq!(
            (cluster.allowed_types.join(" "), cluster.aws.region.as_deref()),
            ("m6i.* r6i.large".into(), Some("eu-west-1"))
        );
        assert_eq!(cluster.nodes[&NodeName::from("n")].instance.as_str(), "i-0abc");
        assert!(
            problems("[store]\nconnection = \"''\"\n")[0].contains("store.connection: expected a connection string")
        );

        let given = |user: &str, password: &str| {
            let [store, user, password] = ["'esdb://b:1'", user, password].map(|text| Some(text.to_owned()));
            let mut config = Config::default();
            let done = apply_overrides(
                &mut config,
                &Overrides { store, store_user: user, store_password: password, file: None },
            );
            done.map(|()| config.store.unwrap())
        };
        let login = |password: &str| Some(LoginSource::Given(Login { user: "ops".into(), password: password.into() }));
        assert_eq!(given("'ops'", "'a b'").unwrap().login, login("a b"));
        assert_eq!(given("ops", "'a b'").unwrap().login, login("'a b'"), "a password may contain quotes");
        let none = given("", "").unwrap();
        assert_eq!((none.connection.as_str(), none.login), ("esdb://b:1", None), "empty variables count as unset");
        assert!(given("ops", "").is_err());
    }

    #[test]
    fn all_errors_are_reported_together() {
        assert_eq!(problems("x = 1\n[store]\n[clusters.p]\nvoters = 0\n").len(), 4);
    }

    #[test]
    fn no_instance_has_two_nodes() {
        let text = "[clusters.a]\nseeds=[\"a:1\"]\nnodes.n.instance_id=\"i-1\"\n[clusters.b]\nseeds=[\"b:1\"]\nnodes.m.instance_id=\"i-1\"\n";
        assert_eq!(
            problems(text),
            ["dir/x.toml: clusters.b.nodes.m.instance_id: expected a unique instance id, found i-1, which is also \
              set in clusters.a.nodes.n.instance_id; correct one of the two"]
        );
    }

    #[test]
    fn flags_and_environment_override_the_file() {
        let mut config = Config::parse(Path::new("x.toml"), WHOLE).unwrap();
        let login = |user: &str| Some(LoginSource::Given(Login { user: user.into(), password: "s3cret".into() }));
        let overrides = Overrides {
            store: Some("esdb://other:1".into()),
            store_user: Some("ops".into()),
            store_password: Some("s3cret".into()),
            ..Overrides::default()
        };
        apply_overrides(&mut config, &overrides).unwrap();
        let store = config.store.as_ref().unwrap();
        assert_eq!((store.connection.as_str(), &store.login), ("esdb://other:1", &login("ops")));
        assert!(store.ca_file.is_some());
        assert_eq!(store.max_concurrent_updates, 3);
        assert!(!format!("{config:?}{overrides:?}").contains("s3cret"));
        let half = Overrides { store_user: Some("ops".into()), ..Overrides::default() };
        let error = apply_overrides(&mut config, &half).unwrap_err().to_string();
        assert!(error.starts_with("ESDB_ROLLOUT_STORE_PASSWORD: expected user and password"), "{error}");
    }

    #[test]
    fn passwords_are_never_printed() {
        let table = [
            ("esdb://admin:p@ss/w?@a:1?tls=false", "esdb://…@a:1?tls=false"),
            ("esdb://a:1,b:2", "esdb://a:1,b:2"),
            ("admin:secret", "…"),
        ];
        for (connection, shown) in table {
            assert_eq!(without_password(connection), shown);
        }
        let store = Store {
            is_login_withheld: false,
            connection: "esdb://admin:s3cret@a:1".into(),
            ca_file: None,
            login: None,
            max_concurrent_updates: 1,
        };
        assert!(!format!("{store:?}").contains("s3cret"));
    }

    #[test]
    fn credentials_files_are_parsed_without_leaking_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.cred");
        let source = LoginSource::File(SecretFile::new("key", &path));
        let missing = source.load().unwrap_err().to_string();
        assert!(missing.starts_with("key: expected one line `user:password`"), "{missing}");
        std::fs::write(&path, "[ci]bot:{x").unwrap();
        assert_eq!(source.load().unwrap().user, "[ci]bot");
        std::fs::write(&path, "admin:ch:ange it \r\n  \r\n").unwrap();
        assert_eq!(source.load().unwrap(), Login { user: "admin".into(), password: "ch:ange it ".into() });
        std::fs::write(&path, b"\xff\xfea\0:\0b\0\r\0\n\0").unwrap();
        assert_eq!(source.load().unwrap(), Login { user: "a".into(), password: "b".into() }, "as PowerShell writes it");
        let json = [
            r#"{"username": "admin", "password": "topsecret""#,
            r#"{"username": "admin:topsecret", "password": "x"}"#,
            r#"{"username": "topsecret", "password": ""}"#,
            r#""{\"username\": \"admin\", \"password\": \"topsecret\"}""#,
        ];
        for bad in ["topsecret", ":topsecret", "admin:", "admin:topsecret\nmore:topsecret\n"].into_iter().chain(json) {
            std::fs::write(&path, bad).unwrap();
            let error = source.load().unwrap_err().to_string();
            assert!(!error.contains("topsecret"), "{error}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_accepted_and_other_encodings_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.toml");
        let overrides = Overrides { file: Some(path.clone()), ..Overrides::default() };
        std::fs::write(&path, format!("\u{feff}{}", WHOLE.replace('\n', "\r\n"))).unwrap();
        assert_eq!(Config::load(&overrides).unwrap().clusters.len(), 2);
        std::fs::write(&path, b"# ok\n# Z\xfcrich\n").unwrap();
        let error = Config::load(&overrides).unwrap_err().to_string();
        assert!(error.ends_with("found line 2 in another encoding; save it as UTF-8"), "{error}");
    }

    #[test]
    fn files_above_the_size_limit_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.toml");
        let load_from = |path: &Path| Config::load(&Overrides { file: Some(path.to_owned()), ..Overrides::default() });
        let padded = |size: usize| format!("{WHOLE}#{}", "x".repeat(size - WHOLE.len() - 1));
        std::fs::write(&path, padded(4 << 20)).unwrap();
        assert_eq!(load_from(&path).unwrap().clusters.len(), 2);
        std::fs::write(&path, padded((4 << 20) + 1)).unwrap();
        for path in [path.as_path(), Path::new("/dev/zero")] {
            let login = LoginSource::File(SecretFile::new("key", path));
            for error in [load_from(path).unwrap_err(), login.load().unwrap_err()] {
                assert!(error.to_string().contains("found more than 4 MiB"), "{error}");
            }
        }
    }

    #[test]
    fn a_named_file_must_exist() {
        let dir = tempfile::tempdir().unwrap();
        let overrides = Overrides { file: Some(dir.path().join("none.toml")), ..Overrides::default() };
        assert!(
            Config::load(&overrides)
                .unwrap_err()
                .to_string()
                .contains("none.toml: the configuration file: expected a readable file")
        );
    }
}
