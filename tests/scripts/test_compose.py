"""Runs the entrypoint of the nodes in docker-compose.yml, on a stand-in for the vendor's image."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
RUNNING = "<instanceType>m6i.large</instanceType><instanceState><code>16</code><name>running</name></instanceState>"
VARIABLES = ("INSTANCE_NAME", "AWS_ENDPOINT_URL_EC2", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION")


def write_program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def run_container(server: str) -> subprocess.CompletedProcess[str]:
    """Runs a node's container, whose image has only the program `server`. That program stops the container."""
    compose = (REPOSITORY / "docker-compose.yml").read_text()
    (arguments,) = re.findall(r"entrypoint: \[/follow-instance.sh, (.*)\]", compose)
    with tempfile.TemporaryDirectory() as root:
        write_program(Path(root, "bin/curl"), f"echo '{RUNNING}'")
        write_program(Path(root + server), f"echo {server}; kill $PPID")
        return subprocess.run(
            [REPOSITORY / "compose/follow-instance.sh", *arguments.replace("/opt/", f"{root}/opt/").split(", ")],
            env={"PATH": f"{root}/bin:{os.environ['PATH']}"} | dict.fromkeys(VARIABLES, "test"),
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )


class Compose(unittest.TestCase):
    def test_runs_the_server_of_a_published_image_or_of_the_public_dockerfile(self) -> None:
        for server in ("/opt/kurrentdb/kurrentd", "/opt/kurrentdb/KurrentDB"):
            result = run_container(server)
            self.assertEqual((result.returncode, result.stdout), (0, f"{server}\n"), result.stderr)

    def test_fails_if_the_image_has_no_known_server(self) -> None:
        result = run_container("/opt/kurrentdb/renamed")
        self.assertEqual(result.returncode, 127)
        self.assertRegex(result.stderr, "found none of these programs: .*/kurrentd .*/KurrentDB; .* docker-compose.yml")
