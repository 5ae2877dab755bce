"""The web shop of the traffic tests, written with Django. It uses Pactum's database backend if GATEWAY is set."""

import contextlib
import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import OperationalError, connections, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import path
from psycopg.conninfo import conninfo_to_dict

import pactum_django

from . import actions, describe, perform
from .workers import serve

ALIASES = {"orders": "default", "stock": "stock"}


def database(name: str) -> dict[str, object]:
    address = {key.upper().removeprefix("DB"): part for key, part in conninfo_to_dict(os.environ[name.upper()]).items()}
    common: dict[str, object] = {
        **address,
        "CONN_MAX_AGE": None,
        "CONN_HEALTH_CHECKS": bool(os.environ.get("PINGS", "yes")),
    }
    if port := os.environ.get("GATEWAY"):
        return {**common, "ENGINE": "pactum_django", "GATEWAY": {"host": "127.0.0.1", "port": port, "dbname": name}}
    return {**common, "ENGINE": "django.db.backends.postgresql"}


def work(mode: str, number: int, steps: str) -> None:
    used = [alias for name, alias in ALIASES.items() if name in steps]
    with contextlib.ExitStack() as blocks:
        if mode == "atomic":
            blocks.enter_context(pactum_django.atomic(*used))
        else:
            for alias in used:
                blocks.enter_context(transaction.atomic(alias))

        for action, name in actions(steps):
            with connections[ALIASES[name]].cursor() as cursor:
                perform(cursor.execute, action, number)


def view(_request: HttpRequest, mode: str, number: int, steps: str) -> HttpResponse:
    try:
        work(mode, number, steps)
    except Exception as error:
        return HttpResponse(describe(error), status=504 if isinstance(error, pactum_django.OutcomeUnknown) else 500)
    return HttpResponse()


def connect() -> None:
    """Opens this thread's database connections in advance, as a server that has run for a while would have them."""
    for connection in connections.all():
        with contextlib.suppress(OperationalError):
            connection.ensure_connection()


settings.configure(
    DATABASES={alias: database(name) for name, alias in ALIASES.items()}, ROOT_URLCONF=__name__, TIME_ZONE="UTC"
)
urlpatterns = [path("<mode>/<int:number>/<steps>", view)]
serve(get_wsgi_application(), connect)
