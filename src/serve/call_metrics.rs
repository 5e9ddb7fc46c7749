//! Measures calls to the event store, EC2 and the nodes, by wrapping each port.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;

use crate::domain::ids::StreamName;
use crate::domain::time::Moment;
use crate::ports::wrapper::{AdminWrapper, Call, CallError, FleetWrapper, Kind, LogWrapper, Response};
use crate::ports::{
    AppendError, Appended, CallClass, Clock, ClusterAdmin, EventLog, Expected, Fleet, NewEvent, NodeError, ReadError,
};
use crate::store::locks::UNREACHABLE_REVISION;
use crate::worker::{ClusterHandle, Worker};

/// Histogram buckets in seconds, from a read on the local network to the longest timeout.
const BUCKETS: [f64; 10] = [0.002, 0.005, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 3.0, 10.0];

/// The labels of a call. Both values are constants, which bounds the number of series.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct CallLabels {
    call: &'static str,
    outcome: &'static str,
}

/// The call durations of one port.
pub(super) type Durations = Family<CallLabels, Histogram>;

fn durations() -> Durations {
    Family::new_with_constructor(|| Histogram::new(BUCKETS))
}

/// The call durations of one worker, by port.
#[derive(Clone, Debug)]
pub(super) struct CallMetrics {
    pub store: Durations,
    pub ec2: Durations,
    pub nodes: Durations,
}

impl Default for CallMetrics {
    fn default() -> Self {
        Self { store: durations(), ec2: durations(), nodes: durations() }
    }
}

impl CallMetrics {
    /// Wraps a worker's ports. Returns the instrumented worker and its metrics.
    pub fn of(worker: Worker) -> (Worker, CallMetrics) {
        let calls = CallMetrics::default();
        let clock = &worker.clock;
        let clusters = worker.clusters.iter().map(|(name, handle)| {
            let admin = Arc::new(Instrumented::new(&handle.admin, &calls.nodes, clock));
            let fleet = Arc::new(Instrumented::new(&handle.fleet, &calls.ec2, clock));
            (name.clone(), ClusterHandle { admin, fleet, ..handle.clone() })
        });
        let clusters = Arc::new(clusters.collect());
        let log = Arc::new(Instrumented::new(&worker.log, &calls.store, clock));
        (Worker { clusters, log, ..worker }, calls)
    }
}

/// A port that records the duration and outcome of each call.
struct Instrumented<P: ?Sized> {
    inner: Arc<P>,
    durations: Durations,
    clock: Arc<dyn Clock>,
}

/// Records a call when it is dropped, so that an abandoned call is also counted.
struct CallTimer<'a> {
    durations: &'a Durations,
    clock: &'a dyn Clock,
    started: Moment,
    call: CallLabels,
}

impl Drop for CallTimer<'_> {
    fn drop(&mut self) {
        let elapsed = self.clock.now().since(self.started);
        self.durations.get_or_create(&self.call).observe(elapsed.as_secs_f64());
    }
}

impl<P: ?Sized> Instrumented<P> {
    fn new(inner: &Arc<P>, durations: &Durations, clock: &Arc<dyn Clock>) -> Self {
        Self { inner: inner.clone(), durations: durations.clone(), clock: clock.clone() }
    }

    async fn measure<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R>) -> R {
        let call = match call.name {
            // A subscription lasts as long as the worker, and the other call only explains an error.
            "subscribe" | "tls_mismatch" => return response.await,
            "gossip_with_placeholders" => "gossip",
            "find_by_public_ip" => "find",
            name => name,
        };
        let mut timer = CallTimer {
            durations: &self.durations,
            clock: &*self.clock,
            started: self.clock.now(),
            call: CallLabels { call, outcome: "abandoned" },
        };
        let response = response.await;
        timer.call.outcome = response.error().map_or("ok", outcome);
        response
    }
}

fn outcome(error: CallError<'_>) -> &'static str {
    use CallError::{Append, Node, Read};
    match error {
        Read(ReadError::Unavailable { .. }) | Append(AppendError::Unavailable { .. }) => "unavailable",
        Read(ReadError::Denied { .. }) | Append(AppendError::Denied { .. }) => "denied",
        Read(ReadError::Refused { .. }) | Append(AppendError::Refused { .. }) | Node(NodeError::Refused { .. }) => {
            "refused"
        }
        Append(AppendError::Conflict { .. }) => "conflict",
        Append(AppendError::Unknown { .. }) => "unknown",
        Node(NodeError::TimedOut { .. }) => "timeout",
        Node(NodeError::Status { .. }) => "status",
        Node(NodeError::Tls { .. }) => "tls",
        Node(NodeError::Other { .. }) => "other",
        CallError::Fleet(error) => match error.class {
            CallClass::Retry => "retry",
            CallClass::Unknown => "unknown",
            CallClass::Wait => "wait",
            CallClass::Capacity => "capacity",
            CallClass::Terminal => "terminal",
            CallClass::Denied => "denied",
            CallClass::Unauthenticated => "unauthenticated",
        },
    }
}

impl LogWrapper for Instrumented<dyn EventLog> {
    fn inner(&self) -> &dyn EventLog {
        &*self.inner
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.measure(call, response).await
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let response = self.inner.append(stream, expected, events);
        // A permission test passes with a conflict, which would count as a failed request.
        if expected == Expected::Exact(UNREACHABLE_REVISION) {
            return response.await;
        }
        self.measure(Call { name: "append", kind: Kind::Append, target: stream.as_str() }, response).await
    }
}

impl AdminWrapper for Instrumented<dyn ClusterAdmin> {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.measure(call, response).await
    }
}

impl FleetWrapper for Instrumented<dyn Fleet> {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.measure(call, response).await
    }
}
