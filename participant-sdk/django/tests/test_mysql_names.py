"""tests/frameworks has the tests with servers of MySQL and MariaDB."""

from types import SimpleNamespace

from pactum_django import gateway
from pactum_django.waiting import Program, name_at_gateway


def test_two_servers_with_one_database_name_wait_for_each_other(monkeypatch):
    one, two = (
        SimpleNamespace(vendor="mysql", alias=alias, settings_dict={"NAME": "stock"}) for alias in ("east", "west")
    )
    waits = []
    monkeypatch.setattr(gateway, "status", lambda _: gateway.Status.OPEN)
    monkeypatch.setattr(gateway, "catch_up", lambda database, seen: waits.append((database.alias, seen)) or "ok")

    program = Program()
    for database in one, one, two:
        program.turn_to(database, begins=False, waits=True)
        program.has_used(name_at_gateway(database))
    assert waits == [("west", ["*east"])]
