"""The driver for Django: a small web service that uses Pactum's Django package.

A test sends it *steps*, which are JSON instructions such as "insert a row". The pool `orders` is the alias `default`.
PyMySQL stands in for mysqlclient where that is not installed, because mysqlclient needs a C library to build.
"""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.util import find_spec

import django
import httpx
import pymysql
from django.conf import settings
from django.core.servers import basehttp
from django.core.wsgi import get_wsgi_application
from django.db import connections, models, transaction
from django.http import JsonResponse
from django.urls import path

if not find_spec("MySQLdb"):
    pymysql.install_as_MySQLdb()


def alias(db):
    return "default" if db == "orders" else db


def database(name):
    login = {"NAME": name, "USER": "me", "PASSWORD": "secret", "HOST": "127.0.0.1", "CONN_MAX_AGE": None}
    if not (port := os.environ.get(f"MYSQL_PORT_{name}")):
        return login | {"ENGINE": "pactum_django", "GATEWAY": {"port": os.environ["GATEWAY_PORT"]}}
    options = {"ssl": {"ca": os.environ["CERTIFICATE"]}} if "MYSQL_TLS" in os.environ else {}
    return login | {"ENGINE": "pactum_django.mysql", "GATEWAY": {"port": port}, "OPTIONS": options}


def without_package(given):
    engine = "mysql" if given["ENGINE"].endswith("mysql") else "postgresql"
    return given | {"ENGINE": f"django.db.backends.{engine}", "PORT": given["GATEWAY"]["port"]}


ours = {alias(db): database(name) for db, name, _ in (pool.split(":") for pool in os.environ["POOLS"].split())}
plain = {f"plain_{name}": without_package(given) for name, given in ours.items() if "BENCHMARK" in os.environ}
settings.configure(
    DATABASES=ours | plain,
    PACTUM_INDEPENDENT=list(plain),
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    SECRET_KEY="for tests",
    DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    MIDDLEWARE=["pactum_django.AtomicRequests"],
    PACTUM_TRUSTED_CALLER=lambda request: request.path == "/join",
)
django.setup()

import pactum_django  # noqa: E402

client = httpx.Client(timeout=120, trust_env=False)


class Note(models.Model):
    n = models.IntegerField()

    class Meta:
        app_label, db_table = "driver", "notes"


def describe(error):
    return f"{type(error).__name__}: {error} {describe(error.__cause__)}" if error else ""


def execute(db, text, *values):
    with connections[alias(db)].cursor() as cursor:
        cursor.execute(text, values or None)
        return cursor.fetchone()[0] if text.startswith("SELECT pactum.") else None


def by_hand(steps):
    """Makes the calls of a block on connections with Django's own engine."""
    orders, stock = connections["plain_default"], connections["plain_stock"]
    is_mysql = stock.vendor == "mysql"
    orders.set_autocommit(False)
    # The benchmark runs many blocks in one request, so each comes back from `stock`.
    execute(orders.alias, "SELECT pactum.catch_up('*stock')")
    context = execute(orders.alias, "SELECT pactum.begin()")
    execute(orders.alias, steps[0]["text"])
    stock.set_autocommit(False)
    if is_mysql:
        execute(stock.alias, "SELECT pactum.enter(%s)", f"context={context}&waiting_rule=off")
    execute(stock.alias, "SELECT pactum.catch_up('orders')")
    branch = None if is_mysql else execute(stock.alias, "SELECT pactum.join(%s)", context)
    execute(stock.alias, steps[1]["text"])

    branch = branch or execute(stock.alias, "SELECT pactum.finish('')")
    execute(orders.alias, "SELECT pactum.include(%s)", branch)
    execute(stock.alias, "SELECT pactum.commit()") if is_mysql else stock.commit()
    orders.commit()
    for each in stock, orders:
        each.set_autocommit(True)


class Program:
    def __init__(self):
        self.notes = []

    def run(self, steps):
        for step in steps:
            self.step(step)

    def step(self, step):
        db, steps = step.get("db"), step.get("steps")
        match step["op"]:
            case "atomic" | "once" | "declared":
                pactum_django.atomic(
                    *(ours if plain else ()),
                    timeout=step.get("timeout"),
                    retries=step.get("retries", 0),
                    isolation=step.get("isolation"),
                    read_only="readOnly" in step,
                    waiting_rule="withoutWaitingRule" not in step,
                    separate_branches="separateBranches" in step,
                )(self.run)(steps)
            case "transaction" | "plain" | "helper":
                transaction.atomic(alias(db))(self.run)(steps)
            case "together":
                with ThreadPoolExecutor(len(copies := steps * step.get("n", 1))) as threads:
                    list(threads.map(self.in_thread, copies))
            case "write":
                Note.objects.using(alias(db)).create(n=step["n"])
            case "sql":
                execute(db, step["text"])
            case "note":
                self.notes.append(step["text"])
            case "raise":
                raise RuntimeError("raised")
            case "try":
                try:
                    self.run(steps)
                except Exception as error:
                    self.notes.append(f"caught {describe(error)}")
            case "hook":
                transaction.on_commit(lambda: self.run(steps), robust=True)
            case "visit":
                client.get(step["url"])
            case "call":
                post = client.post if step["url"].endswith("/run") else partial(pactum_django.call, client.post)
                post(step["url"], json=steps, follow_redirects=True).raise_for_status()
            case "outcome":
                self.notes.append(pactum_django.outcome(step["text"]))
            case "repeat":
                self.run(steps * step["n"])
            case "by_hand":
                by_hand(steps)
            case unknown:
                raise ValueError(f"unknown step {unknown}")

    def in_thread(self, step):
        try:
            self.step(step)
        finally:
            connections.close_all()


@transaction.non_atomic_requests
def run(request):
    program = Program()
    try:
        program.run(json.loads(request.body))
    except Exception as error:
        receipt = getattr(error, "receipt", None)
        return JsonResponse({"notes": program.notes, "error": describe(error), "receipt": receipt})
    return JsonResponse({"notes": program.notes})


def join(request):
    Program().run(json.loads(request.body))
    return JsonResponse({})


urlpatterns = [path("run", run), path("join", join)]

if __name__ == "__main__":
    basehttp.WSGIServer.request_queue_size = 200
    basehttp.run("127.0.0.1", int(os.environ["PORT"]), get_wsgi_application(), threading=True)
