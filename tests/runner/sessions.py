"""Checks that shipped code connects to PostgreSQL only through `pactum_guards::session`.

That module rules out a pooler and lifts the time limits of the role. Clippy cannot check this, because sqlx has the
same methods for MySQL and SQLite.
"""

import re
import sys
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

from circles import shipped_code

#: Files that never connect to a user's PostgreSQL. Benches start servers of their own.
UNCHECKED = [
    "*/tests.rs",
    "*/tests/*",
    "*mysql*",
    "*sqlite*",
    "coordinator/tools/demo/src/bank/store*",
    "coordinator/tools/bench/*",
]

#: How often a file may connect in another way.
ALLOWED = {
    # The module itself, and its check for a pooler.
    "coordinator/shared/guards/src/session.rs": 2,
    "coordinator/shared/guards/src/pooler.rs": 1,
    # They make pools that follow the primary, and take no connection from them.
    "coordinator/shared/guards/src/primary.rs": 3,
    "participant-sdk/src/postgres/sessions/primary.rs": 3,
    "coordinator/cli/src/command/branch/postgres.rs": 1,
    # Such a pool, for statements that leave nothing in a session.
    "coordinator/cli/src/command/outbox.rs": 1,
    # A resource must run the hooks of the service's pool. It calls the module's check, and uses its limits.
    # Three of these are calls of its own method.
    "participant-sdk/src/sql/connections.rs": 6,
    # A login that only shows whether the server answers, and runs no statement.
    "participant-sdk/src/sql/connections/ping.rs": 1,
    # Copies of the service's pool, for the service's own statements.
    "participant-sdk/src/postgres/declared/pool_hooks.rs": 2,
}

_CONNECTS = re.compile(
    r"""\bconnect(_lazy)?_with\b
      | [.:]connect_lazy\((?!\))
      | (PoolOptions\b[^;]*|pool\w*)\s*\.connect\((?!\))
      | (Connection|ConnectOptions|Pool|Listener|postgres)(::<\w+)?>?::connect\b
      | \bfollow_primary\( | \bFollower::start\b""",
    re.VERBOSE,
)

#: Other types have a method `connect()` too. That of sqlx can be called only in a file that names its trait.
_TRAIT = re.compile(r"\bConnectOptions\b|sqlx::prelude")


def problems(path: str, text: str) -> Iterator[str]:
    if any(fnmatch(path, pattern) for pattern in UNCHECKED):
        return
    code = shipped_code(text)
    found = len(_CONNECTS.findall(code))
    if _TRAIT.search(code):
        found += code.count(".connect()")
    allowed = ALLOWED.get(path, 0)
    if found != allowed:
        yield f"{path} connects in {found} places, but {allowed} are expected: use pactum_guards::session::open"


if __name__ == "__main__":
    files = [file for folder in ("coordinator", "participant-sdk") for file in Path(folder).glob("**/src/**/*.rs")]
    sys.exit("\n".join(problem for file in files for problem in problems(str(file), file.read_text())) or None)
