"""Tests of `upgrade-server.sh` and `upgrade-to-kurrentdb.sh`, and of the manual's steps for undoing them."""

import json
import re
import shutil
import unittest
from contextlib import ExitStack

from sandbox import BASE, CONFIG, SCRIPTS, Node, Result, write

UPGRADE, MOVE = "upgrade-server.sh", "upgrade-to-kurrentdb.sh"
OSS, EE = "eventstore-oss_23.10.5", "eventstoredb-ee_24.10.13"


class Upgrade(unittest.TestCase):
    def assert_refused(self, node: Node, result: Result, cause: str) -> None:
        self.assertIn(cause, result.last_line, result.output)
        self.assertEqual((result.succeeded, result.signalled), (False, True))
        self.assertEqual((len(node.opened()), node.serving()), (1, node.opened()[0]), "the server keeps running")

    def assert_upgrades(self, node: Node, script: str, package: str, version: str, **env: str) -> str:
        result = node.run(script, version=version, env=env)
        self.assertTrue(result.succeeded and result.signalled, result.output + node.read("journal"))
        self.assertEqual((node.serving(), node.packages()), (version, [f"{package} {version} hold ok installed"]))
        return result.last_line

    def test_every_supported_upgrade_in_turn(self) -> None:
        node = Node.running(OSS)
        write(node.root / "etc/systemd/system/eventstore.service.d/limits.conf", "[Service]\nLimitNOFILE=500000\n")
        self.assertNotIn("purge", self.assert_upgrades(node, UPGRADE, "eventstore-oss", "23.10.8"))
        self.assertIn("never purge eventstore-oss", self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.13"))
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")
        self.assertIn("never purge eventstoredb-ee", self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.2"))
        self.assert_upgrades(node, UPGRADE, "kurrentdb", "26.0.3")
        self.assertEqual(node.opened(), ["23.10.5", "23.10.8", "24.10.13", "24.10.14", "26.0.2", "26.0.3"])
        config = node.config("kurrentdb")
        self.assertEqual((config.read_text(), config.stat().st_mode & 0o777), (CONFIG, 0o640))
        self.assertIn("LimitNOFILE=500000", node.call("systemctl", "cat", "kurrentdb"))
        self.assertIn("usermod --append --groups 110 kurrent", node.steps())
        # A setting now goes to KurrentDB's file, and a reinstalled old package does not start.
        self.assertTrue(node.run("change-setting.sh", setting="ChunkSize", value="5").succeeded)
        self.assertEqual((node.config().read_text(), config.read_text()), (CONFIG, CONFIG + "ChunkSize: 5\n"))
        node.call("dpkg", "--install", f"{BASE}/{EE}.deb")
        self.assertEqual(node.serving(), "26.0.3")

    def test_releases_after_26_0_are_reached_through_it(self) -> None:
        node = Node.running("kurrentdb_25.1.4")
        for version in ["26.1.0", "26.2.0"]:
            self.assert_refused(node, node.run(UPGRADE, version=version), "upgrade it to 26.0 first")
        for version in ["26.0.3", "26.1.0", "26.1.1", "26.2.0", "26.2.1"]:
            self.assert_upgrades(node, UPGRADE, "kurrentdb", version, HEALTHY_SECONDS="5")
        self.assertIn("an older server must not open", node.run(UPGRADE, version="26.1.1").last_line)
        self.assert_upgrades(Node.running("kurrentdb_26.0.3"), UPGRADE, "kurrentdb", "26.2.0", HEALTHY_SECONDS="5")

    def test_old_package_that_replaces_kurrentdb_is_not_started(self) -> None:
        node = Node.running(EE)
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        node.call("dpkg", "--force-hold", "--remove", "kurrentdb")
        node.call("dpkg", "--install", f"{BASE}/{EE}.deb")
        write(node.sandbox / "owners", "")
        for script, version in [(UPGRADE, "24.10.14"), (MOVE, "26.0.3")]:
            self.assertIn("KurrentDB may have opened", node.run(script, version=version).last_line)
        node.call("rm", "-r", "root/etc/systemd/system/eventstore.service.d")
        write(node.sandbox / "opened", "")
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_commercial_package_is_replaced(self) -> None:
        self.assert_upgrades(Node.running("eventstore-commercial_23.10.5"), UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_move_names_the_default_database_directory(self) -> None:
        node = Node.running(EE)
        node.config().write_text("ClusterSize: 3\n")
        write(node.sandbox / "owners", "/var/lib/eventstore 901 901\n")
        self.assert_refused(node, node.run(MOVE, version="26.0.3"), "found no database in /var/lib/eventstore")
        write(node.root / "var/lib/eventstore/writer.chk", "")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        self.assertEqual(node.config("kurrentdb").read_text(), "ClusterSize: 3\nDb: /var/lib/eventstore\n")

    def test_move_reassigns_every_file_that_the_server_needs(self) -> None:
        node = Node.running(EE)
        paths = {"Index": "/index", "Log": "/logs", "CertificateFile": "/tls/crt", "TrustedRootCertificatesPath": "/ca"}
        node.config().write_text(CONFIG + "".join(f"{name}: {path}\n" for name, path in paths.items()))
        for file in ["index/map", "logs/log", "tls/crt", "ca/crt"]:
            write(node.root / file, "")
        owners = node.read("owners") + "/index/map 901 901\n/logs/log 901 901\n/tls 0 901\n/tls/crt 0 901\n"
        owners += "/ca/crt 0 901\n"
        write(node.sandbox / "owners", owners + "/etc/kurrentdb/kurrentdb.conf 0 0\n")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        self.assertEqual(node.read("owners"), owners.replace("901", "902") + "/etc/kurrentdb/kurrentdb.conf 902 902\n")

    def with_links(self, owners: str) -> Node:
        """Returns a node whose certificate is renewed by certbot, and whose default index directory is a link."""
        node = Node.running(EE)
        node.config().write_text(CONFIG + "CertificateFile: /certbot/live/crt\n")
        for file in ["certbot/archive/crt", "certbot/live/README", "fast/index/map"]:
            write(node.root / file, "")
        (node.root / "certbot/live/crt").symlink_to("../archive/crt")
        (node.root / "data/db/index").symlink_to(node.root / "fast/index")
        write(node.sandbox / "owners", node.read("owners") + owners)
        return node

    def test_move_reassigns_both_ends_of_a_link(self) -> None:
        node = self.with_links("/certbot/live 0 901\n/certbot/archive 0 901\n/fast 901 901\n/fast/index/map 901 901\n")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")

    def test_move_is_undone_if_the_new_user_cannot_follow_a_link(self) -> None:
        for directory in ["/certbot/live", "/fast"]:
            node = self.with_links(f"{directory} 0 0\n")
            result = node.run(MOVE, version="26.0.3")
            self.assertRegex(result.last_line, f"was restored.*the user kurrent cannot read .*{directory}/")

    def test_move_keeps_a_dependency_on_the_databases_mount(self) -> None:
        node = Node.running(EE)
        drop_in = "[Unit]\nRequiresMountsFor=/var/lib/eventstore\n"
        write(node.root / "etc/systemd/system/eventstore.service.d/mount.conf", drop_in)
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        self.assertIn(drop_in, node.call("systemctl", "cat", "kurrentdb"))

    def test_move_reassigns_paths_from_json_and_the_unit(self) -> None:
        node = Node.running(EE)
        node.config().write_text("ClusterSize: 3\n")
        keys = {"MasterKey": {"File": {"KeyPath": "/keys"}}}
        settings = json.dumps({"EventStore": {"Db": "/data/db", "index": "/index", "EncryptionAtRest": keys}})
        write(node.root / "etc/eventstore/config/a.json", '{"EventStore": {"Index": "/unused"}}')
        write(node.root / "etc/eventstore/config/b.json", settings.replace("/i", "\\/i"))
        for unit in ["eventstore", "kurrentdb"]:
            environment = f"[Service]\nEnvironment={unit.upper()}_LOG=/logs\n"
            write(node.root / f"etc/systemd/system/{unit}.service.d/env.conf", environment)
        node.call("systemctl", "daemon-reload")
        files = ["index/map", "keys/1", "logs/log"]
        for file in files:
            write(node.root / file, "")
        write(node.sandbox / "owners", node.read("owners") + "".join(f"/{file} 901 901\n" for file in files))
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        self.assertEqual(node.config("kurrentdb").read_text(), "ClusterSize: 3\n")

    def test_upgrade_does_not_change_the_value_of_a_setting(self) -> None:
        for package, script, version, directory, settings, cause in [
            # 24.10 starts to read JSON files.
            (OSS, UPGRADE, "24.10.14", "etc", {"EventStore": {"Db": "/data/other"}}, "db from .*conf.*a.json"),
            # 26.0 prefers the YAML file, has another installation directory, and needs no section.
            (EE, MOVE, "26.0.3", "etc", {"EventStore": {"ClusterSize": 5}}, "clustersize from .*a.json.*conf"),
            (EE, MOVE, "26.0.3", "usr/share", {"EventStore": {"GossipSeed": ["a:1"]}}, "gossipseed from .*default"),
            (EE, MOVE, "26.0.3", "etc", {"Index": "/index"}, "index from its default.*a.json"),
        ]:
            with self.subTest(cause):
                node = Node.running(package)
                file = node.root / directory / "eventstore/config/a.json"
                write(file, json.dumps(settings))
                result = node.run(script, version=version)
                self.assert_refused(node, result, "would change a setting")
                self.assertRegex(result.last_line, cause)
        # An equal value, and a new setting for the new version, are no obstacle.
        write(file, json.dumps({"EventStore": {"ClusterSize": 3}, "KurrentDB": {"NodePriority": 1}}))
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")

    def test_edits_in_the_installation_directory_are_not_lost(self) -> None:
        node = Node.running(EE)
        write(node.root / "usr/share/eventstore/metricsconfig.json", "{}")
        self.assert_refused(node, node.run(UPGRADE, version="24.10.14"), "metricsconfig.json; copy it to")
        write(node.root / "etc/eventstore/metricsconfig.json", "{}")
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_refusals_leave_the_server_running(self) -> None:
        for package, script, version, setting, cause in [
            (OSS, UPGRADE, "24.10.14; reboot", "", "expected a version"),
            (OSS, UPGRADE, "24.10.99", "", "Version '24.10.99' for 'eventstoredb-ee' was not found"),
            (OSS, UPGRADE, "24.10.14", "TcpReadTimeoutMs: 1\n", "The option TcpReadTimeoutMs is not a known option"),
            (EE, UPGRADE, "24.10.13", "TcpReadTimeoutMs: 1\n", "The option TcpReadTimeoutMs is not a known option"),
            (OSS, MOVE, "26.0.3", "", "upgrade it to 24.10"),
            ("eventstore-oss_20.10.4", UPGRADE, "24.10.14", "", "needs 21.10 or later"),
            (EE, MOVE, "26.0.3", "ExtIp: 10.0.1.11\n", "The option ExtIp is not a known option"),
            (EE, UPGRADE, "26.0.3", "", "use upgrade-to-kurrentdb.sh"),
            (EE, UPGRADE, "26.1.0", "", "upgrade it to 26.0 first"),
            (EE, MOVE, "26.1.0", "", "expected a version of 26.0"),
            ("kurrentdb_26.0.3", UPGRADE, "26.3.0", "", "expected a version"),
            (EE, UPGRADE, "23.10.8", "", "an older server must not open"),
            (EE, UPGRADE, "24.10.9", "", "an older server must not open"),
        ]:
            with self.subTest(cause):
                node = Node.running(package)
                node.config().write_text(CONFIG + setting)
                self.assert_refused(node, node.run(script, version=version), cause)

    def test_changes_to_the_unit_are_not_lost_silently(self) -> None:
        node = Node.running(EE)
        unit = node.root / "lib/systemd/system/eventstore.service"
        unit.write_text(unit.read_text() + "LimitNOFILE=500000\n")
        self.assert_refused(node, node.run(UPGRADE, version="24.10.14"), "would discard your edits")
        drop_in = "etc/systemd/system/{}.service.d/env.conf"
        write(node.root / drop_in.format("eventstore"), "[Service]\nEnvironment=EVENTSTORE_INDEX=/index\n")
        result = node.run(MOVE, version="26.0.3", env={"DISCARD_UNIT_EDITS": "yes"})
        self.assert_refused(node, result, "write its equivalent")
        write(node.root / drop_in.format("kurrentdb"), "[Service]\nEnvironment=KURRENTDB_INDEX=/index\n")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3", DISCARD_UNIT_EDITS="yes")

    def test_options_in_the_units_environment_are_validated(self) -> None:
        node = Node.running(OSS)
        drop_in = "etc/systemd/system/{}.service.d/env.conf"
        options = '[Service]\nEnvironment="NOTE=a b" EVENTSTORE_ENABLE_EXTERNAL_TCP=false\n'
        write(node.root / drop_in.format("eventstore"), options)
        node.call("systemctl", "daemon-reload")
        self.assert_refused(node, node.run(UPGRADE, version="24.10.14"), "EnableExternalTcp is not a known option")
        # KurrentDB's unit has its own environment, which systemd reports only once the unit is installed.
        node = Node.running(EE)
        write(node.root / drop_in.format("kurrentdb"), "[Service]\nEnvironment=KURRENTDB_EXT_IP=10.0.1.11\n")
        self.assertRegex(node.run(MOVE, version="26.0.3").last_line, "was restored. Cause: .*ExtIp is not a known")
        self.assertEqual(node.serving(), "24.10.13")

    def test_tcp_clients_are_not_cut_off(self) -> None:
        node = Node.running(OSS)
        drop_in = node.root / "etc/systemd/system/eventstore.service.d/env.conf"
        # With the second option, the new server would start, and ignore the first.
        enabled = "EnableExternalTcp: True\nAllowUnknownOptions: true\n"
        for in_unit, in_file in [("Environment=EVENTSTORE_ENABLE_EXTERNAL_TCP=true\n", ""), ("", enabled)]:
            write(drop_in, "[Service]\n" + in_unit)
            node.call("systemctl", "daemon-reload")
            node.config().write_text(CONFIG + in_file)
            self.assert_refused(node, node.run(UPGRADE, version="24.10.14"), "cut off every TCP client")
        self.assert_upgrades(node, UPGRADE, "eventstore-oss", "23.10.8")
        node.config().write_text(CONFIG + "TcpPlugin:\n  EnableExternalTcp: true\n")
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_certificate_needs_both_usages(self) -> None:
        node = Node.running(OSS)
        node.config().write_text(CONFIG + "CertificateFile: /node.crt\n")
        issue = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=node -keyout key -out root/node.crt".split()
        issue += ["-addext", "keyUsage=digitalSignature,keyAgreement", "-addext"]
        node.call(*issue, "extendedKeyUsage=serverAuth")
        self.assert_refused(node, node.run(UPGRADE, version="24.10.14"), "reissue it with: clientAuth")
        node.config().write_text(CONFIG)
        write(node.root / "etc/eventstore/config/tls.json", '{"EventStore": {"CertificateFile": "/node.crt"}}')
        self.assert_refused(node, node.run(UPGRADE, version="24.10.14"), "reissue it with: clientAuth")
        node.call(*issue, "extendedKeyUsage=serverAuth,clientAuth")
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_no_upgrade_stops_the_server_after_the_workers_timeout(self) -> None:
        for version in ["24.10.14", "24.10.13"]:
            node = Node.running(EE)
            node.aws(delivery_delay=100)
            result = node.run(UPGRADE, version=version, env={"ESDB_ROLLOUT_TIMEOUT_SECONDS": "60"})
            self.assert_refused(node, result, "timed out before the restart")

    def test_cancellation_does_not_interrupt_the_installation_of_dependencies(self) -> None:
        node = Node.running(EE)
        node.call("dpkg", "--remove", "libserver")
        node.kill_at(len(node.steps()) + 4, "cancel")
        self.assertIn("Cancelled", node.run(MOVE, version="26.0.3").last_line)
        self.assertEqual((node.steps()[-1], node.serving()), ("apt-get satisfy", "24.10.13"))
        # apt-get holds the script's lock until it ends.
        node.call("flock", "root/var/lib/esdb-rollout-maintenance/lock", "dpkg-query", "--status", "libserver")

    def test_job_that_crashes_after_a_cancellation_is_restarted(self) -> None:
        reference, node = Node.running(OSS), Node.running(OSS)
        reference.run(UPGRADE, version="24.10.14")
        node.kill_at(next(n for n, step in enumerate(reference.steps(), 1) if "--install" in step), "both")
        self.assertFalse(node.run(UPGRADE, version="24.10.14").succeeded)
        self.assertEqual(node.serving(), "24.10.14")

    def test_locked_dpkg_does_not_stop_the_server(self) -> None:
        for script, package, version, cause in [
            (UPGRADE, "eventstoredb-ee", "24.10.14", "dpkg was locked for 300 s"),
            (MOVE, "kurrentdb", "26.0.3", "Could not get lock"),
        ]:
            node = Node.running(EE)
            with node.dpkg_locked():
                self.assert_refused(node, node.run(script, version=version), cause)
                # A lock that is released in time only delays the upgrade.
                write(node.sandbox / "unlock", f"{int(node.read('clock')) + 20}\n")
                self.assert_upgrades(node, script, package, version)

    def test_old_server_returns_if_dpkg_is_locked_after_a_reboot_between_the_packages(self) -> None:
        reference, node = Node.running(EE), Node.running(EE)
        reference.run(MOVE, version="26.0.3")
        node.kill_at(next(n for n, step in enumerate(reference.steps(), 1) if "--install" in step), "reboot")
        with ExitStack() as locks:
            node.after_boot = lambda: locks.enter_context(node.dpkg_locked())
            node.run(MOVE, version="26.0.3")
        self.assertEqual((node.packages(), node.serving()), ([], "24.10.13"), node.read("journal"))
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")

    def test_failed_installation_restores_the_old_server(self) -> None:
        for old, script, new, version, failing, cause in [
            (OSS, UPGRADE, "eventstoredb-ee", "24.10.14", "^preinst 24", "pre-installation script"),
            (EE, UPGRADE, "eventstoredb-ee", "24.10.14", "^postinst 24.10.14", "post-installation script"),
            (EE, MOVE, "kurrentdb", "26.0.3", "enable kurrentdb", "No space left"),
        ]:
            with self.subTest(failing):
                node = Node.running(old)
                packages = node.packages()
                node.fail(failing)
                result = node.run(script, version=version)
                self.assertRegex(result.last_line, f"was restored. Cause: .*{cause}", node.read("journal"))
                self.assertEqual((result.succeeded, node.serving()), (False, old.split("_")[1]))
                self.assertEqual((node.packages(), node.config().read_text()), (packages, CONFIG))
                node.fail()
                self.assert_upgrades(node, script, new, version)

    def test_old_server_returns_even_if_dpkg_can_install_nothing(self) -> None:
        node = Node.running(OSS)
        node.fail("^dpkg .*--install")
        for _ in range(2):
            result = node.run(UPGRADE, version="24.10.14")
            self.assertIn("restored without dpkg", result.last_line)
            self.assertEqual((result.succeeded, node.serving()), (False, "23.10.5"))
        node.fail()
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_suspended_restoration_does_not_undo_a_manual_upgrade(self) -> None:
        node = Node.running(OSS)
        node.fail("^dpkg .*--install")
        node.run(UPGRADE, version="24.10.14")
        node.fail()
        node.call("dpkg", "--force-confold", "--install", f"{BASE}/{EE}.deb")
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_suspended_restoration_does_not_undo_a_manual_move(self) -> None:
        node = Node.running(EE)
        node.fail("^dpkg .*--install")
        self.assertIn("restored without dpkg", node.run(MOVE, version="26.0.3").last_line)
        node.fail()
        node.call("systemctl", "stop", "eventstore")
        node.call("rm", "-r", "root/etc/systemd/system/kurrentdb.service.d")
        write(node.sandbox / "owners", "")
        write(node.config("kurrentdb"), CONFIG)
        node.call("dpkg", "--force-confold", "--install", f"{BASE}/kurrentdb_26.0.2.deb")
        self.assert_upgrades(node, UPGRADE, "kurrentdb", "26.0.3")

    def test_new_server_that_has_opened_the_database_is_not_rolled_back(self) -> None:
        node = Node.running(OSS)
        write(node.sandbox / "crashes-24.10.14", "")
        result = node.run(UPGRADE, version="24.10.14")
        self.assertRegex(result.last_line, "is not rolled back.*Host terminated unexpectedly")
        self.assertEqual((result.succeeded, node.opened()), (False, ["23.10.5", "24.10.14"]))
        (node.sandbox / "crashes-24.10.14").unlink()
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")


def blocks(page: str, heading: str) -> list[str]:
    """The shell commands in a section of the manual."""
    text = (SCRIPTS.parents[1] / "docs/how-to" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)


class Undo(unittest.TestCase):
    def setUp(self) -> None:
        self.names, *self.steps = blocks("upgrade-the-server.md", "Undo an upgrade")

    def upgraded(self, package: str, script: str, version: str) -> Node:
        node = Node.running(package)
        shutil.copytree(node.root / "data", node.sandbox / "backup")
        self.assertTrue(node.run(script, version=version).succeeded)
        return node

    def paste(self, node: Node, block: str) -> bool:
        """Runs a block with its absolute paths inside the node. Returns whether it printed OK."""
        commands = re.sub(r"""(?<=[\s=("'])/(?=\w)""", f"{node.root}/", self.names + block)
        return node.call("bash", "-c", commands + "\ntrue").endswith("OK\n")

    def restore_backup(self, node: Node) -> None:
        self.assertEqual(list((node.sandbox / "running").iterdir()), [], "a server has the volume open")
        self.assertEqual(len(node.opened()), 2, f"a server opened the upgraded database: {node.opened()}")
        shutil.rmtree(node.root / "data")
        shutil.copytree(node.sandbox / "backup", node.root / "data")
        write(node.sandbox / "opened", "")

    def test_old_server_opens_only_the_restored_database(self) -> None:
        patch = "old=kurrentdb old_unit=kurrentdb old_version=26.0.2 new=kurrentdb new_unit=kurrentdb db=/data/db\n"
        for names, package, script, version in [
            (self.names, OSS, UPGRADE, "24.10.14"),
            (blocks("upgrade-to-kurrentdb.md", "If it fails")[0], EE, MOVE, "26.0.3"),
            (patch, "kurrentdb_26.0.2", UPGRADE, "26.0.3"),
        ]:
            with self.subTest(package):
                self.names, node = names, self.upgraded(package, script, version)
                name, old = package.split("_")
                unit = "kurrentdb" if name == "kurrentdb" else "eventstore"
                stop, *others = [step for step in self.steps if script == MOVE or "chown" not in step]
                self.assertTrue(self.paste(node, stop))
                loaded = node.read("loaded/eventstore") + node.read("loaded/kurrentdb")
                self.assertIn("[Unit]\nConditionPathExists=!/\n", loaded)
                self.restore_backup(node)
                for step in others:
                    node.call("boot")
                    self.assertEqual(node.opened(), [])
                    self.assertTrue(self.paste(node, step), step)
                self.assertEqual((node.opened(), node.serving()), ([old], old), node.read("journal"))
                self.assertEqual(node.packages(), [f"{name} {old} hold ok installed"])
                self.assertEqual(node.config(unit).read_text(), CONFIG)
                enabled = {file.name for file in node.sandbox.glob("enabled/*")}
                self.assertEqual(enabled & {"eventstore", "kurrentdb"}, {unit})
                # Nothing is left that would keep the next upgrade from starting its server.
                self.assertTrue(node.run(script, version=version).succeeded, node.read("journal"))

    def test_later_steps_do_nothing_after_one_that_failed_or_was_skipped(self) -> None:
        def paste_all() -> list[bool]:
            printed = [self.paste(node, step) for step in self.steps if "chown" not in step]
            node.call("boot")
            self.assertEqual(node.opened().count("23.10.5"), 1, "the old server opened the upgraded database")
            return printed

        node = self.upgraded(OSS, UPGRADE, "24.10.14")
        node.fail("^apt-get download")
        self.assertEqual((paste_all(), node.serving()), ([False, False, False], "24.10.14"))
        node.fail()
        job = node.root / "var/lib/esdb-rollout-maintenance/job/run"
        write(job, "")
        self.assertEqual((paste_all(), node.serving()), ([False, False, False], "24.10.14"))
        job.unlink()
        # The database is not replaced.
        self.assertEqual((paste_all(), node.serving()), ([True, False, False], None))
