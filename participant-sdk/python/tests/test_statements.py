"""The guard refuses the statements that would commit, and changes nothing about the others."""

import random

import psycopg
import pytest
from kit import IS_FULL
from support import Database, add

import pactum
from pactum._statements import ending

#: More than the buffers of a connection hold.
MANY_ROWS = "select repeat('x', 100000) from generate_series(1, 200)"

QUOTES = [
    *(("'", "'"), ("e'", "'"), ("E'a' -- b\n'", "'"), ("name'", "'"), ("$$", "$$"), ("$é1$", "$é1$")),
    *(('1 "a', '"'), ("1 a$$", ""), ("1 /*", "*/"), ("1 --", "\n"), ("case when true then '", "' end")),
]
PIECES = ["; commit;", ";end", "'", "''", "\\", "\\'", '"', "$$", "$É1$", "/*", "*/", "--", "\r", " ", ";select "]
STATEMENTS = [
    *("Commit", "/* /* */ */END work", "commit and chain", "", "savepoint s; rollback to s"),
    "deallocate all; prepare transaction as select 1",
    "create or replace function pg_temp.f() returns int begin atomic select case when true then 1 end; end",
    "create or replace procedure pg_temp.p() begin atomic end",
]


@pytest.mark.parametrize("is_standard", [True, False])
def test_the_server_agrees_about_what_commits(is_standard: bool, orders: Database) -> None:
    draw = random.Random(1)

    def statement() -> str:
        if draw.random() < 0.3:
            return draw.choice(STATEMENTS)
        opening, closing = draw.choice(QUOTES)
        return f"select {opening}{''.join(draw.choices(PIECES, k=draw.randrange(4)))}{closing}"

    verdicts = []
    with psycopg.connect(orders.url, autocommit=True, prepare_threshold=None) as connection:
        connection.execute(f"set standard_conforming_strings = {is_standard}; set synchronous_commit = off")
        for _ in range(10_000 if IS_FULL else 400):
            text = ";".join(statement() for _ in range(3))
            connection.execute("rollback; begin; set local application_name = 'open'")
            try:
                connection.execute(text)
            except psycopg.Error:
                continue
            verdicts.append(connection.info.parameter_status("application_name") != "open")
            assert bool(ending(text, has_standard_strings=is_standard)) == verdicts[-1], text
    assert min(verdicts.count(True), verdicts.count(False)) > 30


def test_the_first_query_takes_the_snapshot(postgres: pactum.Postgres, orders: Database) -> None:
    with pactum.transaction():
        with postgres.begin() as order:
            order.execute("set transaction isolation level serializable")
            order.execute("set local application_name = 'report; end of month'")
        orders.run("update accounts set balance = 7")
        with postgres.begin() as order:
            assert order.execute("select balance from accounts").fetchall() == [(7,)]


def test_a_part_may_be_read_only(postgres: pactum.Postgres, orders: Database) -> None:
    with pactum.transaction():
        with postgres.begin() as order, order.transaction():
            order.execute("set local transaction_read_only = on")
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), order.transaction():
                add(order, "refused")
        with postgres.begin() as order, order.cursor().copy("copy ledger from stdin") as copy:
            copy.write_row(("a", "0", 0))
    assert orders.keys() == ["a"]


async def test_a_stream_may_be_left_early(postgres: pactum.Postgres, orders: Database) -> None:
    async with pactum.transaction():
        with postgres.begin() as order:
            next(order.cursor().stream(MANY_ROWS))
            add(order, "a")
            kept = order.cursor().stream(MANY_ROWS)
            next(kept)
        async with postgres.begin() as later:
            await anext(later.cursor().stream(MANY_ROWS))
        async with postgres.begin() as later:
            async with later.cursor().copy("copy ledger from stdin") as copy:
                await copy.write_row(("b", "0", 0))
            kept_too = later.cursor().stream(MANY_ROWS)
            await anext(kept_too)
    assert orders.keys() == ["a", "b"]
