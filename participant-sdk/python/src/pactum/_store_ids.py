"""The ids that a store saves. They are a stored format, which the Rust SDK shares."""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Sequence
from typing import NamedTuple

from ._postgres import _NAME

LABEL = re.compile(r"pactum_store_[0-9a-f]{32}", re.ASCII)


class Contents(NamedTuple):
    """What a store has listed."""

    #: The oldest label comes first. There are several if copies of a service have started at once on an empty store.
    labels: list[str]
    #: The prepared names of the branches of all clusters.
    branches: list[str]

    @classmethod
    def of(cls, ids: Sequence[str]) -> Contents:
        return cls(sorted(set(filter(LABEL.fullmatch, ids))), [name for id in ids if (name := _name_of(id))])


def id_of(name: str) -> str:
    """The prepared name without its colons, which some file systems refuse."""
    return name.replace(":", "-")


def _name_of(id: str) -> str | None:
    """The cluster's name may contain hyphens, so the last three parts are found from the right."""
    name = ":".join(id.replace("-", ":", 1).rsplit("-", 3))
    return name if _NAME.fullmatch(name) and id_of(name) == id else None


def new_label() -> str:
    """A label ends with a UUIDv7, so a later label is greater and does not change the store's identity."""
    milliseconds = time.time_ns() // 1_000_000
    return f"pactum_store_{milliseconds:012x}7{secrets.randbits(12):03x}{1 << 63 | secrets.randbits(62):016x}"
