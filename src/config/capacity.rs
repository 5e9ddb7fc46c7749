//! The limit on a cluster's capacity reservations: `max_reserved_places`.

use super::{ConfigReader, Section};
use crate::domain::capacity::RESERVED_PLACES;

/// Reads `max_reserved_places` from a cluster's section.
pub(super) fn places(reader: &mut ConfigReader, cluster: &mut Section) -> u32 {
    cluster.positive_integer(reader, "max_reserved_places").unwrap_or(RESERVED_PLACES)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Config;
    use super::*;

    #[test]
    fn a_cluster_has_its_own_limit_or_the_default() {
        let places = |line: &str| {
            let text = format!("[clusters.prod]\nseeds = [\"a:1\"]\n{line}\n");
            Config::parse(Path::new("x.toml"), &text).map(|config| config.clusters[&"prod".into()].max_reserved_places)
        };
        assert_eq!((places("").unwrap(), places("max_reserved_places = 3").unwrap()), (RESERVED_PLACES, 3));
        let error = places("max_reserved_places = 0").unwrap_err().to_string();
        assert!(error.contains("clusters.prod.max_reserved_places: expected a positive integer"), "{error}");
    }
}
