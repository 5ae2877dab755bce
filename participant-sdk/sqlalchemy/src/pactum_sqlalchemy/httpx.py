"""HTTPX transports that pass a transaction to the called service: that of the request's session, or the current one."""

import httpx

from .calls import Call
from .errors import Refused
from .sessions import blocking_session, shared_transaction
from .transactions import current


def begin_call(request: httpx.Request) -> Call:
    if (session := request.extensions.get("session")) is not None:
        return Call(shared_transaction(blocking_session(session)))
    if not current.get() and "session" not in request.extensions:
        raise Refused('the service would commit alone: pass extensions={"session": session}, or None as the session')
    return Call(current.get())


async def begin_async_call(request: httpx.Request) -> Call:
    session, transaction = request.extensions.get("session"), current.get()
    if run_sync := getattr(session, "run_sync", None):
        call: Call = await run_sync(lambda _: begin_call(request))
        return call
    return await transaction.databases.offload(begin_call, request) if transaction else begin_call(request)


def with_headers(request: httpx.Request, call: Call) -> httpx.Request:
    """Returns a copy of the request with Pactum's headers. The original may be sent again in another transaction."""
    if not call.headers:
        return request
    headers = httpx.Headers(call.headers)
    headers.update(request.headers)
    headers["pactum-context"] = call.headers["pactum-context"]
    return httpx.Request(
        request.method, request.url, headers=headers, stream=request.stream, extensions=request.extensions
    )


class Transport(httpx.BaseTransport):
    def __init__(self, inner: httpx.BaseTransport | None = None) -> None:
        self.inner = inner or httpx.HTTPTransport()

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        with begin_call(request) as call:
            response = self.inner.handle_request(with_headers(request, call))
            try:
                call.accept(response.status_code, response.headers)
            except Exception:
                response.close()
                raise
        return response

    def close(self) -> None:
        self.inner.close()


class AsyncTransport(httpx.AsyncBaseTransport):
    def __init__(self, inner: httpx.AsyncBaseTransport | None = None) -> None:
        self.inner = inner or httpx.AsyncHTTPTransport()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        with await begin_async_call(request) as call:
            response = await self.inner.handle_async_request(with_headers(request, call))
            try:
                call.accept(response.status_code, response.headers)
            except Exception:
                await response.aclose()
                raise
        return response

    async def aclose(self) -> None:
        await self.inner.aclose()
