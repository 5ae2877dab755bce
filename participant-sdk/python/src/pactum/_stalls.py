"""Cancels statements that wait for a lock of a *stalled* transaction.

A stalled transaction cannot end, and so keeps its locks, until a database or the log is back.
"""

from __future__ import annotations

import contextlib
import time
import uuid
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import psycopg

from ._channel import CallFailed, Target
from ._control import HookError, ask
from ._postgres import _NAME, Postgres, branch_of
from .errors import PactumError
from .v1.outages_pb2 import GetStalledRequest, GetStalledResponse

if TYPE_CHECKING:
    from ._participant import Participant

#: The seconds between two checks for lock waits: `_INTERVAL` normally, and `_HASTY` during an outage. A check is
#: skipped unless a connection has been in use for longer than this time.
_INTERVAL, _HASTY = 0.25, 0.05
_ANSWER_WAIT = 1.0
#: How many gids a coordinator accepts in one request.
_GIDS_MAX = 256

# Lists the server processes that wait for a lock of a prepared transaction, with that transaction's name. If several
# wait for the same row, only the first waits for the transaction. The others wait for the first one's tuple lock, and
# the second half of the query finds them.
_WAITERS = """
WITH locks AS MATERIALIZED (
    SELECT *, (locktype, database, relation, page, tuple, transactionid, classid, objid, objsubid)::text AS object
      FROM pg_catalog.pg_locks),
direct AS (
    SELECT wanted.pid, prepared.gid FROM locks wanted
      JOIN locks held ON held.object = wanted.object AND held.pid IS NULL
      JOIN locks own ON own.virtualtransaction = held.virtualtransaction AND own.pid IS NULL
      JOIN pg_catalog.pg_prepared_xacts prepared ON prepared.transaction = own.transactionid
     WHERE NOT wanted.granted AND starts_with(prepared.gid, %s) AND 0 = ANY (pg_blocking_pids(wanted.pid)))
SELECT pid, gid FROM direct UNION
SELECT behind.pid, gid FROM direct JOIN locks ahead ON ahead.pid = direct.pid AND ahead.locktype = 'tuple'
  JOIN locks behind ON behind.object = ahead.object AND NOT behind.granted"""


def stalled(targets: Iterable[Target], gids: Sequence[bytes]) -> dict[bytes, str] | None:
    """Maps each stalled transaction among `gids` to its outage. Returns None if no outage is known."""
    request = GetStalledRequest(gids=gids[:_GIDS_MAX])
    for target in targets:
        with contextlib.suppress(CallFailed):
            answer = target.call("GetStalled", request, GetStalledResponse, _ANSWER_WAIT, service="OutagesService")
            return {one.gid: one.outage for one in answer.stalled} if answer.has_outages else None
    return None


def stalled_by(targets: Iterable[Target], gid: bytes) -> str | None:
    """Returns the outage that keeps this transaction from ending, if there is one."""
    return (stalled(targets, [gid]) or {}).get(gid)


class StalledLocks:
    """Watches the lock waits in one database. It queries the database only while coordinators know of an outage."""

    def __init__(self, participant: Participant, database: Postgres) -> None:
        self._participant, self._database = participant, database

    def run(self) -> None:
        """Runs until the participant stops."""
        availability, pause = self._database._availability, _INTERVAL
        while not self._participant.stopping.wait(pause):
            before = time.monotonic() - pause
            if availability.outage or not any(use.waiter and use.since < before for use in availability.uses()):
                continue

            if self._participant.stalled([]) is None:
                pause = _INTERVAL
                continue

            pause = _HASTY
            with contextlib.suppress(psycopg.Error, HookError, PactumError):
                self._end_waits()

    def _end_waits(self) -> None:
        database = self._database
        uses = {waiter[0]: use for use in database._availability.uses() if (waiter := use.waiter)}
        with database.control() as connection:
            rows = ask(connection, _WAITERS, [self._participant._prefix()])
        waits = [(uses[pid], branch_of(name)[0].gid) for pid, name in rows if pid in uses and _NAME.fullmatch(name)]
        if not waits:
            return

        outages = self._participant.stalled(list({gid for _, gid in waits})) or {}
        for use, gid in waits:
            if gid in outages:
                use.cancel(f"transaction {uuid.UUID(bytes=gid)} keeps a lock in {database.name} while {outages[gid]}")
