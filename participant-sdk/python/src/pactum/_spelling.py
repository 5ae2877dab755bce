"""How the protocol spells its facts in headers, numbers, labels and messages: see docs/reference/protocol.md."""

import re
import secrets
from enum import Enum
from typing import cast

from ._channel import short
from ._failure import Failure
from .v1 import types_pb2 as types

CONTEXT_HEADER = "pactum-context"
ENLISTED_HEADER = "pactum-enlisted"
ABORTED_HEADER = "pactum-aborted"

#: The entries of `pactum-enlisted` which say that branches may be missing, and that the transaction must abort.
MORE = "more"
MUST_ABORT = "too-many"

ORDER_LABEL = "pactum.order"
TIME_LEFT_MAX = 3600.0

_LINE_ENTRIES_MAX = 64
_MESSAGE_BYTES_MAX = 512
#: The longest text before a SQLSTATE. A coordinator puts the name of the resource before the message.
_CAUSED_BYTES_MAX = 390
#: How a stored reason ends if a service has sent COMMIT in its branch.
_LONE_COMMIT = "committed alone: the local transaction was ended by its user, with COMMIT"
_CONTEXT = re.compile(r"([0-9a-f]{32})-([0-9a-f]{32})-(0|[1-9][0-9]{0,6})", re.ASCII)
_BRANCH = re.compile(r"([0-9a-f]{16}):([a-z0-9][a-z0-9._-]{0,63}):([0-9a-f]{32}):([01])", re.ASCII)


class BranchKind(Enum):
    """What a branch stands for. The value is the first hexadecimal digits of its number."""

    #: Statements that run only when the branch is asked to vote.
    AT_VOTE = "a7c017"
    #: Work at a gateway, which its client can roll back.
    WITHDRAWABLE = "6a7e3a"
    #: A call to a remote system, without a local transaction.
    REMOTE = "7e407eca11"
    #: A call that has continued the work of another branch.
    CALL = "ca11ed"
    #: Changes of a store, which commit before those of databases.
    STORE = "5704e5"
    #: Any other work. It comes last, since every number matches it.
    PLAIN = ""

    @classmethod
    def of(cls, number: int) -> BranchKind:
        digits = f"{number:016x}"
        return next(kind for kind in cls if digits.startswith(kind.value))

    def draw(self) -> int:
        """A random number of this kind."""
        while True:
            number = int(self.value.ljust(16, "0"), 16) | secrets.randbits(64 - 4 * len(self.value))
            if self.of(number) is self:
                return number


def read_context(header: str) -> tuple[types.TransactionId, float]:
    """The transaction, and the seconds that are left."""
    if match := _CONTEXT.fullmatch(header):
        id = types.TransactionId(incarnation=bytes.fromhex(match[1]), gid=bytes.fromhex(match[2]))
        time_left = int(match[3]) / 1000
        if any(id.incarnation) and any(id.gid) and time_left <= TIME_LEFT_MAX:
            return id, time_left
    raise ValueError(f"header {CONTEXT_HEADER} is malformed: <incarnation>-<gid>-<milliseconds left> is needed")


def write_context(id: types.TransactionId, time_left: float) -> str:
    return f"{id.incarnation.hex()}-{id.gid.hex()}-{int(time_left * 1000)}"


def read_branch(entry: str) -> types.Branch | None:
    if (match := _BRANCH.fullmatch(entry)) is None:
        return None
    number, resource, instance, marker = match.groups()
    return types.Branch(id=int(number, 16), resource=resource, instance=bytes.fromhex(instance), marker=marker == "1")


def write_branch(branch: types.Branch) -> str:
    return f"{branch.id:016x}:{branch.resource}:{branch.instance.hex()}:{int(branch.marker)}"


def write_lines(entries: list[str]) -> list[str]:
    """The lines of `pactum-enlisted`."""
    starts = range(0, len(entries), _LINE_ENTRIES_MAX)
    return [",".join(entries[start : start + _LINE_ENTRIES_MAX]) for start in starts]


def read_aborted(header: str) -> Failure:
    """Every value means that the transaction must abort."""
    kind, _, message = header.partition(";")
    return Failure(f"the work of a called service failed: {_visible(message)}", kind.strip() == "conflict")


def write_aborted(failure: Failure) -> str:
    kind = "conflict" if failure.is_conflict else "failed"
    return f"{kind}; {_visible(failure.summary)}"


def _visible(message: str) -> str:
    return re.sub("[^ -~]", "?", message).strip()[:_MESSAGE_BYTES_MAX].rstrip()


def read_stand_in(branch: types.Branch) -> Failure | None:
    """The failure of a Rust service whose transport can send only branches. Its id says which kind it is."""
    is_conflict = {0xAB07ED0000: False, 0xAB07ED0001: True}.get(branch.id >> 24)
    return None if is_conflict is None else Failure("the work of a called service failed", is_conflict=is_conflict)


def write_reason(kind: types.AbortKind, text: str, sqlstate: str | None) -> types.AbortReason:
    """`sqlstate` is that of the statement that the server has refused, if any."""
    if sqlstate:
        message = f"{short(text, _CAUSED_BYTES_MAX)} (SQLSTATE {sqlstate})"
        return types.AbortReason(kind=kind, message=message, cause=types.ABORT_CAUSE_STATEMENT, sqlstate=sqlstate)

    # The message may quote the service's own text, which must not be read as a fact.
    only_text = cast("types.AbortKind", types.ABORT_CAUSE_NONE)
    return types.AbortReason(kind=kind, message=short(text), cause=types.ABORT_CAUSE_NONE, exact_kind=only_text)


def is_outage(reason: types.AbortReason) -> bool:
    """Whether a part is down. The message names it."""
    if reason.cause:
        return reason.cause == types.ABORT_CAUSE_OUTAGE
    # A coordinator of the last release states no cause, and sends the words of a stored record.
    return reason.kind == types.ABORT_KIND_NOT_ATTACHED and reason.message.startswith("outage: ")


def is_lone_commit(reason: types.AbortReason) -> bool:
    """Whether a service has committed its work by hand, or may have."""
    if cause := int(reason.cause or reason.exact_kind):
        return cause in (types.ABORT_CAUSE_LONE_COMMIT, types.ABORT_CAUSE_SUSPECTED_LONE_COMMIT)
    return reason.kind == types.ABORT_KIND_LOCAL_FAILURE and reason.message.endswith(_LONE_COMMIT)


def anchor_without_writes(anchor: str) -> str:
    """Marks a branch that has only read, so that its commit does not hide from operators that all writes fail."""
    return anchor.replace("/", "/+", 1)


def has_separate_branches(gid: bytes) -> bool:
    """Whether a transaction has declared that a database may have several of its local transactions."""
    return gid[8] >> 6 == 0b11
