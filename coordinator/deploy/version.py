"""Prints the version of all crates and packages. Fails if they differ. Run it at the top of the repository."""

import json
import re
import subprocess
import sys
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree


def packages() -> Iterator[tuple[str, str]]:
    """Each package with its version."""
    metadata = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"])
    for crate in json.loads(metadata)["packages"]:
        yield crate["name"], crate["version"]
    for project in [*Path().glob("participant-sdk/*/pyproject.toml"), Path("coordinator/deploy/wheel/pyproject.toml")]:
        yield str(project), tomllib.loads(project.read_text())["project"]["version"]
    go = Path("participant-sdk/go/client.go")
    found = re.search(r'^const Version = "(.+)"$', go.read_text(encoding="utf-8"), re.MULTILINE)
    yield str(go), found[1] if found else "no version"
    node, spring = Path("participant-sdk/node/package.json"), Path("participant-sdk/spring/pom.xml")
    yield str(node), json.loads(node.read_bytes())["version"]
    yield str(spring), ElementTree.parse(spring).findtext("{*}version", "no version")


def main() -> None:
    versions = defaultdict(list)
    for name, version in packages():
        versions[version].append(name)
    if len(versions) > 1:
        lines = [f"  {version}: {', '.join(names)}" for version, names in versions.items()]
        sys.exit("\n".join(["The packages have different versions:", *lines]))
    print(*versions)


if __name__ == "__main__":
    main()
