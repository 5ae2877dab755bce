from allauth.account.signals import user_signed_up
from django.core.cache import caches
from django.db import transaction
from django.dispatch import receiver
from ledger.models import Tally, enter, fail_if_asked
from wagtail.models import Page
from wagtail.signals import page_published


class Article(Page):
    pass


@receiver(page_published)
def count_page(instance, **_):
    count("page", instance.slug)


@receiver(user_signed_up)
def count_user(user, **_):
    count("user", user.username)


def count(kind, name):
    """Only the lock in stock keeps the tally and the two caches from losing an update."""
    tallies = Tally.objects.using("stock")
    tallies.get_or_create(kind=kind)
    with transaction.atomic(using="stock"):
        tally = tallies.select_for_update().get(kind=kind)
        tally.count += 1
        tally.save()
        for cache in caches.all():
            cache.set(kind, cache.get(kind, 0) + 1)
        enter("stock", kind, name)
    fail_if_asked(kind, name)
