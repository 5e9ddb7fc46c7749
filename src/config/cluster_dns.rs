//! The DNS name that a node's certificate may cover instead of the node's address: `cluster_dns`.

use super::{ConfigReader, Section, address};

const KEY: &str = "cluster_dns";

/// Reads `cluster_dns` from a cluster's section. A port or a URL scheme is ignored.
pub(super) fn read(reader: &mut ConfigReader, cluster: &mut Section) -> Option<String> {
    let text = cluster.string(reader, KEY)?;
    let found = match address::parse(&text) {
        Ok(parsed) => match of_host(&parsed.address.host) {
            Some(name) => return Some(name),
            None => format!("`{text}`"),
        },
        Err(error) => error.found,
    };

    let expected = "one DNS name, such as db.example.com";
    reader.problem(&cluster.key(KEY), expected, &found, "use the servers' ClusterDns, not a wildcard or an IP address");
    None
}

/// Returns a host as a certificate spells it: in lower case, and without a trailing dot. Returns `None` if the host is
/// not a DNS name.
pub(crate) fn of_host(host: &str) -> Option<String> {
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        let has_valid_characters = label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
        has_valid_characters && (1..=63).contains(&label.len()) && label.trim_matches('-') == label
    };
    let ends_with_a_number = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));

    let is_dns_name = name.len() <= 253 && name.split('.').all(is_label) && !ends_with_a_number;
    is_dns_name.then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Config;

    #[test]
    fn only_one_dns_name_is_accepted() {
        let read = |value: &str| {
            let text = format!("[clusters.prod]\nseeds = [\"a:1\"]\ncluster_dns = \"{value}\"\n");
            Config::parse(Path::new("x.toml"), &text)
                .map(|config| config.clusters[&"prod".into()].cluster_dns.clone().unwrap())
        };
        for value in ["db.example.com", "DB.Example.com.", "https://db.example.com:2113/"] {
            assert_eq!(read(value).unwrap(), "db.example.com");
        }
        for value in ["*.example.com", "10.0.1.11", "10.0.1.11.", "[::1]", "a,b", "a..b", "-a.b", ".", "u:secret@a"] {
            let error = read(value).unwrap_err().to_string();
            assert!(error.contains("clusters.prod.cluster_dns: expected one DNS name"), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
