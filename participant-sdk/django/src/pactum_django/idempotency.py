"""The header `Idempotency-Key`. The rules are in two SQL functions: see docs/idempotency.md."""

import base64
import hashlib
import inspect
import json
import logging
from collections.abc import Callable
from datetime import timedelta
from functools import partial, wraps
from typing import Any
from uuid import UUID

from django.core.exceptions import ImproperlyConfigured, PermissionDenied
from django.core.files import File
from django.db import DEFAULT_DB_ALIAS, DatabaseError, DataError, connections, transaction
from django.db.models import Model
from django.db.models.signals import post_migrate
from django.dispatch import receiver
from django.http import HttpResponse, HttpResponseBase, JsonResponse
from django.utils.module_loading import import_string

from . import tenants
from .backend import IS_FOR_TESTS
from .blocks import atomic
from .errors import sqlstate

logger = logging.getLogger("pactum_django")

View = Callable[..., Any]

REUSED = 422, "The Idempotency-Key was used for another request."
REFUSALS = {
    "23505": REUSED,
    "55P03": (409, "A request with this Idempotency-Key still runs. Send it again later."),
}
FORMS = "multipart/form-data", "application/x-www-form-urlencoded"
#: In a stored response: for which tenant it is. It is among the headers, since 0.2.0 fails on any other new field.
TENANT = "Pactum-Tenant"


def user_of(request: Any) -> str:
    user = getattr(request, "user", None)
    if not (user and user.is_authenticated and user.pk is not None):
        raise PermissionDenied("An Idempotency-Key needs a user who is logged in.")
    # Only Django REST framework is known to have put the token's user there.
    if not hasattr(request, "accepted_renderer") and (hasattr(request, "auth") or "Authorization" in request.headers):
        raise PermissionDenied("With a token, @idempotent needs scope=, and belongs below the token's check.")
    return f"user {user.pk}"


@receiver(post_migrate)
def forget_keys_of_test(using: str, **_: Any) -> None:
    """A TransactionTestCase empties only the tables of models, and then sends this signal."""
    database = connections[using]
    if IS_FOR_TESTS in database.settings_dict and database.vendor == "postgresql":
        with database.cursor() as cursor:
            cursor.execute("SELECT to_regproc('pactum_participant.claim_key')")
            if cursor.fetchone()[0]:
                cursor.execute("DELETE FROM pactum_participant.inbox WHERE digest IS NOT NULL")


def idempotent(
    view: View | None = None,
    /,
    *,
    scope: Callable[[Any], object] = user_of,
    tenant: Callable[[Any], object] | None = None,
    keep: float | None = None,
    using: str = DEFAULT_DB_ALIAS,
) -> Any:
    """Runs a view in `atomic()`, and once for each `Idempotency-Key`. A repetition gets the first response.

    `scope` says whose key it is. It is kept for `keep` seconds, by default a day, in the database `using`.
    Another tenant never gets the response. `tenant` names that of a request, in the place of Pactum's search for it.
    """
    if view is None:
        return partial(idempotent, scope=scope, tenant=tenant, keep=keep, using=using)
    if inspect.iscoroutinefunction(view):
        raise TypeError("An async view would run after the transaction. Decorate a plain function.")
    expiry = None if keep is None else timedelta(seconds=keep)

    def run(sql: str, *values: object) -> Any:
        with connections[using].cursor() as cursor:
            cursor.execute(f"SELECT pactum_participant.{sql}", values)  # type: ignore[arg-type, unused-ignore]
            return cursor.fetchone()[0]

    def signs_of(request: Any) -> tenants.Signs:
        if tenant:
            return {"given": tenants.identity(tenant(request))}
        signs = tenants.signs(request, using)
        # Each tenant may have a user with this number, wherever its table is.
        if scope is user_of and isinstance(request.user, Model) and not request.user._state.adding:
            signs["joined"] = getattr(request.user, "date_joined", None)
        return signs

    def once(request: Any, key: str, work: Callable[[], Any]) -> Any:
        owner, digest = scope(request), _digest(request)
        if not isinstance(owner, str | int | UUID):
            raise TypeError(f"The scope of a key must be a text, a number or a UUID, not {type(owner).__name__}.")
        try:
            stored = run("claim_key(%s::text, %s, %s, %s)", owner, key, digest, expiry)
        except DatabaseError as error:
            if isinstance(error, DataError):
                return _refuse(400, str(error).splitlines()[0])
            if refusal := REFUSALS.get(sqlstate(error)):
                return _refuse(*refusal)
            if sqlstate(error) in ("3F000", "42883"):
                raise ImproperlyConfigured(f"Run `pactum outbox install --keys` on database {using!r}.") from error
            raise
        for_tenant = _hash(signs_of(request))
        if stored is not None:
            return _replay(json.loads(stored), for_tenant)
        if (response := work()).status_code < 400 and not transaction.get_rollback(using):
            run("store_result(%s::text, %s, %s)", owner, key, _record(response, for_tenant))
        return response

    @wraps(view)
    def decorated(request: Any, *args: Any, **kwargs: Any) -> Any:
        # A view of Django REST framework has headers too: those of its response.
        if not hasattr(request, "META"):
            raise TypeError("The first argument is no request. On a method, write @method_decorator(idempotent).")

        def work() -> HttpResponseBase:
            if not isinstance(response := view(request, *args, **kwargs), HttpResponseBase):
                raise TypeError("A view with @idempotent must return a response, such as a JsonResponse.")
            return response

        key, database = request.headers.get("Idempotency-Key"), connections[using]
        if database.vendor == "sqlite" and IS_FOR_TESTS in database.settings_dict:
            key = None
        with atomic(using):
            response = work() if key is None else once(request, key, work)
            if response.status_code >= 400:
                transaction.set_rollback(True, using)
        return response

    return decorated


def _digest(request: Any) -> str:
    """A form counts by its fields, since its boundary and its CSRF token may differ each time."""
    if hasattr(request, "accepted_renderer"):
        parts = [request.data]
    elif request.method == "POST" and request.content_type in FORMS:
        parts = [request.POST, request.FILES]
    else:
        parts = [request.body]
    parts = [dict(each.lists(), csrfmiddlewaretoken=None) if hasattr(each, "lists") else each for each in parts]
    return _hash([request.method, request.get_host(), request.get_full_path(), parts])


def _hash(value: object) -> str:
    text = json.dumps(value, sort_keys=True, default=_content)
    return hashlib.sha256(text.encode()).hexdigest()


def _content(value: object) -> str:
    if not isinstance(value, File):
        return value.hex() if isinstance(value, bytes) else str(value)
    digest = hashlib.sha256()
    for chunk in value.chunks():
        digest.update(chunk)
    value.seek(0)
    return f"{digest.hexdigest()} {value.name}"


def _record(response: Any, tenant: str) -> str:
    mark = {TENANT: tenant}
    head = {"status": response.status_code, "headers": {**response.headers, **mark}}
    if response.streaming:
        raise TypeError("A streamed response cannot be stored for an Idempotency-Key.")
    # Django REST framework chooses the format only after the view.
    if hasattr(response, "data") and hasattr(response, "render") and not hasattr(response, "accepted_renderer"):
        encoder = import_string("rest_framework.utils.encoders.JSONEncoder")
        return json.dumps({**head, "data": response.data}, cls=encoder)
    if hasattr(response, "render"):
        response = response.render()
    body = base64.b64encode(response.content).decode()
    return json.dumps({**head, "headers": {**response.headers, **mark}, "body": body})


def _refuse(status: int, detail: str) -> JsonResponse:
    return JsonResponse({"detail": detail}, status=status)


def _replay(record: dict[str, Any], tenant: str) -> Any:
    # 0.2.0 has stored no tenant, and its clients still need their answers.
    if record["headers"].pop(TENANT, tenant) != tenant:
        logger.warning("An Idempotency-Key came again for another tenant. If it is the same, give @idempotent tenant=.")
        return _refuse(*REUSED)
    record["headers"]["Idempotent-Replayed"] = "true"
    if "data" in record:
        return import_string("rest_framework.response.Response")(**record)
    return HttpResponse(base64.b64decode(record.pop("body")), **record)
