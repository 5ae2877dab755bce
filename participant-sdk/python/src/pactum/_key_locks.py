"""Shows other processes which idempotency keys are in use here, by advisory locks on one of a database's own sessions.

A lock only spares a repetition the work, and decides nothing. So a call goes on without it if there is no such session.
No statement here waits, and one serves all calls that have come or gone since the last.
"""

import os
import threading
import time
from concurrent.futures import Future
from typing import Any

import psycopg

from ._control import OwnConnections, ask
from ._log import log
from ._threads import keep_running

#: Further calls get no lock. By default, a server has room for about 6400 locks of all its sessions.
_LOCKS_MAX = 256
#: How long after the earliest deadline the server frees the locks of a paused process.
_GRACE = 5.0

_EXCHANGE = """
SELECT ARRAY(SELECT pg_try_advisory_lock(hashtextextended(name, 0)) FROM unnest(%s::text[]) AS name),
       ARRAY(SELECT pg_advisory_unlock(hashtextextended(name, 0)) FROM unnest(%s::text[]) AS name),
       set_config('idle_session_timeout', %s, false)"""

_changed = threading.Condition()
#: The locks that calls have or ask for. A database has an entry while a thread serves it.
_wanted: dict[OwnConnections, set[KeyLock]] = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_wanted.clear)


def lock_name(scope: object, key: object) -> str:
    """As `claim_key` makes it. No key can make the statement of the others fail. A long one is refused afterwards."""
    return "pactum-key:" + ":".join(str(text).encode(errors="replace")[:257].hex() for text in (scope, key))


class KeyLock:
    """One attempt to take a lock. It lasts until `free` or the deadline. No method blocks."""

    def __init__(self, own: OwnConnections, name: str, deadline: float) -> None:
        self._own = own
        self.name = name
        self.deadline = deadline
        #: Whether another call has it.
        self.is_busy: Future[bool] = Future()
        with _changed:
            if own not in _wanted:
                keep_running("pactum-keys", lambda: _serve(own))
            wanted = _wanted.setdefault(own, set())
            if any(other.name == name for other in wanted):
                # The call of another event loop has it, and the session would get it twice.
                self.is_busy.set_result(True)
            elif len(wanted) < _LOCKS_MAX:
                wanted.add(self)
            else:
                self.is_busy.set_result(False)
            _changed.notify_all()

    def free(self) -> None:
        with _changed:
            _wanted.get(self._own, set()).discard(self)
            _changed.notify_all()


def _serve(own: OwnConnections) -> None:
    while True:
        with _changed:
            if not _wanted[own]:
                del _wanted[own]
                return
        try:
            with own.use(for_long=True) as connection:
                _hold(own, connection)
        except Exception as error:
            log.warning("other processes cannot see which idempotency keys are in use: %s", error)
            with _changed:
                lost = _wanted.pop(own)
            for lock in lost:
                if not lock.is_busy.done():
                    lock.is_busy.set_result(False)
            return


def _hold(own: OwnConnections, connection: psycopg.Connection[Any]) -> None:
    """Makes the session's locks follow the wanted ones. Returns when it has none, and no time limit."""
    held: set[KeyLock] = set()
    while True:
        now = time.monotonic()
        with _changed:
            _wanted[own] = {lock for lock in _wanted[own] if lock.deadline > now}
            wanted = set(_wanted[own])
        due = min((lock.deadline for lock in wanted), default=now)
        silence = round((due - now + _GRACE) * 1000) if wanted else 0
        new = list(wanted - held)
        values = [[lock.name for lock in new], [lock.name for lock in held - wanted], str(silence)]
        ((taken, *_),) = ask(connection, _EXCHANGE, values)
        if not wanted:
            return
        held &= wanted
        for lock, is_taken in zip(new, taken, strict=True):
            if is_taken:
                held.add(lock)
            else:
                lock.free()
            lock.is_busy.set_result(not is_taken)
        with _changed:
            while held and _wanted[own] == held and time.monotonic() < due:
                _changed.wait(due - time.monotonic())
