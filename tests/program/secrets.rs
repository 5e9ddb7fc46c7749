//! Secrets in the wrong place or the wrong form, and secrets for commands.

use base64::prelude::{BASE64_STANDARD, Engine};
use esdb_rollout::sim::world::Shape;

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, exit};

const TEXT_REMEDY: &str =
    "must hold the file's own text, with real line breaks, and without quotes, indentation or base64";

#[test]
fn a_secret_in_place_of_its_path_is_never_printed() {
    let fixture = Fixture::new();
    let store = format!("[store]\nconnection = 'esdb://{}?tls=false'\n", fixture.node(1));
    let cluster = format!("[clusters.prod]\nseeds = ['{}']\naws.region = 'eu-west-1'\n", fixture.node(1));
    let login = "credentials_file = 'admin:topsecret'\n";
    // A workflow's URL is longer than a file's name may be.
    let channels = format!(
        "[[notify]]\nslack_url_file = 'https://example.invalid/topsecret'\n\
         [[notify]]\nteams_url_file = 'topsecret{}'\n\
         [[notify]]\npagerduty_key_file = 'topsecret'\npagerduty_url = 'http://{1}'\n\
         [[notify]]\nwebhook = 'http://{1}'\nsecret_file = 'topsecret'\n",
        "x".repeat(300),
        fixture.node(1)
    );
    let channel_keys = [
        "notify[1].slack_url_file",
        "notify[2].teams_url_file",
        "notify[3].pagerduty_key_file",
        "notify[4].secret_file",
    ];
    let flag = "--credentials-file";
    let listen = format!("{}.1:2120", fixture.net);

    let table: [(String, &[&str], &[&str]); 10] = [
        (channels.clone(), &["notify", "test"], &channel_keys),
        (channels, &["doctor"], &channel_keys),
        (format!("{store}{login}"), &["list"], &["store.credentials_file"]),
        (format!("{store}{login}"), &["doctor"], &["store.credentials_file"]),
        (format!("{store}{cluster}{login}"), &["nodes"], &["clusters.prod.credentials_file"]),
        (store.clone(), &["init", flag, "admin:topsecret"], &[flag]),
        (store.clone(), &["grant", "ada", flag, "admin:topsecret"], &[flag]),
        (store.clone(), &["setup", &fixture.node(1), "--config", "new.toml", flag, "admin:topsecret"], &[flag]),
        (
            format!("{store}{cluster}"),
            &["worker", "--listen", &listen, "--tokens", "ada look topsecret"],
            &["--tokens"],
        ),
        (store.clone(), &["list", "--config", "[store]\nconnection = 'esdb://a:topsecret@b'"], &["--config"]),
    ];
    let mut wrong = Vec::new();
    for (configuration, line, names) in table {
        fixture.write(FILE, configuration);
        let (code, output) = fixture.outcome(line);
        if code == 0 || output.contains("topsecret") || !names.iter().all(|name| output.contains(name)) {
            wrong.push(format!("{line:?}: {output}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let help = fixture.command(&["worker", "--help"]).env("ESDB_ROLLOUT_TOKENS", "ada look topsecret").run_ok();
    assert!(!help.contains("topsecret"), "{help}");

    // A file that exists is named, and so is a variable.
    fixture.write("empty.cred", "");
    for name in ["empty.cred", "env:LOGIN"] {
        assert_outcome(fixture.outcome(&["init", flag, name]), exit::USAGE, &[name]);
    }
}

#[test]
fn a_channels_output_is_logged_and_never_stored() {
    let fixture = Fixture::initialised();
    fixture.extend_config(
        "\n[[notify]]\ncommand = ['sh', '-c', 'echo traced $KEY $TOKEN >&2; exit 3']\n\
         [[notify]]\nslack_url_file = 'https://example.invalid/topsecret'\n\
         [commands.patch]\ncommand = 'true'\nrestarts = 'nothing'\nenvironment = { T = 'env:TOKEN' }\n",
    );
    let with_secrets = |line: &[&str]| fixture.command(line).env("KEY", "topsecret").env("TOKEN", "s3cret");
    let worker = with_secrets(&["worker", "--name", "w1"]).spawn("worker");

    // What the command shows of a worker's test, it has read from the event store.
    let mut outcomes = (0..3).map(|_| fixture.outcome(&["notify", "test"]));
    let (code, shown) = outcomes.find(|(_, shown)| !shown.contains("this command")).expect("the worker's response");
    assert!(!shown.contains("topsecret") && !shown.contains("traced"), "{shown}");
    assert_outcome((code, shown), exit::ERROR, &["exited with code 3", "log of worker w1", "notify[2].slack_url_file"]);
    worker.wait_for_log("traced topsecret ***", 20);

    // Without a worker, the command's own log has the output.
    let configuration = fixture.read(FILE);
    fixture.write("local.toml", &configuration[configuration.find("[[notify]]").unwrap()..]);
    let local = with_secrets(&["notify", "test", "--config", "local.toml"]).outcome();
    assert_outcome(local, exit::ERROR, &["exited with code 3", "traced topsecret ***"]);
}

#[test]
fn a_command_gets_a_secret_from_a_variable_of_the_process_that_runs_it() {
    let fixture = Fixture::initialised();
    fixture.extend_config(
        r#"
[commands.patch]
command = ["sh", "-c", 'echo "$T" > received; echo "token $T, $PLAIN"']
restarts = "nothing"
environment = { T = "env:TOKEN", PLAIN = "my env:" }

[commands.other]
command = ["true"]
restarts = "nothing"
environment = { T = "env:UNSET" }
"#,
    );
    let unset = "the variable UNSET is empty or not set";
    assert_outcome(fixture.outcome(&["doctor"]), exit::ERROR, &[unset]);

    // `apply` refuses at once if no other worker could run the command.
    fixture.write(
        "alone.toml",
        format!("standing_worker = false\n{}", fixture.read(FILE).replace("standing_worker", "#")),
    );
    let alone = fixture.outcome(&["apply", "--run", "other", "--yes", "--config", "alone.toml"]);
    assert_outcome(alone, exit::REFUSED, &["commandRefused", "UNSET"]);

    // A client needs no variable, and the worker rejects only the command whose variable it lacks.
    let mut worker = fixture.command(&["worker"]).env("TOKEN", "s3cret").env("UNSET", "").spawn("worker");
    let start = |command| fixture.run_retrying(&["start", "--run", command, "--nodes", "esdb-4"]).trim().to_owned();
    let history = |update: &str| serde_json::to_string(&fixture.history(update)).unwrap();

    let patch = start("patch");
    fixture.wait_for_event(&mut worker, &patch, "UpdateCompleted");
    assert_eq!(fixture.read("received"), "s3cret\n");
    assert!(history(&patch).contains("token ***, my env:"), "{}", history(&patch));

    let other = fixture.outcome(&["apply", "--run", "other", "--yes"]);
    assert_outcome(other, exit::REFUSED, &["commandRefused", "UNSET"]);
    assert!(!worker.has_exited());
}

#[test]
fn a_login_may_be_json_and_a_file_in_a_variable_must_be_its_own_text() {
    let mut fixture = Fixture::with_shape(Shape::default(), Some(|_, ip| vec![ip]));
    fixture.timeout_seconds = 30;
    let setup = ["setup", &fixture.node(1), "--ca-file", "env:CA", "--credentials-file", "env:LOGIN"];
    let ca = fixture.read("ca.pem");
    let run = |line: &[&str], name: &str, value: &str| {
        fixture.command(line).env("CA", &ca).env("LOGIN", "admin:changeit").env(name, value).outcome()
    };
    assert_eq!(run(&setup, "CA", &ca).0, 0);
    let configuration = format!("# Production\n{}", fixture.read(FILE));
    let from_variable = ["list", "--config", "env:CONFIGURATION"];
    assert_eq!(run(&from_variable, "CONFIGURATION", &configuration).0, 0);

    let mut wrong = Vec::new();
    let mut expect = |(code, output): (i32, String), expected_code: i32, part: &str| {
        if code != expected_code || !output.contains(part) || output.contains("changeit") {
            wrong.push(format!("expected {expected_code} and {part:?}, found {code}: {output}"));
        }
    };

    let console = "{\n  \"username\": \"admin\",\n  \"password\": \"changeit\",\n  \"port\": 2113\n}\n";
    expect(run(&["list"], "LOGIN", console), 0, "");
    for other in [r#"{"admin":"changeit"}"#, r#"["admin:changeit"]"#, "{username:admin,password:changeit}"] {
        expect(
            run(&["list"], "LOGIN", other),
            exit::USAGE,
            r#"`user:password`, or JSON with "username" and "password""#,
        );
    }

    let listen = format!("{}.1:2120", fixture.net);
    let worker = ["worker", "--listen", &listen, "--tokens", "env:TOKENS"];
    let tokens = "ada look 0123456789abcdef\nbob look fedcba9876543210\n";
    let bundle = ca.repeat(2);
    for (line, name, text) in [
        (&["list"][..], "CA", &*bundle),
        (&from_variable, "CONFIGURATION", &configuration),
        (&worker, "TOKENS", tokens),
    ] {
        let escaped = text.replace('\n', r"\n");
        for value in [escaped, format!("\"{}\"", text.trim()), BASE64_STANDARD.encode(text), text.replace('\n', " ")] {
            expect(run(line, name, &value), exit::USAGE, &format!("the variable {name} {TEXT_REMEDY}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
