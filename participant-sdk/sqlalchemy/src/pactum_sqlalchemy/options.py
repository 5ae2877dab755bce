"""The options of a transaction."""

from dataclasses import dataclass
from typing import Literal

type Isolation = Literal["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]


@dataclass
class Options:
    timeout: float | None = None
    name: str | None = None
    isolation: Isolation | None = None
    traceparent: str | None = None
    waiting_rule: bool = True
    always_global: bool = False
    separate_branches: bool = False
