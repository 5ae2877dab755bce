"""Tests the habits of existing SQLAlchemy applications. These tests are the application, so they need no driver."""

import gc
import itertools
import threading
import time
from contextlib import ExitStack, closing, suppress
from types import SimpleNamespace
from uuid import uuid4

import httpx
import pytest
from kit import LIMIT, side_by_side
from kit.sql import value
from pactum_sqlalchemy import Aborted, Key, Refused, commit_together, is_conflict, without_gateway
from pactum_sqlalchemy.httpx import Transport
from sqlalchemy import Column, Integer, create_engine, event, exc, insert, select, text
from sqlalchemy.orm import Session, SessionTransaction, declarative_base, scoped_session, sessionmaker
from steps import IN_MYSQL

pytestmark = [pytest.mark.only("sqlalchemy:sync"), pytest.mark.filterwarnings("error::sqlalchemy.exc.SAWarning")]


def new_model():
    class Note(declarative_base()):
        __tablename__ = "notes"
        id = Column(Integer, primary_key=True)
        n = Column(Integer)

    return Note


MODELS = {db: new_model() for db in ("orders", "stock", "third")}
Order, Item, Third = MODELS.values()


def engine_for(stage, db, port=None, **options):
    if db in stage.in_mysql:
        return create_engine(stage.mysql_url(db, port or stage.balancer.port), **options)
    url = stage.url(db, port or stage.balancer.port)
    return create_engine("postgresql+psycopg:" + url.partition(":")[2], **options)


@pytest.fixture
def shop(variant, stage):
    binds = {model: engine_for(stage, db, pool_size=4, max_overflow=0) for db, model in MODELS.items()}
    maker = sessionmaker(binds[Order], binds=binds)
    yield SimpleNamespace(Session=maker, binds=binds, pactum=commit_together(maker, always_global=bool(IN_MYSQL)))
    assert [engine.pool.checkedout() for engine in binds.values()] == [0, 0, 0]
    for engine in binds.values():
        engine.dispose()
    stage.expect()


def test_a_session_goes_on_after_commits_and_rollbacks(shop, stage):
    with shop.Session() as session:
        session.add(user := Order(n=10))
        session.commit()

        user.n -= 5
        session.add_all([Item(n=1), Item(n=1)])
        with pytest.raises(exc.IntegrityError):
            session.commit()
        with pytest.raises(exc.InvalidRequestError):
            session.commit()
        session.rollback()

        user.n -= 5
        session.add(Item(n=1))
        session.commit()
        assert (user.n, session.get_bind()) == (5, shop.binds[Order])
    stage.expect([5], [1])


def test_a_commit_includes_a_savepoint_that_is_still_open(shop, stage):
    with shop.Session.begin() as session:
        session.begin_nested()
        session.add_all([Order(n=1), Item(n=1)])
    stage.expect([1], [1])


@pytest.mark.parametrize("failing", [Order, Item])
def test_a_class_and_a_scoped_session_commit_together(shop, failing):
    for sessions in type("Own", (Session,), {}), scoped_session(sessionmaker()):
        commit_together(sessions, always_global=bool(IN_MYSQL))
        with sessions(binds=shop.binds) as session, pytest.raises(exc.IntegrityError):
            session.add_all([Order(n=1), Item(n=1), failing(n=1)])
            session.commit()


@pytest.mark.postgres("orders")
def test_execution_options_apply(shop, stage):
    stage.direct["orders"].execute("CREATE SCHEMA tenant CREATE TABLE notes (id serial, n int)")

    def sell(session):
        options = {"schema_translate_map": {None: "tenant"}, "isolation_level": "SERIALIZABLE"}
        session.connection(execution_options=options)
        session.add(Order(n=1))
        assert session.scalar(text("SHOW transaction_isolation")) == "serializable"

    with shop.Session.begin() as session:
        sell(session)
    assert value(stage.direct["orders"], "SELECT count(*) FROM tenant.notes") == 1


@pytest.mark.parametrize("order", [(Order, Item), (Item, Order)])
def test_another_database_is_refused_unless_it_is_independent(shop, stage, order):
    def sell(other, **options):
        commit_together(maker := sessionmaker(binds=shop.binds | {Item: other}), **options)
        with maker.begin() as session:
            for model in order:
                session.add(model(n=1))
                session.flush()

    for other in create_engine("sqlite://"), engine_for(stage, "stock", stage.server.port):
        Item.metadata.create_all(other)
        with pytest.raises(Refused, match="independent="):
            sell(other)
        sell(other, independent=[other])
        with other.begin() as connection:
            assert connection.execute(text("DELETE FROM notes")).rowcount == 1
        other.dispose()
        stage.expect([1])


@pytest.mark.parametrize("method", ["commit", "_connection_for_bind"])
def test_a_version_that_bypasses_a_replaced_method_fails(shop, method):
    with shop.Session() as session, pytest.raises(Refused, match="version of SQLAlchemy"):
        native = session.begin()
        setattr(native, method, getattr(SessionTransaction, method).__get__(native))
        session.add_all([Order(n=1), Item(n=1)])
        session.commit()


def test_a_fixture_rolls_back_at_a_gateway(shop, request):
    without_gateway()
    request.addfinalizer(lambda: without_gateway(False))
    with shop.binds[Order].connect() as orders, shop.binds[Item].connect() as stock, orders.begin(), stock.begin():
        commit_together(maker := sessionmaker(binds={Order: orders, Item: stock}))
        with maker.begin() as session:
            session.add_all([Order(n=1), Item(n=1)])
        assert [each.scalar(select(Order.n)) for each in (orders, stock)] == [1, 1]
        orders.rollback()
        stock.rollback()


@pytest.mark.postgres("stock")
def test_a_spare_connection_has_the_setup_of_its_pool(shop, stage):
    engine = shop.binds[Item]
    event.listen(engine, "connect", lambda raw, _: (raw.execute("SET shop.tenant = 7"), raw.commit()))

    def tenants(*order):
        session = stack.enter_context(shop.Session())
        ask = text("SELECT current_setting('shop.tenant', true)")
        return [session.scalar(ask, bind_arguments={"mapper": model}) for model in order]

    with ExitStack() as stack:
        tenants(Item, Order)
        for _ in range(3):
            stack.enter_context(engine.connect())
        assert tenants(Order, Item) == [None, "7"]


@pytest.mark.postgres("orders")
def test_a_helpers_commit_waits_for_the_result_of_its_key(shop, stage):
    def sell(then):
        session.add_all(rows := [Order(n=1), Item(n=1)])
        session.commit()
        assert all("n" not in vars(row) for row in rows), "a commit expires the objects"
        return then()

    key = Key("test", str(uuid4()), "lamp")
    with shop.Session() as session:
        with pytest.raises(Refused, match="rollback"):
            shop.pactum.once(session, key, lambda: sell(session.rollback))
        assert [shop.pactum.once(session, key, lambda: sell(list)) for _ in range(2)] == [[], []]
    stage.expect([1], [1])


def test_a_call_that_names_no_session_is_refused(shop):
    client = httpx.Client(transport=Transport(httpx.MockTransport(lambda _: httpx.Response(204))))
    with pytest.raises(Refused, match="extensions="):
        client.get("http://warehouse.test")
    assert client.get("http://warehouse.test", extensions={"session": None}).status_code == 204


def serve(shop, stage, work):
    """Runs the work as a called service, and lets its caller commit."""
    with closing(stage.connect("fourth")) as root:
        shop.pactum.join(value(root, "SELECT pactum.begin()"), work, reply := {})
        assert stage.notes("orders") == []
        value(root, "SELECT pactum.include(%s)", reply["pactum-enlisted"])
        root.commit()


def test_the_sessions_of_a_service_commit_and_roll_back_as_usual(shop, stage):
    def work():
        with shop.Session() as login:
            login.connection(execution_options={"schema_translate_map": {None: "nowhere"}}).scalar(select(1))
            for n, end in enumerate([session.commit, session.rollback, session.commit], 1):
                session.add_all([Order(n=n), Item(n=n)])
                session.flush()
                end()
        session.scalar(select(Item))

    with shop.Session() as session:
        serve(shop, stage, work)
    stage.expect([1, 3], [1, 3])


def test_a_kept_connection_works_for_its_own_session(shop, stage):
    def work():
        with shop.Session() as writer, shop.Session() as reader:
            kept = writer.connection()
            reader.scalar(select(Order))
            kept.execute(insert(Order).values(n=1))
            writer.commit()

    serve(shop, stage, work)
    stage.expect([1])


@pytest.mark.postgres
def test_a_stream_is_not_read_with_the_settings_of_another_session(shop, stage):
    def work():
        with (
            shop.Session() as first,
            shop.Session() as second,
            first.execute(select(Order).execution_options(yield_per=1)),
        ):
            second.scalar(select(Order))

    with pytest.raises(Refused, match="end one session's work first"):
        serve(shop, stage, work)


@pytest.mark.postgres
def test_the_begin_listener_of_an_engine_runs_for_each_session(shop, stage):
    def work():
        for _ in range(2):
            with shop.Session.begin() as session:
                session.execute(text("INSERT INTO notes (n) SELECT current_setting('shop.tenant')::int"))

    tenants = itertools.count(1)
    event.listen(shop.binds[Order], "begin", lambda c: c.exec_driver_sql(f"SET LOCAL shop.tenant = {next(tenants)}"))
    serve(shop, stage, work)
    stage.expect([1, 2])


def test_a_service_uses_another_engine_only_if_that_is_independent(shop, stage):
    other = create_engine("sqlite://")
    Third.metadata.create_all(other)

    def work():
        with shop.Session.begin() as session:
            session.add(Order(n=1))
        # The transaction aborts even if the service goes on after the refusal.
        with suppress(Refused), other.begin() as connection:
            connection.scalar(select(Third))
            connection.execute(insert(Third).values(n=1))

    with pytest.raises(Aborted, match="independent="):
        serve(shop, stage, work)
    # A SELECT may write too.
    with pytest.raises(Refused, match="independent="), other.connect() as connection:
        serve(shop, stage, lambda: connection.scalar(select(Third)))
    stage.expect()

    shop.Session = sessionmaker(binds=shop.binds)
    shop.pactum = commit_together(shop.Session, independent=[other])
    serve(shop, stage, work)
    with other.connect() as connection:
        assert connection.scalars(select(Third.n)).all() == [1]
    stage.expect([1])


def test_a_service_cannot_work_beside_its_sessions(shop, stage):
    with pytest.raises(Refused, match="would commit alone"), shop.binds[Order].begin() as connection:
        serve(shop, stage, lambda: connection.execute(insert(Order).values(n=1)))


@pytest.mark.postgres("orders")
def test_a_change_to_the_object_of_the_requests_session_is_saved(shop, stage):
    with shop.Session() as session:
        session.add(user := Order(n=10))
        session.commit()
        shop.pactum.once(
            session, Key("test", str(uuid4()), "lamp"), lambda: setattr(user, "n", 5) or session.add(Item(n=1))
        )
    stage.expect([5], [1])


@pytest.mark.parametrize("then", ["get_bind", "flush"])
def test_a_service_cannot_commit_after_its_response(shop, stage, then):
    with shop.Session() as session, pytest.raises(Refused, match="before it responds"):
        serve(shop, stage, lambda: (session.add(Order(n=1)), getattr(session, then)()))


@pytest.mark.parametrize("stall", [0.2, 1.5])
def test_three_pools_serve_all_orders(shop, stage, stall):
    end = time.monotonic() + stall

    def sell(n, order):
        with shop.Session.begin() as session:
            for model in order:
                session.add(model(n=n))
                session.flush()
                time.sleep(max(0, end - time.monotonic()))

    numbers = range(1, 19)
    side_by_side(18, sell, numbers, itertools.cycle(itertools.permutations(MODELS.values())))
    stage.expect(numbers, numbers, numbers)


def test_sessions_that_were_never_closed_do_not_use_up_the_pool(shop):
    for _ in range(5):
        assert shop.Session().scalar(select(1)) == 1
        gc.collect()


def test_each_sale_can_open_a_second_session_while_its_pools_are_full(shop, stage):
    meeting = threading.Barrier(4, timeout=LIMIT)

    def sell(n):
        with shop.Session.begin() as session, shop.Session.begin() as audit:
            session.add_all([Order(n=n), Item(n=n)])
            session.flush()
            meeting.wait()
            audit.add(Third(n=n))

    side_by_side(4, sell, numbers := range(1, 5))
    stage.expect(numbers, numbers, numbers)


def test_a_connection_may_stream_its_results(shop, stage):
    with shop.Session.begin() as session:
        assert session.connection(execution_options={"yield_per": 10}).scalar(select(1)) == 1
        session.add(Item(n=1))
    stage.expect(stock=[1])


def test_the_savepoint_of_a_connection_cannot_undo_half_of_the_work(shop):
    with pytest.raises(Aborted, match="only one database"), shop.Session.begin() as session:
        savepoint = session.connection().begin_nested()
        session.add_all([Order(n=1), Item(n=1)])
        session.flush()
        savepoint.rollback()


def test_an_error_after_the_commit_is_no_conflict(shop, stage):
    def fail(_):
        raise Aborted("another transaction", is_conflict=True)

    with pytest.raises(Aborted) as failure, shop.Session() as session:
        event.listen(session, "after_commit", fail)
        session.add_all([Order(n=1), Item(n=1)])
        session.commit()
    assert not is_conflict(failure.value)
    stage.expect([1], [1])
