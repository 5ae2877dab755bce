from django.db import connections, models


class Entry(models.Model):
    """Both databases have this table. A name that is there twice makes the commit fail."""

    kind = models.TextField()
    name = models.TextField()

    class Meta:
        constraints = [
            models.UniqueConstraint(fields=["kind", "name"], name="only_once", deferrable=models.Deferrable.DEFERRED)
        ]


class Tally(models.Model):
    kind = models.TextField(unique=True)
    count = models.IntegerField(default=0)


def create_tables_in_stock():
    with connections["stock"].schema_editor() as editor:
        editor.create_model(Entry)
        editor.create_model(Tally)


def enter(alias, kind, name):
    Entry.objects.using(alias).create(kind=kind, name=name)


def fail_if_asked(kind, name):
    """The name of a request says whether it fails at once, or at the commit of one database."""
    if name == "fails-in-view":
        raise ValueError("failed on purpose")
    if name.startswith("fails-in-"):
        for _ in range(2):
            enter(name.removeprefix("fails-in-"), kind, name)
