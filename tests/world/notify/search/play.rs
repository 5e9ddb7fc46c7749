//! Runs one scenario in virtual time.

use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::sim::model::Reachability;
use esdb_rollout::sim::world::World;
use esdb_rollout_rig::seeded::runtime::Builder;
use esdb_rollout_rig::{Rig, quick_world};
use serde_json::Value;
use tokio::time::{Duration, sleep};

use super::judge::{Facts, Judge, LiveProcess};
use super::scenario::{Death, Fault, NODES, Pace, Scenario, VOTERS};
use crate::notify::link::{Link, LinkFaults};
use crate::notify::{Mailbox, Process, healthy};

/// The seconds from the last repair to the last resolution. A flapping voter must stay up for five minutes.
const RESOLVED_WITHIN: u64 = 600;

/// What the update's committed events say.
#[derive(Default)]
struct Stream {
    /// The position in the world's log up to which the events have been read.
    next_record: usize,
    holder: Option<String>,
    /// The node that the update has taken out of service.
    restarting: Option<usize>,
    ended_at: Option<u64>,
}

/// A worker whose supervisor restarts it.
struct Host {
    name: String,
    link: Link,
    /// The running process, with its number. Numbers start at 1.
    process: Option<(u128, Process)>,
}

struct Play {
    rig: Rig,
    mailbox: Mailbox,
    hosts: Vec<Host>,
    /// The incarnation of each process, as the stream spells it.
    incarnations: Vec<String>,
    /// The nodes that a fault has taken down, until they are repaired.
    needs_repair: [bool; NODES],
    stream: Stream,
    judge: Judge,
    /// How many messages of the mailbox the judge has checked.
    judged_messages: usize,
    trace: Vec<String>,
}

/// Returns the first violation, followed by the scenario, the events and the messages.
pub fn play(seed: u64, scenario: &Scenario) -> Result<(), String> {
    let runtime = Builder::with_seed(seed).enable_time().start_paused(true).build().unwrap();
    let _context = runtime.enter();
    let host = |number| Host { name: format!("w{number}"), link: Link::default(), process: None };
    let mut play = Play {
        rig: Rig::new(quick_world(seed)),
        mailbox: Mailbox::default(),
        hosts: (0..scenario.workers).map(host).collect(),
        incarnations: Vec::new(),
        needs_repair: [false; NODES],
        stream: Stream::default(),
        judge: Judge::default(),
        judged_messages: 0,
        trace: Vec::new(),
    };

    // A voter may die a moment before another one is stopped, when no worker can know that yet.
    play.rig.accept_downtime();
    let result = runtime.block_on(play.run(scenario));
    result.map_err(|violation| format!("{violation}\n{scenario:?}\n{}", play.trace.join("\n")))
}

impl Play {
    async fn run(&mut self, scenario: &Scenario) -> Result<(), String> {
        // Without faults, this only starts the workers.
        self.disturb_workers(&[], 0);
        self.rig.append(scenario.request().into(), 1).await;
        self.rig.until("UpdatePlanned", 1).await;

        let mut second = 0;
        while second < scenario.repaired_at().max(self.stream.ended_at.unwrap_or_default()) + RESOLVED_WITHIN {
            let faults = Vec::from_iter(scenario.faults_at(second));
            self.disturb_nodes(&faults);
            self.disturb_workers(&faults, second);

            let facts = self.facts(&faults);
            self.judge.check_second(&facts).map_err(|violation| format!("{violation}, at {second}"))?;

            sleep(Duration::from_secs(1)).await;
            self.read_stream(second);
            self.judge_messages(second)?;

            let awaits_the_end =
                matches!(scenario.pace, Pace::Continues) && self.judge.has_an_incident_of_a_former_holder();
            if second >= scenario.repaired_at() && !self.judge.has_an_open_outage() && !awaits_the_end {
                break;
            }
            second += 1;
        }

        if self.judge.has_an_open_outage() {
            return Err(format!("missing recovery: an incident is open {RESOLVED_WITHIN} s after the last repair"));
        }
        Ok(())
    }

    /// Takes down the nodes that the current faults name, and repairs those whose fault has ended.
    fn disturb_nodes(&mut self, faults: &[Fault]) {
        self.rig.world.with(|world| {
            for (node, needs_repair) in self.needs_repair.iter_mut().enumerate() {
                let death = faults.iter().find_map(|fault| match fault {
                    Fault::DeadNode(dead, death) if *dead == node => Some(*death),
                    _ => None,
                });
                match death {
                    Some(death) if responds(world, node) => {
                        take_down(world, node, death);
                        *needs_repair = true;
                    }
                    None if *needs_repair => *needs_repair = !repair(world, node),
                    Some(_) | None => {}
                }
            }

            for voter in 0..VOTERS {
                if volumes_hang(faults) { world.hang_volume(voter) } else { world.free_volume(voter) }
            }
        });
    }

    /// Sets the faults of each worker's link, ends the processes that crash or have exited, and starts missing ones.
    fn disturb_workers(&mut self, faults: &[Fault], second: u64) {
        for (worker, host) in self.hosts.iter_mut().enumerate() {
            host.link.set(link_faults(faults, worker));

            let has_crashed =
                faults.iter().any(|fault| matches!(fault, Fault::WorkerCrash(crashed) if *crashed == worker));
            if let Some((_, process)) = &host.process {
                // Its successor starts in the next second at the earliest.
                if has_crashed || process.has_exited() {
                    host.process = None;
                    self.trace.push(format!("{second:>4} {} ends", host.name));
                }
            } else if !has_crashed {
                let number = self.incarnations.len() as u128 + 1;
                let incarnation = self.rig.worker(number).writer.incarnation;
                self.incarnations.push(incarnation.0.to_string());

                let process = healthy(&host.link.to(&self.rig), &host.name, number, &self.mailbox);
                host.process = Some((number, process));
            }
        }
    }

    fn facts(&self, faults: &[Fault]) -> Facts {
        let live = |host: &Host| {
            Some(LiveProcess {
                incarnation: host.process.as_ref()?.0,
                name: host.name.clone(),
                holds_lease: self.stream.holder.as_ref() == Some(&host.name),
                link: host.link.faults(),
            })
        };
        self.rig.world.with(|world| Facts {
            responds: std::array::from_fn(|node| responds(world, node)),
            is_listed: std::array::from_fn(|node| is_listed(world, node)),
            has_leader: world.leader().is_some_and(|leader| responds(world, leader)),
            volumes_hang: volumes_hang(faults),
            restarting: self.stream.restarting,
            processes: self.hosts.iter().filter_map(live).collect(),
        })
    }

    /// Applies the events that have been committed since the last call, and adds them to the trace.
    fn read_stream(&mut self, second: u64) {
        let name = self.rig.update.stream();
        let stream = &mut self.stream;
        self.rig.world.with(|world| {
            for record in world.committed_from(stream.next_record).filter(|record| record.stream == name.as_str()) {
                let data: Value = serde_json::from_slice(&record.data).unwrap();
                match record.event_type.as_str() {
                    "WorkerAssigned" => {
                        stream.holder = data["worker"].as_str().map(str::to_owned);
                        let index = self.incarnations.iter().position(|known| data["incarnation"] == **known);
                        self.judge.note_holder(index.unwrap() as u128 + 1);
                    }
                    "InstanceStopRequested" => {
                        stream.restarting = world.config().names.iter().position(|name| data["node"] == **name);
                    }
                    "CaughtUp" => stream.restarting = None,
                    "UpdateCompleted" | "UpdateFailed" => {
                        stream.ended_at = Some(second);
                        self.judge.note_end();
                    }
                    _ => {}
                }

                let details = Vec::from_iter(["node", "worker", "code"].iter().filter_map(|key| data[key].as_str()));
                self.trace.push(format!("{second:>4} {} {}", record.event_type, details.join(" ")));
            }
            stream.next_record = world.committed_len();
        });
    }

    fn judge_messages(&mut self, second: u64) -> Result<(), String> {
        for (sender, message) in &self.mailbox.0.lock().unwrap()[self.judged_messages..] {
            self.judged_messages += 1;
            let kind = message.code.as_deref().unwrap_or(message.moment);
            self.trace.push(format!("{second:>4} {sender} sends {kind}: {}", message.subject));
            self.judge.check_message(sender.as_str(), message)?;
        }
        Ok(())
    }
}

/// The faults of one worker's link: its own lost route, and the denial that applies to every worker.
fn link_faults(faults: &[Fault], worker: usize) -> LinkFaults {
    let mut route = LinkFaults::default();
    let mut denial = None;
    for fault in faults {
        match *fault {
            Fault::LostRoute(affected, lost) if affected == worker => route = lost,
            Fault::Denial(denied) => denial = Some(denied),
            _ => {}
        }
    }
    LinkFaults { denial, ..route }
}

fn volumes_hang(faults: &[Fault]) -> bool {
    faults.iter().any(|fault| matches!(fault, Fault::VolumesHang))
}

fn responds(world: &World, node: usize) -> bool {
    world.reachability(node) == Reachability::Answers
}

/// Whether a node responds, or one that responds lists it as alive.
fn is_listed(world: &World, node: usize) -> bool {
    let lists_it = |peer| world.view(peer).members.iter().any(|m| m.is_alive && m.address == *world.address(node));
    responds(world, node) || (0..NODES).any(|peer| responds(world, peer) && lists_it(peer))
}

fn take_down(world: &mut World, node: usize, death: Death) {
    match death {
        Death::ProcessExits => world.shutdown(node),
        Death::ProcessFreezes => world.freeze(node),
        Death::InstanceStops => drop(world.stop_instances(&[world.instance_of(node).clone()]).unwrap()),
    }
}

/// Returns false if the instance must finish its stop or start first.
fn repair(world: &mut World, node: usize) -> bool {
    world.unfreeze(node);
    match world.instance_state(node) {
        InstanceState::Stopped => drop(world.start_instances(&[world.instance_of(node).clone()]).unwrap()),
        InstanceState::Running if responds(world, node) && world.live(node) => {}
        InstanceState::Running => world.restart_from_inside(node, Duration::from_secs(2)),
        _ => return false,
    }
    true
}
