"""Starts PostgreSQL and a gateway. PACTUM is the path of the command."""

import os

import django
import pytest
from django.core.management import call_command
from django.db import connections
from gateway_stage import ENVIRONMENT, postgres, processes, start_gateway, start_server


def pytest_configure():
    server = start_server(postgres.temporary_directory() / "server")
    names = ["orders", "stock", "third", "plain", "log"]
    server.sql(f"CREATE ROLE me LOGIN CREATEDB PASSWORD '{postgres.scram_secret('secret')}'")
    server.sql(*(f"CREATE DATABASE {name} OWNER me" for name in names))
    server.sql("CREATE ROLE pactum_snapshots ROLE me", "CREATE ROLE guest LOGIN PASSWORD 'secret'")
    urls = {name: f"postgres://me:secret@127.0.0.1:{server.port}/{name}" for name in names[:3]}
    patient = "--set=timeout_default=5min", "--set=lease=1min", "--set=finished_bound=1min"
    port = start_gateway(os.environ["PACTUM"], urls["orders"], urls, *patient)
    processes.run([os.environ["PACTUM"], "outbox", "install", "--keys", "--database", urls["orders"]], env=ENVIRONMENT)
    os.environ.update(SERVER_PORT=str(server.port), GATEWAY_PORT=str(port), DJANGO_SETTINGS_MODULE="settings")
    django.setup()
    for alias in connections:
        call_command("migrate", *([] if alias == "default" else ["shop"]), database=alias, run_syncdb=True, verbosity=0)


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
