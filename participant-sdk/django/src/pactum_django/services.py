"""Passes the transaction on to another service."""

import inspect
from collections.abc import Callable
from typing import Any

from django.db.transaction import TransactionManagementError

from .backend import current
from .errors import Aborted, AbortedByService
from .waiting import program

CONTEXT, ENLISTED = "pactum-context", "pactum-enlisted"
#: Why the transaction must abort, and the value of `ENLISTED` that makes every caller abort.
ABORTED = "pactum-aborted"
MUST_ABORT = "too-many"
#: In both directions: the databases whose transactions the other side may have seen.
USED = "pactum-used"


def call[R](send: Callable[..., R], /, *args: Any, **kwargs: Any) -> R:
    """Sends a request whose work joins this transaction: `call(requests.post, url, json=order)`.

    `send` is a function or method of requests or httpx, and gets the other arguments.
    """
    if inspect.iscoroutinefunction(send):
        raise TypeError("Django's transactions are synchronous. Use a synchronous client.")
    if not (shared := current()):
        raise TransactionManagementError("pactum_django.call needs pactum_django.atomic or the middleware.")
    branches = shared.branches
    branches.check()
    branches.join_all()
    if branches.is_test:
        return send(*args, **kwargs)
    kwargs["headers"] = {**dict(kwargs.get("headers") or {}), CONTEXT: branches.context}
    kwargs["headers"][USED] = program.for_service()
    context = str(branches.context)
    try:
        result = send(*args, **kwargs)
    except BaseException:
        # The service may have taken a lock before the call failed.
        program.hear_of_service(None, context)
        raise
    with branches.or_abort():
        response: Any = result
        for each in (*response.history, response):
            program.hear_of_service(each.headers.get(USED), context)
            if ABORTED in each.headers:
                raise AbortedByService(each.headers[ABORTED])
        enlisted = [each.headers[ENLISTED] for each in (*response.history, response) if each.headers.get(ENLISTED)]
        if not enlisted and response.status_code < 400:
            raise Aborted(f"The response has no header {ENLISTED}: the service has rolled back, or committed alone.")
        if not {"'", "\\"}.isdisjoint("".join(enlisted)):
            raise Aborted(f"The response has an invalid header {ENLISTED}.")
        branches.remote += enlisted
        for level in shared.levels:
            level.has_called_service |= bool(enlisted)
    return result
