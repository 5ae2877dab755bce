"""The driver of the Python SDK for the suite of all ways. tests/src/ways/driver.rs describes its input and output."""

import asyncio
import contextlib
import json
import os
import sys
from typing import Any

import psycopg
from psycopg_pool import AsyncConnectionPool

import pactum


async def perform(connection: psycopg.AsyncConnection[Any], sql: dict[str, Any]) -> None:
    if sql["guard"] == "None":
        rows = (await connection.execute(sql["text"])).rowcount
        if sql["rows"] not in (None, rows):
            raise ValueError(rows)
        return
    with contextlib.suppress(psycopg.Error):
        async with connection.transaction() if sql["guard"] == "Savepoint" else contextlib.nullcontext():
            await connection.execute(sql["text"])


async def work(databases: list[pactum.Postgres], program: dict[str, Any]) -> None:
    async with pactum.transaction(timeout=program["timeout"]["secs"]):
        for part in program["parts"]:
            async with databases[part["database"]].begin() as connection:
                for sql in part["statements"]:
                    await perform(connection, sql)
        if program["fails"]:
            raise ValueError


def answer(run: "asyncio.Task[None]") -> None:
    error = asyncio.CancelledError() if run.cancelled() else run.exception()
    if isinstance(error, pactum.HeuristicOutcome):
        print(f"no operator is at work: {error}", flush=True)
    elif isinstance(error, pactum.OutcomeUnknown | asyncio.CancelledError):
        print(json.dumps({"Unknown": repr(error)}), flush=True)
    else:
        print(json.dumps("Committed" if error is None else {"Failed": repr(error)}), flush=True)


async def main(setup: dict[str, Any]) -> None:
    databases = []
    for name, url in zip(("first", "second"), setup["databases"], strict=True):
        pool = AsyncConnectionPool(url, min_size=1, max_size=10, open=False)
        await pool.open()
        databases.append(pactum.Postgres(name, url, pool=pool))
    async with pactum.connect(setup["coordinator"], databases=databases):
        print("ready", flush=True)
        run = None
        while line := await asyncio.to_thread(sys.stdin.readline):
            if (order := json.loads(line)) != "Drop":
                run = asyncio.create_task(work(databases, order["Run"]))
                run.add_done_callback(answer)
            elif run:
                run.cancel()
        os._exit(0)


asyncio.run(main(json.loads(sys.argv[1])))
