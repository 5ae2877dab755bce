"""The manual's pages: which there are, their links, and their anchors. Paths start at the top of the repository."""

import os
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

#: The table of contents, also that of the book.
SUMMARY = Path("docs/SUMMARY.md")

#: Plain text for `pactum explain`.
NO_PAGES = Path("coordinator/cli/pages")

FENCED = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"`[^`]*`")
LINK = re.compile(r"\]\(([^)\s]+)\)|^\[[^]]+\]: (\S+)$", re.MULTILINE)


@dataclass(frozen=True)
class Link:
    """A link within the repository."""

    file: Path
    anchor: str
    #: Where its address stands in the page's text.
    span: tuple[int, int]


def files(*suffixes: str) -> Iterator[Path]:
    """The files with these suffixes, without those that tools have made."""
    for folder, folders, names in os.walk("."):
        folders[:] = sorted(name for name in folders if name[0] != "." and name not in ("target", "node_modules"))
        yield from (Path(folder, name) for name in sorted(names) if name.endswith(suffixes))


def every() -> list[Path]:
    """All pages."""
    return [page for page in files(".md") if page.parent != NO_PAGES]


def _without(pattern: re.Pattern[str], text: str) -> str:
    """Keeps the positions of the rest."""
    return pattern.sub(lambda found: " " * len(found[0]), text)


def links(page: Path) -> Iterator[Link]:
    """A page's links, in order. Links to other sites are left out."""
    for found in LINK.finditer(_without(CODE, _without(FENCED, page.read_text(encoding="utf-8")))):
        group = 1 if found[1] else 2
        if not re.match(r"[a-z]+:", found[group]):
            path, _, anchor = found[group].partition("#")
            yield Link(Path(os.path.normpath(page.parent / path)) if path else page, anchor, found.span(group))


def anchors(page: Path) -> set[str]:
    """The anchors of a page's headings. A repeated one gets a number."""
    headings = re.findall(r"^#+ (.*)$", _without(FENCED, page.read_text(encoding="utf-8")), re.MULTILINE)
    names = Counter(re.sub(r"[^\w -]", "", heading.strip().lower()).replace(" ", "-") for heading in headings)
    return {f"{name}-{number}" if number else name for name, count in names.items() for number in range(count)}
