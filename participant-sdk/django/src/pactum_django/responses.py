"""How the response to a request with an `Idempotency-Key` is stored and replayed."""

import base64
import json
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from io import BytesIO
from typing import Any

from asgiref.sync import sync_to_async
from django.db.models import QuerySet
from django.http import HttpResponse, JsonResponse
from django.utils.functional import Promise
from django.utils.module_loading import import_string

logger = logging.getLogger("pactum_django")

REUSED = 422, "The Idempotency-Key was used for another request."
BODY_MAX = 16 << 20
#: In a stored response: for which tenant it is. It is among the headers, since 0.2.0 fails on any other new field.
TENANT = "Pactum-Tenant"


def head_of(response: Any, tenant: str) -> dict[str, Any]:
    reason = {"reason": response.reason_phrase} if response._reason_phrase else {}
    return {"status": response.status_code, "headers": {**response.headers, TENANT: tenant}, **reason}


def record_of(head: dict[str, Any], body: bytes) -> str | None:
    return json.dumps({**head, "body": base64.b64encode(body).decode()}) if len(body) <= BODY_MAX else None


def record_of_data(head: dict[str, Any], request: Any, response: Any) -> str | None:
    """If Django REST framework will render the response as JSON, and reading its data uses nothing up."""

    def encode(value: object) -> object:
        if isinstance(value, Iterable) and not isinstance(value, QuerySet | Promise | set | bytes):
            raise TypeError
        return encoder.default(value.all() if isinstance(value, QuerySet) else value)

    with suppress(Exception):
        encoder = request.accepted_renderer.encoder_class()
        record = json.dumps({**head, "data": response.data, "content_type": response.content_type}, default=encode)
        if len(record) <= BODY_MAX and "reason" not in head:
            return record
    return None


def watch(response: Any, finish: Callable[[bytes], None]) -> None:
    """Gives the body of a streamed response to `finish`, when all of it has been sent."""
    chunks, body = response.streaming_content, BytesIO()

    def keep(chunk: bytes) -> bytes:
        body.write(chunk[: BODY_MAX + 1 - body.tell()])
        return chunk

    def stream() -> Iterator[bytes]:
        yield from map(keep, chunks)
        finish(body.getvalue())

    async def stream_async() -> AsyncIterator[bytes]:
        async for chunk in chunks:
            yield keep(chunk)
        await sync_to_async(finish)(body.getvalue())

    response.streaming_content = stream_async() if response.is_async else stream()


def refuse(status: int, detail: str, **more: object) -> JsonResponse:
    return JsonResponse({"detail": detail, **more}, status=status)


def replay(record: dict[str, Any], tenant: str) -> Any:
    # 0.2.0 has stored no tenant, and its clients still need their answers.
    if record["headers"].pop(TENANT, tenant) != tenant:
        logger.warning("An Idempotency-Key came again for another tenant. If it is the same, give @idempotent tenant=.")
        return refuse(*REUSED)
    record["headers"]["Idempotent-Replayed"] = "true"
    if "data" in record:
        return import_string("rest_framework.response.Response")(**record)
    return HttpResponse(base64.b64decode(record.pop("body")), **record)
