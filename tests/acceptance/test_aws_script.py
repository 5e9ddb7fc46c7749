"""Runs aws.sh with real Terraform against moto, and checks that it leaves nothing there, however it ends.

    target/python/bin/python tests/acceptance/test_aws_script.py [-k NAME]

Every AWS call goes to a moto server that the test starts.
"""

import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3

ROOT = Path(__file__).resolve().parents[2]
MOTO = (os.environ.get("ESDB_ROLLOUT_TEST_NET", "127.0.18") + ".100", 5000)
# The limit for any one wait, in seconds, which may include a build.
TIMEOUT = 3600
PROMPTING_HELPER = """#!/bin/sh
read -r code </dev/tty || exit 1
echo '{"Version": 1, "AccessKeyId": "moto", "SecretAccessKey": "moto"}'
"""


def moto_listens() -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(MOTO) == 0


class AwsScript(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.log = self.dir / "output"
        self.log.touch()
        endpoint = f"http://{MOTO[0]}:{MOTO[1]}"
        # The caller's AWS settings are dropped, so that no call can reach a real account.
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": "moto",
            "AWS_SECRET_ACCESS_KEY": "moto",
            "AWS_REGION": "us-east-1",
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "AWS_EC2_METADATA_DISABLED": "true",
            "CHECKPOINT_DISABLE": "1",
            "TMPDIR": str(self.dir),
            "XDG_STATE_HOME": str(self.dir / "state"),
        }

        self.assertFalse(moto_listens(), f"{endpoint} is in use; set ESDB_ROLLOUT_TEST_NET")
        command = [sys.executable, "-B", ROOT / "tests/acceptance/refusing_ec2.py", "-H", MOTO[0], "-p", str(MOTO[1])]
        self.process = self.enterContext(subprocess.Popen(command, env=self.env, stderr=subprocess.DEVNULL))
        self.addCleanup(self.process.kill)
        self.wait_until(moto_listens)

        session = boto3.Session(aws_access_key_id="moto", aws_secret_access_key="moto", region_name="us-east-1")
        self.ec2 = session.client("ec2", endpoint_url=endpoint)
        image = self.ec2.describe_images()["Images"][0]["ImageId"]
        self.ec2.run_instances(ImageId=image, InstanceType="t3.micro", MinCount=1, MaxCount=1)
        self.before = self.inventory()

    def instances(self, *filters: dict[str, Any]) -> list[Any]:
        groups = self.ec2.describe_instances(Filters=filters)["Reservations"]
        return [one for group in groups for one in group["Instances"] if one["State"]["Name"] != "terminated"]

    def ours(self) -> list[Any]:
        return self.instances({"Name": "tag:Project", "Values": ["esdb-rollout-acceptance"]})

    def inventory(self) -> dict[str, Any]:
        return {
            "instances": self.instances(),
            "VPCs": self.ec2.describe_vpcs()["Vpcs"],
            "subnets": self.ec2.describe_subnets()["Subnets"],
            "volumes": self.ec2.describe_volumes()["Volumes"],
            "gateways": self.ec2.describe_internet_gateways()["InternetGateways"],
        }

    def start(self, answer: str = "yes", launcher: tuple[str, ...] = ()) -> None:
        with self.log.open("wb") as log:
            script = ROOT / "tests/acceptance/aws.sh"
            options = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log, "start_new_session": True}
            self.process = self.enterContext(subprocess.Popen([*launcher, script], env=self.env, **options))
        self.addCleanup(self.process.terminate)
        self.process.stdin.write(f"{answer}\n".encode())
        self.process.stdin.close()

    def wait_until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not condition():
            self.assertTrue(self.process.poll() is None and time.monotonic() < deadline, self.log.read_text())
            time.sleep(0.2)

    def wait_for(self, text: str) -> None:
        self.wait_until(lambda: text in self.log.read_text())

    def press_ctrl_c(self) -> None:
        os.killpg(self.process.pid, signal.SIGINT)

    def finish(self, code: int) -> str:
        found = self.process.wait(TIMEOUT)
        self.assertEqual(found, code, self.log.read_text())
        session = subprocess.run(["pgrep", "-a", "-r", "D,R,S,T", "-s", str(self.process.pid)], capture_output=True)
        self.assertEqual(session.stdout, b"", "processes outlive the script")
        return self.log.read_text()

    def finish_and_leave_nothing(self, code: int) -> str:
        output = self.finish(code)
        self.assertEqual(self.inventory(), self.before, output)
        self.assertEqual(list(self.dir.glob("state/esdb-rollout/*")), [])
        return output

    def kept(self, name: str) -> str:
        directory = re.search(r"The logs and histories are in (.*)\.", self.log.read_text())[1]
        return next(Path(directory).rglob(name)).read_text()

    def test_a_whole_run_passes(self) -> None:
        self.start()
        output = self.finish_and_leave_nothing(0)
        self.assertIn("AWS account: 123456789012", output)
        result = output[output.index("Acceptance test PASSED") :]
        self.assertRegex(result, r"plan warns .*modifyDenied \(IncorrectInstanceState\)")
        self.assertRegex(result, r"resize codes .*InsufficientInstanceCapacity")
        self.assertRegex(result, r"refused calls .*InsufficientInstanceCapacity")
        self.assertRegex(result, r"\n  skipped .*\n$", "the result comes last")
        self.assertIn("UpdateCompleted", self.kept("rollback.jsonl"))
        self.assertNotRegex(result, r"123456789012|\bi-[0-9a-f]|\d+\.\d+\.\d+\.\d+")
        print(result)

    def test_nothing_is_created_without_consent(self) -> None:
        self.start(answer="y")
        output = self.finish_and_leave_nothing(1)
        self.assertNotIn("Creating", output)
        self.assertRegex(output, r"6 vCPUs .*L-1216C47A(?s:.*)Duration: .* minutes")

    def test_a_credential_helper_can_prompt_only_before_the_question(self) -> None:
        helper = self.dir / "helper"
        helper.write_text(PROMPTING_HELPER)
        helper.chmod(0o700)
        config = self.dir / "config"
        config.write_text(f"[default]\ncredential_process = {helper}\n")
        self.env["AWS_CONFIG_FILE"] = str(config)
        del self.env["AWS_ACCESS_KEY_ID"], self.env["AWS_SECRET_ACCESS_KEY"]

        keyboard, terminal = map(self.enterContext, (os.fdopen(end, "wb", 0) for end in os.openpty()))
        keyboard.write(b"123456\n" * 10)
        # A session leader that opens a terminal makes it its controlling terminal.
        self.start(launcher=("bash", "-c", f'exec 3<>{os.ttyname(terminal.fileno())} && exec "$0"'))

        output = self.finish(1)
        self.assertIn("AWS account: 123456789012", output)
        self.assertRegex(output, r"MAY STILL EXIST.* destroy\n$")
        self.assertEqual(self.inventory(), self.before)

    def test_ctrl_c_while_terraform_creates(self) -> None:
        self.start()
        self.wait_until(self.ours)
        self.press_ctrl_c()
        self.finish_and_leave_nothing(130)

    def test_ctrl_c_during_the_resize_and_again_during_the_removal(self) -> None:
        self.start()
        self.wait_for("worker acceptance-2 has the update")
        self.press_ctrl_c()
        self.wait_for("Destroying")
        time.sleep(2)
        self.press_ctrl_c()
        self.finish_and_leave_nothing(130)

    def test_a_second_stopped_voter_fails_the_test(self) -> None:
        self.start()
        self.wait_for("killing the worker")
        down = re.search(r"(node \d) is down", self.log.read_text())[1]
        second = dict(re.findall(r"(node \d) is \S+, on (\S+)", self.log.read_text()))
        del second[down]
        name, instance = second.popitem()
        self.ec2.stop_instances(InstanceIds=[instance])

        output = self.finish_and_leave_nothing(1)
        self.assertRegex(output, r"FAILED in the resize: node \d and node \d were out together")
        self.assertRegex(output, rf"{name} \(.*\) is DOWN")
        self.assertRegex(output, rf"aws ec2 start-instances .*{instance}")
        self.assertIn("UpdatePlanned", self.kept("resize.jsonl"))

    def test_the_state_survives_a_failed_removal(self) -> None:
        self.start()
        self.wait_for("waiting for the nodes")
        protected = self.ours()[0]["InstanceId"]
        self.ec2.modify_instance_attribute(InstanceId=protected, DisableApiTermination={"Value": True})
        self.press_ctrl_c()
        output = self.finish(1)
        self.assertIn("OperationNotPermitted", output)
        self.assertNotIn("Terraform will perform", output)
        command = re.search(r"MAY STILL EXIST.* run: (.*)", output)[1]

        self.ec2.modify_instance_attribute(InstanceId=protected, DisableApiTermination={"Value": False})
        other_region = self.env | {"AWS_REGION": "eu-west-1"}
        subprocess.run(["bash", "-c", command], env=other_region, input=b"yes\n", stdout=subprocess.PIPE, check=True)
        self.assertEqual(self.inventory(), self.before)


if __name__ == "__main__":
    unittest.main(verbosity=2)
