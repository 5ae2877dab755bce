"""The options of a block, which is a function that runs in one transaction."""

from dataclasses import dataclass
from typing import Literal, TypedDict

Isolation = Literal["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]


class JoinOptions(TypedDict, total=False):
    isolation: Isolation | None
    traceparent: str | None


class BlockOptions(JoinOptions, total=False):
    #: The time limit in seconds. It applies to each attempt separately.
    timeout: float | None
    name: str | None
    retries: int
    #: Makes the transaction READ ONLY in each database of this service.
    read_only: bool
    #: With False, the block turns to another database without waiting for the commits that are under way there.
    waiting_rule: bool


@dataclass
class Options:
    timeout: float | None = None
    name: str | None = None
    retries: int | None = None
    isolation: Isolation | None = None
    traceparent: str | None = None
    read_only: bool = False
    waiting_rule: bool = True
    always_global: bool = False
