"""Keeps the names of branches out of `pg_stat_statements`, where they would evict the user's entries.

Before version 18, that extension makes an entry for each text of some commands. So `track_utility` is turned off if the
role may do that: for good in a database's own sessions, and around Pactum's statements in those of the service.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ._exchange import exchange, literal, row_of
from ._log import log

if TYPE_CHECKING:
    import psycopg

_SETTING = "pg_stat_statements.track_utility"
_IS_ON = f"coalesce(current_setting('{_SETTING}', true) = 'on', false)"
_LOOK = f"SELECT {_IS_ON} AND current_setting('pg_stat_statements.track', true) <> 'none', quote_ident(session_user)"


class Statistics:
    """What one database does about the extension."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._login = ""
        #: A statement that ends tracking for the rest of a transaction, if its role may. It is empty if none is needed.
        self.pause = ""
        #: What a superuser must run, if a session has lacked the right.
        self.cure = ""

    @property
    def may_pause(self) -> bool:
        """Whether the service's sessions are expected to have the right."""
        return bool(self.pause) and not self.cure

    def spare(self, connection: psycopg.Connection[Any], wait: float) -> None:
        """Looks at a new connection of our own, and turns tracking off there. This method blocks."""
        version = connection.info.server_version
        is_tracked, self._login = row_of(exchange(connection, _LOOK, wait)[0])
        if is_tracked != "t" or version >= 180_000:
            self.pause = self.cure = ""
            return
        may = f"has_parameter_privilege('{_SETTING}', 'SET')"
        if version < 150_000:
            may = "current_setting('is_superuser') = 'on'"
        self.pause = f"SELECT set_config('{_SETTING}', 'off', true) WHERE {_IS_ON} AND {may}; "
        if not exchange(connection, f"SELECT set_config('{_SETTING}', 'off', false) WHERE {may}", wait)[0].ntuples:
            self.refused()

    def refused(self) -> None:
        """Notes that a session lacks the right."""
        if not self.cure:
            self.cure = f"ALTER ROLE {self._login} SET {_SETTING} = off"
            log.warning(
                "database %s: each branch adds entries to pg_stat_statements, which evict yours. "
                "As a superuser, run: %s",
                self._name,
                self.cure,
            )

    def set_local(self, settings: Mapping[str, object], *, has_snapshot: bool) -> str:
        """Statements that set these for a transaction. A query makes only one entry, but takes the snapshot."""
        values = [(name, literal(str(value))) for name, value in settings.items()]
        if has_snapshot:
            return "SELECT " + ", ".join(f"set_config('{name}', {value}, true)" for name, value in values)
        if self.may_pause:
            values = [(_SETTING, "off"), *values, (_SETTING, "DEFAULT")]
        return "; ".join(f"SET LOCAL {name} = {value}" for name, value in values)
