"""python buy.py ENGINE PORT ITEM: a purchase with the helper that users have copied from the README of 66e5c0e."""

import sys

from django.conf import settings
from everywhere import atomic_everywhere, call

engine, port, item = sys.argv[1:]
login = {"USER": "me", "PASSWORD": "secret"}
database = {**login, "ENGINE": engine, "HOST": "127.0.0.1", "PORT": port, "GATEWAY": {"port": port}}
settings.configure(DATABASES={"default": {**database, "NAME": "orders"}, "stock": {**database, "NAME": "stock"}})
with atomic_everywhere("default", "stock"):
    call("default", "INSERT INTO orders (item) VALUES (%s) RETURNING id", item)
    call("stock", "UPDATE items SET pieces = pieces - 1 WHERE name = %s RETURNING pieces", item)
