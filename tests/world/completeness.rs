//! Every option and every added event type is in each list and conversion that needs it. The compiler cannot check
//! these.

use esdb_rollout::cli::request::{RequestArgs, with_document};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{Revision, UpdateId};
use esdb_rollout::domain::time::Moment;
use esdb_rollout::ports::StoredEvent;
use esdb_rollout::views::article::status_document;
use esdb_rollout::views::operation::options;
use esdb_rollout::views::timeline::Line;
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::event::Spec;
use esdb_rollout_core::update::History;
use esdb_rollout_rig::{feature_types, put_spec};
use jiff::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

/// A history of one event.
fn history_of(event_type: &str, data: Value) -> History {
    let stored = StoredEvent {
        stream: UpdateId(Uuid::max()).stream(),
        revision: Revision(0),
        position: None,
        id: Uuid::nil(),
        event_type: event_type.into(),
        data,
        metadata: json!({ "worker": "w1", "incarnation": Uuid::nil() }),
        is_json: true,
        created: Timestamp::UNIX_EPOCH,
    };
    History::from_iter([decode(&stored, Moment::default())])
}

fn request_with(spec: &Spec) -> Value {
    let mut request = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
    put_spec(spec, &mut request);
    request
}

fn without(spec: &Spec, option: &str) -> Spec {
    let mut fields = json!(spec);
    fields.as_object_mut().unwrap().remove(option);
    serde_json::from_value(fields).unwrap()
}

fn names(object: &Value) -> impl Iterator<Item = &str> {
    object.as_object().unwrap().keys().map(String::as_str)
}

#[test]
fn every_option_survives_a_stored_request() {
    let spec = Spec::with_every_option();
    let history = history_of("UpdateRequested", request_with(&spec));
    assert_eq!(history.update().spec(), &spec);
}

/// An older worker ignores an unknown field, but rejects an unknown strategy. It may run a rollback as a plain resize.
#[test]
fn every_option_changes_the_name_of_the_strategy() {
    let sample = json!(Spec::with_every_option());
    for name in names(&sample).filter(|name| !["operation", "rollbackOf"].contains(name)) {
        let alone = serde_json::from_value(json!({ "operation": sample["operation"], name: sample[name] })).unwrap();
        assert_eq!(request_with(&alone)["strategy"], "Ec2InstanceTypeUpdateWithOptions", "{name}");
    }
}

#[test]
fn every_option_survives_the_status_document() {
    let history = history_of("UpdateRequested", request_with(&Spec::with_every_option()));
    let mut document = json!(status_document(&history, Timestamp::UNIX_EPOCH));
    document["cluster"] = "prod".into();
    let submission = with_document(&RequestArgs::default(), Some(document), &Config::default()).unwrap();

    // The conditions describe only how the update started, and only a rollback sets `rollbackOf`.
    let expected = Spec { rollback_of: None, ..Spec::with_every_option().without_conditions() };
    assert_eq!(submission.request.spec, expected);
}

#[test]
fn the_status_describes_every_option() {
    let spec = Spec::with_every_option();
    for name in names(&json!(spec)).filter(|name| *name != "operation") {
        assert_ne!(options(&without(&spec, name)), options(&spec), "`options` omits {name}");
    }
}

#[test]
fn the_timeline_has_details_for_every_added_event_type() {
    for name in feature_types() {
        let path = format!("{}/tests/fixtures/events/added/{name}.json", env!("CARGO_MANIFEST_DIR"));
        let example = std::fs::read(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let example: Value = serde_json::from_slice(&example).unwrap();
        let history = history_of(name, example.clone());
        let event = history.recorded()[0].event().unwrap_or_else(|| panic!("{path} is not read as {name}"));

        if example.get("group").is_some() {
            assert!(event.group().is_some(), "list {name} under `GroupFeature` in `events!`");
        } else if example.get("node").is_some() {
            assert!(event.node().is_some(), "list {name} under `NodeFeature` in `events!`");
        }

        let details = Line::in_history(&history.recorded()[0], &history).essence;
        assert!(!details.is_empty(), "`essence` in timeline/features.rs lacks {name}");
    }
}
