"""The EC2 of compose/ec2.py, except that it refuses each dry run of a type change, and the first start.

    refusing_ec2.py -H HOST -p PORT
"""

import runpy
from pathlib import Path

from moto.core.responses import ActionResult
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.responses.instances import InstanceResponse

modify_normally = InstanceResponse.modify_instance_attribute
start_normally = InstanceResponse.start_instances


def refusal(code: str) -> EC2ClientError:
    return EC2ClientError(code, "Refused for i-0123456789abcdef0 at 10.213.0.7, in the account 123456789012.")


def modify(self: InstanceResponse) -> ActionResult:
    if self._get_param("DryRun", False):
        raise refusal("IncorrectInstanceState")
    return modify_normally(self)


def start(self: InstanceResponse) -> ActionResult:
    self.error_on_dryrun()
    InstanceResponse.start_instances = start_normally
    raise refusal("InsufficientInstanceCapacity")


InstanceResponse.modify_instance_attribute = modify
InstanceResponse.start_instances = start
runpy.run_path(str(Path(__file__).resolve().parents[2] / "compose/ec2.py"), run_name="__main__")
