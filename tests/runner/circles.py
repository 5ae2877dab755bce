"""Checks that no crate has a large circle of files that need each other.

A file needs another if it names one of its items, in a `use` or by a path. A re-export counts as the file that defines
the item. A visibility, and tests inside a source file, do not count. With a crate's folder as argument, this
prints its circles.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

#: The most files in one circle.
FILES_MAX = 10

Module = tuple[str, ...]
Graph = dict[Module, set[Module]]

_NOT_CODE = re.compile(r"""//[^\n]*|pub\(in [\w:]+\)|r(#+)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""", re.DOTALL)
_USE = re.compile(r"\buse ([^;<]+);")
_PATH = re.compile(r"(?<![\w:])\w+(?:::\w+)+")


def imports(tree: str) -> Iterator[tuple[str, str]]:
    """The name and the path of each item of a `use`."""
    tree = re.sub(r"\s", "", re.sub(r"\s+as\s+", "@", tree))
    while group := re.search(r"([\w:]*)\{([^{}]*)\}", tree):
        items = ",".join(group[1] + item for item in group[2].split(",") if item)
        tree = tree[: group.start()] + items + tree[group.end() :]
    for item in tree.split(","):
        path, _, name = item.partition("@")
        path = path.removesuffix("::self")
        yield name or path.rpartition("::")[2], path


def shipped_code(text: str) -> str:
    """A source file without its comments, strings and tests."""
    return re.split(r"#\[cfg\(test\)\]\s*(?:pub\S* )?mod \w+ \{", _NOT_CODE.sub(" ", text))[0]


def paths(code: str) -> list[str]:
    """The paths that code names, inside and outside of a `use`."""
    imported = [path for tree in _USE.findall(code) for _, path in imports(tree)]
    return imported + _PATH.findall(_USE.sub("", code))


def graph(sources: dict[Module, str]) -> Graph:
    """Which modules each module needs."""
    code = {module: shipped_code(text) for module, text in sources.items()}
    used = {module: [item for tree in _USE.findall(text) for item in imports(tree)] for module, text in code.items()}

    def home(module: Module, path: list[str], depth: int = 0) -> Module | None:
        """Where the item at this path is defined. `None` if in another crate."""
        while path:
            step, *path = path
            if step in {"crate", "super", "self"}:
                module = {"crate": (), "super": module[:-1], "self": module}[step]
            elif (*module, step) in sources:
                module = (*module, step)
            elif (target := dict(used.get(module, [])).get(step)) and depth < len(sources):
                is_ours = re.match(r"crate|super|self", target) or (*module, target.split("::")[0]) in sources
                return home(module, [*target.split("::"), *path], depth + 1) if is_ours else None
            else:
                break
        return module

    def needs(module: Module) -> set[Module]:
        found = (home(module, path.split("::")) for path in paths(code[module]))
        return {other for other in found if other is not None and other != module and other in sources}

    return {module: needs(module) for module in sources}


def circles(needs: Graph) -> list[list[Module]]:
    """The largest sets of modules in which each leads to all others."""

    def reached(start: Module) -> set[Module]:
        seen, waiting = {start}, [start]
        while waiting:
            new = needs[waiting.pop()] - seen
            seen |= new
            waiting += new
        return seen

    reach = {module: reached(module) for module in needs}
    found = {frozenset(other for other in reach[module] if module in reach[other]) for module in needs}
    return sorted((sorted(circle) for circle in found if len(circle) > 1), key=len, reverse=True)


def read(source: Path) -> dict[Module, str]:
    """The modules of a crate's folder `src`, without those for tests."""
    modules = {}
    for file in source.rglob("*.rs"):
        module = tuple(part for part in file.relative_to(source).with_suffix("").parts if part != "mod")
        if module[-1] != "tests":
            modules[() if module in {("lib",), ("main",)} else module] = file.read_text(encoding="utf-8")
    return modules


def report(crate: Path, files_max: int) -> Iterator[str]:
    """Each circle of more files, with what they need inside it."""
    needs = graph(read(crate / "src"))
    for circle in (circle for circle in circles(needs) if len(circle) > files_max):
        yield f"{crate}: {len(circle)} files need each other"
        for module in circle:
            others = " ".join("::".join(other) or "crate" for other in circle if other in needs[module])
            yield f"  {'::'.join(module) or 'crate'} -> {others}"


if __name__ == "__main__":
    if sys.argv[1:]:
        sys.stdout.writelines(f"{line}\n" for line in report(Path(sys.argv[1]), 1))
    else:
        manifests = [*Path().glob("*/Cargo.toml"), *Path().glob("*/*/Cargo.toml")]
        manifests += Path().glob("coordinator/*/*/**/Cargo.toml")
        crates = sorted(manifest.parent for manifest in manifests if manifest.parts[0] != "target")
        sys.exit("\n".join(line for crate in crates for line in report(crate, FILES_MAX)) or None)
