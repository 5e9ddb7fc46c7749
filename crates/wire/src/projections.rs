//! The leader's Projections service, and the HTTP route that returns a projection's source.
//!
//! All nodes share one catalog, so a new leader continues where the previous one stopped. A real cluster achieves this
//! with checkpoints in its log.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::routing::get;
use futures::stream::{self, BoxStream};
use serde_json::json;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::listener::shutdown_requested;
use super::node::{Node, Shared};
use super::proto::projections::create_req::options::Mode;
use super::proto::projections::statistics_req::options::Mode as Which;
use super::proto::projections::statistics_resp::Details;
use super::proto::projections::update_req::options::EmitOption;
use super::proto::projections::{
    CreateReq, CreateResp, DeleteReq, DeleteResp, DisableReq, DisableResp, EnableReq, EnableResp, ResetReq, ResetResp,
    ResultReq, ResultResp, StateReq, StateResp, StatisticsReq, StatisticsResp, UpdateReq, UpdateResp,
    projections_server,
};
use super::status;
use esdb_rollout_sim::model::{ExpectedRevision, ProposedEvent, Write, WriteOutcome};
use esdb_rollout_sim::projections::{Catalog, CatalogError, Emission, Statistics};
use esdb_rollout_sim::world::SimWorld;

/// The delay before retrying a write that the leader did not accept.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(100);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Catalog> {
        self.catalog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Advances the catalog to the end of the log and returns it.
    fn current(&self, world: &SimWorld) -> MutexGuard<'_, Catalog> {
        let mut catalog = self.lock();
        let (from, records) = world.with(|w| {
            let from = catalog.passed().unwrap_or_else(|| w.committed_len());
            (from, w.committed_from(from).cloned().collect::<Vec<_>>())
        });
        catalog.advance(from, &records);
        catalog
    }

    /// Runs the projections whenever there is a leader, until the cluster is shut down.
    pub(super) async fn drive(self, world: SimWorld, mut stopped: watch::Receiver<bool>) {
        let work = async {
            loop {
                let version = world.with(|w| w.version());
                if world.with(|w| w.leader()).is_some() {
                    let emissions = self.current(&world).emissions();
                    for emission in emissions {
                        write(&world, emission).await;
                    }
                }
                world.changed(version).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = shutdown_requested(&mut stopped) => {}
        }
    }
}

/// Writes an emitted event, retrying transient failures. The fixed event id makes retries idempotent.
async fn write(world: &SimWorld, Emission { id, event }: Emission) {
    let proposed = ProposedEvent {
        id,
        event_type: event.event_type,
        is_json: event.is_json,
        data: event.data.into_bytes(),
        metadata: event.metadata.to_string().into_bytes(),
    };
    loop {
        if let Some(leader) = world.with(|w| w.leader()) {
            let append = Write::Append(vec![proposed.clone()]);
            match world.write(leader, true, &event.stream, ExpectedRevision::Any, append).await {
                WriteOutcome::Done { .. } => return,
                outcome @ (WriteOutcome::StreamDeleted
                | WriteOutcome::TooLarge
                | WriteOutcome::WrongExpectedVersion { .. }) => {
                    tracing::error!(?outcome, stream = event.stream, "a projection's event cannot be written");
                    return;
                }
                WriteOutcome::NotHandled(_) | WriteOutcome::TimedOut(_) => {}
            }
        }
        tokio::time::sleep(WRITE_RETRY_DELAY).await;
    }
}

/// The service, and `GET /projection/{name}/query?config=yes`.
pub(super) fn router(node: Node) -> Router {
    Router::new().route("/projection/{name}/query", get(query)).with_state(node.clone()).route_service(
        "/event_store.client.projections.Projections/{*method}",
        projections_server::ProjectionsServer::new(node),
    )
}

async fn query(State(node): State<Node>, Path(name): Path<String>) -> HttpResponse {
    node.hang_unless_leader().await;
    let catalog = node.projections.lock();
    let Some((text, emit)) = catalog.query(&name) else {
        return (StatusCode::NOT_FOUND, "Not Found").into_response();
    };

    let mut body = json!({ "name": name, "query": text, "type": "Continuous" });
    if emit {
        body["emitEnabled"] = true.into();
    }
    ([(CONTENT_TYPE, "application/json; charset=utf-8")], format!("{body:#}")).into_response()
}

/// Converts a projection manager error to the status that the real server returns.
fn unexpected(node: &Node, name: &str, expected: &str, error: &CatalogError) -> Status {
    let received = match error {
        CatalogError::NotFound if node.version.at_least(24, 6) => {
            return Status::not_found(format!("Projection '{name}' not found"));
        }
        CatalogError::NotFound => "NotFound",
        CatalogError::Conflict => "Conflict",
        CatalogError::OperationFailed(_) => "OperationFailed",
        CatalogError::NotLoaded(_) => return status::handler_threw(),
    };
    Status::unknown(format!("Envelope callback expected {expected}, received {received} instead"))
}

impl Node {
    /// Returns at once if this node is the leader, and never returns otherwise. Only the leader runs the projection
    /// manager, so requests to other nodes hang. So do those to a leader whose projections are stuck.
    async fn hang_unless_leader(&self) {
        if !self.world.with(|w| w.leader() == Some(self.n) && w.manages_projections(self.n)) {
            std::future::pending::<()>().await;
        }
    }

    async fn manage(
        &self,
        name: String,
        act: impl FnOnce(&mut Catalog, &str) -> Result<(), CatalogError>,
    ) -> Result<(), Status> {
        self.hang_unless_leader().await;
        let result = act(&mut self.projections.current(&self.world), &name);
        result.map_err(|error| unexpected(self, &name, "Updated", &error))
    }
}

/// Unwraps a field of a request, or fails with the server's generic error.
fn required<T>(field: Option<T>) -> Result<T, Status> {
    field.ok_or_else(status::handler_threw)
}

fn details(statistics: Statistics) -> StatisticsResp {
    StatisticsResp {
        details: Some(Details {
            version: statistics.version,
            epoch: -1,
            effective_name: statistics.name.clone(),
            partitions_cached: i32::try_from(statistics.partitions).unwrap_or(i32::MAX),
            status: statistics.status,
            state_reason: statistics.reason,
            name: statistics.name,
            mode: "Continuous".to_owned(),
            position: statistics.position,
            progress: statistics.progress,
            last_checkpoint: statistics.checkpoint,
            events_processed_after_restart: i64::try_from(statistics.processed).unwrap_or(i64::MAX),
            ..Details::default()
        }),
    }
}

/// Converts a state to protobuf. A missing state becomes an empty struct.
fn value(state: Option<serde_json::Value>) -> prost_types::Value {
    converted(state.unwrap_or_else(|| json!({})))
}

fn converted(value: serde_json::Value) -> prost_types::Value {
    use prost_types::value::Kind;
    let kind = match value {
        serde_json::Value::Null => Kind::NullValue(0),
        serde_json::Value::Bool(b) => Kind::BoolValue(b),
        serde_json::Value::Number(n) => Kind::NumberValue(n.as_f64().unwrap_or(f64::NAN)),
        serde_json::Value::String(s) => Kind::StringValue(s),
        serde_json::Value::Array(list) => {
            Kind::ListValue(prost_types::ListValue { values: list.into_iter().map(converted).collect() })
        }
        serde_json::Value::Object(map) => {
            Kind::StructValue(prost_types::Struct { fields: map.into_iter().map(|(k, v)| (k, converted(v))).collect() })
        }
    };
    prost_types::Value { kind: Some(kind) }
}

#[tonic::async_trait]
impl projections_server::Projections for Node {
    type StatisticsStream = BoxStream<'static, Result<StatisticsResp, Status>>;

    async fn create(&self, request: Request<CreateReq>) -> Result<Response<CreateResp>, Status> {
        let options = required(request.into_inner().options)?;
        let Some(Mode::Continuous(continuous)) = options.mode else {
            return Err(Status::unimplemented("the simulated cluster supports only continuous projections"));
        };
        if continuous.track_emitted_streams {
            return Err(Status::unimplemented("the simulated cluster does not track emitted streams"));
        }

        let emit = continuous.emit_enabled;
        self.manage(continuous.name, |catalog, name| catalog.create(name, &options.query, emit)).await?;
        Ok(Response::new(CreateResp {}))
    }

    async fn update(&self, request: Request<UpdateReq>) -> Result<Response<UpdateResp>, Status> {
        let options = required(request.into_inner().options)?;
        let emit = match options.emit_option {
            Some(EmitOption::EmitEnabled(emit)) => Some(emit),
            Some(EmitOption::NoEmitOptions(())) | None => None,
        };
        self.manage(options.name, |catalog, name| catalog.update(name, &options.query, emit)).await?;
        Ok(Response::new(UpdateResp {}))
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        let options = required(request.into_inner().options)?;
        self.manage(options.name, Catalog::delete).await?;
        Ok(Response::new(DeleteResp {}))
    }

    async fn statistics(&self, request: Request<StatisticsReq>) -> Result<Response<Self::StatisticsStream>, Status> {
        let options = required(request.into_inner().options)?;
        let which = required(options.mode)?;
        self.hang_unless_leader().await;

        let mut catalog = self.projections.current(&self.world);
        let names = match which {
            Which::Name(name) => vec![name],
            Which::All(()) | Which::Continuous(()) => catalog.names(),
            Which::Transient(()) | Which::OneTime(()) => Vec::new(),
        };

        let mut responses = Vec::new();
        for name in names {
            let statistics =
                catalog.statistics(&name).map_err(|error| unexpected(self, &name, "Statistics", &error))?;
            responses.push(details(statistics));
        }
        Ok(Response::new(Box::pin(stream::iter(responses.into_iter().map(Ok)))))
    }

    async fn disable(&self, request: Request<DisableReq>) -> Result<Response<DisableResp>, Status> {
        let options = required(request.into_inner().options)?;
        self.manage(options.name, |catalog, name| catalog.disable(name, options.write_checkpoint)).await?;
        Ok(Response::new(DisableResp {}))
    }

    async fn enable(&self, request: Request<EnableReq>) -> Result<Response<EnableResp>, Status> {
        let options = required(request.into_inner().options)?;
        self.manage(options.name, Catalog::enable).await?;
        Ok(Response::new(EnableResp {}))
    }

    async fn reset(&self, request: Request<ResetReq>) -> Result<Response<ResetResp>, Status> {
        let options = required(request.into_inner().options)?;
        self.manage(options.name, Catalog::reset).await?;
        Ok(Response::new(ResetResp {}))
    }

    async fn state(&self, request: Request<StateReq>) -> Result<Response<StateResp>, Status> {
        let options = required(request.into_inner().options)?;
        self.hang_unless_leader().await;
        let state = self.projections.current(&self.world).state(&options.name, &options.partition);
        let state = state.map_err(|error| unexpected(self, &options.name, "ProjectionState", &error))?;
        Ok(Response::new(StateResp { state: Some(value(state)) }))
    }

    async fn result(&self, request: Request<ResultReq>) -> Result<Response<ResultResp>, Status> {
        let options = required(request.into_inner().options)?;
        self.hang_unless_leader().await;
        let result = self.projections.current(&self.world).result(&options.name, &options.partition);
        let result = result.map_err(|error| unexpected(self, &options.name, "ProjectionResult", &error))?;
        Ok(Response::new(ResultResp { result: Some(value(result)) }))
    }

    async fn restart_subsystem(&self, _: Request<()>) -> Result<Response<()>, Status> {
        Err(Status::unimplemented("the simulated cluster does not support restarting the projection subsystem"))
    }
}
