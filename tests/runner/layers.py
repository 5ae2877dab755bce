"""Checks that the modules of the SDK and the coordinator depend in one direction. ARCHITECTURE.md describes the layers.

A module of the SDK may name only those at or before its place in `ORDER`. It may not use a re-export of the crate's
root, such as `crate::Pactum`, since that hides which module it needs. Comments and tests do not count.
"""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from circles import Module, paths, read, shipped_code

SDK = Path("participant-sdk/src")
COORDINATOR = Path("coordinator/src")

#: The modules that `lib.rs` declares, from the bottom to the top. Those in one string may use each other.
LAYERS = {
    "errors": ["outcome", "error"],
    "context": ["context", "snapshot"],
    "participant": ["transport", "observe", "participant"],
    # An error of sqlx can come from either database, so `sql` asks both what it means.
    "databases": ["sql postgres mysql"],
    "features": ["proxy", "store", "journal", "locks", "outbox", "idempotency"],
    "client": ["client"],
    "additions": ["catch_up", "any_error", "embedded", "statuses", "testing", "application", "resource", "__private"],
}
ORDER = [module for layer in LAYERS.values() for module in layer]


def top_module(module: Module, path: str) -> str:
    """The name in the crate's root that a path in this module leads to. For another crate, the module's own."""
    for step in path.split("::"):
        module = {"crate": (), "super": module[:-1], "self": module}.get(step, (*module, step))
    return module[0] if module else "crate"


def problems(sources: dict[Module, str], order: Sequence[str]) -> Iterator[str]:
    """Each path that leads up or through the root, and each module without a place."""
    present = {module[0] for module in sources if module}
    places = {name: place for place, names in enumerate(order) for name in names.split()}
    for name in sorted(present ^ set(places)):
        yield f"{name} must be both a module of the SDK and in LAYERS of tests/runner/layers.py"
    for module, text in sorted(sources.items()):
        if not module or module[0] not in places:
            continue
        above = {name for name, place in places.items() if place > places[module[0]]}
        for path in sorted(set(paths(shipped_code(text)))):
            needed = top_module(module, path)
            if needed in above:
                yield f"{'::'.join(module)} uses {path}, which is above it: move the item down, or its user up"
            # An exported macro expands in the user's crate, so it must name public paths.
            elif needed not in present and not ("#[macro_export]" in text and f"${path}" in text):
                yield f"{'::'.join(module)} uses {path} of the crate's root: name the item's module"


def uses_of_admin(sources: dict[Module, str]) -> Iterator[str]:
    """Each path from the coordinator's commit path into `admin`. Only `serve`, which starts both, may have one."""
    for module, text in sorted(sources.items()):
        if module and module[0] not in {"admin", "serve"}:
            for path in sorted(set(paths(shipped_code(text)))):
                if top_module(module, path) == "admin":
                    yield f"{'::'.join(module)} of the coordinator uses {path}: move the item out of admin"


if __name__ == "__main__":
    sys.exit("\n".join([*problems(read(SDK), ORDER), *uses_of_admin(read(COORDINATOR))]) or None)
