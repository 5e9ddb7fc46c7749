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
import sys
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
TOPIC = f"arn:aws:sns:{REGION}:{ACCOUNT}:on-call"
BOUNDARY = f"arn:aws:iam::{ACCOUNT}:policy/boundary"
NO_ROUTE = "ResourceInitializationError: unable to pull secrets or registry auth: {'dial tcp': i/o timeout}"
# The commit whose module must be upgradable.
RELEASE = "285868a2"
INITIAL, LARGER, LARGEST, SOLD_OUT = "m6i.large", "m6i.xlarge", "m6i.2xlarge", "m6i.4xlarge"
RESTART = {"strategy": "Ec2InstanceRestart"}
WAIVER = {"waive": ["infrastructureAsCode"], "why": "applies are held"}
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
aws_account = "{ACCOUNT}"
aws = {{ region = "{REGION}", endpoint = "{EC2}" }}
"""


def resize(instance_type: str) -> Json:
    return {"targetInstanceType": instance_type}


def trigger(source: str, target: str, **more: str) -> Json:
    return {"request": json.dumps(resize(target)), "only_from": [source], **more}


class Module:
    """A copy of the module with its own state, for the moto server in this process."""

    def __init__(self, aws: Aws, secrets: dict[str, str], directory: Path, plugins: str | None) -> None:
        self.aws = aws
        self.secrets = secrets
        self.plugins = plugins
        self.path = directory / "packaging/terraform/job"
        self.copy_source()

        self.subnet = aws.ec2.describe_subnets()["Subnets"][0]
        self.variables = {
            "image": "esdb-rollout:test",
            "subnet_ids": [self.subnet["SubnetId"]],
            "alarm_actions": [TOPIC],
            "tag_value": "sim",
            "configuration": CONFIGURATION,
            "secrets": self.secrets,
            "schedules": {
                "friday": trigger(INITIAL, LARGER, expression="cron(0 18 ? * FRI *)", time_zone="Europe/Madrid"),
                "monday": trigger(LARGER, INITIAL, expression="cron(0 6 ? * MON *)"),
            },
            "alarms": {
                ALARM: {"request": json.dumps(RESTART)},
                "memory": trigger(LARGER, LARGEST),
                "waiving": {"request": json.dumps(resize(LARGER) | WAIVER), "only_from": [INITIAL]},
            },
        }

    def copy_source(self) -> None:
        shutil.copytree(ROOT / "packaging/terraform", self.path.parent, dirs_exist_ok=True)

    def use_release(self) -> None:
        """Replaces the source with that of RELEASE, which needs the repository's history."""
        shutil.rmtree(self.path.parent)
        archive = subprocess.check_output(["git", "archive", RELEASE, "packaging/terraform"], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=self.path.parents[2], check=True)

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

    def init(self) -> None:
        self.terraform("init", *([f"-plugin-dir={os.path.abspath(self.plugins)}"] if self.plugins else []))

    def create(self) -> None:
        self.init()
        self.terraform("apply", "-auto-approve")
        self.arn = self.terraform("output", "-raw", "state_machine_arn")

    def destroy(self) -> None:
        self.terraform("destroy", "-auto-approve")

    def resources(self) -> Json:
        groups = self.aws.ec2.describe_security_groups(Filters=[{"Name": "group-name", "Values": [NAME]}])
        clusters = self.aws.ecs.describe_clusters(clusters=[NAME])["clusters"]
        return {
            "state machines": self.aws.states.list_state_machines()["stateMachines"],
            "clusters": [cluster for cluster in clusters if cluster["status"] == "ACTIVE"],
            "roles": self.aws.iam.list_roles()["Roles"],
            "rules": self.aws.events.list_rules()["Rules"],
            "schedules": self.aws.scheduler.list_schedules()["Schedules"],
            "log groups": self.aws.cloudwatch_logs.describe_log_groups()["logGroups"],
            "security groups": groups["SecurityGroups"],
            "alarms": self.aws.cloudwatch.describe_alarms(AlarmNamePrefix=NAME)["MetricAlarms"],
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

    aws = Aws(ROLLOUT, AWS_SETTINGS, directory)
    # Each simulator has a new CA. As a secret, it changes without another apply.
    secrets = {name: aws.secrets.create_secret(Name=name)["ARN"] for name in ("CA", "LOGIN")}
    module = Module(aws, secrets, directory, plugins)
    module.create()
    assert all(module.resources().values()), module.resources()


def tearDownModule() -> None:
    module.destroy()
    assert not any(module.resources().values()), module.resources()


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
    """Gives each test a new cluster, with TLS and users. As in the manual, nobody runs `init`."""

    maxDiff = None
    fault = "capacity"

    def setUp(self) -> None:
        self.module = module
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
            f"--fault={self.fault}",
            f"--target-type={SOLD_OUT}",
        )
        self.wait_until(self.config.exists)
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

    def another_module(self, **variables: object) -> Module:
        other = Module(self.aws, module.secrets, self.dir, module.plugins)
        other.variables |= variables
        return other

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
        pages = self.aws.states.get_paginator("list_executions").paginate(stateMachineArn=self.module.arn)
        return list(pages.search("executions"))

    def executions(self) -> list[str]:
        """This test's executions, oldest first."""
        found = [execution["executionArn"] for execution in reversed(self.all_executions())]
        return [arn for arn in found if arn not in self.earlier_executions]

    def start(self, document: object) -> str:
        return self.aws.start_execution(self.module.arn, json.dumps(document))

    def stop(self, execution: str) -> str:
        """Returns the execution that the stop starts."""
        before = self.executions()
        self.aws.states.stop_execution(executionArn=execution)
        [started] = set(self.executions()) - set(before)
        return started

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

    def log_filter(self) -> Json:
        [found] = self.aws.cloudwatch_logs.describe_metric_filters(logGroupName=f"/ecs/{NAME}")["metricFilters"]
        return found

    def alarming_lines(self) -> list[str]:
        """The lines of this test's tasks that the applied filter matches."""
        streams = [task.log_stream["logStreamName"] for task in self.aws.tasks]
        found = self.aws.cloudwatch_logs.filter_log_events(
            logGroupName=f"/ecs/{NAME}", logStreamNames=streams, filterPattern=self.log_filter()["filterPattern"]
        )
        return [event["message"] for event in found["events"]]


class Deployment(JobTest):
    def security_groups_of_tasks(self) -> list[str]:
        definition = json.loads(self.aws.states.describe_state_machine(stateMachineArn=self.module.arn)["definition"])
        network = definition["States"]["RunTask"]["Parameters"]["NetworkConfiguration"]
        return network["AwsvpcConfiguration"]["SecurityGroups"]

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
        keys = [one["Resource"] for one in policies[0]["Statement"] if "VolumeKeys" in one["Sid"]]
        self.assertEqual(keys, [[f"arn:aws:kms:{REGION}:{ACCOUNT}:key/*"]] * 2)
        [reads] = (one for one in policies[1]["Statement"] if "secretsmanager:GetSecretValue" in one["Action"])
        self.assertCountEqual(reads["Resource"], module.secrets.values())

    def test_unsafe_variables_are_refused_with_their_fix(self) -> None:
        unguarded = {"request": json.dumps({"TargetInstanceType": LARGER})}
        weekly = {"expression": "cron(0 6 ? * MON *)", "request": json.dumps(RESTART)}
        for variables, fix in [
            ({"schedules": {"a": weekly | unguarded}}, "Add only_from"),
            ({"schedules": {"a": weekly | {"timezone": "Europe/Madrid"}}}, "no key other than expression, time_zone"),
            ({"schedules": {"a": weekly | {"enabled": False}}}, "To disable a schedule"),
            ({"schedules": [weekly]}, "Expected a map"),
            ({"schedules": {"a": weekly | {"expression": "rate(30 days)"}}}, r"as cron\("),
            ({"schedules": {"a": {"expression": weekly["expression"]}}}, "request as a JSON object"),
            ({"schedules": {"a": weekly | {"only_from": INITIAL}}}, "only_from as a list"),
            ({"alarms": {"a": {"request": json.dumps(RESTART), "enabled": False}}}, "no key other than request"),
            ({"alarms": {"a": {"request": json.dumps(RESTART | {"waive": ["fence"]})}}}, "Add why"),
            ({"security_group_ids": []}, "Omit the variable"),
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

    def test_only_a_ca_may_be_stored_as_plain_text(self) -> None:
        plain = {"CA": self.ca, "UNUSED": "text"}
        for name, more in [
            ("LOGIN", ""),
            ("SLACK", "[[notify]]\n'slack_url_file'='env:SLACK'\n"),
            ("KEY", '[[notify]]\npagerduty_key_file = """env:KEY"""\n'),
            ("ESDB_ROLLOUT_STORE_PASSWORD", ""),
        ]:
            with self.subTest(name):
                variables = {"configuration": CONFIGURATION + more, "files": plain | {name: self.login}, "secrets": {}}
                error = module.terraform("plan", "-refresh=false", code=1, **variables)
                self.assertRegex(" ".join(error.split()), "precondition failed.*into `secrets`")
                self.assertNotIn(self.password, error)

        # Only a # outside a string begins a comment.
        channel = 'notify = [{ webhook = "https://example.com/#a", secret_file = "env:UNUSED" }]\n'
        variables = {"files": plain, "secrets": {"LOGIN": module.secrets["LOGIN"]}}
        module.terraform("plan", "-refresh=false", configuration=f"# {channel}{CONFIGURATION}", **variables)
        error = module.terraform("plan", "-refresh=false", code=1, configuration=channel + CONFIGURATION, **variables)
        self.assertIn("into `secrets`", " ".join(error.split()))

    def test_a_key_cannot_be_given_by_its_alias(self) -> None:
        key, alias = (f"arn:aws:kms:{REGION}:{ACCOUNT}:{name}" for name in ("key/1234abcd", "alias/db"))
        module.terraform("plan", "-refresh=false", kms_key_arns=[key], secret_kms_key_arns=[key])
        for variable in ("kms_key_arns", "secret_kms_key_arns"):
            with self.subTest(variable):
                error = module.terraform("plan", "-refresh=false", code=1, **{variable: [key, alias]})
                self.assertRegex(" ".join(error.split()), "Invalid value.*not an alias")

    def test_the_alarm_actions_must_be_chosen(self) -> None:
        other = self.another_module()
        other.init()
        other.terraform("plan", alarm_actions=[])
        del other.variables["alarm_actions"]
        self.assertIn("No value for required variable", other.terraform("plan", code=1))

    def test_both_alarms_notify_only_of_a_problem(self) -> None:
        failed, node_down = sorted(module.resources()["alarms"], key=lambda alarm: alarm["AlarmName"])
        for alarm in (failed, node_down):
            self.assertEqual(alarm["AlarmActions"], [TOPIC])
            self.assertFalse(alarm.get("OKActions") or alarm.get("InsufficientDataActions"))
            rule = [alarm[key] for key in ("Statistic", "ComparisonOperator", "Threshold", "TreatMissingData")]
            self.assertEqual(rule, ["Sum", "GreaterThanThreshold", 0, "notBreaching"])

        self.assertEqual((failed["Namespace"], failed["MetricName"]), ("AWS/States", "ExecutionsFailed"))
        self.assertEqual(failed["Dimensions"], [{"Name": "StateMachineArn", "Value": module.arn}])
        [metric] = self.log_filter()["metricTransformations"]
        self.assertEqual(node_down["Namespace"], metric["metricNamespace"])
        self.assertEqual(node_down["MetricName"], metric["metricName"])

    def test_the_task_has_a_security_group_that_lets_it_out(self) -> None:
        [group] = module.resources()["security groups"]
        self.assertEqual(module.terraform("output", "-raw", "security_group_id"), group["GroupId"])
        self.assertEqual(self.security_groups_of_tasks(), [group["GroupId"]])
        self.assertEqual((group["VpcId"], group["IpPermissions"]), (module.subnet["VpcId"], []))
        rules = group["IpPermissionsEgress"]
        outbound = [(rule["IpProtocol"], to["CidrIp"]) for rule in rules for to in rule["IpRanges"]]
        self.assertEqual(outbound, [("-1", "0.0.0.0/0")])

    def test_a_second_module_takes_nothing_from_the_first(self) -> None:
        other = self.another_module()
        other.init()
        self.assertIn("EntityAlreadyExists", other.terraform("apply", "-auto-approve", code=1))
        created = [line for line in other.terraform("state", "list").splitlines() if line.startswith("aws_")]
        self.assertEqual(created, [])

        other.variables |= {"name": "second", "permissions_boundary": BOUNDARY}
        self.addCleanup(other.destroy)
        other.terraform("apply", "-auto-approve")
        module.terraform("plan", "-detailed-exitcode")
        self.expect(self.start({"recover": True}), "SUCCEEDED")

        # Each role of the second module has its boundary.
        names = [role["RoleName"] for role in module.resources()["roles"] if role["RoleName"].startswith("second")]
        roles = [self.aws.iam.get_role(RoleName=name)["Role"] for name in names]
        self.assertEqual([role["PermissionsBoundary"]["PermissionsBoundaryArn"] for role in roles], [BOUNDARY] * 4)

    def test_the_released_module_is_upgraded_during_an_execution(self) -> None:
        group = self.aws.ec2.create_security_group(GroupName="own", Description="own", VpcId=module.subnet["VpcId"])
        old = self.another_module(name="released", image="esdb-rollout:old", security_group_ids=[group["GroupId"]])
        del old.variables["alarm_actions"]
        old.use_release()
        self.addCleanup(old.destroy)
        old.create()
        self.module = old
        self.addCleanup(setattr, self, "module", module)
        self.addCleanup(self.end_executions)

        def identity() -> list[object]:
            machine = self.aws.states.describe_state_machine(stateMachineArn=old.arn)
            days = ("friday", "monday")
            schedules = [self.aws.scheduler.get_schedule(GroupName="released", Name=day) for day in days]
            fields = ("CreationDate", "ScheduleExpression", "ScheduleExpressionTimezone", "State", "Target")
            return [machine["creationDate"], *(schedule[field] for schedule in schedules for field in fields)]

        def upgrade() -> None:
            old.copy_source()
            old.variables |= {"image": "esdb-rollout:new", "alarm_actions": []}
            old.terraform("apply", "-auto-approve")

        # The task dies while its node is down, and the upgrade comes before the next one.
        before = identity()
        self.aws.during_delay = upgrade
        execution = self.aws.run_schedule("released", "friday", "2027-01-08T17:00:00Z")
        self.task_with_node_down(execution).process.kill()
        update = self.expect_success(execution, tasks=2)
        self.assertEqual([task.image for task in self.aws.tasks], ["esdb-rollout:old", "esdb-rollout:new"])
        self.assert_cluster(LARGER, stops=1)

        self.assertEqual(identity(), before)
        self.assertEqual(self.security_groups_of_tasks(), [group["GroupId"]])
        old.terraform("plan", "-detailed-exitcode")
        # The new definition derives the same ID from an event.
        again = self.aws.run_schedule("released", "friday", "2027-01-08T17:00:00Z")
        self.assertEqual(self.expect_success(again), update)
        self.expect(self.start({"update": update, "dryRun": True}), "InvalidInput", tasks=0)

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

    def test_only_the_listed_commands_run(self) -> None:
        listed = "plan start doctor notify nodes status watch list history report pause resume approve retry cancel"
        for name in [*listed.split(), "rollback", "freeze", "thaw"]:
            with self.subTest(name):
                self.expect(self.start({"command": [name, "--help"]}), "SUCCEEDED")
        self.expect(self.start({"command": ["init"]}), "SUCCEEDED")

        for command in [
            ["setup", SEEDS[0], "--credentials-file", "env:LOGIN"],
            ["init", "--credentials-file", "env:LOGIN"],
            ["--store", f"esdb://{SEEDS[0]}", "status"],
            ["worker", "--help"],
            ["grant", "--help"],
            [7],
        ]:
            with self.subTest(command):
                ended = self.expect(self.start({"command": command}), "InvalidInput", tasks=0)
                self.assertIn("starts with one of plan, start", ended["cause"])

    def test_a_further_key_starts_nothing(self) -> None:
        guarded = {"request": resize(LARGER), "onlyFrom": INITIAL}
        for document in [
            guarded | {"nodes": ["esdb-1"]},
            guarded | {"gates": []},
            guarded | {"dryRun": None},
            guarded | {"event": 7},
            guarded | {"": ""},
            guarded | {"event": "an event", "nodes": ["esdb-1"]},
            {"nodes": ["esdb-1"], "request": resize(LARGER), "event": "an event"},
            {"command": ["doctor"], "request": resize(LARGER)},
            {"update": str(uuid.uuid4()), "recover": True},
            {"recover": True, "cluster": "other"},
        ]:
            with self.subTest(document):
                ended = self.expect(self.start(document), "InvalidInput", tasks=0)
                self.assertIn("has a key other than", ended["cause"])

        # The order of the keys does not matter, and neither do the commas in their values.
        request = resize(LARGER) | {"nodes": ["esdb-1"], "why": "a, b"}
        self.expect_success(self.start({"onlyFrom": f"{LARGEST},{INITIAL}", "request": request}))
        self.assertEqual(sum(self.judge.stops.values()), 1)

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


class Script(JobTest):
    def run_script(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        # The AWS CLI is installed next to this Python.
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        command = [module.path / "run.sh", *arguments]
        return subprocess.run(command, env=os.environ | {"PATH": path}, capture_output=True, text=True, timeout=TIMEOUT)

    def test_the_steps_of_the_manual_need_no_init(self) -> None:
        doctor = self.run_script(module.arn, json.dumps({"command": ["doctor"]}))
        self.assertEqual(doctor.returncode, 0, doctor.stdout + doctor.stderr)
        self.assertEqual(doctor.stdout.splitlines()[-2:], ["All checks passed.", "SUCCEEDED {}"])

        restart = self.run_script(module.arn, json.dumps(RESTART | {"nodes": ["esdb-1"]}))
        self.assertEqual(restart.returncode, 0, restart.stdout + restart.stderr)
        *output, result = restart.stdout.splitlines()
        self.assertEqual(output, [line for line in self.aws.tasks[-1].log.read_text().splitlines() if line])
        self.assertEqual(json.loads(result.removeprefix("SUCCEEDED ")), {"update": self.updates()[0]["update"]})
        self.assertEqual(self.alarming_lines(), [])

    def test_a_task_without_output_is_explained(self) -> None:
        self.aws.faults = [Fault(starts=False, stopped_reason=NO_ROUTE)]
        done = self.run_script(module.arn, json.dumps({"command": ["doctor"]}))
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertRegex(done.stdout, rf"^FAILED CommandFailed: .*{re.escape(NO_ROUTE)}\n$")

    def test_invalid_arguments_start_nothing(self) -> None:
        for arguments, code in [([module.arn], 2), (["{}", module.arn], 2), ([f"{module.arn}-absent", "{}"], 1)]:
            done = self.run_script(*arguments)
            self.assertEqual((done.returncode, done.stdout), (code, ""), done.stderr)
        self.assertEqual(self.executions(), [])


class NodeThatCannotStart(JobTest):
    fault = "kms"

    def test_the_log_filter_matches_while_the_execution_keeps_running(self) -> None:
        execution = self.start(resize(LARGER))
        self.task_with_node_down(execution)
        self.wait_until(lambda: self.alarming_lines() or self.status(execution) != "RUNNING")
        [line] = self.alarming_lines()
        self.assertRegex(line, r"needs attention, but apply keeps running because esdb-\d is out of service")
        self.assertEqual((self.status(execution), len(self.judge.down)), ("RUNNING", 1))


class Failures(JobTest):
    def test_the_error_has_the_reason_of_the_last_task(self) -> None:
        denied = Fault(error=("ECS.AccessDeniedException", "not authorized to perform: iam:PassRole"))
        no_route = Fault(starts=False, stopped_reason=NO_ROUTE)
        for earlier, last, ending in [
            (denied, no_route, NO_ROUTE),
            (no_route, denied, ": ".join(denied.error)),
            (no_route, Fault(starts=False), f"log group /ecs/{NAME}."),
        ]:
            self.aws.faults = [earlier] * 5 + [last]
            cause = self.expect(self.start(RESTART), "AttemptsExhausted", tasks=6)["cause"]
            self.assertTrue(cause.endswith(ending), cause)

        for self.aws.fails_on_exit_code in (True, False):
            self.aws.faults = [Fault(exit_code=137, stopped_reason="Task stopped by user")]
            cause = self.expect(self.start({"command": ["nodes"]}), "CommandFailed")["cause"]
            self.assertTrue(cause.endswith("Task stopped by user"), cause)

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

    def test_a_stopped_execution_leaves_its_scheduled_update_until_that_is_cancelled(self) -> None:
        execution = self.start(resize(LARGER) | {"notBefore": "2100-01-01T00:00:00Z"})
        self.wait_until(lambda: "2100" in self.logs() and self.updates())
        self.expect(self.stop(execution), "SUCCEEDED")
        self.assert_updates("scheduled")

        update = self.updates()[0]["update"]
        self.expect(self.start({"command": ["cancel", update]}), "SUCCEEDED")
        self.expect(self.start({"update": update}), "Cancelled")
        self.expect_success(self.start(RESTART | {"nodes": ["esdb-1"]}))

    def test_a_stopped_command_or_recovery_starts_no_recovery(self) -> None:
        def stop_during_task(execution: str) -> str:
            self.wait_until(lambda: self.aws.tasks_of(execution))
            return self.stop(execution)

        # With no worker, this command waits.
        command = ["start", "--strategy=restart", "--wait"]
        self.expect(stop_during_task(self.start({"command": command})), "SUCCEEDED", tasks=0)

        # No task starts, and each execution stays in its delay until the test ends.
        ended = threading.Event()
        self.addCleanup(ended.set)
        self.aws.during_delay = ended.wait
        self.aws.faults = [Fault(starts=False)] * 3
        self.expect(stop_during_task(self.start({"recover": True})), "SUCCEEDED", tasks=0)
        recovery = stop_during_task(self.start(RESTART))
        self.expect(stop_during_task(recovery), "SUCCEEDED", tasks=0)


class Triggers(JobTest):
    def set_alarm(self, name: str, state: str) -> None:
        self.aws.cloudwatch.set_alarm_state(AlarmName=name, StateValue=state, StateReason="the test")

    def fire(self, name: str, is_composite: bool = False) -> str:
        """Creates the alarm in the state ALARM, and returns its execution."""
        metric = {"Namespace": "AWS/EC2", "MetricName": "CPUUtilization", "Statistic": "Average", "Period": 60}
        rule = {"EvaluationPeriods": 1, "ComparisonOperator": "GreaterThanThreshold", "Threshold": 80}
        self.aws.cloudwatch.put_metric_alarm(AlarmName=name, **metric, **rule)
        self.addCleanup(self.aws.cloudwatch.delete_alarms, AlarmNames=[name])
        if is_composite:
            self.aws.make_composite(name)
        self.set_alarm(name, "ALARM")
        self.aws.report_alarm(name, "ALARM", "2027-01-11T06:05:00.000+0000")
        return self.executions()[-1]

    def test_an_alarm_during_another_update_runs_afterwards(self) -> None:
        friday = self.aws.run_schedule(NAME, "friday", "2027-01-08T17:00:00Z")
        self.task_with_node_down(friday)
        self.aws.during_delay = lambda: self.wait_until(lambda: self.status(friday) != "RUNNING")

        self.expect_success(self.fire("memory"), tasks=2)
        self.assertIn("sim is busy", self.logs())
        self.assertEqual(self.aws.delays, [300])
        self.assert_updates("completed", "completed")
        self.assert_cluster(LARGEST, stops=2)
        self.assertEqual(self.alarming_lines(), [])

        policy = self.aws.iam.get_role_policy(RoleName=f"{NAME}-state-machine", PolicyName="run-task")["PolicyDocument"]
        needed = {"Effect": "Allow", "Action": ["cloudwatch:DescribeAlarms"], "Resource": ["*"]}
        self.assertIn(needed, policy["Statement"])

    def test_a_refused_alarm_is_repeated_for_two_hours(self) -> None:
        # The cluster does not have the type of `only_from`. A failed launch does not count as a repetition.
        self.aws.faults = [Fault(), Fault(starts=False)]
        self.expect(self.fire("memory"), "Refused", tasks=26)
        self.assertEqual(self.aws.delays, [300, 15] + [300] * 23)
        self.assert_updates()

    def test_a_refused_composite_alarm_is_repeated_until_it_has_cleared(self) -> None:
        self.expect(self.start({"command": ["freeze", "--until=1h", "--why=the test"]}), "SUCCEEDED")

        def clear_during_second_delay() -> None:
            if len(self.aws.delays) == 2:
                self.set_alarm(ALARM, "OK")
                self.rollout("thaw")

        self.aws.during_delay = clear_during_second_delay
        self.expect(self.fire(ALARM, is_composite=True), "Refused", tasks=2)
        self.assert_updates()

    def test_a_refused_alarm_that_cannot_be_read_is_not_repeated(self) -> None:
        self.aws.may_read = False
        self.assertIn("DescribeAlarms failed with", self.expect(self.fire("memory"), "Refused")["cause"])

    def test_a_stopped_alarm_is_recovered_unless_it_is_known_to_be_waiting(self) -> None:
        ended = threading.Event()
        self.addCleanup(ended.set)
        self.aws.during_delay = ended.wait

        def stop_during_delay(*faults: Fault) -> str:
            self.aws.faults = list(faults)
            self.aws.delays.clear()
            execution = self.fire("memory")
            self.wait_until(lambda: self.aws.delays)
            return self.stop(execution)

        self.expect(stop_during_delay(), "SUCCEEDED", tasks=0)
        # A task that has died may have left a node down.
        self.expect(stop_during_delay(Fault(exit_code=137)), "SUCCEEDED")
        self.assertIn("--recover", self.aws.tasks[-1].arguments)
        self.aws.may_read = False
        self.expect(stop_during_delay(), "SUCCEEDED")
        self.assertIn("--recover", self.aws.tasks[-1].arguments)

        policy = self.aws.iam.get_role_policy(RoleName=f"{NAME}-state-machine", PolicyName="run-task")["PolicyDocument"]
        [reads] = (one for one in policy["Statement"] if one["Action"] == ["states:GetExecutionHistory"])
        self.assertEqual(reads["Resource"], [f"{self.executions()[0].rpartition(':')[0]}:*"])

    def test_a_trigger_can_waive_a_check(self) -> None:
        instances = [one["InstanceId"] for one in self.judge.instances()]
        self.judge.ec2.create_tags(Resources=instances, Tags=[{"Key": "ManagedBy", "Value": "Terraform"}])
        self.expect(self.start(resize(LARGER)), "Refused")
        self.assertIn("infrastructureAsCode", self.logs())

        self.expect_success(self.fire("waiving"))
        self.assertIn("CheckWaived", self.rollout("history", "--output=json"))
        self.assert_cluster(LARGER, stops=1)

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
        self.assertEqual(self.aws.delays, [300], "only an alarm's request is repeated")
        self.assertIn("--only-from", self.aws.tasks_of(ended["executionArn"])[0].log.read_text())
        self.assert_updates("completed")
        self.assert_cluster(LARGEST, stops=1)


if __name__ == "__main__":
    unittest.main(verbosity=2)
