//! Whether members of Auto Scaling groups are updated in place: `auto_scaling_groups`.

use super::{ConfigReader, Section};
use crate::domain::auto_scaling::GroupAccess;

/// Reads `auto_scaling_groups` from a cluster's section.
pub(super) fn group_access(reader: &mut ConfigReader, cluster: &mut Section) -> GroupAccess {
    let expected = r#""refuse", "read-only" or "suspend""#;
    let access = cluster.take(reader, "auto_scaling_groups", expected, |value| match value.as_str()? {
        "refuse" => Some(GroupAccess::Refuse),
        "read-only" => Some(GroupAccess::ReadOnly),
        "suspend" => Some(GroupAccess::Suspend),
        _ => None,
    });
    access.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Config;
    use super::*;

    #[test]
    fn members_of_groups_are_refused_unless_the_cluster_allows_them() {
        let access = |line: &str| {
            let text = format!("[clusters.prod]\nseeds = [\"a:1\"]\n{line}\n");
            Config::parse(Path::new("x.toml"), &text).map(|config| config.clusters[&"prod".into()].group_access)
        };
        assert_eq!(access("").unwrap(), GroupAccess::Refuse);
        assert_eq!(access("auto_scaling_groups = 'read-only'").unwrap(), GroupAccess::ReadOnly);
        assert_eq!(access("auto_scaling_groups = 'suspend'").unwrap(), GroupAccess::Suspend);
        let error = access("auto_scaling_groups = true").unwrap_err().to_string();
        assert!(error.contains(r#"clusters.prod.auto_scaling_groups: expected "refuse", "read-only" or"#), "{error}");
    }
}
