"""The Python web service that runs the random transactions of the serializability tests.

It uses the SDK either with threads and the WSGI middleware, or with asyncio and the ASGI middleware.
"""

import asyncio
import json
import logging
import os
import threading
from collections.abc import Coroutine
from typing import Any

from psycopg_pool import AsyncConnectionPool, ConnectionPool
from traffic.shops.workers import WORKERS, serve

import pactum

from .interpreter import Interpreter, without_loop

DATABASES = json.loads(os.environ["DATABASES"])
IS_ASYNC = DATABASES[0][1] == "asyncio"


async def answer(path: str, header: str, body: bytes) -> tuple[int, list[tuple[str, str]], bytes]:
    """Runs the instructions in a request's body. Returns the status, the headers and the body of the response."""
    work, given = json.loads(body), None if uses_middleware(path) else pactum.Context.parse(header)
    try:
        values = await (interpreter.atomic(**work) if path == "/atomic" else interpreter.run(given, **work))
        status, text = 200, json.dumps(values)
    except Exception as error:
        logging.exception("a program has failed")
        status, text = 500, str(error)
    return status, given.response_headers() if given else [], text.encode()


def uses_middleware(path: str) -> bool:
    return path != "/by_hand"


def parts(request: Any) -> tuple[str, str, bytes]:
    body = request["wsgi.input"].read(int(request["CONTENT_LENGTH"]))
    return request["PATH_INFO"], request.get("HTTP_PACTUM_CONTEXT", ""), body


def with_threads(request: Any, start_response: Any) -> Any:
    def application(request: Any, start_response: Any) -> list[bytes]:
        status, headers, body = without_loop(answer(*parts(request)))
        start_response(f"{status} Done", headers)
        return [body]

    chosen = pactum.WsgiMiddleware(application) if uses_middleware(request["PATH_INFO"]) else application
    return chosen(request, start_response)


def with_asyncio(request: Any, start_response: Any) -> list[bytes]:
    """Converts a WSGI request to an ASGI call and runs that on the event loop, to test the SDK's ASGI middleware."""
    path, header, work = parts(request)

    async def application(_scope: Any, _receive: Any, send: Any) -> None:
        status, headers, body = await answer(path, header, work)
        encoded = [(name.encode(), value.encode()) for name, value in headers]
        await send({"type": "http.response.start", "status": status, "headers": encoded})
        await send({"type": "http.response.body", "body": body})

    chosen: Any = pactum.AsgiMiddleware(application) if uses_middleware(path) else application
    scope = {"type": "http", "path": path, "headers": [(b"pactum-context", header.encode())] if header else []}
    sent: asyncio.Queue[Any] = asyncio.Queue()
    in_loop(chosen(scope, None, sent.put))

    head = sent.get_nowait()
    start_response(f"{head['status']} Done", [(name.decode(), value.decode()) for name, value in head["headers"]])
    return [sent.get_nowait()["body"]]


def in_loop(work: Coroutine[Any, Any, Any]) -> Any:
    return asyncio.run_coroutine_threadsafe(work, loop).result()


async def open_pool(url: str) -> Any:
    if not IS_ASYNC:
        return ConnectionPool(url, max_size=WORKERS, open=True)

    pool = AsyncConnectionPool(url, max_size=WORKERS, open=False)
    await pool.open()
    return pool


logging.basicConfig(format="%(asctime)s %(name)s %(message)s")
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()

databases = {name: pactum.Postgres(name, url, pool=in_loop(open_pool(url))) for name, _, url in DATABASES}
interpreter = Interpreter(databases, IS_ASYNC)
with pactum.connect(os.environ["COORDINATOR"], databases=[*databases.values()]):
    serve(with_asyncio if IS_ASYNC else with_threads)
