"""What we assume of AWS where moto has no behaviour. job.py can be no more right than this file.

moto interprets the state machine. These patches run a process for each ECS task, and deliver the events of rules and
schedules. No IAM policy is evaluated, and a process has none of a container's limits.

The module also relies on this behaviour, for which moto needs no patch, or which no test can show:

- States.JsonMerge keeps the keys of both objects, and prefers the second one's values. States.StringSplit cuts at each
  delimiter. https://docs.aws.amazon.com/step-functions/latest/dg/intrinsic-functions.html
- A running execution keeps its definition. API reference of Step Functions, UpdateStateMachine.
- The metric ExecutionsFailed is in the namespace AWS/States, with the dimension StateMachineArn.
  https://github.com/awsdocs/aws-step-functions-developer-guide, doc_source/procedure-cw-metrics.md
- A filter pattern in double quotes matches each log event that contains the phrase.
  https://docs.aws.amazon.com/AmazonCloudWatch/latest/logs/FilterAndPatternSyntax.html
- An alarm's actions run when it enters ALARM from another state. API reference of CloudWatch, PutMetricAlarm.
- A composite alarm is described only with a permission for every resource. API reference of CloudWatch, DescribeAlarms.
- A rate schedule without a start date invokes its target at once.
  https://docs.aws.amazon.com/scheduler/latest/UserGuide/schedule-types.html
- PutRule, PutMetricAlarm and PutMetricFilter overwrite what has the same name, as their API references say. Terraform
  also takes over an ECS cluster. https://github.com/hashicorp/terraform-provider-aws/issues/44817
- Terraform removes a new security group's default rule for outbound traffic.
  https://github.com/hashicorp/terraform-provider-aws, website/docs/r/security_group.html.markdown

The API references are those in botocore's service models.
"""

import json
import signal
import subprocess
import threading
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import cbor2
from botocore.exceptions import ClientError
from jsonpath_ng.ext import parse
from moto.cloudwatch.models import cloudwatch_backends
from moto.cloudwatch.responses import CloudWatchResponse
from moto.core.config import default_user_config
from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.core.responses import ActionResult
from moto.ecs.models import EC2ContainerServiceBackend
from moto.events.models import Rule
from moto.logs.responses import LogsResponse
from moto.moto_server.werkzeug_app import DomainDispatcherApplication
from moto.stepfunctions.parser.api import HistoryEventType
from moto.stepfunctions.parser.asl.component.common.error_name.error_name import ErrorName
from moto.stepfunctions.parser.asl.component.common.error_name.failure_event import FailureEvent, FailureEventException
from moto.stepfunctions.parser.asl.component.state.exec.state_task.service.state_task_service_aws_sdk import (
    StateTaskServiceAwsSdk,
)
from moto.stepfunctions.parser.asl.component.state.exec.state_task.service.state_task_service_ecs import (
    StateTaskServiceEcs,
)
from moto.stepfunctions.parser.asl.component.state.wait.wait_function.wait_function import WaitFunction
from moto.stepfunctions.parser.asl.eval.environment import Environment
from moto.stepfunctions.parser.asl.eval.program_state import ProgramStopped
from moto.stepfunctions.parser.asl.utils import json_path
from moto.stepfunctions.parser.backend.execution import BaseExecutionWorkerCommunication, Execution
from moto.stepfunctions.parser.models import StepFunctionsParserBackend
from moto.stepfunctions.responses import StepFunctionResponse
from werkzeug.wrappers import Request, Response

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
    # The task's `stoppedReason`, which is optional. API reference of ECS, Task.
    stopped_reason: str | None = None


@dataclass
class Task:
    """One call of RunTask."""

    execution: str
    arn: str
    image: str
    arguments: list[str]
    fault: Fault
    log: Path
    # The names of its log group and its stream, and the number of lines that have been sent there.
    log_stream: dict[str, str]
    sent_lines: int = 0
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


def patch_cbor() -> None:
    """Terraform calls CloudWatch with the protocol rpc-v2-cbor, which moto lacks. This converts it to and from JSON."""
    dispatch = DomainDispatcherApplication.__call__

    def tag_timestamps(fields: Json) -> Json:
        return {key: cbor2.CBORTag(1, value) if key.endswith("Timestamp") else value for key, value in fields.items()}

    def convert(server: DomainDispatcherApplication, environ: Json, start_response: Callable[..., object]) -> object:
        request = Request(environ)
        if request.headers.get("smithy-protocol") != "rpc-v2-cbor":
            return dispatch(server, environ, start_response)

        _, _, service, _, operation = request.path.split("/")
        as_json = Request.from_values(
            base_url=request.host_url,
            method="POST",
            headers={"Authorization": request.headers["Authorization"], "X-Amz-Target": f"{service}.{operation}"},
            content_type="application/x-amz-json-1.0",
            data=json.dumps(cbor2.loads(request.get_data())),
        )
        result = Response.from_app(server, as_json.environ)
        body = cbor2.dumps(json.loads(result.get_data() or "{}", object_hook=tag_timestamps))
        response = Response(body, result.status, {"smithy-protocol": "rpc-v2-cbor"}, content_type="application/cbor")
        return response(environ, start_response)

    DomainDispatcherApplication.__call__ = convert


def patch_execution_names() -> None:
    """An execution without a name gets a UUID. API reference of Step Functions, StartExecution."""
    start = StepFunctionsParserBackend.start_execution
    StepFunctionsParserBackend.start_execution = lambda backend, arn, name, text: start(
        backend, arn, name or str(uuid.uuid4()), text
    )


def patch_execution_history() -> None:
    """`reverseOrder` and `maxResults` select the latest events, and a stop is recorded as ExecutionAborted.

    API reference of Step Functions, GetExecutionHistory and HistoryEvent.
    """
    read = StepFunctionResponse.get_execution_history

    def get_execution_history(request: StepFunctionResponse) -> ActionResult:
        events = list(read(request).result["events"])
        execution = request.stepfunction_backend.describe_execution(request._get_param("executionArn"))
        # moto records it only once the current state has returned.
        is_stopped = isinstance(execution.exec_worker.env.program_state(), ProgramStopped)
        if is_stopped and events[-1]["type"] != "ExecutionAborted":
            events.append({"id": len(events) + 1, "type": "ExecutionAborted", "timestamp": events[-1]["timestamp"]})
        if request._get_param("reverseOrder"):
            events.reverse()
        return ActionResult({"events": events[: request._get_param("maxResults")]})

    StepFunctionResponse.get_execution_history = get_execution_history


def patch_describe_alarms() -> None:
    """Every filter applies, and the default type is MetricAlarm. API reference of CloudWatch, DescribeAlarms."""
    describe = CloudWatchResponse.describe_alarms

    def describe_alarms(request: CloudWatchResponse) -> ActionResult:
        found = describe(request).result
        state = request._get_param("StateValue")
        result = {"MetricAlarms": [], "CompositeAlarms": []}
        for kind in request._get_param("AlarmTypes") or ["MetricAlarm"]:
            result[f"{kind}s"] = [alarm for alarm in found.get(f"{kind}s", []) if state in (None, alarm.state_value)]
        return ActionResult(result)

    CloudWatchResponse.describe_alarms = describe_alarms


def patch_filter_log_events() -> None:
    """`logStreamNamePrefix` selects the streams. API reference of CloudWatch Logs, FilterLogEvents."""
    search = LogsResponse.filter_log_events

    def filter_log_events(request: LogsResponse) -> str:
        prefix = request._get_param("logStreamNamePrefix") or ""
        found = json.loads(search(request))
        found["events"] = [event for event in found["events"] if event["logStreamName"].startswith(prefix)]
        return json.dumps(found)

    LogsResponse.filter_log_events = filter_log_events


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
        self.cloudwatch, self.cloudwatch_logs, self.ec2 = (
            session.client(service, endpoint_url=environment["AWS_ENDPOINT_URL"])
            for service in ("cloudwatch", "logs", "ec2")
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
        # Whether the state machine may call DescribeAlarms and GetExecutionHistory.
        self.may_read = True

    def patch(self) -> None:
        default_user_config["stepfunctions"] = {"execute_state_machine": True}

        # Terraform calls these two.
        StepFunctionResponse.validate_state_machine_definition = lambda _: ActionResult({"result": "OK"})
        StepFunctionResponse.list_state_machine_versions = lambda _: ActionResult({"stateMachineVersions": []})
        # On Fargate, a container needs no memory limit of its own.
        EC2ContainerServiceBackend._calculate_task_resource_requirements = staticmethod(lambda _: {})

        # A path without a filter gives one value, whereas moto gives a list for a path such as $.a[0].b.
        # https://github.com/awsdocs/aws-step-functions-developer-guide, doc_source/amazon-states-language-paths.md
        json_path._is_singleton_array_access = lambda path: "?" not in path

        StateTaskServiceEcs._eval_service_task = lambda state, env, normalised_parameters, **_: env.stack.append(
            self.run_task(state, env, normalised_parameters)
        )
        StateTaskServiceEcs._build_sync_resolver = lambda _, env, **__: self.task_result(env)
        WaitFunction._wait_interval = lambda _, env, wait_seconds: self.delay(wait_seconds)
        Rule.send_to_targets = lambda rule, event: self.deliver(rule, event)

        StateTaskServiceAwsSdk._eval_service_task = lambda state, env, normalised_parameters, **_: env.stack.append(
            self.call_api(state, normalised_parameters)
        )
        patch_cbor()
        patch_execution_names()
        patch_execution_history()
        patch_describe_alarms()
        patch_filter_log_events()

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

    def call_api(self, state: StateTaskServiceAwsSdk, parameters: Json) -> Json:
        """Step Functions capitalises the keys of each request and response.

        https://github.com/awsdocs/aws-step-functions-developer-guide, doc_source/supported-services-awssdk.md
        """
        client = {"cloudwatch": self.cloudwatch, "sfn": self.states}[state.resource.api_name]
        method = state._get_boto_service_action()
        operation = client.meta.service_model.operation_model(client.meta.method_to_api_mapping[method])
        if not self.may_read:
            denial = {"Error": {"Message": "denied"}, "ResponseMetadata": {"HTTPStatusCode": 403, "RequestId": "1"}}
            raise ClientError(denial, operation.name)

        state._to_boto_request(parameters, operation.input_shape)
        response = getattr(client, method)(**parameters)
        del response["ResponseMetadata"]
        state._from_boto_response(response, operation.output_shape)
        return json.loads(json.dumps(response, default=str))

    def tasks_of(self, execution: str) -> list[Task]:
        return [task for task in self.tasks if task.execution == execution]

    def delay(self, seconds: int) -> None:
        self.delays.append(seconds)
        self.during_delay()

    def run_task(self, state: StateTaskServiceEcs, env: Environment, parameters: Json) -> Json:
        # Step Functions capitalises the keys of ECS's requests and responses.
        state._to_boto_request(parameters, self.ecs.meta.service_model.operation_model("RunTask").input_shape)
        [started] = self.ecs.run_task(**parameters)["tasks"]
        definition = self.ecs.describe_task_definition(taskDefinition=started["taskDefinitionArn"])["taskDefinition"]
        if definition["status"] != "ACTIVE":
            raise state_error(env, "ECS.InvalidParameterException", "TaskDefinition is inactive")

        [container] = definition["containerDefinitions"]
        [override] = parameters["overrides"]["containerOverrides"]
        if override["name"] != container["name"]:
            raise state_error(env, "ECS.InvalidParameterException", "Override for a container that is not in the task")

        # A task's stream is named PREFIX/CONTAINER/TASK_ID. API reference of ECS, LogConfiguration.
        options = container["logConfiguration"]["options"]
        stream = "/".join([options["awslogs-stream-prefix"], container["name"], started["taskArn"].split("/")[-1]])

        task = Task(
            execution=env.states.context_object.context_object_data["Execution"]["Id"],
            arn=started["taskArn"],
            image=container["image"],
            arguments=override["command"],
            fault=self.faults.pop(0) if self.faults else Fault(),
            log=self.logs / f"task-{uuid.uuid4()}.log",
            log_stream={"logGroupName": options["awslogs-group"], "logStreamName": stream},
            stop_timeout=container.get("stopTimeout", 30),
        )
        variables = {entry["name"]: entry["value"] for entry in container["environment"] + override["environment"]}
        for secret in container.get("secrets", []):
            variables[secret["name"]] = self.secrets.get_secret_value(SecretId=secret["valueFrom"])["SecretString"]

        with open(task.log, "wb") as output:
            if task.fault.starts and not task.fault.error:
                self.cloudwatch_logs.create_log_stream(**task.log_stream)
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
        return {"TaskArn": task.arn, "Name": container["name"]}

    def send_output(self, task: Task) -> None:
        """Sends each new line of a task's output as a log event."""
        lines = task.log.read_text(errors="replace").split("\n")[task.sent_lines : -1]
        task.sent_lines += len(lines)
        events = [{"timestamp": int(time.time() * 1000), "message": line} for line in lines if line]
        if events:
            self.cloudwatch_logs.put_log_events(**task.log_stream, logEvents=events)

    def task_result(self, env: Environment) -> Callable[[], Json | None]:
        """Returns the function with which moto polls for the end of a task."""
        submitted = env.stack.pop()
        [task] = (task for task in self.tasks if task.arn == submitted["TaskArn"])

        def poll() -> Json | None:
            is_running = task.process and task.process.poll() is None
            self.send_output(task)
            if is_running:
                return None

            containers = [task.description(submitted["Name"])]
            if self.second_container:
                containers.insert(0, self.second_container)
            # This is ECS's Task, whose keys Step Functions capitalises.
            # https://github.com/awsdocs/aws-step-functions-developer-guide, doc_source/connect-ecs.md
            description = {"Containers": containers, "LastStatus": "STOPPED", "TaskArn": task.arn}
            if task.fault.stopped_reason:
                description["StoppedReason"] = task.fault.stopped_reason

            codes = [container.get("ExitCode") for container in containers]
            if None in codes or (self.fails_on_exit_code and any(codes)):
                raise state_error(env, "States.TaskFailed", json.dumps(description))
            return description

        return poll

    def start_execution(self, state_machine: str, text: str) -> str:
        return self.states.start_execution(stateMachineArn=state_machine, input=text)["executionArn"]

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

    def make_composite(self, name: str) -> None:
        """moto lacks PutCompositeAlarm, but describes an alarm that has a rule as a composite one."""
        cloudwatch_backends[DEFAULT_ACCOUNT_ID][self.environment["AWS_REGION"]].alarms[name].rule = "ALARM(another)"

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
