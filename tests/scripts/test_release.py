"""Tests of the release archive, the release workflow and a checkout's line endings."""

import os
import re
import shutil
import subprocess
import tempfile
import textwrap
import unittest
from pathlib import Path

from sandbox import SCRIPTS, Node

REPOSITORY = SCRIPTS.parents[1]


def release_step(name: str) -> str:
    """Returns the release workflow's step whose first line contains `name`."""
    steps = (REPOSITORY / ".github/workflows/release.yml").read_text().split("\n      - ")
    (step,) = (step for step in steps if name in step.partition("\n")[0])
    return step


class Release(unittest.TestCase):
    def test_archive_has_what_the_manual_installs_and_its_scripts_run(self) -> None:
        node = Node.running()
        subprocess.run([REPOSITORY / "packaging/archive", "/bin/true", "release"], cwd=node.sandbox, check=True)
        subprocess.run(["tar", "-xzf", "release.tar.gz"], cwd=node.sandbox, check=True)
        release = node.sandbox / "release"
        subprocess.run([release / "esdb-rollout"], check=True)
        manual = "".join(page.read_text() for page in release.glob("docs/**/*.md"))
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

    def test_whichever_macos_binaries_were_built_are_packed(self) -> None:
        script = textwrap.dedent(release_step("Pack the macOS binaries").partition("run: |\n")[2])
        for built in ([], ["aarch64-apple-darwin"]):
            with tempfile.TemporaryDirectory() as name:
                directory = Path(name)
                for target in built:
                    (directory / target).write_text("a binary")
                command = "VERSION=v1.2.3\n" + script.replace("packaging/", f"{REPOSITORY}/packaging/")
                subprocess.run(["bash", "-ec", command], cwd=directory, check=True)
                packed = [archive.name for archive in directory.glob("*.tar.gz")]
                self.assertEqual(packed, [f"esdb-rollout-v1.2.3-{target}.tar.gz" for target in built])

    def test_a_private_repository_skips_the_attestation(self) -> None:
        self.assertIn("if: ${{ !github.event.repository.private }}", release_step("attest-build-provenance"))

    def test_scripts_keep_their_line_endings_in_a_checkout_for_windows(self) -> None:
        with tempfile.TemporaryDirectory() as name:
            for file in (*REPOSITORY.glob(".gitattributes"), REPOSITORY / "compose/follow-instance.sh"):
                shutil.copy(file, name)
            for line in ("init", "add .", "checkout-index --all --prefix copy/"):
                git = ["git", "-c", "core.autocrlf=true", *line.split()]
                subprocess.run(git, cwd=name, env={"PATH": os.environ["PATH"]}, check=True, capture_output=True)
            self.assertNotIn(b"\r", (Path(name) / "copy/follow-instance.sh").read_bytes())
