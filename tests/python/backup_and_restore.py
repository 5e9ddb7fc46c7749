"""Pastes the blocks of docs/how-to/back-up.md and the restore pages into Bash, with the AWS CLI and moto as EC2.

A snapshot of moto has no contents, so a restored volume is recognised by the ID of its snapshot. The blocks for the
node run on temporary directories, with substitutes for the commands that need a device.
"""

import logging
import os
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
ROOT_PAGE = "restore-the-root-volume.md"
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
            self.assertEqual((variables("restore.md") | variables(ROOT_PAGE)) & variables(page), set(), page)

    def test_each_step_with_a_block_names_its_machine(self) -> None:
        pages = (PAGES / "restore.md").read_text() + (PAGES / ROOT_PAGE).read_text()
        steps = re.split(r"\n\d+\. ", pages)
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
        values = with_values(block("restore.md", "\ndevice="), instance=instance, device=device, snapshot=snapshot)
        return values + block("restore.md", "--cli-input-json")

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

    def test_the_copy_of_a_root_volume_is_attached_beside_the_others_and_then_deleted(self) -> None:
        def attached() -> dict[str, str]:
            found = self.ec2.describe_volumes(Filters=[{"Name": "attachment.instance-id", "Values": [instance]}])
            return {volume["Attachments"][0]["Device"]: volume["VolumeId"] for volume in found["Volumes"]}

        instance = self.node("b", Size=1)
        before = attached()
        snapshot = self.ec2.create_snapshot(VolumeId=before["/dev/sda1"])["SnapshotId"]
        values = with_values(block(ROOT_PAGE, "free_device="), instance=instance, snapshot=snapshot)

        printed = self.output(values + block(ROOT_PAGE, "--availability-zone"))
        copy = attached()["/dev/sdp"]
        self.assertTrue(printed.endswith(f"Attached {copy}\n"), printed)
        [volume] = self.ec2.describe_volumes(VolumeIds=[copy])["Volumes"]
        self.assertEqual((volume["SnapshotId"], volume["AvailabilityZone"]), (snapshot, REGION + "b"))

        self.output(f"{values}copy_volume={copy}\n" + block(ROOT_PAGE, "delete-volume"))
        self.assertEqual(attached(), before)
        self.assertNotIn(copy, [volume["VolumeId"] for volume in self.ec2.describe_volumes()["Volumes"]])


def write_files(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


class DatabaseOnTheRootVolume(unittest.TestCase):
    CURRENT = {"db/writer.chk": "9", "db/chunk-1": "new", "db/.hidden": "new", "index/table": "new", "key": "own"}
    SAVED = {"db/writer.chk": "5", "db/chaser.chk": "4", "db/truncate.chk": "-1", "index/indexmap": "old"}

    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        self.home = Path(temporary.name).resolve()
        self.node = self.home / "node"
        self.backup_root = self.home / "mounted"
        self.saved = Path(f"{self.backup_root}{self.node}")
        write_files(self.node, self.CURRENT)
        write_files(self.saved, {**self.SAVED, "key": "another node's"})

    def paste(self, script: str, directories: str = "db index") -> subprocess.CompletedProcess[str]:
        paths = " ".join(f"{self.node}/{name}" for name in directories.split())
        values = block(ROOT_PAGE, "partition=")
        values = with_values(values, backup_root=str(self.backup_root), directories=f"({paths})")
        command = ["bash", "-c", values + script]
        return subprocess.run(command, cwd=self.node, env={"PATH": os.defpath}, capture_output=True, text=True)

    def copy(self, directories: str = "db index", available_mib: int = 2048) -> subprocess.CompletedProcess[str]:
        df = f'df() {{ command df "$@" | sed "s/[0-9][0-9]*/{available_mib * 1024}/"; }}\n'
        return self.paste(df + block(ROOT_PAGE, "-delete"), directories)

    def files(self) -> dict[str, str]:
        return {str(file.relative_to(self.node)): file.read_text() for file in self.node.rglob("*") if file.is_file()}

    def assert_refused(self, pasted: subprocess.CompletedProcess[str], reason: str) -> None:
        self.assertEqual((pasted.stdout, self.files()), ("", self.CURRENT))
        self.assertIn(reason, pasted.stderr)

    def test_the_copy_is_mounted_read_only_by_its_device(self) -> None:
        for file_system, options in [("ext4", "ro"), ("xfs", "ro,nouuid")]:
            substitutes = f'blkid() {{ echo {file_system}; }}; mount() {{ echo "$*"; }}; umount() {{ echo "$*"; }}\n'
            pasted = self.paste(substitutes + block(ROOT_PAGE, "blkid") + block(ROOT_PAGE, "umount"))
            expected = f"-o {options} /dev/nvme1n1p1 {self.backup_root}\nOK\n{self.backup_root}\nOK\n"
            self.assertEqual((pasted.stdout, pasted.stderr), (expected, ""))

    def test_only_the_database_and_the_index_are_replaced(self) -> None:
        # The server's user can have another ID on the node of the backup. Only root can arrange that.
        if os.geteuid() == 0:
            for path in self.saved.rglob("*"):
                os.chown(path, 990, 990)

        pasted = self.copy()
        self.assertEqual((pasted.stdout, pasted.stderr), ("OK\n", ""))
        self.assertEqual(self.files(), {**self.SAVED, "db/truncate.chk": "4", "key": "own"})
        self.assertEqual({path.stat().st_uid for path in self.node.rglob("*")}, {os.geteuid()})

    def test_the_mark_of_an_undo_stays_until_an_unmarked_backup_is_complete(self) -> None:
        mark = self.node / "db/UPGRADED"
        mark.touch()
        failed = self.paste("df() { echo 9999999; }; chown() { false; }\n" + block(ROOT_PAGE, "-delete"))
        self.assertEqual((failed.stdout, self.files()["db/writer.chk"], mark.exists()), ("", "5", True))
        self.assertEqual((self.copy().stdout, mark.exists()), ("OK\n", False))

        (self.saved / "db/UPGRADED").touch()
        self.assertEqual((self.copy().stdout, mark.exists()), ("OK\n", True))

    def test_the_space_of_the_current_database_counts_as_free(self) -> None:
        (self.saved / "db/chunk-0").write_text(os.urandom(2**20).hex())
        self.assert_refused(self.copy(available_mib=1024), "less than 1 GiB")

        (self.node / "db/chunk-1").write_text(os.urandom(2**21).hex())
        self.assertEqual(self.copy(available_mib=1024).stdout, "OK\n")

    def test_nothing_is_deleted_unless_every_directory_can_be_restored(self) -> None:
        self.assert_refused(self.copy(""), "directories")
        with open(self.node / "db/writer.chk"):
            self.assert_refused(self.copy(), "is in use")

        # `find` could not delete the mount point.
        mounts = f"findmnt() {{ printf '%s\\n' / {self.node}/index/volume /run; }}\n"
        self.assert_refused(self.paste(mounts + block(ROOT_PAGE, "-delete")), "unmount the volume")

        # `find` would not empty the target of a link.
        (self.home / "link").symlink_to(self.node / "db")
        self.assert_refused(self.copy("../link"), f"name {self.node}/db instead")

        (self.saved / "index/indexmap").unlink()
        self.assert_refused(self.copy(), "has no database or index")

        # An absolute link in the backup leads to the node's own files.
        (self.saved / "db").rename(self.saved / "moved")
        (self.saved / "db").symlink_to(self.node / "db")
        self.assert_refused(self.copy("db"), "the node's own directory")


if __name__ == "__main__":
    unittest.main()
