//! Runs the configured commands and hooks for a node.
//!
//! A request can pass a command only the arguments that match the configured patterns.

mod aws;
mod hooks;
mod process;
mod programs;
mod ssm;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use regex_lite::Regex;

use self::aws::AwsEnvironment;
pub(crate) use self::programs::{Launcher, is_executable, lacks_interpreter};
pub(crate) use self::programs::{find_program, missing_interpreter, shebang};
pub(crate) use self::ssm::WithheldSecret;
pub(crate) use self::ssm::calls_systems_manager;
use crate::config::commands::{ConfiguredCommand, RestartPolicy};
use crate::config::secrets::Secrets;
use crate::config::{Cluster, Config};
use crate::domain::ids::ClusterName;
use crate::domain::reason::Code;
use crate::event::{OnRestartTimeout, Reason, Run};
use crate::ports::EventLog;
use crate::views::plain;
use crate::worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};

/// The worker's view of the configuration: commands, hooks, capacity limits and cluster clients.
#[derive(Default)]
pub struct Configured {
    /// The commands, by name.
    pub commands: BTreeMap<String, ConfiguredCommand>,
    /// The clusters, for their hooks.
    pub clusters: BTreeMap<ClusterName, Cluster>,
    /// An EventStoreDB client for each cluster.
    pub clients: BTreeMap<ClusterName, Arc<dyn EventLog>>,
    /// The AWS region, profile and role that each cluster's commands get.
    pub aws: BTreeMap<ClusterName, AwsEnvironment>,
    /// The clusters that have `allow_writes`, or whose user has consented at the keyboard.
    pub writable: Mutex<BTreeSet<ClusterName>>,
    /// Whether this process only validates requests for a worker, which has other variables.
    pub is_client: bool,
}

fn refused(found: String, wanted: String, remedy: &str) -> Reason {
    Reason::of(Code::COMMAND_REFUSED, found, wanted, remedy)
}

impl Configured {
    /// The commands, hooks and limits of these settings, without clients.
    pub fn of(config: &Config) -> Self {
        let worker_variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let clusters = config.clusters.iter();
        let aws = clusters.map(|(name, cluster)| (name.clone(), AwsEnvironment::new(&cluster.aws, worker_variable)));
        let writable = config.clusters.iter().filter(|(_, cluster)| cluster.allow_writes);
        Self {
            commands: config.commands.clone(),
            clusters: config.clusters.clone(),
            clients: BTreeMap::new(),
            aws: aws.collect(),
            writable: Mutex::new(writable.map(|(name, _)| name.clone()).collect()),
            is_client: false,
        }
    }

    /// The secret that a command lacks, if it uses `ssm.sh` and this process has no other AWS credentials.
    pub(crate) fn withheld_aws_secret(&self, cluster: &ClusterName, command: &str) -> Option<WithheldSecret> {
        let command = self.commands.get(command)?;
        let aws = self.aws.get(cluster)?;
        let secret = aws.withheld_secret(&command.environment)?;
        ssm::is_used_by(command).then_some(secret)
    }

    fn find(&self, cluster: &ClusterName, run: &Run) -> Result<&ConfiguredCommand, Reason> {
        let Some(command) = self.commands.get(&run.command) else {
            return Err(unknown_command(run, &self.commands.keys().map(String::as_str).collect::<Vec<_>>()));
        };

        check_cluster(command, cluster, run)?;
        check_argument_names(command, run)?;
        for (name, pattern) in &command.arguments {
            let value = run.arguments.get(name).map(String::as_str).unwrap_or_default();
            if !is_allowed_value(value, pattern) {
                return Err(refused_value(name, value, pattern));
            }
        }

        if !self.is_client
            && let Some(unset) = command.unset_variable()
        {
            let found = format!("command `{}` cannot run, because {unset}", run.command);
            return Err(refused(found, "a value for each `env:` in its `environment`".into(), &unset.remedy()));
        }
        Ok(command)
    }
}

fn check_cluster(command: &ConfiguredCommand, cluster: &ClusterName, run: &Run) -> Result<(), Reason> {
    if command.may_run_on(cluster) {
        return Ok(());
    }

    let names: Vec<&str> = command.clusters.iter().map(ClusterName::as_str).collect();
    Err(refused(
        format!("command `{}` for cluster {cluster}", run.command),
        format!("a cluster that the command allows: {}", names.join(", ")),
        "choose another command or cluster",
    ))
}

fn check_argument_names(command: &ConfiguredCommand, run: &Run) -> Result<(), Reason> {
    let Some(unknown) = run.arguments.keys().find(|name| !command.arguments.contains_key(*name)) else {
        return Ok(());
    };

    let names: Vec<&str> = command.arguments.keys().map(String::as_str).collect();
    let wanted = if names.is_empty() { "none".into() } else { names.join(", ") };
    Err(refused(format!("argument `{unknown}`"), wanted, "remove the argument, or correct its name"))
}

fn is_allowed_value(value: &str, pattern: &Regex) -> bool {
    // A program would treat a value that starts with a dash as an option.
    !value.starts_with('-') && !value.contains(char::is_control) && pattern.is_match(value)
}

fn refused_value(name: &str, value: &str, pattern: &Regex) -> Reason {
    // The message shows the pattern as it was configured, without the anchors.
    let anchored = pattern.as_str();
    let pattern = anchored.strip_prefix("^(?:").and_then(|rest| rest.strip_suffix(")$")).unwrap_or(anchored);

    let found = if value.is_empty() { format!("no `{name}`") } else { format!("{name} `{}`", plain(value)) };
    refused(found, format!("a value that matches {pattern}"), "set it with --argument NAME=VALUE")
}

#[async_trait]
impl Commands for Configured {
    fn terms(&self, cluster: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        self.find(cluster, run).map(terms)
    }

    fn around(&self, cluster: &ClusterName, when: AroundNode) -> Option<Run> {
        hooks::select(&self.clusters.get(cluster)?.hooks, when)
    }

    fn client(&self, cluster: &ClusterName) -> Option<Arc<dyn EventLog>> {
        self.clients.get(cluster).cloned()
    }

    fn allow_writes_to(&self, cluster: &ClusterName) {
        self.writable.lock().unwrap_or_else(PoisonError::into_inner).insert(cluster.clone());
    }

    fn may_write_to(&self, cluster: &ClusterName) -> bool {
        self.writable.lock().unwrap_or_else(PoisonError::into_inner).contains(cluster)
    }

    fn machine(&self) -> Option<String> {
        crate::config::host_name()
    }

    async fn run(&self, job: Job) -> RunResult {
        match self.find(&job.cluster, &job.run) {
            // Only URLs from the configuration are requested. A request cannot supply its own.
            Err(_) if self.clusters.get(&job.cluster).is_some_and(|cluster| cluster.hooks.asks(&job.run.command)) => {
                hooks::check_health(&job.run.command).await
            }
            Ok(command) => {
                let mut secrets = Secrets::default();
                for (name, value) in &command.environment {
                    if command.inherited.contains_key(name) {
                        secrets.add_inherited_value(name, value);
                    } else {
                        secrets.add_value(name, value);
                    }
                }

                let mut command = command.clone();
                if let Some(aws) = self.aws.get(&job.cluster) {
                    aws.add_to(&mut command.environment);
                }
                command.environment.iter().for_each(|(name, value)| secrets.add_proxy_password(name, value));
                process::run(&command, &job, &secrets).await
            }
            Err(reason) => process::not_started(reason.to_string()),
        }
    }
}

fn terms(command: &ConfiguredCommand) -> Terms {
    let RestartPolicy { of_machine, wait, parks } = command.restart;
    let mut terms =
        Terms::new(command.timeout, command.restarts).with_restart_wait(wait.unwrap_or(Terms::RESTART_WAIT));
    if of_machine {
        terms = terms.restarting_the_machine();
    }
    match parks {
        Some(true) => terms.on_restart_timeout(OnRestartTimeout::Park),
        Some(false) => terms.on_restart_timeout(OnRestartTimeout::Continue),
        None => terms,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use regex_lite::Regex;
    use uuid::Uuid;

    use super::*;
    use crate::domain::ids::UpdateId;
    use crate::event::Role;

    fn configured(script: &str, seconds: u64) -> Configured {
        let command = ConfiguredCommand {
            line: ["sh", "-c", script].map(str::to_owned).to_vec(),
            clusters: [ClusterName::from("prod")].into(),
            restarts: false,
            arguments: BTreeMap::from([("version".into(), Regex::new("^(?:[0-9.]+)$").unwrap())]),
            environment: BTreeMap::from([("PATH".into(), "/usr/bin:/bin".into())]),
            inherited: BTreeMap::new(),
            timeout: Duration::from_secs(seconds),
            keep_output: true,
            restart: RestartPolicy::default(),
        };
        Configured { commands: BTreeMap::from([("upgrade".into(), command)]), ..Configured::default() }
    }

    fn run(arguments: &[(&str, &str)]) -> Run {
        let mut run = Run::of("upgrade");
        run.arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        run
    }

    async fn done(script: &str, seconds: u64) -> RunResult {
        run_configured(configured(script, seconds)).await
    }

    async fn run_configured(configured: Configured) -> RunResult {
        let (run, update) = (run(&[("version", "24.10.14")]), UpdateId(Uuid::from_u128(8)));
        let job =
            Job::new(Uuid::from_u128(7), run, update, "prod".into(), "esdb-1".into(), "i-1".into(), Role::Follower);
        configured.run(job).await
    }

    #[tokio::test]
    async fn a_command_gets_its_variables_and_none_of_the_workers() {
        let done =
            done("env | grep -v -e PWD= -e ^PATH= | sort | xargs -n 2; printf 'one\\033[2J\\n' >&2; exit 3", 60).await;
        assert_eq!(done.failed.as_deref(), Some("exit code 3"));
        let names: Vec<&str> =
            done.said.iter().flat_map(|line| line.split(' ')).map(|pair| pair.split('=').next().unwrap()).collect();
        let expected = [
            "ADDRESS",
            "ARGUMENT_VERSION",
            "CLUSTER",
            "INSTANCE",
            "NODE",
            "NO_EFFECT_FILE",
            "NO_RESTART_FILE",
            "ROLE",
            "RUN_ID",
            "TIMEOUT_SECONDS",
            "UPDATE",
        ];
        let expected: Vec<String> = expected.iter().map(|name| format!("ESDB_ROLLOUT_{name}")).collect();
        assert_eq!(names[..11], expected, "{names:?}");
        assert!(done.said.last().unwrap().starts_with("one") && !done.said.last().unwrap().contains('\u{1b}'));
        assert!(names.iter().all(|name| !name.starts_with("CARGO")), "{names:?}");
    }

    #[tokio::test]
    async fn a_command_gets_its_clusters_aws_settings_and_its_timeout() {
        let text = r#"
[clusters.other]
seeds = ["b:1"]
aws = { region = "us-east-1" }

[clusters.prod]
seeds = ["a:1"]
aws = { region = "eu-west-1", profile = "prod", role_arn = "arn:aws:iam::1:role/x" }

[commands.upgrade]
command = ["sh", "-c", "echo $AWS_REGION $AWS_PROFILE $ESDB_ROLLOUT_AWS_ROLE_ARN $ESDB_ROLLOUT_TIMEOUT_SECONDS"]
restarts = "nothing"
arguments = { version = '.*' }
"#;
        let result = run_configured(Configured::of(&Config::parse(Path::new("x.toml"), text).unwrap())).await;
        assert_eq!(result.said, ["eu-west-1 prod arn:aws:iam::1:role/x 1800"]);
    }

    #[test]
    fn a_command_can_keep_printing_after_its_worker_has_exited() {
        let directory = tempfile::tempdir().unwrap();
        let [started, orphaned, finished] = ["started", "orphaned", "finished"].map(|name| directory.path().join(name));
        let script = format!(
            "touch {started:?}; until [ -e {orphaned:?} ]; do sleep 0.1; done; seq 100000 && touch {finished:?}"
        );
        let appears = |path: &Path| {
            (0..300).any(|_| {
                std::thread::sleep(Duration::from_millis(100));
                path.exists()
            })
        };
        let worker = tokio::runtime::Runtime::new().unwrap();
        worker.spawn(async move { done(&script, 60).await });
        assert!(appears(&started));
        drop(worker);
        std::fs::write(&orphaned, "").unwrap();
        assert!(appears(&finished));
    }

    #[tokio::test]
    async fn a_timeout_terminates_the_command_and_its_children() {
        let mark = format!("{}", 30_000 + std::process::id());
        let script = format!("sleep {mark} & echo begun; sleep {mark}");
        let done = tokio::time::timeout(Duration::from_secs(9), done(&script, 1)).await.expect("it ends");
        assert_eq!((done.failed.as_deref(), &*done.said), (Some("timed out after 1 s"), &["begun".to_owned()][..]));
        let left = std::process::Command::new("pgrep").args(["-f", &format!("^sleep {mark}$")]).output();
        assert!(left.map_or(true, |left| left.stdout.is_empty()), "a child process survived");
    }

    #[tokio::test]
    async fn timeout_is_found_as_gtimeout_or_else_in_the_default_path() {
        let directory = tempfile::tempdir().unwrap();
        let with_own_path = || {
            let mut configured = configured("", 60);
            let command = configured.commands.get_mut("upgrade").unwrap();
            command.line = vec!["/bin/echo".into(), "ran".into()];
            command.environment.insert("PATH".into(), directory.path().display().to_string());
            run_configured(configured)
        };
        assert_eq!(with_own_path().await.said, ["ran"]);
        std::os::unix::fs::symlink("/bin/echo", directory.path().join("gtimeout")).unwrap();
        assert_eq!(with_own_path().await.said, ["-k 10 60 /bin/echo ran"]);
    }

    #[tokio::test]
    async fn the_last_lines_of_stdout_and_stderr_are_kept_in_the_order_written() {
        let done = done("seq 20; echo warning >&2; echo step; echo again >&2; echo 'disk full'; exit 3", 60).await;
        assert_eq!(done.said, ["15", "16", "17", "18", "19", "20", "warning", "step", "again", "disk full"]);
    }

    #[tokio::test]
    async fn the_secrets_of_a_command_are_masked_before_its_output_is_cut() {
        let environment = [
            ("TOKEN", "it's-a-token-123"),
            ("KEY", "-----BEGIN KEY-----\r\n  c2VjcmV0IGxpbmU=\r\n"),
            ("PHRASE", "database password"),
            ("MODE", "quick"),
            ("AWS_REGION", "eu-west-1"),
        ];
        let table = [
            (r#"bash -xc ': "$TOKEN"'"#, "+ : '***'"),
            (r#"echo "$KEY" | grep c2"#, "  ***"),
            ("echo $MODE database in $AWS_REGION $PATH", "quick database in eu-west-1 /usr/bin:/bin"),
            ("echo $ESDB_ROLLOUT_AWS_ENV_HTTPS_PROXY p@ssword1", "http://ada***proxy:3128 ***"),
            ("echo $ESDB_ROLLOUT_AWS_ENV_HTTP_PROXY", "ada***proxy:3128"),
            // The limit of a line, and that of the buffer, fall inside the token.
            ("printf '%192s%s\n' x $TOKEN", &format!("{:>192}***", "x")),
            ("printf '%s%8184s\n' $TOKEN ''", "***"),
        ];

        for (script, expected) in table {
            let mut configured = configured(script, 60);
            let command = configured.commands.get_mut("upgrade").unwrap();
            command.environment.extend(environment.map(|(name, value)| (name.into(), value.into())));
            let of_worker = |name: &str| match name {
                "HTTPS_PROXY" => Some("http://ada:p%40ssword1@proxy:3128".into()),
                "http_proxy" => Some("ada:pw@proxy:3128".into()),
                _ => None,
            };
            configured.aws.insert("prod".into(), AwsEnvironment::new(&Default::default(), of_worker));

            assert_eq!(run_configured(configured).await.said, [expected], "{script}");
        }
    }

    #[tokio::test]
    async fn a_restart_is_pending_unless_this_run_signals_otherwise_or_never_started() {
        for (script, code, signalled) in [
            ("touch \"$ESDB_ROLLOUT_NO_RESTART_FILE\"", 0, true),
            ("true", 0, false),
            ("touch \"$ESDB_ROLLOUT_NO_RESTART_FILE\"; exit 3", 3, true),
            ("exit 3", 3, false),
            ("exit 124", 124, false),
            ("no-such-program", 127, false),
        ] {
            let done = done(script, 60).await;
            let failed = (code != 0).then(|| format!("exit code {code}"));
            assert_eq!(
                (done.exit_code, done.failed, done.no_restart_pending),
                (Some(code), failed, signalled),
                "{script}"
            );
        }
        let late = done("sleep 9", 1).await;
        assert_eq!((late.exit_code, late.no_restart_pending), (None, false));
        for program in ["/no/such/program", "no-such-program"] {
            let mut missing = configured("", 60);
            missing.commands.get_mut("upgrade").unwrap().line = vec![program.into()];
            let done = run_configured(missing).await;
            assert_eq!(
                (done.failed.as_deref(), done.had_no_effect, done.no_restart_pending),
                (Some("program not found or not executable"), true, false)
            );
        }
        let seen =
            done("d=$(dirname \"$ESDB_ROLLOUT_NO_RESTART_FILE\"); stat -c %a \"$d\"; echo \"$d\"", 60).await.said;
        assert!(seen[0] == "700" && !Path::new(&seen[1]).exists(), "private, and removed afterwards: {seen:?}");
    }

    #[test]
    fn the_restart_keys_reach_the_worker() {
        let of = |keys: &str| {
            let config = Config::parse(Path::new("x.toml"), &format!("[commands.x]\ncommand = 'x'\n{keys}")).unwrap();
            Configured::of(&config).terms(&"prod".into(), &Run::of("x")).unwrap()
        };
        let restarting =
            |restarts| Terms::new(Duration::from_mins(30), restarts).with_restart_wait(Duration::from_mins(10));
        assert_eq!(of("restarts = 'nothing'"), restarting(false));
        assert_eq!(of("restarts = 'process'"), restarting(true).on_restart_timeout(OnRestartTimeout::ParkIfNoRestart));
        assert_eq!(
            of("restarts = 'process'\non_restart_timeout = 'continue'"),
            restarting(true).on_restart_timeout(OnRestartTimeout::Continue)
        );
        assert_eq!(
            of("restarts = 'Machine'\nrestart_wait_seconds = 90\non_restart_timeout = 'park'"),
            restarting(true)
                .restarting_the_machine()
                .with_restart_wait(Duration::from_secs(90))
                .on_restart_timeout(OnRestartTimeout::Park)
        );
    }

    #[test]
    fn a_request_is_validated_against_the_configured_command() {
        let configured = configured("true", 1);
        let refused = |cluster: &str, run: &Run| configured.terms(&cluster.into(), run).unwrap_err().to_string();
        assert!(configured.terms(&"prod".into(), &run(&[("version", "24.10.14")])).is_ok());
        assert!(refused("test", &run(&[("version", "1")])).contains("a cluster that the command allows: prod"));
        assert!(refused("prod", &run(&[])).contains("no `version`"));
        for value in ["1; reboot", "-1", "1\n2"] {
            assert!(refused("prod", &run(&[("version", value)])).contains("a value that matches [0-9.]+"), "{value}");
        }
        assert!(refused("prod", &run(&[("version", "1"), ("x", "1")])).contains("argument `x`"));
        let unknown = refused("prod", &Run::of("erase"));
        assert!(unknown.contains("erase") && unknown.contains("upgrade"), "{unknown}");
    }
}
