//! Runs subcommands on a rig's event store, without access to the nodes or EC2.

use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::steer::follow_up;
use esdb_rollout::cli::{ByAndWhy, CliCommand, Client, CommandLine, start};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{ClusterName, UpdateId};
use esdb_rollout::exit::Exit;
use esdb_rollout::ports::{Clock, EventLog};
use esdb_rollout_core::update::follow_up::{Instruction, Verb};

pub fn parse(line: &[&str]) -> Result<CliCommand, clap::Error> {
    CommandLine::read_from(["x"].iter().chain(line)).map(|line| line.command)
}

pub async fn start(options: &[&str], config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let CliCommand::Start(args) = parse(&[&["start"], options].concat()).unwrap() else { unreachable!() };
    let connect = async |_| Err("no access to EC2".to_owned());
    start::execute(args, connect, Client::new(config, log, clock)).await
}

pub async fn instruct(
    instruction: &Instruction,
    clusters: &[ClusterName],
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    follow_up::execute(instruction, clusters, Client::new(&Config::default(), log, clock)).await
}

/// The update and the requester of `retry` or `rollback`.
pub struct FollowUpOf {
    pub id: UpdateId,
    pub asked: ByAndWhy,
}

pub async fn retry(of: FollowUpOf, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    instruct(&Instruction { verb: Verb::Retry(of.id), by: of.asked.by, why: of.asked.why }, &[], log, clock).await
}

pub async fn rollback(of: FollowUpOf, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    rollback_when(of, false, log, clock).await
}

pub async fn rollback_when(
    of: FollowUpOf,
    in_window: bool,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let verb = Verb::Rollback { of: Some(of.id), in_window };
    instruct(&Instruction { verb, by: of.asked.by, why: of.asked.why }, &[], log, clock).await
}
