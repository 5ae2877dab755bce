"""Checks that nothing shipped needs a crate in the folder `tests`. The examples count as shipped."""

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
        needed = [Path(other["path"]) for other in crate["dependencies"] if "path" in other and other["kind"] != "dev"]
        for path in folder, *needed:
            if path.is_relative_to(root / "tests"):
                yield f"{crate['name']} is shipped, and needs {path.relative_to(root)}"


if __name__ == "__main__":
    described = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"])
    sys.exit("\n".join(problems(json.loads(described))) or None)
