//! A simulated cluster with host names, and a user's directory in which to run the program against it.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use esdb_rollout::domain::ids::Address;
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::sim::wire::{Certificates, Hardening, Security, WireCluster, serve_with};
use esdb_rollout::sim::world::{Shape, SimWorld, Spelling, World};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::processes::stage::net;
use crate::support::{self, VERSION};

pub const PORT: u16 = 2181;
/// Covers the name of every node, and [`NAME`].
pub const WILDCARD: &str = "*.lab.test";
/// The name that resolves to all voters.
pub const NAME: &str = "cluster.lab.test";
pub const FILE: &str = "esdb-rollout.toml";
pub const PLAN: [&str; 3] = ["plan", "--target-type", "m6i.xlarge"];

/// The library that makes a process resolve host names from the file that `NSS_WRAPPER_HOSTS` names.
const RESOLVER: &str = "libnss_wrapper.so";

/// [`RESOLVER`], behind the library that makes it safe for concurrent lookups.
static PRELOAD: LazyLock<String> = LazyLock::new(|| {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/serial_lookup.c");
    let library = format!("{}/serial_lookup-{}.so", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let built = Command::new("cc").args(["-shared", "-fPIC", "-pthread", "-o", &library, source, "-ldl"]).status();
    assert!(built.unwrap().success(), "cannot compile {source}");
    format!("{library} {RESOLVER}")
});

pub fn has_resolver() -> bool {
    let is_installed = Command::new("true").env("LD_PRELOAD", RESOLVER).output().unwrap().stderr.is_empty();
    if !(is_installed && cfg!(target_os = "linux")) {
        assert!(std::env::var_os("CI").is_none(), "libnss-wrapper is not installed");
        eprintln!("skipped: libnss-wrapper is not installed");
        return false;
    }
    true
}

/// From a node's number and IP address, returns the names that its certificate covers.
pub type Covered = fn(usize, String) -> Vec<String>;

/// Three voters and a read-only replica. With TLS, the directory has their CA and an admin's credentials.
pub struct Site {
    pub world: SimWorld,
    pub net: String,
    pub runtime: Runtime,
    wire: WireCluster,
    dir: TempDir,
}

/// A finished command's exit code, and its stdout followed by its stderr.
pub type Outcome = (i32, String);

impl Site {
    pub fn new(shape: Shape, tls: Option<Covered>) -> Self {
        let (net, dir, runtime) = (net(), tempfile::tempdir().unwrap(), Runtime::new().unwrap());
        let ip = |number: usize| format!("{net}.{number}");
        let addresses = (1..=4).map(|number| Address::new(ip(number), PORT)).collect();
        let world = World::shaped(WorldConfig { addresses, ..support::config(VERSION) }, shape);
        let nodes = (0..4).map(|n| format!("{} {}\n", ip(n + 1), world.spelt(n, Spelling::Name).host));
        let voters = (1..=3).map(|number| format!("{} {NAME}\n", ip(number)));
        fs::write(dir.path().join("hosts"), nodes.chain(voters).collect::<String>()).unwrap();
        let security = tls.map(|covered| {
            let certificates = Certificates::make(&[1, 2, 3, 4].map(|number| covered(number, ip(number)))).unwrap();
            fs::write(dir.path().join("ca.pem"), certificates.ca_pem()).unwrap();
            fs::write(dir.path().join("admin.cred"), "admin:changeit").unwrap();
            // Without the admin routes, the leader is made to resign over gRPC.
            let hardening = Hardening { no_admin_page: true, ..Hardening::default() };
            Security::new(certificates, support::users()).hardened(hardening)
        });
        let world = runtime.block_on(async { SimWorld::new(world) });
        let wire = runtime.block_on(serve_with(world.clone(), None, security)).unwrap();
        Self { world, net, runtime, wire, dir }
    }

    /// The private address of the node with this number.
    pub fn node(&self, number: usize) -> String {
        format!("{}.{number}:{PORT}", self.net)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn written(&self) -> String {
        fs::read_to_string(self.path(FILE)).unwrap()
    }

    pub fn ec2(&self) -> String {
        format!("http://{}", self.wire.ec2_endpoint().unwrap())
    }

    pub fn run(&self, line: &[&str]) -> Outcome {
        outcome(&mut self.command(line))
    }

    pub fn command(&self, line: &[&str]) -> Command {
        self.program(env!("CARGO_BIN_EXE_esdb-rollout"), line)
    }

    /// Any program, in the user's directory and environment.
    pub fn program(&self, program: &str, line: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(line).current_dir(self.dir.path()).env_clear().stdin(Stdio::null());
        command.env("HOME", self.dir.path()).env("LD_PRELOAD", &*PRELOAD).env("NSS_WRAPPER_HOSTS", self.path("hosts"));
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("AWS_ENDPOINT_URL", self.ec2());
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        command.env("AWS_REGION", "eu-west-1");
        command
    }

    pub fn setup(&self, arguments: &[&str]) -> Outcome {
        let secure = ["--ca-file", "ca.pem", "--credentials-file", "admin.cred"];
        self.run(&[&["setup"], &secure[..if self.path("ca.pem").exists() { 4 } else { 0 }], arguments].concat())
    }

    /// Runs a command with `from` replaced by `to` in the configuration.
    pub fn run_with(&self, from: &str, to: &str, line: &[&str]) -> Outcome {
        assert!(self.written().contains(from), "{}", self.written());
        fs::write(self.path("changed.toml"), self.written().replace(from, to)).unwrap();
        self.run(&[line, &["--config", "changed.toml"]].concat())
    }

    /// Resizes every node with `apply`, and returns its output.
    #[track_caller]
    pub fn resize(&self) -> String {
        let (code, output) = self.run(&["apply", "--target-type", "m6i.xlarge", "--yes"]);
        let types = self.world.with(|world| [0, 1, 2, 3].map(|n| world.instance_type(n).to_owned()));
        assert!(code == 0 && types == ["m6i.xlarge"; 4], "{code}, {types:?}: {output}");
        output
    }
}

pub fn outcome(command: &mut Command) -> Outcome {
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
pub fn assert_outcome((code, output): Outcome, expected_code: i32, parts: &[&str]) {
    assert!(code == expected_code && parts.iter().all(|part| output.contains(part)), "{code}: {output}");
}
