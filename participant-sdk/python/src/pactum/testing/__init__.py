"""Tests the hooks of a store without a coordinator."""

from ._copy import StoreFault
from ._rules import check_store

__all__ = ["StoreFault", "check_store"]
