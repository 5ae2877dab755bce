"""Blocks on several databases act like those on one."""

import io
import random
from contextlib import ExitStack, suppress

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import IntegrityError, connections, transaction
from django.db.backends.postgresql.psycopg_any import is_psycopg3
from django.db.backends.postgresql.psycopg_any import sql as composed
from django.db.transaction import TransactionManagementError
from kit import IS_FULL, side_by_side
from shop.models import Row, names, write
from support import No, rows, sql

from pactum_django import Aborted, OutcomeUnknown, atomic
from pactum_django.statements import may_write

ALIASES = ["default", "stock", "third"]


def program(seed, real):
    """Runs random blocks. Unless they are `real`, Django runs them on one database. Returns the hooks that ran."""
    dice, ran = random.Random(seed), []

    def database(alias):
        return alias if real else "plain"

    def ours(savepoint=True):
        named = dice.sample(ALIASES, dice.randint(0, 3))
        return atomic(*named, savepoint=savepoint) if real else transaction.atomic("plain", savepoint)

    def work(alias):
        name = f"{alias} {dice.random()}"
        if dice.random() < 0.7:
            write(name, database(alias))
        transaction.on_commit(lambda: ran.append((name, name in names(database(alias)))), database(alias))

    def steps(depth):
        for _ in range(dice.randint(0, 4)):
            alias, step = dice.choice(ALIASES), dice.random()
            if step < 0.55 or depth == 3:
                work(alias)
            elif step < 0.85:
                with suppress(No, IntegrityError), ours() if step < 0.65 else transaction.atomic(database(alias)):
                    steps(depth + 1)
                    if dice.random() < 0.2:
                        transaction.set_rollback(True, database(dice.choice(ALIASES)))
            elif step < 0.92:
                with ours(False) if step < 0.88 else transaction.atomic(database(alias), savepoint=False):
                    steps(depth + 1)
            elif step < 0.96:
                write(None, database(alias))
            else:
                raise No

    def outer(depth):
        """Plain blocks that are open before the first one of Pactum."""
        alias = dice.choice(ALIASES)
        with suppress(No, IntegrityError), transaction.atomic(database(alias)) if depth else ours():
            work(alias)
            if depth:
                outer(depth - 1)
            steps(0)

    outer(dice.choice([0, 0, 1, 2, 3, 4]))
    return ran


def test_random_programs_have_the_rows_and_hooks_of_one_database():
    seeds = 150 if IS_FULL else 21
    for seed in range(seeds):
        assert program(seed, real=True) == program(seed, real=False), seed
        assert {name for alias in ALIASES for name in names(alias)} == names("plain"), seed
    assert len(names("plain")) > seeds * 4 / 3


def test_decorators_and_durable_blocks():
    @atomic
    def count(number):
        write(str(number))
        return number and count(number - 1) + 1

    assert count(2) == 2 and rows() == {"0", "1", "2"}
    for outer, inner in [
        (atomic(), transaction.atomic("third", durable=True)),
        (transaction.atomic("third"), atomic(durable=True)),
    ]:
        with pytest.raises(RuntimeError, match="durable"), outer, inner:
            pass


def test_locks_cursors_and_savepoints_by_hand_work_in_a_database_that_was_not_named():
    with connections["stock"].cursor() as old, atomic():
        savepoint = transaction.savepoint()
        old.execute("INSERT INTO shop_row (name) VALUES ('undone')")
        transaction.savepoint_rollback(savepoint)
        write("kept")
        assert [row.name for row in Row.objects.using("stock").select_for_update().iterator()] == ["kept"]
    assert rows() == {"kept"}


def test_a_copy_on_an_older_cursor_joins():
    text = "COPY shop_row (name) FROM STDIN"
    with connections["stock"].cursor() as old, suppress(No), atomic():
        if is_psycopg3:
            with old.copy(text) as copy:
                copy.write("one\n")
        else:
            old.copy_expert(text, io.StringIO("one\n"))
        raise No
    assert rows() == set()


@pytest.mark.parametrize("named", [["default", "stock"], []])
def test_the_isolation_level_can_be_set_first(named):
    with atomic(*named):
        for alias in ("default", "stock"):
            sql(alias, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        write("one")
        assert sql("stock", "SHOW transaction_isolation") == [("serializable",)]
    assert rows() == {"one"}


@pytest.mark.parametrize("first", ALIASES)
@pytest.mark.parametrize("outer", [ExitStack(), atomic(), atomic(timeout=300)])
def test_a_named_database_sets_its_level_after_work_in_another(first, outer):
    with outer, atomic(*ALIASES):
        write("one", first)
        for alias in set(ALIASES) - {first}:
            sql(alias, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            write("one", alias)
            assert sql(alias, "SHOW transaction_isolation") == [("repeatable read",)]
    assert rows() == names("third") == {"one"}


def test_a_connection_that_django_opens_for_a_moment_stays():
    connections.close_all()
    with atomic():
        with connections["stock"].temporary_connection():
            pass
        write("one")
    assert rows() == {"one"}


def test_a_commit_by_hand_is_refused_or_reported():
    with pytest.raises(Aborted), atomic():
        sql("default", "DO $$BEGIN PERFORM '; commit;'; END; $$")
        write("one", "default")
        sql("default", "SELECT 1; commit")
    assert rows() == set()
    with pytest.raises(OutcomeUnknown), atomic():
        write("one", "default")
        connections["default"].connection.commit()
        write("one", "stock")


def test_one_database_alone_is_not_prepared():
    with atomic():
        sql("stock", "NOTIFY news")
        write("one", "stock")
    assert names("stock") == {"one"}


@pytest.mark.parametrize("alias", ["default", "stock"])
@pytest.mark.parametrize("outer", [[], ["default"], ["stock", "default", "default"]])
def test_a_commit_that_fails_runs_no_hook(alias, outer):
    with pytest.raises(IntegrityError), ExitStack() as stack:
        for each in outer:
            stack.enter_context(transaction.atomic(each))
        with atomic("default", "stock"):
            write("one")
            write("orphan", alias, parent_id=-1)
            for each in [*ALIASES, "plain"]:
                transaction.on_commit(pytest.fail, each)
    assert rows() == set()


def test_a_caught_error_is_no_success():
    with pytest.raises(Aborted) as raised, atomic():
        write("one")
        with suppress(IntegrityError):
            write("one", "stock")
    assert isinstance(raised.value.__cause__, IntegrityError) and rows() == set()


@pytest.mark.parametrize("depth", [1, 2])
def test_a_plain_block_does_not_drop_another_databases_work_in_silence(depth):
    with pytest.raises(Aborted, match="caught"), ExitStack() as stack:
        for _ in range(depth):
            stack.enter_context(transaction.atomic())
        atomic(write)("one")
        with suppress(IntegrityError):
            write("one", "stock")
    assert rows() == set()


def test_another_backend_reads_and_writes_only_if_it_is_independent():
    with pytest.raises(TransactionManagementError, match="PACTUM_INDEPENDENT"), atomic():
        assert names("plain") == set()
        write("one", "default", "log", "plain")
    assert [names(alias) for alias in ("default", "log", "plain")] == [set(), {"one"}, set()]
    reads = ['/* x */ (SELECT "update" FROM t) FOR UPDATE', "with a as (select 'delete') select 1;"]
    writes = [
        "-- select\nINSERT t VALUES (1)",
        "WITH a AS (DELETE FROM t) SELECT",
        "SELECT 1; CALL f()",
        "SELECT 1 INTO t",
    ]
    assert [text for text in reads + writes if may_write(text)] == writes


@pytest.mark.parametrize("inner", [ExitStack(), transaction.atomic("plain")])
def test_another_backend_cannot_hide_a_write_in_a_function(inner):
    insert = "INSERT INTO shop_row (name) VALUES ('x')"
    sql("plain", f"CREATE OR REPLACE FUNCTION hidden() RETURNS void LANGUAGE sql AS $${insert}$$")
    with pytest.raises(TransactionManagementError, match="commit alone"), atomic(), inner:
        sql("plain", "SELECT hidden()")
    assert names("plain") == set()


def test_a_database_that_is_added_meanwhile_is_refused():
    with pytest.MonkeyPatch.context() as patch, pytest.raises(TransactionManagementError, match="added"), atomic():
        patch.setitem(connections.settings, "late", connections.settings["stock"])
        write("one", "late")


def test_the_lock_of_an_inner_block_guards_the_other_databases():
    @atomic("stock", "default")
    def number():
        sql("stock", "SELECT pg_advisory_xact_lock(1)")
        write(str(len(names("default"))))

    def requests(_):
        for _ in range(15):
            with atomic():
                names("default")
                number()
        connections.close_all()

    side_by_side(4, requests, range(4))
    assert len(rows()) == 60
    with atomic():
        write("earlier")
        number()
    assert len(rows()) == 62


def test_reads_are_not_prepared_and_a_write_inside_one_is_found():
    sql("stock", "CREATE FUNCTION hidden() RETURNS void LANGUAGE sql AS $$INSERT INTO shop_row (name) VALUES ('x')$$")
    write("one")
    with atomic():
        sql("default", "NOTIFY news")
        Row.objects.update(parent=None)
        assert sql("stock", "SELECT count(*) FROM shop_row") == [(1,)]
    with pytest.raises(IntegrityError), atomic():
        write("orphan", "default", parent_id=-1)
        sql("stock", 'SELECT hidden() FROM "shop_row"')
    assert rows() == {"one"}


@pytest.mark.parametrize("is_debugged", [False, True])
def test_another_backend_copies_only_outwards(is_debugged, monkeypatch):
    def copy(text, file):
        with connections["plain"].cursor() as cursor:
            if not is_psycopg3:
                return cursor.copy_expert(text, file)
            with cursor.copy(text) as stream:
                stream.write(file.read()) if "STDIN" in text else file.writelines(stream)

    monkeypatch.setattr(connections["plain"], "force_debug_cursor", is_debugged)
    with pytest.raises(TransactionManagementError, match="commit alone"), atomic():
        copy("COPY shop_row (name) FROM STDIN", io.BytesIO(b"inside\n"))
    copy("COPY shop_row (name) FROM STDIN", io.BytesIO(b"outside\n"))
    with atomic():
        copy("COPY (SELECT name FROM shop_row) TO STDOUT", found := io.BytesIO())
    assert found.getvalue() == b"outside\n"


def test_composed_sql_is_judged_by_its_text():
    with pytest.raises(Aborted), atomic():
        assert sql("plain", composed.SQL("SELECT {}").format(composed.Literal(1))) == [(1,)]
        write("one", "default")
        sql("default", composed.SQL("COMMIT"))
    assert rows() == set()


def test_mistakes_are_named():
    async def later():
        pass

    for error, mistake in [
        (TypeError, lambda: atomic(later)),
        (TypeError, lambda: atomic(["default", "stock"])),
        (TypeError, atomic(retries=1).__enter__),
        (ValueError, lambda: atomic(timeout=0)),
        (ImproperlyConfigured, atomic("default", "plain").__enter__),
    ]:
        with pytest.raises(error):
            mistake()
