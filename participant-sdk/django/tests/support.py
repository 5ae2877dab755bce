import os

from django.db import connections
from shop.models import names

#: Whether tests make all their repetitions, as in tests/full.
IS_FULL = os.environ.get("PACTUM_SCALE") == "full"


class No(Exception):
    pass


def sql(alias, text):
    with connections[alias].cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchall() if cursor.description else None


def rows():
    """What both databases have."""
    assert names("default") == names("stock")
    return names("default")
