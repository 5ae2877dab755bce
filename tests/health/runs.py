"""Draws the runs, and performs one: starts a site, and applies the rule during its faults and after their cure."""

import contextlib
import random
from collections.abc import Iterator
from pathlib import Path

from kit import cleanup, runs
from traffic.load import Load
from traffic.sites import Site

from .faults import FAULTS, OF_APPLICATION
from .rule import HABITS, REFUSE_SOLD_OUT, watch

SITES = ("django", "python", "rust")
PARTS = ("orders", "stock", "log")


def draw(seed: int, pairs: int) -> Iterator[str]:
    """Yields runs such as `django.usual.no-login@stock+frozen@log`: one for each fault, the pairs, and the habits."""
    dice, names = random.Random(seed), list(FAULTS)
    for faults in [[name] for name in names] + [sorted(dice.sample(names, 2), key=names.index) for _ in range(pairs)]:
        # A frozen server cannot crash.
        parts = dice.sample(PARTS, 2) if "frozen" in faults else dice.choices(PARTS, k=2)
        habits = dice.choice(["usual", "rare-checks"])
        yield f"{dice.choice(SITES)}.{habits}." + "+".join(map("{}@{}".format, faults, parts, strict=False))
    for site in SITES:
        yield f"{site}.rare-checks.distant@stock"
        yield f"{site}.pages.missing-partition@stock"
        yield f"{site}.usual.forgotten-lock@stock"
        yield f"{site}.sold-out.little-memory@stock"


def perform(logs: Path, run: str) -> bool:
    shop, habits, spelled = run.split(".")
    faults = [fault.split("@") for fault in spelled.split("+")]
    must_page = not any(name in OF_APPLICATION for name, _ in faults)
    with cleanup:
        try:
            site = Site(shop, False, runs.emptied(logs / run), has_networks=True)
            site.servers["stock"].sql(REFUSE_SOLD_OUT)
            load = Load(site, rate=1, failed=None)
            with contextlib.ExitStack() as cures:
                for name, part in faults:
                    cures.enter_context(FAULTS[name](site, part))
                during = watch(site, load, HABITS[habits], must_page)
            print(f"{run}: {during}; after the cure, {watch(site, load, HABITS[habits], must_page)}", flush=True)
        except Exception as error:
            print(f"{run}: FAILED: {error!r}", flush=True)
            return False
    return True
