//! A benchmark of `status`, `list` and a restarted worker, with a short and a long history. See tests/README.md.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout::ports::{Clock, EventLog, Expected, NewEvent, StoredEvent, SystemClock};
use esdb_rollout::sim::ports::SimPorts;
use esdb_rollout::sim::world::Shape;
use uuid::Uuid;

use crate::fixture::Fixture;
use crate::fixture::process::assert_outcome;

struct Bench {
    fixture: Fixture,
    log: Arc<dyn EventLog>,
}

fn seconds(action: impl FnOnce()) -> f64 {
    let clock = SystemClock::start_at(jiff::Timestamp::UNIX_EPOCH);
    let started = clock.now();
    action();
    clock.now().since(started).as_secs_f64()
}

fn median(measure: impl Fn() -> f64) -> f64 {
    let mut times = [(); 5].map(|()| measure());
    times.sort_by(f64::total_cmp);
    times[2]
}

impl Bench {
    /// A cluster with one real resize, and copies of it.
    fn with_updates(count: u128) -> Self {
        let fixture = Fixture::with_shape(Shape::default(), None);
        assert_outcome(fixture.setup(&[&fixture.node(1), "--cluster", "prod"]), 0, &[]);

        fixture.resize();
        let log = fixture.runtime.block_on(async { SimPorts::new(fixture.world().clone(), 1).event_log() });
        let bench = Self { fixture, log };

        let admissions = StreamName::from("updatedCluster-prod");
        let admitted = bench.read(&admissions);
        let first = UpdateId(admitted[0].data["update"].as_str().unwrap().parse().unwrap());
        let events = bench.read(&first.stream());

        for number in 1..count {
            let update = UpdateId(Uuid::from_u128(number << 96));
            let copy = |event: &StoredEvent| NewEvent {
                id: Uuid::new_v5(&event.id, update.0.as_bytes()),
                event_type: event.event_type.clone(),
                data: event.data.to_string().replace(&first.to_string(), &update.to_string()).parse().unwrap(),
                metadata: event.metadata.clone(),
            };

            let append_copies = |stream: &StreamName, expected, events: &[StoredEvent]| {
                let copies = events.iter().map(copy).collect();
                bench.fixture.runtime.block_on(bench.log.append(stream, expected, copies)).unwrap();
            };

            append_copies(&update.stream(), Expected::NoStream, &events);
            // Each earlier update has two events in that stream.
            append_copies(&admissions, Expected::Exact(Revision(2 * number as u64 - 1)), &admitted);
        }
        bench
    }

    fn read(&self, stream: &StreamName) -> Vec<StoredEvent> {
        self.fixture.runtime.block_on(self.log.read(stream, Revision(0), 500)).unwrap()
    }

    /// Starts a worker and a request, and returns the time until the plan is recorded. The update changes nothing.
    fn first_plan(&self) -> f64 {
        let _worker = self.fixture.worker();
        let took = seconds(|| {
            let (_, output) = self.fixture.outcome(&["start", "--target-type", "m6i.xlarge"]);
            let stream = UpdateId(output.lines().next().unwrap().parse().unwrap()).stream();
            while !self.read(&stream).iter().any(|event| event.event_type == "UpdatePlanned") {
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        // By then the worker has moved its checkpoint, as one does that ran the past updates.
        std::thread::sleep(Duration::from_secs(12));
        took
    }
}

#[test]
#[ignore = "a benchmark"]
fn a_long_history() {
    let [short, long] = [20, 1000].map(|count| {
        let bench = Bench::with_updates(count);
        println!("{count} updates: the worker that first reads them plans after {:.2} s", bench.first_plan());
        let command =
            |name: &str| median(|| seconds(|| assert_outcome(bench.fixture.outcome(&[name]), 0, &["completed"])));
        [command("status"), command("list"), median(|| bench.first_plan())]
    });

    for (n, name) in ["status", "list", "first plan"].iter().enumerate() {
        println!("{name}: {:.3} s with 20, {:.3} s with 1,000, ratio {:.2}", short[n], long[n], long[n] / short[n]);
    }
}
