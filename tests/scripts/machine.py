"""The files that `check-node.sh` reads on an EC2 instance, in a temporary directory.

findmnt is real. `machine.sh` stands in for the programs that would report on this machine.
"""

import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
SCRIPT = HERE.parents[1] / "packaging/upkeep/check-node.sh"
STAND_INS = ["blkid", "id", "ip", "lsinitramfs", "lsinitrd", "modinfo", "systemctl", "systemd-escape", "uname"]

EBS = "Amazon Elastic Block Store              "
INSTANCE_STORE = "Amazon EC2 NVMe Instance Storage        "
MAC = "06:1a:2b:3c:4d:5e"
UNIT = "orders-db.service"


class Machine:
    """A healthy node, whose server has its data on a second volume."""

    def __init__(self, root: Path, system: str) -> None:
        self.root = root
        self.numbers: dict[str, str] = {}
        for name in STAND_INS:
            self.link(f"stand-ins/{name}", HERE / "machine.sh")
        self.write("uid", "0")
        self.write("etc/os-release", f"ID={system}")
        self.write("proc/cmdline", "BOOT_IMAGE=/boot/vmlinuz root=PARTUUID=0b1e ro console=ttyS0")
        self.disk("nvme0n1", EBS)
        self.disk("nvme0n1/nvme0n1p1")
        self.disk("nvme1n1", EBS)
        self.mount("/", "nvme0n1p1", source="/dev/root" if system == "ubuntu" else "")
        self.disk("nvme0n1/nvme0n1p15")
        self.write("dev/nvme0n1p15", "TYPE=vfat", "a")
        self.mount("/data", "nvme1n1")
        self.write("routes", "default via 10.0.1.1 dev ens5 proto dhcp src 10.0.1.11 metric 100")
        self.write("sys/class/net/ens5/address", MAC)
        self.write("sys/class/net/ens5/ifindex", "2")
        self.system_fstab = {"debian": self._debian, "ubuntu": self._ubuntu, "amzn": self._amazon_linux}[system]()
        self.fstab("UUID=of-nvme1n1 /data xfs defaults,nofail 0 2")
        self.unit(UNIT, UnitFileState="enabled", MainPID="700", Restart="always")
        self.unit(UNIT, Requires="sysinit.target data.mount", After="basic.target data.mount")
        self.unit("data.mount", UnitFileState="generated")
        self.server("/data/db", "/data/index")

    def _debian(self) -> str:
        self.kernel("6.1.0-28-cloud-amd64")
        self.write("etc/initramfs-tools/modules", "")
        self.network("run/systemd/network/10-netplan-all-en.network", "Name=en*")
        return "PARTUUID=0b1e / ext4 rw,discard,x-systemd.growfs 0 1\nPARTUUID=77c2 /boot/efi vfat defaults 0 0"

    def _ubuntu(self) -> str:
        self.kernel("6.8.0-1021-aws", initramfs="")
        self.write("lib/modules/6.8.0-1021-aws/modules.builtin", "kernel/drivers/nvme/host/nvme.ko")
        self.write("etc/initramfs-tools/modules", "")
        self.network("run/systemd/network/10-netplan-ens5.network", f"PermanentMACAddress={MAC}\nName=ens5")
        self.write("run/systemd/network/10-netplan-ens5.link", f"[Match]\nPermanentMACAddress={MAC}\n[Link]\nName=ens5")
        return (
            "LABEL=cloudimg-rootfs\t/\t ext4\tdiscard,commit=30\t0 1\nLABEL=BOOT\t/boot\text4\tdefaults\t0 2\n"
            "LABEL=UEFI\t/boot/efi\tvfat\tumask=0077\t0 1"
        )

    def _amazon_linux(self) -> str:
        self.kernel("6.1.119-129.201.amzn2023.x86_64", ena="2.13.2g", image="initramfs-{}.img")
        self.network("run/systemd/network/70-ens5.network", "Driver=ena ixgbevf vif")
        self.write("run/systemd/network/70-ens5.network.d/eni.conf", f"[Match]\nMACAddress={MAC}")
        return "#\nUUID=of-nvme0n1p1 / xfs defaults,noatime 1 1\nUUID=E2F1 /boot/efi vfat x-systemd.automount 0 2"

    def write(self, file: str, text: str, mode: str = "w") -> Path:
        path = self.root / file.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open(mode) as opened:
            opened.write(text + "\n")
        return path

    def link(self, file: str, target: Path) -> None:
        path = self.root / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.symlink_to(target)

    def remove(self, directory: str) -> None:
        shutil.rmtree(self.root / directory)

    def disk(self, path: str, model: str = "", members: tuple[str, ...] = ()) -> None:
        """Adds a block device with the UUID `of-NAME`. The path of a partition is DISK/NAME."""
        name = Path(path).name
        directory = f"sys/devices/{path}"
        number = self.numbers.setdefault(name, f"259:{len(self.numbers)}")
        self.write(f"{directory}/dev", number)
        if name != path:
            self.write(f"{directory}/partition", "1")
        if model:
            self.write(f"{directory}/device/model", model)
        for member in members:
            self.link(f"{directory}/slaves/{member}", self.root / "sys/class/block" / member)
            self.link(f"sys/class/block/{member}/holders/{name}", self.root / directory)
        self.link(f"sys/class/block/{name}", self.root / directory)
        self.link(f"sys/dev/block/{number}", self.root / directory)
        self.write(f"dev/{name}", f"UUID=of-{name}")

    def mount(self, target: str, device: str = "", kind: str = "xfs", source: str = "", subtree: str = "/") -> None:
        """Mounts a file system now, in place of any other at that target."""
        table = self.write("proc/1/mountinfo", "", "a")
        lines = [line for line in table.read_text().splitlines() if line and line.split()[4] != target]
        number = self.numbers.get(device, "0:50")
        lines.append(f"{30 + len(lines)} 1 {number} {subtree} {target} rw - {kind} {source or '/dev/' + device} rw")
        self.write("proc/1/mountinfo", "\n".join(lines))
        if device:
            self.write(f"dev/{device}", f"UUID=of-{device}\nTYPE={kind}")

    def unmount(self, target: str) -> None:
        lines = (self.root / "proc/1/mountinfo").read_text().splitlines()
        self.write("proc/1/mountinfo", "\n".join(line for line in lines if line.split()[4] != target))

    def fstab(self, *lines: str) -> None:
        self.write("etc/fstab", "\n".join([self.system_fstab, *lines]))

    def unit(self, name: str, **properties: str) -> None:
        for key, value in properties.items():
            self.write(f"units/{name}/{key}", value)

    def server(self, database: str, index: str) -> None:
        """Runs a server with those of a real one's open files that matter."""
        self.write("proc/700/cgroup", f"0::/system.slice/{UNIT}")
        self.write("proc/700/status", "PPid:\t699")
        self.link("proc/700/root", self.root)
        files = [
            f"{database}/chaser.chk",
            f"{database}/writer.chk",
            f"{index}/stream-existence/streamExistenceFilter.chk",
        ]
        for descriptor, file in enumerate(files, 3):
            self.link(f"proc/700/fd/{descriptor}", self.write(file, ""))

    def network(self, file: str, match: str) -> None:
        self.write("run/systemd/netif/links/2", f"ADMIN_STATE=configured\nNETWORK_FILE=/{file}")
        self.write(file, f"[Match]\n{match}\n\n[Network]\nDHCP=ipv4")

    def kernel(self, release: str, ena: str = "", initramfs: str = "nvme.ko.xz", image: str = "initrd.img-{}") -> None:
        """Installs and boots a kernel."""
        self.write("release", release)
        self.write(f"boot/vmlinuz-{release}", "")
        self.write(f"boot/{image.format(release)}", f"usr/lib/modules/{release}/kernel/drivers/nvme/host/{initramfs}")
        for file, text in {"modules.dep": "", "nvme/version": "1.0", "ena/version": ena}.items():
            self.write(f"lib/modules/{release}/{file}", text)

    def check(self) -> subprocess.CompletedProcess[str]:
        """Runs the script as SSH does, from standard input."""
        environment = {"PATH": f"{self.root}/stand-ins:/usr/bin:/bin", "ESDB_ROLLOUT_TEST_ROOT": str(self.root)}
        with SCRIPT.open() as script:
            line = ["bash", "-s"]
            return subprocess.run(line, stdin=script, env=environment, capture_output=True, text=True, check=False)
