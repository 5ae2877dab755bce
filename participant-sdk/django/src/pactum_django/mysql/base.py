"""Django looks for a backend in a module of this name."""

from django.db.backends.mysql import base

from ..backend import PactumMixin


class DatabaseWrapper(PactumMixin, base.DatabaseWrapper):
    """Django's backend for MySQL and MariaDB, through the gateway."""
