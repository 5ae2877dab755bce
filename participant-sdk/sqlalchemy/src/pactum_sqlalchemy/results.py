"""Keeps the ORM objects that a transaction's function returns usable after its sessions have closed."""

from sqlalchemy import inspect
from sqlalchemy.orm import InstanceState

from .transactions import Transaction


def load_result(transaction: Transaction, result: object) -> None:
    """Loads the expired columns of the objects in `result`, while their sessions are still open.

    A flush expires the columns that the database computes, such as those with `onupdate=func.now()`.
    """
    parts = result.values() if isinstance(result, dict) else result if isinstance(result, list | tuple) else [result]
    states = [state for part in parts if isinstance(state := inspect(part, raiseerr=False), InstanceState)]
    if states:
        transaction.flush()

    for state in states:
        expired = [each.key for each in state.mapper.column_attrs if each.key in state.expired_attributes]
        if expired and state.persistent and state.session and state.session in transaction.sessions:
            state.session.refresh(state.object, expired)
