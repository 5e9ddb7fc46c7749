"""Merges the stand-in server's YAML and JSON files as 24.10 and later do: options.py MAJOR_VERSION UNIT YAML_FILE

Prints each option as `Name: value`. The JSON files override the YAML file until 25.1, and the reverse holds from 26.0.
"""

import glob
import json
import os
import re
import sys


def flatten(value: object, path: str = "") -> dict[str, object]:
    if not isinstance(value, dict):
        return {path[1:]: value}
    return {name: leaf for key in value for name, leaf in flatten(value[key], f"{path}:{key}").items()}


def read_json(file: str) -> dict[str, object]:
    """The server accepts a byte order mark, comments and trailing commas."""
    with open(file, "rb") as source:
        data = source.read()
    text = data.decode(json.detect_encoding(data))
    for extra in (r"//[^\n]*|/\*.*?\*/", r",(?=\s*[]}])"):
        text = re.sub(rf'("(?:[^"\\]|\\.)*")|{extra}', r"\1", text, flags=re.DOTALL)
    return flatten(json.loads(text))


major, unit, config = int(sys.argv[1]), sys.argv[2], sys.argv[3]
directories = dict.fromkeys([f"usr/share/{unit}", "etc/eventstore", f"etc/{unit}"])
files = [file for path in directories for file in sorted(glob.glob(f"{os.environ['DPKG_ROOT']}/{path}/config/*.json"))]
from_json = [
    (match[1], value)
    for section in (["EventStore:"] if major < 25 else ["(?:EventStore:|(?!KurrentDB:))", "KurrentDB:"])
    for file in files
    for key, value in read_json(file).items()
    if (match := re.fullmatch(f"{section}(.*)", key, re.IGNORECASE))
]
with open(config) as source:
    from_yaml = re.findall(r"^(\w+): (.*)", source.read(), re.MULTILINE)
options = from_yaml + from_json if major < 26 else from_json + from_yaml
for name, value in {name.lower(): (name, value) for name, value in options}.values():
    print(f"{name[0].upper()}{name[1:]}: {value}")
