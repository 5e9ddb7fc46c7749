"""Applies packaging/terraform/job to moto with real Terraform, and runs its state machine on a simulated cluster.

    target/python/bin/python tests/terraform/job.py [-k NAME]

tests/README.md lists the tools and settings. job_assumptions.py has what this test assumes of AWS.
"""

import json
import logging
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import unittest
import uuid
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import boto3
from job_assumptions import Aws, Fault, Json, Task
from moto.server import ThreadedMotoServer
from run import ACCOUNT, MOTO, NET, NODES, REGION, ROLLOUT, ROOT, TERRAFORM, TIMEOUT, accepts_connections

NAME = "esdb-rollout"
ALARM = 'eventstore "cpu"'
INITIAL, LARGER, LARGEST, SOLD_OUT = "m6i.large", "m6i.xlarge", "m6i.2xlarge", "m6i.4xlarge"
RESTART = {"strategy": "Ec2InstanceRestart"}
EC2 = f"http://{NET}.101:4566"
SEEDS = [f"{address}:2113" for address in NODES.values()]

AWS_SETTINGS = {
    "AWS_ENDPOINT_URL": f"http://{MOTO[0]}:{MOTO[1]}",
    "AWS_ACCESS_KEY_ID": "moto",
    "AWS_SECRET_ACCESS_KEY": "moto",
    "AWS_REGION": REGION,
    "AWS_DEFAULT_REGION": REGION,
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "AWS_EC2_METADATA_DISABLED": "true",
}

CONFIGURATION = f"""\
standing_worker = false

[store]
connection = "esdb://{",".join(SEEDS)}?tls=true"
ca_file = "env:CA"
credentials_file = "env:LOGIN"

[clusters.sim]
seeds = {json.dumps(SEEDS)}
ca_file = "env:CA"
credentials_file = "env:LOGIN"
allow_writes = true
aws = {{ region = "{REGION}", endpoint = "{EC2}" }}
"""


def resize(instance_type: str) -> Json:
    return {"targetInstanceType": instance_type}


def trigger(source: str, target: str, **more: str) -> Json:
    return {"request": json.dumps(resize(target)), "only_from": [source], **more}


class Module:
    """The module, applied to a moto server in this process."""

    def __init__(self, directory: Path) -> None:
        self.aws = Aws(ROLLOUT, AWS_SETTINGS, directory)
        self.path = shutil.copytree(ROOT / "packaging/terraform", directory / "terraform") / "job"
        ec2 = boto3.client("ec2")
        subnet = ec2.describe_subnets()["Subnets"][0]
        group = ec2.create_security_group(GroupName="job", Description="job", VpcId=subnet["VpcId"])

        # Each simulator has a new CA. As a secret, it changes without another apply.
        self.secrets = {name: self.aws.secrets.create_secret(Name=name)["ARN"] for name in ("CA", "LOGIN")}
        self.variables = {
            "image": "esdb-rollout:test",
            "subnet_ids": [subnet["SubnetId"]],
            "security_group_ids": [group["GroupId"]],
            "tag_value": "sim",
            "configuration": CONFIGURATION,
            "secrets": self.secrets,
            "schedules": {
                "friday": trigger(INITIAL, LARGER, expression="cron(0 18 ? * FRI *)", time_zone="Europe/Madrid"),
                "monday": trigger(LARGER, INITIAL, expression="cron(0 6 ? * MON *)"),
            },
            "alarms": {ALARM: {"request": json.dumps(RESTART)}, "memory": trigger(LARGER, LARGEST)},
        }

    def terraform(self, *arguments: str, code: int = 0, **variables: object) -> str:
        """Runs Terraform, with these variables instead of the usual ones."""
        (self.path / "terraform.tfvars.json").write_text(json.dumps(self.variables | variables))
        done = subprocess.run(
            [TERRAFORM, f"-chdir={self.path}", *arguments],
            env=os.environ | {"CHECKPOINT_DISABLE": "1", "TF_CLI_ARGS": "-no-color", "TF_INPUT": "0"},
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    def create(self, plugins: str | None) -> None:
        self.terraform("init", *([f"-plugin-dir={os.path.abspath(plugins)}"] if plugins else []))
        self.terraform("apply", "-auto-approve")
        self.arn = self.terraform("output", "-raw", "state_machine_arn")
        assert all(self.resources().values()), self.resources()

    def destroy(self) -> None:
        self.terraform("destroy", "-auto-approve")
        assert not any(self.resources().values()), self.resources()

    def resources(self) -> Json:
        clusters = self.aws.ecs.describe_clusters(clusters=[NAME])["clusters"]
        return {
            "state machines": self.aws.states.list_state_machines()["stateMachines"],
            "clusters": [cluster for cluster in clusters if cluster["status"] == "ACTIVE"],
            "roles": self.aws.iam.list_roles()["Roles"],
            "rules": self.aws.events.list_rules()["Rules"],
            "schedules": self.aws.scheduler.list_schedules()["Schedules"],
            "log groups": boto3.client("logs").describe_log_groups()["logGroups"],
        }


module: Module


def setUpModule() -> None:
    global module
    plugins = os.environ.get("ESDB_ROLLOUT_TERRAFORM_PLUGINS")
    # The caller's settings are dropped, so that no call can reach a real account.
    for name in [name for name in os.environ if name.startswith(("AWS_", "TF_VAR_", "ESDB_ROLLOUT_"))]:
        del os.environ[name]
    os.environ.update(AWS_SETTINGS)

    directory = Path(tempfile.mkdtemp(prefix="esdb-rollout-job-"))
    unittest.addModuleCleanup(shutil.rmtree, directory)

    assert not accepts_connections(MOTO), f"{MOTO} is in use; set ESDB_ROLLOUT_TEST_NET"
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    # moto logs an error whenever a Choice state tests for a field that is absent.
    logging.getLogger("moto.stepfunctions").setLevel(logging.CRITICAL)
    server = ThreadedMotoServer(*MOTO, verbose=False)
    server.start()
    unittest.addModuleCleanup(server.stop)

    module = Module(directory)
    module.create(plugins)


def tearDownModule() -> None:
    module.destroy()


class Judge(threading.Thread):
    """Polls the simulated EC2, independently of esdb-rollout, and counts how often each instance stops."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.ec2 = boto3.client("ec2", endpoint_url=EC2)
        self.down: set[str] = set()
        self.most_down = 0
        self.stops: Counter[str] = Counter()
        self.stopping = threading.Event()

    def instances(self) -> list[Json]:
        return [one for group in self.ec2.describe_instances()["Reservations"] for one in group["Instances"]]

    def run(self) -> None:
        while not self.stopping.wait(0.2):
            down = {one["InstanceId"] for one in self.instances() if one["State"]["Name"] != "running"}
            self.stops.update(down - self.down)
            self.most_down = max(self.most_down, len(down))
            self.down = down

    def finish(self) -> None:
        assert self.is_alive(), "the judge crashed"
        self.stopping.set()
        self.join()
        assert self.most_down <= 1, f"{self.most_down} voters were down together"


class JobTest(unittest.TestCase):
    """Gives each test a new cluster, with TLS and users."""

    maxDiff = None

    def setUp(self) -> None:
        self.aws = module.aws
        self.aws.reset()
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="esdb-rollout-job-")))
        self.config = self.dir / "sim.toml"
        self.earlier_executions = {execution["executionArn"] for execution in self.all_executions()}

        self.spawn(
            "sim",
            "--tls",
            f"--tls-folder={self.dir}",
            f"--write-config={self.config}",
            "--replicas=0",
            f"--base-ip={NODES['esdb-1']}",
            f"--ec2-ip={NET}.101",
            "--fault=capacity",
            f"--target-type={SOLD_OUT}",
        )
        self.wait_until(self.config.exists)
        self.rollout("init", "--worker-user=worker", f"--credentials-file={self.dir / 'sim-admin.cred'}")
        self.ca, self.login = ((self.dir / name).read_text() for name in ("sim-ca.pem", "sim-worker.cred"))
        self.aws.secrets.put_secret_value(SecretId=module.secrets["CA"], SecretString=self.ca)
        self.aws.secrets.put_secret_value(SecretId=module.secrets["LOGIN"], SecretString=self.login)
        self.password = self.login.strip().split(":", 1)[1]

        self.judge = Judge()
        self.judge.start()
        self.addCleanup(self.judge.finish)
        self.addCleanup(self.end_executions)

    def tearDown(self) -> None:
        self.assertNotIn(self.password, self.logs())

    def end_executions(self) -> None:
        """Keeps a failed test's executions from disturbing the next test."""
        self.aws.faults = [Fault(starts=False)] * 100
        for task in self.aws.tasks:
            if task.process:
                task.process.kill()
        self.wait_until(lambda: all(execution["status"] != "RUNNING" for execution in self.all_executions()))

    def spawn(self, *arguments: str) -> None:
        with open(self.dir / f"{arguments[0]}.log", "wb") as log:
            process = subprocess.Popen([ROLLOUT, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

    def rollout(self, *arguments: str) -> str:
        """Runs a command outside the job."""
        command = [ROLLOUT, f"--config={self.config}", *arguments]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def updates(self) -> list[Json]:
        """The cluster's updates, oldest first."""
        return [json.loads(line) for line in reversed(self.rollout("list", "--output=json").splitlines())]

    def logs(self) -> str:
        return "".join(f"\n$ {' '.join(task.arguments)}\n{task.log.read_text()}" for task in self.aws.tasks)

    def wait_until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not condition():
            if time.monotonic() > deadline:
                self.fail(f"timed out\n{self.logs()}")
            time.sleep(0.2)

    def all_executions(self) -> list[Json]:
        pages = self.aws.states.get_paginator("list_executions").paginate(stateMachineArn=module.arn)
        return list(pages.search("executions"))

    def executions(self) -> list[str]:
        """This test's executions, oldest first."""
        found = [execution["executionArn"] for execution in reversed(self.all_executions())]
        return [arn for arn in found if arn not in self.earlier_executions]

    def start(self, document: object) -> str:
        return self.aws.start_execution(module.arn, json.dumps(document))

    def status(self, execution: str) -> str:
        return self.aws.states.describe_execution(executionArn=execution)["status"]

    def expect(self, execution: str, outcome: str, tasks: int = 1) -> Json:
        """Waits for the execution to end with this status or error, after this many tasks."""
        self.wait_until(lambda: self.status(execution) != "RUNNING")
        ended = self.aws.states.describe_execution(executionArn=execution)
        found = (ended.get("error", ended["status"]), len(self.aws.tasks_of(execution)))
        self.assertEqual(found, (outcome, tasks), f"{ended.get('cause')}\n{self.logs()}")
        return ended

    def expect_success(self, execution: str, tasks: int = 1) -> str:
        """Returns the update's ID, as the program prints it."""
        return str(uuid.UUID(json.loads(self.expect(execution, "SUCCEEDED", tasks)["output"])["update"]))

    def task_with_node_down(self, execution: str) -> Task:
        self.wait_until(lambda: self.judge.down or self.status(execution) != "RUNNING")
        self.assertEqual(self.status(execution), "RUNNING", self.logs())
        return self.aws.tasks_of(execution)[-1]

    def assert_cluster(self, instance_type: str, stops: int) -> None:
        """Every instance runs with this type, and has stopped this often."""
        instances = self.judge.instances()
        found = [(one["InstanceType"], one["State"]["Name"], self.judge.stops[one["InstanceId"]]) for one in instances]
        self.assertEqual(found, [(instance_type, "running", stops)] * len(NODES), self.logs())

    def assert_updates(self, *states: str) -> None:
        self.assertEqual([update["state"] for update in self.updates()], list(states), self.logs())


class Deployment(JobTest):
    def test_a_second_plan_is_empty_and_the_state_has_no_password(self) -> None:
        # This reads everything again, now that the secret has the password.
        module.terraform("apply", "-auto-approve", "-refresh-only")
        module.terraform("plan", "-detailed-exitcode")
        state = (module.path / "terraform.tfstate").read_text()
        self.assertIn(module.secrets["LOGIN"], state)
        self.assertNotIn(self.password, state)

    def test_the_task_has_the_policy_of_a_worker_and_only_ecs_reads_its_secrets(self) -> None:
        definition = self.aws.ecs.describe_task_definition(taskDefinition=NAME)["taskDefinition"]
        policies = []
        for arn in (definition["taskRoleArn"], definition["executionRoleArn"]):
            role = self.aws.iam.get_role(RoleName=arn.split("/")[-1])["Role"]
            [trust] = role["AssumeRolePolicyDocument"]["Statement"]
            self.assertEqual(trust["Principal"], {"Service": "ecs-tasks.amazonaws.com"})
            [name] = self.aws.iam.list_role_policies(RoleName=role["RoleName"])["PolicyNames"]
            policies.append(self.aws.iam.get_role_policy(RoleName=role["RoleName"], PolicyName=name)["PolicyDocument"])

        self.assertEqual(policies[0], json.loads(self.rollout("policy", "--tag=Cluster=sim", f"--account={ACCOUNT}")))
        [reads] = (one for one in policies[1]["Statement"] if "secretsmanager:GetSecretValue" in one["Action"])
        self.assertCountEqual(reads["Resource"], module.secrets.values())

    def test_unsafe_variables_are_refused_with_their_fix(self) -> None:
        unguarded = {"request": json.dumps({"TargetInstanceType": LARGER})}
        for variables, fix in [
            ({"schedules": {"a": {"expression": "rate(7 days)", "request": json.dumps(resize(LARGER))}}}, "only_from"),
            ({"alarms": {"a": unguarded}}, "Add only_from"),
            ({"alarms": {"a": {"request": json.dumps(RESTART | {"notBefore": "2030"})}}}, "Remove notBefore"),
            ({"configuration": CONFIGURATION.replace("esdb://", "esdb://ops:changeit@")}, "into a secret"),
            ({"configuration": CONFIGURATION + "[clusters.other]\n"}, "one module for each cluster"),
            ({"secrets": {"LOGIN": "ops:changeit"}}, "give the ARN"),
            ({"files": {"LOGIN": "text"}}, "Rename one"),
            ({"files": {"REQUEST": "text"}}, "Use other names"),
        ]:
            with self.subTest(fix):
                error = module.terraform("plan", "-refresh=false", code=1, **variables)
                self.assertRegex(" ".join(error.split()), rf"(Invalid value|precondition failed).*{fix}")

    def test_a_repetition_uses_the_revision_that_was_applied_meanwhile(self) -> None:
        self.addCleanup(module.terraform, "apply", "-auto-approve")
        # The first revision cannot work any more. The second has the CA as a file, and no trigger.
        self.aws.secrets.put_secret_value(SecretId=module.secrets["CA"], SecretString="no certificate")
        changes = {"files": {"CA": self.ca}, "secrets": {"LOGIN": module.secrets["LOGIN"]}}
        self.aws.during_delay = lambda: module.terraform("apply", "-auto-approve", schedules={}, alarms={}, **changes)
        self.aws.faults = [Fault(starts=False)]
        self.expect(self.start({"recover": True}), "SUCCEEDED", tasks=2)


class Inputs(JobTest):
    def test_a_command_runs_once(self) -> None:
        self.expect(self.start({"command": ["doctor"]}), "SUCCEEDED")
        self.expect(self.start({"command": ["plan", "--target-type", "m6g.large"]}), "Refused")
        for fault in (Fault(starts=False), Fault(exit_code=1)):
            self.aws.faults = [fault]
            self.expect(self.start({"command": ["nodes"]}), "CommandFailed")

    def test_invalid_input_changes_nothing(self) -> None:
        for document, tasks in [
            ({"command": ["apply", "--yes", "--strategy=restart"]}, 0),
            ({"command": ["--config", "env:CONFIG", "apply", "--recover"]}, 0),
            ({"command": "doctor"}, 0),
            ({"command": []}, 0),
            ({"request": resize(LARGER), "onlyFrom": [INITIAL]}, 0),
            ({"request": resize(LARGER), "onlyfrom": LARGEST}, 1),
            (resize(LARGER) | {"onlyFrom": LARGEST}, 1),
            ({"recover": False}, 1),
            ({"update": 7}, 1),
        ]:
            with self.subTest(document):
                self.expect(self.start(document), "InvalidInput", tasks)
        # This is the input of an execution that is started without one.
        self.expect(self.start({}), "Refused")
        self.assert_updates()

    def test_an_update_is_paused_resumed_and_approved(self) -> None:
        # An ID that comes from an event has no hyphens, and must work as the error gives it.
        execution = self.start({"request": resize(LARGER) | {"gates": ["beforeLeader"]}, "event": "an event"})
        self.task_with_node_down(execution)
        self.expect(self.start({"command": ["pause"]}), "SUCCEEDED")
        [update] = re.findall(r"^Update (\w+):", self.expect(execution, "NeedsOperator")["cause"])

        self.expect(self.start({"update": update}), "NeedsOperator")
        self.assert_updates("paused")
        self.expect(self.start({"command": ["resume", update]}), "SUCCEEDED")
        self.expect(self.start({"update": update}), "NeedsOperator")

        status = self.start({"command": ["status"]})
        self.expect(status, "SUCCEEDED")
        [approval] = re.findall(r"esdb-rollout (approve .*)", self.aws.tasks_of(status)[0].log.read_text())
        self.expect(self.start({"command": approval.split()}), "SUCCEEDED")
        self.expect_success(self.start({"update": update}))
        self.assert_cluster(LARGER, stops=1)


class Failures(JobTest):
    def test_a_failed_launch_is_repeated(self) -> None:
        self.aws.faults = [Fault(error=("AmazonECS.Unknown", "Capacity is unavailable")), Fault(starts=False)]
        article = {"UpdateStrategy": "Ec2InstanceTypeUpdate", "TargetInstanceType": LARGER}
        update = self.expect_success(self.start(article), tasks=3)
        self.assertEqual([(one["update"], one["by"]) for one in self.updates()], [(update, NAME)])
        self.assert_cluster(LARGER, stops=1)

    def test_the_attempts_are_limited(self) -> None:
        self.aws.faults = [Fault(error=("States.TaskFailed", "not JSON"))] + [Fault(starts=False)] * 9
        ended = self.expect(self.start(resize(LARGER)), "AttemptsExhausted", tasks=6)
        arguments = self.aws.tasks[0].arguments
        self.assertIn(arguments[arguments.index("--id") + 1], ended["cause"])
        self.assertEqual(self.aws.delays, [15, 30, 60, 120, 240])
        self.assertEqual(len(self.executions()), 1, "a failure started a recovery")

    def test_a_killed_task_is_repeated(self) -> None:
        execution = self.start(resize(LARGER))
        self.task_with_node_down(execution).process.kill()
        self.expect_success(execution, tasks=2)
        self.assert_updates("completed")
        self.assert_cluster(LARGER, stops=1)

    def test_a_retired_task_is_repeated(self) -> None:
        execution = self.start(resize(LARGER))
        self.task_with_node_down(execution).stop()
        self.expect_success(execution, tasks=2)
        self.assert_updates("completed")
        self.assert_cluster(LARGER, stops=1)

    def test_a_restart_whose_exit_code_is_lost_is_not_redone(self) -> None:
        self.aws.faults = [Fault(exit_code=137)]
        self.expect_success(self.start(RESTART), tasks=2)
        self.assertEqual(self.aws.tasks[0].process.returncode, 0)
        self.assert_updates("completed")
        self.assert_cluster(INITIAL, stops=1)

    def test_a_sold_out_type_fails_once_even_if_its_exit_code_is_lost(self) -> None:
        self.aws.faults = [Fault(exit_code=137)]
        ended = self.expect(self.start(resize(SOLD_OUT)), "UpdateFailed", tasks=2)
        [update] = self.updates()
        self.assertIn(update["update"], ended["cause"])
        self.assertIn("InsufficientInstanceCapacity", self.logs())
        instances = {(one["InstanceType"], one["State"]["Name"]) for one in self.judge.instances()}
        self.assertEqual((instances, len(self.judge.stops)), ({(INITIAL, "running")}, 1))

    def test_the_outcome_depends_only_on_the_exit_code_of_our_container(self) -> None:
        completed = {"update": self.expect_success(self.start(RESTART | {"nodes": ["esdb-1"]}))}
        refused = {"request": resize(LARGEST), "onlyFrom": LARGER}
        names = {2: "InvalidInput", 4: "UpdateFailed", 5: "NodeDown", 6: "Cancelled", 7: "NeedsOperator", 8: "TimedOut"}
        agent = {"Name": "aws-guardduty-agent"}

        for self.aws.fails_on_exit_code in (True, False):
            # The other container is absent, was never pulled, succeeded, or has one of our codes.
            for self.aws.second_container in (None, agent, agent | {"ExitCode": 0}, agent | {"ExitCode": 5}):
                with self.subTest(fails=self.aws.fails_on_exit_code, second=self.aws.second_container):
                    self.expect(self.start(refused), "Refused")
                    self.aws.faults = [Fault(starts=False)] + [Fault(exit_code=code) for code in (1, 9, 130, 137)]
                    self.expect_success(self.start(completed), tasks=6)
                    for code, name in names.items():
                        self.aws.faults = [Fault(exit_code=code)]
                        self.assertIn(completed["update"], self.expect(self.start(completed), name)["cause"])
        self.assertEqual(sum(self.judge.stops.values()), 1)

    def test_a_refused_job_leaves_the_update_of_a_standing_worker_running(self) -> None:
        self.spawn("worker", f"--config={self.config}", "--name=standing")
        self.rollout("start", f"--target-type={LARGER}", "--gates=beforeLeader")
        self.wait_until(lambda: self.judge.down)

        # An equal request is refused too, because it has another ID.
        for request in (RESTART, resize(LARGER) | {"gates": ["beforeLeader"]}):
            self.expect(self.start(request), "Refused")
        self.assertEqual(len(self.executions()), 2, "a refusal started a recovery")

        self.wait_until(lambda: "--answers" in self.rollout("status"))
        [revision] = re.findall(r"--answers (\d+)", self.rollout("status"))
        self.rollout("approve", "--answers", revision)
        self.wait_until(lambda: self.updates()[0]["state"] not in ("waiting", "running"))
        self.assertNotIn("PauseRequested", self.rollout("history", "--output=json"))
        self.assert_updates("completed")
        self.assert_cluster(LARGER, stops=1)


class Stops(JobTest):
    def stop(self, execution: str) -> str:
        """Returns the execution that the stop starts."""
        before = self.executions()
        self.aws.states.stop_execution(executionArn=execution)
        [started] = set(self.executions()) - set(before)
        return started

    def test_a_stopped_execution_is_recovered_after_its_task_is_killed(self) -> None:
        execution = self.start(resize(LARGER))
        task = self.task_with_node_down(execution)
        # The task cannot bring its node back before the SIGKILL.
        task.process.send_signal(signal.SIGSTOP)
        task.stop_timeout = 1
        self.expect(self.stop(execution), "SUCCEEDED")
        self.expect(execution, "ABORTED")

        self.assertEqual(task.process.wait(), -signal.SIGKILL)
        self.assertEqual({one["State"]["Name"] for one in self.judge.instances()}, {"running"})
        self.assertEqual(len(self.judge.stops), 1)
        self.assert_updates("paused")

        self.expect_success(self.start({"update": self.updates()[0]["update"]}))
        self.assert_cluster(LARGER, stops=1)

    def test_a_stopped_execution_is_recovered_while_its_task_ends(self) -> None:
        execution = self.start(resize(LARGER))
        task = self.task_with_node_down(execution)
        self.expect(self.stop(execution), "SUCCEEDED")

        self.assertEqual(task.process.wait(TIMEOUT), 130)
        self.assertEqual({one["State"]["Name"] for one in self.judge.instances()}, {"running"})
        self.assertEqual(len(self.judge.stops), 1)
        self.assert_updates("paused")

    def test_a_stopped_command_or_recovery_starts_no_recovery(self) -> None:
        def stop_during_task(execution: str) -> str:
            self.wait_until(lambda: self.aws.tasks_of(execution))
            return self.stop(execution)

        self.expect(stop_during_task(self.start({"command": ["worker"]})), "SUCCEEDED", tasks=0)

        # No task starts, and each execution stays in its delay until the test ends.
        ended = threading.Event()
        self.addCleanup(ended.set)
        self.aws.during_delay = ended.wait
        self.aws.faults = [Fault(starts=False)] * 3
        self.expect(stop_during_task(self.start({"recover": True})), "SUCCEEDED", tasks=0)
        recovery = stop_during_task(self.start(RESTART))
        self.expect(stop_during_task(recovery), "SUCCEEDED", tasks=0)


class Triggers(JobTest):
    def test_a_duplicate_alarm_makes_one_update(self) -> None:
        self.aws.report_alarm(ALARM, "OK", "2027-01-08T09:00:00.000+0000")
        self.aws.report_alarm("another alarm", "ALARM", "2027-01-08T09:00:00.000+0000")
        self.assertEqual(self.executions(), [])

        # The event arrives twice at once, and again after the update.
        for deliveries in (2, 1):
            for _ in range(deliveries):
                self.aws.report_alarm(ALARM, "ALARM", "2027-01-08T10:00:00.000+0000")
            updates = {self.expect_success(execution) for execution in self.executions()}
        self.assertEqual(len(self.executions()), 3)
        self.assertEqual(updates, {update["update"] for update in self.updates()})
        self.assert_cluster(INITIAL, stops=1)

        self.aws.report_alarm(ALARM, "ALARM", "2027-01-08T11:00:00.000+0000")
        self.assertNotIn(self.expect_success(self.executions()[-1]), updates)
        self.assert_cluster(INITIAL, stops=2)

    def test_each_friday_resizes_once(self) -> None:
        first = self.expect_success(self.aws.run_schedule(NAME, "friday", "2027-01-08T17:00:00Z"))
        self.assert_cluster(LARGER, stops=1)
        self.expect_success(self.aws.run_schedule(NAME, "monday", "2027-01-11T06:00:00Z"))

        self.assertEqual(self.expect_success(self.aws.run_schedule(NAME, "friday", "2027-01-08T17:00:00Z")), first)
        self.assert_cluster(INITIAL, stops=2)

        self.assertNotEqual(self.expect_success(self.aws.run_schedule(NAME, "friday", "2027-01-15T17:00:00Z")), first)
        self.assert_cluster(LARGER, stops=3)
        self.assert_updates("completed", "completed", "completed")

    def test_monday_leaves_an_emergency_resize_alone(self) -> None:
        self.aws.report_alarm("memory", "ALARM", "2027-01-09T10:00:00.000+0000")
        self.expect(self.executions()[-1], "Refused")

        self.expect_success(self.start(resize(LARGEST)))
        ended = self.expect(self.aws.run_schedule(NAME, "monday", "2027-01-11T06:00:00Z"), "Refused")
        self.assertIn("--only-from", self.aws.tasks_of(ended["executionArn"])[0].log.read_text())
        self.assert_updates("completed")
        self.assert_cluster(LARGEST, stops=1)


if __name__ == "__main__":
    unittest.main(verbosity=2)
