"""The waiting rule: a program that has seen any part of a transaction sees all of it in its later statements.

Before the program switches to another database, it *catches up* there: it lists the prepared branches of that database.
It waits for a branch if it may have seen a row, or a released lock, of the same transaction. One listing is enough,
because a transaction shows nothing before its decision, and by then all of its branches are prepared. The wait cannot
deadlock, because a decided branch needs no further lock. The timers here only decide when to ask a coordinator and when
to give up, so they never affect correctness. docs/guides/order.md explains the rule.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any
from uuid import UUID

import psycopg

from ._control import HookError
from ._decisions import ANSWER_WAIT
from ._store import Store
from ._threads import complete, is_done_within
from ._uses import Used
from .errors import DatabaseBehind, Refused
from .v1.decisions_pb2 import DecidedTransaction

if TYPE_CHECKING:
    from ._backlog import Entries, Entry
    from ._participant import Resource
    from ._postgres import Postgres
    from ._work import Work


#: How many seconds a catch-up waits before it fails. If the coordinators' setting for waiting out outages (the
#: patience) is longer, that applies instead. A known outage ends the wait earlier.
LIMIT = 10.0
_PAUSE_MIN, _PAUSE_MAX = 0.001, 0.1


class DatabaseUnlisted(DatabaseBehind, psycopg.OperationalError):
    """The database does not answer. This is also an `OperationalError`, which programs already catch."""


class CatchUp:
    """One attempt to catch up in one database.

    `work` is the transaction's work in that database, whose next statement or vote waits for this attempt. Outside a
    transaction, `work` is None. Without `in_loop`, the coroutines block their thread instead of suspending.
    """

    def __init__(self, database: Resource, used: Used, work: Work[Any] | None, *, in_loop: bool) -> None:
        if (participant := database._participant) is None:
            raise Refused(f"database {database.name} takes no part: pass it to pactum.connect(..., databases=[...])")
        self._participant, self._database = participant, database
        self._used, self._work, self._in_loop = used, work, in_loop
        self._began = time.monotonic()

    async def wait(self) -> None:
        # Ignore the program's own transaction. A gateway may have prepared one of its branches, which cannot end while
        # we wait.
        own = self._work.id if self._work else None
        awaited = {name: entry for name, entry in (await self._look(finds_new=True)).items() if entry.id != own}

        while awaited:
            if lingering := {name: entry for name, entry in awaited.items() if entry.lingers}:
                for name in await self._result(self._participant.questions.submit(self._judge, lingering)):
                    del awaited[name]
                if not awaited:
                    return

            await self._pause()
            awaited = {name: entry for name, entry in (await self._look(finds_new=False)).items() if name in awaited}

    async def _look(self, *, finds_new: bool) -> Entries:
        backlog = self._participant.backlogs[self._database.name]
        while True:
            try:
                return await self._result(backlog.look(finds_new=finds_new))
            except DatabaseBehind:
                raise
            except (psycopg.Error, HookError) as error:
                if self._waited() >= self._limit():
                    raise self._unlisted(error) from error
            await self._pause()

    async def _result[T](self, coming: Future[T]) -> T:
        while True:
            await self._check()
            if await is_done_within(coming, _PAUSE_MAX, in_loop=self._in_loop):
                return coming.result()

    async def _check(self) -> None:
        """Raises if the database is down, or the program's transaction can no longer commit."""
        try:
            await self._database._availability.check(in_loop=self._in_loop)
        except psycopg.OperationalError as error:
            raise self._unlisted(error) from None

        if self._work is not None:
            if not self._work.time_left:
                raise DatabaseBehind(f"{self._database.name} had not caught up at the transaction's deadline")
            self._work.ensure_open()

    async def _pause(self) -> None:
        """Sleeps between two polls, for a quarter of the time waited so far."""
        seconds = min(_PAUSE_MAX, max(_PAUSE_MIN, self._waited() / 4))
        if self._in_loop:
            await asyncio.sleep(seconds)
        else:
            time.sleep(seconds)

    def _waited(self) -> float:
        return time.monotonic() - self._began

    def _limit(self) -> float:
        return max(LIMIT, self._participant.patience())

    # The methods below handle branches that stay prepared for longer than usual. They block the calling thread.

    def _judge(self, lingering: Entries) -> set[str]:
        """Returns the branches that the program need not wait for.

        Raises if one of the other branches is held up by an outage, or has exceeded the time limit.
        """
        unseen = self._unseen(lingering)
        needed = {name: entry for name, entry in lingering.items() if name not in unseen}

        # The wait fails if an outage holds up a transaction that this program waits for, so ask the coordinator. Skip a
        # recent commit whose list of branches is still unknown, because that list may show that no wait is needed.
        gids = [entry.id.gid for entry in needed.values() if not entry.lacks_branches or entry.age >= ANSWER_WAIT]
        outages = (self._participant.stalled(gids) or {}) if gids else {}

        for name, entry in needed.items():
            if outage := outages.get(entry.id.gid):
                raise self._behind(name, entry, outage)
            # The time limit counts from when this process first saw the branch. Otherwise each new request would wait
            # for the whole limit again, and occupy one of the service's workers.
            if max(entry.age, self._waited()) >= self._limit():
                raise self._behind(name, entry, entry.decided.doubt or "its transaction has committed")
        return unseen

    def _unseen(self, entries: Entries) -> set[str]:
        """Returns the branches whose transactions the program cannot have seen any part of."""
        used = self._name_used()
        if not (used.databases or used.has_unnamed):
            return set(entries)

        commits: dict[str, DecidedTransaction] = {}
        for name, entry in entries.items():
            if branches := entry.decided.branches:
                in_used = [branch for branch in branches if used.has_unnamed or branch.resource in used.databases]
                commits[name] = DecidedTransaction(id=entry.id, branches=in_used)
            elif entry.lacks_record and not used.has_unnamed:
                # The log's record of the transaction is lost, so assume that it has a branch in each database that the
                # program has used. A coordinator reads a branch without an id as "whichever branch of the transaction
                # is prepared there".
                commits[name] = DecidedTransaction(id=entry.id, branches=[{"resource": it} for it in used.databases])

        hidden = self._participant.decisions.hidden([commit for commit in commits.values() if commit.branches])
        return {
            name
            for name, commit in commits.items()
            if all((commit.id.gid, branch.resource, branch.id) in hidden for branch in commit.branches)
        }

    def _name_used(self) -> Used:
        """Returns the databases that the program has used. The coordinator is asked for those of called services."""
        if self._used.has_unnamed and self._work is not None:
            if (enlisted := self._participant.decisions.enlisted(self._work.id)) is not None:
                self._used = Used((self._used.databases | enlisted) - {self._database.name}, has_unnamed=False)
        return self._used

    # The methods below build the errors of a failed wait.

    def _behind(self, name: str, entry: Entry, problem: str) -> DatabaseBehind:
        return DatabaseBehind(
            f"{self._database.name} is behind: the branch {name} is still prepared, and {problem}. "
            f"See `pactum tx show {UUID(bytes=entry.id.gid)}`"
        )

    def _unlisted(self, cause: Exception) -> DatabaseBehind:
        return DatabaseUnlisted(f"{self._database.name} may be behind, and does not list its branches: {cause}")


def _resource(database: Postgres | Store[Any], *, blocks: bool) -> Resource:
    return database._connected(blocks=blocks)[0] if isinstance(database, Store) else database


def _used(after: Iterable[Postgres | Store[Any] | str]) -> Used:
    # Wrap a single name in a list. Iterating over the string would give its letters, which match no database.
    given = [after] if isinstance(after, str) else after
    names = frozenset(used if isinstance(used, str) else used.name for used in given)
    return Used(names, has_unnamed=not names)


def catch_up(database: Postgres | Store[Any], *, after: Iterable[Postgres | Store[Any] | str] = ()) -> None:
    """Waits until ``database`` shows every transaction that this program may have seen a part of.

    Inside a transaction, the SDK does this automatically. Call this function for work on other connections, before that
    work turns to ``database``, which must be among the databases of :func:`connect`.

    ``after`` lists all databases, or their names, that the program has used since it last caught up in ``database``.
    Without it, the program is assumed to have used any database, so an outage of any of them can fail the wait.

    Raises :class:`DatabaseBehind` if the wait fails. The program may then read old rows, and must write nothing that
    depends on them.
    """
    complete(CatchUp(_resource(database, blocks=True), _used(after), None, in_loop=False).wait())


async def catch_up_async(database: Postgres | Store[Any], *, after: Iterable[Postgres | Store[Any] | str] = ()) -> None:
    """:func:`catch_up` for asyncio."""
    await CatchUp(_resource(database, blocks=False), _used(after), None, in_loop=True).wait()
