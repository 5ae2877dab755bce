"""python -m django buy lamp --settings settings"""

from argparse import ArgumentParser

from django.core.management.base import BaseCommand
from django.db import transaction
from django.db.models import F
from shop.models import Item, Order

import pactum_django


class Command(BaseCommand):
    help = "Orders an item and takes it out of stock, or does neither."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("item")

    def handle(self, *_: str, item: str, **__: object) -> None:
        with pactum_django.atomic("default", "stock"):
            Order.objects.create(item=item)
            Item.objects.using("stock").filter(name=item).update(pieces=F("pieces") - 1)
            transaction.on_commit(lambda: self.stdout.write(f"bought a {item}"))
