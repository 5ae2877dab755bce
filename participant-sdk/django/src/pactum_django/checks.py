"""System checks. `manage.py check --database ALIAS` also asks the gateway."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, Error, NotSupportedError, connections

from . import foreign, gateway, middleware, tenants
from .backend import PactumMixin
from .blocks import member
from .config import independent, job_queue


@checks.register("pactum")
def check_settings(**_: Any) -> list[checks.CheckMessage]:
    return [*_databases(), *_middleware(), *_caches(), *_tenant()]


def _databases() -> Iterator[checks.CheckMessage]:
    if not isinstance(independent(), list | tuple | set) or not set(independent()) <= set(connections):
        yield checks.Error("PACTUM_INDEPENDENT must be a list of aliases from DATABASES.", id="pactum.E001")
        return
    ours = [each.alias for each in connections.all() if isinstance(each, PactumMixin)]
    if job_queue() is not None and (job_queue() not in ours or job_queue() in independent()):
        yield checks.Error("PACTUM_JOB_QUEUE must be the alias of a database that takes part.", id="pactum.E009")
    servers: dict[str, tuple[str, str]] = {}
    for database in connections.all():
        alias, given = database.alias, database.settings_dict
        if not isinstance(database, PactumMixin):
            if alias not in independent() and not given["TEST"]["MIRROR"] and given["NAME"]:
                hint = foreign.cure(database)
                yield checks.Warning(
                    f"Writes to {alias!r} are refused in Pactum's transactions.", hint, id="pactum.W001"
                )
            continue
        port = given["PORT"] or (3306 if database.vendor == "mysql" else 5432)
        address, server = given.get("GATEWAY", {}), (str(port), given["HOST"] or "localhost")
        spellings = partial(_spellings, address, gateway.PORTS.get(database.vendor))
        if not isinstance(address, dict) or not all(str(key).islower() for key in address):
            hint = 'Use the parameters of the driver, such as {"host": "127.0.0.1", "port": 7602}.'
            yield checks.Error(f"The GATEWAY of {alias!r} is invalid.", hint, id="pactum.E002")
        elif str(address.get("dbname", "")) == f"{given['NAME']}_strict":
            hint = "The backend itself keeps writes inside their transaction. Use the plain name."
            yield checks.Error(f"{alias!r} has a strict name, which refuses ordinary writes.", hint, id="pactum.E003")
        elif servers.setdefault(f"{spellings()} {address.get('dbname', given['NAME'])}", server) != server:
            hint = "Give it a name of its own there, as dbname in GATEWAY. A replica keeps Django's ENGINE."
            yield checks.Error(
                f"{alias!r} would reach another server's database at the gateway.", hint, id="pactum.E008"
            )
        elif server in spellings():
            hint = "Tests need the server there. The gateway's address belongs in GATEWAY."
            yield checks.Warning(f"HOST and PORT of {alias!r} are those of its gateway.", hint, id="pactum.W002")
        if not given["AUTOCOMMIT"] and alias not in independent():
            yield checks.Error(f"Database {alias!r} needs AUTOCOMMIT.", id="pactum.E004")


def _spellings(address: dict[str, Any], usual_port: int | None) -> list[tuple[str, str]]:
    return [(str(address.get("port", usual_port)), address.get("host", host)) for host in ("127.0.0.1", "localhost")]


def _caches() -> Iterator[checks.CheckMessage]:
    """These take the end of a database's own block for its commit."""
    ours = {each.alias for each in connections.all() if isinstance(each, PactumMixin)}
    # By default, cachalot leaves an ENGINE alone that it does not know.
    widened = any(
        getattr(settings, f"CACHALOT_{name}_DATABASE{end}", None)
        for name, end in [("USE_UNSUPPORTED", ""), ("ADDITIONAL", "S")]
    )
    named = getattr(settings, "CACHALOT_DATABASES", "")
    cached = {"cacheops": ours, "cachalot": ours if widened and isinstance(named, str) else ours & set(named)}
    for app in {each.partition(".")[0] for each in settings.INSTALLED_APPS} & set(cached):
        if cached[app]:
            hint = "Cache only models that no transaction of Pactum changes, and then silence this check."
            yield checks.Error(f"{app} would keep rows that Pactum rolls back.", hint, id="pactum.E007")


def _tenant() -> Iterator[checks.CheckMessage]:
    """`@idempotent` itself refuses a missing setting, when its view is imported."""
    try:
        if hasattr(settings, "PACTUM_TENANT"):
            tenants.finder()
    except (ImproperlyConfigured, ImportError) as error:
        yield checks.Error(f"PACTUM_TENANT is invalid: {error}", id="pactum.E011")


def _middleware() -> Iterator[checks.CheckMessage]:
    try:
        if middleware.check_order():
            member(DEFAULT_DB_ALIAS)
            middleware.trusted_caller()
        elif (
            sum(each.settings_dict["ATOMIC_REQUESTS"] for each in connections.all() if each.alias not in independent())
            > 1
        ):
            hint = "Add 'pactum_django.AtomicRequests' to the end of MIDDLEWARE."
            yield checks.Warning("ATOMIC_REQUESTS commits each database alone.", hint, id="pactum.W003")
    except (ImproperlyConfigured, ImportError) as error:
        yield checks.Error(str(error), id="pactum.E005")


@checks.register(checks.Tags.database, "pactum")
def check_gateway(databases: Sequence[str] | None = None, **_: Any) -> list[checks.CheckMessage]:
    """Begins one transaction in all of these databases, and rolls it back."""
    context = None
    with ExitStack() as stack:
        for alias in databases or ():
            database = connections.create_connection(alias)
            if not isinstance(database, PactumMixin) or database.is_for_tests or database.vendor not in gateway.PORTS:
                continue
            try:
                stack.enter_context(closing(database)).set_autocommit(False)
                stack.callback(_roll_back, database)
                if database.vendor == "mysql":
                    database.is_entered = True
                    context = gateway.enter(database, context=context)
                    continue
                if alias == job_queue():
                    gateway.run(database, "NOTIFY pactum_django_check")
                    gateway.call(database, "begin")
                    database.commit()
                answer = gateway.call(database, "join" if context else "begin", context)
                context = context or answer
            except NotSupportedError:
                hint = "The gateway needs --log in this database, and this login the rights of a last branch."
                return [checks.Error(f"The job queue in {alias!r} cannot NOTIFY.", hint, id="pactum.E010")]
            except (Error, ImproperlyConfigured) as error:
                hint = "Start `pactum gateway` with this database, and compare its address with GATEWAY."
                return [checks.Error(f"Database {alias!r} cannot take part: {error}", hint, id="pactum.E006")]
    return []


def _roll_back(database: PactumMixin) -> None:
    with suppress(Error):
        database.rollback()
