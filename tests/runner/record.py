"""tests/record.json: the last run of each layer of tests/full. It informs, and never counts as a passed check."""

import datetime
import hashlib
import json
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from jobs import CORES

RECORD = Path("tests/record.json")


def _git(*arguments: str) -> str | None:
    """`None` without git, or outside a repository."""
    try:
        return subprocess.check_output(["git", *arguments], text=True, stderr=subprocess.DEVNULL).strip()
    except (OSError, subprocess.CalledProcessError):
        return None


def digest(sources: Sequence[str]) -> str | None:
    """Names the content of these paths, also in a clone without history. `None` unless all of it is committed."""
    if _git("status", "--porcelain", "--", *sources) != "":
        return None
    files = _git("ls-files", "--stage", "--", *sources)
    return hashlib.sha256(files.encode()).hexdigest()[:16] if files else None


def _read() -> dict[str, Any]:
    return dict(json.loads(RECORD.read_text())) if RECORD.exists() else {}


def write(layer: str, sources: str, *, passed: bool, seconds: float, counters: Mapping[str, int]) -> None:
    """Replaces a layer's run. `sources` is their digest."""
    run = {
        "date": datetime.date.today().isoformat(),
        "commit": _git("rev-parse", "--short", "HEAD"),
        "sources": sources,
        "passed": passed,
        "seconds": round(seconds),
        "cores": CORES,
        "counters": dict(counters),
    }
    RECORD.write_text(json.dumps(_read() | {layer: run}, indent=2) + "\n")


def describe(layer: str, sources: Sequence[str]) -> str:
    """What is known of a layer's last run."""
    run = _read().get(layer)
    if run is None:
        return "no run"
    state = "current" if run.get("sources", "") == digest(sources) else "STALE"
    return f"{state:<8} {'ran' if run['passed'] else 'FAILED'} on {run['date']}, at commit {run['commit']}"
