//! The variables with which the packaged `ssm.sh` reaches AWS as the worker does. They have a prefix, which that script
//! removes, so they do not affect other commands. Access keys and tokens are never among them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::aws::{REGION_VARIABLES, SHARED_FILES, selects_credentials};
use crate::config::commands::ConfiguredCommand;
use crate::config::{Aws, text};

const PREFIX: &str = "ESDB_ROLLOUT_AWS_ENV_";

/// The variables that are passed as they are.
const CONNECTION_VARIABLES: [&str; 12] = [
    "PATH",
    "AWS_CA_BUNDLE",
    "SSL_CERT_FILE",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_EC2",
    "AWS_ENDPOINT_URL_SSM",
    "AWS_ENDPOINT_URL_STS",
    "AWS_USE_FIPS_ENDPOINT",
    "AWS_USE_DUALSTACK_ENDPOINT",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE",
];

/// The variables that locate the role of a container or of a web identity.
const ROLE_VARIABLES: [&str; 5] = [
    "AWS_ROLE_ARN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// The keys with which a profile provides credentials.
const CREDENTIAL_KEYS: [&str; 7] = [
    "aws_access_key_id",
    "credential_process",
    "login_session",
    "source_profile",
    "sso_session",
    "sso_start_url",
    "web_identity_token_file",
];

/// No proxy can reach this address for the worker's instance. The AWS CLI would not match it to a range in `NO_PROXY`.
const METADATA_SERVICE: &str = "169.254.169.254";

type Variables = BTreeMap<&'static str, String>;

/// A secret in the worker's environment, which no command gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WithheldSecret {
    AccessKeys,
    /// The token for a container's credentials, as in CloudShell.
    ContainerToken,
}

/// It is not `Debug`, because a proxy's URL may contain a password.
#[derive(Clone, Default)]
pub(super) struct SsmEnvironment {
    connection: Variables,
    /// The home directory and AWS's files.
    files: Variables,
    role: Variables,
    /// The secret on which the worker's only known credentials depend.
    pub withheld: Option<WithheldSecret>,
}

impl SsmEnvironment {
    pub fn new(aws: &Aws, worker_variable: impl Fn(&str) -> Option<String>) -> Self {
        let inherit = |names: &[&'static str]| -> Variables {
            names.iter().filter_map(|name| Some((*name, worker_variable(name)?))).collect()
        };

        let mut files = inherit(&["HOME", "AWS_LOGIN_CACHE_DIRECTORY"]);
        let profile = aws.profile.clone().or_else(|| worker_variable("AWS_PROFILE")).unwrap_or("default".into());
        let mut keys = BTreeSet::new();
        for (variable, file) in SHARED_FILES {
            let default_path = files.get("HOME").map(|home| format!("{home}/.aws/{file}"));
            if let Some(path) = worker_variable(variable).or(default_path) {
                keys.extend(profile_keys(Path::new(&path), &profile));
                files.insert(variable, path);
            }
        }

        let has_profile = CREDENTIAL_KEYS.iter().any(|key| keys.contains(*key));
        // The worker prefers a profile to a web identity, and the AWS CLI does the reverse.
        let role = if has_profile { Variables::new() } else { inherit(&ROLE_VARIABLES) };

        let mut connection = inherit(&CONNECTION_VARIABLES);
        connection.extend(proxies(&worker_variable));
        if let Some(endpoint) = &aws.endpoint {
            connection.insert("AWS_ENDPOINT_URL_EC2", endpoint.clone());
        }
        // The worker falls back to its own region if the cluster's profile has none.
        if let Some(region) = REGION_VARIABLES.into_iter().find_map(&worker_variable)
            && !keys.contains("region")
        {
            connection.insert("AWS_DEFAULT_REGION", region);
        }

        let withheld = if has_profile || role.keys().any(|name| name.ends_with("_TOKEN_FILE")) {
            None
        } else if role.is_empty() {
            worker_variable("AWS_ACCESS_KEY_ID").map(|_| WithheldSecret::AccessKeys)
        } else {
            worker_variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(|_| WithheldSecret::ContainerToken)
        };
        Self { connection, files, role, withheld }
    }

    /// Adds the variables to a command's configured environment. The worker's files and role are never mixed with the
    /// command's own, because the AWS CLI might prefer them.
    pub fn add_to(&self, environment: &mut BTreeMap<String, String>) {
        let has_files =
            environment.contains_key("HOME") || SHARED_FILES.iter().any(|(name, _)| environment.contains_key(*name));
        let has_credentials = has_files || selects_credentials(environment);

        let mut add = |variables: &Variables| {
            for (name, value) in variables {
                environment.entry(format!("{PREFIX}{name}")).or_insert_with(|| value.clone());
            }
        };
        add(&self.connection);
        if !has_files {
            add(&self.files);
        }
        if !has_credentials {
            add(&self.role);
        }
    }
}

/// The proxies as the worker resolves them. The AWS CLI would prefer the names in lower case, and ignore `ALL_PROXY`.
fn proxies(worker_variable: impl Fn(&str) -> Option<String>) -> Variables {
    let in_either_case = |name: &str| worker_variable(name).or_else(|| worker_variable(&name.to_lowercase()));

    let mut proxies = Variables::new();
    for name in ["HTTPS_PROXY", "HTTP_PROXY"] {
        if let Some(proxy) = in_either_case(name).or_else(|| in_either_case("ALL_PROXY")) {
            proxies.insert(name, proxy);
        }
    }

    let exceptions = match in_either_case("NO_PROXY") {
        Some(all) if all == "*" => all,
        Some(hosts) => format!("{hosts},{METADATA_SERVICE}"),
        None => METADATA_SERVICE.to_owned(),
    };
    if !proxies.is_empty() {
        proxies.insert("NO_PROXY", exceptions);
    }
    proxies
}

/// The names of a profile's keys in one of AWS's files. As for AWS's tools, an unreadable file has none.
fn profile_keys(file: &Path, profile: &str) -> Vec<String> {
    let contents = text::read(file).unwrap_or_default();

    let mut keys = Vec::new();
    let mut in_profile = false;
    for line in String::from_utf8_lossy(&contents).lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            in_profile = text::unquoted(section.trim().trim_start_matches("profile ")) == profile;
        } else if in_profile && let Some((key, _)) = line.split_once('=') {
            keys.push(key.trim().to_lowercase());
        }
    }
    keys
}

/// Whether a command runs a script that mentions `ssm.sh`, as the packaged ones and their copies do.
pub(crate) fn is_used_by(command: &ConfiguredCommand) -> bool {
    command.line.iter().map(Path::new).any(|file| {
        if file.is_file() {
            return text::read(file).is_ok_and(|script| String::from_utf8_lossy(&script).contains("/ssm.sh"));
        }

        // The packaged scripts may be installed only on the workers' machines.
        file.parent().is_some_and(|directory| directory.ends_with("esdb-rollout/upkeep"))
    })
}

/// Whether a command calls Systems Manager. `replace-root.sh` uses `ssm.sh` only to reach EC2.
pub(crate) fn calls_systems_manager(command: &ConfiguredCommand) -> bool {
    let replaces_root = command.line.iter().any(|word| Path::new(word).ends_with("replace-root.sh"));
    is_used_by(command) && !replaces_root
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> BTreeMap<String, String> {
        text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect()
    }

    fn of(worker: &str) -> SsmEnvironment {
        SsmEnvironment::new(&Aws::default(), |name| parse(worker).remove(name))
    }

    #[test]
    fn no_key_is_passed_and_nothing_that_competes_with_the_commands_credentials() {
        let worker = of("HOME=/h all_proxy=a https_proxy=b HTTPS_PROXY=c no_proxy=d AWS_CA_BUNDLE=e AWS_ROLE_ARN=r \
                         AWS_ACCESS_KEY_ID=k AWS_SECRET_ACCESS_KEY=k AWS_SESSION_TOKEN=k");
        let connection = format!("HTTP_PROXY=a HTTPS_PROXY=c NO_PROXY=d,{METADATA_SERVICE} AWS_CA_BUNDLE=e");
        let files = "HOME=/h AWS_CONFIG_FILE=/h/.aws/config AWS_SHARED_CREDENTIALS_FILE=/h/.aws/credentials";
        for (own, more) in
            [("", &*format!("{files} AWS_ROLE_ARN=r")), ("AWS_PROFILE=own", files), ("AWS_CONFIG_FILE=own", "")]
        {
            let mut environment = parse(own);
            worker.add_to(&mut environment);
            let added = format!(" {connection} {more}").replace(' ', &format!(" {PREFIX}"));
            assert_eq!(environment, parse(&format!("{own}{added}")));
        }
    }

    #[test]
    fn access_keys_are_the_only_credentials_unless_the_selected_profile_or_a_role_has_some() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[default]\nregion = r\n# sso_session = s\n[profile sso] # prod\r\nsso_session = s")
            .unwrap();
        for (more, expected) in [("", true), ("AWS_PROFILE=sso", false), ("AWS_WEB_IDENTITY_TOKEN_FILE=t", false)] {
            let worker = format!("AWS_ACCESS_KEY_ID=k AWS_CONFIG_FILE={} {more}", file.path().display());
            assert_eq!(of(&worker).withheld, expected.then_some(WithheldSecret::AccessKeys), "{more}");
        }
        assert_eq!(of("").withheld, None);
    }
}
