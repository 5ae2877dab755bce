"""The tables of orders.sql and stock.sql."""

from django.db import models


class Order(models.Model):
    item: models.TextField[str, str] = models.TextField()

    class Meta:
        db_table = "orders"


class Item(models.Model):
    name: models.TextField[str, str] = models.TextField(primary_key=True)
    pieces: models.IntegerField[int, int] = models.IntegerField()

    class Meta:
        db_table = "items"
