//! The commands and hooks against which a request is validated, and what this machine lacks to run them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::domain::reason::Code;
use crate::event::{HookNames, Operation, Reason, Run, Spec};
use crate::plan::ResolvedSpec;
use crate::ports::{Clock, EventLog};
use crate::runner::{Configured, Launcher, WithheldSecret, is_executable, lacks_interpreter};
use crate::store::heartbeats::has_no_standing_worker;
use crate::views::{Suggestion, Text, text};
use crate::worker::{AroundNode, Commands, configured_hooks, resolve_spec};

/// The worker's commands and hooks, as far as this process knows them.
#[derive(Clone)]
pub struct KnownCommands {
    commands: Arc<Configured>,
    /// The clusters for which commands can be validated.
    clusters: BTreeSet<ClusterName>,
    /// The setting `standing_worker`.
    expects_a_worker: bool,
}

/// Knows no commands, and therefore validates none.
impl Default for KnownCommands {
    fn default() -> Self {
        Self::of_client(&Config::default())
    }
}

impl KnownCommands {
    /// Uses a worker's own configuration, which is authoritative.
    pub fn of_worker(config: &Config, commands: Arc<Configured>) -> Self {
        let clusters = config.clusters.keys().cloned().collect();
        Self { commands, clusters, expects_a_worker: config.standing_worker }
    }

    /// The configuration that a worker would use.
    pub fn configured(&self) -> &dyn Commands {
        &*self.commands
    }

    /// Uses a client's configuration. If that configuration has no `[commands]` section, the worker's commands count as
    /// unknown.
    pub fn of_client(config: &Config) -> Self {
        let clusters =
            if config.commands.is_empty() { BTreeSet::new() } else { config.clusters.keys().cloned().collect() };
        let commands = Arc::new(Configured { is_client: true, ..Configured::of(config) });
        Self { commands, clusters, expects_a_worker: config.standing_worker }
    }

    /// Why `apply` cannot run the spec's command, unless a standing worker may run it.
    pub async fn local_refusal(
        &self,
        spec: &Spec,
        cluster: &ClusterName,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Option<Reason> {
        let Operation::Run(Run { command, .. }) = &spec.operation else { return None };
        if self.expects_a_worker {
            return None;
        }

        let refusal = if self.commands.commands.is_empty() {
            let remedy = format!("add that section ({})", page_of(command));
            Reason::of(Code::COMMAND_UNKNOWN, undefined(command), "a configured command", remedy)
        } else {
            let found = format!("this machine cannot run the command `{command}`: {}", self.missing_program(command)?);
            Reason::of(
                Code::COMMAND_REFUSED,
                found,
                "a command that can run",
                "see what it needs: `esdb-rollout doctor`",
            )
        };
        has_no_standing_worker(log, cluster, clock.wall()).await.then_some(refusal)
    }

    /// Warnings if the spec's command or the cluster's hooks would fail on this machine. They are no refusal, because a
    /// worker elsewhere may run them.
    pub fn local_warnings(&self, spec: &Spec, cluster: &ClusterName) -> Vec<Text> {
        let mut warnings = Vec::from_iter(self.credentials_warning(spec, cluster).map(Text::from));
        if !self.expects_a_worker {
            warnings.extend(self.undefined_command(spec));
            warnings.extend(self.missing_programs(spec, cluster));
        }
        warnings
    }

    /// A warning if the spec has a command, and this configuration has no `[commands]`. With that section, validation
    /// refuses an unknown command.
    pub fn undefined_command(&self, spec: &Spec) -> Option<Text> {
        let Operation::Run(Run { command, .. }) = &spec.operation else { return None };
        if !self.commands.commands.is_empty() {
            return None;
        }

        let found = undefined(command);
        let page = page_of(command);
        Some(Text::caution(text!(
            "{found}, so the request will be rejected, unless another worker defines it ({page})"
        )))
    }

    /// A warning for the spec's command and for each hook, if this machine lacks a program or variable for it.
    pub fn missing_programs(&self, spec: &Spec, cluster: &ClusterName) -> Vec<Text> {
        let mut used = BTreeSet::new();
        if let Operation::Run(run) = &spec.operation {
            used.insert(("command", run.command.clone()));
        }
        for when in [AroundNode::BeforeNode, AroundNode::AfterNode, AroundNode::WhileOut] {
            if let Some(hook) = self.commands.around(cluster, when) {
                used.insert(("hook", hook.command));
            }
        }

        let missing = |(kind, name): (&str, String)| {
            let why = self.missing_program(&name)?;
            let doctor = Suggestion::Bare("doctor");
            Some(Text::caution(text!(
                "`apply` cannot run the {kind} `{name}` on this machine: {why}; for the fix: {}",
                doctor
            )))
        };
        used.into_iter().filter_map(missing).collect()
    }

    /// What this machine lacks to run a configured command. A hook may be a URL instead.
    fn missing_program(&self, name: &str) -> Option<String> {
        let command = self.commands.commands.get(name)?;
        if let Some(unset) = command.unset_variable() {
            return Some(unset.to_string());
        }

        match Launcher::find(command) {
            Err(missing) => Some(missing.to_string()),
            Ok(_) if lacks_interpreter(command) => Some("its script's interpreter is missing".to_owned()),
            Ok(_) if is_executable(command) => None,
            Ok(_) => Some("its program is missing or not executable".to_owned()),
        }
    }

    fn credentials_warning(&self, spec: &Spec, cluster: &ClusterName) -> Option<String> {
        let Operation::Run(Run { command, .. }) = &spec.operation else { return None };
        let why = match self.commands.withheld_aws_secret(cluster, command)? {
            WithheldSecret::AccessKeys => {
                "unless this machine has an instance role, because access keys in the environment are not passed \
                 on; put them into a profile with `aws configure`"
            }
            WithheldSecret::ContainerToken => {
                "because AWS_CONTAINER_AUTHORIZATION_TOKEN is not passed on; save it without a newline in a \
                 private file and set AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE to its path"
            }
        };
        Some(format!(
            "warning: command `{command}` would have no AWS credentials here, {why}, or set the cluster's `aws.profile`"
        ))
    }

    /// Resolves the spec's command, if the cluster's commands are known.
    pub fn resolve(&self, spec: &Spec, cluster: &ClusterName) -> ResolvedSpec {
        if self.clusters.contains(cluster) {
            return resolve_spec(spec, cluster, &*self.commands);
        }
        ResolvedSpec::from(spec.clone())
    }

    pub fn hooks(&self, cluster: &ClusterName) -> HookNames {
        configured_hooks(cluster, &*self.commands)
    }
}

fn undefined(command: &str) -> String {
    format!("this configuration has no [commands.{command}]")
}

/// The page that shows how to configure a command. The manual uses these names for the packaged scripts.
fn page_of(command: &str) -> &'static str {
    match command {
        "patch" => "docs/how-to/patch.md",
        "set" | "unset" => "docs/how-to/change-a-setting.md",
        "upgrade" => "docs/how-to/upgrade-the-server.md",
        "kurrentdb" => "docs/how-to/upgrade-to-kurrentdb.md",
        _ => "docs/how-to/run-a-command.md",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_reported_only_if_apply_would_run_it() {
        for (standing_worker, program, warns) in
            [(false, "/missing", true), (false, "sh", false), (true, "/missing", false)]
        {
            let text = format!(
                "standing_worker = {standing_worker}\n[clusters.prod]\nseeds = ['a:1']\n\
                 [commands.patch]\ncommand = '{program}'\nrestarts = 'nothing'"
            );
            let commands = KnownCommands::of_client(&Config::parse("x.toml".as_ref(), &text).unwrap());
            let spec = Spec { operation: Operation::Run(Run::of("patch")), ..Spec::default() };
            assert_eq!(commands.local_warnings(&spec, &"prod".into()).len(), usize::from(warns), "{text}");
        }
    }

    #[test]
    fn an_undefined_command_is_reported_only_if_apply_would_reject_it() {
        for (standing_worker, command, page) in
            [(false, "patch", Some("patch.md")), (false, "tune", Some("run-a-command.md")), (true, "patch", None)]
        {
            let commands = KnownCommands::of_client(&Config { standing_worker, ..Config::default() });
            let spec = Spec { operation: Operation::Run(Run::of(command)), ..Spec::default() };
            let warnings = commands.local_warnings(&spec, &"prod".into());
            assert_eq!(warnings.len(), usize::from(page.is_some()), "{warnings:?}");
            assert!(page.is_none_or(|page| warnings[0].contains(page)), "{warnings:?}");
        }
    }
}
