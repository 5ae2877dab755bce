"""Early warnings from the words of a program's SQL. What a statement has done, only its server can say."""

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
TAKES_LOCK = re.compile(
    r"^\s*(lock|insert|update|delete|merge)\b|\bfor\s+(update|share|no\s+key|key)\b|advisory_(xact_)?lock\w*\s*\(|"
    r"\bpactum_participant\.\w+\s*\(",
    re.I,
)
OF_ORM = re.compile(r'\sFROM "|^\s*(SET|SHOW)\s', re.I)
ENDS_WITH_TRANSACTION = re.compile(r"\b(set\s+(local|transaction|constraints)|set_config|pg_notify)\b", re.I)
END = re.compile(r"\s*(commit|end|rollback|abort)(\s+(work|transaction|and|no|chain))*\s*", re.I)
UNLOCK = re.compile(r"\s*select\s+pg_advisory_unlock\w*\s*\(([^()]|%\(\w+\)|\bhashtext\w*\([^()]*\))*\)\s*", re.I)
SAVEPOINT = re.compile(r'(RELEASE |ROLLBACK TO )?SAVEPOINT ["`]s\d+_x\d+["`]')
#: Sets a savepoint, or rolls back to one. Group 1 is set for a rollback, and group 2 is the name.
BY_HAND = re.compile(
    r"""\s*(?:savepoint|(rollback)(?:\s+work|\s+transaction)?\s+to(?:\s+savepoint)?)\s+["`]?([^\s"`;]+)""", re.I
)
LEVEL = re.compile(r"\s*set\s+transaction\s.*\bisolation\b", re.I | re.S)
SETTING = re.compile(r"\s*(set|show)\s", re.I)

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


def is_no_query(sql: str) -> bool:
    """Whether the isolation level can still be set after it."""
    return all(map(SETTING.match, _statements(sql)))


def sets_level(sql: str) -> bool:
    return all(map(LEVEL.match, _statements(sql)))


def is_savepoint_of_django(sql: str) -> bool:
    return bool(SAVEPOINT.fullmatch(sql))


def only_unlocks(sql: str) -> bool:
    return all(map(UNLOCK.fullmatch, _statements(sql)))


def takes_lock(sql: str) -> bool:
    return any(map(TAKES_LOCK.search, _statements(sql)))


@lru_cache(maxsize=16)
def leaves_nothing(sql: str) -> bool:
    """Whether it looks like a read of the ORM. A snapshot is refused after all else, as no server shows a SET LOCAL."""
    is_local = any(map(ENDS_WITH_TRANSACTION.search, _statements(sql)))
    return bool(OF_ORM.search(sql)) and not (may_write(sql) or takes_lock(sql) or is_local)
