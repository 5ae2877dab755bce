"""For which tenant a request works. Django has no such notion, so this looks wherever projects keep one.

A sign of the tenant never selects an idempotency key. It only decides whether the stored response may be given out. So
something that is mistaken for a tenant can refuse a repetition, but cannot make it run twice. Cookies and the
session are no signs, because other requests change them between two repetitions.
"""

import json
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import Context, copy_context
from typing import Any
from uuid import UUID

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, connections, router

from . import gateway

Signs = dict[str, object]

#: Only the end counts: `X-Org-Id` names a tenant, and `X-Org-Signature` is new in each repetition.
_TENANT = re.compile(
    r"(^|_)(tenant|schema|org|organi[sz]ation|company|customer|account|workspace|team|project|(?<!fetch_)site|shop"
    r"|store|merchant|brand|realm)(_?(id|pk|uuid|slug|code|name|domain|db|database|alias))?$"
)
#: A policy may read credentials, which a client renews between two repetitions.
_RENEWED = re.compile(r"(^|_)(auth|token|jwt|claims|session|api_?key)(_id)?$")
_IDENTIFIERS = "pk", "id", "uuid", "schema_name", "slug", "code", "name"

#: PostgreSQL lists no custom settings. These are the ones that policies read, by themselves or in a function.
_SETTINGS_OF_POLICIES = r"""
SELECT coalesce(json_object_agg(found[1], nullif(current_setting(found[1], true), '')), '{}')::text
FROM (SELECT pg_get_expr(coalesce(polqual, polwithcheck), polrelid) FROM pg_catalog.pg_policy
      UNION
      SELECT pg_get_functiondef(oid) FROM pg_catalog.pg_proc WHERE prokind = 'f' AND oid IN (
          SELECT refobjid FROM pg_catalog.pg_depend
          WHERE classid = 'pg_catalog.pg_policy'::regclass AND refclassid = 'pg_catalog.pg_proc'::regclass)
     ) AS sources (source),
     regexp_matches(source, 'current_setting\s*\(\s*''(\w+\.[\w.]+)''', 'gi') AS found"""


def signs(request: Any, using: str) -> Signs:
    """All that tells this request's tenant from another one. The database `using` is in a transaction."""
    credential = getattr(request, "auth", None)
    return {
        "headers": _tenants_in(request.headers),
        "attributes": _tenants_in(_attributes(request)),
        "credential": _tenants_in(_fields(getattr(credential, "payload", credential))),
        "context": _context(),
        "databases": _routed_databases(using),
        "schemas": _schemas(request, using),
        "policies": _settings_of_policies(using),
    }


def identity(value: Any) -> object:
    """What stays the same when another process loads this tenant."""
    if value is None:
        return None
    if isinstance(value, str | bytes | int | UUID):
        return str(value)
    if isinstance(value, list | tuple):
        return [identity(each) for each in value]
    fields = _fields(value)
    for name in _IDENTIFIERS:
        if (identifier := getattr(value, name, fields.get(name))) is not None:
            return str(identifier)
    return {str(name): str(each) for name, each in fields.items() if isinstance(each, str | int | UUID)}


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


def _tenants_in(place: Any) -> Signs:
    found: Signs = {}
    for name, value in list(place.items()):
        # A lazy value may fail for a request that has no tenant, and whose view never looks at it.
        with suppress(Exception):
            if _TENANT.search(_words(str(name))):
                found[str(name)] = identity(value)
    return {name: value for name, value in found.items() if value}


def _words(name: str) -> str:
    """`Org-Id`, `org.id` and `orgId` all become `org_id`."""
    return re.sub(r"\W|(?<=[a-z])(?=[A-Z])", "_", name).lower()


def _fields(value: object) -> Mapping[str, Any]:
    if isinstance(value, Mapping):
        return value
    # `isinstance` has evaluated a lazy object. Private attributes are caches, which only some requests fill.
    attributes = getattr(getattr(value, "_wrapped", value), "__dict__", {})
    return {name: each for name, each in attributes.items() if not name.startswith("_")}


def _attributes(request: Any) -> Signs:
    # Django REST framework wraps the request that the middleware has seen.
    wrapped = getattr(request, "_request", None)
    return {**_fields(wrapped), **_fields(request), "tenant": getattr(request, "tenant", None)}


def _context() -> Signs:
    variables, defaults = {}, {}
    for variable, value in copy_context().items():
        variables[variable.name] = value
        with suppress(LookupError):
            defaults[variable.name] = Context().run(variable.get)
    if library := _multitenant():
        variables["thread.tenant"] = library.get_current_tenant()
    if scopes := sys.modules.get("django_scopes"):
        variables |= scopes.get_scope()
    # One thread has set a variable back to its default, and another has never set it.
    usual = _tenants_in(defaults)
    return {name: value for name, value in _tenants_in(variables).items() if value != usual.get(name)}


def _routed_databases(using: str) -> Signs:
    """Where writes would go. Reads may go to another replica each time, and a release may add models."""
    names: Signs = {}
    for model in apps.get_models():
        # A router may insist on an instance or a tenant, for a model that this view does not use.
        with suppress(Exception):
            alias = router.db_for_write(model)
            names[alias] = None if alias == using else str(connections[alias].settings_dict["NAME"])
    return names


def _schemas(request: Any, using: str) -> Signs:
    found: Signs = {}
    # Middleware that sets `request.tenant` selects it in one database. Others still have that of an earlier view.
    for alias in [DEFAULT_DB_ALIAS] if hasattr(request, "tenant") else connections:
        database = connections[alias]
        if alias in (DEFAULT_DB_ALIAS, using) and database.vendor == "postgresql":
            # A backend selects its schema when it makes a cursor.
            with database.cursor():
                found[alias] = [gateway.run(database, f"SHOW {name}") for name in ("search_path", "role")]
        elif schema := getattr(database, "schema_name", None):
            found[alias] = schema
    return found


def _settings_of_policies(using: str) -> Signs:
    values = json.loads(gateway.run(connections[using], _SETTINGS_OF_POLICIES))
    return {name: value for name, value in values.items() if value and not _RENEWED.search(_words(name))}
