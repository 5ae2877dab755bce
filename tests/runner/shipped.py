"""Checks that nothing shipped needs a crate in `tests`, or a feature `test-util`. The examples count as shipped."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def problems(metadata: dict[str, Any]) -> Iterator[str]:
    """Reads the output of `cargo metadata`. A crate's own tests may need anything."""
    root = Path(metadata["workspace_root"])
    for crate in metadata["packages"]:
        folder = Path(crate["manifest_path"]).parent
        if crate["publish"] == [] and not folder.is_relative_to(root / "examples"):
            continue
        dependencies = [other for other in crate["dependencies"] if other["kind"] != "dev"]
        for other in dependencies:
            if "test-util" in other.get("features", []):
                yield f"{crate['name']} is shipped, and switches on test-util of {other['name']}"
        needed = [Path(other["path"]) for other in dependencies if "path" in other]
        for path in folder, *needed:
            if path.is_relative_to(root / "tests"):
                yield f"{crate['name']} is shipped, and needs {path.relative_to(root)}"


if __name__ == "__main__":
    described = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"])
    sys.exit("\n".join(problems(json.loads(described))) or None)
