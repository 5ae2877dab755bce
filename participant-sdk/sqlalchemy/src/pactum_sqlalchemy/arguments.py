"""Refuses ORM objects of another open session as arguments of a block (a function that runs in one transaction).

A FastAPI dependency that loads an object with its own session would pass such an object.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from sqlalchemy import inspect
from sqlalchemy.orm import InstanceState

from .databases import Databases
from .errors import Refused, warn_once
from .sessions import BlockSession
from .transactions import current


def states_of(arguments: Iterable[object]) -> Iterator[InstanceState[Any]]:
    for argument in arguments:
        # Inspect the argument's class first, because inspecting an engine would open a connection.
        if inspect(type(argument), raiseerr=False) and isinstance(state := inspect(argument), InstanceState):
            yield state


def check_arguments(databases: Databases, arguments: Iterable[object]) -> None:
    """Raises `Refused` if an argument belongs to a session outside the block.

    The block would not commit changes to such an object. The other session also holds a connection while the block
    waits for a second one, which can exhaust the pool under load.
    """
    for state in states_of(arguments):
        if state.session is None or isinstance(state.session, BlockSession):
            continue

        if databases.covers(state.session.get_bind(state.mapper).engine):
            raise Refused(
                f"the {state.class_.__name__} belongs to a session outside of the block: load the object in the block, "
                "or keep your own session with commit_together()"
            )


def warn_of_unsaved_changes(arguments: Iterable[object]) -> None:
    """Warns of a changed argument that no session will save. It is not refused, as the caller may save it later."""
    sessions = transaction.sessions if (transaction := current.get()) else []
    for state in states_of(arguments):
        if (
            state.detached
            and state.modified
            and not any(state.key in set(each.identity_map.keys()) for each in sessions)
        ):
            warn_once(
                f"a block does not commit the changes of its {state.class_.__name__}, which belongs to no session: "
                "load the object in the block, or keep your own session with commit_together()"
            )
