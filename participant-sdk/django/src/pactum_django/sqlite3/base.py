"""Django looks for a backend in a module of this name."""

from django.db.backends.sqlite3 import base

from ..backend import PactumMixin


class DatabaseWrapper(PactumMixin, base.DatabaseWrapper):
    """Outside of tests, it refuses a transaction in two databases."""
