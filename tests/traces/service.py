"""A Django service with one database: `service.py NAME SERVER_PORT GATEWAY_PORT [NEXT_URL]`. It prints its port.

Its view inserts a number, and passes it to the next service if there is one. It then fails if the number is negative.
"""

import sys
from wsgiref.simple_server import make_server

import instrumented
import requests
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.urls import path
from opentelemetry.instrumentation.django import DjangoInstrumentor

import pactum_django

NAME, SERVER_PORT, GATEWAY_PORT, *NEXT = sys.argv[1:]


def is_trusted(_: HttpRequest) -> bool:
    return True


def insert(_: HttpRequest, number: str) -> HttpResponse:
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO numbers VALUES (%s)", [int(number)])
    for url in NEXT:
        pactum_django.call(requests.post, f"{url}/{number}").raise_for_status()
    return HttpResponse(status=500 if NEXT and int(number) < 0 else 200)


urlpatterns = [path("<number>", insert)]

SERVER = {"HOST": "127.0.0.1", "PORT": SERVER_PORT, "USER": "me", "PASSWORD": "secret"}
settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["pactum_django.AtomicRequests"],
    DATABASES={"default": {**SERVER, "ENGINE": "pactum_django", "NAME": NAME, "GATEWAY": {"port": GATEWAY_PORT}}},
    PACTUM_TRUSTED_CALLER=f"{__name__}.is_trusted",
)
instrumented.set_up(NAME)
DjangoInstrumentor().instrument()

server = make_server("127.0.0.1", 0, get_wsgi_application())
print(server.server_port, flush=True)
server.serve_forever()
