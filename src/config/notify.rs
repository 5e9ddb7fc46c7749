//! The `[[notify]]` and `[heartbeat]` sections: notification channels and the worker's heartbeat URL.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use super::commands::string_table;
use super::{ConfigReader, SecretFile, Section};
use crate::domain::ids::ClusterName;

/// A type of notification that a channel can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occasion {
    /// The update was planned, and is about to select its first node.
    Started,
    /// The update needs attention: it cannot continue without an operator.
    NeedsPerson,
    /// The update continues after it needed attention.
    GoesOn,
    /// The update has ended.
    Ended,
}

impl Occasion {
    /// All notification types, in lifecycle order.
    pub const ALL: [Occasion; 4] = [Self::Started, Self::NeedsPerson, Self::GoesOn, Self::Ended];

    /// Returns the name that the configuration and notification payloads use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::NeedsPerson => "needsPerson",
            Self::GoesOn => "goesOn",
            Self::Ended => "ended",
        }
    }
}

/// The transport of a notification channel. Secrets are kept in files, which are read again for each delivery.
#[derive(Clone, PartialEq, Eq)]
pub enum Way {
    /// Runs a program with these arguments.
    Command(Vec<String>),
    /// Posts JSON to a URL.
    Webhook {
        /// The URL to post to.
        url: String,
        /// Additional HTTP headers.
        headers: BTreeMap<String, String>,
        /// The file whose contents replace `{secret}` in the URL and the headers.
        secret_file: Option<SecretFile>,
    },
    /// Posts to a Slack incoming webhook.
    Slack {
        /// The file that contains the webhook URL.
        url_file: SecretFile,
    },
    /// Posts to a Microsoft Teams Workflows webhook.
    Teams {
        /// The file that contains the webhook URL.
        url_file: SecretFile,
    },
    /// Posts to the PagerDuty Events API v2.
    PagerDuty {
        /// The file that contains the integration key.
        key_file: SecretFile,
        /// The API URL. Defaults to the US service region.
        url: Option<String>,
    },
}

/// Omits URL paths, headers and arguments, because users may put secrets there despite the documentation.
impl fmt::Debug for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(line) => write!(f, "Command({:?}, …)", line.first()),
            Self::Webhook { url, secret_file, .. } => write!(f, "Webhook({}, {secret_file:?})", host(url)),
            Self::Slack { url_file } => write!(f, "Slack({url_file:?})"),
            Self::Teams { url_file } => write!(f, "Teams({url_file:?})"),
            Self::PagerDuty { key_file, .. } => write!(f, "PagerDuty({key_file:?})"),
        }
    }
}

/// A `[[notify]]` section: one notification channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiverConfig {
    /// The channel's unique name, which also identifies its notification checkpoint in the event store.
    pub name: String,
    /// How notifications are delivered.
    pub way: Way,
    /// The clusters that the channel subscribes to. An empty set means all clusters.
    pub clusters: BTreeSet<ClusterName>,
    /// The notification types that the channel subscribes to.
    pub on: BTreeSet<Occasion>,
}

/// A worker's notification channels and heartbeat.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Notify {
    /// The notification channels.
    pub receivers: Vec<ReceiverConfig>,
    /// The URL that the worker requests every minute.
    pub heartbeat: Option<String>,
    /// The variables that hold files. They may be secret, so a channel's program does not inherit them.
    pub hidden_variables: BTreeSet<String>,
    /// The variables that commands get. A channel's program may need them too, so they are only masked in its output.
    pub masked_variables: BTreeSet<String>,
}

impl Notify {
    /// Hides a file from the channels' programs, if it is a variable.
    pub(crate) fn hide(&mut self, path: &Path) {
        self.hidden_variables.extend(crate::esdb::file::variable(path).map(str::to_owned));
    }
}

/// Omits the heartbeat URL's path, because anyone who knows it can suppress the alert for a dead worker.
impl fmt::Debug for Notify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heartbeat = self.heartbeat.as_deref().map(host);
        f.debug_struct("Notify").field("receivers", &self.receivers).field("heartbeat", &heartbeat).finish()
    }
}

/// Returns the host and port of a URL. The rest of the URL may be secret.
pub fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}

/// Describes a valid URL in error messages.
pub(crate) const AN_ADDRESS: &str = "a URL that starts with https:// or http://";

/// Whether `text` is an HTTP or HTTPS URL with a host.
pub(crate) fn is_address(text: &str) -> bool {
    let has_scheme = ["https://", "http://"].iter().any(|scheme| text.starts_with(scheme));
    has_scheme && !host(text).is_empty() && !text.contains(char::is_whitespace)
}

fn address(reader: &mut ConfigReader, section: &mut Section, key: &'static str) -> Option<String> {
    section.take(reader, key, AN_ADDRESS, |v| v.as_str().filter(|t| is_address(t)).map(str::to_owned))
}

/// Reads `[[notify]]` and `[heartbeat]` from the top level of the file.
pub(super) fn read(reader: &mut ConfigReader, root: &mut Section, clusters: &BTreeSet<ClusterName>) -> Notify {
    let receivers = receivers(reader, root, clusters);
    let heartbeat = heartbeat(reader, root);
    Notify { receivers, heartbeat, ..Notify::default() }
}

fn receivers(reader: &mut ConfigReader, root: &mut Section, clusters: &BTreeSet<ClusterName>) -> Vec<ReceiverConfig> {
    let expected = "[[notify]] sections, with double brackets";
    let tables = root.take(reader, "notify", expected, |value| {
        value.as_array()?.iter().map(|item| item.as_table().cloned()).collect::<Option<Vec<_>>>()
    });

    let mut receivers: Vec<ReceiverConfig> = Vec::new();
    for (index, table) in tables.unwrap_or_default().into_iter().enumerate() {
        let section = reader.section(format!("notify[{}]", index + 1), table);
        let name_key = section.key("name");
        let Some(receiver) = receiver(reader, section, clusters) else { continue };

        if receivers.iter().any(|other| other.name == receiver.name) {
            let duplicate = format!("`{}`, which another channel uses", receiver.name);
            reader.problem(&name_key, "a unique name", &duplicate, "set a different `name`");
        }
        receivers.push(receiver);
    }
    receivers
}

fn heartbeat(reader: &mut ConfigReader, root: &mut Section) -> Option<String> {
    let mut section = root.table(reader, "heartbeat")?;
    if !section.table.contains_key("url") {
        section.missing(reader, "url", AN_ADDRESS);
    }
    let url = address(reader, &mut section, "url");
    section.end(reader);
    url
}

fn receiver(
    reader: &mut ConfigReader,
    mut section: Section,
    clusters: &BTreeSet<ClusterName>,
) -> Option<ReceiverConfig> {
    let name = section.take(reader, "name", "a name of letters, digits, dots, - and _", |v| {
        v.as_str().filter(|name| is_name(name)).map(str::to_owned)
    });

    let subscribed = section.strings(reader, "clusters").unwrap_or_default();
    for unknown in subscribed.iter().filter(|name| !clusters.contains(&ClusterName::from(name.as_str()))) {
        reader.problem(
            &section.key("clusters"),
            "clusters that are defined in this file",
            &format!("`{unknown}`"),
            "correct it, or add [clusters.NAME]",
        );
    }

    let on = occasions(reader, &mut section);
    let way = way(reader, &mut section);
    section.end(reader);

    let way = way?;
    Some(ReceiverConfig {
        name: name.unwrap_or_else(|| default_name(&way)),
        way,
        clusters: subscribed.into_iter().map(ClusterName).collect(),
        on,
    })
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(is_name_character)
}

fn is_name_character(c: char) -> bool {
    c.is_alphanumeric() || "-_.".contains(c)
}

/// Derives a name for a channel that has no `name` key.
fn default_name(way: &Way) -> String {
    let name = match way {
        Way::Command(line) => match Path::new(&line[0]).file_name() {
            Some(program) => program.to_string_lossy().into_owned(),
            None => "command".into(),
        },
        Way::Webhook { url, .. } => host(url).to_owned(),
        Way::Slack { .. } => "slack".into(),
        Way::Teams { .. } => "teams".into(),
        Way::PagerDuty { .. } => "pagerduty".into(),
    };
    name.chars().map(|c| if is_name_character(c) { c } else { '-' }).collect()
}

fn occasions(reader: &mut ConfigReader, section: &mut Section) -> BTreeSet<Occasion> {
    let names = Occasion::ALL.map(Occasion::name).join(", ");
    let by_name = |text: &str| Occasion::ALL.into_iter().find(|occasion| occasion.name() == text);
    let on = section.take(reader, "on", &format!("a list of one or more of {names}"), |value| {
        let items = value.as_array().filter(|items| !items.is_empty())?;
        items.iter().map(|item| item.as_str().and_then(by_name)).collect()
    });
    on.unwrap_or_else(|| Occasion::ALL.into())
}

/// The keys that select a transport. Each channel must have exactly one of them.
const TRANSPORT_KEYS: [&str; 5] = ["command", "webhook", "slack_url_file", "teams_url_file", "pagerduty_key_file"];

fn way(reader: &mut ConfigReader, section: &mut Section) -> Option<Way> {
    let given: Vec<&str> = TRANSPORT_KEYS.into_iter().filter(|key| section.table.contains_key(*key)).collect();
    let command = section.take(reader, "command", "a list of strings: the program, then its arguments", |v| {
        let line: Option<Vec<String>> = v.as_array()?.iter().map(|t| t.as_str().map(str::to_owned)).collect();
        line.filter(|line| line.first().is_some_and(|program| !program.is_empty()))
    });
    let webhook = address(reader, section, "webhook");
    let slack = section.secret_file(reader, "slack_url_file");
    let teams = section.secret_file(reader, "teams_url_file");
    let pagerduty = section.secret_file(reader, "pagerduty_key_file");

    if given.len() != 1 {
        let found = if given.is_empty() { "none".to_owned() } else { given.join(" and ") };
        reader.problem(
            &section.path,
            &format!("one of {}", TRANSPORT_KEYS.join(", ")),
            &found,
            "use a separate [[notify]] section for each channel",
        );
    }

    // Read only the selected transport's keys, so that those of other transports are reported as unknown.
    match given.first() {
        Some(&"webhook") => {
            let headers = section.take(reader, "headers", "a table of header names and string values", string_table);
            let secret_file = section.secret_file(reader, "secret_file");
            Some(Way::Webhook { url: webhook?, headers: headers.unwrap_or_default(), secret_file })
        }
        Some(&"pagerduty_key_file") => {
            let url = address(reader, section, "pagerduty_url");
            Some(Way::PagerDuty { key_file: pagerduty?, url })
        }
        Some(&"slack_url_file") => Some(Way::Slack { url_file: slack? }),
        Some(&"teams_url_file") => Some(Way::Teams { url_file: teams? }),
        Some(_) => command.map(Way::Command),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;

    const CLUSTERS: &str = "[clusters.prod]\nseeds = [\"a:1\"]\n[clusters.test]\nseeds = [\"b:1\"]\n";

    fn notify(text: &str) -> Result<Notify, Vec<String>> {
        let read = Config::parse(Path::new("dir/x.toml"), &format!("{CLUSTERS}{text}"));
        read.map(|config| config.notify).map_err(|e| e.problems.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn parses_every_transport() {
        let notify = notify(
            r#"
[[notify]]
command = ["/usr/local/bin/page.sh", "--team", "db"]
clusters = ["prod"]
on = ["needsPerson", "ended"]
[[notify]]
webhook = "https://u:p@hooks.example.com:8443/x/{secret}"
headers = { X-Team = "db" }
secret_file = "hook.secret"
[[notify]]
slack_url_file = "/etc/slack.url"
[[notify]]
teams_url_file = "teams.url"
[[notify]]
name = "eu"
pagerduty_key_file = "pagerduty.key"
pagerduty_url = "https://events.eu.pagerduty.com/v2/enqueue"
[heartbeat]
url = "https://hc-ping.com/1234"
"#,
        )
        .unwrap();
        let names: Vec<&str> = notify.receivers.iter().map(|r| r.name.as_str()).collect();
        assert_eq!(names, ["page.sh", "hooks.example.com-8443", "slack", "teams", "eu"]);
        let command = &notify.receivers[0];
        assert_eq!(command.clusters, BTreeSet::from(["prod".into()]));
        assert_eq!(command.on, BTreeSet::from([Occasion::NeedsPerson, Occasion::Ended]));
        let Way::Webhook { headers, secret_file, .. } = &notify.receivers[1].way else { panic!("{notify:?}") };
        assert_eq!(
            (headers["X-Team"].as_str(), secret_file),
            ("db", &Some(SecretFile::new("notify[2].secret_file", "dir/hook.secret"))),
            "relative to the file"
        );
        assert!(
            notify.receivers[1].clusters.is_empty() && notify.receivers[1].on.len() == 4,
            "subscribes to everything"
        );
        assert_eq!(notify.heartbeat.as_deref(), Some("https://hc-ping.com/1234"));
        let shown = format!("{notify:?}");
        for secret in ["u:p@", "{secret}", "--team", "1234"] {
            assert!(!shown.contains(secret), "{shown}");
        }
    }

    #[test]
    fn channels_and_heartbeat_are_optional() {
        assert_eq!(notify(""), Ok(Notify::default()));
    }

    #[test]
    fn every_error_names_its_key_and_reveals_no_secret() {
        let slack = "slack_url_file = \"s\"\n";
        let table = [
            ("[notify]\nname = \"x\"\n".to_owned(), "notify: expected [[notify]] sections, with double brackets"),
            (
                "[[notify]]\n".into(),
                "notify[1]: expected one of command, webhook, slack_url_file, teams_url_file, pagerduty_key_file, found none",
            ),
            (
                format!("[[notify]]\n{slack}command = [\"x\"]\n"),
                "found command and slack_url_file; use a separate [[notify]]",
            ),
            (
                "[[notify]]\ncommand = \"page --now\"\n".into(),
                "notify[1].command: expected a list of strings: the program",
            ),
            ("[[notify]]\ncommand = []\n".into(), "notify[1].command: expected a list of strings"),
            (
                "[[notify]]\nwebhook = \"hooks.example.com/topsecret\"\n".into(),
                "notify[1].webhook: expected a URL that starts with https://",
            ),
            (
                format!("[[notify]]\n{slack}on = [\"parked\"]\n"),
                "notify[1].on: expected a list of one or more of started, needsPerson, goesOn, ended",
            ),
            (
                format!("[[notify]]\n{slack}clusters = [\"prd\"]\n"),
                "notify[1].clusters: expected clusters that are defined in this file, found `prd`",
            ),
            (format!("[[notify]]\n{slack}secret_file = \"x\"\n"), "notify[1].secret_file: expected one of"),
            (
                format!("[[notify]]\n{slack}[[notify]]\n{slack}"),
                "notify[2].name: expected a unique name, found `slack`, which another channel uses",
            ),
            (format!("[[notify]]\n{slack}name = \"a b\"\n"), "notify[1].name: expected a name of letters"),
            ("[heartbeat]\n".into(), "heartbeat.url: expected a URL"),
            ("[heartbeat]\nurl = \"topsecret\"\n".into(), "heartbeat.url: expected a URL"),
        ];
        for (text, expected) in table {
            let found = notify(&text).unwrap_err();
            assert!(found.iter().any(|p| p.contains(expected)), "{text}\nexpected {expected}\nfound {found:?}");
            assert!(!found.iter().any(|p| p.contains("topsecret")), "{found:?}");
        }
    }
}
