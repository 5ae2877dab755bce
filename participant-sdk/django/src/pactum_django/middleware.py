"""`ATOMIC_REQUESTS` for all databases together."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from django.conf import settings
from django.core.exceptions import BadRequest, ImproperlyConfigured, PermissionDenied
from django.db import DEFAULT_DB_ALIAS
from django.http import HttpRequest, HttpResponseBase
from django.utils.module_loading import import_string

from . import origin
from .blocks import block, member
from .errors import AbortedByService, is_conflict, sqlstate
from .gateway import CONTEXT_TEXT, SPLIT
from .services import ABORTED, CONTEXT, ENLISTED, MUST_ABORT, USED
from .shared import SharedTransaction
from .waiting import program

#: The attribute of a request that has its `View`.
VIEW = "_pactum_view"


def trusted_caller() -> Callable[[HttpRequest], object]:
    given = getattr(settings, "PACTUM_TRUSTED_CALLER", None) or (lambda _: False)
    try:
        function: Callable[[HttpRequest], object] = import_string(given) if isinstance(given, str) else given
    except ImportError as error:
        raise ImproperlyConfigured(f"PACTUM_TRUSTED_CALLER cannot be imported: {error}") from error
    if not callable(function):
        raise ImproperlyConfigured("PACTUM_TRUSTED_CALLER must be a function of the request, or its dotted path.")
    return function


def check_order() -> bool:
    """Returns whether the middleware is in use."""
    is_after_ours = False
    for path in settings.MIDDLEWARE:
        middleware = import_string(path)
        if is_after_ours and hasattr(middleware, "process_exception"):
            raise ImproperlyConfigured(
                f"Put pactum_django.AtomicRequests after {path}, which could hide a view's error."
            )
        is_after_ours |= isinstance(middleware, type) and issubclass(middleware, AtomicRequests)
    return is_after_ours


class View:
    """The transaction around one call of a view."""

    def __init__(self) -> None:
        self.stack = ExitStack()
        self.shared: SharedTransaction | None = None
        self.enlisted = ""
        self.aborted = ""
        self.has_caller = False

    def begin(self, without: set[str], caller: str | None) -> None:
        self.has_caller = caller is not None
        root = member(DEFAULT_DB_ALIAS)
        self.shared = self.stack.enter_context(block(root, [], without=without, caller=caller))
        if caller is not None and len(self.shared.levels) > 1:
            raise ImproperlyConfigured("A request cannot join its caller inside another middleware's atomic block.")

    def end(self, response: HttpResponseBase | None, error: Exception | None = None) -> None:
        """Without a response, it rolls back."""
        shared, self.shared = self.shared, None
        if not shared:
            return
        branches = shared.branches
        if branches.has_caller and isinstance(branches.failure, AbortedByService):
            self.enlisted = MUST_ABORT
            self.aborted = branches.failure.header
        elif branches.has_caller and branches.failure and sqlstate(branches.failure) == SPLIT:
            # Only the caller can mend this, so it gets the reason.
            self.enlisted = MUST_ABORT
            self.aborted = "failed; " + str(branches.failure).splitlines()[0]
        elif branches.has_caller and (is_conflict(error) or is_conflict(branches.failure)):
            self.enlisted, self.aborted = MUST_ABORT, "conflict; a called service has lost to another transaction"
        with self.stack:
            # Django REST framework turns exceptions into responses, and marks these.
            has_failed = getattr(response, "exception", None) is True or bool(self.aborted)
            can_refuse_and_commit = not (branches.has_caller or branches.failure or shared.needs_rollback)
            if response is None or has_failed or response.status_code >= (500 if can_refuse_and_commit else 400):
                branches.root.set_rollback(True)
            shared.check_no_error_was_caught()
        if branches.has_caller and branches.may_have_committed:
            self.enlisted = branches.enlisted


class AtomicRequests:
    """Runs each view in one transaction for all databases. It belongs at the end of `MIDDLEWARE`."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        check_order()
        self.get_response, self.is_trusted = get_response, trusted_caller()

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        view, response = View(), None
        setattr(request, VIEW, view)
        with ExitStack() as stack:
            stack.callback(origin.view.set, origin.view.get())
            try:
                response = self.get_response(request)
            finally:
                view.end(response)
        if view.enlisted:
            response[ENLISTED] = view.enlisted
        if view.aborted:
            response[ABORTED] = view.aborted
        if view.has_caller:
            response[USED] = program.for_service()
        return response

    def process_view(self, request: HttpRequest, function: Callable[..., object], *_: Any) -> None:
        origin.view.set(origin.path_of(function))
        without: set[str] = getattr(function, "_non_atomic_requests", set())
        caller = request.headers.get(CONTEXT)
        if caller is not None and self.is_trusted(request) is not True:
            raise PermissionDenied(f"PACTUM_TRUSTED_CALLER does not allow this request to send {CONTEXT}.")
        if caller is not None and not CONTEXT_TEXT.fullmatch(caller):
            raise BadRequest(f"The header {CONTEXT} is invalid.")
        if caller is not None and without:
            raise BadRequest("A view with non_atomic_requests cannot join its caller's transaction.")
        if caller is not None:
            program.hear_of_service(request.headers.get(USED), caller)
        if DEFAULT_DB_ALIAS not in without:
            view = getattr(request, VIEW)
            try:
                view.begin(without, caller)
            except Exception:
                # The page for the error may need the database.
                view.end(None)
                raise

    def process_exception(self, request: HttpRequest, error: Exception) -> None:
        getattr(request, VIEW).end(None, error)

    def process_template_response(self, request: HttpRequest, response: HttpResponseBase) -> HttpResponseBase:
        # For a caller, the end only prepares. The template would not find the rows then.
        if CONTEXT not in request.headers or response.status_code >= 400:
            getattr(request, VIEW).end(response)
        return response
