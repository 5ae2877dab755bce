"""Promoted standbys, former primaries that still run, and replaced databases."""

import copy
import threading
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from kit import Postgres, Proxy, free_port
from psycopg.conninfo import make_conninfo
from support import Coordinator, Database, agree, commit, connected, copy_of_the_server, eventually, pooled, write
from test_surroundings import hosts

import pactum
from pactum._channel import Target, short
from pactum._control import HookError
from pactum.v1 import types_pb2 as types

NAME = f"pactum:test:{0:032x}:{0:032x}:{0:016x}"


@pytest.fixture
def new(orders: Database) -> Iterator[Database]:
    """The same database at a standby."""
    with copy_of_the_server(orders, is_standby=True) as port:
        new = copy.copy(orders)
        new.url, new.port = orders.at(port), port
        yield new


def promote(old: Database, new: Database) -> None:
    ((position,),) = old.run("select pg_current_wal_flush_lsn()")
    eventually(lambda: new.run(f"select pg_last_wal_replay_lsn() >= '{position}'") == [(True,)])
    assert new.run("select pg_promote()") == [(True,)]


def prepare(database: Database) -> types.Evidence:
    database.run(f"begin; insert into ledger values ('a', '0', 1); prepare transaction '{NAME}'")
    return pactum.Postgres("orders", database.url).prepared(NAME)[0].evidence


def test_a_former_primary_is_never_taken(coordinator: Coordinator, orders: Database, new: Database) -> None:
    promote(orders, new)
    with Proxy(new.port) as proxy:
        with connected(coordinator, hosts(orders, orders.port, proxy.port)) as database:
            commit(database, "a")
            agree(new, new, ["a"])
            proxy.targets = [orders.port]
            proxy.cut()
            with pytest.raises(pactum.Refused, match="former primary"):
                database.check()
            with pytest.raises(pactum.Refused, match="former primary"):
                commit(database, "b")
    assert orders.keys() == orders.prepared() == []
    eventually(lambda: all(thread.name != "pactum-survey" for thread in threading.enumerate()))


def test_a_pool_at_a_former_primary_is_refused(
    coordinator: Coordinator, orders: Database, new: Database, caplog: pytest.LogCaptureFixture
) -> None:
    with Proxy(orders.port) as old:
        url = hosts(orders, old.port, new.port, target_session_attrs="read-write")
        with pooled(coordinator, url, url) as database:
            commit(database, "a")
            with pytest.raises(pactum.Aborted, match="stop the former primary"), pactum.transaction(timeout=600):
                write(database, "open")
                promote(orders, new)
                eventually(lambda: "two primaries" in caplog.text)
            with database.control() as own:
                assert own.info.port == new.port
            with pytest.raises(pactum.Refused, match="stop the former primary"):
                commit(database, "late")
            old.close()
            commit(database, "b")
    assert (orders.keys(), orders.prepared(), new.keys()) == (["a"], [], ["a", "b"])
    assert [record.levelname for record in caplog.records if "two primaries" in record.message] == ["ERROR"]


def test_a_promoted_standby_proves_a_commit(orders: Database, new: Database) -> None:
    evidence = prepare(orders)
    orders.run(f"commit prepared '{NAME}'")
    promote(orders, new)
    assert pactum.Postgres("orders", new.url).commit(NAME, evidence, True) == types.BRANCH_OUTCOME_COMMITTED


def test_an_xid_that_was_used_again_proves_nothing(orders: Database, new: Database) -> None:
    promote(orders, new)
    evidence = prepare(orders)
    orders.run(f"commit prepared '{NAME}'")
    eventually(lambda: new.run("select txid_current()")[0][0] > int(evidence.execution))
    assert pactum.Postgres("orders", new.url).commit(NAME, evidence, True) == types.BRANCH_OUTCOME_HEURISTIC_HAZARD


def test_a_replacement_ends_an_unfinished_commit(
    own_coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise psycopg.OperationalError("the server is gone")

    old = pactum.Postgres("orders", orders.url)
    monkeypatch.setattr(old, "commit", fail)
    monkeypatch.setattr("pactum._participant.FINISH_WAIT", 0)
    with pactum.connect(own_coordinator.url, databases=[old]):
        commit(old, "a")
    (left,) = old.prepared("pactum:")
    orders.clear()
    ((system,),) = orders.run("select system_identifier from pg_control_system()")
    with Postgres.empty("replacement") as replacement:
        url = replacement.url
        with pytest.raises(HookError) as raised:
            pactum.Postgres("orders", url).commit(left.name, left.evidence, False)
        assert f"replaces=[{system}]" in short(raised.value)
        with connected(own_coordinator, url, replaces=[system]) as database:
            assert database._participant is not None
            branches, hazard = database._participant._branches, types.BRANCH_OUTCOME_HEURISTIC_HAZARD
            eventually(lambda: [branch.outcome for branch in list(branches.values())] == [hazard])
    with pytest.raises(pactum.Refused, match="system identifiers"):
        pactum.Postgres("orders", url, replaces="orders")


def test_a_forgotten_commit_is_not_asked_for_again(
    coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, states = Target.call, [types.OUTCOME_STATE_FORGOTTEN]

    def forget(target: Target, method: str, *arguments: Any, **options: Any) -> Any:
        answer = call(target, method, *arguments, **options)
        if method == "Commit":
            answer.outcome.state = states.pop()
        return answer

    monkeypatch.setattr(Target, "call", forget)
    with pooled(coordinator, orders.url, orders.url) as database:
        with pytest.raises(pactum.OutcomeUnknown, match="log was restored.*idempotency key"):
            commit(database, "a")
    agree(orders, orders, ["a"])


def test_a_database_that_is_down_at_the_start_takes_part_later(
    coordinator: Coordinator, orders: Database, stock: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pactum._participant.SCAN_INTERVAL", 0.2)
    urls = [stock.at(free_port())]
    up = pactum.Postgres("orders", orders.url)
    down = pactum.Postgres("stock", lambda: urls[-1])
    with pytest.raises(psycopg.OperationalError):
        pactum.connect(coordinator.url, databases=[down])
    with pactum.connect(coordinator.url, databases=[down, up]) as connected:
        commit(up, "a")
        assert not connected.wait_for_recovery(0)
        urls.append(stock.url)
        assert connected.wait_for_recovery()
        assert down._participant is not None
        streams = down._participant.streams
        eventually(lambda: all("stock" in stream._registered and stream.incarnation for stream in streams))
        commit(down, "a")
    agree(orders, stock, ["a"])
    urls.append(make_conninfo(stock.url, user="nobody"))
    with pytest.raises(psycopg.OperationalError, match="nobody"):
        pactum.connect(coordinator.url, databases=[down, up])


def test_the_default_name_is_the_calling_function(coordinator: Coordinator) -> None:
    with pactum.connect(coordinator.url):
        assert pactum.transaction()._request.details.name.endswith(".test_the_default_name_is_the_calling_function")
