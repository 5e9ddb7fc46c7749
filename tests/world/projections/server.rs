//! The simulator's engine and catalogue of projections behave as the server's do.

use esdb_rollout::sim::model::Record;
use esdb_rollout::sim::projections::{Catalog, CatalogError, EMIT_REFUSED, Script};
use serde_json::json;

use super::{CLUSTER_UPDATES, Line, STREAM, UPDATE_STATE, emitting_engine, record, recorded, records};

// The flags that the catalog takes.
const MAY_EMIT: bool = true;
const MAY_NOT_EMIT: bool = false;
const WITH_CHECKPOINT: bool = true;
const WITHOUT_CHECKPOINT: bool = false;

/// Covers errors at load time and at run time.
#[test]
fn the_engine_rejects_what_the_server_rejects() {
    // Each script or handler, with a part of its error.
    let loading = [
        ("fromAll(", "expected"),
        ("var x = 1;", "None of streams"),
        ("fromAll().transformBy(function (s) { return s; })", "not a function"),
        ("fromStream('a').foreachStream().when({})", "not a function"),
        ("fromCategory('a', 'b').foreachStream().when({})", "not supported on stream based sources"),
        (
            "fromCategory('a').when({ A: function () {}, $any: function () {} })",
            "Both AllEvents and specific event filters",
        ),
        ("fromCategory('a').when({ $deleted: function () {} })", "only supported with foreachStream"),
        ("options({ reorderEvents: true }); fromAll().when({})", "only available in fromStreams"),
        ("options({ unknown: true }); fromAll().when({})", "Unrecognized option: unknown"),
        ("options({ biState: 1 }); fromAll().when({})", "Invalid value"),
        ("eval('1'); fromAll().when({})", "not a function"),
        ("(function () {}).constructor('return 1')(); fromAll()", "not a function"),
    ];

    for (text, why) in loading {
        let fault = Script::load(text).map(drop).expect_err(text);
        assert!(fault.0.contains(why), "{text}: {fault}");
    }

    let running = [
        ("throw new Error('boom')", "boom"),
        ("return e.body.x", "Unable to cast"),
        ("fromAll()", "not defined"),
        ("while (true) {}", "too long"),
        ("emit('a', 'b', 5)", "object expected (Parameter 'eventBody')"),
        ("emit('', 'b', {})", "Value cannot be null. (Parameter 'streamId')"),
        ("emit('a', 'b')", "invalid number of parameters"),
        ("linkTo('a', { streamId: 's' })", "Invalid link to event undefined@s"),
        ("linkTo('a')", "wrong number of parameters"),
    ];

    for (code, why) in running {
        let source = format!("fromCategory('clusterUpdate').when({{ A: function (s, e) {{ {code} }} }})");
        let mut run = emitting_engine(&source);
        let fault = run.process(&record(STREAM, 0, &Line::new("A", &json!(5)))).map(drop).expect_err(code);

        assert!(fault.0.starts_with("The test projection failed to process an event.\r\nHandler: "), "{fault}");
        assert!(fault.0.contains("Event Position: $ce-clusterUpdate: 0\r\n\r\nMessage:\r\n\r\n"), "{fault}");
        assert!(fault.0.contains(why), "{code}: {fault}");
        assert_eq!(run.position(), "$ce-clusterUpdate: -1");
        assert_eq!(run.state(""), None);
    }
}

/// `projections deploy` resets a projection, updates its source code and resets it again. The first reset drops the old
/// states, even if the deployment is interrupted before the second reset.
#[test]
fn updated_source_code_inherits_old_states_unless_reset_first() {
    let log = records(&recorded("completed"));
    for is_reset in [false, true] {
        let mut catalog = Catalog::new();
        catalog.create("states", UPDATE_STATE, MAY_NOT_EMIT).unwrap();
        catalog.advance(0, &log);
        catalog.disable("states", WITH_CHECKPOINT).unwrap();
        if is_reset {
            catalog.reset("states").unwrap();
        }

        let newer = UPDATE_STATE.replace("\"completed\"", "\"done\"");
        catalog.update("states", &newer, Some(MAY_NOT_EMIT)).unwrap();
        catalog.enable("states").unwrap();
        catalog.advance(0, &log);

        let state = catalog.state("states", STREAM).unwrap().unwrap();
        assert_eq!(state["status"], if is_reset { "done" } else { "completed" });
    }
}

/// The server reports the progress that a projection had when it last ran.
#[test]
fn a_stopped_projection_keeps_its_progress_while_the_log_grows() {
    let log = records(&recorded("completed"));
    let (before, after) = log.split_at(log.len() / 2);
    let mut catalog = Catalog::new();
    catalog.create("states", UPDATE_STATE, MAY_NOT_EMIT).unwrap();
    catalog.advance(0, before);

    catalog.disable("states", WITH_CHECKPOINT).unwrap();
    catalog.advance(before.len(), after);

    let statistics = catalog.statistics("states").unwrap();
    assert_eq!(statistics.status, "Stopped");
    assert_eq!(statistics.progress, 100.0);
}

#[test]
fn the_catalog_follows_the_servers_projection_lifecycle() {
    let log: Vec<Record> = records(&recorded("completed"));
    let mut catalog = Catalog::new();
    catalog.create("links", CLUSTER_UPDATES, MAY_NOT_EMIT).unwrap();
    assert_eq!(catalog.create("links", CLUSTER_UPDATES, MAY_NOT_EMIT), Err(CatalogError::Conflict));

    // The script emits, although it may not.
    catalog.advance(0, &log);
    let faulted = catalog.statistics("links").unwrap();
    assert_eq!(faulted.status, "Faulted (Enabled)");
    assert_eq!(faulted.reason, EMIT_REFUSED);
    assert_eq!(faulted.position, "$ce-clusterUpdate: -1");
    assert_eq!(faulted.progress, -1.0);

    // It runs once it may emit and has been enabled again.
    catalog.update("links", CLUSTER_UPDATES, Some(MAY_EMIT)).unwrap();
    catalog.advance(0, &log);
    assert_eq!(catalog.statistics("links").unwrap().status, "Faulted (Enabled)", "until it is enabled");

    catalog.enable("links").unwrap();
    catalog.advance(0, &log);
    let running = catalog.statistics("links").unwrap();
    assert_eq!(running.status, "Running");
    assert_eq!(running.progress, 100.0);
    assert_eq!(running.position, format!("$ce-clusterUpdate: {}", log.len() - 1));
    let links = catalog.emissions();
    assert_eq!(links.len(), 3);

    assert_eq!(catalog.delete("links"), Err(CatalogError::OperationFailed("it is enabled")));
    catalog.disable("links", WITH_CHECKPOINT).unwrap();
    assert_eq!(catalog.statistics("links").unwrap().checkpoint, running.position);

    // After a reset, it starts from the beginning.
    catalog.reset("links").unwrap();
    assert_eq!(catalog.statistics("links").unwrap().position, "$ce-clusterUpdate: -1");
    catalog.enable("links").unwrap();
    catalog.advance(0, &log);
    let again = catalog.emissions();
    assert_eq!(again.len(), links.len(), "a reset emits every link again");
    assert!(again.iter().zip(&links).all(|(new, old)| new.id != old.id));
    assert!(again.iter().zip(&links).all(|(new, old)| new.event.data == old.event.data));

    // Without `$by_category`, the projection has no input.
    catalog.disable("$by_category", WITH_CHECKPOINT).unwrap();
    catalog.reset("links").unwrap();
    let more = [log.clone(), records(&recorded("rejected"))].concat();
    catalog.advance(0, &more);
    assert_eq!(catalog.statistics("links").unwrap().position, running.position);

    catalog.disable("links", WITHOUT_CHECKPOINT).unwrap();
    catalog.delete("links").unwrap();
    assert_eq!(catalog.statistics("links"), Err(CatalogError::NotFound));
}
