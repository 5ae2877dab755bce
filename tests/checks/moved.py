"""Divides the interface of a release as its items have moved between crates since.

cargo-semver-checks does not follow a `pub use` into another crate. So each moved item is taken out of rustdoc's JSON of
its old crate, and is compared in its new one. coordinator/tests/released_names.rs shows that the old paths compile.

Arguments: the folder with the release's JSON, and the folder for the result.
"""

import json
import sys
from pathlib import Path
from typing import Any

Item = dict[str, Any]

#: For an old and a new crate: each old path, and the module that has the item now. `*` means all items of a module.
MOVED = {
    ("pactum_coordinator", "pactum_log"): {
        "decision_log::*": "",
        "decision_log_contract": "",
        "config::ConfigError": "",
        "config::LogUrl": "log_url",
    },
    ("pactum_console", "pactum_access"): {
        **dict.fromkeys(["calls", "identities", "operator", "saved_text"], ""),
        **dict.fromkeys(["Access", "Gate"], "gate"),
    },
}


def items(index: dict[str, Item], module: int) -> list[int]:
    """The list of a module's items."""
    return index[str(module)]["inner"]["module"]["items"]


def take(index: dict[str, Item], root: int, path: str) -> list[int]:
    """Removes what a path names from its module, and returns it."""
    parent = found = root
    for name in path.removesuffix("::*").split("::"):
        named = {(index[str(i)]["inner"].get("use") or index[str(i)])["name"]: i for i in items(index, found)}
        parent, found = found, named[name]
    items(index, parent).remove(found)
    return items(index, found) if path.endswith("*") else [found]


def add_module(index: dict[str, Item], root: int, name: str, *, is_crate: bool) -> int:
    """Adds an empty module."""
    number = max(map(int, index)) + 1_000_000
    module = {"is_crate": is_crate, "is_stripped": False, "items": []}
    index[str(number)] = {**index[str(root)], "id": number, "name": name, "inner": {"module": module}}
    return number


def divide(crates: dict[str, Item], old: str, new: str) -> None:
    """Adds the crate `new`, with the items that `old` loses."""
    index, root = crates[old]["index"], crates[old]["root"]
    modules = {"": add_module(index, root, new, is_crate=True)}
    for path, module in MOVED[old, new].items():
        if module not in modules:
            modules[module] = add_module(index, root, module, is_crate=False)
            items(index, modules[""]).append(modules[module])
        items(index, modules[module]).extend(take(index, root, path))
    crates[new] = {**crates[old], "root": modules[""]}


if __name__ == "__main__":
    source, result = map(Path, sys.argv[1:])
    released = {file.stem: json.loads(file.read_bytes()) for file in source.glob("*.json")}
    for old_crate, new_crate in MOVED:
        if old_crate in released and new_crate not in released:
            divide(released, old_crate, new_crate)
    result.mkdir(parents=True)
    for crate, interface in released.items():
        (result / f"{crate}.json").write_text(json.dumps(interface), encoding="utf-8")
