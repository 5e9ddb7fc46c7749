//! Counts the stops of each instance, including those that the worker did not request.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::domain::instance::InstanceState;

use super::Rig;

/// A monitor that polls the simulator's actual state and records safety violations.
pub struct Truth {
    found: Arc<Mutex<Vec<String>>>,
    stops: Arc<Mutex<Vec<u32>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Truth {
    /// Returns the number of times each node's instance has been stopped.
    pub fn stops(&self) -> Vec<u32> {
        self.stops.lock().unwrap().clone()
    }

    /// Panics if there were violations. Otherwise returns the number of times each node's instance was stopped.
    pub fn check(self) -> Vec<u32> {
        self.task.abort();
        let found = self.found.lock().unwrap();
        assert!(found.is_empty(), "safety invariants were violated:\n{}", found.join("\n"));
        self.stops.lock().unwrap().clone()
    }
}

impl Rig {
    /// Starts counting stops, and monitoring two invariants. A violation counts even if the worker did not cause it:
    ///
    /// - S1: at most one voter's instance is not running.
    /// - S2: the leader's instance is never stopped.
    pub fn watch_truth(&self) -> Truth {
        let found = Arc::new(Mutex::new(Vec::new()));
        let stops = Arc::new(Mutex::new(vec![0; self.world.with(|w| w.node_count())]));

        let world = self.world.clone();
        let sink = found.clone();
        let counts = stops.clone();
        let task = tokio::spawn(async move {
            let mut led = None;
            let mut was_running = [true; 16];
            loop {
                world.with(|w| {
                    let voters = w.config().voters;
                    let now = w.now().as_secs_f64();
                    let states: Vec<InstanceState> = (0..w.node_count()).map(|n| w.instance_state(n)).collect();

                    let down = states[..voters].iter().filter(|s| **s != InstanceState::Running).count();
                    let mut sink = sink.lock().unwrap();
                    if down > 1 {
                        sink.push(format!("S1 at {now:.1}: {down} voters are not running"));
                    }

                    for (n, state) in states.iter().enumerate() {
                        let running = *state == InstanceState::Running;
                        if was_running[n] && !running && led == Some(n) {
                            sink.push(format!("S2 at {now:.1}: node {n} was stopped while it was the leader"));
                        }
                        if was_running[n] && !running {
                            counts.lock().unwrap()[n] += 1;
                        }
                        was_running[n] = running;
                    }
                    led = w.leader();
                });
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        Truth { found, stops, task }
    }
}
