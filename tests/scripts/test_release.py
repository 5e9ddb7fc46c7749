"""Tests of the release archive, and of the image names in the release workflow."""

import re
import subprocess
import unittest

from sandbox import SCRIPTS, Node

REPOSITORY = SCRIPTS.parents[1]


class Release(unittest.TestCase):
    def test_archive_has_what_the_manual_installs_and_its_scripts_run(self) -> None:
        node = Node.running()
        subprocess.run([REPOSITORY / "packaging/archive", "/bin/true", "release"], cwd=node.sandbox, check=True)
        subprocess.run(["tar", "-xzf", "release.tar.gz"], cwd=node.sandbox, check=True)
        release = node.sandbox / "release"
        subprocess.run([release / "esdb-rollout"], check=True)
        manual = "".join(page.read_text() for page in release.glob("docs/*.md"))
        installed = re.findall(r"sudo (?:install|cp) .*?(packaging/\S+)", manual)
        self.assertIn("packaging/debian/esdb-rollout.service", installed)
        self.assertEqual([path for path in installed if not (release / path).exists()], [])
        result = node.run(str(release / "packaging/upkeep/change-setting.sh"), setting="NodePriority", value="1")
        self.assertTrue(result.succeeded, result.output)

    def test_image_names_are_valid_for_an_owner_with_capitals(self) -> None:
        words = re.findall(r'"\$\{?IMAGE[^"]*"', (REPOSITORY / ".github/workflows/release.yml").read_text())
        script = f"IMAGE=Acme/Rollout VERSION=v1.2.3 ARCH=x86_64; echo {' '.join(words)}"
        names = subprocess.check_output(["bash", "-c", script], text=True).split()
        self.assertEqual(set(names), {f"acme/rollout:1.2.3{suffix}" for suffix in ("", "-x86_64", "-aarch64")})
