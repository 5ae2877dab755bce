from django.db import models


class Row(models.Model):
    name = models.TextField(unique=True)
    # Only the COMMIT checks it.
    parent = models.ForeignKey("self", models.CASCADE, null=True, blank=True)


def write(name, *aliases, **fields):
    for alias in aliases or ("default", "stock"):
        Row.objects.using(alias).create(name=name, **fields)


def names(alias):
    return set(Row.objects.using(alias).values_list("name", flat=True))
