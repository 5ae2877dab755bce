"""Each line of an order takes a piece from the warehouse. That happens inside Oscar's own `atomic()`."""

from django.db import connections
from django.db.models.signals import post_save
from django.dispatch import receiver
from procrastinate.contrib.django import app


def in_stock(sql, *values):
    with connections["stock"].cursor() as cursor:
        cursor.execute(sql, values)


@receiver(post_save, sender="order.Line")
def pick(instance, created, **_):
    if created:
        customer = instance.order.guest_email
        in_stock("INSERT INTO picks VALUES (%s, %s)", customer, instance.title)
        in_stock("UPDATE items SET pieces = pieces - 1 WHERE name = %s", instance.title)
        pack.defer(customer=customer)


@app.task
def pack(customer):
    in_stock("UPDATE picks SET packed = packed + 1 WHERE customer = %s", customer)
