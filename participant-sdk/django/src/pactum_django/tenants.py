"""For which tenant a request works. Django has no such notion, so the site states it."""

import sys
from collections.abc import Callable
from contextvars import copy_context
from typing import Any
from uuid import UUID

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils.module_loading import import_string

Finder = Callable[[Any], object]

NOT_STATED = (
    "@idempotent must know a request's tenant, so that no tenant gets the response of another. Set PACTUM_TENANT to "
    "the dotted path of a function that takes the request and returns its tenant, or to None if the site has none."
)


def check_is_stated() -> None:
    if not hasattr(settings, "PACTUM_TENANT"):
        raise ImproperlyConfigured(NOT_STATED)


def finder() -> Finder | None:
    """The site's function that returns the tenant of a request, or None if the site has no tenants."""
    check_is_stated()
    given = settings.PACTUM_TENANT
    function: Finder | None = import_string(given) if isinstance(given, str) else given
    if not (function is None or callable(function)):
        raise ImproperlyConfigured(NOT_STATED)
    return function


def identity(tenant: Any) -> object:
    """What stays the same when another process loads this tenant."""
    if tenant is None:
        return None
    if isinstance(tenant, str | bytes | int | UUID):
        return str(tenant)
    if isinstance(tenant, list | tuple):
        return [identity(each) for each in tenant]
    if getattr(tenant, "pk", None) is None:
        raise TypeError(f"A tenant must be a text, a number, a UUID or a saved row, not {type(tenant).__name__}.")
    return str(tenant.pk)


def carried(function: Callable[[], None]) -> Callable[[], None]:
    """Lets another thread run the function for this thread's tenant."""
    context = copy_context()
    # django-tenants keeps it in each connection.
    databases: list[Any] = [each for each in connections.all() if hasattr(each, "include_public_schema")]
    selected = {each.alias: (each.tenant, each.include_public_schema) for each in databases}
    library = _multitenant()
    of_thread = library and library.get_current_tenant()

    def run() -> None:
        for alias, arguments in selected.items():
            connections[alias].set_tenant(*arguments)  # type: ignore[attr-defined]
        if library:
            library.set_current_tenant(of_thread)
        function()

    return lambda: context.run(run)


def forget_schema(database: object) -> None:
    """django-pgschemas and older releases of django-tenants overlook that a rollback can undo their SET."""
    for name in vars(database).keys() & {"_search_path", "search_path_set_schemas"}:
        setattr(database, name, None)


def _multitenant() -> Any:
    """django-multitenant keeps the tenant in a variable of the thread."""
    return sys.modules.get("django_multitenant.utils")
