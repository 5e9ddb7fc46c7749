"""What we assume of AWS where moto has no behaviour. job.py can be no more right than this file.

moto interprets the state machine. These patches run a process for each ECS task, and deliver the events of rules and
schedules. No IAM policy is evaluated, and a process has none of a container's limits.
"""

import json
import signal
import subprocess
import threading
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
from jsonpath_ng.ext import parse
from moto.core.config import default_user_config
from moto.core.responses import ActionResult
from moto.ecs.models import EC2ContainerServiceBackend
from moto.events.models import Rule
from moto.stepfunctions.parser.api import HistoryEventType
from moto.stepfunctions.parser.asl.component.common.error_name.error_name import ErrorName
from moto.stepfunctions.parser.asl.component.common.error_name.failure_event import FailureEvent, FailureEventException
from moto.stepfunctions.parser.asl.component.state.exec.state_task.service.state_task_service_ecs import (
    StateTaskServiceEcs,
)
from moto.stepfunctions.parser.asl.component.state.wait.wait_function.wait_function import WaitFunction
from moto.stepfunctions.parser.asl.eval.environment import Environment
from moto.stepfunctions.parser.backend.execution import BaseExecutionWorkerCommunication, Execution
from moto.stepfunctions.responses import StepFunctionResponse

Json = dict[str, Any]


@dataclass
class Fault:
    """What goes wrong with one task."""

    # The error and the cause with which the state fails, if ECS creates no task.
    error: tuple[str, str] | None = None
    # Whether the container starts.
    starts: bool = True
    # The exit code that ECS reports instead of the program's.
    exit_code: int | None = None


@dataclass
class Task:
    """One call of RunTask."""

    execution: str
    arguments: list[str]
    fault: Fault
    log: Path
    stop_timeout: float = 30
    process: subprocess.Popen[bytes] | None = None

    def stop(self) -> None:
        """Sends SIGTERM, and SIGKILL after the container's `stopTimeout`."""
        if self.process:
            self.process.send_signal(signal.SIGTERM)
            timer = threading.Timer(self.stop_timeout, self.process.kill)
            timer.daemon = True
            timer.start()

    def description(self, name: str) -> Json:
        """The container in the description of the stopped task. One that never started has no exit code."""
        if not self.process:
            return {"Name": name, "Reason": "CannotPullContainerError"}
        if self.fault.exit_code is not None:
            return {"Name": name, "ExitCode": self.fault.exit_code}
        code = self.process.returncode
        return {"Name": name, "ExitCode": code if code >= 0 else 128 - code}


def state_error(env: Environment, error: str, cause: str) -> Exception:
    details = {"taskFailedEventDetails": {"error": error, "cause": cause}}
    return FailureEventException(FailureEvent(env, ErrorName(error), HistoryEventType.TaskFailed, details))


class Aws:
    """Patches moto in this process. `environment` points boto3 and the program at that moto."""

    def __init__(self, program: str, environment: dict[str, str], logs: Path) -> None:
        self.program = program
        self.environment = environment
        self.logs = logs
        session = boto3.Session("moto", "moto", region_name=environment["AWS_REGION"])
        self.ecs, self.events, self.iam, self.scheduler, self.secrets, self.states = (
            session.client(service, endpoint_url=environment["AWS_ENDPOINT_URL"])
            for service in ("ecs", "events", "iam", "scheduler", "secretsmanager", "stepfunctions")
        )
        self.reset()
        self.patch()

    def reset(self) -> None:
        self.tasks: list[Task] = []
        # The faults of the next tasks, in order.
        self.faults: list[Fault] = []
        # AWS does not document whether `.sync` fails if a container exits with a code other than 0.
        self.fails_on_exit_code = True
        # A container that AWS adds to each task, as GuardDuty does.
        self.second_container: Json | None = None
        # The seconds that each Wait state asked for, and what the test does instead of waiting.
        self.delays: list[int] = []
        self.during_delay: Callable[[], object] = lambda: None

    def patch(self) -> None:
        default_user_config["stepfunctions"] = {"execute_state_machine": True}

        # Terraform calls these two.
        StepFunctionResponse.validate_state_machine_definition = lambda _: ActionResult({"result": "OK"})
        StepFunctionResponse.list_state_machine_versions = lambda _: ActionResult({"stateMachineVersions": []})
        # On Fargate, a container needs no memory limit of its own.
        EC2ContainerServiceBackend._calculate_task_resource_requirements = staticmethod(lambda _: {})

        StateTaskServiceEcs._eval_service_task = lambda state, env, normalised_parameters, **_: env.stack.append(
            self.run_task(state, env, normalised_parameters)
        )
        StateTaskServiceEcs._build_sync_resolver = lambda _, env, **__: self.task_result(env)
        WaitFunction._wait_interval = lambda _, env, wait_seconds: self.delay(wait_seconds)
        Rule.send_to_targets = lambda rule, event: self.deliver(rule, event)

        terminated, stop = BaseExecutionWorkerCommunication.terminated, Execution.stop

        def report_end(worker: BaseExecutionWorkerCommunication) -> None:
            terminated(worker)
            if worker.execution.status != "ABORTED":
                self.report_status(worker.execution, worker.execution.status)

        def stop_with_task(execution: Execution, **reason: object) -> None:
            stop(execution, **reason)
            for task in self.tasks_of(execution.exec_arn):
                task.stop()
            self.report_status(execution, "ABORTED")

        BaseExecutionWorkerCommunication.terminated = report_end
        Execution.stop = stop_with_task

    def tasks_of(self, execution: str) -> list[Task]:
        return [task for task in self.tasks if task.execution == execution]

    def delay(self, seconds: int) -> None:
        self.delays.append(seconds)
        self.during_delay()

    def run_task(self, state: StateTaskServiceEcs, env: Environment, parameters: Json) -> Json:
        # Step Functions capitalises the keys of ECS's requests and responses.
        state._to_boto_request(parameters, self.ecs.meta.service_model.operation_model("RunTask").input_shape)
        revision = self.ecs.run_task(**parameters)["tasks"][0]["taskDefinitionArn"]
        definition = self.ecs.describe_task_definition(taskDefinition=revision)["taskDefinition"]
        if definition["status"] != "ACTIVE":
            raise state_error(env, "ECS.InvalidParameterException", "TaskDefinition is inactive")

        [container] = definition["containerDefinitions"]
        [override] = parameters["overrides"]["containerOverrides"]
        if override["name"] != container["name"]:
            raise state_error(env, "ECS.InvalidParameterException", "Override for a container that is not in the task")

        task = Task(
            execution=env.states.context_object.context_object_data["Execution"]["Id"],
            arguments=override["command"],
            fault=self.faults.pop(0) if self.faults else Fault(),
            log=self.logs / f"task-{uuid.uuid4()}.log",
            stop_timeout=container.get("stopTimeout", 30),
        )
        variables = {entry["name"]: entry["value"] for entry in container["environment"] + override["environment"]}
        for secret in container.get("secrets", []):
            variables[secret["name"]] = self.secrets.get_secret_value(SecretId=secret["valueFrom"])["SecretString"]

        with open(task.log, "wb") as output:
            if task.fault.starts and not task.fault.error:
                task.process = subprocess.Popen(
                    [self.program, *task.arguments],
                    env=variables | self.environment,
                    cwd="/",
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                )
        self.tasks.append(task)
        if task.fault.error:
            raise state_error(env, *task.fault.error)
        return {"Log": str(task.log), "Name": container["name"]}

    def task_result(self, env: Environment) -> Callable[[], Json | None]:
        """Returns the function with which moto polls for the end of a task."""
        submitted = env.stack.pop()
        [task] = (task for task in self.tasks if str(task.log) == submitted["Log"])

        def poll() -> Json | None:
            if task.process and task.process.poll() is None:
                return None

            containers = [task.description(submitted["Name"])]
            if self.second_container:
                containers.insert(0, self.second_container)
            description = {"Containers": containers, "LastStatus": "STOPPED"}

            codes = [container.get("ExitCode") for container in containers]
            if None in codes or (self.fails_on_exit_code and any(codes)):
                raise state_error(env, "States.TaskFailed", json.dumps(description))
            return description

        return poll

    def start_execution(self, state_machine: str, text: str) -> str:
        # moto does not generate a name.
        started = self.states.start_execution(stateMachineArn=state_machine, name=str(uuid.uuid4()), input=text)
        return started["executionArn"]

    def put_event(self, source: str, detail_type: str, detail: Json) -> None:
        self.events.put_events(Entries=[{"Source": source, "DetailType": detail_type, "Detail": json.dumps(detail)}])

    def report_status(self, execution: Execution, status: str) -> None:
        detail = {
            "executionArn": execution.exec_arn,
            "stateMachineArn": execution.state_machine_arn,
            "status": status,
            "input": execution.execution_input,
        }
        self.put_event("aws.states", "Step Functions Execution Status Change", detail)

    def report_alarm(self, name: str, state: str, timestamp: str) -> None:
        detail = {"alarmName": name, "state": {"value": state, "timestamp": timestamp, "reason": 'It is "high"'}}
        self.put_event("aws.cloudwatch", "CloudWatch Alarm State Change", detail)

    def deliver(self, rule: Rule, event: Json) -> None:
        """Starts a rule's executions. The input transformer replaces text, and escapes nothing."""
        if not rule.event_pattern.matches_event(event):
            return
        for target in rule.targets:
            transformer = target.get("InputTransformer", {"InputTemplate": json.dumps(event), "InputPathsMap": {}})
            text = transformer["InputTemplate"]
            for name, path in transformer["InputPathsMap"].items():
                text = text.replace(f"<{name}>", parse(path).find(event)[0].value)
            self.start_execution(target["Arn"], text)

    def run_schedule(self, group: str, name: str, time: str) -> str:
        """Starts a schedule's execution. Scheduler replaces its placeholder in the stored text."""
        target = self.scheduler.get_schedule(GroupName=group, Name=name)["Target"]
        return self.start_execution(target["Arn"], target["Input"].replace("<aws.scheduler.scheduled-time>", time))
