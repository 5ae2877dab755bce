"""All that a Django project needs for `pactum gateway`."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from django.db import connections, transaction


def call(alias: str, sql: str, *values: str) -> str:
    with connections[alias].cursor() as cursor:
        cursor.execute(sql, values)
        return str(cursor.fetchone()[0])


@contextmanager
def atomic_everywhere(root: str, *others: str) -> Iterator[str]:
    with transaction.atomic(root, durable=True), ExitStack() as branches:
        receipt = context = call(root, "SELECT pactum.begin()")
        for alias in others:
            branches.enter_context(transaction.atomic(alias, durable=True))
            receipt = call(root, "SELECT pactum.include(%s)", call(alias, "SELECT pactum.join(%s)", context))
        yield receipt  # for pactum.outcome, if the connection is lost
