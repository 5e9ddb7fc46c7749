//! `init` in an event store whose streams somebody has deleted, locked differently, or used for something else.

use esdb_rollout::sim::model::{ProposedEvent, Write};
use serde_json::{Value, json};
use uuid::Uuid;

use super::operators::{append_as_app, assert_closed_to_app, configured, first_line};
use super::{DOCTOR, PLAN, append, last_event, shell};
use crate::fixture::{FILE, exit};

const INIT: &str = "esdb-rollout init";
const ADMINS_INIT: &str = "esdb-rollout init --credentials-file ADMIN.cred";
const RECORD: &str = "updateWorkerAccess";
const CHECKPOINT: &str = "updateWorkerCheckpoint";
const OPERATORS: [&str; 3] = ["$admins", "$ops", "esdb-rollout"];

#[test]
fn init_restores_what_a_soft_delete_has_hidden_and_reports_only_what_it_reads_back() {
    let fixture = configured();
    shell(&fixture, INIT, 0, &["can now control"]);

    // The streams that are deleted, what `doctor` finds, and the repair with its result.
    for (streams, finding, init, result) in [
        (&[RECORD][..], "not restricted", INIT, "can now control"),
        (&[CHECKPOINT], "has no lock", INIT, "already restricted"),
        (&[RECORD, CHECKPOINT], "not restricted", ADMINS_INIT, "can now control"),
    ] {
        for stream in streams {
            fixture.write_stream(stream, Write::Delete);
        }
        shell(&fixture, DOCTOR, exit::ERROR, &[finding]);
        shell(&fixture, init, 0, &[result]);
        shell(&fixture, DOCTOR, 0, &["restricted to operators"]);
    }
    assert_closed_to_app(&fixture, &[RECORD.into(), CHECKPOINT.into()]);

    // A booking outlasts the checkpoint.
    let booking = shell(&fixture, "esdb-rollout start --strategy restart --not-before 2099-01-03T02:00:00Z", 0, &[]);
    fixture.write_stream(CHECKPOINT, Write::Delete);
    shell(&fixture, INIT, 0, &["already initialised"]);
    shell(&fixture, "esdb-rollout list", 0, &[&first_line(&booking), "booked"]);

    // This hides the next record too.
    append(&fixture, &format!("$${RECORD}"), "$metadata", &json!({ "$tb": 1000 }));
    let output = shell(&fixture, INIT, exit::ERROR, &["not restricted", "$tb"]);
    assert!(!output.contains("can now control"), "{output}");
    append(&fixture, &format!("$${RECORD}"), "$metadata", &json!({}));
    shell(&fixture, INIT, 0, &["control the updates of prod"]);
}

#[test]
fn init_names_the_way_out_of_a_hard_delete() {
    let fixture = configured();
    shell(&fixture, INIT, 0, &[]);

    // Updates do without this stream, and nobody can write it.
    fixture.write_stream("probedCluster-prod", Write::Tombstone);
    shell(&fixture, INIT, 0, &["already restricted"]);
    shell(&fixture, DOCTOR, 0, &["restricted to operators"]);

    fixture.write_stream("updatedCluster-prod", Write::Tombstone);
    shell(&fixture, INIT, exit::REFUSED, &["updatedCluster-prod", "another name"]);
    fixture.write(FILE, fixture.read(FILE).replace("[clusters.prod]", "[clusters.main]"));
    shell(&fixture, INIT, 0, &["can now control the updates of main"]);

    fixture.write_stream(RECORD, Write::Tombstone);
    let output = shell(&fixture, ADMINS_INIT, exit::REFUSED, &[RECORD, "separate event store"]);
    assert!(!output.contains("another name"), "{output}");
}

#[test]
fn a_lock_counts_as_the_server_reads_it_and_init_widens_a_narrower_one() {
    let fixture = configured();
    shell(&fixture, INIT, 0, &[]);
    let metadata = "$$updateWorkerReserved";
    let lock = last_event(&fixture, metadata);
    let set_acl = |acl: Value| append(&fixture, metadata, "$metadata", &json!({ "$acl": acl }));

    let data = lock.to_string().into_bytes();
    let id = Uuid::max();
    let unmarked = ProposedEvent { id, event_type: "$metadata".into(), is_json: false, data, metadata: Vec::new() };
    fixture.write_stream(metadata, Write::Append(vec![unmarked]));
    shell(&fixture, DOCTOR, exit::ERROR, &["not restricted"]);
    shell(&fixture, &format!("{ADMINS_INIT} --worker-user rollout"), 0, &["can now control"]);
    assert_closed_to_app(&fixture, &["updateWorkerReserved".into()]);

    // The server writes a single role as text.
    set_acl(json!({ "$w": ["esdb-rollout", "$ops", "$admins"], "$d": "$admins", "$mw": OPERATORS }));
    shell(&fixture, PLAN, 0, &[]);
    set_acl(json!({ "$w": ["$ops", "app"], "$d": "$admins", "$mw": OPERATORS }));
    shell(&fixture, PLAN, exit::REFUSED, &["not restricted"]);

    let narrower = [
        (json!({ "$w": "$ops", "$d": "$admins", "$mw": "$ops" }), INIT),
        (json!({ "$w": "$ops", "$d": [], "$mw": "$admins" }), ADMINS_INIT),
    ];
    for (acl, init) in narrower {
        set_acl(acl);
        shell(&fixture, DOCTOR, 0, &["restricted to operators"]);
        if init == ADMINS_INIT {
            shell(&fixture, INIT, exit::ERROR, &[ADMINS_INIT]);
        }
        shell(&fixture, init, 0, &["already restricted"]);
        assert_eq!(last_event(&fixture, metadata), lock);
    }

    // `grant` names no user in a lock, which would then be none.
    set_acl(json!({ "$w": "$admins", "$d": "$admins", "$mw": "$admins" }));
    shell(&fixture, "esdb-rollout grant ops --credentials-file ADMIN.cred", 0, &["can now"]);
    assert_eq!(last_event(&fixture, metadata), lock);
}

#[test]
fn only_an_admins_init_locks_the_stream_of_an_application() {
    let fixture = configured();
    let append_failure = |n: u32| append_as_app(&fixture, "updateFailures", "FirmwareUpdateFailed", &json!({ "n": n }));
    assert_eq!(append_failure(1), "201");

    for init in [INIT, "esdb-rollout init --dry-run"] {
        shell(&fixture, init, exit::REFUSED, &["updateFailures", "separate event store", ADMINS_INIT]);
    }
    assert_eq!(append_failure(2), "201");

    shell(&fixture, ADMINS_INIT, 0, &["warning: another program has written to updateFailures", "can now control"]);
    assert_eq!(append_failure(3), "401");
    let output = shell(&fixture, INIT, 0, &["already restricted"]);
    assert!(!output.contains("updateFailures"), "{output}");
}
