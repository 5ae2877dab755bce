"""The ids that a store saves: those of prepared branches, and *labels*, which are random ids that identify the store.

*Marks* are further ids without changes: one names the store's resource, and one each branch that an operator has rolled
back. Each has a fixed ending, so that the name of a temporary file is never taken for one.

Their format is persistent and shared with the Rust SDK, so it must not change.
"""

import re
import secrets
import time
from collections.abc import Sequence
from typing import NamedTuple

from ._postgres import _NAME

LABEL = re.compile(r"pactum_store_[0-9a-f]{32}", re.ASCII)
_MARK = re.compile(r"pactum_store_.+_(owner|overruled)")


class Contents(NamedTuple):
    """The ids that a store has listed, split into labels, branches and marks."""

    #: The store's labels, oldest first. There are several if instances of a service started on an empty store at the
    #: same time.
    labels: list[str]
    #: The names of the prepared branches, including those of other Pactum clusters.
    branches: list[str]
    marks: set[str]

    @classmethod
    def of(cls, ids: Sequence[str]) -> Contents:
        return cls(
            sorted(set(filter(LABEL.fullmatch, ids))),
            [name for id in ids if (name := _name_of(id))],
            set(filter(_MARK.fullmatch, ids)),
        )

    def owners(self) -> set[str]:
        """Returns the names of the resources that have claimed this store."""
        return {id.removeprefix("pactum_store_").removesuffix("_owner") for id in self.marks if id.endswith("_owner")}


def owner_mark(resource: str) -> str:
    return f"pactum_store_{resource}_owner"


def overruled_mark(name: str) -> str:
    *_, gid, branch = name.split(":")
    return f"pactum_store_{gid}_{branch}_overruled"


def id_of(name: str) -> str:
    """Returns the id under which a store saves a branch. Hyphens replace colons, which some file systems refuse."""
    return name.replace(":", "-")


def _name_of(id: str) -> str | None:
    """Converts a saved id back to its branch's name. It splits from the right, as a cluster's name may have hyphens."""
    name = ":".join(id.replace("-", ":", 1).rsplit("-", 3))
    return name if _NAME.fullmatch(name) and id_of(name) == id else None


def new_label() -> str:
    """Returns a new label, which ends with a UUIDv7.

    Labels therefore sort by age. The oldest label identifies the store, so adding a label does not change the store's
    identity.
    """
    milliseconds = time.time_ns() // 1_000_000
    return f"pactum_store_{milliseconds:012x}7{secrets.randbits(12):03x}{1 << 63 | secrets.randbits(62):016x}"
