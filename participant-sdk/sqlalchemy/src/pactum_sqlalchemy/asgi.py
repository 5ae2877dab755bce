"""Middleware that lets a service join its caller's transaction, for FastAPI and other ASGI frameworks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .ending import prepare_service, roll_back_service
from .errors import logger
from .options import Isolation, Options
from .transactions import Transaction, inside

if TYPE_CHECKING:
    from .asyncio import AsyncPactum
    from .pactum import Pactum

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]


@dataclass
class JoinMiddleware:
    """Runs a request in its caller's transaction, if it has `pactum-context` and its path begins with `prefix`."""

    app: Callable[[Message, Receive, Send], Awaitable[None]]
    pactum: Pactum | AsyncPactum
    prefix: str
    isolation: Isolation | None = None

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        headers = dict(scope["headers"]) if scope["type"] == "http" else {}
        if b"pactum-context" not in headers:
            return await self.app(scope, receive, send)

        # Refuse routes outside the prefix. Their work would commit by itself, although the caller expects it to be part
        # of its transaction.
        if not scope["path"].removeprefix(scope.get("root_path", "").rstrip("/")).startswith(self.prefix):
            return await respond(send, 400, "this route does not join transactions", {})
        if not (context := headers[b"pactum-context"].decode("latin-1")):
            return await respond(send, 400, "the header pactum-context is empty", {})

        options = Options(isolation=self.isolation, traceparent=headers.get(b"traceparent", b"").decode("latin-1"))
        await self._join(Transaction(self.pactum.databases, options, context), scope, receive, send)

    async def _join(self, transaction: Transaction, scope: Message, receive: Receive, send: Send) -> None:
        offload = transaction.databases.offload
        has_responded = False

        # Call the ASGI server with the current transaction unset, so that the connection's next request cannot inherit
        # the transaction.
        async def receive_outside() -> Message:
            with inside(None):
                return await receive()

        async def end_and_send(message: Message) -> None:
            nonlocal has_responded
            if message["type"] == "http.response.start":
                with inside(transaction):
                    reply = await offload(
                        prepare_service if message["status"] < 400 else roll_back_service, transaction
                    )
                message = {**message, "headers": [*message.get("headers", ()), *encoded(reply)]}
                has_responded = True
            with inside(None):
                await send(message)

        try:
            with inside(transaction):
                await self.app(scope, receive_outside, end_and_send)
        except Exception:
            if has_responded or not (reply := await offload(roll_back_service, transaction)):
                raise
            # Send the error response here, because the framework's own error page would lack the headers that tell the
            # caller to abort.
            logger.info("the caller's transaction has aborted", exc_info=True)
            await respond(send, 500, "the transaction has aborted", reply)
        finally:
            if not has_responded:
                await offload(roll_back_service, transaction)


def encoded(headers: dict[str, str]) -> list[tuple[bytes, bytes]]:
    return [(name.encode(), value.encode("ascii", "replace")) for name, value in headers.items()]


async def respond(send: Send, status: int, text: str, headers: dict[str, str]) -> None:
    headers = headers | {"content-type": "text/plain", "content-length": str(len(text))}
    await send({"type": "http.response.start", "status": status, "headers": encoded(headers)})
    await send({"type": "http.response.body", "body": text.encode()})
