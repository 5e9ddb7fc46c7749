//! Builds an update request from a JSON document, whose fields may be spelt as in [`article::Input`].

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::app::failure::Failure;
use crate::app::names::cluster_or_only;
use crate::codec::{ParsedRequest, read_meant};
use crate::config::Config;
use crate::domain::ids::{NodeName, Revision};
use crate::event::fields::{UnusedField, article_names, offered_fields};
use crate::event::window::with_short_names;
use crate::event::{CheckWaived, UpdateRequested};
use crate::plan::Waiver;
use crate::views::article;

/// A preflight check to waive, for one node or for all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waived {
    check: String,
    node: Option<NodeName>,
}

/// Parses `CODE` or `CODE@NODE`.
pub(crate) fn parse_waiver(text: &str) -> Result<Waived, String> {
    let text = text.trim();
    let (check, node) = match text.split_once('@') {
        Some((check, node)) if !node.is_empty() => (check, Some(NodeName::from(node))),
        Some(_) => return Err("expected CODE or CODE@NODE, such as stopProtection@esdb-2".into()),
        None => (text, None),
    };
    Ok(Waived { check: check.to_owned(), node })
}

impl Waived {
    /// Builds the event that records this waiver. It refers to the request, which is revision 0 of the stream.
    pub(crate) fn event(&self, until: Option<jiff::Timestamp>, by: Option<String>, why: Option<String>) -> CheckWaived {
        CheckWaived { answers: Revision(0), check: Some(self.check.clone()), node: self.node.clone(), until, by, why }
    }
}

/// The fields of a request document that become [`CheckWaived`] events, and are no part of the request itself.
const WAIVER_FIELDS: &[&str] = &["waive", "waiveUntil"];

/// Lists the fields that a request document may have.
pub(crate) fn document_fields() -> String {
    format!("{}, {}", offered_fields().join(", "), WAIVER_FIELDS.join(", "))
}

/// The values of [`WAIVER_FIELDS`].
#[derive(Default)]
pub(crate) struct DocumentWaivers {
    pub checks: Vec<Waived>,
    pub until: Option<jiff::Timestamp>,
}

impl DocumentWaivers {
    /// Removes the fields from a document.
    pub fn take(document: &mut Value) -> Result<Self, Failure> {
        let entries: Vec<String> =
            take_field(document, "waive", r#"use a list, such as ["stopProtection@esdb-2"]"#)?.unwrap_or_default();
        let until = take_field(document, "waiveUntil", "use a time, as YYYY-MM-DDTHH:MM:SSZ")?;

        let mut checks = Vec::new();
        for entry in entries {
            checks.push(
                parse_waiver(&entry).map_err(|remedy| refuse_document(format!("`waive` has `{entry}`"), remedy))?,
            );
        }
        Ok(Self { checks, until })
    }
}

fn take_field<T: DeserializeOwned>(document: &mut Value, name: &str, remedy: &str) -> Result<Option<T>, Failure> {
    let value = document.as_object_mut().and_then(|fields| fields.remove(name)).unwrap_or_default();
    serde_json::from_value(value.clone()).map_err(|_| refuse_document(format!("`{name}` is {value}"), remedy.into()))
}

/// An update request with the waivers that are submitted along with it.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The first event of the update's stream.
    pub request: UpdateRequested,
    /// The waivers, which are written in the same append.
    pub waivers: Vec<CheckWaived>,
    /// Whether it retries a planned request.
    pub retries_planned: bool,
}

impl Submission {
    pub fn new(request: UpdateRequested, waivers: Vec<CheckWaived>) -> Self {
        Self { request, waivers, retries_planned: false }
    }

    pub(crate) fn of_follow_up(follow_up: &crate::update::follow_up::FollowUp, mut waivers: Vec<CheckWaived>) -> Self {
        waivers.extend_from_slice(&follow_up.waivers);
        Self { request: follow_up.request.clone(), waivers, retries_planned: follow_up.retries_planned }
    }

    pub(crate) fn valid_waivers(&self) -> Vec<Waiver> {
        self.waivers.iter().filter_map(|waiver| Waiver::of(waiver.answers, waiver)).collect()
    }
}

/// The fields of a document, none of which is repeated. A [`Map`] would silently keep the last value.
#[derive(Debug, Default)]
pub(crate) struct UniqueFields(pub Map<String, Value>);

impl<'de> serde::Deserialize<'de> for UniqueFields {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> serde::de::Visitor<'de> for UniqueFields {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = fields.next_entry::<String, Value>()? {
            if self.0.get(&name).is_some_and(|earlier| *earlier != value) {
                return Err(serde::de::Error::custom(format!("`{name}` has two values")));
            }
            self.0.insert(name, value);
        }
        Ok(self)
    }
}

const INVALID_DOCUMENT: &str = "invalid request document";

/// The fields of a node in the article's status document. Most are only output, because they are observed again.
const ARTICLE_NODE_FIELDS: &[&str] = &[
    "NodeName",
    "NodeUpdateStatusDetail",
    "NodeUpdateStatus",
    "NodeType",
    "NodeAddress",
    "NodePort",
    "Ec2InstanceId",
    "OriginalNodePriority",
    "CurrentNodePriority",
    "UpdateIterations",
];

/// Parses a request document as a worker would, but refuses every field that has no effect. `cluster` overrides the
/// cluster that the document names. The caller must have removed the [`WAIVER_FIELDS`].
pub(crate) fn from_document(
    cluster: Option<&str>,
    mut document: Value,
    config: &Config,
) -> Result<UpdateRequested, Failure> {
    let named = match &document["cluster"] {
        Value::String(name) => Some(name.as_str()),
        Value::Null => None,
        other => return Err(refuse_document(format!("`cluster` is {other}"), "use a cluster name".into())),
    };
    let cluster = cluster_or_only(cluster.or(named), config)?;
    if document["nodes"] == json!([]) {
        return Err(refuse_document(
            "`nodes` is empty".into(),
            "name a node, or remove it to update every node".into(),
        ));
    }

    let unused_in_nodes = UnusedField::within(&document, "EventStoreNodeUpdates", ARTICLE_NODE_FIELDS);
    if article::Input::recognises(&document) {
        convert_article_fields(&mut document).map_err(invalid(INVALID_DOCUMENT))?;
    }
    if let Some(fields) = document.as_object_mut() {
        fields.insert("cluster".into(), json!(cluster));
    }
    let ParsedRequest { request, mut unused } = ParsedRequest::read(document).map_err(invalid(INVALID_DOCUMENT))?;

    unused.extend(unused_in_nodes);
    require_no_unused_fields(&unused)?;

    // `rollbackOf` exempts an update from a change freeze, so a copied request must not carry it.
    if let Some(undone) = request.spec.rollback_of {
        return Err(refuse_document(
            "only a rollback sets `rollbackOf`".into(),
            format!("remove it, or run: `esdb-rollout rollback {undone}`"),
        ));
    }
    Ok(request)
}

/// Reports every recognised mistake, or else the first unknown field.
fn require_no_unused_fields(unused: &[UnusedField]) -> Result<(), Failure> {
    let mistakes = unused.iter().filter_map(|field| field.mistake.clone());
    let (found, mut remedies): (Vec<_>, Vec<_>) = mistakes.map(|mistake| (mistake.found, mistake.remedy)).unzip();
    if !found.is_empty() {
        remedies.dedup();
        return Err(refuse_document(found.join("; "), remedies.join("; ")));
    }

    let Some(UnusedField { path, .. }) = unused.first() else { return Ok(()) };
    let is_nested = path.contains('.');
    let valid = if is_nested { String::new() } else { format!(". Valid fields: {}", document_fields()) };
    Err(refuse_document(format!("unknown field `{path}`"), format!("correct or remove it{valid}")))
}

fn refuse_document(found: String, remedy: String) -> Failure {
    Failure::usage(found).with_remedy(remedy).during(INVALID_DOCUMENT)
}

/// Replaces the article's fields with a request's, and keeps all others. `nodes` overrides the selection that
/// `EventStoreNodeUpdates` implies, as `--nodes` does.
fn convert_article_fields(document: &mut Value) -> Result<(), String> {
    let mut article_fields = Map::new();
    for (article, own) in article_names() {
        let value = document.as_object_mut().and_then(|fields| fields.remove(&article)).unwrap_or_default();
        if value.is_null() {
            continue;
        }

        let is_repeated = value == document[&own] && !value.is_number();
        if !document[&own].is_null() && !is_repeated {
            return Err(format!("`{article}` and `{own}` are the same option, so only one may be set"));
        }
        if article::Input::FIELDS.contains(&article.as_str()) {
            article_fields.insert(article, value);
        } else {
            document[&own] = value;
        }
    }
    if let Some(fields) = document.as_object_mut() {
        fields.remove("ClusterUpdateStatus");
    }
    let input: article::Input = read_meant(article_fields.into())?;

    let converted = json!(input.into_request("".into()));
    for (name, value) in converted.as_object().into_iter().flatten() {
        if document[name].is_null() {
            document[name] = value.clone();
        }
    }
    Ok(())
}

/// Records who made a request and why, and normalizes the request's values as if they had come from a document.
///
/// `by` is only a default, because a document may name the requester. `why` overrides the reason in the document.
pub(crate) fn finalize(
    mut request: UpdateRequested,
    by: Option<String>,
    why: Option<String>,
) -> Result<UpdateRequested, Failure> {
    request.by = request.by.or(by);
    request.why = why.or(request.why);
    if let Some(window) = &mut request.window {
        window.cron = with_short_names(&window.cron);
    }

    let data = serde_json::to_value(request).map_err(Failure::other)?;
    let parsed = ParsedRequest::read(data).map_err(invalid("invalid request"))?;
    Ok(parsed.request)
}

fn invalid(what: &'static str) -> impl Fn(String) -> Failure {
    move |error| Failure::usage(error).with_remedy("correct it").during(what)
}
