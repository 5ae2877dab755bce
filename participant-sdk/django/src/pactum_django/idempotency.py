"""The header `Idempotency-Key`. The rules are in two SQL functions: see docs/guides/idempotency.md.

A view must not notice the key. So its request is rewound after the digest, and a lazy response is stored only when
Django produces it.
"""

import inspect
import json
import logging
import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial, wraps
from typing import Any
from uuid import UUID, uuid4

from django.core.exceptions import ImproperlyConfigured, PermissionDenied
from django.db import DEFAULT_DB_ALIAS, DatabaseError, DataError, Error, connections, transaction
from django.db.models.signals import post_migrate
from django.dispatch import receiver
from django.http import HttpResponseBase

from . import gateway, tenants
from .blocks import around_view, atomic
from .digests import bookmark, digests_of, hash_of
from .errors import sqlstate
from .responses import REUSED, head_of, is_of_another, record_of, record_of_data, refuse, replay, watch
from .testing import IS_FOR_TESTS

logger = logging.getLogger("pactum_django")

View = Callable[..., Any]

RUNS = 409, "A request with this Idempotency-Key still runs. Send it again later."
UNSTORED = 409, "The request with this Idempotency-Key has committed, but its response is not stored."
REFUSALS = {"23505": REUSED, "55P03": RUNS, "57014": RUNS, "40001": RUNS}
#: The pauses before a repetition looks again for a response that is about to be stored, in seconds.
PAUSES = 0.01, 0.04, 0.15, 0.8
#: What quoting or repeating an empty header can add to it.
PADDING = "\"'\\, \t"
CLAIM = "SELECT pactum_participant.claim_key(%s::text, %s, %s, %s) FROM set_config('pactum.result_follows', 'on', true)"
STORE = "SELECT pactum_participant.store_result(%s::text, %s, %s)"
LOOK = "SELECT max(result) FROM pactum_participant.inbox WHERE (consumer, id) = (%s, %s) AND expires_at >= now()"
#: No transaction lasts longer than an hour.
KEEP = """UPDATE pactum_participant.inbox
SET expires_at = greatest(expires_at, now() + coalesce(%s::interval, '24 hours') + '1 hour')
WHERE (consumer, id) = (%s, %s)"""
COMPLETE = "UPDATE pactum_participant.inbox SET result = %s WHERE (consumer, id, result) = (%s, %s, %s)"


class _TooLate(BaseException):
    """Has a statement of the view that must come before all queries, and so before the claim."""


def _report_too_late(execute: Callable[..., Any], sql: Any, values: Any, *more: Any) -> Any:
    try:
        return execute(sql, values, *more)
    except DatabaseError as error:
        if sqlstate(error) == "25001":
            raise _TooLate(sql, values) from error
        raise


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
    Each tenant has its own keys. `tenant` returns that of a request, in the place of the setting PACTUM_TENANT.
    """
    if view is None:
        return partial(idempotent, scope=scope, tenant=tenant, keep=keep, using=using)
    if inspect.iscoroutinefunction(view):
        raise TypeError("An async view would run after the transaction. Decorate a plain function.")
    if not tenant:
        tenants.check_is_stated()
    expiry = None if keep is None else timedelta(seconds=keep)

    def run(sql: str, values: Any = None) -> Any:
        with connections[using].cursor() as cursor:
            cursor.execute(sql, values)
            return cursor.fetchone()[0] if cursor.description else None

    def scope_for(owner: object, keys: list[str], for_tenant: str) -> object:
        """A key has its plain scope, unless another tenant has taken it there."""
        for key in keys:
            stored = run(LOOK, [f"request:{owner}", key])
            if stored and is_of_another(json.loads(stored), for_tenant):
                # That row leads repetitions to this tenant's own, so it must not expire first.
                run(KEEP, [expiry, f"request:{owner}", key])
                return f"tenant {hash_of([for_tenant, str(owner)])}"
        return owner

    def store(owner: object, keys: list[str], request: Any, response: Any, for_tenant: str | None) -> None:
        def complete(final: str | None) -> None:
            try:
                for key in keys if final else ():
                    run(COMPLETE, [final, f"request:{owner}", key, record])
            except Error:
                logger.exception("The response for an Idempotency-Key was not stored.")

        head, record = head_of(response, for_tenant), None
        if response.streaming:
            watch(response, lambda body: complete(record_of(head, body)))
        elif getattr(response, "is_rendered", True):
            record = record_of(head, response.content)
        elif not (record := record_of_data(head, request, response)):
            response.add_post_render_callback(
                lambda final: complete(record_of(head_of(final, for_tenant), final.content))
            )
        if not record:
            # If this run aborts, its id keeps it from completing the record of the next one.
            notice = refuse(*UNSTORED, run=uuid4())
            record = record_of(head_of(notice, for_tenant), notice.content)
        for key in keys:
            run(STORE, [owner, key, record])

    def attempt(request: Any, keys: list[str], digest: str, work: View) -> tuple[Any, str]:
        """Returns the response, and why another attempt may get a better one."""
        owner: object = scope(request)
        if not isinstance(owner, str | int | UUID):
            raise TypeError(f"The scope of a key must be a text, a number or a UUID, not {type(owner).__name__}.")
        find = tenant or tenants.finder()
        for_tenant = hash_of({"given": tenants.identity(find(request))}) if find else None
        try:
            owner = scope_for(owner, keys, for_tenant) if for_tenant else owner
            stored = next(filter(None, (run(CLAIM, [owner, key, digest, expiry]) for key in keys)), None)
        except DatabaseError as error:
            transaction.set_rollback(True, using)
            if isinstance(error, DataError):
                return refuse(400, str(error).splitlines()[0]), ""
            if refusal := REFUSALS.get(sqlstate(error)):
                return refuse(*refusal), sqlstate(error)
            if sqlstate(error) in ("3F000", "42883", "42P01"):
                raise ImproperlyConfigured(f"Run `pactum outbox install --keys` on database {using!r}.") from error
            raise
        if stored:
            transaction.set_rollback(True, using)
            record = json.loads(stored)
            reason = "unstored" if record["status"] == UNSTORED[0] else ""
            if for_tenant and is_of_another(record, for_tenant):
                reason = "taken"
            return replay(record, for_tenant), reason
        response = work()
        if not transaction.get_rollback(using):
            store(owner, keys, request, response, for_tenant)
        return response, ""

    def once(request: Any, keys: list[str], work: View) -> Any:
        rewind = bookmark(request)
        digests = digests_of(request, rewind)
        pauses = iter(PAUSES)
        level, has_looked_again = None, False
        watched = connections[using].execute_wrapper(_report_too_late)(work)  # type: ignore[operator]
        while True:
            rewind()
            try:
                with around_view(using):
                    if level:
                        run(f"SET TRANSACTION ISOLATION LEVEL {level}")
                    response, reason = attempt(request, keys, digests[0], watched if level is None else work)
            except _TooLate as statement:
                # The server says which level the view wants. If that is set first, its statement changes nothing.
                level = ""
                with suppress(DatabaseError), atomic(using):
                    run(*statement.args)
                    level = run("SHOW transaction_isolation")
                    transaction.set_rollback(True, using)
                continue
            if reason in ("23505", "taken") and not has_looked_again:
                # Another tenant may have taken the key while this request waited for it.
                has_looked_again = True
            elif reason == "23505" and digests[1:]:
                del digests[0]
            elif reason in ("40001", "unstored") and (pause := next(pauses, None)):
                time.sleep(pause)
            else:
                return response

    @wraps(view)
    def decorated(request: Any, *args: Any, **kwargs: Any) -> Any:
        # A view of Django REST framework has headers too: those of its response.
        if not hasattr(request, "META"):
            raise TypeError("The first argument is no request. On a method, write @method_decorator(idempotent).")

        def work() -> HttpResponseBase:
            if not isinstance(response := view(request, *args, **kwargs), HttpResponseBase):
                raise TypeError("A view with @idempotent must return a response, such as a JsonResponse.")
            if response.status_code >= 400:
                transaction.set_rollback(True, using)
            return response

        header, database = request.headers.get("Idempotency-Key"), connections[using]
        is_safe = request.method in ("GET", "HEAD", "OPTIONS", "TRACE")
        gateway.refuse_mysql(database, "Idempotency keys")
        has_no_keys = database.vendor == "sqlite" and IS_FOR_TESTS in database.settings_dict
        if header is None or is_safe or has_no_keys or "pactum.key" in request.META:
            with around_view(using):
                return work()
        # Quotes are no part of a key. For 0.2.0 they are, so a quoted key is claimed under both names.
        quoted = re.fullmatch('"(.+)"', header)
        keys = [header, re.sub(r'\\(["\\])', r"\1", quoted[1])] if quoted else [header]
        if not header.strip(PADDING):
            keys = [""]  # The database refuses an empty key.
        # If this view calls another one with the decorator, the key covers both.
        request.META["pactum.key"] = header
        try:
            return once(request, keys, work)
        finally:
            del request.META["pactum.key"]

    return decorated
