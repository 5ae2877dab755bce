"""Builds the manual as a book with search, in the given folder, and checks the links of the result. Needs mdBook.

The pages keep their paths, so that the same links work in the repository and in the book. Sources and folders that a
page links to become pages outside the table of contents, so the book needs no other site.
"""

import html
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

import pages

#: These are copied as they are.
PICTURES = (".svg", ".png")


def contents() -> str:
    """The table of contents as mdBook reads it: without descriptions, and with paths from the top."""
    lines = ["# Summary"]
    for line in pages.SUMMARY.read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            lines.append(f"\n{line[1:]}\n")
        elif entry := re.match(r"( *)\* \[([^]]+)\]\(([^)]+)\)", line):
            lines.append(f"{entry[1]}- [{entry[2]}]({os.path.normpath(pages.SUMMARY.parent / entry[3])})")
    # Not first: mdBook copies the first page to the top, where the links of a page from docs lead nowhere.
    return "\n".join([*lines, f"\n---\n\n[All pages]({pages.SUMMARY})\n"])


def show(file: Path, source: Path) -> Path:
    """Puts a file or folder that is no page into the book's source. Returns where links to it must lead."""
    if (file / "README.md").is_file():
        return file / "README.md"
    if file.suffix == ".md":
        return file
    (source / file).parent.mkdir(parents=True, exist_ok=True)
    if file.suffix in PICTURES:
        shutil.copy(file, source / file)
        return file
    if file.is_dir():
        names = subprocess.check_output(["git", "ls-files", file], text=True).splitlines()
        places = {name: os.path.relpath(show(Path(name), source), file.parent) for name in names}
        body = "".join(
            f'<li><a href="{re.sub(r"[.]md$", ".html", place)}">{name}</a>' for name, place in places.items()
        )
    else:
        body = f"<pre>{html.escape(file.read_text(encoding='utf-8', errors='replace'))}</pre>"
    shown = file.with_name(f"{file.name}.source.html")
    head = f'<!doctype html><meta charset="utf-8"><title>{file}</title><h1>{file}</h1>'
    (source / shown).write_text(head + body, encoding="utf-8")
    return shown


def gather(source: Path) -> None:
    """Writes the book's source."""
    for page in pages.every():
        text = page.read_text(encoding="utf-8")
        for link in reversed(list(pages.links(page))):
            if link.file.suffix != ".md":
                begin, end = link.span
                text = text[:begin] + os.path.relpath(show(link.file, source), page.parent) + text[end:]
        (source / page).parent.mkdir(parents=True, exist_ok=True)
        (source / page).write_text(text, encoding="utf-8")
    (source / "SUMMARY.md").write_text(contents(), encoding="utf-8")


def targets(built: Path) -> Iterator[tuple[Path, str]]:
    """Each link within the built book, with its file."""
    for file in sorted(built.rglob("*.html")):
        # The page for a missing address starts its links at the top of a site.
        if file.name != "404.html":
            found = re.findall(r'<(?:a|img|link|script)\b[^>]*? (?:href|src)="([^"]+)"', file.read_text("utf-8"))
            yield from ((file, target) for target in found if not re.match(r"[a-z]+:", target))


def leads_somewhere(file: Path, target: str) -> bool:
    """Whether the link's file exists, and has its anchor."""
    path, _, anchor = unquote(target).partition("#")
    place = file.parent / path if path else file
    return place.is_file() and (not anchor or f' id="{anchor}"' in place.read_text("utf-8"))


def main(folder: Path) -> str | None:
    """Prints counters, and returns what is wrong."""
    shutil.rmtree(folder / "src", ignore_errors=True)
    gather(folder / "src")
    shutil.copy("docs/book.toml", folder)
    subprocess.check_call(["mdbook", "build", folder])
    found = list(targets(folder / "html"))
    print(f"pages {len(pages.every())}\nlinks {len(found)}")
    problems = [f"{file}: {target} leads nowhere" for file, target in found if not leads_somewhere(file, target)]
    if not any((folder / "html").glob("searchindex*")):
        problems.append("the book has no index for its search")
    return "\n".join(problems) or None


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
