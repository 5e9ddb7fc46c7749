//! Selects the update of a command, by its id, a unique prefix of that, or its cluster.

use std::collections::BTreeSet;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use uuid::Uuid;

use crate::app::admissions::{admissions, latest_kept, recent_admissions};
use crate::app::failure::Failure;
use crate::app::names::update_id;
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::{recent_updates, unassigned_requests};
use crate::cli::output::print::note;
use crate::config::Config;
use crate::domain::ids::{ClusterName, UPDATE_PREFIX, UpdateId};
use crate::ports::{Clock, EventLog};
use crate::views::trouble::LiveObservations;

/// The subcommands that take an update id.
const COMMANDS_WITH_ID: [&str; 10] =
    ["status", "watch", "history", "report", "pause", "resume", "cancel", "retry", "rollback", "approve"];

/// The subcommands that default to the latest update if none is in progress. `rollback` has a rule of
/// its own.
const DEFAULT_TO_LATEST: [&str; 4] = ["watch", "history", "report", "retry"];

/// The placeholder that clap uses as the default value of an omitted id.
const OMITTED: &str = "ONLY";

/// The minimum length of an id prefix.
const MIN_PREFIX_LEN: usize = 4;

/// An abbreviated or omitted update id, which must be looked up in the event store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShortId {
    /// A prefix of the id.
    Begins(String),
    /// No id: selects the only update in progress.
    TheOnly,
    /// No id: selects the update in progress, or else the one that was requested last.
    Latest,
}

/// Parses an id argument. A prefix or an omitted id yields the nil id, which is replaced after the lookup.
fn parse_id(text: &str) -> Result<UpdateId, String> {
    if text == OMITTED || id_prefix(text).is_some() { Ok(UpdateId(Uuid::nil())) } else { update_id(text) }
}

/// Returns the normalised prefix if `text` is part of an id, but not a complete id.
fn id_prefix(text: &str) -> Option<String> {
    let text = text.trim().trim_end_matches('…').to_lowercase();
    let text = text.strip_prefix(&UPDATE_PREFIX.to_lowercase()).unwrap_or(&text);

    let has_prefix_length = (MIN_PREFIX_LEN..36).contains(&text.len());
    let has_id_characters = text.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let is_complete = Uuid::parse_str(text).is_ok();
    (has_prefix_length && has_id_characters && !is_complete).then(|| text.to_owned())
}

/// Makes a subcommand accept abbreviated and omitted ids.
pub(super) fn options(subcommand: clap::Command) -> clap::Command {
    let id = Arg::new("id").value_name("ID").value_parser(parse_id);
    let abbreviated = |option: Arg| option.value_parser(parse_id);
    match subcommand.get_name() {
        "start" | "plan" => subcommand.mut_arg("supersede", abbreviated),
        "apply" => subcommand.mut_arg("supersede", abbreviated).mut_arg("update", abbreviated),
        "status" => subcommand.mut_arg("id", |_| {
            let help = "Update id or a unique prefix [default: the cluster's active or latest update]";
            id.help(help)
        }),
        // The argument is replaced, because the derived one cannot be made optional.
        name if COMMANDS_WITH_ID.contains(&name) => {
            let help = if DEFAULT_TO_LATEST.contains(&name) {
                "Update id or a unique prefix [default: the update in progress, or else the latest]"
            } else if name == "rollback" {
                "Update id or a unique prefix [default: the only update in progress, or else the latest resize]"
            } else {
                "Update id or a unique prefix [default: the only update in progress]"
            };
            let mut cluster = Arg::new("cluster").long("cluster").value_name("NAME").display_order(0);
            if name == "resume" {
                cluster = cluster.conflicts_with("after_failures");
            }
            subcommand
                .mut_arg("id", |_| id.default_value(OMITTED).hide_default_value(true).help(help))
                .arg(cluster.help("Select an update of this cluster, and refuse any other"))
        }
        _ => subcommand,
    }
}

/// Returns the lookup that the command line needs, or `None` if it has a complete id or needs none.
pub(super) fn read(line: &ArgMatches) -> Option<ShortId> {
    let (name, options) = line.subcommand()?;
    let id = match name {
        "apply" if options.contains_id("update") => "update",
        "start" | "plan" | "apply" => "supersede",
        "resume" if options.get_flag("after_failures") => return None,
        "status" => "id",
        _ if COMMANDS_WITH_ID.contains(&name) => "id",
        _ => return None,
    };

    match options.value_source(id)? {
        ValueSource::DefaultValue if DEFAULT_TO_LATEST.contains(&name) => Some(ShortId::Latest),
        ValueSource::DefaultValue => Some(ShortId::TheOnly),
        _ => {
            let typed = options.get_raw(id)?.next()?;
            id_prefix(&typed.to_string_lossy()).map(ShortId::Begins)
        }
    }
}

/// The value of `--cluster`, unless the subcommand reads that itself.
pub(super) fn cluster(line: &ArgMatches) -> Option<String> {
    let (name, options) = line.subcommand()?;
    let selects_an_update = match name {
        "apply" => options.contains_id("update"),
        "status" => options.contains_id("id"),
        _ => COMMANDS_WITH_ID.contains(&name),
    };
    if selects_an_update { options.get_one("cluster").cloned() } else { None }
}

/// What the command line says about its update.
#[cfg(feature = "esdb")]
pub(crate) struct Selection {
    /// Whether it has an id, or a prefix of one.
    pub has_id: bool,
    /// The cluster of `--cluster`, or else the configured ones.
    pub clusters: Vec<ClusterName>,
    pub(super) short_id: Option<ShortId>,
    pub(super) named_cluster: Option<ClusterName>,
}

#[cfg(feature = "esdb")]
impl Selection {
    pub(super) fn new(short_id: Option<ShortId>, cluster: Option<&str>, config: &Config) -> Self {
        let named_cluster = cluster.map(|typed| crate::app::names::cluster_named(typed, config));
        let has_id = !matches!(short_id, Some(ShortId::TheOnly | ShortId::Latest));

        let mut clusters = Vec::from_iter(named_cluster.clone());
        // The prefix of another cluster's update is found, so that the error can name that cluster.
        if has_id || clusters.is_empty() {
            clusters.extend(config.clusters.keys().filter(|name| named_cluster.as_ref() != Some(*name)).cloned());
        }
        Self { has_id, clusters, short_id, named_cluster }
    }
}

impl ShortId {
    /// Looks up the update, and prints its id to stderr.
    ///
    /// # Errors
    /// Fails if no update matches, or if several do. The error lists them.
    pub async fn find(&self, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<UpdateId, Failure> {
        let selected = self.find_in(&Vec::from_iter(config.clusters.keys().cloned()), log, clock).await?;
        announce(&selected);
        Ok(selected.update)
    }

    pub(super) async fn find_in(
        &self,
        clusters: &[ClusterName],
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Tracked, Failure> {
        let mut candidates = self.candidates(clusters, log, clock).await?;
        if candidates.len() != 1 {
            return Err(self.no_single_match(&candidates, clusters, clock));
        }
        Ok(candidates.remove(0))
    }

    /// The error if no update of `clusters` matches, or several do.
    pub(crate) fn no_single_match(
        &self,
        candidates: &[Tracked],
        clusters: &[ClusterName],
        clock: &dyn Clock,
    ) -> Failure {
        if !candidates.is_empty() {
            let lines: Vec<String> = candidates.iter().map(|tracked| line(tracked, clock)).collect();
            return Failure::usage(format!(
                "several updates match; specify one by its id, a unique prefix or --cluster:\n{}",
                lines.join("\n")
            ));
        }

        let names = Vec::from_iter(clusters.iter().map(ClusterName::as_str)).join(", ");
        match self {
            ShortId::Begins(prefix) => {
                Failure::usage(format!("no update id starts with {prefix}; to list updates: esdb-rollout list"))
            }
            ShortId::TheOnly | ShortId::Latest if clusters.is_empty() => {
                Failure::usage("no cluster is configured; specify the update's id")
            }
            ShortId::TheOnly => {
                Failure::usage(format!("no update is in progress in {names}; specify an id from `esdb-rollout list`"))
            }
            ShortId::Latest => Failure::usage(format!(
                "there are no updates in {names}; start one with `esdb-rollout apply` (or `start`, if a standing worker runs)"
            )),
        }
    }

    /// Returns every update that matches.
    pub(crate) async fn candidates(
        &self,
        clusters: &[ClusterName],
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Vec<Tracked>, Failure> {
        match self {
            ShortId::Begins(prefix) => {
                let has_prefix = |update: &UpdateId| update.to_string().starts_with(prefix);
                let mut ids = BTreeSet::new();
                for cluster in clusters {
                    ids.extend(admissions(log, cluster).await?.ever);
                }
                ids.extend(recent_updates(log).await?);
                if !ids.iter().any(has_prefix) {
                    let unassigned = unassigned_requests(log, clock, clusters, note).await?;
                    ids.extend(unassigned.iter().map(|request| request.update));
                }
                ids.retain(has_prefix);

                let mut candidates = Vec::new();
                for update in ids {
                    candidates.push(Tracked::read_if_any(log, clock, update).await?);
                }
                candidates.retain(|tracked| !tracked.is_empty());
                Ok(candidates)
            }
            ShortId::TheOnly => {
                let mut active_ids = BTreeSet::new();
                for cluster in clusters {
                    if let Some(active) = recent_admissions(log, cluster, 1).await?.active {
                        active_ids.insert(active);
                    }
                }

                let mut candidates = read_each(active_ids.clone(), log, clock).await?;
                let unassigned = unassigned_requests(log, clock, clusters, note).await?;
                candidates.extend(unassigned.into_iter().filter(|request| !active_ids.contains(&request.update)));
                candidates.retain(is_in_progress);
                Ok(candidates)
            }
            ShortId::Latest => {
                let ids = default_updates(clusters, log, clock).await?;
                let updates = read_each(ids, log, clock).await?;
                let (running, ended): (Vec<_>, Vec<_>) = updates.into_iter().partition(is_in_progress);
                if !running.is_empty() {
                    return Ok(running);
                }

                let latest = ended.into_iter().max_by_key(|tracked| tracked.state().requested_at);
                Ok(Vec::from_iter(latest))
            }
        }
    }
}

/// Whether an update has neither ended, nor been cancelled while no worker holds it.
fn is_in_progress(tracked: &Tracked) -> bool {
    let state = tracked.state();
    let is_withdrawn = state.cancelled.is_some() && state.holder.is_none();
    state.end.is_none() && !is_withdrawn
}

/// Prints which update was selected.
pub(crate) fn announce(selected: &Tracked) {
    let of = selected.cluster().map(|cluster| format!(" of {cluster}")).unwrap_or_default();
    note(&format!("update {}{of}", selected.update));
}

/// Returns each cluster's default update. A cluster without updates has no entry.
async fn default_updates(
    clusters: &[ClusterName],
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<UpdateId>, Failure> {
    let mut updates = Vec::new();
    let mut idle = Vec::new();
    for cluster in clusters {
        match recent_admissions(log, cluster, 1).await?.active {
            Some(active) => updates.push(active),
            None => idle.push(cluster.clone()),
        }
    }
    if idle.is_empty() {
        return Ok(updates);
    }

    let unassigned = unassigned_requests(log, clock, &idle, note).await?;
    for cluster in &idle {
        if let Some(update) = default_update(cluster, &unassigned, log).await? {
            updates.push(update);
        }
    }
    Ok(updates)
}

/// A cluster's active update, its newest waiting request, its last admitted update or its newest withdrawn request, in
/// that order. `unassigned` must be read first, because a worker may admit a request while the log is searched.
pub(super) async fn default_update(
    cluster: &ClusterName,
    unassigned: &[Tracked],
    log: &dyn EventLog,
) -> Result<Option<UpdateId>, Failure> {
    let admitted = recent_admissions(log, cluster, 1).await?;
    if let Some(active) = admitted.active {
        return Ok(Some(active));
    }

    let requests = || unassigned.iter().filter(|request| request.is_for(cluster));
    if let Some(waiting) = requests().rfind(|request| request.state().cancelled.is_none()) {
        return Ok(Some(waiting.update));
    }

    if !admitted.ever.is_empty()
        && let Some(last_admitted) = latest_kept(log, cluster).await?
    {
        return Ok(Some(last_admitted));
    }

    let withdrawn = requests().rfind(|request| request.state().cancelled.is_some());
    Ok(withdrawn.map(|request| request.update))
}

async fn read_each(
    updates: impl IntoIterator<Item = UpdateId>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Tracked>, Failure> {
    let mut tracked = Vec::new();
    for update in updates {
        tracked.push(Tracked::read(log, clock, update).await?);
    }
    Ok(tracked)
}

/// Formats one candidate for the error about an ambiguous id.
fn line(tracked: &Tracked, clock: &dyn Clock) -> String {
    let progress = tracked.account(&LiveObservations::default(), clock).progress;
    let cluster = progress.cluster.as_ref().map(ToString::to_string).unwrap_or_default();
    format!("  {}  {cluster}  {}  {}", tracked.update, progress.state_with_rollback(), progress.what())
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
        for command in ["watch", "history", "retry"] {
            assert_eq!(named(&[command]), Ok(Some(ShortId::Latest)), "{command}");
        }
        assert_eq!(named(&["resume", "--after-failures"]), Ok(None));
        assert_eq!(named(&["status"]), Ok(None), "status finds its own default");
        assert_eq!(named(&["status", "6f1c2a34", "--cluster", "prod"]), begins("6f1c2a34"));
        assert!(named(&["resume", "--after-failures", "--cluster", "prod"]).is_err());
        for text in ["prod", "6f1", ""] {
            assert!(named(&["cancel", text]).is_err(), "{text}");
        }
    }

    #[test]
    #[cfg(feature = "esdb")]
    fn apply_resolves_the_option_that_has_the_abbreviated_id() {
        let update = UpdateId(Uuid::from_u128(7));
        for (option, field) in [("--update", "update"), ("--supersede", "supersede")] {
            let mut line = CommandLine::read_from(["esdb-rollout", "apply", option, "6f1c2a34"]).unwrap();
            assert_eq!(line.short_id, Some(ShortId::Begins("6f1c2a34".into())));
            line.command.set_update(update);
            assert!(format!("{:?}", line.command).contains(&format!(" {field}: Some({update:?})")), "{option}");
        }
    }

    #[test]
    fn every_command_receives_the_resolved_id() {
        let update = UpdateId(Uuid::from_u128(7));
        for subcommand in COMMANDS_WITH_ID {
            let mut command = CommandLine::read_from(["esdb-rollout", subcommand, "6f1c2a34"]).unwrap().command;
            command.set_update(update);
            let found = format!("{command:?}");
            assert!(found.contains(&format!("{update:?}")), "{found}");
        }
    }
}
