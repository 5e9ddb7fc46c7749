//! The field names of a request, and the fields of a document that would have no effect.

use std::sync::LazyLock;

use heck::{ToLowerCamelCase, ToUpperCamelCase};
use serde_json::Value;

use crate::domain::reason::Code;
use crate::event::{Event, Kind, Reason, ResumedNode, Spec, UpdateRequested, Window};

/// The names of a [`Spec`]'s options.
pub static OPTIONS: LazyLock<Vec<String>> = LazyLock::new(|| json_names(Spec::FIELDS, &["operation"]));

/// Every field of a request.
static OF_A_REQUEST: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut names = json_names(UpdateRequested::FIELDS, &["spec"]);
    names.push("strategy".into());
    names.extend(spec_fields());
    names
});

static OF_A_WINDOW: LazyLock<Vec<String>> = LazyLock::new(|| json_names(Window::FIELDS, &[]));
static OF_A_RESUMED_NODE: LazyLock<Vec<String>> = LazyLock::new(|| json_names(ResumedNode::FIELDS, &[]));

/// The fields that hold the arguments of an operation, each with its strategy.
const ARGUMENTS: [(&str, &str); 2] = [("run", "Command"), ("scavenge", "Scavenge")];

/// The article's names for fields of a request.
const ARTICLE_NAMES: [(&str, &str); 4] = [
    ("UpdateStrategy", "strategy"),
    ("TargetInstanceType", "targetInstanceType"),
    ("MaxNumberOfIterationsPerNodeUpdate", "nodeTimeoutSeconds"),
    ("EventStoreNodeUpdates", "resumes"),
];

fn json_names(rust_names: &[&str], omitted: &[&str]) -> Vec<String> {
    rust_names.iter().filter(|name| !omitted.contains(name)).map(|name| name.to_lower_camel_case()).collect()
}

/// The fields that hold a request's spec, other than `strategy`.
fn spec_fields() -> impl Iterator<Item = String> {
    ARGUMENTS.into_iter().map(|(name, _)| name.to_owned()).chain(OPTIONS.iter().cloned())
}

/// The fields of a request that users may set. Validation refuses `replicasTogether`, and only a rollback sets
/// `rollbackOf`.
pub fn offered_fields() -> Vec<String> {
    let mut names = OF_A_REQUEST.clone();
    names.retain(|name| !["replicasTogether", "rollbackOf"].contains(&name.as_str()));
    names
}

/// The names in the article's documents, each with the request's. Those that the article lacks are in its style.
/// Clients convert them before they append a request, because workers do not read them.
pub fn article_names() -> Vec<(String, String)> {
    let of_the_article = ARTICLE_NAMES.map(|(article, own)| (article.to_owned(), own.to_owned()));
    of_the_article.into_iter().chain(spec_fields().map(|own| (own.to_upper_camel_case(), own))).collect()
}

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
        let mut unused = Self::among("", data, OF_A_REQUEST.as_slice());
        for field in unused.iter_mut().filter(|field| field.mistake.is_none()) {
            field.mistake = from_the_article(&field.path).or_else(|| guessed_restriction(&field.path, data));
        }

        for (name, strategy) in ARGUMENTS {
            if !data[name].is_null() {
                let found = format!("`{name}` requires `strategy` to be {strategy}");
                let remedy = format!("set \"strategy\": \"{strategy}\", or remove `{name}`");
                unused.push(Self { path: name.into(), mistake: Some(mistake(found, remedy)) });
            }
        }

        // The other objects of a request refuse unknown fields when they are parsed.
        unused.extend(Self::within(data, "window", OF_A_WINDOW.as_slice()));
        unused.extend(Self::within(data, "resumes", OF_A_RESUMED_NODE.as_slice()));

        unused.sort_by_key(|field| (field.mistake.is_none(), field.path.clone()));
        unused.dedup();
        unused.truncate(REPORTED_MAX);
        unused
    }

    /// Lists the fields other than `known` in the field `parent`, which is an object or a list of them.
    pub fn within(data: &Value, parent: &str, known: &[impl AsRef<str>]) -> Vec<Self> {
        let objects = match data[parent].as_array() {
            Some(list) => list.as_slice(),
            None => std::slice::from_ref(&data[parent]),
        };
        objects.iter().flat_map(|object| Self::among(&format!("{parent}."), object, known)).collect()
    }

    fn among(prefix: &str, object: &Value, known: &[impl AsRef<str>]) -> Vec<Self> {
        let Some(fields) = object.as_object() else { return Vec::new() };
        let unknown_names = fields.keys().filter(|name| known.iter().all(|known| known.as_ref() != *name));
        unknown_names.map(|name| Self::unknown(prefix, name, known)).collect()
    }

    /// A field that is not among `known`. It is a mistake if it resembles one of them.
    fn unknown(prefix: &str, name: &str, known: &[impl AsRef<str>]) -> Self {
        let name: String = name.chars().take(NAME_MAX).collect();
        let path = format!("{prefix}{name}");
        let mistake = known.iter().map(AsRef::as_ref).find(|known| resembles(&name, known)).map(|meant| {
            mistake(format!("unknown field `{path}`, which resembles `{meant}`"), "rename or remove it".into())
        });
        Self { path, mistake }
    }
}

fn mistake(found: String, remedy: String) -> Reason {
    Reason::of(Code::BAD_REQUEST, found, "no field that looks like an option but would be ignored", remedy)
}

fn from_the_article(name: &str) -> Option<Reason> {
    let (_, meant) = ARTICLE_NAMES.iter().find(|(article, _)| resembles(name, article))?;
    Some(mistake(format!("unknown field `{name}`"), format!("use `{meant}` instead")))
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
