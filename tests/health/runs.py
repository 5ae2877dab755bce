"""Draws the runs, and performs one: starts a site, and applies the rule during its faults and after their cure."""

import contextlib
import random
from collections.abc import Iterator
from pathlib import Path

from kit import cleanup, runs
from traffic.load import Load
from traffic.sites import Site

from .faults import FAULTS
from .rule import watch

SITES = ("django", "python", "rust")
PARTS = ("orders", "stock", "log")


def draw(seed: int, pairs: int) -> Iterator[str]:
    """Yields runs such as `django.no-login@stock+frozen@log`: one for each fault, and then the pairs."""
    dice, names = random.Random(seed), list(FAULTS)
    for faults in [[name] for name in names] + [sorted(dice.sample(names, 2), key=names.index) for _ in range(pairs)]:
        # A frozen server cannot crash.
        parts = dice.sample(PARTS, 2) if "frozen" in faults else dice.choices(PARTS, k=2)
        yield f"{dice.choice(SITES)}." + "+".join(map("{}@{}".format, faults, parts))


def perform(logs: Path, run: str) -> bool:
    shop, faults = run.split(".")
    with cleanup:
        try:
            site = Site(shop, False, runs.emptied(logs / run), has_networks=True)
            load = Load(site, rate=1, failed=None)
            with contextlib.ExitStack() as cures:
                for name, part in (fault.split("@") for fault in faults.split("+")):
                    cures.enter_context(FAULTS[name](site, part))
                during = watch(site, load)
            print(f"{run}: {during}; after the cure, {watch(site, load)}", flush=True)
        except Exception as error:
            print(f"{run}: FAILED: {error!r}", flush=True)
            return False
    return True
