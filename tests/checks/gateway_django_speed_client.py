"""A Django project that sends requests to itself, for gateway_django_speed.py. No HTTP server dilutes the ratios.

Its arguments are the gateway's port, the number of items and a seed. It first prints where its package is. For each
line with a path and seconds, it then prints how many requests it has served, and in what time.
"""

import importlib
import io
import random
import sys
import time
from contextlib import closing

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import models
from django.http import HttpRequest, HttpResponse
from django.urls import path

PORT, ITEMS, SEED = map(int, sys.argv[1:])
DATABASE = {"ENGINE": "pactum_django", "USER": "postgres", "GATEWAY": {"port": PORT}, "CONN_MAX_AGE": None}

settings.configure(
    DATABASES={"default": {**DATABASE, "NAME": "orders"}, "stock": {**DATABASE, "NAME": "stock"}},
    MIDDLEWARE=["pactum_django.AtomicRequests"],
    ROOT_URLCONF=__name__,
    DEBUG_PROPAGATE_EXCEPTIONS=True,
)
application = get_wsgi_application()


class Item(models.Model):
    sold: models.IntegerField[int, int] = models.IntegerField()

    class Meta:
        app_label = "shop"


def any_item(alias: str) -> models.QuerySet[Item]:
    return models.QuerySet(Item, using=alias).filter(pk=random.randint(1, ITEMS))


def read(_: HttpRequest, aliases: str) -> HttpResponse:
    return HttpResponse(str([any_item(alias).get().sold for alias in aliases.split(",")]))


def write(_: HttpRequest, aliases: str) -> HttpResponse:
    for alias in aliases.split(","):
        item = any_item(alias).select_for_update().get()
        item.sold += 1
        item.save()
    return HttpResponse()


urlpatterns = [path("read/<aliases>", read), path("write/<aliases>", write)]


def serve(url: str) -> None:
    request = {"REQUEST_METHOD": "POST", "PATH_INFO": url, "wsgi.input": io.BytesIO()}
    with closing(application(request, lambda *_: io.BytesIO().write)) as response:
        if response.status_code != 200:
            sys.exit(f"{url} has answered {response.status_code}.")


def main() -> None:
    random.seed(SEED)
    print(importlib.import_module("pactum_django").__file__, flush=True)
    for url, seconds in map(str.split, sys.stdin):
        start = time.monotonic()
        requests = 0
        while not requests or time.monotonic() < start + float(seconds):
            serve(url)
            requests += 1
        print(requests, time.monotonic() - start, flush=True)


if __name__ == "__main__":
    main()
