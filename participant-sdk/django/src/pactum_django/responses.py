"""How the response to a request with an `Idempotency-Key` is stored and replayed."""

import base64
import json
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from io import BytesIO
from typing import Any

from asgiref.sync import sync_to_async
from django.db.models import QuerySet
from django.http import HttpResponse, JsonResponse
from django.utils.functional import Promise
from django.utils.module_loading import import_string

REUSED = 422, "The Idempotency-Key was used for another request."
BODY_MAX = 16 << 20
OF_UNKNOWN_TENANT = 409, "A request with this Idempotency-Key has committed, but its tenant is not known."
#: Among the headers of a stored response: the hash of its tenant. Without the prefix, it may be the hash of a guess,
#: which proves nothing if it differs.
TENANT, STATED = "Pactum-Tenant", "of "


def head_of(response: Any, tenant: str | None) -> dict[str, Any]:
    stated = {TENANT: STATED + tenant} if tenant else {}
    reason = {"reason": response.reason_phrase} if response._reason_phrase else {}
    return {"status": response.status_code, "headers": {**response.headers, **stated}, **reason}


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


def is_of_another(record: dict[str, Any], tenant: str) -> bool:
    """Whether the response is known to be for another tenant."""
    stored = str(record["headers"].get(TENANT, ""))
    return stored.startswith(STATED) and stored != STATED + tenant


def replay(record: dict[str, Any], tenant: str | None) -> Any:
    """`tenant` is the hash of the request's tenant, or None if the site has no tenants."""
    stored = record["headers"].pop(TENANT, "")
    if tenant and stored.removeprefix(STATED) != tenant:
        return refuse(*OF_UNKNOWN_TENANT)
    record["headers"]["Idempotent-Replayed"] = "true"
    if "data" in record:
        return import_string("rest_framework.response.Response")(**record)
    return HttpResponse(base64.b64decode(record.pop("body")), **record)
