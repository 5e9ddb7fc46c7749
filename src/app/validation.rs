//! The validation that `plan`, `start` and the API make before a worker sees a request. The rules are the worker's own.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::aggregate::{HookNames, ResolvedSpec, Spec};
use crate::app::request::Submission;
use crate::app::tracked::Tracked;
use crate::config::Settings;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use crate::runner::Configured;
use crate::update::event::Reason;
use crate::update::plan::waiver_refusal;
use crate::worker::{Commands, configured_hooks, resolve_spec, rollback_dropped};

/// What this process knows of the worker's commands and hooks.
#[derive(Clone)]
pub(crate) struct KnownCommands {
    commands: Arc<dyn Commands>,
    /// The clusters whose commands it can check.
    clusters: BTreeSet<ClusterName>,
}

/// Nothing is known.
impl Default for KnownCommands {
    fn default() -> Self {
        Self::of_client(&Settings::default())
    }
}

impl KnownCommands {
    /// Those of a worker's own configuration.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub fn of_worker(settings: &Settings) -> Self {
        Self { clusters: settings.config.clusters.keys().cloned().collect(), ..Self::of_client(settings) }
    }

    /// Those of the command line's configuration. One without `[commands]` says nothing about the worker's.
    pub fn of_client(settings: &Settings) -> Self {
        let clusters = settings.config.clusters.keys().filter(|_| !settings.commands.is_empty());
        Self { commands: Arc::new(Configured::of(settings)), clusters: clusters.cloned().collect() }
    }

    /// Looks the spec's command up, if that is possible here.
    pub fn resolve(&self, spec: &Spec, cluster: &ClusterName) -> ResolvedSpec {
        if self.clusters.contains(cluster) { resolve_spec(spec, cluster, &*self.commands) } else { spec.clone().into() }
    }

    pub fn hooks(&self, cluster: &ClusterName) -> HookNames {
        configured_hooks(cluster, &*self.commands)
    }
}

/// Why no worker would run the request, as far as that is known without observing the cluster.
pub(crate) async fn validate(
    submission: &Submission,
    spec: &Spec,
    commands: &KnownCommands,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Vec<Reason> {
    let Submission { request, waivers } = submission;
    let spec = commands.resolve(spec, &request.cluster);
    let mut reasons = spec.validate(request, &[]);
    reasons.extend(spec.check_digest(request));
    reasons.extend(waivers.iter().filter_map(waiver_refusal));
    if let Some(old) = request.supersedes.filter(|_| reasons.is_empty())
        && let Ok(tracked) = Tracked::read(log, clock, old).await
    {
        reasons.extend(rollback_dropped(old, tracked.state(), request));
    }
    reasons
}
