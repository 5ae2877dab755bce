"""The ids that a store saves: those of branches, and the labels that identify the store.

Their format is persistent and shared with the Rust SDK, so it must not change.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Sequence
from typing import NamedTuple

from ._postgres import _NAME

LABEL = re.compile(r"pactum_store_[0-9a-f]{32}", re.ASCII)


class Contents(NamedTuple):
    """The ids that a store has listed, split into labels and branches."""

    #: The store's labels, oldest first. There are several if instances of a service started on an empty store at the
    #: same time.
    labels: list[str]
    #: The prepared names of the branches of all clusters.
    branches: list[str]

    @classmethod
    def of(cls, ids: Sequence[str]) -> Contents:
        return cls(sorted(set(filter(LABEL.fullmatch, ids))), [name for id in ids if (name := _name_of(id))])


def id_of(name: str) -> str:
    """Returns a branch's id: its prepared name with hyphens instead of colons, which some file systems refuse."""
    return name.replace(":", "-")


def _name_of(id: str) -> str | None:
    """Parses an id into a prepared name. It splits from the right, since the cluster's name may contain hyphens."""
    name = ":".join(id.replace("-", ":", 1).rsplit("-", 3))
    return name if _NAME.fullmatch(name) and id_of(name) == id else None


def new_label() -> str:
    """Returns a new label, which ends with a UUIDv7.

    Labels therefore sort by age. The oldest is the store's identity, so adding a label does not change that.
    """
    milliseconds = time.time_ns() // 1_000_000
    return f"pactum_store_{milliseconds:012x}7{secrets.randbits(12):03x}{1 << 63 | secrets.randbits(62):016x}"
