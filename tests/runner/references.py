"""Checks that no file with tests is left out of its program, and that the tests named in docs/failures.md exist."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path


def unlisted(crate: Path) -> Iterator[str]:
    """Cargo does not look for the tests of a crate that has one test program."""
    main, manifest = crate / "tests/main.rs", (crate / "Cargo.toml").read_text()
    for file in sorted(main.parent.glob("*.rs")):
        is_module = re.search(rf"^mod {file.stem};", main.read_text(), re.MULTILINE)
        if file != main and not is_module and f'[[test]]\nname = "{file.stem}"' not in manifest:
            yield f"{file} never runs: add `mod {file.stem};` to {main}"


def missing(page: Path) -> Iterator[str]:
    """Each test that the page names must be in the linked file."""
    text = page.read_text(encoding="utf-8")
    links = dict(re.findall(r"^\[([^]]+)\]: (\S+)$", text, re.MULTILINE))
    for name, label in re.findall(r"\[`(\w+)`\]\[([^]]+)\]", text):
        file = page.parent / links.get(label, "")
        if not file.is_file() or not re.search(rf"\b{name}\b", file.read_text(encoding="utf-8")):
            yield f"{page} names {name}, which is not in the file of the link [{label}]"


if __name__ == "__main__":
    mains = [*Path().glob("*/tests/main.rs"), *Path().glob("*/*/tests/main.rs")]
    mains += Path().glob("coordinator/*/*/tests/main.rs")
    problems = [problem for main in mains for problem in unlisted(main.parent.parent)]
    sys.exit("\n".join([*problems, *missing(Path("docs/failures.md"))]) or None)
