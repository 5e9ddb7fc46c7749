//! The options that name an existing update.

use clap::Args;
use uuid::Uuid;

use crate::app::names::update_id;
use crate::domain::ids::{UPDATE_PREFIX, UpdateId};

/// The minimum length of an id prefix.
const MIN_PREFIX_LEN: usize = 4;

/// The help of the id, for a subcommand that defaults to the latest update.
pub(crate) const LATEST_HELP: &str =
    "Update id or a unique prefix [default: the update in progress, or else the latest]";

/// An update id, as the user has typed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypedId {
    Complete(UpdateId),
    /// The normalised start of an id, which must be looked up in the event store.
    Prefix(String),
}

impl TypedId {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let normalised = text.trim().trim_end_matches('…').to_lowercase();
        let prefix = normalised.strip_prefix(&UPDATE_PREFIX.to_lowercase()).unwrap_or(&normalised);

        let has_prefix_length = (MIN_PREFIX_LEN..36).contains(&prefix.len());
        let has_id_characters = prefix.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        if has_prefix_length && has_id_characters && Uuid::parse_str(prefix).is_err() {
            return Ok(Self::Prefix(prefix.to_owned()));
        }
        update_id(text).map(Self::Complete)
    }
}

/// The update that a subcommand is about.
#[derive(Args, Debug, Default)]
pub struct UpdateArgs {
    /// Update id or a unique prefix [default: the only update in progress]
    #[arg(value_name = "ID", value_parser = TypedId::parse)]
    pub id: Option<TypedId>,
    /// Select an update of this cluster, and refuse any other
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_may_be_abbreviated() {
        let id = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";
        assert_eq!(TypedId::parse(id), Ok(TypedId::Complete(update_id(id).unwrap())));
        for (typed, prefix) in [("6f1c2a34", "6f1c2a34"), ("clusterUpdate-6F1C2A34-5b", "6f1c2a34-5b")] {
            assert_eq!(TypedId::parse(typed), Ok(TypedId::Prefix(prefix.to_owned())));
        }
        for text in ["prod", "6f1", "", "ONLY"] {
            assert!(TypedId::parse(text).is_err(), "{text}");
        }
    }
}
