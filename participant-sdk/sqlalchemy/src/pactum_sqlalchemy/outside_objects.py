"""Finds the ORM objects that a block (a function that runs in one transaction) would not save, since they belong to
another session or to none. A FastAPI dependency that loads a user with its own session makes such an object.
"""

from collections.abc import Iterable
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import event, inspect
from sqlalchemy.orm import InstanceState, Mapper

from .databases import Databases
from .errors import Refused, warn_once
from .sessions import BlockSession
from .transactions import Transaction, current

#: The mappers that sessions have used, and whether their attributes have listeners. Programs without blocks need none.
mappers: WeakKeyDictionary[Mapper[Any], bool] = WeakKeyDictionary()


def check_arguments(databases: Databases, arguments: Iterable[object]) -> None:
    """Raises `Refused` if an argument belongs to a session outside the block.

    The block would not commit changes to such an object. The other session also holds a connection while the block
    waits for a second one, which can exhaust the pool under load.
    """
    for argument in arguments:
        # Inspect the argument's class first, because inspecting an engine would open a connection.
        state = inspect(type(argument), raiseerr=False) and inspect(argument)
        if not isinstance(state, InstanceState) or state.session is None or isinstance(state.session, BlockSession):
            continue
        if databases.covers(state.session.get_bind(state.mapper).engine):
            raise Refused(
                f"the {state.class_.__name__} belongs to a session outside of the block: load the object in the block, "
                "or keep your own session with commit_together()"
            )


def note_mapper(mapper: Mapper[Any] | None) -> None:
    if mapper and mapper not in mappers:
        for each in mapper.registry.mappers:
            mappers.setdefault(each, False)


def note_changes() -> None:
    """Makes blocks note the objects that they change."""
    for mapper in filter(None, (reference() for reference in mappers.keyrefs())):
        if not mappers[mapper]:
            mappers[mapper] = True
            for attribute in *mapper.column_attrs, *mapper.relationships:
                for name in "set", "append", "remove", "modified":
                    event.listen(mapper.all_orm_descriptors[attribute.key], name, note_change, raw=True)


def note_change(state: InstanceState[Any], *_: object) -> None:
    if (transaction := current.get()) and state.has_identity and not isinstance(state.session, BlockSession):
        transaction.outside_objects.add(state)


def warn_of_unsaved_changes(transaction: Transaction) -> None:
    """Warns of a changed object that the block will not save. It is not refused, as the caller may save it later."""
    for state in transaction.outside_objects:
        if state.modified and not any(state.key in set(each.identity_map.keys()) for each in transaction.sessions):
            warn_once(
                f"a block does not commit the changes of a {state.class_.__name__} that it has not loaded: "
                "load the object in the block, or keep your own session with commit_together()"
            )
