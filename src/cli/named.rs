//! Resolves an abbreviated or omitted update id. As in git, a unique prefix of an id is enough.

use std::collections::BTreeSet;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use uuid::Uuid;

use crate::app::admissions::admissions;
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::{recent_updates, unassigned_requests};
#[cfg(any(test, all(feature = "esdb", feature = "ec2")))]
use crate::cli::command_line::CliCommand;
pub use crate::cli::compat::entry_points::{about, of_several_clusters};
use crate::cli::failure::Failure;
use crate::cli::status::StatusArgs;
use crate::cli::{note, update_id};
use crate::config::Config;
use crate::domain::ids::{ClusterName, UPDATE_PREFIX, UpdateId};
use crate::ports::{Clock, EventLog};
use crate::views::trouble::Heard;

/// The subcommands that take an update id.
const COMMANDS_WITH_ID: [&str; 10] =
    ["status", "watch", "history", "report", "pause", "resume", "cancel", "retry", "rollback", "approve"];

/// The placeholder that clap uses as the default value of an omitted id.
const OMITTED: &str = "ONLY";

/// The minimum length of an id prefix.
const MIN_PREFIX_LEN: usize = 4;

/// An abbreviated or omitted update id, which must be looked up in the event store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShortId {
    /// A prefix of the id.
    Begins(String),
    /// No id: selects the only update in progress.
    TheOnly,
}

/// Parses an id argument. A prefix or an omitted id yields the nil id, which is replaced after the lookup.
fn parse_id(text: &str) -> Result<UpdateId, String> {
    if text == OMITTED || id_prefix(text).is_some() { Ok(UpdateId(Uuid::nil())) } else { update_id(text) }
}

/// Returns the normalised prefix if `text` is part of an id, but not a complete id.
fn id_prefix(text: &str) -> Option<String> {
    let text = text.trim().trim_end_matches('…').to_lowercase();
    let text = text.strip_prefix(&UPDATE_PREFIX.to_lowercase()).unwrap_or(&text);
    let is_part =
        text.len() >= MIN_PREFIX_LEN && text.len() < 36 && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    (is_part && Uuid::parse_str(text).is_err()).then(|| text.to_owned())
}

/// Makes a subcommand accept abbreviated and omitted ids.
pub(super) fn options(subcommand: clap::Command) -> clap::Command {
    let id = Arg::new("id").value_name("ID").value_parser(parse_id);
    match subcommand.get_name() {
        "start" | "plan" => subcommand.mut_arg("supersede", |option| option.value_parser(parse_id)),
        "status" => subcommand.mut_arg("id", |_| {
            let help = "Update id or a unique prefix [default: the cluster's active or latest update]";
            id.conflicts_with("cluster").help(help)
        }),
        // The argument is replaced, because the derived one cannot be made optional.
        name if COMMANDS_WITH_ID.contains(&name) => subcommand.mut_arg("id", |_| {
            let help = "Update id or a unique prefix [default: the only update in progress]";
            id.default_value(OMITTED).hide_default_value(true).help(help)
        }),
        _ => subcommand,
    }
}

/// Returns the lookup that the command line needs, or `None` if it has a complete id or needs none.
pub(super) fn read(line: &ArgMatches) -> Option<ShortId> {
    let (name, options) = line.subcommand()?;
    let id = match name {
        "start" | "plan" => "supersede",
        "resume" if options.get_flag("after_failures") => return None,
        "status" => "id",
        _ if COMMANDS_WITH_ID.contains(&name) => "id",
        _ => return None,
    };
    match options.value_source(id)? {
        ValueSource::DefaultValue => Some(ShortId::TheOnly),
        _ => id_prefix(&options.get_raw(id)?.next()?.to_string_lossy()).map(ShortId::Begins),
    }
}

/// Returns the lookup that `status` needs when it names neither an update nor one of several configured clusters.
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) fn implied(command: &CliCommand, config: &Config) -> Option<ShortId> {
    let CliCommand::Status(args) = command else { return None };
    implied_by_status(args, config)
}

pub(super) fn implied_by_status(args: &StatusArgs, config: &Config) -> Option<ShortId> {
    (args.id.is_none() && args.cluster.is_none() && config.clusters.len() > 1).then_some(ShortId::TheOnly)
}

/// Replaces the command's abbreviated or omitted id with `update`.
#[cfg(any(test, all(feature = "esdb", feature = "ec2")))]
pub(super) fn resolve(command: &mut CliCommand, update: UpdateId) {
    match command {
        CliCommand::Start { args, .. } => args.request.supersede = Some(update),
        CliCommand::Plan { args, .. } => args.request.supersede = Some(update),
        CliCommand::Status(args) => args.id = Some(update),
        CliCommand::Resume(args) => args.id = Some(update),
        CliCommand::Watch(args) => args.id = update,
        CliCommand::History(args) => args.id = update,
        #[cfg(feature = "store")]
        CliCommand::Report(args) => args.id = update,
        CliCommand::Pause(args) => args.id = update,
        CliCommand::Cancel(args) => args.id = update,
        CliCommand::Approve(args) => args.id = update,
        CliCommand::Retry(args) | CliCommand::Rollback { args, .. } => args.id = update,
        _ => {}
    }
}

impl ShortId {
    /// Looks up the update, and prints its id to stderr.
    ///
    /// # Errors
    /// Fails if no update matches, or if several do. The error lists them.
    pub async fn find(&self, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<UpdateId, Failure> {
        let clusters: Vec<ClusterName> = config.clusters.keys().cloned().collect();
        let mut candidates: BTreeSet<UpdateId> = BTreeSet::new();
        for cluster in &clusters {
            let admissions = admissions(log, cluster).await?;
            match self {
                ShortId::Begins(_) => candidates.extend(admissions.ever),
                ShortId::TheOnly => candidates.extend(admissions.active),
            }
        }
        let mut found = Vec::new();
        match self {
            ShortId::Begins(prefix) => {
                candidates.extend(recent_updates(log).await?);
                for update in candidates.into_iter().filter(|update| update.to_string().starts_with(prefix)) {
                    found.push(Tracked::read(log, clock, update).await?);
                }
            }
            ShortId::TheOnly => {
                for update in candidates {
                    found.push(Tracked::read(log, clock, update).await?);
                }
                for unassigned in unassigned_requests(log, clock, &clusters, note).await? {
                    if found.iter().all(|known| known.update != unassigned.update) {
                        found.push(unassigned);
                    }
                }
                found.retain(|tracked| tracked.state().end.is_none());
            }
        }
        if let [one] = found.as_slice() {
            let of = one.state().request.as_ref().map(|request| format!(" of {}", request.cluster)).unwrap_or_default();
            note(&format!("update {}{of}", one.update));
            return Ok(one.update);
        }
        let lines: Vec<String> = found.iter().map(|tracked| line(tracked, clock)).collect();
        Err(match (self, lines.is_empty()) {
            (ShortId::Begins(prefix), true) => {
                Failure::usage(format!("no update id starts with {prefix}; to list updates: esdb-rollout list"))
            }
            (ShortId::TheOnly, true) if clusters.is_empty() => {
                Failure::usage("no cluster is configured; specify the update's id")
            }
            (ShortId::TheOnly, true) => {
                Failure::usage("no update is in progress; specify an id from `esdb-rollout list`")
            }
            (_, false) => Failure::usage(format!(
                "several updates match; specify one by its id or a unique prefix:\n{}",
                lines.join("\n")
            )),
        })
    }
}

/// Formats one candidate for the error about an ambiguous id.
fn line(tracked: &Tracked, clock: &dyn Clock) -> String {
    let progress = tracked.account(&Heard::default(), clock).progress;
    let cluster = progress.cluster.as_ref().map(ToString::to_string).unwrap_or_default();
    format!("  {}  {cluster}  {}  {}", tracked.update, progress.standing(), progress.what())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::CommandLine;

    const ID: &str = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";

    fn named(line: &[&str]) -> Result<Option<ShortId>, String> {
        let line = ["esdb-rollout"].iter().chain(line);
        CommandLine::read_from(line).map(|line| line.short_id).map_err(|error| error.to_string())
    }

    #[test]
    fn an_id_may_be_abbreviated_or_omitted() {
        let begins = |text: &str| Ok(Some(ShortId::Begins(text.to_owned())));
        assert_eq!(named(&["pause", ID]), Ok(None));
        assert_eq!(named(&["pause", "6f1c2a34"]), begins("6f1c2a34"));
        assert_eq!(named(&["watch", "clusterUpdate-6F1C2A34-5b"]), begins("6f1c2a34-5b"));
        assert_eq!(named(&["start", "--target-type", "t", "--supersede", "6f1c2a34"]), begins("6f1c2a34"));
        assert_eq!(named(&["rollback", "--why", "slow"]), Ok(Some(ShortId::TheOnly)));
        assert_eq!(named(&["resume", "--after-failures"]), Ok(None));
        assert_eq!(named(&["status"]), Ok(None), "status finds its own default");
        assert!(named(&["status", "6f1c2a34", "--cluster", "prod"]).is_err());
        for text in ["prod", "6f1", ""] {
            assert!(named(&["cancel", text]).is_err(), "{text}");
        }
    }

    #[test]
    fn every_command_receives_the_resolved_id() {
        let update = UpdateId(Uuid::from_u128(7));
        for subcommand in
            COMMANDS_WITH_ID.into_iter().filter(|subcommand| *subcommand != "report" || cfg!(feature = "store"))
        {
            let mut command = CommandLine::read_from(["esdb-rollout", subcommand, "6f1c2a34"]).unwrap().command;
            resolve(&mut command, update);
            let found = format!("{command:?}");
            assert!(found.contains(&format!("{update:?}")), "{found}");
        }
    }
}
