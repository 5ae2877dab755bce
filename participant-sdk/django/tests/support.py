from django.db import connections
from shop.models import names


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
