"""`pactum.snapshot` at the gateway, as in docs/guides/snapshots.md."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
from kit import IS_FULL, PASSWORD, until
from kit.sql import Connection, value

from .load import AMOUNTS, Transfers, check_amounts
from .programs import Gateway
from .servers import connect
from .stage import Stage

CALL = "SELECT pactum.snapshot('orders,stock')"
GRANT = "CREATE ROLE pactum_snapshots; GRANT pactum_snapshots TO shop"
READS = 15 if IS_FULL else 5


def read(connection: Connection, snapshot: str, query: str = "SELECT number FROM sales") -> list[int]:
    connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
    connection.execute(f"SET TRANSACTION SNAPSHOT '{snapshot}'")
    rows = [row[0] for row in connection.execute(query)]
    connection.execute("COMMIT")
    return rows


class Snapshots(Stage):
    def test_readers_see_whole_transactions(self) -> None:
        self.orders.sql(GRANT)
        transfers = Transfers(self.orders, self.stock, self.gateways)
        self.start_gateways()

        def reader(gateway: Gateway, is_simple: bool) -> None:
            orders, stock = gateway.connect("orders"), self.two.connect("stock")
            for _ in range(READS):
                earlier = transfers.committed()
                if is_simple:
                    first, second = orders.execute(CALL, prepare=False).fetchall()[0][0].split(",")
                else:
                    second, first = value(orders, "SELECT pactum.snapshot(%s)", "stock,orders").split(",")
                check_amounts(read(orders, first, AMOUNTS), read(stock, second, AMOUNTS), earlier)

        with transfers.running(), ThreadPoolExecutor() as pool:
            list(pool.map(reader, self.gateways * 2, [True, True, False, False]))

        for gateway in self.gateways:
            # Readers that come together may share one.
            self.assertIn(gateway.metric('pactum_snapshots_total{result="taken"}'), range(READS, 2 * READS + 1))
            self.assertEqual(gateway.metric('pactum_snapshots_total{result="refused"}'), 0)
            self.assertGreaterEqual(gateway.metric("pactum_hold_duration_seconds_count"), READS)
            gateway.wait_passes("check")

    def test_the_right_is_needed_in_the_server_of_the_connection(self) -> None:
        self.start_gateways()
        orders = self.one.connect("orders")
        self.assertIn("pactum_snapshots", self.refusal("42501", orders, CALL))
        with connect(self.one.port, "orders") as superuser:
            superuser.execute(CALL)

        self.orders.sql(GRANT)
        orders.execute(CALL)
        self.refusal("42501", self.one.connect("stock"), CALL)

        # A revoked right is gone for a new connection.
        self.orders.sql("REVOKE pactum_snapshots FROM shop")
        self.refusal("42501", self.one.connect("orders"), CALL)

    def test_wrong_calls(self) -> None:
        self.orders.sql(GRANT)
        self.start_gateways()
        orders = self.one.connect("orders")
        for names, sqlstate in {
            "": "22023",
            "orders,": "3D000",
            "orders stock": "3D000",
            "orders,stok": "3D000",
        }.items():
            with self.subTest(names):
                self.refusal(sqlstate, orders, f"SELECT pactum.snapshot('{names}')")
                self.refusal(sqlstate, orders, "SELECT pactum.snapshot(%s)", names)
        self.refusal("22023", orders, "SELECT pactum.snapshot(%s)", None)

        orders.execute("BEGIN")
        orders.execute("SELECT pactum.begin()")
        self.refusal("25001", orders, CALL)
        orders.execute("ROLLBACK")
        orders.execute(CALL)

    def test_a_stuck_commit_is_named(self) -> None:
        self.orders.sql(GRANT)
        self.stock.sql(f"CREATE ROLE gateway SUPERUSER LOGIN PASSWORD '{PASSWORD}'")
        self.urls["stock"] = self.urls["stock"].replace("shop", "gateway")
        self.choose_timers({"log::SNAPSHOT_PATIENCE": "3s"})
        self.start_gateways("--set=finished_bound=100ms")
        orders, stock, sale = self.one.connect("orders"), self.one.connect("stock"), self.begin()
        # An undecided branch is no obstacle.
        self.assertEqual(list(map(read, (orders, stock), value(orders, CALL).split(","), strict=False)), [[], []])
        holds = self.one.metric("pactum_hold_duration_seconds_count")

        # The gateways can read `stock`, but may not end its branch.
        self.stock.sql("ALTER ROLE gateway NOSUPERUSER")
        self.assertEqual(sale.commit(), "committed")

        message = self.refusal("57P03", orders, CALL)
        self.assertIn(sale.gid, message)
        self.assertIn("stock", message)
        self.assertGreaterEqual(self.one.metric('pactum_snapshots_total{result="refused"}'), 1)
        self.assertEqual(self.one.metric("pactum_hold_duration_seconds_count"), holds)

        self.stock.sql("ALTER ROLE gateway SUPERUSER")
        until("the commit has ended", lambda: not self.orders.prepared() + self.stock.prepared())
        self.assertEqual(
            list(map(read, (orders, stock), value(orders, CALL).split(","), strict=False)), [[sale.number]] * 2
        )

    def refusal(self, sqlstate: str, connection: Connection, statement: str, *arguments: object) -> str:
        with self.assertRaises(psycopg.Error) as caught:
            value(connection, statement, *arguments)
        self.assertEqual(caught.exception.sqlstate, sqlstate, caught.exception)
        return str(caught.exception)
