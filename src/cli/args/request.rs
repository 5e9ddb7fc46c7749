//! The options that `start` and `plan` share, and how they combine with a `--from` document into a request.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::builder::PossibleValuesParser;
use clap::{Args, builder::TypedValueParser};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::app::failure::Failure;
use crate::app::request::{
    DocumentWaivers, Submission, UniqueFields, Waived, document_fields, finalize, from_document, parse_waiver,
};
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::args::operation::strategy_parser;
use crate::cli::args::time::{duration, moment};
use crate::cli::args::update::TypedId;
use crate::config::{Config, text};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::words::list_items;
use crate::esdb::file;
use crate::event::window::{check, with_short_names};
use crate::event::{Gate, OnFailure, OnSilentNode, Operation, UpdateRequested, Window};
use crate::plan::waiver_refusal;
use crate::views::Text;

/// The description of `--from` in the help of `start` and `plan`.
pub fn from_help() -> String {
    let fields = document_fields();
    format!(
        "\
--from reads the request from a JSON file of at most 1 MiB. A command-line option overrides only its own field.
The fields are {fields}.

--from also accepts the two documents from the article \"Scaling up/down EventStoreDB without downtime\". The input
document has UpdateStrategy, TargetInstanceType and MaxNumberOfIterationsPerNodeUpdate (5 s per iteration). The status
document is what `status --output article` prints; an update started from it continues where the previous one stopped.
Both can also have the fields above. An unknown field is an error."
    )
}

/// The size limit of a request document, in MiB. Real documents, including status documents, are a few KiB.
const MAX_DOCUMENT_MIB: usize = 1;

/// Headings of option groups in the help.
const SCHEDULING: &str = "Scheduling";
const FAILURES: &str = "Failure handling";
const CHECKS: &str = "Preflight checks";

/// The options that define an update request.
#[derive(Args, Debug, Default)]
pub struct RequestArgs {
    /// Name of the cluster [default: the only configured cluster]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Operation to run on each node. A restart stops and starts the instance, which moves it to another host. The API
    /// names are also accepted: Ec2InstanceTypeUpdate, Ec2InstanceRestart, Ec2InstanceReboot and Scavenge [default:
    /// resize]
    #[arg(long, value_parser = strategy_parser())]
    pub strategy: Option<Operation>,
    /// Target instance type, such as m6i.xlarge. To override it for one node: m6i.xlarge,esdb-4=m6i.large
    #[arg(long, value_name = "TYPE")]
    pub target_type: Option<String>,
    /// Update only these nodes
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Instance types to try, in order, if EC2 cannot start the target type
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',', help_heading = FAILURES)]
    pub fallback_types: Vec<String>,
    /// Action when a node fails to update: roll back that node and stop, roll back all nodes, or wait for an operator
    /// [default: rollBackNode]
    #[arg(long, value_parser = word::<OnFailure>(&["rollBackNode", "rollBackAll", "hold"]), help_heading = FAILURES)]
    pub on_failure: Option<OnFailure>,
    /// Action when an instance is running but its node is unresponsive: wait for an operator, or reboot it once
    /// [default: hold]
    #[arg(long, value_parser = word::<OnSilentNode>(&["hold", "reboot"]), help_heading = FAILURES)]
    pub on_silent_node: Option<OnSilentNode>,
    /// Maintenance window in which nodes may be stopped: start (cron), length and time zone, such as
    /// '0 2 * * SAT/3h/Europe/Madrid'. A length without a unit is in minutes
    #[arg(long, value_name = "CRON/DURATION/ZONE", value_parser = window, help_heading = SCHEDULING)]
    pub window: Option<Window>,
    /// Wait for approval at these gates
    #[arg(long, value_name = "GATE,…", value_delimiter = ',', value_parser = word::<Gate>(&["beforeLeader", "afterFirst", "eachNode"]), help_heading = SCHEDULING)]
    pub gates: Vec<Gate>,
    /// Book the update for this start time, as YYYY-MM-DDTHH:MM:SSZ or 'YYYY-MM-DD HH:MM Europe/Madrid'
    #[arg(long, value_name = "TIME", value_parser = moment, help_heading = SCHEDULING)]
    pub not_before: Option<jiff::Timestamp>,
    /// Wait for a busy cluster, but start within this duration of the request or --not-before, such as 2h [default with
    /// --not-before: 24h]
    #[arg(long = "start-within", value_name = "DURATION", value_parser = seconds, help_heading = SCHEDULING)]
    pub start_within_seconds: Option<f64>,
    /// Delay between nodes, such as 90s or 15m
    #[arg(long = "dwell", value_name = "DURATION", value_parser = seconds, help_heading = SCHEDULING)]
    pub dwell_seconds: Option<f64>,
    /// Timeout for each node, such as 30m or 2h
    #[arg(long = "node-timeout", value_name = "DURATION", value_parser = seconds, help_heading = FAILURES)]
    pub node_timeout_seconds: Option<f64>,
    /// Reject the update if a node that it would change has none of these instance types
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',', help_heading = CHECKS)]
    pub only_from: Vec<String>,
    /// Accept the downtime that updating a cluster with one or two voters causes
    #[arg(long, help_heading = CHECKS)]
    pub accept_downtime: bool,
    /// Start only if the plan still has this digest from `plan`
    #[arg(long, value_name = "DIGEST", help_heading = CHECKS)]
    pub plan_digest: Option<String>,
    /// Replace this booking or active update. It ends first, with every node running. With only --not-before, `start`
    /// moves the booking, and keeps its options
    #[arg(long, value_name = "ID", value_parser = TypedId::parse)]
    pub supersede: Option<TypedId>,
    /// Waive these preflight checks, for one node or all nodes. Requires --why
    #[arg(long, value_name = "CODE[@NODE],…", value_delimiter = ',', requires = "why", value_parser = parse_waiver, help_heading = CHECKS)]
    pub waive: Vec<Waived>,
    /// Time at which the waivers expire, in the format of --not-before
    #[arg(long, value_name = "TIME", value_parser = moment, requires = "waive", help_heading = CHECKS)]
    pub waive_until: Option<jiff::Timestamp>,
    /// The requester and the reason.
    #[command(flatten)]
    pub asked: ByAndWhy,
    /// Read the request from this JSON file, or from stdin if FILE is -
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
}

/// Parses a duration into seconds. The range of a bare number is checked with the rest of the request.
fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds.is_finite() => Ok(seconds),
        _ => duration(text).map(|duration| duration.as_secs_f64()),
    }
}

/// Parses the length of a window. A bare number is in minutes.
fn whole_minutes(text: &str) -> Option<u32> {
    if !text.ends_with(char::is_alphabetic) {
        return text.parse().ok();
    }

    let length = duration(&text.to_lowercase()).ok()?;
    let millis = (length.as_secs_f64() * 1000.0).round() as u64;
    if !millis.is_multiple_of(60_000) {
        return None;
    }
    u32::try_from(millis / 60_000).ok()
}

fn window(text: &str) -> Result<Window, String> {
    let example = "such as '0 2 * * SAT/3h/Europe/Madrid'";
    let invalid_cron = || format!("expected a cron expression of five fields, without `cron()` or a year, {example}");
    if text.trim_start().starts_with("cron(") {
        return Err(invalid_cron());
    }

    let parts: Vec<&str> = text.split('/').map(str::trim).collect();
    let Some(window) = window_of(&parts) else {
        let has_a_length = parts.iter().skip(1).any(|part| whole_minutes(part).is_some());
        if has_a_length {
            return Err(invalid_cron());
        }
        return Err(format!("expected CRON/DURATION/ZONE in whole minutes, {example}"));
    };

    let reasons: Vec<String> = check(&window).iter().map(|r| format!("{}, expected {}", r.found, r.wanted)).collect();
    if reasons.is_empty() { Ok(window) } else { Err(reasons.join("; ")) }
}

/// Assembles a window from the parts between the slashes. Cron expressions and time zones can both contain slashes, so
/// the length is the last number after five cron fields.
fn window_of(parts: &[&str]) -> Option<Window> {
    for at in (1..parts.len()).rev() {
        let Some(minutes) = whole_minutes(parts[at]) else { continue };
        let cron = parts[..at].join("/");
        if cron.split_whitespace().count() == 5 {
            return Some(Window { cron: with_short_names(&cron), minutes, time_zone: parts[at + 1..].join("/") });
        }
    }
    None
}

/// Parses an enum from its serialized names, in any case if the option ignores case.
pub(crate) fn word<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    words: &'static [&'static str],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(words).try_map(|text| {
        let stored = match words.iter().find(|word| word.eq_ignore_ascii_case(&text)) {
            Some(word) => (*word).to_owned(),
            None => text,
        };
        serde_json::from_value::<T>(Value::String(stored))
    })
}

impl RequestArgs {
    /// Combines these options with the `--from` document, or with the booking that they move.
    ///
    /// # Errors
    /// The document is unreadable or invalid, or a waiver names a check that cannot be waived.
    pub(crate) fn read(&self, moved: Option<Submission>, config: &Config) -> Result<Submission, Failure> {
        let submission = match moved {
            Some(Submission { request, waivers, .. }) => {
                let mut submission = with_options(self, request, DocumentWaivers::default())?;
                submission.waivers.extend(waivers);
                submission
            }
            None => with_document(self, self.from.as_deref().map(read_document).transpose()?, config)?,
        };
        match submission.waivers.iter().find_map(waiver_refusal) {
            Some(reason) => Err(Failure::refused(Text::stored(&reason.to_string())).during("nothing was started")),
            None => Ok(submission),
        }
    }
}

/// Reads to the end of `source`, up to the size limit. It counts the bytes, because pipes and devices report no size.
fn read_limited(source: impl Read) -> io::Result<Vec<u8>> {
    let too_large = || format!("the request exceeds the limit of {MAX_DOCUMENT_MIB} MiB; check the input of --from");
    text::read_limited(source, MAX_DOCUMENT_MIB, too_large)
}

fn read_document(path: &Path) -> Result<Value, Failure> {
    let name = path.display();
    let bytes =
        if path.as_os_str() == "-" { read_limited(std::io::stdin()) } else { file::open(path).and_then(read_limited) };
    let usage = |error: anyhow::Error| Failure::usage(format!("{error:#}"));
    let bytes = bytes.with_context(|| format!("cannot read {name}")).map_err(usage)?;
    let text = text::decode(&bytes)
        .map_err(|found| Failure::usage(format!("cannot read {name}: found {found}; {}", text::REMEDY)))?;

    let value: Value =
        serde_json::from_str(&text).with_context(|| format!("{name} is not valid JSON; correct it")).map_err(usage)?;
    if !value.is_object() {
        return Err(Failure::usage(format!(
            "{name} is not a JSON object; use a document such as {{\"targetInstanceType\": …}}"
        )));
    }
    if let Err(error) = serde_json::from_str::<UniqueFields>(&text) {
        return Err(Failure::usage(format!("{name}: {error}; remove one")));
    }
    Ok(value)
}

/// Builds a request and its waivers from `document`, and overrides its fields with the options in `args`, except for
/// those of `OperationArgs` and `--supersede`.
pub fn with_document(args: &RequestArgs, document: Option<Value>, config: &Config) -> Result<Submission, Failure> {
    let mut document = document.unwrap_or(json!({}));
    let in_document = DocumentWaivers::take(&mut document)?;
    with_options(args, from_document(args.cluster.as_deref(), document, config)?, in_document)
}

fn with_options(
    args: &RequestArgs,
    mut request: UpdateRequested,
    in_document: DocumentWaivers,
) -> Result<Submission, Failure> {
    if let Some(target) = &args.target_type {
        request.target_instance_type = Some(InstanceType(target.clone()));
    }
    if !args.nodes.is_empty() {
        // clap also splits at an escaped comma.
        let list = args.nodes.join(",");
        request.nodes = Some(list_items(&list).iter().map(|name| NodeName::from(name.trim())).collect());
    }
    if !args.fallback_types.is_empty() {
        request.fallback_types = Some(args.fallback_types.iter().cloned().map(InstanceType).collect());
    }
    if !args.only_from.is_empty() {
        request.spec.only_from = Some(args.only_from.iter().cloned().map(InstanceType).collect());
    }
    if !args.gates.is_empty() {
        request.gates = Some(args.gates.clone());
    }
    if args.accept_downtime {
        request.accept_downtime = Some(true);
    }

    request.plan_digest = args.plan_digest.clone().or(request.plan_digest);
    request.on_failure = args.on_failure.or(request.on_failure);
    request.on_silent_node = args.on_silent_node.or(request.on_silent_node);
    request.window = args.window.clone().or(request.window);
    request.not_before = args.not_before.or(request.not_before);
    request.spec.start_within_seconds = args.start_within_seconds.or(request.spec.start_within_seconds);
    request.dwell_seconds = args.dwell_seconds.or(request.dwell_seconds);
    request.node_timeout_seconds = args.node_timeout_seconds.or(request.node_timeout_seconds);

    let request = finalize(request, args.asked.by.clone(), args.asked.why.clone())?;

    // A waiver is recorded under the name of the user who chose it.
    let (checks, by) =
        if args.waive.is_empty() { (&in_document.checks, &request.by) } else { (&args.waive, &args.asked.by) };
    let until = args.waive_until.or(in_document.until);
    let waivers = checks.iter().map(|waived| waived.event(until, by.clone(), request.why.clone())).collect();
    Ok(Submission::new(request, waivers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::{CliCommand, CommandLine};
    use crate::domain::ids::Revision;
    use crate::exit::Exit;

    fn args(line: &[&str]) -> RequestArgs {
        let line = ["esdb-rollout", "start"].iter().chain(line);
        let cli = CommandLine::read_from(line).unwrap_or_else(|e| panic!("{e}"));
        let CliCommand::Start(args) = cli.command else { panic!("expected the start subcommand") };
        args.request
    }

    fn request_json(line: &[&str], document: Option<Value>) -> Value {
        let submission = with_document(&args(line), document, &Config::default()).unwrap_or_else(|e| panic!("{e}"));
        json!(submission.request)
    }

    #[test]
    fn options_become_a_request() {
        let line = [
            "--cluster",
            "prod",
            "--target-type",
            "m6i.xlarge",
            "--nodes",
            "a,b",
            "--fallback-types",
            "m5.large",
            "--on-failure",
            "hold",
            "--gates",
            "beforeLeader,eachNode",
            "--not-before",
            "2026-01-31T02:00:00Z",
            "--dwell",
            "5",
            "--node-timeout",
            "900",
            "--accept-downtime",
            "--plan-digest",
            "9f86d081884c7d65",
            "--by",
            "ada",
            "--why",
            "x",
        ];
        assert_eq!(
            request_json(&line, None),
            json!({
                "cluster": "prod", "strategy": "Ec2InstanceTypeUpdate", "targetInstanceType": "m6i.xlarge", "nodes": ["a", "b"],
                "fallbackTypes": ["m5.large"], "onFailure": "hold", "gates": ["beforeLeader", "eachNode"],
                "notBefore": "2026-01-31T02:00:00Z", "dwellSeconds": 5.0, "nodeTimeoutSeconds": 900.0, "acceptDowntime": true,
                "planDigest": "9f86d081884c7d65", "by": "ada", "why": "x"
            })
        );
    }

    #[test]
    fn durations_with_units_equal_the_released_numbers() {
        let request =
            |options: [&str; 3]| request_json(&[&["--cluster=p", "--target-type=t"][..], &options].concat(), None);
        assert_eq!(
            request(["--dwell=1.5m", "--node-timeout=2h", "--window=*/30 2 * * SAT/3h/Europe/Madrid"]),
            request(["--dwell=90", "--node-timeout=7200", "--window=*/30 2 * * SAT/180/Europe/Madrid"])
        );
        for invalid in ["--dwell=soon", "--node-timeout=-1m", "--window=0 2 * * SAT/90s/UTC"] {
            assert!(CommandLine::read_from(["x", "start", invalid]).is_err(), "{invalid}");
        }
    }

    #[test]
    fn the_error_of_a_window_names_the_part_that_is_wrong() {
        for (text, expected) in [
            ("cron(0 21 ? * TUE#2 *)/3h/UTC", "five fields, without `cron()` or a year"),
            ("cron(0 21 * * TUE)/3h/UTC", "five fields"),
            ("0 21 * * TUE 2030/3h/UTC", "five fields"),
            ("0 21 * * TUE/90s/UTC", "whole minutes"),
        ] {
            let error = window(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn both_document_formats_are_read() {
        let native = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "by": "bob", "why": "y" });
        let from_native = request_json(&["--target-type", "m7i.large", "--by", "ada"], Some(native));
        assert_eq!(
            from_native,
            json!({ "cluster": "prod", "strategy": "Ec2InstanceTypeUpdate", "targetInstanceType": "m7i.large", "by": "bob", "why": "y" })
        );
        let one = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";
        let superseding = request_json(
            &[],
            Some(json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "supersedes": one })),
        );
        assert_eq!(superseding["supersedes"], one);
        let article = json!({ "UpdateStrategy": "Ec2InstanceTypeUpdate", "TargetInstanceType": "t2.xlarge", "MaxNumberOfIterationsPerNodeUpdate": 1000 });
        let from_article = request_json(&["--cluster", "prod", "--by", "ada"], Some(article));
        assert_eq!(from_article["nodeTimeoutSeconds"], json!(5000.0));
        assert_eq!(from_article["targetInstanceType"], "t2.xlarge");
    }

    #[test]
    fn case_and_whitespace_are_normalized() {
        let proper = request_json(&["--cluster", "sim", "--target-type", "m6i.xlarge", "--dwell", "5"], None);
        let line = ["--cluster", " sim ", "--target-type", "M6I.XLARGE ", "--dwell", "5"];
        assert_eq!(request_json(&line, None), proper);
        let document = json!({ "cluster": " sim ", "targetInstanceType": " M6I.xlarge", "dwellSeconds": "5" });
        assert_eq!(request_json(&[], Some(document)), proper);
        let article = json!({ "TargetInstanceType": "M6I.XLARGE", "MaxNumberOfIterationsPerNodeUpdate": "1000" });
        assert_eq!(request_json(&["--cluster", "sim"], Some(article))["nodeTimeoutSeconds"], json!(5000.0));
    }

    #[test]
    fn a_byte_order_mark_is_accepted_and_other_encodings_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("input.json");
        std::fs::write(&path, b"\xef\xbb\xbf{ \"cluster\": \"p\" }\r\n").unwrap();
        assert_eq!(read_document(&path).unwrap(), json!({ "cluster": "p" }));
        std::fs::write(&path, b"{ \"why\": \"gr\xf6\xdfer\" }").unwrap();
        let failure = read_document(&path).unwrap_err().to_string();
        assert!(failure.ends_with("input.json: found line 1 in another encoding; save it as UTF-8"), "{failure}");
    }

    #[test]
    fn a_document_over_the_size_limit_is_refused() {
        assert_eq!(read_limited(io::repeat(b' ').take(1 << 20)).unwrap().len(), 1 << 20);
        assert!(read_limited(io::repeat(b' ').take((1 << 20) + 1)).is_err());
        let failure = read_document(Path::new("/dev/zero")).unwrap_err();
        assert!(failure.exit() == Exit::Usage && failure.to_string().contains("limit of 1 MiB"), "{failure}");
        assert!(from_help().contains("1 MiB"));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let failure = |line: &[&str], document: Value| {
            let failure = with_document(&args(line), Some(document), &Config::default()).unwrap_err();
            assert_eq!(failure.exit(), Exit::Usage);
            failure.to_string()
        };
        assert!(failure(&[], json!({ "targetInstanceType": "x" })).contains("--cluster"));
        assert!(failure(&["--cluster", "p"], json!({ "cluster": 7 })).contains("`cluster` is 7; use a cluster name"));
        assert!(failure(&[], json!({ "cluster": "p", "targetType": "x" })).contains("unknown field `targetType`"));
        assert!(failure(&[], json!({ "cluster": "p", "gates": ["never"] })).contains("beforeLeader"));
        let soon = failure(&[], json!({ "cluster": "p", "dwellSeconds": "soon" }));
        assert!(soon.ends_with("`dwellSeconds` is \"soon\": expected a number; correct it"), "{soon}");
        assert!(failure(&["--cluster", "p"], json!({ "UpdateStrategy": "Reboot" })).contains("Ec2InstanceRestart"));
        assert!(CommandLine::read_from(["x", "start", "--gates", "never"]).is_err());
        assert!(CommandLine::read_from(["x", "start", "--timeout", "5"]).is_err(), "--timeout needs --wait");
        assert!(moment("2027-02-30T02:00:00Z").unwrap_err().starts_with("that date does not exist"));
        for option in ["--not-before", "--waive-until"] {
            let line = ["x", "start", "--waive", "fence", "--why", "x", option, "tomorrow"];
            let error = CommandLine::read_from(line).unwrap_err().to_string();
            assert!(error.contains("YYYY-MM-DDTHH:MM:SSZ"), "{error}");
        }
    }

    #[test]
    fn waivers() {
        let line = [
            "--cluster",
            "p",
            "--target-type",
            "t",
            "--waive",
            "stopProtection@esdb-2,placementGroup",
            "--why",
            "x",
            "--by",
            "ada",
        ];
        let submission = args(&line).read(None, &Config::default()).unwrap();
        let shown: Vec<(Option<&str>, Option<&str>)> =
            submission.waivers.iter().map(|w| (w.check.as_deref(), w.node.as_ref().map(NodeName::as_str))).collect();
        assert_eq!(shown, [(Some("stopProtection"), Some("esdb-2")), (Some("placementGroup"), None)]);
        assert!(submission.waivers.iter().all(|w| w.answers == Revision(0) && w.why.as_deref() == Some("x")));
        for code in ["votersDiffer", "ownMachine", "nonsense"] {
            let failure =
                args(&["--cluster", "p", "--waive", code, "--why", "x"]).read(None, &Config::default()).unwrap_err();
            assert_eq!(failure.exit(), Exit::Refused, "{code}");
        }
        assert!(CommandLine::read_from(["x", "start", "--waive", "stopProtection"]).is_err(), "--waive needs --why");
        assert!(CommandLine::read_from(["x", "start", "--waive", "stopProtection@", "--why", "x"]).is_err());
    }
}
