"""Times each feature through each package, beside what an application would do without Pactum.

The plain counterpart commits its databases one after the other, which is not atomic. Both go through the gateway. A low
ratio fails no test.
"""

import itertools
import os
import signal
import time
import uuid
from contextlib import ExitStack
from functools import partial

import psycopg
import pytest
from clients import Driver
from kit import pactum, side_by_side
from kit.bench import compare, in_turns
from kit.sql import value
from stage import TABLES
from steps import DATABASES, atomic, call, insert, plain, repeat, sql

pytestmark = [pytest.mark.speed, pytest.mark.postgres("orders", "stock")]

IN_FLIGHT = 4
WARM_UP, ROUNDS = int(os.environ.get("WARM_UP", 1)), int(os.environ.get("ROUNDS", 5))
EIGHT = ("orders", *(f"more_{number}" for number in range(6)), "stock")

#: The transactions of one client in a round, for each size.
TIMES = {1: 25, 1000: 1}

PUBLISH = sql("orders", "SELECT pactum_participant.publish('events', 'sold', 'lamp')")
PLAIN_PUBLISH = sql("orders", "INSERT INTO messages (topic, body) VALUES ('sold', 'lamp')")
LOCK = sql("orders", "SELECT pg_advisory_xact_lock((random() * 1e18)::int8) IS NULL")


def one_after_the_other(work):
    return [plain(db, *steps) for db, steps in work.items()]


def forms(feature, databases, size, url):
    """Returns the steps of one transaction with Pactum, and without it."""
    each = 1 if feature in ("outbox", "lock") else -(-size // len(databases))
    work = {db: [repeat(each, insert(db, "NULL"))] for db in databases}
    steps, key = list(itertools.chain(*work.values())), uuid.uuid4().hex
    match feature:
        case "block":
            return [atomic(*steps)], one_after_the_other(work)
        case "service":
            first, *others = one_after_the_other(work)
            return [atomic(steps[0], call(f"{url}/join", *steps[1:]))], [first, call(f"{url}/run", *others)]
        case "key":
            claim = sql("orders", f"INSERT INTO keys VALUES ('{key}') ON CONFLICT DO NOTHING")
            work["orders"] += [claim, sql("orders", f"UPDATE keys SET result = 'sold' WHERE key = '{key}'")]
            return [atomic(*steps, key=key, request="lamp", text="sold")], one_after_the_other(work)
        case _:
            ours, theirs = (PUBLISH, PLAIN_PUBLISH) if feature == "outbox" else (LOCK, LOCK)
            work["orders"].insert(0, repeat(size, theirs))
            return [atomic(repeat(size, ours), *steps)], one_after_the_other(work)


@pytest.fixture(scope="module")
def port(stage):
    """The port of a gateway that serves eight databases, and has its log in the last."""
    stage.server.psql(*(f"CREATE DATABASE {name} OWNER me" for name in EIGHT[1:-1]))
    for name in EIGHT[1:-1]:
        stage.rows(name, TABLES)
    stage.rows("orders", "CREATE TABLE keys (key text PRIMARY KEY, result text)")
    stage.rows("orders", "CREATE TABLE messages (id bigserial PRIMARY KEY, topic text, body bytea)")
    pactum("outbox", "install", "--database", stage.url("orders"))

    tls = [f"--listen-{name}={stage.folder}/{name}.pem" for name in ("cert", "key")]
    gateway = stage.start_gateway(f"--log={stage.url('stock')}", *tls, databases=EIGHT, port=stage.server.port)
    yield gateway.port
    gateway.end(signal.SIGTERM)


def measure(app, stage, feature, databases, size):
    def rate(side):
        def steps():
            return [step for _ in range(TIMES[size]) for step in forms(feature, databases, size, app.url)[side]]

        programs, began = [steps() for _ in range(IN_FLIGHT)], time.monotonic()
        side_by_side(IN_FLIGHT, lambda program: app.run(*program), programs)
        return IN_FLIGHT * TIMES[size] / (time.monotonic() - began)

    compare(f"{app.name}, {feature}, {len(databases)} databases, size {size}", *in_turns(rate, [0, 1], ROUNDS, WARM_UP))
    written = [stage.direct[db].execute("DELETE FROM notes").rowcount for db in DATABASES]
    assert written[0] == written[1] >= 2 * (WARM_UP + ROUNDS) * IN_FLIGHT * TIMES[size]


@pytest.mark.packages
def test_each_feature_beside_its_plain_counterpart(variant, stage, port, capsys):
    # Only Go and Node.js take any list of pools. Django's keys belong to views, and its blocks have both databases.
    client = variant.partition(":")[0]
    lists = [DATABASES, EIGHT] if client in ("go", "node") else [DATABASES]
    features = ["block", "outbox", "lock", *["service", "key"] * (client != "django")]

    pools = {name: (name, 8) for name in lists[-1]}
    with Driver(variant, stage, port, pools, BENCHMARK="1") as app, capsys.disabled():
        print(flush=True)
        for feature, databases, size in itertools.product(features, lists, TIMES):
            measure(app, stage, feature, databases, size)


@pytest.mark.parametrize("databases", [DATABASES, EIGHT], ids=len)
def test_a_snapshot_beside_plain_reads(stage, port, capsys, databases):
    """No package has a function for snapshots, so one client of psycopg makes the call."""
    stage.server.psql("DROP ROLE IF EXISTS pactum_snapshots", "CREATE ROLE pactum_snapshots ROLE me")

    def rate(size, is_shared):
        began = time.monotonic()
        for _ in range(TIMES[size]):
            ids = value(connections[0], "SELECT pactum.snapshot(%s)", ",".join(databases)) if is_shared else ""
            for connection, snapshot in itertools.zip_longest(connections, filter(None, ids.split(","))):
                choice = f"; SET TRANSACTION SNAPSHOT '{snapshot}'" if snapshot else ""
                connection.execute(f"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY{choice}")
                assert all(value(connection, "SELECT n FROM locks") == 0 for _ in range(-(-size // len(databases))))
                connection.execute("COMMIT")
        return TIMES[size] / (time.monotonic() - began)

    with ExitStack() as stack, capsys.disabled():
        connections = [stack.enter_context(psycopg.connect(stage.url(db, port), autocommit=True)) for db in databases]
        print(flush=True)
        for size in TIMES:
            rates = in_turns(partial(rate, size), [True, False], ROUNDS, WARM_UP)
            compare(f"psycopg, snapshot, {len(databases)} databases, size {size}", *rates)
