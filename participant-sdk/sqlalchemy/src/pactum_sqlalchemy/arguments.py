"""Refuses to give a block the objects of another open session, as a dependency of FastAPI would."""

from collections.abc import Iterable

from sqlalchemy import inspect
from sqlalchemy.orm import InstanceState

from .databases import Databases
from .errors import Refused
from .sessions import BlockSession


def check_arguments(databases: Databases, arguments: Iterable[object]) -> None:
    """The block would not commit changes to such an object.

    Its session also holds a connection while the block waits for a second one, which under load blocks the whole pool.
    """
    for argument in arguments:
        # Inspecting an engine would connect, so the argument's class is inspected first.
        state = inspect(argument) if inspect(type(argument), raiseerr=False) else None
        if not isinstance(state, InstanceState) or state.session is None or isinstance(state.session, BlockSession):
            continue

        if databases.covers(state.session.get_bind(state.mapper).engine):
            raise Refused(
                f"the {state.class_.__name__} belongs to a session outside of the block: close that session first, "
                "as in `with maker() as session: return session.get(...)`, or load the object in the block"
            )
