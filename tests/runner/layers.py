"""Checks that the modules of the SDK depend in one direction. ARCHITECTURE.md describes the layers.

A module may name only itself and the modules before it in `ORDER`. It may not use a re-export of the crate's root, such
as `crate::Pactum`, since that hides which module it needs. Comments, and tests inside a source file, do not count.
"""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from circles import Module, paths, read, shipped_code

SOURCE = Path("participant-sdk/src")

#: The modules that `lib.rs` declares, from the bottom to the top.
LAYERS = {
    "errors and ids": ["id", "outcome", "error"],
    "context": ["context", "access", "give_way", "snapshot"],
    "connections": ["transport", "members"],
    "participant": ["observe", "session", "participant"],
    "resources": ["resource"],
    "application": ["application"],
    "additions": ["catch_up", "any_error", "embedded", "statuses", "testing", "short_paths"],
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
    for name in sorted(present ^ set(order)):
        yield f"{name} must be both a module of the SDK and in LAYERS of tests/runner/layers.py"
    for module, text in sorted(sources.items()):
        if not module or module[0] not in order:
            continue
        above = order[order.index(module[0]) + 1 :]
        for path in sorted(set(paths(shipped_code(text)))):
            needed = top_module(module, path)
            if needed in above:
                yield f"{'::'.join(module)} uses {path}, which is above it: move the item down, or its user up"
            # An exported macro expands in the user's crate, so it must name public paths.
            elif needed not in present and not ("#[macro_export]" in text and f"${path}" in text):
                yield f"{'::'.join(module)} uses {path} of the crate's root: name the item's module"


if __name__ == "__main__":
    sys.exit("\n".join(problems(read(SOURCE), ORDER)) or None)
