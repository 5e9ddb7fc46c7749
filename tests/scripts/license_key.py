"""Exits with 0 if the stand-in server has a license key: license_key.py YAML_FILE OPTION...

The sources, their order and their spellings are those of the server's `KurrentConfiguration.Build` and
`KurrentConfigurationKeys.Normalize`.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

Settings = list[tuple[str, str | None]]


def normalize(prefix: str, settings: Settings) -> Settings:
    """Only a colon or a double underscore separates sections."""

    def name(key: str) -> str:
        sections = re.sub("[-_]", "", key.lower().removeprefix(prefix).replace("__", ":")).split(":")
        return ":".join(["kurrentdb", *filter(None, sections)])

    return [(name(key), value) for key, value in settings]


def starting_with(prefix: str, settings: Settings) -> Settings:
    return [(key, value) for key, value in settings if key.lower().startswith(prefix)]


def flatten(value: object, path: str = "") -> Iterator[tuple[str, str | None]]:
    if isinstance(value, dict):
        for key, child in value.items():
            yield from flatten(child, f"{path}:{key}")
    else:
        yield path[1:], None if value is None else str(value)


def from_json() -> Settings:
    root = Path(os.environ["DPKG_ROOT"])
    directories = ["usr/share/kurrentdb", "etc/eventstore", "etc/kurrentdb"]
    files = [file for directory in directories for file in sorted(root.glob(f"{directory}/config/*.json"))]
    settings = [setting for file in files for setting in flatten(json.loads(file.read_bytes()))]
    return normalize("eventstore", settings) + settings


def from_yaml(file: str) -> Settings:
    """Reads only the forms that the tests write."""
    text = re.sub("#.*", "", Path(file).read_text("utf-8-sig"))
    values = re.findall(r"(?im)^Licensing:\s*(?:\{[^}]*?)?LicenseKey: *(?:>-\n)?([^,}\n]*)", text)
    values = [value.strip() for value in values]
    return [("kurrentdb:licensing:licensekey", None if v in ("~", "null") else v.strip("'\"")) for v in values]


def from_environment() -> Settings:
    variables = list(os.environ.items())
    return [
        *((key.replace("__", ":"), value) for key, value in variables),
        *normalize("eventstore", starting_with("eventstore_", variables)),
        *normalize("kurrentdb", starting_with("kurrentdb_", variables)),
    ]


def from_command_line(arguments: list[str]) -> Settings:
    options = []
    while arguments:
        key, equals, value = arguments.pop(0).lstrip("-").partition("=")
        if not equals:
            value = arguments.pop(0) if arguments and not arguments[0].startswith("--") else "true"
        options.append((key, value))
    return normalize("eventstore", starting_with("eventstore", options)) + normalize("kurrentdb", options)


sources = from_json() + from_yaml(sys.argv[1]) + from_environment() + from_command_line(sys.argv[2:])
license_key = {key.lower(): value for key, value in sources}.get("kurrentdb:licensing:licensekey")
sys.exit(0 if license_key and license_key.strip() else 1)
