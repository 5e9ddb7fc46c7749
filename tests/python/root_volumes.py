"""A mock of EC2's root volume replacement, in front of the simulator's EC2, which serves every other request.

    root_volumes.py SIMULATED_EC2_URL [PORT]

It prints its own URL, and then each task that it creates or lists. The instance's tag `Mock` selects a fault:

    pending           the task stays pending until the tag changes
    failed            the task fails
    failed-detached   the task fails, and leaves no root volume
    lost-response     the first request for a task is executed, but gets a server error
    denied            the request for a task is denied
    small-image       the request for a task is refused, because the image's root volume is too small
    old-root          the instance has its first root volume again, and keeps its AMI ID
    large-root        the root volume has 1,000 GiB instead of 8
    no-data           the instance has no other volume

Nothing here was recorded on AWS. These are the assumptions, and their sources:

[model]  botocore 1.43.11, the service model of EC2: CreateReplaceRootVolumeTask, DescribeReplaceRootVolumeTasks.
[guide]  https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/replace-root.html, read in the repository
         awsdocs/amazon-ec2-user-guide and in a later Chinese edition, which adds the limits on Marketplace images.
[tokens] https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/Run_Instance_Idempotency.html

1. The parameters, the filter `instance-id`, the responses' elements and the states have these names. [model]
2. A task goes through `pending` and `in-progress`, and ends as `succeeded`, `failed` or `failed-detached`. [model]
3. The instance must be running. It is rebooted, and keeps its ID, its addresses and its other volumes. [guide]
4. `succeeded` means that the instance is available on the new volume. [model] We infer that the reboot is over.
5. The instance then has the new AMI ID and a new root volume ID. [guide]
6. After `failed`, the instance has its old volume and is rebooted. [guide] No source says whether the reboot precedes
   that state, so the script assumes neither. After `failed-detached`, it has no root volume. [model]
7. A repeated client token returns the same task, and is an error with other parameters. [model, tokens]
8. The request fails if the image's root volume is smaller than the instance's. [guide] No source has the message.
9. A task creates its volume while it is `pending`, so `CreateTime` does not precede the task's `StartTime`. [model]
10. `StartTime` is text [model], such as `2020-11-06 13:09:54.0` [guide] or `2022-03-14T15:16:28Z` (the examples of the
    AWS CLI). We assume that both are in UTC.

No source gives the default of DeleteReplacedRootVolume, so the mock requires it. None says what happens to a second
task while one is unfinished, so the mock accepts it, and the tests count it. The error codes are EC2's general ones.
None says for how long EC2 lists a task, or which AMI ID it reports once the old root volume is attached again.
Not simulated: the user data, IAM, KMS, the checks of the image, and the attachment of a volume. An instance without a
root volume keeps serving.
"""

import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
import xml.etree.ElementTree as ET
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAMESPACE = "http://ec2.amazonaws.com/doc/2016-11-15/"
FIRST_IMAGE = "ami-00000000000000001"
ROOT_DEVICE = "/dev/xvda"
DATA_DEVICE = "/dev/sdf"
LAUNCH_TIME = "2020-01-01T00:00:00"


class Ec2Error(Exception):
    def __init__(self, status: int, code: str) -> None:
        self.status = status
        self.body = f"<Response><Errors><Error><Code>{code}</Code><Message>Mock</Message></Error></Errors></Response>"


@dataclass
class Task:
    id: str
    instance: str
    image: str
    token: str
    state: str = "pending"
    start: str = field(default_factory=lambda: time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime()))

    def xml(self) -> str:
        return (
            f"<replaceRootVolumeTaskId>{self.id}</replaceRootVolumeTaskId><instanceId>{self.instance}</instanceId>"
            f"<taskState>{self.state}</taskState><imageId>{self.image}</imageId><startTime>{self.start}Z</startTime>"
        )


def parse(body: bytes) -> ET.Element:
    return ET.fromstring(body.replace(f' xmlns="{NAMESPACE}"'.encode(), b""))


def values(parameters: dict[str, str], prefix: str) -> list[str]:
    return [value for name, value in parameters.items() if name.startswith(prefix)]


class Ec2:
    def __init__(self, simulator: str) -> None:
        self.simulator = simulator
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        self.lock = threading.Lock()
        self.tasks: list[Task] = []

    def forward(self, parameters: dict[str, str]) -> bytes:
        form = urllib.parse.urlencode({"Version": "2016-11-15"} | parameters).encode()
        with self.opener.open(self.simulator, form) as response:
            return response.read()

    def describe(self, instance: str) -> ET.Element:
        return parse(self.forward({"Action": "DescribeInstances", "InstanceId.1": instance}))

    def fault(self, instance: str) -> str | None:
        return self.describe(instance).findtext(".//tagSet/item[key='Mock']/value")

    def ended(self, instance: str, state: str) -> list[Task]:
        return [task for task in self.tasks if task.instance == instance and task.state == state]

    def replacements(self, instance: str) -> list[Task]:
        """The tasks that have led to the instance's current root volume."""
        return [] if self.fault(instance) == "old-root" else self.ended(instance, "succeeded")

    def root_volume(self, instance: str) -> str | None:
        if self.ended(instance, "failed-detached"):
            return None
        return f"vol-{0xA0 + len(self.replacements(instance)):x}{instance[-15:]}"

    def create_task(self, parameters: dict[str, str]) -> str:
        instance, image, token = (parameters[name] for name in ("InstanceId", "ImageId", "ClientToken"))
        delete = parameters["DeleteReplacedRootVolume"]
        fault = self.fault(instance)
        if fault == "denied":
            raise Ec2Error(403, "UnauthorizedOperation")
        if fault == "small-image":
            raise Ec2Error(400, "InvalidParameterValue")

        with self.lock:
            task = next((task for task in self.tasks if task.token == token), None)
            if task is None:
                if self.describe(instance).findtext(".//instanceState/name") != "running":
                    raise Ec2Error(400, "IncorrectInstanceState")
                task = Task(f"replacevol-{len(self.tasks) + 1:017x}", instance, image, token)
                self.tasks.append(task)
                print(f"task {instance} {image} token={token} delete={delete}", flush=True)
                threading.Thread(target=self.run, args=[task], daemon=True).start()
                if fault == "lost-response":
                    raise Ec2Error(500, "InternalError")
        if (task.instance, task.image) != (instance, image):
            raise Ec2Error(400, "IdempotentParameterMismatch")
        return f"<replaceRootVolumeTask>{task.xml()}</replaceRootVolumeTask>"

    def run(self, task: Task) -> None:
        while (fault := self.fault(task.instance)) == "pending":
            time.sleep(0.5)

        task.state = "in-progress"
        self.forward({"Action": "RebootInstances", "InstanceId.1": task.instance})
        time.sleep(1)
        task.state = fault if fault in ("failed", "failed-detached") else "succeeded"

    def describe_tasks(self, parameters: dict[str, str]) -> str:
        if parameters.get("Filter.1.Name", "instance-id") != "instance-id":
            raise Ec2Error(400, "InvalidParameterValue")
        ids = values(parameters, "ReplaceRootVolumeTaskId.")
        instances = values(parameters, "Filter.1.Value.")
        tasks = [task for task in self.tasks if not ids or task.id in ids]
        if instances:
            tasks = [task for task in tasks if task.instance in instances]
            for task in tasks:
                print(f"listed {task.id} as {task.state}", flush=True)
        items = "".join(f"<item>{task.xml()}</item>" for task in tasks)
        return f"<replaceRootVolumeTaskSet>{items}</replaceRootVolumeTaskSet>"

    def describe_instances(self, parameters: dict[str, str]) -> bytes:
        response = parse(self.forward(parameters))
        for item in response.findall(".//instancesSet/item"):
            instance = item.findtext("instanceId")
            replaced = self.ended(instance, "succeeded")
            item.find("imageId").text = replaced[-1].image if replaced else FIRST_IMAGE

            mappings = item.find("blockDeviceMapping")
            for device in mappings.iter("deviceName"):
                device.text = DATA_DEVICE
            if root := self.root_volume(instance):
                ebs = f"<ebs><volumeId>{root}</volumeId><status>attached</status></ebs>"
                mappings.append(ET.fromstring(f"<item><deviceName>{ROOT_DEVICE}</deviceName>{ebs}</item>"))
        return ET.tostring(response)

    def describe_volumes(self, parameters: dict[str, str]) -> bytes:
        """The simulator has only a data volume for each instance."""
        response = parse(self.forward(parameters))
        volumes = response.find("volumeSet")
        for data in list(volumes):
            attachment = data.find("attachmentSet/item")
            ET.SubElement(attachment, "device").text = DATA_DEVICE
            instance = attachment.findtext("instanceId")
            fault = self.fault(instance)

            if root_id := self.root_volume(instance):
                root = ET.fromstring(ET.tostring(data))
                for element in root.iter("volumeId"):
                    element.text = root_id
                root.find("size").text = "1000" if fault == "large-root" else "8"
                root.find(".//device").text = ROOT_DEVICE
                tasks = self.replacements(instance)
                ET.SubElement(root, "createTime").text = f"{tasks[-1].start if tasks else LAUNCH_TIME}.500Z"
                volumes.append(root)
            if fault == "no-data":
                volumes.remove(data)
        return ET.tostring(response)

    def respond(self, parameters: dict[str, str]) -> bytes:
        action = parameters["Action"]
        if action == "CreateReplaceRootVolumeTask":
            content = self.create_task(parameters)
        elif action == "DescribeReplaceRootVolumeTasks":
            content = self.describe_tasks(parameters)
        elif action == "DescribeInstances":
            return self.describe_instances(parameters)
        elif action == "DescribeVolumes":
            return self.describe_volumes(parameters)
        else:
            return self.forward(parameters)
        return f'<{action}Response xmlns="{NAMESPACE}">{content}</{action}Response>'.encode()


def serve(ec2: Ec2, port: int) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            form = self.rfile.read(int(self.headers["Content-Length"])).decode()
            try:
                status, body = 200, ec2.respond(dict(urllib.parse.parse_qsl(form, keep_blank_values=True)))
            except Ec2Error as error:
                status, body = error.status, error.body.encode()
            except urllib.error.HTTPError as error:
                status, body = error.code, error.read()

            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
            """The worker's polls would hide the tasks."""

    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    serve(Ec2(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) == 3 else 0)
