"""Tests of `replace-root.sh` that need virtual time, or a spelling of EC2's or the CLI's that the mock does not have.

`tests/program/replace_root.rs` runs the script with the real AWS CLI, which also checks its queries.
"""

import unittest

from sandbox import BASE, Node, Result, write

OLD, NEW = "ami-00000000000000001", "ami-0123456789abcdef0"
CREATE = "create-replace-root-volume-task"
AWS = """#!/bin/sh
cd "$SANDBOX/ec2"
echo "$2" >>calls
case "$*" in *--replace-root-volume-task-ids*) exec cat task ;; esac
[ ! -e "$2.error" ] || { cat "$2.error" >&2 && exit 254; }
cat "$2"
"""


class ReplaceRoot(unittest.TestCase):
    def replace(
        self,
        image: str = OLD,
        tag: str = "true",
        created: str = "2027-01-02T10:00:00.000Z",
        tasks: str = "",
        error: str = "",
        **env: str,
    ) -> Result:
        """Gives NEW to an instance that reports `image`. Sets `seconds` and `calls`."""
        node = Node.running()
        write(node.sandbox / "ec2/aws", AWS, 0o755)
        for name, response in {
            "describe-replace-root-volume-tasks": tasks,
            "describe-instances": f"{image}\t/dev/xvda\t{tag}\n",
            "describe-volumes": f"vol-a0\t30\t/dev/xvda\t{created}\nvol-d0\t500\t/dev/sdf\t2020-01-01T00:00:00.000Z\n",
            f"{CREATE}.error" if error else CREATE: error or "replacevol-9\n",
            "task": f"succeeded\t{NEW}\n",
        }.items():
            write(node.sandbox / "ec2" / name, response)

        env |= {"PATH": f"{node.sandbox}/ec2:{BASE}/bin"}
        env |= {"ESDB_ROLLOUT_DISK_MOUNT": "/data", "ESDB_ROLLOUT_DISK_BYTES": str(500 << 30)}
        start = int(node.read("clock"))
        result = node.run("replace-root.sh", env=env, image=NEW)
        self.seconds, self.calls = int(node.read("clock")) - start, node.read("ec2/calls").split()
        return result

    def test_refusal_of_an_untagged_instance_prints_no_command(self) -> None:
        result = self.replace(tag="None")
        self.assertRegex(result.last_line[:200], "lacks the tag .*ignore_changes.*change-the-image.md.*retry")
        self.assertNotIn("create-tags", result.output)
        self.assertEqual((result.succeeded, result.signalled, CREATE in self.calls), (False, True, False))

    def test_script_waits_after_a_task_and_ends_before_its_timeout(self) -> None:
        # The task ends at the first poll, after 5 s.
        for env, seconds in [
            ({}, 305),
            ({"SETTLE_SECONDS": "20"}, 25),
            ({"SETTLE_SECONDS": "0"}, 5),
            ({"ESDB_ROLLOUT_TIMEOUT_SECONDS": "100"}, 90),
            ({"ESDB_ROLLOUT_TIMEOUT_SECONDS": "8"}, 5),
        ]:
            with self.subTest(env):
                result = self.replace(**env)
                self.assertEqual((result.succeeded, result.signalled, self.seconds), (True, True, seconds))
                self.assertIn("its old root volume vol-a0 is kept", result.last_line)
                self.assertEqual("raise timeout_seconds" in result.output, "ESDB_ROLLOUT_TIMEOUT_SECONDS" in env)

    def test_script_waits_after_an_earlier_task_but_not_for_a_skipped_instance(self) -> None:
        self.assertTrue(self.replace(tasks=f"replacevol-1\tpending\t{NEW}\t2027-01-02T10:00:00Z\n").succeeded)
        self.assertEqual((self.seconds, CREATE in self.calls), (305, False))
        self.assertIn("already has", self.replace(NEW).last_line)
        self.assertEqual(self.seconds, 0)

    def test_invalid_wait_is_refused_before_any_call(self) -> None:
        for value in ["5m", "-1", "08"]:
            result = self.replace(SETTLE_SECONDS=value)
            self.assertIn("SETTLE_SECONDS must be", result.last_line)
            self.assertEqual((result.succeeded, result.signalled, self.calls), (False, True, []))

    def test_last_line_has_the_reason_of_a_refusal_and_the_size_of_the_root_volume(self) -> None:
        reason = "The image's root device (8 GiB) is too small: it needs at least the size of the instance's."
        for prefix, code, retries, advice in [
            ("\n", "InvalidParameterValue", "", "apply again"),
            ("\naws: [ERROR]: ", "InvalidAMIID.Unavailable", "", "apply again"),
            ("\n", "Throttling", " (reached max retries: 0)", "retry"),
        ]:
            with self.subTest(code):
                call = f"when calling the CreateReplaceRootVolumeTask operation{retries}"
                result = self.replace(error=f"{prefix}An error occurred ({code}) {call}: {reason}\n")
                self.assertEqual(result.last_line, f"EC2 refuses the task (root volume: 30 GiB): {reason}")
                self.assertEqual([text for text in ["apply again", "retry"] if text in result.output], [advice])
                self.assertEqual((result.succeeded, result.signalled, len(self.calls)), (False, True, 4))

    def test_instance_whose_old_root_volume_is_attached_again_is_not_skipped(self) -> None:
        def task(start: str, state: str = "succeeded", image: str = NEW) -> str:
            return f"replacevol-1\t{state}\t{image}\t{start}\n"

        earlier, same, later = (f"2027-01-02T{time}Z" for time in ["09:59:59", "10:00:00", "10:00:01"])
        # Versions 1 and 2 of the CLI spell the volume's time differently.
        for created in ["2027-01-02T10:00:00.400Z", "2027-01-02T10:00:00.400000+00:00"]:
            for tasks, is_replaced in [
                (task(later), True),
                (task(later) + task(earlier), True),
                (task(earlier) + task(later), True),
                (task("2027-01-02 10:00:01.0"), True),
                (task("2027-01-02 09:59:59.0"), False),
                (task(same), False),
                (task(earlier) + task(later, state="failed") + task(later, image=OLD), False),
                ("", False),
            ]:
                with self.subTest(created=created, tasks=tasks):
                    result = self.replace(NEW, created=created, tasks=tasks)
                    self.assertEqual((result.succeeded, CREATE in self.calls), (True, is_replaced), result.output)

    def test_rerun_does_not_take_its_undone_task_for_a_new_one(self) -> None:
        result = self.replace(NEW, tasks=f"replacevol-9\tsucceeded\t{NEW}\t2027-01-03T10:00:00Z\n")
        self.assertIn("was undone; retry", result.last_line)
        self.assertEqual((result.succeeded, result.covers_earlier_attempts), (False, True))
