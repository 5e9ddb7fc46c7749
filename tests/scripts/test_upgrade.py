"""Tests of `upgrade-server.sh` and `upgrade-to-kurrentdb.sh`, and of the manual's steps for undoing them."""

import functools
import json
import re
import shutil
import unittest
from contextlib import ExitStack

from sandbox import BASE, CERTIFICATE, CONFIG, SCRIPTS, Node, Result, issue_certificate, write

UPGRADE, MOVE = "upgrade-server.sh", "upgrade-to-kurrentdb.sh"
OSS, EE = "eventstore-oss_23.10.5", "eventstoredb-ee_24.10.13"
NO_CERTIFICATE = CONFIG.replace(CERTIFICATE, "")
LICENSE = "Licensing:\n  LicenseKey: key\n"


def assert_survives_purge(node: Node) -> None:
    """Purges the removed packages as `apt purge '~c'` does, and reboots."""
    states = node.call("dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Package}\n")
    node = node.copy()

    def condition() -> object:
        return node.serving(), {file: file.read_text() for file in node.root.glob("etc/*/*") if file.is_file()}

    before = condition()
    node.call("dpkg", "--purge", *re.findall(r"^config-files (\S+)", states, re.MULTILINE))
    node.call("boot")
    assert node.serving() and condition() == before, (node.serving(), node.read("journal"))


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
        self.assert_upgrades(node, UPGRADE, "eventstore-oss", "23.10.8")
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.13")
        assert_survives_purge(node)
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.2")
        assert_survives_purge(node)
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
            if version == "26.2.0":
                node.config("kurrentdb").write_text(CONFIG + LICENSE)
            self.assert_upgrades(node, UPGRADE, "kurrentdb", version, HEALTHY_SECONDS="5")
        self.assertIn("an older server must not open", node.run(UPGRADE, version="26.1.1").last_line)

    def test_release_candidate_does_not_count_as_the_release(self) -> None:
        node = Node.running("kurrentdb_26.2.0-rc.1")
        node.config("kurrentdb").write_text(CONFIG + LICENSE)
        self.assert_upgrades(node, UPGRADE, "kurrentdb", "26.2.0", HEALTHY_SECONDS="5")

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

    def test_renewed_key_of_the_old_user_is_readable_without_a_restart(self) -> None:
        node = Node.running(EE)
        owners = node.read("owners")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        self.assertEqual(node.read("owners"), owners)
        write(node.sandbox / "owners", "/etc/eventstore/node.key 901 0\n/certbot/archive/key 0 901\n")
        node.call("may-read", node.call("id", "-u", "kurrent").strip())

    def test_move_refuses_a_user_kurrent_with_another_uid(self) -> None:
        node = Node.running(EE)
        for name in ["kurrent-uid", "kurrent-gid"]:
            write(node.sandbox / name, "902\n")
        write(node.root / "var/log/kurrentdb/log", "")
        write(node.sandbox / "owners", node.read("owners") + "/var/log/kurrentdb 902 902\n")
        result = node.run(MOVE, version="26.0.3")
        self.assert_refused(node, result, "the user kurrent needs the UID of eventstore")
        self.assertLess(len(result.last_line.replace(str(node.root), "")), 200)
        node.call("sh", "-c", result.last_line.rpartition(": ")[2])
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")

    def test_move_is_undone_if_the_new_unit_runs_as_another_user(self) -> None:
        node = Node.running(EE)
        write(node.root / "etc/systemd/system/kurrentdb.service.d/user.conf", "[Service]\nUser=902\n")
        self.assertRegex(node.run(MOVE, version="26.0.3").last_line, "was restored.*would run as 902")
        self.assertEqual(node.serving(), "24.10.13")

    def test_move_keeps_a_dependency_on_the_databases_mount(self) -> None:
        node = Node.running(EE)
        drop_in = "[Unit]\nRequiresMountsFor=/var/lib/eventstore\n"
        write(node.root / "etc/systemd/system/eventstore.service.d/mount.conf", drop_in)
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
        self.assertIn(drop_in, node.call("systemctl", "cat", "kurrentdb"))

    def test_move_finds_the_database_in_json(self) -> None:
        node = Node.running(EE)
        node.config().write_text("ClusterSize: 3\n")
        write(node.root / "etc/eventstore/config/a.json", '{"EventStore": {"Db": "/unused"}}')
        write(node.root / "etc/eventstore/config/b.json", '{"EventStore": {"db": "\\/data/db"}}')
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

    def test_move_needs_new_counterparts_of_the_old_log_and_metrics_files(self) -> None:
        for edited, copied in [("logconfig.json", "metricsconfig.json"), ("metricsconfig.json", "logconfig.json")]:
            node = Node.running(EE)
            write(node.root / "usr/share/eventstore" / edited, "{}")
            write(node.root / "etc/eventstore" / copied, "{}")
            result = node.run(MOVE, version="26.0.3")
            self.assert_refused(node, result, "redo your edits")
            # The way out never replaces a counterpart that the operator has prepared.
            write(node.root / "etc/kurrentdb" / copied, '{ "Redone": true }')
            line = node.run(MOVE, version="26.0.3").last_line
            self.assertLess(len(line.replace(str(node.root), "")), 200)
            node.call("sh", "-c", line.rpartition(": ")[2])
            self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3")
            new = {name: (node.root / "etc/kurrentdb" / name).read_text() for name in (edited, copied)}
            packaged = (node.root / "usr/share/kurrentdb" / edited).read_text()
            self.assertEqual(new, {edited: packaged, copied: '{ "Redone": true }'})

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

    def test_failed_download_shows_what_apt_get_update_reported(self) -> None:
        # The messages and exit codes are apt 2.6.1's. With an earlier index, a new signing key is only a warning.
        vendor = "https://packages.example.com/public/kurrent-lts/deb/ubuntu"
        key = "NO_PUBKEY E37CEF614246F899"
        unverified = f"The following signatures couldn't be verified because the public key is not available: {key}"
        stale = f"W: Failed to fetch {vendor}/dists/noble/InRelease  {unverified}\nW: Some index files failed."
        unsigned = f"W: GPG error: {vendor} noble InRelease: {unverified}\nE: The repository '{vendor}' is not signed."
        other = "E: The repository 'https://other.example.com noble Release' does not have a Release file."
        for code, report, cause in [
            (0, stale, key),
            (100, f"{other}\n{unsigned}", key),
            (100, other, "Version '24.10.99' for 'eventstoredb-ee' was not found"),
        ]:
            with self.subTest(report):
                node = Node.running()
                write(node.sandbox / "apt-update", f"{code}\n{report}\n")
                result = node.run(UPGRADE, version="24.10.99")
                self.assert_refused(node, result, cause)
                self.assertIn("the vendor's setup.deb.sh", result.last_line)
                self.assertLessEqual(max(map(len, result.output.splitlines())), 200, "the worker stores no more")
                self.assertIn(" ".join(report.split()), " ".join(result.output.split()))

    def test_failure_of_another_repository_does_not_block_the_upgrade(self) -> None:
        node = Node.running("kurrentdb_26.0.2")
        write(node.sandbox / "apt-update", "100\nE: The repository 'https://other.example.com' is not signed.\n")
        node.fail("^apt-get satisfy")
        result = node.run(UPGRADE, version="26.0.3")
        self.assert_refused(node, result, "apt-get satisfy failed")
        self.assertIn("other.example.com", result.output)
        node.fail()
        self.assert_upgrades(node, UPGRADE, "kurrentdb", "26.0.3")

    def test_package_is_not_replaced_while_puppet_would_put_it_back(self) -> None:
        state = "opt/puppetlabs/puppet/cache/state"
        for package, script, version, resource in [
            (OSS, UPGRADE, "24.10.14", "package[eventstore-oss]"),
            (EE, MOVE, "26.0.3", "file[/etc/eventstore/eventstore.conf]"),
        ]:
            node = Node.running(package)
            write(node.root / state / "resources.txt", f"{resource}\n")
            self.assert_refused(node, node.run(script, version=version), "puppet agent --disable")
        # A patch release keeps the package and the file.
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14", HEALTHY_SECONDS="5")
        write(node.root / state / "agent_disabled.lock", "{}")
        self.assert_upgrades(node, MOVE, "kurrentdb", "26.0.3", HEALTHY_SECONDS="5")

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

    def test_certificate_needs_both_usages_in_every_format(self) -> None:
        password = 's3cret $x "#'
        export = f"openssl pkcs12 -export -inkey node.key -in node.crt -passout 'pass:{password}'"
        for conversion, settings in [
            ("cat node.crt", {}),
            ("openssl x509 -in node.crt -outform DER", {}),
            (f"{export} -passout pass:", {}),
            (export, {"CertificatePassword": password}),
            # Windows and OpenSSL 1 encrypt with RC2, which OpenSSL 3 reads only on request.
            (f"{export} -legacy", {"CertificatePassword": password}),
        ]:
            with self.subTest(conversion):
                node = Node.running(OSS)
                node.config().write_text(NO_CERTIFICATE)
                settings = json.dumps({"EventStore": {"CertificateFile": "/node.tls", **settings}})
                write(node.root / "etc/eventstore/config/tls.json", settings)
                openssl = f'#!/bin/sh\necho "$*" >>$SANDBOX/arguments\nexec {BASE}/bin/openssl "$@"\n'
                write(node.sandbox / "bin/openssl", openssl, 0o755)
                # A version that does not exist is the next obstacle after the certificate.
                for usages, cause in [("serverAuth", "it with: clientAuth"), ("serverAuth,clientAuth", "not found")]:
                    issue_certificate(node.sandbox, usages)
                    node.call("sh", "-c", f"{conversion} >root/node.tls")
                    result = node.run(UPGRADE, version="24.10.99", env={"PATH": f"{node.sandbox}/bin:{BASE}/bin"})
                    self.assert_refused(node, result, cause)
                    self.assertNotIn("s3cret", result.output + (node.sandbox / "arguments").read_text())
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14")

    def test_unreadable_certificate_is_refused_unless_the_check_is_skipped(self) -> None:
        node = Node.running(OSS)
        export = "openssl pkcs12 -export -inkey node.key -in node.crt -passout pass:right -out node.p12"
        node.call("sh", "-c", f"cd root/etc/eventstore && {export}")
        file = "CertificateFile: /etc/eventstore/node.p12\n"
        # The script cannot read the second password, which has an escape.
        for settings in [f"{file}CertificatePassword: s3cret\n", f'{file}CertificatePassword: "s3cret\\t"\n', ""]:
            node.config().write_text(NO_CERTIFICATE + settings)
            result = node.run(UPGRADE, version="24.10.14")
            self.assert_refused(node, result, "SKIP_CERTIFICATE_CHECK")
            self.assertNotIn("s3cret", result.output)
        insecure = Node.running(OSS)
        insecure.config().write_text(NO_CERTIFICATE + "Insecure: true\n")
        self.assert_upgrades(insecure, UPGRADE, "eventstoredb-ee", "24.10.14")
        way_out = dict(re.findall(r'(\w+) = "(\w+)"', result.last_line[:200]))
        self.assert_upgrades(node, UPGRADE, "eventstoredb-ee", "24.10.14", **way_out)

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
            (OSS, UPGRADE, "eventstoredb-ee", "24.10.14", "^postinst 24", "post-installation script"),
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
                if failing in ("^postinst 24", "enable kurrentdb"):
                    assert_survives_purge(node)
                self.assert_upgrades(node, script, new, version)

    def test_old_server_returns_even_if_dpkg_can_install_nothing(self) -> None:
        node = Node.running(OSS)
        node.fail("^dpkg .*--install")
        for _ in range(2):
            result = node.run(UPGRADE, version="24.10.14")
            self.assertIn("restored without dpkg", result.last_line)
            self.assertEqual((result.succeeded, node.serving()), (False, "23.10.5"))
        node.fail()
        assert_survives_purge(node)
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


UNDO_PAGE = (SCRIPTS.parents[1] / "docs/how-to/undo-an-upgrade.md").read_text()
EXAMPLE, DEFINITIONS, STOP, EXCHANGE, CHOWN, START = re.findall(r"```sh\n(.*?)```", UNDO_PAGE, re.DOTALL)
FROM_KURRENTDB, WITHIN_KURRENTDB = re.findall(r"\| `(old=.*)` \|", UNDO_PAGE)
KURRENTDB = "kurrentdb_26.0.3"
# For each old package: the script and the version of its upgrade, and the names of step 2.
UPGRADES = {
    OSS: (UPGRADE, "24.10.14", EXAMPLE),
    EE: (MOVE, "26.0.3", f"{EXAMPLE}{FROM_KURRENTDB} old_version=24.10.13\n"),
    KURRENTDB: (UPGRADE, "26.1.0", f"{EXAMPLE}{WITHIN_KURRENTDB} old_version=26.0.3\n"),
}
KEPT = "root/var/lib/esdb-rollout-maintenance/old.deb"


@functools.cache
def upgraded(package: str) -> Node:
    script, version, _ = UPGRADES[package]
    node = Node.running(package)
    assert node.run(script, version=version).succeeded
    return node


class Undo(unittest.TestCase):
    def begin(self, package: str, is_upgraded: bool = True) -> Node:
        """Returns the node that the other methods use. Its database is a mount point, and it has no repository."""
        self.node = upgraded(package).copy() if is_upgraded else Node.running(package)
        self.package, self.old = package, package.split("_")[1]
        self.step_2 = UPGRADES[package][2] + DEFINITIONS
        write(self.node.sandbox / "mounted", "/data/db\n")
        self.node.fail("^apt-get download")
        return self.node

    def paste(self, block: str) -> bool:
        """Runs a block with its absolute paths inside the node. Returns whether it printed OK."""
        commands = re.sub(r"""(?<=[\s=("'])/(?=\w)""", f"{self.node.root}/", self.step_2 + block)
        return self.node.call("bash", "-c", f"({commands})\ntrue").endswith("OK\n")

    def restore_backup(self) -> None:
        shutil.rmtree(self.node.root / "data/db")
        write(self.node.root / "data/db/writer.chk", "")
        write(self.node.sandbox / "opened", "")

    def reboot(self) -> None:
        self.node.call("boot")
        after_the_new_server = self.node.read("opened").partition(UPGRADES[self.package][1])[2].split()
        self.assertNotIn(self.old, after_the_new_server, "the old server opened the upgraded database")

    def assert_undoes(self) -> None:
        node, name = self.node, self.package.split("_")[0]
        unit = "kurrentdb" if name == "kurrentdb" else "eventstore"
        opened = node.opened()
        self.assertTrue(self.paste(STOP))
        self.assertEqual(list((node.sandbox / "running").iterdir()), [], "a server has the volume open")
        loaded = node.read("loaded/eventstore") + node.read("loaded/kurrentdb")
        self.assertIn("[Unit]\nConditionPathExists=!/\n", loaded)
        self.assertEqual(node.opened(), opened)
        self.restore_backup()
        for step in [EXCHANGE, CHOWN, START] if self.package == EE else [EXCHANGE, START]:
            node.call("boot")
            self.assertEqual(node.opened(), [])
            self.assertTrue(self.paste(step), step)
        self.assertEqual((node.opened(), node.serving()), ([self.old], self.old), node.read("journal"))
        self.assertEqual(node.packages(), [f"{name} {self.old} hold ok installed"])
        self.assertEqual(node.config(unit).read_text(), CONFIG)
        enabled = {file.name for file in node.sandbox.glob("enabled/*")}
        self.assertEqual(enabled & {"eventstore", "kurrentdb"}, {unit})

    def test_old_server_opens_only_the_restored_database(self) -> None:
        for package, (script, version, _) in UPGRADES.items():
            with self.subTest(package):
                node = self.begin(package)
                self.assert_undoes()
                if package != KURRENTDB:
                    assert_survives_purge(node)
                # Nothing is left that would keep the next upgrade from starting its server.
                node.fail()
                self.assertTrue(node.run(script, version=version).succeeded, node.read("journal"))
                # Nor does anything let the next undo skip a step.
                self.assertFalse(self.paste(CHOWN))

    def test_node_that_was_not_upgraded_is_stopped_and_restored_too(self) -> None:
        for package in [EE, KURRENTDB]:
            with self.subTest(package):
                self.begin(package, is_upgraded=False)
                self.assert_undoes()

    def test_files_of_a_separate_user_kurrent_are_returned(self) -> None:
        node = self.begin(EE)
        write(node.sandbox / "kurrent-uid", "902\n")
        write(node.sandbox / "owners", node.read("owners").replace("901", "902"))
        self.assert_undoes()

    def test_manual_protects_a_node_whose_package_was_replaced_by_other_means(self) -> None:
        node = self.begin(OSS, is_upgraded=False)
        node.call("dpkg", "--remove", "eventstore-oss")
        node.call("dpkg", "--force-confold", "--install", f"{BASE}/{EE}.deb")
        self.assertRaises(AssertionError, assert_survives_purge, node)
        installed = node.call("dpkg-query", "--listfiles", "eventstoredb-ee")
        page = (SCRIPTS.parents[1] / "docs/how-to/upgrade-the-server.md").read_text()
        (block,) = re.findall(r"```sh\n(for package .*?)```", page, re.DOTALL)
        self.paste(block)
        assert_survives_purge(node)
        self.assertEqual(node.call("dpkg-query", "--listfiles", "eventstoredb-ee"), installed)

    def test_old_package_is_kept_by_later_scripts(self) -> None:
        node = self.begin(OSS)
        self.assertTrue(node.run(UPGRADE, version="24.10.14", env={"HEALTHY_SECONDS": "5"}).succeeded)
        self.assertEqual((node.sandbox / KEPT).stat().st_mode & 0o777, 0o600)
        self.assert_undoes()

    def test_upgrade_succeeds_even_if_the_old_package_cannot_be_kept(self) -> None:
        node = Node.running(EE)
        node.fail("^mv old.deb")
        self.assertTrue(node.run(UPGRADE, version="24.10.14", env={"HEALTHY_SECONDS": "5"}).succeeded)
        self.assertIn("mv old.deb", node.steps())

    def test_old_package_comes_from_the_directory_or_the_repository_if_another_was_kept(self) -> None:
        for source in ["directory", "repository"]:
            with self.subTest(source):
                node = self.begin(OSS)
                shutil.copy(BASE / "eventstore-oss_23.10.8.deb", node.sandbox / KEPT)
                self.assertEqual((self.paste(STOP), node.serving()), (False, "24.10.14"))
                if source == "directory":
                    shutil.copy(BASE / f"{OSS}.deb", node.sandbox)
                else:
                    node.fail()
                self.assert_undoes()

    def test_nothing_is_stopped_while_the_upgrade_script_runs(self) -> None:
        node = self.begin(OSS)
        node.fail()
        write(node.root / "var/lib/esdb-rollout-maintenance/job/run", "")
        printed = [self.paste(step) for step in [STOP, EXCHANGE, CHOWN, START]]
        self.assertEqual((printed, node.serving()), ([False] * 4, "24.10.14"))

    def test_unmounted_database_does_not_count_as_replaced(self) -> None:
        for done, blocks in [([], [EXCHANGE, START]), ([EXCHANGE], [START])]:
            with self.subTest(len(done)):
                node = self.begin(OSS)
                node.fail()
                database, volume = node.root / "data/db", node.sandbox / "volume"
                self.assertTrue(self.paste(STOP))
                database.rename(volume)
                write(database / "writer.chk", "")
                self.assertTrue(all(self.paste(step) for step in done))
                # The mount point is empty, and the next boot mounts the upgraded volume again.
                (database / "writer.chk").unlink()
                (node.sandbox / "mounted").unlink()
                printed = [self.paste(step) for step in blocks]
                volume.rename(database)
                self.reboot()
                self.assertEqual((any(printed), node.serving()), (False, None))

    def test_no_skipped_step_lets_the_old_server_open_the_upgraded_database(self) -> None:
        for package, (_, version, names) in UPGRADES.items():
            # Step 6 changes nothing on these nodes.
            steps = {3: STOP, 4: "", 5: EXCHANGE, 7: START}
            for skipped in ["names", "definitions", *steps]:
                with self.subTest(package=package, skipped=skipped):
                    node = self.begin(package)
                    self.step_2 = {"names": DEFINITIONS, "definitions": names}.get(skipped, self.step_2)
                    for number, block in steps.items():
                        if number == skipped:
                            continue
                        if number == 4:
                            self.restore_backup()
                        else:
                            self.paste(block)
                        self.reboot()
                    # Without step 3, the new server is left alone. After it, no server runs until all steps are done.
                    self.assertEqual(node.serving(), version if skipped in ("names", "definitions", 3) else None)
