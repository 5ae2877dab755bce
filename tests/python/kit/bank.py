"""Starts PostgreSQL servers for the benchmarks, with the same settings and accounts as `pactum bench transfer`.

A *bank* is a server with a table of accounts. The benchmarks transfer money between two banks, either with Pactum or,
for comparison, with *hand-written* two-phase commit: plain SQL statements without Pactum.
"""

import uuid
from collections.abc import Sequence
from typing import Any

from .postgres import Postgres
from .processes import Command
from .waiting import expect

ACCOUNTS = 100_000
BALANCE = 1_000_000_000

CHANGE = "UPDATE accounts SET balance = balance + %s WHERE id = %s"
DECIDE = "INSERT INTO hand_written_decisions VALUES (%s)"


def start_log(wrapper: Command = (), **settings: object) -> Postgres:
    """Starts a server that stores commit decisions, both for Pactum and for hand-written two-phase commit."""
    server = Postgres.on_disk(wrapper, shared_buffers="512MB", **settings)
    server.psql("CREATE TABLE hand_written_decisions (gid uuid PRIMARY KEY)")
    return server


def start_bank(in_flight: int, wrapper: Command = ()) -> Postgres:
    """Starts a server with the same accounts as coordinator/tools/bench/src/participant/bank.rs creates.

    The server can also store commit decisions, like one from `start_log`.
    """
    server = start_log(wrapper, max_connections=300, max_prepared_transactions=2 * in_flight + 64)
    columns = "id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0)"
    server.psql(
        f"CREATE TABLE accounts ({columns}) WITH (fillfactor = 50)",
        f"INSERT INTO accounts SELECT id, {BALANCE} FROM generate_series(1, {ACCOUNTS}) AS id",
        "VACUUM ANALYZE accounts",
        "CHECKPOINT",
    )
    return server


def transfer_by_hand(first: Any, second: Any, log: Any, payer: int, payee: int) -> None:
    """Transfers an amount of 1 from the first bank to the second, with hand-written two-phase commit.

    `first`, `second` and `log` are psycopg connections in autocommit mode.
    """
    gid = uuid.uuid4()
    for bank, change in (first, [-1, payer]), (second, [1, payee]):
        bank.execute("BEGIN")
        bank.execute(CHANGE, change)
    for bank in first, second:
        bank.execute(f"PREPARE TRANSACTION '{gid}'", prepare=False)
    log.execute(DECIDE, [gid])
    for bank in first, second:
        bank.execute(f"COMMIT PREPARED '{gid}'", prepare=False)


def audit(banks: Sequence[Postgres]) -> None:
    """Checks that no branch stays prepared, and that the transfers have not changed the sum of all money."""
    for bank in banks:
        bank.wait_none_prepared()
    change = sum(int(bank.psql("SELECT sum(balance) FROM accounts")) - ACCOUNTS * BALANCE for bank in banks)
    expect("the change of the banks' total, which is 0 if transfers are atomic", change, 0)
