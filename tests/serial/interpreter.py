"""Runs a random test transaction, called a *program*, with any version of the Python SDK.

The program arrives as a list of *steps*, which are JSON instructions that steps.py describes. The same coroutine runs
them in the service with asyncio and in the service with threads. With threads it makes only blocking calls, so it never
suspends and needs no event loop.
"""

import asyncio
import inspect
import os
from collections.abc import Coroutine, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from typing import Any

import httpx

import pactum

#: The arguments of `pactum.transaction`.
OPTIONS: dict[str, Any] = {"waiting_rule": False} if os.environ.get("WAITING_RULE") == "off" else {}


def without_loop(work: Coroutine[Any, Any, Any]) -> Any:
    try:
        work.send(None)
    except StopIteration as end:
        return end.value
    raise RuntimeError("a program with threads has suspended")


async def _result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


class Interpreter:
    def __init__(self, databases: Mapping[str, pactum.Postgres], is_async: bool) -> None:
        self.databases, self.is_async = databases, is_async
        client: Any = httpx.AsyncClient if is_async else httpx.Client
        self.plain, self.carrying = client(timeout=None), pactum.carry(client(timeout=None))

    async def atomic(self, steps: list[Any], values: list[int]) -> list[int]:
        async with AsyncExitStack() as block:
            await self._enter(block, pactum.transaction(**OPTIONS))
            return await self.run(None, steps, values)

    async def run(self, given: pactum.Context | None, steps: list[Any], values: list[int]) -> list[int]:
        """Runs the steps in the transaction `given`, or in the current transaction if that is None.

        Returns `values`, followed by the values that the steps have read.
        """
        tx, blocks, held = given or pactum.current(), {}, {}
        assert tx, "there is no transaction"
        async with AsyncExitStack() as outer:
            for step in steps:
                name = step.get("database")
                match step["do"]:
                    case "begin":
                        blocks[name] = await outer.enter_async_context(AsyncExitStack())
                        held[name] = await self._enter(blocks[name], self.databases[name].begin(given))
                    case "end":
                        await blocks[name].aclose()
                    case "read":
                        cursor = await _result(held[name].execute(step["sql"]))
                        values = [*values, *await _result(cursor.fetchone())]
                    case "execute":
                        await _result(held[name].execute(step["sql"].format(*values)))
                    case "call":
                        # An HTTP client from `pactum.carry` adds headers only for the current transaction. So set the
                        # headers manually if the transaction was passed in as `given`, or if the step asks for that.
                        values = await self._call(tx if step["by_hand"] else given, step, values)
                    case "task" if self.is_async:
                        work = self.run(given if step["inherits"] else tx, step["steps"], values)
                        values = await asyncio.create_task(work)
                    case "task":
                        with ThreadPoolExecutor(1) as thread:
                            values = thread.submit(without_loop, self.run(tx, step["steps"], values)).result()
                    case other:
                        raise RuntimeError("the program gives up" if other == "fail" else f"there is no step {other}")
        return values

    async def _enter(self, block: AsyncExitStack, manager: Any) -> Any:
        return await block.enter_async_context(manager) if self.is_async else block.enter_context(manager)

    async def _call(self, by_hand: pactum.Context | None, step: Any, values: list[int]) -> list[int]:
        url, work = step["url"], {"steps": step["steps"], "values": values}
        if by_hand:
            response = await _result(self.plain.post(url, json=work, headers={"pactum-context": by_hand.header()}))
            names = ["pactum-enlisted", "pactum-aborted"]
            by_hand.record(*map(response.headers.get_list, names))
        else:
            response = await _result(self.carrying.post(url, json=work))

        if response.is_error:
            raise RuntimeError(f"the called service says: {response.text}")
        return list(response.json())
