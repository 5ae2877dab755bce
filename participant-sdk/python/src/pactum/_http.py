"""Passes transactions along with HTTP calls."""

import asyncio
import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, MutableMapping
from functools import partial
from typing import Any

from . import _exit
from ._context import Context, active
from ._failure import Failure
from ._spelling import ABORTED_HEADER, CONTEXT_HEADER, ENLISTED_HEADER
from ._threads import complete
from ._turn import current_runner

Scope = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]

#: The arguments of `Context.record`.
_RECORDED = (ENLISTED_HEADER, ABORTED_HEADER)


def carry[C](client: C) -> C:
    """Makes a client carry the current transaction with each call, and returns it.

    ``client`` is a ``requests.Session``, an ``httpx.Client`` or an ``httpx.AsyncClient``. The services that it calls
    need one of the middlewares. Do not use it for services that are not yours: they could add work to the transaction.
    """
    if hasattr(client, "event_hooks"):
        _carry_httpx(client)
    elif hasattr(client, "get_adapter"):
        find = client.get_adapter
        setattr(client, "get_adapter", lambda url: _Adapter(find(url)))  # noqa: B010
    else:
        raise TypeError(f"{client!r} is no client of requests or httpx")
    return client


class _Adapter:
    """An adapter of requests. It sees each call, redirected ones too."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    def send(self, request: Any, **options: Any) -> Any:
        context = active.get()
        if context is None:
            return self._inner.send(request, **options)
        request.headers[CONTEXT_HEADER] = complete(context._header(current_runner(), in_loop=False))
        response = self._inner.send(request, **options)
        context.record(*([response.headers[name]] if name in response.headers else [] for name in _RECORDED))
        return response

    def close(self) -> None:
        self._inner.close()


def _carry_httpx(client: Any) -> None:
    async def before_async(request: Any) -> None:
        context = active.get()
        if context is not None:
            request.headers[CONTEXT_HEADER] = await context._header(current_runner(), in_loop=is_async)
            request.extensions = {**request.extensions, "pactum": context}

    def after(response: Any) -> None:
        context = response.request.extensions.get("pactum")
        if context is not None:
            context.record(*map(response.headers.get_list, _RECORDED))

    def before(request: Any) -> None:
        complete(before_async(request))

    async def after_async(response: Any) -> None:
        after(response)

    is_async = inspect.iscoroutinefunction(client.send)
    hooks = client.event_hooks
    hooks["request"].append(before_async if is_async else before)
    # First, because another hook may raise.
    hooks["response"].insert(0, after_async if is_async else after)
    client.event_hooks = hooks


class AsgiMiddleware:
    """For FastAPI, Starlette and other ASGI applications: ``app.add_middleware(pactum.AsgiMiddleware)``.

    Handlers run in the transaction of their caller, and :func:`pactum.current` returns it. The work must be done before
    the response starts. If the request raises or gets a status of 500 or more, its work makes the transaction abort.
    """

    def __init__(self, app: Callable[[Scope, Receive, Send], Awaitable[None]]) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            receive = partial(_lifespan_event, receive)
        headers = scope.get("headers", []) if scope["type"] == "http" else []
        values = [value.decode("latin-1") for name, value in headers if name == CONTEXT_HEADER.encode()]
        if not values:
            return await self._app(scope, receive, send)
        try:
            context = Context.parse(",".join(values))
        except ValueError as error:
            return await _plain(400, str(error), send)
        response, token = _Response(context, send), active.set(context)
        try:
            with _exit.request():
                await self._app(scope, receive, response.send)
        except BaseException as error:
            context._request_failed(Failure.of("the request", error))
            if isinstance(error, Exception):
                await response.fail()
            raise
        finally:
            active.reset(token)
        if context._joined:
            # It runs in a task of its own. If it fails after the response, that could not abort the transaction.
            context._request_failed(Failure("the request ended before a block that had joined its transaction"))
        await response.flush()


async def _lifespan_event(receive: Receive) -> MutableMapping[str, Any]:
    """Holds the shutdown back until the branches have ended. They need the event loop, and uvicorn skips atexit."""
    event = await receive()
    if event["type"] == "lifespan.shutdown":
        await asyncio.to_thread(_exit.finish)
    return event


async def _plain(status: int, text: str, send: Send) -> None:
    headers = [(b"content-type", b"text/plain; charset=utf-8")]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": text.encode()})


def _note_status(context: Context, status: int) -> None:
    """Frameworks turn a handler's exception into such a status."""
    if status >= 500:
        context._request_failed(Failure(f"the request failed with status {status}"))


class _Response:
    """An ASGI response. It is not completed while a block is open, because its caller would commit too early.

    A dependency of FastAPI ends its blocks after the response. The caller may have all that it waits for with the
    headers (status 204), or with the last bytes of the body. So a message is held back until more bytes follow it.
    """

    def __init__(self, context: Context, send: Send) -> None:
        self._context, self._send = context, send
        self._held: list[MutableMapping[str, Any]] = []
        self._started = False

    async def send(self, message: MutableMapping[str, Any]) -> None:
        if message["type"] == "http.response.start":
            _note_status(self._context, message["status"])
            self._context._tasks.note_owner()
            self._context._answered = True
        if message.get("body") and any(held.get("body") for held in self._held):
            await self.flush()
        self._held.append(message)
        if not ((self._context._open or self._context._joined) and self._context._answered):
            await self.flush()

    async def flush(self) -> None:
        while self._held:
            message = self._held.pop(0)
            if message["type"] == "http.response.start":
                self._started = True
                added = [(name.encode(), value.encode()) for name, value in self._context.response_headers()]
                message = {**message, "headers": [*message.get("headers", []), *added]}
            elif self._started and not message.get("more_body"):
                # What fails from now on, such as a background task, is no part of the request.
                self._context._ended = True
            await self._send(message)

    async def fail(self) -> None:
        """The server would answer without the header, and the caller would not learn of the branches."""
        if not self._started and not any(held.get("status", 0) >= 400 for held in self._held):
            self._held.clear()
            await _plain(500, "Internal Server Error", self.send)
        await self.flush()


class WsgiMiddleware:
    """For Flask and other WSGI applications: ``app.wsgi_app = pactum.WsgiMiddleware(app.wsgi_app)``.

    Handlers run in the transaction of their caller, and :func:`pactum.current` returns it. The work must be done before
    the response starts. If the request raises or gets a status of 500 or more, its work makes the transaction abort.
    """

    def __init__(self, app: Callable[..., Iterable[bytes]]) -> None:
        self._app = app

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        value = environ.get("HTTP_PACTUM_CONTEXT")
        if value is None:
            return self._app(environ, start_response)
        try:
            context = Context.parse(value)
        except ValueError as error:
            start_response("400 Bad Request", [("Content-Type", "text/plain; charset=utf-8")])
            return [str(error).encode()]

        def start(status: str, headers: list[tuple[str, str]], *rest: Any) -> Any:
            _note_status(context, int(status[:3]))
            return start_response(status, [*headers, *context.response_headers()], *rest)

        token = active.set(context)
        try:
            with _exit.request():
                body = self._app(environ, start)
        except BaseException as error:
            context._request_failed(Failure.of("the request", error))
            if isinstance(error, Exception):
                # The server would answer without the header, and the caller would not learn of the branches.
                text = b"Internal Server Error"
                headers = [("Content-Type", "text/plain; charset=utf-8"), ("Content-Length", str(len(text)))]
                start("500 Internal Server Error", headers, sys.exc_info())(text)
            raise
        finally:
            active.reset(token)
        return body if isinstance(body, list | tuple) else _Body(context, body)


class _Body:
    """A body of a WSGI response that can fail while it is sent."""

    def __init__(self, context: Context, body: Iterable[bytes]) -> None:
        self._context, self._body = context, body

    def __iter__(self) -> Iterator[bytes]:
        try:
            for part in self._body:  # noqa: UP028 (`yield from` would close the body a second time)
                yield part
        except Exception as error:
            self._context._request_failed(Failure.of("the request", error))
            raise

    def close(self) -> None:
        if hasattr(self._body, "close"):
            self._body.close()
