"""Applies the examples in packaging/terraform with real Terraform, against moto and a simulated cluster.

    target/python/bin/python tests/terraform/run.py [TEST …]

tests/README.md lists the tools and settings. Every AWS call goes to a moto server that the test starts.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3

ROOT = Path(__file__).resolve().parents[2]
# The first three octets of the loopback addresses that moto and the nodes listen on.
NET = os.environ.get("ESDB_ROLLOUT_TEST_NET", "127.0.19")
MOTO = (f"{NET}.100", 5078)
NODES = {f"esdb-{n}": f"{NET}.{10 + n}" for n in (1, 2, 3)}
REGION = "eu-west-1"
# The account that moto reports.
ACCOUNT = "123456789012"
# The limit for any one wait, in seconds. It only keeps a broken test from hanging.
TIMEOUT = 900


def tool(setting: str, *candidates: str) -> str:
    """Finds the program that the environment variable `setting` names, or else the first candidate that exists."""
    names = [os.environ[setting]] if setting in os.environ else candidates
    found = next(filter(None, map(shutil.which, names)), None)
    if found is None:
        sys.exit(f"cannot find {' or '.join(names)}; install it, or set {setting} to its path")
    return os.path.abspath(found)


TERRAFORM = tool("ESDB_ROLLOUT_TERRAFORM", "terraform", "tofu")
ROLLOUT = tool("ESDB_ROLLOUT_BINARY", str(ROOT / "target/debug/esdb-rollout"), "esdb-rollout")


def accepts_connections(address: tuple[str, int]) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(address) == 0


class Judge(threading.Thread):
    """Polls EC2 and the nodes, independently of esdb-rollout, and records which voters are down at the same time."""

    def __init__(self, instances: Callable[[], dict[str, Any]]) -> None:
        super().__init__(daemon=True)
        self.instances = instances
        self.down: frozenset[str] = frozenset()
        self.outages: set[frozenset[str]] = set()
        self.stopping = threading.Event()
        self.stopped_cleanly = False

    def is_down(self, name: str) -> bool:
        """A node is down from the moment it refuses a connection until it is a leader or follower again."""
        try:
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with direct.open(f"http://{NODES[name]}:2113/info", timeout=1) as response:
                return name in self.down and json.load(response)["state"] not in ("leader", "follower")
        except OSError as error:
            # A timeout proves nothing on a busy machine.
            return name in self.down or isinstance(getattr(error, "reason", error), ConnectionError)

    def run(self) -> None:
        while not self.stopping.wait(0.25):
            stopped = {name for name, found in self.instances().items() if found["State"]["Name"] != "running"}
            self.down = frozenset(stopped | set(filter(self.is_down, NODES)))
            if self.down:
                self.outages.add(self.down)
        self.stopped_cleanly = True

    def finish(self) -> set[frozenset[str]]:
        """Returns each set of nodes that was down at the same time."""
        self.stopping.set()
        self.join()
        assert self.stopped_cleanly, "the judge crashed"
        return self.outages


class Examples(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        self.dir = Path(tempfile.mkdtemp(prefix="esdb-rollout-terraform-"))
        self.addCleanup(shutil.rmtree, self.dir)
        shutil.copytree(ROOT / "packaging/terraform", self.dir / "terraform")
        (self.dir / "bin").mkdir()
        (self.dir / "bin/esdb-rollout").symlink_to(ROLLOUT)
        endpoint = f"http://{MOTO[0]}:{MOTO[1]}"
        # The caller's AWS settings are dropped, so that no call can reach a real account.
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "TF_VAR_", "ESDB_ROLLOUT_"))} | {
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": "moto",
            "AWS_SECRET_ACCESS_KEY": "moto",
            "AWS_REGION": REGION,
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "AWS_EC2_METADATA_DISABLED": "true",
            "CHECKPOINT_DISABLE": "1",
            "TF_CLI_ARGS": "-no-color",
            "TF_INPUT": "0",
            "ESDB_ROLLOUT_CONFIG": str(self.dir / "sim.toml"),
            "PATH": f"{self.dir / 'bin'}{os.pathsep}{os.environ['PATH']}",
        }
        self.assertFalse(accepts_connections(MOTO), f"{endpoint} is in use; set ESDB_ROLLOUT_TEST_NET")
        self.spawn("moto", sys.executable, str(ROOT / "compose/ec2.py"), "-H", MOTO[0], "-p", str(MOTO[1]))
        self.wait_until("moto", lambda: accepts_connections(MOTO))
        session = boto3.Session(aws_access_key_id="moto", aws_secret_access_key="moto", region_name=REGION)
        self.ec2, self.groups, self.iam = (
            session.client(service, endpoint_url=endpoint) for service in ("ec2", "autoscaling", "iam")
        )
        vpc = self.ec2.create_vpc(CidrBlock=f"{NET}.0/24")["Vpc"]["VpcId"]
        self.subnet = self.ec2.create_subnet(VpcId=vpc, CidrBlock=f"{NET}.0/24")["Subnet"]["SubnetId"]
        images = self.ec2.describe_images(Filters=[{"Name": "architecture", "Values": ["x86_64"]}])["Images"]
        self.images = sorted(image["ImageId"] for image in images if not image.get("Platform"))
        self.variables: dict[str, Any] = {"cluster": "sim", "ami": self.images[0], "user_data": "#!/bin/sh\n"}
        # moto forgets the security groups of an instance that has a fixed address, so every plan would add them.
        self.variables["security_group_ids"] = None

    def spawn(self, log: str, *command: str) -> subprocess.Popen[bytes]:
        """Starts a process group, which is killed when the test ends."""
        with open(self.dir / f"{log}.log", "wb") as output:
            process = subprocess.Popen(
                command, env=self.env, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )

        def kill() -> None:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

        self.addCleanup(kill)
        return process

    def log(self, name: str) -> str:
        return (self.dir / f"{name}.log").read_text()

    def wait_until(self, log: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not condition():
            self.assertLess(time.monotonic(), deadline, f"timed out\n{self.log(log)}")
            time.sleep(0.2)

    def finish(self, process: subprocess.Popen[bytes], log: str, code: int = 0) -> str:
        self.assertEqual(process.wait(TIMEOUT), code, self.log(log))
        return self.log(log)

    def rollout(self, *arguments: str) -> str:
        return self.finish(self.spawn("rollout", ROLLOUT, *arguments), "rollout")

    def terraform(self, *arguments: str, **variables: Any) -> subprocess.Popen[bytes]:
        """Starts Terraform, after changing these variables for this and all later runs."""
        self.variables |= variables
        (self.module / "terraform.tfvars.json").write_text(json.dumps(self.variables))
        return self.spawn("terraform", TERRAFORM, f"-chdir={self.module}", *arguments)

    def apply(self, code: int = 0, **variables: Any) -> str:
        return self.finish(self.terraform("apply", "-auto-approve", **variables), "terraform", code)

    def assert_no_changes(self, **variables: Any) -> None:
        self.finish(self.terraform("plan", "-detailed-exitcode", **variables), "terraform")

    def create(self, module: str, **variables: Any) -> None:
        self.module = self.dir / "terraform" / module
        plugins = os.environ.get("ESDB_ROLLOUT_TERRAFORM_PLUGINS")
        options = [f"-plugin-dir={os.path.abspath(plugins)}"] if plugins else []
        self.finish(self.terraform("init", *options, **variables), "terraform")
        self.apply()
        if module.startswith("examples/"):
            policy = self.iam.get_role_policy(RoleName="esdb-rollout-sim", PolicyName="esdb-rollout")["PolicyDocument"]
            keys = [statement["Resource"] for statement in policy["Statement"] if "VolumeKeys" in statement["Sid"]]
            every_key = f"arn:aws:kms:{REGION}:{ACCOUNT}:key/*"
            self.assertEqual(keys, [[every_key]] * 2, "the worker cannot start an instance whose image has its own key")

    def instances(self) -> dict[str, Any]:
        found = [one for group in self.ec2.describe_instances()["Reservations"] for one in group["Instances"]]
        return {tag["Value"]: one for one in found for tag in one.get("Tags", []) if tag["Key"] == "Name"}

    def assert_types(self, instance_type: str) -> None:
        found = {name: (one["InstanceType"], one["State"]["Name"]) for name, one in self.instances().items()}
        self.assertEqual(found, dict.fromkeys(NODES, (instance_type, "running")))

    def start_cluster(self) -> Judge:
        """Creates the instances with Terraform, and starts their simulated nodes, a worker and the judge."""
        nodes = {name: {"subnet_id": self.subnet, "private_ip": ip} for name, ip in NODES.items()}
        self.create("examples/instances", nodes=nodes)
        options = ["--replicas=0", "--speed=2", f"--base-ip={NODES['esdb-1']}", "--ec2-endpoint"]
        config = self.env.pop("ESDB_ROLLOUT_CONFIG")
        self.spawn("sim", ROLLOUT, "sim", *options, self.env["AWS_ENDPOINT_URL"], "--write-config", config)
        self.env["ESDB_ROLLOUT_CONFIG"] = config
        self.wait_until("sim", lambda: Path(config).exists() and "[clusters.sim]" in Path(config).read_text())
        Path(config).write_text(Path(config).read_text().replace("[clusters.sim", "[clusters.eventstore-sim"))
        self.wait_until("sim", lambda: self.spawn("init", ROLLOUT, "init").wait() == 0)
        self.spawn("worker", ROLLOUT, "worker", "--name=w1")
        judge = Judge(self.instances)
        judge.start()
        self.addCleanup(judge.finish)
        return judge

    def test_a_new_type_is_applied_one_node_at_a_time(self) -> None:
        judge = self.start_cluster()
        ids = {name: one["InstanceId"] for name, one in self.instances().items()}

        # Without this prefix, `plan` would not know that Terraform manages an instance, and would give no warning.
        for one in self.instances().values():
            self.assertRegex(one["ClientToken"], "^terraform-", "the provider has changed its client tokens")

        self.apply(instance_type="m6i.xlarge")
        self.assert_types("m6i.xlarge")
        # No tag names Terraform, so it was recognised by the client token.
        self.assertIn("Terraform ignores the instance type", self.rollout("status", "--output", "json"))
        self.assert_no_changes()

        # Ctrl-C while a node is down.
        interrupted = self.terraform("apply", "-auto-approve", instance_type="m6i.2xlarge")
        self.wait_until("terraform", lambda: judge.down)
        os.killpg(interrupted.pid, signal.SIGINT)
        # The pause keeps the update unfinished until the next apply, however slowly Terraform starts.
        self.rollout("pause")
        self.finish(interrupted, "terraform", code=1)
        self.wait_until("worker", lambda: not judge.down)
        repeated = self.terraform("apply", "-auto-approve")
        self.wait_until("terraform", lambda: "already in progress" in self.log("terraform") or repeated.poll())
        self.rollout("resume")
        self.assertIn("already in progress", self.finish(repeated, "terraform"))
        self.assert_types("m6i.2xlarge")

        # A refused resize fails the apply and replaces no instance. Reverting the variable recovers.
        self.assertIn("architectureDiffers", self.apply(code=1, instance_type="m6g.large"))
        self.apply(instance_type="m6i.2xlarge")

        self.ec2.create_tags(Resources=[ids["esdb-1"]], Tags=[{"Key": "esdb-rollout:hold", "Value": "1"}])
        self.assert_no_changes(ami=self.images[1], user_data="#!/bin/bash\n")
        self.assertEqual({name: one["InstanceId"] for name, one in self.instances().items()}, ids)
        self.assertEqual(judge.finish(), {frozenset([name]) for name in NODES})

    def test_without_ignore_changes_the_judge_sees_the_quorum_lost(self) -> None:
        main = self.dir / "terraform/examples/instances/main.tf"
        main.write_text(main.read_text().replace("ignore_changes = [instance_type, ", "ignore_changes = ["))
        judge = self.start_cluster()
        applying = self.terraform("apply", "-auto-approve", instance_type="m6i.xlarge")
        self.wait_until("terraform", lambda: len(judge.down) > 1 or applying.poll() is not None)
        self.assertGreater(max(map(len, judge.finish()), default=0), 1, self.log("terraform"))

    def test_terraform_leaves_the_suspended_processes_of_a_group_alone(self) -> None:
        self.create("examples/auto-scaling-group", subnet_ids=[self.subnet])
        processes = ["HealthCheck", "ReplaceUnhealthy"]
        self.groups.suspend_processes(AutoScalingGroupName="eventstore-sim", ScalingProcesses=processes)
        self.assert_no_changes()

    def test_the_role_has_the_policy_that_the_program_prints(self) -> None:
        key = f"arn:aws:kms:{REGION}:{ACCOUNT}:key/1234abcd"
        boundary = f"arn:aws:iam::{ACCOUNT}:policy/boundary"
        self.variables = {"tag_value": "prod", "permissions_boundary": boundary}
        self.create("worker-role")
        role = self.iam.get_role(RoleName="esdb-rollout")["Role"]
        self.assertEqual(role["PermissionsBoundary"]["PermissionsBoundaryArn"], boundary)
        for alias in ("alias/db", f"arn:aws:kms:{REGION}:{ACCOUNT}:alias/db"):
            with self.subTest(alias):
                self.assertIn("not an alias", " ".join(self.apply(code=1, kms_key_arns=[key, alias]).split()))
        del self.variables["kms_key_arns"]
        everything = {"kms_key_arns": [key], "hold_capacity": True, "ssm": True}
        for groups, variables, options in [
            ("refuse", {}, []),
            ("read-only", {}, []),
            ("suspend", everything, ["--kms-key", key, "--hold-capacity", "--ssm"]),
        ]:
            with self.subTest(groups):
                self.apply(auto_scaling_groups=groups, **variables)
                (self.dir / "sim.toml").write_text(
                    f'[store]\nconnection = "esdb://{NET}.11:2113?tls=false"\n'
                    f'[clusters.prod]\nseeds = ["{NET}.11:2113"]\ntls = false\n'
                    f'auto_scaling_groups = "{groups}"\naws = {{ region = "{REGION}" }}\n'
                )
                command = [ROLLOUT, "policy", "--tag=Cluster=prod", f"--account={ACCOUNT}", *options]
                printed = subprocess.run(command, env=self.env, stdout=subprocess.PIPE, check=True).stdout
                created = self.iam.get_role_policy(RoleName="esdb-rollout", PolicyName="esdb-rollout")
                self.assertEqual(created["PolicyDocument"], json.loads(printed))


if __name__ == "__main__":
    unittest.main(verbosity=2)
