//! Replaces the configured event store's connection string with that of `--store` or `ESDB_ROLLOUT_STORE`.

use super::{DEFAULT_MAX_CONCURRENT, Store};

/// The store at `connection`. It keeps the configured CA, because most overrides are another route to the same store.
/// It keeps the configured login only where that is as safe as in the file.
pub(super) fn store_at(connection: &str, configured: Option<Store>) -> Store {
    let Some(configured) = configured else {
        return Store {
            connection: connection.to_owned(),
            ca_file: None,
            login: None,
            is_login_withheld: false,
            max_concurrent_updates: DEFAULT_MAX_CONCURRENT,
        };
    };

    let has_own_login = connection.contains('@');
    let is_login_withheld = !has_own_login && configured.login.is_some() && !is_as_safe(connection, &configured);
    Store {
        connection: connection.to_owned(),
        login: if has_own_login || is_login_withheld { None } else { configured.login },
        is_login_withheld,
        ..configured
    }
}

/// Whether `connection` leads to the configured store, with no less protection.
fn is_as_safe(connection: &str, configured: &Store) -> bool {
    use crate::esdb::ConnectionString;

    let Ok(given) = ConnectionString::parse(connection) else { return false };
    let Ok(file) = ConnectionString::parse(&configured.connection) else { return false };

    let verifies = |connection: &ConnectionString| connection.tls() && connection.verifies_certificates();
    if (file.tls() && !given.tls()) || (verifies(&file) && !verifies(&given)) {
        return false;
    }

    // Only the store's own nodes have certificates from its CA, under whatever name they are reached.
    let is_vouched_for = verifies(&file) && configured.ca_file.is_some();
    let is_configured = |host: &str| file.hosts().iter().any(|known| known.host.eq_ignore_ascii_case(host));
    // The client may send the login to any of the hosts.
    is_vouched_for || given.hosts().iter().all(|address| is_configured(&address.host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{LoginSource, SecretFile};

    #[test]
    fn the_configured_login_goes_only_to_the_same_store_with_the_same_protection() {
        // The file's hosts and options, whether it has `ca_file`, the override, and whether that gets the login.
        let table = [
            ("a:1,b:1", true, "localhost:9", true),
            ("a:1,b:1", true, "c:1,a:1", true),
            ("a:1,b:1", false, "B:2,a:1", true),
            ("a:1,b:1", false, "c:1,a:1", false),
            ("a:1?tls=false", true, "a:1,c:1?tls=false", false),
            ("a:1?tls=false", false, "a:2?tls=false", true),
            ("a:1?tls=false", false, "a:1", true),
            ("a:1,b:1", false, "c:1", false),
            ("a:1", true, "a:1?tls=false", false),
            ("a:1", true, "a:1?tlsVerifyCert=false", false),
            ("a:1?tls=false", true, "c:1?tls=false", false),
            ("a:1?tlsVerifyCert=false", true, "c:1?tlsVerifyCert=false", false),
            ("a:1?tlsVerifyCert=false", true, "a:1?tls=false", false),
        ];

        for (file, has_ca_file, given, gets_login) in table {
            let mut configured = store_at(&format!("esdb://{file}"), None);
            configured.ca_file = has_ca_file.then(|| "ca.pem".into());
            configured.login = Some(LoginSource::File(SecretFile::new("key", "store.cred")));

            let store = store_at(&format!("esdb://{given}"), Some(configured));
            assert_eq!(store.login.is_some(), gets_login, "{file} to {given}");
            assert_eq!(store.is_login_withheld, !gets_login, "{file} to {given}");
        }
    }
}
