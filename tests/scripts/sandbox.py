"""A node in a temporary directory, on which the scripts of `packaging/upkeep/` run as the worker runs them.

PATH holds only the stand-ins and a list of file utilities, so a script cannot reach this machine's systemd, apt or AWS.
"""

import atexit
import fcntl
import functools
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
SCRIPTS = HERE.parents[1] / "packaging/upkeep"
UPDATE = "0198c0de-0000-7000-8000-000000000001"
CERTIFICATE = "CertificateFile: /etc/eventstore/node.crt\nCertificatePrivateKeyFile: /etc/eventstore/node.key\n"
CONFIG = f"# production\nDb: /data/db\n{CERTIFICATE}ClusterSize: 3\n"

STAND_INS = """apt-get apt-mark boot chown curl date dpkg dpkg-query findmnt getent groupadd id journalctl
    maintainer-script may-read mv run-job-unit runuser shutdown sleep sync systemctl timeout useradd usermod""".split()
UTILITIES = """awk bash cat chmod cmp cp diff dirname dpkg-deb dpkg-split env find flock fold grep install ln mkdir
    mktemp openssl perl readlink realpath rm sed seq setsid sh sort stat tail tar tee touch tr truncate wc""".split()

# Holds the programs, the packages and every node.
BASE = Path(tempfile.mkdtemp(prefix="esdb-rollout-scripts-")).resolve()
atexit.register(shutil.rmtree, BASE)


def write(path: Path, text: str, mode: int = 0o644) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def build_package(name: str, version: str) -> None:
    """Builds a package with the paths that the vendor documents."""
    tree = BASE / "trees" / f"{name}_{version}"
    control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: test\nDescription: test\n more\n"
    write(tree / "DEBIAN/control", control + ("Depends: libserver (>= 1)\n" if name == "kurrentdb" else ""))
    (tree / "DEBIAN").chmod(0o755)
    if name != "libserver":
        unit, program, user = ("eventstore", "eventstored", "eventstore")
        if name == "kurrentdb":
            unit, program, user = ("kurrentdb", "kurrentd", "kurrent")
        server = f'#!/bin/sh\nPYTHON={sys.executable} exec sh {HERE}/server.sh {version} {unit} "$@"'
        write(tree / f"usr/share/{unit}/{program}", server, 0o755)
        write(tree / f"usr/share/{unit}/metricsconfig.json", '{ "ExpectedScrapeIntervalSeconds": 15 }\n')
        write(tree / f"usr/share/{unit}/logconfig.json", json.dumps({"Logging": {"LogLevel": {unit: "Debug"}}}))
        # EventStoreDB's maintainer scripts create this link instead.
        if name == "kurrentdb":
            (tree / "usr/bin").mkdir()
            (tree / "usr/bin" / program).symlink_to(f"../share/{unit}/{program}")
        service = f"[Service]\nUser={user}\nExecStart=/usr/bin/{program}\nRestart=on-failure\nRestartSec=10\n"
        write(tree / f"lib/systemd/system/{unit}.service", service)
        write(tree / f"etc/{unit}/{unit}.conf", f"# sample of {version}\n")
        write(tree / "DEBIAN/conffiles", f"/etc/{unit}/{unit}.conf\n")
        for script in ("preinst", "postinst", "prerm", "postrm"):
            write(tree / "DEBIAN" / script, f'#!/bin/sh\nexec maintainer-script {unit} {version} "$1"\n', 0o755)
    line = ["dpkg-deb", "-Znone", "--build", str(tree), f"{BASE}/{tree.name}.deb"]
    subprocess.run(line, check=True, capture_output=True)


def issue_certificate(directory: Path, usages: str) -> None:
    """Writes node.crt and node.key."""
    line = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=node -keyout node.key -out node.crt".split()
    line += ["-addext", "keyUsage=digitalSignature,keyAgreement", "-addext", f"extendedKeyUsage={usages}"]
    subprocess.run(line, cwd=directory, check=True, capture_output=True)


def set_up() -> None:
    write(BASE / "bin/aws", f'#!/bin/sh\nexec {sys.executable} -IS {HERE}/aws.py "$@"\n', 0o755)
    for name in STAND_INS:
        (BASE / "bin" / name).symlink_to(HERE / "node.sh")
    for name in UTILITIES:
        (BASE / "bin" / name).symlink_to(shutil.which(name, path="/usr/bin:/bin") or sys.exit(f"{name} is missing"))
    for name, versions in {
        "libserver": ["1", "2"],
        "eventstore-oss": ["20.10.4", "23.10.5", "23.10.8"],
        "eventstore-commercial": ["23.10.5"],
        "eventstoredb-ee": ["24.10.13", "24.10.14"],
        "kurrentdb": ["25.1.4", "26.0.2", "26.0.3", "26.1.0", "26.1.1", "26.2.0-rc.1", "26.2.0", "26.2.1"],
    }.items():
        for version in versions:
            build_package(name, version)


@dataclass
class Result:
    succeeded: bool
    output: str
    # Whether the script signalled that no restart is pending, or that it had no effect.
    signalled: bool
    # Whether it signalled the former, which also covers earlier attempts.
    covers_earlier_attempts: bool

    @property
    def last_line(self) -> str:
        """The line that `status` shows."""
        return self.output.strip().splitlines()[-1]


class Node:
    def __init__(self) -> None:
        self.sandbox = Path(tempfile.mkdtemp(dir=BASE))
        self.root = self.sandbox / "root"
        self.runs = 0
        self.after_boot: Callable[[], object] = lambda: None
        self.environment = {
            "PATH": f"{BASE}/bin",
            "PACKAGES": str(BASE),
            "SANDBOX": str(self.sandbox),
            "TMPDIR": str(self.sandbox),
            "DPKG_ROOT": str(self.root),
        }

    @staticmethod
    def running(package: str = "eventstoredb-ee_24.10.13") -> "Node":
        """Returns a healthy node with this package."""
        return template(package).copy()

    def copy(self) -> "Node":
        node = Node()
        shutil.copytree(self.sandbox, node.sandbox, symlinks=True, dirs_exist_ok=True)
        return node

    def call(self, *line: str) -> str:
        """Runs a program on the node."""
        environment = self.environment | {"ON_NODE": "1"}
        ran = subprocess.run(line, env=environment, capture_output=True, text=True, cwd=self.sandbox)
        assert ran.returncode == 0, ran
        return ran.stdout

    def run(
        self, script: str, *options: str, run_id: str = "", env: dict[str, str] | None = None, **arguments: str
    ) -> Result:
        """Runs a script as the worker does, then lets the node finish its job, or its reboot."""
        self.runs += 1
        signal = self.sandbox / "no-restart"
        signal.unlink(missing_ok=True)
        no_effect = self.sandbox / "no-effect"
        no_effect.unlink(missing_ok=True)
        variables = {f"ARGUMENT_{name.upper()}": value for name, value in arguments.items()} | {
            "RUN_ID": run_id or f"run-{self.runs}",
            "CLUSTER": "prod",
            "UPDATE": UPDATE,
            "INSTANCE": "i-0123456789abcdef0",
            "ADDRESS": "10.0.1.11:2113",
            "TIMEOUT_SECONDS": "7200",
            "NO_RESTART_FILE": str(signal),
            "NO_EFFECT_FILE": str(no_effect),
        }
        environment = self.environment | {f"ESDB_ROLLOUT_{name}": value for name, value in variables.items()}
        environment |= {"TERMINATE_AT": str(int(self.read("clock")) + 7200)} | (env or {})
        ran = subprocess.run(
            [SCRIPTS / script, *options], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        if (self.sandbox / "reboot").exists():
            self.call("flock", "systemd.lock", "boot")
            self.after_boot()
        self.call("run-job-unit")
        opened = [[int(part) for part in version.partition("-")[0].split(".")] for version in self.opened()]
        assert opened == sorted(opened), f"an older server opened the database after a newer one: {opened}"
        assert not self.read("violations"), self.read("violations") + self.read("journal")
        return Result(ran.returncode == 0, ran.stdout, signal.exists() or no_effect.exists(), signal.exists())

    def read(self, file: str) -> str:
        path = self.sandbox / file
        return path.read_text() if path.exists() else ""

    def steps(self) -> list[str]:
        return self.read("steps").splitlines()

    def opened(self) -> list[str]:
        """The version of each server process that has opened the database."""
        return self.read("opened").split()

    def serving(self) -> str | None:
        """The version of the healthy server that runs now, and that a reboot would start."""
        running = list((self.sandbox / "running").iterdir())
        if len(running) != 1 or not running[0].read_text().endswith(" 1000000 follower\n"):
            return None
        unit = running[0].name
        is_blocked = any("Condition" in file.read_text() for file in self.root.glob(f"etc/*/*/{unit}.service.d/*"))
        return self.opened()[-1] if (self.sandbox / "enabled" / unit).exists() and not is_blocked else None

    def packages(self) -> list[str]:
        """dpkg's records of the server packages that have more than configuration files left."""
        lines = self.call("dpkg-query", "--show", "--showformat", "${Package} ${Version} ${Status}\n").splitlines()
        return [line for line in lines if not line.endswith("config-files") and not line.startswith("libserver")]

    def config(self, unit: str = "eventstore") -> Path:
        return self.root / f"etc/{unit}/{unit}.conf"

    def aws(self, **changes: object) -> dict[str, Any]:
        """Changes and returns the state of the AWS stand-in."""
        state: dict[str, Any] = json.loads(self.read("aws.json") or "{}") | changes
        write(self.sandbox / "aws.json", json.dumps(state))
        return state

    def fail(self, *patterns: str) -> None:
        """Makes the steps that match these patterns fail, and no others."""
        write(self.sandbox / "fail", "\n".join(patterns))

    def kill_at(self, step: int, mode: str) -> None:
        write(self.sandbox / "kill", f"{step} {mode}\n")

    @contextmanager
    def dpkg_locked(self) -> Iterator[None]:
        with open(self.root / "var/lib/dpkg/lock-frontend", "w") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            yield


@functools.cache
def template(package: str) -> Node:
    node = Node()
    for directory in ("loaded", "running", "enabled", "root/usr/lib", "root/etc/systemd/system", "root/var/lib/dpkg"):
        (node.sandbox / directory).mkdir(parents=True)
    write(node.root / "usr/bin/other", "")
    (node.root / "lib").symlink_to("usr/lib")
    unit, owner = ("kurrentdb", "902 902") if package.startswith("kurrentdb") else ("eventstore", "901 901")
    write(node.sandbox / "clock", "1000000\n")
    write(node.sandbox / "owners", f"/data {owner}\n/data/db {owner}\n/etc/eventstore/node.key {owner}\n")
    write(node.root / "data/db/writer.chk", "")
    (node.root / "etc/eventstore").mkdir(parents=True)
    issue_certificate(node.root / "etc/eventstore", "serverAuth,clientAuth")
    write(node.config(unit), CONFIG, 0o640)
    node.call("dpkg", "--force-confold", "--install", f"{BASE}/libserver_1.deb", f"{BASE}/{package}.deb")
    node.call("systemctl", "enable", unit)
    write(node.sandbox / "steps", "")
    node.aws(commands={}, calls=[], denied={}, states=[], ping="Online", delivery_delay=0, loses_response=False)
    return node


set_up()
