//! Tests of the scripts in `packaging/upkeep/`. They run as the worker runs them, against a stub of Systems Manager.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

const CONFIGURATION: &str = "Db: /data\nChunkInitialReaderCount: 5\n";

/// A stub for `aws` and every program on the node. `sleep` returns immediately; in the run with id `late`, it also
/// signals the script, to simulate a timeout.
const PROGRAM: &str = r#"#!/bin/sh
case "${0##*/} $*" in
    aws*) exec PYTHON -IS TESTS/python/aws_stand_in.py FOLDER "$@" ;;
    sleep*) [ "$ESDB_ROLLOUT_RUN_ID" != late ] || kill "$PPID" ;;
    *NRestarts*) grep -q Nonsense FOLDER/etc/eventstore/eventstore.conf && echo 5 || echo 0 ;;
    *) echo "${0##*/} $*" >>FOLDER/log ;;
esac
"#;

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/upkeep")
}

struct Node(tempfile::TempDir);

impl Node {
    /// Creates a stub node, or returns `None` if Python is not installed.
    fn new() -> Option<Self> {
        let found = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
        let Some(python) = found.ok().filter(|output| output.status.success()) else {
            assert!(std::env::var_os("CI").is_none(), "there is no python3");
            eprintln!("skipped: there is no python3");
            return None;
        };
        let node = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(node.path("bin")).unwrap();
        fs::create_dir_all(node.path("etc/eventstore")).unwrap();
        fs::write(node.path("etc/eventstore/eventstore.conf"), CONFIGURATION).unwrap();
        for (file, text) in [("refused", ""), ("log", ""), ("commands.json", "{}")] {
            fs::write(node.path(file), text).unwrap();
        }
        let program = PROGRAM
            .replace("PYTHON", String::from_utf8_lossy(&python.stdout).trim())
            .replace("TESTS", concat!(env!("CARGO_MANIFEST_DIR"), "/tests"))
            .replace("FOLDER", node.0.path().to_str().unwrap());
        fs::write(node.path("program"), program).unwrap();
        fs::set_permissions(node.path("program"), fs::Permissions::from_mode(0o755)).unwrap();
        for name in ["aws", "sleep", "systemctl", "apt-get", "apt-mark", "dpkg", "shutdown"] {
            symlink(node.path("program"), node.path("bin").join(name)).unwrap();
        }
        Some(node)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    /// Whether the last run signalled that no restart is pending.
    fn signalled(&self) -> bool {
        self.path("no-restart").exists()
    }

    /// Runs a script, and returns whether it succeeded and its output.
    fn run(&self, id: &str, script: &str, arguments: &[(&str, &str)]) -> (bool, String) {
        let mut command = Command::new(scripts().join(script));
        command.env_clear();
        if self.signalled() {
            fs::remove_file(self.path("no-restart")).unwrap();
        }
        command.env("ESDB_ROLLOUT_NO_RESTART_FILE", self.path("no-restart"));
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        command.env("ESDB_ROLLOUT_RUN_ID", id).env("ESDB_ROLLOUT_INSTANCE", "i-0123456789abcdef0");
        command.envs(arguments.iter().map(|(name, value)| (format!("ESDB_ROLLOUT_ARGUMENT_{name}"), value)));
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }
}

#[test]
fn a_server_is_upgraded_once_however_often_its_script_runs() {
    let Some(node) = Node::new() else { return };
    let upgrade = |id, version| node.run(id, "upgrade-server.sh", &[("VERSION", version)]);
    let (done, output_text) = upgrade("a", "24.10.14; reboot");
    assert!(!done && node.read("log").is_empty(), "{output_text}");
    // If the script cannot check whether the command was already sent, it does not send it.
    fs::write(node.path("refused"), "list-commands").unwrap();
    let (done, output_text) = upgrade("a", "24.10.14");
    assert!(!done && node.read("log").is_empty(), "{output_text}");
    fs::write(node.path("refused"), "").unwrap();

    let (done, output_text) = upgrade("a", "24.10.14");
    assert!(done, "{output_text}");
    let install = "apt-get -qq --allow-change-held-packages -o Dpkg::Options::=--force-confold install \
                   eventstoredb-ee=24.10.14";
    let steps = format!(
        "apt-get -qq update\n{install} --download-only\nsystemctl stop eventstore\ndpkg --remove eventstore-oss\n\
         {install}\napt-mark hold eventstoredb-ee\nsystemctl enable --now eventstore\n\
         systemctl start eventstore\n"
    );
    assert_eq!(node.read("log"), steps);
    assert_eq!((upgrade("a", "24.10.14").0, node.read("log")), (true, steps.clone()), "as after a crash");
    assert_eq!((upgrade("b", "24.10.14").0, node.read("log")), (true, steps.repeat(2)), "another run");

    fs::write(node.path("etc/eventstore/eventstore.conf"), "ExtTcpPort: 1113\n").unwrap();
    let (done, output_text) = upgrade("c", "24.10.14");
    assert!(
        !done && output_text.starts_with("ExtTcpPort: 1113\nthe new server does not start with these"),
        "{output_text}"
    );
    assert_eq!(node.read("log"), steps.repeat(2));
}

#[test]
fn setting_that_prevents_startup_is_rolled_back() {
    let Some(node) = Node::new() else { return };
    let change = |id, name| node.run(id, "change-setting.sh", &[("SETTING", name), ("VALUE", "9")]);
    let (done, output_text) = change("a", "chunkInitialReaderCount");
    let changed = "Db: /data\nchunkInitialReaderCount: 9\n";
    assert_eq!((done, node.read("etc/eventstore/eventstore.conf").as_str()), (true, changed), "{output_text}");
    let (done, output_text) = change("b", "Nonsense");
    assert_eq!((done, node.read("etc/eventstore/eventstore.conf").as_str()), (false, changed), "{output_text}");
    assert!(output_text.contains("did not start with Nonsense: 9"), "{output_text}");
    assert!(node.read("log").ends_with("systemctl restart eventstore\n"), "{}", node.read("log"));
}

#[test]
fn patches_that_take_too_long_are_cancelled() {
    let Some(node) = Node::new() else { return };
    let patched = "AWS-RunPatchBaseline {'Operation': ['Install'], 'RebootOption': ['RebootIfNeeded']}\n";
    let (done, output_text) = node.run("a", "ssm-patch.sh", &[]);
    assert_eq!((done, node.read("log")), (true, patched.to_owned()), "{output_text}");
    let (done, output_text) = node.run("late", "ssm-patch.sh", &[]);
    assert_eq!((done, node.read("log")), (false, format!("{patched}{patched}cancelled command-1\n")), "{output_text}");
}

#[test]
fn no_restart_pending_is_signalled_only_where_that_is_certain() {
    let Some(node) = Node::new() else { return };
    let run = |id, script: &str, arguments: &[(&str, &str)]| {
        let (succeeded, output) = node.run(id, script, arguments);
        assert!(!output.contains("the script has ended"), "{output}");
        (succeeded, node.signalled())
    };
    let set = |id, name| run(id, "change-setting.sh", &[("SETTING", name), ("VALUE", "9")]);
    assert_eq!(set("a", "not a name"), (false, true), "nothing was sent");
    assert_eq!(set("b", "Db"), (true, true));
    assert_eq!(set("c", "Nonsense"), (false, true), "the script on the node ran to its end");
    assert_eq!(run("d", "ssm-patch.sh", &[]), (true, true));
    assert_eq!(run("late", "ssm-patch.sh", &[]), (false, false), "it timed out");
    // In turn: an earlier run with this id may have sent the command, the response to the send may have been lost, and
    // the result cannot be read.
    for (id, operation) in [("e", "list-commands"), ("f", "send-command"), ("g", "list-command-invocations")] {
        fs::write(node.path("refused"), operation).unwrap();
        assert_eq!(set(id, "Db"), (false, false), "{operation}");
    }
    fs::write(node.path("refused"), "").unwrap();
    let lost = r#"{"x": {"comment": "h", "output": "the agent lost the script", "states": ["Failed"]}}"#;
    fs::write(node.path("commands.json"), lost).unwrap();
    assert_eq!(set("h", "Db"), (false, false), "the script on the node may still run");

    let own = node.path("own.sh");
    let source = scripts().join("ssm.sh");
    let script = format!("#!/usr/bin/env bash\nsource '{}'\nshell_on_node x=1 <<<'shutdown -r +1'\n", source.display());
    fs::write(&own, script).unwrap();
    fs::set_permissions(&own, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(run("i", own.to_str().unwrap(), &[]), (true, false), "a user's script must opt in");
    assert!(node.read("log").ends_with("shutdown -r +1\n"));
}
