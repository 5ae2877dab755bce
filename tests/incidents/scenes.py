"""Starts the deployment in which the alert tests cause failures. Pactum's processes have their default settings.

A *site* is one test deployment: a small web shop, its PostgreSQL servers, and Pactum's processes. A `Scene` adds an
outbox relay, light load, Prometheus and Alertmanager. A *sale* is one request that inserts a numbered row into the
table `sales`.
"""

import contextlib
import json
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from kit import Gateway, Program, Relay, pactum, until
from runbooks.clients import Receiver
from runbooks.servers import url
from traffic.load import Kind, Load, Request
from traffic.sites import Site

from .monitoring import Monitoring

#: The rate of the background load, in requests per second.
RATE = 2

#: A sale with this number or a higher one blocks during its commit for as long as the table `barrier` has a row.
HELD = 1_000_000

#: Two triggers for the database `orders`. `announce` publishes an outbox message for each sale, and `hold` blocks the
#: commit of sales from the number `HELD` on.
TRIGGERS = f"""
    CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN PERFORM pactum_participant.publish('parcels', 'sold', NEW.number::text); RETURN NULL; END$$;
    CREATE TRIGGER announce AFTER INSERT ON sales FOR EACH ROW EXECUTE FUNCTION announce();
    CREATE TABLE barrier ();
    CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN WHILE EXISTS (SELECT FROM barrier) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON sales INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.number >= {HELD}) EXECUTE FUNCTION hold()
"""


class Scene:
    """A running site with its relay, load and monitoring.

    `nodes` lists the two processes that run a coordinator. In the site `django`, those are gateways with an embedded
    coordinator.
    """

    def __init__(self, site: str, home: Path) -> None:
        self.site = Site(site, is_plain=False, home=home)
        self.orders, self.stock, self.log = (self.site.servers[name] for name in ("orders", "stock", "log"))
        self.nodes = [copy for copies in self.site.copies.values() for copy in copies if isinstance(copy, Program)]
        self.load = Load(self.site, RATE, failed=None)

        pactum("outbox", "install", f"--database={url(self.orders)}")
        self.orders.sql(f"SET ROLE shop; {TRIGGERS}")
        self.relay, self._receiver = Relay(home / "relay.log"), Receiver(set)
        self.start_relay()

        gateways = [node.monitor for node in self.nodes if isinstance(node, Gateway)]
        targets = {7601: [node.admin for node in self.nodes], 7603: gateways, 7604: [self.relay.monitor]}
        self.monitoring = Monitoring(home, targets)

    def start_relay(self) -> None:
        self.relay.start(f"--database={url(self.orders)}", f"--to={self._receiver.url}", f"--log={url(self.log)}")

    def running_nodes(self) -> list[Program]:
        return [node for node in self.nodes if node.process.poll() is None]

    def restart_nodes(self) -> None:
        """Stops both coordinators before it starts either, so that no state survives in the memory of one of them."""
        for node in self.nodes:
            node.stop()
        for node in self.nodes:
            node.spawn(*node.arguments)
            node.wait_live()

    def problems(self, node: Program) -> list[dict[str, Any]]:
        return list(json.loads(node.pactum("--output=json", "problem", "list"))["problems"])

    def wait_for_sales(self) -> None:
        """Waits until new requests of all kinds succeed."""
        first, enough = len(self.load.requests), 16
        until(
            "the site sells",
            lambda: [request.text for request in self.load.requests[first:] if request.status][-enough:],
            lambda texts: texts == [""] * enough,
        )

    @contextlib.contextmanager
    def committing(self, count: int) -> Iterator[list[str]]:
        """Starts `count` sales, and blocks their commits before the decision until the `with` block ends.

        Yields the names of their prepared transactions in the database `stock`.
        """
        self.orders.sql("INSERT INTO barrier DEFAULT VALUES")
        kind = Kind("held", "atomic", "write-orders,write-stock")
        for number in range(HELD, HELD + count):
            threading.Thread(target=self.load.send, args=[Request(number, kind, time.monotonic())], daemon=True).start()

        # Count only transactions that have been prepared for over 2 s. Younger ones may belong to the background load,
        # whose transactions are prepared only for a moment.
        lasting = "SELECT gid FROM pg_prepared_xacts WHERE prepared < now() - interval '2 s'"
        yield until("the sales are prepared", lambda: self.stock.sql(lasting), lambda found: len(found) == count)
        self.orders.sql("DELETE FROM barrier")
