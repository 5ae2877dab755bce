"""The record of all soaks in this clone, from which a soak draws its next layer."""

import json
import random
from collections.abc import Mapping
from pathlib import Path
from typing import Any


class Record:
    """A file with a line of JSON for each layer that a soak has run: its name, commit, seed, result and time."""

    def __init__(self, reports: Path) -> None:
        self.file = reports / "soak.jsonl"

    def add(self, layer: str, report: Path) -> None:
        """Appends the report of a layer."""
        with self.file.open("a") as file:
            print(json.dumps({"layer": layer, **json.loads(report.read_text())}), file=file)

    def entries(self) -> list[dict[str, Any]]:
        """Oldest first."""
        return list(map(json.loads, self.file.read_text().splitlines())) if self.file.exists() else []

    def draw(self, guesses: Mapping[str, float], seconds_left: float, seed: int) -> str | None:
        """Of the layers that fit into the time, the one that has waited longest. So short soaks add up to a long one.

        `guesses` has the seconds of each layer that may be drawn. They count until the layer has passed once.
        """
        seconds, last_run = dict(guesses), {}
        for number, entry in enumerate(self.entries()):
            last_run[entry["layer"]] = number
            if entry["passed"]:
                seconds[entry["layer"]] = entry["seconds"]
        fitting = [name for name in guesses if seconds[name] < seconds_left]
        random.Random(seed).shuffle(fitting)
        return min(fitting, key=lambda name: last_run.get(name, -1), default=None)
