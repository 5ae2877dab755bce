"""The SDK beside `pg_stat_statements`."""

import pytest
from psycopg.conninfo import make_conninfo
from psycopg_pool import ConnectionPool
from support import Coordinator, Database

import pactum


def work(coordinator: Coordinator, resource: pactum.Postgres) -> None:
    with pactum.connect(coordinator.url, databases=[resource]):
        for _ in range(3):
            with pactum.transaction(), resource.begin() as connection:
                connection.execute("lock ledger; insert into ledger values ('key', '0', 1)")


def test_branches_add_no_entries_and_the_commands_of_the_service_count(coordinator: Coordinator) -> None:
    database = Database("counted")
    database.run("create extension pg_stat_statements")
    work(coordinator, pactum.Postgres("counted", database.url))
    here = "from pg_stat_statements join pg_database d on d.oid = dbid where datname = current_database()"
    assert database.run(f"select query {here} and query ~ '[0-9a-f]{{32}}'") == []
    assert database.run(f"select calls {here} and query = 'lock ledger'") == [(3,)]


@pytest.mark.parametrize("which", ["login", "pool"])
def test_a_role_without_the_right_commits_and_is_told_the_cure(
    coordinator: Coordinator, which: str, caplog: pytest.LogCaptureFixture
) -> None:
    database = Database(which)
    role = f"plain_{which}"
    database.run(f"create role {role}; grant all on ledger to {role}")
    plain = make_conninfo(database.url, options=f"-crole={role}")
    with ConnectionPool(plain, min_size=1) as pool:
        work(coordinator, pactum.Postgres(role, plain if which == "login" else database.url, pool=pool))
    assert len(database.keys()) == 3
    ((is_old,),) = database.run("select current_setting('server_version_num')::int < 180000")
    assert caplog.text.count("SET pg_stat_statements.track_utility = off") == is_old
