"""Tests the switch for an application's own tests, on SQLite and with the usual fixture that rolls back."""

import pytest
from pactum_sqlalchemy import Key, Refused, commit_together, without_gateway
from sqlalchemy import Column, Integer, MetaData, Table, create_engine
from sqlalchemy.orm import sessionmaker

TABLES = [Table(name, MetaData(), Column("n", Integer)) for name in ("orders", "stock")]


@pytest.fixture(params=["engines", "connections"])
def maker(request):
    binds = {table: create_engine("sqlite://") for table in TABLES}
    for table, engine in binds.items():
        table.create(engine)
    if request.param == "engines":
        yield sessionmaker(binds=binds)
        return

    connections = {table: engine.connect() for table, engine in binds.items()}
    for connection in connections.values():
        connection.exec_driver_sql("BEGIN")
    yield sessionmaker(binds=connections, join_transaction_mode="create_savepoint")
    for connection in connections.values():
        connection.close()
    assert rows(sessionmaker(binds=binds)) == [[], []]


def rows(maker):
    with maker() as session:
        return [session.scalars(table.select()).all() for table in TABLES]


def sell(session, n):
    for table in TABLES:
        session.execute(table.insert().values(n=n))


def test_the_switch_is_never_guessed(maker):
    commit_together(maker)
    with pytest.raises(Refused, match="without_gateway"), maker.begin() as session:
        sell(session, 1)


def test_sessions_keys_and_calls_work_with_the_switch(maker, request):
    pactum = commit_together(maker)
    without_gateway()
    request.addfinalizer(lambda: without_gateway(False))

    with maker() as session:
        with pactum.call(session) as call:
            call.accept(200, {})
        pactum.once(session, Key("test", "key", "lamp"), lambda: sell(session, 1))

    with pytest.raises(ZeroDivisionError), maker.begin() as session:
        sell(session, 2), 1 / 0
    assert rows(maker) == [[1], [1]]
