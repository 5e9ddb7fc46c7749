//! Replays recordings of real clusters (`tests/fixtures/recorded/`) against the rules for catch-up and leader
//! agreement.
//!
//! The recordings lack the `timeStamp` of gossip entries, so any change in a node's own entry counts as a refresh. The
//! restarts were recorded under write load, where every refresh advances the writer position. A node that cannot write
//! refreshes without a visible change, so the replay can undercount refreshes but never overcounts them. Leader
//! agreement does not depend on refreshes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use esdb_rollout_core::domain::agreement::{Agreement, judge};
use esdb_rollout_core::domain::catch_up::{
    Baseline, Behind, DataJudgement, DataKept, NotCaughtUp, REFRESHES_NEEDED, SPAN_NEEDED, judge_data, level,
};
use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, View};
use esdb_rollout_core::domain::ids::{Address, NodeName, ProcessId};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::domain::watch::{Answer, ClusterWatch, Refresh, Sent};
use serde::Deserialize;
use uuid::Uuid;

/// The default `maxReplicationDelay`.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// The interval between a node's gossip rounds, after the first twenty, which are 100 ms apart.
const GOSSIP_ROUND: Duration = Duration::from_secs(2);
/// The maximum time from the agreement of all views until the rule must report the node as caught up.
const PROMPT: Duration = Duration::from_secs(3);
/// The allowance for the cluster to notice a recorded action. A node that was frozen needs half a second to notice that
/// it lost its leader; its refreshes reveal its lag in the meantime.
const NOTICED: Duration = Duration::from_millis(100);
/// The poll interval of the replay, for recordings that contain only changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const RESTARTS: [&str; 10] = [
    "23.10.5/restart-follower-SIGKILL.jsonl",
    "23.10.5/restart-follower-SIGTERM-60000x8.jsonl",
    "23.10.5/restart-follower-SIGTERM.jsonl",
    "23.10.5/restart-leader-SIGKILL.jsonl",
    "23.10.5/restart-leader-SIGTERM.jsonl",
    "23.10.5/restart-replica-SIGTERM.jsonl",
    "26.1.0/restart-follower-SIGTERM.jsonl",
    "26.1.0/restart-leader-SIGKILL-3.jsonl",
    "26.1.0/restart-leader-SIGTERM.jsonl",
    "26.1.0/restart-replica-SIGTERM.jsonl",
];

/// A node's number in the recordings. Nodes 1 to 3 are voters.
type Number = u32;

const REPLICA: Number = 4;

fn recorded(file: &str) -> String {
    let path = folder().join(file);
    fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/recorded")
}

/// Recordings whose name starts with `prefix`, as `version/file`.
fn files(prefix: &str) -> Vec<String> {
    let mut files = Vec::new();
    for version in ["23.10.5", "26.1.0"] {
        for entry in fs::read_dir(folder().join(version)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.starts_with(prefix) {
                files.push(format!("{version}/{name}"));
            }
        }
    }
    files.sort();
    files
}

fn name(node: Number) -> NodeName {
    NodeName(format!("n{node}"))
}

fn address(node: Number) -> Address {
    Address::new(format!("n{node}"), 2113)
}

fn seconds(t: f64) -> Moment {
    Moment(Duration::from_millis((t * 1000.0).round() as u64))
}

fn state(word: &str) -> NodeState {
    let state = serde_json::from_value(serde_json::Value::String(word.to_owned())).unwrap();
    assert_ne!(state, NodeState::Unrecognized, "the state {word}");
    state
}

/// The process id for one lifetime of a node.
fn process(node: Number, life: u32) -> ProcessId {
    ProcessId(Uuid::from_u128(u128::from(node) << 32 | u128::from(life)))
}

/// The gossip entry of a live node.
fn entry(node: Number, process: ProcessId, state: NodeState) -> MemberEntry {
    MemberEntry {
        process,
        time_stamp: String::new(),
        state,
        is_alive: true,
        address: address(node),
        replication: Address::new(format!("n{node}"), 1112),
        last_commit: 0,
        writer: 0,
        chaser: 0,
        epoch_position: 0,
        epoch: 0,
        epoch_id: Uuid::nil(),
        priority: 0,
        is_read_only_replica: node == REPLICA,
        version: None,
    }
}

// Restarts.

/// A node's gossip entry for itself.
#[derive(Clone, Debug, PartialEq, Deserialize)]
struct OwnEntry {
    state: String,
    /// The id of the node's process.
    inst: String,
    epoch: i32,
    writer: i64,
    chaser: i64,
    commit: i64,
}

/// Each member's state, and whether it is reported alive.
type SeenView = BTreeMap<Number, (String, bool)>;

/// A line of a recording. `None` means that a node did not respond.
#[derive(Debug, Deserialize)]
struct Sample {
    /// The time, in seconds.
    t: f64,
    /// The status code of each node's health check.
    health: Vec<Option<u16>>,
    own: BTreeMap<Number, Option<OwnEntry>>,
    /// Only the views that have changed.
    #[serde(default)]
    views: BTreeMap<Number, Option<SeenView>>,
    /// The action that the recording tool took.
    mark: Option<String>,
}

/// A sample, completed with the views that have not changed since earlier samples.
struct Poll {
    at: Moment,
    live: BTreeMap<Number, Option<bool>>,
    own: BTreeMap<Number, Option<OwnEntry>>,
    views: BTreeMap<Number, Option<SeenView>>,
}

impl Poll {
    /// The own entries of the nodes that report themselves as the leader.
    fn leaders(&self) -> impl Iterator<Item = &OwnEntry> {
        self.own.values().flatten().filter(|own| own.state == "Leader")
    }
}

struct Restart {
    node: Number,
    /// When the process was started.
    start: Moment,
    /// When the recording tool considered the node caught up.
    summary: Moment,
    polls: Vec<Poll>,
}

impl Restart {
    fn read(file: &str) -> Restart {
        let text = recorded(file);
        let mut lines = text.lines();
        let head: serde_json::Value = serde_json::from_str(lines.next().unwrap()).unwrap();
        let after_start = head["summary"]["after_start"]["caught up"].as_f64().unwrap();

        let mut started = None;
        let mut views = BTreeMap::new();
        let mut polls = Vec::new();
        for line in lines {
            let sample: Sample = serde_json::from_str(line).unwrap();
            if let Some(node) = sample.mark.as_ref().and_then(|m| m.strip_prefix("start n")) {
                started = Some((node.parse().unwrap(), sample.t));
            }
            views.extend(sample.views);
            let live = (1..).zip(&sample.health).map(|(n, h)| (n, h.map(|code| code == 204))).collect();
            polls.push(Poll { at: seconds(sample.t), live, own: sample.own, views: views.clone() });
        }

        let (node, t) = started.expect("a start");
        Restart { node, start: seconds(t), summary: seconds(t + after_start), polls }
    }

    /// The id of the node's process before the restart.
    fn old_process(&self) -> &str {
        &self.polls[0].own[&self.node].as_ref().unwrap().inst
    }

    /// The own entry of the restarted process, if it has responded.
    fn new_entry<'a>(&self, poll: &'a Poll) -> Option<&'a OwnEntry> {
        poll.own[&self.node].as_ref().filter(|own| own.inst != self.old_process())
    }

    /// The restarted process's own entry, if it has its expected role and the leader's epoch.
    fn serving<'a>(&self, poll: &'a Poll) -> Option<&'a OwnEntry> {
        let own = self.new_entry(poll)?;
        let leader = poll.leaders().next()?;
        let role = if self.node == REPLICA { "ReadOnlyReplica" } else { "Follower" };
        (own.state == role && own.epoch == leader.epoch).then_some(own)
    }

    /// Whether the restarted process has written and indexed everything that the leader had [`MAX_DELAY`] earlier.
    fn has_the_data(&self, poll: &Poll) -> bool {
        let Some(own) = self.new_entry(poll) else { return false };
        let earlier_polls = self.polls.iter().filter(|earlier| poll.at.since(earlier.at) >= MAX_DELAY);
        earlier_polls.flat_map(Poll::leaders).all(|leader| own.writer >= leader.writer && own.commit >= leader.commit)
    }

    /// The first time at which [`Self::has_the_data`] is true.
    fn got_the_data_at(&self) -> Moment {
        self.polls.iter().find(|poll| self.has_the_data(poll)).expect("it comes back").at
    }

    /// When the node really recovered, computed independently of the rule: it has its role and the required data.
    fn recovered_at(&self) -> Moment {
        let has_recovered = |poll: &&Poll| self.serving(poll).is_some() && self.has_the_data(poll);
        self.polls.iter().find(has_recovered).expect("it comes back").at
    }

    /// Whether all views are identical, with one leader and the node in its role.
    fn views_agree(&self, poll: &Poll) -> bool {
        let Some(first) = &poll.views[&1] else { return false };
        let are_identical = poll.views.values().all(|view| view.as_ref() == Some(first));
        let leaders = first.values().filter(|(state, is_alive)| *is_alive && state == "Leader").count();
        are_identical && leaders == 1 && self.serving(poll).is_some()
    }

    /// The time from which the node has recovered and [`Self::views_agree`] stays true.
    fn views_agreed_at(&self) -> Moment {
        let recovered = self.recovered_at();
        let last_unsettled =
            self.polls.iter().rposition(|poll| poll.at < recovered || !self.views_agree(poll)).unwrap();
        self.polls.get(last_unsettled + 1).expect("all views agree in the end").at
    }
}

/// The order in which the responses of one sample arrive. It was not recorded, so it must not matter.
#[derive(Clone, Copy, Debug)]
enum Order {
    Up,
    Down,
}

/// Feeds polls to a [`ClusterWatch`].
struct Observer {
    /// The restarted node.
    node: Number,
    /// The recorded id of its process before the restart.
    old_process: String,
    watch: ClusterWatch,
    /// Each node's last own entry, and its number of refreshes so far.
    last: BTreeMap<Number, (OwnEntry, u64)>,
    /// The process id that stands for each recorded id.
    processes: BTreeMap<String, ProcessId>,
    /// The start position of each epoch. It was not recorded, so the leader's first observed writer position is used.
    epochs: BTreeMap<i32, i64>,
    order: Order,
}

impl Observer {
    fn new(restart: &Restart, order: Order) -> Self {
        Observer {
            node: restart.node,
            old_process: restart.old_process().to_owned(),
            watch: ClusterWatch::new((1..=4).map(name)),
            last: BTreeMap::new(),
            processes: BTreeMap::new(),
            epochs: BTreeMap::new(),
            order,
        }
    }

    fn process(&mut self, node: Number, inst: &str) -> ProcessId {
        let life = self.processes.len() as u32 + 1;
        *self.processes.entry(inst.to_owned()).or_insert_with(|| process(node, life))
    }

    /// Feeds one poll. The entry of the node `also_refreshed` counts as refreshed even if it is unchanged.
    fn absorb(&mut self, poll: &Poll, at: Moment, also_refreshed: Option<Number>) {
        for (node, own) in &poll.own {
            let Some(own) = own else { continue };
            if own.state == "Leader" {
                self.epochs.entry(own.epoch).or_insert(own.writer);
            }

            let mut refreshes = self.last.get(node).map_or(0, |(previous, count)| count + u64::from(previous != own));
            if also_refreshed == Some(*node) {
                refreshes += 1;
            }
            self.last.insert(*node, (own.clone(), refreshes));
        }

        let mut nodes: Vec<Number> = poll.own.keys().copied().collect();
        if matches!(self.order, Order::Down) {
            nodes.reverse();
        }

        for node in nodes {
            let answer = self.answer(poll, node);
            self.watch.absorb(&name(node), at, answer);
        }
    }

    fn answer(&mut self, poll: &Poll, node: Number) -> Answer {
        let (Some(own), Some(Some(seen))) = (&poll.own[&node], poll.views.get(&node)) else {
            return Answer::Silent { why: "recorded".into() };
        };

        let mut members = Vec::new();
        for (member, (word, alive)) in seen {
            if *member == node {
                continue;
            }
            // Views were recorded without process ids, so use the id that the member itself last reported.
            let inst = self.last.get(member).map_or_else(|| format!("n{member}"), |(own, _)| own.inst.clone());
            let process = self.process(*member, &inst);
            members.push(MemberEntry { is_alive: *alive, ..entry(*member, process, state(word)) });
        }

        let process = self.process(node, &own.inst);
        let (_, refreshes) = &self.last[&node];
        members.push(MemberEntry {
            time_stamp: refreshes.to_string(),
            epoch: own.epoch,
            epoch_position: self.epochs.get(&own.epoch).copied().unwrap_or(-1),
            writer: own.writer,
            chaser: own.chaser,
            last_commit: own.commit,
            ..entry(node, process, state(&own.state))
        });
        Answer::View { view: View { server: address(node), members }, live: poll.live[&node] }
    }

    /// The catch-up rule as the worker applies it: a new process, no lag, leader agreement, and a passing health check.
    fn caught_up(&self, now: Moment) -> bool {
        let track = self.watch.node(&name(self.node)).unwrap();
        let old_process = self.processes.get(&self.old_process);
        let is_new_process = track.own(now).is_some_and(|own| Some(&own.process) != old_process);
        let is_live = track.live.is_some_and(|(_, live)| live);
        is_new_process && self.level(now).is_ok() && self.agreed(now) && is_live
    }

    /// The latest refresh of a node's own entry, if it was observed at `at`.
    fn refresh_at(&self, node: Number, at: Moment) -> Option<&Refresh> {
        self.watch.node(&name(node))?.refreshes.back().filter(|refresh| refresh.at == at)
    }

    fn level(&self, now: Moment) -> Result<(), NotCaughtUp> {
        level(self.watch.node(&name(self.node)).unwrap(), self.watch.samples(), MAX_DELAY, now)
    }

    fn agreed(&self, now: Moment) -> bool {
        matches!(judge(&self.watch, &(1..=4).map(name).collect(), &BTreeSet::new(), now), Agreement::Yes { .. })
    }
}

/// The result of replaying a restart.
#[derive(Debug)]
struct Fired {
    /// When the rule fired.
    at: Moment,
    /// Whether the replay had to continue past the end of the recording.
    continued: bool,
}

/// Replays a restart, and checks at each poll that the rule neither fires too early nor withdraws its result.
fn replay(restart: &Restart, order: Order) -> Fired {
    let mut observer = Observer::new(restart, order);
    let mut fired = None;
    let mut refreshes_seen = 0;
    let mut last_refresh = Moment::default();

    for poll in &restart.polls {
        observer.absorb(poll, poll.at, None);
        if let Some((_, refreshes)) = observer.last.get(&restart.node)
            && *refreshes != refreshes_seen
        {
            refreshes_seen = *refreshes;
            last_refresh = poll.at;
        }

        // Before the start, the rule applies to the old process.
        if poll.at > restart.start {
            assert_counts_nothing_too_early(restart, &observer, poll.at);
        }

        let caught_up = observer.caught_up(poll.at);
        if fired.is_some() {
            assert!(caught_up, "{}: caught up at {fired:?}, and then not any more", poll.at);
        } else if caught_up {
            fired = Some(poll.at);
        }
    }

    match fired {
        Some(at) => Fired { at, continued: false },
        None => Fired { at: continue_past_the_end(restart, &mut observer, last_refresh), continued: true },
    }
}

/// The rule may count only the refreshes and the time since the node really had the data.
fn assert_counts_nothing_too_early(restart: &Restart, observer: &Observer, now: Moment) {
    let with_the_data = now.since(restart.got_the_data_at());
    match observer.level(now) {
        Err(NotCaughtUp::Confirming { refreshes, span }) => {
            if refreshes > 0 {
                assert!(now >= restart.recovered_at(), "{now}: counts a refresh before the node has recovered");
            }
            assert!(span <= with_the_data, "{now}: counts refreshes from before the node had the data");
        }
        Ok(()) => {
            assert!(with_the_data >= SPAN_NEEDED, "{now}: caught up after having the data for only {with_the_data:?}");
        }
        Err(_) => {}
    }
}

/// Most recordings end about 2 s after the node is back in its role, before three refreshes can span 2 s. For those,
/// the replay continues with the node's values unchanged and one more refresh at its next gossip round, at most
/// [`GOSSIP_ROUND`] after the last. The other nodes stay as last recorded. Returns when the rule fires.
fn continue_past_the_end(restart: &Restart, observer: &mut Observer, last_refresh: Moment) -> Moment {
    let last = restart.polls.last().unwrap();
    assert!(observer.agreed(last.at), "the recording ends without agreement");
    match observer.level(last.at) {
        Err(NotCaughtUp::Confirming { refreshes, .. }) => {
            assert!(refreshes >= REFRESHES_NEEDED, "only {refreshes} refreshes")
        }
        other => panic!("at the end of the recording only time may be missing, not {other:?}"),
    }

    let next_round = last_refresh.after(GOSSIP_ROUND);
    let mut now = last.at;
    while now < next_round {
        now = now.after(POLL_INTERVAL);
        let is_refreshed = now >= next_round;
        observer.absorb(last, now, is_refreshed.then_some(restart.node));
        assert_eq!(observer.caught_up(now), is_refreshed, "{now}: caught up with the next gossip round, not before");
    }
    now
}

#[test]
fn every_recording_of_a_restart_is_replayed() {
    // This file has a different format: see `data_that_was_kept_is_judged_kept`.
    let tail = "23.10.5/restart-unindexed-tail.jsonl";
    let mut recordings = files("restart-");
    assert!(recordings.contains(&tail.to_owned()));

    recordings.retain(|file| file != tail);
    assert_eq!(recordings, RESTARTS);
}

#[test]
fn caught_up_is_never_true_before_the_node_is_back_and_soon_after_it_is() {
    println!("{:<48} {:>8} {:>8} {:>8} {:>8}", "recording", "start", "back", "agreed", "fired");
    for file in RESTARTS {
        let restart = Restart::read(file);
        let recovered = restart.recovered_at();
        let agreed = restart.views_agreed_at();
        assert!(
            recovered >= restart.summary,
            "{file}: back at {recovered}, by its own observer at {}",
            restart.summary
        );

        for order in [Order::Up, Order::Down] {
            let fired = replay(&restart, order);
            let note = if fired.continued { " (after the recording's end)" } else { "" };
            println!("{file:<48} {:>8} {recovered:>8} {agreed:>8} {:>8}{note}", restart.start, fired.at);
            assert!(fired.at >= recovered, "{file} {order:?}: true at {}, back at {recovered}", fired.at);

            if fired.continued {
                // The refreshes must span 2 s, and the last one can take another gossip round.
                let bound = recovered.after(SPAN_NEEDED + GOSSIP_ROUND);
                assert!(fired.at <= bound, "{file} {order:?}: true at {}, not by {bound}", fired.at);
            } else {
                let bound = agreed.after(PROMPT);
                assert!(fired.at <= bound, "{file} {order:?}: true at {}, all views agreed at {agreed}", fired.at);
            }
        }
    }
}

/// A connected node that kept its data never shows a large lag in seconds, whatever its lag in bytes. A node that is
/// replicating a backlog does.
#[test]
fn lag_in_seconds_distinguishes_a_healthy_node_from_one_with_a_backlog() {
    let max_healthy_lag = Duration::from_millis(2100);
    for file in RESTARTS {
        let restart = Restart::read(file);
        let mut observer = Observer::new(&restart, Order::Up);
        let mut healthy_lags = Vec::new();
        let mut backlog_lags = Vec::new();

        // Measure the other nodes only if the leader does not change, because an election disturbs healthy nodes too.
        let first_leader = restart.polls[0].leaders().next().expect("a recording starts with a leader");
        let is_unchanged = |leader: &OwnEntry| leader.inst == first_leader.inst && leader.epoch == first_leader.epoch;
        let keeps_its_leader = restart.polls.iter().all(|poll| poll.leaders().any(is_unchanged));

        for poll in &restart.polls {
            observer.absorb(poll, poll.at, None);
            for node in 1..=4 {
                let Some(refresh) = observer.refresh_at(node, poll.at) else { continue };
                let Some(delay) = refresh.delay else { continue };

                if node == restart.node {
                    if refresh.own.state == NodeState::CatchingUp {
                        backlog_lags.push(delay.replication.duration());
                    }
                } else if keeps_its_leader && let Behind::By(lag) = delay.replication {
                    healthy_lags.push(lag);
                }
            }
        }

        let worst = healthy_lags.iter().max().copied().unwrap_or_default();
        assert!(worst <= max_healthy_lag, "{file}: a healthy node measured {worst:?} behind");
        if keeps_its_leader {
            assert!(healthy_lags.len() > 10, "{file}: {} measurements", healthy_lags.len());
        }

        println!(
            "{file}: at worst {worst:?} behind; while fetching {:?} to {:?}",
            backlog_lags.iter().min(),
            backlog_lags.iter().max()
        );
        if file.contains("60000x8") {
            let most = backlog_lags.iter().max().copied().unwrap_or_default();
            assert!(most >= Duration::from_secs(25), "{file}: 330 MB to fetch, and only {most:?} behind");
            assert!(backlog_lags[0] >= Duration::from_secs(25), "{file}: {:?} behind at first", backlog_lags[0]);
        }
    }
}

/// After a leader change, a follower's index position is slightly behind the new leader's. The rule therefore also
/// accepts the previous leader's index position. Otherwise every resignation would be followed by a wait of several
/// seconds.
#[test]
fn a_leader_change_causes_no_index_lag() {
    for file in RESTARTS.into_iter().filter(|file| file.contains("leader")) {
        for order in [Order::Up, Order::Down] {
            let restart = Restart::read(file);
            let mut observer = Observer::new(&restart, order);
            let mut initial_epoch = None;
            let mut measured = 0;

            for poll in &restart.polls {
                observer.absorb(poll, poll.at, None);
                let epoch = observer.watch.samples().leader().map(|(_, epoch)| epoch);

                // Skip the initial epoch, because its history before the first poll is unknown.
                if epoch == *initial_epoch.get_or_insert(epoch) {
                    continue;
                }

                for node in (1..=3).filter(|node| *node != restart.node) {
                    let Some(refresh) = observer.refresh_at(node, poll.at) else { continue };
                    let follows_the_leader =
                        refresh.own.state == NodeState::Follower && Some(refresh.own.epoch) == epoch;
                    if !follows_the_leader {
                        continue;
                    }

                    let Some(delay) = refresh.delay else { continue };
                    assert!(delay.index.within(MAX_DELAY), "{file} {order:?} at {}: n{node} {delay}", poll.at);
                    measured += 1;
                }
            }
            assert!(measured > 10, "{file}: {measured} measurements");
        }
    }
}

/// Shows why the rule is needed: this node's state and `/health/live` look fine long before it has caught up.
#[test]
fn state_and_health_alone_report_catch_up_too_early() {
    let restart = Restart::read("26.1.0/restart-replica-SIGTERM.jsonl");
    let looks_ready = |poll: &&Poll| restart.serving(poll).is_some() && poll.live[&restart.node] == Some(true);
    let poll = restart.polls.iter().find(looks_ready).unwrap();

    let own = restart.serving(poll).unwrap();
    let leader = poll.leaders().next().unwrap();
    assert!(poll.at < restart.recovered_at());
    assert!(own.writer < leader.writer / 3, "{} of {} bytes", own.writer, leader.writer);
}

// Timelines.

/// The timelines in which a view shows two live leaders.
const CONTESTED: [&str; 3] = [
    "23.10.5/timeline-leader-frozen.log",
    "23.10.5/timeline-resign-equal-priorities.log",
    "26.1.0/timeline-leader-frozen.log",
];

#[derive(Clone, Debug, PartialEq)]
struct Member {
    state: NodeState,
    alive: bool,
    epoch: i32,
}

/// A node's response from some time on.
#[derive(Clone, Debug)]
enum Served {
    View(BTreeMap<Number, Member>),
    /// The node is frozen or hangs. The same process may respond again.
    Nothing,
    /// The node refuses the connection. The next response comes from a new process.
    Refusal,
}

/// Parses a timeline into the nodes' responses and the times of the recorded actions.
fn timeline(file: &str) -> (Vec<(Moment, Number, Served)>, Vec<Moment>) {
    let mut served = Vec::new();
    let mut actions = Vec::new();

    for line in recorded(file).lines() {
        let mut words = line.split_whitespace();
        let t = words.next().unwrap();
        let what = words.next().unwrap();
        if what != "gossip" {
            assert!(["health", "info", "------"].contains(&what), "{file}: {line}");
            // Dashes mark an action of the recording tool.
            if what == "------" {
                actions.push(seconds(t.parse().unwrap()));
            }
            continue;
        }

        let node = words.next().and_then(|n| n.strip_prefix('n')).unwrap().parse().unwrap();
        let rest: Vec<&str> = words.collect();
        let answer = match rest.as_slice() {
            ["None", "TimeoutError:", ..] => Served::Nothing,
            ["None", "ConnectionRefusedError:" | "ConnectionResetError:", ..] => Served::Refusal,
            members => Served::View(members.iter().map(|word| member(word)).collect()),
        };
        served.push((seconds(t.parse().unwrap()), node, answer));
    }
    (served, actions)
}

/// Reads `3:Leader(dead)/p0/e1`.
fn member(word: &str) -> (Number, Member) {
    let (node, rest) = word.split_once(':').unwrap();
    let parts: Vec<&str> = rest.split('/').collect();
    let [state_word, _, epoch] = parts.as_slice() else { panic!("{word}") };
    let alive = !state_word.ends_with("(dead)");
    let epoch = epoch.strip_prefix('e').unwrap().parse().unwrap();
    (node.parse().unwrap(), Member { state: state(state_word.trim_end_matches("(dead)")), alive, epoch })
}

/// A view with the processes that were alive when it was served.
fn view(node: Number, members: &BTreeMap<Number, Member>, lives: &BTreeMap<Number, u32>) -> View {
    let entries = members.iter().map(|(member, seen)| MemberEntry {
        epoch: seen.epoch,
        is_alive: seen.alive,
        ..entry(*member, process(*member, lives.get(member).copied().unwrap_or(0)), seen.state)
    });
    View { server: address(node), members: entries.collect() }
}

/// The live leaders in a view, computed independently of the code under test.
fn live_leaders(view: &View) -> Vec<ProcessId> {
    view.members.iter().filter(|m| m.state == NodeState::Leader && m.is_alive).map(|m| m.process).collect()
}

/// Whether the voters' own entries show one leader and two followers, in the same epoch.
fn follow_one_leader(voters: &[&MemberEntry]) -> bool {
    let leaders = voters.iter().filter(|own| own.state == NodeState::Leader).count();
    let followers = voters.iter().filter(|own| own.state == NodeState::Follower).count();
    let share_an_epoch = voters.iter().all(|own| own.epoch == voters[0].epoch);
    leaders == 1 && followers == 2 && share_an_epoch
}

/// The result of replaying a timeline.
#[derive(Debug, Default, PartialEq, Eq)]
struct TimelineResult {
    /// The number of polls at which the rule reported agreement.
    agreed: usize,
    /// The number of polls at which a view showed two live leaders.
    contested: usize,
    /// Since when the rule has reported agreement, and in which epoch.
    since: Option<(Moment, i32)>,
    /// The times at which the rule withdrew an agreement without an action, an election or an unresponsive node.
    withdrawn: Vec<Moment>,
}

/// Replays a timeline with a poll every [`POLL_INTERVAL`], and checks the rule against the nodes' own entries at each poll.
fn replay_timeline(file: &str) -> TimelineResult {
    let (lines, actions) = timeline(file);
    let expected: BTreeSet<NodeName> = (1..=4).map(name).collect();
    let mut watch = ClusterWatch::new(expected.iter().cloned());
    // Each node's latest view, and the number of its restarts.
    let mut views: BTreeMap<Number, Option<View>> = (1..=4).map(|n| (n, None)).collect();
    let mut lives = BTreeMap::new();
    let mut result = TimelineResult::default();

    let mut lines = lines.iter().filter(|(_, node, _)| (1..=4).contains(node)).peekable();
    let mut now = lines.peek().unwrap_or_else(|| panic!("{file} has no gossip lines")).0;
    while lines.peek().is_some() {
        // Apply at most one change per node and poll, so that none is skipped.
        let mut changed = BTreeSet::new();
        while let Some((_, node, served)) = lines.next_if(|(at, node, _)| *at <= now && !changed.contains(node)) {
            changed.insert(*node);
            let view = match served {
                Served::View(members) => Some(view(*node, members, &lives)),
                Served::Nothing => None,
                Served::Refusal => {
                    *lives.entry(*node).or_default() += 1;
                    None
                }
            };
            views.insert(*node, view);
        }

        for (node, view) in &views {
            let answer = match view.clone() {
                Some(view) => Answer::View { view, live: None },
                None => Answer::Silent { why: "recorded".into() },
            };
            watch.absorb(&name(*node), now, answer);
        }

        // The rule must report agreement exactly if all nodes respond, and the voters' own entries agree.
        let all_respond = views.values().all(Option::is_some);
        let voters: Vec<&MemberEntry> =
            views.range(1..=3).filter_map(|(_, view)| view.as_ref().and_then(View::own)).collect();
        let is_agreed = matches!(judge(&watch, &expected, &BTreeSet::new(), now), Agreement::Yes { .. });
        assert_eq!(is_agreed, all_respond && follow_one_leader(&voters), "{file} {now}: {voters:?}");

        result.agreed += usize::from(is_agreed);
        result.contested += usize::from(views.values().flatten().any(|view| live_leaders(view).len() > 1));

        let epoch = voters.iter().map(|own| own.epoch).max().unwrap_or_default();
        if is_agreed {
            result.since.get_or_insert((now, epoch));
        } else if let Some((since, agreed_epoch)) = result.since.take() {
            let follows_an_action = actions.iter().any(|at| at.after(NOTICED) >= since && *at <= now);
            if all_respond && epoch == agreed_epoch && !follows_an_action {
                result.withdrawn.push(now);
            }
        }
        now = now.after(POLL_INTERVAL);
    }
    result
}

#[test]
fn agreement_uses_each_voters_own_entry_and_is_never_withdrawn() {
    let timelines = files("timeline-");
    assert_eq!(timelines.len(), 14, "{timelines:?}");

    let mut contested = Vec::new();
    for file in &timelines {
        let result = replay_timeline(file);
        assert_eq!(result.withdrawn, [], "{file}: agreement was reported too early");
        println!("{file:<48} {result:?}");
        if result.contested > 0 {
            contested.push(file.as_str());
        }
    }
    assert_eq!(contested, CONTESTED, "timelines with two leaders");
}

/// Ten resignations of a leader under load. The other nodes' views showed the new leader only after up to 6.4 s on
/// voters, and 9.4 s on the replica.
#[test]
fn a_new_leader_is_agreed_on_within_two_seconds_of_its_election() {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Trial {
        new_leader: Number,
        changes: BTreeMap<Number, Vec<Change>>,
    }
    #[derive(Deserialize)]
    struct Change {
        t: f64,
        /// The node's own state.
        own: String,
        /// The leaders in its view.
        leaders: Vec<Number>,
    }

    let text = recorded("23.10.5/view-after-resignation.jsonl");
    let trials: Vec<Trial> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(trials.len(), 10);

    for (n, trial) in trials.iter().enumerate() {
        let expected: BTreeSet<NodeName> = trial.changes.keys().copied().map(name).collect();
        let mut watch = ClusterWatch::new(expected.iter().cloned());
        let mut elected_at = None;
        let mut agreed_at = None;

        // Poll every 100 ms for twelve seconds.
        for poll in 0..120 {
            let t = f64::from(poll) / 10.0;
            for (node, changes) in &trial.changes {
                let Some(served) = changes.iter().rfind(|c| c.t <= t) else { continue };
                let others = served.leaders.iter().filter(|leader| *leader != node);
                let others = others.map(|leader| entry(*leader, process(*leader, 0), NodeState::Leader));
                let own = entry(*node, process(*node, 0), state(&served.own));
                if *node == trial.new_leader && own.state == NodeState::Leader {
                    elected_at.get_or_insert(t);
                }
                let view = View { server: address(*node), members: std::iter::once(own).chain(others).collect() };
                watch.absorb(&name(*node), seconds(t), Answer::View { view, live: None });
            }

            let agreement = judge(&watch, &expected, &BTreeSet::new(), seconds(t));
            if agreement.leader_node() == Some(&name(trial.new_leader)) {
                agreed_at.get_or_insert(t);
            } else {
                assert_eq!(agreed_at, None, "trial {n}: agreement withdrawn at {t}");
            }
        }

        let took = agreed_at.unwrap() - elected_at.unwrap();
        assert!((0.0..2.0).contains(&took), "trial {n}: {took:.1} s after the election");
    }
}

// Data loss detection.

/// The positions in a node's log.
#[derive(Clone, Copy)]
struct Positions {
    writer: i64,
    commit: i64,
}

/// Judges whether a restarted node kept its data, from its own entries before the stop and after the start. Each entry
/// in `after` has its time in seconds.
fn judged(before: Positions, after: &[(f64, MemberEntry)], leader: Positions, sent: Option<Sent>) -> DataJudgement {
    // A node's host is its name.
    let (_, first_entry) = &after[0];
    let node = NodeName(first_entry.address.host.clone());
    let mut watch = ClusterWatch::new([node.clone()]);
    for (t, own) in after {
        let view = View { server: own.address.clone(), members: vec![own.clone()] };
        watch.absorb(&node, seconds(*t), Answer::View { view, live: None });
    }

    let baseline = Baseline {
        node_writer: before.writer,
        node_commit: before.commit,
        leader_writer: leader.writer,
        leader_commit: leader.commit,
    };
    let first = watch.node(&node).unwrap().first_after(Moment::default(), None);
    judge_data(Some(&baseline), first.as_ref(), sent.as_ref(), Some(leader.writer))
}

/// These recordings lack the leader's statistics. Elsewhere it sent at most 1.07 times what it had written meanwhile.
fn assert_kept(case: &str, before: Positions, after: &[(f64, MemberEntry)], leader: Positions) {
    let bytes = u64::try_from((leader.writer - before.writer) * 107 / 100).unwrap();
    let sent = Sent { subscription: Uuid::nil(), bytes, unbroken: true, at: Moment::default() };
    let with_statistics = judged(before, after, leader, Some(sent));
    assert_eq!(with_statistics.kept, DataKept::Yes, "{case}: {}", with_statistics.how);

    let without_statistics = judged(before, after, leader, None);
    let was_observed_too_late = without_statistics.how.contains("already replicating");
    assert!(without_statistics.kept == DataKept::Yes || was_observed_too_late, "{case}: {}", without_statistics.how);
}

fn with_positions(entry: MemberEntry, epoch: i32, writer: i64, last_commit: i64) -> MemberEntry {
    MemberEntry { epoch, writer, last_commit, ..entry }
}

/// Covers every recorded node that kept its data, whatever commit position it reports.
#[test]
fn data_that_was_kept_is_judged_kept() {
    for file in RESTARTS {
        let restart = Restart::read(file);
        let own_of = |poll: &Poll| poll.own[&restart.node].clone();
        let (until_start, after_start): (Vec<&Poll>, Vec<&Poll>) =
            restart.polls.iter().partition(|poll| poll.at <= restart.start);
        let before = until_start.into_iter().filter_map(own_of).next_back().unwrap();
        let leader = after_start.last().unwrap().leaders().next().unwrap();

        let mut after = Vec::new();
        for poll in &after_start {
            let Some(own) = own_of(poll) else { continue };
            let entry = entry(restart.node, process(restart.node, 1), state(&own.state));
            after.push((poll.at.0.as_secs_f64(), with_positions(entry, own.epoch, own.writer, own.commit)));
        }

        let positions = |own: &OwnEntry| Positions { writer: own.writer, commit: own.commit };
        assert_kept(file, positions(&before), &after, positions(leader));
    }

    // With 630 MB not yet in an index table, the commit position starts 350 MB lower than before the stop.
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Unindexed {
        case: String,
        before: Entry,
        leader_after: Entry,
        samples: Vec<Sample>,
    }
    #[derive(Deserialize)]
    struct Sample {
        t: f64,
        own: serde_json::Value,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Entry {
        state: String,
        last_commit_position: i64,
        writer_checkpoint: i64,
        epoch_number: i32,
    }

    let text = recorded("23.10.5/restart-unindexed-tail.jsonl");
    let cases: Vec<Unindexed> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(cases.len(), 2);

    for case in cases {
        let node = if case.case == "follower" { 1 } else { REPLICA };
        let mut after = Vec::new();
        for sample in &case.samples {
            // Until the process responds, the sample holds an error instead of an entry.
            let Ok(own) = Entry::deserialize(&sample.own) else { continue };
            let entry = entry(node, process(node, 1), state(&own.state));
            let entry = with_positions(entry, own.epoch_number, own.writer_checkpoint, own.last_commit_position);
            after.push((sample.t, entry));
        }

        let (_, first) = &after[0];
        assert!(first.last_commit < case.before.last_commit_position / 2, "{}: as it was recorded", case.case);

        let positions = |own: &Entry| Positions { writer: own.writer_checkpoint, commit: own.last_commit_position };
        assert_kept(&case.case, positions(&case.before), &after, positions(&case.leader_after));
    }
}

/// Recorded under load, with the leader's count of bytes sent. If the node is first observed too late, that count alone
/// must reveal the loss.
#[test]
fn data_that_was_lost_is_judged_lost() {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Case {
        case: String,
        writer_before_stop: i64,
        leader_now: i64,
        total_bytes_sent: Vec<(String, u64, u64)>,
        /// The node's first entry after its start: the time, state, epoch and writer position.
        first: (f64, String, i32, i64),
    }

    let text = recorded("23.10.5/data-kept-or-lost.jsonl");
    let cases: Vec<Case> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let mut kept_cases = 0;
    let mut lost_cases = 0;

    for case in cases {
        let node = if case.case.starts_with("replica") { REPLICA } else { 1 };
        let (t, first_state, epoch, writer) = case.first;
        let entry = entry(node, process(node, 1), state(&first_state));
        let (_, bytes, _) = case.total_bytes_sent[0];
        let sent = Sent { subscription: Uuid::nil(), bytes, unbroken: false, at: seconds(t) };
        let before = Positions { writer: case.writer_before_stop, commit: case.writer_before_stop };
        let leader = Positions { writer: case.leader_now, commit: case.leader_now };
        let is_lost = case.case.ends_with("empty");
        let expected = if is_lost { DataKept::No } else { DataKept::Yes };

        // The first entry is enough, with or without the leader's count.
        for sent in [Some(sent.clone()), None] {
            let result = judged(before, &[(t, with_positions(entry.clone(), epoch, writer, writer))], leader, sent);
            assert_eq!(result.kept, expected, "{}: {}", case.case, result.how);
        }

        // The node is first observed when it has already caught up.
        let late = with_positions(entry, 1, case.leader_now, case.leader_now);
        let result = judged(before, &[(t + 20.0, late)], leader, Some(sent));
        assert_eq!(result.kept, expected, "{}, first observed late: {}", case.case, result.how);

        if is_lost { lost_cases += 1 } else { kept_cases += 1 }
    }

    assert_eq!(kept_cases, 3);
    assert_eq!(lost_cases, 2);
}
