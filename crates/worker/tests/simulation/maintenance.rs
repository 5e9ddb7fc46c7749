//! Generates a seed's command behaviour, hooks, write probe and change freezes.

use std::time::Duration;

use esdb_rollout_sim::world::Random;
use serde_json::json;

use crate::scenario::{Act, Command, Cue, Scenario};

/// The time limit of the command.
pub const COMMAND_LIMIT: Duration = Duration::from_secs(60);
/// The time limit of each hook.
pub const HOOK_LIMIT: Duration = Duration::from_secs(30);
/// How long a worker waits for a restart that the command declares.
pub const RESTART_WAIT: Duration = Duration::from_secs(120);

/// What the command restarts, according to the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declared {
    Nothing,
    Service,
    Machine,
}

/// Which attempts of the command fail before they touch the node, and signal that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    Never,
    /// Those that repeat an earlier attempt, as on a worker without credentials.
    Reruns,
    /// This percentage of all attempts.
    Percent(u32),
}

/// The behaviour of the command. Ranges are in milliseconds, and each run draws a value from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Script {
    pub declared: Declared,
    pub takes: (u64, u64),
    /// It restarts the service while it runs.
    pub restarts_service: bool,
    /// The declared restart comes this long after the command has returned, as with `shutdown -r +1`.
    pub restarts_after: Option<(u64, u64)>,
    /// How long that restart keeps the node down.
    pub outage: Duration,
    /// It signals that no restart is pending, if none is.
    pub signals: bool,
    /// The update is configured to park if the restart is not seen.
    pub parks: bool,
    /// Percent of the runs that exit with an error, after all their effects.
    pub fails: u32,
    pub refused: Refused,
    /// Its runs fail, with the restart pending, until an update has given up a restart.
    pub times_out: bool,
    /// The node whose instance it replaces.
    pub replaces: Option<usize>,
    /// The node that returns from its first restart of the service with an empty volume.
    pub formats: Option<usize>,
    /// A rerun finds its work done, restarts nothing, and signals that.
    pub skips_reruns: bool,
    /// The server version that it installs before it restarts the service.
    pub installs: Option<&'static str>,
}

impl Script {
    /// Restarts the service, and returns.
    pub const UPGRADE: Script = Script {
        declared: Declared::Service,
        takes: (4_000, 8_000),
        restarts_service: true,
        restarts_after: None,
        outage: Duration::from_secs(2),
        signals: false,
        parks: false,
        fails: 0,
        refused: Refused::Never,
        times_out: false,
        replaces: None,
        formats: None,
        skips_reruns: false,
        installs: None,
    };

    /// Restarts the service, schedules a reboot, and returns.
    pub const PATCH: Script = Script {
        declared: Declared::Machine,
        restarts_after: Some((66_000, 70_000)),
        outage: Duration::from_secs(15),
        ..Script::UPGRADE
    };

    /// Never reaches the node.
    pub const REFUSED: Script = Script { refused: Refused::Percent(100), ..Script::PATCH };

    /// Its reboot is still pending when a second attempt is refused.
    pub const RERUN_REFUSED: Script = Script {
        refused: Refused::Reruns,
        takes: (50_000, 55_000),
        restarts_after: Some((105_000, 110_000)),
        ..Script::PATCH
    };

    /// Times out while EC2 replaces the root volume. A later run finds nothing left to do.
    pub const IMAGE: Script =
        Script { declared: Declared::Machine, signals: true, parks: true, times_out: true, ..Script::NO_RESTART };

    /// Restarts the service, unless an earlier attempt has.
    pub const UPGRADE_ONCE: Script = Script { skips_reruns: true, ..Script::UPGRADE };

    /// Leaves the node serving.
    pub const INSPECT: Script = Script { declared: Declared::Nothing, restarts_service: false, ..Script::UPGRADE };

    /// Declares a restart, restarts nothing, and does not signal that.
    pub const NO_RESTART: Script = Script { restarts_service: false, signals: false, ..Script::UPGRADE };
}

/// The behaviour of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hook {
    /// The range of its duration, in milliseconds.
    pub takes: (u64, u64),
    /// The percentage of runs that fail, until all faults are repaired.
    pub fails: u32,
}

/// The hooks of the workers' configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hooks {
    pub before_node: Option<Hook>,
    pub after_node: Option<Hook>,
    pub while_out: Option<Hook>,
    /// A worker that can run none of them.
    pub missing_on: Option<usize>,
    /// Whether that worker lacks their variables. Otherwise its configuration lacks the hooks.
    pub lack_variables: bool,
}

impl Hooks {
    const SUCCEEDS: Option<Hook> = Some(Hook { takes: (1_000, 3_000), fails: 0 });

    /// All three, which succeed.
    pub const ALL: Hooks = Hooks {
        before_node: Self::SUCCEEDS,
        after_node: Self::SUCCEEDS,
        while_out: Self::SUCCEEDS,
        missing_on: None,
        lack_variables: false,
    };

    /// The hooks as the worker in this slot has them.
    pub fn of_worker(self, slot: usize) -> Self {
        if self.missing_on != Some(slot) {
            return Self { lack_variables: false, ..self };
        }
        if self.lack_variables { self } else { Self::default() }
    }
}

/// Adds an option that is named by a suffix of the request's strategy.
pub fn add_option(s: &mut Scenario, suffix: &str) {
    let strategy = s.request["strategy"].as_str().unwrap_or("Ec2InstanceTypeUpdate");
    s.request["strategy"] = json!(format!("{strategy}{suffix}"));
}

/// Adds this module's features to a scenario. Must be called after the other generators.
pub fn draw(s: &mut Scenario) {
    s.script = script(&mut Random::named(s.seed, "script"));
    let is_command = s.request["strategy"] == "Command";
    let may_need_operator = s.script.fails > 0 || s.script.parks || s.script.refused != Refused::Never;
    s.steered |= is_command && may_need_operator;

    hooks(&mut Random::named(s.seed, "hooks"), s);
    freezes(&mut Random::named(s.seed, "freeze"), s);
    probe(&mut Random::named(s.seed, "probe"), s, is_command);

    let mut r = Random::named(s.seed, "at a crash");
    if r.percent(15) {
        // The next worker finds both the dead worker's unfinished step and the operator's command.
        let command = r.pick(&[Command::Cancel, Command::Pause, Command::Rollback]).expect("the list is not empty");
        s.cued.push((Cue::Crash, r.millis(0, 20_000), Act::Command(command)));
    }
}

fn script(r: &mut Random) -> Script {
    let declared = [Declared::Nothing, Declared::Service, Declared::Service, Declared::Machine, Declared::Machine];
    let declared = r.pick(&declared).expect("the list is not empty");

    // The percentages of scripts that restart the service while they run, and that schedule a restart.
    let (immediate_percent, scheduled_percent) = match declared {
        Declared::Nothing => (0, 0),
        Declared::Service => (70, 60),
        Declared::Machine => (50, 75),
    };
    let restarts_service = r.percent(immediate_percent);

    // A command that declares `service` restarts it only once. The worker waits for a second restart only with
    // `machine`.
    let has_restarted = declared == Declared::Service && restarts_service;
    let is_scheduled = r.percent(scheduled_percent) && !has_restarted;
    let latest = if r.percent(30) { 3_000 } else { RESTART_WAIT.as_millis() as u64 - 10_000 };
    Script {
        declared,
        takes: (0, if r.percent(50) { 5_000 } else { COMMAND_LIMIT.as_millis() as u64 }),
        restarts_service,
        restarts_after: if is_scheduled { Some((0, latest)) } else { None },
        outage: r.millis(1_000, if declared == Declared::Machine { 90_000 } else { 5_000 }),
        signals: r.percent(50),
        parks: r.percent(20),
        fails: if r.percent(20) { 30 } else { 0 },
        times_out: false,
        replaces: None,
        formats: None,
        skips_reruns: false,
        installs: None,
        refused: match r.below(10) {
            0 | 1 => Refused::Reruns,
            2 => Refused::Percent(30),
            _ => Refused::Never,
        },
    }
}

/// In some seeds, the command times out before its reboot.
pub fn draw_timeout(s: &mut Scenario) {
    let is_drawn = Random::named(s.seed, "command timeout").percent(25);
    if s.script.declared == Declared::Machine && (is_drawn || std::env::var_os("ESDB_ROLLOUT_TIMES_OUT").is_some()) {
        s.script = Script { replaces: s.script.replaces, ..Script::IMAGE };
    }
}

fn hooks(r: &mut Random, s: &mut Scenario) {
    if !r.percent(25) && std::env::var_os("ESDB_ROLLOUT_HOOKS").is_none() {
        return;
    }

    let mut hook = |percent_configured| {
        let takes = (0, if r.percent(30) { HOOK_LIMIT.as_millis() as u64 } else { 2_000 });
        let fails = r.pick(&[0, 0, 0, 30, 70, 100]).expect("the list is not empty");
        if r.percent(percent_configured) { Some(Hook { takes, fails }) } else { None }
    };
    s.hooks = Hooks { before_node: hook(80), after_node: hook(80), while_out: hook(50), ..Hooks::default() };

    // Some other worker must have the hooks and be allowed to update every node.
    if s.workers > 1 && s.on_a_node.is_none() && r.percent(30) {
        s.hooks.missing_on = Some(r.below(s.workers as u64) as usize);
        s.hooks.lack_variables = Random::named(s.seed, "variables of hooks").percent(50);
    }
    s.steered = true;
}

fn freezes(r: &mut Random, s: &mut Scenario) {
    if !r.percent(10) {
        return;
    }
    for _ in 0..1 + r.below(2) {
        let at = r.millis(0, s.heal_at.as_millis() as u64 / 2);
        s.acts.push((at, Act::FreezeCluster(r.millis(5_000, 300_000))));
        if r.percent(40) {
            s.acts.push((at + r.millis(500, 90_000), Act::ThawCluster));
        }
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// A probe writes ten events a second, which is slow to simulate, so it is rare and omitted from long updates.
fn probe(r: &mut Random, s: &mut Scenario, is_command: bool) {
    let has_extended_limit = s.ends_within != Scenario::calm(s.seed).ends_within;
    let catches_up_slowly = s.world.catch_up_bytes_per_second < 50_000_000;
    let waits_for_reboots = is_command && s.script.declared == Declared::Machine;
    if has_extended_limit || catches_up_slowly || waits_for_reboots {
        return;
    }

    if !r.percent(5) && std::env::var_os("ESDB_ROLLOUT_PROBE").is_none() {
        return;
    }

    add_option(s, "WithProbe");
    if r.percent(70) {
        s.request["probe"] = json!({ "maxWriteGapSeconds": r.pick(&[1, 3, 10]) });
    }
    s.steered = true;
}
