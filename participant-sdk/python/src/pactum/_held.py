"""Keeps the session of a prepared branch from its pool until the outcome is known.

For a `SET` without `LOCAL`, a PREPARE counts as a commit. After an abort, the pool's next user would get the role or
the tenant of the aborted work. The server does not list all settings, so they cannot be compared or restored. Instead,
the session returns only after a commit, and is closed otherwise.
"""

from ._limit import alarms
from ._session import Session
from ._threads import Threads

#: A session whose outcome takes longer is closed, so that an outage of the coordinators does not use up the pool.
HOLD_MAX = 1.0


class Held:
    """The sessions of one database that wait for an outcome."""

    def __init__(self) -> None:
        self._sessions: dict[str, Session] = {}

    def hold(self, name: str, session: Session, threads: Threads) -> None:
        """Takes the session of a branch that was just prepared."""
        if not session.pooled:
            return session.release()
        session.withdraw()
        self._sessions[name] = session
        alarms.add(session, HOLD_MAX, lambda: threads.submit(lambda: self.end(name, commits=False)))

    def end(self, name: str, *, commits: bool) -> None:
        """Returns the branch's session to its pool. This method blocks."""
        if (session := self._sessions.pop(name, None)) is not None:
            alarms.remove(session)
            session.release(close=not commits)

    def close(self) -> None:
        """Gives up all sessions."""
        for name in list(self._sessions):
            self.end(name, commits=False)
