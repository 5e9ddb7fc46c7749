//! Parses update ids and cluster names from user input, and generates new ids.

use uuid::Uuid;

use crate::app::failure::Failure;
use crate::config::Config;
use crate::domain::ids::{ClusterName, UPDATE_PREFIX, UpdateId};

/// Parses an update id, or the name of an update's stream.
pub fn update_id(text: &str) -> Result<UpdateId, String> {
    Uuid::parse_str(text.strip_prefix(UPDATE_PREFIX).unwrap_or(text)).map(UpdateId).map_err(|_| {
        "expected an update id such as 6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6; `esdb-rollout list` shows the ids".into()
    })
}

/// Resolves a cluster name from user input. Case and surrounding spaces are ignored, unless the input would then match
/// several configured names.
pub(crate) fn cluster_named(typed: &str, config: &Config) -> ClusterName {
    let exact = ClusterName::from(typed.trim());
    let mut matching = config.clusters.keys().filter(|name| name.as_str().eq_ignore_ascii_case(exact.as_str()));
    match (matching.next(), matching.next()) {
        (Some(only), None) => only.clone(),
        _ => exact,
    }
}

/// Returns the named cluster, or the only configured one if no name is given.
pub fn cluster_or_only(named: Option<&str>, config: &Config) -> Result<ClusterName, Failure> {
    if let Some(name) = named {
        return Ok(cluster_named(name, config));
    }
    let mut names = config.clusters.keys();
    match (names.next(), names.next()) {
        (Some(only), None) => Ok(only.clone()),
        (None, _) => Err(Failure::usage("no cluster specified").with_remedy("add --cluster NAME")),
        (Some(_), Some(_)) => Err(Failure::usage("several clusters are configured")
            .with_remedy(format!("add --cluster with one of {}", configured_clusters(config)))),
    }
}

/// The names of the configured clusters, for a message.
pub(crate) fn configured_clusters(config: &Config) -> String {
    Vec::from_iter(config.clusters.keys().map(ClusterName::as_str)).join(", ")
}

/// Generates a random id. Two operators can send identical requests, so the id cannot be derived from the content.
#[expect(
    clippy::disallowed_methods,
    reason = "commands, updates and incarnations have no content to derive an id from"
)]
pub fn fresh_id() -> Uuid {
    Uuid::new_v4()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn the_only_cluster_need_not_be_named() {
        let text = "[clusters.prod]\nseeds = [\"a:1\"]\n";
        let mut config = Config::parse("x.toml".as_ref(), text).unwrap();
        assert_eq!(cluster_or_only(None, &config).unwrap(), "prod".into());
        assert_eq!(cluster_or_only(Some("other"), &config).unwrap(), "other".into());
        assert_eq!(cluster_or_only(Some(" PROD"), &config).unwrap(), "prod".into());
        let prod = config.clusters[&ClusterName::from("prod")].clone();
        config.clusters.insert("test".into(), prod);
        assert!(cluster_or_only(None, &config).unwrap_err().to_string().contains("prod, test"));
    }
}
