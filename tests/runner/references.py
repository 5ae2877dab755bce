"""Checks that no file with tests is left out of its program, that no page is left out of the book, and that what pages
and code refer to exists: the targets of links, the tests named in docs/evidence/failures.md, and the pages that code
names."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pages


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


def broken(page: Path) -> Iterator[str]:
    """Each link must lead to a file or folder of the repository, and its anchor to a heading of that page."""
    for link in pages.links(page):
        if not link.file.exists() or link.file.is_absolute() or ".." in link.file.parts:
            yield f"{page} links to {link.file}, which is not in the repository"
        elif link.anchor and (link.file.suffix != ".md" or link.anchor not in pages.anchors(link.file)):
            yield f"{page} links to #{link.anchor}, which is no heading of {link.file}"


def outside_the_book() -> Iterator[str]:
    """Each page must be in the table of contents."""
    listed = {pages.SUMMARY, *(link.file for link in pages.links(pages.SUMMARY))}
    yield from (f"{page} is not in the book: add it to {pages.SUMMARY}" for page in pages.every() if page not in listed)


def named_in_vain(file: Path) -> Iterator[str]:
    """Each page that a comment or a message names must exist."""
    for name in re.findall(r"\bdocs/[\w/-]+\.md", file.read_text(encoding="utf-8")):
        if not Path(name).is_file():
            yield f"{file} names {name}, which does not exist"


if __name__ == "__main__":
    mains = [*Path().glob("*/tests/main.rs"), *Path().glob("*/*/tests/main.rs")]
    mains += Path().glob("coordinator/*/*/**/tests/main.rs")
    problems = [problem for main in mains for problem in unlisted(main.parent.parent)]
    problems += [problem for page in pages.every() for problem in broken(page)]
    problems += [problem for file in pages.files(".rs", ".toml", ".yaml") for problem in named_in_vain(file)]
    sys.exit("\n".join([*problems, *outside_the_book(), *missing(Path("docs/evidence/failures.md"))]) or None)
