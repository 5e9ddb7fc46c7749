//! Replays the recorded access rules in order. The recording has only results, so this module supplies the requests.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use esdb_rollout::sim::wire::proto::streams::append_req::ProposedMessage;
use esdb_rollout::sim::wire::proto::streams::append_req::options::ExpectedStreamRevision as Expected;
use esdb_rollout::sim::wire::proto::streams::read_req::options::{CountOption, SubscriptionOptions};
use esdb_rollout::sim::wire::proto::streams::streams_client::StreamsClient;
use esdb_rollout::sim::wire::proto::streams::*;
use esdb_rollout::sim::wire::{ADMINS, Certificates, OPS, Security, User, serve_with};
use esdb_rollout::sim::world::{SimWorld, World};
use futures::stream;

use super::*;
use crate::security::{channel, install_tls_provider};
use crate::support::{all_know_all, config};

const RECORDING: &str = include_str!("../../fixtures/recorded/26.0.3/access-rules.jsonl");
const PASSWORD: &str = "changeit";
const APPROVERS: &str = "esdb-rollout";
const OPERATORS: [&str; 3] = [ADMINS, OPS, APPROVERS];
const JSON: &str = "application/json";
/// A revision that no stream reaches.
const UNREACHABLE: Expected = Expected::Revision(1 << 62);

/// Returns metadata that lets only operators write, and only admins delete.
fn lock() -> Value {
    json!({"$acl": {"$w": OPERATORS, "$d": [ADMINS], "$mw": OPERATORS}})
}

fn lock_with(key: &str, value: Value) -> Value {
    let mut metadata = lock();
    metadata[key] = value;
    metadata
}

fn event(event_type: &str, content_type: &str, data: &Value) -> ProposedMessage {
    ProposedMessage {
        id: id("random"),
        metadata: BTreeMap::from([
            ("type".to_owned(), event_type.to_owned()),
            ("content-type".to_owned(), content_type.to_owned()),
        ]),
        custom_metadata: Vec::new(),
        data: data.to_string().into_bytes(),
    }
}

fn one_event() -> Vec<ProposedMessage> {
    vec![event("t", JSON, &json!({}))]
}

/// Returns the event for a form of the lock that the recording names.
fn lock_in_form(form: &str) -> ProposedMessage {
    let metadata = |data: Value| event("$metadata", JSON, &data);
    match form {
        "text as $maxAge" => metadata(lock_with("$maxAge", json!("60"))),
        "zero as $maxCount" => metadata(lock_with("$maxCount", json!(0))),
        "null as $maxAge" => metadata(lock_with("$maxAge", Value::Null)),
        "null as $r" => {
            let mut data = lock();
            data["$acl"]["$r"] = Value::Null;
            metadata(data)
        }
        "an unknown key" => metadata(lock_with("owner", Value::Null)),
        "not marked as JSON" => event("$metadata", "application/octet-stream", &lock()),
        "another event type" => event("t", JSON, &lock()),
        other => panic!("unknown form {other}"),
    }
}

fn revision(text: &str) -> u64 {
    match text {
        "2^31" => 1 << 31,
        "2^53" => 1 << 53,
        "2^62" => 1 << 62,
        "i64::MAX-1" => (1 << 63) - 2,
        "i64::MAX" => (1 << 63) - 1,
        "2^63" => 1 << 63,
        "u64::MAX-1" => u64::MAX - 1,
        "u64::MAX" => u64::MAX,
        other => panic!("unknown revision {other}"),
    }
}

/// Converts an error to the recorder's format.
fn shown_error(error: &Status) -> Value {
    match error.metadata().get("exception").map(|value| value.to_str().expect("ASCII")) {
        Some("access-denied") => json!("denied"),
        Some(exception) => json!(exception),
        None => json!(format!("{} {}", i32::from(error.code()), error.message())),
    }
}

/// One user's connection to one node. Its methods return results in the recorder's format.
struct Client {
    channel: Channel,
    user: String,
}

impl Client {
    fn new(channel: &Channel, user: &str) -> Client {
        Client { channel: channel.clone(), user: user.to_owned() }
    }

    fn streams(&self) -> StreamsClient<Channel> {
        StreamsClient::new(self.channel.clone())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let credentials = STANDARD.encode(format!("{}:{PASSWORD}", self.user));
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", format!("Basic {credentials}").parse().expect("ASCII"));
        request
    }

    async fn write(&self, stream: &str, expected: Expected, events: Vec<ProposedMessage>) -> Value {
        use append_req::{Content, Options};
        let options = Options { stream_identifier: name(stream), expected_stream_revision: Some(expected) };
        let messages: Vec<_> = std::iter::once(Content::Options(options))
            .chain(events.into_iter().map(Content::ProposedMessage))
            .map(|content| AppendReq { content: Some(content) })
            .collect();

        let mut request = self.request(stream::iter(messages));
        request.metadata_mut().insert("requires-leader", "true".parse().expect("ASCII"));
        match self.streams().append(request).await {
            Ok(response) => match response.into_inner().result.expect("a result") {
                append_resp::Result::Success(_) => json!("stored"),
                append_resp::Result::WrongExpectedVersion(_) => json!("wrongVersion"),
            },
            Err(error) => shown_error(&error),
        }
    }

    async fn append(&self, stream: &str) -> Value {
        self.write(stream, Expected::Any(()), one_event()).await
    }

    async fn set_metadata(&self, stream: &str, metadata: &Value) -> Value {
        self.write(&format!("$${stream}"), Expected::Any(()), vec![event("$metadata", JSON, metadata)]).await
    }

    async fn lock(&self, stream: &str) -> Value {
        self.set_metadata(stream, &lock()).await
    }

    /// Creates a locked stream with one event.
    async fn create_locked(&self, stream: &str) {
        assert_eq!(self.lock(stream).await, "stored");
        assert_eq!(self.append(stream).await, "stored");
    }

    async fn set_default_acl(&self, acl: Value) {
        let settings = event("update-default-acl", JSON, &json!({"$userStreamAcl": acl}));
        assert_eq!(self.write("$settings", Expected::Any(()), vec![settings]).await, "stored");
    }

    /// Tests the write permissions of a stream and of its metadata, with appends that cannot succeed.
    async fn test_with(&self, stream: &str, events: Vec<ProposedMessage>) -> Value {
        let of_stream = self.write(stream, UNREACHABLE, events.clone()).await;
        let of_metadata = self.write(&format!("$${stream}"), UNREACHABLE, events).await;
        json!([of_stream, of_metadata])
    }

    async fn test(&self, stream: &str) -> Value {
        self.test_with(stream, one_event()).await
    }

    async fn delete(&self, stream: &str) -> Value {
        let options = delete_req::Options {
            stream_identifier: name(stream),
            expected_stream_revision: Some(delete_req::options::ExpectedStreamRevision::Any(())),
        };
        match self.streams().delete(self.request(DeleteReq { options: Some(options) })).await {
            Ok(_) => json!("deleted"),
            Err(error) => shown_error(&error),
        }
    }

    async fn tombstone(&self, stream: &str) -> Value {
        let options = tombstone_req::Options {
            stream_identifier: name(stream),
            expected_stream_revision: Some(tombstone_req::options::ExpectedStreamRevision::Any(())),
        };
        match self.streams().tombstone(self.request(TombstoneReq { options: Some(options) })).await {
            Ok(_) => json!("deleted"),
            Err(error) => shown_error(&error),
        }
    }

    /// Starts a read or a subscription at the start of a stream, which may be `$all`.
    async fn read(&self, stream: &str, count: CountOption) -> Result<tonic::Streaming<ReadResp>, Status> {
        use read_req::options::{
            AllOptions, FilterOption, ReadDirection, StreamOption, StreamOptions, UuidOption, all_options,
            stream_options, uuid_option,
        };
        let source = match stream {
            "$all" => StreamOption::All(AllOptions { all_option: Some(all_options::AllOption::Start(())) }),
            _ => StreamOption::Stream(StreamOptions {
                stream_identifier: name(stream),
                revision_option: Some(stream_options::RevisionOption::Start(())),
            }),
        };
        let options = read_req::Options {
            stream_option: Some(source),
            read_direction: ReadDirection::Forwards.into(),
            resolve_links: false,
            count_option: Some(count),
            filter_option: Some(FilterOption::NoFilter(())),
            uuid_option: Some(UuidOption { content: Some(uuid_option::Content::String(())) }),
            control_option: None,
        };

        let response = self.streams().read(self.request(ReadReq { options: Some(options) })).await?;
        Ok(response.into_inner())
    }

    async fn subscribe(&self, stream: &str) -> Result<tonic::Streaming<ReadResp>, Status> {
        self.read(stream, CountOption::Subscription(SubscriptionOptions {})).await
    }

    /// Returns the number of events that a read finds.
    async fn count(&self, stream: &str) -> Value {
        match self.read(stream, CountOption::Count(100)).await {
            Ok(messages) => json!(kinds(messages).await.into_iter().filter(|kind| *kind == "event").count()),
            Err(error) => shown_error(&error),
        }
    }
}

/// Returns the kind of each message, until the call ends or goes idle.
async fn kinds(messages: tonic::Streaming<ReadResp>) -> Vec<&'static str> {
    let (messages, error, _) = collected(messages).await;
    assert!(error.is_none(), "{error:?}");

    let kind = |message: ReadResp| match message.content.expect("content") {
        read_resp::Content::Event(_) => "event",
        read_resp::Content::Confirmation(_) => "confirmation",
        read_resp::Content::CaughtUp(_) => "caught_up",
        read_resp::Content::StreamNotFound(_) => "stream_not_found",
        other => panic!("unexpected {other:?}"),
    };
    messages.into_iter().map(kind).collect()
}

/// A secure cluster with the users of the recording.
struct Replay {
    cluster: Cluster,
    leader: Channel,
    follower: Channel,
}

impl Replay {
    async fn start() -> Replay {
        install_tls_provider().await;
        let config = config("26.0.3.0");
        let addresses = config.addresses.clone();
        let names = vec![vec!["127.0.0.1".to_owned()]; addresses.len()];
        let certificates = Certificates::make(&names).expect("certificates");
        let ca = certificates.ca_pem().to_owned();
        let users = vec![
            User::new("admin", PASSWORD, &[ADMINS]),
            User::new("ops", PASSWORD, &[OPS]),
            User::new("colleague", PASSWORD, &[OPS]),
            User::new("approver", PASSWORD, &[APPROVERS]),
            User::new("app", PASSWORD, &[]),
        ];

        let world = SimWorld::new(World::new(config));
        let security = Security::new(certificates, users);
        let wire = serve_with(world.clone(), None, Some(security)).await.expect("the cluster is served");
        let cluster = Cluster { world, wire, addresses };
        cluster.until("all are live", |w| w.leader().is_some() && (0..4).all(|n| w.live(n))).await;

        let leader = channel(&cluster, &ca, cluster.leader()).await;
        let follower = channel(&cluster, &ca, cluster.follower()).await;
        Replay { cluster, leader, follower }
    }

    /// Connects a user to the leader.
    fn user(&self, user: &str) -> Client {
        Client::new(&self.leader, user)
    }

    async fn await_replication(&self) {
        self.cluster.until("replication to all nodes", all_know_all).await;
    }

    /// Writes what a case needs, and earlier cases have not written.
    async fn prepare(&self, case: &str) {
        let ops = self.user("ops");
        match case {
            "append to a locked stream" => assert_eq!(ops.lock("locked").await, "stored"),
            "the lock test: stream, metadata" => {
                let metadata = json!({"$acl": {"$w": [ADMINS], "$d": [ADMINS], "$mw": OPERATORS}});
                assert_eq!(ops.set_metadata("test", &metadata).await, "stored");
            }
            _ => {}
        }
        self.await_replication().await;
    }

    /// Replays one entry of a case whose result is an object. `key` names a user, a stream or a variant.
    async fn entry(&self, case: &str, key: &str) -> Value {
        let ops = self.user("ops");
        let user = self.user(key);
        match case {
            "ops reads" | "stored by the tests" => ops.count(key).await,
            "append to a locked stream" => user.append("locked").await,
            "rewrite its metadata" => user.lock("locked").await,
            "read it, and its metadata" => json!([user.count("locked").await, user.count("$$locked").await]),
            "delete it, tombstone it, delete its metadata" => {
                json!([user.delete("locked").await, user.tombstone("locked").await, user.delete("$$locked").await])
            }
            "the lock test: stream, metadata" => user.test("test").await,
            "the lock test at a follower" => Client::new(&self.follower, key).test("test").await,
            "the lock test with no events" => user.test_with("test", Vec::new()).await,
            "the lock test before its stream has metadata" => user.test("bare").await,
            "an absent stream, by expected revision" => {
                let written = ops.write(key, Expected::Revision(revision(key)), one_event()).await;
                json!([written, ops.count(key).await])
            }
            "an application appends, by the lock's form" => {
                let locked = ops.write(&format!("$${key}"), Expected::Any(()), vec![lock_in_form(key)]).await;
                json!([locked, self.user("app").append(key).await])
            }
            other => panic!("not replayed: {other}"),
        }
    }

    /// Replays a case whose result is a list or a number.
    async fn whole(&self, case: &str) -> Value {
        let admin = self.user("admin");
        let ops = self.user("ops");
        let app = self.user("app");

        // A case that needs a new stream uses its own name, with a prefix because some names start with `$`.
        let stream = &format!("stream of {case}");
        let other_stream = &format!("other stream of {case}");
        match case {
            "ops subscribes to $all" => json!([shown_error(&ops.subscribe("$all").await.expect_err("a denial"))]),
            "ops locks an absent stream" => json!([ops.lock(stream).await, ops.append(stream).await]),
            "a soft-deleted stream, at 2^62" => {
                assert_eq!(ops.append(stream).await, "stored");
                assert_eq!(admin.delete(stream).await, "deleted");
                json!([ops.write(stream, UNREACHABLE, one_event()).await, ops.count(stream).await])
            }
            "appends that passed a lock made just before, of 100" => {
                let mut passed = 0;
                for n in 0..100 {
                    let stream = format!("{stream} {n}");
                    assert_eq!(ops.lock(&stream).await, "stored");
                    if app.append(&stream).await != "denied" {
                        passed += 1;
                    }
                }
                json!(passed)
            }
            "subscription to an absent stream at the leader, then a lock and an event" => {
                self.subscribe_and_create(&self.leader, stream).await
            }
            "subscription to an absent stream at the follower, then a lock and an event" => {
                self.subscribe_and_create(&self.follower, stream).await
            }
            "ops truncates a locked stream" => {
                ops.create_locked(stream).await;
                json!([ops.set_metadata(stream, &lock_with("$tb", json!(1))).await, ops.count(stream).await])
            }
            "a locked stream that an admin deleted: app, ops, app" => {
                ops.create_locked(stream).await;
                assert_eq!(admin.delete(stream).await, "deleted");
                json!([app.append(stream).await, ops.append(stream).await, app.append(stream).await])
            }
            "a seized name: ops locks, ops tests, admin locks" => {
                let metadata = json!({"$acl": {"$w": "app", "$mw": "app"}});
                assert_eq!(app.set_metadata(stream, &metadata).await, "stored");
                json!([ops.lock(stream).await, ops.test(stream).await, admin.lock(stream).await])
            }
            "$mw for admins only: a new lock, an old lock, a new stream, the test" => {
                admin.set_default_acl(json!({"$mw": ADMINS})).await;
                json!([
                    ops.lock(stream).await,
                    ops.lock("locked").await,
                    ops.append(other_stream).await,
                    ops.test("test").await,
                ])
            }
            "closed default ACL: a new lock, a new stream, append to a locked one, read it, the test" => {
                admin.set_default_acl(acl_for(ADMINS)).await;
                json!([
                    ops.lock(stream).await,
                    ops.append(other_stream).await,
                    ops.append("locked").await,
                    ops.count("locked").await,
                    ops.test("test").await,
                ])
            }
            "default ACL for $ops only: a new lock, a new stream, app, the test" => {
                admin.set_default_acl(acl_for(OPS)).await;
                json!([
                    ops.lock(stream).await,
                    ops.append(other_stream).await,
                    app.append(other_stream).await,
                    ops.test("test").await,
                ])
            }
            other => panic!("not replayed: {other}"),
        }
    }

    /// Subscribes to an absent stream at a node, creates the stream, and returns the kinds of the messages.
    async fn subscribe_and_create(&self, node: &Channel, stream: &str) -> Value {
        let messages = Client::new(node, "ops").subscribe(stream).await.expect("a subscription");
        self.user("ops").create_locked(stream).await;
        self.await_replication().await;
        json!(kinds(messages).await)
    }
}

/// Returns an ACL that gives every permission to one role.
fn acl_for(role: &str) -> Value {
    json!({"$r": role, "$w": role, "$d": role, "$mr": role, "$mw": role})
}

#[tokio::test]
async fn access_rules_match_the_recording() {
    let replay = Replay::start().await;
    assert_eq!(RECORDING.lines().count(), 24);

    for line in RECORDING.lines() {
        let recording: Value = serde_json::from_str(line).expect("JSON");
        let case = recording["case"].as_str().expect("a case");
        replay.prepare(case).await;

        match &recording["result"] {
            Value::Object(entries) => {
                for (key, recorded) in entries {
                    assert_eq!(&replay.entry(case, key).await, recorded, "{case}: {key}");
                }
            }
            recorded => assert_eq!(&replay.whole(case).await, recorded, "{case}"),
        }
    }
    replay.cluster.wire.shutdown().await;
}
