"""Runs the plans of view_plans.py in Django. This module is also their URL configuration."""

import time
import uuid
from contextlib import closing, contextmanager, suppress

from django.core.handlers.wsgi import WSGIHandler
from django.db import connections, models, transaction
from django.http import HttpResponse
from django.test import RequestFactory, override_settings
from django.urls import path
from shop.models import Row
from support import No, sql
from view_plans import ALIASES, NUMBERS, Append, Aside, Block, Lock, appended

from pactum_django import atomic, idempotent

SCHEMA = """
CREATE SCHEMA planned;
CREATE TABLE planned.text (id int PRIMARY KEY, text text NOT NULL DEFAULT '');
CREATE TABLE planned.door (id int PRIMARY KEY, uses int NOT NULL DEFAULT 0);
CREATE FUNCTION planned.one(int) RETURNS int LANGUAGE sql AS 'SELECT id FROM planned.door WHERE id = $1 FOR UPDATE';
CREATE FUNCTION planned.two(int) RETURNS int LANGUAGE sql AS 'SELECT 1 FROM pg_advisory_xact_lock($1)';
CREATE FUNCTION planned.three(int, text) RETURNS int LANGUAGE sql
    AS 'UPDATE planned.text SET text = $2 WHERE id = $1 RETURNING id';
"""
FOR_EACH_LOCK = """
INSERT INTO planned.text VALUES ({0});
INSERT INTO planned.door VALUES ({0});
CREATE TABLE planned.room_{0} ();
"""


class Text(models.Model):
    text = models.TextField()

    class Meta:
        app_label = "planned"
        db_table = '"planned"."text"'


class Door(models.Model):
    uses = models.IntegerField()

    class Meta:
        app_label = "planned"
        db_table = '"planned"."door"'


@contextmanager
def tables():
    for alias in ALIASES:
        sql(alias, SCHEMA + "".join(map(FOR_EACH_LOCK.format, NUMBERS)))
    yield
    for alias in ALIASES:
        sql(alias, "DROP SCHEMA planned CASCADE")


def texts():
    return {(alias, row.pk): row.text for alias in ALIASES for row in Text.objects.using(alias)}


def clear_texts():
    for alias in ALIASES:
        Text.objects.using(alias).update(text="")


def call_function(alias, name, number, *values):
    """Nothing in this statement tells it from a plain read of the ORM."""
    call = models.Func("pk", *map(models.Value, values), function=f"planned.{name}", output_field=models.IntegerField())
    Door.objects.using(alias).annotate(result=call).get(pk=number)


def take(alias, number, how):
    door = Door.objects.using(alias).filter(pk=number)
    ways = {
        "row": lambda: door.select_for_update().get(),
        "update": lambda: door.update(uses=models.F("uses") + 1),
        "advisory": lambda: sql(alias, f"SELECT pg_advisory_xact_lock({number})"),
        "table": lambda: sql(alias, f"LOCK planned.room_{number} IN EXCLUSIVE MODE"),
        "row in a function": lambda: call_function(alias, "one", number),
        "advisory in a function": lambda: call_function(alias, "two", number),
    }
    ways[how]()


def read(alias, number, how):
    rows = Text.objects.using(alias)
    ways = {
        "get": lambda: rows.get(pk=number).text,
        "raw": lambda: sql(alias, f"SELECT text FROM planned.text WHERE id = {number}")[0][0],
        "iterator": lambda: "".join(row.text for row in rows.filter(pk=number).iterator()),
    }
    return ways[how]()


def write(alias, number, how, text):
    rows = Text.objects.using(alias)
    ways = {
        "update": lambda: rows.filter(pk=number).update(text=text),
        "save": lambda: Text(number, text).save(using=alias),
        "update_or_create": lambda: rows.update_or_create(pk=number, defaults={"text": text}),
        "function": lambda: call_function(alias, "three", number, text),
    }
    ways[how]()


def aside(alias, how, name):
    rows = Row.objects.using(alias)
    ways = {
        "read": lambda: read(alias, 0, "get"),
        "raw read": lambda: read(alias, 0, "raw"),
        "update": lambda: rows.filter(name=name).update(parent=None),
        "get_or_create": lambda: rows.get_or_create(name=name),
    }
    ways[how]()


class Run:
    """One view at work. A repeated request has the same `Run`."""

    def __init__(self, view):
        self.view = view
        self.key = str(uuid.uuid4())
        #: When it got its last lock.
        self.locked_at = None

    def do(self, steps):
        for step in steps:
            match step:
                case Lock(number, alias, how):
                    take(alias, number, how)
                    self.locked_at = time.monotonic_ns()
                case Append(number, source, target):
                    found = {alias: read(alias, number, step.read) for alias in dict.fromkeys([source, target])}
                    write(target, number, step.write, appended(self.view.name, found[source], found[target]))
                case Aside(alias, how):
                    aside(alias, how, self.key)
                case Block():
                    block = transaction.atomic if step.is_plain else atomic
                    with suppress(No), block(*step.aliases, savepoint=step.savepoint):
                        self.do(step.steps)
                        if step.is_undone:
                            raise No


def view(request):
    run = request.META["planned.run"]
    run.do(run.view.steps)
    return HttpResponse(run.view.name)


urlpatterns = [path("plain", view), path("keyed", idempotent(view, scope=lambda _: "planned views"))]


@contextmanager
def site():
    """Gives a function that serves a `Run` in the calling thread, and raises its errors.

    Django's test client is not for several threads, since it disconnects signals for each request.
    """
    handlers = {}
    for entry, middleware in {"middleware": ["pactum_django.AtomicRequests"], "request": []}.items():
        with override_settings(MIDDLEWARE=middleware):
            handlers[entry] = WSGIHandler()

    def serve(run):
        if run.view.entry == "job":
            run.do(run.view.steps)
            return
        request = RequestFactory().post("/keyed" if run.view.has_key else "/plain", HTTP_IDEMPOTENCY_KEY=run.key)
        with closing(handlers[run.view.entry]({**request.environ, "planned.run": run}, lambda *_: None)) as response:
            assert (response.status_code, response.text) == (200, run.view.name)

    with override_settings(ROOT_URLCONF=__name__, DEBUG_PROPAGATE_EXCEPTIONS=True):
        yield serve


def use_gateways(ports):
    """Chooses the gateway of each database for this thread, whose connections then stay open between requests."""
    for alias, port in zip(ALIASES, ports, strict=True):
        database = connections[alias]
        database.settings_dict = {**database.settings_dict, "GATEWAY": {"port": port}, "CONN_MAX_AGE": None}
