"""Tests of `check-node.sh`."""

import re
import tempfile
import unittest
from pathlib import Path

from machine import EBS, INSTANCE_STORE, MAC, UNIT, Machine

DATA = "UUID=of-nvme1n1 /data xfs defaults,nofail 0 0"
MAY_BE_ERASED = ("unknown .*database .* instance store", "unknown .*index .* instance store")


class CheckNode(unittest.TestCase):
    def machine(self, system: str = "debian") -> Machine:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        return Machine(Path(directory.name).resolve(), system)

    def assert_finds(self, node: Machine, *expected: str) -> str:
        """Asserts that the findings that did not pass match these patterns, with their fixes, and nothing changed."""

        def files() -> dict[Path, int]:
            return {path: path.lstat().st_ctime_ns for path in node.root.rglob("*")}

        before = files()
        ran = node.check()
        self.assertEqual((ran.stderr, files()), ("", before))
        found = re.findall(r"^(?:FAILED|warning|unknown) .*\n.*", ran.stdout, re.MULTILINE)
        self.assertEqual(len(found), len(expected), ran.stdout)
        for finding, pattern in zip(found, expected, strict=True):
            self.assertRegex(finding, f"(?s)^{pattern}")
            self.assertIn(" fix: ", finding)
            if finding.startswith("unknown"):
                # It says what to verify, and a change follows its condition.
                self.assertRegex(finding, r" fix: (check|run this script again)\b")
                self.assertNotRegex(finding.split("; if ")[0], "sudo (?!journalctl)|change its line")
        results = {pattern.split()[0] for pattern in expected}
        self.assertEqual(ran.returncode, int("FAILED" in results))
        self.assertEqual("\nREADY" in ran.stdout, results <= {"warning"}, ran.stdout)
        return ran.stdout

    def test_healthy_node_of_each_system_passes(self) -> None:
        for system in ["debian", "ubuntu", "amzn"]:
            node = self.machine(system)
            self.assertIn("passed: 9)", self.assert_finds(node))
            node.server("/var/lib/kurrentdb", "/var/lib/kurrentdb/index")
            self.assertIn("as the root volume", self.assert_finds(node))

    def test_unit_must_start_at_boot(self) -> None:
        node = self.machine()
        for state, finding in [
            ("disabled", f"FAILED .*systemctl enable {UNIT}"),
            ("enabled-runtime", f"FAILED .*systemctl enable {UNIT}"),
            ("static", f"FAILED .*add-wants multi-user.target {UNIT}"),
            ("generated", "unknown .*may not start at boot"),
        ]:
            node.unit(UNIT, UnitFileState=state)
            self.assert_finds(node, finding)

    def test_unit_should_restart_after_a_clean_exit(self) -> None:
        node = self.machine()
        node.unit(UNIT, Restart="on-failure")
        self.assert_finds(node, f"warning .*exit code 0.*Restart=always.*{UNIT}.d/")
        node.unit(UNIT, Restart="always", RestartPreventExitStatus="0 3")
        self.assert_finds(node, "warning .*RestartPreventExitStatus=")
        node.unit(UNIT, NeedDaemonReload="yes")
        self.assert_finds(node, "unknown .*daemon-reload")

    def test_server_without_its_own_service_is_unknown(self) -> None:
        node = self.machine()
        node.unit(UNIT, MainPID="699")
        node.link("proc/699/exe", Path("/usr/bin/bash"))
        self.assert_finds(node)
        node.link("proc/699/exe", Path("/usr/bin/amazon-ssm-agent"))
        self.assert_finds(node, "unknown .*no systemd service")
        node.link("proc/700/root", node.root / "data")
        self.assert_finds(node, "unknown .*container")

    def test_stopped_server_has_its_packaged_unit_checked(self) -> None:
        node = self.machine()
        node.remove("proc/700")
        # A backup.
        node.link("proc/800/fd/3", node.root / "data/db/writer.chk")
        node.unit("eventstore.service", LoadState="loaded", UnitFileState="disabled", Restart="always")
        self.assert_finds(node, "FAILED .*enable eventstore.service", "unknown .*no running server")
        node.unit("kurrentdb.service", LoadState="loaded", UnitFileState="disabled")
        self.assert_finds(node, "unknown .*no running server")

    def test_stopped_server_with_its_own_unit_is_not_given_the_packaged_one(self) -> None:
        node = self.machine()
        node.remove("proc/700")
        node.unit("kurrentdb.service", LoadState="loaded", UnitFileState="disabled", Restart="on-failure")
        node.write("opt/start", "exec /usr/bin/kurrentd --db /data/db").chmod(0o755)
        for program in ["/usr/bin/kurrentd --db /data/db", "/opt/start"]:
            node.write(f"etc/systemd/system/{UNIT}", f"[Service]\nExecStart={program}")
            self.assertNotIn("enable kurrentdb", self.assert_finds(node, f"unknown .*no running server.*{UNIT}"))
        node.write(f"etc/systemd/system/{UNIT}", "[Service]\nExecStart=/opt/backup /var/lib/kurrentdb")
        self.assert_finds(node, "FAILED .*unless another unit.*enable kurrentdb", "warning ", "unknown .*no running")

    def test_unit_must_not_be_in_an_ordering_cycle(self) -> None:
        node = self.machine()
        node.unit("multi-user.target", After=f"basic.target ssh.service {UNIT}")
        for name in ["cloud-final.service", "cloud-init.target"]:
            node.unit(name, After="multi-user.target", WantedBy="cloud-init.target")
            node.unit(UNIT, After=f"data.mount {name}")
            self.assert_finds(node, f"FAILED +{UNIT} .*cycle.*After=multi-user.target.*{UNIT}.d/")
        # With that fix, the target no longer waits for the unit.
        node.unit(UNIT, After="data.mount cloud-final.service multi-user.target")
        node.unit("multi-user.target", After="basic.target ssh.service")
        self.assert_finds(node)
        node.unit("multi-user.target", After=f"keys.service {UNIT}")
        node.unit("keys.service", After="cloud-final.service", RequiredBy=UNIT)
        node.unit(UNIT, After="data.mount keys.service")
        self.assert_finds(node, "FAILED +keys.service .*cycle", f"FAILED +{UNIT} .*cycle")
        # There is no cycle if cloud-init does not start, or does not wait for the target.
        node.unit("cloud-final.service", WantedBy="")
        self.assert_finds(node)
        node.unit("cloud-final.service", After="network-online.target", WantedBy="cloud-init.target")
        self.assert_finds(node)

    def test_other_users_are_refused(self) -> None:
        node = self.machine()
        node.write("uid", "1000")
        ran = node.check()
        self.assertEqual((ran.returncode, ran.stdout, "sudo bash" in ran.stderr), (2, "", True))

    def test_fstab_must_mount_the_same_volume(self) -> None:
        node = self.machine()
        for line in [f"#{DATA}", DATA.replace("nvme1n1", "nvme0n1p1"), DATA.replace("xfs", "ext4")]:
            node.fstab(line)
            self.assert_finds(node, f"FAILED +/data would not be mounted.*{DATA}")
        node.fstab(DATA, "UUID=other /data/index xfs nofail")
        self.assert_finds(node, "FAILED +/data/index .*would hide the data")
        node.fstab("UUID=of-nvme1n1 /data/ xfs noauto")
        self.assert_finds(node)
        node.unit(UNIT, Requires="")
        self.assert_finds(node, "FAILED .*noauto", "warning .*can start without")

    def test_fstab_must_have_a_line_that_mount_accepts(self) -> None:
        node = self.machine()
        for fields, cause, options in [
            ("xfs defaults,nofail,nobootwait,noatime 0 2", "nobootwait", "defaults,nofail,noatime"),
            ("xfs nobootwait,logbsize=256k", "nobootwait", "nofail,logbsize=256k"),
            ("xfs default,noauto 0 0", "option default", "defaults,noauto"),
            ("noatime,nofail 0 2", "no type", "noatime,nofail"),
            ("defaults", "no type", "defaults"),
            ("0 0", "no type", "defaults"),
        ]:
            node.fstab(f"UUID=of-nvme1n1 /data {fields}")
            self.assert_finds(node, f"FAILED +/data .*{cause}.*: UUID=of-nvme1n1 /data xfs {options} 0 0$")
        for fields in ["auto defaults", "ext4,xfs nofail", "xfs nofail,x-default,comment=nobootwait,future=1"]:
            node.fstab(f"UUID=of-nvme1n1 /data {fields}")
            self.assert_finds(node)
        node.disk("nvme2n1", EBS)
        node.mount("/logs", "nvme2n1")
        node.fstab(DATA, "UUID=of-nvme2n1 /logs default,noatime 0 0", "/data/logs /srv none bind,default")
        self.assert_finds(node, "FAILED .*no type.*: UUID=of-nvme2n1 /logs xfs defaults,noatime 0 0$")

    def test_stale_device_name_gets_one_fix_with_the_mounted_volume(self) -> None:
        node = self.machine()
        node.disk("nvme2n1", EBS)
        node.disk("nvme3n1", INSTANCE_STORE)
        node.disk("nvme4n1", EBS)
        node.mount("/logs", "nvme4n1")
        for stale, result in [("nvme2n1", "warning"), ("nvme3n1", "FAILED"), ("nvme9n1", "FAILED")]:
            node.fstab(f"/dev/{stale} /data xfs noatime")
            self.assert_finds(node, "FAILED +/data .*: UUID=of-nvme1n1 /data xfs noatime 0 0$")
            node.fstab(DATA, f"/dev/{stale} /logs xfs noatime")
            self.assert_finds(node, f"{result} .*: UUID=of-nvme4n1 /logs xfs noatime 0 0$")
        node.fstab(DATA, "/dev/nvme2n1 /spare xfs noatime")
        self.assert_finds(node, "warning .*fix: if /dev/nvme2n1 is the right volume.*UUID=of-nvme2n1 /spare")

    def test_data_on_the_root_volume_is_suspect_while_another_is_not_mounted(self) -> None:
        node = self.machine()
        node.unmount("/data")
        node.fstab()
        self.assert_finds(node, "warning .*/dev/nvme1n1 .*not mounted.*fix: if .*stop the server")
        node.fstab("UUID=of-nvme1n1 /backup xfs x-systemd.automount")
        self.assert_finds(node)
        node.fstab()
        node.write("dev/nvme1n1", "TYPE=linux_raid_member")
        self.assert_finds(node, "warning .*/dev/nvme1n1 ")
        node.disk("md127", members=("nvme1n1",))
        node.write("dev/md127", "TYPE=ext4")
        self.assert_finds(node, "warning .*/dev/md127 ")
        node.write("dev/md127", "TYPE=swap")
        node.disk("nvme2n1", INSTANCE_STORE)
        node.write("dev/nvme2n1", "TYPE=xfs")
        self.assert_finds(node)

    def test_array_should_be_mounted_by_its_uuid(self) -> None:
        node = self.machine()
        node.disk("md0", members=("nvme1n1",))
        node.mount("/data", "md0")
        node.link("dev/md/data", node.root / "dev/md0")
        for name in ["/dev/md0", "/dev/md/data"]:
            node.fstab(f"{name} /data xfs defaults")
            # The initramfs has its own copy of this file, which may lack the line.
            node.write("etc/mdadm/mdadm.conf", f"ARRAY {name} metadata=1.2 UUID=1")
            self.assert_finds(node, f"warning .*{name}, a name that can change.*UUID=of-md0 /data xfs defaults")
        node.fstab("UUID=of-md0 /data xfs defaults")
        self.assert_finds(node)

    def test_index_on_its_own_volume_is_checked(self) -> None:
        node = self.machine()
        node.disk("nvme2n1", EBS)
        node.mount(r"/the\040index", "nvme2n1")
        node.server("/data/db", "/the index")
        line = r"UUID=of-nvme2n1 /the\040index xfs defaults,nofail"
        self.assert_finds(node, f"FAILED .*{re.escape(line)}", 'warning .*RequiresMountsFor="/the index"')
        node.fstab(DATA, line)
        mounts = r'data.mount "the\\x20index.mount"'
        node.unit(UNIT, Requires=mounts, After=mounts)
        self.assert_finds(node)
        (node.root / "proc/700/fd/5").unlink()
        self.assert_finds(node, "unknown .*no file of its index")

    def test_mount_unit_must_be_enabled(self) -> None:
        node = self.machine()
        node.fstab()
        node.unit(UNIT, Requires="")
        node.link("dev/disk/by-label/data", node.root / "dev/nvme1n1")
        node.unit("data.mount", UnitFileState="enabled", text="[Mount]\nWhat=/dev/disk/by-label/data")
        self.assert_finds(node, "warning .*can start without")
        node.unit("data.mount", UnitFileState="disabled")
        self.assert_finds(node, "FAILED .*data.mount is disabled", "warning .*can start without")

    def test_mounting_script_and_zfs_are_unknown(self) -> None:
        node = self.machine()
        node.fstab()
        node.write("var/lib/cloud/instance/user-data.txt", "#!/bin/sh\nmount /dev/sdf /data")
        node.write("etc/rc.local", "mount /dev/sdg /database; mount /dev/sdh /srv/data")
        self.assert_finds(node, "FAILED .*not in /etc/fstab")
        node.write("opt/attach", 'mount /dev/sdf "$1"').chmod(0o755)
        node.write("etc/systemd/system/attach.service", "[Service]\nExecStart=/opt/attach /data")
        self.assert_finds(node, "unknown .*attach.service")
        node.mount("/data", kind="zfs", source="tank/data")
        self.assert_finds(node, MAY_BE_ERASED[0], "unknown .*ZFS", MAY_BE_ERASED[1])

    def test_volume_that_a_script_mounts_is_changed_only_on_a_condition(self) -> None:
        for directory, line in [("etc", ""), ("usr/lib", ""), ("etc", "/dev/sdf /data xfs nofail")]:
            node = self.machine()
            node.fstab(line)
            node.write("opt/attach", "mount /dev/sdf /data").chmod(0o755)
            node.write(f"{directory}/systemd/system/attach.service", "[Service]\nExecStart=/opt/attach")
            node.unit(UNIT, Requires="attach.service", After="attach.service")
            self.assert_finds(node, "unknown .*attach.service.*fix: check .*; if it does not mount /data.*/etc/fstab")
        # Without nofail, the boot fails whatever the script does.
        node.fstab("/dev/sdf /data xfs defaults")
        self.assert_finds(node, "FAILED +/data .*UUID=of-nvme1n1")

    def test_script_does_not_help_if_it_relies_on_a_line_that_cannot_mount_the_volume(self) -> None:
        node = self.machine()
        stale = "/dev/sdf /data xfs defaults,nofail"
        for line, script, cause in [
            (stale, "mount -a\nchown kurrent /data", "names /dev/sdf"),
            (stale, "mount -av 2>/dev/null || echo 'cannot mount /dev/sdf /data'", "names /dev/sdf"),
            (stale, "mount -a || echo could not mount volume /data", "names /dev/sdf"),
            (stale, "mount -at xfs; mount /dev/sdg /logs; mount --bind /data /srv", "names /dev/sdf"),
            (stale, "/bin/mount -o noatime /data/ >>/var/log/boot 2>&1 # the database", "names /dev/sdf"),
            (stale, 'directory=/data\nmountpoint "$directory" || mount "$directory"', "names /dev/sdf"),
            (stale, "mount /dev/sdf && ls /data", "names /dev/sdf"),
            (DATA.replace("nofail", "nofail,nobootwait"), "mount /data", "nobootwait"),
            (DATA.replace("xfs", "ext4"), "mount /data", "says ext4"),
            ("", "mount /data", "not in /etc/fstab"),
        ]:
            with self.subTest(line=line, script=script):
                node.fstab(line)
                node.write("etc/rc.local", script)
                self.assert_finds(node, f"FAILED +/data .*{cause}.*rc.local relies on /etc/fstab.*{DATA}")
        # Another file, which names the device, may still mount it.
        node.write("etc/cron.d/data", "@reboot root mount /dev/nvme1n1 /data")
        self.assert_finds(node, "unknown .*cron.d/data")

    def test_script_that_names_the_device_does_not_rely_on_fstab(self) -> None:
        node = self.machine()
        node.fstab("/dev/sdf /data xfs nofail")
        for command in [
            "mount /data || mount -t xfs -o noatime,nouuid /dev/nvme1n1 /data",
            "mount -L data \\\n  /data",
            'mount "$(blkid -L data | head -n 1)" /data',
            'directory=/data; mount $options "$device" "$directory"',
            "echo mounting && mount /dev/nvme1n1 /data",
            "echo $(mount -v /dev/nvme1n1 /data)",
            'retry() { mount "$@"; }; retry /dev/nvme1n1 /data',
            "- [mount, /dev/nvme1n1, /data]",
        ]:
            with self.subTest(command):
                node.write("etc/rc.local", f"mount -a\n{command}")
                self.assert_finds(node, "unknown .*rc.local")

    def test_line_with_noauto_serves_only_a_script_that_names_it(self) -> None:
        node = self.machine()
        node.unit(UNIT, Requires="")
        without = "warning .*can start without"
        node.fstab("UUID=of-nvme1n1 /data xfs noauto")
        node.write("etc/rc.local", "mount -a; ls /data")
        self.assert_finds(node, "FAILED .*has noauto.*/data xfs nofail 0 0$", without)
        node.write("etc/rc.local", "mount /data")
        self.assert_finds(node, "unknown .*rc.local.*/data xfs nofail 0 0$")
        # These fixes keep noauto, because the script would fail on a volume that is already mounted.
        fix = "UUID=of-nvme1n1 /data xfs noauto 0 0$"
        node.fstab("/dev/sdf /data xfs noauto")
        self.assert_finds(node, f"FAILED .*names /dev/sdf.*{fix}", without)
        node.fstab("/dev/nvme1n1 /data xfs noauto")
        self.assert_finds(node, "unknown .*rc.local", f"warning .*can change.*{fix}")

    def test_mount_all_also_uses_a_second_line_for_the_directory(self) -> None:
        node = self.machine()
        node.fstab("/dev/sdf /data xfs nofail", DATA)
        node.write("etc/rc.local", "mount -a; ls /data")
        self.assert_finds(node, "unknown .*rc.local")
        node.write("etc/rc.local", "mount /data")
        self.assert_finds(node, "FAILED .*names /dev/sdf")

    def test_data_must_not_be_on_an_instance_store_beneath_lvm_and_raid(self) -> None:
        node = self.machine()
        node.disk("nvme2n1", EBS)
        node.disk("nvme2n1/nvme2n1p1")
        node.disk("md0", members=("nvme1n1", "nvme2n1p1"))
        node.disk("dm-0", members=("md0",))
        node.link("dev/mapper/vg-data", node.root / "dev/dm-0")
        node.mount("/data", "dm-0", source="/dev/mapper/vg-data")
        node.fstab("/dev/mapper/vg-data /data xfs nofail")
        self.assert_finds(node)
        node.write("sys/devices/dm-0/dm/uuid", "CRYPT-LUKS2-1")
        node.write("sys/devices/dm-0/dm/name", "vault")
        self.assert_finds(node, "unknown .*vault may stay locked")
        node.write("etc/crypttab", "vault UUID=1 /etc/vault.key luks")
        self.assert_finds(node)
        node.disk("nvme2n1", INSTANCE_STORE)
        node.fstab("/dev/mapper/vg-data /data xfs defaults")
        self.assert_finds(node, "FAILED .*database .* instance store", "FAILED .*index .* instance store")

    def test_fstab_needs_nofail_for_an_instance_store(self) -> None:
        node = self.machine()
        node.disk("nvme2n1", INSTANCE_STORE)
        node.disk("xvdb")
        node.fstab(DATA, "UUID=of-nvme2n1 /scratch xfs noatime", "/dev/xvdb /mnt auto defaults", "LABEL=x /old xfs rw")
        self.assert_finds(node, "FAILED .*erases.*/scratch xfs noatime,nofail", "unknown .*xvdb", "FAILED .*not exist")
        node.fstab(DATA, "UUID=of-nvme2n1 /scratch xfs nofail", "tmpfs /tmp tmpfs rw", "/swapfile none swap sw")
        self.assert_finds(node)

    def test_data_should_be_mounted_by_a_stable_name(self) -> None:
        node = self.machine()
        node.disk("nvme3n1", EBS)
        node.fstab("/dev/nvme1n1 /data xfs noatime", "/dev/nvme3n1 /logs xfs defaults")
        self.assert_finds(node, "warning .*can change.*UUID=of-nvme1n1 /data xfs noatime 0 0", "warning .*/logs")
        node.write("dev/nvme1n1", "LABEL=data", "a")
        node.fstab("LABEL=data /data xfs nofail")
        self.assert_finds(node)
        node.write("dev/nvme2n1", "LABEL=data")
        self.assert_finds(node, "warning .*several devices")
        node.disk("xvdf")
        node.mount("/data", "xvdf")
        node.fstab("/dev/xvdf /data xfs nofail")
        self.assert_finds(node, MAY_BE_ERASED[0], "warning .*can change.*UUID=of-xvdf", MAY_BE_ERASED[1])

    def test_unit_should_require_an_optional_mount(self) -> None:
        node = self.machine()
        node.unit(UNIT, Requires="sysinit.target")
        self.assert_finds(node, "warning .*can start without /data.*RequiresMountsFor=/data")
        node.fstab(DATA.replace(",nofail", ""))
        self.assert_finds(node)

    def test_interface_should_not_depend_on_its_name(self) -> None:
        node = self.machine()
        node.network("etc/systemd/network/10-main.network", "Name = ens5")
        self.assert_finds(node, f"warning .*10-main.network .*MACAddress={MAC}")
        node.remove("run/systemd/netif")
        self.assert_finds(node, "unknown .*ens5")
        node.write("etc/network/interfaces", "auto ens5\niface ens5 inet dhcp")
        self.assert_finds(node, "warning +/etc/network/interfaces")
        node.write("etc/network/cloud-ifupdown-helper", "")
        node.write("run/network/interfaces.d/ens5", "iface ens5 inet dhcp")
        self.assert_finds(node)

    def test_drivers_should_load_at_the_next_boot(self) -> None:
        node = self.machine()
        node.kernel("6.1.0-100-cloud-amd64", initramfs="nvme-core.ko")
        node.remove("lib/modules/6.1.0-100-cloud-amd64/ena")
        node.write("release", "6.1.0-28-cloud-amd64")
        self.assert_finds(node, "warning .*no nvme.*update-initramfs -u -k 6.1.0-100", "warning .*no ena.*apt-get")
        node = self.machine("amzn")
        node.write("etc/modprobe.d/local.conf", "blacklist ena")
        node.remove("boot")
        self.assert_finds(node, "unknown .*initramfs.*dracut", "warning .*local.conf disables the ena driver")

    def test_ena_is_judged_by_its_version_or_else_the_kernels(self) -> None:
        node = self.machine()
        for release, version, findings in [
            ("5.10.0-33-amd64", "2.2.8g", ["warning .*need 2.2.9"]),
            ("4.19.0-27-amd64", "2.2.10g", []),
            ("5.8.0-63-generic", "", ["warning .*need 5.9"]),
            ("5.4.0-1024-aws", "", ["warning .*need 5.4.0-1025"]),
            ("5.4.0-1025-aws", "", []),
        ]:
            node.remove("boot")
            node.kernel(release, ena=version)
            self.assert_finds(node, *findings)
