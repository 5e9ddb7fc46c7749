//! The field names of a request, and the fields of a document that would have no effect.

use serde_json::Value;

use super::strategy::WITH_CAPACITY;
use crate::domain::reason::Code;
use crate::event::{Event, Kind, Reason};

/// The fields of a request that users may set.
pub const FIELDS: &[&str] = &[
    "cluster",
    "strategy",
    "targetInstanceType",
    "nodes",
    "fallbackTypes",
    "onFailure",
    "onSilentNode",
    "nodeTimeoutSeconds",
    "planDigest",
    "gates",
    "notBefore",
    "window",
    "dwellSeconds",
    "acceptDowntime",
    "supersedes",
    "resumes",
    "by",
    "why",
    "run",
    "scavenge",
    "probe",
    "canary",
    "onlyFrom",
    "startWithinSeconds",
];

/// Fields that are read, but never offered: validation refuses the first, and only a rollback sets the second.
const UNLISTED: &[&str] = &["replicasTogether", "rollbackOf"];

/// The fields within these fields. The other objects of a request refuse unknown fields when they are parsed.
const NESTED: [(&str, &[&str]); 2] = [
    ("window", &["cron", "minutes", "timeZone"]),
    ("resumes", &["node", "done", "originalPriority", "spentSeconds", "leftAs"]),
];

/// The names in the article's documents, each with the request's. Clients convert them before they append a request,
/// because older workers do not read them.
pub const ARTICLE_NAMES: [(&str, &str); 8] = [
    ("UpdateStrategy", "strategy"),
    ("TargetInstanceType", "targetInstanceType"),
    ("MaxNumberOfIterationsPerNodeUpdate", "nodeTimeoutSeconds"),
    ("EventStoreNodeUpdates", "resumes"),
    ("Run", "run"),
    ("Scavenge", "scavenge"),
    ("Probe", "probe"),
    ("Canary", "canary"),
];

/// Names that a client may guess for a restriction, each with its remedy. Ignoring one would do more than was asked.
const GUESSED_RESTRICTIONS: [(&str, &str); 9] = [
    ("node", "use the list `nodes` instead"),
    ("gate", "use the list `gates` instead"),
    ("dwell", "use `dwellSeconds` instead"),
    ("nodeTimeout", "use `nodeTimeoutSeconds` instead"),
    ("maxWriteGap", "use `maxWriteGapSeconds` within `probe` instead"),
    ("startAt", "use `notBefore` instead"),
    ("startWithin", "use `startWithinSeconds` instead"),
    ("maintenanceWindow", "use `window` instead"),
    ("dryRun", "for a dry run, use `esdb-rollout plan --from FILE` without that field; for a real one, remove it"),
];

/// A shorter name is one letter away from too many ordinary words, as `nodes` is from `notes`.
const TYPO_FROM_LETTERS: usize = 6;

/// The most fields that are reported, and the most characters of each name. A rejection must fit into an event.
const REPORTED_MAX: usize = 10;
const NAME_MAX: usize = 60;

/// A field of a request that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedField {
    /// Such as `ticket` or `window.days`.
    pub path: String,
    /// Why the request must not run. `None` if the field resembles no known one, so that it may be the client's own.
    pub mistake: Option<Reason>,
}

impl UnusedField {
    /// Lists the unused fields of a request from which the spec has been taken, mistakes first.
    pub(crate) fn all_in(data: &Value) -> Vec<Self> {
        let mut unused = Self::among("", data, &[FIELDS, UNLISTED].concat());
        for field in unused.iter_mut().filter(|field| field.mistake.is_none()) {
            field.mistake = from_the_article(&field.path).or_else(|| guessed_restriction(&field.path, data));
        }

        for (name, strategy) in [("run", "Command"), ("scavenge", "Scavenge")] {
            if !data[name].is_null() {
                let found = format!("`{name}` requires `strategy` to be {strategy}");
                let remedy = format!("set \"strategy\": \"{strategy}\", or remove `{name}`");
                unused.push(Self { path: name.into(), mistake: Some(mistake(found, remedy)) });
            }
        }
        unused.extend(NESTED.iter().flat_map(|(parent, known)| Self::within(data, parent, known)));

        unused.sort_by_key(|field| (field.mistake.is_none(), field.path.clone()));
        unused.dedup();
        unused.truncate(REPORTED_MAX);
        unused
    }

    /// Lists the fields other than `known` in the field `parent`, which is an object or a list of them.
    pub fn within(data: &Value, parent: &str, known: &[&str]) -> Vec<Self> {
        let objects = match data[parent].as_array() {
            Some(list) => list.as_slice(),
            None => std::slice::from_ref(&data[parent]),
        };
        objects.iter().flat_map(|object| Self::among(&format!("{parent}."), object, known)).collect()
    }

    fn among(prefix: &str, object: &Value, known: &[&str]) -> Vec<Self> {
        let Some(fields) = object.as_object() else { return Vec::new() };
        let unknown_names = fields.keys().filter(|name| !known.contains(&name.as_str()));
        unknown_names.map(|name| Self::unknown(prefix, name, known)).collect()
    }

    /// A field that is not among `known`. It is a mistake if it resembles one of them.
    fn unknown(prefix: &str, name: &str, known: &[&str]) -> Self {
        let name: String = name.chars().take(NAME_MAX).collect();
        let path = format!("{prefix}{name}");
        let mistake = known.iter().find(|known| resembles(&name, known)).map(|meant| {
            mistake(format!("unknown field `{path}`, which resembles `{meant}`"), "rename or remove it".into())
        });
        Self { path, mistake }
    }
}

fn mistake(found: String, remedy: String) -> Reason {
    Reason::of(Code::BAD_REQUEST, found, "no field that looks like an option but would be ignored", remedy)
}

fn from_the_article(name: &str) -> Option<Reason> {
    let remedy = match ARTICLE_NAMES.iter().find(|(article, _)| resembles(name, article)) {
        Some((_, meant)) => format!("use `{meant}` instead"),
        None if resembles(name, "HoldCapacity") => {
            format!("add the suffix {WITH_CAPACITY} to `strategy` instead")
        }
        None => return None,
    };
    Some(mistake(format!("unknown field `{name}`"), remedy))
}

fn guessed_restriction(name: &str, data: &Value) -> Option<Reason> {
    let (_, remedy) = GUESSED_RESTRICTIONS.iter().find(|(guessed, _)| letters(name) == letters(guessed))?;
    if data[name] == false {
        return None;
    }
    Some(mistake(format!("unknown field `{name}`"), (*remedy).into()))
}

/// The command that an event type names, perhaps with a typo.
pub fn intended_command(type_name: &str) -> Option<&'static str> {
    let mut commands = Event::TYPES.iter().copied().filter(|known| Event::kind_of(known) == Some(Kind::Command));
    commands.find(|command| resembles(type_name, command))
}

/// A name without case and separators.
fn letters(name: &str) -> String {
    name.to_lowercase().chars().filter(|c| c.is_alphanumeric()).collect()
}

/// Whether a name differs from a known one only in case and separators, or by one added, missing, wrong or swapped
/// letter.
fn resembles(name: &str, known: &str) -> bool {
    let name = letters(name);
    let known = letters(known);
    let allowed_typos = if known.chars().count() < TYPO_FROM_LETTERS { 0 } else { 1 };
    strsim::osa_distance(&name, &known) <= allowed_typos
}
