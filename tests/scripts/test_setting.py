"""Tests of `change-setting.sh`, and of its editor for the configuration file."""

import subprocess
import unittest

from sandbox import CONFIG, SCRIPTS, Node, write

SEEDS = "GossipSeed:\n  - a:2113\n  # b is in another zone\n  - b:2113\n"
NESTED = "Licensing:\n    LicenseKey: k\nEnabled: 1\nAutoScavenge:\n    Enabled: true # nightly\n"

# The file, the action, the setting, and the expected output. `set` gives the setting the value 9.
EDITS = [
    ("A: 1\nB: 2\n", "set", "a", "A: 9\nB: 2\n"),
    ("A: 1\n", "set", "AB", "A: 1\nAB: 9\n"),
    ("\n", "set", "A", "\nA: 9\n"),
    ("# A: 1\n", "set", "A", "# A: 1\nA: 9\n"),
    ("'A' : \"x # y\"  # why\n", "set", "A", "'A': 9 # why\n"),
    (f"{SEEDS}\n# disks\nDb: /d\n", "set", "GossipSeed", "GossipSeed: 9\n\n# disks\nDb: /d\n"),
    ("GossipSeed:\n- a:2113\n- b:2113\nDb: /d\n", "remove", "GossipSeed", "Db: /d\n"),
    (SEEDS, "set", "A", f"{SEEDS}A: 9\n"),
    ("A: [\n  x,\n'y]'\n]\nB: 2\n", "set", "A", "A: 9\nB: 2\n"),
    ('A: "x\nB: 1"\n', "set", "B", 'A: "x\nB: 1"\nB: 9\n'),
    ("A: |\n  B: it's\n  # text\nC: it's\n", "remove", "A", "C: it's\n"),
    ("  A: 1\n  B: 2\n", "set", "B", "  A: 1\n  B: 9\n"),
    ("  A: 1\n", "set", "B", "  A: 1\n  B: 9\n"),
    (NESTED, "set", "Enabled", NESTED.replace("1", "9")),
    (NESTED, "set", "AutoScavenge:Enabled", NESTED.replace("true", "9")),
    (NESTED, "set", "Licensing:Url", NESTED.replace("k\n", "k\n    Url: 9\n")),
    (NESTED, "set", "A:B:C", f"{NESTED}A:\n  B:\n    C: 9\n"),
    (NESTED, "remove", "Licensing:LicenseKey", NESTED[NESTED.index("Enabled") :]),
    (NESTED, "remove", "LicenseKey", NESTED),
    ("A:\n  B: 1\n  C: 2\n", "remove", "A:B", "A:\n  C: 2\n"),
    ("A:B: 1\n", "set", "A:B", "A:B: 9\n"),
    ("Db: '/my data' # disk\n", "get", "db", "/my data\n"),
    ("Db:\n  /data\n", "get", "Db", "/data\n"),
    ("A:\n  Db: /data\n", "get", "Db", ""),
    ("A: {AB: 1, b: 'x, y' , C: 3} # note\n", "get", "A:B", "x, y\n"),
    ("A: {AB: 1}\n", "get", "A:B", ""),
    ("A: >-\n  text\nB: 1\n", "get", "A", "text\n"),
]

# The file, the setting, and why it cannot be set.
REFUSALS = [
    ("A: 1\na: 2\n", "A", "line 2 of FILE repeats the key of line 1"),
    (NESTED, "Licensing", "is a section"),
    ("A:B: 1\n", "A", "is part of the section"),
    ("A: {B: 1}\n", "A:B", "has a value on the same line"),
    (SEEDS, "GossipSeed:A", "is not a key"),
    ('{"A": 1}\n', "A", "is not a key"),
    ("  A: 1\nB: 2\n", "B", "is not a key"),
    ("A: &x 1\nB: *x\n", "A", "anchor"),
    ("A:\n\tB: 1\n", "A:B", "tab"),
    ("A: 1\n---\nA: 2\n", "A", "document"),
    ("A: [1,\n", "B", "ends inside"),
    ("A: 1\rB: 2\r", "B", "line endings"),
]


def edit(text: str, action: str, setting: str, value: str = "9") -> tuple[str, str]:
    """Runs the editor, and returns its output and its error."""
    environment = {"PATH": "/usr/bin:/bin", "FILE": "FILE", "ACTION": action, "SETTING": setting, "VALUE": value}
    line = ["awk", "-f", str(SCRIPTS / "node/config.awk")]
    ran = subprocess.run(line, input=text.encode(), env=environment, capture_output=True)
    assert bool(ran.returncode) == bool(ran.stderr), ran
    return ran.stdout.decode(), ran.stderr.decode()


class Editor(unittest.TestCase):
    def test_edits_in_every_form_of_a_file(self) -> None:
        for text, action, setting, expected in EDITS:
            for prefix, newline in [("", "\n"), ("", "\r\n"), ("\ufeff", "\n"), ("\ufeff# note\n---\n", "\r\n")]:
                file = (prefix + text).replace("\n", newline)
                wanted = expected if action == "get" else (prefix + expected).replace("\n", newline)
                with self.subTest(file=file, action=action, setting=setting):
                    self.assertEqual(edit(file, action, setting), (wanted, ""))
                    if text.strip() and file.count("\n") > 1:
                        self.assertEqual(edit(file.removesuffix(newline), action, setting), (wanted, ""))

    def test_value_that_is_yaml_syntax_is_quoted(self) -> None:
        for value in ["-", "a:", ",a"]:
            self.assertEqual(edit("A: 1", "set", "A", value), (f'A: "{value}"\n', ""))

    def test_refusals(self) -> None:
        for text, setting, reason in REFUSALS:
            with self.subTest(text):
                self.assertIn(reason, edit(text, "set", setting)[1])


class ChangeSetting(unittest.TestCase):
    def test_setting_is_changed_and_removed(self) -> None:
        node = Node.running()
        node.config().write_text(SEEDS + CONFIG)
        result = node.run("change-setting.sh", setting="GossipSeed", value="c:2113,d:2113")
        self.assertTrue(result.succeeded and result.signalled, result.output)
        self.assertEqual(node.config().read_text(), "GossipSeed: c:2113,d:2113\n" + CONFIG)
        self.assertTrue(node.run("change-setting.sh", "--remove", setting="GossipSeed").succeeded)
        self.assertEqual((node.config().read_text(), node.config().stat().st_mode & 0o777), (CONFIG, 0o640))
        self.assertEqual(len(node.opened()), 3)

    def test_refusals_do_not_restart_the_server(self) -> None:
        node = Node.running()
        override = "[Service]\nEnvironment=EVENTSTORE_NODE_PRIORITY=1\n"
        write(node.root / "etc/systemd/system/eventstore.service.d/env.conf", override)
        node.call("systemctl", "daemon-reload")
        for setting, value, cause in [
            ("not a name", "1", "expected --argument setting"),
            ("Db", "$(reboot)", "expected --argument value"),
            ("Db", "", "expected --argument value"),
            ("Db:Path", "1", "line 2 of"),
            ("NodePriority", "2", "overrides the configuration file"),
            ("NoSuchOption", "1", "is not a known option"),
            ("StreamInfoCacheCapacity", "many", "Failed to convert"),
        ]:
            result = node.run("change-setting.sh", setting=setting, value=value)
            self.assertIn(cause, result.last_line, result.output)
            self.assertEqual((result.succeeded, result.signalled), (False, True))
            self.assertEqual((node.config().read_text(), len(node.opened())), (CONFIG, 1))

    def test_setting_that_passes_validation_is_judged_by_health(self) -> None:
        # With the first setting, the server exits after 8 s, and systemd restarts it 10 s later.
        for setting, value, cause in [
            ("ChunkSize", "0", "the server exits: Host terminated unexpectedly"),
            ("GossipSeed", "nowhere:2113", "not healthy after 60 s: its state is discoverleader"),
        ]:
            node = Node.running()
            result = node.run("change-setting.sh", setting=setting, value=value, env={"HEALTH_TIMEOUT_SECONDS": "60"})
            self.assertIn(f"the previous configuration was restored. Cause: {cause}", result.last_line)
            self.assertEqual((result.succeeded, result.signalled), (False, True))
            self.assertEqual((node.config().read_text(), node.serving()), (CONFIG, "24.10.13"))

    def test_initializing_server_is_awaited_until_the_timeout_and_never_reverted(self) -> None:
        limits = {"HEALTH_TIMEOUT_SECONDS": "30", "HEALTHY_SECONDS": "1", "ESDB_ROLLOUT_TIMEOUT_SECONDS": "180"}
        for seconds, succeeds in [(60, True), (1000, False)]:
            node = Node.running()
            write(node.sandbox / "initializes", f"{seconds}\n")
            result = node.run("change-setting.sh", setting="ChunkSize", value="5", env=limits)
            self.assertEqual((result.succeeded, result.signalled), (succeeds, True), result.output)
            self.assertEqual((node.config().read_text(), len(node.opened())), (CONFIG + "ChunkSize: 5\n", 2))
        self.assertRegex(result.last_line, r"still initializing.*cp -p \S+conf.before \S+conf && systemctl restart")


class WholeConfiguration(unittest.TestCase):
    """The script must not report a change that the server would ignore."""

    def assert_refused(self, node: Node, cause: str, setting: str, value: str = "") -> None:
        before = node.opened()
        result = node.run("change-setting.sh", *([] if value else ["--remove"]), setting=setting, value=value)
        self.assertRegex(result.last_line, cause, result.output)
        self.assertEqual((result.succeeded, result.signalled, node.opened()), (False, True, before))

    def change(self, node: Node, setting: str, value: str = "") -> str:
        options = [] if value else ["--remove"]
        result = node.run("change-setting.sh", *options, setting=setting, value=value, env={"HEALTHY_SECONDS": "1"})
        self.assertTrue(result.succeeded, result.output)
        return result.last_line

    def test_json_overrides_the_yaml_file_on_24_10(self) -> None:
        node = Node.running()
        text = """{ // "EventStore": { "NodePriority": 1 },
          "Other": { "NodePriority": "a \\" // b" }, /* "EventStore:NodePriority": 1,
          } */ "eventstore": { "gossipSeed": ["a:1", "b:1",], "Empty": {}, "AutoScavenge": { "Enabled": true }, },
        }"""
        write(node.root / "etc/eventstore/config/my settings.json", "\ufeff" + text.replace("\n", "\r\n"))
        write(node.root / "usr/share/eventstore/config/a.json", "")
        (node.root / "usr/share/eventstore/config/a.json").write_text('{"EventStore:ChunkSize":3}', "utf-16")
        node.config().write_text(CONFIG + "AllowUnknownOptions: true\n")
        self.assert_refused(node, "my settings.json sets GossipSeed", "GossipSeed", "c:1")
        self.assert_refused(node, "my settings.json sets AutoScavenge:enabled", "AutoScavenge:enabled", "false")
        self.assert_refused(node, "a.json sets ChunkSize", "ChunkSize")
        self.assert_refused(node, "metricsconfig.json sets", "Metrics:ExpectedScrapeIntervalSeconds", "5")
        self.change(node, "NodePriority", "2")
        self.assertIn("NodePriority: 2", node.read("options"))

    def test_yaml_file_overrides_json_on_26_0(self) -> None:
        node = Node.running("kurrentdb_26.0.3")
        write(node.root / "etc/eventstore/config/a.json", '{"EventStore": {"ChunkSize": 3}, "NodePriority": 1}')
        write(node.root / "etc/kurrentdb/config/b.json", '{"KurrentDB": {"Db": "/data/db"}}')
        self.change(node, "ChunkSize", "5")
        self.assertIn("ChunkSize: 5", node.read("options"))
        for setting, file in [("ChunkSize", "a"), ("NodePriority", "a"), ("Db", "b")]:
            self.assert_refused(node, f"{file}.json sets {setting}", setting)
        # The packaged file holds the defaults, so removing an override works.
        node.config("kurrentdb").write_text(CONFIG + "Metrics:\n  ExpectedScrapeIntervalSeconds: 5\n")
        self.change(node, "Metrics:ExpectedScrapeIntervalSeconds")

    def test_23_10_ignores_sections_and_json(self) -> None:
        node = Node.running("eventstore-oss_23.10.5")
        write(node.root / "etc/eventstore/config/a.json", '{"EventStore": {"ChunkSize": 3}}')
        self.assert_refused(node, "ignores nested settings", "AutoScavenge:Enabled", "true")
        self.change(node, "ChunkSize", "5")
        self.assertIn("ChunkSize: 5", node.read("options"))

    def test_every_form_of_an_override_in_the_unit(self) -> None:
        node = Node.running()
        unit = "[Service]\nEnvironment=EventStore__AutoScavenge__Enabled=true\nEnvironmentFile=-/etc/default/es*\n"
        write(node.root / "etc/systemd/system/eventstore.service.d/env.conf", unit + "EnvironmentFile=-/missing\n")
        write(node.root / "etc/default/esdb", "# EVENTSTORE_CHUNK_SIZE=1\nEVENTSTORE_NODE_PRIORITY=1\n")
        write(node.root / "etc/default/es-other", "NOTE=eventstore_chunk_size\nOPTIONS='--db /data/db --insecure'")
        node.call("systemctl", "daemon-reload")
        for setting in ["AutoScavenge:Enabled", "NodePriority", "Insecure"]:
            self.assert_refused(node, "overrides the configuration file", setting, "2")
        self.change(node, "ChunkSize", "5")

    def test_file_that_configuration_management_owns_is_not_edited(self) -> None:
        node = Node.running()
        for header, owner in [
            ("# This file is managed by Puppet. DO NOT EDIT.\n", "Puppet"),
            ("\ufeff---\r\n#\r\n# Ansible managed\r\n", "Ansible"),
            ("\n# Generated by Chef for node1\n", "Chef"),
            ("# SALTSTACK\n# Local changes will be overwritten\n", "SALTSTACK"),
        ]:
            node.config().write_text(header + CONFIG)
            self.assert_refused(node, f"^{owner} manages .*esdb-rollout apply --strategy reboot", "ChunkSize", "5")
        # A tool that wrote the file once, or that is only mentioned, does not own it.
        text = f"# Generated by cloud-init for basalt\n{CONFIG}# Puppet manages the disks\nNodePriority: 1\n"
        node.config().write_text(text)
        for directory in ["opt/puppetlabs/puppet/cache", "var/cache/puppet"]:
            resources = node.root / directory / "state/resources.txt"
            write(resources, "package[curl]\nfile[/etc/eventstore/eventstore.conf]\n")
            self.assert_refused(node, "^Puppet manages .* --cluster prod$", "NodePriority")
            # The file needs no edit.
            self.change(node, "NodePriority", "1")
            write(resources, "file[/etc/eventstore]\nfile[/etc/eventstore/eventstore.conf.example]\n")
        self.change(node, "ChunkSize", "5")

    def test_option_that_the_server_accepts_and_ignores(self) -> None:
        node = Node.running()
        node.config().write_text(CONFIG + "AllowUnknownOptions: true\n")
        self.assert_refused(node, "does not know NoSuchOption", "NoSuchOption", "1")
        self.assert_refused(node, "has no effect", "ChunkInitialReaderCount", "1")
        node.config().write_text(CONFIG + "ChunkInitialReaderCount: 1\n")
        self.change(node, "ChunkSize", "5")

    def test_removal_of_an_absent_setting(self) -> None:
        node = Node.running()
        for setting in ["NoSuchOption", "No:Such"]:
            self.assert_refused(node, f"does not set {setting}.*spelling", setting)
        # Other nodes may have the setting, so this node must not end the update.
        self.assertIn("did not set NodePriority, and was not changed", self.change(node, "NodePriority"))

    def test_retry_succeeds_and_keeps_the_previous_file(self) -> None:
        for value in ["false", ""]:
            node = Node.running()
            node.config().write_text(CONFIG + NESTED)
            for _ in range(2):
                self.change(node, "AutoScavenge:Enabled", value)
            self.assertEqual(node.config().with_suffix(".conf.before").read_text(), CONFIG + NESTED)

    def serving_with(self, settings: str) -> Node:
        node = Node.running()
        node.config().write_text(CONFIG + settings)
        node.call("systemctl", "restart", "eventstore")
        return node

    def test_change_that_would_break_the_cluster_is_refused(self) -> None:
        node = self.serving_with("IntIp: 10.0.1.11\nExtIp: 0.0.0.0\nHttpPortAdvertiseAs: 443\n")
        for setting, value, cause in [
            ("memdb", "True", "MemDb"),
            ("Db", "/data/other", "Db from /data/db to /data/other"),
            ("db", "/data/DB", "Db from /data/db to /data/DB"),
            ("Db", "", "Db from /data/db to its default"),
            ("EventStore:MemDb", "true", "without a section"),
            ("ReadOnlyReplica", "true", "ReadOnlyReplica from false to true"),
            ("IsDataPlaneNode", "true", "IsDataPlaneNode.*needs downtime"),
            ("iskontrolplanenode", "True", "IsKontrolPlaneNode.*needs downtime"),
            ("KurrentDB:IsDataPlaneNode", "true", "without a section"),
            ("CLUSTERSIZE", "5", "ClusterSize from 3 to 5"),
            ("ClusterSize", "", "ClusterSize from 3 to 1"),
            ("NodePort", "2114", "HTTP port from 2113 to 2114"),
            ("HttpPort", "2114", "HTTP port from 2113 to 2114"),
            ("NodePortAdvertiseAs", "2113", "HTTP port from 443 to 2113"),
            ("HttpPortAdvertiseAs", "", "HTTP port from 443 to 2113"),
            ("AdvertiseNodePortToClientAs", "80", "clients from 443 to 80"),
            ("AdvertiseHttpPortToClientAs", "80", "clients from 443 to 80"),
            ("IntIp", "", "loopback.*set ReplicationIp"),
            ("ExtIp", "", "loopback.*set NodeIp"),
            ("ReplicationHostAdvertiseAs", "localhost", "loopback"),
            ("NodeHostAdvertiseAs", "127.0.0.1", "loopback"),
        ]:
            with self.subTest(setting=setting, value=value):
                self.assert_refused(node, cause, setting, value)

    def test_kontrol_plane_keeps_the_nodes_addresses(self) -> None:
        node = Node.running("kurrentdb_26.2.1")
        addresses = "Licensing:\n  LicenseKey: k\nNodeIp: 10.0.1.11\nReplicationIp: 10.0.1.11\n"
        node.config("kurrentdb").write_text(CONFIG + addresses)
        self.change(node, "ReplicationPort", "1114")

        addresses += "ReplicationPort: 1114\nIsDataPlaneNode: true\nAllowUnknownOptions: true\nIntIp: 10.0.1.11\n"
        node.config("kurrentdb").write_text(CONFIG + addresses)
        hosts = "NodeIp ReplicationIp NodeHostAdvertiseAs ReplicationHostAdvertiseAs AdvertiseHostToClientAs"
        ports = "NodePort ReplicationPort ReplicationTcpPortAdvertiseAs KontrollerPort KontrollerPortAdvertiseAs"
        ports += " TcpPlugin:NodeTcpPort TcpPlugin:NodeTcpPortAdvertiseAs"
        changes = [(name, "10.0.1.12") for name in [*hosts.split(), "KontrollerHostAdvertiseAs"]]
        changes += [(name, "4000") for name in ports.split()]
        for setting, value in [*changes, ("ReplicationPort", "")]:
            with self.subTest(setting=setting, value=value):
                self.assert_refused(node, "Kontrol Plane keeps", setting, value)
        self.assert_refused(node, "without a section", "KurrentDB:KontrollerPort", "4000")

        self.change(node, "IntIp")
        self.change(node, "KontrollerHostAdvertiseAs", "10.0.1.11")
        self.change(node, "KontrolPlaneBootstrapSeed", "a:3113,b:3113")
        self.change(node, "GossipSeed", "a:2113,b:2113")

    def test_options_can_be_renamed_and_mem_db_turned_off(self) -> None:
        node = self.serving_with("IntIp: 10.0.1.11\nHttpPortAdvertiseAs: 443\nMemDb: true\n")
        self.change(node, "ReplicationIp", "10.0.1.11")
        self.change(node, "IntIp")
        self.change(node, "NodePortAdvertiseAs", "443")
        self.change(node, "HttpPortAdvertiseAs")
        self.change(node, "MemDb")

    def test_file_is_restored_if_replication_no_longer_accepts_connections(self) -> None:
        for ip in ["10.0.1.11", "0.0.0.0"]:
            node = self.serving_with(f"ReplicationIp: {ip}\n")
            before = node.config().read_text()
            result = node.run("change-setting.sh", setting="ReplicationTcpPortAdvertiseAs", value="1113")
            self.assertRegex(result.last_line, "was restored.*replication address.*1113")
            self.assertEqual((result.succeeded, node.config().read_text(), node.serving()), (False, before, "24.10.13"))
        self.change(node, "ReplicationPort", "1113")
        # Behind NAT, a node may never have reached its own address.
        self.change(self.serving_with("ReplicationHostAdvertiseAs: nat.test\n"), "NodePriority", "1")

    def test_outcome_and_cause_survive_a_stack_trace_in_either_log_format(self) -> None:
        for log_format in ["Plain", "Json"]:
            node = self.serving_with(f"LogConsoleFormat: {log_format}\n")
            with self.subTest(log_format):
                result = node.run("change-setting.sh", setting="Index", value="/unwritable")
                self.assertRegex(result.last_line[:200], "was restored.*Access to the path '/unwritable' is denied.$")
        self.assert_refused(node, "does not set NoSuchOption.*spelling", "NoSuchOption")
        self.assert_refused(node, "Plain or Json", "LogConsoleFormat", "Xml")
