"""`commit_together`, with which an application keeps its own sessions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, overload

from sqlalchemy.orm import Session, scoped_session, sessionmaker

from . import statements
from .databases import Databases
from .options import Options
from .pactum import Pactum
from .sessions import listen

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker

    from .asyncio import AsyncPactum


@overload
def commit_together(
    sessions: sessionmaker[Any] | scoped_session[Any] | type[Session],
    *,
    independent: Iterable[Any] = (),
    timeout: float | None = None,
    name: str | None = None,
    waiting_rule: bool = True,
    always_global: bool = False,
    separate_branches: bool = False,
) -> Pactum: ...


@overload
def commit_together(
    sessions: async_sessionmaker[Any] | async_scoped_session[Any],
    *,
    independent: Iterable[Any] = (),
    timeout: float | None = None,
    name: str | None = None,
    waiting_rule: bool = True,
    always_global: bool = False,
    separate_branches: bool = False,
) -> AsyncPactum: ...


def commit_together(
    sessions: Any,
    *,
    independent: Iterable[Any] = (),
    timeout: float | None = None,
    name: str | None = None,
    waiting_rule: bool = True,
    always_global: bool = False,
    separate_branches: bool = False,
) -> Pactum | AsyncPactum:
    """Makes the `commit()` of these sessions commit all of their binds, or none.

    The engines in `independent` take no part, and commit by themselves. `timeout` is in seconds, and counts from a
    transaction's first use of a second database. With `waiting_rule=False`, a lock or a row in one database says
    nothing about the others. `always_global=True` does what `declare_global` does, for each transaction. With
    `separate_branches=True`, a transaction may call a service several times, although those calls do not see each
    other's changes. The result is needed only for keys, services and outcomes.
    """
    sessions = getattr(sessions, "session_factory", sessions)
    pactum: Pactum | AsyncPactum
    if isinstance(sessions, sessionmaker):
        if hasattr(sessions.class_, "sync_session_class"):
            raise TypeError("replace sessionmaker(class_=AsyncSession) with async_sessionmaker")
        pactum = Pactum(Databases(sessions, independent))
    elif isinstance(sessions, type) and issubclass(sessions, Session):
        pactum = Pactum(Databases(sessionmaker(class_=sessions), independent))
    elif hasattr(getattr(sessions, "class_", None), "sync_session_class"):
        # This import needs greenlet, which only users of asyncio have.
        from .asyncio import AsyncDatabases, AsyncPactum, own_session_class

        pactum, sessions = AsyncPactum(AsyncDatabases(sessions, independent)), own_session_class(sessions)
    else:
        raise TypeError(
            "commit_together takes a sessionmaker, an async_sessionmaker, a scoped session or a Session class"
        )

    options = Options(
        timeout=timeout,
        name=name,
        waiting_rule=waiting_rule,
        always_global=always_global,
        separate_branches=separate_branches,
    )
    statements.listen()
    listen(sessions, pactum.databases, options)
    return pactum
