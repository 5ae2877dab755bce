"""Starts PostgreSQL and a gateway. PACTUM is the path of the command."""

import os

import django
import pytest
from django.core.management import call_command
from django.db import connections
from gateway_stage import ENVIRONMENT, postgres, processes, start_server
from stalls import Stalls

STALLS = pytest.StashKey()


def pytest_configure(config):
    server = start_server(postgres.temporary_directory() / "server", max_connections=200)
    names = ["orders", "stock", "third", "plain", "log"]
    server.sql(f"CREATE ROLE me LOGIN CREATEDB PASSWORD '{postgres.scram_secret('secret')}'")
    server.sql(*(f"CREATE DATABASE {name} OWNER me" for name in names))
    server.sql("CREATE ROLE pactum_snapshots ROLE me", "CREATE ROLE guest LOGIN PASSWORD 'secret'")
    stalls = config.stash[STALLS] = Stalls(server.port)
    os.environ.update(SERVER_PORT=str(server.port), GATEWAY_PORT=str(stalls.port), DJANGO_SETTINGS_MODULE="settings")
    install = [os.environ["PACTUM"], "outbox", "install", "--keys", "--database", stalls.urls["orders"]]
    processes.run(install, env=ENVIRONMENT)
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
    processes.wait_until(lambda: not sql("log", held), "a transaction has stayed open")
    for alias in connections:
        sql(alias, "DELETE FROM shop_row")
    hooks.clear()
