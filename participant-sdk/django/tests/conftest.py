"""Starts PostgreSQL and a gateway. PACTUM is the path of the command."""

import os

import django
import pytest
from django.core.management import call_command
from django.db import connections
from kit import Shop, pactum, until
from stalls import Stalls

STALLS = pytest.StashKey()


def pytest_configure(config):
    shop = Shop("orders", "stock", "third", "plain", "log")
    roles = "CREATE ROLE pactum_snapshots ROLE me", "CREATE ROLE guest LOGIN PASSWORD 'secret'"
    shop.server.psql("ALTER ROLE me CREATEDB", *roles)
    stalls = config.stash[STALLS] = Stalls(shop)
    os.environ.update(
        SERVER_PORT=str(shop.server.port), GATEWAY_PORT=str(stalls.port), DJANGO_SETTINGS_MODULE="settings"
    )
    pactum("outbox", "install", "--keys", "--database", shop.url("orders"))
    django.setup()
    for alias in connections:
        call_command("migrate", *([] if alias == "default" else ["shop"]), database=alias, run_syncdb=True, verbosity=0)


@pytest.fixture(scope="session")
def stalls(pytestconfig):
    return pytestconfig.stash[STALLS]


@pytest.fixture(autouse=True)
def leaves_nothing_behind():
    from shop.urls import hooks
    from support import sql

    yield
    assert not any(
        each.in_atomic_block or each.run_on_commit or not each.get_autocommit() for each in connections.all()
    )
    held = "SELECT 1 FROM pg_prepared_xacts UNION SELECT 1 FROM pg_stat_activity WHERE state LIKE 'idle in%'"
    # The gateway keeps its exported snapshots for some seconds.
    held += " AND application_name <> 'pactum-snapshots'"
    until("no transaction is open", lambda: not sql("log", held))
    for alias in connections:
        sql(alias, "DELETE FROM shop_row")
    hooks.clear()
