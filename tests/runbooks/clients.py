"""The application: its transactions, and the receiver of their messages."""

import uuid
from collections.abc import Callable

import psycopg
from kit import LIMIT, WebServer
from kit.sql import value

from .programs import Gateway


class Sale:
    """A transaction with a row and a message in `orders`, and a row in `stock`. `answers` has the outcomes it got."""

    def __init__(self, number: int, root: Gateway, branch: Gateway) -> None:
        """Runs the sale up to its COMMIT in `orders`. The branch in `stock` is prepared by then."""
        self.number = number
        self.answers: list[str] = []
        self.warnings: list[str] = []
        self.root = root.connect("orders")
        self._gateway = root
        self.root.add_notice_handler(self._warn)
        try:
            self.root.execute("BEGIN")
            self.context: str = value(self.root, "SELECT pactum.begin(%s)", str(2 * LIMIT))
            self.root.execute("INSERT INTO sales VALUES (%s)", [number])
            self.root.execute("SELECT pactum_participant.publish('parcels', 'sold', %s::text)", [number])
            joined = self._join(branch)
            self.receipt: str = value(self.root, "SELECT pactum.include(%s)", joined)
        except psycopg.Error:
            self.root.close()
            raise

    def __repr__(self) -> str:
        return f"sale {self.number} ({self.gid}), which was told {self.answers}"

    @property
    def gid(self) -> str:
        return str(uuid.UUID(self.context.split("-")[1]))

    def commit(self) -> str:
        try:
            status = self.root.execute("COMMIT").statusmessage
            return self._end("committed" if status == "COMMIT" else "aborted")
        except psycopg.Error as error:
            return self._end("lost" if error.sqlstate == "08007" or self.root.broken else "aborted")

    def roll_back(self) -> None:
        self.root.execute("ROLLBACK")
        self._end("aborted")

    def abort(self) -> None:
        """Breaks a deferred constraint, so that the COMMIT fails."""
        self.root.execute("INSERT INTO sales VALUES (%s)", [self.number])
        assert self.commit() == "aborted", self

    def lose_answer(self) -> None:
        """Sends COMMIT and hangs up. Either outcome is right."""
        self.root.pgconn.send_query(b"COMMIT")
        self.root.close()
        self._end("lost")

    def note(self, answer: str) -> str:
        self.answers.append(answer)
        assert not {"committed", "aborted"} <= set(self.answers), f"opposite answers for {self}"
        return answer

    def _join(self, gateway: Gateway) -> str:
        stock = gateway.connect("stock")
        try:
            with stock.transaction():
                joined: str = value(stock, "SELECT pactum.join(%s)", self.context)
                stock.execute("INSERT INTO sales VALUES (%s)", [self.number])
        except psycopg.Error:
            stock.close()
            raise
        gateway.release(stock)
        return joined

    def _warn(self, notice: psycopg.errors.Diagnostic) -> None:
        self.warnings.append(str(notice.message_primary))

    def _end(self, answer: str) -> str:
        self.root.remove_notice_handler(self._warn)
        self._gateway.release(self.root)
        return self.note(answer)


class Receiver(WebServer):
    """A webhook for the messages of sales. `early` has the messages that arrived before their row was in `rows`."""

    def __init__(self, rows: Callable[[], set[int]]) -> None:
        super().__init__(lambda _, body: (self._receive(int(body)), {}))
        self.rows, self.status = rows, 200
        self.accepted: set[int] = set()
        self.early: set[int] = set()

    def _receive(self, number: int) -> int:
        try:
            if number not in self.rows():
                self.early.add(number)
        except psycopg.OperationalError:
            return 503

        if (status := self.status) == 200:
            self.accepted.add(number)
        return status
