"""Pastes the blocks of docs/how-to/back-up.md and restore.md into Bash, with the AWS CLI and moto as EC2.

A snapshot of moto has no contents, so a restored volume is recognised by the ID of its snapshot.
"""

import logging
import re
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import boto3
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models.elastic_block_store import EBSBackend, Volume
from moto.server import ThreadedMotoServer

PAGES = Path(__file__).parents[2] / "docs/how-to"
REGION = "eu-west-1"
DEVICE = "/dev/sdf"


def blocks(page: str) -> list[str]:
    found = re.findall(r"```sh\n(.*?) *```", (PAGES / page).read_text(), re.DOTALL)
    return [textwrap.dedent(script) for script in found]


def block(page: str, text: str) -> str:
    """The page's only shell block that contains the text."""
    [found] = [candidate for candidate in blocks(page) if text in candidate]
    return found


def variables(page: str) -> set[str]:
    """The shell variables that the page's blocks assign."""
    return set(re.findall(r"(?:^|\s)([a-z_]+)=", "".join(blocks(page))))


def with_values(script: str, **values: str) -> str:
    """Replaces the examples in a block's assignments, as its reader does."""
    for name, value in values.items():
        script = re.sub(rf"^{name}=\S+", f"{name}={value}", script, flags=re.MULTILINE)
    return script


def rows(table: str) -> list[list[str]]:
    return [line.replace("|", " ").split() for line in table.splitlines() if "vol-" in line]


class RestorePage(unittest.TestCase):
    def test_it_keeps_the_variables_of_the_undo_which_continues_in_the_same_shell(self) -> None:
        undo_pages = [page.name for page in PAGES.glob("*.md") if "old_version" in variables(page.name)]
        self.assertNotEqual(undo_pages, [])
        for page in undo_pages:
            self.assertEqual(variables("restore.md") & variables(page), set(), page)

    def test_each_step_with_a_block_names_its_machine(self) -> None:
        steps = re.split(r"\n\d+\. ", (PAGES / "restore.md").read_text())
        for step in steps:
            if "```sh" in step:
                self.assertRegex(step, "^On your machine" if "aws ec2" in step else "^On (your machine|the node)")


class BackupAndRestore(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        server.start()
        cls.addClassCleanup(server.stop)
        home = tempfile.TemporaryDirectory()
        cls.addClassCleanup(home.cleanup)

        # Nothing is inherited, so neither the CLI nor boto3 can find another endpoint or other credentials.
        cls.environment = {
            "PATH": f"{Path(sys.executable).parent}:/usr/local/bin:/usr/bin:/bin",
            "HOME": home.name,
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.get_host_and_port()[1]}",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_DEFAULT_REGION": REGION,
            "AWS_ACCESS_KEY_ID": "simulated",
            "AWS_SECRET_ACCESS_KEY": "simulated",
        }
        with mock.patch.dict("os.environ", cls.environment, clear=True):
            cls.ec2 = boto3.client("ec2")
        cls.image = cls.ec2.describe_images()["Images"][0]["ImageId"]

    def paste(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(["bash", "-c", script], env=self.environment, capture_output=True, text=True)

    def output(self, script: str) -> str:
        pasted = self.paste(script)
        self.assertEqual((pasted.returncode, pasted.stderr), (0, ""), script)
        return pasted.stdout

    def node(self, zone: str, **volume: object) -> str:
        """Launches an instance with a data volume, and returns its ID."""
        placement = {"AvailabilityZone": REGION + zone}
        launched = self.ec2.run_instances(ImageId=self.image, MinCount=1, MaxCount=1, Placement=placement)
        instance = launched["Instances"][0]["InstanceId"]
        created = self.ec2.create_volume(**placement, **volume)
        self.ec2.attach_volume(VolumeId=created["VolumeId"], InstanceId=instance, Device=DEVICE)
        return instance

    def data_volume(self, instance: str) -> dict[str, Any]:
        attached = self.ec2.describe_volumes(Filters=[{"Name": "attachment.instance-id", "Values": [instance]}])
        found = [volume for volume in attached["Volumes"] if volume["Attachments"][0]["Device"] == DEVICE]
        self.assertEqual(len(found), 1, f"expected one volume at {DEVICE}")
        return found[0]

    def snapshots_of(self, volume: str) -> list[str]:
        found = self.ec2.describe_snapshots(Filters=[{"Name": "volume-id", "Values": [volume]}])
        return [snapshot["SnapshotId"] for snapshot in found["Snapshots"]]

    def restore_script(self, instance: str, snapshot: str, device: str = DEVICE) -> str:
        values = with_values(block("restore.md", "snapshot=snap-"), instance=instance, device=device, snapshot=snapshot)
        return values + block("restore.md", "create-volume")

    def test_the_chosen_backup_is_restored_with_the_settings_of_the_replaced_volume(self) -> None:
        tags = [{"Key": "Name", "Value": "esdb-1, \"data\" $HOME's"}, {"Key": "Cluster", "Value": "prod"}]
        reserved = {"Key": "aws:cloudformation:stack-name", "Value": "prod"}
        instance = self.node(
            "b",
            Size=100,
            VolumeType="gp3",
            Iops=6000,
            Throughput=250,
            Encrypted=True,
            KmsKeyId=f"arn:aws:kms:{REGION}:123456789012:key/data",
            TagSpecifications=[{"ResourceType": "volume", "Tags": [*tags, reserved]}],
        )
        source = self.data_volume(instance)["VolumeId"]
        back_up = with_values(block("back-up.md", "create-snapshots"), instance=instance)
        progress = block("back-up.md", "describe-snapshots")

        volumes = rows(self.output(back_up))
        self.assertIn([source, DEVICE], [row[:2] for row in volumes])
        [first] = self.snapshots_of(source)
        # A backup's name has a resolution of one second.
        time.sleep(1)
        shown = [row for row in rows(self.output(back_up + progress)) if "completed" in row]
        self.assertEqual(len(shown), 2, "expected the root and data volumes of the second backup only")

        # The reader chooses the earlier backup by its date.
        listed = [row for row in rows(self.output(block("restore.md", "tag:Backup"))) if source in row]
        [earlier, later] = listed
        self.assertRegex(earlier[0], r"^prod-\d{4}-\d\d-\d\d")
        self.assertLess(earlier[0], later[0])
        self.assertIn(first, earlier)

        # gp2 reports IOPS, but refuses them in a request. This volume has no tags, and is smaller than the snapshot.
        other = self.node("c", Size=50, VolumeType="gp2")
        self.output(self.restore_script(other, first))
        new = self.data_volume(other)
        self.assertEqual((new["SnapshotId"], new["Size"], new["VolumeType"]), (first, 100, "gp2"))
        self.assertEqual(new["AvailabilityZone"], REGION + "c")

        # The first node's volume has grown since its backup. moto would report the new size for the snapshot too.
        self.ec2.modify_volume(VolumeId=source, Size=200)
        old = self.data_volume(instance)
        with mock.patch("moto.ec2.models.elastic_block_store.Snapshot.volume_size", 100):
            self.output(self.restore_script(instance, first))
        new = self.data_volume(instance)
        self.assertEqual((new["SnapshotId"], new["Size"]), (first, 200))
        self.assertCountEqual(new.get("Tags", []), tags)
        for setting in ["AvailabilityZone", "VolumeType", "Iops", "Throughput", "Encrypted", "KmsKeyId"]:
            self.assertEqual(new.get(setting), old[setting], setting)
        self.assertEqual(self.ec2.describe_volumes(VolumeIds=[source])["Volumes"][0]["State"], "available")

    def test_the_old_volume_stays_attached_unless_the_new_one_is_available(self) -> None:
        instance = self.node("a", Size=100, VolumeType="io2", Iops=5000)
        old = self.data_volume(instance)["VolumeId"]
        snapshot = self.ec2.create_snapshot(VolumeId=old)["SnapshotId"]

        def assert_stops(error: str, device: str = DEVICE) -> None:
            pasted = self.paste(self.restore_script(instance, snapshot, device))
            self.assertEqual(self.data_volume(instance)["VolumeId"], old)
            self.assertNotEqual(pasted.returncode, 0)
            self.assertIn(error, pasted.stderr)

        refusal = EC2ClientError("VolumeLimitExceeded", "The storage quota is exhausted.")
        with mock.patch.object(EBSBackend, "create_volume", side_effect=refusal):
            assert_stops("VolumeLimitExceeded")

        # EC2 accepts the request even if it cannot use the KMS key, and then deletes the volume.
        status = property(lambda volume: "in-use" if volume.attachment else "deleted")
        with mock.patch.object(Volume, "status", status):
            assert_stops("Waiter VolumeAvailable failed")

        assert_stops("no volume", device="/dev/sdz")


if __name__ == "__main__":
    unittest.main()
