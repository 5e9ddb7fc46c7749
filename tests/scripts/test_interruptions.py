"""Kills each script with SIGKILL before each of its steps, and then runs it again.

A kill is a cancellation of the SSM command, a crash of the job's unit, or a reboot. By default, two scenarios run, and
the kinds take turns from step to step. ESDB_ROLLOUT_KILLS_PER_STEP, from 1 to 3, runs every scenario.
"""

import os
import unittest
from concurrent.futures import ThreadPoolExecutor

from sandbox import Node

MODES = ("cancel", "crash", "reboot")
KILLS_PER_STEP = int(os.environ.get("ESDB_ROLLOUT_KILLS_PER_STEP", "0"))
QUICK = {"HEALTHY_SECONDS": "10"}


class Interruptions(unittest.TestCase):
    def sweep(self, package: str, script: str, failing: str = "", succeeds: bool = True, **arguments: str) -> None:
        """The steps that match `failing` fail in the first run only. `succeeds` is the result of the second run."""

        def start() -> Node:
            node = Node.running(package)
            node.fail(failing)
            return node

        def outcome(node: Node) -> object:
            files = sorted(node.root.glob("etc/*/*.conf"))
            configs = [text for file in files if "# production" in (text := file.read_text())]
            return node.serving(), node.packages(), configs, node.read("owners")

        def interrupt(step: int, mode: str) -> None:
            node = start()
            node.kill_at(step, mode)
            first = node.run(script, env=QUICK, **arguments)
            context = f"{mode} before step {step} ({steps[step - 1]})\n{first.output}\n{node.read('journal')}"
            self.assertFalse((node.sandbox / "kill").exists(), context)
            self.assertIn(node.serving(), (package.split("_")[1], expected.serving()), context)
            if mode != "crash":
                self.assertFalse(first.succeeded or first.signalled, context)
            if step <= submitted:
                self.assertNotIn("systemctl stop eventstore", node.steps(), context)
                self.assertNotIn("systemctl restart eventstore", node.steps(), context)
            node.fail()
            second = node.run(script, env=QUICK, **arguments)
            self.assertEqual(second.succeeded, succeeds, context + second.output)
            self.assertEqual(outcome(node), expected_outcome, context + second.output)

        expected = start()
        result = expected.run(script, env=QUICK, **arguments)
        self.assertEqual(result.succeeded, succeeds and not failing, result.output)
        steps = expected.steps()
        submitted = steps.index("systemctl start esdb-rollout-maintenance.service") + 1
        if failing:
            expected.fail()
            self.assertTrue(expected.run(script, env=QUICK, **arguments).succeeded)
        expected_outcome = outcome(expected)
        # Before the job is submitted, its unit has no process that could crash.
        kills = [
            (step, mode)
            for step in range(1, len(steps) + 1)
            for modes in [MODES if step > submitted else ("cancel", "reboot")]
            for mode in sorted({modes[(step + turn) % len(modes)] for turn in range(KILLS_PER_STEP or 1)})
        ]
        # After this reboot the job starts without the script that submitted it, and must not touch the server.
        kills = sorted({*kills, (submitted, "reboot")})
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda kill: interrupt(*kill), kills))
        print(f"{script} {arguments}: {len(kills)} kills at {len(steps)} steps")

    def test_move_to_kurrentdb(self) -> None:
        self.sweep("eventstoredb-ee_24.10.14", "upgrade-to-kurrentdb.sh", version="26.0.3")

    def test_setting_that_is_reverted(self) -> None:
        self.sweep("eventstoredb-ee_24.10.14", "change-setting.sh", succeeds=False, setting="ChunkSize", value="0")

    @unittest.skipUnless(KILLS_PER_STEP, "slow")
    def test_setting(self) -> None:
        self.sweep("kurrentdb_26.0.3", "change-setting.sh", setting="ChunkSize", value="5")

    @unittest.skipUnless(KILLS_PER_STEP, "slow")
    def test_upgrade_within_a_release_line(self) -> None:
        self.sweep("eventstoredb-ee_24.10.13", "upgrade-server.sh", version="24.10.14")

    @unittest.skipUnless(KILLS_PER_STEP, "slow")
    def test_upgrade_to_24_10(self) -> None:
        self.sweep("eventstore-oss_23.10.5", "upgrade-server.sh", version="24.10.14")

    @unittest.skipUnless(KILLS_PER_STEP, "slow")
    def test_upgrade_that_is_rolled_back(self) -> None:
        self.sweep("eventstore-oss_23.10.5", "upgrade-server.sh", "^postinst 24", version="24.10.14")

    @unittest.skipUnless(KILLS_PER_STEP, "slow")
    def test_move_that_is_rolled_back(self) -> None:
        self.sweep("eventstoredb-ee_24.10.14", "upgrade-to-kurrentdb.sh", "enable kurrentdb", version="26.0.3")
