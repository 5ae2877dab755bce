"""Prints the licences of the crates that the command of a release contains. Run it at the top of the repository."""

import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

#: How the names of files with licences and notices begin.
NAMES = ("licen", "unlicen", "copying", "copyright", "notice")
RULE = "=" * 100


def cargo(arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments.split(), "--locked", "--quiet"], encoding="utf-8")


def crates() -> list[dict[str, Any]]:
    """The crates of other projects. `cargo metadata` alone would add those of the whole workspace."""
    tree = cargo("tree --package pactum-cli --features kafka-tls,otlp --edges normal,no-proc-macro --prefix none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    # For cargo, the crate with OpenSSL's sources is only a tool of the build. But the command contains what it builds.
    openssl = cargo("tree --package pactum-cli --features kafka-tls --invert openssl-src --depth 0")
    linked.add(tuple(openssl.split()[:2]))
    known = json.loads(cargo("metadata --format-version 1 --all-features --filter-platform host-tuple"))["packages"]
    return [crate for crate in known if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]


def texts(folder: Path) -> Iterator[str]:
    """Also those of the C libraries within a crate."""
    for file in sorted(folder.rglob("*")):
        # OpenSSL comes with modules for Perl, which only its build uses.
        if "perl" in file.relative_to(folder).parts:
            continue
        if file.name.lower().startswith(NAMES) and file.suffix != ".rs" and file.is_file():
            yield file.read_text(encoding="utf-8", errors="replace").strip()


def main() -> None:
    lines = ["The pactum command contains these crates. The licence texts that come with them follow.", ""]
    users = defaultdict(set)
    for crate in crates():
        name = f"{crate['name']} {crate['version']}"
        lines.append("; ".join(filter(None, [name, crate["license"], *crate["authors"], crate["repository"]])))
        for text in texts(Path(crate["manifest_path"]).parent):
            users[text].add(name)
    for text, names in users.items():
        lines += ["", RULE, *sorted(names), RULE, text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
