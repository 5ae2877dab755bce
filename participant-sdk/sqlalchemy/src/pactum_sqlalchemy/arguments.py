"""Refuses ORM objects of another open session as arguments of a block (a function that runs in one transaction).

A FastAPI dependency that loads an object with its own session would pass such an object.
"""

from collections.abc import Iterable

from sqlalchemy import inspect
from sqlalchemy.orm import InstanceState

from .databases import Databases
from .errors import Refused
from .sessions import BlockSession


def check_arguments(databases: Databases, arguments: Iterable[object]) -> None:
    """Raises `Refused` if an argument belongs to a session outside the block.

    The block would not commit changes to such an object. The other session also holds a connection while the block
    waits for a second one, which can exhaust the pool under load.
    """
    for argument in arguments:
        # Inspect the argument's class first, because inspecting an engine would open a connection.
        state = inspect(argument) if inspect(type(argument), raiseerr=False) else None
        if not isinstance(state, InstanceState) or state.session is None or isinstance(state.session, BlockSession):
            continue

        if databases.covers(state.session.get_bind(state.mapper).engine):
            raise Refused(
                f"the {state.class_.__name__} belongs to a session outside of the block: close that session first, "
                "as in `with maker() as session: return session.get(...)`, or load the object in the block"
            )
