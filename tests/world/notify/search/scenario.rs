//! The request, the workers and the faults that a seed stands for. Times are seconds since the plan.

use std::ops::Range;

use esdb_rollout::event::{Gate, UpdateRequested};
use esdb_rollout::sim::world::Random;
use esdb_rollout_rig::request;

use crate::notify::link::{Denial, LinkFaults};

pub const VOTERS: usize = 3;
pub const NODES: usize = 4;

/// What the update does after its first node.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    Continues,
    Dwells,
    AwaitsApproval,
}

#[derive(Clone, Copy, Debug)]
pub enum Death {
    ProcessExits,
    ProcessFreezes,
    InstanceStops,
}

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    DeadNode(usize, Death),
    /// The route of one worker.
    LostRoute(usize, LinkFaults),
    /// It applies to every worker, because they share a user.
    Denial(Denial),
    /// The event store serves reads, and commits nothing.
    VolumesHang,
    WorkerCrash(usize),
}

#[derive(Debug)]
pub struct Scenario {
    pub pace: Pace,
    pub workers: usize,
    pub faults: Vec<(Range<u64>, Fault)>,
}

impl Scenario {
    pub fn drawn(seed: u64) -> Self {
        let mut random = Random::named(seed, "alerts");
        let pace = random.pick(&[Pace::Continues, Pace::Dwells, Pace::AwaitsApproval]).unwrap();
        let workers = if random.percent(30) { 2 } else { 1 };

        let mut faults = Vec::new();
        let mut start = 2;
        for _ in 0..2 + random.below(3) {
            start += random.below(60);
            for fault in draw_faults(&mut random, workers) {
                let seconds = if random.percent(25) { 1 + random.below(30) } else { 60 + random.below(140) };
                faults.push((start..start + seconds, fault));
            }
        }
        Self { pace, workers, faults }
    }

    pub fn request(&self) -> UpdateRequested {
        let resize = request("m6i.xlarge");
        match self.pace {
            Pace::Continues => UpdateRequested { dwell_seconds: Some(20.0), ..resize },
            Pace::Dwells => UpdateRequested { dwell_seconds: Some(3600.0), ..resize },
            Pace::AwaitsApproval => UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..resize },
        }
    }

    pub fn faults_at(&self, second: u64) -> impl Iterator<Item = Fault> {
        self.faults.iter().filter(move |(period, _)| period.contains(&second)).map(|(_, fault)| *fault)
    }

    /// When the last fault ends.
    pub fn repaired_at(&self) -> u64 {
        self.faults.iter().map(|(period, _)| period.end).max().unwrap_or_default()
    }
}

/// Faults that start together.
fn draw_faults(random: &mut Random, workers: usize) -> Vec<Fault> {
    let worker = random.below(workers as u64) as usize;
    match random.below(10) {
        0..4 => {
            let first = random.below(NODES as u64) as usize;
            let count = random.pick(&[1, 1, 2, 2, 3, NODES]).unwrap();
            let death = random.pick(&[Death::ProcessExits, Death::ProcessFreezes, Death::InstanceStops]).unwrap();
            (first..first + count).map(|node| Fault::DeadNode(node % NODES, death)).collect()
        }
        4..6 => {
            let routes = [
                LinkFaults::NO_ROUTE,
                LinkFaults { ec2_hangs: false, ..LinkFaults::NO_ROUTE },
                LinkFaults { nodes_hang: true, ..LinkFaults::default() },
                LinkFaults { store_hangs: true, ..LinkFaults::default() },
            ];
            vec![Fault::LostRoute(worker, random.pick(&routes).unwrap())]
        }
        6..8 => vec![Fault::Denial(random.pick(&Denial::ALL).unwrap())],
        8 => vec![Fault::VolumesHang],
        _ => vec![Fault::WorkerCrash(worker)],
    }
}
