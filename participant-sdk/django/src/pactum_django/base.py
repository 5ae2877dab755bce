"""The `ENGINE` "pactum_django"."""

from django.db.backends.postgresql import base

from .backend import PactumMixin


class DatabaseWrapper(PactumMixin, base.DatabaseWrapper):
    """Django's backend for PostgreSQL, through the gateway."""
