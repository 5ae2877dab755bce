"""The section "If a database is down" of docs/guides/order.md, and the two alerts about rows that may be wrong."""

from pathlib import Path

import psycopg
from kit import until

from .servers import escape
from .stage import Stage

ALERTS = (Path(__file__).parents[2] / "docs/monitoring/alerts.yaml").read_text()


class Order(Stage):
    def test_an_operator_frees_the_locks_in_orders_while_stock_is_down(self) -> None:
        self.start("--set=finished_bound=100ms")
        first, second = self.begin(self.one), self.begin(self.two)
        self.stock.stop()
        self.assertEqual([first.commit(), second.commit()], ["committed"] * 2)
        self.assertIn("not visible in orders and stock", first.warnings[0])

        self.assertIn("lost update", self.one.wait_says("pactum problem unblock database_down:stock", "status"))
        self.assertIn("lose an update", self.two.wait_says("tx unblock", "--output=json", "tx", "show", first.gid))
        for node in self.one, self.two:
            page = node.get(f"/transactions/{first.gid}", node.admin).text
            self.assertRegex(page, "lose an update.*\n.*do=overrule-commit[^>]*resource=orders[^>]*>Unblock<")
        self.assertEqual(self.orders.rows(), set())

        until(
            "orders has committed both",
            lambda: self.one.attempt("tx", "unblock", "--all", "--reason=stock is down until noon", "--yes"),
            lambda answer: answer.code == 0 and self.orders.rows() == {first.number, second.number},
        )
        self.assertIn("stock is down until noon", self.two.pactum("audit", "list"))
        self.one.wait_says("out of order", "check")

        self.stock.start()
        self.settle()
        self.ask_again()
        self.assertEqual(self.one.attempt("tx", "unblock", first.gid, "--dry-run").code, 6)
        self.one.wait_says("out of order", "check")
        self.one.wait_fails("check")
        self.assertEqual(self.one.metric("pactum_commits_out_of_order_total"), 2)

    def test_an_escaped_branch_fails_the_check_at_each_attached_coordinator(self) -> None:
        self.start_gateways()
        # A gateway attaches to its neighbour's coordinator when it first joins a transaction from there.
        self.sell(self.two)
        client = self.one.connect("orders")
        client.execute("BEGIN")
        client.execute("SELECT pactum.begin()")
        client.execute("INSERT INTO sales VALUES (0)")
        self.assertRaises(psycopg.Error, escape, client)
        for gateway in self.gateways:
            gateway.wait_says("has escaped", "check")
            self.assertEqual(gateway.attempt("check").code, 2)
        metrics = self.one.get("/metrics").text
        self.assertIn('pactum_gateway_branches_total{database="orders",result="escaped"} 1', metrics)
        self.assertIn('increase(pactum_gateway_branches_total{result="escaped"}[', ALERTS)
