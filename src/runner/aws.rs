//! The environment variables that point a command at its cluster's AWS region and account.

use std::collections::BTreeMap;

use super::ssm::{SsmEnvironment, WithheldSecret};
use crate::config::Aws;

/// Variables that select a region. Version 1 of the AWS CLI and boto3 read only the second.
pub(super) const REGION_VARIABLES: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

/// Variables with which a command chooses its own credentials.
const CREDENTIAL_VARIABLES: [&str; 6] = [
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_ACCESS_KEY_ID",
    "AWS_ROLE_ARN",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
];

/// The variable that locates each of AWS's shared files, and the file's default name in `~/.aws`.
pub(super) const SHARED_FILES: [(&str, &str); 2] =
    [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")];

/// A cluster's region, profile and role, as environment variables. It never holds a key.
#[derive(Clone, Default)]
pub struct AwsEnvironment {
    region: Option<String>,
    credentials: BTreeMap<String, String>,
    ssm: SsmEnvironment,
}

impl AwsEnvironment {
    /// Resolves a cluster's settings as its EC2 client does. `worker_variable` reads the worker's environment.
    pub(super) fn new(aws: &Aws, worker_variable: impl Fn(&str) -> Option<String>) -> Self {
        let region = if aws.region.is_some() {
            aws.region.clone()
        } else if aws.profile.is_some() {
            // The region of the cluster's profile takes precedence over the worker's variables.
            None
        } else {
            REGION_VARIABLES.into_iter().find_map(&worker_variable)
        };

        let mut credentials = BTreeMap::new();
        if let Some(profile) = aws.profile.clone().or_else(|| worker_variable("AWS_PROFILE")) {
            credentials.insert("AWS_PROFILE".to_owned(), profile);
            // A command does not inherit `HOME`, so it needs the full paths of the files that define the profile.
            for (variable, file) in SHARED_FILES {
                let default_path = worker_variable("HOME").map(|home| format!("{home}/.aws/{file}"));
                if let Some(path) = worker_variable(variable).or(default_path) {
                    credentials.insert(variable.to_owned(), path);
                }
            }
        }
        // AWS's tools have no variable for a role to assume, so the command must assume it. `ssm.sh` does.
        if let Some(role) = &aws.role_arn {
            credentials.insert("ESDB_ROLLOUT_AWS_ROLE_ARN".to_owned(), role.clone());
        }

        Self { region, credentials, ssm: SsmEnvironment::new(aws, worker_variable) }
    }

    /// The worker's secret that `ssm.sh` would need, unless the command's environment has credentials of its own.
    pub(super) fn withheld_secret(&self, environment: &BTreeMap<String, String>) -> Option<WithheldSecret> {
        let locates_credentials = environment.keys().any(|name| name == "HOME" || name.starts_with("AWS_CONTAINER_"));
        if locates_credentials || selects_credentials(environment) {
            return None;
        }
        self.ssm.withheld
    }

    /// Adds the variables to a command's environment. A command that sets its own region keeps that region, and one
    /// that sets its own credentials gets neither the profile nor the role.
    pub(super) fn add_to(&self, environment: &mut BTreeMap<String, String>) {
        self.ssm.add_to(environment);

        let own_region = REGION_VARIABLES.iter().find_map(|name| environment.get(*name));
        if let Some(region) = own_region.or(self.region.as_ref()).cloned() {
            for name in REGION_VARIABLES {
                environment.entry(name.to_owned()).or_insert_with(|| region.clone());
            }
        }

        if !selects_credentials(environment) {
            for (name, value) in &self.credentials {
                environment.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
    }
}

pub(super) fn selects_credentials(environment: &BTreeMap<String, String>) -> bool {
    CREDENTIAL_VARIABLES.iter().any(|name| environment.contains_key(*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a command's environment. All three environments are written as `NAME=value NAME=value`.
    fn environment(aws: &Aws, worker: &str, command: &str) -> String {
        let parse = |text: &str| -> BTreeMap<String, String> {
            text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect()
        };
        let (worker, mut command) = (parse(worker), parse(command));
        AwsEnvironment::new(aws, |name| worker.get(name).cloned()).add_to(&mut command);
        command.retain(|name, _| !name.starts_with("ESDB_ROLLOUT_AWS_ENV_"));
        command.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_command_overrides_the_cluster_which_overrides_the_worker() {
        let worker = "AWS_REGION=worker AWS_ACCESS_KEY_ID=secret AWS_CONFIG_FILE=/etc/aws HOME=/home";
        let files = "AWS_SHARED_CREDENTIALS_FILE=/home/.aws/credentials";
        assert_eq!(environment(&Aws::default(), "", ""), "");
        assert_eq!(environment(&Aws::default(), worker, ""), "AWS_DEFAULT_REGION=worker AWS_REGION=worker");

        let profile = Aws { profile: Some("prod".into()), ..Aws::default() };
        assert_eq!(environment(&profile, worker, ""), format!("AWS_CONFIG_FILE=/etc/aws AWS_PROFILE=prod {files}"));

        let full = Aws { region: Some("eu".into()), role_arn: Some("role".into()), ..profile };
        assert_eq!(
            environment(&full, worker, ""),
            format!(
                "AWS_CONFIG_FILE=/etc/aws AWS_DEFAULT_REGION=eu AWS_PROFILE=prod AWS_REGION=eu {files} \
                 ESDB_ROLLOUT_AWS_ROLE_ARN=role"
            )
        );
        assert_eq!(
            environment(&full, worker, "AWS_DEFAULT_REGION=us AWS_PROFILE=own"),
            "AWS_DEFAULT_REGION=us AWS_PROFILE=own AWS_REGION=us"
        );
    }
}
