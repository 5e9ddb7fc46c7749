"""Tests that `upgrade-server.sh` installs 26.2 only where the server will find a license key."""

import json
import shutil
import unittest

from sandbox import BASE, CONFIG, Node, Result, write

KEY = "C0FFEE-5EC2E7-V3"
YAML = "etc/kurrentdb/kurrentdb.conf"
UNIT = "lib/systemd/system/kurrentdb.service"
DROP_IN = "etc/systemd/system/kurrentdb.service.d/license.conf"
VARIABLE = "KURRENTDB_LICENSING__LICENSE_KEY"
SECTION = {"Licensing": {"LicenseKey": KEY}}
IN_YAML = {YAML: f"Licensing:\n  LicenseKey: {KEY}\n"}

# Text to append to files, by their paths.
Files = dict[str, str]


def unit(*directives: str) -> Files:
    return {DROP_IN: "\n".join(["[Service]", *directives, ""])}


def command_line(options: str) -> Files:
    return unit("ExecStart=", f"ExecStart=/usr/bin/kurrentd {options}")


LICENSED = [
    {YAML: f'licensing:\r\n  # Ours\r\n  licenseKey: "{KEY}" # until May\r\n'},
    {YAML: f"Licensing:LicenseKey: {KEY}\n"},
    {YAML: f"Licensing: {{IncludePortInFingerprint: true, LicenseKey: {KEY}}}\n"},
    {YAML: f"Licensing:\n  LicenseKey: >-\n    {KEY}\n"},
    {"etc/kurrentdb/config/license.json": json.dumps({"KurrentDB": SECTION})},
    {"etc/eventstore/config/license.json": json.dumps({"EventStore": SECTION})},
    {"usr/share/kurrentdb/config/license.json": json.dumps({"licensing": {"license_key": KEY}})},
    unit(f'Environment=NOTE=a "{VARIABLE}={KEY}"'),
    unit(f"Environment=EventStore__Licensing__LicenseKey={KEY}"),
    unit(f"Environment={VARIABLE}={KEY} EVENTSTORE_LICENSING__LICENSE_KEY="),
    unit("EnvironmentFile=-/etc/db.env", f"Environment={VARIABLE}=") | {"etc/db.env": f"{VARIABLE}='{KEY}'\r\n"},
    {"etc/systemd/system.conf": f"DefaultEnvironment={VARIABLE}={KEY}\n"},
    command_line(f"--licensing:license-key \\\n  {KEY}"),
    command_line(f"--EventStore:Licensing:LicenseKey={KEY}"),
    command_line(f"-licensing__license-key={KEY}"),
]

UNLICENSED = [
    {YAML: f"# Licensing:\n#   LicenseKey: {KEY}\n"},
    {YAML: 'Licensing:\n  LicenseKey: " "\n'},
    {YAML: "Licensing:\n  LicenseKey: ~\n"},
    {YAML: "Licensing: {LicenseKey: ''}\n"},
    {YAML: "Licensing:\n  LicenseKey:\n", "etc/kurrentdb/config/license.json": json.dumps(SECTION)},
    {"etc/eventstore/eventstore.conf": IN_YAML[YAML]},
    IN_YAML | unit(f"Environment={VARIABLE}= NOTE=a"),
    unit(f"Environment=KURRENTDB_LICENSING_LICENSE_KEY={KEY}"),
    unit(f"Environment={VARIABLE}={KEY}", "Environment="),
    unit(f"Environment={VARIABLE}={KEY}", f"UnsetEnvironment={VARIABLE}"),
    unit("EnvironmentFile=/etc/db.env", "EnvironmentFile=") | {"etc/db.env": f"{VARIABLE}={KEY}\n"},
    unit(f"ExecStart=/usr/bin/kurrentd --licensing:license-key={KEY}", "ExecStart=", "ExecStart=/usr/bin/kurrentd"),
]


def node_with(files: Files, version: str = "26.0.3") -> Node:
    node = Node.running(f"kurrentdb_{version}")
    for path, text in files.items():
        write(node.root / path, node.read(f"root/{path}") + text)
    node.call("systemctl", "daemon-reload")
    write(node.sandbox / "steps", "")
    return node


def starts_as_26_2(node: Node) -> bool:
    """Whether the stand-in server stays up if it is installed without the script."""
    program = "usr/share/kurrentdb/kurrentd"
    shutil.copy(BASE / "trees/kurrentdb_26.2.0" / program, node.root / program)
    node.call("systemctl", "restart", "kurrentdb")
    return node.serving() == "26.2.0"


class License(unittest.TestCase):
    def upgrade(self, node: Node, version: str = "26.2.1", **env: str) -> Result:
        result = node.run("upgrade-server.sh", version=version, env={"HEALTHY_SECONDS": "10"} | env)
        self.assertNotIn(KEY, result.output + node.read("journal") + node.read("aws.json"))
        return result

    def assert_upgrades(self, node: Node, version: str = "26.2.1", **env: str) -> None:
        result = self.upgrade(node, version, **env)
        self.assertEqual((result.succeeded, node.serving()), (True, version), result.output)

    def assert_refused(self, node: Node, **env: str) -> str:
        before = node.serving()
        result = self.upgrade(node, **env)
        self.assertEqual((result.succeeded, result.signalled, node.serving()), (False, True, before), result.output)
        self.assertEqual(node.steps(), [])
        self.assertIn("without a license", result.last_line)
        return result.last_line

    def test_single_node_is_refused_until_it_states_its_size(self) -> None:
        node = node_with({})
        without_size = CONFIG.replace("ClusterSize: 3\n", "")
        node.config("kurrentdb").write_text(without_size)
        self.assertIn("ClusterSize: 1", self.assert_refused(node))
        node.config("kurrentdb").write_text(without_size + "ClusterSize: 1\n")
        self.assert_upgrades(node)

    def test_unlicensed_node_is_refused_until_it_has_a_key(self) -> None:
        node = node_with({}, "26.1.1")
        self.assertRegex(self.assert_refused(node), f"Licensing:LicenseKey in .*/{YAML}, or stay on 26.0 or 26.1")
        node.config("kurrentdb").write_text(CONFIG + IN_YAML[YAML])
        self.assert_upgrades(node)

    def test_key_is_found_wherever_the_server_reads_it(self) -> None:
        for files in LICENSED:
            with self.subTest(files):
                node = node_with(files)
                # The download follows the check, and ending there saves the time of an upgrade.
                self.assertIn("was not found", self.upgrade(node, "26.2.99").last_line)
                self.assertTrue(starts_as_26_2(node), node.read("journal"))

    def test_key_that_the_server_would_not_use_does_not_count(self) -> None:
        for files in UNLICENSED:
            with self.subTest(files):
                node = node_with(files)
                self.assert_refused(node)
                self.assertFalse(starts_as_26_2(node))

    def test_refusal_names_a_blank_value_that_overrides_the_file(self) -> None:
        node = node_with(IN_YAML | unit(f"Environment={VARIABLE}="))
        self.assertIn("the unit kurrentdb overrides it with a blank value", self.assert_refused(node))

    def test_key_in_an_edit_that_the_upgrade_discards_does_not_count(self) -> None:
        directive = f"Environment={VARIABLE}={KEY}"
        self.assert_refused(node_with({UNIT: f"{directive}\n"}), DISCARD_UNIT_EDITS="yes")
        self.assert_upgrades(node_with({UNIT: f"{directive}\n"} | unit(directive)), DISCARD_UNIT_EDITS="yes")

    def test_prerelease_may_have_run_without_a_key(self) -> None:
        self.assert_refused(node_with({}, "26.2.0-rc.1"))

    def test_single_node_needs_no_key(self) -> None:
        self.assert_upgrades(node_with(unit("Environment=KURRENTDB_CLUSTER_SIZE=1")))
