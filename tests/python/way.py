"""The driver of the Python SDK for the suite of all ways. tests/src/ways/driver.rs describes its input and output."""

import asyncio
import contextlib
import json
import os
import struct
import sys
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from typing import Any

import psycopg
from psycopg_pool import AsyncConnectionPool

import pactum

#: What a user would bind for each kind of tests/src/ways/value.rs.
TYPES: dict[str, Callable[[Any], object]] = {
    "Integer": int,
    "Float": lambda bits: struct.unpack("d", struct.pack("Q", bits))[0],
    "Numeric": Decimal,
    "Text": str,
    "Time": lambda text: datetime.strptime(text, "%Y-%m-%d %H:%M:%S" + ".%f" * ("." in text)),
    "Bytes": bytes,
}


async def perform(connection: psycopg.AsyncConnection[Any], sql: dict[str, Any]) -> None:
    text = sql["text"].replace("?", "%s")
    values = [None if raw is None else TYPES[kind](raw) for value in sql["values"] for kind, raw in value.items()]
    if sql["guard"] == "None":
        rows = (await connection.execute(text, values)).rowcount
        if sql["rows"] not in (None, rows):
            raise ValueError(f"{rows} rows")
        return
    with contextlib.suppress(psycopg.Error):
        async with connection.transaction() if sql["guard"] == "Savepoint" else contextlib.nullcontext():
            await connection.execute(text, values)


async def helper(database: pactum.Postgres, part: dict[str, Any]) -> None:
    async with pactum.transaction(join=True), database.begin() as connection:
        for sql in part["statements"]:
            await perform(connection, sql)


async def work(databases: list[pactum.Postgres], program: dict[str, Any]) -> None:
    async with contextlib.AsyncExitStack() as too_late, pactum.transaction(timeout=program["timeout"]["secs"]):
        for part in program["parts"]:
            database, code = databases[part["database"]], part["runs_in"]
            if code != "Program":
                async with database.begin() if code == "HelperBesideBranch" else contextlib.nullcontext():
                    await (asyncio.create_task(helper(database, part)) if code == "Task" else helper(database, part))
                continue
            async with contextlib.AsyncExitStack() as in_time:
                block = too_late if part["end"] == "Forget" else in_time
                connection = await block.enter_async_context(database.begin())
                for sql in part["statements"]:
                    await perform(connection, sql)
        if program["fails"]:
            raise ValueError("the program fails")


def answer_for(error: BaseException | None) -> object:
    if isinstance(error, pactum.HeuristicOutcome):
        return f"no operator is at work: {error}"
    if isinstance(error, pactum.OutcomeUnknown | asyncio.CancelledError):
        return {"Unknown": repr(error)}
    return "Committed" if error is None else {"Failed": repr(error)}


def answer(run: asyncio.Task[None]) -> None:
    print(json.dumps(answer_for(asyncio.CancelledError() if run.cancelled() else run.exception())), flush=True)


async def main(setup: dict[str, Any]) -> None:
    databases, pools = [], []
    for name, url in zip(("first", "second", "third"), setup["databases"], strict=False):
        pool = AsyncConnectionPool(url, min_size=1, max_size=10, open=False)
        await pool.open()
        pools.append(pool)
        databases.append(pactum.Postgres(name, url, pool=pool))
    async with pactum.connect(setup["coordinator"], databases=databases):
        print("ready", flush=True)
        run = None
        while line := await asyncio.to_thread(sys.stdin.readline):
            if "Connect" in (order := json.loads(line)):
                for pool, url in zip(pools, order["Connect"], strict=True):
                    pool.conninfo = url
            elif "Run" in order:
                run = asyncio.create_task(work(databases, order["Run"]))
                run.add_done_callback(answer)
            elif "Together" in order:
                runs = [work(databases, program) for program in order["Together"]]
                errors = await asyncio.gather(*runs, return_exceptions=True)
                print(json.dumps([answer_for(error) for error in errors]), flush=True)
            elif run:
                run.cancel()
        os._exit(0)


asyncio.run(main(json.loads(sys.argv[1])))
