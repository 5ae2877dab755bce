"""The steps of docs/operations/upgrading.md, under load. `PACTUM_RELEASED` is the command of a released version."""

import contextlib
import os
from functools import partial

import psycopg
from kit import ENVIRONMENT, PACTUM, Clients, run, until

from .clients import Sale
from .programs import Gateway
from .stage import Stage

RELEASED = os.environ["PACTUM_RELEASED"]


class Upgrade(Stage):
    def test_one_process_at_a_time_and_back(self) -> None:
        self.orders.sql("DROP SCHEMA pactum_participant CASCADE")
        run([RELEASED, "outbox", "install", "--database", self.urls["orders"]], env=ENVIRONMENT)
        self.one.command = self.two.command = self.relay.command = [RELEASED]
        self.start()
        self.sold: dict[Gateway, set[int]] = {gateway: set() for gateway in self.gateways}
        with Clients(*(partial(self.try_to_sell, gateway) for gateway in 2 * self.gateways), pause=0.01):
            self.wait_for_more()
            self.replace_gateways(PACTUM)
            self.replace_relay(PACTUM)
            self.replace_relay(RELEASED)
            self.replace_gateways(RELEASED)
            self.replace_gateways(PACTUM, by_kill=True)
            self.replace_relay(PACTUM)
        self.all_is_well()
        print(f"{len(self.orders.rows())} of {len(self.sales)} sales have committed")

    def replace_gateways(self, command: str, by_kill: bool = False) -> None:
        for gateway in self.gateways:
            (gateway.kill if by_kill else gateway.stop)()
            gateway.command = [command]
            gateway.start(*self.options())
            self.wait_for_more()
            if by_kill:
                self.wait_until_replaced()

    def wait_until_replaced(self) -> None:
        """Waits until the log has notes of the running gateways alone.

        Until then, the other gateway may count the killed one too. If it is killed with that count, `check` misses a
        third gateway: docs/operations/problems.md states this limit.
        """
        notes = "SELECT name FROM pactum.notes WHERE content <> '' AND name ~ '^(node|vanished)/'"
        until(
            "the killed gateway counts as replaced",
            lambda: [name.partition("/")[0] for name in self.log.sql(notes)],
            lambda kinds: kinds == ["node"] * len(self.gateways),
        )

    def replace_relay(self, command: str) -> None:
        self.relay.stop()
        self.relay.command = [command]
        self.start_relay()
        self.wait_for_more()

    def wait_for_more(self) -> None:
        """Each gateway commits, and the messages arrive."""
        for sold in self.sold.values():
            sold.clear()
        until(
            "new messages of each gateway have arrived",
            lambda: min(len(sold & self.receiver.accepted) for sold in self.sold.values()),
            lambda count: count >= 30,
        )

    def try_to_sell(self, gateway: Gateway) -> None:
        """Both branches use one gateway, since a released gateway with a coordinator inside cannot join another's."""
        with contextlib.suppress(psycopg.Error):
            sale = Sale(next(self._numbers), gateway, gateway)
            self.sales.append(sale)
            if sale.commit() == "committed":
                self.sold[gateway].add(sale.number)
