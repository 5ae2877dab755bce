"""Tests that a migration tool leaves Pactum's tables alone, if they are in the application's database.

Each tool knows only the table `lamps`, and must create it.
"""

import signal
import sys

import pytest
import sqlalchemy
from alembic.autogenerate import produce_migrations
from alembic.migration import MigrationContext
from alembic.operations import Operations
from clients import built
from kit import INHERITED, Failure, Shop, attempt, pactum, run, temporary_directory, try_pactum, until
from kit.sql import open_connection, value

pytestmark = pytest.mark.postgres

TABLES = "SELECT count(*) FROM pg_tables WHERE schemaname IN ('pactum', 'pactum_participant')"
DJANGO = """
import django, os
from django.conf import settings
from django.core.management import call_command
server = {"HOST": "127.0.0.1", "PORT": os.environ["PORT"], "USER": "me", "PASSWORD": "secret", "NAME": "shop"}
database = {"ENGINE": "django.db.backends.postgresql", **server}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["django.contrib.contenttypes"])
django.setup()
call_command("migrate", run_syncdb=True)
call_command("flush", interactive=False)
"""


class Site(Shop):
    """One database, with the log and an outbox in it."""

    def __init__(self):
        super().__init__("shop")
        pactum("outbox", "install", "--keys", "--database", self.url("shop"))
        self.gateway = self.start()
        self.direct = open_connection(self.url("shop"))
        self.tables = value(self.direct, TABLES)

    def start(self):
        return self.start_gateway(f"--log={self.url('shop')}")

    def assert_whole(self, new_table):
        assert value(self.direct, TABLES) == self.tables > 10
        assert value(self.direct, "SELECT to_regclass(%s) IS NOT NULL", new_table)

    def run_in_node(self, tool):
        command = ["node", built("node") / "dist/migrate.mjs", tool]
        return attempt(command, cwd=temporary_directory(), env=INHERITED | {"DATABASE_URL": self.url("shop")})


@pytest.fixture
def site(variant):
    started = Site()
    yield started
    started.gateway.end(signal.SIGKILL)


def run_alembic(site, **options):
    metadata = sqlalchemy.MetaData()
    sqlalchemy.Table("lamps", metadata, sqlalchemy.Column("id", sqlalchemy.Integer, primary_key=True))
    engine = sqlalchemy.create_engine(site.url("shop").replace("postgres:", "postgresql+psycopg:"))
    with engine.begin() as connection:
        context = MigrationContext.configure(connection, opts=options)
        for step in produce_migrations(context, metadata).upgrade_ops.ops:
            for each in getattr(step, "ops", [step]):
                Operations(context).invoke(each)
    engine.dispose()


@pytest.mark.only("sqlalchemy:sync")
def test_alembic_is_stopped(site):
    with pytest.raises(sqlalchemy.exc.DBAPIError, match="do_not_drop"):
        run_alembic(site, include_schemas=True)
    run_alembic(site, include_schemas=True, include_name=lambda name, *_: name not in ("pactum", "pactum_participant"))
    site.assert_whole("lamps")


@pytest.mark.only("sqlalchemy:sync")
def test_django_leaves_the_tables(site):
    run([sys.executable, "-c", DJANGO], env=INHERITED | {"PORT": str(site.server.port)})
    site.assert_whole("django_content_type")


@pytest.mark.only("node:knex")
@pytest.mark.parametrize("tool", ["Prisma", "MikroORM as documented"])
def test_a_tool_of_node_leaves_the_tables(site, tool):
    ended = site.run_in_node(tool)
    assert not ended.code, ended.stderr
    site.assert_whole("lamps")


@pytest.mark.only("node:knex")
def test_pactum_pages_if_a_tool_has_dropped_the_log(site):
    """No object can stop MikroORM, which drops each table with CASCADE."""
    site.run_in_node("MikroORM")
    assert value(site.direct, TABLES) == 0
    paged = until("Pactum pages", lambda: site.gateway.attempt("check"), lambda it: "log_unavailable" in it.stdout)
    assert paged.code == 2
    site.gateway.end(signal.SIGKILL)
    again = try_pactum("log", "migrate", f"--log={site.url('shop')}")
    assert again.code and "its tables were dropped" in again.stderr
    with pytest.raises(Failure):
        site.start()
    assert value(site.direct, TABLES) == 0
