"""HTTPX transports that pass the current transaction to the called service. Without one, they change nothing."""

import httpx

from .calls import Call
from .transactions import current


def with_headers(request: httpx.Request, call: Call) -> httpx.Request:
    """Returns a copy of the request with Pactum's headers. The original may be sent again in another transaction."""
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
        transaction = current.get()
        if transaction is None:
            return self.inner.handle_request(request)

        with Call(transaction) as call:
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
        transaction = current.get()
        if transaction is None:
            return await self.inner.handle_async_request(request)

        with await transaction.databases.offload(Call, transaction) as call:
            response = await self.inner.handle_async_request(with_headers(request, call))
            try:
                call.accept(response.status_code, response.headers)
            except Exception:
                await response.aclose()
                raise
        return response

    async def aclose(self) -> None:
        await self.inner.aclose()
