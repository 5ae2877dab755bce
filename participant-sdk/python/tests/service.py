"""A service with a database: `service.py KIND LISTEN COORDINATOR NAME DATABASE [TRAP]`.

KIND is flask, fastapi or fastapi-with-middleware.

It kills itself at TRAP: `prepared` (before the vote), `decided` (before the commit) or `committed` (before it is
acknowledged). The last two also apply to a commit in one phase.
"""

import asyncio
import os
import signal
import sys
import threading
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

import psycopg
from support import add, write

import pactum

kind, listen, coordinator, name, url, *trap = sys.argv[1:]


class Database(pactum.Postgres):
    """Kills the process at a step."""

    def prepare(self, *arguments):  # type: ignore[no-untyped-def]
        evidence = super().prepare(*arguments)
        self.step("prepared")
        return evidence

    def commit(self, *arguments):  # type: ignore[no-untyped-def]
        self.step("decided")
        outcome = super().commit(*arguments)
        self.step("committed")
        return outcome

    def commit_in_one_phase(self, *arguments: Any) -> None:
        self.step("decided")
        super().commit_in_one_phase(*arguments)
        self.step("committed")

    def step(self, step: str) -> None:
        if step in trap:
            os.kill(os.getpid(), signal.SIGKILL)


database = Database(name, url, one_phase="ONE_PHASE" in os.environ)
pactum.connect(coordinator, databases=[database])
host, port = listen.split(":")


def ready() -> None:
    print("ready", listen, flush=True)
    threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0)), daemon=True).start()


if kind == "flask":
    import flask
    import werkzeug.serving

    app = flask.Flask(__name__)
    app.wsgi_app = pactum.WsgiMiddleware(app.wsgi_app)  # type: ignore[method-assign]

    @app.post("/<key>")
    def work(key: str) -> str:
        with database.begin() as connection:
            add(connection, key)
            if key == "bad":
                raise KeyError(key)
        return "done"

    @app.post("/after/<key>")
    def fail_after_the_block(key: str) -> str:
        write(database, key)
        if key == "bad":
            raise KeyError(key)
        return "done"

    @app.post("/crash")
    def crash() -> str:
        """Flask lets the server answer in debug mode."""
        write(database, "crash")
        app.config["PROPAGATE_EXCEPTIONS"] = True
        raise RuntimeError("after its work")

    server = werkzeug.serving.make_server(host, int(port), app, threaded=True)
    ready()
    server.serve_forever()
else:
    import uvicorn
    from fastapi import BackgroundTasks, Depends, FastAPI
    from fastapi.responses import StreamingResponse

    api = FastAPI()
    if kind == "fastapi-with-middleware":

        @api.middleware("http")
        async def inner(request: Any, call_next: Any) -> Any:
            """It sends the body in parts, and then an empty one."""
            return await call_next(request)

    api.add_middleware(pactum.AsgiMiddleware)

    @api.post("/{key}")
    async def work_async(key: str) -> str:
        async with database.begin() as connection:
            await connection.execute("insert into ledger values (%s, '0', 0)", [key])
            if key == "bad":
                raise KeyError(key)
        return "done"

    @api.post("/thread/{key}")
    def work_in_a_thread(key: str) -> str:
        write(database, key)
        return "done"

    def connected() -> Iterator[psycopg.Connection[Any]]:
        """Ends after the response."""
        with database.begin() as connection:
            yield connection
            time.sleep(0.2)

    @api.post("/dependency/{key}")
    def work_with_a_dependency(key: str, connection: psycopg.Connection[Any] = Depends(connected)) -> str:  # noqa: B008
        add(connection, key)
        return "done"

    @api.post("/empty/{key}", status_code=204)
    def work_without_a_body(key: str, connection: psycopg.Connection[Any] = Depends(connected)) -> None:  # noqa: B008
        add(connection, key)

    async def joined() -> AsyncIterator[None]:
        """Ends after the response."""
        async with pactum.transaction(join=True):
            yield
            await asyncio.sleep(0.2)

    @api.post("/joined/{key}", dependencies=[Depends(joined)])
    async def work_in_a_joined_dependency(key: str) -> str:
        return await work_async(key)

    @api.post("/streamed/{key}", dependencies=[Depends(joined)])
    async def stream_in_a_joined_dependency(key: str) -> StreamingResponse:
        return StreamingResponse(iter(await work_async(key)))

    tasks: set[asyncio.Task[None]] = set()

    @api.post("/half/{key}")
    async def answer_while_a_joined_block_runs(key: str) -> str:
        half_done = asyncio.Event()

        async def block() -> None:
            async with pactum.transaction(join=True):
                await work_async(key)
                half_done.set()
                await answered.wait()
                raise KeyError(key)

        tasks.add(asyncio.create_task(block()))
        await half_done.wait()
        return "done"

    answered = asyncio.Event()

    @api.get("/fail")
    async def let_the_joined_block_fail() -> None:
        answered.set()
        await asyncio.wait(tasks)

    @api.post("/after/{key}")
    def fail_after_its_block(key: str) -> str:
        work_in_a_thread(key)
        if key == "bad":
            raise KeyError(key)
        return "done"

    @api.post("/late/{key}")
    def work_after_the_response(key: str, tasks: BackgroundTasks) -> str:
        tasks.add_task(write, database, "late")
        write(database, key)
        return "done"

    class Server(uvicorn.Server):
        """Reports that it is ready once it listens. FastAPI's own hooks for the start run before that."""

        async def startup(self, sockets: Any = None) -> None:
            await super().startup(sockets)
            ready()

    Server(uvicorn.Config(api, host=host, port=int(port), log_level="critical")).run()
