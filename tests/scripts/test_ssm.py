"""Tests of `ssm.sh` and `ssm-patch.sh`: delivery, polling, cancellation, credentials and output."""

import re
import unittest

from sandbox import BASE, SCRIPTS, UPDATE, Node, Result, write

PATCH = "ssm-patch.sh"


class SystemsManager(unittest.TestCase):
    def setUp(self) -> None:
        self.node = Node.running()

    def own_script(self, body: str) -> Result:
        """Runs a user's script that sources `ssm.sh`."""
        script = self.node.sandbox / "own.sh"
        write(script, f"#!/usr/bin/env bash\nsource '{SCRIPTS}/ssm.sh'\n{body}\n", 0o755)
        return self.node.run(str(script))

    def count(self, operation: str) -> int:
        return [call[0] for call in self.node.aws()["calls"]].count(operation)

    def assert_unknown(self, result: Result, cause: str) -> None:
        """Asserts that the script failed, and left the worker waiting for a restart."""
        self.assertIn(cause, result.last_line, result.output)
        self.assertEqual((result.succeeded, result.signalled), (False, False))

    def test_rerun_after_a_crash_does_not_send_again(self) -> None:
        for run_id, sent in [("a", 1), ("a", 1), ("b", 2)]:
            result = self.node.run(PATCH, run_id=run_id)
            self.assertEqual((result.succeeded, result.signalled, self.count("send-command")), (True, True, sent))
        self.node.aws(denied={"list-commands": 1})
        self.assertFalse(self.node.run(PATCH).covers_earlier_attempts)
        self.assertEqual(self.count("send-command"), 2)

    def test_attempt_that_sent_nothing_signals_that_at_once(self) -> None:
        role = {"ESDB_ROLLOUT_AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/x"}
        for operation in ["assume-role", "list-commands", "send-command"]:
            with self.subTest(operation):
                self.node.aws(denied={operation: 1})
                before = self.node.read("clock")
                result = self.node.run(PATCH, env=role)
                self.assertIn("AccessDenied", result.last_line)
                self.assertEqual((result.signalled, result.covers_earlier_attempts), (True, False))
                self.assertEqual(self.node.read("clock"), before)
        self.assertFalse(self.node.run(PATCH, "--unknown").covers_earlier_attempts)

    def test_failure_after_any_action_leaves_the_restart_pending(self) -> None:
        second_is_refused = "shell_on_node '' <<<'shutdown -r +1'\non_node Large \"$(seq 20000)\""
        self.assert_unknown(self.own_script(second_is_refused), "MaxDocumentSizeExceeded")
        self.assert_unknown(self.own_script("echo rebooted without SSM; false"), "rebooted")

    def test_workers_variables_apply_unless_the_command_sets_its_own(self) -> None:
        home = str(self.node.sandbox)
        worker = {"HOME": home, "HTTPS_PROXY": "worker", "AWS_CA_BUNDLE": "a b.pem", "SSL_CERT_FILE": f"{home}/clock"}
        env = {f"ESDB_ROLLOUT_AWS_ENV_{name}": value for name, value in worker.items()} | {"HTTPS_PROXY": ""}
        self.node.aws(required_environment=worker | {"HTTPS_PROXY": "", "REQUESTS_CA_BUNDLE": f"{home}/clock"})
        self.assertTrue(self.node.run(PATCH, env=env).succeeded)
        # The packaged service's home does not exist, and `aws` needs one for its cache.
        script = self.node.sandbox / "home.sh"
        write(script, f"#!/usr/bin/env bash\nsource '{SCRIPTS}/ssm.sh'\n[ -w $HOME ]\n", 0o755)
        self.assertTrue(self.node.run(str(script), env={"ESDB_ROLLOUT_AWS_ENV_HOME": f"{home}/missing"}).succeeded)

    def test_misuse_is_explained_and_sends_nothing(self) -> None:
        by_hand = {"ESDB_ROLLOUT_RUN_ID": ""}
        for script in [PATCH, "change-setting.sh", "upgrade-server.sh", "upgrade-to-kurrentdb.sh"]:
            result = self.node.run(script, "--remov", setting="ChunkSize", value="5")
            self.assertIn("unknown option '--remov'", result.last_line)
            self.assertEqual((result.succeeded, result.signalled), (False, True))
            for options in [[], ["--help"]]:
                result = self.node.run(script, *options, env=by_hand)
                self.assertIn("esdb-rollout start --run NAME", result.output)
                self.assertEqual(result.succeeded, bool(options))
        self.assertEqual(self.count("send-command"), 0)

    def test_help_names_the_page_with_the_scripts_configuration(self) -> None:
        for script in [PATCH, "change-setting.sh", "upgrade-server.sh", "upgrade-to-kurrentdb.sh"]:
            usage = self.node.run(script, "--help", env={"ESDB_ROLLOUT_RUN_ID": ""}).output
            (page,) = re.findall(r"docs/\S+[.]md", usage)
            self.assertIn(f'upkeep/{script}"', (SCRIPTS.parents[1] / page).read_text(), page)

    def test_missing_aws_cli_is_explained_without_a_wait(self) -> None:
        directory = self.node.sandbox / "without-aws"
        directory.mkdir()
        for program in (BASE / "bin").iterdir():
            if program.name != "aws":
                (directory / program.name).symlink_to(program)
        result = self.node.run(PATCH, env={"PATH": str(directory)})
        self.assertIn("the AWS CLI is not in", result.last_line, result.output)
        self.assertEqual((result.succeeded, result.signalled), (False, True))

    def test_nodes_share_one_patch_snapshot(self) -> None:
        earlier = UPDATE.replace("1", "2")
        self.node.run(PATCH)
        self.node.run(PATCH, snapshot=earlier)
        sent = [command["parameters"] for command in self.node.aws()["commands"].values()]
        install = {"Operation": ["Install"], "RebootOption": ["RebootIfNeeded"]}
        self.assertEqual(sent, [install | {"SnapshotId": [snapshot]} for snapshot in (UPDATE, earlier)])

    def test_nothing_is_sent_to_an_offline_agent(self) -> None:
        self.node.aws(ping="ConnectionLost")
        self.assertIn("is not online (ConnectionLost)", self.node.run(PATCH).last_line)
        self.assertEqual(self.count("send-command"), 0)
        # The permission for this check is optional.
        self.node.aws(denied={"describe-instance-information": 1})
        self.assertTrue(self.node.run(PATCH).succeeded)

    def test_late_command_does_nothing(self) -> None:
        self.node.aws(delivery_delay=3000)
        self.assertIn("too late", self.own_script("shell_on_node '' <<<'shutdown -r now'").last_line)
        self.assertEqual(self.node.steps(), [])

    def test_job_does_not_restart_the_server_after_the_workers_timeout(self) -> None:
        self.node.aws(delivery_delay=100)
        env = {"ESDB_ROLLOUT_TIMEOUT_SECONDS": "60"}
        result = self.node.run("change-setting.sh", setting="ChunkSize", value="5", env=env)
        self.assertIn("timed out before the restart", result.last_line)
        self.assertEqual(len(self.node.opened()), 1)

    def test_undelivered_or_overdue_command_is_cancelled(self) -> None:
        for cancelled, (state, cause) in enumerate([("Delayed", "did not reach"), ("InProgress", "not finished")], 1):
            self.node.aws(states=[state])
            self.assert_unknown(self.node.run(PATCH), cause)
            self.assertEqual(self.count("cancel-command"), cancelled)

    def test_failed_polls_do_not_cancel(self) -> None:
        self.node.aws(denied={"list-command-invocations": 3})
        self.assertTrue(self.node.run(PATCH).succeeded)
        self.assertEqual(self.count("cancel-command"), 0)
        self.node.aws(denied={"list-command-invocations": 99})
        terminate_at = str(int(self.node.read("clock")) + 10)
        self.assert_unknown(self.node.run(PATCH, env={"TERMINATE_AT": terminate_at}), "AccessDenied")

    def test_command_is_found_after_a_lost_response(self) -> None:
        self.node.aws(loses_response=True)
        self.assertTrue(self.node.run(PATCH).succeeded)
        self.assertEqual(self.count("send-command"), 1)
        self.node.aws(denied={"send-command": 1}, error="InternalServerError")
        self.assert_unknown(self.node.run(PATCH), "InternalServerError")

    def test_script_that_the_agent_lost_may_still_restart_the_node(self) -> None:
        self.node.aws(states=["Failed"])
        self.assert_unknown(self.node.run(PATCH), "with the status Failed")

    def test_role_is_assumed_and_renewed(self) -> None:
        self.node.aws(states=["InProgress"] * 8 + ["Success"])
        result = self.node.run(PATCH, env={"ESDB_ROLLOUT_AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/x"})
        self.assertTrue(result.succeeded, result.output)
        for operation, key in self.node.aws()["calls"]:
            self.assertEqual(key == "worker", operation == "assume-role", operation)

    def test_every_call_uses_the_clusters_region_and_profile(self) -> None:
        env = {"AWS_REGION": "eu-west-1", "AWS_PROFILE": "production"}
        self.node.aws(required_environment=env)
        result = self.node.run(PATCH, env=env | {"ESDB_ROLLOUT_AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/x"})
        self.assertEqual((result.succeeded, result.output), (True, "command command-0: Success\n"))

    def test_automatic_prompt_of_the_aws_cli_is_off(self) -> None:
        self.node.aws(required_environment={"AWS_CLI_AUTO_PROMPT": "off"})
        for env in [{}, {"AWS_CLI_AUTO_PROMPT": "on"}]:
            self.assertTrue(self.node.run(PATCH, env=env).succeeded)

    def test_agent_allows_a_script_as_much_time_as_the_worker_does(self) -> None:
        self.own_script("shell_on_node '' <<<true")
        self.assertEqual(self.node.aws()["commands"]["command-0"]["parameters"], {"executionTimeout": ["7200"]})

    def test_cause_is_the_last_line_even_after_long_output(self) -> None:
        result = self.own_script("""shell_on_node 'x="a\tb"' <<<'seq 2000; echo "disk full: $x" >&2; false; echo no'""")
        self.assertEqual((result.succeeded, result.last_line), (False, "disk full: a\tb"))

    def test_failed_patch_reports_its_exit_status_and_where_the_cause_is(self) -> None:
        errors, cut = "\n----------ERROR-------\n", "Loading\n---Output truncated---"
        status = "failed to run commands: exit status 196"
        log = f"/var/lib/amazon/ssm/i-0123456789abcdef0/document/orchestration/{UPDATE}"
        for output, parts in [
            (f"{cut}{errors}{status}", [log]),
            (f"Loading{errors}Traceback\n---Error truncated----", [log]),
            (f"{cut}{errors}E: dpkg was interrupted{', again' * 40}\n{status}", ["E: dpkg was interrupted", log]),
            (f"No space left{errors}{status}", ["No space left"]),
            (f"{errors}{status}", []),
        ]:
            with self.subTest(output):
                self.node.aws(states=["Failed"], patch_output=output, command_id=UPDATE, response_code="196")
                result = self.node.run(PATCH)
                self.assert_unknown(result, "exit status 196")
                # The worker stores 200 characters of each line.
                for part in parts:
                    self.assertIn(part, result.last_line[:200])

    def test_users_script_sends_each_document_and_must_opt_in_to_the_signal(self) -> None:
        result = self.own_script("shell_on_node x=1 <<<'shutdown -c'\nshell_on_node x=1 <<<'shutdown -r +$x'")
        self.assertEqual((result.succeeded, result.signalled), (True, False), result.output)
        self.assertEqual(self.node.steps(), ["shutdown -c", "shutdown -r +1"])
