"""What the words of a program's SQL tell. A function that is called in it may do anything."""

import re
from functools import lru_cache
from typing import Any

NOT_CODE = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/|(\$\w*\$).*?\1""", re.DOTALL)
READ = re.compile(
    r"(?s)\s*copy\b.*\bto\s+stdout\b|"
    r"[\s(]*(select|with|values|show|explain|pragma|set|begin|savepoint|release|rollback)\b",
    re.I,
)
WRITE = re.compile(r"\b(into|update|delete|merge|create|drop|alter|truncate(?!\s*\())\b", re.I)
LOCK = re.compile(r"\bfor\s+(no\s+key\s+)?update\b", re.I)
TAKES_LOCK = re.compile(r"^\s*lock\b|\bfor\s+(update|share|no\s+key|key)\b|advisory_xact_lock|\.claim_key\(", re.I)
OF_ORM = re.compile(r'\sFROM "|^\s*(SET|SHOW)\s', re.I)
END = re.compile(r"\s*(commit|end|rollback|abort)(\s+(work|transaction|and|no|chain))*\s*", re.I)
UNLOCK = re.compile(r"\s*select\s+pg_advisory_unlock\w*\s*\(([^()]|%\(\w+\)|\bhashtext\w*\([^()]*\))*\)\s*", re.I)
SAVEPOINT = re.compile(r'(RELEASE |ROLLBACK TO )?SAVEPOINT "s\d+_x\d+"')
MODE = re.compile(r"\s*set\s+transaction\s[\w\s,]*;?\s*", re.I)


#: The methods of a cursor that run a statement without Django's `execute_wrapper`.
UNWRAPPED = "callproc", "copy", "copy_expert", "copy_from", "stream"


def text(sql: Any, connection: Any) -> str:
    """The drivers also take bytes, and objects of their module `sql`."""
    if isinstance(sql, bytes):
        return sql.decode(errors="replace")
    return str(sql.as_string(connection) if hasattr(sql, "as_string") else sql)


@lru_cache(maxsize=16)
def _statements(sql: str) -> list[str]:
    return [each for each in NOT_CODE.sub(" ", sql).split(";") if each.strip()]


def may_write(sql: str) -> bool:
    return any(not READ.match(each) or WRITE.search(LOCK.sub(" ", each)) for each in _statements(sql))


def ends_transaction(sql: str) -> bool:
    # The body of a function may have an END of its own, after BEGIN ATOMIC.
    each = _statements(sql)
    return any(map(END.fullmatch, each)) and not re.search(r"\bbegin\s+atomic\b", ";".join(each), re.I)


def sets_mode(sql: str) -> bool:
    """Whether it must come before the first query of its transaction."""
    return bool(MODE.fullmatch(sql))


def is_savepoint_of_django(sql: str) -> bool:
    return bool(SAVEPOINT.fullmatch(sql))


def only_unlocks(sql: str) -> bool:
    return all(map(UNLOCK.fullmatch, _statements(sql)))


def takes_lock(sql: str) -> bool:
    return any(map(TAKES_LOCK.search, _statements(sql)))


def is_plain_read(sql: str) -> bool:
    """Whether it looks like a query of the ORM. Other queries often call a function."""
    return bool(OF_ORM.search(sql)) and not may_write(sql) and not takes_lock(sql)


def leaves_nothing(sql: str) -> bool:
    """Whether its transaction could commit after it, and later statements would not notice."""
    return is_plain_read(sql) and not has_word(sql, r"set\s+(local|transaction|constraints)|set_config|pg_notify")


def publishes(sql: str) -> bool:
    """The relay holds a message back for the other databases only if it is published in a branch."""
    return any("pactum_participant.publish" in each.lower() for each in _statements(sql))


def has_word(sql: str, pattern: str) -> bool:
    return any(re.search(rf"\b({pattern})\b", each, re.I) for each in _statements(sql))
